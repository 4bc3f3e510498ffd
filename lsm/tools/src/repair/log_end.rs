//! Decides whether the newest segment that was found is the last one that was written.
//!
//! A segment does not name its successor. The manifest does, but it may be lost, or have lost its end together with
//! the newest segments. So these facts count, too:
//! - The log continues after a segment only if the segment gets a footer, or if the store is opened again.
//! - Each open copies the manifest to a file with a new number, before it creates a segment.
//! - A clean stop of a node writes `CHANGES`, and the next open deletes it.

use kv_manifest::{ManifestState, SegmentKind, SegmentMeta};

use super::found::{FoundSegment, Inventory};

const MAY_HAVE_SUCCESSOR: &str =
    "the newest segment is complete, and no file shows that the store stopped after it";
const MAY_BE_REOPENED: &str = "the store may have been opened again after the newest segment began";
const NO_SEGMENT: &str = "no segment of the log was found";

/// Returns the reason why segments may be missing after those that were read; `None` if none can be. `next` is the index
/// after the last entry that was read.
pub(super) fn reason_for_doubt(inventory: &Inventory, next: u64) -> Option<&'static str> {
    let is_stopped_here = inventory.stopped_at.is_some_and(|index| index < next);
    let Some(state) = &inventory.state else {
        let Some(newest) = inventory.segments.iter().rfind(|found| found.is_log) else {
            return Some(NO_SEGMENT);
        };
        if newest.file.has_footer() {
            return (!is_stopped_here).then_some(MAY_HAVE_SUCCESSOR);
        }
        let file = newest.file.header().ok().map(|header| header.identity.file);
        let is_of_last_open =
            inventory.manifest_file.zip(file).is_some_and(|(manifest, file)| manifest < file);
        return (!is_of_last_open || inventory.stopped_at.is_some()).then_some(MAY_BE_REOPENED);
    };
    let Some(newest) = log_segments(state).next_back() else { return Some(NO_SEGMENT) };
    if inventory.segments.iter().any(|found| is_unused_successor(found, newest)) {
        return None;
    }
    if inventory.manifest_file.is_some_and(|manifest| manifest >= state.next_file) {
        return Some(MAY_BE_REOPENED);
    }
    let has_ended =
        newest.sealed.is_none() && file_of(inventory, newest).is_some_and(|found| found.file.has_footer());
    (has_ended && !is_stopped_here).then_some(MAY_HAVE_SUCCESSOR)
}

/// Returns true for a segment that follows `newest`, and that a crash has kept out of the manifest. It has no entries:
/// their groups would name a change-set that the manifest lacks.
fn is_unused_successor(found: &FoundSegment, newest: &SegmentMeta) -> bool {
    found.file.header().is_ok_and(|header| {
        // The header of a value segment names no entry.
        header.log_state.last.is_some()
            && (header.identity.epoch, header.identity.segment) > (newest.epoch, newest.segment)
    })
}

/// Returns the last entry that must exist according to the manifest. A segment does not count if a later one can be read:
/// its entries may have been truncated after it was sealed.
pub(super) fn recorded_last_index(inventory: &Inventory) -> Option<u64> {
    for segment in log_segments(inventory.state.as_ref()?).rev() {
        let last = segment.sealed.as_ref().and_then(|sealed| sealed.last_index);
        if last.is_some() || file_of(inventory, segment).is_some() {
            return last;
        }
    }
    None
}

/// Returns true if the file of the open segment is missing. Only this file shows which entries the segment had.
pub(super) fn is_open_segment_missing(inventory: &Inventory) -> bool {
    let newest = inventory.state.as_ref().and_then(|state| log_segments(state).next_back());
    newest.is_some_and(|newest| newest.sealed.is_none() && file_of(inventory, newest).is_none())
}

fn log_segments(state: &ManifestState) -> impl DoubleEndedIterator<Item = &SegmentMeta> {
    state.segments.values().filter(|segment| segment.kind == SegmentKind::Log && !segment.remapped)
}

fn file_of<'a>(inventory: &'a Inventory, segment: &SegmentMeta) -> Option<&'a FoundSegment> {
    let is_it =
        |found: &&FoundSegment| found.known.as_ref().is_some_and(|known| known.segment == segment.segment);
    inventory.segments.iter().find(is_it)
}
