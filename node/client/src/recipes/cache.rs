//! A cache of all keys with a prefix, which a mirror keeps up to date.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::{ranges::KeySpan, watch::WATCHED_VALUE_BYTES_MAX};
use tokio::{sync::watch, task::JoinSet};

use crate::{
    Client, Error, IntoBytes, Mirrored, Revision, Scan,
    object::{Header, object_of_part},
};

/// The keys with a prefix, in the memory of this program, with their values of up to 1 MiB. Reads see the state at one
/// revision, usually some milliseconds old. During an outage, they see the last known state. Clones share the cache.
#[derive(Clone, Debug)]
pub struct PrefixCache {
    client: Client,
    prefix: Bytes,
    state: watch::Receiver<Result<CachedKeys, Error>>,
    _following: Arc<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct CachedKeys {
    /// `None`: the value is too long for the cache.
    values: BTreeMap<Bytes, Option<Bytes>>,
    /// `None` until all keys are read.
    revision: Option<Revision>,
}

impl PrefixCache {
    /// Reads all keys with the prefix, and follows them from then on. Waits until the cluster answers.
    ///
    /// # Errors
    /// Those that end a [`mirror`](Client::mirror).
    pub async fn open<F>(client: &Client, prefix: impl IntoBytes<F>) -> Result<Self, Error> {
        let (prefix, (sender, state)) = (prefix.into_bytes(), watch::channel(Ok(CachedKeys::default())));
        let mut following = JoinSet::new();
        following.spawn(follow(client.clone(), prefix.clone(), sender));
        let cache = Self { client: client.clone(), prefix, state, _following: Arc::new(following) };
        cache.reach(0).await.map(|()| cache)
    }

    /// Returns the value of a key. Asks the cluster only for a long value, or for a key with another prefix.
    ///
    /// # Errors
    /// The error that has ended the mirror. Otherwise see [`Client::get`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let key = key.as_ref();
        let cached = self.state.borrow().as_ref().map_err(Clone::clone)?.values.get(key).cloned();
        match cached {
            Some(Some(value)) => Ok(Some(value)),
            // A mirror omits all keys that have the form of a part.
            None if key.starts_with(&self.prefix) && object_of_part(key).is_none() => Ok(None),
            _ => Ok(self.client.get(Bytes::copy_from_slice(key)).await?.map(|value| value.bytes)),
        }
    }

    /// Waits until the cache has the write with this revision. For a write of other keys, this can take up to 50 s.
    ///
    /// # Errors
    /// The error that has ended the mirror. [`Error::Invalid`] if the prefix has several [units](crate#ranges).
    pub async fn wait_for(&self, revision: Revision) -> Result<(), Error> {
        self.client.router.check_one_unit(&KeySpan::prefix(&self.prefix))?;
        self.reach(revision).await
    }

    async fn reach(&self, revision: Revision) -> Result<(), Error> {
        let mut state = self.state.clone();
        let has_it = |state: &Result<CachedKeys, Error>| {
            !state.as_ref().is_ok_and(|keys| keys.revision < Some(revision))
        };
        let reached = state
            .wait_for(has_it)
            .await
            .map_err(|_| Error::Failed("the runtime of the cache has ended".into()))?;
        reached.as_ref().map(drop).map_err(Clone::clone)
    }
}

async fn follow(client: Client, prefix: Bytes, state: watch::Sender<Result<CachedKeys, Error>>) {
    let mut events = client.mirror(Scan::prefix(prefix).value_bytes_max(WATCHED_VALUE_BYTES_MAX.into()));
    // Changes since the last exact state. `None`: the key is gone.
    let mut changed = BTreeMap::new();
    loop {
        match events.try_next().await {
            Ok(Some(Mirrored::Put(change))) => {
                // The header of an object is not its content.
                let value = change.put.and_then(|put| put.value).filter(|value| Header::of(value).is_none());
                changed.insert(
                    Bytes::copy_from_slice(&change.key),
                    Some(value.as_deref().map(Bytes::copy_from_slice)),
                );
            }
            Ok(Some(Mirrored::Gone(key))) => drop(changed.insert(key, None)),
            Ok(Some(Mirrored::Current(position))) => state.send_modify(|state| {
                let Ok(keys) = state else { return };
                keys.revision = Some(position.revision);
                for (key, value) in std::mem::take(&mut changed) {
                    match value {
                        Some(value) => keys.values.insert(key, value),
                        None => keys.values.remove(&key),
                    };
                }
            }),
            Ok(None) => return,
            Err(error) => return drop(state.send_replace(Err(error))),
        }
    }
}
