use kv_api::ranges::{GroupStatus, MappedGroup, UnitRule, UnitRules};

use super::*;

/// Groups with these capacities, and units with their sizes, writes and owners.
struct Fleet {
    settings: StoreSettings,
    capacities: Vec<u64>,
    units: Vec<(u64, u64, GroupId)>,
}

fn span_of(unit: usize) -> KeySpan {
    KeySpan::prefix(&[b'p', unit as u8])
}

impl Fleet {
    fn new(capacities: &[u64], units: impl IntoIterator<Item = (u64, u64)>) -> Self {
        let settings = StoreSettings {
            groups: (1..=capacities.len() as GroupId).map(|id| (id, MappedGroup::default())).collect(),
            rules: UnitRules(vec![UnitRule { prefix: "p".into(), depth: 0, is_enforced: true }]),
            ..StoreSettings::default()
        };
        let units = units.into_iter().map(|(bytes, writes)| (bytes, writes, 1)).collect();
        Self { settings, capacities: capacities.into(), units }
    }

    fn report(&self, id: GroupId) -> GroupReport {
        let own = || self.units.iter().enumerate().filter(|(_, unit)| unit.2 == id);
        let (live, writes) = own().fold((0, 0), |(live, writes), (_, unit)| (live + unit.0, writes + unit.1));
        let capacity_bytes = self.capacities[usize::from(id) - 1];
        let status = GroupStatus {
            is_attached: true,
            owned: own().map(|(at, _)| span_of(at)).collect(),
            live_bytes: Some(live),
            capacity_bytes,
            free_bytes: capacity_bytes - live,
            writes_per_second: writes,
            ..GroupStatus::default()
        };
        let slices = own().map(|(at, unit)| KeySlice {
            span: span_of(at),
            bytes: unit.0,
            write_share: unit.1 * ALL_WRITES / writes.max(1),
        });
        GroupReport { status, slices: slices.collect(), lasting_writes: writes, ..GroupReport::default() }
    }

    fn reports(&self) -> Reports {
        self.settings.groups.keys().map(|id| (*id, Ok(self.report(*id)))).collect()
    }

    fn is_settled(&self) -> bool {
        let mut totals = self.reports();
        totals.values_mut().flatten().for_each(|report| report.slices.clear());
        is_settled(&self.settings, &totals)
    }

    /// Runs the planned moves. Returns the plan without one.
    fn settle(&mut self) -> MovePlan {
        for _ in 0..100 {
            let plan = plan(&self.settings, &self.reports());
            let Some(PlannedMove { span, source, target }) = plan.next else { return plan };
            assert!(!self.is_settled(), "the totals hide this move: {:?}", plan.reasons);
            for (_, unit) in self.units.iter_mut().enumerate().filter(|(at, _)| span.covers(&span_of(*at))) {
                assert_eq!(std::mem::replace(&mut unit.2, target), source);
            }
        }
        panic!("the moves do not end");
    }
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
    assert!(fleet.is_settled() && fleet.units[0].2 == 3);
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
