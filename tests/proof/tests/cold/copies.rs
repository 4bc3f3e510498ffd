//! Other forms of a directory with cold files: backups, copies, clones, repairs, and the way back.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::cold::{self, ColdDecision, ColdOptions, Stub, home_name};
use kv_lsm::raw::ColdRestore;
use kv_lsm::{Options, StoreError};
use kv_manifest::{Edit, Manifest, dump_manifest, names};
use kv_proof::cold::ColdNode;
use kv_proof::cold::ColdStep::{
    Checkpoint, Copy, Put, Read, Recall, Restart, Settle, Thin, ToggleReader, Wait,
};
use kv_proof::world::{dir, shared};
use kv_tools::offline::{check, check_with_objects, cold_report};
use kv_tools::repair::make_independent;
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::{ManualClock, MemVfs, ObjectService, Objects, Patience, Survival, Vfs};

use super::{FILL, cold_node, empty_node};

/// Returns true if neither the manifest nor a file name tells of a cold file.
fn has_no_trace_of_cold_files(disk: &MemVfs) -> bool {
    let sets = dump_manifest(disk, dir()).unwrap().change_sets;
    let mut edits = sets.iter().flat_map(|set| &set.change_set.edits);
    !edits.any(|edit| matches!(edit, Edit::ColdObject { .. } | Edit::ColdClaim(_)))
        && disk
            .list(dir())
            .unwrap()
            .iter()
            .all(|file| !file.name.ends_with(".cold") && !file.name.ends_with(".warm"))
}

#[test]
fn nothing_is_written_before_the_first_move() {
    let (disk, mut node) = empty_node(|options| options.cold.age_min = Duration::MAX);
    node.run(&[FILL, Settle, Wait, Checkpoint, Restart, Wait]);
    node.store.recall_all().unwrap();
    assert!(has_no_trace_of_cold_files(&disk) && node.process.objects().names().is_empty());
}

#[test]
fn recall_of_all_files_and_a_rewrite_leave_no_trace() {
    let (disk, mut node) = cold_node();
    let objects = node.process.objects();
    assert!(!has_no_trace_of_cold_files(&disk));
    node.run(&[Wait, Read, ToggleReader, Put { keys: 0..6, seed: 2 }, Settle]);
    assert!(node.store.recall_all().unwrap_err().to_string().contains("still uses"));
    node.run(&[ToggleReader]);
    assert_eq!(node.store.recall_all().unwrap().kept_objects, 0);
    node.run(&[FILL, Settle, Wait, Read]);
    assert!(objects.names().is_empty() && node.store.cold_status().is_paused);
    node.store.close().unwrap();
    Manifest::open(shared(&disk), Arc::new(ManualClock::default()), dir()).unwrap().rewrite().unwrap();
    assert!(has_no_trace_of_cold_files(&disk));
}

#[test]
fn a_recall_of_all_files_leaves_the_objects_of_a_checkpoint() {
    let (_, mut node) = cold_node();
    node.run(&[Checkpoint]);
    let recalled = node.store.recall_all().unwrap();
    assert!(recalled.files >= 3 && recalled.kept_objects == recalled.files);
    assert!(cold::delete_home(&node.process.objects(), 0).unwrap_err().to_string().contains("hold"));
    node.check_nothing_is_lost_or_left();
}

/// Catches: a recalled file that moves again at once; a deletion before the end of the delay.
#[test]
fn a_recalled_file_stays_and_its_object_waits_for_the_delay() {
    let (_, mut node) = cold_node();
    let (objects, name, file) = (node.process.objects(), node.used_objects().remove(0), node.cold_files()[0]);
    node.run(&[Recall]);
    assert!(matches!(node.store.recall(&[file]), Err(StoreError::Invalid(_))));
    node.process.skip(node.store.options().cold.deletion_delay - Duration::from_secs(1));
    node.store.tidy_cold().unwrap();
    assert!(objects.names().contains(&name));
    node.process.skip(Duration::from_secs(1));
    node.store.tidy_cold().unwrap();
    assert!(!objects.names().contains(&name));
    assert!(
        node.store
            .cold_report()
            .unwrap()
            .iter()
            .any(|v| v.file == file && v.decision == ColdDecision::Recalled)
    );
}

