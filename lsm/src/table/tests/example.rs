//! Checks the examples of `docs/dev/format/sst.md`: this program writes and reads the same bytes.

use crate::cursor::Cursor;
use crate::key::InternalValue;
use crate::table::testing::{TestDir, Versions, collect, identity, inline, version};
use crate::table::{TableIdentity, TableOptions, TableReader, TableWriter};

/// Text of `docs/dev/format/sst.md`, to which the file beside this one is a link.
const PAGE: &str = include_str!("sst.md");

/// Returns the bytes of a hex dump of the page: the code block `hex` with this number, counted from 0.
fn dump(number: usize) -> Vec<u8> {
    let rest = PAGE.split("```hex\n").nth(number + 1).expect("no hex dump on the page");
    let (dump, _) = rest.split_once("```").unwrap();
    let digits = dump.lines().filter_map(|line| line.split_once("  ")).flat_map(|(_, bytes)| {
        bytes.split('|').next().unwrap().split_whitespace().map(|hex| u8::from_str_radix(hex, 16).unwrap())
    });
    digits.collect()
}

/// Formats bytes as on the page: 16 in a line.
fn print(bytes: &[u8]) -> String {
    let line = |(at, bytes): (usize, &[u8])| {
        let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let shown =
            |byte: &u8| if (0x20..0x7f).contains(byte) && *byte != b'|' { *byte as char } else { '.' };
        format!("{:04x}  {:47} |{}|\n", at * 16, hex.join(" "), bytes.iter().map(shown).collect::<String>())
    };
    bytes.chunks(16).enumerate().map(line).collect()
}

/// Returns the sequence number of an operation of a log entry.
fn seq(index: u64, op: u64) -> u64 {
    index << 16 | op
}

fn example() -> (TableIdentity, TableOptions, Versions) {
    let identity = TableIdentity { cluster_id: *b"example cluster!", ..identity(12) };
    let options = TableOptions { compression_level: None, ..TableOptions::default() };
    let pointer = |offset, length| {
        // The records of this example are 40 bytes longer than their values.
        let value_bytes = u64::from(length) - 40;
        InternalValue::Pointer(
            crate::key::ValuePointer { segment: 17, offset, length, value_bytes },
            kv_vlog::Expiry::NEVER,
        )
    };
    let versions = Versions::from([
        (version(b"apple", seq(6, 0)), InternalValue::Tombstone),
        (version(b"apple", seq(4, 0)), pointer(4096, 1064)),
        (version(b"apricot", seq(5, 0)), pointer(5160, 1064)),
        (version(b"banana", seq(5, 1)), inline(b"ripe")),
    ]);
    (identity, options, versions)
}

fn partitioned() -> (TableIdentity, TableOptions, Versions) {
    let (identity, options, _) = example();
    // Each version gets its own block, and each block its own partition.
    let options = TableOptions { block_bytes: 64, partition_bytes: 1, ..options };
    let versions = Versions::from([
        (version(b"cat", seq(7, 0)), inline(&[b'm'; 52])),
        (version(b"dog", seq(7, 1)), InternalValue::Tombstone),
    ]);
    (TableIdentity { table_id: 13, ..identity }, options, versions)
}

#[test]
fn the_writer_produces_the_examples() {
    for (number, (identity, options, versions)) in [example(), partitioned()].into_iter().enumerate() {
        let dir = TestDir::new();
        let mut writer = TableWriter::create(&dir.vfs, dir.path(), &identity, &options).unwrap();
        for (key, value) in &versions {
            writer.add(&key.key, key.seq, value).unwrap();
        }
        writer.finish().unwrap();
        let written = dir.bytes(identity.table_id);
        assert!(dump(number) == written, "docs/dev/format/sst.md should show\n{}", print(&written));
        assert!(PAGE.contains(&print(&written)), "the text beside the bytes differs\n{}", print(&written));
    }
}

#[test]
fn the_reader_accepts_the_examples() {
    for (number, (identity, _, versions)) in [example(), partitioned()].into_iter().enumerate() {
        let dir = TestDir::new();
        let bytes = dump(number);
        dir.put(identity.table_id, &bytes);
        let table = TableReader::open(&dir.vfs, dir.path(), &identity, bytes.len() as u64).unwrap();
        table.verify().unwrap();
        let mut cursor = table.cursor();
        cursor.seek_first().unwrap();
        assert_eq!(collect(&mut cursor).unwrap(), versions.into_iter().collect::<Vec<_>>());
    }
}
