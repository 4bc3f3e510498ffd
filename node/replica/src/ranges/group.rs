//! The group of this node: reads its record, and changes it through the log.

use std::any::type_name_of_val;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::blocking::run_blocking_as;
use kv_api::cause::texts::{self, GROUP_REPLACED};
use kv_api::erased::{AnyValue, TypedFuture, erase};
use kv_api::members::BootstrapId;
use kv_api::ranges::{FIRST_GROUP, GroupId, MappedGroup, StoreMap};
use kv_api::{Cause, KvError, Reason};
use kv_lsm::{EntryEffect, Fork, Ownership, ScanRange, Store, StoreError, WriteOutcome};
use kv_vfs::Patience;
use kv_vlog::{Entry, Op};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::commands::group_in;
use super::record::GroupRecord;
use super::state::GroupState;
use crate::disk::DiskGuard;
use crate::healing::reads::HealedRead;
use crate::raft::RaftNode;

const LOG: &str = "kvnode::ranges::group";

type ErasedRead = Arc<dyn Fn(&Arc<Store>) -> Result<AnyValue, StoreError> + Send + Sync>;

/// Time after which a job looks again whether this node leads: with ranges, and without.
const JOB_INTERVALS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));

/// Access to the own group.
pub(super) struct OwnGroup {
    raft: RaftNode,
    /// The last decoded state.
    decoded: Mutex<Option<Arc<GroupState>>>,
    /// Sequence number with which this directory has last begun as a copy of another one.
    forked_at: u64,
    /// Time from which the node must ask the other groups whether this one is replaced.
    awake_until: Mutex<Instant>,
    /// Version of settings by which it is; 0: none are known.
    replaced_in: AtomicU64,
    /// Held during a change of the record, so that the changes of this node do not refuse each other.
    changing: tokio::sync::Mutex<()>,
    changed: Notify,
    /// Time of the last progress of a move, and the bytes that it has sent.
    progress: Mutex<(Instant, u64)>,
}

pub(super) fn no_ranges() -> KvError {
    let text = "this store has no ranges: begin with `kvadmin group add` or `kvadmin range allow`";
    KvError::Invalid(kv_api::Reason::new(kv_api::Cause::NoRanges, text))
}

/// Returns the error after which a caller repeats its request at once.
pub(super) fn again() -> KvError {
    KvError::Busy { retry_after_ms: 1 }
}

impl OwnGroup {
    pub(super) fn new(raft: RaftNode) -> Self {
        let store = raft.core().store();
        let forks = Ownership::of(store).and_then(|_| store.scan(ScanRange::prefix(Fork::KEY_PREFIX)).ok());
        let forked_at =
            forks.into_iter().flatten().map_while(Result::ok).map(|fork| fork.revision).max().unwrap_or(0);
        let (decoded, replaced_in, changing, changed) = Default::default();
        let (awake_until, progress) = (Mutex::new(Instant::now()), Mutex::new((Instant::now(), 0)));
        Self { raft, decoded, forked_at, awake_until, replaced_in, changing, changed, progress }
    }

    pub(super) fn raft(&self) -> &RaftNode {
        &self.raft
    }

    pub(super) fn store(&self) -> &Arc<Store> {
        self.raft.core().store()
    }

    pub(super) fn disk(&self) -> &DiskGuard {
        &self.raft.core().peers().disk
    }

    /// Returns the state as of the last applied entry, or the one being applied; `None`: the store has no ranges.
    #[inline]
    pub(super) fn state(&self) -> Option<Arc<GroupState>> {
        let ownership = Ownership::of(self.store())?;
        let mut decoded = self.decoded.lock();
        decoded.take_if(|state| !std::ptr::eq(state.ownership(), &*ownership));
        Some(decoded.get_or_insert_with(|| Arc::new(GroupState::of(ownership))).clone())
    }

    /// Returns the number of this group. A cluster without ranges counts as the first one.
    pub(super) fn id(&self) -> GroupId {
        self.state().map_or(FIRST_GROUP, |state| state.record().group)
    }

    /// Returns the addresses and the identity of a group.
    pub(super) fn place_of(&self, group: GroupId) -> Result<MappedGroup, KvError> {
        match self.state() {
            Some(state) => group_in(&self.map(&state), group).cloned(),
            None => Ok(self.place()),
        }
    }

