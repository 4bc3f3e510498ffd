//! Encodes and decodes change-sets.
//!
//! The bytes to decode may be damaged. So every length is checked against the remaining bytes before memory is
//! allocated for it, and no input causes a panic.

use kv_vfs::varint::{self, put, put_bytes};

use crate::edit::{
    ChangeSet, ColdClaim, ColdObjectState, Edit, Identity, LogChecksum, LogPosition, SealedInfo, SegmentRef,
    TableMeta, TimeStep, TransferMark,
};
use crate::format::{self, EditKind};
use crate::state::{ManifestState, SegmentKind, SegmentMeta};

/// Cause of a change-set that only repeats the state.
pub(crate) const REWRITE_CAUSE: &str = "rewrite";

/// Encodes a change-set as the payload of a frame.
#[must_use]
pub fn encode_change_set(set: &ChangeSet) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, set.number);
    put(&mut out, set.unix_ms);
    put_bytes(&mut out, set.cause.as_bytes());
    put(&mut out, set.edits.len() as u64);
    for edit in &set.edits {
        put_edit(&mut out, edit);
    }
    out
}

fn put_edit(out: &mut Vec<u8>, edit: &Edit) {
    match edit {
        Edit::Identity(identity) => put_identity(out, identity),
        Edit::AddTable(table) => put_table(out, table),
        Edit::RemoveTable { id } => put_kind(out, EditKind::RemoveTable, &[*id]),
        Edit::MoveTable { id, level } => {
            put_kind(out, EditKind::MoveTable, &[*id]);
            out.push(*level);
        }
        Edit::OpenSegment { segment, file, generation, epoch } => {
            put_kind(out, EditKind::OpenSegment, &[*segment, *file, u64::from(*generation), *epoch]);
        }
        Edit::SealSegment { segment, info } => put_sealed(out, *segment, info),
        Edit::RemapSegment { segment, file } => put_kind(out, EditKind::RemapSegment, &[*segment, *file]),
        Edit::DropSegment { segment } => put_kind(out, EditKind::DropSegment, &[*segment]),
        Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes } => {
            let generation = u64::from(*generation);
            let numbers = [*segment, *file, generation, *epoch, *end, *values, *value_bytes];
            put_kind(out, EditKind::AddValueSegment, &numbers);
        }
        Edit::Flushed { position, membership } => {
            put_kind(out, EditKind::Flushed, &[position.term, position.index]);
            put_bytes(out, membership);
        }
        Edit::ReplayFrom { segment } => put_kind(out, EditKind::ReplayFrom, &[*segment]),
        Edit::PurgeFloor(position) => put_kind(out, EditKind::PurgeFloor, &[position.term, position.index]),
        Edit::NextFile(number) => put_kind(out, EditKind::NextFile, &[*number]),
        Edit::Epoch(epoch) => put_kind(out, EditKind::Epoch, &[*epoch]),
        Edit::LogTime(TimeStep { index, time }) => {
            put_kind(out, EditKind::LogTime, &[*index, u64::from(*time)])
        }
        Edit::LogChecksum(log) => put_kind(out, EditKind::LogChecksum, &[log.index, log.checksum]),
        Edit::Sessions(sessions) => {
            out.push(EditKind::of_sessions(sessions) as u8);
            put_bytes(out, sessions);
        }
        Edit::KeySpace { number, name } => {
            put_kind(out, EditKind::KeySpace, &[u64::from(*number)]);
            out.push(u8::from(name.is_some()));
            name.iter().for_each(|name| put_bytes(out, name.as_bytes()));
        }
        Edit::HistoryFloor(floor) => {
            out.push(EditKind::HistoryFloor as u8);
            put_optional(out, *floor);
        }
        Edit::ColdObject { object, state } => put_cold_object(out, *object, *state),
        Edit::ColdClaim(claim) => put_kind(out, EditKind::ColdClaim, &[claim.current, claim.previous]),
        Edit::Transfer(mark) => {
            out.push(EditKind::Transfer as u8);
            put_optional(out, mark.map(|mark| mark.index));
            out.extend(mark.map(|mark| u8::from(mark.distrusts)));
        }
    }
}

fn put_cold_object(out: &mut Vec<u8>, object: u128, state: ColdObjectState) {
    out.push(EditKind::ColdObject as u8);
    out.extend_from_slice(&object.to_le_bytes());
    let (byte, number) = match state {
        ColdObjectState::Reserved => (0, None),
        ColdObjectState::InUse { file } => (1, Some(file)),
        ColdObjectState::Released { unix_s } => (2, Some(unix_s)),
        ColdObjectState::Gone => (3, None),
    };
    out.push(byte);
    number.into_iter().for_each(|number| put(out, number));
}

