//! Power loss during file operations. Tests only a part of the operations, to fit into continuous
//! integration.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::Store;
use kv_proof::coverage::Coverage;
use kv_proof::crash::{Figures, Share, Subject, enumerate};
use kv_proof::embedded::{Embedded, LongestBatch};
use kv_proof::node::Node;
use kv_proof::world::{TestProcess, dir, shared};
use kv_vfs::{MemVfs, Op};

/// Tests crashes of the workloads of these seeds. Callers also check the number of crashes, because a change of
/// the workload could make the test too small.
fn prove<S: Subject>(subject: S, seeds: &[u64]) -> Figures {
    let coverage = Arc::new(Coverage::default());
    let mut figures = Figures::default();
    let figures_by_seed = enumerate(subject, seeds, Share::QUICK, &coverage);
    figures_by_seed.iter().for_each(|(_seed, of_seed)| figures.add(of_seed));
    eprintln!("{}: {figures}; reached:\n{}", S::NAME, coverage.table());
    coverage.require(S::REQUIRED);
    figures
}

#[test]
fn no_crash_of_a_node_loses_an_acknowledged_write() {
    let figures = prove(Node, &[1, 2]);
    assert!(figures.states >= 5_500 && figures.recoveries >= 1_000, "{figures}");
}

#[test]
#[ignore = "opens thousands of disks: `.ci/long` runs it"]
fn no_crash_of_an_embedded_database_loses_an_acknowledged_write() {
    let figures = prove(Embedded, &[1, 2]);
    assert!(figures.states >= 4_500 && figures.recoveries >= 1_000, "{figures}");
}

#[test]
#[ignore = "takes more than a minute: `.ci/long` runs it"]
fn no_crash_divides_a_batch_of_the_maximum_number_of_operations() {
    let figures = prove(LongestBatch, &[1, 2]);
    assert!(figures.states >= 100, "{figures}");
}

/// A failure can be repeated by its seed and operation only if each run does the same operations.
#[test]
fn two_runs_do_the_same_operations() {
    fn log<S: Subject>(subject: S) -> Vec<String> {
        let disk = MemVfs::new();
        subject.run(1, &shared(&disk), &TestProcess::new(S::Known::default())).unwrap();
        // The random identity of an embedded database changes the length of compressed change-sets.
        let text = |op: Op| {
            if op.path.ends_with("HISTORY.tmp") { format!("{:?}", op.kind) } else { format!("{op:?}") }
        };
        disk.log().into_iter().map(text).collect()
    }
    assert!(log(Node) == log(Node));
    assert!(log(Embedded) == log(Embedded));
}

/// The log names a change-set that the manifest does not have. No crash leaves this state, only a disk that
/// reports a sync as done although it is not.
#[test]
fn a_manifest_that_lost_its_end_is_refused() {
    let (disk, process) = (MemVfs::new(), TestProcess::new(Default::default()));
    let db = Embedded.open(&shared(&disk), &process).unwrap();
    db.put(b"key", "value").unwrap();
    Store::flush(db.store()).unwrap();
    process.advance(Duration::from_secs(1)); // An idle log writes the number of the newest change-set.
    drop(db);
    let reading = kv_manifest::dump_manifest(&disk, dir()).unwrap();
    let last = reading.change_sets.last().unwrap();
    assert_eq!(last.change_set.cause, "flush");
    let path = dir().join(&reading.file);
    let bytes = disk.read_file(&path).unwrap();
    let without_last = bytes.get(..last.offset as usize).unwrap();
    disk.write_file(&path, without_last).unwrap();
    let error = Embedded.open(&shared(&disk), &process).unwrap_err().to_string();
    assert!(error.contains("change-sets are missing"), "{error}");
}
