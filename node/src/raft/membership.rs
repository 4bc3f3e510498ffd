//! Membership changes that an operator or a joining node requests, and contact to the cluster through the addresses in
//! the settings.
//!
//! [`CurrentMembership::plan`] decides whether a change is allowed, and by which steps it is made.
//! [`bootstrap`](super::bootstrap) makes the automatic changes, such as giving a vote to a node that has caught up.
//!
//! A node that joins asks to become a member. The leader then sends it the log, and gives it a vote. A member
//! uses the addresses to find the other members, which may have moved or joined while it was down.
//!
//! `RaftMember` is a member as the log records it, `Member` is a member as clients see it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{AdminClient, AdminRequest, AdminResponse};
use kv_api::members::{Member, MemberChange, MemberRole, MembersChange};
use kv_api::transport::client::{connect, connect_anonymously};
use kv_api::transport::{ClientTransport, Service, Welcome, context};
use kv_vfs::planted_bug;
use openraft::ChangeMembers;
use tarpc::client::RpcError;
use tokio::time::{sleep, timeout};

use super::node::RaftNode;
use super::peer::ReportedBy;
use super::start::Join;
use super::types::RaftMembership;
use crate::config::Address;
use crate::identity::{BootstrapPhase, Directory, RaftMember, Stage, new_bootstrap};
use crate::tls;

/// Timeout of a request, dialling included.
const ADMIN_DEADLINE: Duration = Duration::from_secs(15);
/// Time between two rounds through all addresses.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a leader sends its first entries to a restarted member.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of redirects to a leader in one round.
const REDIRECTS_MAX: usize = 3;
/// Maximum length of the address of a member; a host name has at most 253 bytes. Each flush records all addresses, and
/// the store stops if they exceed the length of a change-set.
const ADDRESS_BYTES_MAX: usize = 300;

const NEEDS_TOKENS: &str = "the nodes of the cluster refuse clients without a token, and this node would give \
     them all data: start it with `require_tokens = true` in its settings, or with the environment variable \
     KVNODE_REQUIRE_TOKENS=true";

/// Step of a membership change, in the form that openraft accepts.
pub(super) type Step = ChangeMembers<u64, RaftMember>;

/// Input of the decision about a membership change.
struct CurrentMembership<'a> {
    members: &'a RaftMembership,
    /// Number of this node, which leads.
    own: u64,
    /// Number of the data directory of this node.
    own_directory: u64,
    cluster_id: [u8; 16],
    /// Members that answer, this one included.
    answering: BTreeSet<u64>,
}

/// Steps of a change. Without steps, nothing is left to do.
#[derive(Debug, Default)]
struct Plan {
    steps: Vec<Step>,
    /// True if members that lose their vote stay as learners; false if they are removed.
    retain: bool,
    /// Members after the change.
    after: Vec<Member>,
}

