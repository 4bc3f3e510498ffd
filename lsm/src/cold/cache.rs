//! Cache of cold files on the local disk: a sparse file `NNNNNNNN.warm` for each, and one bit in memory for each chunk.
//!
//! The files are never synced, and a start deletes them. Each read is verified, so a damaged or just deleted file only
//! causes a miss. So does a chunk of which the file has only other records. Failed operations are not reported either:
//! the object store has all bytes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_manifest::names;
use kv_vfs::{IoMode, Vfs};
use parking_lot::Mutex;

use super::stub::{CHUNK_BYTES, Stub, keep_verified};

/// Chunks and records of cold files that were read. A chunk counts whole if the cache has any of its bytes.
#[derive(Debug)]
pub(super) struct WarmCache {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    /// Limit in bytes. The cache uses 90 % of it: file systems need some space besides the chunks.
    pub bytes_max: u64,
    /// Free disk space that the cache leaves, in bytes.
    pub free_bytes_min: AtomicU64,
    /// Held while a file is written or deleted. Taken before `state`.
    changing: Mutex<()>,
    state: Mutex<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    files: BTreeMap<u64, WarmFile>,
    /// Number of chunks in all files.
    chunks: u64,
    /// Number of uses so far.
    uses: u64,
}

#[derive(Debug, Default)]
struct WarmFile {
    bits: Vec<u64>,
    /// [`CacheState::uses`] at the last use.
    used_at: u64,
}

impl WarmFile {
    fn has(&self, chunk: u64) -> bool {
        self.bits.get((chunk / 64) as usize).is_some_and(|word| word >> (chunk % 64) & 1 == 1)
    }

    fn chunks(&self) -> u64 {
        self.bits.iter().map(|word| u64::from(word.count_ones())).sum()
    }
}

impl WarmCache {
    pub(super) fn new(vfs: Arc<dyn Vfs>, dir: &Path, bytes_max: u64) -> Self {
        let (changing, state) = Default::default();
        Self { vfs, dir: dir.into(), bytes_max, free_bytes_min: AtomicU64::new(0), changing, state }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().chunks * CHUNK_BYTES
    }

    /// Returns the first ones of these chunks, as many as the cache has in a row; `None` if it lacks the first.
    pub(super) fn read(
        &self,
        file: u64,
        stub: &Stub,
        chunks: Range<u64>,
        checksums: &[u8],
    ) -> Option<Vec<u8>> {
        let end = self.end_of_row(file, &chunks)?;
        let mut bytes = self.read_file(file, stub.bytes_of(&(chunks.start..end)))?;
        keep_verified(&mut bytes, checksums);
        Some(bytes).filter(|bytes| !bytes.is_empty())
    }

    /// Returns bytes that may be those of `range`. The caller verifies them.
    pub(super) fn read_unverified(&self, file: u64, range: Range<u64>) -> Option<Vec<u8>> {
        let chunks = chunks_of(&range);
        self.end_of_row(file, &chunks).filter(|end| *end == chunks.end)?;
        self.read_file(file, range)
    }

    /// Returns the end of the first ones of these chunks that have bytes, and counts a use of the file.
    fn end_of_row(&self, file: u64, chunks: &Range<u64>) -> Option<u64> {
        let state = &mut *self.state.lock();
        let warm = state.files.get_mut(&file)?;
        state.uses += 1;
        warm.used_at = state.uses;
        chunks.clone().take_while(|chunk| warm.has(*chunk)).last().map(|last| last + 1)
    }

    fn read_file(&self, file: u64, range: Range<u64>) -> Option<Vec<u8>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let opened = self.vfs.open_read(&self.path(file), IoMode::Buffered);
        match opened.and_then(|warm| warm.read_at(&mut bytes, range.start)) {
            Ok(_) => Some(bytes),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            Err(_) => {
                self.remove(file);
                None
            }
        }
    }

    /// Adds the bytes at `offset`. Deletes the files that were not read for longest to make space.
    pub(super) fn add(&self, file: u64, offset: u64, bytes: &[u8]) {
        let Range { start: first, end } = chunks_of(&(offset..offset + bytes.len() as u64));
        let needed = (end - first) * CHUNK_BYTES;
        let Some(others_max) = (self.bytes_max / 10 * 9).checked_sub(needed) else { return };
        let _changing = self.changing.lock();
        let free_min = self.free_bytes_min.load(Ordering::Relaxed).saturating_add(needed);
        let is_disk_low = || !self.vfs.space(&self.dir).is_ok_and(|space| space.available > free_min);
        while self.bytes() > others_max || is_disk_low() {
            let Some(oldest) = self.oldest() else { return };
            self.delete(oldest);
        }
        if let Err(error) = self.write(file, offset, bytes) {
            tracing::debug!(%error, "cannot write the cache of a cold file");
            return self.delete(file);
        }
        let state = &mut *self.state.lock();
        let warm = state.files.entry(file).or_default();
        warm.bits.resize(warm.bits.len().max(end.div_ceil(64) as usize), 0);
        for chunk in first..end {
            state.chunks += u64::from(!warm.has(chunk));
            warm.bits.get_mut((chunk / 64) as usize).into_iter().for_each(|word| *word |= 1 << (chunk % 64));
        }
        state.uses += 1;
        warm.used_at = state.uses;
    }

    /// Deletes the cache of a file.
    pub(super) fn remove(&self, file: u64) {
        let _changing = self.changing.lock();
        if self.state.lock().files.contains_key(&file) {
            self.delete(file);
        }
    }

    /// Deletes all files.
    pub(super) fn clear(&self) {
        while let Some(oldest) = self.oldest() {
            self.remove(oldest);
        }
    }

    fn oldest(&self) -> Option<u64> {
        self.state.lock().files.iter().min_by_key(|(_, warm)| warm.used_at).map(|(file, _)| *file)
    }

    fn write(&self, file: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let is_new = !self.state.lock().files.contains_key(&file);
        let (vfs, path, mode) = (&self.vfs, self.path(file), IoMode::Buffered);
        let warm = if is_new { vfs.create(&path, mode)? } else { vfs.open(&path, mode)? };
        warm.mark_deferrable();
        warm.write_at(bytes, offset)
    }

    /// Deletes a file. The caller holds `changing`.
    fn delete(&self, file: u64) {
        let mut state = self.state.lock();
        state.chunks -= state.files.remove(&file).map_or(0, |warm| warm.chunks());
        drop(state);
        if let Err(error) = self.vfs.remove(&self.path(file)) {
            tracing::debug!(%error, "cannot delete the cache of a cold file; the next start deletes it");
        }
    }

    fn path(&self, file: u64) -> PathBuf {
        self.dir.join(names::warm_name(file))
    }
}

/// Returns the chunks that have bytes of `range`.
fn chunks_of(range: &Range<u64>) -> Range<u64> {
    range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES)
}
