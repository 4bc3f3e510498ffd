//! Verifies whole segments, for offline tools and for a running store.

use std::path::Path;

use bytes::Bytes;
use kv_vfs::{Vfs, planted_bug};

use crate::entry::{Op, Position};
use crate::error::VlogError;
use crate::format::footer::{self, FooterHead, SegmentSummary};
use crate::format::header::SegmentIdentity;
use crate::format::{SEGMENT_HEADER_BYTES, record};
use crate::options::{SegmentDescriptor, SegmentKind};
use crate::scan::{Record, ScanEnd, ScannedGroup, SegmentScanner};

/// Length of the reads of [`walk_segment_in_short_reads`].
const SHORT_READ_BYTES: usize = 256 << 10;

/// Result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Number of groups.
    pub groups: u64,
    /// Number of records, plus the number of operations and values in them.
    pub records: u64,
    /// Bytes that were read: header, groups and footer.
    pub bytes: u64,
    /// Offset of the end of the last valid group.
    pub end: u64,
    /// Reason why the bytes after `end` are no valid group, if they are a torn write.
    pub torn: Option<String>,
}

/// Reads and verifies every record of a segment up to `end`, or up to its torn tail if `end` is `None`.
pub fn verify_segment(
    vfs: &dyn Vfs,
    path: &Path,
    identity: &SegmentIdentity,
    end: Option<u64>,
) -> Result<Verified, VlogError> {
    let mut scanner = SegmentScanner::open(vfs, path, end)?;
    scanner.check_identity(identity)?;
    verify_groups(&mut scanner, path, end, &mut |_| {})
}

/// Reads and verifies a segment as the manifest describes it, and passes each group to `each`. A complete
/// segment is read up to its end, and its footer is compared with the groups. An open segment is read up to
/// its torn tail.
///
/// If the file was deleted or renamed meanwhile, it may have been recycled. This is reported as a missing
/// file, not as damage.
pub fn walk_segment(
    vfs: &dyn Vfs,
    segment: &SegmentDescriptor,
    each: &mut dyn FnMut(&ScannedGroup),
) -> Result<Verified, VlogError> {
    walk(vfs, segment, usize::MAX, each)
}

/// Does the same as [`walk_segment`] in reads of 256 KiB. That is slower, but delays writes to the disk less.
pub fn walk_segment_in_short_reads(
    vfs: &dyn Vfs,
    segment: &SegmentDescriptor,
    each: &mut dyn FnMut(&ScannedGroup),
) -> Result<Verified, VlogError> {
    walk(vfs, segment, SHORT_READ_BYTES, each)
}

fn walk(
    vfs: &dyn Vfs,
    segment: &SegmentDescriptor,
    read_bytes_max: usize,
    each: &mut dyn FnMut(&ScannedGroup),
) -> Result<Verified, VlogError> {
    match walk_named(vfs, segment, read_bytes_max, each) {
        Err(VlogError::Corruption { .. }) if !vfs.exists(&segment.path)? => {
            let why = format!("{}: became obsolete while it was read", segment.path.display());
            Err(std::io::Error::new(std::io::ErrorKind::NotFound, why).into())
        }
        walked => walked,
    }
}

/// Does the same as [`walk_segment`], but does not check whether the file still has its name.
fn walk_named(
    vfs: &dyn Vfs,
    segment: &SegmentDescriptor,
    read_bytes_max: usize,
    each: &mut dyn FnMut(&ScannedGroup),
) -> Result<Verified, VlogError> {
    let end = segment.sealed.as_ref().map(|summary| summary.end);
    let mut scanner = SegmentScanner::open(vfs, &segment.path, end)?;
    scanner.read_bytes_max = read_bytes_max;
    scanner.check_identity(&segment.identity)?;
    if segment.kind == SegmentKind::Values {
        return walk_values(&mut scanner, segment, each);
    }
    let mut footer_check = FooterCheck::default();
    let mut verified = verify_groups(&mut scanner, &segment.path, end, &mut |found| {
        found.records.iter().for_each(|(offset, _, record)| footer_check.add(*offset, record));
        each(found);
    })?;
    // A cut segment has no footer: recovery ended it after an unclean stop.
    if let Some(summary) = segment.sealed.as_ref().filter(|summary| !summary.cut) {
        let at = verified.end;
        verified.bytes += verify_footer(&mut scanner, &footer_check, summary)?
            .map_err(|why| VlogError::corruption(&segment.path, at, format!("footer: {why}")))?;
    }
    Ok(verified)
}

