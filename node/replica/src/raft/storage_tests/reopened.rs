//! Log and state machine with a power loss after each call that changes them, at the moment of the
//! acknowledgement. After the next open, everything that was acknowledged must be there.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::ops::{RangeBounds, RangeInclusive};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use kv_lsm::{Environment, Options, Store};
use kv_vfs::mem::Survival;
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor};
use kv_vlog::Entry;
use openraft::OptionalSend;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftStateMachine,
};
use openraft::type_config::TypeConfigExt as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{IDENTITY, dir, disk_with_directory};
use crate::healing::requests::Healer;
use crate::raft::storage::{LogStore, SnapshotData, StateMachine};
use crate::raft::types::{RaftEntry, RaftLogId, RaftVote, StoredRaftMembership, TypeConfig, to_vlog_entry};

/// Node that is opened again after each power loss. Clones share it.
#[derive(Clone)]
pub(super) struct ReopenedNode(Arc<Mutex<State>>);

struct State {
    disk: MemVfs,
    executor: SteppedExecutor,
    store: Arc<Store>,
    /// All applied entries. After each open, the missing ones are applied again, as openraft does after a
    /// restart.
    applied: Vec<Entry>,
    /// Number of power losses.
    losses: u64,
}

impl Drop for State {
    fn drop(&mut self) {
        self.store.stop();
    }
}

/// Waits for an acknowledgement, and keeps the disk that a power loss at that moment leaves.
struct Acknowledgement {
    receiver: oneshot::Receiver<io::Result<()>>,
    result: Option<io::Result<()>>,
    surviving_disk: Option<MemVfs>,
}

impl Acknowledgement {
    /// Once the acknowledgement has arrived, keeps the disk that `lose_power` returns.
    fn poll(&mut self, lose_power: impl FnOnce() -> MemVfs) {
        if self.result.is_none() {
            self.result = self.receiver.try_recv().ok();
        }
        if self.result.is_some() && self.surviving_disk.is_none() {
            self.surviving_disk = Some(lose_power());
        }
    }
}

/// Returns the model of the power loss with this number: all models in turn. In all of them, synced data
/// survives.
fn survival(number: u64) -> Survival {
    let seed = number;
    match number % 6 {
        0 => Survival::Synced,
        1 => Survival::Torn { sector: 512, seed },
        2 => Survival::Subset { seed },
        3 => Survival::NamesLost { seed },
        4 => Survival::NamesSubset { seed },
        _ => Survival::Everything,
    }
}

fn open(disk: &MemVfs) -> (SteppedExecutor, Arc<Store>) {
    let clock = Arc::new(ManualClock::default());
    let executor = SteppedExecutor::new(clock.clone());
    let environment =
        Environment { vfs: Arc::new(disk.clone()), clock, executor: Arc::new(executor.clone()) };
    let opened = Store::open(&environment, dir(), Options::default(), Some(IDENTITY));
    (executor, opened.unwrap_or_else(|error| panic!("does not open: {error}")))
}

impl ReopenedNode {
    pub(super) fn new() -> Self {
        let disk = disk_with_directory();
        let (executor, store) = open(&disk);
        Self(Arc::new(Mutex::new(State { disk, executor, store, applied: Vec::new(), losses: 0 })))
    }

    fn store(&self) -> Arc<Store> {
        self.0.lock().store.clone()
    }

    fn log(&self) -> LogStore {
        LogStore::new(self.store(), Healer::new().0)
    }

    fn machine(&self) -> StateMachine {
        StateMachine::new(self.store(), Healer::new().0).0
    }

    /// Runs `call`. The log's writer only works while `call` waits.
    async fn drive<T>(&self, call: impl Future<Output = T> + Send) -> T {
        let mut call = pin!(call);
        loop {
            if let Poll::Ready(done) = futures::poll!(call.as_mut()) {
                return done;
            }
            let executor = self.0.lock().executor.clone();
            executor.run_until_idle();
        }
    }

    /// Returns the disk, the executor of its store, and the model of the next power loss.
    fn next_loss(&self) -> (MemVfs, SteppedExecutor, Survival) {
        let mut state = self.0.lock();
        state.losses += 1;
        (state.disk.clone(), state.executor.clone(), survival(state.losses))
    }

