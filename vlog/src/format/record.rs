//! Encoding of records: log entries, votes, truncations, footers and values.
//!
//! The length of a record is known before the record is encoded. So an entry gets its offset in the
//! segment when it is queued, but is encoded only when its group is written.

use bytes::Bytes;
use kv_vfs::AlignedBuf;

use crate::entry::{
    Entry, Expect, INLINE_PREFIXES, KEEP_RULES_KEY, OWNERSHIP_KEY, Op, OpValue, Payload, Pointer, Position,
    RangeCheck, ValueRecord, Vote, with_seqs,
};
use crate::format::header::{decode_vote, encode_vote};
use crate::format::{
    Fields, FixedFields, KEY_BYTES_MAX, NUMBER_MAX, OP_HEADER_BYTES, RECORD_HEADER_BYTES, kind, op, payload,
};
use crate::parts::UploadId;
use crate::value::{Codec, Expiry, StoredValue, new_crc};

const RECORD_HEAD: usize = RECORD_HEADER_BYTES as usize;
const OP_HEAD: usize = OP_HEADER_BYTES as usize;

type RecordHead = FixedFields<RECORD_HEAD>;

/// Returns the length of an entry's record, in bytes.
pub(crate) fn entry_bytes(entry: &Entry) -> u64 {
    match &entry.payload {
        Payload::Blank => u64::from(RECORD_HEADER_BYTES),
        Payload::Membership(blob) => u64::from(RECORD_HEADER_BYTES) + blob.len() as u64,
        Payload::Ops(ops) => Entry::log_bytes_of(ops),
    }
}

/// Returns the length of an operation, in bytes. For a put, this is the length of the value record.
pub(crate) fn op_bytes(op: &Op) -> u64 {
    let value = match op {
        Op::Put { value: OpValue::Full(value), .. } => value.stored_bytes() as u64,
        Op::Put { value: OpValue::At { pointer, .. } | OpValue::Parts { pointer, .. }, .. } => {
            return u64::from(pointer.length);
        }
        _ => 0,
    };
    u64::from(OP_HEADER_BYTES) + op.key().len() as u64 + value
}

/// Appends the record of an entry, and returns the record's checksum. Panics if the entry has a pointer
/// instead of a value.
pub(crate) fn put_entry(out: &mut AlignedBuf, entry: &Entry) -> u32 {
    let (head, blob) = entry_head(entry);
    let (start, mut digest) = (out.len(), record_digest(&head));
    out.extend_from_slice(&head);
    for (seq, op) in with_seqs(entry.at.index, entry.payload.ops()) {
        let crc = put_op(out, op, seq);
        digest.update(&crc.to_le_bytes());
    }
    digest.update(blob);
    out.extend_from_slice(blob);
    let crc = digest.finalize();
    // The record's checksum is stored last, because it covers those of the operations, which are computed
    // while the operations are copied.
    put_crc(out.as_mut_slice().get_mut(start..).unwrap_or_default(), crc);
    crc
}

/// Returns the header of an entry's record, with zeroes in place of the checksum, and the encoded membership.
fn entry_head(entry: &Entry) -> ([u8; RECORD_HEAD], &[u8]) {
    let (payload_kind, blob): (u8, &[u8]) = match &entry.payload {
        Payload::Blank => (payload::BLANK, &[]),
        Payload::Ops(_) => (payload::OPS, &[]),
        Payload::Membership(blob) => (payload::MEMBERSHIP, blob),
    };
    let mut head = RecordHead::new();
    let ops = entry.payload.ops().len() as u16;
    head.at(0, &[kind::ENTRY, payload_kind]).at(2, &ops.to_le_bytes());
    head.at(4, &(entry_bytes(entry) as u32).to_le_bytes()).at(8, &[0; 4]);
    head.at(12, &entry.time.to_le_bytes())
        .at(16, &entry.at.term.to_le_bytes())
        .at(24, &entry.at.index.to_le_bytes());
    (head.finish(), blob)
}

