//! Public items of commit fe6043cd that the earlier commits did not have, except those that are hidden from the
//! documentation. Only `kv-api` and `kv-manifest` have any. The calls that tarpc generates are recorded as golden frames.
//!
//! [`node`] has all paths of the crate `kvnode`.
#![expect(unused_imports, reason = "`use PATH as _` shows that the path exists")]

// One item a line.
#[rustfmt::skip]
mod api;
#[rustfmt::skip]
mod manifest;
#[rustfmt::skip]
mod node;
