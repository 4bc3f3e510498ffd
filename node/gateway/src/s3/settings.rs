//! Gets, puts and deletes the settings of a bucket. A setting that kvnode lacks is absent, as on a new bucket of AWS.

use axum::http::StatusCode;
use axum::response::Response;
use kv_api::buckets::{BUCKET_TAGS_MAX, BucketChange, BucketEdit, BucketSettings, PolicyError, PublicPolicy};
use kv_client::{BucketCalls, UserRole};

use super::buckets::{require_bucket, require_bucket_now};
use super::call::{S3Call, empty_response};
use super::error::{S3Code, S3Error};
use super::notifications::rules;
use super::xml_writer::XmlWriter;
use super::{access_controls, acl_document, cors, encryption, lifecycle, public, tags, versioning};
use crate::body::RequestBody;
use crate::body::coding::BodyRole;
use crate::reply::json_body;

/// Maximum length of the document of a setting. It is longer than the stored form, and takes more memory when it is parsed.
const DOCUMENT_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BucketSetting {
    Accelerate,
    Acl,
    Cors,
    Encryption,
    Lifecycle,
    Location,
    Logging,
    Notification,
    ObjectLock,
    Ownership,
    Policy,
    PolicyStatus,
    PublicAccessBlock,
    Replication,
    RequestPayment,
    Tagging,
    Versioning,
    Website,
}

pub(super) async fn get(call: &S3Call, setting: BucketSetting) -> Result<Response, S3Error> {
    use BucketSetting::*;
    require_bucket(call, &call.request.bucket).await?;
    let absent = |code: S3Code| {
        code.because("the bucket does not have this setting").with_field("BucketName", &call.request.bucket)
    };
    let xml = match setting {
        Location => XmlWriter::new("LocationConstraint"),
        // A past moment has one version of each object.
        Versioning if call.request.view.time().is_some() => versioning::document(None),
        Versioning => versioning::document(versioning::newest(call, &call.request.bucket).await?),
        Notification => rules::document(&rules::stored(call).await?),
        Logging => XmlWriter::new("BucketLoggingStatus"),
        Accelerate => XmlWriter::new("AccelerateConfiguration"),
        RequestPayment => with_field("RequestPaymentConfiguration", "Payer", "BucketOwner"),
        Encryption => encryption::document(call)?,
        ObjectLock => {
            let xml =
                versioning::newest(call, &call.request.bucket).await?.and_then(versioning::lock_document);
            xml.ok_or_else(|| absent(S3Code::ObjectLockConfigurationNotFoundError))?
        }
        Ownership => {
            let ownership = stored(call, |it| it.extras.ownership).await?;
            access_controls::ownership_document(
                ownership.ok_or_else(|| absent(S3Code::OwnershipControlsNotFoundError))?,
            )
        }
        PublicAccessBlock => {
            let block = stored(call, |it| it.extras.block).await?;
            access_controls::block_document(
                block.ok_or_else(|| absent(S3Code::NoSuchPublicAccessBlockConfiguration))?,
            )
        }
        Replication => return Err(absent(S3Code::ReplicationConfigurationNotFoundError)),
        Website => return Err(absent(S3Code::NoSuchWebsiteConfiguration)),
        Acl | PolicyStatus => {
            let buckets = call.api.newest_settings().await?;
            if setting == Acl {
                acl_document::write(public::shows_everyone(&*buckets, &call.request.bucket))
            } else {
                let bucket = &call.request.bucket;
                with_field(
                    "PolicyStatus",
                    "IsPublic",
                    buckets.policy(bucket).is_some() || buckets.is_listable_by_acl(bucket),
                )
            }
        }
        Policy => {
            let policy = stored(call, |it| it.policy.clone())
                .await?
                .ok_or_else(|| absent(S3Code::NoSuchBucketPolicy))?;
            return Ok(json_body(call.answer.finish(policy.text().to_owned())?.into()));
        }
        Cors => {
            let xml = stored(call, |it| (!it.cors.is_empty()).then(|| cors::document(&it.cors))).await?;
            xml.ok_or_else(|| absent(S3Code::NoSuchCORSConfiguration))?
        }
        Lifecycle => {
            let answer = stored(call, |it| lifecycle::get(call, it)).await?;
            return answer.ok_or_else(|| absent(S3Code::NoSuchLifecycleConfiguration))?;
        }
        Tagging => {
            let xml =
                stored(call, |it| (!it.tags.is_empty()).then(|| tags::tagging_document(&it.tags))).await?;
            xml.ok_or_else(|| absent(S3Code::NoSuchTagSet))?
        }
    };
    xml.into_long_response(&call.answer)
}

fn with_field(root: &'static str, name: &str, text: impl std::fmt::Display) -> XmlWriter {
    let mut xml = XmlWriter::new(root);
    xml.field(name, text);
    xml
}

