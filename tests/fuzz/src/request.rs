//! Heads of HTTP requests, and a signer of version 4. It follows the documentation of AWS, and shares no code with the node.

use std::collections::BTreeSet;

use http::Request;
use http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use ring::{digest, hmac};

/// Secret key of all requests.
pub const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
/// Time of all requests, in seconds since 1970.
pub const NOW: u64 = 1_369_353_600;
const TIMESTAMP: &str = "20130524T000000Z";
const SCOPE: &str = "20130524/us-east-1/s3/aws4_request";
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Returns the heads of the requests that botocore has signed, each with the bucket in its `Host`.
pub fn recorded_heads() -> impl Iterator<Item = (String, Option<String>)> {
    include_str!("../../../node/gateway/src/s3/botocore_requests.jsonl").lines().map(|line| {
        let request: serde_json::Value = serde_json::from_str(line).unwrap();
        (request["head"].as_str().unwrap().into(), request["host_bucket"].as_str().map(String::from))
    })
}

/// Parses a line `METHOD TARGET`, and lines `NAME:VALUE`.
pub fn parse_head(text: &[u8]) -> Option<Parts> {
    fn split(line: &[u8], mark: u8) -> Option<(&[u8], &[u8])> {
        memchr::memchr(mark, line).map(|at| (&line[..at], &line[at + 1..]))
    }
    let mut lines = text.split(|byte| *byte == b'\n');
    let (method, target) = split(lines.next()?, b' ')?;
    let mut request = Request::builder().method(method).uri(target);
    for line in lines {
        let (name, value) = split(line, b':')?;
        request = request.header(name, value);
    }
    Some(request.body(()).ok()?.into_parts().0)
}

/// Signs a request with all its headers, in the header `Authorization` or in the query. Returns the signature.
pub fn sign(head: &mut Parts, is_presigned: bool) -> Option<String> {
    head.headers.remove("authorization");
    head.headers.entry("host").or_insert("node".parse().ok()?);
    head.headers.insert("x-amz-date", TIMESTAMP.parse().ok()?);
    let body_hash =
        head.headers.entry("x-amz-content-sha256").or_insert("UNSIGNED-PAYLOAD".parse().ok()?).clone();
    let names: BTreeSet<&str> = head.headers.keys().map(|name| name.as_str()).collect();
    let signed = Vec::from_iter(names.iter().copied()).join(";");
    let mut query = head.uri.query().unwrap_or_default().to_owned();
    if is_presigned {
        query += &format!(
            "&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=fuzz/{SCOPE}&X-Amz-Date={TIMESTAMP}\
             &X-Amz-Expires=60&X-Amz-SignedHeaders={}",
            percent_encode(signed.as_bytes(), ENCODED)
        );
    }
    let mut text =
        format!("{}\n{}\n{}\n", head.method, head.uri.path(), canonical_query(&query)).into_bytes();
    for name in names {
        let values = head.headers.get_all(name).iter().map(|value| {
            let words = value.as_bytes().split(|byte| b" \t".contains(byte)).filter(|word| !word.is_empty());
            Vec::from_iter(words).join(&b' ')
        });
        text.extend([name.as_bytes(), b":", &Vec::from_iter(values).join(&b','), b"\n"].concat());
    }
    text.extend([b"\n", signed.as_bytes(), b"\n", body_hash.as_bytes()].concat());
    let tag = tag("AWS4-HMAC-SHA256", &[&sha256(&text)]);
    if is_presigned {
        head.uri = format!("{}?{query}&X-Amz-Signature={tag}", head.uri.path()).parse().ok()?;
    } else {
        let value =
            format!("AWS4-HMAC-SHA256 Credential=fuzz/{SCOPE}, SignedHeaders={signed}, Signature={tag}");
        head.headers.insert("authorization", value.parse().ok()?);
    }
    Some(tag)
}

fn canonical_query(query: &str) -> String {
    let escaped = |text: &str| {
        percent_encode(&Vec::from_iter(percent_decode_str(&text.replace('+', "%20"))), ENCODED).to_string()
    };
    let pairs = query
        .split('&')
        .filter(|text| !text.is_empty())
        .map(|text| text.split_once('=').unwrap_or((text, "")));
    let mut pairs = Vec::from_iter(pairs.map(|(name, value)| [escaped(name), escaped(value)]));
    pairs.sort();
    Vec::from_iter(pairs.iter().map(|pair| pair.join("="))).join("&")
}

/// Returns the signature of these lines.
pub fn tag(algorithm: &str, lines: &[&str]) -> String {
    let text = [&[algorithm, TIMESTAMP, SCOPE], lines].concat().join("\n");
    let step = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    hex::encode(&SCOPE.split('/').chain([&*text]).fold(format!("AWS4{SECRET}").into_bytes(), step))
}

/// Returns a SHA-256 in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes).as_ref())
}
