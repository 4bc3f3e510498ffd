//! Checks that programs which were written for commit 77e30fb1 still compile. The functions never run.
//!
//! [`client`] and [`lsm`] name each item that the documentation of `kv-client` and `kv-lsm` shows, with its types and
//! traits. `cargo semver-checks` compares neither types nor the items that these crates export from others. A type that
//! neither crate exports is written as `_`. The modules `uses_*` are written as programs are.
//!
//! If a line no longer compiles, programs of users break, too. Change it only together with a step in `CHANGELOG.md`.
#![expect(dead_code, reason = "the functions only have to compile")]
#![allow(
    clippy::type_complexity,
    clippy::needless_lifetimes,
    clippy::borrowed_box,
    clippy::too_many_arguments,
    reason = "the signatures are written out, so that a changed type is noticed"
)]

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
