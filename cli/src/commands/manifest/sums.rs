//! `manifest history --sum`: bytes written and freed in each hour or day. Needs only the edits, not the records of jobs.

use std::collections::BTreeMap;

use kv_api::overview::short_size;
use kv_lsm::{DiskMap, DiskPart};
use kv_manifest::{ChangeSet, Edit, ManifestState};
use serde_json::{Value, json};

use crate::args::SumPeriod;
use crate::exit::Failure;
use crate::output::{Align, JsonArray, Output, TextTable};
use crate::timeline::TimelineStep;
use crate::views;

/// Bytes that some change-sets have recorded.
#[derive(Clone, Copy, Default)]
struct RecordedBytes {
    change_sets: u64,
    log: u64,
    flush: u64,
    compaction: u64,
    gc: u64,
    /// Transfers, repairs and the like.
    other: u64,
    freed: u64,
}

fn add_to(sum: &mut u64, bytes: u64) {
    *sum = sum.saturating_add(bytes);
}

impl RecordedBytes {
    fn add(&mut self, more: Self) {
        add_to(&mut self.change_sets, more.change_sets);
        add_to(&mut self.log, more.log);
        add_to(&mut self.flush, more.flush);
        add_to(&mut self.compaction, more.compaction);
        add_to(&mut self.gc, more.gc);
        add_to(&mut self.other, more.other);
        add_to(&mut self.freed, more.freed);
    }

    fn written(&self) -> [u64; 5] {
        [self.log, self.flush, self.compaction, self.gc, self.other]
    }

    /// Returns the bytes written for each byte of the log.
    fn amplification(&self) -> Option<f64> {
        let all: f64 = self.written().iter().map(|bytes| *bytes as f64).sum();
        (self.log > 0).then(|| all / self.log as f64)
    }
}

/// Sums, which are printed at the end of each period.
pub struct PeriodSums {
    period: SumPeriod,
    /// False if a filter leaves out change-sets. The sums then tell no write amplification.
    is_complete: bool,
    /// Start of the open period in seconds since 1970, and its bytes.
    open: Option<(u64, RecordedBytes)>,
    total: RecordedBytes,
    /// Bytes of the active segments that count as written already.
    active: BTreeMap<u64, u64>,
    table: TextTable,
}

impl PeriodSums {
    /// Begins without a period.
    pub fn new(period: SumPeriod, is_complete: bool) -> Self {
        let figures = ["LOG", "FLUSH", "COMPACTION", "GC", "OTHER", "WRITE AMP", "FREED", "SIZE", "GARBAGE"];
        let mut columns = vec![(if period == SumPeriod::Hour { "HOUR" } else { "DAY" }, Align::Left)];
        columns.extend(figures.map(|name| (name, Align::Right)));
        let table = TextTable::new(&columns);
        Self {
            period,
            is_complete,
            open: None,
            total: RecordedBytes::default(),
            active: BTreeMap::new(),
            table,
        }
    }

    /// Prints the open period, unless it has this time, and opens the one that has. `state`: the state up to this time.
    ///
    /// # Errors
    /// Standard output cannot be written to.
    pub fn advance(
        &mut self,
        unix_ms: Option<u64>,
        state: Option<&ManifestState>,
        items: &mut JsonArray,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let length = if self.period == SumPeriod::Hour { 3_600 } else { 86_400 };
        let start = unix_ms.map(|unix_ms| unix_ms / 1000 / length * length);
        let ended = self.open.take_if(|(open, _)| start != Some(*open));
        self.open = self.open.or(start.map(|start| (start, RecordedBytes::default())));
        let Some((start, bytes)) = ended.filter(|(_, bytes)| bytes.change_sets > 0) else { return Ok(()) };
        self.total.add(bytes);
        let parts = state.map(|state| DiskMap::of_manifest(state).parts);
        let size = parts.as_ref().map(|parts| parts.by_name().values().sum());
        let garbage = parts.map(|parts| parts.get(DiskPart::Garbage));
        if out.is_json() {
            return items.item(out, &self.json(Some(start), &bytes, size, garbage));
        }
        let time = views::seconds(start);
        let name = time.replace(if self.period == SumPeriod::Hour { ":00Z" } else { "T00:00:00Z" }, "");
        let row = self.row(name, &bytes, [size, garbage]);
        self.table.row(out, row)
    }

