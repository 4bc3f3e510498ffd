//! Manifests. Input: damage of the file; then pieces: the change-sets, which the target puts into frames.
#![no_main]

use std::path::Path;
use std::sync::Arc;

use kv_fuzz::{NO_DAMAGE, crc, damage, joined, pieces, with_memory, write_seeds};
use kv_manifest::*;
use kv_vfs::{BLOCK, ManualClock, MemVfs};

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    // An input of a few bytes can be a block of the file.
    with_memory((1 << 20) + BLOCK * input.len(), || check(input));
});

/// Returns histories that have each kind of edit.
fn seeds() -> Vec<Vec<u8>> {
    let (at, object) = (|index| LogPosition { term: 1, index }, 77);
    let open = |segment, file| Edit::OpenSegment { segment, file, generation: 0, epoch: 1 };
    let table = |id, level, key: &[u8]| {
        let (smallest, largest) = (key.to_vec(), [key, b"z"].concat());
        let refs = vec![SegmentRef { segment: 1, count: 1, bytes: 99 }];
        Edit::AddTable(TableMeta { id, level, smallest, largest, entries: 2, refs, ..TableMeta::default() })
    };
    let (first_index, last_index) = (Some(1), Some(3));
    let info = SealedInfo { end: 8192, first_index, last_index, terms: vec![at(1)], ..SealedInfo::default() };
    let identity = Identity { options: [("a".into(), "b".into())].into(), ..Identity::default() };
    let history = [
        vec![Edit::Identity(identity), Edit::NextFile(20), Edit::Epoch(1), open(1, 2)],
        vec![Edit::SealSegment { segment: 1, info }, open(2, 3), Edit::ReplayFrom { segment: 2 }],
        vec![
            table(4, 0, b"a"),
            table(5, 1, b"b"),
            Edit::LogTime(TimeStep { index: 2, time: 9 }),
            Edit::Flushed { position: at(3), membership: vec![1] },
            Edit::LogChecksum(LogChecksum { index: 3, checksum: 5 }),
            Edit::Sessions(vec![2]),
            Edit::KeySpace { number: 1, name: Some("users".into()) },
        ],
        vec![
            Edit::AddValueSegment {
                segment: 3,
                file: 6,
                generation: 0,
                epoch: 1,
                end: 8192,
                values: 1,
                value_bytes: 99,
            },
            Edit::RemapSegment { segment: 1, file: 6 },
            Edit::MoveTable { id: 4, level: 1 },
            Edit::PurgeFloor(at(2)),
            Edit::HistoryFloor(Some(2)),
            Edit::ColdClaim(ColdClaim { current: 2, previous: 1 }),
            Edit::ColdObject { object, state: ColdObjectState::Reserved },
        ],
        vec![Edit::ColdObject { object, state: ColdObjectState::InUse { file: 6 } }],
        vec![
            Edit::RemoveTable { id: 4 },
            Edit::RemoveTable { id: 5 },
            Edit::DropSegment { segment: 1 },
            Edit::DropSegment { segment: 3 },
            Edit::KeySpace { number: 1, name: None },
            Edit::ColdObject { object, state: ColdObjectState::Released { unix_s: 1 } },
        ],
    ];
    let sets = (1..).zip(history).map(|(number, edits)| ChangeSet { number, edits, ..ChangeSet::default() });
    let sets = Vec::from_iter(sets.map(|set| encode_change_set(&set)));
    let seeds =
        Vec::from_iter((1..=sets.len()).map(|count| [&NO_DAMAGE[..], &joined(&sets[..count])].concat()));
    assert!(seeds.iter().all(|seed| check(seed).is_some()), "a seed is refused");
    seeds
}

/// Returns `None` if the manifest is refused.
fn check(input: &[u8]) -> Option<()> {
    let (harm, rest) = input.split_first_chunk()?;
    let (payloads, mut state) = (pieces(rest), ManifestState::default());
    for payload in &payloads {
        let Ok(set) = decode_change_set(payload) else { continue };
        assert_eq!(encode_change_set(&set), *payload, "a change-set has only one encoding");
        let before = state.clone();
        assert!(state.apply(&set).is_ok() || state == before, "a refused change-set leaves a trace");
    }
    let mut file = encode(&state.identity, &payloads);
    damage(&mut file, *harm);

    let (disk, dir, name) = (Arc::new(MemVfs::new()), Path::new("/data"), names::manifest_name(1));
    let current = format!("{name}\n{:08x}\n", crc32fast::hash(name.as_bytes()));
    disk.write_file(&dir.join(names::CURRENT), current.as_bytes()).unwrap();
    disk.write_file(&dir.join(name), &file).unwrap();
    let open = || Manifest::open(disk.clone(), Arc::new(ManualClock::default()), dir);
    let salvaged = salvage_manifest(&*disk, dir);
    let mut manifest = open().ok()?;
    assert_eq!(salvaged.unwrap().state, *manifest.state());
    let dump = dump_manifest(&*disk, dir).unwrap();
    assert_eq!(dump.state_at(dump.state.number).unwrap().as_ref(), Some(manifest.state()));
    drop(cross_check(&*disk, dir, manifest.state()));
    manifest.make_durable().ok()?;
    manifest.rewrite().ok()?;
    assert_eq!(open().unwrap().state(), manifest.state(), "a rewrite changes the state");
    Some(())
}

/// Returns the file of `docs/dev/format/manifest.md`. Its header calls the first frame durable.
fn encode(identity: &Identity, payloads: &[&[u8]]) -> Vec<u8> {
    let frames = Vec::from_iter(payloads.iter().map(|payload| {
        let mut frame = b"KVCS".to_vec();
        kv_vfs::frame::encode(payload, &mut frame);
        frame.resize(frame.len().next_multiple_of(BLOCK), 0);
        frame
    }));
    let mut file = [&b"KVMANFST"[..], &FORMAT_VERSION.to_le_bytes(), &identity.cluster_id].concat();
    file.extend([identity.incarnation, (BLOCK + frames[0].len()) as u64].map(u64::to_le_bytes).concat());
    file.extend(crc(&[&file]));
    file.resize(BLOCK, 0);
    [file, frames.concat()].concat()
}
