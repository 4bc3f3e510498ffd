//! Tests of the program `kvadmin` against a node in memory: output formats, exit codes, import and export.
//! Tests with real nodes are in `tests/tests/end_to_end`.
#![expect(clippy::disallowed_methods, reason = "tests create files as a user would")]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

mod backup;
mod bench;
mod buckets;
mod damaged;
mod gc;
mod golden;
mod keys;
mod lone_files;
mod lost_ends;
mod maintenance;
mod man_pages;
mod node;
mod object_storage;
mod offline;
mod ranges;
mod remote_backups;
mod run;
mod running;
mod stopped;
mod sweep;
mod timeline;
mod tree;
mod users;
