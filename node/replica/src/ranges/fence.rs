//! Stops a group that returns after `group attach` has replaced it, or given it up. Clients with an old map would still write
//! to it, and no other group calls it any more. So it must ask them.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kv_api::ranges::{FIRST_GROUP, GroupId};
use tokio::time::sleep;

use super::emptied::recall;
use super::group::OwnGroup;
use super::links::{GroupLinks, group_call};
use super::record::GroupRecord;

/// Time for an answer. A node that starts while the other groups are down serves its keys so much later.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Standstill that counts as an absence. `group attach` waits longer for an answer of the original.
const ABSENCE_MIN: Duration = Duration::from_millis(1_600);
/// Pause between two questions of a leader.
const PAUSE: Duration = Duration::from_secs(2);

/// Job that compares the own identity with the maps of other groups.
pub(super) struct GroupFence {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
}

impl GroupFence {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links }
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        // The record may be in the part of the log that is applied after the start. Only a stop is an error.
        let _ = self.group.raft().wait_recovered().await;
        futures::join!(self.ask_after_absences(), self.ask_in_turn());
    }

    /// Asks all groups after the start of the node, and after it has stood still. Requests wait meanwhile.
    async fn ask_after_absences(&self) {
        loop {
            if let Some(state) = &self.group.state()
                && !self.group.is_awake()
                && self.group.check_attached(state).is_ok()
            {
                self.ask(state.record(), |_| true).await;
            }
            self.group.stay_awake(ABSENCE_MIN);
            sleep(ABSENCE_MIN / 3).await;
        }
    }

    /// While this node leads, asks the first group and one more. The group may have been cut off.
    async fn ask_in_turn(&self) {
        for turn in 0..usize::MAX {
            sleep(PAUSE).await;
            let Some(state) = self.group.state().filter(|_| self.group.raft().is_leader()) else { continue };
            let record = state.record();
            let mut others = record.map.settings.groups.keys().filter(|id| **id != record.group);
            let next = others.nth(turn % others.clone().count().max(1)).copied();
            if self.group.is_original(&state) && !record.is_replaced_in(&record.map) {
                self.ask(record, |id| id == FIRST_GROUP || Some(id) == next).await;
            }
        }
    }

    async fn ask(&self, record: &GroupRecord, is_asked: impl Fn(GroupId) -> bool) {
        let (settings, version) = (&record.map.settings, record.map.settings.version);
        let mut answers = FuturesUnordered::new();
        for (id, other) in &settings.groups {
            if *id != record.group && is_asked(*id) {
                let asking = self.links.call(other, ANSWER_TIME, group_call!(newer_map(version)));
                answers.push(async move { (*id, asking.await) });
            }
        }
        while let Some((id, answer)) = answers.next().await {
            match answer {
                Ok(Some(map)) if record.is_replaced_in(&map) => {
                    self.group.note_replacement(map.settings.version);
                    let Ok(Some(state)) = self.group.newest().await else { return };
                    let mut record = state.record().clone();
                    record.map.merge(&map);
                    // After a failure, the next turn repeats this.
                    let _ = self.group.replace(Some(&state), &record, Vec::new()).await;
                    return;
                }
                // It has the newest settings.
                Ok(_) if id == FIRST_GROUP => return,
                // The first group does this for all others.
                Err(_) if id == FIRST_GROUP && self.group.is_awake() => {
                    recall(&self.links, &record.map, id).await;
                }
                _ => {}
            }
        }
    }
}
