//! `restore --prefix`: writes some keys of a backup to a running cluster.
//!
//! Backup -> temporary data directory -> keys that the cluster lacks. Each key is compared first, so the command can be
//! repeated after an interruption.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_client::object::{Header, ObjectKey, object_of_part, part_key};
use kv_client::{Batch, Client, Error, Expect, Limits, WriteOutcome};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Found, IterOptions, LogTime, ScanRange, Snapshot};
use kv_vfs::RealVfs;
use serde_json::json;
use tokio::sync::mpsc;

use super::restore::{check_space, chosen, fill};
use crate::args::Restore;
use crate::backup::Catalogue;
use crate::backup::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::UnfinishedDirectory;
use crate::offline::{environment, failure};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::tree::{BYTES_MAX, Budget};
use crate::views::count;
use crate::{keys, offline};

/// Maximum number of keys that are written at the same time.
const PARALLEL: usize = 16;
/// Maximum number of keys that were found and wait for their turn.
const KEYS_AHEAD: usize = 256;
/// Memory that [`Client::put_stream`] uses at most, in bytes.
const STREAM_BYTES: u64 = 32 << 20;
/// Maximum number of attempts for a key that other clients change at the same time.
const ATTEMPTS: u32 = 10;

/// Numbers of keys by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Summary {
    /// The cluster did not have them.
    written: u64,
    /// They had another value.
    replaced: u64,
    /// They had the same value.
    unchanged: u64,
    /// They have another value, and were kept.
    different: u64,
    /// Their time to live has ended since the backup.
    expired: u64,
    /// The backup has lost their values.
    damaged: u64,
    /// Length of all values that were written, in bytes.
    bytes: u64,
}

/// Result for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    Written,
    Replaced,
    Unchanged,
    Different,
    Expired,
    Damaged,
}

/// Runs the command.
///
/// # Errors
/// There is no backup, or it is damaged; there is no space for a copy of it; no node answers; or the user lacks a right.
pub async fn run(args: Restore, context: &mut Context) -> Result<Exit, Failure> {
    let prefix = args.prefix.as_ref().map(|prefix| Bytes::from(prefix.0.clone())).unwrap_or_default();
    let target = Target::open(&args.target.url)?;
    let catalogue = chosen(&target, args.at.as_deref()).await?;
    // Sends the first request with the short default deadline, so that a wrong address fails soon.
    let limits = context.client()?.limits().await?;
    let dir = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let dir = dir.join(format!("kvadmin-restore-{:016x}", rand::random::<u64>()));
    offline::require_outside(&dir)?;
    check_space(&dir, catalogue.bytes())
        .map_err(|failure| failure.and(": name another directory with --temp-dir"))?;
    kv_vfs::create_dir(&RealVfs, &dir)?;
    let unfinished = UnfinishedDirectory::new(dir.clone());
    fill(&target, &catalogue, &dir, catalogue.node_id, context).await?;
    let store = kv_lsm::restore::open_copy(&environment(), &dir).map_err(failure)?;
    // Both are too high by the time since the last entry that they include: the lower one is more exact.
    let at_creation = catalogue.created.cast_signed() - catalogue.log_time.cast_signed();
    let at_flush = store.clock_offsets().map_or(i64::MAX, |offsets| offsets.wall_offset_ms / 1000);
    let copier = Arc::new(Copier {
        client: context.patient_client()?,
        limits,
        contents: store.snapshot(),
        clock_ahead: at_creation.min(at_flush),
        overwrite: args.overwrite,
        dry_run: args.dry_run,
        budget: Budget::new(PARALLEL, BYTES_MAX),
    });
    let progress = ProgressLine::start(context.progress(), "restore", Unit::Bytes, TOTAL_FOLLOWS);
    let copied = copy_all(&copier, prefix.clone(), &progress).await;
    drop(progress);
    store.stop();
    drop(unfinished);
    let summary = copied.map_err(|failure| failure.and("; run the command again to go on"))?;
    print(&args, &prefix, &catalogue, summary, context)
}

