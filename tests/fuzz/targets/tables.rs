//! Tables. Input: damage of the file; then pieces: the blocks without checksums, and the end of the footer.
#![no_main]

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_fuzz::{NO_DAMAGE, crc, damage, joined, pieces, u32_at, with_memory, write_seeds};
use kv_lsm::cursor::{BidirectionalCursor as _, Cursor};
use kv_lsm::key::{InternalValue, ValuePointer};
use kv_lsm::table::{GapCursor, TableIdentity, TableOptions, TableReader, TableWriter, fuzzing};
use kv_lsm::{TableError, TableMeta, VersionExtras, VersionMetadata};
use kv_vfs::{MemVfs, Vfs};
use kv_vlog::{Expiry, PartList, PartName, PartSource, Pointer, UploadId};

const DIR: &str = "/data";
const HEADER_BYTES: usize = 9;
const FOOTER_BYTES: usize = 112;
const ZSTD: u8 = 1;
/// Four times the longest compressed block.
const MEMORY_MAX: usize = 64 << 20;
/// A table may list 2^24 references, of 24 bytes each in a compaction. The target compacts only up to this number.
const COMPACTED_REFS_MAX: u64 = 1 << 16;

type Version = (Vec<u8>, Reverse<u64>, InternalValue, VersionExtras);

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory(MEMORY_MAX, || check(input));
});

fn identity(table_id: u64) -> TableIdentity {
    TableIdentity { table_id, ..TableIdentity::default() }
}

fn path(table_id: u64) -> PathBuf {
    Path::new(DIR).join(kv_manifest::names::table_name(table_id))
}

fn options(compression_level: Option<i32>, partition_bytes: usize) -> TableOptions {
    TableOptions { block_bytes: 200, compression_level, partition_bytes, ..TableOptions::default() }
}

/// Returns tables with each kind of version, and the tables with gaps that a compaction makes of damaged ones.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for options in [options(None, 1 << 10), options(None, 1), options(Some(1), 1 << 10)] {
        for versions in [2, 40] {
            let disk = MemVfs::new();
            let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
            vfs.create_dir_all(DIR.as_ref()).unwrap();
            let mut writer = TableWriter::create(&vfs, DIR.as_ref(), &identity(1), &options).unwrap();
            for n in 0..versions {
                let (value, extras) = version(n);
                writer
                    .add_with_extras(
                        format!("key{:02}", n / 2).as_bytes(),
                        99 - u64::from(n),
                        &value,
                        &extras,
                    )
                    .unwrap();
            }
            let meta = writer.finish().unwrap().to_meta(0);
            seeds.push(to_input(&disk.read_file(&path(1)).unwrap()));
            assert!(check(&seeds[seeds.len() - 1]).is_some(), "a seed is refused");
            disk.corrupt(&path(1), 10, 1).unwrap();
            let table = fuzzing::open(&vfs, DIR.as_ref(), &identity(1), &meta).unwrap();
            fuzzing::compact(&table, DIR.as_ref(), identity(2), &options).unwrap();
            seeds.push(to_input(&disk.read_file(&path(2)).unwrap()));
        }
    }
    seeds
}

fn version(n: u32) -> (InternalValue, VersionExtras) {
    let (segment, offset, expires) = (u64::from(n % 2), 4096 + n * 100, Expiry::from_stored(n % 3 * n));
    let pointer =
        InternalValue::Pointer(ValuePointer { segment, offset, length: 100, value_bytes: 18 }, expires);
    let names = [0, 1].map(|number| PartName { number, seq: 7, bytes: 9 });
    let list = PartList { source: PartSource::Upload, upload: UploadId([7; _]), parts: names.into() };
    let parts = fuzzing::parts(list, vec![Pointer { segment, offset, length: 9 }; 2]).filter(|_| n % 16 == 3);
    let metadata =
        if n % 5 == 4 { VersionMetadata::new(Some(n), "attributes".into()) } else { Default::default() };
    let value = match n % 8 {
        1 => InternalValue::Inline(Bytes::from_static(b"aaaaaaaaaaaaaaaaaaaaaaaa"), expires),
        5 => InternalValue::Tombstone,
        _ => pointer,
    };
    (value, VersionExtras { parts, metadata })
}

/// Returns the input of which [`encode`] makes this file.
fn to_input(file: &[u8]) -> Vec<u8> {
    let (blocks, footer) = file.split_at(file.len() - FOOTER_BYTES);
    let (mut pieces, mut at, mut data_blocks) = (Vec::new(), 0, 0);
    while at < blocks.len() {
        let (header, rest) = blocks[at..].split_at(HEADER_BYTES);
        let (kept, bytes) = match header[0] {
            ZSTD => (5, zstd::zstd_safe::find_frame_compressed_size(rest).unwrap()),
            _ => (1, u32_at(header, 1).unwrap()),
        };
        pieces.push([&header[..kept], &rest[..bytes]].concat());
        data_blocks += u8::from(Some(at) < u32_at(footer, 0));
        at += HEADER_BYTES + bytes;
    }
    pieces.push([&[data_blocks], &footer[48..52], &footer[92..100]].concat());
    [&NO_DAMAGE[..], &joined(&pieces)].concat()
}

