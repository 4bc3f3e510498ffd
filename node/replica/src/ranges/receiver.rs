//! The target's part in a move: stores the pages, and takes or drops the range as the source says.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::limits::KEY_BYTES_MAX;
use kv_api::ranges::{KeySpan, StoreMap};
use kv_lsm::keeping::{KeepOrder, VersionStamp, kept_key, list_to_share};
use kv_lsm::{EntryEffect, LogTime, Store, StoreError, WriteOutcome};
use kv_vlog::{
    ATTRIBUTES_BYTES_MAX, Entry, Expiry, Op, OpValue, PartList, PartName, PartSource, StoredValue, UploadId,
};

use super::commands::group_in;
use super::group::{OwnGroup, again};
use super::record::{GroupRecord, MoveStep, MoveTicket, RangeRelease, Reception, move_is_over};
use super::space::GroupSpace;
use super::state::{GroupState, kept_span};
use super::wire::{MovedContent, MovedVersion, PAGE_VERSIONS_MAX, hash_of};

/// Answers the source of a move.
#[derive(Clone)]
pub(super) struct RangeReceiver {
    group: Arc<OwnGroup>,
    space: Arc<GroupSpace>,
}

fn reception_in(record: &GroupRecord, ticket: &MoveTicket) -> Result<Reception, KvError> {
    if let Some(MoveStep::Incoming(reception)) = record.step_in(ticket) {
        Ok(reception)
    } else {
        Err(move_is_over())
    }
}

impl RangeReceiver {
    pub(super) fn new(group: Arc<OwnGroup>, space: Arc<GroupSpace>) -> Self {
        Self { group, space }
    }

    pub(super) async fn begin(
        &self,
        ticket: &MoveTicket,
        map: &StoreMap,
        time: LogTime,
    ) -> Result<(Reception, StoreMap), KvError> {
        let (raft, source) = (self.group.raft(), ticket.planned.source);
        let now = raft.log_time().await?;
        let reception = Reception::new(raft.grant_sessions().session(0), time, now);
        let begin = |record: &mut GroupRecord, _: &GroupState| {
            record.map.merge(map);
            let (known, sender) = (group_in(&record.map, source)?, group_in(map, source)?);
            if record.map.store != map.store || !known.cluster.may_be(sender.cluster) {
                return Err(KvError::failed(format!("another cluster is group {source} now")));
            }
            record.begin(ticket, reception)
        };
        let record = self.group.update(begin).await?;
        Ok((reception_in(&record, ticket)?, record.map))
    }

    pub(super) async fn page(
        &self,
        ticket: &MoveTicket,
        number: u64,
        versions: Vec<MovedVersion>,
    ) -> Result<Option<LogTime>, KvError> {
        let (group, state) = (&*self.group, self.group.leading().await?);
        let (reception, now) = (reception_in(state.record(), ticket)?, group.raft().log_time().await?);
        if versions.is_empty() {
            return Ok(Some(now));
        }
        let (span, unchanged) = (ticket.planned.span.clone(), state.ownership().unchanged());
        let ops =
            group.read(move |store| to_ops(store, unchanged.clone(), &span, reception, &versions)).await?;
        // After the read: an earlier attempt may have joined the parts that it has missed.
        let effect = match group.store().find_write(&reception.session, number, now) {
            Some(effect) => effect,
            None => {
                let mut ops = ops.ok_or_else(unusable_page)?;
                ops.push(Op::Session {
                    id: Bytes::copy_from_slice(&reception.session),
                    number,
                    is_repeated: true,
                });
                group.disk().pace_put(group.store(), Entry::log_bytes_of(&ops)).await;
                group.disk().wait_for_put(group.store(), || group.raft().check_space_of_voters()).await?;
                self.space.check_headroom()?;
                group.write(ops).await?
            }
        };
        group.note_progress(0);
        let (EntryEffect::New(evaluation) | EntryEffect::Repeated(evaluation)) = effect else {
            return Err(KvError::Failed("the session of the move has ended".into()));
        };
        match evaluation.outcome {
            WriteOutcome::Done { .. } => Ok(Some(now)),
            // The record has changed, perhaps only in its map.
            WriteOutcome::Refused { check: 0, .. } => Ok(None),
            _ => Err(unusable_page()),
        }
    }

