//! Fixtures of table tests: directories, tables and versions.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::names;
use kv_vfs::{FaultVfs, MemVfs, Vfs};
use kv_vlog::Expiry;
use proptest::prelude::*;

use super::{TableError, TableIdentity, TableOptions, TableReader, TableSummary, TableWriter};
use crate::cursor::{BidirectionalCursor, Cursor};
use crate::key::{InternalKey, InternalValue, Seq, ValuePointer};

/// Versions in internal order.
pub(crate) type Versions = BTreeMap<InternalKey, InternalValue>;

/// A directory in memory, in which tests can make operations fail.
pub(crate) struct TestDir {
    pub memory: MemVfs,
    pub faults: FaultVfs,
    pub vfs: Arc<dyn Vfs>,
}

impl TestDir {
    pub(crate) fn new() -> Self {
        Self::on(MemVfs::new())
    }

    pub(crate) fn on(memory: MemVfs) -> Self {
        let faults = FaultVfs::new(Arc::new(memory.clone()));
        let dir = Self { vfs: Arc::new(faults.clone()), memory, faults };
        dir.vfs.create_dir_all(dir.path()).unwrap();
        dir
    }

    pub(crate) fn path(&self) -> &Path {
        Path::new("/data")
    }

    pub(crate) fn write(&self, id: u64, options: &TableOptions, versions: &Versions) -> TableSummary {
        let mut writer = TableWriter::create(&self.vfs, self.path(), &identity(id), options).unwrap();
        for (at, value) in versions {
            writer.add(&at.key, at.seq, value).unwrap();
        }
        writer.finish().unwrap()
    }

    pub(crate) fn open(&self, summary: &TableSummary) -> Arc<TableReader> {
        self.try_open(summary.id, summary.bytes).unwrap()
    }

    pub(crate) fn try_open(&self, id: u64, bytes: u64) -> Result<Arc<TableReader>, TableError> {
        TableReader::open(&self.vfs, self.path(), &identity(id), bytes)
    }

    /// Writes a table, and opens it.
    pub(crate) fn table(&self, id: u64, options: &TableOptions, versions: &Versions) -> Arc<TableReader> {
        self.open(&self.write(id, options, versions))
    }

    /// Returns the contents of a table's file.
    pub(crate) fn bytes(&self, id: u64) -> Vec<u8> {
        self.memory.read_file(&self.path().join(names::table_name(id))).unwrap()
    }

    /// Replaces the file of a table.
    pub(crate) fn put(&self, id: u64, bytes: &[u8]) {
        self.memory.write_file(&self.path().join(names::table_name(id)), bytes).unwrap();
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.vfs.list(self.path()).unwrap().into_iter().map(|entry| entry.name).collect()
    }
}

pub(crate) fn identity(table_id: u64) -> TableIdentity {
    TableIdentity { cluster_id: *b"cluster-of-tests", incarnation: 3, group_id: 0, table_id }
}

pub(crate) fn version(key: &[u8], seq: Seq) -> InternalKey {
    InternalKey { key: Bytes::copy_from_slice(key), seq }
}

pub fn pointer(segment: u64, offset: u32, length: u32) -> InternalValue {
    // Uncompressed length: any number other than `length`, as for a compressed value.
    let value_bytes = u64::from(length) * 2;
    InternalValue::Pointer(ValuePointer { segment, offset, length, value_bytes }, Expiry::NEVER)
}

pub(crate) fn inline(value: &[u8]) -> InternalValue {
    InternalValue::Inline(Bytes::copy_from_slice(value), Expiry::NEVER)
}

/// Returns versions of every kind, several versions of one key, the shortest key, and an empty value.
pub(crate) fn example_versions() -> Versions {
    let mut versions = Versions::new();
    versions.insert(version(b"", 5), inline(b""));
    versions.insert(version(b"apple", 9), InternalValue::Tombstone);
    versions.insert(version(b"apple", 7), inline(b"red"));
    for n in 0..40u32 {
        let key = format!("key{n:03}");
        versions.insert(version(key.as_bytes(), 100 + u64::from(n)), pointer(4, 4096 + n * 100, 100));
    }
    versions.insert(version(b"key039", 20), pointer(2, 0, 9));
    versions.insert(version(b"zebra", u64::MAX), inline(&[7; 200]));
    versions.insert(
        version(b"zebra", 6),
        InternalValue::Inline(Bytes::from_static(b"gone soon"), Expiry::at(1_700_000_000)),
    );
    versions
}

/// Returns all versions from the cursor's position on.
pub(crate) fn collect(cursor: &mut dyn Cursor) -> Result<Vec<(InternalKey, InternalValue)>, TableError> {
    let mut found = Vec::new();
    while cursor.valid() {
        found.push((version(cursor.key(), cursor.seq()), cursor.slot()));
        cursor.next()?;
    }
    Ok(found)
}

/// Returns all versions from the cursor's position back to the first one.
pub(crate) fn collect_back(
    cursor: &mut dyn BidirectionalCursor,
) -> Result<Vec<(InternalKey, InternalValue)>, TableError> {
    let mut found = Vec::new();
    while cursor.valid() {
        found.push((version(cursor.key(), cursor.seq()), cursor.slot()));
        cursor.prev()?;
    }
    Ok(found)
}

/// Returns the newest version of a key that is not newer than `seq`.
pub(crate) fn lookup(versions: &Versions, key: &[u8], seq: Seq) -> Option<(Seq, InternalValue)> {
    let (found, value) = versions.range(version(key, seq)..).next()?;
    (found.key == key).then(|| (found.seq, value.clone()))
}

pub(crate) fn any_value() -> impl Strategy<Value = InternalValue> {
    let expires = prop_oneof![Just(0), any::<u32>()].prop_map(Expiry::from_stored);
    let value = prop_oneof![
        Just(InternalValue::Tombstone),
        prop::collection::vec(any::<u8>(), 0..40).prop_map(|bytes| inline(&bytes)),
        (0u64..4, any::<u32>(), 0u32..100_000).prop_map(|(s, o, l)| pointer(s, o, l)),
    ];
    (value, expires).prop_map(|(value, expires)| match value {
        InternalValue::Inline(bytes, _) => InternalValue::Inline(bytes, expires),
        InternalValue::Pointer(at, _) => InternalValue::Pointer(at, expires),
        InternalValue::Tombstone => InternalValue::Tombstone,
    })
}

/// Generates keys with shared prefixes, a few of them long.
pub(crate) fn any_key() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => prop::collection::vec(prop::sample::select(&b"ab\0\xff"[..]), 0..6),
        1 => prop::collection::vec(any::<u8>(), 0..300),
        1 => (0usize..=65_536, any::<u8>()).prop_map(|(len, last)| {
            let mut key = vec![b'a'; len];
            if let Some(end) = key.last_mut() {
                *end = last;
            }
            key
        }),
    ]
}

pub(crate) fn any_versions(count: std::ops::Range<usize>) -> impl Strategy<Value = Versions> {
    let seq = prop_oneof![0u64..20, any::<u64>()];
    prop::collection::vec((any_key(), seq, any_value()), count).prop_map(|versions| {
        versions.into_iter().map(|(key, seq, value)| (version(&key, seq), value)).collect()
    })
}
