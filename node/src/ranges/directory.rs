//! What the groups have last said about themselves, for the status page. It outlasts their answers: the number of keys matters
//! most when a group is down.

use std::collections::BTreeMap;

use kv_api::overview::GroupOverview;
use kv_api::ranges::GroupId;
use parking_lot::Mutex;

use super::status::StoreReports;

/// Number of keys and URL of the status page, by group.
#[derive(Default)]
pub(super) struct GroupDirectory(Mutex<BTreeMap<GroupId, (Option<u64>, Option<String>)>>);

impl GroupDirectory {
    pub(super) fn note(&self, store: &StoreReports) {
        let mut known = self.0.lock();
        known.retain(|id, _| store.map().settings.groups.contains_key(id));
        for (id, facts) in store.answers().filter_map(|(id, report)| Some((id, report.facts.as_ref()?))) {
            let (keys, page) = known.entry(id).or_default();
            *keys = facts.keys.or(*keys);
            page.clone_from(&facts.page);
        }
    }

    pub(super) fn complete(&self, groups: &mut [GroupOverview]) {
        let known = self.0.lock();
        for group in groups {
            (group.keys, group.page) = known.get(&group.group).cloned().unwrap_or_default();
        }
    }
}
