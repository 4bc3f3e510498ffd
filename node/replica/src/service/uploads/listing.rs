//! Pages of unfinished uploads, in the order of their keys and numbers. A page reads only the uploads up to its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::multipart::{OpenMultipart, is_multipart};
use kv_api::ranges::KeySpan;
use kv_api::uploads::{LISTED_MAX, UnfinishedUpload, UploadName, UploadsRequest};
use kv_lsm::{ScanRange, StoreError};
use kv_vlog::{LogTime, UploadId};

use super::index::IndexPlace;
use super::{FoundUpload, each_upload};
use crate::service::call::{Attempt, ClientCall, Threads};
use crate::service::shared::Shared;

/// Length of the keys after which a page ends.
const KEY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of multipart uploads in a page. A client of S3 may want only a few of them.
const MULTIPARTS_MAX: usize = 100;

/// Returns the next uploads of a range of keys. Only the leader answers.
pub(in crate::service) async fn list(
    call: &ClientCall,
    request: UploadsRequest,
) -> Result<Vec<UnfinishedUpload>, KvError> {
    let now = call.raft.log_time().await?;
    let listed = list_some(call, request, now, |number| !is_multipart(number)).await?;
    Ok(listed.into_iter().map(|found| found.upload).collect())
}

/// Returns the next multipart uploads of a range of keys.
pub(in crate::service) async fn list_multiparts(
    call: &ClientCall,
    request: UploadsRequest,
) -> Result<Vec<OpenMultipart>, KvError> {
    call.raft.read_barrier().await?;
    let query = UploadQuery::new(call, request, call.raft.log_clock(), is_multipart);
    UploadQuery { count_max: MULTIPARTS_MAX, ..query }.answer(call).await
}

/// Returns the next uploads whose numbers are wanted.
pub(in crate::service) async fn list_some(
    call: &ClientCall,
    request: UploadsRequest,
    now: LogTime,
    is_wanted: fn(u64) -> bool,
) -> Result<Vec<OpenMultipart>, KvError> {
    UploadQuery::new(call, request, now, is_wanted).answer(call).await
}

/// The request for one page.
struct UploadQuery {
    span: KeySpan,
    after: Option<UploadName>,
    is_wanted: fn(u64) -> bool,
    count_max: usize,
    now: LogTime,
    /// Present time to live of uploads.
    ttl_seconds: u64,
}

impl UploadQuery {
    fn new(call: &ClientCall, request: UploadsRequest, now: LogTime, is_wanted: fn(u64) -> bool) -> Self {
        let UploadsRequest { from, to, after } = request;
        let ttl_seconds = call.uploads.ttl().as_secs();
        Self { span: KeySpan { from, to }, after, is_wanted, count_max: LISTED_MAX, now, ttl_seconds }
    }

    async fn answer(self, call: &ClientCall) -> Result<Vec<OpenMultipart>, KvError> {
        let query = Arc::new(self);
        let attempt = |skips_damage: bool| {
            let query = Arc::clone(&query);
            call.read(Threads::Blocking, move |shared: &Shared, _: &Attempt| query.read(shared, skips_damage))
        };
        let listing = async {
            if !query.has_one_key() {
                let update = |shared: &Shared, _: &Attempt| shared.uploads.index().update(&shared.store);
                call.read(Threads::Blocking, update).await?;
            }
            match attempt(false).await {
                // No member has a copy. One lost record must not hide all other uploads.
                Err(KvError::Corrupt(_)) => attempt(true).await,
                listed => listed,
            }
        };
        call.while_served(query.span.clone(), listing).await
    }

    fn has_one_key(&self) -> bool {
        self.span == KeySpan::of_key(&self.span.from)
    }

    fn read(&self, shared: &Shared, skips_damage: bool) -> Result<Vec<OpenMultipart>, StoreError> {
        let mut page = UploadPage { count_max: self.count_max, ..UploadPage::default() };
        let read = |page: &mut UploadPage, range| {
            each_upload(&shared.store, range, skips_damage, |found| {
                if let Some(shown) = self.shown(found) {
                    page.add(shown);
                }
                !page.is_full()
            })
        };
        if self.has_one_key() {
            read(&mut page, self.range_of_one_key())?;
        } else {
            let index = shared.uploads.index();
            let mut place = IndexPlace::start(&self.span.from, self.after.as_ref());
            for id in index.unreadable() {
                read(&mut page, ScanRange::of_upload(id))?;
            }
            while let Some(next) = index.next_after(&place, self.span.to.as_ref())
                && !page.end().is_some_and(|last| next.is_behind(last))
            {
                read(&mut page, ScanRange::of_upload(next.id()))?;
                place = next;
            }
        }
        Ok(page.uploads.into_values().collect())
    }

    /// Returns the hidden keys that are left to read. The uploads of one key are neighbours, in the order of their numbers.
    fn range_of_one_key(&self) -> ScanRange {
        let key = &self.span.from;
        let range_of = |number| ScanRange::of_upload(UploadId(UploadName { key: key.clone(), number }.id()));
        let passed =
            self.after.as_ref().filter(|last| last.key == key).and_then(|last| range_of(last.number).to);
        ScanRange { from: passed.unwrap_or_else(|| range_of(0).from), to: range_of(u64::MAX).to }
    }

    /// Returns `None` for an upload that is not wanted, or has expired.
    fn shown(&self, found: FoundUpload) -> Option<OpenMultipart> {
        let FoundUpload { upload, expires: [ends, newest], ttl_seconds, record: (token, begun_at) } = found;
        let UploadName { key, number } = &upload.name;
        let is_passed = self.after.as_ref().is_some_and(|last| (key, *number) <= (&last.key, last.number));
        if is_passed || !(self.is_wanted)(*number) || ends <= self.now || !self.span.contains(key) {
            return None;
        }
        // The setting may have changed before or after the newest key was written.
        let ages = [self.ttl_seconds, ttl_seconds]
            .map(|ttl| (u64::from(self.now) + ttl + 1).checked_sub(newest.into()));
        let idle_seconds = ages.into_iter().flatten().min().unwrap_or_default().saturating_sub(1);
        let upload = UnfinishedUpload { idle_seconds, ..upload };
        Some(OpenMultipart { upload, token, begun_at: begun_at.unwrap_or_default().into() })
    }
}

/// The first of the uploads that were added. The index has those with long or unreadable keys out of order.
#[derive(Default)]
struct UploadPage {
    uploads: BTreeMap<(Bytes, u64), OpenMultipart>,
    key_bytes: usize,
    count_max: usize,
}

impl UploadPage {
    fn add(&mut self, found: OpenMultipart) {
        let UploadName { key, number } = found.upload.name.clone();
        let bytes = key.len();
        if self.uploads.insert((key, number), found).is_none() {
            self.key_bytes += bytes;
        }
        while let Some(bytes) = self.uploads.last_key_value().map(|((key, _), _)| key.len())
            && (self.uploads.len() > self.count_max || self.key_bytes - bytes >= KEY_BYTES_MAX)
        {
            self.uploads.pop_last();
            self.key_bytes -= bytes;
        }
    }

    fn is_full(&self) -> bool {
        self.uploads.len() >= self.count_max || self.key_bytes >= KEY_BYTES_MAX
    }

    /// Returns the last upload, if the page is full.
    fn end(&self) -> Option<&UploadName> {
        self.uploads.values().next_back().filter(|_| self.is_full()).map(|last| &last.upload.name)
    }
}
