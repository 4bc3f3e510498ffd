//! Writes values of any length: part by part, and then with one write that joins the parts.

use std::{fmt::Display, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::{
    KvError,
    kv::{Expect, KvRequest, KvResponse, Revision},
    once::KeyChange,
    uploads::{
        PARTS_MAX, PartSummary, UnfinishedUpload, UploadName, UploadTicket, UploadsReply, UploadsRequest,
    },
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    time::{Instant, sleep},
};

use crate::{
    Batch, Client, Error, IntoBytes, Scan, Ttl,
    endpoints::{Endpoint, Route, Size},
    error::mismatch,
    retry::Repeat,
    shared::in_background,
    writes::put,
};

/// Number of parts from which on they get longer, if the length of the content is known.
const PARTS_USUAL: u64 = 32_768;
/// Maximum number of parts in flight. One more part is being filled meanwhile.
pub(crate) const IN_FLIGHT_MAX: usize = 3;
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
    /// True if an error of the content ends the upload, because nobody would continue it.
    pub(crate) is_last_try: bool,
}

impl PutOptions {
    /// Usual length of a part in bytes. Shorter content is stored with one request.
    pub const PART_BYTES: u64 = 4 << 20;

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

    /// Deletes the parts if the content ends with an error. By default they stay, so that another call can continue.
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
    Parts(StoredParts),
}

#[derive(Clone, Debug)]
struct StoredParts {
    ticket: UploadTicket,
    count: u32,
    /// True if an earlier, longer content has left further parts.
    has_surplus: bool,
}

impl Batch {
    /// Adds a put of all that [`Client::upload`] has stored. An upload can be written only once, but outlasts a
    /// batch that is refused. A batch may have 16 uploads.
    #[must_use]
    pub fn put_upload(self, upload: Upload, ttl: impl Into<Ttl>) -> Self {
        self.with(match upload.content {
            Content::Short(value) => put(upload.key, value, ttl.into()),
            Content::Parts(StoredParts { ticket, count: parts, .. }) => {
                KeyChange::Join { ticket, parts, ttl: ttl.into().into() }
            }
        })
    }
}

/// Result of the first step of an upload.
enum Started<S> {
    Stored(Upload),
    /// The cluster cannot join parts, for this reason. Has all parts, and their length.
    Unsupported(String, S, u32),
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
        let PutOptions { ttl, expect, length, .. } = options;
        let (key, mut batch) = (key.into_bytes(), Batch::new());
        // A wrong time to live must not cost a whole upload.
        let ttl = ttl.unwrap_or(Ttl::Never);
        kv_api::limits::check_ttl(kv_api::once::PutTtl::from(ttl).ms()).map_err(|error| match error {
            KvError::TooLarge { limit, max, actual } => Error::TooLarge { limit, max, actual },
            KvError::Invalid(why) => Error::Invalid(why),
            other => Error::Invalid(other.to_string()),
        })?;
        match expect {
            Some(expect) => batch = batch.check(key.clone(), expect),
            None if ttl == Ttl::Keep => {
                return Err(Error::Invalid(
                    "a put that keeps the time to live needs a condition on its key".into(),
                ));
            }
            None => {}
        }
        let upload = match self.start(&key, content, options).await? {
            Started::Stored(upload) => upload,
            Started::Unsupported(why, parts, part_bytes) => {
                let bytes_max = self.limits().await?.value_bytes_max.into();
                if (ttl, expect) == (Ttl::Never, None) && length.is_none_or(|length| length > bytes_max) {
                    return Box::pin(self.put_object(&key, parts, part_bytes)).await;
                }
                let Some(value) = one_value(parts, bytes_max).await? else {
                    return Err(Error::Failed(format!(
                        "a time to live or a condition works only for values of up to {bytes_max} bytes: {why}"
                    )));
                };
                Upload { key: key.clone(), content: Content::Short(value) }
            }
        };
        let old_parts = Box::pin(self.own_parts(&key)).await?;
        let written = self.commit(batch.put_upload(upload.clone(), ttl)).await;
        if let Content::Parts(StoredParts { ticket, has_surplus, .. }) = upload.content
            && (matches!(written, Err(Error::Refused { .. })) || written.is_ok() && has_surplus)
        {
            self.end_if_possible(ticket.name).await;
        }
        if let Ok(revision) = written {
            self.delete_old_parts(&key, Expect::Revision(revision), old_parts).await;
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
        match self.start(&key.into_bytes(), content, PutOptions::new()).await? {
            Started::Stored(upload) => Ok(upload),
            Started::Unsupported(why, ..) => Err(Error::Failed(why)),
        }
    }

