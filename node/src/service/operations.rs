//! Converts a write into the operations of its log entry.
//!
//! ```text
//! conditions    changes, one operation each    checks of tokens, deletes of joined uploads    session
//! ```
//! So the number of a refusing operation is the same for client and log, unless it is the check of a token.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::{Check, Expect};
use kv_api::once::{AtomicWrite, Condition, KeyChange, PutTtl};
use kv_api::uploads::UploadTicket;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::{
    Compression, Expiry, LogTime, Op, OpValue, PartList, PartName, PartSource, RangeCheck, StoredValue,
    UploadId,
};

use super::uploads::{part_key, record_key, record_value};

/// Data that the leader adds to a request.
#[derive(Default)]
pub(super) struct WriteContext {
    /// Log time from which new times to live count; ignored if there are none.
    pub now: LogTime,
    /// Expiries that are kept. A key is missing if its condition cannot hold.
    pub kept: BTreeMap<Bytes, Expiry>,
    /// Parts of the joins and touches, by the number of the change. One is missing if its parts are.
    pub lists: BTreeMap<usize, PartList>,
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
    ops.reserve_exact(write.changes.len() + 1);
    for (number, change) in write.changes.into_iter().enumerate() {
        ops.push(match change {
            KeyChange::Put { key, value, ttl } => {
                let expires = context.expiry(&key, ttl);
                put(key, value, expires)
            }
            KeyChange::Delete { key } => Op::Delete { key },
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
            KeyChange::Touch { key, ttl } => context.join(number, key, ttl),
            _ => return Err(KvError::Invalid("this node does not support a change of the write".into())),
        });
    }
    ops.extend(of_uploads.into_iter().chain(session));
    Ok(ops)
}

/// Returns the parts that a join or a touch makes the value of its key; `None` if they are not there.
pub(super) fn list_of(store: &Store, change: &KeyChange) -> Result<Option<PartList>, StoreError> {
    let KeyChange::Join { ticket, parts: count, .. } = change else {
        let Some(found) = store.find(change.key())? else { return Ok(None) };
        let source = PartSource::Version(found.revision);
        return Ok(found.parts().map(|parts| PartList { source, ..parts.list().clone() }));
    };
    // The entry reads this key, too.
    store.can_read([&*record_key(&ticket.name)])?;
    let range = ScanRange { from: part_key(&ticket.name, 0), to: Some(part_key(&ticket.name, *count)) };
    let name = |number, item: kv_lsm::ScanItem| PartName {
        number,
        seq: item.revision,
        bytes: item.slot.value_bytes() as u32,
    };
    let parts: Vec<PartName> = (0..)
        .zip(store.scan(range)?)
        .map(|(number, item)| item.map(|item| name(number, item)))
        .collect::<Result<_, _>>()?;
    let (source, upload) = (PartSource::Upload, UploadId(ticket.name.id()));
    Ok((parts.len() == *count as usize).then_some(PartList { source, upload, parts }))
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
