//! The S3 API, as `docs/s3.md` describes it. A request belongs to it if it has an AWS signature.
//!
//! ```text
//! api            find the user of the access key, and verify the signature
//! request        choose the operation; refuse each parameter and header that it would not honour
//! handlers       buckets, lists, read, write, copy, multipart: calls of a client with the token of the user
//! ```
//! Object `K` of bucket `B` is the key `B/K`.

mod api;
mod buckets;
mod call;
mod conditions;
mod copy;
mod error;
#[cfg(fuzzing)]
pub mod fuzzing;
mod lists;
mod metadata;
mod multipart;
mod read;
mod request;
mod write;
mod xml_reader;
mod xml_writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::request::Parts;
use axum::http::{HeaderName, StatusCode};
use axum::response::Response;
use kv_api::transport::budget::Account;

pub(super) use self::api::S3Api;
use self::api::is_link_of_user;
use self::call::S3Call;
use self::error::{S3Code, S3Error};
use self::request::{S3Operation, S3Request};
use super::body::RequestBody;
use super::browser::RESOURCE_POLICY;
use super::reply::{set, shortened};
use super::signature::{RememberedKey, Signature, SignatureError};

/// State of the S3 API for one connection.
pub(super) struct S3Connection {
    api: Arc<S3Api>,
    /// Address of the client.
    peer: String,
    replies: Account,
    last_key: RememberedKey,
    /// True if a refusal was logged. Further ones are not, so that a client cannot fill the log.
    has_logged_refusal: AtomicBool,
}

impl S3Connection {
    pub(super) fn new(api: Arc<S3Api>, peer: String, replies: Account) -> Self {
        Self {
            api,
            peer,
            replies,
            last_key: RememberedKey::default(),
            has_logged_refusal: AtomicBool::new(false),
        }
    }

    pub(super) async fn respond(
        &self,
        head: Parts,
        signature: Result<Signature, SignatureError>,
        body: &mut RequestBody,
    ) -> Response {
        let (api, signature) = (&self.api, signature.map_err(S3Error::from));
        let request = S3Request::parse(&head, api.host_bucket(&head).as_deref());
        let (id, name) = (api.next_request_id(), request.as_ref().map_or("Unknown", |request| request.name));
        let timer = api.shared.requests.begin_s3(name);
        let answer = async {
            let signature = signature.as_ref().map_err(S3Error::clone)?;
            let (user, client, signer) = api.authenticate(&head, signature, &self.last_key).await?;
            let may_be_embedded = is_link_of_user(&head, signature);
            let (api, replies, id) = (api.clone(), self.replies.clone(), id.clone());
            let request = request?.with_headers(head.headers)?;
            let mut response =
                self.run(S3Call { api, client, user, request, signer, replies, id }, body).await?;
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
                // An unknown access key may be a secret key in the wrong place.
                let is_named = !error.is(S3Code::InvalidAccessKeyId);
                let user = signature.as_ref().ok().filter(|_| is_named).map_or("-", Signature::access_key);
                let (address, request, reason) = (&self.peer, format!("S3.{name}"), error.to_string());
                tracing::warn!(target: "kvnode::audit", user, address, request, reason, "access denied");
            }
            error.into_response(&id)
        });
        set(&mut response, const { HeaderName::from_static("x-amz-request-id") }, id);
        response
    }

    /// Runs a call, and logs it if it creates or deletes a bucket.
    async fn run(&self, call: S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
        if !matches!(call.request.operation, S3Operation::CreateBucket | S3Operation::DeleteBucket) {
            return call.run(body).await;
        }
        let (user, address) = (call.user.as_ref().map_or("-", |user| &user.name).to_owned(), &self.peer);
        let request = format!("S3.{} {:?}", call.request.name, shortened(&call.request.bucket));
        let answer = call.run(body).await;
        let result = answer.as_ref().map_or_else(ToString::to_string, |_| "done".into());
        tracing::info!(target: "kvnode::audit", user, address, request, result, "bucket request");
        answer
    }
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
}
