//! Calls of operators. Most answers are constants.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::*;
use kv_api::cold::ColdStatus;
use kv_api::members::{Member, MemberChange, MemberRole, MembersChange};
use kv_api::overview::{KeyGroup, KeyHistory, KeyRevision, Overview, PrefixUsage};
use kv_api::report;
use kv_api::stats::{Disk, Level, Stalls, Stats, Waits, Written};
use kv_api::users::{ListedUser, Principal, StoreAccess, UserRole};
use kv_lsm::{Db, Environment, FilesExport, Options};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor};

use super::State;

impl State {
    pub(super) fn answer_admin(&mut self, request: AdminRequest) -> Option<AdminResponse> {
        use {AdminRequest as Request, AdminResponse as Response};
        Some(match request {
            Request::DiskHolds {} => Response::DiskHolds(Ok(Vec::new())),
            Request::ClusterStatus {} => Response::ClusterStatus(Ok(self.cluster_status())),
            Request::ClusterHealth {} => Response::ClusterHealth(Ok(self.cluster_health())),
            Request::Notices {} => {
                let message = "node 2 has cluster version 1".into();
                Response::Notices(Ok(vec![Problem::new(Some(2), "cluster-version", message)]))
            }
            Request::Overview { .. } => Response::Overview(Ok(Box::new(self.overview()))),
            Request::Stats {} => Response::Stats(Ok(self.stats())),
            Request::KeptData {} => {
                let log = report!(KeptData {
                    kept_for: "log for other nodes".into(),
                    count: 300,
                    bytes: Some(5 << 20)
                });
                Response::KeptData(Ok(vec![
                    log,
                    report!(KeptData { kept_for: "past revisions".into(), count: 100, bytes: None }),
                ]))
            }
            Request::PrefixUsage { keys, .. } => {
                Response::PrefixUsage(Ok((prefix_usage(), keys.unwrap_or_default())))
            }
            Request::KeyHistory { key, .. } => Response::KeyHistory(Ok(key_history(&key))),
            Request::Segments {} => Response::Segments(Ok(vec![segment()])),
            Request::Verify { .. } => Response::Verify(Ok(self.verify())),
            Request::VerifyTables {} => Response::VerifyTables(Ok(report!(TablesReport {
                tables: 4,
                bytes: 500,
                damages: self.table_damages.clone(),
            }))),
            Request::Scrub { run } => {
                let is_in_backup = self.backups.0 > self.backups.1;
                let damages =
                    if run || is_in_backup { vec![] } else { vec!["00000007.seg, offset 4096: why".into()] };
                Response::Scrub(Ok(report!(ScrubReport {
                    node_id: 1,
                    days: 14,
                    files: 300,
                    bytes: 5 << 20,
                    damaged: 1,
                    damages,
                })))
            }
            Request::DamagedKeys {} => Response::DamagedKeys(Ok(damaged_keys())),
            Request::CollectSegment { segment: 17 } => {
                let done = report!(GcTotals { runs: 1, files: 1, written_bytes: 900, freed_bytes: 1000 });
                Response::CollectSegment(Ok(report!(GcRun { plan: gc_plan(), done })))
            }
            Request::CollectSegment { .. } => {
                Response::CollectSegment(Err(KvError::Failed("why not".into())))
            }
            Request::Flush {} => Response::Flush(Ok(())),
            Request::Compact { from, to } => {
                self.compacted.push((from, to));
                let before = report!(TableSum { tables: 3, bytes: 300, entries: 30 });
                let after = report!(TableSum { tables: 1, bytes: 100, entries: 10 });
                Response::Compact(Ok(report!(CompactReport { node_id: 1, before, after })))
            }
            Request::GcStatus { any_garbage } => Response::GcStatus(Ok(self.gc_status(any_garbage))),
            Request::GcRun {} => {
                let done = report!(GcTotals { runs: 1, files: 1, written_bytes: 251, freed_bytes: 1000 });
                Response::GcRun(Ok(vec![report!(GcRun { plan: gc_plan(), done })]))
            }
            Request::Reclaim {} => Response::Reclaim(Ok(report!(ReclaimReport {
                node_id: 1,
                before_bytes: 900 << 20,
                after_bytes: 300 << 20,
                parts: [("live".into(), 260 << 20), ("reserved".into(), 40 << 20)].into(),
                obstacles: Vec::from_iter(
                    (self.backups.0 > self.backups.1).then(|| "5 MiB: a backup".into()),
                ),
            }))),
            Request::VotersAt { .. } => Response::VotersAt(Ok(1)),
            Request::GcPause { paused } => {
                self.gc_paused = paused;
                Response::GcPause(Ok(()))
            }
            Request::ColdStatus { .. } => {
                Response::ColdStatus(Ok(ColdStatus { node_id: 1, ..ColdStatus::default() }))
            }
            Request::Disks {} => {
                Response::Disks(Ok(serde_json::from_str(include_str!("disks.json")).unwrap()))
            }
            Request::ChangeDisks { .. } => Response::ChangeDisks(Ok(())),
            Request::Recall { .. } => Response::Recall(Ok(report!(RecallReport {
                node_id: 1,
                files: 2,
                bytes: 3 << 20,
                kept_objects: 4
            }))),
            Request::Checkpoint { dir, copy: false } => Response::Checkpoint(checkpoint(dir)),
            // The directory in the answer shows that the command has sent this request.
            Request::Checkpoint { dir, copy: true } => {
                Response::Checkpoint(checkpoint(format!("{dir} by copy")))
            }
            Request::TransferLeader { .. } => Response::TransferLeader(Ok(())),
            Request::TrustClock {} => {
                self.trusted += 1;
                Response::TrustClock(Ok(()))
            }
            Request::CompareContents {} => {
                let nodes = vec![1, 2, 3];
                let report = report!(ContentsReport { nodes, keys: 300, ranges: 1, has_majority: true });
                Response::CompareContents(Ok(report))
            }
            Request::RebuildNode { .. } => Response::RebuildNode(Ok(())),
            Request::Members {} => Response::Members(Ok(self.members())),
            Request::ChangeMembers { change, dry_run } => {
                Response::ChangeMembers(Ok(self.change_members(change, dry_run)))
            }
            Request::AddUser { user, bypass_governance, objects_only, .. } => {
                Response::AddUser(self.add_user(ListedUser { user, bypass_governance, objects_only }))
            }
            Request::Access {} => Response::Access(Ok(StoreAccess::new(
                self.users.is_empty().then_some(UserRole::Admin),
                false,
            ))),
            Request::SetAnonymous { .. } => Response::SetAnonymous(Ok(())),
            Request::ConfirmAccess {} => Response::ConfirmAccess(Ok(())),
            Request::Users {} => Response::Users(Ok(self.users.clone())),
            // The user stays, so that tests can run the same command in both output formats.
            Request::RotateUser { name, .. } => {
                let user = self.user(&name);
                Response::RotateUser(Ok(
                    user.map(|user| kv_api::users::OwnUser { user, has_secret_key: true })
                ))
            }
            Request::ChangeUser { name, change } => {
                let user = self.user(&name).map(|mut user| {
                    user.grants = kv_client::Grant::for_each(
                        change.role.unwrap_or(user.summary().role),
                        &change.prefixes,
                    );
                    kv_api::users::OwnUser { user, has_secret_key: false }
                });
                Response::ChangeUser(Ok(user))
            }
            Request::RemoveUser { name } => Response::RemoveUser(Ok(self.user(&name).is_some())),
            Request::BeginBackup { .. } => Response::BeginBackup(Ok(self.begin_backup())),
            Request::BackupFiles { after, .. } => {
                // One file per page, so that the list has several pages.
                let files = self.backup.as_ref().unwrap().files_after(&after, 1).into_iter();
                let files = files.map(|file| {
                    report!(BackupFile { name: file.name, bytes: file.bytes, identity: file.identity })
                });
                Response::BackupFiles(Ok(files.collect()))
            }
            Request::ReadBackup { file, offset, length, .. } => {
                let bytes = self.backup.as_ref().unwrap().read(&file, offset, length).unwrap();
                Response::ReadBackup(Ok(report!(BackupPart {
                    checksum: xxhash_rust::xxh3::xxh3_64(&bytes),
                    bytes
                })))
            }
            Request::ReleaseBackup { before, .. } => {
                self.backup.as_ref().unwrap().release_before(&before);
                Response::ReleaseBackup(Ok(()))
            }
            Request::RecordBackup { .. } => Response::RecordBackup(Ok(None)),
            Request::EndBackup { .. } => {
                self.backups.1 += 1;
                Response::EndBackup(Ok(()))
            }
            Request::ChangeRanges { command } => {
                self.range_commands.push(command);
                Response::ChangeRanges(Ok(Default::default()))
            }
            Request::StoreStatus {} if self.stores.len() > 1 => {
                Response::StoreStatus(Ok(self.stores.pop_front()))
            }
            Request::StoreStatus {} => Response::StoreStatus(Ok(self.stores.front().cloned())),
        })
    }

