//! Tests with the directories of [`super::record_interrupted`]: a move and a transfer that had not ended.

use kv_api::ranges::KeySpan;
use kv_tests::IDS;
use kv_tests::ranges::{StoreOperator, is_idle};

use super::record_objects::{launch_group, run};
use super::stores::{cluster, read_node};
use super::{check, lock_addresses, unpack};

/// Catches: a step of a move that the current version reads differently, so that a range has two owners or none.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_move_loses_no_key_and_can_be_repeated() {
    let _lock = lock_addresses();
    let (dir, list) = unpack("of_77e30fb1/moving", include_str!("of_77e30fb1/moving.txt"));
    let [first, second] = [1, 2].map(|group| launch_group(dir.path(), group).arg("--moved").start());
    read_node(&second.client()).await.assert_is(&list, "opened");
    run(&first, "range limit 64MiB");
    let operator = StoreOperator::from(first.client());
    operator.wait_until(is_idle).await;
    operator.move_to(KeySpan::prefix(b"shop/second/"), 2).await;
    read_node(&first.client()).await.assert_is(&list, "moved");
    for node in [first, second] {
        let data = node.dir.clone();
        node.terminate().expect_code(0);
        check(&data);
    }
}

/// Catches: staged runs that the current version cannot open, or with which a transfer gives wrong values.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_transfer_ends() {
    let _lock = lock_addresses();
    let (dir, list) = unpack("of_77e30fb1/transfer", include_str!("of_77e30fb1/transfer.txt"));
    let mut nodes = cluster(dir.path()).flag("--moved");
    IDS.for_each(|id| check(&nodes.data_dir(id)));
    nodes.launch_all(IDS);
    nodes.make_leader(3).await;
    read_node(&nodes.nodes[&3].client()).await.assert_is(&list, "caught up");
    nodes.terminate_as_equals().await;
}
