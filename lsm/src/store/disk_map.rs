//! Use of each byte in a data directory.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_manifest::ManifestState;
use kv_manifest::names::{self, FileName};
use kv_vfs::DirEntry;
use kv_vlog::{KEPT_PREFIX, UploadId, index_of};

use super::apply::entry::ViewAt;
use super::{LsmTree, Store, visible_after};
use crate::error::StoreError;
use crate::gc::parts::CountedParts;
use crate::gc::reclaim::EXPECTED_RATIO_MIN;
use crate::gc::usage::file_usage_with;
use crate::gc::{FileDecision, FileUsage, IneligibleReason, Priority, file_usage};
use crate::keeping::plan::possible_keys;
use crate::keeping::{PartRepeats, VersionStamp, record_name};
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::range::ScanRange;
use crate::read::versions::{KeptVersion, VersionUse};

/// [`FileParts::state`] of a cold file.
const COLD: &str = "cold";

/// Use of some bytes on the disk. The first one that fits counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskPart {
    /// Values in segments that are the newest ones of their keys.
    Live,
    /// Values in segments that are kept for past revisions.
    Past,
    /// Values to which tables point, and which the last [`Census`] has not seen in this file.
    Used,
    /// Other bytes of segments that have entries after the last flush.
    New,
    /// Other bytes of segments whose entries are not purged.
    Followers,
    /// All other bytes of segments, including values that only a compaction will find.
    Garbage,
    /// Tables.
    Tables,
    /// Segment files that the manifest does not name: recycled ones, obsolete ones, and the output of a running GC job.
    Recycled,
    /// Files of other programs. The contents of their directories do not count.
    Foreign,
    /// The rest: the reserve for a full disk, preallocated space, the manifest.
    Reserved,
    /// Stubs of cold files.
    Cold,
    /// Cache of cold files.
    ColdCache,
    /// Values in segments that a keep rule has kept as old versions. They are not [`DiskPart::Live`].
    Versions,
}

impl DiskPart {
    /// Returns the name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Past => "past",
            Self::Used => "used",
            Self::New => "new",
            Self::Followers => "followers",
            Self::Garbage => "garbage",
            Self::Tables => "tables",
            Self::Recycled => "recycled",
            Self::Foreign => "foreign",
            Self::Reserved => "reserved",
            Self::Cold => "cold",
            Self::ColdCache => "cold cache",
            Self::Versions => "versions",
        }
    }
}

/// Bytes by their use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskParts {
    parts: BTreeMap<DiskPart, u64>,
    /// Files of the manifest's history. They belong to no [`DiskPart`].
    history: u64,
    /// Files of changes. They belong to no [`DiskPart`].
    changes: u64,
    /// Garbage of one file. Zero in the sum of a directory.
    garbage: ReclaimableBytes,
}

/// Disk space that a store could give back.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReclaimableBytes {
    /// Garbage, retained log and recycled files.
    pub bytes: u64,
    /// The garbage to which tables still point, so that GC counts it as live.
    pub uncompacted_bytes: u64,
}

impl DiskParts {
    /// Returns the bytes of a part.
    #[must_use]
    pub fn get(&self, part: DiskPart) -> u64 {
        self.parts.get(&part).copied().unwrap_or_default()
    }

    /// Returns the bytes of the parts that have any, by name. There are two further parts: `history` and `changes`.
    #[must_use]
    pub fn by_name(&self) -> BTreeMap<String, u64> {
        let parts = self.parts.iter().map(|(part, bytes)| (part.name(), *bytes));
        let others = [("history", self.history), ("changes", self.changes)];
        parts
            .chain(others.into_iter().filter(|(_, bytes)| *bytes > 0))
            .map(|(name, bytes)| (name.to_owned(), bytes))
            .collect()
    }

    fn add(&mut self, part: DiskPart, bytes: u64) {
        if bytes > 0 {
            *self.parts.entry(part).or_default() += bytes;
        }
    }
}

/// Result of a pass over all versions: the use of the values in each segment.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Census {
    segments: BTreeMap<u64, Counted>,
    repeats: PartRepeats,
    /// Revision of the last version. It has replaced the next one, if that has the same key.
    last_revision: Seq,
    keys: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    live: u64,
    versions: u64,
    past: u64,
    /// Bytes of all pointers in tables, as the manifest counts them.
    referenced: u64,
    /// Bytes of `live`, `versions` and `past` that were written after the last flush. The manifest does not count them yet.
    unflushed: u64,
}

