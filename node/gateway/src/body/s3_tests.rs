//! Tests of the bodies of S3 requests: forms, checksums, and hashing on other threads.

use futures::{FutureExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use ring::{digest, hmac};

use super::*;
use crate::body::checksum::{Checksum, HashKind};
use crate::s3::signature::Signature;
use crate::s3::signature::tests::{NOW, SECRET, botocore_requests, example, head};

const MIB: usize = 1 << 20;
/// Signatures of the two requests with chunks in the documentation of AWS: without a trailer, and with one.
const SEEDS: [&str; 2] = [
    "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9",
    "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
];
const UNSIGNED_CHUNKS: &str = "x-amz-content-sha256:STREAMING-UNSIGNED-PAYLOAD-TRAILER";
const DIGITS: &str = "123456789";
/// The CRC32 of `DIGITS`.
const CRC32: &str = "x-amz-checksum-crc32:y/Q5Jg==";

/// Returns the head of such a request.
fn example_head(has_trailer: bool) -> String {
    let common = [
        "content-encoding:aws-chunked",
        "host:s3.amazonaws.com",
        "x-amz-decoded-content-length:66560",
        "x-amz-storage-class:REDUCED_REDUNDANCY",
    ];
    let own = match has_trailer {
        false => ["x-amz-content-sha256:STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "content-length:66824"],
        true => [
            "x-amz-content-sha256:STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
            "x-amz-trailer:x-amz-checksum-crc32c",
        ],
    };
    example(
        "PUT /examplebucket/chunkObject.txt",
        &[&common[..], &own].concat(),
        SEEDS[usize::from(has_trailer)],
    )
}

/// Returns a body for [`example_head`].
fn signed_body(chunks: &[&str], trailer: Option<&str>) -> String {
    let sign = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
    };
    let sha256 = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let scope = "20130524/us-east-1/s3/aws4_request";
    let key = scope.split('/').fold(format!("AWS4{SECRET}").into_bytes(), |key, field| sign(&key, field));
    let mut tag = SEEDS[usize::from(trailer.is_some())].to_owned();
    let mut next_tag = |kind: &str, hashes: String| {
        tag = hex::encode(sign(
            &key,
            &format!("AWS4-HMAC-SHA256-{kind}\n20130524T000000Z\n{scope}\n{tag}\n{hashes}"),
        ));
        tag.clone()
    };
    let mut body = String::new();
    for chunk in [chunks, &[""]].concat() {
        let tag = next_tag("PAYLOAD", format!("{}\n{}", sha256(""), sha256(chunk)));
        let end = if chunk.is_empty() { "" } else { "\r\n" };
        body += &format!("{:x};chunk-signature={tag}\r\n{chunk}{end}", chunk.len());
    }
    if let Some(line) = trailer {
        body += &format!(
            "{line}\r\nx-amz-trailer-signature:{}\r\n",
            next_tag("TRAILER", sha256(&format!("{line}\n")))
        );
    }
    body + "\r\n"
}

/// Headers, and the request from which their signer comes.
struct Form {
    headers: HeaderMap,
    signed: Option<String>,
    role: BodyRole,
}

impl Form {
    fn unsigned(lines: &[&str]) -> Self {
        let headers = head(&[&["PUT /"], lines].concat().join("\n")).unwrap().headers;
        Self { headers, signed: None, role: BodyRole::Object }
    }

    fn signed(text: String) -> Self {
        Self { headers: head(&text).unwrap().headers, signed: Some(text), role: BodyRole::Object }
    }

    fn open(&self, body: Body, memory: BodyResources) -> Result<RequestBody, &'static str> {
        let signer = self.signed.as_deref().and_then(head).and_then(|head| {
            Signature::parse(&head)
                .unwrap()
                .unwrap()
                .verify(&head, SECRET, NOW, None, &Default::default())
                .unwrap()
        });
        let mut body = RequestBody::new(&self.headers, body, memory);
        body.decode_as_s3(&self.headers, signer, self.role).map_err(|error| error.s3_code())?;
        Ok(body)
    }

    /// Returns the content of a body that arrives in these frames, or the code of its error.
    async fn decode(&self, frames: &[&[u8]]) -> Result<Vec<u8>, &'static str> {
        read_all(&mut self.open(streamed(frames), memory())?).await
    }

    /// Returns the code of the error of a body whose length is known.
    async fn refusal(&self, body: &str) -> Option<&'static str> {
        async { read_all(&mut self.open(body.to_owned().into(), memory())?).await }.await.err()
    }
}

