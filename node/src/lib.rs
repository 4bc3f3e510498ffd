//! kvnode: one node of the replicated key-value store for large values.
//!
//! Main modules, in the order in which a process uses them: [`config`] (settings), [`datadir`] (check and lock of
//! the data directory), [`server`] (start and stop of the node), [`raft`] (replication), [`service`] (client
//! requests), [`http`] and [`metrics`] (monitoring), [`tls`] (certificates), [`process`] (limits, signals and exit
//! codes).

// The compiler follows the futures of a request through all layers to prove that they are `Send`.
#![recursion_limit = "256"]

pub mod config;
pub mod datadir;
pub mod disk;
mod fixed_limits;
mod gateway;
#[cfg(test)]
#[path = "../api/tests/wire/golden/frames.rs"]
mod golden_frames;
mod healing;
pub mod http;
mod identity;
pub mod log;
mod log_time;
mod members;
pub mod metrics;
pub mod process;
pub mod raft;
mod ranges;
pub mod server;
pub mod service;
mod systemd;
mod tasks;
pub mod tls;
mod upload_record;
mod users;

#[doc(hidden)]
pub use fixed_limits::FixedLimits;
#[cfg(fuzzing)]
pub use gateway::fuzzing;
#[doc(hidden)]
pub use tasks::{WorkStage, delay_blocking_work};
