//! Text and JSON forms of the contents of a manifest. Keys and other bytes are base64 in JSON.

use kv_lsm::keeping::{object_of, version_in_words};
use kv_manifest::{
    ColdClaim, ColdObjectState, Edit, Identity, LogPosition, SealedInfo, SegmentKind, SegmentMeta, TableMeta,
    TransferMark,
};
use kv_vlog::UploadId;
use serde_json::{Value, json};

use crate::keys;
use crate::output::Base64;
use crate::stored::group::GroupAndSessions;
use crate::stored::reserved::meaning;
use crate::views::{KEY_WIDTH, count, or_dash, seconds};

/// Returns a log position as JSON.
pub fn position_json(at: &LogPosition) -> Value {
    json!({ "term": at.term, "index": at.index })
}

/// Formats a log position.
pub fn position_text(at: &LogPosition) -> String {
    format!("entry {} of term {}", at.index, at.term)
}

/// Returns the owner of the data as JSON.
pub fn identity_json(identity: &Identity) -> Value {
    json!({
        "cluster_id": hex::encode(identity.cluster_id),
        "node_id": identity.node_id,
        "incarnation": identity.incarnation,
        // Also as text, because programs that read numbers as doubles lose the last digits.
        "incarnation_text": identity.incarnation.to_string(),
        "group_id": identity.group_id,
        "created_unix_ms": identity.created_unix_ms,
        "options": identity.options,
    })
}

/// Returns the manifest's description of a table as JSON.
pub fn table_json(table: &TableMeta) -> Value {
    let refs: Vec<Value> = table
        .refs
        .iter()
        .map(|refs| json!({ "segment": refs.segment, "count": refs.count, "bytes": refs.bytes }))
        .collect();
    json!({
        "id": table.id,
        "level": table.level,
        "bytes": table.bytes,
        "smallest": Base64(&table.smallest),
        "largest": Base64(&table.largest),
        "seq_min": table.seq_min,
        "seq_max": table.seq_max,
        "entries": table.entries,
        "tombstones": table.tombstones,
        "refs": refs,
    })
}

/// Returns the manifest's description of a segment as JSON.
pub fn segment_json(segment: &SegmentMeta) -> Value {
    json!({
        "segment": segment.segment,
        "file": segment.file,
        "generation": segment.generation,
        "epoch": segment.epoch,
        "kind": match segment.kind {
            SegmentKind::Log => "log",
            SegmentKind::Values => "values",
        },
        "remapped": segment.remapped,
        "sealed": segment.sealed.as_ref().map(sealed_json),
    })
}

fn sealed_json(info: &SealedInfo) -> Value {
    json!({
        "end": info.end,
        "first_index": info.first_index,
        "last_index": info.last_index,
        "terms": info.terms.iter().map(position_json).collect::<Vec<_>>(),
        "values": info.values,
        "value_bytes": info.value_bytes,
        "cut": info.cut,
    })
}

