//! Server side of the communication between nodes: passes requests to openraft, and answers what openraft does not.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::blocking::run_blocking;
use kv_api::transport::AllowedNodes;
use kv_lsm::compaction::KeyRange;
use kv_vlog::{Entry, Position};
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::storage::{Snapshot, SnapshotMeta};
use tarpc::context::Context;

use super::network::Turns;
use super::wire::{
    Answer, AppendEntries, AppendEntriesReply, ComparisonStep, Declined, Peer, RequestVote, RequestVoteReply,
    SentValues, SnapshotBegun, SnapshotHead, StatusReport, StepAnswer, TransferEnd, TransferLeadership,
    TransferStep, VersionPage, VersionRange, WantedValues, WireEntry, WirePosition, WireVote, from_wire_vote,
    to_wire_vote,
};
use crate::healing::contents::Contents;
use crate::healing::fetch::send_values;
use crate::healing::losses::has_intact_bytes;
use crate::identity::{Envelope, MessageRefusal};
use crate::members::MemberPoll;
use crate::members::facts::{Facts, MemberFacts};
use crate::raft::admission::Admission;
use crate::raft::node::RaftNode;
use crate::raft::restored::has_other_committed;
use crate::raft::retention::LeaderFirstEntry;
use crate::raft::storage::{Outcomes, SnapshotData};
use crate::raft::transfer::receiver::TransferReceiver;
use crate::raft::types::{
    Command, RaftEntry, RaftVote, TypeConfig, decode_stored_membership, from_vlog_entry, log_id, position,
};
use crate::raft::{Core, DirectoryRecorder};

const LOG: &str = "kvnode::raft::peer::server";

/// Approximate length of a page of versions, in bytes.
const VERSION_PAGE_BYTES: usize = 1 << 20;

/// Implementation of [`Peer`] on this member.
#[derive(Clone, Debug)]
pub struct PeerService {
    parts: Arc<Responder>,
    /// Nodes that the other side of this connection may act as, according to its certificate.
    allowed: AllowedNodes,
    /// Order in which the requests of this connection reach openraft.
    turns: Turns,
}

impl PeerService {
    /// Returns the service of this member for one connection, whose other side may act as these nodes.
    #[must_use]
    pub fn new(node: RaftNode, allowed: AllowedNodes) -> Self {
        Self { parts: node.responder(), allowed, turns: Turns::default() }
    }

    /// Checks that the sender is a node that its certificate names.
    fn check_certificate(&self, envelope: &Envelope) -> Result<(), String> {
        let node = envelope.from.node;
        if self.allowed.contains(node) {
            return Ok(());
        }
        tracing::debug!(target: LOG, node, "refused a request: the certificate of the sender names another node");
        Err(format!(
            "the certificate of the sender does not name node {node}: check --tls-cert and --node-id"
        ))
    }

    /// Processes a request if neither node refuses the other.
    ///
    /// The future of each request is as large as that of the largest handler, and is copied several times. So the work
    /// is in a box.
    fn answer<T>(
        &self,
        envelope: Envelope,
        work: impl Future<Output = Result<T, String>>,
    ) -> impl Future<Output = Answer<T>> {
        self.answer_if(Admission::check_request, envelope, Box::pin(work))
    }

    /// Processes a request with which a leader sends a transfer, if this node may follow the leader.
    fn answer_leader<T>(
        &self,
        envelope: Envelope,
        work: impl Future<Output = Result<T, String>>,
    ) -> impl Future<Output = Answer<T>> {
        self.answer_if(Admission::check_leader, envelope, Box::pin(work))
    }

    async fn answer_if<T>(
        &self,
        check: fn(&Admission, &Envelope) -> Result<(), MessageRefusal>,
        envelope: Envelope,
        work: impl Future<Output = Result<T, String>>,
    ) -> Answer<T> {
        self.check_certificate(&envelope)?;
        let admission = self.parts.core.admission();
        if let Err(why) = check(admission, &envelope) {
            return Err(Declined::Refused(admission.credentials(), why));
        }
        let answer = work.await?;
        Ok((admission.credentials(), answer))
    }

    /// Processes a request of a leader or candidate if this node may follow it. `vote` is the vote of the
    /// sender, `entries` are positions in its log, and `committed` is the last committed one of them.
    async fn follow<T>(
        &self,
        envelope: Envelope,
        vote: WireVote,
        entries: &[WirePosition],
        committed: Option<WirePosition>,
        work: impl Future<Output = Result<T, String>>,
    ) -> Answer<T> {
        self.check_certificate(&envelope)?;
        let (admission, vote) = (self.parts.core.admission(), from_wire_vote(vote));
        let entries = || entries.iter().copied().map(Position::from);
        if let Err(why) = admission.check_leader_request(&envelope, &vote, entries()) {
            return Err(Declined::Refused(admission.credentials(), why));
        }
        let comparison = self.parts.core.comparison();
        match vote.committed {
            true => comparison.check(&vote, entries(), committed.map(Position::from))?,
            false => comparison.check_candidate()?,
        }
        let answer = work.await?;
        Ok((admission.credentials(), answer))
    }

