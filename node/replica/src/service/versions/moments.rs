//! Decides whether a bucket still knows a past moment. Without its versions, a key would seem not to have existed then.

use std::time::{Duration, UNIX_EPOCH};

use kv_api::KvError;
use kv_api::buckets::{BucketSettings, DAY_SECONDS, prefix_of};
use kv_api::cause::texts;
use kv_api::ranges::KeySpan;

use crate::service::call::ClientCall;

/// Refuses a read of keys in one bucket at the end of the second `time`, unless the bucket has kept their versions since.
pub(super) async fn check_moment(call: &ClientCall, keys: &KeySpan, time: u64) -> Result<(), KvError> {
    let now = call.store.unix_ms() / 1000;
    if time >= now {
        return Ok(());
    }
    let table = call.buckets.current(call).await?;
    let gap = match table.of_key(&keys.from) {
        Some((bucket, settings)) => gap(bucket, settings, keys, time, now),
        None => Some(NO_VERSIONS.into()),
    };
    gap.map_or(Ok(()), |why| {
        Err(texts::bucket_state(&format!("{why}, so its state at that time is unknown")))
    })
}

const NO_VERSIONS: &str = "it keeps no versions";

/// Returns the reason why versions of that time may be missing.
fn gap(bucket: &str, settings: &BucketSettings, keys: &KeySpan, time: u64, now: u64) -> Option<String> {
    let Some(versioning) = settings.versioning else { return Some(NO_VERSIONS.into()) };
    if versioning.is_suspended {
        return Some("its versioning is suspended".into());
    }
    if time < versioning.since {
        let since = UNIX_EPOCH + Duration::from_secs(versioning.since.min(now));
        return Some(format!("it keeps versions only since {}", humantime::format_rfc3339_seconds(since)));
    }
    let covers = |prefix: &str| {
        keys.overlap(&KeySpan::prefix(&[&prefix_of(bucket), prefix.as_bytes()].concat())).is_some()
    };
    // A paused rule may have run before.
    let rules = settings.lifecycle.iter().filter(|rule| rule.is_enabled && covers(&rule.filter.prefix));
    let days = rules.filter_map(|rule| rule.noncurrent_days.filter(|days| *days > 0)).min()?;
    let unit = if days == 1 { "day" } else { "days" };
    (now - time > u64::from(days) * DAY_SECONDS)
        .then(|| format!("its lifecycle keeps old versions only for {days} {unit}"))
}
