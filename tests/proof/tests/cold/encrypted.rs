//! Encrypted cold files: the format beside Tink's, the rules for keys, and the crash tests over the wrapper.

use std::ops::Range;
use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::StoreError;
use kv_objects::{EncryptedObjects, KeyRing};
use kv_proof::cold::{AllCold, ColdWorkload, faults};
use kv_proof::coverage::Coverage;
use kv_proof::crash::Subject;
use kv_proof::node::Node;
use kv_proof::world::{ColdTarget, TestProcess};
use kv_vfs::{MemObjects, MemVfs, OBJECT_PART_BYTES, ObjectError, ObjectErrorKind, Objects, Patience, Vfs};

use super::{number_from_env, prove};

const HOME: &str = "00000000000000aa";
const NAME: &str = "00000000000000aa/1";
const ALL: Range<u64> = 0..u64::MAX;
/// Plain bytes in the first piece, and in each later one.
const FIRST: usize = 16_328;
const LATER: usize = 16_368;

/// Returns a key file with one key for each of these hexadecimal digits.
fn keys(digits: &str) -> Option<KeyRing> {
    let lines: Vec<String> = digits.chars().map(|digit| digit.to_string().repeat(64)).collect();
    KeyRing::parse(lines.join("\n").as_bytes()).ok()
}

fn with_keys(stored: &MemObjects, digits: &str) -> EncryptedObjects {
    EncryptedObjects::new(Arc::new(stored.clone()), keys(digits))
}

fn read(objects: &dyn Objects, name: &str, range: Range<u64>) -> Vec<u8> {
    objects.get(name, range, Patience::Client).unwrap()
}

fn noise(length: usize) -> Vec<u8> {
    TestRng(length as u64 + 1).bytes(length).to_vec()
}

/// Checks that a request is refused for lack of the key with this digit.
#[track_caller]
fn assert_needs_key<T: std::fmt::Debug>(answer: Result<T, ObjectError>, digit: &str) {
    let error = answer.unwrap_err();
    let is_named = error.cause.contains(keys(digit).unwrap().first().id());
    assert!(error.kind == ObjectErrorKind::Denied && is_named, "{error}");
}

/// Catches: a key file that is refused after an editor has saved it, or after a key was added to such a file.
#[test]
fn key_file_may_have_byte_order_marks() {
    let saved = format!("\u{feff}{}\r\n\u{feff}{}\r\n", "1".repeat(64), "A".repeat(64));
    let saved = KeyRing::parse(saved.as_bytes()).unwrap();
    assert!(keys("1a").unwrap().all().all(|key| saved.has(key.id())));
}

/// Catches: a change of the format or of the derived keys, after which stored data cannot be read.
#[test]
fn streams_that_tink_has_written_are_read() {
    let keys = KeyRing::parse(include_bytes!("../../../tink/test.key")).unwrap();
    assert_eq!(keys.first().id(), "88e2f7b40517cc63");
    assert_eq!(format!("{:032x}", keys.first().keyed_hash("name")), "a8317c1fc64ea15f0078117c37a16457");
    let stored = MemObjects::new();
    stored.put(&format!("keys/{}", keys.first().id()), &[]).unwrap();
    let objects = EncryptedObjects::new(Arc::new(stored.clone()), Some(keys.clone()));
    for (length, stream) in [
        (0, &include_bytes!("../../../tink/0.stream")[..]),
        (1, &include_bytes!("../../../tink/1.stream")[..]),
        (16_328, &include_bytes!("../../../tink/16328.stream")[..]),
        (16_329, &include_bytes!("../../../tink/16329.stream")[..]),
        (33_000, &include_bytes!("../../../tink/33000.stream")[..]),
    ] {
        let plain: Vec<u8> = (0..length).map(|offset| (offset % 251) as u8).collect();
        let context = format!("{length}.stream");
        assert!(keys.decrypt(context.as_bytes(), stream.to_vec()).unwrap() == plain, "{length}");
        let name = format!("{HOME}/{context}");
        stored.put(&name, stream).unwrap();
        assert!(
            read(&objects, &name, length / 2..length + 1) == plain.split_at(length as usize / 2).1,
            "{length}"
        );
        objects.put(&name, &plain).unwrap();
        assert_eq!(stored.size(&name).unwrap(), stream.len() as u64);
    }
}

