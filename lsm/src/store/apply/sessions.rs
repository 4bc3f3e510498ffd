//! Client sessions: the last write of each session and its answer, so that a repeated write takes effect only once.
//!
//! ```text
//! floor = max(stored floor, log time - IDLE_MAX)       a session with used <= floor is unknown
//! known session:    number == last number  ->  the recorded answer;    number < last number  ->  overtaken
//! unknown session:  issued <= floor, or issued > log time + IDLE_MAX   ->  dead
//! else:             evaluate the entry, and record its answer, also if it is refused
//! ```
//! All replicas must decide alike, so these rules and numbers are part of the format. It must not matter whether an
//! expired session is still in memory. `docs/dev/design.md` has the loss that each rule prevents.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};
use kv_vfs::planted_bug;
use kv_vlog::{Expiry, LogTime, Op};

use crate::error::StoreError;
use crate::key::Seq;
use crate::store::apply::entry::{Evaluation, Sum, WriteOutcome};

/// Length of a session id. Its first 4 bytes are the log time at which it was issued, little-endian.
pub const SESSION_ID_BYTES: usize = 14;
/// Time after its last write at which a session expires, in seconds.
const IDLE_MAX: LogTime = 3_600;
/// Maximum size of the table. A session has one unit, and one more for each [`SUMS_PER_UNIT`] sums in its answer.
const UNITS_MAX: usize = 65_536;
/// Size to which a full table is reduced.
const UNITS_KEPT: usize = 61_440;
const SUMS_PER_UNIT: usize = 6;
/// Version of the encoding.
const VERSION: u8 = 1;

type SessionId = [u8; SESSION_ID_BYTES];

/// Effect of a log entry, or of a write that is not in the log yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryEffect {
    /// The entry was evaluated and applied now.
    New(Evaluation),
    /// No effect: an earlier entry had the same write, with this result.
    Repeated(Evaluation),
    /// No effect: the session has made a later write.
    Overtaken,
    /// No effect: the session has expired, so it is unknown whether an earlier entry had the same write.
    Dead,
}

impl EntryEffect {
    /// Returns what the entry itself has done.
    #[must_use]
    pub fn outcome(&self) -> WriteOutcome {
        match self {
            Self::New(evaluation) => evaluation.outcome,
            Self::Repeated(_) | Self::Overtaken | Self::Dead => WriteOutcome::Nothing,
        }
    }
}

/// All sessions of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    /// Includes expired sessions that were not removed yet.
    by_id: BTreeMap<SessionId, Session>,
    /// Sum of the units in `by_id`.
    units: usize,
    /// Last use of the sessions that were removed because the table was full.
    stored_floor: LogTime,
    /// True if there ever was a session.
    is_used: bool,
    /// True if there was a change since [`Sessions::take_changed`].
    is_changed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    /// Number of the last write.
    number: u64,
    /// Log time of the last write, but not before the session was issued.
    used: LogTime,
    answer: Answer,
}

/// An [`Evaluation`] in 16 bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Answer {
    Nothing,
    Done(Seq),
    RefusedAbsent(u32),
    Refused(u32, Seq),
    WithSums(Box<Evaluation>),
}

impl From<Evaluation> for Answer {
    fn from(evaluation: Evaluation) -> Self {
        match evaluation.outcome {
            _ if !evaluation.sums.is_empty() => Self::WithSums(Box::new(evaluation)),
            WriteOutcome::Nothing => Self::Nothing,
            WriteOutcome::Done { revision } => Self::Done(revision),
            WriteOutcome::Refused { check, current: None } => Self::RefusedAbsent(check),
            WriteOutcome::Refused { check, current: Some(current) } => Self::Refused(check, current),
        }
    }
}

impl Session {
    fn evaluation(&self) -> Evaluation {
        match self.answer {
            Answer::Nothing => WriteOutcome::Nothing.into(),
            Answer::Done(revision) => WriteOutcome::Done { revision }.into(),
            Answer::RefusedAbsent(check) => WriteOutcome::Refused { check, current: None }.into(),
            Answer::Refused(check, seq) => WriteOutcome::Refused { check, current: Some(seq) }.into(),
            Answer::WithSums(ref evaluation) => (**evaluation).clone(),
        }
    }

