//! Imports the newest version of each key into the new store, and reports those that are lost or doubtful.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kv_lsm::keeping::VersionLock;
use kv_lsm::key::InternalValue;
use kv_lsm::raw::{is_of_user, visible_after};
use kv_lsm::{Seq, StateImport, StoreError};

use super::buckets::{LostSettings, SETTINGS_LOST, SETTINGS_MAY_BE_LOST};
use super::doubts::DoubtfulChange;
use super::found::{Inventory, RepairReport, RepairedKey, ReportedKey};
use super::histories::ObjectHistories;
use super::hold::KnownLosses;
use super::key_spaces::FoundKeySpaces;
use super::newest::{ExistingKeys, FoundState, NewestVersion};
use super::sources::VersionSources;
use super::values::{ReadableValue, UnreadableValue, ValueCopier};
use crate::offline::CheckProgress;
use crate::offline::Problem;

const OUTDATED: &str = "its other versions show that the value which was found is outdated, so it is left out: \
                        the key may be missing, or lack a lock";
const STAND_IN: &str = "the newest version of the key is lost, so this delete marker was added: no older \
                        version takes its place";

/// One pass over all keys.
pub(super) struct Build<'a> {
    state: FoundState<'a>,
    sources: &'a VersionSources,
    values: ValueCopier,
    key_spaces: &'a mut FoundKeySpaces,
    /// Keys of writes whose outcome is not certain, as far as they are not reported yet.
    undecided: BTreeMap<Bytes, DoubtfulChange>,
    /// `None`: the values are only read.
    into: Option<&'a mut StateImport>,
    report: &'a mut RepairReport,
    progress: &'a dyn Fn(CheckProgress),
    each_key: &'a mut dyn FnMut(ReportedKey<'_>),
    /// Approximate length of all values, for `progress`.
    total_bytes: u64,
}

