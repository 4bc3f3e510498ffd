//! Answers the calls of `ls`, `get`, `du` and `export` from a stopped store. Its state never changes, so a page needs no snapshot.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use kv_api::admin::{AdminRequest, AdminResponse, ClusterStatus};
use kv_api::downloads::{OpenReply, OpenRequest};
use kv_api::kv::{
    ByteRange, Cursor, GetReply, GetRequest, Item, KvRequest, KvResponse, ScanPage, ScanRequest, ShortRead,
};
use kv_api::limits::MULTI_GET_MAX;
use kv_api::listing::{ListRequest, ListedKey, ListedPage, PAGE_ENTRIES_MAX};
use kv_api::overview::{PrefixUsage, UsageSums};
use kv_api::ranges::{KeySpan, RecordedGroup, SpanSet};
use kv_api::versions::{
    KeptUsage, KeptUsagePage, ObjectVersion, ObjectVersionsPage, OpenedVersion, VersionChoice, VersionSubset,
};
use kv_api::{KvError, Limits};
use kv_lsm::keeping::{NULL_VERSION, VersionStamp, VersionStep, kept_range, object_of};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{ScanItem, ScanOrder, ScanRange, StoreError, VersionUse};
use kv_tools::offline::{KeyLoss, StoppedStore};

use super::omissions::Omissions;
use crate::keys;
use crate::paged::SHORT_BYTES_MAX;
use crate::stored::kept::facts_of;
use crate::stored::reserved::meaning;

/// Length of the keys, attributes and values after which a page ends.
const PAGE_BYTES: u64 = 1 << 20;

/// The keys of a stopped store, as the clients of its node see them.
pub(super) struct StoppedKeys {
    pub store: StoppedStore,
    pub omissions: Omissions,
    /// `None` in a store without ranges.
    group: Option<RecordedGroup>,
    /// Keys of this group. Others are outdated or incomplete copies of a move.
    owned: SpanSet,
    /// Prefixes of the keys in key spaces.
    key_spaces: Vec<Vec<u8>>,
    has_objects: bool,
    /// Open downloads by their number, each with the revision or id that its pieces carry. The client closes each one.
    downloads: Mutex<BTreeMap<u64, (ScanItem, u64)>>,
}

/// Space that a page has left.
struct PageRest {
    entries: u32,
    bytes: u64,
}

impl PageRest {
    /// `limit`: the maximum number of entries; 0: the default.
    fn new(limit: u32) -> Self {
        Self {
            entries: if limit == 0 { PAGE_ENTRIES_MAX } else { limit.min(PAGE_ENTRIES_MAX) },
            bytes: PAGE_BYTES,
        }
    }

    /// Counts an entry of this size. Returns true if the page is full.
    fn ends_with(&mut self, bytes: u64) -> bool {
        self.entries -= 1;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.entries == 0 || self.bytes == 0
    }
}

impl StoppedKeys {
    pub(super) fn new(store: StoppedStore, group: Option<RecordedGroup>, has_objects: bool) -> Self {
        Self {
            owned: group.as_ref().map_or_else(|| KeySpan::default().into(), |group| group.owned.clone()),
            key_spaces: store.key_spaces().into_iter().map(|(_, prefix)| prefix).collect(),
            store,
            omissions: Omissions::default(),
            group,
            has_objects,
            downloads: Mutex::default(),
        }
    }