/// Both have the same home, as after a clone of the whole machine.
#[test]
fn clones_notice_each_other_and_delete_nothing() {
    let (disk, mut original) = cold_node();
    original.run(&[Wait]);
    let (process, objects) = (original.process.clone(), original.process.objects());
    let model = process.known().clone();
    let clone_disk = shared(&disk.crash_clone(&Survival::Everything));
    let mut clone = ColdNode::open_with(&clone_disk, &process, |options| options.cold.seed = 2).unwrap();
    clone.run(&[Put { keys: 0..12, seed: 2 }, Settle]);
    process.advance(3 * clone.store.options().cold.deletion_delay);
    clone.run(&[Read]);
    for status in [original.store.cold_status(), clone.store.cold_status()] {
        assert!(status.released_objects >= 3 && status.foreign_claims.len() == 1, "{status:?}");
        assert_eq!(status.counters.deleted_objects, 0);
    }
    clone.store.stop();
    *process.known() = model;
    cold::release_claim(&objects, 0, original.store.cold_status().foreign_claims[0]).unwrap();
    original.check_nothing_is_lost_or_left();
}

/// Catches: the rest of a killed upload that stays in a directory for ever. Only a deletion of its object removes it.
#[test]
fn the_object_of_a_killed_move_is_deleted_although_no_listing_shows_it() {
    let (disk, node) = cold_node();
    node.store.close().unwrap();
    let mut manifest = Manifest::open(shared(&disk), Arc::new(ManualClock::default()), dir()).unwrap();
    let reserved = Edit::ColdObject { object: 7, state: kv_manifest::ColdObjectState::Reserved };
    manifest.append("cold reserve", vec![reserved]).unwrap();
    drop(manifest);
    let mut node = ColdNode::open(&shared(&disk), &node.process).unwrap();
    node.run(&[Wait, Wait]);
    node.process.advance(2 * node.store.options().cold.deletion_delay);
    assert_eq!(node.store.cold_status().counters.deleted_objects, 1);
}

#[test]
fn a_copy_does_not_start_without_its_objects() {
    let (_, mut node) = cold_node();
    let (objects, name) = (node.process.objects(), node.used_objects().remove(1));
    objects.set_service(ObjectService::Down);
    assert!(node.step(&Copy).unwrap_err().object_error().is_some());
    objects.set_service(ObjectService::Up);
    objects.lose(&name);
    let error = node.step(&Restart).unwrap_err();
    assert!(error.is_damage() && error.to_string().contains(&name), "{error}");
    assert_eq!(cold::holds(&objects, 0).unwrap(), []);
}

#[test]
fn a_damaged_hold_prevents_all_deletions() {
    let (_, mut node) = cold_node();
    let objects = node.process.objects();
    node.run(&[Checkpoint, Put { keys: 0..12, seed: 2 }, Settle]);
    let hold = cold::holds(&objects, 0).unwrap().remove(0);
    objects.damage(&format!("{}/holds/{}", home_name(0), hold.name), 60);
    node.run(&[Wait, Wait]);
    let status = node.store.cold_status();
    assert!(
        status.counters.deleted_objects == 0
            && status.failure.unwrap().error.cause.contains("hold is damaged")
    );
}

/// Catches: a backup with stubs or edits of cold files; a file that the next backup copies again after its move.
#[test]
fn a_backup_has_ordinary_files_and_can_be_restored_to_a_small_disk() {
    let (_, mut node) = empty_node(|options| options.gc.automatic = false);
    node.restart(|options| options.cold.age_min = Duration::MAX).unwrap();
    node.run(&[Put { keys: 0..60, seed: 1 }, Settle]);
    let segments = |node: &ColdNode| {
        let files = node.store.export_files().unwrap().files_after("", usize::MAX).into_iter();
        files.filter(|file| file.name.ends_with(".seg")).take(10).collect::<Vec<_>>()
    };
    let before = segments(&node);
    node.run(&[Restart, Settle]);
    assert!(node.cold_files().len() >= 10 && segments(&node) == before);
    let files = node.export().unwrap();
    node.store.stop();

    let (whole, small) = (MemVfs::new(), MemVfs::new());
    [&whole, &small].into_iter().for_each(|disk| disk.create_dir_all(dir()).unwrap());
    files.iter().for_each(|(name, bytes)| whole.write_file(&dir().join(name), bytes).unwrap());
    assert!(has_no_trace_of_cold_files(&whole));
    assert_eq!(check(&shared(&whole), dir(), &|_| {}).unwrap().problems, []);

    small.set_space(files.values().map(|bytes| bytes.len() as u64).sum::<u64>() * 2 / 3);
    let environment = node.process.environment(&shared(&small));
    let (manifest, data): (Vec<_>, Vec<_>) = files.iter().partition(|(name, _)| name.starts_with(['C', 'M']));
    manifest.iter().for_each(|(name, bytes)| small.write_file(&dir().join(name), bytes).unwrap());
    node.process.known().home = 5;
    let options = ColdOptions { home: 5, ..node.process.options().cold };
    let restore = ColdRestore::open(&environment, dir(), options).unwrap();
    for (name, bytes) in data {
        small.write_file(&dir().join(name), bytes).unwrap();
        restore.add(name).unwrap();
    }
    drop(restore);
    small.set_space(1 << 40);
    make_independent(&environment, dir(), 1).unwrap();
    ColdNode::open(&shared(&small), &node.process).unwrap().check_nothing_is_lost_or_left();
}