fn memory() -> BodyResources {
    BodyResources::new(ByteBudget::new(64 << 20))
}

fn streamed(frames: &[&[u8]]) -> Body {
    Body::from_stream(stream::iter(Vec::from_iter(
        frames.iter().map(|frame| Ok::<_, io::Error>(frame.to_vec())),
    )))
}

fn code(error: BodyError) -> &'static str {
    let BodyError::Coding(error) = error else { panic!("{error}") };
    assert_eq!(error.s3_status(), if error.s3_code() == "SignatureDoesNotMatch" { 403 } else { 400 });
    error.s3_code()
}

async fn read_all(body: &mut RequestBody) -> Result<Vec<u8>, &'static str> {
    let mut content = Vec::new();
    loop {
        assert_eq!(body.digests(), None);
        let part = body.read_part(CHUNK_BYTES..=CHUNK_BYTES).await.map_err(code)?;
        content.extend_from_slice(&part.bytes);
        if part.is_last {
            assert_eq!(body.digests().unwrap().bytes, content.len() as u64);
            return Ok(content);
        }
    }
}

fn hashed(kind: HashKind, content: &[u8]) -> Vec<u8> {
    let mut hasher = BodyHasher::new(kind);
    hasher.update(content);
    hasher.finish()
}

/// Returns `DIGITS` in each form of chunks.
fn chunked_digits() -> [(Form, String); 3] {
    let signed = |trailer: Option<&str>| {
        let mut form = Form::signed(example_head(trailer.is_some()));
        form.headers.insert("x-amz-decoded-content-length", 9.into());
        (form, signed_body(&["1234", "56789"], trailer))
    };
    let unsigned = Form::unsigned(&[UNSIGNED_CHUNKS, "x-amz-trailer:x-amz-checksum-crc32"]);
    [
        signed(None),
        signed(Some("x-amz-checksum-crc32c:4waSgw==")),
        (unsigned, format!("4\r\n1234\r\n5\r\n56789\r\n0\r\n{CRC32}\r\n\r\n")),
    ]
}

#[tokio::test]
async fn examples_of_aws_are_decoded() {
    let content = "a".repeat(66_560);
    for (trailer, last_tag) in [
        (None, "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9"),
        (
            Some("x-amz-checksum-crc32c:sOO8/Q=="),
            "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435",
        ),
    ] {
        let sent = signed_body(&[&content[..65_536], &content[65_536..]], trailer);
        assert!(sent.ends_with(&format!("{last_tag}\r\n\r\n")));
        let mut body = Form::signed(example_head(trailer.is_some())).open(sent.into(), memory()).unwrap();
        assert_eq!(body.length, Some(66_560));
        assert_eq!(body.checksum_algorithm(), trailer.and(Some(ChecksumAlgorithm::Crc32c)));
        assert_eq!(read_all(&mut body).await.unwrap(), content.as_bytes());
        let BodyDigests { md5, checksum, .. } = body.digests().unwrap();
        assert_eq!(md5[..], hashed(HashKind::Md5, content.as_bytes()));
        assert_eq!(checksum.map(|it| it.to_base64()).as_deref(), trailer.and(Some("sOO8/Q==")));
    }
}