    /// Answers a call about keys; `None`: none of the commands makes it.
    pub(super) fn answer(&self, request: KvRequest) -> Option<KvResponse> {
        let wire = |error| self.to_wire(error);
        Some(match request {
            KvRequest::Get { request } => KvResponse::Get(self.get(&request).map_err(wire)),
            KvRequest::MultiGet { request } => {
                KvResponse::MultiGet(Ok(vec![ShortRead::NotRead; request.gets.len()]))
            }
            KvRequest::GetMany { request } => {
                let gets = request.gets.iter().take(MULTI_GET_MAX);
                KvResponse::GetMany(Ok(gets
                    .map(|get| self.get_short(get).unwrap_or(ShortRead::NotRead))
                    .collect()))
            }
            KvRequest::Read { request } => KvResponse::Read(self.open(&request).map_err(wire)),
            KvRequest::OpenVersion { request, choice: VersionChoice::Id(id) } => {
                KvResponse::OpenVersion(self.open_version(&request, id).map_err(wire))
            }
            KvRequest::Piece { download, range, .. } => {
                KvResponse::Piece(self.piece(download, range).map_err(wire))
            }
            KvRequest::Close { download, .. } => {
                self.downloads().remove(&download);
                KvResponse::Close(Ok(()))
            }
            KvRequest::Scan { request } => KvResponse::Scan(self.scan(request).map_err(wire)),
            KvRequest::Release { .. } => KvResponse::Release(Ok(())),
            KvRequest::List { request } => KvResponse::List(self.list(&request).map_err(wire)),
            KvRequest::Versions { request } if request.filter == Some(VersionSubset::WithHistory) => {
                KvResponse::Versions(self.latest_versions(&request.list).map_err(wire))
            }
            KvRequest::KeptUsage { request, cursor } => {
                KvResponse::KeptUsage(self.kept_usage(&request, cursor).map_err(wire))
            }
            // Without a map, the client asks no other group.
            KvRequest::Map { .. } => KvResponse::Map(Ok(None)),
            KvRequest::Nodes {} => KvResponse::Nodes(Ok(Vec::new())),
            _ => return None,
        })
    }

    /// Answers a call of `du`.
    pub(super) fn answer_admin(&self, request: AdminRequest) -> Option<AdminResponse> {
        Some(match request {
            AdminRequest::PrefixUsage { prefix, keys: None, limit } => {
                let usage = self.usage(&prefix, limit).map_err(|error| self.to_wire(error));
                AdminResponse::PrefixUsage(usage.map(|usage| (usage, KeySpan::prefix(&prefix).into())))
            }
            // The sign of life during a long request.
            AdminRequest::ClusterStatus {} => {
                let status = kv_api::report!(ClusterStatus {
                    cluster_id: String::new(),
                    leader_id: None,
                    nodes: Vec::new()
                });
                AdminResponse::ClusterStatus(Ok(status))
            }
            _ => return None,
        })
    }

    /// Converts an error to one that the client does not repeat.
    fn to_wire(&self, error: StoreError) -> KvError {
        match error {
            StoreError::Invalid(why) => KvError::invalid(why),
            StoreError::Compacted { oldest, .. } => KvError::Compacted { oldest },
            _ if error.object_error().is_some() && !self.has_objects => KvError::Failed(
                "the value is in a cold file: add --cold URL, or --value-dir PATH for each value disk".into(),
            ),
            _ if error.is_damage() => KvError::corrupt(error.without_advice()),
            _ => KvError::failed(crate::offline::failure(error).to_string()),
        }
    }

    /// Returns true for a key of the system, which may have a secret, and for one of a dropped key space.
    fn is_hidden(&self, key: &[u8]) -> bool {
        key.starts_with(RESERVED_PREFIX)
            && !self.key_spaces.iter().any(|prefix| key.starts_with(prefix))
            && meaning(key, None).is_some()
    }

    /// Names the losses that concern an answer about these keys. `found`: the sequence number of the only version in it.
    fn name_losses(&self, read: &KeySpan, found: Option<u64>) {
        let uncommitted = self.store.uncommitted_keys().range(read.from.clone()..);
        for key in uncommitted.take_while(|key| read.contains(key)) {
            if self.owned.contains(key) && !self.is_hidden(key) {
                self.omissions.add_uncommitted(key);
            }
        }
        let lost_ranges = self.group.iter().flat_map(|group| group.lost.spans()).map(|span| KeyLoss {
            keys: range_of(span),
            newest: 0,
            why: "their range is lost, and waits for `kvadmin restore`".into(),
        });
        for loss in self.store.losses().into_iter().chain(lost_ranges) {
            if found.is_none_or(|found| found <= loss.newest) {
                self.owned.within(read).for_each(|own| self.omissions.add_loss(loss.clone(), &own));
            }
        }
    }

    /// Names the losses among the old versions of these keys. `found`: as for [`Self::name_losses`].
    fn name_lost_versions(&self, read: &KeySpan, found: Option<u64>) {
        for ScanRange { from, to } in self.owned.within(read).map(|own| kept_range(&range_of(&own))) {
            let hidden = KeySpan { from, to };
            let losses = self.store.losses().into_iter().filter(|loss| found <= Some(loss.newest));
            losses.for_each(|loss| self.omissions.add_loss(loss, &hidden));
        }
    }

