//! The policy of a form: the fields and lengths that its signer allows, and until when. Reads no clock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::Value;

use super::conditions::parse_iso_time;
use super::error::{S3Code, S3Error};
use crate::reply::shortened;

/// Fields that need no condition, besides those that begin with `x-ignore-`.
const UNCOVERED: [&str; 4] = ["policy", "signature", "x-amz-signature", "awsaccesskeyid"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FormPolicyDocument {
    expiration: String,
    conditions: Vec<Value>,
}

/// A policy that is understood in full.
#[derive(Debug)]
pub(super) struct FormPolicy {
    /// In seconds since 1970.
    expires: i64,
    conditions: Vec<FieldCondition>,
    lengths: RangeInclusive<u64>,
}

#[derive(Debug)]
struct FieldCondition {
    /// In lower case.
    field: String,
    text: String,
    is_prefix: bool,
}

impl FormPolicy {
    /// Parses the field `policy`: JSON in base64.
    pub(super) fn parse(encoded: &str) -> Result<Self, S3Error> {
        let digits: Vec<u8> = encoded.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let json = BASE64_STANDARD.decode(digits).map_err(|_| invalid("it is not in base64"))?;
        let document: FormPolicyDocument = serde_json::from_slice(&strict_json(&json)).map_err(invalid)?;
        let expires = parse_iso_time(&document.expiration).filter(|_| !document.expiration.contains(' '));
        let expires =
            expires.ok_or_else(|| invalid("its expiration must have the form 2030-01-31T23:59:59Z"))?;
        let mut policy = Self { expires: expires.timestamp(), conditions: Vec::new(), lengths: 0..=u64::MAX };
        for condition in &document.conditions {
            policy
                .add(condition)
                .ok_or_else(|| invalid(format!("the condition {condition} has no known form")))?;
        }
        Ok(policy)
    }

    fn add(&mut self, condition: &Value) -> Option<()> {
        let mut add = |field: &str, text: &Value, is_prefix| {
            // Some libraries write a status as a number.
            let text = text.as_str().map(str::to_owned).or_else(|| Some(text.as_u64()?.to_string()))?;
            self.conditions.push(FieldCondition { field: field.to_ascii_lowercase(), text, is_prefix });
            Some(())
        };
        if let Some(fields) = condition.as_object().filter(|fields| !fields.is_empty()) {
            return fields.iter().try_for_each(|(field, text)| add(field, text, false));
        }
        let [operator, first, second] = &condition.as_array()?[..] else { return None };
        let number = |bound: &Value| bound.as_u64().or_else(|| bound.as_str()?.parse().ok());
        match &*operator.as_str()?.to_ascii_lowercase() {
            "eq" => add(first.as_str()?.strip_prefix('$')?, second, false),
            "starts-with" => add(first.as_str()?.strip_prefix('$')?, second, true),
            "content-length-range" => {
                self.lengths =
                    number(first)?.max(*self.lengths.start())..=number(second)?.min(*self.lengths.end());
                Some(())
            }
            _ => None,
        }
    }

    /// Checks the fields, among them `bucket`. Returns the lengths that the file may have.
    pub(super) fn check(
        &self,
        fields: &BTreeMap<String, String>,
        now_seconds: u64,
    ) -> Result<RangeInclusive<u64>, S3Error> {
        let denied =
            |why: String| S3Code::AccessDenied.because(format!("Invalid according to Policy: {why}"));
        if self.expires <= now_seconds.cast_signed() {
            return Err(denied("Policy expired. Sign a new form".into()));
        }
        for FieldCondition { field, text, is_prefix } in &self.conditions {
            let value = fields.get(field).map_or("", |value| value);
            let holds = match is_prefix {
                // Browsers take the last type of a list.
                true if field == "content-type" => {
                    value.split(',').all(|kind| kind.trim_start().starts_with(text))
                }
                true => value.starts_with(text),
                false => value == text,
            };
            if !holds {
                let verb = if *is_prefix { "begin with" } else { "be" };
                return Err(denied(format!(
                    "the field {} must {verb} {:?}",
                    shortened(field),
                    shortened(text)
                )));
            }
        }
        let is_allowed = |name: &str| {
            UNCOVERED.contains(&name)
                || name.starts_with("x-ignore-")
                || self.conditions.iter().any(|condition| condition.field == name)
        };
        match fields.keys().find(|name| !is_allowed(name)) {
            Some(name) => Err(denied(format!("it has no condition for the field {}", shortened(name)))),
            None => Ok(self.lengths.clone()),
        }
    }
}

/// Rewrites what AWS allows beyond JSON: the escapes `\$` and `\v`, and a comma at the end of a list or an object.
fn strict_json(policy: &[u8]) -> Vec<u8> {
    let mut json = Vec::with_capacity(policy.len());
    let mut bytes = policy.iter();
    let mut is_in_text = false;
    while let Some(&byte) = bytes.next() {
        match byte {
            b'\\' if is_in_text => match bytes.next() {
                Some(b'$') => json.push(b'$'),
                Some(b'v') => json.extend(br"\u000b"),
                other => json.extend([byte].iter().chain(other)),
            },
            b',' if !is_in_text && matches!(bytes.as_slice().trim_ascii_start(), [b']' | b'}', ..]) => {}
            _ => {
                is_in_text ^= byte == b'"';
                json.push(byte);
            }
        }
    }
    json
}

fn invalid(why: impl std::fmt::Display) -> S3Error {
    S3Code::InvalidPolicyDocument.because(format!("the policy of the form is not valid: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(
        conditions: &str,
        fields: &[(&str, &str)],
        now: u64,
    ) -> Result<RangeInclusive<u64>, &'static str> {
        let json = format!(r#"{{"expiration": "1970-01-01T00:01:00.000Z", "conditions": [{conditions}]}}"#);
        let fields = fields.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        FormPolicy::parse(&BASE64_STANDARD.encode(json))
            .and_then(|it| it.check(&fields, now))
            .map_err(|it| it.code())
    }

    /// Catches: a visitor who chooses another key, type or header than the application has signed.
    #[test]
    fn form_may_have_only_what_its_policy_names() {
        let conditions = r#"{"Key": "up/1"}, ["starts-with", "$Content-Type", "image/"],
            ["content-length-range", 1, 9], ["content-length-range", "2", "20"]"#;
        let valid = [("key", "up/1"), ("content-type", "image/png"), ("policy", ""), ("x-ignore-a", "")];
        assert_eq!(check(conditions, &valid, 59), Ok(2..=9));
        assert_eq!(check(conditions, &valid, 60), Err("AccessDenied"));
        for field in [
            ("key", "up/12"),
            ("content-type", "image/png, text/html"),
            ("x-amz-meta-a", ""),
            ("bucket", "b"),
        ] {
            assert_eq!(
                check(conditions, &[&valid[..], &[field]].concat(), 0),
                Err("AccessDenied"),
                "{field:?}"
            );
        }
        assert_eq!(check(conditions, &valid[..1], 0), Err("AccessDenied"));
    }

    /// Catches: a policy from the reference of AWS that is refused; a text that loses a comma or a backslash.
    #[test]
    fn policy_may_have_the_escapes_and_commas_of_aws() {
        let conditions = r#"{"key": "\$1\\$\v\",]", }, ["eq", "$acl", "private",], "#;
        assert!(check(conditions, &[("key", "$1\\$\u{b}\",]"), ("acl", "private")], 0).is_ok());
        assert_eq!(check(r#"{"key": "\q"}"#, &[], 0), Err("InvalidPolicyDocument"));
    }

    #[test]
    fn condition_that_is_not_understood_is_refused() {
        for condition in
            ["{}", r#"["in", "$key", "a"]"#, r#"["eq", "key", "a"]"#, r#"["content-length-range", -1, 0]"#]
        {
            assert_eq!(check(condition, &[], 0), Err("InvalidPolicyDocument"), "{condition}");
        }
    }
}
