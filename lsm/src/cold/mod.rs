//! Cold files: complete segment files that have moved to an object store, byte for byte. The directory keeps a stub
//! of each. Pointers, tables and the log do not change. `docs/dev/format/cold.md` describes the formats.
//!
//! ```text
//! decide -> verify -> reserved -> upload -> read back -> stub -> in use -> unlink the local file
//! recall, GC or drop -> released -> deletion delay, holds, claims -> delete -> gone
//! ```
//!
//! Invariants
//! 1. After a crash at any point, the local file or the object is complete, and the manifest says which.
//! 2. The manifest records an object before it can exist.
//! 3. A store deletes objects only in its own home, and only if no manifest, reader, backup or checkpoint needs them.
//! 4. A thread waits for the object store only inside [`waiting`], or in a call that is about objects. Writes, flushes,
//!    compactions and GC of local files never do.
//!
//! The object store is a *storage tier* (`tier.rs`): `object_storage/`, or the node's value disks (`on_disks/`). The same
//! `workers/` serve both.

pub(crate) mod access;
mod backoff;
mod cache;
mod commands;
mod decide;
mod disks;
pub(crate) mod fetch;
pub(crate) mod files;
mod histories;
pub(crate) mod homes;
mod index;
mod link;
mod local;
mod mover;
mod object_storage;
pub(crate) mod on_disks;
pub(crate) mod options;
pub(crate) mod report;
pub(crate) mod restore;
mod short_values;
pub(crate) mod state;
pub(crate) mod stub;
mod tier;
mod tiers;
pub(crate) mod upload;
pub(crate) mod vfs;
pub(crate) mod workers;

pub use access::waiting;
pub use options::ColdOptions;

#[doc(hidden)]
pub use access::ColdFailure;
#[doc(hidden)]
pub use commands::ColdRecall;
#[doc(hidden)]
pub use decide::{ColdCandidate, ColdDecision, ColdSituation, decide};
#[doc(hidden)]
pub use disks::open_disks;
#[doc(hidden)]
pub use files::ColdCounters;
#[doc(hidden)]
pub use homes::{ColdHold, ColdHome, delete_home, holds, homes, release_claim, release_hold};
#[doc(hidden)]
pub use kv_disks::{DiskSet, DiskSetOptions, DiskState, DiskStatus, Presence};
#[doc(hidden)]
pub use kv_manifest::object_names::home_name;
#[doc(hidden)]
pub use object_storage::why_no_file_moves;
#[doc(hidden)]
pub use on_disks::{MissingFiles, missing, put_margin};
#[doc(hidden)]
pub use report::{ColdStats, ColdVerdict};
#[doc(hidden)]
pub use stub::Stub;
#[doc(hidden)]
pub use tiers::why_moves_free_nothing;
#[doc(hidden)]
pub use vfs::readable;
