//! Tests of salvage: damaged value segments with a remap, and entries with a damaged value.

use std::path::PathBuf;

use bytes::Bytes;
use kv_vfs::{IoMode, MemVfs};

use super::*;
use crate::*;

/// Argument `durable` of [`findings`]: true if all groups are known to have been durable.
const DURABLE: bool = true;
const MAYBE_TORN: bool = false;

/// Segment of the file, and of the pointers to its values.
const OWN_SEGMENT: u64 = 1;
/// Segment of the older pointers to the same values, which the remap translates.
const OLD_SEGMENT: u64 = 9;

fn path() -> PathBuf {
    "/00000005.seg".into()
}

fn identity() -> SegmentIdentity {
    let (segment, file, generation, epoch) = (OWN_SEGMENT, 5, 0, 1);
    SegmentIdentity { cluster_id: [7; 16], incarnation: 1, group_id: 0, segment, file, generation, epoch }
}

/// Writes a value segment with a remap, and with one value in each group. Also returns keys and locations of
/// the values.
fn write_values() -> (MemVfs, SegmentSummary, Vec<(Bytes, Pointer)>) {
    write_values_as(identity())
}

fn write_values_as(identity: SegmentIdentity) -> (MemVfs, SegmentSummary, Vec<(Bytes, Pointer)>) {
    let vfs = MemVfs::new();
    let (change_set, group_bytes_max) = (1, 4096);
    let mut writer = ValueSegmentWriter::create(&vfs, path(), identity, change_set, group_bytes_max).unwrap();
    let values_at: Vec<(Bytes, Pointer)> = (0..4u8)
        .map(|n| {
            let key = Bytes::from(format!("key{n}"));
            let value = StoredValue::new(
                &key,
                Bytes::from(vec![n; 3000]),
                &Compression { level: None, ..Compression::default() },
            );
            let at = writer.add(&key, u64::from(n) << 16, &value).unwrap();
            (key, at)
        })
        .collect();
    // The older pointers have the offsets 10, 20, ...
    let moves: Vec<RemapEntry> = (1u32..)
        .zip(&values_at)
        .map(|(n, (_, at))| RemapEntry { segment: OLD_SEGMENT, from: n * 10, to: at.offset })
        .collect();
    let (summary, _) = writer.finish_moved(&moves).unwrap();
    (vfs, summary, values_at)
}

fn flip(vfs: &MemVfs, at: u64) {
    let file = vfs.open(&path(), IoMode::Buffered).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_at(&[byte[0] ^ 0x10], at).unwrap();
}

fn open(vfs: &MemVfs) -> SalvageFile {
    SalvageFile::open(vfs, &path()).unwrap()
}

/// Returns all findings in the file as short texts.
fn findings(vfs: &MemVfs, end: u64, durable: bool) -> Vec<String> {
    let mut findings = Vec::new();
    let each = &mut |found| {
        findings.push(match found {
            Salvaged::Values(values) => format!("{} values", values.len()),
            Salvaged::Damage { from, to, .. } => format!("damage {from}..{to}"),
            Salvaged::Torn { from, .. } => format!("torn {from}"),
            Salvaged::Committed(_) => return Ok(()),
            other => format!("{other:?}"),
        });
        Ok::<(), VlogError>(())
    };
    // Without effect: it is only for values in log entries, and this file has none.
    let separate_bytes_min = 0;
    open(vfs).salvage(end, durable, separate_bytes_min, each).unwrap();
    findings
}

/// Reads value number `n`, which is at `at`. If `segment` is [`OLD_SEGMENT`], reads it by its older pointer.
fn read(
    vfs: &MemVfs,
    summary: &SegmentSummary,
    segment: u64,
    n: usize,
    at: Pointer,
) -> Result<Bytes, String> {
    let mut values = SalvageReader::default();
    values.add(open(vfs), Some(summary.end));
    let offset = if segment == OLD_SEGMENT { n as u32 * 10 + 10 } else { at.offset };
    let from = Pointer { segment, offset, ..at };
    values
        .value(from, format!("key{n}").as_bytes(), (n as u64) << 16)
        .map_err(|error| error.to_string())
        .and_then(|value| value.decode())
}

#[test]
fn salvage_finds_everything_but_the_damaged_parts() {
    let (vfs, summary, values_at) = write_values();
    assert_eq!(findings(&vfs, summary.end, DURABLE), ["1 values"; 4]);
    let has_footer = true;
    assert_eq!(open(&vfs).values_end(), Some((summary.end, has_footer)));

    // The segment header is one block (4,096 bytes) long, and so is each group.
    let (second, third) = (u64::from(values_at[1].1.offset), u64::from(values_at[2].1.offset));
    assert_eq!(second / 4096, 2);
    // Damages the header of the second group, then the third value. The other values are still found, and so
    // is the location of the damaged value.
    flip(&vfs, 2 * 4096 + 20);
    assert_eq!(
        findings(&vfs, summary.end, DURABLE),
        ["1 values", "damage 8192..12288", "1 values", "1 values"]
    );
    flip(&vfs, third + 500);
    // The third group is reported twice: its value, whose location is still known, and the damage, which
    // begins after the group header of 96 bytes.
    let expected =
        ["1 values", "damage 8192..12288", "1 values", &format!("damage {}..16384", 12288 + 96), "1 values"];
    assert_eq!(findings(&vfs, summary.end, DURABLE), expected);
    for (n, (_, at)) in values_at.iter().enumerate() {
        let found = read(&vfs, &summary, OWN_SEGMENT, n, *at);
        assert_eq!(found.is_ok(), n != 2, "{n}: {found:?}");
        assert!(found.is_err() || found == Ok(Bytes::from(vec![n as u8; 3000])));
    }
}

