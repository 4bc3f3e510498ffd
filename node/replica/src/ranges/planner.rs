//! Chooses the next move, as a pure function of the settings and the reports. In order: pins, drains, bytes, writes, empty ranges.
//!
//! The *use* of a group is its live bytes divided by its [usable](super::space) ones. The *level* is the use that all groups would
//! have if the movable keys were spread evenly. A move for bytes takes its source down to the level at most, and its target up to
//! it. One for writes never makes one for bytes necessary. So ranges hardly ever have a reason to return, and
//! [`Departures`] keeps the others from it.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::ranges::{GroupId, KeySpan, PlannedMove, StoreSettings};

use super::departures::Departures;
use super::survey::ALL_WRITES;
use super::wire::{GroupReport, KeySlice};

/// Bounds for the difference in use from which ranges move. Between them, it is a quarter of the unused share of the store.
const TOLERANCES: (f64, f64) = (0.02, 0.10);
/// Preferred size of a move.
const MOVE_BYTES: u64 = 1 << 30;
/// Lasting changes per second below which a group keeps its writes.
const BUSY_WRITES_MIN: u64 = 100;

/// Decision of the planner.
#[derive(Debug, Default)]
pub(super) struct MovePlan {
    pub next: Option<PlannedMove>,
    pub reasons: Vec<String>,
    /// Those of the reasons that need the operator.
    pub obstacles: Vec<String>,
}

/// A group that can begin a move now.
struct IdleGroup<'a> {
    id: GroupId,
    report: &'a GroupReport,
    live: f64,
    /// Usable bytes.
    capacity: f64,
    is_draining: bool,
    slices: Vec<WeighedSlice<'a>>,
}

/// A slice, and what its move would do.
#[derive(Clone, Copy)]
struct WeighedSlice<'a> {
    slice: &'a KeySlice,
    /// Bytes on the disk of the source. The target gets the cold ones on its disk, too.
    freed_bytes: u64,
    pin: Option<GroupId>,
}

impl WeighedSlice<'_> {
    /// Returns false for a pinned slice, and for one whose move would mostly download cold values.
    fn evens_out(&self) -> bool {
        self.pin.is_none() && self.freed_bytes >= self.slice.bytes / 2
    }
}

impl<'a> IdleGroup<'a> {
    fn new(id: GroupId, report: &'a GroupReport, live: u64, settings: &StoreSettings) -> Self {
        let weigh = |slice: &'a KeySlice| {
            let pin = settings.pins.iter().find(|(prefix, _)| slice.span.from.starts_with(prefix));
            WeighedSlice {
                slice,
                freed_bytes: slice.bytes.saturating_sub(slice.cold_bytes),
                pin: pin.map(|(_, group)| *group),
            }
        };
        Self {
            id,
            report,
            live: live as f64,
            capacity: report.usable_bytes().max(1) as f64,
            is_draining: settings.groups.get(&id).is_some_and(|group| group.is_draining),
            slices: report.slices.iter().map(weigh).collect(),
        }
    }

    fn used(&self) -> f64 {
        self.live / self.capacity
    }

    /// Returns true if the group has a range that ends where this interval begins, or begins where it ends.
    fn borders_on(&self, from: &Bytes, to: Option<&Bytes>) -> bool {
        let owned = &self.report.status.owned;
        let before = owned.spans().partition_point(|span| span.from < from).checked_sub(1);
        before.and_then(|at| owned.spans().get(at)).is_some_and(|span| span.to.as_ref() == Some(from))
            || to.is_some_and(|to| owned.contains(to))
    }

    fn is_busier_than(&self, target: &Self) -> bool {
        let writes = self.report.lasting_writes;
        writes >= BUSY_WRITES_MIN && writes / 2 >= target.report.status.writes_per_second
    }

    /// Returns the bytes that a move to this group may have.
    fn space(&self) -> u64 {
        self.report.space_for_next_move()
    }

    /// Returns the bytes after whose move the target uses `lead` more of its capacity than this group.
    fn bytes_until(&self, target: &Self, lead: f64) -> u64 {
        ((self.used() - target.used() + lead) / (1.0 / self.capacity + 1.0 / target.capacity)) as u64
    }
}

/// What a move may take.
#[derive(Clone, Copy)]
struct MoveBudget {
    /// The group to which the slices are pinned.
    pin: Option<GroupId>,
    /// Measure that the move should have much of; `None` for a slice that must stay.
    gain: fn(&WeighedSlice<'_>) -> Option<u64>,
    /// Least gain; most gain of several slices; most gain of a single one.
    gains: [u64; 3],
    bytes_max: u64,
    /// True if slices may go to a group that they have left.
    may_return: bool,
}

impl MoveBudget {
    const ANY: Self = Self {
        pin: None,
        gain: |it| Some(it.slice.bytes),
        gains: [0, u64::MAX, u64::MAX],
        bytes_max: u64::MAX,
        may_return: true,
    };

