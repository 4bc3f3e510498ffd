//! Files of some values, kept for a reader that takes long. The log may move or drop their segments meanwhile.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Weak};

use kv_vfs::without_waiting;

use crate::entry::Pointer;
use crate::error::VlogError;
use crate::log::Vlog;
use crate::read::segment_file::record_range;
use crate::read::segment_files::{LocatedValue, SegmentLocation};

/// Keeps the files of some values from being deleted or recycled, and no other files.
#[derive(Debug, Default)]
pub struct HeldFiles {
    /// Locations of the values of each segment, newest first.
    segments: BTreeMap<u64, Vec<SegmentLocation>>,
    /// One reference to `SegmentFile::holders` of each file, by file number.
    files: BTreeMap<u64, Arc<()>>,
}

/// Tells who still uses a file, without keeping it.
#[derive(Clone, Debug, Default)]
pub struct FileUsers(Weak<()>);

impl FileUsers {
    /// Returns true if the log or a reader still has the file.
    #[must_use]
    pub fn any(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Returns the number of [`HeldFiles`] that have the file.
    #[must_use]
    pub fn holders(&self) -> usize {
        // The file itself has one reference.
        self.0.strong_count().saturating_sub(1)
    }
}

impl HeldFiles {
    /// Holds the files of these values, which the caller keeps readable during the call. Never waits for the disk. So
    /// if a segment has several locations, and only the disk tells which one has a value, it holds all of them.
    #[must_use]
    pub fn new(log: &Vlog, pointers: impl IntoIterator<Item = Pointer>) -> Self {
        let mut by_segment: BTreeMap<u64, Vec<Pointer>> = BTreeMap::new();
        for pointer in pointers {
            by_segment.entry(pointer.segment).or_default().push(pointer);
        }
        let (files, mut held) = (&log.shared.files, Self::default());
        for (segment, pointers) in by_segment {
            let mut locations = files.locations(segment);
            if locations.len() > 1 {
                let file_of = |pointer: &Pointer| {
                    let found = files.locate_in(*pointer, |n| locations.get(n).cloned());
                    found.ok().map(|(file, _)| file.identity().file)
                };
                if let Some(used) =
                    without_waiting(|| pointers.iter().map(file_of).collect::<Option<Vec<_>>>())
                {
                    locations.retain(|location| used.contains(&location.file.identity().file));
                }
            }
            let holder =
                |SegmentLocation { file, .. }: &SegmentLocation| (file.identity().file, file.holders.clone());
            held.files.extend(locations.iter().map(holder));
            held.segments.insert(segment, locations);
        }
        held
    }

    /// Returns false if a segment had no file yet. A follower can apply an entry before its log has begun that file.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.segments.values().all(|locations| !locations.is_empty())
    }

    /// Returns the numbers of the files, ascending.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.files.keys().copied()
    }

    /// Finds one of the values, and may wait for the disk. `None` if no held file has it yet: `log` then has it.
    pub fn locate(&self, log: &Vlog, pointer: Pointer) -> Result<Option<LocatedValue>, VlogError> {
        let Some(locations) = self.segments.get(&pointer.segment).filter(|held| !held.is_empty()) else {
            return Ok(None);
        };
        let (file, at) = log.shared.files.locate_in(pointer, |n| locations.get(n).cloned())?;
        Ok((record_range(at).end <= file.written()).then(|| LocatedValue::new(file, at)))
    }

    /// Ends the hold without I/O. Returns the files that have no other user: dropping them deletes them.
    #[must_use]
    pub fn release(self) -> Option<impl Debug + Send + use<>> {
        let locations = self.segments.into_values().flatten();
        let unused: Vec<_> = locations.filter_map(|location| Arc::into_inner(location.file)).collect();
        (!unused.is_empty()).then_some(unused)
    }
}

impl Vlog {
    /// Returns the users of file number `file`, which is a location of `segment`.
    #[doc(hidden)]
    #[must_use]
    pub fn file_users(&self, segment: u64, file: u64) -> FileUsers {
        let locations = self.shared.files.locations(segment);
        let found = locations.iter().find(|location| location.file.identity().file == file);
        found.map(|location| FileUsers(Arc::downgrade(&location.file.holders))).unwrap_or_default()
    }
}
