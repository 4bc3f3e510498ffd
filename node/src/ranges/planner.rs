//! Chooses the next move, as a pure function of the settings and the reports. In order: pins, drains, bytes, writes.
//!
//! A move for bytes or writes makes the difference between its two groups smaller, and one for writes never makes one for
//! bytes necessary. So no range goes back and forth.

use std::collections::BTreeMap;

use kv_api::ranges::{GroupId, KeySpan, PlannedMove, StoreSettings};

use super::survey::ALL_WRITES;
use super::wire::{GroupReport, KeySlice};

/// Difference in live bytes per capacity from which ranges move.
const USE_DIFFERENCE_MAX: f64 = 0.10;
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
#[derive(Clone, Copy)]
struct IdleGroup<'a> {
    id: GroupId,
    report: &'a GroupReport,
    live: f64,
    capacity: f64,
    is_draining: bool,
}

impl IdleGroup<'_> {
    fn used(&self) -> f64 {
        self.live / self.capacity
    }

    fn is_fuller_than(&self, target: &Self) -> bool {
        self.used() - target.used() > USE_DIFFERENCE_MAX
    }

    fn is_busier_than(&self, target: &Self) -> bool {
        let writes = self.report.lasting_writes;
        writes >= BUSY_WRITES_MIN && writes / 2 >= target.report.status.writes_per_second
    }

    /// Returns the bytes below which a move to this group must stay.
    fn space(&self) -> u64 {
        self.report.status.free_bytes / 10 * 9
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
    /// What the move should have much of.
    gain: fn(&KeySlice) -> u64,
    /// Least gain; most gain of several slices; most gain of a single one.
    gains: [u64; 3],
    bytes_max: u64,
}

impl MoveBudget {
    const ANY: Self =
        Self { pin: None, gain: |slice| slice.bytes, gains: [0, u64::MAX, u64::MAX], bytes_max: u64::MAX };
}

struct Planner<'a> {
    settings: &'a StoreSettings,
    /// By ascending use.
    idle: Vec<IdleGroup<'a>>,
}

type Reports = BTreeMap<GroupId, Result<GroupReport, String>>;

/// Returns true if [`plan`] finds no move, whatever the slices are.
pub(super) fn is_settled(settings: &StoreSettings, reports: &Reports) -> bool {
    let has_pin_of = |source: &IdleGroup<'_>, target| {
        let mut pins = settings.pins.iter().filter(|(_, group)| *group == target);
        pins.any(|(prefix, _)| source.report.status.owned.within(&KeySpan::prefix(prefix)).next().is_some())
    };
    !Planner::new(settings, reports, &mut Vec::new()).pairs().any(|(source, target)| {
        has_pin_of(source, target.id)
            || source.is_draining && !source.report.status.owned.is_empty()
            || source.is_fuller_than(target)
            || source.is_busier_than(target)
    })
}

pub(super) fn plan(settings: &StoreSettings, reports: &Reports) -> MovePlan {
    let mut plan = MovePlan::default();
    let (planner, obstacles) = (Planner::new(settings, reports, &mut plan.reasons), &mut plan.obstacles);
    let found = (planner.for_pins(obstacles).or_else(|| planner.for_drains(obstacles)))
        .or_else(|| planner.for_bytes(obstacles))
        .or_else(|| planner.for_writes());
    // Another group may take the keys once it is idle.
    if found.is_some() || !plan.reasons.is_empty() {
        plan.obstacles.clear();
    }
    plan.reasons.extend(plan.obstacles.clone());
    if let Some((next, why)) = found {
        plan.reasons.insert(0, why);
        plan.next = Some(next);
    } else if settings.rules.enforced().0.is_empty() {
        plan.reasons.push("no keys can move: enforce a rule with `kvadmin range allow`".into());
    } else if plan.reasons.is_empty() {
        plan.reasons.push("all pins hold, and the groups use their disks to within 10 points".into());
    }
    if settings.is_paused {
        plan.reasons.push("the planner is paused: `kvadmin range resume` starts it".into());
    }
    plan
}

type Choice = Option<(PlannedMove, String)>;

impl<'a> Planner<'a> {
    /// Adds a reason for each group that cannot begin a move.
    fn new(settings: &'a StoreSettings, reports: &'a Reports, reasons: &mut Vec<String>) -> Self {
        let mut idle = Vec::new();
        for (&id, group) in &settings.groups {
            let why = match reports.get(&id) {
                None | Some(Err(_)) => "does not answer",
                Some(Ok(report)) if !report.status.is_attached => "is not attached",
                Some(Ok(report)) if report.status.moving.is_some() => "takes part in a move",
                Some(Ok(report)) => match report.status.live_bytes {
                    None => "counts its keys",
                    Some(live) => {
                        let capacity = report.status.capacity_bytes.max(1) as f64;
                        idle.push(IdleGroup {
                            id,
                            report,
                            live: live as f64,
                            capacity,
                            is_draining: group.is_draining,
                        });
                        continue;
                    }
                },
            };
            reasons.push(format!("group {id} {why}"));
        }
        idle.sort_by(|a, b| a.used().total_cmp(&b.used()));
        Self { settings, idle }
    }

