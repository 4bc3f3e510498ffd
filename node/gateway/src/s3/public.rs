//! Reads of everyone, and the canned ACLs that allow them. The service checks each of these reads again.
//!
//! The ACL `public-read` of an object is a [mark](AclMark) of its version. That of a bucket allows only lists.

use axum::response::Response;
use kv_api::buckets::{
    AclMark, BucketChange, BucketExtras, LabelEdit, ObjectLabels, ObjectOwnership, PublicAccessBlock,
    PublicGrant, PublicPolicy,
};
use kv_api::host::BucketLookup;
use kv_api::names::shell_word;
use kv_client::{Attributes, Client, UserRole};

use super::acl_document;
use super::api::{S3Api, S3Identity};
use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::metadata::check_attributes;
use super::refusals::PRIVATE_ACLS;
use super::request::{BucketView, ListForm, S3Operation, S3Request};
use super::settings::{self, BucketSetting};
use super::tags::relabel;
use super::versions::{describe_object, with_id};
use crate::body::RequestBody;
use crate::body::coding::BodyRole;

/// Header with a canned ACL.
pub(super) const ACL: &str = "x-amz-acl";
pub(super) const PUBLIC_READ: &str = "public-read";
/// Canned ACLs that a block of public access refuses.
const PUBLIC_ACLS: [&str; 3] = [PUBLIC_READ, "public-read-write", "authenticated-read"];
/// Maximum number of current versions that one request makes private.
const UNMARK_ATTEMPTS_MAX: u32 = 8;

/// Returns a client of the public, if a policy allows the request, or the ACL of its object may.
fn client_for(api: &S3Api, buckets: &dyn BucketLookup, request: &S3Request) -> Option<Client> {
    let policy = buckets.policy(&request.bucket);
    let is_allowed = match request.operation {
        // Ids can be guessed, and an old version may be one that was withdrawn.
        S3Operation::GetObject => {
            request.version.is_none()
                && (is_readable(buckets, request) || buckets.honours_acls(&request.bucket))
        }
        S3Operation::ListObjects(ListForm::V1 | ListForm::V2) | S3Operation::HeadBucket => {
            let prefix = request.parameter("prefix").unwrap_or_default();
            buckets.is_listable_by_acl(&request.bucket)
                || policy.is_some_and(|it| it.allows_list(prefix.as_bytes()))
        }
        S3Operation::GetSetting(BucketSetting::Location) => {
            policy.is_some_and(|it| it.grants().contains(&PublicGrant::Locate))
        }
        _ => false,
    };
    let token = buckets.public_token().filter(|_| is_allowed)?;
    api.resources.clients.with_token(Some(&token.reveal())).ok()
}

/// Admits a request without a signature.
pub(super) async fn admit(
    api: &S3Api,
    buckets: &dyn BucketLookup,
    request: &S3Request,
) -> Result<S3Identity, S3Error> {
    // Otherwise a link could turn any public file into a page, or into a download with another name.
    if request.parameters_after("response-").next().is_some() {
        return Err(S3Code::InvalidRequest.because("response-* needs a signature: use a presigned URL"));
    }
    let client = match client_for(api, buckets, request) {
        Some(client) => Some(client),
        None => api.find_setting(|buckets| client_for(api, &**buckets, request)).await,
    };
    let why = "the request has no signature, and the settings of the bucket do not allow it to everyone";
    Ok(S3Identity {
        user: None,
        client: client.ok_or_else(|| S3Code::AccessDenied.because(why))?,
        signer: None,
    })
}

/// Lets a user read what everyone may, also outside of its prefixes.
pub(super) async fn widen(call: &mut S3Call) -> Result<(), S3Error> {
    let request = &call.request;
    let is_limited = call.user.as_ref().is_some_and(|user| !user.covers(b""));
    if !is_limited
        || call.may(UserRole::Read, &request.key_of(request.parameter("prefix").unwrap_or(&request.object)))
    {
        return Ok(());
    }
    // Some requests need no right for the whole bucket, so they must not wait for a read barrier here.
    let buckets = call.api.host().current_buckets().await.ok();
    if let Some(client) = buckets.and_then(|buckets| client_for(&call.api, &*buckets, request)) {
        call.client = client;
        call.user = None;
        call.request.view = BucketView::Public;
    }
    Ok(())
}

