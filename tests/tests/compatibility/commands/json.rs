//! Fields of the JSON documents that kvadmin prints.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::path::Path;

use kv_tests::{Launch, Node, files, wait};
use serde_json::Value;

use super::metrics::assert_routes_and_metrics_stay;
use super::nothing_is_missing;

/// Commands that run in this order on one node, with `-o json`. `{data}` stands for the data directory of the
/// node, `{dir}` for its parent directory, `{segment}` and `{table}` for the first live segment and table, `{mock}` for
/// an address that accepts connections and never answers, `{before_count}` for the revision before that of `count`.
const SCRIPT: &[&str] = &[
    "put key value",
    "put --ttl 1h session ann",
    "get session",
    "scan",
    "delete key",
    "delete --prefix ses --yes",
    "import --prefix files/ {dir}/files",
    "export --prefix files/ {dir}/exported",
    "bench --workload fill --value-size 3000 --ops 60",
    "bench --workload overwrite --value-size 3000 --ops 60 --keys 60",
    "flush",
    "compact",
    PLAN,
    "vlog gc run",
    "vlog gc pause",
    "vlog gc resume",
    "vlog gc explain {segment}",
    "verify",
    "stats",
    "vlog list",
    "vlog verify",
    "cluster status",
    "cluster transfer-leader 1",
    // The checkpoint must have a complete segment with log entries, so these values fill more than one.
    "bench --workload overwrite --value-size 3000 --ops 60 --keys 60",
    "put key value",
    "checkpoint {dir}/copy",
    "manifest inspect --changes --data-dir {data}",
    "manifest history --data-dir {data}",
    "manifest at 1 --data-dir {data}",
    "manifest check --data-dir {data}",
    "sst list --data-dir {data}",
    "sst inspect {table} --keys --data-dir {data}",
    "vlog list --data-dir {dir}/copy",
    "vlog verify --data-dir {dir}/copy",
    "vlog gc plan --data-dir {dir}/copy",
    "vlog gc explain {segment} --data-dir {dir}/copy",
    "vlog inspect {segment} --data-dir {data}",
    "vlog inspect {segment} --remap --data-dir {data}",
    "check --data-dir {dir}/copy",
    "manifest rewrite --data-dir {dir}/copy",
    "repair {dir}/copy --into {dir}/repaired",
    "certs create {dir}/certs --node 1=10.0.0.1",
    "put --if-absent new value",
    "add count 2",
    "touch --ttl 1h count",
    "scan --count",
    "scan --keys-only --reverse --limit 1",
    "stats --all",
    "status",
    "cluster health",
    "cluster trust-clock --yes",
    "cluster transfer-leader 1 --dry-run",
    "user add ann --role read --prefix a/",
    "user list",
    "user rotate ann",
    "user remove ann",
    "checkpoint --copy {dir}/second",
    "find new --data-dir {dir}/second",
    "find files/below/two --data-dir {dir}/second",
    "recover collect --data-dir {dir}/second",
    "recover apply --data-dir {dir}/second --into {dir}/recovered",
    "recover plan {dir}/survey",
    "report --data-dir {dir}/second --out {dir}/report.html",
    "backup create {dir}/backups",
    "backup list {dir}/backups",
    "backup verify {dir}/backups",
    "backup prune {dir}/backups --keep 1",
    "restore {dir}/backups --data-dir {dir}/restored",
    "backup prune {dir}/backups --keep-daily 1 --dry-run",
    "restore {dir}/backups --prefix files/ --temp-dir {dir}",
    "get count",
    "get new --out {dir}/value",
    "ls count",
    "ls count --values",
    "history count",
    "put typed/a value --content-type text/plain",
    "ls typed/ --long",
    "ls files/ --folders",
    "history typed/a --long",
    "user add shop --role write --s3",
    "bucket set typed --keep-versions 30d",
    "put typed/a newer",
    "history typed/a --limit 5",
    "stat typed/a --version null",
    "undo typed --to 2020-01-01 --accept-gaps --dry-run",
    "checkpoint --copy {dir}/versions",
    "find typed/a --version null --data-dir {dir}/versions",
    "get typed/a --version null",
    "du typed/",
    "put typed/new value",
    "undo typed/new --to 2020-01-01 --accept-gaps --yes",
    "bucket prune typed --yes",
    "bucket set typed --public img/ --listable --allow-origin https://app.example --quota 1GiB",
    "bucket set typed --expire a* --days 30 --object-lock",
    "bucket pause typed",
    "bucket resume typed",
    "bucket show typed",
    "bucket list",
    "stat typed/a",
    "user add keeper --role write --s3 --bypass-governance --out {dir}/token",
    "share typed/a --token-file {dir}/token",
    "du",
    "watch count --after {before_count} --values 9 --limit 1",
    "uploads",
    "top --once",
    "flush --all-nodes",
    "cluster compare",
    "scrub run",
    "scrub status",
    "support-bundle --out {dir}/support.json",
    "cluster add-node 2 {mock} --learner",
    "cluster replace-node 2 3 {mock} --dry-run",
    "cluster remove-node 2 --dry-run",
    // Gives `cluster health` a notice to show.
    "vlog gc pause",
];

