//! The node whose cluster secret all others take: the leader of the first group, or of a cluster without ranges.

use std::sync::Arc;

use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::members::BootstrapId;
use kv_api::ranges::FIRST_GROUP;
use kv_api::transport::{ClusterSecret, NodeSecrets};

use super::group::OwnGroup;
use super::links::{CALL_TIME, GroupLinks, group_call};

/// Asks that leader for its secret.
pub struct SecretSource {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
}

/// Changes whenever the source may have another secret: after an election, `group add`, or a restore of the first group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretEpoch {
    elections: u64,
    first_group: Option<BootstrapId>,
}

impl SecretSource {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links }
    }

    /// Returns the addresses of all nodes that must know the secret: the other members, and those of other groups.
    #[must_use]
    pub fn peer_addresses(&self) -> Vec<String> {
        let raft = self.group.raft();
        let members = raft.members().into_iter().filter(|member| member.id != raft.id());
        // A restored copy names its former groups until it is attached.
        let state = self.group.state().filter(|state| self.group.is_original(state));
        let groups = state.iter().flat_map(|state| &state.record().map.settings.groups);
        let others =
            groups.filter(|(id, _)| **id != self.group.id()).flat_map(|(_, group)| group.addresses.clone());
        members.map(|member| member.addr).chain(others).collect()
    }

    /// Returns the present epoch. Makes no call.
    #[must_use]
    pub fn epoch(&self) -> SecretEpoch {
        let state = self.group.state();
        let first = state.as_ref().and_then(|state| state.record().map.settings.groups.get(&FIRST_GROUP));
        SecretEpoch {
            elections: self.group.raft().elections(),
            first_group: first.map(|group| group.cluster),
        }
    }

    /// Returns the secret that this node must take; `None` if it keeps its own.
    #[inline(never)]
    pub fn fetch<'a>(
        &'a self,
        own: &'a dyn NodeSecrets,
    ) -> BoxFuture<'a, Result<Option<ClusterSecret>, KvError>> {
        Box::pin(async move {
            let is_source = self.group.id() == FIRST_GROUP && self.group.raft().is_leader();
            let Some(known) =
                own.all().first().filter(|_| !is_source).map(|secret| secret.admin_token().hash())
            else {
                return Ok(None);
            };
            self.links
                .call(&self.group.place_of(FIRST_GROUP)?, CALL_TIME, group_call!(cluster_secret(known)))
                .await
        })
    }
}