    async fn start<E: Display, C: Stream<Item = Result<Bytes, E>> + Send>(
        &self,
        key: &Bytes,
        content: C,
        PutOptions { length, expect, is_last_try, .. }: PutOptions,
    ) -> Result<Started<impl Stream<Item = Result<Bytes, Error>> + Send + use<E, C>>, Error> {
        let limits = self.limits().await?;
        let wanted = PutOptions::PART_BYTES.max(length.unwrap_or_default() / PARTS_USUAL);
        let part_bytes = wanted.min(limits.value_bytes_max.into()) as u32;
        let mut rest = Box::pin(cut(content, part_bytes as usize).fuse());
        let first = rest.try_next().await?.unwrap_or_default();
        let stored = |content| Ok(Started::Stored(Upload { key: key.clone(), content }));
        if first.len() < part_bytes as usize {
            return stored(Content::Short(first));
        }
        // A condition that is false now must not cost a whole upload.
        if let Some(expect) = expect {
            let current = self.linearizable().revision_of(key).await?;
            if current.map_or(Expect::Absent, Expect::Revision) != expect {
                return Err(Error::Refused { key: key.clone(), current });
            }
        }
        let parts = stream::once(std::future::ready(Ok(first))).chain(rest);
        if let Some(why) = self.why_no_joins(key).await? {
            return Ok(Started::Unsupported(why, parts, part_bytes));
        }
        let idle = self.idle_upload(key, is_last_try).await?;
        stored(Content::Parts(self.store_parts(key, idle, parts, is_last_try).await?))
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
            let newest =
                uploads.into_iter().filter(|upload| upload.parts > 0).max_by_key(|upload| upload.revision);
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

    /// Begins or continues an upload, and sends the parts that it lacks.
    async fn store_parts(
        &self,
        key: &Bytes,
        idle: Option<UnfinishedUpload>,
        parts: impl Stream<Item = Result<Bytes, Error>>,
        is_last_try: bool,
    ) -> Result<StoredParts, Error> {
        let is_continued = idle.is_some();
        let name = idle
            .map_or_else(|| UploadName { key: key.clone(), number: self.inner.random() }, |idle| idle.name);
        let token = self.commit(Batch::new().with(KeyChange::BeginUpload { name: name.clone() })).await?;
        let ticket = UploadTicket { name, token };
        let known = if is_continued { self.stored_parts(&ticket.name).await? } else { Vec::new() };
        let store = async |number: usize, value: Result<Bytes, Error>| {
            let (value, Some(number)) =
                (value?, u32::try_from(number).ok().filter(|number| *number < PARTS_MAX))
            else {
                return Err(Error::Invalid(format!(
                    "the content has more than {PARTS_MAX} parts of this length: see `PutOptions::length`"
                )));
            };
            let known =
                known.binary_search_by_key(&number, |part| part.number).ok().and_then(|at| known.get(at));
            if !known.is_some_and(|known| is_same(known, &value)) {
                let (client, part) =
                    (self.clone(), KeyChange::PutPart { ticket: ticket.clone(), number, value });
                in_background(async move { client.commit(Batch::new().with(part)).await }).await?;
            }
            Ok(())
        };
        let stored =
            parts.enumerate().map(|(number, value)| store(number, value)).buffer_unordered(IN_FLIGHT_MAX);
        let (mut stored, mut count) = (pin!(stored), 0);
        while let Some(result) = stored.next().await {
            let is_useless = match result {
                Err(Error::Content(_)) => is_last_try,
                // Nobody continues an upload without parts.
                Err(Error::Failed(_)) => count == 0 && !is_continued,
                _ => false,
            };
            if is_useless {
                self.end_if_possible(ticket.name.clone()).await;
            }
            result?;
            count += 1;
        }
        let has_surplus = known.last().is_some_and(|last| last.number >= count);
        Ok(StoredParts { ticket: ticket.clone(), count, has_surplus })
    }

    async fn stored_parts(&self, name: &UploadName) -> Result<Vec<PartSummary>, Error> {
        let mut parts: Vec<PartSummary> = Vec::new();
        loop {
            let first = parts.last().map_or(0, |last| last.number.saturating_add(1));
            let request = || KvRequest::Parts { name: name.clone(), first };
            let take = |response| if let KvResponse::Parts(reply) = response { Some(reply) } else { None };
            let more = self.call_leader(Repeat::Read, request, take).await?;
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
        let (mut request, mut all) =
            (UploadsRequest { from: range.from, to: range.to, after: None }, Vec::new());
        while let UploadsReply::Listed(more) = self.list_uploads(&request).await?
            && let Some(last) = more.last()
        {
            request.after = Some(last.name.clone());
            all.extend(more);
        }
        all.sort_by(|a: &UnfinishedUpload, b| (&a.name.key, a.revision).cmp(&(&b.name.key, b.revision)));
        Ok(all)
    }

    /// Returns false until all nodes can join parts. Long values are [objects](crate::object) until then. The user needs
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

    async fn list_uploads(&self, request: &UploadsRequest) -> Result<UploadsReply, Error> {
        let take = |response| if let KvResponse::Uploads(reply) = response { Some(reply) } else { None };
        match self.call_leader(Repeat::Read, || KvRequest::Uploads { request: request.clone() }, take).await {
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
        self.call_leader(Repeat::WriteAgain, || KvRequest::EndUpload { name: name.clone() }, take).await
    }

    async fn end_if_possible(&self, name: UploadName) {
        if let Err(error) = self.end_upload(name).await {
            tracing::warn!(%error, "unused parts remain until they expire");
        }
    }

    /// Makes a call that may be repeated. `take` returns the reply in the response to this call.
    async fn call_leader<T>(
        &self,
        repeat: Repeat,
        request: impl Fn() -> KvRequest,
        take: impl Fn(KvResponse) -> Option<Result<T, KvError>>,
    ) -> Result<T, Error> {
        let until = self.until();
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.inner.connect(&endpoint, Size::Bulk, until).await?;
            Ok(take(connection.call(request(), until).await?)
                .ok_or_else(|| mismatch(&connection.endpoint))??)
        };
        self.inner.run(&Route::Leader, repeat, until, attempt).await
    }
}

fn uploads_of(key: &Bytes) -> UploadsRequest {
    UploadsRequest { from: key.clone(), to: Some([key, &b"\0"[..]].concat().into()), after: None }
}

fn is_same(known: &PartSummary, value: &[u8]) -> bool {
    known.bytes as usize == value.len() && known.hash == xxhash_rust::xxh3::xxh3_128(value)
}

/// Returns all parts as one value; `None` if they have more than `bytes_max` bytes.
async fn one_value(
    parts: impl Stream<Item = Result<Bytes, Error>>,
    bytes_max: u64,
) -> Result<Option<Bytes>, Error> {
    let (mut parts, mut value) = (pin!(parts), BytesMut::new());
    while let Some(part) = parts.try_next().await? {
        if (value.len() + part.len()) as u64 > bytes_max {
            return Ok(None);
        }
        value.extend_from_slice(&part);
    }
    Ok(Some(value.freeze()))
}

/// Divides a content into parts of this length. The last part may be shorter.
fn cut<E: Display>(
    content: impl Stream<Item = Result<Bytes, E>> + Send,
    part_bytes: usize,
) -> impl Stream<Item = Result<Bytes, Error>> + Send {
    let state = (Box::pin(content.fuse()), Bytes::new());
    stream::try_unfold(state, move |(mut content, mut rest)| async move {
        let mut part = BytesMut::new();
        loop {
            // A piece with the length of a part needs no copy.
            if part.is_empty() && rest.len() == part_bytes {
                return Ok(Some((rest, (content, Bytes::new()))));
            }
            if !rest.is_empty() {
                part.reserve(part_bytes - part.len());
                part.extend_from_slice(&rest.split_to(rest.len().min(part_bytes - part.len())));
            }
            if part.len() == part_bytes {
                break;
            }
            // An empty slice would keep the memory of its piece.
            drop(std::mem::take(&mut rest));
            match content.next().await {
                Some(Ok(piece)) => rest = piece,
                Some(Err(error)) => return Err(Error::Content(error.to_string())),
                None => break,
            }
        }
        Ok((!part.is_empty()).then(|| (part.freeze(), (content, rest))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_content_is_cut_into_parts_of_equal_length() {
        let part_bytes = 3;
        for (pieces, expected) in [
            (vec![], vec![]),
            (vec!["", "ab"], vec!["ab"]),
            (vec!["ab", "c"], vec!["abc"]),
            (vec!["abcd", "", "efgh", "i"], vec!["abc", "def", "ghi"]),
            (vec!["abcdefgh"], vec!["abc", "def", "gh"]),
        ] {
            let content = stream::iter(pieces).map(|piece| Ok::<_, String>(Bytes::from(piece)));
            let parts: Vec<Bytes> = cut(content, part_bytes).try_collect().await.unwrap();
            assert_eq!(parts, expected);
        }
        let broken = stream::iter([Ok(Bytes::from("abcd")), Err("disk on fire")]);
        let parts: Vec<_> = cut(broken, part_bytes).collect().await;
        assert_eq!(parts, [Ok("abc".into()), Err(Error::Content("disk on fire".into()))]);
    }
}
