//! Golden tests: the help, the output in both formats, the messages and the exit code of every command.
//!
//! The recorded texts are in the text files of this directory. `KV_BLESS=1 cargo test -p kvadmin golden`
//! writes them anew. Read their diff as a user would. A command that is missing in [`NODE`], [`RANGES`] and [`FILES`]
//! fails the test.
//!
//! The terminal has 80 columns. Only JSON, messages, and commands for the user may be wider.
//!
//! Data directories are created with a fixed clock. The texts have placeholders for all that differs between
//! runs:
//!
//! | placeholder | instead of |
//! |---|---|
//! | `127.0.0.1:*****` | the port of the node |
//! | `TMP` | the temporary directory |
//! | `CLUSTER`, `INCARNATION` | the random identity of a data directory |
//! | `PID` | the process that has a directory open |
//! | `kvnode_TOKEN` | the token of a user |
//! | `KEY-ID` | the id of a key in `backup.key` |
//! | `BACKUP` | the name of a backup |
//! | `N` | durations, rates, checksums that cover the identity, the length of a support bundle |

mod home;

use std::path::Path;

use home::Home;

/// Commands for running nodes, in the order in which they run.
const NODE: &[&str] = &[
    "put fruit/apple green",
    "put fruit/pear yellow",
    r"put fruit/\xff\\ plum",
    "put fruit/pear brown --if-absent",
    "get fruit/apple",
    "get fruit/apple --offset 1 --length 3",
    "get fruit/apple --out apple",
    "scan",
    "scan --keys-only --reverse",
    "scan --count",
    "scan --plain",
    "ls --limit 1",
    "ls --limit 1 --values",
    "history fruit/apple",
    "du --limit 1",
    "du --histogram",
    "top --once",
    "add fruit/count 2",
    "touch fruit/apple --ttl 1h",
    "uploads",
    "watch fruit/ --after 5 --values 9 --limit 1",
    "delete fruit/pear",
    "delete --prefix fruit/",
    "delete --prefix fruit/ --yes",
    "put photos/2024/dog.jpg woof",
    "put photos/cat.jpg meow --content-type image/jpeg",
    "stat photos/cat.jpg",
    "share photos/cat.jpg",
    "ls --long",
    "ls photos/ --folders",
    "ls photos/ --folders --long --limit 1",
    "ls --folders --plain",
    "history fruit/apple --long",
    "import tree --prefix tree/",
    "export NEW --prefix tree/",
    "bench --ops 20 --value-size 100 --clients 2",
    "bench --workload read --ops 20 --clients 2 --clean",
    "cluster status",
    "cluster health",
    "cluster add-node 2 h:2 --dry-run",
    "cluster add-node 2 h:2",
    "cluster promote 2",
    "cluster demote 2",
    "cluster remove-node 2",
    "cluster replace-node 2 3 h:3",
    "cluster transfer-leader 1 --dry-run",
    "cluster transfer-leader 1",
    "cluster trust-clock --yes",
    "cluster compare",
    "cluster rebuild-node 2",
    "scrub status",
    "scrub run",
    "user add ann --role read",
    "user add app --role write --prefix app/ --prefix tmp/",
    "user add root --role admin --out NEW",
    "user list",
    "user set ann --role write --prefix app/",
    "user set root --role read",
    "user rotate ann",
    "user rotate ann --out NEW",
    "user remove ann",
    "user remove root",
    "user remove root --yes",
    "access show",
    "access set --anonymous read",
    "access confirm",
    "stats",
    "stats --all",
    "support-bundle --out bundle.json",
    "flush",
    "flush --all-nodes",
    "compact",
    "reclaim",
    "checkpoint /backup/1",
    "backup create backups",
    "backup list backups",
    "backup verify backups",
    "backup prune backups --keep 1",
    "backup run backups",
    "backup forget backups",
    "restore backups --data-dir NEW",
    "verify",
    "verify --cold",
    "cold status",
    "cold recall --all",
    "cold holds --cold backups",
    "cold release 000000000000002a/holds/none --cold backups",
    "cold prune",
    "disk list",
    "disk add /mnt/d1",
    "disk retire /mnt/d3",
    "vlog list",
    "vlog verify",
    "vlog gc plan",
    "vlog gc plan --any-garbage",
    "vlog gc explain 17",
    "vlog gc explain 16",
    "vlog gc run",
    "vlog gc pause",
    "vlog gc explain 18",
    "vlog gc resume",
    "user add shop --role write --s3",
    "user add shop --role write --s3 --out NEW",
    "bucket set photos --public 2024/ --allow-origin https://app.example --expire tmp/ --days 30 --quota 100GiB",
    "bucket set photos --private 2024/secret/",
    "bucket pause photos",
    "bucket list",
    "bucket resume photos",
    "bucket show photos",
    "bucket create Shop",
    "bucket show missing",
    "bucket prune missing",
    "undo photos/2024/ --to 2023-11-14",
    "bucket set photos --keep-versions forever --object-lock",
    "bucket set photos --keep-versions 30d",
    "feed add search --prefix fruit/ --user ann",
    "feed list",
    "feed run missing -- true",
    "feed skip search",
    "feed skip far --all",
    "feed remove search --yes",
    "completions bash",
];

