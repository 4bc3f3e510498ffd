//! Polls the facts of the other members once per second, and reports members whose logs differ.
//!
//! The logs are compared by their running checksums ([`kv_lsm::Store::log_checksums`]). Two members that have applied
//! different entries have different data from there on, although Raft sees equal terms and indexes. This can happen after all
//! nodes were restored from copies that were made at different times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::Problem;
use kv_api::erased::join_all;
use kv_api::members::MemberRole;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::state::{command, rebuild_command};
use crate::raft::peer::peer_call;
use crate::raft::transfer::progress::TransferFigures;
use crate::raft::{Core, DIFFERS, problem_of};
use crate::value_disks::{self, DISK_RETIRING};

/// Time in which a member must answer.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);
/// Time between two rounds of [`MemberFacts::run`].
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum memory for the texts and lists in the facts of a member, in bytes. They usually have a few KiB.
const FACTS_BYTES_MAX: usize = 64 << 10;

/// Facts about a node. Missing fields have their defaults, and unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Version of the program.
    pub(crate) version: String,
    /// [Cluster version](crate::raft::ClusterVersion) of the program.
    pub(crate) cluster_version: u32,
    /// Running checksums of the log: indexes of entries, each with the checksum after the entry
    /// ([`kv_lsm::Store::log_checksums`]).
    pub(crate) checksums: Vec<(u64, u64)>,
    /// True while value GC is paused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) gc_paused: bool,
    /// True while the node is behind.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_behind: bool,
    /// Progress of the members to which the node sends a transfer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) transfers: BTreeMap<u64, TransferFigures>,
    /// Paths of the value disks that the node is emptying, with their progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retiring: Option<String>,
    /// Figures for the status page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) figures: Option<Box<Figures>>,
}

/// Figures of a node for the status pages of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    /// Start of the node, in ms since 1970.
    pub started_ms: u64,
    pub disk_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    /// URL of its status page.
    pub page: Option<String>,
    /// Load since its start.
    pub load: LoadCounts,
}

/// Work for clients during some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LoadCounts {
    /// Length of this time.
    pub ms: u64,
    pub reads: u64,
    pub writes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Buckets of a [`Histogram`](kv_vfs::Histogram) of the durations of requests.
    pub read_micros: [u64; 32],
    pub write_micros: [u64; 32],
}

impl LoadCounts {
    /// Returns the increase since earlier counts.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let increase = |mut now: [u64; 32], before: [u64; 32]| {
            now.iter_mut().zip(before).for_each(|(now, before)| *now = now.saturating_sub(before));
            now
        };
        Self {
            ms: self.ms.saturating_sub(earlier.ms),
            reads: self.reads.saturating_sub(earlier.reads),
            writes: self.writes.saturating_sub(earlier.writes),
            received_bytes: self.received_bytes.saturating_sub(earlier.received_bytes),
            sent_bytes: self.sent_bytes.saturating_sub(earlier.sent_bytes),
            read_micros: increase(self.read_micros, earlier.read_micros),
            write_micros: increase(self.write_micros, earlier.write_micros),
        }
    }
}

impl Facts {
    /// Returns true if the texts and lists are short enough to be kept.
    fn is_within_limit(&self) -> bool {
        let page = self.figures.as_ref().and_then(|figures| figures.page.as_ref());
        let texts = [Some(&self.version), self.retiring.as_ref(), page].into_iter().flatten();
        let list_bytes = size_of_val(self.checksums.as_slice())
            + self.transfers.len() * size_of::<(u64, TransferFigures)>();
        texts.map(String::len).sum::<usize>() + list_bytes <= FACTS_BYTES_MAX
    }
}

/// Facts of all members.
pub(crate) struct MemberFacts {
    core: Arc<Core>,
    /// Facts of the members that have answered in the last round, this node included.
    told: Mutex<BTreeMap<u64, Facts>>,
    /// Figures that this node tells the other members.
    figures: Mutex<Option<Figures>>,
}

