//! Arguments of commands on the cluster, its nodes, users, certificates and backups.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum, value_parser};
use kv_api::transport::tls::node_name;
use kv_client::UserRole;
use kv_objects::StorageUrl;

use super::keys::{Key, key, large_size};

/// The cluster.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Show the nodes, their roles and log positions, and all problems. Exit 3 if no majority answers.
    Status,
    /// Show the problems of the cluster, and the commands that solve them. Exit 3 if there are any.
    ///
    /// docs/runbook.md explains each kind of problem. Lines that begin with "note:" (notices in JSON) do not change the
    /// exit code. Of the notes about buckets and backups, the text shows three of each kind, and counts the others.
    ///
    /// The kinds of notes are backup, backup-late, disk-retiring, group-small, learner-behind, cluster-version,
    /// settings-lost, user-expires, quota-uncounted, feed-behind, feed-gap, public-bucket and gc-paused.
    Health {
        /// Show problems of these kinds as notes, such as refill.
        #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
        ignore: Vec<String>,
    },
    /// Add a new node before it starts. Without this command, a node that starts with --join adds itself.
    AddNode {
        /// Number of the new node; no other node may have it.
        id: u64,
        /// Address at which the other nodes reach it.
        address: String,
        /// Add it without a vote: it keeps a copy of all data, but does not count for majorities.
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        change: Change,
    },
    /// Give a learner a vote once it has caught up.
    Promote {
        /// Number of the node.
        id: u64,
        #[command(flatten)]
        change: Change,
    },
    /// Take the vote of a node away. The node continues as a learner.
    Demote {
        /// Number of the node.
        id: u64,
        #[command(flatten)]
        change: Change,
    },
    /// Remove a node permanently. Its process ends; then you can delete its data directory.
    ///
    /// A majority of the voters must run, both with and without this node; one that is behind does not count. The same
    /// holds for `demote` and `replace-node`. The removal of a running node waits for each feed that needs its changes.
    RemoveNode {
        /// Number of the node.
        id: u64,
        #[command(flatten)]
        change: Change,
    },
    /// Replace a node whose disk is lost by one with an empty data directory.
    ReplaceNode {
        /// Number of the lost node.
        old: u64,
        /// Number of the new node; may be the number of the lost one.
        new: u64,
        /// Address at which the other nodes reach the new node.
        address: String,
        #[command(flatten)]
        change: Change,
    },
    /// Compare all keys and values of all nodes. Exit 3 if nodes differ.
    ///
    /// All members must run. It reads all their data, and lists up to 100 ranges that differ. Clients continue, but
    /// writes pause for up to 1 s every 30 s.
    Compare,
    /// Replace all data of a running node by that of the leader. The node keeps its directory and its vote.
    ///
    /// The node needs disk space for the old and the new data, loses its past revisions, and gets no writes until the
    /// end. The other voters must form a majority, without one that receives a transfer, so this does not work with two
    /// nodes. The command refuses to copy from a leader that is known to differ, or to have lost a value.
    ///
    /// Ctrl-C does not cancel a rebuild. If the transfer keeps failing, the command prints the reason, and the leader
    /// keeps trying. After a change of the leader, the command fails: run it again.
    RebuildNode {
        /// Number of the node.
        id: u64,
    },
    /// Set log time to the clock of the leader, however far that is ahead. Keys that have expired by that
    /// clock are then deleted, also those written since the leader was started. Asks first.
    TrustClock {
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Make another node the leader.
    ///
    /// That node must be a voter with disk space for puts, must not be behind, and may lack at most 1,000 log entries.
    TransferLeader {
        /// Number of the node.
        id: u64,
        /// Only show whether this is possible.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Options of commands that change the members.
#[derive(Clone, Copy, Debug, Args)]
pub struct Change {
    /// Only show the members before and after the change.
    #[arg(long)]
    pub dry_run: bool,
    /// Wait until new members have caught up and have their vote.
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
}

/// Options of `compact`.
#[derive(Debug, Args)]
pub struct Compact {
    /// Only keys with this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = key())]
    pub prefix: Option<Key>,
    /// First key, inclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub from: Option<Key>,
    /// End, exclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub to: Option<Key>,
    /// Also delete all unfinished uploads, those of earlier versions included. Running ones fail, so this asks.
    #[arg(long)]
    pub unfinished_uploads: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Nodes.
    #[command(flatten)]
    pub nodes: Nodes,
}

/// Choice of the nodes for a command that concerns one node.
#[derive(Clone, Copy, Debug, Args)]
pub struct Nodes {
    /// Run the command on each member of each group in turn, not only on the first endpoint that answers.
    #[arg(long)]
    pub all_nodes: bool,
}

/// Options of `verify`.
#[derive(Clone, Copy, Debug, Args)]
pub struct Verify {
    /// Also read all cold files from object storage.
    #[arg(long)]
    pub cold: bool,
    /// Nodes.
    #[command(flatten)]
    pub nodes: Nodes,
}

/// Options of `top`.
#[derive(Debug, Args)]
pub struct Top {
    /// Print the screen once. This is the default unless the output is a terminal.
    #[arg(long)]
    pub once: bool,
}

/// Options of `checkpoint`.
#[derive(Debug, Args)]
pub struct Checkpoint {
    /// Absolute path of the new directory on the node's machine: on the same file system as the data
    /// directory, and outside it.
    pub directory: String,
    /// Copy all files instead of linking them. This works across file systems.
    #[arg(long)]
    pub copy: bool,
}

/// Options of `stats`.
#[derive(Debug, Args)]
pub struct Stats {
    /// Show all figures, not only the main ones. JSON always has all.
    #[arg(long)]
    pub all: bool,
}

/// Options of `support-bundle`.
#[derive(Debug, Args)]
pub struct SupportBundle {
    /// The file to write. The file appears when it is complete.
    #[arg(long, value_name = "FILE", default_value = "kvnode-support.json")]
    pub out: PathBuf,
}

/// Options of `completions`.
#[derive(Debug, Args)]
pub struct Completions {
    /// The shell.
    pub shell: clap_complete::Shell,
}

/// Options of `man-pages`.
#[derive(Debug, Args)]
pub struct ManPages {
    /// Existing directory.
    pub directory: PathBuf,
}

/// Users and their rights.
#[derive(Debug, Subcommand)]
pub enum User {
    /// Add a user, and print the token with which the user connects. The token is shown only once.
    Add {
        /// Name of the user.
        name: String,
        /// Rights of the user. Each role includes those before it.
        #[arg(long, value_enum, required_unless_present_any = ["read", "write"])]
        role: Option<Role>,
        /// Limit the rights to a bucket or a folder, such as shop/, or to all keys that begin alike, such as 'team-*'. Can be given several times. [default: all keys]
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = super::keys::granted_prefix())]
        prefixes: Vec<Key>,
        /// Grants and expiry.
        #[command(flatten)]
        grants: UserGrants,
        /// Write the token to a new file that only you can read, instead of printing it.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Also allow S3 clients: the access key is the name, and the secret key is the token. The cluster and
        /// its backups then store the token itself, so the role cannot be admin.
        #[arg(long)]
        s3: bool,
        /// Let the user remove versions, and shorten their retention, despite a lock of the mode governance.
        /// Administrators always may.
        #[arg(long)]
        bypass_governance: bool,
        /// Let the user put and delete objects, but not remove their versions, lift a legal hold, or change or delete a
        /// bucket. In a bucket with --keep-versions, `kvadmin undo` then reverts what a thief of its token writes and deletes.
        #[arg(long, conflicts_with = "bypass_governance")]
        objects_only: bool,
    },
    /// Change the rights of a user. Exit 4 if there is no such user.
    ///
    /// The token and all rights that no option names stay. The change also holds on open connections.
    Set(SetUser),
    /// List the users with their roles and prefixes.
    List,
    /// Replace the token of a user, and print the new one. Exit 4 if there is no such user.
    ///
    /// Name and rights stay. For an S3 user, the new token is the secret key. The old token or password stops working at once,
    /// and so do the presigned URLs that were made with it.
    Rotate {
        /// Name of the user.
        name: String,
        /// Write the token to a new file that only you can read, instead of printing it.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Remove a user. Open connections of the user lose their rights. Exit 4 if there is no such user.
    ///
    /// Afterwards, the user can write nothing, and can read nothing that is written later, on any node. A node that
    /// lags may still serve what it had before, to stale reads and open downloads, and may accept commands that concern
    /// only itself, such as `flush`. A group that is cut off from the others still accepts the token.
    Remove {
        /// Name of the user.
        name: String,
        /// Also remove the last administrator of all keys.
        #[arg(long)]
        yes: bool,
    },
}

/// Options of `user set`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true).args(["read", "write", "expires"])))]
#[command(override_usage = "kvadmin user set <NAME> <OPTIONS>")]
pub struct SetUser {
    /// Name of the user.
    pub name: String,
    /// New role. Each includes those before it.
    #[arg(long, value_enum, group = "change")]
    pub role: Option<Role>,
    /// Limit the rights to keys with this prefix, in place of all former prefixes. Can be given several times.
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = super::keys::granted_prefix(), group = "change")]
    pub prefixes: Vec<Key>,
    /// Extend the rights to all keys.
    #[arg(long, group = "change", conflicts_with_all = ["prefixes", "read", "write"])]
    pub all_keys: bool,
    /// Grants in place of all former ones, and a new expiry.
    #[command(flatten)]
    pub grants: UserGrants,
    /// Remove the expiry.
    #[arg(long, group = "change", conflicts_with = "expires")]
    pub never_expires: bool,
    /// Forbid the user to remove versions, to lift legal holds, and to change or delete buckets.
    #[arg(long, group = "change")]
    pub objects_only: bool,
    /// End that limit.
    #[arg(long, group = "change", conflicts_with = "objects_only")]
    pub no_objects_only: bool,
    /// Let the user remove versions, and shorten their retention, despite a lock of the mode governance.
    #[arg(long, group = "change", conflicts_with = "objects_only")]
    pub bypass_governance: bool,
    /// End that right.
    #[arg(long, group = "change", conflicts_with = "bypass_governance")]
    pub no_bypass_governance: bool,
    /// Also demote the last administrator of all keys.
    #[arg(long)]
    pub yes: bool,
}

