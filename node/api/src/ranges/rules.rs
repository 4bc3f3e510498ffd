//! Rules that divide the keys into units. A unit is always in one group, so batches and transactions work within it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::KeySpan;

/// In the key of a part of an object of an earlier version, these bytes follow the key of the object.
pub const OBJECT_PART_INFIX: &[u8] = b"\0part\0";

/// Declares that the units below a prefix are independent.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitRule {
    /// Start of the keys. It is empty in [`UnitRule::ALL`].
    pub prefix: Bytes,
    /// A unit is a folder that ends with this many `/` after the prefix, or a key with fewer. 0: each key is a unit.
    pub depth: u8,
    /// If false, nodes only count the requests that the rule would refuse, and nothing moves.
    pub is_enforced: bool,
}

impl UnitRule {
    /// Makes each key a unit that no other rule covers. Keys that begin with a zero byte stay in the first group.
    pub const ALL: Self = Self { prefix: Bytes::new(), depth: 0, is_enforced: true };

    /// Returns the keys of the rule. Those of [`UnitRule::ALL`] include the keys of the other rules.
    #[must_use]
    pub fn span(&self) -> KeySpan {
        match self.prefix.is_empty() {
            true => KeySpan { from: Bytes::from_static(&[1]), to: None },
            false => KeySpan::prefix(&self.prefix),
        }
    }

    /// Returns true if each unit of this rule is within one unit of `other`, which has the same keys or more.
    #[must_use]
    pub fn refines(&self, other: &Self) -> bool {
        self.is_enforced && other.is_enforced && (self.depth == 0 || (1..=self.depth).contains(&other.depth))
    }

    fn has(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && key.first().is_some_and(|first| *first != 0)
    }

    /// Returns the name of the unit of a key with the prefix: its folder, or the key of its object.
    #[must_use]
    pub fn unit_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        let object = || key.get(..memchr::memmem::find(key, OBJECT_PART_INFIX)?);
        self.folder_of(key).or_else(object).unwrap_or(key)
    }

    /// Returns true if no folder has keys on both sides of `cut`.
    #[must_use]
    pub fn allows_cut(&self, cut: &[u8]) -> bool {
        self.folder_of(cut).is_none_or(|folder| folder == cut)
    }

    fn folder_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let rest = key.strip_prefix(&*self.prefix)?;
        let slash = memchr::memchr_iter(b'/', rest).nth(usize::from(self.depth).checked_sub(1)?)?;
        key.get(..=self.prefix.len() + slash)
    }

    fn has_one_unit(&self, span: &KeySpan) -> bool {
        let unit = self.unit_of(&span.from);
        match self.folder_of(&span.from) {
            Some(folder) => KeySpan::prefix(folder).covers(span),
            None if unit == span.from => KeySpan::of_key(unit).covers(span),
            None => KeySpan::prefix(&[unit, OBJECT_PART_INFIX].concat()).covers(span),
        }
    }
}

/// Rules whose keys do not overlap, and then perhaps [`UnitRule::ALL`]. The first rule of a key counts.
/// All keys outside of rules are one unit, whose name is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitRules(pub Vec<UnitRule>);

impl UnitRules {
    /// Returns the rules that are enforced.
    #[must_use]
    pub fn enforced(&self) -> Self {
        Self(self.0.iter().filter(|rule| rule.is_enforced).cloned().collect())
    }

    /// Returns the rule of a key.
    #[must_use]
    pub fn rule_of(&self, key: &[u8]) -> Option<&UnitRule> {
        self.0.iter().find(|rule| rule.has(key))
    }

    /// Returns a rule that has keys of the interval.
    #[must_use]
    pub fn touched_by(&self, span: &KeySpan) -> Option<&UnitRule> {
        let touches = |rule: &&UnitRule| {
            let first_key = if rule.prefix.is_empty() { &[1] } else { &*rule.prefix };
            rule.has(&span.from) || span.contains(first_key)
        };
        self.0.iter().find(touches).filter(|_| !span.is_empty())
    }

    /// Returns the name of the unit of a key.
    #[must_use]
    pub fn unit_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        self.rule_of(key).map_or(&[], |rule| rule.unit_of(key))
    }

    /// Returns true if all keys of the interval are in the unit of its first key.
    #[must_use]
    pub fn is_one_unit(&self, span: &KeySpan) -> bool {
        self.touched_by(span).is_none_or(|rule| rule.has(&span.from) && rule.has_one_unit(span))
    }
}