/// Bytes of the values in a file that tables or memtables point to.
struct FileValues {
    live: u64,
    versions: u64,
    past: u64,
    unseen: u64,
    /// Overwritten, deleted or expired.
    dead: u64,
}

impl FileValues {
    /// Returns the garbage of a file of this length; none if GC would not copy the file for it.
    fn garbage(&self, file_bytes: u64) -> ReclaimableBytes {
        let bytes = file_bytes.saturating_sub(self.live + self.versions + self.past + self.unseen);
        if (bytes as f64) < EXPECTED_RATIO_MIN * file_bytes as f64 {
            return ReclaimableBytes::default();
        }
        ReclaimableBytes { bytes, uncompacted_bytes: self.dead.min(bytes) }
    }
}

impl Census {
    /// Returns the number of existing keys, without those of the system.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Divides the values of a file by their use. `is_new`: the file has entries after the last flush.
    fn values_in(&self, state: &ManifestState, usage: &FileUsage, is_new: bool) -> FileValues {
        let counted = usage.segments.iter().filter_map(|segment| self.segments.get(segment));
        let sum = |of: fn(&Counted) -> u64| counted.clone().map(of).sum::<u64>();
        // Since the census, compactions may have removed values, and flushes added some.
        let unflushed = sum(|counted| counted.unflushed);
        let needed_max = usage.live_bytes + if is_new { unflushed } else { 0 };
        let live = sum(|counted| counted.live).min(needed_max);
        let versions = sum(|counted| counted.versions).min(needed_max - live);
        let past = sum(|counted| counted.past).min(needed_max - live - versions);
        let referenced: u64 = usage.segments.iter().map(|segment| state.references_to(*segment).bytes).sum();
        let seen = sum(|counted| counted.referenced) + unflushed;
        let unseen = referenced.saturating_sub(seen).min(needed_max - live - versions - past);
        FileValues { live, versions, past, unseen, dead: needed_max - live - versions - past - unseen }
    }

    pub fn add(&mut self, tree: &LsmTree, version: &KeptVersion<'_>) {
        let replaced_by = std::mem::replace(&mut self.last_revision, version.revision);
        self.keys += u64::from(
            version.usage == VersionUse::Live && !version.key.starts_with(crate::key::RESERVED_PREFIX),
        );
        let InternalValue::Pointer(pointer, _) = &version.value else { return };
        let is_in_table = version.revision <= version.flushed;
        let mut count = |at: &ValuePointer, revision: Seq, usage| {
            let (counted, bytes) = (self.segments.entry(at.segment).or_default(), u64::from(at.length));
            counted.referenced += if is_in_table { bytes } else { 0 };
            match usage {
                VersionUse::Live if version.key.starts_with(KEPT_PREFIX) => counted.versions += bytes,
                VersionUse::Live => counted.live += bytes,
                VersionUse::Past => counted.past += bytes,
                VersionUse::Dead => return,
            }
            counted.unflushed += if revision > version.flushed { bytes } else { 0 };
        };
        // A part whose key is deleted counts with its joined value.
        let counts_elsewhere = version.usage == VersionUse::Past
            && (UploadId::of_key(version.key).is_some() || is_taken_over(tree, version, replaced_by));
        let usage = if counts_elsewhere { VersionUse::Dead } else { version.usage };
        count(pointer, version.revision, usage);
        let Some(parts) = version.parts else { return };
        let is_repeat = usage != VersionUse::Dead
            && self.repeats.is_repeat_in(&ViewAt(&tree.view(), Seq::MAX), version.key, parts);
        let usage = if is_repeat { VersionUse::Dead } else { usage };
        parts.iter().for_each(|part| count(&part.pointer, part.seq, usage));
    }
}