#[tokio::test]
async fn bodies_of_botocore_are_decoded() {
    for request in botocore_requests().filter(|request| request.host_bucket.is_none()) {
        let decoded = Form::signed(request.head.clone()).decode(&[request.body.as_bytes()]).await;
        assert_eq!(decoded, Ok(request.content.into_bytes()), "{}", request.head);
    }
}

/// Catches: a line or a chunk that is lost at the end of a frame.
#[tokio::test]
async fn each_split_into_frames_gives_the_same_content() {
    for (form, sent) in chunked_digits() {
        let sent = sent.as_bytes();
        let in_two = (0..=sent.len()).map(|at| vec![&sent[..at], &sent[at..]]);
        for frames in in_two.chain((1..9).map(|bytes| sent.chunks(bytes).collect())) {
            assert_eq!(form.decode(&frames).await, Ok(DIGITS.into()), "{frames:?}");
        }
    }
}

/// Catches: a chunk, a last chunk or a trailer that is not verified.
#[tokio::test]
async fn changed_or_shortened_body_is_refused() {
    for (form, sent) in chunked_digits() {
        for at in 0..sent.len() {
            let mut changed = sent.clone().into_bytes();
            changed[at] ^= 1;
            assert!(form.decode(&[&changed]).await.is_err(), "{}", changed.escape_ascii());
            // The empty line at the end is optional.
            assert_eq!(form.refusal(&sent[..at]).await.is_none(), at == sent.len() - 2, "{:?}", &sent[..at]);
        }
        assert!(form.refusal(&format!("{sent}{sent}")).await.is_some());
    }
}

#[tokio::test]
async fn each_mistake_in_chunks_has_its_code() {
    let [(signed, signed_sent), (with_trailer, trailer_sent), (unsigned, sent)] = chunked_digits();
    let padded = |bytes: usize| format!("{}{sent}", "0".repeat(bytes - 3));
    for (form, sent, expected) in [
        (&signed, signed_sent.replace("\n1234", "\n1235"), Some("SignatureDoesNotMatch")),
        (&signed, signed_body(&["1234"], None), Some("IncompleteBody")),
        (&signed, signed_body(&["1234", "567890"], None), Some("IncompleteBody")),
        (&signed, sent.clone(), Some("InvalidRequest")),
        (&signed, format!("{signed_sent}{CRC32}\r\n"), Some("MalformedTrailerError")),
        (&with_trailer, trailer_sent.replace("4waSgw", "AAAAAA"), Some("SignatureDoesNotMatch")),
        (&with_trailer, signed_body(&[DIGITS], Some("x-amz-checksum-crc32c:AAAAAA==")), Some("BadDigest")),
        // The line ends of minio-go.
        (&with_trailer, trailer_sent.replace("==\r\n", "==\n\r\n"), None),
        (&unsigned, sent.replace("==\r\n", "==\n\r\n"), None),
        (&unsigned, sent.replace(CRC32, ""), Some("MalformedTrailerError")),
        (&unsigned, "ffffffffffffffff\r\n1".into(), Some("IncompleteBody")),
        (&unsigned, "10000000000000000\r\n1".into(), Some("InvalidRequest")),
        (&unsigned, padded(256), None),
        (&unsigned, padded(257), Some("InvalidRequest")),
        (&unsigned, format!("{sent}{}", "\r\n".repeat(6)), None),
        (&unsigned, format!("{sent}{}", "\r\n".repeat(7)), Some("MalformedTrailerError")),
    ] {
        assert_eq!(form.refusal(&sent).await, expected, "{sent:?}");
    }
}

