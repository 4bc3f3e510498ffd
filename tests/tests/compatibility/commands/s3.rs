//! Answers of the S3 API: status, headers, and the elements of documents. Also its metrics.
//!
//! `s3.txt` has a line for each fact of an answer. It leaves out what differs between runs, the texts of errors, and
//! the refusals of features that a later version may have.

use std::collections::{BTreeMap, BTreeSet};

use kv_tests::http::HttpClient;
use kv_tests::s3::{S3Client, encoded};
use kv_tests::{Launch, Node};

use super::nothing_is_missing;
use crate::compatibility::s3_facts::facts_of;

/// Requests for [`transcript`], with the key `anonymous`. `{long}` stands for 5 MiB, and `{secret}` for the secret key of
/// `ann`, who may read `shop/a/`. Add new requests at the end.
const REQUESTS: &[&str] = &[
    "PUT /shop",
    "PUT /shop",
    "HEAD /shop",
    "HEAD /missing",
    "GET /",
    "GET /shop?location",
    "GET /shop?versioning",
    "GET /shop?acl",
    "PUT /shop/a/1 | =0123456789",
    "GET /shop/a/1",
    "GET /shop/a/1 | if-none-match: {etag}",
    "GET /shop/a/1 | if-modified-since: {last-modified}",
    "GET /shop/a/1 | if-match: \"other\"",
    "GET /shop/a/1 | if-unmodified-since: Thu, 01 Jan 2015 00:00:00 GMT",
    "GET /shop/a/1 | range: bytes=2-4",
    "GET /shop/a/1 | range: bytes=-2",
    "GET /shop/a/1 | range: bytes=10-",
    "GET /shop/a/1?response-content-type=text%2Fcsv&response-content-disposition=inline",
    "GET /shop/a/1?versionId=null",
    "GET /shop/a/1?acl",
    "GET /shop/a/1?tagging",
    "PUT /shop/a/1 | if-none-match: * | =new",
    "PUT /shop/a/1 | if-match: {etag} | =new",
    "PUT /shop/a/1 | content-md5: 1B2M2Y8AsgTpgAmY7PhCfg== | =other",
    "PUT /shop/a/b%20c | content-type: text/plain | cache-control: max-age=5 | content-disposition: attachment | \
     content-encoding: br | content-language: de | expires: Thu, 01 Jan 2015 00:00:00 GMT | x-amz-meta-by: ann | \
     x-amz-checksum-crc32: y/Q5Jg== | =123456789",
    "HEAD /shop/a/b%20c | x-amz-checksum-mode: ENABLED",
    "GET /shop/a/b%20c?attributes | x-amz-object-attributes: ETag,Checksum,ObjectSize,StorageClass",
    "PUT /shop/sum | x-amz-checksum-crc32c: 4waSgw== | =123456789",
    "PUT /shop/sum | x-amz-checksum-crc64nvme: rosUhgp5mIg= | =123456789",
    "PUT /shop/sum | x-amz-checksum-sha1: 98O8HYCOBHMq32eZZczDTKeuNEE= | =123456789",
    "PUT /shop/sum | x-amz-checksum-sha256: FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU= | =123456789",
    "PUT /shop/sum | x-amz-checksum-crc32: y/Q5Jg== | =other",
    "PUT /shop/copy | x-amz-copy-source: /shop/a/b%20c",
    "GET /shop/copy",
    "PUT /shop/copy | x-amz-copy-source: shop/copy | x-amz-metadata-directive: REPLACE | x-amz-meta-by: bob",
    "HEAD /shop/copy",
    "PUT /shop/copy | x-amz-copy-source: shop/a/1 | x-amz-copy-source-if-match: \"other\"",
    "PUT /shop/empty",
    "GET /empty | host: shop.s3.test",
    "GET /shop/missing",
    "HEAD /shop/missing",
    "PUT /missing/key | =value",
    "GET /shop?delimiter=%2F&max-keys=2",
    "GET /shop?marker=empty",
    "GET /shop?list-type=2&prefix=a%2F&max-keys=1&fetch-owner=true",
    "GET /shop?list-type=2&prefix=a%2F&encoding-type=url&continuation-token={NextContinuationToken}",
    "GET /shop?list-type=2&start-after=empty",
    "GET /shop?versions&prefix=copy",
    "POST /shop/video?uploads | content-type: application/x-video | x-amz-meta-by: ann",
    "PUT /shop/video?uploadId={UploadId}&partNumber=1 | ={long}",
    "PUT /shop/video?uploadId={UploadId}&partNumber=3 | x-amz-copy-source: shop/sum | x-amz-copy-source-range: bytes=0-2",
    "GET /shop/video?uploadId={UploadId}",
    "GET /shop?uploads",
    "POST /shop/video?uploadId={UploadId} | =<CompleteMultipartUpload><Part><PartNumber>2</PartNumber>\
     <ETag>{etag}</ETag></Part></CompleteMultipartUpload>",
    "POST /shop/video?uploadId={UploadId} | =<CompleteMultipartUpload><Part><PartNumber>1</PartNumber>\
     <ETag>{etag}</ETag></Part><Part><PartNumber>3</PartNumber><ETag>{ETag}</ETag></Part></CompleteMultipartUpload>",
    "HEAD /shop/video",
    "GET /shop/video?partNumber=2",
    "GET /shop/video?attributes | x-amz-object-attributes: ETag,ObjectParts,ObjectSize",
    "POST /shop/aborted?uploads | x-amz-checksum-algorithm: CRC32",
    "PUT /shop/aborted?uploadId={UploadId}&partNumber=1 | x-amz-checksum-crc32: y/Q5Jg== | =123456789",
    "DELETE /shop/aborted?uploadId={UploadId}",
    "GET /shop/aborted?uploadId={UploadId}",
    "GET /shop/a/1 | as ann:{secret}",
    "GET /shop/copy | as ann:{secret}",
    "PUT /shop/a/1 | as ann:{secret} | =value",
    "GET /shop/a/1 | as ann:wrong",
    "GET /shop/a/1 | as bob:wrong",
    "DELETE /shop/a/1 | if-match: \"other\"",
    "DELETE /shop/a/1",
    "DELETE /shop/missing",
    "DELETE /shop",
    "POST /shop?delete | =<Delete>",
    "POST /shop?delete | =<Delete><Object><Key>copy</Key></Object><Object><Key>missing</Key></Object></Delete>",
    "PUT /other",
    "DELETE /other",
];

