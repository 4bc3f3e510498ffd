//! Checks the combined contents of tables and log: all keys and their values.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kv_lsm::keeping::{object_of, version_in_words};
use kv_lsm::key::{InternalValue, ReadPoint, ValuePointer};
use kv_lsm::raw::{CountedParts, LsmTree, OpenEnd, PassState, pointer, recover, scan, visible_after};
use kv_lsm::raw::{is_dropped, is_of_user};
use kv_lsm::table::CacheUse;
use kv_lsm::{
    Census, DiskMap, Options, PartPointers, ScanItem, ScanOrder, ScanRange, Seq, StoreError, VersionMetadata,
};
use kv_manifest::{Manifest, ManifestState, names};
use kv_vfs::Vfs;
use kv_vlog::{LogTime, SegmentFiles, VlogError};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::ends::missing_entries;
use super::files::missing_change_sets;
use super::{DirectoryCheck, PROBLEMS_MAX, Problem, ReplayedDirectory, problem_of};

/// Segment files that are open at a time.
pub(super) const OPEN_SEGMENTS_MAX: usize = 64;

/// Computes [`CheckReport::content_hash`](super::CheckReport::content_hash).
#[derive(Default)]
pub(crate) struct ContentHash(Xxh3);

impl ContentHash {
    /// Begins the next key. The pieces of its value must follow.
    pub(crate) fn add_key(
        &mut self,
        key: &[u8],
        revision: u64,
        value_bytes: u64,
        metadata: &VersionMetadata,
    ) {
        self.0.update(&(key.len() as u64).to_le_bytes());
        self.0.update(key);
        self.0.update(&revision.to_le_bytes());
        self.0.update(&value_bytes.to_le_bytes());
        // The hash of contents without metadata is the one that earlier versions have recorded.
        if !metadata.is_empty() {
            self.0.update(&metadata.encode());
        }
    }

    pub(crate) fn add_piece(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    pub(crate) fn finish(&self) -> String {
        format!("{:032x}", self.0.digest128())
    }
}

/// What the log says about a key, beyond the tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnflushedKey {
    /// The newest version, if only the log has it.
    pub version: Option<(Seq, InternalValue)>,
    /// Parts of that version, if its value is joined.
    pub parts: Option<PartPointers>,
    /// Write time and attributes of that version.
    pub metadata: VersionMetadata,
    /// Log time of the last committed entry.
    pub time: LogTime,
    /// True if a later entry, which is not known to be committed, changes the key.
    pub has_uncommitted_change: bool,
}

/// Applies the committed entries of a directory in memory, as a starting node does, and looks for a key in them.
///
/// # Errors
/// Damage, also if it keeps a committed change of the key from being applied; a failed read.
pub fn unflushed_key(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    state: &ManifestState,
    key: &[u8],
) -> Result<UnflushedKey, StoreError> {
    ReplayedDirectory::open(vfs, dir, state)?.unflushed(key)
}

/// Returns the reason why recovery has not applied the committed entries after `applied`.
pub(super) fn undecided_reason(applied: Option<u64>) -> String {
    format!(
        "the replay of the log stops at entry {}, which reads damaged data; a cluster heals that, and otherwise \
         `kvadmin repair` restores all that is intact",
        applied.map_or(0, |applied| applied + 1)
    )
}

/// Returns the use of a directory that is not open. Past revisions are those that its manifest records as readable.
///
/// # Errors
/// Damage; a failed read.
pub fn disk_map(vfs: &Arc<dyn Vfs>, dir: &Path, state: &ManifestState) -> Result<DiskMap, StoreError> {
    let (tree, mut applier) = LsmTree::open(vfs.clone(), dir, Options::default(), state)?;
    let manifest_to_change = None;
    let (recovered, _) = recover(&tree, &mut applier, manifest_to_change, dir, state)?;
    let (view, newest) = tree.current_read();
    let oldest =
        state.history_floor.map(|floor| ReadPoint { seq: visible_after(floor), time: tree.time_at(floor) });
    let mut census = Census::default();
    PassState { view, newest, oldest }.visit(&ScanRange::default(), u64::MAX, &mut |version| {
        census.add(&tree, version);
        true
    })?;
    // Without a running log, preallocated space counts as written.
    let open_end = |_| OpenEnd { bytes: u64::MAX, last_index: recovered.end.last.map(|at| at.index) };
    Ok(DiskMap::of(state, &CountedParts::of_directory(vfs, dir, state), &vfs.list(dir)?, &census, open_end))
}

