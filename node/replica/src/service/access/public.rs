//! Everyone, as a user. Gateways read for the public with a token of its own, which policies and ACLs limit.

use std::sync::{Arc, LazyLock};

use kv_api::KvError;
use kv_api::kv::GetRequest;
use kv_api::users::{Principal, TokenHash};
use kv_lsm::ScanItem;

use super::rights::Method;
use crate::service::call::ClientCall;
use crate::service::reading::find_soon;
use crate::service::shared::Shared;

/// No user can have this name. It has no grant, in case that it ever meets the check of users.
static PUBLIC: LazyLock<Arc<Principal>> = LazyLock::new(|| Arc::new(Principal::new("the public")));

pub(in crate::service) fn is_public(user: &Arc<Principal>) -> bool {
    Arc::ptr_eq(user, &PUBLIC)
}

/// Returns the public, if this is its token.
pub(super) async fn with_token(
    shared: &Arc<Shared>,
    token: &TokenHash,
) -> Result<Option<Arc<Principal>>, KvError> {
    Ok(shared.buckets.current(shared).await?.is_public_token(token).then(|| PUBLIC.clone()))
}

/// Checks that a policy allows the request, or that an ACL may.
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

/// Returns the version for a read of the public that has passed [`check`] and the barrier.
///
/// Without a policy, only the current version counts, and only with its mark. A missing key gets the same refusal as a private one,
/// unless a list would show that it is missing.
pub(in crate::service) async fn find_for_public(
    call: &ClientCall,
    get: &GetRequest,
) -> Result<Option<ScanItem>, KvError> {
    let table = call.buckets.current(call).await?;
    if table.is_readable(&get.key) {
        return find_soon(call, get).await;
    }
    let is_published = |item: &ScanItem| {
        get.at_revision.is_none_or(|revision| revision == item.client_revision())
            && table.of_key(&get.key).is_some_and(|(_, settings)| settings.has_public_acl(&item.attributes()))
    };
    match find_soon(call, &GetRequest { at_revision: None, ..get.clone() }).await? {
        Some(item) if is_published(&item) => Ok(Some(item)),
        None if table.is_listable(&get.key) => Ok(None),
        _ => Err(KvError::denied("no policy and no ACL lets everyone read this object")),
    }
}
