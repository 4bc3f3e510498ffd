//! Client side of the communication between nodes, with the interface that openraft requires.
//!
//! A pipeline to each follower sends requests without waiting for earlier answers, and passes the answers to openraft in
//! order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use kv_api::transport::Dialer;
use kv_lsm::transfer::RoundLimits;
use kv_lsm::{StateExport, Store};
use openraft::OptionalSend;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;

use super::connection::{
    CallError, Contact, Contacts, OpenConnection, PeerConnection, PeerTarget, peer_call,
};
use super::deferral::Deferral;
use super::wire::{
    AppendEntries, AppendEntriesReply, RequestVote, SnapshotBegun, SnapshotHead, TransferLeadership,
    WireEntry, WirePosition, WireVote, from_wire_vote, to_wire_vote,
};
use super::{CONTROL, ENTRIES, MemberAddresses, PausedMember, SNAPSHOTS};
use crate::disk::DiskGuard;
use crate::healing::requests::Healer;
use crate::identity::RaftMember;
use crate::raft::admission::Admission;
use crate::raft::log_holds::{LogHold, LogHolds};
use crate::raft::retention::PurgeFloor;
use crate::raft::storage::SnapshotData;
use crate::raft::transfer::progress::ProgressReporter;
use crate::raft::transfer::sender::RoundSender;
use crate::raft::transfer::target::{RESUME_MAX, TransferTarget};
use crate::raft::types::{RaftLogId, RaftVote, TypeConfig, encode_stored_membership, log_id, position};

const LOG: &str = "kvnode::raft::peer::network";

/// Maximum time in which a follower must make received entries durable. It is long, because a slow disk does
/// not mean that the node is down.
const ENTRIES_DEADLINE: Duration = Duration::from_secs(10);

/// Makes connections to the other members.
#[derive(Clone)]
pub(crate) struct Peers {
    pub healer: Healer,
    pub admission: Admission,
    pub addresses: MemberAddresses,
    pub dialer: Arc<dyn Dialer>,
    /// Cluster version of this program.
    pub cluster_version: u32,
    pub disk: DiskGuard,
    pub store: Arc<Store>,
    /// First entry that is kept. A stream that needs earlier entries ends, and the follower gets a snapshot.
    pub floor: PurgeFloor,
    pub contacts: Contacts,
    /// Connections for small and urgent messages, one to each member. All such messages to a member share its
    /// connection, so that a candidate has open connections for its vote requests.
    pub control: Arc<Mutex<BTreeMap<u64, PeerConnection>>>,
    pub deferral: Deferral,
    pub log_holds: LogHolds,
    pub withholding: PausedMember,
    /// Maximum rate at which a transfer is sent, in bytes per second; 0: unlimited.
    pub snapshot_bytes_per_second_max: u64,
    pub round_limits: RoundLimits,
}

impl Peers {
    fn target(&self, node_id: u64) -> PeerTarget {
        let (admission, addresses) = (self.admission.clone(), self.addresses.clone());
        PeerTarget {
            node_id,
            addresses,
            dialer: self.dialer.clone(),
            admission,
            cluster_version: self.cluster_version,
        }
    }

    /// Returns a connection of its own to a node that need not be a member.
    pub(crate) fn separate(&self, node_id: u64) -> PeerConnection {
        PeerConnection::new(self.target(node_id), CONTROL)
    }

    /// Returns the connection to a member for votes, status requests and other small messages.
    pub(crate) fn control(&self, node_id: u64) -> PeerConnection {
        self.control.lock().entry(node_id).or_insert_with(|| self.separate(node_id)).clone()
    }
}

/// Connections to one member, each opened when it is needed. openraft creates one `PeerNetwork` for entries
/// and another one for heartbeats. So heartbeats have their own connection, although both use the service
/// [`ENTRIES`].
pub(crate) struct PeerNetwork {
    control: PeerConnection,
    entries: PeerConnection,
    snapshots: TransferTarget,
    /// Progress of a transfer between two of its rounds.
    unfinished: Option<ProgressReporter>,
    leader: Arc<Leader>,
    /// True if openraft uses this for heartbeats.
    sends_heartbeats: bool,
}

