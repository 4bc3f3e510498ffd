//! Context of one S3 request.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use kv_client::{Client, Principal, UserRole};

use super::api::S3Api;
use super::error::{S3Code, S3Error};
use super::request::S3Request;
use super::signature::ChunkSigner;
use super::xml_reader::malformed;
use crate::body::RequestBody;
use crate::body::coding::BodyRole;
use crate::connection::answer_memory::AnswerMemory;

/// Maximum length of an XML body.
const DOCUMENT_BYTES_MAX: u32 = 8 << 20;

/// One request whose signature is verified. Each handler is a function that gets it.
pub(super) struct S3Call {
    pub api: Arc<S3Api>,
    pub client: Client,
    /// `None`: the access key is `anonymous`.
    pub user: Option<Arc<Principal>>,
    pub request: S3Request,
    /// Verifies the chunks of the body.
    pub signer: Option<ChunkSigner>,
    pub answer: AnswerMemory,
    pub id: String,
}

impl S3Call {
    /// Returns true if the user has this role for all keys with this prefix. The service checks each call again.
    pub(super) fn may(&self, role: UserRole, prefix: &[u8]) -> bool {
        self.user.as_ref().is_none_or(|user| user.may(role, prefix))
    }

    /// Refuses a write before its body takes memory.
    pub(super) fn check_may_write(&self, key: &[u8]) -> Result<(), S3Error> {
        match &self.user {
            Some(user) if !self.may(UserRole::Write, key) => Err(S3Code::AccessDenied.because(format!(
                "user {} may not write the key {}: an administrator sees its grants with `kvadmin user list`",
                user.name,
                String::from_utf8_lossy(key)
            ))),
            _ => Ok(()),
        }
    }

    pub(super) fn prepare_body(&mut self, body: &mut RequestBody, role: BodyRole) -> Result<(), S3Error> {
        Ok(body.decode_as_s3(&self.request.headers, self.signer.take(), role)?)
    }

    /// Returns a whole XML body. Only a user who may write anything gets the memory.
    pub(super) async fn read_document(
        &mut self,
        body: &mut RequestBody,
        role: BodyRole,
    ) -> Result<Bytes, S3Error> {
        if self.user.as_ref().is_some_and(|user| !user.has_role(UserRole::Write)) {
            self.check_may_write(&self.request.key())?;
        }
        self.prepare_body(body, role)?;
        let too_long = || malformed(format!("it may have at most {DOCUMENT_BYTES_MAX} bytes"));
        if body.length.is_some_and(|bytes| bytes > DOCUMENT_BYTES_MAX.into()) {
            return Err(too_long());
        }
        Some(body.read(DOCUMENT_BYTES_MAX + 1).await?)
            .filter(|all| all.len() <= DOCUMENT_BYTES_MAX as usize)
            .ok_or_else(too_long)
    }
}

pub(super) fn empty_response(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
