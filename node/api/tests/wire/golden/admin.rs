//! Messages of the `Admin` service. The fields of a message have different numbers, so that the test notices if
//! two fields change places.

use kv_api::overview::{KeyGroup, KeyHistory, KeyRevision, PrefixUsage};
use kv_api::{KvError, admin::*, backups::*, disks::*, members::*, stats::*, users::*};

use super::{Sample, reply_of, request_of};

pub fn samples() -> Vec<Sample> {
    requests()
        .into_iter()
        .chain(replies())
        .chain(error_replies())
        .chain(super::ranges::of_admin())
        .chain(super::versions::of_admin())
        .chain(of_single_keys_and_segments())
        .chain(of_backup_records())
        .chain(super::rights::of_admin())
        .chain(of_value_disks())
        .chain(of_space())
        .collect()
}

fn of_space() -> Vec<Sample> {
    let (parts, obstacles) = ([("live".into(), 5)].into(), vec!["why".into()]);
    let report = ReclaimReport { node_id: 1, before_bytes: 300, after_bytes: 5, parts, obstacles };
    vec![
        request_of("reclaim", &AdminRequest::Reclaim {}),
        reply_of("reclaim", &AdminResponse::Reclaim(Ok(report))),
        request_of("voters of a new group", &AdminRequest::VotersAt { address: "n:1".into() }),
        reply_of("voters of a new group", &AdminResponse::VotersAt(Ok(3))),
    ]
}

fn of_value_disks() -> Vec<Sample> {
    let request = |name, change| request_of(name, &AdminRequest::ChangeDisks { change });
    let hold = ListedHold { hold: "a/holds/b".into(), objects: 300, note: "why".into() };
    vec![
        request_of("disks", &AdminRequest::Disks {}),
        reply_of("disks", &AdminResponse::Disks(Ok("{}".into()))),
        request("add a disk", DiskChange::Add { path: "/d".into() }),
        request("retire a disk", DiskChange::Retire { path: "/d".into(), loses_data: true }),
        request("release a hold", DiskChange::ReleaseHold { hold: "a/holds/b".into() }),
        reply_of("change the disks", &AdminResponse::ChangeDisks(Ok(()))),
        request_of("holds on disks", &AdminRequest::DiskHolds {}),
        reply_of("holds on disks", &AdminResponse::DiskHolds(Ok(vec![hold]))),
    ]
}

fn of_backup_records() -> Vec<Sample> {
    let created = |outcome| CreatedBackup { name: "new".into(), revision: 300, outcome };
    let request = |name, event| request_of(name, &AdminRequest::RecordBackup { target: "/b".into(), event });
    let record = BackupRecord {
        since: 9,
        has_succeeded: true,
        every_seconds: Some(60),
        newest: Some(created(BackupOutcome::Damaged)),
        verified: Some("old".into()),
    };
    // The stored form, as in `docs/dev/format/objects.md`.
    assert_eq!(record.encode(), b"\0\x09\x01\x01\x3c\x01\x03new\xac\x02\x02\x01\x03old");
    vec![
        request("expect backups", BackupEvent::Expected { every_seconds: 60 }),
        request("record a backup", BackupEvent::Created(created(BackupOutcome::Copied))),
        request("record a verified backup", BackupEvent::Created(created(BackupOutcome::Verified))),
        request("forget a target", BackupEvent::Forgotten),
        reply_of("record a backup", &AdminResponse::RecordBackup(Ok(Some(record)))),
    ]
}

fn of_single_keys_and_segments() -> Vec<Sample> {
    let keys = DamagedKeys {
        values: vec![DamagedVersion { key: "key".into(), version: Some(300), is_current: true }],
        intervals: vec![DamagedInterval { table: 7, first: "first".into(), last: "last".into() }],
        withheld: 2,
        is_complete: false,
    };
    let run = GcRun {
        plan: GcPlan { files: vec![5], ..GcPlan::default() },
        done: GcTotals { runs: 1, ..GcTotals::default() },
    };
    vec![
        request_of("damaged keys", &AdminRequest::DamagedKeys {}),
        reply_of("damaged keys", &AdminResponse::DamagedKeys(Ok(keys))),
        request_of("collect a segment", &AdminRequest::CollectSegment { segment: 300 }),
        reply_of("collect a segment", &AdminResponse::CollectSegment(Ok(run))),
    ]
}