/// Catches: a wrong offset or length at the bound of a piece or of a part; a short part before the last one.
#[test]
fn each_range_of_each_length_is_read() {
    let stored = MemObjects::new();
    let objects = with_keys(&stored, "1");
    let around = |bound: usize| [bound - 1, bound, bound + 1];
    let bounds = [1, FIRST, FIRST + LATER, FIRST + 511 * LATER, OBJECT_PART_BYTES].map(around).concat();
    let longest = noise(2 * OBJECT_PART_BYTES + 5);
    for length in bounds.iter().copied().chain([longest.len()]) {
        let (plain, _) = longest.split_at(length);
        let mut upload = objects.upload(NAME).unwrap();
        plain.chunks(OBJECT_PART_BYTES).for_each(|part| upload.write_part(part.to_vec()).unwrap());
        upload.finish().unwrap();
        assert_eq!(objects.size(NAME).unwrap(), length as u64);
        assert_eq!(objects.list(HOME).unwrap().first().unwrap().bytes, Some(length as u64));
        for (start, wanted) in
            bounds.iter().rev().flat_map(|start| [1, LATER, 40_000].map(|wanted| (*start, wanted)))
        {
            let expected = plain.get(start..length.min(start + wanted)).unwrap_or_default();
            let found = read(&objects, NAME, start as u64..(start + wanted) as u64);
            assert!(found == expected, "{wanted} bytes at {start} of {length}");
        }
        assert!(read(&objects, NAME, ALL) == plain, "{length}");
    }
}

/// Catches: a byte that no tag covers; a stream that ends early, or has another name, and counts as intact.
#[test]
fn no_changed_stream_gives_a_wrong_byte() {
    let stored = MemObjects::new();
    let plain = noise(FIRST + 2 * LATER + 9);
    with_keys(&stored, "1").put(NAME, &plain).unwrap();
    let intact = read(&stored, NAME, ALL);
    let readable_bytes = |stream: Vec<u8>| {
        stored.put(NAME, &stream).unwrap();
        assert_eq!(keys("1").unwrap().decrypt(b"1", stream), None);
        let found = read(&with_keys(&stored, "1"), NAME, ALL);
        assert!(plain.starts_with(&found) && found.len() < plain.len());
        found.len()
    };
    let piece = 16 << 10;
    for at in (0..60).chain(piece - 20..piece + 20).chain(intact.len() - 45..intact.len()) {
        let mut flipped = intact.clone();
        *flipped.get_mut(at).unwrap() ^= 1;
        assert_eq!(readable_bytes(flipped), (at / piece * LATER).saturating_sub(40), "byte {at}");
        readable_bytes(intact.split_at(at).0.to_vec());
    }
    readable_bytes([&intact[..], &[0]].concat());
    let mut swapped = intact.clone();
    swapped.get_mut(piece..3 * piece).unwrap().rotate_left(piece);
    assert_eq!(readable_bytes(swapped), FIRST);
    stored.put("00000000000000aa/2", &intact).unwrap();
    assert_eq!(read(&with_keys(&stored, "1"), "00000000000000aa/2", ALL), b"");
    // A salt that repeats would repeat key and nonces.
    with_keys(&stored, "1").put(NAME, &plain).unwrap();
    assert_ne!(read(&stored, NAME, 1..33), intact.get(1..33).unwrap());
}

/// Catches: a missing key that looks like damage, and starts a healing; a wrong key file that writes.
#[test]
fn missing_key_is_named_and_is_no_damage() {
    let stored = MemObjects::new();
    let plain = noise(50_000);
    // This node has looked at the location before any key was used there.
    let early = with_keys(&stored, "");
    early.list(HOME).unwrap();
    let with_old_key = with_keys(&stored, "1");
    with_old_key.put(NAME, &plain).unwrap();
    assert_needs_key(early.upload("00000000000000bb/1"), "1");
    for digits in ["", "2"] {
        let objects = with_keys(&stored, digits);
        assert_needs_key(objects.get(NAME, 20_000..20_001, Patience::Client), "1");
        assert_needs_key(objects.size(NAME), "1");
        assert_needs_key(objects.list(HOME), "1");
        assert_needs_key(objects.upload(NAME), "1");
        assert_needs_key(objects.delete(NAME), "1");
    }

    let newer = "00000000000000aa/2";
    let with_both = with_keys(&stored, "21");
    with_both.put(newer, &plain).unwrap();
    assert!([NAME, newer].iter().all(|name| read(&with_both, name, ALL) == plain));
    assert!(read(&with_old_key, NAME, ALL) == plain);
    assert_needs_key(with_old_key.get(newer, ALL, Patience::Client), "2");
    assert_needs_key(with_keys(&stored, "2").get(NAME, ALL, Patience::Client), "1");
    // A key that has opened a piece is the right one, so this is damage.
    stored.damage(NAME, 20_000);
    assert_eq!(read(&with_old_key, NAME, 20_000..20_001), b"");
}

