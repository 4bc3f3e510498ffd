//! Segments. Input: a byte of flags, damage of the file; then pieces: the header and the groups, without padding.
#![no_main]

#[path = "segments/seal.rs"]
mod seal;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_fuzz::{NO_DAMAGE, damage, joined, pieces, u32_at, with_memory, write_seeds};
use kv_vfs::{BLOCK, ManualClock, MemVfs, SteppedExecutor, Vfs};
use kv_vlog::*;

const PATH: &str = "/data/1.seg";
/// Flag: the identity and lengths of groups, and the numbers of operations, stay as they are.
const UNLINKED: u8 = 1;
/// Compressed chunks of a few bytes can be longer values. The target does not decode those.
const DECODED_BYTES_MAX: u64 = 1 << 20;
/// Twice the longest read that is not compared with the length of its file.
const MEMORY_MAX: usize = 32 << 20;
const SEPARATE_BYTES_MIN: u64 = 16;

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory(MEMORY_MAX, || check(input));
});

struct Catalog;

impl SegmentCatalog for Catalog {
    fn next_file(&self) -> NextFile {
        NextFile { file: 1, path: PATH.into(), bytes: 1 << 20 }
    }

    fn record(&self, _: Option<SealedSegment>, _: Option<OpenedSegment>) -> std::io::Result<u64> {
        Ok(1)
    }
}

#[derive(Default)]
struct Replayed(Vec<Entry>);

impl ReplayHandler for Replayed {
    type Error = VlogError;

    fn entry(&mut self, entry: Entry) -> Result<(), VlogError> {
        self.truncate(entry.at.index).map(|()| self.0.push(entry))
    }

    fn truncate(&mut self, next: u64) -> Result<(), VlogError> {
        self.0.retain(|entry| entry.at.index < next);
        Ok(())
    }

    fn committed(&mut self, _: u64) -> Result<(), VlogError> {
        Ok(())
    }
}

/// Returns a value of each codec.
fn values() -> Vec<StoredValue> {
    let parts = vec![PartName { number: 0, seq: 7, bytes: 9 }];
    let list = PartList { source: PartSource::Upload, upload: UploadId([7; _]), parts };
    let value = |bytes| StoredValue::new(b"k", vec![7; bytes].into(), &Compression::default());
    vec![value(3), value(20), value(600), value(VALUE_CHUNK_BYTES + 9), list.to_stored(b"k", Expiry::at(9))]
}

/// Returns segments of the log with each kind of record and operation, and value segments.
fn seeds() -> Vec<Vec<u8>> {
    let key = || Bytes::from_static(b"k");
    let others = vec![
        Op::Delete { key: key() },
        Op::Check { key: key(), expect: Expect::Absent },
        Op::Check { key: key(), expect: Expect::Seq(5) },
        Op::CheckRange(RangeCheck::new(b"a", Some(b"b"), 5, 1).unwrap()),
        Op::Add { key: key(), summand: -1 },
        Op::Attributes { op: 0, attributes: key() },
        Op::WriteTime { seconds: 5 },
        Op::Owned { key: key() },
        Op::PartsOf { op: 1, id: 7 },
        Op::Kept { op: 0, revision: 70_000, written_at: Some(5) },
        Op::Session { id: key(), number: 5, is_repeated: true },
    ];
    let puts = values().into_iter().map(|value| vec![Op::Put { key: key(), value: OpValue::Full(value) }]);
    let mut seeds = Vec::new();
    for ops in puts.chain([others]) {
        let (disk, clock) = (Arc::new(MemVfs::new()), Arc::new(ManualClock::default()));
        let (vfs, executor): (Arc<dyn Vfs>, _) =
            (disk.clone(), Arc::new(SteppedExecutor::new(clock.clone())));
        vfs.create_dir_all("/data".as_ref()).unwrap();
        let recovered = recover(&vfs, RecoverInput::default(), &mut Replayed::default()).unwrap();
        let log =
            Vlog::start(vfs, clock, executor, Arc::new(Catalog), VlogOptions::default(), recovered).unwrap();
        let entry = |term, index, payload| Entry { at: Position { term, index }, time: 1, payload };
        log.save_vote(Vote { term: 2, node: Some(1), committed: true }, Box::new(drop)).unwrap();
        log.append(
            vec![entry(1, 0, Payload::Membership(key())), entry(1, 1, Payload::Blank)],
            Box::new(drop),
        )
        .unwrap();
        log.wait_durable().unwrap();
        log.truncate(1, Box::new(drop)).unwrap();
        log.append(vec![entry(2, 1, Payload::Ops(ops))], Box::new(drop)).unwrap();
        log.set_committed(2);
        let mut writer = log.create_value_segment(2, "/data/2.seg".into()).unwrap();
        log.close().unwrap();
        let moved = |(value, n)| RemapEntry {
            segment: 7 + u64::from(n / 3),
            from: n,
            to: writer.add(b"k", 9, &value).unwrap().offset,
        };
        let moves = Vec::from_iter(values().into_iter().zip(0..).map(moved));
        writer.finish_moved(&moves).unwrap();
        seeds.extend([PATH, "/data/2.seg"].map(|path| to_input(&disk.read_file(path.as_ref()).unwrap())));
    }
    assert!(seeds.iter().all(|seed| check(seed).is_some()), "a seed is refused");
    seeds
}

