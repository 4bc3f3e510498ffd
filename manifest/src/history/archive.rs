//! Packs replaced manifests, and deletes the oldest history files. A background worker calls it.
//!
//! A change-set is in some durable file at all times, until its age or the limit for the size removes it. A packed file
//! takes the name of the manifest that it has packed, so change-sets never move to a lower file number.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::{File, IoMode, Vfs, Yielder};

use super::file::{FilePiece, HistoryFile, number_and_time};
use super::job_log::JobLog;
use super::jobs::JobRecord;
use super::packed::{self, PackedHeader};
use super::remove;
use crate::names::{self, HISTORY_JOBS, HISTORY_TEMPORARY, history_name};
use crate::state::ManifestState;

/// Length of change-sets in bytes at which a block ends. Damage loses a whole block.
const BLOCK_BYTES: usize = 128 << 10;
/// A packed file below this length in bytes is continued by the next one. So a small store, whose manifest is often
/// rewritten, needs few files.
const CONTINUED_BYTES_MAX: u64 = 256 << 10;
/// A file is continued only while it has less than 1/8 of the limits for age and size, because it is deleted as a whole.
const CONTINUED_SHARE: u64 = 8;

/// Limits of the history at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveLimits {
    /// The wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// Time for which a change-set stays.
    pub age_ms: u64,
    /// Limit for the length of all files. It comes before `age_ms`.
    pub bytes_max: u64,
    /// Free disk space that a packed file may take while it is written.
    pub free_bytes: u64,
}

/// Reason why a history file was not written or deleted.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A sync has failed. The store must stop: names of other files may be lost, although the next sync succeeds.
    #[error(transparent)]
    SyncFailed(io::Error),
    /// Another operation has failed. Only the history is concerned.
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Clone, Copy, Debug)]
struct ArchivedFile {
    bytes: u64,
    contents: ArchivedContents,
}

#[derive(Clone, Copy, Debug)]
enum ArchivedContents {
    /// A manifest, or a file whose header is damaged.
    ToPack,
    Packed(PackedHeader),
    /// A file of a newer program, or one that could not be packed. It is deleted with the next newer one.
    Other,
}

/// The history files of a directory. Only the process that has the lock of the directory may use it.
#[derive(Debug)]
pub struct HistoryArchive {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    incarnation: u64,
    /// Number of the last change-set before this process.
    opened_at: u64,
    /// By file number.
    files: BTreeMap<u64, ArchivedFile>,
    jobs: JobLog,
}

impl HistoryArchive {
    /// Returns an archive without files, for a directory whose manifest was opened with this state.
    #[must_use]
    pub fn new(vfs: Arc<dyn Vfs>, dir: &Path, opened: &ManifestState) -> Self {
        Self {
            vfs,
            dir: dir.into(),
            incarnation: opened.identity.incarnation,
            opened_at: opened.number,
            files: BTreeMap::new(),
            jobs: JobLog::default(),
        }
    }

