//! The reports of all groups, and the problems that they show.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::erased::join_all;
use kv_api::ranges::{
    GroupId, KEYS_LOST, MOVE_BEHIND, MapStamp, MappedGroup, MovePhase, MoveStatus, PlannedMove, SpanSet,
    StoreMap, StoreStatus,
};

use super::commands::group_in;
use super::departures::Departures;
use super::links::{GroupLinks, group_call};
use super::planner::{MovePlan, is_settled, plan};
use super::wire::{GroupReport, GroupTerms, ReportDetail};

/// Time in which a group must answer.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(2);
/// Time without progress after which a move counts as stuck, in seconds.
const STUCK_SECONDS: u64 = 30;
/// Share of its usable bytes below which the free space of a group makes an obstacle of the planner a problem.
const SCARCE_SHARE: u64 = 5;

/// Answers of the groups, and their maps merged.
pub(super) struct StoreReports {
    map: StoreMap,
    reports: BTreeMap<GroupId, Result<GroupReport, String>>,
}

impl StoreReports {
    pub(super) fn new(mut map: StoreMap, reports: BTreeMap<GroupId, Result<GroupReport, String>>) -> Self {
        for newer in reports.values().flatten().filter_map(|report| report.map.as_ref()) {
            map.merge(newer);
        }
        Self { map, reports }
    }

    /// Asks all groups of a map.
    pub(super) async fn collect(links: &GroupLinks, map: StoreMap, detail: ReportDetail) -> Self {
        let known = &map.stamp();
        let ask = |(id, group): (GroupId, MappedGroup)| async move {
            (id, report_of(links, &group, known, detail).await.map_err(failure_text))
        };
        let reports = join_all(map.settings.groups.clone().into_iter().map(ask)).await;
        Self::new(map, reports.into_iter().collect())
    }

    pub(super) fn map(&self) -> &StoreMap {
        &self.map
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = (GroupId, &GroupReport)> {
        self.reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?)))
    }

    /// Returns the report of a group that a command needs.
    pub(super) fn of(&self, id: GroupId) -> Result<&GroupReport, KvError> {
        group_in(&self.map, id)?;
        let report =
            self.reports.get(&id).map_or(Err("it is new"), |report| report.as_ref().map_err(String::as_str));
        report.map_err(|why| KvError::failed(format!("group {id} must answer for this, and does not: {why}")))
    }

    /// Keeps a group out of the next plan.
    pub(super) fn leave_out(&mut self, id: GroupId) {
        self.reports.remove(&id);
    }

    pub(super) fn is_settled(&self) -> bool {
        is_settled(&self.map.settings, &self.reports)
    }

    /// Needs [`ReportDetail::Slices`].
    pub(super) fn plan(&self, departures: &Departures) -> MovePlan {
        plan(&self.map.settings, &self.reports, departures)
    }

    /// `group`: that of this node.
    pub(super) fn into_status(mut self, group: GroupId, departures: &Departures) -> StoreStatus {
        let MovePlan { next, reasons, obstacles } = self.plan(departures);
        let problems = self.problems(obstacles);
        for report in self.reports.values_mut().flatten() {
            report.status.problems.retain(|problem| problem.kind != MOVE_BEHIND);
        }
        let groups =
            self.reports.into_iter().map(|(id, report)| (id, report.map(|report| report.status))).collect();
        StoreStatus { group, map: self.map, groups, next_move: next, reasons, problems }
    }

    /// Returns the problems of the store. `obstacles`: those of the planner.
    pub(super) fn problems(&self, obstacles: Vec<String>) -> Vec<Problem> {
        let mut problems: Vec<Problem> =
            self.reports.iter().filter_map(|(id, report)| problem_of_group(*id, report)).collect();
        problems.extend(self.problem_of_owners().into_iter().chain(self.problem_of_settings()));
        if self.answers().any(|(_, report)| report.status.free_bytes <= report.usable_bytes() / SCARCE_SHARE)
        {
            let cannot_move = |why| {
                problem("cannot-move", why, Some("kvadmin range plan")).vouched_as("a range cannot move")
            };
            problems.extend(obstacles.into_iter().map(cannot_move));
        }
        for (id, report) in self.answers() {
            problems
                .extend(report.status.problems.iter().filter(|problem| problem.kind == MOVE_BEHIND).cloned());
            if report.status.is_attached && !report.lost.is_empty() {
                let message = format!("group {id} has lost keys, whose reads fail until they are restored");
                problems.push(problem(KEYS_LOST, message, Some("kvadmin group attach")).vouched());
            }
        }
        problems
    }

    /// Returns the groups that do not answer.
    pub(super) fn failures(&self) -> impl Iterator<Item = GroupId> {
        self.reports.iter().filter(|(_, report)| report.is_err()).map(|(id, _)| *id)
    }

    /// Finds leaders whose settings must be equal, and are not.
    fn problem_of_settings(&self) -> Option<Problem> {
        let terms: Vec<(GroupId, &GroupTerms)> =
            self.answers().map(|(id, report)| (id, &report.terms)).collect();
        let (first, wanted) = terms.first()?;
        let (other, _) = terms.iter().find(|(_, terms)| terms.limits != wanted.limits)?;
        let message = format!(
            "the groups {first} and {other} have different limits, so a write may fail after its key has moved: give all \
             nodes the same limits for keys, values, batches and pages"
        );
        Some(problem("group-settings", message, None).vouched())
    }

    /// Finds keys with no owner or two.
    fn problem_of_owners(&self) -> Option<Problem> {
        let (mut owned, mut on_the_way, mut twice) = (SpanSet::default(), SpanSet::default(), None);
        for id in self.map.settings.groups.keys() {
            let GroupReport { status, .. } = self.of(*id).ok().filter(|report| {
                // A move between two reports shows as a claim that is newer than the report of its group.
                let is_outdated =
                    self.map.claims.get(id).is_some_and(|claim| claim.number > report.claim_number);
                report.status.is_attached && !(is_outdated && report.status.moving.is_some())
            })?;
            twice = twice.or_else(|| status.owned.spans().iter().find_map(|span| owned.within(span).next()));
            owned = owned.with(&status.owned);
            on_the_way =
                on_the_way.with(&status.moving.iter().map(|moving| moving.planned.span.clone()).collect());
        }
        let missing = owned.with(&on_the_way).complement();
        let (kind, what, span) = match twice {
            Some(span) => ("two-owners", "two groups own", span.to_string()),
            None => ("no-owner", "no group owns", missing.spans().first()?.to_string()),
        };
        let message = |keys: &str| format!("{what} {keys}: a group runs with an old copy of its data");
        Some(problem(kind, message(&span), Some("kvadmin group attach")).vouched_as(&message("some keys")))
    }
}

