//! Requests for the repair of damage, from all parts of a node that read. [`Repairer`](super::Repairer) carries them out.

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_lsm::{Store, StoreError, cold};
use kv_vfs::Patience;
use kv_vlog::{Entry, VlogError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::repairs";
/// Maximum number of queued requests. Further callers wait for a place.
pub(super) const REQUESTS_MAX: usize = 1_024;
/// Time between two attempts to read from object storage that fails.
pub(crate) const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which another member must send a damaged entry that is not applied yet. After it, the node stops.
const ENTRY_DEADLINE: Duration = Duration::from_secs(30);
/// Time between two attempts to get such an entry.
const ENTRY_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum number of rounds for one read of an export. Each round gets the read past one damaged value.
const EXPORT_ROUNDS_MAX: usize = 1_000;

/// Result of a round of repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Healing {
    /// The round has ended, and each value has its copy. Damage remains where the repair of a table or an entry has failed.
    Done,
    /// Values are lost: each member has answered that it lacks them, too.
    Lost,
    /// Values have no copy yet, but a member may have one: it does not answer, or one of its disks is absent.
    Unsure,
    /// The repair of a table waits for the end of a scan, or for disk space. Other members can answer meanwhile.
    Delayed,
    /// There is no other member to ask.
    Alone,
}

/// Request for a round of repairs that begins after it.
#[derive(Debug)]
pub(crate) struct RoundRequest {
    answer: oneshot::Sender<Healing>,
    /// The caller needs only the values up to this [serial](kv_lsm::DamagedValue::serial).
    pub(super) last_value: u64,
}

impl RoundRequest {
    pub(super) fn answer(self, healing: Healing) {
        _ = self.answer.send(healing);
    }
}

/// Requests of a [`Healer`].
pub(crate) struct RoundRequests {
    /// For damaged values and tables.
    pub(super) of_state: mpsc::Receiver<RoundRequest>,
    /// For damaged log entries. They must not wait for the repair of a table, which waits until entries are applied.
    pub(super) of_entries: mpsc::Receiver<RoundRequest>,
}

impl RoundRequests {
    /// Runs the start of Raft, and meanwhile declines the requests for entries: no member can be asked before its end.
    pub(crate) async fn declining_during<F: Future>(&mut self, start: F) -> F::Output {
        let mut start = pin!(start);
        loop {
            tokio::select! {
                biased;
                started = &mut start => return started,
                Some(request) = self.of_entries.recv() => request.answer(Healing::Alone),
            }
        }
    }
}

/// Access to the repairs of a node. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Healer {
    requests: mpsc::Sender<RoundRequest>,
    entry_requests: mpsc::Sender<RoundRequest>,
    /// Damage because of which Raft stops. openraft passes on only the text of an error.
    fatal_damage: Arc<OnceLock<String>>,
}

impl Healer {
    /// Returns the access, and the requests that it makes. Without the receiver, nothing is repaired.
    pub(crate) fn new() -> (Self, RoundRequests) {
        let (requests, of_state) = mpsc::channel(REQUESTS_MAX);
        let (entry_requests, of_entries) = mpsc::channel(REQUESTS_MAX);
        (
            Self { requests, entry_requests, fatal_damage: Arc::default() },
            RoundRequests { of_state, of_entries },
        )
    }

    /// Notes that this node cannot go on because of damage. Returns the error that stops Raft.
    pub(crate) fn give_up(&self, damage: impl ToString) -> io::Error {
        io::Error::other(self.fatal_damage.get_or_init(|| damage.to_string()).clone())
    }

    /// Returns the damage of [`Healer::give_up`].
    pub(crate) fn fatal_damage(&self) -> Option<&str> {
        self.fatal_damage.get().map(String::as_str)
    }

    /// Requests a round of repairs, and does not wait for it.
    pub(super) fn request_round(&self) {
        // If the queue is full, a round follows anyway.
        _ = self.requests.try_send(RoundRequest { answer: oneshot::channel().0, last_value: u64::MAX });
    }

    /// Waits for a round of repairs, which covers all damaged values and tables that reads have met before this call.
    pub(super) async fn round(&self) -> Healing {
        self.round_up_to(u64::MAX).await
    }

    /// [`Healer::round`] for a read, which goes on once its own values are fetched. Later copies could displace them.
    pub(super) async fn round_up_to(&self, last_value: u64) -> Healing {
        wait_for_round(&self.requests, last_value).await.unwrap_or(Healing::Unsure)
    }