/// Appends an operation, and returns the checksum of its header.
fn put_op(out: &mut AlignedBuf, op: &Op, seq: u64) -> u32 {
    match op {
        Op::Put { key, value: OpValue::Full(value) } => put_value(out, key, seq, value),
        op => {
            let (header, crc) = op_header(op, seq);
            out.extend_from_slice(&header);
            out.extend_from_slice(op.key());
            crc
        }
    }
}

/// Appends a value record, and returns the checksum of its header.
pub(crate) fn put_value(out: &mut AlignedBuf, key: &[u8], seq: u64, value: &StoredValue) -> u32 {
    let (header, crc) = value_header(key, seq, value);
    out.extend_from_slice(&header);
    out.extend_from_slice(key);
    out.extend_from_slice(&value.head);
    out.extend_from_slice(&value.body);
    crc
}

/// Returns the header of a `VALUES` record, and the record's checksum. `op_crcs` has the header checksums of
/// the value records. `body_bytes` is the total length of the value records.
pub(crate) fn values_header(op_crcs: &[u32], body_bytes: u32) -> ([u8; RECORD_HEAD], u32) {
    let mut head = RecordHead::new();
    let length = RECORD_HEADER_BYTES + body_bytes;
    head.at(0, &[kind::VALUES, 0]).at(2, &(op_crcs.len() as u16).to_le_bytes());
    head.at(4, &length.to_le_bytes()).at(8, &[0; 24]);
    let mut head = head.finish();
    let crc = record_crc(&head, op_crcs.iter().copied(), &[]);
    put_crc(&mut head, crc);
    (head, crc)
}

/// Appends a vote, and returns the record's checksum.
pub(crate) fn put_vote(out: &mut AlignedBuf, vote: Vote) -> u32 {
    let (flags, bytes) = encode_vote(Some(vote));
    put_header_only(out, kind::VOTE, flags, &bytes)
}

/// Appends a truncation: all entries from index `next` on are void. Returns the record's checksum.
pub(crate) fn put_truncate(out: &mut AlignedBuf, next: u64) -> u32 {
    let mut bytes = [0; 16];
    bytes.split_at_mut(8).0.copy_from_slice(&next.to_le_bytes());
    put_header_only(out, kind::TRUNCATE, 0, &bytes)
}

/// Appends a record that is only a header: a vote or a truncation. Returns its checksum.
fn put_header_only(out: &mut AlignedBuf, kind: u8, flags: u8, bytes: &[u8; 16]) -> u32 {
    let mut head = RecordHead::new();
    head.at(0, &[kind, flags, 0, 0]).at(4, &RECORD_HEADER_BYTES.to_le_bytes());
    head.at(8, &[0; 8]).at(16, bytes);
    put_head_and_body(out, head.finish(), &[])
}

/// Appends a footer, and returns the record's checksum.
pub(crate) fn put_footer(out: &mut AlignedBuf, body: &[u8]) -> u32 {
    let mut head = RecordHead::new();
    let length = RECORD_HEADER_BYTES + body.len() as u32;
    head.at(0, &[kind::FOOTER, 0, 0, 0]).at(4, &length.to_le_bytes()).at(8, &[0; 24]);
    put_head_and_body(out, head.finish(), body)
}

/// Appends a record with this header and body, and returns its checksum.
fn put_head_and_body(out: &mut AlignedBuf, mut head: [u8; RECORD_HEAD], body: &[u8]) -> u32 {
    let crc = record_crc(&head, std::iter::empty(), body);
    put_crc(&mut head, crc);
    out.extend_from_slice(&head);
    out.extend_from_slice(body);
    crc
}

