//! Chooses the lacking values that one round sends: those of the oldest files.
//!
//! With random keys, a range of keys has hardly one value in each file, so key order would cost a seek for each value. Old
//! files come first, because their values are the least likely to be overwritten before the transfer ends.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::outgoing::{OutgoingTransfer, SurveyPage};
use crate::error::StoreError;
use crate::keeping::PartRepeats;
use crate::key::ValuePointer;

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

/// Result of a survey: lengths of value records, in bytes. A part counts once, however many versions share it.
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

/// A value or a part, as one version names it.
#[derive(Clone, Copy)]
enum SurveyedValue<'a> {
    Whole {
        written_at: Option<u32>,
        hidden_key: Option<&'a Bytes>,
    },
    Part {
        /// True if another version counts it.
        is_repeat: bool,
    },
}

/// The chosen values in one file.
#[derive(Debug, Default)]
pub(super) struct ChosenFile {
    pub by_segment: BTreeMap<u64, Vec<ChosenValue>>,
    /// Hidden key of each kept version, by segment and offset.
    pub owners: BTreeMap<(u64, u32), Bytes>,
    /// Segment and offset of each part.
    parts: BTreeSet<(u64, u32)>,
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
    /// Totals without the repeats of parts, except in `round_bytes`.
    totals: RoundTotals,
    repeats: PartRepeats,
}

impl ValueChoice {
    /// Begins an empty choice.
    #[must_use]
    pub fn new(limits: RoundLimits) -> Self {
        let (files, file_of, totals, repeats) = Default::default();
        Self { limits, files, file_of, first_left_out: u64::MAX, weight: 0, totals, repeats }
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
        let mut flags = lacking.iter().copied();
        let mut next_flag =
            || flags.next().ok_or_else(|| StoreError::Received("the answer to a survey is too short".into()));
        for (version, (at, parts)) in page.versions.iter().zip(&page.pointers) {
            let hidden_key = Some(&version.key).filter(|key| key.starts_with(kv_vlog::KEPT_PREFIX));
            let value = SurveyedValue::Whole { written_at: version.metadata.written_at(), hidden_key };
            self.add_value(transfer, at, value, next_flag()?);
            let Some(parts) = parts else { continue };
            let is_repeat = self.repeats.is_repeat_in(&transfer.export.keys(), &version.key, parts);
            for part in parts.iter() {
                self.add_value(transfer, &part.pointer, SurveyedValue::Part { is_repeat }, next_flag()?);
            }
        }
        Ok(())
    }

    /// A part is sent if any of its versions lacks it.
    fn add_value(
        &mut self,
        transfer: &OutgoingTransfer,
        at: &ValuePointer,
        value: SurveyedValue<'_>,
        is_lacking: bool,
    ) {
        let bytes = u64::from(at.length);
        let counted_bytes = if matches!(value, SurveyedValue::Part { is_repeat: true }) { 0 } else { bytes };
        if !is_lacking {
            self.totals.reused_bytes += counted_bytes;
            return;
        }
        self.totals.lacking_bytes += counted_bytes;
        // A segment that was dropped since the export comes first: only the hold keeps its file.
        let number = *self.file_of.entry(at.segment).or_insert_with(|| {
            let manifest = &transfer.export.manifest;
            manifest.with_state(|state| state.segments.get(&at.segment).map_or(0, |found| found.file))
        });
        if number >= self.first_left_out {
            return;
        }
        let file = self.files.entry(number).or_default();
        let location = (at.segment, at.offset);
        let (written_at, further_memory) = match value {
            SurveyedValue::Whole { written_at, hidden_key: None } => (written_at, 0),
            SurveyedValue::Whole { written_at, hidden_key: Some(key) } => {
                // A copy, because a slice would keep a whole block of a table in memory.
                file.owners.insert(location, Bytes::copy_from_slice(key));
                (written_at, size_of::<(u64, u32, Bytes)>() + key.len())
            }
            SurveyedValue::Part { .. } => {
                if !file.parts.insert(location) {
                    return;
                }
                (None, 2 * size_of_val(&location))
            }
        };
        file.by_segment.entry(at.segment).or_default().push(ChosenValue { offset: at.offset, written_at });
        let weight = (1 + further_memory / size_of::<ChosenValue>()) as u64;
        file.weight += weight;
        file.bytes += bytes;
        self.weight += weight;
        self.totals.round_bytes += bytes;
        self.leave_out_newest_files();
        assert!(!self.files.is_empty(), "each round sends a file, or the transfer would never end");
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
        let RoundTotals { lacking_bytes, round_bytes, .. } = self.totals;
        // The round knows exactly what it sends. The count misses a part that only a repeat lacks.
        let is_last_round = self.first_left_out == u64::MAX;
        let lacking_bytes = if is_last_round { round_bytes } else { lacking_bytes.max(round_bytes + 1) };
        RoundTotals { lacking_bytes, ..self.totals }
    }
}