/// Rights of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Read keys, and see the state of the cluster.
    Read,
    /// Write keys.
    Write,
    /// Change nodes, members and users.
    Admin,
}

impl From<Role> for UserRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Read => Self::Read,
            Role::Write => Self::Write,
            Role::Admin => Self::Admin,
        }
    }
}

/// Certificates for TLS.
#[derive(Debug, Subcommand)]
pub enum Certs {
    /// Create a certificate for each node, and one for clients. Creates a CA too, if DIR has none.
    ///
    /// Never replaces an existing file. The private keys can be read only by their owner. For the nodes of a
    /// further group, name the same DIR, and add `--group N`.
    Create(CreateCerts),
}

/// Options of `certs create`.
#[derive(Debug, Args)]
pub struct CreateCerts {
    /// The directory for the files, created if missing.
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
    /// Number of a node, and the host names and IP addresses at which clients reach it. Repeat this option
    /// for each node. `localhost` is always included.
    #[arg(long = "node", value_name = "ID=HOST,...", required = true, value_parser = node)]
    pub nodes: Vec<CertifiedNode>,
}

/// A node that gets a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedNode {
    /// Its number.
    pub id: u64,
    /// Its host names and IP addresses: at least one.
    pub hosts: Vec<String>,
}

fn node(text: &str) -> Result<CertifiedNode, String> {
    let (id, hosts) = text.split_once('=').ok_or("write ID=HOST, for instance 1=10.0.0.1")?;
    // The limits are those of the setting `node_id`.
    let id = id.parse::<u64>().ok().filter(|id| (1..=i64::MAX as u64).contains(id));
    let id = id.ok_or("the number of a node is 1 or more")?;
    let hosts: Vec<String> = hosts.split(',').map(host).collect::<Result<_, _>>()?;
    // Nodes recognise each other by the name `kvnode-ID` in the certificate. A node whose certificate also has
    // the name of another node could act as that node. The case of letters does not matter to TLS. A name with a
    // dot is that of a host.
    let names_other_node = |host: &&String| {
        let host = host.to_ascii_lowercase();
        host.starts_with("kvnode-") && !host.contains('.') && host != node_name(id)
    };
    match hosts.iter().find(names_other_node) {
        Some(host) => Err(format!("{host} can only be the name of another node: write its full host name")),
        None => Ok(CertifiedNode { id, hosts }),
    }
}

