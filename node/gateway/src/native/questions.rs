//! Answers of the HTTP API that describe something: the own user, a key, the sizes of a prefix, buckets, and a link to share.

use std::time::Duration;

use axum::http::header::HOST;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::buckets::{SIZES_MAX, check_name, prefix_of, split_key};
use kv_api::host::GatewayHost;
use kv_api::overview::{KeyGroup, ROWS_MAX};
use kv_api::presign::{PresignError, Presigner};
use kv_api::users::{OwnUser, UserRole};
use kv_client::{Browse, BucketCalls, Client, KeyDetails, RuleExpiry, own_user};
use serde_json::{Map, Value, json};

use super::Sender;
use super::manage::settings_of;
use super::public::PublicReads;
use crate::connection::answer_memory::AnswerMemory;
use crate::reply::{HttpError, item, json_body, named, no_such_key};
use crate::request::{Question, header};
use crate::s3::S3Api;

/// One request with a [`Question`].
pub(super) struct Asker<'a> {
    pub client: &'a Client,
    pub host: &'a dyn GatewayHost,
    pub sender: Sender<'a>,
    pub headers: &'a HeaderMap,
    pub s3: &'a S3Api,
}

impl Asker<'_> {
    pub(super) async fn answer(
        &self,
        question: Question,
        key: Bytes,
        memory: &AnswerMemory,
    ) -> Result<Response, HttpError> {
        let document = match question {
            Question::User => self.user().await?,
            Question::Stat => self.stat(key).await?,
            Question::Usage => self.usage(&key).await?,
            Question::Buckets => self.buckets(&key).await?,
            Question::Sizes => self.sizes(key).await?,
            Question::Share(lifetime) => self.share(key, lifetime).await?,
        };
        Ok(json_body(memory.finish(format!("{document}\n"))?.into()))
    }

    async fn user(&self) -> Result<Value, HttpError> {
        let own = own_user(self.client).await?;
        let anonymous_role = self.host.anonymous_role().await;
        let Some(OwnUser { user, has_secret_key }) = own else {
            let role = anonymous_role.unwrap_or(UserRole::Read);
            return Ok(json!({
                "name": null,
                "role": role,
                "prefixes": [],
                "grants": [{ "role": role, "prefix": null }],
                "can_share": false,
                "anonymous_role": role,
            }));
        };
        let can_share = self.sender.is_signed() || has_secret_key && self.s3.is_enabled();
        let mut fields = super::manage::user_fields(&user);
        fields.insert("can_share".into(), can_share.into());
        fields.insert("anonymous_role".into(), json!(anonymous_role));
        // Only a hint for the page, so a node that lags may leave it out. The service decides.
        if self.host.is_objects_only(&user.name).await {
            fields.insert("objects_only".into(), true.into());
        }
        Ok(fields.into())
    }

    async fn stat(&self, key: Bytes) -> Result<Value, HttpError> {
        let details = KeyDetails::read(self.client, key).await?.ok_or_else(no_such_key)?;
        let KeyDetails { stored, attributes, group, rule_expiry, .. } = &details;
        let mut fields = item(&stored.key, stored.revision, Some((stored.value_bytes, stored.expires_at)));
        let mut add = |name: &str, value: Value| fields.insert(name.into(), value);
        add("written_at", stored.written_at.into());
        add("content_type", attributes.content_type().into());
        add("etag", details.etag().into());
        add("headers", details.other_headers().collect());
        add("metadata", attributes.all_metadata().collect());
        add("tags", details.tags().into_iter().collect());
        add("group", (*group).into());
        match rule_expiry {
            RuleExpiry::Unknown => None,
            RuleExpiry::Never => add("lifecycle", Value::Null),
            RuleExpiry::At(time, rule) => add("lifecycle", json!({ "expires_at": time, "rule": rule })),
        };
        fields.extend(PublicReads::read(self.s3).await.fields_of(stored));
        Ok(fields.into())
    }

    async fn usage(&self, prefix: &Bytes) -> Result<Value, HttpError> {
        let usage = self.client.admin().prefix_usage(prefix, ROWS_MAX).await.map_err(|error| {
            // The client sends this call like a write, so that only one node counts.
            match error.may_have_happened() {
                true => HttpError::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the keys were not counted in time: a group may be down, or they are too many. Use `kvadmin du`",
                ),
                false => error.into(),
            }
        })?;
        let sum = |name: &[u8], KeyGroup { keys, live_bytes, .. }: &KeyGroup| -> Map<String, Value> {
            let figures = [("keys".into(), (*keys).into()), ("value_bytes".into(), (*live_bytes).into())];
            named(name).into_iter().chain(figures).collect()
        };
        let folders = usage
            .groups
            .iter()
            .filter(|group| group.prefix.len() > prefix.len() && group.prefix.ends_with(b"/"))
            .filter(|group| self.sender.sees(&group.prefix, true));
        let folders: Vec<_> = folders.map(|group| sum(&group.prefix, group)).collect();
        Ok(json!({ "folders": folders, "total": sum(prefix, &usage.total) }))
    }

    async fn buckets(&self, prefix: &[u8]) -> Result<Value, HttpError> {
        let name = match split_key(prefix) {
            None if !prefix.is_empty() => {
                return Err(HttpError::invalid("name a bucket with its slash, as in /photos/?buckets"));
            }
            split => split.map(|(name, _)| name),
        };
        let buckets = BucketCalls::new(self.client).list(name).await?;
        Ok(
            json!({ "buckets": Value::from_iter(buckets.iter().map(|bucket| settings_of(bucket, self.sender, self.s3))) }),
        )
    }

    /// Returns the sizes of the first buckets whose names begin with `prefix`, or of one that is named with its slash.
    async fn sizes(&self, prefix: Bytes) -> Result<Value, HttpError> {
        let folders: Vec<Bytes> = match split_key(&prefix) {
            Some((_, [])) => vec![prefix],
            Some(_) => return Err(HttpError::invalid("only buckets have sizes: use ?usage for a folder")),
            None => {
                let entries = self.client.browse_stored(Browse::prefix(prefix).delimiter("/"));
                entries.take(SIZES_MAX).map_ok(|entry| entry.key).try_collect().await?
            }
        };
        let names = folders.iter().filter_map(|folder| Some(split_key(folder)?.0));
        let names = Vec::from_iter(names.filter(|name| check_name(name).is_ok()));
        let sizes = BucketCalls::new(self.client).sizes(&names).await?;
        // The key that marks a bucket is no object.
        let markers = try_join_all(names.iter().map(|name| self.client.exists(prefix_of(name)))).await?;
        let buckets = names.iter().zip(sizes).zip(markers).map(|((name, size), is_marked)| {
            let objects = size.map(|size| size.keys.saturating_sub(is_marked.into()));
            json!({ "name": name, "size": size, "objects": objects })
        });
        Ok(json!({ "buckets": Value::from_iter(buckets) }))
    }

    async fn share(&self, key: Bytes, lifetime: Duration) -> Result<Value, HttpError> {
        if !self.s3.is_enabled() {
            return Err(HttpError::new(
                StatusCode::NOT_IMPLEMENTED,
                "a link needs S3, which the setting s3.enabled turns off",
            ));
        }
        let token =
            self.sender.token().filter(|_| !self.sender.is_signed()).and_then(|token| token.parse().ok());
        let signer = Presigner::new(own_user(self.client).await?, token)?;
        let now = self.s3.now();
        let lifetime = signer.lifetime(now, lifetime);
        let path = signer.path(header(self.headers, HOST).unwrap_or_default(), &key, now, lifetime)?;
        self.client.stored_info(key).await?.ok_or_else(no_such_key)?;
        Ok(json!({ "path": path, "expires_at": now + lifetime.as_secs() }))
    }
}

impl From<PresignError> for HttpError {
    fn from(error: PresignError) -> Self {
        match error {
            PresignError::NoS3User => Self::new(StatusCode::FORBIDDEN, error),
            PresignError::NoObject | PresignError::Lifetime => Self::invalid(error),
        }
    }
}
