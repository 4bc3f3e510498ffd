//! Copies the versions and delete markers of a key from a backup, with their ids, write times and locks.
//!
//! The newest version comes first, and each one is a single write. So no older version is ever the value of the key, and the
//! command can be interrupted anywhere.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::buckets::{AclMark, BucketSettings, ObjectLabels, split_key};
use kv_api::listing::ListedKey;
use kv_api::names::shell_word;
use kv_api::ranges::{KeySpan, STILL_LOST};
use kv_api::system_keys::BUCKET_PREFIX;
use kv_api::versions::{NULL_ID, VersionChoice, VersionEdit, VersionFacts, VersionTerms};
use kv_client::{
    Batch, BrowseVersions, BucketCalls, Cause, Error, Expect, Ttl, UserRole, VersionCalls, own_user,
};
use kv_lsm::keeping::{VersionScan, VersionStep, history_of, kept_key};
use kv_lsm::{PartsName, ScanRange};

use super::copier::{ATTEMPTS, BUSY, Copier, now};
use super::merge::{ComparedVersion, PAGE_VERSIONS, UNUSED_ID, VersionMerge, VersionPlace, lock_edits};
use super::summary::{Done, VersionCounts};
use super::unmended::is_readable;
use crate::exit::{Exit, Failure};
use crate::keys;
use crate::progress::message;
use crate::stored::kept::facts_of;
use crate::tree::STREAM_BYTES;
use crate::versions::{has_content, lock_text};

const ALTERNATIVE: &str = "--current-only restores the current values without their versions and locks";
const REMOVAL: VersionEdit = VersionEdit::Remove { bypasses_governance: false };

/// Checks that the cluster accepts the versions and locks of the wanted keys.
pub(super) async fn check_buckets(copier: &Arc<Copier>) -> Result<(), Failure> {
    let Copier { client, rules, wanted, .. } = &**copier;
    let prefixes =
        rules.by_prefix().keys().filter(|prefix| wanted.within(&KeySpan::prefix(prefix)).next().is_some());
    for (name, _) in prefixes.filter_map(|prefix| split_key(prefix)) {
        if own_user(client).await?.is_some_and(|own| !own.user.has_role(UserRole::Admin)) {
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
        let listed = match BucketCalls::new(client).list(Some(name)).await {
            Err(Error::Denied(_)) => {
                let why = format!("the versions of {name} need access to the whole bucket. {ALTERNATIVE}");
                return Err(Failure::new(Exit::Refused, why));
            }
            listed => listed?.pop(),
        };
        let (lacking, options) = match listed.and_then(|status| status.settings.versioning) {
            Some(now) if now.has_locks || !had_locks => continue,
            Some(_) => ("object lock", "--object-lock"),
            None if had_locks => ("versions", "--keep-versions forever --object-lock"),
            None => ("versions", "--keep-versions forever"),
        };
        return Err(Failure::error(format!(
            "the bucket {name} has {lacking} in the backup, but not in the cluster: first run \
             `kvadmin bucket set {word} {options}`. {ALTERNATIVE}",
            word = shell_word(name)
        )));
    }
    Ok(())
}

/// Reason why a version was not written.
enum Unwritten {
    /// A client has written the key since its versions were listed.
    Overtaken,
    Failed(Failure),
}

impl<T: Into<Failure>> From<T> for Unwritten {
    fn from(failure: T) -> Self {
        Self::Failed(failure.into())
    }
}

/// The restore of the versions of one key.
pub(super) struct VersionCopy<'a> {
    copier: &'a Arc<Copier>,
    key: &'a Bytes,
    pub counts: VersionCounts,
    /// Result for the backup's current value, and its length. `None` if it is not the value of the key.
    pub current: Option<(Done, u64)>,
    /// True if that value has failed. A copy of it would lack its id and lock.
    pub has_current_failed: bool,
    /// True if the cluster has that value as a version without the ACL `public-read`.
    pub is_current_private: bool,
    /// True if the key is in a range that waits for its restore.
    is_lost: bool,
    last_long: Option<LongVersion>,
    /// Parts whose sharers were mended last.
    mended_parts: Option<PartsName>,
}

/// A version in the cluster whose parts the next older ones may share, as they do in the backup.
#[derive(Clone, Copy)]
struct LongVersion {
    parts: PartsName,
    id: u64,
    /// True if this command has read or written its value.
    is_intact: bool,
}

