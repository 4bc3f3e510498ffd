//! File names in a data directory.
//!
//! Tables, segments and manifests take their numbers from one counter, which never decreases. So a file
//! number in a log line or a directory identifies exactly one file.

use kv_vfs::DirEntry;

/// The file that names the manifest in use.
pub const CURRENT: &str = "CURRENT";
/// The file that a process keeps locked while it uses the directory.
pub const LOCK: &str = "LOCK";
/// The file that distinguishes the directory from its copies ([`crate::DirectoryIdentity`]).
pub const DIRECTORY_IDENTITY: &str = "PLACE";
/// The file that records how far log time is from the clocks of the machine (`kv_lsm::ClockOffsets`).
pub const CLOCK: &str = "CLOCK";
/// The file with the newest changes of a store that was closed, for watchers.
pub const CHANGES: &str = "CHANGES";
/// The file that marks a copy whose revisions must skip ahead at its first start. It has no [`FileName`].
#[doc(hidden)]
pub const FORK: &str = "FORK";
/// The file that lists the value disks of the directory. It has no [`FileName`].
#[doc(hidden)]
pub const DISKS: &str = "DISKS";
/// The file with the token of a node's administrator. It has no [`FileName`].
#[doc(hidden)]
pub const ADMIN_TOKEN: &str = "node-admin.token";
/// The file with the cluster secret, unless the settings name one. It has no [`FileName`].
#[doc(hidden)]
pub const CLUSTER_SECRET: &str = "cluster.secret";
/// The file with the records of the jobs whose change-sets are in no packed history file yet. It has no [`FileName`].
#[doc(hidden)]
pub const HISTORY_JOBS: &str = "HISTORY-JOBS";
/// A history file while it is written.
pub(crate) const HISTORY_TEMPORARY: &str = "HISTORY.tmp";
/// The file that reserves disk space for writes on a full disk.
pub const RESERVE: &str = "RESERVE";
/// Number of empty files that keep inodes for a full file system: see [`spare_name`].
pub const SPARE_FILES: u64 = 16;
/// Names that an empty volume may contain. File systems, snapshots and version control create them.
pub const IN_EMPTY_VOLUMES: [&str; 6] =
    ["lost+found", ".snapshot", ".snapshots", ".zfs", ".gitkeep", ".keep"];
/// Suffix of a file that is being written. The complete file is renamed to the name without the suffix.
pub const TEMPORARY_SUFFIX: &str = ".tmp";

const TABLE_SUFFIX: &str = ".sst";
const SEGMENT_SUFFIX: &str = ".seg";
/// Suffix of a recycled segment file.
const RECYCLED_SUFFIX: &str = ".free";
/// Suffix of an obsolete file that is being truncated in steps.
const OBSOLETE_SUFFIX: &str = ".gone";
/// Suffix of the stub of a cold file.
const STUB_SUFFIX: &str = ".cold";
/// Suffix of the cache of a cold file.
const WARM_SUFFIX: &str = ".warm";
const MANIFEST_PREFIX: &str = "MANIFEST-";
const HISTORY_PREFIX: &str = "HISTORY-";
const CHANGES_PREFIX: &str = "CHANGES-";
const SPARE_PREFIX: &str = "RESERVE-INODE-";

/// Meaning of a file name in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileName {
    /// File number of a table.
    Table(u64),
    /// File number of a segment's file.
    Segment(u64),
    /// File number of a recycled segment file: the next segment reuses it.
    Recycled(u64),
    /// File number of an obsolete table or segment file that is being truncated in steps.
    Obsolete(u64),
    /// File number of a manifest.
    Manifest(u64),
    /// [`CURRENT`].
    Current,
    /// [`LOCK`].
    Lock,
    /// [`DIRECTORY_IDENTITY`].
    Place,
    /// [`CLOCK`].
    Clock,
    /// [`RESERVE`], or an empty file that keeps an inode ([`spare_name`]).
    Reserve,
    /// Any of the names above, except [`LOCK`], followed by [`TEMPORARY_SUFFIX`].
    Temporary,
    /// [`CHANGES`].
    Changes,
    /// File number of a cold file, of which this is the stub.
    Stub(u64),
    /// File number of a cold file, of which this is the cache.
    Warm(u64),
}

impl FileName {
    /// Returns the file number, if the name has one.
    #[must_use]
    pub fn number(self) -> Option<u64> {
        match self {
            Self::Table(n)
            | Self::Segment(n)
            | Self::Recycled(n)
            | Self::Obsolete(n)
            | Self::Manifest(n)
            | Self::Stub(n)
            | Self::Warm(n) => Some(n),
            Self::Current
            | Self::Lock
            | Self::Place
            | Self::Clock
            | Self::Reserve
            | Self::Temporary
            | Self::Changes => None,
        }
    }
}

/// Name of the table with this file number: `00000012.sst`.
#[must_use]
pub fn table_name(number: u64) -> String {
    format!("{number:08}{TABLE_SUFFIX}")
}

