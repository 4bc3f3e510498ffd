//! The calls of [multipart uploads](kv_api::multipart).

use std::{ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use futures::{Stream, stream};
use kv_api::{
    Limit,
    kv::{KvRequest, KvResponse, WriteReply},
    multipart::{
        ATTEMPTS_MAX, OpenMultipart, PART_NUMBER_MAX, PiecePlace, PieceRun, RECEIPT, ReceiptsPage,
        multipart_number,
    },
    once::KeyChange,
    uploads::{PARTS_MAX, UploadName, UploadTicket},
};

use crate::{
    Batch, Client, Error, PartReader, PartWindow, Scan, ValuePart,
    content::{CHUNK_BYTES, PART_BYTES},
    endpoints::{Endpoint, Size},
    error::mismatch,
    part_sender::{PartFailure, PartSender},
    retry::Repeat,
    routing::{PlacedRange, Sought},
    upload::before_join,
    writes::upload_is_gone,
};

/// Number of pieces that each part may have, however short it is. Then the most parts still fit into one value.
const SPARE_PIECES: u64 = PARTS_MAX as u64 / PART_NUMBER_MAX as u64;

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

    /// Lists the multipart uploads of a range of keys, in no meaningful order.
    pub fn list(
        client: &Client,
        range: Scan,
    ) -> impl Stream<Item = Result<OpenMultipart, Error>> + Send + use<> {
        let take = |response| if let KvResponse::Multiparts(reply) = response { Some(reply) } else { None };
        client.uploads_in(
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
        let (Self { client, ticket }, (first, last)) = (self, parts.into_inner());
        let until = client.until();
        let call = |owner: Arc<PlacedRange>| async move {
            let attempt = async |endpoint: Arc<Endpoint>| {
                let connection = owner.connect(&endpoint, Size::Bulk, until).await?;
                match connection
                    .call(KvRequest::Receipts { name: ticket.name.clone(), first, last }, until)
                    .await?
                {
                    KvResponse::Receipts(page) => Ok(page?),
                    _ => Err(mismatch(&connection.endpoint)),
                }
            };
            owner.run(&client.read_route(&owner), Repeat::Read, until, attempt).await
        };
        let page: Option<ReceiptsPage> =
            client.router.follow(Sought::Key(&ticket.name.key), until, call).await?;
        page.filter(|page| page.token == ticket.token).ok_or_else(upload_is_gone)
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
                return Ok((PartAttempt { upload: self, receipt }, page.attributes));
            }
        }
        Err(Error::Invalid(format!(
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
        let Multipart { client, ticket } = self.upload;
        let piece_bytes =
            PART_BYTES.min(client.limits_for(&ticket.name.key).await?.value_bytes_max.max(1).into());
        let max = piece_bytes * u64::from(RECEIPT);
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
        match sender.send_all(pieces(reader, length, piece_bytes), &[]).await {
            Ok(_) => Ok(()),
            Err(PartFailure::Gone) => Err(upload_is_gone()),
            Err(PartFailure::Other(error)) => Err(before_join(error)),
        }
    }

    /// Makes this attempt the part. The attributes of the receipt must not be empty.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn complete(self, attributes: Bytes) -> Result<(), Error> {
        let (ticket, number) = (self.upload.ticket.clone(), self.receipt.number());
        let receipt = Batch::new().with(KeyChange::PutPart { ticket, number, value: Bytes::new() });
        self.upload.client.commit(receipt.described(attributes)).await.map(drop)
    }
}

/// Returns the pieces of a part, at least one. A piece may be short only while the rest does not need its number.
fn pieces(
    reader: impl PartReader,
    length: u64,
    piece_bytes: u64,
) -> impl Stream<Item = Result<ValuePart, Error>> {
    let numbers = length.div_ceil(piece_bytes).max(SPARE_PIECES);
    stream::try_unfold((Some(reader), 0, length), move |(reader, count, left): (_, u64, u64)| async move {
        let Some(mut reader) = reader else { return Ok(None) };
        let is_spare = numbers.saturating_sub(count + 1) * piece_bytes >= left;
        let least = if is_spare { CHUNK_BYTES.min(piece_bytes) } else { piece_bytes };
        let piece = reader.read_part(least as usize..=piece_bytes as usize).await?;
        let rest =
            ((!piece.is_last).then_some(reader), count + 1, left.saturating_sub(piece.bytes.len() as u64));
        Ok((count == 0 || !piece.bytes.is_empty()).then_some((piece, rest)))
    })
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;

    use super::*;

    /// Returns the shortest pieces that it may.
    struct Slow(usize);

    impl PartReader for Slow {
        async fn read_part(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, Error> {
            let length = self.0.min(*bytes.start());
            self.0 -= length;
            Ok(ValuePart { bytes: vec![0; length].into(), is_last: length == 0, reservation: Box::new(()) })
        }
    }

    /// Catches: 10,000 parts from slow clients that have too many pieces for one value, which only their join would notice.
    #[tokio::test]
    async fn short_pieces_use_only_spare_numbers() {
        for (length, expected) in
            [(0, 1), (1, 1), (1 << 20, 4), (8 << 20, 13), (52 << 20, 13), ((52 << 20) + 1, 14)]
        {
            let lengths = pieces(Slow(length), length as u64, PART_BYTES).map_ok(|piece| piece.bytes.len());
            let lengths: Vec<usize> = lengths.try_collect().await.unwrap();
            assert_eq!((lengths.len(), lengths.iter().sum()), (expected, length));
        }
    }
}
