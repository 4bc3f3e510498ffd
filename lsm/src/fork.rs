//! Forks of the history: a restored backup, a repaired directory or a checkpoint that begins to take writes.
//!
//! The original may have given the next revisions to writes that the copy lacks. A caller who has seen one must never
//! find another value under it. So the log of the copy continues far ahead, at a random distance:
//!
//! ```text
//! restore, repair, checkpoint   write the file FORK
//! first start                   apply and flush the log -> one change-set moves its end -> delete FORK
//! ```
//! A crash before the last step only makes the next start skip once more.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::{Edit, names};
use kv_vfs::{IoMode, Vfs};
use kv_vlog::{Entry, Expiry, Position, index_of, seq_of};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::StoreError;
use crate::key::{InternalValue, Seq};
use crate::range::ScanRange;
use crate::read::scan::ScanOrder;
use crate::read::snapshot::Snapshot;
use crate::store::manifest::{checksum_edit, flushed_edit, to_manifest};
use crate::store::view::Table;
use crate::store::{Store, StoreInner, purge};
use crate::table::TableWriter;

/// Longest distance in log entries. The shortest is a quarter of it: a day of 12,000 entries per second.
const DISTANCE_MAX: u64 = 1 << 32;
/// Longest distance if almost no entries are left below [`EXACT_INDEX_END`].
const LAST_DISTANCE_MAX: u64 = 1 << 16;
/// First entry whose revisions reach 2^53, from which on many JSON parsers round numbers.
const EXACT_INDEX_END: u64 = 1 << (53 - 16);
/// Maximum length of the file `FORK`.
const MARK_BYTES_MAX: u64 = 16;

/// A store whose history is about to part from that of its original.
#[derive(Debug)]
pub struct Fork<'a> {
    store: &'a Store,
}

impl<'a> Fork<'a> {
    /// Prefix of the keys that record skipped entries in the store of a node. The index of the first skipped entry
    /// follows (big-endian). The key has no value, and its revision is that of the entry after the skipped ones.
    pub const KEY_PREFIX: &'static [u8] = b"\0kv/skipped/";

    /// Marks `dir` as a copy that may lack writes of its original. It has at least the entries up to `applied`. Durable
    /// on return.
    pub fn mark(vfs: &dyn Vfs, dir: &Path, applied: Option<Position>) -> io::Result<()> {
        let path = dir.join(names::FORK);
        if !vfs.exists(&path)? {
            let file = vfs.create(&path, IoMode::Buffered)?;
            file.write_at(applied.map(|at| format!("{}\n", at.index)).unwrap_or_default().as_bytes(), 0)?;
            file.sync_data()?;
        }
        vfs.sync_dir(dir)
    }

    /// Returns the index of an entry that the copy in `dir` had when it was marked, if that can be read.
    pub fn marked_entry(vfs: &dyn Vfs, dir: &Path) -> Option<u64> {
        let text = vfs.read_all(&dir.join(names::FORK), MARK_BYTES_MAX).ok()?;
        std::str::from_utf8(&text).ok()?.strip_suffix('\n')?.parse().ok()
    }

    /// Returns the fork of a store that is known to be a copy, also without a mark.
    #[must_use]
    pub fn of(store: &'a Store) -> Self {
        Self { store }
    }