impl DirectoryCheck<'_> {
    /// Replays the log, and reads the value of every existing key.
    pub(super) fn check_contents(&mut self, manifest: &Manifest) -> Result<(), StoreError> {
        let state = manifest.state();
        let (tree, mut applier) = match LsmTree::open(self.vfs.clone(), &self.dir, Options::default(), state)
        {
            Ok(opened) => opened,
            Err(error) => return self.report_damage(&manifest.file_name(), error),
        };
        // Without a manifest to change, recovery writes no tables.
        let manifest_to_change = None;
        let (recovered, pending) = match recover(&tree, &mut applier, manifest_to_change, &self.dir, state) {
            Ok(found) => found,
            Err(error) => return self.report_damage("the log", error),
        };
        self.compare_with_log(manifest, recovered.end.change_set, recovered.end.last.map(|at| at.index));
        let applied = tree.progress().applied;
        self.report.applied = applied;
        let time = tree.progress().time;
        let sessions = tree.encode_sessions(time);
        self.report.sessions_hash = (!sessions.is_empty()).then(|| format!("{:032x}", xxh3_128(&sessions)));
        // Entries in tables are committed, even if no later group of the log records that.
        let pending = pending.iter().filter(|entry| Some(entry.at.index) > applied.map(|at| at.index));
        let (undecided, uncommitted): (Vec<_>, Vec<_>) =
            pending.partition(|entry| entry.at.index < recovered.end.committed_next);
        if !undecided.is_empty() {
            let why = undecided_reason(applied.map(|at| at.index));
            self.report_damage("the log", StoreError::Damaged(why))?;
        }
        self.report.uncommitted = uncommitted.len() as u64;
        if self.report.uncommitted > 0 {
            self.report.note(format!(
                "the last {} entries of the log are not known to be committed: no part of the contents",
                self.report.uncommitted
            ));
        }
        let files = match SegmentFiles::open(&self.vfs, &recovered, OPEN_SEGMENTS_MAX) {
            Ok(files) => files,
            Err(error) => return self.report_damage("a segment", error.into()),
        };
        self.check_values(state, &tree, &files)
    }

    /// Compares manifest and log: the log records the newest durable change-set, and the manifest records the
    /// last flushed entry.
    fn compare_with_log(&mut self, manifest: &Manifest, change_set: u64, last_index: Option<u64>) {
        let state = manifest.state();
        if state.number < change_set {
            self.report_manifest_problem(manifest, missing_change_sets(state.number, change_set));
        }
        if let Some(why) = missing_entries(state, last_index) {
            self.report_manifest_problem(manifest, why);
        }
    }

    fn check_values(
        &mut self,
        state: &ManifestState,
        tree: &LsmTree,
        files: &SegmentFiles,
    ) -> Result<(), StoreError> {
        let mut hash = ContentHash::default();
        let (mut are_all_readable, mut skipped_values) = (true, 0u64);
        let group_bytes_max = u64::from(tree.options.group_bytes_max);
        // The problems of the report that name a key.
        let mut with_keys = BTreeSet::new();
        for item in scan(
            &tree.view(),
            ScanRange::default(),
            ScanOrder::Ascending,
            tree.newest_read_point(),
            CacheUse::Peek,
        )? {
            // These keys remain until a compaction removes them, but are no part of the contents.
            if item.as_ref().is_ok_and(|item| is_dropped(&state.key_spaces, &item.key)) {
                continue;
            }
            let key = item.as_ref().ok().map(|item| item.key.clone());
            let read = item.and_then(|item| {
                let value_bytes = item.slot.value_bytes();
                hash.add_key(&item.key, item.revision, value_bytes, item.metadata());
                if self.is_skipped(state, &item) {
                    skipped_values += 1;
                } else {
                    read_pieces(state, files, &item, |piece| hash.add_piece(piece))?;
                }
                let is_reserved = !is_of_user(&item.key);
                Ok((value_bytes, matches!(item.slot, InternalValue::Pointer(..)), is_reserved))
            });
            match read {
                Ok((value_bytes, is_in_segment, is_reserved)) => {
                    if !is_reserved {
                        self.report.keys += 1;
                        self.report.value_bytes += value_bytes;
                    }
                    // Inline values were counted with their tables.
                    self.advance(if is_in_segment { value_bytes } else { 0 });
                }
                Err(error) => {
                    are_all_readable = false;
                    let mut problem = problem_of("a value", error)?;
                    if let Some(key) = key {
                        // The check of the segment has named the start of the group, and knows no key.
                        let is_same = |found: &Problem| {
                            let distance = problem
                                .offset
                                .zip(found.offset)
                                .and_then(|(at, group)| at.checked_sub(group));
                            let is_near = distance.is_some_and(|bytes| bytes <= group_bytes_max);
                            found.file == problem.file && is_near && !with_keys.contains(found)
                        };
                        self.report.problems.retain(|found| !is_same(found));
                        problem.key = Some(named(&key));
                        if self.report.problems.len() < PROBLEMS_MAX {
                            with_keys.insert(problem.clone());
                        }
                    }
                    self.report.add_problem(problem);
                }
            }
        }
        if !self.skipped.is_empty() {
            let files = self.skipped.len();
            self.report.note(format!(
                "{skipped_values} values in {files} cold files were skipped, only the stubs were checked: {}",
                self.skip_reason
            ));
        }
        self.report.content_hash = (are_all_readable && skipped_values == 0).then(|| hash.finish());
        Ok(())
    }
}

