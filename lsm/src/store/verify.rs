//! Verification of files: all at once, or one by one while the store is in use.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use kv_manifest::{Edit, ManifestState, names};
use kv_vfs::{Patience, Vfs, is_bad_sector};
use kv_vlog::{Verified, VlogError};

use super::manifest::segment_input;
use super::stats::Verification;
use super::view::Table;
use super::{Store, StoreInner};
use crate::cold::access::{may_wait, waiting};
use crate::error::StoreError;

/// A file that can be verified alone, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VerifiableFile {
    /// The manifest in use, with the file that names it.
    Manifest,
    /// A table.
    Table(u64),
    /// A segment that has a file of its own.
    Segment(u64),
}

/// Reads and checks every record of a segment, and its footer. An open segment is checked up to the end of
/// what is written.
pub fn verify_segment(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    state: &ManifestState,
    segment: &kv_manifest::SegmentMeta,
) -> Result<Verified, StoreError> {
    let input = segment_input(dir, state, segment);
    Ok(kv_vlog::walk_segment(&**vfs, &input, &mut |_| {})?)
}

impl Store {
    /// Returns all files that [`Store::verify_file`] can verify now. Leaves out the cold files in object storage: the
    /// daily listing checks that their objects exist.
    #[must_use]
    pub fn files(&self) -> Vec<VerifiableFile> {
        let is_on_disks = self.shared.cold.files.disks.is_some();
        self.shared.manifest.with_state(|state| {
            let tables = state.tables.keys().map(|table| VerifiableFile::Table(*table));
            let segments = state.segments.values().filter(|segment| !segment.remapped);
            let segments =
                segments.filter(|segment| is_on_disks || state.cold.object_of(segment.file).is_none());
            let segments = segments.map(|segment| VerifiableFile::Segment(segment.segment));
            std::iter::once(VerifiableFile::Manifest).chain(tables).chain(segments).collect()
        })
    }

    /// Reads a file from the disk, and checks it. Returns the number of bytes; 0 if the file is obsolete, or is
    /// missing on the value disks. A damaged
    /// manifest is written anew at once. Other damage is listed: see [`Store::damaged_tables`] and
    /// [`Store::damaged_values`].
    ///
    /// # Errors
    /// The first damage; a failed read.
    pub fn verify_file(&self, file: VerifiableFile) -> Result<u64, StoreError> {
        match file {
            VerifiableFile::Manifest => self.shared.manifest.verify(),
            VerifiableFile::Table(id) => {
                let view = self.shared.tree.view();
                let Some(table) = view.tables.iter_with_staged().find(|table| table.meta.id == id) else {
                    return Ok(0);
                };
                table.reader.verify_on_disk()?;
                Ok(table.meta.bytes)
            }
            VerifiableFile::Segment(number) => {
                let segment = self.shared.manifest.with_state(|state| state.segments.get(&number).cloned());
                let Some(segment) = segment else { return Ok(0) };
                let cold = &self.shared.cold.files;
                let verify = || Ok(self.verify_segment(&segment)?.bytes);
                match if cold.disks.is_some() { waiting(Patience::Background, verify) } else { verify() } {
                    Err(_) if cold.is_missing_on_disks(segment.file) => Ok(0),
                    verified => verified,
                }
            }
        }
    }

    /// Reads and checks all tables and segments, without caches, while the store is in use. Does not check
    /// whether each pointer leads to its value: `kvadmin check` does that for a
    /// closed directory.
    ///
    /// # Errors
    /// The first damage; a failed read.
    pub fn verify(&self) -> Result<Verification, StoreError> {
        let mut verified = Verification::default();
        // Keeps only tables. A view would keep each segment file that becomes obsolete during the hours of this call.
        let tables = self.shared.tree.view().tables.clone();
        for table in tables.iter() {
            table.reader.verify_on_disk()?;
            verified.tables += 1;
        }
        drop(tables);
        for segment in self.shared.manifest.with_state(|state| state.segments.clone()).values() {
            self.verify_segment(segment)?;
            verified.segments += 1;
        }
        Ok(verified)
    }

    /// Reads and checks all tables, without caches, and continues after damage. Returns the length of each
    /// table in bytes, and the result of its check.
    pub fn verify_tables(&self) -> Vec<(u64, Result<(), StoreError>)> {
        let view = self.shared.tree.view();
        let verified =
            |table: &Arc<Table>| (table.meta.bytes, table.reader.verify_on_disk().map_err(StoreError::from));
        view.tables.iter().map(verified).collect()
    }

