//! Reads a complete segment behind a damaged group, if the rest shows that recovery needs nothing of that group.
//!
//! | the damage may hide | it does not matter if |
//! |---|---|
//! | entries, truncations | the next entry, the next truncation, or the end of the segment leaves only flushed entries |
//! | a vote | a vote follows, in this segment or in the header of the next one; or the store has no votes |
//!
//! The manifest has the indexes and terms of the entries. A clean stop repeats the vote in the last group.

use super::{HEADER_AT, Recovery, ReplayHandler};
use crate::error::VlogError;
use crate::options::SegmentDescriptor;
use crate::scan::{Record, ScanEnd, SegmentScanner};

impl<R: ReplayHandler> Recovery<'_, R> {
    /// Reads the rest of a segment whose next group is damaged. Entries below `flushed_next` are in tables. Returns the end
    /// of the segment; `None` if the damage may hide something that counts.
    pub(super) fn read_behind_damage(
        &mut self,
        scanner: &mut SegmentScanner,
        segment: &SegmentDescriptor,
        flushed_next: u64,
    ) -> Result<Option<u64>, R::Error> {
        // Without a footer, later reads would not find the entries behind the damage.
        let Some(summary) = segment.sealed.as_ref().filter(|summary| !summary.cut) else { return Ok(None) };
        let number = segment.identity.segment;
        // The summary replaces the entries that were read before the damage.
        if let Some(first) = self.index.summary(number).first_index {
            self.index.truncate(first);
        }
        let mut are_entries_known = false;
        let mut is_vote_known = false;
        let mut committed_next = 0;
        let end = loop {
            let found = match scanner.next_group()? {
                Ok(found) => found,
                Err(ScanEnd::Complete { offset }) => break offset,
                Err(ScanEnd::Broken { .. }) => {
                    are_entries_known = false;
                    is_vote_known = false;
                    scanner.skip_damage()?;
                    continue;
                }
            };
            for ((_, _, record), checksum) in found.records.into_iter().zip(scanner.checksums()) {
                match record {
                    Record::Entry(entry, op_offsets) => {
                        are_entries_known |= entry.at.index <= flushed_next;
                        if !are_entries_known {
                            return Ok(None);
                        }
                        let entry = self.with_pointers(number, entry, &op_offsets);
                        self.replay.entry_with_checksum(entry, *checksum)?;
                    }
                    Record::Truncate(next) => {
                        are_entries_known |= next <= flushed_next;
                        self.index.truncate(next);
                        self.replay.truncate(next)?;
                    }
                    Record::Vote(vote) => {
                        self.end.vote = Some(vote);
                        is_vote_known = true;
                    }
                    Record::Footer | Record::Values(_) => return Ok(None),
                }
            }
            self.end.change_set = self.end.change_set.max(found.header.change_set);
            committed_next = committed_next.max(found.header.committed_next);
            // Until then, the handler may have entries that the damaged group has replaced.
            if are_entries_known {
                self.advance_committed(committed_next)?;
            }
        };
        self.check_no_gap(&segment.path, HEADER_AT, summary.first_index.unwrap_or_default())?;
        self.index.load(number, summary);
        let next = self.index.next_index().max(flushed_next);
        let needs_vote = number == self.newest && (self.replay.has_votes() || self.end.vote.is_some());
        if end < summary.end || !are_entries_known && next > flushed_next || needs_vote && !is_vote_known {
            return Ok(None);
        }
        if committed_next > next {
            let why = format!(
                "entries below {committed_next} are said to be committed, but the log ends at {next}"
            );
            return Err(VlogError::corruption(&segment.path, end, why).into());
        }
        self.replay.truncate(next)?;
        self.advance_committed(committed_next)?;
        Ok(Some(end))
    }
}