/// Verifies a value segment. The manifest has the number and the total length of its values. The segment has
/// a footer only if value GC has written it.
fn walk_values(
    scanner: &mut SegmentScanner,
    segment: &SegmentDescriptor,
    each: &mut dyn FnMut(&ScannedGroup),
) -> Result<Verified, VlogError> {
    let summary = segment.sealed.clone().unwrap_or_default();
    let (mut values, mut value_bytes, mut first_log_record) = (0, 0, None);
    let mut verified = verify_groups(scanner, &segment.path, Some(summary.end), &mut |found| {
        for (offset, _, record) in &found.records {
            match record {
                Record::Values(records) => {
                    values += records.len() as u64;
                    value_bytes += records.iter().map(|record| u64::from(record.length)).sum::<u64>();
                }
                _ => first_log_record = first_log_record.or(Some(*offset)),
            }
        }
        each(found);
    })?;
    let bad = |at, why: &str| Err(VlogError::corruption(&segment.path, at, why));
    if let Some(offset) = first_log_record {
        return bad(u64::from(offset), "a record of the log in a segment of values");
    }
    if (values, value_bytes) != (summary.values, summary.value_bytes) {
        return bad(summary.end, "it does not hold the values that the manifest says");
    }
    verified.bytes += verify_remap(scanner)?
        .map_err(|why| VlogError::corruption(&segment.path, summary.end, format!("footer: {why}")))?;
    Ok(verified)
}

fn verify_groups(
    scanner: &mut SegmentScanner,
    path: &Path,
    end: Option<u64>,
    each: &mut dyn FnMut(&ScannedGroup),
) -> Result<Verified, VlogError> {
    let mut verified = Verified { bytes: u64::from(SEGMENT_HEADER_BYTES), ..Default::default() };
    loop {
        match scanner.next_group()? {
            Ok(found) => {
                verified.add(&found);
                each(&found);
            }
            Err(ScanEnd::Complete { offset }) => {
                verified.end = offset;
                if end.is_some_and(|end| offset < end) {
                    let why = "the file is shorter than the manifest says";
                    return Err(VlogError::corruption(path, offset, why));
                }
                return Ok(verified);
            }
            Err(ScanEnd::Broken { offset, why, is_stale }) => {
                let Some(why) = refuse_damage(scanner, path, offset, why, end)? else { continue };
                verified.end = offset;
                verified.torn = (!is_stale).then_some(why);
                return Ok(verified);
            }
        }
    }
}

impl Verified {
    fn add(&mut self, found: &ScannedGroup) {
        self.groups += 1;
        self.bytes += u64::from(found.header.length);
        self.records += found.records.len() as u64;
        for (_, _, record) in &found.records {
            self.records += match record {
                Record::Entry(_, ops) => ops.len() as u64,
                Record::Values(values) => values.len() as u64,
                Record::Vote(_) | Record::Truncate(_) | Record::Footer => 0,
            };
        }
    }
}

/// Returns an error if an invalid group is damage, and `why` if it is a torn tail. The group is damaged if
/// `end` or a later group proves that it was durable. `None` if the group is valid after all, so that the scan
/// continues.
pub(crate) fn refuse_damage(
    scanner: &mut SegmentScanner,
    path: &Path,
    offset: u64,
    why: String,
    end: Option<u64>,
) -> Result<Option<String>, VlogError> {
    let named = scanner.durable_end_named_after(offset)?.filter(|durable| *durable > offset);
    if let Some(durable) = named.or(end).filter(|_| !planted_bug::is("log cut at any bad checksum")) {
        if scanner.is_valid_now()? {
            return Ok(None);
        }
        let why = format!("{why}; it was durable up to {durable}, so this is damage and no torn tail");
        return Err(VlogError::corruption(path, offset, why));
    }
    Ok(Some(why))
}

/// Contents of the groups of a segment, collected during a scan and then compared with the footer. Needs 16
/// bytes for each entry of the segment.
#[derive(Debug, Default)]
pub(crate) struct FooterCheck {
    first_index: u64,
    /// Offset and term of each entry.
    entries: Vec<(u32, u64)>,
    values: u64,
    value_bytes: u64,
}

impl FooterCheck {
    /// Adds the next record of the scan.
    pub(crate) fn add(&mut self, offset: u32, record: &Record) {
        match record {
            Record::Entry(entry, _) => {
                self.truncate(entry.at.index);
                if entry.at.index > self.first_index.saturating_add(self.entries.len() as u64) {
                    // While the segment was written, a snapshot that ends beyond the log was installed. The
                    // entries before this gap are never looked up, and the footer leaves them out.
                    self.entries.clear();
                }
                if self.entries.is_empty() {
                    self.first_index = entry.at.index;
                }
                self.entries.push((offset, entry.at.term));
                for op in entry.payload.ops().iter().filter(|op| matches!(op, Op::Put { .. })) {
                    self.values += 1;
                    self.value_bytes += record::op_bytes(op);
                }
            }
            Record::Truncate(next) => self.truncate(*next),
            Record::Vote(_) | Record::Footer | Record::Values(_) => {}
        }
    }

    fn truncate(&mut self, next: u64) {
        let kept = next.saturating_sub(self.first_index);
        self.entries.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
    }

