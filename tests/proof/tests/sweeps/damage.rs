//! Flipped bits together with all features of a node. `cargo run -p kv-proof -- damage` runs more seeds.

use kv_proof::crash::Subject;
use kv_proof::node::damage::{DamagedNode, sweep};

/// Catches: a healing that drops a version which the replay reads, or leaves out cold files; a repair that decides
/// entries anew after a hole in the log; a restore that drops entries which read damaged keys.
#[test]
fn damage_never_becomes_a_wrong_answer() {
    // With seed 71, a damaged group hides a new leader, and the entries by which it has replaced as many others.
    // With seed 54, an entry removes a version that has lost its id with a table.
    // With seed 313, a lock that depends on a damaged table refuses a delete under a suspended rule.
    let seeds: Vec<u64> = (1..=12).chain([54, 71, 313]).collect();
    let tally = sweep(DamagedNode { stops_early: true, ..DamagedNode::default() }, &seeds);
    eprintln!("{tally}");
    assert_eq!(tally.coverage.failures(), [""; 0]);
    tally.coverage.require(DamagedNode::REQUIRED);
}

/// Catches: a healing, a restore or a repair that goes wrong because the damaged file, or an intact one, is on a value disk.
#[test]
fn damage_never_becomes_a_wrong_answer_with_value_disks() {
    let subject = DamagedNode { stops_early: true, has_value_disks: true, ..DamagedNode::default() };
    // With seed 4, a bit flips in the last block of an object, of which the stub has an intact copy.
    let tally = sweep(subject, &[1, 2, 3, 4]);
    eprintln!("{tally}");
    assert_eq!(tally.coverage.failures(), [""; 0]);
    tally.coverage.require(&[
        "flips in a cold value, healed",
        "a restore that repairs",
        "a repair",
        "a backup",
    ]);
}
