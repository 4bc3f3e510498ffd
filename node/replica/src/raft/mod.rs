//! Replication with Raft, through the library openraft. Only this folder uses openraft.
//! `RaftNode::start` creates the parts of a member, and spawns their background jobs.
//!
//! ```text
//! service -> RaftNode -> Core::write -> openraft -> LogStore::append -> kv-vlog   (durable, then committed)
//!                                                -> StateMachine::apply -> kv-lsm (pointers only)
//! ```
//! Properties of openraft 0.10, and the rules that follow from them:
//! - The leader sends an entry to followers before its own sync has finished. So a restarted leader must not resume its
//!   term, and openraft never does: it could give the same `(term, index)` to another entry.
//! - A restarted follower renews the lease of its last leader, and neither votes nor stands until it ends. Elections are
//!   off until `directories` allows them.
//! - A change of one voter would skip joint consensus, which the rules for data directories need (`joint`).
//! - A change of a member's record restarts the streams to it, and a snapshot that it is receiving.
//! - openraft cancels no vote, heartbeat or request with entries, so each needs a deadline of its own (`peer/network.rs`).
//! - The default policy of openraft would purge entries that are in no table yet. So only `retention`
//!   triggers snapshots and purges. A snapshot writes nothing, it only pins the state. openraft delays a
//!   purge while a stream to a follower still reads the entries.
//! - The leader sends entries to each follower in a stream of requests. Requests must arrive in order, so
//!   they use one connection. If a request overtakes the previous one, the follower answers "conflict". By
//!   then, it may have acknowledged the entries of the previous request, and openraft takes the conflict for
//!   their loss.
//! - Heartbeats are streams of one request without entries. `health` decides when to send them.
//! - At start, openraft needs the last log id of each term. Its documentation wrongly asks for the first one
//!   (`storage`).
//! - If openraft stops because of an error, the process ends. Otherwise the node would continue to run, but
//!   answer nothing.
//! - Each group of the log contains the committed index. So a restart never returns to an older state.
//! - Log time comes with the entries, from the leader (`log_time`). Applying an entry uses no clock.

mod admission;
mod bootstrap;
mod catch_up;
pub(crate) mod cluster_version;
mod core;
mod directories;
mod handover;
pub mod health;
mod joint;
mod lag;
mod log_holds;
mod membership;
mod node;
mod paired_reads;
pub mod peer;
mod restored;
pub(crate) mod retention;
pub mod runtime;
mod start;
mod storage;
#[cfg(test)]
pub(crate) mod storage_tests;
pub(crate) mod transfer;
mod types;

pub(crate) use self::core::{Core, stopping};
pub use crate::healing::requests::Healing;
pub use crate::members::state::MemberMetrics;
pub(crate) use bootstrap::{Bootstrap, DirectoryRecorder};
pub use cluster_version::ClusterVersion;
pub(crate) use directories::Directories;
pub use directories::Observed;
pub(crate) use handover::Handover;
pub(crate) use health::problem_of;
pub(crate) use lag::CATCH_UP_PATIENCE;
pub use node::RaftNode;
pub(crate) use restored::DIFFERS;
pub use start::{Join, NodeConfig};
pub(crate) use storage::Undecided;
pub use types::Command;
pub(crate) use types::to_vlog_entry;
