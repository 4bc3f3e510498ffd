//! Reads of the versions that buckets keep. Their changes are in `writing/versions.rs`.

mod listing;
mod moments;
mod opening;
mod stamps;
mod usage;

pub(super) use self::listing::page;
pub(super) use self::opening::open;
pub(super) use self::stamps::{engine_lock, engine_retention, engine_stamp};
pub(super) use self::usage::usage_page;
