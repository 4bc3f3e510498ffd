//! Finds the parts of a join whose pointers are lost with a damaged table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{Entry, Expiry, PartList, PartSource, Pointer};

use crate::error::StoreError;
use crate::extras::StoredVersion;
use crate::keeping::keys::RecordName;
use crate::key::{InternalValue, Seq, pointer};
use crate::parts::PartPointers;
use crate::store::StoreInner;
use crate::store::apply::join::{JoinedParts, NamedVersions, joins};
use crate::store::lost_records::{TakenValue, find_lost_records, records_of};
use crate::store::view::{Table, TreeView};

/// Finds the parts of an entry's joins, although damaged tables may have lost their pointers. Another replica has applied
/// the entry, so the parts exist. May wait for the object store.
///
/// GC keeps these parts: a damaged table keeps its references until it is repaired, and a repair flushes first.
pub(crate) fn find_despite_damage(shared: &StoreInner, entry: &Entry) -> Result<JoinedParts, StoreError> {
    let view = shared.tree.view();
    let named = NamedVersions::new(entry.payload.ops());
    let mut search = PartSearch { view: &view, found: BTreeMap::new(), damaged: BTreeMap::new() };
    let mut wanted = BTreeSet::new();
    for (seq, key, list) in joins(entry) {
        if let (PartSource::Version(put), Some(id)) = (list.source, named.of(seq)) {
            let source = TakenValue { name: (key.clone(), put), id, list: Some(list) };
            let parts = source.find(shared, list.value_bytes(), Expiry::NEVER)?.and_then(|(_, parts)| parts);
            search.add(parts);
        } else {
            search.in_readable_versions(key, list)?;
            wanted.extend(records_of(list).filter(|name| !search.found.contains_key(name)));
        }
    }
    // For all joins together, because it reads each damaged table as a whole.
    search.in_lost_versions(shared, wanted)?;
    let parts_of = |(seq, _, list): (Seq, &Bytes, &PartList)| {
        let pointers = records_of(list).filter_map(|name| search.found.get(&name).copied()).collect();
        let lost = "a write joins parts whose locations are lost with a table";
        let parts =
            PartPointers::new(list.clone(), pointers).ok_or_else(|| StoreError::Damaged(lost.into()))?;
        Ok((seq, parts))
    };
    joins(entry).map(parts_of).collect()
}

/// Search for the parts of the joins of one entry.
struct PartSearch<'a> {
    view: &'a TreeView,
    found: BTreeMap<RecordName, Pointer>,
    /// Tables in which a lookup has met damage, by number.
    damaged: BTreeMap<u64, &'a Arc<Table>>,
}

impl PartSearch<'_> {
    fn add(&mut self, parts: Option<PartPointers>) {
        if let Some(parts) = parts {
            self.found.extend(records_of(parts.list()).zip(parts.iter().map(|part| pointer(&part.pointer))));
        }
    }

    fn in_readable_versions(&mut self, key: &[u8], list: &PartList) -> Result<(), StoreError> {
        if let PartSource::Version(seq) = list.source {
            let parts = self.version(key, seq)?.and_then(|version| version.extras.parts);
            self.add(parts);
            return Ok(());
        }
        for (key, seq) in records_of(list) {
            if let Some(StoredVersion { value: InternalValue::Pointer(at, _), .. }) =
                self.version(&key, seq)?
            {
                self.found.insert((key, seq), pointer(&at));
            }
        }
        Ok(())
    }

    fn in_lost_versions(
        &mut self,
        shared: &StoreInner,
        mut wanted: BTreeSet<RecordName>,
    ) -> Result<(), StoreError> {
        for table in self.damaged.values() {
            wanted.retain(|name| !self.found.contains_key(name));
            self.found.extend(find_lost_records(shared, table, &wanted)?);
        }
        Ok(())
    }

    /// Returns exactly this version. Unlike a read, the lookup continues below a damaged table.
    fn version(&mut self, key: &[u8], seq: Seq) -> Result<Option<StoredVersion>, StoreError> {
        match self.view.find(key, seq) {
            Err(error) if error.is_damage() => {}
            found => return Ok(found?.filter(|found| found.seq == seq)),
        }
        let covers = |table: &&Arc<Table>| *table.meta.smallest <= *key && key <= &*table.meta.largest;
        for table in self.view.tables.iter().filter(covers) {
            match table.reader.find_version(key, seq) {
                Ok(Some(found)) if found.seq == seq => return Ok(Some(found)),
                Ok(_) => {}
                Err(error) if error.is_damage() => _ = self.damaged.insert(table.meta.id, table),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}
