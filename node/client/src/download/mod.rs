//! Reads one version of a key as a stream, whatever its length and form.

pub(crate) mod open_version;
pub(crate) mod pieces;
pub(crate) mod reader;

use std::{
    fmt,
    ops::{Bound, Range, RangeBounds},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use kv_api::{
    cause::texts,
    downloads::OpenReply,
    kv::{ByteRange, Consistency, GetRequest, Revision},
    listing::ListedKey,
    versions::{OpenedVersion, VersionChoice, VersionFacts},
};

use crate::{
    Cause, Client, Error, IntoBytes, KeyInfo, Value,
    client::NEWEST,
    download::open_version::{OpenVersion, is_whole, value_of},
    download::pieces::{PieceMemory, PieceStream},
    download::reader::ValueReader,
    object::{self, Object, StoredForm},
};

/// Maximum number of bytes that come with the first answer of a stream. Unlike a piece, it gets no more time on a slow link.
pub(crate) const FIRST_BYTES_MAX: u32 = 256 << 10;

/// A value that arrives in pieces, in order. The stream ends after the first error.
pub struct ValueStream {
    /// Revision of the key.
    pub revision: Revision,
    /// Length of the whole value in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
    stored: ListedKey,
    /// May be polled after its end.
    pieces: PieceStream,
    /// For a reader that seeks. Released at the end of the stream, so that the node can forget the version.
    source: Source,
    range: Range<u64>,
    /// Offset of the next piece in the value.
    position: u64,
}

impl ValueStream {
    #[inline(never)]
    fn open(
        client: &Client,
        key: Bytes,
        at: Option<Revision>,
        range: Range<u64>,
    ) -> BoxFuture<'_, Result<Option<Self>, Error>> {
        Box::pin(async move {
            let memory = PieceMemory::default();
            for _ in 0..object::ATTEMPTS {
                let opened = Download::open(client, key.clone(), at, range.clone(), FIRST_BYTES_MAX).await?;
                let Some(download) = opened else { return Ok(None) };
                // Callers expect the error for a missing part of an object from the stream.
                if let Source::Object(_) = download.source {
                    return download.into_stream(range, &memory).map(Some);
                }
                match download.read(range.clone(), &memory).await {
                    // The caller has seen nothing of the lost version, so it can get the present one.
                    Err(error) if error.cause() == Some(Cause::Replaced) && at == NEWEST => {}
                    read => return read.map(Some),
                }
            }
            Err(Error::Failed(texts::replaced()))
        })
    }

    /// Returns write time and attributes of this version.
    #[must_use]
    pub fn info(&self) -> KeyInfo {
        self.stored.clone().into()
    }

    /// [`info`](Self::info) with the attributes as they are stored.
    #[doc(hidden)]
    #[must_use]
    pub fn stored_info(&self) -> &ListedKey {
        &self.stored
    }
}

impl Stream for ValueStream {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.pieces.poll_next_unpin(cx));
        match &next {
            Some(Ok(piece)) => self.position += piece.len() as u64,
            Some(Err(_)) | None => self.source = Source::Received(0, Bytes::new()),
        }
        Poll::Ready(next)
    }
}

