//! An election: a lock whose key tells the name of its holder.

use std::{future::ready, time::Duration};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};

use super::lock::{ID_BYTES, Lock};
use crate::{Client, Error, IntoBytes, Mirrored, Scan};

/// Maximum length of the name of a candidate.
const NAME_BYTES_MAX: usize = 4096;

/// Chooses one of several programs as their leader.
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    key: Bytes,
}

impl Election {
    /// Returns the election with this key.
    pub fn new<F>(client: &Client, key: impl IntoBytes<F>) -> Self {
        Self { client: client.clone(), key: key.into_bytes() }
    }

    /// Waits until this program leads. It leads while it holds the lock. `name`, of at most 4 KiB, is what others see, such as
    /// an address. `ttl` is the time for which a dead leader keeps its role.
    ///
    /// # Errors
    /// See [`Lock::acquire`].
    pub async fn campaign(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        if name.as_ref().len() > NAME_BYTES_MAX {
            return Err(Error::invalid(format!("the name of a candidate may have {NAME_BYTES_MAX} bytes")));
        }
        Lock::acquire_as(&self.client, &self.key, name.as_ref(), ttl).await
    }

    /// Returns the name of the leader, if there is one.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn leader(&self) -> Result<Option<Bytes>, Error> {
        Ok(self.client.get(&self.key).await?.map(|value| name_in(&value.bytes)))
    }

    /// Returns the name of the leader now, and after each change. The stream ends as a [`mirror`](Client::mirror) does.
    pub fn leaders(&self) -> impl Stream<Item = Result<Option<Bytes>, Error>> + Send + Unpin + use<> {
        let range =
            Scan::range::<&Bytes>(&self.key..=&self.key).value_bytes_max((ID_BYTES + NAME_BYTES_MAX) as u64);
        let (mut leader, mut reported) = (None, None);
        self.client.mirror(range).try_filter_map(move |event| {
            let is_current = matches!(event, Mirrored::Current(_));
            match event {
                Mirrored::Put(change) => leader = change.put.and_then(|put| put.value).as_ref().map(name_in),
                Mirrored::Gone(_) => leader = None,
                Mirrored::Current(_) => {}
            }
            let is_new = is_current && reported.replace(leader.clone()).as_ref() != Some(&leader);
            ready(Ok(is_new.then(|| leader.clone())))
        })
    }
}

fn name_in(value: &Bytes) -> Bytes {
    value.slice(ID_BYTES.min(value.len())..)
}