    /// Returns the budget of a move that should free `wanted` bytes, and may have `bytes_max` if it cannot be cut.
    fn to_free(wanted: u64, bytes_max: u64) -> Self {
        Self {
            pin: None,
            gain: |it| it.evens_out().then_some(it.freed_bytes),
            gains: [1, wanted, bytes_max],
            bytes_max,
            may_return: false,
        }
    }
}

struct Planner<'a> {
    settings: &'a StoreSettings,
    departures: &'a Departures,
    /// By ascending use.
    idle: Vec<IdleGroup<'a>>,
    /// Difference in use from which ranges move.
    tolerance: f64,
}

type Reports = BTreeMap<GroupId, Result<GroupReport, String>>;

/// Returns true if [`plan`] finds no move, whatever the slices are.
pub(super) fn is_settled(settings: &StoreSettings, reports: &Reports) -> bool {
    let has_pin_of = |source: &IdleGroup<'_>, target| {
        let mut pins = settings.pins.iter().filter(|(_, group)| *group == target);
        pins.any(|(prefix, _)| source.report.status.owned.within(&KeySpan::prefix(prefix)).next().is_some())
    };
    let departures = Departures::default();
    let planner = Planner::new(settings, reports, &departures, &mut Vec::new());
    let needs_move = planner.pairs().any(|(source, target)| {
        has_pin_of(source, target.id)
            || source.is_draining && !source.report.status.owned.is_empty()
            || planner.is_uneven(source, target)
            || source.is_busier_than(target)
    });
    !needs_move && planner.for_empty_ranges().is_none()
}

pub(super) fn plan(settings: &StoreSettings, reports: &Reports, departures: &Departures) -> MovePlan {
    let mut plan = MovePlan::default();
    let (planner, obstacles) =
        (Planner::new(settings, reports, departures, &mut plan.reasons), &mut plan.obstacles);
    let found = (planner.for_pins(obstacles).or_else(|| planner.for_drains(obstacles)))
        .or_else(|| planner.for_bytes(obstacles))
        .or_else(|| planner.for_writes())
        .or_else(|| planner.for_empty_ranges());
    // Another group may take the keys once it is idle.
    if found.is_some() || !plan.reasons.is_empty() {
        plan.obstacles.clear();
    }
    plan.reasons.extend(plan.obstacles.clone());
    if let Some((next, why)) = found {
        plan.reasons.insert(0, why);
        plan.next = Some(next);
    } else if settings.rules.enforced().0.is_empty() {
        plan.reasons.push("no keys can move: run `kvadmin range allow --all`".into());
    } else if planner.idle.iter().any(|group| !group.report.lost.is_empty()) {
        plan.reasons.push("lost keys cannot move until they are restored: see `kvadmin group attach`".into());
    } else if plan.reasons.is_empty() {
        let points = 100.0 * planner.tolerance;
        plan.reasons
            .push(format!("all pins hold, and the groups use their disks to within {points:.0} points"));
    }
    if settings.is_paused {
        plan.reasons.push("the planner is paused: `kvadmin range resume` starts it".into());
    }
    plan
}

type Choice = Option<(PlannedMove, String)>;

impl<'a> Planner<'a> {
    /// Adds a reason for each group that cannot begin a move.
    fn new(
        settings: &'a StoreSettings,
        reports: &'a Reports,
        departures: &'a Departures,
        reasons: &mut Vec<String>,
    ) -> Self {
        let mut idle = Vec::new();
        for &id in settings.groups.keys() {
            let why = match reports.get(&id) {
                None | Some(Err(_)) => "does not answer",
                Some(Ok(report)) if !report.status.is_attached => "is not attached",
                Some(Ok(report)) if report.status.moving.is_some() => "takes part in a move",
                Some(Ok(report)) => match report.status.live_bytes {
                    None => "counts its keys",
                    Some(live) => {
                        idle.push(IdleGroup::new(id, report, live, settings));
                        continue;
                    }
                },
            };
            reasons.push(format!("group {id} {why}"));
        }
        let highest = idle.iter().map(|group| group.report.cluster_version).max();
        for group in idle.iter().filter(|group| Some(group.report.cluster_version) < highest) {
            reasons.push(format!(
                "group {} gets no keys of upgraded groups until its nodes are upgraded",
                group.id
            ));
        }
        idle.sort_by(|a, b| a.used().total_cmp(&b.used()));
        let staying = || idle.iter().filter(|group| !group.is_draining);
        let mean = staying().map(|group| group.live).sum::<f64>()
            / staying().map(|group| group.capacity).sum::<f64>().max(1.0);
        Self { settings, departures, idle, tolerance: ((1.0 - mean) / 4.0).clamp(TOLERANCES.0, TOLERANCES.1) }
    }

