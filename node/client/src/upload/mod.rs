//! Writes values of any length: part by part, and then with one write that joins the parts.

pub(crate) mod content;
pub(crate) mod multipart;
pub(crate) mod part_sender;
pub(crate) mod part_window;
mod piece_plan;
mod staged;
mod unfinished;
mod value;
mod writer;

use std::fmt::Display;

use bytes::{Bytes, BytesMut};
use futures::{Stream, stream};
use kv_api::{
    kv::{Expect, Revision},
    uploads::{UnfinishedUpload, UploadName},
};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{
    Client, Error, IntoBytes, Scan, Ttl,
    upload::content::{BoxedPartReader, PART_BYTES, PartReader},
    upload::part_window::PartWindow,
    upload::staged::Content,
};

pub use staged::Upload;
pub(crate) use unfinished::UnfinishedUploads;
pub(crate) use value::{ValueUpload, before_join};
pub use writer::UploadWriter;

/// Length of the pieces in which a reader is read.
pub(crate) const READ_BYTES: usize = 256 << 10;

/// Settings of [`Client::put_stream_with`]. Default: no time to live, no condition.
#[derive(Clone, Copy, Debug, Default)]
#[must_use]
pub struct PutOptions {
    ttl: Option<Ttl>,
    expect: Option<Expect>,
    length: Option<u64>,
    /// True if the upload continues no other one, and no other call continues it. So each error ends it.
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
    /// another call can continue. With this setting, the call continues no earlier upload, and no other call takes it over.
    pub fn discard_on_error(self) -> Self {
        Self { is_last_try: true, ..self }
    }

    /// Declares the exact length of the content. Shorter or longer content fails with [`Error::Content`], and the key keeps
    /// its value.
    ///
    /// A value of more than 512 GiB needs this, to get longer parts. From 128 GiB on, parts grow with the length, and so
    /// does the memory: four parts of up to 64 MiB.
    pub fn length(self, bytes: u64) -> Self {
        Self { length: Some(bytes), ..self }
    }
}

/// Content of a [leased](kv_api::uploads) upload. Write it within the time of the lease, and then [end](Self::end) it.
pub struct LeasedUpload {
    upload: Upload,
    /// Memory of short content.
    _reservation: Option<Box<dyn Send + Sync>>,
}

impl LeasedUpload {
    /// Returns the argument for [`Batch::put_upload`](crate::Batch::put_upload).
    pub fn upload(&self) -> Upload {
        self.upload.clone()
    }

    /// Deletes the parts that are not needed. `is_joined`: a batch with the upload was written.
    pub async fn end(self, client: &Client, is_joined: bool) {
        if let Content::Parts(parts) = self.upload.content
            && (parts.has_surplus || !is_joined)
        {
            client.unfinished_uploads().end_if_possible(parts.ticket.name).await;
        }
    }
}

impl Client {
    /// Sets a key to a value of any length, with at most 32 MiB of memory. Readers see the old value until the whole
    /// new value is stored. It is a value like any other; read a long one with [`get_stream`](Client::get_stream).
    ///
    /// After an interruption, call this again with the content from its start. It waits until the interrupted upload
    /// has been idle for 10 s, and then sends only the parts that are missing or different. If the earlier call is still
    /// running, that call then fails.
    ///
    /// It starts a new upload instead if it cannot look up the old one within 3 s, or if the old one keeps receiving parts: more
    /// than three during the first 10 s of the wait, or any after that. [`PutOptions::discard_on_error`] always starts a new one.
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
    /// [`Error::Refused`] if the condition does not hold; nothing remains then. Otherwise see [`Client::put_stream`].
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
        ValueUpload::new(self, key, options).put(BoxedPartReader::of_stream(content), attributes).await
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
        attributes: Bytes,
        window: &PartWindow,
    ) -> Result<Revision, Error> {
        ValueUpload::leased(self, key, options, window).put(BoxedPartReader::new(reader), attributes).await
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
        let options = PutOptions { length, ..PutOptions::new() };
        ValueUpload::leased(self, key, options, window).store_leased(BoxedPartReader::new(reader)).await
    }

    /// Returns a writer that *stages* content: it stores the content, but does not change the key yet. So one batch or
    /// transaction can write many long values, together with other keys. It buffers up to 24 MiB.
    ///
    /// `length` is the exact length of the content, if you know it: see [`PutOptions::length`]. No other writer of the key takes
    /// the parts over, so an interrupted upload cannot be continued.
    ///
    /// ```no_run
    /// # use kv_client::{Batch, Ttl};
    /// # async fn example(client: kv_client::Client, mut file: impl tokio::io::AsyncRead + Unpin) -> std::io::Result<()> {
    /// let mut video = client.begin_upload("video/7", None);
    /// tokio::io::copy(&mut file, &mut video).await?;
    /// let video = video.finish().await?;
    /// client.commit(Batch::new().put_upload(video, Ttl::Never).put("title/7", "Holiday")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn begin_upload<F>(&self, key: impl IntoBytes<F>, length: Option<u64>) -> UploadWriter {
        UploadWriter::staging(self.clone(), key.into_bytes(), PutOptions { length, ..PutOptions::new() })
    }

    /// [`begin_upload`](Client::begin_upload) for content that is a stream. It may have up to 512 GiB.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn upload<F, E: Display>(
        &self,
        key: impl IntoBytes<F>,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Upload, Error> {
        ValueUpload::new(self, key.into_bytes(), PutOptions::new().discard_on_error())
            .stage(BoxedPartReader::of_stream(content))
            .await
    }

    /// Returns the unfinished uploads of a range of keys, by key.
    ///
    /// # Errors
    /// See [`Client::scan`].
    pub async fn uploads(&self, range: Scan) -> Result<Vec<UnfinishedUpload>, Error> {
        self.unfinished_uploads().list(range).await
    }

    /// Checks that the user may write a key. Changes nothing.
    ///
    /// # Errors
    /// [`Error::Denied`], or see [`Client::scan`].
    #[doc(hidden)]
    pub async fn check_write_right(&self, key: &Bytes) -> Result<(), Error> {
        self.unfinished_uploads().check_right(key).await
    }

    /// Deletes the parts of an unfinished upload. Its writer fails, if it has one.
    ///
    /// # Errors
    /// See [`Client::delete`].
    pub async fn end_upload(&self, name: UploadName) -> Result<(), Error> {
        self.unfinished_uploads().end(name).await
    }

    /// Ends the upload that has this hidden key, in the group of the endpoints. Needs an administrator without prefixes.
    ///
    /// # Errors
    /// See [`Client::delete`].
    #[doc(hidden)]
    pub async fn end_upload_with(&self, hidden_key: Bytes) -> Result<(), Error> {
        self.unfinished_uploads().end_with(hidden_key).await
    }
}
