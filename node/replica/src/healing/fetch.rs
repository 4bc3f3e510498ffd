//! Fetches many lost values from other members at once, and sends them to such a member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use kv_api::blocking::run_blocking;
use kv_api::erased::join_all;
use kv_lsm::heal::FetchOutcome;
use kv_lsm::{DamagedValue, ExportRecord, StoreError};
use kv_vlog::index_of;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::losses::has_absent_disk;
use super::{ANSWER_DEADLINE, FAILED_TIME_MAX};
use crate::members::state::Members;
use crate::raft::Core;
use crate::raft::peer::wire::{SentValue, SentValues, WantedValues};
use crate::raft::peer::{CallError, PeerConnection, peer_call};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::healing";
/// Number of calls `values` that run at the same time.
const PAGES_MAX: usize = 4;
/// Approximate maximum length of the values of one [`ValueFetcher::fetch`], in bytes.
pub(super) const BATCH_BYTES_MAX: u64 = PAGES_MAX as u64 * WantedValues::BYTES_MAX;
/// Time without a fetch after which new connections are opened. The member may have restarted unnoticed.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// Time for which a member is asked last after a failed or slow call.
const SUSPECT_FOR: Duration = Duration::from_secs(10);

/// Takes a record that a member has sent. If it fails, the next member is asked. It may wait for the disk.
pub(super) type ValueSink = Arc<dyn Fn(&DamagedValue, ExportRecord) -> Result<(), StoreError> + Send + Sync>;

/// Answers the call `values`.
pub(crate) async fn send_values(
    core: &Core,
    WantedValues(names): WantedValues,
) -> Result<SentValues, String> {
    let entries = Vec::from_iter(names.iter().map(|(_, revision)| index_of(*revision)));
    let waited = core.wait_applied(entries.iter().copied().max().unwrap_or_default()).await;
    let store = core.store().clone();
    let applied = store.applied().map_or(0, |at| at.index);
    // A node that lags sends what it has. It may lag because the leader lacks these values.
    if entries.iter().all(|entry| *entry > applied) {
        waited.map_err(|error| error.to_string())?;
    }
    let was_disk_absent = has_absent_disk(&store);
    let found = run_blocking(move || store.export().versions(&names, WantedValues::BYTES_MAX)).await;
    let is_disk_absent = was_disk_absent || has_absent_disk(core.store());
    let answer = |(found, entry): (Result<Option<ExportRecord>, StoreError>, u64)| match found {
        Ok(Some(record)) => SentValue::Record(record.into()),
        Ok(None) if entry <= applied && is_disk_absent => SentValue::DiskAbsent,
        Ok(None) if entry <= applied => SentValue::Lacking,
        Ok(None) | Err(_) => SentValue::Unreadable,
    };
    Ok(SentValues(found.map_err(|panic| panic.to_string())?.into_iter().zip(entries).map(answer).collect()))
}

async fn ask_for(member: &PeerConnection, wanted: WantedValues) -> Result<SentValues, CallError> {
    member.call_while_moving(ANSWER_DEADLINE, peer_call!(values(wanted))).await
}

/// Asks a member for one value. `None` proves no loss: the member may only be unable to read the value now.
pub(super) async fn copy_from(
    member: &PeerConnection,
    key: Bytes,
    revision: u64,
) -> Result<Option<ExportRecord>, CallError> {
    let SentValues(sent) = ask_for(member, WantedValues(vec![(key, revision)])).await?;
    let Some(SentValue::Record(record)) = sent.into_iter().next() else { return Ok(None) };
    Ok(record.unpack().ok())
}

/// Removes the first values: at most `count_max`, and `bytes_max` bytes, but at least one.
fn take_first(values: &mut Vec<DamagedValue>, count_max: usize, bytes_max: u64) -> Vec<DamagedValue> {
    let mut bytes = 0;
    let fitting = values.iter().take(count_max).take_while(|value| {
        bytes += value.record_bytes();
        bytes <= bytes_max
    });
    let count = fitting.count().max(1).min(values.len());
    values.drain(..count).collect()
}

/// Removes the values for one [`ValueFetcher::fetch`], from the first `count_max`.
pub(super) fn take_batch(values: &mut Vec<DamagedValue>, count_max: usize) -> Vec<DamagedValue> {
    take_first(values, count_max.min(PAGES_MAX * WantedValues::COUNT_MAX), BATCH_BYTES_MAX)
}

