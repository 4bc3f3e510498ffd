//! Effect of one log entry: its checks and sums, the versions that it writes, and its share of the log.
//!
//! All replicas must decide alike, so the rules in this file are part of the format.

use std::collections::HashMap;

use bytes::Bytes;
use kv_vlog::{
    Codec, Entry, Expect, Expiry, LogTime, Op, OpValue, PartList, PartSource, RangeCheck, with_seqs,
};

use crate::error::StoreError;
use crate::extras::StoredVersion;
use crate::keeping::KeepRefusal;
use crate::keeping::plan::PlannedRows;
use crate::key::{InternalValue, RESERVED_PREFIX, ReadPoint, Seq};
use crate::range::ScanRange;
use crate::read::scan::{ScanOrder, scan};
use crate::store::apply::join::{JoinedParts, NamedVersions, find_named_source, insert_parts, keys_of_parts};
use crate::store::apply::metadata::EntryMetadata;
use crate::store::ownership::Ownership;
use crate::store::view::TreeView;
use crate::table::CacheUse;

/// Values of this length or more are no counters. A store that applies [`Op::Add`] must keep shorter values in its
/// tables ([`Options::separate_bytes_min`](crate::Options::separate_bytes_min)): recovery cannot read segments.
pub const COUNTER_BYTES_END: u64 = 32;

/// Result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The entry holds no put or delete, or was applied before.
    Nothing,
    /// All operations took effect.
    Done {
        /// Sequence number of the first put or delete. Later operations of the entry have higher numbers.
        revision: Seq,
    },
    /// A check did not hold, so no operation took effect.
    Refused {
        /// Position of the check in the entry, from 0.
        check: u32,
        /// Current version of the key; `None`: the key does not exist.
        current: Option<Seq>,
    },
}

/// Result of the checks and sums of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluation {
    /// The outcome. An [`Op::Add`] refuses its entry like a check if the value is no number, or the sum overflows.
    /// So does a join if a part is missing.
    pub outcome: WriteOutcome,
    /// Result of each [`Op::Add`], in order; empty if the entry is refused.
    pub sums: Vec<Sum>,
}

/// Result of an entry that another replica has evaluated, and the locations of its parts in this store.
#[derive(Debug)]
pub struct KnownResult {
    pub evaluation: Evaluation,
    pub parts: JoinedParts,
    /// Empty unless a keep rule concerns the entry.
    pub rows: PlannedRows,
}

/// New version of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sum {
    /// The number.
    pub value: i64,
    /// Expiry of the previous version.
    pub expires: Expiry,
}

impl From<WriteOutcome> for Evaluation {
    fn from(outcome: WriteOutcome) -> Self {
        Self { outcome, sums: Vec::new() }
    }
}

impl Sum {
    fn to_value(self) -> InternalValue {
        InternalValue::Inline(self.value.to_string().into(), self.expires)
    }
}

/// Returns the number in the value of a counter: decimal, with or without a sign, and with any white space around it.
#[must_use]
pub fn parse_counter(value: &[u8]) -> Option<i64> {
    let text = str::from_utf8(value.trim_ascii()).ok()?;
    text.parse().ok().filter(|_| (value.len() as u64) < COUNTER_BYTES_END)
}

/// Keys as they are before an entry. A damaged block is an error, never "absent": replicas must not decide differently.
pub trait KeysBefore {
    /// Returns the newest version of a key.
    fn newest(&self, key: &[u8]) -> Result<Option<(Seq, InternalValue)>, StoreError>;

    /// [`KeysBefore::newest`] with the extras of the version.
    fn newest_row(&self, key: &[u8]) -> Result<Option<StoredVersion>, StoreError>;

    /// Returns the revision for clients of the version `seq` of a key.
    fn client_revision(&self, key: &[u8], seq: Seq) -> Result<u64, StoreError>;

    /// Returns true if the newest version of a key is known to have no parts.
    fn lacks_parts(&self, _key: &[u8]) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// Calls `each` with key, sequence number and revision for clients of the keys in the range that exist at `time`, until
    /// it returns false.
    fn visit(
        &self,
        range: ScanRange,
        time: LogTime,
        each: &mut dyn FnMut(&[u8], Seq, u64) -> bool,
    ) -> Result<(), StoreError>;
}