/// Commands for a node with cold files. `{objects}` stands for its object storage, `{hold}` for the first hold.
const COLD_SCRIPT: &[&str] = &[
    "cold status --files",
    "verify --cold",
    "vlog list",
    "vlog gc explain {segment}",
    "checkpoint {dir}/copy",
    "check --data-dir {dir}/copy --cold {objects}",
    "find first --data-dir {dir}/copy",
    "vlog list --data-dir {dir}/copy",
    "manifest inspect --data-dir {dir}/copy",
    "cold holds",
    "cold release {hold}",
    "cold prune",
    "cold recall --all",
];

/// Commands for a store with a second group.
const RANGES_SCRIPT: &[&str] = &[
    "range pause",
    "range allow p/ --depth 1 --enforce",
    "range limit 1GiB",
    "range move --prefix p/a/ --to 2",
    "range pin p/a/ --to 2",
    "range list",
    "range plan",
    "group list",
    "backup create {dir}/backups",
    "backup list {dir}/backups",
    "restore {dir}/backups --group 2 --data-dir {dir}/restored",
    "backup verify {dir}/backups",
    "backup prune {dir}/backups --keep 1",
    "du",
    "top --once",
    "range unpin p/a/",
    "range abort",
    "range resume",
    "group attach",
    "group drain 2",
    "group remove 2",
    "range forbid p/",
];

/// Commands for a node with the value disks `first` and `second`.
const DISKS_SCRIPT: &[&str] = &[
    "bucket create shop",
    "feed add files --prefix shop/",
    "put shop/a value",
    "feed list",
    "user add ann --role write --s3 --objects-only --prefix shop/",
    "user add keeper --role write --s3 --bypass-governance",
    "user list",
    "user set ann --no-objects-only",
    "disk list",
    "disk retire {dir}/second",
    "disk add {dir}/second",
    "key new {dir}/key",
    "key list {dir}/key",
    "backup create --init {dir}/backups --key-file {dir}/key",
    "backup list {dir}/backups --key-file {dir}/key",
];

/// Further commands, with their exit codes.
const FAILURES: &[(i32, &str)] =
    &[(1, "put --if-absent new value"), (3, "cluster health"), (4, "get missing"), (5, "delete --all")];

const PLAN: &str = "vlog gc plan --any-garbage";

/// Adds each field of a document to `found`, with its type. Treats the elements of a list as one.
fn add_fields(value: &Value, path: &str, found: &mut BTreeMap<String, &'static str>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| add_fields(item, &format!("{path}[]"), found));
            "list"
        }
        Value::Object(members) => {
            members.iter().for_each(|(name, value)| add_fields(value, &format!("{path}.{name}"), found));
            "object"
        }
    };
    // A field that is null in one place may have a value, and so a type, in another one.
    let known = found.entry(path.to_owned()).or_insert(kind);
    if *known == "null" {
        *known = kind;
    }
}

fn run(node: &Node, line: &str) -> Value {
    run_with_code(node, line, 0)
}

fn run_with_code(node: &Node, line: &str, code: i32) -> Value {
    node.kvadmin(["-o", "json"].into_iter().chain(line.split(' '))).json_with_code(code)
}

fn add_document(document: &Value, line: &str, found: &mut BTreeSet<String>) {
    let mut of_line = BTreeMap::new();
    add_fields(document, "", &mut of_line);
    found.extend(of_line.into_iter().map(|(path, kind)| format!("{line}: {path} {kind}")));
}

/// Returns the part of a command's JSON document that `pointer` selects, as text.
fn part_of(node: &Node, line: &str, pointer: &str) -> String {
    let document = run(node, line);
    document.pointer(pointer).unwrap_or_else(|| panic!("no {pointer} in {document}")).to_string()
}