    /// Returns sources and targets: first the fullest group with the emptiest one.
    fn pairs(&self) -> impl Iterator<Item = (&IdleGroup<'a>, &IdleGroup<'a>)> {
        let pairs =
            self.idle.iter().rev().flat_map(|source| self.idle.iter().map(move |target| (source, target)));
        pairs.filter(|(source, target)| source.id != target.id && !target.is_draining)
    }

    fn pin_of(&self, slice: &KeySlice) -> Option<GroupId> {
        self.settings
            .pins
            .iter()
            .find(|(prefix, _)| slice.span.from.starts_with(prefix))
            .map(|(_, group)| *group)
    }

    fn for_pins(&self, obstacles: &mut Vec<String>) -> Choice {
        let is_pinned_to = |id| self.settings.pins.iter().any(|(_, group)| *group == id);
        self.pairs().filter(|(_, target)| is_pinned_to(target.id)).find_map(|(source, target)| {
            let (id, pin) = (target.id, Some(target.id));
            let first = source.report.slices.iter().find(|slice| self.pin_of(slice) == pin)?;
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
            let gains = [0, target.report.status.free_bytes / 2, u64::MAX];
            Some((
                self.choose(source, target, MoveBudget { gains, ..MoveBudget::ANY })?,
                format!("group {} is draining", source.id),
            ))
        })
    }

    fn for_bytes(&self, obstacles: &mut Vec<String>) -> Choice {
        let uneven = || self.pairs().filter(|(source, target)| source.is_fuller_than(target));
        let uses = |source: &IdleGroup<'_>, target: &IdleGroup<'_>| {
            let (high, low) = (100.0 * source.used(), 100.0 * target.used());
            format!(
                "group {} uses {high:.0} % of its disk, and group {} only {low:.0} %",
                source.id, target.id
            )
        };
        let (source, target) = uneven().next()?;
        let largest = source
            .report
            .slices
            .iter()
            .filter(|slice| self.pin_of(slice).is_none())
            .max_by_key(|slice| slice.bytes);
        obstacles.push(match largest.filter(|slice| slice.bytes > 0) {
            Some(slice) if slice.bytes >= target.space() => {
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
                format!("{}, but its keys are pinned, or outside of enforced rules", uses(source, target))
            }
        });
        uneven().find_map(|(source, target)| {
            let even = source.bytes_until(target, 0.0);
            let gains = [1, even, even.saturating_add(even / 2)];
            Some((
                self.choose(source, target, MoveBudget { gains, ..MoveBudget::ANY })?,
                uses(source, target),
            ))
        })
    }

    fn for_writes(&self) -> Choice {
        self.pairs().filter(|(source, target)| source.is_busier_than(target)).find_map(|(source, target)| {
            let (high, low) = (source.report.lasting_writes, target.report.status.writes_per_second);
            let (emptiest, fullest) = (self.idle.first()?.used(), self.idle.last()?.used());
            let room = (emptiest + USE_DIFFERENCE_MAX - target.used()) * target.capacity;
            let spare = (source.used() + USE_DIFFERENCE_MAX - fullest) * source.capacity;
            let bytes_max = source.bytes_until(target, USE_DIFFERENCE_MAX).min(room.min(spare) as u64) / 2;
            let even = ALL_WRITES.saturating_mul(high - low) / 2 / high;
            let budget = MoveBudget {
                pin: None,
                gain: |slice| slice.write_share,
                gains: [even / 8, even, even],
                bytes_max,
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
        let slices: Vec<&KeySlice> =
            source.report.slices.iter().filter(|slice| self.pin_of(slice) == budget.pin).collect();
        let (status, [least, most, most_of_one]) = (&target.report.status, budget.gains);
        let bytes_end = budget.bytes_max.min(target.space());
        let mut best = None;
        for (at, first) in slices.iter().enumerate() {
            let follows_target =
                status.owned.spans().iter().any(|span| span.to.as_ref() == Some(&first.span.from));
            let (mut bytes, mut gain, mut end) = (0u64, 0u64, Some(&first.span.from));
            for (count, slice) in slices.iter().skip(at).enumerate() {
                (bytes, gain) =
                    (bytes.saturating_add(slice.bytes), gain.saturating_add((budget.gain)(slice)));
                let is_within =
                    if count == 0 { gain <= most_of_one } else { gain <= most && bytes <= MOVE_BYTES };
                if end != Some(&slice.span.from) || bytes >= bytes_end || !is_within {
                    break;
                }
                end = slice.span.to.as_ref();
                let is_beside = follows_target || end.is_some_and(|end| status.owned.contains(end));
                let score = (gain.saturating_mul(if is_beside { 4 } else { 1 }), count);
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
