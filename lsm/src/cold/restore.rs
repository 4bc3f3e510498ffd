//! Moves files to the object store while a backup is restored, so that the backup may be larger than the disk.

use std::path::Path;

use kv_manifest::Manifest;
use kv_manifest::names::{self, FileName};

use super::files::ColdFiles;
use super::options::ColdOptions;
use super::state::ColdState;
use super::upload::UploadedFile;
use crate::error::StoreError;
use crate::gc::{Eligibility, eligibility};
use crate::options::Options;
use crate::store::manifest::{SharedManifest, segment_input};
use crate::store::open::Environment;

/// A directory that has the manifest of a backup, and receives its other files. No other process may use it.
#[derive(Debug)]
pub struct ColdRestore {
    cold: ColdState,
    manifest: SharedManifest,
    options: Options,
}

impl ColdRestore {
    /// Opens the manifest in `dir`. The first move replaces the manifest file.
    ///
    /// # Errors
    /// `cold` has no object store; the manifest or `CURRENT` is missing or damaged.
    pub fn open(environment: &Environment, dir: &Path, cold: ColdOptions) -> Result<Self, StoreError> {
        let Environment { vfs, clock, .. } = environment;
        let options = Options { cold, ..Options::default() };
        let manifest = Manifest::open(vfs.clone(), clock.clone(), dir)?;
        let files =
            ColdFiles::open([vfs.clone(), vfs.clone()], dir, clock.clone(), &options, manifest.state())?;
        files.access.configured()?;
        let cold = ColdState::new(files, &options.cold, manifest.state().number);
        let manifest = SharedManifest::new(vfs.clone(), clock.clone(), dir, options.clone(), manifest);
        Ok(Self { cold, manifest, options })
    }

    /// Moves the restored file with this name if the disk is nearly full, and the file may move. With value disks, it
    /// also moves if the disk is fuller than a running store would leave it. Returns true if it has moved.
    ///
    /// # Errors
    /// The file is damaged; a failure of the object store or of the disk.
    pub fn add(&self, name: &str) -> Result<bool, StoreError> {
        let Self { cold, manifest, options } = self;
        let Some(FileName::Segment(file)) = names::parse(name) else { return Ok(false) };
        let space = cold.files.vfs.space(&cold.files.dir)?;
        let is_nearly_full = space.available < options.nearly_full_bytes(manifest.live_bytes(), space);
        let is_over_limit =
            space.available < space.total / 100 * 100_u64.saturating_sub(options.cold.disk_percent);
        let must_move = is_nearly_full || is_over_limit && options.cold.disks.is_some();
        let segment = manifest.with_state(|state| {
            let owner =
                state.owner_of(file).filter(|owner| eligibility(state, owner) == Eligibility::Complete);
            owner.map(|owner| segment_input(&cold.files.dir, state, owner))
        });
        let Some(segment) = segment.filter(|_| must_move && !cold.files.is_cold(file)) else {
            return Ok(false);
        };
        let uploaded = UploadedFile::of(cold, manifest, &segment)?;
        manifest.commit("cold move", vec![uploaded.edit()])?;
        uploaded.publish(cold);
        uploaded.remove_local(cold);
        Ok(true)
    }
}
