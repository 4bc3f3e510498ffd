//! Contact to the cluster through the addresses in the settings.
//!
//! A node that joins asks to become a member. The leader then sends it the log, and gives it a vote. A member
//! uses the addresses to find the other members, which may have moved or joined while it was down.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{AdminClient, AdminRequest, AdminResponse};
use kv_api::members::{Member, MemberChange};
use kv_api::transport::client::connect;
use kv_api::transport::{ClientTransport, Service, Welcome, context};
use tarpc::client::RpcError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::state::Members;
use crate::raft::peer::ReportedBy;
use crate::raft::peer::tls;
use crate::raft::{Core, DirectoryRecorder, Join};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::membership";
/// Timeout of a request, dialling included.
const ADMIN_DEADLINE: Duration = Duration::from_secs(15);
/// Time between two rounds through all addresses.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a leader sends its first entries to a restarted member.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of redirects to a leader in one round.
const REDIRECTS_MAX: usize = 3;

/// Entry of this node into a cluster, and the search for members that have moved.
pub(crate) struct Joining {
    core: Arc<Core>,
    members: Arc<Members>,
    recorder: Arc<DirectoryRecorder>,
    /// True if the node was started with `--join`.
    is_requested: bool,
    /// Result of joining a cluster; `None` until it is known.
    result: watch::Receiver<Option<Result<(), String>>>,
}

impl Joining {
    pub(crate) fn new(
        core: Arc<Core>,
        members: Arc<Members>,
        recorder: Arc<DirectoryRecorder>,
        is_requested: bool,
        result: watch::Receiver<Option<Result<(), String>>>,
    ) -> Self {
        Self { core, members, recorder, is_requested, result }
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested
    }

    /// Returns once this node belongs to a cluster: the one that it joins, or its own.
    pub(crate) async fn joined(&self) -> Result<(), String> {
        let mut joined = self.result.clone();
        match joined.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            // The sender was dropped: the node did not have to join a cluster.
            Err(_) => Ok(()),
        }
    }

    /// Waits until the cluster refuses to let this node join. Returns the reason.
    pub(crate) async fn join_refused(&self) -> String {
        let mut joined = self.result.clone();
        if let Ok(refused) = joined.wait_for(|result| matches!(result, Some(Err(_)))).await
            && let Some(Err(why)) = &*refused
        {
            return why.clone();
        }
        std::future::pending().await
    }

    /// Asks the nodes at the given addresses until a leader adds this node to the cluster.
    ///
    /// # Errors
    /// The reason why the cluster refuses this node, which must then stop.
    pub(crate) async fn join(self: Arc<Self>, join: Join) -> Result<(), String> {
        let change =
            MemberChange::Add { id: self.core.id(), addr: self.core.address(), learner: join.learner };
        let mut last_why = String::new();
        loop {
            let mut to_ask: VecDeque<String> = join.addresses.iter().cloned().collect();
            let mut redirects = 0;
            while let Some(address) = to_ask.pop_front() {
                let why = match self.ask_to_join(&address, &change).await {
                    Ok(()) => {
                        tracing::info!(target: LOG, "joined the cluster through {address}");
                        return Ok(());
                    }
                    Err(KvError::NotLeader { leader: Some((_, leader)) }) if redirects < REDIRECTS_MAX => {
                        redirects += 1;
                        to_ask.push_front(leader);
                        continue;
                    }
                    Err(KvError::Invalid(why) | KvError::Failed(why)) => {
                        let id = self.core.id();
                        return Err(format!(
                            "the cluster refuses this node: {why}. The data directory was made for node \
                             {id}: use an empty one for another number"
                        ));
                    }
                    Err(error) => format!("{address}: {error}"),
                };
                if why != last_why {
                    tracing::warn!(target: LOG, "this node has not joined yet: {why}");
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
    pub(crate) async fn join_again(self: Arc<Self>, join: Join) -> Result<(), String> {
        let added = async || {
            while self.core.admission().is_addition_uncommitted() {
                sleep(ROUND_INTERVAL).await;
            }
        };
        if timeout(CONTACT_TIMEOUT, added()).await.is_ok() {
            return Ok(());
        }
        tracing::warn!(target: LOG, "no leader has confirmed that this node was added: joining again");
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
    pub(crate) async fn run(self: Arc<Self>, configured: Vec<String>) {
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
            let all_reachable = self.members.others(self.core.id()).iter().all(|member| member.is_reachable);
            if self.core.ready().is_ok() && all_reachable && all_know_this_address {
                continue;
            }
            all_know_this_address = true;
            let reported = self.core.peers().addresses.reported().into_values();
            for address in configured.iter().cloned().chain(reported).collect::<BTreeSet<String>>() {
                let Ok((welcome, members)) = self.ask_for_members(&address).await else {
                    continue;
                };
                // Check the cluster only if this node holds writes. The cluster id comes from `--initial-cluster`,
                // and an empty node may join a cluster that was started with another such list.
                let own = self.core.admission().credentials().cluster;
                if own.holds_writes() && !own.identity().may_be(welcome.cluster()) {
                    continue;
                }
                self.core.peers().addresses.add(welcome.node_id, address, ReportedBy::Itself);
                for member in members.unwrap_or_default() {
                    self.core.peers().addresses.add(member.id, member.addr, ReportedBy::OtherNode);
                }
                // The settings of that node may contain no address of a running member. Once it has the
                // address of this node, it can find the members through this node.
                all_know_this_address &= self.recorder.send_address(welcome.node_id).await;
            }
        }
    }

    /// Asks the node at `address` for its list of members. The outer error: no connection or no answer. The
    /// inner error: the node refuses to give the list.
    async fn ask_for_members(
        &self,
        address: &str,
    ) -> Result<(Welcome, Result<Vec<Member>, KvError>), KvError> {
        let call = async |client: AdminClient| client.members(context(ADMIN_DEADLINE)).await;
        self.ask_admin(address, call).await
    }

    async fn ask_to_join(&self, address: &str, change: &MemberChange) -> Result<(), KvError> {
        let dry_run = false;
        let call = async |client: AdminClient| {
            client.change_members(context(ADMIN_DEADLINE), change.clone(), dry_run).await
        };
        self.ask_admin(address, call).await.and_then(|(_, answer)| answer.map(drop))
    }

    /// Calls the admin service of the node at `address`, on a connection for this call only.
    async fn ask_admin<T>(
        &self,
        address: &str,
        call: impl AsyncFnOnce(AdminClient) -> Result<T, RpcError>,
    ) -> Result<(Welcome, T), KvError> {
        let asking = async {
            let connected = connect(&*self.core.peers().dialer, address, Service::ADMIN).await;
            let (io, welcome) = connected.map_err(|error| unavailable(tls::explain(&error)))?;
            let limit = welcome.limits.frame_bytes_max;
            let transport = ClientTransport::<AdminRequest, AdminResponse>::new(io, limit);
            let admin = AdminClient::new(tarpc::client::Config::default(), transport);
            tokio::select! {
                _ = admin.dispatch => Err(KvError::Unavailable("the connection was lost".into())),
                answer = call(admin.client.clone()) => Ok((welcome, answer.map_err(unavailable)?)),
            }
        };
        timeout(ADMIN_DEADLINE, asking).await.map_err(|_| unavailable("no answer in time"))?
    }
}

fn unavailable(error: impl std::fmt::Display) -> KvError {
    KvError::unavailable(error.to_string())
}
