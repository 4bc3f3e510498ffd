//! Tests with a damaged, missing or wrong `CURRENT`, and with manifests of newer versions or other clusters.

use kv_vfs::{MemVfs, Vfs};

use super::make::*;
use crate::files::current_contents;
use crate::format::{CLUSTER_AT, FIRST_FRAME_AT, HEADER_CRC_AT, VERSION_AT};
use crate::names::{CURRENT, segment_name, table_name, temporary_name};
use crate::{Edit, ManifestError, dump_manifest};

/// Returns the error of `open`. `dump_manifest` must fail with the same one.
fn refusal(vfs: &MemVfs) -> ManifestError {
    let error = open(vfs).unwrap_err();
    assert_eq!(error.to_string(), dump_manifest(vfs, dir()).unwrap_err().to_string());
    error
}

#[test]
fn a_damaged_current_is_noticed() {
    let vfs = empty();
    drop(create(&vfs));
    let path = dir().join(CURRENT);
    let bytes = bytes_of(&vfs, &path);
    // The first manifest has the number 1.
    assert_eq!(bytes, current_contents(1).as_bytes());
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let error = refusal(&with_contents(&vfs, &path, &flipped));
        assert!(
            matches!(&error, ManifestError::Corruption { file, .. } if *file == path),
            "bit {bit}: {error}"
        );
    }
    for len in 0..bytes.len() {
        let error = refusal(&with_contents(&vfs, &path, &bytes[..len]));
        assert!(matches!(error, ManifestError::Corruption { .. }), "cut to {len}: {error}");
    }
    for other in [b"LOCK\n".to_vec(), vec![b'x'; 10_000], [&bytes[..], b"\n"].concat()] {
        let error = refusal(&with_contents(&vfs, &path, &other));
        assert!(matches!(error, ManifestError::Corruption { .. }), "{error}");
    }
}

#[test]
fn a_current_that_names_a_missing_file_is_damage() {
    let vfs = empty();
    drop(create(&vfs));
    let vfs = with_contents(&vfs, &dir().join(CURRENT), current_contents(7).as_bytes());
    let error = refusal(&vfs).to_string();
    assert!(error.contains("MANIFEST-000007") && error.contains("kvadmin check --data-dir /data"), "{error}");
}

#[test]
fn a_directory_without_data_counts_as_empty() {
    let vfs = empty();
    assert!(matches!(refusal(&vfs), ManifestError::Missing { .. }));
    write(&vfs, &dir().join("LOCK"), b"pid 1");
    write(&vfs, &dir().join("notes.txt"), b"not ours");
    assert!(matches!(refusal(&vfs), ManifestError::Missing { .. }));
    create(&vfs);
    // A missing directory counts as a directory without data.
    assert!(matches!(refusal(&MemVfs::new()), ManifestError::Missing { .. }));
}

#[test]
fn a_directory_with_data_but_without_current_is_not_empty() {
    let ways_to_add_data: [&dyn Fn(&MemVfs); 4] = [
        &|vfs| write(vfs, &dir().join(table_name(4)), b"table"),
        &|vfs| write(vfs, &dir().join(segment_name(5)), b"segment"),
        // An interrupted `create` leaves no second change-set, and no manifest except the first one.
        &|vfs| assert_eq!(create(vfs).append("open", vec![Edit::Epoch(1)]).unwrap(), 2),
        &|vfs| create(vfs).rewrite().unwrap(),
    ];
    for add_data in ways_to_add_data {
        let vfs = empty();
        add_data(&vfs);
        if vfs.exists(&dir().join(CURRENT)).unwrap() {
            vfs.remove(&dir().join(CURRENT)).unwrap();
        }
        let error = refusal(&vfs);
        assert!(matches!(error, ManifestError::LostCurrent { .. }), "{error}");
        let created = crate::Manifest::create(std::sync::Arc::new(vfs.clone()), clock(), dir(), identity());
        assert!(matches!(created, Err(ManifestError::LostCurrent { .. })));
    }
}

#[test]
fn a_create_that_a_crash_interrupted_can_be_repeated() {
    let vfs = empty();
    drop(create(&vfs));
    let first = manifest_path(&vfs);
    let bytes = bytes_of(&vfs, &first);
    vfs.remove(&dir().join(CURRENT)).unwrap();
    // The header has 48 bytes, and the first frame begins at 4096.
    for len in [0, 1, 47, 48, 4096, 4100, bytes.len()] {
        let vfs = with_contents(&vfs, &first, &bytes[..len]);
        write(&vfs, &dir().join(temporary_name(CURRENT)), b"MANI");
        assert!(matches!(refusal(&vfs), ManifestError::Missing { .. }));
        assert_eq!(create(&vfs).state(), open(&vfs).unwrap().state());
    }
}

#[test]
fn a_second_create_is_refused() {
    let vfs = empty();
    drop(create(&vfs));
    let again = crate::Manifest::create(std::sync::Arc::new(vfs.clone()), clock(), dir(), identity());
    assert!(matches!(again, Err(ManifestError::Exists { .. })));
    open(&vfs).unwrap();
}

/// Returns a manifest whose header has the bytes `new` at offset `at`, and a valid CRC.
fn with_header(at: usize, new: &[u8]) -> MemVfs {
    let vfs = empty();
    drop(create(&vfs));
    let path = manifest_path(&vfs);
    let mut bytes = bytes_of(&vfs, &path);
    bytes[at..at + new.len()].copy_from_slice(new);
    let crc = crc32fast::hash(&bytes[..HEADER_CRC_AT]).to_le_bytes();
    bytes[HEADER_CRC_AT..HEADER_CRC_AT + 4].copy_from_slice(&crc);
    with_contents(&vfs, &path, &bytes)
}

#[test]
fn the_refusal_of_a_newer_format_names_its_version() {
    let error = refusal(&with_header(VERSION_AT, &7u32.to_le_bytes()));
    assert!(matches!(error, ManifestError::Newer { .. }));
    let expected = "format version 7 of MANIFEST-000001 is newer than this program's 1: upgrade kvnode";
    assert_eq!(error.to_string(), expected);
    let error = refusal(&with_header(VERSION_AT, &0u32.to_le_bytes()));
    assert!(matches!(error, ManifestError::Corruption { .. }));
}

#[test]
fn the_refusal_of_an_unknown_edit_names_its_kind() {
    let vfs = empty();
    drop(create(&vfs));
    let path = manifest_path(&vfs);
    let mut bytes = bytes_of(&vfs, &path);
    // Number 2, time 0, no cause, and one edit of kind 77.
    bytes.extend(crate::coding::encode_frame(&[2, 0, 0, 1, 77, 1, 2, 3]).unwrap());
    let error = refusal(&with_contents(&vfs, &path, &bytes)).to_string();
    let expected =
        "edit kind 77 in change-set 2 of MANIFEST-000001 is newer than this program's 24: upgrade kvnode";
    assert_eq!(error, expected);
}

#[test]
fn a_manifest_from_elsewhere_is_refused() {
    let error = refusal(&with_header(CLUSTER_AT, b"another cluster."));
    // The identity in the first frame contradicts the header.
    assert!(matches!(&error, ManifestError::Corruption { offset: FIRST_FRAME_AT, .. }), "{error}");
}
