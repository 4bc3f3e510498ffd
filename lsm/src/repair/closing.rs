//! Keeps a store closed whose [`SettingsHistory`] is lost.

use bytes::Bytes;
use kv_vlog::Expiry;

use super::doubts::Certainty;
use super::found::RepairReport;
use super::newest::{ExistingKeys, FoundState, NewestVersion};
use crate::error::StoreError;
use crate::key::InternalValue;
use crate::read::values::ScanRange;
use crate::settings_history::SettingsHistory;

/// Start of the keys that each cluster writes before all others.
const FEATURE_PREFIX: &[u8] = b"\0kv/feature/";

/// What the files of the old directory show, besides their keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClosingEvidence {
    /// True if the directory has the token of an administrator, which only a node with an access key writes.
    pub has_admin_token: bool,
}

impl ClosingEvidence {
    /// Returns the record that closes the new store, if the old one may have been closed, and its own record does not show
    /// that. The log is complete from entry `complete_from` on.
    pub(super) fn stand_in(
        self,
        state: FoundState<'_>,
        complete_from: u64,
        report: &mut RepairReport,
    ) -> Result<Option<NewestVersion>, StoreError> {
        let key = Bytes::from_static(SettingsHistory::KEY);
        let mut keys = ExistingKeys::new(state);
        let features = ScanRange::prefix(FEATURE_PREFIX);
        keys.skip_to(&features.from)?;
        let has_features = keys.next_before(features.to.as_ref())?.is_some();
        let was_announced = keys.find(&Bytes::from_static(SettingsHistory::FEATURE_KEY))?.is_some();
        let found = keys.find(&key)?;
        let closes = |copy: &InternalValue| matches!(copy, InternalValue::Inline(record, _) if SettingsHistory::closes(record));
        if found.iter().flat_map(|found| &found.copies).any(closes) {
            return Ok(None);
        }
        let certainty =
            state.lost.certainty_of_key(&key, found.as_ref().map_or(0, |found| found.seq), complete_from);
        // Neither a hole in the log nor a lost manifest says which keys are lost. The features show whether the first ones are.
        let has_unknown_losses = certainty == Certainty::Assumed || !report.lost_entries.is_empty();
        let is_missing = found.is_none() && (was_announced || has_unknown_losses && !has_features);
        if !(self.has_admin_token || is_missing || certainty == Certainty::Unknown) {
            return Ok(None);
        }
        report.notes.push(
            "users may be lost, and with them the record that shows whether the store was closed: it counts as closed".into(),
        );
        let copies =
            vec![InternalValue::Inline(Bytes::from_static(SettingsHistory::STAND_IN), Expiry::NEVER)];
        Ok(Some(NewestVersion { key, seq: state.seq_max, copies, ..NewestVersion::default() }))
    }
}
