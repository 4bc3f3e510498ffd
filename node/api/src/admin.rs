//! The `Admin` service: status, checks and maintenance of a node, for operators.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    KvError,
    backups::{BackupEvent, BackupRecord},
    cold::ColdStatus,
    disks::{DiskChange, ListedHold, NodeDisks},
    members::{Member, MemberChange, MembersChange},
    overview::{KeyHistory, Overview, PartBytes, PrefixUsage},
    ranges::SpanSet,
    stats::Stats,
    users::{ListedUser, OwnUser, Principal, SecretKey, StoreAccess, TokenHash, UserChange, UserRole},
};

pub use crate::problem::{Problem, WITHHELD};
pub use crate::stats::GcTotals;

/// Maximum number of bytes that one call reads.
pub const READ_BYTES_MAX: u32 = 4 << 20;

/// Raft role of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Accepts writes.
    Leader,
    /// Follows the leader.
    Follower,
    /// Requests votes in an election.
    Candidate,
    /// Follows the leader, and has no vote.
    Learner,
    /// Stopped or failed.
    #[default]
    Down,
}

impl Role {
    /// Returns the name in text and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Down => "down",
        }
    }
}

/// One node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Number of the node.
    pub id: u64,
    /// `host:port` of its tarpc listener.
    pub addr: String,
    /// Role of the node, as far as the answering node knows.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// Index of the first entry in its log.
    pub first_log: u64,
    /// Index of the last entry in its log.
    pub last_log: u64,
    /// Index of the last entry that the node knows to be committed.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index up to which all entries are in tables.
    pub flushed: u64,
    /// Log time of the last applied entry, in seconds since 1970. It decides which keys have expired. 0: not
    /// known.
    pub log_time: u64,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// Cluster identity, hexadecimal.
    pub cluster_id: String,
    /// The leader, if known.
    pub leader_id: Option<u64>,
    /// All members.
    pub nodes: Vec<NodeStatus>,
}

/// Health of the cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// Cluster identity, hexadecimal.
    pub cluster_id: String,
    /// Number of the node that answers.
    pub node_id: u64,
    /// The leader, if a majority has acknowledged it lately.
    pub leader_id: Option<u64>,
    /// All faults. Empty: the cluster is healthy.
    pub problems: Vec<Problem>,
}

/// Result of verifying all segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerifyReport {
    /// Segments read.
    pub segments: u64,
    /// Records that are intact.
    pub records: u64,
    /// Bytes read.
    pub bytes: u64,
    /// One line for each damage: file, offset, reason.
    pub damages: Vec<String>,
}

/// One segment, as `kvadmin vlog list` shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SegmentStatus {
    /// Logical number of the segment; 0 for a recycled file.
    pub segment: u64,
    /// Number of the file that contains the segment.
    pub file: u64,
    /// Bytes in use in the file.
    pub bytes: u64,
    /// Bytes of values that tables point to.
    pub live_bytes: u64,
    /// True for a recycled file, which contains no segment.
    pub free: bool,
    /// True if the segment is complete (sealed).
    pub sealed: bool,
    /// True if value GC moved the values to the file of another segment; `bytes` is then 0.
    pub moved: bool,
    /// Index of the first log entry in the segment; `None`: no entry.
    pub first_index: Option<u64>,
    /// Index of the last log entry in the segment; `None`: no entry.
    pub last_index: Option<u64>,
}

/// Estimate for one garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcPlan {
    /// Numbers of the files that become obsolete.
    pub files: Vec<u64>,
    /// Number of values to copy.
    pub values: u64,
    /// Bytes to read.
    pub read_bytes: u64,
    /// Bytes to write.
    pub written_bytes: u64,
    /// Bytes of the files that become obsolete.
    pub freed_bytes: u64,
    /// Disk space gained, in bytes: `freed_bytes - written_bytes`. Negative: the collection needs more.
    pub reclaimed_bytes: i64,
    /// Additional disk space needed during the collection, in bytes.
    pub peak_bytes: u64,
}

