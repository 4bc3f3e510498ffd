//! The `Admin` service of the in-memory node against which the tests run kvadmin. Most answers are constants.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{
    Admin, BackupFile, BackupPart, CheckpointReport, ClusterHealth, ClusterStatus, CompactReport, GcFile,
    GcHeld, GcPin, GcPlan, GcRun, GcStatus, GcTotals, KeptData, NodeStatus, PinnedBackup, Problem, Role,
    ScrubReport, SegmentStatus, TableSum, TablesReport, VerifyReport,
};
use kv_api::members::{Member, MemberChange, MemberRole, MembersChange};
use kv_api::overview::{KeyGroup, KeyHistory, KeyRevision, Overview, PrefixUsage};
use kv_api::ranges::{RangeCommand, StoreStatus};
use kv_api::stats::{Disk, Level, Stalls, Stats, Waits, Written};
use kv_api::users::{TokenHash, User};
use kv_lsm::{Db, Environment, FilesExport, Options};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor};
use tarpc::context::Context;

use super::Services;

impl Admin for Services {
    async fn cluster_status(self, _: Context) -> Result<ClusterStatus, KvError> {
        let (leaderless, addr) = {
            let state = self.0.lock().unwrap();
            (state.leaderless, state.address.clone())
        };
        let role = if leaderless { Role::Candidate } else { Role::Leader };
        let node = NodeStatus {
            id: 1,
            addr,
            role,
            term: 2,
            first_log: 3,
            last_log: 9,
            committed: 8,
            applied: 7,
            flushed: 6,
            log_time: 1_700_000_000,
        };
        let leader_id = (!leaderless).then_some(1);
        Ok(ClusterStatus { cluster_id: "07".repeat(16), leader_id, nodes: vec![node] })
    }

    async fn segments(self, _: Context) -> Result<Vec<SegmentStatus>, KvError> {
        Ok(vec![SegmentStatus {
            segment: 17,
            file: 93,
            bytes: 1000,
            live_bytes: 250,
            free: false,
            sealed: true,
            moved: false,
            first_index: Some(1),
            last_index: None,
        }])
    }

    async fn verify(self, _: Context) -> Result<VerifyReport, KvError> {
        let damages = self.0.lock().unwrap().damages.clone();
        Ok(VerifyReport { segments: 2, records: 30, bytes: 4000, damages })
    }

