//! Reads of many cold values: rounds of latency, requests, bytes and memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::cold::waiting;
use kv_lsm::{Db, ExportRecord, IterOptions, ScanRange, StateExport, StoreError};
use kv_proof::values::key;
use kv_proof::world::{TestProcess, dir, shared};
use kv_vfs::{MemVfs, ObjectFaults, ObjectService, Patience};

const MIB: u64 = 1 << 20;

/// A database whose values are cold, and were written in another order than that of their keys.
struct Shuffled {
    db: Db,
    process: Arc<TestProcess<()>>,
    values: BTreeMap<Bytes, Bytes>,
    /// The pages of a snapshot while the values were local.
    records: Vec<ExportRecord>,
    hash: u64,
    /// Number of requests that the test has waited for. The other threads do their requests meanwhile.
    rounds: Arc<AtomicU64>,
}

/// Costs of some reads.
#[derive(Debug)]
struct Costs {
    rounds: u64,
    requests: u64,
    bytes: u64,
}

impl Shuffled {
    /// Returns a database without a cache.
    fn new(count: u64, length: usize, part_bytes: u64) -> Self {
        Self::with_cache(count, length, part_bytes, 1)
    }

    fn with_cache(count: u64, length: usize, part_bytes: u64, cache_bytes: u64) -> Self {
        let (process, rounds) = (TestProcess::new(()), Arc::new(AtomicU64::new(0)));
        let objects = process.objects();
        let mut options = process.options();
        (options.segment_bytes, options.log_flush_bytes_max) = (8 * MIB..=8 * MIB, 128 * MIB);
        (options.memtable_bytes_max, options.memtable_entries_max) = (MIB, 10_000);
        (options.table_bytes, options.freed_bytes_max) = (MIB, 8 * MIB);
        (options.part_bytes, options.cold.cache_bytes) = (part_bytes, cache_bytes);
        let db = Db::open_in(&process.environment(&shared(&MemVfs::new())), dir(), options).unwrap();
        let noise = TestRng(1).bytes(length + count as usize);
        let values: BTreeMap<_, _> =
            (0..count).map(|n| (key(n), noise.slice(n as usize..).slice(..length))).collect();
        for (key, value) in shuffled(values.iter(), 1) {
            db.put_from(key.clone(), value.as_ref()).unwrap();
        }
        let store = db.store();
        let records = store.export().page(None, usize::MAX).unwrap();
        let hash = store.export().hash_range(ScanRange::default(), u64::MAX).unwrap().hash;
        store.log().end_segment().unwrap();
        db.delete("none").unwrap();
        db.compact_range(&ScanRange::default()).unwrap();
        store.purge(store.flushed().unwrap()).unwrap();
        process.advance(2 * store.options().gc.interval);
        assert!(store.cold_status().counters.moved_bytes > count * length as u64);
        let (observed, counted) = (Arc::downgrade(&process), rounds.clone());
        objects.observe(move |_, _| {
            if let Some(process) = observed.upgrade().filter(|process| process.worker().is_none()) {
                counted.fetch_add(1, Ordering::Relaxed);
                process.run_until_idle();
            }
        });
        Self { db, process, values, records, hash, rounds }
    }

    fn bytes(&self) -> u64 {
        self.values.values().map(|value| value.len() as u64).sum()
    }

    fn costs(&self, read: impl FnOnce()) -> Costs {
        let counters = || self.db.store().cold_status().counters;
        let (before, rounds) = (counters(), self.rounds.load(Ordering::Relaxed));
        waiting(Patience::Background, read);
        Costs {
            rounds: self.rounds.load(Ordering::Relaxed) - rounds,
            requests: counters().reads - before.reads,
            bytes: counters().read_bytes - before.read_bytes,
        }
    }

    /// Reads all values in each way. Each may need so many rounds, and a tenth more bytes than the values have.
    fn check_readers(&self, rounds_max: u64) {
        let store = self.db.store();
        let pairs = || self.values.iter().map(|(key, value)| (key.clone(), value.clone()));
        let pair =
            |entry: Result<(Bytes, kv_lsm::Found), _>| entry.map(|(key, found)| (key, found.value)).unwrap();
        let snapshot = || {
            let (export, mut records) = (store.export(), Vec::new());
            while add_page(&export, &mut records).unwrap() {}
            assert!(records == self.records);
        };
        let page = || {
            let items: Vec<_> = store.scan(ScanRange::default()).unwrap().map(Result::unwrap).collect();
            let mut ahead = store.read_ahead(items.clone(), u64::MAX);
            let values = items.iter().map(|item| ahead.read(item, u64::MAX).unwrap().value);
            assert!(values.eq(self.values.values().cloned()));
        };
        let readers: [(&str, &dyn Fn()); 4] = [
            ("snapshot", &snapshot),
            ("page", &page),
            ("range", &|| assert!(self.db.range(..).map(pair).eq(pairs()))),
            ("reversed range", &|| assert!(self.db.range(..).rev().map(pair).eq(pairs().rev()))),
        ];
        for (name, read) in readers {
            let costs = self.costs(read);
            assert!(costs.rounds <= rounds_max && costs.bytes <= self.bytes() * 11 / 10, "{name}: {costs:?}");
        }
    }
}

fn shuffled<T>(items: impl Iterator<Item = T>, seed: u64) -> Vec<T> {
    let mut rng = TestRng(seed);
    let mut items: Vec<_> = items.map(|item| (rng.below(u64::MAX), item)).collect();
    items.sort_by_key(|(order, _)| *order);
    items.into_iter().map(|(_, item)| item).collect()
}

