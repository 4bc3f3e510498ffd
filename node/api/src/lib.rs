//! Wire protocol of kvnode: request and reply types, the tarpc services, errors, limits, and the transport.
//! This crate depends on no engine and no consensus library.

pub mod admin;
pub mod attributes;
#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod backups;
#[doc(hidden)]
pub mod blocking;
#[doc(hidden)]
pub mod buckets;
pub mod cause;
pub mod cold;
pub mod combining;
#[doc(hidden)]
pub mod disks;
#[doc(hidden)]
pub mod downloads;
pub mod encoding;
#[doc(hidden)]
pub mod environment;
#[doc(hidden)]
pub mod erased;
pub mod error;
#[doc(hidden)]
pub mod feeds;
#[doc(hidden)]
pub mod host;
pub mod kv;
pub mod limits;
#[doc(hidden)]
pub mod listing;
pub mod members;
#[doc(hidden)]
pub mod multipart;
#[doc(hidden)]
pub mod names;
pub mod once;
pub mod overview;
#[doc(hidden)]
pub mod presign;
mod problem;
#[doc(hidden)]
pub mod ranges;
mod reason;
#[doc(hidden)]
pub mod refill;
mod report;
pub mod stats;
#[doc(hidden)]
pub mod system_keys;
pub mod transport;
pub mod units;
pub mod uploads;
pub mod users;
#[doc(hidden)]
pub mod versions;
pub mod watch;

pub use cause::Cause;
pub use error::{KvError, Limit};
pub use limits::{InvalidLimits, Limits};
pub use reason::Reason;
