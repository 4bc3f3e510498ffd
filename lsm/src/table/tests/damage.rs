//! Tests with damaged tables. Damage must be detected and reported; it must never cause a wrong answer or a
//! panic.

use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{AlignedBuf, OpKind};
use proptest::prelude::*;

use crate::cursor::Cursor;
use crate::key::{InternalValue, compare};
use crate::table::block::{Block, BlockBuilder, BlockCursor, MalformedBlock};
use crate::table::format::{BLOCK_HEADER_BYTES, BlockHandle, FOOTER_BYTES, FOOTER_CRC_AT, Footer};
use crate::table::reader::EXTRA_REFS_MAX;
use crate::table::salvage::salvage;
use crate::table::stored_block::BlockEncoder;
use crate::table::testing::{
    TestDir, Versions, any_value, collect, example_versions, identity, inline, lookup, pointer, version,
};
use crate::table::{GapCursor, TableCaches, TableError, TableIdentity, TableOptions, TableReader};

/// Checks that every read returns either the right answer or an error.
fn check_answers(table: &Arc<TableReader>, versions: &Versions) {
    for key in versions.keys() {
        if let Ok(found) = table.get(&key.key, key.seq) {
            assert_eq!(found, lookup(versions, &key.key, key.seq));
        }
        if let Ok(found) = table.get(&[&key.key[..], b"?"].concat(), u64::MAX) {
            assert_eq!(found, None);
        }
    }
    let mut cursor = table.cursor();
    let mut expected = versions.iter();
    let mut stepped = cursor.seek_first();
    while stepped.is_ok() {
        let found = cursor.valid().then(|| (version(cursor.key(), cursor.seq()), cursor.slot()));
        assert_eq!(found, expected.next().map(|(key, value)| (key.clone(), value.clone())));
        if !cursor.valid() {
            break;
        }
        stepped = cursor.next();
    }
    assert!(stepped.is_ok() || !cursor.valid(), "a cursor has no position after an error");
}

/// Compression level at which zstd uses entropy coding, so that damage can hit more structures.
const COMPRESSED: Option<i32> = Some(1);

/// Lengths of an index partition that give many partitions, and only one.
const MANY_PARTITIONS: usize = 1;
const ONE_PARTITION: usize = 16 << 10;

fn small_blocks(compression_level: Option<i32>) -> TableOptions {
    TableOptions { block_bytes: 200, compression_level, ..Default::default() }
}

#[test]
fn any_flipped_byte_is_noticed() {
    for (level, partition_bytes) in
        [(None, MANY_PARTITIONS), (None, ONE_PARTITION), (COMPRESSED, ONE_PARTITION)]
    {
        let dir = TestDir::new();
        let options = TableOptions { partition_bytes, ..small_blocks(level) };
        let summary = dir.write(1, &options, &example_versions());
        let refs = dir.open(&summary).refs().unwrap();
        let good = dir.bytes(1);
        for at in 0..good.len() {
            for mask in [0x01, 0x80, 0xff] {
                let mut bad = good.clone();
                bad[at] ^= mask;
                dir.put(1, &bad);
                let Ok(table) = dir.try_open(1, summary.bytes) else { continue };
                check_answers(&table, &example_versions());
                if let Ok(found) = table.refs() {
                    assert_eq!(found, refs);
                }
                let error = table.verify().expect_err("verify must report the damage");
                let TableError::Corruption { offset, .. } = error else { panic!("{error}") };
                assert!(offset <= at as u64, "byte {at} is before the reported damage: {error}");
            }
        }
    }
}

