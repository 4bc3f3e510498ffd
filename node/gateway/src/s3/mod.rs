//! The S3 API, as `docs/s3.md` and `docs/s3-reference.md` describe it.
//!
//! ```text
//! foreign        refuses a request for another API of MinIO, such as that of `mc admin`
//! credential     a request is S3 if it has an AWS signature, is a form, or reads a public bucket
//! api, form      find the user of the access key, and verify the signature
//! request        choose the operation; `refusals` has the parameters and headers that promise something else
//! past           a name such as `shop--at-2027-01-05T0930Z` becomes the bucket `shop`, and a time
//! handlers       buckets, bucket_list, settings, lists, version_list, read, write, tags, locks, delete, delete_objects, copy,
//!                multipart, notifications: calls of a client with the token of the user, or with that of the public
//! ```
//! Object `K` of bucket `B` is the key `B/K`.

mod access_controls;
mod acl_document;
mod api;
mod audit;
mod bucket_list;
mod buckets;
mod call;
mod conditions;
mod copy;
mod cors;
mod credential;
mod delete;
mod delete_objects;
mod encryption;
mod error;
mod expiry;
mod foreign;
mod form;
pub(crate) mod form_data;
mod form_policy;
#[cfg(fuzzing)]
pub mod fuzzing;
mod lifecycle;
mod lifecycle_spelling;
mod list_details;
mod list_marker;
mod lists;
mod locks;
mod metadata;
mod multipart;
mod native_headers;
mod native_signer;
pub(crate) mod notifications;
mod past;
mod public;
mod read;
mod refusals;
mod request;
mod settings;
pub(crate) mod signature;
mod spelling;
mod tags;
mod version_list;
mod versioning;
mod versions;
mod write;
mod xml_reader;
mod xml_writer;

use std::sync::Arc;

use axum::http::HeaderName;
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::response::Response;
use futures::future::BoxFuture;
use kv_api::audit::Auditor;
use kv_api::host::RequestTimer;
use kv_api::transport::budget::Account;
use tokio_util::sync::CancellationToken;

pub(super) use self::api::S3Api;
use self::api::S3Identity;
use self::audit::S3Audit;
use self::call::S3Call;
use self::cors::CorsGrant;
pub(super) use self::cors::preflight;
pub(super) use self::credential::Credential;
use self::error::{S3Error, outcome};
pub(super) use self::foreign::refuse_foreign;
use self::form::ReceivedForm;
pub(super) use self::native_headers::{attributes_of_native, check_native_headers};
pub(super) use self::past::names_moment;
pub(super) use self::request::OBJECT_BYTES_MAX;
use self::request::{BucketView, S3Operation, S3Request};
use self::signature::RememberedKey;
use crate::body::RequestBody;
use crate::connection::answer_memory::AnswerMemory;
use crate::reply::set;
use crate::web_rules::{RESOURCE_POLICY, keep_private};

/// State of the S3 API for one connection.
pub(super) struct S3Connection {
    api: Arc<S3Api>,
    /// Address of the client.
    peer: Arc<str>,
    replies: Account,
    last_key: RememberedKey,
    /// Cancelled when the connection must end.
    stop: CancellationToken,
}

impl S3Connection {
    pub(super) fn new(api: Arc<S3Api>, peer: Arc<str>, replies: Account, stop: CancellationToken) -> Self {
        Self { api, peer, replies, last_key: RememberedKey::default(), stop }
    }

    pub(super) async fn respond(
        &self,
        head: Parts,
        credential: Credential,
        body: &mut RequestBody,
    ) -> Response {
        let api = &self.api;
        let request = S3Request::parse(&head, api.host_bucket(&head).as_deref());
        let id = api.next_request_id();
        let name = request.as_ref().map_or("Unknown", |request| request.name);
        let mut timer = Some(api.host().begin_s3_request(name));
        let has_origin = head.headers.contains_key(ORIGIN);
        let cors = if has_origin { Box::pin(CorsGrant::of_request(api, &head)).await } else { None };
        let may_be_embedded = credential.may_be_embedded(&head);
        let auditor = Auditor::new(api.host().audit_log(), self.peer.clone(), None);
        let mut audit = S3Audit::new(auditor, name, request.as_ref().ok());
        let answer = async {
            let mut sender = None;
            api.check_head(&head)?;
            api.check_caught_up().await?;
            let (identity, request, form) = match &credential {
                Credential::Signature(signature) => {
                    let signature = signature.as_ref().map_err(S3Error::clone)?;
                    let is_invited = may_be_embedded || cors.is_some();
                    sender = api.find_user(signature.access_key()).await?;
                    audit.claim(sender.as_ref());
                    let identity =
                        api.authenticate(&head, signature, sender.as_deref(), &self.last_key, is_invited)?;
                    audit.verify();
                    let request = request?;
                    signature.check_selectors(request.selectors())?;
                    (identity, request.with_headers(head.headers)?, None)
                }
                Credential::Form => {
                    let (identity, request, form) =
                        Box::pin(form::receive(api, &head, request?, body, &mut audit)).await?;
                    (identity, request, Some(Box::new(form)))
                }
                Credential::Anonymous => {
                    (api.identity(&head, None, false)?, request?.with_headers(head.headers)?, None)
                }
                Credential::Public(buckets) => {
                    let mut request = request?.with_headers(head.headers)?;
                    request.view = BucketView::Public;
                    (Box::pin(public::admit(api, &**buckets, &request)).await?, request, None)
                }
            };
            let S3Identity { user, client, signer } = identity;
            let answer = AnswerMemory::new(self.replies.clone());
            let mut call = S3Call { api: api.clone(), client, user, request, signer, answer, id: id.clone() };
            public::widen(&mut call).await?;
            if past::may_be_moment(&call.request.bucket) {
                Box::pin(past::enter(&mut call)).await?;
            }
            let is_encrypted = encryption::check(&call)?;
            // A get shows only what the service has read with the token of its sender.
            let reader =
                sender.filter(|_| call.request.is_read() && call.request.operation != S3Operation::GetObject);
            let answer = self.run(call, form, credential.url_end(), body, &mut timer, &audit).await;
            if let Some(reader) = reader {
                Box::pin(api.confirm(&reader)).await?;
            }
            let mut response = answer?;
            if is_encrypted {
                encryption::set_header(&mut response);
            }
            if may_be_embedded {
                set(&mut response, RESOURCE_POLICY, "cross-origin");
            }
            Ok::<_, S3Error>(response)
        };
        let answer = answer.await;
        if let Some(timer) = timer {
            timer(outcome(&answer));
        }
        if let Err(error) = &answer {
            audit.note(error);
        }
        let mut response = answer.unwrap_or_else(|error| error.into_response(&id));
        set(&mut response, const { HeaderName::from_static("x-amz-request-id") }, id);
        if let Some(cors) = cors {
            cors.set_headers(&mut response);
        }
        // A shared cache must not answer a link after its end.
        if credential.is_presigned() {
            keep_private(response.headers_mut());
        }
        api.spelling.apply(&mut response);
        response
    }