fn run_script(node: &Node, dir: &Path, script: &[&str]) -> BTreeSet<String> {
    let (dir, data) = (dir.to_str().unwrap(), node.dir.to_str().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mock = listener.local_addr().unwrap().to_string();
    let mut found = BTreeSet::new();
    for line in script {
        let mut args = line.replace("{dir}", dir).replace("{data}", data).replace("{mock}", &mock);
        args = args.replace("{objects}", &format!("{dir}/objects"));
        if args.contains("{hold}") {
            args = args.replace("{hold}", part_of(node, "cold holds", "/holds/0/hold").trim_matches('"'));
        }
        if args.contains("{before_count}") {
            let revision: u64 = part_of(node, "get count", "/revision").parse().unwrap();
            args = args.replace("{before_count}", &(revision - 1).to_string());
        }
        if args.contains("{segment}") {
            // A segment without live values may be deleted before the next command.
            let list = run(node, "vlog list");
            let is_live = |row: &&Value| row.get("moved_bytes").unwrap_or(&row["live_bytes"]) != 0;
            let live = list["segments"].as_array().unwrap().iter().find(is_live);
            args = args.replace("{segment}", &live.unwrap()["segment"].to_string());
        }
        if args.contains("{table}") {
            let table = part_of(node, &format!("sst list --data-dir {data}"), "/tables/0/id");
            args = args.replace("{table}", &table);
        }
        if *line == "uploads" {
            let part = futures::stream::iter([Ok::<_, std::io::Error>(vec![0; 4 << 20].into())]);
            let upload = async { node.client().upload("unfinished", part).await };
            let _never_joined = tokio::runtime::Runtime::new().unwrap().block_on(upload).unwrap();
        }
        // The plan is null until the log is purged, a moment later.
        let document =
            wait().block_until(|| run(node, &args), |document| *line != PLAN || !document["plan"].is_null());
        if line.starts_with("recover collect") {
            files::write(&Path::new(dir).join("survey"), document.to_string().as_bytes());
        }
        add_document(&document, line, &mut found);
    }
    found
}

/// Catches: a JSON field, a metric or an HTTP route that is removed or renamed; a field with another type.
#[test]
fn json_fields_metrics_and_routes_stay() {
    let dir = tempfile::tempdir().unwrap();
    files::write(&dir.path().join("files/one"), b"1");
    files::write(&dir.path().join("files/below/two"), &[2; 5_000]);
    files::make_dir(&dir.path().join("backups"), 0o700);
    let node = Launch::new(&dir.path().join("data"))
        .setting("engine.memtable_flush_bytes", "64KiB")
        .setting("engine.segment_bytes_min", "64KiB")
        .setting("engine.segment_bytes_max", "64KiB")
        .setting("engine.gc", false)
        .start();
    let mut found = run_script(&node, dir.path(), SCRIPT);
    for (code, line) in FAILURES {
        add_document(&run_with_code(&node, line, *code), &format!("exit code {code}: {line}"), &mut found);
    }
    nothing_is_missing("json.txt", include_str!("json.txt"), &found);
    run(&node, "access set --anonymous read");
    assert_routes_and_metrics_stay(&node);
    node.terminate().expect_code(0);
}

/// Catches: a JSON field about cold files that is removed or renamed, or has another type.
#[test]
fn json_fields_of_cold_files_stay() {
    let dir = tempfile::tempdir().unwrap();
    files::make_dir(&dir.path().join("objects"), 0o700);
    let node = Launch::new(&dir.path().join("data"))
        .setting("engine.segment_bytes_min", "64KiB")
        .setting("engine.segment_bytes_max", "64KiB")
        .setting("engine.compression", false)
        .setting("raft.retained_log_bytes", "64KiB")
        .setting("cold.url", dir.path().join("objects").display())
        .setting("cold.disk_percent", 0)
        .setting("cold.age_ms", 0)
        .start();
    for key in ["first", "b", "c", "d", "e", "f", "g", "h"] {
        run(&node, &format!("put {key} {}", "v".repeat(30_000)));
    }
    run(&node, "flush");
    let is_local = |file: &&Value| file["object"].is_null();
    wait().block_until(
        || run(&node, "cold status --files"),
        |status| status["segment_files"].as_array().unwrap().iter().filter(is_local).count() <= 1,
    );
    let found = run_script(&node, dir.path(), COLD_SCRIPT);
    nothing_is_missing("cold_json.txt", include_str!("cold_json.txt"), &found);
    node.terminate().expect_code(0);
}

/// Catches: a JSON field about groups or ranges that is removed or renamed, or has another type.
#[test]
fn json_fields_of_ranges_stay() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| Node::start(&dir.path().join(name)));
    let added = run(&first, &format!("group add 2 {}", second.listen));
    let mut found = run_script(&first, dir.path(), RANGES_SCRIPT);
    add_document(&added, "group add", &mut found);
    // Null until a group has counted its data.
    found.retain(|field| !field.contains(".live_bytes"));
    nothing_is_missing("ranges_json.txt", include_str!("ranges_json.txt"), &found);
}

/// Catches: a JSON field about value disks, feeds, rights or encryption that is removed or renamed, or has another type.
#[test]
fn json_fields_of_disks_feeds_rights_and_keys_stay() {
    let dir = tempfile::tempdir().unwrap();
    let disks = ["first", "second"].map(|name| dir.path().join(name));
    disks.iter().for_each(|disk| files::make_dir(disk, 0o700));
    let value_dirs = disks.map(|disk| disk.display().to_string()).join(",");
    let node = Launch::new(&dir.path().join("data")).setting("value_dirs", value_dirs).start();
    let found = run_script(&node, dir.path(), DISKS_SCRIPT);
    nothing_is_missing("disks_json.txt", include_str!("disks_json.txt"), &found);
    node.terminate().expect_code(0);
}
