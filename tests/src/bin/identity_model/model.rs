//! Parameters of a search: a rule of the protocol that is disabled, and limits for the number of events.

/// The rules of `docs/dev/design.md`.
///
/// A directory is *recorded* if the membership names its number. The *bootstrap* is the log entry that records
/// the directories of the first members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Only votes and acknowledgements of recorded directories count.
    Recorded,
    /// Before the bootstrap, all directories of the first member list (`--initial-cluster`) count.
    Listed,
    /// The bootstrap waits until all members of that list have answered, and none has data.
    AllAnswer,
    /// Nodes with different committed bootstraps exchange neither entries nor votes.
    Bootstraps,
    /// A change of the membership must be stored by a majority of the new members, and also of the previous
    /// ones.
    Joint,
    /// The first write waits until each recorded directory has stored the bootstrap.
    Held,
    /// A member that the bootstrap did not record is recorded only when it has caught up.
    CaughtUp,
    /// A copy of a directory is a new directory with its own number.
    Copies,
    /// A node that knows that its bootstrap is committed follows only leaders with the same bootstrap. Until
    /// then, it follows any leader.
    Committed,
    /// The first write also waits until each recorded directory has stored that the bootstrap is committed.
    /// Otherwise a node could forget this in a restart.
    Known,
    /// A node accepts nothing from a leader whose log contradicts the committed entries of the node. Such a
    /// contradiction arises only before the first write, if a majority of the directories is emptied and begins
    /// another log. An operator must then empty the directory of the node, too.
    Contradicts,
}

impl Rule {
    pub const ALL: [Self; 11] = [
        Self::Recorded,
        Self::Listed,
        Self::AllAnswer,
        Self::Bootstraps,
        Self::Joint,
        Self::Held,
        Self::CaughtUp,
        Self::Copies,
        Self::Committed,
        Self::Known,
        Self::Contradicts,
    ];
}

/// Directories with which a cluster begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// Empty directories, and the same member list for all nodes.
    #[default]
    First,
    /// Directories of the oldest supported version that hold an acknowledged write.
    Upgrade,
}

/// Parameters of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Model {
    pub start: Start,
    /// Disabled rule, if any.
    pub without: Option<Rule>,
    /// True if a majority may bootstrap, as in the versions whose directories are still in use. A member is then
    /// awaited after fewer entries.
    pub by_majority: bool,
    pub term_max: u8,
    pub log_max: u8,
    /// Maximum number of directories that are emptied or exchanged.
    pub lost_max: u8,
    /// True if a copy of a directory, or a disk that was taken out, may be put back once.
    pub can_put_back: bool,
    /// True if answers may arrive late, and a leader may send only one of several missing entries.
    pub late: bool,
    /// True if nodes may restart. A restarted node does not know which entries are committed.
    pub restarts: bool,
}

impl Model {
    pub fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}
