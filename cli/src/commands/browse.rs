//! `scan --long` and `scan --folders`: keys with their write times and content types, and folders. Reads no value.

use futures::TryStreamExt as _;
use kv_client::object::object_of_part;
use kv_client::{Browse, BrowseEntry, KeyInfo};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Align, Base64, JsonArray, Output, TextTable};
use crate::progress::message;
use crate::{args, keys, views};

/// The last three need `--long`.
const COLUMNS: [(&str, Align); 6] = [
    ("KEY", Align::Left),
    ("REVISION", Align::Right),
    ("BYTES", Align::Right),
    ("WRITTEN", Align::Left),
    ("TYPE", Align::Left),
    ("EXPIRES", Align::Left),
];

/// Runs the command.
///
/// # Errors
/// The list fails.
pub async fn run(args: &args::Scan, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    keys::check_prefix(&client, args.prefix()).await?;
    let browse = Browse::prefix(args.prefix())
        .delimiter(if args.folders { "/" } else { "" })
        .limit(args.limit.unwrap_or(u64::MAX));
    let (mut entries, out) = (client.browse(browse), &mut context.out);
    let (mut rows, mut is_empty, mut has_parts) = (Rows::begin(out, args), true, false);
    while !out.is_closed()
        && let Some(entry) = entries.try_next().await?
    {
        rows.add(out, &entry)?;
        is_empty = false;
        has_parts |= object_of_part(name(&entry)).is_some();
    }
    rows.end(out)?;
    if is_empty && !out.is_json() {
        message("no keys found");
    }
    if has_parts {
        message("long values of earlier versions are listed as their parts: `kvadmin compact` converts them");
    }
    Ok(Exit::Ok)
}

fn name(entry: &BrowseEntry) -> &[u8] {
    match entry {
        BrowseEntry::Key(KeyInfo { key, .. }) | BrowseEntry::Folder(key) => key,
    }
}

#[derive(Serialize)]
struct JsonEntry<'a> {
    key: Base64<'a>,
    folder: bool,
    /// Omitted for a folder.
    #[serde(flatten)]
    value: Option<JsonValue<'a>>,
}

#[derive(Serialize)]
struct JsonValue<'a> {
    revision: u64,
    value_bytes: u64,
    /// Expiry in seconds since 1970; omitted if the key does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<u64>,
    written_at: Option<u64>,
    content_type: Option<&'a str>,
}

/// Output of the command.
enum Rows {
    Json(JsonArray),
    Plain,
    Table { table: TextTable, columns: usize },
}

impl Rows {
    fn begin(out: &Output, args: &args::Scan) -> Self {
        if out.is_json() {
            return Self::Json(JsonArray::new());
        }
        if args.plain {
            return Self::Plain;
        }
        let columns = if args.long { &COLUMNS[..] } else { &COLUMNS[..3] };
        Self::Table { table: TextTable::new(columns), columns: columns.len() }
    }

    fn add(&mut self, out: &mut Output, entry: &BrowseEntry) -> Result<(), Failure> {
        let info = if let BrowseEntry::Key(info) = entry { Some(info) } else { None };
        match self {
            Self::Json(array) => {
                let value = info.map(|info| JsonValue {
                    revision: info.revision,
                    value_bytes: info.value_bytes,
                    expires_at: info.expires_at,
                    written_at: info.written_at,
                    content_type: info.attributes.content_type(),
                });
                array.item(out, &JsonEntry { key: Base64(name(entry)), folder: info.is_none(), value })
            }
            Self::Plain => out.line(&keys::as_argument(name(entry))),
            Self::Table { table, columns } => {
                let cells = [
                    Some(keys::format(name(entry))),
                    info.map(|info| info.revision.to_string()),
                    info.map(|info| info.value_bytes.to_string()),
                    info.and_then(|info| info.written_at).map(views::seconds),
                    info.and_then(|info| info.attributes.content_type())
                        .map(|text| keys::format(text.as_bytes())),
                    info.and_then(|info| info.expires_at).map(views::seconds),
                ];
                table.row(
                    out,
                    cells.into_iter().take(*columns).map(|cell| cell.unwrap_or("-".into())).collect(),
                )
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
