//! Groups and records of a segment, as rows of a table and as JSON.

use kv_api::members::Membership;
use kv_api::ranges::KeySpan;
use kv_api::versions::format_id;
use kv_lsm::VersionMetadata;
use kv_lsm::key::RESERVED_PREFIX;
use kv_vlog::{
    Expect, GroupHeader, InspectedGroup, KEPT_PREFIX, LogTime, Op, OpValue, Payload, Record, SegmentDamage,
    SegmentHeader, StoredValue, UploadId, ValueRecord, Vote,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::commands::find::codec_name;
use crate::groups::span_text;
use crate::output::{Align, Base64};
use crate::stored::UNKNOWN_FORMAT;
use crate::stored::attributes::StoredFacts;
use crate::stored::kept::{key_text, order_text};
use crate::stored::uploads::{JoinedPart, RECORD, UploadOwners};
use crate::{keys, views};

/// Bytes before the key of an operation.
const OP_HEADER_BYTES: u64 = kv_vlog::format::OP_HEADER_BYTES as u64;

pub(super) fn payload_kind(payload: &Payload) -> &'static str {
    match payload {
        Payload::Blank => "blank",
        Payload::Ops(_) => "entry",
        Payload::Membership(_) => "membership",
    }
}

pub(super) fn op_kind(op: &Op) -> &'static str {
    match op {
        Op::Put { .. } => "put",
        Op::Delete { .. } => "delete",
        Op::Check { expect: Expect::Absent, .. } => "check absent",
        Op::Check { expect: Expect::Seq(_), .. } => "check version",
        Op::CheckRange(_) => "check range",
        Op::Add { .. } => "add",
        Op::Session { .. } => "session",
        Op::Attributes { .. } => "attributes",
        Op::WriteTime { .. } => "write time",
        Op::Owned { .. } => "check owned",
        Op::Kept { .. } => "kept revision",
        Op::EditVersion { .. } => "edit version",
        Op::Keeping { .. } => "keep order",
        Op::PartsOf { .. } => "shared parts",
    }
}

/// The columns of the table.
pub(super) fn columns() -> Vec<(&'static str, Align)> {
    let (left, right) = (Align::Left, Align::Right);
    let mut columns = vec![("OFFSET", right), ("BYTES", right), ("WHAT", left)];
    columns.extend(["TERM", "INDEX", "VALUE", "STORED"].map(|name| (name, right)));
    columns.extend(["CODEC", "CRC", "EXPIRES", "KEY"].map(|name| (name, left)));
    columns
}

pub(super) fn vote_text(vote: Vote) -> String {
    let committed = if vote.committed { ", committed" } else { "" };
    format!("for node {} in term {}{committed}", views::or_dash(vote.node), vote.term)
}

pub(super) fn group_row(offset: u64, header: &GroupHeader) -> Vec<String> {
    let mut row = vec![offset.to_string(), header.length.to_string(), format!("group {}", header.number)];
    // Empty cells up to the column CRC.
    row.resize(8, String::new());
    row.push(format!("{:08x}", header.crc));
    row.push(String::new());
    row.push(format!(
        "(durable to {}:{}, committed below {}, change-set {})",
        header.durable_segment, header.durable_end, header.committed_next, header.change_set
    ));
    row
}

pub(super) fn damage_row(damage: &SegmentDamage, owners: &UploadOwners) -> Vec<String> {
    let indent = if damage.key.is_some() { "  " } else { "" };
    let mut row = vec![damage.offset.to_string(), damage.bytes.to_string(), format!("{indent}DAMAGED")];
    // Empty cells up to the last column, KEY.
    row.resize(10, String::new());
    row.push(match &damage.key {
        Some(key) if UploadId::of_key(key).is_some() => {
            format!("({}: {})", owners.meaning(key, None).unwrap_or_default(), damage.why)
        }
        Some(key) => format!("{} ({})", key_text(key), damage.why),
        None => format!("({})", damage.why),
    });
    row
}