/// A view, up to a sequence number.
pub(crate) struct ViewAt<'a>(pub &'a TreeView, pub Seq);

impl KeysBefore for ViewAt<'_> {
    fn newest(&self, key: &[u8]) -> Result<Option<(Seq, InternalValue)>, StoreError> {
        self.0.get(key, self.1)
    }

    fn newest_row(&self, key: &[u8]) -> Result<Option<StoredVersion>, StoreError> {
        self.0.find(key, self.1)
    }

    fn client_revision(&self, key: &[u8], seq: Seq) -> Result<u64, StoreError> {
        Ok(self.0.find(key, seq)?.map_or(seq, |version| version.client_revision()))
    }

    fn lacks_parts(&self, key: &[u8]) -> Result<bool, StoreError> {
        Ok(self.0.find(key, self.1)?.is_none_or(|version| version.extras.parts.is_none()))
    }

    fn visit(
        &self,
        range: ScanRange,
        time: LogTime,
        each: &mut dyn FnMut(&[u8], Seq, u64) -> bool,
    ) -> Result<(), StoreError> {
        let read_point = ReadPoint { seq: self.1, time };
        for item in scan(self.0, range, ScanOrder::Ascending, read_point, CacheUse::Fill)? {
            let item = item?;
            if !each(&item.key, item.revision, item.client_revision()) {
                break;
            }
        }
        Ok(())
    }
}

/// Evaluates the checks and computes the sums of the entry `index`, at the log time `time`. Changes nothing.
// Each write runs it, and the call would cost 1 % of a batched put.
#[cfg_attr(not(debug_assertions), inline(always))]
pub fn evaluate(
    keys: &impl KeysBefore,
    ownership: Option<&Ownership>,
    index: u64,
    ops: &[Op],
    time: LogTime,
) -> Result<Evaluation, StoreError> {
    if ownership.is_some_and(|ownership| !ownership.admits(ops)) {
        return Ok(WriteOutcome::Refused { check: Ownership::NOT_OWNED, current: None }.into());
    }
    let revision_of = |key: &[u8]| match existing(keys.newest(key)?, time) {
        Some((seq, _)) if ownership.is_some() => keys.client_revision(key, seq).map(Some),
        found => Ok(found.map(|(seq, _)| seq)),
    };
    let named = NamedVersions::new(ops);
    let (mut first_change, mut has_sums) = (None, false);
    for (check, (seq, op)) in (0u32..).zip(with_seqs(index, ops)) {
        match op {
            Op::Put { key, value: OpValue::Parts { list, .. } }
                if !has_all_parts(keys, key, list, named.of(seq), time)? =>
            {
                let refused = named.of(seq).map(|_| KeepRefusal::NoVersion.at(check));
                return Ok(refused.unwrap_or(WriteOutcome::Refused { check, current: None }).into());
            }
            Op::Put { .. } | Op::Delete { .. } | Op::Add { .. } | Op::EditVersion { .. } => {
                first_change.get_or_insert_with(|| seq + Ownership::shift_of(ownership, index));
                has_sums |= matches!(op, Op::Add { .. });
            }
            Op::Check { key, expect } => {
                let is_ownership = check == 0 && Ownership::is_move(ops);
                let current = if is_ownership { ownership.map(Ownership::seq) } else { revision_of(key)? };
                let holds = match expect {
                    Expect::Absent => current.is_none(),
                    Expect::Seq(seq) => current == Some(*seq),
                };
                if !holds {
                    return Ok(WriteOutcome::Refused { check, current }.into());
                }
            }
            Op::CheckRange(range) => {
                if !is_unchanged(keys, range, time)? {
                    return Ok(WriteOutcome::Refused { check, current: None }.into());
                }
            }
            Op::Session { .. }
            | Op::Attributes { .. }
            | Op::WriteTime { .. }
            | Op::Owned { .. }
            | Op::Kept { .. }
            | Op::Keeping { .. }
            | Op::PartsOf { .. } => {}
        }
    }
    let outcome = first_change.map_or(WriteOutcome::Nothing, |revision| WriteOutcome::Done { revision });
    if has_sums { add_up(keys, ops, time, outcome, revision_of) } else { Ok(outcome.into()) }
}

