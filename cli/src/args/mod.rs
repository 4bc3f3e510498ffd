//! Definition of the command line. Each group of commands has its own file.

mod access;
mod backup_job;
mod buckets;
mod cluster;
mod cold;
mod disks;
mod encryption;
mod feeds;
mod files;
mod help;
mod keys;
mod lenient;
mod manifest;
mod objects;
mod ranges;
mod versions;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Args, Parser, Subcommand};

use crate::output::Format;
pub use access::{AccessAction, AnonymousRole};
pub use backup_job::BackupJob;
pub use buckets::{Bucket, PruneBucket};
pub use cluster::{
    Backup, CertifiedNode, Certs, Change, Checkpoint, Cluster, Compact, Completions, CreateCerts, Keep,
    ManPages, Nodes, Restore, SetUser, Stats, SupportBundle, Top, User, UserGrants, Verify,
};
pub use cold::{Cold, ColdLocation, ColdUrl, CopiedValues};
pub use disks::{ColdPlaces, DiskAction};
pub use encryption::KeyFileAction;
pub use feeds::{FeedAction, RunFeed};
pub use files::{
    Check, Find, Gc, InspectFilter, Inspected, NamedFile, NumberOrFile, OptionalDataDir, Recover, Repair,
    Report, Sst, VersionSelection, Vlog,
};
use keys::positive_duration;
pub use keys::{
    Add, Bench, Delete, Du, Export, Get, History, Import, Key, Put, Scan, StoppedDir, Touch, Uploads,
    WatchChanges, Workload, literal,
};
pub use lenient::asks_for_json;
pub use manifest::{DiffEnd, HistoryFilter, Manifest, NumberOrTime, SumPeriod};
pub use objects::{Origin, Share, Stat};
pub use ranges::{GroupAction, MoveKeys, RangeAction};
pub use versions::Undo;

/// Reads, writes and inspects a kvnode store. The S3 object NAME in BUCKET is the key BUCKET/NAME.
///
/// Keys are bytes. On the command line and in tables they are text, in which \xNN is any byte and \\ a
/// backslash. In JSON they are base64.
///
/// Exit codes: 0 done; 1 error; 2 invalid command line; 3 no majority in `cluster status`, or a problem in
/// `cluster health`; 4 key, segment, table, user or group not found; 5 needs --yes, or a right that the user lacks;
/// 6 damaged or lost data; 7 no answer in time, or no leader.
#[derive(Debug, Parser)]
#[command(name = "kvadmin", version = env!("KV_VERSION"), max_term_width = help::WIDTH, arg_required_else_help = true)]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of every command.
#[derive(Clone, Debug, Args)]
pub struct Global {
    /// Addresses of one or more nodes of the cluster.
    #[arg(
        long,
        global = true,
        help_heading = "Options of every command",
        env = "KVADMIN_ENDPOINTS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:7400",
        value_parser = endpoint
    )]
    pub endpoints: Vec<String>,

    /// Run a command on nodes, or a restore, for only this group of the store.
    #[arg(long, global = true, help_heading = "Options of every command", value_name = "N", value_parser = ranges::group)]
    pub group: Option<kv_api::ranges::GroupId>,

    /// Output format.
    #[arg(
        short,
        long,
        global = true,
        help_heading = "Options of every command",
        value_enum,
        value_name = "FORM",
        default_value = "table"
    )]
    pub output: Format,

    /// The same as `--output json`.
    #[arg(long, global = true, hide = true, conflicts_with = "output")]
    pub json: bool,

    /// Deadline of one request, retries and a change of leader included: seconds, or a time such as 500ms or
    /// 5m. [default: 10s, and 1s more for each MiB of a value; import and export: 60s; flush, compact, reclaim,
    /// checkpoint, du, verify, scrub run, cold recall, cluster compare, cluster rebuild-node, vlog verify and vlog gc run: a week]
    #[arg(
        long,
        global = true,
        help_heading = "Options of every command",
        value_name = "TIME",
        value_parser = positive_duration
    )]
    pub timeout: Option<Duration>,

    /// File with the token of a user. `kvadmin user add` prints a token. [default: node-admin.token in $KVNODE_DATA_DIR, or in
    /// ./kvnode-data if its node is an endpoint]
    #[arg(
        long,
        global = true,
        help_heading = "Options of every command",
        env = "KVADMIN_TOKEN_FILE",
        value_name = "FILE",
        // Unlike the default parser, this one accepts an empty variable, which means that there is no file.
        value_parser = OsStringValueParser::new().map(PathBuf::from)
    )]
    pub token_file: Option<PathBuf>,

    /// Show the progress of long commands even if standard error is not a terminal.
    #[arg(long, global = true, help_heading = "Options of every command")]
    pub progress: bool,

    /// Connect with TLS, and trust the nodes whose certificates this CA has issued.
    #[arg(
        long,
        global = true,
        help_heading = "Options of every command",
        env = "KVADMIN_TLS_CA",
        value_name = "FILE"
    )]
    pub tls_ca: Option<PathBuf>,

    /// Certificate of this client. Optional; with --tls-key.
    #[arg(
        long,
        global = true,
        help_heading = "Options of every command",
        env = "KVADMIN_TLS_CERT",
        value_name = "FILE"
    )]
    pub tls_cert: Option<PathBuf>,

    /// Private key of the certificate in --tls-cert.
    #[arg(
        long,
        global = true,
        help_heading = "Options of every command",
        env = "KVADMIN_TLS_KEY",
        value_name = "FILE"
    )]
    pub tls_key: Option<PathBuf>,
}

