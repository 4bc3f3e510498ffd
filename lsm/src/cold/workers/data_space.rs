//! Free space of the data directory, and what follows from it for moves.

use std::time::Duration;

use kv_vfs::Space;

use super::queue::QueuedFile;
use crate::cold::decide::{upload_time, used_percent};
use crate::cold::tier::Tier;
use crate::error::StoreError;
use crate::store::StoreInner;

/// One measurement of the data directory.
pub(super) struct DataSpace<'a> {
    store: &'a StoreInner,
    space: Space,
    nearly_full_bytes: u64,
}

impl<'a> DataSpace<'a> {
    pub(super) fn of(store: &'a StoreInner) -> Result<Self, StoreError> {
        let space = store.tree.vfs.space(&store.tree.dir)?;
        let nearly_full_bytes = store.tree.options.nearly_full_bytes(store.manifest.live_bytes(), space);
        Ok(Self { store, space, nearly_full_bytes })
    }

    pub(super) fn space(&self) -> Space {
        self.space
    }

    pub(super) fn is_nearly_full(&self) -> bool {
        self.space.available < self.nearly_full_bytes
    }

    /// Returns true if the data directory is so full that files move.
    pub(super) fn needs_moves(&self) -> bool {
        let disk_percent = self.store.tree.options.cold.disk_percent;
        disk_percent == 0 || used_percent(self.space) > disk_percent || self.is_nearly_full()
    }

    /// Returns true if files move whatever the lengths of their values are.
    pub(super) fn moves_short_values(&self) -> bool {
        self.store.cold.profile.takes_short_values && self.is_nearly_full()
    }

    /// Returns true if a mover may take this file now.
    pub(super) fn lets_move(&self, file: &QueuedFile, tier: &dyn Tier) -> bool {
        self.needs_moves()
            && (file.is_long != Some(false) || self.moves_short_values())
            && tier.accepts(self.store, file.usage.file_bytes)
    }

    /// Returns the minimum duration of an upload of so many bytes.
    pub(super) fn upload_time(&self, bytes: u64) -> Duration {
        upload_time(bytes, &self.store.tree.options.cold, self.space, self.nearly_full_bytes)
    }
}
