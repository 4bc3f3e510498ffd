//! Polls the members of the cluster, this node included, and reports their problems.
//!
//! `Health::problems` returns what the node knows itself. [`MemberPoll::cluster_health`] collects the
//! problems of all members. It adds what this node sees: members that do not answer, or whose log makes no
//! progress.

pub(crate) mod certificates;
pub(crate) mod facts;
pub(crate) mod join;
pub(crate) mod state;

use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::{ClusterHealth, NodeStatus, Problem, Role};
use kv_api::erased::join_all;
use kv_api::members::{Member, MemberRole};
use kv_api::overview::MemberOverview;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use self::facts::MemberFacts;
use self::state::{
    Answer, BEHIND, INTERVAL, Members, behind, committed, lacks_purged_entries, says_behind, stalled_writes,
};
use crate::raft::peer::{StatusReport, peer_call};
use crate::raft::{CATCH_UP_PATIENCE, Core, Directories, problem_of};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::members";
/// Time between two questions to a member that is behind.
const BEHIND_INTERVAL: Duration = Duration::from_millis(100);

/// Poll of all members, and the reports that follow from it.
pub(crate) struct MemberPoll {
    core: Arc<Core>,
    members: Arc<Members>,
    directories: Arc<Directories>,
    facts: Arc<MemberFacts>,
    /// Answers to the last poll.
    answers: Mutex<Vec<Answer>>,
}

impl MemberPoll {
    pub(crate) fn new(
        core: Arc<Core>,
        members: Arc<Members>,
        directories: Arc<Directories>,
        facts: Arc<MemberFacts>,
    ) -> Self {
        Self { core, members, directories, facts, answers: Mutex::default() }
    }

