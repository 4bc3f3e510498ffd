//! Copies the versions and delete markers of a key from a backup, with their ids, write times and locks.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::buckets::{BucketSettings, ObjectLabels, split_key};
use kv_api::ranges::KeySpan;
use kv_api::versions::{NULL_ID, VersionChoice, VersionEdit, VersionFacts, VersionTerms};
use kv_client::{Batch, BrowseVersions, BucketCalls, Cause, Ttl, UserRole, VersionCalls, own_user};
use kv_lsm::ScanRange;
use kv_lsm::keeping::{VersionScan, VersionStep, history_of, kept_key};
use kv_vlog::BUCKET_PREFIX;
use serde::Serialize;

use super::merge::{ComparedVersion, VersionMerge, merge};
use super::{Copier, Done};
use crate::exit::{Exit, Failure, failure_of_new_call};
use crate::keys;
use crate::progress::message;
use crate::stored::kept::{facts_of, key_text};
use crate::tree::STREAM_BYTES;

/// Result for the current value of a key, and its length in bytes.
type CurrentResult = (Done, u64);

/// Maximum number of versions of one key. Their comparison needs about 300 bytes for each.
const VERSIONS_MAX: usize = 250_000;
/// An id that no version has.
const UNUSED_ID: u64 = 1;
const ALTERNATIVE: &str = "--current-only restores the current values without their versions and locks";

/// Numbers of versions by what happened to them. Current values and delete markers count, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct VersionCounts {
    pub written: u64,
    pub unchanged: u64,
    /// See [`VersionMerge::left_out`].
    pub left_out: u64,
    pub damaged: u64,
    /// Those of `written` that have a new id.
    pub renumbered: u64,
    pub bytes: u64,
}

impl VersionCounts {
    pub(super) fn add(&mut self, other: Self) {
        self.written += other.written;
        self.unchanged += other.unchanged;
        self.left_out += other.left_out;
        self.damaged += other.damaged;
        self.renumbered += other.renumbered;
        self.bytes += other.bytes;
    }
}

/// Checks that the cluster accepts the versions and locks of the wanted keys.
pub(super) async fn check_buckets(copier: &Arc<Copier>) -> Result<(), Failure> {
    let Copier { client, rules, wanted, .. } = &**copier;
    let prefixes =
        rules.by_prefix().keys().filter(|prefix| wanted.within(&KeySpan::prefix(prefix)).next().is_some());
    for (name, _) in prefixes.filter_map(|prefix| split_key(prefix)) {
        if own_user(client)
            .await
            .map_err(failure_of_new_call)?
            .is_some_and(|own| own.user.role != UserRole::Admin)
        {
            return Err(Failure::new(
                Exit::Refused,
                format!("the versions of {name} need the role admin. {ALTERNATIVE}"),
            ));
        }
        let key = [BUCKET_PREFIX, name.as_bytes()].concat();
        // If the settings are damaged, the cluster refuses the first lock that it cannot keep.
        let stored = copier.read(move |copier| copier.contents.get(&key, None)).await.ok();
        let before = stored.and_then(|found| BucketSettings::decode(&found.value).ok()?.versioning);
        let had_locks = before.is_some_and(|versioning| versioning.has_locks);
        let listed = BucketCalls::new(client).list(Some(name)).await.map_err(failure_of_new_call)?.pop();
        let (lacking, options) = match listed.and_then(|status| status.settings.versioning) {
            Some(now) if now.has_locks || !had_locks => continue,
            Some(_) => ("object lock", "--object-lock"),
            None if had_locks => ("versions", "--keep-versions forever --object-lock"),
            None => ("versions", "--keep-versions forever"),
        };
        return Err(Failure::error(format!(
            "the bucket {name} has {lacking} in the backup, but not in the cluster: first run \
             `kvadmin bucket set {name} {options}`. {ALTERNATIVE}"
        )));
    }
    Ok(())
}

