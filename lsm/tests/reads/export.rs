//! Files for a backup, and the restored copy.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Db, Environment, FilesExport, ScanRange};
use kv_tools::offline::{CheckReport, check};
use kv_tools::repair::make_independent;
use kv_vfs::{IoMode, ManualClock, MemVfs, SteppedExecutor, Vfs};

use super::world::{contents, fill, open, small};

const DATA: &str = "/data";
const COPY: &str = "/copy";

/// Copies all files in small parts, as a backup does.
fn copy(files: &FilesExport, vfs: &Arc<dyn Vfs>) {
    vfs.create_dir_all(Path::new(COPY)).unwrap();
    for file in files.files_after("", usize::MAX) {
        let copied = vfs.create(&Path::new(COPY).join(&file.name), IoMode::Buffered).unwrap();
        for offset in (0..file.bytes).step_by(1000) {
            let length = (file.bytes - offset).min(1000) as u32;
            copied.write_at(&files.read(&file.name, offset, length).unwrap(), offset).unwrap();
        }
        assert!(files.read(&file.name, file.bytes, 1).is_err());
    }
}

fn checked(vfs: &Arc<dyn Vfs>) -> CheckReport {
    let report = check(vfs, Path::new(COPY), &|_| {}).unwrap();
    assert_eq!(report.problems, []);
    report
}

/// Catches: a file that is deleted or recycled before the backup has read it; a wrong revision; a restored
/// directory that lacks the end of the log.
#[test]
fn exported_files_form_a_store_with_the_contents_at_the_export() {
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let db = open(&vfs, DATA).unwrap();
    let expected = fill(&db, 100);
    let files = db.store().export_files().unwrap();
    assert_eq!(files.obsolete_bytes(db.store()), 0);
    // Overwrites all keys, so that the exported files become obsolete.
    for (round, key) in (0..3u8).flat_map(|round| expected.keys().map(move |key| (round, key))) {
        db.put(key, vec![round; 3_000]).unwrap();
    }
    db.compact_range(&ScanRange::default()).unwrap();
    db.gc_run().unwrap();
    assert!(files.obsolete_bytes(db.store()) > 0);
    copy(&files, &vfs);
    let copied = checked(&vfs);
    assert_eq!(copied.applied.map(|at| at.index), files.last());
    let (environment, node_id) = (environment_at(&vfs, Duration::ZERO), 7);
    let restored = make_independent(&environment, Path::new(COPY), node_id).unwrap();
    let report = checked(&vfs);
    assert_eq!((restored.applied, report.applied), (copied.applied, copied.applied));
    assert_eq!(report.content_hash, copied.content_hash);
    assert_eq!(contents(&open(&vfs, COPY).unwrap()), expected);
}

/// Catches: a restored or repaired embedded store that uses revisions of its original again, or skips at each open.
#[test]
fn embedded_copies_continue_far_ahead() {
    let repair = |environment: &Environment| {
        let (from, into) = (Path::new(DATA), Path::new(COPY));
        kv_tools::repair::repair(environment, from, into, Default::default(), &|_| {}).unwrap();
    };
    for is_repaired in [false, true] {
        let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
        let environment = environment_at(&vfs, Duration::ZERO);
        let db = open(&vfs, DATA).unwrap();
        let kept = db.put("kept", "v").unwrap();
        if is_repaired {
            repair(&environment);
        } else {
            copy(&db.store().export_files().unwrap(), &vfs);
            make_independent(&environment, Path::new(COPY), 0).unwrap();
        }
        let lost = db.put("lost", "v").unwrap();
        let first = open(&vfs, COPY).unwrap().put("new", "v").unwrap();
        let copied = open(&vfs, COPY).unwrap();
        assert!((first - lost) >> 16 >= 1 << 29, "{first} follows {lost}");
        assert_eq!(copied.put("new", "w").unwrap(), first + (1 << 16));
        assert_eq!(copied.get("kept").unwrap().unwrap().revision, kept);
        assert_eq!(contents(&copied).into_keys().collect::<Vec<_>>(), ["kept", "new"]);
    }
}

