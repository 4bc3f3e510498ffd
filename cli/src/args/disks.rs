//! Arguments of commands on value disks.

use clap::Subcommand;

use super::cluster::Nodes;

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
    Add {
        /// Directory on the node, as in its setting `value_dirs`.
        path: String,
    },
    /// Move the files of a disk to the other disks. Give up an absent disk, and fetch its values from other nodes.
    Retire {
        /// Directory on the node, as `disk list` shows it.
        path: String,
        /// Give up an absent disk although no other node has its values.
        #[arg(long)]
        lose_data: bool,
    },
}
