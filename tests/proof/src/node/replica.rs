//! Model of the effect of entries, written from `docs/dev/format`: keys, sums, and the answers that sessions remember.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_lsm::VersionMetadata;
use kv_lsm::keeping::{KeepOrder, KeepRules, NULL_VERSION, kept_key};
use kv_lsm::key::RESERVED_PREFIX;
use kv_vfs::varint;
use kv_vlog::{
    Entry, Expect, Expiry, KEEP_RULES_KEY, LogTime, OWNERSHIP_KEY, Op, OpValue, PartSource, with_seqs,
};

use super::history::{ChangeMoment, ObjectHistory};
use super::ownership::{NOT_OWNED, OwnedKeys};

/// All keys with revision, value, expiry time and metadata.
pub type Contents = BTreeMap<Bytes, (u64, Bytes, Expiry, VersionMetadata)>;

/// State after some entries. No session expires, because scripts last less than an hour.
#[derive(Clone, Default)]
pub struct Replica {
    pub contents: Contents,
    /// Number of the operation that has refused the last entry.
    pub refused_by: Option<usize>,
    pub owned: OwnedKeys,
    /// Index of the last entry that has written or deleted each key.
    pub writers: BTreeMap<Bytes, u64>,
    time: LogTime,
    /// Number of the last write, and the encoded time and answer, by session.
    sessions: BTreeMap<Bytes, (u64, Vec<u8>)>,
}

/// Returns the metadata of the version that the operation with this number writes. `shifted` is its revision, or 0
/// without a shift.
fn metadata(ops: &[Op], number: usize, shifted: u64) -> VersionMetadata {
    let (mut written_at, mut of_put, mut kept) = (None, Bytes::new(), None);
    for op in ops {
        match op {
            Op::WriteTime { seconds } => written_at = Some(*seconds),
            Op::Attributes { op, attributes } if usize::from(*op) == number => of_put = attributes.clone(),
            Op::Kept { op, revision, written_at } if usize::from(*op) == number => {
                kept = Some((*revision, *written_at))
            }
            _ => {}
        }
    }
    let is_put = matches!(ops[number], Op::Put { .. });
    let (revision, written_at) = kept.filter(|_| is_put).unwrap_or((shifted, written_at));
    VersionMetadata::new(written_at, if is_put { of_put } else { Bytes::new() }).with_revision(revision)
}

/// Returns the order for the operation with this number.
fn order(ops: &[Op], number: usize) -> Option<KeepOrder> {
    ops.iter().find_map(|op| match op {
        Op::Keeping { op, order } if usize::from(*op) == number => KeepOrder::decode(order),
        _ => None,
    })
}

impl Replica {
    pub fn apply(&mut self, entry: &Entry) {
        self.time = self.time.max(entry.time);
        let (time, ops) = (self.time, entry.payload.ops());
        self.contents.retain(|_, (.., expires, _)| !expires.is_past(time));
        if let Some(Op::Session { id, number, .. }) = ops.last()
            && self.sessions.get(id).is_some_and(|(last, _)| number <= last)
        {
            self.refused_by = Some(ops.len() - 1);
            return;
        }
        let failed = if self.owned.admits(ops) {
            (0..ops.len()).find(|number| !self.holds(ops, *number))
        } else {
            Some(NOT_OWNED)
        };
        let changed = failed.map_or_else(|| self.change(entry), Err);
        self.refused_by = changed.as_ref().err().copied();
        let answer = changed.unwrap_or_else(|op| self.refusal(op, ops.get(op)));
        if let Some(Op::Session { id, number, .. }) = ops.last() {
            self.sessions.insert(id.clone(), (*number, [&time.to_le_bytes()[..], &answer].concat()));
        }
        self.contents.retain(|_, (.., expires, _)| !expires.is_past(time));
    }

    /// Returns the revision of a key for clients.
    pub fn revision(&self, key: &[u8]) -> Option<u64> {
        self.contents.get(key).map(|(seq, .., metadata)| metadata.revision().unwrap_or(*seq))
    }

    /// Returns the value whose parts the join with this number takes. `seq` is the source in its list.
    fn shared_value(&self, ops: &[Op], number: usize, seq: u64) -> Option<Bytes> {
        let key = ops[number].key();
        let id = ops.iter().rev().find_map(|op| match op {
            Op::PartsOf { op, id } if usize::from(*op) == number => Some(*id),
            _ => None,
        });
        let source = match id {
            None => self.contents.get(key).filter(|(at, ..)| *at == seq),
            Some(id) => [key.clone(), kept_key(key, id), kept_key(key, NULL_VERSION)]
                .iter()
                .filter_map(|key| self.contents.get(key))
                .find(|(at, .., metadata)| {
                    metadata.stamp().and_then(|stamp| stamp.origin).unwrap_or(*at) == seq
                }),
        };
        source.map(|(_, value, ..)| value.clone())
    }

    fn holds(&self, ops: &[Op], number: usize) -> bool {
        match &ops[number] {
            Op::Check { key, expect: Expect::Absent } => !self.contents.contains_key(key),
            Op::Check { key, expect: Expect::Seq(seq) } if key != OWNERSHIP_KEY => {
                self.revision(key) == Some(*seq)
            }
            Op::Check { key, expect: Expect::Seq(seq) } => {
                self.contents.get(key).is_some_and(|(at, ..)| at == seq)
            }
            Op::CheckRange(range) => {
                let is_inside = |key: &Bytes| {
                    range.end().is_none_or(|end| *key < end) && !key.starts_with(RESERVED_PREFIX)
                };
                let inside = self.contents.range(range.start()..).filter(|(key, _)| is_inside(key));
                let revisions: Vec<u64> = inside.filter_map(|(key, _)| self.revision(key)).collect();
                revisions.len() == range.keys as usize && revisions.iter().all(|seq| *seq <= range.newest)
            }
            Op::Put { value: OpValue::Full(value), .. } if let Some(list) = value.part_list() => {
                let is_at = |key: &[u8], at| self.contents.get(key).is_some_and(|(seq, ..)| *seq == at);
                match list.source {
                    PartSource::Upload => list.keys().all(|(key, name)| is_at(&key, name.seq)),
                    PartSource::Version(seq) => self.shared_value(ops, number, seq).is_some(),
                }
            }
            _ => true,
        }
    }

