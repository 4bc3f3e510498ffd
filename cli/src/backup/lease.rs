//! Keeps a prune from deleting parts that a running backup uses.
//!
//! Each running backup, and each prune, has an object in the folder `running`, and writes it again every 30 s.
//! If the owner crashes, other commands respect the object for ten more minutes. A backup first writes its
//! object, and then waits until no prune runs. A prune first writes its object, and then reads the objects of
//! the backups, to spare their parts. So if both start at once, at least one of them sees the other.
//!
//! The object of a prune names its process. Other commands on the same machine delete the object if the
//! process has ended. A process that is only suspended keeps it, because it could go on to delete parts.
//!
//! Some credentials and buckets do not allow that objects are deleted or replaced. There, a command writes further
//! objects `NAME.1`, `NAME.2` and so on instead of replacing `NAME`. Instead of deleting them, it writes `NAME.ended`,
//! and other commands ignore all of them from then on.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use futures::future::LocalBoxFuture;
use kv_objects::{PutPayload, StoredObject};
use tokio::time::{sleep, timeout};

use super::target::Target;
use crate::exit::Failure;
use crate::local;
use crate::progress::message;

/// Folder with the objects of running backups and prunes.
const RUNNING: &str = "running";
/// Common prefix of the names of the objects of prunes.
const PRUNE: &str = "running/prune-";
/// End of the name of the object that ends a lease.
const ENDED: &str = ".ended";
/// Time after which an object without a new write is ignored, in seconds.
const EXPIRES_AFTER: i64 = 600;
/// Time after the last write for which the owner relies on its object. Shorter than [`EXPIRES_AFTER`], so
/// that the owner stops before other commands ignore the object.
const VALID_FOR: Duration = Duration::from_secs(300);
/// Time between two writes of an object.
pub const RENEWAL: Duration = Duration::from_secs(30);
/// Time since the last write, in seconds, after which no request of a killed process is under way any more.
const REQUESTS_END_AFTER: i64 = 60;
/// Time between two checks whether a prune still runs.
const RETRY: Duration = Duration::from_secs(2);

/// Object of a running backup or prune.
pub struct Lease {
    target: Target,
    object: String,
    /// For a backup: the folders of its files, one per line. For a prune: see [`local::describe_process`].
    contents: String,
    /// Time of the last write. Not an `Instant`, which stands still while the machine is suspended.
    renewed: Mutex<SystemTime>,
    /// Number of further objects, because the first one cannot be replaced.
    further: AtomicU32,
}

impl Lease {
    /// Announces a backup that uses these folders. Call [`wait_for_prunes`](Self::wait_for_prunes) before you
    /// list their contents.
    ///
    /// # Errors
    /// The target cannot be written.
    pub async fn of_backup(target: &Target, backup: &str, folders: &[String]) -> Result<Self, Failure> {
        Self::take(target, format!("{RUNNING}/{backup}"), folders.join("\n")).await
    }

    /// Announces a prune: new backups wait for its end.
    ///
    /// # Errors
    /// The target cannot be written.
    pub async fn of_prune(target: &Target) -> Result<Self, Failure> {
        let process = local::describe_process(std::process::id()).unwrap_or_default();
        Self::take(target, format!("{PRUNE}{:016x}", rand::random::<u64>()), process).await
    }

    async fn take(target: &Target, object: String, contents: String) -> Result<Self, Failure> {
        let lease = Self {
            target: target.clone(),
            object,
            contents,
            renewed: Mutex::new(SystemTime::now()),
            further: AtomicU32::new(0),
        };
        lease.write(&lease.object).await?;
        Ok(lease)
    }

