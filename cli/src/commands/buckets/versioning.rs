//! Finds the data that a bucket would lose after a change of its versioning.

use futures::TryStreamExt as _;
use kv_api::buckets::{BucketSettings, prefix_of};
use kv_client::{BrowseVersions, BucketStatus, Client, VersionCalls};

use crate::exit::Failure;
use crate::keys;
use crate::progress::{ProgressLine, Style, Unit};
use crate::views::count;

/// Returns the effect to which the user must agree, if the new settings have one.
///
/// # Errors
/// The bucket cannot be listed.
pub(super) async fn loss(
    client: &Client,
    before: &BucketStatus,
    after: &BucketSettings,
    style: Style,
) -> Result<Option<&'static str>, Failure> {
    let keeps = |settings: &BucketSettings| settings.versioning.is_some_and(|it| !it.is_suspended);
    Ok(match (keeps(&before.settings), keeps(after)) {
        (true, false) => Some("suspend versioning, so that puts and deletes destroy values"),
        // The writer who has turned versioning on may have passed over this question.
        (kept, true) if !kept || after.pins_versioning() && !before.settings.pins_versioning() => {
            has_times_to_live(client, &before.name, style)
                .await?
                .then_some("keep versions, although these values will expire")
        }
        _ => None,
    })
}

/// Returns true if values of the bucket have a time to live, and says so. An expiry keeps no version. Lists the whole bucket.
async fn has_times_to_live(client: &Client, bucket: &str, style: Style) -> Result<bool, Failure> {
    let progress = ProgressLine::start(style, "preview", Unit::Entries, None);
    let mut versions = VersionCalls::new(client).list(BrowseVersions::prefix(prefix_of(bucket)));
    let mut expiring = 0_u64;
    let mut example = None;
    while let Some(version) = versions.try_next().await? {
        progress.advance(1);
        if version.stored.expires_at.is_some() {
            expiring += 1;
            example.get_or_insert(version.stored.key);
        }
    }
    let Some(key) = example else { return Ok(false) };
    progress.note(&format!(
        "a time to live will erase {} without keeping a version, such as {}; `kvadmin touch KEY --no-ttl` prevents that",
        count(expiring, "value"),
        keys::format(&key)
    ));
    Ok(true)
}
