//! `restore --prefix` and `restore --from`: write some keys of a backup to a running cluster.
//!
//! Backup -> temporary data directory -> keys that the cluster lacks. Each key is compared first, so the command can be
//! repeated after an interruption. Of a store with several groups, it reads those that had such keys, one at a time.

mod copier;
mod merge;
mod pages;
mod summary;
mod unmended;
mod versions;
mod work;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kv_api::ranges::{KeySpan, SpanSet};
use kv_lsm::keeping::KeepRules;
use kv_lsm::{Environment, Ownership, ScanRange};
use kv_tools::repair::RestoreOptions;
use kv_vfs::RealVfs;
use tokio::sync::OnceCell;

use self::copier::Copier;
use self::summary::{Summary, print};
use self::versions::check_buckets;
use self::work::copy_all;
use super::restore::{check_space, chosen, fill_without_segments, finish, group_in};
use super::restore_loss::LossRepair;
use crate::args::{Key, Restore};
use crate::backup::Catalogue;
use crate::backup::losses::BackupLosses;
use crate::backup::on_demand::OnDemandCopy;
use crate::backup::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::{UnfinishedDirectory, blocking};
use crate::offline;
use crate::offline::{environment, failure};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::stored::kept::key_text;
use crate::tree::{BYTES_MAX, Budget};

/// Maximum number of single keys that are copied at the same time, and of the batches of one page.
const PARALLEL: usize = 16;
/// Advice for a temporary directory that is too small.
const ADVICE: &str = "name another directory with --temp-dir";

/// Runs the command.
///
/// # Errors
/// There is no backup, or it is damaged; there is no space for a copy of it; no node answers; or the user lacks a right.
pub async fn run(args: Restore, context: &mut Context) -> Result<Exit, Failure> {
    let wanted = wanted_keys(&args)?;
    let target = Target::open(&args.target.url)?.with_keys(args.target.keys()?);
    let catalogue = chosen(&target, args.at.as_deref()).await?;
    // Sends the first request with the short default deadline, so that a wrong address fails soon.
    context.client()?.limits().await?;
    let mut summary = Summary::default();
    let mut loss = if args.mend { None } else { LossRepair::begin(&context.client()?, &wanted).await? };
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
    let has_ended_loss = match loss.filter(|_| !args.dry_run && !summary.has_damage() && summary.failed == 0)
    {
        Some(loss) => loss.end(&context.client()?).await?,
        None => false,
    };
    match print(&args, &catalogue, summary, has_ended_loss, context)? {
        Exit::Ok if args.mend && !args.dry_run => Box::pin(unmended::report(&wanted, context)).await,
        exit => Ok(exit),
    }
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
        Ok((outcome, kv_tools::repair::open_copy(&environment, &dir).map_err(failure)?))
    };
    let (outcome, store) = blocking(move || Ok(open())).await?.map_err(explain)?;
    let ownership = Ownership::of(&store);
    let owned = owned.cloned().unwrap_or_else(|| {
        let owned = keys_of_cluster(ownership.as_deref());
        summary.lacks_groups = !wanted.without(&owned).is_empty();
        owned
    });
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
        only_mends: args.mend,
        dry_run: args.dry_run,
        budget: Budget::new(PARALLEL, BYTES_MAX),
        files: files.clone(),
        failures: Mutex::default(),
        published: AtomicU64::new(0),
        store_clock: OnceCell::new(),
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
    summary.published += copier.published.load(Relaxed);
    let failures = copier.failures();
    summary.failed += failures.count();
    summary.failure = summary.failure.or((failures.count() > 0).then(|| failures.exit()));
    Ok((wanted, ownership))
}

/// Returns the keys that the cluster of a backup served.
fn keys_of_cluster(ownership: Option<&Ownership>) -> SpanSet {
    let Some(ownership) = ownership else { return KeySpan::default().into() };
    ownership
        .writable()
        .iter()
        .map(|range| KeySpan { from: range.from.clone(), to: range.to.clone() })
        .collect()
}
