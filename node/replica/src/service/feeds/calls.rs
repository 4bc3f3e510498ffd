//! Lists, adds, removes and advances feeds. A feed exists only for callers who may read its whole prefix.

use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::prefix_of;
use kv_api::feeds::{
    AdvanceReply, ConsumerId, FeedProgress, FeedQuery, FeedRecord, FeedState, IDLE_WRITE_INTERVAL,
    ListedFeed, TEXT_BYTES_MAX, check_name,
};
use kv_api::kv::Revision;
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_api::transport::run_to_end;
use kv_api::users::UserRole;
use kv_lsm::key::RESERVED_PREFIX;
use tokio::time::Instant;

use super::table::StoredFeed;
use super::{FeedWrite, check_position, now, reports};
use crate::service::access::list_users;
use crate::service::call::ClientCall;

/// Upper bound of the bytes that a listed feed has beyond its record: name, numbers and a derived failure.
const LISTED_BYTES_EXTRA: usize = 1_024;
/// Time for which [`FeedQuery::Renewing`] has its effect.
const RENEWAL_TIME: Duration = Duration::from_secs(30);

pub(in crate::service) async fn list(
    call: &ClientCall,
    query: FeedQuery,
) -> Result<Vec<ListedFeed>, KvError> {
    call.feeds.lead(call).await?;
    if query == FeedQuery::Renewing && call.is_admin() {
        *call.feeds.renewal_end.lock() = Some(Instant::now() + RENEWAL_TIME);
    }
    let mut table = match &query {
        FeedQuery::All | FeedQuery::Renewing => call.feeds.all(),
        FeedQuery::Named(name) => call.feeds.get(name).map(|feed| (name.clone(), feed)).into_iter().collect(),
        FeedQuery::OfBucket(bucket) => super::webhooks::of_bucket(call, &prefix_of(bucket)),
    };
    table.retain(|_, feed| call.covers(&feed.record.prefix));
    let bytes: usize = table.values().map(|feed| feed.bytes + LISTED_BYTES_EXTRA).sum();
    call.memory.reserve(bytes as u64 + FRAME_BYTES_EXTRA).await;
    let mut listed = Vec::new();
    for (name, feed) in table {
        let state = reports::state_of(call, &feed).await?;
        let FeedRecord { prefix, user, position, rules, .. } = feed.record.clone();
        let behind = feed.behind(now(call));
        listed.push(ListedFeed {
            name,
            prefix,
            user,
            position,
            revision: feed.revision,
            behind,
            state,
            rules,
        });
    }
    Ok(listed)
}

pub(in crate::service) async fn add(
    call: ClientCall,
    name: String,
    prefix: Bytes,
    user: Option<String>,
    position: String,
) -> Result<(), KvError> {
    check_name(&name)?;
    check_position(&position)?;
    if prefix.len() > TEXT_BYTES_MAX {
        return Err(KvError::invalid(format!("the prefix of a feed has at most {TEXT_BYTES_MAX} bytes")));
    }
    if prefix.starts_with(RESERVED_PREFIX) {
        return Err(KvError::Invalid(
            "a feed gets no changes of reserved keys: choose another prefix".into(),
        ));
    }
    run_to_end(async move {
        let _locked = call.feeds.lead_alone(&call).await?;
        if let Some(name) = &user
            && !list_users(&call)
                .await?
                .iter()
                .any(|listed| listed.user.name == *name && listed.user.covers(&prefix))
        {
            return Err(KvError::Invalid(
                "no user with this name may read the whole prefix of the feed: see `kvadmin user list`"
                    .into(),
            ));
        }
        let record = FeedRecord { prefix, user, position, complete_at: now(&call), ..FeedRecord::default() };
        match call.feeds.get(&name) {
            None => {
                call.feeds
                    .write(&call, vec![FeedWrite { name, before: None, after: Some(record) }], false)
                    .await
            }
            // An earlier attempt of this call has added the feed, and its answer was lost.
            Some(feed) if feed.record == FeedRecord { complete_at: feed.record.complete_at, ..record } => {
                Ok(())
            }
            Some(_) => Err(KvError::invalid(format!(
                "there is already a feed {name}: remove it, or choose another name"
            ))),
        }
    })
    .await
}

