//! Takes each wanted key of one backup through its page, or else through the steps for a single key, and counts the results.

use std::cell::RefCell;
use std::sync::Arc;

use futures::future::LocalBoxFuture;

use super::PARALLEL;
use super::copier::{BackupKey, Copier};
use super::pages::{CopiedPage, PageCopier};
use super::summary::{Done, Summary, VersionCounts};
use super::versions::VersionCopy;
use crate::exit::Failure;
use crate::keys;
use crate::paged::{PagedWork, work_through};
use crate::progress::{ProgressLine, message};

/// Copies all wanted keys, and returns `summary` with their results.
pub(super) async fn copy_all(
    copier: &Arc<Copier>,
    summary: Summary,
    progress: &ProgressLine,
) -> Result<Summary, Failure> {
    let work =
        KeyRestore { copier, pages: PageCopier::begin(copier).await?, progress, summary: summary.into() };
    work_through(&work, copier.keys(), PARALLEL).await?;
    Ok(work.summary.into_inner())
}

struct KeyRestore<'a> {
    copier: &'a Arc<Copier>,
    pages: PageCopier<'a>,
    progress: &'a ProgressLine,
    summary: RefCell<Summary>,
}

impl PagedWork for KeyRestore<'_> {
    type Item = BackupKey;
    type Left = BackupKey;

    fn together(&self, page: Vec<BackupKey>) -> LocalBoxFuture<'_, Result<Vec<BackupKey>, Failure>> {
        Box::pin(async move {
            let CopiedPage { done, left } = self.pages.copy(page).await?;
            if !done.is_empty() {
                self.copier.failures().add_success();
            }
            self.progress.advance(done.iter().map(|(_, bytes)| bytes).sum());
            for current in done {
                self.summary.borrow_mut().add(VersionCounts::default(), Some(current));
            }
            Ok(left)
        })
    }

    fn alone(&self, found: BackupKey) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let mut versions = VersionCopy::new(self.copier, &found.key);
            let current = match self.copy_with_tags(&found, &mut versions).await {
                Ok(current) => {
                    self.copier.failures().add_success();
                    current
                }
                Err(failure) => self.copier.go_on_after(&keys::format(&found.key), failure).map(|()| None)?,
            };
            self.summary.borrow_mut().add(versions.counts, current);
            Ok(())
        })
    }
}

impl KeyRestore<'_> {
    async fn copy_with_tags(
        &self,
        found: &BackupKey,
        versions: &mut VersionCopy<'_>,
    ) -> Result<Option<(Done, u64)>, Failure> {
        let restores_tags = self.copier.overwrite && !self.copier.only_mends;
        match self.copy(found, versions).await? {
            Some((Done::Unchanged, _)) if restores_tags && self.copier.restore_tags(&found.key).await? => {
                Ok(Some((Done::Replaced, 0)))
            }
            current => Ok(current),
        }
    }

    /// Copies the versions and the current value of a key. Returns the result for that value, and its length.
    async fn copy(
        &self,
        BackupKey { key, has_value, .. }: &BackupKey,
        versions: &mut VersionCopy<'_>,
    ) -> Result<Option<(Done, u64)>, Failure> {
        if self.copier.has_versions(key) {
            versions.run().await?;
        }
        self.progress.advance(versions.counts.bytes);
        if !has_value || versions.current.is_some() || versions.has_current_failed {
            return Ok(versions.current);
        }
        let (done, bytes) = match self.copier.copy(key, versions.is_current_private).await {
            Err(_) if self.copier.is_damaged(key).await => {
                message(&format!("{}: the value is damaged in the backup", keys::format(key)));
                (Done::Damaged, 0)
            }
            copied => copied?,
        };
        self.progress.advance(bytes);
        Ok(Some((done, bytes)))
    }
}
