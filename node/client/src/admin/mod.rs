//! Calls for operators.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::{
    admin::{
        AdminRequest, AdminResponse, BackupFile, BackupPart, CheckpointReport, ClusterHealth, ClusterStatus,
        CompactReport, ContentsReport, DamagedKeys, GcRun, GcStatus, KeptData, PinnedBackup, Problem,
        RecallReport, ReclaimReport, ScrubReport, SegmentStatus, TablesReport, VerifyReport,
    },
    backups::{BackupEvent, BackupRecord},
    cold::ColdStatus,
    disks::{DiskChange, ListedHold, NodeDisks},
    members::{Member, MemberChange, MembersChange},
    overview::{KeyHistory, Overview, PrefixUsage, ROWS_MAX},
    ranges::{FIRST_GROUP, KeySpan, RangeCommand, SpanSet, StoreStatus},
    stats::Stats,
};
use tokio::time::Instant;

use crate::{
    Client, Error,
    error::mismatch,
    group::ClientInner,
    group::endpoints::{Endpoint, Route},
    group::reply::{ReplySlot, TakeReply},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
    scan::usage::{collect_shares, sum_of},
};

/// Closure that takes the result out of a response of this kind. It returns `None` for any other kind.
macro_rules! reply {
    ($kind:ident) => {
        &|response| match response {
            AdminResponse::$kind(result) => Some(result),
            _ => None,
        }
    };
}

mod users;

/// Makes the request of one attempt.
type MakeAdminRequest<'a> = &'a (dyn Fn() -> AdminRequest + Sync);

impl Client {
    /// Returns the calls for operators.
    pub fn admin(&self) -> Admin {
        Admin { client: self.clone(), node: None }
    }
}

/// Calls for operators; see [`Client::admin`]. "The node" is the one that executes the call: [`Admin::on`]
/// selects it.
///
/// The client repeats calls after an unknown outcome, except those that create a checkpoint, change the members
/// or remove a user: a second run of these calls could fail or return another result.
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
    /// Address of the node that [`Admin::on`] has selected; `None`: any node.
    node: Option<String>,
}

impl Admin {
    /// Sends the calls only to this node (`host:port`). By default, they go to any node. Calls that need the
    /// leader always go to the leader.
    #[must_use]
    pub fn on(self, node: impl Into<String>) -> Self {
        Self { node: Some(node.into()), ..self }
    }

