//! Serves the files of the data browser at `/?browse`. The page has no rights: it uses the HTTP API with the token or the
//! signature of its visitor.
//!
//! Its policy lets only these scripts run, and no text become markup. Stored files have the same origin, but a sandbox.

use axum::http::header::{
    ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, REFERRER_POLICY, USER_AGENT,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::Response;
use serde_json::{Map, json};

use crate::GatewayOptions;
use crate::reply::{HttpError, set};
use crate::request::header;

macro_rules! files {
    ($($name:literal,)*) => { &[$(($name, include_str!($name))),*] };
}

const SCRIPTS: &[(&str, &str)] = files![
    "advice.js",
    "api.js",
    "bucket-forms.js",
    "buckets.js",
    "bulk.js",
    "deletes.js",
    "dom.js",
    "downloads.js",
    "folder.js",
    "forms.js",
    "keys.js",
    "main.js",
    "object.js",
    "past.js",
    "preview.js",
    "restores.js",
    "selection.js",
    "settings.js",
    "sha256.js",
    "sharing.js",
    "sign-in.js",
    "signing.js",
    "uploads.js",
    "users.js",
    "value.js",
    "versions.js",
    "words.js",
];

/// The setting `web.browser`.
pub(crate) struct DataBrowser {
    is_enabled: bool,
}

impl DataBrowser {
    pub(crate) fn new(options: &GatewayOptions) -> Self {
        Self { is_enabled: options.has_data_browser }
    }

    /// Returns `None` for a request of something else. Any site may link to the page, because it shows nothing by itself.
    pub(crate) fn answer(&self, head: &Parts) -> Option<Result<Response, HttpError>> {
        let is_read = matches!(head.method, Method::GET | Method::HEAD) && head.uri.path() == "/";
        if is_read && head.uri.query().is_none() && self.is_enabled && wants_page(&head.headers) {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::FOUND;
            set(&mut response, LOCATION, "/?browse");
            return Some(Ok(response));
        }
        let query = head.uri.query().filter(|_| is_read)?;
        let ("browse", name) = query.split_once('=').unwrap_or((query, "")) else { return None };
        let missing = |why| Err(HttpError::new(StatusCode::NOT_FOUND, why));
        Some(match (name, SCRIPTS.iter().find(|(known, _)| *known == name)) {
            _ if !self.is_enabled => {
                missing("the data browser is turned off on this node: see the setting web.browser")
            }
            ("", _) => Ok(page()),
            ("style.css", _) => Ok(file("text/css", include_str!("style.css").into())),
            (_, Some((_, script))) => Ok(file("text/javascript", (*script).into())),
            (_, None) => missing("the data browser has no such file: open /?browse"),
        })
    }
}

/// Returns true for the request of a browser's address bar. Older versions of Java ask for HTML by default, too.
fn wants_page(headers: &HeaderMap) -> bool {
    header(headers, ACCEPT).is_some_and(|types| types.starts_with("text/html"))
        && !header(headers, USER_AGENT).is_some_and(|agent| agent.starts_with("Java/"))
}

fn page() -> Response {
    let nonce = format!("{:032x}", rand::random::<u128>());
    // Each path is a key, so the scripts cannot have one.
    let imports: Map<_, _> =
        SCRIPTS.iter().map(|(name, _)| (format!("/{name}"), format!("/?browse={name}").into())).collect();
    let text = include_str!("page.html")
        .replace("NONCE", &nonce)
        .replace("IMPORTS", &json!({ "imports": imports }).to_string());
    let mut response = file("text/html", text);
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
         img-src 'self' blob: data:; media-src 'self' blob:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'"
    );
    set(&mut response, CONTENT_SECURITY_POLICY, policy);
    set(&mut response, REFERRER_POLICY, "same-origin");
    set(&mut response, HeaderName::from_static("cross-origin-opener-policy"), "same-origin");
    response
}

fn file(content_type: &str, text: String) -> Response {
    let mut response = Response::new(text.into());
    set(&mut response, CONTENT_TYPE, format_args!("{content_type}; charset=utf-8"));
    response
}
