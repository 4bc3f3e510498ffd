//! Rules, bounds and states of the model, and the way in which a node applies an entry.

// Rules of the state machine.
/// The last write of a session is not applied again.
pub const NUMBER: u32 = 1;
/// A write with a lower number than the last one is not applied.
pub const ORDER: u32 = 1 << 1;
/// A write whose condition did not hold is remembered, too.
pub const REFUSED: u32 = 1 << 2;
/// An unknown session is accepted only if it was issued after the floor.
pub const ISSUED: u32 = 1 << 3;
/// If sessions are removed early because there are too many, the floor rises.
pub const FLOOR: u32 = 1 << 4;
/// A session that has expired counts as unknown, even if it is still in memory.
pub const EXPIRED: u32 = 1 << 5;
/// The time of last use is never before the time of issue.
pub const USED: u32 = 1 << 6;
// Rules of storage.
/// A flush stores the sessions.
pub const FLUSH: u32 = 1 << 7;
/// A flush stores them as of its last entry, not as of now.
pub const FREEZE: u32 = 1 << 8;
/// A flush stores the floor.
pub const STORED_FLOOR: u32 = 1 << 9;
/// A snapshot contains the sessions.
pub const SNAPSHOT: u32 = 1 << 10;
// Rules of the client.
/// A write changes its session only if no attempt has an unknown outcome.
pub const SAME: u32 = 1 << 11;
/// "this write is not known" does not mean that it will not happen.
pub const ASK: u32 = 1 << 12;
/// Two writes never have the same number, not even those of a client and its copy.
pub const UNIQUE: u32 = 1 << 13;
/// A write that was overtaken by one with a higher number has an unknown outcome.
pub const OVERTAKEN: u32 = 1 << 14;
pub const ALL: u32 = (1 << 15) - 1;
/// Each rule with its name, and the scenario that needs it.
pub const RULES: [(u32, &str, &str); 15] = [
    (NUMBER, "number", "expiry"),
    (ORDER, "order", "expiry"),
    (REFUSED, "refused", "conditions"),
    (ISSUED, "issued", "expiry"),
    (FLOOR, "floor", "many sessions"),
    (EXPIRED, "expired", "two clients"),
    (USED, "used", "expiry"),
    (FLUSH, "flush", "storage"),
    (FREEZE, "freeze", "storage"),
    (STORED_FLOOR, "stored floor", "many sessions"),
    (SNAPSHOT, "snapshot", "storage"),
    (SAME, "same session", "expiry"),
    (ASK, "ask", "expiry"),
    (UNIQUE, "unique", "copied client"),
    (OVERTAKEN, "overtaken", "copied client"),
];

pub const WRITES: usize = 3;
pub const SESSIONS: usize = 4;
pub const ENTRIES: usize = 6;
pub const CLIENTS: usize = 2;
pub const MESSAGES: usize = 4;

/// Bounds of a scenario. `scripts`: the writes of each client, in order. `needs`: a condition, which holds once this
/// other write has taken effect. `copy`: client 2 is a copy of client 1 (restored virtual machine). `time`: steps of the
/// clock. `behind`: the clock of node 2 is this far behind that of node 1.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub name: &'static str,
    pub scripts: [&'static [u8]; CLIENTS],
    pub needs: [Option<usize>; WRITES],
    pub copy: bool,
    pub time: u8,
    pub behind: u8,
    pub lifetime: u8,
    pub sessions_max: usize,
    pub entries: u8,
    pub attempts: u8,
    pub elections: u8,
    pub crashes: u8,
    pub flushes: bool,
}

/// Answer to a write: 0 for none, one of the next two, or `entry * 2 + 2` if done, `entry * 2 + 3` if refused.
pub type Answer = u8;
pub const NO_EFFECT: Answer = 1; // the session is dead
pub const TOO_LATE: Answer = 2; // overtaken by a write with a higher number

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Session {
    pub number: u8,
    pub used: u8,
    pub answer: Answer,
}

/// State of a node after the entries that it has applied.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Applied {
    pub entries: u8,
    pub time: u8,
    pub floor: u8,
    pub sessions: [Session; SESSIONS],
    pub effects: [u8; WRITES],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, PartialOrd, Ord)]
pub struct Request {
    pub client: u8,
    pub write: u8,
    pub session: u8,
    pub number: u8,
}

/// `waits`: the leader that has appended the entry will answer the client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Entry {
    pub request: Request,
    pub time: u8,
    pub waits: bool,
}

