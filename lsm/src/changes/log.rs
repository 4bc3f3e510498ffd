//! The changes on disk, and those on their way there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_vfs::Clock;
use parking_lot::Mutex;

use super::block::{FoundBlock, LoggedBlock};
use super::files::{ChangeDirectory, ChangeFiles, FileLengths};
use super::packed::{PackedChange, visit_packed};
use super::unwritten::UnwrittenChanges;
use super::{ChangeFacts, ChangeLogStats, StoredChange};
use crate::error::StoreError;
use crate::key::{Seq, visible_after};
use crate::store::tree::LsmTree;

/// Number of decoded files that readers share.
const CACHED_FILES_MAX: usize = 2;

/// Start and length of a file, and its intact blocks.
type DecodedFile = ((Seq, u64), Arc<[FoundBlock]>);

/// The changes of a store that may write files. Lock order: `files`, then `state`.
#[derive(Debug)]
pub struct ChangeLog {
    is_on: bool,
    directory: ChangeDirectory,
    /// Held during file operations, so neither the applier nor a reader takes it.
    files: Mutex<ChangeFiles>,
    state: Mutex<ChangeLogState>,
    /// True if unwritten blocks should not wait for the next flush.
    is_due: AtomicBool,
    /// The most recently used file is last.
    cache: Mutex<Vec<DecodedFile>>,
}

/// Invariant: a block leaves `unwritten` when `lengths` include it, or its append has failed.
#[derive(Debug, Default)]
struct ChangeLogState {
    unwritten: UnwrittenChanges,
    lengths: FileLengths,
    stats: ChangeLogStats,
    /// True if the last deletion has failed. A lasting failure is logged only once.
    is_failing: bool,
}

