//! Arguments of commands on value disks.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::cluster::Nodes;
use super::cold::ColdUrl;

/// Commands for the disks of a node.
#[derive(Debug, Subcommand)]
pub enum DiskAction {
    /// Show the disks of a node with their states, and the progress of its refill.
    List {
        /// Nodes.
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Use a new disk in place of a lost one, or use a failed or retired disk again. Mount it first.
    ///
    /// It refuses a path whose mount point has lost its disk, and says what to do if you mean it. Name exactly one node
    /// in --endpoints.
    Add {
        /// Directory on the node, as in its setting `value_dirs`.
        path: String,
    },
    /// Move the files of a disk to the other disks. Give up an absent disk, and fetch its values from other nodes.
    ///
    /// It refuses if the other disks lack space. Keep the disk mounted until `disk list` shows it as retired. Name
    /// exactly one node in --endpoints.
    Retire {
        /// Directory on the node, as `disk list` shows it.
        path: String,
        /// Give up an absent disk although no other node has its values.
        #[arg(long)]
        lose_data: bool,
    },
}

/// Places at which an offline command finds cold files, beside the value disks that the data directory records.
#[derive(Clone, Debug, Default, Args)]
pub struct ColdPlaces {
    /// Object storage.
    #[command(flatten)]
    pub storage: ColdUrl,
    /// Also read cold files from this value disk; repeat it for each disk. A checkpoint needs it for the disks that its node has
    /// got later.
    #[arg(long = "value-dir", value_name = "PATH", conflicts_with = "url")]
    pub value_dirs: Vec<PathBuf>,
}

/// Consent to a repair without the cold files that unknown value disks may have.
#[derive(Clone, Copy, Debug, Args)]
pub struct AcceptedLoss {
    /// Go on although a checkpoint or a copy has cold files that are on no known value disk, and lose their values.
    #[arg(long = "accept-loss", conflicts_with = "url")]
    pub is_accepted: bool,
}
