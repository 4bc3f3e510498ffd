//! Opens the value disks, and refuses a start that would forget them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_api::blocking::is_single_threaded;
use kv_lsm::cold::{DiskSet, DiskSetOptions};
use kv_lsm::{Environment, StoreError};
use kv_manifest::names::{self, FileName};
use kv_vfs::Vfs;

use super::node::to_failure;
use crate::config::Settings;
use crate::process::ExitError;

/// The disks of `value_dirs`, before they are opened.
pub(super) struct ConfiguredDisks {
    /// Has no reserve: a full value disk must not use up that of the data directory.
    environment: Environment,
    options: DiskSetOptions,
    /// The setting `cold.url`, if it is a directory.
    cold_dir: Option<PathBuf>,
}

impl ConfiguredDisks {
    pub(super) fn new(environment: &Environment, data_dir: &Path, settings: &Settings) -> Self {
        let defaults = DiskSetOptions::default();
        let options = DiskSetOptions {
            data_dir: data_dir.into(),
            paths: settings.value_dirs.clone(),
            seed: rand::random(),
            threads: if is_single_threaded() { 0 } else { defaults.threads },
            absent_after: Duration::from_millis(settings.cold.disk_absent_after_ms),
            ..defaults
        };
        let cold_dir = settings.cold.url.as_ref().and_then(|url| url.directory()).map(PathBuf::from);
        Self { environment: environment.clone(), options, cold_dir }
    }

    /// Opens the disks for the data directory with the number `home`. Returns `None` if the settings name none.
    pub(super) fn open(self, home: u64) -> Result<Option<Arc<DiskSet>>, ExitError> {
        if self.options.paths.is_empty() {
            return self.check_none_is_needed().map(|()| None);
        }
        let opened = DiskSet::open(&self.environment, DiskSetOptions { home, ..self.options });
        opened.map(Some).map_err(|error| to_failure(&error))
    }

    /// Fails if values are on recorded disks that no setting names. Removes the record of disks that have no values.
    fn check_none_is_needed(&self) -> Result<(), ExitError> {
        let vfs = &*self.environment.vfs;
        let data_dir = &self.options.data_dir;
        let recorded = DiskSet::recorded_paths(vfs, data_dir).map_err(|error| to_failure(&error))?;
        if recorded.is_empty() || forget_if_unused(vfs, data_dir).map_err(|error| to_failure(&error))? {
            return Ok(());
        }
        if recorded == self.cold_dir.as_slice() {
            return Ok(());
        }
        Err(ExitError::config(format!(
            "value_dirs is not set, but this node has values on value disks: set value_dirs = {recorded:?}. To do without \
             the setting, first run `kvadmin cold recall --all`; or retire all disks but one, and name that in cold.url"
        )))
    }
}

/// Removes the record of the disks if the data directory has no cold file. Returns true if it did.
fn forget_if_unused(vfs: &dyn Vfs, data_dir: &Path) -> Result<bool, StoreError> {
    let entries = vfs.list(data_dir)?;
    if entries.iter().any(|entry| matches!(names::parse(&entry.name), Some(FileName::Stub(_)))) {
        return Ok(false);
    }
    // Needs no sync: if the file returns after a crash, the next start removes it again.
    vfs.remove(&data_dir.join(names::DISKS))?;
    Ok(true)
}
