//! Log storage and state machine for openraft, on kv-vlog and kv-lsm. One writer stores votes, truncations and entries in
//! order. Applied entries contain pointers instead of large values.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use kv_api::blocking::run_blocking;
use kv_api::system_keys::RecordKind;
use kv_lsm::keeping::EntryResult;
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{EntryEffect, Evaluation, LogTime, StateExport, StateImport, Store, StoreError, WriteOutcome};
use kv_vfs::planted_bug;
use kv_vlog::{Entry, Op, Payload, Position, TailHold, Vlog, VlogError};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftStateMachine, Snapshot,
    SnapshotMeta,
};
use openraft::{OptionalSend, RaftSnapshotBuilder, StoredMembership};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::types::{
    RaftEntry, RaftLogId, RaftVote, StoredRaftMembership, TypeConfig, decode_stored_membership,
    encode_stored_membership, from_vlog_entry, from_vlog_vote, log_id, position, to_vlog_entry, to_vlog_vote,
};
use crate::healing::requests::{Healer, OUTAGE_INTERVAL};

const LOG: &str = "kvnode::raft::storage";

/// Maximum size of the entries in one request to a follower. A single larger entry is sent alone.
const REPLICATION_BYTES_MAX: u64 = 4 << 20;

/// Last entry that openraft has purged, but the store has not yet. openraft's core waits for
/// [`LogStore::purge`], and heartbeats wait for the core. So `purge` must not wait for the manifest, which
/// flushes and compactions lock: it only records the entry here. Clones share the entry.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingPurge(Arc<Mutex<Option<Position>>>);

impl PendingPurge {
    /// Returns the last entry that the store has still to purge.
    fn last(&self) -> Option<Position> {
        *self.0.lock()
    }

    /// Purges the log of the store up to the recorded entry.
    pub(super) async fn run(&self, store: &Arc<Store>) -> io::Result<()> {
        let Some(at) = self.last() else { return Ok(()) };
        let store = store.clone();
        let purging = run_blocking(move || store.purge(at));
        purging.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        // Keep a later request that has arrived meanwhile.
        self.0.lock().take_if(|last| *last == at);
        Ok(())
    }
}

/// Log storage and log reader for openraft.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    store: Arc<Store>,
    /// Purge that the store has still to do.
    pub(super) pending_purge: PendingPurge,
    /// Commit index at the start. openraft may know a lower one: see [`LogStore::read_committed`].
    committed_at_start: u64,
    /// Fetches damaged entries from other members.
    healer: Healer,
    /// Entries that the stream of this reader has yet to send. Each follower has a reader of its own.
    unsent: Option<Arc<TailHold>>,
}

impl LogStore {
    pub(crate) fn new(store: Arc<Store>, healer: Healer) -> Self {
        let committed_at_start = store.log().committed_next();
        Self { store, pending_purge: PendingPurge::default(), committed_at_start, healer, unsent: None }
    }

    /// Returns the last entry that openraft has purged. The store may still have it.
    fn purged(&self) -> Option<Position> {
        self.log().state().purged.max(self.pending_purge.last())
    }

    fn log(&self) -> &Arc<Vlog> {
        self.store.log()
    }

    /// Returns the entries of the range, up to `bytes_max` bytes. If `with_values` is false, they contain
    /// pointers instead of large values. Reads from disk run on a separate thread: otherwise heartbeats would
    /// wait for a slow disk.
    async fn read(
        &self,
        range: std::ops::Range<u64>,
        bytes_max: u64,
        with_values: bool,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = match self.log().cached_entries(range.clone(), bytes_max, with_values) {
            Some(entries) => entries,
            None if !with_values && self.is_one_applied_entry(&range) => {
                self.read_for_its_id(range.start).await?
            }
            None => {
                let reading = self.healer.read_entries(&self.store, range, bytes_max, with_values);
                reading.await?.map_err(log_error)?
            }
        };
        entries.into_iter().map(from_vlog_entry).collect()
    }

