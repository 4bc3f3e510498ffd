//! The client for programs without an async runtime. Needs the feature `blocking`.
//!
//! ```no_run
//! let client = kv_client::blocking::Client::connect(["127.0.0.1:7400"])?;
//! client.put("greeting", "hello")?;
//! assert_eq!(client.get("greeting")?.unwrap().bytes, "hello");
//! for item in client.scan(kv_client::Scan::all()) {
//!     println!("{:?}", item?.key);
//! }
//! // For all other calls, use the async client:
//! let limits = client.wait(client.inner().limits())?;
//! # Ok::<(), kv_client::Error>(())
//! ```

use std::{
    future::{Future, poll_fn},
    io::{self, Read, Seek, SeekFrom, Write},
    ops::{Deref, RangeBounds},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use bytes::Buf as _;
use futures::{FutureExt as _, StreamExt as _, stream::BoxStream};
use kv_api::kv::{Expect, Item, Revision, WriteReply};
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::{Builder as RuntimeBuilder, Handle, Runtime};
use tokio::task::block_in_place;

use crate::{
    Batch, Builder, CasOutcome, Change, Conflicts, Error, Feed, FeedChange, IntoBytes, IntoEndpoints,
    KeyInfo, PutOptions, Scan, Transaction, Ttl, Upload, UploadWriter, Value, ValueStream,
    download::reader::ReadCursor, upload::READ_BYTES,
};

/// A client whose calls block until they are done. Cheap to clone. Panics if it is used by a thread that runs
/// async code.
#[derive(Clone, Debug)]
pub struct Client {
    client: crate::Client,
    runtime: Arc<OwnRuntime>,
}

/// Runtime that may be dropped in async code, because it does not wait for its thread.
#[derive(Debug)]
struct OwnRuntime {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Client {
    /// Connects to a cluster, as [`Client::connect`](crate::Client::connect) does.
    ///
    /// # Errors
    /// An endpoint is not valid, or no node answers.
    pub fn connect<F>(endpoints: impl IntoEndpoints<F>) -> Result<Self, Error> {
        let client = Self::new(crate::Client::builder().endpoints(endpoints.into_endpoints()))?;
        // This call opens a connection.
        client.wait(client.client.limits())?;
        Ok(client)
    }

    /// Creates a client with other settings, such as [`Builder::tls`]. Does not connect yet.
    ///
    /// # Errors
    /// An endpoint is not valid, or no thread can be started.
    pub fn new(builder: Builder) -> Result<Self, Error> {
        let runtime = RuntimeBuilder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Error::failed(format!("cannot start a thread: {error}")))?;
        Ok(Self {
            client: builder.build()?,
            runtime: Arc::new(OwnRuntime { handle: runtime.handle().clone(), runtime: Some(runtime) }),
        })
    }

    /// Returns the async client.
    pub fn inner(&self) -> &crate::Client {
        &self.client
    }

    /// Runs a call of the async client to its end.
    pub fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        self.runtime.handle.block_on(call)
    }

    /// See [`Client::get`](crate::Client::get).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn get<F>(&self, key: impl IntoBytes<F>) -> Result<Option<Value>, Error> {
        self.wait(self.client.get(key))
    }

    /// See [`Client::put`](crate::Client::put).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn put<K, V>(&self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Result<Revision, Error> {
        self.wait(self.client.put(key, value))
    }

    /// See [`Client::put_with_ttl`](crate::Client::put_with_ttl).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn put_with_ttl<K, V>(
        &self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
        time: Duration,
    ) -> Result<Revision, Error> {
        self.wait(self.client.put_with_ttl(key, value, time))
    }

    /// See [`Client::put_reader`](crate::Client::put_reader).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn put_reader<F>(
        &self,
        key: impl IntoBytes<F>,
        mut reader: impl Read + Send,
        options: PutOptions,
    ) -> Result<Revision, Error> {
        // This thread runs only the call, so it may wait for the reader. Another one serves the connections.
        let pieces = std::iter::from_fn(move || {
            let mut piece = Vec::with_capacity(READ_BYTES);
            // The reader may be one of this client, which blocks on the runtime, too.
            let read = block_in_place(|| reader.by_ref().take(READ_BYTES as u64).read_to_end(&mut piece));
            read.map(|bytes| (bytes > 0).then(|| piece.into())).transpose()
        });
        self.wait(self.client.put_stream_with(key, futures::stream::iter(pieces), options))
    }

    /// Returns a reader of a range of a value, such as `..`: see
    /// [`Client::get_stream_range`](crate::Client::get_stream_range).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn get_reader<F>(
        &self,
        key: impl IntoBytes<F>,
        range: impl RangeBounds<u64>,
    ) -> Result<Option<BlockingValue>, Error> {
        let found = self.wait(self.client.get_stream_range(key, range))?;
        let runtime = Arc::clone(&self.runtime);
        Ok(found.map(|value| BlockingValue { cursor: ReadCursor::new(&value), value, runtime }))
    }

    /// See [`Client::begin_upload`](crate::Client::begin_upload).
    pub fn begin_upload<F>(&self, key: impl IntoBytes<F>, length: Option<u64>) -> BlockingUpload {
        BlockingUpload {
            writer: Some(self.client.begin_upload(key, length)),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// See [`Client::delete`](crate::Client::delete).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn delete<F>(&self, key: impl IntoBytes<F>) -> Result<Revision, Error> {
        self.wait(self.client.delete(key))
    }

    /// See [`Client::write`](crate::Client::write).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn write(&self, batch: Batch) -> Result<WriteReply, Error> {
        self.wait(self.client.write(batch))
    }

    /// See [`Client::compare_and_set`](crate::Client::compare_and_set).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn compare_and_set<K, V>(
        &self,
        key: impl IntoBytes<K>,
        expect: Expect,
        value: impl IntoBytes<V>,
    ) -> Result<CasOutcome, Error> {
        self.wait(self.client.compare_and_set(key, expect, value))
    }

    /// See [`Client::commit`](crate::Client::commit).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn commit(&self, batch: Batch) -> Result<Revision, Error> {
        self.wait(self.client.commit(batch))
    }

    /// See [`Client::add`](crate::Client::add).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn add(&self, key: impl AsRef<[u8]>, summand: i64) -> Result<i64, Error> {
        self.wait(self.client.add(key, summand))
    }

    /// See [`Client::touch`](crate::Client::touch).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn touch(&self, key: impl AsRef<[u8]>, ttl: impl Into<Ttl>) -> Result<Option<Revision>, Error> {
        self.wait(self.client.touch(key, ttl))
    }

    /// See [`Client::update`](crate::Client::update).
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn update<K, V, N: IntoBytes<V>>(
        &self,
        key: impl IntoBytes<K>,
        change: impl FnMut(Option<&Value>) -> N,
    ) -> Result<Revision, Error> {
        self.wait(self.client.update(key, change))
    }

    /// See [`Client::transaction`](crate::Client::transaction). `body` is no async closure here.
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn transaction<T>(
        &self,
        mut body: impl FnMut(&BlockingTransaction<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut conflicts = Conflicts::of_transaction(&self.client);
        loop {
            let transaction = BlockingTransaction { run: conflicts.begin(), client: self };
            let result = body(&transaction);
            if self.wait(conflicts.end(&transaction.run, result.as_ref().err()))? {
                return result;
            }
        }
    }

    /// Reads keys in order; see [`Client::scan`](crate::Client::scan). The first error ends the iterator.
    pub fn scan(&self, scan: Scan) -> Items {
        // This needs no runtime: the first request starts when `Items::next` polls the stream.
        Items { items: self.client.scan(scan), runtime: Arc::clone(&self.runtime) }
    }

    /// See [`Client::feed`](crate::Client::feed). The first error ends the iterator.
    pub fn feed(&self, name: &str) -> BlockingFeed {
        BlockingFeed { feed: self.client.feed(name), runtime: Arc::clone(&self.runtime) }
    }

    /// See [`Client::watch`](crate::Client::watch). Returns once the watch has begun. The first error ends the iterator.
    ///
    /// # Errors
    /// Those of the stream, if the watch cannot begin.
    pub fn watch(
        &self,
        range: Scan,
        after: Option<Revision>,
    ) -> Result<impl Iterator<Item = Result<Change, Error>> + use<>, Error> {
        Ok(self.iter(self.wait(async { self.client.watch(range, after).await })?))
    }

    /// Starts a stream of the async client, such as a [`mirror`](crate::Client::mirror), and returns an iterator over it.
    pub fn iter<S: futures::Stream + Unpin>(&self, stream: S) -> impl Iterator<Item = S::Item> + use<S> {
        let runtime = Arc::clone(&self.runtime);
        let mut stream = stream.peekable();
        // A watch that was made outside of a runtime begins at its first poll.
        let _entered = self.runtime.handle.enter();
        Pin::new(&mut stream).peek().now_or_never();
        std::iter::from_fn(move || runtime.handle.block_on(stream.next()))
    }
}

