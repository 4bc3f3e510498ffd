//! Reads the keys of a backup, and writes their current values to the cluster.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{AclMark, ObjectLabels, split_key};
use kv_api::ranges::{KeySpan, STILL_LOST, SpanSet};
use kv_api::versions::{NULL_ID, VersionChoice, VersionTerms};
use kv_client::object::{HEADER_BYTES, Header, object_of_part, part_key, upload_of_part, upload_prefix};
use kv_client::{
    Attributes, Batch, BucketCalls, Cause, Client, Error, Expect, PutOptions, Ttl, ValueStream, VersionCalls,
};
use kv_lsm::keeping::{KeepRules, VersionScan, VersionStep};
use kv_lsm::{Found, IterOptions, LogTime, ScanRange, Snapshot, StoreError};
use tokio::sync::{OnceCell, mpsc};

use super::summary::Done;
use crate::backup::losses::BackupLosses;
use crate::backup::on_demand::OnDemandCopy;
use crate::exit::{Exit, Failure, failure_of_new_call};
use crate::key_failures::KeyFailures;
use crate::local::blocking;
use crate::offline::failure;
use crate::progress::message;
use crate::tree::{Budget, STREAM_BYTES};
use crate::{keys, store_clock};

/// Maximum number of keys that were found and wait for their turn.
const KEYS_AHEAD: usize = 256;
/// Number of bytes that are read from the backup at a time.
const PIECE_BYTES: u64 = 4 << 20;
/// Maximum number of attempts for a key that other clients change at the same time.
pub(super) const ATTEMPTS: u32 = 10;
/// Reason of a failure after these.
pub(super) const BUSY: &str = "other clients change this key all the time";

/// State of a key in the cluster, compared with the backup.
enum Compared {
    /// It does not exist, as this condition says.
    Missing(Expect),
    Same,
    /// It has another value with this revision, other attributes, or a damaged value.
    Other(u64),
    /// A client has changed it during the comparison.
    Changing,
}

/// First bytes of a value in a backup.
pub(super) struct BackupHead {
    pub found: Found,
    /// The attributes as they are stored, with the ETag of S3.
    pub attributes: Bytes,
    /// `None` unless the value is an object.
    pub header: Option<Header>,
}

/// Copies keys from a backup to the cluster.
pub(super) struct Copier {
    pub client: Client,
    /// The contents of the backup.
    pub contents: Snapshot,
    /// The selected keys that the cluster owned. Others are outdated or incomplete copies of a move.
    pub wanted: SpanSet,
    pub losses: BackupLosses,
    /// Prefixes whose versions are restored.
    pub rules: Arc<KeepRules>,
    /// Time by which the clock was ahead of log time when the backup was created, in seconds.
    pub clock_ahead: i64,
    pub overwrite: bool,
    /// True if all old versions are read, to find their damage.
    pub mends: bool,
    pub dry_run: bool,
    pub budget: Budget,
    pub files: Arc<OnDemandCopy>,
    pub failures: Mutex<KeyFailures>,
    /// Time of the store in milliseconds since 1970, and when it was read.
    pub store_clock: OnceCell<(u64, Instant)>,
}

impl Copier {
    /// Returns the wanted keys of the backup, each with true if it has a current value that is not doubtful. Omits parts of
    /// long values, and keys of the system. Dropping the stream ends the search.
    pub(super) fn keys(self: &Arc<Self>) -> impl Stream<Item = Result<(Bytes, bool), Failure>> + use<> {
        let (sender, mut receiver) = mpsc::channel(KEYS_AHEAD);
        let copier = self.clone();
        crate::local::spawn_blocking(Box::new(move || {
            if let Err(error) = copier.visit_keys(|found| sender.blocking_send(Ok(found)).is_ok()) {
                // Without a receiver, the command has failed already.
                _ = sender.blocking_send(Err(failure(error)));
            }
        }));
        stream::poll_fn(move |context| receiver.poll_recv(context))
    }

