//! Headers, metadata and tags in the entries of a list, for which MinIO's clients ask with `metadata=true`.

use std::sync::Arc;

use kv_api::host::BucketLookup;
use kv_client::ContentHeader;

use super::call::S3Call;
use super::error::S3Error;
use super::metadata::{METADATA_PREFIX, ObjectInfo};
use super::request::BucketView;
use super::tags::tags_as_query;
use super::xml_writer::{XmlWriter, is_outside_of_xml};
use crate::web_rules::content_type;

/// The details that one list shows. Its sender could also get each of them with a request for the object.
pub(super) enum ListDetails<'a> {
    NotAsked,
    /// A user may read each object that the service lists.
    All,
    /// A policy may allow the list of objects that it does not let everyone read. Tags are never public.
    Public {
        buckets: Arc<dyn BucketLookup>,
        bucket: &'a str,
    },
}

impl<'a> ListDetails<'a> {
    pub(super) async fn of(call: &'a S3Call) -> Result<Self, S3Error> {
        let request = &call.request;
        if request.parameter("metadata") != Some("true") {
            return Ok(Self::NotAsked);
        }
        if request.view != BucketView::Public {
            return Ok(Self::All);
        }
        // The service checks only the right to list, so the policy of a node that lags must not decide.
        Ok(Self::Public { buckets: call.api.newest_settings().await?, bucket: &request.bucket })
    }

    /// Adds the details to the entry of the object with this name.
    pub(super) fn write(&self, xml: &mut XmlWriter, name: &str, object: &ObjectInfo) {
        match self {
            Self::NotAsked => {}
            Self::All => {
                write_metadata(xml, name, object);
                xml.optional("UserTags", tags_as_query(&object.tags));
            }
            Self::Public { buckets, bucket } => {
                if buckets.policy(bucket).is_some_and(|policy| policy.allows_read(name.as_bytes())) {
                    write_metadata(xml, name, object);
                }
            }
        }
    }
}

/// Leaves out what XML has no form for: one such entry would make the whole page unreadable.
fn write_metadata(xml: &mut XmlWriter, name: &str, ObjectInfo { attributes, .. }: &ObjectInfo) {
    let default_of = |header| (header == ContentHeader::ContentType).then(|| content_type(name.as_bytes()));
    xml.element("UserMetadata", |xml| {
        for &header in ContentHeader::ALL {
            let text = attributes.header(header).or_else(|| default_of(header));
            xml.optional(header.name(), text.filter(|text| !text.contains(is_outside_of_xml)));
        }
        for (name, text) in attributes.all_metadata() {
            if let Some(element) = element_of(name).filter(|_| !text.contains(is_outside_of_xml)) {
                xml.field(&element, text);
            }
        }
    });
}

/// Returns the header of this metadata as Go spells it, because `mc` compares names by case. `None`: no element can have this name.
fn element_of(name: &str) -> Option<String> {
    let mut element = String::with_capacity(METADATA_PREFIX.len() + name.len());
    for letter in METADATA_PREFIX.chars().chain(name.chars()) {
        if !letter.is_ascii_alphanumeric() && !matches!(letter, '-' | '_' | '.') {
            return None;
        }
        let begins_word = element.is_empty() || element.ends_with('-');
        element.push(if begins_word { letter.to_ascii_uppercase() } else { letter });
    }
    Some(element)
}