/// One run of a [`Client::transaction`]. It has the writes of [`Transaction`], and reads that block.
#[derive(Debug)]
pub struct BlockingTransaction<'a> {
    run: Transaction,
    client: &'a Client,
}

impl BlockingTransaction<'_> {
    /// See [`Transaction::get`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>, Error> {
        self.client.wait(self.run.get(key))
    }

    /// See [`Transaction::info`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn info(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyInfo>, Error> {
        self.client.wait(self.run.info(key))
    }

    /// See [`Transaction::exists`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn exists(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        self.client.wait(self.run.exists(key))
    }

    /// See [`Transaction::add`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn add(&self, key: impl AsRef<[u8]>, summand: i64) -> Result<i64, Error> {
        self.client.wait(self.run.add(key, summand))
    }

    /// See [`Transaction::scan`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn scan(&self, scan: Scan) -> Result<Vec<Item>, Error> {
        self.client.wait(self.run.scan(scan))
    }
}

impl Deref for BlockingTransaction<'_> {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        &self.run
    }
}

/// Reader of a value, which can seek: see [`ValueReader`](crate::ValueReader). Its errors contain an [`Error`].
#[derive(Debug)]
pub struct BlockingValue {
    /// Has the revision and the length of the value.
    pub value: ValueStream,
    cursor: ReadCursor,
    runtime: Arc<OwnRuntime>,
}

