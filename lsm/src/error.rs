//! Errors of tables and of the engine. There is one variant for each way in which a caller can react.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kv_disks::DiskError;
use kv_manifest::ManifestError;
use kv_vlog::VlogError;

/// An error of the engine.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Settings or arguments are invalid.
    #[error("invalid: {0}")]
    Invalid(String),
    /// The directory is open already, in another process or in this one.
    #[error("cannot take the lock: {} is in use by {holder}", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// Description of the process that has opened it.
        holder: String,
    },
    /// Error of a segment, or of the log in it.
    #[error("{}", advised(.0, matches!(.0, VlogError::Corruption { .. })))]
    Vlog(#[source] VlogError),
    /// Error of the manifest.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// Error of a table.
    #[error("{}", advised(.0, is_damaged_table(.0)))]
    Table(#[source] TableError),
    /// Files are missing, or have a wrong length.
    #[error("{}", with_advice(.0))]
    Damaged(String),
    /// The whole object of a cold file is missing. Unlike other damage, this may end when an absent disk is mounted.
    #[error("{}", with_advice(.0))]
    MissingObject(String),
    /// A snapshot from another node is invalid. No part of it is used.
    #[error("a received snapshot is invalid: {0}")]
    Received(String),
    /// The log cannot be purged up to entry `index`, because not all entries up to it are in tables yet.
    #[error("the log cannot be purged up to entry {index}: {}", not_flushed_reason(*flushed))]
    NotFlushed {
        /// Last entry that the caller wanted to purge.
        index: u64,
        /// Last entry that is in tables.
        flushed: Option<u64>,
    },
    /// The requested past revision cannot be read any more.
    #[error("revision {asked} cannot be read any more; the oldest readable revision is {oldest}")]
    Compacted {
        /// Requested revision.
        asked: u64,
        /// Oldest revision that can be read.
        oldest: u64,
    },
    /// A garbage collection was cancelled. It has changed nothing.
    #[error("garbage collection was cancelled: {0}")]
    Cancelled(String),
    /// The disk has no free space for a table. Nothing is lost, and the write of the table is repeated
    /// automatically.
    #[error("no room on the disk for a table, which is written later: {why}")]
    NoRoom {
        /// Error of the file system.
        why: String,
    },
    /// An earlier write or sync failed. No write is acknowledged until the directory is opened again.
    #[error("stopped after a failed write: {why}")]
    Poisoned {
        /// The first failure.
        why: String,
    },
    /// The operating system returned an error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A condition of a write does not hold. Nothing was written.
    #[error("nothing was written: {}", refusal_reason(key, *current))]
    Refused {
        /// Key of the first condition that does not hold.
        key: Bytes,
        /// Current revision of the key; `None`: the key does not exist.
        current: Option<u64>,
    },
    /// [`Db::close`](crate::Db::close) was called on another handle of the database. A write that ran at the same
    /// time may have taken effect.
    #[error("the database is closed: drop its handles, then open it again")]
    Closed,
    /// The call would change a database that [`Db::open_read_only`](crate::Db::open_read_only) has opened.
    #[error("the database was opened read-only: to change it, open it with `Db::open`")]
    ReadOnly,
    /// The disk has too little free space for a write that sets a key. Nothing was written. Reads and deletes continue,
    /// and puts work again when there is space.
    #[error("nothing was written, because the disk is full: {why}; delete keys, or free disk space")]
    DiskFull {
        /// Description of the shortage.
        why: String,
    },
}

#[doc(hidden)]
impl From<DiskError> for StoreError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Invalid(why) => Self::Invalid(why),
            DiskError::DamagedList => VlogError::Corruption {
                file: kv_manifest::names::DISKS.into(),
                offset: 0,
                why: error.to_string(),
            }
            .into(),
            DiskError::Io(error) => Self::Io(error),
        }
    }
}

/// Text after the description of damage.
const CHECK_ADVICE: &str = "; with the node stopped, `kvadmin check --data-dir D` lists all damage";

