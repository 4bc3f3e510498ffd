//! The map of a store: its groups, their keys, and what the operator has decided.
//!
//! Each group has a copy, which may be outdated. The first group changes the settings, and each group its own claim. Both
//! have numbers that grow, so any two copies can be merged.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{GroupId, KeySpan, SpanSet, UnitRules};
use crate::members::BootstrapId;

/// Directory of a store with ranges.
///
/// This is also a stored form, in the record of each group, and so is each type in it: their fields and order are fixed.
/// Put a new fact beside the map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreMap {
    /// Random number that identifies the store. A restore keeps it.
    pub store: u64,
    /// Settings.
    pub settings: StoreSettings,
    /// Newest known claim of each group that has ever owned keys.
    pub claims: BTreeMap<GroupId, GroupClaim>,
}

/// Part of the map that only the first group changes.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreSettings {
    /// Grows with each change.
    pub version: u64,
    /// The groups.
    pub groups: BTreeMap<GroupId, MappedGroup>,
    /// The rules, enforced or not.
    pub rules: UnitRules,
    /// Prefixes that belong in a certain group. They do not overlap.
    pub pins: Vec<(Bytes, GroupId)>,
    /// True if the planner starts no moves.
    pub is_paused: bool,
    /// Rate limit of each move.
    pub bytes_per_second_max: u64,
}

/// A group in the map.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedGroup {
    /// Identity of its cluster.
    pub cluster: BootstrapId,
    /// Addresses of its nodes.
    pub addresses: Vec<String>,
    /// True if all its keys are to move to other groups.
    pub is_draining: bool,
}

/// Keys that a group has owned after a move.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupClaim {
    /// Number of the move. Of two claims to a key, the one with the higher number is newer.
    pub number: u64,
    /// The keys.
    pub keys: SpanSet,
}

impl StoreMap {
    /// Returns the map in the stored record of a group. All versions of that record begin alike.
    #[must_use]
    pub fn in_record(record: &[u8]) -> Option<Self> {
        let (_version, _group, _cluster, _claim, map): (u32, GroupId, BootstrapId, GroupClaim, Self) =
            postcard::from_bytes(record).ok()?;
        Some(map)
    }

    /// Takes what is newer in another map of the same store. Returns true if anything was.
    pub fn merge(&mut self, other: &Self) -> bool {
        if other.store != self.store {
            return false;
        }
        let mut is_changed = other.settings.version > self.settings.version;
        if is_changed {
            self.settings = other.settings.clone();
        }
        for (group, claim) in &other.claims {
            if self.claims.get(group).is_none_or(|own| own.number < claim.number) {
                self.claims.insert(*group, claim.clone());
                is_changed = true;
            }
        }
        is_changed
    }

    /// Returns the intervals of all groups in ascending order. Together they have all keys.
    #[must_use]
    pub fn placement(&self) -> Vec<(KeySpan, GroupId)> {
        let mut claims: Vec<_> = self.claims.iter().collect();
        claims.sort_by_key(|(_, claim)| Reverse(claim.number));
        let (mut placed, mut taken) = (Vec::new(), SpanSet::default());
        for (group, claim) in claims {
            placed.extend(claim.keys.without(&taken).spans().iter().map(|span| (span.clone(), *group)));
            taken = taken.with(&claim.keys);
        }
        // Only a restore loses claims. The first group learns first who has these keys.
        placed.extend(taken.complement().spans().iter().map(|span| (span.clone(), super::FIRST_GROUP)));
        placed.sort_by(|(a, _), (b, _)| a.from.cmp(&b.from));
        placed
    }

    /// Divides an interval by its owners.
    #[must_use]
    pub fn shares_of(&self, span: &KeySpan) -> BTreeMap<GroupId, Vec<KeySpan>> {
        let mut shares = BTreeMap::<_, Vec<_>>::new();
        for (range, owner) in self.placement() {
            if let Some(part) = range.overlap(span) {
                shares.entry(owner).or_default().push(part);
            }
        }
        shares
    }

    /// Returns the numbers by which a node tells whether its map has anything newer.
    #[must_use]
    pub fn stamp(&self) -> MapStamp {
        let claims = self.claims.iter().map(|(group, claim)| (*group, claim.number)).collect();
        MapStamp { version: self.settings.version, claims }
    }

    /// Returns true if this map has anything that a map with this stamp lacks.
    #[must_use]
    pub fn is_newer_than(&self, stamp: &MapStamp) -> bool {
        self.settings.version > stamp.version
            || self.claims.iter().any(|(group, claim)| stamp.claims.get(group) < Some(&claim.number))
    }
}

/// Age of a map. The default is older than any map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapStamp {
    version: u64,
    claims: BTreeMap<GroupId, u64>,
}
