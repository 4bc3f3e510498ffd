//! The service `Admin`: status, maintenance and membership changes.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{
    Admin, BackupFile, BackupPart, CheckpointReport, ClusterHealth, ClusterStatus, CompactReport,
    ContentsReport, DamagedKeys, GcRun, GcStatus, KeptData, PinnedBackup, Problem, RecallReport,
    ReclaimReport, ScrubReport, SegmentStatus, TablesReport, VerifyReport, WITHHELD,
};
use kv_api::backups::{BackupEvent, BackupRecord};
use kv_api::cold::ColdStatus;
use kv_api::disks::{DiskChange, ListedHold, NodeDisks};
use kv_api::members::{Member, MemberChange, MembersChange};
use kv_api::overview::{KeyHistory, Overview, PrefixUsage};
use kv_api::ranges::{KeySpan, RangeCommand, SpanSet, StoreStatus};
use kv_api::report;
use kv_api::stats::Stats;
use kv_api::users::record::UserFlags;
use kv_api::users::{
    ListedUser, OwnUser, Principal, SecretKey, StoreAccess, TokenHash, UserChange, UserRole,
};
use kv_lsm::ScanRange;
use kv_lsm::cold::waiting;
use kv_vfs::Patience;
use tarpc::context::Context;

use super::call::ClientCall;
use super::maintenance::{self, WithoutLinks, run_job};
use super::overview::OverviewViewer;
use super::reports::{self, gc_plan, gc_totals};
use super::shared::Shared;
use super::{access, backups, cold, damaged_keys, disks, inventory, reclaim, scrub};
use crate::tenants::{withhold_from_problems, withhold_from_status};

/// Implementation of [`Admin`] for one request, or for any number of requests without a user.
#[derive(Clone, Debug)]
pub struct AdminService<C = Arc<Shared>>(pub C);

impl<C: Into<ClientCall>> Admin for AdminService<C> {
    async fn cluster_status(self, _: Context) -> Result<ClusterStatus, KvError> {
        let raft = &self.0.into().raft;
        let cluster_id = raft.cluster_id();
        Ok(report!(ClusterStatus {
            cluster_id: hex::encode(cluster_id),
            leader_id: raft.leader(),
            nodes: raft.all_status().await,
        }))
    }

    async fn segments(self, _: Context) -> Result<Vec<SegmentStatus>, KvError> {
        let segments = self.0.into().blocking(|shared| shared.store.segments()).await?;
        let status = |info: kv_lsm::SegmentInfo| {
            report!(SegmentStatus {
                segment: info.segment,
                file: info.file,
                bytes: info.bytes,
                live_bytes: info.live_bytes,
                free: info.free,
                sealed: info.sealed,
                moved: info.moved,
                first_index: info.indexes.map(|indexes| indexes.0),
                last_index: info.indexes.map(|indexes| indexes.1),
            })
        };
        Ok(segments.into_iter().map(status).collect())
    }

    async fn verify(self, _: Context, with_cold: bool) -> Result<VerifyReport, KvError> {
        let call = self.0.into();
        if !with_cold {
            return call.blocking(|shared| cold::verify_segments(&shared.store)).await;
        }
        let verify = |shared: &Shared| waiting(Patience::Background, || cold::verify_segments(&shared.store));
        run_job(&call, "verification of cold files".into(), verify).await
    }

    async fn cold_status(self, _: Context, with_files: bool) -> Result<ColdStatus, KvError> {
        let call = self.0.into();
        // The paths of value disks are also hidden from an administrator with prefixes.
        let sees_all = call.is_admin() && (call.covers(b"") || call.store.options().cold.disks.is_none());
        let mut status = call.blocking(move |shared| cold::status(shared, with_files, sees_all)).await?;
        if !call.covers(b"") {
            withhold_from_problems(&mut status.problems);
            status.last_error = status.last_error.map(|_| WITHHELD.into());
        }
        Ok(status)
    }

    async fn recall(self, _: Context, files: Option<Vec<u64>>) -> Result<RecallReport, KvError> {
        cold::recall(&self.0.into(), files).await
    }

    async fn disks(self, _: Context) -> Result<NodeDisks, KvError> {
        Ok(disks::list(&self.0.into()))
    }

    async fn change_disks(self, _: Context, change: DiskChange) -> Result<(), KvError> {
        disks::change(&self.0.into(), change).await
    }

    async fn disk_holds(self, _: Context) -> Result<Vec<ListedHold>, KvError> {
        disks::holds(&self.0.into()).await
    }

    async fn transfer_leader(self, _: Context, to: u64) -> Result<(), KvError> {
        self.0.into().raft.transfer_leader(to).await
    }

    async fn flush(self, _: Context) -> Result<(), KvError> {
        run_job(&self.0.into(), "flush".into(), |shared| shared.store.flush()).await
    }

    async fn gc_status(self, _: Context, any_garbage: bool) -> Result<GcStatus, KvError> {
        let call = self.0.into();
        let sees_all = call.covers(b"");
        call.blocking(move |shared| reports::gc_status(&shared.store, any_garbage, sees_all)).await
    }