    fn visit_keys(&self, mut each: impl FnMut((Bytes, bool)) -> bool) -> Result<(), StoreError> {
        let mut budget = u64::MAX;
        for KeySpan { from, to } in self.wanted.spans().iter().cloned() {
            let mut scan = VersionScan::new(&self.contents, ScanRange { from, to }, None)?;
            while let VersionStep::Version(latest) = scan.next_within(&mut budget)? {
                let key = latest.key;
                scan.seek(&[&key[..], b"\0"].concat())?;
                let has_value = latest.item.key == key && !self.losses.withholds(&key);
                if !self.is_part(&key) && !each((key, has_value)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns true if the key is a part of an object. If its header is damaged, the copy of that key reports it.
    fn is_part(&self, key: &[u8]) -> bool {
        let head = object_of_part(key).and_then(|owner| self.read_head(owner).ok().flatten());
        head.and_then(|head| head.header).is_some_and(|header| upload_of_part(key) == Some(header.upload))
    }

    fn read_head(&self, key: &[u8]) -> Result<Option<BackupHead>, StoreError> {
        let Some(found) = self.contents.get(key, Some(0..HEADER_BYTES as u64))? else { return Ok(None) };
        let version = self.contents.find(&Bytes::copy_from_slice(key))?;
        let revision = version.as_ref().map_or(found.revision, |version| version.client_revision());
        let attributes = version.map(|version| version.attributes()).unwrap_or_default();
        // No object has attributes.
        let may_be_header = found.value_bytes == HEADER_BYTES as u64 && attributes.is_empty();
        let mut header = Header::decode(&found.value).ok().flatten().filter(|_| may_be_header);
        if let Some(valid) = header.filter(|header| !header.follows_its_checks(revision)) {
            let range = ScanRange::prefix(upload_prefix(key, valid.upload));
            // Without parts, the value only looks like a header.
            header =
                self.contents.iter(IterOptions { range, ..IterOptions::default() }).next()?.then_some(valid);
        }
        Ok(Some(BackupHead { found, attributes, header }))
    }

    /// Returns the rest of the time to live; `None` if the value has expired.
    pub(super) fn ttl_of(&self, head: &BackupHead) -> Option<Ttl> {
        head.found
            .expires
            .time()
            .map_or(Some(Ttl::Never), |expires| lifetime(expires, self.clock_ahead, now()).map(Ttl::After))
    }

    /// Copies a key, and returns the length of its value.
    #[inline(never)]
    pub(super) fn copy<'a>(
        self: &'a Arc<Self>,
        key: &'a Bytes,
    ) -> LocalBoxFuture<'a, Result<(Done, u64), Failure>> {
        Box::pin(async move {
            let (head, bytes) = self.head(key).await?;
            let Some(ttl) = self.ttl_of(&head) else { return Ok((Done::Expired, 0)) };
            let _share = self.budget.take(bytes.min(STREAM_BYTES)).await;
            for _ in 0..ATTEMPTS {
                let (done, expect) = match self.compare(key, &head, bytes).await? {
                    Compared::Changing => continue,
                    Compared::Same => return Ok((Done::Unchanged, bytes)),
                    Compared::Missing(expect) => (Done::Written, expect),
                    Compared::Other(revision) if self.overwrite => {
                        (Done::Replaced, Expect::Revision(revision))
                    }
                    Compared::Other(_) => return Ok((Done::Different, bytes)),
                };
                // Damage that showed only during the upload would leave its parts in the cluster.
                if head.found.value.len() as u64 != bytes {
                    self.content(key, &head).try_for_each(async |_| Ok(())).await?;
                }
                if self.dry_run {
                    return Ok((done, bytes));
                }
                let content = self.content(key, &head);
                // The times of an earlier write or restore do not hold for this one.
                let undated = |labels: ObjectLabels| {
                    let acl = labels.acl.and_then(AclMark::for_restore);
                    ObjectLabels { log_time: None, restored_at: None, acl, ..labels }
                };
                let attributes =
                    ObjectLabels::changed_in(&head.attributes, &undated).unwrap_or(head.attributes.clone());
                let written = if self.may_destroy_null_version(key).await? {
                    let batch_with = |upload| {
                        let put = Batch::new().check(key.clone(), expect).put_upload(upload, ttl);
                        put.described(attributes.clone()).stamped(VersionTerms::Added)
                    };
                    VersionCalls::new(&self.client)
                        .put_in_batch(key.clone(), content, bytes, &batch_with)
                        .await
                } else {
                    let mut options = PutOptions::new().ttl(ttl).length(bytes);
                    // A cluster with older nodes has no conditions for objects.
                    if head.header.is_none() || self.client.can_join_parts(key.clone()).await? {
                        options = options.expect(expect);
                    }
                    self.client.put_described(key.clone(), content, options, attributes).await
                };
                match written {
                    Ok(_) => return Ok((done, bytes)),
                    // Another client has changed the key, or the outcome is unknown: compare again.
                    Err(Error::Refused { .. } | Error::Unknown(_)) => {}
                    Err(error) if error.cause() == Some(Cause::BucketState) => {
                        message(&format!("{}: {error}", keys::format(key)));
                        return Ok((Done::Refused, bytes));
                    }
                    Err(error) => return Err(failure_of_new_call(error)),
                }
            }
            Err(Failure::error(BUSY))
        })
    }

    /// Compares the value of a key in the cluster with that of the backup, which has this length.
    async fn compare(
        self: &Arc<Self>,
        key: &Bytes,
        head: &BackupHead,
        bytes: u64,
    ) -> Result<Compared, Failure> {
        let value = match self.client.get_stream(key.clone()).await {
            Ok(Some(value)) => value,
            Ok(None) => return Ok(Compared::Missing(Expect::Absent)),
            Err(error) if error.cause() == Some(Cause::KeysLost) => return Ok(Compared::Missing(STILL_LOST)),
            Err(Error::Corrupt(_)) => {
                message(&format!("{}: the value is damaged in the cluster", keys::format(key)));
                let found = self.client.info(key.clone()).await?;
                return Ok(found.map_or(Compared::Changing, |found| Compared::Other(found.revision)));
            }
            Err(error) => return Err(error.into()),
        };
        let other = Compared::Other(value.revision);
        // The ETag does not count: the same content has another one if it was uploaded in other parts.
        let attributes = Attributes::decode(&head.attributes).unwrap_or_default().with_digests(Bytes::new());
        if value.value_bytes != bytes || value.info().attributes != attributes {
            return Ok(other);
        }
        Ok(match Self::has_content(value, self.content(key, head)).await? {
            None => Compared::Changing,
            Some(true) => Compared::Same,
            Some(false) => other,
        })
    }

    /// Gives an object the tags that it has in the backup. Returns false if it has them already.
    pub(super) async fn restore_tags(self: &Arc<Self>, key: &Bytes) -> Result<bool, Failure> {
        if split_key(key).is_none() {
            return Ok(false);
        }
        let present = match VersionCalls::new(&self.client).info(key.clone(), VersionChoice::Latest).await {
            Ok(Some((facts, stored))) if facts.is_current() => stored.attributes,
            Ok(_) | Err(Error::Protocol { .. }) => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let [present, former] = [present, self.head(key).await?.0.attributes]
            .map(|encoded| ObjectLabels::of(&Attributes::decode(&encoded).unwrap_or_default()).tags);
        Ok(present != former && (self.dry_run || BucketCalls::new(&self.client).retag(key, &former).await?))
    }

    /// Returns true if the key has an old null version, and its bucket may be suspended: a put would then replace it.
    async fn may_destroy_null_version(&self, key: &Bytes) -> Result<bool, Failure> {
        let Some((bucket, _)) = split_key(key) else { return Ok(false) };
        match VersionCalls::new(&self.client).info(key.clone(), VersionChoice::Id(NULL_ID)).await {
            Ok(Some((facts, _))) if !facts.is_marker && !facts.is_current() => {}
            // An older node keeps no versions.
            Ok(_) | Err(Error::Protocol { .. }) => return Ok(false),
            Err(error) if error.cause() == Some(Cause::KeysLost) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        // A user who is limited to a folder cannot read the settings.
        let listed = BucketCalls::new(&self.client).list(Some(bucket)).await.unwrap_or_default();
        Ok(listed.first().and_then(|it| it.settings.versioning).is_none_or(|it| it.is_suspended))
    }

    /// Names a key or a version that has failed. Fails if the next ones would fail, too.
    pub(super) fn go_on_after(&self, name: &str, failure: Failure) -> Result<(), Failure> {
        match self.files.take_failure() {
            Some(download) if download.exit != Exit::Corruption => Err(download),
            download => self.failures().add(name, download.unwrap_or(failure)).map(|line| message(&line)),
        }
    }

    pub(super) fn failures(&self) -> MutexGuard<'_, KeyFailures> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time of the store, in seconds since 1970.
    pub(super) async fn store_time(&self) -> Result<u32, Failure> {
        let read = async || Ok::<_, Failure>((store_clock::present_ms(&self.client).await?, Instant::now()));
        let (then_ms, read_at) = self.store_clock.get_or_try_init(read).await?;
        Ok((Duration::from_millis(*then_ms) + read_at.elapsed()).as_secs().try_into().unwrap_or(u32::MAX))
    }

    /// Compares a value with content of the same length. Returns `None` if the value is replaced meanwhile.
    pub(super) async fn has_content(
        mut value: ValueStream,
        content: impl Stream<Item = Result<Bytes, Failure>>,
    ) -> Result<Option<bool>, Failure> {
        let (mut content, mut received) = (std::pin::pin!(content), Bytes::new());
        while let Some(mut piece) = content.try_next().await? {
            while !piece.is_empty() {
                if received.is_empty() {
                    received = match value.next().await {
                        Some(Ok(next)) => next,
                        Some(Err(error)) if error.cause() == Some(Cause::Replaced) => return Ok(None),
                        Some(Err(Error::Corrupt(_))) | None => return Ok(Some(false)),
                        Some(Err(error)) => return Err(error.into()),
                    };
                }
                let length = piece.len().min(received.len());
                if piece.split_to(length) != received.split_to(length) {
                    return Ok(Some(false));
                }
            }
        }
        Ok(Some(true))
    }

    /// Returns true if the value of this key, or a part of it, is damaged in the backup.
    #[inline(never)]
    pub(super) fn is_damaged<'a>(self: &'a Arc<Self>, key: &'a Bytes) -> LocalBoxFuture<'a, bool> {
        Box::pin(async move {
            let reading =
                async { self.content(key, &self.head(key).await?.0).try_for_each(async |_| Ok(())).await };
            reading.await.is_err_and(|failure| failure.exit == Exit::Corruption)
        })
    }

    /// Returns the first bytes of a key's value in the backup, and the length of its content.
    pub(super) async fn head(self: &Arc<Self>, key: &Bytes) -> Result<(BackupHead, u64), Failure> {
        let key = key.clone();
        let head = self.read(move |copier| copier.read_head(&key)).await?;
        let bytes = head.header.map_or(head.found.value_bytes, |header| header.plan.total_bytes);
        Ok((head, bytes))
    }

    /// Reads a value of the backup.
    pub(super) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> Result<Option<T>, StoreError> + Send + 'static,
    ) -> Result<T, Failure> {
        let copier = self.clone();
        let found = blocking(move || Ok(read(&copier))).await?.map_err(failure)?;
        found.ok_or_else(|| Failure::new(Exit::Corruption, "the backup lacks a part of the value"))
    }

    /// Returns the content of a key in the backup, piece by piece.
    pub(super) fn content(
        self: &Arc<Self>,
        key: &Bytes,
        head: &BackupHead,
    ) -> impl Stream<Item = Result<Bytes, Failure>> + Send + use<> {
        let (copier, key, header) = (self.clone(), key.clone(), head.header);
        let pieces =
            header.map_or(head.found.value_bytes.div_ceil(PIECE_BYTES), |header| header.plan.parts.into());
        stream::iter(0..pieces).then(move |number| {
            let (key, range) = match header {
                Some(header) => (part_key(&key, header.upload, number as u32).into(), None),
                None => (key.clone(), Some(number * PIECE_BYTES..(number + 1) * PIECE_BYTES)),
            };
            let copier = copier.clone();
            async move { Ok(copier.read(move |copier| copier.contents.get(&key, range)).await?.value) }
        })
    }
}

/// Returns the time in seconds since 1970.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Returns how long a value still lives; `None` if it has expired. `clock_ahead`: see [`Copier::clock_ahead`].
fn lifetime(expires: LogTime, clock_ahead: i64, now: u64) -> Option<Duration> {
    let end = u64::try_from(i64::from(expires) + clock_ahead).ok()?;
    end.checked_sub(now).filter(|left| *left > 0).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a lock that is held again, although its time ended after the backup; a key that lives longer than before.
    #[test]
    fn times_to_live_go_on_since_the_backup() {
        let clock_ahead = 100;
        assert_eq!(lifetime(5000, clock_ahead, 5040), Some(Duration::from_secs(60)));
        assert_eq!(lifetime(5000, clock_ahead, 5100), None);
        assert_eq!(lifetime(5000, clock_ahead, 90_000), None);
        assert_eq!(lifetime(50, -100, 0), None);
    }
}