    /// Returns false after the start of the process, and after it has stood still.
    pub(super) fn is_awake(&self) -> bool {
        Instant::now() < *self.awake_until.lock()
    }

    pub(super) fn stay_awake(&self, time: Duration) {
        *self.awake_until.lock() = Instant::now() + time;
    }

    /// Makes this node refuse all keys until its record has the settings of this version, which then decide.
    pub(super) fn note_replacement(&self, version: u64) {
        if self.replaced_in.fetch_max(version, SeqCst) == 0 {
            tracing::error!(target: LOG, "{GROUP_REPLACED}");
        }
    }

    pub(super) fn is_replaced(&self, state: &GroupState) -> bool {
        let record = state.record();
        self.replaced_in.load(SeqCst) > record.map.settings.version || record.is_replaced_in(&record.map)
    }

    /// Returns true if the record was written for this cluster, and not restored into it.
    pub(super) fn is_original(&self, state: &GroupState) -> bool {
        self.forked_at < state.ownership().seq() && state.record().cluster.may_be(self.raft.cluster())
    }

    /// Returns an error if this cluster is a copy of the group, or is replaced. Others may own its keys by now.
    pub(super) fn check_attached(&self, state: &GroupState) -> Result<(), KvError> {
        if self.is_replaced(state) {
            return Err(texts::replaced_group());
        }
        let GroupRecord { group, map, .. } = state.record();
        let is_alone = *group == FIRST_GROUP && map.settings.groups.len() == 1;
        if is_alone || self.is_original(state) {
            return Ok(());
        }
        Err(if state.record().is_emptied() {
            texts::emptied_group(*group)
        } else {
            texts::restored_group(*group)
        })
    }

    /// Refuses a move to a group of a lower cluster version, whose members may not read what this group stores.
    pub(super) async fn check_target_version(&self, target: GroupId, theirs: u32) -> Result<(), KvError> {
        let own = self.raft.cluster_version().current().await?;
        if theirs >= own {
            return Ok(());
        }
        Err(KvError::Failed(Reason::new(
            Cause::FeatureOff,
            format!(
                "group {target} has cluster version {theirs}, and these keys need {own}: upgrade all of its nodes first"
            ),
        )))
    }

    /// Returns the present identity and addresses of this cluster.
    pub(super) fn place(&self) -> MappedGroup {
        let (mut members, present) = (self.raft.members(), self.raft.core().address());
        // Just after all nodes have moved, the membership has only addresses at which none answers.
        if let Some(own) =
            members.iter_mut().find(|member| member.id == self.raft.id() && !present.is_empty())
        {
            own.addr = present;
        }
        let addresses = members.into_iter().map(|member| member.addr).collect();
        MappedGroup { cluster: self.raft.cluster(), addresses, is_draining: false }
    }

    /// Returns the map, with the present place of this group.
    pub(super) fn map(&self, state: &GroupState) -> StoreMap {
        let mut map = state.record().map.clone();
        if let Some(own) = map.settings.groups.get_mut(&state.record().group) {
            *own = MappedGroup { is_draining: own.is_draining, ..self.place() };
        }
        map
    }

    /// Returns all groups but the first one.
    pub(super) fn other_groups(&self) -> BTreeMap<GroupId, MappedGroup> {
        let mut groups =
            self.state().map(|state| state.record().map.settings.groups.clone()).unwrap_or_default();
        groups.remove(&FIRST_GROUP);
        groups
    }

    /// Returns the newest state, if this node leads.
    pub(super) async fn newest(&self) -> Result<Option<Arc<GroupState>>, KvError> {
        self.raft.log_time().await?;
        self.raft.read_barrier().await?;
        Ok(self.state())
    }

    /// Returns the newest state, if this node leads an attached group.
    pub(super) async fn leading(&self) -> Result<Arc<GroupState>, KvError> {
        let state = self.newest().await?.ok_or_else(no_ranges)?;
        self.check_attached(&state).map(|()| state)
    }

