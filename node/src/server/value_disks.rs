//! Opens the value disks, and refuses a start that would forget them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_api::blocking::is_single_threaded;
use kv_lsm::cold::{DiskSet, DiskSetOptions, open_disks};
use kv_lsm::{Environment, Store, StoreError};
use kv_manifest::names::{self, FileName};

use super::node::to_failure;
use crate::config::Settings;
use crate::process::ExitError;

const LOG: &str = "kvnode::server::value_disks";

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
    pub(super) fn open(&self, home: u64) -> Result<Option<Arc<DiskSet>>, ExitError> {
        if self.options.paths.is_empty() {
            return self.check_none_is_needed().map(|()| None);
        }
        let opened = open_disks(&self.environment, DiskSetOptions { home, ..self.options.clone() });
        opened.map(Some).map_err(|error| to_failure(&error))
    }

    /// Removes the record of the disks if the store no longer uses them. Offline commands and later starts would trust it.
    /// Only an open store tells that: a damaged directory must stay as it is.
    pub(super) fn forget_if_unused(&self, store: &Store) {
        if !self.has_only_a_record() || store.cold_status().files > 0 && !self.is_cold_dir_the_only_disk() {
            return;
        }
        // Needs no sync: if the file stays or returns, the next start removes it.
        if let Err(error) = self.environment.vfs.remove(&self.options.data_dir.join(names::DISKS)) {
            tracing::warn!(target: LOG, %error, "cannot remove the list of the former value disks");
        }
    }

    /// Fails if the data directory has cold files of value disks that no setting names.
    fn check_none_is_needed(&self) -> Result<(), ExitError> {
        if !self.has_only_a_record() || self.is_cold_dir_the_only_disk() {
            return Ok(());
        }
        let entries = self.environment.vfs.list(&self.options.data_dir);
        let entries = entries.map_err(|error| to_failure(&error.into()))?;
        if !entries.iter().any(|entry| matches!(names::parse(&entry.name), Some(FileName::Stub(_)))) {
            return Ok(());
        }
        let recorded = self.recorded().map_err(|error| to_failure(&error))?;
        Err(ExitError::config(if recorded.is_empty() {
            "value_dirs is not set, but this node still lacks the values of a disk that it has given up: keep that path in \
             value_dirs until the refill has ended"
                .into()
        } else {
            format!(
                "value_dirs is not set, but this node has values on value disks: set value_dirs = {recorded:?}. To do without \
                 the setting, first run `kvadmin cold recall --all`; or retire all disks but one, and name that in cold.url"
            )
        }))
    }

    /// Returns true if the data directory records value disks, but the settings name none.
    fn has_only_a_record(&self) -> bool {
        self.options.paths.is_empty()
            && matches!(self.environment.vfs.exists(&self.options.data_dir.join(names::DISKS)), Ok(true))
    }

    fn is_cold_dir_the_only_disk(&self) -> bool {
        self.cold_dir.is_some() && self.recorded().is_ok_and(|paths| paths == self.cold_dir.as_slice())
    }

    fn recorded(&self) -> Result<Vec<PathBuf>, StoreError> {
        Ok(DiskSet::recorded_paths(&*self.environment.vfs, &self.options.data_dir)?)
    }
}
