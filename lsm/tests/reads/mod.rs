//! Reads: iterators with read errors, parallel reads, the value cache, checkpoints with power loss or
//! concurrent writes, and statistics.
#![expect(clippy::unwrap_used, clippy::panic, reason = "tests may panic")]

mod checkpoint;
mod export;
mod faults;
mod held;
mod neighbours;
mod parallel;
mod stats;
mod values;
mod world;
