//! Tests of tables whose versions have extras.

use kv_vlog::{PartList, PartName, PartSource, Pointer, UploadId};

use crate::cursor::Cursor;
use crate::extras::{VersionExtras, VersionMetadata};
use crate::key::InternalValue;
use crate::parts::PartPointers;
use crate::table::block::{Block, BlockBuilder, BlockCursor};
use crate::table::format::{FOOTER_BYTES, FOOTER_CRC_AT, Footer};
use crate::table::testing::{TestDir, identity, inline, pointer};
use crate::table::{TableOptions, TableWriter};

/// Returns the extras of a value of 2 bytes, which has one part with this number.
fn joined(number: u32, metadata: VersionMetadata) -> VersionExtras {
    let parts = vec![PartName { number, seq: 1, bytes: 2 }];
    let list = PartList { source: PartSource::Upload, upload: UploadId([0; _]), parts };
    VersionExtras {
        parts: PartPointers::new(list, vec![Pointer { segment: 1, offset: 9, length: 9 }]),
        metadata,
    }
}

/// Catches: a table that an older program takes for damaged, or needlessly refuses; GC that reads all of each table
/// because it may have parts.
#[test]
fn only_metadata_and_numbered_parts_need_format_4() {
    let (none, time) = (VersionMetadata::default, || VersionMetadata::of_time(Some(5)));
    for (value, extras, flags_and_version) in [
        (inline(b"x"), none().into(), [0, 1]),
        (InternalValue::Tombstone, joined(1, time()), [0, 1]),
        (pointer(1, 0, 1), joined(0, none()), [0, 3]),
        (inline(b"x"), time().into(), [0, 4]),
        (inline(b"x"), VersionMetadata::new(None, "a".into()).into(), [0, 4]),
        (pointer(1, 0, 1), joined(1, none()), [2, 4]),
        (pointer(1, 0, 1), joined(0, time()), [2, 4]),
    ] {
        let dir = TestDir::new();
        let mut writer =
            TableWriter::create(&dir.vfs, dir.path(), &identity(1), &TableOptions::default()).unwrap();
        writer.add_with_extras(b"key", 7, &value, &extras).unwrap();
        let table = dir.open(&writer.finish().unwrap());
        let bytes = dir.bytes(1);
        let footer = &bytes[bytes.len() - FOOTER_BYTES..];
        assert_eq!(
            footer[FOOTER_CRC_AT - 8..FOOTER_CRC_AT],
            *flags_and_version.map(u32::to_le_bytes).as_flattened()
        );
        let mut cursor = table.cursor();
        cursor.seek_first().unwrap();
        let extras = if value == InternalValue::Tombstone { VersionExtras::default() } else { extras };
        assert_eq!((cursor.extras(), table.has_parts()), (&extras, extras.parts.is_some()));
        table.verify().unwrap();
        let with_gaps = Footer { has_gaps: true, ..Footer::decode(footer).unwrap() };
        assert_eq!(Footer::decode(&with_gaps.encode()), Ok(with_gaps));
    }
}

/// The example of `docs/dev/format/sst.md`.
#[test]
fn the_encoding_of_an_entry_with_metadata_is_fixed() {
    let mut block = BlockBuilder::default();
    block.add(b"k", 7, &inline(b"v"), &VersionMetadata::new(Some(1_800_000_000), "ab".into()), None);
    let entry = [0, 1, b'k', 0x19, 7, 0x00, 0xd2, 0x49, 0x6b, 2, b'a', b'b', 1, b'v'];
    assert_eq!(block.finish()[..entry.len()], entry);
}

#[test]
fn no_changed_byte_in_a_block_with_extras_causes_a_panic() {
    let mut builder = BlockBuilder::default();
    let all =
        [(Some(1), ""), (None, "a"), (Some(2), "bc")].map(|(at, text)| VersionMetadata::new(at, text.into()));
    for (key, metadata) in (0..).zip(&all) {
        let parts = joined(5, metadata.clone()).parts.unwrap().encode();
        builder.add(&[key], 2, &inline(b"x"), metadata, None);
        builder.add(&[key], 1, &pointer(1, 0, 1), metadata, Some(&parts));
    }
    let read = |bytes: Vec<u8>| {
        let mut cursor = BlockCursor::new(Block::parse(bytes.into()).ok()?);
        let mut found = Vec::new();
        _ = cursor.seek_before(&[1], 1);
        cursor.seek_first().ok()?;
        while cursor.valid() {
            found.push(cursor.extras().metadata.clone());
            cursor.next().ok()?;
        }
        Some(found)
    };
    let good = builder.finish().to_vec();
    assert_eq!(read(good.clone()), Some(all.iter().flat_map(|one| [one.clone(), one.clone()]).collect()));
    for (at, byte) in (0..good.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
        let mut changed = good.clone();
        changed[at] = byte;
        // The first kind byte: flags that no format defines, or a tombstone with metadata.
        let must_fail = at == 3 && (byte >= 128 || byte >= 8 && byte % 8 == 0);
        assert!(read(changed).is_none() || !must_fail, "{byte}");
    }
}