/// Returns the checksum of a record. It covers the header without the checksum field, the header checksums of
/// the operations, and `blob` (the body of a membership or footer). An operation's header checksum covers its
/// key and the checksum of its value.
pub(crate) fn record_crc(head: &[u8], op_crcs: impl Iterator<Item = u32>, blob: &[u8]) -> u32 {
    let mut digest = record_digest(head);
    op_crcs.for_each(|crc| digest.update(&crc.to_le_bytes()));
    digest.update(blob);
    digest.finalize()
}

/// Begins the checksum of a record with its header. Bytes 8 to 11 are the checksum field, which is left out.
fn record_digest(head: &[u8]) -> crc32fast::Hasher {
    let mut digest = new_crc();
    let f = Fields(head);
    digest.update(f.slice(0, 8).unwrap_or_default());
    digest.update(f.slice(12, RECORD_HEADER_BYTES as usize - 12).unwrap_or_default());
    digest
}

/// Stores the checksum in the header of `record`.
fn put_crc(record: &mut [u8], crc: u32) {
    if let Some(place) = record.get_mut(8..12) {
        place.copy_from_slice(&crc.to_le_bytes());
    }
}

/// Returns the header of an operation that has no value, and the header's checksum.
fn op_header(op: &Op, seq: u64) -> ([u8; OP_HEAD], u32) {
    op_fields(op, seq).encode(op.key())
}

/// Returns the fields of [`op_header`], without the checksum.
#[inline]
fn op_fields(op: &Op, seq: u64) -> OpHeader {
    let key_bytes = op.key().len() as u32;
    let empty = OpHeader { key_bytes, seq, ..OpHeader::EMPTY };
    // These kinds store their arguments in the fields that describe the value of a put.
    match op {
        Op::Put { .. } => unreachable!("an appended entry has values, not pointers"),
        Op::Delete { .. } => OpHeader { kind: op::DELETE, ..empty },
        Op::Check { expect: Expect::Absent, .. } => OpHeader { kind: op::CHECK_ABSENT, ..empty },
        Op::Check { expect: Expect::Seq(expected), .. } => {
            OpHeader { kind: op::CHECK_SEQ, value_bytes: *expected, ..empty }
        }
        Op::Session { number, is_repeated, .. } => {
            OpHeader { kind: op::SESSION, codec: u8::from(*is_repeated), value_bytes: *number, ..empty }
        }
        Op::CheckRange(range) => OpHeader {
            kind: op::CHECK_RANGE,
            codec: u8::from(!range.has_end),
            value_bytes: range.newest,
            value_crc: range.start_bytes,
            expires: Expiry::from_stored(range.keys),
            ..empty
        },
        Op::Add { summand, .. } => OpHeader { kind: op::ADD, value_bytes: summand.cast_unsigned(), ..empty },
        Op::Attributes { op, .. } => OpHeader { kind: op::ATTRIBUTES, value_bytes: (*op).into(), ..empty },
        Op::EditVersion { id, .. } => OpHeader { kind: op::EDIT_VERSION, value_bytes: *id, ..empty },
        Op::Keeping { op, .. } => OpHeader { kind: op::KEEPING, value_bytes: (*op).into(), ..empty },
        Op::PartsOf { op, id } => {
            OpHeader { kind: op::PARTS_OF, value_bytes: *id, value_crc: (*op).into(), ..empty }
        }
        Op::Owned { .. } => OpHeader { kind: op::OWNED, ..empty },
        Op::Kept { op, revision, written_at } => OpHeader {
            kind: op::KEPT,
            codec: u8::from(written_at.is_some()),
            value_bytes: *revision,
            value_crc: (*op).into(),
            expires: Expiry::from_stored(written_at.unwrap_or(0)),
            ..empty
        },
        Op::WriteTime { seconds } => {
            OpHeader { kind: op::WRITE_TIME, expires: Expiry::from_stored(*seconds), ..empty }
        }
    }
}

fn value_header(key: &[u8], seq: u64, value: &StoredValue) -> ([u8; OP_HEAD], u32) {
    let header = OpHeader {
        crc: 0,
        kind: op::PUT,
        codec: value.codec as u8,
        key_bytes: key.len() as u32,
        stored_bytes: value.stored_bytes() as u32,
        value_bytes: value.value_bytes,
        seq,
        value_crc: value.crc,
        expires: value.expires,
        has_unknown: false,
    };
    header.encode(key)
}