    async fn gc_run(self, _: Context) -> Result<Vec<GcRun>, KvError> {
        let call = self.0.into();
        let runs = call.blocking(|shared| shared.store.gc_run()).await?;
        Box::pin(reclaim::release(&call)).await?;
        Ok(runs
            .into_iter()
            .map(|run| report!(GcRun { plan: gc_plan(run.plan), done: gc_totals(run.done) }))
            .collect())
    }

    async fn collect_segment(self, _: Context, segment: u64) -> Result<GcRun, KvError> {
        let collect = move |shared: &Shared| kv_lsm::gc::collect_segment(&shared.store, segment);
        let call = self.0.into();
        match run_job(&call, format!("request to collect segment {segment}"), collect).await? {
            Ok(run) => {
                Box::pin(reclaim::release(&call)).await?;
                Ok(report!(GcRun { plan: gc_plan(run.plan), done: gc_totals(run.done) }))
            }
            Err(reason) => {
                Err(KvError::failed(format!("segment {segment} cannot be collected now: {reason}")))
            }
        }
    }

    async fn reclaim(self, _: Context) -> Result<ReclaimReport, KvError> {
        Box::pin(reclaim::run(&self.0.into())).await
    }

    async fn gc_pause(self, _: Context, paused: bool) -> Result<(), KvError> {
        let store = &self.0.into().store;
        if paused {
            store.gc_pause()
        } else {
            store.gc_resume()
        }
        Ok(())
    }

    async fn stats(self, _: Context) -> Result<Stats, KvError> {
        self.0.into().blocking(|shared| Ok(reports::stats(shared.raft.id(), &shared.store.stats()?))).await
    }

    async fn compact(self, _: Context, from: Bytes, to: Option<Bytes>) -> Result<CompactReport, KvError> {
        maintenance::compact(&self.0.into(), ScanRange { from, to }).await
    }

    async fn checkpoint(self, _: Context, dir: String, copy: bool) -> Result<CheckpointReport, KvError> {
        let without_links = if copy { WithoutLinks::Copy } else { WithoutLinks::Refuse };
        maintenance::checkpoint(&self.0.into(), dir, without_links).await
    }

    async fn verify_tables(self, _: Context) -> Result<TablesReport, KvError> {
        maintenance::verify_tables(&self.0.into()).await
    }

    async fn cluster_health(self, _: Context) -> Result<ClusterHealth, KvError> {
        let call = self.0.into();
        let mut health = call.raft.cluster_health().await;
        if !call.covers(b"") {
            withhold_from_problems(&mut health.problems);
        }
        Ok(health)
    }

    async fn notices(self, _: Context) -> Result<Vec<Problem>, KvError> {
        let call = self.0.into();
        let of_backups = call.overviews.backups().notices(&call);
        let mut of_members = call.raft.notices();
        if !call.covers(b"") {
            withhold_from_problems(&mut of_members);
        }
        let of_feeds = Box::pin(super::feeds::notices(&call)).await;
        let mut of_users = Box::pin(access::expiry_notices(&call)).await;
        of_users.extend(Box::pin(access::hold_notice(&call)).await);
        Ok([of_members, call.buckets.notices(&call).await, of_backups, of_feeds, of_users].concat())
    }

    async fn kept_data(self, _: Context) -> Result<Vec<KeptData>, KvError> {
        self.0.into().blocking(|shared| reports::kept_data(&shared.store)).await
    }

    async fn overview(self, _: Context, recount: bool) -> Result<Box<Overview>, KvError> {
        let call = self.0.into();
        let viewer = if call.covers(b"") { OverviewViewer::Operator } else { OverviewViewer::Tenant };
        Ok(Box::new(call.overviews.for_viewer(&call, recount, viewer).await))
    }

    async fn prefix_usage(
        self,
        _: Context,
        prefix: Bytes,
        keys: Option<SpanSet>,
        limit: u32,
    ) -> Result<(PrefixUsage, SpanSet), KvError> {
        inventory::usage(&self.0.into(), prefix, keys, limit).await
    }

    async fn key_history(self, _: Context, key: Bytes, limit: u32) -> Result<KeyHistory, KvError> {
        inventory::key_history(&self.0.into(), key, limit).await
    }

    async fn scrub(self, _: Context, run: bool) -> Result<ScrubReport, KvError> {
        let call = self.0.into();
        let so_far = |Shared { raft, store, scrubs, .. }: &Shared| {
            Ok(report!(ScrubReport { node_id: raft.id(), damages: store.damages(), ..scrubs.counts() }))
        };
        if run { scrub::run(&call).await } else { call.blocking(so_far).await }
    }

    async fn damaged_keys(self, _: Context) -> Result<DamagedKeys, KvError> {
        let call = self.0.into();
        let prefixes = call.user().map(|user| user.summary().prefixes).unwrap_or_default();
        call.blocking(move |shared| Ok(damaged_keys::list(&shared.store, prefixes))).await
    }

    async fn compare_contents(self, _: Context) -> Result<ContentsReport, KvError> {
        self.0.into().raft.compare_contents().await
    }

    async fn rebuild_node(self, _: Context, id: u64) -> Result<(), KvError> {
        self.0.into().raft.rebuild_member(id).await
    }

