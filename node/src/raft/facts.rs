//! What a node does with the facts of the other members: it switches on features that all of them support, and reports
//! members whose logs differ.
//!
//! Each node asks all members once per second. A member of commit 9768bfed does not know the call, and counts as a
//! member without any feature.
//!
//! The logs are compared by their running checksums ([`kv_lsm::Store::log_checksums`]). Two members that have applied
//! different entries have different data from there on, although Raft sees equal terms and indexes: for example after all
//! nodes were restored from copies that were made at different times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::members::MemberChange;
use kv_vlog::{Compression, Op, OpValue, StoredValue};
use tokio::time::{sleep, timeout};

use super::features::{Facts, Feature, Figures, LOG_CHECKSUM, Told};
use super::node::RaftNode;
use super::peer::CallError;
use super::restored::DIFFERS;
use crate::identity::{BootstrapPhase, Stage};

/// Time in which a member must answer.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);
/// Time until a member that does not know the call is asked again. The member counts each such call as a malformed
/// request.
const OLD_VERSION_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two rounds of [`RaftNode::watch_features`].
const INTERVAL: Duration = Duration::from_secs(1);

impl RaftNode {
    /// Returns the facts about this node.
    pub(super) fn facts(&self) -> Facts {
        Facts {
            version: env!("CARGO_PKG_VERSION").into(),
            features: self.features().supported_names(),
            checksums: self.store().log_checksums(),
            gc_paused: self.store().gc_is_paused(),
            figures: self.figures.lock().clone().map(Box::new),
        }
    }

    /// Sets the figures that this node tells the other members.
    pub(crate) fn set_figures(&self, figures: Figures) {
        *self.figures.lock() = Some(figures);
    }

    /// Returns the last facts of each member; `None` if it has not answered.
    pub(super) fn last_facts(&self) -> BTreeMap<u64, Option<Facts>> {
        let mut told = self.features().told();
        let facts = |(id, _)| match told.remove(&id) {
            _ if id == self.id() => (id, Some(self.facts())),
            Some(Told::Facts(facts)) => (id, Some(facts)),
            _ => (id, None),
        };
        self.addresses().into_iter().map(facts).collect()
    }

    /// Returns the last figures of each member.
    pub(crate) fn figures(&self) -> BTreeMap<u64, Option<Figures>> {
        self.last_facts()
            .into_iter()
            .map(|(id, facts)| (id, facts.and_then(|facts| Some(*facts.figures?))))
            .collect()
    }

    /// Asks all members for their facts, in parallel, and remembers the answers.
    pub(super) async fn ask_for_facts(&self) {
        let known = self.features().told();
        let ask = |id: u64| {
            let last = known.get(&id).cloned();
            async move {
                let told = match last {
                    Some(Told::Nothing(asked)) if asked.elapsed() < OLD_VERSION_INTERVAL => {
                        Told::Nothing(asked)
                    }
                    _ if id == self.id() => Told::Facts(self.facts()),
                    _ => self.ask_member_for_facts(id).await,
                };
                (id, told)
            }
        };
        let asked = self.addresses().into_iter().map(|(id, _)| ask(id));
        self.features().set_told(futures::future::join_all(asked).await.into_iter().collect());
    }

    async fn ask_member_for_facts(&self, id: u64) -> Told {
        let connection = self.control_connection(id);
        let asked = connection
            .call(ANSWER_DEADLINE, |peer, context, from| async move { peer.facts(context, from).await });
        // The deadline of the call begins only after dialling.
        let late = |_| Err(CallError::Unreachable("no answer in time".into()));
        Told::of(timeout(ANSWER_DEADLINE, asked).await.unwrap_or_else(late))
    }

    /// Asks the node at `address`, which need not be a member, for its facts.
    pub(super) async fn ask_stranger_for_facts(&self, id: u64, address: &str) -> Told {
        let connection = self.separate_connection(id);
        let asked = connection.call_at(address, ANSWER_DEADLINE, |peer, context, from| async move {
            peer.facts(context, from).await
        });
        let late = |_| Err(CallError::Unreachable("no answer in time".into()));
        Told::of(timeout(ANSWER_DEADLINE, asked).await.unwrap_or_else(late))
    }

    /// Returns true if the feature is on: all members support it, and entries of the log may use it.
    #[must_use]
    pub fn has_feature(&self, feature: Feature) -> bool {
        self.features().is_on(feature)
    }

