//! Reads the stopped directory of one group.

use kv_api::ranges::KeySpan;

use super::Groups;
use crate::stopped::offline;

/// Catches: the keys of one group that pass for the whole store; keys that have moved away; revisions that change with a move.
#[tokio::test(flavor = "multi_thread")]
async fn stopped_group_shows_only_its_keys_and_says_so() {
    let mut store = Groups::start(2, 1).await;
    let client = store.client();
    store.allow("unit/", 1).await;
    for key in ["unit/a/1", "unit/b/1", "unit/c/1"] {
        client.put(key, key).await.unwrap();
    }
    store.move_to(KeySpan::prefix(b"unit/b/"), 2).await;
    let moved = store.node(1).kvadmin(["ls", "unit/b/", "--long"]).expect_code(0);
    let [first, second] = [1, 2].map(|group| {
        let node = store.cluster(group).nodes.remove(&1).unwrap();
        let dir = node.dir.clone();
        node.terminate().expect_code(0);
        dir
    });

    let listed = offline(&second, "ls --long");
    assert!(
        listed.stderr.contains("group 2 of a store with several, and has only: prefix 'unit/b/'"),
        "{listed:?}"
    );
    assert_eq!(listed.expect_code(0), moved);
    assert_eq!(offline(&first, "ls --plain --reverse").expect_code(0), "unit/c/1\nunit/a/1\n");
    assert_eq!(offline(&first, "ls --plain --folders").expect_code(0), "unit/\n");
    offline(&first, "get unit/b/1").fails_with_code(1, &["belongs to another group"]);
    offline(&first, "get unit/a/1 --revision 1").fails_with_code(1, &["needs a running node"]);
}