/// State of this leader that each request to one follower needs.
struct Leader {
    member: u64,
    peers: Peers,
    contact: Contact,
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = PeerNetwork;

    async fn new_client(&mut self, member: u64, _: &RaftMember) -> PeerNetwork {
        let leader = Leader { member, peers: self.clone(), contact: self.contacts.of(member) };
        let target = self.target(member);
        PeerNetwork {
            control: self.control(member),
            entries: PeerConnection::new(target.clone(), ENTRIES),
            snapshots: TransferTarget {
                member,
                connection: PeerConnection::new(target, SNAPSHOTS),
                contact: leader.contact.clone(),
                bytes_per_second_max: self.snapshot_bytes_per_second_max,
                disk: self.disk.clone(),
                store: self.store.clone(),
                healer: self.healer.clone(),
                round_limits: self.round_limits,
            },
            unfinished: None,
            leader: Arc::new(leader),
            sends_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, member: u64, node: &RaftMember) -> PeerNetwork {
        PeerNetwork { sends_heartbeats: true, ..self.new_client(member, node).await }
    }
}

/// Error of a peer that may be down: openraft waits before it tries again.
fn unreachable(why: impl std::fmt::Display) -> RPCError<TypeConfig> {
    Unreachable::from_string(why.to_string()).into()
}

/// Error of this node, not of the peer.
fn local_error(why: impl std::fmt::Display) -> RPCError<TypeConfig> {
    NetworkError::from_string(why).into()
}

/// Ends a call, dialling included, at the deadline that openraft has set for it. openraft itself waits for each call. So
/// votes would queue up behind the dialling of a silent member, and its heartbeats would stay on a dead connection.
async fn in_time<T>(option: &RPCOption, call: impl Future<Output = T>) -> Result<T, RPCError<TypeConfig>> {
    tokio::time::timeout(option.hard_ttl(), call).await.map_err(|_| unreachable("no answer in time"))
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    /// Sends a single request. openraft uses [`Self::stream_append`] for heartbeats and entries.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> StreamAnswer {
        let connected = self.entries.connect().await.map_err(unreachable)?;
        append(&connected, &self.leader, rpc).await
    }

