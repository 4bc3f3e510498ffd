//! Verifies the signature of a request to the native API. Keys, clock and web rules are those of S3.
//!
//! The scope of such a signature names the service `kvnode`, so no signature serves both APIs.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::request::Parts;
use kv_api::audit::Auditor;
use kv_api::host::S3User;
use kv_api::users::SecretKey;

use super::S3Connection;
use super::error::S3Error;
use super::signature::Signature;
use crate::reply::HttpError;
use crate::resources::GatewayResources;

impl S3Connection {
    /// Returns the user who has signed a native request, and names it to the auditor.
    pub(crate) async fn native_signer(
        &self,
        head: &Parts,
        signature: &Signature,
        auditor: &mut Auditor,
    ) -> Result<Arc<S3User>, HttpError> {
        let api = &self.api;
        api.check_head(head).map_err(native_error)?;
        if api.host_bucket(head).is_some() {
            return Err(HttpError::invalid("the native API takes no bucket in the name of the host"));
        }
        api.check_caught_up().await.map_err(native_error)?;
        let user = api.find_user(signature.access_key()).await.map_err(native_error)?.ok_or_else(|| {
            let why = format!("the access key {} is only for S3: send no signature", SecretKey::ANONYMOUS);
            HttpError::new(StatusCode::UNAUTHORIZED, why)
        })?;
        auditor.claim(Some(user.user.clone()));
        let verified = signature.verify(head, &user.secret_key, api.now(), None, &self.last_key);
        verified.map_err(|error| native_error(error.into()))?;
        let GatewayResources { rules, clients, .. } = &*api.resources;
        rules.check(&head.headers, true, || clients.member_addresses())?;
        auditor.verify();
        Ok(user)
    }

    /// Fails unless the user still has its secret key and its rights: see [`S3Api::confirm`](super::S3Api::confirm).
    pub(crate) async fn confirm_native(&self, signer: &S3User) -> Result<(), HttpError> {
        self.api.confirm(signer).await.map_err(native_error)
    }
}

/// S3 has 403 for a wrong credential, and the native API 401.
fn native_error(error: S3Error) -> HttpError {
    let status =
        if error.status() == StatusCode::FORBIDDEN { StatusCode::UNAUTHORIZED } else { error.status() };
    HttpError::new(status, error.message())
}
