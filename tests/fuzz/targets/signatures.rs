//! Signatures of S3 requests. Input: a byte of flags, and the head of a request.
#![no_main]

use kv_fuzz::request::{NOW, SECRET, parse_head, recorded_heads, sign};
use kv_fuzz::{with_memory, write_seeds};
use kvnode::fuzzing::verify_signature;

/// Flags: the target signs the request; it does so in the query; `Host` names a bucket. The two highest bits choose the time.
const SIGN: u8 = 1;
const PRESIGN: u8 = 2;
const HOST_BUCKET: u8 = 4;

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory((64 << 10) + 256 * input.len(), || check(input));
});

fn seeds() -> impl Iterator<Item = Vec<u8>> {
    let recorded = recorded_heads().flat_map(|(head, bucket)| {
        let flags = if bucket.is_some() { HOST_BUCKET } else { 0 };
        [flags, SIGN, SIGN | PRESIGN].map(|flags| [&[flags], head.as_bytes()].concat())
    });
    let dated = b"\0GET /\ndate:Fri, 24 May 2013 00:00:00 GMT\nauthorization:AWS4-HMAC-SHA256 \
        Credential=a/20130524/r/s3/aws4_request,SignedHeaders=date;host,Signature=0";
    recorded.chain([dated.to_vec()])
}

fn check(input: &[u8]) -> Option<()> {
    let (flags, text) = input.split_first()?;
    let (mut head, is_signed) = (parse_head(text)?, flags & SIGN != 0);
    if is_signed {
        sign(&mut head, flags & PRESIGN != 0)?;
    }
    let now = [NOW, NOW + 901, 0, u64::MAX][usize::from(flags >> 6)];
    let verify =
        |head: &_, secret| verify_signature(head, secret, now, (flags & HOST_BUCKET != 0).then_some("shop"));
    match verify(&head, SECRET) {
        Ok(None) => assert!(!is_signed, "the signature is ignored"),
        Ok(Some(_)) => {
            assert!(verify(&head, "another secret").is_err());
            let (mut other_method, mut other_header) = (head.clone(), head);
            other_method.method = format!("{}X", other_method.method).parse().unwrap();
            other_header.headers.append("x-amz-copy-source", "a/b".parse().unwrap());
            assert!(verify(&other_method, SECRET).is_err());
            // Version 2 does not tell a header from a parameter with the same value.
            assert!(verify(&other_header, SECRET).is_err() || !is_signed);
        }
        Err((code, text)) => {
            assert!(!is_signed || code != "SignatureDoesNotMatch", "the signers differ: {head:?}");
            assert!(text.len() < 1024, "the error repeats long input: {text}");
        }
    }
    Some(())
}
