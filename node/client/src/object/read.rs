//! Reads long values and objects piece by piece.

use std::{
    fmt,
    future::ready,
    ops::{Bound, Range, RangeBounds},
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use futures::{
    Stream, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use kv_api::kv::{ByteRange, Revision};

use super::parts::{HEADER_BYTES, Header, object_of_part, part_key, upload_of_part, upload_prefix};
use crate::{
    Client, Error, IntoBytes, Scan, Value,
    client::{NEWEST, NO_BYTES},
    shared::in_background,
};

/// Error message if a value was replaced while it was read.
pub const REPLACED: &str = "the value was replaced while it was read; read it again";

/// Number of bytes that one request reads.
const PIECE_BYTES: u64 = 4 << 20;
/// Maximum number of requests in flight.
const REQUESTS_MAX: usize = 4;
/// Maximum number of attempts to read an object while other clients replace it.
const ATTEMPTS: u32 = 5;

/// Range of a header in its value.
const HEADER: Option<ByteRange> = Some(ByteRange { offset: 0, length: HEADER_BYTES as u64 });

/// A range of what is stored at a key, and the object whose header that is.
type Identified = Option<(Value, Option<Object>)>;

type Pieces = BoxStream<'static, Result<Bytes, Error>>;

/// A value that arrives in pieces, in order. The stream ends after the first error.
pub struct ValueStream {
    /// Revision of the key.
    pub revision: Revision,
    /// Length of the whole value in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
    pieces: Pieces,
}

impl Stream for ValueStream {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.pieces.poll_next_unpin(cx)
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
    /// Like [`Client::get_stored`], but joins the value if it is stored in parts.
    pub(crate) async fn get_joined(
        &self,
        key: Bytes,
        range: Option<ByteRange>,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        match self.get_stored(key.clone(), range, at_revision).await? {
            // In a box, because it is rare, and each read would copy its state.
            Some(found) if found.value_bytes == HEADER_BYTES as u64 => {
                Box::pin(self.read_object(key, range, at_revision, found)).await
            }
            found => Ok(found),
        }
    }

    /// Finds out whether `found`, which is a range of what is stored at `key`, is content or the header of an object.
    /// Returns a newer version if the key is written meanwhile.
    async fn identify(
        &self,
        key: &Bytes,
        range: Option<ByteRange>,
        at: Option<Revision>,
        mut found: Value,
    ) -> Result<Identified, Error> {
        for _ in 0..ATTEMPTS {
            if found.value_bytes != HEADER_BYTES as u64 {
                return Ok(Some((found, None)));
            }
            if found.bytes.len() != HEADER_BYTES {
                let Some(head) = self.get_stored(key.clone(), HEADER, at).await? else { return Ok(None) };
                found = head;
            }
            if found.value_bytes == HEADER_BYTES as u64 {
                let object = Header::of(&found.bytes).map(|header| Object {
                    client: self.clone(),
                    key: key.clone(),
                    header,
                    revision: at,
                });
                let is_content = match object {
                    None => true,
                    Some(object) if object.is_genuine(found.revision).await? => {
                        return Ok(Some((found, Some(object))));
                    }
                    // The parts of an object are also missing after it was replaced.
                    Some(_) => {
                        at.is_some() || self.linearizable().revision_of(key).await? == Some(found.revision)
                    }
                };
                if is_content {
                    let part = within(range, found.value_bytes);
                    found.bytes = found.bytes.slice(part.start as usize..part.end as usize);
                    return Ok(Some((found, None)));
                }
            }
            let Some(newer) = self.linearizable().get_stored(key.clone(), range, at).await? else {
                return Ok(None);
            };
            found = newer;
        }
        Err(Error::Failed(REPLACED.into()))
    }

    /// Returns the version of a key without its bytes, and its object if it is one. Reads no value that is longer than a
    /// header.
    pub(crate) async fn look_up(&self, key: &Bytes, at: Option<Revision>) -> Result<Identified, Error> {
        let Some(found) = self.get_stored(key.clone(), NO_BYTES, at).await? else { return Ok(None) };
        self.identify(key, NO_BYTES, at, found).await
    }

    /// Returns the object of a key. A key that is invalid, forbidden or damaged has none, so that it does not make a call
    /// fail that concerns other keys.
    pub(crate) async fn object_at(&self, key: &Bytes, at: Option<Revision>) -> Result<Option<Object>, Error> {
        match self.look_up(key, at).await {
            Err(error) if error.may_concern_one_call() => Ok(None),
            found => Ok(found?.and_then(|(_, object)| object)),
        }
    }

    /// Returns the content of the object if `found` is its header, and else `found`.
    async fn read_object(
        &self,
        key: Bytes,
        range: Option<ByteRange>,
        at_revision: Option<Revision>,
        mut found: Value,
    ) -> Result<Option<Value>, Error> {
        let mut attempts = 1;
        loop {
            let (head, object) = match self.identify(&key, range, at_revision, found).await? {
                Some((head, Some(object))) => (head, object),
                content => return Ok(content.map(|(content, _)| content)),
            };
            let value_bytes = object.bytes();
            let Range { start: from, end: to } = within(range, value_bytes);
            let value_bytes_max = self.limits().await?.value_bytes_max;
            if to - from > u64::from(value_bytes_max) {
                let why =
                    format!("the value has {value_bytes} bytes; read it with `get_stream`, or in parts");
                return Err(Error::Invalid(why));
            }
            let pieces = object.read(from..to);
            match pieces.try_fold(BytesMut::new(), async |all, piece| Ok(append(all, &piece))).await {
                Ok(bytes) => return Ok(Some(Value { bytes: bytes.freeze(), value_bytes, ..head })),
                Err(Error::Failed(why)) if why == REPLACED && attempts < ATTEMPTS => attempts += 1,
                Err(error) => return Err(error),
            }
            let Some(newer) = self.get_stored(key.clone(), range, at_revision).await? else {
                return Ok(None);
            };
            found = newer;
        }
    }

    /// Reads a value of any length, with at most 32 MiB of memory. Returns `None` if the key does not exist.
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
    /// See [`Client::get`]. The stream ends with [`Error::Failed`] if the key is written or touched meanwhile, and
    /// with [`Error::Corrupt`] if the content does not match its checksum.
    pub async fn get_stream<F>(&self, key: impl IntoBytes<F>) -> Result<Option<ValueStream>, Error> {
        self.get_stream_range(key, ..).await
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
        self.stream(key.into_bytes(), NEWEST, offsets(range)).await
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
        self.stream(key.into_bytes(), Some(revision), offsets(range)).await
    }

    async fn stream(
        &self,
        key: Bytes,
        at: Option<Revision>,
        range: Range<u64>,
    ) -> Result<Option<ValueStream>, Error> {
        let piece_at =
            move |offset: u64, end: u64| Some(ByteRange { offset, length: PIECE_BYTES.min(end - offset) });
        let first = piece_at(range.start, range.end);
        let Some(found) = self.get_stored(key.clone(), first, at).await? else { return Ok(None) };
        let Some((head, object)) = self.identify(&key, first, at, found).await? else { return Ok(None) };
        let Value { revision, value_bytes, expires_at, .. } = head;
        if let Some(object) = object {
            let value_bytes = object.bytes();
            let pieces = object.read(range.start.min(value_bytes)..range.end.min(value_bytes));
            return Ok(Some(ValueStream { revision, value_bytes, expires_at, pieces }));
        }
        let (client, end) = (self.clone(), range.end.min(value_bytes));
        let rest = (range.start.saturating_add(head.bytes.len() as u64)..end).step_by(PIECE_BYTES as usize);
        let rest = rest.map(move |offset| {
            let (client, key) = (client.clone(), key.clone());
            in_background(async move {
                let piece = client.get_stored(key, piece_at(offset, end), at).await?;
                let piece = piece.filter(|piece| piece.revision == revision);
                piece.map(|piece| piece.bytes).ok_or_else(|| Error::Failed(REPLACED.into()))
            })
        });
        let pieces = stream::once(ready(Ok(head.bytes))).chain(stream::iter(rest).buffered(REQUESTS_MAX));
        // Only objects have a checksum of the whole content.
        let expected_crc = None;
        Ok(Some(ValueStream {
            revision,
            value_bytes,
            expires_at,
            pieces: until_error(pieces.boxed(), expected_crc),
        }))
    }
}

/// Returns the offsets of a range, cut at the end of a value of this length.
fn within(range: Option<ByteRange>, value_bytes: u64) -> Range<u64> {
    let ByteRange { offset, length } = range.unwrap_or(ByteRange { offset: 0, length: u64::MAX });
    offset.min(value_bytes)..offset.saturating_add(length).min(value_bytes)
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

/// An object that is stored in parts.
#[derive(Clone, Debug)]
pub struct Object {
    client: Client,
    key: Bytes,
    header: Header,
    /// Past revision to read; `None`: the newest one.
    revision: Option<Revision>,
}

/// A piece of a part.
#[derive(Clone, Copy)]
struct Piece {
    part: u32,
    offset: u64,
    bytes: u64,
}

impl Object {
    /// Returns the object of a key, if the value of the key is the header of an object. `found` is that
    /// value, or a part of it.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn behind(
        client: &Client,
        key: &Bytes,
        revision: Option<Revision>,
        found: &Value,
    ) -> Result<Option<Self>, Error> {
        Ok(client.identify(key, NO_BYTES, revision, found.clone()).await?.and_then(|(_, object)| object))
    }

    /// Returns false if the header, which has this revision, is only content that looks like one.
    async fn is_genuine(&self, revision: Revision) -> Result<bool, Error> {
        if self.header.follows_its_checks(revision) {
            return Ok(true);
        }
        let mut parts = Scan::prefix(upload_prefix(&self.key, self.header.upload)).limit(1);
        parts.at_revision = self.revision;
        // A node that is behind may lack the parts.
        Ok(self.client.linearizable().count(parts).await? > 0)
    }

    /// Returns true if `key` is that of a part of this object.
    pub(crate) fn has_part(&self, key: &[u8]) -> bool {
        upload_of_part(key) == Some(self.header.upload) && object_of_part(key) == Some(&self.key)
    }

    /// Returns the length of the content.
    pub fn bytes(&self) -> u64 {
        self.header.plan.total_bytes
    }

    /// Reads a range of the content, in order. Verifies the checksum if the range is the whole content.
    pub fn read(&self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, Error>> {
        let plan = self.header.plan;
        let expected_crc = (range == (0..self.bytes())).then_some(self.header.content_crc);
        let pieces = (0..plan.parts).flat_map(move |part| {
            let (start, length) = plan.part(part);
            let end = (start + u64::from(length)).min(range.end);
            let from = start.max(range.start);
            // Empty for a part outside of the requested range.
            let pieces = (from..end.max(from)).step_by(PIECE_BYTES as usize);
            pieces.map(move |at| Piece { part, offset: at - start, bytes: PIECE_BYTES.min(end - at) })
        });
        let object = self.clone();
        let pieces = stream::iter(pieces).map(move |piece| in_background(object.clone().read_piece(piece)));
        until_error(pieces.buffered(REQUESTS_MAX).boxed(), expected_crc)
    }

    async fn read_piece(self, piece: Piece) -> Result<Bytes, Error> {
        let Piece { part, offset, bytes } = piece;
        let key = part_key(&self.key, self.header.upload, part);
        let part_of_value = Some(ByteRange { offset, length: bytes });
        let found = self.client.get_stored(key.into(), part_of_value, self.revision).await?;
        match found.map(|found| found.bytes).filter(|found| found.len() as u64 == bytes) {
            Some(found) => Ok(found),
            None if self.revision.is_none() && self.is_replaced().await? => {
                Err(Error::Failed(REPLACED.into()))
            }
            None => Err(Error::Corrupt(format!("part {part} is missing; store the file again"))),
        }
    }

    async fn is_replaced(&self) -> Result<bool, Error> {
        let now = self.client.get_stored(self.key.clone(), HEADER, NEWEST).await?;
        let Some(now) = now else { return Ok(true) };
        Ok(Header::of(&now.bytes).is_none_or(|header| header.upload != self.header.upload))
    }
}

fn append(mut all: BytesMut, piece: &[u8]) -> BytesMut {
    all.extend_from_slice(piece);
    all
}

/// Ends the stream after the first error. If `expected_crc` is given, also verifies the checksum of the content
/// at the end.
fn until_error(pieces: Pieces, expected_crc: Option<u32>) -> Pieces {
    // `None` after an error: the stream then ends.
    let state = Some((pieces, crc32fast::Hasher::new()));
    stream::unfold(state, move |state| async move {
        let (mut pieces, mut crc) = state?;
        match pieces.next().await {
            Some(Ok(piece)) => {
                if expected_crc.is_some() {
                    crc.update(&piece);
                }
                Some((Ok(piece), Some((pieces, crc))))
            }
            Some(Err(error)) => Some((Err(error), None)),
            None if expected_crc.is_some_and(|expected| expected != crc.finalize()) => {
                let why = "its parts do not have the checksum in its header; store the file again";
                Some((Err(Error::Corrupt(why.into())), None))
            }
            None => None,
        }
    })
    .boxed()
}