/// Returns the checksum of an operation's header and key, without the checksum field (bytes 0 to 3).
fn op_crc(head: &[u8], key: &[u8]) -> u32 {
    let mut crc = new_crc();
    crc.update(head.get(4..OP_HEADER_BYTES as usize).unwrap_or_default());
    crc.update(key);
    crc.finalize()
}

/// Header of an operation. The key follows it, then the stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpHeader {
    pub crc: u32,
    pub kind: u8,
    pub codec: u8,
    pub key_bytes: u32,
    /// Length of the stored value, which may be compressed.
    pub stored_bytes: u32,
    /// Uncompressed length of the value. For [`op::CHECK_SEQ`], the expected sequence number.
    pub value_bytes: u64,
    pub seq: u64,
    pub value_crc: u32,
    pub expires: Expiry,
    /// True if the header has a bit that this version does not know.
    pub has_unknown: bool,
}

impl OpHeader {
    const EMPTY: Self = Self {
        crc: 0,
        kind: 0,
        codec: 0,
        key_bytes: 0,
        stored_bytes: 0,
        value_bytes: 0,
        seq: 0,
        value_crc: 0,
        expires: Expiry::NEVER,
        has_unknown: false,
    };

    /// Returns the encoded header and its checksum. Ignores `crc` of `self`.
    fn encode(&self, key: &[u8]) -> ([u8; OP_HEAD], u32) {
        let mut f = FixedFields::new();
        f.at(0, &[0; 4]).at(4, &[self.kind, self.codec, 0, 0]).at(8, &self.key_bytes.to_le_bytes());
        f.at(12, &self.stored_bytes.to_le_bytes()).at(16, &self.value_bytes.to_le_bytes());
        f.at(24, &self.seq.to_le_bytes()).at(32, &self.value_crc.to_le_bytes());
        f.at(36, &self.expires.stored().to_le_bytes());
        let mut bytes: [u8; OP_HEAD] = f.finish();
        let crc = op_crc(&bytes, key);
        bytes.split_at_mut(4).0.copy_from_slice(&crc.to_le_bytes());
        (bytes, crc)
    }

    /// Decodes the header and the key at the start of `bytes`, and verifies their checksum.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), String> {
        let f = Fields(bytes);
        let header = Self::fields(f).ok_or("operation is cut short")?;
        if header.key_bytes as usize > KEY_BYTES_MAX {
            return Err("key length makes no sense".into());
        }
        let key =
            f.slice(OP_HEADER_BYTES as usize, header.key_bytes as usize).ok_or("operation is cut short")?;
        if op_crc(bytes, key) != header.crc {
            return Err("checksum of an operation's header does not match".into());
        }
        Ok((header, key))
    }

    fn fields(f: Fields<'_>) -> Option<Self> {
        Some(Self {
            crc: f.u32(0)?,
            kind: f.u8(4)?,
            codec: f.u8(5)?,
            key_bytes: f.u32(8)?,
            stored_bytes: f.u32(12)?,
            value_bytes: f.u64(16)?,
            seq: f.u64(24)?,
            value_crc: f.u32(32)?,
            expires: Expiry::from_stored(f.u32(36)?),
            // Kinds without a value have at most one flag in place of the codec.
            has_unknown: f.u16(6)? != 0 || (f.u8(4)? >= op::SESSION && f.u8(5)? > 1),
        })
    }

    /// Returns the length of header, key and stored value, in bytes.
    pub(crate) fn record_bytes(&self) -> u64 {
        u64::from(OP_HEADER_BYTES) + u64::from(self.key_bytes) + u64::from(self.stored_bytes)
    }
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// An entry with its values, and the offset of each operation in the record.
    Entry(Entry, Vec<u32>),
    Vote(Vote),
    /// Entries from this index on are void.
    Truncate(u64),
    /// Body of a footer.
    Footer(Bytes),
    /// Value records. Their offsets count from the start of the `VALUES` record.
    Values(Vec<ValueRecord>),
}

