//! Sends the parts of an upload, several at a time, and renews its lease.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use kv_api::{
    kv::WriteReply,
    once::KeyChange,
    uploads::{LEASE_PART, PartSummary, UploadTicket, is_leased},
};
use tokio::time::sleep;

use crate::{
    Batch, Client, Error,
    group::in_background,
    routing::Sought,
    upload::content::{IN_FLIGHT_MAX, ValuePart},
    upload::part_window::PartWindow,
};

/// Time without a stored part after which a writer renews its lease, at the latest after twice this time.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// The parts of an upload, after all were sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SentParts {
    pub(crate) ticket: UploadTicket,
    pub(crate) count: u32,
    /// Length of these parts.
    pub(crate) bytes: u64,
    /// True if there may be further parts: of an earlier, longer content, or of a lease.
    pub(crate) has_surplus: bool,
}

/// Reason why a part was not stored.
pub(crate) enum PartFailure {
    /// The upload has ended, or has another writer.
    Gone,
    Other(Error),
}

impl From<Error> for PartFailure {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// Sends the parts of one upload.
pub(crate) struct PartSender {
    client: Client,
    ticket: UploadTicket,
    /// Numbers that the parts may have.
    numbers: Range<u32>,
    /// Only a server that passes on the content of its clients has one.
    window: Option<PartWindow>,
    /// True if a part was stored since the lease was last checked.
    has_progress: AtomicBool,
    has_renewed: AtomicBool,
}

impl PartSender {
    pub(crate) fn new(
        client: Client,
        ticket: UploadTicket,
        numbers: Range<u32>,
        window: Option<PartWindow>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client,
            ticket,
            numbers,
            window,
            has_progress: false.into(),
            has_renewed: false.into(),
        })
    }

    /// Stores the parts that are not `known`. Receives the next part while the last ones are replicated.
    pub(crate) async fn send_all(
        self: &Arc<Self>,
        parts: impl Stream<Item = Result<ValuePart, Error>>,
        known: &[PartSummary],
    ) -> Result<SentParts, PartFailure> {
        let sending = parts.enumerate().map(|(number, part)| self.clone().send_missing(number, part, known));
        let counting = sending
            .buffer_unordered(IN_FLIGHT_MAX)
            .try_fold((0, 0), |(count, bytes), length| std::future::ready(Ok((count + 1, bytes + length))));
        let (count, bytes) = tokio::select! {
            // In a fixed order, so that a simulation is reproducible.
            biased;
            sums = counting => sums?,
            failure = self.keep_lease(), if is_leased(self.ticket.name.number) => return Err(failure),
        };
        let has_surplus =
            self.has_renewed.load(Ordering::Relaxed) || known.last().is_some_and(|last| last.number >= count);
        Ok(SentParts { ticket: self.ticket.clone(), count, bytes, has_surplus })
    }

    /// Returns the length of the part.
    async fn send_missing(
        self: Arc<Self>,
        number: usize,
        part: Result<ValuePart, Error>,
        known: &[PartSummary],
    ) -> Result<u64, PartFailure> {
        let ValuePart { bytes, reservation, .. } = part?;
        let length = bytes.len() as u64;
        let Some(number) = self.numbers.clone().nth(number) else {
            let parts_max = self.numbers.len();
            let why = format!(
                "the content has more than {parts_max} parts of this length: see `PutOptions::length`"
            );
            return Err(Error::invalid(why).into());
        };
        let known = known.binary_search_by_key(&number, |part| part.number).ok().and_then(|at| known.get(at));
        if known.is_some_and(|known| is_same(known, &bytes)) {
            return Ok(length);
        }
        let sending = async move {
            let _reservation = reservation;
            let until = self.client.until_for(length);
            let group = self.client.router.owner(Sought::Key(&self.ticket.name.key)).id();
            let permit = match self.window.clone() {
                Some(window) => Some(window.enter(group, bytes.len(), until).await?),
                None => None,
            };
            let sent = self.send(number, bytes).await;
            if let (Some(permit), Ok(())) = (permit, &sent) {
                permit.complete();
            }
            self.has_progress.store(true, Ordering::Relaxed);
            Ok(sent.map(|()| length))
        };
        in_background(Box::pin(sending)).await?
    }

    async fn send(&self, number: u32, value: Bytes) -> Result<(), PartFailure> {
        let Batch(write) =
            Batch::new().with(KeyChange::PutPart { ticket: self.ticket.clone(), number, value });
        match self
            .client
            .router
            .write(&write, None, self.client.until_for(write.payload_bytes()))
            .await?
            .reply
        {
            WriteReply::Done { .. } => Ok(()),
            WriteReply::Refused { .. } => Err(PartFailure::Gone),
        }
    }

    /// Renews the lease while no part is stored. Returns only if the upload cannot succeed any more.
    async fn keep_lease(&self) -> PartFailure {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if self.has_progress.swap(false, Ordering::Relaxed) {
                continue;
            }
            self.has_renewed.store(true, Ordering::Relaxed);
            match self.send(LEASE_PART, Bytes::new()).await {
                Ok(()) => {}
                // A new leader gives the lease its full time.
                Err(PartFailure::Other(error)) if !error.may_concern_one_call() => {}
                Err(failure) => return failure,
            }
        }
    }
}

fn is_same(known: &PartSummary, value: &[u8]) -> bool {
    known.bytes as usize == value.len() && known.hash == xxhash_rust::xxh3::xxh3_128(value)
}
