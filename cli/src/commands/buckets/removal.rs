//! Removes old versions of one key, and finds out which of them are gone. Never changes the current value of the key.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::versions::{ObjectVersion, VersionChoice, VersionEdit, VersionFacts};
use kv_client::{Batch, BrowseVersions, Cause, Client, Error, Expect, VersionCalls};

/// Number of attempts to remove versions on an older node between two writes of their key.
const ATTEMPTS_MAX: u32 = 100;

/// Removes versions through one client.
pub(super) struct VersionRemover<'a> {
    client: &'a Client,
    /// True once a node has not known [`VersionEdit::Expire`].
    has_older_node: Cell<bool>,
    has_left_markers: Cell<bool>,
}

impl<'a> VersionRemover<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, has_older_node: Cell::new(false), has_left_markers: Cell::new(false) }
    }

    /// Returns true if the markers of a deleted key have stayed, because its node is too old to remove them safely.
    pub(super) fn has_left_markers(&self) -> bool {
        self.has_left_markers.get()
    }

    /// Removes versions of one key in this order. Returns the present facts of those that stay, by their ids.
    pub(super) async fn remove(
        &self,
        key: &Bytes,
        versions: &[ObjectVersion],
    ) -> Result<BTreeMap<u64, VersionFacts>, Error> {
        let mut pending = vec![versions];
        while let Some(next) = pending.pop() {
            match self.write(key, next).await {
                // The limits of the node are low; or it is an older one, where one lock refuses the whole write.
                Err(error)
                    if matches!(error, Error::TooLarge { .. }) && next.len() > 1 || is_locked(&error) =>
                {
                    let (first, second) = next.split_at(next.len() / 2);
                    pending.extend([second, first].into_iter().filter(|_| next.len() > 1));
                }
                written => written?,
            }
        }
        self.remaining(key, versions).await
    }

    async fn write(&self, key: &Bytes, versions: &[ObjectVersion]) -> Result<(), Error> {
        if !self.has_older_node.get() {
            let expire = |batch: Batch, it: &ObjectVersion| {
                batch.edit_version(key.clone(), it.facts.id, VersionEdit::Expire)
            };
            match self.client.commit(versions.iter().fold(Batch::new(), expire)).await {
                Err(Error::Protocol { .. }) => self.has_older_node.set(true),
                written => return written.map(drop),
            }
        }
        for _ in 0..ATTEMPTS_MAX {
            match self.write_if_unchanged(key, versions).await {
                Err(Error::Refused { .. }) => {}
                written => return written,
            }
        }
        Err(Error::Failed("clients write this key too often for a node of this version: upgrade it".into()))
    }

    /// Does without [`VersionEdit::Expire`]. A plain removal also takes the current value, and uncovers older ones.
    async fn write_if_unchanged(&self, key: &Bytes, versions: &[ObjectVersion]) -> Result<(), Error> {
        let found = VersionCalls::new(self.client).info(key.clone(), VersionChoice::Latest).await?;
        let Some((latest, stored)) = found else { return Ok(()) };
        if !latest.is_marker && !latest.is_current() {
            return Err(Error::Failed(
                "a repair has lost its current value: restore that, or upgrade the node".into(),
            ));
        }
        let mut removals = Batch::new();
        for ObjectVersion { facts, .. } in versions {
            if facts.is_marker && latest.is_marker {
                // No condition notices a restore that inserts a value behind the marker.
                self.has_left_markers.set(true);
            } else if facts.id != latest.id {
                removals = removals.edit_version(
                    key.clone(),
                    facts.id,
                    VersionEdit::Remove { bypasses_governance: false },
                );
            }
        }
        if removals.is_empty() {
            return Ok(());
        }
        let unchanged = if latest.is_marker { Expect::Absent } else { Expect::Revision(stored.revision) };
        self.client.commit(removals.check(key.clone(), unchanged)).await.map(drop)
    }

    /// The answer to a write does not say which versions the engine has spared.
    async fn remaining(
        &self,
        key: &Bytes,
        versions: &[ObjectVersion],
    ) -> Result<BTreeMap<u64, VersionFacts>, Error> {
        let mut ids = Vec::from_iter(versions.iter().map(|version| version.facts.id));
        ids.sort_unstable();
        let mut remaining = BTreeMap::new();
        let (Some(oldest), Some(newest)) = (ids.first(), ids.last()) else { return Ok(remaining) };
        let list = BrowseVersions::key(key.clone()).after(key.clone(), Some(newest.saturating_add(1)));
        let mut listed = VersionCalls::new(self.client).list(list.page_entries(ids.len() as u32));
        while let Some(ObjectVersion { facts, .. }) =
            listed.try_next().await?.filter(|it| it.facts.id >= *oldest)
        {
            if ids.binary_search(&facts.id).is_ok() {
                remaining.insert(facts.id, facts);
            }
        }
        Ok(remaining)
    }
}

fn is_locked(error: &Error) -> bool {
    error.cause() == Some(Cause::VersionLocked)
}
