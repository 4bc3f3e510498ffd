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
    #[command(visible_alias = "set")]
    Put(Put),
    /// Read a value, and print its bytes unchanged.
    Get(Get),
    /// Show size, type, ETag, metadata, tags, times and group of a key.
    Stat(Stat),
    /// Print a link with which anyone can read a key for a while. Needs the token of an S3 user.
    Share(Share),
    /// Delete a key, or all keys with a prefix.
    #[command(visible_alias = "rm")]
    Delete(Delete),
    /// Add to a counter, and print its new value.
    Add(Add),
    /// Give a key a new time to live, and print its new revision.
    Touch(Touch),
    /// List keys in order.
    #[command(visible_aliases = ["ls", "list"])]
    Scan(Scan),
    /// List the versions or revisions of a key that can be read.
    History(History),
    /// Give the keys with a prefix the values that they had at a past time.
    ///
    /// Needs a bucket that keeps versions. Shows the changes, and asks. It only adds versions, so it can be undone, too.
    /// Exit 1 if a key fails, or is skipped because a client changes it meanwhile.
    Undo(Undo),
    /// Show the sizes of the keys by prefix, and the largest keys.
    Du(Du),
    /// Show problems, members, load and disk, and renew the screen every 2 s.
    Top(Top),
    /// Print each put and delete as it happens.
    Watch(WatchChanges),
    /// Give each change to a command, also after days of its absence.
    #[command(subcommand)]
    Feed(FeedAction),
    /// List or abort the uploads of long values that are not finished.
    Uploads(Uploads),
    /// Store the files of a directory tree, with their paths as keys.
    Import(Import),
    /// Write keys to a directory tree, with their names as paths.
    Export(Export),
    /// Measure the performance of the cluster, with keys under `bench/`.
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
    /// Flushes, compacts, purges the log, collects garbage, and waits until the disk has the space, for up to a week
    /// (--timeout). Clients may go on writing. Shows what stays, and why. Exit 1 if something has kept garbage.
    Reclaim(Nodes),
    /// Create a copy of a node's data in a new directory on the node's machine.
    Checkpoint(Checkpoint),
    /// Copy the data of a node to a directory or to object storage, and manage these backups.
    #[command(subcommand)]
    Backup(Backup),
    /// Create a data directory for a new cluster from a backup, or write some of its keys to the running cluster.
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
    /// In place of the directory, all commands but `rewrite` take a single manifest or history file. They mark damage, go on
    /// behind it, and exit with 6.
    #[command(subcommand)]
    Manifest(Manifest),
    /// Show and verify segments, the files of the log and of large values.
    #[command(subcommand)]
    Vlog(Vlog),
    /// Show tables, the files of keys, small values and pointers to large ones.
    #[command(subcommand)]
    Sst(Sst),
    /// Show where a data directory stores the current value of a key. Exit 4 if there is no such key.
    Find(Find),
    /// Verify the whole data directory of a stopped node. Exit 6 on damage.
    ///
    /// Reads manifest, tables, segments, pointers and values. Unfinished writes of a killed process are
    /// reported as notes, not as damage. Changes only the content of the lock file. Reads value disks, but object storage only with --cold.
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
mod tests;
