//! Contents of data blocks.
//!
//! A block has versions in order, each key without the prefix that it shares with the previous key. Every
//! [`RESTART_INTERVAL`]th entry is a restart point: it contains its whole key. The offsets of the restart
//! points are at the end of the block, so that a search can skip most entries.

use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::Expiry;

use super::format::{EXPIRING, INLINE_BYTES_MAX, Input, JOINED, KIND_BITS, RESTART_INTERVAL};
use crate::extras::{MetadataFields, VersionExtras, VersionMetadata};
use crate::key::{InternalValue, MAX_KEY, Seq, ValueKind, ValuePointer, compare};
use crate::parts::PartPointers;

/// Builds the content of a block.
#[derive(Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    restarts: Vec<u32>,
    /// Number of entries since the last restart point, including that one.
    run: usize,
    last_key: Vec<u8>,
}

impl BlockBuilder {
    /// Appends a version. It must come after all previous ones. `parts`: those of a pointer, encoded.
    pub(super) fn add(
        &mut self,
        key: &[u8],
        seq: Seq,
        value: &InternalValue,
        metadata: &VersionMetadata,
        parts: Option<&[u8]>,
    ) {
        if self.restarts.is_empty() || self.run == RESTART_INTERVAL {
            self.restarts.push(self.bytes.len() as u32);
            self.run = 0;
            self.last_key.clear();
        }
        self.run += 1;
        let shared = shared_prefix(&self.last_key, key);
        let suffix = key.get(shared..).unwrap_or_default();
        varint::put(&mut self.bytes, shared as u64);
        varint::put(&mut self.bytes, suffix.len() as u64);
        self.bytes.extend_from_slice(suffix);
        self.bytes.push(stored_kind(value, parts.is_some()) | metadata.flags() << KIND_BITS);
        varint::put(&mut self.bytes, seq);
        if let Some(time) = value.expires().time() {
            varint::put(&mut self.bytes, u64::from(time));
        }
        metadata.put_fields(&mut self.bytes);
        match value {
            InternalValue::Tombstone => {}
            InternalValue::Inline(value, _) => varint::put_bytes(&mut self.bytes, value),
            InternalValue::Pointer(pointer, _) => put_pointer(&mut self.bytes, pointer),
        }
        if let Some(parts) = parts {
            varint::put_bytes(&mut self.bytes, parts);
        }
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(suffix);
    }

    /// Returns true if the block has no version yet.
    pub(super) fn is_empty(&self) -> bool {
        self.restarts.is_empty()
    }

    /// Returns the uncompressed length of the block so far, in bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() + 4 * self.restarts.len() + 4
    }

    /// Completes the block and returns its uncompressed content.
    pub(super) fn finish(&mut self) -> &[u8] {
        for restart in &self.restarts {
            self.bytes.extend_from_slice(&restart.to_le_bytes());
        }
        self.bytes.extend_from_slice(&(self.restarts.len() as u32).to_le_bytes());
        &self.bytes
    }

    /// Begins the next block.
    pub(super) fn reset(&mut self) {
        self.bytes.clear();
        self.restarts.clear();
        self.last_key.clear();
        self.run = 0;
    }
}

/// Returns the low bits of the kind byte. They also say whether an expiry time follows.
fn stored_kind(value: &InternalValue, has_parts: bool) -> u8 {
    let kind = if has_parts { JOINED } else { value.kind() as u8 };
    kind + if value.expires() == Expiry::NEVER { 0 } else { EXPIRING }
}

/// Returns the kind, whether an expiry time follows, and whether parts follow. Returns `None` for an invalid byte.
fn read_kind(byte: u8) -> Option<(ValueKind, bool, bool)> {
    const EXPIRING_INLINE: u8 = ValueKind::Inline as u8 + EXPIRING;
    const EXPIRING_POINTER: u8 = ValueKind::Pointer as u8 + EXPIRING;
    const EXPIRING_JOINED: u8 = JOINED + EXPIRING;
    Some(match byte % (1 << KIND_BITS) {
        EXPIRING_INLINE => (ValueKind::Inline, true, false),
        EXPIRING_POINTER => (ValueKind::Pointer, true, false),
        byte @ (JOINED | EXPIRING_JOINED) => (ValueKind::Pointer, byte != JOINED, true),
        byte => (ValueKind::try_from(byte).ok()?, false, false),
    })
}

