//! Tests of value segments: write, read through pointers, verify.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::{MemVfs, Survival, Vfs};

use crate::read::segment_files::SegmentFiles;
use crate::tests::{Home, append, check_values, length, noise, put};
use crate::*;

const GROUP_BYTES_MAX: u32 = 32 << 10;
/// Number of the change-set that the groups name.
const CHANGE_SET: u64 = 12;

fn identity() -> SegmentIdentity {
    SegmentIdentity {
        cluster_id: [7; 16],
        incarnation: 0,
        group_id: 0,
        segment: 9,
        file: 4,
        generation: 0,
        epoch: 3,
    }
}

fn path() -> PathBuf {
    "/00000004.seg".into()
}

fn create(vfs: &MemVfs) -> ValueSegmentWriter {
    ValueSegmentWriter::create(vfs, path(), identity(), CHANGE_SET, GROUP_BYTES_MAX).unwrap()
}

/// Returns keys, versions and values. The values are raw, compressed or in chunks.
fn values() -> Vec<(Bytes, u64, StoredValue)> {
    let lengths = [1, 1024, 5000, 0, 20_000, 300_000, 40_000, 9_000];
    let value = |(n, length): (u64, &usize)| {
        let key = Bytes::from(format!("key{n}"));
        let raw = if n % 2 == 0 { noise(n, *length) } else { vec![b'x'; *length].into() };
        let stored = StoredValue::new(&key, raw, &Compression::default());
        (key, 1000 - n, stored)
    };
    (0..).zip(&lengths).map(value).collect()
}

fn input(summary: &SegmentSummary) -> SegmentDescriptor {
    let sealed = Some(summary.clone());
    SegmentDescriptor { kind: SegmentKind::Values, identity: identity(), path: path(), sealed }
}

fn written() -> (MemVfs, SegmentSummary, Vec<Pointer>) {
    let vfs = MemVfs::new();
    let mut writer = create(&vfs);
    let add = |(key, seq, value): &(Bytes, u64, StoredValue)| writer.add(key, *seq, value).unwrap();
    let pointers = values().iter().map(add).collect();
    let bytes = writer.bytes();
    let summary = writer.finish().unwrap();
    assert_eq!(summary.end, bytes);
    (vfs, summary, pointers)
}

#[test]
fn pointers_lead_to_values_as_they_were_stored() {
    let (vfs, summary, pointers) = written();
    assert_eq!(summary.values, 8);
    assert_eq!(summary.value_bytes, pointers.iter().map(|p| u64::from(p.length)).sum::<u64>());
    let open_files_max = 1;
    let files = SegmentFiles::new(&(Arc::new(vfs) as _), open_files_max);
    let file = files.open_file(path(), identity(), summary.end).unwrap();
    files.insert(identity().segment, file.clone(), SegmentKind::Values);
    assert_eq!(files.newest(), 0, "a value segment does not count as the newest of the log");
    for ((key, seq, value), pointer) in values().iter().zip(pointers) {
        assert_eq!(file.read_value(pointer, key, *seq).unwrap(), *value);
        assert_eq!(files.read_value(pointer, key, *seq).unwrap(), value.decode().unwrap());
        assert!(file.read_value(pointer, key, seq + 1).is_err());
        assert!(file.read_value(pointer, b"other", *seq).is_err());
        if let Some(value_bytes) = file.chunked_value_bytes(pointer, key).unwrap() {
            let record = crate::ChunkedRecord::new(
                crate::LocatedValue::new(file.clone(), pointer),
                key,
                *seq,
                value_bytes,
            );
            assert_eq!(record.read(&(10..200_000)).unwrap(), value.decode().unwrap().slice(10..200_000));
        }
    }
}

#[test]
fn a_walk_returns_every_value_in_bounded_groups() {
    let (vfs, summary, pointers) = written();
    let mut found_values = Vec::new();
    let walked = walk_segment(&vfs, &input(&summary), &mut |found| {
        let [(_, _, Record::Values(records))] = &found.records[..] else { panic!("{:?}", found.records) };
        // The padding adds less than a block. A value that is longer than the limit has its own group.
        assert!(found.header.length <= GROUP_BYTES_MAX + 4096 || records.len() == 1);
        assert_eq!(found.header.change_set, CHANGE_SET);
        found_values
            .extend(records.iter().map(|r| (r.offset, r.length, r.key.clone(), r.seq, r.value.clone())));
    });
    assert_eq!(walked.unwrap().end, summary.end);
    let expected = values().into_iter().zip(pointers);
    let expected = expected.map(|((key, seq, value), p)| (p.offset, p.length, key, seq, value));
    assert!(found_values.into_iter().eq(expected));
}

