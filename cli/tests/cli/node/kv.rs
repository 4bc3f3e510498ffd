//! Calls about keys: the faults around [`kv_fake::FakeKeys`].

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{BucketEdit, BucketSettings, ListedBucket};
use kv_api::feeds::{AdvanceReply, FeedQuery, FeedState, ListedFeed};
use kv_api::kv::{KvRequest, KvResponse, ScanRequest};
use kv_api::listing::ListedKey;
use kv_api::once::{KeyChange, OnceReply, OnceRequest};
use kv_api::ranges::MapReply;
use kv_api::versions::{ObjectVersion, ObjectVersionsPage, VersionFacts};
use kv_api::watch::{Change, ChangedValue, FeedChange, FeedPage, WatchRequest};
use kv_fake::FakeSessions;

use super::State;

impl State {
    /// Returns true if the call is a write that never gets an answer.
    pub(super) fn withholds_answer(&self, call: &KvRequest) -> bool {
        matches!(call, KvRequest::WriteOnce { .. })
            && self.answered_writes_max.is_some_and(|max| self.writes >= max)
    }

    pub(super) fn answer_kv(&mut self, call: KvRequest) -> Option<KvResponse> {
        let refusal = match &call {
            KvRequest::Versions { request } if request.list.prefix == "photos/" => {
                return Some(KvResponse::Versions(Ok(two_versions_of_1970())));
            }
            KvRequest::Feeds { query } if self.stores.is_empty() => {
                return Some(KvResponse::Feeds(Ok(two_feeds(query))));
            }
            KvRequest::AddFeed { .. } => return Some(KvResponse::AddFeed(Ok(()))),
            KvRequest::RemoveFeed { .. } => return Some(KvResponse::RemoveFeed(Ok(true))),
            KvRequest::AdvanceFeed { .. } => return Some(KvResponse::AdvanceFeed(Ok(AdvanceReply::Done(9)))),
            // Each caller is the user `root`, once that exists.
            KvRequest::OwnUser {} => {
                let admin = self.users.iter().find(|listed| listed.user.name == "root");
                let own = admin.map(|listed| kv_api::users::OwnUser {
                    user: listed.user.clone(),
                    has_secret_key: false,
                });
                return Some(KvResponse::OwnUser(Ok(own)));
            }
            KvRequest::Buckets { name } => {
                return Some(KvResponse::Buckets(Ok(self.list_buckets(name.as_ref()))));
            }
            KvRequest::ChangeBucket { name, edit } => {
                return Some(KvResponse::ChangeBucket(self.change_bucket(name, edit)));
            }
            KvRequest::Map { .. } => {
                let map = self
                    .stores
                    .front()
                    .map(|store| MapReply { group: store.group, map: Some(store.map.clone()) });
                return Some(KvResponse::Map(Ok(map)));
            }
            KvRequest::Watch { request } => return Some(KvResponse::Watch(Ok(two_changes(request)))),
            KvRequest::Get { .. } => self.admit_get().err().map(|error| KvResponse::Get(Err(error))),
            KvRequest::Read { .. } => self.admit_get().err().map(|error| KvResponse::Read(Err(error))),
            KvRequest::MultiGet { .. } => {
                self.admit_get().err().map(|error| KvResponse::MultiGet(Err(error)))
            }
            KvRequest::GetMany { .. } => self.admit_get().err().map(|error| KvResponse::GetMany(Err(error))),
            KvRequest::Scan { request } => {
                self.admit_scan(request).err().map(|error| KvResponse::Scan(Err(error)))
            }
            KvRequest::WriteOnce { request } => {
                return Some(KvResponse::WriteOnce(self.write_once(request)));
            }
            _ => None,
        };
        refusal.or_else(|| self.keys.answer(call))
    }

