//! Tests with the directory and the backup of [`super::record_buckets`]: bucket settings, versions, locks, and a configured key.

use std::path::Path;

use kv_tests::http::HttpClient;
use kv_tests::{NO_NODE, Node, kvadmin};

use super::record_buckets::{answers, answers_to, as_app, launch_with_key, run_as_admin, version_requests};
use super::record_objects::{FOLDERS, as_ann, launch};
use super::{assert_has_recorded_facts, check, maintain_and_verify, unpack};

/// Folders of the commits that have these directories.
const COMMITS: [&str; 2] = ["of_fe6043cd", "of_77e30fb1"];

/// Panics unless each recorded fact holds, and only the public folder can be read without a key.
async fn assert_answers_stay(node: &Node, dir: &Path, when: &str) {
    assert_has_recorded_facts(&answers(&as_app(node)).await, dir, when);
    let public = HttpClient::new(&node.listen);
    assert_eq!(public.ask("GET /shop/img/cat").await.ok().text(), "before versioning", "{when}");
    public.ask("GET /shop/first/notes").await.fails(403, "AccessDenied");
}

/// Tries to remove each locked version. Only `ann` succeeds, and only under governance.
async fn assert_locks_hold(node: &Node, dir: &Path) {
    let app = as_app(node);
    let ann = as_ann(node, dir);
    let bypass = [("x-amz-bypass-governance-retention", "true")];
    for folder in FOLDERS {
        for (name, status) in [("compliance", 403), ("held", 403), ("governance", 204)] {
            let listed = app.ask(&format!("GET /vault?versions&prefix={folder}%2F{name}")).await.ok();
            let oldest = listed.fields("VersionId").pop().unwrap();
            let removal = format!("DELETE /vault/{folder}/{name}?versionId={oldest}");
            app.send(&removal, &bypass, "").await.fails(403, "AccessDenied");
            assert_eq!(ann.send(&removal, &bypass, "").await.status, status, "{removal}");
        }
    }
}

/// Checks that the recorded versioning and default retention apply to new writes.
async fn assert_writes_follow_settings(node: &Node) {
    let s3 = as_app(node);
    s3.send("PUT /shop/img/cat", &[], "new").await.ok();
    assert_eq!(s3.ask("GET /shop/img/cat?versionId=null").await.ok().text(), "before versioning");
    s3.send("PUT /suspended/first/key", &[], "new").await.ok();
    assert_eq!(s3.ask("GET /suspended/first/key?versionId=null").await.ok().text(), "new");
    s3.send("PUT /vault/new", &[], "new").await.ok();
    assert_eq!(s3.ask("GET /vault/new?retention").await.ok().fields("Mode"), ["GOVERNANCE"]);
}

/// Compacts the data of a stopped node. Then reads and changes it, with the recorded key in the settings.
async fn use_buckets(data: &Path, dir: &Path) {
    let node = launch(data).setting("require_tokens", false).start();
    let shop = node.kvadmin(["-o", "json", "bucket", "show", "shop"]).json_with_code(0);
    assert_eq!(shop["quota_bytes"], 1 << 30);
    assert_eq!(shop["paused"], true);
    maintain_and_verify(&node.client(), &node.listen).await;
    node.terminate().expect_code(0);

    let node = launch_with_key(data).start();
    assert_answers_stay(&node, dir, "compacted and restarted").await;
    assert_locks_hold(&node, dir).await;
    assert_writes_follow_settings(&node).await;
    node.terminate().expect_code(0);
    check(data);
}

/// Catches: a setting, a version, a lock or a password that the current version reads differently, from a table or from the
/// log; a closed node that opens; a deleted bucket that the settings create again.
#[tokio::test(flavor = "multi_thread")]
async fn bucket_settings_versions_locks_and_a_configured_key_still_work() {
    for commit in COMMITS {
        let (dir, _) = unpack(&format!("{commit}/buckets"), "");
        let data = dir.path().join("data");
        check(&data);
        // Without the key in its settings, the node has only the stored password and token.
        let node = launch(&data).start();
        assert_answers_stay(&node, dir.path(), "opened").await;
        run_as_admin(&node, "user list");
        node.terminate().expect_code(0);
        use_buckets(&data, dir.path()).await;
    }
}

/// Catches: a restore that loses settings, versions, locks or the configured key.
#[tokio::test(flavor = "multi_thread")]
async fn backup_with_bucket_settings_versions_and_locks_can_be_restored() {
    for commit in COMMITS {
        let (dir, _) = unpack(&format!("{commit}/buckets"), "");
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        kvadmin(NO_NODE, ["backup", "verify", &path("backups")]).expect_code(0);
        kvadmin(NO_NODE, ["restore", &path("backups"), "--data-dir", &path("restored")]).expect_code(0);
        let data = dir.path().join("restored");
        let node = launch(&data).setting("require_tokens", true).start();
        assert_answers_stay(&node, dir.path(), "restored").await;
        node.terminate().expect_code(0);
        use_buckets(&data, dir.path()).await;
    }
}

/// Catches: an order in the log to remove or insert a version that the current version applies differently. The first
/// directory has `Remove` and `Restore`, and the second `Withdraw` and `Insert`.
#[tokio::test(flavor = "multi_thread")]
async fn removal_and_restore_of_a_version_are_replayed() {
    for name in ["inserted_without_mending", "inserted"] {
        let (dir, _) = unpack(&format!("of_77e30fb1/{name}"), "");
        let data = dir.path().join("data");
        let node = launch_with_key(&data).start();
        let s3 = as_app(&node);
        assert_has_recorded_facts(
            &answers_to(&s3, version_requests(&s3, "shop").await).await,
            dir.path(),
            name,
        );
        node.terminate().expect_code(0);
        check(&data);
    }
}
