//! Keys whose pointers compactions must leave as they are.
//!
//! A memtable may have taken over such a pointer. If the table got the value's new location instead, the old segment
//! would be dropped from the manifest, and the memtable would point into nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::planted_bug;
use kv_vlog::KEPT_PREFIX;

use super::rules::KeepRules;
use crate::cursor::Cursor as _;
use crate::error::TableError;
use crate::key::Seq;
use crate::read::values::ScanRange;
use crate::store::view::Table;

/// Prefixes that have a rule, or had one in an entry that is not flushed.
#[derive(Debug, Default)]
pub(crate) struct RuledPrefixes {
    /// Index of the entry that has removed each rule; `u64::MAX` while it exists.
    until: BTreeMap<Bytes, u64>,
}

/// The keys with fixed pointers at the start of a compaction. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct FixedPointers {
    /// Ascending, and not overlapping.
    objects: Arc<[ScanRange]>,
}

impl RuledPrefixes {
    pub(super) fn set(&mut self, rules: &KeepRules) {
        let index = rules.seq().map_or(0, |seq| seq >> 16);
        for until in self.until.values_mut() {
            *until = index.min(*until);
        }
        self.until.extend(rules.by_prefix().keys().map(|prefix| (prefix.clone(), u64::MAX)));
    }

    pub(super) fn flushed(&mut self, index: u64) {
        self.until.retain(|_, until| *until > index);
    }

    pub(super) fn fixed_pointers(&self) -> FixedPointers {
        let mut prefixes: Vec<&Bytes> = self.until.keys().collect();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        FixedPointers { objects: prefixes.into_iter().map(ScanRange::prefix).collect() }
    }
}

impl FixedPointers {
    /// Returns true if a hidden key may take over the pointer of this key.
    #[inline]
    pub(crate) fn has_object(&self, key: &[u8]) -> bool {
        !self.objects.is_empty() && ScanRange::with_key(&self.objects, key).is_some()
    }

    #[inline]
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        (self.has_object(key) || key.starts_with(KEPT_PREFIX))
            && !planted_bug::is("pointer of a kept key rewritten")
    }

    /// Returns true if a compaction that began with `earlier` has written keys whose pointers are fixed only now. So a rule for
    /// a new, empty bucket cancels no compaction.
    pub(crate) fn are_new_in(&self, outputs: &[Arc<Table>], earlier: &Self) -> Result<bool, TableError> {
        for ScanRange { from: prefix, .. } in
            self.objects.iter().filter(|range| !earlier.has_object(&range.from))
        {
            for table in outputs.iter().filter(|table| **prefix <= *table.meta.largest) {
                let mut cursor = table.reader.cursor();
                match cursor.seek(prefix, Seq::MAX) {
                    Ok(()) if !cursor.valid() || !cursor.key().starts_with(prefix) => {}
                    Err(error) if !error.is_damage() => return Err(error),
                    _ => return Ok(!planted_bug::is("compaction with older keep rules recorded")),
                }
            }
        }
        Ok(false)
    }
}