impl MemberFacts {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core, told: Mutex::default(), figures: Mutex::default() }
    }

    /// Returns the facts about this node.
    pub(crate) fn own(&self) -> Facts {
        Facts {
            version: env!("CARGO_PKG_VERSION").into(),
            cluster_version: self.core.peers().cluster_version,
            checksums: self.core.store().log_checksums(),
            gc_paused: self.core.store().gc_is_paused(),
            is_behind: self.core.catch_up().behind().is_some(),
            transfers: self.core.peers().contacts.transfers(),
            retiring: value_disks::retiring(self.core.store()),
            figures: self.figures.lock().clone().map(Box::new),
        }
    }

    /// Sets the figures that this node tells the other members.
    pub(crate) fn set_figures(&self, figures: Figures) {
        *self.figures.lock() = Some(figures);
    }

    /// Returns the last facts of each member; `None` if it has not answered.
    pub(super) fn last_facts(&self) -> BTreeMap<u64, Option<Facts>> {
        let mut told = self.told.lock().clone();
        let facts = |(id, _)| (id, if id == self.core.id() { Some(self.own()) } else { told.remove(&id) });
        self.core.addresses().into_iter().map(facts).collect()
    }

    /// Returns the last figures of each member.
    pub(crate) fn figures(&self) -> BTreeMap<u64, Option<Figures>> {
        let figures = |facts: Facts| Some(*facts.figures?);
        self.last_facts().into_iter().map(|(id, facts)| (id, facts.and_then(figures))).collect()
    }

    /// Returns the cluster version of each member's program; `None` if it has not answered in the last round.
    pub(crate) fn cluster_versions(&self) -> BTreeMap<u64, Option<u32>> {
        let members = self.core.addresses();
        let told = self.told.lock();
        let version_of = |id| {
            if id == self.core.id() {
                Some(self.core.peers().cluster_version)
            } else {
                told.get(&id).map(|facts| facts.cluster_version)
            }
        };
        members.into_iter().map(|(id, _)| (id, version_of(id))).collect()
    }

    /// Asks all members for their facts, in parallel, and remembers the answers.
    async fn ask_for_facts(&self) {
        let ask = |(id, _)| async move { Some((id, self.ask_member(id).await?)) };
        let told = join_all(self.core.addresses().into_iter().map(ask)).await;
        *self.told.lock() = told.into_iter().flatten().collect();
    }

    async fn ask_member(&self, id: u64) -> Option<Facts> {
        if id == self.core.id() {
            return Some(self.own());
        }
        let connection = self.core.peers().control(id);
        // The deadline of the call itself begins only after dialling.
        let answer = timeout(ANSWER_DEADLINE, connection.call(ANSWER_DEADLINE, peer_call!(facts()))).await;
        answer.ok()?.ok().filter(Facts::is_within_limit)
    }

    /// Asks the members for their facts, and compares their logs. Runs until aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.ask_for_facts().await;
            self.compare_logs();
            sleep(INTERVAL).await;
        }
    }

    /// Returns messages for operators that are no problems, such as the members whose value GC is paused.
    pub(crate) fn notices(&self) -> Vec<Problem> {
        let mut notices = self.paused_gc();
        notices.extend(self.transfers());
        notices.extend(self.retirements());
        notices.extend(self.learners_behind());
        notices
    }

    /// Returns the members that receive a transfer, with their progress.
    pub(super) fn transfers(&self) -> Vec<Problem> {
        let all: BTreeMap<_, _> =
            self.last_facts().into_values().flatten().flat_map(|facts| facts.transfers).collect();
        all.iter()
            .map(|(id, figures)| {
                problem_of(*id, "transfer", format!("node {id} catches up: {figures}")).vouched()
            })
            .collect()
    }

    /// Returns the members that are emptying a value disk.
    fn retirements(&self) -> Vec<Problem> {
        let notice = |(id, facts): (u64, Option<Facts>)| {
            let message = format!("node {id} retires the value disk {}", facts?.retiring?);
            Some(
                problem_of(id, DISK_RETIRING, message).vouched_as(&format!("node {id} retires a value disk")),
            )
        };
        self.last_facts().into_iter().filter_map(notice).collect()
    }

    /// Returns the learners that are behind. No write waits for them, so they must not stop a rolling restart.
    fn learners_behind(&self) -> Vec<Problem> {
        let facts = self.last_facts();
        let is_behind = |id| matches!(facts.get(&id), Some(Some(Facts { is_behind: true, .. })));
        let learners = self.core.members().into_iter().filter(|member| member.role == MemberRole::Learner);
        let notice = |id| {
            let message = format!("the learner {id} is behind, and not ready until it has caught up");
            problem_of(id, "learner-behind", message).vouched()
        };
        learners.map(|learner| learner.id).filter(|id| is_behind(*id)).map(notice).collect()
    }

    /// Returns the members whose value GC is paused.
    pub(super) fn paused_gc(&self) -> Vec<Problem> {
        let own = (self.core.id(), self.core.store().gc_is_paused());
        let told = self.told.lock().clone().into_iter();
        let others = told.map(|(id, facts)| (id, facts.gc_paused));
        let paused = others.filter(|(id, _)| *id != own.0).chain([own]).filter(|(_, is_paused)| *is_paused);
        let addresses: BTreeMap<u64, String> = self.core.addresses().into_iter().collect();
        let notice = |(id, _)| {
            let message =
                format!("value GC of node {id} is paused, so overwritten values keep their disk space");
            let command = Some(command("vlog gc resume", addresses.get(&id).cloned().into_iter()));
            problem_of(id, "gc-paused", message).with_command(command).vouched()
        };
        paused.map(notice).collect()
    }

    /// Compares the logs of all members by their last facts, and reports those that differ.
    fn compare_logs(&self) {
        let checksums = self.told.lock().clone().into_iter().map(|(id, facts)| (id, facts.checksums));
        let difference = compare_checksums(&checksums.collect());
        let Some(Difference { index, differing, majority }) = &difference else {
            return self.core.health().set_problems("checksums", Vec::new());
        };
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
            let command = has_majority.then(|| rebuild_command(&self.core, *id));
            problem_of(*id, DIFFERS, message).with_command(command).vouched()
        };
        self.core.health().set_problems("checksums", differing.iter().map(problem).collect());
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

    /// Catches: a member whose facts, which each request for the status copies, may be as long as a frame.
    #[test]
    fn long_facts_are_not_kept() {
        for (bytes, is_kept) in [(FACTS_BYTES_MAX, true), (FACTS_BYTES_MAX + 1, false)] {
            let retiring = Some("d".repeat(bytes - size_of::<(u64, u64)>()));
            let facts = Facts { retiring, checksums: vec![(1024, 7)], ..Facts::default() };
            assert_eq!(facts.is_within_limit(), is_kept);
        }
    }
}
