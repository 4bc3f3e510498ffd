//! The files that move next. One plan serves many moves, and each file goes to one mover.

use std::collections::VecDeque;
use std::time::Duration;

use kv_disks::DiskSet;
use parking_lot::Mutex;

use crate::gc::FileUsage;

/// Maximum number of files in the queue.
pub(super) const QUEUED_MAX: usize = 64;

/// A local file that may move.
#[derive(Clone, Debug)]
pub(super) struct QueuedFile {
    pub usage: FileUsage,
    /// True if its values are long enough; `None`: only a measurement can tell.
    pub is_long: Option<bool>,
}

/// Files in the order in which they move.
#[derive(Debug, Default)]
pub(super) struct MoveQueue {
    files: Mutex<VecDeque<QueuedFile>>,
    /// Monotonic time up to which the uploads so far have used the rate limit.
    paced_until: Mutex<Duration>,
}

impl MoveQueue {
    pub(super) fn replace(&self, files: VecDeque<QueuedFile>) {
        *self.files.lock() = files;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.lock().is_empty()
    }

    /// Returns true if [`Self::take`] would return a file.
    pub(super) fn has_next(&self, is_data_nearly_full: bool, disks: &DiskSet) -> bool {
        self.files.lock().iter().any(|file| file.can_move(is_data_nearly_full, disks))
    }

    /// Removes the first file that can move now.
    pub(super) fn take(&self, is_data_nearly_full: bool, disks: &DiskSet) -> Option<QueuedFile> {
        let mut files = self.files.lock();
        let position = files.iter().position(|file| file.can_move(is_data_nearly_full, disks))?;
        files.remove(position)
    }

    /// Counts an upload that began at `began`, and should take `time`. Returns the time at which its mover continues.
    pub(super) fn pace(&self, began: Duration, time: Duration) -> Duration {
        let mut until = self.paced_until.lock();
        *until = began.max(*until) + time;
        *until
    }
}

impl QueuedFile {
    fn can_move(&self, is_data_nearly_full: bool, disks: &DiskSet) -> bool {
        (self.is_long != Some(false) || is_data_nearly_full) && disks.free_for(self.usage.file_bytes) > 0
    }
}
