//! Receives the body of a request, within limits of memory and time.
//!
//! The first [`CHUNK_BYTES`] of a buffer need no reservation, so a short body never waits. A full buffer grows fourfold, and
//! is reserved then. Memory is *scarce* while more than half of the budget is reserved. The parts of a value adapt to that,
//! so that no upload waits long for another one:
//!
//! | situation | the body of a value |
//! |---|---|
//! | memory is scarce | has one part at a time; the rest stays in its socket |
//! | memory is scarce, and a part takes more than [`FILL_TIME`] | ends the part with its last whole chunk |
//! | no memory for [`PART_WAIT_MAX`] | ends the part, whose buffer is full |
//! | the value has too few numbers left for parts of one chunk | waits for the memory of its shortest part, and must keep a minimum speed |
//!
//! The content of an S3 request is hashed on other threads, one part at a time. Meanwhile, this part is stored, and the next
//! one arrives. The read that reports the end waits for the hashes, and verifies them.

pub(crate) mod checksum;
pub(crate) mod chunks;
pub(crate) mod coding;
pub(crate) mod group_check;
mod md5_lanes;
mod trailers;
pub(crate) mod upload;

use std::future::poll_fn;
use std::io;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use axum::http::header::EXPECT;
use bytes::Bytes;
use futures::future::try_join_all;
use hyper::body::Frame;
use kv_api::blocking::run_blocking;
use kv_api::erased::spawn;
use kv_api::limits::VALUE_CHUNK_BYTES as CHUNK_BYTES;
use kv_api::transport::budget::{Account, CLIENT_STILL_MAX, Pace};
use kv_api::transport::buffers::PooledBuffer;
use kv_api::transport::{ByteBudget, Permit};
use kv_client::ValuePart;
use tokio::runtime::Handle;
use tokio::sync::{RwLock, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use self::checksum::{BodyHasher, ChecksumAlgorithm};
use self::coding::{BodyDecoder, BodyDigests, BodyFault, BodyRole, CodingError, ContentCheck};
use self::md5_lanes::{CountedUpload, Md5Lanes};
use crate::s3::form_data::{FieldReader, FileDecoder, FormError, FormFields};
use crate::s3::signature::ChunkSigner;

/// Time for which a part may keep scarce memory while it waits for the client.
const FILL_TIME: Duration = Duration::from_secs(1);
/// Maximum time for which a part waits for a larger buffer.
const PART_WAIT_MAX: Duration = Duration::from_millis(250);
/// Maximum time for which bytes that cannot be divided wait for memory.
const WHOLE_WAIT_MAX: Duration = Duration::from_secs(10);
/// Maximum time for which the body of a refused request is read.
const SKIP_TIME_MAX: Duration = Duration::from_secs(600);
/// Maximum length of content that is hashed on a thread of the runtime. Its MD5 takes about 0.1 ms.
const HASHED_IN_PLACE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of threads that hash parts, for each thread of the runtime. More would take the processors from Raft,
/// and the blocking pool from reads.
const HASHING_THREADS_PER_WORKER: usize = 2;

/// Reason why a body was not received. The request has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("cannot read the body: {0}")]
    Broken(String),
    #[error("the body has not arrived in time: {0}; send it again")]
    Slow(String),
    #[error("no memory for the body within 10 s: try again, or raise `limits.in_flight_bytes_max`")]
    NoMemory,
    #[error(transparent)]
    Coding(#[from] CodingError),
}

/// Memory and hashing threads for the bodies of all requests. Clones share them.
#[derive(Clone)]
pub(crate) struct BodyResources {
    budget: ByteBudget,
    bytes: u64,
    hashing_threads: Arc<Semaphore>,
    md5_lanes: Arc<Md5Lanes>,
}

impl BodyResources {
    pub(crate) fn new(budget: ByteBudget) -> Self {
        let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        let hashing_threads = Arc::new(Semaphore::new(HASHING_THREADS_PER_WORKER * workers));
        Self { bytes: budget.free_bytes(), budget, hashing_threads, md5_lanes: Md5Lanes::new(workers) }
    }

    fn is_scarce(&self) -> bool {
        self.budget.free_bytes() < self.bytes / 2
    }
}

/// Body of a request.
pub(crate) struct RequestBody {
    /// Length of the whole content, if the request tells it.
    pub length: Option<u64>,
    /// True while the client waits for permission to send. The first read gives it.
    pub is_held_back: bool,
    frames: Body,
    /// Bytes that the client has yet to send, if that is known.
    unsent_bytes: Option<u64>,
    is_broken: bool,
    decoder: Result<BodyDecoder, CodingError>,
    /// Content that was received, and not returned yet.
    rest: Bytes,
    returned_bytes: u64,
    memory: BodyResources,
    /// Exists from the first read on. Most requests have no body.
    receiver: Option<BodyReceiver>,
    /// Exists for S3 requests.
    hashing: Option<Box<ContentHashing>>,
}

/// Hashes of the content of an S3 request.
struct ContentHashing {
    check: ContentCheck,
    /// Task that has the hashers of `check`, and the last part.
    running: Option<JoinHandle<Result<Vec<BodyHasher>, BodyError>>>,
    /// Exists when the content has ended, and is verified.
    digests: Option<BodyDigests>,
    counted: Option<CountedUpload>,
}

/// State of a body that is being read.
struct BodyReceiver {
    /// Reserves the bytes that cannot be divided. If others wait for them, `pace` ends a slow body. Parts have other
    /// accounts, because a slow body can give their memory back.
    account: Account,
    pace: Pace,
    /// Memory of all that [`RequestBody::read`] has returned.
    permits: Vec<Arc<Permit>>,
    /// Locked for reading by each part that is not stored and hashed yet.
    parts: Arc<RwLock<()>>,
    /// True if the last part was filled within [`FILL_TIME`]. The next one then begins with a buffer of its full length.
    is_fast: bool,
}

impl RequestBody {
    pub(crate) fn new(
        headers: &HeaderMap,
        body: impl HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
        memory: BodyResources,
    ) -> Self {
        let (unsent_bytes, decoder) = (body.size_hint().exact(), BodyDecoder::new(headers));
        Self {
            length: unsent_bytes.filter(|_| !decoder.as_ref().is_ok_and(BodyDecoder::is_compressed)),
            is_held_back: headers.contains_key(EXPECT),
            frames: Body::new(body),
            unsent_bytes,
            is_broken: false,
            decoder,
            rest: Bytes::new(),
            returned_bytes: 0,
            memory,
            receiver: None,
            hashing: None,
        }
    }

    /// Gives the headers the meaning that they have in S3, and makes `length` that of the decoded content. Call this before
    /// the first read. After an error, all reads fail.
    pub(crate) fn decode_as_s3(
        &mut self,
        headers: &HeaderMap,
        signer: Option<ChunkSigner>,
        role: BodyRole,
    ) -> Result<(), CodingError> {
        let decoding = BodyDecoder::for_s3(headers, signer, role, self.length.or(self.unsent_bytes));
        let (decoder, check) = decoding.map_err(|error| self.fail(error))?;
        self.length = decoder.s3_length();
        self.decoder = Ok(decoder);
        self.hashing = Some(Box::new(ContentHashing { check, running: None, digests: None, counted: None }));
        Ok(())
    }

    /// Reads the fields of a form. Its file follows after [`decode_as_file`](Self::decode_as_file).
    pub(crate) async fn read_fields(
        &mut self,
        content_type: &str,
    ) -> Result<(FormFields, FileDecoder), BodyError> {
        let invalid = |error| CodingError::from(BodyFault::Form(error));
        let mut reader = FieldReader::new(content_type).map_err(invalid)?;
        while self.has_more().await? {
            if let Some(begun) = reader.next(&mut self.rest).map_err(invalid)? {
                self.receiver().pace.pause();
                return Ok(begun);
            }
        }
        Err(invalid(FormError("it has no field `file`")).into())
    }

    /// Makes the file of a form the content, which must have one of these lengths. `fields` has its checksums.
    pub(crate) fn decode_as_file(
        &mut self,
        fields: &HeaderMap,
        file: FileDecoder,
        lengths: RangeInclusive<u64>,
    ) -> Result<(), CodingError> {
        let (mut decoder, check) =
            BodyDecoder::for_file(fields, file, lengths).map_err(|error| self.fail(error))?;
        decoder.push(std::mem::take(&mut self.rest));
        self.length = None;
        self.decoder = Ok(decoder);
        self.hashing = Some(Box::new(ContentHashing { check, running: None, digests: None, counted: None }));
        Ok(())
    }

    /// Returns the algorithm of the checksum that an S3 request names for its body.
    pub(crate) fn checksum_algorithm(&self) -> Option<ChecksumAlgorithm> {
        self.hashing.as_ref()?.check.algorithm()
    }

    /// Chooses the checksum in [`digests`](Self::digests). One that the request names is still verified. Call this between
    /// [`decode_as_s3`](Self::decode_as_s3) and the first read.
    pub(crate) fn compute(&mut self, algorithm: ChecksumAlgorithm) {
        debug_assert!(self.hashing.is_some() && self.receiver.is_none());
        if let Some(hashing) = &mut self.hashing {
            hashing.check.compute(algorithm);
        }
    }

    /// Returns the hashes of an S3 request, after a read has reached the end, and has verified the content.
    pub(crate) fn digests(&self) -> Option<BodyDigests> {
        self.hashing.as_ref()?.digests.clone()
    }

    /// Returns the next `bytes`, or fewer at the end. Their memory stays reserved until the request ends.
    pub(crate) async fn read(&mut self, bytes: u32) -> Result<Bytes, BodyError> {
        let (content, permit) = self.read_whole(bytes as usize).await?;
        let permit = Arc::new(permit);
        self.receiver().permits.push(permit.clone());
        if self.hashing.is_some() {
            // A caller that asks for exactly the length gets verified content, too.
            let may_end = content.len() < bytes as usize || self.length == Some(self.returned_bytes);
            let is_last = may_end && !self.has_more().await?;
            self.receiver().pace.pause();
            self.hash(&content, permit, is_last).await?;
        }
        Ok(content)
    }

    /// Returns the next part of a value: see [`kv_client::PartReader`].
    pub(crate) async fn read_part(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, BodyError> {
        let (least, most) = bytes.into_inner();
        let parts = self.receiver().parts.clone();
        // A part of a fixed length may complete an earlier one, so it must not wait for that.
        if least < most && self.memory.is_scarce() {
            drop(parts.write().await);
        }
        let (bytes, permit) = if least < most && least <= CHUNK_BYTES {
            self.read_chunks(most).await?
        } else {
            self.read_either(least, most).await?
        };
        let is_last = self.unsent_bytes == Some(0) && !self.has_more().await?;
        let reservation = (permit, parts.read_owned().await);
        if self.hashing.is_none() {
            return Ok(ValuePart { bytes, is_last, reservation: Box::new(reservation) });
        }
        let reservation = Arc::new(reservation);
        self.hash(&bytes, reservation.clone(), is_last).await?;
        let counted = self.hashing.as_ref().and_then(|hashing| hashing.counted.as_ref());
        Ok(ValuePart {
            bytes,
            is_last,
            reservation: Box::new((reservation, counted.map(CountedUpload::time_store))),
        })
    }

    /// Begins to hash the next content of an S3 request, and keeps `reservation` until that is done. If `is_last`, waits for
    /// it, and verifies the whole content.
    async fn hash(
        &mut self,
        content: &Bytes,
        reservation: Arc<dyn Send + Sync>,
        is_last: bool,
    ) -> Result<(), BodyError> {
        let Some(hashing) = self.hashing.as_mut().filter(|hashing| hashing.digests.is_none()) else {
            return Ok(());
        };
        hashing.wait().await?;
        hashing.begin(content, reservation, &self.memory);
        if is_last {
            hashing.wait().await?;
            let in_trailer = self.decoder.as_ref().map_err(Clone::clone)?.trailer_checksum();
            match hashing.check.verify(in_trailer, self.returned_bytes) {
                Ok(digests) => hashing.digests = Some(digests),
                Err(error) => return Err(self.fail(error).into()),
            }
        }
        Ok(())
    }

    /// Makes all later reads fail with this error.
    fn fail(&mut self, error: CodingError) -> CodingError {
        self.decoder = Err(error.clone());
        error
    }

    /// Returns `bytes`, or fewer at the end.
    async fn read_whole(&mut self, bytes: usize) -> Result<(Bytes, Permit), BodyError> {
        let (mut buffer, mut capacity, mut permit) = (PooledBuffer::default(), 0, Permit::default());
        let mut patience = WHOLE_WAIT_MAX;
        while buffer.len() < bytes && self.has_more().await? {
            if buffer.len() == capacity {
                capacity = self.capacity_within(4 * capacity, bytes);
                if capacity > CHUNK_BYTES {
                    let (BodyReceiver { account, pace, .. }, begun) = (self.receiver(), Instant::now());
                    pace.pause();
                    if permit.bytes() == 0 {
                        permit = account.begin_bulk_frame();
                    }
                    let taking = timeout(patience, account.take_more(&mut permit, capacity as u64));
                    taking.await.map_err(|_| BodyError::NoMemory)?;
                    patience = patience.saturating_sub(begun.elapsed());
                }
                buffer.grow(capacity);
            }
            self.fill(&mut buffer, capacity);
        }
        Ok((self.finish(buffer), permit))
    }

    /// Returns `most` bytes if the client is fast and memory is plentiful, and otherwise `least`. Returns fewer at the end.
    async fn read_either(&mut self, least: usize, most: usize) -> Result<(Bytes, Permit), BodyError> {
        let bytes = if self.receiver().is_fast && !self.memory.is_scarce() { most } else { least };
        let begun = Instant::now();
        let read = self.read_whole(bytes).await?;
        self.receiver().is_fast = begun.elapsed() <= FILL_TIME;
        Ok(read)
    }

    /// Returns `bytes`, or fewer whole chunks, or the end. Never fails for lack of memory.
    async fn read_chunks(&mut self, bytes: usize) -> Result<(Bytes, Permit), BodyError> {
        let (mut buffer, mut capacity, mut permit) = (PooledBuffer::default(), 0, Permit::default());
        let mut wanted = if self.receiver().is_fast { bytes } else { CHUNK_BYTES };
        let slow_from = Instant::now() + FILL_TIME;
        let mut next_check = slow_from;
        while buffer.len() < bytes {
            let has_more = match capacity {
                ..=CHUNK_BYTES => Ok(self.has_more().await),
                _ => timeout_at(next_check, self.has_more()).await,
            };
            let Ok(has_more) = has_more else {
                next_check = Instant::now() + FILL_TIME;
                if self.memory.is_scarce() {
                    let whole_chunks = buffer.len() - buffer.len() % CHUNK_BYTES;
                    self.rest = Bytes::copy_from_slice(buffer.get(whole_chunks..).unwrap_or_default());
                    buffer.truncate(whole_chunks);
                    if whole_chunks > 0 {
                        break;
                    }
                    (buffer, capacity, permit, wanted) = Default::default();
                }
                continue;
            };
            if !has_more? {
                break;
            }
            if buffer.len() == capacity {
                let grown = self.capacity_within(wanted, bytes);
                let is_too_slow = Instant::now() > slow_from && self.memory.is_scarce();
                let reserved = match grown {
                    ..=CHUNK_BYTES => Some(Permit::default()),
                    _ if is_too_slow => None,
                    _ => timeout(PART_WAIT_MAX, self.memory.budget.take(grown as u32)).await.ok(),
                };
                (capacity, permit) = match reserved {
                    Some(reserved) => (grown, reserved),
                    None if buffer.is_empty() => (CHUNK_BYTES, permit),
                    None => break,
                };
                buffer.grow(capacity);
                wanted = 4 * capacity;
            }
            self.fill(&mut buffer, capacity);
        }
        self.receiver().is_fast = buffer.len() == bytes && Instant::now() <= slow_from;
        Ok((self.finish(buffer), permit))
    }

    /// Returns the capacity of a buffer for at most `bytes`: `wanted` or a chunk, unless less content is left.
    fn capacity_within(&self, wanted: usize, bytes: usize) -> usize {
        let left = self.length.map_or(u64::MAX, |length| length.saturating_sub(self.returned_bytes));
        left.min(wanted.max(CHUNK_BYTES).min(bytes) as u64) as usize
    }

    fn fill(&mut self, buffer: &mut PooledBuffer, capacity: usize) {
        let taken = self.rest.split_to(self.rest.len().min(capacity - buffer.len()));
        buffer.extend_from_slice(&taken);
    }

    fn finish(&mut self, buffer: PooledBuffer) -> Bytes {
        // Until the next read, the client waits for this node.
        self.receiver().pace.pause();
        self.returned_bytes += buffer.len() as u64;
        buffer.freeze()
    }

    fn receiver(&mut self) -> &mut BodyReceiver {
        BodyReceiver::get_or_begin(&mut self.receiver, &self.memory)
    }

    /// Waits until `rest` has bytes. Returns false at the end of the content, which is then verified, except for what
    /// [`hash`](Self::hash) checks. Can be cancelled.
    async fn has_more(&mut self) -> Result<bool, BodyError> {
        while self.rest.is_empty() {
            // An empty slice would keep hyper from using its buffer again.
            self.rest = Bytes::new();
            let decoder = self.decoder.as_mut().map_err(|error| error.clone())?;
            if decoder.is_compressed() {
                // A few bytes may expand to many.
                tokio::task::yield_now().await;
            }
            let is_complete = self.unsent_bytes == Some(0);
            match decoder.next(is_complete).map_err(|error| self.fail(error))? {
                Some(content) => self.rest = content,
                None if is_complete => return Ok(false),
                None => self.receive().await?,
            }
        }
        Ok(true)
    }

    /// Passes the next bytes from the client to the decoder.
    async fn receive(&mut self) -> Result<(), BodyError> {
        self.is_held_back = false;
        let pace = &mut BodyReceiver::get_or_begin(&mut self.receiver, &self.memory).pace;
        let next =
            pace.fail_if_slow(async { next_frame(&mut self.frames).await.map_err(io::Error::other) }).await;
        self.is_broken = next.is_err();
        match next.map(|frame| frame.map(Frame::into_data)) {
            Ok(Some(Err(other))) => {
                let decoder = self.decoder.as_mut().map_err(|error| error.clone())?;
                let verified = other.trailers_ref().map_or(Ok(()), |trailer| decoder.verify_trailer(trailer));
                verified.map_err(|error| self.fail(error))?;
            }
            Ok(Some(Ok(frame))) => {
                pace.note_bytes(frame.len());
                self.unsent_bytes = self.unsent_bytes.map(|bytes| bytes.saturating_sub(frame.len() as u64));
                self.decoder.as_mut().map_err(|error| error.clone())?.push(frame);
            }
            Ok(None) => self.unsent_bytes = Some(0),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                return Err(BodyError::Slow(error.to_string()));
            }
            Err(error) => return Err(BodyError::Broken(error.to_string())),
        }
        Ok(())
    }

    /// Discards what the client still sends, while the answer is on its way. Many clients read no answer before they have
    /// sent all, and would only see a closed connection.
    pub(crate) fn skip_rest(self) {
        let Self {
            mut frames, is_held_back: false, is_broken: false, unsent_bytes: None | Some(1..), ..
        } = self
        else {
            return;
        };
        let skipping = async move {
            while let Ok(Ok(Some(_))) = timeout(CLIENT_STILL_MAX, next_frame(&mut frames)).await {}
        };
        // Ends with the connection. After the time, it ends the connection.
        spawn(timeout(SKIP_TIME_MAX, skipping));
    }
}

/// Can be cancelled.
async fn next_frame(body: &mut Body) -> Result<Option<Frame<Bytes>>, axum::Error> {
    poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await.transpose()
}

impl ContentHashing {
    /// Passes the content to all hashers. Each takes long content on its own thread, so SHA-256 does not wait for MD5.
    fn begin(&mut self, content: &Bytes, reservation: Arc<dyn Send + Sync>, memory: &BodyResources) {
        if content.len() <= HASHED_IN_PLACE_BYTES_MAX {
            return self.check.hashers.iter_mut().for_each(|hasher| hasher.update(content));
        }
        self.counted.get_or_insert_with(|| memory.md5_lanes.count_upload());
        let jobs = self.check.hashers.drain(..).map(|mut hasher| {
            let content = content.clone();
            let reservation = reservation.clone();
            let BodyResources { hashing_threads, md5_lanes, .. } = memory.clone();
            async move {
                let failed = || BodyError::Broken("it was not hashed".into());
                if let Some(stream) = hasher.as_md5() {
                    *stream = md5_lanes
                        .hash(std::mem::take(stream), content, reservation)
                        .await
                        .ok_or_else(failed)?;
                    return Ok(hasher);
                }
                let thread = hashing_threads.acquire_owned().await;
                let hashing = run_blocking(move || {
                    hasher.update(&content);
                    drop((content, reservation, thread));
                    hasher
                });
                hashing.await.map_err(|_| failed())
            }
        });
        // A task of its own goes on while the reader waits for the client, or for the memory of this part.
        self.running = Some(spawn(try_join_all(jobs)));
    }

    /// Waits until all content so far is hashed.
    async fn wait(&mut self) -> Result<(), BodyError> {
        if let Some(running) = &mut self.running {
            let hashers = running.await;
            self.running = None;
            self.check.hashers = hashers.map_err(|error| BodyError::Broken(error.to_string()))??;
        }
        Ok(())
    }
}

impl BodyReceiver {
    fn get_or_begin<'a>(receiver: &'a mut Option<Self>, memory: &BodyResources) -> &'a mut Self {
        receiver.get_or_insert_with(|| {
            let account = memory.budget.account();
            let pace = Pace::patient(account.clone());
            Self { account, pace, permits: Vec::new(), parts: Arc::default(), is_fast: false }
        })
    }
}