/// Returns true if the entry that has replaced a row has given its value to another row.
fn is_taken_over(tree: &LsmTree, version: &KeptVersion<'_>, replaced_by: Seq) -> bool {
    if version.metadata.stamp().is_none() && tree.keeper.rules().rule_of(version.key).is_none() {
        return false;
    }
    let (object, record) = record_name(version.key, version.revision, version.metadata);
    let id = VersionStamp::of_row(version.revision, version.metadata).id;
    let view = tree.view();
    // The pass itself meets each damaged block, and reports it.
    possible_keys(&Bytes::copy_from_slice(&object), id)
        .filter_map(|key| view.find(&key, visible_after(index_of(replaced_by))).ok().flatten())
        .any(|row| row.seq > version.revision && row.record_seq() == record)
}

/// Contents of a segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileParts {
    /// Segment for which the file was created.
    pub segment: u64,
    /// Number of the file.
    pub file: u64,
    /// Its bytes, without preallocated space.
    pub parts: DiskParts,
    /// `open` while the log writes into it; `next` or `collected` if GC has chosen it or is copying it; `cold` if the
    /// disk has only its stub.
    pub state: Option<&'static str>,
}

/// Use of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskMap {
    /// All bytes. The sum is the disk usage of the directory.
    pub parts: DiskParts,
    /// The files of segments, oldest first.
    pub files: Vec<FileParts>,
}

/// End of the open segment.
#[doc(hidden)]
pub struct OpenEnd {
    pub bytes: u64,
    pub last_index: Option<u64>,
}

impl DiskMap {
    /// Returns the map of the files that a manifest names, without a look at the directory. Its values are all
    /// [`DiskPart::Used`].
    #[must_use]
    pub fn of_manifest(state: &ManifestState) -> Self {
        let mut map = Self::default();
        map.parts.add(DiskPart::Tables, state.tables.values().map(|table| table.bytes).sum());
        let unknown = |_| OpenEnd { bytes: 0, last_index: None };
        for usage in file_usage(state) {
            match state.cold.object_of(usage.file) {
                Some(_) => map.add_stub(state, &usage, 0, &Census::default()),
                None => _ = map.add_file(state, &usage, u64::MAX, &Census::default(), unknown),
            }
        }
        map
    }

    /// Returns the space that a compaction, a purge of the log and GC could give back together. Cold files count only if
    /// they are on value disks.
    #[doc(hidden)]
    #[must_use]
    pub fn reclaimable(&self, has_value_disks: bool) -> ReclaimableBytes {
        let mut sum = ReclaimableBytes { bytes: self.parts.get(DiskPart::Recycled), uncompacted_bytes: 0 };
        for file in self.files.iter().filter(|file| has_value_disks || file.state != Some(COLD)) {
            sum.bytes += file.parts.garbage.bytes;
            sum.uncompacted_bytes += file.parts.garbage.uncompacted_bytes;
        }
        sum
    }

    /// Returns the map of a directory with these files.
    pub fn of(
        state: &ManifestState,
        parts: &CountedParts,
        listed: &[DirEntry],
        census: &Census,
        open_end: impl Fn(u64) -> OpenEnd,
    ) -> Self {
        let named: BTreeMap<u64, FileUsage> =
            file_usage_with(state, parts).into_iter().map(|usage| (usage.file, usage)).collect();
        let is_cold = |file| state.cold.object_of(file).is_some();
        let mut map = Self::default();
        for entry in listed {
            let DirEntry { name, disk_bytes, .. } = entry;
            let (part, taken) = match names::parse(name) {
                _ if names::is_foreign(entry) => (DiskPart::Foreign, 0),
                _ if names::is_history(name) => {
                    map.parts.history += disk_bytes;
                    continue;
                }
                _ if names::changes_start(name).is_some() => {
                    map.parts.changes += disk_bytes;
                    continue;
                }
                Some(FileName::Segment(file)) => match named.get(&file).filter(|_| !is_cold(file)) {
                    Some(usage) => {
                        (DiskPart::Reserved, map.add_file(state, usage, *disk_bytes, census, &open_end))
                    }
                    None => (DiskPart::Recycled, 0),
                },
                Some(FileName::Recycled(_) | FileName::Obsolete(_)) => (DiskPart::Recycled, 0),
                Some(FileName::Stub(file)) => {
                    named
                        .get(&file)
                        .filter(|_| is_cold(file))
                        .inspect(|usage| map.add_stub(state, usage, *disk_bytes, census));
                    (DiskPart::Cold, 0)
                }
                Some(FileName::Warm(_)) => (DiskPart::ColdCache, 0),
                Some(FileName::Table(_)) => (DiskPart::Tables, 0),
                _ => (DiskPart::Reserved, 0),
            };
            map.parts.add(part, disk_bytes - taken);
        }
        map.files.sort_by_key(|file| file.file);
        map
    }