    fn is_one_applied_entry(&self, range: &std::ops::Range<u64>) -> bool {
        range.end == range.start + 1
            && self.store.applied().is_some_and(|applied| range.start <= applied.index)
    }

    /// Reads an applied entry, of which openraft needs only term and index: it reads the oldest entry at its start. No other
    /// member can send a copy before the start has ended, so a blank entry stands for a damaged one.
    async fn read_for_its_id(&self, index: u64) -> io::Result<Vec<Entry>> {
        let log = self.log().clone();
        let (bytes_max, with_values) = (u64::MAX, false);
        let reading = run_blocking(move || log.entries(index..index + 1, bytes_max, with_values));
        match reading.await.map_err(io::Error::other)? {
            Err(error) if error.is_lost() => {
                self.store.note_log_damage(&error);
                // For a range of one entry, `term_starts` returns the position of this entry.
                let positions = self.log().term_starts(index, index);
                Ok(positions.into_iter().map(|at| Entry { at, time: 0, payload: Payload::Blank }).collect())
            }
            read => read.map_err(log_error),
        }
    }

    /// Returns the range without purged entries.
    fn without_purged<RB: RangeBounds<u64>>(&self, range: &RB) -> std::ops::Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => *start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => *end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        // openraft accepts that purged entries are missing at the beginning of a range.
        let floor = self.purged().map_or(0, |purged| purged.index + 1);
        start.max(floor)..end
    }
}