    fn cluster_status(&self) -> ClusterStatus {
        let node = report!(NodeStatus {
            id: 1,
            addr: self.address.clone(),
            role: if self.leaderless { Role::Candidate } else { Role::Leader },
            term: 2,
            first_log: 3,
            last_log: 9,
            committed: 8,
            applied: 7,
            flushed: 6,
            log_time: 1_700_000_000,
        });
        report!(ClusterStatus {
            cluster_id: "07".repeat(16),
            leader_id: (!self.leaderless).then_some(1),
            nodes: vec![node],
        })
    }

    fn cluster_health(&self) -> ClusterHealth {
        let problem = || {
            Problem::new(None, "no-quorum", "no majority answers".into())
                .with_command(Some("start the other nodes".into()))
        };
        report!(ClusterHealth {
            cluster_id: "07".repeat(16),
            node_id: 1,
            leader_id: (!self.leaderless).then_some(1),
            problems: self.leaderless.then(problem).into_iter().collect(),
        })
    }

    fn overview(&self) -> Overview {
        let mut overview: Overview = serde_json::from_str(include_str!("overview.json")).unwrap();
        if let Some(store) = self.stores.front() {
            overview.add_store(store);
        }
        overview
    }

    fn stats(&self) -> Stats {
        let waits = vec![report!(Waits { below_micros: 1024, count: 3 })];
        let user_bytes = if self.counts_written { self.keys.written_bytes } else { 0 };
        report!(Stats {
            written: report!(Written { user_bytes, segment_bytes: 2 * user_bytes }),
            node_id: 1,
            levels: vec![report!(Level { tables: 4, entries: 77 })],
            disk: report!(Disk { bytes: 3000, needed_bytes: 2000, amplification: Some(1.5) }),
            stalls: report!(Stalls { slowed: 3, waits })
        })
    }

