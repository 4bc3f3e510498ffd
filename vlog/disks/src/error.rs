//! Errors of opening and managing value disks. Calls for objects have an [`ObjectError`](kv_vfs::ObjectError).

/// Advice for a failed request to value disks.
pub const SEE_DISK_LIST: &str = "see `kvadmin disk list`";

/// Error of a [`DiskSet`](crate::DiskSet).
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// A setting is invalid, or a command is refused. The text says what to do.
    #[error("{0}")]
    Invalid(String),
    /// The file `DISKS` is damaged.
    #[error("the list of value disks is damaged; a start with all disks in value_dirs writes it anew")]
    DamagedList,
    /// The data directory cannot be read or written.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
