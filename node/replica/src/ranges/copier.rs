//! Copies a range to its target while clients change it: first all keys, then in rounds those that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::ranges::{KeySpan, MappedGroup, quoted};
use kv_lsm::keeping::{KeepOrder, object_of, visit_changes_with_kept};
use kv_lsm::{LogTime, PartPointers, PartsName, ScanItem, ScanStep, Store, StoreError};
use kv_vlog::PartList;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::ages::MovedAges;
use super::group::OwnGroup;
use super::links::{GroupLinks, group_call};
use super::moved_parts::{MovedParts, PartsHolder};
use super::record::MoveTicket;
use super::state::{kept_span, scan_range};
use super::uploads::upload_items;
use super::wire::{MovedContent, MovedVersion, PAGE_VERSIONS_MAX, hash_of};
use crate::healing::losses::with_advice;

/// Length of the keys and values after which a page ends.
pub(super) const PAGE_BYTES: u64 = 4 << 20;
/// Bytes that a version counts besides its key and value, and a changed key besides itself.
const ITEM_BYTES: u64 = 64;
/// Maximum memory of the keys that wait for the next round.
const CHANGED_BYTES_MAX: u64 = 64 << 20;
/// Number of joins in a page from which on it takes none with shared parts. Each may need some MiB of memory while it is applied.
const JOINS_MAX: usize = 16;
/// Number of parts from which on their joins are sent without waiting for further ones.
const WAITING_PARTS_MAX: usize = 1_024;
/// Number of changed keys that are looked up together. Their versions keep files from being deleted.
const LOOKUPS_MAX: usize = 256;
/// Number of changes after which a reader of their list lets writes continue.
const EXAMINED_MAX: usize = 4096;
/// Number of versions, deleted ones included, after which a scan returns.
const SCANNED_MAX: u64 = 250_000;
/// Time for a page, which may wait for an election; and further time for each MiB.
const PAGE_TIME: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(2));
/// Time between two reads of the list of changes while the copier waits.
const WAIT_STEP: Duration = Duration::from_millis(100);

/// A version of the next page, and the bytes to read for it.
type PendingVersion = (MovedVersion, Option<(ScanItem, Range<u64>)>);

/// State of the copy of one move. It ends with its leader.
pub(super) struct RangeCopier<'a> {
    group: &'a OwnGroup,
    links: &'a GroupLinks,
    target: &'a MappedGroup,
    ticket: &'a MoveTicket,
    ages: MovedAges,
    changed: ChangedKeys,
    /// Keys of uploads that the target has, with their sequence numbers here.
    sent_uploads: BTreeMap<Bytes, u64>,
    moved_parts: MovedParts,
    /// Values whose parts are in this page or an earlier one. Their joins need a later page, which they share.
    waiting_joins: Vec<ScanItem>,
    waiting_parts: usize,
    /// Cluster version of the target at the start of the move.
    target_version: u32,
    page: Vec<PendingVersion>,
    page_bytes: u64,
    page_number: u64,
    /// Bytes of all versions so far.
    bytes: u64,
    /// Bytes that were sent ahead of the rate limit, as of a time.
    ahead: (f64, Instant),
    is_last_round: bool,
    has_expiring_keys: bool,
}

/// Keys of the range that have changed since they were read.
struct ChangedKeys {
    /// Sequence number up to which the changes are known.
    position: u64,
    keys: BTreeSet<Bytes>,
    bytes: u64,
}

