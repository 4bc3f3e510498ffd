//! Expected contents of the database.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kv_lsm::{Expiry, Found, LogTime, ScanRange};

/// Keys with value, revision and expiry.
pub type Contents = BTreeMap<Bytes, (Bytes, u64, Expiry)>;

/// Contents after the log entry `index`, including expired keys.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub index: u64,
    pub time: LogTime,
    pub contents: Contents,
}

impl State {
    /// Returns the contents at this log time, without expired keys.
    pub fn at(&self, time: LogTime) -> Contents {
        let unexpired = self.contents.iter().filter(|(_, (.., expires))| !expires.is_past(time));
        unexpired.map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

/// Expected contents: past states, the current one, and those to which a power loss can return.
#[derive(Debug)]
pub struct Model {
    /// States in the order of index and time. The last one is the current state.
    states: Vec<State>,
    /// Position in `states` of the newest durable state.
    durable: usize,
}

impl Model {
    pub fn new(now: State) -> Self {
        Self { states: vec![now], durable: 0 }
    }

    fn last(&self) -> &State {
        self.states.last().unwrap()
    }

    /// Returns the current contents.
    pub fn now(&self) -> Contents {
        self.last().at(self.last().time)
    }

    /// Returns the contents of the newest state at this log time.
    pub fn at(&self, time: LogTime) -> Contents {
        self.last().at(time)
    }

    /// Adds the state after a log entry that changed the contents.
    pub fn change(&mut self, index: u64, time: LogTime, change: impl FnOnce(&mut Contents)) {
        let mut contents = self.last().contents.clone();
        change(&mut contents);
        self.states.push(State { index, time, contents });
    }

    /// Moves to this index and time. The contents have not changed since the last state.
    pub fn advance(&mut self, index: u64, time: LogTime) {
        let last = self.last();
        assert!(
            last.index <= index && last.time <= time,
            "{} {}, then {index} {time}",
            last.index,
            last.time
        );
        if (last.index, last.time) != (index, time) {
            let contents = last.contents.clone();
            self.states.push(State { index, time, contents });
        }
    }

    /// Marks all states so far as durable.
    pub fn mark_durable(&mut self) {
        self.durable = self.states.len() - 1;
    }

    /// Goes back to the state that has survived a power loss. Returns false if `found` is not the contents of
    /// a state that may survive: the last durable state, or a later one.
    ///
    /// - `survivor`: index of the last entry that has survived; `None` if it is unknown.
    /// - `last`, `time`: index of the last entry, and log time, after the restart. The restarted database may
    ///   have added an entry.
    /// - `found`: contents at `time`.
    pub fn restore(&mut self, survivor: Option<u64>, (last, time): (u64, LogTime), found: &Contents) -> bool {
        let is_match = |state: &State| state.at(time) == *found;
        let candidates = &self.states[self.durable..];
        let position = match survivor {
            Some(index) => candidates.iter().rposition(|state| state.index <= index),
            // Takes the oldest match, because it is unknown whether later entries have survived.
            None => candidates.iter().position(is_match),
        };
        let Some(position) = position.filter(|position| is_match(&candidates[*position])) else {
            return false;
        };
        let matching = &candidates[position];
        let state = State { time: time.max(matching.time), ..matching.clone() };
        match survivor {
            Some(_) => self.states.truncate(self.durable + position + 1),
            // The earlier states are unknown, because several states can match.
            None => self.states = vec![State { index: last, ..state }],
        }
        self.durable = self.states.len() - 1;
        true
    }

    /// States that can be read by revision: the last state of each index.
    pub fn past(&self) -> impl DoubleEndedIterator<Item = &State> {
        let next_index = |at: usize| self.states.get(at + 1).map(|state| state.index);
        self.states
            .iter()
            .enumerate()
            .filter(move |(at, state)| next_index(*at) != Some(state.index))
            .map(|(_, state)| state)
    }

    /// Returns true if the store must still have this state. `revisions` and `seconds` are the options
    /// `keep_versions` and `keep_age` of the store.
    pub fn is_kept(&self, state: &State, revisions: u64, seconds: LogTime) -> bool {
        let now = self.last();
        let by_number = revisions > 0 && state.index + revisions >= now.index;
        // The age of a state counts from the entry that replaced it.
        let next = self.states.iter().find(|other| other.index > state.index);
        let by_age = seconds > 0 && next.is_none_or(|next| next.time + seconds > now.time);
        by_number || by_age
    }
}

/// Returns true if a read has found the expected value, with its revision and expiry.
pub fn is_equal(expected: Option<&(Bytes, u64, Expiry)>, found: Option<&Found>) -> bool {
    match (expected, found) {
        (None, None) => true,
        (Some((value, revision, expires)), Some(found)) => {
            let expected = (value, *revision, value.len() as u64, *expires);
            (&found.value, found.revision, found.value_bytes, found.expires) == expected
        }
        _ => false,
    }
}

/// Returns the keys of the contents in a range.
pub fn in_range<'a>(contents: &'a Contents, range: &ScanRange) -> impl DoubleEndedIterator<Item = &'a Bytes> {
    let to = range.to.clone().map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(range.from.clone())));
    contents.range((Bound::Included(range.from.clone()), to)).map(|(key, _)| key)
}
