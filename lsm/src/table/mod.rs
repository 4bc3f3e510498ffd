//! Tables: sorted, immutable files of versions.
//!
//! ```text
//! data blocks | filter | references | properties | index | footer
//! data blocks | (filter, index)+ | references | properties | top-level index | footer
//! ```
//! Large tables have the second form: each filter and index covers a part of the data blocks, and is loaded
//! only when a read needs it.
//!
//! `docs/dev/format/sst.md` describes the format byte by byte. Reading order: `format`, `block`, the sections, then
//! [`TableWriter`] and [`TableReader`].

mod block;
mod cache;
mod cursor;
mod damage;
mod filter;
mod format;
#[cfg(fuzzing)]
pub mod fuzzing;
mod index;
mod inspector;
mod properties;
mod reader;
pub(crate) mod salvage;
mod search;
pub(crate) mod skipping;
mod stored_block;
mod verify;
mod writer;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub use cache::{CacheStats, CacheUse, TableCaches};
pub(crate) use cache::{cache_options, data_blocks_read_by_thread};
pub use cursor::{LevelCursor, TableCursor};
pub use damage::GapCursor;
pub(crate) use damage::{can_open_by_data, next_position};
pub(crate) use filter::Filter;
pub use format::{FORMAT_VERSION, INLINE_BYTES_MAX, TableIdentity};
#[doc(hidden)]
pub use inspector::{DamagedTableBytes, TableInspector};
pub use properties::{ExpiryHistogram, Properties, SegmentOffsets};
pub use reader::TableReader;
#[doc(hidden)]
pub use salvage::BlockVersion;
pub(crate) use salvage::read_despite_bad_sectors;
pub use skipping::KeyLoss;
pub use writer::{TableOptions, TableSummary, TableWriter};

pub use crate::cursor::Gap;
pub use crate::error::TableError;
