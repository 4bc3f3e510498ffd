//! ACLs as XML. There are two: the owner alone, and the owner with `READ` for everyone.

use axum::http::HeaderValue;

use super::error::{S3Code, S3Error};
use super::public::{ACL, PUBLIC_READ};
use super::request::S3Request;
use super::xml_reader::{XmlRecord, malformed, read_records};
use super::xml_writer::{OWNER, XmlWriter};

/// Header with the grantees of `READ`.
pub(super) const GRANT_READ: &str = "x-amz-grant-read";
const ROOT: &str = "AccessControlPolicy";
const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const INSTANCE: &str = r#"xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance""#;

pub(super) fn write(is_public: bool) -> XmlWriter {
    let mut xml = XmlWriter::new(ROOT);
    xml.owner("Owner").element("AccessControlList", |xml| {
        if is_public {
            let everyone = |xml: &mut XmlWriter| _ = xml.field("URI", EVERYONE);
            let grantee = format!(r#"Grantee {INSTANCE} xsi:type="Group""#);
            xml.element("Grant", |xml| _ = xml.element(&grantee, everyone).field("Permission", "READ"));
        }
        let grantee = format!(r#"Grantee {INSTANCE} xsi:type="CanonicalUser""#);
        xml.element("Grant", |xml| _ = xml.owner(&grantee).field("Permission", "FULL_CONTROL"));
    });
    xml
}

/// Gives a request the canned ACL that means the same as its document, if it has one.
pub(super) fn adopt(request: &mut S3Request, document: &[u8]) -> Result<(), S3Error> {
    if document.is_empty() {
        return Ok(());
    }
    // A link may have a signed header, but never a signed body.
    if request.headers.contains_key(ACL) {
        return Err(S3Code::InvalidRequest.because("send the ACL in a header or in the body, not in both"));
    }
    let canned = if is_public(document)? { PUBLIC_READ } else { "private" };
    request.headers.insert(ACL, HeaderValue::from_static(canned));
    Ok(())
}

/// Returns true if this value of [`GRANT_READ`] means the ACL `public-read`.
pub(super) fn names_everyone(grantees: &HeaderValue) -> bool {
    let uri = grantees.to_str().ok().and_then(|text| text.strip_prefix("uri="));
    uri.is_some_and(|uri| uri.trim_matches('"') == EVERYONE)
}

fn is_public(document: &[u8]) -> Result<bool, S3Error> {
    let mut grants = Vec::new();
    read_records(document, ROOT, |mut record| {
        if record.name == "Owner" {
            return if record.take("ID").is_none_or(|id| id == OWNER) { Ok(()) } else { Err(other_grants()) };
        }
        let mut list = record.into_group("AccessControlList")?;
        while let Some(grant) = list.take_group("Grant")? {
            grants.push(is_for_everyone(grant)?);
        }
        list.check_is_used()
    })?;
    // An empty list would take the rights of the owner.
    grants.into_iter().max().ok_or_else(other_grants)
}

/// Returns false for the grant of the owner, and refuses all others.
fn is_for_everyone(mut grant: XmlRecord) -> Result<bool, S3Error> {
    let mut grantee = grant.take_group("Grantee")?.ok_or_else(|| malformed("a Grant needs a Grantee"))?;
    let permission = grant.take("Permission");
    let uri = grantee.take("URI");
    let id = grantee.take("ID");
    grantee.take("DisplayName");
    grantee.check_is_used().and(grant.check_is_used())?;
    match (uri.as_deref(), id.as_deref(), permission.as_deref()) {
        (Some(EVERYONE), None, Some("READ")) => Ok(true),
        (None, Some(OWNER), Some("FULL_CONTROL")) => Ok(false),
        _ => Err(other_grants()),
    }
}

fn other_grants() -> S3Error {
    let advice = "an ACL has FULL_CONTROL for the owner kvnode, and may have READ for AllUsers; `kvadmin user add` gives \
                  rights to users";
    S3Error::unsupported("an ACL with these grants", advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a tool that cannot put back the ACL that it has read; a grant that is taken for a wider or a narrower one.
    #[test]
    fn only_our_own_documents_are_read() {
        let read = |text: &str| is_public(text.as_bytes()).map_err(|error| error.code());
        assert_eq!(read(&write(false).finish()), Ok(false));
        let public = write(true).finish();
        assert_eq!(read(&public), Ok(true));
        for (text, other) in [
            ("AllUsers", "AuthenticatedUsers"),
            (">READ<", ">WRITE<"),
            ("FULL_CONTROL", "READ"),
            ("<ID>kvnode", "<ID>ann"),
        ] {
            assert_eq!(read(&public.replace(text, other)), Err("NotImplemented"), "{other}");
        }
        assert_eq!(read(&format!("<{ROOT}><AccessControlList/></{ROOT}>")), Err("NotImplemented"));
    }
}
