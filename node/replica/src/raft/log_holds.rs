//! Keeps the log for members that receive a snapshot, until they have caught up with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_vfs::planted_bug;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time without progress after which the log is no longer kept for a member that has installed its snapshot.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Holds on the log, at most one for each member. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogHolds(Arc<Mutex<Holds>>);

#[derive(Debug, Default)]
struct Holds {
    by_member: BTreeMap<u64, Hold>,
    /// Number of transfers so far.
    begun: u64,
}

#[derive(Debug)]
struct Hold {
    transfer: u64,
    /// First entry that the member will need.
    next: u64,
    /// Time of the install, or of the last progress after it. `None` during the transfer.
    last_progress: Option<Instant>,
}

impl LogHolds {
    /// Keeps the entries after `last` for a member, until the returned guard is dropped.
    pub(crate) fn begin(&self, member: u64, last: u64) -> LogHold {
        let mut holds = self.0.lock();
        holds.begun += 1;
        let transfer = holds.begun;
        holds.by_member.insert(member, Hold { transfer, next: last + 1, last_progress: None });
        LogHold { holds: self.clone(), member, transfer }
    }

    /// Returns true if a hold decides which entries this member needs.
    pub(super) fn covers(&self, member: u64) -> bool {
        self.0.lock().by_member.contains_key(&member)
    }

    /// Advances the holds of members that have installed their snapshots. A hold ends once its member has the entry
    /// `flushed`. `first_lacking` has the first entry that each follower lacks; the holds of other nodes end.
    pub(super) fn advance(&self, first_lacking: &BTreeMap<u64, u64>, flushed: u64) {
        self.0.lock().by_member.retain(|member, hold| {
            let Some(last_progress) = &mut hold.last_progress else { return true };
            let Some(&lacking) = first_lacking.get(member) else { return false };
            if lacking > hold.next {
                (hold.next, *last_progress) = (lacking, Instant::now());
            }
            lacking <= flushed && last_progress.elapsed() < IDLE_MAX
        });
    }

    /// Returns the first entry that a hold keeps.
    pub(crate) fn first_needed(&self) -> Option<u64> {
        self.0.lock().by_member.values().map(|hold| hold.next).min()
    }
}

/// Hold of one transfer.
#[derive(Debug)]
pub(crate) struct LogHold {
    holds: LogHolds,
    member: u64,
    transfer: u64,
}

impl LogHold {
    /// Keeps no entry, because the round of the transfer will install nothing.
    pub(crate) fn keep_nothing(&self) {
        self.change(|hold| hold.next = u64::MAX);
    }

    /// Keeps the hold after the install. The entries that were written during a long transfer exceed each other limit, and
    /// without them the member would need the next snapshot.
    pub(crate) fn keep_until_caught_up(self) {
        if !planted_bug::is("hold on the log ends with the install") {
            self.change(|hold| hold.last_progress = Some(Instant::now()));
        }
    }

    /// Changes the hold, unless a later transfer has replaced it.
    fn change(&self, change: impl FnOnce(&mut Hold)) {
        let mut holds = self.holds.0.lock();
        if let Some(hold) =
            holds.by_member.get_mut(&self.member).filter(|hold| hold.transfer == self.transfer)
        {
            change(hold);
        }
    }
}

impl Drop for LogHold {
    fn drop(&mut self) {
        let has_failed = |hold: &Hold| hold.transfer == self.transfer && hold.last_progress.is_none();
        self.holds.0.lock().by_member.retain(|_, hold| !has_failed(hold));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_install() -> LogHolds {
        let holds = LogHolds::default();
        holds.begin(2, 100).keep_until_caught_up();
        holds
    }

    /// Catches: a hold that ends with the install, so that one snapshot follows the other.
    #[tokio::test(start_paused = true)]
    async fn hold_follows_its_member_until_it_has_caught_up() {
        let holds = after_install();
        for (lacking, expected) in [(0, Some(101)), (500, Some(500)), (900, Some(900)), (901, None)] {
            tokio::time::advance(IDLE_MAX * 2 / 5).await;
            holds.advance(&[(2, lacking)].into(), 900);
            assert_eq!(holds.first_needed(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hold_ends_if_its_member_is_stuck_or_removed() {
        let (stuck, removed) = (after_install(), after_install());
        removed.advance(&BTreeMap::new(), 900);
        tokio::time::advance(IDLE_MAX).await;
        stuck.advance(&[(2, 101)].into(), 900);
        assert_eq!([stuck.first_needed(), removed.first_needed()], [None, None]);
    }

    /// Catches: a cancelled transfer that ends the hold of the next one.
    #[tokio::test]
    async fn failed_transfer_ends_only_its_own_hold() {
        let holds = LogHolds::default();
        let (cancelled, next) = (holds.begin(2, 100), holds.begin(2, 200));
        drop(cancelled);
        assert_eq!(holds.first_needed(), Some(201));
        drop(next);
        assert_eq!(holds.first_needed(), None);
    }
}
