//! Model of a node's data.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::key::CHECKSUM_KEY;
use kv_vlog::{
    Entry, Expiry, LogTime, OWNERSHIP_KEY, Op, OpValue, PartName, PartSource, Payload, Position, UploadId,
    Vote,
};

use super::damage::{KnownDamage, Trial};
use super::ownership::OwnedKeys;
pub use super::replica::Contents;
use super::replica::Replica;
use crate::crash::Known;

/// Request to the log.
///
/// The log makes requests durable in their order. So a crash leaves the result of the first requests up to
/// some point, which include all acknowledged ones.
#[derive(Clone, Debug)]
pub enum Request {
    Append(Arc<Entry>),
    /// Removes the entries from this index on.
    Truncate(u64),
    Vote(Vote),
    /// Installs a snapshot that covers these entries, which are all entries so far. The log is empty after
    /// it.
    Install(Arc<Vec<Arc<Entry>>>),
}

/// State of the log after some requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// Entries from index 0 on, including purged ones.
    pub entries: Vec<Arc<Entry>>,
    pub vote: Option<Vote>,
}

/// Returns an entry as a leader creates it. Its log time increases with the index; blank entries have no log
/// time (0).
pub fn entry(at: Position, payload: Payload) -> Entry {
    let time = if payload == Payload::Blank { 0 } else { FIRST_TIME + at.index as LogTime };
    Entry { at, time, payload }
}

/// Log time at index 0.
pub const FIRST_TIME: LogTime = 1_700_000_000;

/// Name under which a join lists a part that does not exist.
pub const MISSING_PART: PartName = PartName { number: 0, seq: 0, bytes: 1 };

/// Requests to a node's log, and the data that a crash may leave.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// State that is certainly durable.
    durable: Log,
    /// Number of requests that led to `durable`.
    acknowledged: usize,
    /// Later requests, in order.
    pending: Vec<Request>,
    /// Entries below this index are committed.
    pub committed: u64,
    /// Entries below this index are certainly purged.
    pub purged: u64,
    /// Entries below this index may be purged.
    pub purging: u64,
    /// Entries below this index are in tables.
    pub flushed: u64,
    /// The term of the last leader.
    pub term: u64,
    /// The log has durably recorded that the entries below this index are committed.
    pub recorded: u64,
    /// Surroundings of a script with damage; `None` in other scripts.
    pub(super) trial: Option<Arc<Trial>>,
    pub(super) damage: KnownDamage,
}

impl Known for Model {
    fn under_way(&self, note: &mut dyn FnMut(&str)) {
        for request in &self.pending {
            match request {
                Request::Append(entry) => operations_under_way(&entry.payload, note),
                Request::Truncate(_) => note("a truncation"),
                Request::Vote(_) => note("a vote"),
                Request::Install(_) => note("an installation"),
            }
        }
        if self.purging > self.purged {
            note("a purge");
        }
    }
}

fn operations_under_way(payload: &Payload, note: &mut dyn FnMut(&str)) {
    match payload {
        Payload::Blank => note("a blank entry"),
        Payload::Membership(_) => note("a membership"),
        Payload::Ops(ops) if ops.iter().filter(|op| op.is_change()).count() > 1 => note("a batch"),
        Payload::Ops(_) => {}
    }
    for op in payload.ops() {
        match op {
            Op::Put { value: OpValue::Full(value), .. } if let Some(list) = value.part_list() => {
                let lacks_part = list.parts.iter().any(|part| part.seq == MISSING_PART.seq);
                note(if lacks_part { "a refused join" } else { "a join" });
                if list.is_numbered() {
                    note(if list.source == PartSource::Upload {
                        "a numbered join"
                    } else {
                        "a touch of numbered parts"
                    });
                }
            }
            Op::Put { key, .. } if key == OWNERSHIP_KEY => note("an ownership"),
            Op::Put { key, .. } if key == kv_vlog::KEEP_RULES_KEY => note("keep rules"),
            Op::Put { key, .. } if UploadId::of_key(key).is_some() => note("a part"),
            Op::Put { value: OpValue::Full(value), .. } if value.expires != Expiry::NEVER => {
                note("a put that expires");
            }
            Op::Put { .. } => note("a put"),
            Op::Delete { .. } => note("a delete"),
            Op::Check { .. } => note("a condition"),
            Op::CheckRange(_) => note("a condition on a range"),
            Op::Add { .. } => note("an addition"),
            Op::Session { .. } => note("a session"),
            Op::Attributes { .. } => note("attributes"),
            Op::WriteTime { .. } => note("a write time"),
            Op::Owned { .. } => note("a condition on the owner"),
            Op::Kept { .. } => note("a kept revision"),
            Op::EditVersion { .. } => note("an edit of a version"),
            Op::Keeping { .. } => note("an order for a version"),
            Op::PartsOf { .. } => note("shared parts"),
        }
    }
}

impl Log {
    fn perform(&mut self, request: &Request) {
        match request {
            Request::Append(entry) => {
                assert_eq!(entry.at.index, self.entries.len() as u64);
                self.entries.push(entry.clone());
            }
            Request::Truncate(next) => self.entries.truncate(*next as usize),
            Request::Vote(vote) => self.vote = Some(*vote),
            Request::Install(entries) => self.entries = entries.to_vec(),
        }
    }

