//! Batches in JSON.

use std::fmt::Display;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::future::try_join_all;
use kv_api::host::GatewayHost;
use kv_api::kv::Check;
use kv_api::limits::{BATCH_OPS_MAX, check_ttl};
use kv_api::once::{AtomicWrite, Condition, KeyChange, PutTtl};
use kv_api::{KvError, Limit, Limits};
use kv_client::{Batch, Client, Error, Expect, Revision};
use serde::Deserialize;
use serde_json::json;

use super::json::{ListItem, Nested, ObjectList, WholeNumber, require_json};
use crate::body::RequestBody;
use crate::body::group_check::GroupCheck;
use crate::reply::{HttpError, json, shortened, written};
use crate::request::{condition, ttl};

/// Maximum length of a batch as JSON.
const BATCH_BYTES_MAX: u32 = 16 << 20;
/// Maximum length of a batch that is parsed on a thread of the async runtime.
const RUNTIME_THREAD_BYTES_MAX: usize = 64 << 10;
/// Maximum number of additions with a time to live in a batch. Each costs a read.
const EXPIRING_MAX: usize = 16;
/// Maximum number of attempts of a batch whose counters are created or expire meanwhile.
const ATTEMPTS_MAX: u32 = 8;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonBatch {
    #[serde(default)]
    checks: ObjectList<JsonCheck>,
    ops: ObjectList<JsonOp>,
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
    by: Option<WholeNumber>,
}

impl ListItem for JsonCheck {
    const LIST: &str = "checks";
}

impl ListItem for JsonOp {
    const LIST: &str = "ops";
}

pub(super) async fn commit(
    client: &Client,
    headers: &HeaderMap,
    body: &mut RequestBody,
    groups: &GroupCheck,
    host: &dyn GatewayHost,
) -> Result<Response, HttpError> {
    require_json(headers, "a batch")?;
    if condition(headers)?.is_some() {
        return Err(HttpError::invalid("the conditions of a batch belong into its \"checks\""));
    }
    let too_long =
        || HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("a batch may have {BATCH_BYTES_MAX} bytes"));
    if body.length > Some(BATCH_BYTES_MAX.into()) {
        return Err(too_long());
    }
    // Its permit covers the parsed batch, too, so it stays until the end.
    let text = body.read(BATCH_BYTES_MAX + 1).await?;
    let batch = match text.len() {
        0..=RUNTIME_THREAD_BYTES_MAX => ParsedBatch::parse(&text),
        length if length > BATCH_BYTES_MAX as usize => return Err(too_long()),
        _ => {
            let text = text.clone();
            kv_api::blocking::run_blocking(move || ParsedBatch::parse(&text))
                .await
                .map_err(|error| Error::failed(error.to_string()))?
        }
    }?;
    if let Some(key) = batch.ops.first().map(KeyChange::key).or(batch.checks.first().map(|check| &check.key))
    {
        groups.with_body(client, key, text.len()).await?;
    }
    Ok(match batch.commit(client, host).await? {
        (revision, sums) if sums.is_empty() => written(revision),
        (revision, sums) => json(
            &json!({ "revision": revision.to_string(), "sums": sums.iter().map(i64::to_string).collect::<Vec<_>>() }),
        ),
    })
}

/// A batch whose text is valid.
#[derive(Debug, PartialEq, Eq)]
struct ParsedBatch {
    checks: Vec<Check>,
    ops: Vec<KeyChange>,
    /// Additions with a time to live, in the order of `ops`.
    expiring: Vec<ExpiringAddition>,
}

/// An addition that gives its counter a time to live if it creates it.
#[derive(Debug, PartialEq, Eq)]
struct ExpiringAddition {
    /// Place among the operations, and among the sums.
    op: usize,
    sum: usize,
    key: Bytes,
    summand: i64,
    ttl: PutTtl,
}

impl ParsedBatch {
    fn parse(text: &[u8]) -> Result<Self, HttpError> {
        let invalid = |why: &dyn Display| HttpError::invalid(format!("invalid batch: {why}"));
        let Nested(JsonBatch { checks, ops }) =
            serde_json::from_slice(text).map_err(|error| invalid(&shortened(&error.to_string())))?;
        let (max, actual) = (BATCH_OPS_MAX.into(), checks.count + ops.count);
        if actual > max {
            return Err(Error::TooLarge { limit: Limit::BatchOps, max, actual }.into());
        }
        let mut batch = Self { checks: Vec::new(), ops: Vec::new(), expiring: Vec::new() };
        for (number, check) in checks.items.into_iter().enumerate() {
            batch.push_check(check).map_err(|why| invalid(&format!("checks[{number}]: {why}")))?;
        }
        for (number, op) in ops.items.into_iter().enumerate() {
            batch.push_op(op).map_err(|why| invalid(&format!("ops[{number}]: {why}")))?;
        }
        Ok(batch)
    }

