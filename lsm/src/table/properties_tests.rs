//! Tests of properties, expiry histograms and references.

use kv_vlog::Expiry;
use proptest::prelude::*;

use super::*;

fn sample() -> Properties {
    let mut builder = PropertiesBuilder::default();
    builder.add(b"a", 9, &InternalValue::Tombstone, None);
    builder.add(b"a", 4, &InternalValue::Inline(b"value"[..].into(), Expiry::NEVER), None);
    let at = crate::key::ValuePointer { value_bytes: 7, ..Default::default() };
    builder.add(b"b", 6, &InternalValue::Pointer(at, Expiry::at(9)), None);
    builder.end();
    builder.properties.blocks = 1;
    builder.properties.cause = "flush".into();
    builder.properties
}

#[test]
fn encoded_properties_are_decoded_unchanged() {
    let properties = sample();
    assert_eq!((properties.entries, properties.tombstones, properties.keys), (3, 1, 2));
    assert_eq!((properties.seq_min, properties.seq_max), (4, 9));
    assert_eq!((properties.key_bytes, properties.inline_bytes, properties.value_bytes), (3, 5, 7));
    assert_eq!(Properties::decode(&properties.encode()), Some(properties));
}

#[test]
fn contradictions_are_refused() {
    let decode_with = |change: fn(&mut Properties)| {
        let mut properties = sample();
        change(&mut properties);
        Properties::decode(&properties.encode())
    };
    assert!(decode_with(|_| {}).is_some());
    assert!(decode_with(|p| p.entries = 0).is_none());
    assert!(decode_with(|p| p.keys = 4).is_none());
    assert!(decode_with(|p| p.keys = 0).is_none());
    assert!(decode_with(|p| p.blocks = 0).is_none());
    assert!(decode_with(|p| p.tombstones = u64::MAX).is_none());
    assert!(decode_with(|p| p.smallest = b"c".to_vec()).is_none());
    assert!(decode_with(|p| p.largest = vec![b'c'; MAX_KEY + 1]).is_none());
    assert!(decode_with(|p| p.seq_min = 10).is_none());
    assert!(decode_with(|p| p.expiries.count = 3).is_none());
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes: Vec<u8>) {
        let _ = Properties::decode(&bytes);
    }
}

fn of(times: impl Iterator<Item = LogTime>) -> ExpiryHistogram {
    let mut builder = ExpiryHistogramBuilder::default();
    times.for_each(|time| builder.add(&InternalValue::Inline(Default::default(), Expiry::at(time))));
    builder.finish()
}

fn decoded(expiries: &ExpiryHistogram) -> Option<ExpiryHistogram> {
    let mut bytes = Vec::new();
    expiries.encode(&mut bytes);
    let mut input = Input::new(&bytes);
    ExpiryHistogram::decode(input.number()?, &mut input)
}

#[test]
fn expired_versions_are_estimated() {
    assert_eq!(of(std::iter::empty()), ExpiryHistogram::default());
    assert_eq!(
        (ExpiryHistogram::default().expired_by(9), ExpiryHistogram::default().next_after(0)),
        (0, None)
    );
    let one = of([7].into_iter());
    assert_eq!(
        (one.expired_by(6), one.expired_by(7), one.next_after(6), one.next_after(7)),
        (0, 1, Some(7), None)
    );
    // Early and late times alternate, so a sample of every second version would miss one half.
    let many = of((0..100_000).map(|n| if n % 2 == 0 { 1000 + n } else { 201_000 - n }));
    assert_eq!((many.count, many.bounds.len()), (100_000, BOUNDS_MAX));
    assert_eq!((many.expired_by(999), many.expired_by(201_000)), (0, 100_000));
    // 6,250 versions expire between two bounds. Sampling adds to this error.
    for time in (1000..201_000).step_by(5000) {
        let exact =
            (0..100_000).filter(|n| (if n % 2 == 0 { 1000 + n } else { 201_000 - n }) <= time).count();
        assert!(
            many.expired_by(time).abs_diff(exact as u64) < 14_000,
            "{time}: {exact}, {}",
            many.expired_by(time)
        );
    }
    assert!(one.between(6, 7) && !one.between(0, 6) && !one.between(7, 9));
    let two = of([100, 9_000].into_iter());
    assert!(two.between(99, 100) && !two.between(100, 8_999) && two.between(100, 9_000));
    assert!(!many.between(0, 999) && many.between(5_000, 5_001) && !many.between(201_000, 300_000));
    assert!(!many.between(5_000, 5_000) && !many.between(5_001, 5_000));
    // Most versions expire at one time, and a few much later.
    let peak = of((0..10_000).map(|n| if n % 20 == 0 { 9_000 } else { 100 }));
    assert!((9_000..10_000).contains(&peak.expired_by(100)), "{peak:?}");
    assert_eq!((peak.expired_by(99), peak.expired_by(9_000)), (0, 10_000));
    let of_older_release = ExpiryHistogram { count: 10_000, bounds: vec![100, 9_000] };
    assert!(peak.agrees_with(&peak) && of_older_release.agrees_with(&peak));
    assert!(!of_older_release.agrees_with(&many) && !peak.agrees_with(&of_older_release));
    for expiries in [one, many, peak] {
        assert_eq!(decoded(&expiries), Some(expiries));
    }
}