#[test]
fn a_check_reads_objects_only_on_request() {
    let (disk, mut node) = cold_node();
    node.run(&[Thin(0..6), Settle]);
    let (vfs, objects, name, file) =
        (shared(&disk), node.process.objects(), node.used_objects().remove(0), node.cold_files()[0]);
    node.store.close().unwrap();
    let check_all = || check_with_objects(&vfs, dir(), Some(Arc::new(objects.clone())), &|_| {});
    let requests = objects.requests();
    let stubs_only = check(&vfs, dir(), &|_| {}).unwrap();
    assert!(stubs_only.problems.is_empty() && stubs_only.content_hash.is_none() && stubs_only.keys == 8);
    assert!(stubs_only.notes.iter().any(|note| note.contains("skipped")));
    let report = cold_report(&vfs, dir(), &node.store.state(), &Options::default()).unwrap();
    assert!(report.iter().any(|verdict| verdict.object.as_ref() == Some(&name)));
    assert_eq!(objects.requests(), requests);
    let all = check_all().unwrap();
    assert!(
        all.problems.is_empty() && all.content_hash.is_some() && all.value_bytes == stubs_only.value_bytes
    );
    objects.set_service(ObjectService::Down);
    assert!(check_all().unwrap_err().object_error().is_some());
    objects.set_service(ObjectService::Up);
    objects.damage(&name, 5000);
    assert!(check_all().unwrap().problems[0].why.contains(&name));
    disk.corrupt(&dir().join(names::stub_name(file)), 8200, 1).unwrap();
    assert_eq!(check(&vfs, dir(), &|_| {}).unwrap().problems[0].file, names::stub_name(file));
}

/// Catches: a repair that lists all cold values as lost, because the object store is down or not configured.
#[test]
fn a_repair_loses_only_the_values_of_missing_objects() {
    let (disk, node) = cold_node();
    let (objects, name) = (node.process.objects(), node.used_objects().remove(0));
    node.store.close().unwrap();
    let environment = node.process.environment(&shared(&disk));
    let repair_into = |into: &str, cold: ColdOptions| {
        let options =
            RepairOptions { store: Options { cold, ..Options::default() }, ..RepairOptions::default() };
        repair(&environment, dir(), Path::new(into), options, &|_| {})
    };
    let cold = || ColdOptions { home: 9, ..node.process.options().cold };
    assert!(repair_into("/a", ColdOptions::default()).unwrap_err().to_string().contains("cold.url"));
    objects.set_service(ObjectService::Down);
    assert!(repair_into("/b", cold()).unwrap_err().object_error().is_some());
    assert!(!disk.exists(Path::new("/b")).unwrap());
    objects.set_service(ObjectService::Up);
    disk.remove(&dir().join(names::CURRENT)).unwrap();
    let whole = repair_into("/c", cold()).unwrap();
    assert!(whole.keys == 12 && whole.lost_keys.count == 0, "{whole:?}");
    objects.lose(&name);
    let part = repair_into("/d", cold()).unwrap();
    assert!(part.keys + part.lost_keys.count == 12 && (1..6).contains(&part.lost_keys.count), "{part:?}");
}

