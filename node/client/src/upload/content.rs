//! Divides the content of a value into parts.

use std::{fmt::Display, ops::RangeInclusive, pin::Pin};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, future::BoxFuture, stream};
use kv_api::{
    transport::buffers::PooledBuffer,
    uploads::{LEASE_PART, PARTS_MAX},
};

use crate::Error;

/// Usual length of a part in bytes.
pub(crate) const PART_BYTES: u64 = 4 << 20;
/// Maximum length of the chunks in which nodes store and verify a value, in bytes. Downloads are fastest if parts end with a chunk.
pub(crate) const CHUNK_BYTES: u64 = kv_api::limits::VALUE_CHUNK_BYTES as u64;
/// Number of parts from which on they get longer, if the length of the content is known.
pub(crate) const PARTS_USUAL: u32 = 32_768;
/// Maximum number of parts of one value that are being filled or sent.
pub(crate) const IN_FLIGHT_MAX: usize = 3;

/// Source of the content of a value.
pub trait PartReader: Send {
    /// Returns the next part. Its length is the end of `bytes`, or a multiple of the start. The last part may have any
    /// shorter length, and may be empty.
    fn read_part(
        &mut self,
        bytes: RangeInclusive<usize>,
    ) -> impl Future<Output = Result<ValuePart, Error>> + Send;
}

/// A [`PartReader`] of any type, so that an upload is compiled only once.
pub(crate) struct BoxedPartReader<'a>(Box<dyn DynPartReader + 'a>);

impl<'a> BoxedPartReader<'a> {
    pub(crate) fn new(reader: impl PartReader + 'a) -> Self {
        Self(Box::new(reader))
    }

    pub(crate) fn of_stream<E: Display>(content: impl Stream<Item = Result<Bytes, E>> + Send + 'a) -> Self {
        Self::new(StreamParts::new(content))
    }

    pub(crate) fn read_part(
        &mut self,
        bytes: RangeInclusive<usize>,
    ) -> BoxFuture<'_, Result<ValuePart, Error>> {
        self.0.read_boxed(bytes)
    }
}

trait DynPartReader: Send {
    fn read_boxed(&mut self, bytes: RangeInclusive<usize>) -> BoxFuture<'_, Result<ValuePart, Error>>;
}

impl<R: PartReader> DynPartReader for R {
    fn read_boxed(&mut self, bytes: RangeInclusive<usize>) -> BoxFuture<'_, Result<ValuePart, Error>> {
        Box::pin(self.read_part(bytes))
    }
}

/// Part of the content of a value.
pub struct ValuePart {
    /// Content of the part.
    pub bytes: Bytes,
    /// True if the content is known to end here.
    pub is_last: bool,
    /// Dropped when the part is stored. It is not in `bytes`, because the caches of a node may keep these.
    pub reservation: Box<dyn Send + Sync>,
}

/// Reader of a stream. All its parts but the last have the full length, so that a second upload can compare them.
struct StreamParts<S> {
    pieces: Pin<Box<S>>,
    /// Bytes that were received, and not returned yet.
    rest: Bytes,
    /// True after the first part. Until then, the buffer grows with the content, which is often short.
    is_long: bool,
}

impl<S> StreamParts<S> {
    fn new(pieces: S) -> Self {
        Self { pieces: Box::pin(pieces), rest: Bytes::new(), is_long: false }
    }
}

impl<E: Display, S: Stream<Item = Result<Bytes, E>> + Send> PartReader for StreamParts<S> {
    async fn read_part(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, Error> {
        let (part_bytes, mut part) = (*bytes.end(), PooledBuffer::default());
        let bytes = loop {
            if part.is_empty() && self.rest.len() >= part_bytes {
                break self.rest.split_to(part_bytes);
            }
            let taken = self.rest.len().min(part_bytes - part.len());
            if part.len() + taken > part.capacity() {
                let grown = (part.len() + taken).max(4 * part.len());
                part.grow(if self.is_long { part_bytes } else { grown.min(part_bytes) });
            }
            part.extend_from_slice(&self.rest.split_to(taken));
            if part.len() == part_bytes {
                break part.freeze();
            }
            // An empty slice would keep the memory of its piece.
            self.rest = Bytes::new();
            match self.pieces.next().await {
                Some(piece) => self.rest = piece.map_err(|error| Error::content(error.to_string()))?,
                None => break part.freeze(),
            }
        };
        self.is_long = true;
        Ok(ValuePart { is_last: bytes.len() < part_bytes, bytes, reservation: Box::new(()) })
    }
}

/// Lengths of the parts of one value.
#[derive(Clone, Copy, Debug)]
struct PartLengths {
    /// Length of the content, if it is known.
    content_bytes: Option<u64>,
    /// Maximum length of a part that the cluster accepts.
    bytes_max: u64,
    /// True if all parts but the last must have the usual length.
    is_even: bool,
    /// Number and length of the parts so far.
    count: u32,
    bytes: u64,
}

impl PartLengths {
    fn usual(&self) -> u64 {
        self.rounded(self.content_bytes.unwrap_or_default() / u64::from(PARTS_USUAL))
    }

    fn rounded(&self, bytes: u64) -> u64 {
        bytes.min(self.bytes_max).next_multiple_of(CHUNK_BYTES).max(PART_BYTES).min(self.bytes_max)
    }