impl CurrentMembership<'_> {
    fn plan(&self, change: &MemberChange) -> Result<Plan, KvError> {
        match change {
            MemberChange::Add { id, addr, learner } => self.add(*id, addr, *learner),
            MemberChange::Promote { id } => self.promote(*id),
            MemberChange::Demote { id } => self.demote(*id),
            MemberChange::Remove { id } => self.remove(*id),
            MemberChange::Replace { old, new, addr } => self.replace(*old, *new, addr),
            // `change_members` transfers leadership without a plan.
            MemberChange::TransferLeader { .. } => {
                Ok(Plan { after: client_view(self.members), ..Plan::default() })
            }
        }
    }

    fn add(&self, id: u64, addr: &str, learner: bool) -> Result<Plan, KvError> {
        self.check_address(id, addr)?;
        let mut after = client_view(self.members);
        after.retain(|member| member.id != id);
        let role = if learner { MemberRole::Learner } else { MemberRole::Voter };
        after.push(Member { id, addr: addr.into(), role });
        after.sort_by_key(|member| member.id);
        match self.members.get_node(&id) {
            // The joining node or an operator has repeated the request. If the node runs with another
            // directory than the recorded one, the other nodes refuse it, and tell it the reason.
            Some(member) if member.addr == addr && member.learner == learner => {
                return Ok(Plan { after, ..Plan::default() });
            }
            Some(member) if id == self.own || member.directory != Directory::Awaited => {
                return invalid(format!(
                    "node {id} is a member already, at {}: choose a number that is not in use; if its disk \
                     was lost, run kvadmin cluster replace-node {id} {id} {addr}",
                    member.addr
                ));
            }
            // A new member, or one that has not joined yet and gets another address or role.
            _ => {}
        }
        Ok(Plan { steps: vec![self.await_node(id, addr, learner)], retain: true, after })
    }

    /// Returns the step that adds a member whose data directory is not recorded yet.
    fn await_node(&self, id: u64, addr: &str, learner: bool) -> Step {
        let nodes = || self.members.nodes().map(|(_, member)| member);
        let new = RaftMember {
            addr: addr.into(),
            directory: Directory::Awaited,
            bootstrap: nodes().find_map(|member| member.bootstrap),
            phase: nodes().map(|member| member.phase).max().unwrap_or_default(),
            learner,
        };
        let mut changed = BTreeMap::from([(id, new)]);
        let alone = self.members.get_node(&self.own).filter(|_| nodes().count() == 1);
        if let Some(own) = alone
            && !planted_bug::is("node that ran alone grows without a bootstrap")
        {
            // A single node may have no bootstrap: it had no other directory to distinguish from its own. So
            // the cluster is bootstrapped when the second node is added.
            let bootstrap = Some(own.bootstrap.unwrap_or_else(|| new_bootstrap(self.cluster_id)));
            // Record the current directory: it may be a new copy of the recorded one, and the second node
            // would refuse the copy.
            let directory = Directory::Is(self.own_directory);
            changed.insert(self.own, RaftMember { directory, learner: false, ..own.clone() });
            for member in changed.values_mut() {
                (member.bootstrap, member.phase) = (bootstrap, BootstrapPhase::Open);
            }
        }
        Step::SetNodes(changed)
    }

    fn promote(&self, id: u64) -> Result<Plan, KvError> {
        let member = self.member(id)?;
        let after = with_role(self.members, id, MemberRole::Voter);
        if !member.learner {
            return Ok(Plan { after, ..Plan::default() });
        }
        if !self.answering.contains(&id) {
            return invalid(format!("node {id} does not answer: start it first"));
        }
        // When the node has caught up, `bootstrap` records its directory again, and gives the node a vote.
        let promoted = RaftMember { directory: Directory::Awaited, learner: false, ..member.clone() };
        Ok(Plan { steps: vec![Step::SetNodes([(id, promoted)].into())], retain: true, after })
    }

    fn demote(&self, id: u64) -> Result<Plan, KvError> {
        let member = self.member(id)?;
        let after = with_role(self.members, id, MemberRole::Learner);
        if member.learner {
            return Ok(Plan { after, ..Plan::default() });
        }
        let mut steps = vec![Step::SetNodes([(id, RaftMember { learner: true, ..member.clone() })].into())];
        if self.has_vote(id) {
            self.check_majorities_without(id)?;
            steps.push(Step::RemoveVoters([id].into()));
        }
        Ok(Plan { steps, retain: true, after })
    }

    fn remove(&self, id: u64) -> Result<Plan, KvError> {
        self.member(id)?;
        let mut after = client_view(self.members);
        after.retain(|member| member.id != id);
        let step = if self.has_vote(id) {
            self.check_majorities_without(id)?;
            Step::RemoveVoters([id].into())
        } else {
            Step::RemoveNodes([id].into())
        };
        Ok(Plan { steps: vec![step], retain: false, after })
    }

    fn replace(&self, old: u64, new: u64, addr: &str) -> Result<Plan, KvError> {
        let member = self.member(old)?;
        if new != old && self.members.get_node(&new).is_some() {
            return invalid(format!("node {new} is a member already: choose a number that is not in use"));
        }
        // Check the address as one of the old node, because the new node may take it over. The check also
        // refuses node number 0, so pass on the new number if it is 0.
        let owner = if new == 0 { new } else { old };
        self.check_address(owner, addr)?;
        let is_running =
            old == self.own || self.answering.contains(&old) && member.directory != Directory::Awaited;
        if is_running {
            return invalid(format!(
                "node {old} runs with the directory that the cluster knows: stop it first; or start a new \
                 node with another number and --join, and remove node {old} afterwards"
            ));
        }
        self.check_majorities_without(old)?;
        let add_new = self.await_node(new, addr, member.learner);
        let steps = match self.has_vote(old) {
            true => vec![add_new, Step::RemoveVoters([old].into())],
            false if new == old => vec![add_new],
            false => vec![add_new, Step::RemoveNodes([old].into())],
        };
        let mut after = client_view(self.members);
        after.retain(|member| member.id != old);
        let role = if member.learner { MemberRole::Learner } else { MemberRole::Voter };
        after.push(Member { id: new, addr: addr.into(), role });
        after.sort_by_key(|member| member.id);
        // If the number stays the same, the member stays as a learner until it has caught up.
        Ok(Plan { steps, retain: new == old, after })
    }

    fn member(&self, id: u64) -> Result<&RaftMember, KvError> {
        let ids = || self.members.nodes().map(|(id, _)| id.to_string()).collect::<Vec<_>>().join(", ");
        let unknown =
            || KvError::Invalid(format!("there is no node {id} in this cluster; its members are {}", ids()));
        self.members.get_node(&id).ok_or_else(unknown)
    }

    fn has_vote(&self, id: u64) -> bool {
        self.members.voter_ids().any(|voter| voter == id)
    }

    /// Returns an error if the members cannot reach node `id` at this address, or node `id` cannot reach
    /// them.
    fn check_address(&self, id: u64, addr: &str) -> Result<(), KvError> {
        if addr.len() > ADDRESS_BYTES_MAX {
            return invalid(format!(
                "the address of node {id} has more than {ADDRESS_BYTES_MAX} bytes: give HOST:PORT"
            ));
        }
        let address: Address = addr.parse().map_err(|error| KvError::Invalid(format!("{error}")))?;
        if id == 0 {
            return invalid("node numbers start at 1".into());
        }
        if address.is_wildcard() || address.port() == 0 {
            return invalid(format!(
                "{addr} is not HOST:PORT: other nodes need an address at which they reach node {id}"
            ));
        }
        let others = || self.members.nodes().filter(|(other, _)| **other != id);
        if let Some((other, _)) = others().find(|(_, member)| member.addr == addr) {
            return invalid(format!("{addr} is the address of node {other}"));
        }
        for (other, member) in others() {
            let Ok(known) = member.addr.parse::<Address>() else { continue };
            if address.is_loopback() && !known.is_loopback() {
                return invalid(format!(
                    "{addr} can be reached from its own machine only, and node {other} is at {known}: start \
                     node {id} with a --listen or --advertise address that the other nodes can reach"
                ));
            }
            if known.is_wildcard() || known.is_loopback() && !address.is_loopback() {
                return invalid(format!(
                    "the cluster knows node {other} as {known}, by which other machines cannot reach it: \
                     start it with --advertise HOST:PORT first"
                ));
            }
        }
        Ok(())
    }

    /// Returns an error if voter `id` cannot be removed now. Both a majority of the current voters and a
    /// majority of the remaining ones must accept the change.
    fn check_majorities_without(&self, id: u64) -> Result<(), KvError> {
        let voters: Vec<u64> = self.members.voter_ids().collect();
        let remaining: Vec<u64> = voters.iter().copied().filter(|voter| *voter != id).collect();
        if remaining.is_empty() {
            return invalid(format!("node {id} is the only one with a vote: without it there is no cluster"));
        }
        for group in [&remaining, &voters] {
            let silent: Vec<u64> = group.iter().copied().filter(|id| !self.answering.contains(id)).collect();
            if 2 * silent.len() >= group.len() {
                return Err(KvError::Failed(format!(
                    "the change needs a majority of nodes {group:?}, and {silent:?} do not answer: start \
                     them, or remove or replace them first. If a majority is lost for good, see `kvadmin recover`"
                )));
            }
        }
        Ok(())
    }
}

