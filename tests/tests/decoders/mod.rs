//! Decoders of everything that arrives on a connection: preambles, frames, requests and replies. They get
//! valid bytes with random changes, and random bytes.
//!
//! Three things are checked for each input:
//!
//! - nothing panics;
//! - the memory stays within `memory_max`;
//! - a decoded message that is encoded and decoded again is the same.
//!
//! `tests/fuzz/targets/frames.rs` uses the other files of this folder, too.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test that cannot go on has failed")]

mod decoder;
mod generate;
mod messages;
mod streams;
mod versions;

use std::thread;

use kv_proof::allocator::{Counting, peak};
use kv_tests::{number_from_env, seed};
use rand::rngs::StdRng;
use rand::seq::IndexedMutRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::generate::Generator;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Number of inputs in the normal tests. The environment variable `KV_FUZZ_INPUTS` sets another one.
const INPUTS: u64 = 100_000;
/// Number of threads. It does not depend on the machine, so that a seed gives the same inputs everywhere.
const THREADS: u64 = 2;

fn fuzz(mut rng: StdRng, inputs: u64) {
    let mut generator = Generator::new(rng.random());
    let mut decoders = streams::decoders();
    decoders.extend(messages::decoders(&mut generator));
    decoders.extend(versions::decoders());
    for _ in 0..inputs {
        decoders.choose_mut(&mut rng).unwrap().run(&mut rng);
    }
}

/// Catches: a length that is used before it is checked; a value that encoding and decoding change.
#[test]
fn invalid_bytes_cause_an_error_and_no_harm() {
    let (seed, inputs) = (seed(), number_from_env("KV_FUZZ_INPUTS", INPUTS));
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let rng = StdRng::seed_from_u64(seed.wrapping_add(thread));
            scope.spawn(move || fuzz(rng, inputs.div_ceil(THREADS)));
        }
    });
}
