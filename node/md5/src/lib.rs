//! MD5 of several streams at once. Each step needs the one before, so one stream can use only one lane of a vector register.
//! With a stream in each lane, all of them together take about as long as one.
//!
//! This is a crate of its own, so that debug builds can optimise it.

mod scalar;
mod steps;
#[cfg(target_arch = "x86_64")]
mod x86;

use std::array::from_fn;

/// Length of a block in bytes.
const BLOCK_BYTES: usize = 64;

type Block = [u8; BLOCK_BYTES];

/// MD5 of the bytes so far.
#[derive(Clone, Debug)]
pub struct Md5Stream {
    state: [u32; 4],
    /// Start of the next block.
    partial: Vec<u8>,
    bytes: u64,
}

impl Default for Md5Stream {
    fn default() -> Self {
        Self { state: [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476], partial: Vec::new(), bytes: 0 }
    }
}

impl Md5Stream {
    /// Hashes the next bytes of this stream alone.
    pub fn update(&mut self, bytes: &[u8]) {
        let blocks = self.take_ends(bytes);
        compress_some(&mut [Lane { state: &mut self.state, blocks }]);
    }

    /// Returns the digest.
    #[must_use]
    pub fn finish(mut self) -> [u8; 16] {
        let bits = self.bytes.wrapping_mul(8).to_le_bytes();
        let mut end = std::mem::take(&mut self.partial);
        end.push(0x80);
        end.resize((end.len() + bits.len()).next_multiple_of(BLOCK_BYTES) - bits.len(), 0);
        end.extend(bits);
        self.update(&end);
        self.state.iter().rev().fold(0, |digest, word| digest << 32 | u128::from(*word)).to_le_bytes()
    }

    /// Completes the partial block with the first bytes, and keeps the last ones for the next. Returns the whole blocks between
    /// them, which the caller must hash.
    fn take_ends<'a>(&mut self, mut bytes: &'a [u8]) -> &'a [Block] {
        self.bytes = self.bytes.wrapping_add(bytes.len() as u64);
        if !self.partial.is_empty() {
            let (start, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.partial.len()));
            self.partial.extend_from_slice(start);
            let Ok(block) = Block::try_from(&*self.partial) else { return &[] };
            [self.state] = scalar::compress([self.state], [&[block]]);
            self.partial.clear();
            bytes = rest;
        }
        let (blocks, end) = bytes.as_chunks();
        self.partial.extend_from_slice(end);
        blocks
    }
}

/// Returns the number of streams that [`update_together`] hashes in little more than the time of one, on this processor.
#[must_use]
pub fn lanes() -> usize {
    #[cfg(target_arch = "x86_64")]
    if x86::has_lanes() {
        return 2 * x86::LANES;
    }
    2
}

/// Hashes the next bytes of each stream. Fastest if they have equal lengths.
pub fn update_together<'a>(streams: impl IntoIterator<Item = (&'a mut Md5Stream, &'a [u8])>) {
    let mut waiting = Vec::new();
    for (stream, bytes) in streams {
        let blocks = stream.take_ends(bytes);
        waiting.push(Lane { state: &mut stream.state, blocks });
    }
    while !waiting.is_empty() {
        compress_some(&mut waiting);
        waiting.retain(|lane| !lane.blocks.is_empty());
    }
}

/// State of a stream, and its blocks that are not hashed yet.
struct Lane<'a> {
    state: &'a mut [u32; 4],
    blocks: &'a [Block],
}

/// Hashes the first streams with the function that suits their number.
fn compress_some(waiting: &mut [Lane<'_>]) {
    match waiting.len().min(lanes()) {
        #[cfg(target_arch = "x86_64")]
        ..=2 if x86::beats_scalar() => compress_first(waiting, x86::compress::<1, 8>),
        1 => compress_first(waiting, scalar::compress::<1>),
        #[cfg(target_arch = "x86_64")]
        3..=8 => compress_first(waiting, x86::compress::<1, 8>),
        #[cfg(target_arch = "x86_64")]
        9.. => compress_first(waiting, x86::compress::<2, 16>),
        _ => compress_first(waiting, scalar::compress::<2>),
    }
}

/// Returns the states of several streams after equally many blocks.
type Compression<const STREAMS: usize> = fn([[u32; 4]; STREAMS], [&[Block]; STREAMS]) -> [[u32; 4]; STREAMS];

/// Hashes up to `STREAMS` streams, until one of them has no blocks left.
#[expect(clippy::indexing_slicing, reason = "there are streams, each with at least `count` blocks")]
fn compress_first<const STREAMS: usize>(waiting: &mut [Lane<'_>], compress: Compression<STREAMS>) {
    let used = waiting.len().min(STREAMS);
    let lanes = &mut waiting[..used];
    let count = lanes.iter().map(|lane| lane.blocks.len()).min().unwrap_or(0);
    // Lanes without a stream repeat another one.
    let after = compress(
        from_fn(|lane| *lanes[lane % used].state),
        from_fn(|lane| &lanes[lane % used].blocks[..count]),
    );
    for (lane, state) in lanes.iter_mut().zip(after) {
        *lane.state = state;
        lane.blocks = &lane.blocks[count..];
    }
}

#[cfg(test)]
mod tests {
    use md5::{Digest as _, Md5};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Catches: a lane that gets the blocks or the state of another; a wrong padding; bytes lost between two updates.
    #[test]
    fn any_number_of_streams_with_any_cuts_gives_the_plain_digests() {
        let mut random = StdRng::seed_from_u64(1);
        for count in (0..20).cycle().take(300) {
            let mut streams = vec![Md5Stream::default(); count];
            let mut plain = vec![Md5::new(); count];
            for _ in 0..4 {
                let pieces: Vec<Vec<u8>> = (0..count)
                    .map(|_| (0..random.random_range(0..400)).map(|_| random.random()).collect())
                    .collect();
                plain.iter_mut().zip(&pieces).for_each(|(md5, piece)| md5.update(piece));
                update_together(streams.iter_mut().zip(pieces.iter().map(Vec::as_slice)));
            }
            for (stream, md5) in streams.into_iter().zip(plain) {
                assert_eq!(stream.finish(), <[u8; 16]>::from(md5.finalize()), "{count} streams");
            }
        }
    }
}
