//! The service `Kv`: reads, writes and scans.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::kv::{
    Consistency, Cursor, GetReply, GetRequest, Kv, MultiGetRequest, PreviewRequest, Revision, ScanPage,
    ScanRequest, ShortRead, WriteReply, WriteRequest,
};
use kv_api::limits::MULTI_GET_MAX;
use kv_api::once::{AtomicWrite, OnceReply, OnceRequest, WriteId};
use kv_api::uploads::{PartSummary, UploadName, UploadsReply, UploadsRequest};
use kv_api::watch::{KeysPage, WatchPage, WatchRequest};
use kv_lsm::{ScanOrder, ScanRange, Snapshot};
use kv_vfs::planted_bug;
use tarpc::context::Context;

use super::convert::to_wire;
use super::reading::{self, PageRead};
use super::shared::{Shared, check_keys};
use super::{uploads, watch, writing};

/// Implementation of [`Kv`].
#[derive(Clone, Debug)]
pub struct KvService(pub Arc<Shared>);

impl Kv for KvService {
    async fn get(self, _: Context, request: GetRequest) -> Result<Option<GetReply>, KvError> {
        let shared = self.0;
        check_keys([&request.key])?;
        shared.limits.check_stored_key(&request.key)?;
        barrier(&shared, request.consistency).await?;
        reading::get(&shared, request).await.inspect(|_| shared.requests.count_reads(1))
    }

    async fn write(self, _: Context, request: WriteRequest) -> Result<WriteReply, KvError> {
        let write = request.into();
        writing::check_write(&self.0.limits, &write)?;
        writing::write(self.0, write).await
    }

    async fn write_once(self, _: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        writing::write_once(self.0, request).await
    }

    async fn find_write(self, _: Context, id: WriteId) -> Result<Option<OnceReply>, KvError> {
        writing::find_write(&self.0, &id).await
    }

    async fn verify(self, _: Context, write: AtomicWrite) -> Result<WriteReply, KvError> {
        writing::verify(&self.0, write).await
    }

    async fn scan(self, _: Context, request: ScanRequest) -> Result<ScanPage, KvError> {
        let value_bytes_max = u64::MAX;
        scan(self.0, request, value_bytes_max, ScanOrder::Ascending).await
    }

    async fn preview(self, _: Context, request: PreviewRequest) -> Result<ScanPage, KvError> {
        scan(self.0, request.scan, request.value_bytes_max, ScanOrder::Ascending).await
    }

    async fn reverse(self, _: Context, request: PreviewRequest) -> Result<ScanPage, KvError> {
        scan(self.0, request.scan, request.value_bytes_max, ScanOrder::Descending).await
    }

    async fn release(self, _: Context, snapshot: u64) -> Result<(), KvError> {
        // If the snapshot has already expired, there is nothing to release.
        self.0.scans.close(snapshot);
        Ok(())
    }

    async fn nodes(self, _: Context) -> Result<Vec<String>, KvError> {
        let mut members = self.0.raft.members();
        // A joining node first receives past memberships. Clients would take them for the current one.
        if members.iter().all(|member| member.id != self.0.raft.id()) {
            return Err(KvError::Unavailable("this node has not joined the cluster yet".into()));
        }
        let first = self.0.raft.leader().unwrap_or(self.0.raft.id());
        // `false` sorts before `true`, so the member `first` comes first.
        members.sort_by_key(|member| member.id != first);
        Ok(members.into_iter().map(|member| member.addr).collect())
    }

    async fn multi_get(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        let gets = admit_gets(&self.0, request).await?;
        Ok(counted(&self.0, reading::read_short(&self.0, &gets)))
    }

    async fn get_many(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        let gets = admit_gets(&self.0, request).await?;
        reading::read_many(&self.0, gets).await.map(|reads| counted(&self.0, reads))
    }

    // These calls are rare. Their futures are in boxes, because the future of each call is as large as the largest one.
    async fn uploads(self, _: Context, request: UploadsRequest) -> Result<UploadsReply, KvError> {
        Box::pin(uploads::list(&self.0, request)).await
    }

    async fn parts(self, _: Context, name: UploadName, first: u32) -> Result<Vec<PartSummary>, KvError> {
        Box::pin(uploads::parts(&self.0, name, first)).await
    }

