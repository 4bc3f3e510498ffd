//! The ownership controls of a bucket, and its block of public access.

use kv_api::buckets::{
    BucketChange, BucketExtras, BucketSettings, ObjectOwnership, PublicAccessBlock, PublicPolicy,
};
use kv_api::names::shell_word;
use kv_client::{BucketCalls, Error};

use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::request::S3Request;
use super::settings;
use super::xml_reader::{malformed, read_records, unknown_element};
use super::xml_writer::XmlWriter;

/// Header of `CreateBucket`.
pub(super) const OWNERSHIP: &str = "x-amz-object-ownership";
const OWNERSHIP_ROOT: &str = "OwnershipControls";
const OWNERSHIP_RULE: &str =
    "the ownership must be BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter";
const BLOCK_ROOT: &str = "PublicAccessBlockConfiguration";

/// Returns the newest further settings of the request's bucket.
pub(super) async fn newest(call: &S3Call) -> Result<BucketExtras, S3Error> {
    let buckets = call.api.newest_settings().await?;
    Ok(buckets.get(&call.request.bucket).map(|settings| settings.extras.clone()).unwrap_or_default())
}

pub(super) fn ownership_document(ownership: ObjectOwnership) -> XmlWriter {
    let mut xml = XmlWriter::new(OWNERSHIP_ROOT);
    xml.element("Rule", |xml| _ = xml.field("ObjectOwnership", ownership.name()));
    xml
}

pub(super) fn block_document(mut block: PublicAccessBlock) -> XmlWriter {
    let mut xml = XmlWriter::new(BLOCK_ROOT);
    for (name, is_set) in block.flags() {
        xml.field(name, is_set);
    }
    xml
}

pub(super) async fn put_ownership(call: &S3Call, document: &[u8]) -> Result<(), S3Error> {
    let mut rules = Vec::new();
    read_records(document, OWNERSHIP_ROOT, |record| {
        let mut rule = record.into_group("Rule")?;
        let ownership = rule.take("ObjectOwnership").and_then(|name| ObjectOwnership::parse(name.trim()));
        rules.push(ownership.ok_or_else(|| malformed(OWNERSHIP_RULE))?);
        rule.check_is_used()
    })?;
    let [ownership] = rules[..] else { return Err(malformed("it needs exactly one Rule")) };
    let buckets = call.api.newest_settings().await?;
    let has_public_acl =
        |it: &BucketSettings| it.extras.is_listable || it.policy.as_ref().is_some_and(PublicPolicy::is_acl);
    check_bucket_acl(ownership, buckets.get(&call.request.bucket).is_some_and(has_public_acl))?;
    settings::change(call, BucketChange::Ownership(Some(ownership))).await
}

fn check_bucket_acl(ownership: ObjectOwnership, is_public: bool) -> Result<(), S3Error> {
    if is_public && !ownership.allows_acls() {
        return Err(S3Code::InvalidBucketAclWithObjectOwnership.because(
            "a bucket with BucketOwnerEnforced cannot have the ACL public-read: give it the ACL private",
        ));
    }
    Ok(())
}

/// Returns the ownership in a `CreateBucket`. `is_public`: it has the ACL `public-read`.
pub(super) fn asked_ownership(
    request: &S3Request,
    is_public: bool,
) -> Result<Option<ObjectOwnership>, S3Error> {
    let Some(header) = request.headers.get(OWNERSHIP) else { return Ok(None) };
    let ownership = header.to_str().ok().and_then(ObjectOwnership::parse);
    let ownership = ownership.ok_or_else(|| S3Code::InvalidArgument.because(OWNERSHIP_RULE))?;
    check_bucket_acl(ownership, is_public).map(|()| Some(ownership))
}

/// Fails unless an existing bucket has an ownership with this effect. Tools create a bucket to make sure of it, which must not
/// open it.
pub(super) async fn require_ownership(call: &S3Call, ownership: ObjectOwnership) -> Result<(), S3Error> {
    if newest(call).await?.allows_acls() == ownership.allows_acls() {
        return Ok(());
    }
    Err(S3Code::BucketAlreadyExists.because(format!(
        "the bucket exists, and keeps its ownership controls: see `kvadmin bucket set {} --allow-acls` and --no-acls",
        shell_word(&call.request.bucket)
    )))
}

pub(super) async fn put_block(call: &S3Call, document: &[u8]) -> Result<(), S3Error> {
    let mut block = PublicAccessBlock::default();
    let mut open_flags = block.flags().map(|(name, flag)| (name, Some(flag)));
    read_records(document, BLOCK_ROOT, |record| {
        let found = open_flags.iter_mut().find(|(name, _)| *name == record.name);
        let (name, flag) = found.ok_or_else(|| unknown_element(&record.name))?;
        let is_set = record.text.trim().to_ascii_lowercase().parse().ok();
        let (flag, is_set) = flag
            .take()
            .zip(is_set)
            .ok_or_else(|| malformed(format!("{name} may occur once, as true or false")))?;
        *flag = is_set;
        record.check_is_used()
    })?;
    let change = BucketChange::PublicBlock(Some(block));
    if block == PublicAccessBlock::default() && newest(call).await?.block.is_none() {
        return spell_out_default(call, change).await;
    }
    settings::change(call, change).await
}

/// Stores a setting that has the same effect as none, so that tools can read it back. What it asks for holds anyway, so it is
/// no error if the user may not store it, or if the limits of settings refuse it.
pub(super) async fn spell_out_default(call: &S3Call, change: BucketChange) -> Result<(), S3Error> {
    match BucketCalls::new(&call.client).change(&call.request.bucket, &change.into()).await {
        Ok(()) | Err(Error::Denied(_) | Error::Invalid(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Refuses each new policy under `BlockPublicPolicy`. The service refuses only one that opens more.
pub(super) async fn admit_policy(call: &S3Call) -> Result<(), S3Error> {
    if newest(call).await?.blocked().block_public_policy {
        return Err(
            S3Code::AccessDenied.because(PublicAccessBlock::refusal(&call.request.bucket, "a public policy"))
        );
    }
    Ok(())
}
