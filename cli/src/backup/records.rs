//! Tells the cluster of its backups, so that it notices when they stop. Each group has its own record of a target.

use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use kv_api::backups::{BackupEvent, BackupOutcome, BackupRecord, CreatedBackup, target_id};
use kv_api::ranges::GroupId;
use kv_objects::StorageUrl;
use kv_vfs::RealVfs;

use super::Catalogue;
use crate::context::Context;
use crate::exit::Failure;
use crate::progress::message;

/// An event, and its group; `None`: the cluster in `--endpoints`.
type GroupEvent = (Option<GroupId>, BackupEvent);

/// A target, by the name under which the cluster remembers it.
pub struct RecordedTarget(String);

impl RecordedTarget {
    /// Names a directory by its absolute path, and other storage by its URL without credentials.
    ///
    /// # Errors
    /// The location is invalid.
    pub fn at(location: &str) -> Result<Self, Failure> {
        let url: StorageUrl = location.parse()?;
        Ok(Self(match url.directory() {
            Some(directory) => kv_vfs::resolved(&RealVfs, directory)?.display().to_string(),
            None => url.without_credentials(),
        }))
    }

    /// Names a target by its id, which only [`Self::forget`] accepts.
    pub fn with_id(id: &str) -> Self {
        Self(id.to_owned())
    }

    /// Announces backups with this period, and returns the name of the newest verified one. A failure is only a warning.
    ///
    /// Call it before the target is opened. Then a job that never succeeds is missed, too.
    pub async fn expect_every(&self, period: Duration, context: &Context) -> Option<String> {
        let every_seconds = u32::try_from(period.as_secs().max(1)).unwrap_or(u32::MAX);
        let told = self.tell_all(BackupEvent::Expected { every_seconds }, context).await;
        let warn =
            |failure: &Failure| message(&format!("the cluster has not recorded the period: {failure}"));
        told.inspect_err(warn).ok()?.into_iter().find_map(|record| record.verified)
    }

    /// Checks that the cluster expects no backups in this target, which has none. It expects some if one has succeeded there.
    /// With `is_scheduled`, it also expects some if one has succeeded in any other target.
    ///
    /// # Errors
    /// The cluster expects backups, or does not answer.
    pub async fn require_unexpected(&self, is_scheduled: bool, context: &Context) -> Result<(), Failure> {
        let recount = false;
        let mut backups = context.client()?.admin().read_overview(recount).await?.backups;
        backups.retain(|record| record.has_succeeded);
        let id = target_id(&self.0);
        let why = if backups.iter().any(|record| record.target == id) {
            "the cluster has made some there: is the disk mounted?"
        } else if is_scheduled && !backups.is_empty() {
            "the cluster has some in other targets, which `kvadmin cluster health` lists: is the name right?"
        } else {
            return Ok(());
        };
        let advice = "To begin there, run the command once with --init, or `kvadmin backup forget` for each former \
                      target. If the name is wrong, forget this one";
        Err(Failure::error(format!("has no backup, but {why} {advice}")).of(&self.0))
    }

    /// Records a backup in each group that it has copied. A failure is only a warning.
    pub async fn record(&self, catalogue: &Catalogue, outcome: BackupOutcome, context: &Context) {
        let event = |Catalogue { backup, revision, .. }: &Catalogue| {
            BackupEvent::Created(CreatedBackup { name: backup.clone(), revision: *revision, outcome })
        };
        let of_groups = catalogue.groups.iter().map(|group| (Some(group.group), event(&group.catalogue)));
        let events = of_groups.chain(catalogue.groups.is_empty().then(|| (None, event(catalogue))));
        if let Err(failure) = self.tell(events.collect(), context).await {
            message(&format!("the backup is complete, but the cluster has not recorded it: {failure}"));
        }
    }

    /// Removes the records. Returns false if there was none.
    ///
    /// # Errors
    /// A group does not answer, or refuses.
    pub async fn forget(&self, context: &Context) -> Result<bool, Failure> {
        Ok(!self.tell_all(BackupEvent::Forgotten, context).await?.is_empty())
    }

    /// [`Self::tell`] for all groups of the store, or for the one in `--group`.
    async fn tell_all(&self, event: BackupEvent, context: &Context) -> Result<Vec<BackupRecord>, Failure> {
        let store = match context.global.group {
            Some(_) => None,
            None => context.client()?.admin().store_status().await?,
        };
        let events = match store {
            Some(store) => store.groups.into_keys().map(|group| (Some(group), event.clone())).collect(),
            None => vec![(None, event)],
        };
        self.tell(events, context).await
    }

    /// Returns the records that the groups had before. A group that fails does not stop the others.
    #[inline(never)]
    fn tell<'a>(
        &'a self,
        events: Vec<GroupEvent>,
        context: &'a Context,
    ) -> LocalBoxFuture<'a, Result<Vec<BackupRecord>, Failure>> {
        Box::pin(async move {
            let client = context.client()?;
            let tell = async |(group, event): GroupEvent| {
                let told = async {
                    let admin = match group {
                        Some(group) => client.of_group(group).await?.admin(),
                        None => client.admin(),
                    };
                    admin.record_backup(&self.0, &event).await.map_err(Failure::from)
                };
                told.await.map_err(|failure: Failure| match group {
                    Some(group) => failure.of(format!("group {group}")),
                    None => failure,
                })
            };
            join_all(events.into_iter().map(tell)).await.into_iter().filter_map(Result::transpose).collect()
        })
    }
}
