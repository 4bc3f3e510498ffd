//! The metric `kvnode_problem`. Each kind of `kvadmin cluster health` reaches it on some node.

use std::collections::BTreeSet;

use kv_api::admin::Problem;

use super::Metrics;
use crate::raft::RaftNode;

/// All kinds of problems. A test compares this list with the manual, the alert rules and the runbook.
pub const PROBLEM_KINDS: &[&str] = &[
    "behind",
    "cannot-move",
    "certificate-expired",
    "certificate-expires",
    "certificate-refused",
    "clock",
    "cloned",
    "cold-denied",
    "cold-home",
    "cold-lost",
    "cold-unreachable",
    "copy",
    "damaged",
    "differs",
    "disk-absent",
    "disk-failed",
    "disk-full",
    "disk-low",
    "disk-tight",
    "distant",
    "down",
    "group-detached",
    "group-down",
    "group-replaced",
    "group-settings",
    "hangs",
    "joining",
    "keys-lost",
    "lifecycle",
    "move-behind",
    "move-stuck",
    "no-owner",
    "no-quorum",
    "refill",
    "refuses",
    "replaced",
    "stranger",
    "stuck",
    "two-owners",
    "uploads",
];

/// Kinds that no node reports of itself. Each of the others is in the metrics of the node that has found it.
const SEEN_BY_OTHERS: [&str; 6] = ["behind", "distant", "down", "no-quorum", "refuses", "stuck"];

impl Metrics<'_> {
    /// Adds the problems that this node knows of itself and its cluster, and those of its store.
    pub(crate) fn health(&mut self, raft: &RaftNode, of_store: Vec<Problem>) {
        let mut problems = raft.last_health().0.problems;
        problems.retain(|problem| SEEN_BY_OTHERS.contains(&&*problem.kind));
        problems.extend(raft.problems().into_iter().chain(of_store));
        self.problems(&problems);
    }

    pub(super) fn problems(&mut self, problems: &[Problem]) {
        let name = "kvnode_problem";
        let help = "1 for each problem that this node reports; kinds as in kvadmin cluster health.";
        self.head(name, help, "gauge");
        // There can be several problems of one kind. Prometheus refuses a page with equal lines.
        let kinds: BTreeSet<_> = problems.iter().map(|Problem { node, kind, .. }| (kind, node)).collect();
        for (kind, node) in kinds {
            debug_assert!(PROBLEM_KINDS.contains(&&**kind), "the problem {kind} has no alert");
            let node = node.map(|node| format!(",node=\"{node}\"")).unwrap_or_default();
            self.line(&format!("{name}{{kind=\"{kind}\"{node}}}"), 1);
        }
    }
}
