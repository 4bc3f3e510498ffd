//! `kvadmin feed` with real commands and signals.

use kv_client::{Batch, ChangeKind, blocking};
use kv_tests::{Launch, NO_NODE, Node, Process, ProcessResult, files, kvadmin, kvadmin_command, wait};
use serde_json::Value;
use tempfile::TempDir;

/// A node with the feed `search` of the prefix `shop/`.
struct FedNode {
    node: Node,
    client: blocking::Client,
    dir: TempDir,
}

impl FedNode {
    fn start(prepare: fn(Launch) -> Launch) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = prepare(Launch::new(dir.path())).start();
        let started = Self { client: blocking::Client::connect(&node.listen).unwrap(), node, dir };
        started.admin("feed add search --prefix shop/").expect_code(0);
        started
    }

    fn admin(&self, line: &str) -> ProcessResult {
        self.node.kvadmin(line.split(' '))
    }

    fn run(&self, options: &[&str], script: &str) -> Process {
        let mut command = kvadmin_command(&self.node.listen);
        Process::spawn(command.args(["feed", "run", "search"]).args(options).args(["--", "sh", "-c", script]))
    }

    fn put_all(&self, names: impl IntoIterator<Item = impl std::fmt::Display>) {
        let batch = names.into_iter().fold(Batch::new(), |batch, name| batch.put(format!("shop/{name}"), ""));
        self.client.commit(batch).unwrap();
    }

    fn listed(&self) -> Value {
        self.admin("feed list -o json").json_with_code(0)["feeds"][0].take()
    }

    fn wait_for_failure(&self, text: &str) {
        wait().block_until(
            || self.listed(),
            |feed| feed["failure"].as_str().is_some_and(|why| why.contains(text)),
        );
    }
}

/// Catches: a position that passes a failure; a skip of more than one change; a name that becomes two lines; a consumer that
/// ends at a skip, or goes on beside a newer one.
#[test]
fn failing_change_stops_the_feed_until_it_is_skipped() {
    let fed = FedNode::start(|launch| launch);
    fed.admin("feed add search").fails_with_code(1, &["already"]);
    fed.admin("feed skip search").fails_with_code(1, &["nothing was skipped"]);
    fed.put_all(["", "a", "a", "bad", "b", "x\ny", "c"]);
    let script = r#"names=$(cat); case $names in *bad*) exit 3;; esac; echo "$names""#;
    let older = fed.run(&["--keys"], script);
    fed.wait_for_failure("\"shop/bad\": the command has ended with exit code 3");
    assert!(fed.admin("feed skip search").expect_code(0).contains("'shop/bad'"));
    fed.wait_for_failure("line break");
    fed.admin("feed skip search").expect_code(0);
    let mut names = Vec::from_iter(std::iter::from_fn(|| older.line().filter(|name| name != "c")));
    names.dedup();
    assert_eq!(names, ["a", "b"]);

    fed.put_all(["bad"]);
    fed.wait_for_failure("exit code 3");
    let newer = fed.run(&["--keys"], "cat");
    assert_eq!(newer.line().unwrap(), "bad");
    older.wait().fails_with_code(1, &["another consumer"]);
    fed.admin("feed remove search --yes").expect_code(0);
    fed.admin("feed remove search").fails_with_code(4, &["no feed search"]);
}

/// Catches: a batch above the limit; a wait for a command that reads nothing; a command that outlives its time or `feed run`;
/// a batch that counts as done because its command exits with 0 at a signal.
#[test]
fn command_that_hangs_is_ended_and_its_batch_comes_again() {
    let fed = FedNode::start(|launch| launch);
    // Their lines fill a pipe.
    fed.put_all(0..1_000);
    fed.put_all(["last"]);
    fed.admin("feed run search -- /no/such/program").fails_with_code(1, &["cannot run /no/such/program"]);
    let hanging = "trap 'wait; exit 0' TERM; sleep 600 & echo $!; wait";
    let limited = fed.run(&["--time-limit", "200ms"], hanging);
    limited.wait_for_log("within 200ms (--time-limit); repeating the first 500 of 1000 changes");
    limited.terminate().expect_code(143);
    let signalled = fed.run(&[], hanging);
    let sleeper = signalled.line().unwrap().parse().unwrap();
    signalled.terminate().expect_code(143);
    assert_eq!(files::parent_process(sleeper), None);

    let counting = fed.run(&[], "wc -l");
    assert_eq!([counting.line().unwrap(), counting.line().unwrap()], ["1000", "1"]);
    counting.terminate().expect_code(143);
    fed.put_all(0..1_000);
    let before = fed.listed()["position"].take();
    let _deaf = fed.run(&[], "true");
    wait().block_until(|| fed.listed(), |feed| feed["position"] != before);
}

