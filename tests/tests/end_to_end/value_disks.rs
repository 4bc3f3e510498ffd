//! Value disks as their operator sees them. Each disk is a directory, and renaming it stands for an unmount.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use kv_client::{Client, Multipart};
use kv_tests::{Cluster, IDS, Launch, Node, files, metric, noise, programs, wait};
use serde_json::Value;

use crate::cold::{SETTINGS, rename};

const KEYS: u64 = 120;
const VALUE_BYTES: usize = 100 << 10;

/// A machine with a data directory and two value disks.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        files::make_dir(&machine.path("d1"), 0o700);
        files::make_dir(&machine.path("d2"), 0o700);
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    fn launch(&self, disks: &[&str]) -> Launch {
        let paths: Vec<String> = disks.iter().map(|disk| self.text(disk)).collect();
        let launch = Launch::new(&self.path("data")).setting("value_dirs", paths.join(","));
        SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value))
    }

    /// Starts a node that has files on both disks.
    async fn filled(&self) -> Node {
        let node = self.launch(&["d1", "d2"]).start();
        fill(&node.client()).await;
        wait_for_moves(&node);
        node
    }
}

/// Returns three nodes, each with the disks `ID-d1` and `ID-d2`.
pub(crate) fn cluster_with_disks(dir: &Path) -> Cluster {
    IDS.fold(Cluster::new(dir, &programs().kvnode), |cluster, id| {
        let paths = ["d1", "d2"].map(|disk| dir.join(format!("{id}-{disk}")));
        paths.iter().for_each(|path| files::make_dir(path, 0o700));
        cluster.env(id, "KVNODE_VALUE_DIRS", &paths.map(|path| path.display().to_string()).join(","))
    })
}

async fn fill(client: &Client) {
    for number in 0..KEYS {
        client.put(format!("key{number}"), noise(number, VALUE_BYTES)).await.unwrap();
    }
}

async fn check(client: &Client) {
    for number in 0..KEYS {
        let value = client.get(format!("key{number}")).await.unwrap().unwrap();
        assert!(value.bytes == noise(number, VALUE_BYTES), "key{number}");
    }
}

/// Waits until the entry of a node in `disk list` satisfies `holds`.
#[track_caller]
fn wait_for(node: &Node, holds: impl Fn(&Value) -> bool) -> Value {
    let list = || node.kvadmin(["-o", "json", "disk", "list"]).json_with_code(0)["nodes"][0].take();
    wait().block_until(list, holds)
}

/// Waits until the value disks have these states.
#[track_caller]
fn wait_for_states(node: &Node, states: &[&str]) -> Value {
    wait_for(node, |now| now["disks"].as_array().unwrap()[1..].iter().map(|disk| &disk["state"]).eq(states))
}

/// Waits until most values have moved, some of them to each disk.
#[track_caller]
fn wait_for_moves(node: &Node) {
    node.kvadmin(["flush"]).expect_code(0);
    wait_for(node, |now| {
        let used = [1, 2].map(|disk| now["disks"][disk]["used_bytes"].as_u64().unwrap());
        !used.contains(&0) && used[0] + used[1] > 10 << 20
    });
}

/// Waits until `cluster health` has problems of exactly these kinds. Returns them.
#[track_caller]
fn wait_for_problems(node: &Node, kinds: &[&str]) -> Vec<Value> {
    let problems = || {
        let health: Value =
            serde_json::from_slice(&node.kvadmin(["-o", "json", "cluster", "health"]).stdout).unwrap();
        health["problems"].as_array().unwrap().clone()
    };
    wait().block_until(problems, |problems| problems.iter().map(|problem| &problem["kind"]).eq(kinds))
}

/// Catches: a disk that one of the operator's views lacks; commands on cold files that ask for `cold.url`.
#[tokio::test(flavor = "multi_thread")]
async fn each_view_shows_the_disks() {
    let machine = Machine::new();
    let node = machine.filled().await;
    check(&node.client()).await;
    let disk = machine.text("d2");
    let listed = wait_for_states(&node, &["in-use", "in-use"]);
    assert_eq!((&listed["disks"][0]["state"], &listed["refill"]["state"]), (&"data".into(), &"idle".into()));
    wait_for_problems(&node, &[]);
    let top = node.kvadmin(["top", "--once"]).expect_code(0);
    for view in [node.kvadmin(["disk", "list"]).expect_code(0), top, node.http_get("/status.json").1] {
        assert!(view.contains(&disk), "{view}");
    }
    let page = node.http_get("/metrics").1;
    assert_eq!(metric(&page, &format!("kvnode_value_disk_state{{path=\"{disk}\",state=\"in-use\"}}")), 1.0);
    assert!(metric(&page, &format!("kvnode_value_disk_used_bytes{{path=\"{disk}\"}}")) > 0.0);
    assert!(metric(&page, "kvnode_put_margin_bytes") > 0.0);
    assert_eq!(metric(&page, "kvnode_missing_bytes"), 0.0);

    assert!(node.kvadmin(["cold", "status"]).expect_code(0).contains("of its value disks"));
    node.kvadmin(["cold", "prune"]).fails_with_code(1, &["value disks"]);
    node.kvadmin(["checkpoint", &machine.text("checkpoint")]).expect_code(0);
    let holds = || node.kvadmin(["-o", "json", "cold", "holds"]).json_with_code(0)["holds"].take();
    node.kvadmin(["cold", "release", holds()[0]["hold"].as_str().unwrap()]).expect_code(0);
    assert_eq!(holds(), serde_json::json!([]));
    node.terminate().expect_code(0);
}

