use super::*;

/// Catches: a restore that uses a damaged catalogue, or that writes outside of the new directory.
#[test]
fn a_changed_catalogue_is_refused() {
    let file =
        |name: &str| StoredFile { name: name.into(), bytes: 5, folder: "f".into(), parts: vec!["5f".into()] };
    let encode = |name: &str| {
        let pinned = kv_api::report!(PinnedBackup { revision: 70_000 });
        Catalogue::new("b".into(), 1, &pinned, vec![file(name)]).encode().unwrap()
    };
    let good = encode("00000012.seg");
    let read = Catalogue::decode(&good).unwrap();
    assert_eq!((read.revision, read.bytes(), read.encode().unwrap()), (70_000, 5, good.clone()));
    assert_eq!(read.objects().collect::<Vec<_>>(), ["files/f/0000-5f"]);
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(Catalogue::decode(&bad).is_err(), "byte {at}");
        assert!(Catalogue::decode(&good[..at]).is_err(), "cut at {at}");
    }
    for name in ["../00000012.seg", "/etc/passwd", "LOCK", "12.seg"] {
        assert!(Catalogue::decode(&encode(name)).unwrap_err().to_string().contains("invalid file"));
    }
    let newer = Catalogue { format: FORMAT_ENCRYPTED + 1, ..read }.encode().unwrap();
    assert!(Catalogue::decode(&newer).unwrap_err().to_string().contains("upgrade"));
}

/// Catches: a backup that lacks a group, and counts as whole; a new field in the catalogue of one cluster.
#[test]
fn catalogue_of_a_store_has_each_key_once() {
    let single = Catalogue::new("b".into(), 1, &PinnedBackup::default(), vec![]);
    assert!(String::from_utf8(single.encode().unwrap()).unwrap().contains("\"log_time\":0,\"files\":[]}\n"));
    let is_valid = |owned: &[&SpanSet]| {
        let group = |(group, keys): (_, &&SpanSet)| GroupBackup {
            group,
            keys: (*keys).clone(),
            catalogue: single.clone(),
        };
        let store = Catalogue::of_store((1..).zip(owned).map(group).collect());
        Catalogue::decode(&store.encode().unwrap()).ok() == Some(store)
    };
    let moved = SpanSet::from(KeySpan::prefix(b"\xfe"));
    let rest = moved.complement();
    assert!(is_valid(&[&rest, &moved, &SpanSet::default()]));
    assert!(!is_valid(&[&rest]) && !is_valid(&[&rest, &moved, &moved]) && !is_valid(&[]));
}

/// Checksum of each part in these tests.
const CHECKSUM: &str = "5f";

fn file(name: &str, bytes: u64, identity: u64) -> BackupFile {
    kv_api::report!(BackupFile { name: name.into(), bytes, identity })
}

fn store(parts: &[MissingPart]) -> StoredParts {
    let mut stored = StoredParts::default();
    for part in parts {
        stored.add(&object_name(&part.folder, part.number, CHECKSUM), part.bytes);
    }
    stored
}

fn catalogue(backup: &str, cluster_id: &str, files: Vec<StoredFile>) -> Catalogue {
    Catalogue { backup: backup.into(), cluster_id: cluster_id.into(), files, ..Catalogue::default() }
}

/// Catches: a backup that copies unchanged files again, or omits a new file with the name of an old one.
#[test]
fn only_parts_that_the_target_lacks_are_copied() {
    let files =
        [file("00000003.seg", 2 * PART_BYTES + 5, 7), file("00000004.sst", 9, 8), file("empty", 0, 1)];
    let all = missing(&files, &StoredParts::default());
    let sizes: Vec<_> = all.iter().map(|part| (part.number, part.offset, part.bytes)).collect();
    assert_eq!(sizes, [(0, 0, PART_BYTES), (1, PART_BYTES, PART_BYTES), (2, 2 * PART_BYTES, 5), (0, 0, 9)]);
    assert_eq!(missing(&files, &store(&all[..2])), all[2..]);
    assert_eq!(stored_files(&files, &store(&all[..3])), None);
    let stored = store(&all);
    assert_eq!(missing(&files, &stored), []);
    let listed = stored_files(&files, &stored).unwrap();
    assert_eq!(listed.iter().map(|file| file.parts.len()).collect::<Vec<_>>(), [3, 1, 0]);
    // A file with the same name and length, but another identity; and a part that is cut short.
    assert_eq!(missing(&[file("00000004.sst", 9, 9)], &stored).len(), 1);
    let mut cut = stored;
    cut.add(&object_name(&all[3].folder, all[3].number, CHECKSUM), all[3].bytes - 1);
    assert_eq!(missing(&files, &cut), all[3..]);
}

/// Catches: a prune that deletes a part of a kept backup, or of one that is being written, or files that
/// are no parts of backups.
#[test]
fn only_parts_that_no_backup_needs_are_deleted() {
    let files = [file("kept", 5, 1), file("old", 5, 2), file("copied now", 5, 3)];
    let parts = missing(&files, &StoredParts::default());
    let stored = stored_files(&files, &store(&parts)).unwrap();
    let objects: Vec<String> =
        parts.iter().map(|part| object_name(&part.folder, part.number, CHECKSUM)).collect();
    let kept = catalogue("1", "a", stored[..1].to_vec());
    let in_use = [folder(&files[2])].into();
    let unrelated = ["files/letter.txt", "files/photos/0001-5f", "files/old-5-0000000000000002/0000-5f/5f"];
    let all = objects.iter().cloned().chain(unrelated.map(str::to_owned)).collect();
    assert_eq!(unused_objects(all, &[&kept], &in_use), objects[1..2], "only the part of `old`");
}
