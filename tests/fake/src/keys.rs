//! Keys and values of the fake node.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::downloads::OpenReply;
use kv_api::kv::{
    ByteRange, Check, Cursor, Expect, GetReply, GetRequest, Item, KvRequest, KvResponse, PreviewRequest,
    Revision, ScanPage, ScanRequest, ShortRead, WriteOp, WriteReply, WriteRequest,
};
use kv_api::listing::{ListRequest, ListedKey, ListedPage};
use kv_api::once::{AtomicWrite, KeyChange, OnceReply, OnceRequest};
use kv_api::uploads::UploadsReply;

use crate::{FakeSessions, FakeUploads};

/// Maximum length of a value that a read of several keys returns.
const SHORT_BYTES_MAX: u64 = 100;
/// Maximum number of items in a descending page, so that even small scans need several.
const REVERSE_ITEMS_MAX: usize = 2;

/// Contents of a fake node, which tests may read and set.
#[derive(Default)]
pub struct FakeKeys {
    /// Value and revision of each key.
    pub map: BTreeMap<Bytes, (Bytes, Revision)>,
    /// Encoded attributes of the keys that have some.
    pub attributes: BTreeMap<Bytes, Bytes>,
    /// Unfinished uploads.
    pub uploads: FakeUploads,
    /// Sessions of the clients.
    pub sessions: FakeSessions,
    /// If true, the node refuses uploads, so clients store a long value as an object: in keys of its own.
    pub cannot_join: bool,
    /// Maximum number of items in a page of a scan.
    pub page_items_max: Option<usize>,
    /// Maximum size of a page with several items.
    pub page_bytes_max: Option<u64>,
    /// Bytes of all keys and values that were written.
    pub written_bytes: u64,
    /// Revision of the last operation.
    pub revision: Revision,
}

impl FakeKeys {
    /// Write time of all values: 2023-11-14T22:13:20Z.
    pub const WRITTEN_AT: u64 = 1_700_000_000;

    /// Answers a call as a node without snapshots, times to live and ranges; `None`: it does not know the call.
    pub fn answer(&mut self, request: KvRequest) -> Option<KvResponse> {
        Some(match request {
            KvRequest::Get { request } => KvResponse::Get(Ok(self.get(&request))),
            KvRequest::Read { request } => KvResponse::Read(Ok(self.open(&request.get))),
            KvRequest::Close { .. } => KvResponse::Close(Ok(())),
            KvRequest::MultiGet { request } => KvResponse::MultiGet(Ok(self.get_short(&request.gets))),
            KvRequest::GetMany { request } => KvResponse::GetMany(Ok(self.get_short(&request.gets))),
            KvRequest::Scan { request } => KvResponse::Scan(Ok(self.scan(request))),
            KvRequest::Preview { request } => KvResponse::Preview(Ok(self.preview(request))),
            KvRequest::Reverse { request } => KvResponse::Reverse(Ok(self.reverse(request.scan))),
            KvRequest::Release { .. } => KvResponse::Release(Ok(())),
            KvRequest::List { request } => KvResponse::List(Ok(self.list(&request))),
            KvRequest::Write { request } => KvResponse::Write(Ok(self.write(&request))),
            KvRequest::WriteOnce { request } => KvResponse::WriteOnce(Ok(self.write_once(request))),
            KvRequest::WriteEach { request } => KvResponse::WriteEach(Ok(self.write_once(request))),
            KvRequest::Uploads { .. } if self.cannot_join => {
                KvResponse::Uploads(Ok(UploadsReply::Off("a fake".into())))
            }
            KvRequest::Uploads { .. } => KvResponse::Uploads(Ok(UploadsReply::Listed(Vec::new()))),
            KvRequest::EndUpload { name } => {
                self.uploads.end(&name);
                KvResponse::EndUpload(Ok(()))
            }
            KvRequest::Nodes {} => KvResponse::Nodes(Ok(Vec::new())),
            KvRequest::Locate { span, .. } => KvResponse::Locate(Ok(vec![(span, 1)])),
            _ => return None,
        })
    }

    /// Stores a value without attributes.
    pub fn put(&mut self, key: Bytes, value: Bytes) {
        self.revision += 1;
        self.written_bytes += (key.len() + value.len()) as u64;
        self.attributes.remove(&key);
        self.map.insert(key, (value, self.revision));
    }

    fn get(&self, request: &GetRequest) -> Option<GetReply> {
        let (value, revision) = self.map.get(&request.key)?;
        let value_bytes = value.len() as u64;
        let range = request.range.unwrap_or(ByteRange { offset: 0, length: u64::MAX });
        let start = range.offset.min(value_bytes);
        let end = start.saturating_add(range.length).min(value_bytes);
        let value = value.slice(start as usize..end as usize);
        Some(GetReply { value, revision: *revision, value_bytes, expires_at: None })
    }

    fn open(&self, request: &GetRequest) -> Option<OpenReply> {
        let attributes = self.attributes.get(&request.key).cloned().unwrap_or_default();
        Some(OpenReply { found: self.get(request)?, written_at: Some(Self::WRITTEN_AT), attributes })
    }

    fn get_short(&self, requests: &[GetRequest]) -> Vec<ShortRead> {
        let answer = |request| match self.get(request) {
            Some(found) if found.value_bytes > SHORT_BYTES_MAX => ShortRead::NotRead,
            Some(found) => ShortRead::Found(found),
            None => ShortRead::Missing,
        };
        requests.iter().map(answer).collect()
    }

