//! Receives a snapshot from the leader. It is stored beside the current state until it is complete.

use std::sync::Arc;
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_api::erased::spawn;
use kv_lsm::{StateImport, Store, StoreError};
use tokio::time::Instant;

use super::wire::{SnapshotHead, SnapshotPage, WireRecord};

const LOG: &str = "kvnode::raft::peer::snapshot";

/// Time without a new page after which a transfer is cancelled, because its leader must be down or replaced.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Snapshot transfer in progress, if any. There is only one, because there is one leader, which sends one
/// snapshot at a time. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct SnapshotReceiver(Arc<tokio::sync::Mutex<Option<Transfer>>>);

struct Transfer {
    number: u64,
    head: SnapshotHead,
    /// Number of stored pages.
    pages: u64,
    last_page_at: Instant,
    import: StateImport,
}

impl SnapshotReceiver {
    /// Starts a transfer, and cancels an earlier one. Returns the number of the new transfer.
    pub(super) async fn begin(&self, store: Arc<Store>, head: SnapshotHead) -> Result<u64, String> {
        let mut transfer = self.0.lock().await;
        let cancelled = transfer.take();
        let beginning = blocking(move || {
            // Deletes the files of the earlier transfer.
            drop(cancelled);
            store.begin_import()
        });
        // Random, so that it differs from the numbers of earlier transfers, even after a restart.
        let number = rand::random();
        let import = beginning.await?;
        *transfer = Some(Transfer { number, head, pages: 0, last_page_at: Instant::now(), import });
        Ok(number)
    }

    /// Stores the next page. An error cancels the transfer; a lost connection does not.
    pub(super) async fn page(&self, page: SnapshotPage) -> Result<(), String> {
        let receiving = self.clone();
        // In a separate task: if the connection is lost, this call is dropped, but the page must still be
        // stored completely.
        let taking = spawn(async move { receiving.take_page(page).await });
        taking.await.map_err(|error| error.to_string())?
    }

    /// Sets the running checksum of the log up to the end of the snapshot.
    pub(super) async fn set_log_checksum(&self, number: u64, checksum: u64) -> Result<(), String> {
        match &mut *self.0.lock().await {
            Some(transfer) if transfer.number == number => transfer.import.set_log_checksum(checksum),
            _ => return Err("this transfer was cancelled".into()),
        }
        Ok(())
    }

    /// Sets the client sessions as of the end of the snapshot.
    pub(super) async fn set_sessions(&self, number: u64, sessions: &[u8]) -> Result<(), String> {
        let mut current = self.0.lock().await;
        let transfer = current.as_mut().filter(|transfer| transfer.number == number);
        let transfer = transfer.ok_or("this transfer was cancelled")?;
        transfer.import.set_sessions(sessions).map_err(|error| error.to_string())
    }

    /// Returns the number of stored pages of a transfer; `None` if it was cancelled.
    pub(super) async fn pages(&self, number: u64) -> Option<u64> {
        let slot = self.0.lock().await;
        slot.as_ref().filter(|transfer| transfer.number == number).map(|transfer| transfer.pages)
    }

    async fn take_page(&self, page: SnapshotPage) -> Result<(), String> {
        let mut slot = self.0.lock().await;
        // Pages are numbered from 0, so the next page has the number of stored pages.
        let mut transfer = take_expected(&mut slot, page.transfer, page.number)?;
        let records = page.records.into_iter().map(WireRecord::unpack);
        let records: Vec<_> = records.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        let storing = blocking(move || {
            records.into_iter().try_for_each(|record| transfer.import.add(record))?;
            Ok(transfer)
        });
        let transfer = storing.await?;
        *slot = Some(Transfer { pages: transfer.pages + 1, last_page_at: Instant::now(), ..transfer });
        Ok(())
    }

    /// Ends the transfer, and returns the snapshot. Fails unless exactly `pages` pages are stored.
    pub(super) async fn end(&self, number: u64, pages: u64) -> Result<(SnapshotHead, StateImport), String> {
        let transfer = take_expected(&mut *self.0.lock().await, number, pages)?;
        Ok((transfer.head, transfer.import))
    }

    /// Cancels the snapshot, because a transfer begins.
    pub(super) async fn cancel(&self) {
        if let Some(cancelled) = self.0.lock().await.take() {
            _ = run_blocking(move || drop(cancelled)).await;
        }
    }

    /// Cancels a transfer that makes no progress, so that its files are deleted.
    pub(crate) async fn cancel_if_idle(&self) {
        let mut slot = self.0.lock().await;
        let cancelled = slot.take_if(|transfer| transfer.last_page_at.elapsed() > IDLE_MAX);
        if cancelled.is_some() {
            tracing::warn!(target: LOG, "incoming snapshot cancelled: the leader has stopped sending; it sends a new one");
            _ = run_blocking(move || drop(cancelled)).await;
        }
    }
}

/// Takes the transfer out of `slot` if it has this number and exactly `pages` stored pages. The caller puts
/// it back after its work, so an error in between cancels the transfer.
fn take_expected(slot: &mut Option<Transfer>, number: u64, pages: u64) -> Result<Transfer, String> {
    if let Some(transfer) = slot.take_if(|transfer| transfer.number == number && transfer.pages == pages) {
        return Ok(transfer);
    }
    Err(match slot {
        Some(transfer) if transfer.number == number => {
            format!("snapshot page refused: received page {pages}, expected page {}", transfer.pages)
        }
        _ => "snapshot page refused: this transfer was cancelled".into(),
    })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, String> {
    let done = run_blocking(work).await.map_err(|error| error.to_string())?;
    // The leader shows the text in `cluster health`.
    done.inspect_err(|error| tracing::warn!(target: LOG, %error, "cannot store the snapshot"))
        .map_err(|error| format!("cannot store the snapshot: {}", error.public_text()))
}
