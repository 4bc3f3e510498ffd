//! Combines short calls that a program makes at the same time: reads into one request, and writes into one batch, which
//! the node stores as one log entry. That costs the client and the node much less than one request for each call.

use std::{
    mem::discriminant,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use kv_api::{
    combining::Combiner,
    kv::{GetReply, GetRequest, KvRequest, KvResponse, MultiGetRequest, Revision, ShortRead, WriteReply},
    limits::MULTI_GET_MAX,
    once::{AtomicWrite, KeyChange},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    Error,
    error::{ABORTED, AttemptFailure},
    group::connection::{CallCounter, KvRpc, NodeConnection},
};

/// Maximum length of a small value. Calls that send or receive more bytes use bulk connections.
pub(crate) const SMALL_BYTES: u64 = 64 << 10;
/// Number of reads that get requests of their own after a node could not answer many reads of a common request: the
/// next values are probably also long, or not in memory.
const SINGLE_READS: u32 = 64;
/// Maximum number of writes in a common batch.
const WRITES_MAX: usize = 128;

/// Short reads from one node.
pub(crate) struct ShortReads {
    combiner: Combiner<Read, Result<ShortRead, AttemptFailure>>,
    /// Number of the next reads that get requests of their own.
    single_reads: Arc<AtomicU32>,
}

struct Read {
    request: GetRequest,
    until: Instant,
}

impl Default for ShortReads {
    fn default() -> Self {
        Self { combiner: Combiner::of_ready_tasks(), single_reads: Arc::default() }
    }
}

impl ShortReads {
    /// Reads a value together with others. Returns `None` if the read needs a request of its own.
    pub(crate) async fn read(
        &self,
        connection: &Arc<NodeConnection<KvRpc>>,
        request: &GetRequest,
        until: Instant,
    ) -> Result<Option<Option<GetReply>>, AttemptFailure> {
        let one_less = |reads: u32| reads.checked_sub(1);
        if self.single_reads.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_ok() {
            return Ok(None);
        }
        let prepare = || {
            let (connection, single_reads) = (Arc::clone(connection), Arc::clone(&self.single_reads));
            move |reads| async move { read_together(&connection, &single_reads, reads).await }
        };
        let read = Read { request: request.clone(), until };
        let Ok(answer) = timeout_at(until, self.combiner.join(read, fits, prepare)).await else {
            // The common request may have been sent.
            return Err(AttemptFailure::Late { sent: true });
        };
        Ok(match answer {
            Some(Ok(ShortRead::Found(reply))) => {
                // A copy, because a slice would keep all values of the reply in memory.
                Some(Some(GetReply { value: Bytes::copy_from_slice(&reply.value), ..reply }))
            }
            Some(Ok(ShortRead::Missing)) => Some(None),
            Some(Ok(ShortRead::NotRead)) => None,
            Some(Err(failure)) => return Err(failure),
            None => return Err(AttemptFailure::Lost(ABORTED.into())),
        })
    }
}

/// Returns true if a read can be in the same request as others.
fn fits(others: &[Read], own: &Read) -> bool {
    let key_bytes = |read: &Read| read.request.key.len() as u64;
    others.len() < MULTI_GET_MAX
        && others.iter().map(key_bytes).sum::<u64>() + key_bytes(own) <= SMALL_BYTES
        && others.first().is_none_or(|first| {
            // A stale read must not wait until a majority has confirmed the leader.
            first.request.consistency == own.request.consistency && is_similar(first.until, own.until)
        })
}

/// Returns true if calls with these deadlines can be combined.
fn is_similar(deadline: Instant, other: Instant) -> bool {
    let difference = deadline.max(other) - deadline.min(other);
    difference.as_millis() <= 100
}

/// Sends a common request. `single_reads`: see [`ShortReads`].
async fn read_together(
    connection: &NodeConnection<KvRpc>,
    single_reads: &AtomicU32,
    reads: Vec<Read>,
) -> Vec<Result<ShortRead, AttemptFailure>> {
    let count = reads.len();
    let Some(until) = reads.iter().map(|read| read.until).max().filter(|_| count > 1) else {
        return vec![Ok(ShortRead::NotRead)];
    };
    let gets = reads.into_iter().map(|read| read.request).collect();
    let read = match connection.call(KvRequest::MultiGet { request: MultiGetRequest { gets } }, until).await {
        Ok(KvResponse::MultiGet(answers)) => answers.map_err(AttemptFailure::from),
        Ok(_) => Ok(vec![]),
        Err(failure) => Err(failure),
    };
    let mut answers = match read {
        Ok(answers) => answers,
        Err(failure) if failure.may_concern_one_call() => vec![],
        Err(failure) => return vec![Err(failure); count],
    };
    answers.resize(count, ShortRead::NotRead);
    let not_read = answers.iter().filter(|answer| **answer == ShortRead::NotRead).count();
    if not_read > count / 4 {
        single_reads.store(SINGLE_READS, Ordering::Relaxed);
    }
    answers.into_iter().map(Ok).collect()
}

/// Short writes of one client to one group. A common batch has one session, and is repeated as a whole.
pub(crate) struct ShortWrites {
    combiner: Combiner<Write, Result<Option<ChangeResult>, Error>>,
    usage: CallCounter,
}

/// Revision of a change, and its new value if it is an addition.
pub(crate) type ChangeResult = (Revision, Option<i64>);

struct Write {
    change: KeyChange,
    until: Instant,
    /// A common batch ends with the runtime of its first caller, so it has no callers of others.
    runtime: tokio::runtime::Id,
}

impl Default for ShortWrites {
    fn default() -> Self {
        Self { combiner: Combiner::of_ready_tasks(), usage: CallCounter::default() }
    }
}

/// Counts a write until it is dropped.
pub(crate) struct Writing<'a>(&'a ShortWrites);

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.usage.leave();
    }
}

