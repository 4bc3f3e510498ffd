//! Messages of a store that consists of several groups. `docs/ranges.md` explains the terms.

mod map;
mod rules;
mod span;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::map::{GroupClaim, MapStamp, MappedGroup, StoreMap, StoreSettings};
pub use self::rules::{OBJECT_PART_INFIX, UnitRule, UnitRules};
pub use self::span::{KeySpan, SpanSet, quoted};
pub use self::stored::RecordedGroup;
use crate::admin::Problem;
use crate::kv::Revision;

/// Number of a group: 1 to [`GROUPS_MAX`].
pub type GroupId = u8;

/// The group that has the settings, the users, and all keys outside of rules.
pub const FIRST_GROUP: GroupId = 1;
/// Highest number of a group.
pub const GROUPS_MAX: GroupId = 64;
/// Number in a refusal of a write if the log has refused it, because the group did not serve its keys. No operation has it.
pub const NOT_OWNED: u32 = 65_535;

/// Answer of a node whose store has ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapReply {
    /// Group of the node.
    pub group: GroupId,
    /// Its map; `None` if that has nothing new for the caller.
    pub map: Option<StoreMap>,
}

/// Command of an operator. Each can be repeated. The leader of the first group runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RangeCommand {
    /// Makes the empty cluster at this address a group.
    AddGroup(GroupId, String),
    /// Begins (true) or ends the move of all keys of a group to the others.
    Drain(GroupId, bool),
    /// Removes a group that owns no keys.
    RemoveGroup(GroupId),
    /// Makes restored, repaired or recovered groups serve again.
    Attach {
        /// An address of each such group. The first group needs none.
        addresses: BTreeMap<GroupId, String>,
        /// Groups to remove, although they do not answer, and may own keys.
        lost: BTreeSet<GroupId>,
        /// Treats keys that no group has as deleted. Otherwise their reads fail until they are restored.
        accepts_loss: bool,
    },
    /// Adds a rule, or changes the one with this prefix.
    Allow(UnitRule),
    /// Removes the rule with this prefix. The first group must own all its keys.
    Forbid(Bytes),
    /// Keeps a prefix in a group; `None` removes the pin.
    Pin(Bytes, Option<GroupId>),
    /// Starts to move the first part of an interval that this group does not own yet. Does nothing if there is none, or if
    /// it is moving there already.
    Move(KeySpan, GroupId),
    /// Aborts all moves that can still be aborted.
    Abort,
    /// Stops (true) or starts the planner.
    Pause(bool),
    /// Stops the planner of the present leader for so many seconds, at most 60.
    Hold(u32),
    /// Sets the rate limit of each move, in bytes per second.
    Limit(u64),
    /// Adds [`UnitRule::ALL`]. `Forbid` with an empty prefix removes it.
    AllowAll,
    /// Makes lost keys readable again, after they were restored.
    Restored(SpanSet),
}

/// State of all groups, as one node has collected it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// Group of this node.
    pub group: GroupId,
    /// The maps of all groups that have answered, merged.
    pub map: StoreMap,
    /// Answer of the leader of each group, or the reason for none.
    pub groups: BTreeMap<GroupId, Result<GroupStatus, String>>,
    /// The move that the planner would start now.
    pub next_move: Option<PlannedMove>,
    /// Reasons for this move, or for none.
    pub reasons: Vec<String>,
    /// Problems of the store: groups that do not answer, stuck moves, keys with no owner or two.
    pub problems: Vec<Problem>,
}

/// Kind of the problem of a move that slows the writers to its range down.
pub const MOVE_BEHIND: &str = "move-behind";

/// Kind of the problem of keys that wait for their restore.
pub const KEYS_LOST: &str = "keys-lost";

/// Condition of a restore: the key is among lost ones, and has not been written since. No version has this revision.
pub const STILL_LOST: crate::kv::Expect = crate::kv::Expect::Revision(u64::MAX - 1);

/// State of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// False after a restore, until the group is attached.
    pub is_attached: bool,
    /// Problems of its cluster.
    pub problems: Vec<Problem>,
    /// Keys that it owns.
    pub owned: SpanSet,
    /// Keys and values that it owns, in bytes on one disk; `None`: not counted since its last move.
    pub live_bytes: Option<u64>,
    /// Size of the disk of its leader.
    pub capacity_bytes: u64,
    /// Bytes that it can still take.
    pub free_bytes: u64,
    /// Changes of keys per second during the last minutes.
    pub writes_per_second: u64,
    /// Its newest revision.
    pub revision: Revision,
    /// Highest number of a move in which it has taken part.
    pub last_move: u64,
    /// Its part in a move.
    pub moving: Option<MoveStatus>,
    /// Reason why the last move that it began was aborted.
    pub last_abort: Option<String>,
    /// Requests that a rule would have refused if it were enforced, since the start of the leader's process.
    pub spanning_requests: u64,
    /// Further such requests that a client may have combined from single writes. It splits those by itself.
    pub spanning_batches: u64,
}

/// A move of keys.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// The keys.
    pub span: KeySpan,
    /// Their owner.
    pub source: GroupId,
    /// Their next owner.
    pub target: GroupId,
}

/// Part of one group in a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    /// The move. After `group attach`, a group cleans up as if it had moved all keys to itself.
    pub planned: PlannedMove,
    /// Its phase in this group.
    pub phase: MovePhase,
    /// Keys and values that the source has sent, in bytes.
    pub sent_bytes: u64,
    /// Time since the last progress.
    pub idle_seconds: u64,
}

/// Phase of a move in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovePhase {
    /// The source serves the keys, and copies them.
    Sending,
    /// The source sends the last changes. Requests wait.
    Frozen,
    /// The source has given up the keys, and tells the target.
    Released,
    /// The source serves the keys, and tells the target to drop its copy.
    Aborted,
    /// The target receives a copy.
    Incoming,
    /// The group deletes the keys that it does not own.
    Cleaning,
}

impl std::fmt::Display for MovePhase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}
