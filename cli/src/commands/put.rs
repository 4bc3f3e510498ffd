//! Commands that change keys: `put`, `add`, `touch` and `delete`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::uploads::is_resumable;
use kv_api::versions::{VersionChoice, VersionEdit, VersionFacts};
use kv_client::{Client, Error, Expect, PutOptions, Scan, Ttl, UnfinishedUpload, VersionCalls};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::local::{self, PIECE_BYTES, Source};
use crate::progress::{ProgressLine, Unit, message};
use crate::question::{confirm, is_at_terminal};
use crate::tree::upload::upload_failure;
use crate::versions::no_such_version;
use crate::views::count;
use crate::{args, keys};

/// Maximum time for the hint on an unfinished upload, whose record may be in object storage that does not answer.
const HINT_TIME_MAX: Duration = Duration::from_secs(2);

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
    // Sends the first request with the short default deadline, so that a wrong address fails soon.
    client.limits().await?;
    let (key, file) = (Bytes::from(args.key.0), args.file.filter(|file| file != Path::new("-")));
    let source = file.as_ref().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    // The value `-` and the file `-` stand for standard input.
    let (content, length) = match args.value.filter(|value| value != "-") {
        Some(value) => {
            // Other programs read a file for the value `FILE`, or, like curl, for `@FILE`.
            if let Some(text) = value.to_str()
                && let Some(path) = [text.strip_prefix('@'), Some(text)]
                    .into_iter()
                    .flatten()
                    .find(|path| local::is_file(Path::new(path)))
            {
                message(&format!("this stores the text '{text}'; to store the file, use --file '{path}'"));
                if is_at_terminal() {
                    confirm("store this text").await?;
                }
            }
            whole(args::literal(value))
        }
        None => local::blocking(move || open(file.as_deref()))
            .await
            .map_err(|error| Failure::from(error).of(&source))?,
    };
    let mut options = PutOptions::new().ttl(args.ttl.map_or(Ttl::Never, Ttl::After));
    if args.if_absent {
        options = options.expect(Expect::Absent);
    }
    if let Some(length) = length {
        options = options.length(length);
    }
    let is_long = length.is_none_or(|length| length > PIECE_BYTES);
    let client = if is_long { context.patient_client()? } else { client };
    if is_long
        && let Ok(uploads) = client
            .with_deadline(HINT_TIME_MAX)
            .uploads(Scan::range(key.to_vec()..[&key[..], b"\0"].concat()))
            .await
        && let Some(last) = uploads.iter().rfind(|upload| can_continue(upload))
    {
        message(&format!(
            "an unfinished upload has {} bytes: it is continued once it has been idle for 10 s",
            last.bytes
        ));
    }
    let progress = is_long.then(|| ProgressLine::start(context.progress(), "put", Unit::Bytes, length));
    let content =
        content.inspect_ok(|piece| progress.iter().for_each(|line| line.advance(piece.len() as u64)));
    let attributes = args.content_type.unwrap_or_default().encode();
    let stored = client.put_described(key.clone(), content, options, attributes).await;
    drop(progress);
    match stored {
        Ok(revision) => print(revision, context),
        Err(Error::Refused { current, .. }) => {
            let revision = current.map_or_else(String::new, |current| format!(" (revision {current})"));
            Err(Failure::error(format!(
                "the key exists{revision}: {}; nothing was changed",
                keys::format(&key)
            )))
        }
        Err(error) if is_long => Err(upload_failure(error, length).of(source)),
        Err(error) => Err(error.into()),
    }
}

/// Returns true if `put` takes an upload over. It leaves those over HTTP and S3 alone, and exclusive ones.
fn can_continue(UnfinishedUpload { name, parts, .. }: &UnfinishedUpload) -> bool {
    *parts > 0 && is_resumable(name.number)
}

