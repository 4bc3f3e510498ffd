//! Failing file operations, at each call site that the workloads reach.

use std::sync::Arc;

use kv_lsm::{WriteBatch, WriteOutcome};
use kv_proof::crash::Subject;
use kv_proof::embedded::Embedded;
use kv_proof::errors::sweep;
use kv_proof::world::{TestProcess, shared};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind};
use kv_vlog::Expect;

#[test]
#[ignore = "is slow, and needs line tables: `.ci/long` runs it"]
fn failing_file_operations_lose_no_acknowledged_write() {
    let operations_per_site = 1;
    let tally = sweep(operations_per_site);
    eprintln!("{tally}");
    let failures = tally.failures.len();
    assert!(tally.failures.is_empty(), "{failures} failures:\n{}", tally.failures.join("\n"));
    let untried = tally.outcomes.iter().filter(|(_, outcome)| outcome.tried == 0).map(|(site, _)| site);
    assert_eq!(untried.count(), 0, "call sites at which no operation was made to fail");
    for source in
        ["vlog/src/", "manifest/src/", "lsm/src/store/", "lsm/src/table/", "lsm/src/gc/", "lsm/src/cold/"]
    {
        assert!(tally.outcomes.keys().any(|site| site.file.starts_with(source)), "no run reaches {source}");
    }
}

/// Catches: a write that is appended to the log before its condition was read. If that read fails, the
/// caller gets an error, but the next start applies the write. A later, acknowledged write is lost if
/// its condition then fails.
#[test]
fn write_with_an_unreadable_condition_has_no_effect() {
    let (disk, process) = (MemVfs::new(), TestProcess::new(Default::default()));
    let vfs = FaultVfs::new(shared(&disk));
    let db = Embedded.open(&(Arc::new(vfs.clone()) as _), &process).unwrap();
    let revision = db.put(b"x", "1").unwrap();
    // After this flush, the condition on `x` must be read from a table.
    db.store().flush().unwrap();
    let (op, path_contains) = (OpKind::Read, ".sst".to_string());
    vfs.fail(Rule { op, path_contains, nth: 1, times: Times::Once, error: Fault::Eio });
    let mut first = WriteBatch::default();
    first.check(b"x", Expect::Seq(revision)).put(b"y", "1");
    db.write(first).unwrap_err();
    let mut second = WriteBatch::default();
    second.check(b"y", Expect::Absent).put(b"z", "1");
    assert!(matches!(db.write(second), Ok(WriteOutcome::Done { .. })));
    drop(db);
    let db = Embedded.open(&shared(&disk), &process).unwrap();
    assert!(db.get(b"y").unwrap().is_none() && db.get(b"z").unwrap().is_some());
}
