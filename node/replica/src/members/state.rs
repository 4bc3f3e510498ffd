//! State of all members as this node sees it: which of them answer, and whose log makes no progress.
//!
//! Each node polls all others once per second. It logs each change of a member's state in one line. The
//! metrics and `cluster health` show the current state.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{NodeStatus, Problem, Role};
use kv_api::cause::texts;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::disk::{DISK_FULL, DISK_LOW};
use crate::raft::peer::{Contacts, StatusReport};
use crate::raft::{Core, DIFFERS, problem_of};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::members";
/// Kind of the problem of a voter that has not caught up.
pub(super) const BEHIND: &str = "behind";
/// Time between two polls of all members.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// Time without an answer after which a member is unreachable: two missed polls, so that a single lost answer
/// is not reported.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(2_500);
/// A member is stuck if it lacks committed entries, and none of them became durable there for this many times
/// `raft.election_timeout_ms_max`.
const STUCK_TIMEOUTS: u32 = 10;

/// Answer of a member to a poll, or the reason why there is none.
#[derive(Clone)]
pub(crate) struct Answer {
    pub id: u64,
    pub addr: String,
    pub report: Result<StatusReport, String>,
    /// Duration of the call.
    pub took: Duration,
}

impl Answer {
    /// Converts the answer for clients. A member without an answer is `Down`.
    pub(super) fn status(self) -> NodeStatus {
        let down = |id, addr| {
            kv_api::report!(NodeStatus {
                id,
                addr,
                role: Role::Down,
                term: 0,
                first_log: 0,
                last_log: 0,
                committed: 0,
                applied: 0,
                flushed: 0,
                log_time: 0,
            })
        };
        self.report.map_or_else(|_| down(self.id, self.addr), |report| report.status)
    }
}

/// State of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// No answer yet, and not polled for long enough to call it unreachable.
    Unknown,
    Reachable,
    /// Reachable, but takes long to make entries durable.
    Slow,
    /// Reachable, but refuses the requests that this node sends as leader.
    Refuses(String),
    /// Its log makes no progress although it lacks committed entries.
    Stuck(Stuck),
    Unreachable(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stuck {
    /// Index after the last durable entry of the member.
    durable_next: u64,
    /// Index of the last committed entry.
    committed: u64,
    /// True if the member has received entries that its disk has not stored. Else it receives no entries.
    waits_for_disk: bool,
}

impl std::fmt::Display for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unknown => f.write_str("has not been asked yet"),
            Self::Reachable => f.write_str("is reachable"),
            Self::Slow => f.write_str("is slow: it takes more than a second to store entries"),
            Self::Refuses(why) => write!(f, "refuses entries: {why}"),
            Self::Stuck(stuck) => {
                let Stuck { durable_next, committed, waits_for_disk } = stuck;
                write!(
                    f,
                    "makes no progress: its log ends before entry {durable_next}, and entry {committed} is \
                     committed; "
                )?;
                f.write_str(match waits_for_disk {
                    true => "its disk does not store the entries that it has received",
                    false => {
                        "no new entry has arrived there completely, which is normal only while a long value \
                         passes a slow link"
                    }
                })
            }
            Self::Unreachable(why) => write!(f, "is unreachable: {why}"),
        }
    }
}

/// Last known state of a member.
#[derive(Clone, Debug)]
struct ObservedMember {
    state: State,
    /// Time of the last answer; before the first answer, the time of the first poll.
    answered: Instant,
    /// Index after its last durable entry.
    durable_next: u64,
    /// True if its disk is nearly full.
    is_short_of_space: bool,
    /// Time at which its log last made progress or was complete.
    last_progress: Instant,
    /// Smoothed duration of a poll.
    round_trip: Duration,
    /// Report of the member that it holds other data than the cluster. It stops after this report, so the
    /// report stays until the member answers without it.
    differs: Option<Problem>,
}

/// State of the leader's requests to a member.
#[derive(Clone, Debug, Default)]
struct RequestState {
    is_slow: bool,
    refusal: Option<String>,
}