/// Catches: files below an empty mount point; a single node that gives up values unasked; a path that a tenant sees.
#[tokio::test(flavor = "multi_thread")]
async fn unmounted_disk_of_a_single_node_is_reported_and_left_alone() {
    let machine = Machine::new();
    machine.filled().await.terminate().expect_code(0);
    let disk = machine.text("d2");
    rename(&machine.path("d2"), &machine.path("unmounted"));
    files::make_dir(&machine.path("d2"), 0o700);
    let node = machine.launch(&["d1", "d2"]).start();
    let problem = wait_for_problems(&node, &["disk-absent", "refill"]).remove(0);
    assert!(problem["message"].as_str().unwrap().contains(&disk), "{problem}");
    assert_eq!(problem["command"], format!("kvadmin disk list --endpoints {}", node.listen));
    node.kvadmin(["bench", "--ops=32", "--value-size=64KiB"]).expect_code(0);
    node.kvadmin(["flush"]).expect_code(0);
    assert!(metric(&node.http_get("/metrics").1, "kvnode_missing_bytes") > 0.0);
    assert!(node.kvadmin(["disk", "retire", &disk]).stderr.contains("--lose-data"));

    let token = machine.text("token");
    node.kvadmin(["user", "add", "app", "--role=admin", "--prefix=app/", "--out", &token]).expect_code(0);
    let as_tenant = |args: &[&str]| node.kvadmin([&["--token-file", &token, "-o", "json"], args].concat());
    for args in [&["cluster", "health"][..], &["top", "--once"], &["cold", "status", "--files"]] {
        let seen = as_tenant(args);
        assert!(seen.prints("node_id") && !seen.prints(&disk), "{args:?}");
    }
    as_tenant(&["disk", "list"]).expect_code(5);
    as_tenant(&["disk", "add", &disk]).expect_code(5);
    assert_eq!(files::names(&machine.path("d2")), [""; 0]);

    files::remove_dir(&machine.path("d2"));
    rename(&machine.path("unmounted"), &machine.path("d2"));
    wait_for_problems(&node, &[]);
    check(&node.client()).await;

    rename(&machine.path("d2"), &machine.path("dead"));
    wait_for_states(&node, &["in-use", "absent"]);
    node.kvadmin(["disk", "retire", &disk, "--lose-data"]).expect_code(0);
    wait_for_problems(&node, &["refill"]);
}

/// Catches: a node that writes or deletes on the disk of another one, or that creates a mistyped path.
#[tokio::test(flavor = "multi_thread")]
async fn foreign_disk_and_wrong_path_stay_as_they_are() {
    let other = Machine::new();
    other.filled().await.terminate().expect_code(0);
    let machine = Machine::new();
    rename(&other.path("d1"), &machine.path("foreign"));
    let before = files::tree(&machine.path("foreign"));
    let node = machine.launch(&["d1", "d2", "foreign", "mistyped"]).start();
    fill(&node.client()).await;
    wait_for_moves(&node);
    let listed = wait_for_states(&node, &["in-use", "in-use", "absent", "absent"]);
    assert!(listed["disks"][3]["note"].is_string() && listed["disks"][4]["note"].is_string(), "{listed}");
    let message = wait_for_problems(&node, &["disk-absent"]).remove(0)["message"].to_string();
    assert!(message.contains("foreign") && message.contains("mistyped"), "{message}");
    for name in ["foreign", "mistyped", "not in the settings"] {
        let refused = node.kvadmin(["disk", "add", &machine.text(name)]);
        assert!(!refused.is_success() && refused.stderr.contains(name), "{}", refused.stderr);
    }
    node.terminate().expect_code(0);
    assert!(files::tree(&machine.path("foreign")) == before && !machine.path("mistyped").exists());
}

