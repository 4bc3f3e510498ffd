//! The system records of a store. A [`RecordKind`](kv_api::system_keys::RecordKind) says which groups have its records, and
//! whether they survive a restore. Its owner encodes and decodes them.
//!
//! ```text
//! read              `Catalog`
//! write             `service::records::lead`, then `service::records::commit` of a `RecordChange`
//! keep in memory    `service::records::RecordCache`
//! copy to groups    `ranges::records`, which `commit` calls
//! ```

mod change;
mod read;

pub(crate) use self::change::{RecordChange, put};
pub(crate) use self::read::{Catalog, StoredRecord, StoredRecords};