    fn verify(&self) -> VerifyReport {
        report!(VerifyReport { segments: 2, records: 30, bytes: 4000, damages: self.damages.clone() })
    }

    fn gc_status(&self, as_if_disk_space_were_low: bool) -> GcStatus {
        let file = report!(GcFile {
            file: 93,
            owner: 17,
            segments: vec![17, 18],
            bytes: 1000,
            live_bytes: 250,
            live_values: 3,
            age_ms: Some(2_000),
            chosen: as_if_disk_space_were_low,
            why: "below ratio".to_owned(),
        });
        let pins = vec![report!(GcPin { by: "exports or transfers".to_owned(), count: 1 })];
        report!(GcStatus {
            paused: self.gc_paused,
            plan: as_if_disk_space_were_low.then(gc_plan),
            files: vec![file],
            held: vec![report!(GcHeld { file: 90, segments: vec![16, 18], bytes: 400, pins: pins.clone() })],
            pins,
            snapshots: 2
        })
    }

    /// Returns one voter, and the node that was added last. The added node can vote from the second request on,
    /// so a command that waits for its vote must ask again.
    fn members(&mut self) -> Vec<Member> {
        self.members_requests += 1;
        let has_vote = self.members_requests > 1;
        members(self.changes.last().map(|(change, _)| change), has_vote)
    }

