//! Makes the versions of each object fit together again.
//!
//! A write under a keep rule changes the object's own key and its hidden keys. These are in different blocks, so damage
//! can take one half of the change. Afterwards, the object's key must again have the newest version:
//!
//! | found | cause | result |
//! |---|---|---|
//! | a current value, and a later row of a hidden version that is not older | the write that has replaced it is lost | the value is left out |
//! | a hidden version, and a later row of a current value that is not newer | its removal is lost | the version is left out |
//! | the null version once more, under its id | a replayed entry has hidden it a second time | the second one is left out |
//! | no current value, and the newest hidden version is a value | the current value or the delete marker is lost | a delete marker is added |

use bytes::Bytes;
use kv_lsm::keeping::{VersionStamp, history_of, object_of};
use kv_lsm::raw::stand_in_marker;
use kv_lsm::{Seq, StoreError, VersionMetadata};

use super::log::RestoredLog;
use super::newest::{ExistingKeys, FoundState, NewestVersion};
use super::stamps::{estimated_id, lacks_stamp};
use super::values::ValueCopier;

/// Follows the pass over all keys. Needs memory for two versions.
pub(super) struct ObjectHistories<'a> {
    state: FoundState<'a>,
    log: &'a RestoredLog,
    /// Looks ahead at the keys of objects.
    current: ExistingKeys<'a>,
    /// Looks at the hidden keys of doubtful values.
    hidden: ExistingKeys<'a>,
    open: Option<OpenHistory>,
}

/// The object whose hidden keys the pass is at.
struct OpenHistory {
    object: Bytes,
    current: Option<NewestVersion>,
    /// The hidden null version, once it is kept.
    null: Option<VersionStamp>,
    /// Newest hidden version that was kept, until the marker is decided.
    newest: Option<(Seq, VersionMetadata)>,
    is_decided: bool,
}

impl<'a> ObjectHistories<'a> {
    pub(super) fn new(state: FoundState<'a>, log: &'a RestoredLog) -> Self {
        Self { state, log, current: ExistingKeys::new(state), hidden: ExistingKeys::new(state), open: None }
    }

    /// Moves to the next key of the pass, or to its end. Returns the marker that the previous object still needs.
    pub(super) fn move_to(
        &mut self,
        key: Option<&Bytes>,
        values: &ValueCopier,
    ) -> Result<Option<NewestVersion>, StoreError> {
        let object = key.and_then(|key| object_of(key)).filter(|it| self.log.rules.rule_of(it).is_some());
        if object.as_ref() == self.open.as_ref().map(|open| &open.object) {
            return Ok(None);
        }
        let marker = self.decide_marker(values)?;
        self.open = None;
        if let Some(object) = object {
            let current = self.current.find(&object)?;
            self.open = Some(OpenHistory { object, current, null: None, newest: None, is_decided: false });
        }
        Ok(marker)
    }

    /// Returns true for a hidden version that was removed, or that is stored under another key, too.
    pub(super) fn is_obsolete(&self, hidden: &NewestVersion) -> bool {
        let Some(open) = self.open.as_ref().filter(|_| !self.state.lost.is_empty()) else { return false };
        let stamp = hidden.stamp();
        let contradicts = |current: &NewestVersion| {
            hidden.seq < current.seq
                && current.metadata.stamp().is_some_and(|it| stamp.id >= it.id || stamp.is_null && it.is_null)
        };
        open.null.is_some_and(|null| (null.id, null.lock) == (stamp.id, stamp.lock))
            || open.current.as_ref().is_some_and(contradicts) && self.is_in_lost_part(&hidden.key)
    }

    /// Ignores the sequence numbers: a replayed entry may have written a row that the lost one has replaced.
    fn is_in_lost_part(&self, key: &[u8]) -> bool {
        self.state.lost.may_have_overwritten(key, 0).is_some()
    }

    /// Returns true for a value under the key of an object that its hidden versions show to be replaced.
    pub(super) fn is_outdated(&mut self, current: &NewestVersion) -> Result<bool, StoreError> {
        let NewestVersion { key, seq, .. } = current;
        if self.log.rules.rule_of(key).is_none() {
            return Ok(false);
        }
        let is_from_segment = lacks_stamp(current, self.state.lost);
        if !is_from_segment && !self.is_in_lost_part(key) {
            return Ok(false);
        }
        let id = if is_from_segment { estimated_id(current, self.log) } else { current.stamp().id };
        let history = history_of(key);
        self.hidden.skip_to(&history.from)?;
        while let Some(hidden) = self.hidden.next_before(history.to.as_ref())? {
            let stamp = hidden.stamp();
            // The record of a restored or moved old version has the key of its object, too.
            if hidden.seq > *seq && stamp.id >= id || is_from_segment && stamp.origin == Some(*seq) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Notes that the new store gets this version. Returns the marker that must come before it.
    pub(super) fn keep(
        &mut self,
        version: &NewestVersion,
        values: &ValueCopier,
    ) -> Result<Option<NewestVersion>, StoreError> {
        let Some(open) = self.open.as_mut().filter(|open| !open.is_decided) else { return Ok(None) };
        let stamp = version.stamp();
        open.null = stamp.is_null.then_some(stamp).or(open.null);
        if open
            .newest
            .as_ref()
            .is_none_or(|(seq, metadata)| VersionStamp::of_row(*seq, metadata).id < stamp.id)
        {
            open.newest = Some((version.seq, version.metadata.clone()));
        }
        // The null version comes first, however old it is. The others follow by their age.
        if stamp.is_null { Ok(None) } else { self.decide_marker(values) }
    }

    fn decide_marker(&mut self, values: &ValueCopier) -> Result<Option<NewestVersion>, StoreError> {
        let Some(mut open) = self.open.take() else { return Ok(None) };
        let marker = self.marker_for(&mut open, values);
        self.open = Some(OpenHistory { is_decided: true, ..open });
        marker
    }

    fn marker_for(
        &mut self,
        open: &mut OpenHistory,
        values: &ValueCopier,
    ) -> Result<Option<NewestVersion>, StoreError> {
        let Some((seq, newest)) = open.newest.take() else { return Ok(None) };
        let written_at = match &open.current {
            // Without a loss, this is a part of an unfinished move, or an object whose current value has expired.
            None if self.state.lost.is_empty() => return Ok(None),
            None => None,
            Some(current) if self.is_outdated(current)? => None,
            Some(current) if values.read(current).is_ok() => return Ok(None),
            Some(lost) => lost.metadata.written_at(),
        };
        Ok(stand_in_marker(&open.object, seq, &newest, written_at).map(|(key, row)| NewestVersion {
            key,
            seq,
            copies: vec![row.value],
            metadata: row.extras.metadata,
            parts: None,
            in_tables: None,
        }))
    }
}
