//! Lists the versions that a command needs, and shows how far the nodes have come.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::versions::{ObjectVersion, VersionSubset};
use kv_client::{BrowseVersions, Client, Error, VersionCalls};

use crate::progress::ProgressLine;

/// Returns at least the versions that the filter selects.
pub fn list_versions<'a>(
    client: &Client,
    prefix: Bytes,
    filter: VersionSubset,
    progress: Option<&'a ProgressLine>,
) -> BoxStream<'a, Result<ObjectVersion, Error>> {
    let pages = VersionCalls::new(client).pages(BrowseVersions::prefix(prefix).filter(filter));
    let entries = pages.map_ok(move |found| {
        if let Some(progress) = progress {
            progress.advance(found.read);
        }
        stream::iter(found.entries).map(Ok)
    });
    entries.try_flatten().boxed()
}
