//! Settings of a set of value disks.

use std::path::PathBuf;
use std::time::Duration;

use super::error::DiskError;

/// Settings of a [`DiskSet`](super::DiskSet).
#[derive(Clone, Debug)]
pub struct DiskSetOptions {
    /// The data directory, which has the file `DISKS`.
    pub data_dir: PathBuf,
    /// A directory on each disk.
    pub paths: Vec<PathBuf>,
    /// Number of the folder that has the objects of the data directory.
    pub home: u64,
    /// Random number for the placement, and for temporary names. Use a new one for each start.
    pub seed: u64,
    /// Threads for each disk. 0: calls run on the caller's thread, and no disk is ever stalled. Default 8.
    pub threads: usize,
    /// A disk is stalled if a read waits, and none has ended for this time. Default 2 s.
    pub stalled_after: Duration,
    /// A stalled disk is absent after this time. Also the limit for one write. Default 60 s.
    pub absent_after: Duration,
    /// Time between two checks of each path. Default 5 s.
    pub probe_interval: Duration,
}

impl Default for DiskSetOptions {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::new(),
            paths: Vec::new(),
            home: 0,
            seed: 0,
            threads: 8,
            stalled_after: Duration::from_secs(2),
            absent_after: Duration::from_secs(60),
            probe_interval: Duration::from_secs(5),
        }
    }
}

impl DiskSetOptions {
    /// Returns the options with absolute paths: tools read them from `DISKS` in another working directory.
    pub(super) fn validated(self) -> Result<Self, DiskError> {
        if [self.stalled_after, self.absent_after, self.probe_interval].contains(&Duration::ZERO) {
            return Err(DiskError::Invalid("the times of value disks must be larger than 0".into()));
        }
        let mut paths = Vec::new();
        for path in &self.paths {
            let invalid = |why: &str| DiskError::Invalid(format!("value_dirs: {path:?} {why}"));
            let absolute =
                std::path::absolute(path).map_err(|error| invalid(&format!("is no path: {error}")))?;
            let absolute: PathBuf = absolute.components().collect();
            if absolute.to_str().is_none_or(|text| text.contains('\n')) {
                return Err(invalid("must be UTF-8, without line breaks"));
            }
            if paths.contains(&absolute) {
                return Err(invalid("is named twice"));
            }
            paths.push(absolute);
        }
        Ok(Self { paths, ..self })
    }
}