    /// Refuses what a node refuses, a key of another group, and a past revision that only a node can translate.
    fn admit(&self, key: Option<&[u8]>, revision: Option<u64>) -> Result<(), StoreError> {
        let why = match key {
            Some([]) => "a key must not be empty".into(),
            Some(key) if self.is_hidden(key) => {
                format!("{} is a key of the system: see `kvadmin find`", keys::format(key))
            }
            // It may well exist.
            Some(key) if !self.owned.contains(key) => {
                format!("{} belongs to another group: read a directory of that group", keys::format(key))
            }
            _ if revision.is_some() && self.group.is_some() => {
                "in a store with ranges, --revision needs a running node".into()
            }
            _ => return Ok(()),
        };
        Err(StoreError::Invalid(why))
    }

    fn find(&self, GetRequest { key, at_revision, .. }: &GetRequest) -> Result<Option<ScanItem>, StoreError> {
        self.admit(Some(key), *at_revision)?;
        let found = self.store.find(key, *at_revision)?;
        self.name_losses(&KeySpan::of_key(key), found.as_ref().map(|item| item.revision));
        Ok(found)
    }

    /// Returns a range of a version.
    fn reply(&self, item: &ScanItem, range: std::ops::Range<u64>) -> Result<GetReply, StoreError> {
        Ok(GetReply {
            value: self.store.read(item, range)?,
            revision: item.client_revision(),
            value_bytes: item.slot.value_bytes(),
            expires_at: self.store.expires_at(item.slot.expires()),
        })
    }

    fn get(&self, request: &GetRequest) -> Result<Option<GetReply>, StoreError> {
        let reply = |item: ScanItem| self.reply(&item, request.offsets_in(item.slot.value_bytes()));
        self.find(request)?.map(reply).transpose()
    }

    /// Returns `None` unless the value is short and intact. The client then asks for it alone, and gets the reason.
    fn get_short(&self, request: &GetRequest) -> Option<ShortRead> {
        let item = self.find(request).ok()?.filter(|item| item.slot.value_bytes() <= SHORT_BYTES_MAX)?;
        self.reply(&item, request.offsets_in(item.slot.value_bytes())).ok().map(ShortRead::Found)
    }

    fn open(&self, request: &OpenRequest) -> Result<Option<OpenReply>, StoreError> {
        self.find(&request.get)?
            .map(|item| self.begin_download(request, item.client_revision(), item))
            .transpose()
    }

    /// Takes time in proportion to the versions that are newer than the result.
    fn open_version(&self, request: &OpenRequest, id: u64) -> Result<Option<OpenedVersion>, StoreError> {
        let key = &request.get.key;
        self.admit(Some(key), None)?;
        let span = KeySpan::of_key(key);
        let needs_history = false;
        let mut scan = self.store.versions(range_of(&span), needs_history)?;
        let mut unlimited = u64::MAX;
        let mut found = None;
        while found.is_none()
            && let VersionStep::Version(version) = scan.next_within(&mut unlimited)?
        {
            found = Some(version).filter(|it| it.stamp.id == id || it.stamp.is_null && id == NULL_VERSION);
        }
        // A lost write may have replaced or removed the version.
        let revision = found.as_ref().map(|version| version.item.revision);
        self.name_losses(&span, revision);
        self.name_lost_versions(&span, revision);
        let Some(version) = found else { return Ok(None) };
        let is_current = version.item.key == *key;
        let opened = self.begin_download(request, version.stamp.id, version.item)?;
        Ok(Some(OpenedVersion { opened, facts: facts_of(&version.stamp), is_current }))
    }

    /// Returns the wanted bytes if they are few. Otherwise keeps the version for its pieces, which carry `number`.
    fn begin_download(
        &self,
        request: &OpenRequest,
        number: u64,
        item: ScanItem,
    ) -> Result<OpenReply, StoreError> {
        let wanted = request.get.offsets_in(item.slot.value_bytes());
        let is_short = wanted.end - wanted.start <= request.whole_bytes_max.into();
        let found = self.reply(&item, if is_short { wanted } else { 0..0 })?;
        let opened =
            OpenReply { found, written_at: item.written_at().map(u64::from), attributes: item.attributes() };
        if !is_short {
            self.downloads().insert(request.download, (item, number));
        }
        Ok(opened)
    }