    fn change_members(&mut self, change: MemberChange, dry_run: bool) -> MembersChange {
        let has_vote = true;
        let done = report!(MembersChange {
            before: members(None, has_vote),
            after: members(Some(&change), has_vote)
        });
        self.changes.push((change, dry_run));
        done
    }

    fn user(&self, name: &str) -> Option<Principal> {
        self.users.iter().map(|listed| &listed.user).find(|user| user.name == name).cloned()
    }

    fn add_user(&mut self, listed: ListedUser) -> Result<(), KvError> {
        listed.user.validate()?;
        self.users.retain(|other| other.user.name != listed.user.name);
        self.users.push(listed);
        Ok(())
    }

    fn begin_backup(&mut self) -> PinnedBackup {
        self.backups.0 += 1;
        let backup = self.backup.get_or_insert_with(|| Arc::new(store_files()));
        let (files, bytes) = backup.size();
        report!(PinnedBackup {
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
}

fn segment() -> SegmentStatus {
    report!(SegmentStatus {
        segment: 17,
        file: 93,
        bytes: 1000,
        live_bytes: 250,
        free: false,
        sealed: true,
        moved: false,
        first_index: Some(1),
        last_index: None,
    })
}

/// Two directories make the request fail.
fn checkpoint(dir: String) -> Result<CheckpointReport, KvError> {
    match dir.as_str() {
        "/late" => Err(KvError::Unknown("the node ended".into())),
        "/full" => Err(KvError::Failed("no room on the disk".into())),
        _ => Ok(report!(CheckpointReport { node_id: 1, dir, files: 5, bytes: 600 })),
    }
}

fn prefix_usage() -> PrefixUsage {
    let photos = report!(KeyGroup {
        prefix: "photos/".into(),
        keys: 160,
        live_bytes: 145 << 20,
        past_bytes: 379 << 20
    });
    let total =
        report!(KeyGroup { prefix: Bytes::new(), keys: 6081, live_bytes: 377 << 20, past_bytes: 666 << 20 });
    let largest = vec![("movies/harbour.mkv".into(), 88 << 20), ("photos/0157.jpg".into(), 1800 << 10)];
    report!(PrefixUsage { groups: vec![photos], other_groups: 4, total, largest })
}

fn key_history(key: &[u8]) -> KeyHistory {
    if key != b"fruit/apple" {
        return KeyHistory::default();
    }
    let newest = report!(KeyRevision {
        revision: 9 << 16,
        written_at: Some(1_700_000_000),
        value_bytes: Some(5),
        current: true,
    });
    let revisions = vec![newest, report!(KeyRevision { revision: 7 << 16 })];
    report!(KeyHistory {
        revisions,
        count: 15,
        value_bytes: 70,
        keep: Some("engine.keep_versions = 100".into())
    })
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
    report!(GcPlan { files: vec![93], written_bytes: 250, freed_bytes: 1000, reclaimed_bytes: 750 })
}

fn damaged_keys() -> DamagedKeys {
    let value =
        |key: &'static str, version, is_current| DamagedVersion { key: key.into(), version, is_current };
    DamagedKeys {
        values: vec![
            value("\0kv/user/ann", None, true),
            value("fruit/apple", None, true),
            value("shop/a", Some(300), true),
            value("shop/a", Some(0), false),
        ],
        intervals: vec![DamagedInterval {
            table: 7,
            first: kv_lsm::keeping::kept_key(b"shop/b", 5),
            last: "fruit".into(),
        }],
        withheld: 2,
        is_complete: false,
    }
}
