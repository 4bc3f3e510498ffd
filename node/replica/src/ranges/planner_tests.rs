use std::time::Duration;

use kv_api::ranges::{GroupStatus, MappedGroup, UnitRule, UnitRules};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// Model of a store.
struct Fleet {
    settings: StoreSettings,
    /// Sizes of the disks, without the files of other programs.
    capacities: Vec<u64>,
    /// Bytes of the first group that are outside of rules.
    fixed_bytes: u64,
    units: Vec<Unit>,
    gives_empty_ranges: bool,
    departures: Departures,
}

#[derive(Clone, Debug, Default)]
struct Unit {
    bytes: u64,
    cold_bytes: u64,
    writes: u64,
    owner: GroupId,
    /// Its earlier owners since the last change of the store.
    left: Vec<GroupId>,
}

fn span_of(unit: usize) -> KeySpan {
    KeySpan::prefix(&[b'p', unit as u8])
}

impl Fleet {
    /// The first group has all units, which have these bytes and writes.
    fn new(capacities: &[u64], units: impl IntoIterator<Item = (u64, u64)>) -> Self {
        let settings = StoreSettings {
            groups: (1..=capacities.len() as GroupId).map(|id| (id, MappedGroup::default())).collect(),
            rules: UnitRules(vec![UnitRule { prefix: "p".into(), depth: 0, is_enforced: true }]),
            ..StoreSettings::default()
        };
        let units =
            units.into_iter().map(|(bytes, writes)| Unit { bytes, writes, owner: 1, ..Unit::default() });
        Self {
            settings,
            capacities: capacities.into(),
            fixed_bytes: 0,
            units: units.collect(),
            gives_empty_ranges: false,
            departures: Departures::default(),
        }
    }

    fn units_of(&self, id: GroupId) -> impl Iterator<Item = (usize, &Unit)> {
        self.units.iter().enumerate().filter(move |(_, unit)| unit.owner == id)
    }

    fn live(&self, id: GroupId) -> u64 {
        let fixed = if id == 1 { self.fixed_bytes } else { 0 };
        fixed + self.units_of(id).map(|(_, unit)| unit.bytes - unit.cold_bytes).sum::<u64>()
    }

    fn capacity(&self, id: GroupId) -> u64 {
        self.capacities[usize::from(id) - 1]
    }

    fn report(&self, id: GroupId) -> GroupReport {
        let live = self.live(id);
        let writes = self.units_of(id).map(|(_, unit)| unit.writes).sum();
        let status = GroupStatus {
            is_attached: true,
            owned: self.units_of(id).map(|(at, _)| span_of(at)).collect(),
            live_bytes: Some(live),
            // The planner must not go by the size of the disk.
            capacity_bytes: u64::MAX,
            free_bytes: self.capacity(id).saturating_sub(live),
            writes_per_second: writes,
            ..GroupStatus::default()
        };
        let slices = self.units_of(id).map(|(at, unit)| KeySlice {
            span: span_of(at),
            bytes: unit.bytes,
            cold_bytes: unit.cold_bytes,
            write_share: unit.writes * ALL_WRITES / writes.max(1),
        });
        let is_spare = |range: &&KeySpan| {
            let is_pinned = self.settings.pins.iter().any(|(prefix, _)| range.contains(prefix));
            !is_pinned && self.units_of(id).all(|(at, unit)| unit.bytes == 0 || !range.covers(&span_of(at)))
        };
        let empty_range =
            status.owned.spans().iter().filter(|_| self.gives_empty_ranges).find(is_spare).cloned();
        GroupReport {
            status,
            slices: slices.collect(),
            lasting_writes: writes,
            usable_bytes: Some(self.capacity(id)),
            empty_range,
            ..GroupReport::default()
        }
    }

    fn reports(&self) -> Reports {
        self.settings.groups.keys().map(|id| (*id, Ok(self.report(*id)))).collect()
    }

    fn is_settled(&self) -> bool {
        let mut totals = self.reports();
        totals.values_mut().flatten().for_each(|report| report.slices.clear());
        is_settled(&self.settings, &totals)
    }

