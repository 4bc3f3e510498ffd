//! `PostObject`: a browser sends a file with a form that a user has signed.

use std::collections::BTreeMap;

use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_api::buckets::OBJECT_TAGS_MAX;
use kv_client::ContentHeader;
use quick_xml::escape::escape;
use ring::hmac;

use super::api::{S3Api, S3Identity, secret_key_of};
use super::audit::S3Audit;
use super::call::{S3Call, empty_response};
use super::error::{S3Code, S3Error};
use super::form_data::{FIELDS_BYTES_MAX, FormFields};
use super::form_policy::FormPolicy;
use super::locks::lock_in;
use super::public::ACL;
use super::request::{OBJECT_BYTES_MAX, S3Operation, S3Request, url_encoded};
use super::signature::{ALGORITHM, SignatureError, day_key};
use super::tags::{TAGGING, parse_tagging, tags_as_query};
use super::write::store_request;
use super::xml_writer::XmlWriter;
use crate::body::RequestBody;
use crate::body::checksum::from_hex;
use crate::body::coding::CONTENT_MD5;
use crate::reply::{set, shortened};
use crate::request::header;

type Fields = BTreeMap<String, String>;

/// The answer for which a form asks.
pub(super) struct ReceivedForm {
    /// URL of the object.
    location: String,
    redirect: Option<String>,
    status: StatusCode,
}

/// Signature of the field `policy`.
enum FormSignature<'a> {
    Two { tag: &'a str },
    Four { scope: &'a str, tag: &'a str },
}

/// Reads and verifies the fields. Returns their signer, and the put for which they stand. The file is then the content of `body`.
pub(super) async fn receive(
    api: &S3Api,
    head: &Parts,
    mut request: S3Request,
    body: &mut RequestBody,
    audit: &mut S3Audit,
) -> Result<(S3Identity, S3Request, ReceivedForm), S3Error> {
    if request.operation != S3Operation::PostObject || head.headers.contains_key(CONTENT_ENCODING) {
        return Err(S3Error::not_implemented("a form with this parameter, or with a Content-Encoding"));
    }
    // They would become headers of the put, but the policy checks only fields.
    if request.has_header_parameters() {
        return Err(S3Code::AccessDenied.because(
            "the URL of a form cannot have x-amz-* parameters: send them as fields that its policy allows",
        ));
    }
    // These headers are not signed, and become nothing. But none may promise something.
    request = request.with_headers(head.headers.clone())?;
    if lock_in(&request)?.is_some() {
        return Err(S3Error::unsupported("a lock in the headers of a form", "send it in fields"));
    }
    let content_type = header(&head.headers, CONTENT_TYPE).unwrap_or_default();
    let (FormFields { values: mut fields, file_name }, file) = body.read_fields(content_type).await?;
    insert_file_name(&mut fields, &file_name)?;
    request.object = required(&fields, "key")?.into();
    if request.object.is_empty() {
        return Err(S3Code::InvalidArgument.because("the key of the form is empty"));
    }
    audit.set_key(request.key());
    if *fields.entry("bucket".into()).or_insert_with(|| request.bucket.clone()) != request.bucket {
        return Err(S3Code::AccessDenied.because("the form is for another bucket than its URL"));
    }
    let (access_key, signature) = FormSignature::parse(&fields)?;
    let policy = required(&fields, "policy")?;
    let user = api.find_user(access_key).await?;
    audit.claim(user.as_ref());
    signature.verify(policy, secret_key_of(user.as_deref()))?;
    audit.verify();
    // A browser sends a form to another site without asking, so it needs no CORS rule.
    let is_invited = true;
    let identity = api.identity(head, user.as_deref(), is_invited)?;
    super::refusals::check_fields(&fields)?;
    let lengths = FormPolicy::parse(policy)?.check(&fields, api.now())?;
    let request = request.with_headers(headers_of(&fields)?)?;
    body.decode_as_file(&request.headers, file, lengths)?;
    let is_url = |url: &&String| url.starts_with("https://") || url.starts_with("http://");
    let redirect = fields.get("success_action_redirect").or(fields.get("redirect")).filter(is_url).cloned();
    let status = match fields.get("success_action_status").map(String::as_str) {
        Some("200") => StatusCode::OK,
        Some("201") => StatusCode::CREATED,
        _ => StatusCode::NO_CONTENT,
    };
    let location = api.url_of(&head.headers, &request);
    Ok((identity, request, ReceivedForm { location, redirect, status }))
}

/// Replaces `${filename}` in all fields. As with AWS, the policy then checks the results.
fn insert_file_name(fields: &mut Fields, file_name: &str) -> Result<(), S3Error> {
    const VARIABLE: &str = "${filename}";
    let mut added_bytes = 0;
    for (field, value) in fields.iter_mut().filter(|(_, value)| value.contains(VARIABLE)) {
        let name = match &**field {
            "success_action_redirect" | "redirect" => url_encoded(file_name),
            "tagging" => escape(file_name),
            _ => file_name.into(),
        };
        // Before the replacement: many variables and a long name could take a GiB.
        let bytes = value.matches(VARIABLE).count() * name.len();
        if field == "key" && bytes > OBJECT_BYTES_MAX {
            return Err(S3Code::KeyTooLongError.because("with the name of the file, the key is too long"));
        }
        added_bytes += bytes;
        if added_bytes > FIELDS_BYTES_MAX {
            return Err(S3Code::InvalidArgument.because("with the name of the file, the fields are too long"));
        }
        *value = value.replace(VARIABLE, &name);
    }
    Ok(())
}

