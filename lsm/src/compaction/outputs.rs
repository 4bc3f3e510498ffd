//! Writes the output tables of a merge.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::names;
use kv_vfs::Vfs;

use crate::extras::VersionExtras;
use crate::key::{InternalValue, Seq, ValuePointer, compare};
use crate::table::{Gap, TableError, TableIdentity, TableOptions, TableSummary, TableWriter, next_position};

/// Returns the identity of the next output, with a new file number.
pub type NextTableIdentity = Box<dyn FnMut() -> TableIdentity + Send>;

/// Output tables of a merge. Their contents are durable. When this value is dropped, their files are removed,
/// unless [`OutputTables::keep`] was called. So outputs that are not recorded in the manifest do not remain.
#[derive(Debug)]
pub struct OutputTables {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    tables: Vec<TableSummary>,
    /// Bytes of the dropped pointers whose values a join or a kept version has probably taken over.
    pub(super) taken_over_bytes: u64,
}

impl OutputTables {
    /// Returns the tables, ordered by key.
    #[must_use]
    pub fn tables(&self) -> &[TableSummary] {
        &self.tables
    }

    /// Keeps the files, and returns the tables.
    #[must_use]
    pub fn keep(mut self) -> Vec<TableSummary> {
        std::mem::take(&mut self.tables)
    }
}

impl Drop for OutputTables {
    fn drop(&mut self) {
        for table in &self.tables {
            remove(&self.vfs, &self.dir.join(names::table_name(table.id)));
        }
    }
}

/// A table of the level below the outputs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grandparent {
    /// Largest key of the table.
    pub largest: Vec<u8>,
    /// Length of the table in bytes.
    pub bytes: u64,
}

/// Tables of the level below the outputs. An output ends early if its next compaction would rewrite too many
/// of them.
#[derive(Debug)]
pub(super) struct Grandparents {
    /// The tables, ordered by key.
    pub tables: Vec<Grandparent>,
    /// Bytes of these tables that one output may overlap.
    pub bytes_max: u64,
    /// Index of the first table that does not end before the key of the last call of `advance_to`.
    pub next: usize,
    /// Bytes of the tables that the current output has passed.
    pub reached: u64,
}

impl Grandparents {
    /// Passes the tables that end before this key. Returns true if the current output should end before the key.
    fn advance_to(&mut self, key: &[u8]) -> bool {
        while let Some(table) = self.tables.get(self.next).filter(|table| *table.largest < *key) {
            self.reached = self.reached.saturating_add(table.bytes);
            self.next += 1;
        }
        self.reached > self.bytes_max
    }
}

/// Part of a gap that no output records yet. A gap is a range of versions that a source, one of the merged
/// inputs, has lost to damage.
pub(super) struct MissingKeys {
    /// Rank of the source. Sources with a lower rank have the newer versions of a key.
    rank: usize,
    /// Start of the part: directly after the last version that was written.
    from: (Vec<u8>, Seq),
    gap: Gap,
}

impl MissingKeys {
    /// Returns true if the gap ends before position `(key, seq)`.
    fn ends_before(&self, key: &[u8], seq: Seq) -> bool {
        let (end_key, end_seq) = &self.gap.until;
        compare((end_key, *end_seq), (key, seq)).is_lt()
    }
}

/// Writes versions to one output table after another.
pub(super) struct OutputWriter {
    pub vfs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub options: TableOptions,
    pub next_identity: NextTableIdentity,
    pub cause: String,
    /// Length at which a table ends, never within the versions of one key.
    pub table_bytes: u64,
    pub grandparents: Grandparents,
    /// Key and sequence number of the last version that was written.
    pub last_key: Vec<u8>,
    pub last_seq: Seq,
    /// Gaps that no output records yet.
    pub gaps: Vec<MissingKeys>,
    /// Pointers of lost versions. Their keys are unknown, so each output with a gap records them all: it may be repaired last.
    pub missing_refs: Vec<ValuePointer>,
    /// True if the current output records `missing_refs`.
    pub has_missing_refs: bool,
    /// Writer of the current output.
    pub open: Option<TableWriter>,
    /// Complete outputs.
    pub outputs: OutputTables,
}

impl OutputWriter {
    /// Adds the next version. `rank` is the rank of its source.
    pub(super) fn add(
        &mut self,
        rank: usize,
        key: &[u8],
        seq: Seq,
        value: &InternalValue,
        extras: &VersionExtras,
    ) -> Result<(), TableError> {
        let is_new_key = self.open.is_none() || self.last_key != key;
        if is_new_key {
            let overlaps_too_much = self.grandparents.advance_to(key);
            // No output ends within a gap: two tables with parts of it could overlap.
            if (overlaps_too_much || self.is_full()) && self.gaps.is_empty() {
                self.end_table()?;
            }
        }
        self.write_gaps_before(rank, key, seq)?;
        if is_new_key {
            self.last_key.clear();
            self.last_key.extend_from_slice(key);
        }
        self.last_seq = seq;
        self.writer()?.add_with_extras(key, seq, value, extras)
    }

    /// Adds a gap of the source `rank` that begins at position `(key, seq)`.
    pub(super) fn add_gap(&mut self, rank: usize, key: &[u8], seq: Seq, gap: &Gap) -> Result<(), TableError> {
        // If all other gaps end before this one, they are written first: a common gap would also cover the intact
        // range in between.
        if self.gaps.iter().all(|part| part.ends_before(key, seq)) {
            self.write_gaps(None)?;
            self.gaps.clear();
        }
        self.gaps.push(MissingKeys { rank, from: (key.to_vec(), seq), gap: gap.clone() });
        Ok(())
    }