    /// Extends the lease. Fails if the lease may have expired: other commands may have ignored it since then.
    #[inline(never)]
    fn renew(&self) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.check()?;
            let now = SystemTime::now();
            let replaced = match self.further.load(Ordering::Relaxed) {
                0 => self.write(&self.object).await,
                _ => Err(Failure::error("cannot be replaced")),
            };
            if replaced.is_err() {
                let number = self.further.fetch_add(1, Ordering::Relaxed) + 1;
                self.write(&format!("{}.{number}", self.object)).await?;
            }
            *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = now;
            Ok(())
        })
    }

    async fn write(&self, object: &str) -> Result<(), Failure> {
        self.target.put(object, self.contents.clone().into()).await
    }

    /// Does `work`, and extends the lease meanwhile.
    ///
    /// # Errors
    /// Those of `work`, or the target cannot be written.
    pub async fn during<T>(&self, mut work: LocalBoxFuture<'_, Result<T, Failure>>) -> Result<T, Failure> {
        loop {
            match timeout(RENEWAL, work.as_mut()).await {
                Ok(done) => return done,
                // `work` pauses during this write. Otherwise `work` could end first, and the unfinished write
                // could create the object again after its deletion.
                Err(_) => self.renew().await?,
            }
        }
    }

    /// Checks that other commands still respect the lease. Call this before each step that relies on it.
    ///
    /// # Errors
    /// The lease may have expired, for instance because the machine was suspended.
    pub fn check(&self) -> Result<(), Failure> {
        let renewed = *self.renewed.lock().unwrap_or_else(PoisonError::into_inner);
        // If the clock was set back, `elapsed` fails. The lease then counts as just renewed.
        if renewed.elapsed().unwrap_or_default() < VALID_FOR {
            return Ok(());
        }
        let why = "this command was stopped for some minutes, and others may have changed the target meanwhile: \
                   run it again";
        Err(Failure::error(why).of(self.target.location()))
    }

    /// Returns once no prune runs.
    ///
    /// # Errors
    /// The target cannot be written or listed.
    pub async fn wait_for_prunes(&self) -> Result<(), Failure> {
        let mut is_announced = false;
        while self.other_prunes().await? > 0 {
            if !is_announced {
                message(
                    "waiting for a prune of this target to end; if it was killed, for up to 10 minutes, or until \
                     another prune on its machine succeeds",
                );
                is_announced = true;
            }
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// Returns the number of other prunes that may be running. Deletes the objects of prunes that have
    /// certainly ended.
    ///
    /// # Errors
    /// The target cannot be written or read.
    pub async fn other_prunes(&self) -> Result<usize, Failure> {
        let (mut running, mut ended) = (0, Vec::new());
        for (prune, age) in
            self.others().await?.into_iter().filter(|(other, _)| other.name.starts_with(PRUNE))
        {
            let Some(process) = self.target.get(&prune.name).await? else { continue };
            // Object storage may still do what a killed process has requested. A file system does not.
            let has_no_pending_requests = self.target.is_directory() || age >= REQUESTS_END_AFTER;
            if has_no_pending_requests && local::has_ended(&String::from_utf8_lossy(&process)) {
                ended.push(prune.name);
            } else {
                running += 1;
            }
        }
        // Without the right to delete, the objects expire.
        let _ = self.target.delete(ended).await;
        Ok(running)
    }

    /// Returns the folders that running backups use. Call this before the backups are listed: a backup writes
    /// its catalogue before it ends its lease.
    ///
    /// # Errors
    /// The target cannot be written or read.
    pub async fn folders_in_use(&self) -> Result<BTreeSet<String>, Failure> {
        let mut folders = BTreeSet::new();
        let others = self.others().await?;
        for (backup, _) in others.iter().filter(|(other, _)| !other.name.starts_with(PRUNE)) {
            let text = self.target.get(&backup.name).await?.unwrap_or_default();
            folders.extend(String::from_utf8_lossy(&text).lines().map(str::to_owned));
        }
        Ok(folders)
    }

    /// Returns the objects of other commands that have not expired, each with the seconds since its last write.
    #[inline(never)]
    fn others(&self) -> LocalBoxFuture<'_, Result<Vec<(StoredObject, i64)>, Failure>> {
        Box::pin(async move {
            // This writes the own object again. Its new modification time is the current time by the clock of the
            // target.
            self.renew().await?;
            let objects = self.target.list(RUNNING).await?;
            let now = self.now(&objects);
            let ended: Vec<String> = objects
                .iter()
                .filter_map(|object| Some(object.name.strip_suffix(ENDED)?.to_owned()))
                .collect();
            let is_other = |object: &StoredObject| {
                !belongs_to(&self.object, object) && !ended.iter().any(|lease| belongs_to(lease, object))
            };
            let mut others = Vec::new();
            for object in objects.into_iter().filter(is_other) {
                let age = now.saturating_sub(object.modified);
                // A clock was wrong, and the object would not expire before its date. Its owner may still run, so the
                // object is not deleted, but gets the current time.
                if now != i64::MIN
                    && age < -EXPIRES_AFTER
                    && let Some(contents) = self.target.get(&object.name).await?
                {
                    // Without the right to replace it, the object stays as it is.
                    let _ = self.target.put(&object.name, contents.into()).await;
                }
                if age < EXPIRES_AFTER {
                    others.push((object, age));
                }
            }
            Ok(others)
        })
    }

    /// Returns the time by the clock of the target: that of the last write of this lease. If the own objects are not
    /// listed, the time is unknown, and no object counts as expired.
    fn now(&self, objects: &[StoredObject]) -> i64 {
        let own = objects.iter().filter(|object| belongs_to(&self.object, object));
        own.map(|object| object.modified).max().unwrap_or(i64::MIN)
    }

    /// Deletes the objects of commands that ended without the right to delete them.
    pub async fn delete_expired(&self) {
        let Ok(objects) = self.target.list(RUNNING).await else { return };
        let now = self.now(&objects);
        let is_expired = |object: &StoredObject| now.saturating_sub(object.modified) >= EXPIRES_AFTER;
        let expired = objects.into_iter().filter(is_expired).map(|object| object.name).collect();
        // Without the right to delete, they stay.
        let _ = self.target.delete(expired).await;
    }

    /// Ends the lease. If its objects can neither be deleted nor marked as ended, they expire.
    pub async fn release(self) {
        let further = 1..=self.further.load(Ordering::Relaxed);
        let objects = further.map(|number| format!("{}.{number}", self.object)).chain([self.object.clone()]);
        if self.target.delete(objects.collect()).await.is_err() {
            let _ = self.target.put(&format!("{}{ENDED}", self.object), PutPayload::new()).await;
        }
    }
}