/// Appends the byte of the kind, then the numbers as varints.
fn put_kind(out: &mut Vec<u8>, kind: EditKind, numbers: &[u64]) {
    out.push(kind as u8);
    for number in numbers {
        put(out, *number);
    }
}

fn put_identity(out: &mut Vec<u8>, identity: &Identity) {
    out.push(EditKind::Identity as u8);
    out.extend_from_slice(&identity.cluster_id);
    put(out, identity.node_id);
    put(out, identity.incarnation);
    put(out, identity.group_id);
    put(out, identity.created_unix_ms);
    put(out, identity.options.len() as u64);
    for (name, value) in &identity.options {
        put_bytes(out, name.as_bytes());
        put_bytes(out, value.as_bytes());
    }
}

fn put_table(out: &mut Vec<u8>, table: &TableMeta) {
    put_kind(out, EditKind::of_table(table), &[table.id]);
    out.push(table.level);
    put(out, table.bytes);
    put_bytes(out, &table.smallest);
    put_bytes(out, &table.largest);
    put(out, table.seq_min);
    put(out, table.seq_max);
    put(out, table.entries);
    put(out, table.tombstones);
    put(out, table.refs.len() as u64);
    for reference in &table.refs {
        put(out, reference.segment);
        put(out, reference.count);
        put(out, reference.bytes);
    }
}

fn put_sealed(out: &mut Vec<u8>, segment: u64, info: &SealedInfo) {
    put_kind(out, EditKind::SealSegment, &[segment, info.end]);
    put_optional(out, info.first_index);
    put_optional(out, info.last_index);
    put(out, info.terms.len() as u64);
    for LogPosition { term, index } in &info.terms {
        put(out, *term);
        put(out, *index);
    }
    put(out, info.values);
    put(out, info.value_bytes);
    out.push(u8::from(info.cut));
}

fn put_optional(out: &mut Vec<u8>, number: Option<u64>) {
    out.push(u8::from(number.is_some()));
    if let Some(number) = number {
        put(out, number);
    }
}

/// Returns the whole state as one change-set, with the number of the last change-set. A rewritten manifest
/// begins with it.
pub(crate) fn whole_state_change_set(state: &ManifestState, unix_ms: u64) -> ChangeSet {
    let mut edits = vec![Edit::Identity(state.identity.clone()), Edit::NextFile(state.next_file)];
    if state.epoch > 0 {
        edits.push(Edit::Epoch(state.epoch));
    }
    state.segments.values().for_each(|segment| put_segment(&mut edits, segment));
    edits.extend(state.tables.values().cloned().map(Edit::AddTable));
    if let Some(position) = state.flushed {
        edits.push(Edit::Flushed { position, membership: state.membership.clone() });
    }
    edits.extend(state.times.iter().copied().map(Edit::LogTime));
    edits.extend(state.history_floor.map(|floor| Edit::HistoryFloor(Some(floor))));
    edits.extend(state.log_checksum.map(Edit::LogChecksum));
    if !state.sessions.is_empty() {
        edits.push(Edit::Sessions(state.sessions.to_vec()));
    }
    edits.extend(state.replay_from.map(|segment| Edit::ReplayFrom { segment }));
    edits.extend(state.purge_floor.map(Edit::PurgeFloor));
    edits.extend(state.key_spaces.edits());
    edits.extend(state.cold.edits());
    edits.extend(state.transfer.map(|mark| Edit::Transfer(Some(mark))));
    ChangeSet { number: state.number, unix_ms, cause: REWRITE_CAUSE.to_string(), edits }
}

/// Appends the edits that create this segment in an empty state.
fn put_segment(edits: &mut Vec<Edit>, from: &SegmentMeta) {
    let SegmentMeta { segment, file, generation, epoch, .. } = *from;
    match (from.kind, &from.sealed) {
        (SegmentKind::Log, sealed) => {
            // After a remap, `file` is the file of a value segment. Only the first change-set of a manifest
            // may open a segment in such a file.
            edits.push(Edit::OpenSegment { segment, file, generation, epoch });
            edits.extend(sealed.clone().map(|info| Edit::SealSegment { segment, info }));
        }
        (SegmentKind::Values, sealed) => {
            let SealedInfo { end, values, value_bytes, .. } = sealed.clone().unwrap_or_default();
            edits.push(Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes });
        }
    }
    if from.remapped {
        edits.push(Edit::RemapSegment { segment, file });
    }
}