    /// Compares the footer with the scanned records, and with the summary in the manifest.
    ///
    /// The footer may lack the last entries of the segment: a truncation may have made them void before the
    /// footer was written. The record of this truncation is in the next segment.
    pub(crate) fn check(&self, body: &[u8], recorded: &SegmentSummary) -> Result<(), String> {
        let head = FooterHead::decode(body)?;
        let differs = |what: &str| Err(format!("{what} differ from what the segment holds"));
        let Some(entries) = self.entries.get(..head.entries as usize) else { return differs("entries") };
        if !entries.is_empty() && head.first_index != self.first_index {
            return differs("indexes");
        }
        if head.terms != term_starts(self.first_index, entries) {
            return differs("terms");
        }
        if (head.values, head.value_bytes) != (self.values, self.value_bytes) {
            return differs("counts of values");
        }
        if !head.offsets(body)?.into_iter().eq(entries.iter().map(|(offset, _)| *offset)) {
            return differs("offsets of entries");
        }
        if head.summary(recorded.end) != *recorded {
            return Err("it differs from what the manifest says of the segment".into());
        }
        Ok(())
    }
}

fn term_starts(first_index: u64, entries: &[(u32, u64)]) -> Vec<Position> {
    let mut starts: Vec<Position> = Vec::new();
    for (index, (_, term)) in (first_index..).zip(entries) {
        if starts.last().is_none_or(|last| last.term != *term) {
            starts.push(Position { term: *term, index });
        }
    }
    starts
}

/// Compares the footer, whose group begins where the scan has ended, with the scanned records. Returns the
/// length of the group.
fn verify_footer(
    scanner: &mut SegmentScanner,
    footer_check: &FooterCheck,
    summary: &SegmentSummary,
) -> Result<Result<u64, String>, VlogError> {
    let footer = scanner.footer()?;
    Ok(footer.and_then(|(body, length)| footer_check.check(&body, summary).map(|()| length)))
}

/// Verifies the remap after the values, if there is one. Returns the length of its group, or 0.
fn verify_remap(scanner: &mut SegmentScanner) -> Result<Result<u64, String>, VlogError> {
    if scanner.is_at_end_of_file()? {
        return Ok(Ok(0));
    }
    let checked = |(body, length): (Bytes, u64)| match footer::decode_remap(&body) {
        Ok(_) => Ok(length),
        Err(why) => Err(why.to_string()),
    };
    Ok(scanner.footer()?.and_then(checked))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Entry, Payload};
    use crate::format::footer::encode_footer;

    /// Returns a check that has seen entries with these terms and indexes. Their records begin at offset
    /// 4096, and follow each other after 77 bytes.
    fn scanned(entries: impl IntoIterator<Item = (u64, u64)>) -> FooterCheck {
        let mut check = FooterCheck::default();
        for (n, (term, index)) in (0u32..).zip(entries) {
            let entry = Entry { at: Position { term, index }, time: 0, payload: Payload::Blank };
            check.add(4096 + n * 77, &Record::Entry(entry, Vec::new()));
        }
        check
    }

    #[test]
    fn a_footer_is_compared_with_the_scanned_records() {
        // Entries 100 to 2599, of term 1 and from entry 2100 on of term 2.
        let entries = || (0..2500u64).map(|n| (1 + n / 2000, 100 + n));
        let mut seen = scanned(entries());
        // This truncation removes no entry.
        seen.add(0, &Record::Truncate(2600));
        let offsets: Vec<u32> = (0..2500).map(|n| n * 77 + 4096).collect();
        let terms = vec![Position { term: 1, index: 100 }, Position { term: 2, index: 2100 }];
        let (first_index, last_index) = (Some(100), Some(2599));
        // The footer does not contain `end`, so any number does.
        let whole = SegmentSummary { end: 9, first_index, last_index, terms, ..Default::default() };
        assert_eq!(seen.check(&encode_footer(&whole, &offsets), &whole), Ok(()));

        let refused = |seen: &FooterCheck, summary: &SegmentSummary, offsets: &[u32], what: &str| {
            let why = seen.check(&encode_footer(summary, offsets), &whole).unwrap_err();
            assert!(why.contains(what), "{why}");
        };
        let mut wrong_offsets = offsets.clone();
        wrong_offsets[1500] += 1;
        refused(&seen, &whole, &wrong_offsets, "offsets");
        refused(&seen, &SegmentSummary { terms: vec![], ..whole.clone() }, &offsets, "terms");
        refused(&seen, &SegmentSummary { values: 1, ..whole.clone() }, &offsets, "values");
        refused(&seen, &SegmentSummary { first_index: Some(99), ..whole.clone() }, &offsets, "indexes");
        // A footer may leave out the last entries, but then the summary in the manifest leaves them out, too.
        refused(&seen, &whole, &offsets[..2400], "manifest");
        seen.add(0, &Record::Truncate(200));
        refused(&seen, &whole, &offsets, "entries");
        let mut longer = encode_footer(&whole, &offsets);
        longer.push(0);
        assert!(scanned(entries()).check(&longer, &whole).is_err());
    }

    #[test]
    fn entries_with_the_same_index_count_once() {
        // The last entry has the lowest index, so it makes all others void.
        let seen = scanned([(1, 5), (1, 6), (1, 7), (2, 6), (2, 7), (3, 4)]);
        assert_eq!((seen.first_index, &seen.entries[..]), (4, &[(4096 + 5 * 77, 3)][..]));
        let empty = SegmentSummary::default();
        assert_eq!(FooterCheck::default().check(&encode_footer(&empty, &[]), &empty), Ok(()));
    }
}
