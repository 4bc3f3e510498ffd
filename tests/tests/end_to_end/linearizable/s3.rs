//! The calls of the linearizability tests over S3.

use std::time::Duration;

use kv_client::Revision;

use super::clients::{CallError, bytes, number};
use super::history::{Call, Outcome, Seen};
use kv_tests::http::HttpAnswer;
use kv_tests::s3::S3Client;

fn revision(answer: &HttpAnswer) -> Option<Revision> {
    answer.header("kvnode-revision").map(|text| text.parse().unwrap())
}

fn not_sent(why: impl std::fmt::Debug) -> CallError {
    CallError { may_have_happened: false, why: format!("{why:?}") }
}

/// Returns the ETag of a version. If the key has another version by now, returns an ETag that no version has.
async fn etag_of(client: &S3Client, key: &str, version: Seen) -> Result<String, CallError> {
    let found = client.try_send(&format!("HEAD /{key}"), &[], "").await.map_err(not_sent)?;
    match found.status {
        200 if revision(&found) == Some(version.revision) => Ok(found.etag()),
        200 | 404 => Ok("\"replaced\"".into()),
        _ => Err(not_sent(found)),
    }
}

pub async fn call(node: &str, key: &str, call: Call, deadline: Duration) -> Result<Outcome, CallError> {
    let client = S3Client::new(node).with_deadline(deadline);
    let (method, condition, body) = match call {
        Call::Get => ("GET", None, Vec::new()),
        Call::Delete => ("DELETE", None, Vec::new()),
        Call::Put { value } => ("PUT", None, bytes(value)),
        Call::CompareAndSet { expect: None, value } => {
            ("PUT", Some(("if-none-match", "*".into())), bytes(value))
        }
        Call::CompareAndSet { expect: Some(seen), value } => {
            ("PUT", Some(("if-match", etag_of(&client, key, seen).await?)), bytes(value))
        }
    };
    let headers = Vec::from_iter(condition.as_ref().map(|(name, value)| (*name, &**value)));
    let answer = client.try_send(&format!("{method} /{key}"), &headers, body).await?;
    match (answer.status, call) {
        (200, Call::Get) => Ok(Outcome::Found(Some(Seen {
            value: number(&answer.body),
            revision: revision(&answer).unwrap(),
        }))),
        (204, Call::Delete) if revision(&answer).is_none() => Ok(Outcome::Found(None)),
        (200 | 204, _) => Ok(Outcome::Done(revision(&answer).unwrap())),
        (404, Call::Get) => Ok(Outcome::Found(None)),
        (404, Call::CompareAndSet { .. }) if answer.fields("Code") == ["NoSuchKey"] => {
            Ok(Outcome::Conflict(None))
        }
        (412, Call::CompareAndSet { .. }) => Ok(Outcome::Conflict(Some(revision(&answer).unwrap()))),
        (status, _) => {
            assert!(matches!(status, 409 | 500 | 503), "{answer:?}");
            Err(CallError { may_have_happened: status == 500, why: format!("{status}: {}", answer.text()) })
        }
    }
}