/// File with values, and the decision of value GC about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcFile {
    /// Number of the file.
    pub file: u64,
    /// Number of the segment that the file was created for. GC moved the values of the other segments into
    /// this file.
    pub owner: u64,
    /// Numbers of all segments whose values are in the file.
    pub segments: Vec<u64>,
    /// Length of the file in bytes; 0 while the log writes into it.
    pub bytes: u64,
    /// Bytes of live values in the file.
    pub live_bytes: u64,
    /// Number of live values.
    pub live_values: u64,
    /// Time since value GC first saw the file complete, in milliseconds. `None`: value GC has not looked at
    /// the files yet.
    pub age_ms: Option<u64>,
    /// True if the next collection includes the file.
    pub chosen: bool,
    /// Reason for the decision.
    pub why: String,
}

/// Obsolete file that a reader still uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcHeld {
    /// Number of the file.
    pub file: u64,
    /// Numbers of the segments whose values were in the file when it became obsolete.
    pub segments: Vec<u64>,
    /// Approximate length of the file in bytes.
    pub bytes: u64,
    /// Readers that keep the file. Empty: only a short read still uses it.
    pub pins: Vec<GcPin>,
}

/// Readers of one kind. They keep the files that they may still read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcPin {
    /// Kind of reader, for display: `scans or iterators`, `exports or transfers`, `checkpoints`,
    /// `collections`, `downloads`.
    pub by: String,
    /// Number of these readers.
    pub count: u64,
}

/// Plan of value GC, and the reasons for files that are not part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcStatus {
    /// True if automatic garbage collection is paused.
    pub paused: bool,
    /// True in urgent mode: new files and files with little garbage are eligible, too, because disk space is
    /// low or the caller asked for this mode.
    pub emergency: bool,
    /// Estimate for the next collection, if there is one.
    pub plan: Option<GcPlan>,
    /// All files with values.
    pub files: Vec<GcFile>,
    /// Obsolete files that a reader still uses.
    pub held: Vec<GcHeld>,
    /// Current readers. A file that becomes obsolete now is kept until they end.
    pub pins: Vec<GcPin>,
    /// Number of different read points of open snapshots. Snapshots keep no file: the values that they see
    /// stay live.
    pub snapshots: u64,
    /// Statistics of value GC.
    pub totals: GcTotals,
    /// Last error that delayed a collection.
    pub last_error: Option<String>,
    /// Numbers of the files that are still a part of the log, so that their garbage is unknown.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files_in_log: Vec<u64>,
    /// Share of garbage by which GC has decided, in billionths, for each file that has too little.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub garbage_billionths: BTreeMap<u64, u32>,
}

/// Requested garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcRun {
    /// Estimate before the collection.
    pub plan: GcPlan,
    /// Result of the collection.
    pub done: GcTotals,
}

/// Result of verifying all tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TablesReport {
    /// Tables read.
    pub tables: u64,
    /// Bytes read.
    pub bytes: u64,
    /// One line for each damaged table: file, offset, reason.
    pub damages: Vec<String>,
}

/// Totals of all tables of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableSum {
    /// Number of tables.
    pub tables: u64,
    /// Bytes of these tables.
    pub bytes: u64,
    /// Versions in these tables.
    pub entries: u64,
}

/// Result of a requested compaction: totals of all tables of the node, before and after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CompactReport {
    /// Number of the node.
    pub node_id: u64,
    /// Totals directly after the flush with which the compaction begins.
    pub before: TableSum,
    /// Totals after the compaction.
    pub after: TableSum,
}

/// Description of a new checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CheckpointReport {
    /// Number of the node.
    pub node_id: u64,
    /// The directory, on the node's machine.
    pub dir: String,
    /// Number of files in the checkpoint.
    pub files: u64,
    /// Bytes of these files. Most are hard links to files of the node, unless the checkpoint is a copy.
    pub bytes: u64,
}

