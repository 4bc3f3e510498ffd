//! `stat`: all that is known about a key, except its value.

use bytes::Bytes;
use kv_api::overview::short_size;
use kv_api::ranges::{FIRST_GROUP, KeySpan};
use kv_api::versions::{VersionChoice, VersionFacts};
use kv_client::{Attributes, Client, KeyDetails, RuleExpiry, VersionCalls};
use serde_json::{Value, json};

use crate::args::Stat;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Base64;
use crate::versions::{is_plain, no_such_version, version_json, version_lines};
use crate::{keys, views};

/// Runs the command.
///
/// # Errors
/// There is no such key, no node answers, or the user lacks the right.
pub async fn run(args: Stat, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let (details, facts) = match args.version {
        Some(id) => of_version(&client, args.key.0.into(), id).await?,
        None => of_current(&client, args.key.0.into()).await?,
    };
    if context.out.is_json() {
        context.out.json(&as_json(&details, facts.as_ref()))?;
        return Ok(Exit::Ok);
    }
    let mut lines = lines(&details);
    // The expiry of an old version depends on the newer ones.
    lines.retain(|(name, _)| args.version.is_none() || *name != "expires");
    for (name, text) in lines.into_iter().chain(facts.iter().flat_map(version_lines)) {
        context.out.line(&format!("{name:<10}{text}"))?;
    }
    Ok(Exit::Ok)
}

async fn of_current(client: &Client, key: Bytes) -> Result<(KeyDetails, Option<VersionFacts>), Failure> {
    let details = KeyDetails::read(client, key.clone()).await?;
    let latest = VersionCalls::new(client).info(key.clone(), VersionChoice::Latest).await?;
    let Some(details) = details else {
        let hint =
            if latest.is_some() { "; it is deleted, and `kvadmin history` lists its versions" } else { "" };
        return Err(no_such_key(&key).and(hint));
    };
    let same =
        latest.filter(|(facts, stored)| !is_plain(facts) && stored.revision == details.stored.revision);
    Ok((details, same.map(|(facts, _)| facts)))
}

async fn of_version(
    client: &Client,
    key: Bytes,
    id: u64,
) -> Result<(KeyDetails, Option<VersionFacts>), Failure> {
    let found = VersionCalls::new(client).info(key.clone(), VersionChoice::Id(id)).await?;
    let (facts, stored) = match found {
        Some((facts, stored)) if !facts.is_marker => (facts, stored),
        marker => return Err(no_such_version(&key, id, marker.is_some())),
    };
    let owner =
        client.store_map().await?.and_then(|map| map.shares_of(&KeySpan::of_key(&key)).into_keys().next());
    let details = KeyDetails {
        attributes: Attributes::decode(&stored.attributes).unwrap_or_default(),
        group: owner.unwrap_or(FIRST_GROUP),
        rule_expiry: RuleExpiry::Unknown,
        // An old version is never public.
        is_public: if facts.is_current() {
            KeyDetails::read(client, key).await?.and_then(|it| it.is_public)
        } else {
            Some(false)
        },
        stored,
    };
    Ok((details, Some(facts)))
}

pub(super) fn no_such_key(key: &[u8]) -> Failure {
    Failure::new(Exit::NotFound, format!("no such key: {}", keys::format(key)))
}

fn as_json(details: &KeyDetails, facts: Option<&VersionFacts>) -> Value {
    let KeyDetails { stored, attributes, group, rule_expiry, is_public } = details;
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
        "public": is_public,
        "group": group,
        "version": facts.map(version_json),
    })
}

fn lines(details: &KeyDetails) -> Vec<(&'static str, String)> {
    let KeyDetails { stored, attributes, group, rule_expiry, is_public } = details;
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
    lines.extend((*is_public == Some(true)).then(|| ("public", "everyone may read it".into())));
    lines.push(("group", group.to_string()));
    lines.extend(details.other_headers().map(|(name, text)| ("header", field(name, text))));
    lines.extend(attributes.all_metadata().map(|(name, text)| ("metadata", field(name, text))));
    lines.extend(details.tags().iter().map(|(name, text)| ("tag", field(name, text))));
    lines
}
