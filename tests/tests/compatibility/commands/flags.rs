//! Commands and their flags.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use kv_tests::{ProcessResult, programs};

use super::nothing_is_missing;

/// Flag that no program has. If a program complains about this flag, it has understood all words before it.
const UNKNOWN: &str = "--no-such-flag";

/// Indentation of the text that explains a flag in the help.
const EXPLANATION: &str = "          ";

/// Command lines with the commands and flags of kvadmin that scripts may use. `flags.txt` lists the names of all
/// flags; these lines also show their values, arguments without a name, and other names of commands and flags.
const KVADMIN: &[&str] = &[
    "--endpoints 127.0.0.1:7400,127.0.0.1:7401 --output json --timeout 0.5 --progress stats",
    "--tls-ca F --tls-cert F --tls-key F stats",
    "-o table stats",
    "-o json stats",
    "put --file F --ttl 30s",
    "add KEY -1",
    "touch --ttl 30s KEY",
    "touch --no-ttl KEY",
    "get --out F --offset 1 --length 2 --revision 3 KEY",
    "delete --prefix P --yes",
    "scan --prefix P --from A --to B --limit 1 --keys-only --revision 3",
    "import --prefix P --concurrency 2 DIR",
    "export --prefix P --yes --concurrency 2 DIR",
    "export --overwrite DIR",
    "bench --workload fill --value-size 1 --clients 2 --seconds 3 --ops 4 --keys 5",
    "bench --workload overwrite",
    "bench --workload read",
    "cluster status",
    "cluster transfer-leader 2",
    "stats",
    "flush",
    "compact --prefix P --from A --to B",
    "checkpoint DIR",
    "verify",
    "manifest inspect --data-dir D --changes",
    "manifest check --data-dir D",
    "manifest history --data-dir D --from 1 --to 2 --cause flush --segment 3 --last 4",
    "manifest at --data-dir D 1",
    "manifest rewrite --data-dir D",
    "vlog list --data-dir D",
    "vlog verify --data-dir D",
    "vlog inspect --data-dir D --limit 1 --from 2 --from-index 3 --to-index 4 --term 5 --kind put --key K 6",
    "vlog inspect --data-dir D --remap 6",
    "vlog inspect --data-dir D --dump-value 1 --out F 6",
    "vlog gc plan --data-dir D --any-garbage",
    "vlog gc explain --data-dir D 1",
    "vlog gc run",
    "vlog gc pause",
    "vlog gc resume",
    "sst list --data-dir D",
    "sst inspect --data-dir D --keys --limit 1 2",
    "check --data-dir D",
    "repair --into D --node-id 1 --whole-log DIR",
    "certs create D --node 1=H --node 2=H,10.0.0.1",
    "--json stats --all",
    "--token-file F --timeout 5m stats",
    "set KEY VALUE",
    "put KEY VALUE --if-absent",
    "rm --all --yes",
    "ls PREFIX --reverse --parts --limit 1",
    "list --count",
    "bench --workload a --value-size uniform:1KiB-64KiB --rate 1 --warm-up 2s --clean",
    "cluster health",
    "cluster add-node 4 H:1 --learner --dry-run",
    "cluster promote 4 --wait",
    "cluster demote 4 --dry-run",
    "cluster remove-node 4 --dry-run",
    "cluster replace-node 3 4 H:1 --wait",
    "cluster trust-clock",
    "cluster transfer-leader 2 --dry-run",
    "user add NAME --role read --prefix P/ --prefix Q* --out F",
    "user add NAME --role write",
    "user add NAME --role admin",
    "user list",
    "user remove NAME --yes",
    "status",
    "checkpoint DIR --copy",
    "backup create URL --rate 50MiB/s",
    "key new F",
    "key list F",
    "restore URL --key-file F --data-dir D --cold URL --cold-key-file F",
    "backup list URL",
    "backup verify URL --at BACKUP",
    "backup prune URL --keep 1",
    "restore URL --data-dir D --at BACKUP --node-id 1",
    "find KEY --data-dir D",
    "cluster compare",
    "cluster rebuild-node 2",
    "scrub status",
    "scrub run",
    "support-bundle --out F",
    "completions bash",
    "man-pages DIR",
    "recover collect --data-dir D",
    "recover plan F G",
    "recover apply --data-dir D --into E --node-id 1",
    "ls --values",
    "scan PREFIX --plain",
    "history KEY --limit 1",
    "du PREFIX --limit 1",
    "top --once",
    "watch PREFIX --from A --to B --after 1 --values 9 --limit 1",
    "uploads --prefix P --idle 1h --abort",
    "compact --unfinished-uploads --all-nodes",
    "verify --cold --all-nodes",
    "backup create URL --init",
    "backup prune URL --keep-daily 7 --keep-weekly 4 --keep-monthly 3 --dry-run",
    "restore URL --prefix P --overwrite --dry-run --temp-dir D",
    "restore URL --data-dir D --cold URL",
    "report --data-dir D --out F",
    "cold status --files --all-nodes",
    "cold recall 1 00000003.cold",
    "cold recall --all --all-nodes",
    "cold holds --cold URL",
    "cold release HOLD --cold URL",
    "cold prune --unused-for 7d --yes",
    "check --data-dir D --cold URL",
    "repair DIR --into D --cold URL",
    "put KEY VALUE --content-type image/png",
    "ls PREFIX -l --folders",
    "history KEY -l",
    "user rotate NAME --out FILE",
    "get KEY --version null",
    "stat KEY --version 00000000000000ff",
    "find KEY --version null",
    "undo PREFIX --to 2027-01-05T0930Z --yes",
    "undo PREFIX --to 2027-01-05 --dry-run",
    "bucket set NAME --keep-versions 30d --object-lock",
    "bucket set NAME --keep-versions forever",
    "bucket set NAME --keep-versions off",
    "bucket prune NAME --prefix P/ --older-than 1h --yes",
    "user add NAME --role write --bypass-governance",
    "restore URL --prefix P --current-only",
    "import DIR --times",
    "export DIR --times",
    "user add NAME --role write --s3",
    "--group 2 stats",
    "group add 2 H:1",
    "group drain 2 --no-wait",
    "group drain 2 --undo",
    "group remove 2",
    "group attach 2=H:1 3=H:2 --accept-loss",
    "range allow P --depth 1 --enforce",
    "range forbid P",
    "range move --prefix P --from A --until B --to 2 --no-wait",
    "range pin P --to 2",
    "range unpin P",
    "range limit 50MiB/s",
    "range allow --all",
    "range forbid --all",
    "group add 2 H:1 --spread",
    "bucket show NAME",
    "bucket set NAME --public P/ --listable --allow-origin https://app.example --expire P/ --days 30 --quota 100GiB",
    "bucket set NAME --private P/ --remove-origin https://app.example --keep P/ --no-quota --yes",
    "bucket pause NAME",
    "bucket resume NAME --yes",
    "share KEY --ttl 7d --url https://files.example",
    "find KEY --data-dir D --cold URL --dump-value --out F",
    "restore URL --from A --until B",
    "manifest history D --from 2027-01-05 --to 9 --table 1 --prefix P --from-key A --to-key B --sum hour",
    "manifest at 2027-01-05T09:30Z D",
    "manifest diff 1 2027-01-05 D",
    "report D --history",
];

