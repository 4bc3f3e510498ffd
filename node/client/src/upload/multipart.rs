//! The calls of [multipart uploads](kv_api::multipart).

use std::{ops::RangeInclusive, sync::OnceLock};

use bytes::Bytes;
use futures::{Stream, future::BoxFuture, stream};
use kv_api::{
    Limit,
    kv::{KvRequest, KvResponse, WriteReply},
    multipart::{
        ATTEMPTS_MAX, OpenMultipart, PART_NUMBER_MAX, PiecePlace, PieceRun, RECEIPT, RECEIPT_LENGTH,
        ReceiptsPage, multipart_number,
    },
    once::KeyChange,
    uploads::{UploadName, UploadTicket},
};

use crate::{
    Attributes, Batch, Client, Error, PartReader, PartWindow, Scan, ValuePart,
    group::call::{read_from_owner, reply_of},
    upload::before_join,
    upload::content::{BoxedPartReader, PART_BYTES},
    upload::part_sender::{PartFailure, PartSender},
    upload::piece_plan::{OtherParts, PiecePlan},
    write::upload_is_gone,
};

/// A multipart upload. It has no state of its own, so any client can continue it.
#[derive(Clone, Debug)]
pub struct Multipart {
    client: Client,
    ticket: UploadTicket,
}

/// Reserved attempt to store a part.
#[derive(Debug)]
pub struct PartAttempt<'a> {
    upload: &'a Multipart,
    /// Place of its receipt.
    receipt: PiecePlace,
    /// Length of the part, once its pieces are stored.
    stored_bytes: OnceLock<u64>,
}

impl Multipart {
    /// Begins an upload whose record has these attributes.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn begin(client: &Client, key: Bytes, attributes: Bytes) -> Result<Self, Error> {
        let name = UploadName { key, number: multipart_number(client.inner.random() as u32) };
        let begin = Batch::new().with(KeyChange::BeginUpload { name: name.clone() });
        // Also without attributes, so that a cluster without them refuses the upload before its first part.
        let token =
            client.commit(begin.with(KeyChange::Describe { key: name.key.clone(), attributes })).await?;
        Ok(Self::new(client, UploadTicket { name, token }))
    }

    /// Returns the upload with this ticket. Makes no call.
    #[must_use]
    pub fn new(client: &Client, ticket: UploadTicket) -> Self {
        Self { client: client.clone(), ticket }
    }

    /// Lists the multipart uploads of a range of keys, in the order of their keys.
    pub fn list(
        client: &Client,
        range: Scan,
    ) -> impl Stream<Item = Result<OpenMultipart, Error>> + Send + use<> {
        let take = |response| if let KvResponse::Multiparts(reply) = response { Some(reply) } else { None };
        client.unfinished_uploads().uploads_in(
            range.span(),
            |request| KvRequest::Multiparts { request },
            take,
            |found| &found.upload.name,
        )
    }

    /// Returns the ticket.
    #[must_use]
    pub fn ticket(&self) -> &UploadTicket {
        &self.ticket
    }

    /// Returns the attributes of the upload, and the first of these parts.
    ///
    /// # Errors
    /// [`Cause::UploadEnded`](crate::Cause::UploadEnded) if there is no such upload. Otherwise see [`Client::get`].
    pub async fn receipts(&self, parts: RangeInclusive<u16>) -> Result<ReceiptsPage, Error> {
        let Self { client, ticket } = self;
        let (first, last) = parts.into_inner();
        let request = |_: &_| Ok(KvRequest::Receipts { name: ticket.name.clone(), first, last });
        let page = read_from_owner(client, &ticket.name.key, &request, reply_of!(Receipts)).await?;
        page.filter(|page| page.token == ticket.token).ok_or_else(|| upload_is_gone(&ticket.name.key))
    }

    /// Reserves an attempt to store a part. Also returns the attributes of the upload.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the part has no attempt left. Otherwise see [`Multipart::receipts`] and [`Client::put`].
    pub async fn claim(&self, part: u16) -> Result<(PartAttempt<'_>, Bytes), Error> {
        // Each refusal means that another writer has taken an attempt.
        for _ in 0..=ATTEMPTS_MAX {
            let page = self.receipts(part..=part).await?;
            let attempt = page.parts.first().map_or(0, |found| found.claimed);
            if attempt >= ATTEMPTS_MAX {
                break;
            }
            let receipt = PiecePlace { part, attempt, index: RECEIPT };
            let Batch(write) = Batch::new()
                .with(KeyChange::ClaimPiece { ticket: self.ticket.clone(), number: receipt.number() });
            if let WriteReply::Done { .. } =
                self.client.router.write(&write, None, self.client.until()).await.map_err(before_join)?.reply
            {
                return Ok((
                    PartAttempt { upload: self, receipt, stored_bytes: OnceLock::new() },
                    page.attributes,
                ));
            }
        }
        Err(Error::invalid(format!(
            "part {part} was sent {ATTEMPTS_MAX} times, which is the maximum: begin a new upload"
        )))
    }

    /// Adds the change that makes these pieces the value of the key, and ends the upload.
    #[must_use]
    pub fn join(&self, batch: Batch, runs: Vec<PieceRun>) -> Batch {
        batch.with(KeyChange::JoinPieces { ticket: self.ticket.clone(), runs })
    }

    /// Deletes the record, and the pieces that are not joined.
    ///
    /// # Errors
    /// See [`Client::delete`].
    pub async fn end(&self) -> Result<(), Error> {
        self.client.end_upload(self.ticket.name.clone()).await
    }
}

