//! Compatibility: directories of earlier versions, public items of the crates, commands and their output,
//! reserved keys, examples in README.md, links in the documents.
#![expect(deprecated, reason = "old functions must continue to work")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

mod commands;
mod directories;
mod documents;
mod public_items;
mod readme;
mod reserved_keys;
#[path = "../end_to_end/s3/client.rs"]
#[expect(dead_code, reason = "the end-to-end tests use the rest")]
mod s3_client;
mod s3_facts;
