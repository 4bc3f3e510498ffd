//! Connections to the leaders of the groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::erased::{AnyValue, TypedFuture, erase, join_all, spawn};
use kv_api::members::BootstrapId;
use kv_api::ranges::{GROUPS_MAX, GroupId, MappedGroup};
use kv_api::transport::client::connect;
use kv_api::transport::{ClientTransport, ConnectionRefusal, Dialer, PreambleError, context};
use kv_api::{Cause, KvError};
use parking_lot::Mutex;
use tarpc::client::RpcError;
use tarpc::context::Context;
use tokio::time::{Instant, sleep, timeout};

use super::wire::{GROUPS, GroupPeerClient};
use crate::raft::cluster_version::check_distance;
use crate::raft::peer::FRAME_BYTES_MAX;
use crate::raft::peer::connection::NO_SERVICE_FOR_NODES;

/// Time for a call that writes at most a record.
pub(super) const CALL_TIME: Duration = Duration::from_secs(4);
const CONNECT_TIME: Duration = Duration::from_secs(1);
/// Pauses before the first repetition of a call, and before late ones.
const PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

/// Returns the call of a method for [`GroupLinks::call`]. Each attempt clones the arguments.
macro_rules! group_call {
    ($method:ident($($argument:ident),*)) => {
        |peer: $crate::ranges::wire::GroupPeerClient, context| {
            $(let $argument = $argument.to_owned();)*
            async move { peer.$method(context, $($argument),*).await }
        }
    };
}
pub(super) use group_call;

type GroupAnswer<T> = Result<Result<T, KvError>, RpcError>;
type ErasedCall<'a> =
    Box<dyn Fn(GroupPeerClient, Context) -> BoxFuture<'a, GroupAnswer<AnyValue>> + Send + Sync + 'a>;

/// Calls these groups at once. The error names those that have not confirmed the call.
pub(super) async fn tell_each<'a>(
    groups: &'a BTreeMap<GroupId, MappedGroup>,
    call: impl Fn(&'a MappedGroup) -> TypedFuture<'a, (), KvError>,
) -> Result<(), String> {
    let results = join_all(Vec::from_iter(groups.values().map(call))).await;
    let failed = groups.keys().zip(results).filter(|(_, result)| result.is_err());
    let silent = Vec::from_iter(failed.map(|(id, _)| format!("group {id}")));
    if silent.is_empty() { Ok(()) } else { Err(format!("no answer from {}", silent.join(", "))) }
}

/// One link for each list of addresses.
pub(super) struct GroupLinks {
    dialer: Arc<dyn Dialer>,
    /// Cluster version of this program.
    cluster_version: u32,
    links: Mutex<BTreeMap<Vec<String>, GroupLink>>,
}

#[derive(Clone, Default)]
struct GroupLink {
    /// Address that a node has named as that of its leader.
    leader: Option<String>,
    /// Number of failed attempts. It chooses the address if no leader is known.
    failures: usize,
    open: Option<(BootstrapId, GroupPeerClient)>,
    /// True if the last attempt has reached a cluster that is not this group.
    is_stranger: bool,
}

/// Reason why an attempt has got no answer.
enum AttemptFailure {
    /// The cluster at the address has another identity.
    OtherCluster,
    Silence(String),
}

impl From<&str> for AttemptFailure {
    fn from(why: &str) -> Self {
        Self::Silence(why.into())
    }
}

impl GroupLinks {
    pub(super) fn new(dialer: Arc<dyn Dialer>, cluster_version: u32) -> Self {
        Self { dialer, cluster_version, links: Mutex::default() }
    }