fn invalid<T>(why: String) -> Result<T, KvError> {
    Err(KvError::Invalid(why))
}

/// Converts the members for clients.
fn client_view(members: &RaftMembership) -> Vec<Member> {
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let role = |id: &u64, member: &RaftMember| match member.learner {
        true => MemberRole::Learner,
        false if voters.contains(id) => MemberRole::Voter,
        false => MemberRole::Joining,
    };
    let seen = |(id, member): (&u64, &RaftMember)| Member {
        id: *id,
        addr: member.addr.clone(),
        role: role(id, member),
    };
    members.nodes().map(seen).collect()
}

/// Returns the members for clients, as they are after member `id` has got this role.
fn with_role(members: &RaftMembership, id: u64, role: MemberRole) -> Vec<Member> {
    let mut after = client_view(members);
    after.iter_mut().filter(|member| member.id == id).for_each(|member| member.role = role);
    after
}

/// Returns the members for clients. A member whose vote is not committed yet is still joining: until then, a
/// write may need a majority without it.
fn committed_view(members: &RaftMembership, committed: &RaftMembership) -> Vec<Member> {
    let mut view = client_view(members);
    for member in &mut view {
        // During a change of the voters, the first list is the old one: only joining members are missing there.
        let has_vote = committed.get_joint_config().first().is_none_or(|voters| voters.contains(&member.id));
        if member.role == MemberRole::Voter && !has_vote {
            member.role = MemberRole::Joining;
        }
    }
    view
}

