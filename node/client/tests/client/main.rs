//! The client against a fake node over real TCP.

#![expect(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

mod calls;
mod causes;
mod failures;
mod fake;
mod groups;
mod objects;
mod once;
mod scans;
mod strangers;
mod watches;
