//! The feeds of webhooks: stores their rules, and tells the gateway of the leader which ones it must serve.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::audit::AuditTopic;
use kv_api::buckets::prefix_of;
use kv_api::feeds::{
    EVENTS_MAX, FeedRecord, FeedState, NotificationRule, RULES_MAX, TEXT_BYTES_MAX, WebhookFeed,
    WebhookRules, check_name, webhook_feed_name,
};
use kv_api::transport::run_to_end;
use kv_api::users::UserRole;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::table::{FeedTable, has_records};
use super::{FeedWrite, check_position, now};
use crate::service::access::{known_s3_user, refuse_objects_only, store_access};
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

const LOG: &str = "kvnode::service::feeds";

/// Time between two looks at the leadership and the users.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// The feeds whose events this node must send.
#[derive(Debug, Default)]
pub(in crate::service) struct ServedWebhooks {
    feeds: watch::Sender<Vec<WebhookFeed>>,
    changed: Notify,
}

impl ServedWebhooks {
    pub(in crate::service) fn subscribe(&self) -> watch::Receiver<Vec<WebhookFeed>> {
        self.feeds.subscribe()
    }

    pub(super) fn note_change(&self) {
        self.changed.notify_one();
    }
}

/// Keeps the served feeds current, until aborted. This also makes a new leader read the records, for its metrics.
pub(in crate::service) async fn publish(shared: Arc<Shared>) {
    let call = ClientCall::without_request(shared);
    let webhooks = &call.feeds.webhooks;
    let mut published_at = None;
    let mut has_feeds = false;
    loop {
        let is_changed = timeout(ROUND_INTERVAL, webhooks.changed.notified()).await.is_ok();
        let term = call.raft.core().leading_term();
        let stamp = Some((term, call.raft.system_changes()));
        if !is_changed && published_at == stamp && (!has_feeds || call.feeds.is_current(&call)) {
            continue;
        }
        let found = if term.is_some() { served(&call).await } else { Ok(None) };
        published_at = stamp.filter(|_| found.is_ok());
        let found = found.inspect_err(|error| tracing::debug!(target: LOG, %error, "cannot read the feeds"));
        has_feeds = matches!(found, Ok(Some(_)));
        let found = found.ok().flatten().unwrap_or_default();
        webhooks.feeds.send_if_modified(|feeds| std::mem::replace(feeds, found) != *feeds);
    }
}

/// Leaves out the feeds with a gap. So a restored copy calls no receiver, even with the settings of its original.
/// `None`: this group has no records, as each but the first one.
async fn served(call: &ClientCall) -> Result<Option<Vec<WebhookFeed>>, KvError> {
    if !call.feeds.is_current(call) {
        // A write with an unknown outcome may still be in the log.
        call.raft.apply_log().await?;
        if !call.read_store(has_records).await? {
            return Ok(None);
        }
    }
    call.feeds.lead(call).await?;
    let mut served = Vec::new();
    for (name, feed) in call.feeds.all() {
        let FeedRecord { prefix, user, rules, .. } = &feed.record;
        if let Some(rules) = rules.clone().filter(|_| !feed.has_gap())
            && let Ok(token) = token_of(call, user.as_deref(), prefix).await?
        {
            let bucket = String::from_utf8_lossy(prefix.strip_suffix(b"/").unwrap_or(prefix)).into();
            served.push(WebhookFeed { name, bucket, rules, token, edition: feed.edition });
        }
    }
    Ok(Some(served))
}

/// Returns the token with which the sender reads a bucket for this user, or the reason why it cannot.
pub(super) async fn token_of(
    call: &ClientCall,
    user: Option<&str>,
    prefix: &[u8],
) -> Result<Result<Option<String>, String>, KvError> {
    let access = store_access(call).await?;
    let why = match user {
        _ if access.is_on_hold => "the store is on hold after a repair".into(),
        None if access.anonymous >= Some(UserRole::Write) => return Ok(Ok(None)),
        // Their author was allowed to set them. Closing the store must not stop the events.
        None => return Ok(Ok(call.access.rules().secrets.all().first().map(|it| it.admin_token().reveal()))),
        Some(name) => match known_s3_user(call, name).await? {
            Some(found) if found.user.covers(prefix) => return Ok(Ok(Some(found.token.clone()))),
            Some(_) => format!("the user {name} may no longer read the bucket"),
            None => format!("the user {name} was removed, has expired, or is no S3 user"),
        },
    };
    Ok(Err(format!("{why}: set the notifications as an S3 user of the bucket")))
}

