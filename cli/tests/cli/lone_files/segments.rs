//! Damages one segment in each place, and compares what is listed with what is intact.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use kv_fixture::rng::noise;
use kv_fixture::{CLOSED, COLLECTED, Fixture};
use kv_lsm::{Db, Durability, Options, WriteBatch};
use kv_manifest::{SegmentKind, names};
use kv_vfs::{BLOCK, MemVfs};
use kv_vlog::{GroupHeader, Op, OpValue, Record, SegmentDamage, SegmentHeader, SegmentInspector};

use super::{directory, files_in, flipped, position_of};

/// What the tools list of a file without a manifest.
#[derive(Debug, Default)]
struct Seen {
    /// Key and bytes of each put, by its offset.
    puts: BTreeMap<usize, (Bytes, Range<usize>)>,
    /// Bytes of each record, by its offset.
    records: BTreeMap<usize, Range<usize>>,
    /// Groups without their padding.
    groups: Vec<Range<usize>>,
    damage: Vec<SegmentDamage>,
}

fn seen(bytes: &[u8]) -> Seen {
    let disk = MemVfs::new();
    disk.write_file(Path::new("/sent"), bytes).unwrap();
    let mut inspector = SegmentInspector::open(&disk, Path::new("/sent"), None).unwrap();
    let mut seen = Seen::default();
    while let Some(group) = inspector.next_group().unwrap() {
        let start = group.offset as usize;
        seen.groups.extend(group.header.map(|header| start..start + header.used as usize));
        seen.damage.extend(group.damage);
        let mut add = |at: u32, key: &Bytes, stored: usize| {
            seen.puts.insert(at as usize, (key.clone(), at as usize..at as usize + 40 + key.len() + stored));
        };
        for (offset, length, record) in &group.records {
            seen.records.insert(*offset as usize, *offset as usize..(offset + length) as usize);
            match record {
                Record::Entry(entry, offsets) => {
                    for (op, at) in entry.payload.ops().iter().zip(offsets) {
                        if let Op::Put { key, value: OpValue::Full(value) } = op {
                            add(*at, key, value.stored_bytes());
                        }
                    }
                }
                Record::Values(values) => {
                    values.iter().for_each(|value| add(value.offset, &value.key, value.value.stored_bytes()));
                }
                _ => {}
            }
        }
    }
    seen
}

impl Seen {
    /// Asserts that `damaged` has nothing but these puts, and all of them whose bytes `is_lost` does not cover.
    #[track_caller]
    fn assert_has_rest(&self, damaged: &Seen, is_lost: impl Fn(&Range<usize>) -> bool, case: &str) {
        for (at, put) in &damaged.puts {
            assert_eq!(self.puts.get(at), Some(put), "{case}: invented");
        }
        for (at, (key, bytes)) in &self.puts {
            assert!(
                is_lost(bytes) || damaged.puts.contains_key(at),
                "{case}: {key:?} is missing: {:?}",
                damaged.damage
            );
        }
    }
}

fn overlap(a: &Range<usize>, b: &Range<usize>) -> bool {
    a.start < b.end && b.start < a.end
}

/// Writes three groups of three entries with two puts each.
fn write_groups(db: &Db, prefix: &str, value: impl Fn(u64) -> Vec<u8>) {
    for entry in 0..9u64 {
        let mut batch = WriteBatch::default();
        for n in [2 * entry, 2 * entry + 1] {
            batch.put(format!("{prefix}{n:02}").as_bytes(), value(n));
        }
        batch.durability(if entry % 3 == 2 { Durability::Sync } else { Durability::Batched });
        db.write(batch).unwrap();
    }
}

fn segment_with(prefix: &str, value: impl Fn(u64) -> Vec<u8>) -> Vec<u8> {
    let mut options = Options::default();
    options.compression.level = None;
    let dir = directory(options, |db| write_groups(db, prefix, value));
    fs::read(&files_in(dir.path(), "seg")[0]).unwrap()
}