impl ObservedMember {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            state: State::Unknown,
            answered: now,
            durable_next: 0,
            is_short_of_space: false,
            last_progress: now,
            round_trip: Duration::ZERO,
            differs: None,
        }
    }

    /// Updates the smoothed round trip from the duration of a poll. A shorter duration replaces it. A longer
    /// one changes it by a quarter of the difference, so a single late answer does not make a member look
    /// distant.
    fn measure(&mut self, took: Duration) {
        let is_first = self.round_trip.is_zero();
        self.round_trip = if is_first { took } else { took.min((3 * self.round_trip + took) / 4) };
    }

    /// Updates the member from the result of a poll, and returns its new state. `committed` is the last entry
    /// that any member knows to be committed.
    fn judge(
        &mut self,
        report: &Result<StatusReport, String>,
        requests: RequestState,
        committed: u64,
        stuck_after: Duration,
    ) -> State {
        let now = Instant::now();
        let report = match report {
            Ok(report) => report,
            Err(why) => {
                // A member that does not answer is unreachable, not stuck. Begin to measure its progress
                // again with its next answer.
                self.last_progress = now;
                let is_late = now - self.answered >= UNREACHABLE_AFTER;
                return if is_late { State::Unreachable(why.clone()) } else { self.state.clone() };
            }
        };
        self.answered = now;
        self.is_short_of_space =
            report.problems.iter().any(|problem| [DISK_LOW, DISK_FULL].contains(&&*problem.kind));
        let durable_next = report.durable_next;
        let has_changed = durable_next != self.durable_next;
        let is_complete = durable_next > committed;
        if has_changed || is_complete || report.receives_snapshot {
            self.durable_next = durable_next;
            self.last_progress = now;
        }
        if let Some(why) = requests.refusal {
            State::Refuses(why)
        } else if now - self.last_progress >= stuck_after {
            let waits_for_disk = report.status.last_log >= durable_next;
            State::Stuck(Stuck { durable_next, committed, waits_for_disk })
        } else if requests.is_slow {
            State::Slow
        } else {
            State::Reachable
        }
    }
}

/// Figures of a member for the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberMetrics {
    /// Number of the member.
    pub id: u64,
    /// True if the member answers.
    pub is_reachable: bool,
    /// True if the log of the member makes no progress, or if the member refuses entries.
    pub is_stuck: bool,
    /// Time since its last answer.
    pub silence: Duration,
}

/// Last known state of all members.
pub(crate) struct Members {
    stuck_after: Duration,
    /// Longest round trip at which heartbeats still prevent elections.
    round_trip_max: Duration,
    seen: Mutex<BTreeMap<u64, ObservedMember>>,
}

impl Members {
    pub(crate) fn new(election_timeout_max: Duration, round_trip_max: Duration) -> Self {
        Self { stuck_after: election_timeout_max * STUCK_TIMEOUTS, round_trip_max, seen: Mutex::default() }
    }

    /// Updates the state of all members from their answers, and logs the changes.
    pub(super) fn update(&self, answers: &[Answer], contacts: &Contacts) {
        let committed = committed(answers);
        let mut seen = self.seen.lock();
        seen.retain(|id, _| answers.iter().any(|answer| answer.id == *id));
        for Answer { id, addr, report, took } in answers {
            let contact = contacts.of(*id);
            let requests = RequestState { is_slow: contact.is_slow(), refusal: contact.refusal() };
            let member = seen.entry(*id).or_insert_with(ObservedMember::new);
            if let Ok(report) = report {
                member.measure(*took);
                let is_other_data = |problem: &&Problem| problem.node == Some(*id) && problem.kind == DIFFERS;
                member.differs = report.problems.iter().find(is_other_data).cloned();
            }
            let state = member.judge(report, requests, committed, self.stuck_after);
            // Log only a change of the variant, not of the numbers and reasons in it, which change often.
            let has_changed = std::mem::discriminant(&state) != std::mem::discriminant(&member.state);
            member.state = state;
            if !has_changed {
                continue;
            }
            match &member.state {
                State::Reachable => tracing::info!(target: LOG, "node {id} at {addr} is reachable"),
                state => tracing::warn!(target: LOG, "node {id} at {addr} {state}"),
            }
        }
    }

