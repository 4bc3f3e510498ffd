//! Standard output: only the result of a command, as text, as a table or as one JSON document.

mod table;

use std::io::{BufWriter, ErrorKind, IsTerminal as _, Stdout, Write as _};

use base64::Engine as _;
use kv_api::names::for_terminal;
use kv_api::ranges::GroupId;
use serde::{Serialize, Serializer};

pub use table::{Align, TextTable, wrap};

use crate::exit::Failure;

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// For people: tables, text, raw bytes.
    Table,
    /// For programs: one JSON document.
    Json,
}

/// Standard output, buffered.
///
/// If the reader closes the pipe (`kvadmin scan | head`), later output is discarded without an error.
pub struct Output {
    format: Format,
    out: BufWriter<Stdout>,
    closed: bool,
    /// True if a part of the result was written.
    begun: bool,
    /// Columns into which text must fit; `None`: any number.
    width: Option<usize>,
    /// Results since [`Output::gather`].
    gathered: Option<Vec<serde_json::Value>>,
    /// See [`Output::begin_group`].
    group: Option<GroupId>,
}

/// Returns the columns and lines of the terminal that is the standard output.
pub fn terminal_size() -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_col > 0)?;
    Some((size.ws_col.into(), size.ws_row.into()))
}

fn columns_variable() -> Option<usize> {
    std::env::var("COLUMNS").ok()?.parse().ok().filter(|columns| *columns > 0)
}

impl Output {
    /// Returns the number of columns into which text must fit: the variable `COLUMNS`, or the width of the terminal.
    pub fn width(&self) -> Option<usize> {
        self.width
    }

    /// Opens the standard output of the process.
    pub fn new(format: Format) -> Self {
        Self {
            format,
            out: BufWriter::with_capacity(64 << 10, std::io::stdout()),
            closed: false,
            begun: false,
            gathered: None,
            group: None,
            width: columns_variable().or(terminal_size().map(|(columns, _)| columns)),
        }
    }

    /// Returns true if the output is JSON.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Returns true if the output is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.out.get_ref().is_terminal()
    }

    /// Returns true if the reader has closed the output. A long command may stop then.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Writes bytes as they are.
    ///
    /// # Errors
    /// Standard output cannot be written, for instance because the disk is full.
    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.attempt(|out| out.write_all(bytes))
    }

    /// Writes a line of text.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn line(&mut self, line: &str) -> Result<(), Failure> {
        self.attempt(|out| writeln!(out, "{}", for_terminal(line)))
    }

    /// Writes lines of text, and breaks the long ones between words.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn text(&mut self, text: &str) -> Result<(), Failure> {
        // The user may want to copy a command.
        let has_command = |line: &str| {
            line.contains(" --") && ["kvadmin ", "kvnode "].iter().any(|name| line.contains(name))
        };
        let width = self.width;
        let fitted = |line: &str| wrap(line, width.filter(|_| !has_command(line)).unwrap_or(usize::MAX), 2);
        text.split('\n').flat_map(fitted).try_for_each(|line| self.line(&line))
    }

    /// Writes a value as JSON, and a line break.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn json(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(value)
            .map_err(|error| Failure::error(format!("cannot write the result as JSON: {error}")))?;
        match self.group.zip(text.strip_prefix("{\n")) {
            Some((group, fields)) => self.line(&format!("{{\n  \"group\": {group},\n{fields}")),
            None => self.line(&text),
        }
    }

    /// Marks the following results as those of a group, because the numbers of nodes repeat in each. Text gets a heading, and
    /// each JSON object the field `group`.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn begin_group(&mut self, group: GroupId) -> Result<(), Failure> {
        let is_new = self.group.replace(group) != Some(group);
        if is_new && !self.is_json() { self.line(&format!("group {group}")) } else { Ok(()) }
    }

    /// Writes a result: as JSON, or as text of one or more lines.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn result(&mut self, json: &impl Serialize, text: &str) -> Result<(), Failure> {
        if let Some(gathered) = &mut self.gathered {
            gathered.push(serde_json::to_value(json).map_err(|error| Failure::error(error.to_string()))?);
            return Ok(());
        }
        if self.is_json() { self.json(json) } else { self.text(text) }
    }

    /// Keeps the following results if the output is JSON, so that a command with several steps writes one document.
    pub fn gather(&mut self) {
        self.gathered = self.is_json().then(Vec::new);
    }

    /// Writes the kept results as the fields with these names. A step that has not run is null.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn write_gathered(&mut self, names: &[&str]) -> Result<(), Failure> {
        let Some(gathered) = self.gathered.take() else { return Ok(()) };
        let mut results = gathered.into_iter();
        self.json(&serde_json::Value::from_iter(names.iter().map(|name| (*name, results.next()))))
    }

    /// Writes a failure as the JSON document, unless the output is text or already has a part of a result.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn failure(&mut self, failure: &Failure) -> Result<(), Failure> {
        if self.is_json() && !self.begun {
            self.json(&FailureJson { error: &failure.to_string(), exit_code: failure.exit as u8 })?;
        }
        self.finish()
    }

    /// Writes buffered output. Call this at the end of a command: dropping the `Output` would hide a write
    /// error.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.attempt(|out| out.flush())
    }

    fn attempt(
        &mut self,
        write: impl FnOnce(&mut BufWriter<Stdout>) -> std::io::Result<()>,
    ) -> Result<(), Failure> {
        self.begun = true;
        if self.closed {
            return Ok(());
        }
        match write(&mut self.out) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(())
            }
            Err(error) => Err(Failure::error(format!("cannot write to standard output: {error}"))),
        }
    }
}

#[derive(Serialize)]
struct FailureJson<'a> {
    error: &'a str,
    exit_code: u8,
}

/// A JSON array that is written item by item, so that it need not fit into memory.
pub struct JsonArray {
    items: u64,
}

impl JsonArray {
    /// Creates an array. Nothing is written before the first item or the end.
    pub fn new() -> Self {
        Self { items: 0 }
    }

    /// Adds an item, on a line of its own.
    ///
    /// # Errors
    /// As [`Output::bytes`].
    pub fn item(&mut self, out: &mut Output, item: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string(item)
            .map_err(|error| Failure::error(format!("cannot write the result as JSON: {error}")))?;
        out.bytes(if self.items == 0 { b"[\n  " } else { b",\n  " })?;
        self.items += 1;
        out.bytes(text.as_bytes())
    }

    /// Closes the array.
    ///
    /// # Errors
    /// As [`Output::bytes`].
    pub fn end(self, out: &mut Output) -> Result<(), Failure> {
        out.line(if self.items == 0 { "[]" } else { "\n]" })
    }
}

/// Bytes that are serialised as base64.
pub struct Base64<'a>(pub &'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&base64::engine::general_purpose::STANDARD.encode(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_standard_base64_with_padding() {
        let json = serde_json::to_string(&[Base64(b"\xff\xfe\xfd\xfc"), Base64(b"")]).expect("JSON");
        assert_eq!(json, r#"["//79/A==",""]"#);
    }
}