    /// Switches a feature on, if this node leads and all members support it. Does nothing if it is on.
    ///
    /// # Errors
    /// [`KvError::Failed`], which names the members that do not support it; or those of a write.
    pub async fn switch_on(&self, feature: Feature) -> Result<(), KvError> {
        if self.has_feature(feature) {
            return Ok(());
        }
        self.check_members_have(feature).map_err(KvError::Failed)?;
        tracing::info!("all members support {}: it is switched on", feature.title);
        self.write_key(feature).await?;
        self.features().update(self.store(), self.system_changes()).await.map_err(KvError::Failed)
    }

    /// Switches a feature on for a request that needs it, unless it is on. The inner error says why it stays off.
    ///
    /// # Errors
    /// Another node leads, or this one is not ready. The request had no effect.
    pub(crate) async fn require(&self, feature: Feature) -> Result<Result<(), String>, KvError> {
        if self.has_feature(feature) {
            return Ok(Ok(()));
        }
        // In a box, because it is rare, and each write would copy its state.
        let switching: futures::future::BoxFuture<'_, _> = Box::pin(async {
            let _one_at_a_time = self.features().switching().lock().await;
            self.update_facts_for(feature).await?;
            self.switch_on(feature).await
        });
        match switching.await {
            Ok(()) => Ok(Ok(())),
            Err(KvError::Failed(why)) => Ok(Err(why)),
            Err(KvError::Unknown(why)) => Err(KvError::Unavailable(why)),
            Err(other) => Err(other),
        }
    }

    /// Returns what [`RaftNode::require`] would, but changes nothing.
    pub(crate) async fn can_switch_on(&self, feature: Feature) -> Result<Result<(), String>, KvError> {
        self.update_facts_for(feature).await?;
        Ok(if self.has_feature(feature) { Ok(()) } else { self.check_members_have(feature) })
    }

    async fn update_facts_for(&self, feature: Feature) -> Result<(), KvError> {
        // An earlier leader may have switched it on.
        self.log_time().await?;
        self.features().update(self.store(), self.system_changes()).await.map_err(KvError::Unavailable)?;
        let is_open = self.stage(&self.admission().membership()) == Stage::Bootstrapped(BootstrapPhase::Open);
        // Before the first write, the members may have started only after the last question.
        if !self.has_feature(feature) && (!is_open || self.features().told().is_empty()) {
            self.ask_for_facts().await;
        }
        Ok(())
    }

    fn check_members_have(&self, feature: Feature) -> Result<(), String> {
        let reasons: Vec<String> = self.waits_for(feature).into_iter().map(|(_, why)| why).collect();
        match reasons.is_empty() {
            true => Ok(()),
            false => Err(format!("{} is not available yet: {}", feature.title, reasons.join("; "))),
        }
    }

    async fn write_key(&self, feature: Feature) -> Result<(), KvError> {
        self.disk.check_put()?;
        let key = feature.key();
        let value = OpValue::Full(StoredValue::new(&key, Bytes::new(), &Compression::default()));
        self.write(vec![Op::Put { key, value }]).await.map(drop)
    }

    /// Returns the members that have not named the feature, each with the reason.
    fn waits_for(&self, feature: Feature) -> Vec<(u64, String)> {
        let told = self.features().told();
        let reason = |(id, addr): (u64, String)| {
            let why = match told.get(&id) {
                Some(told) if told.has(feature.name) => return None,
                Some(Told::Facts(_) | Told::Nothing(_)) => "runs an older version of kvnode",
                Some(Told::NoAnswer(_)) => "does not answer",
                None => "has not been asked yet",
            };
            Some((id, format!("node {id} at {addr} {why}")))
        };
        self.addresses().into_iter().filter_map(reason).collect()
    }

    /// Asks the members for their facts, and switches features on. Runs until aborted.
    pub(super) async fn watch_features(self) {
        loop {
            if let Err(why) = self.features().update(self.store(), self.system_changes()).await {
                tracing::debug!(why, "cannot read which features are on");
            }
            self.ask_for_facts().await;
            self.compare_logs();
            self.switch_on_all().await;
            sleep(INTERVAL).await;
        }
    }

    /// As leader of several members, switches on each feature that all of them support. In a cluster of one node, a
    /// feature is switched on when it is needed, so that a new version leaves the directory as it is until then.
    async fn switch_on_all(&self) {
        let is_open = self.stage(&self.admission().membership()) == Stage::Bootstrapped(BootstrapPhase::Open);
        if self.leading_term().is_none() || !is_open || self.addresses().len() == 1 {
            return;
        }
        let waiting: Vec<Feature> = self.features().waiting().collect();
        for feature in waiting {
            if let Err(why) = self.switch_on(feature).await {
                tracing::debug!(%why, "a feature is not on yet");
            }
        }
        // After a restore, the feature is on, but the checksum is unknown. The same key begins it again.
        if self.has_feature(LOG_CHECKSUM) && self.store().log_checksum().is_none() {
            tracing::info!("the checksum of the log begins again");
            if let Err(why) = self.write_key(LOG_CHECKSUM).await {
                tracing::debug!(%why, "the checksum of the log has not begun");
            }
        }
    }

    /// Returns an error if the change would add a node that answers, and lacks a feature that is on.
    pub(super) async fn check_features_of_new_member(&self, change: &MemberChange) -> Result<(), KvError> {
        let (id, addr) = match change {
            MemberChange::Add { id, addr, .. } | MemberChange::Replace { new: id, addr, .. } => (*id, addr),
            _ => return Ok(()),
        };
        if !self.features().is_any_on() {
            return Ok(());
        }
        match self.ask_stranger_for_facts(id, addr).await {
            // The node may not run yet. It gets no vote until it has named all features.
            Told::NoAnswer(_) => Ok(()),
            told => match self.features().missing_in(Some(&told)) {
                Some(missing) => Err(KvError::Invalid(format!(
                    "node {id} at {addr} runs an older version of kvnode, without the feature `{missing}` that this \
                     cluster uses: install the version of the other nodes there"
                ))),
                None => Ok(()),
            },
        }
    }

    /// Returns the reason why a member stays without a vote, if it lacks a feature that is on.
    pub(super) fn why_features_are_missing(&self, id: u64) -> Option<String> {
        let told = self.features().told();
        let Some(told @ (Told::Facts(_) | Told::Nothing(_))) = told.get(&id) else { return None };
        let missing = self.features().missing_in(Some(told))?;
        Some(format!(
            "it runs an older version of kvnode, without the feature `{missing}` that this cluster uses; install the \
             version of the other nodes there"
        ))
    }

    /// Returns messages for operators that are no problems: the members whose value GC is paused, and
    /// those for which features wait.
    #[must_use]
    pub fn notices(&self) -> Vec<Problem> {
        let mut notices = self.paused_gc();
        notices.extend(self.waiting_features());
        notices.truncate(super::peer::StatusReport::PROBLEMS_MAX);
        notices
    }

    /// Returns the members whose value GC is paused.
    pub(super) fn paused_gc(&self) -> Vec<Problem> {
        let own = (self.id(), self.store().gc_is_paused());
        let told = self.features().told().into_iter();
        let others = told.map(|(id, told)| (id, matches!(told, Told::Facts(Facts { gc_paused: true, .. }))));
        let paused = others.filter(|(id, _)| *id != own.0).chain([own]).filter(|(_, is_paused)| *is_paused);
        let addresses: BTreeMap<u64, String> = self.addresses().into_iter().collect();
        let notice = |(id, _)| Problem {
            node: Some(id),
            kind: "gc-paused".into(),
            message: format!("value GC of node {id} is paused, so overwritten values keep their disk space"),
            command: Some(super::members::command("vlog gc resume", addresses.get(&id).cloned().into_iter())),
        };
        paused.map(notice).collect()
    }

    /// Returns the features that are not switched on yet, and the members for which they wait.
    fn waiting_features(&self) -> Vec<Problem> {
        let (members, told) = (self.addresses(), self.features().told());
        // Directly after the start, this node has not asked all members yet.
        if members.len() == 1 || members.iter().any(|(id, _)| !told.contains_key(id)) {
            return Vec::new();
        }
        let notice = |feature: Feature, (id, why): (u64, String)| Problem {
            node: Some(id),
            kind: "feature".into(),
            message: format!("{} begins once all nodes support it, and {why}", feature.title),
            command: None,
        };
        let features = self.features().waiting();
        let waits = |feature| self.waits_for(feature).into_iter().map(move |member| notice(feature, member));
        features.flat_map(waits).collect()
    }
}