/// `at`: next write of the script. `session`: 0 none, else its number + 1. `sent`, `open`: attempts of this write, and
/// those without an answer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Client {
    pub at: u8,
    pub session: u8,
    pub number: u8,
    pub sent: u8,
    pub open: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct State {
    pub memory: [Applied; 2],
    pub disk: [Applied; 2],
    pub leader: u8,
    pub now: u8,
    pub elections: u8,
    pub crashes: u8,
    pub copied: bool,
    pub log: [Entry; ENTRIES],
    pub issued: [u8; SESSIONS],
    pub clients: [Client; CLIENTS],
    pub requests: [Request; MESSAGES],
    pub answers: [(Request, Answer); MESSAGES],
    // What no node knows: the state without crashes, the first answer to each write, and what a client was told.
    pub truth: Applied,
    pub first: [Answer; WRITES],
    pub told: [Answer; WRITES],
    pub bad: u8,
}
pub const BAD: [&str; 6] = [
    "",
    "A WRITE TOOK EFFECT TWICE",
    "TWO ANSWERS DIFFER",
    "\"DONE\", BUT THE WRITE HAS NO EFFECT",
    "\"REFUSED\", BUT THE WRITE TOOK EFFECT",
    "THE NODES DIFFER",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Do {
    Send,
    GiveUp,
    Receive,
    Apply,
    Hear,
    Flush,
    Crash,
    Snapshot,
    Elect,
    Tick,
    Fork,
    Ask,
}
#[derive(Clone, Copy)]
pub struct Act(pub Do, pub u8);

impl Applied {
    /// Sessions that were not used after this time have expired.
    pub fn floor(&self, bounds: &Bounds) -> u8 {
        self.floor.max(self.time.saturating_sub(bounds.lifetime))
    }
    /// Removes expired sessions.
    pub fn clean(mut self, bounds: &Bounds) -> Self {
        self.floor = self.floor(bounds);
        for s in &mut self.sessions {
            if s.used <= self.floor {
                *s = Session::default()
            }
        }
        self
    }
    pub fn apply(&mut self, rules: u32, bounds: &Bounds, issued: &[u8], entry: &Entry) -> Answer {
        let Request { write, session, number, .. } = entry.request;
        let (write, session) = (write as usize, session as usize);
        self.entries += 1;
        self.time = self.time.max(entry.time);
        let (floor, last) = (self.floor(bounds), self.sessions[session]);
        let is_known = last.number > 0 && (last.used > floor || rules & EXPIRED == 0);
        if is_known && rules & NUMBER != 0 {
            if number == last.number {
                return last.answer;
            }
            if number < last.number && rules & ORDER != 0 {
                return TOO_LATE;
            }
        }
        if !is_known
            && (rules & ISSUED != 0 && issued[session] <= floor
                || issued[session] > self.time + bounds.lifetime)
        {
            return NO_EFFECT;
        }
        let holds = bounds.needs[write].is_none_or(|other| self.effects[other] > 0);
        self.effects[write] += holds as u8;
        let answer = self.entries * 2 + 2 + !holds as u8;
        if holds || rules & REFUSED != 0 {
            let used = if rules & USED != 0 { self.time.max(issued[session]) } else { self.time };
            self.sessions[session] = Session { number, used, answer };
            // If there are too many sessions, those that were used longest ago are removed, maybe even this one.
            let known = self.sessions.iter().filter(|s| s.number > 0 && s.used > floor);
            if known.clone().count() > bounds.sessions_max {
                let oldest = known.map(|s| s.used).min().unwrap();
                for s in &mut self.sessions {
                    if s.used <= oldest {
                        *s = Session::default()
                    }
                }
                if rules & FLOOR != 0 {
                    self.floor = oldest
                }
            }
        }
        answer
    }
}

impl Client {
    pub fn next_write(&mut self) {
        *self = Client { at: self.at + 1, sent: 0, open: 0, ..*self }
    }
    /// Repeats the write in a new session.
    pub fn new_session(&mut self) {
        *self = Client { at: self.at, ..Client::default() }
    }
}

/// Adds an item to a sorted list whose empty places are default values, at the front.
pub fn push<T: Ord + Default + Copy>(list: &mut [T], item: T) -> Option<()> {
    if list[0] != T::default() {
        return None;
    }
    list[0] = item;
    list.sort_unstable();
    Some(())
}
pub fn take<T: Ord + Default + Copy>(list: &mut [T], at: usize) -> Option<T> {
    let item = std::mem::take(&mut list[at]);
    // Equal items: only the first one is an action.
    if item == T::default() || at > 0 && list[at - 1] == item {
        return None;
    }
    list.sort_unstable();
    Some(item)
}
