//! Answers the calls of other groups.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::ranges::{
    FIRST_GROUP, GroupId, GroupStatus, KeySpan, MapStamp, MappedGroup, PlannedMove, SpanSet, StoreMap,
};
use kv_api::transport::ClusterSecret;
use kv_api::users::{TokenHash, UserRole};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{LogTime, ScanRange, Store};
use kv_vlog::{Op, RangeCheck};
use tarpc::context::Context;

use super::buckets::{GroupBuckets, StoredBuckets};
use super::commands::{check_bounds, check_empty, require};
use super::emptied;
use super::group::{OwnGroup, no_ranges};
use super::mover::RangeMover;
use super::provisioner::Provisioner;
use super::quota_exchange::QuotaExchange;
use super::receiver::RangeReceiver;
use super::record::{GroupRecord, MoveTicket, RangeRelease, Reception};
use super::records::RecordSharing;
use super::state::GroupState;
use super::survey::Surveyor;
use super::wire::{
    BucketBytes, ClusterDescription, DirectoryEntry, GroupPeer, GroupReport, GroupTerms, MovedVersion,
    RecordCopy, RecordSet, ReportDetail,
};
use crate::users::{AccessRules, Provision, StoredUsers};

/// Settings of this node that other groups ask about.
#[derive(Clone)]
pub(super) struct OwnSettings {
    pub terms: GroupTerms,
    pub rules: AccessRules,
}

/// The parts that own the system records of this group.
#[derive(Clone)]
pub(super) struct RecordOwners {
    pub records: Arc<RecordSharing>,
    pub buckets: Arc<GroupBuckets>,
    pub quotas: Arc<QuotaExchange>,
}

/// Implementation of [`GroupPeer`].
#[derive(Clone)]
pub(crate) struct GroupResponder {
    group: Arc<OwnGroup>,
    mover: Arc<RangeMover>,
    receiver: RangeReceiver,
    surveyor: Arc<Surveyor>,
    owners: RecordOwners,
    provisioner: Provisioner,
    settings: OwnSettings,
}

impl GroupResponder {
    pub(super) fn new(
        group: Arc<OwnGroup>,
        mover: Arc<RangeMover>,
        receiver: RangeReceiver,
        surveyor: Arc<Surveyor>,
        owners: RecordOwners,
        provisioner: Provisioner,
        settings: OwnSettings,
    ) -> Self {
        Self { group, mover, receiver, surveyor, owners, provisioner, settings }
    }
}

impl GroupPeer for GroupResponder {
    async fn describe(self, _: Context) -> Result<ClusterDescription, KvError> {
        let state = self.group.newest().await?;
        let has_keys = match state.as_ref().map(|state| state.record()) {
            Some(record) => !record.claim.keys.is_empty() || record.moving.is_some(),
            None => {
                let read = |store: &Arc<Store>| {
                    let mut items = store.scan(ScanRange::default())?;
                    let first = items
                        .find(|item| !item.as_ref().is_ok_and(|item| item.key.starts_with(RESERVED_PREFIX)));
                    Ok(first.transpose()?.is_some()
                        || StoredBuckets::read(store)?.settings().next().is_some())
                };
                self.group.read(read).await?
            }
        };
        let member_of = state.map(|state| (state.record().map.store, state.record().group));
        let place = self.group.place();
        let terms = self.settings.terms.clone();
        let voters = self.group.raft().core().voters().len() as u64;
        let access = self.group.read(StoredUsers::read).await?.access(self.settings.rules.tokens);
        let is_closed = access.anonymous != Some(UserRole::Admin);
        Ok(ClusterDescription { place, terms, member_of, has_keys, is_closed, voters })
    }

    async fn enroll(self, context: Context, group: GroupId, map: StoreMap) -> Result<MappedGroup, KvError> {
        let state = self.group.newest().await?;
        check_empty(&self.clone().describe(context).await?, map.store)?;
        // An earlier group may have had this number.
        let last_move = map.claims.values().map(|claim| claim.number).max().unwrap_or(0);
        match state {
            None => {
                let is_empty = RangeCheck::new(b"", None, 0, 0).map(Op::CheckRange).into_iter().collect();
                self.group
                    .found(|_| GroupRecord { group, map, last_move, ..GroupRecord::default() }, is_empty)
                    .await?;
            }
            // It was removed, or the first group has not recorded it.
            Some(state) => {
                let mut record = state.record().clone();
                record.map.merge(&map);
                if record.map.settings.version == map.settings.version {
                    (record.group, record.cluster) = (group, self.group.raft().cluster());
                    (record.last_move, record.lost) = (record.last_move.max(last_move), SpanSet::default());
                    self.group.replace(Some(&state), &record, Vec::new()).await?;
                }
                require!(record.group == group, "this cluster is already group {}", record.group);
            }
        }
        Ok(self.group.place())
    }

    async fn survey(self, _: Context, known: MapStamp, detail: ReportDetail) -> Result<GroupReport, KvError> {
        let state = self.group.newest().await?.ok_or_else(no_ranges)?;
        let GroupRecord { map, claim, .. } = state.record();
        Ok(GroupReport {
            record_hashes: self.owners.records.hashes().await?,
            place: self.group.place(),
            terms: self.settings.terms.clone(),
            cluster_version: self.group.raft().cluster_version().current().await?,
            claim_number: claim.number,
            stamp: map.stamp(),
            map: map.is_newer_than(&known).then(|| map.clone()),
            ..self.surveyor.report(&state, detail)
        })
    }

