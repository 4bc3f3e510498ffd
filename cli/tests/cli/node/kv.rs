//! The `Kv` service of the in-memory node against which the tests run kvadmin.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::downloads::{OpenReply, OpenRequest};
use kv_api::kv::*;
use kv_api::listing::{ListRequest, ListedKey, ListedPage};
use kv_api::once::{AtomicWrite, KeyChange, OnceReply, OnceRequest, WriteId};
use kv_api::ranges::{GroupId, KeySpan, MapReply, MapStamp};
use kv_api::uploads::{PartSummary, UploadName, UploadsReply, UploadsRequest};
use kv_api::watch::{Change, ChangedValue, KeysPage, WatchPage, WatchRequest};
use tarpc::context::Context;

use super::{Right, Services, WRITTEN_AT};

impl Kv for Services {
    async fn get(self, _: Context, request: GetRequest) -> Result<Option<GetReply>, KvError> {
        let mut state = self.0.lock().unwrap();
        state.requests += 1;
        state.check_right(Right::Read)?;
        Ok(state.map.get(&request.key).map(|(revision, value)| {
            let range = request.range.unwrap_or(ByteRange { offset: 0, length: u64::MAX });
            let start = range.offset.min(value.len() as u64);
            let end = start.saturating_add(range.length).min(value.len() as u64);
            let part = value.slice(start as usize..end as usize);
            GetReply { value: part, revision: *revision, value_bytes: value.len() as u64, expires_at: None }
        }))
    }

    async fn map(self, _: Context, _: MapStamp) -> Result<Option<MapReply>, KvError> {
        let state = self.0.lock().unwrap();
        Ok(state.stores.front().map(|store| MapReply { group: store.group, map: Some(store.map.clone()) }))
    }

    async fn write_each(self, context: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        self.write_once(context, request).await
    }

    async fn locate(
        self,
        _: Context,
        span: KeySpan,
        _: Revision,
    ) -> Result<Vec<(KeySpan, GroupId)>, KvError> {
        Ok(vec![(span, 1)])
    }

    async fn write(self, _: Context, request: WriteRequest) -> Result<WriteReply, KvError> {
        let is_answered = {
            let mut state = self.0.lock().unwrap();
            state.check_right(Right::Write)?;
            state.answers_write()
        };
        if !is_answered {
            std::future::pending::<()>().await;
        }
        let mut state = self.0.lock().unwrap();
        state.limits.check_write(&request)?;
        state.requests += 1;
        state.write(&request)
    }

    /// Answers an addition as if its key were missing, and makes uploads and puts with attributes. Other writes go without a
    /// session.
    async fn write_once(self, _: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        let mut state = self.0.lock().unwrap();
        let done = |revision| OnceReply::Done { revision, sums: vec![] };
        Ok(match &request.write.changes[..] {
            [KeyChange::Add { summand, .. }] => OnceReply::Done { revision: 1, sums: vec![*summand] },
            [KeyChange::Put { key, value, .. }, KeyChange::Describe { attributes, .. }] => {
                state.put(key.clone(), value.clone());
                state.attributes.insert(key.clone(), attributes.clone());
                done(state.revision)
            }
            [KeyChange::BeginUpload { name }] if !state.cannot_join => done(state.uploads.begin(name)),
            [KeyChange::PutPart { ticket, number, value }] => {
                state.requests += 1;
                state.uploads.put_part(ticket, *number, value.clone());
                done(ticket.token)
            }
            [KeyChange::Join { .. }, ..] => {
                let AtomicWrite { conditions, changes } = request.write;
                let changes = changes.into_iter().map(|change| state.uploads.joined(change)).collect();
                match state.write(&AtomicWrite { conditions, changes }.to_plain().unwrap())? {
                    WriteReply::Done { revision } => done(revision),
                    WriteReply::Refused { check, current } => OnceReply::Refused { op: check, current },
                }
            }
            _ => OnceReply::Off("a fake".into()),
        })
    }

    async fn find_write(self, _: Context, _: WriteId) -> Result<Option<OnceReply>, KvError> {
        Ok(None)
    }

    async fn verify(self, _: Context, _: AtomicWrite) -> Result<WriteReply, KvError> {
        Ok(WriteReply::Done { revision: 0 })
    }

    async fn uploads(self, _: Context, _: UploadsRequest) -> Result<UploadsReply, KvError> {
        let cannot_join = self.0.lock().unwrap().cannot_join;
        Ok(if cannot_join { UploadsReply::Off("a fake".into()) } else { UploadsReply::Listed(Vec::new()) })
    }

    async fn parts(self, _: Context, _: UploadName, _: u32) -> Result<Vec<PartSummary>, KvError> {
        Ok(vec![])
    }

    async fn watch(self, _: Context, request: WatchRequest) -> Result<WatchPage, KvError> {
        let value = Some("red".into());
        let puts = [Some(ChangedValue { value_bytes: 3, expires_at: None, log_expiry: None, value }), None];
        let (after, key) = (request.after.unwrap_or(0), || "fruit/apple".into());
        let changes =
            (after + 1..).zip(puts).map(|(revision, put)| Change { key: key(), revision, put }).collect();
        Ok(WatchPage { changes, through: after + 2, newest: after + 2, ..WatchPage::default() })
    }

    async fn watched_keys(self, _: Context, _: WatchRequest) -> Result<KeysPage, KvError> {
        Ok(KeysPage::default())
    }

