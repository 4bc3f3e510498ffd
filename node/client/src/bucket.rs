//! One bucket, as applications use it: its basic settings, and the versions of its objects.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use kv_api::{
    buckets::{BucketChange, BucketEdit, check_name, prefix_of},
    kv::Revision,
    versions::{NULL_ID, ObjectVersion, VersionChoice, VersionEdit, VersionFacts, format_id, parse_id},
};

use crate::{
    BrowseVersions, BucketCalls, BucketStatus, Client, Download, Error, IntoBytes, KeyInfo, PieceMemory,
    PutOptions, ValueReader, VersionCalls,
    download::FIRST_BYTES_MAX,
    manage::{create_bucket, existing_bucket},
    values::Shortened,
};

/// Handle of a bucket: see [`Client::bucket`]. Its calls take the *name* of an object, which is its key without `BUCKET/`.
///
/// Each call fails with [`Error::Invalid`] if no bucket can have this name.
#[derive(Clone, Debug)]
pub struct Bucket {
    client: Client,
    name: String,
}

/// Basic settings of a bucket. `kvadmin bucket show` and S3 have the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketInfo {
    /// True if overwrites and deletes keep the earlier version. False also while versioning is suspended.
    pub keeps_versions: bool,
    /// Limit for the size of all objects, old versions and unfinished uploads.
    pub quota_bytes: Option<u64>,
    /// Bytes that count for the quota; `None` without a quota, and before the first count.
    pub used_bytes: Option<u64>,
}

/// Id of a version. Its text is the same as in S3 and `kvadmin`: 16 hexadecimal digits, or `null`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VersionId(u64);

/// A version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Version {
    /// Name of the object.
    pub name: Bytes,
    /// Id of the version.
    pub id: VersionId,
    /// True if the object has no newer version or delete marker.
    pub is_latest: bool,
    /// True if it records a delete, and so has no value.
    pub is_delete_marker: bool,
    /// Key, length, write time and attributes. Only the revision of a current value suits a condition.
    pub info: KeyInfo,
}

impl Client {
    /// Returns the handle of a bucket. Makes no call. The objects of the bucket `shop` are the keys that begin with `shop/`, so
    /// read and write them like any other.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let shop = client.bucket("shop");
    /// shop.create().await?;
    /// shop.set_versioning(true).await?;
    /// client.put("shop/notes.txt", "first").await?;
    /// client.put("shop/notes.txt", "second").await?;
    /// let versions: Vec<_> = shop.versions("notes.txt").try_collect().await?;
    /// shop.restore_version("notes.txt", versions[1].id).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn bucket(&self, name: &str) -> Bucket {
        Bucket { client: self.clone(), name: name.into() }
    }
}

impl Bucket {
    /// Creates the bucket, so that it exists without objects. Returns false if it has existed. As in S3, this writes the empty key
    /// `BUCKET/`, which scans return.
    ///
    /// # Errors
    /// [`Error::Invalid`] if S3 does not allow the name. Otherwise see [`Client::put`].
    pub async fn create(&self) -> Result<bool, Error> {
        create_bucket(&self.client, self.checked_name()?).await
    }

