//! The S3 API, as `docs/s3.md` describes it. A request belongs to it if it has an AWS signature.
//!
//! ```text
//! api            find the user of the access key, and verify the signature
//! request        choose the operation; refuse each parameter and header that it would not honour
//! handlers       buckets, lists, read, write, delete_objects, copy, multipart: calls of a client with the token of the user
//! ```
//! Object `K` of bucket `B` is the key `B/K`.

mod api;
mod buckets;
mod call;
mod conditions;
mod copy;
mod delete_objects;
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
use self::error::{S3Code, S3Error, outcome};
use self::request::{S3Operation, S3Request};
use super::answer_memory::AnswerMemory;
use super::body::RequestBody;
use super::browser::RESOURCE_POLICY;
use super::reply::{set, shortened};
use super::signature::{RememberedKey, Signature, SignatureError};
use crate::metrics::requests::Call;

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
        let mut timer = Some(api.shared.requests.begin_s3(name));
        let answer = async {
            let signature = signature.as_ref().map_err(S3Error::clone)?;
            let (user, client, signer) = api.authenticate(&head, signature, &self.last_key).await?;
            let may_be_embedded = is_link_of_user(&head, signature);
            let answer = AnswerMemory::new(self.replies.clone());
            let request = request?.with_headers(head.headers)?;
            let call = S3Call { api: api.clone(), client, user, request, signer, answer, id: id.clone() };
            let mut response = self.run(call, body, &mut timer).await?;
            if may_be_embedded {
                set(&mut response, RESOURCE_POLICY, "cross-origin");
            }
            Ok::<_, S3Error>(response)
        };
        let answer = answer.await;
        if let Some(timer) = timer {
            timer.end(outcome(&answer));
        }
        if let Some(error) = answer.as_ref().map_or_else(Some, |response| response.extensions().get())
            && error.status() == StatusCode::FORBIDDEN
            && !self.has_logged_refusal.swap(true, Ordering::Relaxed)
        {
            // An unknown access key may be a secret key in the wrong place.
            let is_named = !error.is(S3Code::InvalidAccessKeyId);
            let user = signature.as_ref().ok().filter(|_| is_named).map_or("-", Signature::access_key);
            let (address, request, reason) = (&self.peer, format!("S3.{name}"), error.to_string());
            tracing::warn!(target: "kvnode::audit", user, address, request, reason, "access denied");
        }
        let mut response = answer.unwrap_or_else(|error| error.into_response(&id));
        set(&mut response, const { HeaderName::from_static("x-amz-request-id") }, id);
        response
    }

    async fn run(
        &self,
        mut call: S3Call,
        body: &mut RequestBody,
        timer: &mut Option<Call>,
    ) -> Result<Response, S3Error> {
        use S3Operation::*;
        // In boxes, except for the most frequent operation: the future of each request is as large as the largest one.
        match call.request.operation {
            GetObject => read::get_object(&call).await,
            GetObjectAttributes => Box::pin(call.answer.build(|| read::get_object_attributes(&call))).await,
            PutObject => Box::pin(write::put_object(&mut call, body)).await,
            CopyObject => Box::pin(copy::copy_object(call, timer)).await,
            DeleteObject => Box::pin(write::delete_object(&call)).await,
            DeleteObjects => Box::pin(delete_objects::delete_objects(&mut call, body)).await,
            ListObjects(form) => Box::pin(call.answer.build(|| lists::list_objects(&call, form))).await,
            ListBuckets => Box::pin(call.answer.build(|| buckets::list_buckets(&call))).await,
            CreateBucket => {
                BucketAudit::new(&call, &self.peer)
                    .of(Box::pin(buckets::create_bucket(&mut call, body)))
                    .await
            }
            DeleteBucket => {
                BucketAudit::new(&call, &self.peer).of(Box::pin(buckets::delete_bucket(&call))).await
            }
            HeadBucket => Box::pin(buckets::head_bucket(&call)).await,
            GetSetting(setting) => Box::pin(buckets::get_setting(&call, setting)).await,
            CreateMultipartUpload => Box::pin(multipart::create_multipart_upload(&call)).await,
            UploadPart => Box::pin(multipart::upload_part(&mut call, body)).await,
            UploadPartCopy => Box::pin(copy::upload_part_copy(call, timer)).await,
            CompleteMultipartUpload => Box::pin(multipart::complete_multipart_upload(&mut call, body)).await,
            AbortMultipartUpload => Box::pin(multipart::abort_multipart_upload(&call)).await,
            ListParts => Box::pin(call.answer.build(|| multipart::list_parts(&call))).await,
            ListMultipartUploads => {
                Box::pin(call.answer.build(|| lists::list_multipart_uploads(&call))).await
            }
        }
    }
}

/// Line in the log for a request that creates or deletes a bucket. Written when it is dropped, also if the client leaves.
struct BucketAudit {
    user: String,
    address: String,
    request: String,
    result: String,
}

impl BucketAudit {
    fn new(call: &S3Call, address: &str) -> Self {
        Self {
            user: call.user.as_ref().map_or("-", |user| &user.name).into(),
            address: address.into(),
            request: format!("S3.{} {:?}", call.request.name, shortened(&call.request.bucket)),
            result: "not known: the caller did not wait".into(),
        }
    }

    async fn of(
        mut self,
        handler: impl Future<Output = Result<Response, S3Error>>,
    ) -> Result<Response, S3Error> {
        let answer = handler.await;
        self.result = answer.as_ref().map_or_else(ToString::to_string, |_| "done".into());
        answer
    }
}

impl Drop for BucketAudit {
    fn drop(&mut self) {
        let Self { user, address, request, result } = &*self;
        tracing::info!(target: "kvnode::audit", user, address, request, result, "bucket request");
    }
}