/// Catches: a listing that ends at damage, skips the rest of a group, or does not report the damage.
#[test]
fn a_flipped_bit_costs_only_its_own_entry() {
    let bytes = segment_with("key", |n| noise(n + 1, 20));
    let whole = seen(&bytes);
    assert_eq!((whole.puts.len(), whole.damage.len()), (18, 0));
    assert!(whole.groups.iter().any(|group| whole.puts.range(group.clone()).count() == 6));
    for at in (0..160).chain(whole.groups.iter().cloned().flatten()) {
        let damaged = seen(&flipped(&bytes, at));
        let put = whole.puts.values().find(|(_, put)| put.contains(&at));
        // After a damaged checksum or length of an operation, nothing proves where the next one of its entry begins.
        let is_frame = put.is_some_and(|(_, put)| matches!(at - put.start, 0..4 | 8..16));
        let record = whole.records.values().find(|record| record.contains(&at)).filter(|_| is_frame);
        let lost = at..record.map_or(at + 1, |record| record.end);
        whole.assert_has_rest(&damaged, |put| overlap(put, &lost), &format!("flip at {at}"));
        assert!(!damaged.damage.is_empty(), "flip at {at}");
        if let Some((key, put)) = put {
            assert!(!damaged.puts.contains_key(&put.start), "flip at {at}");
            let is_in_value = at >= put.end - 20;
            assert_eq!(damaged.damage[0].key.as_ref(), is_in_value.then_some(key), "flip at {at}");
        }
    }
}

/// Catches: records of the group in which a file ends that are left out.
#[test]
fn a_cut_file_shows_all_before_its_end() {
    let bytes = segment_with("key", |n| noise(n + 1, 1500));
    let whole = seen(&bytes);
    for length in (0..bytes.len()).step_by(211) {
        let damaged = seen(&bytes[..length]);
        whole.assert_has_rest(&damaged, |put| put.end > length, &format!("cut at {length}"));
        let is_in_group = whole.groups.iter().any(|group| group.start < length && length < group.end);
        assert!(!is_in_group || !damaged.damage.is_empty(), "cut at {length}");
    }
}

/// Catches: a group that is lost with its header, although the footer says where its entries begin.
#[test]
fn entries_behind_a_lost_sector_are_listed() {
    let bytes = segment_with("key", |n| noise(n + 1, 1500));
    let whole = seen(&bytes);
    for lost in (0..whole.groups.last().unwrap().start).step_by(512).map(|at| at..at + 512) {
        let mut damaged = bytes.clone();
        damaged[lost.clone()].fill(0);
        let is_lost = |put: &Range<usize>| {
            whole.records.values().any(|record| overlap(record, put) && overlap(record, &lost))
        };
        whole.assert_has_rest(&seen(&damaged), is_lost, &format!("zeroes at {lost:?}"));
    }
}

/// Catches: the values of a whole group that are lost with one header, although the remap says where they begin.
#[test]
fn values_that_gc_has_moved_are_listed_behind_a_lost_sector() {
    let fixture = Fixture::make(COLLECTED, CLOSED);
    let bytes = fs::read(fixture.path().join(names::segment_name(fixture.segment(SegmentKind::Values).file)))
        .unwrap();
    let whole = seen(&bytes);
    assert!(whole.puts.len() > 10);
    for start in [BLOCK].into_iter().chain(whole.puts.keys().copied().step_by(7)) {
        let lost = start..start + 512;
        let mut damaged = bytes.clone();
        damaged[lost.clone()].fill(0);
        whole.assert_has_rest(&seen(&damaged), |put| overlap(put, &lost), &format!("zeroes at {lost:?}"));
    }
}