impl<'a> VersionCopy<'a> {
    pub(super) fn new(copier: &'a Arc<Copier>, key: &'a Bytes) -> Self {
        Self {
            copier,
            key,
            counts: VersionCounts::default(),
            current: None,
            has_current_failed: false,
            is_current_private: false,
            is_lost: false,
            last_long: None,
            mended_parts: None,
        }
    }

    /// Inserts the versions that the cluster lacks, and mends the others.
    #[inline(never)]
    pub(super) fn run(&mut self) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS {
                match self.attempt().await {
                    // Only the first write has a condition, so no write is counted twice.
                    Err(Unwritten::Overtaken) => {}
                    Err(Unwritten::Failed(failure)) => return Err(failure),
                    Ok(()) => return Ok(()),
                }
            }
            Err(Failure::error(BUSY))
        })
    }

    async fn attempt(&mut self) -> Result<(), Unwritten> {
        let mut merge = self.compare().await?;
        let mut pages = pages_in_backup(self.copier, self.key);
        while let Some(page) = pages.try_next().await? {
            let twins = merge.twins(&page).await?;
            for version in &page {
                match self.restore(version, twins.get(&version.facts.id), &mut merge).await {
                    Err(Unwritten::Failed(failure)) => {
                        self.has_current_failed |= version.facts.is_current();
                        self.copier.go_on_after(&self.name(version), failure)?;
                    }
                    done => done?,
                }
            }
        }
        if self.counts.left_out > 0 {
            message(&format!(
                "{}: left out {} of its versions, which are newer than its value, and would replace or delete it. To get \
                 them, delete the key, and run the command again",
                keys::format(self.key),
                self.counts.left_out
            ));
        }
        Ok(())
    }

    async fn restore(
        &mut self,
        version: &ComparedVersion,
        twin: Option<&ComparedVersion>,
        merge: &mut VersionMerge<'_>,
    ) -> Result<(), Unwritten> {
        if self.is_withheld(&version.facts) {
            // Another backup may have it.
            if let Some(place) = merge.place(version, false) {
                merge.passed(place.id);
            }
            return Ok(());
        }
        if let Some(stripped) = merge.stripped_twin(version)
            && self.has_content_of(&stripped, version).await?
        {
            merge.passed(version.facts.id);
            return self.replace_stripped(&stripped, version).await;
        }
        if let Some(twin) = twin {
            merge.passed(twin.facts.id);
            return self.complete(twin, version).await;
        }
        if self.copier.only_mends {
            self.counts.skipped += 1;
            return Ok(());
        }
        let may_replace = self.copier.overwrite && version.facts.is_current();
        let stand_in = merge.stand_in_for(version);
        let Some(mut place) = stand_in.or(merge.place(version, may_replace || merge.current().is_none()))
        else {
            self.counts.left_out += 1;
            return Ok(());
        };
        if place.is_newest && !version.facts.is_marker && !version.facts.is_current() {
            merge.passed(self.hide_with_marker(version, place.id).await?);
            place =
                merge.place(version, false).ok_or_else(|| Failure::error("no id is free for the version"))?;
        }
        if !place.is_newest {
            // Also if it fails: the next run must find its id free.
            merge.passed(place.id);
        }
        let mut start = if place.is_newest && !may_replace { self.if_absent() } else { Batch::new() };
        if stand_in.is_some() {
            start = start.edit_version(self.key.clone(), place.id, REMOVAL);
        }
        if let Some(id) = self.insert(version, place, start).await? {
            merge.passed(id);
            if place.is_newest && version.facts.is_current() {
                let done = if merge.current().is_some() { Done::Replaced } else { Done::Written };
                self.current = Some((done, version.value_bytes));
            }
        }
        Ok(())
    }

    fn if_absent(&self) -> Batch {
        Batch::new().check(self.key.clone(), if self.is_lost { STILL_LOST } else { Expect::Absent })
    }

    /// Writes a delete marker in front of an old version, because the newer ones are lost or have failed. Returns its id. Another
    /// run or backup puts them in front of it.
    async fn hide_with_marker(&self, version: &ComparedVersion, version_id: u64) -> Result<u64, Unwritten> {
        let id = version_id.saturating_add(1);
        if self.copier.dry_run {
            return Ok(id);
        }
        self.reserve_ids().await?;
        let facts = VersionFacts { id, is_marker: true, ..VersionFacts::default() };
        let written_at =
            version.written_at.and_then(|time| time.try_into().ok()).max(version.facts.replaced_at);
        let marker =
            self.if_absent().put(self.key.clone(), "").stamped(VersionTerms::Restored { facts, written_at });
        match self.copier.client.commit(marker).await {
            Err(Error::Refused { .. }) => Err(Unwritten::Overtaken),
            revision => Ok(id.min(revision?)),
        }
    }

    /// Adds a version to a batch, and writes that. Returns its id; `None` if it is damaged, or has expired.
    async fn insert(
        &mut self,
        version: &ComparedVersion,
        place: VersionPlace,
        start: Batch,
    ) -> Result<Option<u64>, Unwritten> {
        if place.is_newest {
            self.reserve_ids().await?;
        }
        let restored_at = if place.displaces { Some(self.copier.store_time().await?) } else { None };
        let terms = restored(version, VersionFacts { id: place.id, ..version.facts });
        let Some(revision) = self.write(version, start, terms, restored_at).await? else { return Ok(None) };
        let id = place.id.min(revision);
        self.counts.written += 1;
        self.counts.renumbered += u64::from(id != version.facts.id);
        self.note_parts(version, id, true);
        self.name_if_public(version, id).await?;
        Ok(Some(id))
    }

    /// Mends the value and the lock of a version that the cluster has.
    async fn complete(&mut self, twin: &ComparedVersion, version: &ComparedVersion) -> Result<(), Unwritten> {
        let id = twin.facts.id;
        let edits = lock_edits(version.facts.lock, twin.facts.lock, now());
        self.is_current_private |= version.facts.is_current() && !twin.is_public;
        if !edits.is_empty() && !self.copier.only_mends {
            if !self.copier.dry_run {
                let add = |batch: Batch, edit| batch.edit_version(self.key.clone(), id, edit);
                self.copier.client.commit(edits.into_iter().fold(Batch::new(), add)).await?;
            }
            let lock = lock_text(version.facts.lock).unwrap_or_default();
            message(&format!("{}: gets its lock of the backup again: {lock}", self.name(twin)));
            self.counts.locked += 1;
        }
        let is_current = twin.facts.is_current() && version.facts.is_current();
        let is_read = is_current || self.copier.only_mends || self.copier.overwrite;
        if !is_read || version.facts.is_marker || is_readable(&self.copier.client, self.key, Some(id)).await?
        {
            self.counts.unchanged += 1;
            self.note_parts(version, id, is_read);
        } else if self.write(version, Batch::new(), VersionTerms::Mended { id }, None).await?.is_some() {
            self.counts.mended += 1;
            self.note_parts(version, id, true);
            self.mend_sharers(version).await?;
        }
        if is_current {
            self.current = Some((Done::Unchanged, version.value_bytes));
        }
        Ok(())
    }

    /// Mends the versions with the same long value, which the backup may lack: a change of metadata shares the damaged parts.
    async fn mend_sharers(&mut self, version: &ComparedVersion) -> Result<(), Unwritten> {
        if version.parts.is_none()
            || self.copier.dry_run
            || self.is_lost
            || self.mended_parts == version.parts
        {
            return Ok(());
        }
        self.mended_parts = version.parts;
        let mut listed = self.calls().list(BrowseVersions::key(self.key.clone()));
        while let Some(other) = listed.try_next().await? {
            let id = other.facts.id;
            if in_cluster((other.facts, other.stored)).has_value_of(version)
                && !is_readable(&self.copier.client, self.key, Some(id)).await?
                && self.write(version, Batch::new(), VersionTerms::Mended { id }, None).await?.is_some()
            {
                self.counts.mended += 1;
            }
        }
        Ok(())
    }

    /// Exchanges a value that has lost its id, lock or metadata for the whole version.
    async fn replace_stripped(
        &mut self,
        stripped: &ComparedVersion,
        version: &ComparedVersion,
    ) -> Result<(), Unwritten> {
        // A current value stays current, even if the backup has it as an old version.
        let mut facts = VersionFacts { replaced_at: stripped.facts.replaced_at, ..version.facts };
        let mut removal = Batch::new();
        if stripped.facts.lock.has_legal_hold {
            // It is lifted only within this write: a user may have set it, and not the repair.
            removal = removal.edit_version(self.key.clone(), facts.id, VersionEdit::Hold(false));
            facts.lock.has_legal_hold = true;
        }
        let removal = removal.edit_version(self.key.clone(), facts.id, REMOVAL);
        if self.write(version, removal, restored(version, facts), None).await?.is_some() {
            self.counts.mended += 1;
            self.name_if_public(version, facts.id).await?;
            if facts.is_current() && version.facts.is_current() {
                self.current = Some((Done::Unchanged, version.value_bytes));
            }
        }
        Ok(())
    }

    /// Adds a version to a batch, and writes that. Returns the revision; `None` if the version is damaged, or has expired.
    #[inline(never)]
    fn write<'b>(
        &'b mut self,
        version: &'b ComparedVersion,
        start: Batch,
        terms: VersionTerms,
        restored_at: Option<u32>,
    ) -> LocalBoxFuture<'b, Result<Option<u64>, Unwritten>> {
        Box::pin(async move {
            let Self { copier, key, .. } = *self;
            let stored = self.stored_key(&version.facts);
            let found = match copier.head(&stored).await {
                Err(failure) if failure.exit == Exit::Corruption => None,
                found => Some(found?),
            };
            let Some((head, bytes)) = found else { return Ok(self.note_damage(version)) };
            let Some(ttl) = copier.ttl_of(&head.found) else { return Ok(None) };
            // The ETag of a native value must not depend on a new id, and the next run must recognise the version.
            let label = |labels: ObjectLabels| {
                let etag_revision = labels.etag_revision.or(Some(version.facts.id));
                ObjectLabels {
                    etag_revision,
                    restored_at,
                    acl: labels.acl.and_then(AclMark::for_restore),
                    ..labels
                }
            };
            let attributes =
                ObjectLabels::changed_in(&head.attributes, &label).unwrap_or(head.attributes.clone());
            let complete = |put: Batch| put.described(attributes.clone()).stamped(terms);
            if ttl == Ttl::Never
                && let Some(revision) = self.share_parts(version, &start, &complete).await?
            {
                return Ok(Some(revision));
            }
            if copier.is_damaged(&stored).await {
                return Ok(self.note_damage(version));
            }
            let mut revision = u64::MAX;
            if !copier.dry_run {
                let batch_with = |upload| complete(start.clone().put_upload(upload, ttl));
                let _share = copier.budget.take(bytes.min(STREAM_BYTES)).await;
                let content = copier.content(&stored, &head);
                revision = match self.calls().put_in_batch(key.clone(), content, bytes, &batch_with).await {
                    Err(Error::Refused { .. }) => return Err(Unwritten::Overtaken),
                    written => written?,
                };
            }
            self.counts.bytes += bytes;
            Ok(Some(revision))
        })
    }

    /// Writes a version with the parts of the one before it. Returns the revision; `None` if the value must be sent.
    async fn share_parts(
        &self,
        version: &ComparedVersion,
        start: &Batch,
        complete: &dyn Fn(Batch) -> Batch,
    ) -> Result<Option<u64>, Failure> {
        let Some(sharer) = self.sharer_of(version) else { return Ok(None) };
        if self.copier.dry_run {
            return Ok(Some(u64::MAX));
        }
        if !sharer.is_intact && !is_readable(&self.copier.client, self.key, Some(sharer.id)).await? {
            return Ok(None);
        }
        match self
            .copier
            .client
            .commit(complete(start.clone().put_parts_of(self.key.clone(), sharer.id)))
            .await
        {
            Ok(revision) => Ok(Some(revision)),
            // That version has been removed.
            Err(Error::Refused { .. }) => Ok(None),
            Err(Error::Invalid(why)) if why.cause() == Some(Cause::NoSuchVersion) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Names a version that has come back with the id `id`, if it is public.
    async fn name_if_public(&self, version: &ComparedVersion, id: u64) -> Result<(), Failure> {
        if !version.is_public {
            return Ok(());
        }
        self.copier.name_if_public(self.key, VersionChoice::Id(id), &self.name(version)).await
    }

    /// Names a version that the backup has lost. Returns no revision.
    fn note_damage(&mut self, version: &ComparedVersion) -> Option<u64> {
        message(&format!("{}: the value is damaged in the backup", self.name(version)));
        self.counts.damaged += 1;
        None
    }

    /// Makes sure that a young store has an id for each version of a long history: each write passes 65,536 of them.
    async fn reserve_ids(&self) -> Result<(), Failure> {
        let mut further_pages = pages_in_backup(self.copier, self.key).skip(1);
        while !self.copier.dry_run && !self.is_lost && further_pages.try_next().await?.is_some() {
            self.calls().edit(self.key.clone(), UNUSED_ID, REMOVAL).await?;
        }
        Ok(())
    }

    async fn has_content_of(
        &self,
        stripped: &ComparedVersion,
        version: &ComparedVersion,
    ) -> Result<bool, Failure> {
        let stored = self.stored_key(&version.facts);
        let (head, _) = self.copier.head(&stored).await?;
        let choice = VersionChoice::Id(stripped.facts.id);
        let Some((_, value)) = self.calls().open(self.key.clone(), choice, 0..u64::MAX).await? else {
            return Ok(false);
        };
        match has_content(value, self.copier.content(&stored, &head)).await? {
            Err(error) if matches!(error, Error::Corrupt(_)) || error.cause() == Some(Cause::Replaced) => {
                Ok(false)
            }
            compared => Ok(compared?),
        }
    }

    fn note_parts(&mut self, version: &ComparedVersion, id: u64, is_intact: bool) {
        let is_better = is_intact || self.sharer_of(version).is_none();
        if let Some(parts) = version.parts.filter(|_| is_better) {
            self.last_long = Some(LongVersion { parts, id, is_intact });
        }
    }

    fn sharer_of(&self, version: &ComparedVersion) -> Option<LongVersion> {
        self.last_long.filter(|last| Some(last.parts) == version.parts)
    }

    /// Begins to read the versions in the cluster.
    async fn compare(&mut self) -> Result<VersionMerge<'a>, Failure> {
        let Self { copier, key, .. } = *self;
        let calls = self.calls();
        let listed = calls.list(BrowseVersions::key(key.clone()));
        let listed = listed.map_ok(|it| in_cluster((it.facts, it.stored))).map_err(Failure::from);
        match VersionMerge::begin(listed.boxed_local()).await {
            Err(failure) if failure.cause == Some(Cause::KeysLost) => self.is_lost = true,
            begun => return begun,
        }
        // A lost range has no list, but answers for each version that exists.
        let find = move |choice| async move {
            match calls.info(key.clone(), choice).await {
                Err(error) if error.cause() == Some(Cause::KeysLost) => Ok(None),
                found => Ok::<_, Failure>(found?.map(in_cluster)),
            }
        };
        let Some(latest) = find(VersionChoice::Latest).await? else {
            return VersionMerge::begin(stream::empty().boxed_local()).await;
        };
        let former = pages_in_backup(copier, key).map_ok(|page| stream::iter(page).map(Ok::<_, Failure>));
        let older =
            former.try_flatten().try_filter(move |it| std::future::ready(it.facts.id < latest.facts.id));
        let found = older.try_filter_map(move |it| find(VersionChoice::Id(it.facts.id)));
        VersionMerge::begin(stream::iter([Ok(latest)]).chain(found).boxed_local()).await
    }

    fn calls(&self) -> VersionCalls<'a> {
        VersionCalls::new(&self.copier.client)
    }

    fn name(&self, version: &ComparedVersion) -> String {
        format!("{} (version {})", keys::format(self.key), version.facts.shown_id())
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
}

