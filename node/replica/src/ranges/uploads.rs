//! Finds the unfinished uploads of a range. Their keys are hashes, so they are not in the range itself.

use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::{ScanItem, ScanRange, Store, StoreError};
use kv_vlog::{PART_PREFIX, UploadId};

use crate::upload_record::{RECORD, UploadRecord};

/// Returns the first parts and records of the wanted uploads. `is_wanted` gets the key that an upload is for; `None` if it
/// has no record.
pub(super) fn upload_items(
    store: &Arc<Store>,
    is_wanted: impl Fn(Option<&[u8]>) -> bool,
    items_max: usize,
) -> Result<Vec<ScanItem>, StoreError> {
    let (snapshot, mut items, mut wanted) = (store.snapshot(), Vec::new(), None);
    let mut scan = snapshot.scan(ScanRange::prefix(PART_PREFIX))?;
    while items.len() < items_max
        && let Some(item) = scan.next().transpose()?
    {
        let Some((id, _)) = UploadId::of_key(&item.key) else { continue };
        if wanted != Some(id) {
            let record = snapshot.get(Bytes::copy_from_slice(&id.part_key(RECORD)), None)?;
            let key = record
                .and_then(|found| postcard::from_bytes(&found.value).ok())
                .map(|UploadRecord::V1 { key, .. }| key);
            if !is_wanted(key.as_deref()) {
                scan.seek(&ScanRange::of_upload(id).to.unwrap_or_default())?;
                continue;
            }
            wanted = Some(id);
        }
        items.push(item);
    }
    Ok(items)
}
