//! Properties of a table, a summary of its expiry times, and its references to segments. All of them are computed
//! from the versions.
//!
//! The references are, for each segment, the sorted offsets of the values that the table points to, run-length
//! encoded. Value GC finds the live values from the references of all tables, and reads no data blocks.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kv_manifest::SegmentRef;
use kv_vfs::{planted_bug, varint};
use kv_vlog::LogTime;

use super::format::Input;
use crate::key::{InternalValue, MAX_KEY, Seq, ValuePointer};
use crate::parts::PartPointers;

/// Counts, bounds and sizes of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// Number of versions, including tombstones. Invariant: at least 1.
    pub entries: u64,
    /// Number of tombstones.
    pub tombstones: u64,
    /// Number of versions whose value is in a segment.
    pub pointers: u64,
    /// Number of different user keys.
    pub keys: u64,
    /// Lowest sequence number.
    pub seq_min: Seq,
    /// Highest sequence number.
    pub seq_max: Seq,
    /// Smallest user key.
    pub smallest: Vec<u8>,
    /// Largest user key (inclusive).
    pub largest: Vec<u8>,
    /// Length of all keys in bytes. A key counts once for each of its versions.
    pub key_bytes: u64,
    /// Length of all inline values, in bytes.
    pub inline_bytes: u64,
    /// Uncompressed length of all values that the table points to, in bytes.
    pub value_bytes: u64,
    /// Number of data blocks.
    pub blocks: u64,
    /// Uncompressed length of all data blocks, in bytes.
    pub block_bytes: u64,
    /// Cause of the table, such as `flush`. Only tools show it.
    pub cause: String,
    /// Expiry times of the versions.
    pub expiries: ExpiryHistogram,
    /// Number of gaps, where versions were lost to damage. Each gap counts as one version in `entries`.
    pub gaps: u64,
}

impl Properties {
    /// Encodes the properties.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let numbers = [self.entries, self.tombstones, self.pointers, self.keys, self.seq_min, self.seq_max];
        numbers.into_iter().for_each(|number| varint::put(&mut out, number));
        varint::put_bytes(&mut out, &self.smallest);
        varint::put_bytes(&mut out, &self.largest);
        let sizes = [self.key_bytes, self.inline_bytes, self.value_bytes, self.blocks, self.block_bytes];
        sizes.into_iter().for_each(|size| varint::put(&mut out, size));
        varint::put_bytes(&mut out, self.cause.as_bytes());
        if self.expiries.count > 0 {
            self.expiries.encode(&mut out);
        }
        if self.gaps > 0 {
            // The number of gaps comes after the expiries, so their count is needed even if it is 0.
            if self.expiries.count == 0 {
                varint::put(&mut out, 0);
            }
            varint::put(&mut out, self.gaps);
        }
        out
    }

    /// Decodes the properties. Returns `None` if the bytes are damaged, or if the values contradict each
    /// other.
    pub(super) fn decode(content: &[u8]) -> Option<Self> {
        let mut input = Input::new(content);
        let mut properties = Self {
            entries: input.number()?,
            tombstones: input.number()?,
            pointers: input.number()?,
            keys: input.number()?,
            seq_min: input.number()?,
            seq_max: input.number()?,
            smallest: input.bytes()?.to_vec(),
            largest: input.bytes()?.to_vec(),
            key_bytes: input.number()?,
            inline_bytes: input.number()?,
            value_bytes: input.number()?,
            blocks: input.number()?,
            block_bytes: input.number()?,
            cause: String::from_utf8(input.bytes()?.to_vec()).ok()?,
            expiries: ExpiryHistogram::default(),
            gaps: 0,
        };
        // These fields are only stored if a version expires or the table has gaps.
        if input.remaining() > 0 {
            let expiring = input.number()?;
            if expiring > 0 {
                properties.expiries = ExpiryHistogram::decode(expiring, &mut input)?;
            }
            if expiring == 0 || input.remaining() > 0 {
                properties.gaps = input.number().filter(|gaps| *gaps > 0)?;
            }
        }
        input.end()?;
        properties.is_plausible().then_some(properties)
    }

    fn is_plausible(&self) -> bool {
        let kinds_fit = self.tombstones.checked_add(self.pointers).is_some_and(|sum| sum <= self.entries);
        let keys_fit = (1..=self.entries).contains(&self.keys);
        let blocks_fit = (1..=self.entries).contains(&self.blocks);
        let longest_bound = self.largest.len().max(self.smallest.len());
        let bounds_fit = self.smallest <= self.largest && longest_bound <= MAX_KEY;
        let gaps_fit = self.gaps <= self.entries.min(self.blocks);
        let expiries_fit = self.expiries.count <= self.entries.saturating_sub(self.tombstones);
        let seqs_fit = self.seq_min <= self.seq_max;
        kinds_fit && keys_fit && blocks_fit && bounds_fit && gaps_fit && expiries_fit && seqs_fit
    }
}