/// Returns an edit as JSON: its name in the field `edit`, and its other fields.
pub fn edit_json(edit: &Edit) -> Value {
    let (name, mut fields) = match edit {
        Edit::Identity(identity) => ("Identity", identity_json(identity)),
        Edit::AddTable(table) => ("AddTable", table_json(table)),
        Edit::RemoveTable { id } => ("RemoveTable", json!({ "id": id })),
        Edit::MoveTable { id, level } => ("MoveTable", json!({ "id": id, "level": level })),
        Edit::OpenSegment { segment, file, generation, epoch } => (
            "OpenSegment",
            json!({ "segment": segment, "file": file, "generation": generation, "epoch": epoch }),
        ),
        Edit::SealSegment { segment, info } => {
            ("SealSegment", json!({ "segment": segment, "sealed": sealed_json(info) }))
        }
        Edit::RemapSegment { segment, file } => ("RemapSegment", json!({ "segment": segment, "file": file })),
        Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes } => (
            "AddValueSegment",
            json!({
                "segment": segment, "file": file, "generation": generation, "epoch": epoch,
                "end": end, "values": values, "value_bytes": value_bytes,
            }),
        ),
        Edit::DropSegment { segment } => ("DropSegment", json!({ "segment": segment })),
        Edit::Flushed { position, membership } => {
            let membership = Base64(membership);
            ("Flushed", json!({ "position": position_json(position), "membership": membership }))
        }
        Edit::ReplayFrom { segment } => ("ReplayFrom", json!({ "segment": segment })),
        Edit::PurgeFloor(at) => ("PurgeFloor", json!({ "position": position_json(at) })),
        Edit::NextFile(number) => ("NextFile", json!({ "number": number })),
        Edit::Epoch(number) => ("Epoch", json!({ "number": number })),
        Edit::LogTime(step) => (
            "LogTime",
            json!({ "index": step.index, "unix_s": step.time, "unix_ms": u64::from(step.time) * 1000 }),
        ),
        Edit::Sessions(sessions) => {
            let decoded = GroupAndSessions::decode(sessions);
            (
                "Sessions",
                json!({
                    "bytes": sessions.len(), "sessions": decoded.sessions(), "ranges": decoded.ranges_json(),
                    "keep_rules": decoded.keep_rules_json(),
                }),
            )
        }
        Edit::KeySpace { number, name } => ("KeySpace", json!({ "number": number, "name": name })),
        Edit::HistoryFloor(floor) => ("HistoryFloor", json!({ "index": floor })),
        Edit::LogChecksum(log) => {
            ("LogChecksum", json!({ "index": log.index, "checksum": format!("{:016x}", log.checksum) }))
        }
        Edit::ColdObject { object, state } => {
            let (state, file, unix_s) = match *state {
                ColdObjectState::Reserved => ("reserved", None, None),
                ColdObjectState::InUse { file } => ("in use", Some(file), None),
                ColdObjectState::Released { unix_s } => ("released", None, Some(unix_s)),
                ColdObjectState::Gone => ("gone", None, None),
            };
            (
                "ColdObject",
                json!({ "object": format!("{object:032x}"), "state": state, "file": file, "unix_s": unix_s }),
            )
        }
        Edit::ColdClaim(ColdClaim { current, previous }) => (
            "ColdClaim",
            json!({ "current": format!("{current:016x}"), "previous": format!("{previous:016x}") }),
        ),
        Edit::Transfer(mark) => (
            "Transfer",
            json!({ "index": mark.map(|mark| mark.index), "distrusts": mark.is_some_and(|mark| mark.distrusts) }),
        ),
    };
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("edit".into(), name.into());
    }
    fields
}

/// Describes an edit.
pub fn edit_text(edit: &Edit) -> String {
    match edit {
        Edit::Identity(identity) => {
            let Identity { node_id, incarnation, .. } = identity;
            format!(
                "cluster {}, node {node_id},\n    incarnation {incarnation}",
                hex::encode(identity.cluster_id)
            )
        }
        Edit::AddTable(table) => {
            let TableMeta { id, level, bytes, entries, .. } = table;
            let [smallest, largest] = [&table.smallest, &table.largest].map(|key| preview(key));
            let place = if table.is_staged() { "the staged tables".into() } else { format!("level {level}") };
            let versions = count(*entries, "version");
            format!("add table {id} to {place}: {bytes} bytes, {versions}, {smallest} to {largest}")
        }
        Edit::RemoveTable { id } => format!("remove table {id}"),
        Edit::MoveTable { id, level } => format!("move table {id} to level {level}"),
        Edit::OpenSegment { segment, file, epoch, .. } => {
            format!("open segment {segment} in file {file}, epoch {epoch}")
        }
        Edit::SealSegment { segment, info } => {
            let (first, last) = (or_dash(info.first_index), or_dash(info.last_index));
            let cut = if info.cut { ", cut at an unfinished write" } else { "" };
            format!("seal segment {segment} at {}: entries {first} to {last}{cut}", info.end)
        }
        Edit::RemapSegment { segment, file } => format!("segment {segment} is in file {file}"),
        Edit::AddValueSegment { segment, file, values, value_bytes, .. } => {
            format!("add segment {segment} in file {file}: {values} values, {value_bytes} bytes in total")
        }
        Edit::DropSegment { segment } => format!("drop segment {segment}"),
        Edit::Flushed { position, .. } => format!("in tables up to {}", position_text(position)),
        Edit::ReplayFrom { segment } => format!("replay from segment {segment}"),
        Edit::PurgeFloor(at) => format!("log purged up to {}", position_text(at)),
        Edit::NextFile(number) => format!("next file number {number}"),
        Edit::Epoch(number) => format!("epoch {number}"),
        Edit::LogTime(step) => format!("log time {} from entry {} on", seconds(step.time.into()), step.index),
        Edit::KeySpace { number, name: Some(name) } => format!("key space {name:?} has number {number}"),
        Edit::KeySpace { number, name: None } => format!("drop key space {number}"),
        Edit::HistoryFloor(Some(floor)) => format!("revisions from entry {floor} on are readable"),
        Edit::Sessions(sessions) => GroupAndSessions::decode(sessions).lines().join("; "),
        Edit::HistoryFloor(None) => "only the newest revision is readable".to_string(),
        Edit::LogChecksum(log) => {
            format!("checksum {:016x} of the log up to entry {}", log.checksum, log.index)
        }
        Edit::ColdObject { object, state } => match *state {
            ColdObjectState::Reserved => format!("reserve cold object {object:032x}"),
            ColdObjectState::InUse { file } => format!("file {file} is cold object {object:032x}"),
            ColdObjectState::Released { unix_s } => {
                format!("release cold object {object:032x} at {}", seconds(unix_s))
            }
            ColdObjectState::Gone => format!("cold object {object:032x} is deleted"),
        },
        Edit::ColdClaim(ColdClaim { current, previous }) => {
            format!("cold claim {current:016x}, before {previous:016x}")
        }
        Edit::Transfer(None) => "no transfer is unfinished".into(),
        Edit::Transfer(Some(TransferMark { index, distrusts })) => {
            let reuse = if *distrusts { "reuses no old value" } else { "reuses old values" };
            format!("a transfer up to entry {index} is unfinished, and {reuse}")
        }
    }
}