pub(in crate::service) async fn remove(call: ClientCall, name: String) -> Result<bool, KvError> {
    run_to_end(async move {
        let _locked = call.feeds.lead_alone(&call).await?;
        let before = call.feeds.get(&name).filter(|feed| call.covers(&feed.record.prefix));
        if before.is_none() {
            return Ok(false);
        }
        call.feeds.write(&call, vec![FeedWrite { name, before, after: None }], false).await.map(|()| true)
    })
    .await
}

pub(in crate::service) async fn advance(
    call: ClientCall,
    name: String,
    revision: Revision,
    consumer: ConsumerId,
    progress: FeedProgress,
) -> Result<AdvanceReply, KvError> {
    check_position(&progress.position)?;
    run_to_end(async move {
        call.feeds.lead(&call).await?;
        let _locked = call.feeds.write_lock.read().await;
        let Some(feed) = call.feeds.get(&name).filter(|feed| call.covers(&feed.record.prefix)) else {
            return Ok(AdvanceReply::Refused(None));
        };
        let is_own = match call.named_user() {
            Some(user) => feed.record.user.as_ref() == Some(&user.name),
            // The consumers of an open store go on while it gets its users.
            None => {
                feed.record.user.is_none() && call.user().is_some_and(|user| user.has_role(UserRole::Write))
            }
        };
        if !call.is_admin() && !is_own {
            return Err(KvError::denied(format!(
                "only administrators and its own user may advance the feed {name}: see `kvadmin feed list`"
            )));
        }
        // The sender of a webhook has the token of a user, but no connection. That user could drop the events of its own writes.
        if !call.is_admin() && feed.record.rules.is_some() && call.has_connection() {
            return Err(KvError::denied(format!(
                "the feed {name} belongs to a webhook, so only an administrator may skip its events"
            )));
        }
        let is_known = feed.record.consumer == Some(consumer);
        if !is_known && revision != feed.revision {
            return Ok(AdvanceReply::Refused(Some(feed.revision)));
        }
        let is_new_position = progress.position != feed.record.position;
        let may_wait = progress.is_idle && *call.feeds.renewal_end.lock() < Some(Instant::now());
        let after = advanced(&feed, consumer, progress, now(&call));
        let is_due = after.complete_at.abs_diff(feed.record.complete_at) >= IDLE_WRITE_INTERVAL.as_secs();
        if is_known && (!is_new_position || may_wait) && after.state == feed.record.state && !is_due {
            feed.note_complete_at(after.complete_at);
            return Ok(AdvanceReply::Done(feed.revision));
        }
        // A consumer begins at the stored position. So this is `feed skip`, which drops changes.
        let line = (!is_known && is_new_position).then(|| {
            let request = format_args!("skip changes of the feed {name}, up to {}", after.position);
            call.auditor().begin(kv_api::audit::AuditTopic::Admin, &request)
        });
        let write = FeedWrite { name: name.clone(), before: Some(feed), after: Some(after) };
        let written = call.feeds.write(&call, vec![write], !call.has_connection()).await;
        if let Some(line) = line {
            line.end_with(written.as_ref().err());
        }
        written?;
        Ok(match call.feeds.get(&name) {
            Some(feed) if feed.record.consumer == Some(consumer) => AdvanceReply::Done(feed.revision),
            other => AdvanceReply::Refused(other.map(|feed| feed.revision)),
        })
    })
    .await
}

/// Returns the record after a report at the time `now`.
fn advanced(feed: &StoredFeed, consumer: ConsumerId, progress: FeedProgress, now: u64) -> FeedRecord {
    let FeedProgress { position, age, state, .. } = progress;
    // Otherwise each start of a consumer would end the alert.
    let keeps_gap = feed.has_gap() && position == feed.record.position;
    let state = if keeps_gap { FeedState::Gap } else { state.bounded() };
    // An earlier leader may have had a clock that was ahead.
    let complete_at = now.saturating_sub(age.as_secs()).max(feed.complete_at().min(now));
    FeedRecord { position, complete_at, state, consumer: Some(consumer), ..feed.record.clone() }
}
