//! Keys as text, and ranges of keys.
//!
//! In text, printable UTF-8 characters stand for themselves, a backslash is `\\`, and every other byte is `\xNN` (two
//! hex digits). The output can be typed back in a shell, in single quotes, and does not confuse a terminal.

use kv_api::names::is_printable;
use kv_client::{Client, Error, Scan, prefix_end};

use crate::exit::{Exit, Failure};

/// Error of a text that is not a valid key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadEscape {
    /// Position of the backslash, in bytes.
    pub offset: usize,
}

impl std::error::Error for BadEscape {}

impl std::fmt::Display for BadEscape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the backslash at byte {} starts no escape: write \\\\ for a backslash and \\xNN for any byte",
            self.offset
        )
    }
}

/// Returns the text form of some bytes.
pub fn format(bytes: &[u8]) -> String {
    // Most keys need no escape, and a list has millions.
    match str::from_utf8(bytes) {
        Ok(text) if text.chars().all(stands_for_itself) => text.into(),
        _ => symbols(bytes).collect(),
    }
}

/// Refuses a prefix that has selected nothing, if its `*` was probably meant as a wildcard.
///
/// # Errors
/// [`Exit::NotFound`] if the prefix has a `*`.
pub fn refuse_wildcard(prefix: &[u8]) -> Result<(), Failure> {
    let text = format(prefix);
    let advice = match text.split_once('*') {
        None => return Ok(()),
        // The start alone would select more keys than `dir/*.jpg` means.
        Some((_, rest)) if rest.contains(|c| c != '*') => "a prefix is only the start of the keys".into(),
        Some(("", _)) => "the empty prefix stands for all keys".into(),
        Some((start, _)) => format!("write the prefix alone, as in '{start}'"),
    };
    Err(Failure::new(Exit::NotFound, format!("nothing found for '{text}'; '*' is no wildcard: {advice}")))
}

/// Does [`refuse_wildcard`] before a command begins, unless a key has this prefix.
///
/// # Errors
/// Also if the scan fails.
pub async fn check_prefix(client: &Client, prefix: &[u8]) -> Result<(), Failure> {
    if prefix.contains(&b'*') && none_with_prefix(client, prefix).await? {
        refuse_wildcard(prefix)?;
    }
    Ok(())
}

/// Returns a text form that a command reads as this key: it has no blanks, and does not look like an option.
pub fn as_argument(key: &[u8]) -> String {
    let text = format(key).replace(' ', r"\x20");
    text.strip_prefix('-').map_or_else(|| text.clone(), |rest| format!(r"\x2d{rest}"))
}

/// Returns [`as_argument`] in quotes, for a command that a message advises.
pub fn for_shell(key: &[u8]) -> String {
    format!("'{}'", as_argument(key).replace('\'', r"\x27").replace('`', r"\x60"))
}

/// Returns the text form of `bytes`, cut to at most `width_max` characters. `...` at the end shows that
/// something is left out.
pub fn preview(bytes: &[u8], width_max: usize) -> String {
    const CUT: &str = "...";
    // `cut`: length to which the text is cut, before `...`, if the rest does not fit.
    let (mut text, mut width, mut cut) = (String::new(), 0, 0);
    for symbol in symbols(bytes) {
        width += symbol.chars().count();
        if width > width_max {
            text.truncate(cut);
            return text + CUT;
        }
        text.push_str(&symbol);
        if width + CUT.len() <= width_max {
            cut = text.len();
        }
    }
    text
}

/// Returns the text form of `bytes`, one character or escape at a time.
fn symbols(bytes: &[u8]) -> impl Iterator<Item = String> {
    bytes.utf8_chunks().flat_map(|chunk| {
        let valid = chunk.valid().chars().map(|c| match c {
            c if stands_for_itself(c) => c.to_string(),
            '\\' => "\\\\".to_owned(),
            c => c.encode_utf8(&mut [0; 4]).bytes().map(escape).collect(),
        });
        valid.chain(chunk.invalid().iter().map(|byte| escape(*byte)))
    })
}

fn stands_for_itself(letter: char) -> bool {
    letter != '\\' && is_printable(letter)
}

fn escape(byte: u8) -> String {
    format!("\\x{byte:02x}")
}

/// Parses a text form. Returns its bytes.
///
/// # Errors
/// A backslash starts neither `\\` nor `\xNN`.
pub fn parse(text: &[u8]) -> Result<Vec<u8>, BadEscape> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != b'\\' {
            bytes.push(byte);
            continue;
        }
        let backslash = text.len().saturating_sub(after.len() + 1);
        let (byte, after_escape) = unescape(after).ok_or(BadEscape { offset: backslash })?;
        bytes.push(byte);
        rest = after_escape;
    }
    Ok(bytes)
}

/// Parses an escape after a backslash: returns its byte, and the rest of the text.
fn unescape(text: &[u8]) -> Option<(u8, &[u8])> {
    match text {
        [b'\\', rest @ ..] => Some((b'\\', rest)),
        [b'x', high, low, rest @ ..] => Some((*hex::decode([*high, *low]).ok()?.first()?, rest)),
        _ => None,
    }
}

