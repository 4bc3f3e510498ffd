//! Finds the records to which the lost versions of a damaged table point.
//!
//! The list of references of a table has the location of each record, and each record has its key and sequence number.
//! So the values of lost versions need not be fetched from another replica.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_vfs::{Patience, planted_bug};
use kv_vlog::{PartList, Pointer};

use super::StoreInner;
use super::view::Table;
use crate::cold::access::waiting;
use crate::error::StoreError;
use crate::key::{Seq, pointer};
use crate::parts::shared_key;

/// Key and sequence number in a value record.
pub(crate) type RecordName = (Bytes, Seq);

/// Returns the names of the records that have the parts of a value, in order.
pub(crate) fn records_of(list: &PartList) -> impl Iterator<Item = RecordName> {
    list.keys().map(|(key, name)| (shared_key(&key), name.seq))
}

/// Returns the locations of those `wanted` records to which lost versions of the table point. Reads the table, and the header of
/// each such record; for cold files, it waits for the object store.
///
/// # Errors
/// A failed read. A damaged header is no error: its record is not found.
pub(crate) fn find_lost_records(
    shared: &StoreInner,
    table: &Table,
    wanted: &BTreeSet<RecordName>,
) -> Result<BTreeMap<RecordName, Pointer>, StoreError> {
    let mut found = BTreeMap::new();
    if wanted.is_empty() {
        return Ok(found);
    }
    // The view keeps the files that GC replaces meanwhile.
    let _view = shared.tree.view();
    let mut search = || {
        for lost in table.reader.missing_refs()? {
            let at = pointer(&lost);
            let header = match shared.log.record_header(at) {
                Err(error) if error.is_lost() => continue,
                header => header?,
            };
            let name = (header.key, header.seq);
            // The key in the header is a slice of a read buffer.
            if let Some(name) = wanted.get(&name) {
                found.insert(name.clone(), Pointer { length: header.length, ..at });
            }
            if found.len() == wanted.len() {
                break;
            }
        }
        Ok::<_, StoreError>(())
    };
    if planted_bug::is("healing does not read cold files") {
        _ = search();
    } else {
        waiting(Patience::Background, search)?;
    }
    Ok(found)
}