/// Commands for a store with three groups, of which the third is drained.
const RANGES: &[&str] = &[
    "group add 3 h:3",
    "group list",
    "group drain 3",
    "group drain 2 --no-wait",
    "group drain 2 --undo",
    "group drain 4",
    "group remove 3",
    "group attach 2=h:2 --accept-loss",
    "group attach 2=h:2 2=h:3",
    "group add 65 h:1",
    "range allow logs/",
    "range allow photos/ --enforce",
    "range forbid logs/",
    "range plan",
    "range move --prefix photos/ann/ --to 2",
    "range move --from photos/b --until photos/d --to 2 --no-wait",
    "range move --from b --until a --to 2",
    "range abort",
    "range pause",
    "range resume",
    "range pin photos/ann/ --to 2",
    "range unpin photos/ann/",
    "range unpin photos/",
    "range forbid log",
    "group remove 4",
    "range limit 10MiB",
    "flush --group 2",
    "flush --group 4",
    "delete --all --yes --group 2",
    "backup create backups",
    "backup prune backups --keep 1",
    "backup list backups",
    "restore backups --data-dir NEW",
    "restore backups --data-dir NEW --group 4",
    "restore backups --data-dir NEW --group 2",
    "range list",
];

/// Commands for data directories, in the order in which they run.
const FILES: &[&str] = &[
    "check --data-dir data",
    "report --data-dir data --out NEW",
    "find fruit/apple --data-dir data",
    "find fruit/pear --data-dir data",
    "find fruit/plum --data-dir data",
    "manifest inspect --data-dir data --changes",
    "manifest check --data-dir data",
    "manifest history --data-dir data --last 1",
    "manifest history --data-dir data --sum day",
    "manifest at 2 --data-dir data",
    "manifest diff 2 --data-dir data",
    "vlog list --data-dir data",
    "vlog verify --data-dir data",
    "vlog inspect 1 --data-dir data --limit 6",
    "vlog inspect 1 --data-dir data --remap",
    "vlog gc plan --data-dir data",
    "vlog gc explain 1 --data-dir data",
    "sst list --data-dir data",
    "sst inspect TABLE --data-dir data --keys",
    "repair data --into NEW",
    "recover collect --data-dir data",
    "recover plan survey",
    "recover apply --data-dir data --into NEW --node-id 1",
    "manifest rewrite --data-dir data",
    "certs create NEW --node 1=10.0.0.1 --node 2=10.0.0.2,db2",
    "key new backup.key",
    "key list backup.key",
];