fn to_input(file: &[u8]) -> Vec<u8> {
    let (mut pieces, mut rest) = (vec![file[..format::SEGMENT_HEADER_USED].to_vec()], &file[BLOCK..]);
    while let Ok(group) = GroupHeader::decode(rest) {
        pieces.push(rest[..group.used as usize].to_vec());
        rest = &rest[group.length as usize..];
    }
    [&[0], &NO_DAMAGE[..], &joined(&pieces)].concat()
}

/// Returns `None` unless the segment is intact and complete.
fn check(input: &[u8]) -> Option<()> {
    let (&[flags, ref harm @ ..], rest) = input.split_first_chunk::<5>()?;
    let (pieces, disk) = (pieces(rest), MemVfs::new());
    let mut file = seal::encode(pieces[0], &pieces[1..], flags & UNLINKED == 0)?;
    damage(&mut file, *harm);
    disk.write_file(PATH.as_ref(), &file).unwrap();
    let vfs: Arc<dyn Vfs> = Arc::new(disk);
    salvage(&*vfs);

    // The manifest of a complete segment would have this summary.
    let mut scanner = SegmentScanner::open(&*vfs, PATH.as_ref(), None).ok()?;
    let (identity, mut values, mut end) = (scanner.header().identity, Vec::new(), BLOCK as u64);
    while let Ok(Ok(group)) = scanner.next_group() {
        if !matches!(group.records[..], [(_, _, Record::Footer)]) {
            end = group.offset + u64::from(group.header.length);
        }
        for (offset, _, record) in group.records {
            match record {
                Record::Entry(entry, _) => {
                    let stored = u32_at(&file, offset as usize + 8).map(|crc| crc as u32);
                    assert_eq!(entry.record_checksum(), stored, "other replicas compute another checksum");
                }
                Record::Values(found) => values.extend(found),
                _ => {}
            }
        }
    }
    let mut segment = SegmentDescriptor { kind: SegmentKind::Log, identity, path: PATH.into(), sealed: None };
    if values.is_empty() {
        let (log, replayed, summary) = open(&vfs, vec![segment.clone()], 0)?;
        assert!(replayed.iter().all(|entry| read(&log, entry)), "a recovered entry cannot be read");
        segment.sealed = Some(SegmentSummary { end, cut: false, ..summary? });
        let is_intact = walk_segment(&*vfs, &segment, &mut |_| {}).is_ok();
        let (log, ..) = open(&vfs, vec![segment], u64::MAX)?;
        let is_readable = replayed.iter().filter(|entry| read(&log, entry)).count() == replayed.len();
        return (is_intact && is_readable).then_some(());
    }
    let value_bytes = values.iter().map(|value| u64::from(value.length)).sum();
    segment.kind = SegmentKind::Values;
    segment.sealed =
        Some(SegmentSummary { end, values: values.len() as u64, value_bytes, ..Default::default() });
    let (walked, moves) = (walk_segment(&*vfs, &segment, &mut |_| {}), read_moves(&vfs, &segment));
    let (log, ..) = open(&vfs, vec![segment], 0)?;
    let mut reader = log.value_reader(identity.segment).unwrap();
    for value in values {
        let ValueRecord { offset, length, seq, ref key, .. } = value;
        assert_eq!(reader.head(offset).unwrap(), ValueRecordHeader { key: key.clone(), seq, length });
        assert_eq!(reader.value(offset, length).unwrap(), value);
        read_value(&log, Pointer { segment: identity.segment, offset, length }, key, seq);
    }
    drop(reader.offset_of(7, 0));
    for moved in moves.ok()?.into_iter().filter(|moved| moved.segment != identity.segment) {
        assert_eq!(reader.offset_of(moved.segment, moved.from).unwrap(), Some(moved.to));
        drop(reader.head(moved.to).map(|head| reader.value(moved.to, head.length)));
    }
    walked.ok().map(drop)
}