fn existing(version: Option<(Seq, InternalValue)>, time: LogTime) -> Option<(Seq, InternalValue)> {
    version.filter(|(_, value)| !value.is_deleted_or_expired(time))
}

/// Returns true if the condition on a range holds. Keys of the system do not count.
fn is_unchanged(keys: &impl KeysBefore, check: &RangeCheck, time: LogTime) -> Result<bool, StoreError> {
    let (mut found, mut has_newer) = (0u64, false);
    keys.visit(ScanRange { from: check.start(), to: check.end() }, time, &mut |key, _, revision| {
        if !key.starts_with(RESERVED_PREFIX) {
            found += 1;
            has_newer |= revision > check.newest;
        }
        !has_newer && found <= u64::from(check.keys)
    })?;
    Ok(!has_newer && found == u64::from(check.keys))
}

/// Computes the sums of an entry whose checks hold. Each sum sees the earlier operations of the entry.
fn add_up(
    keys: &impl KeysBefore,
    ops: &[Op],
    time: LogTime,
    outcome: WriteOutcome,
    revision_of: impl Fn(&[u8]) -> Result<Option<u64>, StoreError>,
) -> Result<Evaluation, StoreError> {
    enum Written<'a> {
        By(&'a Op),
        Sum(Sum),
    }
    let (mut sums, mut written) = (Vec::new(), HashMap::<&Bytes, Written<'_>>::new());
    let writes_value = |op: &Op| op.is_change() && !matches!(op, Op::EditVersion { .. });
    for (check, op) in (0u32..).zip(ops).filter(|(_, op)| writes_value(op)) {
        let Op::Add { key, summand } = op else {
            written.insert(op.key(), Written::By(op));
            continue;
        };
        let before = match written.get(key) {
            Some(Written::Sum(sum)) => Some(sum.to_value()),
            Some(Written::By(op)) => InternalValue::of(op)?,
            None => keys.newest(key)?.map(|(_, value)| value),
        };
        let before = before.filter(|value| !value.is_deleted_or_expired(time));
        let lacks_parts = || match written.get(key) {
            Some(Written::By(op)) => Ok(!op.is_join()),
            _ => keys.lacks_parts(key),
        };
        let number = before.as_ref().map_or(Ok(Some(0)), |value| counter_in(value, lacks_parts))?;
        let Some(value) = number.and_then(|number| number.checked_add(*summand)) else {
            return Ok(WriteOutcome::Refused { check, current: revision_of(key)? }.into());
        };
        let sum = Sum { value, expires: before.map_or(Expiry::NEVER, |value| value.expires()) };
        sums.push(sum);
        written.insert(key, Written::Sum(sum));
    }
    Ok(Evaluation { outcome, sums })
}

/// Returns the number in a value; `None` if it is no counter. A joined value is none, however short it is: all replicas
/// have its parts in segments.
fn counter_in(
    value: &InternalValue,
    lacks_parts: impl FnOnce() -> Result<bool, StoreError>,
) -> Result<Option<i64>, StoreError> {
    match value {
        InternalValue::Inline(value, _) => Ok(parse_counter(value)),
        // Another replica may have this value in a table, so "no counter" would be a different decision.
        _ if value.value_bytes() < COUNTER_BYTES_END && lacks_parts()? => {
            Err(StoreError::Damaged("a counter is in a segment, where an addition cannot read it".into()))
        }
        _ => Ok(None),
    }
}

/// Returns the versions that an entry writes if it is not refused.
pub fn versions<'a>(
    entry: &'a Entry,
    sums: &'a [Sum],
) -> impl Iterator<Item = Result<(&'a Bytes, Seq, InternalValue), StoreError>> {
    let mut sums = sums.iter();
    with_seqs(entry.at.index, entry.payload.ops()).filter_map(move |(seq, op)| {
        version_of(op, &mut sums).transpose().map(|value| Ok((op.key(), seq, value?)))
    })
}

fn version_of(op: &Op, sums: &mut std::slice::Iter<'_, Sum>) -> Result<Option<InternalValue>, StoreError> {
    let Op::Add { .. } = op else { return InternalValue::of(op) };
    let sum = sums.next().ok_or_else(|| StoreError::Received("a sum of an entry is missing".into()))?;
    Ok(Some(sum.to_value()))
}

