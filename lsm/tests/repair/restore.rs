//! Restores of backups, and starts of checkpoints, that have damage.

use std::path::{Path, PathBuf};

use kv_lsm::{Batch, Db, Durability, ScanRange};
use kv_tools::offline::unflushed_key;
use kv_tools::repair::{RestoreOptions, RestoreOutcome, make_independent, restore_copy};
use kv_vfs::{MemVfs, Vfs};

use super::histories::{DIR, environment, options};
use super::script::*;

const COPY: &str = "/copy";

/// Copies the files of a backup, and stops the node. Returns the position of the backup.
fn back_up(script: &Script) -> Option<u64> {
    let files = script.store.export_files().unwrap();
    script.disk.create_dir_all(Path::new(COPY)).unwrap();
    for file in files.files_after("", usize::MAX) {
        let bytes = files.read(&file.name, 0, file.bytes as u32).unwrap();
        script.disk.write_file(&Path::new(COPY).join(&file.name), &bytes).unwrap();
    }
    script.stop();
    files.last()
}

fn restore(disk: &MemVfs, last_entry: Option<u64>, listed_keys: Option<ScanRange>) -> RestoreOutcome {
    let (environment, _executor) = environment(disk);
    let settings =
        RestoreOptions { node_id: 1, last_entry, listed_keys, store: options(), ..RestoreOptions::default() };
    restore_copy(&environment, Path::new(COPY), settings).unwrap()
}

/// Returns a node whose table has a counter, and a backup in which this table is damaged.
fn with_damaged_table(has_addition: bool) -> (Script, Option<u64>) {
    let mut script = Script::new();
    script.done([put("counter", "123456789")]);
    let mut script = script.flush_and_purge();
    if has_addition {
        script.done([add("counter", 1)]);
    }
    script.done([put("later", "new")]);
    let last_entry = back_up(&script);
    flip_in(&script.disk, COPY, ".sst", b"123456789");
    (script, last_entry)
}

/// Catches: a restore that panics, or ends the log, at a committed entry that it cannot decide.
#[test]
fn entries_after_an_undecided_one_are_restored() {
    for has_catalogue in [true, false] {
        let (script, last_entry) = with_damaged_table(true);
        let outcome = restore(&script.disk, last_entry.filter(|_| has_catalogue), None);
        assert_eq!(outcome.restored.applied.map(|at| at.index), last_entry);
        let found = versions_in(&script.disk, COPY);
        let report = outcome.repair.unwrap();
        script.assert_right_or_reported(&report, &found);
        assert_eq!(doubtful(&report), ["counter"]);
        assert_eq!(found.into_keys().collect::<Vec<_>>(), ["later"]);
    }
    let (script, _) = with_damaged_table(true);
    assert!(make_independent(&environment(&script.disk).0, Path::new(COPY), 1).unwrap_err().is_damage());
}

/// Catches: a list of keys that ends at a damaged block; a repair of a whole backup that nothing needs.
#[test]
fn a_damaged_table_alone_is_repaired_only_if_its_keys_are_listed() {
    for (listed, is_repaired) in [(None, false), (Some("later"), false), (Some(""), true)] {
        let (script, last_entry) = with_damaged_table(false);
        let outcome = restore(&script.disk, last_entry, listed.map(ScanRange::prefix));
        assert_eq!(outcome.repair.is_some(), is_repaired, "{listed:?}");
    }
}

/// Catches: acknowledged writes that are called "not known to be committed", with an older version in their place.
#[test]
fn a_search_for_a_key_tells_that_its_committed_write_cannot_be_applied() {
    let (script, _) = with_damaged_table(true);
    let state = kv_manifest::dump_manifest(&script.disk, Path::new(COPY)).unwrap().state;
    let find = |key: &[u8]| unflushed_key(&environment(&script.disk).0.vfs, Path::new(COPY), &state, key);
    assert!(find(b"later").unwrap_err().is_damage());
    assert!(!find(b"other").unwrap().has_uncommitted_change);
}

/// Returns the newest segment of the copy, and the offsets of its last groups, the last one first. Each is one block.
fn last_groups(disk: &MemVfs, text: &str) -> (PathBuf, Vec<usize>) {
    let (path, first) = find_in(disk, COPY, ".seg", text.as_bytes());
    let end = disk.read_file(&path).unwrap().len();
    (path, (first / 4096 * 4096..end).step_by(4096).rev().collect())
}

/// Catches: damage in the last group of a backup that passes for a torn write, so that acknowledged writes are dropped
/// silently; damage in the log that keeps all other keys from being restored.
#[test]
fn damage_at_the_end_of_a_backup_loses_nothing_silently() {
    let mut script = Script::new();
    for key in ["first", "second", "third"] {
        script.done([put(key, "value")]);
    }
    let last_entry = back_up(&script);
    let (path, groups) = last_groups(&script.disk, "first");
    assert_eq!(groups.len(), 4);
    // The header of a group, and that of its record.
    for at in groups.iter().flat_map(|group| [group + 40, group + 100]) {
        let disk = script.disk.kill_clone();
        flip_at(&disk, &path, at);
        let report = restore(&disk, last_entry, None).repair.unwrap();
        let found = versions_in(&disk, COPY);
        script.assert_right_or_reported(&report, &found);
        // The last group has only the commit index. But for all that a repair knows, it may replace the entry before it.
        assert!(!report.is_complete(), "{at}: {report:?}");
        assert!(at < groups[0] || doubtful(&report) == ["third"], "{at}: {report:?}");
        assert_eq!(found.len(), if at > groups[0] { 3 } else { 2 }, "{at}: {report:?}");
    }
}

/// Catches: a checkpoint whose last writes vanish silently, because damage in their group passes for a torn write.
#[test]
fn damage_at_the_end_of_a_checkpoint_loses_nothing_silently() {
    let disk = MemVfs::new();
    let db = Db::open_in(&environment(&disk).0, DIR, options()).unwrap();
    db.commit(Batch::new().put("not synced", "value").durability(Durability::Batched)).unwrap();
    db.checkpoint(COPY).unwrap();
    let (path, groups) = last_groups(&disk, "not synced");
    for at in groups.iter().flat_map(|group| [group + 40, group + 100]) {
        let disk = disk.kill_clone();
        flip_at(&disk, &path, at);
        match Db::open_in(&environment(&disk).0, COPY, options()) {
            Ok(copy) => assert!(copy.contains_key("not synced").unwrap(), "{at}"),
            Err(error) => assert!(error.is_damage(), "{at}: {error}"),
        }
    }
}
