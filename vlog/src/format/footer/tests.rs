//! Tests of footers and remaps.

use proptest::prelude::*;

use super::*;

#[test]
fn every_offset_comes_back_from_its_page() {
    // These offsets fill two pages and a part of the third.
    let offsets: Vec<u32> = (0..2500).map(|n| n * 77 + 4096).collect();
    let terms = vec![Position { term: 1, index: 100 }, Position { term: 3, index: 900 }];
    let summary = SegmentSummary { first_index: Some(100), terms: terms.clone(), ..Default::default() };
    let body = encode_footer(&summary, &offsets);
    let head = FooterHead::decode(&body).unwrap();
    assert_eq!((head.first_index, head.entries, &head.terms), (100, 2500, &terms));
    for (n, offset) in (0..).zip(&offsets) {
        let (at, len) = head.page(n);
        assert_eq!(FooterHead::offset_in(&body[at..at + len], n), Ok(*offset));
    }
    let (at, len) = head.page(2499);
    assert_eq!(at + len, body.len());
}

#[test]
fn a_flipped_bit_is_noticed() {
    let summary = SegmentSummary {
        first_index: Some(5),
        terms: vec![Position { term: 1, index: 5 }],
        ..Default::default()
    };
    let body = encode_footer(&summary, &[1, 2, 3]);
    for bit in 0..body.len() * 8 {
        let mut flipped = body.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let found = FooterHead::decode(&flipped).and_then(|head| {
            let (at, len) = head.page(0);
            FooterHead::offset_in(flipped.get(at..at + len).ok_or("cut")?, 0)
        });
        assert!(found.is_err(), "bit {bit}");
    }
}

fn lookup(body: &Bytes, segment: u64, from: u32) -> Option<u32> {
    let head = &body[..remap_head_bytes(body).unwrap()];
    let page = Remap::decode(head, body.len()).unwrap().page(segment, from)?;
    find_remapped(&remap_entries(&body.slice(page.at..page.at + page.bytes)).unwrap(), from)
}

/// Returns moves from several segments. `segments` has the number of each segment, and the count of its
/// moves. Only the old offsets ascend, as a remap requires.
fn moves_from(segments: &[(u64, u32)]) -> Vec<RemapEntry> {
    let of = |(segment, count): &(u64, u32)| {
        let segment = *segment;
        (0..*count).map(move |n| RemapEntry { segment, from: 4096 + n * 70, to: 9_000 - n })
    };
    segments.iter().flat_map(of).collect()
}

#[test]
fn each_value_is_found_and_no_other() {
    // A page has up to 512 entries.
    let moves = moves_from(&[(3, 1), (5, 512), (6, 513), (9, 1600)]);
    let body = Bytes::from(encode_remap(&moves));
    assert_eq!(decode_remap(&body).unwrap(), moves);
    for moved in &moves {
        assert_eq!(lookup(&body, moved.segment, moved.from), Some(moved.to));
        assert_eq!(lookup(&body, moved.segment, moved.from + 1), None);
    }
    // There are no moves of segment 4. Segment 3 has only one, of the value at offset 4096.
    assert_eq!((lookup(&body, 4, 4096), lookup(&body, 3, 4095), lookup(&body, 3, 5000)), (None, None, None));
    assert_eq!(decode_remap(&encode_remap(&[]).into()).unwrap(), []);
}

#[test]
fn any_flipped_bit_and_any_cut_is_noticed() {
    let body = encode_remap(&moves_from(&[(3, 2), (5, 513)]));
    // Every third bit, to save time. This still includes each of the 8 bits of a byte.
    for bit in (0..body.len() * 8).step_by(3) {
        let mut flipped = body.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(decode_remap(&flipped.into()).is_err(), "bit {bit}");
    }
    for cut in 0..body.len() {
        assert!(decode_remap(&Bytes::copy_from_slice(&body[..cut])).is_err(), "cut at {cut}");
    }
}

#[test]
fn wrong_counts_are_refused_even_with_a_valid_checksum() {
    let with_crc = |bytes: &[u8]| [bytes, &crc32fast::hash(bytes).to_le_bytes()[..]].concat();
    for bytes in [
        // Two heads without segments: they say that there is 1, or that there are 2^32 - 1.
        &[1, 0, 0, 0, 8, 0, 0, 0][..],
        &[0xff, 0xff, 0xff, 0xff, 8, 0, 0, 0],
        // Two heads with segment 7: they say that it has 0 entries, or 2^32 - 1.
        &[1, 0, 0, 0, 24, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        &[1, 0, 0, 0, 24, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff],
    ] {
        let body = with_crc(bytes);
        assert!(Remap::decode(&body, body.len()).is_err());
    }
}

/// Catches: a cache without a bound; short pages that count as full ones, so that gets of long values read them again.
#[test]
fn the_cache_is_bounded_in_bytes() {
    for (page_bytes, kept) in [(4096, 10), (400, 80)] {
        let cache = RemapCache::of(10);
        for at in 0..1_000 {
            cache.put(1, at, vec![0; page_bytes].into());
            assert!(cache.get(1, at).is_some());
        }
        assert!(cache.get(1, 0).is_none());
        assert_eq!(cache.pages.lock().pages.len(), kept);
    }
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes: Vec<u8>) {
        let _ = Remap::decode(&bytes, bytes.len());
        let _ = decode_remap(&bytes.into());
    }
}
