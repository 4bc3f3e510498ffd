//! The three ways in which applications reach a store. Each call blocks, and returns the same type for all of them.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use kv_api::versions::{ObjectLock, ObjectRetention, VersionChoice, VersionTerms};
use kv_client::{BrowseVersions, Client, Error, PutOptions, Scan, ValueStream, VersionCalls};
use kv_tests::http::{HttpAnswer, HttpClient};
use kv_tests::s3::S3Client;
use kv_tests::wait;
use tokio::runtime::Handle;

use super::content::Content;
use super::state::{BUCKETS, Contents, Version, bucket_of};

/// Deadline of a call, which also suffices on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    Client,
    Http,
    S3,
}

pub const DOORS: [Door; 3] = [Door::Client, Door::Http, Door::S3];

/// Result of a request, with the text of an error.
pub type Answer<T = ()> = Result<T, String>;

/// Entry of a list of versions.
#[derive(Debug, PartialEq, Eq)]
pub struct ListedVersion {
    pub key: String,
    pub id: String,
    /// `None` for a delete marker.
    pub bytes: Option<u64>,
    pub is_latest: bool,
}

/// Result of a get.
pub struct ReadValue {
    pub bytes: Bytes,
    pub revision: Option<u64>,
    /// `None` also if the door does not show the label.
    pub label: Option<String>,
}

pub struct Doors {
    pub runtime: Handle,
    pub client: Client,
    addresses: Vec<String>,
    /// Number of requests over HTTP and S3, which go to the nodes in turn.
    requests: Cell<usize>,
    /// Name and token of the user of all requests; `None`: they have no token.
    user: Option<(String, String)>,
}

impl Doors {
    /// The Rust client gets the addresses of `first_group`. The other doors use those of `all` nodes.
    pub fn new(runtime: &Handle, first_group: &[String], all: Vec<String>) -> Self {
        let _context = runtime.enter();
        let client = Client::builder().endpoints(first_group).deadline(PATIENCE).build().unwrap();
        Self { runtime: runtime.clone(), client, addresses: all, requests: Cell::new(0), user: None }
    }

    /// Returns the doors of an S3 user.
    pub fn of_user(&self, first_group: &[String], name: &str, token: &str) -> Self {
        let _context = self.runtime.enter();
        let client =
            Client::builder().endpoints(first_group).deadline(PATIENCE).token(token).build().unwrap();
        let user = Some((name.to_owned(), token.to_owned()));
        Self {
            runtime: self.runtime.clone(),
            client,
            addresses: self.addresses.clone(),
            requests: Cell::new(0),
            user,
        }
    }

    pub fn call<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Answer<T> {
        self.runtime.block_on(call).map_err(|error| error.to_string())
    }

    /// Sends a request over HTTP or S3. Repeats it after status 503, which says that nothing has happened.
    fn send(&self, door: Door, request: &str, headers: &[(&str, &str)], body: Bytes) -> HttpAnswer {
        let address = &self.addresses[self.requests.replace(self.requests.get() + 1) % self.addresses.len()];
        let mut s3 = S3Client::new(address);
        let bearer = self.user.as_ref().map(|(_, token)| format!("Bearer {token}"));
        if let Some((name, token)) = &self.user {
            s3 = s3.as_user(name, token);
        }
        let mut native_headers = headers.to_vec();
        native_headers.extend(bearer.as_deref().map(|bearer| ("authorization", bearer)));
        let attempt = async || match door {
            Door::S3 => s3.send(request, headers, body.clone()).await,
            _ => HttpClient::new(address).send(request, &native_headers, body.clone()).await,
        };
        self.runtime.block_on(wait().until(attempt, |answer| answer.status != 503))
    }

    pub fn s3(&self, request: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
        accepted(self.send(Door::S3, request, headers, body.into())).map(drop)
    }

    pub fn http(&self, request: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
        accepted(self.send(Door::Http, request, headers, body.into())).map(drop)
    }

    /// The door `Http` cannot send a lock.
    pub fn put(&self, door: Door, key: &str, content: &Content, lock: ObjectLock) -> Answer {
        let value = content.value(key);
        let label = content.label.as_deref().unwrap();
        match door {
            Door::Client => {
                let key = Bytes::from(key.to_owned());
                let value = stream::iter([Ok::<_, Error>(value)]);
                let attributes = content.attributes().encode();
                let revision = if lock == ObjectLock::default() {
                    self.call(self.client.put_described(key, value, PutOptions::new(), attributes))
                } else {
                    let terms = VersionTerms::Locked(lock);
                    self.call(VersionCalls::new(&self.client).put(
                        key,
                        value,
                        content.bytes,
                        attributes,
                        terms,
                    ))
                };
                revision.map(drop)
            }
            Door::Http => self.http(&format!("PUT /{key}?type={label}"), &[], value),
            Door::S3 => {
                let mut headers = vec![("content-type", label)];
                headers.extend(lock.has_legal_hold.then_some(("x-amz-object-lock-legal-hold", "ON")));
                let retention = lock.retention.map(|retention| (retention.mode.name(), end_of(retention)));
                if let Some((mode, end)) = &retention {
                    headers.push(("x-amz-object-lock-mode", mode));
                    headers.push(("x-amz-object-lock-retain-until-date", end));
                }
                self.s3(&format!("PUT /{key}"), &headers, value)
            }
        }
    }

    pub fn delete(&self, door: Door, key: &str) -> Answer {
        match door {
            Door::Client => self.call(self.client.delete(key.to_owned())).map(drop),
            Door::Http => self.http(&format!("DELETE /{key}"), &[], ""),
            Door::S3 => self.s3(&format!("DELETE /{key}"), &[], ""),
        }
    }

