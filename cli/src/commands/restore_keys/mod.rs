//! `restore --prefix` and `restore --from`: write some keys of a backup to a running cluster.
//!
//! Backup -> temporary data directory -> keys that the cluster lacks. Each key is compared first, so the command can be
//! repeated after an interruption. Of a store with several groups, it reads those that had such keys, one at a time.

mod merge;
mod versions;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::ranges::{KeySpan, STILL_LOST, SpanSet};
use kv_client::object::{HEADER_BYTES, Header, object_of_part, part_key, upload_of_part, upload_prefix};
use kv_client::{Attributes, Cause, Client, Error, Expect, PutOptions, Ttl, ValueStream};
use kv_lsm::keeping::{KEPT_KEY_BYTES_MAX, KeepRules, VersionScan, VersionStep};
use kv_lsm::restore::RestoreOptions;
use kv_lsm::{Environment, Found, IterOptions, LogTime, Ownership, ScanRange, Snapshot, StoreError};
use kv_vfs::RealVfs;
use serde_json::json;
use tokio::sync::mpsc;

use self::versions::{VersionCopy, VersionCounts, check_buckets};
use super::restore::{check_space, chosen, fill_without_segments, finish, group_in};
use super::restore_loss::LossRepair;
use crate::args::{Key, Restore};
use crate::backup::Catalogue;
use crate::backup::losses::BackupLosses;
use crate::backup::on_demand::OnDemandCopy;
use crate::backup::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_of_new_call};
use crate::local::{UnfinishedDirectory, blocking};
use crate::offline::{environment, failure};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::stored::kept::key_text;
use crate::tree::{BYTES_MAX, Budget, STREAM_BYTES};
use crate::views::count;
use crate::{keys, offline};

/// Maximum number of keys that are written at the same time.
const PARALLEL: usize = 16;
/// Maximum number of keys that were found and wait for their turn.
const KEYS_AHEAD: usize = 256;
/// Number of bytes that are read from the backup at a time.
const PIECE_BYTES: u64 = 4 << 20;
/// Maximum number of attempts for a key that other clients change at the same time.
const ATTEMPTS: u32 = 10;

/// Advice for a temporary directory that is too small.
const ADVICE: &str = "name another directory with --temp-dir";

/// Numbers of keys by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Summary {
    /// The cluster did not have them.
    written: u64,
    /// They had another value, or other attributes.
    replaced: u64,
    /// They had the same value and attributes.
    unchanged: u64,
    /// They have another value or other attributes, and were kept.
    different: u64,
    /// Their time to live has ended since the backup.
    expired: u64,
    /// The backup has lost their values.
    damaged: u64,
    /// True if the backup has lost writes whose keys are unknown.
    has_gaps: bool,
    /// Length of all values that were written, in bytes.
    bytes: u64,
    versions: VersionCounts,
}

impl Summary {
    fn has_damage(&self) -> bool {
        self.damaged + self.versions.damaged > 0 || self.has_gaps
    }
}

/// Result for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    Written,
    Replaced,
    Unchanged,
    Different,
    Expired,
    /// A bucket with versions accepts no time to live, and no very long key.
    Refused,
    Damaged,
}

/// Runs the command.
///
/// # Errors
/// There is no backup, or it is damaged; there is no space for a copy of it; no node answers; or the user lacks a right.
pub async fn run(args: Restore, context: &mut Context) -> Result<Exit, Failure> {
    let wanted = wanted_keys(&args)?;
    let target = Target::open(&args.target.url)?;
    let catalogue = chosen(&target, args.at.as_deref()).await?;
    // Sends the first request with the short default deadline, so that a wrong address fails soon.
    context.client()?.limits().await?;
    let mut summary = Summary::default();
    let mut loss = LossRepair::begin(&context.client()?, &wanted).await?;
    let groups = match context.global.group {
        Some(group) => std::slice::from_ref(group_in(&catalogue, group)?),
        None => &catalogue.groups,
    };
    let owners = groups.iter().filter(|group| !common(&group.keys, &wanted).is_empty());
    let owners = owners.map(|group| (&group.catalogue, Some(&group.keys)));
    for (cluster, owned) in owners.chain(groups.is_empty().then_some((&catalogue, None))) {
        let (keys, ownership) =
            restore_cluster(&args, &wanted, &target, cluster, owned, &mut summary, context).await?;
        loss.iter_mut().for_each(|loss| loss.cover(&keys, cluster, ownership.as_deref()));
    }
    let has_ended_loss = match loss.filter(|_| !args.dry_run && !summary.has_damage()) {
        Some(loss) => loss.end(&context.client()?).await?,
        None => false,
    };
    print(&args, &catalogue, summary, has_ended_loss, context)
}