/// Service for operators.
#[tarpc::service]
pub trait Admin {
    /// Returns the state of the cluster as this node sees it.
    async fn cluster_status() -> Result<ClusterStatus, KvError>;
    /// Returns the segments of this node.
    async fn segments() -> Result<Vec<SegmentStatus>, KvError>;
    /// Reads and checks every record of every segment of this node. Skips files in object storage, unless `with_cold` is set.
    async fn verify(with_cold: bool) -> Result<VerifyReport, KvError>;
    /// Makes another node the leader.
    async fn transfer_leader(to: u64) -> Result<(), KvError>;
    /// Writes the memtable out as a table now.
    async fn flush() -> Result<(), KvError>;
    /// Returns the plan of value GC; with `any_garbage`, as if disk space were low.
    async fn gc_status(any_garbage: bool) -> Result<GcStatus, KvError>;
    /// Runs garbage collections now, for files with any garbage, until another one would free nothing. Waits until
    /// the disk has the space.
    async fn gc_run() -> Result<Vec<GcRun>, KvError>;
    /// Pauses or resumes automatic garbage collection. A restart of the node ends the pause.
    async fn gc_pause(paused: bool) -> Result<(), KvError>;
    /// Returns sizes and counters of the node's store.
    async fn stats() -> Result<Stats, KvError>;
    /// Compacts the tables of this node that have keys from `from` to `to` (exclusive) into one level. The
    /// compaction continues if the caller disconnects.
    async fn compact(from: Bytes, to: Option<Bytes>) -> Result<CompactReport, KvError>;
    /// Makes a checkpoint of this node's store in the new directory `dir` on the node's machine. `dir` is an
    /// absolute path that does not exist yet. It must be outside of the data directory. With `copy`, it can be on any
    /// file system; otherwise it must be in the same mount. The work continues if the caller disconnects.
    async fn checkpoint(dir: String, copy: bool) -> Result<CheckpointReport, KvError>;
    /// Reads and checks every block of every table of this node.
    async fn verify_tables() -> Result<TablesReport, KvError>;
    /// Returns what is wrong with the cluster, as far as this node and the members that it reaches know.
    async fn cluster_health() -> Result<ClusterHealth, KvError>;
    /// Sets log time to the clock of this node, which must be the leader, however far ahead the clock is.
    async fn trust_clock() -> Result<(), KvError>;
    /// Returns the members that this node knows.
    async fn members() -> Result<Vec<Member>, KvError>;
    /// Changes the members; with `dry_run`, only returns what would change.
    async fn change_members(change: MemberChange, dry_run: bool) -> Result<MembersChange, KvError>;
    /// Adds a user, whose token has this hash. With a secret key, the user may also sign S3 requests. For the flags, see
    /// [`ListedUser`]. Repeating the call changes nothing.
    async fn add_user(
        user: Principal,
        token: TokenHash,
        secret: Option<SecretKey>,
        bypass_governance: bool,
        objects_only: bool,
    ) -> Result<(), KvError>;
    /// Returns all users, in the order of their names.
    async fn users() -> Result<Vec<ListedUser>, KvError>;
    /// Removes a user; false: there was none with this name.
    async fn remove_user(name: String) -> Result<bool, KvError>;
    /// Pins the current files of this node, so that the caller can copy them. The copy contains all writes
    /// that were acknowledged before the call. A store with several groups refuses unless `accepts_group` is set, because
    /// the caller would take the files of one group for the whole store.
    async fn begin_backup(accepts_group: bool) -> Result<PinnedBackup, KvError>;
    /// Returns the files of a backup whose names follow `after`, in order; none after the last one. Each call
    /// keeps the backup from expiring.
    async fn backup_files(backup: u64, after: String) -> Result<Vec<BackupFile>, KvError>;
    /// Reads a part of a pinned file: at most [`READ_BYTES_MAX`] bytes.
    async fn read_backup(backup: u64, file: String, offset: u64, length: u32) -> Result<BackupPart, KvError>;
    /// Releases the files of a backup.
    async fn end_backup(backup: u64) -> Result<(), KvError>;
    /// Returns messages that are no problems, such as the age of the last backup.
    async fn notices() -> Result<Vec<Problem>, KvError>;
    /// Returns what this node keeps on its disk besides its current data, and for whom.
    async fn kept_data() -> Result<Vec<KeptData>, KvError>;
    /// Returns what the verification of stored files has found since the start of the node. With `run`, verifies all
    /// files now, repairs what is damaged with copies from other nodes, and returns the result of this run.
    async fn scrub(run: bool) -> Result<ScrubReport, KvError>;
    /// Compares the contents of all members, range by range. This node must be the leader.
    async fn compare_contents() -> Result<ContentsReport, KvError>;
    /// Replaces the contents of the running member `id` by those of this node, which must be the leader.
    async fn rebuild_node(id: u64) -> Result<(), KvError>;
    /// Returns the state of the cluster and of this node. With `recount`, the node counts its live data first,
    /// if that is quick.
    async fn overview(recount: bool) -> Result<Box<Overview>, KvError>;
    /// Returns the sizes of the keys with a prefix, in at most `limit` groups, and the keys that it has covered. With `keys`,
    /// it counts those of them that the group owns, until its ranges change.
    async fn prefix_usage(
        prefix: Bytes,
        keys: Option<SpanSet>,
        limit: u32,
    ) -> Result<(PrefixUsage, SpanSet), KvError>;
    /// Returns the newest `limit` revisions of a key.
    async fn key_history(key: Bytes, limit: u32) -> Result<KeyHistory, KvError>;
    /// Returns the state of the cold files; with `with_files`, it lists all segment files.
    async fn cold_status(with_files: bool) -> Result<ColdStatus, KvError>;
    /// Moves the cold files with these numbers back to the disk; `None`: all. The work continues if the caller
    /// disconnects.
    async fn recall(files: Option<Vec<u64>>) -> Result<RecallReport, KvError>;
    /// Changes groups, rules or moves, and returns the keys that an `Attach` has found lost. Only the leader of the first
    /// group accepts this call.
    async fn change_ranges(command: crate::ranges::RangeCommand) -> Result<SpanSet, KvError>;
    /// Asks the leaders of all groups for their state; `None`: the store has no ranges.
    async fn store_status() -> Result<Option<crate::ranges::StoreStatus>, KvError>;
    /// Lets the node free the files of a backup whose names precede `before`. No read of them may be running.
    async fn release_backup(backup: u64, before: String) -> Result<(), KvError>;
    /// Replaces the token of a user, and returns the user; `None`: there is none with this name.
    async fn rotate_user(name: String, token: SecretKey) -> Result<Option<OwnUser>, KvError>;
    /// Returns the keys that the known damage of this node concerns.
    async fn damaged_keys() -> Result<DamagedKeys, KvError>;
    /// Collects the file that has the values of a segment, whatever its garbage is. Fails with the reason if GC cannot take it.
    async fn collect_segment(segment: u64) -> Result<GcRun, KvError>;
    /// Changes this group's record of the backups to a target, and returns the record before. Only the leader accepts this call.
    async fn record_backup(target: String, event: BackupEvent) -> Result<Option<BackupRecord>, KvError>;
    /// Changes the rights of a user, and returns the user; `None`: there is none with this name.
    async fn change_user(name: String, change: UserChange) -> Result<Option<OwnUser>, KvError>;
    /// Returns the role of callers without a token, and whether the store is on hold.
    async fn access() -> Result<StoreAccess, KvError>;
    /// Gives callers without a token this role. Repeating the call changes nothing.
    async fn set_anonymous(role: Option<UserRole>) -> Result<(), KvError>;
    /// Ends the hold after a repair. Repeating the call changes nothing.
    async fn confirm_access() -> Result<(), KvError>;
    /// Returns the disks of this node, and its refill.
    async fn disks() -> Result<NodeDisks, KvError>;
    /// Adds or retires a value disk of this node, or releases a hold.
    async fn change_disks(change: DiskChange) -> Result<(), KvError>;
    /// Returns the holds on the value disks of this node.
    async fn disk_holds() -> Result<Vec<ListedHold>, KvError>;
    /// Frees the disk space of all that was deleted or overwritten before the call, and waits until the disk has it.
    async fn reclaim() -> Result<ReclaimReport, KvError>;
    /// Returns the number of voters of the cluster at this address, which may become a group.
    async fn voters_at(address: String) -> Result<u64, KvError>;
}

