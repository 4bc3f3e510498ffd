//! Splits an S3 answer into facts that can be recorded one by one, so that further headers and elements are allowed.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::http::HttpAnswer;

/// Returns names and values: status, headers, and the elements of a document or the hash of an object.
pub fn facts_of(answer: &HttpAnswer) -> Vec<(String, String)> {
    let mut facts = vec![("status".to_owned(), answer.status.to_string())];
    let is_document = answer.header("content-type") == Some("application/xml");
    let is_object = answer.header("accept-ranges").is_some() && !is_document;
    for (name, value) in &answer.headers {
        let is_left_out = match name.as_str() {
            "content-length" => !is_object,
            // A default, which no client has stored, is not promised.
            "cache-control" => value == "private, no-cache",
            "connection" | "content-security-policy" | "date" | "transfer-encoding" | "vary" => true,
            _ => false,
        };
        if !is_left_out {
            facts.push((name.clone(), value.clone()));
        }
    }
    if is_document {
        facts.extend(elements(answer.text()));
    } else if !answer.body.is_empty() {
        facts.push(("hash of the body".into(), format!("{:016x}", xxh3_64(&answer.body))));
    }
    facts
}

/// Returns path and text of each element without children. `A/B[2]/C` is in the second `B` of `A`.
fn elements(document: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut open: Vec<String> = Vec::new();
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    // Text of the innermost open element, while it has no child.
    let mut text = None;
    for piece in document.split('<').skip(1).filter(|piece| !piece.starts_with('?')) {
        let (tag, after) = piece.split_once('>').unwrap();
        if !tag.starts_with('/') {
            let name = tag.split([' ', '/']).next().unwrap();
            let count = counts.entry(format!("{}/{name}", open.join("/"))).or_default();
            *count += 1;
            open.push(if *count == 1 { name.to_owned() } else { format!("{name}[{count}]") });
            text = Some(if tag.ends_with('/') { "" } else { after });
        }
        if tag.starts_with('/') || tag.ends_with('/') {
            if let Some(text) = text.take() {
                found.push((open.join("/"), text.replace("&quot;", "\"")));
            }
            open.pop();
        }
    }
    found
}
