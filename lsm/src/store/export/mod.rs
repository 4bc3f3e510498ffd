//! Raft snapshots: export of the whole state to another node.

pub(super) mod contents;
pub(crate) mod files;
pub(crate) mod missing_ahead;
pub(crate) mod record;
mod sent_values;

use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{LogTime, Position, Vlog};
use parking_lot::Mutex;

use super::Store;
use super::holds::SegmentHold;
use super::manifest::SharedManifest;
use super::pins::{Pin, PinOwner};
use super::view::TreeView;
use crate::error::StoreError;
use crate::heal::lost_values::LostValues;
use crate::read::cold_ahead::ColdReadAhead;
use crate::read::prefetch::ValuePrefetcher;

/// The state as of one log entry, pinned until the export is dropped. Later writes, flushes, compactions and
/// installs do not change it. Nothing is copied: the export keeps the memtables, the tables, and the segments
/// that they point to.
///
/// It stays readable after the workers of the store have stopped, but it needs the files in the store's
/// directory.
pub struct StateExport {
    /// Cold values that follow the last page or range. `None` while a call uses them.
    pub(super) read_ahead: Mutex<Option<ColdReadAhead>>,
    pub(super) prefetcher: Arc<ValuePrefetcher>,
    pub(super) view: Arc<TreeView>,
    /// Keeps all segment files, unless there is a hold.
    pin: Pin,
    pub(crate) hold: Option<SegmentHold>,
    file_set_lock: Arc<Mutex<()>>,
    pub(crate) manifest: Arc<SharedManifest>,
    pub(crate) log: Arc<Vlog>,
    pub(crate) lost_values: Arc<LostValues>,
    at: Option<Position>,
    time: LogTime,
    membership: Option<(Position, Bytes)>,
    log_checksum: Option<u64>,
    sessions: Bytes,
    bytes: u64,
}

impl Store {
    /// Returns the state as of the last applied entry. Waits if an entry is being applied.
    #[must_use]
    pub fn export(&self) -> StateExport {
        // While the applier is locked, position, membership and view belong to the same entry.
        let _applier = self.shared.applier.lock();
        let progress = self.shared.tree.progress();
        let view = self.shared.tree.view();
        StateExport {
            read_ahead: Mutex::default(),
            prefetcher: self.prefetcher.clone(),
            pin: view.pin.registered_for(PinOwner::Export),
            hold: None,
            file_set_lock: self.shared.file_set_lock.clone(),
            manifest: self.shared.manifest.clone(),
            view,
            log: self.shared.log.clone(),
            lost_values: self.shared.gc_state.lost_values.clone(),
            at: progress.applied,
            time: self.shared.tree.newest_read_point().time,
            membership: progress.membership,
            log_checksum: progress.log_checksum,
            sessions: self.shared.tree.encode_sessions(progress.time).into(),
            bytes: self.live_bytes(),
        }
    }
}

impl StateExport {
    /// Keeps only the segment files that exist now, so that the store can free later ones during a long read. Takes time for
    /// each segment.
    ///
    /// # Errors
    /// The log has failed.
    pub fn hold_files(&mut self) -> Result<(), StoreError> {
        if self.hold.is_some() {
            return Ok(());
        }
        // An entry can be applied before the manifest names its segment.
        self.log.wait_durable()?;
        // Each segment is in the manifest or has a deletion, except while it is being dropped.
        let file_set = self.file_set_lock.lock();
        let mut segments: Vec<u64> =
            self.manifest.with_state(|state| state.segments.keys().copied().collect());
        segments.extend(self.pin.deletions().flat_map(|deletion| deletion.segments()));
        self.hold = Some(SegmentHold::new(&self.pin, PinOwner::Export, segments));
        drop(file_set);
        self.pin = Pin::default();
        self.view = Arc::new(TreeView { pin: Pin::default(), ..TreeView::clone(&self.view) });
        Ok(())
    }

    /// Returns the last entry that the state includes; `None`: no entry was ever applied.
    #[must_use]
    pub fn at(&self) -> Option<Position> {
        self.at
    }

    /// Returns the approximate size of the values in bytes. Excludes values that were not flushed, and
    /// includes some that were overwritten.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the log time of the exported state.
    #[must_use]
    pub fn time(&self) -> LogTime {
        self.time
    }

    /// Returns the newest membership as of the last included entry, with its position in the log.
    #[must_use]
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.membership.clone()
    }

    /// Returns the running checksum of the log up to the last included entry; `None`: unknown. The receiver passes it to
    /// [`StateImport::set_log_checksum`](super::StateImport::set_log_checksum).
    #[must_use]
    pub fn log_checksum(&self) -> Option<u64> {
        self.log_checksum
    }

    /// Returns the encoded keep rules, ownership and sessions; empty if there are none. The receiver passes them to
    /// [`StateImport::set_sessions`](super::StateImport::set_sessions).
    #[must_use]
    pub fn sessions(&self) -> Bytes {
        self.sessions.clone()
    }
}

impl std::fmt::Debug for StateExport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateExport").field("at", &self.at).finish_non_exhaustive()
    }
}
