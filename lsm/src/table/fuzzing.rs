//! Private readers of damaged tables, for `tests/fuzz`.

use std::path::Path;
use std::sync::Arc;

use kv_manifest::TableMeta;
use kv_vfs::Vfs;
use kv_vlog::{PartList, Pointer};

use super::{TableCaches, TableError, TableIdentity, TableOptions, TableReader, TableSummary};
use crate::compaction::{Horizon, RangeSet, Subcompaction, SubcompactionSpec};
use crate::parts::PartPointers;

/// Returns the parts of a version; `None` unless each has one pointer.
#[must_use]
pub fn parts(list: PartList, pointers: Vec<Pointer>) -> Option<PartPointers> {
    PartPointers::new(list, pointers)
}

/// Reads a table as a repair does. Returns the number of readable versions, and that of the lost ranges.
pub fn salvage(vfs: &Arc<dyn Vfs>, path: &Path, table_id: u64) -> Result<(usize, usize), TableError> {
    let mut versions = 0;
    let lost = super::salvage::salvage(vfs, path, table_id, &mut |_, _, _, _| {
        versions += 1;
        Ok(())
    })?;
    Ok((versions, lost.len()))
}

/// Opens a table as a store does: with caches, and by its data blocks if other parts are damaged.
pub fn open(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    identity: &TableIdentity,
    meta: &TableMeta,
) -> Result<Arc<TableReader>, TableError> {
    let caches = TableCaches::new(64 << 10, 1);
    TableReader::open_cached(&caches, vfs, dir, identity, meta.bytes).or_else(|error| {
        match super::can_open_by_data(&error) {
            true => TableReader::open_by_data(&caches, vfs, dir, identity, meta, error),
            false => Err(error),
        }
    })
}

/// Compacts a table into one with this identity, which has gaps in place of the damage. `None` if nothing is left.
pub fn compact(
    table: &Arc<TableReader>,
    dir: &Path,
    identity: TableIdentity,
    options: &TableOptions,
) -> Result<Option<TableSummary>, TableError> {
    let spec = SubcompactionSpec {
        inputs: vec![table.clone()],
        from: None,
        to: None,
        horizon: Horizon::default(),
        older: RangeSet::default(),
        table_bytes: u64::MAX,
        grandparents: Vec::new(),
        grandparent_bytes_max: u64::MAX,
        cause: "fuzz".into(),
    };
    let (next_identity, rewrite_pointer) = (Box::new(move || identity), Box::new(Clone::clone));
    let mut merge =
        Subcompaction::start_past_damage(table.vfs(), dir, spec, options, next_identity, rewrite_pointer)?;
    merge.advance(u64::MAX)?;
    Ok(merge.finish()?.keep().pop())
}
