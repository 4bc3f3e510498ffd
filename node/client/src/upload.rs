//! Writes values of any length: part by part, and then with one write that joins the parts.

use std::{fmt::Display, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::{
    KvError,
    cause::texts,
    kv::{Expect, KvRequest, KvResponse, Revision},
    once::KeyChange,
    ranges::KeySpan,
    uploads::{
        LEASE_PART, PARTS_MAX, PartSummary, UnfinishedUpload, UploadName, UploadTicket, UploadsReply,
        UploadsRequest, is_leased, leased_number,
    },
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    time::{Instant, sleep},
};

use crate::{
    Batch, Client, Error, IntoBytes, Multipart, Scan, Ttl,
    content::{PART_BYTES, PartReader, StreamParts, ValuePart, ValueParts},
    endpoints::{Endpoint, Route, Size},
    error::mismatch,
    part_sender::{PartFailure, PartSender, PartWindow, SentParts},
    retry::Repeat,
    routing::{PlacedRange, Sought},
    writes::{put, upload_is_gone},
};

/// Time without a new part after which another writer continues an upload.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The same for a writer that does not expect an earlier attempt. It does not wait, and leaves slow writers alone.
const ABANDONED_TIME: Duration = Duration::from_secs(600);
/// Time between two checks whether an upload is idle.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time to find the earlier uploads of a key. Their records may be in object storage that does not answer.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);
/// Length of the pieces in which a reader is read.
pub(crate) const READ_BYTES: usize = 256 << 10;

/// Settings of [`Client::put_stream_with`]. Default: no time to live, no condition.
#[derive(Clone, Copy, Debug, Default)]
#[must_use]
pub struct PutOptions {
    ttl: Option<Ttl>,
    expect: Option<Expect>,
    length: Option<u64>,
    /// True if each error ends the upload, because nobody would continue it.
    pub(crate) is_last_try: bool,
}

impl PutOptions {
    /// Usual length of a part in bytes. Shorter content is stored with one request.
    pub const PART_BYTES: u64 = PART_BYTES;

    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the time to live, which counts from the end of the content. [`Ttl::Keep`] needs [`expect`](Self::expect).
    pub fn ttl(self, ttl: impl Into<Ttl>) -> Self {
        Self { ttl: Some(ttl.into()), ..self }
    }

    /// Stores the value only if this holds for the key at the end of the content.
    pub fn expect(self, expect: Expect) -> Self {
        Self { expect: Some(expect), ..self }
    }

    /// Deletes the parts after any error. By default they stay after an error of the content or a missed deadline, so that
    /// another call can continue.
    /// With this setting, the call itself continues only an upload that has been idle for 10 minutes.
    pub fn discard_on_error(self) -> Self {
        Self { is_last_try: true, ..self }
    }

    /// Tells the length of the content. A value of more than 512 GiB needs this, to get longer parts. From
    /// 128 GiB on, parts grow with the length, and so does the memory: four parts of up to 64 MiB.
    pub fn length(self, bytes: u64) -> Self {
        Self { length: Some(bytes), ..self }
    }
}

/// Content that is stored, but not yet the value of its key. [`Batch::put_upload`] makes it that.
#[derive(Clone, Debug)]
#[must_use = "the key keeps its value until a batch with this upload is written"]
pub struct Upload {
    key: Bytes,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    /// Shorter than a part, so it travels with the batch.
    Short(Bytes),
    Parts(SentParts),
}

impl Batch {
    /// Adds a put of all that [`Client::upload`] has stored. An upload can be written only once, but outlasts a
    /// batch that is refused. A batch may have 16 uploads.
    #[must_use]
    pub fn put_upload(self, upload: Upload, ttl: impl Into<Ttl>) -> Self {
        self.with(match upload.content {
            Content::Short(value) => put(upload.key, value, ttl.into()),
            Content::Parts(SentParts { ticket, count: parts, .. }) => {
                KeyChange::Join { ticket, parts, ttl: ttl.into().into() }
            }
        })
    }
}

/// Content of a [leased](kv_api::uploads) upload. Write it within the time of the lease, and then [end](Self::end) it.
pub struct LeasedUpload {
    upload: Upload,
    /// Memory of short content.
    _reservation: Option<Box<dyn Send + Sync>>,
}

impl LeasedUpload {
    /// Returns the argument for [`Batch::put_upload`].
    pub fn upload(&self) -> Upload {
        self.upload.clone()
    }

    /// Deletes the parts that are not needed. `is_joined`: a batch with the upload was written.
    pub async fn end(self, client: &Client, is_joined: bool) {
        if let Content::Parts(parts) = self.upload.content
            && (parts.has_surplus || !is_joined)
        {
            Box::pin(client.end_if_possible(parts.ticket.name)).await;
        }
    }
}

/// Result of the first step of an upload.
enum Started<R> {
    /// The content is shorter than a part.
    Short(ValuePart),
    Stored(SentParts),
    /// The cluster cannot join parts, for this reason.
    Unsupported(String, ValueParts<R>),
}

impl Client {
    /// Sets a key to a value of any length, with at most 32 MiB of memory. Readers see the old value until the whole
    /// new value is stored. It is a value like any other; read a long one with [`get_stream`](Client::get_stream).
    ///
    /// After an interruption, call this again with the content from its start. It waits until the interrupted upload
    /// has been idle for 10 s, and then sends only the parts that are missing or different.
    ///
    /// ```no_run
    /// # use futures::stream;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let frames = ["one", "two"].map(|frame| Ok::<_, std::io::Error>(frame.into()));
    /// client.put_stream("video", stream::iter(frames)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Content`] if `content` ends with an error. [`Error::Failed`] if another writer has continued or ended
    /// the upload, or if the user has too many unfinished ones. Otherwise see [`Client::put`].
    pub async fn put_stream<F, E: Display>(
        &self,
        key: impl IntoBytes<F>,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Revision, Error> {
        self.put_stream_with(key, content, PutOptions::new()).await
    }

    /// [`put_stream`](Client::put_stream) for all that a reader returns.
    ///
    /// ```no_run
    /// # use kv_client::{Expect, PutOptions};
    /// # async fn example(client: kv_client::Client, file: impl tokio::io::AsyncRead + Send) -> Result<(), kv_client::Error> {
    /// let day = std::time::Duration::from_secs(86_400);
    /// client.put_reader("video", file, PutOptions::new().ttl(day).expect(Expect::Absent)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Client::put_stream_with`].
    pub async fn put_reader<F>(
        &self,
        key: impl IntoBytes<F>,
        reader: impl AsyncRead + Send,
        options: PutOptions,
    ) -> Result<Revision, Error> {
        let pieces = stream::try_unfold(Box::pin(reader), async |mut reader| {
            let mut piece = BytesMut::with_capacity(READ_BYTES);
            let is_end = reader.read_buf(&mut piece).await? == 0;
            Ok::<_, std::io::Error>((!is_end).then(|| (piece.freeze(), reader)))
        });
        self.put_stream_with(key, pieces, options).await
    }

    /// [`put_stream`](Client::put_stream) with a time to live or a condition.
    ///
    /// # Errors
    /// [`Error::Refused`] if the condition does not hold; nothing remains then. [`Error::Failed`] for a value above
    /// [`value_bytes_max`](crate::Limits) with one of these settings while a node runs an older version.
    /// Otherwise see [`Client::put_stream`].
    pub async fn put_stream_with<F, E: Display>(
        &self,
        key: impl IntoBytes<F>,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
        options: PutOptions,
    ) -> Result<Revision, Error> {
        self.put_described(key.into_bytes(), content, options, Bytes::new()).await
    }

    /// [`put_stream_with`](Client::put_stream_with) with encoded attributes, which [`PutOptions`] cannot hold: it is `Copy`.
    ///
    /// # Errors
    /// See [`Client::put_stream_with`].
    #[doc(hidden)]
    pub async fn put_described<E: Display>(
        &self,
        key: Bytes,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
        options: PutOptions,
        attributes: Bytes,
    ) -> Result<Revision, Error> {
        self.put_parts(key, StreamParts::new(content), options, attributes, None).await
    }

    /// [`put_stream_with`](Client::put_stream_with) for a server that passes on the content of its own client. The upload is
    /// [leased](kv_api::uploads), so it ends even if this process dies. Its parts may differ in length. Like
    /// [`put`](Client::put), short content does not delete the parts of an object.
    ///
    /// # Errors
    /// See [`Client::put_stream_with`].
    #[doc(hidden)]
    pub async fn put_leased(
        &self,
        key: Bytes,
        reader: impl PartReader,
        options: PutOptions,
        window: &PartWindow,
    ) -> Result<Revision, Error> {
        self.put_parts(key, reader, options.discard_on_error(), Bytes::new(), Some(window)).await
    }

    /// [`upload`](Client::upload) as [`put_leased`](Client::put_leased) does it, for a server that decides about the write
    /// only at the end of the content.
    ///
    /// # Errors
    /// See [`Client::upload`].
    #[doc(hidden)]
    pub async fn upload_leased(
        &self,
        key: Bytes,
        reader: impl PartReader,
        length: Option<u64>,
        window: &PartWindow,
    ) -> Result<LeasedUpload, Error> {
        let options = PutOptions { length, is_last_try: true, ..PutOptions::new() };
        let (content, _reservation) = match self.start(&key, reader, options, Some(window)).await? {
            Started::Short(part) => (Content::Short(part.bytes), Some(part.reservation)),
            Started::Stored(parts) => (Content::Parts(parts), None),
            Started::Unsupported(why, _) => return Err(Error::Failed(texts::without_feature(&why))),
        };
        Ok(LeasedUpload { upload: Upload { key, content }, _reservation })
    }

    /// Writes a value of any length. Only a leased upload has a `window`.
    async fn put_parts(
        &self,
        key: Bytes,
        reader: impl PartReader,
        options: PutOptions,
        attributes: Bytes,
        window: Option<&PartWindow>,
    ) -> Result<Revision, Error> {
        let (PutOptions { ttl, expect, length, is_last_try }, mut batch) = (options, Batch::new());
        // A wrong time to live or attribute must not cost a whole upload.
        let ttl = ttl.unwrap_or(Ttl::Never);
        kv_api::limits::check_ttl(kv_api::once::PutTtl::from(ttl).ms()).map_err(|error| match error {
            KvError::TooLarge { limit, max, actual } => Error::TooLarge { limit, max, actual },
            KvError::Invalid(why) => Error::Invalid(why),
            other => Error::Invalid(other.to_string()),
        })?;
        kv_api::attributes::Attributes::decode(&attributes).map_err(Error::Invalid)?;
        match expect {
            Some(expect) => batch = batch.check(key.clone(), expect),
            None if ttl == Ttl::Keep => {
                return Err(Error::Invalid(
                    "a put that keeps the time to live needs a condition on its key".into(),
                ));
            }
            None => {}
        }
        let (content, _reservation) = match self.start(&key, reader, options, window).await? {
            Started::Short(part) if window.is_some() => {
                return self.commit(batch.with(put(key, part.bytes, ttl))).await;
            }
            Started::Short(part) => (Content::Short(part.bytes), Some(part.reservation)),
            Started::Stored(parts) => (Content::Parts(parts), None),
            Started::Unsupported(why, parts) => {
                let (bytes_max, part_bytes) =
                    (self.limits_for(&key).await?.value_bytes_max.into(), parts.part_bytes());
                if (ttl, expect) == (Ttl::Never, None)
                    && attributes.is_empty()
                    && length.is_none_or(|length| length > bytes_max)
                {
                    return Box::pin(self.put_object(&key, parts.into_stream(), part_bytes)).await;
                }
                let Some(value) = Box::pin(one_value(parts.into_stream(), bytes_max)).await? else {
                    return Err(Error::Failed(format!(
                        "a time to live or a condition works only for values of up to {bytes_max} bytes: {why}"
                    )));
                };
                (Content::Short(value), None)
            }
        };
        let batch = batch
            .put_upload(Upload { key: key.clone(), content: content.clone() }, ttl)
            .described(attributes);
        let written = Box::pin(self.commit_over_object(&key, batch, Expect::Revision)).await;
        if let Content::Parts(SentParts { ticket, has_surplus, .. }) = content {
            match &written {
                Ok(_) if !has_surplus => {}
                // Another writer may have continued the upload.
                Err(Error::Failed(_)) if window.is_none() => {}
                Ok(_) => Box::pin(self.end_if_possible(ticket.name)).await,
                Err(error) => Box::pin(self.end_after(error, ticket.name, is_last_try)).await,
            }
        }
        written
    }

    /// Stores content as [`put_stream`](Client::put_stream) does, but does not change the key yet. So a long value can
    /// be written together with other keys. It may have up to 512 GiB.
    ///
    /// ```no_run
    /// # use kv_client::{Batch, Bytes, Ttl};
    /// # async fn example(client: kv_client::Client, frames: impl futures::Stream<Item = std::io::Result<Bytes>> + Send) -> Result<(), kv_client::Error> {
    /// let video = client.upload("video/7", frames).await?;
    /// client.commit(Batch::new().put_upload(video, Ttl::Never).put("title/7", "Holiday")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Failed`] for a long value while a node runs an older version. Otherwise see [`Client::put_stream`].
    pub async fn upload<F, E: Display>(
        &self,
        key: impl IntoBytes<F>,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Upload, Error> {
        let key = key.into_bytes();
        let content = match self.start(&key, StreamParts::new(content), PutOptions::new(), None).await? {
            Started::Short(part) => Content::Short(part.bytes),
            Started::Stored(parts) => Content::Parts(parts),
            Started::Unsupported(why, _) => return Err(Error::Failed(why)),
        };
        Ok(Upload { key, content })
    }

    async fn start<R: PartReader>(
        &self,
        key: &Bytes,
        reader: R,
        options: PutOptions,
        window: Option<&PartWindow>,
    ) -> Result<Started<R>, Error> {
        let bytes_max = self.limits_for(key).await?.value_bytes_max;
        let mut parts = ValueParts::begin(reader, options.length, bytes_max, window.is_none()).await?;
        match parts.take_short() {
            Some(whole) => Ok(Started::Short(whole)),
            // In a box, because each short value would copy its state.
            None => Box::pin(self.start_long(key, parts, options, window)).await,
        }
    }

    /// Begins or continues an upload, and sends the parts that it lacks.
    async fn start_long<R: PartReader>(
        &self,
        key: &Bytes,
        mut parts: ValueParts<R>,
        PutOptions { expect, is_last_try, .. }: PutOptions,
        window: Option<&PartWindow>,
    ) -> Result<Started<R>, Error> {
        // A condition that is false now must not cost a whole upload.
        if let Some(expect) = expect {
            let current = self.linearizable().revision_of(key).await?;
            if current.map_or(Expect::Absent, Expect::Revision) != expect {
                return Err(Error::Refused { key: key.clone(), current });
            }
        }
        let idle = if window.is_none() { self.idle_upload(key, is_last_try).await? } else { None };
        let number = match (&idle, window) {
            (Some(idle), _) => idle.name.number,
            (None, Some(_)) => leased_number(self.inner.random()),
            (None, None) => self.inner.random(),
        };
        let name = UploadName { key: key.clone(), number };
        let ticket = match self.commit(Batch::new().with(KeyChange::BeginUpload { name: name.clone() })).await
        {
            Ok(token) => UploadTicket { name, token },
            // Nodes of older versions refuse the write, or cannot decode it.
            Err(error @ (Error::Failed(_) | Error::Protocol { .. } | Error::Unknown(_))) => {
                let Ok(Some(why)) = self.why_no_joins(key).await else { return Err(error) };
                parts.make_even().await?;
                return Ok(match parts.take_short() {
                    Some(whole) => Started::Short(whole),
                    None => Started::Unsupported(why, parts),
                });
            }
            Err(error) => return Err(before_join(error)),
        };
        let known = if idle.is_some() { self.stored_parts(&ticket.name).await? } else { Vec::new() };
        let numbers = 0..if window.is_some() { LEASE_PART } else { PARTS_MAX };
        let sender = PartSender::new(self.clone(), ticket.clone(), numbers, window.cloned());
        match sender.send_all(parts.into_stream(), &known).await {
            Ok(stored) => Ok(Started::Stored(stored)),
            // The upload may belong to another writer now.
            Err(PartFailure::Gone) => Err(upload_is_gone()),
            Err(PartFailure::Other(error)) => {
                self.end_after(&error, ticket.name, is_last_try).await;
                Err(before_join(error))
            }
        }
    }

    /// Ends an upload that has failed with this error, unless another call may continue it.
    async fn end_after(&self, error: &Error, name: UploadName, is_last_try: bool) {
        let is_final = error.may_concern_one_call() || matches!(error, Error::Refused { .. });
        // Without an answer from the cluster, the caller would wait for a second deadline. The lease ends the upload.
        let is_left_to_lease =
            is_leased(name.number) && (error.is_unreachable() || matches!(error, Error::Deadline { .. }));
        if (is_final || is_last_try) && !is_left_to_lease {
            self.end_if_possible(name).await;
        }
    }

    /// Returns the newest upload of a key that has parts, if nobody writes it.
    async fn idle_upload(&self, key: &Bytes, is_last_try: bool) -> Result<Option<UnfinishedUpload>, Error> {
        let request = uploads_of(key);
        let client =
            self.with_deadline(self.deadline.map_or(LOOKUP_TIME_MAX, |own| own.min(LOOKUP_TIME_MAX)));
        let (begun, mut first_seen) = (Instant::now(), None);
        loop {
            let uploads = match client.list_uploads(&request).await {
                Ok(UploadsReply::Listed(uploads)) => uploads,
                // A new upload needs none of the earlier ones.
                Ok(UploadsReply::Off(_)) | Err(Error::Deadline { .. } | Error::Unreachable { .. }) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            };
            let newest = uploads
                .into_iter()
                .filter(|upload| upload.parts > 0 && !is_leased(upload.name.number))
                .max_by_key(|upload| upload.revision);
            let Some(newest) = newest.filter(|now| now.revision == *first_seen.get_or_insert(now.revision))
            else {
                return Ok(None);
            };
            if is_last_try {
                return Ok((Duration::from_secs(newest.idle_seconds) >= ABANDONED_TIME).then_some(newest));
            }
            if Duration::from_secs(newest.idle_seconds).max(begun.elapsed()) >= IDLE_TIME {
                return Ok(Some(newest));
            }
            sleep(IDLE_CHECK_INTERVAL).await;
        }
    }

    async fn stored_parts(&self, name: &UploadName) -> Result<Vec<PartSummary>, Error> {
        let mut parts: Vec<PartSummary> = Vec::new();
        loop {
            let first = parts.last().map_or(0, |last| last.number.saturating_add(1));
            let request = || KvRequest::Parts { name: name.clone(), first };
            let take = |response| if let KvResponse::Parts(reply) = response { Some(reply) } else { None };
            let more = self.call_leader(&name.key, Repeat::Read, request, take).await?;
            if more.last().is_none_or(|last| !(first..PARTS_MAX).contains(&last.number)) {
                return Ok(parts);
            }
            parts.extend(more);
        }
    }

    /// Returns the unfinished uploads of a range of keys, by key. A node that runs an older version has none.
    ///
    /// # Errors
    /// See [`Client::scan`].
    pub async fn uploads(&self, range: Scan) -> Result<Vec<UnfinishedUpload>, Error> {
        let take = |response| match response {
            KvResponse::Uploads(Ok(UploadsReply::Listed(uploads))) => Some(Ok(uploads)),
            KvResponse::Uploads(reply) => Some(reply.map(|_| Vec::new())),
            _ => None,
        };
        let listed = self.uploads_in(
            range.span(),
            |request| KvRequest::Uploads { request },
            take,
            |upload| &upload.name,
        );
        let mut all = match listed.try_collect().await {
            // The node does not know the call.
            Err(Error::Protocol { .. }) => Vec::new(),
            uploads => uploads?,
        };
        match Multipart::list(self, range).map_ok(|found| found.upload).try_collect::<Vec<_>>().await {
            // The node does not know the call.
            Err(Error::Protocol { .. }) => {}
            multiparts => all.extend(multiparts?),
        }
        all.sort_by(|a: &UnfinishedUpload, b| (&a.name.key, a.revision).cmp(&(&b.name.key, b.revision)));
        Ok(all)
    }

    /// Returns false until all nodes can join parts. Long values are [objects](crate#objects) until then. The user needs
    /// the right to write `key`.
    ///
    /// # Errors
    /// See [`Client::scan`].
    pub async fn can_join_parts<F>(&self, key: impl IntoBytes<F>) -> Result<bool, Error> {
        Ok(self.why_no_joins(&key.into_bytes()).await?.is_none())
    }

    /// Returns why the cluster cannot join parts yet; `None` if it can.
    pub(crate) async fn why_no_joins(&self, key: &Bytes) -> Result<Option<String>, Error> {
        // The list is empty after the last possible upload, so the node reads no record, which may be in object storage.
        let after = Some(UploadName { key: key.clone(), number: u64::MAX });
        let request = UploadsRequest { after, ..uploads_of(key) };
        Ok(if let UploadsReply::Off(why) = self.list_uploads(&request).await? { Some(why) } else { None })
    }

    /// Lists the uploads of one key.
    async fn list_uploads(&self, request: &UploadsRequest) -> Result<UploadsReply, Error> {
        let take = |response| if let KvResponse::Uploads(reply) = response { Some(reply) } else { None };
        match self
            .call_leader(
                &request.from,
                Repeat::Read,
                || KvRequest::Uploads { request: request.clone() },
                take,
            )
            .await
        {
            // The node does not know the call.
            Err(Error::Protocol { endpoint, .. }) => {
                Ok(UploadsReply::Off(format!("the node at {endpoint} runs an older version of kvnode")))
            }
            reply => reply,
        }
    }

    /// Deletes the parts of an unfinished upload. Its writer fails, if it has one.
    ///
    /// # Errors
    /// See [`Client::delete`].
    pub async fn end_upload(&self, name: UploadName) -> Result<(), Error> {
        let take = |response| if let KvResponse::EndUpload(reply) = response { Some(reply) } else { None };
        self.call_leader(&name.key, Repeat::WriteAgain, || KvRequest::EndUpload { name: name.clone() }, take)
            .await
    }

    async fn end_if_possible(&self, name: UploadName) {
        if let Err(error) = self.end_upload(name).await {
            tracing::warn!(%error, "unused parts remain until they expire");
        }
    }

    /// Lists uploads of one kind, range after range. `take` returns the page in the response to `call`.
    pub(crate) fn uploads_in<T: Send + 'static>(
        &self,
        span: KeySpan,
        call: fn(UploadsRequest) -> KvRequest,
        take: fn(KvResponse) -> Option<Result<Vec<T>, KvError>>,
        name_of: fn(&T) -> &UploadName,
    ) -> stream::BoxStream<'static, Result<T, Error>> {
        // Intervals that are left, the next one last, each with its last listed upload. All groups list in the same order.
        let first: Vec<(KeySpan, Option<UploadName>)> = vec![(span, None)];
        let pages = stream::try_unfold((self.clone(), first), move |(client, mut left)| async move {
            let Some((span, after)) = left.pop() else { return Ok::<_, Error>(None) };
            let until = client.until();
            let list = |owner: Arc<PlacedRange>| {
                let part = owner.clip(&span);
                let request =
                    UploadsRequest { from: part.from.clone(), to: part.to.clone(), after: after.clone() };
                async move {
                    Ok((ask_leader(owner, Repeat::Read, until, || call(request.clone()), take).await?, part))
                }
            };
            let (page, part) = client.router.follow(Sought::Key(&span.from), until, list).await?;
            if let Some(from) = part.to.clone().filter(|_| part.to != span.to) {
                left.push((KeySpan { from, to: span.to }, after));
            }
            left.extend(page.last().map(|last| (part, Some(name_of(last).clone()))));
            Ok(Some((stream::iter(page).map(Ok), (client, left))))
        });
        pages.try_flatten().boxed()
    }

    /// Makes a call that may be repeated, in the group of a key. `take` returns the reply in the response to this call.
    async fn call_leader<T>(
        &self,
        key: &[u8],
        repeat: Repeat,
        request: impl Fn() -> KvRequest,
        take: impl Fn(KvResponse) -> Option<Result<T, KvError>>,
    ) -> Result<T, Error> {
        let until = self.until();
        self.router
            .follow(Sought::Key(key), until, |owner| ask_leader(owner, repeat, until, &request, &take))
            .await
    }
}

async fn ask_leader<T>(
    owner: Arc<PlacedRange>,
    repeat: Repeat,
    until: Instant,
    request: impl Fn() -> KvRequest,
    take: impl Fn(KvResponse) -> Option<Result<T, KvError>>,
) -> Result<T, Error> {
    let attempt = async |endpoint: Arc<Endpoint>| {
        let connection = owner.connect(&endpoint, Size::Bulk, until).await?;
        match take(connection.call(request(), until).await?).ok_or_else(|| mismatch(&connection.endpoint))? {
            // The call may run twice, so it follows its key even after an attempt without an answer.
            Err(error) if error.cause() == Some(crate::Cause::Moved) => Ok(None),
            reply => Ok(Some(reply?)),
        }
    };
    owner.run(&Route::Leader, repeat, until, attempt).await?.ok_or_else(Error::moved)
}

/// Returns the error of an upload whose join was not sent. A part may have been stored, but the key is unchanged.
pub(crate) fn before_join(error: Error) -> Error {
    match error {
        Error::Deadline { last, .. } | Error::Unknown(last) => {
            Error::Deadline { may_have_happened: false, last }
        }
        other => other,
    }
}

fn uploads_of(key: &Bytes) -> UploadsRequest {
    UploadsRequest { from: key.clone(), to: Some([key, &b"\0"[..]].concat().into()), after: None }
}

/// Returns all parts as one value; `None` if they have more than `bytes_max` bytes.
async fn one_value(
    parts: impl Stream<Item = Result<ValuePart, Error>>,
    bytes_max: u64,
) -> Result<Option<Bytes>, Error> {
    let (mut parts, mut value) = (pin!(parts), BytesMut::new());
    while let Some(part) = parts.try_next().await? {
        if (value.len() + part.bytes.len()) as u64 > bytes_max {
            return Ok(None);
        }
        value.extend_from_slice(&part.bytes);
    }
    Ok(Some(value.freeze()))
}
