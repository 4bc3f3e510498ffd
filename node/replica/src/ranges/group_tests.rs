//! Description of the own group for other groups.

use kv_vfs::{Survival, SystemClock};

use super::*;
use crate::catalog::put;
use crate::raft::storage_tests::{disk_with_directory, single_node, store_on};

/// Catches: `group add` or `group attach` that succeeds, but records only the addresses from before a restart.
#[tokio::test]
async fn node_names_its_new_address_before_the_membership_has_it() {
    let (mut disk, mut config) = (disk_with_directory(), single_node(Arc::new(SystemClock::default())));
    for address in ["127.0.0.1:1", "127.0.0.2:1"] {
        config.members.insert(1, address.into());
        let group = OwnGroup::new(RaftNode::start(&config, store_on(&disk)).await.unwrap());
        kv_testkit::wait().until(async || group.raft().members().len(), |members| *members > 0).await;
        assert_eq!(group.place().addresses, [address]);
        group.raft().raft().wait(None).current_leader(1, "it is alone").await.unwrap();
        group.write(vec![put("k".into(), "v".into())]).await.unwrap();
        group.raft().shutdown().await;
        group.store().stop();
        disk = disk.crash_clone(&Survival::Synced);
    }
}
