//! Scenarios that broke other systems. The name of each function describes the bug of the other system.
//!
//! `tests/scenarios.rs` runs them, under the numbers that they have in `docs/dev/testing.md`.

mod cold;
mod collect;
mod log;
mod manifest;
mod memory;
mod run;
mod state;

pub use cold::*;
pub use collect::*;
pub use log::*;
pub use manifest::*;
pub use memory::memory_grows_with_the_unpurged_log;
pub use state::*;
