//! Rules for browsers. Any web page can send requests to 127.0.0.1, and without tokens nothing else protects the data.
//! `docs/http-reference.md` names the attack that each rule prevents.

use std::net::IpAddr;

use axum::http::header::{self, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;

use crate::GatewayOptions;
use crate::reply::{HttpError, set};
use crate::request::header;

/// Header that says which sites may embed an answer.
pub(crate) const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// Headers of each answer, unless it has its own.
const ALWAYS: [(&str, &str); 4] = [
    ("content-security-policy", "sandbox; default-src 'none'"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("vary", "origin"),
];
/// Policy for sounds and videos. A browser makes a page around such a file, which must load it from its own origin.
const MEDIA_POLICY: &str = "sandbox allow-same-origin; default-src 'none'; media-src 'self'";

/// Types that cannot run as a page, by the ending of the key.
const PASSIVE_TYPES: [(&str, &str); 14] = [
    ("avif", "image/avif"),
    ("gif", "image/gif"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("png", "image/png"),
    ("webp", "image/webp"),
    ("flac", "audio/flac"),
    ("m4a", "audio/mp4"),
    ("mp3", "audio/mpeg"),
    ("ogg", "audio/ogg"),
    ("wav", "audio/wav"),
    ("mp4", "video/mp4"),
    ("webm", "video/webm"),
    ("txt", "text/plain; charset=utf-8"),
];

/// Host names and web sites from which a browser may send requests.
#[derive(Debug)]
pub struct BrowserRules {
    /// With TLS, the browser checks the name of the host.
    has_tls: bool,
    hosts: Vec<String>,
    /// Names of the S3 API, whose subdomains are known, too.
    domains: Vec<String>,
    origins: Vec<String>,
}

impl BrowserRules {
    /// Returns the rules of a node with these options.
    #[must_use]
    pub fn new(options: &GatewayOptions) -> Self {
        let domains = options.s3_domains.clone();
        let hosts = options.hosts.iter().chain(&domains).cloned().chain(["localhost".into()]).collect();
        Self { has_tls: options.has_tls, hosts, domains, origins: options.origins.clone() }
    }

    /// Returns true unless another site may have pointed this host to the node.
    pub fn knows(&self, host: &str, member_addresses: impl FnOnce() -> Vec<String>) -> bool {
        let name = name_of(host);
        self.has_tls
            || name.parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
            || subdomain(host, &self.domains).is_some()
            || member_addresses().iter().any(|address| name_of(address).eq_ignore_ascii_case(name))
    }

    /// Refuses a request that a page of another site may have sent. A token must be checked later.
    pub(crate) fn check(
        &self,
        headers: &HeaderMap,
        has_token: bool,
        member_addresses: impl FnOnce() -> Vec<String>,
    ) -> Result<(), HttpError> {
        // Browsers always send the host.
        let host = header(headers, HOST);
        if let Some(name) = host.filter(|host| !has_token && !self.knows(host, member_addresses)).map(name_of)
        {
            let why = format!(
                "this node does not know the name {name:?}: use its IP address or a token, or add the name to web.hosts"
            );
            return Err(HttpError::new(StatusCode::MISDIRECTED_REQUEST, why));
        }
        if is_from_own_site(headers) || self.listed_origin(headers).is_some() {
            return Ok(());
        }
        Err(HttpError::new(
            StatusCode::FORBIDDEN,
            "the request comes from another web site, which is not in web.origins",
        ))
    }

    pub(crate) fn listed_origin<'a>(&self, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        headers.get(ORIGIN).filter(|origin| self.origins.iter().any(|listed| listed == *origin))
    }
}

/// Returns true unless a browser says that a page of another site has sent the request.
pub(crate) fn is_from_own_site(headers: &HeaderMap) -> bool {
    // Both headers are needed: browsers send the first only to HTTPS and localhost, the second not with each request.
    let is_own_site = matches!(header(headers, "sec-fetch-site"), None | Some("none" | "same-origin"));
    let is_own = |origin: &str| {
        let hosts = origin.split_once("://").zip(header(headers, HOST));
        hosts.is_some_and(|((_, own), host)| own.eq_ignore_ascii_case(host))
    };
    is_own_site && header(headers, ORIGIN).is_none_or(is_own)
}

/// `origin`: the result of [`BrowserRules::listed_origin`].
pub(crate) fn add_headers(origin: Option<HeaderValue>, answer: &mut HeaderMap) {
    if header(answer, header::CONTENT_TYPE).is_some_and(is_media) {
        answer.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(MEDIA_POLICY));
    }
    for (name, value) in ALWAYS {
        answer.entry(HeaderName::from_static(name)).or_insert(HeaderValue::from_static(value));
    }
    // A CORS rule of the bucket goes first.
    if let Some(origin) = origin.filter(|_| !answer.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN)) {
        answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    }
}