/// Returns one of the stored settings. Only a user who may read the whole bucket sees them.
async fn stored<T>(
    call: &S3Call,
    part: impl FnOnce(&BucketSettings) -> Option<T>,
) -> Result<Option<T>, S3Error> {
    let found = call.api.newest_settings().await?.get(&call.request.bucket).and_then(part);
    if found.is_some() && !call.may(UserRole::Read, &call.request.key()) {
        return Err(
            S3Code::AccessDenied.because("only a user who may read the whole bucket can see its settings")
        );
    }
    Ok(found)
}

pub(super) async fn put(
    call: &mut S3Call,
    body: &mut RequestBody,
    setting: BucketSetting,
) -> Result<Response, S3Error> {
    call.check_may_write(&call.request.key())?;
    let document = call.read_document(body, BodyRole::Document).await?;
    if document.len() > DOCUMENT_BYTES_MAX {
        return Err(S3Code::InvalidArgument.because(format!("a setting may have {DOCUMENT_BYTES_MAX} bytes")));
    }
    require_bucket_now(call).await?;
    match setting {
        BucketSetting::Policy => {
            let text = parse_policy(&call.request.bucket, &document)?;
            access_controls::admit_policy(call).await?;
            change(call, BucketChange::Policy(Some(text))).await?;
            return Ok(empty_response(StatusCode::NO_CONTENT));
        }
        BucketSetting::Tagging => {
            change(call, BucketChange::Tags(tags::parse_tagging(&document, BUCKET_TAGS_MAX)?)).await?;
            return Ok(empty_response(StatusCode::NO_CONTENT));
        }
        BucketSetting::Cors => change(call, BucketChange::Cors(cors::parse(&document)?)).await?,
        BucketSetting::Lifecycle => return lifecycle::put(call, &document).await,
        BucketSetting::Notification => {
            let known: Vec<_> = call.api.options.webhooks.iter().map(|webhook| &*webhook.name).collect();
            rules::store(call, rules::parse(&document, &known)?).await?;
        }
        BucketSetting::Acl => {
            acl_document::adopt(&mut call.request, &document)?;
            public::set_bucket_acl(call).await?;
        }
        BucketSetting::Encryption => encryption::check_document(call, &document)?,
        BucketSetting::Versioning => {
            let is_set = versioning::is_set(call, &call.request.key()).await?;
            if let Some(switch) = versioning::parse(&document, is_set)? {
                change(call, switch).await.map_err(versioning::of_switch)?;
            }
        }
        BucketSetting::ObjectLock => change(call, versioning::parse_lock(&document)?).await?,
        BucketSetting::Ownership => access_controls::put_ownership(call, &document).await?,
        BucketSetting::PublicAccessBlock => access_controls::put_block(call, &document).await?,
        _ => return Err(S3Error::not_implemented("this operation")),
    }
    Ok(Response::default())
}

fn parse_policy(bucket: &str, document: &[u8]) -> Result<String, S3Error> {
    let text =
        str::from_utf8(document).map_err(|_| S3Code::MalformedPolicy.because("the policy must be UTF-8"))?;
    match PublicPolicy::parse(bucket, text.into()) {
        Ok(_) => Ok(text.into()),
        Err(error @ PolicyError::Malformed(_)) => Err(S3Code::MalformedPolicy.because(error)),
        Err(error @ PolicyError::Unsupported(_)) => Err(S3Code::NotImplemented.because(error)),
    }
}

pub(super) async fn delete(call: &S3Call, setting: BucketSetting) -> Result<Response, S3Error> {
    call.check_may_write(&call.request.key())?;
    require_bucket_now(call).await?;
    let removal = match setting {
        BucketSetting::Policy => Some(BucketChange::Policy(None)),
        BucketSetting::Cors => Some(BucketChange::Cors(Vec::new())),
        BucketSetting::Lifecycle => Some(BucketChange::Lifecycle(Vec::new())),
        BucketSetting::Tagging => Some(BucketChange::Tags(Default::default())),
        // Only if there is one, because a change needs more rights.
        BucketSetting::Ownership => {
            access_controls::newest(call).await?.ownership.map(|_| BucketChange::Ownership(None))
        }
        BucketSetting::PublicAccessBlock => {
            access_controls::newest(call).await?.block.map(|_| BucketChange::PublicBlock(None))
        }
        // No bucket can have the others.
        _ => None,
    };
    if let Some(removal) = removal {
        change(call, removal).await?;
    }
    Ok(empty_response(StatusCode::NO_CONTENT))
}

/// Changes a setting of the request's bucket.
pub(super) async fn change(call: &S3Call, change: impl Into<BucketEdit>) -> Result<(), S3Error> {
    Ok(try_change(call, change).await?)
}

/// [`change`] for a caller that needs the cause of a failure.
pub(super) async fn try_change(call: &S3Call, change: impl Into<BucketEdit>) -> Result<(), kv_client::Error> {
    BucketCalls::new(&call.client).change(&call.request.bucket, &change.into()).await?;
    // So that the next answer of this node follows it. Otherwise a job reads the settings within a second.
    _ = call.api.newest_settings().await;
    Ok(())
}
