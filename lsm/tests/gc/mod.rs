//! Value GC while the store is read, written and killed.
//!
//! By default, the crash tests lose power at only some of the disk operations. `KV_CRASH_ALL=1` tests all of
//! them, `KV_CRASH_AT=<number of the operation>` only one.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

mod collect;
mod compaction;
mod crash;
mod direct;
mod explained;
mod faults;
mod fire;
mod foreseen;
mod full;
mod held;
mod holds;
mod killed;
mod parts;
mod readers;
mod recycle;
mod repairs;
mod script;
mod space;
mod support;
mod sweep;
mod worker;

use crate::snapshot::{crash_helpers, node};
