//! Calls for the versions that buckets keep. The gateway and `kvadmin` make them.

use std::{fmt::Display, ops::Range};

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use kv_api::{
    buckets::{AclMark, BucketSettings, ObjectLabels, Versioning},
    downloads::OpenRequest,
    kv::{Consistency, GetRequest, KvRequest},
    listing::{ListRequest, ListedKey},
    ranges::KeySpan,
    versions::{
        KeptUsage, KeptUsagePage, ObjectVersion, ObjectVersionsPage, VersionChoice, VersionEdit,
        VersionFacts, VersionSubset, VersionTerms, VersionsRequest,
    },
};

use crate::{
    Batch, BucketCalls, Client, Download, Error, IntoBytes, Limits, ListBudget, ListPosition, PieceMemory,
    PutOptions, Revision, Ttl, Upload, ValueStream,
    download::FIRST_BYTES_MAX,
    group::call::{read_from_owner, reply_of},
    group::retry::Repeat,
    prefix_end,
    routing::Sought,
    scan::budget::is_one_group,
    upload::{ValueUpload, content::BoxedPartReader},
};

/// Range and settings of [`VersionCalls::list`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct BrowseVersions {
    request: VersionsRequest,
    after: Option<(Bytes, Option<u64>)>,
    position: Option<ListPosition>,
    budget: ListBudget,
}

impl BrowseVersions {
    /// Versions of the keys that begin with `prefix`. The value of a key without versioning is its null version.
    pub fn prefix<F>(prefix: impl IntoBytes<F>) -> Self {
        let list = ListRequest { prefix: prefix.into_bytes(), ..ListRequest::default() };
        Self { request: VersionsRequest { list, ..VersionsRequest::default() }, ..Self::default() }
    }

    /// Versions of one key.
    pub fn key<F>(key: impl IntoBytes<F>) -> Self {
        let mut list = Self::prefix(key);
        list.request.to = KeySpan::of_key(&list.request.list.prefix).to;
        list
    }

    /// Lists only the keys in this interval.
    pub fn within(mut self, span: KeySpan) -> Self {
        self.request.list.from = span.from;
        self.request.to = span.to;
        self
    }

    /// See [`Browse::delimiter`](crate::Browse::delimiter).
    pub fn delimiter<F>(mut self, delimiter: impl IntoBytes<F>) -> Self {
        self.request.list.delimiter = delimiter.into_bytes();
        self
    }

    /// Continues after a key or folder; with a [`VersionFacts::id`], after this version of the key.
    pub fn after(self, name: Bytes, id: Option<u64>) -> Self {
        Self { after: Some((name, id)), ..self }
    }

    /// Continues where a budget has ended a list, unless [`BrowseVersions::after`] is beyond that.
    pub fn resume(self, position: Option<ListPosition>) -> Self {
        Self { position, ..self }
    }

    /// Lets the stream end early.
    pub fn budget(self, budget: &ListBudget) -> Self {
        Self { budget: budget.clone(), ..self }
    }

    /// Lets the nodes leave out other versions.
    pub fn filter(mut self, filter: VersionSubset) -> Self {
        self.request.filter = Some(filter);
        self
    }

    /// Lists only the values that the keys had at the end of this second since 1970.
    pub fn at(mut self, time: u64) -> Self {
        self.request.at = Some(time);
        self
    }

    /// Sets the maximum number of entries in a page, for a caller that will probably stop after so many.
    pub fn page_entries(mut self, entries: u32) -> Self {
        self.request.list.limit = entries;
        self
    }

    /// Returns `None` if no name can follow `after`.
    fn first_request(self) -> Option<VersionsRequest> {
        let mut request = self.request;
        if let Some((name, id)) = self.after {
            (request.list.from, request.below) = match (request.list.folder_of(&name), id) {
                (Some(folder), _) => (prefix_end(folder)?, None),
                (None, Some(_)) if request.at.is_none() => (name, id),
                (None, _) => (KeySpan::of_key(&name).to?, None),
            };
        }
        if let Some(position) = self.position.filter(|position| position.from >= request.list.from) {
            (request.list.from, request.below) = (position.from, position.below);
        }
        Some(request)
    }
}

