//! The cluster version with real programs. The simulator has the single rules.

use std::path::Path;

use kv_tests::{Cluster, Launch, NO_NODE, kvadmin, wait};
use serde_json::Value;

use crate::identity::put;

const FAULTY_NODE: &str = env!("CARGO_BIN_EXE_faulty_node");
const VERSION: &str = "KV_TESTS_VERSION";

/// Runs `cluster health` until its document satisfies `holds`. Returns the document and the exit code.
fn health_until(address: &str, holds: impl Fn(&Value) -> bool) -> (Value, Option<i32>) {
    let look = || {
        let result = kvadmin(address, ["cluster", "health", "-o", "json"]);
        (serde_json::from_slice::<Value>(&result.stdout).unwrap_or_default(), result.code)
    };
    wait().block_until(look, |(health, _)| health.is_object() && holds(health))
}

/// Returns true if the manifest in this data directory has a checksum of the log.
fn has_checksum(dir: &Path) -> bool {
    let history = kvadmin(NO_NODE, ["manifest", "history", "--data-dir", dir.to_str().unwrap()]);
    history.expect_code(0).contains("checksum")
}

/// Catches: a rolling upgrade that looks like a fault; a checksum that never begins; a lower program that joins or
/// starts, or ends without advice.
#[tokio::test(flavor = "multi_thread")]
async fn version_waits_for_the_last_member_and_stays() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), Path::new(FAULTY_NODE));
    let mut cluster = cluster.env(1, VERSION, "2").env(2, VERSION, "2").start();
    put(&cluster.client(), "first").await;
    let names_node_3 = |health: &Value| {
        let notices = health["notices"].as_array().unwrap();
        notices.len() == 1 && notices[0]["node"] == 3 && notices[0]["kind"] == "cluster-version"
    };
    let (_, code) =
        health_until(&cluster.addresses[&1], |health| names_node_3(health) && health["healthy"] == true);
    assert_eq!(code, Some(0), "a rolling upgrade is no fault");

    cluster.terminate_one(3);
    cluster = cluster.env(3, VERSION, "2");
    cluster.launch(3);
    for id in [1, 2, 3] {
        let metrics = || cluster.nodes[&id].http_get("/metrics").1;
        wait().block_until(metrics, |metrics| metrics.contains("\nkvnode_cluster_version 2\n"));
        kvadmin(&cluster.addresses[&id], ["flush"]).expect_code(0);
        assert!(has_checksum(&cluster.data_dir(id)));
    }

    let advice = ["has cluster version 1", "install a later kvnode"];
    let joining = Launch::program(Path::new(FAULTY_NODE), &dir.path().join("4")).arg("--node-id=4");
    joining.arg(format!("--join={}", cluster.addresses[&1])).run().fails_with_code(1, &advice);
    cluster.terminate_one(2);
    let cluster = cluster.env(2, VERSION, "1");
    cluster.spawn(2).wait().fails_with_code(1, &advice);
}
