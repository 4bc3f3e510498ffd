//! Writes values to files.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use kv_api::listing::ListedKey;
use kv_client::{Cause, Client, Error};

use super::unkept::UnkeptProperties;
use super::{Budget, STREAM_BYTES, mtime};
use crate::exit::Failure;
use crate::local::{self, AtomicFile};
use crate::progress::ProgressLine;

/// Maximum number of attempts for a value that is replaced while it is read.
pub const ATTEMPTS: u32 = 5;

/// Writes values to files, several at a time.
pub struct Downloader {
    /// Client of the cluster.
    pub client: Client,
    /// Limit of requests in flight.
    pub budget: Budget,
    /// True if the files get the modification times of their values.
    pub keeps_times: bool,
    /// Counts the bytes written.
    pub progress: Arc<ProgressLine>,
}

impl Downloader {
    /// Writes the value of a key to `sink`, and commits `sink` when it is complete. Returns the length of the value,
    /// and what the file lacks; `None` if the key no longer exists. `listed_bytes`: its length when the key was listed.
    ///
    /// # Errors
    /// The file cannot be written; the cluster refuses; the value is damaged.
    pub async fn fetch(
        &self,
        key: Bytes,
        listed_bytes: u64,
        sink: AtomicFile,
    ) -> Result<Option<(u64, UnkeptProperties)>, Failure> {
        let (sink, _share) = (Arc::new(sink), self.budget.take(listed_bytes.min(STREAM_BYTES)).await);
        for _ in 0..ATTEMPTS {
            let Some(value) = self.client.get_stream(key.clone()).await? else { return Ok(None) };
            let (bytes, time) =
                (value.value_bytes, self.keeps_times.then(|| mtime::of(&value.info())).flatten());
            let unkept = UnkeptProperties::of(value.stored_info(), self.keeps_times);
            match write_all(&sink, value.inspect_ok(|piece| self.progress.advance(piece.len() as u64))).await
            {
                Ok(()) => {
                    let end = move || {
                        time.map_or(Ok(()), |time| sink.set_modified(time))?;
                        sink.commit()
                    };
                    local::blocking(end).await?;
                    return Ok(Some((bytes, unkept)));
                }
                Err(failure) if is_replaced(&failure) => {}
                Err(failure) => return Err(failure),
            }
            let sink = Arc::clone(&sink);
            local::blocking(move || sink.clear()).await?;
        }
        Err(Failure::error("it changes while it is read; export it again when it is no longer written"))
    }
}

/// Writes a value that is in memory to a file, and returns what the file lacks. Blocks.
///
/// # Errors
/// The file cannot be written.
pub fn write_short(
    path: PathBuf,
    stored: ListedKey,
    value: &[u8],
    keeps_times: bool,
) -> io::Result<UnkeptProperties> {
    let unkept = UnkeptProperties::of(&stored, keeps_times);
    let sink = AtomicFile::at(path)?;
    sink.write(value, 0)?;
    if let Some(time) = keeps_times.then(|| mtime::of(&stored.into())).flatten() {
        sink.set_modified(time)?;
    }
    sink.commit()?;
    Ok(unkept)
}

/// Returns true if a read has failed because the value was replaced, and no node keeps the earlier one.
pub fn is_replaced(failure: &Failure) -> bool {
    failure.cause == Some(Cause::Replaced)
}

/// Writes content to a file, from its start.
///
/// # Errors
/// That of the content, or of the file.
pub async fn write_all(
    sink: &Arc<AtomicFile>,
    content: impl Stream<Item = Result<Bytes, Error>>,
) -> Result<(), Failure> {
    let (mut content, mut offset) = (std::pin::pin!(content), 0);
    while let Some(piece) = content.try_next().await? {
        let (sink, at) = (Arc::clone(sink), offset);
        offset += piece.len() as u64;
        local::blocking(move || sink.write(&piece, at)).await?;
    }
    Ok(())
}