    /// Returns the state after each entry below this index.
    pub(super) fn replicas(&self, next: u64) -> Vec<Rc<Replica>> {
        thread_local! {
            /// Entries of the last log, each with the state after it. The next log usually begins with the same ones.
            static APPLIED: RefCell<Vec<(Arc<Entry>, Rc<Replica>)>> = RefCell::default();
        }
        APPLIED.with_borrow_mut(|applied| {
            let entries = self.entries.iter().take(next as usize);
            for (index, entry) in entries.clone().enumerate() {
                if applied.get(index).is_none_or(|(known, _)| !Arc::ptr_eq(known, entry)) {
                    applied.truncate(index);
                    let mut replica =
                        applied.last().map(|(_, before)| Replica::clone(before)).unwrap_or_default();
                    replica.apply(entry);
                    applied.push((entry.clone(), Rc::new(replica)));
                }
            }
            applied.iter().take(entries.len()).map(|(_, replica)| replica.clone()).collect()
        })
    }

    /// Returns the state after the entries below this index.
    pub(super) fn replica(&self, next: u64) -> Rc<Replica> {
        self.replicas(next).pop().unwrap_or_default()
    }

    /// Returns the keys and values after the entries below this index are applied.
    pub fn contents(&self, next: u64) -> Contents {
        self.replica(next).contents.clone()
    }

    /// Returns the ownership after the entries below this index.
    pub fn owned(&self, next: u64) -> OwnedKeys {
        self.replica(next).owned.clone()
    }

    /// Returns the encoded ownership and sessions after the entries below this index.
    pub fn sessions(&self, next: u64) -> Vec<u8> {
        self.replica(next).encoded_sessions()
    }

    /// Returns the log time after the entries below this index.
    pub fn time(&self, next: u64) -> LogTime {
        self.entries.iter().take(next as usize).map(|entry| entry.time).max().unwrap_or_default()
    }

    /// Returns the running checksum of the entries below this index; `None`: it has not begun.
    pub fn checksum(&self, next: u64) -> Option<u64> {
        let mut checksum = None;
        for (entry, replica) in self.entries.iter().zip(self.replicas(next)) {
            let refused_by = replica.refused_by.map_or(0, |op| op as u32 + 1);
            let begins = |op: &Op| matches!(op, Op::Put { key, .. } if key == CHECKSUM_KEY);
            let before = if entry.payload.ops().iter().any(begins) { Some(0) } else { checksum };
            let crc = entry.record_checksum().expect("the model holds values");
            checksum = before.map(|before: u64| {
                let mut input = [before.to_le_bytes(), entry.at.term.to_le_bytes()].concat();
                input.extend([crc.to_le_bytes(), refused_by.to_le_bytes()].concat());
                xxhash_rust::xxh3::xxh3_64(&input)
            });
        }
        checksum
    }

    /// Returns the newest membership below this index.
    pub fn membership(&self, next: u64) -> Option<(Position, Bytes)> {
        let mut newest_first = self.entries.iter().take(next as usize).rev();
        newest_first.find_map(|entry| match &entry.payload {
            Payload::Membership(blob) => Some((entry.at, blob.clone())),
            _ => None,
        })
    }
}

impl Model {
    /// Adds a request. Returns its number, for [`Model::acknowledge`].
    pub fn add(&mut self, request: Request) -> usize {
        self.pending.push(request);
        self.acknowledged + self.pending.len()
    }

    /// Records that all requests up to this number are durable.
    pub fn acknowledge(&mut self, number: usize) {
        for request in self.pending.drain(..number.saturating_sub(self.acknowledged)) {
            self.durable.perform(&request);
            self.acknowledged += 1;
        }
    }

    /// Returns true if all requests are acknowledged, so that a crash can leave only one log.
    pub fn is_settled(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns true if the last request is an installation that is not acknowledged.
    pub fn is_installing(&self) -> bool {
        matches!(self.pending.last(), Some(Request::Install(_)))
    }

    /// Removes the last request if it is an installation, because it has failed without an effect.
    pub fn withdraw_install(&mut self) {
        self.pending.pop_if(|request| matches!(request, Request::Install(_)));
        self.purging = self.purged;
    }

    /// Returns the state of the log after all requests.
    pub fn log(&self) -> Log {
        self.after(self.pending.len())
    }

    /// Returns the state of the log after this number of pending requests.
    fn after(&self, requests: usize) -> Log {
        let mut log = self.durable.clone();
        self.pending.iter().take(requests).for_each(|request| log.perform(request));
        log
    }

    /// Returns true if a crash may leave this log. From then on, the model allows only this log.
    ///
    /// `found` has the entries from index `first_readable` to `end`. The earlier ones are purged. A damaged entry is `None`.
    pub fn accept(
        &mut self,
        found: &[Option<Entry>],
        first_readable: u64,
        end: u64,
        vote: Option<Vote>,
    ) -> bool {
        let may_be = |log: &Log| {
            let entries = log.entries.iter().skip(first_readable as usize).map(Arc::as_ref);
            let are_equal =
                entries.zip(found).all(|(entry, found)| found.as_ref().is_none_or(|found| found == entry));
            log.vote == vote && log.entries.len() as u64 == end && are_equal
        };
        let Some(log) = (0..=self.pending.len()).rev().map(|k| self.after(k)).find(may_be) else {
            return false;
        };
        self.committed = self.committed.min(log.entries.len() as u64);
        self.durable = log;
        self.acknowledged += self.pending.len();
        self.pending.clear();
        true
    }

    /// Describes the logs that a crash may leave.
    pub fn explain(&self) -> String {
        let show = |log: Log| {
            let terms: Vec<_> = log.entries.iter().map(|entry| entry.at.term).collect();
            format!("vote {:?}, {} entries of terms {terms:?}", log.vote, terms.len())
        };
        let logs: Vec<_> = (0..=self.pending.len()).map(|k| show(self.after(k))).collect();
        logs.join("\n  or ")
    }
}