fn print(
    args: &Restore,
    prefix: &Bytes,
    catalogue: &Catalogue,
    summary: Summary,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let Summary { written, replaced, unchanged, different, expired, damaged, bytes } = summary;
    let name = &catalogue.backup;
    if summary == Summary::default() {
        let why = format!("backup {name} has no key with the prefix '{}'", keys::format(prefix));
        return Err(Failure::new(Exit::NotFound, why).of(&args.target.url));
    }
    let json = json!({
        "backup": name, "dry_run": args.dry_run, "written": written, "replaced": replaced, "unchanged": unchanged,
        "different": different, "expired": expired, "damaged": damaged, "bytes": bytes,
    });
    let verb = if args.dry_run { "would write" } else { "wrote" };
    let text = format!(
        "{verb} {} of backup {name}, {}: {written} new, {replaced} replaced\n\
         {unchanged} had this value already, {different} have another value and were kept, {expired} have expired",
        count(written + replaced, "key"),
        count(bytes, "byte")
    );
    context.out.result(&json, &text)?;
    if different > 0 {
        let kept = count(different, "key");
        message(&format!("{kept} kept: to replace them by the values of the backup, add --overwrite"));
    }
    if damaged > 0 {
        let lost = count(damaged, "key");
        message(&format!("{lost} not restored, because backup {name} is damaged: try another one with --at"));
        return Ok(Exit::Corruption);
    }
    Ok(if different == 0 { Exit::Ok } else { Exit::Error })
}

async fn copy_all(copier: &Arc<Copier>, prefix: Bytes, progress: &ProgressLine) -> Result<Summary, Failure> {
    let found = copier.keys(prefix).map(|found| async {
        let (key, bytes) = found?;
        let (done, bytes) = match copier.copy(&key, bytes).await {
            Err(_) if copier.is_damaged(&key).await => {
                message(&format!("{}: the value is damaged in the backup", keys::format(&key)));
                (Done::Damaged, bytes)
            }
            copied => copied.map_err(|failure| failure.of(keys::format(&key)))?,
        };
        progress.advance(bytes);
        Ok::<_, Failure>((done, bytes))
    });
    let add = |mut sum: Summary, (done, bytes)| async move {
        let (counter, bytes) = match done {
            Done::Written => (&mut sum.written, bytes),
            Done::Replaced => (&mut sum.replaced, bytes),
            Done::Unchanged => (&mut sum.unchanged, 0),
            Done::Different => (&mut sum.different, 0),
            Done::Expired => (&mut sum.expired, 0),
            Done::Damaged => (&mut sum.damaged, 0),
        };
        *counter += 1;
        sum.bytes += bytes;
        Ok(sum)
    };
    found.buffer_unordered(PARALLEL).try_fold(Summary::default(), add).await
}

/// Copies keys from a backup to the cluster.
struct Copier {
    client: Client,
    limits: Limits,
    /// The contents of the backup.
    contents: Snapshot,
    /// Time by which the clock was ahead of log time when the backup was created, in seconds.
    clock_ahead: i64,
    overwrite: bool,
    dry_run: bool,
    budget: Budget,
}

impl Copier {
    /// Returns the keys of the backup with this prefix, and the lengths of their values. Omits parts of long values,
    /// and keys of the system. Dropping the stream ends the search.
    fn keys(self: &Arc<Self>, prefix: Bytes) -> impl Stream<Item = Result<(Bytes, u64), Failure>> + use<> {
        let (sender, mut receiver) = mpsc::channel(KEYS_AHEAD);
        let copier = self.clone();
        tokio::task::spawn_blocking(move || {
            let options = IterOptions { range: ScanRange::prefix(&prefix), ..IterOptions::default() };
            let mut iter = copier.contents.iter(options);
            loop {
                let found = match iter.next() {
                    Ok(true) => Ok((iter.key().unwrap_or_default(), iter.value_bytes().unwrap_or_default())),
                    Ok(false) => return,
                    Err(error) => Err(failure(error)),
                };
                if matches!(found, Ok((key, _)) if key.starts_with(RESERVED_PREFIX) || object_of_part(key).is_some())
                {
                    continue;
                }
                let is_last = found.is_err();
                let found = found.map(|(key, bytes)| (Bytes::copy_from_slice(key), bytes));
                if sender.blocking_send(found).is_err() || is_last {
                    return;
                }
            }
        });
        stream::poll_fn(move |context| receiver.poll_recv(context))
    }