    fn is_uneven(&self, source: &IdleGroup<'_>, target: &IdleGroup<'_>) -> bool {
        source.used() - target.used() > self.tolerance
    }

    /// Returns the use at which the groups have space for all movable bytes, above the bytes that must stay in each.
    fn level(&self) -> f64 {
        const HALVINGS: u32 = 40;
        let staying = || self.idle.iter().filter(|group| !group.is_draining);
        let movable = |group: &IdleGroup<'_>| {
            group.slices.iter().filter(|it| it.evens_out()).map(|it| it.freed_bytes as f64).sum::<f64>()
        };
        let fixed: Vec<(f64, f64)> =
            staying().map(|group| (group.live - movable(group), group.capacity)).collect();
        let live: f64 = staying().map(|group| group.live).sum();
        let mut low = 0.0;
        let mut high = 1.0;
        for _ in 0..HALVINGS {
            let level = f64::midpoint(low, high);
            let held: f64 = fixed.iter().map(|(bytes, capacity)| bytes.max(level * capacity)).sum();
            *(if held > live { &mut high } else { &mut low }) = level;
        }
        low
    }

    /// Returns sources and targets: first the fullest group with the emptiest one.
    fn pairs(&self) -> impl Iterator<Item = (&IdleGroup<'a>, &IdleGroup<'a>)> {
        let pairs =
            self.idle.iter().rev().flat_map(|source| self.idle.iter().map(move |target| (source, target)));
        pairs.filter(|(source, target)| {
            source.id != target.id
                && !target.is_draining
                && source.report.cluster_version <= target.report.cluster_version
        })
    }

    fn for_pins(&self, obstacles: &mut Vec<String>) -> Choice {
        let is_pinned_to = |id| self.settings.pins.iter().any(|(_, group)| *group == id);
        self.pairs().filter(|(_, target)| is_pinned_to(target.id)).find_map(|(source, target)| {
            let (id, pin) = (target.id, Some(target.id));
            let first = source.slices.iter().find(|it| it.pin == pin)?.slice;
            obstacles.push(format!("{} is pinned to group {id}, which has no space for it", first.span));
            Some((
                self.choose(source, target, MoveBudget { pin, ..MoveBudget::ANY })?,
                format!("the keys are pinned to group {id}"),
            ))
        })
    }

    fn for_drains(&self, obstacles: &mut Vec<String>) -> Choice {
        for source in self.idle.iter().filter(|group| group.is_draining) {
            let stays = |slice: &KeySlice| {
                format!("group {} is draining, but no other has space for {}", source.id, slice.span)
            };
            obstacles.extend(source.report.slices.first().map(stays));
        }
        self.pairs().filter(|(source, _)| source.is_draining).find_map(|(source, target)| {
            let gains = [0, target.space() / 2, u64::MAX];
            Some((
                self.choose(source, target, MoveBudget { gains, ..MoveBudget::ANY })?,
                format!("group {} is draining", source.id),
            ))
        })
    }

    fn for_bytes(&self, obstacles: &mut Vec<String>) -> Choice {
        let uneven = || self.pairs().filter(|(source, target)| self.is_uneven(source, target));
        let uses = |source: &IdleGroup<'_>, target: &IdleGroup<'_>| {
            // Other files may leave a group less space than it has live data.
            let [high, low] = [source, target].map(|group| 100.0 * group.used().min(1.0));
            format!(
                "live data fills {high:.0} % of the space of group {}, and {low:.0} % of that of group {}",
                source.id, target.id
            )
        };
        let (source, target) = uneven().next()?;
        let largest = source
            .slices
            .iter()
            .filter(|it| it.evens_out())
            .map(|it| it.slice)
            .max_by_key(|slice| slice.bytes);
        obstacles.push(match largest.filter(|slice| slice.bytes > 0) {
            Some(slice) if slice.bytes > target.space() => {
                format!(
                    "{}, but {} cannot be cut, and group {} has no space for it",
                    uses(source, target),
                    slice.span,
                    target.id
                )
            }
            Some(KeySlice { span, bytes, .. }) => {
                format!(
                    "{}, but {span} cannot be cut, and its {} MiB are too many",
                    uses(source, target),
                    bytes >> 20
                )
            }
            None => {
                format!(
                    "{}, but its keys are pinned, cold, or outside of enforced rules",
                    uses(source, target)
                )
            }
        });
        let choose = |budget_of: &dyn Fn(&IdleGroup<'_>, &IdleGroup<'_>) -> MoveBudget| {
            uneven().find_map(|(source, target)| {
                Some((self.choose(source, target, budget_of(source, target))?, uses(source, target)))
            })
        };
        let level = self.level();
        let to_level = |source: &IdleGroup<'_>, target: &IdleGroup<'_>| {
            let bytes_within = |margin: f64| {
                let surplus = (source.used() - level + margin) * source.capacity;
                surplus.min((level - target.used() + margin) * target.capacity) as u64
            };
            MoveBudget::to_free(bytes_within(0.0), bytes_within(self.tolerance / 2.0))
        };
        // Units may be too large for the level. The target then becomes no fuller than a move back would need.
        let to_middle = |source: &IdleGroup<'_>, target: &IdleGroup<'_>| {
            let even = source.bytes_until(target, 0.0);
            MoveBudget::to_free(
                even,
                source.bytes_until(target, self.tolerance).min(even.saturating_add(even / 2)),
            )
        };
        choose(&to_level).or_else(|| choose(&to_middle))
    }

    /// Gives an empty range to a neighbour, so that the map stays small.
    fn for_empty_ranges(&self) -> Choice {
        self.pairs().find_map(|(source, target)| {
            let span = source.report.empty_range.clone()?;
            let is_fit = target.borders_on(&span.from, span.to.as_ref()) && target.space() > 0;
            let why = format!("group {} has an empty range beside one of group {}", source.id, target.id);
            is_fit.then_some((PlannedMove { span, source: source.id, target: target.id }, why))
        })
    }

    fn for_writes(&self) -> Choice {
        self.pairs().filter(|(source, target)| source.is_busier_than(target)).find_map(|(source, target)| {
            let (high, low) = (source.report.lasting_writes, target.report.status.writes_per_second);
            let (emptiest, fullest) = (self.idle.first()?.used(), self.idle.last()?.used());
            let room = (emptiest + self.tolerance - target.used()) * target.capacity;
            let spare = (source.used() + self.tolerance - fullest) * source.capacity;
            let bytes_max = source.bytes_until(target, self.tolerance).min(room.min(spare) as u64) / 2;
            let even = ALL_WRITES.saturating_mul(high - low) / 2 / high;
            let budget = MoveBudget {
                pin: None,
                gain: |it| it.evens_out().then_some(it.slice.write_share),
                gains: [even / 8, even, even],
                bytes_max,
                may_return: false,
            };
            let why = format!(
                "group {} takes {high} writes per second, and group {} only {low}",
                source.id, target.id
            );
            Some((self.choose(source, target, budget)?, why))
        })
    }

    /// Returns the neighbouring slices with the most gain. Those beside a range of the target count four times, because they
    /// keep the ranges few.
    fn choose(
        &self,
        source: &IdleGroup<'_>,
        target: &IdleGroup<'_>,
        budget: MoveBudget,
    ) -> Option<PlannedMove> {
        let may_go =
            |slice: &KeySlice| budget.may_return || !self.departures.has_left(target.id, &slice.span);
        let slices = source.slices.iter().filter(|it| it.pin == budget.pin && may_go(it.slice));
        let slices: Vec<(&KeySlice, u64)> =
            slices.filter_map(|it| Some((it.slice, (budget.gain)(it)?))).collect();
        let [least, most, most_of_one] = budget.gains;
        let bytes_max = budget.bytes_max.min(target.space());
        let mut best = None;
        for (at, (first, _)) in slices.iter().enumerate() {
            let (mut bytes, mut gain, mut end) = (0u64, 0u64, Some(&first.span.from));
            for (count, (slice, its_gain)) in slices.iter().skip(at).enumerate() {
                (bytes, gain) = (bytes.saturating_add(slice.bytes), gain.saturating_add(*its_gain));
                let is_within =
                    if count == 0 { gain <= most_of_one } else { gain <= most && bytes <= MOVE_BYTES };
                if end != Some(&slice.span.from) || bytes > bytes_max || !is_within {
                    break;
                }
                end = slice.span.to.as_ref();
                let score = (
                    gain.saturating_mul(if target.borders_on(&first.span.from, end) { 4 } else { 1 }),
                    count,
                );
                if gain >= least && best.is_none_or(|(best, _, _)| score > best) {
                    best = Some((score, &first.span.from, end));
                }
            }
        }
        let (_, from, to) = best?;
        Some(PlannedMove {
            span: KeySpan { from: from.clone(), to: to.cloned() },
            source: source.id,
            target: target.id,
        })
    }
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
