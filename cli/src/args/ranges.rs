//! Arguments of the commands for a store with several groups.

use clap::{Args, Subcommand};
use kv_api::ranges::{FIRST_GROUP, GROUPS_MAX, GroupId};

use super::cluster::rate;
use super::endpoint;
use super::keys::{Key, key};

/// Commands for the groups of a store.
#[derive(Debug, Subcommand)]
pub enum GroupAction {
    /// Add a running, empty cluster to the store. With --spread, keys then move to it.
    ///
    /// The cluster that began the store is group 1. Afterwards, versions without ranges cannot open the data.
    Add {
        /// Number of the new group.
        #[arg(value_name = "N", value_parser = group)]
        number: GroupId,
        /// Address of one of its nodes.
        #[arg(value_name = "HOST:PORT", value_parser = endpoint)]
        address: String,
        /// Also let all keys move, like `range allow --all`.
        #[arg(long)]
        spread: bool,
        /// Do not ask if the group tolerates fewer failures than another one.
        #[arg(long)]
        yes: bool,
    },
    /// List the groups with their state, data and load.
    List,
    /// Move all keys of a group to the others, and wait for the end.
    ///
    /// Fails if a move is aborted, or after 60s (--timeout) without progress. The group then still drains.
    Drain {
        /// Number of the group.
        #[arg(value_name = "N", value_parser = group)]
        number: GroupId,
        /// End the drain, so that the group takes keys again.
        #[arg(long)]
        undo: bool,
        /// Only begin the drain.
        #[arg(long, conflicts_with = "undo")]
        no_wait: bool,
    },
    /// Remove a group that owns no keys.
    ///
    /// Its changes are lost with it. So this first waits for up to 60s (--timeout), until all feeds have passed the drain.
    Remove {
        /// Number of the group.
        #[arg(value_name = "N", value_parser = group)]
        number: GroupId,
    },
    /// Make restored, repaired or recovered groups serve their keys again.
    ///
    /// Stop their originals first, and name group 1 in --endpoints. An attached group deletes its copy of keys that another group owns now.
    Attach {
        /// Number and one address of each such group, except group 1.
        #[arg(value_name = "N=HOST:PORT", value_parser = group_address)]
        addresses: Vec<(GroupId, String)>,
        /// Remove this group, which is lost without a backup. Can be repeated.
        #[arg(long, value_name = "N", value_parser = group)]
        lost: Vec<GroupId>,
        /// Treat keys that no group has as deleted. Otherwise their reads fail until you restore them.
        #[arg(long)]
        accept_loss: bool,
    },
}

/// Commands for the placement of keys.
#[derive(Debug, Subcommand)]
pub enum RangeAction {
    /// Divide all keys, or those with a prefix, into units, which may be in different groups.
    ///
    /// Batches and transactions then work only within a unit. Afterwards, versions without ranges cannot open the data.
    ///
    /// Rules cannot overlap. A rule can always get smaller units. For larger ones, and for a new rule with a depth
    /// after --all, first run `range pause`, and move the keys of the rule to group 1. --all cannot be combined with a
    /// rule that only counts, and does not cover keys that begin with a zero byte.
    Allow {
        /// Start of the keys.
        #[arg(value_parser = key(), required_unless_present = "all")]
        prefix: Option<Key>,
        /// Make each key a unit that no other rule covers, in later buckets too. This is enforced at once.
        #[arg(long, conflicts_with_all = ["prefix", "depth"])]
        all: bool,
        /// A unit is a folder so many levels below the prefix; 0: each key is a unit. [default: as before, or 0]
        #[arg(long, value_name = "N")]
        depth: Option<u8>,
        /// Refuse requests that span units. Without this option, they are only counted, and no keys move.
        #[arg(long)]
        enforce: bool,
    },
    /// Remove the rule of a prefix. Group 1 must own all its keys, unless the rule for all keys takes them. Exit 4 if there is none.
    Forbid {
        /// Prefix of the rule.
        #[arg(value_parser = key(), required_unless_present = "all")]
        prefix: Option<Key>,
        /// Remove the rule of `range allow --all`.
        #[arg(long, conflicts_with = "prefix")]
        all: bool,
    },
    /// List the ranges with their groups, and the rules, pins and running moves.
    List,
    /// Show the next move of the planner, or its reasons for none.
    Plan,
    /// Move keys to a group, and wait for the end.
    ///
    /// Fails if the move is aborted, or after 60s (--timeout) without progress. The planner may move the keys again,
    /// unless you pin them.
    ///
    /// The source keeps the keys of an aborted move. If the move would leave its target less than a tenth of its space,
    /// choose another target. If the source has a new leader, repeat the command. If even throttled clients write
    /// faster than the range moves, raise `range limit`.
    Move(MoveKeys),
    /// Abort all moves that have not handed their keys over.
    Abort,
    /// Stop the planner. Running moves continue.
    Pause,
    /// Start the planner again.
    Resume,
    /// Make the planner move a prefix to a group, and keep it there.
    Pin {
        /// Start of the keys.
        #[arg(value_parser = key())]
        prefix: Key,
        /// Number of the group.
        #[arg(long, value_name = "N", value_parser = group)]
        to: GroupId,
    },
    /// Remove the pin of a prefix. Exit 4 if there is none.
    Unpin {
        /// Prefix of the pin.
        #[arg(value_parser = key())]
        prefix: Key,
    },
    /// Limit the rate of each move.
    Limit {
        /// Bytes per second, for instance 64MiB.
        #[arg(value_name = "SIZE", value_parser = rate)]
        rate: u64,
    },
}

/// Options of `range move`.
#[derive(Debug, Args)]
pub struct MoveKeys {
    /// Only keys with this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = key(), required_unless_present = "from")]
    pub prefix: Option<Key>,
    /// First key, inclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub from: Option<Key>,
    /// End, exclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub until: Option<Key>,
    /// Number of the group that gets the keys.
    #[arg(long, value_name = "N", value_parser = group)]
    pub to: GroupId,
    /// Only begin the move. Keys in several ranges are refused, because they need several moves.
    #[arg(long)]
    pub no_wait: bool,
}

pub(super) fn group(text: &str) -> Result<GroupId, String> {
    let number = text.parse().ok().filter(|number| (FIRST_GROUP..=GROUPS_MAX).contains(number));
    number.ok_or_else(|| format!("write the number of a group, from {FIRST_GROUP} to {GROUPS_MAX}"))
}

fn group_address(text: &str) -> Result<(GroupId, String), String> {
    let (number, address) = text.split_once('=').ok_or("write N=HOST:PORT, for instance 2=10.0.1.1:7400")?;
    Ok((group(number)?, endpoint(address)?))
}
