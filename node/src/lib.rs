//! kvnode: one node of the replicated key-value store for large values.
//!
//! Main modules, in the order in which a process uses them: [`config`] (settings), [`datadir`] (check and lock of
//! the data directory), [`server`] (start and stop of the node), [`http`] (monitoring), [`tls`] (certificates),
//! [`process`] (limits, signals and exit codes).
//!
//! This crate puts a node together from `kv-replica` (Raft and the services) and `kv-gateway` (HTTP and S3).

pub mod allocator;
pub mod config;
pub mod datadir;
pub mod http;
mod idle_threads;
pub mod log;
pub mod process;
pub mod runtime;
pub mod server;
mod systemd;
pub mod tls;

#[cfg(fuzzing)]
pub use kv_gateway::fuzzing;