    /// Returns the request for openraft, once the disk has space for its entries.
    async fn admit(&self, request: AppendEntries) -> Result<AppendEntriesRequest<TypeConfig>, String> {
        // Record the age of the last quorum acknowledgement before the entries are stored. Otherwise the
        // quorum would seem lost while a slow disk of this node stores them.
        let is_outdated_leader = self.parts.vote_above(&from_wire_vote(request.vote)).is_some();
        if !is_outdated_leader {
            self.parts.core.health().record_quorum_age(request.quorum_age_ms);
            if let Some(committed) = request.committed {
                self.parts.core.catch_up().announce(request.vote.term, committed.into());
            }
        }
        let entries: Vec<RaftEntry> = request
            .entries
            .into_iter()
            .map(WireEntry::into_raft)
            .collect::<Result<_, _>>()
            .map_err(|error| format!("the entries were not taken: {error}"))?;
        // A nearly full disk still accepts entries without operations. The cluster needs them to elect a
        // leader, and only a leader can report the problem. The leader sends refused entries again.
        let commands = || entries.iter().filter_map(command);
        let writes = commands().filter(|(_, command)| !command.ops.is_empty());
        let write_bytes: u64 = writes.map(|(_, command)| Entry::log_bytes_of(&command.ops)).sum();
        let (disk, store) = (&self.parts.core.peers().disk, self.parts.core.store());
        // No client waits for entries that a majority has already.
        let committed = request.committed.map(|at| log_id(at.into()));
        if write_bytes > 0 && entries.first().is_some_and(|first| Some(first.log_id) <= committed) {
            disk.wait_for_gc(store, write_bytes).await?;
        }
        let admitted = if entries.is_empty() {
            Ok(())
        } else if write_bytes == 0 {
            disk.admit_blank(store).await
        } else {
            disk.admit_write(store, write_bytes).await
        };
        admitted.map_err(|refused| refused.to_string())?;
        if !is_outdated_leader {
            self.parts.core.time().follow(commands().map(|(term, command)| (term, command.time))).await?;
        }
        Ok(AppendEntriesRequest {
            vote: from_wire_vote(request.vote),
            prev_log_id: request.previous.map(|at| log_id(at.into())),
            entries,
            leader_commit: committed,
        })
    }

    async fn append_in_turn(&self, request: AppendEntries) -> Result<AppendEntriesReply, String> {
        let first_log = request.first_log;
        let raft = self.parts.core.raft().clone();
        let append = |request| async move { raft.append_entries(request).await };
        let answer = self.turns.submit(self.admit(request), append).await?;
        let answer = answer.map_err(|error| error.to_string())?;
        if !matches!(answer, Err(AppendError::HigherVote(_))) {
            self.parts.leader_first_entry.set(first_log);
        }
        Ok(match answer {
            // openraft stores all entries of a request, or none.
            Ok(_) => AppendEntriesReply::Success,
            Err(AppendError::Conflict { .. }) => AppendEntriesReply::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendEntriesReply::HigherVote(to_wire_vote(&vote)),
        })
    }
}

impl Peer for PeerService {
    async fn append(
        self,
        _: Context,
        envelope: Envelope,
        request: AppendEntries,
    ) -> Answer<AppendEntriesReply> {
        let entries: Vec<WirePosition> =
            request.previous.into_iter().chain(request.entries.iter().map(WireEntry::at)).collect();
        let (vote, committed) = (request.vote, request.committed);
        self.follow(envelope, vote, &entries, committed, Box::pin(self.append_in_turn(request))).await
    }

    async fn vote(self, _: Context, envelope: Envelope, request: RequestVote) -> Answer<RequestVoteReply> {
        let vote = request.vote;
        let voting =
            async { voted(self.parts.core.raft().vote(vote_request(request, self.parts.vote())).await) };
        self.follow(envelope, vote, &[], None, Box::pin(voting)).await
    }

    async fn pre_vote(
        self,
        _: Context,
        envelope: Envelope,
        request: RequestVote,
    ) -> Answer<RequestVoteReply> {
        let vote = request.vote;
        let voting =
            async { voted(self.parts.core.raft().pre_vote(vote_request(request, self.parts.vote())).await) };
        self.follow(envelope, vote, &[], None, Box::pin(voting)).await
    }