/// Returns the row of a record, and those of its operations.
pub(super) fn record_rows(
    offset: u32,
    length: u32,
    record: &Record,
    owners: &UploadOwners,
) -> Vec<Vec<String>> {
    let (what, term, index, detail) = match record {
        Record::Vote(vote) => ("vote", Some(vote.term), None, format!("({})", vote_text(*vote))),
        Record::Truncate(next) => ("truncate", None, Some(*next), "(void from here on)".into()),
        Record::Footer => ("footer", None, None, String::new()),
        Record::Values(_) => ("values", None, None, String::new()),
        Record::Entry(entry, _) => {
            let time = (entry.time > 0).then(|| format!("at {}", views::seconds(entry.time.into())));
            let details =
                time.into_iter().chain(members_text(&entry.payload)).map(|text| format!("({text})"));
            (
                payload_kind(&entry.payload),
                Some(entry.at.term),
                Some(entry.at.index),
                Vec::from_iter(details).join(" "),
            )
        }
    };
    let mut row =
        vec![offset.to_string(), length.to_string(), what.to_owned(), or_empty(term), or_empty(index)];
    // Empty cells up to the last column, KEY.
    row.resize(10, String::new());
    row.push(detail);
    std::iter::once(row).chain(OpRow::all(record, owners).iter().map(OpRow::cells)).collect()
}

fn members_text(payload: &Payload) -> Option<String> {
    let Payload::Membership(encoded) = payload else { return None };
    let Ok(Membership { voters, addresses, .. }) = Membership::decode(encoded) else {
        return Some(UNKNOWN_FORMAT.into());
    };
    let member = |(node, address): (&u64, &String)| {
        let role = if voters.iter().any(|set| set.contains(node)) { "voter" } else { "learner" };
        format!("{role} {node} at {}", keys::format(address.as_bytes()))
    };
    Some(Vec::from_iter(addresses.iter().map(member)).join(", "))
}

/// Returns the key of an operation if it has a real one, and a description of its other fields.
fn key_and_detail(op: &Op) -> (Option<&[u8]>, Option<String>) {
    let detail = match op {
        Op::Put { key, .. }
        | Op::Delete { key }
        | Op::Owned { key }
        | Op::Check { key, expect: Expect::Absent } => {
            return (Some(key), None);
        }
        Op::Check { key, expect: Expect::Seq(seq) } => {
            return (Some(key), Some(format!("has revision {seq}")));
        }
        Op::Add { key, summand } => return (Some(key), Some(format!("{summand:+}"))),
        Op::EditVersion { key, id } => return (Some(key), Some(format!("version {}", format_id(*id)))),
        Op::Keeping { op, order } => format!("of operation {op}: {}", order_text(order)),
        Op::PartsOf { op, id } => format!("of operation {op}: those of version {}", format_id(*id)),
        Op::CheckRange(range) => {
            let span = span_text(&KeySpan { from: range.start(), to: range.end() });
            format!("{span} has {}, none after revision {}", views::count(range.keys, "key"), range.newest)
        }
        Op::Session { id, number, is_repeated } => {
            format!(
                "write {number} of session {}{}",
                hex::encode(id),
                if *is_repeated { ", repeated" } else { "" }
            )
        }
        Op::Attributes { op, attributes } => {
            format!(
                "of operation {op}: {}",
                StoredFacts::stored(&VersionMetadata::new(None, attributes.clone())).text()
            )
        }
        Op::WriteTime { seconds } => views::seconds((*seconds).into()),
        Op::Kept { .. } if *op == kv_lsm::changes::AMENDMENT => "none: the entry is an amendment".into(),
        Op::Kept { revision, .. } if kv_lsm::changes::label_of(op).is_some() => {
            format!("none: the puts of the entry have the label {revision}")
        }
        Op::Kept { op, revision, written_at } => {
            let written = written_at.map(|seconds| format!(", written {}", views::seconds(seconds.into())));
            format!("of operation {op}: {revision}{}", written.unwrap_or_default())
        }
    };
    (None, Some(detail))
}

/// The value to which a part belongs.
#[derive(Serialize)]
struct PartOf<'a> {
    key: Base64<'a>,
    part: usize,
    expires_at: Option<LogTime>,
}

fn or_empty(number: Option<u64>) -> String {
    number.map(|number| number.to_string()).unwrap_or_default()
}

