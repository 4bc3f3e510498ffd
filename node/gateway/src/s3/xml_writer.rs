//! Writes the XML documents of answers.

use std::fmt::{self, Display, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
pub(super) use kv_api::buckets::is_outside_of_xml;
use quick_xml::escape::partial_escape;

use super::error::S3Error;
use crate::connection::answer_memory::AnswerMemory;
use crate::reply::set;

pub(super) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
/// Id and name of the owner of all buckets and objects.
pub(super) const OWNER: &str = "kvnode";
const NAMESPACE: &str = " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"";

/// Document of an answer. Names come from this program; all texts are escaped.
pub(super) struct XmlWriter {
    root: &'static str,
    text: String,
}

/// Escapes all that is written to it.
struct Escaping<'a>(&'a mut String);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let text = partial_escape(text);
        // A parser would turn a carriage return into a line feed. XML 1.0 has no form for most other control characters: as
        // with AWS, clients that have such keys ask for `encoding-type=url`.
        if !text.bytes().any(|byte| byte < b' ') {
            return self.0.write_str(&text);
        }
        text.chars().try_for_each(|letter| match letter {
            ..' ' => write!(self.0, "&#x{:X};", u32::from(letter)),
            _ => self.0.write_char(letter),
        })
    }
}

/// Returns an upper bound for the length of a text in a document.
pub(super) fn escaped_bytes_max(text: &str) -> usize {
    text.bytes()
        .map(|byte| if matches!(byte, ..b' ' | b'&' | b'<' | b'>') { "&#x1F;".len() } else { 1 })
        .sum()
}

impl XmlWriter {
    pub(super) fn new(root: &'static str) -> Self {
        Self { root, text: format!("{DECLARATION}<{root}{NAMESPACE}>") }
    }

    pub(super) fn without_namespace(root: &'static str) -> Self {
        Self { root, text: format!("{DECLARATION}<{root}>") }
    }

    pub(super) fn len(&self) -> usize {
        self.text.len()
    }

    /// Allocates space for so many further bytes, so that the document does not grow beyond them.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.text.reserve_exact(bytes);
    }

    /// Adds an element with a text.
    pub(super) fn field(&mut self, name: &str, text: impl Display) -> &mut Self {
        self.element(name, |xml| _ = write!(Escaping(&mut xml.text), "{text}"))
    }

    pub(super) fn optional(&mut self, name: &str, text: Option<impl Display>) -> &mut Self {
        text.into_iter().fold(self, |xml, text| xml.field(name, text))
    }

    /// Adds an element with a time in seconds since 1970.
    pub(super) fn time(&mut self, name: &str, seconds: u64) -> &mut Self {
        self.field(name, humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_secs(seconds)))
    }

    /// Adds an element with other elements. `tag`: its name, and any attributes.
    pub(super) fn element(&mut self, tag: &str, content: impl FnOnce(&mut Self)) -> &mut Self {
        self.text.extend(["<", tag, ">"]);
        content(self);
        self.text.extend(["</", tag.split_once(' ').map_or(tag, |(name, _)| name), ">"]);
        self
    }

    /// Adds the one owner of all buckets and objects.
    pub(super) fn owner(&mut self, tag: &str) -> &mut Self {
        self.element(tag, |xml| _ = xml.field("ID", OWNER).field("DisplayName", OWNER))
    }

    /// Returns the document, which begins with [`DECLARATION`].
    pub(super) fn finish(mut self) -> String {
        self.text.extend(["</", self.root, ">"]);
        self.text
    }

    /// Returns the answer with a short document.
    pub(super) fn into_response(self) -> Response {
        response_with(self.finish().into())
    }

    /// Returns the answer with a document whose memory is reserved until it is sent.
    pub(super) fn into_long_response(self, memory: &AnswerMemory) -> Result<Response, S3Error> {
        Ok(response_with(memory.finish(self.finish())?.into()))
    }
}

pub(super) fn response_with(document: Body) -> Response {
    let mut response = Response::new(document);
    set(&mut response, CONTENT_TYPE, "application/xml");
    response
}
