//! Commands that change keys: `put`, `add`, `touch` and `delete`.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_client::object::{Header, ObjectKey};
use kv_client::{Batch, Client, Expect, Limits, Scan, Ttl, WriteOutcome};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::{self, Input};
use crate::progress::{ProgressLine, Unit, message};
use crate::tree::upload::Uploader;
use crate::tree::{BYTES_MAX, Budget};
use crate::views::count;
use crate::{args, keys};

/// Maximum number of parts of a file that are sent at the same time.
const REQUESTS_MAX: usize = 4;

#[derive(Serialize)]
struct PutResult {
    revision: u64,
}

/// Runs `put`.
///
/// # Errors
/// The value cannot be read or written.
pub async fn run(args: args::Put, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    if let Some(file) = args.file.as_deref().filter(|file| *file != Path::new("-"))
        && let Some(revision) = put_in_parts(&client, file, &args, context).await?
    {
        return print(revision, context);
    }
    let key = Bytes::from(args.key.0);
    // The value `-` and the file `-` stand for standard input. `rest`: the remaining input, if the whole
    // input is too long for one value.
    let (value, rest) = match (args.value, args.file) {
        (Some(value), _) if value != "-" => {
            // Other programs, such as curl, read a file for the value `@FILE`.
            if let Some(path) = value.to_str().and_then(|value| value.strip_prefix('@'))
                && local::is_file(Path::new(path))
            {
                message(&format!("this stores the text '@{path}'; to store the file, use --file '{path}'"));
            }
            (args::literal(value), None)
        }
        (_, file) => read(&client, file.as_deref().filter(|file| *file != Path::new("-"))).await?,
    };
    if let Some(rest) = rest {
        if args.ttl.is_some() || args.if_absent {
            return Err(needs_one_value(&client.limits().await?, "standard input"));
        }
        let content = stream::once(std::future::ready(Ok(Bytes::from(value)))).chain(local::pieces(rest));
        let stored = context.patient_client()?.put_stream(key.clone(), content).await;
        let revision = stored.map_err(|error| {
            let key = keys::format(&key);
            Failure::from(error).and(&format!(
                "; if parts were stored, they remain: the same command continues, or `kvadmin delete '{key}'` \
                 deletes them with the key"
            ))
        })?;
        return print(revision, context);
    }
    if matches!(Header::decode(&value), Ok(Some(_))) {
        return Err(Failure::error(
            "the value is the header of a file in parts: copy that file with get and put",
        ));
    }
    let mut batch = Batch::new();
    if args.if_absent {
        batch = batch.check(key.clone(), Expect::Absent);
    }
    match args.ttl {
        Some(time) => batch.push_put_with_ttl(key.clone(), value, time),
        None => batch.push_put(key.clone(), value),
    }
    let revision = match client.write(batch).await? {
        WriteOutcome::Done { revision } => revision,
        WriteOutcome::Refused { current, .. } => {
            let revision = current.map_or_else(String::new, |current| format!(" (revision {current})"));
            let key = keys::format(&key);
            return Err(Failure::error(format!("the key exists{revision}: {key}; nothing was changed")));
        }
    };
    // The value is stored, so nothing after this makes the command fail.
    if let Err(failure) = delete_old_parts(&key, context).await {
        message(&format!(
            "the value is stored, but parts of an earlier value may remain until the next put of this key: \
             {failure}"
        ));
    }
    print(revision, context)
}

/// Runs `add`.
///
/// # Errors
/// The value is no number, or cannot be written.
pub async fn add(args: &args::Add, context: &mut Context) -> Result<Exit, Failure> {
    let value = context.client()?.add(&args.key.0, args.number).await?;
    context.out.result(&serde_json::json!({ "value": value }), &value.to_string())?;
    Ok(Exit::Ok)
}

/// Runs `touch`.
///
/// # Errors
/// There is no such key, or it cannot be written.
pub async fn touch(args: &args::Touch, context: &mut Context) -> Result<Exit, Failure> {
    match context.client()?.touch(&args.key.0, args.ttl.map_or(Ttl::Never, Ttl::After)).await? {
        Some(revision) => print(revision, context),
        None => Err(Failure::new(Exit::NotFound, format!("no such key: {}", keys::format(&args.key.0)))),
    }
}

/// Deletes the parts of the previous value, if it was stored in parts.
async fn delete_old_parts(key: &Bytes, context: &Context) -> Result<(), Failure> {
    let client = context.repeating_client()?;
    let object = ObjectKey { client: &client, limits: &client.limits().await?, key };
    let all_uploads = |_| true;
    Ok(object.delete_parts(all_uploads).await?)
}

fn print(revision: u64, context: &mut Context) -> Result<Exit, Failure> {
    context.out.result(&PutResult { revision }, &revision.to_string())?;
    Ok(Exit::Ok)
}