    fn piece(&self, download: u64, range: ByteRange) -> Result<Option<GetReply>, StoreError> {
        let Some((item, revision)) = self.downloads().get(&download).cloned() else { return Ok(None) };
        Ok(Some(GetReply { revision, ..self.reply(&item, range.offsets_in(item.slot.value_bytes()))? }))
    }

    fn downloads(&self) -> MutexGuard<'_, BTreeMap<u64, (ScanItem, u64)>> {
        self.downloads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists a key whose value cannot be read without the value.
    fn scan(&self, request: ScanRequest) -> Result<ScanPage, StoreError> {
        let ScanRequest {
            from, to, limit, keys_only, value_bytes_max, is_reverse, cursor, at_revision, ..
        } = request;
        self.admit(None, at_revision)?;
        let order = if is_reverse { ScanOrder::Descending } else { ScanOrder::Ascending };
        let mut span = match cursor {
            Some(cursor) if is_reverse => KeySpan { from, to: Some(cursor.from) },
            cursor => KeySpan { from: cursor.map_or(from, |cursor| cursor.from), to },
        };
        let mut own = Vec::from_iter(self.owned.within(&span));
        if is_reverse {
            own.reverse();
        }
        let mut page = ScanPage::default();
        let mut rest = PageRest::new(limit);
        'page: for own in own {
            for found in self.store.scan(range_of(&own), order, at_revision)? {
                let found = found?;
                if self.is_hidden(&found.key) {
                    continue;
                }
                let GetReply { revision, value_bytes, expires_at, .. } = self.reply(&found, 0..0)?;
                let wanted_bytes = value_bytes.min(value_bytes_max.unwrap_or(u64::MAX));
                let is_too_long =
                    found.parts().is_some() && wanted_bytes > Limits::default().value_bytes_max.into();
                let read = (!keys_only && !is_too_long).then(|| self.store.read(&found, 0..wanted_bytes));
                let name_skipped = |error| self.omissions.add_value(&found.key, &self.to_wire(error));
                // A copy, because the start of a value would keep all of it in memory.
                let value =
                    read.and_then(|read| read.map_err(name_skipped).ok()).map(|value| value.to_vec().into());
                let item = Item { key: found.key.clone(), revision, value_bytes, value, expires_at };
                let is_full = rest.ends_with(item.page_bytes());
                page.items.push(item);
                if is_full {
                    let next = if is_reverse { found.key } else { after(&found.key) };
                    if is_reverse {
                        span.from = next.clone();
                    } else {
                        span.to = Some(next.clone());
                    }
                    page.next = Some(Cursor { snapshot: 0, from: next });
                    break 'page;
                }
            }
        }
        self.name_losses(&span, None);
        Ok(page)
    }

    /// Returns the own keys that are left of a list.
    fn rest_of(&self, request: &ListRequest) -> Vec<KeySpan> {
        let span =
            KeySpan::prefix(&request.prefix).overlap(&KeySpan { from: request.from.clone(), to: None });
        span.iter().flat_map(|span| self.owned.within(span)).collect()
    }

    fn entry(&self, key: Bytes, item: &ScanItem) -> ListedKey {
        ListedKey {
            key,
            is_folder: false,
            revision: item.client_revision(),
            value_bytes: item.slot.value_bytes(),
            expires_at: self.store.expires_at(item.slot.expires()),
            written_at: item.written_at().map(u64::from),
            attributes: item.attributes(),
        }
    }

    fn list(&self, request: &ListRequest) -> Result<ListedPage, StoreError> {
        let mut entries = Vec::new();
        let mut rest = PageRest::new(request.limit);
        for own in self.rest_of(request) {
            let mut scan = self.store.scan(range_of(&own), ScanOrder::Ascending, None)?;
            while let Some(item) = scan.next().transpose()? {
                if self.is_hidden(&item.key) {
                    continue;
                }
                let folder = request.folder_of(&item.key);
                let name = Bytes::copy_from_slice(folder.unwrap_or(&item.key));
                let entry = ListedKey { is_folder: folder.is_some(), ..self.entry(name, &item) };
                let next = folder.map_or(Some(after(&item.key)), kv_client::prefix_end);
                let is_full = rest.ends_with(entry.page_bytes());
                entries.push(entry);
                // A folder may reach into the next interval of this group.
                if is_full || next.as_ref().is_none_or(|next| !own.contains(next)) {
                    self.name_losses(&KeySpan { from: own.from, to: Some(after(&item.key)) }, None);
                    return Ok(ListedPage { entries, next });
                }
                if let Some(next) = next.filter(|_| folder.is_some()) {
                    scan.seek(&next)?;
                }
            }
            self.name_losses(&own, None);
        }
        Ok(ListedPage { entries, next: None })
    }

    /// Lists only the latest version of each key that has old ones: `ls --deleted` needs no others.
    fn latest_versions(&self, request: &ListRequest) -> Result<ObjectVersionsPage, StoreError> {
        let mut page = ObjectVersionsPage::default();
        let mut rest = PageRest::new(request.limit);
        let mut unlimited = u64::MAX;
        let needs_history = true;
        for mut own in self.rest_of(request) {
            let mut scan = self.store.versions(range_of(&own), needs_history)?;
            while page.next.is_none()
                && let VersionStep::Version(version) = scan.next_within(&mut unlimited)?
            {
                let next = after(&version.key);
                scan.seek(&next)?;
                let stored = self.entry(version.key, &version.item);
                if rest.ends_with(stored.page_bytes()) {
                    own.to = Some(next.clone());
                    page.next = Some((next, None));
                }
                page.entries.push(ObjectVersion { stored, facts: facts_of(&version.stamp), is_latest: true });
            }
            self.name_losses(&own, None);
            self.name_lost_versions(&own, None);
            if page.next.is_some() {
                break;
            }
        }
        Ok(ObjectVersionsPage { read: page.entries.len() as u64, ..page })
    }

    /// `cursor`: the first hidden key.
    fn kept_usage(&self, request: &ListRequest, cursor: Bytes) -> Result<KeptUsagePage, StoreError> {
        let mut rows = Vec::<KeptUsage>::new();
        let mut rest = PageRest::new(request.limit);
        for own in self.rest_of(request) {
            let hidden = kept_range(&range_of(&own));
            for item in
                self.store.scan_stored(ScanRange { from: hidden.from.max(cursor.clone()), ..hidden })?
            {
                let item = item?;
                let Some(key) = object_of(&item.key) else { continue };
                let markers = u64::from(VersionStamp::of(&item).is_marker);
                let name = key.slice_ref(request.folder_of(&key).unwrap_or(&key));
                let row = KeptUsage { name, versions: 1 - markers, bytes: item.slot.value_bytes(), markers };
                if let Some(last) = rows.last_mut().filter(|last| last.name == row.name) {
                    last.add(&row);
                    continue;
                }
                rows.push(row);
                if rest.ends_with(key.len() as u64) {
                    return Ok(KeptUsagePage { rows, next: Some((request.from.clone(), after(&item.key))) });
                }
            }
            self.name_lost_versions(&own, None);
        }
        Ok(KeptUsagePage { rows, next: None })
    }

    fn usage(&self, prefix: &[u8], limit: u32) -> Result<PrefixUsage, StoreError> {
        let mut sums = UsageSums::new(prefix.len(), limit);
        let rules = self.store.keep_rules();
        let span = KeySpan::prefix(prefix);
        for own in self.owned.within(&span) {
            self.store.visit(&range_of(&own), &mut |version| {
                if version.counts_for_key(&rules) && !self.is_hidden(version.key) {
                    let is_past = version.usage == VersionUse::Past;
                    sums.add(version.key, version.value.value_bytes(), is_past, version.first_part());
                }
            })?;
        }
        self.name_losses(&span, None);
        Ok(sums.finish())
    }
}

fn range_of(span: &KeySpan) -> ScanRange {
    ScanRange { from: span.from.clone(), to: span.to.clone() }
}

/// Returns the first key after this one.
fn after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}