impl fmt::Debug for ValueStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, value_bytes, .. } = self;
        f.debug_struct("ValueStream")
            .field("revision", revision)
            .field("value_bytes", value_bytes)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Reads a value of any length, with at most 16 MiB of memory. Returns `None` if the key does not exist.
    ///
    /// The stream has the version that the key had at this call, also if the key is written or deleted meanwhile. The
    /// node keeps this version until the stream is dropped, or has not been read for 10 minutes.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let mut video = client.get_stream("video").await?.expect("it is there");
    /// while let Some(piece) = video.try_next().await? {
    ///     println!("{} bytes", piece.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Client::get`]. The stream ends with [`Error::Failed`] if the key has changed, and no node keeps the version.
    /// The node may have stopped, or have a nearly full disk; no node keeps an [object](crate#objects). The stream ends with
    /// [`Error::Corrupt`] if the content does not match its checksum.
    pub async fn get_stream<F>(&self, key: impl IntoBytes<F>) -> Result<Option<ValueStream>, Error> {
        self.get_stream_range(key, ..).await
    }

    /// Opens a value like a file, for reads and seeks. Returns `None` if the key does not exist. Like a
    /// [stream](Client::get_stream), the reader stays with the version that the key had at this call. It downloads little more
    /// than you read.
    ///
    /// ```no_run
    /// # use tokio::io::{AsyncReadExt, AsyncSeekExt};
    /// # async fn example(client: kv_client::Client) -> std::io::Result<()> {
    /// let mut table = client.get_reader("sales.parquet").await?.expect("it is there");
    /// table.seek(std::io::SeekFrom::End(-8)).await?;
    /// let footer_bytes = table.read_u32_le().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Client::get_stream`].
    pub async fn get_reader<F>(&self, key: impl IntoBytes<F>) -> Result<Option<ValueReader>, Error> {
        let opened = Download::open(self, key.into_bytes(), NEWEST, 0..u64::MAX, FIRST_BYTES_MAX).await?;
        Ok(opened.map(ValueReader::of_whole))
    }

    /// [`get_stream`](Client::get_stream) for a range of the value, such as `1000..` or `0..=99`. The range is cut at
    /// the end of the value.
    ///
    /// # Errors
    /// See [`Client::get_stream`].
    pub async fn get_stream_range<F>(
        &self,
        key: impl IntoBytes<F>,
        range: impl RangeBounds<u64>,
    ) -> Result<Option<ValueStream>, Error> {
        ValueStream::open(self, key.into_bytes(), NEWEST, offsets(range)).await
    }

    /// [`get_stream_range`](Client::get_stream_range) as of a past revision.
    ///
    /// # Errors
    /// See [`Client::get_at`].
    pub async fn get_stream_at<F>(
        &self,
        key: impl IntoBytes<F>,
        revision: Revision,
        range: impl RangeBounds<u64>,
    ) -> Result<Option<ValueStream>, Error> {
        ValueStream::open(self, key.into_bytes(), Some(revision), offsets(range)).await
    }
}

/// A version of a key whose bytes can be read.
#[doc(hidden)]
pub struct Download {
    stored: ListedKey,
    source: Source,
}

enum Source {
    /// The bytes from this offset on.
    Received(u64, Bytes),
    Kept(Arc<OpenVersion>),
    Object(Object),
}

impl Source {
    /// Returns the bytes in a range, which lies within the value.
    fn pieces(&self, range: Range<u64>, memory: &PieceMemory) -> Result<PieceStream, Error> {
        Ok(match self {
            _ if range.is_empty() => stream::empty().boxed(),
            Self::Received(offset, bytes)
                if *offset <= range.start && range.end - offset <= bytes.len() as u64 =>
            {
                one_piece(bytes.slice((range.start - offset) as usize..(range.end - offset) as usize))
            }
            Self::Received(..) => {
                return Err(Error::invalid(
                    "a download can read only the range that it has opened, until its stream ends",
                ));
            }
            Self::Kept(kept) => Arc::clone(kept).pieces(range, memory),
            Self::Object(object) => object.read_in(range, memory),
        })
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Download").field("revision", &self.stored.revision).finish_non_exhaustive()
    }
}

