//! The notification configuration of a bucket, and its XML. The rules of each webhook are stored in its feed.

use std::collections::{BTreeMap, BTreeSet};

use kv_api::feeds::{NotificationRule, WebhookRules};
use kv_client::{FeedCalls, UserRole};

use super::event::is_sent;
use crate::reply::shortened;
use crate::s3::call::S3Call;
use crate::s3::error::{S3Code, S3Error};
use crate::s3::xml_reader::{XmlRecord, malformed, read_setting};
use crate::s3::xml_writer::XmlWriter;

const ROOT: &str = "NotificationConfiguration";

/// Returns the elements of a rule, and of its ARN.
fn element_names(is_topic: bool) -> (&'static str, &'static str) {
    if is_topic { ("TopicConfiguration", "Topic") } else { ("QueueConfiguration", "Queue") }
}

/// Returns the rules of the request's bucket. As in a list of feeds, a user who may not read the whole bucket sees none.
pub(in crate::s3) async fn stored(call: &S3Call) -> Result<Vec<WebhookRules>, S3Error> {
    if !call.may(UserRole::Read, &call.request.key()) {
        return Ok(Vec::new());
    }
    Ok(FeedCalls::new(&call.client).notifications(&call.request.bucket).await?)
}

/// Replaces the rules of the request's bucket.
pub(in crate::s3) async fn store(call: &S3Call, webhooks: Vec<WebhookRules>) -> Result<(), S3Error> {
    Ok(FeedCalls::new(&call.client).set_notifications(&call.request.bucket, webhooks).await?)
}

pub(in crate::s3) fn document(webhooks: &[WebhookRules]) -> XmlWriter {
    let mut xml = XmlWriter::new(ROOT);
    for rule in webhooks.iter().flat_map(|webhook| &webhook.rules) {
        let (element, target) = element_names(rule.is_topic);
        xml.element(element, |xml| {
            xml.optional("Id", Some(&rule.id).filter(|id| !id.is_empty())).field(target, &rule.arn);
            for event in &rule.events {
                xml.field("Event", event);
            }
            if !rule.prefix.is_empty() || !rule.suffix.is_empty() {
                xml.element("Filter", |xml| _ = xml.element("S3Key", |xml| write_filter(xml, rule)));
            }
        });
    }
    xml
}

fn write_filter(xml: &mut XmlWriter, rule: &NotificationRule) {
    for (name, text) in [("prefix", &rule.prefix), ("suffix", &rule.suffix)] {
        if !text.is_empty() {
            xml.element("FilterRule", |xml| _ = xml.field("Name", name).field("Value", text));
        }
    }
}

/// `known`: the names of the webhooks in the settings of this node. The service checks the limits.
pub(in crate::s3) fn parse(document: &[u8], known: &[&str]) -> Result<Vec<WebhookRules>, S3Error> {
    let mut by_webhook = BTreeMap::<String, Vec<_>>::new();
    let mut ids = BTreeSet::new();
    read_setting(document, ROOT, |record| {
        let rule = parse_rule(record)?;
        let webhook = webhook_of(&rule.arn).filter(|name| known.contains(name)).ok_or_else(|| {
            S3Code::InvalidArgument.because(format!(
                "{:?} names no webhook of this node: use arn:minio:sqs::NAME:webhook, with a name from the setting s3.webhooks",
                shortened(&rule.arn)
            ))
        })?;
        let rules = by_webhook.entry(webhook.into()).or_default();
        // `mc event add --ignore-existing` sends an existing rule again, and `mc event rm` removes only one copy.
        if rules.contains(&rule) {
            return Ok(());
        }
        if !rule.id.is_empty() && !ids.insert(rule.id.clone()) {
            let why = format!("two rules have the Id {:?}: give each its own, or none", shortened(&rule.id));
            return Err(S3Code::InvalidArgument.because(why));
        }
        rules.push(rule);
        Ok(())
    })?;
    Ok(by_webhook.into_iter().map(|(webhook, rules)| WebhookRules { webhook, rules }).collect())
}

/// Returns the name in `arn:minio:sqs::NAME:webhook`, or in `arn:aws:sqs:REGION:ACCOUNT:NAME`.
fn webhook_of(arn: &str) -> Option<&str> {
    match arn.splitn(7, ':').collect::<Vec<_>>()[..] {
        ["arn", _, _, _, name, "webhook"] | ["arn", _, _, _, _, name] => Some(name),
        _ => None,
    }
}

fn parse_rule(record: XmlRecord) -> Result<NotificationRule, S3Error> {
    let is_topic = record.name == element_names(true).0;
    let (element, target) = element_names(is_topic);
    let mut record = record.into_group(element)?;
    let id = record.take("Id").unwrap_or_default();
    let arn = record.take(target).ok_or_else(|| malformed(format!("{element} needs a {target}")))?;
    let events: Vec<String> = record.take_all("Event").iter().map(|name| name.trim().into()).collect();
    let (prefix, suffix) = record.take_group("Filter")?.map(parse_filter).transpose()?.unwrap_or_default();
    record.check_is_used()?;
    if events.is_empty() {
        return Err(malformed(format!("{element} needs an Event")));
    }
    if let Some(name) = events.iter().find(|name| !is_sent(name)) {
        return Err(unsupported_event(name));
    }
    Ok(NotificationRule { id, arn: arn.trim().into(), is_topic, events, prefix, suffix })
}

/// Returns the prefix and the suffix.
fn parse_filter(mut filter: XmlRecord) -> Result<(String, String), S3Error> {
    let mut of_key = filter.take_group("S3Key")?.unwrap_or_default();
    let mut prefix = None;
    let mut suffix = None;
    while let Some(mut rule) = of_key.take_group("FilterRule")? {
        let invalid = || {
            S3Code::InvalidArgument.because("a Filter may have one prefix and one suffix, each with a Value")
        };
        let slot = match &*rule.take("Name").unwrap_or_default().trim().to_ascii_lowercase() {
            "prefix" if prefix.is_none() => &mut prefix,
            "suffix" if suffix.is_none() => &mut suffix,
            _ => return Err(invalid()),
        };
        // MinIO takes it for a wildcard. As a plain character, it would silently match nothing.
        if slot.insert(rule.take("Value").ok_or_else(invalid)?).contains('*') {
            return Err(S3Error::unsupported("wildcards in a Filter", "use a plain prefix and suffix"));
        }
        rule.check_is_used()?;
    }
    of_key.check_is_used()?;
    filter.check_is_used()?;
    Ok((prefix.unwrap_or_default(), suffix.unwrap_or_default()))
}

pub(super) fn unsupported_event(name: &str) -> S3Error {
    let advice = "use s3:ObjectCreated:* and s3:ObjectRemoved:*; with mc, add `--event put,delete`";
    S3Error::unsupported(format!("the event {:?}", shortened(name)), advice)
}