    fn list_buckets(&self, wanted: Option<&String>) -> Vec<ListedBucket> {
        let listed = |(name, settings): (&String, &BucketSettings)| ListedBucket {
            name: name.clone(),
            settings: settings.encode(),
            retention_max: settings.retention_max,
            extras: settings.extras.encode(),
            used_bytes: settings.quota_bytes.map(|_| 5_000),
        };
        self.buckets
            .iter()
            .filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name))
            .map(listed)
            .collect()
    }

    fn change_bucket(&mut self, name: &str, edit: &BucketEdit) -> Result<(), KvError> {
        let settings = self.buckets.entry(name.into()).or_default();
        let now = 0;
        edit.check()?;
        *settings = edit.clone().apply(name, settings, now)?;
        Ok(())
    }

    fn write_once(&mut self, request: &OnceRequest) -> Result<OnceReply, KvError> {
        if self.has_lost_right() {
            return Err(KvError::denied("no right"));
        }
        if request.is_repeated && self.expires_sessions {
            return Ok(OnceReply::Dead(FakeSessions::grant()));
        }
        self.limits.check_atomic_write(&request.write)?;
        self.requests += 1;
        if let Some((key, value)) = self.racing_put.take() {
            self.keys.put(key, value);
        }
        let Some(KvResponse::WriteOnce(reply)) =
            self.keys.answer(KvRequest::WriteOnce { request: request.clone() })
        else {
            panic!("the fake does not know {request:?}")
        };
        if matches!(request.write.changes[..], [KeyChange::BeginUpload { .. } | KeyChange::PutPart { .. }]) {
            return reply;
        }
        self.writes += 1;
        if self.unknown_writes > 0 {
            self.unknown_writes -= 1;
            return Err(KvError::Unknown("as the test wants".into()));
        }
        reply
    }

    fn has_lost_right(&self) -> bool {
        self.allowed_writes_max.is_some_and(|max| self.writes >= max)
    }

    fn check_read_right(&self) -> Result<(), KvError> {
        if self.denies_reads && self.has_lost_right() { Err(KvError::denied("no right")) } else { Ok(()) }
    }

    fn admit_get(&mut self) -> Result<(), KvError> {
        self.requests += 1;
        self.check_read_right()
    }

    fn admit_scan(&mut self, request: &ScanRequest) -> Result<(), KvError> {
        self.check_read_right()?;
        if request.cursor.is_some() && self.expired_pages > 0 {
            self.expired_pages -= 1;
            return Err(KvError::SnapshotExpired);
        }
        Ok(())
    }
}

/// Returns a put and a delete after the position of the request.
fn two_changes(request: &WatchRequest) -> FeedPage {
    let value = Some("red".into());
    let puts = [Some(ChangedValue { value_bytes: 3, expires_at: None, log_expiry: None, value }), None];
    let after = request.after.unwrap_or(0);
    let change = |(revision, put)| Change { key: "fruit/apple".into(), revision, put };
    let changes = (after + 1..).zip(puts).map(change).map(FeedChange::from).collect();
    FeedPage { changes, through: after + 2, newest: after + 2, ..FeedPage::default() }
}

fn two_feeds(query: &FeedQuery) -> Vec<ListedFeed> {
    let feed = |name: &str, seconds, state| ListedFeed {
        name: name.into(),
        prefix: "fruit/".into(),
        user: Some("ann".into()),
        position: "5".into(),
        revision: 8,
        behind: std::time::Duration::from_secs(seconds),
        state,
        rules: None,
    };
    let mut feeds = vec![feed("far", 10_800, FeedState::Gap), feed("search", 2, FeedState::Running)];
    feeds.retain(|feed| !matches!(query, FeedQuery::Named(name) if *name != feed.name));
    feeds
}

fn two_versions_of_1970() -> ObjectVersionsPage {
    let version = |id| ObjectVersion {
        stored: ListedKey {
            key: "photos/cat".into(),
            is_folder: false,
            revision: id,
            value_bytes: 2048,
            expires_at: None,
            written_at: Some(id),
            attributes: Bytes::new(),
        },
        facts: VersionFacts { id, ..VersionFacts::default() },
        is_latest: id == 2,
    };
    ObjectVersionsPage { entries: vec![version(2), version(1)], next: None, read: 2 }
}