/// Result of a request to free disk space. Sizes cover the data directory and the value disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReclaimReport {
    /// Number of the node.
    pub node_id: u64,
    /// Disk usage at the start.
    pub before_bytes: u64,
    /// Disk usage at the end: the sum of `parts`.
    pub after_bytes: u64,
    /// Use of these bytes.
    pub parts: PartBytes,
    /// One line for each reason why garbage stays. Empty: all was done.
    pub obstacles: Vec<String>,
}

/// Keys that a node cannot read, as far as the caller may see them.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedKeys {
    /// Current values and kept versions that are damaged, by key.
    pub values: Vec<DamagedVersion>,
    /// Intervals in which tables have lost keys.
    pub intervals: Vec<DamagedInterval>,
    /// Number of further values and intervals, which are not within the prefixes of the caller.
    pub withheld: u64,
    /// False if the damage may concern more keys: a search has not ended or has failed, or a limit is reached.
    pub is_complete: bool,
}

/// A value that a node cannot read.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedVersion {
    /// The key.
    pub key: Bytes,
    /// Id of the version, 0 for the null version; `None` if a write or a delete of the key removes the value.
    pub version: Option<u64>,
    /// False for an old version.
    pub is_current: bool,
}

/// Interval in which a table has lost keys. Its bounds are stored keys, so those of old versions are hidden ones.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedInterval {
    /// Number of the table.
    pub table: u64,
    /// Start, inclusive.
    pub first: Bytes,
    /// End, inclusive.
    pub last: Bytes,
}