    pub(super) async fn accept(
        &self,
        ticket: &MoveTicket,
        release: RangeRelease,
        map: &StoreMap,
    ) -> Result<(), KvError> {
        let accept = |record: &mut GroupRecord, state: &GroupState| {
            // Otherwise a key that a client has seen expired would return.
            if let (Ok(reception), Some(time)) = (reception_in(record, ticket), release.time)
                && self.group.store().log_time() < reception.translate(time)
            {
                return Err(again());
            }
            record.map.merge(map);
            let seq = self.group.store().newest_revision();
            record.accept(ticket, release.revision, (seq, state.revision_of(seq)));
            Ok(())
        };
        if release.time.is_some() && self.group.store().log_time() < self.group.raft().log_time().await? {
            self.group.raft().core().write_timestamp().await?;
        }
        self.group.update(accept).await.map(drop)
    }

    pub(super) async fn cancel(&self, ticket: &MoveTicket) -> Result<(), KvError> {
        let cancel = |record: &mut GroupRecord, _: &GroupState| {
            record.cancel(ticket);
            Ok(())
        };
        self.group.update(cancel).await.map(drop)
    }
}

fn unusable_page() -> KvError {
    KvError::Failed("a page has arrived damaged, or parts of a value have expired on their way".into())
}

/// Returns the operations that store a page; `None` if it is malformed, or parts are missing.
fn to_ops(
    store: &Store,
    unchanged: Op,
    span: &KeySpan,
    reception: Reception,
    versions: &[MovedVersion],
) -> Result<Option<Vec<Op>>, StoreError> {
    let kept = kept_span(span);
    let is_valid = |MovedVersion { key, content, attributes, .. }: &MovedVersion| {
        let is_expected = match content {
            MovedContent::Stamp(order) => matches!(KeepOrder::decode(order), Some(KeepOrder::Restore(_))),
            MovedContent::Deleted if kept.contains(key) => true,
            MovedContent::Joined(..) | MovedContent::PartsOf(..) => span.contains(key),
            MovedContent::Deleted | MovedContent::Whole(..) => {
                span.contains(key) || UploadId::of_key(key).is_some()
            }
        };
        is_expected
            && key.len() <= KEY_BYTES_MAX as usize
            && attributes.len() <= ATTRIBUTES_BYTES_MAX
            && !matches!(content, MovedContent::Whole(value, hash) if hash_of(key, value) != *hash)
    };
    if versions.len() > PAGE_VERSIONS_MAX || !versions.iter().all(is_valid) {
        return Ok(None);
    }
    let (mut ops, mut metadata) = (vec![unchanged], Vec::new());
    for MovedVersion { key, content, revision, written_at, attributes, expires } in versions.iter().cloned() {
        let expires = expires.map_or(Expiry::NEVER, |time| Expiry::at(reception.translate(time)));
        let value = match content {
            MovedContent::Deleted => {
                ops.push(Op::Delete { key });
                continue;
            }
            MovedContent::Stamp(order) => {
                metadata.push(Op::Keeping { op: ops.len() as u16 - 1, order });
                continue;
            }
            MovedContent::Whole(value, _) => {
                StoredValue::expiring(&key, value, &store.options().compression, expires)
            }
            MovedContent::Joined(upload, numbers) => match list_of(store, UploadId(upload), &numbers)? {
                Some(list) => list.to_stored(&key, expires),
                None => return Ok(None),
            },
            MovedContent::PartsOf(upload, hidden_id) => {
                let holder_key = hidden_id.map_or_else(|| key.clone(), |id| kept_key(&key, id));
                let Some(holder) = store.find(&holder_key)? else { return Ok(None) };
                let Some(list) = list_to_share(store, &holder)?.filter(|list| list.upload.0 == upload) else {
                    return Ok(None);
                };
                metadata.push(Op::PartsOf { op: ops.len() as u16, id: VersionStamp::of(&holder).id });
                list.to_stored(&key, expires)
            }
        };
        let op = ops.len() as u16;
        ops.push(Op::Put { key, value: OpValue::Full(value) });
        metadata.push(Op::Kept { op, revision, written_at });
        metadata.extend((!attributes.is_empty()).then_some(Op::Attributes { op, attributes }));
    }
    ops.extend(metadata);
    Ok(Some(ops))
}

/// Returns the names that these parts have here; `None` if one is missing, or they make no list.
fn list_of(store: &Store, upload: UploadId, numbers: &[u32]) -> Result<Option<PartList>, StoreError> {
    let mut list = PartList { source: PartSource::Upload, upload, parts: Vec::new() };
    for &number in numbers {
        let Some(item) = store.find(&Bytes::copy_from_slice(&upload.part_key(number)))? else {
            return Ok(None);
        };
        list.parts.push(PartName { number, seq: item.revision, bytes: item.slot.value_bytes() as u32 });
    }
    Ok(PartList::decode(&list.encode()).ok())
}
