//! Verifies a table as it is on the disk, past all caches.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, Vfs};
use parking_lot::Mutex;

use super::cache::TableFile;
use super::format::TableIdentity;
use super::reader::TableReader;
use crate::error::TableError;

/// Length of one read from the disk, in bytes.
const WINDOW_BYTES: usize = 256 << 10;

impl TableReader {
    /// Reads the whole file from the disk and checks it, without caches, and without the parts that this reader keeps in
    /// memory.
    ///
    /// # Errors
    /// [`TableError::Corruption`] for the first damage; a failed read.
    pub(crate) fn verify_on_disk(&self) -> Result<(), TableError> {
        let opened = Self::open_direct(self.vfs(), self.path(), self.identity(), self.bytes());
        opened.and_then(|on_disk| on_disk.verify()).map_err(|error| self.record_damage(error))
    }

    fn open_direct(
        vfs: &Arc<dyn Vfs>,
        path: &Path,
        identity: &TableIdentity,
        bytes: u64,
    ) -> Result<Arc<Self>, TableError> {
        let file = match vfs.open_read(path, IoMode::Direct) {
            // A reader keeps its file from being deleted, so another program has done that.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(TableError::corruption(path, 0, "the file is missing"));
            }
            opened => opened?,
        };
        let file = TableFile::Alone(Arc::new(UnalignedReads { file, window: Mutex::default() }));
        Self::open_file(vfs, path.to_path_buf(), file, identity, bytes)
    }
}

/// Allows reads of any offset and length from a file that is read by direct I/O.
#[derive(Debug)]
struct UnalignedReads {
    file: Arc<dyn File>,
    window: Mutex<Window>,
}

/// Bytes of the last read, their number, and their offset in the file.
#[derive(Debug, Default)]
struct Window {
    buffer: AlignedBuf,
    bytes: usize,
    at: u64,
}

impl Window {
    /// Returns the bytes from `offset` on, as far as they were read.
    fn from(&self, offset: u64) -> &[u8] {
        let read = self.buffer.as_slice().get(..self.bytes).unwrap_or_default();
        let skipped = offset.checked_sub(self.at).and_then(|skipped| usize::try_from(skipped).ok());
        skipped.and_then(|skipped| read.get(skipped..)).unwrap_or_default()
    }
}

fn read_only() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "the file is only read")
}

impl File for UnalignedReads {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let window = &mut *self.window.lock();
        let mut done = 0;
        while let Some(rest) = buf.get_mut(done..).filter(|rest| !rest.is_empty()) {
            let next = offset + done as u64;
            if window.from(next).is_empty() {
                window.buffer.resize(WINDOW_BYTES);
                window.at = next / BLOCK as u64 * BLOCK as u64;
                window.bytes = 0;
                window.bytes = self.file.read_at(window.buffer.as_mut_slice(), window.at)?;
            }
            let found = window.from(next);
            if found.is_empty() {
                break; // the end of the file
            }
            let bytes = found.len().min(rest.len());
            if let (Some(to), Some(from)) = (rest.get_mut(..bytes), found.get(..bytes)) {
                to.copy_from_slice(from);
            }
            done += bytes;
        }
        Ok(done)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(read_only())
    }

    fn write_vectored_at(&self, _: &[io::IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(read_only())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(read_only())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(read_only())
    }

    fn preallocate(&self, _: u64) -> io::Result<()> {
        Err(read_only())
    }

    fn is_direct(&self) -> bool {
        self.file.is_direct()
    }

    fn path(&self) -> &Path {
        self.file.path()
    }
}

#[cfg(test)]
mod tests {
    use kv_vfs::MemVfs;

    use super::*;

    #[test]
    fn any_part_of_a_file_can_be_read() {
        let disk = MemVfs::new();
        let path = Path::new("/file");
        let contents: Vec<u8> = (0..WINDOW_BYTES * 2 + 777).map(|n| (n % 251) as u8).collect();
        disk.create(path, IoMode::Buffered).unwrap().write_at(&contents, 0).unwrap();
        let file = disk.open_read(path, IoMode::Direct).unwrap();
        let file = UnalignedReads { file, window: Mutex::default() };
        let end = contents.len();
        for (from, to) in
            [(0, 1), (5, 4100), (WINDOW_BYTES - 3, WINDOW_BYTES + 9), (1, end), (end - 1, end), (7, 8)]
        {
            let mut read = vec![0; to - from];
            file.read_exact_at(&mut read, from as u64).unwrap();
            assert!(read == contents[from..to], "{from}..{to}");
        }
        assert_eq!(file.read_at(&mut [0; 10], end as u64 - 4).unwrap(), 4);
        assert_eq!(file.read_at(&mut [0; 10], end as u64).unwrap(), 0);
    }
}
