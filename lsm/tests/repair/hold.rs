//! A repair never gives a store other rights than it had, unless it puts the store on hold.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use kv_api::system_keys::{ACCESS_CLOSED, ACCESS_KEY, BUCKET_PREFIX, HOLD_KEY, USER_PREFIX};
use kv_fixture::rng::TestRng;
use kv_lsm::{ScanRange, Store};
use kv_tools::repair::{HoldRule, RepairOptions, repair};
use kv_vfs::{MemVfs, Vfs as _};
use kv_vlog::{Compression, Entry, Op, OpValue, Payload, Position, StoredValue};

use super::histories::{Contents, DIR, environment, open_node, options};

/// Number of places in each file at which a bit is flipped.
const FLIPS: usize = 12;

fn rights_of(store: &Store) -> Contents {
    let items = [BUCKET_PREFIX, USER_PREFIX]
        .into_iter()
        .flat_map(|prefix| store.scan(ScanRange::prefix(prefix)).unwrap());
    items
        .map(|item| item.unwrap().key)
        .map(|key| (key.clone(), store.get(&key, None).unwrap().unwrap().value))
        .collect()
}

/// Returns a node's directory whose users and buckets have changed in tables of each age, and in the log. Also returns them.
fn history(seed: u64) -> (MemVfs, Contents) {
    let (disk, mut rng) = (MemVfs::new(), TestRng(seed));
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let (environment, _executor) = environment(&disk);
    let store = open_node(&environment);
    for index in 1..120 {
        let prefix = [BUCKET_PREFIX, USER_PREFIX, b"object/", b"object/"][rng.below(4) as usize];
        let key = Bytes::from([prefix, format!("name{}", rng.below(6)).as_bytes()].concat());
        let op = match rng.below(4) {
            0 => Op::Delete { key },
            size => {
                let value = rng.bytes(if size == 1 { 3_000 } else { 60 });
                Op::Put { value: OpValue::Full(StoredValue::new(&key, value, &Compression::default())), key }
            }
        };
        let entry = Entry { at: Position { term: 1, index }, time: 0, payload: Payload::Ops(vec![op]) };
        store.log().append(vec![entry], Box::new(|_| {})).unwrap();
        store.log().wait_durable().unwrap();
        store.log().set_committed(index + 1);
        let (bytes_max, with_values) = (0, false);
        store.apply(&store.log().entries(index..index + 1, bytes_max, with_values).unwrap()[0]).unwrap();
        if index % 30 == 20 {
            store.flush().unwrap();
            store.purge(store.flushed().unwrap()).unwrap();
        }
    }
    let rights = rights_of(&store);
    store.close().unwrap();
    store.stop();
    (disk, rights)
}

fn rights_after_repair(disk: &MemVfs) -> Contents {
    let ((environment, _executor), into) = (environment(disk), Path::new("/new"));
    let settings =
        RepairOptions { node_id: Some(1), whole_log: Some(true), store: options(), hold: HoldRule::AnyLoss };
    repair(&environment, Path::new(DIR), into, settings, &|_| {}).unwrap();
    let store = Store::open(&environment, into, options(), None).unwrap();
    let rights = rights_of(&store);
    store.stop();
    rights
}

/// Returns copies of the disk without this file, and with flipped bits in it.
fn damaged_copies(disk: &MemVfs, file: &Path) -> Vec<MemVfs> {
    let bytes = disk.read_file(file).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let flipped = |number| {
        let (copy, mut bytes) = (disk.kill_clone(), bytes.clone());
        bytes[used * number / FLIPS] ^= 4;
        copy.write_file(file, &bytes).unwrap();
        copy
    };
    let without = disk.kill_clone();
    without.remove(file).unwrap();
    (0..FLIPS).map(flipped).chain([without]).collect()
}

/// Catches: a removed user, or an older setting, that a repair brings back; a hold after each damage.
#[test]
fn repair_keeps_all_rights_or_puts_the_store_on_hold() {
    let (mut held, mut exact) = (0, 0);
    for seed in 1..=2 {
        let (disk, rights) = history(seed);
        assert_eq!(rights_after_repair(&disk.kill_clone()), rights);
        let is_data = |file: &PathBuf| {
            [".sst", ".seg", "MANIFEST"].iter().any(|part| file.to_string_lossy().contains(part))
        };
        for file in disk.files().iter().filter(|file| is_data(file)) {
            for (number, copy) in damaged_copies(&disk, file).iter().enumerate() {
                let mut found = rights_after_repair(copy);
                let is_held = found.remove(HOLD_KEY).is_some();
                let is_closed = found.remove(ACCESS_KEY).is_some_and(|role| role == ACCESS_CLOSED);
                let users = |rights: &Contents| {
                    Vec::from_iter(rights.clone().into_iter().filter(|it| it.0.starts_with(USER_PREFIX)))
                };
                assert!(
                    is_held || found == rights,
                    "seed {seed}, damage {number} of {file:?} changes a right"
                );
                assert!(
                    is_closed || users(&found) == users(&rights),
                    "seed {seed}, damage {number} of {file:?} may open"
                );
                *(if is_held { &mut held } else { &mut exact }) += 1;
            }
        }
    }
    assert!(held > 20 && exact > 20, "{held} on hold, {exact} exact");
}
