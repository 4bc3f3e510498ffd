//! Reads the versions of objects: the current values, merged with the hidden keys.

use bytes::Bytes;
use kv_vlog::KEPT_PREFIX;

use super::keys::{NULL_VERSION, history_of, kept_bound, kept_key, kept_range, object_of};
use super::plan::possible_keys;
use super::rules::KeepRules;
use super::stamp::VersionStamp;
use super::stand_in::stand_in_marker;
use crate::error::StoreError;
use crate::key::{RESERVED_PREFIX, Seq};
use crate::read::scan::Scan;
use crate::read::snapshot::Snapshot;
use crate::read::values::{ScanItem, ScanRange, ScanStep};
use crate::store::Store;
use crate::store::view::TreeView;

/// Number of stored versions that one step of either scan may pass.
const STEP_VERSIONS: u64 = 256;
/// Number of hidden keys that a plan may read from one position on.
const NEIGHBOURS: usize = 4;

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
    read_for_change(&store.shared.tree.view(), &KeepRules::of(store), key)?;
    let Some(id) = edited_id else { return Ok(()) };
    for from in [kept_key(key, NULL_VERSION), kept_key(key, id)] {
        store
            .scan(ScanRange { from, ..history_of(key) })?
            .take(NEIGHBOURS)
            .try_for_each(|item| item.map(drop))?;
    }
    Ok(())
}

/// Reads what the plan of a put or a delete reads.
pub(super) fn read_for_change(view: &TreeView, rules: &KeepRules, key: &[u8]) -> Result<(), StoreError> {
    let Some(rule) = rules.rule_of(key) else { return Ok(()) };
    let current = view.find(key, Seq::MAX)?;
    if rule.is_suspended
        || current.is_some_and(|row| VersionStamp::of_row(row.seq, &row.extras.metadata).is_null)
    {
        view.find(&kept_key(key, NULL_VERSION), Seq::MAX)?;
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
    /// The budget is used up. The scan continues with the newest version of this key.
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
    has_stand_ins: bool,
}

/// The object whose versions are being returned.
#[derive(Debug)]
struct OpenObject {
    key: Bytes,
    /// Versions that are read, but not returned yet: the current one, the null version, and the next other one.
    waiting: Vec<ScanItem>,
    has_returned: bool,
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

    /// Returns the next item if it belongs to this object. Passes all removed versions of the object on the way.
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
        Self::begin(snapshot, range, below, false)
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
        Self::begin(snapshot, range, below, true)
    }

    fn begin(
        snapshot: &Snapshot,
        range: ScanRange,
        below: Option<u64>,
        has_stand_ins: bool,
    ) -> Result<Self, StoreError> {
        let hidden = ScanAhead::new(snapshot.scan(kept_range(&range))?, true)?;
        let first = range.from.clone();
        let mut scan = Self {
            current: ScanAhead::new(snapshot.scan(range)?, false)?,
            hidden,
            open: None,
            has_stand_ins,
        };
        if let Some(below) = below {
            let mut open = scan.open_object(first)?;
            let is_left_out = |item: &mut ScanItem| VersionStamp::of(item).id >= below;
            open.has_returned = open.waiting.extract_if(.., is_left_out).count() > 0;
            // No hidden key has the id 1, and 0 would name the null version.
            scan.hidden.seek(&kept_key(&open.key, below.saturating_sub(1).max(1)))?;
            scan.open = Some(open);
        }
        Ok(scan)
    }

    /// Returns the next version, and reduces `budget` by the stored versions that it has read. Pauses only between two objects.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn next_within(&mut self, budget: &mut u64) -> Result<VersionStep, StoreError> {
        loop {
            if let Some(open) = &mut self.open {
                let next = open.next(&mut self.hidden)?;
                let passed =
                    std::mem::take(&mut self.current.passed) + std::mem::take(&mut self.hidden.passed);
                *budget = budget.saturating_sub(passed);
                if let Some(version) = next {
                    return Ok(VersionStep::Version(version));
                }
            }
            self.open = None;
            match self.current.object.iter().chain(&self.hidden.object).min().cloned() {
                None => return Ok(VersionStep::End),
                Some(key) if *budget == 0 => return Ok(VersionStep::Paused(key)),
                Some(key) => self.open = Some(self.open_object(key)?),
            }
        }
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
        let waiting = Vec::from_iter(self.current.take_of(&key)?);
        let mut open = OpenObject { key, waiting, has_returned: false };
        let has_value = !open.waiting.is_empty();
        open.fill(&mut self.hidden)?;
        if self.has_stand_ins
            && !has_value
            && let Some(newest) = open.waiting.iter().max_by_key(|item| VersionStamp::of(item).id)
            && let Some((key, marker)) = stand_in_marker(&open.key, newest.revision, newest.metadata(), None)
        {
            open.waiting.push(ScanItem::unpinned(key, marker));
        }
        Ok(open)
    }
}

impl OpenObject {
    /// Reads until `waiting` has the newest remaining version.
    fn fill(&mut self, hidden: &mut ScanAhead) -> Result<(), StoreError> {
        let is_in_order =
            |item: &ScanItem| item.key.starts_with(KEPT_PREFIX) && !VersionStamp::of(item).is_null;
        while !self.waiting.iter().any(is_in_order)
            && let Some(item) = hidden.take_of(&self.key)?
        {
            self.waiting.push(item);
        }
        Ok(())
    }

    fn next(&mut self, hidden: &mut ScanAhead) -> Result<Option<ScannedVersion>, StoreError> {
        self.fill(hidden)?;
        self.waiting.sort_by_key(|item| VersionStamp::of(item).id);
        let is_latest = !std::mem::replace(&mut self.has_returned, true);
        let key = self.key.clone();
        Ok(self.waiting.pop().map(|item| ScannedVersion {
            key,
            stamp: VersionStamp::of(&item),
            is_latest,
            item,
        }))
    }
}
