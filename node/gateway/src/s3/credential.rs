//! Decides whether a request belongs to the S3 API, and by what right.

use std::sync::Arc;

use axum::http::Method;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::request::Parts;
use kv_api::buckets::BucketSettings;
use kv_api::host::BucketLookup;

use super::api::S3Api;
use super::error::S3Error;
use super::form_data::is_form;
use super::request::ObjectPath;
use super::signature::Signature;
use crate::request::header;

/// Header that the SDKs of AWS send with each request, also without a signature.
const SDK_HEADER: &str = "amz-sdk-invocation-id";

/// The credential of a request, before it is verified.
pub(crate) enum Credential {
    Signature(Result<Signature, S3Error>),
    /// The signature is among the fields in the body.
    Form,
    /// The request has none, and the node needs none.
    Anonymous,
    /// The request has none. These settings decide whether everyone may send it.
    Public(Arc<dyn BucketLookup>),
}

impl Credential {
    /// Returns `None` for a request without a signature.
    pub(crate) fn of(api: &S3Api, head: &Parts) -> Option<Self> {
        // A browser asks with the presigned URL of its next request.
        if head.method == Method::OPTIONS {
            return None;
        }
        if let Some(signature) = Signature::parse(head).transpose() {
            return Some(Self::Signature(signature.map_err(S3Error::from)));
        }
        let has_form =
            head.method == Method::POST && header(&head.headers, CONTENT_TYPE).is_some_and(is_form);
        (has_form && unsigned_path(api, head)?.object.is_empty()).then_some(Self::Form)
    }

    /// Returns `None` unless an SDK of S3 has sent the request to an open node. The native API would give it another meaning.
    pub(crate) async fn of_sdk(api: &S3Api, head: &Parts) -> Option<Self> {
        // A page of another site gets only what is public.
        (is_unsigned_of_sdk(head)
            && api.host().anonymous_role().await.is_some()
            && api.identity(head, None, false).is_ok())
        .then_some(Self::Anonymous)
    }

    /// Returns `None` unless the request reads a bucket that has a policy or ACLs, even if a block suspends them. Or an
    /// SDK of S3 has sent it to a closed node: it could not read the refusal of the native API.
    pub(crate) async fn of_public(api: &S3Api, head: &Parts) -> Option<Self> {
        if is_unsigned_of_sdk(head) && api.host().anonymous_role().await.is_none() {
            return api.host().current_buckets().await.ok().map(Self::Public);
        }
        let bucket = unsigned_path(api, head)?.bucket;
        if !is_read(head) || !api.options.allows_public_buckets {
            return None;
        }
        let may_open = |settings: &BucketSettings| {
            settings.policy.is_some() || settings.extras.allows_acls() || settings.extras.is_listable
        };
        api.find_setting(|buckets| {
            buckets.get(&bucket).is_some_and(may_open).then(|| Self::Public(buckets.clone()))
        })
        .await
    }

    /// Returns true for a request without a signature that a policy or a CORS rule could allow.
    pub(crate) fn may_be_open(api: &S3Api, head: &Parts) -> bool {
        let may_be_public = is_read(head) && api.options.allows_public_buckets;
        (may_be_public || head.method == Method::OPTIONS) && unsigned_path(api, head).is_some()
    }

    /// Returns true for a read that any web site may link or embed. Any page can sign as `anonymous`.
    pub(super) fn may_be_embedded(&self, head: &Parts) -> bool {
        let is_of_user = self.access_key() != Some(kv_api::users::SecretKey::ANONYMOUS);
        matches!(self, Self::Public(_)) || self.is_presigned() && is_of_user && is_read(head)
    }

    pub(super) fn is_presigned(&self) -> bool {
        self.url_end().is_some()
    }

    /// See [`Signature::url_end`].
    pub(super) fn url_end(&self) -> Option<u64> {
        if let Self::Signature(Ok(signature)) = self { signature.url_end() } else { None }
    }

    pub(super) fn access_key(&self) -> Option<&str> {
        if let Self::Signature(Ok(signature)) = self { Some(signature.access_key()) } else { None }
    }
}

fn is_unsigned_of_sdk(head: &Parts) -> bool {
    head.headers.contains_key(SDK_HEADER) && !head.headers.contains_key(AUTHORIZATION)
}

fn is_read(head: &Parts) -> bool {
    matches!(head.method, Method::GET | Method::HEAD)
}

/// Returns the bucket and the object of a request that has nothing of the native API.
fn unsigned_path(api: &S3Api, head: &Parts) -> Option<ObjectPath> {
    // A link may have the same names with another meaning, such as `/shop/a?key=1` or `?list=favourites`.
    let is_native = |parameter: &str| match parameter.split_once('=').unwrap_or((parameter, "")) {
        ("key" | "batch", _) => head.uri.path() == "/",
        ("list" | "watch", value) => matches!(value, "" | "true" | "1"),
        _ => false,
    };
    if head.headers.contains_key(AUTHORIZATION)
        || head.uri.query().unwrap_or_default().split('&').any(is_native)
    {
        return None;
    }
    api.path_of(head)
}