/// Encodes a frame with this payload, and zeros up to the start of the next frame. Returns `None` if the
/// payload is longer than [`format::PAYLOAD_BYTES_MAX`].
pub(crate) fn encode_frame(payload: &[u8]) -> Option<Vec<u8>> {
    if payload.len() > format::PAYLOAD_BYTES_MAX as usize {
        return None;
    }
    let mut out = Vec::with_capacity(format::FRAME_HEADER_BYTES + payload.len() + kv_vfs::BLOCK);
    out.extend_from_slice(&format::FRAME_MAGIC);
    kv_vfs::frame::encode(payload, &mut out);
    out.resize(out.len().next_multiple_of(kv_vfs::BLOCK), 0);
    Some(out)
}

/// Reason why a payload cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The payload contains an edit of an unknown kind. The length of such an edit is unknown, so the rest
    /// cannot be decoded.
    #[error(
        "edit kind {kind} in change-set {number} is unknown (the newest known one is {})",
        EditKind::LAST
    )]
    UnknownKind {
        /// The kind's byte.
        kind: u8,
        /// Number of the change-set.
        number: u64,
    },
    /// A field is cut off, or has a value that the encoder never writes.
    #[error("{what} cannot be decoded")]
    Malformed {
        /// The field that could not be read.
        what: &'static str,
    },
    /// More bytes follow the last edit.
    #[error("{bytes} bytes follow the last edit")]
    Trailing {
        /// Number of these bytes.
        bytes: usize,
    },
}

// Shortest encodings of the items that lists contain, in bytes. Each field has at least one byte.

/// EditKind, and one field.
const EDIT_BYTES_MIN: usize = 2;
/// Name and value.
const OPTION_BYTES_MIN: usize = 2;
/// Segment, number of values, and their bytes.
const REFERENCE_BYTES_MIN: usize = 3;
/// Term, and index of its first entry.
const TERM_BYTES_MIN: usize = 2;

fn malformed(what: &'static str) -> DecodeError {
    DecodeError::Malformed { what }
}

/// Decodes the payload of a frame. Each change-set has only one accepted encoding, which
/// [`crate::encode_change_set`] writes.
///
/// # Errors
/// [`DecodeError`] for all other bytes.
pub fn decode_change_set(payload: &[u8]) -> Result<ChangeSet, DecodeError> {
    let mut input = Input { rest: payload };
    let number = input.number("the change-set's number")?;
    let unix_ms = input.number("the change-set's time")?;
    let cause = input.text("the change-set's cause")?;
    let count = input.count("the number of edits", EDIT_BYTES_MIN)?;
    // In memory, an edit can be a hundred times as large as its encoding, and the count may be damaged. So
    // the vector begins with a capacity of at most 64, and grows with the edits that are decoded.
    let mut edits = Vec::with_capacity(count.min(64));
    for _ in 0..count {
        edits.push(input.edit(number)?);
    }
    match input.rest.len() {
        0 => Ok(ChangeSet { number, unix_ms, cause, edits }),
        bytes => Err(DecodeError::Trailing { bytes }),
    }
}

/// Returns the number of the change-set in this payload. The rest of the payload is not checked.
pub(crate) fn peek_number(payload: &[u8]) -> Option<u64> {
    Input { rest: payload }.number("the change-set's number").ok()
}

/// Payload, of which `rest` is not decoded yet. The parameter `what` of the methods names the field in
/// errors.
struct Input<'a> {
    rest: &'a [u8],
}