/// The pieces of a value, and its length if that is known.
type Content = (BoxStream<'static, std::io::Result<Bytes>>, Option<u64>);

fn whole(value: Vec<u8>) -> Content {
    let length = value.len() as u64;
    (stream::iter([Ok(value.into())]).boxed(), Some(length))
}

/// Opens a file or a pipe; `None`: standard input.
fn open(file: Option<&Path>) -> std::io::Result<Content> {
    if let Some((path, length)) = file.map(local::regular_file).transpose()?
        && length > PIECE_BYTES
    {
        let source = Arc::new(Source::open(&path)?);
        return Ok((source.pieces().boxed(), Some(source.length())));
    }
    let mut input = local::open_input(file)?;
    let start = local::read_start(&mut input, PIECE_BYTES)?;
    if start.len() as u64 <= PIECE_BYTES {
        return Ok(whole(start));
    }
    Ok((stream::iter([Ok(start.into())]).chain(local::pieces(input)).boxed(), None))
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

fn print(revision: u64, context: &mut Context) -> Result<Exit, Failure> {
    context.out.result(&PutResult { revision }, &revision.to_string())?;
    Ok(Exit::Ok)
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
/// The cluster refuses, the user does not agree, or a `*` or a folder selects nothing.
pub async fn delete(args: args::Delete, context: &mut Context) -> Result<Exit, Failure> {
    match (args.key, args.prefix) {
        (Some(key), _) => match args.version {
            Some(id) => remove_version(key.0.into(), id, args.accept_loss, context).await,
            None => delete_key(key.0.into(), context).await,
        },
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
        refuse_pattern(&client, &key).await?;
        message(&format!("there is no key {}", keys::format(&key)));
    }
    let revision = client.delete_object(key).await?;
    context.out.result(&Deleted { revision: Some(revision), deleted: None }, &revision.to_string())?;
    Ok(Exit::Ok)
}

/// Refuses a missing key such as `dir/*` or `dir/`, if there are keys that the user probably means.
async fn refuse_pattern(client: &Client, key: &[u8]) -> Result<(), Failure> {
    let start = key.split(|byte| *byte == b'*').next().unwrap_or_default();
    let is_pattern = start.len() < key.len() || key.ends_with(b"/");
    // A user who may not list these keys gets the advice, too.
    if !is_pattern || keys::none_with_prefix(client, start).await == Ok(true) {
        return Ok(());
    }
    let advice = if key.iter().skip(start.len()).any(|byte| *byte != b'*') {
        "'*' is no wildcard".to_owned()
    } else if start.is_empty() {
        "to delete all keys: --all".to_owned()
    } else {
        format!("to delete all keys below it: --prefix {}", keys::for_shell(start))
    };
    Err(Failure::new(Exit::NotFound, format!("there is no key {}; {advice}", keys::format(key))))
}

async fn remove_version(key: Bytes, id: u64, is_lost: bool, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    let calls = VersionCalls::new(&client);
    let found = calls.info(key.clone(), VersionChoice::Id(id)).await?;
    // By its number: meanwhile, a client may write another null version.
    let (VersionFacts { id, .. }, _) = found.ok_or_else(|| no_such_version(&key, id, false))?;
    let edit =
        if is_lost { VersionEdit::Discard } else { VersionEdit::Remove { bypasses_governance: false } };
    let revision = calls.edit(key, id, edit).await?;
    context.out.result(&Deleted { revision: Some(revision), deleted: None }, &revision.to_string())?;
    Ok(Exit::Ok)
}

async fn delete_prefix(prefix: &[u8], yes: bool, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.repeating_client()?;
    keys::check_prefix(&client, prefix).await?;
    let listed = || client.walk(Scan::prefix(prefix).keys_only()).map_ok(|item| item.key);
    if !yes {
        let total = listed().try_fold(0_u64, |count, _| std::future::ready(Ok(count + 1))).await?;
        let scope = match keys::format(prefix) {
            all if all.is_empty() => ", the whole store".to_owned(),
            start => format!(" with the prefix '{start}'"),
        };
        confirm(&format!("delete {}{scope}", count(total, "key"))).await?;
    }
    let deleted = client.delete_keys(listed()).await.map_err(|error| match error.may_have_happened() {
        true => failure_with_advice(error, "repeat the command to delete the remaining keys"),
        false => error.into(),
    })?;
    context.out.result(
        &Deleted { revision: None, deleted: Some(deleted) },
        &format!("deleted {}", count(deleted, "key")),
    )?;
    Ok(Exit::Ok)
}
