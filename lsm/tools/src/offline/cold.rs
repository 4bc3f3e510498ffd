//! Cold files of a directory that is not open: checks their stubs, and explains which files would move.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_disks::DiskSet;
use kv_lsm::gc::Priority;
use kv_lsm::key::{InternalValue, ValuePointer};
use kv_lsm::raw::{ColdFiles, ColdVerdict, LiveState, Stub, readable, verdicts};
use kv_lsm::{Options, ScanItem, StoreError};
use kv_manifest::{ManifestState, names};
use kv_vfs::{Clock, Objects, SystemClock, Vfs};

use super::{DirectoryCheck, gc_report};

/// Returns for each segment file why it is cold, or whether a store with these options and an object store would move it.
/// The numbers of reads are unknown.
///
/// # Errors
/// The directory, a stub or the free disk space cannot be read.
pub fn cold_report(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    state: &ManifestState,
    options: &Options,
) -> Result<Vec<ColdVerdict>, StoreError> {
    let clock = Arc::new(SystemClock::default());
    let files = ColdFiles::open([vfs.clone(), vfs.clone()], dir, clock.clone(), options, state)?;
    let history = |file: u64| {
        let modified_ms = vfs.modified_ms(&dir.join(names::segment_name(file))).ok().flatten();
        (modified_ms.map(|ms| Duration::from_millis(clock.unix_ms().saturating_sub(ms))), 0, false)
    };
    // Files are not measured, so the mean length of their values decides.
    let (collects, short_bytes) = (options.gc.automatic, &|_| Some(u64::MAX));
    let facts = LiveState { is_on: true, collects, uptime: None, history: &history, short_bytes };
    Ok(verdicts(
        gc_report(vfs, dir, state, options, Priority::Normal)?,
        &files,
        options,
        vfs.space(dir)?,
        &facts,
    ))
}

impl DirectoryCheck<'_> {
    /// Checks the stubs. From here on, cold files are read like local ones, or skipped if there is no object store.
    pub(super) fn check_stubs(
        &mut self,
        state: &ManifestState,
        objects: Option<Arc<dyn Objects>>,
    ) -> Result<(), StoreError> {
        for (file, object) in state.cold.files() {
            let name = names::stub_name(file);
            let is_missing = self.suspect.contains(&name);
            let damage = if is_missing { None } else { self.check_stub(state, file, object).err() };
            if is_missing || damage.is_some() {
                self.suspect.insert(names::segment_name(file));
            }
            damage.map_or(Ok(()), |error| self.report_damage(&name, error))?;
            self.skipped.extend(objects.is_none().then_some(file));
        }
        if state.cold.files().next().is_some() {
            self.vfs = readable(&self.vfs, &self.dir, objects)?;
        }
        Ok(())
    }

    /// Checks the file `DISKS`, if there is one.
    pub(super) fn check_disk_list(&mut self) -> Result<(), StoreError> {
        DiskSet::recorded_paths(&*self.vfs, &self.dir)
            .map(drop)
            .or_else(|error| self.report_damage(names::DISKS, error.into()))
    }

    fn check_stub(&self, state: &ManifestState, file: u64, object: u128) -> Result<(), StoreError> {
        let stub = Stub::read(&*self.vfs, &self.dir, file)?;
        stub.read_body(&*self.vfs, &self.dir, file)?;
        let end = state.owner_of(file).and_then(|owner| owner.sealed.as_ref()).map_or(0, |info| info.end);
        if stub.object != object || stub.bytes < end {
            return Err(StoreError::Damaged("the stub describes another object than the manifest".into()));
        }
        Ok(())
    }

    /// Returns true if the value, or a part of it, is in a cold file that is not read.
    pub(super) fn is_skipped(&self, state: &ManifestState, item: &ScanItem) -> bool {
        let is_skipped = |at: &ValuePointer| {
            state.segments.get(&at.segment).is_some_and(|segment| self.skipped.contains(&segment.file))
        };
        match (item.parts(), &item.slot) {
            (Some(parts), _) => parts.iter().any(|part| is_skipped(&part.pointer)),
            (None, InternalValue::Pointer(at, _)) => is_skipped(at),
            (None, _) => false,
        }
    }
}
