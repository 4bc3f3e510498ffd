//! Tests of signatures, with the examples in the documentation of AWS, and with requests that botocore has signed.

use axum::http::Request;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::Deserialize;

use super::*;

/// Secret key and time of the examples of AWS.
pub(crate) const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
pub(crate) const NOW: u64 = 1_369_353_600;

const URL_4: &str = "GET /test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256\
    &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
    &X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
    &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404\n\
    host:examplebucket.s3.amazonaws.com";
const URL_2: &str = "GET /johnsmith/photos/puppy.jpg?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
    &Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D&Expires=1175139620";
const URL_2_END: u64 = 1_175_139_620;
const HEADER_2: &str = "GET /johnsmith/photos/puppy.jpg\ndate:Tue, 27 Mar 2007 19:36:42 +0000\n\
    authorization:AWS AKIAIOSFODNN7EXAMPLE:bWq2s1WEIj+Ydj0vQ697zp+IXMU=";
const HEADER_2_TIME: u64 = 1_175_024_202;

/// Request from botocore 1.43, with the secret key and the time of the examples.
#[derive(Deserialize)]
pub(crate) struct RecordedRequest {
    pub head: String,
    pub body: String,
    /// The body without its coding.
    pub content: String,
    pub host_bucket: Option<String>,
}

pub(crate) fn botocore_requests() -> impl Iterator<Item = RecordedRequest> {
    include_str!("botocore_requests.jsonl").lines().map(|line| serde_json::from_str(line).unwrap())
}

/// Parses a line `METHOD TARGET`, and lines `NAME:VALUE`.
pub(crate) fn head(text: &str) -> Option<Parts> {
    let mut lines = text.split('\n');
    let (method, target) = lines.next()?.split_once(' ')?;
    let mut request = Request::builder().method(method).uri(target);
    for line in lines {
        let (name, value) = line.split_once(':')?;
        request = request.header(name, value);
    }
    Some(request.body(()).ok()?.into_parts().0)
}

/// Returns a request of the examples, with all its headers signed.
pub(crate) fn example(start: &str, headers: &[&str], tag: &str) -> String {
    let mut headers = [headers, &["x-amz-date:20130524T000000Z"]].concat();
    headers.sort_unstable();
    let names: Vec<_> = headers.iter().map(|line| line.split_once(':').unwrap().0).collect();
    format!(
        "{start}\n{}\nauthorization:AWS4-HMAC-SHA256 \
         Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,SignedHeaders={},Signature={tag}",
        headers.join("\n"),
        names.join(";")
    )
}

/// Returns the examples with a signature in the header: get, put, subresource and list.
fn header_examples() -> [String; 4] {
    let host = "host:examplebucket.s3.amazonaws.com";
    let empty = &format!("{SIGNED_HASH}:{SHA256_OF_NOTHING}")[..];
    let put = [
        host,
        "date:Fri, 24 May 2013 00:00:00 GMT",
        "x-amz-storage-class:REDUCED_REDUNDANCY",
        "x-amz-content-sha256:44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072",
    ];
    [
        (
            "GET /test.txt",
            &[host, empty, "range:bytes=0-9"][..],
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
        ),
        ("PUT /test%24file.text", &put, "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"),
        (
            "GET /?lifecycle",
            &[host, empty],
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
        ),
        (
            "GET /?max-keys=2&prefix=J",
            &[host, empty],
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
        ),
    ]
    .map(|(start, headers, tag)| example(start, headers, tag))
}

/// Returns the access key of a verified request, or the code of its error.
fn verdict(text: &str, now: u64, host_bucket: Option<&str>) -> Result<String, &'static str> {
    let head = head(text).ok_or("no HTTP")?;
    let signature = Signature::parse(&head).map_err(|error| error.code())?.ok_or("not signed")?;
    signature
        .verify(&head, SECRET, now, host_bucket, &RememberedKey::default())
        .map_err(|error| error.code())?;
    Ok(signature.access_key().to_owned())
}

fn refusal(text: &str, now: u64) -> Option<&'static str> {
    verdict(text, now, None).err()
}

fn all_examples() -> Vec<(String, u64)> {
    let version_4 = header_examples().into_iter().chain([URL_4.into()]);
    version_4
        .map(|text| (text, NOW))
        .chain([(URL_2.into(), URL_2_END - 60), (HEADER_2.into(), HEADER_2_TIME)])
        .collect()
}

#[test]
fn examples_of_aws_are_accepted_with_their_secret_only() {
    for (text, now) in all_examples() {
        assert_eq!(verdict(&text, now, None).as_deref(), Ok("AKIAIOSFODNN7EXAMPLE"), "{text}");
        let head = head(&text).unwrap();
        let signature = Signature::parse(&head).unwrap().unwrap();
        assert_eq!(signature.url_end().is_some(), !text.contains("authorization"));
        assert_eq!(
            signature
                .verify(&head, "other", now, None, &RememberedKey::default())
                .err()
                .map(|error| (error.code(), error.status())),
            Some(("SignatureDoesNotMatch", StatusCode::FORBIDDEN))
        );
    }
}

