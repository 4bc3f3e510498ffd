//! Damages files: flips bits, and changes lengths. Tests only every 401st bit and length, to fit into
//! continuous integration. [`Share`] says why the number is odd.

use kv_proof::corruption::{Share, sweep};

#[test]
fn damaged_files_cause_errors_and_never_wrong_values() {
    let start = std::time::Instant::now();
    let tally = sweep(Share { every: 401 });
    eprintln!("{tally} {:?}", start.elapsed());
    let failures = tally.failures.len();
    assert!(tally.failures.is_empty(), "{failures} failures:\n{}", tally.failures.join("\n"));
}