/// Returns the keys that the options select.
fn wanted_keys(args: &Restore) -> Result<SpanSet, Failure> {
    let bytes = |key: &Key| Bytes::from(key.0.clone());
    let starts =
        if args.from.is_empty() { vec![Bytes::new()] } else { args.from.iter().map(bytes).collect() };
    if !(starts.len() - 1..=starts.len()).contains(&args.until.len()) {
        return Err(Failure::new(Exit::Usage, "each --from needs one --until; only the last may have none"));
    }
    let ends = args.until.iter().map(|key| Some(bytes(key))).chain([None]);
    let prefix = KeySpan::prefix(&args.prefix.as_ref().map(bytes).unwrap_or_default());
    let spans = starts.into_iter().zip(ends).map(|(from, to)| KeySpan { from, to }.overlap(&prefix));
    let empty = || {
        Failure::new(Exit::Usage, "an interval is empty: --from is not before --until, or outside --prefix")
    };
    spans.collect::<Option<SpanSet>>().ok_or_else(empty)
}

fn common(a: &SpanSet, b: &SpanSet) -> SpanSet {
    a.without(&b.complement())
}

/// Writes the wanted keys that one cluster had, and adds them to `summary`. Returns the intervals that it has covered, and its
/// ownership. `owned`: its keys, if the backup is of a whole store.
async fn restore_cluster(
    args: &Restore,
    wanted: &SpanSet,
    target: &Target,
    catalogue: &Catalogue,
    owned: Option<&SpanSet>,
    summary: &mut Summary,
    context: &Context,
) -> Result<(SpanSet, Option<Arc<Ownership>>), Failure> {
    let dir = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let dir = dir.join(format!("kvadmin-restore-{:016x}", rand::random::<u64>()));
    offline::require_outside(&dir)?;
    check_space(&dir, catalogue.files.iter().filter(|file| !file.is_segment()).map(|file| file.bytes).sum())
        .map_err(|failure| failure.and(": ").and(ADVICE))?;
    kv_vfs::create_dir(&RealVfs, &dir)?;
    let unfinished = UnfinishedDirectory::new(dir.clone());
    fill_without_segments(target, catalogue, &dir, context).await?;
    let files = OnDemandCopy::create(target.clone(), catalogue, &dir)?;
    let explain = |failure| files.cause_of(failure).on_full_disk(ADVICE);
    let ends = wanted.spans().first().zip(wanted.spans().last());
    let listed_keys = ends.map(|(first, last)| ScanRange { from: first.from.clone(), to: last.to.clone() });
    let options = RestoreOptions { node_id: catalogue.node_id, listed_keys, ..RestoreOptions::default() };
    let environment = Environment { vfs: files.clone(), ..environment() };
    let copied = catalogue.clone();
    let open = move || -> Result<_, Failure> {
        let outcome = finish(&environment, &copied, &dir, options)?;
        Ok((outcome, kv_lsm::restore::open_copy(&environment, &dir).map_err(failure)?))
    };
    let (outcome, store) = blocking(move || Ok(open())).await?.map_err(explain)?;
    let ownership = Ownership::of(&store);
    let owned = owned.cloned().unwrap_or_else(|| keys_of_cluster(ownership.as_deref(), wanted));
    let wanted = common(&owned, wanted);
    let rules = if args.current_only { Arc::default() } else { KeepRules::of(&store) };
    let has_versions = !rules.by_prefix().is_empty();
    let losses =
        outcome.repair.map(|report| BackupLosses::of(&report, &wanted, has_versions)).unwrap_or_default();
    for key in losses.keys() {
        message(&format!("{}: the value is lost, or may be outdated, in the backup", key_text(key)));
    }
    for gap in losses.gaps() {
        message(&format!("the backup is damaged: {gap}"));
    }
    summary.damaged += losses.keys().len() as u64;
    summary.has_gaps |= !losses.gaps().is_empty();
    let copier = Arc::new(Copier {
        wanted: wanted.clone(),
        losses,
        rules,
        client: context.patient_client()?,
        contents: store.snapshot(),
        clock_ahead: store.clock_offsets().unwrap_or_default().wall_offset_ms / 1000,
        overwrite: args.overwrite,
        dry_run: args.dry_run,
        budget: Budget::new(PARALLEL, BYTES_MAX),
    });
    if let Err(refusal) = check_buckets(&copier).await {
        store.stop();
        return Err(refusal);
    }
    let progress = ProgressLine::start(context.progress(), "restore", Unit::Bytes, TOTAL_FOLLOWS);
    let copied = copy_all(&copier, *summary, &progress).await;
    drop(progress);
    store.stop();
    drop(unfinished);
    *summary = copied.map_err(|failure| explain(failure).and("; run the command again to go on"))?;
    Ok((wanted, ownership))
}

