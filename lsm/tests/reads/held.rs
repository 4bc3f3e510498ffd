//! Pieces of held values: their bytes, their reads of the disk, and the value cache.

use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Db, HeldValue, Options};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{AlignedBuf, BLOCK, FaultVfs, IoMode, MemVfs, OpKind, RealVfs, Vfs};
use parking_lot::Mutex;

use super::world::{open_with, small};

const CHUNK: u64 = 256 << 10;

/// Returns bytes without repetitions. Only those in the chunks for which `compresses` is true can be compressed.
fn content(bytes: u64, compresses: impl Fn(u64) -> bool) -> Bytes {
    let mut rng = TestRng(bytes);
    let word = |number: u64| {
        let state = rng.roll();
        let random = state ^ state >> 32;
        (if compresses(number * 8 / CHUNK) { random & 0xff } else { random }).to_le_bytes()
    };
    (0..).flat_map(word).take(bytes as usize).collect()
}

/// Stores a value in parts, and holds it.
fn hold(vfs: Arc<dyn Vfs>, options: Options, value: &Bytes) -> (Db, HeldValue) {
    let db = open_with(&vfs, "/data", options).unwrap();
    db.put_from("long", &value[..]).unwrap();
    let held = hold_again(&db);
    (db, held)
}

fn hold_again(db: &Db) -> HeldValue {
    HeldValue::new(db.store(), db.store().find(&"long".into()).unwrap().unwrap())
}

/// Returns options with which only files have the parts of a value.
fn in_files(part_bytes: u64) -> Options {
    Options { part_bytes, value_cache_bytes: 64 << 20, tail_cache_bytes: 0, ..small() }
}

/// Returns a file system, and a list of its reads: true for each that lets the kernel read ahead.
fn noting_reads() -> (Arc<dyn Vfs>, Arc<Mutex<Vec<bool>>>) {
    let vfs = FaultVfs::new(Arc::new(MemVfs::new()));
    let reads = Arc::new(Mutex::new(Vec::new()));
    let (noted, reader) = (reads.clone(), std::thread::current().id());
    vfs.observe(move |op, _| {
        if op == OpKind::Read && std::thread::current().id() == reader {
            noted.lock().push(kv_vfs::reads_ahead());
        }
    });
    (Arc::new(vfs), reads)
}

/// Catches: wrong bytes where a range meets raw and compressed chunks, or parts; long values in the value cache.
#[test]
fn pieces_are_right_at_all_borders_and_stay_out_of_the_cache() {
    let value = content(4 * CHUNK + 77, |chunk| chunk == 2);
    let sources = [(true, 0), (false, 0), (true, 16 << 20)];
    let lengths = [CHUNK, 3 * CHUNK / 2, 2 * CHUNK, 8 * CHUNK];
    for (part_bytes, (direct_reads, tail_cache_bytes)) in
        lengths.into_iter().flat_map(|bytes| sources.map(|source| (bytes, source)))
    {
        let options = Options { direct_reads, tail_cache_bytes, ..in_files(part_bytes) };
        let (db, held) = hold(Arc::new(MemVfs::new()), options, &value);
        let borders = [0, 1, CHUNK - 1, CHUNK, 3 * CHUNK / 2, 2 * CHUNK + 1, 3 * CHUNK, 4 * CHUNK, 5 * CHUNK];
        for (start, end) in borders.into_iter().flat_map(|start| borders.map(|end| (start, start.max(end)))) {
            let cut = |offset: u64| value.len().min(offset as usize);
            let found = held.read(start..end).unwrap();
            assert!(
                found.value == value.slice(cut(start)..cut(end)),
                "parts of {part_bytes}: {start}..{end}"
            );
        }
        assert_eq!(db.stats().unwrap().value_cache.values, 0, "parts of {part_bytes}");
    }
}