/// Catches: a repair that takes the content of a value for entries of the log. A value may be a segment of another store, as in a
/// backup, and clients can guess all of a group header but its owner.
#[test]
fn a_group_of_another_store_is_not_salvaged() {
    let (other, ..) = write_values_as(SegmentIdentity { incarnation: 2, ..identity() });
    let foreign = other.read_all(&path(), 1 << 20).unwrap();
    for has_segment_header in [true, false] {
        let (vfs, summary, _) = write_values();
        // The first group has lost its header, and its second block looks like a group.
        flip(&vfs, 4096 + 20);
        vfs.open(&path(), IoMode::Buffered).unwrap().write_at(&foreign[8192..12288], 8192).unwrap();
        if !has_segment_header {
            flip(&vfs, 30);
        }
        assert_eq!(findings(&vfs, summary.end, DURABLE), ["damage 4096..12288", "1 values", "1 values"]);
    }
}

#[test]
fn damage_at_the_end_is_a_torn_write_unless_it_was_durable() {
    let (vfs, summary, _) = write_values();
    // Damages the header of the last group.
    flip(&vfs, 4 * 4096 + 20);
    assert_eq!(findings(&vfs, summary.end, MAYBE_TORN), ["1 values", "1 values", "1 values", "torn 16384"]);
    assert_eq!(
        findings(&vfs, summary.end, DURABLE),
        ["1 values", "1 values", "1 values", "damage 16384..20480"]
    );
}

#[test]
fn values_are_found_without_their_remap_and_without_a_header() {
    let (vfs, summary, values_at) = write_values();
    let finds_all = |vfs: &MemVfs| {
        values_at.iter().enumerate().all(|(n, (_, at))| read(vfs, &summary, OLD_SEGMENT, n, *at).is_ok())
    };
    assert!(finds_all(&vfs));
    // Damages the body of the remap, which begins after 128 bytes of headers. Now the values are found only
    // by their sequence numbers.
    flip(&vfs, summary.end + 150);
    let damage = SalvageReader::default().add(open(&vfs), Some(summary.end));
    assert!(damage.is_some());
    assert!(finds_all(&vfs));
    // Damages the segment header.
    flip(&vfs, 30);
    assert!(open(&vfs).header().is_err() && finds_all(&vfs));
    assert_eq!(open(&vfs).stamp(), Some(SegmentStamp { segment: OWN_SEGMENT, generation: 0, epoch: 1 }));
    // A wrong sequence number or key is refused.
    let mut values = SalvageReader::default();
    values.add(open(&vfs), Some(summary.end));
    assert!(values.value(values_at[0].1, b"key0", 1).is_err());
    assert!(values.value(values_at[0].1, b"key1", 0).is_err());
}

#[test]
fn an_entry_with_a_damaged_value_keeps_everything_else() {
    let (a, b) = (Bytes::from_static(b"a"), Bytes::from_static(b"b"));
    let put = |key: &Bytes| Op::Put {
        key: key.clone(),
        value: OpValue::Full(StoredValue::new(key, Bytes::from_static(b"value"), &Compression::default())),
    };
    let at = Position { term: 2, index: 7 };
    let session = Op::Session { id: b.clone(), number: 1, is_repeated: false };
    let others = [
        Op::Delete { key: b.clone() },
        Op::Add { key: b.clone(), summand: 1 },
        Op::Attributes { op: 300, attributes: b.clone() },
        Op::WriteTime { seconds: 70_000 },
        session,
    ];
    let entry = Entry { at, time: 0, payload: Payload::Ops([&[put(&a)][..], &others].concat()) };
    let mut bytes = kv_vfs::AlignedBuf::new();
    crate::format::record::put_entry(&mut bytes, &entry);
    // The key has 1 byte, and the value has 5.
    let value_at = crate::format::RECORD_HEADER_BYTES as usize + crate::format::OP_HEADER_BYTES as usize + 1;
    let (segment, start) = (3, 100);
    for damaged_at in 0..bytes.len() {
        let mut damaged = bytes[..].to_vec();
        damaged[damaged_at] ^= 1;
        let found = entry_without_values(&damaged.into(), segment, start, 1024);
        let in_value = (value_at..value_at + 5).contains(&damaged_at);
        assert_eq!(found.is_some(), in_value, "{damaged_at}");
        let Some(found) = found else { continue };
        assert_eq!((found.at, &found.payload.ops()[1..]), (entry.at, &others[..]));
        let Op::Put { value: OpValue::At { pointer, .. }, .. } = &found.payload.ops()[0] else {
            panic!("{found:?}")
        };
        // The offset is 100 + 32 for the record header. The length is 40 for the operation header,
        // and 1 + 5 for key and value.
        assert_eq!((pointer.segment, pointer.offset, pointer.length), (segment, 132, 46));
    }
}
