//! Answers of the S3 API about bucket settings, forms, tags, versions and locks, on a node with a configured key.
//!
//! `s3_settings.txt` and `s3_versions.txt` have the form of `s3.txt`. Add new requests at the end of their list.

use std::collections::BTreeSet;

use kv_tests::Launch;
use kv_tests::s3::S3Client;

use super::nothing_is_missing;
use super::s3::transcript;
use crate::compatibility::bucket_settings::{
    CORS, LEGAL_HOLD, LIFECYCLE, OBJECT_LOCK, POLICY, RETAINED_UNTIL, TAGS, VERSIONING_ENABLED,
    VERSIONING_SUSPENDED,
};

const SETTINGS: &[&str] = &[
    "GET /",
    "GET / | as anonymous:anonymous",
    "PUT /shop/img/cat | content-type: image/png | x-amz-tagging: kind=pet&by=ann | =meow",
    "GET /shop/img/cat?tagging",
    "PUT /shop/img/cat?tagging | ={tags}",
    "PUT /shop/private | x-amz-copy-source: shop/img/cat",
    "HEAD /shop/private",
    "GET /shop/private?tagging",
    "DELETE /shop/private?tagging",
    "GET /shop/private?tagging",
    "PUT /shop/private?acl | x-amz-acl: private",
    "PUT /shop?tagging | ={tags}",
    "GET /shop?tagging",
    "DELETE /shop?tagging",
    "GET /shop?tagging",
    "PUT /shop?policy | =no JSON",
    "PUT /shop?policy | ={policy}",
    "GET /shop?policy",
    "GET /shop?policyStatus",
    "GET /shop/img/cat?v=2 | unsigned",
    "GET /shop/img/missing | unsigned",
    "GET /shop?list-type=2&prefix=img%2F | unsigned",
    "HEAD /shop/private | unsigned",
    "PUT /shop/img/cat?acl | x-amz-acl: public-read",
    "DELETE /shop?policy",
    "GET /shop?policy",
    "PUT /shop?acl | x-amz-acl: public-read",
    "GET /shop?acl",
    "HEAD /shop/private | unsigned",
    "PUT /shop?acl | x-amz-acl: private",
    "GET /shop?policyStatus",
    "PUT /shop?cors | ={cors}",
    "GET /shop?cors",
    "OPTIONS /shop/img/cat | unsigned | origin: https://app.example | access-control-request-method: PUT | \
     access-control-request-headers: authorization",
    "GET /shop/img/cat | origin: https://app.example",
    "DELETE /shop?cors",
    "GET /shop?cors",
    "PUT /shop?lifecycle | ={lifecycle}",
    "GET /shop?lifecycle",
    "PUT /shop/img/dog | =woof",
    "HEAD /shop/img/dog",
    "DELETE /shop?lifecycle",
    "GET /shop?lifecycle",
    "POST /shop | unsigned | content-type: multipart/form-data; boundary=BOUNDARY | ={form}",
    "GET /shop/forms/cat.png",
    "POST /full | unsigned | content-type: multipart/form-data; boundary=BOUNDARY | ={form}",
    "PUT /full/key | ={beyond_quota}",
    "PUT /shop/encrypted | x-amz-server-side-encryption: AES256 | =value",
    "HEAD /shop/encrypted",
    "GET /shop?encryption",
    "GET /shop?notification",
    "GET /shop?logging",
    "GET /shop?accelerate",
    "GET /shop?requestPayment",
    "GET /shop?website",
    "GET /shop?replication",
];

