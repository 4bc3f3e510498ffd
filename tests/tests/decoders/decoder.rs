//! A decoder under test, and the inputs for it.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::peak;

/// Maximum size of an input, in bytes. Repeated parts would otherwise make inputs longer and longer.
const INPUT_BYTES_MAX: usize = 16 << 10;
/// Maximum number of changed inputs that are kept for further changes.
const KEPT_MAX: usize = 1_000;
/// Bytes at which encodings change: varints, lengths, variants; in CBOR also long and open lists, maps, tags and null.
const EDGES: [u8; 14] = [0, 1, 2, 0x7f, 0x80, 0xff, 0x5b, 0x9a, 0x9f, 0xa0, 0xa1, 0xbf, 0xc2, 0xf6];

/// Value of `head_bytes` for inputs that have no head before the message.
pub const NO_HEAD: Option<usize> = None;

/// Checks one input. Returns false if the decoder refuses it.
pub type Check = fn(&Bytes) -> bool;

/// A decoder under test, with valid inputs.
pub struct Decoder {
    name: String,
    /// Length of the head before a message, or [`NO_HEAD`]. The last four bytes of the head are the length of
    /// the message.
    pub head_bytes: Option<usize>,
    /// The valid inputs of [`Decoder::new`], then changed ones that are valid, too.
    pub inputs: Vec<Bytes>,
    /// Number of inputs of [`Decoder::new`].
    original_count: usize,
    pub check: Check,
}

impl Decoder {
    /// Returns a decoder. Panics if it refuses one of the inputs.
    pub fn new(name: &str, head_bytes: Option<usize>, inputs: Vec<Bytes>, check: Check) -> Self {
        assert!(!inputs.is_empty(), "{name}: no inputs");
        for input in &inputs {
            assert!(check(input), "{name}: a valid input is refused: {}", hex::encode(input));
        }
        Self { name: name.into(), head_bytes, original_count: inputs.len(), inputs, check }
    }

    /// Checks a new input. Prints it if the check panics.
    pub fn run(&mut self, rng: &mut StdRng) {
        let input = Bytes::from(self.new_input(rng));
        match catch_unwind(AssertUnwindSafe(|| (self.check)(&input))) {
            Ok(false) => {}
            Ok(true) => {
                // Replaces a random changed input, or adds this one while there are only few.
                let place = self.original_count + rng.random_range(0..KEPT_MAX);
                match self.inputs.get_mut(place) {
                    Some(kept) => *kept = input,
                    None => self.inputs.push(input),
                }
            }
            Err(panic) => {
                eprintln!("{}: the check failed for these bytes: {}", self.name, hex::encode(&input));
                resume_unwind(panic)
            }
        }
    }

    fn new_input(&self, rng: &mut StdRng) -> Vec<u8> {
        if rng.random_ratio(1, 16) {
            return random_bytes(100, rng);
        }
        let input = self.inputs.choose(rng).unwrap();
        match self.head_bytes {
            // Changes only the message, and corrects its length in the head. With a wrong length, the decoder
            // refuses most inputs before it reads the message.
            Some(head_bytes) if rng.random_ratio(7, 8) => {
                let (head, rest) = input.split_at(head_bytes);
                let (head, length) = head.split_last_chunk().unwrap();
                let (message, attachments) = rest.split_at(u32::from_le_bytes(*length) as usize);
                let message = changed(message, rng);
                let length = (message.len() as u32).to_le_bytes();
                [head, &length[..], &message[..], attachments].concat()
            }
            _ => changed(input, rng),
        }
    }
}

/// Returns the maximum memory for decoding an input of `bytes` bytes. The most memory is needed for lists: an
/// operation takes 2 bytes in a message, and more than 100 in memory. The limit is higher, but still low enough
/// to reveal memory that is allocated for an unchecked length.
fn memory_max(bytes: usize) -> i64 {
    1024 * bytes as i64 + (64 << 10)
}

/// Decodes an input with `read`. Checks the memory that this needs, and that the result is still the same after
/// `write` has encoded it and `read` has decoded it again. Returns false if the input is invalid.
pub fn check<T: Debug>(
    input: &Bytes,
    read: impl Fn(&Bytes) -> Option<T>,
    write: impl Fn(&T) -> Vec<u8>,
) -> bool {
    let (decoded, memory) = peak(|| read(input));
    assert!(memory <= memory_max(input.len()), "{} bytes needed {memory} bytes of memory", input.len());
    let Some(decoded) = decoded else { return false };
    let again = read(&write(&decoded).into());
    assert_eq!(format!("{:?}", Some(decoded)), format!("{again:?}"), "encoded and decoded again");
    true
}

/// Returns a copy of `bytes` with one to four changes.
fn changed(bytes: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..rng.random_range(1..=4) {
        let from = rng.random_range(0..=bytes.len());
        let to = (from + rng.random_range(1..=8)).min(bytes.len());
        match rng.random_range(0..12) {
            0..4 if from < to => bytes[from] ^= 1u8 << rng.random_range(0..8u32),
            4..7 if from < to => bytes[from] = *EDGES.choose(rng).unwrap(),
            7 => bytes.truncate(from),
            8 => drop(bytes.drain(from..to)),
            9 => {
                let repeated = bytes[from..to].repeat(rng.random_range(1..100));
                drop(bytes.splice(from..from, repeated));
            }
            _ => drop(bytes.splice(from..from, random_bytes(8, rng))),
        }
    }
    bytes.truncate(INPUT_BYTES_MAX);
    bytes
}

fn random_bytes(bytes_max: usize, rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = vec![0; rng.random_range(0..=bytes_max)];
    rng.fill(&mut bytes[..]);
    bytes
}
