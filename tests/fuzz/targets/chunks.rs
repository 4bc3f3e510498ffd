//! Bodies in `aws-chunked`. Input: flags, the length of a frame, damage; then pieces: the chunks, and the trailer.
#![no_main]

use std::sync::LazyLock;

use http::request::Parts;
use kv_fuzz::request::{NOW, SECRET, parse_head, sha256, sign, tag};
use kv_fuzz::{NO_DAMAGE, damage, joined, pieces, with_memory, write_seeds};
use kvnode::fuzzing::decode_chunks;

/// Flags: the chunks are signed; there is a trailer; the rest of the input is the body. The highest bits choose the algorithm.
const SIGNED: u8 = 1;
const TRAILER: u8 = 2;
const RAW: u8 = 4;
const ALGORITHMS: [&str; 6] = ["", "crc32", "crc32c", "crc64nvme", "sha1", "sha256"];

/// Head of a request with signed chunks, and its signature.
static HEAD: LazyLock<(Parts, String)> = LazyLock::new(|| {
    let mut head = parse_head(b"PUT /a/b\nx-amz-content-sha256:STREAMING-AWS4-HMAC-SHA256-PAYLOAD").unwrap();
    let tag = sign(&mut head, false).unwrap();
    (head, tag)
});

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory((64 << 10) + 128 * input.len(), || check(input));
});

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for flags in [0, SIGNED, TRAILER | 1 << 5, SIGNED | TRAILER | 1 << 5] {
        let trailer = if flags & TRAILER == 0 { "" } else { "x-amz-checksum-crc32:NhCmhg==" };
        let rest = joined(&[b"hel".into(), b"lo".into(), trailer.into()]);
        let body = encode(flags, &pieces(&rest)).unwrap();
        for (flags, rest) in [(flags, rest), (flags | RAW, body)] {
            let seed = [&[flags, 3], &NO_DAMAGE[..], &rest].concat();
            assert_eq!(check(&seed).as_deref(), Some(&b"hello"[..]));
            seeds.push(seed);
        }
    }
    seeds
}

fn encode(flags: u8, pieces: &[&[u8]]) -> Option<Vec<u8>> {
    let (trailer, chunks) = pieces.split_last()?;
    let (mut body, mut previous) = (Vec::new(), HEAD.1.clone());
    for chunk in chunks.iter().filter(|chunk| !chunk.is_empty()).chain([&&[][..]]) {
        body.extend(format!("{:x}", chunk.len()).bytes());
        if flags & SIGNED != 0 {
            previous = tag("AWS4-HMAC-SHA256-PAYLOAD", &[&previous, &sha256(b""), &sha256(chunk)]);
            body.extend(format!(";chunk-signature={previous}").bytes());
        }
        body.extend(b"\r\n".iter().chain(*chunk));
        if !chunk.is_empty() {
            body.extend(b"\r\n");
        }
    }
    let end =
        |end: &'static [u8]| if trailer.is_empty() { trailer.to_vec() } else { [trailer, end].concat() };
    body.extend(end(b"\r\n"));
    if flags & (SIGNED | TRAILER) == SIGNED | TRAILER {
        let tag = tag("AWS4-HMAC-SHA256-TRAILER", &[&previous, &sha256(&end(b"\n"))]);
        body.extend(format!("x-amz-trailer-signature:{tag}\r\n").bytes());
    }
    Some([&body[..], b"\r\n"].concat())
}

/// Returns the content of a valid body.
fn check(input: &[u8]) -> Option<Vec<u8>> {
    let (&[flags, frame_bytes, ref harm @ ..], rest) = input.split_first_chunk::<6>()?;
    let (pieces, is_raw) = (pieces(rest), flags & RAW != 0);
    let mut body = if is_raw { rest.to_vec() } else { encode(flags, &pieces)? };
    let is_damaged = damage(&mut body, *harm);
    let (signed, algorithm) =
        ((flags & SIGNED != 0).then(|| (&HEAD.0, SECRET, NOW)), *ALGORITHMS.get(usize::from(flags >> 5))?);
    let decode =
        |frame_bytes| decode_chunks(signed, flags & TRAILER != 0, algorithm, body.chunks(frame_bytes));
    let decoded = decode(usize::MAX);
    assert_eq!(decoded, decode(usize::from(frame_bytes) + 1), "the frames change the result");
    let ((trailer, chunks), content) = (pieces.split_last()?, decoded.map(|(content, _)| content));
    if !is_raw && !is_damaged && trailer.is_empty() && algorithm.is_empty() {
        assert!(content.is_some(), "a valid body is refused");
    }
    if !is_raw && (!is_damaged || signed.is_some()) {
        assert!(
            content.as_ref().is_none_or(|content| *content == chunks.concat()),
            "wrong content is accepted"
        );
    }
    content
}
