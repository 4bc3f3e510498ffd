//! Requests for other APIs on the port of a MinIO server: administration, KMS, metrics and STS. kvnode has none of them.
//!
//! Their paths are also those of objects in a bucket `minio`. So only a request that no client of objects sends is refused here.
//! Any other is answered for that bucket.

use axum::http::Method;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use axum::http::request::Parts;
use axum::response::Response;

use super::error::S3Error;
use super::refusals::{FOR_COLD, FOR_ENCRYPTION, FOR_REPLICATION};
use super::request::is_parameter_of_objects;
use crate::request::header;

const FOR_METRICS: &str = "scrape /metrics on the monitoring port, see docs/operating.md";
const FOR_STS: &str = "use the access key of a user: see `kvadmin user add NAME --s3`";

/// Parts of the names of administrative calls, and what to use instead. The first row that fits is taken.
const ADMIN_CALLS: [(&[&str], &str); 9] = [
    (&["quota"], "use `kvadmin bucket set BUCKET --quota SIZE`, and `kvadmin bucket show BUCKET`"),
    (&["replication", "remote-target"], FOR_REPLICATION),
    (&["tier"], FOR_COLD),
    (&["kms"], FOR_ENCRYPTION),
    (
        &["user", "group", "polic", "account", "access-key", "idp", "iam"],
        "use `kvadmin user`; docs/minio.md has the commands",
    ),
    (&["config"], "change the settings of each node, see docs/config.md"),
    (&["heal/", "background-heal"], "use `kvadmin scrub run`"),
    (&["pools", "rebalance"], "use `kvadmin group` and `kvadmin range`"),
    (&["info", "metrics"], "use `kvadmin top`, `kvadmin cluster health` or `kvadmin du`"),
];

/// Returns the answer to a request for one of these APIs, in the form that its clients print. It needs no credential.
pub(crate) fn refuse_foreign(head: &Parts) -> Option<Response> {
    if is_for_sts(head) {
        return Some(S3Error::unsupported("STS and IAM", FOR_STS).into_response(""));
    }
    let path = head.uri.path().strip_prefix("/minio/")?;
    let refusal = match path.split_once('/')? {
        ("admin", call) if is_administration(head, call) => {
            let row = ADMIN_CALLS.iter().find(|(parts, _)| parts.iter().any(|part| call.contains(part)));
            let advice = row.map_or("use `kvadmin`; docs/minio.md has the commands", |(_, advice)| advice);
            S3Error::unsupported("MinIO's admin API", advice)
        }
        ("kms", call) if is_administration(head, call) => S3Error::unsupported("a KMS", FOR_ENCRYPTION),
        _ if is_scrape(head, path) => S3Error::unsupported("MinIO's metrics", FOR_METRICS),
        _ => return None,
    };
    Some(refusal.into_json_response())
}

/// Returns the advice for a request whose bucket does not exist, if it may be meant for one of these APIs.
pub(super) fn advice(bucket: &str) -> Option<String> {
    (bucket == "minio").then(|| {
        "kvnode has none of MinIO's APIs below /minio/, so use `kvadmin` for administration (see docs/minio.md); \
         create this bucket only to store objects".into()
    })
}

fn is_for_sts(head: &Parts) -> bool {
    if head.method != Method::POST || head.uri.path() != "/" {
        return false;
    }
    match head.uri.query() {
        Some(query) => query.split('&').any(|parameter| parameter.starts_with("Action=")),
        None => header(&head.headers, CONTENT_TYPE)
            .is_some_and(|kind| kind.starts_with("application/x-www-form-urlencoded")),
    }
}

/// `call`: the path from the version of the API on, such as `v3/add-user`.
fn is_administration(head: &Parts, call: &str) -> bool {
    if agent(head).contains("madmin-go") {
        return true;
    }
    // A read of another library finds no object, and so fails anyway. A write would store or delete one.
    let has_version = matches!(call.as_bytes(), [b'v', b'0'..=b'9', b'/', ..]);
    let authorization = header(&head.headers, AUTHORIZATION).unwrap_or_default();
    if !has_version || head.method.is_safe() || !authorization.starts_with("AWS4-") {
        return false;
    }
    let lacks_region = authorization.contains("//s3/aws4_request");
    let mut names = head.uri.query().unwrap_or_default().split('&').filter_map(|text| text.split('=').next());
    lacks_region || names.any(|name| !name.is_empty() && !is_parameter_of_objects(name))
}

/// `path`: without `/minio/`.
fn is_scrape(head: &Parts, path: &str) -> bool {
    // `mc` makes a JSON Web Token for a scrape. No token of kvnode has a dot.
    let has_web_token = header(&head.headers, AUTHORIZATION)
        .is_some_and(|text| text.starts_with("Bearer ") && text.contains('.'));
    ["v2/metrics", "metrics/v3", "prometheus/metrics"].iter().any(|start| path.starts_with(start))
        && (has_web_token || agent(head).starts_with("Prometheus/"))
}

fn agent(head: &Parts) -> &str {
    header(&head.headers, USER_AGENT).unwrap_or_default()
}