#[cfg(test)]
mod s3_tests;

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};

    use super::*;

    const MIB: usize = 1 << 20;

    /// Returns a body that sends this many bytes, and then stalls.
    fn stalling(bytes: usize, memory: &BodyResources) -> RequestBody {
        let frames = stream::iter([Ok::<_, io::Error>(vec![7; bytes])]).chain(stream::pending());
        RequestBody::new(&HeaderMap::new(), Body::from_stream(frames), memory.clone())
    }

    /// Catches: a batch that waits for memory without a limit, and runs long after its client has left.
    #[tokio::test(start_paused = true)]
    async fn whole_body_waits_ten_seconds_for_memory() {
        let (memory, begun) = (BodyResources::new(ByteBudget::new(MIB as u32)), Instant::now());
        let _both_shares = (memory.budget.take(1 << 20).await, memory.budget.take(1 << 20).await);
        // One body at a time may exceed the budget.
        let mut holder = stalling(4 * MIB, &memory);
        assert_eq!(holder.read(4 << 20).await.unwrap().len(), 4 * MIB);
        assert_eq!(stalling(MIB, &memory).read(1 << 20).await, Err(BodyError::NoMemory));
        assert_eq!(begun.elapsed().as_secs(), WHOLE_WAIT_MAX.as_secs());
        // Neither a short body nor a value depends on this memory.
        assert_eq!(stalling(MIB, &memory).read(100_000).await.unwrap().len(), 100_000);
        let part = stalling(MIB, &memory).read_part(CHUNK_BYTES..=4 * MIB).await.unwrap();
        assert_eq!(part.bytes.len(), CHUNK_BYTES);
    }

    /// Catches: short parts, each with its own log entry, as soon as a few uploads run; an upload that takes a second part of
    /// scarce memory.
    #[tokio::test(start_paused = true)]
    async fn fast_body_gets_one_whole_part_of_scarce_memory() {
        let memory = BodyResources::new(ByteBudget::new(32 << 20));
        let _of_others = memory.budget.take(17 << 20).await;
        let mut body = stalling(9 * MIB, &memory);
        let first = body.read_part(CHUNK_BYTES..=4 * MIB).await.unwrap();
        assert_eq!(first.bytes.len(), 4 * MIB);
        let mut second = Box::pin(body.read_part(CHUNK_BYTES..=4 * MIB));
        assert!(timeout(FILL_TIME, &mut second).await.is_err());
        drop(first);
        assert_eq!(second.await.unwrap().bytes.len(), 4 * MIB);
    }

    /// Catches: memory that is reserved before its bytes arrive, or that a stalled body keeps while it is scarce.
    #[tokio::test(start_paused = true)]
    async fn stalled_body_gives_scarce_memory_back() {
        let memory = BodyResources::new(ByteBudget::new(16 << 20));
        let of_others = memory.budget.take(5 << 20).await;
        let mut body = stalling(MIB + CHUNK_BYTES + 5, &memory);
        let part = body.read_part(CHUNK_BYTES..=4 * MIB).await.unwrap();
        assert_eq!((part.bytes.len(), part.is_last), (MIB + CHUNK_BYTES, false));
        drop((part, of_others));
        let mut next = Box::pin(body.read_part(CHUNK_BYTES..=4 * MIB));
        assert!(timeout(CLIENT_STILL_MAX / 2, &mut next).await.is_err());
        assert_eq!(memory.budget.free_bytes(), memory.bytes);
        assert!(matches!(next.await, Err(BodyError::Slow(_))));
    }
}
