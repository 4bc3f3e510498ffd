//! Opens value disks for a data directory.

use std::sync::Arc;

use kv_disks::{DiskEnvironment, DiskSet, DiskSetOptions};

use super::stub::home_of_stubs;
use crate::Environment;
use crate::error::StoreError;

/// Does [`DiskSet::open`]. The environment must have the plain file system, as [`DiskEnvironment::vfs`] explains.
///
/// # Errors
/// Those of [`DiskSet::open`].
pub fn open_disks(environment: &Environment, options: DiskSetOptions) -> Result<Arc<DiskSet>, StoreError> {
    let Environment { vfs, clock, executor } = environment.clone();
    Ok(DiskSet::open(&DiskEnvironment { vfs, clock, executor, home_of_stubs }, options)?)
}