/// Returns true if the flags of a vote have a bit that this version does not know.
pub(crate) fn has_unknown_vote_flags(flags: u8) -> bool {
    flags & !0b111 != 0 // `encode_vote` uses the bits 0 to 2
}

/// Returns length and checksum of the record at the start of `bytes`, both not verified.
pub(crate) fn peek(bytes: &[u8]) -> Option<(u32, u32)> {
    Some((Fields(bytes).u32(4)?, Fields(bytes).u32(8)?))
}

/// Decodes and verifies the record at the start of `bytes`. Also returns its checksum. Values are slices of
/// `bytes`.
pub(crate) fn parse(bytes: &Bytes) -> Result<(Parsed, u32), String> {
    let f = Fields(bytes);
    let (length, crc) = peek(bytes).ok_or("record is cut short")?;
    if length < RECORD_HEADER_BYTES || length as usize > bytes.len() {
        return Err("record length makes no sense".into());
    }
    let record = bytes.slice(..length as usize);
    let head = f.slice(0, RECORD_HEADER_BYTES as usize).ok_or("record is cut short")?;
    let body = record.slice(RECORD_HEADER_BYTES as usize..);
    let byte = |at| f.u8(at).unwrap_or_default();
    let word = |at| f.u64(at).unwrap_or_default();
    let (parsed, computed_crc) = match byte(0) {
        kind::ENTRY => {
            let (payload_kind, op_count) = (byte(1), f.u16(2).unwrap_or_default());
            let at = Position { term: word(16), index: word(24) };
            parse_entry(payload_kind, op_count, at, head, &body)?
        }
        kind::VOTE if has_unknown_vote_flags(byte(1)) => return Err("unknown flag of a vote".into()),
        kind::VOTE => {
            let vote = decode_vote(byte(1), f.slice(16, 16).unwrap_or_default()).ok_or("empty vote")?;
            (Parsed::Vote(vote), record_crc(head, std::iter::empty(), &[]))
        }
        kind::TRUNCATE => (Parsed::Truncate(word(16)), record_crc(head, std::iter::empty(), &[])),
        kind::FOOTER => {
            let crc = record_crc(head, std::iter::empty(), &body);
            (Parsed::Footer(body), crc)
        }
        kind::VALUES => {
            let parsed = parse_ops(f.u16(2).unwrap_or_default(), &body)?;
            let crc = record_crc(head, parsed.iter().map(|op| op.header.crc), &[]);
            (Parsed::Values(parsed.into_iter().map(ParsedOp::into_value).collect::<Result<_, _>>()?), crc)
        }
        other => return Err(format!("unknown record kind {other}: written by a newer version, or damaged")),
    };
    if computed_crc != crc {
        return Err("checksum of the record does not match".into());
    }
    Ok((parsed, crc))
}

fn parse_entry(
    payload_kind: u8,
    op_count: u16,
    at: Position,
    head: &[u8],
    body: &Bytes,
) -> Result<(Parsed, u32), String> {
    if at.index > NUMBER_MAX {
        return Err("index of the entry makes no sense".into());
    }
    let (payload, offsets, crc) = match payload_kind {
        payload::BLANK | payload::MEMBERSHIP if op_count != 0 => return Err("unexpected operations".into()),
        payload::BLANK if !body.is_empty() => return Err("a blank entry has contents".into()),
        payload::BLANK => (Payload::Blank, Vec::new(), record_crc(head, std::iter::empty(), &[])),
        payload::MEMBERSHIP => {
            let crc = record_crc(head, std::iter::empty(), body);
            (Payload::Membership(body.clone()), Vec::new(), crc)
        }
        payload::OPS => {
            let parsed = parse_ops(op_count, body)?;
            if !with_seqs(at.index, &parsed).all(|(seq, op)| op.header.seq == seq) {
                return Err("sequence number of an operation does not match".into());
            }
            let crc = record_crc(head, parsed.iter().map(|op| op.header.crc), &[]);
            let (ops, offsets) = parsed.into_iter().map(|op| (op.op, op.offset)).unzip();
            (Payload::Ops(ops), offsets, crc)
        }
        other => return Err(format!("unknown payload kind {other}: written by a newer version, or damaged")),
    };
    let time = Fields(head).u32(12).unwrap_or_default();
    Ok((Parsed::Entry(Entry { at, time, payload }, offsets), crc))
}

