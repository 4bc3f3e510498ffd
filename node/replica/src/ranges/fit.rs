//! Refuses a drain or a pin whose keys do not fit into the groups that would get them.

use kv_api::KvError;
use kv_api::erased::join_all;
use kv_api::ranges::{GroupId, KeySpan};

use super::commands::{group_in, require};
use super::links::{GroupLinks, group_call};
use super::status::{REPORT_TIME, StoreReports};

/// One check at the leader of the first group. A group that does not answer counts in favour of the command: the planner checks
/// each move again.
pub(super) struct FitCheck<'a> {
    links: &'a GroupLinks,
    store: &'a StoreReports,
}

impl<'a> FitCheck<'a> {
    pub(super) fn new(links: &'a GroupLinks, store: &'a StoreReports) -> Self {
        Self { links, store }
    }

    pub(super) async fn drain(&self, id: GroupId) -> Result<(), KvError> {
        let groups = &self.store.map().settings.groups;
        let leaves =
            |other: GroupId| other == id || groups.get(&other).is_some_and(|group| group.is_draining);
        let spaces = groups.keys().filter(|other| !leaves(**other)).map(|other| self.space_of(*other));
        let (space, bytes) =
            (spaces.fold(0, u64::saturating_add), self.bytes_in(&KeySpan::default(), leaves).await);
        require!(
            bytes <= space,
            "the drain of group {id} would move {} MiB, and the other groups have space for {} MiB: add a group, or \
             delete keys first",
            bytes.div_ceil(1 << 20),
            space >> 20
        );
        Ok(())
    }

    pub(super) async fn pin(&self, prefix: &[u8], id: GroupId) -> Result<(), KvError> {
        let span = KeySpan::prefix(prefix);
        let space = self.space_of(id);
        let bytes = self.bytes_in(&span, |other| other != id).await;
        require!(
            bytes <= space,
            "group {id} has space for {} MiB, and {span} would bring {} MiB: pin fewer keys, or choose another group",
            space >> 20,
            bytes.div_ceil(1 << 20)
        );
        Ok(())
    }

    fn space_of(&self, id: GroupId) -> u64 {
        self.store.of(id).map_or(u64::MAX, |report| report.space_for_moves())
    }

    /// Returns the bytes of an interval in the chosen groups.
    async fn bytes_in(&self, span: &KeySpan, is_chosen: impl Fn(GroupId) -> bool) -> u64 {
        let weigh = |id| async move {
            self.links.call(group_in(self.store.map(), id)?, REPORT_TIME, group_call!(weigh(span))).await
        };
        let has_keys = |id: &GroupId| {
            self.store.of(*id).is_ok_and(|report| report.status.owned.within(span).next().is_some())
        };
        let ids =
            self.store.map().settings.groups.keys().copied().filter(|id| is_chosen(*id) && has_keys(id));
        join_all(Vec::from_iter(ids.map(weigh))).await.into_iter().flatten().sum()
    }
}
