//! Reads `multipart/form-data` as S3 uses it: short fields, and then one file as a stream. What follows the file is ignored.
//!
//! ```text
//! body      = preamble (delimiter CRLF headers CRLF CRLF content)+ delimiter "--"
//! delimiter = CRLF "--" BOUNDARY
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use memchr::memmem;

/// Maximum length of all that comes before the file, and of all that follows it. The sender is not known yet.
pub(super) const FIELDS_BYTES_MAX: usize = 64 << 10;
/// Maximum length of a boundary, by RFC 2046.
const BOUNDARY_BYTES_MAX: usize = 70;
const CRLF: &[u8] = b"\r\n";

/// Reason why a body is no form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the form is not valid: {0}")]
pub(crate) struct FormError(pub &'static str);

/// Returns true if this `Content-Type` is that of a form.
pub(crate) fn is_form(content_type: &str) -> bool {
    content_type.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("multipart/form-data"))
}

/// The fields of a form before its file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FormFields {
    /// Values, by their names in lower case.
    pub values: BTreeMap<String, String>,
    pub file_name: String,
}

/// Reads the fields. It must not be used after an error, or after it has returned them.
pub(crate) struct FieldReader {
    delimiter: Vec<u8>,
    /// All bytes so far. It begins with a line break, so that the first delimiter is like the others.
    buffer: Vec<u8>,
    /// Start of the content that is not complete yet, and the name of its field; none for the preamble.
    at: usize,
    name: Option<String>,
    values: BTreeMap<String, String>,
}

impl FieldReader {
    pub(crate) fn new(content_type: &str) -> Result<Self, FormError> {
        let boundary =
            parameter(content_type, "boundary").filter(|it| (1..=BOUNDARY_BYTES_MAX).contains(&it.len()));
        let boundary =
            boundary.ok_or(FormError("its Content-Type needs a boundary of 1 to 70 characters"))?;
        let delimiter = [CRLF, b"--", boundary.as_bytes()].concat();
        Ok(Self { delimiter, buffer: CRLF.into(), at: 0, name: None, values: BTreeMap::new() })
    }

    /// Takes the next bytes from `input`. Once the file begins, returns the fields, and leaves its bytes in `input`.
    pub(crate) fn next(&mut self, input: &mut Bytes) -> Result<Option<(FormFields, FileDecoder)>, FormError> {
        let before = self.buffer.len();
        let taken = input.len().min(FIELDS_BYTES_MAX - before);
        self.buffer.extend_from_slice(input.split_at(taken).0);
        while let Some((headers, start)) = self.next_part()? {
            let disposition = headers.lines().find_map(|line| {
                line.split_once(':').filter(|(name, _)| name.eq_ignore_ascii_case("content-disposition"))
            });
            let disposition = disposition.map_or("", |(_, text)| text);
            let name =
                parameter(disposition, "name").ok_or(FormError("a field has no name"))?.to_ascii_lowercase();
            if name == "file" {
                // Old browsers send the whole path.
                let path = parameter(disposition, "filename").unwrap_or_default();
                let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default().to_owned();
                *input = input.slice(start - before..);
                let file = FileDecoder { delimiter: self.delimiter.clone(), held: Vec::new(), after: None };
                return Ok(Some((FormFields { values: std::mem::take(&mut self.values), file_name }, file)));
            }
            self.at = start;
            self.name = Some(name);
        }
        if taken < input.len() {
            return Err(FormError("its fields before the field `file` may have 64 KiB"));
        }
        *input = Bytes::new();
        Ok(None)
    }

    /// Completes the current field, once the headers of the next one have arrived. Returns these, and their end.
    fn next_part(&mut self) -> Result<Option<(String, usize)>, FormError> {
        let rest = self.buffer.split_at(self.at).1;
        let Some(length) = memmem::find(rest, &self.delimiter) else { return Ok(None) };
        let (content, after) = rest.split_at(length);
        let after = after.split_at(self.delimiter.len()).1;
        if after.len() >= CRLF.len() && !after.starts_with(CRLF) {
            return Err(FormError("it has no field `file`, or a field contains the boundary"));
        }
        let Some(end) = memmem::find(after, b"\r\n\r\n") else { return Ok(None) };
        let text = |bytes| {
            str::from_utf8(bytes).map(str::to_owned).map_err(|_| FormError("its fields must be UTF-8"))
        };
        if let Some(name) = self.name.take()
            && self.values.insert(name, text(content)?).is_some()
        {
            return Err(FormError("it has a field twice"));
        }
        Ok(Some((text(after.split_at(end).0)?, self.buffer.len() - after.len() + end + 2 * CRLF.len())))
    }
}

/// Passes on the bytes of the file. They are complete only when [`FileDecoder::finish`] has succeeded.
pub(crate) struct FileDecoder {
    delimiter: Vec<u8>,
    /// End of the input so far, if it may be the start of a delimiter.
    held: Vec<u8>,
    /// All bytes after the delimiter that has ended the file.
    after: Option<Vec<u8>>,
}

