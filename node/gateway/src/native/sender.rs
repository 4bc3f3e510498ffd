//! The sender of a native request, and the limits of a signature.
//!
//! A secret key may be a password, which is no token. So a signed request gets only what S3 gives the same key, whatever the
//! role of its user is. The service then checks role and prefixes, as for each call.

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use futures::TryStreamExt as _;
use kv_api::audit::Auditor;
use kv_api::buckets::{BUCKET_NAME_RULE, check_name, is_bucket_name, prefix_of, split_key};
use kv_api::host::{GatewayHost, S3User};
use kv_api::users::Token;
use kv_client::{Browse, Client, Error, Expect};

use crate::reply::HttpError;
use crate::request::{Action, Question, Resource, condition};
use crate::s3::{OBJECT_BYTES_MAX, names_moment};

/// Credential of a native request.
#[derive(Clone, Copy)]
pub(crate) enum Sender<'a> {
    /// A token, if there is one. The service checks it.
    Token(Option<&'a str>),
    /// The verified signature of this user.
    Signed(&'a S3User),
}

impl<'a> Sender<'a> {
    pub(super) fn is_signed(self) -> bool {
        matches!(self, Self::Signed(_))
    }

    /// Returns the token for the calls. That of a signed request must never reach its sender.
    pub(super) fn token(self) -> Option<&'a str> {
        match self {
            Self::Token(token) => token,
            Self::Signed(signer) => Some(&signer.token),
        }
    }

    /// Returns the auditor of a sender at this address. It names no user for a wrong token.
    pub(crate) async fn auditor(self, host: &dyn GatewayHost, address: &Arc<str>) -> Auditor {
        let user = match self {
            Self::Signed(signer) => Some(signer.user.clone()),
            Self::Token(token) => match token.and_then(|text| text.parse::<Token>().ok()) {
                Some(token) => host.user_of(&token).await,
                None => None,
            },
        };
        Auditor::new(host.audit_log(), address.clone(), user)
    }

    /// Returns true if a list may have this key or folder.
    pub(super) fn sees(self, name: &[u8], is_folder: bool) -> bool {
        !self.is_signed() || s3_name(name).is_some_and(|(_, object)| is_folder || !object.is_empty())
    }

    /// Refuses a signed request for which S3 has no equivalent. `body_bytes`: length of its body, if it is known.
    pub(super) async fn admit(
        self,
        client: &Client,
        Resource { key, action }: &Resource,
        headers: &HeaderMap,
        body_bytes: Option<u64>,
    ) -> Result<(), HttpError> {
        let name = s3_name(key);
        let object_bytes = name.map_or(0, |(_, object)| object.len());
        let is_object = object_bytes > 0;
        let is_writable = (1..=OBJECT_BYTES_MAX).contains(&object_bytes);
        let is_allowed = match action {
            Action::Ask(Question::User | Question::Buckets | Question::Sizes) => true,
            Action::Get | Action::GetVersion(_) | Action::Delete | Action::Ask(Question::Stat) => is_object,
            Action::Ask(Question::Usage) => name.is_some(),
            Action::ListVersions(query) => is_object || name.is_some() && !query.is_of_key,
            // Outside of a bucket, only the folders are shown: they are the buckets.
            Action::List(page) => {
                page.delimiter.as_ref().is_some_and(|delimiter| name.is_some() || delimiter == "/")
            }
            // Their handler refuses quotas and users.
            Action::Manage(_) => true,
            Action::RestoreVersion(_) => is_writable,
            Action::Put { ttl: None, attributes } => {
                // `CreateBucket` writes this marker.
                let is_marker =
                    name.is_some() && !is_object && body_bytes == Some(0) && attributes.is_empty();
                is_writable || is_marker && condition(headers)? == Some(Expect::Absent)
            }
            _ => false,
        };
        if !is_allowed {
            return Err(HttpError::new(
                StatusCode::FORBIDDEN,
                format!(
                    "an access key allows only what S3 offers, for keys of the form BUCKET/NAME, in UTF-8, whose NAME has up \
                     to {OBJECT_BYTES_MAX} bytes: use a token for this request"
                ),
            ));
        }
        match (action, name) {
            (Action::Put { .. } | Action::RestoreVersion(_) | Action::Delete, Some((bucket, _))) => {
                self.check_bucket(client, bucket).await
            }
            _ => Ok(()),
        }
    }

    /// Refuses a signed write to a bucket that S3 could neither find nor create.
    pub(super) async fn check_bucket(self, client: &Client, bucket: &str) -> Result<(), HttpError> {
        let refusal = |why: &str| Err(HttpError::new(StatusCode::FORBIDDEN, why));
        if !self.is_signed() {
            return Ok(());
        }
        // A bucket with this name would hide the past moment of another one.
        if names_moment(bucket) {
            return refusal(
                "for S3, this name is a bucket at a past moment, which cannot be changed: choose another",
            );
        }
        if is_bucket_name(bucket) {
            return Ok(());
        }
        match client.browse_stored(Browse::prefix(prefix_of(bucket)).limit(1)).try_next().await {
            // For a user whose prefix is within a bucket, it always exists. The service refuses the write of any other.
            Ok(Some(_)) | Err(Error::Denied(_)) => Ok(()),
            Ok(None) => refusal(BUCKET_NAME_RULE),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the bucket of a key or prefix, and the rest; `None` if S3 cannot name it.
fn s3_name(key: &[u8]) -> Option<(&str, &str)> {
    let (bucket, object) = split_key(key).filter(|(bucket, _)| check_name(bucket).is_ok())?;
    Some((bucket, str::from_utf8(object).ok()?))
}
