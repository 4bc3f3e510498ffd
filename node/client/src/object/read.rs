//! Reads objects, and tells them from ordinary values.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures::{
    StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use kv_api::kv::{ByteRange, Revision};

use super::parts::{HEADER_BYTES, Header, object_of_part, part_key, upload_of_part, upload_prefix};
use crate::{
    Cause, Client, Error, Scan, Value,
    client::{NEWEST, NO_BYTES},
    download::pieces::{PieceMemory, PieceSource, PieceStream},
};

/// Error message if a value was replaced while it was read.
pub const REPLACED: &str = kv_api::cause::texts::REPLACED;

/// Maximum number of attempts to read an object while other clients replace it.
pub(crate) const ATTEMPTS: u32 = 5;

/// Range of a header in its value.
const HEADER: Option<ByteRange> = Some(ByteRange { offset: 0, length: HEADER_BYTES as u64 });

/// A range of what is stored at a key, and the object whose header that is.
type Identified = Option<(Value, Option<Object>)>;

/// Reads of keys whose values may be objects.
#[derive(Clone, Copy)]
pub(crate) struct ObjectReader<'a> {
    client: &'a Client,
}

impl<'a> ObjectReader<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Like [`KeyReader::get_stored`], but joins the value if it is stored in parts.
    pub(crate) async fn get_joined(
        self,
        key: Bytes,
        range: Option<ByteRange>,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        match self.client.reader().get_stored(key.clone(), range, at_revision).await? {
            Some(found) if found.value_bytes == HEADER_BYTES as u64 => {
                self.read_object(key, range, at_revision, found).await
            }
            found => Ok(found),
        }
    }

    /// Finds out whether `found`, which is a range of what is stored at `key`, is content or the header of an object.
    /// Returns a newer version if the key is written meanwhile.
    #[inline(never)]
    fn identify(
        self,
        key: &'a Bytes,
        range: Option<ByteRange>,
        at: Option<Revision>,
        mut found: Value,
    ) -> BoxFuture<'a, Result<Identified, Error>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS {
                if found.value_bytes != HEADER_BYTES as u64 {
                    return Ok(Some((found, None)));
                }
                if found.bytes.len() != HEADER_BYTES {
                    let Some(head) = self.client.reader().get_stored(key.clone(), HEADER, at).await? else {
                        return Ok(None);
                    };
                    found = head;
                }
                if found.value_bytes == HEADER_BYTES as u64 {
                    let object = Header::of(&found.bytes).map(|header| Object {
                        client: self.client.clone(),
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
                            at.is_some()
                                || self.client.linearizable().reader().revision_of(key).await?
                                    == Some(found.revision)
                        }
                    };
                    if is_content {
                        let part = within(range, found.value_bytes);
                        found.bytes = found.bytes.slice(part.start as usize..part.end as usize);
                        return Ok(Some((found, None)));
                    }
                }
                let Some(newer) =
                    self.client.linearizable().reader().get_stored(key.clone(), range, at).await?
                else {
                    return Ok(None);
                };
                found = newer;
            }
            Err(Error::Failed(kv_api::cause::texts::replaced()))
        })
    }

    /// Returns the version of a key without its bytes, and its object if it is one. Reads no value that is longer than a
    /// header.
    #[inline(never)]
    pub(crate) fn look_up(
        self,
        key: &'a Bytes,
        at: Option<Revision>,
    ) -> BoxFuture<'a, Result<Identified, Error>> {
        Box::pin(async move {
            let Some(found) = self.client.reader().get_stored(key.clone(), NO_BYTES, at).await? else {
                return Ok(None);
            };
            self.identify(key, NO_BYTES, at, found).await
        })
    }

    /// Returns the object of a key. A key that is invalid, forbidden or damaged has none, so that it does not make a call
    /// fail that concerns other keys.
    pub(crate) async fn object_at(self, key: &Bytes, at: Option<Revision>) -> Result<Option<Object>, Error> {
        match self.look_up(key, at).await {
            Err(error) if error.may_concern_one_call() => Ok(None),
            found => Ok(found?.and_then(|(_, object)| object)),
        }
    }

    /// Returns the content of the object if `found` is its header, and else `found`.
    #[inline(never)]
    fn read_object(
        self,
        key: Bytes,
        range: Option<ByteRange>,
        at_revision: Option<Revision>,
        mut found: Value,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            let mut attempts = 1;
            loop {
                let (head, object) = match self.identify(&key, range, at_revision, found).await? {
                    Some((head, Some(object))) => (head, object),
                    content => return Ok(content.map(|(content, _)| content)),
                };
                let value_bytes = object.bytes();
                let Range { start: from, end: to } = within(range, value_bytes);
                let value_bytes_max = self.client.limits_for(&key).await?.value_bytes_max;
                if to - from > u64::from(value_bytes_max) {
                    let why =
                        format!("the value has {value_bytes} bytes; read it with `get_stream`, or in parts");
                    return Err(Error::invalid(why));
                }
                let pieces = object.read(from..to);
                match pieces.try_fold(BytesMut::new(), async |all, piece| Ok(append(all, &piece))).await {
                    Ok(bytes) => return Ok(Some(Value { bytes: bytes.freeze(), value_bytes, ..head })),
                    Err(error) if error.cause() == Some(Cause::Replaced) && attempts < ATTEMPTS => {
                        attempts += 1
                    }
                    Err(error) => return Err(error),
                }
                let Some(newer) = self.client.reader().get_stored(key.clone(), range, at_revision).await?
                else {
                    return Ok(None);
                };
                found = newer;
            }
        })
    }
}