/// Guards against a damaged index or filter that hides existing keys.
#[test]
fn damage_after_the_data_blocks_loses_no_key() {
    for partition_bytes in [MANY_PARTITIONS, ONE_PARTITION] {
        let dir = TestDir::new();
        let summary =
            dir.write(1, &TableOptions { partition_bytes, ..small_blocks(None) }, &example_versions());
        let table = dir.open(&summary);
        let (refs, data) = (table.refs().unwrap(), table.data_bytes() as usize);
        let good = dir.bytes(1);
        for at in (data..good.len()).step_by(3) {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            dir.put(1, &bad);
            let (block_bytes, files_max, level) = (0, 1, 1);
            let (caches, meta) = (TableCaches::new(block_bytes, files_max), summary.to_meta(level));
            let table = dir.try_open(1, summary.bytes).or_else(|error| {
                TableReader::open_by_data(&caches, &dir.vfs, dir.path(), &identity(1), &meta, error)
            });
            let table = table.unwrap();
            let mut cursor = table.cursor();
            cursor.seek_first().unwrap();
            assert!(collect(&mut cursor).unwrap().into_iter().eq(example_versions()), "byte {at}");
            for key in example_versions().keys() {
                assert_eq!(
                    table.get(&key.key, key.seq).unwrap(),
                    lookup(&example_versions(), &key.key, key.seq)
                );
            }
            assert!(table.refs().is_err() || table.refs().unwrap() == refs, "byte {at}");
            table.verify().expect_err("verify must report the damage");
        }
    }
}

#[test]
fn every_truncation_is_noticed() {
    let dir = TestDir::new();
    let summary = dir.write(1, &small_blocks(COMPRESSED), &example_versions());
    let good = dir.bytes(1);
    for len in 0..good.len() {
        dir.put(1, &good[..len]);
        assert!(matches!(dir.try_open(1, summary.bytes), Err(TableError::Corruption { .. })));
        assert!(matches!(dir.try_open(1, len as u64), Err(TableError::Corruption { .. })));
    }
    dir.put(1, &good);
    let error = dir.try_open(1, summary.bytes + 1).unwrap_err().to_string();
    assert!(error.contains("the manifest says"), "{error}");
    for more in [1, 100, 5000] {
        let longer = [&good[..], &vec![0; more]].concat();
        dir.put(1, &longer);
        assert!(matches!(dir.try_open(1, summary.bytes), Err(TableError::Corruption { .. })));
        assert!(matches!(dir.try_open(1, longer.len() as u64), Err(TableError::Corruption { .. })));
    }
}

/// Guards against a truncated table that looks complete because it is empty, or ends with an intact block.
#[test]
fn versions_that_a_truncation_removes_are_reported_as_lost() {
    for partition_bytes in [MANY_PARTITIONS, ONE_PARTITION] {
        let dir = TestDir::new();
        dir.write(1, &TableOptions { partition_bytes, ..small_blocks(None) }, &example_versions());
        let (good, path) = (dir.bytes(1), dir.path().join(kv_manifest::names::table_name(1)));
        for len in 0..=good.len() {
            dir.put(1, &good[..len]);
            let mut found = 0;
            let lost = salvage(&dir.vfs, &path, 1, &mut |_, _, _, _| {
                found += 1;
                Ok(())
            });
            let lost = lost.unwrap();
            assert!(
                found == example_versions().len() || !lost.is_empty(),
                "{found} versions in {len} bytes, and nothing lost"
            );
            assert!(len < good.len() || lost.is_empty(), "{lost:?}");
        }
    }
}

/// Guards against a compaction that treats versions as lost because the disk is unavailable for a short time.
#[test]
fn a_failed_read_does_not_become_a_gap() {
    let dir = TestDir::new();
    let table = dir.table(1, &small_blocks(None), &example_versions());
    fail_read(&dir, 1, Times::Forever);
    let mut cursor = GapCursor::new(table);
    assert!(matches!(cursor.seek_first(), Err(TableError::Io(_))));
    assert!(!cursor.valid());
}

#[test]
fn a_table_truncated_while_open_reports_damage_instead_of_missing_keys() {
    let dir = TestDir::new();
    let summary = dir.write(1, &small_blocks(None), &example_versions());
    let table = dir.open(&summary);
    dir.put(1, &dir.bytes(1)[..10]);
    assert!(matches!(table.get(b"key020", u64::MAX), Err(TableError::Corruption { .. })));
    assert!(matches!(table.verify(), Err(TableError::Corruption { .. })));
    // The filter is in memory, and shows that this key was never in the table.
    assert_eq!(table.get(b"not there", u64::MAX).unwrap(), None);
}

