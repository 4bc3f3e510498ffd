//! One replica of a kvnode cluster: Raft on the storage engine, and the tarpc services that answer clients and other nodes.
//!
//! A request passes [`service`] (rights, limits, reads), `ranges` (ownership of keys) and [`raft`] (replication).
//! This crate knows neither HTTP nor the settings of the program. The crate `kvnode` adds them.

pub mod address;
mod catalog;
pub mod disk;
pub mod fatal;
mod fixed_limits;
mod healing;
mod identity;
mod log_time;
mod members;
pub mod metrics;
pub mod raft;
mod ranges;
pub mod service;
mod tasks;
mod tenants;
mod upload_record;
mod users;
mod value_disks;

pub use fixed_limits::FixedLimits;
pub use members::certificates::check_certificates;
pub use raft::retention::RETAINED_BYTES_DEFAULT;
pub use ranges::{Provisioner, SecretEpoch, SecretSource};
pub use users::{AccessKey, AccessRules, ConfiguredKey, Provision, TokenRule, why_secret_is_needed};
