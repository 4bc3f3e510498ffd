//! Records of flushes, compactions and GC jobs: their encodings, and the figures that they give together with the edits.

use std::collections::BTreeMap;
use std::path::Path;

use kv_vfs::{Vfs, frame, varint};

use crate::edit::{ChangeSet, Edit, TableMeta};
use crate::names::HISTORY_JOBS;
use crate::state::ManifestState;

/// Length of the payload of a record in the file of jobs, in bytes.
const PAYLOAD_BYTES: usize = 40;
/// Length of a record in the file of jobs. All have the same length, so damage hides no later one.
pub(super) const RECORD_BYTES: usize = frame::HEADER + PAYLOAD_BYTES;
/// Highest number of records in the file of jobs. A manifest with as many change-sets has at least 1 GiB.
pub const JOB_RECORDS_MAX: usize = 1 << 18;

/// Facts of a job that the edits of its change-set do not tell. 0: the edits tell it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobRecord {
    /// Time from the start of the job to its change-set, pauses included.
    pub duration_ms: u64,
    /// Versions in the memtable of a flush.
    pub input_versions: u64,
    /// Memory of the memtable of a flush, or length of the files that GC has collected.
    pub input_bytes: u64,
    /// Length of the file that GC has written.
    pub output_bytes: u64,
}

/// Input or output of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobVolume {
    /// Versions of keys; for GC, values.
    pub versions: u64,
    /// Length of the files; for the input of a flush, memory.
    pub bytes: u64,
}

impl JobVolume {
    fn add(&mut self, versions: u64, bytes: u64) {
        self.versions = self.versions.saturating_add(versions);
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// Work of a flush, a compaction or a GC job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobFigures {
    /// Time from the start of the job to its change-set, pauses included.
    pub duration_ms: u64,
    /// What went in; `None` if only the state tells it, and the state is unknown.
    pub input: Option<JobVolume>,
    /// What came out.
    pub output: JobVolume,
    /// Bytes by which the files became shorter: 0 for a flush. `None` if the input is unknown.
    pub freed_bytes: Option<u64>,
    /// Bytes of values to which the inputs of a compaction pointed, and its outputs do not. GC can free them. `None` if
    /// the input is unknown.
    pub released_value_bytes: Option<u64>,
}

impl JobRecord {
    /// Combines the record with its change-set, and with the state before that.
    pub(super) fn figures(self, set: &ChangeSet, before: Option<&ManifestState>) -> JobFigures {
        let value_bytes =
            |table: &TableMeta| table.refs.iter().map(|to| to.bytes).fold(0, u64::saturating_add);
        let mut input = JobVolume { versions: self.input_versions, bytes: self.input_bytes };
        let mut output = JobVolume::default();
        let mut values_in = 0u64;
        let mut values_out = 0u64;
        let mut removes_files = false;
        for edit in &set.edits {
            match edit {
                Edit::AddTable(table) => {
                    output.add(table.entries, table.bytes);
                    values_out = values_out.saturating_add(value_bytes(table));
                }
                Edit::AddValueSegment { values, end, .. } => {
                    output.add(*values, self.output_bytes.max(*end));
                }
                Edit::RemoveTable { id } => {
                    removes_files = true;
                    if let Some(table) = before.and_then(|state| state.tables.get(id)) {
                        input.add(table.entries, table.bytes);
                        values_in = values_in.saturating_add(value_bytes(table));
                    }
                }
                Edit::DropSegment { segment } | Edit::RemapSegment { segment, .. } => {
                    removes_files = true;
                    // The owner of a file counts the values of all segments in it.
                    let known = before.and_then(|state| state.segments.get(segment));
                    let sealed =
                        known.filter(|known| !known.remapped).and_then(|owner| owner.sealed.as_ref());
                    input.add(sealed.map_or(0, |sealed| sealed.values), 0);
                }
                _ => {}
            }
        }
        let input = (before.is_some() || !removes_files).then_some(input);
        let freed =
            |input: JobVolume| if removes_files { input.bytes.saturating_sub(output.bytes) } else { 0 };
        JobFigures {
            duration_ms: self.duration_ms,
            input,
            output,
            freed_bytes: input.map(freed),
            released_value_bytes: input.map(|_| values_in.saturating_sub(values_out)),
        }
    }

    fn fields(self) -> [u64; 4] {
        [self.duration_ms, self.input_versions, self.input_bytes, self.output_bytes]
    }

    /// Encodes the record for a packed file.
    pub(super) fn packed(self) -> Vec<u8> {
        let mut out = Vec::new();
        self.fields().into_iter().for_each(|field| varint::put(&mut out, field));
        out
    }

    /// Decodes the result of [`JobRecord::packed`]. Ignores further fields, which a later version may add.
    pub(super) fn unpack(bytes: &[u8]) -> Option<Self> {
        let (duration_ms, bytes) = varint::get(bytes)?;
        let (input_versions, bytes) = varint::get(bytes)?;
        let (input_bytes, bytes) = varint::get(bytes)?;
        let (output_bytes, _) = varint::get(bytes)?;
        Some(Self { duration_ms, input_versions, input_bytes, output_bytes })
    }

    /// Appends the record of change-set `number` as the file of jobs has it.
    pub(super) fn encode(self, number: u64, out: &mut Vec<u8>) {
        let payload: Vec<u8> = [number].into_iter().chain(self.fields()).flat_map(u64::to_le_bytes).collect();
        frame::encode(&payload, out);
    }
}

/// Returns the intact records in the file of jobs, by change-set, and the length of the file. It is never synced, so a
/// crash may leave any part of it: the lack of a record is no damage.
pub(super) fn read_jobs(vfs: &dyn Vfs, dir: &Path) -> (BTreeMap<u64, JobRecord>, u64) {
    let bytes =
        vfs.read_all(&dir.join(HISTORY_JOBS), (JOB_RECORDS_MAX * RECORD_BYTES) as u64).unwrap_or_default();
    let decode = |record: &[u8]| {
        let (payload, _) = frame::decode(record, PAYLOAD_BYTES as u32).ok()?;
        let [number, duration_ms, input_versions, input_bytes, output_bytes] =
            super::packed::numbers(payload)?;
        Some((number, JobRecord { duration_ms, input_versions, input_bytes, output_bytes }))
    };
    (bytes.chunks(RECORD_BYTES).filter_map(decode).collect(), bytes.len() as u64)
}
