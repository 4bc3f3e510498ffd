//! Reads the versions of objects: the current values, merged with the hidden keys.

use bytes::Bytes;
use kv_vlog::{Expiry, KEPT_PREFIX};

use super::keeper::read_for_change;
use super::keys::{NULL_VERSION, history_of, kept_bound, kept_key, kept_range, object_of, version_in};
use super::plan::possible_keys;
use super::removed_runs::RemovedRuns;
use super::rules::KeepRules;
use super::stamp::VersionStamp;
use super::stand_in::stand_in_marker;
use crate::error::StoreError;
use crate::key::RESERVED_PREFIX;
use crate::range::ScanRange;
use crate::read::item::{ScanItem, ScanStep};
use crate::read::scan::Scan;
use crate::read::snapshot::Snapshot;
use crate::store::Store;

/// Number of stored versions that one step of either scan may pass.
const STEP_VERSIONS: u64 = 256;
/// Number of hidden keys that a plan may read from one position on.
const NEIGHBOURS: usize = 4;
/// Number of stored versions that a page reads to find out whether its first object has versions before the page.
const LOOK_BACK_VERSIONS: u64 = 4_096;
/// Bit of a `below` which says that all stored versions before it are removed ones. No id has this bit.
const NONE_RETURNED: u64 = 1 << 63;

/// Returns the version `id` of an object, which may be a delete marker. The item may have a hidden key.
///
/// # Errors
/// Damage or a failed read.
pub fn find_version(snapshot: &Snapshot, key: &Bytes, id: u64) -> Result<Option<ScanItem>, StoreError> {
    for key in possible_keys(key, id) {
        if let Some(item) = snapshot.find(&key)?.filter(|item| VersionStamp::of(item).is(id)) {
            return Ok(Some(item));
        }
    }
    Ok(None)
}

/// Reads what a change of this object will read. Call it before the change is in the log: no node could apply an entry that
/// none can evaluate. `edited_id`: the version that it edits or restores.
///
/// # Errors
/// Damage or a failed read.
pub fn can_read(store: &Store, key: &[u8], edited_id: Option<u64>) -> Result<(), StoreError> {
    let rules = KeepRules::of(store);
    read_for_change(&store.shared.tree.view(), &rules, key)?;
    let Some(id) = edited_id.filter(|_| rules.rule_of(key).is_some()) else { return Ok(()) };
    for from in [kept_key(key, NULL_VERSION), kept_key(key, id)] {
        let mut found = 0;
        RemovedRuns::visit(&store.shared.tree, ScanRange { from, ..history_of(key) }, &mut |item| {
            found += usize::from(item.slot.expires() == Expiry::NEVER);
            found < NEIGHBOURS
        })?;
    }
    Ok(())
}

/// A version that a [`VersionScan`] has returned.
#[derive(Clone, Debug)]
pub struct ScannedVersion {
    /// Key of the object.
    pub key: Bytes,
    /// Id and lock.
    pub stamp: VersionStamp,
    /// True for the newest version of the object.
    pub is_latest: bool,
    /// Value and metadata. It may have a hidden key.
    pub item: ScanItem,
}

/// Result of one step of a [`VersionScan`].
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly each step has a version")]
pub enum VersionStep {
    /// The next version.
    Version(ScannedVersion),
    /// The budget is used up. The scan continues with this key, and with [`VersionScan::below`].
    Paused(Bytes),
    /// No more versions.
    End,
}

/// Iterates over the versions of a range of objects: by key, and then newest first. Reserved keys are left out.
#[derive(Debug)]
pub struct VersionScan {
    current: ScanAhead,
    hidden: ScanAhead,
    open: Option<OpenObject>,
    form: ScanForm,
    below: Option<u64>,
}

/// Differences between the constructors of a [`VersionScan`].
#[derive(Clone, Copy, Debug, Default)]
struct ScanForm {
    has_stand_ins: bool,
    pauses_within_objects: bool,
    needs_history: bool,
}

/// The object whose versions are being returned.
#[derive(Debug)]
struct OpenObject {
    key: Bytes,
    /// Versions that are read, but not returned yet: the current one, the null version, and the next other one.
    waiting: Vec<ScanItem>,
    has_returned: bool,
    /// True until the newest stored version is known, if that may need a marker in front of it.
    may_need_stand_in: bool,
}

/// A scan, and its next step.
#[derive(Debug)]
struct ScanAhead {
    scan: Scan,
    next: ScanStep,
    /// Key of the object at `next`; `None` at the end.
    object: Option<Bytes>,
    is_of_hidden_keys: bool,
    /// Number of stored versions that no budget has paid for yet.
    passed: u64,
}