fn host(text: &str) -> Result<String, String> {
    let host = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || ['-', '_'].contains(&c))
    };
    if host.parse::<IpAddr>().is_ok() || host.split('.').all(is_label) {
        return Ok(host.to_owned());
    }
    Err(format!("{text:?} is not a host name or an IP address without a port"))
}

/// Commands for backups in object storage.
#[derive(Debug, Subcommand)]
pub enum Backup {
    /// Copy the data of a running node. Copies only what the target does not have, so the same command
    /// continues an interrupted backup. Exit 6 if the node knows of damage.
    ///
    /// In a store with several groups, waits for running moves, and copies one node of each group.
    ///
    /// It copies the first endpoint that answers. Nodes have different files, so the first backup of each node copies
    /// everything. Several clusters can share a target. In a directory, other users cannot read new backups; their
    /// group has the rights of the umask.
    ///
    /// If the node knows of damage, the backup is made and marked as damaged, and the keys are named. If a file cannot
    /// be read at all (exit 6), or is missing on a value disk (exit 1), no backup is made. A node that receives a
    /// transfer makes none either. In these cases, name another node first in --endpoints.
    ///
    /// The node keeps each file until it is copied, and serves at most 16 backups at a time. It releases the files if
    /// its disk runs low, which fails the backup, and a minute after this command is killed. A killed backup may leave
    /// files with # in their names: delete them when no backup runs.
    Create {
        /// Where the backups are.
        #[command(flatten)]
        target: Target,
        /// Maximum number of bytes per second that are read from the node.
        #[arg(long, value_name = "SIZE", value_parser = rate)]
        rate: Option<u64>,
        /// Create the first backup there. Creates all missing directories. Exit 1 if there is a backup already.
        ///
        /// Without this option, a missing directory is an error if its disk seems not to be mounted: if the directory
        /// above is missing, or is empty and no mount point. So is an empty target to which the cluster has made a backup.
        #[arg(long)]
        init: bool,
        /// Consent to backups without a key.
        #[command(flatten)]
        plain: PlainBackups,
        /// Tell the cluster to expect a backup there this often, such as 1d. After 1.5 times as long without one, it reports
        /// the backup as late. The period holds until another one is given, or until `backup forget`.
        #[arg(long, value_name = "TIME", value_parser = super::keys::positive_duration)]
        every: Option<std::time::Duration>,
    },
    /// Do the work of a scheduled job: create a backup, verify its new files and some old ones, and then prune if a --keep
    /// option is set.
    ///
    /// Copies files again that have decayed in the target. If damage remains, deletes nothing, and exits with 6.
    ///
    /// It verifies the files that no earlier run has verified, and the next share of the backup's other files
    /// (--reread-runs). Files that only older backups have are read by `backup verify`. If its key file lacks the key
    /// of a backup in the target, it deletes nothing, and exits with 1. If the cluster cannot record the backup, it
    /// warns, and verifies the whole new backup.
    Run(super::BackupJob),
    /// Remove the cluster's record of a target that was given up, and so end its alert. Deletes no backup.
    ///
    /// A cluster keeps 16 records; a further one replaces the oldest that has no period. A directory counts by its
    /// absolute path, so use different paths on different machines. No credentials are recorded, and only
    /// administrators of all keys see the name of a target. Each group has its own records: a backup of the store
    /// renews all, and one with --group only that group's.
    Forget {
        /// The directory or URL, or the id that `cluster health` and the alert show.
        target: String,
    },
    /// List all backups. Exit 6 if a catalogue is damaged.
    ///
    /// JSON has the key_id of each backup. A catalogue of a newer format is no damage: `list` and `verify` go on past
    /// it, `prune` deletes nothing, and all exit with 1 until you upgrade this program.
    List(Target),
    /// Read all backups, or one of them, and compare all checksums. Exit 6 on damage.
    ///
    /// A target has the copied data in files/, and the catalogue of each backup, which lists its files, in backups/.
    /// Delete damaged objects in files/: the next backup copies them again if the node still has them. If a catalogue
    /// is damaged, its backup is lost: create a new backup, then delete that catalogue. If the damage is "copied from
    /// the node", run `scrub run`, and create a new backup.
    Verify {
        /// Where the backups are.
        #[command(flatten)]
        target: Target,
        /// Verify only this backup.
        #[arg(long, value_name = "BACKUP")]
        at: Option<String>,
    },
    /// Delete old backups, and the files that no other backup needs.
    ///
    /// A backup stays if any option keeps it. The newest one always stays, and so do the files of other programs. A
    /// backup also stays if all newer ones have damage that it lacks; the command reads their other files to find out.
    /// Exit 6 if it reads damage.
    ///
    /// It spares backups that are running, or were interrupted in the last 10 minutes. New backups wait while it runs.
    /// After a kill, those from other machines wait for up to 10 minutes, unless you run it again on the same machine;
    /// with object storage, first wait a minute.
    ///
    /// The options for days, weeks and months use the dates of the backups, which come from the clock of the machine
    /// that made them. If a newer backup has an earlier date, the command warns, and keeps backups for both dates:
    /// delete the wrongly dated catalogues.
    ///
    /// The options apply to each cluster separately. The backups from before a single node got a second member, and
    /// from before a store got its second group, count as those of another cluster. So does a backup of a single node
    /// with fewer log entries than the previous one. Delete the catalogues of such backups when you no longer need
    /// them.
    #[command(override_usage = "kvadmin backup prune [OPTIONS] --keep[-daily|-weekly|-monthly] <N> <URL>")]
    Prune {
        /// Where the backups are.
        #[command(flatten)]
        target: Target,
        /// Numbers of backups to keep.
        #[command(flatten)]
        keep: Keep,
        /// Only show what would be deleted.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask if the backups that stay cannot be read, because their key is missing.
        #[arg(long)]
        yes: bool,
    },
}

