//! Arguments of the scheduled backup. Each has a variable, so that systemd, Compose and Kubernetes share one file.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};

use super::cluster::{BackupKeyFile, PlainBackups, rate};
use super::keys::positive_duration;

/// Options of `backup run`.
#[derive(Debug, Args)]
pub struct BackupJob {
    /// A directory, or a URL such as s3://bucket/path, gs://bucket/path or az://container/path.
    #[arg(env = "KVADMIN_BACKUP_TARGET", hide_env_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub url: String,
    #[command(flatten)]
    key: BackupKeyFile,
    /// Consent to backups without a key.
    #[command(flatten)]
    pub plain: PlainBackups,
    /// Time between two runs. After 1.5 times as long without a verified backup, the cluster reports it as late.
    #[arg(long, env = "KVADMIN_BACKUP_EVERY", value_name = "TIME", default_value = "1d", value_parser = positive_duration)]
    pub every: Duration,
    /// Maximum number of bytes per second that are read from the node.
    #[arg(long, env = "KVADMIN_BACKUP_RATE", value_name = "SIZE", value_parser = rate)]
    pub rate: Option<u64>,
    /// Prune, and keep this number of newest backups. The four options add up, as in `backup prune`.
    #[arg(long, env = "KVADMIN_BACKUP_KEEP", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// Prune, and keep the newest backup of each of the last N days (UTC) that have one.
    #[arg(long, env = "KVADMIN_BACKUP_KEEP_DAILY", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep_daily: Option<u32>,
    /// The same for weeks.
    #[arg(long, env = "KVADMIN_BACKUP_KEEP_WEEKLY", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep_weekly: Option<u32>,
    /// The same for months.
    #[arg(long, env = "KVADMIN_BACKUP_KEEP_MONTHLY", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub keep_monthly: Option<u32>,
    /// Number of runs in which the job reads all old files once more, to find and replace those that have decayed in the
    /// target. A higher number downloads less.
    #[arg(long, env = "KVADMIN_BACKUP_REREAD_RUNS", value_name = "N", default_value_t = 14, value_parser = value_parser!(u64).range(1..))]
    pub reread_runs: u64,
    /// Create the first backup there, as `backup create --init` does. Without this option, a target without backups is an
    /// error if the cluster has made one to any target.
    #[arg(long, conflicts_with = "wait")]
    pub init: bool,
    /// Exit only when the next run is due, so that a container that is always restarted needs no timer. After an error other
    /// than damage, that is in an hour at most.
    #[arg(long)]
    pub wait: bool,
}

impl BackupJob {
    /// Returns the keys of the backups, if they have some.
    ///
    /// # Errors
    /// The key file cannot be used.
    pub fn keys(&self) -> Result<Option<kv_objects::KeyRing>, crate::exit::Failure> {
        self.key.keys()
    }
}
