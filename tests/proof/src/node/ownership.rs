//! Model of the ownership of a store that is one of several groups, written from `docs/dev/format`.

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::{Entry, Expect, OWNERSHIP_KEY, Op, OpValue, seq_of};

use super::script::put;
use crate::values::key;

/// Number in the refusal of an entry with a foreign key.
pub const NOT_OWNED: usize = 65_535;

/// Ownership after some entries. In scripts, all keys but one are writable.
#[derive(Clone, Default)]
pub struct OwnedKeys {
    /// Sequence number and value of the last put of the record. Its last byte is the number of the foreign key.
    record: Option<(u64, Bytes)>,
    /// Steps of the shift: first sequence number, and shift.
    shifts: Vec<[u64; 2]>,
}

fn is_move(ops: &[Op]) -> bool {
    matches!(ops.first(), Some(Op::Check { key, .. }) if key == OWNERSHIP_KEY)
}

impl OwnedKeys {
    /// Returns the first operation of an entry of a move.
    pub fn unchanged(&self) -> Op {
        let expect = self.record.as_ref().map_or(Expect::Absent, |(seq, _)| Expect::Seq(*seq));
        Op::Check { key: OWNERSHIP_KEY.into(), expect }
    }

    /// Returns the operations that make the key with this number the foreign one, and raise revisions above `floor`.
    pub fn change(&self, foreign: u8, floor: u64) -> Vec<Op> {
        let (version, intervals, steps) = (1, 2, self.shifts.len() as u64 + 1);
        let mut record = vec![version];
        for number in [floor, steps, 0, 0].into_iter().chain(self.shifts.concat()).chain([intervals]) {
            varint::put(&mut record, number);
        }
        let gap = key(foreign.into());
        for bound in [vec![], gap.to_vec(), [&gap[..], b"\0"].concat(), vec![]] {
            varint::put_bytes(&mut record, &bound);
        }
        record.push(foreign);
        vec![self.unchanged(), put(OWNERSHIP_KEY.into(), record.into())]
    }

    /// Returns false if an entry with these operations is refused.
    pub fn admits(&self, ops: &[Op]) -> bool {
        let Some((_, record)) = &self.record else { return true };
        let foreign = key(record[record.len() - 1].into());
        let is_foreign = |op: &Op| match op {
            Op::CheckRange(range) => {
                range.start() == foreign
                    || range.start() < foreign && range.end().is_none_or(|end| foreign < end)
            }
            _ => *op.key() == foreign,
        };
        is_move(ops) || !ops.iter().any(is_foreign)
    }

    /// Takes the record of an entry that has taken effect.
    pub fn apply(&mut self, entry: &Entry) {
        let [_, Op::Put { key, value: OpValue::Full(value) }] = entry.payload.ops() else { return };
        if key != OWNERSHIP_KEY {
            return;
        }
        let (record, first) = (value.decode().expect("made here"), seq_of(entry.at.index, 0));
        let (floor, _) = varint::get(&record[1..]).expect("made here");
        if first + self.shift() <= floor {
            self.shifts.push([first, (floor + 1 - first).next_multiple_of(65_536)]);
        }
        self.record = Some((first + 1, record));
    }

    /// Returns the difference between revision and sequence number of the next version.
    pub fn shift(&self) -> u64 {
        self.shifts.last().map_or(0, |[_, shift]| *shift)
    }

    /// Returns the bytes that precede the stored sessions.
    pub fn encoded(&self) -> Vec<u8> {
        let Some((seq, record)) = &self.record else { return Vec::new() };
        let mut encoded = vec![2];
        varint::put(&mut encoded, *seq);
        varint::put_bytes(&mut encoded, record);
        encoded
    }
}