impl StoreError {
    /// Returns the error for a directory that `holder` has opened.
    pub(crate) fn in_use(dir: &Path, holder: String) -> Self {
        StoreError::InUse { dir: dir.into(), holder }
    }

    /// Returns the error for a cold file whose object is missing.
    pub(crate) fn missing_object(file: u64) -> Self {
        StoreError::MissingObject(format!(
            "{}: its object is missing",
            kv_manifest::names::segment_name(file)
        ))
    }

    /// Returns true if the directory is open already, in another process or in this one.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(self, StoreError::InUse { .. })
    }

    /// Returns true if the whole object of a cold file is missing.
    #[doc(hidden)]
    #[must_use]
    pub fn is_missing_object(&self) -> bool {
        match self {
            StoreError::Io(error) | StoreError::Vlog(VlogError::Io(error)) => {
                kv_vfs::is_missing_object(error)
            }
            other => matches!(other, StoreError::MissingObject(_)),
        }
    }

    /// Returns true if the stored bytes are damaged, or the disk cannot read them.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_damage() || matches!(self, Self::Io(error) if kv_vfs::is_bad_sector(error))
    }

    /// Makes damage of a bad sector, and of a cold object that is missing or has wrong bytes. Leaves other errors as they are.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_as_damage(self) -> Self {
        match self {
            StoreError::Io(lost) if kv_vfs::is_missing_object(&lost) => {
                StoreError::MissingObject(lost.to_string())
            }
            StoreError::Io(lost) if kv_vfs::is_bad_sector(&lost) => StoreError::Damaged(lost.to_string()),
            other => other,
        }
    }

    /// Returns the text of the error without the advice to stop the node. That is wrong while a repair is under way.
    #[doc(hidden)]
    #[must_use]
    pub fn without_advice(&self) -> String {
        match self {
            StoreError::Vlog(error) => error.to_string(),
            StoreError::Table(error) => error.to_string(),
            StoreError::Damaged(why) | StoreError::MissingObject(why) => why.clone(),
            other => other.to_string(),
        }
    }

    /// Returns true if data on the disk is damaged, so that another attempt does not help.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            StoreError::Damaged(_) | StoreError::MissingObject(_) => true,
            StoreError::Vlog(error) => matches!(error, VlogError::Corruption { .. }),
            StoreError::Table(error) => is_damaged_table(error),
            StoreError::Manifest(error) => {
                matches!(error, ManifestError::Corruption { .. } | ManifestError::LostCurrent { .. })
            }
            StoreError::Invalid(_)
            | StoreError::InUse { .. }
            | StoreError::Received(_)
            | StoreError::NotFlushed { .. }
            | StoreError::Compacted { .. }
            | StoreError::Cancelled(_)
            | StoreError::NoRoom { .. }
            | StoreError::Poisoned { .. }
            | StoreError::Refused { .. }
            | StoreError::Closed
            | StoreError::ReadOnly
            | StoreError::DiskFull { .. }
            | StoreError::Io(_) => false,
        }
    }
}

impl StoreError {
    /// Returns true if the disk had no free space for a new file that is not in use yet. If the sync of a
    /// table fails for this reason, the error is `TableError::SyncFailed`, and does not count: it is then
    /// unknown what is on disk.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let io_error = match self {
            StoreError::Io(error) | StoreError::Table(TableError::Io(error)) => error,
            _ => return false,
        };
        kv_vfs::is_full(io_error)
    }
}

/// Bytes of a key that an error shows.
const KEY_SHOWN_BYTES: usize = 64;

/// Returns the beginning of a key as text, in quotes.
pub fn quoted(key: &[u8]) -> String {
    match key.split_at_checked(KEY_SHOWN_BYTES) {
        Some((start, [_, ..])) => format!("\"{}\"...", start.escape_ascii()),
        _ => format!("\"{}\"", key.escape_ascii()),
    }
}

/// Returns the reason of [`StoreError::Refused`].
fn refusal_reason(key: &[u8], current: Option<u64>) -> String {
    let state = current.map_or("does not exist".into(), |revision| format!("has the revision {revision}"));
    format!("the condition on the key {} does not hold, because the key {state}", quoted(key))
}