    async fn run(
        &self,
        mut call: S3Call,
        form: Option<Box<ReceivedForm>>,
        url_end: Option<u64>,
        body: &mut RequestBody,
        timer: &mut Option<RequestTimer>,
        audit: &S3Audit,
    ) -> Result<Response, S3Error> {
        use S3Operation::*;
        let handler: BoxFuture<'_, _> = match call.request.operation {
            GetObject => Box::pin(read::get_object(&call)),
            GetObjectAttributes => Box::pin(call.answer.build(|| read::get_object_attributes(&call))),
            PutObject => Box::pin(write::put_object(&mut call, body)),
            CopyObject => Box::pin(copy::copy_object(call, timer, audit.clone())),
            DeleteObject => Box::pin(delete::delete_object(&call, audit)),
            DeleteObjects => Box::pin(delete_objects::delete_objects(&mut call, body, audit)),
            ListObjects(ref form) => Box::pin(call.answer.build(|| lists::list_objects(&call, *form))),
            ListObjectVersions => Box::pin(call.answer.build(|| version_list::list_object_versions(&call))),
            GetObjectRetention => Box::pin(locks::get_object_retention(&call)),
            PutObjectRetention => Box::pin(locks::put_object_retention(&mut call, body, audit)),
            GetObjectLegalHold => Box::pin(locks::get_object_legal_hold(&call)),
            PutObjectLegalHold => Box::pin(locks::put_object_legal_hold(&mut call, body, audit)),
            ListBuckets => Box::pin(call.answer.build(|| bucket_list::list_buckets(&call))),
            CreateBucket => Box::pin(audit.of_bucket(buckets::create_bucket(&mut call, body))),
            DeleteBucket => Box::pin(audit.of_bucket(buckets::delete_bucket(&call))),
            HeadBucket => Box::pin(buckets::head_bucket(&call)),
            GetSetting(ref setting) => Box::pin(call.answer.build(|| settings::get(&call, *setting))),
            PutSetting(setting) => Box::pin(audit.of_bucket(settings::put(&mut call, body, setting))),
            DeleteSetting(setting) => Box::pin(audit.of_bucket(settings::delete(&call, setting))),
            ListenBucketNotification => Box::pin(notifications::listen(&call, self.stop.clone(), url_end)),
            GetObjectAcl => Box::pin(public::get_object_acl(&call)),
            PutObjectAcl => Box::pin(public::put_object_acl(&mut call, body)),
            GetObjectTagging => Box::pin(tags::get_object_tagging(&call)),
            PutObjectTagging => Box::pin(tags::put_object_tagging(&mut call, body)),
            DeleteObjectTagging => Box::pin(tags::delete_object_tagging(&call)),
            PostObject => Box::pin(form::post_object(&call, form, body)),
            CreateMultipartUpload => Box::pin(multipart::create_multipart_upload(&call)),
            UploadPart => Box::pin(multipart::upload_part(&mut call, body)),
            UploadPartCopy => Box::pin(copy::upload_part_copy(call, timer, audit.clone())),
            CompleteMultipartUpload => Box::pin(multipart::complete_multipart_upload(&mut call, body)),
            AbortMultipartUpload => Box::pin(multipart::abort_multipart_upload(&call)),
            ListParts => Box::pin(call.answer.build(|| multipart::list_parts(&call))),
            ListMultipartUploads => Box::pin(call.answer.build(|| lists::list_multipart_uploads(&call))),
        };
        handler.await
    }
}
