//! Changes of keys, for watchers and feeds: a list in memory, and files that reach further back.
//!
//! ```text
//! applied entry -> of_entry -> list (memory)
//!                           -> unwritten -> block -> files (with each flush)
//! ```
//! Invariants
//! 1. A flush syncs its changes before its change-set. So after a crash, the files and the replay have all changes.
//! 2. Whatever no intact block covers is a hole. A torn end, damage and a received state need no recovery.
//! 3. A start removes the blocks after the flushed position, so the files have only changes of this history.

mod block;
pub(crate) mod files;
pub(crate) mod list;
pub(crate) mod log;
pub(crate) mod of_entry;
mod packed;
mod read;
mod unwritten;

use bytes::Bytes;
use kv_vlog::{Expiry, LogTime, Op};

pub use self::read::{log_stats, visit_logged, visit_recent};
use crate::key::Seq;
use crate::store::tree::LsmTree;
use of_entry::DoneEntry;

/// Operation that reports the puts of its entry as [`StoredKind::Amendment`]. It follows the changes and checks, and the
/// entry has fewer than 65,536 operations. It names no put, so it changes no data, and needs no feature.
pub const AMENDMENT: Op = Op::Kept { op: u16::MAX, revision: 0, written_at: None };

/// Maximum of [`ChangeFacts::label`].
pub const LABEL_MAX: u8 = 3;

/// Returns the operation that gives the puts of its entry a [label](ChangeFacts::label), from 1 to [`LABEL_MAX`]. Otherwise
/// it is like [`AMENDMENT`].
#[must_use]
pub const fn label_op(label: u8) -> Op {
    Op::Kept { op: u16::MAX, revision: label as u64, written_at: None }
}

/// Returns the argument of [`label_op`], if that has made this operation.
#[must_use]
pub fn label_of(op: &Op) -> Option<u8> {
    let Op::Kept { op: u16::MAX, revision, written_at: None } = op else { return None };
    u8::try_from(*revision).ok().filter(|label| (1..=LABEL_MAX).contains(label))
}

/// A put or a delete that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredChange {
    /// The key.
    pub key: Bytes,
    /// Revision of the change.
    pub revision: Seq,
    /// Length and expiry of the new value; `None`: a delete.
    pub put: Option<(u64, Expiry)>,
}

/// Effect of a change on its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredKind {
    /// A new value.
    Put,
    /// A delete without a keep rule.
    Delete,
    /// A delete under a keep rule.
    DeleteMarker,
    /// The removal of a version. The change has a value if an older version has become the current one.
    VersionRemoved,
    /// New attributes, a new lock or expiry, a mended value, or a put with [`AMENDMENT`].
    Amendment,
}

/// Facts about a [`StoredChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeFacts {
    /// Effect of the change.
    pub kind: StoredKind,
    /// Id of the version as clients see it, which may be [`NULL_VERSION`](crate::keeping::NULL_VERSION). `None`: the key has no
    /// keep rule.
    pub version_id: Option<u64>,
    /// True if the object's own key has not changed. Length and expiry are then those of the old version.
    pub is_old_version: bool,
    /// Number that the writer has given a put, and that the engine does not interpret; 0: none.
    pub label: u8,
    /// Log time of the change.
    pub time: LogTime,
}

/// State of the files of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeLogStats {
    /// Length of all files.
    pub bytes: u64,
    /// Log time of the oldest change; `None`: there is none.
    pub since: Option<LogTime>,
    /// Number of appends that have failed since the start.
    pub failed_appends: u64,
}

/// Adds the changes of an entry to the list and the log of a tree. Call it before the entry is visible: a watcher takes
/// both for complete up to the newest read point.
pub(crate) fn record(tree: &LsmTree, done: &DoneEntry<'_>) {
    if tree.options.change_list_bytes == 0 {
        return;
    }
    let mut list = tree.changes.lock();
    let mut add_to = |logged: &mut dyn FnMut(packed::PackedChange<'_>)| {
        done.visit(|change| {
            list.push(change);
            if !change.is_hidden() {
                logged(change);
            }
        });
    };
    match tree.change_log.as_ref().filter(|log| log.is_on()) {
        Some(log) => log.add(done.entry.at.index, add_to),
        None => add_to(&mut |_| {}),
    }
}