impl ScanAhead {
    fn new(scan: Scan, is_of_hidden_keys: bool) -> Result<Self, StoreError> {
        let mut ahead = Self { scan, next: ScanStep::End, object: None, is_of_hidden_keys, passed: 0 };
        ahead.advance()?;
        Ok(ahead)
    }

    fn key(&self) -> Option<&Bytes> {
        match &self.next {
            ScanStep::Item(ScanItem { key, .. }) | ScanStep::Paused(key) => Some(key),
            ScanStep::End => None,
        }
    }

    /// Returns the next step, and reads the one after it.
    fn advance(&mut self) -> Result<ScanStep, StoreError> {
        let taken = std::mem::replace(&mut self.next, ScanStep::End);
        loop {
            let mut left = STEP_VERSIONS;
            self.next = self.scan.next_within(&mut left)?;
            self.passed += STEP_VERSIONS - left;
            self.object = match self.key().cloned() {
                Some(key) if self.is_of_hidden_keys => object_of(&key),
                Some(key) if key.starts_with(RESERVED_PREFIX) => {
                    self.scan.seek(&ScanRange::prefix(RESERVED_PREFIX).to.unwrap_or_default())?;
                    None
                }
                other => other,
            };
            if self.object.is_some() || self.next == ScanStep::End {
                return Ok(taken);
            }
        }
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if self.key().is_some_and(|next| **next < *key) {
            self.scan.seek(key)?;
            self.advance()?;
        }
        Ok(())
    }

    /// Returns the id of the next hidden key, if the last step has paused before it. The null version has no place in that order.
    fn paused_id(&self) -> Option<u64> {
        let ScanStep::Paused(key) = &self.next else { return None };
        version_in(key).filter(|id| *id != NULL_VERSION)
    }

    /// Returns the current value of this object, which is not after the next key.
    fn take_of(&mut self, object: &Bytes) -> Result<Option<ScanItem>, StoreError> {
        while self.object.as_ref() == Some(object) {
            if let ScanStep::Item(item) = self.advance()? {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }
}

impl VersionScan {
    /// Begins a scan of the stored versions. With `below`, it leaves out the versions of the object `range.from` from this id upwards.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn new(snapshot: &Snapshot, range: ScanRange, below: Option<u64>) -> Result<Self, StoreError> {
        Self::begin(&|range| snapshot.scan(range), range, below, ScanForm::default())
    }

    /// Begins a scan of the versions that clients see. If the newest stored version of an object is a hidden value, a delete
    /// marker comes before it that is not stored. An older repair leaves such objects, and so does a current value that expires.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn for_clients(
        snapshot: &Snapshot,
        range: ScanRange,
        below: Option<u64>,
    ) -> Result<Self, StoreError> {
        Self::begin(
            &|range| snapshot.scan(range),
            range,
            below,
            ScanForm { has_stand_ins: true, ..ScanForm::default() },
        )
    }

