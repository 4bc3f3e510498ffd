//! Cache of open files: limits how many files are open for reading at a time.

use std::hash::{BuildHasherDefault, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter};

use crate::encoding::split_mix64;
use crate::file::{File, IoMode, Vfs};

/// Bit beside the number of a file, for its descriptor with direct I/O.
const DIRECT_BIT: u64 = 1 << 63;

/// Hasher for numbers. Its hashes are the same in every run, so that simulations are deterministic.
#[derive(Default)]
pub struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        let mut state = self.0.rotate_left(5) ^ number;
        self.0 = split_mix64(&mut state);
    }
}

/// Hasher type for a cache whose keys are numbers.
pub type Hashes = BuildHasherDefault<NumberHasher>;

/// Cache of open files, by file number. A number must never be used for another file.
#[derive(Debug)]
pub struct OpenFiles {
    files: Cache<u64, Arc<dyn File>, UnitWeighter, Hashes>,
    opened: AtomicU64,
}

impl OpenFiles {
    /// Creates a cache that keeps at most `max` files open; 0 counts as 1. A file that is being read stays
    /// open until the read is done.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        let mut options = OptionsBuilder::new();
        // One shard, because the limit applies to all files together.
        options.shards(1).weight_capacity(max.max(1) as u64).estimated_items_capacity(max.max(1));
        let options = match options.build() {
            Ok(options) => options,
            Err(error) => unreachable!("both capacities are given: {error}"),
        };
        let files =
            Cache::with_options(options, UnitWeighter, Hashes::default(), DefaultLifecycle::default());
        Arc::new(Self { files, opened: AtomicU64::new(0) })
    }

    /// Returns the number of open files.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.files.len() as u64
    }

    /// Returns the number of times that a file was opened.
    #[must_use]
    pub fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }
}

/// A file for reading. Its descriptor is cached, and the file is opened again by its name if necessary. So
/// the file must keep its name while this exists.
#[derive(Debug)]
pub struct SharedFile {
    number: u64,
    path: PathBuf,
    vfs: Arc<dyn Vfs>,
    open: Arc<OpenFiles>,
}

impl SharedFile {
    /// Creates a handle for the file with this number, without opening the file.
    #[must_use]
    pub fn new(open: &Arc<OpenFiles>, vfs: &Arc<dyn Vfs>, number: u64, path: &Path) -> Self {
        Self { number, path: path.to_path_buf(), vfs: vfs.clone(), open: open.clone() }
    }

    /// Returns the open file. Callers keep it for one or a few reads only, because it stays open meanwhile,
    /// even above the limit.
    ///
    /// # Errors
    /// Those of opening it.
    pub fn get(&self) -> io::Result<Arc<dyn File>> {
        self.get_in(IoMode::Buffered, self.number)
    }

    /// [`SharedFile::get`] for direct I/O, which needs a descriptor of its own. That counts towards the limit.
    ///
    /// # Errors
    /// Those of opening it.
    #[doc(hidden)]
    pub fn get_direct(&self) -> io::Result<Arc<dyn File>> {
        self.get_in(IoMode::Direct, self.number | DIRECT_BIT)
    }

    fn get_in(&self, mode: IoMode, key: u64) -> io::Result<Arc<dyn File>> {
        self.open.files.get_or_insert_with(&key, || {
            self.open.opened.fetch_add(1, Ordering::Relaxed);
            self.vfs.open_read(&self.path, mode)
        })
    }

    /// Closes the cached descriptors. The next read opens the file again by its name.
    pub fn close(&self) {
        self.open.files.remove(&self.number);
        self.open.files.remove(&(self.number | DIRECT_BIT));
    }
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        // An open descriptor would keep the disk space of a deleted file.
        self.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemVfs;

    #[test]
    fn few_files_are_open_but_all_can_be_read() {
        let disk = MemVfs::new();
        let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
        crate::create_dir(&*vfs, Path::new("/d")).unwrap();
        let open = OpenFiles::new(3);
        let files: Vec<_> = (0..20u8)
            .map(|n| {
                let path = PathBuf::from(format!("/d/{n}"));
                disk.write_file(&path, &[n]).unwrap();
                SharedFile::new(&open, &vfs, u64::from(n), &path)
            })
            .collect();
        for _ in 0..2 {
            for (n, file) in files.iter().enumerate() {
                let mut byte = [0xff];
                file.get().unwrap().read_at(&mut byte, 0).unwrap();
                assert_eq!(usize::from(byte[0]), n);
                assert!((1..=3).contains(&open.count()));
            }
        }
        assert!(open.opened() >= 20);
        drop(files);
        assert_eq!(open.count(), 0, "an open descriptor would keep the space of a deleted file");
    }
}
