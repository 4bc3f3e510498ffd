//! Short runs of the tests of this crate. `scenarios.rs` is a program of its own, because it counts allocations.

mod changes;
mod cold;
mod history;
mod scale;
mod sweeps;
mod transfer;
