//! The S3 event of a change. Its JSON has the structure of AWS, in the spelling of MinIO.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use kv_api::feeds::{CREATION_EVENTS, NotificationRule};
use kv_api::presign::ENCODED;
use kv_api::versions::{NULL_ID, RETAINED_UNTIL_MAX, VersionChoice, format_id};
use kv_api::watch::{ChangeKind, FeedChange};
use kv_client::{Cause, Client, ContentHeader, Error, Revision, VersionCalls};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use serde_json::{Map, Value, json};

use crate::get::FirstRead;
use crate::s3::metadata::{METADATA_PREFIX, ObjectInfo};
use crate::web_rules::content_type;

const DELETED: &str = "s3:ObjectRemoved:Delete";
const MARKED: &str = "s3:ObjectRemoved:DeleteMarkerCreated";

/// Returns true if a name in a rule, such as `s3:ObjectRemoved:*`, stands for this event.
fn covers(pattern: &str, event: &str) -> bool {
    pattern == event || pattern.strip_suffix(":*") == event.rsplit_once(':').map(|(family, _)| family)
}

/// Returns true if a name in a rule stands for any event that kvnode sends.
pub(super) fn is_sent(pattern: &str) -> bool {
    CREATION_EVENTS.iter().chain(&[DELETED, MARKED]).any(|event| covers(pattern, event))
}

/// A change of an object, as S3 reports it.
#[derive(Clone, Debug)]
pub(crate) struct ObjectEvent {
    name: &'static str,
    bucket: String,
    object: String,
    revision: Revision,
    version_id: Option<u64>,
    /// Length of a new object; `None` for a removal.
    bytes: Option<u64>,
    /// In seconds since 1970.
    time: u64,
}

impl ObjectEvent {
    /// Returns `None` for a change that has no event.
    pub(crate) fn of(changed: &FeedChange) -> Option<Self> {
        let name = match changed.kind {
            ChangeKind::VersionRemoved => DELETED,
            // A restored version is no news about its object.
            _ if changed.is_old_version => return None,
            ChangeKind::Put => CREATION_EVENTS.get(changed.origin.map_or(0, |origin| origin as usize))?,
            ChangeKind::Delete => DELETED,
            ChangeKind::DeleteMarker => MARKED,
            _ => return None,
        };
        let change = &changed.change;
        let (bucket, object) = str::from_utf8(&change.key).ok()?.split_once('/')?;
        (!object.is_empty()).then(|| Self {
            name,
            bucket: bucket.into(),
            object: object.into(),
            revision: change.revision,
            version_id: changed.version_id,
            bytes: change.put.as_ref().filter(|_| changed.kind == ChangeKind::Put).map(|put| put.value_bytes),
            // RFC 3339 has no later year.
            time: changed.changed_at.min(RETAINED_UNTIL_MAX),
        })
    }

    /// Returns true if a rule asks for this event.
    pub(crate) fn matches(&self, rule: &NotificationRule) -> bool {
        self.is_among(&rule.events, "")
            && in_any_spelling(&rule.prefix, &|prefix| self.object.starts_with(prefix))
            && in_any_spelling(&rule.suffix, &|suffix| self.object.ends_with(suffix))
    }

    pub(super) fn is_among(&self, patterns: &[String], suffix: &str) -> bool {
        self.object.ends_with(suffix) && patterns.iter().any(|pattern| covers(pattern, self.name))
    }

    /// Returns the body of the request to a webhook. Makes one read for a new object.
    pub(crate) async fn webhook_body(
        &self,
        client: &Client,
        rule: &NotificationRule,
    ) -> Result<Bytes, Error> {
        let encoded = utf8_percent_encode(&self.object, ENCODED).to_string().replace("%20", "+");
        let record = self.record(&encoded, &rule.id, self.look_up(client).await?);
        Ok(json!({ "EventName": self.name, "Key": self.key(), "Records": [record] }).to_string().into())
    }

    /// Returns the line for a listener, in which the key is not encoded.
    pub(super) async fn line(&self, client: &Client) -> Result<String, Error> {
        let record = self.record(&self.object, "", self.look_up(client).await?);
        Ok(format!("{{\"Records\":[{record}]}}\n"))
    }