    /// Runs the planned moves, and checks each. Returns the plan without one.
    fn settle(&mut self) -> MovePlan {
        self.units.iter_mut().for_each(|unit| unit.left.clear());
        for _ in 0..200 {
            let reports = self.reports();
            self.departures.forget_if_changed(&Vec::from_iter(reports.values().flatten()), Duration::ZERO);
            let plan = plan(&self.settings, &reports, &self.departures);
            plan.next.iter().for_each(|planned| self.departures.note(planned));
            let Some(PlannedMove { span, source, target }) = plan.next else { return plan };
            let why = &plan.reasons[0];
            let before = self.live(target);
            assert!(!self.is_settled(), "the totals hide this move: {why}");
            for (_, unit) in self.units.iter_mut().enumerate().filter(|(at, _)| span.covers(&span_of(*at))) {
                assert_eq!(std::mem::replace(&mut unit.owner, target), source);
                // An empty unit costs nothing, and goes with its neighbours.
                assert!(
                    unit.bytes == 0 || !unit.left.contains(&target),
                    "{span} returns to group {target}: {why}"
                );
                unit.left.push(source);
                unit.cold_bytes = 0;
            }
            let live = self.live(target);
            let capacity = self.capacity(target);
            assert!(
                live == before || live + capacity / 10 <= capacity,
                "group {target} has no headroom: {why}"
            );
        }
        panic!("the moves do not end");
    }

    fn random(rng: &mut StdRng) -> Self {
        let capacities: Vec<u64> =
            (0..rng.random_range(2..=6)).map(|_| rng.random_range(20_000..200_000)).collect();
        let mut fleet = Self::new(&capacities, vec![(0, 0); rng.random_range(1..=40)]);
        fleet.fixed_bytes = if rng.random_ratio(1, 3) { rng.random_range(0..capacities[0]) } else { 0 };
        fleet.gives_empty_ranges = rng.random();
        let owners = rng.random_range(1..=capacities.len() as GroupId);
        fleet.units.iter_mut().for_each(|unit| unit.owner = rng.random_range(1..=owners));
        fleet.grow(rng);
        fleet
    }

    /// Clients write to most units, a few of them much, as far as the disks have space.
    fn grow(&mut self, rng: &mut StdRng) {
        let bytes_max = rng.random_range(100..10_000);
        for at in 0..self.units.len() {
            let owner = self.units[at].owner;
            let factor = [0, 1, 1, 1, 1, 1, 1, 8][rng.random_range(0..8)];
            let free = self.capacity(owner).saturating_sub(self.live(owner));
            self.units[at].bytes += free.min(factor * rng.random_range(0..bytes_max));
        }
    }

    /// Makes one random change.
    fn change(&mut self, rng: &mut StdRng) {
        let id = rng.random_range(1..=self.capacities.len() as GroupId);
        let at = rng.random_range(0..self.units.len());
        let is_pinned_to = |id| self.settings.pins.iter().any(|(_, group)| *group == id);
        match rng.random_range(0..6) {
            0 if id > 1 && !is_pinned_to(id) => {
                self.settings.groups.get_mut(&id).unwrap().is_draining ^= true
            }
            1 if !self.settings.groups[&id].is_draining => {
                self.settings.pins.retain(|(prefix, _)| *prefix != span_of(at).from);
                self.settings.pins.push((span_of(at).from, id));
            }
            // Another program fills the disk.
            2 => {
                self.capacities[usize::from(id) - 1] =
                    rng.random_range(self.live(id).max(1)..=self.capacity(id).max(1))
            }
            3 => self.units[..at]
                .iter_mut()
                .for_each(|unit| unit.cold_bytes = unit.cold_bytes.max(rng.random_range(0..=unit.bytes))),
            4 => self.units[at..].iter_mut().take(4).for_each(|unit| (unit.bytes, unit.cold_bytes) = (0, 0)),
            _ => self.grow(rng),
        }
    }
}

/// Catches: a move that takes the headroom of its target, a unit that returns, or moves without an end. `KV_PLANNER_STORES` sets the
/// number of stores.
#[test]
fn random_stores_come_to_rest_without_harm() {
    let stores = std::env::var("KV_PLANNER_STORES").map_or(300, |count| count.parse().unwrap());
    let harms = |seed: &u64| {
        let run = || {
            let mut rng = StdRng::seed_from_u64(*seed);
            let mut fleet = Fleet::random(&mut rng);
            for _ in 0..5 {
                fleet.settle();
                fleet.change(&mut rng);
            }
        };
        std::panic::catch_unwind(run).is_err()
    };
    assert_eq!(Vec::from_iter((0..stores).filter(harms)), [0u64; 0]);
}