/// Asks a group for its state.
pub(super) async fn report_of(
    links: &GroupLinks,
    group: &MappedGroup,
    known: &MapStamp,
    detail: ReportDetail,
) -> Result<GroupReport, KvError> {
    links.call(group, REPORT_TIME, group_call!(survey(known, detail))).await
}

/// Returns the reason why a call to a group has failed.
fn failure_text(error: KvError) -> String {
    if let KvError::Unavailable(why) = error { why.into() } else { error.to_string() }
}

pub(super) fn problem(kind: &str, message: String, command: Option<&str>) -> Problem {
    Problem::new(None, kind, message).with_command(command.map(Into::into))
}

pub(super) fn move_behind(source: GroupId) -> Problem {
    let message = format!(
        "clients write to a range faster than it leaves group {source}, and are throttled: raise `kvadmin range limit`, or \
         run `kvadmin range abort`"
    );
    problem(MOVE_BEHIND, message, None).vouched()
}

fn problem_of_group(id: GroupId, report: &Result<GroupReport, String>) -> Option<Problem> {
    let status = match report {
        Ok(report) if report.is_emptied() => {
            let message = format!(
                "group {id} has started without its data, and serves no keys: mount the right disks, or restore it from \
                 a backup"
            );
            return Some(problem("group-detached", message, None).vouched());
        }
        Ok(report) => &report.status,
        Err(why) => {
            let what = format!("group {id} does not answer");
            return Some(problem("group-down", format!("{what}: {why}"), None).vouched_as(&what));
        }
    };
    if !status.is_attached {
        let message = format!("group {id} is a restored copy, and serves no keys yet");
        return Some(problem("group-detached", message, Some("kvadmin group attach")).vouched());
    }
    let MoveStatus { planned: PlannedMove { span, source, target }, phase, idle_seconds, .. } =
        status.moving.as_ref()?;
    // Only the source knows whether the next page waits for the rate limit.
    (*idle_seconds >= STUCK_SECONDS && *phase != MovePhase::Incoming).then(|| {
        let message = |keys: &str| {
            format!(
                "the move of {keys} from group {source} to group {target} has been {phase} without progress for \
                 {idle_seconds} s"
            )
        };
        problem("move-stuck", message(&span.to_string()), None).vouched_as(&message("a range"))
    })
}
