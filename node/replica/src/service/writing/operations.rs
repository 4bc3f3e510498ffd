//! Converts a write into the operations of its log entry.
//!
//! ```text
//! conditions    changes, one operation each    checks and deletes of uploads    orders, attributes, write time    session
//! ```
//! So the number of a refusing operation is the same for client and log, unless it is a check of an upload.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::cause::texts;
use kv_api::kv::{Check, Expect};
use kv_api::limits::BATCH_OPS_MAX;
use kv_api::multipart::PieceRun;
use kv_api::once::{AtomicWrite, Condition, KeyChange, PutTtl};
use kv_api::uploads::{UploadName, UploadTicket};
use kv_api::{KvError, Limit};
use kv_lsm::changes::label_op;
use kv_lsm::keeping::{find_version, list_to_share};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::{
    Compression, Expiry, LogTime, Op, OpValue, PartList, PartName, PartSource, RangeCheck, StoredValue,
    UploadId,
};

use crate::service::uploads::{part_key, record_key, record_value};

/// Data that the leader adds to a request.
#[derive(Default)]
pub(super) struct WriteContext {
    /// Log time from which new times to live count; ignored if there are none.
    pub now: LogTime,
    /// Expiries that are kept. A key is missing if its condition cannot hold.
    pub kept: BTreeMap<Bytes, Expiry>,
    /// Parts of the joins and touches, by the number of the change. One is missing if its parts are.
    pub lists: BTreeMap<usize, PartList>,
    /// Attributes of the new versions, by the number of the change.
    pub attributes: BTreeMap<usize, Bytes>,
    /// Operations that say what happens to single versions.
    pub orders: Vec<Op>,
    /// Wall clock in seconds since 1970; `None`: the new versions get no write time.
    pub written_at: Option<u32>,
    /// True if the store has ranges.
    pub has_ranges: bool,
    /// Owner of new uploads.
    pub user: String,
    /// Time to live of parts.
    pub upload_ttl: Duration,
}

impl WriteContext {
    fn expiry(&self, key: &Bytes, ttl: PutTtl) -> Expiry {
        match ttl {
            PutTtl::Never => Expiry::NEVER,
            PutTtl::Ms(ms) => Expiry::after(self.now, Duration::from_millis(ms)),
            PutTtl::Keep => self.kept.get(key).copied().unwrap_or(Expiry::NEVER),
        }
    }

    fn join(&self, number: usize, key: Bytes, ttl: PutTtl) -> Op {
        match self.lists.get(&number) {
            Some(list) => Op::Put { value: OpValue::Full(list.to_stored(&key, self.expiry(&key, ttl))), key },
            // The log must refuse the write, not the leader: an earlier attempt of it may have joined the parts.
            None => Op::Check { key, expect: kv_vlog::Expect::Seq(u64::MAX) },
        }
    }
}

/// Returns the operation by which feeds learn the origin of the puts of a write.
pub(super) fn origin_op(write: &AtomicWrite) -> Option<Op> {
    write.changes.iter().find_map(|change| match change {
        KeyChange::Origin { origin, .. } => Some(label_op(*origin as u8)),
        _ => None,
    })
}

/// Removes the annotations from a write. Returns the attributes by the new number of their change.
pub(super) fn take_attributes(write: &mut AtomicWrite) -> BTreeMap<usize, Bytes> {
    let (mut described, mut kept) = (BTreeMap::new(), 0_usize);
    write.changes.retain(|change| {
        let KeyChange::Describe { attributes, .. } = change else {
            kept += usize::from(!change.is_annotation());
            return !change.is_annotation();
        };
        described.extend(kept.checked_sub(1).map(|number| (number, attributes.clone())));
        false
    });
    described
}

