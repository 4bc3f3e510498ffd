//! Replays a damaged log for tools that only read, as far as the result is certain.
//!
//! Damage does not end the replay if it concerns only values, or entries that are in tables, or no entry at all. The
//! next entry or segment header shows that: by Raft's rules, an entry determines all before it.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use bytes::Bytes;
use kv_vfs::Vfs;

use super::inspector::SegmentInspector;
use crate::entry::{Entry, Op, OpValue, Payload, Position};
use crate::error::{VlogError, file_name};
use crate::format::record::separate_value;
use crate::options::{SegmentDescriptor, SegmentKind};
use crate::recover::{RecoverInput, ReplayHandler};
use crate::scan::Record;

/// Passes the entries from index `needed_from` on to `replay`, up to the first lost one. A damaged value becomes a
/// pointer, whose reads fail.
///
/// Returns the index below which entries are committed, and the damage that has ended the replay early.
///
/// # Errors
/// Those of `replay`; a failed read.
pub fn replay_up_to_damage<R: ReplayHandler>(
    vfs: &dyn Vfs,
    input: &RecoverInput,
    needed_from: u64,
    replay: &mut R,
) -> Result<(u64, Option<String>), R::Error> {
    let mut log = DamagedLog {
        replay,
        needed_from,
        separate_bytes_min: input.separate_bytes_min,
        last: None,
        committed_next: 0,
        doubt: None,
        damaged_keys: BTreeSet::new(),
    };
    let is_replayed = |segment: &&SegmentDescriptor| {
        segment.kind == SegmentKind::Log
            && (segment.sealed.is_none() || segment.identity.segment >= input.replay_from)
    };
    for segment in input.segments.iter().filter(is_replayed) {
        if !log.read(vfs, segment)? {
            break;
        }
        let last = segment.sealed.as_ref().and_then(|summary| {
            Some(Position { term: summary.terms.last()?.term, index: summary.last_index? })
        });
        if log.doubt.is_some() && last.is_some() {
            log.ends_with(last)?;
        }
    }
    Ok((log.committed_next, log.doubt))
}

struct DamagedLog<'a, R> {
    replay: &'a mut R,
    needed_from: u64,
    separate_bytes_min: u64,
    /// The last entry so far.
    last: Option<Position>,
    committed_next: u64,
    /// Damage that may have destroyed entries after `last`, or their truncation.
    doubt: Option<String>,
    /// Keys with a damaged value. An addition to one of them has an unknown result.
    damaged_keys: BTreeSet<Bytes>,
}

impl<R: ReplayHandler> DamagedLog<'_, R> {
    /// Returns false if the replay cannot go on.
    fn read(&mut self, vfs: &dyn Vfs, segment: &SegmentDescriptor) -> Result<bool, R::Error> {
        let file = file_name(&segment.path);
        let mut inspector = match SegmentInspector::open(vfs, &segment.path, Some(segment)) {
            Err(VlogError::Io(error)) if error.kind() == ErrorKind::NotFound => {
                self.doubt.get_or_insert(format!("{file} is missing"));
                return Ok(true);
            }
            opened => opened?,
        };
        inspector.wants_whole_entries = true;
        if let Some(header) = inspector.header().copied() {
            if header.identity != segment.identity {
                self.doubt.get_or_insert(format!("{file} holds another segment"));
                return Ok(true);
            }
            if !self.ends_with(header.log_state.last)? {
                return Ok(self.stop(format!("entries before {file} are missing")));
            }
            self.commit(header.log_state.committed_next)?;
        }
        while let Some(group) = inspector.next_group()? {
            let loss = group.damage.first().filter(|_| group.lacks_records);
            let loss = loss.map(|damage| format!("{file}, offset {}: {}", damage.offset, damage.why));
            for (_, _, record) in group.records {
                self.doubt = self.doubt.take().or_else(|| loss.clone());
                let goes_on = match record {
                    Record::Entry(entry, offsets) => self.add(segment.identity.segment, entry, &offsets)?,
                    Record::Truncate(next) => self.truncate(next).map(|()| true)?,
                    Record::Vote(_) | Record::Footer | Record::Values(_) => true,
                };
                if !goes_on {
                    return Ok(false);
                }
            }
            self.doubt = self.doubt.take().or(loss);
            self.commit(group.header.map_or(0, |header| header.committed_next))?;
        }
        Ok(true)
    }

    fn stop(&mut self, why: String) -> bool {
        self.doubt.get_or_insert(why);
        false
    }

    /// Returns true if no needed entry is missing before the index `next`, whose predecessor may have this term.
    fn follows(&self, next: u64, term: u64) -> bool {
        let Some(last) = self.last else {
            return next <= self.needed_from || (self.needed_from == 0 && self.doubt.is_none());
        };
        next <= self.needed_from
            || (self.doubt.is_none() && next <= last.index + 1)
            || (last.term, last.index + 1) == (term, next)
    }

    /// Notes that the log ends with this entry here. Returns false if needed entries are missing.
    fn ends_with(&mut self, last: Option<Position>) -> Result<bool, R::Error> {
        let next = last.map_or(0, |last| last.index.saturating_add(1));
        if !self.follows(next, last.map_or(0, |last| last.term)) {
            return Ok(false);
        }
        self.replay.truncate(next)?;
        self.last = last;
        self.doubt = None;
        Ok(true)
    }

    fn truncate(&mut self, next: u64) -> Result<(), R::Error> {
        if self.last.is_some_and(|last| last.index >= next) {
            // The term of the new last entry is unknown, so it must match none.
            self.last = next.checked_sub(1).map(|index| Position { term: u64::MAX, index });
        }
        self.replay.truncate(next)
    }

    /// Returns false if the entry cannot be applied.
    fn add(&mut self, segment: u64, mut entry: Entry, offsets: &[u32]) -> Result<bool, R::Error> {
        let at = entry.at;
        if !self.follows(at.index, at.term) {
            return Ok(self.stop(format!("entries before {} are missing", at.index)));
        }
        self.last = Some(at);
        self.doubt = None;
        if at.index < self.needed_from {
            return self.replay.truncate(at.index).map(|()| true);
        }
        if let Payload::Ops(ops) = &mut entry.payload {
            for (op, offset) in ops.iter_mut().zip(offsets) {
                match &*op {
                    Op::Add { key, .. } if self.damaged_keys.contains(key) => {
                        return Ok(self.stop(format!("entry {} adds to a damaged value", at.index)));
                    }
                    Op::Put { key, value: OpValue::At { .. } } => {
                        self.damaged_keys.insert(key.clone());
                    }
                    _ => *op = separate_value(op, segment, *offset, self.separate_bytes_min),
                }
            }
        }
        self.replay.entry(entry).map(|()| true)
    }

    fn commit(&mut self, next: u64) -> Result<(), R::Error> {
        if self.doubt.is_none() && next > self.committed_next {
            self.committed_next = next;
            self.replay.committed(next)?;
        }
        Ok(())
    }
}