    /// Makes the changes, and returns the encoded answer. The error is the number of a change that is refused.
    fn change(&mut self, entry: &Entry) -> Result<Vec<u8>, usize> {
        let (mut contents, mut first, mut sums) = (self.contents.clone(), None, Vec::new());
        let rules =
            self.contents.get(KEEP_RULES_KEY).and_then(|(seq, record, ..)| KeepRules::decode(*seq, record));
        for (number, (seq, op)) in with_seqs(entry.at.index, entry.payload.ops()).enumerate() {
            let revision = seq + self.owned.shift();
            let metadata = metadata(entry.payload.ops(), number, if revision == seq { 0 } else { revision });
            let rule = rules.as_ref().and_then(|rules| rules.rule_of(op.key())).filter(|_| op.is_change());
            let history = rule.map(|_| ObjectHistory::take(&mut contents.clone(), op.key()));
            let written_at = metadata.written_at().unwrap_or(self.time);
            match op {
                Op::Put { key, value: OpValue::Full(value) } if let Some(list) = value.part_list() => {
                    let joined = if let PartSource::Version(source) = list.source {
                        self.shared_value(entry.payload.ops(), number, source).expect("the join holds")
                    } else {
                        let parts = list.keys().filter_map(|(key, _)| contents.remove(&key[..]));
                        parts.flat_map(|(_, part, ..)| part).collect()
                    };
                    contents.insert(key.clone(), (seq, joined, value.expires, metadata));
                }
                Op::Put { key, value: OpValue::Full(value) } => {
                    contents.insert(
                        key.clone(),
                        (seq, value.decode().expect("made here"), value.expires, metadata),
                    );
                }
                Op::Put { .. } => unreachable!("the model holds values"),
                Op::Delete { key } => drop(contents.remove(key)),
                Op::Add { key, summand } => {
                    let before = contents.remove(key).filter(|(.., expires, _)| !expires.is_past(self.time));
                    let (text, expires) =
                        before.map_or(("0".into(), Expiry::NEVER), |(_, text, expires, _)| (text, expires));
                    let sum =
                        String::from_utf8_lossy(&text).trim().parse::<i64>().map_err(|_| number)? + summand;
                    sums.push([&sum.to_le_bytes()[..], &expires.stored().to_le_bytes()].concat());
                    contents.insert(key.clone(), (seq, sum.to_string().into(), expires, metadata));
                }
                Op::EditVersion { .. } => {}
                _ => continue,
            }
            let order = order(entry.payload.ops(), number);
            if let Some((rule, mut history)) = rule.zip(history) {
                let at = ChangeMoment { seq, shift: self.owned.shift(), time: self.time, written_at };
                history.change(*rule, op, order, contents.get(op.key()).cloned(), at).ok_or(number)?;
                ObjectHistory::take(&mut contents, op.key());
                history.store(&mut contents, at);
            } else if order.is_some() {
                return Err(number);
            }
            first.get_or_insert(revision.to_le_bytes());
        }
        let removed = self.contents.keys().filter(|key| !contents.contains_key(*key));
        let deleted = entry.payload.ops().iter().filter(|op| matches!(op, Op::Delete { .. })).map(Op::key);
        let written =
            contents.iter().filter(|(_, (seq, ..))| seq >> 16 == entry.at.index).map(|(key, _)| key);
        self.writers.extend(removed.chain(deleted).chain(written).map(|key| (key.clone(), entry.at.index)));
        self.contents = contents;
        self.owned.apply(entry);
        Ok(match first {
            None => vec![4],
            Some(revision) if sums.is_empty() => [&[0][..], &revision].concat(),
            Some(revision) => {
                [&[3][..], &revision, &(sums.len() as u16).to_le_bytes(), &sums.concat()].concat()
            }
        })
    }

    /// Returns the encoded answer to an entry that this operation has refused.
    fn refusal(&self, number: usize, op: Option<&Op>) -> Vec<u8> {
        let number = (number as u16).to_le_bytes();
        match op.filter(|op| !matches!(op, Op::CheckRange(_))).and_then(|op| self.revision(op.key())) {
            Some(current) => [&[2][..], &number, &current.to_le_bytes()].concat(),
            None => [&[1][..], &number].concat(),
        }
    }

    pub fn encoded_sessions(&self) -> Vec<u8> {
        let version_and_floor = self.sessions.first_key_value().map(|_| vec![1, 0, 0, 0, 0]);
        let sessions =
            self.sessions.iter().map(|(id, (number, rest))| [&id[..], &number.to_le_bytes(), rest].concat());
        let mut rules = Vec::new();
        if let Some((seq, record, ..)) = self.contents.get(KEEP_RULES_KEY) {
            rules.push(3);
            varint::put(&mut rules, *seq);
            varint::put_bytes(&mut rules, record);
        }
        [rules, self.owned.encoded()].into_iter().chain(version_and_floor).chain(sessions).flatten().collect()
    }
}
