//! Reads the XML documents of requests.

use std::fmt::Display;

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::Event;

use super::error::{S3Code, S3Error};
use crate::gateway::reply::shortened;

/// Maximum number of fields in one element of a request.
const FIELDS_MAX: usize = 16;

/// Element of a request below the root: a text, or fields with texts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct XmlRecord {
    pub name: String,
    pub text: String,
    fields: Vec<(String, String)>,
}

impl XmlRecord {
    /// Removes a field, and returns its text.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.fields.iter().position(|(field, _)| field == name).map(|at| self.fields.remove(at).1)
    }

    /// Refuses the fields that were not taken.
    pub(super) fn check_is_used(&self) -> Result<(), S3Error> {
        self.fields.first().map_or(Ok(()), |(name, _)| Err(unknown_element(name)))
    }
}

pub(super) fn unknown_element(name: &str) -> S3Error {
    S3Error::not_implemented(format!("the element {:?} at this place", shortened(name)))
}

pub(super) fn malformed(why: impl Display) -> S3Error {
    S3Code::MalformedXML.because(format!("the XML in the body is not valid: {why}"))
}

/// Calls `each` for the elements below the root. Keeps all white space in texts, because keys may begin or end with it.
pub(super) fn read_records(
    body: &[u8],
    root: &str,
    mut each: impl FnMut(XmlRecord) -> Result<(), S3Error>,
) -> Result<(), S3Error> {
    let mut reader = Reader::from_str(str::from_utf8(body).map_err(malformed)?);
    reader.config_mut().expand_empty_elements = true;
    // Depth 1 is within the root, 2 within a record, 3 within a field.
    let (mut depth, mut record, mut has_root) = (0_u8, XmlRecord::default(), false);
    loop {
        let text = match reader.read_event().map_err(malformed)? {
            Event::Start(tag) => {
                let name = String::from_utf8_lossy(tag.local_name().into_inner()).into_owned();
                match depth {
                    0 if name == root && !has_root => has_root = true,
                    0 => return Err(malformed(format!("expected one element {root}"))),
                    1 => record.name = name,
                    2 if record.fields.len() < FIELDS_MAX => record.fields.push((name, String::new())),
                    _ => return Err(unknown_element(&name)),
                }
                depth += 1;
                continue;
            }
            Event::End(_) => {
                depth = depth.saturating_sub(1);
                if depth == 1 {
                    each(std::mem::take(&mut record))?;
                }
                continue;
            }
            Event::Text(text) => text.xml10_content().map_err(malformed)?,
            Event::CData(text) => text.xml10_content().map_err(malformed)?,
            Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(malformed)? {
                Some(letter) => letter.to_string().into(),
                None => resolve_xml_entity(&reference.decode().map_err(malformed)?)
                    .ok_or_else(|| malformed("it has an unknown entity"))?
                    .into(),
            },
            Event::DocType(_) => return Err(malformed("it must not have a DOCTYPE")),
            Event::Eof if has_root && depth == 0 => return Ok(()),
            Event::Eof => return Err(malformed(format!("expected a whole element {root}"))),
            _ => continue,
        };
        match (depth, record.fields.last_mut()) {
            (2, _) => record.text.push_str(&text),
            (3, Some((_, field))) => field.push_str(&text),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::s3::xml_writer::XmlWriter;

    fn keys(body: &str) -> Result<Vec<String>, &'static str> {
        let mut keys = Vec::new();
        let each = |mut record: XmlRecord| {
            keys.extend(record.take("Key"));
            record.check_is_used()
        };
        read_records(body.as_bytes(), "Delete", each).map_err(|error| error.code())?;
        Ok(keys)
    }

    /// Catches: a key that ends an element of a list; a request that deletes another key than the one that it names.
    #[test]
    fn each_text_comes_back_as_it_was_written() {
        let texts = ["", " a ", "</Key>&amp;]]>\"'", "a\r\nb\r\t\u{1}", "ü\u{85}\u{2028}"];
        let mut xml = XmlWriter::new("Delete");
        for text in texts {
            xml.element("Object", |xml| _ = xml.field("Key", text));
        }
        assert_eq!(keys(&xml.finish()).unwrap(), texts);
        assert_eq!(
            keys("<s:Delete> <O>\n<Key><![CDATA[<]]>a<!-- -->&#98;</Key> </O></s:Delete>").unwrap(),
            ["<ab"]
        );
    }

    #[test]
    fn other_documents_are_refused() {
        for body in [
            "",
            "<Other/>",
            "<Delete>",
            "<Delete/><Delete/>",
            "<Delete><O></P></Delete>",
            "<Delete><O><Key>&x;</Key></O></Delete>",
            "<!DOCTYPE Delete [<!ENTITY x \"y\">]><Delete/>",
        ] {
            assert_eq!(keys(body), Err("MalformedXML"), "{body}");
        }
        for fields in ["<Key><Deeper/></Key>", "<Key>a</Key><Key>b</Key>", "<IfSunny/>"] {
            assert_eq!(keys(&format!("<Delete><O>{fields}</O></Delete>")), Err("NotImplemented"), "{fields}");
        }
    }
}