/// Headers and elements whose values differ between runs or versions.
const CHANGING: [&str; 12] = [
    "ContinuationToken",
    "CreationDate",
    "Initiated",
    "LastModified",
    "Message",
    "NextContinuationToken",
    "NextUploadIdMarker",
    "RequestId",
    "UploadId",
    "kvnode-revision",
    "last-modified",
    "x-amz-request-id",
];

/// Sends the requests in their order. Returns the facts of the answers, and the names of the operations in the metrics.
///
/// The parts of a request are separated by ` | `: method and path, headers, and after `=` the body. `as NAME:SECRET` replaces
/// the key of `s3`, and `unsigned` leaves it out. `{NAME}` stands for one of `values`, or for the header or element of this
/// name in the last answer that had one. Version ids are named `V1`, `V2` and so on, in the order in which they first occur.
pub async fn transcript(
    node: &Node,
    s3: &S3Client,
    requests: &[&str],
    values: &[(&str, &str)],
) -> BTreeSet<String> {
    let mut known: BTreeMap<String, String> =
        values.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let mut version_names = BTreeMap::new();
    let mut found = BTreeSet::new();
    for (number, line) in requests.iter().enumerate() {
        let mut parts = line.split(" | ");
        let request = filled(parts.next().unwrap(), &known, encoded);
        let parts: Vec<String> = parts.map(|part| filled(part, &known, str::to_owned)).collect();
        let mut client = Some(s3.clone());
        let mut headers = Vec::new();
        let mut body = String::new();
        for part in &parts {
            if let Some(text) = part.strip_prefix('=') {
                body = text.to_owned();
            } else if let Some((name, secret)) = part.strip_prefix("as ").and_then(|key| key.split_once(':'))
            {
                client = Some(s3.as_user(name, secret));
            } else if part == "unsigned" {
                client = None;
            } else {
                headers.push(part.split_once(": ").unwrap());
            }
        }
        let title = line.split(" | ").next().unwrap();
        let answer = match client {
            Some(client) => client.send(&request, &headers, body).await,
            None => HttpClient::new(&node.listen).send(&request, &headers, body).await,
        };
        for (path, value) in facts_of(&answer) {
            let name = path.rsplit('/').next().unwrap();
            let shown = match name {
                // The port differs between runs.
                "Location" => value.strip_prefix(&format!("http://{}", node.listen)).unwrap(),
                "location" => value.trim_start_matches(&format!("http://{}", node.listen)),
                _ if CHANGING.contains(&name) => "...",
                _ if is_version_id(name, &value) => {
                    let next = format!("V{}", version_names.len() + 1);
                    let version = version_names.entry(value.clone()).or_insert(next);
                    known.insert(version.clone(), value.clone());
                    version
                }
                _ => &value,
            };
            // The suffix keeps a recorded `null` from matching any value.
            found.insert(format!("{number:02} {title} -> {path} = {shown};"));
            known.insert(name.to_owned(), value);
        }
    }
    let (_, metrics) = node.http_get("/metrics");
    let counts = metrics.lines().filter(|line| line.starts_with("kvnode_s3_request_seconds_count"));
    found.extend(counts.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()));
    found
}

/// Returns true if a header or an element has the id of a version other than `null`.
fn is_version_id(name: &str, value: &str) -> bool {
    (name.ends_with("version-id") || name.contains("VersionId")) && value.len() == 16
}

/// Replaces each `{NAME}` by its value.
fn filled(text: &str, known: &BTreeMap<String, String>, encode: fn(&str) -> String) -> String {
    let mut pieces = text.split('{');
    let mut filled = pieces.next().unwrap().to_owned();
    for piece in pieces {
        let (name, rest) = piece.split_once('}').unwrap();
        filled.push_str(&encode(known.get(name).unwrap_or_else(|| panic!("no answer had {name}"))));
        filled.push_str(rest);
    }
    filled
}

/// Catches: another status or error code; a header or an element that is removed, renamed, or has another value; another
/// name of an operation in the metrics.
#[tokio::test(flavor = "multi_thread")]
async fn s3_answers_stay() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("data")).setting("s3.domains", "s3.test").start();
    node.kvadmin(["access", "set", "--anonymous=write"]).expect_code(0);
    let secret =
        node.kvadmin(["user", "add", "ann", "--s3", "--role=read", "--prefix=shop/a/"]).expect_code(0);
    let long = "0123456789".repeat(512 << 10);
    let values = [("secret", secret.trim()), ("long", &long)];
    let found = transcript(&node, &S3Client::new(&node.listen), REQUESTS, &values).await;
    nothing_is_missing("s3.txt", include_str!("s3.txt"), &found);
    node.terminate().expect_code(0);
}