    /// Waits for a round that fetches the damaged log entries which reads have met before this call.
    async fn round_of_entries(&self) -> Result<Healing, Elapsed> {
        let healing = timeout(ENTRY_DEADLINE, wait_for_round(&self.entry_requests, u64::MAX)).await?;
        Ok(healing.unwrap_or(Healing::Alone))
    }

    /// Runs `read` on a separate thread, which may wait for object storage. Repeats it after a round of repairs as
    /// long as it meets other damage than before. An export keeps its damaged tables, so only a new export gets past these.
    /// While the object storage fails, repeats it for `outage_max`.
    pub(crate) async fn read_export<E: Send + Sync + 'static, T: Send + 'static>(
        &self,
        export: &Arc<E>,
        outage_max: Duration,
        read: impl Fn(&E) -> Result<T, StoreError> + Clone + Send + 'static,
    ) -> Result<T, String> {
        let mut last_error = String::new();
        for _ in 0..EXPORT_ROUNDS_MAX {
            let attempt = || {
                let (export, read) = (export.clone(), read.clone());
                run_blocking(move || cold::waiting(Patience::Background, || read(&export)))
            };
            match through_outage(outage_max, attempt).await.map_err(|panic| panic.to_string())? {
                Ok(found) => return Ok(found),
                // No repair helps while the object storage fails.
                Err(error) if error.object_error().is_some() => {
                    tracing::warn!(target: LOG, %error, "cannot read cold values for a snapshot or a comparison");
                    return Err(error.public_text());
                }
                Err(error) if error.to_string() == last_error => break,
                Err(error) => last_error = error.to_string(),
            }
            self.round().await;
        }
        Err(last_error)
    }

    /// Reads entries from the disk as [`kv_vlog::Vlog::entries`] does, with copies in place of damaged ones. The outer
    /// error is a panic of the read.
    pub(crate) async fn read_entries(
        &self,
        store: &Arc<Store>,
        range: Range<u64>,
        bytes_max: u64,
        with_values: bool,
    ) -> io::Result<Result<Vec<Entry>, VlogError>> {
        let read = async |range: Range<u64>| {
            let log = store.log().clone();
            let read = run_blocking(move || log.entries(range, bytes_max, with_values)).await;
            read.map(|read| read.inspect_err(|error| store.note_log_damage(error))).map_err(io::Error::other)
        };
        match read(range.clone()).await? {
            Err(error) if error.is_lost() => _ = self.round_of_entries().await,
            read => return Ok(read),
        }
        // One by one, because the memory for copies may not be enough for all damaged entries of the range. A follower
        // gets one entry now, and the next request reads the others.
        let mut entries = Vec::new();
        for index in range.take(if with_values { 1 } else { usize::MAX }) {
            // An applied entry can be purged instead.
            let is_applied = store.applied().is_some_and(|applied| index <= applied.index);
            let until = Instant::now() + if is_applied { Duration::ZERO } else { ENTRY_DEADLINE };
            let mut found = read(index..index + 1).await?;
            while found.as_ref().is_err_and(VlogError::is_lost) {
                let healing = self.round_of_entries().await;
                found = read(index..index + 1).await?;
                if found.is_err() {
                    sleep(ENTRY_INTERVAL).await;
                }
                if healing == Ok(Healing::Alone) || Instant::now() >= until {
                    break;
                }
            }
            match found {
                Ok(found) if found.is_empty() => break,
                Ok(found) => entries.extend(found),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(entries))
    }
}

/// Returns `None` if the request is dropped, because the node is stopping.
async fn wait_for_round(requests: &mpsc::Sender<RoundRequest>, last_value: u64) -> Option<Healing> {
    let (answer, done) = oneshot::channel();
    _ = requests.send(RoundRequest { answer, last_value }).await;
    done.await.ok()
}

/// Repeats an attempt that fails because of the object storage, for at most `outage_max`.
async fn through_outage<T, E, F: Future<Output = Result<Result<T, StoreError>, E>>>(
    outage_max: Duration,
    mut attempt: impl FnMut() -> F,
) -> F::Output {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(Err(error)) if error.object_error().is_some() && began.elapsed() < outage_max => {}
            ended => return ended,
        }
        sleep(OUTAGE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use kv_lsm::{Environment, Options, StoreIdentity};
    use kv_vfs::{ObjectError, ObjectErrorKind, SystemClock, ThreadExecutor};
    use kv_vlog::{Compression, Op, OpValue, Payload, Position, StoredValue};

    use super::*;
    use crate::raft::RaftNode;
    use crate::raft::storage_tests::{disk_with_directory, single_node};

    fn entry(index: u64) -> Entry {
        let uncompressed = Compression { level: None, ..Compression::default() };
        let value = OpValue::Full(StoredValue::new(b"k", vec![index as u8 + 1; 5_000].into(), &uncompressed));
        let payload = Payload::Ops(vec![Op::Put { key: "k".into(), value }]);
        Entry { at: Position { term: 1, index }, time: 0, payload }
    }

    /// Returns a store with four entries that are not applied, two of them damaged on its disk; and the intact entries.
    fn store_with_damaged_entries() -> (Arc<Store>, Vec<Entry>) {
        let disk = disk_with_directory();
        let (vfs, clock) = (Arc::new(disk.clone()), Arc::new(SystemClock::default()));
        let environment = Environment { vfs, clock, executor: Arc::new(ThreadExecutor) };
        let identity = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 1 };
        let options = Options { tail_cache_bytes: 0, ..Options::default() };
        let store = Store::open(&environment, "/data".as_ref(), options, Some(identity)).unwrap();
        store.log().append((0..4).map(entry).collect(), Box::new(|_| {})).unwrap();
        store.log().wait_durable().unwrap();
        let expected = store.log().entries(0..4, u64::MAX, false).unwrap();
        let segment =
            disk.files().into_iter().find(|path| path.extension().is_some_and(|kind| kind == "seg"));
        let (segment, bytes) = segment.map(|path| (path.clone(), disk.read_file(&path).unwrap())).unwrap();
        for byte in [1, 3] {
            let offset = bytes.windows(100).position(|part| part == [byte; 100]).unwrap();
            disk.corrupt(&segment, offset as u64 + 50, 0xf0).unwrap();
        }
        (store, expected)
    }