impl PartAttempt<'_> {
    /// Stores content of this length as the pieces of the part. They count only after [`PartAttempt::complete`].
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn store(
        &self,
        reader: impl PartReader,
        length: u64,
        window: &PartWindow,
    ) -> Result<(), Error> {
        self.store_pieces(BoxedPartReader::new(reader), length, window).await
    }

    #[inline(never)]
    fn store_pieces<'a>(
        &'a self,
        reader: BoxedPartReader<'a>,
        length: u64,
        window: &'a PartWindow,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Multipart { client, ticket } = self.upload;
            let value_bytes_max =
                u64::from(client.limits_for(&ticket.name.key).await?.value_bytes_max.max(1));
            let max = PART_BYTES.min(value_bytes_max) * u64::from(RECEIPT);
            if length > max {
                return Err(Error::TooLarge { limit: Limit::Value, max, actual: length });
            }
            let first = PiecePlace { index: 0, ..self.receipt }.number();
            let sender = PartSender::new(
                client.clone(),
                ticket.clone(),
                first..self.receipt.number(),
                Some(window.clone()),
            );
            match sender.send_all(self.pieces(reader, PiecePlan::new(length, value_bytes_max)), &[]).await {
                Ok(_) => {
                    self.stored_bytes.get_or_init(|| length);
                    Ok(())
                }
                Err(PartFailure::Gone) => Err(upload_is_gone(&ticket.name.key)),
                Err(PartFailure::Other(error)) => Err(before_join(error)),
            }
        })
    }

    /// Makes this attempt the part. The receipt gets these attributes, and the length of the part.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless the pieces are [stored](Self::store). Otherwise see [`Client::put_stream`].
    pub async fn complete(self, attributes: Bytes) -> Result<(), Error> {
        let Some(length) = self.stored_bytes.get() else {
            return Err(Error::Invalid("a part must be stored before it is completed".into()));
        };
        let attributes = Attributes::decode(&attributes).map_err(Error::invalid)?;
        let attributes = attributes.with_metadata(RECEIPT_LENGTH, length.to_string());
        let (ticket, number) = (self.upload.ticket.clone(), self.receipt.number());
        let receipt = Batch::new().with(KeyChange::PutPart { ticket, number, value: Bytes::new() });
        self.upload.client.commit(receipt.described(attributes.encode())).await.map(drop)
    }

    /// Returns the pieces of the part, at least one.
    fn pieces(
        &self,
        reader: BoxedPartReader<'_>,
        plan: PiecePlan,
    ) -> impl Stream<Item = Result<ValuePart, Error>> {
        stream::try_unfold((Some(reader), plan), move |(reader, mut plan)| async move {
            let Some(mut reader) = reader else { return Ok(None) };
            if plan.needs_numbers() {
                plan.share_numbers(Box::pin(self.other_parts()).await?);
            }
            let piece = reader.read_part(plan.next()).await?;
            let is_needed = plan.is_at_start() || !piece.bytes.is_empty();
            plan.add(piece.bytes.len());
            let rest = ((!piece.is_last).then_some(reader), plan);
            Ok(is_needed.then_some((piece, rest)))
        })
    }

    async fn other_parts(&self) -> Result<OtherParts, Error> {
        let mut others = OtherParts::default();
        let mut next = Some(1);
        while let Some(first) = next {
            let page = self.upload.receipts(first..=PART_NUMBER_MAX).await?;
            for found in page.parts.iter().filter(|found| found.part != self.receipt.part) {
                others.add(found.receipt.as_ref().map(|receipt| receipt.pieces.count));
            }
            next = page.next;
        }
        Ok(others)
    }
}