    async fn end_upload(self, _: Context, name: UploadName) -> Result<(), KvError> {
        Box::pin(uploads::end(&self.0, name)).await
    }

    async fn watch(self, _: Context, request: WatchRequest) -> Result<WatchPage, KvError> {
        watch::check(&self.0, &request)?;
        if !planted_bug::is("watch without a barrier") {
            barrier(&self.0, request.consistency).await?;
        }
        let page = Box::pin(watch::changes(&self.0, request)).await;
        if let Err(KvError::Compacted { .. }) = page {
            self.0.watchers.count_gap();
        }
        page
    }

    async fn watched_keys(self, _: Context, request: WatchRequest) -> Result<KeysPage, KvError> {
        watch::check(&self.0, &request)?;
        barrier(&self.0, request.consistency).await?;
        Box::pin(watch::keys(&self.0, request)).await
    }
}

/// Counts the gets that are answered. The client repeats the others.
fn counted(shared: &Shared, reads: Vec<ShortRead>) -> Vec<ShortRead> {
    shared.requests.count_reads(reads.iter().filter(|read| !matches!(read, ShortRead::NotRead)).count());
    reads
}

/// Checks the gets of a request, and returns them once this node can answer them.
async fn admit_gets(shared: &Shared, request: MultiGetRequest) -> Result<Vec<GetRequest>, KvError> {
    let mut gets = request.gets;
    gets.truncate(MULTI_GET_MAX);
    check_keys(gets.iter().map(|get| &get.key))?;
    gets.iter().try_for_each(|get| shared.limits.check_stored_key(&get.key))?;
    for consistency in [Consistency::Linearizable, Consistency::Stale] {
        if gets.iter().any(|get| get.consistency == consistency) {
            barrier(shared, consistency).await?;
        }
    }
    Ok(gets)
}

/// Returns the range that is still to be read. The cursor replaces the start of an ascending scan, and the
/// end of a descending one.
pub(super) fn remaining_range(request: &ScanRequest, order: ScanOrder) -> ScanRange {
    let ScanRequest { mut from, mut to, cursor, .. } = request.clone();
    match (cursor, order) {
        (Some(cursor), ScanOrder::Ascending) => from = cursor.from,
        (Some(cursor), ScanOrder::Descending) => to = Some(cursor.from),
        (None, _) => {}
    }
    ScanRange { from, to }
}

async fn scan(
    shared: Arc<Shared>,
    request: ScanRequest,
    value_bytes_max: u64,
    order: ScanOrder,
) -> Result<ScanPage, KvError> {
    shared.limits.check_scan(&request)?;
    let range = remaining_range(&request, order);
    let snapshot = match &request.cursor {
        Some(cursor) => shared.scans.get(cursor.snapshot)?,
        None => {
            barrier(&shared, request.consistency).await?;
            Arc::new(snapshot(&shared, request.at_revision)?.without_uploads())
        }
    };
    let scan_number = request.cursor.as_ref().map(|cursor| cursor.snapshot);
    let page = PageRead { range, order, keys_only: request.keys_only, limit: request.limit, value_bytes_max };
    let (items, next) = reading::page(&shared, snapshot.clone(), page).await?;
    shared.requests.count_reads(1);
    let next = match (next, scan_number) {
        (Some(from), Some(scan_number)) => Some(Cursor { snapshot: scan_number, from }),
        (Some(from), None) => Some(Cursor { snapshot: shared.open_scan(snapshot), from }),
        (None, Some(scan_number)) => {
            shared.scans.close(scan_number);
            None
        }
        (None, None) => None,
    };
    Ok(ScanPage { items, next })
}

/// Returns the snapshot for a scan.
fn snapshot(shared: &Shared, at: Option<Revision>) -> Result<Snapshot, KvError> {
    match at {
        None => Ok(shared.store.snapshot()),
        Some(revision) => shared.store.snapshot_at(revision).map_err(|error| to_wire(&error)),
    }
}

/// Returns once this node can answer a read with this consistency.
async fn barrier(shared: &Shared, consistency: Consistency) -> Result<(), KvError> {
    match consistency {
        Consistency::Linearizable => shared.raft.read_barrier().await,
        Consistency::Stale => shared.raft.wait_recovered().await,
    }
}