/// Catches: the removal of an old version that a command takes for a delete of the key; a blocking feed that loses its commit.
#[test]
fn lines_have_kinds_and_leave_out_old_versions() {
    let fed = FedNode::start(|launch| launch);
    fed.admin("bucket create shop").expect_code(0);
    fed.admin("bucket set shop --keep-versions forever").expect_code(0);
    fed.put_all(["a"]);
    let mut feed = fed.client.feed("search");
    let first = feed.find(|next| next.as_ref().unwrap().change.key == "shop/a").unwrap().unwrap();
    assert_eq!(first.kind, ChangeKind::Put);
    feed.commit().unwrap();
    drop(feed);

    let revision = fed.client.put("shop/a", "new").unwrap();
    fed.admin(&format!("delete shop/a --version {:016x}", first.version_id.unwrap())).expect_code(0);
    fed.admin("delete shop/a").expect_code(0);
    let run = fed.run(&[], "cat");
    let [put, delete] = [(); 2].map(|()| serde_json::from_str::<Value>(&run.line().unwrap()).unwrap());
    assert!(put["kind"] == "put" && put["revision"] == revision && put["value_bytes"] == 3, "{put}");
    assert!(put["version_id"].is_string() && put["changed_at"].as_u64() > Some(0), "{put}");
    assert!(delete["change"] == "delete" && delete["kind"] == "delete-marker", "{delete}");
    run.terminate().expect_code(143);

    // The old value becomes current again.
    fed.admin("feed skip search --all --yes").expect_code(0);
    fed.admin(&format!("delete shop/a --version {}", delete["version_id"].as_str().unwrap())).expect_code(0);
    assert_eq!(fed.run(&["--keys"], "cat").line().unwrap(), "a");
}

/// Catches: a gap that the consumer passes, or that only it knows of.
#[test]
fn gap_ends_the_consumer_until_all_is_skipped() {
    let fed = FedNode::start(|launch| {
        launch.setting("engine.change_list_bytes", "1KiB").setting("engine.change_log_bytes", 0)
    });
    fed.put_all(0..100);
    fed.run(&[], "cat").wait().fails_with_code(1, &["has a gap", "feed skip search --all"]);
    assert_eq!(fed.listed()["state"], "gap");
    fed.admin("feed skip search --all").expect_code(0);
    assert_eq!(fed.listed()["state"], "running");
    fed.put_all(["later"]);
    assert_eq!(fed.run(&["--keys"], "cat").line().unwrap(), "later");
}

/// Catches: a feed that a new directory lacks, or that goes on there, although its consumer may have seen lost writes.
#[test]
fn repair_and_recover_keep_a_feed_with_a_gap() {
    let FedNode { node, client, dir } = FedNode::start(|launch| launch);
    client.put("shop/before", "").unwrap();
    node.terminate().expect_code(0);
    for command in ["repair --whole-log", "recover apply"] {
        let new = tempfile::tempdir().unwrap();
        let into = new.path().join("data");
        let line = format!("{command} --data-dir {} --into {}", dir.path().display(), into.display());
        kvadmin(NO_NODE, line.split(' ')).expect_code(0);
        let node = Node::start(&into);
        let fed = FedNode { client: blocking::Client::connect(&node.listen).unwrap(), node, dir: new };
        assert_eq!(fed.listed()["state"], "gap", "{command}");
        fed.run(&[], "cat").wait().fails_with_code(1, &["has a gap"]);
        fed.admin("feed skip search --all").expect_code(0);
        fed.put_all(["later"]);
        assert_eq!(fed.run(&["--keys"], "cat").line().unwrap(), "later");
    }
}

/// Catches: changes that count as done, although the command has left them in its input.
#[test]
fn command_that_reads_a_part_of_its_input_gets_the_rest_again() {
    for script in [r#"read -r name; echo "$name""#, "head -n 1"] {
        let fed = FedNode::start(|launch| launch);
        fed.put_all(0..9);
        let running = fed.run(&["--keys"], script);
        let mut names = Vec::from_iter(std::iter::from_fn(|| running.line().filter(|name| name != "8")));
        names.dedup();
        assert_eq!(names.concat(), "01234567", "{script}");
    }
}