/// An operation of a record: a row of the table, and an object in JSON.
#[derive(Serialize)]
struct OpRow<'a> {
    offset: u32,
    /// Length with header, key and stored value.
    bytes: u64,
    kind: &'static str,
    key: Base64<'a>,
    value_bytes: Option<u64>,
    stored_bytes: Option<u64>,
    codec: Option<&'static str>,
    /// Checksum over key, codec, length, expiry and stored bytes of the value.
    value_crc: Option<u32>,
    expires_at: Option<LogTime>,
    expected_seq: Option<u64>,
    /// Number of the operation that gets a kept revision, or the attributes in `key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    of_op: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    written_at: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    part_of: Option<PartOf<'a>>,
    /// Decoded form of all that is not a plain key.
    #[serde(skip_serializing_if = "String::is_empty")]
    meaning: String,
    /// Cell of the column KEY.
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    value: Option<&'a StoredValue>,
}

impl<'a> OpRow<'a> {
    /// Returns all operations of a record. Values outside of log entries are shown like puts.
    fn all(record: &'a Record, owners: &'a UploadOwners) -> Vec<Self> {
        match record {
            Record::Entry(entry, offsets) => entry
                .payload
                .ops()
                .iter()
                .zip(offsets)
                .map(|(op, offset)| Self::of(op, *offset).explained(key_and_detail(op), owners))
                .collect(),
            Record::Values(values) => {
                let row = |value: &'a ValueRecord| {
                    Self::new(value.offset, "put", &value.key, Some(&value.value))
                        .explained((Some(&value.key), None), owners)
                };
                values.iter().map(row).collect()
            }
            Record::Vote(_) | Record::Truncate(_) | Record::Footer => Vec::new(),
        }
    }

    fn of(op: &'a Op, offset: u32) -> Self {
        let row = |value| Self::new(offset, op_kind(op), op.key(), value);
        match op {
            Op::Put { value: OpValue::Full(value), .. } => row(Some(value)),
            Op::Put { value: OpValue::At { expires, .. } | OpValue::Parts { expires, .. }, .. } => {
                Self { expires_at: expires.time(), ..row(None) }
            }
            Op::Check { expect: Expect::Seq(seq), .. } => Self { expected_seq: Some(*seq), ..row(None) },
            Op::CheckRange(range) => Self { expected_seq: Some(range.newest), ..row(None) },
            Op::EditVersion { id, .. } => Self { revision: Some(*id), ..row(None) },
            Op::Attributes { op, .. } | Op::Keeping { op, .. } => Self { of_op: Some(*op), ..row(None) },
            Op::PartsOf { op, id } => Self { of_op: Some(*op), revision: Some(*id), ..row(None) },
            Op::WriteTime { seconds } => Self { written_at: Some(*seconds), ..row(None) },
            Op::Kept { op, revision, written_at } => {
                Self { of_op: Some(*op), revision: Some(*revision), written_at: *written_at, ..row(None) }
            }
            Op::Check { .. } | Op::Owned { .. } | Op::Delete { .. } | Op::Add { .. } | Op::Session { .. } => {
                row(None)
            }
        }
    }

    fn new(offset: u32, kind: &'static str, key: &'a [u8], value: Option<&'a StoredValue>) -> Self {
        let stored_bytes = value.map(|value| value.stored_bytes() as u64);
        Self {
            offset,
            bytes: OP_HEADER_BYTES + key.len() as u64 + stored_bytes.unwrap_or_default(),
            kind,
            key: Base64(key),
            value_bytes: value.map(|value| value.value_bytes),
            stored_bytes,
            codec: value.map(|value| codec_name(value.codec)),
            value_crc: value.map(|value| value.crc),
            expires_at: value.and_then(|value| value.expires.time()),
            expected_seq: None,
            of_op: None,
            written_at: None,
            revision: None,
            part_of: None,
            meaning: String::new(),
            text: String::new(),
            value,
        }
    }

    fn explained(mut self, (key, detail): (Option<&[u8]>, Option<String>), owners: &'a UploadOwners) -> Self {
        let key = key.unwrap_or_default();
        let upload = UploadId::of_key(key);
        let has_system_value =
            key.starts_with(RESERVED_PREFIX) && upload.is_none_or(|(_, number)| number == RECORD);
        let value = self.value.filter(|_| has_system_value).and_then(|value| value.decode().ok());
        let list = self.value.and_then(StoredValue::part_list);
        let list = list.map(|list| format!("list of {}", views::count(list.parts.len() as u64, "part")));
        self.meaning =
            Vec::from_iter([owners.meaning(key, value.as_deref()), list, detail].into_iter().flatten())
                .join("; ");
        self.part_of = owners.joined(key).map(|JoinedPart { key, part, expires }| PartOf {
            key: Base64(key),
            part,
            expires_at: expires.time(),
        });
        self.text = match &self.meaning {
            meaning if meaning.is_empty() => keys::format(key),
            meaning if key.starts_with(KEPT_PREFIX) => meaning.clone(),
            meaning if key.is_empty() || upload.is_some() => format!("({meaning})"),
            meaning => format!("{} ({meaning})", keys::format(key)),
        };
        self
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.offset.to_string(), self.bytes.to_string(), format!("  {}", self.kind)];
        // The columns TERM and INDEX are empty.
        cells.extend([String::new(), String::new(), or_empty(self.value_bytes), or_empty(self.stored_bytes)]);
        cells.push(self.codec.unwrap_or_default().to_owned());
        cells.push(self.value_crc.map(|crc| format!("{crc:08x}")).unwrap_or_default());
        let expires_at = self
            .part_of
            .as_ref()
            .filter(|_| self.value.is_some())
            .map_or(self.expires_at, |of| of.expires_at);
        cells.push(expires_at.map(|time| views::seconds(time.into())).unwrap_or_default());
        cells.push(self.text.clone());
        cells
    }
}

