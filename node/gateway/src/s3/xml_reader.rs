//! Reads the XML documents of requests.

use std::fmt::Display;
use std::str::FromStr;

use kv_api::error::error_chain;
use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};

use super::error::{S3Code, S3Error};
use super::xml_writer::is_outside_of_xml;
use crate::reply::shortened;

/// Maximum number of elements within one record, and of their levels below the root.
const ELEMENTS_MAX: usize = 1_000;
const DEPTH_MAX: usize = 5;

/// Element of a request below the root: a text, or further elements.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct XmlRecord {
    pub name: String,
    pub text: String,
    elements: Vec<XmlRecord>,
    /// True if an earlier element of its parent has the same name.
    is_repeated: bool,
}

impl XmlRecord {
    /// Removes an element that has only a text, and returns this.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let at = self.elements.iter().position(|field| field.name == name && field.elements.is_empty())?;
        Some(self.elements.remove(at).text)
    }

    /// Removes all such elements with this name.
    pub(super) fn take_all(&mut self, name: &str) -> Vec<String> {
        std::iter::from_fn(|| self.take(name)).collect()
    }

    /// Removes an element that has a number.
    pub(super) fn take_number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, S3Error> {
        let invalid =
            |_| S3Code::InvalidArgument.because(format!("{name} must be a number that is not negative"));
        self.take(name).map(|text| text.trim().parse().map_err(invalid)).transpose()
    }

    /// Removes an element that may only have further elements.
    pub(super) fn take_group(&mut self, name: &str) -> Result<Option<Self>, S3Error> {
        let Some(at) = self.elements.iter().position(|group| group.name == name) else { return Ok(None) };
        self.elements.remove(at).into_group(name).map(Some)
    }

    /// Refuses another name, and a text: a filter with a text in place of its prefix would select everything.
    pub(super) fn into_group(self, name: &str) -> Result<Self, S3Error> {
        if self.name != name {
            return Err(unknown_element(&self.name));
        }
        if self.text.trim().is_empty() {
            Ok(self)
        } else {
            Err(malformed(format!("{name} must not have a text")))
        }
    }

    /// Refuses the elements that were not taken.
    pub(super) fn check_is_used(&self) -> Result<(), S3Error> {
        match self.elements.first() {
            None => Ok(()),
            Some(element) if element.is_repeated => Err(repeated_element(&element.name)),
            Some(element) => Err(unknown_element(&element.name)),
        }
    }

    /// Refuses a text that no answer could show.
    fn check_characters(&self) -> Result<(), S3Error> {
        if self.text.contains(is_outside_of_xml) {
            return Err(malformed(format!("{:?} has a control character", shortened(&self.name))));
        }
        self.elements.iter().try_for_each(Self::check_characters)
    }
}

pub(super) fn unknown_element(name: &str) -> S3Error {
    S3Error::not_implemented(format!("the element {:?} at this place", shortened(name)))
}

pub(super) fn repeated_element(name: &str) -> S3Error {
    malformed(format!("the element {:?} is given twice", shortened(name)))
}

pub(super) fn malformed(why: impl Display) -> S3Error {
    S3Code::MalformedXML.because(format!("the XML in the body is not valid: {why}"))
}

fn unreadable(error: quick_xml::Error) -> S3Error {
    malformed(error_chain(&error))
}

/// Refuses attributes other than those of namespaces and schemas: `<Filter Prefix="logs/"/>` would select everything.
fn check_attributes(tag: &BytesStart<'_>, element: &str) -> Result<(), S3Error> {
    // The check for duplicates would take quadratic time.
    for attribute in tag.attributes().with_checks(false) {
        let name = attribute.map_err(malformed)?.key;
        let is_of_schema = name.prefix().is_some()
            && matches!(
                name.local_name().into_inner(),
                "type" | "schemaLocation" | "noNamespaceSchemaLocation"
            );
        if name.as_namespace_binding().is_none() && !is_of_schema {
            let name = name.into_inner();
            return Err(malformed(format!(
                "{:?} cannot have the attribute {:?}: write it as an element",
                shortened(element),
                shortened(name)
            )));
        }
    }
    Ok(())
}

/// [`read_records`] for a setting whose texts are stored, and come back in a document.
pub(super) fn read_setting(
    body: &[u8],
    root: &str,
    mut each: impl FnMut(XmlRecord) -> Result<(), S3Error>,
) -> Result<(), S3Error> {
    read_records(body, root, |record| record.check_characters().and_then(|()| each(record)))
}

