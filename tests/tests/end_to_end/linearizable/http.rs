//! The calls of the linearizability tests over HTTP.

use std::time::Duration;

use kv_client::Revision;
use kv_tests::http::{HttpAnswer, HttpClient};

use super::clients::{CallError, bytes, number};
use super::history::{Call, Outcome, Seen};

pub async fn call(node: &str, key: &str, call: Call, deadline: Duration) -> Result<Outcome, CallError> {
    let (method, condition, body) = match call {
        Call::Get => ("GET", None, Vec::new()),
        Call::Delete => ("DELETE", None, Vec::new()),
        Call::Put { value } => ("PUT", None, bytes(value)),
        Call::CompareAndSet { expect: None, value } => {
            ("PUT", Some(("if-none-match", "*".into())), bytes(value))
        }
        Call::CompareAndSet { expect: Some(seen), value } => {
            ("PUT", Some(("if-match", format!("\"{}\"", seen.revision))), bytes(value))
        }
    };
    let headers = Vec::from_iter(condition.as_ref().map(|(name, value): &(_, String)| (*name, &**value)));
    let client = HttpClient::new(node).with_deadline(deadline);
    let answer = client.try_send(&format!("{method} /{key}"), &headers, body).await?;
    match (answer.status, call) {
        (200, Call::Get) => Ok(Outcome::Found(Some(Seen {
            value: number(&answer.body),
            revision: revision(&answer).unwrap(),
        }))),
        (404, Call::Get) => Ok(Outcome::Found(None)),
        (200, _) => Ok(Outcome::Done(answer.json()["revision"].as_str().unwrap().parse().unwrap())),
        (412, Call::CompareAndSet { .. }) => Ok(Outcome::Conflict(revision(&answer))),
        (status, _) => {
            let why = format!("{status}: {}", answer.body.escape_ascii());
            assert!(status >= 500, "{why}");
            Err(CallError { may_have_happened: status == 504, why })
        }
    }
}

fn revision(answer: &HttpAnswer) -> Option<Revision> {
    Some(answer.header("etag")?.trim_matches('"').parse().unwrap())
}
