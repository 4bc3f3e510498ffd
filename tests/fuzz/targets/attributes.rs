//! Attributes. The first byte of an input says what follows: stored attributes, their digests, or the head of a write.
#![no_main]

use bytes::Bytes;
use kv_api::attributes::{ATTRIBUTES_BYTES_MAX, Attributes, ContentHeader};
use kv_fuzz::request::{parse_head, recorded_heads};
use kv_fuzz::{with_memory, write_seeds};
use kvnode::fuzzing::{attributes_of, describe_object};

const STORED: u8 = 0;
const DIGESTS: u8 = 1;
const HEAD: u8 = 2;
/// The target collects the ranges of up to 65,535 parts.
const MEMORY_MAX: usize = 4 << 20;

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory(MEMORY_MAX, || check(input));
});

fn seeds() -> Vec<Vec<u8>> {
    // The example of `docs/dev/format/objects.md`.
    let parts = [1, 9, 3, 1, 2, 2, 5, 1, 3, 12, 1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3];
    let digests = [&[0][..], &[7; 16], &[1, 1, 4, 8, 8, 8, 8], &parts].concat();
    let all =
        ContentHeader::ALL.iter().fold(Attributes::new(), |all, header| all.with_header(*header, "a, b"));
    let all = all.with_metadata("name", "é").with_digests(digests.clone().into());
    assert_eq!(describe_object(all.encode()).1, [0..5, 5..10, 10..13]);
    let longest = Attributes::new().with_metadata("a", "x".repeat(ATTRIBUTES_BYTES_MAX - 8));
    let mut seeds = vec![[&[DIGESTS], &digests[..]].concat(), vec![DIGESTS, 1, 0, 1]];
    seeds.extend([all, longest].map(|attributes| [&[STORED], &attributes.encode()[..]].concat()));
    let coded =
        "PUT /a\ncontent-encoding:gzip, aws-chunked\nexpires:0\ncache-control:a\ncache-control:b".to_owned();
    seeds.extend(
        recorded_heads().map(|(head, _)| head).chain([coded]).map(|head| [&[HEAD], head.as_bytes()].concat()),
    );
    seeds
}

fn check(input: &[u8]) -> Option<()> {
    let attributes = match input.split_first()? {
        (&STORED, bytes) => Attributes::decode(bytes).ok()?,
        (&DIGESTS, bytes) if bytes.len() <= ATTRIBUTES_BYTES_MAX - 5 => {
            Attributes::new().with_digests(Bytes::copy_from_slice(bytes))
        }
        (&HEAD, text) => attributes_of(&parse_head(text)?.headers)?,
        _ => return None,
    };
    assert_eq!(Attributes::decode(&attributes.encode()).as_ref(), Ok(&attributes));
    // Each attribute comes back as a header.
    let (headers, parts) = describe_object(attributes.encode());
    for (name, text) in attributes.all_metadata() {
        assert_eq!(headers[format!("x-amz-meta-{name}")].as_bytes(), text.as_bytes());
    }
    for header in ContentHeader::ALL {
        assert!(attributes.header(*header).is_none_or(|text| headers[header.name()] == text.as_bytes()));
    }
    assert!(parts.is_sorted_by(|before, next| before.end == next.start));
    Some(())
}
