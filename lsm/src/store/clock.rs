//! Record of the clock offsets, with which log time continues after a restart.

use std::path::Path;

use kv_manifest::{Manifest, RecordedLogTime};
use kv_vfs::Vfs;
use parking_lot::Mutex;

use crate::error::StoreError;
use crate::log_clock::ClockOffsets;

/// Offsets in the file `CLOCK`.
#[derive(Debug, Default)]
pub struct ClockRecord {
    recorded: Mutex<Option<ClockOffsets>>,
    /// Held while the file is written. Lock order: before `recorded`.
    writing: Mutex<()>,
}

impl ClockRecord {
    /// Reads the offsets in `dir`. If they are missing, the manifest gives them approximately: log time may
    /// continue too low, but not too high. Missing are those of older versions, and of restored backups.
    pub fn open(vfs: &dyn Vfs, dir: &Path, manifest: &Manifest) -> Result<Self, StoreError> {
        let by_manifest = |RecordedLogTime { unix_ms, time }| {
            let wall_offset_ms = i64::try_from(unix_ms).unwrap_or(i64::MAX) - i64::from(time) * 1000;
            ClockOffsets { wall_offset_ms, ..ClockOffsets::default() }
        };
        let read = ClockOffsets::read(vfs, dir)?;
        let recorded = read.or_else(|| manifest.recorded_log_time().map(by_manifest));
        Ok(Self { recorded: Mutex::new(recorded), ..Self::default() })
    }

    /// Returns the offsets that were recorded last.
    pub fn offsets(&self) -> Option<ClockOffsets> {
        *self.recorded.lock()
    }

    /// Calls `next` with the recorded offsets, and writes the result to `dir`, unless it is `None`.
    pub(crate) fn record(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        next: impl FnOnce(Option<ClockOffsets>) -> Option<ClockOffsets>,
    ) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let Some(offsets) = next(self.offsets()) else { return Ok(()) };
        offsets.write(vfs, dir)?;
        *self.recorded.lock() = Some(offsets);
        Ok(())
    }

    /// Waits until no thread writes the file. Call it after the store was told to stop.
    pub(crate) fn stop(&self) {
        drop(self.writing.lock());
    }
}
