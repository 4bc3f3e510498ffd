//! The files `CHANGES-SEQ`: appends blocks to the newest one, and deletes the oldest ones.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kv_manifest::names;
use kv_vfs::{Clock, File, IoMode, Vfs};
use kv_vlog::LogTime;

use super::block::{FoundBlock, LoggedBlock, intact_blocks};
use super::packed::PackedChange;
use crate::error::StoreError;
use crate::key::Seq;
use crate::table::{TableError, read_despite_bad_sectors};

/// Length from which on a file gets no further block.
const FILE_BYTES: u64 = 4 << 20;
/// A file has at most about this share of the limits of bytes and age, because it is deleted as a whole.
const FILES_PER_LIMIT: u64 = 16;
/// The files take at most 1/50 of the disk.
const DISK_SHARE: u64 = 50;

/// Lengths of the files, by the sequence number after which each begins.
pub(super) type FileLengths = BTreeMap<Seq, u64>;

/// The directory with the files, and their owner.
#[derive(Clone, Debug)]
pub struct ChangeDirectory {
    pub vfs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub incarnation: u64,
}

impl ChangeDirectory {
    fn path(&self, file: Seq) -> PathBuf {
        self.dir.join(names::changes_name(file))
    }

    /// Returns the intact blocks in the first bytes of a file. A missing file has none. A bad sector is a hole like other
    /// damage, so that readers ask another node.
    pub(super) fn read(&self, file: Seq, length: u64) -> io::Result<Vec<FoundBlock>> {
        let file = match self.vfs.open_read(&self.path(file), IoMode::Buffered) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened?,
        };
        Ok(intact_blocks(&read_despite_bad_sectors(&*file, 0..length)?, self.incarnation))
    }

    /// Returns the names of the files that cannot be read completely. The end of the newest one may be torn by a crash, and
    /// does not count.
    pub fn damaged_files(&self) -> io::Result<Vec<String>> {
        let listed = self.vfs.list(&self.dir)?.into_iter().filter(|entry| !entry.is_dir);
        let lengths: FileLengths =
            listed.filter_map(|entry| Some((names::changes_start(&entry.name)?, entry.len))).collect();
        let is_damaged = |(file, length): &(&Seq, &u64)| {
            let Ok(blocks) = self.read(**file, **length) else { return true };
            let end =
                blocks.iter().try_fold(0, |end, found| (found.bytes.start == end).then_some(found.bytes.end));
            end.is_none_or(|end| end < **length && lengths.keys().next_back() != Some(file))
        };
        Ok(lengths.iter().filter(is_damaged).map(|(file, _)| names::changes_name(*file)).collect())
    }

    fn remove(&self, file: Seq) -> io::Result<()> {
        match self.vfs.remove(&self.path(file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// Start of a file.
#[derive(Clone, Copy, Debug)]
struct FileStart {
    file: Seq,
    written_ms: u64,
}

/// Changes the files.
#[derive(Debug)]
pub(super) struct ChangeFiles {
    directory: ChangeDirectory,
    clock: Arc<dyn Clock>,
    bytes_max: u64,
    age_ms: u64,
    /// Flushed position of the start, until [`ChangeFiles::recover`] has succeeded.
    unrecovered: Option<Seq>,
    lengths: FileLengths,
    /// The file that gets the next block, and the wall clock at its creation.
    newest: Option<(Arc<dyn File>, u64)>,
    oldest: Option<FileStart>,
    /// Start and length of the last file that [`ChangeFiles::find_since`] has read. Earlier files have no change.
    searched: (Seq, u64),
    /// Log time of the first change in that file.
    since: Option<LogTime>,
}

impl ChangeFiles {
    pub(super) fn new(
        directory: ChangeDirectory,
        clock: Arc<dyn Clock>,
        bytes_max: u64,
        age_ms: u64,
        flushed: Seq,
    ) -> Self {
        let lengths = FileLengths::new();
        Self {
            directory,
            clock,
            bytes_max,
            age_ms,
            unrecovered: Some(flushed),
            lengths,
            newest: None,
            oldest: None,
            searched: (0, 0),
            since: None,
        }
    }

    pub(super) fn lengths(&self) -> &FileLengths {
        &self.lengths
    }

    /// Returns the log time of the oldest change.
    pub(super) fn since(&self) -> Option<LogTime> {
        self.since
    }

    /// Finds that time after a start, or a deletion. Reads a file again only if it has grown.
    pub(super) fn find_since(&mut self) {
        self.since = self.since.filter(|_| self.lengths.contains_key(&self.searched.0));
        for (&file, &length) in self.lengths.range(self.searched.0..) {
            if self.since.is_none() && (file, length) > self.searched {
                self.searched = (file, length);
                let blocks = self.directory.read(file, length).unwrap_or_default();
                let first = blocks.iter().find_map(|found| PackedChange::first_of(&found.block.changes));
                self.since = first.map(|change| change.facts.time);
            }
        }
    }

    /// Finds the files, once, and removes all blocks after the flushed position. A power loss may have undone their entries,
    /// whose sequence numbers other writes will then get. The directory is synced before the next flush counts.
    pub(super) fn recover(&mut self) -> Result<(), StoreError> {
        let Some(flushed) = self.unrecovered else { return Ok(()) };
        let ChangeDirectory { vfs, dir, .. } = &self.directory;
        for entry in vfs.list(dir)?.into_iter().filter(|entry| !entry.is_dir) {
            match names::changes_start(&entry.name) {
                Some(file) if file < flushed && self.bytes_max > 0 => {
                    _ = self.lengths.insert(file, entry.len)
                }
                Some(file) => self.directory.remove(file)?,
                None => {}
            }
        }
        if let Some((file, length)) = self.lengths.pop_last() {
            // A file that cannot be read must not keep the store from starting.
            let blocks = self.directory.read(file, length).unwrap_or_default();
            let Some(last) = blocks.iter().rfind(|found| found.block.through <= flushed) else {
                self.directory.remove(file)?;
                self.unrecovered = None;
                return Ok(());
            };
            if last.bytes.end < length {
                let opened = vfs.open(&self.directory.path(file), IoMode::Buffered)?;
                opened.set_len(last.bytes.end)?;
                sync(&*opened)?;
            }
            self.lengths.insert(file, last.bytes.end);
        }
        self.unrecovered = None;
        Ok(())
    }

    /// Appends and syncs the blocks. The caller syncs the directory. The inner error has left a hole, and is harmless
    /// otherwise.
    pub(super) fn append(&mut self, blocks: &[LoggedBlock]) -> Result<io::Result<()>, StoreError> {
        let now_ms = self.clock.unix_ms();
        let mut unsynced: Vec<Arc<dyn File>> = Vec::new();
        let appended = blocks.iter().try_for_each(|block| {
            let file = self.write(block, now_ms)?;
            if !unsynced.last().is_some_and(|last| Arc::ptr_eq(last, &file)) {
                unsynced.push(file);
            }
            Ok(())
        });
        unsynced.iter().try_for_each(|file| sync(&**file))?;
        Ok(appended)
    }

    /// Returns the file that has got the block. After a failure, the next block begins a new one.
    fn write(&mut self, block: &LoggedBlock, now_ms: u64) -> io::Result<Arc<dyn File>> {
        let ChangeDirectory { vfs, dir, incarnation } = &self.directory;
        let newest = self.newest.take();
        let bytes = block.encode(*incarnation, now_ms);
        let space = vfs.space(dir)?;
        // The write would succeed with the reserve, which deletes and GC need.
        if space.available < bytes.len() as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file_bytes = FILE_BYTES.min(self.bytes_max_on(space.total) / FILES_PER_LIMIT);
        let (handle, created_ms, file, offset) = match newest.zip(self.lengths.last_key_value()) {
            Some(((handle, created_ms), (file, length)))
                if *length < file_bytes && now_ms.abs_diff(created_ms) < self.age_ms / FILES_PER_LIMIT =>
            {
                (handle, created_ms, *file, *length)
            }
            _ => (vfs.create(&self.directory.path(block.after), IoMode::Buffered)?, now_ms, block.after, 0),
        };
        self.lengths.insert(file, offset + bytes.len() as u64);
        handle.write_at(&bytes, offset)?;
        self.newest = Some((handle.clone(), created_ms));
        Ok(handle)
    }

    fn bytes_max_on(&self, disk_bytes: u64) -> u64 {
        self.bytes_max.min(disk_bytes / DISK_SHARE)
    }

    /// Deletes the oldest files while they exceed a limit.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        if self.lengths.is_empty() {
            return Ok(());
        }
        let bytes_max = self.bytes_max_on(self.directory.vfs.space(&self.directory.dir)?.total);
        let now_ms = self.clock.unix_ms();
        // The last block of a file is younger than its first one.
        let kept_ms = self.age_ms + self.age_ms / FILES_PER_LIMIT;
        let mut bytes: u64 = self.lengths.values().sum();
        while let Some((&file, &length)) = self.lengths.first_key_value() {
            if bytes <= bytes_max {
                if self.oldest.is_none_or(|start| start.file != file) {
                    self.oldest = start_of(file, &self.directory.read(file, length)?, now_ms);
                }
                if self.oldest.is_some_and(|start| now_ms.saturating_sub(start.written_ms) < kept_ms) {
                    break;
                }
            }
            self.directory.remove(file)?;
            self.lengths.remove(&file);
            self.oldest = None;
            bytes -= length;
        }
        if self.lengths.is_empty() {
            self.newest = None;
        }
        Ok(())
    }
}

/// Returns `None` for a file without an intact block.
fn start_of(file: Seq, blocks: &[FoundBlock], now_ms: u64) -> Option<FileStart> {
    // A clock that was far ahead must not keep the file for ever.
    let written_ms = blocks.first()?.written_ms.min(now_ms);
    Some(FileStart { file, written_ms })
}

fn sync(file: &dyn File) -> Result<(), StoreError> {
    Ok(file.sync_data().map_err(TableError::SyncFailed)?)
}
