//! Tests of the objects of cold files.

use super::make::*;
use crate::ColdObjectState::{Gone, InUse, Released, Reserved};
use crate::names::{segment_name, stub_name, warm_name};
use crate::{ChangeSet, ColdClaim, ColdObjectState, Edit, InvalidEdit, Manifest, cross_check};

const OBJECT: u128 = 7;
const FILE: u64 = 9;

fn object(object: u128, state: ColdObjectState) -> Edit {
    Edit::ColdObject { object, state }
}

/// Returns a manifest with the cold file of segment 1, the local file of segment 2, an open segment, and the reserved
/// object 8.
fn with_cold_file(vfs: &kv_vfs::MemVfs) -> Manifest {
    let mut manifest = create(vfs);
    let segments =
        vec![Edit::NextFile(20), Edit::Epoch(1), add_values(1, FILE), add_values(2, 10), open_segment(3, 11)];
    manifest.append("segments", segments).unwrap();
    manifest.append("reserve", vec![object(OBJECT, Reserved), object(8, Reserved)]).unwrap();
    let claim = Edit::ColdClaim(ColdClaim { current: 5, previous: 4 });
    manifest.append("move", vec![object(OBJECT, InUse { file: FILE }), claim]).unwrap();
    manifest
}

/// Catches: an object that is forgotten or used again while a file needs it; a refused change-set that leaves a trace.
#[test]
fn invalid_changes_of_objects_are_refused() {
    let state = with_cold_file(&empty()).state().clone();
    for edit in [
        object(OBJECT, Gone),
        object(OBJECT, Reserved),
        object(OBJECT, InUse { file: 10 }),
        object(8, InUse { file: FILE }),
        object(8, InUse { file: 11 }),
        object(8, InUse { file: 12 }),
        object(99, InUse { file: 10 }),
        object(99, Gone),
        Edit::DropSegment { segment: 1 },
    ] {
        let edits = vec![Edit::ColdClaim(ColdClaim::default()), edit.clone()];
        let mut after = state.clone();
        let refused = after.apply(&ChangeSet { number: state.number + 1, edits, ..ChangeSet::default() });
        assert!(
            matches!(refused, Err(InvalidEdit::ColdObject { .. })) && after == state,
            "{edit:?}: {refused:?}"
        );
    }
}

#[test]
fn a_change_set_that_removes_a_cold_file_releases_its_object() {
    for edits in [vec![Edit::DropSegment { segment: 1 }], vec![add_values(4, 12), remap(1, 12)]] {
        let mut manifest = with_cold_file(&empty());
        manifest.append("remove", edits).unwrap();
        assert!(matches!(manifest.state().cold.state_of(OBJECT), Released { .. }));
    }
}

#[test]
fn a_rewrite_keeps_objects_and_claim() {
    let vfs = empty();
    let mut manifest = with_cold_file(&vfs);
    manifest.append("unknown", vec![object(6, Released { unix_s: 3 })]).unwrap();
    manifest.rewrite().unwrap();
    assert_eq!(open(&vfs).unwrap().state().cold, manifest.state().cold);
}

#[test]
fn of_a_file_and_its_stub_the_unused_one_is_an_orphan() {
    let vfs = empty();
    let manifest = with_cold_file(&vfs);
    for name in [segment_name(FILE), warm_name(FILE), segment_name(10), stub_name(10), segment_name(11)] {
        write(&vfs, &dir().join(name), &[0; 10_000]);
    }
    let found = cross_check(&vfs, dir(), manifest.state()).unwrap();
    assert_eq!(found.orphans, [segment_name(FILE), warm_name(FILE), stub_name(10)]);
    assert_eq!(found.problems.iter().map(|problem| &problem.file).collect::<Vec<_>>(), [&stub_name(FILE)]);
}
