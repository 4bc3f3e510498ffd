//! `get`: read a value.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::versions::VersionChoice;
use kv_client::{Client, Error, Value, VersionCalls};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Base64;
use crate::progress::message;
use crate::tree::download::{ATTEMPTS, is_replaced, write_all};
use crate::versions::no_such_version;
use crate::{args, keys, local, views};

#[derive(Serialize)]
struct Found<'a> {
    key: Base64<'a>,
    revision: u64,
    value_bytes: u64,
    /// Omitted if the value is written to a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Base64<'a>>,
    /// Expiry in seconds since 1970; omitted if the key does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<u64>,
}

/// Maximum length of a value that is printed as JSON.
const JSON_BYTES_MAX: u64 = 64 << 20;

/// Runs the command.
///
/// # Errors
/// There is no such key, or the value cannot be read or written to the file.
pub async fn run(mut args: args::Get, context: &mut Context) -> Result<Exit, Failure> {
    args.out = args.out.filter(|path| !is_stdout(path));
    for _ in 1..ATTEMPTS {
        match get(&args, context).await {
            // Another client has replaced the value during the read. The output file is not visible yet, so
            // the command can start again.
            Err(failure) if args.out.is_some() && is_replaced(&failure) => {}
            done => return done,
        }
    }
    // The last attempt: returns the result even if the value was replaced again.
    get(&args, context).await
}

/// Returns true for the names of standard output, which is also the default.
pub(super) fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout"].iter().any(|stdout| path.as_os_str() == *stdout)
}

async fn get(args: &args::Get, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let key = Bytes::from(args.key.0.clone());
    let Some((mut value, content)) = read(&client, key.clone(), args).await? else {
        return Err(Failure::new(Exit::NotFound, format!("no such key: {}", keys::format(&key))));
    };
    let to_stdout = args.out.is_none();
    if let Some(path) = &args.out {
        save(path.clone(), content).await.map_err(|error| error.of(path.display()))?;
    } else if context.out.is_json() {
        value.bytes = collect(content).await?;
    } else {
        print(content, context).await?;
    }
    if context.out.is_json() {
        context.out.json(&Found {
            key: Base64(&key),
            revision: value.revision,
            value_bytes: value.value_bytes,
            value: to_stdout.then_some(Base64(&value.bytes)),
            expires_at: value.expires_at,
        })?;
        return Ok(Exit::Ok);
    }
    if let Some(expires_at) = value.expires_at {
        message(&format!("expires at {}", views::seconds(expires_at)));
    }
    Ok(Exit::Ok)
}

type Content = BoxStream<'static, Result<Bytes, Error>>;

async fn collect(mut content: Content) -> Result<Bytes, Failure> {
    let mut all = BytesMut::new();
    while let Some(piece) = content.try_next().await? {
        all.extend_from_slice(&piece);
        if all.len() as u64 > JSON_BYTES_MAX {
            return Err(Failure::error("the value is too long for JSON; add --out FILE"));
        }
    }
    Ok(all.freeze())
}

/// Prints the value unchanged. If the output is a terminal, refuses binary data, and adds a line break if the
/// text does not end with one.
async fn print(mut content: Content, context: &mut Context) -> Result<(), Failure> {
    let is_terminal = context.out.is_terminal();
    let (mut last_byte, mut is_first) = (b'\n', true);
    while let Some(piece) = content.try_next().await? {
        // A character may begin in one piece and end in the next one. Its last bytes, at most 3, are not checked.
        let rest_of_character = piece.iter().take_while(|byte| is_rest_of_character(**byte)).take(3).count();
        let checked_from = if is_first { 0 } else { rest_of_character };
        is_first = false;
        if is_terminal && !is_text(piece.get(checked_from..).unwrap_or_default()) {
            return Err(Failure::error(
                "the value is binary data; add --out FILE, or redirect standard output",
            ));
        }
        last_byte = piece.last().copied().unwrap_or(last_byte);
        context.out.bytes(&piece)?;
    }
    if is_terminal && last_byte != b'\n' {
        context.out.line("")?;
    }
    Ok(())
}

/// Returns true if a terminal shows the bytes as they are. A piece may end within a character.
fn is_text(piece: &[u8]) -> bool {
    // An error without a length means that the piece ends within a character.
    let whole = match std::str::from_utf8(piece) {
        Err(error) if error.error_len().is_some() => return false,
        Err(error) => error.valid_up_to(),
        Ok(text) => text.len(),
    };
    let text = piece.get(..whole).and_then(|text| std::str::from_utf8(text).ok()).unwrap_or_default();
    !text.chars().any(|c| c.is_control() && !matches!(c, '\n' | '\r' | '\t'))
}

/// Returns true for continuation bytes of UTF-8, with which no character begins.
fn is_rest_of_character(byte: u8) -> bool {
    byte & 0xc0 == 0x80
}

/// Returns a value without its bytes, and those that were asked for.
async fn read(client: &Client, key: Bytes, args: &args::Get) -> Result<Option<(Value, Content)>, Failure> {
    let (offset, length) = (args.offset.unwrap_or(0), args.length.unwrap_or(u64::MAX));
    let range = offset..offset.saturating_add(length);
    let found = match (args.version, args.revision) {
        (Some(id), _) => {
            match VersionCalls::new(client).open(key.clone(), VersionChoice::Id(id), range).await? {
                Some((facts, value)) if !facts.is_marker => Some(value),
                marker => return Err(no_such_version(&key, id, marker.is_some())),
            }
        }
        (None, None) => client.get_stream_range(key, range).await?,
        (None, Some(revision)) => client.get_stream_at(key, revision, range).await?,
    };
    let Some(found) = found else { return Ok(None) };
    let (revision, value_bytes, expires_at) = (found.revision, found.value_bytes, found.expires_at);
    Ok(Some((Value { bytes: Bytes::new(), revision, value_bytes, expires_at }, found.boxed())))
}

async fn save(path: PathBuf, content: Content) -> Result<(), Failure> {
    // For users who only want to know whether, or how fast, a value can be read.
    if path == Path::new("/dev/null") {
        return Ok(content.try_for_each(async |_| Ok(())).await?);
    }
    let sink = Arc::new(local::blocking(move || local::AtomicFile::following_links(&path)).await?);
    write_all(&sink, content).await?;
    let end = move || {
        sink.sync()?;
        sink.commit()
    };
    Ok(local::blocking(end).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_text_only() {
        for text in ["", "Grüße\n", "a\tb\r\n"] {
            assert!(is_text(text.as_bytes()), "{text}");
        }
        assert!(is_text(&"ü".as_bytes()[..1]), "the rest is in the next piece");
        for binary in [&b"\x1b[2J"[..], b"a\0", b"\xff\xd8\xff\xe0", b"\xc3(", "a\u{9b}31m".as_bytes()] {
            assert!(!is_text(binary), "{binary:?}");
        }
    }
}