/// Returns true if the request has the ACL `public-read`, and false for one that gives no right. Refuses all others.
pub(super) fn asks_for_public(request: &S3Request) -> Result<bool, S3Error> {
    let mut is_public = false;
    for acl in request.headers.get_all(ACL).iter().map(|acl| acl.to_str().unwrap_or("?")) {
        is_public |= acl == PUBLIC_READ;
        if acl != PUBLIC_READ && !PRIVATE_ACLS.iter().any(|private| private.eq_ignore_ascii_case(acl)) {
            let advice = "use private or public-read; `kvadmin user add` gives rights to users";
            return Err(S3Error::unsupported(format!("the header {ACL} with this value"), advice));
        }
    }
    Ok(is_public)
}

/// [`asks_for_public`] that also refuses what the block of public access forbids.
pub(super) fn admit_acl(buckets: &dyn BucketLookup, request: &S3Request) -> Result<bool, S3Error> {
    let is_blocked = extras_of(buckets, &request.bucket).is_some_and(|it| it.blocked().block_public_acls);
    if is_blocked
        && request.headers.get_all(ACL).iter().any(|acl| PUBLIC_ACLS.iter().any(|public| acl == public))
    {
        return Err(S3Code::AccessDenied.because(PublicAccessBlock::refusal(&request.bucket, "a public ACL")));
    }
    asks_for_public(request)
}

fn extras_of<'a>(buckets: &'a dyn BucketLookup, bucket: &str) -> Option<&'a BucketExtras> {
    buckets.get(bucket).map(|settings| &settings.extras)
}

/// Returns the seal for the mark of the request's object. `None`: it asks for no mark, or its bucket allows no ACLs, and the policy
/// makes it public anyway.
fn asked_seal(call: &S3Call, buckets: &dyn BucketLookup) -> Result<Option<u64>, S3Error> {
    if !admit_acl(buckets, &call.request)? {
        return Ok(None);
    }
    match buckets.seal_for_new_acl(&call.request.bucket) {
        Ok(seal) => Ok(Some(seal)),
        Err(_) if is_readable(buckets, &call.request) => Ok(None),
        Err(why) if call.api.options.allows_public_buckets => {
            Err(S3Code::AccessControlListNotSupported.because(why))
        }
        Err(why) => Err(S3Code::AccessDenied.because(why)),
    }
}

/// Returns the attributes for a write, with the mark for which its ACL asks.
pub(super) async fn with_acl(call: &S3Call, attributes: Attributes) -> Result<Attributes, S3Error> {
    // So most writes need no settings.
    if asks_for_public(&call.request) == Ok(false) {
        return Ok(attributes);
    }
    let buckets = Box::pin(call.api.newest_settings()).await?;
    let Some(seal) = asked_seal(call, &*buckets)? else { return Ok(attributes) };
    let marked = ObjectLabels { acl: Some(AclMark::Asked(seal)), ..ObjectLabels::of(&attributes) }
        .store_in(attributes);
    check_attributes(&marked).map(|()| marked)
}

/// Returns true if the policy lets everyone read the request's version.
fn is_readable(buckets: &dyn BucketLookup, request: &S3Request) -> bool {
    request.version.is_none_or(|id| id == kv_api::versions::NULL_ID)
        && request.view.time().is_none()
        && buckets.policy(&request.bucket).is_some_and(|policy| policy.allows_read(request.object.as_bytes()))
}

/// Returns true if the ACL of an object shows the policy: its bucket allows no ACLs, or the policy stands for the bucket's ACL.
/// Otherwise both are independent, as with AWS.
fn is_public_without_mark(buckets: &dyn BucketLookup, request: &S3Request) -> bool {
    is_readable(buckets, request)
        && (!extras_of(buckets, &request.bucket).is_some_and(BucketExtras::allows_acls)
            || buckets.policy(&request.bucket).is_some_and(PublicPolicy::is_acl))
}

