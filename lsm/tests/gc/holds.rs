//! A backup or a snapshot keeps its own files, and lets the store free all others.

use kv_lsm::gc::{FileDecision, IneligibleReason, Priority};
use kv_lsm::{FilesExport, PinOwner, ScanRange};
use kv_manifest::names;

use super::node::*;
use super::support::*;

/// Writes so many entries, which overwrite earlier ones, and lets GC see their garbage.
fn overwrite(node: &Node, entries: u64) {
    node.write_entries_to(node.last() + entries);
    node.store.compact_range(&ScanRange::default()).unwrap();
    flush_and_purge(node).unwrap();
}

fn read_all(backup: &FilesExport) -> Vec<bytes::Bytes> {
    let files = backup.files_after("", usize::MAX);
    files.iter().map(|file| backup.read(&file.name, 0, file.bytes as u32).unwrap()).collect()
}

/// Catches: a backup that keeps each file that becomes obsolete during it; a held file that is recycled.
#[test]
fn a_backup_keeps_only_its_own_files() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    overwrite(&node, 200);
    let backup = node.store.export_files().unwrap();
    let (contents, (_, bytes)) = (read_all(&backup), backup.size());
    for _ in 0..10 {
        overwrite(&node, 200);
        collect_all(&node.store).unwrap();
    }
    let held = node.store.gc_report(Priority::Normal).unwrap().held;
    assert!(held.iter().all(|file| file.by == [(PinOwner::Export, 1)]), "{held:?}");
    let held_bytes: u64 = held.iter().map(|file| file.bytes).sum();
    assert!((1..=bytes).contains(&held_bytes), "{held_bytes} bytes are kept for a backup of {bytes}");
    assert!(read_all(&backup) == contents);
    drop(backup);
    assert_eq!(node.store.stats().unwrap().held_bytes, 0);
}

/// Catches: GC that copies a held file, which only takes space; a backup that keeps files after it has copied them.
#[test]
fn gc_leaves_held_files_alone_until_they_are_released() {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    overwrite(&node, 200);
    let backup = node.store.export_files().unwrap();
    let report = node.store.gc_report(Priority::Emergency).unwrap();
    let is_held = |(_, decision): &&(u64, _)| *decision == FileDecision::Obstacle(IneligibleReason::Claimed);
    let held: Vec<u64> = report.decision.verdicts.iter().filter(is_held).map(|(file, _)| *file).collect();
    assert!(held.len() > 1 && report.decision.plan.is_none(), "{report:?}");
    assert_eq!(report.footprint.collectable_bytes, 0);

    let (released, kept) = (held[0], held[1]);
    backup.release_before(&names::segment_name(kept));
    backup.read(&names::segment_name(released), 0, 1).unwrap();
    run_gc(&node.store).unwrap();
    assert!(!file_exists(&disk, released) && file_exists(&disk, kept));
    let refused = backup.read(&names::segment_name(released), 0, 1).unwrap_err();
    assert!(refused.to_string().contains("run the command again"), "{refused}");
}

/// Catches: a hold that misses the files which became obsolete between the export and the hold.
#[test]
fn a_snapshot_with_a_hold_stays_readable() {
    let (_disk, world) = memory();
    let node = world.open().unwrap();
    overwrite(&node, 200);
    let mut export = node.store.export();
    let expected = records(&export);
    overwrite(&node, 20);
    collect_all(&node.store).unwrap();
    export.hold_files().unwrap();
    let bytes = node.store.stats().map(|stats| stats.disk_bytes + stats.held_bytes).unwrap();
    for _ in 0..20 {
        overwrite(&node, 200);
        collect_all(&node.store).unwrap();
    }
    assert!(node.store.stats().unwrap().held_bytes <= bytes);
    assert!(records(&export) == expected);
}