/// Result of a comparison in which the members differ.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    /// Log entry after which the checksums differ.
    index: u64,
    /// Members that differ from the majority; all compared members if there is no majority.
    differing: BTreeSet<u64>,
    /// Members that form the majority.
    majority: BTreeSet<u64>,
}

/// Compares the checksums of several nodes. Each list has the indexes of entries with the checksum after them. Only
/// equal indexes are compared, and a missing checksum is no difference.
///
/// Of several differences, returns that of most nodes, and of these the newest.
fn compare_checksums(nodes: &BTreeMap<u64, Vec<(u64, u64)>>) -> Option<Difference> {
    let mut by_index: BTreeMap<u64, BTreeMap<u64, BTreeSet<u64>>> = BTreeMap::new();
    for (node, checksums) in nodes {
        for (index, checksum) in checksums {
            by_index.entry(*index).or_default().entry(*checksum).or_default().insert(*node);
        }
    }
    let differing = by_index.into_iter().filter(|(_, groups)| groups.len() > 1);
    let compared = |groups: &BTreeMap<u64, BTreeSet<u64>>| groups.values().map(BTreeSet::len).sum::<usize>();
    let (index, groups) = differing.max_by_key(|(index, groups)| (compared(groups), *index))?;
    let all: BTreeSet<u64> = groups.values().flatten().copied().collect();
    let majority = groups.into_values().find(|group| 2 * group.len() > all.len()).unwrap_or_default();
    Some(Difference { index, differing: all.difference(&majority).copied().collect(), majority })
}