/// Makes the `nth` read from now on fail, once or together with all later ones.
fn fail_read(dir: &TestDir, nth: u64, times: Times) {
    let (op, path_contains) = (OpKind::Read, String::new());
    dir.faults.fail(Rule { op, path_contains, nth, times, error: Fault::Eio });
}

#[test]
fn a_read_succeeds_after_a_failed_one() {
    let dir = TestDir::new();
    let table = dir.table(1, &small_blocks(COMPRESSED), &example_versions());
    fail_read(&dir, 1, Times::Once);
    assert!(matches!(table.get(b"key020", u64::MAX), Err(TableError::Io(_))));
    assert!(table.get(b"key020", u64::MAX).unwrap().is_some());
}

/// Guards against a failed read that ends a scan early without an error, and against a failed read-ahead that
/// fails the scan although the block that it needs can be read.
#[test]
fn a_scan_reads_ahead_and_fails_only_if_it_needs_an_unreadable_block() {
    let dir = TestDir::new();
    let versions: Versions =
        (0..4000u32).map(|n| (version(format!("key{n:05}").as_bytes(), 1), inline(&[7; 50]))).collect();
    let table = dir.table(1, &small_blocks(None), &versions);
    let blocks = table.properties().blocks;
    let before = dir.faults.count(OpKind::Read);
    let walk = || {
        let mut cursor = table.cursor();
        let walked = cursor.seek_first().and_then(|()| collect(&mut cursor).map(|found| found.len()));
        assert!(!cursor.valid());
        walked
    };
    assert_eq!(walk().unwrap(), versions.len());
    let reads = dir.faults.count(OpKind::Read) - before;
    // The blocks have about 250 KB. The read-aheads grow from 8 to 64 KiB.
    assert!(blocks >= 1000 && (4..10).contains(&reads), "{reads} reads for {blocks} blocks");
    // The first read is that of a single block. The others are read-aheads: after a failed one, the cursor
    // reads the needed block alone.
    for nth in 1..=reads {
        fail_read(&dir, nth, Times::Once);
        match walk() {
            Ok(walked) => assert_eq!(walked, versions.len(), "read {nth}"),
            Err(error) => assert!(
                nth == 1 && matches!(error, TableError::Io(_)),
                "read {nth}, the block itself can be read: {error}"
            ),
        }
        fail_read(&dir, nth, Times::Forever);
        assert!(matches!(walk(), Err(TableError::Io(_))), "read {nth}");
        assert!(matches!(table.verify(), Err(TableError::Io(_))), "read {nth}");
        dir.faults.clear();
    }
    table.verify().unwrap();
}

#[test]
fn a_restart_point_comes_every_sixteen_entries() {
    for entries in [1, 15, 16, 17, 32, 33, 100u32] {
        let mut builder = BlockBuilder::default();
        for n in 0..entries {
            builder.add(
                format!("key{n:03}").as_bytes(),
                1,
                &InternalValue::Tombstone,
                &Default::default(),
                None,
            );
        }
        let length = builder.len();
        let bytes = builder.finish();
        assert_eq!(bytes.len(), length);
        assert_eq!(bytes.last_chunk::<4>().unwrap(), &entries.div_ceil(16).to_le_bytes());
        let bytes = Bytes::copy_from_slice(bytes);
        for n in 0..entries {
            let key = format!("key{n:03}");
            let mut cursor = BlockCursor::new(Block::parse(bytes.clone()).unwrap());
            cursor.seek(key.as_bytes(), 1).unwrap();
            assert_eq!(cursor.key(), key.as_bytes());
        }
    }
}

#[test]
fn blocks_that_swapped_places_are_noticed() {
    let dir = TestDir::new();
    let versions: Versions = (0..20u8).map(|n| (version(&[n], 1), inline(&[n; 60]))).collect();
    let summary = dir.write(1, &TableOptions { block_bytes: 64, ..small_blocks(None) }, &versions);
    let mut bytes = dir.bytes(1);
    // Both blocks have the same length, so the second one begins with the same header: codec 0, then the
    // uncompressed length.
    assert!(bytes[1] != 0, "the search needs a length whose first byte is not 0");
    let len = (1..200).find(|len| bytes[*len] == 0 && bytes[len + 1] == bytes[1]).unwrap();
    let (first, second) = bytes.split_at_mut(len);
    first.swap_with_slice(&mut second[..len]);
    dir.put(1, &bytes);
    let table = dir.open(&summary);
    assert!(table.get(&[0], 1).unwrap_err().to_string().contains("checksum"));
    assert!(table.get(&[1], 1).unwrap_err().to_string().contains("checksum"));
}