fn requests() -> Vec<Sample> {
    let (from, to) = ("from".into(), Some("to".into()));
    vec![
        request_of("cluster status", &AdminRequest::ClusterStatus {}),
        request_of("segments", &AdminRequest::Segments {}),
        request_of("verify", &AdminRequest::Verify {}),
        request_of("transfer leader", &AdminRequest::TransferLeader { to: 300 }),
        request_of("flush", &AdminRequest::Flush {}),
        request_of("gc status", &AdminRequest::GcStatus { any_garbage: true }),
        request_of("gc run", &AdminRequest::GcRun {}),
        request_of("gc pause", &AdminRequest::GcPause { paused: true }),
        request_of("stats", &AdminRequest::Stats {}),
        request_of("compact, all", &AdminRequest::Compact { from: "".into(), to: None }),
        request_of("compact, a range", &AdminRequest::Compact { from, to }),
        request_of("checkpoint", &AdminRequest::Checkpoint { dir: "/copy".into() }),
        request_of("checkpoint by copy", &AdminRequest::CopyCheckpoint { dir: "/copy".into() }),
        request_of("verify tables", &AdminRequest::VerifyTables {}),
        request_of("cluster health", &AdminRequest::ClusterHealth {}),
        request_of("replace node", &AdminRequest::ReplaceNode { old: 3, new: 4, address: "a:1".into() }),
        request_of("trust clock", &AdminRequest::TrustClock {}),
        request_of("members", &AdminRequest::Members {}),
        request_of("add a user", &AdminRequest::AddUser { user: user(), token: Token::new([0; 32]).hash() }),
        request_of(
            "add an S3 user",
            &AdminRequest::AddS3User {
                user: user(),
                secret: kv_api::users::SecretKey::new(&Token::new([9; 32])),
            },
        ),
        request_of("users", &AdminRequest::Users {}),
        request_of("remove a user", &AdminRequest::RemoveUser { name: user().name }),
        request_of("notices", &AdminRequest::Notices {}),
        request_of("kept data", &AdminRequest::KeptData {}),
        request_of("scrub", &AdminRequest::Scrub { run: true }),
        request_of("compare contents", &AdminRequest::CompareContents {}),
        request_of("rebuild a node", &AdminRequest::RebuildNode { id: 300 }),
        request_of("overview", &AdminRequest::Overview { recount: true }),
        request_of("usage of a prefix", &AdminRequest::PrefixUsage { prefix: "a/".into(), limit: 300 }),
        request_of("history of a key", &AdminRequest::KeyHistory { key: "a".into(), limit: 300 }),
        request_of("cold status", &AdminRequest::ColdStatus { with_files: true }),
        request_of("recall", &AdminRequest::Recall { files: Some(vec![7, 300]) }),
        request_of("recall all", &AdminRequest::Recall { files: None }),
        request_of("verify cold files", &AdminRequest::VerifyCold {}),
    ]
    .into_iter()
    .chain(member_changes())
    .chain(backups())
    .collect()
}

fn backups() -> Vec<Sample> {
    let (backup, file) = (300, "a".to_owned());
    vec![
        request_of("begin a backup", &AdminRequest::BeginBackup {}),
        request_of("files of a backup", &AdminRequest::BackupFiles { backup, after: file.clone() }),
        request_of("read a backup", &AdminRequest::ReadBackup { backup, file, offset: 70_000, length: 5 }),
        request_of("end a backup", &AdminRequest::EndBackup { backup }),
        request_of(
            "release files of a backup",
            &AdminRequest::ReleaseBackup { backup, before: "7.seg".into() },
        ),
    ]
}

fn member_changes() -> Vec<Sample> {
    let addr = || "a:1".to_owned();
    let change = |name, change| request_of(name, &AdminRequest::ChangeMembers { change, dry_run: true });
    vec![
        change("add a node", MemberChange::Add { id: 4, addr: addr(), learner: true }),
        change("promote a node", MemberChange::Promote { id: 4 }),
        change("demote a node", MemberChange::Demote { id: 4 }),
        change("remove a node", MemberChange::Remove { id: 4 }),
        change("replace a node", MemberChange::Replace { old: 3, new: 4, addr: addr() }),
        change("transfer leadership", MemberChange::TransferLeader { id: 4 }),
    ]
}