    async fn trust_clock(self, _: Context) -> Result<(), KvError> {
        let call = self.0.into();
        Box::pin(super::buckets::replacements::record_leap(&call)).await?;
        call.raft.trust_clock().await
    }

    async fn members(self, _: Context) -> Result<Vec<Member>, KvError> {
        Ok(self.0.into().raft.members())
    }

    async fn change_members(
        self,
        _: Context,
        change: MemberChange,
        dry_run: bool,
    ) -> Result<MembersChange, KvError> {
        let call = self.0.into();
        if let MemberChange::Add { addr, .. } | MemberChange::Replace { addr, .. } = &change {
            call.access.rules().check_peer(addr)?;
        }
        call.raft.change_members(change, dry_run).await
    }

    async fn add_user(
        self,
        _: Context,
        user: Principal,
        token: TokenHash,
        secret: Option<SecretKey>,
        bypass_governance: bool,
        objects_only: bool,
    ) -> Result<(), KvError> {
        let flags = UserFlags { bypasses_governance: bypass_governance, is_objects_only: objects_only };
        Box::pin(access::add_user(self.0.into(), user, token, secret, flags)).await
    }

    async fn change_user(
        self,
        _: Context,
        name: String,
        change: UserChange,
    ) -> Result<Option<OwnUser>, KvError> {
        Box::pin(access::change_user(self.0.into(), &name, change)).await
    }

    async fn rotate_user(
        self,
        _: Context,
        name: String,
        token: SecretKey,
    ) -> Result<Option<OwnUser>, KvError> {
        Box::pin(access::rotate_user(self.0.into(), &name, token)).await
    }

    async fn access(self, _: Context) -> Result<StoreAccess, KvError> {
        let call = self.0.into();
        call.raft.read_barrier().await?;
        Box::pin(access::store_access(&call)).await
    }

    async fn set_anonymous(self, _: Context, role: Option<UserRole>) -> Result<(), KvError> {
        Box::pin(access::set_role(self.0.into(), role)).await
    }

    async fn confirm_access(self, _: Context) -> Result<(), KvError> {
        Box::pin(access::end_hold(self.0.into())).await
    }

    async fn change_ranges(self, _: Context, command: RangeCommand) -> Result<SpanSet, KvError> {
        let call = self.0.into();
        match &command {
            RangeCommand::AddGroup(_, address) => call.access.rules().check_peer(address)?,
            RangeCommand::Attach { addresses, .. } if addresses.len() > 1 => {
                addresses.values().try_for_each(|address| call.access.rules().check_peer(address))?;
            }
            _ => {}
        }
        Box::pin(call.ranges.coordinator().command(command)).await
    }

    async fn voters_at(self, _: Context, address: String) -> Result<u64, KvError> {
        let call = self.0.into();
        call.access.rules().check_peer(&address)?;
        Box::pin(call.ranges.coordinator().voters_at(address)).await
    }

    async fn store_status(self, _: Context) -> Result<Option<StoreStatus>, KvError> {
        let call = self.0.into();
        let mut status = call.ranges.status().await;
        if let Some(status) = status.as_mut().filter(|_| !call.covers(b"")) {
            withhold_from_status(status);
        }
        Ok(status)
    }

    async fn users(self, _: Context) -> Result<Vec<ListedUser>, KvError> {
        let call = self.0.into();
        let mut users = access::list_users(&call).await?;
        users.retain(|listed| access::is_within(&listed.user, &call));
        Ok(users)
    }

    async fn remove_user(self, _: Context, name: String) -> Result<bool, KvError> {
        access::remove_user(self.0.into(), &name).await
    }

    async fn begin_backup(self, _: Context, accepts_group: bool) -> Result<PinnedBackup, KvError> {
        let call = self.0.into();
        backups::catch_up(&call).await?;
        if call.ranges.gate().has_other_groups() {
            if !accepts_group {
                return Err(kv_api::cause::texts::moved());
            }
            // A restore would take the lost keys for deleted ones.
            call.ranges.gate().check_not_lost(&KeySpan::default())?;
        }
        backups::begin(call).await
    }

    async fn backup_files(self, _: Context, backup: u64, after: String) -> Result<Vec<BackupFile>, KvError> {
        backups::files(&self.0.into(), backup, after).await
    }

    async fn read_backup(
        self,
        _: Context,
        backup: u64,
        file: String,
        offset: u64,
        length: u32,
    ) -> Result<BackupPart, KvError> {
        backups::read(&self.0.into(), backup, file, offset, length).await
    }

    async fn release_backup(self, _: Context, backup: u64, before: String) -> Result<(), KvError> {
        backups::release(&self.0.into(), backup, before).await
    }

    async fn record_backup(
        self,
        _: Context,
        target: String,
        event: BackupEvent,
    ) -> Result<Option<BackupRecord>, KvError> {
        let call = self.0.into();
        Box::pin(call.overviews.backups().change(&call, target, event)).await
    }

    async fn end_backup(self, _: Context, backup: u64) -> Result<(), KvError> {
        backups::end(&self.0.into(), backup).await
    }
}