    /// Copies a key, and returns the length of its value.
    async fn copy(self: &Arc<Self>, key: &Bytes, bytes: u64) -> Result<(Done, u64), Failure> {
        let share = self.budget.take(bytes).await;
        let found = self.read(key.clone()).await?;
        let lifetime = found.expires.time().map(|expires| lifetime(expires, self.clock_ahead, now()));
        if lifetime == Some(None) {
            return Ok((Done::Expired, 0));
        }
        let header = header_of(&found.value);
        let _share = match header {
            None => share,
            Some(_) => {
                drop(share);
                self.budget.take(STREAM_BYTES).await
            }
        };
        let bytes = header.map_or(found.value_bytes, |header| header.plan.total_bytes);
        for _ in 0..ATTEMPTS {
            let current = self.client.raw().get(key.clone()).await?;
            let done = match &current {
                None => Done::Written,
                Some(current) if is_same(&current.bytes, &found.value) => {
                    return Ok((Done::Unchanged, bytes));
                }
                Some(_) if self.overwrite => Done::Replaced,
                Some(_) => return Ok((Done::Different, bytes)),
            };
            if self.dry_run {
                return Ok((done, bytes));
            }
            if let Some(header) = header {
                self.client.put_stream(key.clone(), self.parts(key, header)).await?;
                return Ok((done, bytes));
            }
            let has_parts = current.as_ref().is_some_and(|current| header_of(&current.bytes).is_some());
            let expect = current.map_or(Expect::Absent, |current| Expect::Revision(current.revision));
            match self.put(key, expect, &found.value, lifetime.flatten()).await {
                Ok(true) => {
                    if has_parts {
                        let all_uploads = |_| true;
                        let object = ObjectKey { client: &self.client, limits: &self.limits, key };
                        object.delete_parts(all_uploads).await?;
                    }
                    return Ok((done, bytes));
                }
                // Another client has changed the key, or the outcome is unknown: compare again.
                Ok(false) | Err(Error::Unknown(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Failure::error("other clients change this key all the time"))
    }

    /// Returns true if the value of this key, or a part of it, is damaged in the backup.
    async fn is_damaged(self: &Arc<Self>, key: &Bytes) -> bool {
        let reading = async {
            let Some(header) = header_of(&self.read(key.clone()).await?.value) else { return Ok(()) };
            self.parts(key, header).try_for_each(async |_| Ok(())).await
        };
        reading.await.is_err_and(|failure| failure.exit == Exit::Corruption)
    }

    /// Reads a value of the backup.
    async fn read(self: &Arc<Self>, key: Bytes) -> Result<Found, Failure> {
        let copier = self.clone();
        let read = tokio::task::spawn_blocking(move || copier.contents.get(&key, None)).await;
        let found = read.map_err(|error| Failure::error(error.to_string()))?.map_err(failure)?;
        found.ok_or_else(|| Failure::new(Exit::Corruption, "the backup lacks a part of the value"))
    }

    /// Returns the content of a value that is stored in parts.
    fn parts(
        self: &Arc<Self>,
        key: &Bytes,
        header: Header,
    ) -> impl Stream<Item = Result<Bytes, Failure>> + Send + use<> {
        let (copier, key) = (self.clone(), key.clone());
        stream::iter(0..header.plan.parts).then(move |number| {
            let (copier, part) = (copier.clone(), part_key(&key, header.upload, number));
            async move { Ok(copier.read(part.into()).await?.value) }
        })
    }

    /// Sets a key if `expect` holds. Returns false if it does not.
    async fn put(
        &self,
        key: &Bytes,
        expect: Expect,
        value: &Bytes,
        lifetime: Option<Duration>,
    ) -> Result<bool, Error> {
        let batch = Batch::new().check(key.clone(), expect);
        let batch = match lifetime {
            None => batch.put(key.clone(), value.clone()),
            Some(lifetime) => batch.put_with_ttl(key.clone(), value.clone(), lifetime),
        };
        Ok(matches!(self.client.write(batch).await?, WriteOutcome::Done { .. }))
    }
}

/// Returns the time in seconds since 1970.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Returns how long a value still lives; `None` if it has expired. `clock_ahead`: see [`Copier::clock_ahead`].
fn lifetime(expires: LogTime, clock_ahead: i64, now: u64) -> Option<Duration> {
    let end = u64::try_from(i64::from(expires) + clock_ahead).ok()?;
    end.checked_sub(now).filter(|left| *left > 0).map(Duration::from_secs)
}

/// Returns the header if the value is stored in parts.
fn header_of(value: &[u8]) -> Option<Header> {
    Header::decode(value).ok().flatten()
}

/// Returns true if two values are equal, or if the headers of two values in parts describe the same content.
fn is_same(a: &[u8], b: &[u8]) -> bool {
    let content = |value| header_of(value).map(|header| (header.plan.total_bytes, header.content_crc));
    a == b || content(a).is_some_and(|a| Some(a) == content(b))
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