#[tokio::test]
async fn each_header_is_verified_or_refused() {
    let sha256 = "x-amz-content-sha256:15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225";
    let md5 = "content-md5:JfnnlDI7RTiF9RgfG2JNCw==";
    assert_eq!(Form::unsigned(&[sha256, md5, CRC32]).refusal(DIGITS).await, None);
    for (line, expected) in [(sha256, "XAmzContentSHA256Mismatch"), (md5, "BadDigest"), (CRC32, "BadDigest")]
    {
        for content in ["123456780", ""] {
            assert_eq!(Form::unsigned(&[line]).refusal(content).await, Some(expected), "{line}");
        }
    }
    for (lines, expected) in [
        (&["content-md5:"][..], "InvalidDigest"),
        (&["content-md5:AAAA"], "InvalidDigest"),
        (&["x-amz-checksum-sha1:AAAA"], "BadDigest"),
        (&[md5, md5], "InvalidRequest"),
        (&[CRC32, "x-amz-checksum-crc32c:4waSgw=="], "InvalidRequest"),
        (&["x-amz-checksum-other:AAAA"], "NotImplemented"),
        (&["x-amz-sdk-checksum-algorithm:other"], "NotImplemented"),
        (&["x-amz-content-sha256:other"], "InvalidArgument"),
        (&["x-amz-content-sha256:STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"], "NotImplemented"),
        (&["x-amz-content-sha256:STREAMING-AWS4-HMAC-SHA256-PAYLOAD"], "InvalidRequest"),
        (&["x-amz-trailer:x-amz-checksum-crc32"], "InvalidRequest"),
        (&[UNSIGNED_CHUNKS, "x-amz-trailer:other"], "NotImplemented"),
        (&["x-amz-decoded-content-length:4"], "IncompleteBody"),
        (&["x-amz-decoded-content-length:-9"], "InvalidRequest"),
        (&["transfer-encoding:gzip, chunked"], "NotImplemented"),
        (&["content-encoding:gzip, aws-chunked"], "InvalidRequest"),
    ] {
        assert_eq!(Form::unsigned(lines).open(DIGITS.into(), memory()).err(), Some(expected), "{lines:?}");
    }
}

/// Catches: a compressed object that is stored decompressed, or that has no length.
#[tokio::test]
async fn content_encoding_is_not_decoded() {
    for line in ["content-encoding:gzip", "content-encoding:br"] {
        let mut body = Form::unsigned(&[line]).open(DIGITS.into(), memory()).unwrap();
        assert_eq!((body.length, read_all(&mut body).await), (Some(9), Ok(DIGITS.into())));
    }
}

#[tokio::test]
async fn checksum_of_a_completion_is_not_that_of_its_body() {
    for (role, expected) in [(BodyRole::Document, Some("BadDigest")), (BodyRole::Completion, None)] {
        assert_eq!(Form { role, ..Form::unsigned(&[CRC32]) }.refusal("<xml/>").await, expected);
    }
}

/// Catches: a document that is not verified because it fills the read; a second read that hides the error.
#[tokio::test]
async fn whole_read_verifies_the_content() {
    for bytes in [9, 10] {
        let mut body = Form::unsigned(&[CRC32]).open(DIGITS.into(), memory()).unwrap();
        assert_eq!(body.read(bytes).await, Ok(DIGITS.into()));
        assert_eq!(body.read(bytes).await, Ok(Bytes::new()));
        assert_eq!(hex::encode(body.digests().unwrap().md5), "25f9e794323b453885f5181f1b624d0b");
        let mut body = Form::unsigned(&[CRC32]).open("123456780".into(), memory()).unwrap();
        for _ in 0..2 {
            assert_eq!((body.read(bytes).await.map_err(code), body.digests()), (Err("BadDigest"), None));
        }
    }
}

/// Catches: a copy that ends early and is stored; an endless loop if the source is longer than its length.
#[tokio::test]
async fn stream_must_have_the_length_that_its_caller_sets() {
    for (length, expected) in
        [(9, Ok(DIGITS.into())), (8, Err("IncompleteBody")), (10, Err("IncompleteBody"))]
    {
        let mut body = RequestBody::new(&HeaderMap::new(), streamed(&[b"1234", b"56789"]), memory());
        body.length = Some(length);
        body.decode_as_s3(&HeaderMap::new(), None, BodyRole::Object).unwrap();
        assert_eq!(read_all(&mut body).await, expected);
    }
}

