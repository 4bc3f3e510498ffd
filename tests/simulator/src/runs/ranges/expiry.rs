//! A steady stream of keys that expire, so that some do at each step of a move. None may go early, and none may return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::TryStreamExt as _;
use kv_client::{Bytes, Cause, Client, Scan};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const TTL: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(110);

/// Writes and lists such keys in a unit until `end` is cancelled.
pub async fn follow_expiries(client: Client, unit: &str, end: CancellationToken) {
    // Keys that the last list had, each with its earliest end.
    let (prefix, mut living) = (format!("{unit}brief"), BTreeMap::new());
    for number in (0..).take_while(|_| !end.is_cancelled()) {
        let key = Bytes::from(format!("{prefix}{number}"));
        living.insert(key.clone(), Instant::now() + TTL);
        if let Err(error) = client.put_with_ttl(&key, "", TTL).await {
            assert_eq!(error.cause(), Some(Cause::DiskFull), "a put waits through all other faults: {error}");
            living.remove(&key);
        }
        let listing = client.scan(Scan::prefix(&prefix).keys_only()).map_ok(|item| item.key);
        let listed: BTreeSet<Bytes> = listing.try_collect().await.expect("a scan waits through all faults");
        assert_eq!(listed.iter().find(|key| !living.contains_key(*key)), None, "an expired key is back");
        living.retain(|key, until| {
            let left = until.saturating_duration_since(Instant::now());
            assert!(listed.contains(key) || left.is_zero(), "{key:?} has expired {left:?} early");
            listed.contains(key)
        });
        sleep(PAUSE).await;
    }
}