    /// Returns true if a version of the key may be missing.
    pub(super) fn may_be_missing(&self, key: &[u8]) -> bool {
        self.gaps.iter().any(|part| *part.gap.until.0 >= *key && part.gap.may_hold(key))
    }

    /// Writes the part of all gaps that comes before a version of the source `rank`.
    fn write_gaps_before(&mut self, rank: usize, key: &[u8], seq: Seq) -> Result<(), TableError> {
        if self.gaps.is_empty() {
            return Ok(());
        }
        let continues = self.gaps.iter().any(|part| !part.ends_before(key, seq));
        // End of the part that is written now. `None` if all gaps end before this version.
        let until = continues.then(|| {
            // Sources with a lower rank have the newer versions of a key. So newer versions of this key can
            // only be missing in the same source or in one with a lower rank, also in a gap that ends among the
            // versions of the key. If so, the part ends directly before this version. Otherwise it ends before all
            // versions of the key, so that reads of the key find this version.
            let may_miss_newer = self.gaps.iter().any(|part| {
                let reaches_key = !part.ends_before(key, seq) || !part.ends_before(key, part.gap.newest);
                part.rank <= rank && reaches_key && part.gap.may_hold(key)
            });
            (key.to_vec(), if may_miss_newer { seq.saturating_add(1) } else { Seq::MAX })
        });
        self.write_gaps(until)?;
        let from = next_position(key, seq);
        self.gaps.retain_mut(|part| match &from {
            Some(from) if !part.ends_before(key, seq) => {
                part.from.clone_from(from);
                true
            }
            _ => false,
        });
        Ok(())
    }

    /// Writes one gap that covers all gaps, up to position `until`; `None`: up to the end of the last gap.
    fn write_gaps(&mut self, until: Option<(Vec<u8>, Seq)>) -> Result<(), TableError> {
        let order = |a: &&(Vec<u8>, Seq), b: &&(Vec<u8>, Seq)| compare((&a.0, a.1), (&b.0, b.1));
        let from = self.gaps.iter().map(|part| &part.from).min_by(order).cloned();
        let end = self.gaps.iter().map(|part| &part.gap.until).max_by(order).cloned();
        let (Some(from), Some(until)) = (from, until.or(end)) else { return Ok(()) };
        let (last_key, last_seq) = (&*self.last_key, self.last_seq);
        // Another source may have had a version at the start of the gap. The gap then begins after that
        // version.
        let is_start_written = compare((last_key, last_seq), (&from.0, from.1)).is_ge();
        let after_last = if is_start_written { next_position(last_key, last_seq) } else { None };
        let from = after_last.unwrap_or(from);
        if compare((&from.0, from.1), (&until.0, until.1)).is_gt() {
            return Ok(()); // The gap is empty.
        }
        let oldest = self.gaps.iter().map(|part| part.gap.oldest).min().unwrap_or_default();
        let newest = self.gaps.iter().map(|part| part.gap.newest).max().unwrap_or_default();
        // `keys` is a filter of the missing keys. The written gap has one only if it is the same for all gaps.
        let keys = self.gaps.first().and_then(|part| part.gap.keys.clone());
        let keys = keys.filter(|keys| self.gaps.iter().all(|part| part.gap.keys.as_ref() == Some(keys)));
        let gap = Gap { until, oldest, newest, keys };
        self.writer()?.add_gap(&from.0, &gap)?;
        if let Some(writer) = self.open.as_mut().filter(|_| !self.has_missing_refs) {
            self.missing_refs.iter().for_each(|pointer| writer.add_missing_ref(pointer));
            self.has_missing_refs = true;
        }
        Ok(())
    }

    /// Writes the remaining gaps and completes the last output.
    pub(super) fn end(&mut self) -> Result<(), TableError> {
        self.write_gaps(None)?;
        self.gaps.clear();
        self.end_table()
    }

    pub(super) fn end_table(&mut self) -> Result<(), TableError> {
        if let Some(writer) = self.open.take() {
            let path = writer.path().to_path_buf();
            let summary = writer.finish().inspect_err(|_| remove(&self.vfs, &path))?;
            self.outputs.tables.push(summary);
        }
        Ok(())
    }

    fn writer(&mut self) -> Result<&mut TableWriter, TableError> {
        match &mut self.open {
            Some(writer) => Ok(writer),
            none => {
                // Grandparents that end before the first key of the new table do not overlap it.
                self.grandparents.reached = 0;
                self.has_missing_refs = false;
                let identity = (self.next_identity)();
                let mut writer = TableWriter::create(&self.vfs, &self.dir, &identity, &self.options)?;
                writer.set_cause(&self.cause);
                Ok(none.insert(writer))
            }
        }
    }

    fn is_full(&self) -> bool {
        self.open.as_ref().is_some_and(|table| table.has_reached(self.table_bytes))
    }

    /// Returns the complete outputs.
    pub(super) fn into_complete(mut self) -> OutputTables {
        std::mem::replace(&mut self.outputs, Self::no_outputs(&self.vfs, &self.dir))
    }

    pub(super) fn no_outputs(vfs: &Arc<dyn Vfs>, dir: &Path) -> OutputTables {
        OutputTables { vfs: vfs.clone(), dir: dir.to_path_buf(), tables: Vec::new(), taken_over_bytes: 0 }
    }
}

impl Drop for OutputWriter {
    /// Removes the file of an incomplete output.
    fn drop(&mut self) {
        if let Some(writer) = self.open.take() {
            let path = writer.path().to_path_buf();
            drop(writer);
            remove(&self.vfs, &path);
        }
    }
}

/// Removes a table of a failed compaction. If that fails, the next open of the directory removes the file.
fn remove(vfs: &Arc<dyn Vfs>, path: &Path) {
    if let Err(error) = vfs.remove(path) {
        tracing::warn!(%error, "could not remove a table of a failed compaction");
    }
}