/// Stores a file in parts if it is too long for one value, and returns its revision. Returns `None`, and
/// stores nothing, if the file fits into one value.
async fn put_in_parts(
    client: &Client,
    file: &Path,
    args: &args::Put,
    context: &Context,
) -> Result<Option<u64>, Failure> {
    let limits = client.limits().await?;
    let path = file.to_owned();
    let found = local::blocking(move || local::regular_file(&path)).await;
    let (path, bytes) = found.map_err(|error| Failure::from(error).of(file.display()))?;
    if bytes <= u64::from(limits.value_bytes_max) {
        return Ok(None);
    }
    if args.ttl.is_some() || args.if_absent {
        return Err(needs_one_value(&limits, file.display()));
    }
    let progress = Arc::new(ProgressLine::start(context.progress(), "put", Unit::Bytes, Some(bytes)));
    let client = context.patient_client()?;
    let budget = Budget::new(REQUESTS_MAX, BYTES_MAX);
    let uploader = Uploader { client, limits, budget, has_no_old_parts: false, progress };
    let key = Bytes::from(args.key.0.clone());
    let stored = uploader.store(path, key).await.map_err(|failure| failure.of(file.display()))?;
    Ok(Some(stored.revision))
}

fn needs_one_value(limits: &Limits, source: impl Display) -> Failure {
    let bytes_max = limits.value_bytes_max;
    Failure::error(format!("{source}: --ttl and --if-absent work only for values of up to {bytes_max} bytes"))
}

/// Reads a file, a pipe or standard input, up to one byte more than the limit for values. If the input is
/// longer than the limit, also returns the rest.
async fn read(client: &Client, path: Option<&Path>) -> Result<(Vec<u8>, Option<Input>), Failure> {
    let bytes_max = u64::from(client.limits().await?.value_bytes_max);
    let source = path.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    let path = path.map(Path::to_owned);
    let read = local::blocking(move || {
        let mut input = local::open_input(path.as_deref())?;
        let start = local::read_start(&mut input, bytes_max)?;
        let is_longer = start.len() as u64 > bytes_max;
        Ok((start, is_longer.then_some(input)))
    });
    read.await.map_err(|error| Failure::from(error).of(source))
}

#[derive(Serialize)]
struct Deleted {
    /// For one key: revision of the deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// For a prefix: number of deleted keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
}

/// Runs `delete`. Deleting a key that does not exist is no error.
///
/// # Errors
/// The cluster refuses, or `--yes` is missing.
pub async fn delete(args: args::Delete, context: &mut Context) -> Result<Exit, Failure> {
    match (args.key, args.prefix) {
        (Some(key), _) => delete_key(key.0.into(), context).await,
        (None, prefix) => {
            let prefix = prefix.map(|prefix| prefix.0).unwrap_or_default();
            if prefix.is_empty() && !args.all {
                let why = "an empty prefix stands for every key; write --all to delete all keys";
                return Err(Failure::new(Exit::Usage, why.to_owned()));
            }
            delete_prefix(&prefix, args.yes, context).await
        }
    }
}

async fn delete_key(key: Bytes, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    if !client.exists(key.clone()).await? {
        // A user who types `dir/*` or `dir/` probably means all keys with this prefix.
        let name = keys::format(&key);
        let prefix = name.trim_end_matches('*');
        let is_pattern = prefix.len() < name.len() || name.ends_with('/');
        let hint = match prefix {
            _ if !is_pattern => String::new(),
            "" => "; to delete all keys: --all".to_owned(),
            _ => format!("; to delete all keys below it: --prefix '{prefix}'"),
        };
        message(&format!("there is no key {name}{hint}"));
    }
    let revision = client.delete_object(key).await?;
    context.out.result(&Deleted { revision: Some(revision), deleted: None }, &revision.to_string())?;
    Ok(Exit::Ok)
}

async fn delete_prefix(prefix: &[u8], yes: bool, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.repeating_client()?;
    let keys = client.walk(Scan::prefix(prefix).keys_only()).map_ok(|item| item.key);
    if !yes {
        let total = keys.try_fold(0_u64, |count, _| std::future::ready(Ok(count + 1))).await?;
        let prefix = keys::format(prefix);
        let why = match total {
            _ if prefix.is_empty() => {
                format!("the store has {}; add --yes to delete all", count(total, "key"))
            }
            1 => format!("1 key begins with '{prefix}'; add --yes to delete it"),
            _ => format!("{total} keys begin with '{prefix}'; add --yes to delete them"),
        };
        return Err(Failure::new(Exit::Refused, why));
    }
    let deleted = client.delete_keys(keys).await?;
    context.out.result(
        &Deleted { revision: None, deleted: Some(deleted) },
        &format!("deleted {}", count(deleted, "key")),
    )?;
    Ok(Exit::Ok)
}