/// Calls of one client.
#[derive(Clone, Copy, Debug)]
pub struct VersionCalls<'a> {
    client: &'a Client,
}

impl<'a> VersionCalls<'a> {
    /// Reason for refusing to make an old version the current one.
    pub const RESTORE_WHILE_SUSPENDED: &'static str = "the versioning of the bucket is suspended, so a restore could destroy a \
        value: download this version, or enable versioning";

    /// Makes no call.
    #[must_use]
    pub fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Lists versions in the order of their keys, the newest first. Each page has a snapshot of its own.
    pub fn list(self, list: BrowseVersions) -> BoxStream<'static, Result<ObjectVersion, Error>> {
        self.pages(list).map_ok(|found| stream::iter(found.entries).map(Ok)).try_flatten().boxed()
    }

    /// [`VersionCalls::list`] page by page, for a caller that shows its progress.
    pub fn pages(self, list: BrowseVersions) -> BoxStream<'static, Result<ObjectVersionsPage, Error>> {
        let start = (self.client.clone(), list.budget.clone(), list.first_request());
        let pages = stream::try_unfold(start, |(client, budget, request)| async move {
            let Some(mut request) = request else { return Ok::<_, Error>(None) };
            request.list.consistency = client.consistency;
            let found = versions_page(&client, &request).await?;
            let next = found.next.clone().filter(|(next, below)| {
                let from = (&request.list.prefix).max(&request.list.from);
                let is_barren = found.entries.is_empty() && is_one_group(&client, from, next);
                !budget.ends_before(next, *below, is_barren)
            });
            let next = next.map(|(from, below)| VersionsRequest {
                list: ListRequest { from, ..request.list },
                below,
                ..request
            });
            Ok(Some((found, (client, budget, next))))
        });
        pages.boxed()
    }

    /// Sums up the old versions of each key and folder directly below a prefix, in the order of their names.
    pub fn usage(self, prefix: Bytes) -> BoxStream<'static, Result<KeptUsage, Error>> {
        let client = self.client.clone();
        let first = ListRequest {
            prefix,
            delimiter: "/".into(),
            consistency: client.consistency,
            ..ListRequest::default()
        };
        let start = (Some((Bytes::new(), Bytes::new())), None::<KeptUsage>);
        let pages = stream::try_unfold(start, move |(position, unfinished)| {
            let client = client.clone();
            let first = first.clone();
            async move {
                let Some((from, cursor)) = position else { return Ok::<_, Error>(None) };
                let KeptUsagePage { mut rows, next } =
                    usage_page(&client, &ListRequest { from, ..first }, &cursor).await?;
                match (unfinished, rows.first_mut()) {
                    (Some(begun), Some(rest)) if begun.name == rest.name => rest.add(&begun),
                    (Some(whole), _) => rows.insert(0, whole),
                    (None, _) => {}
                }
                let unfinished = rows.pop_if(|_| next.is_some());
                Ok(Some((stream::iter(rows).map(Ok), (next, unfinished))))
            }
        });
        pages.try_flatten().boxed()
    }

    /// Returns the versioning that the group of a key applies to it. Other groups may not know it yet.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn versioning(self, key: &Bytes) -> Result<Option<Versioning>, Error> {
        let get = GetRequest {
            key: key.clone(),
            consistency: Consistency::Linearizable,
            range: None,
            at_revision: None,
        };
        let request = OpenRequest { get, download: 0, whole_bytes_max: 0 };
        let ask = || KvRequest::OpenVersion { request: request.clone(), choice: VersionChoice::Versioning };
        // A gateway asks because its own node lags. A read there would wait for that node.
        let calls = BucketCalls::new(self.client);
        let Some(reply) = calls.ask(Sought::Key(key), Repeat::Read, &ask, reply_of!(OpenVersion)).await?
        else {
            return Ok(None);
        };
        let settings = BucketSettings::decode(&reply.opened.found.value);
        Ok(settings.map_err(|error| Error::failed(error.to_string()))?.versioning)
    }

    /// Describes a version or a delete marker. Reads no value.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn info(
        self,
        key: Bytes,
        choice: VersionChoice,
    ) -> Result<Option<(VersionFacts, ListedKey)>, Error> {
        let found = Download::open_version(self.client, key, choice, 0..0, 0).await?;
        Ok(found.map(|(facts, download)| (facts, download.stored_info().clone())))
    }

    /// Reads a range of a version, which is cut at its end. A delete marker has no bytes.
    ///
    /// # Errors
    /// See [`Client::get_stream`].
    pub async fn open(
        self,
        key: Bytes,
        choice: VersionChoice,
        range: Range<u64>,
    ) -> Result<Option<(VersionFacts, ValueStream)>, Error> {
        let found = Download::open_version(self.client, key, choice, range.clone(), FIRST_BYTES_MAX).await?;
        let Some((facts, download)) = found else { return Ok(None) };
        Ok(Some((facts, download.read(range, &PieceMemory::default()).await?)))
    }

    /// Returns the encoded attributes with which a copy of the version `id` becomes the current value. The copy has the ACL of the
    /// version, unless it replaces a private value.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn attributes_to_restore(self, version: &ListedKey, id: u64) -> Result<Bytes, Error> {
        let stored = &version.attributes;
        let attributes = ObjectLabels::attributes_of_copy(stored, id).unwrap_or_else(|| stored.clone());
        let acl = AclMark::of(stored).and_then(AclMark::for_restore);
        if acl.is_none() {
            return Ok(attributes);
        }
        let latest = self.info(version.key.clone(), VersionChoice::Latest).await?;
        if latest
            .is_some_and(|(facts, latest)| facts.is_current() && AclMark::of(&latest.attributes).is_none())
        {
            return Ok(attributes);
        }
        Ok(ObjectLabels::changed_in(&attributes, &|labels| ObjectLabels { acl, ..labels })
            .unwrap_or(attributes))
    }

    /// Removes or changes one version. [`Batch::edit_version`] does so for many.
    ///
    /// # Errors
    /// [`Error::Denied`] if it is locked. Otherwise see [`Client::put`].
    pub async fn edit(self, key: Bytes, id: u64, edit: VersionEdit) -> Result<Revision, Error> {
        self.client.commit(Batch::new().edit_version(key, id, edit)).await
    }

    /// Stores content of this length as a version with a lock, or with its former id. The attributes are encoded.
    /// [`Batch::stamped`] does so for many short values.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn put<E: Display>(
        self,
        key: Bytes,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
        length: u64,
        attributes: Bytes,
        terms: VersionTerms,
    ) -> Result<Revision, Error> {
        let batch_with =
            |upload| Batch::new().put_upload(upload, Ttl::Never).described(attributes.clone()).stamped(terms);
        self.put_in_batch(key, content, length, &batch_with).await
    }

    /// Stores content of this length, and writes the batch that `batch_with` makes of it. Leaves no unused parts.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn put_in_batch<E: Display>(
        self,
        key: Bytes,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
        length: u64,
        batch_with: &(dyn Fn(Upload) -> Batch + Sync),
    ) -> Result<Revision, Error> {
        let upload = ValueUpload::new(self.client, key, PutOptions::new().length(length).discard_on_error());
        upload.put_in_batch(BoxedPartReader::of_stream(content), batch_with).await
    }
}

async fn versions_page(client: &Client, request: &VersionsRequest) -> Result<ObjectVersionsPage, Error> {
    let list = &request.list;
    let ask =
        |limits: &Limits| limits.check_list(list).map(|()| KvRequest::Versions { request: request.clone() });
    read_from_owner(client, (&list.prefix).max(&list.from), &ask, reply_of!(Versions)).await
}

async fn usage_page(client: &Client, list: &ListRequest, cursor: &Bytes) -> Result<KeptUsagePage, Error> {
    let ask = |limits: &Limits| {
        limits
            .check_list(list)
            .map(|()| KvRequest::KeptUsage { request: list.clone(), cursor: cursor.clone() })
    };
    read_from_owner(client, (&list.prefix).max(&list.from), &ask, reply_of!(KeptUsage)).await
}