/// Backups that a prune keeps of each cluster. Several options add up. The newest backup is always kept.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Keep {
    /// Number of newest backups to keep of each cluster.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Keep the newest backup of each of the last N days (UTC) that have one.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep_daily: Option<u32>,
    /// Keep the newest backup of each of the last N weeks that have one. Weeks begin on Monday.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep_weekly: Option<u32>,
    /// Keep the newest backup of each of the last N months that have one.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep_monthly: Option<u32>,
}

/// Options for a user with several roles, or with an expiry.
#[derive(Debug, Args)]
pub struct UserGrants {
    /// Let the user read the keys with this prefix, such as datasets/. Can be given several times, in place of --role.
    #[arg(long, value_name = "PREFIX", value_parser = super::keys::granted_prefix(), conflicts_with_all = ["role", "prefixes"])]
    pub read: Vec<Key>,
    /// Let the user read and write the keys with this prefix. Can be given several times, in place of --role.
    #[arg(long, value_name = "PREFIX", value_parser = super::keys::granted_prefix(), conflicts_with_all = ["role", "prefixes"])]
    pub write: Vec<Key>,
    /// Refuse the user after this time from now, such as 90d. Not for administrators.
    #[arg(long, value_name = "TIME", value_parser = super::versions::age)]
    pub expires: Option<std::time::Duration>,
}

