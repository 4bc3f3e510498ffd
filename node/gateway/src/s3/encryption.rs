//! Headers and settings for encryption. kvnode encrypts nothing, so it confirms them only if the operator says that the disks do.

use axum::http::HeaderName;
use axum::response::Response;

use super::call::S3Call;
use super::error::{S3Code, S3Error};
use super::xml_reader::{malformed, read_records};
use super::xml_writer::XmlWriter;
use crate::reply::set;

pub(super) const ENCRYPTION: &str = "x-amz-server-side-encryption";
const ALGORITHM: &str = "AES256";

/// Refuses a request for an encryption that the node does not have. Returns true if the answer confirms one.
pub(super) fn check(call: &S3Call) -> Result<bool, S3Error> {
    for asked in call.request.headers.get_all(const { HeaderName::from_static(ENCRYPTION) }) {
        check_algorithm(call, asked.to_str().unwrap_or_default())?;
    }
    Ok(call.api.options.disks_are_encrypted && !call.request.object.is_empty())
}

pub(super) fn set_header(response: &mut Response) {
    set(response, HeaderName::from_static(ENCRYPTION), ALGORITHM);
}

fn check_algorithm(call: &S3Call, asked: &str) -> Result<(), S3Error> {
    if asked != ALGORITHM {
        return Err(S3Error::unsupported(format!("another {ENCRYPTION} than {ALGORITHM}"), "it has no KMS"));
    }
    if !call.api.options.disks_are_encrypted {
        let advice = "encrypt the disks, for example with dm-crypt, and then set s3.disks_are_encrypted";
        return Err(S3Error::unsupported(format!("{ENCRYPTION} on this node"), advice));
    }
    Ok(())
}

/// Returns the setting of each bucket.
pub(super) fn document(call: &S3Call) -> Result<XmlWriter, S3Error> {
    if !call.api.options.disks_are_encrypted {
        let why = "the bucket is not encrypted: see the setting s3.disks_are_encrypted";
        return Err(S3Code::ServerSideEncryptionConfigurationNotFoundError.because(why));
    }
    let mut xml = XmlWriter::new("ServerSideEncryptionConfiguration");
    xml.element("Rule", |xml| {
        xml.element("ApplyServerSideEncryptionByDefault", |xml| _ = xml.field("SSEAlgorithm", ALGORITHM));
        xml.field("BucketKeyEnabled", false);
    });
    Ok(xml)
}

/// Accepts a document that asks for this setting.
pub(super) fn check_document(call: &S3Call, document: &[u8]) -> Result<(), S3Error> {
    check_algorithm(call, ALGORITHM)?;
    read_records(document, "ServerSideEncryptionConfiguration", |record| {
        let mut rule = record.into_group("Rule")?;
        // It only saves calls of KMS.
        rule.take("BucketKeyEnabled");
        if let Some(mut default) = rule.take_group("ApplyServerSideEncryptionByDefault")? {
            check_algorithm(
                call,
                &default.take("SSEAlgorithm").ok_or_else(|| malformed("it needs an SSEAlgorithm"))?,
            )?;
            default.check_is_used()?;
        }
        rule.check_is_used()
    })
}
