//! Sends a snapshot of this node's state to a follower that needs purged entries, and receives one from the leader. A
//! received snapshot is stored beside the current state until it is complete. Once all members support them,
//! [transfers](crate::raft::transfer) take the place of snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_api::erased::spawn;
use kv_lsm::transfer::{RoundLimits, RoundTotals};
use kv_lsm::{ExportPosition, ExportRecord, StateExport, StateImport, Store, StoreError};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::disk::{DiskGuard, Keeps};
use crate::healing::losses::with_advice;
use crate::healing::requests::Healer;
use crate::raft::log_holds::LogHolds;
use crate::raft::transfer::progress::ProgressReport;

use super::connection::{CallError, Contact, PeerConnection, peer_call};
use super::wire::{SnapshotBegun, SnapshotHead, SnapshotPage, WireRecord, WireVote};

const LOG: &str = "kvnode::raft::peer::snapshot";

/// Size of the records in a page. For each follower, two pages are in memory: the one that is being sent, and
/// the next one.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum time in which a follower must store a received page. It is long, because a slow disk does not mean
/// that the node is down.
const PAGE_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum time in which a follower must make the whole snapshot durable.
pub(crate) const END_DEADLINE: Duration = Duration::from_secs(600);
/// Time that a transfer waits for an unreachable follower, or for object storage, before it is cancelled.
pub(crate) const RESUME_MAX: Duration = Duration::from_secs(300);
/// Time between two attempts to reach an unreachable follower.
pub(crate) const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// State of the snapshots that this node sends. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SnapshotTransfers {
    pub log_holds: LogHolds,
    /// Member that gets no entries, so that it will need a snapshot.
    withheld: Arc<Mutex<Option<u64>>>,
    is_switched_on: Arc<AtomicBool>,
    /// Members whose rebuild began before transfers were on, each with the term of this leader at that time.
    rebuilt_by_snapshot: Arc<Mutex<BTreeMap<u64, u64>>>,
}

impl SnapshotTransfers {
    /// Notes that the feature [`TRANSFER`](crate::raft::features::TRANSFER) is on.
    pub(crate) fn switch_on(&self) {
        self.is_switched_on.store(true, Ordering::Release);
    }

    /// Decides how a member is rebuilt in this term. Returns true if by a transfer, so that it must first distrust its values.
    ///
    /// Otherwise it gets a whole snapshot, even if transfers are switched on meanwhile: they would reuse its values.
    pub(crate) fn begin_rebuild(&self, member: u64, term: u64) -> bool {
        let is_transfer = self.is_switched_on.load(Ordering::Acquire);
        if is_transfer {
            self.end_rebuild(member);
        } else {
            self.rebuilt_by_snapshot.lock().insert(member, term);
        }
        is_transfer
    }

    pub(super) fn end_rebuild(&self, member: u64) {
        self.rebuilt_by_snapshot.lock().remove(&member);
    }

    /// Returns true if the member gets a transfer in place of a snapshot.
    pub(super) fn is_transfer(&self, member: u64, term: u64) -> bool {
        self.is_switched_on.load(Ordering::Acquire)
            && self.rebuilt_by_snapshot.lock().get(&member) != Some(&term)
    }

    /// Sends no entries to this member until the returned guard is dropped. For one member at a time.
    pub(crate) fn withhold_entries(&self, member: u64) -> WithheldEntries {
        *self.withheld.lock() = Some(member);
        WithheldEntries(self.clone())
    }

    pub(super) fn withholds_entries(&self, member: u64) -> bool {
        *self.withheld.lock() == Some(member)
    }
}

/// Guard of [`SnapshotTransfers::withhold_entries`].
pub(crate) struct WithheldEntries(SnapshotTransfers);

impl Drop for WithheldEntries {
    fn drop(&mut self) {
        *self.0.withheld.lock() = None;
    }
}