/// Returns the file of `docs/dev/format/sst.md`. The last piece has the number of data blocks, then levels, flags and version.
fn encode(pieces: &[&[u8]]) -> Option<Vec<u8>> {
    let (last, blocks) = pieces.split_last()?;
    let (mut file, mut starts, last) = (Vec::new(), Vec::new(), last.first_chunk::<13>()?);
    for block in blocks {
        let (codec, rest) = block.split_at_checked(1)?;
        let stored_bytes = (rest.len() as u32).to_le_bytes();
        let (length, stored) =
            if codec == [ZSTD] { rest.split_at_checked(4)? } else { (&stored_bytes[..], rest) };
        let crc = crc(&[&1u64.to_le_bytes(), &(file.len() as u64).to_le_bytes(), codec, length, stored]);
        starts.push(file.len());
        file.extend([codec, length, &crc, stored].concat());
    }
    let (&[refs, properties, index], mut footer) = (starts.last_chunk()?, Vec::new());
    for section in [*starts.get(usize::from(last[0]))?, refs, properties, index, file.len()].windows(2) {
        footer.extend((section[0] as u64).to_le_bytes());
        footer.extend((section[1].checked_sub(section[0])? as u32).to_le_bytes());
    }
    footer.extend([&last[1..5], &[0; 32], &1u64.to_le_bytes(), &last[5..]].concat());
    Some([&file[..], &footer, &crc(&[&footer]), b"KVTABLE\n"].concat())
}

/// Returns `None` unless the table is intact.
fn check(input: &[u8]) -> Option<()> {
    let (harm, rest) = input.split_first_chunk()?;
    let (mut file, disk) = (encode(&pieces(rest))?, MemVfs::new());
    damage(&mut file, *harm);
    disk.write_file(&path(1), &file).unwrap();
    let vfs: Arc<dyn Vfs> = Arc::new(disk);
    let salvaged = fuzzing::salvage(&vfs, &path(1), 1).unwrap();
    let (bytes, largest) = (file.len() as u64, b"z".to_vec());
    let meta = TableMeta { id: 1, bytes, largest, seq_max: 99, entries: 40, ..TableMeta::default() };
    let table = fuzzing::open(&vfs, DIR.as_ref(), &identity(1), &meta).ok()?;

    let is_intact = table.verify().is_ok();
    let (mut cursor, mut gaps) = (table.cursor(), GapCursor::new(table.clone()));
    let forward = cursor.seek_first().and_then(|()| walk(&mut cursor, Cursor::next));
    let backward = cursor.seek_last().and_then(|()| walk(&mut cursor, |cursor| cursor.prev()));
    let readable = gaps.seek_first().and_then(|()| walk(&mut gaps, Cursor::next)).unwrap_or_default();
    for (key, Reverse(seq), value, _) in readable.iter().step_by(readable.len() / 8 + 1) {
        let found = table.get(key, *seq).ok().flatten();
        assert!(!is_intact || found == Some((*seq, value.clone())), "a get differs from the cursor");
        drop((table.get(key, u64::MAX), table.data_offset_range(key, Some(b"key1"))));
        drop((cursor.seek(key, *seq), cursor.seek_before(key, *seq)));
    }
    let refs = table.refs().unwrap_or_default().iter().map(|refs| refs.count).sum::<u64>();
    if refs <= COMPACTED_REFS_MAX
        && let Ok(Some(output)) = fuzzing::compact(&table, DIR.as_ref(), identity(2), &options(None, 20))
    {
        let output = TableReader::open(&vfs, DIR.as_ref(), &identity(2), output.bytes);
        assert!(!is_intact || output.unwrap().verify().is_ok(), "the output of a compaction is damaged");
    }
    is_intact.then(|| {
        let forward = forward.unwrap();
        assert!(forward.is_sorted_by(|a, b| (&a.0, a.1) < (&b.0, b.1)));
        assert!(backward.unwrap().iter().rev().eq(&forward), "the directions differ");
        assert_eq!((readable, salvaged), (forward.clone(), (forward.len(), 0)));
    })
}

fn walk<C: Cursor>(
    cursor: &mut C,
    step: fn(&mut C) -> Result<(), TableError>,
) -> Result<Vec<Version>, TableError> {
    let mut versions = Vec::new();
    while cursor.valid() {
        versions.push((cursor.key().to_vec(), Reverse(cursor.seq()), cursor.slot(), cursor.extras().clone()));
        step(cursor)?;
    }
    Ok(versions)
}
