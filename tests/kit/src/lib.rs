//! Helpers for the tests of all crates. They depend on no crate of the product.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

pub mod damage;
mod effort;
mod wait;

pub use effort::quick_or_long;
pub use wait::{StateWait, wait};