/// Returns the reason of [`StoreError::NotFlushed`].
fn not_flushed_reason(flushed: Option<u64>) -> String {
    match flushed {
        Some(last) => format!("only entries up to {last} are in tables"),
        None => "no entry is in tables yet".into(),
    }
}

/// Returns true if the table is damaged, or if another table is in its place.
fn is_damaged_table(error: &TableError) -> bool {
    matches!(error, TableError::Corruption { .. } | TableError::Foreign { .. })
}

/// Returns the error's text; for damage, with advice.
fn advised(error: &dyn Display, is_damage: bool) -> String {
    if is_damage { with_advice(error) } else { error.to_string() }
}

/// Returns the description of damage, and the command that helps.
fn with_advice(damage: &dyn Display) -> String {
    format!("{damage}{CHECK_ADVICE}")
}

impl From<VlogError> for StoreError {
    fn from(error: VlogError) -> Self {
        match error {
            VlogError::Io(error) => StoreError::Io(error),
            VlogError::Poisoned { why } => StoreError::Poisoned { why },
            other => StoreError::Vlog(other),
        }
    }
}

impl From<TableError> for StoreError {
    fn from(error: TableError) -> Self {
        StoreError::Table(error)
    }
}

/// Reason why a table cannot be written, opened or read.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The bytes differ from those that were written. Another read does not help, but other nodes have the
    /// keys.
    #[error("{} is damaged at offset {offset}: {why}", file.display())]
    Corruption {
        /// The damaged file.
        file: PathBuf,
        /// Offset of the damaged part in the file.
        offset: u64,
        /// Description of the damage.
        why: String,
    },
    /// A newer version of this program wrote the table.
    #[error("{} has format {version}, newer than this program's {known}: upgrade kvnode", file.display())]
    Newer {
        /// The file.
        file: PathBuf,
        /// Format version in the footer.
        version: u32,
        /// Newest version that this program reads.
        known: u32,
    },
    /// An intact table with another identity: the file was copied from another directory, or renamed.
    #[error("{} is foreign or misplaced: its {field} is {found}, expected {expected}", file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
        /// Name of the field that differs, such as `cluster id`.
        field: &'static str,
        /// Value in the file.
        found: String,
        /// Expected value.
        expected: String,
    },
    /// A sync failed, so it is unknown which data is on the disk. The process must end; the sync is never
    /// repeated.
    #[error("could not make a table durable: {0}")]
    SyncFailed(#[source] io::Error),
    /// The file system returned an error. The message names the operation and the path.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl TableError {
    /// Returns true if the bytes on the disk are damaged. A failed read does not count: it may succeed later.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Corruption { .. })
    }

    pub(crate) fn corruption(file: &Path, offset: u64, why: impl Into<String>) -> Self {
        Self::Corruption { file: file.to_path_buf(), offset, why: why.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a value on an absent disk that counts as lost; a key or a path whose name passes for a missing object.
    #[test]
    fn missing_object_stays_one_as_damage() {
        let read = StoreError::from(VlogError::Io(kv_vfs::object_missing("7.seg".into())));
        assert!(read.is_missing_object() && !read.is_damage());
        let damage = read.lost_as_damage();
        assert!(damage.is_missing_object() && damage.is_damage());
        assert_eq!(damage.without_advice(), "7.seg");

        let other = StoreError::from(kv_vfs::data_lost("7.seg: its object is missing".into()));
        assert!(!other.is_missing_object());
        let damage = other.lost_as_damage();
        assert!(damage.is_damage() && !damage.is_missing_object());
    }

    /// Catches: a path that passes for advice, so that the real advice is left out.
    #[test]
    fn damage_has_its_advice_whatever_the_path() {
        let path = "/home/kvadmin/00000007.sst";
        let of_table = TableError::corruption(Path::new(path), 0, "wrong checksum");
        for error in [of_table.into(), StoreError::Damaged(format!("{path}: too short"))] {
            assert!(error.to_string().contains("`kvadmin check --data-dir D`"), "{error}");
        }
    }
}