    async fn open(self, context: Context, request: OpenRequest) -> Result<Option<GetReply>, KvError> {
        Ok(self.read(context, request).await?.map(|opened| opened.found))
    }

    async fn read(self, context: Context, request: OpenRequest) -> Result<Option<OpenReply>, KvError> {
        let attributes = self.0.lock().unwrap().attributes.get(&request.get.key).cloned().unwrap_or_default();
        let found = self.get(context, request.get).await?;
        Ok(found.map(|found| OpenReply { found, written_at: Some(WRITTEN_AT), attributes }))
    }

    /// Returns all entries in one page.
    async fn list(self, _: Context, request: ListRequest) -> Result<ListedPage, KvError> {
        let state = self.0.lock().unwrap();
        let keys = state.map.iter().filter(|(key, _)| key.starts_with(&request.prefix));
        let entries = keys.map(|(key, (revision, value))| ListedKey {
            key: request.folder_of(key).map_or_else(|| key.clone(), Bytes::copy_from_slice),
            is_folder: request.folder_of(key).is_some(),
            revision: *revision,
            value_bytes: value.len() as u64,
            expires_at: None,
            written_at: Some(WRITTEN_AT),
            attributes: state.attributes.get(key).cloned().unwrap_or_default(),
        });
        let mut entries: Vec<_> = entries.collect();
        entries.dedup_by_key(|entry| entry.key.clone());
        entries.truncate(request.limit as usize);
        Ok(ListedPage { entries, next: None })
    }

    async fn receipts(
        self,
        _: Context,
        _: UploadName,
        _: u16,
        _: u16,
    ) -> Result<Option<kv_api::multipart::ReceiptsPage>, KvError> {
        Ok(None)
    }

    async fn multiparts(
        self,
        _: Context,
        _: UploadsRequest,
    ) -> Result<Vec<kv_api::multipart::OpenMultipart>, KvError> {
        Ok(Vec::new())
    }

    async fn piece(self, _: Context, _: Bytes, _: u64, _: ByteRange) -> Result<Option<GetReply>, KvError> {
        Ok(None)
    }

    async fn close(self, _: Context, _: Bytes, _: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn end_upload(self, _: Context, name: UploadName) -> Result<(), KvError> {
        self.0.lock().unwrap().uploads.end(&name);
        Ok(())
    }

    async fn get_many(self, context: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        self.multi_get(context, request).await
    }

    async fn scan(self, _: Context, request: ScanRequest) -> Result<ScanPage, KvError> {
        let mut state = self.0.lock().unwrap();
        state.check_right(Right::Read)?;
        if request.cursor.is_some() && state.expired_pages > 0 {
            state.expired_pages -= 1;
            return Err(KvError::SnapshotExpired);
        }
        let from = request.cursor.map_or(request.from, |cursor| cursor.from);
        let mut page = ScanPage::default();
        let mut bytes = 0;
        for (key, (revision, value)) in state.map.range(from..) {
            if request.to.as_ref().is_some_and(|to| key >= to) {
                break;
            }
            let item = Item {
                key: key.clone(),
                revision: *revision,
                value_bytes: value.len() as u64,
                value: (!request.keys_only).then(|| value.clone()),
                expires_at: None,
            };
            bytes += item.page_bytes();
            let has_enough_items = request.limit != 0 && page.items.len() >= request.limit as usize;
            let is_full = bytes > u64::from(state.limits.page_bytes_max) && !page.items.is_empty();
            if has_enough_items || is_full {
                page.next = Some(Cursor { snapshot: 1, from: key.clone() });
                break;
            }
            page.items.push(item);
        }
        Ok(page)
    }

    async fn preview(self, context: Context, request: PreviewRequest) -> Result<ScanPage, KvError> {
        let mut page = self.scan(context, request.scan).await?;
        let values = page.items.iter_mut().filter_map(|item| item.value.as_mut());
        values.for_each(|value| value.truncate(request.value_bytes_max as usize));
        Ok(page)
    }

    async fn release(self, _: Context, _snapshot: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn nodes(self, _: Context) -> Result<Vec<String>, KvError> {
        Ok(vec![])
    }

    async fn multi_get(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        Ok(request.gets.iter().map(|_| ShortRead::NotRead).collect())
    }

    /// Reads the whole range forwards, and returns its last keys in descending order.
    async fn reverse(self, context: Context, request: PreviewRequest) -> Result<ScanPage, KvError> {
        let mut scan = request.scan;
        // In this direction, a cursor names the end of the next page, exclusive.
        let end = scan.cursor.take().map(|cursor| cursor.from);
        // Short pages, so that even small scans need several pages.
        const PAGE_ITEMS: usize = 2;
        let limit = scan.limit as usize;
        scan.to = end.or(scan.to);
        scan.limit = 0;
        let mut all = Vec::new();
        loop {
            let found = self.clone().scan(context, scan.clone()).await?;
            all.extend(found.items);
            scan.cursor = found.next;
            if scan.cursor.is_none() {
                break;
            }
        }
        all.reverse();
        let count = if limit == 0 { PAGE_ITEMS } else { PAGE_ITEMS.min(limit) };
        let is_last_page = all.len() <= count;
        all.truncate(count);
        let next =
            all.last().filter(|_| !is_last_page).map(|last| Cursor { snapshot: 1, from: last.key.clone() });
        Ok(ScanPage { items: all, next })
    }
}
