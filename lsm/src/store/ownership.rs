//! Ownership of a store that is one of several groups: the keys that it may write, and the shift of its revisions.
//!
//! ```text
//! a put of OWNERSHIP_KEY          replaces the ownership, before its entry is visible
//! first operation checks this key the entry belongs to a move: it may write any key, and watchers do not see it
//! any other entry                 is refused if it names a key that is neither writable nor reserved
//! revision for clients            the one that a moved version keeps, or sequence number + shift
//! ```
//! All replicas must decide alike, so these rules are part of the format. Flushes and snapshots store the ownership with the
//! sessions, because a damaged table must not stop the entries that its repair waits for.

use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::{Compression, Entry, Expect, OWNERSHIP_KEY, Op, OpValue, StoredValue, index_of, seq_of};

use super::apply::sessions::Sessions;
use crate::keeping::KeepRules;
use crate::key::{RESERVED_PREFIX, Seq};
use crate::range::ScanRange;

/// Version of the record.
const VERSION: u8 = 1;
/// First byte of stored sessions that follow an ownership.
const WITH_OWNERSHIP: u8 = 2;
/// Number of shifts that a record keeps. Only watchers and reads of past revisions need the earlier ones.
const SHIFTS_MAX: usize = 1024;
/// Upper bound for a shift, so that no sum overflows.
const SHIFT_END: u64 = 1 << 62;

/// Ownership as of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// Sequence number of the put of `record`.
    seq: Seq,
    record: Bytes,
    /// Ascending, and not touching.
    writable: Vec<ScanRange>,
    /// First sequence number with each shift, and this shift. Both ascend, and are multiples of 65,536.
    shifts: Vec<(Seq, u64)>,
    detail: Bytes,
}

impl Ownership {
    /// Number of the check in the refusal of an entry with a key that is not writable. No operation has it.
    pub const NOT_OWNED: u32 = u16::MAX as u32;

    /// Returns the first operations of an entry that replaces the ownership `before`. From this entry on, revisions are above
    /// `floor`. The engine does not interpret `detail`.
    #[must_use]
    pub fn change(before: Option<&Self>, writable: &[ScanRange], floor: u64, detail: &[u8]) -> Vec<Op> {
        let shifts = before.map_or(&[(0, 0)][..], |before| &before.shifts);
        let shifts = shifts.rchunks(SHIFTS_MAX).next().unwrap_or_default();
        let mut record = vec![VERSION];
        for number in
            [floor, shifts.len() as u64].into_iter().chain(shifts.iter().flat_map(|(a, b)| [*a, *b]))
        {
            varint::put(&mut record, number);
        }
        varint::put(&mut record, writable.len() as u64);
        for range in writable {
            varint::put_bytes(&mut record, &range.from);
            varint::put_bytes(&mut record, range.to.as_deref().unwrap_or_default());
        }
        record.extend_from_slice(detail);
        let key = Bytes::from_static(OWNERSHIP_KEY);
        let value = OpValue::Full(StoredValue::new(&key, record.into(), &Compression::default()));
        let unchanged =
            before.map_or(Op::Check { key: key.clone(), expect: Expect::Absent }, Self::unchanged);
        vec![unchanged, Op::Put { key, value }]
    }

    /// Returns the first operation of an entry of a move. It holds while this is the ownership.
    #[must_use]
    pub fn unchanged(&self) -> Op {
        Op::Check { key: Bytes::from_static(OWNERSHIP_KEY), expect: Expect::Seq(self.seq) }
    }

    /// Returns the sequence number of the put that has set this ownership.
    #[must_use]
    pub fn seq(&self) -> Seq {
        self.seq
    }

    /// Returns the keys that entries may write, in ascending order.
    #[must_use]
    pub fn writable(&self) -> &[ScanRange] {
        &self.writable
    }

    /// Returns the `detail` of [`Ownership::change`].
    #[must_use]
    pub fn detail(&self) -> &[u8] {
        &self.detail
    }

    /// Returns the revision for clients of a position in the log, or of the oldest position whose shift is known.
    #[must_use]
    pub fn revision_of(&self, seq: Seq) -> u64 {
        let seq = seq.max(self.shifts.first().map_or(0, |(first, _)| *first));
        seq.saturating_add(self.shift_at(seq))
    }

    /// Returns the last position in the log whose revision is not above this one; `None` if that is no longer known.
    #[must_use]
    pub fn seq_of(&self, revision: u64) -> Option<Seq> {
        let next = self.shifts.partition_point(|(first, shift)| first + shift <= revision);
        let (_, shift) = self.shifts.get(next.checked_sub(1)?)?;
        let last = self.shifts.get(next).map_or(Seq::MAX, |(first, _)| first.saturating_sub(1));
        Some(revision.saturating_sub(*shift).min(last))
    }