/// Formats a key, cut at [`KEY_WIDTH`] characters. Describes the key of an upload, which is a hash.
pub fn preview(key: &[u8]) -> String {
    if let Some(object) = object_of(key) {
        return format!("{} {}", keys::preview(&object, KEY_WIDTH), version_in_words(key));
    }
    let of_upload = UploadId::of_key(key).and_then(|_| meaning(key, None));
    of_upload.map_or_else(|| keys::preview(key, KEY_WIDTH), |text| format!("({text})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::{UNKNOWN_FORMAT, variant_of, variants_in};
    use kv_manifest::{LogChecksum, TimeStep};

    #[test]
    fn every_edit_has_a_name_and_a_line() {
        let at = LogPosition { term: 1, index: 2 };
        let add_table = Edit::AddTable(TableMeta { smallest: b"\xff".to_vec(), ..TableMeta::default() });
        assert_eq!(edit_json(&add_table)["smallest"], "/w==");
        assert!(edit_text(&add_table).contains(r"\xff"));
        let flushed = Edit::Flushed { position: at, membership: b"\x01".to_vec() };
        assert_eq!(edit_json(&flushed)["membership"], "AQ==");
        let edits = [
            Edit::Identity(Identity::default()),
            add_table,
            Edit::RemoveTable { id: 1 },
            Edit::MoveTable { id: 1, level: 2 },
            Edit::OpenSegment { segment: 1, file: 2, generation: 3, epoch: 4 },
            Edit::SealSegment { segment: 1, info: SealedInfo::default() },
            Edit::RemapSegment { segment: 1, file: 2 },
            Edit::DropSegment { segment: 1 },
            flushed,
            Edit::ReplayFrom { segment: 1 },
            Edit::PurgeFloor(at),
            Edit::NextFile(9),
            Edit::Epoch(9),
            Edit::LogTime(TimeStep { index: 1, time: 2 }),
            Edit::HistoryFloor(Some(3)),
            Edit::Sessions(vec![1, 0, 0, 0, 0]),
            Edit::ColdObject { object: 1, state: ColdObjectState::InUse { file: 2 } },
            Edit::ColdClaim(ColdClaim::default()),
            Edit::Transfer(Some(TransferMark::default())),
            Edit::KeySpace { number: 1, name: Some("users".into()) },
            Edit::LogChecksum(LogChecksum { index: 1, checksum: 2 }),
            Edit::AddValueSegment {
                segment: 1,
                file: 2,
                generation: 3,
                epoch: 4,
                end: 5,
                values: 6,
                value_bytes: 7,
            },
        ];
        assert_eq!(
            variants_in(include_str!("../../../manifest/src/edit.rs"), "Edit"),
            edits.iter().map(variant_of).collect()
        );
        for edit in &edits {
            assert_eq!(edit_json(edit)["edit"], variant_of(edit));
            assert!(!edit_text(edit).contains(UNKNOWN_FORMAT), "{edit:?}");
            assert!(!edit_text(edit).is_empty() && edit_text(edit).is_ascii());
        }
    }
}
