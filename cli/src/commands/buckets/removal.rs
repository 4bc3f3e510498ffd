//! Removes old versions of one key, and finds out which of them are gone. Never changes the current value of the key.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::versions::{ObjectVersion, VersionEdit, VersionFacts};
use kv_client::{Batch, BrowseVersions, Client, Error, VersionCalls};

/// Removes versions through one client.
pub(super) struct VersionRemover<'a> {
    client: &'a Client,
}

impl<'a> VersionRemover<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client }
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
                // The limits of the node are low.
                Err(Error::TooLarge { .. }) if next.len() > 1 => {
                    let (first, second) = next.split_at(next.len() / 2);
                    pending.extend([second, first]);
                }
                written => written?,
            }
        }
        self.remaining(key, versions).await
    }

    async fn write(&self, key: &Bytes, versions: &[ObjectVersion]) -> Result<(), Error> {
        let expire = |batch: Batch, it: &ObjectVersion| {
            batch.edit_version(key.clone(), it.facts.id, VersionEdit::Expire)
        };
        self.client.commit(versions.iter().fold(Batch::new(), expire)).await.map(drop)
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
