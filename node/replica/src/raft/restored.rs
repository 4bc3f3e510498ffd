//! Clusters that were restored from copies of their data directories.
//!
//! Copies that were made at different times hold different ends of the log. The first nodes that run again
//! are a majority, and write new entries at indexes that a later node has used for others. Raft never
//! replaces committed entries, so nothing in it resolves this: openraft takes every position up to the
//! commit index as equal, without a look at its term. Two steps keep such a cluster from diverging silently:
//!
//! ```text
//! prevent   a node that was started with --moved skips many terms before its first candidacy,
//!           so no entry of the restored cluster has the term of a lost one
//! detect    a follower compares each request of a leader with its own committed entries. If they differ:
//!             refuse all requests of this leader
//!             the leader has committed an entry of its own term, so a majority has its log:
//!               this node is the one that differs; report that, and stop after `STOP_AFTER`
//!             another leader, whose requests agree: continue
//! ```
//! A leader without such an entry may itself be the one that differs. Its followers refuse it, and elect
//! another one.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::Store;
use kv_vfs::planted_bug;
use kv_vlog::{Position, Vlog};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::types::RaftVote;

/// Kind of the problem of a node that holds other data than the cluster.
pub(crate) const DIFFERS: &str = "differs";

/// Time for which a node reports that it holds other data, before it stops. All members ask each other for
/// their problems every second, so each of them learns the reason.
const STOP_AFTER: Duration = Duration::from_millis(2_500);

/// Comparison of the committed entries of this node with the logs of leaders.
pub(super) struct Comparison {
    log: Arc<Vlog>,
    difference: Mutex<Option<Difference>>,
}

/// Leader whose log contradicts committed entries of this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Difference {
    term: u64,
    pub(super) leader: u64,
    pub(super) since: Instant,
    /// Time at which this node learned that a majority has the log of the leader.
    pub(super) confirmed: Option<Instant>,
}

impl Comparison {
    pub(super) fn new(store: &Store) -> Self {
        Self { log: store.log().clone(), difference: Mutex::default() }
    }

    /// Checks a request of a leader with this vote. `entries` are positions in its log, and `committed` is
    /// the last entry that the leader knows to be committed.
    ///
    /// # Errors
    /// This node has committed other entries than the leader, or has refused this leader before.
    pub(super) fn check(
        &self,
        leader: &RaftVote,
        entries: impl IntoIterator<Item = Position>,
        committed: Option<Position>,
    ) -> Result<(), String> {
        let (term, node) = (leader.leader_id.term, leader.leader_id.voted_for);
        let mut difference = self.difference.lock();
        let is_refused =
            |known: &Difference| known.confirmed.is_some() || (known.term, known.leader) == (term, node);
        if !difference.as_ref().is_some_and(is_refused) {
            match contradicts(&self.log, leader, entries.into_iter().chain(committed)) {
                // openraft refuses the request because of the newer vote.
                None => return Ok(()),
                Some(false) => {
                    *difference = None;
                    return Ok(());
                }
                Some(true) => {
                    let since = Instant::now();
                    *difference = Some(Difference { term, leader: node, since, confirmed: None });
                }
            }
        }
        if let Some(difference) = &mut *difference
            && committed.is_some_and(|at| at.term == term)
        {
            difference.confirmed.get_or_insert_with(Instant::now);
        }
        Err(format!("it has committed other entries than node {node}, which leads in term {term}"))
    }

    /// Checks a request of a candidate. Its log may end with entries that were never committed, so they are
    /// not compared.
    ///
    /// # Errors
    /// This node holds other data than the cluster, so its vote must not count.
    pub(super) fn check_candidate(&self) -> Result<(), String> {
        match self.is_confirmed() {
            true => Err("it holds other data than the cluster".into()),
            false => Ok(()),
        }
    }

    /// Checks a position up to which the leader lets this node answer reads.
    ///
    /// # Errors
    /// This node has committed another entry there.
    pub(super) fn check_read(&self, at: Position) -> Result<(), String> {
        if has_other_committed(&self.log, at) {
            return Err(format!("this node holds other data than the leader at entry {}", at.index));
        }
        Ok(())
    }

    /// Returns the leader whose log differs from the committed entries of this node, if any.
    pub(super) fn difference(&self) -> Option<Difference> {
        *self.difference.lock()
    }

    /// Returns true if this node is known to hold other data than the cluster.
    pub(super) fn is_confirmed(&self) -> bool {
        self.difference.lock().is_some_and(|difference| difference.confirmed.is_some())
    }

    /// Returns once this node must stop, because it holds other data than the cluster.
    pub(super) async fn must_stop(&self) {
        loop {
            let confirmed = self.difference.lock().and_then(|difference| difference.confirmed);
            if confirmed.is_some_and(|since| since.elapsed() >= STOP_AFTER) {
                return;
            }
            sleep(STOP_AFTER / 10).await;
        }
    }
}

/// Returns true if the log of a leader contradicts the committed entries or the vote in `log`, and `None` if
/// a newer leader or candidate is known: the entries of an outdated leader may differ. `entries` are
/// positions in the leader's log.
pub(super) fn contradicts(
    log: &Vlog,
    leader: &RaftVote,
    entries: impl IntoIterator<Item = Position>,
) -> Option<bool> {
    // Read the commit index before the vote: the vote is then at least as new as the leader that has
    // committed the entries.
    let committed_next = first_uncommitted(log);
    let (term, node) = (leader.leader_id.term, leader.leader_id.voted_for);
    let own = log.vote();
    if own.is_some_and(|own| own.term > term) {
        return None;
    }
    if planted_bug::is("followers do not compare committed entries") {
        return Some(false);
    }
    // openraft calls a vote committed if a majority has granted it: its candidate is then the leader of the
    // term.
    let is_second_leader = leader.committed
        && own.is_some_and(|own| own.committed && own.term == term && own.node != Some(node));
    let mut committed = entries.into_iter().filter(|at| at.index < committed_next);
    Some(is_second_leader || committed.any(|at| has_other_committed(log, at)))
}

