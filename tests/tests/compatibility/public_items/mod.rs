//! Checks that programs which use the visible items of `kv-client` and `kv-lsm` still compile. The functions never run.
#![allow(dead_code, clippy::let_underscore_future, reason = "the functions only have to compile")]

/// Checks that a type still implements these traits.
macro_rules! has_traits {
    ($type:ty: $($bounds:tt)+) => {
        const _: fn() = || {
            fn has<T: $($bounds)+>() {}
            has::<$type>();
        };
    };
}

// One item a line.
#[rustfmt::skip]
mod client;
#[rustfmt::skip]
mod lsm;

mod uses_client;
mod uses_cold;
mod uses_db;
