//! The reports of all groups, and the problems that they show.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::ranges::{
    GroupId, MOVE_BEHIND, MappedGroup, MovePhase, MoveStatus, PlannedMove, SpanSet, StoreMap, StoreStatus,
};

use super::commands::group_in;
use super::links::{GroupLinks, group_call};
use super::planner::{MovePlan, is_settled, plan};
use super::wire::{GroupReport, ReportDetail};

/// Time in which a group must answer.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(2);
/// Time without progress after which a move counts as stuck, in seconds.
const STUCK_SECONDS: u64 = 30;
/// Share of its disk below which the free space of a group makes an obstacle of the planner a problem.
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
            let report = links.call(&group, REPORT_TIME, group_call!(report(known, detail))).await;
            (
                id,
                report.map_err(
                    |error| if let KvError::Unavailable(why) = error { why } else { error.to_string() },
                ),
            )
        };
        let reports = futures::future::join_all(map.settings.groups.clone().into_iter().map(ask)).await;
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
        report.map_err(|why| KvError::Failed(format!("group {id} must answer for this, and does not: {why}")))
    }

    /// Keeps a group out of the next plan.
    pub(super) fn leave_out(&mut self, id: GroupId) {
        self.reports.remove(&id);
    }

    pub(super) fn is_settled(&self) -> bool {
        is_settled(&self.map.settings, &self.reports)
    }

    /// Needs [`ReportDetail::Slices`].
    pub(super) fn plan(&self) -> MovePlan {
        plan(&self.map.settings, &self.reports)
    }

    /// `group`: that of this node.
    pub(super) fn into_status(mut self, group: GroupId) -> StoreStatus {
        let MovePlan { next, reasons, obstacles } = self.plan();
        let mut problems: Vec<Problem> =
            self.reports.iter().filter_map(|(id, report)| problem_of_group(*id, report)).collect();
        problems.extend(self.problem_of_owners());
        if self
            .answers()
            .any(|(_, report)| report.status.free_bytes < report.status.capacity_bytes / SCARCE_SHARE)
        {
            problems.extend(
                obstacles.into_iter().map(|why| problem("cannot-move", why, Some("kvadmin range plan"))),
            );
        }
        for report in self.reports.values_mut().flatten() {
            problems.extend(report.status.problems.extract_if(.., |problem| problem.kind == MOVE_BEHIND));
        }
        let groups =
            self.reports.into_iter().map(|(id, report)| (id, report.map(|report| report.status))).collect();
        StoreStatus { group, map: self.map, groups, next_move: next, reasons, problems }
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
        let (kind, what) = match twice {
            Some(span) => ("two-owners", format!("two groups own {span}")),
            None => ("no-owner", format!("no group owns {}", missing.spans().first()?)),
        };
        Some(problem(
            kind,
            format!("{what}: a group runs with an old copy of its data"),
            Some("kvadmin group attach"),
        ))
    }
}

pub(super) fn problem(kind: &str, message: String, command: Option<&str>) -> Problem {
    Problem { node: None, kind: kind.into(), message, command: command.map(Into::into) }
}

pub(super) fn move_behind(source: GroupId) -> Problem {
    let message = format!(
        "clients write to a range faster than it leaves group {source}, and are throttled: raise `kvadmin range limit`, or \
         run `kvadmin range abort`"
    );
    problem(MOVE_BEHIND, message, None)
}

fn problem_of_group(id: GroupId, report: &Result<GroupReport, String>) -> Option<Problem> {
    let status = match report {
        Ok(report) => &report.status,
        Err(why) => return Some(problem("group-down", format!("group {id} does not answer: {why}"), None)),
    };
    if !status.is_attached {
        let message = format!("group {id} is a restored copy, and serves no keys yet");
        return Some(problem("group-detached", message, Some("kvadmin group attach")));
    }
    let MoveStatus { planned: PlannedMove { span, source, target }, phase, idle_seconds, .. } =
        status.moving.as_ref()?;
    // Only the source knows whether the next page waits for the rate limit.
    (*idle_seconds >= STUCK_SECONDS && *phase != MovePhase::Incoming).then(|| {
        let what = format!("the move of {span} from group {source} to group {target}");
        problem("move-stuck", format!("{what} has been {phase} without progress for {idle_seconds} s"), None)
    })
}