fn first_uncommitted(log: &Vlog) -> u64 {
    // A snapshot purges the log before openraft has stored the commit index.
    log.committed_next().max(log.state().purged.map_or(0, |purged| purged.index + 1))
}

/// Returns true if `log` has another committed entry at the index of `at`.
///
/// The terms of purged entries are unknown, except for that of the last one. The terms in a log never
/// decrease, so no earlier entry has a higher term.
pub(super) fn has_other_committed(log: &Vlog, at: Position) -> bool {
    let is_committed = at.index < first_uncommitted(log);
    // For a range of one entry, `term_starts` returns the position of this entry.
    let own = log.term_starts(at.index, at.index).first().copied();
    // Read the purge floor after the term, which is unknown once the entry is purged.
    match log.state().purged {
        Some(purged) if at.index < purged.index => at.term > purged.term,
        Some(purged) if at.index == purged.index => at.term != purged.term,
        _ => is_committed && own.is_some_and(|own| own.term != at.term),
    }
}

#[cfg(test)]
mod tests {
    use kv_vlog::{Entry, Payload, Vote};

    use super::*;
    use crate::raft::storage_tests::new_store;

    fn at(term: u64, index: u64) -> Position {
        Position { term, index }
    }

    /// Returns a store whose log has entries with these terms, from index 0. The first `committed` entries
    /// are committed, and none is applied.
    async fn store(terms: &[u64], committed: u64) -> Arc<Store> {
        let store = new_store();
        let (done, durable) = tokio::sync::oneshot::channel();
        let entry =
            |(index, term): (u64, &u64)| Entry { at: at(*term, index), time: 0, payload: Payload::Blank };
        let entries = (0..).zip(terms).map(entry).collect();
        store.log().append(entries, Box::new(move |result| drop(done.send(result)))).unwrap();
        durable.await.unwrap().unwrap();
        store.log().set_committed(committed);
        store
    }

    /// Catches: a snapshot or an entry that is older than the committed entries, but newer than the applied
    /// ones, and ends the process. And a correct leader that is refused because the term of a purged entry
    /// is unknown.
    #[tokio::test]
    async fn only_committed_entries_are_compared() {
        let store = store(&[1, 1, 2, 2, 2, 4], 5).await;
        let differs = |term, index| has_other_committed(store.log(), at(term, index));
        assert!(differs(2, 1) && differs(3, 4) && differs(1, 2));
        assert!(!differs(1, 1) && !differs(2, 4));
        assert!(!differs(5, 5) && !differs(5, 9), "not committed");
        store.log().purge(at(2, 3));
        assert!(differs(3, 0) && differs(3, 3) && differs(1, 3) && differs(3, 4));
        assert!(!differs(1, 0) && !differs(2, 2) && !differs(2, 3) && !differs(2, 4));
        // A snapshot, whose entries this log never had.
        store.log().purge(at(7, 20));
        assert!(!differs(4, 4) && !differs(7, 20) && !differs(8, 21));
        assert!(differs(8, 4) && differs(6, 20));
        store.stop();
    }

    /// Catches: a node that stops because of a deposed leader, whose last entries were never committed.
    #[tokio::test]
    async fn outdated_leader_is_not_compared() {
        let store = store(&[1, 2], 2).await;
        let vote = Vote { term: 2, node: Some(2), committed: true };
        store.log().save_vote(vote, Box::new(|_| {})).unwrap();
        let compare =
            |term, leader, entry| contradicts(store.log(), &RaftVote::new_committed(term, leader), [entry]);
        assert_eq!(compare(1, 3, at(1, 1)), None);
        assert_eq!(compare(2, 2, at(2, 1)), Some(false));
        assert_eq!(compare(2, 3, at(2, 1)), Some(true), "two leaders in one term");
        assert_eq!(compare(3, 3, at(2, 1)), Some(false));
        assert_eq!(compare(3, 3, at(1, 1)), Some(true));
        let candidate = RaftVote::new(2, 3);
        assert_eq!(contradicts(store.log(), &candidate, []), Some(false), "a candidate that was not elected");
        store.stop();
    }

    /// Catches: a majority that stops because a single node with other data was elected. And a follower that
    /// keeps this leader in office, because its heartbeats contain no entries.
    #[tokio::test(start_paused = true)]
    async fn node_stops_only_for_a_leader_with_a_majority() {
        let store = store(&[1, 2, 2], 3).await;
        let comparison = Comparison::new(&store);
        let [first, second] = [3, 4].map(|term| RaftVote::new_committed(term, term));
        let (agrees, differs) = (Some(at(1, 0)), Some(at(1, 1)));
        assert!(comparison.check(&first, [], agrees).is_ok());
        assert!(comparison.check(&first, differs, agrees).is_err());
        assert!(comparison.check(&first, [], agrees).is_err(), "a heartbeat");
        assert!(!comparison.is_confirmed() && comparison.check_candidate().is_ok());
        assert!(comparison.check(&second, [], agrees).is_ok(), "the next leader");
        assert!(comparison.check(&second, differs, agrees).is_err());
        assert!(comparison.check(&second, [], Some(at(4, 9))).is_err());
        assert!(comparison.is_confirmed() && comparison.check_candidate().is_err());
        comparison.must_stop().await;
        store.stop();
    }
}