impl<'a> Build<'a> {
    /// Makes the pass. Calls `each_key` with each lost or doubtful version.
    pub(super) fn run(
        sources: &'a mut VersionSources,
        inventory: Inventory,
        key_spaces: &'a mut FoundKeySpaces,
        into: Option<&'a mut StateImport>,
        report: &'a mut RepairReport,
        progress: &'a dyn Fn(CheckProgress),
        each_key: &'a mut dyn FnMut(ReportedKey<'_>),
    ) -> Result<(), StoreError> {
        let undecided = sources.log.doubts.take_changes();
        let sources = &*sources;
        report.applied = sources.last_entry();
        let Some(last) = report.applied else { return Ok(()) };
        let VersionSources { tables, scratch, salvaged, lost, log } = sources;
        let seq_max = visible_after(last.index);
        let state = FoundState { tables, scratch, salvaged: *salvaged, lost, seq_max, time: log.time };
        let total_bytes = inventory.tables.iter().map(|table| table.properties().value_bytes).sum();
        let rule = inventory.hold;
        let values = ValueCopier::open(inventory, report);
        let losses = KnownLosses { rule, state, log, undecided: &undecided, values: &values, report };
        let hold = losses.hold_records()?;
        Self { state, sources, values, key_spaces, undecided, into, report, progress, each_key, total_bytes }
            .pass(hold)
    }

    /// `hold`: records that the new store gets in place of those of the old one.
    fn pass(mut self, mut hold: VecDeque<NewestVersion>) -> Result<(), StoreError> {
        let sources = self.sources;
        let mut keys = ExistingKeys::new(self.state);
        let mut histories = ObjectHistories::new(self.state, &sources.log);
        let (mut settings, lost_settings) = LostSettings::begin(self.state, &sources.log, self.report)?;
        for key in lost_settings {
            self.list_lost(&key, 0, SETTINGS_LOST, None);
        }
        while let Some(mut found) = keys.next_before(None)? {
            if !self.key_spaces.admit(&found.key) {
                continue;
            }
            self.add_marker(histories.move_to(Some(&found.key), &self.values)?)?;
            let mut is_replaced = false;
            while let Some(record) = hold.pop_front_if(|record| record.key <= found.key) {
                is_replaced = record.key == found.key;
                self.add(record)?;
            }
            if is_replaced {
                continue;
            }
            if let Some(key) = settings.check_bucket(&found.key)? {
                self.list_doubtful(&key, 0, SETTINGS_MAY_BE_LOST);
            }
            if histories.is_obsolete(&found) || histories.is_outdated(&found)? {
                let seq = self.take_undecided(Some(&found.key)).map_or(found.seq, |(seq, _)| seq);
                self.list_doubtful(&found.key, seq, OUTDATED);
                continue;
            }
            match self.values.read(&found) {
                Ok(value) => {
                    self.add_marker(histories.keep(&found, &self.values)?)?;
                    let doubt = self.take_undecided(Some(&found.key)).or_else(|| self.doubt(&found));
                    let of_stamp =
                        sources.log.stamps.mend(&mut found, &sources.lost, &sources.log, doubt.is_some());
                    let seq = doubt.as_ref().map_or(found.seq, |(seq, _)| *seq);
                    let reasons = Vec::from_iter(doubt.map(|(_, why)| why).into_iter().chain(of_stamp));
                    if !reasons.is_empty() {
                        self.list_doubtful(&found.key, seq, &reasons.join("; "));
                    }
                    self.copy(found, value)?;
                }
                Err(error) => self.report_lost(&found, error),
            }
        }
        self.add_marker(histories.move_to(None, &self.values)?)?;
        for record in hold {
            self.add(record)?;
        }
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
        if let Some(into) = &mut self.into {
            self.values.copy(found, value, into)?;
        }
        let done_bytes = self.report.value_bytes;
        (self.progress)(CheckProgress { done_bytes, total_bytes: self.total_bytes.max(done_bytes) });
        Ok(())
    }

    fn add_marker(&mut self, marker: Option<NewestVersion>) -> Result<(), StoreError> {
        let Some(marker) = marker else { return Ok(()) };
        self.take_undecided(Some(&marker.key));
        self.list_doubtful(&marker.key, marker.seq, STAND_IN);
        self.add(marker)
    }

    /// Copies a version that the repair has made.
    fn add(&mut self, version: NewestVersion) -> Result<(), StoreError> {
        let value = self.values.read(&version).map_err(|error| StoreError::Damaged(error.to_string()))?;
        self.copy(version, value)
    }

    fn report_lost(&mut self, found: &NewestVersion, unreadable: UnreadableValue) {
        let stamp = found.stamp();
        let mut why = unreadable.to_string();
        if stamp.replaced_at.is_none() && !stamp.is_null {
            why += &format!("; it is the current value, with the id {:016x}", stamp.id);
        }
        if stamp.lock != VersionLock::default() {
            why += "; it had a lock";
        }
        let UnreadableValue { error, file, .. } = unreadable;
        self.list_lost(&found.key, found.seq, &why, file.as_deref());
        if let Some((file, offset)) = error.place {
            let is_missing_object = self.values.is_object_missing(&file);
            self.report.add(Problem { is_missing_object, ..Problem::new(file, Some(offset), error.why) });
        }
    }

    fn list_lost(&mut self, key: &Bytes, revision: Seq, why: &str, file: Option<&str>) {
        let version = self.described(key, revision, why);
        (self.each_key)(ReportedKey { version: &version, is_lost: true, file });
        self.report.lost_keys.add(version);
    }

    fn list_doubtful(&mut self, key: &Bytes, revision: Seq, why: &str) {
        let version = self.described(key, revision, why);
        (self.each_key)(ReportedKey { version: &version, is_lost: false, file: None });
        self.report.doubtful_keys.add(version);
    }

    fn described(&self, key: &Bytes, revision: Seq, why: &str) -> RepairedKey {
        let why = self.key_spaces.describe(key).map_or_else(|| why.into(), |key| format!("{why} ({key})"));
        RepairedKey { key: key.clone(), revision, why }
    }

    /// Returns the revision of a version that may not be the newest one of its key, and the reason.
    fn doubt(&self, found: &NewestVersion) -> Option<(Seq, String)> {
        let NewestVersion { ref key, seq, in_tables, .. } = *found;
        let lost = &self.sources.lost;
        let why = if self.sources.log.doubts.may_be_joined(key, seq) {
            "a write whose list of parts is lost may have used this part".into()
        } else if in_tables != Some(seq) && lost.may_be_garbage(key, seq) {
            "only a segment has this version: the key may have been overwritten or deleted".into()
        } else if let Some(table) = lost.may_have_overwritten(key, seq) {
            format!("{table} may have held a newer version, or its deletion")
        } else if self.key_spaces.may_be_dropped(key) {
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
            self.list_doubtful(&undecided, change.seq, why);
        }
        None
    }
}
