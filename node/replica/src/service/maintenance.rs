//! Maintenance on request: flush, compaction, checkpoint, verification. A job continues when its caller stops
//! waiting, and logs its result.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::admin::{CheckpointReport, CompactReport, TableSum, TablesReport};
use kv_api::blocking::run_blocking;
use kv_api::erased::{AnyValue, TypedFuture, erase};
use kv_api::report;
use kv_api::transport::run_to_end;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vfs::Vfs;
use tokio::sync::Semaphore;

use super::shared::Shared;

const LOG: &str = "kvnode::service::maintenance";

/// Delay after which a refused caller may try again.
const RETRY_AFTER_MS: u32 = 1_000;
/// Maximum number of maintenance jobs at a time. Each one uses a thread, and reads or writes much data.
const JOBS_MAX: usize = 4;

type ErasedJob = Box<dyn FnOnce() -> Result<AnyValue, StoreError> + Send>;

/// Slots for maintenance jobs.
#[derive(Debug)]
pub(super) struct MaintenanceSlots(Arc<Semaphore>);

impl Default for MaintenanceSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(JOBS_MAX)))
    }
}

impl MaintenanceSlots {
    fn run<T: Send + 'static>(
        &self,
        what: String,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> TypedFuture<'_, T, KvError> {
        TypedFuture::new(self.run_erased(what, Box::new(move || erase(work()))))
    }

    #[inline(never)]
    fn run_erased(&self, what: String, work: ErasedJob) -> BoxFuture<'_, Result<AnyValue, KvError>> {
        Box::pin(async move {
            let Ok(slot) = self.0.clone().try_acquire_owned() else {
                return Err(KvError::Busy { retry_after_ms: RETRY_AFTER_MS });
            };
            run_to_end(async move {
                let done = run_blocking(work).await;
                drop(slot);
                match done {
                    Ok(Ok(done)) => {
                        tracing::info!(target: LOG, "{what}: done");
                        Ok(done)
                    }
                    Ok(Err(error)) => {
                        tracing::warn!(target: LOG, %error, "{what}: not done");
                        Err(refused(&error))
                    }
                    Err(error) => Err(KvError::unknown(format!("{what} failed: {error}"))),
                }
            })
            .await
        })
    }
}

/// Runs a job to its end, if a slot is free.
pub(super) async fn run_job<T: Send + 'static>(
    shared: &Arc<Shared>,
    what: String,
    work: impl FnOnce(&Shared) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, KvError> {
    let node = shared.clone();
    shared.maintenance.run(what, move || work(&node)).await
}

/// Compacts a range of keys.
pub(super) async fn compact(shared: &Arc<Shared>, range: ScanRange) -> Result<CompactReport, KvError> {
    run_job(shared, "compaction of a range".into(), move |shared| {
        let store = &shared.store;
        // Flush before the tables are counted. Otherwise the flush that is part of the compaction would
        // change the counts.
        store.flush()?;
        let before = sum_of_tables(store);
        store.compact_range(&range)?;
        Ok(report!(CompactReport { node_id: shared.raft.id(), before, after: sum_of_tables(store) }))
    })
    .await
}

/// Behaviour if files of the data directory cannot be linked to a checkpoint, so that every file must be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WithoutLinks {
    /// Return an error: the caller has not allowed copies.
    Refuse,
    /// Copy the files.
    Copy,
}

/// Makes a checkpoint.
pub(super) async fn checkpoint(
    shared: &Arc<Shared>,
    dir: String,
    without_links: WithoutLinks,
) -> Result<CheckpointReport, KvError> {
    run_job(shared, format!("checkpoint in {dir}"), move |shared| {
        let (vfs, data_dir) = shared.store.data_dir();
        let path = new_directory(&**vfs, data_dir, &dir, without_links)?;
        match without_links {
            WithoutLinks::Refuse => shared.store.linked_checkpoint(&path).map_err(|error| match error {
                StoreError::Invalid(why) => needs_copies(&dir, &why),
                error => error,
            })?,
            WithoutLinks::Copy => shared.store.checkpoint(&path)?,
        }
        let files = vfs.list(&path)?;
        Ok(report!(CheckpointReport {
            node_id: shared.raft.id(),
            dir,
            files: files.len() as u64,
            bytes: files.iter().map(|file| file.len).sum(),
        }))
    })
    .await
}

/// Reads and checks all tables.
pub(super) async fn verify_tables(shared: &Arc<Shared>) -> Result<TablesReport, KvError> {
    run_job(shared, "verification of tables".into(), |shared| {
        let mut report = TablesReport::default();
        for (bytes, found) in shared.store.verify_tables() {
            report.tables += 1;
            report.bytes += bytes;
            report.damages.extend(found.err().map(|error| error.to_string()));
        }
        Ok(report)
    })
    .await
}

/// Converts the error of a job for the caller. Most errors become `Failed`, and not `Unavailable` as for a
/// read: clients repeat an unavailable call at once, which does not help here.
fn refused(error: &StoreError) -> KvError {
    match error {
        StoreError::Invalid(why) => KvError::invalid(why.clone()),
        damage if damage.is_damage() => KvError::corrupt(damage.to_string()),
        other => KvError::failed(other.to_string()),
    }
}