/// Catches: plain objects that count as damaged after an operator has added a key file.
#[test]
fn plain_objects_are_no_damage_for_a_node_with_a_key() {
    let stored = MemObjects::new();
    let plain = [&kv_vlog::format::SEGMENT_MAGIC[..], &noise(50_000)].concat();
    with_keys(&stored, "").put(NAME, &plain).unwrap();
    assert!(read(&stored, NAME, ALL) == plain);
    let refusal = with_keys(&stored, "1").upload("00000000000000bb/1").unwrap_err();
    assert!(refusal.cause.contains("choose a new path"), "{refusal}");
    // The first uploads of a node with a key and of one without may overlap.
    stored.put(&format!("keys/{}", keys("1").unwrap().first().id()), &[]).unwrap();
    let objects = with_keys(&stored, "1");
    let reads = [0..1, 20_000..20_001].map(|range| objects.get(NAME, range, Patience::Client).unwrap_err());
    for error in reads.into_iter().chain([objects.size(NAME).unwrap_err()]) {
        assert!(error.kind == ObjectErrorKind::Denied && error.cause.contains("not encrypted"), "{error}");
    }
}

/// Catches: a new location that counts as plain for ever, because a claim was its first object.
#[test]
fn claim_before_the_first_upload_keeps_the_location_encrypted() {
    let stored = MemObjects::new();
    let claim = format!("{HOME}/claims/1");
    with_keys(&stored, "1").put(&claim, b"path").unwrap();
    assert_eq!(read(&stored, &claim, 0..4), b"path");
    with_keys(&stored, "1").put(NAME, b"value").unwrap();
    assert_eq!(read(&with_keys(&stored, "1"), NAME, ALL), b"value");
}

/// Catches: a request for the header, or a listing, in each read.
#[test]
fn later_reads_of_an_object_need_one_request() {
    let stored = MemObjects::new();
    let objects = with_keys(&stored, "1");
    objects.put(NAME, &noise(100_000)).unwrap();
    for (start, requests) in [(50_000, 2), (90_000, 1)] {
        let before = stored.requests();
        read(&objects, NAME, start..start + 10);
        assert_eq!(stored.requests() - before, requests);
    }
}

fn encrypt(stored: MemObjects) -> Arc<dyn Objects> {
    Arc::new(with_keys(&stored, "21"))
}

/// Another program under test, whose cold files are encrypted.
#[derive(Clone, Copy, Debug)]
struct Encrypted<S>(S);

impl<S: Subject> Subject for Encrypted<S> {
    const NAME: &'static str = "encrypted cold files";
    const REQUIRED: &'static [&'static str] = S::REQUIRED;
    type Known = S::Known;
    type Opened = S::Opened;

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<S::Known>>,
    ) -> Result<(), StoreError> {
        process.wrap_objects(encrypt);
        self.0.run(seed, vfs, process)?;
        assert!(process.objects().names().iter().any(|name| name.starts_with("keys/")));
        Ok(())
    }

    fn open(self, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<S::Known>>) -> Result<S::Opened, StoreError> {
        self.0.open(vfs, process)
    }

    fn compare(self, opened: &S::Opened, process: &Arc<TestProcess<S::Known>>, coverage: &Coverage) {
        self.0.compare(opened, process, coverage);
    }

    fn continue_after_crash(
        self,
        opened: S::Opened,
        disk: &MemVfs,
        process: &Arc<TestProcess<S::Known>>,
        seed: u64,
    ) {
        self.0.continue_after_crash(opened, disk, process, seed);
    }

    fn stop(self, opened: S::Opened) {
        self.0.stop(opened);
    }
}

#[test]
#[ignore = "opens thousands of disks: `.ci/long` runs it"]
fn no_crash_in_a_move_recall_collection_or_deletion_loses_a_value_or_leaves_an_object() {
    prove(Encrypted(ColdWorkload { marks_requests: true, target: ColdTarget::Objects }), 11);
}

#[test]
fn no_crash_of_a_node_loses_a_write_if_all_files_are_cold() {
    prove(Encrypted(AllCold(Node, ColdTarget::Objects)), 197);
}

#[test]
fn no_fault_of_the_object_store_loses_a_value_or_leaves_an_object() {
    let all = 1..=number_from_env("KV_COLD_SEEDS").unwrap_or(12);
    let seeds: Vec<u64> = number_from_env("KV_COLD_SEED").map_or(all, |seed| seed..=seed).collect();
    eprintln!("{}", faults::run_over(&seeds, encrypt).table());
}