pub(crate) fn log_error(error: VlogError) -> io::Error {
    match error {
        VlogError::Io(error) => error,
        VlogError::Corruption { .. } => io::Error::new(io::ErrorKind::InvalidData, error),
        other => io::Error::other(other),
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Returns entries with pointers instead of large values. openraft applies these entries.
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + openraft::OptionalSend,
    {
        let (bytes_max, with_values) = (u64::MAX, false);
        match self.read(self.without_purged(&range), bytes_max, with_values).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(self.healer.give_up(error)),
            read => read,
        }
    }

    /// Returns entries with their values, limited in bytes. openraft sends these entries to followers.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        let with_values = true;
        match self.read(start..end, REPLICATION_BYTES_MAX, with_values).await {
            // openraft purges no entry that a stream may read. But the install of a snapshot purges the log while a
            // stream of this former leader may still be reading. An error would stop the node as if its disk had failed.
            Err(_) if self.purged().is_some_and(|purged| start <= purged.index) => Ok(Vec::new()),
            // A damaged entry that no other member has sent, and whose effect is known: `healing` purges it soon,
            // and the follower then receives a snapshot. An empty answer is sent as a heartbeat.
            Err(error)
                if error.kind() == io::ErrorKind::InvalidData
                    && self.store.applied().is_some_and(|applied| start <= applied.index) =>
            {
                tracing::warn!(target: LOG, %error, "a follower needs a damaged entry of the log");
                Ok(Vec::new())
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(self.healer.give_up(error)),
            read => read.inspect(|entries| {
                self.unsent = Some(Arc::new(TailHold::new(self.log(), start + entries.len() as u64)));
            }),
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        self.log().vote().map(from_vlog_vote).transpose()
    }

    /// Returns the last entry of each term in the range. Needs no disk read: the log keeps the positions of
    /// the first entries of all terms in memory. The entry before such a position is the last one of a term.
    async fn get_key_log_ids(
        &mut self,
        range: std::ops::RangeInclusive<RaftLogId>,
    ) -> io::Result<Vec<RaftLogId>> {
        let (first, last) = range.into_inner();
        let starts = self.log().term_starts(first.index(), last.index());
        Ok(last_of_terms(&starts, &last))
    }
}

/// Returns the last entry of each term. `starts` are the first entries of the terms, `last` is the last entry
/// of the last term. To find the term of an entry, openraft takes the first returned id at or after the index
/// of this entry. With the first entries of the terms instead, a restarted node would assume wrong terms.
/// (The documentation of openraft's trait still describes the first entries.)
fn last_of_terms(starts: &[Position], last: &RaftLogId) -> Vec<RaftLogId> {
    let next_starts = starts.iter().skip(1);
    let end = |(start, next): (&Position, &Position)| log_id(Position { index: next.index - 1, ..*start });
    let ends = starts.iter().zip(next_starts).map(end);
    ends.chain([*last]).collect()
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last = self.log().state().last;
        Ok(LogState { last_purged_log_id: self.purged().map(log_id), last_log_id: last.map(log_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Returns when the vote is durable. If the candidate received it earlier, a crash could make this node forget
    /// the vote, and vote for another candidate in the same term.
    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        let vote = to_vlog_vote(vote);
        self.log().save_vote(vote, Box::new(move |result| drop(done.send(result)))).map_err(log_error)?;
        wait(durable).await
    }

    /// Not durable on return: the committed index is written with the next group of the log.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.log().set_committed(committed.index() + 1);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        // openraft applies committed entries before it answers to other members. But an entry can wait for their help, if
        // the key of a check is damaged. So report only what is applied: the leader then says what is committed.
        let committed = self.log().committed_next().checked_sub(1);
        let Some((committed, applied)) = committed.zip(self.store.applied()) else { return Ok(None) };
        let index = committed.min(applied.index);
        // For a range of one entry, `term_starts` returns the position of this entry.
        Ok(self.log().term_starts(index, index).first().copied().map(log_id))
    }

    /// The entries are readable on return. The thread that syncs them then calls `callback`.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + openraft::OptionalSend,
        I::IntoIter: openraft::OptionalSend,
    {
        let mut entries = entries.into_iter().map(to_vlog_entry).collect::<io::Result<Vec<_>>>()?;
        if planted_bug::is("node 2 stores deletes instead of puts")
            && self.store.state().identity.node_id == 2
        {
            entries.iter_mut().for_each(replace_puts);
        }
        let done =
            Box::new(move |result: Result<(), VlogError>| callback.io_completed(result.map_err(log_error)));
        self.log().append(entries, done).map_err(log_error)
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        // Before openraft installs a snapshot, it truncates all entries that it does not know to be committed.
        let next = last.map_or(0, |last| last.index() + 1).max(self.committed_at_start);
        self.log().truncate(next, Box::new(move |result| drop(done.send(result)))).map_err(log_error)?;
        wait(durable).await
    }

    /// Only records the entry. [`PendingPurge::run`] purges the log of the store later. After a crash in
    /// between, the log still has some entries that openraft has purged, which is harmless.
    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        let mut last = self.pending_purge.0.lock();
        *last = (*last).max(Some(position(&upto)));
        Ok(())
    }
}

/// Replaces the puts of users by deletes, for a planted bug.
fn replace_puts(entry: &mut Entry) {
    let Payload::Ops(ops) = &mut entry.payload else { return };
    for op in ops {
        if let Op::Put { key, .. } = op
            && !key.starts_with(RESERVED_PREFIX)
        {
            *op = Op::Delete { key: key.clone() };
        }
    }
}

async fn wait(durable: oneshot::Receiver<Result<(), VlogError>>) -> io::Result<()> {
    if planted_bug::is("votes and truncations answered before they are durable") {
        return Ok(());
    }
    durable.await.map_err(|_| io::Error::other("the log's writer is gone"))?.map_err(log_error)
}

/// Content of a snapshot: state of a store, not a file.
pub(crate) enum SnapshotData {
    /// Pinned state of this node, which is read while it is sent.
    Sent(Box<StateExport>),
    /// State of a leader, and the log time of this state. It is stored beside the current state until it is
    /// installed.
    Received(Box<StateImport>, LogTime),
}

/// Results of the last log entries that read keys, for a member that cannot read one of these keys. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcomes(Arc<Mutex<KeptOutcomes>>);

#[derive(Debug, Default)]
struct KeptOutcomes {
    by_index: VecDeque<(u64, Evaluation)>,
    sums: usize,
}

impl Outcomes {
    /// Number of results that are remembered, and of the sums in them.
    const MAX: usize = 1 << 16;

    /// Returns the result of the entry `index`; `None`: not known any more.
    pub(super) fn of(&self, index: u64) -> Option<Evaluation> {
        let kept = &self.0.lock().by_index;
        let found = kept.binary_search_by_key(&index, |(index, _)| *index);
        found.ok().and_then(|at| kept.get(at)).map(|(_, evaluation)| evaluation.clone())
    }

    fn add(&self, index: u64, effect: &EntryEffect) {
        // Otherwise the entry has read no key.
        let EntryEffect::New(evaluation) = effect else { return };
        if evaluation.outcome == WriteOutcome::Nothing {
            return;
        }
        let kept = &mut *self.0.lock();
        kept.sums += evaluation.sums.len();
        kept.by_index.push_back((index, evaluation.clone()));
        while kept.by_index.len().max(kept.sums) > Self::MAX
            && let Some((_, oldest)) = kept.by_index.pop_front()
        {
            kept.sums -= oldest.sums.len();
        }
    }
}

/// Asks how the other members have evaluated the log entry with this index. The answer is `None` if no member knows.
pub(crate) type Undecided = (u64, oneshot::Sender<Option<EntryResult>>);

/// State machine for openraft.
#[derive(Clone, Debug)]
pub(crate) struct StateMachine {
    store: Arc<Store>,
    pub(super) outcomes: Outcomes,
    undecided: mpsc::Sender<Undecided>,
    healer: Healer,
    /// Number of changes of keys that are reserved for the system. Once it has increased, a cache of such keys is outdated.
    pub(super) system_changes: Arc<AtomicU64>,
    /// Notified after entries were applied, or a snapshot was installed.
    pub(super) applied: Arc<Notify>,
}

impl StateMachine {
    /// Returns the state machine, and its questions to other members.
    pub(super) fn new(store: Arc<Store>, healer: Healer) -> (Self, mpsc::Receiver<Undecided>) {
        // Entries are applied one after the other, so there is at most one question.
        let (undecided, questions) = mpsc::channel(1);
        let (outcomes, system_changes, applied) = Default::default();
        (Self { store, outcomes, undecided, healer, system_changes, applied }, questions)
    }

    /// Applies an entry on a thread that may wait. If a check names a damaged key, waits until another member says whether
    /// the check holds.
    async fn apply_slowly(&self, entry: Entry) -> io::Result<EntryEffect> {
        let (store, checked) = (self.store.clone(), entry.clone());
        let applying = run_blocking(move || match store.can_evaluate(&checked) {
            Err(error) if error.is_damage() => Err(error),
            _ => Ok(store.apply_as(&checked, None)),
        });
        let damage = match applying.await.map_err(io::Error::other)? {
            Ok(applied) => {
                return self.despite_log_damage(applied, &entry, None).await?.map_err(io::Error::other);
            }
            Err(damage) => damage,
        };
        tracing::warn!(target: LOG, %damage, index = entry.at.index, "another node must say whether a condition holds");
        loop {
            let (answer, answered) = oneshot::channel();
            _ = self.undecided.send((entry.at.index, answer)).await;
            let known = match answered.await {
                Ok(Some(known)) => known,
                Ok(None) => {
                    let index = entry.at.index;
                    return Err(self
                        .healer
                        .give_up(format!("no node remembers the result of entry {index}: {damage}")));
                }
                // The node is stopping.
                Err(_) => return Err(io::Error::other(damage)),
            };
            let applied = self.apply_as(&entry, Some(known.clone())).await?;
            match self.despite_log_damage(applied, &entry, Some(known)).await? {
                Err(error) if error.object_error().is_some() => {
                    tracing::warn!(target: LOG, %error, "a write waits for the object storage, which has its lost parts");
                    tokio::time::sleep(OUTAGE_INTERVAL).await;
                }
                Err(error) if error.is_damage() => {
                    return Err(self.healer.give_up(format!("{error}: {damage}")));
                }
                applied => return applied.map_err(io::Error::other),
            }
        }
    }

    async fn apply_as(
        &self,
        entry: &Entry,
        known: Option<EntryResult>,
    ) -> io::Result<Result<EntryEffect, StoreError>> {
        let (store, entry) = (self.store.clone(), entry.clone());
        let apply = move || match known {
            Some(known) => known.apply(&store, &entry),
            None => store.apply_as(&entry, None),
        };
        run_blocking(apply).await.map_err(io::Error::other)
    }

    /// Applies the entry again, with a copy from another node, if the first attempt has met damage. The checksum of the log
    /// needs the entry's record, which may have left the memory since openraft has read it.
    async fn despite_log_damage(
        &self,
        first_attempt: Result<EntryEffect, StoreError>,
        entry: &Entry,
        known: Option<EntryResult>,
    ) -> io::Result<Result<EntryEffect, StoreError>> {
        let is_lost = matches!(&first_attempt, Err(StoreError::Vlog(error)) if error.is_lost());
        if !is_lost || self.store.failure().is_some() {
            return Ok(first_attempt);
        }
        let (index, bytes_max, with_values) = (entry.at.index, u64::MAX, true);
        self.healer
            .read_entries(&self.store, index..index + 1, bytes_max, with_values)
            .await?
            .map_err(log_error)?;
        self.apply_as(entry, known).await
    }

    /// Returns a snapshot of the current state in constant time: nothing is written or copied.
    async fn snapshot(&self) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
        let store = self.store.clone();
        let export = run_blocking(move || store.export()).await.map_err(io::Error::other)?;
        let meta = SnapshotMeta {
            last_log_id: export.at().map(log_id),
            last_membership: stored_membership(export.membership())?,
        };
        Ok(Snapshot { meta, snapshot: SnapshotData::Sent(Box::new(export)) })
    }
}

