//! Writes to the bucket, and their comparison with the changes that arrive.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::watch::PutOrigin;
use kv_client::{Batch, ChangeKind, Client, Error, Expect, Revision};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::FOLDERS;
use crate::rng::Rng;

/// Name of the last change in each folder.
pub const LAST: &str = "last";
const KEYS_PER_FOLDER: u64 = 5;

/// A change, as a consumer or the receiver has got it.
#[derive(Debug)]
pub struct ArrivedChange {
    pub key: Bytes,
    pub revision: Revision,
    pub kind: ChangeKind,
    pub origin: Option<PutOrigin>,
}

type ChangeTable = BTreeMap<(Bytes, Revision), (ChangeKind, Option<PutOrigin>)>;

/// All changes of the bucket. Clones share them.
#[derive(Clone)]
pub struct AcknowledgedWrites {
    /// Two groups may use the same revision for different keys.
    changes: Arc<Mutex<ChangeTable>>,
    delete_kind: ChangeKind,
}

impl AcknowledgedWrites {
    pub fn new(has_versions: bool) -> Self {
        let delete_kind = if has_versions { ChangeKind::DeleteMarker } else { ChangeKind::Delete };
        Self { changes: Arc::default(), delete_kind }
    }

    /// Writes batches until `end` is cancelled. Some have a key twice, and some are refused. The client must be so patient that
    /// it learns each outcome.
    pub async fn write(self, client: Client, rng: Rng, end: CancellationToken) {
        while !end.is_cancelled() {
            let folder = rng.pick(&FOLDERS).expect("a folder");
            let mut batch = Batch::new();
            let mut changes = Vec::new();
            for _ in 0..rng.range(1..4) {
                let key = Bytes::from(format!("{folder}{}", rng.range(0..KEYS_PER_FOLDER)));
                let kind = if rng.one_in(4) { self.delete_kind } else { ChangeKind::Put };
                batch = if kind == ChangeKind::Put {
                    batch.put(&key, vec![7; rng.range(0..2_000) as usize])
                } else {
                    batch.delete(&key)
                };
                changes.push((key, kind));
            }
            let ends_with_put = matches!(changes.last(), Some((_, ChangeKind::Put)));
            let origin = PutOrigin::from_number(rng.range(0..6) as u8).filter(|_| ends_with_put);
            batch = origin.into_iter().fold(batch, Batch::made_by);
            if rng.one_in(8) {
                batch = batch.check(format!("{folder}none"), Expect::Revision(1));
            }
            match client.commit(batch).await {
                Err(Error::Refused { .. }) => {}
                result => {
                    let revisions = result.expect("a write waits through all faults")..;
                    let changes = revisions.zip(changes).map(|(revision, (key, kind))| {
                        ((key, revision), (kind, origin.filter(|_| kind == ChangeKind::Put)))
                    });
                    self.changes.lock().extend(changes);
                }
            }
            sleep(rng.millis(0..600)).await;
        }
    }

    /// Writes the last change of each folder.
    pub async fn finish(&self, client: &Client) {
        for folder in FOLDERS {
            let key = Bytes::from(format!("{folder}{LAST}"));
            let revision = client.put(&key, "").await.expect("a put");
            self.changes.lock().insert((key, revision), (ChangeKind::Put, None));
        }
    }

    pub fn count(&self) -> usize {
        self.changes.lock().len()
    }

    /// Returns the key and the revision of a change that has not arrived.
    pub fn first_missing(&self, arrivals: &[ArrivedChange]) -> Option<(Bytes, Revision)> {
        let mut missing = self.changes.lock().clone();
        for arrival in arrivals {
            missing.remove(&(arrival.key.clone(), arrival.revision));
        }
        missing.into_keys().next()
    }

    /// Checks that exactly these changes have arrived, and the first arrivals of each key in order. Returns the number of
    /// repetitions.
    pub fn check(&self, who: &str, arrivals: &[ArrivedChange]) -> usize {
        assert_eq!(self.first_missing(arrivals), None, "{who} lacks a change");
        let changes = self.changes.lock();
        let mut awaited = changes.clone();
        for arrival in arrivals {
            let change = (arrival.key.clone(), arrival.revision);
            assert_eq!(
                changes.get(&change),
                Some(&(arrival.kind, arrival.origin)),
                "{who} has got {arrival:?}"
            );
            awaited.remove(&change);
            let earlier = awaited.range((arrival.key.clone(), 0)..change).next();
            assert_eq!(earlier, None, "{who} has got {arrival:?} before an earlier change");
        }
        arrivals.len() - changes.len()
    }
}