/// Forbids shared caches to keep an answer, unless its object has a `Cache-Control`.
pub(crate) fn keep_private(answer: &mut HeaderMap) {
    answer.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("private, no-cache"));
}

/// Browsers take the last type of a list, and show each type that ends with `+xml` as a page.
fn is_media(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default();
    let is_kind =
        |kind: &str| essence.get(..kind.len()).is_some_and(|start| start.eq_ignore_ascii_case(kind));
    (is_kind("audio/") || is_kind("video/")) && !essence.contains('+') && !content_type.contains(',')
}

/// Returns what a host has before the longest of these domains that it ends with; `None` if that is nothing.
pub(crate) fn subdomain(host: &str, domains: &[String]) -> Option<String> {
    let name = (!domains.is_empty())
        .then(|| name_of(host).to_ascii_lowercase())
        .filter(|name| !domains.contains(name))?;
    let before = domains.iter().filter_map(|domain| name.strip_suffix(domain)?.strip_suffix('.'));
    before.min_by_key(|before| before.len()).filter(|before| !before.is_empty()).map(str::to_owned)
}

/// Returns the answer to `OPTIONS`. It allows nothing without the origin, which [`add_headers`] adds.
pub(crate) fn preflight() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    set(&mut response, header::ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT, DELETE, POST");
    set(&mut response, header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, *");
    set(&mut response, header::ACCESS_CONTROL_MAX_AGE, 600);
    response
}

pub(crate) fn content_type(key: &[u8]) -> &'static str {
    let ending =
        key.iter().rposition(|byte| *byte == b'.').and_then(|dot| key.get(dot + 1..)).unwrap_or_default();
    let passive = PASSIVE_TYPES.iter().find(|(known, _)| ending.eq_ignore_ascii_case(known.as_bytes()));
    passive.map_or("application/octet-stream", |(_, content_type)| content_type)
}

/// Returns the host of `HOST`, `HOST:PORT` or `[HOST]:PORT`.
fn name_of(address: &str) -> &str {
    match address.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => address.split(':').next(),
    }
    .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(has_token: bool, lines: &[(&'static str, &str)]) -> u16 {
        let options = GatewayOptions {
            hosts: vec!["kv.example".into()],
            origins: vec!["https://app.example".into()],
            ..GatewayOptions::default()
        };
        let headers = lines
            .iter()
            .map(|(name, value)| {
                (HeaderName::from_static(name), HeaderValue::from_bytes(value.as_bytes()).unwrap())
            })
            .collect();
        let checked = BrowserRules::new(&options).check(&headers, has_token, || vec!["member:7400".into()]);
        checked.map_or_else(|error| error.status.as_u16(), |()| 200)
    }

    /// Catches: a page whose own name points to this node, and which reads all keys.
    #[test]
    fn unknown_host_name_needs_a_token() {
        for host in ["127.0.0.1:7400", "[::1]:7400", "10.0.0.1", "LocalHost:1", "member", "kv.example:80"] {
            assert_eq!(status(false, &[("host", host)]), 200, "{host}");
        }
        for host in ["evil.example", "127.0.0.1.evil.example:7400", "localhost.evil.example", "", "ü"] {
            assert_eq!(
                [false, true].map(|has_token| status(has_token, &[("host", host)])),
                [421, 200],
                "{host}"
            );
        }
    }

    #[test]
    fn other_sites_are_refused_unless_they_are_listed() {
        let with = |name, value| status(true, &[("host", "localhost:7400"), (name, value)]);
        assert_eq!(
            ["none", "same-origin", "same-site", "cross-site"].map(|site| with("sec-fetch-site", site)),
            [200, 200, 403, 403]
        );
        let origins = [
            "http://localhost:7400",
            "https://app.example",
            "http://localhost:3000",
            "http://app.example",
            "null",
        ];
        assert_eq!(origins.map(|origin| with("origin", origin)), [200, 200, 403, 403, 403]);
    }

    /// Catches: a stored page that gets the origin of the node.
    #[test]
    fn only_sounds_and_videos_keep_their_origin() {
        assert!(["audio/mpeg", "Video/MP4; codecs=avc1"].into_iter().all(is_media));
        assert!(!["text/html", "video/mp4, text/html", "video/a+xml", "audio", ""].into_iter().any(is_media));
    }

    #[test]
    fn only_passive_types_are_named() {
        assert_eq!(content_type(b"a.html/Cat.JPG"), "image/jpeg");
        for key in ["a.html", "a.svg", "a.pdf", "a.js", "png", "a.png/b"] {
            assert_eq!(content_type(key.as_bytes()), "application/octet-stream");
        }
    }
}