/// Catches: a start that silently lacks its disks; a way to or from `cold.url` that loses values.
#[tokio::test(flavor = "multi_thread")]
async fn node_retires_a_disk_and_returns_to_one_directory() {
    let machine = Machine::new();
    machine.filled().await.terminate().expect_code(0);
    let with_url = || machine.launch(&[]).setting("cold.url", machine.text("d1"));
    for launch in [machine.launch(&[]), with_url()] {
        launch.run().fails_with_code(2, &["value_dirs is not set", &machine.text("d2")]);
    }
    let node = machine.launch(&["d1", "d2"]).start();
    wait_for_moves(&node);
    let text = node.kvadmin(["disk", "retire", &format!("{}/", machine.text("d2"))]).expect_code(0);
    assert!(text.contains("remove its path from value_dirs"), "{text}");
    wait_for_states(&node, &["in-use", "retired"]);
    wait_for_problems(&node, &[]);
    node.terminate().expect_code(0);
    files::remove_dir(&machine.path("d2"));

    let node = with_url().start();
    check(&node.client()).await;
    assert!(node.kvadmin(["disk", "add", &machine.text("d1")]).stderr.contains("has no value disks"));
    assert!(!machine.path("data/DISKS").exists());
    node.terminate().expect_code(0);

    files::make_dir(&machine.path("d3"), 0o700);
    let node = machine.launch(&["d1", "d3"]).start();
    wait_for_states(&node, &["in-use", "in-use"]);
    check(&node.client()).await;
    node.kvadmin(["cold", "recall", "--all"]).expect_code(0);
    node.terminate().expect_code(0);
    check(&machine.launch(&[]).start().client()).await;
}

/// Catches: a refill that `disk add` does not begin, or whose end the operator cannot see.
#[tokio::test(flavor = "multi_thread")]
async fn replaced_disk_of_a_member_is_refilled() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster_with_disks(dir.path());
    let mut cluster =
        SETTINGS.into_iter().fold(cluster, |cluster, (key, value)| cluster.setting(key, value)).start();
    fill(&cluster.client()).await;
    let node = &cluster.nodes[&2];
    wait_for_moves(node);
    let disk = dir.path().join("2-d1");
    rename(&disk, &dir.path().join("dead"));
    let problems = wait_for_problems(&cluster.nodes[&1], &["disk-absent", "refill"]);
    assert_eq!(problems[0]["node"], 2);
    let health = |kinds: &str| cluster.nodes[&1].kvadmin(["cluster", "health", "--ignore", kinds]);
    health("refill").expect_code(3);
    assert!(health("disk-absent,refill").expect_code(0).contains("note: node 2 lacks the value disk"));
    let both = format!("{},{}", cluster.nodes[&1].listen, node.listen);
    kv_tests::kvadmin(&both, ["disk", "retire", disk.to_str().unwrap()])
        .fails_with_code(2, &["only that node"]);
    check(&cluster.client()).await;

    files::make_dir(&disk, 0o700);
    node.kvadmin(["disk", "add", disk.to_str().unwrap()]).expect_code(0);
    let listed = wait_for(node, |now| now["refill"]["ended_unix_ms"].is_u64());
    assert!(listed["refill_summary"].as_str().unwrap().contains("nothing is missing"), "{listed}");
    assert!(listed["refill"]["done_bytes"].as_u64() > Some(0), "{listed}");
    // 0 if this node has answered the reads above: the refill then uses their copies.
    let fetched = metric(&node.http_get("/metrics").1, "kvnode_refill_fetched_bytes_total");
    assert_eq!(listed["refill"]["fetched_bytes"].as_f64(), Some(fetched));
    wait_for_problems(&cluster.nodes[&1], &[]);
    node.kvadmin(["verify", "--cold"]).expect_code(0);

    cluster.kill(3);
    let all = cluster.nodes[&1].kvadmin(["-o", "json", "disk", "list", "--all-nodes"]).json_with_code(7);
    assert!(
        all["nodes"][1]["disks"][1]["state"] == "in-use" && all["nodes"][2]["error"].is_string(),
        "{all}"
    );
}

/// Catches: cold files of a disk that was given up, for which a start or an offline command asks for `cold.url`.
#[tokio::test(flavor = "multi_thread")]
async fn loss_of_all_disks_is_not_taken_for_object_storage() {
    let machine = Machine::new();
    let node = machine.filled().await;
    for disk in ["d1", "d2"] {
        rename(&machine.path(disk), &machine.path(&format!("dead-{disk}")));
    }
    wait_for_states(&node, &["absent", "absent"]);
    for disk in ["d1", "d2"] {
        node.kvadmin(["disk", "retire", &machine.text(disk), "--lose-data"]).expect_code(0);
    }
    let address = node.listen.clone();
    node.terminate().expect_code(0);
    machine.launch(&[]).run().fails_with_code(2, &["until the refill has ended"]);
    let repair = ["repair", &machine.text("data"), "--into", &machine.text("new")];
    kv_tests::kvadmin(&address, repair).expect_code(6);
    assert!(machine.path("new/CURRENT").exists());
}