/// Failures of commands for running nodes.
const NODE_FAILURES: &[&str] = &[
    "get fruit/kiwi",
    "get fruit/kiwi --revision 1",
    "history fruit/kiwi",
    "ls fruit/*",
    "ls * --count",
    "delete --prefix fruit/*",
    "delete --prefix fruit/* --yes",
    "vlog gc explain 00000099.seg",
    "delete --all",
    "delete --prefix fruit/",
    "import nowhere",
    "export tree",
    "export data",
    "checkpoint /full",
    "checkpoint /late",
    "vlog gc explain 99",
    "compact --from b --to a",
    "user remove ann",
    "user add ann/b --role read",
    "stats --token-file tree/one",
    "stats --token-file nowhere",
    "stats --token-file /dev/null",
    "stats --tls-ca nowhere",
    "stats --tls-ca tree/one",
    "user add root --role admin --out tree/one",
    "backup create disk://backups",
    "backup list nowhere",
    "backup verify tree --at none",
    "restore tree --data-dir NEW",
    "restore tree --data-dir tree",
    "backup list damaged",
    "backup verify damaged",
    "restore damaged --data-dir NEW",
    "backup create data/backups",
    "put photo tree/one",
    "put photo @tree/one",
];

/// Failures of commands for data directories.
const FILES_FAILURES: &[&str] = &[
    "check --data-dir nowhere",
    "find fruit/kiwi --data-dir data",
    "find noise/07 --data-dir data",
    "report --data-dir data --out tree/one",
    "report --data-dir data --out data/page.html",
    "check --data-dir tree",
    "manifest inspect --data-dir nowhere",
    "manifest rewrite --data-dir tree",
    "manifest at 99 --data-dir data",
    "vlog inspect 99 --data-dir data",
    "vlog inspect data/00000099.seg",
    "vlog inspect 00000002.seg",
    "sst inspect 4",
    "vlog gc explain 99 --data-dir data",
    "sst inspect 99 --data-dir data",
    "repair tree --into NEW",
    "repair data --into tree",
    "recover apply --data-dir data --into NEW",
    "recover plan tree/one",
    "certs create NEW --node 7=127.0.0.1 --node 7=127.0.0.2",
];

/// Invalid command lines.
const USAGE: &[&str] = &[
    "frobnicate",
    "cluster",
    "get",
    r"get a\n",
    "get fruit/apple -o apple",
    "put fruit/apple",
    "put fruit/apple --colour green",
    "put fruit/apple green --ttl 5M",
    "put fruit/apple --help",
    "put fruit/apple green --content-type=",
    "ls --folders --reverse",
    "delete",
    "scan --limit many",
    "scan --limit 99999999999999999999",
    "du --limit 1001",
    "cluster add-node 127.0.0.1:7404",
    "health",
    "version",
    "backup restore backups",
    "user create ann",
    "check data --data-dir data",
    "vlog inspect data/00000004.sst",
    "stats --timeout 0",
    "stats --endpoints localhost",
    "user add ann",
    "check",
    "vlog inspect 1 --kind x --data-dir data",
    "repair data",
    "cold recall",
    "cold release none --cold tree",
    "check --data-dir data --cold memory:///",
];

/// Compares a text with the recorded one. With `KV_BLESS`, records it instead.
#[track_caller]
fn assert_recorded(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/golden").join(file);
    if std::env::var_os("KV_BLESS").is_some() {
        std::fs::write(path, text).unwrap();
        return;
    }
    let recorded = std::fs::read_to_string(path).unwrap_or_default();
    let mut command = "";
    let (mut old, mut new) = (recorded.lines(), text.lines());
    loop {
        let (old, new) = (old.next(), new.next());
        command = new.filter(|line| line.starts_with("$ ")).unwrap_or(command);
        assert_eq!(
            old, new,
            "{file} has the left line, the output the right one, after `{command}`; if the change is right, record it with \
             KV_BLESS=1 cargo test -p kvadmin golden"
        );
        if old.is_none() {
            return;
        }
    }
}