    /// Returns the lengths that the next part may have. Short parts never use up the numbers that the rest needs.
    fn next(&self) -> RangeInclusive<usize> {
        let usual = self.usual();
        let total = self.content_bytes.unwrap_or(usual * u64::from(PARTS_MAX));
        let has_spare_numbers = self.count < PARTS_USUAL
            && self.content_bytes.is_none_or(|total| total / usual < u64::from(LEASE_PART - PARTS_USUAL));
        let (least, most) = if self.is_even {
            (usual, usual)
        } else if has_spare_numbers {
            // After a short part, the next one ends where a usual one would. So equal values have mostly equal parts.
            (CHUNK_BYTES.min(usual), (usual - self.bytes % usual).max(CHUNK_BYTES.min(usual)))
        } else {
            let numbers = u64::from(LEASE_PART.saturating_sub(self.count).max(1));
            let bytes = usual.max(self.rounded(total.saturating_sub(self.bytes).div_ceil(numbers)));
            (bytes, bytes)
        };
        least as usize..=most as usize
    }

    fn add(&mut self, part_bytes: usize) {
        self.count += 1;
        self.bytes += part_bytes as u64;
    }

    /// Returns an error if the parts so far contradict the declared length of the content.
    fn check(&self, is_ended: bool) -> Result<(), Error> {
        match self.content_bytes {
            Some(declared) if self.bytes > declared => {
                Err(Error::content(format!("it has more than the {declared} bytes that were declared")))
            }
            Some(declared) if is_ended && self.bytes < declared => Err(Error::content(format!(
                "it ends after {} of the {declared} bytes that were declared",
                self.bytes
            ))),
            _ => Ok(()),
        }
    }
}

/// The parts of a value, of which the first one was read.
pub(crate) struct ValueParts<'a> {
    reader: BoxedPartReader<'a>,
    lengths: PartLengths,
    first: Option<ValuePart>,
    is_ended: bool,
}

impl<'a> ValueParts<'a> {
    /// Reads the first part. `is_even`: only the last part may be short.
    pub(crate) async fn begin(
        reader: BoxedPartReader<'a>,
        content_bytes: Option<u64>,
        bytes_max: u32,
        is_even: bool,
    ) -> Result<Self, Error> {
        let lengths =
            PartLengths { content_bytes, bytes_max: bytes_max.max(1).into(), is_even, count: 0, bytes: 0 };
        let mut parts = Self { reader, lengths, first: None, is_ended: false };
        parts.first = Some(parts.read(lengths.next()).await?);
        Ok(parts)
    }

    async fn read(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, Error> {
        let part = self.reader.read_part(bytes).await?;
        self.lengths.add(part.bytes.len());
        self.is_ended = part.is_last;
        self.lengths.check(part.is_last || part.bytes.is_empty())?;
        Ok(part)
    }

    /// Returns the whole content if it is shorter than a part, and than `bytes_end`.
    pub(crate) fn take_short(&mut self, bytes_end: usize) -> Option<ValuePart> {
        let bytes_end = bytes_end.min(self.lengths.usual() as usize);
        self.first.take_if(|first| self.is_ended && first.bytes.len() < bytes_end)
    }

    /// Returns all parts. None is empty.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<ValuePart, Error>> + Send {
        stream::try_unfold(self, |mut parts| async move {
            let part = match parts.first.take() {
                Some(first) => first,
                None if parts.is_ended => return Ok(None),
                None => parts.read(parts.lengths.next()).await?,
            };
            Ok((!part.bytes.is_empty()).then_some((part, parts)))
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;

    use super::*;

    async fn cut(pieces: Vec<Result<&'static str, &str>>) -> Result<Vec<Bytes>, Error> {
        let reader = StreamParts::new(stream::iter(pieces).map_ok(Bytes::from));
        let parts = ValueParts::begin(BoxedPartReader::new(reader), None, 3, true).await?;
        parts.into_stream().map_ok(|part| part.bytes).try_collect().await
    }

    #[tokio::test]
    async fn a_content_is_cut_into_parts_of_equal_length() {
        for (pieces, expected) in [
            (vec![], vec![]),
            (vec!["", "ab"], vec!["ab"]),
            (vec!["ab", "c"], vec!["abc"]),
            (vec!["abcd", "", "efgh", "i"], vec!["abc", "def", "ghi"]),
            (vec!["abcdefgh"], vec!["abc", "def", "gh"]),
        ] {
            assert_eq!(cut(pieces.into_iter().map(Ok).collect()).await.unwrap(), expected);
        }
        assert_eq!(
            cut(vec![Ok("abcd"), Err("disk on fire")]).await,
            Err(Error::Content("disk on fire".into()))
        );
    }

    #[test]
    fn part_after_a_short_one_ends_where_a_usual_one_would() {
        let mut lengths =
            PartLengths { content_bytes: None, bytes_max: 64 << 20, is_even: false, count: 0, bytes: 0 };
        let longest_after = [1 << 20, 3 << 20].map(|bytes| {
            lengths.add(bytes);
            *lengths.next().end()
        });
        assert_eq!(longest_after, [3 << 20, 4 << 20]);
    }

    /// Catches: a long value that runs out of numbers, because its first parts were short; a part that ends within a chunk.
    #[test]
    fn shortest_parts_suffice_for_each_length() {
        let bytes_max = 64 << 20;
        let known = [5_000_000, 200_000_000_001, 5 << 40, 7 << 40, bytes_max * u64::from(LEASE_PART)];
        for (content_bytes, total) in
            known.map(|bytes| (Some(bytes), bytes)).into_iter().chain([(None, 512 << 30)])
        {
            let mut lengths = PartLengths { content_bytes, bytes_max, is_even: false, count: 0, bytes: 0 };
            while lengths.bytes < total {
                let (least, most) = lengths.next().into_inner();
                assert!([least, most].iter().all(|bytes| (*bytes as u64).is_multiple_of(CHUNK_BYTES)));
                assert!(least <= most && most as u64 <= bytes_max);
                lengths.add(least);
            }
            assert!(lengths.count <= LEASE_PART, "{lengths:?}");
        }
    }
}