    /// Opens the store again, on the disk that a power loss has left.
    fn reopen_on(&self, surviving_disk: MemVfs) {
        let mut state = self.0.lock();
        state.store.stop();
        (state.executor, state.store) = open(&surviving_disk);
        state.disk = surviving_disk;
        let recovered = state.store.applied();
        for entry in &state.applied {
            if recovered.is_none_or(|at| entry.at.index > at.index) {
                state.store.apply(entry).unwrap();
            }
        }
    }

    /// Runs `call`, and loses power as soon as it returns, which is the acknowledgement.
    async fn lose_power_after<T>(&self, call: impl Future<Output = io::Result<T>> + Send) -> io::Result<T> {
        let done = self.drive(call).await?;
        let (disk, _, survival) = self.next_loss();
        self.reopen_on(disk.crash_clone(&survival));
        Ok(done)
    }

    /// Applies and flushes the entries up to this one, as a node does before it purges them.
    async fn flush_up_to(&self, upto: &RaftLogId) -> io::Result<()> {
        let next = self.store().applied().map_or(0, |at| at.index + 1);
        let mut log = self.log();
        log.save_committed(Some(*upto)).await?;
        let entries = log.try_get_log_entries(next..=upto.index()).await?;
        let entries = futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        self.clone().apply(entries).await?;
        self.store().flush().map_err(io::Error::other)
    }
}

impl RaftLogReader<TypeConfig> for ReopenedNode {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.log().try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        self.log().limited_get_log_entries(start, end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        self.log().read_vote().await
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<RaftLogId>) -> io::Result<Vec<RaftLogId>> {
        self.log().get_key_log_ids(range).await
    }
}

impl RaftLogStorage<TypeConfig> for ReopenedNode {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.log().get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let mut log = self.log();
        self.lose_power_after(log.save_vote(vote)).await
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.log().save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        self.log().read_committed().await
    }

    /// The power loss happens before the first disk operation after the acknowledgement, or at the end of the
    /// call.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (tell, receiver) = TypeConfig::oneshot();
        let watched = Arc::new(Mutex::new(Acknowledgement { receiver, result: None, surviving_disk: None }));
        let (disk, executor, survival) = self.next_loss();
        let watching = watched.clone();
        disk.before_each(move |disk| watching.lock().poll(|| disk.crash_clone(&survival)));
        self.log().append(entries, IOFlushed::signal(tell)).await?;
        executor.run_until_idle();
        disk.unwatch();
        let (result, surviving_disk) = {
            let mut watched = watched.lock();
            watched.poll(|| disk.crash_clone(&survival));
            watched.result.take().zip(watched.surviving_disk.take()).expect("never acknowledged")
        };
        self.reopen_on(surviving_disk);
        callback.io_completed(result);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let mut log = self.log();
        self.lose_power_after(log.truncate_after(last)).await
    }

    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        self.flush_up_to(&upto).await?;
        let (mut log, store) = (self.log(), self.store());
        let purged = async {
            log.purge(upto).await?;
            log.pending_purge.run(&store).await
        };
        self.lose_power_after(purged).await
    }
}

impl RaftStateMachine<TypeConfig> for ReopenedNode {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = StateMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredRaftMembership)> {
        self.machine().applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let node = self.clone();
        // Some tests apply an entry after its purge, which has applied it already.
        let next = self.store().applied().map_or(0, |at| at.index + 1);
        let entries = entries.try_filter(move |(entry, _)| std::future::ready(entry.log_id.index() >= next));
        let recorded = entries.map(move |item| {
            let (entry, responder) = item?;
            node.0.lock().applied.push(to_vlog_entry(entry.clone())?);
            Ok((entry, responder))
        });
        let mut machine = self.machine();
        self.lose_power_after(machine.apply(recorded)).await
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.machine()
    }

    /// Copies the snapshot record by record, as if a peer had sent it, and installs it.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let SnapshotData::Sent(export) = snapshot else { panic!("expected a snapshot of this node") };
        let mut received = self.store().begin_import().unwrap();
        for record in export.page(None, usize::MAX).unwrap() {
            received.add(record).unwrap();
        }
        let mut machine = self.machine();
        let received = SnapshotData::Received(Box::new(received), export.time());
        self.lose_power_after(machine.install_snapshot(meta, received)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotData>>> {
        self.machine().get_current_snapshot().await
    }
}
