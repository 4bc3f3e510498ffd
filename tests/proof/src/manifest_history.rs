//! Checks of the manifest's history, for the disks that crashes and failed operations leave.

use kv_manifest::history::{HistoryItem, HistoryReader, HistoryStart};
use kv_manifest::{ManifestError, dump_manifest};
use kv_vfs::MemVfs;

use crate::world::{dir, shared};

/// Checks that the history has no damage, and leads to the state of the manifest. Returns true if it has every
/// change-set since the creation of the directory.
///
/// # Panics
/// If the check fails.
pub fn check_history(disk: &MemVfs) -> bool {
    let expected = match dump_manifest(disk, dir()) {
        Err(ManifestError::Missing { .. }) => return true,
        dump => dump.unwrap().state,
    };
    let mut reader = HistoryReader::of_directory(shared(disk), dir(), HistoryStart::Oldest).unwrap();
    let mut changes = 0;
    for item in reader.by_ref() {
        match item {
            HistoryItem::ChangeSet(found) => changes += u64::from(!found.is_snapshot),
            HistoryItem::Damage(damage) => panic!("the history is damaged: {damage:?}"),
            HistoryItem::Gap { .. } | HistoryItem::Torn(_) => {}
        }
    }
    assert!(reader.state() == Some(&expected), "the history leads to another state");
    changes == expected.number
}
