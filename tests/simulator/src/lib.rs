//! Simulation of whole clusters with their network and disks, in one process, one thread and simulated time.
//! The seed decides everything that happens.
//!
//! A short scenario is a test: see [`simulate`]. Long ones, whose seed chooses the faults, are in `runs`, and the
//! program `simulate` runs them.
//!
//! Modules in reading order:
//! - The process: `simulation`, and `machine` (the true time).
//! - The machines: `clocks`, `net`, `disk`, `value_disks`, `exec` (engine workers), `pool`, `receiver` (of webhooks),
//!   `settings`, `cluster`.
//! - The checks: `check` and `checksums` (invariants), `workload` (clients), `history` (their answers).
//! - The events: `faults`, `operator` (repairs after faults), `scenario` (what a test uses).

mod check;
mod checksums;
mod clocks;
mod cluster;
mod disk;
mod exec;
mod faults;
mod history;
mod machine;
mod net;
mod operator;
mod pool;
mod receiver;
mod rng;
mod runs;
mod scenario;
mod settings;
mod simulation;
mod trace;
mod value_disks;
mod values;
mod workload;

pub use disk::Backup;
pub use faults::Fault;
pub use pool::{HeldWork, SlowPool};
pub use receiver::{ReceiverMood, SimulatedReceiver};
pub use runs::run_program;
pub use scenario::{SimulatedCluster, World, simulate};
pub use value_disks::DiskOperator;
