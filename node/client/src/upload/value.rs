//! Stores one value: begins or continues an upload, sends the parts that it lacks, and joins them.

use crate::{
    Batch, Cause, Client, Error, Ttl,
    upload::content::{BoxedPartReader, IN_FLIGHT_MAX, ValuePart, ValueParts},
    upload::part_sender::{PartFailure, PartSender, SentParts},
    upload::part_window::PartWindow,
    write::{put, upload_is_gone},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::{
    KvError,
    kv::{Expect, Revision},
    once::KeyChange,
    ranges::STILL_LOST,
    uploads::{
        LEASE_PART, PARTS_MAX, UnfinishedUpload, UploadName, UploadTicket, exclusive_number, is_leased,
        is_resumable, leased_number,
    },
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::staged::{Content, STORED_BYTES_MIN};
use super::{LeasedUpload, PutOptions, Upload, unfinished::uploads_of};

/// Time without a new part after which another writer continues an upload.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Time between two checks whether an upload is idle.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time to find the earlier uploads of a key. Their records may be in object storage that does not answer.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);

/// Result of the first step of an upload.
enum Started {
    /// The content can travel with its batch.
    Short(ValuePart),
    Stored(SentParts),
}

/// Limit for short content whose batch has no other value: the length of a part.
const ANY_SHORT: usize = usize::MAX;

/// The upload of one value.
pub(crate) struct ValueUpload<'a> {
    client: &'a Client,
    key: Bytes,
    options: PutOptions,
    /// Only a leased upload has one.
    window: Option<&'a PartWindow>,
}

impl<'a> ValueUpload<'a> {
    pub(crate) fn new(client: &'a Client, key: Bytes, options: PutOptions) -> Self {
        Self { client, key, options, window: None }
    }

    /// Returns an upload that ends even if this process dies, so that no other call continues it.
    pub(super) fn leased(
        client: &'a Client,
        key: Bytes,
        options: PutOptions,
        window: &'a PartWindow,
    ) -> Self {
        Self { client, key, options: options.discard_on_error(), window: Some(window) }
    }

    /// Stores the content, and makes it the value of the key.
    #[inline(never)]
    pub(super) fn put<'b>(
        &'b self,
        reader: BoxedPartReader<'b>,
        attributes: Bytes,
    ) -> BoxFuture<'b, Result<Revision, Error>> {
        Box::pin(async move {
            let PutOptions { ttl, expect, .. } = self.options;
            let key = &self.key;
            let mut batch = Batch::new();
            // A wrong time to live or attribute must not cost a whole upload.
            let ttl = ttl.unwrap_or(Ttl::Never);
            kv_api::limits::check_ttl(kv_api::once::PutTtl::from(ttl).ms()).map_err(|error| match error {
                KvError::TooLarge { limit, max, actual } => Error::TooLarge { limit, max, actual },
                KvError::Invalid(why) => Error::Invalid(why),
                other => Error::invalid(other.to_string()),
            })?;
            kv_api::attributes::Attributes::decode(&attributes).map_err(Error::invalid)?;
            match expect {
                Some(expect) => batch = batch.check(key.clone(), expect),
                None if ttl == Ttl::Keep => {
                    return Err(Error::Invalid(
                        "a put that keeps the time to live needs a condition on its key".into(),
                    ));
                }
                None => {}
            }
            let (content, _reservation) = match self.start(reader, ANY_SHORT).await? {
                Started::Short(part) if self.window.is_some() => {
                    return self
                        .client
                        .commit(batch.with(put(key.clone(), part.bytes, ttl)).described(attributes))
                        .await;
                }
                Started::Short(part) => (Content::Short(part.bytes), Some(part.reservation)),
                Started::Stored(parts) => (Content::Parts(parts), None),
            };
            let batch = batch
                .put_upload(Upload { key: key.clone(), content: content.clone() }, ttl)
                .described(attributes);
            let written = self.client.object_writer().commit_over_object(key, batch, Expect::Revision).await;
            if let Content::Parts(SentParts { ticket, has_surplus, .. }) = content {
                match &written {
                    Ok(_) if !has_surplus => {}
                    // Another writer may have continued the upload.
                    Err(Error::Failed(_)) if !self.options.is_last_try => {}
                    Ok(_) => self.client.unfinished_uploads().end_if_possible(ticket.name).await,
                    Err(error) => self.end_after(error, ticket.name).await,
                }
            }
            written
        })
    }

    /// Stores the content for a batch that may have thousands of other uploads.
    pub(super) fn stage<'b>(&'b self, reader: BoxedPartReader<'b>) -> BoxFuture<'b, Result<Upload, Error>> {
        self.store(reader, STORED_BYTES_MIN)
    }

    /// Stores the content, and leaves the key unchanged. Content below `short_bytes_end` stays in the result.
    #[inline(never)]
    fn store<'b>(
        &'b self,
        reader: BoxedPartReader<'b>,
        short_bytes_end: usize,
    ) -> BoxFuture<'b, Result<Upload, Error>> {
        Box::pin(async move {
            let content = match self.start(reader, short_bytes_end).await? {
                Started::Short(part) => Content::Short(part.bytes),
                Started::Stored(parts) => Content::Parts(parts),
            };
            Ok(Upload { key: self.key.clone(), content })
        })
    }

    /// Stores the content, and writes the batch that `batch_with` makes of it.
    #[inline(never)]
    pub(crate) fn put_in_batch<'b>(
        &'b self,
        reader: BoxedPartReader<'b>,
        batch_with: &'b (dyn Fn(Upload) -> Batch + Sync),
    ) -> BoxFuture<'b, Result<Revision, Error>> {
        Box::pin(async move {
            let upload = self.store(reader, ANY_SHORT).await?;
            let written = self.client.commit(batch_with(upload.clone())).await;
            // Also after a success: a version that exists already takes no parts.
            if let Content::Parts(parts) = upload.content {
                self.client.unfinished_uploads().end_if_possible(parts.ticket.name).await;
            }
            written
        })
    }

    /// [`store`](Self::store) for a leased upload.
    #[inline(never)]
    pub(super) fn store_leased<'b>(
        &'b self,
        reader: BoxedPartReader<'b>,
    ) -> BoxFuture<'b, Result<LeasedUpload, Error>> {
        Box::pin(async move {
            let (content, _reservation) = match self.start(reader, ANY_SHORT).await? {
                Started::Short(part) => (Content::Short(part.bytes), Some(part.reservation)),
                Started::Stored(parts) => (Content::Parts(parts), None),
            };
            Ok(LeasedUpload { upload: Upload { key: self.key.clone(), content }, _reservation })
        })
    }

    async fn start(&self, reader: BoxedPartReader<'_>, short_bytes_end: usize) -> Result<Started, Error> {
        let bytes_max = self.client.limits_for(&self.key).await?.value_bytes_max;
        let mut parts =
            ValueParts::begin(reader, self.options.length, bytes_max, self.window.is_none()).await?;
        match parts.take_short(short_bytes_end) {
            Some(whole) => Ok(Started::Short(whole)),
            // In a box, because each short value would copy its state.
            None => Box::pin(self.start_long(parts)).await,
        }
    }

    /// Begins or continues an upload, and sends the parts that it lacks.
    async fn start_long(&self, parts: ValueParts<'_>) -> Result<Started, Error> {
        let key = &self.key;
        // A condition that is false now must not cost a whole upload.
        if let Some(expect) = self.options.expect {
            match self.client.linearizable().reader().revision_of(key).await {
                Ok(current) if current.map_or(Expect::Absent, Expect::Revision) != expect => {
                    return Err(Error::Refused { key: key.clone(), current });
                }
                Err(error) if expect != STILL_LOST || error.cause() != Some(Cause::KeysLost) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        let idle = if self.options.is_last_try { None } else { self.idle_upload().await? };
        let number = match (&idle, self.window) {
            (Some(idle), _) => idle.name.number,
            (None, Some(_)) => leased_number(self.client.inner.random()),
            (None, None) if self.options.is_last_try => exclusive_number(self.client.inner.random()),
            (None, None) => self.client.inner.random(),
        };
        let name = UploadName { key: key.clone(), number };
        let begin = Batch::new().with(KeyChange::BeginUpload { name: name.clone() });
        let ticket = UploadTicket { name, token: self.client.commit(begin).await.map_err(before_join)? };
        let known = if idle.is_some() {
            self.client.unfinished_uploads().stored_parts(&ticket.name).await?
        } else {
            Vec::new()
        };
        let numbers = 0..if self.window.is_some() { LEASE_PART } else { PARTS_MAX };
        let sender = PartSender::new(self.client.clone(), ticket.clone(), numbers, self.window.cloned());
        match sender.send_all(parts.into_stream(), &known).await {
            Ok(stored) => Ok(Started::Stored(stored)),
            // The upload may belong to another writer now.
            Err(PartFailure::Gone) => Err(upload_is_gone(key)),
            Err(PartFailure::Other(error)) => {
                self.end_after(&error, ticket.name).await;
                Err(before_join(error))
            }
        }
    }

    /// Ends an upload that has failed with this error, unless another call may continue it.
    async fn end_after(&self, error: &Error, name: UploadName) {
        let is_final = error.may_concern_one_call() || matches!(error, Error::Refused { .. });
        // Without an answer from the cluster, the caller would wait for a second deadline. The lease ends the upload.
        let is_left_to_lease =
            is_leased(name.number) && (error.is_unreachable() || matches!(error, Error::Deadline { .. }));
        if (is_final || self.options.is_last_try) && !is_left_to_lease {
            self.client.unfinished_uploads().end_if_possible(name).await;
        }
    }

    /// Returns the newest upload of the key that has parts, if no other call writes it. Waits for at most twice
    /// [`IDLE_TIME`], and a last lookup.
    async fn idle_upload(&self) -> Result<Option<UnfinishedUpload>, Error> {
        let begun = Instant::now();
        let Some(mut seen) = self.newest_upload().await? else { return Ok(None) };
        // Parts that an interrupted call had on their way may still arrive. Further ones show a running writer.
        let parts_max = seen.parts.saturating_add(IN_FLIGHT_MAX as u32);
        // A part that replaces another one changes only the revision.
        let mut changes = 0;
        let mut changed = begun;
        while Duration::from_secs(seen.idle_seconds).max(changed.elapsed()) < IDLE_TIME {
            sleep(IDLE_CHECK_INTERVAL).await;
            let Some(now) = self.newest_upload().await? else { return Ok(None) };
            if now.revision != seen.revision {
                changes += 1;
                let has_late_parts =
                    now.name == seen.name && now.parts <= parts_max && changes <= IN_FLIGHT_MAX;
                if !has_late_parts || begun.elapsed() >= IDLE_TIME {
                    return Ok(None);
                }
                changed = Instant::now();
            }
            seen = now;
        }
        Ok(Some(seen))
    }

    /// Returns the newest upload of the key that has parts, and that another writer may continue.
    async fn newest_upload(&self) -> Result<Option<UnfinishedUpload>, Error> {
        let client = self
            .client
            .with_deadline(self.client.deadline.map_or(LOOKUP_TIME_MAX, |own| own.min(LOOKUP_TIME_MAX)));
        match client.unfinished_uploads().list_of_key(&uploads_of(&self.key)).await {
            Ok(uploads) => Ok(uploads
                .into_iter()
                .filter(|upload| upload.parts > 0 && is_resumable(upload.name.number))
                .max_by_key(|upload| upload.revision)),
            // A new upload needs none of the earlier ones.
            Err(Error::Deadline { .. } | Error::Unreachable { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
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