/// Recovers a log. Returns it with the replayed entries, and with the summary of a segment that was not complete.
fn open(
    vfs: &Arc<dyn Vfs>,
    segments: Vec<SegmentDescriptor>,
    replay_from: u64,
) -> Option<(Arc<Vlog>, Vec<Entry>, Option<SegmentSummary>)> {
    let (separate_bytes_min, mut replayed) = (SEPARATE_BYTES_MIN, Replayed::default());
    let input = RecoverInput { segments, replay_from, separate_bytes_min, ..RecoverInput::default() };
    let recovered = recover(vfs, input, &mut replayed).ok()?;
    let (summary, clock) =
        (recovered.sealed.clone().map(|sealed| sealed.summary), Arc::new(ManualClock::default()));
    let executor = Arc::new(SteppedExecutor::new(clock.clone()));
    let options = VlogOptions { separate_bytes_min, open_files_max: 1, ..VlogOptions::default() };
    Some((Vlog::read_only(vfs.clone(), clock, executor, options, recovered).ok()?, replayed.0, summary))
}

/// Reads an entry and its values. Returns true if it is the replayed one.
fn read(log: &Vlog, entry: &Entry) -> bool {
    for (seq, op) in with_seqs(entry.at.index, entry.payload.ops()) {
        if let Op::Put { key, value: OpValue::At { pointer, .. } | OpValue::Parts { pointer, .. } } = op {
            read_value(log, *pointer, key, seq);
        }
    }
    let with_values = false;
    log.entries(entry.at.index..entry.at.index + 1, 1, with_values)
        .is_ok_and(|found| found.first() == Some(entry))
}

fn read_value(log: &Vlog, pointer: Pointer, key: &[u8], seq: u64) -> Option<()> {
    let bytes = log.read_stored_value(pointer, key, seq).ok()?.value_bytes;
    let whole = (bytes <= DECODED_BYTES_MAX).then(|| log.read_value(pointer, key, seq))?.ok()?;
    assert_eq!(whole.len() as u64, bytes);
    let range = bytes / 3..bytes - bytes.min(1);
    log.verify_value(pointer, key, seq, &range).unwrap();
    assert!(
        log.value_range(pointer, key, seq, range.clone()).unwrap()
            == whole[range.start as usize..range.end as usize]
    );
    Some(())
}

/// Reads the segment as a repair does.
fn salvage(vfs: &dyn Vfs) -> Option<()> {
    let file = SalvageFile::open(vfs, Path::new(PATH)).ok()?;
    let (segment, mut values) = (file.stamp()?.segment, Vec::new());
    for is_durable in [false, true] {
        let _: Result<(), ()> = file.salvage(u64::MAX, is_durable, SEPARATE_BYTES_MIN, &mut |found| {
            if let Salvaged::Values(found) = found {
                values.extend(found.into_iter().filter(|_| is_durable));
            }
            Ok(())
        });
    }
    let _ = (file.change_set(), file.has_footer(), file.is_value_segment());
    let (values_end, mut reader) = (file.values_end().map(|(end, _)| end), SalvageReader::default());
    reader.add(file, values_end);
    for (SalvagedValueInfo { offset, length, key, seq, .. }, from) in values.into_iter().zip(0..) {
        drop(reader.value(Pointer { segment, offset, length }, &key, seq));
        drop(reader.value(Pointer { segment: 7, offset: from, length }, &key, seq));
    }
    Some(())
}
