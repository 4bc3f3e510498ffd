//! Finds the names of the values in files that need healing, by which other replicas know them. Only the tables have these names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_vfs::Yielder;

use super::lost_values::{DamagedValue, PointerLocation, ValueName};
use crate::cursor::Cursor as _;
use crate::error::{StoreError, TableError};
use crate::keeping::record_name;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::store::StoreInner;
use crate::store::view::Levels;
use crate::table::{CacheUse, TableReader};

/// Maximum length of all keys in bytes, unless they are those of one file.
const KEYS_BYTES_MAX: usize = 64 << 20;

/// Names of the values in one file, by the locations in their pointers. Two locations may lead to one value.
#[derive(Default)]
pub(super) struct FileNames(BTreeMap<PointerLocation, StoredName>);

struct StoredName {
    key: Box<[u8]>,
    /// Key of the joined value, if this is one of its parts.
    owner: Option<Box<[u8]>>,
    revision: Seq,
    record_bytes: u32,
}

impl StoredName {
    fn key_bytes(&self) -> usize {
        self.key.len() + self.owner.as_ref().map_or(0, |owner| owner.len())
    }
}

impl FileNames {
    pub(super) fn values(&self) -> impl Iterator<Item = DamagedValue> {
        self.0.iter().map(|(location, StoredName { key, owner, revision, record_bytes })| {
            let name = ValueName { key, revision: *revision, owner: owner.as_deref().unwrap_or(key) };
            DamagedValue::missing(name, *location, *record_bytes)
        })
    }
}

/// One pass over the tables.
pub(super) struct NameSearch {
    /// File of each segment.
    files: BTreeMap<u64, u64>,
    names: BTreeMap<u64, FileNames>,
    keys_bytes: usize,
}

impl NameSearch {
    /// Returns the names by file. If their keys are too long, leaves out the last files. A damaged table hides some names.
    ///
    /// Memtables need no search: a table has each value that they point to in a complete file.
    pub(super) fn run(
        store: &StoreInner,
        tables: &Levels,
        files: &BTreeSet<u64>,
    ) -> Result<BTreeMap<u64, FileNames>, StoreError> {
        let by_segment = store.manifest.with_state(|state| {
            files.iter().flat_map(|file| state.segments_in(*file)).map(|it| (it.segment, it.file)).collect()
        });
        let names = files.iter().map(|file| (*file, FileNames::default())).collect();
        let mut search = Self { files: by_segment, names, keys_bytes: 0 };
        let segments = search.files.keys().copied().collect();
        for table in tables.iter().filter(|table| store.manifest.may_point_to(table.meta.id, &segments)) {
            if store.is_stopping() {
                return Err(StoreError::Cancelled("the store is stopping".into()));
            }
            match search.read_table(&table.reader) {
                Err(error) if !error.is_damage() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(search.names)
    }

    fn read_table(&mut self, table: &Arc<TableReader>) -> Result<(), TableError> {
        let mut cursor = table.cursor_with(CacheUse::Bypass);
        let mut yielder = Yielder::default();
        cursor.seek_first()?;
        while cursor.valid() {
            if let InternalValue::Pointer(at, _) = cursor.slot() {
                let (key, seq) = record_name(cursor.key(), cursor.seq(), &cursor.extras().metadata);
                self.add(ValueName::of(&key, seq), &at);
            }
            for part in cursor.parts().into_iter().flat_map(|parts| parts.iter()) {
                self.add(
                    ValueName { key: &part.key, revision: part.seq, owner: cursor.key() },
                    &part.pointer,
                );
            }
            yielder.count(cursor.key().len());
            cursor.next()?;
        }
        Ok(())
    }

    fn add(&mut self, ValueName { key, revision, owner }: ValueName<'_>, at: &ValuePointer) {
        let Some(FileNames(names)) = self.files.get(&at.segment).and_then(|file| self.names.get_mut(file))
        else {
            return;
        };
        let location = (at.segment, at.offset);
        // After a join, other replicas find a part only by its joined value.
        if names.get(&location).is_some_and(|known| known.owner.is_some() || owner == key) {
            return;
        }
        let owner = (owner != key).then(|| owner.into());
        let name = StoredName { key: key.into(), owner, revision, record_bytes: at.length };
        self.keys_bytes += name.key_bytes();
        self.keys_bytes -= names.insert(location, name).map_or(0, |replaced| replaced.key_bytes());
        while self.keys_bytes > KEYS_BYTES_MAX
            && self.names.len() > 1
            && let Some((_, FileNames(left_out))) = self.names.pop_last()
        {
            self.keys_bytes -= left_out.values().map(StoredName::key_bytes).sum::<usize>();
        }
    }
}