    /// [`VersionScan::for_clients`] with a bounded cost: it also pauses among the removed versions of one object.
    /// `needs_history`: it passes over objects without hidden keys, and does not read them.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn for_page(
        snapshot: &Snapshot,
        range: ScanRange,
        below: Option<u64>,
        needs_history: bool,
    ) -> Result<Self, StoreError> {
        let form = ScanForm { has_stand_ins: true, pauses_within_objects: true, needs_history };
        Self::begin(&|range| snapshot.scan(range), range, below, form)
    }

    /// [`VersionScan::for_clients`] over the stored keys that `scan` returns. `needs_history`: see [`VersionScan::for_page`].
    pub fn over(
        scan: &dyn Fn(ScanRange) -> Result<Scan, StoreError>,
        range: ScanRange,
        needs_history: bool,
    ) -> Result<Self, StoreError> {
        Self::begin(scan, range, None, ScanForm { has_stand_ins: true, needs_history, ..ScanForm::default() })
    }

    fn begin(
        scan: &dyn Fn(ScanRange) -> Result<Scan, StoreError>,
        range: ScanRange,
        below: Option<u64>,
        form: ScanForm,
    ) -> Result<Self, StoreError> {
        let hidden = ScanAhead::new(scan(kept_range(&range))?, true)?;
        let first = range.from.clone();
        let current = ScanAhead::new(scan(range)?, false)?;
        let mut scan = Self { current, hidden, open: None, form, below: None };
        let Some(mut below) = below else { return Ok(scan) };
        let mut open = scan.open_object(first)?;
        if form.pauses_within_objects && below & NONE_RETURNED != 0 {
            below &= !NONE_RETURNED;
            // The seek would pass the null version.
            open.fill(&mut scan.hidden, 0)?;
        } else {
            let unread = open.fill(&mut scan.hidden, form.limit(LOOK_BACK_VERSIONS))?;
            let is_left_out = |item: &mut ScanItem| VersionStamp::of(item).id >= below;
            open.has_returned = open.waiting.extract_if(.., is_left_out).count() > 0;
            // In doubt, the version that the page before has returned still exists. But none is newer than a current value.
            let has_current = open.waiting.iter().any(|item| !item.key.starts_with(KEPT_PREFIX));
            open.has_returned |= !has_current && unread.is_some_and(|id| id >= below.saturating_sub(1));
            open.may_need_stand_in &= !open.has_returned;
        }
        // No hidden key has the id 1, and 0 would name the null version.
        scan.hidden.seek(&kept_key(&open.key, below.saturating_sub(1).max(1)))?;
        scan.open = Some(open);
        Ok(scan)
    }

    /// Returns the next version, and reduces `budget` by the stored versions that it has read. Pauses only between two objects,
    /// unless it is [`VersionScan::for_page`].
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn next_within(&mut self, budget: &mut u64) -> Result<VersionStep, StoreError> {
        self.below = None;
        loop {
            if let Some(open) = &mut self.open {
                let unread = open.fill(&mut self.hidden, self.form.limit(*budget))?;
                let passed =
                    std::mem::take(&mut self.current.passed) + std::mem::take(&mut self.hidden.passed);
                *budget = budget.saturating_sub(passed);
                if let Some(id) = unread {
                    self.below = Some((id + 1) | if open.has_returned { 0 } else { NONE_RETURNED });
                    return Ok(VersionStep::Paused(open.key.clone()));
                }
                if let Some(version) = open.take_newest() {
                    return Ok(VersionStep::Version(version));
                }
            }
            self.open = None;
            let current = self.current.object.iter().filter(|_| !self.form.needs_history);
            match current.chain(&self.hidden.object).min().cloned() {
                None => return Ok(VersionStep::End),
                Some(key) if *budget == 0 => return Ok(VersionStep::Paused(key)),
                Some(key) => self.open = Some(self.open_object(key)?),
            }
        }
    }

    /// Returns the `below` with which another scan continues after the last step, if that has paused within an object.
    #[must_use]
    pub fn below(&self) -> Option<u64> {
        self.below
    }

    /// Continues at the first object that is not before `key`. Never moves backwards.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.open.take_if(|open| *open.key < *key);
        self.current.seek(key)?;
        self.hidden.seek(&kept_bound(key))
    }

    fn open_object(&mut self, key: Bytes) -> Result<OpenObject, StoreError> {
        self.current.seek(&key)?;
        let waiting = Vec::from_iter(self.current.take_of(&key)?);
        let may_need_stand_in = self.form.has_stand_ins && waiting.is_empty();
        Ok(OpenObject { key, waiting, has_returned: false, may_need_stand_in })
    }
}

impl ScanForm {
    /// Returns the number of stored versions after which the search within one object pauses.
    fn limit(self, budget: u64) -> u64 {
        if self.pauses_within_objects { budget } else { u64::MAX }
    }
}

impl OpenObject {
    /// Reads until `waiting` has the newest remaining version. If that takes over `limit` stored versions, returns the highest id
    /// that is not read yet.
    fn fill(&mut self, hidden: &mut ScanAhead, limit: u64) -> Result<Option<u64>, StoreError> {
        let is_in_order =
            |item: &ScanItem| item.key.starts_with(KEPT_PREFIX) && !VersionStamp::of(item).is_null;
        // Without a step, the next page could pause at the same place.
        let mut has_stepped = false;
        while !self.waiting.iter().any(is_in_order) && hidden.object.as_ref() == Some(&self.key) {
            if let Some(unread) = hidden.paused_id() {
                if self.waiting.iter().any(|item| VersionStamp::of(item).id > unread) {
                    break;
                }
                if has_stepped && hidden.passed >= limit {
                    return Ok(Some(unread));
                }
            }
            if let ScanStep::Item(item) = hidden.advance()? {
                self.waiting.push(item);
            }
            has_stepped = true;
        }
        if std::mem::take(&mut self.may_need_stand_in)
            && let Some(newest) = self.waiting.iter().max_by_key(|item| VersionStamp::of(item).id)
            && let Some((key, marker)) = stand_in_marker(&self.key, newest.revision, newest.metadata(), None)
        {
            self.waiting.push(ScanItem::unpinned(key, marker));
        }
        Ok(None)
    }

    fn take_newest(&mut self) -> Option<ScannedVersion> {
        self.waiting.sort_by_key(|item| VersionStamp::of(item).id);
        let item = self.waiting.pop()?;
        let is_latest = !std::mem::replace(&mut self.has_returned, true);
        Some(ScannedVersion { key: self.key.clone(), stamp: VersionStamp::of(&item), is_latest, item })
    }
}
