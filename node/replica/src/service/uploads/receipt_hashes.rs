//! Verifies the parts whose receipts have no length, because an older gateway has written them.
//!
//! Only the MD5 in such a receipt shows that the last pieces of the part are missing. Keys are lost only in a repair, and each
//! repair forks the history. So only the parts from before a fork are read, and each of them once.

use std::collections::BTreeMap;

use kv_api::attributes::Attributes;
use kv_lsm::key::Seq;
use kv_lsm::{Fork, ScanItem, ScanRange, Store, StoreError};
use kv_md5::Md5Stream;
use parking_lot::Mutex;

/// Maximum number of results that are kept.
const RESULTS_MAX: usize = 65_536;

/// Results by the revision of the receipt: true if the pieces have its MD5.
#[derive(Debug, Default)]
pub(super) struct ReceiptHashes(Mutex<BTreeMap<Seq, bool>>);

impl ReceiptHashes {
    /// Returns false if these pieces are not all of the receipt. Adds the length of those that it reads to `read_bytes`.
    pub(super) fn is_whole(
        &self,
        store: &Store,
        receipt: &ScanItem,
        pieces: &[ScanItem],
        read_bytes: &mut u64,
    ) -> Result<bool, StoreError> {
        if let Some(is_whole) = self.0.lock().get(&receipt.revision) {
            return Ok(*is_whole);
        }
        let Some(expected) = md5_in(receipt) else { return Ok(true) };
        if receipt.revision > last_fork(store)? {
            return Ok(true);
        }
        let mut md5 = Md5Stream::default();
        for piece in pieces {
            *read_bytes += piece.slot.value_bytes();
            match store.read_scanned(piece, None) {
                // The client sends the part again.
                Err(error) if error.is_damage() => return Ok(false),
                read => md5.update(&read?.value),
            }
        }
        let is_whole = md5.finish() == expected;
        let mut results = self.0.lock();
        if results.len() >= RESULTS_MAX {
            results.pop_first();
        }
        results.insert(receipt.revision, is_whole);
        Ok(is_whole)
    }
}

/// Returns the MD5 at the start of the digests of S3: see `docs/dev/format/objects.md`.
fn md5_in(receipt: &ScanItem) -> Option<[u8; 16]> {
    Attributes::decode(&receipt.attributes()).ok()?.digests().strip_prefix(&[0])?.first_chunk().copied()
}

/// Returns the first revision after the last fork; 0 without one.
fn last_fork(store: &Store) -> Result<Seq, StoreError> {
    store.scan(ScanRange::prefix(Fork::KEY_PREFIX))?.try_fold(0, |last, fork| Ok(fork?.revision.max(last)))
}
