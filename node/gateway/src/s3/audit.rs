//! Lines of one S3 request in the audit log.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use kv_api::audit::{AuditTopic, Auditor};
use kv_api::host::S3User;
use kv_api::versions::VersionEdit;
use kv_client::{Revision, VersionCalls};

use super::call::S3Call;
use super::error::S3Error;
use super::request::S3Request;
use crate::reply::shortened;

#[derive(Clone)]
pub(super) struct S3Audit {
    auditor: Auditor,
    operation: &'static str,
    /// Key of the object, or the marker of the bucket.
    key: Option<Bytes>,
}

impl S3Audit {
    /// `request`: `None` if it is malformed.
    pub(super) fn new(auditor: Auditor, operation: &'static str, request: Option<&S3Request>) -> Self {
        let key = request.filter(|request| !request.bucket.is_empty()).map(S3Request::key);
        Self { auditor, operation, key }
    }

    /// Names the object of a form, which is not in its URL.
    pub(super) fn set_key(&mut self, key: Bytes) {
        self.key = Some(key);
    }

    /// Names the user of an access key. An unknown access key is never logged: it may be a secret key in the wrong place.
    pub(super) fn claim(&mut self, signer: Option<&Arc<S3User>>) {
        self.auditor.claim(signer.map(|signer| signer.user.clone()));
    }

    /// Notes that the signature is verified.
    pub(super) fn verify(&mut self) {
        self.auditor.verify();
    }

    /// Logs the error of the request if it is a refusal.
    pub(super) fn note(&self, error: &S3Error) {
        self.note_for(self.key.as_deref(), error);
    }

    /// [`S3Audit::note`] for one of several keys.
    pub(super) fn note_for(&self, key: Option<&[u8]>, error: &S3Error) {
        if error.status() == StatusCode::FORBIDDEN {
            self.auditor.refusal(&format!("S3.{}", self.operation), key, error);
        }
    }

    /// Runs and logs a request that creates, changes or deletes a bucket.
    pub(super) async fn of_bucket(
        &self,
        handler: impl Future<Output = Result<Response, S3Error>>,
    ) -> Result<Response, S3Error> {
        let key = String::from_utf8_lossy(self.key.as_deref().unwrap_or_default());
        let request = format!("S3.{} {:?}", self.operation, shortened(key.trim_end_matches('/')));
        let line = self.auditor.begin(AuditTopic::Bucket, &request);
        let answer = handler.await;
        line.end_with(answer.as_ref().err());
        answer
    }

    /// Removes a version or changes its lock, and logs that.
    pub(super) async fn edit(
        &self,
        call: &S3Call,
        key: Bytes,
        id: u64,
        edit: VersionEdit,
    ) -> Result<Revision, S3Error> {
        let line = self.auditor.begin_edit(&key, id, &edit);
        let edited = VersionCalls::new(&call.client).edit(key, id, edit).await;
        match (line, &edited) {
            (Some(line), Err(error)) if !error.may_have_happened() => line.cancel(),
            (Some(line), _) => line.end_with(edited.as_ref().err()),
            (None, _) => {}
        }
        Ok(edited?)
    }
}
