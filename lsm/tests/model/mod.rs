//! Compares the database with a sorted map: runs random operations with many option sets. The operations are
//! writes, transactions, changes of other key spaces, reads, iterators, snapshots and checkpoints, with restarts and power losses
//! between them.
//!
//! - `KV_MODEL_SEQUENCES`: number of sequences, each with one option set. Default: two for each option set.
//! - `KV_MODEL_SEED`: runs only the sequence with this seed. A failed test prints its seed.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests may panic")]

mod iterators;
mod map;
mod options;
mod run;
mod watch;

use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, thread};

/// Default number of sequences.
const SEQUENCES: u64 = 2 * options::SETS as u64;

fn number_from_env(name: &str) -> Option<u64> {
    env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Seed of the running sequence. Prints it if the test panics.
struct PanicContext(u64);

impl Drop for PanicContext {
    fn drop(&mut self) {
        if thread::panicking() {
            let (set, _) = options::of(self.0);
            eprintln!("while: KV_MODEL_SEED={} (options: {set})", self.0);
        }
    }
}

#[test]
fn every_option_set_answers_like_a_sorted_map() {
    if let Some(seed) = number_from_env("KV_MODEL_SEED") {
        let _context = PanicContext(seed);
        return run::run(seed);
    }
    let next_seed = AtomicU64::new(0);
    let sequences = number_from_env("KV_MODEL_SEQUENCES").unwrap_or(SEQUENCES);
    let work = || {
        loop {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= sequences {
                break;
            }
            let _context = PanicContext(seed);
            run::run(seed);
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        (0..threads).for_each(|_| drop(scope.spawn(work)));
    });
}