impl ChangedKeys {
    /// Adds the changes that reads see now.
    fn follow(&mut self, store: &Store, span: &KeySpan) -> Result<(), KvError> {
        let newest = store.newest_revision();
        let kept = kept_span(span);
        while self.position < newest {
            let (after, mut examined) = (std::mem::replace(&mut self.position, newest), 0);
            let visited = visit_changes_with_kept(store, after, |change| {
                examined += 1;
                if change.revision > newest || examined > EXAMINED_MAX {
                    self.position = newest.min(change.revision - 1);
                    return false;
                }
                let is_moved = span.contains(&change.key) || kept.contains(&change.key);
                if is_moved && self.keys.insert(Bytes::copy_from_slice(&change.key)) {
                    self.bytes += ITEM_BYTES + change.key.len() as u64;
                }
                true
            });
            visited.map_err(|_| {
                KvError::Failed("the list of changes is too short: raise engine.change_list_bytes".into())
            })?;
            if self.bytes > CHANGED_BYTES_MAX {
                return Err(KvError::Failed(
                    "too many keys have changed during the copy: move a smaller range".into(),
                ));
            }
        }
        Ok(())
    }
}

/// Returns the versions for one page, and the rest of the interval. `weight`: bytes that a version counts besides its key.
pub(super) fn first_items(
    store: &Store,
    span: &KeySpan,
    weight: fn(&ScanItem) -> u64,
) -> Result<(Vec<ScanItem>, Option<KeySpan>), StoreError> {
    let (mut scan, mut items, mut bytes, mut left) =
        (store.scan(scan_range(span))?, Vec::new(), 0, SCANNED_MAX);
    let next = loop {
        match scan.next_within(&mut left)? {
            ScanStep::Item(item) if bytes < PAGE_BYTES && items.len() < PAGE_VERSIONS_MAX => {
                bytes += item.key.len() as u64 + weight(&item);
                items.push(item);
            }
            ScanStep::Item(item) => break Some(item.key),
            ScanStep::Paused(next) => break Some(next),
            ScanStep::End => break None,
        }
    };
    Ok((items, next.map(|from| KeySpan { from, to: span.to.clone() })))
}

impl<'a> RangeCopier<'a> {
    /// Takes the position from which on changes count. That must be before the scan.
    pub(super) fn new(
        group: &'a OwnGroup,
        links: &'a GroupLinks,
        target: &'a MappedGroup,
        ticket: &'a MoveTicket,
        ages: MovedAges,
        target_version: u32,
    ) -> Self {
        Self {
            group,
            links,
            target,
            ticket,
            ages,
            changed: ChangedKeys {
                position: group.store().newest_revision(),
                keys: BTreeSet::new(),
                bytes: 0,
            },
            sent_uploads: BTreeMap::new(),
            moved_parts: MovedParts::default(),
            waiting_joins: Vec::new(),
            waiting_parts: 0,
            target_version,
            page: Vec::new(),
            page_bytes: 0,
            page_number: 0,
            bytes: 0,
            ahead: (0.0, Instant::now()),
            is_last_round: false,
            has_expiring_keys: false,
        }
    }

    pub(super) fn has_expiring_keys(&self) -> bool {
        self.has_expiring_keys
    }

    /// Sends all keys that have not changed since the start. Returns their length. The others are in the next round: with
    /// them, a scan would never overtake a client that appends keys.
    pub(super) async fn scan(&mut self) -> Result<u64, KvError> {
        let start = self.changed.position;
        let mut rest = Some(self.ticket.planned.span.clone());
        while let Some(mut objects) = rest {
            rest = self.scan_page(objects.clone(), start).await?;
            // The hidden versions follow their objects at once, while the parts of these are remembered.
            objects.to = rest.as_ref().map(|rest| rest.from.clone()).or(objects.to);
            let mut hidden = Some(kept_span(&objects));
            while let Some(span) = hidden {
                hidden = self.scan_page(span, start).await?;
            }
        }
        self.flush().await.map(|()| self.bytes)
    }

    /// Adds the first keys of an interval, unless they are newer than `start`. Returns the rest of the interval.
    async fn scan_page(&mut self, span: KeySpan, start: u64) -> Result<Option<KeySpan>, KvError> {
        let read = move |store: &Arc<Store>| first_items(store, &span, |item| item.slot.value_bytes());
        let (items, rest) = self.group.read(read).await?;
        for item in items.into_iter().filter(|item| item.revision <= start) {
            self.add_key(item).await?;
        }
        self.add_waiting_joins().await?;
        self.follow_changes().map(|()| rest)
    }