/// Name of the segment file with this number: `00000012.seg`.
#[must_use]
pub fn segment_name(number: u64) -> String {
    format!("{number:08}{SEGMENT_SUFFIX}")
}

/// Name of the recycled segment file with this number: `00000012.free`.
#[must_use]
pub fn recycled_name(number: u64) -> String {
    format!("{number:08}{RECYCLED_SUFFIX}")
}

/// Name of the file with this number while it is truncated in steps: `00000012.gone`.
#[must_use]
pub fn obsolete_name(number: u64) -> String {
    format!("{number:08}{OBSOLETE_SUFFIX}")
}

/// Name of the stub of the cold file with this number: `00000012.cold`.
#[must_use]
pub fn stub_name(number: u64) -> String {
    format!("{number:08}{STUB_SUFFIX}")
}

/// Name of the cache of the cold file with this number: `00000012.warm`.
#[must_use]
pub fn warm_name(number: u64) -> String {
    format!("{number:08}{WARM_SUFFIX}")
}

/// Name of the manifest with this file number: `MANIFEST-000012`.
#[must_use]
pub fn manifest_name(number: u64) -> String {
    format!("{MANIFEST_PREFIX}{number:06}")
}

/// Name of the history file that ends with the manifest of this file number: `HISTORY-000012`. It has no [`FileName`].
#[doc(hidden)]
#[must_use]
pub fn history_name(number: u64) -> String {
    format!("{HISTORY_PREFIX}{number:06}")
}

/// Returns the number in a [`history_name`].
#[doc(hidden)]
#[must_use]
pub fn history_number(name: &str) -> Option<u64> {
    decimal(name.strip_prefix(HISTORY_PREFIX)?).filter(|number| history_name(*number) == name)
}

/// Returns true for all files of the manifest's history. No start needs them.
#[doc(hidden)]
#[must_use]
pub fn is_history(name: &str) -> bool {
    name == HISTORY_JOBS || name == HISTORY_TEMPORARY || history_number(name).is_some()
}

/// Name of the file with the changes after this sequence number: `CHANGES-00000000000cffff`. It has no [`FileName`].
#[doc(hidden)]
#[must_use]
pub fn changes_name(after: u64) -> String {
    format!("{CHANGES_PREFIX}{after:016x}")
}

/// Returns the number in a [`changes_name`].
#[doc(hidden)]
#[must_use]
pub fn changes_start(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(CHANGES_PREFIX)?, 16)
        .ok()
        .filter(|after| changes_name(*after) == name)
}

/// Name under which `name` is written before it is renamed into place.
#[must_use]
pub fn temporary_name(name: &str) -> String {
    format!("{name}{TEMPORARY_SUFFIX}")
}

/// Name of an empty file that keeps an inode for a file system without free ones: `RESERVE-INODE-07`.
#[must_use]
pub fn spare_name(number: u64) -> String {
    format!("{SPARE_PREFIX}{number:02}")
}

/// Name that earlier versions gave to the file of [`spare_name`]. A node renames such files at its start.
#[doc(hidden)]
#[must_use]
pub fn former_spare_name(number: u64) -> String {
    temporary_name(&obsolete_name(u64::MAX - number))
}

/// Returns true if a store may have a file with this name.
#[doc(hidden)]
#[must_use]
pub fn is_own(name: &str) -> bool {
    name == FORK
        || is_credential(name)
        || is_disk_list(name)
        || is_history(name)
        || changes_start(name).is_some()
        || parse(name).is_some()
}

/// Returns true for [`ADMIN_TOKEN`] and [`CLUSTER_SECRET`], also while they are written.
#[doc(hidden)]
#[must_use]
pub fn is_credential(name: &str) -> bool {
    [ADMIN_TOKEN, CLUSTER_SECRET].contains(&name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name))
}

/// Returns true for [`DISKS`], also while it is written.
#[doc(hidden)]
#[must_use]
pub fn is_disk_list(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name) == DISKS
}

/// Returns true if this entry of a data directory belongs to another program. A store has no subdirectories.
#[doc(hidden)]
#[must_use]
pub fn is_foreign(entry: &DirEntry) -> bool {
    entry.is_dir || !is_own(&entry.name)
}

