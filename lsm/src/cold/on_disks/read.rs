//! Reads of a cold file on a value disk. They get exactly the wanted bytes, as from a local file, and the checksums in the
//! segment verify them. So a bad sector or a flipped bit damages only its own values.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use kv_disks::DiskSet;
use kv_vfs::IoMode;

use crate::cold::access::{self, if_found};
use crate::cold::files::{ColdFile, ColdFiles};
use crate::cold::stub::Stub;

/// Reader of one object.
pub(in crate::cold) struct DiskRead<'a> {
    files: &'a ColdFiles,
    disks: &'a DiskSet,
    file: &'a ColdFile,
    stub: &'a Stub,
}

impl<'a> DiskRead<'a> {
    /// Returns `None` if the files are not on value disks.
    pub(in crate::cold) fn of(files: &'a ColdFiles, file: &'a ColdFile, stub: &'a Stub) -> Option<Self> {
        Some(Self { files, disks: files.disks.as_deref()?, file, stub })
    }

    /// Fills `buf` with the bytes at `offset`, which the file has. Outside [`waiting`](access::waiting), gets them only from
    /// the page cache. A scrub uses [`IoMode::Direct`]: it checks the disk, and displaces no cached values.
    pub(in crate::cold) fn fill(&self, buf: &mut [u8], offset: u64, mode: IoMode) -> io::Result<()> {
        if buf.is_empty() || mode == IoMode::Buffered && self.disks.read_cached(self.file.object, buf, offset)
        {
            self.count(Some(buf.len()));
        } else {
            buf.copy_from_slice(&self.read(offset..offset + buf.len() as u64, mode)?);
        }
        Ok(())
    }

    /// Reads whole records. `parse` returns `None` if they are wrong.
    pub(in crate::cold) fn records<T>(
        &self,
        range: Range<u64>,
        parse: &dyn Fn(&Bytes) -> Option<T>,
    ) -> io::Result<T> {
        let start = range.start;
        parse(&self.read(range, IoMode::Buffered)?.into()).ok_or_else(|| {
            self.files.counters.lock().wrong_reads += 1;
            self.file.loss(self.stub, start, "has another record")
        })
    }

    /// Returns all bytes of the range. May wait for the disk.
    fn read(&self, range: Range<u64>, mode: IoMode) -> io::Result<Vec<u8>> {
        let Self { files, disks, file, stub } = *self;
        let patience = access::patience()?;
        let name = stub.object_name();
        let answer = files.access.read(|objects| match mode {
            IoMode::Buffered => objects.get(&name, range.clone(), patience),
            IoMode::Direct => disks.get_direct(&name, range.clone(), patience),
        });
        self.count(answer.as_ref().ok().map(Vec::len));
        match if_found(answer)? {
            Some(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
            Some(_) => Err(file.loss(stub, range.start, "has a bad sector, or is too short")),
            None => {
                files.index.lock().set_lost(file, true);
                Err(file.absence(stub, range.start))
            }
        }
    }

    /// Counts a read of so many bytes; `None`: it has failed.
    fn count(&self, bytes: Option<usize>) {
        let mut counters = self.files.counters.lock();
        counters.reads += 1;
        counters.read_bytes += bytes.unwrap_or(0) as u64;
        counters.failed_reads += u64::from(bytes.is_none());
    }
}
