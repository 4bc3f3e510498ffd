//! CORS rules of buckets: their XML, and the headers by which browsers learn of them.

use axum::http::header::{self, ORIGIN};
use axum::http::request::Parts;
use axum::response::Response;
use kv_api::buckets::CorsRule;

use super::api::S3Api;
use super::error::{S3Code, S3Error};
use super::signature::Signature;
use super::xml_reader::{malformed, read_setting};
use super::xml_writer::XmlWriter;
use crate::reply::{set, shortened};
use crate::request::header;

/// Permission of a rule for one request.
pub(super) struct CorsGrant {
    /// `None` if the rule allows all origins.
    origin: Option<String>,
    methods: String,
    exposed_headers: String,
    max_age_seconds: Option<u32>,
}

impl CorsGrant {
    pub(super) async fn of_request(api: &S3Api, head: &Parts) -> Option<Self> {
        Self::find(api, head, head.method.as_str(), &[]).await
    }

    async fn find(api: &S3Api, head: &Parts, method: &str, headers: &[&str]) -> Option<Self> {
        let origin = header(&head.headers, ORIGIN)?;
        let bucket = api.path_of(head)?.bucket;
        let of_rule = |rule: &CorsRule| Self {
            origin: rule.origins.iter().all(|allowed| allowed != "*").then(|| origin.to_owned()),
            methods: rule.methods.join(", "),
            exposed_headers: rule.exposed_headers.join(", "),
            max_age_seconds: rule.max_age_seconds,
        };
        let allows = |rule: &&CorsRule| rule.allows(origin, method, headers);
        api.find_setting(|buckets| buckets.get(&bucket)?.cors.iter().find(allows).map(of_rule)).await
    }

    pub(super) fn set_headers(&self, response: &mut Response) {
        set(response, header::ACCESS_CONTROL_ALLOW_ORIGIN, self.origin.as_deref().unwrap_or("*"));
        set(response, header::ACCESS_CONTROL_ALLOW_METHODS, &self.methods);
        if self.origin.is_some() {
            set(response, header::ACCESS_CONTROL_ALLOW_CREDENTIALS, true);
        }
        if !self.exposed_headers.is_empty() {
            set(response, header::ACCESS_CONTROL_EXPOSE_HEADERS, &self.exposed_headers);
        }
        if let Some(seconds) = self.max_age_seconds {
            set(response, header::ACCESS_CONTROL_MAX_AGE, seconds);
        }
    }
}

/// Answers the question of a browser, if a rule allows its next request. That opens nothing: the native API refuses other web
/// sites itself, and S3 needs the signature of a user, or a policy.
pub(crate) async fn preflight(api: &S3Api, head: &Parts) -> Option<Response> {
    let method = header(&head.headers, header::ACCESS_CONTROL_REQUEST_METHOD);
    let Some(method) = method.filter(|_| head.headers.contains_key(ORIGIN)) else {
        // Without a signature, the request is one of the native API.
        let is_for_s3 = api.is_enabled() && !matches!(Signature::parse(head), Ok(None));
        let why = "OPTIONS needs the headers Origin and Access-Control-Request-Method";
        return is_for_s3.then(|| S3Code::BadRequest.because(why).into_response(&api.next_request_id()));
    };
    let asked = header(&head.headers, header::ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default();
    let headers: Vec<&str> = asked.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let mut response = Response::default();
    CorsGrant::find(api, head, method, &headers).await?.set_headers(&mut response);
    if !headers.is_empty() {
        set(&mut response, header::ACCESS_CONTROL_ALLOW_HEADERS, headers.join(", "));
    }
    set(&mut response, header::VARY, "origin, access-control-request-method, access-control-request-headers");
    Some(response)
}

pub(super) fn parse(document: &[u8]) -> Result<Vec<CorsRule>, S3Error> {
    let mut rules = Vec::new();
    read_setting(document, "CORSConfiguration", |record| {
        let mut rule = record.into_group("CORSRule")?;
        let mut take_all = |name| rule.take_all(name).iter().map(|text| text.trim().to_owned()).collect();
        rules.push(CorsRule {
            origins: take_all("AllowedOrigin"),
            methods: take_all("AllowedMethod"),
            headers: take_all("AllowedHeader"),
            exposed_headers: take_all("ExposeHeader"),
            id: rule.take("ID"),
            max_age_seconds: rule.take_number("MaxAgeSeconds")?,
        });
        rule.check_is_used()
    })?;
    let has_path = |origin: &&String| {
        let origin = CorsRule::plain_origin(origin);
        origin.split_once("://").is_some_and(|(_, host)| host.contains('/'))
    };
    if let Some(origin) = rules.iter().flat_map(|rule| &rule.origins).find(has_path) {
        return Err(S3Code::InvalidArgument.because(format!(
            "the origin {:?} has a path, so it would never match: give only scheme, host and port",
            shortened(origin)
        )));
    }
    if rules.is_empty() { Err(malformed("it has no CORSRule")) } else { Ok(rules) }
}

pub(super) fn document(rules: &[CorsRule]) -> XmlWriter {
    let mut xml = XmlWriter::new("CORSConfiguration");
    for CorsRule { id, origins, methods, headers, exposed_headers, max_age_seconds } in rules {
        xml.element("CORSRule", |xml| {
            xml.optional("ID", id.as_ref()).optional("MaxAgeSeconds", *max_age_seconds);
            for (name, texts) in [
                ("AllowedOrigin", origins),
                ("AllowedMethod", methods),
                ("AllowedHeader", headers),
                ("ExposeHeader", exposed_headers),
            ] {
                texts.iter().for_each(|text| _ = xml.field(name, text));
            }
        });
    }
    xml
}
