//! Keys that are written once, before the store has ranges. Each keeps its value, revision, attributes and write time.
//!
//! Even a stale read must find them: it must see neither half a copy, nor half a deletion.

use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use kv_client::{Attributes, Batch, Client, Error, KeyInfo, Scan, Ttl};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::UNITS;
use super::owners::OwnerWatch;
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::runs::once;

const READER: Host = 22;
const VALUE: &[u8] = &[7; 5_000];
/// Deadline of a read under faults.
const READ_MAX: Duration = Duration::from_millis(300);
/// Number of ways in which [`exists`] reads.
const KINDS: u64 = 4;

/// The constants, and their reader.
#[derive(Clone)]
pub struct Constants {
    client: Client,
    rng: Rng,
    written: Vec<KeyInfo>,
}

impl Constants {
    /// Gives each unit a joined value with attributes.
    pub async fn write(seed: u64, net: &Net) -> Result<Self, Error> {
        let (client, mut written) = (once::client(seed, net, READER), Vec::new());
        for unit in UNITS {
            let (key, attributes) =
                (format!("{unit}constant"), Attributes::new().with_metadata("unit", unit));
            let upload = client.upload(&key, stream::iter([Ok::<_, &str>(VALUE.into())])).await?;
            client.commit(Batch::new().put_upload(upload, Ttl::Never).attributes(&attributes)).await?;
            let info = client.info(key).await?.expect("the constant");
            assert!(info.attributes == attributes && info.written_at.is_some(), "{info:?}");
            written.push(info);
        }
        Ok(Self { client, rng: Rng::new(seed, "constants"), written })
    }

    /// Reads one constant after the other until `end` is cancelled.
    pub async fn read(self, owners: OwnerWatch, end: CancellationToken) {
        let client = self.client.with_deadline(READ_MAX);
        for constant in self.written.iter().cycle().take_while(|_| !end.is_cancelled()) {
            let (is_stale, began) = (self.rng.one_in(2), Instant::now());
            let reader = if is_stale { client.stale() } else { client.reading_nearby() };
            match exists(&reader, constant, self.rng.range(0..KINDS)).await {
                Ok(found) => assert!(
                    found || is_stale && owners.had_blank_node(began),
                    "{:?} is missing; stale: {is_stale}",
                    constant.key
                ),
                Err(error) => assert!(!matches!(error, Error::Corrupt(_) | Error::Invalid(_)), "{error}"),
            }
            _ = timeout(self.rng.millis(100..400), owners.steps(1)).await;
            sleep(self.rng.millis(0..5)).await;
        }
    }

    /// Reads each constant in each way.
    pub async fn check(&self) {
        for constant in &self.written {
            for kind in 0..KINDS {
                assert_eq!(exists(&self.client, constant, kind).await, Ok(true), "{:?}", constant.key);
            }
        }
    }
}

/// Returns true if a read finds the key. Panics if it has changed.
async fn exists(client: &Client, constant: &KeyInfo, kind: u64) -> Result<bool, Error> {
    let KeyInfo { key, revision, .. } = constant;
    let is_same = match kind {
        0 => client.info(key).await?.map(|info| info == *constant),
        1 => client.get(key).await?.map(|found| found.revision == *revision && found.bytes == VALUE),
        2 => {
            let keys = client.admin().prefix_usage(key, 1).await?.total.keys;
            (keys > 0).then_some(keys == 1)
        }
        _ => client
            .scan(Scan::prefix(key).keys_only())
            .try_next()
            .await?
            .map(|item| item.revision == *revision),
    };
    assert_ne!(is_same, Some(false), "read {kind} finds another version than {constant:?}");
    Ok(is_same.is_some())
}
