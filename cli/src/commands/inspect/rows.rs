//! Groups and records of a segment, as rows of a table and as JSON.

use kv_vlog::{
    Expect, GroupHeader, LogTime, Op, OpValue, Payload, Record, ScannedGroup, SegmentHeader, StoredValue,
    ValueRecord, Vote,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::commands::find::codec_name;
use crate::output::{Align, Base64};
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

/// Returns the row of a record, and those of its operations.
pub(super) fn record_rows(offset: u32, length: u32, record: &Record) -> Vec<Vec<String>> {
    let (what, term, index, detail) = match record {
        Record::Vote(vote) => ("vote", Some(vote.term), None, format!("({})", vote_text(*vote))),
        Record::Truncate(next) => ("truncate", None, Some(*next), "(void from here on)".into()),
        Record::Footer => ("footer", None, None, String::new()),
        Record::Values(_) => ("values", None, None, String::new()),
        Record::Entry(entry, _) => {
            let time = match entry.time {
                0 => String::new(),
                time => format!("(at {})", views::seconds(time.into())),
            };
            (payload_kind(&entry.payload), Some(entry.at.term), Some(entry.at.index), time)
        }
    };
    let mut row =
        vec![offset.to_string(), length.to_string(), what.to_owned(), or_empty(term), or_empty(index)];
    // Empty cells up to the last column, KEY.
    row.resize(10, String::new());
    row.push(detail);
    std::iter::once(row).chain(OpRow::all(record).iter().map(OpRow::cells)).collect()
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
}

impl<'a> OpRow<'a> {
    /// Returns all operations of a record. Values outside of log entries are shown like puts.
    fn all(record: &'a Record) -> Vec<Self> {
        match record {
            Record::Entry(entry, offsets) => {
                entry.payload.ops().iter().zip(offsets).map(|(op, offset)| Self::of(op, *offset)).collect()
            }
            Record::Values(values) => {
                let row =
                    |value: &'a ValueRecord| Self::new(value.offset, "put", &value.key, Some(&value.value));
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
            Op::WriteTime { seconds } => Self { written_at: Some(*seconds), ..row(None) },
            Op::Kept { op, revision, written_at } => {
                Self { of_op: Some(*op), revision: Some(*revision), written_at: *written_at, ..row(None) }
            }
            Op::Check { .. } | Op::Owned { .. } | Op::Delete { .. } | Op::Add { .. } | Op::Session { .. } => {
                row(None)
            }
        }
    }

    fn new(offset: u32, kind: &'static str, key: &'a [u8], value: Option<&StoredValue>) -> Self {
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
        }
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.offset.to_string(), self.bytes.to_string(), format!("  {}", self.kind)];
        // The columns TERM and INDEX are empty.
        cells.extend([String::new(), String::new(), or_empty(self.value_bytes), or_empty(self.stored_bytes)]);
        cells.push(self.codec.unwrap_or_default().to_owned());
        cells.push(self.value_crc.map(|crc| format!("{crc:08x}")).unwrap_or_default());
        cells.push(self.expires_at.map(|time| views::seconds(time.into())).unwrap_or_default());
        cells.push(match (self.of_op, self.written_at) {
            (Some(op), written_at) if let Some(revision) = self.revision => {
                let written =
                    written_at.map(|seconds| format!(", written {}", views::seconds(seconds.into())));
                format!("(of operation {op}: {revision}{})", written.unwrap_or_default())
            }
            (Some(op), _) => format!("(of operation {op}) {}", keys::format(self.key.0)),
            (_, Some(seconds)) => format!("({})", views::seconds(seconds.into())),
            _ => keys::format(self.key.0),
        });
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

pub(super) fn group_json<'a>(
    found: &ScannedGroup,
    records: impl Iterator<Item = &'a (u32, u32, Record)>,
) -> Value {
    let header = &found.header;
    json!({
        "offset": found.offset,
        "bytes": header.length,
        "used_bytes": header.used,
        "crc": header.crc,
        "number": header.number,
        "durable_segment": header.durable_segment,
        "durable_end": header.durable_end,
        "committed_next": header.committed_next,
        "change_set": header.change_set,
        "records": records.map(|(at, length, record)| record_json(*at, *length, record)).collect::<Vec<_>>(),
    })
}

pub(super) fn record_json(offset: u32, length: u32, record: &Record) -> Value {
    let (kind, fields) = match record {
        Record::Entry(entry, _) => {
            let fields = json!({
                "term": entry.at.term,
                "index": entry.at.index,
                "time": (entry.time > 0).then_some(entry.time),
                "payload": payload_kind(&entry.payload),
                "ops": OpRow::all(record),
            });
            ("entry", fields)
        }
        Record::Vote(vote) => ("vote", vote_json(*vote)),
        Record::Truncate(next) => ("truncate", json!({ "from_index": next })),
        Record::Footer => ("footer", json!({})),
        Record::Values(_) => ("values", json!({ "ops": OpRow::all(record) })),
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
