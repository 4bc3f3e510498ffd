//! A lock, an election, a work queue and a cache. They use only the public calls of the client.

mod cache;
mod election;
mod lock;
mod queue;

pub use cache::PrefixCache;
pub use election::Election;
pub use lock::Lock;
pub use queue::{TakenJob, WorkQueue};