/// Object storage with backups.
#[derive(Debug, Args)]
pub struct Target {
    /// A directory, or a URL such as s3://bucket/path, gs://bucket/path or az://container/path.
    pub url: String,
    #[command(flatten)]
    key: BackupKeyFile,
}

/// The option that names the keys of backups.
#[derive(Debug, Args)]
pub struct BackupKeyFile {
    /// File from `kvadmin key new` whose keys encrypt and decrypt the backups. `list` and `prune` work without it.
    #[arg(
        long,
        env = "KVADMIN_KEY_FILE",
        value_name = "FILE",
        // Unlike the default parser, this one accepts an empty name, so that the error can say what to do.
        value_parser = clap::builder::TypedValueParser::map(clap::builder::OsStringValueParser::new(), PathBuf::from)
    )]
    key_file: Option<PathBuf>,
}

/// The option that lets a new target do without a key.
#[derive(Clone, Copy, Debug, Args)]
pub struct PlainBackups {
    /// Allow a first backup without --key-file. Each reader of the target then has all data, and the secret keys of S3 users.
    #[arg(long, env = "KVADMIN_BACKUP_PLAIN", value_parser = clap::builder::BoolishValueParser::new())]
    pub plain: bool,
}

impl Target {
    /// Returns the keys of the backups, if they have some.
    ///
    /// # Errors
    /// The key file cannot be used.
    pub fn keys(&self) -> Result<Option<kv_objects::KeyRing>, crate::exit::Failure> {
        self.key.keys()
    }
}

