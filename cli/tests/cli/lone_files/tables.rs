//! Damages one table in each place, and compares what is listed with what is intact.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use kv_fixture::rng::noise;
use kv_lsm::Options;
use kv_lsm::table::TableInspector;
use kv_vfs::MemVfs;

use super::{directory, files_in, flipped};

/// Opens a table whose name does not have its number.
fn opened(bytes: &[u8]) -> TableInspector {
    let disk = MemVfs::new();
    disk.write_file(Path::new("/sent"), bytes).unwrap();
    TableInspector::open(&disk, Path::new("/sent"), None).unwrap()
}

/// Returns each key with the offset of its block.
fn keys_of(table: &TableInspector) -> Vec<(u64, Bytes)> {
    table.versions(b"").map(|(block, (version, ..))| (block, version.key)).collect()
}

fn table(partition_bytes: usize) -> Vec<u8> {
    let dir = directory(Options { block_bytes: 256, partition_bytes, ..Options::default() }, |db| {
        for n in 0..60 {
            let value = if n < 30 { noise(n + 1, 20) } else { vec![7; 40] };
            db.put(format!("key{n:02}").as_bytes(), value).unwrap();
        }
    });
    fs::read(&files_in(dir.path(), "sst")[0]).unwrap()
}

/// Asserts that damage is reported, and that its intervals have all keys that are not listed.
#[track_caller]
fn assert_loss_is_marked(all: &[(u64, Bytes)], damaged: &TableInspector, case: &str) {
    assert!(!damaged.damage().is_empty(), "{case}");
    let found = keys_of(damaged);
    for (_, key) in all.iter().filter(|key| !found.contains(key)) {
        let mut losses = damaged.damage().iter().filter(|damage| damage.loses_versions);
        let is_marked = losses.any(|damage| {
            damage.from.as_ref().is_none_or(|from| from <= key)
                && damage.to.as_ref().is_none_or(|to| key <= to)
        });
        assert!(is_marked, "{case}: {key:?} is in no interval of {:?}", damaged.damage());
    }
}

/// Catches: intact blocks that are lost with an index, a footer, or the number in the name of the file.
#[test]
fn a_flipped_bit_costs_only_its_own_block() {
    for partition_bytes in [16 << 10, 30] {
        let bytes = table(partition_bytes);
        let all = keys_of(&opened(&bytes));
        assert!(all.len() == 60 && opened(&bytes).damage().is_empty());
        for at in 0..bytes.len() {
            let damaged = opened(&flipped(&bytes, at));
            let case = format!("flip at {at} of {}", bytes.len());
            assert_loss_is_marked(&all, &damaged, &case);
            let hit = damaged.damage().iter().find(|damage| damage.loses_versions);
            assert!(
                hit.is_none_or(|hit| (hit.offset..hit.offset + hit.bytes).contains(&(at as u64))),
                "{case}"
            );
            let rest = all.iter().filter(|(block, _)| hit.is_none_or(|hit| hit.offset != *block));
            assert!(keys_of(&damaged).iter().eq(rest), "{case}: {:?}", damaged.damage());
        }
    }
}

/// Catches: a cut table whose checksums cannot be verified, because its number is lost with its footer.
#[test]
fn a_cut_table_shows_all_blocks_before_its_end() {
    let bytes = table(16 << 10);
    let all = keys_of(&opened(&bytes));
    let mut blocks = Vec::from_iter(all.iter().map(|(block, _)| *block as usize));
    blocks.dedup();
    for length in 0..bytes.len() {
        let damaged = opened(&bytes[..length]);
        assert_loss_is_marked(&all, &damaged, &format!("cut at {length}"));
        let found = keys_of(&damaged);
        assert!(all.starts_with(&found), "cut at {length}");
        // Two whole blocks prove the number of the table.
        let whole_end = blocks[2..].iter().rfind(|end| **end <= length).copied().unwrap_or(0);
        assert!(
            found.len() >= all.iter().filter(|(block, _)| (*block as usize) < whole_end).count(),
            "cut at {length}"
        );
    }
}