impl ChangeLog {
    /// Returns the log of a tree that has applied no entry yet. Changes no file.
    pub(crate) fn new(tree: &LsmTree, clock: Arc<dyn Clock>) -> Self {
        let options = &tree.options;
        let bytes_max = if options.change_list_bytes == 0 { 0 } else { options.change_log_bytes };
        let age_ms = options.change_log_age.as_millis() as u64;
        let flushed = tree.applied().map_or(0, |at| visible_after(at.index));
        let incarnation = tree.table_identity(0).incarnation;
        let directory = ChangeDirectory { vfs: tree.vfs.clone(), dir: tree.dir.clone(), incarnation };
        let mut state = ChangeLogState::default();
        state.unwritten.skip_to(flushed);
        Self {
            is_on: bytes_max > 0,
            files: Mutex::new(ChangeFiles::new(directory.clone(), clock, bytes_max, age_ms, flushed)),
            directory,
            state: Mutex::new(state),
            is_due: AtomicBool::new(false),
            cache: Mutex::default(),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Adds the changes of the entry `index`, which `visit` passes to its argument.
    pub(super) fn add(&self, index: u64, visit: impl FnOnce(&mut dyn FnMut(PackedChange<'_>))) {
        let unwritten = &mut self.state.lock().unwritten;
        visit(&mut |change| unwritten.push(change));
        if unwritten.end_entry(visible_after(index)) {
            self.is_due.store(true, Ordering::Relaxed);
        }
    }

    /// Ends a block with the last applied entry. The next one begins after the entry `next_after`.
    pub(crate) fn end_block(&self, applied: Option<u64>, next_after: u64) {
        if self.is_on {
            let unwritten = &mut self.state.lock().unwritten;
            unwritten.end_block(applied.map_or(0, visible_after));
            unwritten.skip_to(visible_after(next_after));
        }
    }

    /// Returns true if [`ChangeLog::maintain`] has blocks to write.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.is_due.load(Ordering::Relaxed)
    }

    /// Removes the blocks that the last process has written after its last flush.
    pub(crate) fn recover(&self) -> Result<(), StoreError> {
        let mut files = self.files.lock();
        files.recover()?;
        files.find_since();
        self.publish(&files, 0);
        Ok(())
    }

    /// Writes and syncs all complete blocks. The caller syncs the directory. A failed write only leaves a hole.
    pub(crate) fn write(&self) -> Result<(), StoreError> {
        let mut files = self.files.lock();
        files.recover()?;
        self.is_due.store(false, Ordering::Relaxed);
        let blocks = self.state.lock().unwritten.complete_blocks();
        if let Err(error) = files.append(&blocks)? {
            tracing::warn!(%error, "changes were not written: watchers and feeds that are behind need another node");
            self.state.lock().stats.failed_appends += 1;
        }
        self.publish(&files, blocks.len());
        Ok(())
    }

    /// Writes the blocks that are due, deletes files beyond the limits, and frees the cache.
    pub(crate) fn maintain(&self) -> Result<(), StoreError> {
        if self.is_due() {
            self.write()?;
        }
        self.cache.lock().clear();
        let mut files = self.files.lock();
        let trimmed = files.trim();
        files.find_since();
        let was_failing = std::mem::replace(&mut self.state.lock().is_failing, trimmed.is_err());
        if let (Err(error), false) = (trimmed, was_failing) {
            tracing::warn!(%error, "old files of changes cannot be deleted");
        }
        self.publish(&files, 0);
        Ok(())
    }

    /// Shows readers the files, in place of the oldest unwritten blocks.
    fn publish(&self, files: &ChangeFiles, written_blocks: usize) {
        let lengths = files.lengths().clone();
        let bytes = lengths.values().sum();
        let mut state = self.state.lock();
        state.unwritten.remove_oldest(written_blocks);
        state.stats = ChangeLogStats { bytes, since: files.since(), ..state.stats };
        state.lengths = lengths;
    }

    pub(super) fn stats(&self) -> ChangeLogStats {
        self.state.lock().stats
    }

    /// See [`visit_logged`](super::visit_logged). `newest`: a sequence number that reads have seen before this call.
    pub(super) fn visit(
        &self,
        after: Seq,
        newest: Seq,
        each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
    ) -> Result<Seq, StoreError> {
        let state = self.state.lock();
        let file = state.lengths.range(..=after).next_back().map(|(file, length)| (*file, *length));
        let next_file = state.lengths.range(after.saturating_add(1)..).next().map(|(file, _)| *file);
        let unwritten = state.unwritten.block_after(after, newest);
        drop(state);
        let mut oldest = next_file.unwrap_or(Seq::MAX).min(unwritten.after);
        let mut blocks = vec![unwritten];
        if let Some(file) = file.filter(|_| oldest > after) {
            let decoded = self.decoded(file)?;
            let later = decoded.iter().map(|found| &found.block).filter(|block| block.through > after);
            blocks = later.cloned().collect();
            oldest = blocks.first().map_or(oldest, |block| block.after);
        }
        if oldest > after {
            return Err(StoreError::Compacted { asked: after, oldest });
        }
        let mut position = after;
        for LoggedBlock { after, through, changes } in blocks {
            let mut within = |change: &StoredChange, facts| change.revision <= through && each(change, facts);
            if after > position {
                break;
            }
            if !visit_packed(&changes, std::mem::replace(&mut position, through), &mut within) {
                break;
            }
        }
        Ok(position)
    }

    fn decoded(&self, file: (Seq, u64)) -> Result<Arc<[FoundBlock]>, StoreError> {
        let cached = self.cache.lock().iter().find(|(key, _)| *key == file).map(|(_, blocks)| blocks.clone());
        let blocks = match cached {
            Some(blocks) => blocks,
            None => self.directory.read(file.0, file.1)?.into(),
        };
        let mut cache = self.cache.lock();
        cache.retain(|((start, _), _)| *start != file.0);
        if cache.len() == CACHED_FILES_MAX {
            cache.remove(0);
        }
        cache.push((file, blocks.clone()));
        Ok(blocks)
    }
}