    /// Returns the settings; `None` if there is no such bucket.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn status(&self) -> Result<Option<BucketInfo>, Error> {
        let found = existing_bucket(&self.client, self.checked_name()?).await?;
        Ok(found.map(|BucketStatus { settings, used_bytes, .. }| BucketInfo {
            keeps_versions: settings.versioning.is_some_and(|versioning| !versioning.is_suspended),
            quota_bytes: settings.quota_bytes,
            used_bytes,
        }))
    }

    /// Turns versioning on, or suspends it. Old versions stay until a lifecycle rule or a call removes them. While versioning is
    /// on, keys of the bucket cannot get a time to live. While it is suspended, a write destroys the version `null` of its key.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such bucket. Otherwise see [`Client::put`].
    pub async fn set_versioning(&self, keeps_versions: bool) -> Result<(), Error> {
        let before = self.existing().await?;
        // A bucket without versioning would get delete markers from a suspension.
        if !keeps_versions && before.settings.versioning.is_none() {
            return Ok(());
        }
        self.change(BucketChange::Versioning(keeps_versions)).await
    }

    /// Sets or removes the limit for the size of all objects, old versions and unfinished uploads.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such bucket. Otherwise see [`Client::put`].
    pub async fn set_quota(&self, bytes: Option<u64>) -> Result<(), Error> {
        self.existing().await?;
        self.change(BucketChange::Quota(bytes)).await
    }

    /// Lists the versions and delete markers of one object, the newest first. The stream ends after the first error.
    pub fn versions<F>(&self, name: impl IntoBytes<F>) -> BoxStream<'static, Result<Version, Error>> {
        self.list(self.key_of(&name.into_bytes()).map(BrowseVersions::key))
    }

    /// [`versions`](Self::versions) for all objects whose names begin with `prefix`, in the order of their names.
    pub fn versions_with_prefix<F>(
        &self,
        prefix: impl IntoBytes<F>,
    ) -> BoxStream<'static, Result<Version, Error>> {
        self.list(self.key_of(&prefix.into_bytes()).map(BrowseVersions::prefix))
    }

    /// Opens a version; `None` if there is no such version, or if it is a delete marker.
    ///
    /// # Errors
    /// See [`Client::get_reader`].
    pub async fn get_version<F>(
        &self,
        name: impl IntoBytes<F>,
        id: VersionId,
    ) -> Result<Option<ValueReader>, Error> {
        let opened = self.open(self.key_of(&name.into_bytes())?, id).await?;
        Ok(opened.map(|(_, download)| ValueReader::of_whole(download)))
    }

    /// Makes a copy of a version the current value, with its attributes, and returns the new revision. The replaced value
    /// becomes an old version.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such version, if it is a delete marker, or if versioning is suspended. Otherwise see
    /// [`Client::put_stream`].
    pub async fn restore_version<F>(
        &self,
        name: impl IntoBytes<F>,
        id: VersionId,
    ) -> Result<Revision, Error> {
        let key = self.key_of(&name.into_bytes())?;
        let Some((facts, download)) = self.open(key.clone(), id).await? else {
            return Err(Error::invalid(format!("{:?} has no version {id} with a value", Shortened(&key))));
        };
        let calls = VersionCalls::new(&self.client);
        if calls.versioning(&key).await?.is_some_and(|versioning| versioning.is_suspended) {
            return Err(Error::invalid(VersionCalls::RESTORE_WHILE_SUSPENDED));
        }
        let attributes = calls.attributes_to_restore(download.stored_info(), facts.id).await?;
        let content = download.read(0..u64::MAX, &PieceMemory::default()).await?;
        let options = PutOptions::new().length(content.value_bytes).discard_on_error();
        self.client.put_described(key, content, options, attributes).await
    }

    /// Removes a version or a delete marker permanently. A missing one is no error. If it was the newest one, the next older
    /// version becomes the current value.
    ///
    /// # Errors
    /// [`Error::Denied`] if the version is locked, or if the user may not remove versions. Otherwise see [`Client::put`].
    pub async fn remove_version<F>(&self, name: impl IntoBytes<F>, id: VersionId) -> Result<(), Error> {
        let removal = VersionEdit::Remove { bypasses_governance: false };
        VersionCalls::new(&self.client).edit(self.key_of(&name.into_bytes())?, id.0, removal).await.map(drop)
    }

    fn checked_name(&self) -> Result<&str, Error> {
        check_name(&self.name).map_err(Error::recorded)?;
        Ok(&self.name)
    }

    fn key_of(&self, name: &[u8]) -> Result<Bytes, Error> {
        Ok([&prefix_of(self.checked_name()?), name].concat().into())
    }

    /// Refuses a bucket that does not exist, so that a misspelt name changes nothing.
    async fn existing(&self) -> Result<BucketStatus, Error> {
        let found = existing_bucket(&self.client, self.checked_name()?).await?;
        found.ok_or_else(|| Error::invalid(format!("there is no bucket {}: create it first", self.name)))
    }

    async fn change(&self, change: BucketChange) -> Result<(), Error> {
        BucketCalls::new(&self.client).change(&self.name, &BucketEdit::from(change)).await
    }

    fn list(&self, list: Result<BrowseVersions, Error>) -> BoxStream<'static, Result<Version, Error>> {
        let prefix_bytes = prefix_of(&self.name).len();
        let listed = list.map(|list| VersionCalls::new(&self.client).list(list));
        let version = move |ObjectVersion { stored, facts, is_latest }| Version {
            name: stored.key.slice(prefix_bytes.min(stored.key.len())..),
            id: VersionId(if facts.is_null { NULL_ID } else { facts.id }),
            is_latest,
            is_delete_marker: facts.is_marker,
            info: stored.into(),
        };
        // The key `BUCKET/` marks the bucket, and is no object.
        let is_object = |version: &Version| std::future::ready(!version.name.is_empty());
        futures::stream::iter([listed]).try_flatten().map_ok(version).try_filter(is_object).boxed()
    }

    async fn open(&self, key: Bytes, id: VersionId) -> Result<Option<(VersionFacts, Download)>, Error> {
        let choice = VersionChoice::Id(id.0);
        let opened = Download::open_version(&self.client, key, choice, 0..u64::MAX, FIRST_BYTES_MAX).await?;
        Ok(opened.filter(|(facts, _)| !facts.is_marker))
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_id(self.0))
    }
}

impl FromStr for VersionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        parse_id(text).map(Self).map_err(Error::invalid)
    }
}