impl RaftNode {
    /// Returns the members that this node knows.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let (members, committed) = self.admission().memberships();
        committed_view(members.membership(), committed.membership())
    }

    /// Changes the members, or only returns what would change.
    ///
    /// # Errors
    /// The change is a mistake, no majority answers, or this node does not lead.
    pub async fn change_members(
        &self,
        change: MemberChange,
        dry_run: bool,
    ) -> Result<MembersChange, KvError> {
        if let MemberChange::TransferLeader { id } = change {
            match dry_run {
                true => self.check_successor(id).await?,
                false => self.transfer_leader(id).await?,
            }
            return Ok(MembersChange { before: self.members(), after: self.members() });
        }
        self.leading_term().ok_or_else(|| self.not_leading())?;
        if !dry_run {
            // The cluster must be bootstrapped first: until then, its members refuse nodes that were started with
            // another list of members.
            self.open_for_writes().await?;
        }
        let membership = self.admission().membership();
        let members = membership.membership();
        let is_changing = members.get_joint_config().len() > 1;
        if self.stage(&membership) == Stage::Unrecorded || is_changing {
            // After an upgrade from the oldest supported version, the leader first records all directories.
            // Until then, every directory with any log entries may vote. A new member could then vote
            // although it has only a part of the log.
            let why = "another change of the members is in progress; try again in a moment";
            return Err(KvError::Unavailable(why.into()));
        }
        let current = CurrentMembership {
            members,
            own: self.id(),
            own_directory: self.admission().credentials().directory,
            cluster_id: self.cluster_id(),
            answering: self.answering().await,
        };
        let plan = current.plan(&change)?;
        self.check_features_of_new_member(&change).await?;
        let done = MembersChange { before: client_view(members), after: plan.after };
        if dry_run || plan.steps.is_empty() {
            return Ok(done);
        }
        let keeps_own_vote =
            done.after.iter().any(|member| member.id == self.id() && member.role == MemberRole::Voter);
        if !keeps_own_vote {
            // A leader without a vote could not complete the change. So hand over leadership, and let the
            // client repeat the request at the next leader.
            self.resign_leadership().await;
            return Err(self.not_leading());
        }
        tracing::info!("changing the members: {change:?}");
        self.change_retaining(&membership, plan.steps, plan.retain).await.map_err(KvError::Unavailable)?;
        Ok(done)
    }
}

