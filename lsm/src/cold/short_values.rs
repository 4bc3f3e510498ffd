//! Measures the short values in a segment file. The manifest knows only the mean length of its values.

use kv_vfs::{Vfs, Yielder};
use kv_vlog::{Op, OpValue, Record, SegmentDescriptor, StoredValue};

use crate::error::StoreError;
use crate::options::Options;
use crate::store::StoreInner;

/// Counts the bytes of the short values in a complete file, and notes them in its history.
pub(super) fn measure_file(store: &StoreInner, segment: &SegmentDescriptor) -> Result<u64, StoreError> {
    let bytes = short_bytes(&*store.cold.files.vfs, segment, &store.tree.options)?;
    if let Some(history) = store.cold.notes.lock().local.get_mut(&segment.identity.file) {
        history.short_bytes = Some(bytes);
    }
    Ok(bytes)
}

/// Reads a complete file. Returns the bytes of its values below `cold.value_bytes_min`, live or not, with their keys.
/// Values that the tables have themselves do not count: no read needs the file for them.
fn short_bytes(vfs: &dyn Vfs, segment: &SegmentDescriptor, options: &Options) -> Result<u64, StoreError> {
    let if_short = |key: &[u8], value: &StoredValue| {
        let bytes = (key.len() + value.head.len() + value.body.len()) as u64;
        if bytes < options.cold.value_bytes_min { bytes } else { 0 }
    };
    let of_op = |op: &Op| match op {
        Op::Put { key, value: OpValue::Full(value) } if value.value_bytes >= options.separate_bytes_min => {
            if_short(key, value)
        }
        _ => 0,
    };
    let of_record = |record: &Record| -> u64 {
        match record {
            Record::Entry(entry, _) => entry.payload.ops().iter().map(of_op).sum(),
            Record::Values(values) => values.iter().map(|found| if_short(&found.key, &found.value)).sum(),
            Record::Vote(_) | Record::Truncate(_) | Record::Footer => 0,
        }
    };
    let (mut sum, mut yielder) = (0, Yielder::default());
    kv_vlog::walk_segment_in_short_reads(vfs, segment, &mut |group| {
        yielder.count(group.header.length as usize);
        sum += group.records.iter().map(|(_, _, record)| of_record(record)).sum::<u64>();
    })?;
    Ok(sum)
}