    /// Returns the state of the cluster as the node sees it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_status(&self) -> Result<ClusterStatus, Error> {
        self.call(&|| AdminRequest::ClusterStatus {}, reply!(ClusterStatus)).await
    }

    /// Returns the problems of the cluster that are known to the node, or to a member that the node can reach.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_health(&self) -> Result<ClusterHealth, Error> {
        self.call(&|| AdminRequest::ClusterHealth {}, reply!(ClusterHealth)).await
    }

    /// Returns messages that are no problems, such as the age of the last backup.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn notices(&self) -> Result<Vec<Problem>, Error> {
        self.call(&|| AdminRequest::Notices {}, reply!(Notices)).await
    }

    /// Returns what the node keeps on its disk besides its current data, and for whom.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn kept_data(&self) -> Result<Vec<KeptData>, Error> {
        self.call(&|| AdminRequest::KeptData {}, reply!(KeptData)).await
    }

    /// Returns the [`Overview`] of the node as JSON, as its status page has it. With
    /// `recount`, the node counts its live data first, if that is quick.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn overview(&self, recount: bool) -> Result<String, Error> {
        Ok(self.read_overview(recount).await?.to_json())
    }

    /// Returns the figures that [`Admin::overview`] formats.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn read_overview(&self, recount: bool) -> Result<Overview, Error> {
        Ok(*self.call(&|| AdminRequest::Overview { recount }, reply!(Overview)).await?)
    }

    /// Returns the sizes of the keys with a prefix, in at most `limit` groups, and at most 1,000. The node reads all
    /// these keys, which may take long: see [`Client::with_deadline`]. With [ranges](crate#ranges), one node of each group does.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn prefix_usage(&self, prefix: &[u8], limit: u32) -> Result<PrefixUsage, Error> {
        self.usage_within(prefix, KeySpan::prefix(prefix).into(), limit).await
    }

    /// Returns the [sizes](Admin::prefix_usage) of some of the keys with a prefix. A single cluster counts all of them.
    ///
    /// # Errors
    /// See [`Admin::prefix_usage`].
    #[doc(hidden)]
    pub async fn usage_within(&self, prefix: &[u8], keys: SpanSet, limit: u32) -> Result<PrefixUsage, Error> {
        self.count_usage(prefix, keys, limit).await
    }

    #[inline(never)]
    fn count_usage<'a>(
        &'a self,
        prefix: &'a [u8],
        keys: SpanSet,
        limit: u32,
    ) -> BoxFuture<'a, Result<PrefixUsage, Error>> {
        Box::pin(async move {
            let (router, until, prefix) =
                (&self.client.router, self.client.until(), &Bytes::copy_from_slice(prefix));
            // With `Repeat::Read`, the other nodes would begin, too.
            let repeat = Repeat::WriteAgain;
            if self.client.is_of_group || router.fresh_table(until).await?.is_none() {
                let request = || AdminRequest::PrefixUsage { prefix: prefix.clone(), keys: None, limit };
                let route = self.route();
                let counted =
                    ask_in(&self.client.inner, &route, repeat, until, &request, reply!(PrefixUsage)).await;
                return counted.map(|(usage, _)| usage);
            }
            let count = |owner: Arc<PlacedRange>, keys: SpanSet| async move {
                let request = || AdminRequest::PrefixUsage {
                    prefix: prefix.clone(),
                    keys: Some(keys.clone()),
                    limit: ROWS_MAX,
                };
                ask_in(&owner, &self.route_in(owner.group()), repeat, until, &request, reply!(PrefixUsage))
                    .await
            };
            Ok(sum_of(collect_shares(router, keys, until, count).await?, limit))
        })
    }

    /// Returns the newest `limit` revisions of a key that the node can read, at most 1,000.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn key_history(&self, key: &[u8], limit: u32) -> Result<KeyHistory, Error> {
        let until = self.client.until();
        let call = |owner: Arc<PlacedRange>| async move {
            let request = || AdminRequest::KeyHistory { key: Bytes::copy_from_slice(key), limit };
            ask_in(&owner, &self.route_in(owner.group()), Repeat::Read, until, &request, reply!(KeyHistory))
                .await
        };
        self.client.router.follow(Sought::Key(key), until, call).await
    }

    /// Changes groups, rules or moves. Returns the keys that [`RangeCommand::Attach`] has found lost.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Invalid`] with the reason if the store refuses.
    #[doc(hidden)]
    pub async fn change_ranges(&self, command: RangeCommand) -> Result<SpanSet, Error> {
        let request = || AdminRequest::ChangeRanges { command: command.clone() };
        self.ask_first_group(Repeat::WriteAgain, &request, reply!(ChangeRanges)).await
    }

    /// Returns the number of voters of the cluster at this address, which may become a group.
    ///
    /// # Errors
    /// See [`Admin::change_ranges`].
    #[doc(hidden)]
    pub async fn voters_at(&self, address: &str) -> Result<u64, Error> {
        let request = || AdminRequest::VotersAt { address: address.to_owned() };
        self.ask_first_group(Repeat::Read, &request, reply!(VotersAt)).await
    }

    /// Returns the state of all groups; `None`: the store has no ranges.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn store_status(&self) -> Result<Option<StoreStatus>, Error> {
        self.call(&|| AdminRequest::StoreStatus {}, reply!(StoreStatus)).await
    }

    /// Returns the [`ColdStatus`] of the node as JSON; with `with_files`, it lists all segment
    /// files.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cold_status(&self, with_files: bool) -> Result<String, Error> {
        Ok(self.read_cold_status(with_files).await?.to_json())
    }

    /// Returns the figures that [`Admin::cold_status`] formats.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn read_cold_status(&self, with_files: bool) -> Result<ColdStatus, Error> {
        self.call(&|| AdminRequest::ColdStatus { with_files }, reply!(ColdStatus)).await
    }

    /// Moves the cold files with these numbers back to the disk of the node; `None`: all. That takes long: see
    /// [`Client::with_deadline`]. The node continues after the deadline.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Failed`] if the disk is too small, or the object storage fails.
    pub async fn recall(&self, files: Option<&[u64]>) -> Result<RecallReport, Error> {
        let request = || AdminRequest::Recall { files: files.map(Vec::from) };
        // With `Repeat::Read`, the other nodes would begin, too.
        self.ask(&self.route(), Repeat::WriteOnce, &request, reply!(Recall)).await
    }

    /// Returns the disks of the node, and its refill.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn disks(&self) -> Result<NodeDisks, Error> {
        self.call(&|| AdminRequest::Disks {}, reply!(Disks)).await
    }

    /// Adds or retires a value disk of the node, or releases a hold.
    ///
    /// # Errors
    /// Those of [`Admin::disks`]; [`Error::Invalid`] or [`Error::Failed`] if the node refuses the change.
    #[doc(hidden)]
    pub async fn change_disks(&self, change: &DiskChange) -> Result<(), Error> {
        let request = || AdminRequest::ChangeDisks { change: change.clone() };
        // With `Repeat::Read`, other nodes would change their disks, too.
        self.ask(&self.route(), Repeat::WriteOnce, &request, reply!(ChangeDisks)).await
    }

    /// Returns the holds on the value disks of the node.
    ///
    /// # Errors
    /// Those of [`Admin::disks`]; [`Error::Invalid`] if the node has no value disks.
    #[doc(hidden)]
    pub async fn disk_holds(&self) -> Result<Vec<ListedHold>, Error> {
        self.call(&|| AdminRequest::DiskHolds {}, reply!(DiskHolds)).await
    }

    /// Like [`Admin::verify`], which skips cold files, but also reads all objects of the node.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Failed`] if the object storage fails.
    pub async fn verify_cold(&self) -> Result<VerifyReport, Error> {
        self.ask(
            &self.route(),
            Repeat::WriteOnce,
            &|| AdminRequest::Verify { with_cold: true },
            reply!(Verify),
        )
        .await
    }

    /// Returns what the verification of stored files has found since the start of the node. With `run`, the node
    /// verifies all files now, repairs what is damaged with copies from other nodes, and returns the result of this run.
    /// That takes long: see [`Client::with_deadline`]. The node continues after the deadline.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn scrub(&self, run: bool) -> Result<ScrubReport, Error> {
        // A node that scrubs is silent for long. With `Repeat::Read`, the other nodes would begin, too.
        let repeat = if run { Repeat::WriteOnce } else { Repeat::Read };
        self.ask(&self.route(), repeat, &|| AdminRequest::Scrub { run }, reply!(Scrub)).await
    }

    /// Returns the keys that the known damage of the node concerns.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn damaged_keys(&self) -> Result<DamagedKeys, Error> {
        self.call(&|| AdminRequest::DamagedKeys {}, reply!(DamagedKeys)).await
    }

    /// Compares the contents of all members. Each of them reads all of its data, which takes long: see
    /// [`Client::with_deadline`].
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Failed`] if a member does not answer.
    pub async fn compare_contents(&self) -> Result<ContentsReport, Error> {
        // The leader is silent for long. With `Repeat::Read`, its error would count as late, and cause a new attempt.
        let request = || AdminRequest::CompareContents {};
        self.ask(&Route::Leader, Repeat::WriteOnce, &request, reply!(CompareContents)).await
    }

    /// Replaces the contents of a running member by those of the leader. Returns when the member has received all data,
    /// which takes long: see [`Client::with_deadline`].
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Invalid`] with the reason if the cluster refuses.
    pub async fn rebuild_node(&self, id: u64) -> Result<(), Error> {
        self.ask(&Route::Leader, Repeat::WriteOnce, &|| AdminRequest::RebuildNode { id }, reply!(RebuildNode))
            .await
    }

    /// Sets log time to the clock of the leader, however far ahead the clock is. Keys that have expired by
    /// this clock are then deleted.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn trust_clock(&self) -> Result<(), Error> {
        // Not `Repeat::Read`, although the call may safely run twice: if it fails, the error must say whether log
        // time may have changed.
        self.ask(&Route::Leader, Repeat::WriteAgain, &|| AdminRequest::TrustClock {}, reply!(TrustClock))
            .await
    }

    /// Replaces node `old` by node `new`, which has an empty data directory and listens on `address`. `new`
    /// may equal `old`. After this call, the cluster refuses the old data directory. Start the new node only
    /// after this call.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Invalid`] if node `old` still runs with the data directory that the cluster
    /// has recorded.
    pub async fn replace_node(&self, old: u64, new: u64, address: &str) -> Result<(), Error> {
        let dry_run = false;
        self.change_members(&MemberChange::Replace { old, new, addr: address.to_owned() }, dry_run)
            .await
            .map(drop)
    }

    /// Returns the members that the node knows; without [`Admin::on`], those that the leader knows.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        // A node that was removed, or has not applied all entries yet, may have an old list of members.
        let route = if self.node.is_none() { Route::Leader } else { self.route() };
        self.ask(&route, Repeat::Read, &|| AdminRequest::Members {}, reply!(Members)).await
    }

    /// Changes the members; with `dry_run`, only returns what would change. Returns when the change is
    /// recorded. A joining node gets its vote later: [`Admin::members`] shows this.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Invalid`] with the reason if the cluster refuses the change.
    pub async fn change_members(&self, change: &MemberChange, dry_run: bool) -> Result<MembersChange, Error> {
        let request = || AdminRequest::ChangeMembers { change: change.clone(), dry_run };
        // Only the leader changes the members.
        if dry_run {
            return self.ask(&Route::Leader, Repeat::Read, &request, reply!(ChangeMembers)).await;
        }
        self.ask_for_change(&request, reply!(ChangeMembers)).await
    }

    /// Returns the segments of the node.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn segments(&self) -> Result<Vec<SegmentStatus>, Error> {
        self.call(&|| AdminRequest::Segments {}, reply!(Segments)).await
    }

    /// Reads and checks every record of every segment of the node. This takes long: see
    /// [`Client::with_deadline`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn verify(&self) -> Result<VerifyReport, Error> {
        self.call(&|| AdminRequest::Verify { with_cold: false }, reply!(Verify)).await
    }

    /// Makes another node the leader. Returns when that node leads.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn transfer_leader(&self, to: u64) -> Result<(), Error> {
        let request = move || AdminRequest::TransferLeader { to };
        // Only the leader can transfer its role.
        self.ask(&Route::Leader, Repeat::WriteAgain, &request, reply!(TransferLeader)).await
    }

    /// Writes the memtable of the node out as a table now.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn flush(&self) -> Result<(), Error> {
        self.call(&|| AdminRequest::Flush {}, reply!(Flush)).await
    }

    /// Returns the plan of value GC. With `any_garbage`, the plan includes files with little garbage, as if disk
    /// space were low.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn gc_status(&self, any_garbage: bool) -> Result<GcStatus, Error> {
        let request = move || AdminRequest::GcStatus { any_garbage };
        self.call(&request, reply!(GcStatus)).await
    }

    /// Runs garbage collections on the node now, for all files with at least 2 % garbage, until a further run
    /// would free nothing. This takes long: see [`Client::with_deadline`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn gc_run(&self) -> Result<Vec<GcRun>, Error> {
        self.call(&|| AdminRequest::GcRun {}, reply!(GcRun)).await
    }

    /// Frees the node's disk space of all that was deleted or overwritten before the call, and waits until the disk has it.
    /// This takes long: see [`Client::with_deadline`].
    ///
    /// # Errors
    /// See [`Error`]. Garbage that must stay is no error: the report names it.
    pub async fn reclaim(&self) -> Result<ReclaimReport, Error> {
        self.call(&|| AdminRequest::Reclaim {}, reply!(Reclaim)).await
    }

    /// Collects the file that has the values of a segment, whatever its garbage is.
    ///
    /// # Errors
    /// [`Error::Failed`] with the reason if GC cannot take the file.
    #[doc(hidden)]
    pub async fn collect_segment(&self, segment: u64) -> Result<GcRun, Error> {
        // With `Repeat::Read`, the other nodes would collect their segments of this number, too.
        let request = || AdminRequest::CollectSegment { segment };
        self.ask(&self.route(), Repeat::WriteOnce, &request, reply!(CollectSegment)).await
    }

    /// Pauses or resumes automatic garbage collection. A restart of the node ends the pause.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn gc_pause(&self, paused: bool) -> Result<(), Error> {
        let request = move || AdminRequest::GcPause { paused };
        self.ask(&self.route(), Repeat::WriteAgain, &request, reply!(GcPause)).await
    }

    /// Returns sizes and counters of the node's store.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn stats(&self) -> Result<Stats, Error> {
        self.call(&|| AdminRequest::Stats {}, reply!(Stats)).await
    }

    /// Compacts the tables of the node that have keys from `from` to `to` (exclusive) into one level. This
    /// takes long: see [`Client::with_deadline`]. The node continues after the deadline.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn compact(&self, from: Bytes, to: Option<Bytes>) -> Result<CompactReport, Error> {
        let request = || AdminRequest::Compact { from: from.clone(), to: to.clone() };
        self.call(&request, reply!(Compact)).await
    }

    /// Creates a checkpoint of the node's store in the new directory `dir` on the node's machine. `dir` is an
    /// absolute path on the file system of the data directory, and outside of the data directory. This takes
    /// long: see [`Client::with_deadline`]. The node continues after the deadline. The call is not repeated
    /// after a lost answer, because the second attempt would find the directory of the first one.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn checkpoint(&self, dir: &str) -> Result<CheckpointReport, Error> {
        let request = || AdminRequest::Checkpoint { dir: dir.to_owned(), copy: false };
        let route = self.route();
        self.ask(&route, Repeat::WriteOnce, &request, reply!(Checkpoint)).await
    }

    /// Creates a checkpoint like [`Admin::checkpoint`], but copies every file, so that `dir` can be on any
    /// file system of the machine.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn copy_checkpoint(&self, dir: &str) -> Result<CheckpointReport, Error> {
        let request = || AdminRequest::Checkpoint { dir: dir.to_owned(), copy: true };
        let route = self.route();
        self.ask(&route, Repeat::WriteOnce, &request, reply!(Checkpoint)).await
    }

    /// Reads and checks every block of every table of the node. This takes long: see
    /// [`Client::with_deadline`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn verify_tables(&self) -> Result<TablesReport, Error> {
        self.call(&|| AdminRequest::VerifyTables {}, reply!(VerifyTables)).await
    }

    /// Pins the current files of the node, so that they can be copied. The other calls for this backup must
    /// go to the same node: see [`Admin::on`].
    ///
    /// # Errors
    /// See [`Error`]. A store with several groups refuses this call: use `kvadmin backup create`.
    pub async fn begin_backup(&self) -> Result<PinnedBackup, Error> {
        self.call(&|| AdminRequest::BeginBackup { accepts_group: false }, reply!(BeginBackup)).await
    }

    /// Like [`Admin::begin_backup`], but also in a store with several groups. The files are then those of one group.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn begin_group_backup(&self) -> Result<PinnedBackup, Error> {
        self.call(&|| AdminRequest::BeginBackup { accepts_group: true }, reply!(BeginBackup)).await
    }

    /// Returns the next files of a backup, in the order of their names; none after the last one. `after` is
    /// the last name that the previous call returned, and empty in the first call. Each call keeps the backup
    /// from expiring.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Failed`] if the backup has expired.
    pub async fn backup_files(&self, backup: u64, after: &str) -> Result<Vec<BackupFile>, Error> {
        let request = || AdminRequest::BackupFiles { backup, after: after.to_owned() };
        self.call(&request, reply!(BackupFiles)).await
    }

    /// Reads a part of a file of a backup: at most 4 MiB.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Failed`] if the backup has expired.
    pub async fn read_backup(
        &self,
        backup: u64,
        file: &str,
        offset: u64,
        length: u32,
    ) -> Result<BackupPart, Error> {
        let request = || AdminRequest::ReadBackup { backup, file: file.to_owned(), offset, length };
        self.call(&request, reply!(ReadBackup)).await
    }

    /// Lets the node free the files of a backup whose names precede `before`. No read of them may be running.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn release_backup(&self, backup: u64, before: &str) -> Result<(), Error> {
        let request = || AdminRequest::ReleaseBackup { backup, before: before.to_owned() };
        self.call(&request, reply!(ReleaseBackup)).await
    }

    /// Releases the files of a backup.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn end_backup(&self, backup: u64) -> Result<(), Error> {
        let request = || AdminRequest::EndBackup { backup };
        self.call(&request, reply!(EndBackup)).await
    }

    /// Changes the record of the backups to a target in this client's group, and returns the record before.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn record_backup(
        &self,
        target: &str,
        event: &BackupEvent,
    ) -> Result<Option<BackupRecord>, Error> {
        let request = || AdminRequest::RecordBackup { target: target.to_owned(), event: event.clone() };
        self.ask(&Route::Leader, Repeat::WriteAgain, &request, reply!(RecordBackup)).await
    }

    fn route(&self) -> Route {
        self.node.clone().map_or(Route::Any, Route::Only)
    }

    /// [`Admin::on`] selects a node only in its own group.
    fn route_in(&self, group: &Arc<ClientInner>) -> Route {
        if Arc::ptr_eq(group, &self.client.inner) { self.route() } else { Route::Any }
    }

    /// Like [`Self::ask`], on the leader of the first group.
    async fn ask_first_group<T: Send>(
        &self,
        repeat: Repeat,
        request: MakeAdminRequest<'_>,
        take: TakeReply<'_, AdminResponse, T>,
    ) -> Result<T, Error> {
        let slot = ReplySlot::new();
        let keep = |response| Some(slot.keep(take(response)?));
        slot.reply(self.ask_first_group_untyped(repeat, request, &keep).await)
    }

    #[inline(never)]
    fn ask_first_group_untyped<'a>(
        &'a self,
        repeat: Repeat,
        request: MakeAdminRequest<'a>,
        keep: TakeReply<'a, AdminResponse, ()>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let until = self.client.until();
            let call = |first: Arc<PlacedRange>| async move {
                ask_untyped(&first, &Route::Leader, repeat, until, request, keep).await
            };
            let may_leave = || repeat != Repeat::WriteOnce;
            self.client.router.follow_write(Sought::Group(FIRST_GROUP), until, &may_leave, call).await
        })
    }

    /// Makes a call that only reads, or may safely run twice, on the node that [`Admin::on`] has selected, or on any node.
    async fn call<T: Send>(
        &self,
        request: MakeAdminRequest<'_>,
        take: TakeReply<'_, AdminResponse, T>,
    ) -> Result<T, Error> {
        self.ask(&self.route(), Repeat::Read, request, take).await
    }

    /// Changes the members. A leader also answers `Unavailable` if it has proposed the change, and no majority has
    /// confirmed it in time. So after this answer, the change may take effect.
    async fn ask_for_change<T: Send>(
        &self,
        request: MakeAdminRequest<'_>,
        take: TakeReply<'_, AdminResponse, T>,
    ) -> Result<T, Error> {
        let may_be_proposed = AtomicBool::new(false);
        let take = |response| {
            let reply = take(response);
            may_be_proposed
                .fetch_or(matches!(reply, Some(Err(kv_api::KvError::Unavailable(_)))), Ordering::Relaxed);
            reply
        };
        let changed = self.ask(&Route::Leader, Repeat::WriteOnce, request, &take).await;
        changed.map_err(|error| if may_be_proposed.into_inner() { error.after_unknown() } else { error })
    }

    /// Makes a call, and repeats it according to `repeat`.
    fn ask<T: Send>(
        &self,
        route: &Route,
        repeat: Repeat,
        request: MakeAdminRequest<'_>,
        take: TakeReply<'_, AdminResponse, T>,
    ) -> impl Future<Output = Result<T, Error>> {
        ask_in(&self.client.inner, route, repeat, self.client.until(), request, take)
    }
}

/// [`Admin::ask`] in any group.
async fn ask_in<T: Send>(
    group: &ClientInner,
    route: &Route,
    repeat: Repeat,
    until: Instant,
    request: MakeAdminRequest<'_>,
    take: TakeReply<'_, AdminResponse, T>,
) -> Result<T, Error> {
    let slot = ReplySlot::new();
    let keep = |response| Some(slot.keep(take(response)?));
    slot.reply(ask_untyped(group, route, repeat, until, request, &keep).await)
}

#[inline(never)]
fn ask_untyped<'a>(
    group: &'a ClientInner,
    route: &'a Route,
    repeat: Repeat,
    until: Instant,
    request: MakeAdminRequest<'a>,
    keep: TakeReply<'a, AdminResponse, ()>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = group.connect_admin(&endpoint, until).await?;
            let response = connection.call(request(), until).await?;
            Ok(keep(response).ok_or_else(|| mismatch(&connection.endpoint))??)
        };
        group.run(route, repeat, until, attempt).await
    })
}
