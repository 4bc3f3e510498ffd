//! Rules of the protocol, and the scenarios of the search.

use Rule::*;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Rule {
    OwnerAtApply,
    SessionFirst,
    RememberRefusal,
    StayWithOpenAttempt,
    PositionBeforeScan,
    SendDeletes,
    LastRound,
    PageOrder,
    PageOfThisMove,
    NumbersGrow,
    CancelRecordsNumber,
    BeginWhenClean,
    FreezeFromSending,
    ReleaseFromFrozen,
    NoAbortAfterRelease,
    AcceptAfterRelease,
    AcceptFromIncoming,
    TargetWaits,
    DeleteOfThisMove,
    RaiseRevisions,
    CheckAfterRead,
    CheckArrival,
    TranslateExpiry,
    RoundUp,
    WaitForExpiry,
    FrozenStopsReads,
    WatchFrom,
    WatchUntil,
}

/// Each rule, the scenario that needs it, and its meaning.
pub const RULES: [(Rule, &str, &str); 28] = [
    (OwnerAtApply, "retries", "ownership is checked when the entry is applied, not only when it is proposed"),
    (SessionFirst, "retries", "the session is asked before the ownership"),
    (RememberRefusal, "retries", "the session remembers a refusal for lack of ownership"),
    (
        StayWithOpenAttempt,
        "retries",
        "with an open attempt, a client leaves a group only after a refusal from its log",
    ),
    (PositionBeforeScan, "two clients", "the mover takes its position in the changes before it scans"),
    (SendDeletes, "two clients", "a changed key that is absent is sent as a delete"),
    (LastRound, "two clients", "the changes up to the freeze are sent before the release"),
    (PageOrder, "two clients", "a page is applied once, and not after a later one"),
    (PageOfThisMove, "again", "a page is applied only while its move is incoming"),
    (NumbersGrow, "there and back", "a group takes part only in moves above its last number"),
    (CancelRecordsNumber, "again", "a cancel that overtakes its begin records the number"),
    (BeginWhenClean, "there and back", "a group begins to receive only after it has deleted earlier copies"),
    (FreezeFromSending, "again", "a freeze needs the state sending of its move"),
    (ReleaseFromFrozen, "again", "a release needs the state frozen of its move"),
    (NoAbortAfterRelease, "again", "a released move cannot be aborted"),
    (AcceptAfterRelease, "again", "the accept is sent only after the release is committed"),
    (AcceptFromIncoming, "there and back", "an accept needs the state incoming of its move"),
    (TargetWaits, "again", "the target never ends a move without word from the source"),
    (DeleteOfThisMove, "there and back", "deletes of a copy check the state of their move"),
    (RaiseRevisions, "two clients", "the accept raises the revisions of the target above the freeze"),
    (CheckAfterRead, "read", "a read checks the ownership after it has read"),
    (CheckArrival, "read", "... and that the range did not arrive during the read"),
    (TranslateExpiry, "expiry", "expiries are translated to the log time of the target"),
    (RoundUp, "expiry", "... with one more second, because log time has whole seconds"),
    (
        WaitForExpiry,
        "expiry",
        "the accept waits until what had expired at the freeze has expired at the target",
    ),
    (FrozenStopsReads, "expiry", "a frozen range answers no reads"),
    (WatchFrom, "watch", "the target refuses positions before the freeze"),
    (WatchUntil, "watch", "the source never takes a watcher beyond the freeze"),
];

pub const GROUPS: usize = 3;
pub const MOVES: usize = 3;
pub const PAGES: usize = 3;
pub const A: usize = 0;
pub const B: usize = 1;
pub const C: usize = 2;

#[derive(Clone, Copy)]
pub struct Bounds {
    pub name: &'static str,
    /// Source and target of the moves 1, 2, ... Group A is the first owner.
    pub plan: &'static [(usize, usize)],
    /// Value of each write; 0: a delete. The first value of the key is 1.
    pub writes: &'static [u8],
    /// Sessions that a write may use, each in any group, and attempts in each. 0: the write is one step at the owner.
    pub sessions: usize,
    pub attempts: usize,
    pub has_reader: bool,
    pub has_watcher: bool,
    /// Half seconds that may pass. If not 0, the first value expires.
    pub ticks: u8,
}

pub const PLAIN: Bounds = Bounds {
    name: "",
    plan: &[],
    writes: &[],
    sessions: 0,
    attempts: 0,
    has_reader: false,
    has_watcher: false,
    ticks: 0,
};
pub const SCENARIOS: [Bounds; 11] = [
    Bounds { name: "retries", plan: &[(A, B), (B, A)], writes: &[2], sessions: 2, attempts: 2, ..PLAIN },
    Bounds { name: "three attempts", plan: &[(A, B)], writes: &[2], sessions: 2, attempts: 3, ..PLAIN },
    Bounds {
        name: "two clients",
        plan: &[(A, B), (B, A)],
        writes: &[2, 0],
        sessions: 2,
        attempts: 1,
        ..PLAIN
    },
    Bounds { name: "again", plan: &[(A, B), (A, B)], writes: &[2, 0], ..PLAIN },
    Bounds { name: "two targets", plan: &[(A, B), (A, C), (B, C)], writes: &[2, 0], ..PLAIN },
    Bounds { name: "there and back", plan: &[(A, B), (B, A)], writes: &[2, 0], ..PLAIN },
    Bounds { name: "three moves", plan: &[(A, B), (B, A), (A, B)], writes: &[2, 0], ..PLAIN },
    Bounds { name: "read", plan: &[(A, B), (B, A)], writes: &[2, 0], has_reader: true, ..PLAIN },
    Bounds { name: "abort, then back", plan: &[(A, B), (A, B), (B, A)], writes: &[2, 0], ..PLAIN },
    Bounds { name: "expiry", plan: &[(A, B), (B, A)], ticks: 8, ..PLAIN },
    Bounds { name: "watch", plan: &[(A, B), (B, A)], writes: &[2, 0], has_watcher: true, ..PLAIN },
];

/// Clocks at the start, in half seconds. The first value expires at the log time `EXPIRY` of A: after `LIFETIME` ticks.
pub const CLOCKS: [i8; GROUPS] = [2, 9, 0];
pub const EXPIRY: i8 = 2;
pub const LIFETIME: u8 = 2;