    async fn begin_transfer(
        self,
        _: Context,
        envelope: Envelope,
        head: SnapshotHead,
    ) -> Answer<SnapshotBegun> {
        let SnapshotHead { vote, at, .. } = head;
        let beginning = async {
            // Check the vote before the transfer. openraft checks it again before it installs the snapshot.
            if let Some(higher) = self.parts.vote_above(&from_wire_vote(vote)) {
                return Ok(SnapshotBegun::HigherVote(to_wire_vote(&higher)));
            }
            let _receiving = self.parts.core.health().mark_receiving_snapshot();
            self.parts.transfer.begin(head).await.map(SnapshotBegun::Round)
        };
        self.follow(envelope, vote, &[at], Some(at), Box::pin(beginning)).await
    }

    async fn transfer_step(
        self,
        _: Context,
        envelope: Envelope,
        round: u64,
        number: u64,
        step: TransferStep,
    ) -> Answer<StepAnswer> {
        let storing = async {
            let _receiving = self.parts.core.health().mark_receiving_snapshot();
            self.parts.transfer.step(round, number, step).await
        };
        self.answer_leader(envelope, storing).await
    }

    async fn end_transfer(
        self,
        _: Context,
        envelope: Envelope,
        round: u64,
        end: TransferEnd,
    ) -> Answer<WireVote> {
        self.answer_leader(envelope, self.parts.install(round, end)).await
    }

    async fn distrust(self, _: Context, envelope: Envelope, index: u64) -> Answer<()> {
        self.answer_leader(envelope, self.parts.transfer.distrust(index)).await
    }

    async fn transfer(self, _: Context, envelope: Envelope, request: TransferLeadership) -> Answer<()> {
        let last = request.last.map(|at| log_id(at.into()));
        let request = TransferLeaderRequest::new(from_wire_vote(request.from), request.to, last);
        let taking_over = async {
            let answer = self.parts.core.raft().handle_transfer_leader(request).await;
            answer.map_err(|fatal| fatal.to_string())?.map_err(|refusal| refusal.to_string())
        };
        self.answer(envelope, taking_over).await
    }

    async fn read_index(
        self,
        _: Context,
        envelope: Envelope,
        vote: Option<WireVote>,
    ) -> Answer<Result<Option<WirePosition>, KvError>> {
        let reading = async {
            self.parts.core.peers().deferral.note_follower_read();
            let index = self.parts.core.paired_read_index(envelope.from.node, vote).await;
            Ok(index.map(|at| at.map(WirePosition::from)))
        };
        self.answer(envelope, reading).await
    }

    async fn space_for_snapshot(self, _: Context, envelope: Envelope, bytes: u64) -> Answer<()> {
        let (disk, store) = (self.parts.core.peers().disk.clone(), self.parts.core.store().clone());
        // A rebuild does not wait for GC.
        let freeable_bytes = 0;
        let checking = async {
            let checked =
                run_blocking(move || disk.check_space_for_snapshot(&store, bytes, freeable_bytes)).await;
            checked.map_err(|panic| panic.to_string())?.map_err(|no_space| no_space.to_string())
        };
        self.answer_leader(envelope, checking).await
    }

    async fn moved(self, _: Context, envelope: Envelope, address: String) -> Answer<()> {
        let node = envelope.from.node;
        self.answer(envelope, self.parts.recorder.record_address(node, address)).await
    }

    async fn facts(self, _: Context, envelope: Envelope) -> Answer<Facts> {
        self.answer(envelope, async { Ok(self.parts.facts.own()) }).await
    }

    async fn values(self, _: Context, envelope: Envelope, wanted: WantedValues) -> Answer<SentValues> {
        self.answer(envelope, send_values(&self.parts.core, wanted)).await
    }

    async fn can_read(
        self,
        _: Context,
        envelope: Envelope,
        key: Bytes,
        id: u64,
        start: u64,
        end: u64,
    ) -> Answer<bool> {
        self.answer(envelope, has_intact_bytes(self.parts.core.store().clone(), key, id, start..end)).await
    }

    async fn versions(self, _: Context, envelope: Envelope, range: VersionRange) -> Answer<VersionPage> {
        self.answer(envelope, version_page(&self.parts.core, range)).await
    }

