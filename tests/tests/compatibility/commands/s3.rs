//! Answers of the S3 API: status, headers, and the elements of documents. Also its metrics.
//!
//! `s3.txt` has a line for each fact of an answer. It leaves out what differs between runs, the texts of errors, and
//! the refusals of features that a later version may have.

use std::collections::{BTreeMap, BTreeSet};

use kv_tests::{Launch, Node};

use super::nothing_is_missing;
use crate::compatibility::s3_facts::facts_of;
use kv_tests::s3::{S3Client, encoded};

/// Requests in the order in which they are sent. Parts are separated by ` | `: method and path, headers, and after `=`
/// the body. `{NAME}` stands for the header or element of this name in the last answer that had one, and `{long}` for
/// 5 MiB. `as NAME:SECRET` replaces the key `anonymous`; `{secret}` is that of `ann`, who may read `shop/a/`. Add new
/// requests at the end.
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

async fn transcript(node: &Node) -> BTreeSet<String> {
    let add = ["user", "add", "ann", "--s3", "--role=read", "--prefix=shop/a/"];
    let secret = node.kvadmin(add).expect_code(0).trim().to_owned();
    let long = "0123456789".repeat(512 << 10);
    let mut known = BTreeMap::from([("secret".to_owned(), secret), ("long".to_owned(), long)]);
    let anonymous = S3Client::new(&node.listen);
    let mut found = BTreeSet::new();
    for (number, line) in REQUESTS.iter().enumerate() {
        let mut parts = line.split(" | ");
        let request = filled(parts.next().unwrap(), &known, encoded);
        let parts: Vec<String> = parts.map(|part| filled(part, &known, str::to_owned)).collect();
        let mut client = anonymous.clone();
        let mut headers = Vec::new();
        let mut body = String::new();
        for part in &parts {
            if let Some(text) = part.strip_prefix('=') {
                body = text.to_owned();
            } else if let Some((name, secret)) = part.strip_prefix("as ").and_then(|key| key.split_once(':'))
            {
                client = client.as_user(name, secret);
            } else {
                headers.push(part.split_once(": ").unwrap());
            }
        }
        let title = line.split(" | ").next().unwrap();
        for (path, value) in facts_of(&client.send(&request, &headers, body).await) {
            let name = path.rsplit('/').next().unwrap();
            let shown = match name {
                // The port differs between runs.
                "Location" => value.strip_prefix(&format!("http://{}", node.listen)).unwrap(),
                _ if CHANGING.contains(&name) => "...",
                _ => &value,
            };
            // The suffix keeps a recorded `null` from matching any value.
            found.insert(format!("{number:02} {title} -> {path} = {shown};"));
            known.insert(name.to_owned(), value);
        }
    }
    found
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
    let mut found = transcript(&node).await;
    let (_, metrics) = node.http_get("/metrics");
    let counts = metrics.lines().filter(|line| line.starts_with("kvnode_s3_request_seconds_count"));
    found.extend(counts.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()));
    nothing_is_missing("s3.txt", include_str!("s3.txt"), &found);
    node.terminate().expect_code(0);
}