    async fn weigh(self, _: Context, span: KeySpan) -> Result<u64, KvError> {
        self.surveyor.weigh(&*self.group.leading().await?, span).await
    }

    async fn restored(self, _: Context, keys: SpanSet) -> Result<(), KvError> {
        let unmark = |record: &mut GroupRecord, _: &GroupState| {
            record.lost = record.lost.without(&keys);
            check_bounds(&record.lost)
        };
        self.group.update(unmark).await.map(drop)
    }

    async fn recall(self, context: Context, group: GroupId, map: StoreMap) -> Result<(), KvError> {
        emptied::detach(&self.group, self.clone().describe(context).await?, group, map).await
    }

    async fn directory_entry(self, _: Context) -> Result<DirectoryEntry, KvError> {
        let keys = self.surveyor.keys(&*self.group.leading().await?);
        let raft = self.group.raft();
        let page = raft.facts().figures().remove(&raft.id()).flatten().and_then(|own| own.page);
        Ok(DirectoryEntry { keys, page })
    }

    async fn share(self, _: Context, map: StoreMap) -> Result<(), KvError> {
        let merge = |record: &mut GroupRecord, _: &GroupState| {
            require!(record.map.store == map.store && record.group != FIRST_GROUP, "this is another group");
            record.map.merge(&map);
            Ok(())
        };
        self.group.update(merge).await.map(drop)
    }

    async fn reset(
        self,
        _: Context,
        map: StoreMap,
        before: GroupStatus,
        revision_floor: Revision,
        lost: SpanSet,
    ) -> Result<(), KvError> {
        let state = self.group.newest().await?.ok_or_else(no_ranges)?;
        let mut record = GroupRecord { cluster: self.group.raft().cluster(), lost, ..state.record().clone() };
        if map.claims.get(&record.group).is_none_or(|claim| claim.number <= record.claim.number) {
            return Ok(());
        }
        let phases =
            (record.moving.as_ref().map(|(_, step)| step.phase()), before.moving.map(|moving| moving.phase));
        require!(
            record.map.store == map.store && record.last_move == before.last_move && phases.0 == phases.1,
            "its move has gone on meanwhile"
        );
        record.reset(&map, revision_floor, self.group.store().newest_revision());
        self.group.replace(Some(&state), &record, Vec::new()).await
    }

    async fn start(self, _: Context, planned: PlannedMove, map: StoreMap) -> Result<(), KvError> {
        self.mover.start(planned, map).await
    }

    async fn abort(self, _: Context, planned: PlannedMove) -> Result<(), KvError> {
        self.mover.abort(|ticket| ticket.planned == planned, "the operator has aborted it").await
    }

    async fn begin(
        self,
        _: Context,
        ticket: MoveTicket,
        map: StoreMap,
        time: LogTime,
    ) -> Result<(Reception, StoreMap), KvError> {
        self.receiver.begin(&ticket, &map, time).await
    }

    async fn page(
        self,
        _: Context,
        ticket: MoveTicket,
        number: u64,
        versions: Vec<MovedVersion>,
    ) -> Result<Option<LogTime>, KvError> {
        self.receiver.page(&ticket, number, versions).await
    }

    async fn accept(
        self,
        _: Context,
        ticket: MoveTicket,
        release: RangeRelease,
        map: StoreMap,
    ) -> Result<(), KvError> {
        self.receiver.accept(&ticket, release, &map).await
    }

    async fn cancel(self, _: Context, ticket: MoveTicket) -> Result<(), KvError> {
        self.receiver.cancel(&ticket).await
    }

    async fn empty_parts(self, _: Context, span: KeySpan) -> Result<SpanSet, KvError> {
        self.owners.buckets.empty_parts(span).await
    }

    async fn provision(
        self,
        _: Context,
        group: GroupId,
        node: u64,
        provision: Provision,
    ) -> Result<Option<String>, KvError> {
        Box::pin(self.provisioner.apply(group, node, &provision)).await
    }

    async fn create_bucket(self, _: Context, name: String) -> Result<(), KvError> {
        self.provisioner.create_bucket(name).await
    }

    async fn cluster_secret(self, _: Context, known: TokenHash) -> Result<Option<ClusterSecret>, KvError> {
        self.group.newest().await?;
        Ok(self.settings.rules.secrets.to_hand_over().filter(|secret| secret.admin_token().hash() != known))
    }

    async fn share_records(self, _: Context, store: u64, copy: RecordCopy) -> Result<(), KvError> {
        self.owners.records.accept(store, copy).await
    }

    async fn records(self, _: Context, set: RecordSet) -> Result<RecordCopy, KvError> {
        self.owners.records.copy(set).await
    }

    async fn exchange_bucket_bytes(self, _: Context, others: BucketBytes) -> Result<BucketBytes, KvError> {
        self.owners.quotas.exchange(others).await
    }

    async fn newer_map(self, _: Context, version: u64) -> Result<Option<StoreMap>, KvError> {
        self.group.raft().wait_recovered().await?;
        let state = self.group.state().ok_or_else(no_ranges)?;
        Ok(Some(&state.record().map).filter(|map| map.settings.version > version).cloned())
    }
}