/// Catches: a chunk table that is read again for each piece, or apart from the first chunks; buffered reads that keep the
/// kernel from reading ahead.
#[test]
fn a_piece_needs_one_read_for_each_of_its_parts() {
    for (direct_reads, expected) in [(true, [1, 2, 1]), (false, [2, 3, 1])] {
        let (vfs, reads) = noting_reads();
        let (db, held) =
            hold(vfs, Options { direct_reads, ..in_files(6 * CHUNK) }, &content(12 * CHUNK, |_| false));
        // The first read of a file also checks its header.
        held.read(0..u64::MAX).unwrap();
        let held = hold_again(&db);
        for (piece, count) in (0..).zip(expected) {
            reads.lock().clear();
            held.read(piece * 4 * CHUNK..(piece + 1) * 4 * CHUNK).unwrap();
            assert_eq!(*reads.lock(), vec![true; count], "piece {piece}");
        }
    }
}

/// Catches: the bytes of an earlier read in place of those that a direct read has failed to get.
#[test]
fn a_failed_direct_read_is_repeated_through_the_page_cache() {
    let vfs = FaultVfs::new(Arc::new(MemVfs::new()));
    let value = content(8 * CHUNK, |_| false);
    let (db, held) = hold(Arc::new(vfs.clone()), in_files(8 * CHUNK), &value);
    held.read(0..4 * CHUNK).unwrap();
    let direct_bytes = HeldValue::direct_bytes(db.store());
    let fail = |times| {
        vfs.fail(Rule { op: OpKind::Read, path_contains: ".seg".into(), nth: 1, times, error: Fault::Eio })
    };
    fail(Times::Once);
    assert!(held.read(4 * CHUNK..8 * CHUNK).unwrap().value == value[4 * CHUNK as usize..]);
    assert_eq!((vfs.failed(), HeldValue::direct_bytes(db.store())), (1, direct_bytes));
    fail(Times::Forever);
    held.read(0..4 * CHUNK).unwrap_err();
}

/// Catches: a range that reads several times its bytes.
#[test]
fn a_short_range_reads_little_else() {
    let (db, held) = hold(Arc::new(MemVfs::new()), in_files(16 * CHUNK), &content(16 * CHUNK, |_| false));
    held.read(1_000_000..1_000_000 + (64 << 10)).unwrap();
    assert_eq!(HeldValue::direct_bytes(db.store()), 80 << 10);
}

/// Catches: a value that is read back from the disk just after its upload.
#[test]
fn a_new_value_needs_no_read() {
    let (vfs, reads) = noting_reads();
    let value = content(12 * CHUNK, |_| false);
    let (_db, held) = hold(vfs, Options { tail_cache_bytes: 16 << 20, ..in_files(6 * CHUNK) }, &value);
    reads.lock().clear();
    assert!(held.read(0..u64::MAX).unwrap().value == value);
    assert!(reads.lock().is_empty());
}

/// Catches: a first download that fills the page cache; a value that never gets there, however often it is read.
#[test]
fn only_the_second_download_fills_the_page_cache() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let probe = dir.path().join("probe");
    let mut block = AlignedBuf::with_capacity(BLOCK);
    block.resize(BLOCK);
    RealVfs.create(&probe, IoMode::Direct).unwrap().write_at(&block, 0).unwrap();
    if RealVfs.open_read(&probe, IoMode::Buffered).unwrap().touch_page(0) {
        return eprintln!("skipped: only_the_second_download_fills_the_page_cache: no direct I/O here");
    }
    let value = content(32 * CHUNK, |_| false);
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let db = open_with(&vfs, dir.path().join("data").to_str().unwrap(), in_files(4 * CHUNK)).unwrap();
    db.put_from("long", &value[..]).unwrap();
    let direct_bytes_after_download = || {
        assert!(hold_again(&db).read(0..u64::MAX).unwrap().value == value);
        HeldValue::direct_bytes(db.store())
    };
    // Not all parts: the disk may answer the test of a page at once.
    let after_first = direct_bytes_after_download();
    assert!(after_first > 0);
    assert_eq!(direct_bytes_after_download(), after_first);
}