/// Form of a stored version.
pub(crate) enum StoredForm {
    /// An ordinary value.
    Plain,
    /// An ordinary value with the length of a header, and all its bytes.
    LikeHeader(Value),
    /// A header, and its object.
    Object(Value, Object),
    /// The key was written or deleted meanwhile.
    Replaced,
}

impl StoredForm {
    /// Finds out what a version is. `found` may have any of its bytes. Makes calls only if it has the length of a header.
    pub(crate) async fn of(
        client: &Client,
        key: &Bytes,
        at: Option<Revision>,
        found: &Value,
    ) -> Result<Self, Error> {
        if found.value_bytes != HEADER_BYTES as u64 {
            return Ok(Self::Plain);
        }
        Ok(match client.object_reader().identify(key, HEADER, at, found.clone()).await? {
            Some((header, Some(object))) => Self::Object(header, object),
            Some((whole, None)) if whole.value_bytes == HEADER_BYTES as u64 => Self::LikeHeader(whole),
            _ => Self::Replaced,
        })
    }
}

/// Returns the offsets of a range, cut at the end of a value of this length.
fn within(range: Option<ByteRange>, value_bytes: u64) -> Range<u64> {
    range.map_or(0..value_bytes, |range| range.offsets_in(value_bytes))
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
        Ok(client
            .object_reader()
            .identify(key, NO_BYTES, revision, found.clone())
            .await?
            .and_then(|(_, object)| object))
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
        self.read_in(range, &PieceMemory::default())
    }

    pub(crate) fn read_in(&self, range: Range<u64>, memory: &PieceMemory) -> PieceStream {
        let expected_crc = (range == (0..self.bytes())).then_some(self.header.content_crc);
        let (object, range) = (self.clone(), range.start..range.end.min(self.bytes()));
        verified(
            memory.read(range, PieceSource::Distant, move |piece| object.clone().read_piece(piece)),
            expected_crc,
        )
    }

    #[inline(never)]
    fn read_piece(self, mut piece: Range<u64>) -> BoxFuture<'static, Result<Bytes, Error>> {
        Box::pin(async move {
            let (part_bytes, mut found) = (u64::from(self.header.plan.part_bytes).max(1), Vec::new());
            while !piece.is_empty() {
                let (part, offset) = (piece.start / part_bytes, piece.start % part_bytes);
                let length = (part_bytes - offset).min(piece.end - piece.start);
                found.push(self.read_part(part as u32, ByteRange { offset, length }).await?);
                piece.start += length;
            }
            Ok(if let [only] = found.as_slice() { only.clone() } else { found.concat().into() })
        })
    }

    async fn read_part(&self, part: u32, range: ByteRange) -> Result<Bytes, Error> {
        let key = part_key(&self.key, self.header.upload, part);
        let found = self.client.reader().get_stored(key.into(), Some(range), self.revision).await?;
        match found.map(|found| found.bytes).filter(|found| found.len() as u64 == range.length) {
            Some(found) => Ok(found),
            None if self.revision.is_none() && self.is_replaced().await? => {
                Err(Error::Failed(kv_api::cause::texts::replaced()))
            }
            None => Err(Error::corrupt(format!("part {part} is missing; store the file again"))),
        }
    }

    async fn is_replaced(&self) -> Result<bool, Error> {
        let now = self.client.reader().get_stored(self.key.clone(), HEADER, NEWEST).await?;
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
fn verified(pieces: PieceStream, expected_crc: Option<u32>) -> PieceStream {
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