    /// Lists a cold file, whose stub has this length.
    fn add_stub(&mut self, state: &ManifestState, usage: &FileUsage, disk_bytes: u64, census: &Census) {
        let is_new = false;
        let garbage = census.values_in(state, usage, is_new).garbage(usage.file_bytes);
        let mut parts = DiskParts { garbage, ..DiskParts::default() };
        parts.add(DiskPart::Cold, disk_bytes);
        self.files.push(FileParts { segment: usage.owner, file: usage.file, parts, state: Some(COLD) });
    }

    /// Adds a segment file. Returns its bytes in use, at most `disk_bytes`: a file system may compress.
    fn add_file(
        &mut self,
        state: &ManifestState,
        usage: &FileUsage,
        disk_bytes: u64,
        census: &Census,
        open_end: impl Fn(u64) -> OpenEnd,
    ) -> u64 {
        let sealed = state.segments.get(&usage.owner).and_then(|owner| owner.sealed.as_ref());
        let (bytes, last_index) = match sealed {
            Some(sealed) => (usage.file_bytes, sealed.last_index),
            None => {
                let OpenEnd { bytes, last_index } = open_end(usage.owner);
                (if bytes == 0 { usage.live_bytes } else { bytes }, last_index)
            }
        };
        let rest = match last_index {
            Some(last) if state.flushed.is_none_or(|flushed| last > flushed.index) => DiskPart::New,
            Some(last) if state.purge_floor.is_none_or(|floor| last > floor.index) => DiskPart::Followers,
            _ => DiskPart::Garbage,
        };
        let values = census.values_in(state, usage, rest == DiskPart::New);
        let FileValues { live, versions, past, unseen, .. } = values;
        let all = bytes.min(disk_bytes);
        let mut parts = DiskParts { garbage: values.garbage(all), ..DiskParts::default() };
        let mut left = all;
        for (part, bytes) in [
            (DiskPart::Live, live),
            (DiskPart::Versions, versions),
            (DiskPart::Past, past),
            (DiskPart::Used, unseen),
            (rest, all),
        ] {
            let bytes = bytes.min(left);
            parts.add(part, bytes);
            self.parts.add(part, bytes);
            left -= bytes;
        }
        let state = sealed.is_none().then_some("open");
        self.files.push(FileParts { segment: usage.owner, file: usage.file, parts, state });
        all
    }
}

impl Store {
    /// Finds out which values are live, and which are kept for past revisions. Reads all tables, and no values.
    ///
    /// # Errors
    /// Those of [`Store::visit_versions`].
    pub fn census(&self) -> Result<Census, StoreError> {
        let mut census = Census::default();
        self.visit_versions(ScanRange::default(), |version| {
            census.add(&self.shared.tree, version);
            true
        })?;
        Ok(census)
    }

    /// Returns the use of the data directory now. The census may be old, or empty. Reads no values.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn disk_map(&self, census: &Census) -> Result<DiskMap, StoreError> {
        let (vfs, dir) = self.data_dir();
        let (listed, log) = (vfs.list(dir)?, self.log());
        let last_index = log.state().last.map(|last| last.index);
        let open_end = |segment| OpenEnd { bytes: log.written(segment).unwrap_or_default(), last_index };
        let parts = self.shared.count_parts();
        let mut map = DiskMap::of(&self.state(), &parts, &listed, census, open_end);
        let decisions: BTreeMap<_, _> = self.gc_decision(Priority::Normal)?.verdicts.into_iter().collect();
        for file in map.files.iter_mut().filter(|file| file.state.is_none()) {
            match decisions.get(&file.file) {
                Some(FileDecision::Chosen) => file.state = Some("next"),
                Some(FileDecision::Obstacle(IneligibleReason::Claimed)) => file.state = Some("collected"),
                _ => {}
            }
        }
        Ok(map)
    }
}
