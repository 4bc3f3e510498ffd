//! The S3 API, as `docs/s3.md` describes it. A request belongs to it if it has an AWS signature.
//!
//! ```text
//! authenticate   find the user of the access key, and verify the signature
//! request        choose the operation; refuse each parameter and header that it would not honour
//! handlers       buckets, lists, read, write, copy, multipart: calls of a client with the token of the user
//! ```
//! Object `K` of bucket `B` is the key `B/K`.

mod buckets;
mod conditions;
mod copy;
mod error;
mod lists;
mod metadata;
mod multipart;
mod read;
mod request;
mod write;
mod xml;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use axum::http::request::Parts;
use axum::http::{HeaderName, Method, StatusCode};
use axum::response::Response;
use kv_api::transport::Permit;
use kv_api::transport::budget::Account;
use kv_api::users::SecretKey;
use kv_client::{Client, User, UserRole};

use self::buckets::KnownBuckets;
use self::error::{S3Code, S3Error};
use self::request::{S3Operation, S3Request};
use super::Gateway;
use super::body::RequestBody;
use super::browser::{RESOURCE_POLICY, subdomain};
use super::reply::set;
use super::request::{check_host, header};
use super::signature::{ChunkSigner, Signature};
use crate::config::Settings;
use crate::service::{Shared, s3_user};

/// Header with the revision of an object, for programs that also use watches or the native API.
const REVISION: HeaderName = HeaderName::from_static("kvnode-revision");
/// Memory for an XML answer that grows with the number of keys or parts.
const DOCUMENT_MEMORY_BYTES: u32 = 4 << 20;

/// State of the S3 API that all connections share.
pub(super) struct S3Api {
    shared: Arc<Shared>,
    /// The setting `s3.enabled`.
    is_enabled: bool,
    /// Names whose subdomains are buckets.
    domains: Vec<String>,
    buckets: KnownBuckets,
    /// Number of requests so far.
    requests: AtomicU64,
}

/// State of the S3 API for one connection.
pub(super) struct S3Connection {
    /// Address of the client.
    peer: String,
    replies: Account,
    /// True if a refusal was logged. Further ones are not, so that a client cannot fill the log.
    has_logged_refusal: AtomicBool,
}

/// One request whose signature is verified. Each handler module adds its operations.
struct S3Call {
    gateway: Arc<Gateway>,
    client: Client,
    /// `None`: the access key is `anonymous`.
    user: Option<Arc<User>>,
    request: S3Request,
    /// Verifies the chunks of the body.
    signer: Option<ChunkSigner>,
    replies: Account,
    id: String,
}

impl S3Api {
    pub(super) fn new(settings: &Settings, shared: Arc<Shared>) -> Self {
        let domains = settings.s3.domains.iter().flat_map(|domains| domains.0.clone()).collect();
        Self {
            shared,
            is_enabled: settings.s3.enabled,
            domains,
            buckets: KnownBuckets::default(),
            requests: AtomicU64::new(0),
        }
    }