    /// Sends the keys and uploads that have changed. Returns their length.
    pub(super) async fn round(&mut self) -> Result<u64, KvError> {
        self.follow_changes()?;
        let (before, keys) = (self.bytes, Vec::from_iter(std::mem::take(&mut self.changed.keys)));
        self.changed.bytes = 0;
        for keys in keys.chunks(LOOKUPS_MAX) {
            let wanted = keys.to_vec();
            let find = move |store: &Arc<Store>| {
                wanted.iter().map(|key| store.find(key)).collect::<Result<Vec<_>, _>>()
            };
            for (key, found) in keys.iter().zip(self.group.read(find).await?) {
                match found {
                    Some(item) => self.add_key(item).await?,
                    None => self.add_delete(key.clone()).await?,
                }
            }
            self.add_waiting_joins().await?;
        }
        self.add_uploads().await?;
        self.flush().await?;
        Ok(self.bytes - before)
    }

    /// Makes the copy of a frozen range complete, without a rate limit.
    pub(super) async fn last_round(&mut self) -> Result<(), KvError> {
        self.is_last_round = true;
        self.round().await.map(drop)
    }

    /// Returns the log time of the target.
    pub(super) async fn target_time(&mut self) -> Result<LogTime, KvError> {
        self.send(Vec::new(), 0).await
    }

    async fn add_key(&mut self, item: ScanItem) -> Result<(), KvError> {
        self.has_expiring_keys |= item.slot.expires().time().is_some();
        self.keep_order_of(&item.key).await?;
        let Some(parts) = item.parts().cloned() else {
            self.moved_parts.forget(&item.key);
            return self.add_whole(item).await;
        };
        if let Some(holder) = self.moved_parts.holder_of(PartsName::of(parts.list())) {
            self.add_shared(&item, parts.list(), holder).await?;
            self.note_holder(&item, parts.list());
            return Ok(());
        }
        self.add_parts(&item, parts.list()).await?;
        let is_hidden = object_of(&item.key).is_some();
        self.waiting_joins.push(item);
        self.waiting_parts += parts.list().parts.len();
        if is_hidden || self.waiting_parts >= WAITING_PARTS_MAX {
            self.add_waiting_joins().await?;
        }
        Ok(())
    }

    /// A join may wait behind the values of other keys, but the versions of one object must arrive in their order.
    async fn keep_order_of(&mut self, key: &[u8]) -> Result<(), KvError> {
        if object_of(key).is_some() { self.add_waiting_joins().await } else { Ok(()) }
    }

    /// Remembers that the target has these parts in this version.
    fn note_holder(&mut self, item: &ScanItem, list: &PartList) {
        // A version with a time to live may have expired in the target when the next one needs its parts.
        if item.slot.expires().time().is_some() {
            self.moved_parts.forget(&item.key);
        } else {
            self.moved_parts.note(&item.key, PartsName::of(list), self.page_number);
        }
    }

    async fn add_whole(&mut self, item: ScanItem) -> Result<(), KvError> {
        let bytes = 0..item.slot.value_bytes();
        self.add_with_stamp(&item, (self.described(&item), Some((item.clone(), bytes)))).await
    }

    /// Adds a version and its stamp to one page.
    async fn add_with_stamp(&mut self, item: &ScanItem, version: PendingVersion) -> Result<(), KvError> {
        let Some(stamp) = item.metadata().stamp() else { return self.add(version).await };
        if self.page.len() + 2 > PAGE_VERSIONS_MAX {
            self.flush().await?;
        }
        self.push(version);
        let content = MovedContent::Stamp(KeepOrder::Restore(self.ages.translated(*stamp)).encode());
        self.add((MovedVersion { content, ..MovedVersion::default() }, None)).await
    }