#[test]
fn damage_and_a_wrong_summary_are_noticed() {
    let (vfs, summary, _) = written();
    let whole = vfs.read_file(&path()).unwrap();
    assert_eq!(whole.len() as u64, summary.end);
    let walk = |summary: &SegmentSummary| walk_segment(&vfs, &input(summary), &mut |_| {});
    let header = GroupHeader::decode(&whole[4096..]).unwrap();
    // Offsets in the segment header and in the first group, but not in the group's padding.
    for at in (0..format::SEGMENT_HEADER_USED).chain(4096..4096 + header.used as usize).step_by(7) {
        let mut damaged = whole.clone();
        damaged[at] ^= 4;
        vfs.write_file(&path(), &damaged).unwrap();
        assert!(walk(&summary).is_err(), "{at}");
    }
    for len in (0..whole.len()).step_by(20_000) {
        vfs.write_file(&path(), &whole[..len]).unwrap();
        assert!(walk(&summary).is_err(), "cut at {len}");
    }
    vfs.write_file(&path(), &whole).unwrap();
    walk(&summary).unwrap();
    assert!(walk(&SegmentSummary { values: 7, ..summary.clone() }).is_err());
    assert!(walk(&SegmentSummary { value_bytes: 7, ..summary.clone() }).is_err());
    assert!(walk(&SegmentSummary { end: summary.end + 4096, ..summary }).is_err());
}

#[test]
fn a_finished_segment_is_durable() {
    let (vfs, summary, _) = written();
    vfs.sync_dir(Path::new("/")).unwrap();
    let left = vfs.crash_clone(&Survival::Synced);
    walk_segment(&left, &input(&summary), &mut |_| {}).unwrap();
}

#[test]
fn value_segments_and_log_segments_are_not_confused() {
    let mut home = Home::new(1 << 20);
    let (log, _) = home.open();
    append(&log, vec![put(1, 0, noise(0, 2000))]);
    log.close().unwrap();
    let [segment] = &home.segments()[..] else { panic!() };
    let mistaken = SegmentDescriptor { kind: SegmentKind::Values, ..segment.clone() };
    let error = walk_segment(&kv_vfs::RealVfs, &mistaken, &mut |_| {}).unwrap_err();
    assert!(error.to_string().contains("a record of the log"), "{error}");

    let (vfs, summary, _) = written();
    let mistaken = SegmentDescriptor { kind: SegmentKind::Log, ..input(&summary) };
    let input = RecoverInput { segments: vec![mistaken], separate_bytes_min: 1, ..Default::default() };
    let vfs: Arc<dyn Vfs> = Arc::new(vfs);
    let error = recover(&vfs, input, &mut IgnoreRecords).unwrap_err();
    assert!(error.to_string().contains("a record of values"), "{error}");
}

struct IgnoreRecords;

impl ReplayHandler for IgnoreRecords {
    type Error = VlogError;

    fn entry(&mut self, _: Entry) -> Result<(), VlogError> {
        Ok(())
    }

    fn truncate(&mut self, _: u64) -> Result<(), VlogError> {
        Ok(())
    }

    fn committed(&mut self, _: u64) -> Result<(), VlogError> {
        Ok(())
    }
}

/// New log segments begin while a value segment is written. All have different numbers, and recovery reads
/// only the log segments.
#[test]
fn log_segments_and_value_segments_have_different_numbers() {
    let mut home = Home::new(1 << 20);
    let (log, _) = home.open();
    let mut value_segments = Vec::new();
    for round in 0..4u64 {
        let file = 1000 + round; // a number that no file of the log has
        let mut writer = log.create_value_segment(file, home.path(file)).unwrap();
        value_segments.push(writer.segment());
        let (key, value) = (Bytes::from("key"), noise(round, 5000));
        let stored = StoredValue::new(&key, value.clone(), &Compression::default());
        let pointer = writer.add(&key, round, &stored).unwrap();
        (round * 20..(round + 1) * 20)
            .for_each(|index| append(&log, vec![put(1, index, noise(index, length(index)))]));
        log.wait_durable().unwrap();
        let identity = *writer.identity();
        let end = writer.finish().unwrap().end;
        assert!(log.read_stored_value(pointer, &key, round).is_err(), "readable before it was published");
        log.publish_value_segment(identity, home.path(file), end).unwrap();
        assert_eq!(log.read_stored_value(pointer, &key, round).unwrap(), stored);
        log.forget_segment(pointer.segment);
        assert!(log.read_stored_value(pointer, &key, round).is_err());
    }
    let newest = home.catalog.segments.lock().last().unwrap().0.segment;
    assert_eq!(
        log.replay_segment(80),
        newest,
        "with all entries in tables, recovery begins in the newest segment of the log"
    );
    log.close().unwrap();
    let log_segments: Vec<u64> =
        home.catalog.segments.lock().iter().map(|(opened, _)| opened.segment).collect();
    assert!(log_segments.len() > 4 && log_segments.is_sorted_by(|a, b| a < b), "{log_segments:?}");
    let is_shared = |segment: &u64| log_segments.contains(segment);
    assert!(!value_segments.iter().any(is_shared), "{value_segments:?} {log_segments:?}");
    let (log, replayed) = home.open();
    assert_eq!(replayed.entries.len(), 80);
    check_values(&log, 0..80);
    log.close().unwrap();
}