fn missing(name: &str) -> S3Error {
    S3Code::InvalidArgument.because(format!("the form needs the field {name} before its file"))
}

fn required<'a>(fields: &'a Fields, name: &str) -> Result<&'a str, S3Error> {
    fields.get(name).map(String::as_str).ok_or_else(|| missing(name))
}

impl<'a> FormSignature<'a> {
    /// Also returns the access key.
    fn parse(fields: &'a Fields) -> Result<(&'a str, Self), S3Error> {
        if let Some(access_key) = fields.get("awsaccesskeyid") {
            return Ok((access_key, Self::Two { tag: required(fields, "signature")? }));
        }
        let unsigned =
            || S3Code::AccessDenied.because("the form has no signature, and nobody can write without one");
        let credential = fields.get("x-amz-credential").ok_or_else(unsigned)?;
        if required(fields, "x-amz-algorithm")? != ALGORITHM {
            return Err(SignatureError::Algorithm.into());
        }
        let parts = credential
            .split_once('/')
            .filter(|(_, scope)| scope.ends_with("/s3/aws4_request") && scope.split('/').count() == 4);
        let why = "x-amz-credential must be ACCESS_KEY/DATE/REGION/s3/aws4_request";
        let (access_key, scope) = parts.ok_or_else(|| S3Code::InvalidArgument.because(why))?;
        Ok((access_key, Self::Four { scope, tag: required(fields, "x-amz-signature")? }))
    }

    fn verify(&self, policy: &str, secret: &str) -> Result<(), SignatureError> {
        let (key, tag) = match self {
            Self::Two { tag } => {
                let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
                (key, BASE64_STANDARD.decode(tag.trim()).ok())
            }
            Self::Four { scope, tag } => (day_key(secret, scope), from_hex::<32>(tag).map(Vec::from)),
        };
        hmac::verify(&key, policy.as_bytes(), &tag.unwrap_or_default()).map_err(|_| SignatureError::Mismatch)
    }
}

/// Returns the headers of the put for which these fields stand.
fn headers_of(fields: &Fields) -> Result<HeaderMap, S3Error> {
    let mut headers = HeaderMap::new();
    for (field, value) in fields {
        let is_content_header = ContentHeader::ALL.iter().any(|header| header.name() == field);
        let (name, text) = match &**field {
            "acl" => (ACL, value.clone()),
            "tagging" if !value.is_empty() => {
                let tags = parse_tagging(value.as_bytes(), OBJECT_TAGS_MAX)?;
                (TAGGING, tags_as_query(&tags).unwrap_or_default())
            }
            name if is_content_header
                || name == CONTENT_MD5
                || name.starts_with("x-amz-")
                || name.starts_with("if-") =>
            {
                (name, value.clone())
            }
            _ => continue,
        };
        let invalid =
            || S3Code::InvalidArgument.because(format!("the field {} is no valid header", shortened(field)));
        let name = HeaderName::try_from(name).map_err(|_| invalid())?;
        headers
            .try_append(name, HeaderValue::from_bytes(text.as_bytes()).map_err(|_| invalid())?)
            .map_err(|_| invalid())?;
    }
    Ok(headers)
}

/// `form` is `None` if the request has a signature of its own.
pub(super) async fn post_object(
    call: &S3Call,
    form: Option<Box<ReceivedForm>>,
    body: &mut RequestBody,
) -> Result<Response, S3Error> {
    let ReceivedForm { mut location, redirect, status } =
        *form.ok_or_else(|| S3Error::not_implemented("this operation"))?;
    let (stored, etag) = store_request(call, body, Some(kv_api::watch::PutOrigin::Form)).await?;
    let S3Request { bucket, object, .. } = &call.request;
    let etag = format!("\"{etag}\"");
    let mut response = empty_response(status);
    if let Some(url) = redirect {
        let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
        let separator = if url.contains('?') { '&' } else { '?' };
        let [bucket, key, etag] = [bucket, object, &etag].map(|text| url_encoded(text));
        location = format!("{url}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}");
        response = empty_response(StatusCode::SEE_OTHER);
    } else if status == StatusCode::CREATED {
        let mut xml = XmlWriter::without_namespace("PostResponse");
        xml.field("Location", &location).field("Bucket", bucket).field("Key", object).field("ETag", &etag);
        response = xml.into_response();
        *response.status_mut() = status;
    }
    response.headers_mut().extend(stored.into_parts().0.headers);
    set(&mut response, LOCATION, location);
    Ok(response)
}
