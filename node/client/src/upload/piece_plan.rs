//! Chooses the lengths of the pieces of one part of a multipart upload. Does no I/O.
//!
//! A short piece frees the memory of a slow client, but uses up one of the [`PARTS_MAX`] numbers of the value. So a part gets:
//!
//! | when | numbers |
//! |---|---|
//! | at first | [`OWN_NUMBERS`]. Most parts need no more, and never look at the other parts |
//! | the upload stays within [`PARTS_USUAL`] pieces, like the short parts of a put | one for each chunk |
//! | otherwise | an equal share of the rest, so that the longest upload still fits |

use std::ops::RangeInclusive;

use kv_api::{
    multipart::{PART_NUMBER_MAX, RECEIPT},
    uploads::PARTS_MAX,
};

use crate::upload::content::{CHUNK_BYTES, PART_BYTES, PARTS_USUAL};

/// Number of pieces that each part may have, whatever the others have.
const OWN_NUMBERS: u64 = (PARTS_MAX - PARTS_USUAL) as u64 / PART_NUMBER_MAX as u64;
/// Maximum length of a piece in bytes. Pieces exceed the usual length only to make up for short ones.
const PIECE_BYTES_MAX: u64 = 2 * PART_BYTES;

/// The other parts of an upload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OtherParts {
    complete: u64,
    /// Pieces of the complete parts.
    pieces: u64,
    /// Parts that are claimed, but not complete.
    running: u64,
}

impl OtherParts {
    /// Adds a part with this many pieces; `None`: it is not complete.
    pub(crate) fn add(&mut self, pieces: Option<u16>) {
        match pieces {
            Some(pieces) => {
                self.complete += 1;
                self.pieces += u64::from(pieces);
            }
            None => self.running += 1,
        }
    }
}

/// Numbers that a part may use, and has used.
#[derive(Debug)]
pub(crate) struct PiecePlan {
    part_bytes: u64,
    /// Maximum length of a piece that the cluster accepts.
    bytes_max: u64,
    /// `None` while the part has only [`OWN_NUMBERS`].
    numbers: Option<u64>,
    count: u64,
    left_bytes: u64,
}

impl PiecePlan {
    pub(crate) fn new(part_bytes: u64, bytes_max: u64) -> Self {
        Self { part_bytes, bytes_max, numbers: None, count: 0, left_bytes: part_bytes }
    }

    pub(crate) fn is_at_start(&self) -> bool {
        self.count == 0
    }

    /// Returns true if [`share_numbers`](Self::share_numbers) must come before the next piece, so that this may be short.
    pub(crate) fn needs_numbers(&self) -> bool {
        self.numbers.is_none() && OWN_NUMBERS.saturating_sub(self.count + 1) * self.usual() < self.left_bytes
    }

    /// Decides the number of pieces. Assumes that the parts which are not complete have the length of this one.
    pub(crate) fn share_numbers(&mut self, others: OtherParts) {
        let shortest = self.part_bytes.div_ceil(CHUNK_BYTES.min(self.usual())).min(RECEIPT.into());
        // A running part may have been given as many numbers as this one wants.
        let of_running = others.running * shortest;
        let numbers = if others.pieces + of_running + shortest <= PARTS_USUAL.into() {
            shortest
        } else {
            let used = (others.pieces + of_running).min(others.pieces.max(PARTS_USUAL.into()));
            let parts_max = u64::from(PARTS_MAX) * self.usual() / self.part_bytes.max(1);
            let parts_left = parts_max.min(PART_NUMBER_MAX.into()).saturating_sub(others.complete).max(1);
            (u64::from(PARTS_MAX).saturating_sub(used) / parts_left).min(shortest)
        };
        self.numbers = Some(numbers);
    }

    /// Returns the lengths that the next piece may have.
    pub(crate) fn next(&self) -> RangeInclusive<usize> {
        let needed = self
            .numbers
            .map_or(0, |numbers| self.left_bytes.div_ceil(numbers.saturating_sub(self.count).max(1)));
        let least = needed.max(1).next_multiple_of(CHUNK_BYTES).min(PIECE_BYTES_MAX).min(self.bytes_max);
        least as usize..=least.max(self.usual()) as usize
    }

    pub(crate) fn add(&mut self, piece_bytes: usize) {
        self.count += 1;
        self.left_bytes = self.left_bytes.saturating_sub(piece_bytes as u64);
    }

    fn usual(&self) -> u64 {
        PART_BYTES.min(self.bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the lengths of the pieces of a part. A slow client always gets the shortest.
    fn cut(part_bytes: u64, others: OtherParts, is_slow: bool) -> Vec<u64> {
        let mut plan = PiecePlan::new(part_bytes, 64 * MIB);
        let mut lengths = Vec::new();
        while plan.left_bytes > 0 {
            if plan.needs_numbers() {
                plan.share_numbers(others);
            }
            let (least, most) = plan.next().into_inner();
            let length = plan.left_bytes.min(if is_slow { least } else { most } as u64);
            plan.add(length as usize);
            lengths.push(length);
        }
        lengths
    }

    /// Catches: a slow part that must fill a long piece, and is refused when others wait for its memory.
    #[test]
    fn slow_parts_have_the_pieces_of_a_put() {
        for (part_bytes, at_once) in
            [(5 * MIB + 1, 1_000), (8 * MIB, 1_024), (64 * MIB, 128), (511 * MIB, 16)]
        {
            let others = OtherParts { running: at_once - 1, ..OtherParts::default() };
            assert!(
                cut(part_bytes, others, true).iter().all(|length| *length <= CHUNK_BYTES),
                "{part_bytes}"
            );
        }
        let others = OtherParts { running: 128, ..OtherParts::default() };
        assert!(cut(64 * MIB, others, true)[0] > CHUNK_BYTES);
        assert!(cut(1_000 * MIB, OtherParts::default(), true).iter().all(|length| *length <= MIB / 2));
    }

    /// Catches: a long upload that has too many pieces for one value, which only its completion would notice; fast parts
    /// whose pieces have unusual lengths.
    #[test]
    fn longest_uploads_fit_into_one_value() {
        for part_bytes in [5 * MIB, 8 * MIB, 33 * MIB, 36 * MIB + 1, 52 * MIB, 64 * MIB, 100 * MIB, 5 << 30] {
            let parts = ((512 << 30) / part_bytes).min(PART_NUMBER_MAX.into());
            for (is_slow, at_once) in [(true, 1), (true, 16), (true, 1_000), (false, 1)] {
                let mut others = OtherParts::default();
                while others.complete < parts {
                    let before = others;
                    for running in 0..at_once.min(parts - before.complete) {
                        let lengths = cut(part_bytes, OtherParts { running, ..before }, is_slow);
                        assert!(lengths.len() <= RECEIPT.into());
                        assert!(is_slow || lengths[0] == PART_BYTES, "{part_bytes}: {lengths:?}");
                        others.add(Some(lengths.len() as u16));
                    }
                }
                assert!(others.pieces <= PARTS_MAX.into(), "{part_bytes}, {at_once}: {others:?}");
            }
        }
    }
}
