//! Tests of `plan_compaction`: the cases of `testscripts/pick.txt`, and invariants of every plan.

use kv_manifest::{SegmentRef, TableMeta};
use proptest::prelude::*;

use crate::compaction::*;

pub(super) const OPTIONS: PickOptions = PickOptions {
    l0_tables_max: 2,
    base_bytes: 1000,
    level_multiplier: 10,
    table_bytes: 100,
    garbage_percent: 10,
};

/// The owned data of a [`TableState`].
#[derive(Clone, Debug)]
pub(super) struct SceneTable {
    meta: TableMeta,
    /// Number of different keys.
    keys: u64,
    /// True if a tombstone is past its deadline.
    due: bool,
}

/// A test case: the owned data of a [`PickerInput`].
#[derive(Clone, Debug)]
pub(super) struct Scene {
    pub levels: Vec<Vec<SceneTable>>,
    pub running: Vec<Reservation>,
    pub cursors: Vec<Vec<u8>>,
    pub snapshot: Option<u64>,
    pub idle: bool,
    pub wanted: Vec<ManualCompaction>,
}

impl Scene {
    pub(super) fn empty() -> Self {
        Self {
            levels: vec![Vec::new(); LEVELS],
            running: Vec::new(),
            cursors: vec![Vec::new(); LEVELS],
            snapshot: None,
            idle: false,
            wanted: Vec::new(),
        }
    }

    pub(super) fn picker_input(&self) -> PickerInput<'_> {
        let levels = self.levels.iter().map(|level| {
            level
                .iter()
                .map(|SceneTable { meta, keys, due }| TableState { meta, keys: *keys, expired: 0, due: *due })
                .collect()
        });
        PickerInput {
            levels: levels.collect(),
            running: &self.running,
            cursors: &self.cursors,
            oldest_snapshot: self.snapshot,
            idle: self.idle,
            wanted: &self.wanted,
        }
    }

    /// Adds a line of `pick.txt`. The head of that file describes the format.
    fn read_line(&mut self, line: &str) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "idle" => self.idle = true,
            "snapshot" => self.snapshot = Some(rest.parse().unwrap()),
            "cursor" => {
                let (level, key) = rest.split_once(' ').unwrap();
                self.cursors[number(level)] = key.into();
            }
            "wanted" => {
                let (range, seq) = rest.split_once(" seq ").unwrap();
                let (from, to) = range.split_once('-').unwrap();
                let to = (!to.is_empty()).then(|| to.into());
                self.wanted.push(ManualCompaction { from: from.into(), to, seq: seq.parse().unwrap() });
            }
            "running" => {
                let (levels, rest) = rest.split_once(' ').unwrap();
                let (from, to) = levels.split_once("->").unwrap();
                let (tables, range) = rest.split_once('[').unwrap();
                let tables = tables.split_whitespace().map(|id| id.parse().unwrap()).collect();
                let range = range_of(range.trim_end_matches(']'));
                self.running.push(Reservation { tables, from: number(from), to: number(to), range });
            }
            level => {
                let level = number(level.trim_end_matches(':'));
                self.levels[level] = rest.split_whitespace().map(|text| table(text, level)).collect();
            }
        }
    }
}

/// Returns the number of a level from text such as `L3`.
fn number(level: &str) -> usize {
    level.strip_prefix('L').unwrap_or_else(|| panic!("{level}")).parse().unwrap()
}

fn range_of(text: &str) -> KeyRange {
    let (smallest, largest) = text.split_once('-').unwrap();
    KeyRange { smallest: smallest.into(), largest: largest.into() }
}

/// Parses a table, for instance `5[a-c]b=10,v=990,e=10`: number, keys and properties.
fn table(text: &str, level: usize) -> SceneTable {
    let (id, rest) = text.split_once('[').unwrap();
    let (range, properties) = rest.split_once(']').unwrap();
    let KeyRange { smallest, largest } = range_of(range);
    let (level, bytes, entries, seq_max) = (level as u8, 1, 1, 1);
    let id = id.parse().unwrap();
    let mut meta = TableMeta { id, level, smallest, largest, bytes, entries, seq_max, ..Default::default() };
    let (mut keys, mut due) = (None, false);
    for property in properties.split(',').filter(|property| !property.is_empty()) {
        let (name, argument) = property.split_once('=').unwrap_or((property, ""));
        let value = |text: &str| text.parse::<u64>().unwrap();
        match name {
            "b" => meta.bytes = value(argument),
            "v" => meta.refs = vec![SegmentRef { segment: 1, count: 1, bytes: value(argument) }],
            "e" => meta.entries = value(argument),
            "t" => meta.tombstones = value(argument),
            "k" => keys = Some(value(argument)),
            "s" => {
                let (min, max) = argument.split_once("..").unwrap();
                (meta.seq_min, meta.seq_max) = (value(min), value(max));
            }
            "due" => due = true,
            other => panic!("{other}"),
        }
    }
    let keys = keys.unwrap_or(meta.entries);
    SceneTable { meta, keys, due }
}

