//! Imports the newest version of each key into the new store, and reports those that are lost or doubtful.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_vlog::SalvageError;

use super::buckets::LostSettings;
use super::doubts::DoubtfulChange;
use super::found::RepairReport;
use super::histories::ObjectHistories;
use super::key_spaces::FoundKeySpaces;
use super::newest::{ExistingKeys, FoundState, NewestVersion};
use super::sources::VersionSources;
use super::values::{ReadableValue, ValueCopier};
use crate::error::StoreError;
use crate::keeping::VersionLock;
use crate::key::{InternalValue, Seq};
use crate::key_space::is_of_user;
use crate::offline::CheckProgress;
use crate::store::StateImport;

const OUTDATED: &str = "its other versions show that the value which was found is outdated, so it is left out: \
                        the key may be missing, or lack a lock";
const STAND_IN: &str = "the newest version of the key is lost, so this delete marker was added: no older \
                        version takes its place";

/// One pass over all keys.
pub(super) struct Build<'a> {
    pub state: FoundState<'a>,
    pub sources: &'a VersionSources,
    pub values: ValueCopier,
    /// Keys of writes whose outcome is not certain, as far as they are not reported yet.
    pub undecided: BTreeMap<Bytes, DoubtfulChange>,
    pub into: &'a mut StateImport,
    pub report: &'a mut RepairReport,
    pub progress: &'a dyn Fn(CheckProgress),
    /// Approximate length of all values, for `progress`.
    pub total_bytes: u64,
}

impl Build<'_> {
    pub(super) fn run(mut self, key_spaces: &mut FoundKeySpaces) -> Result<(), StoreError> {
        let sources = self.sources;
        let mut keys = ExistingKeys::new(self.state);
        let mut histories = ObjectHistories::new(self.state, &sources.log);
        let mut settings = LostSettings::begin(self.state, &sources.log, self.report)?;
        while let Some(mut found) = keys.next_before(None)? {
            if !key_spaces.admit(&found.key) {
                continue;
            }
            self.add_marker(histories.move_to(Some(&found.key), &self.values)?)?;
            settings.check_bucket(&found.key, self.report)?;
            if histories.is_obsolete(&found) || histories.is_outdated(&found)? {
                let seq = self.take_undecided(Some(&found.key)).map_or(found.seq, |(seq, _)| seq);
                self.report.doubtful_keys.add(&found.key, seq, OUTDATED);
                continue;
            }
            match self.values.read(&found) {
                Ok(value) => {
                    self.add_marker(histories.keep(&found, &self.values)?)?;
                    let doubt =
                        self.take_undecided(Some(&found.key)).or_else(|| self.doubt(&found, key_spaces));
                    let of_stamp =
                        sources.log.stamps.mend(&mut found, &sources.lost, &sources.log, doubt.is_some());
                    let seq = doubt.as_ref().map_or(found.seq, |(seq, _)| *seq);
                    let reasons = Vec::from_iter(doubt.map(|(_, why)| why).into_iter().chain(of_stamp));
                    if !reasons.is_empty() {
                        self.report.doubtful_keys.add(&found.key, seq, reasons.join("; "));
                    }
                    self.copy(found, value)?;
                }
                Err(error) => self.report_lost(&found, error),
            }
        }
        self.add_marker(histories.move_to(None, &self.values)?)?;
        self.take_undecided(None);
        self.report.content_hash = self.values.finish();
        // Markers and settings are reported when their loss shows, which may be after later keys.
        for keys in [&mut self.report.lost_keys, &mut self.report.doubtful_keys] {
            keys.listed.sort_by(|a, b| a.key.cmp(&b.key));
        }
        Ok(())
    }

    fn copy(&mut self, found: NewestVersion, value: ReadableValue) -> Result<(), StoreError> {
        if is_of_user(&found.key) {
            self.report.keys += 1;
            self.report.value_bytes += found.copies.first().map_or(0, InternalValue::value_bytes);
        }
        self.values.copy(found, value, self.into)?;
        let done_bytes = self.report.value_bytes;
        (self.progress)(CheckProgress { done_bytes, total_bytes: self.total_bytes.max(done_bytes) });
        Ok(())
    }

    fn add_marker(&mut self, marker: Option<NewestVersion>) -> Result<(), StoreError> {
        let Some(marker) = marker else { return Ok(()) };
        self.take_undecided(Some(&marker.key));
        self.report.doubtful_keys.add(&marker.key, marker.seq, STAND_IN);
        let value = self.values.read(&marker).map_err(|error| StoreError::Damaged(error.to_string()))?;
        self.copy(marker, value)
    }

    fn report_lost(&mut self, found: &NewestVersion, error: SalvageError) {
        let stamp = found.stamp();
        let mut why = error.to_string();
        if stamp.replaced_at.is_none() && !stamp.is_null {
            why += &format!("; it is the current value, with the id {:016x}", stamp.id);
        }
        if stamp.lock != VersionLock::default() {
            why += "; it had a lock";
        }
        self.report.lost_keys.add(&found.key, found.seq, why);
        if let Some((file, offset)) = error.place {
            self.report.add_problem(file, Some(offset), error.why);
        }
    }

    /// Returns the revision of a version that may not be the newest one of its key, and the reason.
    fn doubt(&self, found: &NewestVersion, key_spaces: &FoundKeySpaces) -> Option<(Seq, String)> {
        let NewestVersion { ref key, seq, in_tables, .. } = *found;
        let lost = &self.sources.lost;
        let why = if self.sources.log.doubts.may_be_joined(key, seq) {
            "a write whose list of parts is lost may have used this part".into()
        } else if in_tables != Some(seq) && lost.may_be_garbage(key, seq) {
            "only a segment has this version: the key may have been overwritten or deleted".into()
        } else if let Some(table) = lost.may_have_overwritten(key, seq) {
            format!("{table} may have held a newer version, or its deletion")
        } else if key_spaces.may_be_dropped(key) {
            "its key space may have been cleared or dropped".into()
        } else {
            return None;
        };
        Some((seq, why))
    }

    /// Reports the undecided keys before `key`, or all. If `key` is undecided, returns its revision and the reason.
    fn take_undecided(&mut self, key: Option<&Bytes>) -> Option<(Seq, String)> {
        while let Some(next) = self.undecided.first_entry()
            && key.is_none_or(|key| next.key() <= key)
        {
            let (undecided, change) = next.remove_entry();
            let why = change.why(&undecided);
            if key == Some(&undecided) {
                return Some((change.seq, why.into()));
            }
            self.report.doubtful_keys.add(&undecided, change.seq, why);
        }
        None
    }
}