/// Returns the keys that the cluster of a backup served. Warns if other groups had some of the wanted ones.
fn keys_of_cluster(ownership: Option<&Ownership>, wanted: &SpanSet) -> SpanSet {
    let Some(ownership) = ownership else { return KeySpan::default().into() };
    let owned: SpanSet = ownership
        .writable()
        .iter()
        .map(|range| KeySpan { from: range.from.clone(), to: range.to.clone() })
        .collect();
    if !wanted.without(&owned).is_empty() {
        message("this backup has only one group of a store, which did not own all of these keys");
    }
    owned
}

fn print(
    args: &Restore,
    catalogue: &Catalogue,
    summary: Summary,
    has_ended_loss: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let Summary { written, replaced, unchanged, different, expired, damaged, has_gaps, bytes, versions } =
        summary;
    let name = &catalogue.backup;
    if summary == Summary::default() && !has_ended_loss {
        let why = match &args.prefix {
            Some(Key(prefix)) if args.from.is_empty() && args.until.is_empty() => {
                format!("backup {name} has no key with the prefix '{}'", keys::format(prefix))
            }
            _ => format!("backup {name} has no key in these intervals"),
        };
        return Err(Failure::new(Exit::NotFound, why).of(&args.target.url));
    }
    let json = json!({
        "backup": name, "dry_run": args.dry_run, "written": written, "replaced": replaced, "unchanged": unchanged,
        "different": different, "expired": expired, "damaged": damaged, "bytes": bytes, "versions": versions,
    });
    let verb = if args.dry_run { "would write" } else { "wrote" };
    let mut text = format!(
        "{verb} {} of backup {name}, {}: {written} new, {replaced} replaced\n\
         {unchanged} had this value already, {different} have another value and were kept, {expired} have expired",
        count(written + replaced, "key"),
        count(bytes, "byte")
    );
    if versions != VersionCounts::default() {
        let VersionCounts { written, unchanged, left_out, .. } = versions;
        text += &format!(
            "\nversions and delete markers: {verb} {written}, {unchanged} were there already, {left_out} left out"
        );
    }
    context.out.result(&json, &text)?;
    if versions.renumbered > 0 {
        message(&format!(
            "{} got a new id, because this store has not reached the former one",
            count(versions.renumbered, "version")
        ));
    }
    if different > 0 {
        let kept = count(different, "key");
        message(&match has_ended_loss {
            true => format!("{kept} kept, which clients have written since the backup"),
            false => format!("{kept} kept: to replace them by the values of the backup, add --overwrite"),
        });
    }
    if summary.has_damage() {
        let mut lost = count(damaged, "key");
        if versions.damaged > 0 {
            lost += &format!(" and {}", count(versions.damaged, "version"));
        }
        let more = if has_gaps { ", and perhaps more," } else { "" };
        message(&format!(
            "{lost}{more} not restored, because backup {name} is damaged: try another one with --at"
        ));
        return Ok(Exit::Corruption);
    }
    Ok(if different + versions.left_out == 0 || has_ended_loss { Exit::Ok } else { Exit::Error })
}