    fn key(&self) -> String {
        [&self.bucket, "/", &self.object].concat()
    }

    /// Returns the object that the event has created, unless it was replaced or removed since.
    async fn look_up(&self, client: &Client) -> Result<Option<ObjectInfo>, Error> {
        let key = Bytes::from(self.key());
        let found = match self.version_id {
            _ if self.bytes.is_none() => return Ok(None),
            Some(id) if id != NULL_ID => (VersionCalls::new(client).info(key, VersionChoice::Id(id)).await)
                .map(|found| found.map(|(_, stored)| ObjectInfo::new(&stored))),
            _ => FirstRead::Nothing.open(client, key).await.map(|found| {
                found.map(|it| ObjectInfo::new(it.stored_info())).filter(|it| it.revision == self.revision)
            }),
        };
        match found {
            // No repetition would help, and one damaged object must not hold up all later events.
            Err(Error::Corrupt(_) | Error::Invalid(_)) => Ok(None),
            Err(error) if error.cause() == Some(Cause::KeysLost) => Ok(None),
            found => found,
        }
    }

    /// Returns an element of `Records`.
    fn record(&self, shown_key: &str, rule_id: &str, found: Option<ObjectInfo>) -> Value {
        let mut object = Map::new();
        let mut add = |name: &str, value: Value| object.insert(name.into(), value);
        add("key", shown_key.into());
        if let Some(bytes) = self.bytes {
            let found = found.as_ref();
            let attributes = found.map(|it| &it.attributes);
            let by_ending = content_type(self.object.as_bytes());
            let content_type = attributes.map(|it| it.content_type().unwrap_or(by_ending));
            let headers = ContentHeader::ALL.iter().filter_map(|header| {
                let text = if *header == ContentHeader::ContentType {
                    content_type
                } else {
                    attributes?.header(*header)
                };
                Some((header.name().to_owned(), text?))
            });
            let metadata = attributes
                .iter()
                .flat_map(|it| it.all_metadata())
                .map(|(name, text)| (header_name(name), text));
            add("size", bytes.into());
            add("eTag", found.map_or("", |it| &it.etag).into());
            add("contentType", content_type.unwrap_or_default().into());
            add("userMetadata", headers.chain(metadata).collect());
        }
        if let Some(id) = self.version_id {
            add("versionId", format_id(id).into());
        }
        add("sequencer", format!("{:016X}", self.revision).into());
        let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_secs(self.time));
        json!({
            "eventVersion": "2.0",
            "eventSource": "minio:s3",
            "awsRegion": "",
            "eventTime": time.to_string(),
            "eventName": self.name,
            "userIdentity": { "principalId": "" },
            "requestParameters": { "principalId": "", "region": "", "sourceIPAddress": "" },
            "responseElements": { "x-amz-id-2": "", "x-amz-request-id": "" },
            "source": { "host": "", "port": "", "userAgent": "" },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": if rule_id.is_empty() { "Config" } else { rule_id },
                "bucket": {
                    "name": self.bucket,
                    "ownerIdentity": { "principalId": "" },
                    "arn": format!("arn:aws:s3:::{}", self.bucket),
                },
                "object": object,
            },
        })
    }
}

/// Returns true if the text of a filter matches as MinIO reads it, or as AWS does, which wants it URL-encoded.
fn in_any_spelling(text: &str, matches: &dyn Fn(&str) -> bool) -> bool {
    matches(text)
        || text.contains(['%', '+'])
            && matches(&percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy())
}

/// Returns the header of an entry of metadata as MinIO spells it: `X-Amz-Meta-Taken-By`.
fn header_name(metadata: &str) -> String {
    let mut begins_word = true;
    let capitalise = |letter: char| {
        if std::mem::replace(&mut begins_word, letter == '-') { letter.to_ascii_uppercase() } else { letter }
    };
    METADATA_PREFIX.chars().chain(metadata.chars()).map(capitalise).collect()
}