/// Identity of this node on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Identity {
    /// Node, which its certificate proves.
    Node,
    /// Client without a certificate.
    Anonymous,
}

impl RaftNode {
    /// Asks the nodes at the given addresses until a leader adds this node to the cluster.
    ///
    /// # Errors
    /// The reason why the cluster refuses this node, which must then stop.
    pub(super) async fn join(self, join: Join) -> Result<(), String> {
        let change = MemberChange::Add { id: self.id(), addr: self.address(), learner: join.learner };
        let mut last_why = String::new();
        loop {
            let mut to_ask: VecDeque<String> = join.addresses.iter().cloned().collect();
            let mut redirects = 0;
            while let Some(address) = to_ask.pop_front() {
                // If the cluster refuses clients without a token, this node must do so, too. Otherwise it
                // would give them all data.
                let would_expose_data =
                    if join.requires_tokens { Ok(false) } else { self.node_requires_tokens(&address).await };
                let asked = match would_expose_data {
                    Ok(true) => return Err(NEEDS_TOKENS.into()),
                    Ok(false) => self.ask_to_join(&address, &change).await,
                    Err(error) => Err(error),
                };
                let why = match asked {
                    Ok(()) => {
                        tracing::info!("joined the cluster through {address}");
                        return Ok(());
                    }
                    Err(KvError::NotLeader { leader: Some((_, leader)) }) if redirects < REDIRECTS_MAX => {
                        redirects += 1;
                        to_ask.push_front(leader);
                        continue;
                    }
                    // The cluster requires tokens. Without TLS, this node cannot prove that it is a node.
                    Err(error) if error.denied_reason().is_some() => {
                        if self.admission().is_member() {
                            tracing::info!("an administrator has added this node to the cluster");
                            return Ok(());
                        }
                        let (id, own) = (self.id(), self.address());
                        let learner = if join.learner { " --learner" } else { "" };
                        format!(
                            "the cluster requires tokens, so an administrator must run `kvadmin cluster \
                             add-node {id} {own}{learner}`, with --endpoints and --token-file"
                        )
                    }
                    Err(KvError::Invalid(why) | KvError::Failed(why)) => {
                        let id = self.id();
                        return Err(format!(
                            "the cluster refuses this node: {why}. The data directory was made for node \
                             {id}: use an empty one for another number"
                        ));
                    }
                    Err(error) => format!("{address}: {error}"),
                };
                if why != last_why {
                    tracing::warn!("this node has not joined yet: {why}");
                    last_why = why;
                }
            }
            sleep(ROUND_INTERVAL).await;
        }
    }

    /// Joins again after a restart if the log entry that added this node was lost. This happens if the leader sent the
    /// entry to this node, but failed before a majority had it.
    ///
    /// # Errors
    /// The reason why the cluster refuses this node, which must then stop.
    pub(super) async fn join_again(self, join: Join) -> Result<(), String> {
        let added = async || {
            while self.admission().is_addition_uncommitted() {
                sleep(ROUND_INTERVAL).await;
            }
        };
        if timeout(CONTACT_TIMEOUT, added()).await.is_ok() {
            return Ok(());
        }
        tracing::warn!("no leader has confirmed that this node was added: joining again");
        let joined = tokio::select! {
            () = added() => return Ok(()),
            joined = self.clone().join(join) => joined,
        };
        // A new leader may refuse a node that it already knows, for example at another address, before it sends
        // entries to this node.
        match timeout(CONTACT_TIMEOUT, added()).await {
            Ok(()) => Ok(()),
            Err(_) => joined,
        }
    }