async fn copy_all(
    copier: &Arc<Copier>,
    summary: Summary,
    progress: &ProgressLine,
) -> Result<Summary, Failure> {
    let found = copier.keys().map(|found| async {
        let (key, has_value) = found?;
        let of_key = |failure: Failure| failure.of(keys::format(&key));
        let (versions, mut current) =
            match copier.rules.rule_of(&key).filter(|_| key.len() <= KEPT_KEY_BYTES_MAX) {
                Some(_) => VersionCopy::new(copier, &key).run().await.map_err(of_key)?,
                None => Default::default(),
            };
        progress.advance(versions.bytes);
        if has_value && current.is_none() {
            let (done, bytes) = match copier.copy(&key).await {
                Err(_) if copier.is_damaged(&key).await => {
                    message(&format!("{}: the value is damaged in the backup", keys::format(&key)));
                    (Done::Damaged, 0)
                }
                copied => copied.map_err(of_key)?,
            };
            progress.advance(bytes);
            current = Some((done, bytes));
        }
        Ok::<_, Failure>((versions, current))
    });
    let add = |mut sum: Summary, (versions, current)| async move {
        sum.versions.add(versions);
        let Some((done, bytes)) = current else { return Ok(sum) };
        let (counter, bytes) = match done {
            Done::Written => (&mut sum.written, bytes),
            Done::Replaced => (&mut sum.replaced, bytes),
            Done::Unchanged => (&mut sum.unchanged, 0),
            Done::Different => (&mut sum.different, 0),
            Done::Expired => (&mut sum.expired, 0),
            Done::Refused => (&mut sum.versions.left_out, 0),
            Done::Damaged => (&mut sum.damaged, 0),
        };
        *counter += 1;
        sum.bytes += bytes;
        Ok(sum)
    };
    found.buffer_unordered(PARALLEL).try_fold(summary, add).await
}

/// First bytes of a value in a backup.
struct BackupHead {
    found: Found,
    /// The attributes as they are stored, with the ETag of S3.
    attributes: Bytes,
    /// `None` unless the value is an object.
    header: Option<Header>,
}

/// Copies keys from a backup to the cluster.
struct Copier {
    client: Client,
    /// The contents of the backup.
    contents: Snapshot,
    /// The selected keys that the cluster owned. Others are outdated or incomplete copies of a move.
    wanted: SpanSet,
    losses: BackupLosses,
    /// Prefixes whose versions are restored.
    rules: Arc<KeepRules>,
    /// Time by which the clock was ahead of log time when the backup was created, in seconds.
    clock_ahead: i64,
    overwrite: bool,
    dry_run: bool,
    budget: Budget,
}

