//! Stores whose cold files are on value disks.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test that cannot go on has failed")]

mod bad_sector;
mod deletion;
mod losses;
mod machine;
mod space;