    /// Repeats a call until the leader of a group has answered it. An attempt may take half of the time. A group without an
    /// identity is whatever cluster answers.
    pub(super) fn call<'a, T: Send + 'static, F>(
        &'a self,
        group: &'a MappedGroup,
        time: Duration,
        call: impl Fn(GroupPeerClient, Context) -> F + Send + Sync + 'a,
    ) -> TypedFuture<'a, T, KvError>
    where
        F: Future<Output = GroupAnswer<T>> + Send + 'a,
    {
        let call: ErasedCall<'a> = Box::new(move |peer, context| {
            let answer = call(peer, context);
            Box::pin(async move { answer.await.map(erase) })
        });
        TypedFuture::new(self.call_erased(group, time, call))
    }

    #[inline(never)]
    fn call_erased<'a>(
        &'a self,
        group: &'a MappedGroup,
        time: Duration,
        call: ErasedCall<'a>,
    ) -> BoxFuture<'a, Result<AnyValue, KvError>> {
        Box::pin(async move {
            let (until, mut pause) = (Instant::now() + time, PAUSES.0);
            loop {
                let link = self.links.lock().get(&group.addresses).cloned().unwrap_or_default();
                let in_turn =
                    link.failures.checked_rem(group.addresses.len()).and_then(|at| group.addresses.get(at));
                let address = link.leader.as_ref().or(in_turn).cloned().unwrap_or_default();
                let left = until.saturating_duration_since(Instant::now()).min(time / 2);
                let attempt = async {
                    let peer = self.open(group, &link, &address).await?;
                    call(peer, context(time))
                        .await
                        .map_err(|error| AttemptFailure::Silence(error.to_string()))
                };
                let answer = timeout(left, attempt).await.unwrap_or_else(|_| Err("no answer in time".into()));
                // Until its first write, a new cluster with the same members may pass for the old one.
                let is_stranger = match &answer {
                    Ok(answer) => answer.as_ref().is_err_and(|error| error.cause() == Some(Cause::NoRanges)),
                    Err(failure) => matches!(failure, AttemptFailure::OtherCluster),
                };
                let turn_to = |leader: Option<String>| {
                    let failures = link.failures.wrapping_add(usize::from(leader.is_none()));
                    self.set(group, GroupLink { leader, failures, open: None, is_stranger });
                };
                let why = match answer {
                    Ok(Err(busy @ KvError::Busy { .. })) => busy.to_string(),
                    Ok(Err(KvError::NotLeader { leader })) => {
                        turn_to(leader.map(|(_, address)| address));
                        "it does not lead".into()
                    }
                    Err(AttemptFailure::OtherCluster) => {
                        turn_to(None);
                        "another cluster answers there: mount the right disks, or after a restore, run \
                         `kvadmin group attach N=HOST:PORT`"
                            .into()
                    }
                    Err(AttemptFailure::Silence(why)) => {
                        turn_to(None);
                        why
                    }
                    Ok(Err(KvError::Unavailable(why) | KvError::Unknown(why))) => {
                        turn_to(None);
                        why.into()
                    }
                    Ok(answer) => {
                        if let Some(link) = self.links.lock().get_mut(&group.addresses) {
                            link.is_stranger = is_stranger;
                        }
                        return answer;
                    }
                };
                if Instant::now() + 2 * pause >= until {
                    return Err(KvError::unavailable(format!("{address}: {why}")));
                }
                sleep(pause).await;
                pause = PAUSES.1.min(2 * pause);
            }
        })
    }

    /// Returns true if the last attempt to call a group has reached another cluster at its addresses.
    pub(super) fn has_met_stranger(&self, group: &MappedGroup) -> bool {
        self.links.lock().get(&group.addresses).is_some_and(|link| link.is_stranger)
    }

    async fn open(
        &self,
        group: &MappedGroup,
        link: &GroupLink,
        address: &str,
    ) -> Result<GroupPeerClient, AttemptFailure> {
        let is_wanted =
            |found: BootstrapId| group.cluster == BootstrapId::default() || group.cluster.may_be(found);
        if let Some((_, peer)) = link.open.as_ref().filter(|(cluster, _)| is_wanted(*cluster)) {
            return Ok(peer.clone());
        }
        let connected = timeout(CONNECT_TIME, connect(&*self.dialer, address, GROUPS)).await;
        let (io, welcome) = connected.map_err(|_| "no connection in time")?.map_err(|error| match error {
            PreambleError::Refused(ConnectionRefusal::UnknownService) => NO_SERVICE_FOR_NODES.into(),
            error => AttemptFailure::Silence(crate::raft::peer::tls::explain(&error)),
        })?;
        check_distance(self.cluster_version, welcome.cluster_version)
            .map_err(|why| AttemptFailure::Silence(format!("it {why}")))?;
        if !is_wanted(welcome.cluster()) {
            return Err(AttemptFailure::OtherCluster);
        }
        let new =
            GroupPeerClient::new(tarpc::client::Config::default(), ClientTransport::new(io, FRAME_BYTES_MAX));
        // Ends with the last clone of the client.
        spawn(async move { drop(new.dispatch.await) });
        self.set(group, GroupLink { open: Some((welcome.cluster(), new.client.clone())), ..link.clone() });
        Ok(new.client)
    }

    fn set(&self, group: &MappedGroup, link: GroupLink) {
        let mut links = self.links.lock();
        if links.len() > 2 * usize::from(GROUPS_MAX) {
            links.clear();
        }
        links.insert(group.addresses.clone(), link);
    }
}