impl Read for BlockingValue {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self { value, cursor, runtime } = self;
        runtime.handle.block_on(poll_fn(|cx| cursor.poll_fill(value, buffer.len(), cx).map_ok(drop)))?;
        cursor.take(buffer.len()).reader().read(buffer)
    }
}

/// Positions count from the start of the range that was opened.
impl Seek for BlockingValue {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.cursor.seek(&mut self.value, to)
    }
}

/// Writer of content that is staged: see [`UploadWriter`]. Its errors contain an [`Error`]. Dropping it waits until its parts are
/// deleted.
#[derive(Debug)]
#[must_use = "nothing is stored until `finish` has returned"]
pub struct BlockingUpload {
    /// `None` once it has ended.
    writer: Option<UploadWriter>,
    runtime: Arc<OwnRuntime>,
}

impl BlockingUpload {
    /// See [`UploadWriter::finish`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn finish(mut self) -> Result<Upload, Error> {
        let writer = self.writer.take().ok_or_else(upload_has_ended)?;
        self.runtime.handle.block_on(writer.finish())
    }
}

fn upload_has_ended() -> Error {
    Error::invalid("the upload has ended")
}

impl Drop for BlockingUpload {
    fn drop(&mut self) {
        // Otherwise the runtime may end first, as after a `?` in `main`. But async code must not block.
        if let Some(writer) = self.writer.take().filter(|_| Handle::try_current().is_err()) {
            self.runtime.handle.block_on(writer.abort());
        }
    }
}

impl Write for BlockingUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let writer = self.writer.as_mut().ok_or_else(upload_has_ended)?;
        self.runtime.handle.block_on(writer.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Changes of a [`Client::feed`].
#[derive(Debug)]
pub struct BlockingFeed {
    feed: Feed,
    runtime: Arc<OwnRuntime>,
}

impl BlockingFeed {
    /// See [`Feed::commit`].
    ///
    /// # Errors
    /// The errors of the async call.
    pub fn commit(&mut self) -> Result<(), Error> {
        self.runtime.handle.block_on(self.feed.commit())
    }

    /// See [`Feed::has_next`].
    #[must_use]
    pub fn has_next(&self) -> bool {
        self.feed.has_next()
    }
}

impl Iterator for BlockingFeed {
    type Item = Result<FeedChange, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.handle.block_on(self.feed.next())
    }
}

/// Items of a [`Client::scan`].
pub struct Items {
    items: BoxStream<'static, Result<Item, Error>>,
    runtime: Arc<OwnRuntime>,
}

impl Iterator for Items {
    type Item = Result<Item, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.handle.block_on(self.items.next())
    }
}

impl std::fmt::Debug for Items {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Items").finish_non_exhaustive()
    }
}