/// Result of a fetch.
#[derive(Default)]
pub(super) struct FetchedValues {
    /// Values that the sink has not got.
    pub lacking: Vec<DamagedValue>,
    /// True if a member has not said whether it has one of these.
    pub is_unsure: bool,
    /// Members that have not ruled out that they have one of these.
    doubted: BTreeSet<u64>,
    /// True if any member has answered.
    pub is_answered: bool,
    /// Length of the records that have arrived, in bytes.
    pub bytes: u64,
    /// Last error of the sink.
    pub refusal: Option<String>,
}

impl FetchedValues {
    pub(super) fn outcome(&self) -> FetchOutcome {
        if self.is_unsure { FetchOutcome::Unanswered } else { FetchOutcome::Answered }
    }
}

/// Values of one call, while members are asked for them.
struct Page<'a> {
    /// Values that the sink has not got, by their positions; each with true if a member has not answered for it.
    open: Mutex<BTreeMap<usize, (DamagedValue, bool)>>,
    sink: &'a ValueSink,
    result: &'a Mutex<FetchedValues>,
}

/// A member to ask.
struct Source {
    id: u64,
    /// Not the connection for votes, which must not wait for long values. `None`: the member is down.
    connection: Option<PeerConnection>,
}

/// Connections to the other members for lost values.
pub(super) struct ValueFetcher {
    core: Arc<Core>,
    members: Arc<Members>,
    /// End of the last fetch, and its connections.
    connections: Mutex<(Instant, BTreeMap<u64, PeerConnection>)>,
    /// Time of the last failed or slow call to each member.
    suspects: Mutex<BTreeMap<u64, Instant>>,
    /// Number of pages so far. Members get them in turn.
    pages: AtomicUsize,
}

impl ValueFetcher {
    pub(super) fn new(core: Arc<Core>, members: Arc<Members>) -> Self {
        let connections = Mutex::new((Instant::now(), BTreeMap::new()));
        Self { core, members, connections, suspects: Mutex::default(), pages: AtomicUsize::new(0) }
    }