/// Returns the meaning of a name, or `None` for `FORK`, `DISKS`, `node-admin.token`, the history, older changes, and
/// names that this program never uses.
/// Other spellings of a number, such as `12.sst`, also give `None`: otherwise two names could mean
/// the same file.
#[must_use]
pub fn parse(name: &str) -> Option<FileName> {
    if let Some(inner) = name.strip_suffix(TEMPORARY_SUFFIX) {
        return match parse(inner)? {
            FileName::Temporary | FileName::Lock => None,
            FileName::Obsolete(number) if number > u64::MAX - SPARE_FILES => Some(FileName::Reserve),
            _ => Some(FileName::Temporary),
        };
    }
    match name {
        CURRENT => return Some(FileName::Current),
        LOCK => return Some(FileName::Lock),
        DIRECTORY_IDENTITY => return Some(FileName::Place),
        CLOCK => return Some(FileName::Clock),
        CHANGES => return Some(FileName::Changes),
        RESERVE => return Some(FileName::Reserve),
        _ => {}
    }
    let (parsed, spelled) = if let Some(digits) = name.strip_suffix(TABLE_SUFFIX) {
        let number = decimal(digits)?;
        (FileName::Table(number), table_name(number))
    } else if let Some(digits) = name.strip_suffix(SEGMENT_SUFFIX) {
        let number = decimal(digits)?;
        (FileName::Segment(number), segment_name(number))
    } else if let Some(digits) = name.strip_suffix(RECYCLED_SUFFIX) {
        let number = decimal(digits)?;
        (FileName::Recycled(number), recycled_name(number))
    } else if let Some(digits) = name.strip_suffix(OBSOLETE_SUFFIX) {
        let number = decimal(digits)?;
        (FileName::Obsolete(number), obsolete_name(number))
    } else if let Some(digits) = name.strip_suffix(STUB_SUFFIX) {
        let number = decimal(digits)?;
        (FileName::Stub(number), stub_name(number))
    } else if let Some(digits) = name.strip_suffix(WARM_SUFFIX) {
        let number = decimal(digits)?;
        (FileName::Warm(number), warm_name(number))
    } else if let Some(digits) = name.strip_prefix(SPARE_PREFIX) {
        (FileName::Reserve, spare_name(decimal(digits).filter(|number| *number < SPARE_FILES)?))
    } else {
        let number = decimal(name.strip_prefix(MANIFEST_PREFIX)?)?;
        (FileName::Manifest(number), manifest_name(number))
    };
    (spelled == name).then_some(parsed)
}

fn decimal(digits: &str) -> Option<u64> {
    // `u64::from_str` also accepts a leading `+`. `parse` refuses it, because it compares the spelling.
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_back() {
        for number in [0, 1, 12, 999_999, 1_000_000, 99_999_999, 100_000_000, u64::MAX] {
            assert_eq!(parse(&table_name(number)), Some(FileName::Table(number)));
            assert_eq!(parse(&segment_name(number)), Some(FileName::Segment(number)));
            assert_eq!(parse(&recycled_name(number)), Some(FileName::Recycled(number)));
            assert_eq!(parse(&obsolete_name(number)), Some(FileName::Obsolete(number)));
            assert_eq!(parse(&manifest_name(number)), Some(FileName::Manifest(number)));
            assert_eq!(parse(&temporary_name(&table_name(number))), Some(FileName::Temporary));
        }
        assert_eq!(table_name(12), "00000012.sst");
        assert_eq!(segment_name(12), "00000012.seg");
        assert_eq!(recycled_name(12), "00000012.free");
        assert_eq!(obsolete_name(12), "00000012.gone");
        assert_eq!(manifest_name(12), "MANIFEST-000012");
        assert_eq!(parse("CURRENT"), Some(FileName::Current));
        assert_eq!(parse("CURRENT.tmp"), Some(FileName::Temporary));
        assert_eq!(parse("LOCK"), Some(FileName::Lock));
        assert_eq!(parse("PLACE"), Some(FileName::Place));
        assert_eq!(parse("CLOCK"), Some(FileName::Clock));
        assert_eq!(parse("RESERVE"), Some(FileName::Reserve));
        assert_eq!(spare_name(7), "RESERVE-INODE-07");
        assert_eq!(former_spare_name(15), "18446744073709551600.gone.tmp");
        for name in [spare_name, former_spare_name] {
            assert_eq!(parse(&name(0)), Some(FileName::Reserve));
            assert_eq!(parse(&name(SPARE_FILES - 1)), Some(FileName::Reserve));
        }
        assert_eq!(parse(&former_spare_name(SPARE_FILES)), Some(FileName::Temporary));
        assert_eq!(parse("PLACE.tmp"), Some(FileName::Temporary));
    }

    #[test]
    fn other_names_have_no_meaning() {
        let foreign = [
            "",
            ".sst",
            "12.sst",
            "000000012.sst",
            "+0000012.sst",
            "-0000012.sst",
            "00000012.SST",
            "00000012.sst.bak",
            "0000001a.seg",
            "12.free",
            "12.gone",
            "RESERVE-INODE-7",
            "RESERVE-INODE-16",
            "MANIFEST-",
            "MANIFEST-12",
            "MANIFEST-0000012",
            "current",
            "notes.tmp",
            ".tmp",
            "LOCK.tmp",
            "CURRENT.tmp.tmp",
            "99999999999999999999.sst",
            "00000012.sst ",
        ];
        for name in foreign {
            assert_eq!(parse(name), None, "{name}");
        }
    }
}