    fn push_check(&mut self, JsonCheck { key, key_base64, revision }: JsonCheck) -> Result<(), String> {
        let parse = |text: String| text.parse().map_err(|_| format!("{:?} is no revision", shortened(&text)));
        let expect = revision.map(parse).transpose()?.map_or(Expect::Absent, Expect::Revision);
        let key = bytes("key", key, key_base64)?.ok_or("a check needs a \"key\"")?;
        self.checks.push(Check { key, expect });
        Ok(())
    }

    fn push_op(&mut self, op: JsonOp) -> Result<(), String> {
        let keys = (
            bytes("put", op.put, op.put_base64)?,
            bytes("delete", op.delete, op.delete_base64)?,
            bytes("add", op.add, op.add_base64)?,
        );
        let ttl = op.ttl.as_deref().map(ttl).transpose()?.map(PutTtl::from);
        let change = match (keys, bytes("value", op.value, op.value_base64)?, ttl, op.by) {
            ((Some(key), None, None), Some(value), ttl, None) => {
                KeyChange::Put { key, value, ttl: ttl.unwrap_or(PutTtl::Never) }
            }
            ((None, Some(key), None), None, None, None) => KeyChange::Delete { key },
            ((None, None, Some(key)), None, ttl, Some(WholeNumber(summand))) => {
                if let Some(ttl) = ttl {
                    self.push_expiring(key.clone(), summand, ttl)?;
                }
                KeyChange::Add { key, summand }
            }
            _ => {
                return Err(
                    "an operation has \"put\" and \"value\", or \"add\" and \"by\", each perhaps with \
                            \"ttl\"; or \"delete\""
                        .into(),
                );
            }
        };
        self.ops.push(change);
        Ok(())
    }

    fn push_expiring(&mut self, key: Bytes, summand: i64, ttl: PutTtl) -> Result<(), String> {
        if ttl.ms().is_none() {
            return Err(
                "the \"ttl\" of an addition is a time; an existing counter always keeps its own".into()
            );
        }
        // The node sees the time only if the counter is missing.
        check_ttl(ttl.ms()).map_err(|error| error.to_string())?;
        if self.expiring.len() == EXPIRING_MAX {
            return Err(format!("a batch may have {EXPIRING_MAX} additions with a \"ttl\""));
        }
        if self.ops.iter().any(|op| *op.key() == key) {
            return Err("an addition with a \"ttl\" must be the first operation on its key".into());
        }
        let sum = self.ops.iter().filter(|op| matches!(op, KeyChange::Add { .. })).count();
        self.expiring.push(ExpiringAddition { op: self.ops.len(), sum, key, summand, ttl });
        Ok(())
    }