impl Download {
    /// Finds the version of a key, for a later read within `range`. If this has at most `whole_bytes_max` bytes, they
    /// are read at once.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn open(
        client: &Client,
        key: Bytes,
        at: Option<Revision>,
        range: Range<u64>,
        whole_bytes_max: u32,
    ) -> Result<Option<Self>, Error> {
        Self::find(client, key, at, range, whole_bytes_max).await
    }

    #[inline(never)]
    fn find(
        client: &Client,
        key: Bytes,
        at: Option<Revision>,
        range: Range<u64>,
        whole_bytes_max: u32,
    ) -> BoxFuture<'_, Result<Option<Self>, Error>> {
        Box::pin(async move {
            let length = range.end.saturating_sub(range.start);
            let wanted = Some(ByteRange { offset: range.start, length });
            let mut get = GetRequest { key, consistency: client.consistency, range: wanted, at_revision: at };
            for _ in 0..object::ATTEMPTS {
                let mut kept = OpenVersion::new(client, &get);
                let opening =
                    kept.open(&get, whole_bytes_max, client.until_for(length.min(whole_bytes_max.into())));
                let Some(OpenReply { found, mut written_at, mut attributes }) = opening.await? else {
                    return Ok(None);
                };
                let (opened, version) = (found.revision, value_of(found));
                // No object has attributes.
                let form = if attributes.is_empty() {
                    StoredForm::of(client, &get.key, at, &version).await?
                } else {
                    StoredForm::Plain
                };
                let (version, source) = match form {
                    StoredForm::Plain if is_whole(&get, &version.bytes, version.value_bytes) => {
                        let bytes = version.bytes.clone();
                        (version, Source::Received(range.start, bytes))
                    }
                    StoredForm::Plain => {
                        kept.move_nearby().await;
                        (version, Source::Kept(Arc::new(kept)))
                    }
                    StoredForm::LikeHeader(whole) => (whole.clone(), Source::Received(0, whole.bytes)),
                    StoredForm::Object(header, object) => {
                        (Value { value_bytes: object.bytes(), ..header }, Source::Object(object))
                    }
                    StoredForm::Replaced => {
                        get.consistency = Consistency::Linearizable;
                        continue;
                    }
                };
                let Value { revision, value_bytes, expires_at, .. } = version;
                if revision != opened {
                    (written_at, attributes) = (None, Bytes::new());
                }
                let stored = ListedKey {
                    key: get.key,
                    is_folder: false,
                    revision,
                    value_bytes,
                    expires_at,
                    written_at,
                    attributes,
                };
                return Ok(Some(Self { stored, source }));
            }
            Err(Error::Failed(texts::replaced()))
        })
    }

    /// [`Download::open`] for any version that a bucket keeps. A delete marker has no bytes.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn open_version(
        client: &Client,
        key: Bytes,
        choice: VersionChoice,
        range: Range<u64>,
        whole_bytes_max: u32,
    ) -> Result<Option<(VersionFacts, Self)>, Error> {
        Self::find_version(client, key, choice, range, whole_bytes_max).await
    }

    #[inline(never)]
    fn find_version(
        client: &Client,
        key: Bytes,
        choice: VersionChoice,
        range: Range<u64>,
        whole_bytes_max: u32,
    ) -> BoxFuture<'_, Result<Option<(VersionFacts, Self)>, Error>> {
        Box::pin(async move {
            let wanted =
                Some(ByteRange { offset: range.start, length: range.end.saturating_sub(range.start) });
            let get = GetRequest {
                key: key.clone(),
                consistency: client.consistency,
                range: wanted,
                at_revision: NEWEST,
            };
            let mut kept = OpenVersion::new(client, &get);
            let Some(OpenedVersion { opened, facts, is_current }) =
                kept.choose(&get, choice, whole_bytes_max).await?
            else {
                return Ok(None);
            };
            let OpenReply { found, written_at, attributes } = opened;
            let version = value_of(found);
            let Value { revision, value_bytes, expires_at, .. } = version;
            let mut stored = ListedKey {
                key,
                is_folder: false,
                revision,
                value_bytes,
                expires_at,
                written_at,
                attributes,
            };
            // Objects are older than versioning, and only a current one has its parts.
            let source = if is_current
                && facts.is_null
                && stored.attributes.is_empty()
                && let StoredForm::Object(header, object) =
                    StoredForm::of(client, &get.key, NEWEST, &version).await?
                && header.revision == revision
            {
                stored.value_bytes = object.bytes();
                Source::Object(object)
            } else if is_whole(&get, &version.bytes, value_bytes) {
                Source::Received(range.start, version.bytes)
            } else {
                kept.move_nearby().await;
                Source::Kept(Arc::new(kept))
            };
            Ok(Some((facts, Self { stored, source })))
        })
    }

    /// Returns the description of the version.
    #[must_use]
    pub fn stored_info(&self) -> &ListedKey {
        &self.stored
    }

    /// Reads a part of the range that was opened. Waits for the first piece, so that its error is that of this call.
    ///
    /// # Errors
    /// See [`Client::get_stream`].
    pub async fn read(self, range: Range<u64>, memory: &PieceMemory) -> Result<ValueStream, Error> {
        let mut value = self.into_stream(range, memory)?;
        let first = value.pieces.try_next().await?.unwrap_or_default();
        Ok(ValueStream { pieces: one_piece(first).chain(value.pieces).boxed(), ..value })
    }

    fn into_stream(self, range: Range<u64>, memory: &PieceMemory) -> Result<ValueStream, Error> {
        let value = self.into_idle_stream(range);
        Ok(ValueStream { pieces: value.source.pieces(value.range.clone(), memory)?.fuse().boxed(), ..value })
    }

    /// Returns a stream without pieces.
    fn into_idle_stream(self, range: Range<u64>) -> ValueStream {
        let Self { stored, source } = self;
        let ListedKey { revision, value_bytes, expires_at, .. } = stored;
        let range = range.start.min(value_bytes)..range.end.min(value_bytes);
        let pieces = stream::empty().boxed();
        ValueStream {
            revision,
            value_bytes,
            expires_at,
            stored,
            pieces,
            source,
            position: range.start,
            range,
        }
    }
}

fn one_piece(bytes: Bytes) -> PieceStream {
    stream::iter([Ok(bytes)]).boxed()
}

/// Returns a range whose end is not before its start.
fn offsets(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}
