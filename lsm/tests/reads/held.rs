//! Pieces of held values: their bytes, their reads of the disk, and the value cache.

use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::dice::Dice;
use kv_lsm::{Db, HeldValue, Options};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};
use parking_lot::Mutex;

use super::world::{open_with, small};

const CHUNK: u64 = 256 << 10;

/// Returns bytes without repetitions. Only those in the chunks for which `compresses` is true can be compressed.
fn content(bytes: u64, compresses: impl Fn(u64) -> bool) -> Bytes {
    let mut dice = Dice(bytes);
    let word = |number: u64| {
        let state = dice.roll();
        let random = state ^ state >> 32;
        (if compresses(number * 8 / CHUNK) { random & 0xff } else { random }).to_le_bytes()
    };
    (0..).flat_map(word).take(bytes as usize).collect()
}

/// Stores a value in parts of this length, and holds it.
fn hold(vfs: Arc<dyn Vfs>, part_bytes: u64, value: &Bytes) -> (Db, HeldValue) {
    let db =
        open_with(&vfs, "/data", Options { part_bytes, value_cache_bytes: 64 << 20, ..small() }).unwrap();
    db.put_from("long", &value[..]).unwrap();
    let held = HeldValue::new(db.store(), db.store().find(&"long".into()).unwrap().unwrap());
    (db, held)
}

/// Catches: wrong bytes where a range meets raw and compressed chunks, or parts; long values in the value cache.
#[test]
fn pieces_are_right_at_all_borders_and_stay_out_of_the_cache() {
    let value = content(4 * CHUNK + 77, |chunk| chunk == 2);
    for part_bytes in [CHUNK, 3 * CHUNK / 2, 2 * CHUNK, 8 * CHUNK] {
        let (db, held) = hold(Arc::new(MemVfs::new()), part_bytes, &value);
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

/// Catches: further reads for each piece; reads that keep the kernel from reading ahead.
#[test]
fn a_piece_needs_two_reads_for_each_of_its_parts() {
    let vfs = FaultVfs::new(Arc::new(MemVfs::new()));
    let (_db, held) = hold(Arc::new(vfs.clone()), 6 * CHUNK, &content(12 * CHUNK, |_| false));
    // The first read of a file also checks its header.
    held.read(0..u64::MAX).unwrap();
    let reads = Arc::new(Mutex::new(Vec::new()));
    let noted = reads.clone();
    vfs.observe(move |op, _| noted.lock().extend((op == OpKind::Read).then(kv_vfs::reads_ahead)));
    for (piece, parts) in [(0, 1), (1, 2), (2, 1)] {
        held.read(piece * 4 * CHUNK..(piece + 1) * 4 * CHUNK).unwrap();
        assert_eq!(std::mem::take(&mut *reads.lock()), vec![true; 2 * parts], "piece {piece}");
    }
}