#[test]
fn foreign_misplaced_and_newer_tables_are_refused_with_the_reason() {
    let dir = TestDir::new();
    let summary = dir.write(1, &small_blocks(COMPRESSED), &example_versions());
    let open =
        |identity: TableIdentity| TableReader::open(&dir.vfs, dir.path(), &identity, summary.bytes).map(drop);
    let own = identity(1);
    for (identity, name) in [
        // The hexadecimal form of "clus", the beginning of the table's cluster id.
        (TableIdentity { cluster_id: [1; 16], ..own }, "cluster id is 636c7573"),
        (TableIdentity { incarnation: 4, ..own }, "incarnation is 3, expected 4"),
        (TableIdentity { group_id: 1, ..own }, "group id is 0, expected 1"),
    ] {
        let error = open(identity).unwrap_err();
        assert!(matches!(error, TableError::Foreign { .. }));
        assert!(error.to_string().contains(name), "{error}");
    }
    dir.put(2, &dir.bytes(1));
    let error = dir.try_open(2, summary.bytes).unwrap_err().to_string();
    assert!(error.contains("00000002.sst is foreign or misplaced: its table id is 1, expected 2"), "{error}");

    let mut newer = dir.bytes(1);
    let footer = newer.len() - FOOTER_BYTES;
    let version_at = footer + FOOTER_CRC_AT - 4;
    newer[version_at] = 7;
    let crc = crc32fast::hash(&newer[footer..footer + FOOTER_CRC_AT]);
    newer[footer + FOOTER_CRC_AT..][..4].copy_from_slice(&crc.to_le_bytes());
    dir.put(1, &newer);
    let error = open(own).unwrap_err();
    assert!(matches!(error, TableError::Newer { version: 7, known: 6, .. }), "{error}");

    assert!(matches!(dir.try_open(9, 1), Err(TableError::Io(_))));
    let any = TableReader::open_without_manifest(&dir.vfs, &dir.path().join("00000002.sst")).unwrap();
    assert_eq!(any.identity().table_id, 1);
    any.verify().unwrap();
}

#[test]
fn wrong_section_locations_with_a_valid_checksum_are_refused() {
    let dir = TestDir::new();
    let summary = dir.write(1, &small_blocks(None), &example_versions());
    let good = dir.bytes(1);
    let at = good.len() - FOOTER_BYTES;
    let footer = Footer::decode(&good[at..]).unwrap();
    let far = BlockHandle { offset: u64::MAX - 3, len: 3 };
    let overlap = BlockHandle { offset: 0, ..footer.filter };
    let short = BlockHandle { len: footer.index.len - 1, ..footer.index };
    for bad in [
        Footer { filter: far, ..footer },
        Footer { filter: overlap, ..footer },
        Footer { index: short, ..footer },
        Footer { refs: footer.properties, properties: footer.refs, ..footer },
        Footer { index: BlockHandle { offset: at as u64, len: u32::MAX }, ..footer },
    ] {
        dir.put(1, &[&good[..at], &bad.encode()].concat());
        assert!(matches!(dir.try_open(1, summary.bytes), Err(TableError::Corruption { .. })));
    }
}