pub(super) async fn get_object_acl(call: &S3Call) -> Result<Response, S3Error> {
    let request = &call.request;
    let found = describe_object(call).await?;
    let buckets = call.api.newest_settings().await?;
    let attributes = &found.download.stored_info().attributes;
    let has_mark = request.view.time().is_none()
        && buckets.honours_acls(&request.bucket)
        && buckets.get(&request.bucket).is_some_and(|settings| settings.has_public_acl(attributes));
    Ok(acl_document::write(has_mark || is_public_without_mark(&*buckets, request)).into_response())
}

pub(super) async fn put_object_acl(call: &mut S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
    call.check_may_write(&call.request.key())?;
    let document = call.read_document(body, BodyRole::Document).await?;
    acl_document::adopt(&mut call.request, &document)?;
    describe_object(call).await?;
    let buckets = call.api.newest_settings().await?;
    let seal = asked_seal(call, &*buckets).map_err(|error| {
        // s3cmd gives each copy the ACL of its source, which may only show a policy. It goes on only after this code.
        if error.is(S3Code::AccessControlListNotSupported) && !document.is_empty() {
            S3Error::unsupported(
                "a public ACL in this bucket",
                "see `kvadmin bucket set BUCKET --allow-acls`",
            )
        } else {
            error
        }
    })?;
    if seal.is_some() {
        return Ok(with_id(Response::default(), relabel(call, &LabelEdit::PublicRead).await?));
    }
    if asks_for_public(&call.request)? {
        return Ok(Response::default());
    }
    if is_public_without_mark(&*buckets, &call.request) {
        let advice =
            "the policy of the bucket makes it public: move it, or see `kvadmin bucket set --private`";
        return Err(S3Error::unsupported("a private ACL for this object", advice));
    }
    // Also while ACLs are off, so that the object stays private when they return.
    let may_have_mark = extras_of(&*buckets, &call.request.bucket).is_some_and(|it| it.seal.is_some());
    let id = if may_have_mark { remove_mark(call).await? } else { None };
    Ok(with_id(Response::default(), id))
}

/// Makes the request's object private, and returns the id of its version.
async fn remove_mark(call: &S3Call) -> Result<Option<String>, S3Error> {
    for _ in 0..UNMARK_ATTEMPTS_MAX {
        let id = relabel(call, &LabelEdit::Private).await?;
        if id.is_none() || call.request.version.is_some() {
            return Ok(id);
        }
        // A touch may have copied the version, with its mark, just before the edit.
        match describe_object(call).await {
            Ok(current) if AclMark::of(&current.download.stored_info().attributes).is_some() => {}
            Err(error) if !error.is(S3Code::NoSuchKey) => return Err(error),
            _ => return Ok(id),
        }
    }
    Err(S3Code::SlowDown.because("other clients keep writing public versions of the object: try again"))
}

/// Sets the ACL of a bucket. That is independent of its policy, as with AWS, unless the policy stands for an ACL.
pub(super) async fn set_bucket_acl(call: &S3Call) -> Result<(), S3Error> {
    let bucket = &call.request.bucket;
    let buckets = call.api.newest_settings().await?;
    if admit_acl(&*buckets, &call.request)? {
        if extras_of(&*buckets, bucket).and_then(|it| it.ownership)
            == Some(ObjectOwnership::BucketOwnerEnforced)
        {
            return Err(S3Code::AccessControlListNotSupported.because(format!(
                "the bucket has the ownership BucketOwnerEnforced: use a policy, or `kvadmin bucket set {word} --public PREFIX`", word = shell_word(bucket))));
        }
        return settings::change(call, BucketChange::PublicAcl(true)).await;
    }
    let Some(stored) = buckets.get(bucket) else { return Ok(()) };
    let changes = [
        stored.extras.is_listable.then_some(BucketChange::PublicAcl(false)),
        stored.policy.as_ref().filter(|policy| policy.is_acl()).map(|_| BucketChange::Policy(None)),
    ];
    let changes = Vec::from_iter(changes.into_iter().flatten());
    // Only if there is one, because a change needs more rights.
    if changes.is_empty() { Ok(()) } else { settings::change(call, changes).await }
}

/// Returns true if the ACL of a bucket has a grant for everyone. For a bucket, `READ` means its list.
pub(super) fn shows_everyone(buckets: &dyn BucketLookup, bucket: &str) -> bool {
    buckets.is_listable_by_acl(bucket) || buckets.policy(bucket).is_some_and(PublicPolicy::is_acl)
}