/// Returns the operations to replicate.
pub(super) fn to_ops(
    write: AtomicWrite,
    session: Option<Op>,
    context: &WriteContext,
    compression: &Compression,
) -> Result<Vec<Op>, KvError> {
    let put = |key: Bytes, value, expires| Op::Put {
        value: OpValue::Full(StoredValue::expiring(&key, value, compression, expires)),
        key,
    };
    let has_token = |UploadTicket { name, token }: &UploadTicket| Op::Check {
        key: record_key(name),
        expect: kv_vlog::Expect::Seq(*token),
    };
    let upload_expiry = || Expiry::after(context.now, context.upload_ttl);
    let (mut ops, mut of_uploads) = (to_checks(&write.conditions)?, Vec::new());
    let first_change = ops.len();
    ops.reserve_exact(write.changes.len() + context.attributes.len() + 2);
    for (number, change) in write.changes.into_iter().enumerate() {
        if context.has_ranges && change.has_parts() {
            of_uploads.push(Op::Owned { key: change.key().clone() });
        }
        ops.push(match change {
            KeyChange::Put { key, value, ttl } => {
                let expires = context.expiry(&key, ttl);
                put(key, value, expires)
            }
            KeyChange::Delete { key } => Op::Delete { key },
            KeyChange::EditVersion { key, id, .. } => Op::EditVersion { key, id },
            KeyChange::Add { key, summand } => Op::Add { key, summand },
            KeyChange::BeginUpload { name } => put(
                record_key(&name),
                record_value(&name, &context.user, context.upload_ttl)?,
                upload_expiry(),
            ),
            KeyChange::PutPart { ticket, number, value } => {
                of_uploads.push(has_token(&ticket));
                put(part_key(&ticket.name, number), value, upload_expiry())
            }
            KeyChange::Join { ticket, ttl, .. } => {
                of_uploads.extend([has_token(&ticket), Op::Delete { key: record_key(&ticket.name) }]);
                context.join(number, ticket.name.key, ttl)
            }
            KeyChange::ClaimPiece { ticket, number } => {
                let key = part_key(&ticket.name, number);
                of_uploads.extend([
                    has_token(&ticket),
                    Op::Check { key: key.clone(), expect: kv_vlog::Expect::Absent },
                ]);
                put(key, Bytes::new(), upload_expiry())
            }
            KeyChange::JoinPieces { ticket, .. } => {
                of_uploads.extend([has_token(&ticket), Op::Delete { key: record_key(&ticket.name) }]);
                context.join(number, ticket.name.key, PutTtl::Never)
            }
            KeyChange::Touch { key, ttl } => context.join(number, key, ttl),
            KeyChange::PutPartsOf { .. } if !context.lists.contains_key(&number) => {
                return Err(texts::no_such_version());
            }
            KeyChange::PutPartsOf { key, id } => {
                of_uploads.push(Op::PartsOf { op: (first_change + number) as u16, id });
                context.join(number, key, PutTtl::Never)
            }
            _ => return Err(KvError::Invalid("this node does not support a change of the write".into())),
        });
    }
    ops.extend(of_uploads);
    ops.extend_from_slice(&context.orders);
    for (number, attributes) in context.attributes.iter().filter(|(_, attributes)| !attributes.is_empty()) {
        ops.push(Op::Attributes { op: (first_change + number) as u16, attributes: attributes.clone() });
    }
    let (count, max) = (ops.len() as u64 + u64::from(session.is_some()), u64::from(BATCH_OPS_MAX));
    if count > max {
        // The client cannot count the attributes that its touches keep.
        return Err(KvError::TooLarge { limit: Limit::BatchOps, max, actual: count });
    }
    ops.extend(context.written_at.filter(|_| count < max).map(|seconds| Op::WriteTime { seconds }));
    ops.extend(session);
    Ok(ops)
}

/// Returns the parts that a join or a touch makes the value of its key, and the attributes that a touch keeps; `None` if
/// the parts are not there.
pub(super) fn list_of(
    store: &Arc<Store>,
    change: &KeyChange,
) -> Result<Option<(PartList, Bytes)>, StoreError> {
    let of_run = |run: &PieceRun| run.first..run.first + u32::from(run.count);
    let list = match change {
        KeyChange::Join { ticket, parts, .. } => {
            stored_parts(store, &ticket.name, std::iter::once(0..*parts))?
        }
        KeyChange::JoinPieces { ticket, runs } => stored_parts(store, &ticket.name, runs.iter().map(of_run))?,
        KeyChange::PutPartsOf { key, id } => match find_version(&store.snapshot(), key, *id)? {
            Some(version) => list_to_share(store, &version)?,
            None => None,
        },
        _ => {
            let Some(found) = store.find(change.key())? else { return Ok(None) };
            let source = PartSource::Version(found.revision);
            return Ok(found
                .parts()
                .map(|parts| (PartList { source, ..parts.list().clone() }, found.attributes())));
        }
    };
    Ok(list.map(|list| (list, Bytes::new())))
}

/// Returns the parts of an upload with the numbers in these ascending ranges; `None` if one is missing.
fn stored_parts(
    store: &Store,
    name: &UploadName,
    numbers: impl Iterator<Item = Range<u32>>,
) -> Result<Option<PartList>, StoreError> {
    // The entry reads this key, too.
    store.can_read([&*record_key(name)])?;
    let (upload, mut parts) = (UploadId(name.id()), Vec::new());
    let mut scan = store.scan(ScanRange { from: part_key(name, 0), to: Some(record_key(name)) })?;
    for run in numbers {
        scan.seek(&upload.part_key(run.start))?;
        for number in run {
            let Some(item) = scan.next().transpose()?.filter(|item| *item.key == upload.part_key(number))
            else {
                return Ok(None);
            };
            parts.push(PartName { number, seq: item.revision, bytes: item.slot.value_bytes() as u32 });
        }
    }
    Ok(Some(PartList { source: PartSource::Upload, upload, parts }))
}

pub(super) fn to_checks(conditions: &[Condition]) -> Result<Vec<Op>, KvError> {
    let check = |condition: &Condition| match condition {
        Condition::Key(Check { key, expect }) => {
            let expect = match expect {
                Expect::Absent => kv_vlog::Expect::Absent,
                Expect::Revision(revision) => kv_vlog::Expect::Seq(*revision),
            };
            Some(Op::Check { key: key.clone(), expect })
        }
        Condition::Range { from, to, newest, keys } => {
            RangeCheck::new(from, to.as_deref(), *newest, *keys).map(Op::CheckRange)
        }
        _ => None,
    };
    let checks = conditions.iter().map(check).collect::<Option<_>>();
    checks.ok_or_else(|| KvError::Invalid("this node does not support a condition of the write".into()))
}
