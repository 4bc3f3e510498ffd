//! Interfaces of scripts and dashboards: commands, flags, environment variables, settings, defaults, JSON fields,
//! metrics, HTTP and S3 answers. Additions are allowed; removals and renamings fail.
//!
//! The text files of this directory list what commit 77e30fb1 has, except for the changes in `CHANGELOG.md`.
//! `KV_BLESS=1` adds what is new, and removes nothing. Take out the added lines that depend on timing, such as
//! the parts of the disk that are in use.

mod flags;
mod http;
mod json;
mod metrics;
mod s3;
mod s3_buckets;
mod settings;

use std::collections::BTreeSet;
use std::path::Path;

use kv_tests::files;

/// Panics if a line of `recorded` is not in `found`. With `KV_BLESS`, first adds `found` to the file.
#[track_caller]
fn nothing_is_missing(file: &str, recorded: &str, found: &BTreeSet<String>) {
    if std::env::var_os("KV_BLESS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility/commands").join(file);
        let all: BTreeSet<&str> = recorded.lines().chain(found.iter().map(String::as_str)).collect();
        let text: String = all.into_iter().flat_map(|line| [line, "\n"]).collect();
        files::write(&path, text.as_bytes());
    }
    // A field that was recorded as null may have a value in `found`.
    let has_value = |line: &str| {
        let field = line.strip_suffix("null");
        field.is_some_and(|field| found.iter().any(|line| line.starts_with(field)))
    };
    let missing = recorded.lines().filter(|line| !found.contains(*line) && !has_value(line));
    let missing: Vec<&str> = missing.collect();
    assert!(!recorded.is_empty() || std::env::var_os("KV_BLESS").is_some(), "{file} is empty");
    assert!(missing.is_empty(), "removed, renamed or changed, see {file}:\n{}", missing.join("\n"));
}
