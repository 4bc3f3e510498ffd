//! Batches in JSON.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kv_api::encoding::limited_list;
use kv_client::{Batch, Client, Error, Expect};
use serde::Deserialize;
use serde_json::json;

use super::body::RequestBody;
use super::reply::{HttpError, json, written};
use super::request::{condition, header, ttl};

/// Maximum length of a batch as JSON.
const BATCH_BYTES_MAX: u32 = 16 << 20;
/// Maximum length of a batch that is parsed on a thread of the async runtime.
const RUNTIME_THREAD_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonBatch {
    #[serde(default, deserialize_with = "limited_list")]
    checks: Vec<JsonCheck>,
    #[serde(deserialize_with = "limited_list")]
    ops: Vec<JsonOp>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonCheck {
    key: Option<String>,
    key_base64: Option<String>,
    /// `null`: the key must not exist. The field itself must be there.
    #[serde(deserialize_with = "Option::deserialize")]
    revision: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonOp {
    put: Option<String>,
    put_base64: Option<String>,
    delete: Option<String>,
    delete_base64: Option<String>,
    add: Option<String>,
    add_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    ttl: Option<String>,
    by: Option<i64>,
}

pub(super) async fn commit(
    client: &Client,
    headers: &HeaderMap,
    body: &mut RequestBody,
) -> Result<Response, HttpError> {
    // A form of another site cannot send this type.
    let content_type = header(headers, CONTENT_TYPE).and_then(|text| text.split(';').next());
    if !content_type.is_some_and(|text| text.trim().eq_ignore_ascii_case("application/json")) {
        return Err(HttpError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "a batch needs `Content-Type: application/json`",
        ));
    }
    if condition(headers)?.is_some() {
        return Err(HttpError::invalid("the conditions of a batch belong into its \"checks\""));
    }
    let too_long =
        || HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("a batch may have {BATCH_BYTES_MAX} bytes"));
    if body.length > Some(BATCH_BYTES_MAX.into()) {
        return Err(too_long());
    }
    // Its permit covers the parsed batch, too, so it stays until the end.
    let text = body.read(BATCH_BYTES_MAX + 1).await.map_err(|error| Error::Content(error.to_string()))?;
    let batch = match text.len() {
        0..=RUNTIME_THREAD_BYTES_MAX => parse(&text),
        length if length > BATCH_BYTES_MAX as usize => return Err(too_long()),
        _ => {
            let text = text.clone();
            crate::tasks::run_blocking(move || parse(&text))
                .await
                .map_err(|error| Error::Failed(error.to_string()))?
        }
    };
    let batch = batch.map_err(|why| HttpError::invalid(format!("invalid batch: {why}")))?;
    Ok(match client.commit_with_sums(batch).await? {
        (revision, sums) if sums.is_empty() => written(revision),
        (revision, sums) => json(
            &json!({ "revision": revision.to_string(), "sums": sums.iter().map(i64::to_string).collect::<Vec<_>>() }),
        ),
    })
}

fn parse(text: &[u8]) -> Result<Batch, String> {
    let JsonBatch { checks, ops } = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let mut batch = Batch::new();
    for JsonCheck { key, key_base64, revision } in checks {
        let revision =
            revision.map(|text| text.parse().map_err(|_| format!("{text:?} is no revision"))).transpose()?;
        let key = bytes("key", key, key_base64)?.ok_or("a check needs a \"key\"")?;
        batch = batch.check(key, revision.map_or(Expect::Absent, Expect::Revision));
    }
    ops.into_iter().try_fold(batch, add)
}

fn add(batch: Batch, op: JsonOp) -> Result<Batch, String> {
    let keys = (
        bytes("put", op.put, op.put_base64)?,
        bytes("delete", op.delete, op.delete_base64)?,
        bytes("add", op.add, op.add_base64)?,
    );
    Ok(match (keys, bytes("value", op.value, op.value_base64)?, op.ttl, op.by) {
        ((Some(key), None, None), Some(value), None, None) => batch.put(key, value),
        ((Some(key), None, None), Some(value), Some(time), None) => batch.put_with_ttl(key, value, ttl(&time)?),
        ((None, Some(key), None), None, None, None) => batch.delete(key),
        ((None, None, Some(key)), None, None, Some(summand)) => batch.add(key, summand),
        _ => return Err("an operation has \"put\" and \"value\", perhaps with \"ttl\"; or \"delete\"; or \"add\" and \"by\"".into()),
    })
}

fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(text)) => BASE64_STANDARD
            .decode(text)
            .map(|bytes| Some(bytes.into()))
            .map_err(|error| format!("{name}_base64: {error}")),
        _ => Err(format!("{name} and {name}_base64 exclude each other")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_has_exactly_what_the_text_says() {
        let text = r#"{"checks": [{"key": "a", "revision": "7"}, {"key_base64": "/w==", "revision": null}],
            "ops": [{"put": "a", "value_base64": "AA==", "ttl": "1h"}, {"delete": "b"}, {"add": "c", "by": -2}]}"#;
        let checks = Batch::new().check("a", Expect::Revision(7)).check([0xff], Expect::Absent);
        let expected = checks.put_with_ttl("a", [0], ttl("60m").unwrap()).delete("b").add("c", -2);
        assert_eq!(parse(text.as_bytes()), Ok(expected));
        for wrong in [
            r#"{"check": [], "ops": []}"#,
            r#"{"checks": [{"key": "a"}], "ops": []}"#,
            r#"{"ops": [{"put": "a"}]}"#,
            r#"{"ops": [{"put": "a", "value": "", "delete": "b"}]}"#,
            r#"{"ops": [{"delete": "a", "ttl": "1h"}]}"#,
            r#"{"ops": [{"delete": "a", "delete_base64": "AA=="}]}"#,
        ] {
            assert!(parse(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