fn put_pointer(out: &mut Vec<u8>, pointer: &ValuePointer) {
    varint::put(out, pointer.segment);
    varint::put(out, u64::from(pointer.offset));
    varint::put(out, u64::from(pointer.length));
    varint::put(out, pointer.value_bytes);
}

/// Returns the length of the longest common prefix.
pub(super) fn shared_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(x, y)| x == y).count()
}

/// Error in a block whose checksum matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MalformedBlock {
    /// Offset in the decompressed block.
    pub at: usize,
    /// Reason.
    pub why: &'static str,
}

fn malformed(at: usize, why: &'static str) -> MalformedBlock {
    MalformedBlock { at, why }
}

/// An uncompressed data block.
#[derive(Clone, Debug)]
pub(super) struct Block {
    bytes: Bytes,
    /// Offset at which the entries end and the list of restart points begins.
    entries_end: usize,
    /// Number of restart points.
    restarts: usize,
}

impl Block {
    pub(super) fn parse(bytes: Bytes) -> Result<Self, MalformedBlock> {
        let (rest, count) =
            bytes.split_last_chunk::<4>().ok_or(malformed(0, "block is shorter than its tail"))?;
        let restarts = u32::from_le_bytes(*count) as usize;
        let tail = restarts.checked_mul(4).filter(|tail| *tail <= rest.len());
        let entries_end =
            rest.len() - tail.ok_or(malformed(rest.len(), "more restart points than fit in the block"))?;
        let block = Self { entries_end, restarts, bytes };
        if block.restart(0) != Some(0) || entries_end == 0 {
            return Err(malformed(entries_end, "no first entry"));
        }
        Ok(block)
    }

    /// Returns the memory that the block uses, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the offset of a restart point, given its number in the list.
    fn restart(&self, number: usize) -> Option<usize> {
        let at = self.entries_end + number * 4;
        let bytes = self.bytes.get(at..)?.first_chunk::<4>()?;
        (number < self.restarts).then_some(u32::from_le_bytes(*bytes) as usize)
    }

    fn restart_point(&self, number: usize) -> Result<usize, MalformedBlock> {
        self.restart(number).ok_or(malformed(self.entries_end, "no such restart point"))
    }

    /// Returns the last restart point before offset `at`. The caller ensures that the first one is before
    /// `at`.
    fn restart_below(&self, at: usize) -> Result<usize, MalformedBlock> {
        let (mut low, mut high) = (0, self.restarts);
        while low + 1 < high {
            let middle = low + (high - low) / 2;
            if self.restart_point(middle)? < at { low = middle } else { high = middle }
        }
        self.restart_point(low)
    }

    #[inline(always)]
    fn entry(&self, at: usize) -> Result<Entry<'_>, MalformedBlock> {
        let bytes = self.bytes.get(at..self.entries_end).unwrap_or_default();
        Entry::read(bytes, at).ok_or(malformed(at, "entry cannot be decoded"))
    }

    /// Returns the last restart point whose version is before `(key, seq)`; the first one if there is none.
    fn restart_before(&self, key: &[u8], seq: Seq) -> Result<usize, MalformedBlock> {
        let (mut low, mut high) = (0, self.restarts);
        let mut from = 0;
        while low < high {
            let middle = low + (high - low) / 2;
            let at = self.restart_point(middle)?;
            let entry = self.entry(at)?;
            if entry.shared != 0 {
                return Err(malformed(at, "key at a restart point is not whole"));
            }
            if compare((entry.suffix, entry.seq), (key, seq)).is_lt() {
                (low, from) = (middle + 1, at);
            } else {
                high = middle;
            }
        }
        Ok(from)
    }
}

/// One decoded entry of a block.
struct Entry<'a> {
    /// Number of leading key bytes shared with the previous entry.
    shared: usize,
    suffix: &'a [u8],
    seq: Seq,
    value: Value,
    metadata: MetadataPlace,
    /// Offset of the next entry.
    end: usize,
}

/// Flags of the metadata of an entry, and the offset of its fields in the block.
#[derive(Clone, Copy, Debug, Default)]
struct MetadataPlace {
    flags: u8,
    at: u32,
}

#[derive(Clone, Debug)]
enum Value {
    Tombstone,
    /// Range of the value's bytes in the block.
    Inline(Range<usize>, Expiry),
    Pointer(ValuePointer, Expiry),
    /// Pointer to a list of parts, and the length of the encoded parts, with which the entry ends.
    Joined(ValuePointer, Expiry, u32),
}