impl Input<'_> {
    fn byte(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        let (first, rest) = self.rest.split_first().ok_or(malformed(what))?;
        self.rest = rest;
        Ok(*first)
    }

    fn flag(&mut self, what: &'static str) -> Result<bool, DecodeError> {
        match self.byte(what)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(malformed(what)),
        }
    }

    fn number(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        let (number, rest) = varint::get(self.rest).ok_or(malformed(what))?;
        self.rest = rest;
        Ok(number)
    }

    fn bytes(&mut self, what: &'static str) -> Result<Vec<u8>, DecodeError> {
        let (bytes, rest) = varint::get_bytes(self.rest).ok_or(malformed(what))?;
        self.rest = rest;
        Ok(bytes.to_vec())
    }

    fn text(&mut self, what: &'static str) -> Result<String, DecodeError> {
        String::from_utf8(self.bytes(what)?).map_err(|_| malformed(what))
    }

    /// Reads the number of items that follow. Each has at least `item_bytes_min` bytes, so a number that is
    /// too high for the remaining bytes is refused. This limits the memory that a damaged number makes the
    /// caller allocate.
    fn count(&mut self, what: &'static str, item_bytes_min: usize) -> Result<usize, DecodeError> {
        let count = self.number(what)?;
        let count_max = self.rest.len() / item_bytes_min;
        usize::try_from(count).ok().filter(|count| *count <= count_max).ok_or(malformed(what))
    }

    fn optional(&mut self, what: &'static str) -> Result<Option<u64>, DecodeError> {
        if self.flag(what)? { self.number(what).map(Some) } else { Ok(None) }
    }

    fn position(&mut self, what: &'static str) -> Result<LogPosition, DecodeError> {
        Ok(LogPosition { term: self.number(what)?, index: self.number(what)? })
    }

    /// Reads one edit. `change_set` is the number of its change-set, for the error.
    fn edit(&mut self, change_set: u64) -> Result<Edit, DecodeError> {
        let byte = self.byte("an edit's kind")?;
        let kind =
            EditKind::from_byte(byte).ok_or(DecodeError::UnknownKind { kind: byte, number: change_set })?;
        Ok(match kind {
            EditKind::Identity => Edit::Identity(self.identity()?),
            EditKind::AddTable | EditKind::StageTable => match self.table()? {
                table if EditKind::of_table(&table) == kind => Edit::AddTable(table),
                _ => return Err(malformed("a table's level")),
            },
            EditKind::Transfer => Edit::Transfer(match self.optional("the entry of a transfer")? {
                Some(index) => {
                    Some(TransferMark { index, distrusts: self.flag("the distrust of a transfer")? })
                }
                None => None,
            }),
            EditKind::RemoveTable => Edit::RemoveTable { id: self.number("a removed table")? },
            EditKind::MoveTable => {
                Edit::MoveTable { id: self.number("a moved table")?, level: self.byte("a table's level")? }
            }
            EditKind::OpenSegment => self.opened()?,
            EditKind::SealSegment => {
                Edit::SealSegment { segment: self.number("a sealed segment")?, info: self.sealed()? }
            }
            EditKind::RemapSegment => Edit::RemapSegment {
                segment: self.number("a remapped segment")?,
                file: self.number("a remapped segment's file")?,
            },
            EditKind::DropSegment => Edit::DropSegment { segment: self.number("a dropped segment")? },
            EditKind::Flushed => Edit::Flushed {
                position: self.position("the flushed position")?,
                membership: self.bytes("the flushed membership")?,
            },
            EditKind::ReplayFrom => Edit::ReplayFrom { segment: self.number("the replay segment")? },
            EditKind::PurgeFloor => Edit::PurgeFloor(self.position("the purge floor")?),
            EditKind::NextFile => Edit::NextFile(self.number("the next file number")?),
            EditKind::Epoch => Edit::Epoch(self.number("the epoch")?),
            EditKind::AddValueSegment => self.added_values()?,
            EditKind::KeySpace => self.key_space()?,
            EditKind::LogTime => Edit::LogTime(self.time_step()?),
            EditKind::HistoryFloor => Edit::HistoryFloor(self.optional("the history floor")?),
            kind @ (EditKind::Sessions | EditKind::LaterSessions) => match self.bytes("the sessions")? {
                sessions if EditKind::of_sessions(&sessions) == kind => Edit::Sessions(sessions),
                _ => return Err(DecodeError::Malformed { what: "the format of the sessions" }),
            },
            EditKind::LogChecksum => Edit::LogChecksum(LogChecksum {
                index: self.number("the entry of a log checksum")?,
                checksum: self.number("a log checksum")?,
            }),
            EditKind::ColdObject => self.cold_object()?,
            EditKind::ColdClaim => Edit::ColdClaim(ColdClaim {
                current: self.number("the current claim")?,
                previous: self.number("the previous claim")?,
            }),
        })
    }

    fn cold_object(&mut self) -> Result<Edit, DecodeError> {
        let (object, rest) = self.rest.split_first_chunk::<16>().ok_or(malformed("an object"))?;
        self.rest = rest;
        let state = match self.byte("an object's state")? {
            0 => ColdObjectState::Reserved,
            1 => ColdObjectState::InUse { file: self.number("an object's file")? },
            2 => ColdObjectState::Released { unix_s: self.number("the time of an object's release")? },
            3 => ColdObjectState::Gone,
            _ => return Err(malformed("an object's state")),
        };
        Ok(Edit::ColdObject { object: u128::from_le_bytes(*object), state })
    }

    fn key_space(&mut self) -> Result<Edit, DecodeError> {
        let (of_number, of_name) = ("the number of a key space", "the name of a key space");
        let number = u32::try_from(self.number(of_number)?).map_err(|_| malformed(of_number))?;
        let name = if self.flag(of_name)? { Some(self.text(of_name)?) } else { None };
        Ok(Edit::KeySpace { number, name })
    }

    fn time_step(&mut self) -> Result<TimeStep, DecodeError> {
        let (index, time) = (self.number("the entry of a log time")?, self.number("a log time")?);
        Ok(TimeStep { index, time: u32::try_from(time).map_err(|_| malformed("a log time"))? })
    }

    fn identity(&mut self) -> Result<Identity, DecodeError> {
        let (cluster_id, rest) = self.rest.split_first_chunk::<16>().ok_or(malformed("the cluster id"))?;
        self.rest = rest;
        let mut identity = Identity {
            cluster_id: *cluster_id,
            node_id: self.number("the node id")?,
            incarnation: self.number("the incarnation")?,
            group_id: self.number("the group id")?,
            created_unix_ms: self.number("the time of creation")?,
            options: Default::default(),
        };
        for _ in 0..self.count("the number of options", OPTION_BYTES_MIN)? {
            let name = self.text("an option's name")?;
            let value = self.text("an option's value")?;
            // Options must ascend by name, so that each identity has only one encoding.
            if identity.options.last_key_value().is_some_and(|(last, _)| *last >= name) {
                return Err(malformed("the order of the options"));
            }
            identity.options.insert(name, value);
        }
        Ok(identity)
    }

    fn table(&mut self) -> Result<TableMeta, DecodeError> {
        let mut table = TableMeta {
            id: self.number("a table's id")?,
            level: self.byte("a table's level")?,
            bytes: self.number("a table's length")?,
            smallest: self.bytes("a table's smallest key")?,
            largest: self.bytes("a table's largest key")?,
            seq_min: self.number("a table's lowest seq")?,
            seq_max: self.number("a table's highest seq")?,
            entries: self.number("a table's entries")?,
            tombstones: self.number("a table's tombstones")?,
            refs: Vec::new(),
        };
        let count = self.count("the number of a table's references", REFERENCE_BYTES_MIN)?;
        table.refs.reserve_exact(count);
        for _ in 0..count {
            table.refs.push(SegmentRef {
                segment: self.number("a referenced segment")?,
                count: self.number("a reference's count")?,
                bytes: self.number("a reference's bytes")?,
            });
        }
        Ok(table)
    }

    fn opened(&mut self) -> Result<Edit, DecodeError> {
        Ok(Edit::OpenSegment {
            segment: self.number("an opened segment")?,
            file: self.number("an opened segment's file")?,
            generation: self.generation()?,
            epoch: self.number("a segment's epoch")?,
        })
    }

    fn added_values(&mut self) -> Result<Edit, DecodeError> {
        Ok(Edit::AddValueSegment {
            segment: self.number("an added segment")?,
            file: self.number("an added segment's file")?,
            generation: self.generation()?,
            epoch: self.number("a segment's epoch")?,
            end: self.number("a segment's end")?,
            values: self.number("a segment's values")?,
            value_bytes: self.number("a segment's value bytes")?,
        })
    }

    fn generation(&mut self) -> Result<u32, DecodeError> {
        let generation = self.number("a segment's generation")?;
        u32::try_from(generation).map_err(|_| malformed("a segment's generation"))
    }

    fn sealed(&mut self) -> Result<SealedInfo, DecodeError> {
        let mut info = SealedInfo {
            end: self.number("a segment's end")?,
            first_index: self.optional("a segment's first index")?,
            last_index: self.optional("a segment's last index")?,
            ..SealedInfo::default()
        };
        let count = self.count("the number of a segment's terms", TERM_BYTES_MIN)?;
        info.terms.reserve_exact(count);
        for _ in 0..count {
            info.terms.push(self.position("a segment's term")?);
        }
        info.values = self.number("a segment's values")?;
        info.value_bytes = self.number("a segment's value bytes")?;
        info.cut = self.flag("a segment's cut flag")?;
        Ok(info)
    }
}