/// Catches: a memory that keeps keys from an emptied group for ever.
#[test]
fn keys_return_after_the_store_has_changed() {
    let mut fleet = Fleet::new(&[1_000; 2], [(100, 0); 8]);
    fleet.settle();
    fleet.units.iter_mut().filter(|unit| unit.owner == 1).for_each(|unit| unit.bytes = 0);
    fleet.settle();
    assert_eq!([1, 2].map(|id| fleet.live(id)), [200, 200]);
}

/// Catches: a download of cold values that frees nothing.
#[test]
fn cold_units_stay() {
    let mut fleet = Fleet::new(&[1_000; 2], [(100, 0); 10]);
    fleet.units[..6].iter_mut().for_each(|unit| unit.cold_bytes = 100);
    fleet.settle();
    assert!(fleet.units[..6].iter().all(|unit| unit.owner == 1));
    assert_eq!([1, 2].map(|id| fleet.live(id)), [200, 200]);
}

#[test]
fn empty_ranges_join_their_neighbours_unless_pinned() {
    let mut fleet = Fleet::new(&[1_000; 2], [(10, 0), (0, 0), (10, 0), (0, 0), (10, 0)]);
    (fleet.units[1].owner, fleet.units[3].owner, fleet.gives_empty_ranges) = (2, 2, true);
    fleet.settings.pins.push((span_of(3).from, 2));
    fleet.settle();
    assert_eq!(Vec::from_iter(fleet.units.iter().map(|unit| unit.owner)), [1, 1, 1, 2, 1]);
}

/// Catches: ranges that go back and forth, also between the rules for bytes and for writes.
#[test]
fn any_store_settles_within_ten_points() {
    for seed in 0..60u64 {
        let random = |n: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&n.to_le_bytes(), seed);
        let capacities: Vec<u64> = (0..2 + seed % 4).map(|n| 60_000 + random(n) % 100_000).collect();
        let mut fleet =
            Fleet::new(&capacities, (0..60).map(|n| (random(n) % 1_000, random(n + 100) % (1 + n * n))));
        assert_eq!(fleet.settle().obstacles, [""; 0], "seed {seed}");
        let uses = || {
            (1..)
                .zip(&capacities)
                .map(|(id, bytes)| 1_000 * fleet.report(id).status.live_bytes.unwrap() / bytes)
        };
        assert!(uses().max().unwrap() - uses().min().unwrap() <= 100, "seed {seed}");
    }
}

#[test]
fn pins_come_before_the_balance_and_drains_take_all() {
    let mut fleet = Fleet::new(&[1_000; 3], [(500, 0), (0, 0), (100, 0), (100, 0)]);
    fleet.settings.pins.push((span_of(0).from, 3));
    assert!(fleet.settle().obstacles[0].contains("pinned"));
    assert_eq!([1, 2, 3].map(|id| fleet.report(id).status.live_bytes.unwrap()), [100, 100, 500]);
    fleet.settings.groups.get_mut(&2).unwrap().is_draining = true;
    fleet.settle();
    assert!(fleet.report(2).status.owned.is_empty());
}

/// Catches: a pin or a drain that an even store ignores; slices in each round after they are served.
#[test]
fn served_pins_and_drains_need_no_slices() {
    let mut fleet = Fleet::new(&[1_000; 3], [(10, 0); 3]);
    assert!(fleet.is_settled());
    fleet.settings.pins.push((span_of(0).from, 3));
    fleet.settle();
    assert!(fleet.is_settled() && fleet.units[0].owner == 3);
    fleet.settings.groups.get_mut(&1).unwrap().is_draining = true;
    fleet.settle();
    assert!(fleet.is_settled() && fleet.report(1).status.owned.is_empty());
}

#[test]
fn unit_that_is_too_large_stays_and_is_named() {
    let mut fleet = Fleet::new(&[1_000, 300], [(500, 0)]);
    assert!(fleet.settle().obstacles[0].contains(r#"prefix "p\x00" cannot be cut"#));
    fleet.settings.pins.push((span_of(0).from, 2));
    assert!(fleet.settle().obstacles[0].contains("no space"));
}

/// Catches: one hot unit that the planner chases from group to group.
#[test]
fn writes_are_shared_unless_one_unit_has_them() {
    for (writes, moved) in [([200; 4], 400), ([0, 0, 0, 800], 0), ([10; 4], 0)] {
        let mut fleet = Fleet::new(&[1_000; 2], writes.map(|writes| (1, writes)));
        fleet.settle();
        assert_eq!(fleet.report(2).lasting_writes, moved);
    }
}
