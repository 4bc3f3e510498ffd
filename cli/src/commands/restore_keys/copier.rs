//! Reads the keys of a backup, and writes their current values to the cluster.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::stream::LocalBoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{AclMark, ObjectLabels, etag_of, split_key};
use kv_api::listing::ListedKey;
use kv_api::ranges::{KeySpan, STILL_LOST, SpanSet};
use kv_api::versions::{NULL_ID, VersionChoice, VersionFacts, VersionTerms};
use kv_client::object::{HEADER_BYTES, Header, object_of_part, part_key, upload_of_part, upload_prefix};
use kv_client::{
    Attributes, Batch, BucketCalls, Cause, Client, Error, Expect, PutOptions, Ttl, VersionCalls,
};
use kv_lsm::keeping::{KEPT_KEY_BYTES_MAX, KeepRules, VersionScan, VersionStamp, VersionStep};
use kv_lsm::{Found, IterOptions, LogTime, ScanRange, Snapshot, StoreError};
use tokio::sync::OnceCell;

use super::summary::Done;
use crate::backup::losses::BackupLosses;
use crate::backup::on_demand::OnDemandCopy;
use crate::exit::{Exit, Failure};
use crate::key_failures::KeyFailures;
use crate::local::blocking;
use crate::offline::failure;
use crate::paged::{self, SHORT_BYTES_MAX};
use crate::progress::message;
use crate::tree::{Budget, STREAM_BYTES};
use crate::versions::has_content;
use crate::{keys, store_clock};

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
    /// It has another value with this revision, or other attributes.
    Other(u64),
    /// No node can read its value.
    Lost,
    /// A client has changed it during the comparison.
    Changing,
}

/// A wanted key of the backup.
pub(super) struct BackupKey {
    pub key: Bytes,
    /// True if it has a current value that is not doubtful.
    pub has_value: bool,
    /// Stored attributes of that value, if its page can restore it: it is short, has no ACL, and needs no versions.
    pub short_attributes: Option<Bytes>,
}

/// First bytes of a value in a backup.
pub(super) struct BackupHead {
    pub found: Found,
    /// The attributes as they are stored, with the ETag of S3.
    pub attributes: Bytes,
    /// `None` unless the value is an object.
    pub header: Option<Header>,
    etag: String,
}

/// Write that gives a key its value of the backup.
struct KeyWrite {
    done: Done,
    expect: Expect,
    ttl: Ttl,
    attributes: Bytes,
    /// Id of the version that gets the value, in a bucket with versions. `None`: the write is a put.
    mended: Option<u64>,
    /// True if it may give the ACL `public-read` to a key that lacks it.
    publishes: bool,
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
    /// True if only lost values are written.
    pub only_mends: bool,
    pub dry_run: bool,
    pub budget: Budget,
    pub files: Arc<OnDemandCopy>,
    pub failures: Mutex<KeyFailures>,
    /// Number of keys and versions that have become public.
    pub published: AtomicU64,
    /// Time of the store in milliseconds since 1970, and when it was read.
    pub store_clock: OnceCell<(u64, Instant)>,
}