    /// Returns the shift of the versions that an entry writes.
    #[inline]
    pub fn shift_of(ownership: Option<&Self>, index: u64) -> u64 {
        ownership.map_or(0, |ownership| ownership.shift_at(seq_of(index, 0)))
    }

    fn shift_at(&self, seq: Seq) -> u64 {
        self.shifts.iter().rfind(|(first, _)| *first <= seq).map_or(0, |(_, shift)| *shift)
    }

    /// Returns true if the operations belong to a move.
    #[inline]
    pub fn is_move(ops: &[Op]) -> bool {
        matches!(ops.first(), Some(Op::Check { key, .. }) if key == OWNERSHIP_KEY)
    }

    /// Returns false if an entry with these operations is refused.
    pub fn admits(&self, ops: &[Op]) -> bool {
        let is_writable = |op: &Op| match op {
            // With this, a leader makes the session of a write remember a refusal.
            Op::Owned { key } if key.is_empty() => false,
            Op::CheckRange(range) => ScanRange::with_key(&self.writable, &range.start())
                .is_some_and(|own| own.to.as_ref().is_none_or(|to| range.end().is_some_and(|end| end <= to))),
            Op::Put { key, .. }
            | Op::Delete { key }
            | Op::Add { key, .. }
            | Op::Check { key, .. }
            | Op::EditVersion { key, .. }
            | Op::Owned { key } => {
                key.starts_with(RESERVED_PREFIX) || ScanRange::with_key(&self.writable, key).is_some()
            }
            Op::Session { .. }
            | Op::Attributes { .. }
            | Op::WriteTime { .. }
            | Op::Kept { .. }
            | Op::Keeping { .. }
            | Op::PartsOf { .. } => true,
        };
        Self::is_move(ops) || ops.iter().all(is_writable)
    }

    /// Returns the ownership that an entry sets if it takes effect.
    #[inline]
    pub fn set_by(entry: &Entry) -> Option<Arc<Self>> {
        match entry.payload.ops() {
            ops @ [_, Op::Put { key, value: OpValue::Full(value) }, ..]
                if Self::is_move(ops) && key == OWNERSHIP_KEY =>
            {
                Self::decode(seq_of(entry.at.index, 1), &value.decode().ok()?)
            }
            _ => None,
        }
    }

    /// Decodes the record that the put `seq` has stored.
    pub fn decode(seq: Seq, record: &[u8]) -> Option<Arc<Self>> {
        let number = |bytes| varint::get(bytes).filter(|(number, _)| *number < SHIFT_END);
        let record = Bytes::copy_from_slice(record);
        let (floor, rest) = number(record.strip_prefix(&[VERSION])?)?;
        let (mut shifts, mut writable) = (Vec::new(), Vec::new());
        let (count, mut rest) = number(rest)?;
        for _ in 0..count {
            let (first, after) = number(rest)?;
            let (shift, after) = number(after)?;
            shifts.push((first, shift));
            rest = after;
        }
        let first = seq_of(index_of(seq), 0);
        let needed = seq_of(index_of(floor) + 1, 0).saturating_sub(first);
        if needed > shifts.last()?.1 {
            shifts.push((first, needed));
        }
        let (count, mut rest) = number(rest)?;
        for _ in 0..count {
            let (from, after) = varint::get_bytes(rest)?;
            let (to, after) = varint::get_bytes(after)?;
            writable.push(ScanRange {
                from: record.slice_ref(from),
                to: (!to.is_empty()).then(|| record.slice_ref(to)),
            });
            rest = after;
        }
        Some(Arc::new(Self { seq, writable, shifts, detail: record.slice_ref(rest), record: record.clone() }))
    }

    /// Returns what a flush or a snapshot stores: the ownership, if there is one, and the encoded sessions.
    pub(crate) fn store_with(ownership: Option<&Self>, sessions: Vec<u8>) -> Vec<u8> {
        let Some(ownership) = ownership else { return sessions };
        let mut out = vec![WITH_OWNERSHIP];
        varint::put(&mut out, ownership.seq);
        varint::put_bytes(&mut out, &ownership.record);
        out.extend(sessions);
        out
    }

    /// Decodes the result of [`Ownership::store_with`]. Skips keep rules before it.
    pub fn load(stored: &[u8]) -> Result<(Option<Arc<Self>>, Sessions), String> {
        let (_, stored) = KeepRules::load(stored)?;
        let Some(rest) = stored.strip_prefix(&[WITH_OWNERSHIP]) else {
            return Ok((None, Sessions::decode(stored)?));
        };
        let decoded = varint::get(rest).and_then(|(seq, rest)| {
            let (record, sessions) = varint::get_bytes(rest)?;
            Some((Self::decode(seq, record)?, sessions))
        });
        let (ownership, sessions) = decoded.ok_or("the ownership of ranges cannot be decoded")?;
        Ok((Some(ownership), Sessions::decode(sessions)?))
    }
}