    /// Finds the addresses of members that have moved or joined. While no majority follows a leader, or a
    /// member does not answer, asks the nodes at the `configured` addresses and at all reported ones for the
    /// list of members. Runs until aborted.
    pub(super) async fn find_members(self, configured: Vec<String>) {
        // Until this node has joined, it need not search: the leader contacts it.
        if self.joined().await.is_err() {
            return;
        }
        // True if each node that was found in the last round has recorded the address of this node.
        let mut all_know_this_address = true;
        loop {
            sleep(ROUND_INTERVAL).await;
            // Search even if there is a leader, while a member does not answer: it may have moved, and may
            // not find the others, which have moved, too.
            let all_reachable = self.peers().iter().all(|member| member.is_reachable);
            if self.ready().is_ok() && all_reachable && all_know_this_address {
                continue;
            }
            all_know_this_address = true;
            let reported = self.addresses_found().into_values();
            for address in configured.iter().cloned().chain(reported).collect::<BTreeSet<String>>() {
                let Ok((welcome, members)) = self.ask_for_members(&address, Identity::Node).await else {
                    continue;
                };
                // Check the cluster only if this node holds writes. The cluster id comes from `--initial-cluster`,
                // and an empty node may join a cluster that was started with another such list.
                let own = self.admission().credentials().cluster;
                if own.holds_writes() && !own.identity().may_be(welcome.cluster()) {
                    continue;
                }
                self.add_address(welcome.node_id, address, ReportedBy::Itself);
                let members = members.unwrap_or_default().into_iter();
                members.for_each(|member| self.add_address(member.id, member.addr, ReportedBy::OtherNode));
                // The settings of that node may contain no address of a running member. Once it has the
                // address of this node, it can find the members through this node.
                all_know_this_address &= self.send_address(welcome.node_id).await;
            }
        }
    }

    /// Returns true if the node at `address` refuses clients without a token.
    async fn node_requires_tokens(&self, address: &str) -> Result<bool, KvError> {
        let (_, members) = self.ask_for_members(address, Identity::Anonymous).await?;
        Ok(members.is_err_and(|error| error.denied_reason().is_some()))
    }

    /// Asks the node at `address` for its list of members. The outer error: no connection or no answer. The
    /// inner error: the node refuses to give the list.
    async fn ask_for_members(
        &self,
        address: &str,
        identity: Identity,
    ) -> Result<(Welcome, Result<Vec<Member>, KvError>), KvError> {
        let call = async |client: AdminClient| client.members(context(ADMIN_DEADLINE)).await;
        self.ask_admin(address, identity, call).await
    }

    async fn ask_to_join(&self, address: &str, change: &MemberChange) -> Result<(), KvError> {
        let dry_run = false;
        let call = async |client: AdminClient| {
            client.change_members(context(ADMIN_DEADLINE), change.clone(), dry_run).await
        };
        self.ask_admin(address, Identity::Node, call).await.and_then(|(_, answer)| answer.map(drop))
    }

    /// Calls the admin service of the node at `address`, on a connection for this call only.
    async fn ask_admin<T>(
        &self,
        address: &str,
        identity: Identity,
        call: impl AsyncFnOnce(AdminClient) -> Result<T, RpcError>,
    ) -> Result<(Welcome, T), KvError> {
        let asking = async {
            let connected = match identity {
                Identity::Node => connect(self.dialer(), address, Service::ADMIN).await,
                Identity::Anonymous => connect_anonymously(self.dialer(), address, Service::ADMIN).await,
            };
            let (io, welcome) = connected.map_err(|error| unavailable(tls::explain(&error)))?;
            let limit = welcome.limits.frame_bytes_max;
            let transport = ClientTransport::<AdminRequest, AdminResponse>::new(io, limit);
            let admin = AdminClient::new(tarpc::client::Config::default(), transport);
            tokio::select! {
                _ = admin.dispatch => Err(KvError::Unavailable("the connection was lost".into())),
                answer = call(admin.client.clone()) => Ok((welcome, answer.map_err(unavailable)?)),
            }
        };
        let late = || KvError::Unavailable("no answer in time".into());
        timeout(ADMIN_DEADLINE, asking).await.map_err(|_| late())?
    }
}

fn unavailable(error: impl std::fmt::Display) -> KvError {
    KvError::Unavailable(error.to_string())
}

#[cfg(test)]
#[path = "membership_tests.rs"]
mod tests;