    /// Reads and checks every record of one segment. Skips a cold file, except inside
    /// [`waiting`](crate::cold::waiting).
    pub fn verify_segment(&self, segment: &kv_manifest::SegmentMeta) -> Result<Verified, StoreError> {
        self.walk_segment(segment).inspect_err(|error| {
            // The file may have more damage than at the last attempt to heal it.
            self.shared.gc_state.lost_values.retain_postponements(|file| file != segment.file);
            match error {
                _ if self.shared.cold.files.is_missing_on_disks(segment.file) => {}
                StoreError::Vlog(error) => self.note_log_damage(error),
                StoreError::Io(why) if is_bad_sector(why) || why.kind() == ErrorKind::NotFound => {
                    self.shared.gc_state.note_damage(&names::segment_name(segment.file), &why.to_string());
                }
                _ => {}
            }
        })
    }

    /// Returns a description of each damage that is known and not repaired.
    #[must_use]
    pub fn damages(&self) -> Vec<String> {
        let tables = self.damaged_tables().into_iter().map(|(_, why)| why);
        tables.chain(self.shared.gc_state.damages()).collect()
    }

    /// Notes that a read of the log has met damage.
    pub fn note_log_damage(&self, error: &VlogError) {
        if let VlogError::Corruption { file, .. } = error {
            self.shared.gc_state.note_damage(file, &error.to_string());
        }
    }

    /// Returns the first damage that was found in a segment, and was not repaired. Other values are still served.
    #[must_use]
    pub fn damaged_values(&self) -> Option<String> {
        self.shared.gc_state.damages().into_iter().next()
    }

    /// Records that recovery need not read the segments before the first unflushed entry. A flush does that, too, but
    /// an idle store has nothing to flush.
    pub(crate) fn advance_replay_position(&self, cause: &str) -> Result<(), StoreError> {
        let StoreInner { tree, manifest, log, .. } = &*self.shared;
        // Without frozen memtables, no flush records another position meanwhile.
        let (_applier, _file_set) = (self.shared.applier.lock(), self.shared.file_set_lock.lock());
        self.shared.check()?;
        let segment = log.replay_segment(self.flushed().map_or(0, |at| at.index + 1));
        let is_later = manifest.with_state(|state| state.replay_from.is_none_or(|from| from < segment));
        if !is_later || !tree.view().frozen.is_empty() {
            return Ok(());
        }
        let committed = manifest.commit(cause, vec![Edit::ReplayFrom { segment }]);
        committed.map(drop).inspect_err(|error| self.shared.poison(error))
    }

    fn walk_segment(&self, segment: &kv_manifest::SegmentMeta) -> Result<Verified, StoreError> {
        let StoreInner { tree, manifest, log, .. } = &*self.shared;
        // Get the view before the state: the view then keeps the files of all segments in the state.
        let _view = tree.view();
        let input = manifest.with_state(|state| {
            let has_own_file = state.segments.get(&segment.segment).is_some_and(|now| !now.remapped);
            has_own_file.then(|| segment_input(&tree.dir, state, segment))
        });
        // Nothing to check: the segment was dropped since it was listed, or its values were moved, and are
        // checked with their new file.
        let Some(input) = input else { return Ok(Verified::default()) };
        let is_skipped = || self.shared.cold.files.is_cold(input.identity.file) && !may_wait();
        let walked = if is_skipped() {
            Ok(Verified::default())
        } else if input.sealed.is_some() {
            // The cache would hide a missing or damaged object.
            self.shared.cold.files.forget_cached(input.identity.file);
            kv_vlog::walk_segment(&*tree.vfs, &input, &mut |_| {})
        } else {
            // The segment is being written: check what was written before this call. If the log does not know the
            // segment yet, only its header is written.
            let header = u64::from(kv_vlog::format::SEGMENT_HEADER_BYTES);
            let end = log.written(segment.segment).unwrap_or(header);
            kv_vlog::verify_segment(&*tree.vfs, &input.path, &input.identity, Some(end))
        };
        // The file may have become cold just before it was opened, and may be local again.
        match walked.map_err(StoreError::from) {
            Err(error) if error.needs_object_store() || is_skipped() => Ok(Verified::default()),
            walked => walked,
        }
    }
}