    async fn outcome(self, _: Context, envelope: Envelope, index: u64) -> Answer<Option<Bytes>> {
        let core = &self.parts.core;
        let remembered = || {
            let without_rows = || self.parts.outcomes.of(index).map(|evaluation| evaluation.encode().into());
            kv_lsm::keeping::EntryResult::remembered(core.store(), index).or_else(without_rows)
        };
        let reading = async {
            core.wait_applied(index).await.map_err(|error| error.to_string())?;
            if let Some(result) = remembered() {
                return Ok(Some(result));
            }
            // The state machine notes a result after the store has applied it. If nobody has one, the sender exits.
            core.wait_for_state_machine(index).await.map_err(|error| error.to_string())?;
            Ok(remembered())
        };
        self.answer(envelope, reading).await
    }

    async fn entry(self, _: Context, envelope: Envelope, at: WirePosition) -> Answer<Option<WireEntry>> {
        let (log, at) = (self.parts.core.store().log().clone(), Position::from(at));
        let reading = async {
            let (range, bytes_max, with_values) = (at.index..at.index.saturating_add(1), 0, true);
            let read = run_blocking(move || log.entries(range, bytes_max, with_values)).await;
            let entries = read.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())?;
            let Some(entry) = entries.into_iter().find(|entry| entry.at == at) else { return Ok(None) };
            let entry = from_vlog_entry(entry).map_err(|error| error.to_string())?;
            WireEntry::from_raft(entry).map(Some).map_err(|error| error.to_string())
        };
        self.answer(envelope, reading).await
    }

    async fn compare(self, _: Context, envelope: Envelope, step: ComparisonStep) -> Answer<u64> {
        self.answer(envelope, self.parts.contents.comparison_step(step)).await
    }

    async fn range_end(
        self,
        _: Context,
        envelope: Envelope,
        index: u64,
        from: Bytes,
    ) -> Answer<Option<Bytes>> {
        self.answer(envelope, self.parts.contents.range_end(index, from)).await
    }

    async fn status(self, _: Context, envelope: Envelope) -> Answer<StatusReport> {
        self.answer(envelope, async { Ok(self.parts.poll.report()) }).await
    }
}

/// Lists versions for a member that has lost some.
async fn version_page(core: &Core, range: VersionRange) -> Result<VersionPage, String> {
    let VersionRange { first, last, applied } = range;
    core.wait_applied(applied).await.map_err(|error| error.to_string())?;
    let range = KeyRange { smallest: first.into(), largest: last.into() };
    let store = core.store().clone();
    let listing = run_blocking(move || store.list_versions(&range, VERSION_PAGE_BYTES)).await;
    Ok(listing.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())?.into())
}

/// Returns the term and the command of a client write or timestamp entry.
fn command(entry: &RaftEntry) -> Option<(u64, &Command)> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some((entry.log_id.committed_leader_id().term, command)),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// Converts a request for a node whose vote is `own`.
///
/// In a hand-over, openraft ignores the lease only if the request names the leader that this node follows. The wire has
/// just a flag. But a successor stands in the term after that of its leader, and a term has only one leader.
fn vote_request(request: RequestVote, own: RaftVote) -> VoteRequest<TypeConfig> {
    let succeeds_own_leader = own.committed && request.vote.term.checked_sub(1) == Some(own.leader_id.term);
    VoteRequest {
        vote: from_wire_vote(request.vote),
        last_log_id: request.last.map(|at| log_id(at.into())),
        leadership_transfer_from: (request.leadership_transfer && succeeds_own_leader).then_some(own),
    }
}

fn voted<E: std::fmt::Display>(
    answer: Result<VoteResponse<TypeConfig>, E>,
) -> Result<RequestVoteReply, String> {
    let answer = answer.map_err(|error| error.to_string())?;
    Ok(RequestVoteReply {
        vote: to_wire_vote(&answer.vote),
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(|id| position(id).into()),
    })
}

/// Parts of the node that the requests of other nodes reach. All connections share them.
pub(crate) struct Responder {
    pub core: Arc<Core>,
    pub contents: Arc<Contents>,
    pub facts: Arc<MemberFacts>,
    pub poll: Arc<MemberPoll>,
    pub recorder: Arc<DirectoryRecorder>,
    pub transfer: TransferReceiver,
    pub leader_first_entry: LeaderFirstEntry,
    pub outcomes: Outcomes,
}

impl std::fmt::Debug for Responder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.core.own_status().fmt(f)
    }
}

impl Responder {
    /// Returns the durable vote of this node.
    fn vote(&self) -> RaftVote {
        self.core.raft().metrics().borrow_watched().vote
    }

    /// Returns the vote of this node if it is higher than `other`.
    fn vote_above(&self, other: &RaftVote) -> Option<RaftVote> {
        let ours = self.vote();
        (ours.partial_cmp(other) == Some(Ordering::Greater)).then_some(ours)
    }