/// Replaces the data block of a table by another one with valid checksums.
#[test]
fn verify_finds_what_checksums_do_not() {
    let dir = TestDir::new();
    let versions = Versions::from([(version(b"a", 4), pointer(1, 10, 5)), (version(b"c", 3), inline(b"x"))]);
    let summary = dir.write(1, &small_blocks(None), &versions);
    let good = dir.bytes(1);
    let replaced = |entries: &[(&[u8], u64, InternalValue)]| {
        let mut block = BlockBuilder::default();
        entries.iter().for_each(|(key, seq, value)| block.add(key, *seq, value, &Default::default(), None));
        let mut bytes = AlignedBuf::new();
        BlockEncoder::new(1, None).unwrap().encode(block.finish(), 0, &mut bytes).unwrap();
        let data_end = Footer::decode(&good[good.len() - FOOTER_BYTES..]).unwrap().filter.offset as usize;
        assert_eq!(bytes.len(), data_end, "choose entries of the same length");
        bytes.extend_from_slice(&good[data_end..]);
        dir.put(1, &bytes);
        dir.open(&summary).verify().map_err(|error| error.to_string())
    };
    let (p, x) = (pointer(1, 10, 5), inline(b"x"));
    replaced(&[(b"a", 4, p.clone()), (b"c", 3, x.clone())]).unwrap();
    for (entries, why) in [
        ([(&b"a"[..], 4, pointer(1, 11, 5)), (b"c", 3, x.clone())], "references"),
        ([(b"a", 4, pointer(1, 10, 6)), (b"c", 3, x.clone())], "references"),
        ([(b"a", 5, p.clone()), (b"c", 3, x.clone())], "properties"),
        ([(b"a", 4, p.clone()), (b"b", 3, x.clone())], "filter"),
        ([(b"a", 4, p.clone()), (b"d", 3, x.clone())], "index"),
        ([(b"c", 4, p.clone()), (b"a", 3, x.clone())], "out of order"),
    ] {
        let error = replaced(&entries).unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
    }
}

#[test]
fn keys_outside_the_bounds_in_the_properties_are_refused() {
    let dir = TestDir::new();
    let versions = Versions::from([(version(b"a", 4), InternalValue::Tombstone)]);
    let summary = dir.write(1, &small_blocks(None), &versions);
    let mut bytes = dir.bytes(1);
    let mut wrong = dir.open(&summary).properties().clone();
    wrong.smallest = b"Z".to_vec();
    wrong.largest = b"Z".to_vec();
    let at = Footer::decode(&bytes[bytes.len() - FOOTER_BYTES..]).unwrap().properties;
    let mut section = AlignedBuf::new();
    BlockEncoder::new(1, None).unwrap().encode(&wrong.encode(), at.offset, &mut section).unwrap();
    bytes[at.offset as usize..][..at.len as usize].copy_from_slice(&section);
    dir.put(1, &bytes);
    let mut cursor = dir.open(&summary).cursor();
    cursor.seek_first().unwrap();
    assert!(cursor.next().unwrap_err().to_string().contains("largest"));
}

/// Catches: a compaction past damage that panics, because its input is out of order.
#[test]
fn cursor_does_not_go_back_after_a_gap() {
    let dir = TestDir::new();
    let versions: Versions = (0..3u8).map(|n| (version(&[n], 1), inline(&[n; 60]))).collect();
    let summary = dir.write(1, &TableOptions { block_bytes: 64, ..small_blocks(None) }, &versions);
    // Each version has a block. The first one gets a key that is above all others.
    let (mut block, mut bytes) = (BlockBuilder::default(), AlignedBuf::new());
    block.add(&[9], 1, &inline(&[0; 60]), &Default::default(), None);
    BlockEncoder::new(1, None).unwrap().encode(block.finish(), 0, &mut bytes).unwrap();
    dir.put(1, &[&bytes[..], &dir.bytes(1)[bytes.len()..]].concat());
    let (mut cursor, mut found) = (GapCursor::new(dir.open(&summary)), Vec::new());
    cursor.seek_first().unwrap();
    while cursor.valid() {
        found.push((cursor.key()[0], cursor.gap().is_some()));
        cursor.next().unwrap();
    }
    assert_eq!(found, [(9, false), (9, true), (9, true)]);
}

