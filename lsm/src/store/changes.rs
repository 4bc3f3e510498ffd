//! Changes for watchers: reads their list, and keeps it in the file `CHANGES` while the store is closed.

use std::io;
use std::path::Path;

use kv_manifest::names::CHANGES;
use kv_vfs::{IoMode, Vfs};
use kv_vlog::{KEPT_PREFIX, LogTime, Position};

use super::{LsmTree, Store};
use crate::changes::list::ChangeList;
use crate::changes::{ChangeFacts, StoredChange};
use crate::error::StoreError;
use crate::key::Seq;

const MAGIC: &[u8; 8] = b"KVCHG001";
/// Free disk space without which the file is not written.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// State of the list of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeListStats {
    /// Length of the changes. A quiet store compresses them, and needs less memory.
    pub bytes: u64,
    /// Log time of the oldest change; `None`: there is none.
    pub since: Option<LogTime>,
}

/// Returns the index of the last applied entry, if the file shows that the store with this incarnation has stopped cleanly.
pub fn stopped_at(vfs: &dyn Vfs, dir: &Path, incarnation: u64) -> Option<u64> {
    let mut head = [[0; 8]; 4];
    vfs.open_read(&dir.join(CHANGES), IoMode::Buffered)
        .ok()?
        .read_exact_at(head.as_flattened_mut(), 0)
        .ok()?;
    let [magic, owner, _term, index] = head;
    (magic == *MAGIC && owner == incarnation.to_le_bytes()).then(|| u64::from_le_bytes(index))
}

impl LsmTree {
    /// Calls `each` with all that the list has after `after`, until it returns false.
    pub(crate) fn visit_listed(
        &self,
        after: Seq,
        each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
    ) -> Result<(), StoreError> {
        let list = self.changes.lock();
        let oldest = if list.bytes_max == 0 { Seq::MAX } else { list.oldest };
        if after < oldest {
            return Err(StoreError::Compacted { asked: after, oldest });
        }
        list.visit(after, each);
        Ok(())
    }

    /// Returns the start of the file, which says to which directory and entry the changes belong.
    fn changes_head(&self) -> Option<Vec<u8>> {
        let Position { term, index } = self.applied()?;
        let fields = [self.table_identity(0).incarnation, term, index].map(u64::to_le_bytes);
        Some([MAGIC, fields.as_flattened()].concat())
    }

    /// Reads the file. Call this before the first entry is applied. A failure only costs watchers a gap.
    pub(super) fn load_changes(&self) {
        let (path, bytes_max) = (self.dir.join(CHANGES), self.options.change_list_bytes);
        if bytes_max == 0 || !self.vfs.exists(&path).unwrap_or(false) {
            return;
        }
        // The limit counts the changes as the file has them.
        let bytes = self.vfs.read_all(&path, bytes_max.saturating_add(64)).unwrap_or_default();
        match self.changes_head().and_then(|head| ChangeList::decode(&bytes, &head, bytes_max)) {
            Some(list) => *self.changes.lock() = list,
            None => tracing::info!("{} cannot be used: watchers that are behind get a gap", path.display()),
        }
    }

    /// Writes the file, without a sync. Call this after the last entry was applied and flushed.
    pub(super) fn save_changes(&self) -> io::Result<()> {
        let Some(head) = self.changes_head().filter(|_| self.changes.lock().bytes > 0) else {
            return Ok(());
        };
        let contents = self.changes.lock().encode(&head);
        if self.vfs.space(&self.dir)?.available < FREE_BYTES_MIN + contents.len() as u64 {
            return Ok(());
        }
        self.vfs.create(&self.dir.join(CHANGES), IoMode::Buffered)?.write_at(&contents, 0)
    }

    /// Deletes the file, if there is one.
    pub(super) fn delete_changes(&self) -> io::Result<()> {
        let path = self.dir.join(CHANGES);
        if self.vfs.exists(&path)? { self.vfs.remove(&path) } else { Ok(()) }
    }
}

/// [`Store::visit_changes`] with the hidden keys of kept versions. Several changes may then have one revision.
///
/// # Errors
/// Those of [`Store::visit_changes`].
pub fn visit_changes_with_kept(
    store: &Store,
    after: Seq,
    mut each: impl FnMut(&StoredChange) -> bool,
) -> Result<(), StoreError> {
    store.shared.tree.visit_listed(after, &mut |change, facts| facts.is_old_version || each(change))
}

impl Store {
    /// Calls `each` with the changes after the revision `after`, in order, until it returns false. Writes wait meanwhile.
    /// The list has each change that a [snapshot](Store::snapshot) sees, and perhaps those of the entry that is being applied.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the list no longer reaches back so far: see
    /// [`Options::change_list_bytes`](crate::Options::change_list_bytes).
    pub fn visit_changes(
        &self,
        after: Seq,
        mut each: impl FnMut(&StoredChange) -> bool,
    ) -> Result<(), StoreError> {
        visit_changes_with_kept(self, after, |change| change.key.starts_with(KEPT_PREFIX) || each(change))
    }

    /// Returns the highest revision that reads see. No write need have it.
    #[must_use]
    pub fn newest_revision(&self) -> Seq {
        self.shared.tree.newest_read_point().seq
    }

    /// Returns the state of the list of changes.
    #[must_use]
    pub fn change_list_stats(&self) -> ChangeListStats {
        let list = self.shared.tree.changes.lock();
        ChangeListStats { bytes: list.bytes, since: list.since() }
    }
}