pub(super) fn header_json(header: &SegmentHeader) -> Value {
    let (identity, log_state) = (&header.identity, &header.log_state);
    let position = |at: kv_vlog::Position| json!({ "term": at.term, "index": at.index });
    json!({
        "segment": identity.segment,
        "file": identity.file,
        "generation": identity.generation,
        "epoch": identity.epoch,
        "cluster_id": hex::encode(identity.cluster_id),
        "incarnation": identity.incarnation,
        "group_id": identity.group_id,
        "last": log_state.last.map(position),
        "committed_next": log_state.committed_next,
        "purged": log_state.purged.map(position),
        "change_set": log_state.change_set,
        "vote": log_state.vote.map(vote_json),
    })
}

/// Without a header, all fields but offset and records are null.
pub(super) fn group_json(found: &InspectedGroup, owners: &UploadOwners) -> Value {
    let header = found.header.as_ref();
    let records = found.records.iter().map(|(at, length, record)| record_json(*at, *length, record, owners));
    json!({
        "offset": found.offset,
        "bytes": header.map(|header| header.length),
        "used_bytes": header.map(|header| header.used),
        "crc": header.map(|header| header.crc),
        "number": header.map(|header| header.number),
        "durable_segment": header.map(|header| header.durable_segment),
        "durable_end": header.map(|header| header.durable_end),
        "committed_next": header.map(|header| header.committed_next),
        "change_set": header.map(|header| header.change_set),
        "records": Vec::from_iter(records),
    })
}

pub(super) fn record_json(offset: u32, length: u32, record: &Record, owners: &UploadOwners) -> Value {
    let (kind, fields) = match record {
        Record::Entry(entry, _) => {
            let mut fields = json!({
                "term": entry.at.term,
                "index": entry.at.index,
                "time": (entry.time > 0).then_some(entry.time),
                "payload": payload_kind(&entry.payload),
                "ops": OpRow::all(record, owners),
            });
            if let (Some(fields), Some(members)) = (fields.as_object_mut(), members_text(&entry.payload)) {
                fields.insert("meaning".into(), members.into());
            }
            ("entry", fields)
        }
        Record::Vote(vote) => ("vote", vote_json(*vote)),
        Record::Truncate(next) => ("truncate", json!({ "from_index": next })),
        Record::Footer => ("footer", json!({})),
        Record::Values(_) => ("values", json!({ "ops": OpRow::all(record, owners) })),
    };
    let mut json = json!({ "offset": offset, "bytes": length, "kind": kind });
    if let (Some(json), Value::Object(fields)) = (json.as_object_mut(), fields) {
        json.extend(fields);
    }
    json
}

fn vote_json(vote: Vote) -> Value {
    json!({ "term": vote.term, "node": vote.node, "committed": vote.committed })
}
