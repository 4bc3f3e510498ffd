//! Compares the worked examples of `docs/dev/format/segment.md` with what the code writes and reads.

use std::path::Path;

use bytes::Bytes;
use kv_vfs::{AlignedBuf, BLOCK, MemVfs, Vfs};

use crate::format::record::{self, Parsed};
use crate::*;

/// The page. `segment.md` is a symbolic link to it.
const PAGE: &str = include_str!("segment.md");
/// Number of the change-set that the groups of the examples name.
const CHANGE_SET: u64 = 2;
const GROUP_BYTES_MAX: u32 = 1 << 20;

fn entry() -> Entry {
    let key = Bytes::from_static(b"k");
    let value = OpValue::Full(StoredValue::new(&key, Bytes::from_static(b"hello"), &Compression::default()));
    let ops = vec![Op::Put { key, value }, Op::Delete { key: Bytes::from_static(b"old") }];
    Entry { at: Position { term: 1, index: 3 }, time: 0, payload: Payload::Ops(ops) }
}

fn identity() -> SegmentIdentity {
    SegmentIdentity {
        cluster_id: [7; 16],
        incarnation: 1,
        group_id: 0,
        segment: 1,
        file: 5,
        generation: 0,
        epoch: 1,
    }
}

/// Encodes the two blocks of the first example.
fn encode() -> Vec<u8> {
    let log_state =
        HardState { last: Some(Position { term: 1, index: 2 }), committed_next: 3, ..HardState::default() };
    let (mut bytes, previous_crc) = SegmentHeader::encode(&identity(), &log_state);
    let mut group = AlignedBuf::new();
    group.resize(format::GROUP_HEADER_BYTES as usize);
    let record_crc = record::put_entry(&mut group, &entry());
    let used = group.len() as u32;
    group.pad_to_block();
    let header = GroupHeader {
        segment: 1,
        generation: 0,
        number: 0,
        epoch: 1,
        length: group.len() as u32,
        used,
        durable_segment: 0,
        durable_end: 0,
        committed_next: 3,
        change_set: CHANGE_SET,
        previous_crc,
        records: 1,
        records_crc: crc32fast::hash(&record_crc.to_le_bytes()),
        owner: 1,
        has_unknown: false,
        crc: 0,
    };
    bytes.extend_from_slice(&header.encode().0);
    bytes.extend_from_slice(&group[format::GROUP_HEADER_BYTES as usize..]);
    bytes
}

/// Returns the bytes of the `n`-th hex block of the page, counted from 1.
fn example(n: usize) -> Vec<u8> {
    let hex = PAGE.split("```hex\n").nth(n).unwrap().split("```").next().unwrap();
    let mut bytes = Vec::new();
    for word in hex.split_whitespace() {
        match word {
            "*" => bytes.resize(bytes.len().next_multiple_of(BLOCK), 0),
            pair => bytes.push(u8::from_str_radix(pair, 16).unwrap()),
        }
    }
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    bytes
}

#[test]
fn the_worked_example_is_what_the_code_writes_and_reads() {
    assert_eq!(example(1), encode(), "the hex block should be:\n{}", dump(&encode()));
    let bytes = Bytes::from(example(1));
    let header = SegmentHeader::decode(Path::new("00000005.seg"), &bytes).unwrap();
    assert_eq!(header.identity, identity());
    let group = GroupHeader::decode(&bytes[BLOCK..]).unwrap();
    assert_eq!((group.previous_crc, group.records), (header.crc, 1));
    let record = bytes.slice(BLOCK + format::GROUP_HEADER_BYTES as usize..);
    let Parsed::Entry(found, _) = record::parse(&record).unwrap().0 else { panic!("no entry") };
    assert_eq!(found, entry());
}

/// Writes the value segment of the second example.
fn written_values() -> (MemVfs, SegmentDescriptor) {
    let (vfs, path) = (MemVfs::new(), Path::new("/00000006.seg"));
    let identity = SegmentIdentity { segment: 2, file: 6, ..identity() };
    let mut writer =
        ValueSegmentWriter::create(&vfs, path.into(), identity, CHANGE_SET, GROUP_BYTES_MAX).unwrap();
    for (key, seq, value) in [("a", 3 << 16, "left"), ("b", 2 << 16, "right")] {
        let value = StoredValue::new(key.as_bytes(), Bytes::from(value), &Compression::default());
        writer.add(key.as_bytes(), seq, &value).unwrap();
    }
    let sealed = Some(writer.finish().unwrap());
    (vfs, SegmentDescriptor { kind: SegmentKind::Values, identity, path: path.into(), sealed })
}

#[test]
fn the_worked_example_of_values_is_what_the_code_writes_and_reads() {
    let (vfs, input) = written_values();
    let bytes = vfs.read_file(&input.path).unwrap();
    assert!(example(2) == bytes, "the hex block should be:\n{}", dump(&bytes));
    let mut found_values = Vec::new();
    let walked = walk_segment(&vfs, &input, &mut |found| {
        let [(_, _, Record::Values(values))] = &found.records[..] else { panic!("{found:?}") };
        found_values.extend(values.iter().map(|v| (v.key.clone(), v.seq, v.value.decode().unwrap())));
    });
    walked.unwrap();
    let expected = [("a", 3 << 16, "left"), ("b", 2 << 16, "right")];
    let expected = expected.map(|(key, seq, value)| (Bytes::from(key), seq, Bytes::from(value)));
    assert_eq!(found_values, expected);
}

#[test]
fn the_worked_example_of_a_remap_is_what_the_code_writes_and_reads() {
    let (vfs, input) = written_values();
    let whole = vfs.read_file(&input.path).unwrap();
    vfs.remove(&input.path).unwrap();
    let mut writer =
        ValueSegmentWriter::create(&vfs, input.path.clone(), input.identity, CHANGE_SET, GROUP_BYTES_MAX)
            .unwrap();
    let mut new_offsets = Vec::new();
    for (key, seq, value) in [("a", 3 << 16, "left"), ("b", 2 << 16, "right")] {
        let value = StoredValue::new(key.as_bytes(), Bytes::from(value), &Compression::default());
        new_offsets.push(writer.add(key.as_bytes(), seq, &value).unwrap().offset);
    }
    let moved = |from, to| RemapEntry { segment: 1, from, to };
    // The offsets in the segment from which GC moved both values. There, `b` came first.
    let moves = [moved(8_320, new_offsets[1]), moved(12_416, new_offsets[0])];
    writer.finish_moved(&moves).unwrap();
    let bytes = vfs.read_file(&input.path).unwrap();
    let (values, footer) = bytes.split_at(whole.len());
    assert_eq!(values, whole);
    assert!(example(3) == footer, "the hex block should be:\n{}", dump(footer));
    assert_eq!(read_moves(&(std::sync::Arc::new(vfs) as _), &input).unwrap(), moves);
}

/// Formats bytes like the hex blocks of the page. `*` stands for zeroes up to the end of a block.
fn dump(bytes: &[u8]) -> String {
    let block = |block: &[u8]| {
        let used = block.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let lines = block[..used]
            .chunks(16)
            .map(|line| line.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ") + "\n");
        lines.collect::<String>()
    };
    bytes.chunks(BLOCK).map(block).collect::<Vec<_>>().join("*\n")
}