    /// Writes the batch. Returns the revision of its first operation, and its sums.
    async fn commit(
        &self,
        client: &Client,
        host: &dyn GatewayHost,
    ) -> Result<(Revision, Vec<i64>), HttpError> {
        for _ in 0..ATTEMPTS_MAX {
            match self.attempt(client).await {
                Ok(done) => return Ok(done),
                Err(Error::Refused { key, current })
                    if !self.expiring.is_empty() && self.refusing_check(&key, current).is_none() => {}
                Err(error) => return Err(self.explain(error, client, host).await),
            }
        }
        Err(HttpError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "the counters of this batch were created or deleted during {ATTEMPTS_MAX} attempts: try again"
            ),
        ))
    }

    /// The log has no addition with a time to live. So a missing counter gets a put, and a further condition makes sure
    /// that each counter is still missing, or still there.
    async fn attempt(&self, client: &Client) -> Result<(Revision, Vec<i64>), Error> {
        let exist =
            try_join_all(self.expiring.iter().map(|counter| client.exists(counter.key.clone()))).await?;
        let conditions = self.checks.iter().cloned().map(Condition::Key).collect();
        let (mut write, mut created) = (AtomicWrite { conditions, changes: self.ops.clone() }, Vec::new());
        for (counter, exists) in self.expiring.iter().zip(exist) {
            let key = counter.key.clone();
            if exists {
                // Unlike a revision, this still holds after the additions of other clients.
                let to = Some([&key[..], b"\0"].concat().into());
                write.conditions.push(Condition::Range { from: key, to, newest: Revision::MAX, keys: 1 });
            } else if let Some(change) = write.changes.get_mut(counter.op) {
                write.conditions.push(Condition::unchanged(key.clone(), None));
                *change = KeyChange::Put { key, value: counter.summand.to_string().into(), ttl: counter.ttl };
                created.push(counter);
            }
        }
        let (revision, mut sums) = client.commit_with_sums(Batch::from_write(write)).await?;
        for counter in created {
            sums.insert(counter.sum.min(sums.len()), counter.summand);
        }
        Ok((revision, sums))
    }

    /// Returns the place of the check that does not hold while the key has this revision.
    fn refusing_check(&self, key: &Bytes, current: Option<Revision>) -> Option<usize> {
        let holding = current.map_or(Expect::Absent, Expect::Revision);
        self.checks.iter().position(|check| check.key == key && check.expect != holding)
    }

    /// Converts an error, and names the check or operation that has caused it.
    async fn explain(&self, error: Error, client: &Client, host: &dyn GatewayHost) -> HttpError {
        let (place, error) = match &error {
            Error::Refused { key, current } => {
                (self.refusing_check(key, *current).map(|number| format!("checks[{number}]")), error)
            }
            Error::Invalid(_) | Error::TooLarge { .. } => {
                let found =
                    client.limits().await.ok().and_then(|limits| self.place_of(&error, &limits, host));
                found.map_or((None, error), |(place, own)| (Some(place), own))
            }
            _ => (None, error),
        };
        let mut error = HttpError::from(error);
        // These keys are in the body.
        if error.status == StatusCode::URI_TOO_LONG {
            error.status = StatusCode::PAYLOAD_TOO_LARGE;
        }
        place.into_iter().fold(error, HttpError::at)
    }

    /// Returns the first check or operation that alone has an error of this kind, with that error. The node's answer does not
    /// name it.
    fn place_of(&self, error: &Error, limits: &Limits, host: &dyn GatewayHost) -> Option<(String, Error)> {
        let error_of = |change: KeyChange| {
            let alone = AtomicWrite { conditions: Vec::new(), changes: vec![change] };
            match (host.check_write(limits, &alone), error) {
                (Err(KvError::Invalid(own)), Error::Invalid(_)) => Some(Error::Invalid(own)),
                (
                    Err(KvError::TooLarge { limit: own, actual: size, .. }),
                    Error::TooLarge { limit, actual, .. },
                ) if (own, size) == (*limit, *actual) => Some(error.clone()),
                _ => None,
            }
        };
        // The key of a check has the limits of that of a delete.
        let checks = self.checks.iter().map(|check| ("checks", KeyChange::Delete { key: check.key.clone() }));
        let ops = self.ops.iter().map(|op| ("ops", op.clone()));
        let mut changes = checks.enumerate().chain(ops.enumerate());
        changes.find_map(|(number, (list, change))| {
            error_of(change).map(|own| (format!("{list}[{number}]"), own))
        })
    }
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
        let check = |key: &'static [u8], expect| Check { key: key.into(), expect };
        let checks = vec![check(b"a", Expect::Revision(7)), check(b"\xff", Expect::Absent)];
        let ops = vec![
            KeyChange::Put { key: "a".into(), value: "\0".into(), ttl: PutTtl::Ms(3_600_000) },
            KeyChange::Delete { key: "b".into() },
            KeyChange::Add { key: "c".into(), summand: -2 },
        ];
        assert_eq!(
            ParsedBatch::parse(text.as_bytes()),
            Ok(ParsedBatch { checks, ops, expiring: Vec::new() })
        );
        for wrong in [
            r#"{"check": [], "ops": []}"#,
            r#"{"checks": [{"key": "a"}], "ops": []}"#,
            r#"{"ops": [{"put": "a"}]}"#,
            r#"{"ops": [{"put": "a", "value": "", "delete": "b"}]}"#,
            r#"{"ops": [{"delete": "a", "ttl": "1h"}]}"#,
            r#"{"ops": [{"delete": "a", "delete_base64": "AA=="}]}"#,
            r#"{"ops": [{"add": "a", "by": 1.5}]}"#,
            r#"{"ops": [{"add": "a", "by": 9223372036854775808}]}"#,
            r#"{"ops": [{"add": "a", "by": 1, "ttl": "keep"}]}"#,
            r#"{"ops": [{"add": "a", "by": 1, "ttl": "1ms"}]}"#,
            r#"{"ops": [{"delete": "a"}, {"add": "a", "by": 1, "ttl": "1h"}]}"#,
        ] {
            assert!(ParsedBatch::parse(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn numbers_of_operations_are_limited() {
        let status = |count: usize, op: &dyn Fn(usize) -> String| {
            let text = format!(r#"{{"ops": [{}]}}"#, (0..count).map(op).collect::<Vec<_>>().join(","));
            ParsedBatch::parse(text.as_bytes()).map_or_else(|error| error.status.as_u16(), |_| 200)
        };
        let expiring = |number| format!(r#"{{"add": "{number}", "by": 1, "ttl": "1h"}}"#);
        assert_eq!([16, 17].map(|count| status(count, &expiring)), [200, 400]);
        assert_eq!([65_535, 65_536].map(|count| status(count, &|_| r#"{"delete": "a"}"#.into())), [200, 413]);
    }
}