    fn next_request_id(&self) -> String {
        format!("{:04X}{:012X}", self.shared.raft.id(), self.requests.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the user of an access key, and the secret key.
    async fn find_user(&self, access_key: &str) -> Result<(Option<Arc<User>>, String), S3Error> {
        const ADVICE: &str = "an administrator creates one with `kvadmin user add NAME --s3`";
        if access_key == SecretKey::ANONYMOUS {
            return match self.shared.requires_tokens() {
                true => Err(S3Code::AccessDenied
                    .because(format!("this node requires the access key of a user: {ADVICE}"))),
                false => Ok((None, access_key.into())),
            };
        }
        match s3_user(&self.shared, access_key).await {
            Ok(Some((user, secret))) => Ok((Some(user), secret.token().reveal())),
            Ok(None) => Err(S3Code::InvalidAccessKeyId.because(format!(
                "no S3 user has this access key: {ADVICE}; without tokens, access key and secret key are `anonymous`"
            ))),
            Err(error) => Err(S3Code::SlowDown.because(format!("cannot look up the access key: {error}"))),
        }
    }
}

impl S3Connection {
    pub(super) fn new(peer: String, replies: Account) -> Self {
        Self { peer, replies, has_logged_refusal: AtomicBool::new(false) }
    }

    pub(super) async fn respond(
        &self,
        gateway: &Arc<Gateway>,
        head: Parts,
        signature: Result<Signature, impl Into<S3Error>>,
        body: &mut RequestBody,
    ) -> Response {
        let (api, signature) = (&gateway.s3, signature.map_err(Into::into));
        let host_bucket = header(&head.headers, "host").and_then(|host| subdomain(host, &api.domains));
        let request = S3Request::parse(&head, host_bucket.as_deref());
        let (id, name) = (api.next_request_id(), request.as_ref().map_or("Unknown", |request| request.name));
        let timer = api.shared.requests.begin_s3(name);
        let answer = async {
            if !api.is_enabled {
                return Err(S3Code::NotImplemented
                    .because("S3 is turned off on this node: see the setting s3.enabled"));
            }
            let signature = signature.as_ref().map_err(S3Error::clone)?;
            let (user, client, signer) =
                authenticate(gateway, &head, signature, host_bucket.as_deref()).await?;
            let may_be_embedded = is_link_of_user(&head, signature);
            let (gateway, replies, id) = (gateway.clone(), self.replies.clone(), id.clone());
            let request = request?.with_headers(head.headers)?;
            let mut response =
                self.run(S3Call { gateway, client, user, request, signer, replies, id }, body).await?;
            if may_be_embedded {
                set(&mut response, RESOURCE_POLICY, "cross-origin");
            }
            Ok::<_, S3Error>(response)
        };
        let answer = answer.await;
        timer.end(answer.as_ref().map_or_else(S3Error::code, |_| "ok"));
        let mut response = answer.unwrap_or_else(|error| {
            if error.status() == StatusCode::FORBIDDEN
                && !self.has_logged_refusal.swap(true, Ordering::Relaxed)
            {
                let (address, request, reason) = (&self.peer, format!("S3.{name}"), error.to_string());
                tracing::warn!(target: "kvnode::audit", address, request, reason, "access denied");
            }
            error.into_response(&id)
        });
        set(&mut response, HeaderName::from_static("x-amz-request-id"), id);
        response
    }

    /// Runs a call, and logs it if it creates or deletes a bucket.
    async fn run(&self, call: S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
        if !matches!(call.request.operation, S3Operation::CreateBucket | S3Operation::DeleteBucket) {
            return call.run(body).await;
        }
        let (user, address) = (call.user.as_ref().map_or("-", |user| &user.name).to_owned(), &self.peer);
        let request = format!("S3.{} {:?}", call.request.name, super::reply::shortened(&call.request.bucket));
        let answer = call.run(body).await;
        let result = answer.as_ref().map_or_else(ToString::to_string, |_| "done".into());
        tracing::info!(target: "kvnode::audit", user, address, request, result, "bucket request");
        answer
    }
}

/// Returns true for a read with a presigned URL of a user. Any web site may link or embed it.
fn is_link_of_user(head: &Parts, signature: &Signature) -> bool {
    signature.is_presigned()
        && signature.access_key() != SecretKey::ANONYMOUS
        && matches!(head.method, Method::GET | Method::HEAD)
}

/// Verifies a signature. Returns its user, and a client with the rights of this user.
async fn authenticate(
    gateway: &Gateway,
    head: &Parts,
    signature: &Signature,
    host_bucket: Option<&str>,
) -> Result<(Option<Arc<User>>, Client, Option<ChunkSigner>), S3Error> {
    let Gateway { s3, rules, clients, .. } = gateway;
    check_host(head.version, &head.headers)?;
    let (user, secret) = s3.find_user(signature.access_key()).await?;
    let signer = signature.verify(head, &secret, s3.shared.store.unix_ms() / 1000, host_bucket)?;
    // Any page can sign as `anonymous`.
    if !is_link_of_user(head, signature) {
        rules.check(&head.headers, user.is_some(), || clients.member_addresses())?;
    }
    let client = clients.with_token(user.is_some().then_some(&*secret))?;
    Ok((user, client, signer))
}

impl S3Call {
    async fn run(mut self, body: &mut RequestBody) -> Result<Response, S3Error> {
        use S3Operation::*;
        // In boxes, except for the most frequent operation: the future of each request is as large as the largest one.
        match self.request.operation {
            GetObject => self.get_object().await,
            GetObjectAttributes => Box::pin(self.get_object_attributes()).await,
            PutObject => Box::pin(self.put_object(body)).await,
            CopyObject => Box::pin(self.copy_object()).await,
            DeleteObject => Box::pin(self.delete_object()).await,
            DeleteObjects => Box::pin(self.delete_objects(body)).await,
            ListObjects(form) => Box::pin(self.list_objects(form)).await,
            ListBuckets => Box::pin(self.list_buckets()).await,
            CreateBucket => Box::pin(self.create_bucket(body)).await,
            DeleteBucket => Box::pin(self.delete_bucket()).await,
            HeadBucket => Box::pin(self.head_bucket()).await,
            GetSetting(setting) => Box::pin(self.get_setting(setting)).await,
            CreateMultipartUpload => Box::pin(self.create_multipart_upload()).await,
            UploadPart => Box::pin(self.upload_part(body)).await,
            UploadPartCopy => Box::pin(self.upload_part_copy()).await,
            CompleteMultipartUpload => Box::pin(self.complete_multipart_upload(body)).await,
            AbortMultipartUpload => Box::pin(self.abort_multipart_upload()).await,
            ListParts => Box::pin(self.list_parts()).await,
            ListMultipartUploads => Box::pin(self.list_multipart_uploads()).await,
        }
    }

    /// Returns true if the user has this role for all keys with this prefix. The service checks each call again.
    fn may(&self, role: UserRole, prefix: &[u8]) -> bool {
        self.user.as_ref().is_none_or(|user| {
            user.role >= role
                && (user.prefixes.is_empty() || user.prefixes.iter().any(|own| prefix.starts_with(own)))
        })
    }

    /// Refuses a write before its body takes memory.
    fn check_may_write(&self, key: &[u8]) -> Result<(), S3Error> {
        match &self.user {
            Some(user) if !self.may(UserRole::Write, key) => Err(S3Code::AccessDenied.because(format!(
                "user {} may not write the key {}: `kvadmin user list` shows its role and prefixes",
                user.name,
                String::from_utf8_lossy(key)
            ))),
            _ => Ok(()),
        }
    }

    async fn document_memory(&self) -> Permit {
        self.replies.take(DOCUMENT_MEMORY_BYTES).await
    }
}

fn empty_response(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
