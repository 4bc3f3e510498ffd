//! Records nodes that were killed in the middle of a long job. `record.sh` runs this file as it runs [`super::record`], but
//! only with commit 77e30fb1 or a later one.
//!
//! - `moving`: two groups, of which the second has a part of the keys below `shop/second/`;
//! - `transfer`: three nodes, of which the third has staged a part of the values that it has missed.

use std::path::{Path, PathBuf};

use kv_client::Client;
use kv_tests::{files, wait};

use super::list::{Entry, List};
use super::record::{pack, text};
use super::record_objects::{launch_group, run};
use super::stores::{cluster, read_node};

const MIB: u64 = 1 << 20;

/// Writes 16 MiB, which are several pages of a move or a transfer.
async fn fill(client: &Client, folder: &str, list: &mut List) {
    for number in 0..64 {
        let key = format!("shop/{folder}/{number:02}");
        let value = text(&key, 256 << 10);
        let revision = client.put(&key, value.clone()).await.unwrap();
        list.put(key.as_bytes(), Entry::new(&value, revision, None));
    }
}

/// Returns the length of all segments of a data directory.
fn segment_bytes(data: &Path) -> u64 {
    files::segments(data).iter().filter_map(|path| path.metadata().ok()).map(|found| found.len()).sum()
}

async fn moving(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let launch = |group| launch_group(dir.path(), group).setting("engine.compression", false);
    let [first, second] = [1, 2].map(|group| launch(group).start());
    run(&first, "put shop/first/short value");
    fill(&first.client(), "second", &mut List::default()).await;
    let list = read_node(&first.client()).await;
    run(&first, &format!("group add 2 {}", second.listen));
    run(&first, "range pause");
    run(&first, "range allow shop/ --depth 1 --enforce");
    run(&first, "range limit 1MiB");
    run(&first, "range move --prefix shop/second/ --to 2 --no-wait");
    wait().block_until(|| segment_bytes(&second.dir), |bytes| *bytes > 3 * MIB);
    let status = first.client().admin().store_status().await.unwrap().unwrap();
    assert!(status.groups.values().all(|group| group.as_ref().unwrap().moving.is_some()), "{status:?}");
    first.kill();
    second.kill();
    pack(out, "moving", dir.path(), &list);
}

async fn transfer(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let mut list = List::default();
    let mut nodes = cluster(dir.path())
        .setting("engine.compression", false)
        .setting("raft.snapshot_bytes_per_second_max", "1MiB")
        .start();
    nodes.make_leader(1).await;
    let client = nodes.client();
    // A notice says that a feature is still off.
    wait().until(async || client.admin().notices().await.unwrap(), Vec::is_empty).await;
    nodes.kill(3);
    fill(&client, "missed", &mut list).await;
    for id in [1, 2] {
        client.admin().on(&nodes.addresses[&id]).flush().await.unwrap();
        nodes.wait_for_purge(id, 60).await;
    }
    nodes.launch(3);
    wait().block_until(|| segment_bytes(&nodes.data_dir(3)), |bytes| *bytes > 6 * MIB);
    assert!(nodes.nodes[&3].http_get("/readyz").1.contains("transfer"), "the transfer has ended");
    nodes.kill_all();
    pack(out, "transfer", dir.path(), &list);
}

/// Not a test: writes the directories anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "records the directories: see record.sh"]
async fn record() {
    let out =
        PathBuf::from(std::env::var_os("KV_RECORD").expect("KV_RECORD names the directory to write into"));
    files::make_dir(&out, 0o700);
    moving(&out).await;
    transfer(&out).await;
}