impl<'a> Entry<'a> {
    #[inline(always)]
    fn read(bytes: &'a [u8], at: usize) -> Option<Self> {
        let position = |input: &Input<'_>| at + bytes.len() - input.remaining();
        let mut input = Input::new(bytes);
        let shared = input.size()?;
        let suffix = input.bytes()?;
        if shared.checked_add(suffix.len())? > MAX_KEY {
            return None;
        }
        let kind_byte = input.byte()?;
        let (kind, has_expiry, has_parts) = read_kind(kind_byte)?;
        let seq = input.number()?;
        let expires =
            if has_expiry { Expiry::at(input.u32().filter(|time| *time > 0)?) } else { Expiry::NEVER };
        let metadata = MetadataPlace { flags: kind_byte >> KIND_BITS, at: position(&input) as u32 };
        if metadata.flags != 0 {
            input.metadata(metadata.flags).filter(|_| kind != ValueKind::Tombstone)?;
        }
        let value = match kind {
            ValueKind::Tombstone => Value::Tombstone,
            ValueKind::Inline => {
                let value = input.bytes().filter(|value| value.len() <= INLINE_BYTES_MAX)?;
                let end = position(&input);
                Value::Inline(end - value.len()..end, expires)
            }
            ValueKind::Pointer => {
                let (segment, offset, length) = (input.number()?, input.u32()?, input.u32()?);
                let value_bytes = input.number()?;
                let pointer = ValuePointer { segment, offset, length, value_bytes };
                match has_parts {
                    true => Value::Joined(pointer, expires, input.bytes()?.len().try_into().ok()?),
                    false => Value::Pointer(pointer, expires),
                }
            }
        };
        Some(Self { shared, suffix, seq, value, metadata, end: position(&input) })
    }
}

/// Cursor over the versions of a block.
#[derive(Debug)]
pub(super) struct BlockCursor {
    block: Block,
    /// Offset of the current entry.
    start: usize,
    /// Offset of the next entry.
    next: usize,
    valid: bool,
    key: Vec<u8>,
    seq: Seq,
    value: Value,
    metadata: MetadataPlace,
    /// Decoded only for the version at which a move ends, not for those that a search passes.
    extras: EntryExtras,
}

#[derive(Debug)]
enum EntryExtras {
    Decoded(VersionExtras),
    /// Decoded at their first use, because they need an allocation, and a scan never asks for those of an overwritten version.
    Deferred(OnceLock<VersionExtras>),
}

impl BlockCursor {
    /// Creates a cursor without a position.
    pub(super) fn new(block: Block) -> Self {
        Self {
            block,
            start: 0,
            next: 0,
            valid: false,
            key: Vec::new(),
            seq: 0,
            value: Value::Tombstone,
            metadata: MetadataPlace::default(),
            extras: EntryExtras::Decoded(VersionExtras::default()),
        }
    }

    pub(super) fn seek_first(&mut self) -> Result<(), MalformedBlock> {
        self.jump(0);
        self.next()
    }

