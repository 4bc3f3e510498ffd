//! Raft snapshots: one store exports its state, and another one receives and installs it. Also tests purges,
//! which delete the log entries that snapshots replace.
//!
//! By default, the crash tests lose power at only some of the disk operations. `KV_CRASH_ALL=1` tests all of
//! them, `KV_CRASH_AT=<number of the operation>` only one.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

mod crash;
pub mod crash_helpers;
mod faults;
mod fork;
mod install;
mod interleave;
pub mod node;
mod purge;
mod transfer;