/// Catches: a lost record of an upload that hides the other uploads, or that the operator cannot delete.
#[tokio::test(flavor = "multi_thread")]
async fn upload_with_a_lost_record_hides_no_other_and_is_aborted() {
    let machine = Machine::new();
    let node = machine.launch(&["d1"]).start();
    let client = node.client();
    // The record has the key, and a short one might stay in a table.
    let long_key = [&b"lost/"[..], &noise(1, 2_000)[..]].concat();
    Multipart::begin(&client, long_key.into(), Bytes::new()).await.unwrap();
    fill(&client).await;
    node.kvadmin(["flush"]).expect_code(0);
    // The file with the record is the first one.
    let first_file = || {
        let names = files::names(&machine.path("data")).into_iter();
        names.filter(|name| name.ends_with(".seg") || name.ends_with(".cold")).min().unwrap()
    };
    wait().block_until(first_file, |name| name.ends_with(".cold"));
    rename(&machine.path("d1"), &machine.path("dead"));
    wait_for_states(&node, &["absent"]);
    files::make_dir(&machine.path("d1"), 0o700);
    node.kvadmin(["disk", "add", &machine.text("d1")]).expect_code(0);
    wait_for(&node, |now| now["refill"]["missing_files"] != 0);
    for number in 0..KEYS {
        client.delete(format!("key{number}")).await.unwrap();
    }
    Multipart::begin(&client, "intact".into(), Bytes::new()).await.unwrap();

    let scrubbed = node.kvadmin(["scrub", "run"]);
    assert!(scrubbed.prints("record of upload") && !scrubbed.prints(" 0 damaged"), "{}", scrubbed.stderr);
    assert!(scrubbed.stderr.contains("uploads --abort-damaged"), "{}", scrubbed.stderr);
    assert!(node.kvadmin(["uploads"]).expect_code(0).contains("intact"));
    assert!(node.kvadmin(["uploads", "--abort-damaged"]).expect_code(0).contains("aborted 1 upload"));
    wait().block_until(|| node.kvadmin(["scrub", "run"]).is_success(), |is_intact| *is_intact);
    wait_for_problems(&node, &[]);
    assert!(node.kvadmin(["uploads"]).expect_code(0).contains("intact"));
}

/// Catches: a refusal that blames only the data directory; puts that do not resume.
#[test]
fn full_disks_refuse_puts_and_name_the_cause() {
    let machine = Machine::new();
    let launch = Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &machine.path("data"));
    let mut node = launch.setting("value_dirs", machine.text("d1")).start();
    node.kvadmin(["put", "key", "value"]).expect_code(0);
    node.process.ask("space 50000000");
    let margin = || metric(&node.http_get("/metrics").1, "kvnode_put_margin_bytes");
    wait().block_until(margin, |bytes| *bytes == 0.0);
    wait_for_problems(&node, &["disk-low"]);
    node.kvadmin(["put", "key", "value"])
        .fails_with_code(1, &["nearly full", "value disks", "kvadmin disk list"]);
    node.kvadmin(["delete", "key"]).expect_code(0);
    node.process.ask("space all");
    wait_for_problems(&node, &[]);
    node.kvadmin(["put", "key", "value"]).expect_code(0);
}

/// Catches: two names for one disk, or a disk that fills the data directory.
#[test]
fn wrong_lists_of_disks_are_refused() {
    let machine = Machine::new();
    for (launch, why) in [
        (machine.launch(&["d1", "d1/"]), "twice"),
        (machine.launch(&["d1/inner", "d1"]), "is in the other"),
        (machine.launch(&["data/d1"]), "is in the data directory"),
        (machine.launch(&[""]), "or contains it"),
        (machine.launch(&["d1/../d2"]), "without `..`"),
        (machine.launch(&["d{1...4}"]), "pattern"),
        (machine.launch(&[]).setting("value_dirs", "d1"), "absolute"),
        (machine.launch(&["d1"]).setting("cold.url", machine.text("d2")), "cold.url"),
        (machine.launch(&["d1"]).setting("cold.key_file", machine.text("key")), "LUKS"),
    ] {
        launch.run().fails_with_code(2, &["value_dirs", why]);
    }
    let check_config = |disks: u32| {
        let paths: Vec<String> = (0..disks).map(|disk| machine.text(&format!("d{disk}"))).collect();
        machine.launch(&[]).setting("value_dirs", paths.join(",")).arg("--check-config").run()
    };
    check_config(128).expect_code(0);
    check_config(129).fails_with_code(2, &["at most 128"]);
    assert!(!machine.path("data").exists());
}
