//! One map of a store, with the connections to each group.

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, MapReply, MappedGroup, StoreMap, UnitRules};

use crate::group::ClientInner;

/// Number of the home group while the client has no map.
const HOME: GroupId = 0;

/// Destination of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sought<'a> {
    /// The range with this key.
    Key(&'a [u8]),
    /// The range with the last keys before this one; `None`: the last range.
    Before(Option<&'a [u8]>),
    /// This group; the first one if it was removed.
    Group(GroupId),
}

/// Keys that a map has in one group. Gives access to the nodes of this group.
pub(crate) struct PlacedRange {
    span: KeySpan,
    id: GroupId,
    group: Arc<ClientInner>,
    /// Number of its table, from 1.
    generation: u64,
}

impl PlacedRange {
    pub(super) fn without_map(home: Arc<ClientInner>) -> Arc<Self> {
        Arc::new(Self { span: KeySpan::default(), id: HOME, group: home, generation: 0 })
    }

    pub(crate) fn id(&self) -> GroupId {
        self.id
    }

    pub(crate) fn group(&self) -> &Arc<ClientInner> {
        &self.group
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn is_from_map(&self) -> bool {
        self.generation > 0
    }

    pub(crate) fn has_group_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.group, &other.group)
    }

    /// Returns the part of an interval that is in this range. An empty interval stays as it is.
    pub(crate) fn clip(&self, span: &KeySpan) -> KeySpan {
        self.span.overlap(span).unwrap_or_else(|| span.clone())
    }
}

impl Deref for PlacedRange {
    type Target = ClientInner;

    fn deref(&self) -> &ClientInner {
        &self.group
    }
}

/// A map, prepared for look-ups.
pub(crate) struct RouteTable {
    map: StoreMap,
    enforced: UnitRules,
    home: GroupId,
    generation: u64,
    /// Each group, with all keys as its range.
    groups: BTreeMap<GroupId, Arc<PlacedRange>>,
    /// In ascending order, without gaps.
    ranges: Vec<Arc<PlacedRange>>,
}

impl RouteTable {
    /// Returns the table for an answer of the home group.
    pub(super) fn first(home: &PlacedRange, MapReply { group, map }: MapReply) -> Option<Self> {
        Some(Self::new(map?, group, 1, home, |id, _| (id == group).then(|| Arc::clone(&home.group))))
    }

    /// Returns the table with what is newer in `other`; `None` if nothing is.
    pub(super) fn merged(&self, home: &PlacedRange, other: &StoreMap) -> Option<Self> {
        let kept = |id, mapped: &MappedGroup| {
            let (known, before) = (self.groups.get(&id)?, self.map.settings.groups.get(&id)?);
            let is_same = before.cluster == mapped.cluster || known.identity().may_be(mapped.cluster);
            if is_same && before.addresses != mapped.addresses {
                // A write with an open attempt keeps its connections, even if the next table has others.
                known.add_addresses(&mapped.addresses);
            }
            // The given endpoints may be the only ones at which the client can reach the home group.
            let has_addresses = before.addresses == mapped.addresses || known.has_group_of(home);
            (is_same && has_addresses).then(|| Arc::clone(&known.group))
        };
        let mut map = self.map.clone();
        map.merge(other).then(|| Self::new(map, self.home, self.generation + 1, home, kept))
    }

    /// `kept` returns the connections to a group, if there are any that it can keep.
    fn new(
        map: StoreMap,
        home_id: GroupId,
        generation: u64,
        home: &PlacedRange,
        kept: impl Fn(GroupId, &MappedGroup) -> Option<Arc<ClientInner>>,
    ) -> Self {
        let placed = |span, id, group| Arc::new(PlacedRange { span, id, group, generation });
        let mut groups = BTreeMap::new();
        for (&id, mapped) in &map.settings.groups {
            let group = kept(id, mapped).unwrap_or_else(|| Arc::new(home.for_group(mapped)));
            groups.insert(id, placed(KeySpan::default(), id, group));
        }
        let range = |(span, id)| {
            let owner = groups.get(&id).or(groups.get(&FIRST_GROUP)).map_or(home, |owner| &**owner);
            placed(span, owner.id, Arc::clone(&owner.group))
        };
        let ranges = map.placement().into_iter().map(range).collect();
        Self { enforced: map.settings.rules.enforced(), map, home: home_id, generation, groups, ranges }
    }

    pub(crate) fn map(&self) -> &StoreMap {
        &self.map
    }

    pub(crate) fn group(&self, id: GroupId) -> Option<&Arc<PlacedRange>> {
        self.groups.get(&id)
    }

    pub(super) fn groups(&self) -> Vec<Arc<PlacedRange>> {
        self.groups.values().cloned().collect()
    }

    pub(super) fn owner(&self, sought: Sought<'_>) -> Option<&Arc<PlacedRange>> {
        let begun = match sought {
            Sought::Key(key) => self.ranges.partition_point(|range| *range.span.from <= *key),
            Sought::Before(Some(end)) => self.ranges.partition_point(|range| *range.span.from < *end),
            Sought::Before(None) => self.ranges.len(),
            Sought::Group(id) => {
                return self.group(if id == HOME { self.home } else { id }).or(self.group(FIRST_GROUP));
            }
        };
        self.ranges.get(begun.saturating_sub(1))
    }

    /// Returns the parts of an interval in ascending order.
    pub(crate) fn divide(&self, span: &KeySpan) -> Vec<(KeySpan, Arc<PlacedRange>)> {
        let before = self.ranges.partition_point(|range| range.span.from <= span.from).saturating_sub(1);
        let ranges = self.ranges.iter().skip(before);
        ranges.map_while(|range| Some((range.span.overlap(span)?, Arc::clone(range)))).collect()
    }

    pub(super) fn is_one_unit(&self, span: &KeySpan) -> bool {
        self.enforced.is_one_unit(span)
    }
}
