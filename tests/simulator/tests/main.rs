//! Tests of simulated clusters. `seeds` runs the long scenarios; each other module has short ones.
//!
//! `KV_SEED` chooses other latencies and faults for the short scenarios.
// The compiler follows the futures of the client through all layers.
#![recursion_limit = "256"]

mod absences;
mod access;
mod attributes;
mod audit;
mod backup_records;
mod behind;
mod buckets;
mod changes;
mod cluster_version;
mod combined;
mod damaged_keys;
mod downloads;
mod edited_directory;
mod elections;
mod expiry;
mod feed_consumers;
mod feed_records;
mod first_start;
mod follower_reads;
mod full_disk;
mod http;
mod library;
mod members;
mod multipart;
mod network;
mod once;
mod questions;
mod ranges;
mod raw_writes;
mod readers;
mod reclaim;
mod refill;
mod s3;
mod s3_programs;
mod scans;
mod seeds;
mod single_segment;
mod staging;
mod stops;
mod transactions;
mod uploads;
mod users;
mod value_disks;
mod watch;
