//! Features that all members must support, and what they bring: the comparison of logs.

use std::path::Path;

use kv_tests::{Cluster, Launch, NO_NODE, kvadmin, wait};
use serde_json::Value;

use crate::identity::put;

const FAULTY_NODE: &str = env!("CARGO_BIN_EXE_faulty_node");
/// Makes `faulty_node` act like a version without any features.
const OLD: (&str, &str) = ("KV_TESTS_FEATURES", "none");

/// Runs `cluster health` until its document satisfies `holds`. Returns the document and the exit code.
fn health_until(address: &str, holds: impl Fn(&Value) -> bool) -> (Value, Option<i32>) {
    let look = || {
        let result = kvadmin(address, ["cluster", "health", "-o", "json"]);
        (serde_json::from_slice::<Value>(&result.stdout).unwrap_or_default(), result.code)
    };
    wait().block_until(look, |(health, _)| health.is_object() && holds(health))
}

/// Returns true if the manifest in this data directory has a checksum of the log, which old programs cannot read.
fn has_checksum(dir: &Path) -> bool {
    let history = kvadmin(NO_NODE, ["manifest", "history", "--data-dir", dir.to_str().unwrap()]);
    history.expect_code(0).contains("checksum")
}

/// Catches: a feature that an older member cannot handle; an ordinary rolling upgrade that looks like a fault; an old
/// node that joins a cluster whose data it would misunderstand.
#[tokio::test(flavor = "multi_thread")]
async fn feature_waits_for_the_last_member_and_stays_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), Path::new(FAULTY_NODE)).env(3, OLD.0, OLD.1).start();
    let client = cluster.client();
    put(&client, "first").await;
    let names_node_3 = |health: &Value| {
        let notices = health["notices"].as_array().unwrap();
        !notices.is_empty() && notices.iter().all(|notice| notice["node"] == 3 && notice["kind"] == "feature")
    };
    let (_, code) =
        health_until(&cluster.addresses[&1], |health| names_node_3(health) && health["healthy"] == true);
    assert_eq!(code, Some(0), "a rolling upgrade is no fault");
    kvadmin(&cluster.addresses[&1], ["flush"]).expect_code(0);
    assert!(!has_checksum(&cluster.data_dir(1)), "an old program could not open the directory again");

    // The last member gets the new version.
    cluster.terminate_one(3);
    cluster = cluster.env(3, OLD.0, "all");
    cluster.launch(3);
    health_until(&cluster.addresses[&1], |health| {
        health["healthy"] == true && health["notices"].as_array().unwrap().is_empty()
    });
    put(&client, "second").await;
    let has_begun = |id: u64| {
        kvadmin(&cluster.addresses[&id], ["flush"]).expect_code(0);
        has_checksum(&cluster.data_dir(id))
    };
    let write_and_look = async || {
        put(&client, "third").await;
        [1, 2, 3].map(has_begun)
    };
    wait().until(write_and_look, |begun| *begun == [true; 3]).await;

    // The feature stays on: neither a new node nor an old member can come without it.
    let joining = Launch::program(Path::new(FAULTY_NODE), &dir.path().join("4")).arg("--node-id=4");
    let joining = joining.arg(format!("--join={}", cluster.addresses[&1])).env(OLD.0, OLD.1);
    joining.run().fails_with_code(1, &["older version of kvnode", "feature"]);
    cluster.terminate_one(2);
    let cluster = cluster.env(2, OLD.0, OLD.1);
    cluster.spawn(2).wait().fails_with_code(1, &["uses the feature `", "install the version"]);
}