    /// Moves to the first version that is not before `(key, seq)`. If there is none, the cursor becomes
    /// invalid.
    pub(super) fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), MalformedBlock> {
        let from = self.block.restart_before(key, seq)?;
        self.jump(from);
        loop {
            self.advance()?;
            if !self.valid || compare((&self.key, self.seq), (key, seq)).is_ge() {
                return self.decode_extras();
            }
        }
    }

    /// Moves to the last version before `(key, seq)`. If there is none, the cursor becomes invalid.
    pub(super) fn seek_before(&mut self, key: &[u8], seq: Seq) -> Result<(), MalformedBlock> {
        self.seek(key, seq)?;
        if self.valid { self.prev() } else { self.seek_last() }
    }

    pub(super) fn seek_last(&mut self) -> Result<(), MalformedBlock> {
        self.walk_to(self.block.entries_end)
    }

    pub(super) fn prev(&mut self) -> Result<(), MalformedBlock> {
        if self.start == 0 {
            self.valid = false;
            return Ok(());
        }
        self.walk_to(self.start)
    }

    /// Moves to the entry that ends at offset `end`. Starts at the last restart point before it, because
    /// other entries do not contain their whole key.
    fn walk_to(&mut self, end: usize) -> Result<(), MalformedBlock> {
        let from = self.block.restart_below(end)?;
        self.jump(from);
        if from >= end {
            return Err(malformed(from, "restart points are out of order"));
        }
        loop {
            self.advance()?;
            if self.next == end {
                return self.decode_extras();
            }
            if !self.valid || self.next > end {
                self.valid = false;
                return Err(malformed(end, "the entries do not end at this offset"));
            }
        }
    }

    pub(super) fn valid(&self) -> bool {
        self.valid
    }

    /// Returns true at the first version of the block.
    pub(super) fn is_first(&self) -> bool {
        self.start == 0
    }

    /// Returns true at the last version of the block.
    pub(super) fn is_last(&self) -> bool {
        self.next == self.block.entries_end
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn seq(&self) -> Seq {
        self.seq
    }

    pub(super) fn slot(&self) -> InternalValue {
        match &self.value {
            Value::Tombstone => InternalValue::Tombstone,
            Value::Inline(range, expires) => {
                InternalValue::Inline(self.block.bytes.slice(range.clone()), *expires)
            }
            Value::Pointer(pointer, expires) | Value::Joined(pointer, expires, _) => {
                InternalValue::Pointer(*pointer, *expires)
            }
        }
    }

    #[inline]
    pub(super) fn extras(&self) -> &VersionExtras {
        match &self.extras {
            EntryExtras::Decoded(extras) => extras,
            EntryExtras::Deferred(extras) => extras.get_or_init(|| self.decode_metadata().into()),
        }
    }

    /// Decodes the extras of the current version, if there is one, or defers that.
    #[inline]
    fn decode_extras(&mut self) -> Result<(), MalformedBlock> {
        if let Value::Joined(list, _, parts_bytes) = self.value
            && self.valid
        {
            return self.decode_parts(list.value_bytes, parts_bytes);
        }
        self.extras = match self.metadata.flags {
            0 => EntryExtras::Decoded(VersionExtras::default()),
            flags if MetadataFields::need_allocation(flags) => EntryExtras::Deferred(OnceLock::new()),
            _ => EntryExtras::Decoded(self.decode_metadata().into()),
        };
        Ok(())
    }

    #[inline(always)]
    fn decode_metadata(&self) -> VersionMetadata {
        let bytes = &self.block.bytes;
        let MetadataPlace { flags, at } = self.metadata;
        // `Entry::read` has checked the fields.
        let fields = Input::new(bytes.get(at as usize..).unwrap_or_default()).metadata(flags);
        fields.map(|fields| fields.within(bytes)).unwrap_or_default()
    }

    /// Decodes the extras of a joined version. Its parts are its last bytes.
    #[cold]
    fn decode_parts(&mut self, value_bytes: u64, parts_bytes: u32) -> Result<(), MalformedBlock> {
        let encoded = self.block.bytes.get(self.next - parts_bytes as usize..self.next);
        let parts = encoded.and_then(PartPointers::decode);
        let parts = parts.filter(|parts| parts.list().value_bytes() == value_bytes);
        self.valid = parts.is_some();
        self.extras = EntryExtras::Decoded(VersionExtras { parts, metadata: self.decode_metadata() });
        if self.valid { Ok(()) } else { Err(malformed(self.start, "the parts of a value cannot be decoded")) }
    }

    /// Makes the entry at offset `to` the next one. It must be a restart point.
    fn jump(&mut self, to: usize) {
        self.next = to;
        self.valid = false;
        self.key.clear();
    }

    /// Moves to the next version. If there is none, the cursor becomes invalid.
    pub(super) fn next(&mut self) -> Result<(), MalformedBlock> {
        self.advance()?;
        self.decode_extras()
    }

    /// [`BlockCursor::next`] without the extras.
    fn advance(&mut self) -> Result<(), MalformedBlock> {
        let at = self.next;
        let was_valid = std::mem::replace(&mut self.valid, false);
        if at == self.block.entries_end {
            return Ok(());
        }
        let entry = self.block.entry(at)?;
        // Both keys begin with the shared prefix, so it is enough to compare the rest. Usually the first byte
        // of the rest decides, so compare it first.
        let rest = self.key.get(entry.shared..).ok_or(malformed(at, "shared key prefix is too long"))?;
        let order = rest.first().cmp(&entry.suffix.first());
        if was_valid && order.then_with(|| compare((rest, self.seq), (entry.suffix, entry.seq))).is_ge() {
            return Err(malformed(at, "entry is out of order"));
        }
        self.key.truncate(entry.shared);
        self.key.extend_from_slice(entry.suffix);
        self.seq = entry.seq;
        self.start = at;
        self.next = entry.end;
        self.value = entry.value;
        self.metadata = entry.metadata;
        self.valid = true;
        Ok(())
    }
}