    fn units(&self) -> usize {
        let sums = if let Answer::WithSums(evaluation) = &self.answer { evaluation.sums.len() } else { 0 };
        1 + sums / SUMS_PER_UNIT
    }
}

/// Returns id and number of the session of a write.
pub(crate) fn session_of(ops: &[Op]) -> Option<(&[u8], u64)> {
    match ops.last()? {
        Op::Session { id, number, .. } => Some((id, *number)),
        _ => None,
    }
}

fn issued(id: &SessionId) -> LogTime {
    let [a, b, c, d, ..] = *id;
    LogTime::from_le_bytes([a, b, c, d])
}

impl Sessions {
    /// Returns a table in which all sessions that were issued until `time` are dead.
    pub fn forgotten_until(time: LogTime) -> Self {
        Self { stored_floor: time, is_used: true, ..Self::default() }
    }

    fn floor(&self, time: LogTime) -> LogTime {
        self.stored_floor.max(time.saturating_sub(IDLE_MAX))
    }

    /// Returns the effect of a write at the log time `time`; `None` if the write is new.
    pub fn find(&self, id: &[u8], number: u64, time: LogTime) -> Option<EntryEffect> {
        let Ok(id) = SessionId::try_from(id) else { return Some(EntryEffect::Dead) };
        let floor = self.floor(time);
        let is_known = |session: &&Session| session.used > floor;
        match self.by_id.get(&id).filter(is_known) {
            Some(last) if number == last.number && !planted_bug::is("repeated write applied again") => {
                Some(EntryEffect::Repeated(last.evaluation()))
            }
            Some(last) if number < last.number => Some(EntryEffect::Overtaken),
            Some(_) => None,
            None if planted_bug::is("expired session opened again") && issued(&id) > 0 => None,
            None => (issued(&id) <= floor || issued(&id) > time.saturating_add(IDLE_MAX))
                .then_some(EntryEffect::Dead),
        }
    }

    /// Records the answer to a write that [`Sessions::find`] has found to be new.
    pub fn record(&mut self, id: &[u8], number: u64, time: LogTime, answer: &Evaluation) {
        let Ok(id) = SessionId::try_from(id) else { return };
        let used = time.max(issued(&id));
        let session = Session { number, used, answer: answer.clone().into() };
        self.units += session.units();
        self.units -= self.by_id.insert(id, session).map_or(0, |replaced| replaced.units());
        (self.is_used, self.is_changed) = (true, true);
        if self.units > UNITS_MAX {
            self.remove_expired(time);
        }
        if self.units > UNITS_MAX {
            self.stored_floor = self.floor_that_keeps(UNITS_KEPT);
            self.remove_expired(time);
        }
    }

    /// Returns the lowest time so that the sessions that were used later have at most `units` units.
    fn floor_that_keeps(&self, units: usize) -> LogTime {
        let mut units_by_time = BTreeMap::<LogTime, usize>::new();
        for session in self.by_id.values() {
            *units_by_time.entry(session.used).or_default() += session.units();
        }
        let mut kept = 0;
        let first_removed = units_by_time.into_iter().rev().find(|(_, more)| {
            kept += more;
            kept > units
        });
        first_removed.map_or(self.stored_floor, |(time, _)| time)
    }

    fn remove_expired(&mut self, time: LogTime) {
        let floor = self.floor(time);
        self.by_id.retain(|_, session| session.used > floor);
        self.units = self.by_id.values().map(Session::units).sum();
    }

    /// Returns the number of sessions in memory.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Makes the next flush store the table, because the ownership that is stored with it has changed.
    pub(crate) fn mark_changed(&mut self) {
        self.is_changed = true;
    }

    /// Returns the encoded table if it has changed since the last call. Also frees the memory of expired sessions.
    pub(crate) fn take_changed(&mut self, time: LogTime) -> Option<Vec<u8>> {
        self.remove_expired(time);
        std::mem::take(&mut self.is_changed).then(|| self.encode(time))
    }

    /// Encodes the sessions that are known at `time`, as `docs/dev/format/manifest.md` describes. The bytes are equal on
    /// all replicas, and empty if there never was a session.
    pub fn encode(&self, time: LogTime) -> Vec<u8> {
        if !self.is_used {
            return Vec::new();
        }
        let floor = self.floor(time);
        let mut out = vec![VERSION];
        out.put_u32_le(self.stored_floor);
        for (id, session) in self.by_id.iter().filter(|(_, session)| session.used > floor) {
            out.put_slice(id);
            out.put_u64_le(session.number);
            out.put_u32_le(session.used);
            put_answer(&mut out, &session.evaluation());
        }
        out
    }

