//! Invariants. Acknowledged writes stay while a majority of the recorded directories keeps its disks. No
//! directory loses an acknowledged write that it has stored. While one member keeps the writes, no second cluster begins.

use std::fmt;

use crate::log::{Disk, Entry, Member};
use crate::state::State;

/// The writes that were acknowledged to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// Log of the leader up to the last acknowledged write. `log.term` is the term in which the leader
    /// acknowledged this write.
    pub log: Disk,
    /// True if the cluster must still have the writes. False after too many disks were lost.
    pub is_owed: bool,
}

/// Broken invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// A quorum follows a leader that lacks an acknowledged write.
    Forgotten,
    /// Nodes that lack an acknowledged write have acknowledged another one.
    Overwritten,
    /// A second cluster has acknowledged a write, although a member still has the writes of the first.
    Hidden,
    /// A directory has lost an acknowledged write.
    Dropped,
    /// A member and its leader have different writes at the same term and index, so replication does not
    /// repair it.
    Differ,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Forgotten => "a majority follows a leader that lacks an acknowledged write",
            Self::Overwritten => "a write was acknowledged by nodes that lack an earlier acknowledged write",
            Self::Hidden => "a second cluster accepts writes beside a member with those of the first",
            Self::Dropped => "a directory has lost an acknowledged write",
            Self::Differ => "a member and its leader hold different writes at the same index",
        })
    }
}

/// Returns true if one of the logs has a write where the other one has something else.
pub fn differ(ours: &[Entry], theirs: &[Entry]) -> bool {
    let mut both = ours.iter().zip(theirs);
    both.any(|(ours, theirs)| ours != theirs && (ours.is_write() || theirs.is_write()))
}

impl<const N: usize> State<N> {
    /// Returns true if the directory contains all acknowledged writes.
    fn is_kept_by(&self, disk: &Disk) -> bool {
        let promised = self.promise.log.entries();
        disk.entries().len() >= promised.len() && !differ(disk.entries(), promised)
    }

    /// Records that the leader acknowledges its committed writes to clients. After too many disks were lost,
    /// no more writes are recorded.
    pub fn promise_writes(&mut self, leader: usize) {
        let own = &self.disks[leader];
        let committed = &own.entries()[..own.committed as usize];
        let Some(last) = committed.iter().rposition(|entry| entry.is_write()) else { return };
        let promised = self.promise.log.entries();
        if differ(committed, promised) {
            // A disk that is put back may have been away while the second cluster began.
            let is_hidden = !self.was_put_back
                && !self.model.by_majority
                && self.disks.iter().any(|disk| self.is_kept_by(disk));
            let broken = self.promise.is_owed.then_some(Broken::Overwritten);
            self.broken = self.broken.or(broken).or(is_hidden.then_some(Broken::Hidden));
        } else if last >= promised.len() && (self.promise.is_owed || promised.is_empty()) {
            // `is_owed` is also false before the first write, which must be recorded.
            self.promise = Promise { log: *own, is_owed: true };
            self.promise.log.truncate(last + 1);
            self.recheck_promise();
        }
    }

    /// Checks a leader that a quorum follows: it must have all acknowledged writes. A leader of an earlier
    /// term may lack writes that were committed after its term.
    pub fn check_leader(&mut self, leader: usize) {
        let own = &self.disks[leader];
        if self.promise.is_owed && own.term > self.promise.log.term && !self.is_kept_by(own) {
            self.broken = Some(Broken::Forgotten);
        }
    }

    /// Checks that `node` still has all acknowledged writes after it has stored entries of a leader.
    pub fn check_kept(&mut self, before: &Disk, node: usize) {
        if self.promise.log.len > 0 && self.is_kept_by(before) && !self.is_kept_by(&self.disks[node]) {
            self.broken = Some(Broken::Dropped);
        }
    }

    /// Updates [`Promise::is_owed`] after a disk was lost or replaced.
    pub fn recheck_promise(&mut self) {
        let members: [Member; N] = self.promise.log.members();
        let keeps = |node: &usize| {
            let disk = &self.disks[*node];
            // Each node begins with directory 1, which counts until a directory is recorded.
            members[*node].votes()
                && !disk.went_back
                && members[*node].directory().unwrap_or(1) == disk.number
        };
        self.promise.is_owed &= 2 * (0..N).filter(keeps).count() > N;
    }
}
