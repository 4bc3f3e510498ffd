//! `scan --deleted`: keys whose latest version is a delete marker. Reads no value.

use std::future::ready;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::versions::{ObjectVersion, VersionSubset};
use kv_client::{BrowseVersions, VersionCalls};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Align, Base64, JsonArray, TextTable};
use crate::progress::message;
use crate::{args, keys, views};

#[derive(Serialize)]
struct DeletedJson<'a> {
    key: Base64<'a>,
    /// In seconds since 1970.
    deleted_at: Option<u64>,
    /// Id of the delete marker.
    marker: String,
}

/// Runs the command.
///
/// # Errors
/// The list fails.
pub async fn run(args: &args::Scan, context: &mut Context) -> Result<Exit, Failure> {
    let mut markers = VersionCalls::new(&context.client()?)
        .list(BrowseVersions::prefix(args.prefix()).filter(VersionSubset::WithHistory))
        .try_filter(|version| ready(version.is_latest && version.facts.is_marker))
        .take(args.limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX));
    let out = &mut context.out;
    let mut array = JsonArray::new();
    let mut table =
        TextTable::new(&[("KEY", Align::Left), ("DELETED", Align::Left), ("MARKER", Align::Left)]);
    let mut is_empty = true;
    while !out.is_closed()
        && let Some(ObjectVersion { stored, facts, .. }) = markers.try_next().await?
    {
        let marker = facts.shown_id();
        if out.is_json() {
            array.item(
                out,
                &DeletedJson { key: Base64(&stored.key), deleted_at: stored.written_at, marker },
            )?;
        } else {
            let time = stored.written_at.map_or("-".into(), views::seconds);
            table.row(out, vec![keys::format(&stored.key), time, marker])?;
        }
        is_empty = false;
    }
    if is_empty {
        keys::refuse_wildcard(args.prefix())?;
    }
    if out.is_json() {
        array.end(out)?;
    } else if is_empty {
        message("no deleted keys found; only a bucket that keeps versions remembers them");
    } else {
        table.end(out)?;
    }
    Ok(Exit::Ok)
}