    async fn add_delete(&mut self, key: Bytes) -> Result<(), KvError> {
        self.keep_order_of(&key).await?;
        self.moved_parts.forget(&key);
        self.add((MovedVersion { key, ..MovedVersion::default() }, None)).await
    }

    /// Adds the parts that the target lacks.
    async fn add_parts(&mut self, item: &ScanItem, list: &PartList) -> Result<(), KvError> {
        let mut end = 0;
        for part in &list.parts {
            let (key, start) = (Bytes::copy_from_slice(&list.upload.part_key(part.number)), end);
            end += u64::from(part.bytes);
            if self.sent_uploads.remove(&key) != Some(part.seq) {
                self.add((MovedVersion { key, ..MovedVersion::default() }, Some((item.clone(), start..end))))
                    .await?;
            }
        }
        Ok(())
    }

    /// Sends the parts of the waiting values, and then adds their joins.
    async fn add_waiting_joins(&mut self) -> Result<(), KvError> {
        if self.waiting_joins.is_empty() {
            return Ok(());
        }
        self.flush().await?;
        self.waiting_parts = 0;
        for item in std::mem::take(&mut self.waiting_joins) {
            let Some(list) = item.parts().map(PartPointers::list) else { continue };
            let content =
                MovedContent::Joined(list.upload.0, list.parts.iter().map(|part| part.number).collect());
            self.add_with_stamp(&item, (MovedVersion { content, ..self.described(&item) }, None)).await?;
            self.note_holder(&item, list);
        }
        Ok(())
    }

    /// Adds a version whose parts another version has in the target.
    async fn add_shared(
        &mut self,
        item: &ScanItem,
        list: &PartList,
        holder: PartsHolder,
    ) -> Result<(), KvError> {
        let is_join = |(version, _): &&PendingVersion| {
            matches!(version.content, MovedContent::Joined(..) | MovedContent::PartsOf(..))
        };
        // A join sees only what earlier pages have brought.
        if holder.pages_sent == self.page_number || self.page.iter().filter(is_join).count() >= JOINS_MAX {
            self.flush().await?;
        }
        let content = MovedContent::PartsOf(list.upload.0, holder.hidden_id);
        self.add_with_stamp(item, (MovedVersion { content, ..self.described(item) }, None)).await
    }

    async fn add_uploads(&mut self) -> Result<(), KvError> {
        let span = self.ticket.planned.span.clone();
        let read = move |store: &Arc<Store>| {
            upload_items(store, |key| key.is_some_and(|key| span.contains(key)), usize::MAX)
        };
        let items = self.group.read(read).await?;
        // Until then, a later round may join parts that are gone here.
        if self.is_last_round {
            let is_gone = |key: &&Bytes| items.binary_search_by(|item| item.key.cmp(key)).is_err();
            let gone: Vec<Bytes> = self.sent_uploads.keys().filter(is_gone).cloned().collect();
            for key in gone {
                self.add_delete(key).await?;
            }
        }
        for item in items {
            if self.sent_uploads.insert(Bytes::copy_from_slice(&item.key), item.revision)
                != Some(item.revision)
            {
                self.add_whole(item).await?;
            }
        }
        Ok(())
    }

    fn push(&mut self, (version, source): PendingVersion) {
        let value_bytes = source.as_ref().map_or(0, |(_, bytes)| bytes.end - bytes.start);
        let bytes = ITEM_BYTES + (version.key.len() + version.attributes.len()) as u64 + value_bytes;
        (self.bytes, self.page_bytes) = (self.bytes + bytes, self.page_bytes + bytes);
        self.page.push((version, source));
    }

    async fn add(&mut self, version: PendingVersion) -> Result<(), KvError> {
        self.push(version);
        let bytes_max = if self.is_last_round { PAGE_BYTES } else { PAGE_BYTES.min(self.rate() / 4) };
        if self.page_bytes >= bytes_max || self.page.len() >= PAGE_VERSIONS_MAX {
            self.flush().await
        } else {
            Ok(())
        }
    }

