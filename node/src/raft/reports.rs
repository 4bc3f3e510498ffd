//! Polls the members of the cluster, this node included, and reports whether the node is ready, and its problems.
//!
//! [`RaftNode::problems`] returns what the node knows itself. [`RaftNode::cluster_health`] collects the
//! problems of all members. It adds what this node sees: members that do not answer, or whose log makes no
//! progress.

use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{ClusterHealth, NodeStatus, Problem, Role};
use kv_api::members::{Member, MemberRole};
use kv_api::overview::MemberOverview;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use tokio::time::{Instant, sleep, timeout};

use super::health::{Inner, View};
use super::members::{Answer, INTERVAL, MemberMetrics, Members, committed};
use super::node::RaftNode;
use super::peer::wire::StatusReport;

impl RaftNode {
    /// Polls all members at intervals, until aborted.
    pub(super) async fn watch_members(self) {
        loop {
            sleep(INTERVAL).await;
            let answers = self.ask_all().await;
            self.health().members().update(&answers, self.contacts());
            *self.health().members().answers.lock() = answers;
            let differing = self.health().members().differing().into_iter();
            self.set_problems(
                "members",
                differing.filter(|problem| problem.node != Some(self.id())).collect(),
            );
        }
    }

    /// Asks all members for their state, in parallel.
    pub(super) async fn ask_all(&self) -> Vec<Answer> {
        let members = self.addresses();
        futures::future::join_all(members.into_iter().map(|(id, addr)| self.ask(id, addr))).await
    }

    /// Asks one member for its state. The deadline includes dialling: a member that is down must not delay
    /// the state of the others.
    pub(super) async fn ask(&self, id: u64, addr: String) -> Answer {
        if id == self.id() {
            return Answer { id, addr, report: Ok(self.report()), took: Duration::ZERO };
        }
        let connection = self.control_connection(id);
        let deadline = self.health().answer_deadline();
        let started = Instant::now();
        let asked =
            connection.call(deadline, |peer, context, from| async move { peer.status(context, from).await });
        let report = match timeout(deadline, asked).await {
            Ok(Ok(report)) => Ok(report),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {} ms", deadline.as_millis())),
        };
        Answer { id, addr, report, took: started.elapsed() }
    }

    /// Returns the state of all members. A member that does not answer in time is `Down`.
    pub async fn all_status(&self) -> Vec<NodeStatus> {
        self.ask_all().await.into_iter().map(Answer::status).collect()
    }

    /// Returns an error if no majority of the voters has disk space for puts.
    ///
    /// # Errors
    /// [`KvError::Failed`], which names the voters without space.
    pub fn check_space_of_voters(&self) -> Result<(), KvError> {
        let metrics = self.raft().metrics();
        let now = metrics.borrow_watched();
        self.health().members().check_space(now.membership_config.membership().voter_ids())
    }

    /// Returns an error if the disk of member `id` is nearly full: as leader, this member could not
    /// accept puts.
    pub(super) fn check_space_of(&self, id: u64) -> Result<(), KvError> {
        self.health().members().check_space(std::iter::once(id))
    }

    /// Returns the last known state of the other members, for the metrics.
    #[must_use]
    pub fn peers(&self) -> Vec<MemberMetrics> {
        self.health().members().metrics().into_iter().filter(|member| member.id != self.id()).collect()
    }
}

/// There is no quorum if the last quorum acknowledgement is older than this many times
/// `raft.election_timeout_ms_max`. In an ordinary change of leader, the first of these timeouts passes before
/// the election starts. The second one covers the election.
const QUORUM_TIMEOUTS: u32 = 2;
/// For this many of these timeouts after the start, it is normal that there is no leader.
const START_TIMEOUTS: u32 = 5;

impl RaftNode {
    /// Returns the leader if a majority of the voters has acknowledged it recently, and if Raft works on this
    /// node. Does not block.
    ///
    /// # Errors
    /// The reason why this node cannot serve reads and writes.
    pub fn ready(&self) -> Result<u64, String> {
        self.health().watchdog().check()?;
        self.quorum()
    }

