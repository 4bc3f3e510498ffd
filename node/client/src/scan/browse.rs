//! Reads the descriptions of keys without their values: one key, or a list with folders.

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::{
    kv::KvRequest,
    listing::{ListRequest, ListedKey, ListedPage},
    ranges::KeySpan,
};

use crate::{
    Client, Download, Error, IntoBytes, KeyInfo, Limits, ListBudget,
    client::NEWEST,
    group::call::{read_from_owner, reply_of},
    prefix_end,
    scan::budget::is_one_group,
};

/// Entry of a [`Client::browse`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrowseEntry {
    /// A key without the delimiter after the prefix.
    Key(KeyInfo),
    /// The common start of one or more keys, up to and including the delimiter.
    Folder(Bytes),
}

/// Range and settings of a [`Client::browse`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Browse {
    prefix: Bytes,
    delimiter: Bytes,
    after: Option<Bytes>,
    limit: Option<u64>,
    page_entries: Option<u32>,
    span: KeySpan,
    budget: ListBudget,
}

impl Browse {
    /// Keys that begin with `prefix`.
    pub fn prefix<F>(prefix: impl IntoBytes<F>) -> Self {
        Self { prefix: prefix.into_bytes(), ..Self::default() }
    }

    /// Combines the keys that have these bytes after the prefix, usually `/`, into folders. A folder costs as little as
    /// one key, however many it has.
    pub fn delimiter<F>(self, delimiter: impl IntoBytes<F>) -> Self {
        Self { delimiter: delimiter.into_bytes(), ..self }
    }

    /// Lists only the keys and folders whose names are after this one, such as the last one of an earlier list.
    pub fn after<F>(self, name: impl IntoBytes<F>) -> Self {
        Self { after: Some(name.into_bytes()), ..self }
    }

    /// Sets the maximum number of keys and folders.
    pub fn limit(self, entries: u64) -> Self {
        Self { limit: Some(entries), ..self }
    }

    /// Sets the maximum number of entries in a page, for a caller that will probably stop after so many.
    #[doc(hidden)]
    pub fn page_entries(self, entries: u32) -> Self {
        Self { page_entries: Some(entries), ..self }
    }

    /// Lists only this interval, and needs no group beyond it. Its end must not lie within a folder.
    #[doc(hidden)]
    pub fn within(self, span: KeySpan) -> Self {
        Self { span, ..self }
    }

    /// Lets the stream end early.
    #[doc(hidden)]
    pub fn budget(self, budget: &ListBudget) -> Self {
        Self { budget: budget.clone(), ..self }
    }

    /// Returns the request for the first page; `None` if no name can follow `after`.
    fn first_request(self) -> Option<ListRequest> {
        let mut request =
            ListRequest { prefix: self.prefix, delimiter: self.delimiter, ..ListRequest::default() };
        if let Some(after) = self.after {
            request.from = match request.folder_of(&after) {
                Some(folder) => prefix_end(folder)?,
                None => [&after, &b"\0"[..]].concat().into(),
            };
        }
        request.from = request.from.max(self.span.from);
        Some(request)
    }

    fn entries(self, client: Client) -> stream::BoxStream<'static, Result<ListedKey, Error>> {
        let left = self.limit.unwrap_or(u64::MAX);
        let page_entries = self.page_entries.unwrap_or(u32::MAX);
        let span = self.span.clone();
        let budget = self.budget.clone();
        let pages = stream::try_unfold((self.first_request(), left), move |(request, left)| {
            let client = client.clone();
            let span = span.clone();
            let budget = budget.clone();
            async move {
                let request = request.filter(|request| left > 0 && span.contains(&request.from));
                let Some(request) = request else { return Ok::<_, Error>(None) };
                let limit = left.min(page_entries.into()) as u32;
                let request = ListRequest { limit, consistency: client.consistency, ..request };
                let ListedPage { mut entries, next } = list_page(&client, &request).await?;
                entries.retain(|entry| span.to.as_ref().is_none_or(|to| entry.key < to));
                let next = next.filter(|next| {
                    let from = (&request.prefix).max(&request.from);
                    !budget.ends_before(next, None, entries.is_empty() && is_one_group(&client, from, next))
                });
                let rest = (
                    next.map(|from| ListRequest { from, ..request }),
                    left.saturating_sub(entries.len() as u64),
                );
                Ok(Some((stream::iter(entries).map(Ok), rest)))
            }
        });
        pages.try_flatten().boxed()
    }
}

impl Client {
    /// Returns length, write time and attributes of a value; `None` if the key does not exist. Reads no value.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn info<F>(&self, key: impl IntoBytes<F>) -> Result<Option<KeyInfo>, Error> {
        Ok(self.stored_info(key.into_bytes()).await?.map(KeyInfo::from))
    }

    /// [`info`](Client::info) with the attributes as they are stored.
    ///
    /// # Errors
    /// See [`Client::get`].
    #[doc(hidden)]
    pub async fn stored_info(&self, key: Bytes) -> Result<Option<ListedKey>, Error> {
        Ok(Download::open(self, key, NEWEST, 0..0, 0).await?.map(|download| download.stored_info().clone()))
    }

    /// Lists keys in order, with their write times and attributes, and optionally with folders. Reads no value.
    ///
    /// Each page of up to 10,000 entries has a snapshot of its own. So a key that exists all the time is returned exactly
    /// once, and a key that is written or deleted meanwhile may or may not be.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # use kv_client::{Browse, BrowseEntry};
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let mut entries = client.browse(Browse::prefix("photos/").delimiter("/"));
    /// while let Some(entry) = entries.try_next().await? {
    ///     match entry {
    ///         BrowseEntry::Folder(name) => println!("{name:?}"),
    ///         BrowseEntry::Key(info) => println!("{:?} {:?}", info.key, info.attributes.content_type()),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    /// The stream ends after the first error: see [`Client::get`].
    pub fn browse(
        &self,
        browse: Browse,
    ) -> impl Stream<Item = Result<BrowseEntry, Error>> + Send + Unpin + use<> {
        self.browse_stored(browse).map_ok(|entry| {
            if entry.is_folder { BrowseEntry::Folder(entry.key) } else { BrowseEntry::Key(entry.into()) }
        })
    }

    /// [`browse`](Client::browse) with the entries as nodes send them.
    #[doc(hidden)]
    pub fn browse_stored(&self, browse: Browse) -> stream::BoxStream<'static, Result<ListedKey, Error>> {
        browse.entries(self.clone())
    }
}

async fn list_page(client: &Client, request: &ListRequest) -> Result<ListedPage, Error> {
    let list =
        |limits: &Limits| limits.check_list(request).map(|()| KvRequest::List { request: request.clone() });
    // The node ends the page where its range ends.
    read_from_owner(client, (&request.prefix).max(&request.from), &list, reply_of!(List)).await
}
