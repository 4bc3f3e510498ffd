//! A lock: a key with a time to live, which its holder writes again and again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio::{
    sync::{Mutex, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use crate::{Batch, Client, Error, Expect, IntoBytes, Mirrored, Revision, Scan};

/// Length of the random start of the value, by which a holder recognises its own key.
pub(super) const ID_BYTES: usize = 17;

/// A lock that this program holds. A task keeps it alive. If it is dropped, it expires; [`release`](Lock::release) frees it
/// at once.
///
/// A holder that is paused or cut off loses the lock, and may notice that late. So write to kvnode with
/// [`commit`](Lock::commit), and give the [`token`](Lock::token) to other systems.
#[derive(Debug)]
pub struct Lock {
    holder: Arc<Holder>,
    token: Revision,
    /// Time until which the key certainly exists. The channel is closed when the lock is lost.
    held_until: watch::Receiver<Instant>,
    _renewing: JoinSet<()>,
}

#[derive(Debug)]
struct Holder {
    client: Client,
    key: Bytes,
    value: Bytes,
    ttl: Duration,
    /// Last known revision of the key. Locked during each write that depends on it.
    revision: Mutex<Revision>,
}

impl Lock {
    /// Waits until the lock `key` is free, and takes it. `ttl`, at least a second, is the time for which a dead holder keeps
    /// it. Waiting programs get it in any order.
    ///
    /// # Errors
    /// See [`Client::put`]. If the write may have happened, the lock is free again after `ttl`.
    pub async fn acquire<F>(client: &Client, key: impl IntoBytes<F>, ttl: Duration) -> Result<Self, Error> {
        Self::acquire_as(client, &key.into_bytes(), b"", ttl).await
    }

    /// Takes the lock if it is free now.
    ///
    /// # Errors
    /// See [`Lock::acquire`].
    pub async fn try_acquire<F>(
        client: &Client,
        key: impl IntoBytes<F>,
        ttl: Duration,
    ) -> Result<Option<Self>, Error> {
        Self::take(client, &key.into_bytes(), b"", ttl, Batch::new()).await
    }

    /// [`Lock::acquire`], with a name at the end of the value.
    pub(super) async fn acquire_as(
        client: &Client,
        key: &Bytes,
        name: &[u8],
        ttl: Duration,
    ) -> Result<Self, Error> {
        loop {
            if let Some(lock) = Self::take(client, key, name, ttl, Batch::new()).await? {
                return Ok(lock);
            }
            let (mut events, mut exists) =
                (client.linearizable().mirror(Scan::range::<&Bytes>(key..=key)), false);
            while let Some(event) = events.try_next().await? {
                match event {
                    Mirrored::Current(_) if !exists => break,
                    Mirrored::Current(_) => {}
                    event => exists = matches!(event, Mirrored::Put(_)),
                }
            }
        }
    }

    /// Takes the lock if it is free, and the `conditions` hold.
    pub(super) async fn take(
        client: &Client,
        key: &Bytes,
        name: &[u8],
        ttl: Duration,
        conditions: Batch,
    ) -> Result<Option<Self>, Error> {
        let value = Bytes::from([format!("{:016x} ", client.inner.random()).as_bytes(), name].concat());
        let began = Instant::now();
        let batch = conditions.check(key, Expect::Absent).put_with_ttl(key, value.clone(), ttl);
        let token = match client.commit(batch).await {
            Err(Error::Refused { .. }) => return Ok(None),
            written => written?,
        };
        let holder = Arc::new(Holder {
            client: client.linearizable(),
            key: key.clone(),
            value,
            ttl,
            revision: token.into(),
        });
        let ((until, held_until), mut renewing) = (watch::channel(began + ttl), JoinSet::new());
        renewing.spawn(Arc::clone(&holder).renew(until));
        Ok(Some(Self { holder, token, held_until, _renewing: renewing }))
    }

    /// Returns the fencing token: each later holder has a higher one. Another system is safe if it refuses a token below the
    /// highest one that it has seen.
    #[must_use]
    pub fn token(&self) -> Revision {
        self.token
    }

    /// Returns when this program can no longer be sure that it holds the lock.
    pub async fn lost(&self) {
        let mut held_until = self.held_until.clone();
        loop {
            let until = *held_until.borrow_and_update();
            // After a pause of the process, the timer may not have fired yet.
            if Instant::now() >= until || !matches!(timeout_at(until, held_until.changed()).await, Ok(Ok(())))
            {
                return;
            }
        }
    }

    /// Writes a batch only if this program still holds the lock.
    ///
    /// # Errors
    /// [`Error::Refused`] with the key of the lock if it is lost. Otherwise see [`Client::commit`].
    pub async fn commit(&self, batch: Batch) -> Result<Revision, Error> {
        self.holder.commit(batch).await
    }

    /// Frees the lock.
    ///
    /// # Errors
    /// See [`Lock::commit`].
    pub async fn release(self) -> Result<(), Error> {
        self.release_with(Batch::new()).await.map(drop)
    }

    /// Writes a batch, and frees the lock in the same write.
    pub(super) async fn release_with(self, batch: Batch) -> Result<Revision, Error> {
        self.holder.commit(batch.delete(&self.holder.key)).await
    }
}

impl Holder {
    /// Writes the key again three times in each time to live, until the lock is lost.
    async fn renew(self: Arc<Self>, held_until: watch::Sender<Instant>) {
        loop {
            let until = *held_until.borrow();
            sleep_until(until - self.ttl * 2 / 3).await;
            let began = Instant::now();
            let renewal = Batch::new().put_with_ttl(&self.key, self.value.clone(), self.ttl);
            match timeout_at(until, self.commit(renewal)).await {
                Ok(Ok(_)) => drop(held_until.send_replace(began + self.ttl)),
                Ok(Err(Error::Refused { .. })) | Err(_) => return,
                Ok(Err(_)) => sleep(self.ttl / 10).await,
            }
        }
    }

    async fn commit(&self, batch: Batch) -> Result<Revision, Error> {
        let mut revision = self.revision.lock().await;
        let writes_key = matches!(&batch.0.changes[..], [only] if *only.key() == self.key);
        loop {
            let written =
                self.client.commit(batch.clone().check(&self.key, Expect::Revision(*revision))).await;
            match &written {
                Ok(new) if writes_key => *revision = *new,
                // A renewal whose answer did not arrive has changed the revision.
                Err(Error::Refused { key, current: Some(_) }) if *key == self.key => {
                    let own = self
                        .client
                        .get(key)
                        .await?
                        .filter(|now| now.bytes == self.value && now.revision != *revision);
                    if let Some(own) = own {
                        *revision = own.revision;
                        continue;
                    }
                }
                _ => {}
            }
            return written;
        }
    }
}