/// Computes the properties and references of a table from its versions. The writer stores them; `verify`
/// compares them with the stored ones.
#[derive(Default)]
pub(super) struct PropertiesBuilder {
    /// The caller must set the cause and the numbers about blocks.
    pub properties: Properties,
    pub refs: RefsBuilder,
    /// True if a version has parts.
    pub has_parts: bool,
    expiries: ExpiryHistogramBuilder,
    /// Largest key of the last gap. Until [`PropertiesBuilder::end`], `properties.largest` is the last key that was
    /// read.
    missing_to: Vec<u8>,
}

impl PropertiesBuilder {
    /// Returns true if the previous version has another key.
    pub(super) fn is_new_key(&self, key: &[u8]) -> bool {
        self.properties.entries == 0 || self.properties.largest != key
    }

    /// Completes the properties after the last version.
    pub(super) fn end(&mut self) {
        self.properties.expiries = self.expiries.finish();
        let to = std::mem::take(&mut self.missing_to);
        if to > self.properties.largest {
            self.properties.largest = to;
        }
    }

    /// Adds a gap, in which versions of the keys `from` to `to` (inclusive) may be missing.
    pub(super) fn add_gap(&mut self, from: &[u8], to: &[u8], seqs: RangeInclusive<Seq>) {
        let p = &mut self.properties;
        if p.entries == 0 {
            p.smallest = from.to_vec();
            (p.seq_min, p.seq_max) = (*seqs.start(), *seqs.end());
        }
        // The number of missing versions is unknown. Each gap counts as one version.
        p.entries += 1;
        p.keys += 1;
        p.gaps += 1;
        p.seq_min = p.seq_min.min(*seqs.start());
        p.seq_max = p.seq_max.max(*seqs.end());
        self.missing_to = to.to_vec();
    }

    /// Adds the pointer of a lost version.
    pub(super) fn add_missing_ref(&mut self, pointer: &ValuePointer) {
        self.properties.entries += 1;
        self.properties.pointers += 1;
        self.refs.add(pointer);
    }

    /// Adds a version. It must come after all previous ones.
    pub(super) fn add(&mut self, key: &[u8], seq: Seq, value: &InternalValue, parts: Option<&PartPointers>) {
        let new_key = self.is_new_key(key);
        let p = &mut self.properties;
        if p.entries == 0 {
            p.smallest = key.to_vec();
            (p.seq_min, p.seq_max) = (seq, seq);
        }
        if new_key {
            p.keys += 1;
            p.largest.clear();
            p.largest.extend_from_slice(key);
        }
        p.entries += 1;
        p.seq_min = p.seq_min.min(seq);
        p.seq_max = p.seq_max.max(seq);
        p.key_bytes += key.len() as u64;
        self.expiries.add(value);
        match value {
            InternalValue::Tombstone => p.tombstones += 1,
            InternalValue::Inline(value, _) => p.inline_bytes += value.len() as u64,
            InternalValue::Pointer(pointer, _) => {
                p.pointers += 1;
                p.value_bytes = p.value_bytes.saturating_add(pointer.value_bytes);
                self.refs.add(pointer);
            }
        }
        if let Some(parts) = parts {
            self.has_parts = true;
            let left_out = usize::from(planted_bug::is("reference to a part left out"));
            parts.iter().skip(left_out).for_each(|part| self.refs.add(&part.pointer));
        }
    }
}

/// Maximum number of bounds in a histogram. They enclose 16 intervals.
const BOUNDS_MAX: usize = 17;
/// Maximum number of samples. When it is reached, half of the samples are dropped, and from then on only half
/// as many expiries are sampled.
const SAMPLES_MAX: usize = 4096;

/// Histogram of the expiry times in a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryHistogram {
    /// Number of versions that expire.
    pub count: u64,
    /// Expiry times in ascending order, from the earliest to the latest. About the same number of versions
    /// expires between two neighbouring bounds. Invariant: empty if and only if `count` is 0.
    pub bounds: Vec<LogTime>,
}

impl ExpiryHistogram {
    /// Returns the approximate number of versions that have expired at `time`. It may be 0 although a few
    /// have expired.
    #[must_use]
    pub fn expired_by(&self, time: LogTime) -> u64 {
        let past = self.bounds.partition_point(|bound| *bound <= time) as u64;
        let intervals = (self.bounds.len() as u64).saturating_sub(1);
        // `past` bounds enclose `past - 1` intervals, whose versions have all expired. If all bounds are past,
        // there is one more of them than intervals.
        match past {
            0 => 0,
            past if past > intervals => self.count,
            past => (u128::from(self.count) * u128::from(past - 1) / u128::from(intervals.max(1))) as u64,
        }
    }