/// Result of a comparison of the contents of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ContentsReport {
    /// Numbers of the compared nodes.
    pub nodes: Vec<u64>,
    /// Number of keys on the leader, including those of the cluster itself.
    pub keys: u64,
    /// Number of compared ranges of keys.
    pub ranges: u64,
    /// Nodes that differ from the majority in any range.
    pub differing: Vec<u64>,
    /// True if more than half of the nodes have equal contents.
    pub has_majority: bool,
    /// The first 100 ranges in which nodes differ.
    pub differences: Vec<DifferingRange>,
}

/// Range of keys in which nodes differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DifferingRange {
    /// First key.
    pub from: Bytes,
    /// End, exclusive; `None`: the range includes the last key.
    pub to: Option<Bytes>,
    /// Nodes that differ from the majority; all nodes if there is none.
    pub nodes: Vec<u64>,
}

/// Result of the verification of stored files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScrubReport {
    /// Number of the node.
    pub node_id: u64,
    /// Number of days in which the node verifies each file once; 0: never.
    pub days: u64,
    /// Number of verified files.
    pub files: u64,
    /// Length of these files in bytes.
    pub bytes: u64,
    /// Number of files in which damage was found.
    pub damaged: u64,
    /// Damage that is not repaired.
    pub damages: Vec<String>,
}

/// Data that a node keeps on its disk for others, or for past revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeptData {
    /// For whom or for what, for display: `log for other nodes`, `past revisions`, or a kind of reader.
    pub kept_for: String,
    /// Number of log entries, revisions or readers.
    pub count: u64,
    /// Bytes that would be free without it. `None`: not known, because the values count as live.
    pub bytes: Option<u64>,
}

/// Files of a node that are pinned for a backup, and what a copy of them contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PinnedBackup {
    /// Number of the backup, for the other calls. The node releases the files after some minutes without a
    /// call.
    pub backup: u64,
    /// Number of the node.
    pub node_id: u64,
    /// Cluster id, and the number of the bootstrap if there is one: see
    /// [`BootstrapId`](crate::members::BootstrapId).
    pub cluster_id: String,
    /// Index of the last log entry that the files contain; `None`: no entry.
    pub applied: Option<u64>,
    /// Newest revision that the files contain.
    pub revision: u64,
    /// Log time of the contents, in seconds since 1970.
    pub log_time: u64,
    /// Number of files.
    pub files: u64,
    /// Sum of their lengths in bytes.
    pub bytes: u64,
}

/// A pinned file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupFile {
    /// Name in the data directory.
    pub name: String,
    /// Length in bytes.
    pub bytes: u64,
    /// Two files with equal name, length and identity have equal contents.
    pub identity: u64,
}

/// Part of a pinned file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupPart {
    /// Contents.
    #[serde(with = "crate::encoding")]
    pub bytes: Bytes,
    /// XXH3 hash (64 bits) of the contents.
    pub checksum: u64,
}

/// Result of a recall, which moves cold files back to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecallReport {
    /// Number of the node.
    pub node_id: u64,
    /// Number of files that are on the disk again.
    pub files: u64,
    /// Length of these files in bytes.
    pub bytes: u64,
    /// Number of objects that a recall of all files could not delete, because a checkpoint or a reader needs them.
    pub kept_objects: u64,
}
