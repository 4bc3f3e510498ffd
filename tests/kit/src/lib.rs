//! Helpers for the tests of all crates. They depend on no crate of the product.

pub mod damage;
mod effort;
mod wait;

pub use effort::quick_or_long;
pub use wait::{StateWait, wait};