fn stored_membership(stored: Option<(Position, Bytes)>) -> io::Result<StoredRaftMembership> {
    stored.map_or_else(
        || Ok(StoredMembership::default()),
        |(at, blob)| decode_stored_membership(Some(at), &blob),
    )
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredRaftMembership)> {
        Ok((self.store.applied().map(log_id), stored_membership(self.store.membership())?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let entry = to_vlog_entry(entry)?;
            let reads_keys = entry.payload.ops().iter().any(Op::reads_keys);
            let index = entry.at.index;
            let is_system_change = |op: &Op| {
                op.is_change()
                    && op.key().starts_with(RESERVED_PREFIX)
                    && !op.key().starts_with(kv_vlog::PART_PREFIX)
                    && !op.key().starts_with(kv_vlog::KEPT_PREFIX)
                    && RecordKind::of(op.key()).is_none_or(RecordKind::invalidates_caches)
            };
            let has_system_key = entry.payload.ops().iter().any(is_system_change);
            if has_system_key {
                // The count is odd while the change may be visible, but is not counted yet.
                self.system_changes.fetch_add(1, Ordering::Release);
            }
            let applied = match self.store.try_apply(&entry) {
                Ok(Some(applied)) => applied,
                // Applying this entry has to wait for a flush or read from disk, so it must not block the
                // async runtime.
                Ok(None) => self.apply_slowly(entry).await?,
                Err(error) => return Err(io::Error::other(error)),
            };
            if reads_keys {
                self.outcomes.add(index, &applied);
            }
            if has_system_key {
                self.system_changes.fetch_add(1, Ordering::Release);
            }
            if let Some(responder) = responder {
                responder.send(applied);
            }
            self.applied.notify_one();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    /// Installs a received snapshot with one change-set. So a crash leaves either the old state or the new
    /// one.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let (Some(at), SnapshotData::Received(received, time)) = (&meta.last_log_id, snapshot) else {
            return Err(io::Error::other("only a snapshot that was received is installed"));
        };
        let (at, store) = (position(at), self.store.clone());
        let (membership_at, blob) = encode_stored_membership(&meta.last_membership)?;
        let membership = membership_at.map(|at| (at, blob));
        // The count is odd until the installation has ended.
        self.system_changes.fetch_add(1, Ordering::Release);
        let installing = run_blocking(move || store.install(*received, at, time, membership));
        installing.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        // The snapshot may contain other system keys than the old state.
        self.system_changes.fetch_add(1, Ordering::Release);
        self.applied.notify_one();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotData>>> {
        match self.store.applied() {
            Some(_) => self.snapshot().await.map(Some),
            None => Ok(None),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
        self.snapshot().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::storage_tests::new_store;

    /// Catches: a purge that waits for the manifest while a flush locks it. Then openraft's core waits for
    /// the purge, heartbeats wait for the core, and the followers elect another leader.
    #[tokio::test]
    async fn purge_does_not_wait_for_the_store() {
        let store = new_store();
        let mut log = LogStore::new(store.clone(), Healer::new().0);
        let at = Position { term: 1, index: 0 };
        let (done, durable) = oneshot::channel();
        let entry = kv_vlog::Entry { at, time: 0, payload: kv_vlog::Payload::Blank };
        store.log().append(vec![entry], Box::new(move |result| drop(done.send(result)))).unwrap();
        durable.await.unwrap().unwrap();
        log.purge(log_id(at)).await.unwrap();
        assert_eq!(store.log().state().purged, None, "`PendingPurge::run` purges the store later");
        assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(log_id(at)));
        store.close().unwrap();
    }

    /// Catches: a node that stops because a closed stream to a follower reads an entry that was purged.
    #[tokio::test]
    async fn reading_a_purged_entry_for_a_follower_is_no_error() {
        let store = new_store();
        let mut log = LogStore::new(store.clone(), Healer::new().0);
        let at = |index| Position { term: 1, index };
        let entries = [0, 1].map(|n| kv_vlog::Entry { at: at(n), time: 0, payload: kv_vlog::Payload::Blank });
        let (done, durable) = oneshot::channel();
        store.log().append(entries.into(), Box::new(move |result| drop(done.send(result)))).unwrap();
        durable.await.unwrap().unwrap();
        store.log().purge(at(0));
        assert!(log.limited_get_log_entries(0, 2).await.unwrap().is_empty());
        assert_eq!(log.limited_get_log_entries(1, 2).await.unwrap().len(), 1);
        store.close().unwrap();
    }

    /// Catches: a panic when a snapshot arrives after a restart, while committed entries still wait to be applied.
    #[tokio::test]
    async fn entries_that_were_committed_before_the_start_are_not_truncated() {
        let store = new_store();
        let at = |index| Position { term: 1, index };
        let entries = [0, 1, 2].map(|n| Entry { at: at(n), time: 0, payload: Payload::Blank });
        store.log().append(entries.to_vec(), Box::new(|_| {})).unwrap();
        store.log().set_committed(2);
        store.apply(&entries[0]).unwrap();
        let mut log = LogStore::new(store.clone(), Healer::new().0);
        let committed = log.read_committed().await.unwrap();
        assert_eq!(committed, Some(log_id(at(0))));
        log.truncate_after(committed).await.unwrap();
        assert_eq!(store.log().state().last, Some(at(1)));
        store.stop();
    }

    #[test]
    fn last_entry_of_each_term_is_returned() {
        let at = |term, index| Position { term, index };
        // Converts pairs of term and index.
        let ids = |ids: &[(u64, u64)]| ids.iter().map(|(t, i)| log_id(at(*t, *i))).collect::<Vec<_>>();
        assert_eq!(last_of_terms(&[at(2, 2), at(5, 4)], &log_id(at(5, 5))), ids(&[(2, 3), (5, 5)]));
        assert_eq!(
            last_of_terms(&[at(0, 0), at(2, 1), at(3, 8)], &log_id(at(3, 8))),
            ids(&[(0, 0), (2, 7), (3, 8)])
        );
        assert_eq!(last_of_terms(&[at(4, 7)], &log_id(at(4, 7))), ids(&[(4, 7)]));
    }
}