#[test]
fn an_invalid_histogram_is_refused() {
    let decode = |count, bounds: &[LogTime]| decoded(&ExpiryHistogram { count, bounds: bounds.to_vec() });
    assert!(decode(2, &[3, 9]).is_some());
    assert!(decode(0, &[3]).is_none());
    assert!(decode(2, &[]).is_none());
    assert!(decode(2, &[9, 3]).is_none());
    assert!(decode(99, &[3; BOUNDS_MAX + 1]).is_none());
}

fn build(pointers: &[(u64, u32, u32)]) -> Vec<SegmentOffsets> {
    let mut builder = RefsBuilder::default();
    for (segment, offset, length) in pointers {
        let pointer = ValuePointer { segment: *segment, offset: *offset, length: *length, value_bytes: 0 };
        builder.add(&pointer);
    }
    let totals = builder.totals();
    let refs = builder.sorted();
    let sums = refs.iter().map(|r| SegmentRef { segment: r.segment, count: r.count, bytes: r.bytes });
    assert_eq!(sums.collect::<Vec<_>>(), totals);
    refs
}

proptest! {
    #[test]
    fn every_offset_comes_back(pointers: Vec<(u8, u32, u32)>) {
        let pointers: Vec<_> = pointers.iter().map(|(s, o, l)| (u64::from(*s % 4), *o, *l)).collect();
        let refs = decode_refs(&encode_refs(&build(&pointers))).unwrap();
        let mut found: Vec<_> = refs.iter().flat_map(|r| r.offsets().map(|o| (r.segment, o))).collect();
        let mut expected: Vec<_> = pointers.iter().map(|(s, o, _)| (*s, *o)).collect();
        found.sort_unstable();
        expected.sort_unstable();
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn random_reference_bytes_never_panic(bytes: Vec<u8>) {
        for refs in decode_refs(&bytes).into_iter().flatten() {
            prop_assert!(refs.offsets().take(1000).is_sorted());
        }
    }
}

#[test]
fn equal_records_one_after_the_other_take_a_few_bytes() {
    let pointers: Vec<_> = (0..10_000).map(|n| (7, 4096 + n * 1100, 1100)).collect();
    let refs = build(&pointers);
    assert!(encode_refs(&refs).len() < 20);
    assert_eq!((refs[0].count, refs[0].bytes), (10_000, 11_000_000));
    assert_eq!(refs[0].offsets().last(), Some(4096 + 9_999 * 1100));
}

#[test]
fn the_whole_range_of_offsets_fits() {
    let refs = build(&[(1, 0, 1), (1, u32::MAX, 1), (1, u32::MAX, 1), (u64::MAX, 5, u32::MAX)]);
    assert_eq!(decode_refs(&encode_refs(&refs)).unwrap(), refs);
    assert_eq!(refs[0].offsets().collect::<Vec<_>>(), [0, u32::MAX, u32::MAX]);
}

#[test]
fn wrong_counts_are_refused() {
    // Number of segments; for each one: segment, count, bytes, number of runs; for each run: distance,
    // stride, times.
    assert_eq!(decode_refs(&[0]), Some(vec![]));
    assert_eq!(decode_refs(&[1, 7, 2, 9, 1, 0, 5, 1]), None, "count is not what the runs hold");
    assert_eq!(decode_refs(&[1, 7, 0, 9, 0]), None, "a segment without offsets");
    assert_eq!(decode_refs(&[1, 7, 0, 9, 1, 0, 5, 0]), None, "an empty run");
    let mut far = vec![1, 7, 0xff, 0xff, 0xff, 0xff, 0x0f, 9, 1, 2, 1];
    far.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
    assert_eq!(decode_refs(&far), None, "a run past the last offset");
    assert_eq!(decode_refs(&[2, 7, 1, 9, 1, 0, 0, 1, 7, 1, 9, 1, 0, 0, 1]), None, "a segment twice");
}
