//! Metrics of the whole store. The leader of the first group has them from the rounds of its planner.

use std::time::Duration;

use kv_api::admin::Problem;
use kv_api::ranges::{GroupId, MovePhase};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::status::StoreReports;
use crate::metrics::Metrics;

/// Age after which figures are dropped, because this node no longer leads. A round with silent groups takes some seconds.
const AGE_MAX: Duration = Duration::from_secs(15);

/// Result of the last round.
#[derive(Default)]
pub(super) struct StoreWatch(Mutex<Option<(Instant, StoreFigures)>>);

#[derive(Clone, Default)]
struct StoreFigures {
    problems: Vec<Problem>,
    /// Those that have answered.
    groups: Vec<GroupFigures>,
}

#[derive(Clone)]
struct GroupFigures {
    id: GroupId,
    live_bytes: Option<u64>,
    usable_bytes: u64,
    free_bytes: u64,
    ranges: u64,
    /// `None` unless it is the source of a move.
    sent_bytes: Option<u64>,
}

impl StoreWatch {
    /// `obstacles`: those of the planner.
    pub(super) fn note(&self, store: &StoreReports, obstacles: Vec<String>) {
        let groups = store.answers().map(|(id, report)| {
            let sending = report.status.moving.as_ref().filter(|moving| moving.phase != MovePhase::Cleaning);
            GroupFigures {
                id,
                live_bytes: report.status.live_bytes,
                usable_bytes: report.usable_bytes(),
                free_bytes: report.status.free_bytes,
                ranges: report.status.owned.spans().len() as u64,
                sent_bytes: sending
                    .filter(|moving| moving.planned.source == id)
                    .map(|moving| moving.sent_bytes),
            }
        });
        let figures = StoreFigures { problems: store.problems(obstacles), groups: groups.collect() };
        *self.0.lock() = Some((Instant::now(), figures));
    }

    fn figures(&self) -> StoreFigures {
        let last = self.0.lock();
        last.as_ref()
            .filter(|(at, _)| at.elapsed() < AGE_MAX)
            .map(|(_, figures)| figures.clone())
            .unwrap_or_default()
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        self.figures().problems
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        let groups = self.figures().groups;
        let mut add = |name, help, value_of: fn(&GroupFigures) -> Option<u64>| {
            let values: Vec<_> =
                groups.iter().filter_map(|group| Some((group.id, value_of(group)?))).collect();
            metrics.by_label(name, help, "gauge", "group", &values);
        };
        add("kvnode_group_live_bytes", "Keys and values of a group, in bytes on one disk.", |group| {
            group.live_bytes
        });
        add("kvnode_group_usable_bytes", "Live bytes with which a group is full.", |group| {
            Some(group.usable_bytes)
        });
        add("kvnode_group_free_bytes", "Bytes that a group can take now.", |group| Some(group.free_bytes));
        add("kvnode_group_ranges", "Ranges of a group.", |group| Some(group.ranges));
        add("kvnode_move_sent_bytes", "Bytes that a group has sent in its running move.", |group| {
            group.sent_bytes
        });
    }
}