    /// Follows a step, and adds it to the open period if it `counts`. `before`: the newest state before it.
    pub fn add(&mut self, step: &TimelineStep, before: Option<&ManifestState>, counts: bool) {
        if step.gap.is_some() {
            self.active.clear();
        }
        // A whole state names files that were written earlier.
        if step.found.is_snapshot {
            return;
        }
        let bytes = self.recorded_by(&step.found.change_set, before);
        if let Some((_, sum)) = self.open.as_mut().filter(|_| counts) {
            sum.add(bytes);
        }
    }

    /// Prints the last period and the total. Returns the total as JSON.
    ///
    /// # Errors
    /// Standard output cannot be written to.
    pub fn end(
        mut self,
        state: Option<&ManifestState>,
        items: &mut JsonArray,
        out: &mut Output,
    ) -> Result<Value, Failure> {
        self.advance(None, state, items, out)?;
        let total = self.json(None, &self.total, None, None);
        if !out.is_json() {
            let row = self.row("total".into(), &self.total, [None, None]);
            self.table.row(out, row)?;
            self.table.end(out)?;
        }
        Ok(total)
    }

    /// A segment of the log may be active for days. So its values count at their flush, and only the rest when it is sealed.
    fn recorded_by(&mut self, set: &ChangeSet, before: Option<&ManifestState>) -> RecordedBytes {
        let mut bytes = RecordedBytes { change_sets: 1, ..RecordedBytes::default() };
        let segment_of = |segment: &u64| before?.segments.get(segment);
        let flushed_of = |segment: u64| before.map_or(0, |state| state.references_to(segment).bytes);
        let is_flush = set.cause.starts_with("flush");
        let mut written = 0;
        for edit in &set.edits {
            match edit {
                Edit::AddTable(table) => {
                    add_to(&mut written, table.bytes);
                    let is_active = |segment| segment_of(segment).is_some_and(|meta| meta.sealed.is_none());
                    for refs in table.refs.iter().filter(|refs| is_flush && is_active(&refs.segment)) {
                        add_to(
                            self.active.entry(refs.segment).or_insert(flushed_of(refs.segment)),
                            refs.bytes,
                        );
                        add_to(&mut bytes.log, refs.bytes);
                    }
                }
                Edit::SealSegment { segment, info } => {
                    let counted = self.active.remove(segment).unwrap_or(flushed_of(*segment));
                    add_to(&mut bytes.log, info.end.saturating_sub(counted));
                }
                Edit::AddValueSegment { end, .. } => add_to(&mut written, *end),
                Edit::RemoveTable { id } => {
                    let table = before.and_then(|state| state.tables.get(id));
                    add_to(&mut bytes.freed, table.map_or(0, |table| table.bytes));
                }
                Edit::DropSegment { segment } | Edit::RemapSegment { segment, .. } => {
                    let is_local = |file| before.is_some_and(|state| state.cold.object_of(file).is_none());
                    let owner = segment_of(segment).filter(|meta| !meta.remapped && is_local(meta.file));
                    let sealed = owner.and_then(|owner| owner.sealed.as_ref());
                    add_to(&mut bytes.freed, sealed.map_or(0, |sealed| sealed.end));
                }
                _ => {}
            }
        }
        match set.cause.as_str() {
            _ if is_flush => bytes.flush = written,
            cause if cause.starts_with("compact") => bytes.compaction = written,
            "gc" => bytes.gc = written,
            _ => bytes.other = written,
        }
        bytes
    }

    fn json(
        &self,
        start: Option<u64>,
        bytes: &RecordedBytes,
        size: Option<u64>,
        garbage: Option<u64>,
    ) -> Value {
        let RecordedBytes { change_sets, log, flush, compaction, gc, other, freed } = bytes;
        json!({
            "unix_ms": start.map(|start| start * 1000),
            "change_sets": change_sets,
            "written_bytes": { "log": log, "flush": flush, "compaction": compaction, "gc": gc, "other": other },
            "write_amplification": bytes.amplification().filter(|_| self.is_complete),
            "freed_bytes": freed,
            "size_bytes": size,
            "garbage_bytes": garbage,
        })
    }

    fn row(&self, name: String, bytes: &RecordedBytes, at_end: [Option<u64>; 2]) -> Vec<String> {
        let amplification = bytes.amplification().filter(|_| self.is_complete);
        let mut row = vec![name];
        row.extend(bytes.written().map(short_size));
        row.push(amplification.map_or("-".into(), |ratio| format!("{ratio:.2}")));
        row.push(short_size(bytes.freed));
        row.extend(at_end.map(|bytes| bytes.map_or("-".into(), short_size)));
        row
    }
}