/// Catches: a table of a few hundred bytes for which GC or a compaction allocates many GiB.
#[test]
fn references_are_accepted_up_to_their_limit() {
    let dir = TestDir::new();
    dir.write(1, &small_blocks(None), &Versions::from([(version(b"a", 4), pointer(1, 10, 5))]));
    let good = dir.bytes(1);
    let footer = Footer::decode(&good[good.len() - FOOTER_BYTES..]).unwrap();
    // With parts, a table may have more references than pointers.
    let with_refs = |count: u64| {
        let (mut refs, mut bytes) = (Vec::new(), AlignedBuf::new());
        // One segment, with one run.
        [1, 1, count, 5, 1, 10, 1, count]
            .into_iter()
            .for_each(|number| kv_vfs::varint::put(&mut refs, number));
        let content = |at: BlockHandle| &good[at.offset as usize..][BLOCK_HEADER_BYTES..at.len as usize];
        bytes.extend_from_slice(&good[..footer.refs.offset as usize]);
        let [refs, properties, index] =
            [&refs[..], content(footer.properties), content(footer.index)].map(|content| {
                BlockEncoder::new(1, None).unwrap().encode(content, bytes.len() as u64, &mut bytes).unwrap()
            });
        bytes.extend_from_slice(&Footer { refs, properties, index, has_parts: true, ..footer }.encode());
        dir.put(1, &bytes);
        dir.try_open(1, bytes.len() as u64).unwrap()
    };
    let missing = with_refs(3).missing_refs().unwrap();
    assert!(missing.iter().map(|pointer| pointer.offset).eq([11, 12]), "{missing:?}");
    let limit = EXTRA_REFS_MAX + with_refs(EXTRA_REFS_MAX).bytes();
    assert_eq!(with_refs(limit).refs().unwrap()[0].count, limit);
    let table = with_refs(limit + 1);
    assert!(matches!(table.refs(), Err(TableError::Corruption { .. })));
    assert_eq!(table.missing_refs().unwrap(), []);
    assert_eq!(table.refs_or_counted().unwrap()[0].count, 1);
}

/// Reads any bytes as a block. Returns the number of versions, or the damage. Panics if versions are out of
/// order.
fn walk(bytes: Bytes, seek: &[u8]) -> Result<usize, MalformedBlock> {
    let mut cursor = BlockCursor::new(Block::parse(bytes)?);
    let _ = cursor.seek(seek, 5);
    cursor.seek_first()?;
    let mut found = 0;
    let mut last: Option<(Vec<u8>, u64)> = None;
    while cursor.valid() {
        if let Some((key, seq)) = &last {
            assert!(compare((key, *seq), (cursor.key(), cursor.seq())).is_lt());
        }
        last = Some((cursor.key().to_vec(), cursor.seq()));
        found += 1;
        cursor.next()?;
    }
    Ok(found)
}

proptest! {
    #[test]
    fn random_bytes_as_a_block_never_panic(mut bytes: Vec<u8>, seek: Vec<u8>, restarts in 0u32..4) {
        let _ = walk(bytes.clone().into(), &seek);
        bytes.extend_from_slice(&vec![0; restarts as usize * 4]);
        bytes.extend_from_slice(&restarts.to_le_bytes());
        let _ = walk(bytes.into(), &seek);
    }

    #[test]
    fn a_damaged_block_never_panics(
        values in prop::collection::vec(any_value(), 1..40),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        seek: Vec<u8>,
    ) {
        let mut builder = BlockBuilder::default();
        for (n, value) in values.iter().enumerate() {
            builder.add(format!("key{n:03}").as_bytes(), 7, value, &Default::default(), None);
        }
        let mut bytes = builder.finish().to_vec();
        prop_assert_eq!(walk(bytes.clone().into(), &seek), Ok(values.len()));
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        let _ = walk(bytes.into(), &seek);
    }

    #[test]
    fn random_bytes_as_a_footer_never_panic(mut bytes in prop::collection::vec(any::<u8>(), FOOTER_BYTES)) {
        prop_assert!(Footer::decode(&bytes).is_err());
        bytes[FOOTER_CRC_AT + 4..].copy_from_slice(b"KVTABLE\n");
        let crc = crc32fast::hash(&bytes[..FOOTER_CRC_AT]);
        bytes[FOOTER_CRC_AT..FOOTER_CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
        if let Ok(footer) = Footer::decode(&bytes) {
            prop_assert_eq!(footer.encode(), bytes);
        }
    }
}
