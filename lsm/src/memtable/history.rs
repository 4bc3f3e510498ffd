//! The versions of one key in a memtable.

use std::collections::VecDeque;
use std::mem;

use crate::key::{InternalValue, Seq};

/// Sequence number and value of a version.
pub(super) type Write = (Seq, InternalValue);

/// Versions of one key, newest first. Never empty.
#[derive(Debug)]
pub(super) enum KeyWrites {
    /// The usual case needs no allocation.
    One(Write),
    Many(VecDeque<Write>),
}

impl KeyWrites {
    /// Adds a version. Returns the value that had the same sequence number.
    #[inline(always)]
    pub(super) fn insert(&mut self, seq: Seq, value: InternalValue) -> Option<InternalValue> {
        let at = self.count_newer(seq);
        match self {
            Self::One((found, old)) if *found == seq => return Some(mem::replace(old, value)),
            Self::One((found, old)) => {
                let mut both = vec![(seq, value), (*found, mem::replace(old, InternalValue::Tombstone))];
                if at > 0 {
                    both.reverse();
                }
                *self = Self::Many(both.into());
            }
            Self::Many(writes) => match writes.get_mut(at) {
                Some((found, old)) if *found == seq => return Some(mem::replace(old, value)),
                _ => writes.insert(at, (seq, value)),
            },
        }
        None
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(writes) => writes.len(),
        }
    }

    /// Returns the version that has `at` newer ones.
    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<&Write> {
        match self {
            Self::One(only) => (at == 0).then_some(only),
            Self::Many(writes) => writes.get(at),
        }
    }

    /// Returns the number of versions that are newer than `seq`. So a reader at `seq` sees the version at this position.
    #[inline]
    pub(super) fn count_newer(&self, seq: Seq) -> usize {
        let is_newer = |(found, _): &Write| *found > seq;
        match self {
            Self::One(only) => usize::from(is_newer(only)),
            Self::Many(writes) if writes.front().is_some_and(is_newer) => writes.partition_point(is_newer),
            Self::Many(_) => 0,
        }
    }
}
