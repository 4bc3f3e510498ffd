//! Keys and values of the fake node.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::buckets::{BucketSize, ExpirySums};
use kv_api::downloads::OpenReply;
use kv_api::kv::{
    ByteRange, Check, Cursor, Expect, GetReply, GetRequest, Item, KvRequest, KvResponse, Revision, ScanPage,
    ScanRequest, ShortRead, WriteReply,
};
use kv_api::listing::{ListRequest, ListedKey, ListedPage};
use kv_api::once::{AtomicWrite, Condition, KeyChange, OnceReply, OnceRequest};
use kv_api::versions::{
    KeptUsagePage, NULL_ID, ObjectVersion, ObjectVersionsPage, OpenedVersion, VersionChoice, VersionFacts,
    VersionsRequest,
};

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

    /// Answers a call as a node without snapshots, times to live, old versions and ranges; `None`: it does not know the call.
    pub fn answer(&mut self, request: KvRequest) -> Option<KvResponse> {
        Some(match request {
            KvRequest::Get { request } => KvResponse::Get(Ok(self.get(&request))),
            KvRequest::Read { request } => KvResponse::Read(Ok(self.open(&request.get))),
            KvRequest::Close { .. } => KvResponse::Close(Ok(())),
            KvRequest::MultiGet { request } => KvResponse::MultiGet(Ok(self.get_short(&request.gets))),
            KvRequest::GetMany { request } => KvResponse::GetMany(Ok(self.get_short(&request.gets))),
            KvRequest::Scan { request } if request.is_reverse => KvResponse::Scan(Ok(self.reverse(request))),
            KvRequest::Scan { request } => KvResponse::Scan(Ok(self.scan(request))),
            KvRequest::Release { .. } => KvResponse::Release(Ok(())),
            KvRequest::List { request } => KvResponse::List(Ok(self.list(&request))),
            KvRequest::Versions { request } => KvResponse::Versions(Ok(self.versions(&request))),
            KvRequest::OpenVersion { request, choice } => {
                KvResponse::OpenVersion(Ok(self.open_version(&request.get, choice)))
            }
            KvRequest::KeptUsage { .. } => KvResponse::KeptUsage(Ok(KeptUsagePage::default())),
            KvRequest::BucketSizes { prefixes } => KvResponse::BucketSizes(Ok(prefixes
                .iter()
                .map(|prefix| Some(self.size_of(prefix)))
                .collect())),
            KvRequest::ExpirySums { request, rules, now } => {
                KvResponse::ExpirySums(Ok((ExpirySums::of(&rules, &self.list(&request).entries, now), None)))
            }
            KvRequest::Write { request } => KvResponse::Write(Ok(self.apply(request.into())?.0)),
            KvRequest::WriteOnce { request } => KvResponse::WriteOnce(Ok(self.write_once(request)?)),
            KvRequest::FindWrite { id } => KvResponse::FindWrite(Ok(self.sessions.known_answer(id).map(Ok))),
            KvRequest::Uploads { .. } => KvResponse::Uploads(Ok(Vec::new())),
            KvRequest::Multiparts { .. } => KvResponse::Multiparts(Ok(Vec::new())),
            KvRequest::Feeds { .. } => KvResponse::Feeds(Ok(Vec::new())),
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
            value: (!request.keys_only).then(|| {
                value.slice(..value.len().min(request.value_bytes_max.map_or(usize::MAX, |max| max as usize)))
            }),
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

    /// Only the limit of the request ends a page.
    fn list(&self, request: &ListRequest) -> ListedPage {
        let keys = self.map.range(request.from.clone()..).filter(|(key, _)| key.starts_with(&request.prefix));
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
        let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
        let next = entries.get(limit).map(|entry| entry.key.clone());
        entries.truncate(limit);
        ListedPage { entries, next }
    }

    /// Lists each value as the null version of its key.
    fn versions(&self, request: &VersionsRequest) -> ObjectVersionsPage {
        let version = |stored: ListedKey| ObjectVersion {
            facts: null_version(stored.revision),
            stored,
            is_latest: true,
        };
        let mut keys = self.list(&request.list).entries;
        keys.retain(|stored| request.to.as_ref().is_none_or(|to| stored.key < to));
        ObjectVersionsPage {
            read: keys.len() as u64,
            entries: keys.into_iter().map(version).collect(),
            next: None,
        }
    }

    fn open_version(&self, request: &GetRequest, choice: VersionChoice) -> Option<OpenedVersion> {
        let opened = self
            .open(request)
            .filter(|_| matches!(choice, VersionChoice::Latest | VersionChoice::Id(NULL_ID)))?;
        Some(OpenedVersion { facts: null_version(opened.found.revision), opened, is_current: true })
    }

    fn size_of(&self, prefix: &[u8]) -> BucketSize {
        let mut size = BucketSize::default();
        for (_, (value, _)) in self.map.iter().filter(|(key, _)| key.starts_with(prefix)) {
            size.keys += 1;
            size.value_bytes += value.len() as u64;
        }
        size
    }

    fn write_once(&mut self, request: OnceRequest) -> Option<OnceReply> {
        if let Some(answer) = self.sessions.known_answer(request.id) {
            return Some(answer);
        }
        let answer = match self.apply(request.write)? {
            (WriteReply::Done { revision }, sums) => OnceReply::Done { revision, sums },
            (WriteReply::Refused { check, current }, _) => OnceReply::Refused { op: check, current },
        };
        self.sessions.remember(request.id, &answer);
        Some(answer)
    }

    /// Returns the outcome and the sums; `None` for a condition or a change that the fake does not know. Answers an addition as
    /// if its key were missing.
    fn apply(&mut self, write: AtomicWrite) -> Option<(WriteReply, Vec<i64>)> {
        let mut sums = Vec::new();
        for (check, condition) in (0..).zip(&write.conditions) {
            let Condition::Key(Check { key, expect }) = condition else { return None };
            let current = self.map.get(key).map(|(_, revision)| *revision);
            if *expect != current.map_or(Expect::Absent, Expect::Revision) {
                return Some((WriteReply::Refused { check, current }, sums));
            }
        }
        let mut revision = self.revision + 1;
        for change in write.changes {
            match self.uploads.joined(change) {
                KeyChange::Put { key, value, .. } => self.put(key, value),
                KeyChange::Describe { key, attributes } => _ = self.attributes.insert(key, attributes),
                KeyChange::Origin { .. } => {}
                KeyChange::Delete { key } => {
                    self.revision += 1;
                    self.map.remove(&key);
                }
                KeyChange::Touch { key, .. } => {
                    self.revision += 1;
                    self.map.get_mut(&key)?.1 = self.revision;
                }
                KeyChange::Add { summand, .. } => sums.push(summand),
                KeyChange::BeginUpload { name } => revision = self.uploads.begin(&name),
                KeyChange::PutPart { ticket, number, value } => self.uploads.put_part(&ticket, number, value),
                _ => return None,
            }
        }
        Some((WriteReply::Done { revision }, sums))
    }
}

fn null_version(id: Revision) -> VersionFacts {
    VersionFacts { id, is_null: true, ..VersionFacts::default() }
}

fn limit_of(request: &ScanRequest) -> usize {
    if request.limit == 0 { usize::MAX } else { request.limit as usize }
}