/// The same for kvnode.
const KVNODE: &[&str] = &[
    "--config F --data-dir D --listen H:1 --http H:2 --node-id 1 --initial-cluster 1=H:1 --join H:3 \
     --insecure-plaintext",
    "--tls-cert F --tls-key F --tls-ca F",
    "--advertise H:1 --learner --moved",
    "--check-config",
    "--print-config",
];

fn assert_understood(program: &Path, lines: &[&str]) {
    for line in lines {
        let mut command = Command::new(program);
        let output = command.args(line.split(' ')).arg(UNKNOWN).stdin(Stdio::null()).output().unwrap();
        let stderr = ProcessResult::from(output).fails_with_code(2, &[]);
        let complaint = format!("unexpected argument '{UNKNOWN}'");
        assert!(stderr.contains(&complaint), "{line:?} is not understood any more: {stderr}");
    }
}

/// Adds the commands of a program, their flags and defaults to `found`, as the help lists them. `line` is the program's
/// name with the words of a command. Flags of every command, which are in `global`, are listed once.
fn add_flags(program: &Path, line: &str, global: &BTreeSet<String>, found: &mut BTreeSet<String>) {
    let mut command = Command::new(program);
    let output = command.args(line.split(' ').skip(1)).arg("--help").output().unwrap();
    let help = ProcessResult::from(output).expect_code(0);
    // For example: `  -o, --output <FORM>`, or `      --yes`.
    let flags = help.lines().filter_map(|line| {
        let line = line.trim_start();
        let line =
            line.split_once(", ").map_or(line, |(short, rest)| if short.len() == 2 { rest } else { line });
        let mut words = line.strip_prefix("--").filter(|_| line.len() > 2)?.split_whitespace();
        let value =
            if words.clone().nth(1).is_some_and(|word| word.starts_with('<')) { " VALUE" } else { "" };
        words.next().map(|name| format!("--{name}{value}"))
    });
    let own: BTreeSet<String> = flags.filter(|flag| !global.contains(flag)).collect();
    found.insert(line.to_owned());
    found.extend(own.iter().map(|flag| format!("{line} {flag}")));
    // For example: `          [default: 20]`, on a line of its own below its flag.
    let mut flag = "";
    for text in help.lines() {
        if !text.starts_with(EXPLANATION) && !text.is_empty() {
            flag = text
                .split_whitespace()
                .find(|word| word.starts_with(['<', '[']) || word.starts_with("--"))
                .unwrap_or("");
        } else if let Some(default) =
            text.trim().strip_prefix("[default: ").and_then(|rest| rest.strip_suffix(']'))
            && !default.contains(' ')
            && !global.contains(&format!("{flag} VALUE"))
        {
            found.insert(format!("{line} {flag} = {default}"));
        }
    }
    let sections = help.split("\n\n").filter_map(|section| section.split_once("ommands:\n"));
    let commands = sections.filter(|(title, _)| !title.contains('\n')).flat_map(|(_, list)| list.lines());
    let names = commands.filter_map(|line| line.strip_prefix("  ")?.split([' ', ',']).next());
    for name in names.filter(|name| !name.is_empty() && *name != "help") {
        add_flags(program, &format!("{line} {name}"), &(global | &own), found);
    }
}

/// Catches: a command or a flag that is removed or renamed, that no longer takes a value, or has another default.
#[test]
fn names_of_commands_and_flags_stay() {
    let mut found = BTreeSet::new();
    add_flags(&programs().kvadmin, "kvadmin", &BTreeSet::new(), &mut found);
    add_flags(&programs().kvnode, "kvnode", &BTreeSet::new(), &mut found);
    nothing_is_missing("flags.txt", include_str!("flags.txt"), &found);
}

/// Catches: a command or a flag that scripts use and that is removed, renamed, or takes other values.
#[test]
fn commands_and_flags_stay() {
    assert_understood(&programs().kvadmin, KVADMIN);
    assert_understood(&programs().kvnode, KVNODE);
    for program in [&programs().kvadmin, &programs().kvnode] {
        for flag in ["--help", "--version"] {
            let output = Command::new(program).arg(flag).output().unwrap();
            assert!(!ProcessResult::from(output).expect_code(0).is_empty(), "{flag}");
        }
    }
}