    /// Returns the leader if a majority of the voters has acknowledged it recently; else the reason.
    fn quorum(&self) -> Result<u64, String> {
        let metrics = self.raft().metrics();
        let now = metrics.borrow_watched();
        let leads = now.state == ServerState::Leader;
        let mut voters = now.membership_config.membership().voter_ids();
        let is_only_voter = leads && voters.next() == Some(self.id()) && voters.next().is_none();
        let Inner { timeout, acked: acked_other_leader, .. } = &*self.health().0;
        // A majority has acknowledged this node, if it leads, or another leader. The newer time counts.
        let own_age = now.last_quorum_acked.filter(|_| leads).map(|acked| acked.elapsed());
        let other_age = acked_other_leader.lock().map(|acked| acked.elapsed());
        let acked = own_age.into_iter().chain(other_age).min();
        View { leader: now.current_leader, is_only_voter, acked }.leader(*timeout * QUORUM_TIMEOUTS)
    }

    /// Returns the leader, if a majority has acknowledged it recently.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.quorum().ok()
    }

    /// Returns the problems that this node knows without asking others: its own, and those of nodes that it
    /// refuses. Other members include them in their `cluster health`.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let known = self.health().0.problems.lock();
        let mut problems: Vec<_> = known.values().flatten().cloned().collect();
        drop(known);
        if let Err(message) = self.health().watchdog().check() {
            problems.push(Problem { node: Some(self.id()), kind: "hangs".into(), message, command: None });
        }
        problems.truncate(StatusReport::PROBLEMS_MAX);
        problems
    }

    /// Replaces the problems that one part of this node has found. Logs the new ones.
    pub fn set_problems(&self, part: &'static str, problems: Vec<Problem>) {
        let previous = self.health().0.problems.lock().insert(part, problems.clone()).unwrap_or_default();
        let is_new =
            |now: &&Problem| !previous.iter().any(|old| (old.node, &old.kind) == (now.node, &now.kind));
        for Problem { kind, message, command, .. } in problems.iter().filter(is_new) {
            match command {
                Some(command) => tracing::warn!("{message}; if this is intended, run: {command}"),
                // Each new cluster and each new member has this problem for a while.
                None if kind == "joining" => tracing::info!("{message}"),
                None => tracing::warn!("{message}"),
            }
        }
    }

    /// Returns the state of this node for other members.
    pub(super) fn report(&self) -> StatusReport {
        // Update these problems now, not at the next regular check: an operator may stop another node because
        // no problem is reported.
        self.set_problems("directories", self.directory_problems());
        StatusReport {
            status: self.own_status(),
            address: self.address(),
            durable_next: self.store().log().durable_next(),
            receives_snapshot: self.health().receives_snapshot(),
            problems: self.problems(),
        }
    }

    /// Asks all members, and returns the problems of the cluster.
    pub async fn cluster_health(&self) -> ClusterHealth {
        self.health_by(&self.ask_all().await)
    }

    /// Returns the problems and the members as of the last poll. Asks nobody.
    pub(crate) fn last_health(&self) -> (ClusterHealth, Vec<MemberOverview>) {
        let mut answers = self.health().members().answers.lock().clone();
        if answers.is_empty() {
            let (id, addr, report) = (self.id(), self.address(), Ok(self.report()));
            answers.push(Answer { id, addr, report, took: Duration::ZERO });
        }
        let (committed, mut facts) = (committed(&answers), self.last_facts());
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
        let members = self.members().into_iter().map(member).collect();
        let mut health = self.health_by(&answers);
        health.problems.extend(self.paused_gc());
        (health, members)
    }

    fn health_by(&self, answers: &[Answer]) -> ClusterHealth {
        let (quorum, Inner { started, timeout, .. }) = (self.quorum(), &*self.health().0);
        let is_starting =
            started.elapsed() < *timeout * START_TIMEOUTS && self.metrics().current_leader.is_none();
        let no_quorum = quorum.as_ref().err().map(|why| {
            let message = match is_starting {
                true => "this node has just started, and waits for its first leader".into(),
                false => format!(
                    "{why}; writes and linearizable reads fail until a majority of the members runs; if that is lost \
                     for good, see `kvadmin recover`"
                ),
            };
            Problem { node: None, kind: "no-quorum".into(), message, command: None }
        });
        ClusterHealth {
            cluster_id: self.cluster_id().iter().map(|byte| format!("{byte:02x}")).collect(),
            node_id: self.id(),
            leader_id: quorum.clone().ok(),
            problems: assess(no_quorum, quorum.ok(), answers, self.health().members()),
        }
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
