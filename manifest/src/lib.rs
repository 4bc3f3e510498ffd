//! The manifest: a log of change-sets that lists the files of a data directory.
//!
//! Each change-set adds, moves and removes tables and segments atomically. All change-sets, applied in order,
//! give the [`ManifestState`]. The file `CURRENT` names the manifest file in use. A file that the state does
//! not name is not part of the data; a file that the state names must exist.
//!
//! The crate stores plain ids, bounds and counts. It opens no table and no segment, and does not depend on
//! `kv-lsm` or `kv-vlog`. `docs/dev/format/manifest.md` describes the format byte by byte.
//!
//! Reading order: [`Edit`], [`ManifestState`], [`Manifest`]; then [`dump_manifest`], which tools use, and
//! [`cross_check`], which compares the directory with the state on open.

mod apply;
mod coding;
mod cold;
mod directory;
mod edit;
mod error;
mod files;
mod format;
#[doc(hidden)]
pub mod history;
mod key_spaces;
mod manifest;
pub mod names;
#[doc(hidden)]
pub mod object_names;
mod state;
mod tools;

#[cfg(test)]
mod tests;

pub use coding::{DecodeError, decode_change_set, encode_change_set};
pub use cold::ColdCatalog;
pub use directory::{CrossCheck, DirectoryIdentity, Problem, cross_check, remove_orphans};
pub use edit::{
    ChangeSet, ColdClaim, ColdObjectState, Edit, Identity, LogChecksum, LogPosition, SealedInfo, SegmentRef,
    TableMeta, TimeStep, TransferMark,
};
pub use error::ManifestError;
pub use files::{TornTail, replace_file};
pub use format::FORMAT_VERSION;
pub use key_spaces::KeySpaces;
pub use manifest::{FileNumberAllocator, Manifest, RecordedLogTime};
pub use state::{InvalidEdit, ManifestState, SegmentKind, SegmentMeta};
pub use tools::{
    LoggedChangeSet, ManifestDump, SalvagedManifest, current_manifest, dump_manifest, salvage_manifest,
};
