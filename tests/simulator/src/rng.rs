//! Random numbers for the decisions of the simulation, one stream for each purpose.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Stream of random numbers. Clones share it.
#[derive(Clone, Debug)]
pub struct Rng(Arc<Mutex<StdRng>>);

impl Rng {
    /// Returns the stream with this name. Numbers drawn from one stream do not change those of another one.
    pub fn new(seed: u64, name: &str) -> Self {
        Self(Arc::new(Mutex::new(StdRng::seed_from_u64(xxh3_64_with_seed(name.as_bytes(), seed)))))
    }

    /// Returns a number of the range.
    pub fn range(&self, range: Range<u64>) -> u64 {
        self.0.lock().random_range(range)
    }

    /// Returns true with probability 1/`n`.
    pub fn one_in(&self, n: u64) -> bool {
        self.range(0..n) == 0
    }

    /// Returns a duration, drawn from a range of milliseconds.
    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.range(range))
    }

    /// Returns one of the choices; `None` if there are none.
    pub fn pick<T: Copy>(&self, choices: &[T]) -> Option<T> {
        choices.get(self.range(0..choices.len().max(1) as u64) as usize).copied()
    }
}
