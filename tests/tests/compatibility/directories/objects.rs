//! Tests with the directories of [`super::record_objects`]: S3 objects, uploads, users, and several groups.

use std::path::Path;

use kv_api::ranges::KeySpan;
use kv_tests::{Launch, NO_NODE, Node, kvadmin};
use tempfile::TempDir;

use super::list::{Entry, List};
use super::record_objects::{answers, as_ann, complete, first_part, launch_group, run, text_of};
use super::stores::{read_node, with_small_files};
use super::{assert_has_recorded_facts, check, lock_addresses, maintain_and_verify, now, unpack};

/// Reads the objects with the recorded key of their user. Panics unless each recorded fact holds.
async fn assert_answers_stay(node: &Node, dir: &Path, when: &str) {
    let s3 = as_ann(node, dir);
    assert_has_recorded_facts(&answers(&s3).await, dir, when);
    s3.ask("PUT /other").await.fails(403, "AccessDenied");
}

/// Catches: attributes, a table of parts, a receipt, an upload id or a secret key that the current version reads
/// differently, from a table or from the log.
#[tokio::test(flavor = "multi_thread")]
async fn objects_multipart_uploads_and_s3_users_still_work() {
    let (dir, mut list) = unpack("of_7dcde7b8/objects", include_str!("of_7dcde7b8/objects.txt"));
    let data = dir.path().join("data");
    check(&data);
    let node = with_small_files(Launch::new(&data)).start();
    assert_answers_stay(&node, dir.path(), "opened").await;
    let s3 = as_ann(&node, dir.path());
    let unfinished = s3.ask("GET /shop?uploads").await.ok();
    assert_eq!(unfinished.fields("Key"), ["first/unfinished", "second/unfinished"]);
    let content = [&first_part()[..], b"end"].concat();
    let etag = s3.ask("HEAD /shop/first/joined").await.ok().etag();
    for upload in text_of(dir.path(), "uploads").lines() {
        complete(&s3, upload).await;
        let (path, _) = upload.split_once('?').unwrap();
        let found = s3.ask(&format!("HEAD {path}")).await.ok();
        assert_eq!(found.etag(), etag, "the same parts give the same ETag");
        assert_eq!(found.header("x-amz-meta-by"), Some("ann"));
        let revision = found.header("kvnode-revision").unwrap().parse().unwrap();
        list.put(&path.as_bytes()[1..], Entry::new(&content, revision, None));
    }
    maintain_and_verify(&node.client(), &node.listen).await;
    read_node(&node.client()).await.assert_is(&list.at(now()), "completed and compacted");
    node.terminate().expect_code(0);
    check(&data);
    let node = Launch::new(&data).setting("require_tokens", true).start();
    assert_answers_stay(&node, dir.path(), "compacted and restarted").await;
    node.terminate().expect_code(0);
}

fn unpack_groups() -> [(TempDir, List); 2] {
    [
        unpack("of_7dcde7b8/groups", include_str!("of_7dcde7b8/groups.txt")),
        unpack("of_77e30fb1/groups", include_str!("of_77e30fb1/groups.txt")),
    ]
}

/// Reads the recorded store through group 2, and then moves the keys of this group back.
async fn use_groups([first, second]: [Node; 2], dir: &Path, list: &List) {
    read_node(&second.client()).await.assert_is(&list.at(now()), "opened");
    assert_answers_stay(&second, dir, "opened").await;
    let map = first.client().admin().store_status().await.unwrap().unwrap().map;
    assert_eq!(map.claims[&2].keys, KeySpan::prefix(b"shop/second/").into());
    run(&first, "range move --prefix shop/second/ --to 1");
    assert_answers_stay(&first, dir, "moved back").await;
    let moved = first.client().get("shop/second/late").await.unwrap().unwrap();
    assert!(first.client().put("shop/second/late", "new").await.unwrap() > moved.revision);
    for node in [first, second] {
        let data = node.dir.clone();
        node.terminate().expect_code(0);
        check(&data);
    }
}

/// Catches: a record of ownership or a map that the current version reads differently; a moved key that loses its revision
/// or its attributes; a user whom only the first group knows.
#[tokio::test(flavor = "multi_thread")]
async fn groups_after_a_move_still_work() {
    let _lock = lock_addresses();
    for (dir, list) in unpack_groups() {
        let nodes = [1, 2].map(|group| launch_group(dir.path(), group).arg("--moved").start());
        use_groups(nodes, dir.path(), &list).await;
    }
}

/// Catches: a catalogue of several groups that `restore` no longer reads.
#[tokio::test(flavor = "multi_thread")]
async fn backup_of_several_groups_can_be_restored() {
    for (dir, list) in unpack_groups() {
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        kvadmin(NO_NODE, ["backup", "verify", &path("backups")]).expect_code(0);
        let nodes = ["1", "2"].map(|group| {
            let data = path(&format!("restored{group}"));
            kvadmin(NO_NODE, ["restore", &path("backups"), "--group", group, "--data-dir", &data])
                .expect_code(0);
            Node::start(Path::new(&data))
        });
        run(&nodes[0], &format!("group attach 2={}", nodes[1].listen));
        use_groups(nodes, dir.path(), &list).await;
    }
}
