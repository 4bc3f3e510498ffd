//! Stores one file of any length as a value, unless its key has it already.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::LocalBoxFuture;
use kv_api::listing::ListedKey;
use kv_client::{Attributes, Batch, Client, ContentHeader, Error, PutOptions};

use super::unchanged::PropertyCheck;
use super::unkept::UnkeptProperties;
use super::{Budget, STREAM_BYTES, content_type, mtime};
use crate::exit::{Exit, Failure};
use crate::local::{self, PIECE_BYTES, Source};
use crate::progress::ProgressLine;
use crate::versions::has_content;

/// A file to import.
pub struct TreeFile {
    /// Path below the root of the tree.
    pub path: PathBuf,
    /// Its key.
    pub key: Bytes,
    /// True if the key was missing just now. Then there is nothing to compare, and no object whose parts must be deleted.
    pub is_new: bool,
}

/// Result for a file.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Length of the file.
    pub bytes: u64,
    /// True if a file of this length is stored in parts.
    pub in_parts: bool,
    /// Properties that the key has lost; `None` if it was not written, because it had the file already.
    pub replaced: Option<UnkeptProperties>,
}

/// Stores files, several at a time.
pub struct Uploader {
    /// Client of the target cluster. It repeats unconditional writes with unknown outcome.
    pub client: Client,
    /// The directory that is imported.
    pub root: PathBuf,
    /// Length in bytes from which on a value has parts.
    pub part_bytes: u64,
    /// Limit of requests in flight.
    pub budget: Budget,
    /// Decides if a key with the bytes of its file needs a write.
    pub properties: PropertyCheck,
    /// True if the modification times of the files are stored.
    pub keeps_times: bool,
    /// Counts the bytes stored.
    pub progress: Arc<ProgressLine>,
}

impl Uploader {
    /// Stores a file.
    ///
    /// # Errors
    /// The file cannot be read, or changes meanwhile; or the cluster refuses the write.
    #[inline(never)]
    pub fn store<'a>(&'a self, file: &'a TreeFile) -> LocalBoxFuture<'a, Result<Stored, Failure>> {
        Box::pin(async move {
            let present = if file.is_new { None } else { self.describe(&file.key).await? };
            let path = self.root.join(&file.path);
            let source = Arc::new(local::blocking(move || Source::open(&path)).await?);
            let bytes = source.length();
            let _share = self.budget.take(bytes.min(STREAM_BYTES)).await;
            let attributes = self.attributes(&file.path, source.modified());
            if let Some(present) = &present
                && self.has_file(present, &source, &attributes).await?
            {
                self.progress.advance(bytes);
                return Ok(self.unchanged(bytes));
            }
            self.write(file, &source, &attributes).await?;
            Ok(self.written(bytes, present.as_ref()))
        })
    }

    /// Returns the attributes for the value of a file.
    pub fn attributes(&self, path: &Path, modified: Option<SystemTime>) -> Attributes {
        let attributes = modified.filter(|_| self.keeps_times).map(mtime::attributes).unwrap_or_default();
        match content_type::of(path) {
            Some(content_type) => attributes.with_header(ContentHeader::ContentType, content_type),
            None => attributes,
        }
    }

    /// Returns the result for a file that its key had already.
    pub fn unchanged(&self, bytes: u64) -> Stored {
        Stored { bytes, in_parts: bytes >= self.part_bytes, replaced: None }
    }

    /// Returns the result for a file that was written. `before`: the value that it has replaced.
    pub fn written(&self, bytes: u64, before: Option<&ListedKey>) -> Stored {
        let replaced = before.map(|before| UnkeptProperties::of(before, self.keeps_times));
        Stored { replaced: Some(replaced.unwrap_or_default()), ..self.unchanged(bytes) }
    }

    async fn describe(&self, key: &Bytes) -> Result<Option<ListedKey>, Failure> {
        match self.client.stored_info(key.clone()).await.map_err(Failure::from) {
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
            // The file may replace a damaged value. The write meets any other error itself.
            described => Ok(described.ok().flatten()),
        }
    }

    /// Returns true if a write would change nothing. A value that cannot be read, such as a damaged one, counts as different.
    async fn has_file(
        &self,
        present: &ListedKey,
        source: &Arc<Source>,
        attributes: &Attributes,
    ) -> Result<bool, Failure> {
        if present.value_bytes != source.length() || !self.properties.holds(present, attributes).await {
            return Ok(false);
        }
        match self.client.get_stream(present.key.clone()).await {
            Ok(Some(value)) if value.revision == present.revision => {
                Ok(has_content(value, source.pieces().map_err(Failure::from)).await?.unwrap_or(false))
            }
            _ => Ok(false),
        }
    }

    async fn write(
        &self,
        file: &TreeFile,
        source: &Arc<Source>,
        attributes: &Attributes,
    ) -> Result<(), Failure> {
        let bytes = source.length();
        if file.is_new && bytes < self.part_bytes && bytes <= PIECE_BYTES {
            // Saves the request that looks for old parts.
            let value = Box::pin(source.pieces()).try_next().await?.unwrap_or_default();
            self.client.commit(Batch::new().put(file.key.clone(), value).attributes(attributes)).await?;
            self.progress.advance(bytes);
            return Ok(());
        }
        let content = source.pieces().inspect_ok(|piece| self.progress.advance(piece.len() as u64));
        let options = PutOptions::new().length(bytes);
        let written =
            self.client.put_described(file.key.clone(), content, options, attributes.encode()).await;
        written.map(drop).map_err(|error| upload_failure(error, Some(bytes)))
    }
}

/// Explains why content of this length was not stored.
pub fn upload_failure(error: Error, length: Option<u64>) -> Failure {
    // The client has ended the upload after these errors.
    let says_enough = matches!(
        error,
        Error::Denied(_) | Error::Invalid(_) | Error::TooLarge { .. } | Error::Failed(_) | Error::Corrupt(_)
    );
    let failure = if let Error::Content(why) = error { Failure::error(why) } else { error.into() };
    if says_enough || length.is_some_and(|length| length < PutOptions::PART_BYTES) {
        return failure;
    }
    failure.and("; if parts were stored, the same command continues with them; see `kvadmin uploads`")
}