    /// Returns the problem of a member, if any, from its current answer and its last known state.
    pub(super) fn problem(
        &self,
        answer: &Answer,
        answers: &[Answer],
        leader: Option<&u64>,
    ) -> Option<Problem> {
        let Answer { id, addr, report, .. } = answer;
        let stuck_problem = |stuck: &Stuck, command| {
            let message = format!("node {id} at {addr} {}", State::Stuck(*stuck));
            Some(problem_of(*id, "stuck", message).with_command(command).vouched())
        };
        if let Err(why) = report {
            // Names no command that replaces the member: it may be healthy, and only its address wrong.
            let advice = "start it, or check its address and the network (docs/runbook.md)";
            let message = format!("node {id} at {addr} {}; {advice}", State::Unreachable(why.clone()));
            let public = format!("node {id} at {addr} is unreachable; {advice}");
            return Some(problem_of(*id, "down", message).vouched_as(&public));
        }
        let (state, round_trip) = {
            let seen = self.seen.lock();
            let member = seen.get(id)?;
            (member.state.clone(), member.round_trip)
        };
        match &state {
            State::Reachable | State::Slow if round_trip > self.round_trip_max => {
                let (takes, at_least) = (round_trip.as_millis(), 2 * round_trip.as_millis());
                let message = format!(
                    "node {id} at {addr} takes {takes} ms to answer, too long for these election timeouts: \
                     set raft.election_timeout_ms_min to {at_least} or more on all nodes, and \
                     raft.election_timeout_ms_max to twice that"
                );
                Some(problem_of(*id, "distant", message).vouched())
            }
            State::Refuses(_) => Some(refusal(answer, &state)),
            // The member receives no entries. Suggest another leader, because a new leader determines again
            // which entries each follower has.
            State::Stuck(stuck) if !stuck.waits_for_disk => {
                let others = || answers.iter().filter(|other| other.report.is_ok() && other.id != *id);
                let new_leader = others().find(|other| Some(&other.id) != leader);
                let command = new_leader.map(|new_leader| {
                    let transfer = format!("cluster transfer-leader {}", new_leader.id);
                    command(&transfer, others().map(|other| other.addr.clone()))
                });
                stuck_problem(stuck, command)
            }
            State::Stuck(stuck) => stuck_problem(stuck, None),
            State::Unknown | State::Reachable | State::Slow | State::Unreachable(_) => None,
        }
    }

    /// Returns the members that refuse the entries of this node. Only a leader knows them.
    pub(super) fn refusals(&self, answers: &[Answer]) -> Vec<Problem> {
        let seen = self.seen.lock();
        let states = answers.iter().filter_map(|answer| Some((answer, &seen.get(&answer.id)?.state)));
        let refusing = states.filter(|(_, state)| matches!(state, State::Refuses(_)));
        refusing.map(|(answer, state)| refusal(answer, state)).collect()
    }

    /// Returns an error if no majority of the voters has disk space for puts. Without this check, the cluster
    /// would accept puts until the disks of a majority are full.
    pub(crate) fn check_space(&self, voters: impl Iterator<Item = u64>) -> Result<(), KvError> {
        let seen = self.seen.lock();
        let is_short = |id: &u64| seen.get(id).is_some_and(|member| member.is_short_of_space);
        let (short, with_space): (Vec<u64>, Vec<u64>) = voters.partition(is_short);
        if short.is_empty() || with_space.len() > short.len() {
            return Ok(());
        }
        Err(texts::disks_nearly_full(&short))
    }

    /// Returns the reports of members that hold other data than the cluster.
    pub(super) fn differing(&self) -> Vec<Problem> {
        self.seen.lock().values().filter_map(|member| member.differs.clone()).collect()
    }

    /// Returns the end of a member's log by its last answer; `None` if it does not answer.
    pub(crate) fn durable_next(&self, id: u64) -> Option<u64> {
        let seen = self.seen.lock();
        let member = seen.get(&id)?;
        (!matches!(member.state, State::Unknown | State::Unreachable(_))).then_some(member.durable_next)
    }

