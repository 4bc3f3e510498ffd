//! Cold files in an object store, or on value disks: crashes, faults of the store, and the behaviour of each command.
//!
//! - `KV_COLD_SEEDS`: number of seeds with random faults. Default: 30.
//! - `KV_COLD_SEED`: runs only this seed. A failed test prints its seed.
//! - `KV_COLD_ROUNDS`: length of the test with racing threads. Default: 20.
//! - `KV_CRASH_ALL=1`: crashes at every operation, not only at some. The longest sweep needs `-- --include-ignored`.

mod bulk;
mod copies;
mod encrypted;
mod held;
mod moves;
mod reads;
mod space;
mod threads;

use std::sync::Arc;

use kv_proof::cold::{AllCold, ColdModel, ColdNode, ColdStep, ColdWorkload, faults};
use kv_proof::coverage::Coverage;
use kv_proof::crash::{Figures, Share, Subject, enumerate};
use kv_proof::embedded::Embedded;
use kv_proof::node::Node;
use kv_proof::world::{ColdTarget, TestProcess, shared};
use kv_vfs::MemVfs;

const FILL: ColdStep = ColdStep::Put { keys: 0..12, seed: 1 };

/// Returns a new store with these settings.
fn empty_node(settings: impl Fn(&mut kv_lsm::Options) + Send + Sync + 'static) -> (MemVfs, ColdNode) {
    empty_node_on(ColdTarget::Objects, settings)
}

fn empty_node_on(
    target: ColdTarget,
    settings: impl Fn(&mut kv_lsm::Options) + Send + Sync + 'static,
) -> (MemVfs, ColdNode) {
    let (disk, process) = (MemVfs::new(), TestProcess::new(ColdModel::default()));
    process.use_cold_target(target, 1);
    process.observe_objects(|_, _| {});
    let node = ColdNode::open_with(&shared(&disk), &process, settings).unwrap();
    (disk, node)
}

/// Returns a store whose values are in cold files.
fn cold_node() -> (MemVfs, ColdNode) {
    cold_node_on(ColdTarget::Objects)
}

fn cold_node_on(target: ColdTarget) -> (MemVfs, ColdNode) {
    let (disk, mut node) = empty_node_on(target, |_| {});
    node.run(&[FILL, ColdStep::Settle]);
    assert!(node.cold_files().len() >= 3, "{:?}", node.store.cold_report());
    (disk, node)
}

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Crashes at every `operations`-th operation of a workload, and at the first one of each kind.
fn prove<S: Subject>(subject: S, operations: u64) -> Figures {
    let quick = Share { operations, of_each_kind: 1, recoveries: 24, recovering: 7 };
    let share = number_from_env("KV_CRASH_ALL").map_or(quick, |_| Share::FULL);
    let (coverage, mut figures) = (Arc::new(Coverage::default()), Figures::default());
    enumerate(subject, &[1], share, &coverage).iter().for_each(|(_seed, of_seed)| figures.add(of_seed));
    eprintln!("{}: {figures}; reached:\n{}", S::NAME, coverage.table());
    coverage.require(subject.required());
    figures
}

#[test]
#[ignore = "opens thousands of disks: `.ci/long` runs it"]
fn no_crash_in_a_move_recall_collection_or_deletion_loses_a_value_or_leaves_an_object() {
    let figures = prove(ColdWorkload { marks_requests: true, target: ColdTarget::Objects }, 3);
    assert!(figures.states >= 3_000, "{figures}");
}

#[test]
fn no_crash_of_a_node_loses_a_write_if_all_files_are_cold() {
    prove(AllCold(Node, ColdTarget::Objects), 97);
}

#[test]
fn no_crash_of_a_node_loses_a_write_if_all_files_are_on_value_disks() {
    prove(AllCold(Node, ColdTarget::ValueDisks), 97);
}

/// Catches: a missing sync in a move, a retirement, a refill or the start of a disk; a copy that a crash leaves for ever.
#[test]
fn some_crashes_with_value_disks_lose_no_value_and_leave_no_object() {
    prove(ColdWorkload { marks_requests: true, target: ColdTarget::ValueDisks }, 29);
}

#[test]
#[ignore = "opens thousands of disks: `.ci/long` runs it"]
fn no_crash_with_value_disks_loses_a_value_or_leaves_an_object() {
    let figures = prove(ColdWorkload { marks_requests: true, target: ColdTarget::ValueDisks }, 1);
    assert!(figures.states >= 10_000, "{figures}");
}

#[test]
fn no_crash_of_an_embedded_database_loses_a_write_if_all_files_are_cold() {
    prove(AllCold(Embedded, ColdTarget::Objects), 97);
}

#[test]
fn no_fault_of_the_object_store_loses_a_value_or_leaves_an_object() {
    run_faults(ColdTarget::Objects, faults::REQUIRED);
}

/// Catches: an object that is lost or stays after disks have vanished, failed, retired or changed places. Also a write
/// below an empty mount point; a write or a start that fails because of a value disk.
#[test]
fn no_fault_of_value_disks_loses_a_value_or_leaves_an_object() {
    run_faults(ColdTarget::ValueDisks, faults::REQUIRED_ON_DISKS);
}

fn run_faults(target: ColdTarget, required: &[&str]) {
    if let Some(seed) = number_from_env("KV_COLD_SEED") {
        return eprintln!("{}", faults::run(&[seed], target).table());
    }
    let seeds: Vec<u64> = (1..=number_from_env("KV_COLD_SEEDS").unwrap_or(30)).collect();
    let coverage = faults::run(&seeds, target);
    eprintln!("{} seeds:\n{}", seeds.len(), coverage.table());
    coverage.require(required);
}