/// Catches: a repair that loses all values of an intact object. The first damaged byte is in the number of the object.
#[test]
fn a_repair_reads_the_object_of_a_damaged_or_missing_stub() {
    #[derive(Clone, Copy, Debug)]
    enum Damage {
        Flip(u64),
        Remove,
        Replace,
    }
    use Damage::{Flip, Remove, Replace};
    let with_manifest = [Flip(20), Flip(8200), Remove, Replace].map(|damage| (damage, true));
    for (damage, has_manifest) in
        with_manifest.into_iter().chain([(Flip(40), false), (Flip(4096 + 20), false)])
    {
        let (disk, mut node) = cold_node();
        node.run(&[Copy]);
        let (objects, files) = (node.process.objects(), node.cold_files());
        let (stub, header) = (names::stub_name(files[0]), Stub::read(&disk, dir(), files[0]).unwrap());
        // The home of the original is listed first.
        objects.put(&format!("{}/{:032x}", home_name(0), header.object), b"damaged").unwrap();
        node.store.close().unwrap();
        let environment = node.process.environment(&shared(&disk));
        let repair_into = |into: &str| {
            let cold = ColdOptions { home: 9, ..node.process.options().cold };
            let options =
                RepairOptions { store: Options { cold, ..Options::default() }, ..RepairOptions::default() };
            repair(&environment, dir(), Path::new(into), options, &|_| {})
        };
        let (intact, path) = (repair_into("/intact").unwrap(), dir().join(&stub));
        match damage {
            Flip(offset) => disk.corrupt(&path, offset, 1).unwrap(),
            Remove | Replace => disk.remove(&path).unwrap(),
        }
        if matches!(damage, Replace) {
            disk.hard_link(&dir().join(names::stub_name(files[1])), &path).unwrap();
        }
        if !has_manifest {
            for name in [dump_manifest(&disk, dir()).unwrap().file, names::CURRENT.into()] {
                disk.remove(&dir().join(name)).unwrap();
            }
        }
        let whole = repair_into("/whole").unwrap();
        assert!(
            whole.content_hash == intact.content_hash && whole.lost_keys.count == 0,
            "{damage:?}: {whole:?}"
        );
        assert!(whole.problems.iter().any(|problem| problem.file == stub), "{damage:?}: {whole:?}");
        // Without the stub, the checksums in the segment find wrong bytes.
        objects.damage(&header.object_name(), 5000);
        let part = repair_into("/part").unwrap();
        assert!(
            part.keys + part.lost_keys.count == 12 && part.problems.len() > whole.problems.len(),
            "{part:?}"
        );
        objects.set_service(ObjectService::Down);
        assert!(repair_into("/down").unwrap_err().object_error().is_some());
    }
}

/// Catches: a repair that demands an object store, because an outdated manifest still has cold files.
#[test]
fn a_repair_after_a_recall_needs_no_object_store() {
    let (disk, mut node) = cold_node();
    let segment = dir().join(names::segment_name(node.cold_files()[0]));
    let outdated = [dump_manifest(&disk, dir()).unwrap().file, names::CURRENT.into()]
        .map(|name| (disk.read_file(&dir().join(&name)).unwrap(), name));
    node.store.recall_all().unwrap();
    node.run(&[Put { keys: 0..12, seed: 2 }, Settle]);
    node.store.close().unwrap();
    assert!(!disk.exists(&segment).unwrap());
    disk.remove(&dir().join(dump_manifest(&disk, dir()).unwrap().file)).unwrap();
    for (contents, name) in outdated {
        kv_manifest::replace_file(&disk, dir(), &name, &contents).unwrap();
    }
    let environment = node.process.environment(&shared(&disk));
    let report = repair(&environment, dir(), Path::new("/new"), RepairOptions::default(), &|_| {}).unwrap();
    assert!(!report.by_manifest && report.keys == 12, "{report:?}");
}

/// Reads a stub by the table in `docs/dev/format/cold.md`.
#[test]
fn a_stub_has_the_documented_layout() {
    let (disk, node) = cold_node();
    let file = node.cold_files()[0];
    let (stub, bytes) = (
        Stub::read(&disk, dir(), file).unwrap(),
        disk.read_file(&dir().join(names::stub_name(file))).unwrap(),
    );
    let object = node.process.objects().get(&stub.object_name(), 0..u64::MAX, Patience::Client).unwrap();
    let number = |at: usize, len: usize| {
        bytes[at..at + len].iter().rfold(0u128, |sum, byte| sum << 8 | u128::from(*byte))
    };
    let crc = |bytes: &[u8]| u128::from(crc32fast::hash(bytes));
    assert_eq!((&bytes[..8], number(8, 4)), (&b"KVCOLDFL"[..], 1));
    assert_eq!(number(12, 4), crc(&[&bytes[..12], &bytes[16..4096]].concat()));
    assert_eq!(stub.object_name(), format!("{:016x}/{:032x}", number(64, 8), number(16, 16)));
    assert_eq!((number(32, 8), number(48, 16)), (object.len() as u128, xxhash_rust::xxh3::xxh3_128(&object)));
    assert_eq!((number(72, 4), number(76, 4)), (0, crc(&bytes[4096..])));
    let checksums = object.chunks(64 << 10).flat_map(|chunk| crc32fast::hash(chunk).to_le_bytes());
    let copies = object[..4096].iter().chain(&object[number(40, 8) as usize..]).copied();
    assert!(bytes[4096..].iter().copied().eq(copies.chain(checksums)));
}

/// Catches: a recall that fills the disk before it fails, and leaves the moves switched off.
#[test]
fn a_recall_that_does_not_fit_changes_nothing() {
    let (disk, node) = cold_node();
    let (files, bytes) = (node.cold_files(), node.store.cold_status().bytes);
    disk.set_space(node.store.disk_space().unwrap().reserve_bytes + bytes / 2);
    assert!(node.store.recall_all().unwrap_err().to_string().contains("the disk lacks"));
    assert!(node.cold_files() == files && !node.store.cold_status().is_paused);
}
