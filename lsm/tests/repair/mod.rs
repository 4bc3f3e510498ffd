//! Repair: keeps intact data unchanged, restores damaged data as far as it can be read, and reports the rest.
#![expect(clippy::disallowed_methods, reason = "tests damage files behind the engine's back")]
#![expect(
    clippy::panic,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

mod damaged;
mod faults;
mod first_entries;
mod fixture;
mod histories;
mod hold;
mod kept;
mod last_segment;
mod log;
mod restore;
mod script;
mod sweep;
mod undecided;
mod versions;
mod whole;
