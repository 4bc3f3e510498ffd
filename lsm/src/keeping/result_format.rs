//! The bytes in which a replica tells another one the result of an entry.

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::{Expiry, PartList, index_of};

use super::keys::{RecordName, record_name};
use super::plan::PlannedRows;
use super::stamp::{take_bytes, take_number};
use crate::extras::{StoredVersion, VersionExtras, VersionMetadata};
use crate::key::{InternalValue, MAX_KEY, Seq};
use crate::parts::PartPointers;
use crate::store::apply::entry::Evaluation;

/// First byte of a result with rows. No encoded [`Evaluation`] begins with it.
pub(super) const WITH_ROWS: u8 = 0xff;

const TOMBSTONE: u8 = 0;

const OF_ENTRY: u8 = 1;

const INLINE: u8 = 2;

const IN_SEGMENT: u8 = 3;

/// A row that the entry has written.
#[derive(Clone, Debug)]
pub(super) struct RemoteRow {
    pub key: Bytes,
    pub seq: Seq,
    pub metadata: VersionMetadata,
    pub value: RemoteValue,
}

#[derive(Clone, Debug)]
pub(super) enum RemoteValue {
    /// A tombstone, a short value, or a location in this store.
    Given(InternalValue, Option<PartPointers>),
    /// The entry itself has the value.
    OfEntry,
    /// An earlier value, with its length.
    InSegment(u64, Expiry, Option<PartList>),
}

/// Returns `None` if the result is longer than `bytes_max`.
pub(super) fn encode_result(
    index: u64,
    evaluation: &Evaluation,
    rows: &PlannedRows,
    bytes_max: usize,
) -> Option<Bytes> {
    let mut out = vec![WITH_ROWS];
    varint::put_bytes(&mut out, &evaluation.encode());
    for (key, StoredVersion { seq, value, extras: VersionExtras { parts, metadata } }) in rows {
        varint::put_bytes(&mut out, key);
        varint::put(&mut out, *seq);
        varint::put_bytes(&mut out, &metadata.encode());
        varint::put(&mut out, value.expires().stored().into());
        let is_marker = metadata.stamp().is_some_and(|stamp| stamp.is_marker);
        match value {
            InternalValue::Tombstone => out.push(TOMBSTONE),
            _ if index_of(metadata.origin().unwrap_or(*seq)) == index && !is_marker => out.push(OF_ENTRY),
            InternalValue::Inline(value, _) => {
                out.push(INLINE);
                varint::put_bytes(&mut out, value);
            }
            InternalValue::Pointer(at, _) => {
                out.push(IN_SEGMENT);
                varint::put(&mut out, at.value_bytes);
                varint::put_bytes(
                    &mut out,
                    &parts.as_ref().map(|parts| parts.list().encode()).unwrap_or_default(),
                );
            }
        }
        if out.len() > bytes_max {
            return None;
        }
    }
    Some(out.into_boxed_slice().into())
}

impl RemoteRow {
    pub(super) fn take(rest: &mut &[u8]) -> Option<Self> {
        let key = Bytes::copy_from_slice(take_bytes(rest).filter(|key| (1..=MAX_KEY).contains(&key.len()))?);
        let seq = take_number(rest)?;
        let metadata = VersionMetadata::decode(&Bytes::copy_from_slice(take_bytes(rest)?)).ok()?;
        let expires = Expiry::from_stored(take_number(rest)?.try_into().ok()?);
        let value = match *rest.split_off_first()? {
            TOMBSTONE => RemoteValue::Given(InternalValue::Tombstone, None),
            OF_ENTRY => RemoteValue::OfEntry,
            INLINE => RemoteValue::Given(
                InternalValue::Inline(Bytes::copy_from_slice(take_bytes(rest)?), expires),
                None,
            ),
            IN_SEGMENT => {
                let value_bytes = take_number(rest)?;
                let list = Some(take_bytes(rest)?).filter(|list| !list.is_empty());
                RemoteValue::InSegment(value_bytes, expires, list.map(PartList::decode).transpose().ok()?)
            }
            _ => return None,
        };
        Some(Self { key, seq, metadata, value })
    }

    pub(super) fn record_name(&self) -> RecordName {
        let (object, origin) = record_name(&self.key, self.seq, &self.metadata);
        (object.into_owned().into(), origin)
    }
}