    /// Reads a version, or else the current value, from an offset on.
    pub fn get(
        &self,
        door: Door,
        key: &str,
        version: Option<&Version>,
        from: u64,
    ) -> Answer<Option<ReadValue>> {
        if door == Door::Client {
            return self.call(self.get_natively(Bytes::from(key.to_owned()), version, from));
        }
        let query = version.map_or_else(String::new, |version| format!("?versionId={}", version.shown_id()));
        let range = format!("bytes={from}-");
        let headers = Vec::from_iter((from > 0).then_some(("range", range.as_str())));
        let answer = self.send(door, &format!("GET /{key}{query}"), &headers, Bytes::new());
        if answer.status == 404 {
            return Ok(None);
        }
        let answer = accepted(answer)?;
        let revision = answer.header(if door == Door::S3 { "kvnode-revision" } else { "etag" });
        let label = answer.header("content-type").filter(|text| door == Door::S3 && text.starts_with("x/"));
        Ok(Some(ReadValue {
            revision: revision.and_then(|text| text.trim_matches('"').parse().ok()),
            label: label.map(str::to_owned),
            bytes: answer.body,
        }))
    }

    async fn get_natively(
        &self,
        key: Bytes,
        version: Option<&Version>,
        from: u64,
    ) -> Result<Option<ReadValue>, Error> {
        let range = from..u64::MAX;
        let opened: Option<ValueStream> = match version {
            None => self.client.get_stream_range(key, range).await?,
            Some(version) => {
                let calls = VersionCalls::new(&self.client);
                calls.open(key, VersionChoice::Id(version.id), range).await?.map(|(_, value)| value)
            }
        };
        let Some(value) = opened else { return Ok(None) };
        let revision = Some(value.revision);
        let label = value.info().attributes.content_type().map(str::to_owned);
        Ok(Some(ReadValue {
            bytes: value.try_collect::<Vec<Bytes>>().await?.concat().into(),
            revision,
            label,
        }))
    }

    /// Lists all versions with the Rust client, which shows the most of them.
    pub fn contents(&self) -> Contents {
        let listed = VersionCalls::new(&self.client).list(BrowseVersions::prefix(""));
        let mut contents = Contents::default();
        for version in self.call(listed.try_collect::<Vec<_>>()).unwrap() {
            let key = String::from_utf8_lossy(&version.stored.key).into_owned();
            if is_object(&key) {
                contents.of_mut(&key).0.push(version.into());
            }
        }
        contents
    }

    /// Lists the keys of a bucket that have a current value.
    pub fn keys(&self, door: Door, bucket: &str) -> Vec<String> {
        let mut keys: Vec<String> = match door {
            Door::Client => {
                let items = self.client.scan(Scan::prefix(format!("{bucket}/")).keys_only());
                let keys = items.map_ok(|item| String::from_utf8_lossy(&item.key).into_owned());
                self.call(keys.try_collect()).unwrap()
            }
            Door::Http => {
                let page = self.page(door, &format!("GET /{bucket}/?list")).json();
                page["items"].as_array().unwrap().iter().map(|item| text(&item["key"])).collect()
            }
            Door::S3 => {
                let page = self.page(door, &format!("GET /{bucket}?list-type=2"));
                page.fields("Key").iter().map(|name| format!("{bucket}/{name}")).collect()
            }
        };
        keys.retain(|key| is_object(key));
        keys
    }

    pub fn versions_over_http(&self, bucket: &str) -> Vec<ListedVersion> {
        let page = self.page(Door::Http, &format!("GET /{bucket}/?versions")).json();
        let entry = |version: &serde_json::Value| ListedVersion {
            key: text(&version["key"]),
            id: text(&version["id"]),
            bytes: version["value_bytes"].as_u64().filter(|_| version["delete_marker"] == false),
            is_latest: version["latest"] == true,
        };
        page["versions"].as_array().unwrap().iter().map(entry).filter(|entry| is_object(&entry.key)).collect()
    }

    pub fn versions_over_s3(&self, bucket: &str) -> Vec<ListedVersion> {
        let page = self.page(Door::S3, &format!("GET /{bucket}?versions"));
        let entry = |xml: &str| {
            let field = |name: &str| Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
            ListedVersion {
                key: format!("{bucket}/{}", xml.split_once('<').unwrap().0),
                id: field("VersionId").unwrap().into(),
                bytes: field("Size").map(|size| size.parse().unwrap()),
                is_latest: field("IsLatest") == Some("true"),
            }
        };
        page.text().split("<Key>").skip(1).map(entry).collect()
    }

    /// Gets a list. No script fills a page.
    fn page(&self, door: Door, request: &str) -> HttpAnswer {
        self.send(door, request, &[], Bytes::new()).ok()
    }
}

/// Returns the end of a retention as S3 writes it.
pub fn end_of(retention: ObjectRetention) -> String {
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + Duration::from_secs(retention.until))
        .to_string()
}

/// Returns a JSON string.
#[track_caller]
pub fn text(value: &serde_json::Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Returns false for the key by which a bucket exists.
fn is_object(key: &str) -> bool {
    BUCKETS.contains(&bucket_of(key)) && !key.ends_with('/')
}

fn accepted(answer: HttpAnswer) -> Answer<HttpAnswer> {
    if (200..300).contains(&answer.status) {
        return Ok(answer);
    }
    Err(format!("status {}: {}", answer.status, answer.text()))
}