    /// Returns the length of all files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.bytes).sum::<u64>() + self.jobs.bytes()
    }

    /// Takes over a file that [`crate::Manifest::take_history_files`] has returned.
    ///
    /// # Errors
    /// The file cannot be opened or deleted. It is then deleted with the next newer one.
    pub fn add_file(&mut self, name: &str) -> io::Result<()> {
        let Some(number) = names::history_number(name) else {
            if name == HISTORY_JOBS {
                self.jobs.load(&*self.vfs, &self.dir, self.opened_at);
                return Ok(());
            }
            return remove(&*self.vfs, &self.dir, name);
        };
        self.files.insert(number, ArchivedFile { bytes: 0, contents: ArchivedContents::Other });
        let file = HistoryFile::open(&*self.vfs, &self.dir.join(name))?;
        if file.incarnation.is_some_and(|incarnation| incarnation != self.incarnation) {
            return self.remove_file(number);
        }
        let contents = match file.packed {
            Some(header) => ArchivedContents::Packed(header),
            None if file.is_newer() => ArchivedContents::Other,
            None => ArchivedContents::ToPack,
        };
        self.files.insert(number, ArchivedFile { bytes: file.len, contents });
        Ok(())
    }

    /// Adds the record of the job that has written change-set `number`. [`HistoryArchive::write_jobs`] stores it.
    pub fn add_job(&mut self, number: u64, record: JobRecord) {
        self.jobs.add(number, record);
    }

    /// Stores the new records of jobs, without a sync. Deletes all records instead if they exceed the limit.
    ///
    /// # Errors
    /// Those of the file system. The next call tries again.
    pub fn write_jobs(&mut self, limits: &ArchiveLimits) -> io::Result<()> {
        if self.jobs.bytes() >= limits.bytes_max {
            self.jobs.forget(u64::MAX);
        }
        self.jobs.write(&*self.vfs, &self.dir)
    }

    /// Packs the oldest manifest, if there is one, and the disk has space for that. Returns false otherwise.
    ///
    /// # Errors
    /// Those of the file system. The manifest then stays as it is.
    pub fn pack_next(&mut self, limits: &ArchiveLimits) -> Result<bool, ArchiveError> {
        let next = self.files.iter_mut().find(|(_, file)| matches!(file.contents, ArchivedContents::ToPack));
        let Some((&number, file)) = next.filter(|(_, file)| file.bytes < limits.free_bytes) else {
            return Ok(false);
        };
        file.contents = ArchivedContents::Other;
        let continued = self.file_to_continue(number, limits);
        let (header, last) = self
            .replace_by_packed(number, continued, limits.now_ms)
            .inspect_err(|_| drop(remove(&*self.vfs, &self.dir, HISTORY_TEMPORARY)))?;
        self.files
            .insert(number, ArchivedFile { bytes: header.bytes, contents: ArchivedContents::Packed(header) });
        // The new name must be durable before the other copies of its change-sets and records are deleted.
        self.vfs.sync_dir(&self.dir).map_err(ArchiveError::SyncFailed)?;
        self.jobs.forget(last);
        if let Some((earlier, _)) = continued {
            self.remove_file(earlier)?;
        }
        Ok(true)
    }

    /// Returns the file before `number` if it is packed, short and young.
    fn file_to_continue(&self, number: u64, limits: &ArchiveLimits) -> Option<(u64, PackedHeader)> {
        let (&earlier, file) = self.files.range(..number).next_back()?;
        let ArchivedContents::Packed(header) = file.contents else { return None };
        let is_short = file.bytes < CONTINUED_BYTES_MAX.min(limits.bytes_max / CONTINUED_SHARE);
        let is_young = limits.now_ms.abs_diff(header.first_ms) < limits.age_ms / CONTINUED_SHARE;
        (is_short && is_young && header.first_number > 0).then_some((earlier, header))
    }

    /// Returns the header of the packed file, and the number of its last change-set.
    fn replace_by_packed(
        &self,
        number: u64,
        continued: Option<(u64, PackedHeader)>,
        now_ms: u64,
    ) -> Result<(PackedHeader, u64), ArchiveError> {
        let path = self.dir.join(history_name(number));
        let temporary = self.dir.join(HISTORY_TEMPORARY);
        let source = HistoryFile::open(&*self.vfs, &path)?;
        let file = self.vfs.create(&temporary, IoMode::Buffered)?;
        file.mark_deferrable();
        let mut header =
            PackedHeader { incarnation: self.incarnation, packed_ms: now_ms, ..Default::default() };
        let mut writer = BlockWriter { file: &*file, end: packed::HEADER_BYTES, contents: Vec::new() };
        if let Some((earlier, its_header)) = continued {
            // The history goes on without a file that an operator has deleted.
            match self.vfs.read_all(&self.dir.join(history_name(earlier)), CONTINUED_BYTES_MAX) {
                Ok(bytes) => {
                    writer.write(bytes.get(packed::HEADER_BYTES as usize..).unwrap_or_default())?;
                    header = PackedHeader { packed_ms: now_ms, ..its_header };
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut last = 0;
        let mut yielder = Yielder::default();
        // Damaged change-sets are left out: readers then find a gap.
        for piece in source {
            let FilePiece::ChangeSet(set) = piece else { continue };
            let Some((number, unix_ms)) = number_and_time(&set.payload) else { continue };
            if header.first_number == 0 {
                header.first_number = number;
                header.first_ms = unix_ms;
            }
            last = number;
            writer.add(&set.payload, set.job.or_else(|| self.jobs.get(number)))?;
            yielder.count(set.payload.len());
        }
        writer.end_block()?;
        header.bytes = writer.end;
        file.write_at(&header.encode(), 0)?;
        // The contents must be durable before the rename, which deletes the manifest.
        file.sync_data().map_err(ArchiveError::SyncFailed)?;
        self.vfs.rename(&temporary, &path)?;
        Ok((header, last))
    }

    /// Deletes the oldest files until the rest is within the limits. Returns the number of files that were not old enough.
    ///
    /// # Errors
    /// A file cannot be deleted. The next call tries again.
    pub fn trim(&mut self, limits: &ArchiveLimits) -> io::Result<u64> {
        // Not by the time of the last change-set: the state after it holds until the manifest is replaced.
        let packed = self.files.iter().filter_map(|(number, file)| match file.contents {
            ArchivedContents::Packed(header) => Some((*number, header.packed_ms)),
            _ => None,
        });
        // A file that was packed while the clock was behind looks old. It must not take the earlier ones with it.
        let old = packed.take_while(|(_, packed_ms)| packed_ms.saturating_add(limits.age_ms) < limits.now_ms);
        let last_old = old.last().map(|(number, _)| number);
        let mut bytes = self.bytes();
        let mut early = 0;
        while let Some((&number, &file)) = self.files.first_key_value() {
            let is_early = Some(number) > last_old;
            if is_early && bytes <= limits.bytes_max {
                break;
            }
            self.remove_file(number)?;
            bytes -= file.bytes;
            early += u64::from(is_early);
        }
        Ok(early)
    }

    fn remove_file(&mut self, number: u64) -> io::Result<()> {
        remove(&*self.vfs, &self.dir, &history_name(number))?;
        self.files.remove(&number);
        Ok(())
    }
}

/// Appends blocks to a packed file.
struct BlockWriter<'a> {
    file: &'a dyn File,
    /// Offset of the next block.
    end: u64,
    /// Contents of the next block.
    contents: Vec<u8>,
}

impl BlockWriter<'_> {
    fn add(&mut self, change_set: &[u8], job: Option<JobRecord>) -> io::Result<()> {
        packed::put_entry(&mut self.contents, change_set, job);
        if self.contents.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        let contents = std::mem::take(&mut self.contents);
        if contents.is_empty() { Ok(()) } else { self.write(&packed::encode_block(&contents)?) }
    }

    fn write(&mut self, blocks: &[u8]) -> io::Result<()> {
        self.file.write_at(blocks, self.end)?;
        self.end += blocks.len() as u64;
        Ok(())
    }
}
