//! `scan`: list keys in order.

use std::pin::pin;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::{Client, Error, Item, Scan};
use serde::Serialize;

use crate::args;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::keys::{self, Range};
use crate::output::{Align, Base64, JsonArray, Output, TextTable};
use crate::progress::message;

/// Maximum number of characters of a value in text output.
const PREVIEW_WIDTH: usize = 40;

/// Runs the command.
///
/// # Errors
/// The scan fails.
pub async fn run(mut args: args::Scan, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    // A past revision may have keys that are deleted now.
    if args.revision.is_none() {
        keys::check_prefix(&client, args.prefix()).await?;
    }
    if args.count {
        return count(&client, &args, context).await;
    }
    args.keys_only |= args.plain;
    let mut listing = Listing::begin(&context.out, &args);
    // A character has up to 4 bytes. The additional byte shows that the value is longer.
    let value_bytes_max = (!context.out.is_json()).then_some(4 * PREVIEW_WIDTH as u64 + 1);
    // `None` if the range is empty: then the stream of items is empty, too.
    let scan = range(&args).scan().map(|scan| with_options(scan, &args, value_bytes_max));
    let mut items = pin!(stream::iter(scan).flat_map(|scan| items(&client, scan, &args)));
    let mut is_empty = true;
    let mut exit = Exit::Ok;
    while !context.out.is_closed()
        && let Some(item) = items.try_next().await?
    {
        listing.item(&mut context.out, &item)?;
        // A table shows only the start of a value, but JSON promises all of it.
        if context.out.is_json() && !args.keys_only && item.value.is_none() {
            message(&format!(
                "{}: the output lacks this value of {} bytes; read it with `kvadmin get`, or list with --keys-only",
                keys::format(&item.key),
                item.value_bytes
            ));
            exit = Exit::Error;
        }
        is_empty = false;
    }
    listing.end(&mut context.out)?;
    if is_empty && args.revision.is_some() {
        keys::refuse_wildcard(args.prefix())?;
    }
    if is_empty && !context.out.is_json() {
        message("no keys found");
    }
    Ok(exit)
}

#[derive(Serialize)]
struct Count {
    keys: u64,
}

async fn count(client: &Client, args: &args::Scan, context: &mut Context) -> Result<Exit, Failure> {
    let keys = match range(args).scan() {
        Some(scan) => {
            let value_bytes_max = None;
            let items = items(client, with_options(scan, args, value_bytes_max).keys_only(), args);
            items.try_fold(0, async |count, _| Ok(count + 1)).await?
        }
        None => 0,
    };
    if keys == 0 && args.revision.is_some() {
        keys::refuse_wildcard(args.prefix())?;
    }
    context.out.result(&Count { keys }, &keys.to_string())?;
    Ok(Exit::Ok)
}

/// Reads keys. Lists the parts of long values only if the user asks for them.
fn items(client: &Client, scan: Scan, args: &args::Scan) -> BoxStream<'static, Result<Item, Error>> {
    // One key must not end the list. A stopped store also omits the values that it cannot read.
    let scan = scan.omit_long_values();
    if args.parts { client.walk(scan).boxed() } else { client.list(scan).boxed() }
}

fn range(args: &args::Scan) -> Range {
    let bytes = |key: &Option<args::Key>| key.as_ref().map(|key| key.0.clone());
    Range::prefix(args.prefix()).within(bytes(&args.from), bytes(&args.to))
}

/// Adds the options of the user to a scan.
fn with_options(mut scan: Scan, args: &args::Scan, value_bytes_max: Option<u64>) -> Scan {
    if let Some(revision) = args.revision {
        scan = scan.at_revision(revision);
    }
    if let Some(limit) = args.limit {
        scan = scan.limit(limit);
    }
    if args.reverse {
        scan = scan.reverse();
    }
    match value_bytes_max {
        _ if args.keys_only => scan.keys_only(),
        Some(bytes) => scan.value_bytes_max(bytes),
        None => scan,
    }
}

#[derive(Serialize)]
struct JsonItem<'a> {
    key: Base64<'a>,
    revision: u64,
    value_bytes: u64,
    /// Omitted with `--keys-only`, and if a scan cannot return it.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Base64<'a>>,
    /// Expiry in seconds since 1970; omitted if the key does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<u64>,
}

/// Returns true if the start of a value is text. Unless it is the whole value, it may end within a character.
fn is_text(start: &[u8], is_whole: bool) -> bool {
    str::from_utf8(start).err().is_none_or(|error| !is_whole && error.error_len().is_none())
        && !start.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

/// Output of the command.
enum Listing {
    Json(JsonArray),
    Plain,
    Table { table: TextTable, keys_only: bool },
}

impl Listing {
    fn begin(out: &Output, &args::Scan { keys_only, plain, .. }: &args::Scan) -> Self {
        if out.is_json() {
            return Self::Json(JsonArray::new());
        }
        if plain {
            return Self::Plain;
        }
        let mut columns = vec![("KEY", Align::Left), ("REVISION", Align::Right), ("BYTES", Align::Right)];
        if !keys_only {
            columns.push(("VALUE", Align::Left));
        }
        Self::Table { table: TextTable::new(&columns), keys_only }
    }

    fn item(&mut self, out: &mut Output, item: &Item) -> Result<(), Failure> {
        let Item { key, revision, value_bytes, value, expires_at } = item;
        match self {
            Self::Json(array) => array.item(
                out,
                &JsonItem {
                    key: Base64(key),
                    revision: *revision,
                    value_bytes: *value_bytes,
                    value: value.as_deref().map(Base64),
                    expires_at: *expires_at,
                },
            ),
            Self::Plain => out.line(&keys::as_argument(key)),
            Self::Table { table, keys_only } => {
                let mut cells = vec![keys::format(key), revision.to_string(), value_bytes.to_string()];
                if !*keys_only {
                    let value = value.as_deref().unwrap_or_default();
                    // Half of a narrow terminal is for the key.
                    let width = out.width().map_or(PREVIEW_WIDTH, |width| (width / 2).saturating_sub(24));
                    let is_whole = value.len() as u64 == *value_bytes;
                    cells.push(if is_text(value, is_whole) {
                        keys::preview(value, width.clamp(8, PREVIEW_WIDTH))
                    } else {
                        "(binary)".into()
                    });
                }
                table.row(out, cells)
            }
        }
    }

    fn end(self, out: &mut Output) -> Result<(), Failure> {
        match self {
            Self::Json(array) => array.end(out),
            Self::Plain => Ok(()),
            Self::Table { table, .. } => table.end(out),
        }
    }
}