/// Catches: parts that are hashed out of order; a last part that is not waited for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_content_is_hashed_on_other_threads() {
    let mut content = vec![0; 3 * CHUNK_BYTES + 5];
    StdRng::seed_from_u64(1).fill(&mut content[..]);
    for content in [&content[..], &content[..2 * CHUNK_BYTES]] {
        let checksum =
            |algorithm| Checksum { algorithm, digest: hashed(HashKind::Checksum(algorithm), content) };
        let line = format!("x-amz-checksum-sha256:{}", checksum(ChecksumAlgorithm::Sha256).to_base64());
        let mut body = Form::unsigned(&[&line]).open(content.to_vec().into(), memory()).unwrap();
        body.compute(ChecksumAlgorithm::Crc64Nvme);
        assert!(read_all(&mut body).await.unwrap() == content);
        let digests = body.digests().unwrap();
        assert_eq!(digests.md5[..], hashed(HashKind::Md5, content));
        assert_eq!(digests.checksum, Some(checksum(ChecksumAlgorithm::Crc64Nvme)));
        assert_eq!(Form::unsigned(&[&line]).decode(&[&content[1..]]).await.err(), Some("BadDigest"));
    }
}

/// Catches: a part that waits for its own hash; a stored part whose memory is free while a hasher has it; parts that
/// queue up before a slow hasher.
#[tokio::test(start_paused = true)]
async fn part_keeps_its_memory_until_it_is_hashed() {
    let memory = memory();
    let all_threads = memory.hashing_threads.available_permits() as u32;
    let busy = memory.hashing_threads.acquire_many(all_threads).await.unwrap();
    let mut body = Form::unsigned(&[]).open(vec![7; 2 * MIB].into(), memory.clone()).unwrap();
    // MD5 has other threads.
    body.compute(ChecksumAlgorithm::Crc64Nvme);
    drop(body.read_part(CHUNK_BYTES..=MIB / 2).await.unwrap());
    assert_eq!(memory.bytes - memory.budget.free_bytes(), MIB as u64 / 2);
    let mut second = Box::pin(body.read_part(CHUNK_BYTES..=MIB / 2));
    assert!(timeout(Duration::from_secs(60), &mut second).await.is_err());
    drop(busy);
    drop(second.await.unwrap());
    body.hashing.as_mut().unwrap().wait().await.unwrap();
    assert_eq!(memory.budget.free_bytes(), memory.bytes);
}

/// Catches: a panic for a size that overflows, or for bytes that are no text; changed content that passes.
#[tokio::test]
async fn arbitrary_bodies_cause_no_panic() {
    let pieces: [&[u8]; 9] =
        [b"", b"\r\n", b"\n", b"0", b";", b":", b"\xff", b"ffffffffffffffff", &[b'0'; 300]];
    let forms = chunked_digits();
    for seed in 0..3_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let (form, sent) = &forms[random.random_range(0..forms.len())];
        let mut sent = sent.clone().into_bytes();
        for _ in 0..random.random_range(1..4) {
            let start = random.random_range(0..=sent.len());
            let end = sent.len().min(start + random.random_range(0..9));
            let (piece, arbitrary) = (pieces.get(random.random_range(0..12)), random.random::<[u8; 3]>());
            sent.splice(start..end, piece.map_or(arbitrary.to_vec(), |piece| piece.to_vec()));
        }
        let frames: Vec<_> = sent.chunks(random.random_range(1..99)).collect();
        let decoded = std::panic::AssertUnwindSafe(form.decode(&frames)).catch_unwind().await;
        let decoded = decoded.unwrap_or_else(|_| panic!("seed {seed}"));
        assert!(decoded.ok().is_none_or(|content| content == DIGITS.as_bytes()), "seed {seed}");
    }
}
