//! Tells the groups of a segment from bytes that only look like them: the old content of a recycled file, or a value.

use std::collections::BTreeMap;

use kv_vfs::BLOCK;

use crate::format::SEGMENT_HEADER_BYTES;
use crate::format::header::{GroupHeader, SegmentHeader, SegmentIdentity};

/// The part of a segment's identity that each of its groups repeats. If the segment header is damaged,
/// nothing more is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentStamp {
    /// Number of the segment.
    pub segment: u64,
    /// Generation of the file.
    pub generation: u32,
    /// Epoch of the writer; each open of the directory has its own.
    pub epoch: u64,
}

/// All that the groups of one segment have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupOrigin {
    pub stamp: SegmentStamp,
    /// `None` in segments of the oldest version, whose groups name no owner.
    owner: Option<u64>,
}

impl GroupOrigin {
    pub(super) fn of_header(header: &SegmentHeader) -> Self {
        Self::of_identity(&header.identity, header.names_owner)
    }

    pub(super) fn of_identity(identity: &SegmentIdentity, names_owner: bool) -> Self {
        let SegmentIdentity { segment, generation, epoch, incarnation, .. } = *identity;
        Self { stamp: SegmentStamp { segment, generation, epoch }, owner: names_owner.then_some(incarnation) }
    }

    pub(super) fn of_group(group: &GroupHeader) -> Self {
        let GroupHeader { segment, generation, epoch, owner, .. } = *group;
        Self { stamp: SegmentStamp { segment, generation, epoch }, owner: Some(owner) }
    }

    /// Returns true if a group belongs to this segment.
    pub(super) fn has(&self, group: &GroupHeader) -> bool {
        self.stamp == Self::of_group(group).stamp && self.owner.is_none_or(|owner| owner == group.owner)
    }
}

/// Returns the first valid group header of a file. `header_at` returns the one at an offset.
///
/// If the header in the second block is damaged, a value in its group may look like a group. Clients do not know the owner, so
/// the last group of the file decides which one is real.
pub(super) fn first_group<E>(
    file_bytes: u64,
    header_at: &mut dyn FnMut(u64) -> Result<Option<GroupHeader>, E>,
) -> Result<Option<GroupHeader>, E> {
    let mut at = u64::from(SEGMENT_HEADER_BYTES);
    if let Some(first) = header_at(at)? {
        return Ok(Some(first));
    }
    let mut first_by_owner = BTreeMap::new();
    let mut found = None;
    while at < file_bytes {
        let group = header_at(at)?;
        found = group.map(|group| *first_by_owner.entry(group.owner).or_insert(group)).or(found);
        at += group.map_or(BLOCK as u64, |group| group.length.into());
    }
    Ok(found)
}