    /// Returns true if a member has answered after `since`, and then lacked this entry. An older answer proves nothing: the
    /// member may have caught up.
    pub(crate) fn lacked_entry(&self, id: u64, index: u64, since: Instant) -> bool {
        let is_recent = self.seen.lock().get(&id).is_some_and(|member| member.answered > since);
        is_recent && self.durable_next(id).is_some_and(|next| next <= index)
    }

    /// Returns the last known state of all members except `own`.
    pub(crate) fn others(&self, own: u64) -> Vec<MemberMetrics> {
        let seen = self.seen.lock();
        let figures = seen.iter().filter(|(id, _)| **id != own).map(|(id, member)| MemberMetrics {
            id: *id,
            is_reachable: !matches!(member.state, State::Unknown | State::Unreachable(_)),
            is_stuck: matches!(member.state, State::Stuck(_) | State::Refuses(_)),
            silence: member.answered.elapsed(),
        });
        figures.collect()
    }
}

/// Returns a `kvadmin` command that works on every machine, because it names the nodes to ask.
pub(crate) fn command(what: &str, endpoints: impl Iterator<Item = String>) -> String {
    let endpoints: Vec<_> = endpoints.collect();
    let option =
        if endpoints.is_empty() { String::new() } else { format!(" --endpoints {}", endpoints.join(",")) };
    format!("kvadmin {what}{option}")
}

/// Returns the command that rebuilds a member.
pub(crate) fn rebuild_command(core: &Core, id: u64) -> String {
    command(&format!("cluster rebuild-node {id}"), core.addresses().into_iter().map(|(_, address)| address))
}

/// Returns the last entry that any member knows to be committed.
pub(super) fn committed(answers: &[Answer]) -> u64 {
    let reports = answers.iter().filter_map(|answer| answer.report.as_ref().ok());
    reports.map(|report| report.status.committed).max().unwrap_or_default()
}

fn refusal(Answer { id, addr, .. }: &Answer, state: &State) -> Problem {
    problem_of(*id, "refuses", format!("node {id} at {addr} {state}"))
        .vouched_as(&format!("node {id} at {addr} refuses entries"))
}

/// Returns true if a member lacks entries which the leader has purged. It is then behind, even before its transfer has begun.
pub(super) fn lacks_purged_entries(member: &Answer, leader: &Answer) -> bool {
    matches!((&member.report, &leader.report), (Ok(own), Ok(leader)) if own.durable_next < leader.status.first_log)
}

/// Returns true if a voter reports that it is behind.
pub(crate) fn says_behind(report: &StatusReport) -> bool {
    let is_own = |problem: &Problem| problem.node == Some(report.status.id) && problem.kind == BEHIND;
    report.receives_snapshot || report.problems.iter().any(is_own)
}

/// Returns the problem of a voter that is behind. `why` names the voter, and becomes public.
pub(super) fn behind(id: u64, why: &str) -> Problem {
    problem_of(id, BEHIND, format!("{why}: stop no other node")).vouched()
}