    /// Ends the last round of a transfer, and installs its state; returns the current vote of this node.
    async fn install(&self, round: u64, end: TransferEnd) -> Result<WireVote, String> {
        let receiving = self.core.health().mark_receiving_snapshot();
        let (head, received) = self.transfer.end(round, end).await?;
        let (vote, at) = (from_wire_vote(head.vote), Position::from(head.at));
        // Refuse a snapshot that contradicts its vote or the committed entries. Some of them may have been
        // committed since the snapshot began. openraft assumes that such a snapshot does not exist, and
        // would end the process.
        self.core.comparison().check(&vote, [], Some(at))?;
        if at.term > head.vote.term || has_other_committed(self.core.store().log(), at) {
            return Err(format!("a snapshot at {at:?} contradicts its vote or the committed entries"));
        }
        let (membership_at, blob) = head.membership;
        let last_membership = decode_stored_membership(membership_at.map(Position::from), &blob);
        let last_membership = last_membership.map_err(|error| error.to_string())?;
        self.core.time().follow([(at.term, head.time)]).await?;
        let meta = SnapshotMeta { last_log_id: Some(log_id(at)), last_membership };
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(Box::new(received), head.time) };
        let answer = self.core.raft().install_full_snapshot(vote, snapshot).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.vote == vote {
            self.contents.forget_comparison();
            drop(receiving);
            self.core.health().mark_snapshot_installed();
        }
        Ok(to_wire_vote(&answer.vote))
    }
}

#[cfg(test)]
mod tests {
    use kv_vfs::SystemClock;

    use super::*;
    use crate::identity::{BootstrapId, ClusterState, Credentials, Directory, RANGE_ID};
    use crate::raft::storage_tests::{new_store, single_node};

    /// Catches: a delayed hand-over of an earlier leader that ends the lease of the current one.
    #[test]
    fn hand_over_ends_only_the_lease_of_the_term_before() {
        let ended = |leadership_transfer, own| {
            let vote = WireVote { term: 5, node: 2, committed: false };
            vote_request(RequestVote { vote, last: None, leadership_transfer }, own).leadership_transfer_from
        };
        let leader = RaftVote::new_committed(4, 1);
        assert_eq!(ended(true, leader), Some(leader));
        assert_eq!(ended(false, leader), None);
        for other in [RaftVote::new_committed(3, 1), RaftVote::new(4, 1), RaftVote::new_committed(5, 3)] {
            assert_eq!(ended(true, other), None);
        }
    }

    /// Catches: a node that can act as another one with its own certificate.
    #[tokio::test(flavor = "multi_thread")]
    async fn requests_count_only_for_the_node_in_the_certificate() {
        let store = new_store();
        let node =
            RaftNode::start(&single_node(Arc::new(SystemClock::default())), store.clone()).await.unwrap();
        let service = PeerService::new(node.clone(), AllowedNodes::Named([2].into()));
        for (sender, is_refused) in [(3, true), (2, false)] {
            let cluster = ClusterState::Listed([0; 16]);
            let from =
                Credentials { range_id: RANGE_ID, node: sender, directory: 1, cluster, membership: None };
            let envelope = Envelope { from, recorded: None };
            let answer = service.clone().status(tarpc::context::current(), envelope).await;
            let refused = matches!(answer, Err(Declined::Failed(why)) if why.contains("certificate"));
            assert_eq!(refused, is_refused, "node {sender}");
        }
        node.shutdown().await;
        store.stop();
    }

    /// Catches: a node with an emptied disk, started without its list of members, that accepts writes for itself although
    /// nodes of its cluster call it.
    #[tokio::test(flavor = "multi_thread")]
    async fn emptied_node_that_its_cluster_calls_accepts_no_writes() {
        let store = new_store();
        let node =
            RaftNode::start(&single_node(Arc::new(SystemClock::default())), store.clone()).await.unwrap();
        node.raft().wait(None).current_leader(1, "it is alone").await.unwrap();
        let service = PeerService::new(node.clone(), AllowedNodes::Any);
        let cluster = ClusterState::Bootstrapped(BootstrapId { cluster_id: [7; 16], number: 7 });
        let from = Credentials { range_id: RANGE_ID, node: 2, directory: 1, cluster, membership: None };
        let envelope = Envelope { from, recorded: Some(Directory::Is(9)) };
        drop(service.status(tarpc::context::current(), envelope).await);
        let write = || node.write(vec![kv_vlog::Op::Delete { key: "k".into() }]);
        assert!(matches!(write().await, Err(kv_api::KvError::Unavailable(_))));
        node.shutdown().await;
        store.stop();
    }
}
