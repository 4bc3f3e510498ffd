//! Creates and changes buckets and users, with the checks and questions of `kvadmin`. The service decides each right.

mod bucket_json;
mod buckets;
mod users;

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures::future::BoxFuture;
use kv_api::audit::AuditTopic;
use kv_client::Client;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(super) use self::bucket_json::settings_of;
pub(super) use self::users::user_fields;
use super::json::{Nested, require_json};
use super::sender::Sender;
use crate::Gateway;
use crate::body::RequestBody;
use crate::connection::answer_memory::AnswerMemory;
use crate::reply::{HttpError, json_body, shortened};
use crate::request::{ManageCall, condition};
use crate::web_rules::is_from_own_site;

/// Maximum length of a body. The longest prefixes that a user can have fit into it as Base64.
const BODY_BYTES_MAX: u32 = 128 << 10;

/// One request with a [`ManageCall`].
pub(super) struct Manager<'a> {
    pub gateway: &'a Gateway,
    pub client: &'a Client,
    pub sender: Sender<'a>,
    /// Address of the sender.
    pub address: &'a Arc<str>,
    pub headers: &'a HeaderMap,
    pub memory: AnswerMemory,
}

/// Result of a request that has met no error.
enum Managed {
    Done(Value),
    /// Nothing was changed, because the person must first confirm this.
    Question(Value),
}

impl Manager<'_> {
    /// `key`: the name of the bucket with its slash, if the call has one.
    pub(super) async fn answer(
        &self,
        call: ManageCall,
        key: &[u8],
        body: &mut RequestBody,
    ) -> Result<Response, HttpError> {
        // `web.origins` opens the keys to a site. A user that it added would outlast that, and close the store.
        if matches!(self.sender, Sender::Token(None)) && !is_from_own_site(self.headers) {
            let why = "another web site needs a token for this request, even if it is in web.origins";
            return Err(HttpError::new(StatusCode::FORBIDDEN, why));
        }
        if !call.has_bucket() {
            self.require_token("users")?;
        }
        let bucket = String::from_utf8_lossy(key);
        let bucket = bucket.trim_end_matches('/');
        let managed = match call {
            ManageCall::Settings => buckets::show(self, key).await?,
            ManageCall::Users => users::list(self.client).await?,
            ManageCall::CreateBucket => {
                let change = buckets::create(self, key, self.read(body).await?);
                self.logged(call, bucket, Box::pin(change)).await?
            }
            ManageCall::SetBucket => {
                let change = buckets::set(self, key, self.read(body).await?);
                self.logged(call, bucket, Box::pin(change)).await?
            }
            ManageCall::AddUser => {
                let user: users::JsonNewUser = self.read(body).await?;
                self.logged(call, &user.name.clone(), Box::pin(users::add(self.client, user))).await?
            }
            ManageCall::SetUser => {
                let user: users::JsonUserChange = self.read(body).await?;
                self.logged(call, &user.name.clone(), Box::pin(users::set(self.client, user))).await?
            }
            ManageCall::RotateUser => {
                let user: users::JsonRotation = self.read(body).await?;
                self.logged(call, &user.name.clone(), Box::pin(users::rotate(self.client, user))).await?
            }
            ManageCall::RemoveUser => {
                let user: users::JsonRemoval = self.read(body).await?;
                self.logged(call, &user.name.clone(), Box::pin(users::remove(self.client, user))).await?
            }
        };
        let (status, document) = match managed {
            Managed::Done(document) => (StatusCode::OK, document),
            Managed::Question(question) => {
                let error =
                    "nothing was changed: read the question, and repeat the request with \"yes\": true";
                (
                    StatusCode::CONFLICT,
                    json!({ "error": error, "may_have_happened": false, "question": question }),
                )
            }
        };
        let text = format!("{document}\n");
        self.memory.reserve(text.len()).await?;
        let mut response = json_body(self.memory.finish(text)?.into());
        *response.status_mut() = status;
        Ok(response)
    }

    /// Runs and logs the change of a bucket or a user. The service logs it, too, but knows only the address of this node.
    async fn logged(
        &self,
        call: ManageCall,
        name: &str,
        change: BoxFuture<'_, Result<Managed, HttpError>>,
    ) -> Result<Managed, HttpError> {
        let topic = if call.has_bucket() { AuditTopic::Bucket } else { AuditTopic::Admin };
        let auditor = self.sender.auditor(&*self.gateway.resources.host, self.address).await;
        let line = auditor.begin(topic, &format!("HTTP.{} {:?}", call.name(), shortened(name)));
        let managed = change.await;
        match &managed {
            Ok(Managed::Question(_)) => line.cancel(),
            _ => line.end_with(managed.as_ref().err().map(HttpError::message).as_ref()),
        }
        managed
    }

    /// Refuses a signed request for something that S3 does not offer. Its access key may be that of an administrator.
    fn require_token(&self, subject: &str) -> Result<(), HttpError> {
        if self.sender.is_signed() {
            let why = format!(
                "{subject} need the token of an administrator, and no access key: see docs/browser.md"
            );
            return Err(HttpError::new(StatusCode::FORBIDDEN, why));
        }
        Ok(())
    }

    async fn read<T: DeserializeOwned>(&self, body: &mut RequestBody) -> Result<T, HttpError> {
        let text = self.read_text(body).await?;
        let parsed = serde_json::from_slice(&text).map(|Nested(parsed)| parsed);
        parsed.map_err(|error| {
            HttpError::invalid(format!("the body is not valid (docs/http-reference.md): {error}"))
        })
    }

    async fn read_text(&self, body: &mut RequestBody) -> Result<bytes::Bytes, HttpError> {
        require_json(self.headers, "this request")?;
        if condition(self.headers)?.is_some() {
            return Err(HttpError::invalid("this request takes no condition in a header"));
        }
        let text = body.read(BODY_BYTES_MAX + 1).await?;
        if text.len() > BODY_BYTES_MAX as usize {
            let why = format!("the body may have {BODY_BYTES_MAX} bytes");
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        Ok(text)
    }
}
