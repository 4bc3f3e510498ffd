//! Settings and addresses of simulated nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use kv_vfs::{MemObjects, Objects};
use kvnode::config::{Args, Settings, load};

use crate::net::Host;

/// Data directory of a node on its disk.
pub const DATA_DIR: &str = "/data";

/// Flag that tells a node about the others. It stays the same when the node restarts with data.
pub enum MembersFlag {
    /// No flag: the node starts a cluster alone.
    Alone,
    /// `--initial-cluster`
    Listed(BTreeMap<Host, String>),
    /// `--join`
    Joining(BTreeMap<Host, String>),
}

/// Further settings of the scenario, as environment variables.
pub static OF_SCENARIO: OnceLock<&[(&str, &str)]> = OnceLock::new();

/// Object store of all nodes, if the scenario has one.
pub static OBJECTS: OnceLock<MemObjects> = OnceLock::new();

/// Returns the object store of the scenario.
pub fn objects() -> Option<Arc<dyn Objects>> {
    OBJECTS.get().map(|objects| Arc::new(objects.clone()) as _)
}

/// First address of a node.
pub fn address(id: Host) -> String {
    format!("127.0.0.1:{id}")
}

/// All addresses that a node can have.
pub fn addresses(id: Host) -> impl Iterator<Item = String> {
    [address(id), format!("127.0.0.2:{id}")].into_iter()
}

/// Returns settings with small files, a short log and few open files, so that a short run rolls segments,
/// flushes, compacts, sends snapshots and reopens files.
#[expect(clippy::expect_used, reason = "constants")]
pub fn settings(id: Host, address: &str, members_flag: MembersFlag) -> Settings {
    let members_flag = match members_flag {
        MembersFlag::Alone => None,
        MembersFlag::Listed(members) => {
            let members: Vec<_> = members.iter().map(|(id, address)| format!("{id}={address}")).collect();
            Some(format!("--initial-cluster={}", members.join(",")))
        }
        MembersFlag::Joining(mut members) => {
            members.remove(&id);
            Some(format!("--join={}", members.into_values().collect::<Vec<_>>().join(",")))
        }
    };
    let flags = [
        "kvnode".to_owned(),
        format!("--data-dir={DATA_DIR}"),
        format!("--node-id={id}"),
        format!("--listen={address}"),
    ];
    let flags = flags.into_iter().chain(members_flag);
    let environment = [
        ("KVNODE_ENGINE_MEMTABLE_FLUSH_BYTES", "16KiB"),
        ("KVNODE_ENGINE_LOG_FLUSH_BYTES", "256KiB"),
        ("KVNODE_ENGINE_SEGMENT_BYTES_MIN", "128KiB"),
        ("KVNODE_ENGINE_SEGMENT_BYTES_MAX", "256KiB"),
        ("KVNODE_ENGINE_TAIL_CACHE_BYTES", "64KiB"),
        // More than the clients can send before the leader notices that the disk of a follower is full.
        ("KVNODE_ENGINE_FULL_DISK_RESERVE_BYTES", "8MiB"),
        ("KVNODE_ENGINE_OPEN_TABLES_MAX", "1"),
        ("KVNODE_ENGINE_OPEN_SEGMENTS_MAX", "1"),
        ("KVNODE_RAFT_RETAINED_LOG_BYTES", "128KiB"),
    ];
    let args = Args::parse(flags.map(std::ffi::OsString::from)).expect("flags of kvnode");
    let environment = environment.iter().chain(OF_SCENARIO.get().copied().unwrap_or_default());
    let loaded = load(&args, environment.map(|(name, value)| (name.into(), value.into()))).expect("settings");
    loaded.validate().expect("settings that go together");
    assert_eq!(loaded.settings.data_dir, PathBuf::from(DATA_DIR));
    loaded.settings
}