    /// Passes these values to the sink. Each is asked of one member after the other. After `patience` without an answer, the
    /// next member is asked, too, so that a value may arrive twice.
    pub(super) fn fetch<'a>(
        &'a self,
        mut values: Vec<DamagedValue>,
        patience: Option<Duration>,
        sink: &'a ValueSink,
    ) -> BoxFuture<'a, FetchedValues> {
        Box::pin(async move {
            self.drop_idle_connections();
            let result = Mutex::default();
            let mut pages = Vec::new();
            while !values.is_empty() {
                let page = take_first(&mut values, WantedValues::COUNT_MAX, WantedValues::BYTES_MAX);
                let open = Mutex::new(page.into_iter().map(|value| (value, false)).enumerate().collect());
                pages.push(self.fetch_page(Page { open, sink, result: &result }, patience));
            }
            join_all(pages).await;
            self.connections.lock().0 = Instant::now();
            result.into_inner()
        })
    }

    /// Returns true if no member has this value, which a fetch has left lacking. `since`: the start of its first fetch.
    pub(super) fn is_lost(&self, fetched: &FetchedValues, value: &DamagedValue, since: Instant) -> bool {
        // A new member gives no answer for it, and cannot catch up until the value is mended.
        let has_never_had_it = |id: &u64| self.members.lacked_entry(*id, index_of(value.revision), since);
        fetched.refusal.is_none() && fetched.doubted.iter().all(has_never_had_it)
    }

    fn drop_idle_connections(&self) {
        let (used, connections) = &mut *self.connections.lock();
        if used.elapsed() >= IDLE_MAX {
            connections.clear();
        }
    }

    /// Returns the members in the order in which the next page asks them.
    fn sources(&self) -> Vec<Source> {
        let mut ids = Vec::from_iter(self.core.others());
        let first = self.pages.fetch_add(1, Relaxed).checked_rem(ids.len()).unwrap_or(0);
        ids.rotate_left(first);
        let mut suspects = self.suspects.lock();
        suspects.retain(|_, at| at.elapsed() < SUSPECT_FOR);
        let is_silent = |id: u64| self.members.durable_next(id).is_none();
        ids.sort_by_cached_key(|id| (is_silent(*id), suspects.contains_key(id)));
        // Each page would wait for the timeout of a member that is down. If all are, no other one is delayed.
        let is_any_up = ids.first().is_some_and(|id| !is_silent(*id));
        let (_, connections) = &mut *self.connections.lock();
        let source = |id: u64| {
            let is_down = is_any_up && is_silent(id) && suspects.contains_key(&id);
            let connection = connections.entry(id).or_insert_with(|| self.core.peers().separate(id));
            Source { id, connection: (!is_down).then(|| connection.clone()) }
        };
        ids.into_iter().map(source).collect()
    }

    async fn fetch_page(&self, page: Page<'_>, patience: Option<Duration>) {
        let mut sources = self.sources().into_iter();
        let mut asking = FuturesUnordered::new();
        while !page.open.lock().is_empty() {
            let next = sources.next();
            let asked = next.as_ref().map(|source| source.id);
            asking.extend(next.map(|source| self.ask_member(source, &page)));
            let ended = match patience.zip(asked) {
                Some((patience, id)) => timeout(patience, asking.next()).await.unwrap_or_else(|_| {
                    self.suspects.lock().insert(id, Instant::now());
                    Some(())
                }),
                None => asking.next().await,
            };
            if ended.is_none() {
                break;
            }
        }
        drop(asking);
        let mut result = page.result.lock();
        for (value, is_unsure) in page.open.into_inner().into_values() {
            result.lacking.push(value);
            result.is_unsure |= is_unsure;
        }
    }

    /// Asks one member for each open value once.
    async fn ask_member(&self, Source { id, connection }: Source, page: &Page<'_>) {
        let mut next = 0;
        loop {
            let open = page.open_from(next);
            let Some(connection) = connection.as_ref().filter(|_| !open.is_empty()) else { break };
            let began = Instant::now();
            let names = open.iter().map(|(_, value)| (value.owner.clone(), value.revision));
            match ask_for(connection, WantedValues(names.collect())).await {
                Ok(SentValues(sent)) if !sent.is_empty() => {
                    // A member that lags, or whose storage hangs, would delay each further call as long.
                    let is_stuck = began.elapsed() >= FAILED_TIME_MAX
                        && sent.iter().all(|value| matches!(value, SentValue::Unreadable));
                    let answered = Vec::from_iter(open.into_iter().zip(sent));
                    next = answered.last().map_or(next, |((position, _), _)| position + 1);
                    page.take(id, answered).await;
                    if is_stuck {
                        self.suspects.lock().insert(id, Instant::now());
                        break;
                    }
                }
                failed => {
                    let error = failed.err().map(|error| error.to_string());
                    tracing::debug!(target: LOG, error, id, "a member has sent no copy of damaged data");
                    self.suspects.lock().insert(id, Instant::now());
                    break;
                }
            }
        }
        let mut has_unanswered = false;
        for (_, (_, is_unsure)) in page.open.lock().range_mut(next..) {
            *is_unsure = true;
            has_unanswered = true;
        }
        page.result.lock().doubted.extend(has_unanswered.then_some(id));
    }
}

impl Page<'_> {
    fn open_from(&self, first: usize) -> Vec<(usize, DamagedValue)> {
        self.open.lock().range(first..).map(|(position, (value, _))| (*position, value.clone())).collect()
    }

    /// Passes the records in the answer of a member to the sink.
    async fn take(&self, member: u64, answered: Vec<((usize, DamagedValue), SentValue)>) {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut is_doubted = false;
        for ((position, value), sent) in answered {
            match sent {
                SentValue::Lacking => {}
                SentValue::DiskAbsent => is_doubted = true,
                SentValue::Unreadable => {
                    is_doubted = true;
                    _ = self.open.lock().entry(position).and_modify(|open| open.1 = true)
                }
                SentValue::Record(record) => match record.unpack() {
                    Ok(record) => {
                        bytes += record.bytes() as u64;
                        records.push((position, value, record));
                    }
                    Err(_) => is_doubted = true,
                },
            }
        }
        let sink = self.sink.clone();
        let pass =
            move || Vec::from_iter(records.into_iter().map(|(at, value, record)| (at, sink(&value, record))));
        let taken = run_blocking(pass).await.unwrap_or_default();
        let mut result = self.result.lock();
        result.is_answered = true;
        result.doubted.extend(is_doubted.then_some(member));
        result.bytes += bytes;
        for (position, taken) in taken {
            match taken {
                Ok(()) => _ = self.open.lock().remove(&position),
                Err(error) => result.refusal = Some(error.to_string()),
            }
        }
    }
}