/// The restore of the versions of one key.
pub(super) struct VersionCopy<'a> {
    copier: &'a Arc<Copier>,
    key: &'a Bytes,
    counts: VersionCounts,
    /// Length of the backup's current value, if that was inserted.
    current_bytes: Option<u64>,
}

impl<'a> VersionCopy<'a> {
    pub(super) fn new(copier: &'a Arc<Copier>, key: &'a Bytes) -> Self {
        Self { copier, key, counts: VersionCounts::default(), current_bytes: None }
    }

    /// Inserts the versions that the cluster lacks. Also returns the result for the current value, if that was one of them.
    #[inline(never)]
    pub(super) fn run(
        mut self,
    ) -> LocalBoxFuture<'a, Result<(VersionCounts, Option<CurrentResult>), Failure>> {
        Box::pin(async move {
            let mut backup = self.in_backup().await?;
            // A repair may have lost the latest version, and left the older ones.
            let has_latest = backup.first().is_some_and(|first| {
                !self.is_withheld(&first.facts) && (first.facts.is_marker || first.facts.is_current())
            });
            backup.retain(|version| !self.is_withheld(&version.facts));
            let cluster = self.in_cluster(&backup).await?;
            if backup.len().max(cluster.len()) > VERSIONS_MAX {
                return Err(Failure::error(format!(
                    "the key has over {VERSIONS_MAX} versions. {ALTERNATIVE}"
                )));
            }
            let mut merged = merge(&backup, &cluster, has_latest, self.copier.overwrite);
            if let Some(latest) = merged.in_front.first()
                && !self.is_usable(&latest.facts).await?
            {
                merged = merge(&backup, &cluster, false, self.copier.overwrite);
            }
            let VersionMerge { in_front, behind, left_out } = merged;
            self.counts.unchanged = (backup.len() - in_front.len() - behind.len()) as u64 - left_out;
            self.counts.left_out = left_out;
            if left_out > 0 {
                message(&format!(
                    "{}: left out {left_out} of its versions, which conflict with its present state",
                    keys::format(self.key)
                ));
            }
            self.insert_in_front(in_front).await?;
            let done = if cluster.first().is_none_or(|latest| !latest.facts.is_current()) {
                Done::Written
            } else {
                Done::Replaced
            };
            let current = self.current_bytes.map(|bytes| (done, bytes));
            for version in &behind {
                self.insert(version).await?;
            }
            Ok((self.counts, current))
        })
    }

    fn calls(&self) -> VersionCalls<'a> {
        VersionCalls::new(&self.copier.client)
    }

    fn stored_key(&self, facts: &VersionFacts) -> Bytes {
        match facts.replaced_at {
            None => self.key.clone(),
            Some(_) => kept_key(self.key, if facts.is_null { NULL_ID } else { facts.id }),
        }
    }

    fn is_withheld(&self, facts: &VersionFacts) -> bool {
        let losses = &self.copier.losses;
        losses.withholds(&self.stored_key(facts))
            || facts.replaced_at.is_some() && losses.withholds(&history_of(self.key).from)
    }

    /// Returns false if the version is damaged, or has expired.
    async fn is_usable(&self, facts: &VersionFacts) -> Result<bool, Failure> {
        let stored = self.stored_key(facts);
        Ok(!self.copier.is_damaged(&stored).await
            && self.copier.ttl_of(&self.copier.head(&stored).await?.0).is_some())
    }

    async fn in_backup(&self) -> Result<Vec<ComparedVersion>, Failure> {
        let range = ScanRange::between(&self.key[..]..=&self.key[..]);
        let list = move |copier: &Copier| {
            let mut scan = VersionScan::new(&copier.contents, range, None)?;
            let mut versions = Vec::new();
            let mut budget = u64::MAX;
            while versions.len() <= VERSIONS_MAX
                && let VersionStep::Version(found) = scan.next_within(&mut budget)?
            {
                let written_at = found.item.written_at().map(u64::from);
                versions.push(ComparedVersion::new(
                    facts_of(&found.stamp),
                    written_at,
                    &found.item.attributes(),
                ));
            }
            Ok(Some(versions))
        };
        self.copier.read(list).await
    }

    async fn in_cluster(&self, backup: &[ComparedVersion]) -> Result<Vec<ComparedVersion>, Failure> {
        let listed = self.calls().list(BrowseVersions::key(self.key.clone())).take(VERSIONS_MAX + 1);
        let listed =
            listed.map_ok(|it| ComparedVersion::new(it.facts, it.stored.written_at, &it.stored.attributes));
        match listed.try_collect().await {
            Err(error) if error.cause() == Some(Cause::KeysLost) => {}
            listed => return Ok(listed?),
        }
        // A lost range has no list, but answers for each version that exists.
        let mut found: Vec<ComparedVersion> = Vec::new();
        for choice in
            [VersionChoice::Latest].into_iter().chain(backup.iter().map(|it| VersionChoice::Id(it.facts.id)))
        {
            match self.calls().info(self.key.clone(), choice).await {
                Ok(Some((facts, stored))) => {
                    found.push(ComparedVersion::new(facts, stored.written_at, &stored.attributes))
                }
                Err(error) if error.cause() != Some(Cause::KeysLost) => return Err(error.into()),
                _ if found.is_empty() => break,
                _ => {}
            }
        }
        Ok(found)
    }

    /// Inserts the latest version first, so that no client sees an older one as the value. If the cluster gives them new
    /// ids, only the opposite order keeps theirs.
    async fn insert_in_front(&mut self, mut versions: Vec<ComparedVersion>) -> Result<(), Failure> {
        if let [latest, _, ..] = versions[..]
            && !self.copier.dry_run
        {
            // This changes nothing, and returns the revision of the group.
            let removal = VersionEdit::Remove { bypasses_governance: false };
            let keeps_ids = match self.calls().edit(self.key.clone(), UNUSED_ID, removal).await {
                Err(error) if error.cause() == Some(Cause::KeysLost) => {
                    self.insert(&latest).await?;
                    let keeps_id = self.counts.renumbered == 0;
                    if keeps_id {
                        versions.remove(0);
                    }
                    keeps_id
                }
                revision => latest.facts.id <= revision?,
            };
            if !keeps_ids {
                versions.reverse();
            }
        }
        for version in &versions {
            self.insert(version).await?;
        }
        Ok(())
    }

    #[inline(never)]
    fn insert<'b>(&'b mut self, version: &'b ComparedVersion) -> LocalBoxFuture<'b, Result<(), Failure>> {
        Box::pin(async move {
            let Self { copier, key, .. } = *self;
            let facts = version.facts;
            let stored = self.stored_key(&facts);
            if copier.is_damaged(&stored).await {
                message(&format!("{}: the value is damaged in the backup", key_text(&stored)));
                self.counts.damaged += 1;
                return Ok(());
            }
            let (head, bytes) = copier.head(&stored).await?;
            let Some(ttl) = copier.ttl_of(&head) else { return Ok(()) };
            if !copier.dry_run {
                let _share = copier.budget.take(bytes.min(STREAM_BYTES)).await;
                let content = copier.content(&stored, &head);
                // The ETag of a native value must not depend on a new id.
                let named =
                    ObjectLabels::with_etag_revision(&head.attributes, facts.id).filter(|_| !facts.is_marker);
                let attributes = named.unwrap_or(head.attributes);
                let written_at = version.written_at.and_then(|time| time.try_into().ok());
                let terms = VersionTerms::Restored { facts, written_at };
                let revision = if ttl == Ttl::Never {
                    self.calls().put(key.clone(), content, bytes, attributes, terms).await?
                } else {
                    let upload = copier.client.upload(key.clone(), content).await?;
                    copier
                        .client
                        .commit(Batch::new().put_upload(upload, ttl).described(attributes).stamped(terms))
                        .await?
                };
                self.counts.renumbered += u64::from(revision < facts.id);
            }
            self.counts.written += 1;
            self.counts.bytes += bytes;
            if facts.replaced_at.is_none() {
                self.current_bytes = Some(bytes);
            }
            Ok(())
        })
    }
}