/// A decoded operation, and its offset in the record.
struct ParsedOp {
    offset: u32,
    header: OpHeader,
    op: Op,
}

impl ParsedOp {
    fn into_value(self) -> Result<ValueRecord, String> {
        let Self { offset, header, op } = self;
        match op {
            Op::Put { key, value: OpValue::Full(value) } => {
                Ok(ValueRecord { offset, length: header.record_bytes() as u32, seq: header.seq, key, value })
            }
            _ => Err("a record of values holds something else".into()),
        }
    }
}

fn parse_ops(count: u16, body: &Bytes) -> Result<Vec<ParsedOp>, String> {
    // The capacity is limited by the length of the body, because a damaged count could ask for too much
    // memory.
    let mut ops = Vec::with_capacity(usize::from(count).min(body.len() / OP_HEADER_BYTES as usize));
    let mut at = 0usize;
    for _ in 0..count {
        let rest = body.slice(at..);
        let (header, op) = parse_op(&rest)?;
        ops.push(ParsedOp { offset: RECORD_HEADER_BYTES + at as u32, header, op });
        at += header.record_bytes() as usize;
    }
    if at != body.len() {
        return Err("operations do not fill their record".into());
    }
    Ok(ops)
}

/// Decodes and verifies one operation, including its value.
pub(crate) fn parse_op(bytes: &Bytes) -> Result<(OpHeader, Op), String> {
    let (header, key) = OpHeader::decode(bytes)?;
    if header.has_unknown {
        return Err("unknown flag of an operation: written by a newer version".into());
    }
    let key = bytes.slice_ref(key);
    let start = OP_HEADER_BYTES as usize + key.len();
    let end = start.saturating_add(header.stored_bytes as usize);
    if end > bytes.len() {
        return Err("value is cut short".into());
    }
    let op = match header.kind {
        op::PUT => {
            let stored = bytes.slice(start..end);
            let OpHeader { codec, value_crc, value_bytes, expires, .. } = header;
            let value = StoredValue::parse(&key, codec, value_crc, value_bytes, expires, stored)?;
            Op::Put { key, value: OpValue::Full(value) }
        }
        op::DELETE => Op::Delete { key },
        op::CHECK_ABSENT => Op::Check { key, expect: Expect::Absent },
        op::CHECK_SEQ => Op::Check { key, expect: Expect::Seq(header.value_bytes) },
        op::SESSION => Op::Session { id: key, number: header.value_bytes, is_repeated: header.codec != 0 },
        op::CHECK_RANGE if header.value_crc > header.key_bytes => return Err("range makes no sense".into()),
        op::CHECK_RANGE => Op::CheckRange(RangeCheck {
            bounds: key,
            start_bytes: header.value_crc,
            has_end: header.codec == 0,
            newest: header.value_bytes,
            keys: header.expires.stored(),
        }),
        op::ADD => Op::Add { key, summand: header.value_bytes.cast_signed() },
        op::ATTRIBUTES => {
            let op = header.value_bytes.try_into().map_err(|_| "number of an operation makes no sense")?;
            Op::Attributes { op, attributes: key }
        }
        op::EDIT_VERSION => Op::EditVersion { key, id: header.value_bytes },
        op::KEEPING => Op::Keeping { op: header.value_bytes as u16, order: key },
        op::PARTS_OF => Op::PartsOf { op: header.value_crc as u16, id: header.value_bytes },
        op::OWNED => Op::Owned { key },
        op::KEPT => Op::Kept {
            op: header.value_crc as u16,
            revision: header.value_bytes,
            written_at: (header.codec != 0).then(|| header.expires.stored()),
        },
        op::WRITE_TIME if !key.is_empty() => return Err("a write time has a key".into()),
        op::WRITE_TIME => Op::WriteTime { seconds: header.expires.stored() },
        other => {
            return Err(format!("unknown operation kind {other}: written by a newer version, or damaged"));
        }
    };
    // Other replicas compute the checksum of the entry from the decoded operations.
    if header.kind != op::PUT && header != (OpHeader { crc: header.crc, ..op_fields(&op, header.seq) }) {
        return Err("an unused field of an operation is not zero".into());
    }
    Ok((header, op))
}