/// Joins numbers to a text such as `1, 2 and 3`.
fn enumerated(nodes: &BTreeSet<u64>) -> String {
    let mut names: Vec<String> = nodes.iter().map(u64::to_string).collect();
    match (names.pop(), names.is_empty()) {
        (Some(last), false) => format!("{} and {last}", names.join(", ")),
        (last, _) => last.unwrap_or_default(),
    }
}

impl RaftNode {
    /// Compares the logs of all members by their last facts, and reports those that differ.
    pub(super) fn compare_logs(&self) {
        let checksums = self.features().told().into_iter().filter_map(|(id, told)| match told {
            Told::Facts(facts) => Some((id, facts.checksums)),
            Told::Nothing(_) | Told::NoAnswer(_) => None,
        });
        let difference = compare_checksums(&checksums.collect());
        let problems = difference.map(|difference| self.difference_problems(&difference)).unwrap_or_default();
        self.set_problems("checksums", problems);
    }

    fn difference_problems(&self, difference: &Difference) -> Vec<Problem> {
        let Difference { index, differing, majority } = difference;
        let problem = |id: &u64| {
            let has_majority = !majority.is_empty();
            let message = if has_majority {
                format!(
                    "node {id} has other data than nodes {}: the checksums of their logs differ at entry {index}. Make a \
                     backup of node {id} if you may need its data",
                    enumerated(majority)
                )
            } else {
                format!(
                    "nodes {} have different data: the checksums of their logs differ at entry {index}. Keep copies of \
                     their data directories, and decide which node has the right data. Then empty the directories of \
                     the others, and replace these nodes: see docs/runbook.md",
                    enumerated(differing)
                )
            };
            let command = has_majority.then(|| self.rebuild_command(*id));
            Problem { node: Some(*id), kind: DIFFERS.into(), message, command }
        };
        differing.iter().map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares nodes 1, 2, ... with these checksums. Returns the index, and the nodes that differ.
    fn differing(nodes: &[&[(u64, u64)]]) -> Option<(u64, Vec<u64>)> {
        let nodes = (1..).zip(nodes.iter().map(|checksums| checksums.to_vec())).collect();
        compare_checksums(&nodes).map(|found| (found.index, found.differing.into_iter().collect()))
    }

    #[test]
    fn node_that_differs_from_a_majority_is_named() {
        let (right, wrong) = ([(1024, 5), (2048, 6)], [(1024, 5), (2048, 7)]);
        assert_eq!(differing(&[&right, &right, &right]), None);
        assert_eq!(differing(&[&right, &wrong, &right]), Some((2048, vec![2])));
        assert_eq!(differing(&[&right, &wrong]), Some((2048, vec![1, 2])));
        assert_eq!(differing(&[&right, &wrong, &[(2048, 8)]]), Some((2048, vec![1, 2, 3])));
        assert_eq!(differing(&[&right, &wrong, &right, &wrong, &right]), Some((2048, vec![2, 4])));
    }

    /// Catches: a node that is reported because it lags behind, has just started, or was restored.
    #[test]
    fn only_equal_entries_are_compared() {
        assert_eq!(differing(&[&[(1024, 5)], &[(2048, 6)], &[]]), None);
        assert_eq!(differing(&[]), None);
        // Node 3 is behind, so only at the older entry is there a majority.
        let (right, wrong) = ([(1024, 5), (2048, 6)], [(1024, 4), (2048, 7)]);
        assert_eq!(differing(&[&right, &wrong, &[(1024, 5)]]), Some((1024, vec![2])));
    }

    #[test]
    fn nodes_are_listed_as_in_a_sentence() {
        let listed = |nodes: &[u64]| enumerated(&nodes.iter().copied().collect());
        assert_eq!([listed(&[]), listed(&[3]), listed(&[1, 2])], ["", "3", "1 and 2"]);
        assert_eq!(listed(&[4, 1, 2]), "1, 2 and 4");
    }
}