/// Calls `each` for the elements below the root. Keeps all white space in texts, because keys may begin or end with it.
pub(super) fn read_records(
    body: &[u8],
    root: &str,
    mut each: impl FnMut(XmlRecord) -> Result<(), S3Error>,
) -> Result<(), S3Error> {
    let mut reader = Reader::from_str(str::from_utf8(body).map_err(malformed)?);
    reader.config_mut().expand_empty_elements = true;
    // The elements that have begun and not ended, from the root on.
    let mut open = Vec::<XmlRecord>::new();
    let mut elements = 0;
    let mut has_root = false;
    loop {
        let text = match reader.read_event().map_err(unreadable)? {
            Event::Start(tag) => {
                let name = tag.local_name().into_inner().to_owned();
                if open.is_empty() && (name != root || std::mem::replace(&mut has_root, true)) {
                    return Err(malformed(format!("expected one element {root}")));
                }
                elements = if open.len() == 1 { 0 } else { elements + 1 };
                if open.len() > DEPTH_MAX {
                    return Err(malformed(format!("it has more than {DEPTH_MAX} levels below {root}")));
                }
                if let Some(record) = open.get(1).filter(|_| elements > ELEMENTS_MAX) {
                    let name = shortened(&record.name);
                    return Err(malformed(format!(
                        "one {name:?} may contain {ELEMENTS_MAX} elements, and has more"
                    )));
                }
                check_attributes(&tag, &name)?;
                open.push(XmlRecord { name, ..XmlRecord::default() });
                continue;
            }
            Event::End(_) => {
                let ended = open.pop().unwrap_or_default();
                match &mut open[..] {
                    [] => {}
                    [_root] => each(ended)?,
                    [.., parent] => {
                        let is_repeated = parent.elements.iter().rev().any(|other| other.name == ended.name);
                        parent.elements.push(XmlRecord { is_repeated, ..ended });
                    }
                }
                continue;
            }
            // In another encoding, the same bytes are other keys.
            Event::Decl(declaration) if !body.is_ascii() => match declaration.encoding() {
                Some(Ok(name))
                    if !name.eq_ignore_ascii_case("utf-8") && !name.eq_ignore_ascii_case("utf8") =>
                {
                    return Err(malformed("its encoding must be UTF-8"));
                }
                _ => continue,
            },
            Event::Text(text) => text.xml10_content(),
            Event::CData(text) => text.xml10_content(),
            Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(unreadable)? {
                Some(letter) => letter.to_string().into(),
                None => resolve_xml_entity(&reference)
                    .ok_or_else(|| malformed("it has an unknown entity"))?
                    .into(),
            },
            Event::DocType(_) => return Err(malformed("it must not have a DOCTYPE")),
            Event::Eof if has_root && open.is_empty() => return Ok(()),
            Event::Eof => return Err(malformed(format!("expected a whole element {root}"))),
            _ => continue,
        };
        if let [_root, .., innermost] = &mut open[..] {
            innermost.text.push_str(&text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::xml_writer::XmlWriter;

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

    /// Catches: an answer that only calls the document ill-formed.
    #[test]
    fn error_says_what_is_wrong() {
        let error = read_records(b"<Delete><O></Other></Delete>", "Delete", |_| Ok(())).unwrap_err();
        assert!(format!("{error:?}").contains("</Other>"), "{error:?}");
    }

    #[test]
    fn other_documents_are_refused() {
        for body in [
            "",
            "<Other/>",
            "<Delete>",
            "<?xml version='1.0' encoding='ISO-8859-1'?><Delete><O><Key>ü</Key></O></Delete>",
            "<Delete/><Delete/>",
            "<Delete><O></P></Delete>",
            "<Delete><O><Key>&x;</Key></O></Delete>",
            "<Delete><O><Key>a</Key><Key>b</Key></O></Delete>",
            &format!("<Delete><O>{}</O></Delete>", "<A/>".repeat(ELEMENTS_MAX + 1)),
            "<Delete><O><A><A><A><A><A/></A></A></A></A></O></Delete>",
            "<!DOCTYPE Delete [<!ENTITY x \"y\">]><Delete/>",
        ] {
            assert_eq!(keys(body), Err("MalformedXML"), "{body}");
        }
        for fields in ["<Key><Deeper/></Key>", "<IfSunny/>", "<IfSunny/><IfSunny/>"] {
            assert_eq!(keys(&format!("<Delete><O>{fields}</O></Delete>")), Err("NotImplemented"), "{fields}");
        }
    }
}