    /// Returns all items of the request's range, in ascending order.
    fn items(&self, request: &ScanRequest) -> impl Iterator<Item = Item> {
        let is_inside = |key: &Bytes| request.to.as_ref().is_none_or(|to| key < to);
        let entries = self.map.range(request.from.clone()..).take_while(move |(key, _)| is_inside(key));
        entries.map(|(key, (value, revision))| Item {
            key: key.clone(),
            revision: *revision,
            value_bytes: value.len() as u64,
            value: (!request.keys_only).then(|| value.clone()),
            expires_at: None,
        })
    }

    fn scan(&self, mut request: ScanRequest) -> ScanPage {
        if let Some(cursor) = request.cursor.take() {
            request.from = cursor.from;
        }
        let items_max = limit_of(&request).min(self.page_items_max.unwrap_or(usize::MAX));
        let mut page = ScanPage::default();
        let mut bytes = 0;
        for item in self.items(&request) {
            bytes += item.page_bytes();
            let is_full = self.page_bytes_max.is_some_and(|max| bytes > max) && !page.items.is_empty();
            if page.items.len() == items_max || is_full {
                page.next = Some(Cursor { snapshot: 1, from: item.key });
                break;
            }
            page.items.push(item);
        }
        page
    }

    fn preview(&self, request: PreviewRequest) -> ScanPage {
        let mut page = self.scan(request.scan);
        for value in page.items.iter_mut().filter_map(|item| item.value.as_mut()) {
            value.truncate(request.value_bytes_max as usize);
        }
        page
    }

    fn reverse(&self, mut request: ScanRequest) -> ScanPage {
        // In this direction, a cursor names the end of the next page, exclusive.
        if let Some(cursor) = request.cursor.take() {
            request.to = Some(cursor.from);
        }
        let all: Vec<Item> = self.items(&request).collect();
        let count = limit_of(&request).min(REVERSE_ITEMS_MAX);
        let has_more = all.len() > count;
        let items: Vec<Item> = all.into_iter().rev().take(count).collect();
        let next =
            items.last().filter(|_| has_more).map(|last| Cursor { snapshot: 1, from: last.key.clone() });
        ScanPage { items, next }
    }

    /// Returns all entries in one page.
    fn list(&self, request: &ListRequest) -> ListedPage {
        let keys = self.map.iter().filter(|(key, _)| key.starts_with(&request.prefix));
        let entries = keys.map(|(key, (value, revision))| ListedKey {
            key: request.folder_of(key).map_or_else(|| key.clone(), Bytes::copy_from_slice),
            is_folder: request.folder_of(key).is_some(),
            revision: *revision,
            value_bytes: value.len() as u64,
            expires_at: None,
            written_at: Some(Self::WRITTEN_AT),
            attributes: self.attributes.get(key).cloned().unwrap_or_default(),
        });
        let mut entries: Vec<_> = entries.collect();
        entries.dedup_by_key(|entry| entry.key.clone());
        entries.truncate(request.limit as usize);
        ListedPage { entries, next: None }
    }

    fn write(&mut self, request: &WriteRequest) -> WriteReply {
        for (check, Check { key, expect }) in (0..).zip(&request.checks) {
            let current = self.map.get(key).map(|(_, revision)| *revision);
            if *expect != current.map_or(Expect::Absent, Expect::Revision) {
                return WriteReply::Refused { check, current };
            }
        }
        let revision = self.revision + 1;
        for op in &request.ops {
            match op {
                WriteOp::Put { key, value, .. } => self.put(key.clone(), value.clone()),
                WriteOp::Delete { key } => {
                    self.revision += 1;
                    self.map.remove(key);
                }
            }
        }
        WriteReply::Done { revision }
    }

    fn write_once(&mut self, request: OnceRequest) -> OnceReply {
        if let Some(answer) = self.sessions.known_answer(request.id) {
            return answer;
        }
        let answer = self.apply(request.write);
        self.sessions.remember(request.id, &answer);
        answer
    }

    /// Answers an addition as if its key were missing, and makes uploads and puts with attributes. Other writes must go without a
    /// session.
    fn apply(&mut self, write: AtomicWrite) -> OnceReply {
        let done = |revision| OnceReply::Done { revision, sums: vec![] };
        match &write.changes[..] {
            [KeyChange::Add { summand, .. }] => OnceReply::Done { revision: 1, sums: vec![*summand] },
            [KeyChange::Put { key, value, .. }, KeyChange::Describe { attributes, .. }] => {
                self.put(key.clone(), value.clone());
                self.attributes.insert(key.clone(), attributes.clone());
                done(self.revision)
            }
            [KeyChange::BeginUpload { name }] if !self.cannot_join => done(self.uploads.begin(name)),
            [KeyChange::PutPart { ticket, number, value }] => {
                self.uploads.put_part(ticket, *number, value.clone());
                done(ticket.token)
            }
            [KeyChange::Join { .. }, ..] => {
                let changes = write.changes.into_iter().map(|change| self.uploads.joined(change)).collect();
                match self.write(&AtomicWrite { changes, ..write }.to_plain().unwrap()) {
                    WriteReply::Done { revision } => done(revision),
                    WriteReply::Refused { check, current } => OnceReply::Refused { op: check, current },
                }
            }
            // As an older node does for a value without parts.
            [KeyChange::Touch { .. }] => OnceReply::Refused { op: 0, current: None },
            _ => OnceReply::Off("a fake".into()),
        }
    }
}

fn limit_of(request: &ScanRequest) -> usize {
    if request.limit == 0 { usize::MAX } else { request.limit as usize }
}