/// Catches: `mc watch`, which is told that its secret key is wrong; a value that the signature does not cover.
#[test]
fn repeated_parameter_may_be_signed_in_the_order_of_the_request() {
    let text = "GET /shop/?ping=1&events=b&events=a\nhost:h\nx-amz-date:20130524T000000Z\n\
        x-amz-content-sha256:UNSIGNED-PAYLOAD\n\
        authorization:AWS4-HMAC-SHA256 Credential=ann/20130524/r/s3/aws4_request,SignedHeaders=host;x-amz-date,\
        Signature=84cdbc367fd9bb448dea71f2b404b657a220869f0df63e68dc65c838e1e6e655";
    assert_eq!(refusal(text, NOW), None);
    assert_eq!(refusal(&text.replace("events=a", "events=a&events=c"), NOW), Some("SignatureDoesNotMatch"));
}

/// Catches: a connection that keeps the key of a replaced secret, or of another day or region.
#[test]
fn remembered_key_serves_only_its_own_secret_and_scope() {
    let ([text, ..], last_key) = (header_examples(), RememberedKey::default());
    let is_accepted = |text: &str, secret| {
        let head = head(text).unwrap();
        Signature::parse(&head).unwrap().unwrap().verify(&head, secret, NOW, None, &last_key).is_ok()
    };
    let elsewhere = text.replace("us-east-1", "eu-west-1");
    let requests =
        [(&text, SECRET), (&text, "other"), (&text, SECRET), (&elsewhere, SECRET), (&text, SECRET)];
    assert_eq!(requests.map(|(text, secret)| is_accepted(text, secret)), [true, false, true, false, true]);
}

/// Catches: a path that is normalised or escaped twice; spaces in a header; the resource of version 2.
#[test]
fn requests_of_botocore_are_accepted() {
    for RecordedRequest { head, host_bucket, .. } in botocore_requests() {
        assert_eq!(verdict(&head, NOW, host_bucket.as_deref()).as_deref(), Ok("tester"), "{head}");
    }
}

/// Catches: a piece of the request that the signature does not cover.
#[test]
fn changed_byte_is_refused() {
    for (text, now) in all_examples() {
        for at in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[at] ^= 1;
            let changed = String::from_utf8(changed).unwrap();
            // Another access key has another secret.
            assert_ne!(verdict(&changed, now, None), verdict(&text, now, None), "{changed}");
        }
    }
}

#[test]
fn other_escapes_of_the_same_request_are_accepted() {
    let [get, put, subresource, list] = header_examples();
    for text in [
        put.replace("%24", "$"),
        get.replace("/test.txt", "/%74est%2etxt"),
        get.replace(",S", ", S"),
        get.replace("bytes=0-9", " bytes=0-9\t"),
        subresource.replace("?lifecycle", "?lifecycle="),
        list.replace("max-keys=2&prefix=J", "prefix=%4a&max%2Dkeys=2&"),
        URL_4.replace("%2F", "/"),
    ] {
        assert_eq!(refusal(&text, NOW), None, "{text}");
    }
    assert_eq!(refusal(&URL_2.replace("%2B", "+"), URL_2_END - 1), None);
    let in_host = URL_2.replace("/johnsmith", "");
    assert!(verdict(&in_host, URL_2_END - 1, Some("johnsmith")).is_ok());
    assert_eq!(verdict(&in_host, URL_2_END - 1, Some("other")), Err("SignatureDoesNotMatch"));
    for path in ["//test.txt", "/./test.txt", "/a/../test.txt", "/test.txt/", "/test%252Etxt"] {
        assert_eq!(refusal(&get.replace("/test.txt", path), NOW), Some("SignatureDoesNotMatch"), "{path}");
    }
}

/// Catches: a presigned URL that its holder turns into a copy, or into another operation.
#[test]
fn additions_are_refused() {
    let [get, ..] = header_examples();
    for text in [&get[..], URL_4] {
        assert_eq!(refusal(&format!("{text}\nx-amz-copy-source:a/b"), NOW), Some("AccessDenied"));
        assert_eq!(refusal(&format!("{text}\nhost:other"), NOW), Some("SignatureDoesNotMatch"));
        assert_eq!(refusal(&format!("{text}\nuser-agent:any"), NOW), None);
    }
    assert_eq!(refusal(&URL_4.replace('?', "?acl&"), NOW), Some("SignatureDoesNotMatch"));
    assert_eq!(refusal(&get.replace("=host;", "="), NOW), Some("AccessDenied"));
    for addition in [
        "&acl",
        "&retention",
        "&legal-hold",
        "&%75ploadId=1",
        "&X-Amz-Meta-A=1",
        "\nx-amz-copy-source:a/b",
        "\ncontent-type:a",
    ] {
        assert_eq!(
            refusal(&format!("{URL_2}{addition}"), URL_2_END - 1),
            Some("SignatureDoesNotMatch"),
            "{addition}"
        );
    }
    for addition in ["&x-amz-a=1%0Ax-amz-b:2", "&x-amz-a:b=1", "&x-amz-a=1\nx-amz-a:2", "&Expires=1"] {
        let refusal = refusal(&format!("{URL_2}{addition}"), URL_2_END - 1);
        assert_eq!(refusal, Some("AuthorizationQueryParametersError"), "{addition}");
    }
}

