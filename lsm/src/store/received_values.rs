//! New value segments for the values that another node sends: with a snapshot, or for the repair of a table.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use kv_manifest::Edit;
use kv_vfs::Vfs;
use kv_vlog::{
    Pointer, SegmentDescriptor, SegmentIdentity, SegmentKind, SegmentSummary, StoredValue,
    ValueSegmentWriter, Vlog,
};

use super::StoreInner;
use super::manifest::SharedManifest;
use crate::error::StoreError;
use crate::key::Seq;

/// Value segments that the manifest does not name yet. Needs memory for one group of values.
///
/// If it is dropped before [`ReceivedValues::keep`], it deletes its files. After a crash, the next open deletes them.
pub(crate) struct ReceivedValues {
    /// Weak, because the store owns the repairs that wait for a worker.
    store: Weak<StoreInner>,
    vfs: Arc<dyn Vfs>,
    log: Arc<Vlog>,
    manifest: Arc<SharedManifest>,
    open: Option<OpenSegment>,
    complete: Vec<CompleteSegment>,
    /// Files that are deleted on drop.
    files: Vec<PathBuf>,
    /// Length of all values so far, in bytes.
    received_bytes: u64,
}

/// The segment that is being written.
struct OpenSegment {
    writer: ValueSegmentWriter,
    /// Size at which it is full.
    bytes_max: u64,
}

/// A segment whose contents are durable.
struct CompleteSegment {
    identity: SegmentIdentity,
    path: PathBuf,
    summary: SegmentSummary,
}

impl ReceivedValues {
    pub(crate) fn new(shared: &Arc<StoreInner>) -> Self {
        Self {
            store: Arc::downgrade(shared),
            vfs: shared.tree.vfs.clone(),
            log: shared.log.clone(),
            manifest: shared.manifest.clone(),
            open: None,
            complete: Vec::new(),
            files: Vec::new(),
            received_bytes: 0,
        }
    }

    /// Completes the open segment if it has no space for this value. Returns that segment.
    pub(crate) fn end_full_segment(
        &mut self,
        key: &[u8],
        value: &StoredValue,
    ) -> Result<Option<SegmentDescriptor>, StoreError> {
        let length = (key.len() + value.stored_bytes()) as u64;
        if self.open.as_ref().is_none_or(|open| open.writer.bytes() + length <= open.bytes_max) {
            return Ok(None);
        }
        self.end_segment()?;
        Ok(self.complete.last().map(|segment| SegmentDescriptor {
            kind: SegmentKind::Values,
            identity: segment.identity,
            path: segment.path.clone(),
            sealed: Some(segment.summary.clone()),
        }))
    }

    /// Adds a value that the caller has verified. After an error, the segments can only be dropped.
    pub(crate) fn add(&mut self, key: &[u8], seq: Seq, value: &StoredValue) -> Result<Pointer, StoreError> {
        self.end_full_segment(key, value)?;
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                // The live values of an empty store would make all segments as short as possible.
                let next = self.manifest.next_file_for(self.received_bytes);
                // Listed before the file is created, so that an incomplete file is deleted, too.
                self.files.push(next.path.clone());
                let writer = self.log.create_value_segment(next.file, next.path)?;
                none.insert(OpenSegment { writer, bytes_max: next.bytes })
            }
        };
        self.received_bytes += value.stored_bytes() as u64;
        Ok(open.writer.add(key, seq, value)?)
    }

    /// Makes the contents of the open segment durable. The caller must still sync the directory. A failed sync stops the store.
    pub(crate) fn end_segment(&mut self) -> Result<(), StoreError> {
        let Some(OpenSegment { writer, .. }) = self.open.take() else { return Ok(()) };
        let identity = *writer.identity();
        let path = writer.path().to_path_buf();
        let summary = writer.finish().map_err(StoreError::from).inspect_err(|error| {
            if let Some(store) = self.store.upgrade() {
                store.poison_if_not_durable(error);
            }
        })?;
        self.complete.push(CompleteSegment { identity, path, summary });
        Ok(())
    }

    /// Makes the complete segments readable.
    pub(crate) fn publish(&self) -> Result<(), StoreError> {
        for CompleteSegment { identity, path, summary } in &self.complete {
            self.log.publish_value_segment(*identity, path.clone(), summary.end)?;
        }
        Ok(())
    }

    /// Returns the edits that add the segments to the manifest. From here on, the files are not deleted on drop:
    /// if the commit fails, it is unknown whether the manifest names them.
    pub(crate) fn keep(&mut self) -> Vec<Edit> {
        self.files.clear();
        let edit = |complete: CompleteSegment| {
            let SegmentIdentity { segment, file, generation, epoch, .. } = complete.identity;
            let SegmentSummary { end, values, value_bytes, .. } = complete.summary;
            Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes }
        };
        self.complete.drain(..).map(edit).collect()
    }
}

impl Drop for ReceivedValues {
    fn drop(&mut self) {
        for segment in &self.complete {
            self.log.forget_segment(segment.identity.segment);
        }
        // Close the file before it is deleted.
        self.open = None;
        remove_unrecorded(&*self.vfs, &self.files);
    }
}

impl std::fmt::Debug for ReceivedValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReceivedValues").field("files", &self.files).finish_non_exhaustive()
    }
}

/// Deletes files that the manifest never named. If that fails, the next open deletes them.
pub(super) fn remove_unrecorded(vfs: &dyn Vfs, files: &[PathBuf]) {
    for path in files {
        if let Err(error) = vfs.remove(path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, "could not delete a file of a cancelled snapshot or repair");
        }
    }
}