/// Returns the problem of a cluster that has a leader, but commits nothing: its majority needs a voter that waits for a transfer.
pub(super) fn stalled_writes(voters: &[&Answer], leader: &Answer) -> Option<Problem> {
    let answering = voters.iter().filter(|voter| voter.report.is_ok());
    let (lacking, confirming): (Vec<&&Answer>, Vec<_>) =
        answering.partition(|voter| lacks_purged_entries(voter, leader));
    let waited_for = lacking.first().filter(|_| 2 * confirming.len() <= voters.len())?.id;
    let message = format!(
        "no majority of the voters confirms writes, so they fail until the transfer to node {waited_for} has ended, or another \
         voter is back"
    );
    Some(Problem::new(None, "no-quorum", message).vouched())
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(1);
    /// `ELECTION_TIMEOUT_MAX * STUCK_TIMEOUTS`.
    const STUCK_AFTER: Duration = Duration::from_secs(10);
    const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);

    /// Returns the answer of a follower whose durable log ends before entry `durable_next`, and that knows
    /// the entries up to `committed` to be committed.
    fn answer(id: u64, durable_next: u64, committed: u64) -> Answer {
        let last_log = durable_next - 1;
        let status =
            kv_api::report!(NodeStatus { role: Role::Follower, last_log, committed, ..refused(id).status() });
        let report = StatusReport {
            status,
            address: String::new(),
            durable_next,
            receives_snapshot: false,
            problems: Vec::new(),
        };
        Answer { report: Ok(report), ..refused(id) }
    }

    /// Returns the result of a poll of a member that does not run.
    fn refused(id: u64) -> Answer {
        let (report, took) = (Err("Connection refused".into()), Duration::ZERO);
        Answer { id, addr: format!("host:{id}"), report, took }
    }

    /// Returns the node, kind and command of each problem. Node 1 is the leader.
    fn problems(members: &Members, answers: &[Answer]) -> Vec<(u64, String, Option<String>)> {
        let problems = answers.iter().filter_map(|answer| members.problem(answer, answers, Some(&1)));
        problems.map(|found| (found.node.unwrap(), found.kind, found.command)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn member_is_unreachable_after_2_5_seconds_without_an_answer() {
        let mut member = ObservedMember::new();
        let judge = |member: &mut ObservedMember, answer: Answer| {
            member.state = member.judge(&answer.report, RequestState::default(), 5, STUCK_AFTER);
            member.state.clone()
        };
        assert_eq!(judge(&mut member, refused(2)), State::Unknown);
        assert_eq!(judge(&mut member, answer(2, 6, 5)), State::Reachable);
        for missed in 1..=3 {
            advance(INTERVAL).await;
            let state = judge(&mut member, refused(2));
            assert_eq!(matches!(state, State::Unreachable(_)), missed == 3, "round {missed}: {state}");
        }
        assert_eq!(judge(&mut member, answer(2, 6, 5)), State::Reachable);
    }

    /// Catches: a follower that is reported as healthy because it answers, although its log makes no
    /// progress.
    #[tokio::test(start_paused = true)]
    async fn stuck_member_is_a_problem_with_a_command_that_helps() {
        let (members, contacts) = (Members::new(ELECTION_TIMEOUT_MAX, ROUND_TRIP_MAX), Contacts::default());
        // Polls the leader, node 1, whose last entry is `committed`, and two followers. The log of node 2
        // ends before entry `stuck_at`. The followers know only entries 3 and 9 to be committed, so that only
        // the leader's answer shows what node 2 lacks.
        let round = |stuck_at: u64, committed| {
            let answers =
                [answer(1, committed + 1, committed), answer(2, stuck_at, 3), answer(3, committed + 1, 9)];
            members.update(&answers, &contacts);
            answers
        };
        round(5, 10);
        advance(STUCK_AFTER - INTERVAL).await;
        assert!(problems(&members, &round(5, 20)).is_empty(), "not stuck for long enough");
        advance(INTERVAL).await;
        let transfer = || Some("kvadmin cluster transfer-leader 3 --endpoints host:1,host:3".to_owned());
        assert_eq!(problems(&members, &round(5, 20)), [(2, "stuck".into(), transfer())]);
        assert!(problems(&members, &round(6, 20)).is_empty(), "it makes progress, although slowly");
        advance(2 * STUCK_AFTER).await;
        assert!(problems(&members, &round(21, 20)).is_empty(), "it lacks no committed entry");
    }

    /// Catches: a value that counts as lost because of a poll from before the member caught up.
    #[tokio::test(start_paused = true)]
    async fn only_a_later_answer_shows_that_a_member_lacks_an_entry() {
        let members = Members::new(ELECTION_TIMEOUT_MAX, ROUND_TRIP_MAX);
        let poll = |answer| members.update(&[answer], &Contacts::default());
        poll(answer(2, 5, 9));
        advance(INTERVAL / 2).await;
        let fetch_began = Instant::now();
        assert!(!members.lacked_entry(2, 7, fetch_began), "the answer is older than the fetch");

        advance(INTERVAL / 2).await;
        poll(refused(2));
        assert!(!members.lacked_entry(2, 7, fetch_began), "a failed poll is no answer");

        poll(answer(2, 7, 9));
        assert!(members.lacked_entry(2, 7, fetch_began));
        assert!(!members.lacked_entry(2, 6, fetch_began), "it has this entry");
    }

    #[tokio::test(start_paused = true)]
    async fn member_that_receives_a_snapshot_is_not_stuck() {
        let mut member = ObservedMember::new();
        let mut receiving = answer(2, 5, 3);
        receiving.report.as_mut().unwrap().receives_snapshot = true;
        advance(2 * STUCK_AFTER).await;
        let state = member.judge(&receiving.report, RequestState::default(), 20, STUCK_AFTER);
        assert_eq!(state, State::Reachable);
    }

    /// Catches: a quoted error on the status page; a page that does not say which node is down.
    #[tokio::test(start_paused = true)]
    async fn public_problems_of_members_quote_no_error() {
        let members = Members::new(ELECTION_TIMEOUT_MAX, ROUND_TRIP_MAX);
        let silent = Answer { report: Err("secret".into()), ..answer(2, 5, 4) };
        let down = members.problem(&silent, &[], None).unwrap();
        let refuses = refusal(&silent, &State::Refuses("secret".into()));
        for (problem, what) in [(down, "is unreachable; start it"), (refuses, "refuses entries")] {
            let shown = problem.to_public().message;
            assert!(problem.message.contains("secret"), "{problem:?}");
            assert!(
                shown.starts_with("node 2 at") && shown.contains(what) && !shown.contains("secret"),
                "{shown}"
            );
        }
    }

    /// Catches: a leader with a large disk that accepts puts until the disks of all others are full.
    #[tokio::test(start_paused = true)]
    async fn puts_need_a_majority_with_free_space() {
        let (members, contacts) = (Members::new(ELECTION_TIMEOUT_MAX, ROUND_TRIP_MAX), Contacts::default());
        let check = |short: &[u64]| {
            let mut answers = [1, 2, 3].map(|id| answer(id, 5, 4));
            for answer in answers.iter_mut().filter(|answer| short.contains(&answer.id)) {
                answer.report.as_mut().unwrap().problems =
                    vec![problem_of(answer.id, DISK_LOW, String::new())];
            }
            members.update(&answers, &contacts);
            members.check_space([1, 2, 3].into_iter()).map_err(|error| error.to_string())
        };
        assert_eq!(check(&[]), Ok(()));
        assert_eq!(check(&[3]), Ok(()));
        assert!(check(&[2, 3]).unwrap_err().contains("nodes 2 and 3"));
        assert_eq!(check(&[2]), Ok(()), "there is free space again");
    }

    #[tokio::test(start_paused = true)]
    async fn dead_member_is_a_problem_at_once() {
        let members = Members::new(ELECTION_TIMEOUT_MAX, ROUND_TRIP_MAX);
        let answers = [answer(1, 5, 4), refused(2)];
        assert_eq!(problems(&members, &answers), [(2, "down".into(), None)]);
        let message = members.problem(&answers[1], &answers, Some(&1)).unwrap().message;
        assert!(message.contains("start it, or check"), "{message}");
    }

    /// Catches: round trips that are too long for the election timeouts. No leader lasts, and no message
    /// says why.
    #[tokio::test(start_paused = true)]
    async fn distance_is_a_problem_with_the_settings_that_help() {
        let (members, contacts) = (Members::new(ELECTION_TIMEOUT_MAX, ROUND_TRIP_MAX), Contacts::default());
        // Polls node 2, which answers after `millis` ms, and returns its problem.
        let poll = |millis| {
            let answers =
                [answer(1, 5, 4), Answer { took: Duration::from_millis(millis), ..answer(2, 5, 4) }];
            members.update(&answers, &contacts);
            members.problem(&answers[1], &answers, Some(&1)).map(|problem| problem.message)
        };
        assert_eq!(poll(150), None);
        assert_eq!(poll(500), None, "one late answer");
        assert_eq!(poll(150), None);
        // The smoothed round trip approaches 400 ms, and the setting is twice that: between 700 and 800 ms.
        (0..20).for_each(|_| drop(poll(400)));
        let message = poll(400).unwrap();
        assert!(
            message.contains("raft.election_timeout_ms_min to 7") || message.contains("to 8"),
            "{message}"
        );
    }
}