/// Connection and limits of a transfer.
#[derive(Clone)]
pub(crate) struct TransferTarget {
    /// Number of the receiving member.
    pub member: u64,
    pub connection: PeerConnection,
    pub contact: Contact,
    /// Maximum rate in bytes per second; 0: unlimited.
    pub bytes_per_second_max: u64,
    /// Disk of this node. If it runs low, the transfer ends, because it keeps what is overwritten meanwhile.
    pub disk: DiskGuard,
    pub store: Arc<Store>,
    pub healer: Healer,
    pub round_limits: RoundLimits,
}

impl TransferTarget {
    /// Reads from a state, with repairs of its damage. A failure counts as `Declined`, so that `cluster health` shows it.
    pub(crate) async fn read<E: Send + Sync + 'static, T: Send + 'static>(
        &self,
        export: &Arc<E>,
        read: impl Fn(&E) -> Result<T, StoreError> + Clone + Send + 'static,
    ) -> Result<T, CallError> {
        let why = match self.healer.read_export(export, RESUME_MAX, read).await {
            Ok(found) => return Ok(found),
            Err(why) => why,
        };
        Err(CallError::Declined(with_advice(&self.store, why).await))
    }
}

/// Keeps the pages of a snapshot or a round within the limits of their target.
pub(crate) struct SendingPace<'a> {
    target: &'a TransferTarget,
    /// Time at which the last page could begin.
    last_page_at: Instant,
    /// Bytes that clients had written at the start.
    written_before: u64,
}

impl<'a> SendingPace<'a> {
    pub(crate) fn new(target: &'a TransferTarget) -> Self {
        Self { target, last_page_at: Instant::now(), written_before: target.store.write_stats().user_bytes }
    }

    /// Waits after a page of this length until the next one may begin. Fails if the disk of this node runs low.
    pub(crate) async fn after(&mut self, bytes: u64) -> Result<(), CallError> {
        let TransferTarget { bytes_per_second_max, disk, store, .. } = self.target;
        // Time that was lost earlier is not made up for, because that would exceed the rate.
        self.last_page_at = Instant::now().max(self.last_page_at + page_time(bytes, *bytes_per_second_max));
        if self.last_page_at > Instant::now() {
            sleep_until(self.last_page_at).await;
        }
        if disk.ends(Keeps::SentSnapshots, store.write_stats().user_bytes - self.written_before) {
            let why =
                "the disk of the leader runs low, so it releases the state that it sends, and tries again";
            return Err(CallError::Declined(why.into()));
        }
        Ok(())
    }
}

/// Sends the snapshot, and returns the follower's vote. If that vote is already higher than the one in
/// `head`, sends no records.
pub(super) async fn send_snapshot(
    target: &TransferTarget,
    head: SnapshotHead,
    mut export: StateExport,
    report: &mut ProgressReport,
) -> Result<WireVote, CallError> {
    let (connection, total) = (&target.connection, export.bytes());
    connection.call(PAGE_DEADLINE, peer_call!(space_for_snapshot(total))).await?;
    let holding = blocking(move || export.hold_files().map(|()| Arc::new(export)));
    let export = holding.await.map_err(CallError::Declined)?;
    // Damage shows in a page, where it is repaired.
    let counting = export.clone();
    let total = run_blocking(move || counting.count_bytes().ok()).await.ok().flatten().unwrap_or(total);
    let transfer = match connection.call(PAGE_DEADLINE, peer_call!(begin_snapshot(head))).await? {
        SnapshotBegun::Transfer(transfer) => transfer,
        SnapshotBegun::HigherVote(vote) => return Ok(vote),
    };
    send_log_checksum(connection, transfer, &export).await?;
    send_sessions(connection, transfer, export.sessions()).await?;
    let progress = target.store.begin_work(&format!("transfer to node {}", target.member), total);
    report.set_totals(RoundTotals { reused_bytes: 0, lacking_bytes: total, round_bytes: total });
    let (mut pace, mut sent_pages) = (SendingPace::new(target), 0);
    let mut records = read_page(target, &export, None).await?;
    while let Some(last) = records.last() {
        let after = Some(last.position());
        let page_bytes = records.iter().map(|record| record.bytes() as u64).sum::<u64>();
        let sent_records = std::mem::take(&mut records).into_iter().map(Into::into).collect();
        let request = SnapshotPage { transfer, number: sent_pages, records: sent_records };
        // Read the next page while this one is being sent.
        let (sent, next) = tokio::join!(deliver(connection, request), read_page(target, &export, after));
        sent?;
        progress.advance(page_bytes);
        report.advance(page_bytes);
        pace.after(page_bytes).await?;
        records = next?;
        sent_pages += 1;
    }
    connection.call(END_DEADLINE, peer_call!(end_snapshot(transfer, sent_pages))).await
}