    /// Decodes the result of [`Sessions::encode`].
    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, String> {
        match bytes.try_get_u8() {
            Err(_) => Ok(Self::default()),
            Ok(VERSION) => {
                Self::decode_table(bytes).ok_or_else(|| "the client sessions cannot be decoded".into())
            }
            Ok(other) => Err(format!("the client sessions have format {other}: written by a newer version")),
        }
    }

    fn decode_table(mut bytes: &[u8]) -> Option<Self> {
        let mut sessions = Self::forgotten_until(bytes.try_get_u32_le().ok()?);
        while !bytes.is_empty() && sessions.units <= UNITS_MAX {
            let mut id = SessionId::default();
            bytes.try_copy_to_slice(&mut id).ok()?;
            let (number, used) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u32_le().ok()?);
            let session = Session { number, used, answer: take_answer(&mut bytes)?.into() };
            sessions.units += session.units();
            if sessions.by_id.insert(id, session).is_some() {
                return None;
            }
        }
        (sessions.units <= UNITS_MAX).then_some(sessions)
    }
}

/// Kinds of encoded answers.
mod kind {
    pub const DONE: u8 = 0;
    pub const REFUSED_ABSENT: u8 = 1;
    pub const REFUSED: u8 = 2;
    pub const DONE_WITH_SUMS: u8 = 3;
    pub const NOTHING: u8 = 4;
}

fn put_answer(out: &mut Vec<u8>, Evaluation { outcome, sums }: &Evaluation) {
    match *outcome {
        WriteOutcome::Nothing => out.put_u8(kind::NOTHING),
        WriteOutcome::Done { revision } if sums.is_empty() => {
            out.put_u8(kind::DONE);
            out.put_u64_le(revision);
        }
        WriteOutcome::Done { revision } => {
            out.put_u8(kind::DONE_WITH_SUMS);
            out.put_u64_le(revision);
            out.put_u16_le(sums.len() as u16);
            for sum in sums {
                out.put_i64_le(sum.value);
                out.put_u32_le(sum.expires.stored());
            }
        }
        WriteOutcome::Refused { check, current } => {
            out.put_u8(if current.is_some() { kind::REFUSED } else { kind::REFUSED_ABSENT });
            out.put_u16_le(check as u16);
            current.into_iter().for_each(|current: Seq| out.put_u64_le(current));
        }
    }
}

fn take_answer(bytes: &mut &[u8]) -> Option<Evaluation> {
    let mut sums = Vec::new();
    let outcome = match bytes.try_get_u8().ok()? {
        kind::NOTHING => WriteOutcome::Nothing,
        kind::DONE => WriteOutcome::Done { revision: bytes.try_get_u64_le().ok()? },
        kind::DONE_WITH_SUMS => {
            let revision = bytes.try_get_u64_le().ok()?;
            for _ in 0..bytes.try_get_u16_le().ok()? {
                let (value, expires) = (bytes.try_get_i64_le().ok()?, bytes.try_get_u32_le().ok()?);
                sums.push(Sum { value, expires: Expiry::from_stored(expires) });
            }
            WriteOutcome::Done { revision }
        }
        refused @ (kind::REFUSED | kind::REFUSED_ABSENT) => {
            let check = bytes.try_get_u16_le().ok()?.into();
            let current = (refused == kind::REFUSED).then(|| bytes.try_get_u64_le()).transpose().ok()?;
            WriteOutcome::Refused { check, current }
        }
        _ => return None,
    };
    Some(Evaluation { outcome, sums })
}

impl Evaluation {
    /// Encodes the result, for a replica that cannot evaluate the entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_answer(&mut out, self);
        out
    }

    /// Decodes the result of [`Evaluation::encode`].
    ///
    /// # Errors
    /// [`StoreError::Received`] if these are other bytes.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, StoreError> {
        let decoded = take_answer(&mut bytes).filter(|_| bytes.is_empty());
        decoded.ok_or_else(|| StoreError::Received("the result of an entry cannot be decoded".into()))
    }
}

#[cfg(test)]
#[path = "sessions_tests.rs"]
mod tests;