#[test]
fn times_are_accepted_up_to_their_limits() {
    let [get, ..] = header_examples();
    let longest = URL_2_END - URL_SECONDS_MAX - 900;
    for (text, accepted, refused, code) in [
        (&get[..], NOW + 900, NOW + 901, "RequestTimeTooSkewed"),
        (&get, NOW - 900, NOW - 901, "RequestTimeTooSkewed"),
        (URL_4, NOW - 900, NOW - 901, "AccessDenied"),
        (URL_4, NOW + 86_399, NOW + 86_400, "AccessDenied"),
        (URL_2, URL_2_END - 1, URL_2_END, "AccessDenied"),
        (URL_2, longest, longest - 1, "AuthorizationQueryParametersError"),
    ] {
        assert_eq!([accepted, refused].map(|now| refusal(text, now)), [None, Some(code)], "{text}");
    }
    let lasting = |seconds| refusal(&URL_4.replace("86400", seconds), NOW).unwrap();
    assert_eq!(lasting("604800"), "SignatureDoesNotMatch");
    assert_eq!(["604801", "-1", ""].map(lasting), ["AuthorizationQueryParametersError"; 3]);
}

#[test]
fn each_mistake_has_its_code() {
    let [get, ..] = header_examples();
    for (text, code) in [
        ("GET /a?list&key=X-Amz-Signature".into(), "not signed"),
        ("GET /a\nauthorization:Bearer AWS4-".into(), "not signed"),
        ("GET /a\nauthorization:AWS key:c2lnbmF0dXJl".into(), "AccessDenied"),
        ("GET /a\nauthorization:AWS key".into(), "AuthorizationHeaderMalformed"),
        (HEADER_2.into(), "RequestTimeTooSkewed"),
        (get.replace("HMAC", "ECDSA-P256"), "InvalidRequest"),
        (URL_4.replace("HMAC", "ECDSA-P256"), "InvalidRequest"),
        (get.replace("x-amz-content-sha256:", "other:"), "InvalidRequest"),
        (URL_4.replace('?', &format!("?X-Amz-Content-Sha256={SHA256_OF_NOTHING}&")), "InvalidRequest"),
        (get.replace("/s3/", "/sts/"), "NotImplemented"),
        (get.replace("/20130524/", "/20130523/"), "AuthorizationHeaderMalformed"),
        (get.replace("host;", "host;host;"), "AuthorizationHeaderMalformed"),
        (get.replace("=host;", "=Host;host;"), "AuthorizationHeaderMalformed"),
        (format!("{get},Signature=0"), "AuthorizationHeaderMalformed"),
        (get.replace("T000000Z", "T240000Z"), "AccessDenied"),
        (format!("{get}\nauthorization:Bearer a"), "InvalidArgument"),
        (format!("{URL_4}\nauthorization:Bearer a"), "InvalidArgument"),
        (URL_4.replace("X-Amz-Date", "Date"), "AuthorizationQueryParametersError"),
    ] {
        assert_eq!(refusal(&text, NOW), Some(code), "{text}");
    }
}

#[test]
fn parameters_of_a_signature_are_known() {
    for text in [URL_4, URL_2] {
        assert!(raw_parameters(&head(text).unwrap()).all(|(name, _)| is_signature_parameter(name)));
    }
    assert!(!["", "uploadId", "response-expires", "x-amz-acl"].into_iter().any(is_signature_parameter));
}

/// Catches: a panic for a cut character, a number that overflows, or a missing field; an error that repeats long input.
#[test]
fn arbitrary_requests_cause_no_panic() {
    let long = "x-amz-".repeat(500);
    let pieces =
        ["", "/", "%", "%ff", "é", ";", ",", "=", "&", " ", "+", "\n", ":", "18446744073709551615", &long];
    let examples = all_examples();
    for seed in 0..5_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut text, now) = examples[random.random_range(0..examples.len())].clone();
        for _ in 0..random.random_range(1..4) {
            let start = random.random_range(0..=text.len());
            let range =
                text.floor_char_boundary(start)..text.floor_char_boundary(start + random.random_range(0..9));
            text.replace_range(range, pieces[random.random_range(0..pieces.len())]);
        }
        let (Some(head), now) = (head(&text), [now, now, 0, u64::MAX][random.random_range(0..4)]) else {
            continue;
        };
        let verified = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            Signature::parse(&head)?
                .map(|signature| signature.verify(&head, SECRET, now, None, &RememberedKey::default()))
                .transpose()
        }));
        let error = verified.unwrap_or_else(|_| panic!("seed {seed}")).err();
        assert!(error.is_none_or(|error| error.to_string().len() < 400), "seed {seed}");
    }
}
