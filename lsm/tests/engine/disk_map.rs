//! The use of each byte on the disk, and the progress of long work.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use kv_lsm::key::InternalValue;
use kv_lsm::{Census, Db, DiskMap, DiskPart, Options, ScanRange, Snapshot, VersionUse};
use kv_tools::offline;
use kv_vfs::Vfs as _;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::world::{DIR, World};

fn options(keep_versions: u64) -> Options {
    Options { keep_versions, part_bytes: 10_000, segment_bytes: 64 << 10..=64 << 10, ..Options::default() }
}

fn noise(rng: &mut StdRng, lengths: std::ops::Range<usize>) -> Vec<u8> {
    let mut value = vec![0; rng.random_range(lengths)];
    rng.fill_bytes(&mut value);
    value
}

fn random_step(world: &World, db: &Db, rng: &mut StdRng) {
    let (key, ttl) =
        (format!("key{}", rng.random_range(0..12)), Duration::from_secs(rng.random_range(1..20)));
    match rng.random_range(0..20) {
        0..8 => _ = db.put(key, noise(rng, 0..9_000)).unwrap(),
        8..10 => _ = db.put_with_ttl(key, noise(rng, 0..9_000), ttl).unwrap(),
        10..12 => _ = db.put_from(key, &noise(rng, 10_001..45_000)[..]).unwrap(),
        12 => _ = db.touch(key, ttl).unwrap(),
        13..15 => _ = db.delete(key).unwrap(),
        15..17 => db.store().flush().unwrap(),
        17 => db.compact_range(&ScanRange::default()).unwrap(),
        18 => _ = db.gc_run().unwrap(),
        _ => world.clock.advance(ttl),
    }
}

/// Returns the revision and the stored length of each record that a scan of the snapshot points to.
fn records(snapshot: &Snapshot) -> BTreeSet<(u64, u64)> {
    let mut records = BTreeSet::new();
    for item in snapshot.scan(ScanRange::default()).unwrap().map(Result::unwrap) {
        if let InternalValue::Pointer(at, _) = &item.slot {
            records.insert((item.revision, at.length.into()));
        }
        let parts = item.parts().into_iter().flat_map(|parts| parts.iter());
        records.extend(parts.map(|part| (part.seq, part.pointer.length.into())));
    }
    records
}

#[track_caller]
fn assert_adds_up(world: &World, map: &DiskMap) {
    let directory: u64 = world.disk.list(Path::new(DIR)).unwrap().iter().map(|file| file.disk_bytes).sum();
    assert_eq!(map.parts.by_name().values().sum::<u64>(), directory, "{map:?}");
    for part in [DiskPart::Live, DiskPart::Past, DiskPart::Used, DiskPart::New, DiskPart::Garbage] {
        assert_eq!(map.files.iter().map(|file| file.parts.get(part)).sum::<u64>(), map.parts.get(part));
    }
}