    /// Waits briefly, and then until this node leads an attached group. The state may be outdated.
    pub(super) async fn next_turn(&self) -> Arc<GroupState> {
        loop {
            let interval = if self.state().is_some() { JOB_INTERVALS.0 } else { JOB_INTERVALS.1 };
            let _ = timeout(interval, self.changed.notified()).await;
            match self.state() {
                Some(state) if self.raft.is_leader() && self.check_attached(&state).is_ok() => return state,
                _ => self.note_progress(0),
            }
        }
    }

    /// Changes the record, and returns the new one. Writes nothing if it stays the same.
    pub(super) async fn update(
        &self,
        change: impl FnOnce(&mut GroupRecord, &GroupState) -> Result<(), KvError>,
    ) -> Result<GroupRecord, KvError> {
        let _changing = self.changing.lock().await;
        let state = self.leading().await?;
        let mut record = state.record().clone();
        change(&mut record, &state)?;
        if record != *state.record() {
            self.replace(Some(&state), &record, Vec::new()).await?;
        }
        Ok(record)
    }

    /// Writes the first record. `conditions` must hold. A record without a cluster is for this one.
    pub(super) async fn found(
        &self,
        record: impl FnOnce(MappedGroup) -> GroupRecord,
        conditions: Vec<Op>,
    ) -> Result<(), KvError> {
        // A cluster gets its identity with its first entry, which the gate writes.
        self.raft.cluster_version().gate().await?;
        let mut record = record(self.place());
        if record.cluster == BootstrapId::default() {
            record.cluster = self.raft.cluster();
        }
        self.replace(None, &record, conditions).await
    }

    /// Writes a record and further operations, unless the state has changed since `before`.
    pub(super) async fn replace(
        &self,
        before: Option<&GroupState>,
        record: &GroupRecord,
        more: Vec<Op>,
    ) -> Result<(), KvError> {
        let ops = GroupState::change(before, record)?.into_iter().chain(more).collect();
        let WriteOutcome::Done { .. } = self.write(ops).await?.outcome() else { return Err(again()) };
        match before.map(|state| &state.record().moving) {
            Some(moving) if *moving == record.moving => {}
            Some(Some(_)) => self.note_progress(0),
            _ => *self.progress.lock() = (Instant::now(), 0),
        }
        self.changed.notify_waiters();
        Ok(())
    }

    /// Writes an entry. A disk that is too full for puts takes it, because a move may be what makes space.
    pub(super) async fn write(&self, ops: Vec<Op>) -> Result<EntryEffect, KvError> {
        self.disk().admit_write(self.store(), Entry::log_bytes_of(&ops)).await?;
        self.raft.write(ops).await
    }

    /// Runs a read on a thread that may wait for object storage. Runs it again after the repair of damage.
    pub(super) fn read<T: Send + 'static>(
        &self,
        read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> TypedFuture<'_, T, KvError> {
        TypedFuture::new(self.read_erased(type_name_of_val(&read), Arc::new(move |store| erase(read(store)))))
    }

    /// `name`: see [`run_blocking_as`].
    #[inline(never)]
    fn read_erased(&self, name: &'static str, read: ErasedRead) -> BoxFuture<'_, Result<AnyValue, KvError>> {
        Box::pin(async move {
            let mut healed = HealedRead::default();
            loop {
                let (store, read) = (self.store().clone(), read.clone());
                let result = run_blocking_as(name, move || {
                    kv_lsm::cold::waiting(Patience::Background, || read(&store))
                        .map_err(StoreError::lost_as_damage)
                })
                .await;
                match result.map_err(|error| KvError::unavailable(error.to_string()))? {
                    Ok(found) => return Ok(found),
                    Err(damage) if damage.is_damage() && healed.check(self.store(), &damage).is_ok() => {
                        healed.note_round(self.raft.heal().await);
                    }
                    Err(error) => return Err(KvError::unavailable(error.public_text())),
                }
            }
        })
    }

    pub(super) fn note_progress(&self, sent_bytes: u64) {
        let mut progress = self.progress.lock();
        *progress = (Instant::now(), progress.1 + sent_bytes);
    }

    /// Returns the time since the last progress of a move, and the bytes that it has sent.
    pub(super) fn progress(&self) -> (Duration, u64) {
        let (at, bytes) = *self.progress.lock();
        (at.elapsed(), bytes)
    }
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;
