//! New value segments for the values that another node sends: with a transfer or a snapshot, or for the repair of a table.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use kv_manifest::Edit;
use kv_vfs::Vfs;
use kv_vlog::{
    Pointer, SegmentDescriptor, SegmentIdentity, SegmentKind, SegmentSummary, StoredValue,
    ValueSegmentWriter, Vlog,
};

use crate::cold::upload::UploadedFile;
use crate::error::StoreError;
use crate::key::Seq;
use crate::store::StoreInner;
use crate::store::manifest::SharedManifest;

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
    /// Length of the values that the store will have in the end, as far as it is known.
    expected_bytes: u64,
    /// Segments that have moved to the object store.
    cold_files: Vec<UploadedFile>,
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
            expected_bytes: 0,
            cold_files: Vec::new(),
        }
    }

    /// Makes the segments as long as those of a store with so many bytes of values.
    pub(crate) fn expect(&mut self, bytes: u64) {
        self.expected_bytes = bytes;
    }

    /// Returns true if the open segment has no space for this value.
    pub(crate) fn is_full_for(&self, key: &[u8], value: &StoredValue) -> bool {
        let length = (key.len() + value.stored_bytes()) as u64;
        self.open.as_ref().is_some_and(|open| open.writer.bytes() + length > open.bytes_max)
    }

    /// Completes the open segment. Moves it to the object store at once if there is one, and the disk is nearly full.
    pub(crate) fn end_and_move_segment(&mut self, store: &StoreInner) -> Result<(), StoreError> {
        let StoreInner { cold, manifest, tree, .. } = store;
        let may_move = self.open.is_some() && cold.is_on();
        self.end_segment()?;
        let Some(complete) = self.complete.last().filter(|_| may_move) else { return Ok(()) };
        let space = tree.vfs.space(&tree.dir)?;
        if space.available >= tree.options.nearly_full_bytes(manifest.live_bytes(), space) {
            return Ok(());
        }
        let segment = SegmentDescriptor {
            kind: SegmentKind::Values,
            identity: complete.identity,
            path: complete.path.clone(),
            sealed: Some(complete.summary.clone()),
        };
        let transferred = UploadedFile::of(cold, manifest, &segment);
        let transferred = transferred.inspect_err(|error| store.poison_if_not_durable(error))?;
        // The manifest does not name the file yet, so it does not need the local copy.
        transferred.publish(cold);
        transferred.remove_local(cold);
        self.cold_files.push(transferred);
        Ok(())
    }

    /// Adds a value that the caller has verified. After an error, the segments can only be dropped.
    pub(crate) fn add(&mut self, key: &[u8], seq: Seq, value: &StoredValue) -> Result<Pointer, StoreError> {
        if self.is_full_for(key, value) {
            self.end_segment()?;
        }
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                // The live values of an empty store would make all segments as short as possible.
                let next = self.manifest.next_file_for(self.received_bytes.max(self.expected_bytes));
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
    /// if the commit fails, it is unknown whether the manifest names them. Drop `self` only after the commit.
    pub(crate) fn keep(&mut self) -> Vec<Edit> {
        self.files.clear();
        let edit = |complete: CompleteSegment| {
            let SegmentIdentity { segment, file, generation, epoch, .. } = complete.identity;
            let SegmentSummary { end, values, value_bytes, .. } = complete.summary;
            Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes }
        };
        self.complete.drain(..).map(edit).chain(self.cold_files.iter().map(UploadedFile::edit)).collect()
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
pub(crate) fn remove_unrecorded(vfs: &dyn Vfs, files: &[PathBuf]) {
    for path in files {
        if let Err(error) = vfs.remove(path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, "could not delete a file of a cancelled snapshot or repair");
        }
    }
}