    /// Catches: a start that waits a minute for a copy that cannot come, and then exits as if the data were intact.
    #[tokio::test(start_paused = true)]
    async fn start_reports_a_damaged_entry_at_once_and_as_damage() {
        let (store, _) = store_with_damaged_entries();
        let began = Instant::now();
        let config = single_node(Arc::new(SystemClock::default()));
        let error = RaftNode::start(&config, store.clone()).await.unwrap_err();
        assert!(error.downcast_ref().is_some_and(StoreError::is_damage), "{error}");
        assert!(began.elapsed() < ENTRY_DEADLINE);
        store.stop();
    }

    /// Catches: a node that stops because its disk has damaged an entry before it was applied; a copy that waits for the
    /// repair of a table, which waits for this entry.
    #[tokio::test(flavor = "multi_thread")]
    async fn damaged_entry_that_is_not_applied_is_replaced_by_a_copy() {
        let (store, expected) = store_with_damaged_entries();
        let (alone, _) = Healer::new();
        let alone = alone.read_entries(&store, 0..4, u64::MAX, false).await.unwrap();
        assert!(alone.is_err_and(|error| error.is_lost()));

        let ((healer, mut requests), log) = (Healer::new(), store.log().clone());
        tokio::spawn(async move {
            // No other round ever ends.
            let _unanswered = requests.of_state;
            while let Some(request) = requests.of_entries.recv().await {
                for lost in log.take_lost_entries() {
                    log.add_entry_copy(&lost, entry(lost.at.index + 1)).unwrap_err();
                    log.add_entry_copy(&lost, entry(lost.at.index)).unwrap();
                }
                request.answer(Healing::Done);
            }
        });
        assert_eq!(healer.read_entries(&store, 0..9, u64::MAX, false).await.unwrap().unwrap(), expected);
        store.stop();
    }

    /// Catches: a snapshot of terabytes that begins again after one failed request, or waits for ever.
    #[tokio::test(start_paused = true)]
    async fn a_read_outlasts_a_short_outage_only() {
        let outage_max = 10 * OUTAGE_INTERVAL;
        for (outage, succeeds) in [(outage_max, true), (outage_max + OUTAGE_INTERVAL, false)] {
            let began = Instant::now();
            let attempt = || async {
                let down = ObjectError {
                    kind: ObjectErrorKind::Unreachable,
                    request: "get".into(),
                    cause: "down".into(),
                };
                Ok::<_, ()>(if began.elapsed() < outage { Err(down.into()) } else { Ok(()) })
            };
            assert_eq!(through_outage(outage_max, attempt).await.unwrap().is_ok(), succeeds);
            assert_eq!(began.elapsed(), outage_max);
        }
    }
}
