//! Tests that an upgrade needs no free space: the directories of commit 77e30fb1 on full disks.

use std::path::Path;
use std::process::Command;

use kv_client::{Cause, Client};
use kv_tests::{Disk, IDS, Launch};

use super::list::List;
use super::stores::{cluster, read_node, with_small_files};
use super::{
    check, delete_keys, lock_addresses, now, send_log_time, trust_clock_after_long_pause, unpack,
    wait_for_cluster_version,
};

/// Mounts a disk at `data`, copies the directory `recorded` to it, and fills the rest.
fn copy_to_full_disk(recorded: &Path, data: &Path) -> Option<Disk> {
    let disk = Disk::mount(data)?;
    // The reserve must have its blocks.
    let copied = Command::new("cp").args(["-aT", "--sparse=never"]).arg(recorded).arg(data).status();
    assert!(copied.unwrap().success());
    disk.fill();
    Some(disk)
}

/// Panics unless the keys can be read and deleted, while puts are refused for lack of space.
async fn read_and_delete(client: &Client, list: &mut List) {
    trust_clock_after_long_pause(client).await;
    send_log_time(client).await;
    read_node(client).await.assert_is(&list.at(now()), "opened");
    let refused = client.put("new", "1").await.unwrap_err();
    assert_eq!(refused.cause(), Some(Cause::DiskFull), "{refused}");
    delete_keys(client, list).await;
    read_node(client).await.assert_is(&list.at(now()), "deleted");
}

/// Catches: a recovery that needs free space; an entry for the cluster version that is refused like a put.
#[tokio::test(flavor = "multi_thread")]
async fn killed_node_is_upgraded_on_a_full_disk() {
    let (dir, mut list) = unpack("of_77e30fb1/killed", include_str!("of_77e30fb1/killed.txt"));
    let data = dir.path().join("full");
    let Some(disk) = copy_to_full_disk(&dir.path().join("data"), &data) else { return };
    let node = with_small_files(Launch::new(&data)).arg("--moved").start();
    wait_for_cluster_version(&node);
    read_and_delete(&node.client(), &mut list).await;
    node.terminate().expect_code(0);
    disk.clear();
    check(&data);
}

/// Catches: a member that cannot vote, catch up or take the cluster version without free space.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_upgraded_on_full_disks() {
    let _lock = lock_addresses();
    let (dir, mut list) = unpack("of_77e30fb1/cluster", include_str!("of_77e30fb1/cluster.txt"));
    let recorded = cluster(dir.path());
    let mut nodes = cluster(&dir.path().join("full")).flag("--moved");
    let disks = IDS.map(|id| copy_to_full_disk(&recorded.data_dir(id), &nodes.data_dir(id)));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else { return };
    // If the third node led just after it has caught up with the old entries, the pause would not count.
    nodes.launch_all([1, 2]);
    trust_clock_after_long_pause(&nodes.client()).await;
    send_log_time(&nodes.client()).await;
    nodes.launch(3);
    nodes.nodes.values().for_each(wait_for_cluster_version);
    read_and_delete(&nodes.client(), &mut list).await;
    disks.iter().for_each(Disk::clear);
    nodes.terminate_as_equals().await;
}
