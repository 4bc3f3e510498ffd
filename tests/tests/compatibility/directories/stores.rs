//! Settings of the recorded directories, and functions that read all keys of a node or a [`Db`].

use std::collections::BTreeMap;
use std::path::Path;

use futures::TryStreamExt as _;
use kv_client::{Client, Scan};
use kv_lsm::{Db, Options, ScanRange};
use kv_tests::{Cluster, IDS, Launch, programs};

use super::list::{Entry, List};

/// Addresses that the recorded directories of `cluster` and `groups` contain. Linux never assigns these ports on its own.
pub const ADDRESSES: [&str; 3] = ["127.0.0.1:61741", "127.0.0.1:61742", "127.0.0.1:61743"];

/// Adds settings with which little data fills many files.
pub fn with_small_files(launch: Launch) -> Launch {
    SETTINGS.iter().fold(launch, |launch, (key, value)| launch.setting(key, value))
}

const SETTINGS: [(&str, &str); 5] = [
    ("engine.memtable_flush_bytes", "8KiB"),
    ("engine.segment_bytes_min", "64KiB"),
    ("engine.segment_bytes_max", "64KiB"),
    ("engine.gc", "false"),
    ("raft.retained_log_bytes", "64KiB"),
];

pub fn engine_options() -> Options {
    let mut options =
        Options { memtable_bytes_max: 8 << 10, segment_bytes: 64 << 10..=64 << 10, ..Options::default() };
    options.gc.automatic = false;
    options
}

/// Three nodes at the addresses of the recorded ones, not started.
pub fn cluster(dir: &Path) -> Cluster {
    let mut cluster = Cluster::new(dir, &programs().kvnode);
    cluster.addresses = BTreeMap::from_iter(IDS.zip(ADDRESSES.map(str::to_owned)));
    SETTINGS.iter().fold(cluster, |cluster, (key, value)| cluster.setting(key, value))
}

/// Returns all keys of a cluster. Reads each key twice: with a scan and with a get.
pub async fn read_node(client: &Client) -> List {
    let mut list = List::default();
    let items: Vec<_> = client.scan(Scan::all()).try_collect().await.unwrap();
    for item in items {
        let scanned = Entry::new(&item.value.unwrap(), item.revision, item.expires_at);
        let found = client.get(item.key.clone()).await.unwrap().unwrap();
        let found = Entry::new(&found.bytes, found.revision, found.expires_at);
        // Another node may answer, which shows the time of expiry by its own clock.
        let are_equal = found.agrees_with(&scanned) || scanned.agrees_with(&found);
        assert!(are_equal, "{:?}: scan {scanned:?}, get {found:?}", item.key);
        list.put(&item.key, scanned);
    }
    list
}

pub fn read_db(db: &Db) -> List {
    let mut list = List::default();
    for item in db.scan(ScanRange::default()).unwrap().map(Result::unwrap) {
        let found = db.get(&item.key).unwrap().unwrap();
        let expires_at = found.expires.time().map(u64::from);
        list.put(&item.key, Entry::new(&found.value, found.revision, expires_at));
    }
    list
}
