//! Keep rules: the prefixes whose versions are kept.
//!
//! A put of [`KEEP_RULES_KEY`] replaces them from the next entry on. Flushes and snapshots store them with the sessions,
//! because a damaged table must not stop the entries that its repair waits for.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::{Compression, Entry, KEEP_RULES_KEY, KEPT_PREFIX, Op, OpValue, StoredValue, with_seqs};

use super::stamp::{RetentionMode, put_retention, take_bytes, take_flag, take_number, take_retention};
use crate::key::{RESERVED_PREFIX, Seq};
use crate::store::ownership::Ownership;

/// Start of the record. The oldest version let clients write any key, and their values are no rules.
const MAGIC: &[u8] = b"KVKEEP\x01";
/// First byte of stored sessions that follow rules.
const WITH_RULES: u8 = 3;

/// Rule for the keys with one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepRule {
    /// True if each write replaces the null version. Other versions are still kept.
    pub is_suspended: bool,
    /// True if only removals of versions are allowed, so that an empty prefix stays empty.
    pub is_closed: bool,
    /// Mode and seconds of the retention that new values get.
    pub default_retention: Option<(RetentionMode, u64)>,
}

/// All rules as of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeepRules {
    /// Sequence number of their put; `None` if the store never had any.
    seq: Option<Seq>,
    by_prefix: BTreeMap<Bytes, KeepRule>,
}

impl KeepRules {
    /// Returns the operation that replaces all rules. No prefix may begin with another one.
    #[must_use]
    pub fn put(by_prefix: &BTreeMap<Bytes, KeepRule>) -> Op {
        let key = Bytes::from_static(KEEP_RULES_KEY);
        let value = StoredValue::new(&key, encode(by_prefix).into(), &Compression::default());
        Op::Put { key, value: OpValue::Full(value) }
    }

    /// Returns the rule of each prefix.
    #[must_use]
    pub fn by_prefix(&self) -> &BTreeMap<Bytes, KeepRule> {
        &self.by_prefix
    }

    /// Returns the rule of a key. The prefix itself, which marks a bucket, has none; nor have reserved keys.
    #[must_use]
    pub fn rule_of(&self, key: &[u8]) -> Option<&KeepRule> {
        let (prefix, rule) =
            self.by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(key))).next_back()?;
        (key.starts_with(prefix) && !key.starts_with(RESERVED_PREFIX)).then_some(rule)
    }

    /// Returns the sequence number of the put of these rules; `None` if the store never had any.
    #[must_use]
    pub fn seq(&self) -> Option<Seq> {
        self.seq
    }

    /// Adds a rule in place of a lost one. Returns false if the prefix is the start of another one.
    pub fn add_lost(&mut self, prefix: &[u8]) -> bool {
        let is_free = !self.by_prefix.keys().any(|other| other.starts_with(prefix));
        if is_free {
            self.by_prefix.insert(Bytes::copy_from_slice(prefix), KeepRule::default());
            self.seq.get_or_insert(0);
        }
        is_free
    }

    /// Returns true if an entry with these operations needs a [plan](super::plan).
    #[inline]
    pub fn concern(&self, ops: &[Op]) -> bool {
        let is_ruled =
            |op: &Op| op.is_change() && (self.rule_of(op.key()).is_some() || self.protects(op.key()));
        has_orders(ops) || !Ownership::is_move(ops) && ops.iter().any(is_ruled)
    }

    /// Returns true if only a move may name this key in a change.
    pub(super) fn protects(&self, key: &[u8]) -> bool {
        self.seq.is_some() && key.starts_with(KEPT_PREFIX)
    }

    /// Returns the rules that an entry sets if it takes effect.
    pub fn set_by(entry: &Entry) -> Option<Self> {
        let set = with_seqs(entry.at.index, entry.payload.ops()).filter_map(|(seq, op)| match op {
            Op::Put { key, value: OpValue::Full(value) } if key == KEEP_RULES_KEY => {
                Self::decode(seq, &value.decode().ok()?)
            }
            _ => None,
        });
        set.last()
    }

    /// Decodes the record that the put `seq` has stored.
    #[must_use]
    pub fn decode(seq: Seq, record: &[u8]) -> Option<Self> {
        let rest = &mut record.strip_prefix(MAGIC)?;
        let mut by_prefix = BTreeMap::new();
        while !rest.is_empty() {
            let prefix = Bytes::copy_from_slice(take_bytes(rest)?);
            let rule = KeepRule {
                is_suspended: take_flag(rest)?,
                is_closed: take_flag(rest)?,
                default_retention: take_retention(rest)?,
            };
            by_prefix.insert(prefix, rule);
        }
        Some(Self { seq: Some(seq), by_prefix })
    }

    /// Returns what a flush or a snapshot stores: the rules, if there ever were any, and then `rest`.
    pub(crate) fn store_with(&self, rest: Vec<u8>) -> Vec<u8> {
        let Some(seq) = self.seq else { return rest };
        let mut out = vec![WITH_RULES];
        varint::put(&mut out, seq);
        varint::put_bytes(&mut out, &encode(&self.by_prefix));
        out.extend(rest);
        out
    }

    /// Decodes the result of [`KeepRules::store_with`].
    pub fn load(stored: &[u8]) -> Result<(Self, &[u8]), String> {
        let Some(mut rest) = stored.strip_prefix(&[WITH_RULES]) else { return Ok((Self::default(), stored)) };
        let rules = take_number(&mut rest).and_then(|seq| Self::decode(seq, take_bytes(&mut rest)?));
        Ok((rules.ok_or("the rules for keeping versions cannot be decoded")?, rest))
    }
}

/// Returns true if the operations name single versions, or set the rules.
#[inline]
pub(super) fn has_orders(ops: &[Op]) -> bool {
    ops.iter().any(|op| match op {
        Op::Put { key, .. } => key == KEEP_RULES_KEY,
        other => matches!(other, Op::EditVersion { .. } | Op::Keeping { .. }),
    })
}

fn encode(by_prefix: &BTreeMap<Bytes, KeepRule>) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    for (prefix, rule) in by_prefix {
        varint::put_bytes(&mut out, prefix);
        out.extend([rule.is_suspended, rule.is_closed].map(u8::from));
        put_retention(&mut out, rule.default_retention);
    }
    out
}
