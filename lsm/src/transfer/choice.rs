//! Chooses the lacking values that one round sends: those of the oldest files.
//!
//! With random keys, a range of keys has hardly one value in each file, so key order would cost a seek for each value. Old
//! files come first, because their values are the least likely to be overwritten before the transfer ends.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::outgoing::{OutgoingTransfer, SurveyPage};
use crate::error::StoreError;

/// Limits of one round. A single file may exceed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundLimits {
    /// Number of values. The sender needs 12 bytes of memory for each. Default 2^23.
    pub values_max: u64,
    /// Length of the values in bytes. GC leaves their files alone until they are sent. Default 1 TiB.
    pub bytes_max: u64,
    /// A page ends when its values have so many bytes. Default 4 MiB.
    pub page_bytes: u64,
}

impl Default for RoundLimits {
    fn default() -> Self {
        Self { values_max: 1 << 23, bytes_max: 1 << 40, page_bytes: 4 << 20 }
    }
}

/// Result of a survey: lengths of value records, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTotals {
    /// Values that the receiver has.
    pub reused_bytes: u64,
    /// Values that it lacks.
    pub lacking_bytes: u64,
    /// Part of `lacking_bytes` that this round sends.
    pub round_bytes: u64,
}

impl RoundTotals {
    /// Returns true if the round sends all lacking values, and so ends with an install.
    #[must_use]
    pub fn is_last_round(&self) -> bool {
        self.round_bytes == self.lacking_bytes
    }
}

/// A value to send.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChosenValue {
    pub offset: u32,
    pub written_at: Option<u32>,
}

/// The chosen values in one file.
#[derive(Debug, Default)]
pub(super) struct ChosenFile {
    pub by_segment: BTreeMap<u64, Vec<ChosenValue>>,
    /// Key of the joined value of each part, and hidden key of each kept version, by segment and offset.
    pub owners: BTreeMap<(u64, u32), Bytes>,
    /// Memory, as a number of values.
    weight: u64,
    bytes: u64,
}

/// The values of a round, while the survey runs.
#[derive(Debug)]
pub struct ValueChoice {
    pub(super) limits: RoundLimits,
    /// By the number of the file. Files get their numbers in the order of their creation.
    pub(super) files: BTreeMap<u64, ChosenFile>,
    /// File of each segment that has a lacking value, when that was found.
    file_of: BTreeMap<u64, u64>,
    /// Files from this number on are left to later rounds.
    first_left_out: u64,
    weight: u64,
    totals: RoundTotals,
}

impl ValueChoice {
    /// Begins an empty choice.
    #[must_use]
    pub fn new(limits: RoundLimits) -> Self {
        let (files, file_of, totals) = Default::default();
        Self { limits, files, file_of, first_left_out: u64::MAX, weight: 0, totals }
    }

    /// Adds the answer of [`IncomingTransfer::survey`](super::IncomingTransfer::survey) to a page of this transfer.
    ///
    /// # Errors
    /// [`StoreError::Received`] if the answer is too short.
    pub fn add(
        &mut self,
        transfer: &OutgoingTransfer,
        page: &SurveyPage,
        lacking: &[bool],
    ) -> Result<(), StoreError> {
        if lacking.len() < page.pointers.len() {
            return Err(StoreError::Received("the answer to a survey is too short".into()));
        }
        let names = page.versions.iter().flat_map(|version| {
            let parts = version.parts.iter().flat_map(|list| &list.parts).map(|_| (None, Some(&version.key)));
            let hidden_key = Some(&version.key).filter(|key| key.starts_with(kv_vlog::KEPT_PREFIX));
            std::iter::once((version.metadata.written_at(), hidden_key)).chain(parts)
        });
        for ((at, is_lacking), (written_at, owner)) in page.pointers.iter().zip(lacking).zip(names) {
            let bytes = u64::from(at.length);
            if !is_lacking {
                self.totals.reused_bytes += bytes;
                continue;
            }
            self.totals.lacking_bytes += bytes;
            // A segment that was dropped since the export comes first: only the hold keeps its file.
            let number = *self.file_of.entry(at.segment).or_insert_with(|| {
                transfer
                    .export
                    .manifest
                    .with_state(|state| state.segments.get(&at.segment).map_or(0, |found| found.file))
            });
            if number >= self.first_left_out {
                continue;
            }
            let file = self.files.entry(number).or_default();
            file.by_segment
                .entry(at.segment)
                .or_default()
                .push(ChosenValue { offset: at.offset, written_at });
            // A copy, because a slice would keep a whole block of a table in memory.
            file.owners.extend(owner.map(|key| ((at.segment, at.offset), Bytes::copy_from_slice(key))));
            let weight = 1 + owner
                .map_or(0, |key| (size_of::<(u64, u32, Bytes)>() + key.len()) / size_of::<ChosenValue>());
            file.weight += weight as u64;
            file.bytes += bytes;
            self.weight += weight as u64;
            self.totals.round_bytes += bytes;
            self.leave_out_newest_files();
            assert!(!self.files.is_empty(), "each round sends a file, or the transfer would never end");
        }
        assert!(self.totals.round_bytes <= self.totals.lacking_bytes, "a round sends only lacking values");
        Ok(())
    }

    fn leave_out_newest_files(&mut self) {
        while (self.weight > self.limits.values_max || self.totals.round_bytes > self.limits.bytes_max)
            && self.files.len() > 1
            && let Some((number, file)) = self.files.pop_last()
        {
            self.first_left_out = number;
            self.weight -= file.weight;
            self.totals.round_bytes -= file.bytes;
        }
    }

    /// Returns the totals so far.
    #[must_use]
    pub fn totals(&self) -> RoundTotals {
        self.totals
    }
}