    /// Returns the state of the members after the last poll.
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// Polls all members at intervals, until aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut was_behind = None;
        loop {
            sleep(INTERVAL).await;
            self.log_own_lag(&mut was_behind);
            let answers = self.ask_all().await;
            self.members.update(&answers, &self.core.peers().contacts);
            *self.answers.lock() = answers;
            let differing = self.members.differing().into_iter();
            let others = differing.filter(|problem| problem.node != Some(self.core.id()));
            self.core.health().set_problems("members", others.collect());
        }
    }

    /// Logs that this node has fallen behind or has caught up. `was_behind`: what was logged last.
    fn log_own_lag(&self, was_behind: &mut Option<bool>) {
        let catch_up = self.core.catch_up();
        if let Some(why) = catch_up.behind() {
            match was_behind.replace(true) {
                None => tracing::info!(target: LOG, "{why}: it is not ready until it has caught up"),
                Some(false) => tracing::warn!(target: LOG, "{why}: it is not ready until it has caught up"),
                Some(true) => {}
            }
        } else if catch_up.check().is_ok()
            && self.core.others().next().is_some()
            && was_behind.replace(false) != Some(false)
        {
            tracing::info!(target: LOG, "node {} has caught up with the cluster", self.core.id());
        }
    }

    /// Returns true if a voter answers this leader, and does not catch up within a moment.
    pub(crate) async fn stays_behind(&self, id: u64, addr: String) -> bool {
        let until = Instant::now() + CATCH_UP_PATIENCE;
        loop {
            let voter = self.ask(id, addr.clone()).await;
            let leader = self.ask(self.core.id(), String::new()).await;
            let is_behind =
                voter.report.as_ref().is_ok_and(says_behind) || lacks_purged_entries(&voter, &leader);
            if !is_behind || Instant::now() >= until {
                return is_behind;
            }
            sleep(BEHIND_INTERVAL).await;
        }
    }

    /// Asks all members for their state, in parallel.
    pub(crate) async fn ask_all(&self) -> Vec<Answer> {
        let members = self.core.addresses();
        join_all(members.into_iter().map(|(id, addr)| self.ask(id, addr))).await
    }

    /// Asks one member for its state. The deadline includes dialling: a member that is down must not delay
    /// the state of the others.
    pub(crate) async fn ask(&self, id: u64, addr: String) -> Answer {
        if id == self.core.id() {
            return Answer { id, addr, report: Ok(self.report()), took: Duration::ZERO };
        }
        let connection = self.core.peers().control(id);
        let deadline = self.core.health().answer_deadline();
        let started = Instant::now();
        let report = match timeout(deadline, connection.call(deadline, peer_call!(status()))).await {
            Ok(Ok(report)) => Ok(report),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {} ms", deadline.as_millis())),
        };
        Answer { id, addr, report, took: started.elapsed() }
    }

    /// Returns the state of all members.
    pub(crate) async fn all_status(&self) -> Vec<NodeStatus> {
        self.ask_all().await.into_iter().map(Answer::status).collect()
    }

    /// Returns the state of this node for other members.
    pub(crate) fn report(&self) -> StatusReport {
        // Update these problems now, not at the next regular check: an operator may stop another node because
        // no problem is reported.
        self.core.health().set_problems("directories", self.directories.problems());
        let status = self.core.own_status();
        let mut problems = self.core.health().problems(self.core.id());
        if status.role == Role::Leader {
            problems.extend(self.members.refusals(&self.answers.lock()));
        }
        // Only this node knows its lag.
        let has_no_vote = |problem: &Problem| {
            problem.node == Some(status.id) && ["joining", "copy"].contains(&&*problem.kind)
        };
        if let Err(why) = self.core.catch_up().check()
            && self.core.voters().contains(&status.id)
            && !problems.iter().any(has_no_vote)
        {
            problems.insert(0, behind(status.id, &why));
        }
        problems.truncate(StatusReport::PROBLEMS_MAX);
        StatusReport {
            status,
            address: self.core.address(),
            durable_next: self.core.store().log().durable_next(),
            receives_snapshot: self.core.health().receives_snapshot(),
            problems,
        }
    }

    /// Asks all members, and returns the problems of the cluster.
    pub(crate) async fn cluster_health(&self) -> ClusterHealth {
        self.health_by(&self.ask_all().await)
    }

    /// Returns the problems and the members as of the last poll. Asks nobody.
    pub(crate) fn last_health(&self) -> (ClusterHealth, Vec<MemberOverview>) {
        let mut answers = self.answers.lock().clone();
        if answers.is_empty() {
            let (id, addr, report) = (self.core.id(), self.core.address(), Ok(self.report()));
            answers.push(Answer { id, addr, report, took: Duration::ZERO });
        }
        let (committed, mut facts) = (committed(&answers), self.facts.last_facts());
        let member = |Member { id, addr, role }| {
            let status = answers.iter().find(|answer| answer.id == id).cloned().map(Answer::status);
            let running = status.as_ref().filter(|status| status.role != Role::Down);
            let facts = facts.remove(&id).flatten().filter(|_| running.is_some());
            let figures = facts.as_ref().and_then(|facts| facts.figures.as_deref());
            MemberOverview {
                id,
                addr,
                role: status.as_ref().map_or("unknown", |status| status.role.name()).into(),
                votes: role == MemberRole::Voter,
                lag_entries: running.map(|status| committed.saturating_sub(status.applied)),
                version: facts.as_ref().map(|facts| facts.version.clone()),
                started_ms: figures.map(|figures| figures.started_ms),
                disk_bytes: figures.and_then(|figures| figures.disk_bytes),
                free_bytes: figures.and_then(|figures| figures.free_bytes),
                page: figures.and_then(|figures| figures.page.clone()).filter(|url| url.starts_with("http")),
            }
        };
        let members = self.core.members().into_iter().map(member).collect();
        let mut health = self.health_by(&answers);
        health.problems.extend(self.facts.paused_gc());
        health.problems.extend(self.facts.transfers());
        (health, members)
    }

    fn health_by(&self, answers: &[Answer]) -> ClusterHealth {
        let quorum = self.core.quorum();
        let is_starting = self.core.health().has_just_started() && self.core.elected().is_none();
        let no_quorum = quorum.as_ref().err().map(|why| {
            let message = match is_starting {
                true => "this node has just started, and waits for its first leader".into(),
                false => format!(
                    "{why}; writes and linearizable reads fail until a majority of the members runs; if that is lost \
                     for good, see `kvadmin recover`"
                ),
            };
            Problem::new(None, "no-quorum", message).vouched()
        });
        let leader_id = quorum.ok();
        let mut problems = assess(no_quorum, leader_id, answers, &self.members);
        // Without a leader, no node can catch up.
        problems.retain(|problem| leader_id.is_some() || problem.kind != BEHIND);
        if let Some(leader) = answers.iter().find(|answer| Some(answer.id) == leader_id) {
            let voter_ids = self.core.voters();
            let voters: Vec<&Answer> =
                answers.iter().filter(|answer| voter_ids.contains(&answer.id)).collect();
            for voter in voters.iter().filter(|voter| lacks_purged_entries(voter, leader)) {
                // Another problem of the node, such as a refusal, says more.
                if problems.iter().all(|problem| problem.node != Some(voter.id)) {
                    let why = format!("node {} lacks data until its transfer has ended", voter.id);
                    problems.push(behind(voter.id, &why));
                }
            }
            problems.extend(stalled_writes(&voters, leader));
        }
        // A node that joins learns the members with its data. Until then, it can ask none for their problems.
        let id = self.core.id();
        if leader_id.is_some()
            && answers.iter().all(|answer| answer.id != id)
            && self.core.catch_up().check().is_err()
        {
            let message =
                format!("node {id} is still joining, and does not know the members: ask another node");
            problems.push(problem_of(id, "joining", message).vouched());
        }
        problems.extend(self.directories.removal());
        kv_api::report!(ClusterHealth {
            cluster_id: hex::encode(self.core.cluster_id()),
            node_id: self.core.id(),
            leader_id,
            problems,
        })
    }
}

/// Combines the problems that members report with those that this node sees. Keeps one problem for each kind
/// and node, so that their number is bounded.
fn assess(
    no_quorum: Option<Problem>,
    leader: Option<u64>,
    answers: &[Answer],
    members: &Members,
) -> Vec<Problem> {
    let mut reports: Vec<_> = answers.iter().filter_map(|answer| answer.report.as_ref().ok()).collect();
    // The leader knows most, such as the progress of a transfer.
    reports.sort_by_key(|report| report.status.role != Role::Leader);
    let reported = reports.into_iter().flat_map(|report| report.problems.iter().cloned());
    let seen = answers.iter().filter_map(|answer| members.problem(answer, answers, leader.as_ref()));
    let mut problems: Vec<Problem> = Vec::new();
    for problem in no_quorum.into_iter().chain(reported).chain(seen) {
        if !problems.iter().any(|other| other.node == problem.node && other.kind == problem.kind) {
            problems.push(problem);
        }
    }
    problems
}