/// Adds the next page of a snapshot. Returns false if there is none.
fn add_page(export: &StateExport, records: &mut Vec<ExportRecord>) -> Result<bool, StoreError> {
    let page = export.page_at(records.last().map(ExportRecord::position).as_ref(), MIB as usize)?;
    records.extend_from_slice(&page);
    Ok(!page.is_empty())
}

/// Catches: a round of latency for each value; whole chunks for a value that lies in two; a window that begins anew with
/// each page or range, or has no limit.
#[test]
fn many_values_need_few_rounds_no_other_bytes_and_limited_memory() {
    let cold = Shuffled::new(640, 64 << 10, MIB);
    cold.check_readers(32);
    let export = cold.db.store().export();
    let comparison = cold.costs(|| {
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            next = export.range_end(from.clone(), 4 * MIB).unwrap();
            export.hash_range(ScanRange { from, to: next.clone() }, u64::MAX).unwrap();
        }
    });
    assert!(comparison.rounds <= 4 && comparison.bytes <= cold.bytes() * 11 / 10, "{comparison:?}");
    let hash = || cold.db.store().export().hash_range(ScanRange::default(), u64::MAX).unwrap().hash;
    assert_eq!(waiting(Patience::Background, hash), cold.hash);
    let first_page = cold.costs(|| _ = add_page(&export, &mut Vec::new()).unwrap());
    assert!((16 * MIB..=33 * MIB).contains(&first_page.bytes) && first_page.requests < 200, "{first_page:?}");
}

/// Catches: parts that are read one by one, or again after a page has ended among them; a comparison that gets parts.
#[test]
fn parts_are_read_ahead_like_values() {
    let cold = Shuffled::new(6, 1_500_000, 60_000);
    cold.check_readers(12);
    let hash = || cold.db.store().export().hash_range(ScanRange::default(), u64::MAX).unwrap().hash;
    let comparison = cold.costs(|| assert_eq!(hash(), cold.hash));
    assert!(comparison.rounds == 1 && comparison.bytes < 10_000, "{comparison:?}");
}

/// Catches: an iterator that downloads much more than its caller reads.
#[test]
fn an_iterator_reads_ahead_only_while_that_pays() {
    const LENGTH: u64 = 20_000;
    let cold = Shuffled::new(400, LENGTH as usize, MIB);
    assert_eq!(cold.costs(|| _ = cold.db.first().unwrap()).requests, 1);
    for step in [2, 5, 40] {
        let costs = cold.costs(|| {
            let mut iter = cold.db.iter(IterOptions::default());
            for (number, value) in cold.values.values().enumerate() {
                assert!(iter.next().unwrap());
                assert!(!number.is_multiple_of(step) || iter.value().unwrap().unwrap().value == value);
            }
        });
        assert!(costs.bytes <= (400 / step as u64 * 13 / 10 + 3) * LENGTH, "each {step}. value: {costs:?}");
    }
}

/// Catches: a timeout for each value; an outage whose errors outlast it; a window that is downloaded again after an
/// error; wrong bytes that are returned, or that end a snapshot although the next request is right.
#[test]
fn a_snapshot_continues_after_an_outage_and_after_wrong_bytes() {
    let cold = Shuffled::new(200, 20_000, MIB);
    let objects = cold.process.objects();
    // Without every other key, no values share a request.
    let by_offset = shuffled(cold.values.keys(), 1);
    by_offset.iter().step_by(2).for_each(|key| _ = cold.db.delete((*key).clone()).unwrap());
    let is_kept = |record: &&ExportRecord| by_offset.iter().skip(1).step_by(2).any(|key| **key == record.key);
    let expected: Vec<_> = cold.records.iter().filter(is_kept).cloned().collect();

    let (export, mut records) = (cold.db.store().export(), Vec::new());
    objects.set_service(ObjectService::Down);
    for _ in 0..3 {
        let costs =
            cold.costs(|| assert!(add_page(&export, &mut records).unwrap_err().object_error().is_some()));
        assert!(costs.rounds == 1 && costs.requests <= 2, "{costs:?}");
    }
    objects.set_service(ObjectService::Up);
    let costs = cold.costs(|| while add_page(&export, &mut records).unwrap() {});
    assert!(records == expected && costs.rounds <= 2 && costs.requests == 100, "{costs:?}");

    for seed in 1..=5 {
        objects.set_faults(seed, ObjectFaults { errors: 30, wrong_reads: 100, ..ObjectFaults::default() });
        let (export, mut records, mut has_more, mut requests) =
            (cold.db.store().export(), Vec::new(), true, 0);
        while has_more {
            requests += cold.costs(|| has_more = add_page(&export, &mut records).unwrap_or(true)).requests;
            assert!(requests < 400, "seed {seed}");
        }
        assert!(records == expected, "seed {seed}");
    }
    assert!(cold.db.store().cold_status().counters.wrong_reads > 0);
}

/// Catches: whole chunks for a value that lies in two; reads ahead beyond the end of a value that is read in pieces, or
/// because two reads happen to be near each other.
#[test]
fn shuffled_gets_download_little_more_than_their_values() {
    for (count, length, piece) in [(120, 64 << 10, MIB), (16, MIB, MIB), (16, MIB, MIB / 4)] {
        let cold = Shuffled::with_cache(count, length as usize, 8 * MIB, 2 * MIB);
        let costs = cold.costs(|| {
            for (key, value) in shuffled(cold.values.iter(), 2) {
                let get =
                    |start| cold.db.store().get(key, Some(start..start + piece)).unwrap().unwrap().value;
                assert!((0..length).step_by(piece as usize).map(get).collect::<Vec<_>>().concat() == *value);
            }
        });
        assert!(costs.bytes <= cold.bytes() * 12 / 10, "{length} bytes in pieces of {piece}: {costs:?}");
    }
}
