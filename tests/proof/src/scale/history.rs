//! Size of the manifest's history of a large store under steady overwrites.

use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{Options, StoreError};
use kv_manifest::history::{HistoryReader, HistoryStart};
use kv_manifest::{current_manifest, names};

use super::Goal;
use super::model::{STRIDES, ScaleModel, key, scaled_options, timed};
use crate::node::put;

/// Length of a segment at the full size, in bytes.
const SEGMENT_BYTES: f64 = (128 << 20) as f64;
const BYTES_PER_SECOND: f64 = 10e6;

impl ScaleModel<'_> {
    /// Overwrites random keys at 10 MB/s, from one rewrite of the manifest to the next. The manifest is not scaled down, so
    /// the growth of the history in this time is the real one.
    pub(super) fn measure_history(&mut self) -> Result<(), StoreError> {
        let dir = self.dir.join("leader");
        let leader = self.open("leader", scaled_options())?;
        let per_segment = Duration::from_secs_f64(SEGMENT_BYTES / BYTES_PER_SECOND);
        let mut rng = TestRng(2);
        // Returns the time until the rewrite, and the length of the history after it.
        let mut until_rewrite = || {
            let manifest = current_manifest(&*self.vfs, &dir)?;
            let mut time = Duration::ZERO;
            while current_manifest(&*self.vfs, &dir)? == manifest {
                let overwrite = |stride| put(key(rng.below(self.files), stride), self.value.clone());
                leader.write((0..STRIDES).map(overwrite).collect())?;
                leader.purge()?;
                leader.process.skip(per_segment);
                time += per_segment;
            }
            let files = self.vfs.list(&dir)?.into_iter().filter(|file| names::is_history(&file.name));
            Ok::<_, StoreError>((time, files.map(|file| file.len).sum::<u64>() as f64))
        };
        let (_, before) = until_rewrite()?;
        let (time, after) = until_rewrite()?;
        let defaults = Options::default();
        let bytes = (after - before) * defaults.manifest_history_age.unwrap().div_duration_f64(time);
        self.note("history: MiB for 7 days at 10 MB/s", bytes / f64::from(1 << 20), Goal::AtLeast(0.1));
        let percent = 100.0 * bytes / (self.files as f64 * SEGMENT_BYTES);
        let limit = Goal::AtMost(defaults.manifest_history_percent as f64);
        self.note("history: the same, in percent of a disk as large as the data", percent, limit);
        let reader = HistoryReader::of_directory(self.vfs.clone(), &dir, HistoryStart::Oldest)?;
        let (_, seconds) = timed(|| reader.count());
        self.note(
            "history: MiB that a tool reads in a second",
            after / f64::from(1 << 20) / seconds,
            Goal::None,
        );
        leader.store.close()
    }
}