/// A range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// First key, inclusive.
    from: Vec<u8>,
    /// End, exclusive; `None`: to the last key.
    to: Option<Vec<u8>>,
}

impl Range {
    /// Returns the range of all keys with a prefix.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self { from: prefix.to_vec(), to: prefix_end(prefix).map(Into::into) }
    }

    /// Limits the range to the keys from `from` (inclusive) to `to` (exclusive).
    pub fn within(self, from: Option<Vec<u8>>, to: Option<Vec<u8>>) -> Self {
        let to = match (self.to, to) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        Self { from: self.from.max(from.unwrap_or_default()), to }
    }

    /// Returns the first key and the end of the range; `None` if the range is empty.
    pub fn bounds(self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        match self.to {
            Some(to) if to <= self.from => None,
            to => Some((self.from, to)),
        }
    }

    /// Returns a scan of the range; `None` if the range is empty.
    pub fn scan(self) -> Option<Scan> {
        self.bounds().map(|(from, to)| match to {
            Some(to) => Scan::range(from..to),
            None => Scan::range(from..),
        })
    }
}

/// Returns true if no key has this prefix.
///
/// # Errors
/// The scan fails.
pub async fn none_with_prefix(client: &Client, prefix: &[u8]) -> Result<bool, Error> {
    // Reads the scan to its end, where it waits until the node has released its snapshot.
    Ok(client.count(Scan::prefix(prefix.to_vec()).limit(1)).await? == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_a_round_trip() {
        for byte in 0..=u8::MAX {
            // The bytes around `byte` could be mistaken for a part of its escape.
            for bytes in [vec![byte], vec![b'a', byte, b'0'], vec![byte, b'x', b'4', b'1'], vec![b'\\', byte]]
            {
                let text = format(&bytes);
                assert!(text.chars().all(is_printable), "{text:?}");
                assert_eq!(parse(text.as_bytes()), Ok(bytes), "{text:?}");
            }
        }
        let all: Vec<u8> = (0..=u8::MAX).collect();
        assert_eq!(parse(format(&all).as_bytes()), Ok(all));
    }

    #[test]
    fn text_stays_readable() {
        assert_eq!(format(b"dir/a b\\c\n\xff"), "dir/a b\\\\c\\x0a\\xff");
        assert_eq!(parse(b"\\xFF\\xfe\\\\"), Ok(b"\xff\xfe\\".to_vec()));
        for text in ["Grüße/2026", "日本語", "фото.jpg"] {
            assert_eq!((format(text.as_bytes()), parse(text.as_bytes())), (text.into(), Ok(text.into())));
        }
        // A no-break space, a mark that turns the direction of the text, and the first byte of a character.
        assert_eq!(format("a\u{a0}b\u{202e}".as_bytes()), r"a\xc2\xa0b\xe2\x80\xae");
        assert_eq!(format(&"ü".as_bytes()[..1]), r"\xc3");
    }

    #[test]
    fn an_invalid_escape_is_reported_with_its_offset() {
        for (text, offset) in
            [("\\", 0), ("ab\\n", 2), ("\\x", 0), ("\\x4", 0), ("\\\\\\xg0", 2), ("a\\x4 ", 1)]
        {
            assert_eq!(parse(text.as_bytes()), Err(BadEscape { offset }), "{text:?}");
        }
    }

    #[test]
    fn a_preview_is_never_wider_and_never_cuts_an_escape() {
        assert_eq!(preview(b"short", 40), "short");
        assert_eq!(preview(&[b'a'; 40], 40), "a".repeat(40));
        assert_eq!(preview(&[b'a'; 41], 40), format!("{}...", "a".repeat(37)));
        assert_eq!(preview(&[0; 40], 40), format!("{}...", "\\x00".repeat(9)));
        assert_eq!(preview(&[], 40), "");
        assert_eq!(preview("ü".repeat(40).as_bytes(), 40), "ü".repeat(40));
        assert_eq!(preview("ü".repeat(41).as_bytes(), 40), format!("{}...", "ü".repeat(37)));
    }

    fn range(from: &str, to: Option<&str>) -> Range {
        Range { from: from.into(), to: to.map(Into::into) }
    }

    #[test]
    fn bounds_narrow_a_prefix_and_never_widen_it() {
        let b = || Range::prefix(b"b");
        let bytes = |text: &str| Some(text.as_bytes().to_vec());
        assert_eq!(b().within(None, None), range("b", Some("c")));
        assert_eq!(b().within(bytes("a"), bytes("z")), range("b", Some("c")));
        assert_eq!(b().within(bytes("b5"), bytes("b7")), range("b5", Some("b7")));
        assert_eq!(Range::prefix(b"").within(bytes("x"), None), range("x", None));
        assert_eq!(Range::prefix(b"\xff").within(None, bytes("z")).scan(), None);
        assert_eq!(b().within(bytes("c"), None).scan(), None);
        assert_eq!(range("a", Some("b")).scan(), Some(Scan::range("a".."b")));
        assert_eq!(range("a", None).scan(), Some(Scan::range("a"..)));
    }
}