/// Returns a plan in the format of `pick.txt`.
fn plan_text(plan: Option<&CompactionPlan>) -> String {
    let Some(CompactionPlan { reservation, kind, reason, .. }) = plan else { return "nothing".into() };
    let verb = if *kind == CompactionKind::Move { "move" } else { "merge" };
    let ids: Vec<_> = reservation.tables.iter().map(u64::to_string).collect();
    format!("{verb} {}: L{}->L{} ({})", ids.join(" "), reservation.from, reservation.to, reason.name())
}

/// Catches: expired versions that a small store keeps for ever, because all its tables are in level 0. The move to
/// L6 does not drop them, but the next merge there does.
#[test]
fn an_idle_store_drops_expired_versions_from_level_0() {
    let mut scene = Scene { idle: true, ..Scene::empty() };
    // Ten entries of 100 bytes each. An idle store tolerates 100 bytes of garbage (10 %).
    scene.levels[0] = vec![table("5[a-c]b=10,v=990,e=10", 0)];
    for (expired, plan) in [(0, "nothing"), (1, "nothing"), (2, "move 5: L0->L6 (garbage)")] {
        let mut picker_input = scene.picker_input();
        picker_input.levels[0][0].expired = expired;
        assert_eq!(plan_text(plan_compaction(&picker_input, &OPTIONS).as_ref()), plan);
    }
}