/// Returns true for the first object of a lease, for the further ones, and for the one that ends it.
fn belongs_to(lease: &str, object: &StoredObject) -> bool {
    object.name.strip_prefix(lease).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a prune that deletes parts of a backup that is being written, also if another prune ends
    /// meanwhile.
    #[tokio::test(start_paused = true)]
    async fn backups_and_prunes_know_of_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let target = Target::open(dir.path().to_str().unwrap()).unwrap();
        let folders = ["a".to_owned(), "b".to_owned()];
        let backup = Lease::of_backup(&target, "1", &folders).await.unwrap();
        backup.wait_for_prunes().await.unwrap();
        let prunes = [Lease::of_prune(&target).await.unwrap(), Lease::of_prune(&target).await.unwrap()];
        assert_eq!(prunes[0].folders_in_use().await.unwrap(), folders.clone().into());
        backup.release().await;
        assert_eq!(prunes[0].folders_in_use().await.unwrap(), BTreeSet::new());

        let backup = Lease::of_backup(&target, "2", &folders).await.unwrap();
        for prune in prunes {
            assert!(timeout(5 * RETRY, backup.wait_for_prunes()).await.is_err(), "a prune still runs");
            prune.release().await;
        }
        backup.wait_for_prunes().await.unwrap();
    }

    /// Catches: backups that wait for a killed prune, although another prune has succeeded; a prune of
    /// another machine that is taken for a killed one.
    #[tokio::test(start_paused = true)]
    async fn a_prune_ends_the_wait_for_a_killed_one() {
        let dir = tempfile::tempdir().unwrap();
        let target = Target::open(dir.path().to_str().unwrap()).unwrap();
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let killed = local::describe_process(child.id()).unwrap();
        target.put(&format!("{PRUNE}1"), killed.clone().into()).await.unwrap();
        let prune = Lease::of_prune(&target).await.unwrap();
        assert_eq!(prune.other_prunes().await.unwrap(), 0);
        assert_eq!(target.list(RUNNING).await.unwrap().len(), 1, "only the object of the new prune is left");
        // The same process number on another machine: that process may still run.
        target.put(&format!("{PRUNE}2"), format!("elsewhere {killed}").into()).await.unwrap();
        assert_eq!(prune.other_prunes().await.unwrap(), 1);
        let another = Lease::of_prune(&target).await.unwrap();
        assert_eq!(another.other_prunes().await.unwrap(), 2, "`prune`, and the one on the other machine");
    }

    /// Catches: a long prune or backup that other commands take for a crashed one; a command that goes on after
    /// a long pause, although its lease has expired.
    #[tokio::test(start_paused = true)]
    async fn a_lease_lasts_as_long_as_its_work() {
        let dir = tempfile::tempdir().unwrap();
        let target = Target::open(dir.path().to_str().unwrap()).unwrap();
        let lease = Lease::of_prune(&target).await.unwrap();
        let before = *lease.renewed.lock().unwrap();
        let work = async {
            // Long enough for one renewal.
            sleep(RENEWAL * 3 / 2).await;
            lease.check()
        };
        lease.during(Box::pin(work)).await.unwrap();
        assert!(*lease.renewed.lock().unwrap() > before);
        // An expired lease cannot be renewed, and stays expired after the attempt.
        *lease.renewed.lock().unwrap() -= VALID_FOR;
        for expired in [lease.check(), lease.renew().await, lease.check()] {
            assert!(expired.unwrap_err().to_string().contains("run it again"));
        }
    }
}
