//! GC reads long values past the page cache.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_fixture::heal::heal_alone;
use kv_lsm::{Options, StoreError};
use kv_vfs::{BLOCK, DirEntry, DirLock, File, IoMode, LockError, MemVfs, Space, Vfs, forward};
use parking_lot::Mutex;

use super::node::*;
use super::support::*;

const EIO: i32 = 5;
/// Maximum length of a direct read of short records.
const SPAN_BYTES: usize = 2 << 20;

/// Reads of segments.
#[derive(Debug, Default)]
struct ReadLog {
    direct: BTreeMap<PathBuf, Vec<Range<u64>>>,
    buffered_bytes: usize,
    /// Offset in each segment that no read can get.
    bad_offset: Option<u64>,
}

#[derive(Debug)]
struct NotingVfs {
    inner: MemVfs,
    log: Arc<Mutex<ReadLog>>,
}

impl Vfs for NotingVfs {
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.open_read(path, mode)?;
        let is_segment = path.extension().is_some_and(|extension| extension == "seg");
        Ok(if is_segment { Arc::new(NotingFile { inner, log: self.log.clone() }) } else { inner })
    }

    forward!(create open rename remove hard_link link_count create_dir_all list exists permissions sync_dir lock space);
}

#[derive(Debug)]
struct NotingFile {
    inner: Arc<dyn File>,
    log: Arc<Mutex<ReadLog>>,
}

impl File for NotingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut log = self.log.lock();
        let range = offset..offset + buf.len() as u64;
        if log.bad_offset.is_some_and(|bad| range.contains(&bad)) {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        if self.is_direct() {
            log.direct.entry(self.path().into()).or_default().push(range);
        } else {
            log.buffered_bytes += buf.len();
        }
        self.inner.read_at(buf, offset)
    }

    forward!(fn write_at(buf: &[u8], offset: u64) -> io::Result<()>);
    forward!(fn write_vectored_at(bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()>);
    forward!(sync_data len set_len preallocate is_direct path);
}

/// A value for the file that GC collects.
#[derive(Clone, Copy)]
enum Planned {
    Live(usize),
    Garbage(usize),
}

use Planned::{Garbage, Live};

/// Writes the values into one segment, collects it, and compares the contents. Returns the reads of GC.
fn collect_values(
    values: &[Planned],
    direct_reads: bool,
    bad_offset: Option<u64>,
) -> Result<ReadLog, StoreError> {
    let log = Arc::<Mutex<ReadLog>>::default();
    let world = World::stepped(Arc::new(NotingVfs { inner: MemVfs::new(), log: log.clone() }));
    let options = Options { direct_reads, segment_bytes: 64 << 20..=64 << 20, ..Options::default() };
    let node = world.open_with(options).unwrap();
    let mut live = Contents::new();
    for (number, planned) in (0..).zip(values) {
        let (Live(length) | Garbage(length)) = *planned;
        // An even seed makes it incompressible.
        let value = value(2 * number, length);
        node.write(&[(key(number), Some(value.clone()))]).unwrap();
        match planned {
            Live(_) => _ = live.insert(key(number), value),
            Garbage(_) => _ = node.write(&[(key(number), None)]).unwrap(),
        }
    }
    node.store.log().end_segment().unwrap();
    node.write(&[(key(u64::MAX), None)]).unwrap();
    flush_and_purge(&node).unwrap();
    *log.lock() = ReadLog { bad_offset, ..ReadLog::default() };
    let done = node.store.collect(&collectable_files(&node.store));
    let reads = std::mem::take(&mut *log.lock());
    assert!(node.contents() == live);
    assert_eq!(done?.values, live.len() as u64);
    Ok(reads)
}

fn alternating() -> Vec<Planned> {
    [Live(64 << 10), Garbage(64 << 10)].repeat(40)
}

/// Catches: reads through the page cache; a read for each value; one that outgrows the reused memory.
#[test]
fn near_values_share_direct_reads() {
    let reads = collect_values(&alternating(), true, None).unwrap();
    let lengths = Vec::from_iter(reads.direct.values().flatten().map(|read| read.end - read.start));
    assert_eq!(lengths.len(), 3, "{reads:?}");
    assert!(lengths.iter().all(|length| *length <= SPAN_BYTES as u64), "{reads:?}");
    assert!(reads.buffered_bytes <= BLOCK, "only the header of the file: {reads:?}");
}

/// Catches: a record that is cut where a read ends; a step back, which costs a hard disk a seek; reads of long gaps.
#[test]
fn values_of_any_length_are_read_once_and_forward() {
    const GAP_BYTES: usize = 3 << 20;
    let mut values =
        vec![Live(2_000), Live(900_000), Live(900_000), Live(20_000), Live(900_000), Garbage(GAP_BYTES)];
    values.extend([
        Live(SPAN_BYTES - BLOCK),
        Live(SPAN_BYTES + 1),
        Live(3_000),
        Garbage(50_000),
        Live(300_000),
    ]);
    let reads = collect_values(&values, true, None).unwrap();
    assert!(reads.buffered_bytes <= BLOCK, "{reads:?}");
    let ranges = Vec::from_iter(reads.direct.values().flatten());
    assert!(ranges.array_windows().all(|[read, next]| read.end <= next.start), "{reads:?}");
    let skipped = ranges.array_windows().map(|[read, next]| next.start - read.end).sum::<u64>();
    assert!(skipped > GAP_BYTES as u64 / 2, "{reads:?}");
}

#[test]
fn without_direct_reads_gc_uses_the_page_cache() {
    let reads = collect_values(&alternating(), false, None).unwrap();
    assert!(reads.direct.is_empty(), "{reads:?}");
}

/// Catches: a bad sector between live values that keeps GC from replacing its file; one in a live value that is passed over.
#[test]
fn a_bad_sector_stops_gc_only_in_a_live_value() {
    let values = [Live(200_000), Garbage(400_000), Live(200_000)];
    collect_values(&values, true, Some(400_000)).unwrap();
    let error = collect_values(&values, true, Some(750_000)).unwrap_err();
    assert!(matches!(&error, StoreError::Io(error) if kv_vfs::is_bad_sector(error)), "{error}");
}

/// Catches: a read of the next 4 MiB for each value whose header is lost.
#[test]
fn healing_reads_a_wiped_file_about_once() {
    const VALUES: u64 = 400;
    let disk = MemVfs::new();
    let log = Arc::<Mutex<ReadLog>>::default();
    let world = World::stepped(Arc::new(NotingVfs { inner: disk.clone(), log: log.clone() }));
    let node = world.open_with(Options { segment_bytes: 64 << 20..=64 << 20, ..Options::default() }).unwrap();
    node.write(&Vec::from_iter((0..VALUES).map(|number| (key(number), Some(value(2 * number, 4_000))))))
        .unwrap();
    node.store.log().end_segment().unwrap();
    node.write(&[(key(u64::MAX), None)]).unwrap();
    flush_and_purge(&node).unwrap();
    let path = dir().join(kv_manifest::names::segment_name(collectable_files(&node.store)[0]));
    let mut bytes = disk.read_file(&path).unwrap();
    bytes[BLOCK..].fill(0);
    disk.write_file(&path, &bytes).unwrap();
    node.store.verify().unwrap_err();

    *log.lock() = ReadLog::default();
    assert_eq!((heal_alone(&node.store), node.store.lost_values().len() as u64), (0, VALUES));
    let read_bytes = log.lock().buffered_bytes;
    assert!(read_bytes < 2 * bytes.len(), "{read_bytes} bytes of a file with {}", bytes.len());
}
