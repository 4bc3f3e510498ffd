//! Attributes of a version, under the names that `stat` has for them.

use kv_api::attributes::{Attributes, ContentHeader};
use kv_api::buckets::{AclMark, ObjectLabels, etag_of};
use kv_lsm::VersionMetadata;
use serde_json::{Map, Value, json};

use super::UNKNOWN_FORMAT;
use super::kept::facts_of;
use crate::output::Base64;
use crate::versions::{version_json, version_lines};
use crate::{keys, views};

/// Write time, stamp and decoded attributes.
pub struct StoredFacts {
    metadata: VersionMetadata,
    /// `None`: they cannot be decoded.
    attributes: Option<Attributes>,
    etag: Option<String>,
}

impl StoredFacts {
    /// Decodes what is stored. Only objects that came through S3 store an ETag.
    pub fn stored(metadata: &VersionMetadata) -> Self {
        let attributes = Attributes::decode(&metadata.attributes()).ok();
        // A stored ETag does not depend on the write time.
        let etags =
            attributes.as_ref().map(|attributes| [None, Some(1)].map(|time| etag_of(attributes, 0, time)));
        let etag = etags.and_then(|[first, second]| (first == second).then_some(first));
        Self { metadata: metadata.clone(), attributes, etag }
    }

    /// Adds the ETag that S3 derives for other values.
    pub fn with_etag(self, revision: u64) -> Self {
        let revision = self.metadata.stamp().map_or(revision, |stamp| stamp.id);
        let written_at = self.metadata.written_at().map(u64::from);
        Self {
            etag: self.attributes.as_ref().map(|attributes| etag_of(attributes, revision, written_at)),
            ..self
        }
    }

    /// Returns name and text of each fact.
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines =
            Vec::from_iter(self.metadata.written_at().map(|time| ("written", views::seconds(time.into()))));
        lines.extend(self.metadata.stamp().into_iter().flat_map(|stamp| version_lines(&facts_of(stamp))));
        let Some(attributes) = &self.attributes else {
            let bytes = views::count(self.metadata.attributes().len() as u64, "byte");
            lines.push(("has", format!("{bytes} of attributes: {UNKNOWN_FORMAT}")));
            return lines;
        };
        let field = |name: &str, text: &str| keys::format(format!("{name}: {text}").as_bytes());
        lines.extend(attributes.content_type().map(|text| ("type", keys::format(text.as_bytes()))));
        lines.extend(self.etag.clone().map(|etag| ("etag", etag)));
        lines.extend(other_headers(attributes).map(|(name, text)| ("header", field(name, text))));
        lines.extend(attributes.all_metadata().map(|(name, text)| ("metadata", field(name, text))));
        lines.extend(ObjectLabels::of(attributes).tags.iter().map(|(name, text)| ("tag", field(name, text))));
        lines.extend(acl_of(attributes).map(|acl| ("acl", acl.into())));
        lines
    }

    /// Returns all facts in one line.
    pub fn text(&self) -> String {
        Vec::from_iter(self.lines().iter().map(|(name, text)| format!("{name} {text}"))).join("; ")
    }

    /// Returns a field for each fact that the version has.
    pub fn json(&self) -> Map<String, Value> {
        let encoded = self.metadata.attributes();
        let attributes = self.attributes.clone().unwrap_or_default();
        let fields = [
            ("written_at", json!(self.metadata.written_at())),
            ("version", self.metadata.stamp().map(|stamp| version_json(&facts_of(stamp))).into()),
            ("attributes", json!((!encoded.is_empty()).then_some(Base64(&encoded)))),
            ("content_type", json!(attributes.content_type())),
            ("etag", json!(self.etag)),
            ("headers", other_headers(&attributes).collect()),
            ("metadata", attributes.all_metadata().collect()),
            ("tags", json!(ObjectLabels::of(&attributes).tags)),
            ("acl", json!(acl_of(&attributes))),
        ];
        let present = fields.into_iter().filter(|(_, value)| !value.is_null() && *value != json!({}));
        present.map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// Returns the stored ACL. The settings of its bucket decide whether it has an effect.
fn acl_of(attributes: &Attributes) -> Option<&'static str> {
    matches!(ObjectLabels::of(attributes).acl, Some(AclMark::Granted(_))).then_some("public-read")
}

fn other_headers(attributes: &Attributes) -> impl Iterator<Item = (&str, &str)> {
    let others = ContentHeader::ALL.iter().filter(|header| **header != ContentHeader::ContentType);
    others.filter_map(|header| Some((header.name(), attributes.header(*header)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_facts_that_a_version_has_are_shown() {
        let shown = |written_at, attributes| {
            let facts = StoredFacts::stored(&VersionMetadata::new(written_at, attributes));
            (Value::Object(facts.json()), facts.text())
        };
        assert_eq!(shown(None, "".into()), (json!({}), String::new()));
        let text = "written 1970-01-01T00:01:00Z; has 2 bytes of attributes: unknown format";
        assert_eq!(
            shown(Some(60), "ab".into()),
            (json!({ "written_at": 60, "attributes": "YWI=" }), text.into())
        );
        let labels = ObjectLabels { tags: [("k".into(), "v\n".into())].into(), ..ObjectLabels::default() };
        let attributes = labels.store_in(Attributes::new().with_header(ContentHeader::CacheControl, "a"));
        assert_eq!(shown(None, attributes.encode()).1, r"header cache-control: a; tag k: v\x0a");
    }
}