impl ShortWrites {
    pub(crate) fn enter(&self) -> Writing<'_> {
        self.usage.enter();
        Writing(self)
    }
}

impl Writing<'_> {
    /// Makes an unconditional change of one key, together with others. `prepare` returns the function that writes the common
    /// batch. Returns `None` if nothing happened, and the change needs a batch of its own.
    pub(crate) async fn write<W, F>(
        &self,
        change: &KeyChange,
        until: Instant,
        prepare: impl FnOnce() -> W,
    ) -> Result<Option<ChangeResult>, Error>
    where
        W: FnOnce(AtomicWrite, Instant) -> F + Send + 'static,
        F: Future<Output = Result<(WriteReply, Vec<i64>), Error>> + Send + 'static,
    {
        if !self.0.usage.is_shared() {
            return Ok(None);
        }
        let prepare = || {
            let write = prepare();
            move |writes| write_together(writes, write)
        };
        let own = Write { change: change.clone(), until, runtime: tokio::runtime::Handle::current().id() };
        let written = self.0.combiner.join(own, can_join, prepare).await;
        written.unwrap_or_else(|| Err(Error::Unknown(ABORTED.into())))
    }
}

/// Returns true if a write can be in the same batch as others.
fn can_join(others: &[Write], own: &Write) -> bool {
    let Some(first) = others.first() else { return true };
    let bytes = others.iter().chain([own]).map(|write| write.change.payload_bytes());
    others.len() < WRITES_MAX
        && bytes.sum::<u64>() <= SMALL_BYTES
        && first.runtime == own.runtime
        && is_similar(first.until, own.until)
        // If the disk is nearly full, nodes accept only deletes.
        && discriminant(&first.change) == discriminant(&own.change)
        // Reads of a past revision show the state after a whole batch. So two revisions of a key need two batches.
        && (matches!(own.change, KeyChange::Add { .. })
            || others.iter().all(|other| other.change.key() != own.change.key()))
}

/// Writes a common batch, until the earliest of its deadlines.
async fn write_together<F: Future<Output = Result<(WriteReply, Vec<i64>), Error>>>(
    writes: Vec<Write>,
    write: impl FnOnce(AtomicWrite, Instant) -> F,
) -> Vec<Result<Option<ChangeResult>, Error>> {
    let count = writes.len();
    let Some(until) = writes.iter().map(|write| write.until).min() else { return vec![] };
    let changes = writes.into_iter().map(|write| write.change).collect();
    match write(AtomicWrite { conditions: vec![], changes }, until).await {
        // Changes of a batch have consecutive revisions.
        Ok((WriteReply::Done { revision }, sums)) => {
            let mut sums = sums.into_iter();
            (revision..).take(count).map(|revision| Ok(Some((revision, sums.next())))).collect()
        }
        // One of the values is no number.
        Ok((WriteReply::Refused { .. }, _)) => vec![Ok(None); count],
        // For example, the user may write only some of the keys.
        Err(error) if count > 1 && error.may_concern_one_call() => vec![Ok(None); count],
        Err(error) if error.is_moved() => vec![Ok(None); count],
        Err(error) => vec![Err(error); count],
    }
}

/// Predicts from earlier reads if the next value is small. This decides which connection a `get` uses.
pub(crate) struct ValueSizePredictor {
    /// Counter from 0 to `MOST`: each small value raises it by one, each larger value lowers it by one.
    small_score: AtomicU8,
    /// Length of the longest value so far.
    longest: AtomicU64,
}

impl Default for ValueSizePredictor {
    fn default() -> Self {
        Self { small_score: AtomicU8::new(Self::MIDDLE), longest: AtomicU64::new(0) }
    }
}

impl ValueSizePredictor {
    const MIDDLE: u8 = 4;
    const MOST: u8 = 8;

    /// Returns true if the next value is probably small.
    pub(crate) fn is_next_small(&self) -> bool {
        self.small_score.load(Ordering::Relaxed) >= Self::MIDDLE
    }

    pub(crate) fn longest(&self) -> u64 {
        self.longest.load(Ordering::Relaxed)
    }

    /// Records the length of a value. If two threads do this at the same time, one update may be lost. That
    /// does no harm.
    pub(crate) fn learn(&self, value_bytes: u64) {
        let now = self.small_score.load(Ordering::Relaxed);
        let is_small = value_bytes <= SMALL_BYTES;
        let next = if is_small { (now + 1).min(Self::MOST) } else { now.saturating_sub(1) };
        if next != now {
            self.small_score.store(next, Ordering::Relaxed);
        }
        if value_bytes > self.longest() {
            self.longest.store(value_bytes, Ordering::Relaxed);
        }
    }
}
