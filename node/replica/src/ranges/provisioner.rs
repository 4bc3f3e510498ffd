//! Creates the users and buckets that the settings of a node name. The leader of the first group does that for all nodes.
//!
//! The buckets come first. One entry then has the users and the history of the settings, so whoever can sign finds the buckets.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::buckets::is_bucket_name;
use kv_api::buckets::prefix_of;
use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan};
use kv_api::system_keys::RecordKind;
use kv_api::users::{SecretKey, Token};
use kv_lsm::{Store, WriteOutcome};
use kv_vlog::{Expect, Op};

use super::buckets::StoredBuckets;
use super::commands::require;
use super::group::{OwnGroup, again};
use super::links::{CALL_TIME, GroupLinks, group_call};
use crate::catalog::{RecordChange, put};
use crate::users::{AccessKey, Provision, ProvisionPlan, StoredUsers, set_anonymous};

const LOG: &str = "kvnode::ranges::provisioner";

/// Applies a [`Provision`]. Each of its calls can be repeated.
#[derive(Clone)]
pub struct Provisioner {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
}

impl Provisioner {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links }
    }

    /// Returns the number of this node's group. It changes when `group add` makes the cluster a further group.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group.id()
    }

    /// Applies the settings of this node. Returns the reason if its secret key is not applied.
    #[inline(never)]
    pub fn request<'a>(&'a self, provision: &'a Provision) -> BoxFuture<'a, Result<Option<String>, KvError>> {
        Box::pin(async move {
            let raft = self.group.raft();
            raft.read_barrier().await?;
            let group = self.group.id();
            let node = raft.id();
            // A plain restart must not depend on another group.
            let (_, plan) = self.plan(group, node, provision).await?;
            if plan.is_empty() {
                return Ok(plan.conflict);
            }
            if group == FIRST_GROUP && raft.is_leader() {
                return self.apply(group, node, provision).await;
            }
            let call = group_call!(provision(group, node, provision));
            let conflict = self.links.call(&self.group.place_of(FIRST_GROUP)?, CALL_TIME, call).await?;
            // Until this node has applied the entry, it would accept the old secret.
            raft.read_barrier().await?;
            Ok(conflict)
        })
    }

    /// Applies the settings of a node, if this node leads the first group.
    pub(super) async fn apply(
        &self,
        group: GroupId,
        node: u64,
        provision: &Provision,
    ) -> Result<Option<String>, KvError> {
        if let Some(key) = &provision.key {
            key.access_key.parse::<AccessKey>().map_err(KvError::invalid)?;
        }
        let state = self.group.newest().await?;
        if let Some(state) = &state {
            self.group.check_attached(state)?;
        }
        require!(self.group.id() == FIRST_GROUP, "this is not the first group");
        let (users, plan) = self.plan(group, node, provision).await?;
        if plan.is_empty() {
            return Ok(plan.conflict);
        }
        for bucket in &plan.buckets {
            let owner = state.as_ref().map_or(FIRST_GROUP, |state| state.owner_of(&prefix_of(bucket)));
            self.create_bucket_in(owner, bucket).await?;
        }
        let mut change = RecordChange::of(&RecordKind::USERS);
        for (name, value) in &plan.records {
            change.require(name, users.revision(name));
            change.set(name, value.clone());
        }
        change.include(plan.closes.then(|| set_anonymous(None)));
        change.commit(self.group.raft()).await?;
        log_changes(group, node, &users, &plan);
        Ok(plan.conflict)
    }

    async fn plan(
        &self,
        group: GroupId,
        node: u64,
        provision: &Provision,
    ) -> Result<(StoredUsers, ProvisionPlan), KvError> {
        let users = self.group.read(StoredUsers::read).await?;
        let plan = provision.plan(
            &name_in_history(group, node),
            &users,
            SecretKey::new(&Token::new(rand::random())),
        )?;
        Ok((users, plan))
    }

    async fn create_bucket_in(&self, owner: GroupId, bucket: &str) -> Result<(), KvError> {
        if owner == FIRST_GROUP {
            return self.create_bucket(bucket.into()).await;
        }
        let call = group_call!(create_bucket(bucket));
        self.links.call(&self.group.place_of(owner)?, CALL_TIME, call).await
    }

    /// Writes the marker of a bucket, unless that has a marker or settings.
    pub(super) async fn create_bucket(&self, bucket: String) -> Result<(), KvError> {
        require!(is_bucket_name(&bucket), "this is not the name of a bucket");
        let marker = prefix_of(&bucket);
        if let Some(state) = self.group.newest().await? {
            self.group.check_attached(&state)?;
            if !state.served().covers(&KeySpan::of_key(&marker)) {
                return Err(again());
            }
        }
        let exists = move |store: &Arc<Store>| {
            Ok(store.find(&prefix_of(&bucket))?.is_some()
                || StoredBuckets::read(store)?.settings().any(|(name, _)| *name == bucket))
        };
        if self.group.read(exists).await? {
            return Ok(());
        }
        let mut ops =
            vec![Op::Check { key: marker.clone(), expect: Expect::Absent }, put(marker, Bytes::new())];
        let seconds = u32::try_from(self.group.store().unix_ms() / 1000).ok();
        ops.extend(seconds.map(|seconds| Op::WriteTime { seconds }));
        match self.group.write(ops).await?.outcome() {
            WriteOutcome::Done { .. } => Ok(()),
            _ => Err(again()),
        }
    }
}

/// Returns the name under which the stored history has the settings of a node.
fn name_in_history(group: GroupId, node: u64) -> String {
    if group == FIRST_GROUP {
        format!("admin@node-{node}")
    } else {
        format!("admin@node-{node}.group-{group}")
    }
}

fn log_changes(group: GroupId, node: u64, before: &StoredUsers, plan: &ProvisionPlan) {
    let users = Vec::from_iter(plan.records.keys().filter(|name| !name.is_empty()));
    tracing::info!(target: "kvnode::audit", group, node, ?users, buckets = ?plan.buckets, closes = plan.closes, "settings applied");
    for (name, value) in &plan.records {
        let new_token = plan.record(name).map(|record| record.token_hash());
        if before
            .record(name)
            .is_some_and(|old| old.stored_token().is_some() && Some(old.token_hash()) != new_token)
        {
            let change = if value.is_some() { "replaced the secret key of" } else { "removed the user" };
            tracing::warn!(
                target: LOG,
                "the settings of node {node} have {change} {name}: all nodes should have the same S3 key"
            );
        }
    }
}
