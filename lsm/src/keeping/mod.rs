//! Versions of objects: under a keep rule, a write moves the version that it replaces to a hidden key.
//!
//! ```text
//! rules    say which prefixes keep versions
//! plan     a pure function: from an entry and the keys before it, the rows to insert, or a refusal
//! keeper   has the rules of a tree, and remembers the last plans for replicas that cannot read a key
//! scan     reads the versions of objects in order
//! sharing  versions of one object with the same parts
//! ```
//! A hidden key takes over the pointer, so no value is written again. For snapshots, transfers, comparisons and backups,
//! it is an ordinary key.
//!
//! Invariants
//! 1. The value under an object's own key is its newest version. Without one, the newest version is a delete marker.
//!    If that version is lost, a marker stands in for it (`stand_in.rs`).
//! 2. A value record has the key of its object, and the sequence number of its put: see `record_name`.
//! 3. A row that takes over a pointer is in the same memtable as the row that hides the previous owner. So a table keeps
//!    the value from GC until one change-set adds both rows.
//! 4. A compaction may give that table another pointer to the value. Until the flush, GC also keeps the one in the memtable
//!    valid (`store/taken_pointers.rs`).

mod history_heads;
pub(crate) mod keeper;
pub(crate) mod keys;
mod order;
pub(crate) mod plan;
mod recent_results;
mod remote;
mod removed_runs;
mod result_format;
mod rules;
mod scan;
mod sharing;
mod stamp;
pub(crate) mod stand_in;

pub use keys::{
    KEPT_KEY_BYTES_MAX, NULL_VERSION, history_of, kept_key, kept_range, object_of, record_name, version_in,
    version_in_words,
};
pub use order::{KeepOrder, KeepRefusal};
pub use remote::EntryResult;
pub use rules::{KeepRule, KeepRules};
pub use scan::{ScannedVersion, VersionScan, VersionStep, can_read, find_version};
pub use sharing::{PartRepeats, list_to_share};
pub use stamp::{RetainUntil, RetentionMode, VersionLock, VersionStamp};

pub use crate::store::visit_changes_with_kept;
