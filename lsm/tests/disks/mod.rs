//! The set of value disks, without a store above it.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test that cannot go on has failed")]

mod crash;
mod faults;
mod holds;
mod placement;
mod real;
mod retirement;
mod stalls;
mod states;
mod world;
