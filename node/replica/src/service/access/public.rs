//! Everyone, as a user. Gateways read for the public with a token of its own, which bucket policies limit.

use std::sync::{Arc, LazyLock};

use kv_api::KvError;
use kv_api::users::{TokenHash, User, UserRole};
use kv_vlog::BUCKET_PREFIX;

use super::rights::Method;
use crate::service::shared::Shared;

/// No user can have this name. Its prefix gives no key, in case that it ever meets the check of users.
static PUBLIC: LazyLock<Arc<User>> = LazyLock::new(|| {
    Arc::new(User { name: "the public".into(), role: UserRole::Read, prefixes: vec![BUCKET_PREFIX.into()] })
});

pub(in crate::service) fn is_public(user: &Arc<User>) -> bool {
    Arc::ptr_eq(user, &PUBLIC)
}

/// Returns the public, if this is its token.
pub(super) async fn with_token(
    shared: &Arc<Shared>,
    token: &TokenHash,
) -> Result<Option<Arc<User>>, KvError> {
    Ok(shared.buckets.current(shared).await?.is_public_token(token).then(|| PUBLIC.clone()))
}

/// Checks that a policy allows the request.
pub(super) async fn check(shared: &Arc<Shared>, request: &impl Method) -> Result<(), KvError> {
    if request.is_public(&*shared.buckets.current(shared).await?) {
        return Ok(());
    }
    // The policy may be so new that this node does not know it yet.
    Box::pin(shared.raft.read_barrier()).await?;
    if request.is_public(&*shared.buckets.current(shared).await?) {
        return Ok(());
    }
    Err(KvError::denied("no policy allows everyone this request: `kvadmin bucket list` shows what is public"))
}