/// Sends the running checksum of the log, if it is known.
async fn send_log_checksum(
    connection: &PeerConnection,
    transfer: u64,
    export: &StateExport,
) -> Result<(), CallError> {
    let Some(checksum) = export.log_checksum() else { return Ok(()) };
    match connection.call(PAGE_DEADLINE, peer_call!(snapshot_checksum(transfer, checksum))).await {
        // All members know this call when the checksum begins. But a new member may run an older version, and has no vote
        // then.
        Err(CallError::UnknownCall(_)) => Ok(()),
        sent => sent,
    }
}

/// Sends the client sessions, if there ever was one. A node that does not know the call gets no snapshot: without the
/// sessions, it would apply repeated writes again after its upgrade.
async fn send_sessions(
    connection: &PeerConnection,
    transfer: u64,
    sessions: bytes::Bytes,
) -> Result<(), CallError> {
    if sessions.is_empty() || kv_vfs::planted_bug::is("snapshot without sessions") {
        return Ok(());
    }
    connection.call_while_moving(PAGE_DEADLINE, peer_call!(snapshot_sessions(transfer, sessions))).await
}

/// Returns the time that a page takes at this rate; 0: unlimited.
fn page_time(bytes: u64, bytes_per_second_max: u64) -> Duration {
    Duration::from_micros((bytes * 1_000_000).checked_div(bytes_per_second_max).unwrap_or(0))
}

/// Sends a page, and repeats it after a lost connection unless the follower has already stored it.
async fn deliver(connection: &PeerConnection, page: SnapshotPage) -> Result<(), CallError> {
    loop {
        let request = page.clone();
        let sent = connection.call_while_moving(PAGE_DEADLINE, peer_call!(snapshot_page(request)));
        let lost = match sent.await {
            Ok(()) => return Ok(()),
            Err(CallError::Unreachable(why)) => why,
            Err(declined) => return Err(declined),
        };
        tracing::info!(target: LOG, "sending the snapshot was interrupted, and continues at page {}: {lost}", page.number);
        let stored_pages = resume(connection, page.transfer, lost).await?;
        if stored_pages > page.number {
            return Ok(());
        }
    }
}

/// Waits until the follower answers again. Returns the number of pages that it has stored. `last_error`: why
/// the connection was lost.
async fn resume(
    connection: &PeerConnection,
    transfer: u64,
    mut last_error: String,
) -> Result<u64, CallError> {
    let until = Instant::now() + RESUME_MAX;
    while Instant::now() < until {
        sleep(RESUME_INTERVAL).await;
        match connection.call(PAGE_DEADLINE, peer_call!(snapshot_pages(transfer))).await {
            Ok(Some(pages)) => return Ok(pages),
            Ok(None) => {
                let why = "the follower no longer has this transfer; the snapshot is sent again from the \
                           start";
                return Err(CallError::Unreachable(why.into()));
            }
            Err(CallError::Unreachable(why)) => last_error = why,
            Err(declined) => return Err(declined),
        }
    }
    Err(CallError::Unreachable(last_error))
}

/// Reads the records that follow the position `after`, up to the size of a page. `None`: the first records.
async fn read_page(
    target: &TransferTarget,
    export: &Arc<StateExport>,
    after: Option<ExportPosition>,
) -> Result<Vec<ExportRecord>, CallError> {
    target.read(export, move |export| export.page_at(after.as_ref(), PAGE_BYTES)).await
}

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
