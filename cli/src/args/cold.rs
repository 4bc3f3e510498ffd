//! Arguments of commands on cold files.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use kv_manifest::names::{self, FileName};
use kv_objects::StorageUrl;

use super::cluster::Nodes;
use super::keys::positive_duration;

/// Commands for cold files.
#[derive(Debug, Subcommand)]
pub enum Cold {
    /// Show how much of a node's data is in object storage. Exit 3 on a problem with it.
    Status {
        /// Also list all segment files, and why each one is cold or stays on the disk.
        #[arg(long)]
        files: bool,
        /// Nodes.
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Move cold files back to the disk of a node. They stay there until the node restarts.
    Recall {
        /// Numbers of files, as `cold status --files` shows them, or their names.
        #[arg(value_name = "FILE", required_unless_present = "all", conflicts_with_all = ["all", "all_nodes"])]
        #[arg(value_parser = file_number)]
        files: Vec<u64>,
        /// Recall all files, and delete their objects.
        #[arg(long)]
        all: bool,
        /// Nodes.
        #[command(flatten)]
        nodes: Nodes,
    },
    /// List the holds: each keeps the objects of a checkpoint from being deleted.
    Holds(ColdLocation),
    /// Remove a hold after you have deleted its checkpoint, or the claim of a clone that will never run again.
    ///
    /// A hold on value disks cannot be released while one of the disks is absent.
    Release {
        /// The hold, as `cold holds` shows it, or the claim, as `cluster health` shows it.
        hold: String,
        /// Object storage.
        #[command(flatten)]
        cold: ColdLocation,
    },
    /// List the folders in object storage that belong to no member, or delete the named ones.
    ///
    /// A removed or replaced member leaves its folder behind. The folder of a stopped copy or of another cluster looks
    /// the same, so you must name it. All members must answer. Folders with holds are kept.
    Prune {
        /// Folders to delete, as the list shows them. Name only those of former members: a stopped copy or cluster may need others.
        #[arg(value_name = "HOME")]
        homes: Vec<String>,
        /// Keep folders that were written within this time. A node writes to its folder once a day.
        #[arg(long, value_name = "TIME", default_value = "7d", value_parser = time_with_unit)]
        unused_for: Duration,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
}

/// Parses a time that decides on a deletion: `7` might mean days, but would be seconds.
fn time_with_unit(text: &str) -> Result<Duration, String> {
    if text.trim().parse::<f64>().is_ok() {
        return Err("add a unit, as in 7d".into());
    }
    positive_duration(text)
}

/// Object storage of a data directory.
#[derive(Clone, Debug, Default, Args)]
pub struct ColdUrl {
    /// Object storage with the cold files: the setting `cold.url` of the node.
    #[arg(long = "cold", value_name = "URL")]
    pub url: Option<StorageUrl>,
    /// With --cold: the keys of encrypted cold files, the setting `cold.key_file` of the node.
    #[arg(long = "cold-key-file", value_name = "FILE", requires = "url")]
    pub key_file: Option<PathBuf>,
}

/// Options of the commands that copy the values of a data directory to a new one.
#[derive(Clone, Debug, Args)]
pub struct CopiedValues {
    /// Object storage.
    #[command(flatten)]
    pub cold: ColdUrl,
    /// Move values that do not fit in the new directory to this value disk; repeat it for each disk. It must be empty, or be a
    /// disk of the old directory, whose files stay.
    #[arg(long = "value-dir", value_name = "PATH")]
    pub value_dirs: Vec<PathBuf>,
    /// Go on without this absent value disk, and lose the values that only it has.
    #[arg(long = "without-disk", value_name = "PATH", conflicts_with = "url")]
    pub without_disks: Vec<PathBuf>,
}

/// Object storage of a data directory, for commands that read no cold file, and so need no key.
#[derive(Debug, Args)]
pub struct ColdLocation {
    /// Object storage with the cold files: the setting `cold.url` of the node.
    #[arg(long = "cold", value_name = "URL")]
    pub url: Option<StorageUrl>,
}

/// Parses the number of a file, or its name, as reports of damage show it.
fn file_number(text: &str) -> Result<u64, String> {
    match names::parse(text) {
        Some(FileName::Segment(number) | FileName::Stub(number)) => Ok(number),
        _ => text.parse().map_err(|_| "write the number of a file, or a name such as 00000003.cold".into()),
    }
}