    /// Returns the first bound after `time`. [`ExpiryHistogram::expired_by`] does not change before that.
    #[must_use]
    pub fn next_after(&self, time: LogTime) -> Option<LogTime> {
        self.bounds.iter().copied().find(|bound| *bound > time)
    }

    /// Returns true if any version may expire after `time`, and at `now` or before. The result is exact if
    /// there are no more expiring versions than bounds.
    #[must_use]
    pub fn between(&self, time: LogTime, now: LogTime) -> bool {
        let Some(next) = self.next_after(time).filter(|_| now > time) else { return false };
        // With more versions than bounds, some may also expire between two bounds.
        let is_exact = self.count <= self.bounds.len() as u64;
        next <= now || (!is_exact && self.bounds.first().is_some_and(|first| *first <= now))
    }

    /// Returns true if this stored histogram matches `counted`, which was computed from the versions. Older
    /// releases stored equal bounds only once, which is accepted.
    pub(super) fn agrees_with(&self, counted: &Self) -> bool {
        let mut distinct = counted.bounds.clone();
        distinct.dedup();
        self.count == counted.count && (self.bounds == counted.bounds || self.bounds == distinct)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        varint::put(out, self.count);
        varint::put(out, self.bounds.len() as u64);
        self.bounds.iter().for_each(|bound| varint::put(out, u64::from(*bound)));
    }

    /// Decodes the fields after the count.
    pub(super) fn decode(count: u64, input: &mut Input<'_>) -> Option<Self> {
        let bounds = input.size().filter(|bounds| (1..=BOUNDS_MAX).contains(bounds))?;
        let bounds: Vec<LogTime> = (0..bounds).map(|_| input.u32()).collect::<Option<_>>()?;
        (count > 0 && bounds.is_sorted()).then_some(Self { count, bounds })
    }
}

/// Takes expiry times in any order, and keeps a sample of them, to compute the histogram in limited memory.
#[derive(Default)]
pub(super) struct ExpiryHistogramBuilder {
    count: u64,
    earliest: LogTime,
    latest: LogTime,
    samples: Vec<Sample>,
    /// One expiry in 2^`sparse` is sampled.
    sparse: u32,
}

/// A sampled expiry. `random` is the pseudorandom number that selected it. A sample of every nth version
/// would be biased if the same expiry times recur at regular distances.
struct Sample {
    random: u64,
    time: LogTime,
}

impl ExpiryHistogramBuilder {
    pub(super) fn add(&mut self, value: &InternalValue) {
        let Some(time) = value.expires().time() else { return };
        self.earliest = if self.count == 0 { time } else { self.earliest.min(time) };
        self.latest = self.latest.max(time);
        self.count += 1;
        // Multiplications by odd constants spread the count over all 64 bits.
        let random =
            self.count.wrapping_mul(0x9e37_79b9_7f4a_7c15).reverse_bits().wrapping_mul(0xd134_2543_de82_ef95);
        // One number in 2^`sparse` begins with at least `sparse` zero bits.
        if random.leading_zeros() < self.sparse {
            return;
        }
        self.samples.push(Sample { random, time });
        if self.samples.len() == SAMPLES_MAX {
            self.sparse += 1;
            let sparse = self.sparse;
            self.samples.retain(|sample| sample.random.leading_zeros() >= sparse);
        }
    }

    pub(super) fn finish(&mut self) -> ExpiryHistogram {
        self.samples.sort_unstable_by_key(|sample| sample.time);
        let (parts, last_index) = (BOUNDS_MAX - 1, self.samples.len().saturating_sub(1));
        let inner = (1..parts)
            .filter_map(|part| self.samples.get(last_index * part / parts))
            .map(|sample| &sample.time);
        // Equal bounds are kept: they show that many versions expire at that time.
        let bounds = match self.count {
            0 => Vec::new(),
            _ if self.earliest == self.latest => vec![self.earliest],
            _ => std::iter::once(&self.earliest).chain(inner).chain([&self.latest]).copied().collect(),
        };
        ExpiryHistogram { count: self.count, bounds }
    }
}

/// References of a table to one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentOffsets {
    /// The logical segment.
    pub segment: u64,
    /// Number of versions that point into the segment.
    pub count: u64,
    /// Sum of the lengths of the records that these versions point to, in bytes.
    pub bytes: u64,
    runs: Vec<Run>,
}

