//! Ranges: several groups, each a cluster of its own, share the keys of one store. `docs/dev/design.md` has the protocol.

mod ages;
mod attach;
mod buckets;
mod cleaner;
mod commands;
mod coordinator;
mod copier;
mod count_schedule;
mod departures;
mod directory;
mod emptied;
mod fence;
mod fit;
mod gate;
mod group;
mod handovers;
mod keep_rules;
mod links;
mod moved_parts;
mod mover;
mod planner;
mod provisioner;
mod quota_exchange;
mod receiver;
mod record;
mod records;
mod responder;
mod secret_source;
mod space;
mod state;
mod status;
mod survey;
mod uploads;
mod watch;
mod weights;
mod wire;

use std::sync::Arc;

use kv_api::Limits;
use kv_api::admin::Problem;
use kv_api::ranges::{MovePhase, SpanSet, StoreStatus};
use kv_lsm::Ownership;

pub(crate) use self::buckets::{GroupBuckets, StoredBuckets};
use self::coordinator::Coordinator;
use self::directory::GroupDirectory;
use self::fence::GroupFence;
pub(crate) use self::gate::{RangeGate, WriteScope};
use self::group::OwnGroup;
pub(crate) use self::keep_rules::engine_mode;
use self::links::GroupLinks;
use self::mover::RangeMover;
pub use self::provisioner::Provisioner;
use self::quota_exchange::QuotaExchange;
use self::receiver::RangeReceiver;
use self::records::RecordSharing;
use self::responder::{GroupResponder, OwnSettings, RecordOwners};
pub use self::secret_source::{SecretEpoch, SecretSource};
use self::space::GroupSpace;
pub(crate) use self::state::{GroupState, PastState, kept_span};
use self::survey::Surveyor;
use self::watch::StoreWatch;
use self::wire::GroupTerms;
pub(crate) use self::wire::{BucketBytes, GROUPS, GroupPeer, GroupPeerResponse};
use crate::metrics::Metrics;
use crate::raft::RaftNode;
use crate::users::AccessRules;

/// All parts of ranges on one node.
pub struct Ranges {
    gate: Arc<RangeGate>,
    mover: Arc<RangeMover>,
    surveyor: Arc<Surveyor>,
    owners: RecordOwners,
    coordinator: Coordinator,
    watch: Arc<StoreWatch>,
    directory: GroupDirectory,
    fence: GroupFence,
    provisioner: Provisioner,
    secret_source: SecretSource,
    responder: GroupResponder,
}

impl Ranges {
    pub(crate) fn new(raft: RaftNode, limits: &Limits, rules: AccessRules) -> Arc<Self> {
        let links = Arc::new(GroupLinks::new(
            raft.core().peers().dialer.clone(),
            raft.cluster_version().of_program(),
        ));
        let group = Arc::new(OwnGroup::new(raft));
        Ownership::drop_past_of(group.store(), state::without_past);
        let cold_url = crate::value_disks::object_storage_url(group.store());
        let terms = GroupTerms { limits: limits.clone(), cold_url };
        let gate = Arc::new(RangeGate::new(group.clone()));
        let space = Arc::new(GroupSpace::new(group.clone()));
        let watch = Arc::<StoreWatch>::default();
        let surveyor = Arc::new(Surveyor::new(group.clone(), gate.clone(), space.clone()));
        let mover = Arc::new(RangeMover::new(group.clone(), links.clone(), gate.clone(), surveyor.clone()));
        let directory = GroupDirectory::new(group.clone(), links.clone());
        let fence = GroupFence::new(group.clone(), links.clone());
        let buckets = Arc::new(GroupBuckets::new(group.clone(), links.clone()));
        let owners = RecordOwners {
            records: Arc::new(RecordSharing::new(group.clone(), links.clone(), buckets.clone())),
            buckets,
            quotas: Arc::new(QuotaExchange::new(group.clone(), links.clone())),
        };
        let provisioner = Provisioner::new(group.clone(), links.clone());
        let secret_source = SecretSource::new(group.clone(), links.clone());
        let coordinator = Coordinator::new(
            group.clone(),
            links,
            owners.records.clone(),
            terms.clone(),
            rules.tokens,
            watch.clone(),
        );
        let responder = GroupResponder::new(
            group.clone(),
            mover.clone(),
            RangeReceiver::new(group, space),
            surveyor.clone(),
            owners.clone(),
            provisioner.clone(),
            OwnSettings { terms, rules },
        );
        Arc::new(Self {
            gate,
            mover,
            surveyor,
            owners,
            coordinator,
            watch,
            directory,
            fence,
            provisioner,
            secret_source,
            responder,
        })
    }

    pub(crate) fn gate(&self) -> &RangeGate {
        &self.gate
    }

    pub(crate) fn records(&self) -> &RecordSharing {
        &self.owners.records
    }

    pub(crate) fn buckets(&self) -> &GroupBuckets {
        &self.owners.buckets
    }

    pub(crate) fn quotas(&self) -> &QuotaExchange {
        &self.owners.quotas
    }

    pub(crate) fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Returns the part that creates the users and buckets of the settings.
    pub fn provisioner(&self) -> &Provisioner {
        &self.provisioner
    }

    /// Returns the part that asks for the cluster secret.
    pub fn secret_source(&self) -> &SecretSource {
        &self.secret_source
    }

    pub(crate) fn responder(&self) -> GroupResponder {
        self.responder.clone()
    }

    /// Returns the keys of the group and its phase in a move, as this node has applied them; `None`: it has no ranges.
    pub fn observed(&self) -> Option<(SpanSet, Option<MovePhase>)> {
        let state = self.gate.state()?;
        Some((state.owned().clone(), state.record().moving.as_ref().map(|(_, step)| step.phase())))
    }

    /// Asks all groups for their state; `None`: the store has no ranges.
    pub(crate) async fn status(&self) -> Option<StoreStatus> {
        Box::pin(self.coordinator.status()).await
    }

    /// Adds the number of keys and the status page of each group, as far as this node has ever learnt them.
    pub(crate) async fn complete(&self, groups: &mut [kv_api::overview::GroupOverview]) {
        Box::pin(self.directory.complete(groups)).await;
    }

    /// Returns the problems of the store that this node knows without a call.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.gate.problem().into_iter().chain(self.watch.problems()).collect()
    }

    pub(crate) fn metrics(&self, metrics: &mut Metrics<'_>) {
        self.watch.metrics(metrics);
    }

    /// Runs the jobs, until aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        futures::join!(
            Box::pin(self.fence.run()),
            Box::pin(self.directory.run()),
            Box::pin(self.mover.run()),
            Box::pin(self.surveyor.run()),
            Box::pin(self.owners.quotas.run()),
            Box::pin(self.coordinator.run())
        );
    }
}

impl std::fmt::Debug for Ranges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ranges").finish_non_exhaustive()
    }
}
