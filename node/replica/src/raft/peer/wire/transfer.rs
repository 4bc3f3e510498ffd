//! Messages of a transfer.

use bytes::Bytes;
use kv_api::encoding;
use kv_lsm::transfer::FillRecord;
use serde::{Deserialize, Deserializer, Serialize};

use super::{MalformedMessage, PARTS_MAX, VersionPage, WireValue};

/// Step of a round of a transfer, in the order of the round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferStep {
    /// Asks which values of these versions the receiver lacks.
    Survey(VersionPage),
    /// Ends the survey. The numbers are lengths of value records.
    EndSurvey {
        /// Values that the receiver has.
        reused_bytes: u64,
        /// Values that it lacks.
        lacking_bytes: u64,
        /// Lacking values that this round sends.
        round_bytes: u64,
    },
    /// Brings lacking values.
    Values(#[serde(deserialize_with = "values")] Vec<WireFillRecord>),
    /// Ends a round that has left out some values. The receiver makes the others durable.
    Save,
    /// Ends the values of the last round.
    BeginAdoption,
    /// Lists the next versions of the state.
    Versions(VersionPage),
}

/// Answer to a [`TransferStep`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepAnswer {
    /// The step is done. Values may still be written; the next step then gets the error of that.
    Done,
    /// One bit for the value of each version of a survey, followed by one for each of its parts; the lowest bit of a byte
    /// comes first. 1: lacking.
    Lacking(Bytes),
    /// The step was not done, for this reason, and may be repeated.
    Wait(String),
}

impl StepAnswer {
    pub(crate) fn of_flags(lacking: &[bool]) -> Self {
        let byte = |flags: &[bool]| flags.iter().rfold(0, |byte, flag| byte << 1 | u8::from(*flag));
        Self::Lacking(lacking.chunks(8).map(byte).collect())
    }

    /// Returns the flags of [`StepAnswer::Lacking`], and up to 7 further ones; none for another answer.
    pub(crate) fn flags(&self) -> Vec<bool> {
        let Self::Lacking(bytes) = self else { return Vec::new() };
        bytes.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1)).collect()
    }
}

/// End of the last round, with the parts of the state that are not in its versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferEnd {
    /// Number of the steps of the round.
    pub steps: u64,
    /// Running checksum of the log; `None`: unknown.
    pub log_checksum: Option<u64>,
    /// Encoded ownership and sessions.
    pub sessions: Bytes,
}

/// A [`FillRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireFillRecord {
    key: Bytes,
    seq: u64,
    written_at: Option<u32>,
    owner: Option<Bytes>,
    value: WireValue,
}

fn values<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<WireFillRecord>, D::Error> {
    encoding::bounded(deserializer, PARTS_MAX, |_record| 1)
}

impl From<FillRecord> for WireFillRecord {
    fn from(FillRecord { key, seq, value, written_at, owner }: FillRecord) -> Self {
        Self { key, seq, written_at, owner, value: value.into() }
    }
}

impl TryFrom<WireFillRecord> for FillRecord {
    type Error = MalformedMessage;

    /// Does not verify the value: the store does that.
    fn try_from(
        WireFillRecord { key, seq, written_at, owner, value }: WireFillRecord,
    ) -> Result<Self, Self::Error> {
        Ok(Self { key, seq, value: value.try_into()?, written_at, owner })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_back_in_their_order() {
        let lacking: Vec<bool> = (0..19).map(|number| number % 3 == 0).collect();
        let answer = StepAnswer::of_flags(&lacking);
        assert_eq!(answer, StepAnswer::Lacking(vec![0b0100_1001, 0b1001_0010, 0b100].into()));
        assert_eq!(answer.flags()[..19], lacking);
    }
}