fn sum_of_tables(store: &Store) -> TableSum {
    let sum = |sum: TableSum, table: &kv_manifest::TableMeta| {
        report!(TableSum {
            tables: sum.tables + 1,
            bytes: sum.bytes + table.bytes,
            entries: sum.entries + table.entries,
        })
    };
    store.tables().iter().fold(TableSum::default(), sum)
}

/// Returns the path of a new directory for a checkpoint. The request may come from another machine. So
/// existing files are never changed, and files are copied only on request.
fn new_directory(
    vfs: &dyn Vfs,
    data_dir: &Path,
    dir: &str,
    without_links: WithoutLinks,
) -> Result<PathBuf, StoreError> {
    let refuse = |why: String| Err(StoreError::Invalid(format!("a checkpoint in {dir}: {why}")));
    let path = PathBuf::from(dir);
    let is_plain = |part: Component<'_>| matches!(part, Component::RootDir | Component::Normal(_));
    let is_usable = path.is_absolute() && path.components().all(is_plain);
    let (Some(parent), Some(name)) = (path.parent().filter(|_| is_usable), path.file_name()) else {
        return refuse("give an absolute path without . and .. on the machine of the node".into());
    };
    if !vfs.exists(parent)? {
        return refuse(format!("there is no directory {}", parent.display()));
    }
    // Resolve links: one of them may lead into the data directory.
    let (parent, data_dir) = (vfs.resolve(parent)?, vfs.resolve(&std::path::absolute(data_dir)?)?);
    let path = parent.join(name);
    if path.starts_with(&data_dir) || data_dir.starts_with(&path) {
        return refuse("give a path outside the data directory".into());
    }
    if vfs.exists(&path)? {
        return refuse("this path is there already: give a new one".into());
    }
    if without_links == WithoutLinks::Refuse && !vfs.same_file_system(&parent, &data_dir)? {
        let data_dir = data_dir.display();
        let why =
            format!("{data_dir}, the data directory, is on another file system, or in another mount of it");
        return Err(needs_copies(dir, &why));
    }
    Ok(path)
}

/// Returns the error for a checkpoint in `dir` to which no file can be linked.
fn needs_copies(dir: &str, why: &str) -> StoreError {
    StoreError::Invalid(format!(
        "a checkpoint in {dir} needs a copy of every file, because {why}: allow this with --copy, or give a path in the \
         file system and mount of the data directory"
    ))
}

#[cfg(test)]
mod tests {
    use kv_vfs::{IoMode, MemVfs};

    use super::*;

    /// Catches: a job that ends with its call, at the caller's deadline.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn job_continues_after_its_call_was_cancelled() {
        let slots = MaintenanceSlots::default();
        let (begun, has_begun) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let (done, is_done) = tokio::sync::oneshot::channel();
        let work = move || {
            begun.send(()).unwrap();
            released.recv().unwrap();
            done.send("done").unwrap();
            Ok(())
        };
        let same = MaintenanceSlots(slots.0.clone());
        let call = tokio::spawn(async move { same.run("a job".into(), work).await });
        has_begun.await.unwrap();
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
        assert_eq!(slots.0.available_permits(), JOBS_MAX - 1, "the job still has its slot");
        release.send(()).unwrap();
        assert_eq!(is_done.await.unwrap(), "done");
        // The job then releases its slot, so all slots can be taken.
        drop(slots.0.acquire_many(JOBS_MAX as u32).await.unwrap());
    }

    #[tokio::test]
    async fn number_of_jobs_is_limited() {
        let slots = MaintenanceSlots::default();
        let taken = slots.0.clone().acquire_many_owned(JOBS_MAX as u32).await.unwrap();
        let ask = || slots.run("a job".into(), || Ok(5));
        assert_eq!(ask().await, Err(KvError::Busy { retry_after_ms: RETRY_AFTER_MS }));
        drop(taken);
        assert_eq!(ask().await, Ok(5));
        let full = || Err::<(), _>(StoreError::NoRoom { why: "the disk is full".into() });
        let refused = slots.run("a job".into(), full).await;
        assert!(matches!(refused, Err(KvError::Failed(why)) if why.contains("the disk is full")));
    }

    #[test]
    fn checkpoint_needs_a_new_directory() {
        let disk = MemVfs::new();
        disk.create_dir_all(Path::new("/srv/data/sub")).unwrap();
        disk.create(Path::new("/srv/file"), IoMode::Buffered).unwrap();
        let ask = |dir: &str| new_directory(&disk, Path::new("/srv/data"), dir, WithoutLinks::Refuse);
        assert_eq!(ask("/srv/copy").unwrap(), Path::new("/srv/copy"));
        assert_eq!(ask("/srv/data-1").unwrap(), Path::new("/srv/data-1"), "beside /srv/data, not in it");
        for (dir, why) in [
            ("", "absolute path"),
            ("copy", "absolute path"),
            ("/srv/../copy", "absolute path"),
            ("/", "absolute path"),
            ("/srv/data", "outside"),
            ("/srv/data/sub/copy", "outside"),
            ("/srv", "outside"),
            ("/srv/file", "there already"),
            ("/srv/none/copy", "no directory /srv/none"),
        ] {
            let refused = ask(dir).unwrap_err().to_string();
            assert!(refused.contains(why), "{dir}: {refused}");
        }
    }
}