impl Copier {
    /// Returns the wanted keys of the backup, each with true if it has a current value that is not doubtful. Omits parts of
    /// long values, and keys of the system. Dropping the stream ends the search.
    fn keys(self: &Arc<Self>) -> impl Stream<Item = Result<(Bytes, bool), Failure>> + use<> {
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
    fn ttl_of(&self, head: &BackupHead) -> Option<Ttl> {
        head.found
            .expires
            .time()
            .map_or(Some(Ttl::Never), |expires| lifetime(expires, self.clock_ahead, now()).map(Ttl::After))
    }

    /// Copies a key, and returns the length of its value.
    #[inline(never)]
    fn copy<'a>(self: &'a Arc<Self>, key: &'a Bytes) -> LocalBoxFuture<'a, Result<(Done, u64), Failure>> {
        Box::pin(async move {
            let (head, bytes) = self.head(key).await?;
            let Some(ttl) = self.ttl_of(&head) else { return Ok((Done::Expired, 0)) };
            let _share = self.budget.take(bytes.min(STREAM_BYTES)).await;
            for _ in 0..ATTEMPTS {
                let (done, expect) = match self.client.get_stream(key.clone()).await {
                    Err(error) if error.cause() == Some(Cause::KeysLost) => (Done::Written, STILL_LOST),
                    Err(error) => return Err(error.into()),
                    Ok(None) => (Done::Written, Expect::Absent),
                    Ok(Some(current)) => {
                        let expect = Expect::Revision(current.revision);
                        match Self::is_same(current, self.content(key, &head), bytes, &head.attributes)
                            .await?
                        {
                            None => continue,
                            Some(true) => return Ok((Done::Unchanged, bytes)),
                            Some(false) if self.overwrite => (Done::Replaced, expect),
                            Some(false) => return Ok((Done::Different, bytes)),
                        }
                    }
                };
                // Damage that showed only during the upload would leave its parts in the cluster.
                if head.found.value.len() as u64 != bytes {
                    self.content(key, &head).try_for_each(async |_| Ok(())).await?;
                }
                if self.dry_run {
                    return Ok((done, bytes));
                }
                let mut options = PutOptions::new().ttl(ttl).length(bytes);
                // A cluster with older nodes has no conditions for objects.
                if head.header.is_none() || self.client.can_join_parts(key.clone()).await? {
                    options = options.expect(expect);
                }
                let (content, attributes) = (self.content(key, &head), head.attributes.clone());
                match self.client.put_described(key.clone(), content, options, attributes).await {
                    Ok(_) => return Ok((done, bytes)),
                    // Another client has changed the key, or the outcome is unknown: compare again.
                    Err(Error::Refused { .. } | Error::Unknown(_)) => {}
                    Err(error) if error.cause() == Some(Cause::BucketState) => {
                        message(&format!("{}: {error}", keys::format(key)));
                        return Ok((Done::Refused, bytes));
                    }
                    Err(error) if head.attributes.is_empty() => return Err(error.into()),
                    Err(error) => return Err(failure_of_new_call(error)),
                }
            }
            Err(Failure::error("other clients change this key all the time"))
        })
    }

    /// Compares a value with content of this length and these attributes. Returns `None` if the value is replaced meanwhile.
    async fn is_same(
        mut value: ValueStream,
        content: impl Stream<Item = Result<Bytes, Failure>>,
        bytes: u64,
        attributes: &[u8],
    ) -> Result<Option<bool>, Failure> {
        // The ETag does not count: the same content has another one if it was uploaded in other parts.
        let attributes = Attributes::decode(attributes).unwrap_or_default().with_digests(Bytes::new());
        if value.value_bytes != bytes || value.info().attributes != attributes {
            return Ok(Some(false));
        }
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
    fn is_damaged<'a>(self: &'a Arc<Self>, key: &'a Bytes) -> LocalBoxFuture<'a, bool> {
        Box::pin(async move {
            let reading =
                async { self.content(key, &self.head(key).await?.0).try_for_each(async |_| Ok(())).await };
            reading.await.is_err_and(|failure| failure.exit == Exit::Corruption)
        })
    }

    /// Returns the first bytes of a key's value in the backup, and the length of its content.
    async fn head(self: &Arc<Self>, key: &Bytes) -> Result<(BackupHead, u64), Failure> {
        let key = key.clone();
        let head = self.read(move |copier| copier.read_head(&key)).await?;
        let bytes = head.header.map_or(head.found.value_bytes, |header| header.plan.total_bytes);
        Ok((head, bytes))
    }

    /// Reads a value of the backup.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> Result<Option<T>, StoreError> + Send + 'static,
    ) -> Result<T, Failure> {
        let copier = self.clone();
        let found = blocking(move || Ok(read(&copier))).await?.map_err(failure)?;
        found.ok_or_else(|| Failure::new(Exit::Corruption, "the backup lacks a part of the value"))
    }

    /// Returns the content of a key in the backup, piece by piece.
    fn content(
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
fn now() -> u64 {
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