/// Returns true if the operation sets a large value: one of at least `separate_bytes_min` bytes. Large values
/// stay in the segment, and the tables have pointers to them. So do parts and their lists, however short they are.
/// The keys of [`INLINE_PREFIXES`], keep rules and the ownership never do, however long they are.
pub(crate) fn is_large(op: &Op, separate_bytes_min: u64) -> bool {
    let Op::Put { key, value: OpValue::Full(value) } = op else { return false };
    let is_setting = || {
        INLINE_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            || key == OWNERSHIP_KEY
            || key == KEEP_RULES_KEY
    };
    value.value_bytes >= separate_bytes_min && !is_setting()
        || value.codec == Codec::Parts
        || UploadId::of_key(key).is_some()
}

/// Returns the operation with a pointer instead of a large value. `offset` is that of the operation in
/// `segment`.
pub(crate) fn separate_value(op: &Op, segment: u64, offset: u32, separate_bytes_min: u64) -> Op {
    match op {
        Op::Put { key, value: OpValue::Full(value) } if is_large(op, separate_bytes_min) => {
            let pointer = Pointer { segment, offset, length: op_bytes(op) as u32 };
            let StoredValue { value_bytes, expires, .. } = *value;
            let value = match value.part_list() {
                Some(list) => OpValue::Parts { pointer, expires, list: list.into() },
                None => OpValue::At { pointer, value_bytes, expires },
            };
            Op::Put { key: key.clone(), value }
        }
        other => other.clone(),
    }
}

/// Returns the checksum of an operation's header; `None` if the operation has a pointer instead of a value.
fn op_header_crc(op: &Op, seq: u64) -> Option<u32> {
    let (_, crc) = match op {
        Op::Put { key, value: OpValue::Full(value) } => value_header(key, seq, value),
        Op::Put { .. } => return None,
        op => op_header(op, seq),
    };
    Some(crc)
}

impl Entry {
    /// Returns the checksum that the entry's record has in the log. It covers the whole entry: of a value, it covers
    /// the checksum. All nodes store the same record, so the checksum is the same on all of them.
    ///
    /// `None` if the entry has pointers instead of large values.
    #[must_use]
    pub fn record_checksum(&self) -> Option<u32> {
        let (head, blob) = entry_head(self);
        let mut digest = record_digest(&head);
        for (seq, op) in with_seqs(self.at.index, self.payload.ops()) {
            digest.update(&op_header_crc(op, seq)?.to_le_bytes());
        }
        digest.update(blob);
        Some(digest.finalize())
    }

    /// Returns the length of the entry's record in the log, in bytes.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        entry_bytes(self)
    }

    /// Returns the length of the record of an entry with these operations, in bytes.
    #[inline]
    #[must_use]
    pub fn log_bytes_of(ops: &[Op]) -> u64 {
        u64::from(RECORD_HEADER_BYTES) + ops.iter().map(op_bytes).sum::<u64>()
    }
}
