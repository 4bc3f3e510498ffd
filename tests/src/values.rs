//! Values that cannot be compressed, and that their seed repeats.

use std::ops::Range;

use futures::{Stream, TryStreamExt as _, stream};
use kv_client::{Bytes, Client, PutOptions};
// kv-fixture is optimised. A generator of `rand` is generic, so it would be compiled here, without optimisation.
pub use kv_fixture::rng::noise;

const MIB: u64 = 1 << 20;
const PART_BYTES: u64 = PutOptions::PART_BYTES;

/// Content that can be computed at any offset. From 4,000 MB on, most of its bytes are zeros.
#[derive(Clone, Copy)]
pub struct LongValue {
    /// Chooses the bytes.
    pub seed: u64,
    /// Length.
    pub bytes: u64,
}

impl LongValue {
    /// Returns the bytes of a range, at most one MiB at a time.
    pub fn pieces(self, range: Range<u64>) -> impl Iterator<Item = Bytes> + Send {
        (range.start / MIB..range.end.div_ceil(MIB)).map(move |number| {
            let mut piece = vec![0; MIB as usize];
            let random_bytes = if self.bytes < 4_000_000_000 { piece.len() } else { 64 };
            piece[..random_bytes].copy_from_slice(&noise(self.seed << 32 | number, random_bytes));
            let [start, end] =
                [range.start, range.end].map(|at| at.saturating_sub(number * MIB).min(MIB) as usize);
            Bytes::from(piece).slice(start..end)
        })
    }

    /// Returns all bytes.
    pub fn stream(self) -> impl Stream<Item = Result<Bytes, &'static str>> + Send {
        stream::iter(self.pieces(0..self.bytes).map(Ok))
    }

    /// Returns the first `bytes`, and then an error.
    pub fn broken(self, bytes: u64) -> impl Stream<Item = Result<Bytes, &'static str>> + Send {
        stream::iter(self.pieces(0..bytes).map(Ok).chain([Err("interrupted")]))
    }

    async fn assert_range(self, client: &Client, key: &str, range: Range<u64>) {
        let mut value = client.get_stream_range(key.to_owned(), range.clone()).await.unwrap().unwrap();
        assert_eq!(value.value_bytes, self.bytes);
        let mut at = range.start;
        while let Some(mut piece) = value.try_next().await.unwrap() {
            let end = at + piece.len() as u64;
            assert!(
                self.pieces(at..end).all(|expected| piece.split_to(expected.len()) == expected),
                "{key} at {at}"
            );
            at = end;
        }
        assert_eq!(at, range.end.min(self.bytes));
    }

    /// Checks that a key has this value, as a whole and in ranges.
    pub async fn assert_is(self, client: &Client, key: &str) {
        let end = self.bytes;
        for range in
            [0..u64::MAX, PART_BYTES - 1..PART_BYTES + 1, end / 2..end / 2 + 9 * MIB, end - 1..end + 9]
        {
            self.assert_range(client, key, range.start.min(end)..range.end).await;
        }
    }
}
