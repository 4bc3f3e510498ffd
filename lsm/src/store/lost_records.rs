//! Finds the records to which the lost versions of a damaged table point.
//!
//! The list of references of a table has the location of each record, and each record has its key and sequence number.
//! So the values of lost versions need not be fetched from another replica.

use std::collections::{BTreeMap, BTreeSet};

use kv_vfs::{Patience, planted_bug};
use kv_vlog::{Expiry, PartList, Pointer};

use super::StoreInner;
use super::view::Table;
use crate::cold::access::waiting;
use crate::error::StoreError;
use crate::keeping::keys::RecordName;
use crate::keeping::plan::possible_keys;
use crate::key::{InternalValue, Seq, pointer, value_pointer};
use crate::parts::{PartPointers, shared_key};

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

/// Value of a version that an entry takes over, or whose parts it takes.
pub(crate) struct TakenValue<'a> {
    /// Name of its record.
    pub name: RecordName,
    /// Id of the version.
    pub id: u64,
    pub list: Option<&'a PartList>,
}

impl TakenValue<'_> {
    /// Finds the value and its parts, although a table may be damaged at its key. A lost pointer gets this length and expiry.
    ///
    /// GC keeps the value: a damaged table keeps its references until it is repaired, and a repair flushes first.
    pub(crate) fn find(
        &self,
        shared: &StoreInner,
        value_bytes: u64,
        expires: Expiry,
    ) -> Result<Option<(InternalValue, Option<PartPointers>)>, StoreError> {
        let Self { name, id, list } = self;
        let (object, put) = name;
        let view = shared.tree.view();
        let mut unreadable = Vec::new();
        for key in possible_keys(object, *id) {
            match view.find(&key, Seq::MAX) {
                Ok(Some(row)) if row.has_value_of(*put) => return Ok(Some((row.value, row.extras.parts))),
                Ok(_) => {}
                Err(error) if error.is_damage() => unreadable.push(key),
                Err(error) => return Err(error),
            }
        }
        let wanted = list.iter().copied().flat_map(records_of).chain([name.clone()]).collect();
        // Newer tables come first, so no compaction drops the owner that is found.
        for table in view.tables.iter() {
            for key in unreadable
                .iter()
                .filter(|key| *table.meta.smallest <= ***key && ***key <= *table.meta.largest)
            {
                let found = match table.reader.find_version(key, Seq::MAX) {
                    Ok(Some(row)) if row.has_value_of(*put) => {
                        return Ok(Some((row.value, row.extras.parts)));
                    }
                    Ok(_) => continue,
                    Err(error) if error.is_damage() => find_lost_records(shared, table, &wanted)?,
                    Err(error) => return Err(error.into()),
                };
                if let Some(at) = found.get(name).filter(|_| found.len() == wanted.len()) {
                    let pointers =
                        |list| records_of(list).filter_map(|part| found.get(&part).copied()).collect();
                    let parts = list.and_then(|list| PartPointers::new(list.clone(), pointers(list)));
                    return Ok(Some((
                        InternalValue::Pointer(value_pointer(*at, value_bytes), expires),
                        parts,
                    )));
                }
            }
        }
        Ok(None)
    }
}
