//! Decoders of everything that arrives on a connection: preambles, frames, requests and replies. They get
//! valid bytes with random changes, and random bytes.
//!
//! Three things are checked for each input:
//!
//! - nothing panics;
//! - the memory stays within `memory_max`;
//! - a decoded message that is encoded and decoded again is the same.
//!
//! `tests/fuzz/targets/frames.rs` uses the same decoders.

mod decoder;
mod generate;
mod messages;
mod recorded;
mod streams;
mod versions;

use std::thread;

use kv_api::admin::AdminResponse;
use kv_api::kv::KvRequest;
use kv_api::transport::codec::Decode as _;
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

/// Catches: memory for a claimed length; a tree of the whole input, built before a limit is checked.
#[test]
fn deep_or_long_cbor_is_refused_without_memory() {
    let list_of = |items: u32| [&[0x9a][..], &items.to_be_bytes()].concat();
    let deep = vec![0x81; 8 << 20];
    let claimed = list_of(u32::MAX);
    let long = [list_of(8 << 20), vec![0x40; 8 << 20]].concat();
    let open = [vec![0x9f], vec![0x40; 8 << 20], vec![0xff]].concat();
    // The list of a cold request, and the `more` of a get.
    for start in [&b"\0\xa1\x6bBucketSizes\xa1\x68prefixes"[..], b"\x01\0\0\0\0\xa1\x61x"] {
        KvRequest::decode(&[start, if start[0] == 0 { &[0x80] } else { &[0xf6] }].concat()).unwrap();
        for value in [&deep, &claimed, &long, &open] {
            let request = [start, value].concat();
            let (decoded, memory) = peak(|| KvRequest::decode(&request));
            assert!(decoded.is_err() && memory <= 1 << 10, "{memory} bytes");
        }
    }
    for value in [&deep, &claimed] {
        let reply = [&b"\0\xa1\x68Segments\xa1\x62Ok"[..], value].concat();
        let (decoded, memory) = peak(|| AdminResponse::decode(&reply));
        assert!(decoded.is_err() && memory <= 1 << 10, "{memory} bytes");
    }
}

/// Catches: a search for unknown fields that copies each item.
#[test]
fn the_cold_request_with_most_items_needs_little_memory() {
    let items = (1_u32 << 18) - 7;
    let list = [&[0x9a][..], &items.to_be_bytes(), &vec![0x40; items as usize]].concat();
    let request = [&b"\0\xa1\x6bBucketSizes\xa2\x61x\xf6\x68prefixes"[..], &list].concat();
    let (decoded, memory) = peak(|| KvRequest::decode(&request));
    // Each `Bytes` takes 32 bytes, and its list grows by doubling.
    assert!(decoded.is_ok() && memory <= 13 << 20, "{memory} bytes");
}