    async fn flush(&mut self) -> Result<(), KvError> {
        let (page, bytes) = (std::mem::take(&mut self.page), std::mem::take(&mut self.page_bytes));
        if page.is_empty() {
            return Ok(());
        }
        let versions = self.read_values(page).await?;
        self.send(versions, bytes).await?;
        self.group.note_progress(bytes);
        self.ahead.0 += bytes as f64;
        loop {
            self.follow_changes()?;
            let (rate, (ahead, at)) = (self.rate() as f64, self.ahead);
            // The next pages may make up for one that was slow.
            self.ahead = ((ahead - rate * at.elapsed().as_secs_f64()).max(-rate / 4.0), Instant::now());
            if self.ahead.0 < 1.0 || self.is_last_round {
                return Ok(());
            }
            sleep(Duration::from_secs_f64(self.ahead.0 / rate).clamp(Duration::from_millis(1), WAIT_STEP))
                .await;
            self.group.note_progress(0);
        }
    }

    /// The error names the key that cannot be read, because each further attempt will fail for it.
    async fn read_values(&self, page: Vec<PendingVersion>) -> Result<Vec<MovedVersion>, KvError> {
        let last_key = Arc::new(Mutex::new(Bytes::new()));
        let read = {
            let last_key = last_key.clone();
            move |store: &Arc<Store>| {
                let read_one = |pending: &PendingVersion| {
                    *last_key.lock() =
                        pending.1.as_ref().map_or(&pending.0.key, |(item, _)| &item.key).clone();
                    with_value(store, pending)
                };
                page.iter().map(read_one).collect()
            }
        };
        let error = match self.group.read(read).await {
            Ok(versions) => return Ok(versions),
            Err(error) => error,
        };
        let stored = last_key.lock().clone();
        let why =
            format!("cannot read the value of {}: {error}", quoted(&object_of(&stored).unwrap_or(stored)));
        Err(KvError::failed(with_advice(self.group.store(), why).await))
    }

    async fn send(&mut self, versions: Vec<MovedVersion>, bytes: u64) -> Result<LogTime, KvError> {
        let (ticket, time) = (self.ticket, PAGE_TIME.0 + PAGE_TIME.1 * (bytes >> 20) as u32);
        // The version of this group may have risen since the start.
        self.group.check_target_version(ticket.planned.target, self.target_version).await?;
        loop {
            self.page_number += 1;
            let number = self.page_number;
            let sent = self.links.call(self.target, time, group_call!(page(ticket, number, versions))).await;
            let of_target =
                |error| KvError::failed(format!("group {} takes no more: {error}", ticket.planned.target));
            if let Some(time) = sent.map_err(of_target)? {
                return Ok(time);
            }
        }
    }

    fn follow_changes(&mut self) -> Result<(), KvError> {
        self.changed.follow(self.group.store(), &self.ticket.planned.span)
    }

    /// Returns the limit, in bytes per second.
    pub(super) fn rate(&self) -> u64 {
        self.group.state().map_or(0, |state| state.record().map.settings.bytes_per_second_max).max(1)
    }

    fn described(&self, item: &ScanItem) -> MovedVersion {
        MovedVersion {
            // The stamp tells the target that the version has a hidden key.
            key: object_of(&item.key).unwrap_or_else(|| item.key.clone()),
            content: MovedContent::Deleted,
            revision: item.client_revision(),
            written_at: item.written_at(),
            attributes: self.ages.attributes_of(item),
            expires: item.slot.expires().time(),
        }
    }
}

fn with_value(store: &Store, (version, source): &PendingVersion) -> Result<MovedVersion, StoreError> {
    let Some((item, bytes)) = source else { return Ok(version.clone()) };
    let value =
        if bytes.is_empty() { Bytes::new() } else { store.read_scanned(item, Some(bytes.clone()))?.value };
    let hash = hash_of(&version.key, &value);
    Ok(MovedVersion { content: MovedContent::Whole(value, hash), ..version.clone() })
}
