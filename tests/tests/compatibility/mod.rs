//! Compatibility: directories of earlier versions, public items of the crates, commands and their output,
//! reserved keys, examples in README.md, links in the documents.

mod bucket_settings;
mod commands;
mod directories;
mod documents;
mod public_items;
mod readme;
mod reserved_keys;
mod s3_facts;
mod stored_records;

// Under these names, `directories/record.sh` copies both into older versions.
use kv_tests::{http, s3 as s3_client};