/// Names of the commands that a help text lists.
fn listed(help: &str) -> Vec<String> {
    let sections = help.split("\n\n").filter_map(|section| section.split_once("ommands:\n"));
    let commands = sections.filter(|(title, _)| !title.contains('\n')).flat_map(|(_, list)| list.lines());
    let names = commands.filter_map(|line| line.strip_prefix("  ").filter(|line| !line.starts_with(' ')));
    names
        .filter_map(|line| line.split([' ', ',']).next())
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

/// Records the help of a command and of all its subcommands. Adds the commands without subcommands to `leaves`.
fn help(home: &Home, command: &str, text: &mut String, leaves: &mut Vec<String>) {
    let line = format!("{command} --help");
    let run = home.help(line.trim_start());
    text.push_str(&run);
    let names = listed(&run);
    if names.is_empty() {
        leaves.push(command.trim_start().to_owned());
    }
    for name in names {
        help(home, &format!("{command} {name}"), text, leaves);
    }
}

#[test]
fn every_command_has_its_recorded_help_and_output() {
    let (mut text, mut leaves) = (String::new(), Vec::new());
    help(&Home::new(), "", &mut text, &mut leaves);
    assert!(leaves.len() > 40, "the help lists only these commands: {leaves:?}");
    for command in leaves {
        let is_run = |line: &&str| {
            line.strip_prefix(&command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        let found = NODE.iter().chain(RANGES).chain(FILES).copied().any(|line| is_run(&line));
        assert!(found, "add a line with `{command}` to NODE or FILES");
    }
    assert_recorded("help.txt", &text);
}

#[test]
fn commands_for_nodes_print_what_is_recorded() {
    let home = Home::in_memory();
    let text: String = NODE.iter().map(|line| home.both(line)).collect();
    assert_recorded("node.txt", &text);
}

#[test]
fn commands_for_ranges_print_what_is_recorded() {
    let home = Home::in_memory();
    let mut text = ["group list", "range list", "group drain 2"].map(|line| home.both(line)).concat();
    let store = crate::ranges::store(&home.node().address);
    home.node().stores = [store.clone()].into();
    text.extend(RANGES.iter().map(|line| home.both(line)));
    home.node().stores = [crate::ranges::troubled(store)].into();
    text.extend(["range list", "range plan", "cluster health", "top --once"].map(|line| home.both(line)));
    assert_recorded("ranges.txt", &text);
}

#[test]
fn commands_for_data_directories_print_what_is_recorded() {
    let home = Home::new().without_node();
    home.fill("data").close().unwrap();
    home.survey("data");
    let text: String = FILES.iter().map(|line| home.both(line)).collect();
    assert_recorded("files.txt", &text);
}

#[test]
fn failures_print_what_is_recorded() {
    let home = Home::new();
    let db = home.fill("data");
    let mut text: String = NODE_FAILURES.iter().map(|line| home.both(line)).collect();
    home.node().leaderless = true;
    text.extend(["cluster status", "cluster health"].map(|line| home.both(line)));
    let home = home.without_node();
    text.extend(["get fruit/apple --timeout 0.2", "flush --timeout 0.2"].map(|line| home.both(line)));
    let in_use = ["find fruit/apple", "check", "report", "manifest rewrite"];
    text.extend(in_use.map(|line| home.both(&format!("{line} --data-dir data"))));
    db.close().unwrap();
    text.extend(FILES_FAILURES.iter().map(|line| home.both(line)));
    home.damage("data", ".seg");
    text.extend(
        ["check", "vlog verify", "vlog inspect 1 --limit 2"]
            .map(|line| home.both(&format!("{line} --data-dir data"))),
    );
    text.extend(USAGE.iter().map(|line| home.both(line)));
    assert_recorded("failures.txt", &text);
}