#[test]
fn plans_match_the_expected_ones_in_pick_txt() {
    let script = include_str!("../testscripts/pick.txt");
    let (mut scene, mut title, mut cases, mut wrong) = (Scene::empty(), "", 0, Vec::new());
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    for line in lines.filter(|line| line.starts_with("##") || !line.starts_with('#')) {
        if let Some(next) = line.strip_prefix("## ") {
            title = next;
        } else if let Some(expected) = line.strip_prefix("=> ") {
            let plan = plan_compaction(&scene.picker_input(), &OPTIONS);
            // " !" only tells readers of the file that the next case has the same title.
            let (expected, found) = (expected.trim_end_matches(" !"), plan_text(plan.as_ref()));
            if found != expected {
                wrong.push(format!("{title}: {expected} expected, {found} found"));
            }
            if let Some(wanted) = scene.wanted.first() {
                let satisfied = is_satisfied(&scene.picker_input(), &OPTIONS, wanted);
                assert_eq!(satisfied, plan.is_none(), "{title}");
            }
            scene = Scene::empty();
            cases += 1;
        } else {
            scene.read_line(line);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(cases > 40, "{cases} cases");
}

fn any_range() -> impl Strategy<Value = KeyRange> {
    (b'a'..=b'z', 0u8..6)
        .prop_map(|(first, more)| KeyRange { smallest: vec![first], largest: vec![(first + more).min(b'z')] })
}

fn any_table() -> impl Strategy<Value = SceneTable> {
    (any_range(), 1u64..150, 0u64..400, 1u64..100, 0u64..100, 0u64..100, prop::bool::weighted(0.1)).prop_map(
        |(range, bytes, values, entries, tombstones, shadowed, due)| {
            let refs = vec![SegmentRef { segment: 1, count: 1, bytes: values }];
            let KeyRange { smallest, largest } = range;
            // Four of five tables have no tombstones, and four of five have no shadowed versions.
            let tombstones = tombstones.saturating_sub(80).min(entries);
            let meta =
                TableMeta { smallest, largest, bytes, entries, tombstones, refs, ..Default::default() };
            let keys = entries - shadowed.saturating_sub(80).min(entries - 1);
            SceneTable { meta, keys, due }
        },
    )
}

/// Generates valid levels: level 0 is ordered by age, and the tables of a deeper level do not overlap.
pub(super) fn any_scene() -> impl Strategy<Value = Scene> {
    let level = || prop::collection::vec(any_table(), 0..9);
    let levels = prop::collection::vec(level(), LEVELS);
    let cursors = prop::collection::vec(prop::collection::vec(b'a'..=b'z', 0..2), LEVELS);
    // The sequence numbers of the tables are below 1,000, too.
    let wanted = prop::option::weighted(0.2, (any_range(), 0u64..1000));
    let snapshot = prop::option::weighted(0.2, 0u64..1000);
    (levels, cursors, snapshot, any::<bool>(), wanted).prop_map(
        |(levels, cursors, snapshot, idle, wanted)| {
            let mut scene = Scene { cursors, snapshot, idle, ..Scene::empty() };
            scene.wanted.extend(wanted.map(|(range, seq)| ManualCompaction {
                from: range.smallest,
                to: None,
                seq,
            }));
            let mut id = 100;
            for (level, tables) in levels.into_iter().enumerate() {
                for SceneTable { mut meta, keys, due } in tables {
                    let range = KeyRange::of(&meta);
                    if level > 0 && scene.levels[level].iter().any(|other| range.overlaps_table(&other.meta))
                    {
                        continue;
                    }
                    // The numbers fall, so that the first table of level 0 is the newest.
                    id -= 1;
                    (meta.id, meta.level) = (id, level as u8);
                    (meta.seq_min, meta.seq_max) = (id * 10, id * 10 + 9);
                    scene.levels[level].push(SceneTable { meta, keys, due });
                }
                if level > 0 {
                    scene.levels[level].sort_by(|a, b| a.meta.smallest.cmp(&b.meta.smallest));
                }
            }
            scene
        },
    )
}

fn table_of(scene: &Scene, id: u64) -> &TableMeta {
    scene.levels.iter().flatten().map(|table| &table.meta).find(|meta| meta.id == id).unwrap()
}

/// Checks the invariants of a choice.
fn check(scene: &Scene, plan: &CompactionPlan) {
    let Reservation { tables, from, to, range } = &plan.reservation;
    let inputs: Vec<_> = tables.iter().map(|id| table_of(scene, *id)).collect();
    let is_input = |meta: &TableMeta| tables.contains(&meta.id);
    assert!(inputs.iter().all(|meta| [*from, *to].contains(&usize::from(meta.level))));
    assert_eq!(KeyRange::hull(inputs.iter().copied()).as_ref(), Some(range));
    assert!(inputs.iter().any(|meta| usize::from(meta.level) == *from));
    for running in &scene.running {
        let shared = running.tables.iter().any(|id| tables.contains(id));
        let write_same_keys = *to > 0 && running.to == *to && running.range.overlaps(range);
        assert!(!shared && !write_same_keys, "conflict with {running:?}: {plan:?}");
    }
    // A version never moves below an older version of its key, nor into a level with another table of its
    // keys.
    for (level, tables) in scene.levels.iter().enumerate() {
        for (position, SceneTable { meta, .. }) in
            tables.iter().enumerate().filter(|(_, SceneTable { meta, .. })| !is_input(meta))
        {
            let newer_input_overlaps = || {
                scene.levels[0]
                    .iter()
                    .take(position)
                    .any(|newer| is_input(&newer.meta) && KeyRange::of(&newer.meta).overlaps_table(meta))
            };
            if level == 0 && *to > 0 {
                assert!(!newer_input_overlaps(), "{} is older than what goes down: {plan:?}", meta.id);
            } else if level > *from && level <= *to {
                let upper = inputs.iter().filter(|input| usize::from(input.level) == *from);
                let mut upper = upper.map(|input| KeyRange::of(input));
                assert!(!upper.any(|range| range.overlaps_table(meta)), "{} is skipped: {plan:?}", meta.id);
            }
        }
    }
    if *to == 0 {
        let position_of = |id: &u64| scene.levels[0].iter().position(|table| table.meta.id == *id).unwrap();
        let positions: Vec<_> = tables.iter().map(position_of).collect();
        assert!(positions.windows(2).all(|pair| pair[1] == pair[0] + 1), "not neighbours by age: {plan:?}");
    }
    if plan.kind == CompactionKind::Move {
        assert!(inputs.iter().all(|meta| usize::from(meta.level) == *from) && from < to);
        for (n, meta) in inputs.iter().enumerate() {
            let overlaps = inputs.iter().skip(n + 1).any(|other| KeyRange::of(meta).overlaps_table(other));
            assert!(!overlaps, "tables that overlap would share a level: {plan:?}");
        }
    }
}

/// Applies a compaction to the levels. A merge has one output table.
fn apply(scene: &mut Scene, plan: &CompactionPlan) {
    let Reservation { tables, to, range, .. } = &plan.reservation;
    let mut inputs = Vec::new();
    for level in &mut scene.levels {
        level.retain(|table| {
            let stays = !tables.contains(&table.meta.id);
            if !stays {
                inputs.push(table.clone());
            }
            stays
        });
    }
    let outputs = if plan.kind == CompactionKind::Merge {
        let sum = |of: fn(&TableMeta) -> u64| inputs.iter().map(|table| of(&table.meta)).sum::<u64>();
        let is_bottom =
            scene.levels.iter().skip(*to + 1).flatten().all(|table| !range.overlaps_table(&table.meta));
        let snapshot_needs_all =
            scene.snapshot.is_some_and(|snapshot| inputs.iter().any(|table| table.meta.seq_max > snapshot));
        let tombstones =
            if is_bottom && !snapshot_needs_all && *to > 0 { 0 } else { sum(|meta| meta.tombstones) };
        let entries = sum(|meta| meta.entries);
        let meta = TableMeta {
            id: inputs.iter().map(|table| table.meta.id).max().unwrap(),
            smallest: range.smallest.clone(),
            largest: range.largest.clone(),
            bytes: sum(|meta| meta.bytes),
            entries,
            tombstones,
            seq_min: inputs.iter().map(|table| table.meta.seq_min).min().unwrap(),
            seq_max: inputs.iter().map(|table| table.meta.seq_max).max().unwrap(),
            refs: inputs.iter().flat_map(|table| table.meta.refs.clone()).collect(),
            ..Default::default()
        };
        // For a snapshot, the merge keeps shadowed versions: all but one count as garbage.
        let keys = if snapshot_needs_all { entries.min(1) } else { entries };
        let due = tombstones > 0 && inputs.iter().any(|table| table.due);
        vec![SceneTable { meta, keys, due }]
    } else {
        inputs
    };
    for mut table in outputs {
        table.meta.level = *to as u8;
        scene.levels[*to].push(table);
    }
    if *to == 0 {
        scene.levels[0].sort_by_key(|table| std::cmp::Reverse(table.meta.seq_max));
    } else {
        scene.levels[*to].sort_by(|a, b| a.meta.smallest.cmp(&b.meta.smallest));
        let level = &scene.levels[*to];
        assert!(
            level.windows(2).all(|pair| pair[0].meta.largest < pair[1].meta.smallest),
            "overlap: {plan:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..Default::default() })]

    /// Runs several compactions at the same time, which end in any order, until nothing is left to do.
    #[test]
    fn parallel_compactions_never_conflict_and_come_to_an_end(
        mut scene in any_scene(),
        workers in 1usize..5,
        order in prop::collection::vec(any::<prop::sample::Index>(), 1..20),
    ) {
        let (mut running, mut steps): (Vec<CompactionPlan>, usize) = (Vec::new(), 0);
        loop {
            while running.len() < workers {
                let Some(plan) = plan_compaction(&scene.picker_input(), &OPTIONS) else { break };
                check(&scene, &plan);
                scene.cursors[plan.reservation.from] = plan.cursor.clone();
                scene.running.push(plan.reservation.clone());
                running.push(plan);
            }
            if running.is_empty() {
                break;
            }
            steps += 1;
            prop_assert!(steps < 2000, "no end: {running:?} {scene:?}");
            let plan = running.swap_remove(order[steps % order.len()].index(running.len()));
            apply(&mut scene, &plan);
            scene.running.retain(|reservation| *reservation != plan.reservation);
        }
        let satisfied = |wanted: &ManualCompaction| is_satisfied(&scene.picker_input(), &OPTIONS, wanted);
        prop_assert!(scene.wanted.iter().all(satisfied), "{scene:?}");
        prop_assert!(scene.levels[0].len() < OPTIONS.l0_tables_max);
        prop_assert!(scene.picker_input().pending_bytes(&OPTIONS) == 0);
        let bottom = (1..LEVELS).rev().find(|level| !scene.levels[*level].is_empty());
        if scene.idle && scene.snapshot.is_none() {
            let due = scene.levels.iter().flatten().filter(|table| table.due && table.meta.tombstones > 0);
            prop_assert_eq!(due.count(), 0);
            // An idle store has at most as much data above the deepest level as in its largest level.
            let above = scene.levels.iter().take(bottom.unwrap_or(0)).flatten();
            let above: u64 = above.map(|table| bytes_with_values(&table.meta)).sum();
            prop_assert!(above == 0 || scene.picker_input().weights().iter().max().copied() >= Some(above));
        }
    }
}