/// Returns the environment of a process that starts at this time since 1970.
fn environment_at(vfs: &Arc<dyn Vfs>, time: Duration) -> Environment {
    let clock = Arc::new(ManualClock::default());
    clock.advance(time);
    Environment { vfs: vfs.clone(), executor: Arc::new(SteppedExecutor::new(clock.clone())), clock }
}

/// Catches: a restore in which the time since the backup does not count, because the store had never flushed, or had
/// flushed long after its last write.
#[test]
fn keys_of_a_backup_expire_on_time() {
    const BEGIN: Duration = Duration::from_secs(1_700_000_000);
    let hours = |count: u64| Duration::from_secs(count * 3_600);
    for is_flushed_late in [false, true] {
        for (restored_after, is_alive) in [(hours(9), true), (hours(11), false)] {
            let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
            let open_at =
                |dir: &str, time| Db::open_in(&environment_at(&vfs, BEGIN + time), Path::new(dir), small());
            let mut db = open_at(DATA, hours(0)).unwrap();
            db.put_with_ttl("session", "v", hours(10)).unwrap();
            if is_flushed_late {
                drop(db);
                db = open_at(DATA, hours(5)).unwrap();
                db.flush().unwrap();
            }
            copy(&db.store().export_files().unwrap(), &vfs);
            make_independent(&environment_at(&vfs, BEGIN + restored_after), Path::new(COPY), 0).unwrap();
            let found = open_at(COPY, restored_after).unwrap().get("session").unwrap();
            assert_eq!(found.is_some(), is_alive, "{is_flushed_late} {restored_after:?}");
        }
    }
}

/// Catches: expired keys that return in a repair, because the file `CLOCK` is lost.
#[test]
fn keys_of_a_repaired_directory_expire_on_time() {
    let day = |number: u64| Duration::from_secs(1_700_000_000 + number * 86_400);
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let db = Db::open_in(&environment_at(&vfs, day(0)), Path::new(DATA), small()).unwrap();
    db.put_with_ttl("session", "v", Duration::from_secs(3_600)).unwrap();
    db.close().unwrap();
    vfs.remove(&Path::new(DATA).join("CLOCK")).unwrap();
    let later = environment_at(&vfs, day(1));
    kv_tools::repair::repair(&later, Path::new(DATA), Path::new(COPY), Default::default(), &|_| {}).unwrap();
    assert!(!Db::open_in(&later, Path::new(COPY), small()).unwrap().contains_key("session").unwrap());
}

/// Catches: an empty read that opens any path. If that is a pipe, the call never returns.
#[test]
fn only_exported_files_are_opened() {
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let db = open(&vfs, DATA).unwrap();
    vfs.create(Path::new("/other"), IoMode::Buffered).unwrap();
    let read = db.store().export_files().unwrap().read("/other", 0, 0);
    assert!(matches!(read, Err(kv_lsm::StoreError::Invalid(_))), "{read:?}");
}

/// Catches: a backup that copies unchanged files again.
#[test]
fn unchanged_files_keep_their_identity() {
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let db = open(&vfs, DATA).unwrap();
    fill(&db, 100);
    // Returns the tables, and all segments except the newest, which is still open. Only the names of tables
    // and segments begin with a digit.
    let complete = || {
        let files = db.store().export_files().unwrap().files_after("", usize::MAX);
        let open =
            files.iter().filter(|file| file.name.ends_with(".seg")).map(|file| file.name.clone()).max();
        files
            .into_iter()
            .filter(|file| file.name.starts_with('0') && Some(&file.name) != open.as_ref())
            .collect::<Vec<_>>()
    };
    let before = complete();
    db.put(b"another", "value").unwrap();
    let after = complete();
    assert!(before.len() > 2 && before.iter().all(|file| after.contains(file)), "{before:?} {after:?}");
}
