//! Reads of everyone, and the canned ACLs that stand for them. The service checks each of these reads again.

use axum::response::Response;
use kv_api::buckets::{BucketChange, NamePattern, PublicGrant, PublicPolicy};
use kv_api::host::BucketLookup;
use kv_client::{Client, UserRole};

use super::api::{S3Api, S3Identity};
use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::refusals::PRIVATE_ACLS;
use super::request::{BucketView, ListForm, S3Operation, S3Request};
use super::settings::{self, BucketSetting};
use super::versions::describe_object;
use super::xml_writer::XmlWriter;
use crate::body::RequestBody;
use crate::body::coding::BodyRole;

/// Header with a canned ACL.
pub(super) const ACL: &str = "x-amz-acl";
const PUBLIC_READ: &str = "public-read";
const INSTANCE: &str = r#"xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance""#;

/// Returns a client of the public, if a policy allows the request.
fn client_for(api: &S3Api, buckets: &dyn BucketLookup, request: &S3Request) -> Option<Client> {
    let policy = buckets.policy(&request.bucket)?;
    let is_allowed = match request.operation {
        // Ids can be guessed, and an old version may be one that was withdrawn.
        S3Operation::GetObject => request.version.is_none() && policy.allows_read(request.object.as_bytes()),
        S3Operation::ListObjects(ListForm::V1 | ListForm::V2) | S3Operation::HeadBucket => {
            policy.allows_list(request.parameter("prefix").unwrap_or_default().as_bytes())
        }
        S3Operation::GetSetting(BucketSetting::Location) => policy.grants().contains(&PublicGrant::Locate),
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
    let why = "the request has no signature, and the policy of the bucket does not allow it to everyone";
    Ok(S3Identity {
        user: None,
        client: client.ok_or_else(|| S3Code::AccessDenied.because(why))?,
        signer: None,
    })
}

/// Lets a user read what everyone may, also outside of its prefixes.
pub(super) async fn widen(call: &mut S3Call) -> Result<(), S3Error> {
    let request = &call.request;
    let is_limited = call.user.as_ref().is_some_and(|user| !user.prefixes.is_empty());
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

/// Refuses a write with the ACL `public-read`, unless the policy makes its object public anyway.
pub(super) async fn check_object_acl(call: &S3Call) -> Result<(), S3Error> {
    let S3Request { bucket, object, .. } = &call.request;
    if !asks_for_public(&call.request)? {
        return Ok(());
    }
    let is_public = |buckets: &_| is_readable(buckets, &call.request).then_some(());
    Box::pin(call.api.find_setting(|buckets| is_public(&**buckets))).await.ok_or_else(|| {
        let folder = object.split_at(object.rfind('/').map_or(0, |slash| slash + 1)).0;
        let advice =
            format!("make its prefix public first, with `kvadmin bucket set {bucket} --public '{folder}'`");
        S3Error::unsupported("an ACL for one object", &advice)
    })
}

fn is_readable(buckets: &dyn BucketLookup, request: &S3Request) -> bool {
    request.version.is_none_or(|id| id == kv_api::versions::NULL_ID)
        && request.view.time().is_none()
        && buckets.policy(&request.bucket).is_some_and(|policy| policy.allows_read(request.object.as_bytes()))
}

pub(super) async fn get_object_acl(call: &S3Call) -> Result<Response, S3Error> {
    describe_object(call).await?;
    Ok(acl_document(is_readable(&*call.api.newest_settings().await?, &call.request)).into_response())
}

/// Succeeds if the ACL says what holds anyway.
pub(super) async fn put_object_acl(call: &mut S3Call, body: &mut RequestBody) -> Result<Response, S3Error> {
    call.check_may_write(&call.request.key())?;
    check_is_canned(&call.read_document(body, BodyRole::Document).await?)?;
    describe_object(call).await?;
    check_object_acl(call).await?;
    if !asks_for_public(&call.request)? && is_readable(&*call.api.newest_settings().await?, &call.request) {
        let advice =
            "the policy of the bucket makes it public: move it, or see `kvadmin bucket set --private`";
        return Err(S3Error::unsupported("an ACL for one object", advice));
    }
    Ok(Response::default())
}

pub(super) fn check_is_canned(document: &[u8]) -> Result<(), S3Error> {
    let advice = "send the header x-amz-acl with private or public-read, or a bucket policy";
    if document.is_empty() { Ok(()) } else { Err(S3Error::unsupported("an ACL with grants", advice)) }
}

/// Returns the policy for which the ACL `public-read` of a bucket stands.
fn policy_of_acl(bucket: &str) -> Option<String> {
    let all = || NamePattern::starting_with("");
    PublicPolicy::text_of(bucket, &[PublicGrant::Read(all()), PublicGrant::List(all()), PublicGrant::Locate])
}

/// Sets the policy for the ACL `public-read`. A private ACL removes a policy with the same grants, in any spelling. It leaves a
/// policy that the ACL does not show, because tools set both one after the other.
pub(super) async fn set_bucket_acl(call: &S3Call) -> Result<(), S3Error> {
    let bucket = &call.request.bucket;
    if asks_for_public(&call.request)? {
        return settings::change(call, BucketChange::Policy(policy_of_acl(bucket))).await;
    }
    let buckets = call.api.newest_settings().await?;
    let stored = buckets.get(bucket).and_then(|settings| settings.policy.as_ref());
    let all = || NamePattern::starting_with("");
    let has_grant = |grant| stored.is_some_and(|policy| policy.grants().contains(&grant));
    if has_grant(PublicGrant::Read(all())) && has_grant(PublicGrant::List(all())) {
        return settings::change(call, BucketChange::Policy(None)).await;
    }
    if shows_everyone(&*buckets, bucket) {
        let advice = "the policy of the bucket lets everyone list it: change or delete that policy";
        return Err(S3Error::unsupported("a private ACL beside this policy", advice));
    }
    Ok(())
}

/// Returns true if the ACL of a bucket has a grant for everyone. For a bucket, `READ` means its list.
pub(super) fn shows_everyone(buckets: &dyn BucketLookup, bucket: &str) -> bool {
    buckets.policy(bucket).is_some_and(|policy| policy.allows_list(b""))
}

pub(super) fn acl_document(is_public: bool) -> XmlWriter {
    let mut xml = XmlWriter::new("AccessControlPolicy");
    xml.owner("Owner").element("AccessControlList", |xml| {
        if is_public {
            let everyone =
                |xml: &mut XmlWriter| _ = xml.field("URI", "http://acs.amazonaws.com/groups/global/AllUsers");
            let grantee = format!(r#"Grantee {INSTANCE} xsi:type="Group""#);
            xml.element("Grant", |xml| _ = xml.element(&grantee, everyone).field("Permission", "READ"));
        }
        let grantee = format!(r#"Grantee {INSTANCE} xsi:type="CanonicalUser""#);
        xml.element("Grant", |xml| _ = xml.owner(&grantee).field("Permission", "FULL_CONTROL"));
    });
    xml
}