    async fn transfer_leader(self, _: Context, _to: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn flush(self, _: Context) -> Result<(), KvError> {
        Ok(())
    }

    async fn gc_status(self, _: Context, as_if_disk_space_were_low: bool) -> Result<GcStatus, KvError> {
        let file = GcFile {
            file: 93,
            owner: 17,
            segments: vec![17, 18],
            bytes: 1000,
            live_bytes: 250,
            live_values: 3,
            age_ms: Some(2_000),
            chosen: as_if_disk_space_were_low,
            why: "below ratio".to_owned(),
        };
        let plan = as_if_disk_space_were_low.then(gc_plan);
        let paused = self.0.lock().unwrap().gc_paused;
        let pins = vec![GcPin { by: "exports or transfers".to_owned(), count: 1 }];
        let held = GcHeld { file: 90, segments: vec![16, 18], bytes: 400, pins: pins.clone() };
        let (files, held) = (vec![file], vec![held]);
        Ok(GcStatus { paused, plan, files, held, pins, snapshots: 2, ..GcStatus::default() })
    }

    async fn gc_run(self, _: Context) -> Result<Vec<GcRun>, KvError> {
        let done =
            GcTotals { runs: 1, files: 1, written_bytes: 251, freed_bytes: 1000, ..GcTotals::default() };
        Ok(vec![GcRun { plan: gc_plan(), done }])
    }

    async fn gc_pause(self, _: Context, paused: bool) -> Result<(), KvError> {
        self.0.lock().unwrap().gc_paused = paused;
        Ok(())
    }

    async fn stats(self, _: Context) -> Result<Stats, KvError> {
        let waits = vec![Waits { below_micros: 1024, count: 3 }];
        let state = self.0.lock().unwrap();
        let user_bytes = if state.counts_written { state.user_bytes } else { 0 };
        Ok(Stats {
            written: Written { user_bytes, segment_bytes: 2 * user_bytes, ..Written::default() },
            node_id: 1,
            levels: vec![Level { tables: 4, entries: 77, ..Level::default() }],
            disk: Disk { bytes: 3000, needed_bytes: 2000, amplification: Some(1.5) },
            stalls: Stalls { slowed: 3, waits, ..Stalls::default() },
            ..Stats::default()
        })
    }

    async fn compact(self, _: Context, from: Bytes, to: Option<Bytes>) -> Result<CompactReport, KvError> {
        self.0.lock().unwrap().compacted.push((from, to));
        let before = TableSum { tables: 3, bytes: 300, entries: 30 };
        Ok(CompactReport { node_id: 1, before, after: TableSum { tables: 1, bytes: 100, entries: 10 } })
    }

    async fn copy_checkpoint(self, context: Context, dir: String) -> Result<CheckpointReport, KvError> {
        // The directory in the answer shows that the command has sent this request.
        self.checkpoint(context, format!("{dir} by copy")).await
    }

    async fn checkpoint(self, _: Context, dir: String) -> Result<CheckpointReport, KvError> {
        // These two directories make the request fail.
        match dir.as_str() {
            "/late" => Err(KvError::Unknown("the node ended".into())),
            "/full" => Err(KvError::Failed("no room on the disk".into())),
            _ => Ok(CheckpointReport { node_id: 1, dir, files: 5, bytes: 600 }),
        }
    }

    async fn verify_tables(self, _: Context) -> Result<TablesReport, KvError> {
        let damages = self.0.lock().unwrap().table_damages.clone();
        Ok(TablesReport { tables: 4, bytes: 500, damages })
    }

    async fn cluster_health(self, _: Context) -> Result<ClusterHealth, KvError> {
        let leaderless = self.0.lock().unwrap().leaderless;
        let problem = || Problem {
            node: None,
            kind: "no-quorum".into(),
            message: "no majority answers".into(),
            command: Some("start the other nodes".into()),
        };
        Ok(ClusterHealth {
            cluster_id: "07".repeat(16),
            node_id: 1,
            leader_id: (!leaderless).then_some(1),
            problems: leaderless.then(problem).into_iter().collect(),
        })
    }

    async fn replace_node(self, _: Context, old: u64, new: u64, address: String) -> Result<(), KvError> {
        let change = MemberChange::Replace { old, new, addr: address };
        let dry_run = false;
        self.0.lock().unwrap().changes.push((change, dry_run));
        Ok(())
    }

    async fn trust_clock(self, _: Context) -> Result<(), KvError> {
        self.0.lock().unwrap().trusted += 1;
        Ok(())
    }

    /// Returns one voter, and the node that was added last. The added node can vote from the second request on,
    /// so a command that waits for its vote must ask again.
    async fn members(self, _: Context) -> Result<Vec<Member>, KvError> {
        let mut state = self.0.lock().unwrap();
        state.members_requests += 1;
        let has_vote = state.members_requests > 1;
        Ok(members(state.changes.last().map(|(change, _)| change), has_vote))
    }

    async fn change_members(
        self,
        _: Context,
        change: MemberChange,
        dry_run: bool,
    ) -> Result<MembersChange, KvError> {
        let mut state = self.0.lock().unwrap();
        let has_vote = true;
        let done = MembersChange { before: members(None, has_vote), after: members(Some(&change), has_vote) };
        state.changes.push((change, dry_run));
        Ok(done)
    }

    async fn add_user(self, _: Context, user: User, _: TokenHash) -> Result<(), KvError> {
        user.validate()?;
        let users = &mut self.0.lock().unwrap().users;
        users.retain(|other| other.name != user.name);
        users.push(user);
        Ok(())
    }

    async fn add_s3_user(
        self,
        context: Context,
        user: User,
        secret: kv_api::users::SecretKey,
    ) -> Result<(), KvError> {
        self.add_user(context, user, secret.token().hash()).await
    }

    async fn users(self, _: Context) -> Result<Vec<User>, KvError> {
        Ok(self.0.lock().unwrap().users.clone())
    }

    /// Keeps the user, so that tests can run the same command in both output formats.
    async fn remove_user(self, _: Context, name: String) -> Result<bool, KvError> {
        Ok(self.0.lock().unwrap().users.iter().any(|user| user.name == name))
    }

    async fn begin_backup(self, _: Context) -> Result<PinnedBackup, KvError> {
        let mut state = self.0.lock().unwrap();
        state.backups.0 += 1;
        let backup = state.backup.get_or_insert_with(|| Arc::new(store_files()));
        let (files, bytes) = backup.size();
        Ok(PinnedBackup {
            backup: 7,
            node_id: 1,
            cluster_id: "07".repeat(16),
            applied: backup.last(),
            revision: 2 * 65_536 + 65_535, // the last revision of log entry 2
            log_time: 1_700_000_000,
            files,
            bytes,
        })
    }

    async fn backup_files(self, _: Context, _: u64, after: String) -> Result<Vec<BackupFile>, KvError> {
        let backup = self.0.lock().unwrap().backup.clone().unwrap();
        // One file per page, so that the list has several pages.
        let files = backup.files_after(&after, 1).into_iter();
        Ok(files
            .map(|file| BackupFile { name: file.name, bytes: file.bytes, identity: file.identity })
            .collect())
    }

    async fn read_backup(
        self,
        _: Context,
        _: u64,
        file: String,
        offset: u64,
        length: u32,
    ) -> Result<BackupPart, KvError> {
        let backup = self.0.lock().unwrap().backup.clone().unwrap();
        let bytes = backup.read(&file, offset, length).unwrap();
        Ok(BackupPart { checksum: xxhash_rust::xxh3::xxh3_64(&bytes), bytes })
    }

    async fn release_backup(self, _: Context, _: u64, before: String) -> Result<(), KvError> {
        self.0.lock().unwrap().backup.clone().unwrap().release_before(&before);
        Ok(())
    }

    async fn end_backup(self, _: Context, _: u64) -> Result<(), KvError> {
        self.0.lock().unwrap().backups.1 += 1;
        Ok(())
    }

    async fn change_ranges(self, _: Context, command: RangeCommand) -> Result<(), KvError> {
        self.0.lock().unwrap().range_commands.push(command);
        Ok(())
    }

    async fn range_usage(
        self,
        context: Context,
        prefix: Bytes,
        keys: kv_api::ranges::SpanSet,
    ) -> Result<(PrefixUsage, kv_api::ranges::SpanSet), KvError> {
        Ok((self.prefix_usage(context, prefix, u32::MAX).await?, keys))
    }

    async fn begin_group_backup(self, context: Context) -> Result<PinnedBackup, KvError> {
        self.begin_backup(context).await
    }

    async fn store_status(self, _: Context) -> Result<Option<StoreStatus>, KvError> {
        let stores = &mut self.0.lock().unwrap().stores;
        Ok(if stores.len() > 1 { stores.pop_front() } else { stores.front().cloned() })
    }

    async fn notices(self, _: Context) -> Result<Vec<Problem>, KvError> {
        let message = "a feature waits for node 2".into();
        Ok(vec![Problem { node: Some(2), kind: "feature".into(), message, command: None }])
    }

    async fn kept_data(self, _: Context) -> Result<Vec<KeptData>, KvError> {
        let log = KeptData { kept_for: "log for other nodes".into(), count: 300, bytes: Some(5 << 20) };
        Ok(vec![log, KeptData { kept_for: "past revisions".into(), count: 100, bytes: None }])
    }

    async fn compare_contents(self, _: Context) -> Result<kv_api::admin::ContentsReport, KvError> {
        let (nodes, has_majority) = (vec![1, 2, 3], true);
        Ok(kv_api::admin::ContentsReport { nodes, keys: 300, ranges: 1, has_majority, ..Default::default() })
    }

    async fn rebuild_node(self, _: Context, _: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn overview(self, _: Context, _: bool) -> Result<String, KvError> {
        let json = include_str!("overview.json");
        let Some(store) = self.0.lock().unwrap().stores.front().cloned() else { return Ok(json.into()) };
        let mut overview: Overview = serde_json::from_str(json).unwrap();
        overview.add_store(&store);
        Ok(serde_json::to_string(&overview).unwrap())
    }

    async fn prefix_usage(self, _: Context, _: Bytes, _: u32) -> Result<PrefixUsage, KvError> {
        let photos =
            KeyGroup { prefix: "photos/".into(), keys: 160, live_bytes: 145 << 20, past_bytes: 379 << 20 };
        let total =
            KeyGroup { prefix: Bytes::new(), keys: 6081, live_bytes: 377 << 20, past_bytes: 666 << 20 };
        let largest = vec![("movies/harbour.mkv".into(), 88 << 20), ("photos/0157.jpg".into(), 1800 << 10)];
        Ok(PrefixUsage { groups: vec![photos], other_groups: 4, total, largest })
    }

    async fn cold_status(self, _: Context, _: bool) -> Result<String, KvError> {
        Ok(r#"{"node_id":1}"#.into())
    }

    async fn recall(self, _: Context, _: Option<Vec<u64>>) -> Result<kv_api::admin::RecallReport, KvError> {
        Ok(kv_api::admin::RecallReport { node_id: 1, files: 2, bytes: 3 << 20, kept_objects: 4 })
    }

    async fn verify_cold(self, context: Context) -> Result<VerifyReport, KvError> {
        self.verify(context).await
    }

    async fn key_history(self, _: Context, key: Bytes, _: u32) -> Result<KeyHistory, KvError> {
        let newest = KeyRevision {
            revision: 9 << 16,
            written_at: Some(1_700_000_000),
            value_bytes: Some(5),
            current: true,
        };
        let revisions = vec![newest, KeyRevision { revision: 7 << 16, ..KeyRevision::default() }];
        let keep = Some("engine.keep_versions = 100".into());
        Ok(if key == "fruit/apple" {
            KeyHistory { revisions, count: 15, value_bytes: 70, keep }
        } else {
            KeyHistory::default()
        })
    }

    async fn scrub(self, _: Context, run: bool) -> Result<ScrubReport, KvError> {
        let damages = if run { vec![] } else { vec!["00000007.seg, offset 4096: why".into()] };
        Ok(ScrubReport { node_id: 1, days: 14, files: 300, bytes: 5 << 20, damaged: 1, damages })
    }
}

/// Returns the files of a small store.
fn store_files() -> FilesExport {
    let clock = Arc::new(ManualClock::default());
    let executor = Arc::new(SteppedExecutor::new(clock.clone()));
    let environment = Environment { vfs: Arc::new(MemVfs::new()), clock, executor };
    let db = Db::open_in(&environment, Path::new("/data"), Options::default()).unwrap();
    db.put(b"fruit/apple", "green").unwrap();
    db.put(b"fruit/pear", "yellow".repeat(500)).unwrap();
    db.store().export_files().unwrap()
}

/// Returns the first node, and the node that `change` adds. `has_vote`: the added node can vote already.
fn members(change: Option<&MemberChange>, has_vote: bool) -> Vec<Member> {
    let first = Member { id: 1, addr: "h:1".into(), role: MemberRole::Voter };
    let role = if has_vote { MemberRole::Voter } else { MemberRole::Joining };
    let added = match change {
        Some(MemberChange::Add { id, addr, .. }) => Some(Member { id: *id, addr: addr.clone(), role }),
        _ => None,
    };
    [first].into_iter().chain(added).collect()
}

fn gc_plan() -> GcPlan {
    GcPlan {
        files: vec![93],
        written_bytes: 250,
        freed_bytes: 1000,
        reclaimed_bytes: 750,
        ..GcPlan::default()
    }
}
