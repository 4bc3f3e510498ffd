//! The files that move next. One plan serves many moves, and each file goes to one mover.

use std::collections::VecDeque;
use std::time::Duration;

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

    pub(super) fn has(&self, is_wanted: &dyn Fn(&QueuedFile) -> bool) -> bool {
        self.files.lock().iter().any(is_wanted)
    }

    /// Removes the first wanted file.
    pub(super) fn take(&self, is_wanted: &dyn Fn(&QueuedFile) -> bool) -> Option<QueuedFile> {
        let mut files = self.files.lock();
        let position = files.iter().position(is_wanted)?;
        files.remove(position)
    }

    /// Makes a file the next one again, after its move has failed.
    pub(super) fn put_back(&self, file: QueuedFile) {
        let mut files = self.files.lock();
        files.retain(|queued| queued.usage.file != file.usage.file);
        files.push_front(file);
    }

    /// Counts an upload that began at `began`, and should take `time`. Returns the time at which its mover continues.
    pub(super) fn pace(&self, began: Duration, time: Duration) -> Duration {
        let mut until = self.paced_until.lock();
        *until = began.max(*until) + time;
        *until
    }
}
