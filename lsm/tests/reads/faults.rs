//! After a failed read, an iterator returns an error, instead of ending early. If the step is repeated, it
//! reaches the right key.

use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::{Iter, IterOptions, StoreError};
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};

use super::world::{Contents, fill, open};

type Step = fn(&mut Iter) -> Result<bool, StoreError>;

/// Reads all keys and values with `seek` and `step`, and repeats each failed call. Returns them, and the
/// number of failed calls.
fn walk(iter: &mut Iter, seek: Step, step: Step) -> (Vec<(Bytes, Bytes)>, u64) {
    let (mut found, mut failed) = (Vec::new(), 0);
    // Returns `None` for a failed read, after counting it. The caller must then repeat the call.
    let mut count_failure = |result: Result<bool, StoreError>| match result {
        Ok(valid) => Some(valid),
        Err(StoreError::Table(_) | StoreError::Io(_) | StoreError::Vlog(_)) => {
            failed += 1;
            None
        }
        Err(other) => panic!("{other}"),
    };
    let mut valid = loop {
        if let Some(valid) = count_failure(seek(iter)) {
            break valid;
        }
    };
    while valid {
        let value = loop {
            match iter.value() {
                Ok(value) => break value.unwrap().value,
                Err(error) => drop(count_failure(Err(error))),
            }
        };
        found.push((Bytes::copy_from_slice(iter.key().unwrap()), value));
        valid = loop {
            if let Some(valid) = count_failure(step(iter)) {
                break valid;
            }
        };
    }
    (found, failed)
}

/// Makes each read fail in turn, and checks that the iterator still returns everything.
fn check(read_ahead: usize, seek: Step, step: Step, expected: &dyn Fn(&Contents) -> Vec<(Bytes, Bytes)>) {
    let faults = FaultVfs::new(Arc::new(MemVfs::new()));
    let vfs: Arc<dyn Vfs> = Arc::new(faults.clone());
    let db = open(&vfs, "/above/data").unwrap();
    let contents = fill(&db, 60);
    db.flush().unwrap();
    let expected = expected(&contents);
    let mut without_error = 0;
    for nth in 1.. {
        let mut iter = db.iter(IterOptions { read_ahead, ..IterOptions::default() });
        let (op, path_contains) = (OpKind::Read, String::new());
        let before = faults.failed();
        faults.fail(Rule { op, path_contains, nth, times: Times::Once, error: Fault::Eio });
        let (found, failed) = walk(&mut iter, seek, step);
        faults.clear();
        assert!(found == expected, "read {nth}");
        if faults.failed() == before {
            assert!(nth > 20, "only {nth} reads");
            break;
        }
        assert!(failed <= 1);
        without_error += u64::from(failed == 0);
    }
    assert!(
        without_error <= 2,
        "{without_error} failed reads caused no error; only failed read-ahead of table blocks may do so"
    );
}

#[test]
fn forward_iteration_continues_after_a_failed_read() {
    let all = |contents: &Contents| contents.clone().into_iter().collect();
    for read_ahead in [0, 5] {
        check(read_ahead, Iter::seek_first, Iter::next, &all);
    }
}

#[test]
fn backward_iteration_continues_after_a_failed_read() {
    let all = |contents: &Contents| contents.clone().into_iter().rev().collect();
    for read_ahead in [0, 5] {
        check(read_ahead, Iter::seek_last, Iter::prev, &all);
    }
}

#[test]
fn a_failed_multi_get_can_be_repeated() {
    let faults = FaultVfs::new(Arc::new(MemVfs::new()));
    let vfs: Arc<dyn Vfs> = Arc::new(faults.clone());
    let db = open(&vfs, "/above/data").unwrap();
    let contents = fill(&db, 60);
    db.flush().unwrap();
    let keys: Vec<&Bytes> = contents.keys().collect();
    // One of the reads of the 20 values in segments fails.
    let (op, path_contains) = (OpKind::Read, ".seg".to_string());
    faults.fail(Rule { op, path_contains, nth: 7, times: Times::Once, error: Fault::Eio });
    db.multi_get(&keys).unwrap_err();
    let found = db.multi_get(&keys).unwrap();
    assert!(found.into_iter().map(|found| found.unwrap().value).eq(contents.values().cloned()));
}