fn restored(version: &ComparedVersion, facts: VersionFacts) -> VersionTerms {
    VersionTerms::Restored { facts, written_at: version.written_at.and_then(|time| time.try_into().ok()) }
}

fn in_cluster((facts, stored): (VersionFacts, ListedKey)) -> ComparedVersion {
    ComparedVersion::new(facts, stored.written_at, stored.value_bytes, &stored.attributes)
}

/// Returns the versions of a key in the backup, the newest first. No page is empty.
fn pages_in_backup<'a>(
    copier: &'a Arc<Copier>,
    key: &'a Bytes,
) -> LocalBoxStream<'a, Result<Vec<ComparedVersion>, Failure>> {
    let next_page = move |below: Option<Option<u64>>| async move {
        let Some(below) = below else { return Ok(None) };
        let range = ScanRange::between(&key[..]..=&key[..]);
        let list = move |copier: &Copier| {
            let mut scan = VersionScan::new(&copier.contents, range, below)?;
            let mut page = Vec::new();
            let mut budget = u64::MAX;
            while page.len() < PAGE_VERSIONS
                && let VersionStep::Version(found) = scan.next_within(&mut budget)?
            {
                let item = &found.item;
                let written_at = item.written_at().map(u64::from);
                let mut version = ComparedVersion::new(
                    facts_of(&found.stamp),
                    written_at,
                    item.slot.value_bytes(),
                    &item.attributes(),
                );
                version.parts = item.parts().map(|parts| PartsName::of(parts.list()));
                page.push(version);
            }
            Ok(Some(page))
        };
        let page = copier.read(list).await?;
        let next = page.last().filter(|_| page.len() == PAGE_VERSIONS).map(|last| Some(last.facts.id));
        Ok((!page.is_empty()).then_some((page, next)))
    };
    stream::try_unfold(Some(None), next_page).boxed_local()
}
