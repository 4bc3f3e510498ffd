//! Public items of commit 7dcde7b8 that the earlier commits did not have, except those that are hidden from the
//! documentation. The modules with the name of a crate use each item once. [`auto_traits`] and [`exhaustive`] hold the
//! further promises for `Db` and `Client`. The calls that tarpc generates are recorded as golden frames.
#![expect(unused_imports, reason = "`use PATH as _` shows that the path exists")]
#![allow(
    clippy::type_complexity,
    clippy::needless_lifetimes,
    reason = "the signatures are written out, so that a changed alias is noticed"
)]

// One item a line.
#[rustfmt::skip]
mod api;
#[rustfmt::skip]
mod auto_traits;
#[rustfmt::skip]
mod client;
#[rustfmt::skip]
mod exhaustive;
#[rustfmt::skip]
mod lsm;
