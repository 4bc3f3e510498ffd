//! Segments: the Raft log, the write-ahead log and the value store in one set of rolling files.
//!
//! The log entry that sets a key contains its value. The LSM tree (crate `kv-lsm`) keeps a [`Pointer`] to a
//! large value, not a second copy. The log stores `(term, index, operations)`; consensus is not its task.
//!
//! ```text
//! append(entries, callback) -> each entry gets its location, and can be read immediately
//!                           -> the writer stores queued entries as one group, with one write
//!                           -> a sync makes the group durable, perhaps together with the next one
//!                           -> the callbacks of all appends in the group run
//! ```
//!
//! Invariants:
//! - A callback runs only after a sync has made its records durable. Callbacks run in log order. Only
//!   [`Vlog::append_for_write`] acknowledges earlier.
//! - A block with acknowledged records is not overwritten while the manifest names its segment: each group
//!   begins in a new block.
//! - After a failed write or sync, the log writes and acknowledges nothing more ([`VlogError::Poisoned`]).
//! - Every read verifies the header and value checksums, the key and the sequence number.
//!
//! Why an old pointer never leads to a wrong value:
//! 1. A pointer names a segment and an offset in it, not a file. GC copies values to a new file, which records where
//!    each of them was before. Then the manifest names the new file for the old segment, and
//!    `SegmentFiles::locate` finds the new place of the value.
//! 2. Readers that began earlier keep the old file open. The file is deleted or reused only after the manifest no longer
//!    names it, and its last reader has closed it ([`FileRecycler`]).
//! 3. The manifest refuses to drop a segment to which a table points.
//! 4. If all this failed, the checks of each read would return an error instead of another value.
//!
//! The file format is described byte by byte in `docs/dev/format/segment.md`.

mod chunks;
mod compression;
mod entry;
mod error;
pub mod format;
mod gc;
mod index;
mod log;
mod options;
mod parts;
mod read;
mod recover;
mod salvage;
mod scan;
mod tail_hold;
mod value;
mod write;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use chunks::CHUNK_BYTES as VALUE_CHUNK_BYTES;
pub use compression::Compression;
#[doc(hidden)]
pub use entry::{ATTRIBUTES_BYTES_MAX, KEEP_RULES_KEY, KEPT_PREFIX};
pub use entry::{
    Entry, Expect, INLINE_PREFIXES, OWNERSHIP_KEY, Op, OpValue, Payload, Pointer, Position, RangeCheck,
    ValueRecord, Vote, index_of, seq_of, with_seqs,
};
pub use error::VlogError;
pub use format::footer::{RemapCache, RemapEntry, SegmentSummary};
pub use format::header::{GroupHeader, HardState, SegmentHeader, SegmentIdentity};
pub use gc::{UnpublishedSegment, ValueReader, ValueRecordHeader, ValueSegmentWriter, read_moves};
pub use index::Appended;
pub use log::{LogState, LogStats, Vlog};
pub use options::{
    Callback, NextFile, OnFatal, OpenedSegment, SealedSegment, SegmentCatalog, SegmentDescriptor,
    SegmentKind, VlogOptions,
};
pub use parts::{PART_PREFIX, PART_PREFIX_END, PARTS_MAX, PartKey, PartList, PartName, PartSource, UploadId};
#[doc(hidden)]
pub use read::buffer::ReadBuffer;
#[doc(hidden)]
pub use read::chunked::ChunkedRecord;
#[doc(hidden)]
pub use read::held::{FileUsers, HeldFiles};
pub use read::lost::DamagedEntry;
pub use read::recycler::{FileRecycler, RecyclableFile};
pub use read::segment_files::{LocatedValue, SegmentFiles};
pub use recover::{RecoverInput, Recovered, ReplayHandler, recover, scan_newest_change_set};
#[doc(hidden)]
pub use salvage::inspector::{InspectedGroup, SegmentDamage, SegmentInspector};
#[doc(hidden)]
pub use salvage::replay::replay_up_to_damage;
pub use salvage::values::{SalvageError, SalvageReader};
pub use salvage::{SalvageFile, Salvaged, SalvagedValueInfo, SegmentStamp};
pub use scan::verify::{Verified, verify_segment, walk_segment, walk_segment_in_short_reads};
pub use scan::{Record, ScanEnd, ScannedGroup, SegmentScanner};
pub use tail_hold::TailHold;
pub use value::{Codec, Expiry, LogTime, StoredValue, UnknownCodec};