/// Returns the feeds of the webhooks of the bucket with this prefix.
pub(super) fn of_bucket(shared: &Shared, prefix: &[u8]) -> FeedTable {
    let mut table = shared.feeds.all();
    table.retain(|_, feed| feed.record.rules.is_some() && feed.record.prefix == prefix);
    table
}

/// Replaces the rules of a bucket. New feeds begin at `position`.
pub(in crate::service) async fn set(
    call: ClientCall,
    bucket: String,
    webhooks: Vec<WebhookRules>,
    position: String,
) -> Result<(), KvError> {
    kv_api::buckets::check_name(&bucket)?;
    check_rules(&webhooks)?;
    let prefix = prefix_of(&bucket);
    let names = Vec::from_iter(webhooks.iter().map(|rules| rules.webhook.as_str())).join(", ");
    run_to_end(async move {
        let _locked = call.feeds.lead_alone(&call).await?;
        let user = call.named_user().map(|user| user.name.clone());
        if !webhooks.is_empty() {
            check_position(&position)?;
            token_of(&call, user.as_deref(), &prefix).await?.map_err(KvError::invalid)?;
        }
        let mut old = of_bucket(&call, &prefix);
        let new = FeedRecord { prefix, position, complete_at: now(&call), ..FeedRecord::default() };
        let mut writes = Vec::new();
        for rules in webhooks {
            let name = webhook_feed_name(&bucket, &rules.webhook);
            let before = old.remove(&name);
            let kept = before.as_ref().map_or(&new, |before| &before.record);
            let mut after = FeedRecord { user: user.clone(), rules: Some(rules), ..kept.clone() };
            if before.as_ref().is_some_and(|before| before.has_gap()) {
                // Only a skip ends a gap. After this write, the revision of the record no longer shows that of a restore.
                after.state = FeedState::Gap;
            }
            if after != *kept {
                // The sender with the old rules runs a moment longer. It must not confirm a change that only the new ones match.
                after.consumer = None;
                writes.push(FeedWrite { name, before, after: Some(after) });
            }
        }
        writes.extend(old.into_iter().map(|(name, feed)| FeedWrite {
            name,
            before: Some(feed),
            after: None,
        }));
        if writes.is_empty() {
            return Ok(());
        }
        refuse_objects_only(&call, "change the notifications of a bucket").await?;
        let request = format!("notify the webhooks [{names}]");
        let line = call.auditor().begin(AuditTopic::Setting, &request).of_bucket(&bucket);
        let written = call.feeds.write(&call, writes, false).await;
        if matches!(written, Ok(()) | Err(KvError::Unknown(_))) {
            line.end_with(written.as_ref().err());
        } else {
            line.cancel();
        }
        written
    })
    .await
}

fn check_rules(webhooks: &[WebhookRules]) -> Result<(), KvError> {
    let mut names = BTreeSet::new();
    for WebhookRules { webhook, rules } in webhooks {
        check_name(webhook)?;
        if rules.is_empty() || !names.insert(webhook) {
            return Err(KvError::invalid(format!(
                "the webhook {webhook} must occur once, with at least one rule"
            )));
        }
    }
    let fits = |NotificationRule { id, arn, events, prefix, suffix, .. }: &NotificationRule| {
        events.len() <= EVENTS_MAX
            && events.iter().chain([id, arn, prefix, suffix]).all(|text| text.len() <= TEXT_BYTES_MAX)
    };
    let mut rules = webhooks.iter().flat_map(|webhook| &webhook.rules);
    if rules.clone().count() > RULES_MAX || !rules.all(fits) {
        return Err(KvError::invalid(format!(
            "a bucket may have {RULES_MAX} notification rules, each with {EVENTS_MAX} events and texts of \
             {TEXT_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}
