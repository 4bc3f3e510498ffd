//! The choice of a disk, and the space of the set.

use std::path::Path;

use kv_lsm::cold::{DiskSetOptions, DiskState};
use kv_vfs::{BLOCK, Vfs};

use super::world::*;

/// Catches: a choice that fills the small disk first, so that fewer disks share the last writes; space that stays unused.
#[test]
fn disks_of_different_sizes_become_full_together() {
    const UNIT: u64 = 1 << 20;
    let machine = DiskMachine::new();
    machine.disks.iter().zip([1, 2, 4]).for_each(|(disk, size)| disk.set_space(size * UNIT));
    let set = machine.open();
    let percents = || {
        let spaces = set.disks().into_iter().map(|disk| disk.space.unwrap());
        Vec::from_iter(spaces.map(|space| 100 - 100 * space.available / space.total))
    };
    assert_eq!(set.space().total, 7 * UNIT);
    assert_eq!(
        set.free_for(UNIT + 1),
        set.space().available - set.disks()[0].space.unwrap().available - 2 * (UNIT + 1)
    );
    (0..367).for_each(|object| store(&set, object).unwrap());
    assert!(percents().iter().all(|percent| (38..=62).contains(percent)), "{:?}", percents());
    assert!((367..800).any(|object| store(&set, object).is_err()));
    assert!(percents().iter().all(|percent| *percent > 95), "{:?}", percents());
    assert_eq!(set.free_for(3 * BLOCK as u64), 0);
}

/// Catches: two uploads on one disk beside an idle one; a cancelled upload that keeps its space or its disk.
#[test]
fn running_uploads_use_different_disks() {
    let machine = DiskMachine::new();
    machine.disks[0].set_space(1 << 20);
    let set = machine.open();
    let space = set.space();
    for _ in 0..5 {
        let mut uploads = Vec::from_iter((0..3).map(|object| set.upload_of(&name(object), 1 << 16).unwrap()));
        let is_uploading = |disk: &kv_vfs::MemVfs| disk.files().iter().any(|file| file.extension().is_some());
        assert!(machine.disks.iter().all(is_uploading));
        assert_eq!(set.space().available, space.available - (3 << 16));
        uploads.push(set.upload_of(&name(3), 1).unwrap());
        // It lists the disk again, which must not delete the file of an upload.
        set.add(&path(0)).unwrap();
        assert_eq!(machine.temporary_files().len(), 4);
    }
    assert_eq!((set.space(), machine.temporary_files()), (space, Vec::new()));
}

/// Catches: space that counts twice; no warning of a directory whose disk is not mounted.
#[test]
fn shared_file_system_counts_once() {
    let machine = DiskMachine::new();
    let paths = Vec::from(["/mnt/d0/a", "/mnt/d0/b", "/values"].map(|path| Path::new(path).to_path_buf()));
    paths.iter().for_each(|path| machine.mounts.create_dir_all(path).unwrap());
    let set = machine.open_with(DiskSetOptions { paths, ..options() });
    assert_eq!(set.space().total, 2 * machine.root.space(Path::new("/")).unwrap().total);
    assert_eq!(set.disks()[0].note, None);
    assert_note(&set, 1, DiskState::InUse, "shares its file system with /mnt/d0/a");
    assert_note(&set, 2, DiskState::InUse, "shares its file system with the data directory");
}
