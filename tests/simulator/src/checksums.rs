//! Invariant: nodes that have applied the same log have the same running checksum of it.
//!
//! The checksum also covers the results of conditions. So this finds a node whose log has another entry, and one whose
//! data differ although its log is the same.

use std::collections::BTreeMap;

use kv_replica::service::Shared;

use crate::net::Host;

/// Checksums seen so far, by bootstrap of the cluster and index of the last applied entry.
#[derive(Default)]
pub struct Checksums {
    seen: BTreeMap<(u64, u64), (Host, u64)>,
    /// Number of comparisons between two nodes.
    compared: u64,
}

impl Checksums {
    /// Compares the checksum of a node with those of the others at the same log entry. While a node does not know its
    /// checksum, there is nothing to compare.
    pub fn look(&mut self, id: Host, bootstrap: u64, node: &Shared) {
        let Some((at, checksum)) = node.store.log_checksum() else { return };
        let (other, expected) = *self.seen.entry((bootstrap, at.index)).or_insert((id, checksum));
        assert_eq!(
            checksum, expected,
            "nodes {id} and {other} have different checksums of the log up to entry {}: they have applied different \
             entries",
            at.index
        );
        self.compared += u64::from(other != id);
    }

    /// Returns the number of comparisons between two nodes.
    pub fn compared(&self) -> u64 {
        self.compared
    }
}