/// The command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a value, and print its revision.
    ///
    /// If the value looks like an option, write `put -- KEY --value`. If it is the name of a file, the command asks at
    /// a terminal. Keys that begin with \x00kv/ are reserved, and cannot be written.
    #[command(visible_alias = "set")]
    Put(Put),
    /// Read a value, and print its bytes unchanged.
    ///
    /// Binary data is not printed to a terminal: use --out.
    ///
    /// With --data-dir, `get`, `scan`, `du` and `export` read a stopped node, a checkpoint or an embedded store. They
    /// need no token, and hide kvnode's own keys. A node cannot start on the directory while they run. Only the flag
    /// selects this, not KVNODE_DATA_DIR.
    ///
    /// The directory of a follower may be behind its leader, and nothing in it shows that. After a crash, the last
    /// writes of a member may not be known to be committed: they are left out, and a command that reads their keys
    /// names them and exits with 1. During a transfer from another node, you get the earlier keys, a warning and exit
    /// code 1.
    ///
    /// Keys expire by the present time, also in an old checkpoint. Past revisions are those that the node kept at its
    /// last flush or compaction, and all later ones. In a sharded store, the directory has only the keys of its group,
    /// and --group and --revision are refused. The keys in key spaces of an embedded store have a prefix, which a note
    /// names.
    ///
    /// If a value is damaged, `get` and `export` fail for its key. If a table is damaged, they fail for each key that
    /// may have a newer version there, and `scan` and `du` name the interval in which keys may be missing, outdated or
    /// deleted. If log entries or the end of the manifest are lost, all show the state before that. Without a readable
    /// manifest, use `repair`.
    Get(Get),
    /// Show size, type, ETag, metadata, tags, times and group of a key.
    ///
    /// The expiry includes that by a lifecycle rule. The output also shows the version, its lock, and whether the
    /// object is public.
    Stat(Stat),
    /// Print a link with which anyone can read a key for a while. Needs the token of an S3 user.
    Share(Share),
    /// Delete a key, or all keys with a prefix.
    ///
    /// A missing key is no error, except for dir/ or dir/* while keys begin with dir/: use --prefix for those.
    #[command(visible_alias = "rm")]
    Delete(Delete),
    /// Add to a counter, and print its new value.
    Add(Add),
    /// Give a key a new time to live, and print its new revision.
    Touch(Touch),
    /// List keys in order.
    ///
    /// The command reads one snapshot. It switches to a new one only if the node fails, or if you read less than 4 MiB
    /// of output per minute. With --long or --folders, each page has its own snapshot.
    ///
    /// The table shows the start of each value that is text. JSON has whole values; a value above
    /// limits.value_bytes_max is named instead, and the exit code is 1. For --data-dir, see `get --help`.
    #[command(visible_aliases = ["ls", "list"])]
    Scan(Scan),
    /// List the versions or revisions of a key that can be read.
    History(History),
    /// Give the keys with a prefix the values that they had at a past time.
    ///
    /// Needs a bucket that keeps versions, and a user who may write the whole bucket. Each key gets the value, metadata
    /// and ACL of its version at the end of that second. Keys that did not exist then are deleted. Shows the changes,
    /// the deletes first, and asks.
    ///
    /// It only adds versions, and prints the command that undoes it. The copies need disk space and quota, and get the
    /// default retention. A key that already has the bytes and metadata of that time is left alone; the command reads
    /// both versions to be sure. The nodes read all keys with the prefix, and send only the changed ones.
    ///
    /// It goes key by key, so after an interruption, run it again with the same date. Exit 1 if a key fails, or is
    /// skipped because a client changes it meanwhile.
    ///
    /// If the time is before versioning was last enabled, or older than the lifecycle keeps versions, nothing changes
    /// (exit 5). A key whose version of that time was removed, or may have been by a rule that keeps only the newest N,
    /// is named and stays as it is (exit 1). A key whose earlier versions were all removed looks like a new one, and is
    /// deleted.
    ///
    /// A change of tags or of the ACL keeps no version. Such a key is named (exit 1); if it needs a copy, that is
    /// private and has today's tags. An object whose ACL the bucket now blocks is named, and comes back private (exit
    /// 1).
    ///
    /// After `restore --prefix`, an undo brings back the values that the restore has replaced. Keys that have come back
    /// with their version ids stay, because they count by their write times.
    Undo(Undo),
    /// Show the sizes of the keys by prefix, and the largest keys.
    ///
    /// Sizes are uncompressed. The node scans all these keys. Old versions are shown if the command covers all groups.
    /// Exit 7 if the sums lack a group that is down.
    ///
    /// The rows of --histogram go from one power of 2 to the next. With --data-dir, its threshold is estimated from the
    /// newest tables, because no file records it. See also `get --help`.
    Du(Du),
    /// Show problems, members, load and disk, and renew the screen every 2 s.
    Top(Top),
    /// Print each put and delete as it happens.
    ///
    /// Prints revision, put or delete, key, length and value, separated by tabs. To continue later, pass the last
    /// revision or position to --after. Exit 7 if no node answers for a minute, and 1 if changes were missed.
    Watch(WatchChanges),
    /// Give each change to a command, also after days of its absence.
    #[command(subcommand)]
    Feed(FeedAction),
    /// List or abort the uploads of long values that are not finished.
    ///
    /// The list includes the multipart uploads of S3. A key that `scrub status` names with "of upload" may belong to an
    /// upload whose record is lost, and which is in no list: run --abort-damaged on the node that names it.
    Uploads(Uploads),
    /// Store the files of a directory tree, with their paths as keys.
    ///
    /// Names and contents are kept exactly; modes, owners and extended attributes are not. Common endings, such as .jpg
    /// and .html, give a value its content type. The command deletes no keys, and resumes interrupted uploads. It
    /// counts the keys whose metadata or time to live it replaces (not_kept in JSON).
    ///
    /// It names what it skips. Empty directories and special files are no error. After a symbolic link, or a file that
    /// is unreadable or changes while it is read, it continues, and exits with 1.
    ///
    /// A file whose key already has the same bytes is skipped, so the key keeps its revision, write time and ETag. Such
    /// files count as unchanged, and also in files and bytes. The file is written all the same if its key has other
    /// headers or metadata, tags, an ACL, a time to live, a lifecycle rule that expires it, or a default retention. A
    /// user who is limited to a folder of a bucket cannot read these settings, and so writes each file.
    Import(Import),
    /// Write keys to a directory tree, with their names as paths.
    ///
    /// Writes only current values. Each file appears complete or not at all, with its mode from the umask. If clients
    /// write meanwhile, the tree may mix older and newer files. An empty value whose key ends with a slash becomes a
    /// directory. The command counts the keys whose metadata or time to live a file lacks (not_kept in JSON). It never
    /// writes into a data directory.
    ///
    /// It names and skips a key whose path has a NUL byte or a component that is empty, "." or "..", and a key that
    /// needs a directory where a file or a symbolic link is, such as a/b beside a (exit 1). It also skips damaged
    /// values (exit 6). For --data-dir, see `get --help`.
    Export(Export),
    /// Measure the performance of the cluster, with keys under `bench/`.
    ///
    /// It verifies each value that it reads. --clean deletes its keys. Without it, a second run overwrites the
    /// inserts of the first. After Ctrl-C, it prints the results so far, and exits with 130; if the cluster stops
    /// answering, with 7.
    ///
    /// The workloads a, b and c have 50, 95 and 100 % reads, and otherwise updates. d has 95 % reads, mostly of the
    /// latest keys, and 5 % inserts. e has 95 % scans of 1 to 100 keys, and 5 % inserts. f has 50 % reads, and 50 %
    /// read-modify-write. All use the Zipfian constant 0.99 of YCSB.
    Bench(Bench),
    /// Show and change the cluster and its members.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Add, list and remove groups: clusters that share the keys of one store.
    #[command(subcommand)]
    Group(GroupAction),
    /// Show and choose which group has which keys.
    #[command(subcommand)]
    Range(RangeAction),
    /// Add, list and remove users.
    #[command(subcommand)]
    User(User),
    /// Set what callers without a token may do; end the hold after a repair.
    #[command(subcommand)]
    Access(AccessAction),
    /// Create S3 buckets, and show and change their settings: versions, public reads, CORS, expiry and quotas.
    #[command(subcommand)]
    Bucket(Bucket),
    /// Show the cluster, as `cluster status` does.
    #[command(hide = true)]
    Status,
    /// Show what fills the disk of a node, and its storage statistics.
    ///
    /// The first line divides the data directory into these parts; their names in JSON are in parentheses.
    ///
    /// Live (live) is the newest value of each key, compressed, and unfinished uploads. Past revisions (past) and old
    /// versions (versions) are older values that can still be read. Garbage (garbage) is overwritten, deleted and
    /// expired values. Tables (tables) have the keys and short values. The node counts values on request, by reading
    /// all keys, so in a large store these sizes can be some minutes old. Values that were flushed or moved since are
    /// not counted yet (used).
    ///
    /// Not in tables yet (new) is the rest of the log since the last flush. The retained log (followers) is not purged
    /// yet. Recycled files (recycled) await reuse or their last reader, or are being written by GC. Foreign files
    /// (foreign) belong to other programs; subdirectories are not counted.
    ///
    /// The others are the history of the manifest (history); the changes for watchers and feeds (changes); the file
    /// RESERVE, preallocated space and the manifest (reserved); and the stubs and cached values of cold files (cold,
    /// cold cache).
    #[group(skip)]
    Stats {
        /// Figures.
        #[command(flatten)]
        figures: Stats,
        /// Nodes.
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Flush the memtables of a node to disk.
    Flush(Nodes),
    /// Compact the tables of a node, all or those of a key range.
    ///
    /// Earlier versions store a long value under several keys. This command first makes each such value one key, with a
    /// new revision, in the whole cluster.
    Compact(Compact),
    /// Give the disk space of deleted and overwritten values back now.
    ///
    /// Flushes, compacts, purges the log that all members have, collects each file with at least 2 % garbage, and
    /// deletes the recycled files. That includes value disks, and works while clients write or GC is paused. The copies
    /// have no rate limit. Files in object storage are collected only at 50 % garbage.
    ///
    /// Waits until the disk has the space, for up to a week (--timeout), and shows what stays. Exit 1 if garbage had to
    /// stay: for an absent member, a scan, a download, a backup, a checkpoint, damage, or for lack of space for the
    /// copy. Exit 6 if it finds new damage.
    Reclaim(Nodes),
    /// Create a copy of a node's data in a new directory on the node's machine.
    ///
    /// It has all writes that were acknowledged before the command. It is complete once it has a file CURRENT; after an
    /// error, delete it. Only its owner can read it.
    ///
    /// Cold files stay where they are, and a hold protects them from deletion. After you delete the checkpoint, see
    /// `cold holds` and `cold release`. The command fails while a cold file is missing, or its storage does not answer.
    /// Start a checkpoint with the value_dirs that its node has now.
    Checkpoint(Checkpoint),
    /// Copy the data of a node to a directory or to object storage, and manage these backups.
    #[command(subcommand)]
    Backup(Backup),
    /// Create a data directory for a new cluster from a backup, or write some of its keys to the running cluster.
    ///
    /// With --data-dir: the directory must not be a symbolic link, and only its owner can read it afterwards. If root
    /// runs the command, the files get the owner of the directory or of its parent.
    ///
    /// Past revisions are not restored, and times to live keep running from the backup on. After a killed restore,
    /// delete DIR.tmp or DIR/restore.tmp, and empty each --value-dir. With --cold, the disk must hold the tables, the
    /// end of the log, and one more segment file.
    ///
    /// A damaged object or catalogue fails the restore (exit 6). Damage that was copied from the node is restored, too,
    /// and `repair` removes it; the exit code is 6 if the backup is marked as damaged. If the damage is in the newest
    /// log entries, or with --prefix in a table block of these keys, the command repairs its copy. That needs space for
    /// a second copy of the live data. It prints the report, exits with 6 unless nothing is lost, and writes no lost or
    /// doubtful key to a cluster.
    ///
    /// With --prefix or --from: the command deletes no keys, and can be repeated. It names each object that it makes
    /// public, and each key that fails (exit 6 if its value is damaged in the backup). It stops early only if it cannot
    /// read the backup, the user lacks a right, or no node answers for 32 keys in a row. Only --overwrite sets the tags
    /// of a current value back. --mend keeps metadata and ACLs, and works under a full quota or a lock. The temporary
    /// files are not encrypted; after a kill, delete kvadmin-restore-... in --temp-dir.
    ///
    /// In a bucket with versions, a key that was deleted after the backup comes back as a new version, and one that was
    /// deleted before it stays deleted. Both get their missing versions and delete markers, with ids, write times,
    /// metadata and locks; for lifecycle rules, their age begins anew. This needs the role admin for the whole bucket,
    /// and the versioning and object lock that the bucket had.
    ///
    /// A lock that is weaker than in the backup is set again, and the version is named. Ids, locks and metadata that a
    /// repair has lost come back. A version that is damaged on all nodes gets its value back, and so do later ones with
    /// the same parts and ETag. All members must answer for that, and old versions need --mend or --overwrite.
    ///
    /// A missing version is left out (exit 1) if it would delete the key or replace its value without --overwrite, and
    /// so is a new version with a time to live. In another store, a version gets a new id if the revisions there have
    /// not reached its old one. If the newest version of a key fails, or the lifecycle removes a restored delete marker
    /// early, a new delete marker hides the older versions.
    Restore(Restore),
    /// Verify all tables and segments of a running node. Exit 6 on damage.
    ///
    /// On a stopped node, `check` also verifies that each pointer leads to its value.
    Verify(Verify),
    /// Show and recall the files of a node that are in object storage.
    #[command(subcommand)]
    Cold(Cold),
    /// List, add and retire the disks of a node.
    #[command(subcommand)]
    Disk(DiskAction),
    /// Find damaged files of a running node, and repair them with copies from other nodes.
    #[command(subcommand)]
    Scrub(Scrub),
    /// Show the manifest, which lists the contents of a data directory, and its history.
    ///
    /// In place of the directory, all commands but `rewrite` take a single manifest or history file, under any name.
    /// They need no file CURRENT. They mark damage with "damaged:", go on behind it, and exit with 6. After a lost
    /// change-set, the state is unknown up to the next rewrite, and `inspect` shows the last known one. It is also
    /// damage if segments prove that the manifest has lost its end. After any such damage, `manifest check` does not
    /// compare the manifest with the files.
    ///
    /// A time includes its whole second. Exit 4 if it lies before the history, or in a gap.
    #[command(subcommand)]
    Manifest(Manifest),
    /// Show and verify segments, the files of the log and of large values.
    ///
    /// On a file or a data directory, `list`, `verify` and `inspect` show all that is intact, mark each damage, and
    /// exit with 6. Damage to a value hides only that value, and damage to a header or a footer hides none. If the
    /// header of an entry is damaged, its puts appear as "values". A damaged operation is left out; if its length or
    /// checksum is damaged, so is the rest of its entry. A lost sector hides the entries in it, and in a segment
    /// without a footer also the rest of their group.
    ///
    /// If the manifest is damaged, each file is read alone. It is then unknown which records are in use, and whether
    /// files or their ends are missing. An unfinished write at the end of a segment counts as damage, and --dump-value
    /// cannot join parts.
    #[command(subcommand)]
    Vlog(Vlog),
    /// Show tables, the files of keys, small values and pointers to large ones.
    ///
    /// Both commands show all that is intact, mark each damage, and exit with 6. A damaged data block hides its
    /// versions; the keys before and after them are named. Damage to filter, index, properties or footer hides nothing.
    /// A renamed table without its footer needs its first two blocks, which prove its number. If the manifest is
    /// damaged, each file is read alone.
    #[command(subcommand)]
    Sst(Sst),
    /// Show where a data directory stores the current value of a key. Exit 4 if there is no such key.
    ///
    /// It needs the manifest, but not the file CURRENT, and reads the whole value. Exit 6 if the value is damaged or
    /// its file is missing, or if log entries are lost that no table has; it then shows the location, or the state
    /// before them. Exit 1 if the key may have a later write, which is uncommitted or in an unfinished transfer.
    Find(Find),
    /// Verify the whole data directory of a stopped node. Exit 6 on damage.
    ///
    /// Verifies the manifest, each table and segment, and that each pointer leads to a value. Then it replays the
    /// unflushed log in memory, and reads the value of each key, unless a file is missing or a table is damaged.
    /// Without a usable manifest, it checks each file alone. Changes only the content of the lock file. Reads value
    /// disks, but object storage only with --cold.
    ///
    /// Damage is listed as a problem, with file, offset and reason. Notes are no damage: they list files of other
    /// programs, leftovers of a crash, and log entries that are not known to be committed. Damage in the very last
    /// write of the manifest, or of the log after a crash, looks like an unfinished write, and gets only a note.
    ///
    /// After damage, it names what `repair` would lose. A "lost" line has a key, an interval of keys in a table, or log
    /// entries whose keys are unknown. An "unreadable" interval is still in the log. A "doubtful" key may be outdated,
    /// or may have been deleted. The text has at most 100 lines of each kind, and JSON 10,000 keys. This step may need
    /// temporary tables in TMPDIR, up to the size of all tables.
    Check(Check),
    /// Write a web page that shows a data directory and its history. Exit 6 on damage.
    ///
    /// Without --history, it needs a stopped node, and runs `check` first. The page has no keys and no values.
    Report(Report),
    /// Copy all intact data of a damaged directory to a new one. Exit 6 if data is lost.
    ///
    /// Restores the newest version of each key whose checksums are valid. Lists lost keys, and keys that may
    /// be outdated. The damaged directory is not changed. A node that is started on the new directory forms a
    /// single-node cluster.
    ///
    /// Exit 0 only if it can prove that nothing is lost. It needs disk space for the live values. After a kill, delete
    /// NEWDIR.tmp. For a member of a cluster, and for a single node whose members are lost, it counts and leaves out
    /// the last log entries that are not known to be committed: see --whole-log. After damage at the end of the log, it
    /// also lists the last entries before it.
    ///
    /// If the manifest is unreadable, the report names the --node-id to start with, and an embedded store needs
    /// --whole-log. A key space whose name is lost is called recovered-N.
    ///
    /// A write that depends on lost data, such as a conditional one, is left out, and its keys are doubtful. In a
    /// sharded store, all writes after lost entries are doubtful, and so are those to a bucket whose versioning is
    /// suspended.
    ///
    /// It refuses while a value disk is absent: see --without-disk. The old folder on a value disk stays until you
    /// delete it. With --cold, files that do not fit on the new disk go to a new folder in the object storage.
    Repair(Repair),
    /// Create certificates for TLS.
    #[command(subcommand)]
    Certs(Certs),
    /// Create the keys that encrypt backups and cold files.
    #[command(subcommand)]
    Key(KeyFileAction),
    /// Write a file with status, statistics and problems of all nodes, to attach to a bug report. The file
    /// contains no keys and no values.
    SupportBundle(SupportBundle),
    /// Print a completion script for a shell, for instance `kvadmin completions bash`.
    Completions(Completions),
    /// Write the manual pages of all commands to a directory.
    #[command(hide = true)]
    ManPages(ManPages),
    /// Start a new cluster from the remaining data after a majority of the nodes is permanently lost.
    #[command(subcommand)]
    Recover(Recover),
}