    /// Returns true if the directory is marked as a copy.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_marked(&self) -> io::Result<bool> {
        let tree = &self.store.shared.tree;
        tree.vfs.exists(&tree.dir.join(names::FORK))
    }

    /// Makes the log continue far ahead, and gives up past revisions. Durable on return. Only for a store that alone
    /// decides what is committed, and that nothing else writes to yet.
    ///
    /// `tail`: the entries of [`Store::take_uncommitted`], which take effect. `seed` must differ between copies.
    ///
    /// # Errors
    /// An entry cannot be applied, or a write fails.
    pub fn skip_revisions(self, tail: &[Entry], seed: u64, readers: ForkReaders) -> Result<(), StoreError> {
        let store = self.store;
        if let Some(last) = tail.last() {
            store.log().set_committed(last.at.index + 1);
        }
        for entry in tail {
            store.apply(entry)?;
        }
        store.flush()?;
        store.log().wait_durable()?;
        let last = store.applied().unwrap_or(Position { term: 0, index: 0 });
        let at = Position { index: last.index + distance(last.index, seed), ..last };
        let record = match readers {
            ForkReaders::Clients => Some(self.write_record(last.index + 1..at.index)?),
            ForkReaders::Program => None,
        };
        self.move_log_end(at, record)?;
        tracing::info!(
            "this directory is a copy: its revisions continue after {}, so that none is used twice",
            seq_of(at.index, u16::MAX)
        );
        Ok(self.dismiss()?)
    }

    /// Removes the mark. Without [`Fork::skip_revisions`], this is for a member of a cluster: its leader gives the revisions.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn dismiss(self) -> io::Result<()> {
        let tree = &self.store.shared.tree;
        if self.is_marked()? {
            tree.vfs.remove(&tree.dir.join(names::FORK))?;
            tree.vfs.sync_dir(&tree.dir)?;
        }
        Ok(())
    }

    /// Returns true if a node has skipped this revision. It may name a write of another history.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn has_skipped(snapshot: &Snapshot, revision: Seq) -> Result<bool, StoreError> {
        let index = index_of(revision);
        let range = ScanRange::between(record_key(0)..=record_key(index));
        let nearest = snapshot.scan_in(range, ScanOrder::Descending)?.next().transpose()?;
        Ok(nearest.is_some_and(|record| index < index_of(record.revision)))
    }

    /// Writes a table with the key that records the skipped entries. Contents and name are durable on return.
    fn write_record(&self, skipped: Range<u64>) -> Result<Arc<Table>, StoreError> {
        let StoreInner { tree, manifest, .. } = &*self.store.shared;
        let identity = tree.table_identity(manifest.allocate_file_number());
        let mut writer = TableWriter::create(&tree.vfs, &tree.dir, &identity, &tree.table_options())?;
        writer.set_cause("fork");
        let empty = InternalValue::Inline(Bytes::new(), Expiry::NEVER);
        writer.add(&record_key(skipped.start), seq_of(skipped.end, 0), &empty)?;
        let summary = writer.finish()?;
        tree.vfs.sync_dir(&tree.dir)?;
        let level = 0;
        tree.open_table(summary.to_meta(level))
    }

    /// Makes `at` the last entry, flushed and purged, with one change-set. For the log, this is the same as the install
    /// of a snapshot.
    fn move_log_end(&self, at: Position, record: Option<Arc<Table>>) -> Result<(), StoreError> {
        let shared = &self.store.shared;
        let StoreInner { tree, manifest, log, .. } = &**shared;
        let mut applier = shared.applier.lock();
        let file_set = shared.file_set_lock.lock();
        shared.check()?;
        let state = tree.progress();
        let mut edits: Vec<Edit> = record.iter().map(|table| Edit::AddTable(table.meta.clone())).collect();
        edits.extend(tree.install_edits(at, state.time));
        edits.extend(checksum_edit(at, state.log_checksum));
        edits.push(flushed_edit(at, state.membership.as_ref()));
        edits.push(Edit::PurgeFloor(to_manifest(at)));
        edits.push(Edit::ReplayFrom { segment: log.replay_segment(at.index + 1) });
        manifest.commit("fork", edits).inspect_err(|error| shared.poison(error))?;
        // Only now may the log write a group that relies on the new purge floor.
        let mut tables = (*tree.view().tables).clone();
        record.into_iter().for_each(|table| tables.add(table));
        tree.replace(&mut applier, tables, at, state.time, state.membership, state.log_checksum);
        log.purge(at);
        log.set_committed(at.index + 1);
        purge::drop_segments_locked(shared)?;
        drop((file_set, applier));
        shared.on_tables_changed();
        Ok(())
    }
}

/// Users of a store after its fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForkReaders {
    /// Clients of a node. A key records the skipped entries for [`Fork::has_skipped`].
    Clients,
    /// A program that embeds the store. It gets no such key, because its scans would show it.
    Program,
}

fn record_key(first_skipped: u64) -> Bytes {
    [Fork::KEY_PREFIX, &first_skipped.to_be_bytes()].concat().into()
}

/// Returns the number of entries by which a log that ends at `index` moves ahead. Near [`EXACT_INDEX_END`], it takes at
/// most a quarter of what is left, so that a restore is never refused.
fn distance(index: u64, seed: u64) -> u64 {
    let left = EXACT_INDEX_END.checked_sub(index).unwrap_or(u64::MAX);
    let longest = (left / 4).clamp(LAST_DISTANCE_MAX, DISTANCE_MAX);
    let shortest = longest / 4;
    shortest + xxh3_64(&seed.to_le_bytes()) % (longest - shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: fewer full distances than `docs/dev/design.md` states, and revisions that JSON rounds.
    #[test]
    fn many_forks_in_a_row_stay_below_2_to_the_53() {
        for chain in 0..200 {
            let mut index = 1 << 30;
            for fork in 0..80 {
                let step = distance(index, chain * 100 + fork);
                assert!(fork >= 28 || (1 << 30..1 << 32).contains(&step), "{chain} {fork}: {step}");
                index += step;
            }
            assert!(seq_of(index, u16::MAX) < 1 << 53, "{chain}: {index}");
        }
        assert!(distance(EXACT_INDEX_END + 1, 0) >= 1 << 30, "beyond the limit, nothing is saved");
    }
}
