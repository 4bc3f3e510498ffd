//! `ls`, `get`, `du` and `export` with `--data-dir` give the same output as against the running node.

use std::path::{Path, PathBuf};
use std::process::Command;

use kv_client::Scan;
use kv_tests::{Launch, NO_NODE, Node, ProcessResult, files, kvadmin, noise, programs, wait};

use crate::cold::{SETTINGS, wait_until_cold};

/// Runs a command on a data directory.
pub(crate) fn offline(dir: &Path, line: &str) -> ProcessResult {
    kvadmin(NO_NODE, line.split(' ').chain(["--data-dir", dir.to_str().unwrap()]))
}

fn online(node: &Node, line: &str) -> ProcessResult {
    node.kvadmin(line.split(' '))
}

/// Writes keys of all kinds. Returns the commands that read them.
async fn fill(node: &Node, round: u64) -> Vec<String> {
    let client = node.client();
    let revision = client.put("plain/short", format!("text {round}")).await.unwrap();
    for (name, length) in [("empty", 0), ("separated", 5_000), ("chunked", 700_000)] {
        client.put(format!("plain/{round}/{name}"), noise(round, length)).await.unwrap();
    }
    let long = node.dir.with_file_name("long");
    files::write(&long, &noise(round, 3_500_000));
    for line in [
        format!("put shop/long --file {} --content-type video/mp4", long.display()),
        format!("put shop/a/page {round} --content-type text/html"),
        format!("put shop/gone{round} value"),
        format!("delete shop/gone{round}"),
        format!("put plain/session{round} ann --ttl 1h"),
        "add counter".into(),
    ] {
        online(node, &line).expect_code(0);
    }
    let version = client.info("shop/long").await.unwrap().unwrap().revision;
    vec![
        format!("get plain/short --revision {revision}"),
        format!("ls plain/ --revision {revision}"),
        format!("get shop/long --version {version:016x}"),
        format!("get plain/{round}/chunked --offset 262000 --length 300000"),
        format!("get plain/session{round} -o json"),
        format!("get shop/gone{round}"),
    ]
}

/// Catches: unflushed entries, parts, attributes, expiry or versions that are missing; keys of the system or secrets in a list; a
/// byte of the directory that changes.
#[tokio::test(flavor = "multi_thread")]
async fn stopped_node_and_checkpoint_answer_like_the_running_node() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name);
    let node = Launch::new(&path("data"))
        .setting("limits.value_bytes_max", 1 << 20)
        .setting("engine.keep_versions", 1000)
        .setting("engine.separate_values_from_bytes", 5_000)
        .start();
    for line in
        ["user add ann --role write --s3", "bucket create shop", "bucket set shop --keep-versions 30d"]
    {
        online(&node, line).expect_code(0);
    }
    online(&node, "put expired soon --ttl 1s").expect_code(0);
    node.client().put("plain/below", noise(0, 4_999)).await.unwrap();
    let mut lines = fill(&node, 1).await;
    online(&node, "flush").expect_code(0);
    lines.extend(fill(&node, 2).await);
    let client = node.client();
    wait().until(async || client.count(Scan::prefix("expired")).await.unwrap(), |count| *count == 0).await;
    let lists = ["", " --long", " --folders", " shop/ --folders --long --limit 2", " --deleted", " --count"];
    let ranges =
        [" --reverse --limit 3", " --from plain/1 --to shop --reverse", " plain/ -o json", " --plain"];
    lines.extend(lists.into_iter().chain(ranges).map(|options| format!("ls{options}")));
    let others = ["du", "du shop/ --limit 1 -o json", "du --histogram", "du plain/ --histogram -o json"];
    let gets = ["get shop/long", "get counter", "get expired", r"get \x00kv/user/ann"];
    lines.extend(others.into_iter().chain(gets).map(String::from));
    let expected = Vec::from_iter(lines.iter().map(|line| online(&node, line)));
    let export = |name: &str| format!("export {} --times", path(name).display());
    online(&node, &export("running")).expect_code(0);
    offline(&path("data"), "ls").fails_with_code(1, &["is in use", "leave out --data-dir"]);

    // The log records a commit with its next write at the latest.
    client.delete("nothing").await.unwrap();
    node.kill();
    let compare = |name: &str| {
        let before = files::tree(&path(name));
        for (line, running) in lines.iter().zip(&expected) {
            let stopped = offline(&path(name), line);
            assert_eq!(stopped.code, running.code, "{name}: {line}: {}", stopped.stderr);
            assert!(stopped.stdout == running.stdout, "{name}: {line}: {stopped:?} is not {running:?}");
        }
        let exported = format!("of-{name}");
        offline(&path(name), &export(&exported)).expect_code(0);
        assert!(files::tree(&path(&exported)) == files::tree(&path("running")), "{name}");
        assert!(files::tree(&path(name)) == before, "{name}");
    };
    compare("data");
    let node = Launch::new(&path("data"))
        .setting("engine.keep_versions", 1000)
        .setting("engine.separate_values_from_bytes", 5_000);
    let node = node.start();
    online(&node, &format!("checkpoint {}", path("checkpoint").display())).expect_code(0);
    node.terminate().expect_code(0);
    compare("checkpoint");
    assert_eq!(offline(&path("data"), "ls --count").stderr, "", "a clean stop leaves no doubt");
}