    /// Sends requests without waiting for the answers to earlier ones. The answers are in the order of the
    /// requests.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, StreamAnswer>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let (connection, leader) = (self.entries.clone(), self.leader.clone());
        let sends_heartbeats = self.sends_heartbeats;
        Box::pin(async move {
            if sends_heartbeats {
                let send = move |rpc| heartbeat(connection.clone(), leader.clone(), rpc, option.clone());
                return Ok(requests.then(send).boxed());
            }
            let connected = connection.connect().await.map_err(unreachable)?;
            let mut deferral = leader.peers.deferral.stream();
            let sent = requests.then(move |rpc| {
                let bare = rpc.entries.is_empty();
                let is_due = deferral.next(bare && rpc.leader_commit >= last_of(&rpc));
                let (connected, leader) = (connected.clone(), leader.clone());
                // A replaced request has no answer. openraft takes the answer to the next one for both.
                let call = async move {
                    if let Some(is_due) = is_due
                        && !is_due.await
                    {
                        return (None, true);
                    }
                    if bare && delays_purge(&leader.peers, &rpc) {
                        return (Some(Err(local_error(TOO_FAR_BEHIND))), false);
                    }
                    let (answer, is_complete) = append_in_stream(connected, leader, rpc).await;
                    (Some(answer), is_complete)
                };
                queue_now(call)
            });
            Ok(answers(sent.boxed()).filter_map(std::future::ready).boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = vote_request(&rpc);
        let answer =
            in_time(&option, self.control.call(option.hard_ttl(), peer_call!(vote(request)))).await?;
        voted(answer, &rpc.vote, self.leader.member)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = vote_request(&rpc);
        let answer =
            in_time(&option, self.control.call(option.hard_ttl(), peer_call!(pre_vote(request)))).await?;
        // The request has the next term, in which this node has not voted yet.
        let own = RaftVote::new(rpc.vote.leader_id.term.saturating_sub(1), rpc.vote.leader_id.voted_for);
        voted(answer, &own, self.leader.member)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (meta, SnapshotData::Sent(export)) = (snapshot.meta, snapshot.snapshot) else {
            return Err(local_error("a snapshot that was received is not sent on").into());
        };
        let Some(at) = meta.last_log_id else {
            return Err(local_error("there is nothing to send yet").into());
        };
        let (membership_at, blob) = encode_stored_membership(&meta.last_membership).map_err(local_error)?;
        let log_hold = self.leader.peers.log_holds.begin(self.leader.member, at.index());
        let head = SnapshotHead {
            vote: to_wire_vote(&vote),
            at: position(&at).into(),
            time: export.time(),
            membership: (membership_at.map(WirePosition::from), blob),
        };
        let Leader { member, contact, .. } = &*self.leader;
        let mut report = self.unfinished.take().unwrap_or_else(|| ProgressReporter::begin(contact.clone()));
        let began = report.elapsed();
        let mut cancel = std::pin::pin!(cancel);
        let sent = tokio::select! {
            closed = &mut cancel => return Err(closed.into()),
            sent = send_round(&self.snapshots, head, *export, &log_hold, &mut report) => sent,
        };
        // For the contact, a snapshot counts as a request with entries.
        let has_entries = true;
        match sent {
            Ok(Some(answered)) => {
                tracing::info!(target: LOG, node = member, seconds = report.elapsed().as_secs(), "a transfer has ended");
                log_hold.keep_until_caught_up();
                contact.record_accepted(has_entries);
                Ok(SnapshotResponse::new(vote_of_member(answered, &vote, *member)))
            }
            Ok(None) => {
                self.unfinished = Some(report);
                Err(unreachable("values are left for the next round of the transfer").into())
            }
            Err(why) => {
                // A member that lacks space refuses after each survey, and that of a large store takes minutes.
                let pause = if report.is_comparing() { report.elapsed() - began } else { Duration::ZERO };
                drop((report, log_hold));
                if let CallError::Declined(why) = &why {
                    contact.record_refused(has_entries, &format!("no snapshot was installed: {why}"));
                    if let Ok(closed) = tokio::time::timeout(pause.min(RESUME_MAX), cancel).await {
                        return Err(closed.into());
                    }
                }
                Err(unreachable(why).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let transfer = TransferLeadership {
            from: to_wire_vote(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(|id| position(id).into()),
        };
        let call = self.control.call(option.hard_ttl(), peer_call!(transfer(transfer)));
        in_time(&option, call).await?.map_err(unreachable)?;
        let accepted = Ok(());
        Ok(accepted)
    }
}

/// Sends a round of a transfer. Returns the vote of the member; `None` if further rounds must follow.
async fn send_round(
    target: &TransferTarget,
    head: SnapshotHead,
    export: StateExport,
    log_hold: &LogHold,
    report: &mut ProgressReporter,
) -> Result<Option<WireVote>, CallError> {
    match target.connection.call(ENTRIES_DEADLINE, peer_call!(begin_transfer(head))).await? {
        SnapshotBegun::Round(round) => RoundSender::new(target, round, report).run(export, log_hold).await,
        SnapshotBegun::HigherVote(vote) => Ok(Some(vote)),
    }
}

/// Reason for the end of a stream whose next entry is purged, or soon will be.
const TOO_FAR_BEHIND: &str = "the follower is too far behind: it gets a snapshot";

/// Returns true if a purge waits for the end of the stream of this request. A stream whose next entry is damaged has only empty
/// requests, and would never end: the follower would get neither the entry nor a snapshot.
fn delays_purge(peers: &Peers, rpc: &AppendEntriesRequest<TypeConfig>) -> bool {
    let next_kept = peers.floor.next_kept();
    rpc.prev_log_id.map_or(0, |id| id.index() + 1) < next_kept
        && peers.store.log().state().purged.map_or(0, |at| at.index + 1) < next_kept
}

type StreamAnswer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

async fn append(
    connected: &OpenConnection,
    leader: &Leader,
    rpc: AppendEntriesRequest<TypeConfig>,
) -> StreamAnswer {
    let Leader { peers: Peers { floor, admission, .. }, contact, member } = leader;
    let has_entries = !rpc.entries.is_empty();
    let last = last_of(&rpc);
    let request = AppendEntries {
        vote: to_wire_vote(&rpc.vote),
        previous: rpc.prev_log_id.as_ref().map(|id| position(id).into()),
        committed: rpc.leader_commit.as_ref().map(|id| position(id).into()),
        first_log: floor.next_kept(),
        quorum_age_ms: admission.quorum_age_ms(),
        entries: rpc
            .entries
            .into_iter()
            .map(WireEntry::from_raft)
            .collect::<Result<_, _>>()
            .map_err(local_error)?,
    };
    let sending = has_entries.then(|| contact.sending());
    let answer = connected.call_while_moving(ENTRIES_DEADLINE, peer_call!(append(request))).await;
    drop(sending);
    match &answer {
        Ok(_) => contact.record_accepted(has_entries),
        Err(CallError::Declined(why)) => contact.record_refused(has_entries, why),
        Err(CallError::Unreachable(_)) => {}
    }
    let answer = answer.map_err(unreachable)?;
    Ok(match answer {
        AppendEntriesReply::Success => Ok(last),
        AppendEntriesReply::Partial(at) => Ok(at.map(|at| log_id(at.into()))),
        AppendEntriesReply::Conflict => {
            let log_id = rpc.prev_log_id.ok_or_else(|| unreachable("a conflict before the first entry"))?;
            // The wire has no hint, so openraft finds the last common entry by binary search.
            Err(AppendError::Conflict { log_id, hint: None })
        }
        AppendEntriesReply::HigherVote(vote) => {
            Err(AppendError::HigherVote(vote_of_member(vote, &rpc.vote, *member)))
        }
    })
}

/// Sends a heartbeat when it is due.
async fn heartbeat(
    connection: PeerConnection,
    leader: Arc<Leader>,
    rpc: AppendEntriesRequest<TypeConfig>,
    option: RPCOption,
) -> StreamAnswer {
    let Leader { member, peers: Peers { admission, deferral, .. }, .. } = &*leader;
    let sending = async {
        let connected = connection.connect().await.map_err(unreachable)?;
        let voters: Vec<u64> = admission.membership().membership().voter_ids().collect();
        deferral.heartbeat_due(*member, admission.credentials().node, &voters).await;
        deferral.time_heartbeat(*member, append_in_stream(connected, leader.clone(), rpc)).await.0
    };
    in_time(&option, sending).await?
}

/// Sends one request of a pipeline. The second result is true if the follower has stored all entries of the
/// request.
async fn append_in_stream(
    connected: OpenConnection,
    leader: Arc<Leader>,
    rpc: AppendEntriesRequest<TypeConfig>,
) -> (StreamAnswer, bool) {
    let previous = rpc.prev_log_id;
    if !rpc.entries.is_empty() && leader.peers.withholding.covers(leader.member) {
        return (Err(unreachable("the follower is rebuilt: it gets a snapshot")), false);
    }
    // Requests without entries are still sent: heartbeats must continue while the follower receives a
    // snapshot.
    if !rpc.entries.is_empty() && previous.map_or(0, |id| id.index() + 1) < leader.peers.floor.next_kept() {
        return (Err(local_error(TOO_FAR_BEHIND)), false);
    }
    let last = last_of(&rpc);
    let answer = append(&connected, &leader, rpc).await;
    let is_complete = matches!(&answer, Ok(Ok(stored)) if *stored == last);
    (answer, is_complete)
}

/// Returns the last entry that the follower has after it has accepted the request.
fn last_of(rpc: &AppendEntriesRequest<TypeConfig>) -> Option<RaftLogId> {
    rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id)
}

fn vote_request(rpc: &VoteRequest<TypeConfig>) -> RequestVote {
    RequestVote {
        vote: to_wire_vote(&rpc.vote),
        last: rpc.last_log_id.as_ref().map(|id| position(id).into()),
        leadership_transfer: rpc.leadership_transfer_from.is_some(),
    }
}

fn voted(
    answer: Result<super::wire::RequestVoteReply, CallError>,
    own: &RaftVote,
    member: u64,
) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
    let answer = answer.map_err(unreachable)?;
    let last = answer.last.map(|at| log_id(at.into()));
    Ok(VoteResponse::new(vote_of_member(answer.vote, own, member), last, answer.granted))
}

/// Converts the vote with which `member` has answered a request that this node sent with the vote `own`.
///
/// The member may have voted for this node in a later term, before this node lost its data directory. openraft would
/// adopt that vote, and keep leading without an election. So it is passed on as a vote for the member, and this node steps
/// down. That vote elects nobody: a member that has voted for another node is no candidate in the same term.
fn vote_of_member(answered: WireVote, own: &RaftVote, member: u64) -> RaftVote {
    let vote = from_wire_vote(answered);
    let is_later_vote_for_this_node =
        vote.leader_id.voted_for == own.leader_id.voted_for && vote.leader_id.term > own.leader_id.term;
    if is_later_vote_for_this_node { RaftVote::new(vote.leader_id.term, member) } else { vote }
}

/// Maximum number of requests in flight to one follower.
const WIDTH: usize = 8;

/// Returns the answers to requests that have been sent, in their order. Each answer comes with true if the follower has
/// stored all entries of the request. Ends after the first one without, because all later requests are void then.
fn answers<A: Send + 'static>(
    sent: BoxStream<'static, BoxFuture<'static, (A, bool)>>,
) -> BoxStream<'static, A> {
    let next = |answers: Option<BoxStream<'static, (A, bool)>>| async move {
        let mut answers = answers?;
        let (answer, is_complete) = answers.next().await?;
        Some((answer, is_complete.then_some(answers)))
    };
    stream::unfold(Some(sent.buffered(WIDTH).boxed()), next).boxed()
}

/// Polls `call` once, so that its request is queued before the next request is created. Otherwise, entries
/// could overtake earlier ones. The follower would answer with a conflict, and openraft treats that as a loss
/// of acknowledged entries.
///
/// The call is exempt from the budget that tokio gives each task: if the budget were used up, the first poll
/// would queue nothing.
pub(super) async fn queue_now<T: Send + 'static>(
    call: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    let mut call = Box::pin(tokio::task::unconstrained(call));
    match futures::poll!(call.as_mut()) {
        Poll::Ready(done) => Box::pin(std::future::ready(done)),
        Poll::Pending => call,
    }
}

/// Order of the requests that a follower receives over one connection. Clones share it.
///
/// Before a request reaches openraft, its admission can wait for the disk. Later requests must not overtake
/// it meanwhile: openraft would refuse them as a conflict, and the leader would send all entries again.
#[derive(Clone, Debug, Default)]
pub(super) struct Turns(Arc<tokio::sync::Mutex<()>>);

impl Turns {
    /// Waits for earlier requests and for `admission`, and passes the admitted request to `submit`. The first
    /// poll of this function decides the place of the request in the order.
    pub(super) async fn submit<R, E, F, T>(
        &self,
        admission: impl Future<Output = Result<R, E>>,
        submit: impl FnOnce(R) -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let turn = self.0.lock().await;
        let submitted = queue_now(submit(admission.await?)).await;
        drop(turn);
        Ok(submitted.await)
    }
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;
