//! Last known facts about each group, for the status page. They outlast its answers: the number of keys matters most when a
//! group is down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::erased::join_all;
use kv_api::overview::GroupOverview;
use kv_api::ranges::{GroupId, MappedGroup};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::group::OwnGroup;
use super::links::{GroupLinks, group_call};
use super::status::REPORT_TIME;
use super::wire::DirectoryEntry;

/// Time between two questions of a leader while no page is open.
const PAUSE: Duration = Duration::from_secs(60);

/// One entry for each group of the store.
pub(super) struct GroupDirectory {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
    entries: Mutex<BTreeMap<GroupId, DirectoryEntry>>,
}

impl GroupDirectory {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links, entries: Mutex::default() }
    }

    /// Adds the entries to these groups. Does not wait for those that have just been silent.
    pub(super) async fn complete(&self, groups: &mut [GroupOverview]) {
        let answering = groups.iter().filter(|group| group.ranges.is_some()).map(|group| group.group);
        self.renew(answering.collect()).await;
        let entries = self.entries.lock();
        for group in groups {
            let Some(entry) = entries.get(&group.group) else { continue };
            group.keys = entry.keys;
            group.page.clone_from(&entry.page);
        }
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        loop {
            sleep(PAUSE).await;
            let ids = self.group.next_turn().await.record().map.settings.groups.keys().copied().collect();
            self.renew(ids).await;
        }
    }

    async fn renew(&self, ids: Vec<GroupId>) {
        let groups =
            self.group.state().map(|state| state.record().map.settings.groups.clone()).unwrap_or_default();
        self.entries.lock().retain(|id, _| groups.contains_key(id));
        let asked = groups.into_iter().filter(|(id, _)| ids.contains(id));
        join_all(Vec::from_iter(asked.map(|(id, group)| self.ask(id, group)))).await;
    }

    async fn ask(&self, id: GroupId, group: MappedGroup) {
        let call = group_call!(directory_entry());
        let Ok(DirectoryEntry { keys, page }) = self.links.call(&group, REPORT_TIME, call).await else {
            return;
        };
        let mut entries = self.entries.lock();
        let entry = entries.entry(id).or_default();
        *entry = DirectoryEntry { keys: keys.or(entry.keys), page };
    }
}