impl BackupKeyFile {
    /// See [`Target::keys`].
    pub(super) fn keys(&self) -> Result<Option<kv_objects::KeyRing>, crate::exit::Failure> {
        let named = self.key_file.as_deref();
        // `--key-file "$UNSET"` in a script must not write a plain backup.
        if named.is_some_and(|path| path.as_os_str().is_empty()) {
            let why = "--key-file is empty: name a key file, or leave the option out";
            return Err(crate::exit::Failure::new(crate::exit::Exit::Usage, why));
        }
        crate::key_file::keys_in(named)
    }
}

/// Options of `restore`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("keys").multiple(true).conflicts_with_all(["data_dir", "node_id", "cold", "value_dirs"]))]
pub struct Restore {
    /// Where the backups are.
    #[command(flatten)]
    pub target: Target,
    /// The new data directory. It appears when it is complete. An existing directory must be empty.
    #[arg(long, value_name = "DIR", required_unless_present = "keys")]
    pub data_dir: Option<PathBuf>,
    /// Instead of creating a data directory, write the keys with this prefix to the running cluster. Keys with another
    /// value there are kept (exit 1), unless you add --overwrite.
    #[arg(long, value_name = "PREFIX", value_parser = key(), group = "keys")]
    pub prefix: Option<Key>,
    /// Like --prefix, for the keys from this one on. Repeat it with --until for several intervals.
    #[arg(long, value_name = "KEY", value_parser = key(), group = "keys")]
    pub from: Vec<Key>,
    /// End of an interval, exclusive.
    #[arg(long, value_name = "KEY", value_parser = key(), group = "keys")]
    pub until: Vec<Key>,
    /// With --prefix or --from: also replace keys that have another value in the cluster.
    #[arg(long, requires = "keys", conflicts_with = "data_dir")]
    pub overwrite: bool,
    /// With --prefix or --from: write only the values and versions that no node can read. With --overwrite, a lost value
    /// gets that of the backup even if this is another one.
    #[arg(long, requires = "keys", conflicts_with_all = ["data_dir", "current_only"])]
    pub mend: bool,
    /// With --prefix or --from: leave out old versions, delete markers and locks.
    #[arg(long, requires = "keys", conflicts_with = "data_dir")]
    pub current_only: bool,
    /// With --prefix or --from: only show what would be written.
    #[arg(long, requires = "keys", conflicts_with = "data_dir")]
    pub dry_run: bool,
    /// With --prefix or --from: directory for a temporary copy of the tables, and of these values. [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR", requires = "keys", conflicts_with = "data_dir")]
    pub temp_dir: Option<PathBuf>,
    /// Move files that do not fit on the disk to this object storage. Start the node with it as `cold.url`.
    #[arg(long, value_name = "URL")]
    pub cold: Option<StorageUrl>,
    /// With --cold: encrypt these files with the first key in this file. Start the node with it as `cold.key_file`.
    #[arg(long, value_name = "FILE", requires = "cold", conflicts_with = "keys")]
    pub cold_key_file: Option<PathBuf>,
    /// Move files that do not fit on the disk to this empty directory on a value disk; repeat it for each disk. Start the node
    /// with them as `value_dirs`.
    #[arg(long = "value-dir", value_name = "PATH", conflicts_with = "cold")]
    pub value_dirs: Vec<PathBuf>,
    /// The backup to restore, as `backup list` shows it. Required if there are backups of several clusters.
    /// [default: the newest]
    #[arg(long, value_name = "BACKUP")]
    pub at: Option<String>,
    /// Number of the node for the new directory. [default: the number of the node that was copied]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub node_id: Option<u64>,
}

/// Parses a number of bytes per second, with or without `/s`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    match large_size(text.strip_suffix("/s").unwrap_or(text))? {
        0 => Err("give a rate above 0, for instance 50MiB".into()),
        rate => Ok(rate),
    }
}