/// Catches: bytes that belong to no part or to two; live values that count as garbage; parts of a long value that count
/// once for each version that lists them.
#[test]
fn parts_add_up_and_equal_what_scans_see() {
    let mut largest = [0; 2];
    for seed in 0..24 {
        let (world, mut rng) = (World::new(), StdRng::seed_from_u64(seed));
        let db = world.open(options(seed % 2 * 25));
        let (store, mut census) = (db.store(), Census::default());
        for step in 0..150 {
            random_step(&world, &db, &mut rng);
            assert_adds_up(&world, &store.disk_map(&census).unwrap());
            if step % 5 > 0 {
                continue;
            }
            census = store.census().unwrap();
            let map = store.disk_map(&census).unwrap();
            assert_adds_up(&world, &map);
            let live = records(&store.snapshot());
            let kept = store
                .oldest_revision()
                .into_iter()
                .flat_map(|oldest| oldest >> 16..store.applied().map_or(0, |at| at.index));
            let past =
                kept.flat_map(|index| records(&store.snapshot_at(index << 16).unwrap().without_uploads()));
            let past: BTreeSet<_> = past.filter(|record| !live.contains(record)).collect();
            let sums = [live, past].map(|records| records.iter().map(|(_, bytes)| bytes).sum::<u64>());
            let found = [DiskPart::Live, DiskPart::Past, DiskPart::Used].map(|part| map.parts.get(part));
            assert_eq!(found, [sums[0], sums[1], 0], "seed {seed}, step {step}");
            largest = [largest[0].max(sums[0]), largest[1].max(sums[1])];
        }
        store.flush().unwrap();
        let (live, store) =
            (store.disk_map(&store.census().unwrap()).unwrap().parts.get(DiskPart::Live), store.clone());
        db.close().unwrap();
        let stopped = offline::disk_map(&world.environment().vfs, Path::new(DIR), &store.state()).unwrap();
        assert_adds_up(&world, &stopped);
        assert_eq!(stopped.parts.get(DiskPart::Live), live, "seed {seed}");
    }
    assert!(largest.iter().all(|bytes| *bytes > 50_000), "{largest:?}");
}

/// Catches: values that are not live before their flush, or that count twice after it.
#[test]
fn flush_does_not_change_the_live_bytes() {
    let (db, mut rng) = (World::new().open(options(0)), StdRng::seed_from_u64(1));
    for key in 0..40 {
        db.put([key % 30], noise(&mut rng, 5_000..5_001)).unwrap();
    }
    let (store, census) = (db.store(), db.store().census().unwrap());
    let figures = |census: &Census| {
        let parts = store.disk_map(census).unwrap().parts;
        [DiskPart::Live, DiskPart::Used].map(|part| parts.get(part))
    };
    let before = figures(&census);
    assert!((150_000..153_000).contains(&before[0]), "{before:?}");
    store.flush().unwrap();
    assert_eq!([figures(&census), figures(&store.census().unwrap())], [before; 2]);
}

/// Catches: a key that is skipped or seen twice where a pass takes the newest tables.
#[test]
fn long_pass_sees_each_version_once() {
    let db = World::new().open(options(10));
    for _ in 0..3 {
        let batch =
            (0..20_000u32).fold(kv_lsm::Batch::new(), |batch, key| batch.put(key.to_be_bytes(), "value"));
        db.commit(batch).unwrap();
    }
    let (mut live, mut past) = (0, 0);
    let count = |version: &kv_lsm::KeptVersion<'_>| {
        *(if version.usage == VersionUse::Live { &mut live } else { &mut past }) += 1;
        true
    };
    db.store().visit_versions(ScanRange::default(), count).unwrap();
    assert_eq!((live, past), (20_000, 40_000));
}

#[test]
fn long_work_is_listed_with_its_progress_until_it_ends() {
    let (db, mut rng) = (World::new().open(options(0)), StdRng::seed_from_u64(1));
    db.gc_pause();
    (0..40).for_each(|key| _ = db.put([key], noise(&mut rng, 5_000..5_001)).unwrap());
    let store = db.store();
    store.flush().unwrap();
    store.purge(store.flushed().unwrap()).unwrap();
    let listed = || {
        store
            .running_work()
            .iter()
            .map(|work| (work.kind.clone(), work.done_bytes(), work.total_bytes))
            .collect::<Vec<_>>()
    };
    let first = store.disk_map(&store.census().unwrap()).unwrap().files.remove(0);
    let (mut job, live) = (store.begin_gc_job(&[first.file]).unwrap(), first.parts.get(DiskPart::Live));
    assert_eq!(listed(), [("garbage collection".into(), 0, live)]);
    assert_eq!(store.disk_map(&Census::default()).unwrap().files.remove(0).state, Some("collected"));
    while job.step(1).unwrap() {}
    assert_eq!(listed(), [("garbage collection".into(), live, live)]);
    job.finish().unwrap();
    assert_eq!(listed(), []);
}
