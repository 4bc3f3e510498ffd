//! Stores the body of a request as a value. Knows no header and no status.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::host::{GatewayHost, UploadSpace};
use kv_api::uploads::LEASE_PART;
use kv_client::{
    Cause, Client, Error, Expect, LeasedUpload, Limit, PartAttempt, PartReader, PartWindow, PutOptions,
    Revision, Ttl, ValuePart,
};

use super::{BodyError, RequestBody};
use crate::GatewayOptions;

/// Bound for the factor by which a value shrinks: a chunk of 256 KiB takes at least 32 bytes. Limits count stored bytes.
const COMPRESSION_RATIO_MAX: u64 = 8_192;

/// Reason why a body was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreBodyError {
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Call(#[from] Error),
    #[error("the value has {length} bytes, and `limits.upload_bytes_max` allows {max}")]
    AboveLimit { length: u64, max: u64 },
    #[error(
        "the value has {length} bytes, and the disk has {free} bytes free for puts: free disk space, or delete keys"
    )]
    NoSpace { length: u64, free: u64 },
}

/// Writer of the bodies of all requests.
pub(crate) struct BodyWriter {
    host: Arc<dyn GatewayHost>,
    window: PartWindow,
    part_bytes_max: u32,
    compresses_values: bool,
}

impl BodyWriter {
    pub(crate) fn new(options: &GatewayOptions, host: Arc<dyn GatewayHost>) -> Self {
        // So the parts from three gateways leave short writes memory on the leader, and fit into its cache of log entries.
        // Twice as much is about 15 % faster on a fast disk, but a short write would wait twice as long.
        let bytes = u32::try_from(options.in_flight_bytes_max / 8).unwrap_or(u32::MAX);
        Self {
            host,
            window: PartWindow::new(bytes),
            part_bytes_max: options.value_bytes_max,
            compresses_values: options.compresses_values,
        }
    }

    /// Makes the body the value of the key. After an error, no part of it remains.
    pub(crate) async fn store(
        &self,
        client: &Client,
        key: Bytes,
        expect: Option<Expect>,
        ttl: Ttl,
        attributes: Bytes,
        body: &mut RequestBody,
    ) -> Result<Revision, StoreBodyError> {
        let mut options = expect.into_iter().fold(PutOptions::new().ttl(ttl), PutOptions::expect);
        if let Some(length) = body.length {
            self.check_length(client, &key, length).await?;
            options = options.length(length);
        }
        if body.is_held_back {
            // A wrong token or a false condition need not cost the upload.
            let current = match client.raw().get_range(&key, 0, 0).await {
                Err(error) if expect.is_none() && error.cause() == Some(Cause::KeysLost) => None,
                found => found?.map(|found| found.revision),
            };
            if expect.is_some_and(|expect| expect != current.map_or(Expect::Absent, Expect::Revision)) {
                return Err(Error::Refused { key, current }.into());
            }
        }
        let mut failure = None;
        let parts = BodyParts { body, failure: &mut failure };
        let stored = client.put_leased(key, parts, options, attributes, &self.window).await;
        stored.map_err(|error| failure.map_or(error.into(), StoreBodyError::Body))
    }

    /// Stores the body, but does not change the key yet.
    pub(crate) async fn upload(
        &self,
        client: &Client,
        key: Bytes,
        body: &mut RequestBody,
    ) -> Result<LeasedUpload, StoreBodyError> {
        let (length, mut failure) = (body.length, None);
        if let Some(length) = length {
            self.check_length(client, &key, length).await?;
        }
        let stored =
            client.upload_leased(key, BodyParts { body, failure: &mut failure }, length, &self.window).await;
        stored.map_err(|error| failure.map_or(error.into(), StoreBodyError::Body))
    }

    /// Stores a body of this length as the pieces of a part of a multipart upload.
    pub(crate) async fn store_part(
        &self,
        attempt: &PartAttempt<'_>,
        body: &mut RequestBody,
        length: u64,
    ) -> Result<(), StoreBodyError> {
        let mut failure = None;
        let stored = attempt.store(BodyParts { body, failure: &mut failure }, length, &self.window).await;
        stored.map_err(|error| failure.map_or(error.into(), StoreBodyError::Body))
    }

    /// Refuses a value that cannot be stored, whatever its content is.
    async fn check_length(&self, client: &Client, key: &Bytes, length: u64) -> Result<(), StoreBodyError> {
        let max = u64::from(self.part_bytes_max) * u64::from(LEASE_PART);
        if length > max {
            return Err(Error::TooLarge { limit: Limit::Value, max, actual: length }.into());
        }
        // The limits of uploads let the part pass that exceeds them.
        let ratio = if self.compresses_values { COMPRESSION_RATIO_MAX } else { 1 };
        let exceeds = |bytes: u64| length.saturating_sub(PutOptions::PART_BYTES) / ratio > bytes;
        let refusal = match self.host.upload_space() {
            UploadSpace { bytes_max: Some(max), .. } if exceeds(max) => {
                StoreBodyError::AboveLimit { length, max }
            }
            // With a limit, an upload may be larger than the disk, because its files can move to object storage.
            UploadSpace { bytes_max: None, free_bytes: free, .. } if exceeds(free) => {
                StoreBodyError::NoSpace { length, free }
            }
            _ => return Ok(()),
        };
        // Only a user with the right to write learns the figures. The limits do not hold in other groups.
        client.check_write_right(key).await?;
        if !client.is_in_home_group(key) {
            return Ok(());
        }
        if let StoreBodyError::NoSpace { free, .. } = refusal {
            self.host.note_lack_of_space(free);
        }
        Err(refusal)
    }
}

/// Body that keeps the kind of its error, of which the client passes on only the text.
struct BodyParts<'a> {
    body: &'a mut RequestBody,
    failure: &'a mut Option<BodyError>,
}

impl PartReader for BodyParts<'_> {
    async fn read_part(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, Error> {
        let part = self.body.read_part(bytes).await;
        part.map_err(|error| Error::content(self.failure.insert(error).to_string()))
    }
}