/// Unpacks the recorded directory of an earlier version into `home`, and returns its path.
fn unpack(name: &str, home: &Path) -> PathBuf {
    let archive = format!("{}/tests/compatibility/directories/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(home).status().unwrap().success());
    let current = files::tree(home).into_keys().find(|path| path.ends_with("CURRENT")).unwrap();
    home.join(current).parent().unwrap().to_owned()
}

/// Catches: a long value of an earlier version that is shown as its header and parts; a user among the keys.
#[test]
fn long_value_in_several_keys_is_read_as_one() {
    let home = tempfile::tempdir().unwrap();
    let data = unpack("of_9768bfed/users", home.path());
    assert_eq!(offline(&data, "ls --count --parts").expect_code(0), "6\n");
    let key = offline(&data, "ls --plain").expect_code(0);
    let got = offline(&data, &format!("get {}", key.trim_end()));
    assert!(got.is_success() && got.stdout.len() > 16 << 10, "{key}: {}", got.stderr);
}

/// Catches: the last write of a killed single node that is left out; a lock that needs a writable mount.
#[test]
fn killed_node_is_read_also_on_a_read_only_mount() {
    let home = tempfile::tempdir().unwrap();
    let data = unpack("of_2bea7820/uploads", home.path());
    let counted = offline(&data, "ls --count");
    assert_eq!(counted.stderr, "");
    assert_eq!(counted.expect_code(0), "8\n");

    files::write(&data.join("LOCK"), b"");
    let read_only = |program: &Path| {
        let mut command = Command::new("unshare");
        command.args([
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            r#"mount --bind -o ro "$0" "$0" && exec "$@""#,
        ]);
        command.arg(&data).arg(program);
        command
    };
    if !read_only(Path::new("true")).output().is_ok_and(|tried| tried.status.success()) {
        return kv_tests::report_skipped("cannot mount a directory");
    }
    let got =
        read_only(&programs().kvadmin).args(["ls", "--count", "--data-dir"]).arg(&data).output().unwrap();
    assert_eq!(ProcessResult::from(got).expect_code(0), "8\n");
}

/// Catches: cold values that count as damage, or stop a list; a cache that is written into the directory.
#[tokio::test(flavor = "multi_thread")]
async fn cold_values_of_a_stopped_node_need_their_url() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let store = home.path().join("store");
    files::make_dir(&store, 0o700);
    let launch = Launch::new(&data).setting("cold.url", store.display());
    let node = SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value)).start();
    for number in 0..8 {
        node.client().put(format!("key{number}"), noise(number, 300_000)).await.unwrap();
    }
    wait_until_cold(&node, 1 << 20);
    node.terminate().expect_code(0);
    let before = files::tree(&data);

    assert_eq!(offline(&data, "ls --count").expect_code(0), "8\n");
    offline(&data, "get key0").fails_with_code(1, &["--cold URL"]);
    assert!(offline(&data, "ls").expect_code(1).contains("key7"));
    let got = offline(&data, &format!("get key0 --cold {}", store.display()));
    assert!(got.is_success() && got.stdout == noise(0, 300_000), "{}", got.stderr);
    assert!(files::tree(&data) == before);
}
