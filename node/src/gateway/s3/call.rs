//! Context of one S3 request.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use kv_client::{Client, User, UserRole};

use super::api::S3Api;
use super::error::{S3Code, S3Error};
use super::request::S3Request;
use crate::gateway::answer_memory::AnswerMemory;
use crate::gateway::signature::ChunkSigner;

/// One request whose signature is verified. Each handler module adds its operations.
pub(super) struct S3Call {
    pub api: Arc<S3Api>,
    pub client: Client,
    /// `None`: the access key is `anonymous`.
    pub user: Option<Arc<User>>,
    pub request: S3Request,
    /// Verifies the chunks of the body.
    pub signer: Option<ChunkSigner>,
    pub answer: AnswerMemory,
    pub id: String,
}

impl S3Call {
    /// Returns true if the user has this role for all keys with this prefix. The service checks each call again.
    pub(super) fn may(&self, role: UserRole, prefix: &[u8]) -> bool {
        self.user.as_ref().is_none_or(|user| {
            user.role >= role
                && (user.prefixes.is_empty() || user.prefixes.iter().any(|own| prefix.starts_with(own)))
        })
    }

    /// Refuses a write before its body takes memory.
    pub(super) fn check_may_write(&self, key: &[u8]) -> Result<(), S3Error> {
        match &self.user {
            Some(user) if !self.may(UserRole::Write, key) => Err(S3Code::AccessDenied.because(format!(
                "user {} may not write the key {}: `kvadmin user list` shows its role and prefixes",
                user.name,
                String::from_utf8_lossy(key)
            ))),
            _ => Ok(()),
        }
    }
}

pub(super) fn empty_response(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