/// Catches: a search for records or groups that finds those of another store in a user's value.
#[test]
fn a_segment_inside_a_value_is_not_listed() {
    let inner = segment_with("forged", |n| noise(n + 1, 20));
    let outer = |shift: usize| {
        segment_with(
            "key",
            |n| if n == 0 { [&vec![1; shift][..], &inner].concat() } else { noise(n + 1, 20) },
        )
    };
    // The groups in the value begin at blocks of the file, and have the same segment, generation and epoch.
    let bytes = outer(BLOCK - position_of(&outer(0)[BLOCK..], b"KVSEGMNT") % BLOCK);
    assert_eq!(position_of(&bytes[BLOCK..], b"KVSEGMNT") % BLOCK, 0);
    let whole = seen(&bytes);
    let value_at = whole.puts.values().next().unwrap().1.start + 45;
    let footer_at = whole.groups.last().unwrap().start;
    let mut cases = Vec::from_iter((BLOCK..value_at).map(|at| flipped(&bytes, at)));
    for lost in [BLOCK..BLOCK + 512, 0..2 * BLOCK] {
        cases.push(bytes.clone());
        cases.last_mut().unwrap()[lost].fill(0);
    }
    for (n, damaged) in cases.iter().enumerate() {
        for end in [footer_at, bytes.len()] {
            let is_lost = |put: &Range<usize>| put.start < whole.groups[1].start;
            whole.assert_has_rest(&seen(&damaged[..end]), is_lost, &format!("case {n}, end {end}"));
        }
    }
}

/// Returns a segment as if it had been written into a recycled file.
fn in_second_generation(bytes: &[u8]) -> Vec<u8> {
    let mut header = SegmentHeader::decode(Path::new(""), &bytes[..BLOCK]).unwrap();
    header.identity.generation = 1;
    let (mut file, mut previous_crc) = SegmentHeader::encode(&header.identity, &header.log_state);
    file.extend_from_slice(&bytes[BLOCK..]);
    for group in seen(bytes).groups {
        let old = GroupHeader::decode(&bytes[group.start..]).unwrap();
        let (head, crc) = GroupHeader { generation: 1, previous_crc, ..old }.encode();
        file[group.start..][..head.len()].copy_from_slice(&head);
        previous_crc = crc;
    }
    file
}

/// Catches: records of the earlier use of a file after its end, or in place of a lost write.
#[test]
fn old_content_of_a_recycled_file_is_not_listed() {
    let dir = directory(Options::default(), |db| write_groups(db, "old", |n| noise(n + 1, 1500)));
    let db = Db::open_in(&kv_fixture::stepped().0, dir.path(), Options::default()).unwrap();
    write_groups(&db, "new", |n| noise(n + 1, 1500));
    db.close().unwrap();
    let files = files_in(dir.path(), "seg");
    let old = fs::read(&files[0]).unwrap();
    let new = in_second_generation(&fs::read(&files[1]).unwrap());
    let whole = seen(&new);
    assert!(whole.puts.keys().eq(seen(&old).puts.keys()), "both have their records at the same offsets");
    for at in (BLOCK..whole.groups.last().unwrap().start).step_by(BLOCK) {
        let lost_write = [&new[..at], &old[at..at + BLOCK], &new[at + BLOCK..]].concat();
        let is_lost = |put: &Range<usize>| {
            whole.records.values().any(|record| overlap(record, put) && overlap(record, &(at..at + BLOCK)))
        };
        whole.assert_has_rest(&seen(&lost_write), is_lost, &format!("lost write at {at}"));
        let unfinished = [&new[..at], &old[at..]].concat();
        for bytes in [flipped(&unfinished, 20), unfinished] {
            whole.assert_has_rest(&seen(&bytes), |put| put.end > at, &format!("end at {at}"));
        }
    }
    let footer_at = whole.groups.last().unwrap().start;
    assert!((footer_at..footer_at + 96).all(|at| !seen(&flipped(&new, at)).damage.is_empty()));
    let unused_after = [&new[..whole.groups[1].start], &old[whole.groups[1].start..]].concat();
    assert_eq!(seen(&unused_after).damage, []);
}
