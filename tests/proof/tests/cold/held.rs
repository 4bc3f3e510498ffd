//! Held values while their files move to the object store and back.

use kv_lsm::HeldValue;
use kv_lsm::cold::waiting;
use kv_proof::cold::ColdStep::{Put, Recall, Settle, Thin, Wait};
use kv_vfs::Patience;

use super::{FILL, empty_node};

/// Catches: a held value that reads a local file which has moved, or an object that is deleted; an object that stays
/// after the last download.
#[test]
fn held_values_outlast_moves_recalls_and_the_deletion_delay() {
    let (_, mut node) = empty_node(|options| options.value_cache_bytes = 0);
    node.run(&[FILL]);
    let values = node.process.known().keys.last().clone();
    let hold = |key| HeldValue::new(&node.store, node.store.find(key).unwrap().unwrap());
    let held: Vec<_> = values.keys().map(hold).collect();
    for step in [Settle, Recall, Wait, Thin(0..12), Settle, Put { keys: 0..12, seed: 2 }, Settle, Wait, Wait]
    {
        node.run(std::slice::from_ref(&step));
        for (held, expected) in held.iter().zip(values.values()) {
            let found = waiting(Patience::Client, || held.read(0..u64::MAX)).unwrap();
            assert!(found.value == expected, "{held:?} after {step:?}");
        }
    }
    let unused =
        |node: &kv_proof::cold::ColdNode| node.store.state().cold.objects().count() - node.cold_files().len();
    assert!(unused(&node) > 0, "only held values need these objects");
    drop(held);
    node.run(&[Settle, Wait, Wait]);
    assert_eq!(unused(&node), 0);
    node.check_nothing_is_lost_or_left();
}