fn replies() -> Vec<Sample> {
    let plan = || GcPlan {
        files: vec![1, 2],
        values: 3,
        read_bytes: 4,
        written_bytes: 5,
        freed_bytes: 6,
        reclaimed_bytes: -7,
        peak_bytes: 8,
    };
    let sum = |tables| TableSum { tables, bytes: tables + 1, entries: tables + 2 };
    let compacted = CompactReport { node_id: 1, before: sum(2), after: sum(5) };
    let checkpoint = CheckpointReport { node_id: 1, dir: "/copy".into(), files: 2, bytes: 3 };
    let damages = || vec!["00000001.seg at 4096: why".to_owned()];
    let verified = VerifyReport { segments: 1, records: 2, bytes: 300, damages: damages() };
    let member = |id, role| Member { id, addr: "a:1".into(), role };
    let members =
        || vec![member(1, MemberRole::Voter), member(2, MemberRole::Learner), member(3, MemberRole::Joining)];
    let changed = MembersChange { before: members(), after: vec![member(4, MemberRole::Voter)] };
    let tables = TablesReport { tables: 1, bytes: 300, damages: damages() };
    let pinned = PinnedBackup {
        backup: 300,
        node_id: 1,
        cluster_id: "07".into(),
        applied: Some(2),
        revision: 70_000,
        log_time: 3,
        files: 4,
        bytes: 5,
    };
    let file = BackupFile { name: "a".into(), bytes: 300, identity: 70_000 };
    let notice = Problem { node: Some(3), kind: "feature".into(), message: "why".into(), command: None };
    let scrubbed = ScrubReport {
        node_id: 1,
        days: 14,
        files: 300,
        bytes: 70_000,
        damaged: 2,
        damages: vec!["why".into()],
    };
    let compared = ContentsReport {
        nodes: vec![1, 2, 3],
        keys: 70_000,
        ranges: 300,
        differing: vec![2],
        has_majority: true,
        differences: vec![DifferingRange { from: "a".into(), to: Some("k".into()), nodes: vec![2] }],
    };
    let kept = KeptData { kept_for: "log".into(), count: 300, bytes: Some(70_000) };
    // From 4,096 bytes on, the content is an attachment after the message.
    let part = BackupPart { bytes: vec![b'v'; 4096].into(), checksum: 70_000 };
    vec![
        reply_of("cluster status", &AdminResponse::ClusterStatus(Ok(cluster()))),
        reply_of("segments", &AdminResponse::Segments(Ok(segments()))),
        reply_of("verify", &AdminResponse::Verify(Ok(verified))),
        reply_of("transfer leader", &AdminResponse::TransferLeader(Ok(()))),
        reply_of("flush", &AdminResponse::Flush(Ok(()))),
        reply_of("gc status", &AdminResponse::GcStatus(Ok(gc_status(plan())))),
        reply_of("gc status, nothing to do", &AdminResponse::GcStatus(Ok(GcStatus::default()))),
        reply_of("gc run", &AdminResponse::GcRun(Ok(vec![GcRun { plan: plan(), done: totals(10) }]))),
        reply_of("gc pause", &AdminResponse::GcPause(Ok(()))),
        reply_of("stats", &AdminResponse::Stats(Ok(stats()))),
        reply_of("stats, of an empty store", &AdminResponse::Stats(Ok(Stats::default()))),
        reply_of("compact", &AdminResponse::Compact(Ok(compacted))),
        reply_of("checkpoint", &AdminResponse::Checkpoint(Ok(checkpoint.clone()))),
        reply_of("checkpoint by copy", &AdminResponse::CopyCheckpoint(Ok(checkpoint))),
        reply_of("verify tables", &AdminResponse::VerifyTables(Ok(tables))),
        reply_of("cluster health", &AdminResponse::ClusterHealth(Ok(health()))),
        reply_of("replace node", &AdminResponse::ReplaceNode(Ok(()))),
        reply_of("trust clock", &AdminResponse::TrustClock(Ok(()))),
        reply_of("members", &AdminResponse::Members(Ok(members()))),
        reply_of("change of members", &AdminResponse::ChangeMembers(Ok(changed))),
        reply_of("add a user", &AdminResponse::AddUser(Ok(()))),
        reply_of("users", &AdminResponse::Users(Ok(vec![user()]))),
        reply_of("users, of each role", &AdminResponse::Users(Ok(users()))),
        reply_of("remove a user", &AdminResponse::RemoveUser(Ok(true))),
        reply_of("begin a backup", &AdminResponse::BeginBackup(Ok(pinned.clone()))),
        reply_of("begin the backup of a group", &AdminResponse::BeginGroupBackup(Ok(pinned))),
        reply_of("add an S3 user", &AdminResponse::AddS3User(Ok(()))),
        reply_of("files of a backup", &AdminResponse::BackupFiles(Ok(vec![file]))),
        reply_of("read a backup", &AdminResponse::ReadBackup(Ok(part))),
        reply_of("end a backup", &AdminResponse::EndBackup(Ok(()))),
        reply_of("release files of a backup", &AdminResponse::ReleaseBackup(Ok(()))),
        reply_of("notices", &AdminResponse::Notices(Ok(vec![notice]))),
        reply_of("kept data", &AdminResponse::KeptData(Ok(vec![kept]))),
        reply_of("scrub", &AdminResponse::Scrub(Ok(scrubbed))),
        reply_of("compare contents", &AdminResponse::CompareContents(Ok(compared))),
        reply_of("rebuild a node", &AdminResponse::RebuildNode(Ok(()))),
        reply_of("overview", &AdminResponse::Overview(Ok(r#"{"node_id":1}"#.into()))),
        reply_of("usage of a prefix", &AdminResponse::PrefixUsage(Ok(prefix_usage()))),
        reply_of("history of a key", &AdminResponse::KeyHistory(Ok(key_history()))),
        reply_of("cold status", &AdminResponse::ColdStatus(Ok("{}".into()))),
        reply_of(
            "recall",
            &AdminResponse::Recall(Ok(RecallReport { node_id: 1, files: 2, bytes: 300, kept_objects: 4 })),
        ),
        reply_of("verify cold files", &AdminResponse::VerifyCold(Ok(VerifyReport::default()))),
    ]
}

/// Returns replies that contain an error. They need not contain every kind of error: the samples of the `Kv`
/// service do.
fn error_replies() -> Vec<Sample> {
    let error = || KvError::Failed("why".into());
    vec![
        reply_of("cluster status, error", &AdminResponse::ClusterStatus(Err(error()))),
        reply_of("segments, error", &AdminResponse::Segments(Err(error()))),
        reply_of("verify, error", &AdminResponse::Verify(Err(error()))),
        reply_of("transfer leader, error", &AdminResponse::TransferLeader(Err(error()))),
        reply_of("flush, error", &AdminResponse::Flush(Err(error()))),
        reply_of("gc status, error", &AdminResponse::GcStatus(Err(error()))),
        reply_of("gc run, error", &AdminResponse::GcRun(Err(error()))),
        reply_of("gc pause, error", &AdminResponse::GcPause(Err(error()))),
        reply_of("stats, error", &AdminResponse::Stats(Err(error()))),
        reply_of("compact, error", &AdminResponse::Compact(Err(error()))),
        reply_of("checkpoint, error", &AdminResponse::Checkpoint(Err(error()))),
        reply_of("verify tables, error", &AdminResponse::VerifyTables(Err(error()))),
        reply_of("add a user, access denied", &AdminResponse::AddUser(Err(KvError::denied("why")))),
    ]
}

fn user() -> User {
    User { name: "ann".into(), role: UserRole::Write, prefixes: vec!["a/".into()] }
}

fn users() -> Vec<User> {
    [UserRole::Read, UserRole::Write, UserRole::Admin].map(|role| User { role, ..user() }).into()
}

fn health() -> ClusterHealth {
    let problem = |node, command| Problem { node, kind: "down".into(), message: "why".into(), command };
    ClusterHealth {
        cluster_id: "00ff".into(),
        node_id: 1,
        leader_id: Some(2),
        problems: vec![problem(Some(3), Some("restart".into())), problem(None, None)],
    }
}

fn cluster() -> ClusterStatus {
    let roles = [Role::Leader, Role::Follower, Role::Candidate, Role::Learner, Role::Down];
    let node = |(id, role)| NodeStatus {
        id,
        addr: format!("127.0.0.1:740{id}"),
        role,
        term: 10,
        first_log: 11,
        last_log: 12,
        committed: 13,
        applied: 14,
        flushed: 15,
        log_time: 2_000_000_000,
    };
    ClusterStatus {
        cluster_id: "00ff".into(),
        leader_id: Some(1),
        nodes: (1..).zip(roles).map(node).collect(),
    }
}

fn segments() -> Vec<SegmentStatus> {
    let sealed = SegmentStatus {
        segment: 1,
        file: 2,
        bytes: 3,
        live_bytes: 4,
        free: false,
        sealed: true,
        moved: false,
        first_index: Some(5),
        last_index: Some(6),
    };
    let free =
        SegmentStatus { free: true, sealed: false, first_index: None, last_index: None, ..sealed.clone() };
    let moved = SegmentStatus { moved: true, ..sealed.clone() };
    vec![sealed, free, moved]
}

fn totals(first: u64) -> GcTotals {
    GcTotals {
        runs: first,
        files: first + 1,
        values: first + 2,
        read_bytes: first + 3,
        written_bytes: first + 4,
        freed_bytes: first + 5,
    }
}

fn gc_status(plan: GcPlan) -> GcStatus {
    let file = GcFile {
        file: 1,
        owner: 2,
        segments: vec![3, 4],
        bytes: 5,
        live_bytes: 6,
        live_values: 7,
        age_ms: Some(8),
        chosen: true,
        why: "garbage".into(),
    };
    let not_seen_yet = GcFile { age_ms: None, chosen: false, ..file.clone() };
    let pin = || GcPin { by: "exports".into(), count: 2 };
    GcStatus {
        paused: true,
        emergency: false,
        plan: Some(plan),
        files: vec![file, not_seen_yet],
        held: vec![GcHeld { file: 9, segments: vec![10], bytes: 11, pins: vec![pin()] }],
        pins: vec![pin()],
        snapshots: 12,
        totals: totals(20),
        last_error: Some("why".into()),
    }
}

fn stats() -> Stats {
    let level = Level { level: 1, tables: 2, bytes: 3, entries: 4, tombstones: 5, values: 6, value_bytes: 7 };
    let waits = |below_micros, count| Waits { below_micros, count };
    Stats {
        node_id: 300,
        levels: vec![level],
        memory: Memory {
            memtable_bytes: 10,
            memtables_waiting: 11,
            unflushed_bytes: 12,
            waiting_bytes: 13,
            snapshots: 14,
        },
        segments: Segments {
            count: 20,
            bytes: 21,
            live_bytes: 22,
            garbage_bytes: 23,
            recycled_files: 24,
            recycled_bytes: 25,
            held_bytes: 26,
        },
        disk: Disk { bytes: 30, needed_bytes: 31, amplification: Some(1.5) },
        written: Written {
            user_bytes: 40,
            segment_bytes: 41,
            gc_bytes: 42,
            table_bytes: 43,
            other_bytes: 44,
            amplification: Some(2.5),
        },
        reads: Reads { gets: 50, blocks: 51, values: 52, amplification: Some(3.5) },
        block_cache: BlockCache {
            hits: 60,
            misses: 61,
            bytes: 62,
            bytes_max: 63,
            blocks_read: 64,
            bytes_read: 65,
            open_files: 66,
            files_opened: 67,
        },
        value_cache: ValueCache { hits: 70, misses: 71, values: 72, bytes: 73, bytes_max: 74 },
        stalls: Stalls {
            slowed: 80,
            slowed_for_space: 81,
            stopped: 82,
            micros_sum: 83,
            space_micros_sum: 84,
            micros_max: 85,
            waits: vec![waits(128, 1), waits(256, 2)],
        },
        flushes: Flushes { done: 90, running: true },
        compactions: Compactions {
            running: 100,
            running_max: 101,
            merges: 102,
            moves: 103,
            read_bytes: 104,
            written_bytes: 105,
        },
        gc: totals(110),
    }
}

fn prefix_usage() -> PrefixUsage {
    let group = KeyGroup { prefix: "a/".into(), keys: 1, live_bytes: 2, past_bytes: 3 };
    PrefixUsage {
        groups: vec![group.clone()],
        other_groups: 4,
        total: group,
        largest: vec![("a/b".into(), 2)],
    }
}

fn key_history() -> KeyHistory {
    let revision = KeyRevision { revision: 300, written_at: Some(1), value_bytes: Some(2), current: true };
    KeyHistory { revisions: vec![revision], count: 3, value_bytes: 4, keep: Some("why".into()) }
}