impl Copier {
    /// Returns the wanted keys of the backup. Omits parts of long values, and keys of the system. Dropping the stream ends the
    /// search.
    pub(super) fn keys(self: &Arc<Self>) -> LocalBoxStream<'static, Result<BackupKey, Failure>> {
        let copier = self.clone();
        paged::found_by(move |each| copier.visit_keys(each).map_err(failure))
    }

    fn visit_keys(&self, each: &mut dyn FnMut(BackupKey) -> bool) -> Result<(), StoreError> {
        let mut budget = u64::MAX;
        for KeySpan { from, to } in self.wanted.spans().iter().cloned() {
            let mut scan = VersionScan::new(&self.contents, ScanRange { from, to }, None)?;
            while let VersionStep::Version(latest) = scan.next_within(&mut budget)? {
                let (key, item) = (latest.key, latest.item);
                scan.seek(&[&key[..], b"\0"].concat())?;
                let has_value = item.key == key && !self.losses.withholds(&key);
                let is_short =
                    has_value && item.slot.value_bytes() <= SHORT_BYTES_MAX && !self.has_versions(&key);
                let short_attributes =
                    is_short.then(|| item.attributes()).filter(|it| AclMark::of(it).is_none());
                if !self.is_part(&key) && !each(BackupKey { key, has_value, short_attributes }) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns true if the key is restored with its versions.
    pub(super) fn has_versions(&self, key: &[u8]) -> bool {
        self.rules.rule_of(key).is_some() && key.len() <= KEPT_KEY_BYTES_MAX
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
        let attributes = version.as_ref().map(|version| version.attributes()).unwrap_or_default();
        let etag = version.map(|version| {
            let written_at = version.written_at().map(u64::from);
            etag_of(&decoded(&attributes), VersionStamp::of(&version).id, written_at)
        });
        // No object has attributes.
        let may_be_header = found.value_bytes == HEADER_BYTES as u64 && attributes.is_empty();
        let mut header = Header::decode(&found.value).ok().flatten().filter(|_| may_be_header);
        if let Some(valid) = header.filter(|header| !header.follows_its_checks(revision)) {
            let range = ScanRange::prefix(upload_prefix(key, valid.upload));
            // Without parts, the value only looks like a header.
            header =
                self.contents.iter(IterOptions { range, ..IterOptions::default() }).next()?.then_some(valid);
        }
        Ok(Some(BackupHead { found, attributes, header, etag: etag.unwrap_or_default() }))
    }

    /// Returns the rest of the time to live; `None` if the value has expired.
    pub(super) fn ttl_of(&self, found: &Found) -> Option<Ttl> {
        found
            .expires
            .time()
            .map_or(Some(Ttl::Never), |expires| lifetime(expires, self.clock_ahead, now()).map(Ttl::After))
    }

    /// Copies a key, and returns the length of its value. `stays_private`: the cluster has taken the ACL from this version.
    #[inline(never)]
    pub(super) fn copy<'a>(
        self: &'a Arc<Self>,
        key: &'a Bytes,
        stays_private: bool,
    ) -> LocalBoxFuture<'a, Result<(Done, u64), Failure>> {
        Box::pin(async move {
            let (head, bytes) = self.head(key).await?;
            let Some(ttl) = self.ttl_of(&head.found) else { return Ok((Done::Expired, 0)) };
            let _share = self.budget.take(bytes.min(STREAM_BYTES)).await;
            let acl = AclMark::of(&head.attributes).filter(|_| !stays_private);
            let put = |done, expect| {
                let attributes = for_new_write(&head.attributes, acl);
                KeyWrite { done, expect, ttl, attributes, mended: None, publishes: acl.is_some() }
            };
            for _ in 0..ATTEMPTS {
                let write = match self.compare(key, &head, bytes).await? {
                    Compared::Changing => continue,
                    Compared::Lost => {
                        let Some((facts, present)) = self.current(key).await? else { continue };
                        match self.replacement(key, facts.id, &present, (&head, bytes), ttl).await? {
                            Some(write) => write,
                            None => return Ok((Done::Different, bytes)),
                        }
                    }
                    _ if self.only_mends => return Ok((Done::Skipped, 0)),
                    Compared::Same => return Ok((Done::Unchanged, bytes)),
                    Compared::Missing(expect) => put(Done::Written, expect),
                    Compared::Other(revision) if self.overwrite => {
                        put(Done::Replaced, Expect::Revision(revision))
                    }
                    Compared::Other(_) => return Ok((Done::Different, bytes)),
                };
                // Damage that showed only during the upload would leave its parts in the cluster.
                if head.found.value.len() as u64 != bytes {
                    self.content(key, &head).try_for_each(async |_| Ok(())).await?;
                }
                let written = if self.dry_run { Ok(()) } else { self.write(key, &head, bytes, &write).await };
                match written {
                    Ok(()) => {
                        if write.publishes {
                            self.name_if_public(key, VersionChoice::Latest, &keys::format(key)).await?;
                        }
                        return Ok((write.done, bytes));
                    }
                    // Another client has changed the key, or the outcome is unknown: compare again.
                    Err(Error::Refused { .. } | Error::Unknown(_)) => {}
                    Err(error) if error.cause() == Some(Cause::BucketState) => {
                        message(&format!("{}: {error}", keys::format(key)));
                        return Ok((Done::Refused, bytes));
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Err(Failure::error(BUSY))
        })
    }

    /// Returns the write for a key whose version `id` has lost its value; `None` if the backup has another one, which is not
    /// wanted. The rest of the key was never lost, so the write keeps its ACL, or narrows it for another value.
    async fn replacement(
        &self,
        key: &Bytes,
        id: u64,
        present: &ListedKey,
        (head, bytes): (&BackupHead, u64),
        ttl: Ttl,
    ) -> Result<Option<KeyWrite>, Failure> {
        let etag = etag_of(&decoded(&present.attributes), id, present.written_at);
        let is_same = present.value_bytes == bytes && etag == head.etag;
        let acl =
            AclMark::of(&present.attributes).filter(|_| is_same || AclMark::of(&head.attributes).is_some());
        let mut write = KeyWrite {
            done: Done::Replaced,
            expect: Expect::Revision(present.revision),
            ttl,
            attributes: for_new_write(&head.attributes, acl),
            mended: None,
            publishes: false,
        };
        if is_same && (self.only_mends || !self.overwrite) {
            write.done = Done::Mended;
            write.attributes = for_new_write(&present.attributes, acl);
            if split_key(key).is_some() && VersionCalls::new(&self.client).versioning(key).await?.is_some() {
                write.mended = Some(id);
            } else if present.expires_at.is_some() {
                write.ttl = Ttl::Keep;
            } else {
                write.ttl = Ttl::Never;
            }
        } else if !self.overwrite {
            message(&format!(
                "{}: the value is lost in the cluster, and this backup has another one",
                keys::format(key)
            ));
            return Ok(None);
        }
        Ok(Some(write))
    }

    async fn write(
        self: &Arc<Self>,
        key: &Bytes,
        head: &BackupHead,
        bytes: u64,
        write: &KeyWrite,
    ) -> Result<(), Error> {
        let KeyWrite { expect, ttl, ref attributes, mended, .. } = *write;
        let content = self.content(key, head);
        let terms = match mended {
            Some(id) => Some(VersionTerms::Mended { id }),
            None => self.may_destroy_null_version(key).await?.then_some(VersionTerms::Added),
        };
        if let Some(terms) = terms {
            let batch_with = |upload| {
                let put = Batch::new().check(key.clone(), expect).put_upload(upload, ttl);
                put.described(attributes.clone()).stamped(terms)
            };
            VersionCalls::new(&self.client).put_in_batch(key.clone(), content, bytes, &batch_with).await?;
        } else {
            let options = PutOptions::new().ttl(ttl).length(bytes).expect(expect);
            self.client.put_described(key.clone(), content, options, attributes.clone()).await?;
        }
        Ok(())
    }

    /// Names a key or a version that was written with the ACL of the backup, if its bucket has granted that.
    pub(super) async fn name_if_public(
        &self,
        key: &Bytes,
        choice: VersionChoice,
        name: &str,
    ) -> Result<(), Failure> {
        if self.dry_run {
            message(&format!("{name}: would be public, as in the backup, if its bucket still allows that"));
        } else {
            let found = VersionCalls::new(&self.client).info(key.clone(), choice).await?;
            if found.is_none_or(|(_, stored)| AclMark::of(&stored.attributes).is_none()) {
                return Ok(());
            }
            message(&format!("{name}: is public, as in the backup"));
        }
        self.published.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Describes the current value of a key in the cluster.
    async fn current(&self, key: &Bytes) -> Result<Option<(VersionFacts, ListedKey)>, Error> {
        let latest = VersionCalls::new(&self.client).info(key.clone(), VersionChoice::Latest).await?;
        Ok(latest.filter(|(facts, _)| facts.is_current()))
    }

    /// Compares the value of a key in the cluster with that of the backup, which has this length.
    async fn compare(
        self: &Arc<Self>,
        key: &Bytes,
        head: &BackupHead,
        bytes: u64,
    ) -> Result<Compared, Failure> {
        let mut value = match self.client.get_stream(key.clone()).await {
            Ok(Some(value)) => value,
            Ok(None) => return Ok(Compared::Missing(Expect::Absent)),
            Err(error) if error.cause() == Some(Cause::KeysLost) => return Ok(Compared::Missing(STILL_LOST)),
            Err(error) => return after_failed_read(error),
        };
        let other = Compared::Other(value.revision);
        if self.only_mends {
            while let Some(piece) = value.next().await {
                if let Err(error) = piece {
                    return after_failed_read(error);
                }
            }
            return Ok(other);
        }
        // The ETag does not count: the same content has another one if it was uploaded in other parts.
        let attributes = decoded(&head.attributes).with_digests(Bytes::new());
        if value.value_bytes != bytes || value.info().attributes != attributes {
            return Ok(other);
        }
        match has_content(value, self.content(key, head)).await? {
            Ok(is_same) => Ok(if is_same { Compared::Same } else { other }),
            Err(error) => after_failed_read(error),
        }
    }

    /// Gives an object the tags that it has in the backup. Returns false if it has them already.
    pub(super) async fn restore_tags(self: &Arc<Self>, key: &Bytes) -> Result<bool, Failure> {
        if split_key(key).is_none() {
            return Ok(false);
        }
        let present = match self.current(key).await {
            Ok(Some((_, present))) => present,
            Ok(None) => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let [present, former] = [present.attributes, self.head(key).await?.0.attributes]
            .map(|encoded| ObjectLabels::of(&decoded(&encoded)).tags);
        Ok(present != former && (self.dry_run || BucketCalls::new(&self.client).retag(key, &former).await?))
    }

    /// Returns true if the key has an old null version, and its bucket may be suspended: a put would then replace it.
    async fn may_destroy_null_version(&self, key: &Bytes) -> Result<bool, Error> {
        let Some((bucket, _)) = split_key(key) else { return Ok(false) };
        match VersionCalls::new(&self.client).info(key.clone(), VersionChoice::Id(NULL_ID)).await {
            Ok(Some((facts, _))) if !facts.is_marker && !facts.is_current() => {}
            Ok(_) => return Ok(false),
            Err(error) if error.cause() == Some(Cause::KeysLost) => return Ok(false),
            Err(error) => return Err(error),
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

pub(super) fn decoded(attributes: &[u8]) -> Attributes {
    Attributes::decode(attributes).unwrap_or_default()
}

/// Returns stored attributes for a write with this stored ACL. The times of an earlier write or restore do not hold for it.
pub(super) fn for_new_write(attributes: &Bytes, acl: Option<AclMark>) -> Bytes {
    let changed = |acl: Option<AclMark>| {
        let change = |labels| ObjectLabels { log_time: None, restored_at: None, acl, ..labels };
        ObjectLabels::changed_in(attributes, &change)
    };
    changed(acl.and_then(AclMark::for_restore)).or_else(|| changed(None)).unwrap_or(attributes.clone())
}

/// Returns the state of a key whose value the cluster has not sent.
fn after_failed_read(error: Error) -> Result<Compared, Failure> {
    match error {
        Error::Corrupt(_) => Ok(Compared::Lost),
        _ if error.cause() == Some(Cause::Replaced) => Ok(Compared::Changing),
        _ => Err(error.into()),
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