/// `{keeper}` stands for the secret key of a user who may bypass governance.
const VERSIONS: &[&str] = &[
    "PUT /shop/a | =before versioning",
    "PUT /shop?versioning | ={enabled}",
    "GET /shop?versioning",
    "PUT /shop/a | =first",
    "PUT /shop/a | =second",
    "DELETE /shop/a",
    "GET /shop/a",
    "GET /shop/a?versionId=null",
    "GET /shop/a?versionId={V1}",
    "GET /shop/a?versionId={V3}",
    "GET /shop/a?versionId=00000000ffffffff",
    "GET /shop/a?versionId=wrong",
    "GET /shop/a?attributes&versionId={V1} | x-amz-object-attributes: ETag,ObjectSize",
    "PUT /shop/a?tagging&versionId={V1} | ={tags}",
    "GET /shop/a?tagging&versionId={V1}",
    "PUT /shop/b/copy | x-amz-copy-source: shop/a?versionId={V1}",
    "GET /shop?versions&max-keys=2",
    "GET /shop?versions&delimiter=%2F&key-marker=a&version-id-marker={NextVersionIdMarker}",
    "GET /shop--at-2020-01-01T0000Z?list-type=2",
    "GET /shop--at-2020-01-01T0000Z/b/copy",
    "PUT /shop--at-2020-01-01T0000Z/a | =value",
    "DELETE /shop/a?versionId={V3}",
    "GET /shop/a",
    "POST /shop?delete | =<Delete><Object><Key>a</Key><VersionId>{V2}</VersionId></Object>\
     <Object><Key>b/copy</Key></Object></Delete>",
    "PUT /shop?versioning | ={suspended}",
    "GET /shop?versioning",
    "PUT /shop/a | =while suspended",
    "DELETE /shop/a",
    "GET /shop?versions&prefix=a",
    "DELETE /shop",
    "GET /shop?object-lock",
    "PUT /shop/a | x-amz-object-lock-legal-hold: ON | =value",
    "PUT /vault | x-amz-bucket-object-lock-enabled: true",
    "PUT /vault?versioning | ={suspended}",
    "PUT /vault/held | =value",
    "GET /vault/held?retention",
    "PUT /vault/held?legal-hold | ={hold}",
    "GET /vault/held?legal-hold",
    "DELETE /vault/held?versionId={V7}",
    "PUT /vault/held?legal-hold | =<LegalHold><Status>OFF</Status></LegalHold>",
    "DELETE /vault/held?versionId={V7}",
    "PUT /vault/kept | x-amz-object-lock-mode: GOVERNANCE | x-amz-object-lock-retain-until-date: {until} | =value",
    "HEAD /vault/kept",
    "PUT /vault/kept?retention | x-amz-bypass-governance-retention: true | as keeper:{keeper} | \
     =<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{next_month}</RetainUntilDate></Retention>",
    "GET /vault/kept?retention",
    "PUT /vault/kept?retention | =<Retention></Retention>",
    "DELETE /vault/kept?versionId={V8} | x-amz-bypass-governance-retention: true | as keeper:{keeper}",
    "POST /vault?delete | =<Delete><Object><Key>kept</Key><VersionId>{V8}</VersionId></Object></Delete>",
    "PUT /vault?object-lock | ={lock}",
    "GET /vault?object-lock",
    "PUT /vault/default | =value",
    "DELETE /vault/default?versionId={V9} | as keeper:{keeper}",
    "DELETE /vault/default?versionId={V9} | x-amz-bypass-governance-retention: true",
    "DELETE /vault/default?versionId={V9} | x-amz-bypass-governance-retention: true | as keeper:{keeper}",
];

/// Headers that most answers have. They are recorded only for the object `/shop/encrypted`.
const COMMON: [&str; 4] = [
    "cross-origin-resource-policy = same-origin",
    "x-amz-request-id",
    "x-amz-server-side-encryption",
    "x-content-type-options",
];

/// Sends the requests to a new node, with its configured key. The node has the buckets `shop`, and `full` with a quota.
async fn answers(requests: &[&str]) -> BTreeSet<String> {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("data"))
        .setting("s3.access_key", "app")
        .setting("s3.secret_key", "test password")
        .setting("s3.buckets", "shop,full")
        .setting("s3.disks_are_encrypted", true)
        .start();
    let token = node.dir.join("node-admin.token");
    let run = |line: &str| {
        node.kvadmin(line.split(' ').chain(["--token-file", token.to_str().unwrap()])).expect_code(0)
    };
    run("bucket set full --quota 1KiB");
    let keeper = run("user add keeper --s3 --role write --bypass-governance");
    let s3 = S3Client::new(&node.listen).as_user("app", "test password");
    let conditions =
        r#"{"bucket": "shop"}, ["starts-with", "$key", "forms/"], {"success_action_status": "201"}"#;
    let form =
        s3.form(conditions, &[("key", "forms/${filename}"), ("success_action_status", "201")], b"meow");
    let beyond_quota = "v".repeat(2 << 10);
    // A writer may lock under compliance only for a year.
    let next_month = humantime::format_rfc3339_seconds(
        std::time::SystemTime::now() + std::time::Duration::from_hours(30 * 24),
    )
    .to_string();
    let values = [
        ("beyond_quota", beyond_quota.as_str()),
        ("cors", CORS),
        ("enabled", VERSIONING_ENABLED),
        ("form", str::from_utf8(&form).unwrap()),
        ("hold", LEGAL_HOLD),
        ("keeper", keeper.trim()),
        ("lifecycle", LIFECYCLE),
        ("lock", OBJECT_LOCK),
        ("next_month", &next_month),
        ("policy", POLICY),
        ("suspended", VERSIONING_SUSPENDED),
        ("tags", TAGS),
        ("until", RETAINED_UNTIL),
    ];
    let mut found = transcript(&node, &s3, requests, &values).await;
    found.retain(|fact| {
        fact.contains("/shop/encrypted") || !COMMON.iter().any(|header| fact.contains(header))
    });
    node.terminate().expect_code(0);
    found
}

/// Catches: a setting or a tag that comes back differently, or has another effect; a changed answer to a form.
#[tokio::test(flavor = "multi_thread")]
async fn s3_answers_about_settings_stay() {
    nothing_is_missing("s3_settings.txt", include_str!("s3_settings.txt"), &answers(SETTINGS).await);
}

/// Catches: an answer that names another version, or none; a lock that refuses or allows other requests.
#[tokio::test(flavor = "multi_thread")]
async fn s3_answers_about_versions_and_locks_stay() {
    nothing_is_missing("s3_versions.txt", include_str!("s3_versions.txt"), &answers(VERSIONS).await);
}
