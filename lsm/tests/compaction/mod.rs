//! Compaction of a whole database: many levels, parallel jobs, idle stores, requested compactions and
//! deadlines.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "test helpers may panic")]

mod crash;
mod damaged;
mod extremes;
mod healing;
mod hidden;
mod idle;
mod jobs;
mod model;
mod parallel;
mod world;