/// Commands for the verification of files that a node does by itself.
#[derive(Debug, Subcommand)]
pub enum Scrub {
    /// Show how many files the node has verified since its start, and which files and keys are damaged. Exit 6 on damage.
    Status(Nodes),
    /// Verify all files now, and repair them. Exit 6 if damage remains.
    Run(Nodes),
}

fn endpoint(text: &str) -> Result<String, String> {
    // `docker run --env-file` keeps the quotes around the value of a variable.
    let text = text.trim().trim_matches(['"', '\'']).trim();
    if text.starts_with("https://") {
        return Err("write HOST:PORT; --tls-ca FILE turns on TLS".into());
    }
    let text = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
    let is_name = |host: &str| {
        !host.is_empty()
            && host.chars().all(|c| c.is_alphanumeric() || ['.', '-', '_', ':', '[', ']'].contains(&c))
    };
    let port = text.rsplit_once(':').filter(|(host, _)| is_name(host)).map(|(_, port)| port);
    match port.map(str::parse::<u16>) {
        Some(Ok(1..)) => Ok(text.to_owned()),
        _ => {
            Err("write HOST:PORT, for instance 127.0.0.1:7400 or [::1]:7400, with commas between several"
                .into())
        }
    }
}

#[cfg(test)]
mod advice_tests;
#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
