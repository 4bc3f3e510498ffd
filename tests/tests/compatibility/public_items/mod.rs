//! Checks that programs which were written for an earlier version still compile. Each function in these modules
//! calls a public function of that version, or creates a value of a public type from its fields. The functions
//! never run.
//!
//! - [`client`], [`lsm`], [`api`]: items of commit 2e300d3, the oldest supported version;
//! - [`of_9768bfed`]: all further items of commit 9768bfed. `kv-vfs`, `kv-vlog` and `kv-manifest` are covered from
//!   this commit on;
//! - [`of_2bea7820`]: all further items of commit 2bea7820;
//! - [`of_7dcde7b8`]: all further items of commit 7dcde7b8;
//! - [`of_fe6043cd`]: all further items of commit fe6043cd, and the paths of the crate `kvnode`.
//!
//! If a function no longer compiles, programs of users break, too. Restore the old name as a deprecated alias
//! in `old_names.rs` of its crate. For the public items of a later version, add a folder beside these.
#![expect(
    dead_code,
    clippy::let_underscore_future,
    clippy::extra_unused_lifetimes,
    clippy::needless_update,
    clippy::too_many_arguments,
    reason = "the functions only have to compile, also after a type gets another field"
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
mod api;
#[rustfmt::skip]
mod client;
#[rustfmt::skip]
mod lsm;
mod of_2bea7820;
mod of_7dcde7b8;
mod of_9768bfed;
mod of_fe6043cd;
