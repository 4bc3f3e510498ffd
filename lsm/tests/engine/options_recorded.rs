//! A data directory records its level options. An open with other level options is refused,
//! unless `Options::accept_level_options` is set.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::path::Path;
use std::sync::Arc;

use kv_lsm::{Db, Environment, Options, StoreError};
use kv_manifest::{Identity, Manifest};
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::mem::Survival;
use kv_vfs::{MemVfs, SystemClock, ThreadExecutor, Vfs as _};

const DIR: &str = "/data";

fn environment(disk: &MemVfs) -> Environment {
    let clock = Arc::new(SystemClock::default());
    Environment { vfs: Arc::new(disk.clone()), clock, executor: Arc::new(ThreadExecutor) }
}

fn open(disk: &MemVfs, options: &Options) -> Result<Db, StoreError> {
    Db::open_in(&environment(disk), Path::new(DIR), options.clone())
}

fn recorded(disk: &MemVfs, dir: &str) -> String {
    let options = kv_manifest::dump_manifest(disk, Path::new(dir)).unwrap().identity.options;
    options.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

fn custom() -> Options {
    Options { base_bytes: 1 << 20, level_multiplier: 4, ..Options::default() }
}

/// Recorded options of [`custom`].
const CUSTOM: &str = "base_bytes=1048576 comparator=bytewise level_multiplier=4 levels=7";
/// Recorded options of [`Options::default`].
const DEFAULTS: &str = "base_bytes=268435456 comparator=bytewise level_multiplier=10 levels=7";

#[test]
fn other_level_options_are_refused_until_they_are_accepted() {
    let disk = MemVfs::new();
    let db = open(&disk, &custom()).unwrap();
    db.put(b"key", "value").unwrap();
    db.close().unwrap();
    assert_eq!(recorded(&disk, DIR), CUSTOM);

    let files = || disk.list(Path::new(DIR)).unwrap();
    let before = files();
    let why = open(&disk, &Options::default()).unwrap_err().to_string();
    assert!(why.contains("base_bytes = 1048576, and is opened with 268435456"), "{why}");
    assert_eq!((files(), recorded(&disk, DIR)), (before, CUSTOM.to_owned()), "nothing was changed");
    open(&disk, &custom()).unwrap().close().unwrap();

    let accepting = Options { accept_level_options: true, ..Options::default() };
    let db = open(&disk, &accepting).unwrap();
    assert_eq!(recorded(&disk, DIR), DEFAULTS);
    db.put(b"more", "value").unwrap();
    drop(db);
    // The new options are durable, so later opens need not accept them.
    let db = open(&disk.crash_clone(&Survival::Synced), &Options::default()).unwrap();
    assert_eq!(db.get(b"key").unwrap().unwrap().value, "value");
    assert_eq!(db.get(b"more").unwrap().unwrap().value, "value");
    db.close().unwrap();
    // The old options are refused now.
    open(&disk, &custom()).unwrap_err();
}

/// A crash at any operation of the open that accepts new level options leaves the old or the new options, and
/// all keys.
#[test]
fn a_crash_while_options_are_recorded_leaves_the_old_or_the_new_ones() {
    let disk = MemVfs::new();
    let db = open(&disk, &custom()).unwrap();
    db.put(b"key", "value").unwrap();
    drop(db);
    let accepting = Options { accept_level_options: true, ..Options::default() };
    let (mut old, mut new) = (0, 0);
    for stop in 1.. {
        let stopped = disk.crash_clone(&Survival::Everything);
        stopped.stop_after(stop);
        let finished = open(&stopped, &accepting).map(drop).is_ok() && !stopped.is_off();
        for survival in [Survival::Synced, Survival::Everything, Survival::Subset { seed: stop }] {
            let found = stopped.crash_clone(&survival);
            let options = match recorded(&found, DIR).as_str() {
                CUSTOM => {
                    old += 1;
                    custom()
                }
                DEFAULTS => {
                    new += 1;
                    Options::default()
                }
                other => panic!("{other}"),
            };
            let db = open(&found, &options).unwrap();
            assert_eq!(db.get(b"key").unwrap().unwrap().value, "value", "stopped at {stop}, {survival:?}");
        }
        if finished {
            break;
        }
    }
    assert!(old > 20 && new > 3, "{old} and {new}");
}

/// Catches: an open that refuses an old manifest, which records only the comparator, or accepts it with any
/// level options.
#[test]
fn a_directory_without_recorded_options_opens_with_the_defaults() {
    let disk = MemVfs::new();
    disk.create_dir_all(Path::new(DIR)).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let options = [("comparator".to_owned(), "bytewise".to_owned())].into();
    let identity = Identity { cluster_id: [1; 16], incarnation: 1, options, ..Identity::default() };
    let clock = Arc::new(SystemClock::default());
    drop(Manifest::create(Arc::new(disk.clone()), clock, Path::new(DIR), identity).unwrap());

    let why = open(&disk, &custom()).unwrap_err().to_string();
    assert!(why.contains("base_bytes = 268435456 (the default of releases that did not record it)"), "{why}");
    open(&disk, &Options::default()).unwrap().close().unwrap();
    assert_eq!(recorded(&disk, DIR), "comparator=bytewise");
    let accepting = Options { accept_level_options: true, ..custom() };
    open(&disk, &accepting).unwrap().close().unwrap();
    assert_eq!(recorded(&disk, DIR), CUSTOM);
}

#[test]
fn another_comparator_is_refused_by_open_check_and_repair() {
    let disk = MemVfs::new();
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let options = [("comparator".to_owned(), "reverse".to_owned())].into();
    let identity = Identity { cluster_id: [1; 16], incarnation: 1, options, ..Identity::default() };
    let (vfs, clock): (Arc<dyn kv_vfs::Vfs>, _) = (Arc::new(disk.clone()), Arc::new(SystemClock::default()));
    drop(Manifest::create(vfs.clone(), clock, Path::new(DIR), identity).unwrap());

    let accepting = Options { accept_level_options: true, ..Options::default() };
    let opened = open(&disk, &accepting).map(drop);
    let checked = kv_tools::offline::check(&vfs, Path::new(DIR), &|_| {}).map(drop);
    let into = Path::new("/new");
    let repaired =
        repair(&environment(&disk), Path::new(DIR), into, RepairOptions::default(), &|_| {}).map(drop);
    for refused in [opened, checked, repaired] {
        let why = refused.unwrap_err().to_string();
        assert!(why.contains("comparator = reverse, and this program knows bytewise only"), "{why}");
    }
    assert!(!disk.exists(into).unwrap());
}

#[test]
fn checkpoints_and_repairs_keep_the_level_options() {
    let disk = MemVfs::new();
    let db = open(&disk, &custom()).unwrap();
    db.put(b"key", "value").unwrap();
    db.checkpoint(Path::new("/copy")).unwrap();
    db.close().unwrap();
    repair(&environment(&disk), Path::new(DIR), Path::new("/new"), RepairOptions::default(), &|_| {})
        .unwrap();
    assert_eq!((recorded(&disk, "/copy"), recorded(&disk, "/new")), (CUSTOM.to_owned(), CUSTOM.to_owned()));
}