impl SegmentOffsets {
    /// Returns the offsets of the records, ascending. An offset to which several versions point is repeated.
    pub fn offsets(&self) -> impl Iterator<Item = u32> + '_ {
        self.runs.iter().flat_map(|run| (0..run.times).map(|n| run.first + n * run.stride))
    }
}

/// Sequence of offsets with equal distances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    first: u32,
    stride: u32,
    /// Number of offsets. Invariant: at least 1, and `first + (times - 1) * stride` fits a u32.
    times: u32,
}

/// Collects the pointers of a table.
#[derive(Default)]
pub(super) struct RefsBuilder {
    segments: BTreeMap<u64, Collected>,
}

#[derive(Default)]
struct Collected {
    offsets: Vec<u32>,
    bytes: u64,
}

impl RefsBuilder {
    pub(super) fn add(&mut self, pointer: &ValuePointer) {
        let segment = self.segments.entry(pointer.segment).or_default();
        segment.offsets.push(pointer.offset);
        segment.bytes = segment.bytes.saturating_add(u64::from(pointer.length));
    }

    /// Returns the number and the total length of the references to each segment, ascending by segment.
    pub(super) fn totals(&self) -> Vec<SegmentRef> {
        let total = |(segment, collected): (&u64, &Collected)| SegmentRef {
            segment: *segment,
            count: collected.offsets.len() as u64,
            bytes: collected.bytes,
        };
        self.segments.iter().map(total).collect()
    }

    /// Returns all references, ascending by segment and offset.
    pub(super) fn sorted(&mut self) -> Vec<SegmentOffsets> {
        let sort = |(segment, collected): (&u64, &mut Collected)| {
            collected.offsets.sort_unstable();
            SegmentOffsets {
                segment: *segment,
                count: collected.offsets.len() as u64,
                bytes: collected.bytes,
                runs: to_runs(&collected.offsets),
            }
        };
        self.segments.iter_mut().map(sort).collect()
    }
}

fn to_runs(sorted: &[u32]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    let mut last = 0;
    for offset in sorted.iter().copied() {
        match runs.last_mut() {
            // The second offset of a run sets the stride.
            Some(run) if run.times == 1 => (run.stride, run.times) = (offset - last, 2),
            Some(run) if offset - last == run.stride => run.times += 1,
            _ => runs.push(Run { first: offset, stride: 0, times: 1 }),
        }
        last = offset;
    }
    runs
}

/// Encodes the references.
pub(super) fn encode_refs(refs: &[SegmentOffsets]) -> Vec<u8> {
    let mut out = Vec::new();
    varint::put(&mut out, refs.len() as u64);
    for segment in refs {
        varint::put(&mut out, segment.segment);
        varint::put(&mut out, segment.count);
        varint::put(&mut out, segment.bytes);
        varint::put(&mut out, segment.runs.len() as u64);
        let mut last = 0;
        for run in &segment.runs {
            varint::put(&mut out, u64::from(run.first - last));
            varint::put(&mut out, u64::from(run.stride));
            varint::put(&mut out, u64::from(run.times));
            last = run.first + (run.times - 1) * run.stride;
        }
    }
    out
}

/// Decodes the references; `None` if the bytes are damaged. The result uses a few times as much memory as
/// `content`.
pub(super) fn decode_refs(content: &[u8]) -> Option<Vec<SegmentOffsets>> {
    let mut input = Input::new(content);
    // A segment has at least four varints, of at least one byte each.
    let count = input.count(4)?;
    let mut refs: Vec<SegmentOffsets> = Vec::with_capacity(count);
    for _ in 0..count {
        let segment = decode_segment(&mut input)?;
        if refs.last().is_some_and(|last| last.segment >= segment.segment) {
            return None;
        }
        refs.push(segment);
    }
    input.end()?;
    Some(refs)
}

fn decode_segment(input: &mut Input<'_>) -> Option<SegmentOffsets> {
    let (segment, count, bytes) = (input.number()?, input.number()?, input.number()?);
    // A run has three varints.
    let runs = input.count(3)?;
    let mut refs = SegmentOffsets { segment, count, bytes, runs: Vec::with_capacity(runs) };
    let (mut last, mut total) = (0u32, 0u64);
    for _ in 0..runs {
        let first = last.checked_add(input.u32()?)?;
        let (stride, times) = (input.u32()?, input.u32()?);
        last = first.checked_add(times.checked_sub(1)?.checked_mul(stride)?)?;
        total = total.checked_add(u64::from(times))?;
        refs.runs.push(Run { first, stride, times });
    }
    (total == count && count > 0).then_some(refs)
}

#[cfg(test)]
#[path = "properties_tests.rs"]
mod tests;