/// Returns true if a join of `key` finds its parts at the log time `time`. `id`: see [`NamedVersions`].
pub(in crate::store) fn has_all_parts(
    keys: &impl KeysBefore,
    key: &[u8],
    list: &PartList,
    id: Option<u64>,
    time: LogTime,
) -> Result<bool, StoreError> {
    if let PartSource::Version(seq) = list.source {
        if let Some(id) = id {
            let source = find_named_source(keys, key, id, seq)?;
            return Ok(source.is_some_and(|row| !row.value.is_deleted_or_expired(time)));
        }
        let newest = keys.newest(key)?;
        return Ok(newest.is_some_and(|(found, value)| found == seq && !value.is_deleted_or_expired(time)));
    }
    let mut missing = list.keys().peekable();
    keys.visit(keys_of_parts(list), time, &mut |key, seq, _| {
        // Keys between those of the list do not count.
        missing.next_if(|(next, name)| next == key && name.seq == seq).is_some()
            || missing.peek().is_some_and(|(next, _)| *key < next[..])
    })?;
    Ok(missing.peek().is_none())
}

/// Adds the [`versions`] of the entry to the active memtable. `find_parts` returns those of its joins.
pub(in crate::store) fn insert(
    view: &TreeView,
    entry: &Entry,
    sums: &[Sum],
    shift: u64,
    find_parts: impl FnOnce() -> Result<JoinedParts, StoreError>,
) -> Result<(), StoreError> {
    if shift > 0 {
        view.active.set_shift(entry.at.index, shift);
    }
    let has_extras = |op: &Op| {
        matches!(
            op,
            Op::WriteTime { .. }
                | Op::Attributes { .. }
                | Op::Kept { .. }
                | Op::Put { value: OpValue::Parts { .. }, .. }
        )
    };
    if entry.payload.ops().iter().any(has_extras) {
        insert_extras(view, entry, shift, find_parts)?;
    }
    let (memtable, mut sums) = (&view.active, sums.iter());
    for (seq, op) in with_seqs(entry.at.index, entry.payload.ops()) {
        match op {
            // The memtable copies the bytes, so no other copy is needed.
            Op::Put { key, value: OpValue::Full(value) } if value.codec == Codec::Raw => {
                memtable.insert_inline(key, seq, &value.body, value.expires);
            }
            op => {
                if let Some(value) = version_of(op, &mut sums)? {
                    memtable.insert(op.key(), seq, value);
                }
            }
        }
    }
    Ok(())
}

/// Adds the extras of the entry's versions to the active memtable. The versions must follow.
fn insert_extras(
    view: &TreeView,
    entry: &Entry,
    shift: u64,
    find_parts: impl FnOnce() -> Result<JoinedParts, StoreError>,
) -> Result<(), StoreError> {
    let metadata = EntryMetadata::of(entry, shift);
    if let Some(seconds) = metadata.written_at {
        view.active.set_write_time(entry.at.index, seconds);
    }
    let is_join = |seq: Seq| entry.payload.ops().get(usize::from(seq as u16)).is_some_and(Op::is_join);
    for seq in metadata.single_puts().filter(|seq| !is_join(*seq)) {
        view.active.set_extras(seq, metadata.of_version(seq).into());
    }
    if entry.payload.ops().iter().any(Op::is_join) {
        insert_parts(view, entry, &metadata, find_parts()?);
    }
    Ok(())
}

/// Returns the approximate bytes of the entry in the log, with its large values: recovery would read them,
/// too.
#[inline(always)]
pub(in crate::store) fn log_bytes(entry: &Entry) -> u64 {
    // Headers take about 40 bytes for an operation, and 32 for an entry.
    let op_bytes = |op: &Op| match op {
        Op::Put { value: OpValue::At { pointer, .. } | OpValue::Parts { pointer, .. }, .. } => {
            pointer.length.into()
        }
        Op::Put { key, value: OpValue::Full(value) } => (40 + key.len() + value.stored_bytes()) as u64,
        op => 40 + op.key().len() as u64,
    };
    32 + entry.payload.ops().iter().map(op_bytes).sum::<u64>()
}