fn named(key: &[u8]) -> String {
    object_of(key)
        .map_or_else(|| escaped(key), |object| format!("{} {}", escaped(&object), version_in_words(key)))
}

/// Returns a key as `kvadmin` reads it.
fn escaped(key: &[u8]) -> String {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'\\';
    key.iter()
        .map(|byte| if is_plain(*byte) { char::from(*byte).into() } else { format!("\\x{byte:02x}") })
        .collect()
}

/// Calls `each` with the value, or with each of its parts.
fn read_pieces(
    state: &ManifestState,
    files: &SegmentFiles,
    item: &ScanItem,
    mut each: impl FnMut(&[u8]),
) -> Result<(), StoreError> {
    match (item.parts(), &item.slot) {
        (Some(parts), _) => {
            for part in parts.iter() {
                each(&read_record(state, files, &part.key, part.seq, &part.pointer)?);
            }
        }
        (None, InternalValue::Pointer(at, _)) => {
            let (key, seq) = item.record_name();
            each(&read_record(state, files, &key, seq, at)?)
        }
        (None, InternalValue::Inline(value, _)) => each(value),
        (None, InternalValue::Tombstone) => {}
    }
    Ok(())
}

pub(super) fn read_record(
    state: &ManifestState,
    files: &SegmentFiles,
    key: &[u8],
    seq: Seq,
    at: &ValuePointer,
) -> Result<bytes::Bytes, StoreError> {
    let value = files.read_value(pointer(at), key, seq)?;
    if value.len() as u64 == at.value_bytes {
        return Ok(value);
    }
    let why = format!("the value is {} bytes long, its pointer says {}", value.len(), at.value_bytes);
    let file = state.segments.get(&at.segment).map_or(0, |segment| segment.file);
    let (file, offset) = (names::segment_name(file), u64::from(at.offset));
    Err(VlogError::Corruption { file, offset, why }.into())
}