impl FileDecoder {
    /// Takes all of `input`. Returns `None` if it has no content.
    pub(crate) fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, FormError> {
        let mut content = std::mem::take(input);
        if self.after.is_some() {
            return self.skip(&content).map(|()| None);
        }
        if !self.held.is_empty() {
            content = [&std::mem::take(&mut self.held), &*content].concat().into();
        }
        if let Some(end) = memmem::find(&content, &self.delimiter) {
            let rest = content.split_off(end);
            self.skip(rest.split_at(self.delimiter.len()).1)?;
        } else {
            let mut starts = content.len().saturating_sub(self.delimiter.len())..content.len();
            if let Some(start) = starts.find(|start| self.delimiter.starts_with(content.split_at(*start).1)) {
                self.held = content.split_off(start).into();
            }
        }
        Ok(Some(content).filter(|content| !content.is_empty()))
    }

    /// Verifies that the body may end here.
    pub(crate) fn finish(&self) -> Result<(), FormError> {
        let after = self.after.as_deref().unwrap_or_default();
        let last = [&self.delimiter, &b"--"[..]].concat();
        if after.starts_with(b"--") || after.starts_with(CRLF) && memmem::find(after, &last).is_some() {
            return Ok(());
        }
        Err(FormError("it ends without its last boundary, or the file contains the boundary"))
    }

    fn skip(&mut self, bytes: &[u8]) -> Result<(), FormError> {
        let after = self.after.get_or_insert_default();
        if after.len() + bytes.len() > FIELDS_BYTES_MAX {
            return Err(FormError("at most 64 KiB may follow its file: send one file"));
        }
        after.extend_from_slice(bytes);
        Ok(())
    }
}

/// Returns a parameter of a header such as `form-data; name="a;b"`.
fn parameter(header: &str, wanted: &str) -> Option<String> {
    let mut rest = header.split_once(';')?.1;
    loop {
        let (name, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => {
                let is_end = |(at, _): &(usize, &str)| !quoted.split_at(*at).0.ends_with('\\');
                let (value, after) = quoted.split_at(quoted.match_indices('"').find(is_end)?.0);
                (value.replace("\\\"", "\""), after)
            }
            None => {
                let (value, after) = after.split_at(after.find(';').unwrap_or(after.len()));
                (value.trim_end().to_owned(), after)
            }
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after.split_once(';')?.1;
    }
}

/// Returns the fields and the file of a body that arrives in these frames.
#[cfg(any(test, fuzzing))]
pub(crate) fn decode<'a>(
    content_type: &str,
    frames: impl Iterator<Item = &'a [u8]>,
) -> Result<(FormFields, Vec<u8>), FormError> {
    let mut reader = FieldReader::new(content_type)?;
    let mut begun = None;
    let mut content = Vec::new();
    for mut frame in frames.map(Bytes::copy_from_slice) {
        if begun.is_none() {
            begun = reader.next(&mut frame)?;
        }
        if let Some((_, file)) = &mut begun {
            content.extend(file.next(&mut frame)?.unwrap_or_default());
        }
    }
    let (fields, file) = begun.ok_or(FormError("it has no file"))?;
    file.finish().map(|()| (fields, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TYPE: &str = "multipart/form-data; charset=utf-8; boundary=\"ab\"";
    const FILE: &str = "\r\r\n-\r\n--a--ab\r\n--a";

    fn form(file: &str, end: &str) -> String {
        let field =
            |disposition: &str| format!("--ab\r\nContent-Disposition: form-data; {disposition}\r\n\r\n");
        format!(
            "{}a/b\r\n{}{file}{end}",
            field("name=Key"),
            field(r#"filename="C:\x\a; name=b"; name="file""#)
        )
    }

    /// Catches: a boundary that spans two frames, and becomes a part of the file.
    #[test]
    fn result_is_the_same_for_frames_of_any_length() {
        for end in
            ["\r\n--ab--", "\r\n--ab\r\nContent-Disposition: form-data; name=submit\r\n\r\nGo\r\n--ab--\r\n"]
        {
            let body = form(FILE, end);
            for length in 1..=body.len() {
                let fields = FormFields {
                    values: [("key".into(), "a/b".into())].into(),
                    file_name: "a; name=b".into(),
                };
                assert_eq!(
                    decode(TYPE, body.as_bytes().chunks(length)),
                    Ok((fields, FILE.into())),
                    "{length}"
                );
            }
        }
    }

    /// Catches: a file that is stored although it was cut.
    #[test]
    fn form_without_its_end_is_refused() {
        for end in ["", "\r\n--a", "\r\n--ab", "\r\n--ab\r\nmore", "\r\n--abc more\r\n--ab--"] {
            assert!(decode(TYPE, [form(FILE, end).as_bytes()].into_iter()).is_err(), "{end:?}");
        }
    }

    #[test]
    fn only_the_file_may_be_long() {
        let long = "x".repeat(FIELDS_BYTES_MAX);
        let is_valid = |body: String| decode(TYPE, [body.as_bytes()].into_iter()).is_ok();
        assert!(is_valid(form(&long, "\r\n--ab--")));
        assert!(!is_valid(form("", "\r\n--ab--").replace("a/b", &long)));
        assert!(!is_valid(form("", "\r\n--ab--") + &long));
    }
}
