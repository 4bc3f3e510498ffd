//! `stat`: all that is known about a key, except its value.

use kv_api::overview::short_size;
use kv_client::{KeyDetails, RuleExpiry};
use serde_json::{Value, json};

use super::node::failure_of_new_call;
use crate::args::Stat;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Base64;
use crate::{keys, views};

/// Runs the command.
///
/// # Errors
/// There is no such key, no node answers, or the user lacks the right.
pub async fn run(args: Stat, context: &mut Context) -> Result<Exit, Failure> {
    let details =
        KeyDetails::read(&context.client()?, args.key.0.clone().into()).await.map_err(failure_of_new_call)?;
    let details = details.ok_or_else(|| no_such_key(&args.key.0))?;
    if context.out.is_json() {
        context.out.json(&as_json(&details))?;
        return Ok(Exit::Ok);
    }
    for (name, text) in lines(&details) {
        context.out.line(&format!("{name:<10}{text}"))?;
    }
    Ok(Exit::Ok)
}

pub(super) fn no_such_key(key: &[u8]) -> Failure {
    Failure::new(Exit::NotFound, format!("no such key: {}", keys::format(key)))
}

fn as_json(details: &KeyDetails) -> Value {
    let KeyDetails { stored, attributes, group, rule_expiry } = details;
    json!({
        "key": Base64(&stored.key),
        "revision": stored.revision,
        "value_bytes": stored.value_bytes,
        "written_at": stored.written_at,
        "expires_at": stored.expires_at,
        "lifecycle": match rule_expiry {
            RuleExpiry::At(time, rule) => json!({ "expires_at": time, "rule": rule }),
            RuleExpiry::Never | RuleExpiry::Unknown => Value::Null,
        },
        "knows_lifecycle": *rule_expiry != RuleExpiry::Unknown,
        "content_type": attributes.content_type(),
        "etag": details.etag(),
        "headers": Value::from_iter(details.other_headers()),
        "metadata": Value::from_iter(attributes.all_metadata()),
        "tags": details.tags(),
        "group": group,
    })
}

fn lines(details: &KeyDetails) -> Vec<(&'static str, String)> {
    let KeyDetails { stored, attributes, group, rule_expiry } = details;
    let shown = |text: &str| keys::format(text.as_bytes());
    let field = |name: &str, text: &str| format!("{}: {}", shown(name), shown(text));
    let by_rule = match rule_expiry {
        RuleExpiry::At(time, rule) => Some(format!("{}, by the rule {}", views::seconds(*time), shown(rule))),
        RuleExpiry::Unknown => {
            Some("not known by the rules of its bucket, which this command cannot read".into())
        }
        RuleExpiry::Never => stored.expires_at.is_none().then(|| "never".into()),
    };
    let mut lines = vec![
        ("key", keys::format(&stored.key)),
        (
            "size",
            format!("{} ({})", short_size(stored.value_bytes), views::count(stored.value_bytes, "byte")),
        ),
        ("type", attributes.content_type().map_or("not stored".into(), shown)),
        ("etag", details.etag()),
        ("revision", stored.revision.to_string()),
        ("written", stored.written_at.map_or("not recorded".into(), views::seconds)),
    ];
    lines.extend(
        stored.expires_at.map(views::seconds).into_iter().chain(by_rule).map(|text| ("expires", text)),
    );
    lines.push(("group", group.to_string()));
    lines.extend(details.other_headers().map(|(name, text)| ("header", field(name, text))));
    lines.extend(attributes.all_metadata().map(|(name, text)| ("metadata", field(name, text))));
    lines.extend(details.tags().iter().map(|(name, text)| ("tag", field(name, text))));
    lines
}
