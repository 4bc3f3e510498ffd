//! The state of feeds as operators see it. The store measures the lag, so a dead consumer shows, too.

use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::feeds::{BEHIND_AFTER, FeedRecord, FeedState};
use kv_api::names::{name_id, shell_word};
use tokio::time::timeout;

use super::table::{self, StoredFeed};
use super::{now, webhooks};
use crate::metrics::Metrics;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

/// Maximum time for which the notes wait for the disk.
const READ_TIME_MAX: Duration = Duration::from_secs(2);

/// Returns the stored state, unless the store knows more. A sender without a user cannot report its own failure.
pub(super) async fn state_of(call: &ClientCall, feed: &StoredFeed) -> Result<FeedState, KvError> {
    let FeedRecord { prefix, user, state, rules, .. } = &feed.record;
    if feed.has_gap() {
        Ok(FeedState::Gap)
    } else if rules.is_some()
        && let Err(why) = webhooks::token_of(call, user.as_deref(), prefix).await?
    {
        Ok(FeedState::Failing(why))
    } else {
        Ok(state.clone())
    }
}

/// Returns a note for each feed that has a gap or is behind, if the caller may read its prefix. A follower knows only the
/// stored lag, which is some minutes too high for an idle feed.
pub(in crate::service) async fn notices(call: &ClientCall) -> Vec<Problem> {
    // The other notes matter most while the disk fails or hangs.
    timeout(READ_TIME_MAX, read_notices(call)).await.ok().and_then(Result::ok).unwrap_or_default()
}

async fn read_notices(call: &ClientCall) -> Result<Vec<Problem>, KvError> {
    let mut notices = Vec::new();
    let is_leading = call.feeds.is_current(call);
    let table = if is_leading { call.feeds.all() } else { call.read_store(table::read_all).await? };
    for (name, feed) in table.iter().filter(|(_, feed)| call.covers(&feed.record.prefix)) {
        let behind = feed.behind(now(call));
        let (kind, what) = match state_of(call, feed).await? {
            FeedState::Gap => (
                "feed-gap",
                format!(
                    "has stopped, because its next changes are lost: run `kvadmin feed skip {word} --all`, and then let \
                     its consumer read all keys again",
                    word = shell_word(name)
                ),
            ),
            _ if behind <= BEHIND_AFTER => continue,
            FeedState::Running => (
                "feed-behind",
                format!("is {} min behind: check that its consumer runs", behind.as_secs() / 60),
            ),
            failing => ("feed-behind", format!("is {} min behind, and {failing}", behind.as_secs() / 60)),
        };
        let message = format!("the feed {name} {what} (id in metrics: {})", name_id(name));
        notices.push(Problem::new(None, kind, message));
    }
    Ok(notices)
}

/// Only the leader has samples.
pub(in crate::service) fn metrics(shared: &Shared, metrics: &mut Metrics<'_>) {
    let table = if shared.feeds.is_current(shared) { shared.feeds.all() } else { Default::default() };
    let now = now(shared);
    let lags =
        Vec::from_iter(table.iter().map(|(name, feed)| (metrics.label_of(name), feed.behind(now).as_secs())));
    let help = "Seconds since the consumer of a feed had last finished all changes.";
    metrics.by_label("kvnode_feed_lag_seconds", help, "gauge", "feed", &lags);
    let gaps =
        Vec::from_iter(table.iter().map(|(name, feed)| (metrics.label_of(name), u8::from(feed.has_gap()))));
    let help = "1 if a feed has stopped because its next changes are lost, else 0.";
    metrics.by_label("kvnode_feed_gap", help, "gauge", "feed", &gaps);
}
