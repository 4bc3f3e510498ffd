//! Tests with the directories of [`super::record_tiers`]: value disks, feeds, rights, ACLs and encryption.

use std::path::Path;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_tests::http::HttpClient;
use kv_tests::{NO_NODE, Node, kvadmin};

use super::bucket_settings::{RETAINED_UNTIL, VERSIONING_SUSPENDED};
use super::record_buckets::{as_app, run_as_admin};
use super::record_features::cold_files;
use super::record_objects::{FOLDERS, as_ann};
use super::record_tiers::{answers, launch_encrypted, launch_with_disks, launch_with_webhook};
use super::stores::read_node;
use super::{assert_has_recorded_facts, check, maintain_and_verify, unpack, use_data};

/// Panics unless each recorded fact holds, and the ACLs, the block, the user and the limit of retentions have their effects.
async fn assert_answers_and_rights_stay(node: &Node, dir: &Path, when: &str) {
    let app = as_app(node);
    assert_has_recorded_facts(&answers(&app).await, dir, when);
    let public = HttpClient::new(&node.listen);
    for folder in FOLDERS {
        public.ask(&format!("GET /shop/{folder}/public")).await.ok();
        assert!(public.ask(&format!("GET /shop/{folder}/private")).await.status >= 401, "{when}");
    }
    assert!(public.ask("GET /suspended/img/cat").await.status >= 401, "{when}");

    let ann = as_ann(node, dir);
    ann.ask("HEAD /shop/first/private").await.ok();
    ann.send("PUT /shop?versioning", &[], VERSIONING_SUSPENDED).await.fails(403, "AccessDenied");
    let lock =
        [("x-amz-object-lock-mode", "COMPLIANCE"), ("x-amz-object-lock-retain-until-date", RETAINED_UNTIL)];
    assert_eq!(app.send("PUT /vault/locked", &lock, "").await.status, 403, "{when}");

    let feeds = run_as_admin(node, "feed list");
    for name in ["first", "second", "s3:shop:thumbs"] {
        assert!(feeds.lines().any(|line| line.starts_with(name)), "{when}: {name} is not in {feeds}");
    }
}

/// Catches: a home on a value disk, a mark of an ACL, or a record of a bucket, a user, a feed or a backup that the current
/// version reads differently, from a table or from the log.
#[tokio::test(flavor = "multi_thread")]
async fn value_disks_feeds_rights_and_acls_still_work() {
    let (dir, _) = unpack("of_77e30fb1/disks", "");
    let node = launch_with_disks(dir.path()).arg("--moved").start();
    assert_answers_and_rights_stay(&node, dir.path(), "opened").await;
    assert!(node.http_get("/metrics").1.contains("\nkvnode_backup_age_seconds{"));
    node.terminate().expect_code(0);

    let node = launch_with_disks(dir.path()).setting("require_tokens", false).start();
    assert!(cold_files(&node) >= 2);
    // The changes of the first feed are in files that expire by the wall clock.
    let changes = node.client().feed("second").map_ok(|next| next.change.key).take(5);
    let keys: Vec<_> = changes.try_collect().await.unwrap();
    assert_eq!(
        keys,
        ["public", "private", "private", "video", "video"].map(|name| format!("shop/second/{name}"))
    );
    maintain_and_verify(&node.client(), &node.listen).await;
    node.terminate().expect_code(0);
    check(&dir.path().join("data"));

    let node = launch_with_disks(dir.path()).start();
    assert_answers_and_rights_stay(&node, dir.path(), "compacted and restarted").await;
    node.terminate().expect_code(0);
}

/// Catches: a restore that cannot decrypt the backup, or loses the values of value disks, an ACL or a restriction.
#[tokio::test(flavor = "multi_thread")]
async fn encrypted_backup_of_value_disks_can_be_restored() {
    let (dir, _) = unpack("of_77e30fb1/disks", "");
    let [backups, key, data] =
        ["backups", "key", "restored"].map(|name| dir.path().join(name).display().to_string());
    kvadmin(NO_NODE, ["backup", "verify", &backups, "--key-file", &key]).expect_code(0);
    kvadmin(NO_NODE, ["restore", &backups, "--key-file", &key, "--data-dir", &data]).expect_code(0);
    let node = launch_with_webhook(Path::new(&data)).start();
    assert_answers_and_rights_stay(&node, dir.path(), "restored").await;
    node.terminate().expect_code(0);
    check(Path::new(&data));
}

/// Catches: a key file, a mark of a key or an encrypted object that the current version reads differently.
#[tokio::test(flavor = "multi_thread")]
async fn encrypted_cold_files_still_work() {
    let (dir, list) = unpack("of_77e30fb1/encrypted", include_str!("of_77e30fb1/encrypted.txt"));
    let node = launch_encrypted(dir.path()).arg("--moved").start();
    assert!(cold_files(&node) >= 2);
    read_node(&node.client()).await.assert_is(&list, "cold");
    node.kvadmin(["verify", "--cold"]).expect_code(0);
    node.kvadmin(["cold", "recall", "--all"]).expect_code(0);
    node.terminate().expect_code(0);
    use_data(&dir.path().join("data"), list).await;
}
