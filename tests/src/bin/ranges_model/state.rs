//! State of groups, movers, messages and clients.

use crate::rules::{GROUPS, MOVES, PAGES};

/// A version of the key. Value 0: absent. Expiry 0: never.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub struct Version {
    pub value: u8,
    pub revision: u8,
    pub expiry: i8,
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub enum Phase {
    #[default]
    Idle,
    Sending,
    Frozen,
    Released,
    Aborted,
    Incoming,
    Dropping,
}

#[derive(Clone, Copy, Default, Hash)]
pub struct Group {
    pub owns: bool,
    /// Number and phase of the last move in which the group took part.
    pub last: u8,
    pub phase: Phase,
    pub stored: Version,
    /// Newest revision of the group.
    pub revision: u8,
    pub clock: i8,
    /// As a target: last page, and the difference of the log times.
    pub page: u8,
    pub time_difference: i8,
    /// As a source: revision and log time of the freeze.
    pub frozen_at: (u8, i8),
    /// Revision after which the list has all changes of the key; revisions in the list, as bits.
    pub watchable_from: Option<u8>,
    pub changes: u32,
}

impl Group {
    pub fn time(&self) -> i8 {
        self.clock / 2
    }
    pub fn is(&self, phase: Phase, number: u8) -> bool {
        (self.phase, self.last) == (phase, number)
    }
    pub fn accepts_writes(&self) -> bool {
        self.owns && self.phase != Phase::Frozen
    }
    pub fn visible(&self) -> Version {
        if self.stored.expiry != 0 && self.stored.expiry <= self.time() {
            Version::default()
        } else {
            self.stored
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub enum Step {
    #[default]
    NotStarted,
    Beginning,
    Scanning,
    CatchingUp,
    Freezing,
    Finishing,
    Releasing,
}

/// The memory of a mover, and all messages that were sent for its move.
#[derive(Clone, Copy, Default, Hash)]
pub struct Move {
    pub step: Step,
    pub is_tracking: bool,
    pub is_dirty: bool,
    /// The last request of the mover was answered.
    pub is_answered: bool,
    pub begin: Option<i8>,
    pub pages: [Version; PAGES],
    pub pages_sent: u8,
    pub freeze: bool,
    pub release: bool,
    pub accept: Option<(u8, i8)>,
    pub cancel: bool,
    /// The target has answered the accept or the cancel.
    pub is_settled: bool,
    /// Deletes of the copy were proposed at the source, at the target.
    pub deletes: [bool; 2],
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub enum Attempt {
    #[default]
    Unsent,
    Sent,
    Proposed,
    Ended,
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub enum Answer {
    #[default]
    None,
    Done,
    Moved,
}

/// One session of a write in one group.
#[derive(Clone, Copy, Default, Hash)]
pub struct Session {
    pub group: u8,
    pub attempts: [Attempt; 3],
    pub remembered: Answer,
    /// Answers on their way: the leader has refused the first attempt; the log has refused one.
    pub refused_by_leader: bool,
    pub refused_by_log: bool,
}

#[derive(Clone, Copy, Default, Hash)]
pub struct Write {
    pub sessions: [Session; 2],
    pub used: u8,
    pub applied: u8,
}

/// `step`: 0 not begun, 1 begun, 2 has read, 3 ended. `current`: values of the key since the begin, as bits.
#[derive(Clone, Copy, Default, Hash)]
pub struct Reader {
    pub step: u8,
    pub group: u8,
    pub was_owner: bool,
    pub has_arrived: bool,
    pub value: u8,
    pub current: u8,
}

#[derive(Clone, Copy, Default, Hash)]
pub struct Watcher {
    pub position: u8,
    pub seen: u32,
    pub other_writes: u8,
}

#[derive(Clone, Copy, Default, Hash)]
pub struct State {
    pub groups: [Group; GROUPS],
    pub moves: [Move; MOVES],
    pub writes: [Write; 2],
    pub reader: Reader,
    pub watcher: Watcher,
    pub now: u8,
    pub stalls: u8,
    // Known only to the checker.
    pub truth: Version,
    pub highest_revision: u8,
    pub all_changes: u32,
    pub has_expired: bool,
    pub violation: Option<&'static str>,
}

pub type Label = (&'static str, usize);
pub type Next = Vec<(Label, State)>;

pub fn add(next: &mut Next, s: &State, label: Label, change: impl FnOnce(&mut State)) {
    let mut changed = *s;
    change(&mut changed);
    next.push((label, changed));
}

pub fn tick(s: &mut State, stalled: Option<usize>) {
    (s.now, s.stalls) = (s.now + 1, s.stalls + u8::from(stalled.is_some()));
    (0..GROUPS).filter(|g| Some(*g) != stalled).for_each(|g| s.groups[g].clock += 1);
}

/// Returns the bits of all revisions up to this one.
pub fn up_to(revision: u8) -> u32 {
    (2 << revision) - 1
}
