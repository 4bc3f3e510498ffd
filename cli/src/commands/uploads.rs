//! `uploads`: lists and ends unfinished uploads. Also the part of `compact` that converts objects.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::multipart::is_multipart;
use kv_api::overview::short_size;
use kv_client::{Client, Conversion, Error, Scan, UnfinishedUpload};
use kv_vlog::UploadId;
use serde_json::{Value, json};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Align, Base64, TextTable};
use crate::progress::message;
use crate::question::confirm;
use crate::views::count;
use crate::{args, keys};

/// Shortest `--idle` with which `--abort` does not ask.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// Runs the command.
///
/// # Errors
/// No leader answers, or the user does not agree, or may not write these keys.
pub async fn run(args: &args::Uploads, context: &mut Context) -> Result<Exit, Failure> {
    if args.abort_damaged {
        return Box::pin(abort_damaged(context)).await;
    }
    let client = context.client()?;
    let mut uploads = client.uploads(Scan::prefix(&args.prefix.0)).await.map_err(|error| match error {
        Error::Denied(_) if args.prefix.0.is_empty() => {
            Failure::from(error).and("; name your keys with --prefix")
        }
        _ => error.into(),
    })?;
    if uploads.is_empty() {
        keys::refuse_wildcard(&args.prefix.0)?;
    }
    let none =
        if uploads.is_empty() { "no unfinished uploads" } else { "no upload has been idle for so long" };
    uploads.retain(|upload| args.idle.is_none_or(|idle| Duration::from_secs(upload.idle_seconds) >= idle));
    if args.abort {
        abort(&client, &uploads, args.yes || args.idle >= Some(ABANDONED_AFTER)).await?;
    }
    if context.out.is_json() {
        context.out.json(&uploads.iter().map(upload_json).collect::<Vec<_>>())?;
    } else if uploads.is_empty() {
        message(none);
    } else {
        let (left, right) = (Align::Left, Align::Right);
        let columns = [("KEY", left), ("USER", left), ("PARTS", right), ("SIZE", right), ("IDLE", right)];
        let mut table = TextTable::new(&columns);
        for UnfinishedUpload { name, user, parts, bytes, idle_seconds, .. } in &uploads {
            let user = if user.is_empty() { "-".into() } else { keys::format(user.as_bytes()) };
            let idle = humantime::format_duration(Duration::from_secs(*idle_seconds)).to_string();
            table.row(
                &mut context.out,
                vec![keys::format(&name.key), user, parts.to_string(), short_size(*bytes), idle],
            )?;
        }
        table.end(&mut context.out)?;
        if args.abort {
            message(&format!("aborted {}", count(uploads.len() as u64, "upload")));
        }
    }
    Ok(Exit::Ok)
}

/// Ends uploads. Asks first, because they may be running, and belong to other users.
async fn abort(client: &Client, uploads: &[UnfinishedUpload], is_confirmed: bool) -> Result<(), Failure> {
    if !is_confirmed && let Some(latest) = uploads.iter().min_by_key(|upload| upload.idle_seconds) {
        message(&format!(
            "the upload of {} was active {} ago; `kvadmin uploads --idle 1h --abort` ends only abandoned ones",
            keys::format(&latest.name.key),
            humantime::format_duration(Duration::from_secs(latest.idle_seconds))
        ));
        confirm(&format!("abort {}", count(uploads.len() as u64, "upload"))).await?;
    }
    for upload in uploads {
        let ended = client.end_upload(upload.name.clone()).await;
        ended.map_err(|error| Failure::from(error).of(keys::format(&upload.name.key)))?;
    }
    Ok(())
}

/// Ends the uploads in which the node knows of damage. It finds them by their hidden keys, because their records may be lost.
async fn abort_damaged(context: &mut Context) -> Result<Exit, Failure> {
    let (_, node) = context.chosen_node().await?;
    let damaged = node.damaged_keys().await?;
    let keys = damaged.values.into_iter().map(|value| value.key);
    let uploads = BTreeMap::from_iter(keys.filter_map(|key| Some((UploadId::of_key(&key)?.0, key))));
    let client = context.client()?;
    for key in uploads.values() {
        client.end_upload_with(key.clone()).await?;
    }
    let aborted = uploads.len() as u64;
    context.out.result(&json!({ "aborted": aborted }), &format!("aborted {}", count(aborted, "upload")))?;
    let rest = if damaged.withheld > 0 {
        "the keys of uploads are not within your prefixes: ask as an administrator without prefixes"
    } else if !damaged.is_complete {
        "more uploads may be damaged: run `kvadmin scrub run`, and repeat this command"
    } else {
        return Ok(Exit::Ok);
    };
    message(rest);
    Ok(Exit::Error)
}

fn upload_json(UnfinishedUpload { name, user, parts, bytes, idle_seconds, .. }: &UnfinishedUpload) -> Value {
    json!({
        "key": Base64(&name.key), "upload": format!("{:016x}", name.number), "user": user, "parts": parts,
        "bytes": bytes, "idle_seconds": idle_seconds, "multipart": is_multipart(name.number),
    })
}

/// Makes the objects of a range ordinary values, and says what has happened. Returns the exit code for it.
///
/// # Errors
/// Parts were to be deleted, and the cluster refuses. Other failures must not prevent the compaction of one node.
pub async fn convert_objects(range: Scan, args: &args::Compact, context: &Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let delete_unused = args.unfinished_uploads;
    if delete_unused {
        let uploads = client.uploads(range.clone()).await?;
        abort(&client, &uploads, args.yes).await?;
        message(&format!("aborted {}", count(uploads.len() as u64, "upload")));
    }
    let is_of_other_group = |error: &Error| match error {
        Error::Unreachable { endpoints, .. } => {
            !endpoints.iter().any(|tried| context.global.endpoints.contains(tried))
        }
        _ => false,
    };
    let Conversion { converted, unused_parts, unused_bytes, damaged, .. } =
        match client.convert_objects(range, delete_unused).await {
            Ok(done) => done,
            Err(error) if delete_unused || (error.is_unreachable() && !is_of_other_group(&error)) => {
                return Err(error.into());
            }
            Err(error) => {
                message(&format!("long values of earlier versions may remain under several keys: {error}"));
                return Ok(Exit::Ok);
            }
        };
    if converted > 0 {
        message(&format!("{} of earlier versions converted", count(converted, "long value")));
    }
    if unused_parts > 0 {
        let next = if delete_unused { "deleted" } else { "--unfinished-uploads deletes them" };
        message(&format!("{} without a value, {unused_bytes} bytes: {next}", count(unused_parts, "part")));
    }
    for (key, why) in &damaged {
        message(&format!("{}: not converted: {why}", keys::format(key)));
    }
    Ok(if damaged.is_empty() { Exit::Ok } else { Exit::Corruption })
}
