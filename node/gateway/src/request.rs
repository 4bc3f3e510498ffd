//! Meaning of the path, the query and the headers of a request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use axum::http::header::{
    ALLOW, AUTHORIZATION, CONTENT_RANGE, HOST, IF_MATCH, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri, Version};
use bytes::Bytes;
use kv_api::versions::parse_id;
use kv_client::{Attributes, ContentHeader, Expect, Revision, StorePosition, Ttl};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::reply::{HttpError, etag, shortened};

/// Number of keys in a list, by default and at most.
const LISTED: u64 = 1_000;
const LISTED_MAX: u64 = 10_000;
/// Time for which a shared link is valid by default.
const SHARED_TIME: Duration = Duration::from_secs(3600);
/// Maximum length of a time to live as text.
const TTL_BYTES_MAX: usize = 200;
/// Bytes that are encoded in a query.
pub(crate) const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// What a request asks for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// The key, or the prefix.
    pub key: Bytes,
    pub action: Action,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Get,
    /// The attributes are encoded.
    Put {
        ttl: Option<Ttl>,
        attributes: Bytes,
    },
    Touch {
        ttl: Ttl,
    },
    Delete,
    List(ListPage),
    Watch {
        after: Option<StorePosition>,
    },
    Batch,
    Ask(Question),
    GetVersion(u64),
    /// Makes a copy of this version the value of the key.
    RestoreVersion(u64),
    ListVersions(VersionsQuery),
    Manage(ManageCall),
}

/// A request about the settings of a bucket, or about users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ManageCall {
    Settings,
    CreateBucket,
    SetBucket,
    Users,
    AddUser,
    SetUser,
    RotateUser,
    RemoveUser,
}

impl ManageCall {
    const ROUTES: [(Method, &str, Self); 8] = [
        (Method::GET, "settings", Self::Settings),
        (Method::POST, "create-bucket", Self::CreateBucket),
        (Method::POST, "set-bucket", Self::SetBucket),
        (Method::GET, "users", Self::Users),
        (Method::POST, "add-user", Self::AddUser),
        (Method::POST, "set-user", Self::SetUser),
        (Method::POST, "rotate-user", Self::RotateUser),
        (Method::POST, "remove-user", Self::RemoveUser),
    ];

    /// Returns the parameter that chooses the call.
    pub(crate) fn name(self) -> &'static str {
        Self::ROUTES.iter().find(|(.., call)| *call == self).map_or("", |(_, name, _)| name)
    }

    pub(crate) fn has_bucket(self) -> bool {
        matches!(self, Self::Settings | Self::CreateBucket | Self::SetBucket)
    }

    fn parse(method: &Method, key: &[u8], query: &mut Query<'_>) -> Result<Option<Self>, HttpError> {
        for (own_method, name, call) in Self::ROUTES {
            if own_method == method && (call.has_bucket() || key.is_empty()) && query.flag(name)? {
                return Ok(Some(call));
            }
        }
        Ok(None)
    }
}

/// Something that a request wants described.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    User,
    Stat,
    Usage,
    Buckets,
    Sizes,
    /// A link that is valid for this time.
    Share(Duration),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ListPage {
    pub limit: u64,
    /// Last key of the page before.
    pub after: Option<Bytes>,
    /// First key, after a page that has ended early.
    pub from: Option<Bytes>,
    pub is_reverse: bool,
    /// End of the names of folders. With it, even if it is empty, the list has write times and content types.
    pub delimiter: Option<Bytes>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VersionsQuery {
    /// True for the versions of one key; false for those of a prefix.
    pub is_of_key: bool,
    pub limit: u64,
    pub delimiter: Bytes,
    /// Last key or folder of the page before, and the number of its last version.
    pub after: Option<Bytes>,
    pub below: Option<u64>,
    /// First key, after a page that has ended early. `below` then belongs to it.
    pub from: Option<Bytes>,
    /// Second since 1970. With it, the list has only the value that each key had at its end.
    pub at: Option<u64>,
}

impl Resource {
    pub(crate) fn parse(method: &Method, uri: &Uri) -> Result<Self, HttpError> {
        let mut query = Query::parse(uri.query().unwrap_or_default())?;
        let key = match (decode(uri.path().strip_prefix('/').unwrap_or_default())?, query.take("key")) {
            (path, None) => path,
            (path, Some(key)) if path.is_empty() => key,
            _ => return Err(HttpError::invalid("name the key in the path or with ?key=, not both")),
        };
        let action = match *method {
            _ if let Some(call) = ManageCall::parse(method, &key, &mut query)? => Action::Manage(call),
            Method::GET | Method::HEAD if query.flag("list")? => Action::List(ListPage {
                limit: query.text("limit", limit)?.unwrap_or(LISTED),
                after: query.take("after"),
                from: query.take("from"),
                is_reverse: query.flag("reverse")?,
                delimiter: query.take("delimiter"),
            }),
            Method::GET if query.flag("watch")? => Action::Watch { after: query.text("after", str::parse)? },
            Method::GET if key.is_empty() && query.flag("user")? => Action::Ask(Question::User),
            Method::GET if query.flag("stat")? => Action::Ask(Question::Stat),
            Method::GET if query.flag("usage")? => Action::Ask(Question::Usage),
            Method::GET if query.flag("buckets")? => Action::Ask(Question::Buckets),
            Method::GET if query.flag("sizes")? => Action::Ask(Question::Sizes),
            Method::GET if query.flag("share")? => {
                Action::Ask(Question::Share(match query.text("ttl", ttl)? {
                    None => SHARED_TIME,
                    Some(Ttl::After(time)) => time,
                    Some(_) => return Err(kv_api::presign::PresignError::Lifetime.into()),
                }))
            }
            Method::GET if query.flag("history")? => {
                Action::ListVersions(VersionsQuery { is_of_key: true, ..query.versions()? })
            }
            Method::GET if query.flag("versions")? => Action::ListVersions(query.versions()?),
            Method::GET | Method::HEAD => {
                query.text("versionId", parse_id)?.map_or(Action::Get, Action::GetVersion)
            }
            Method::PUT if query.flag("restore")? => {
                let id = query.text("versionId", parse_id)?;
                Action::RestoreVersion(id.ok_or_else(|| HttpError::invalid("a restore needs a versionId"))?)
            }
            Method::PUT if query.flag("touch")? => match query.text("ttl", ttl)? {
                Some(Ttl::Keep) | None => {
                    return Err(HttpError::invalid(
                        "a touch needs a time, such as ?touch&ttl=1h, or ttl=never",
                    ));
                }
                Some(ttl) => Action::Touch { ttl },
            },
            Method::PUT => Action::Put {
                ttl: query.text("ttl", ttl)?,
                attributes: query.text("type", with_type)?.unwrap_or_default(),
            },
            Method::DELETE => Action::Delete,
            Method::POST if key.is_empty() && query.flag("batch")? => Action::Batch,
            _ => {
                let why = "use PUT to store a value (curl -T FILE, or -X PUT); POST is only for /?batch, buckets and users";
                return Err(HttpError::new(StatusCode::METHOD_NOT_ALLOWED, why)
                    .with_header(ALLOW, "GET, HEAD, PUT, DELETE"));
            }
        };
        if let Some(name) = query.0.keys().next() {
            return Err(HttpError::invalid(format!(
                "this request has no parameter {name:?} (docs/http-reference.md); a ? in a key is written %3F"
            )));
        }
        let needs_key = match &action {
            Action::Ask(question) => matches!(question, Question::Stat | Question::Share(_)),
            Action::GetVersion(_) | Action::RestoreVersion(_) => true,
            Action::ListVersions(query) => query.is_of_key,
            other => {
                matches!(other, Action::Get | Action::Put { .. } | Action::Touch { .. } | Action::Delete)
            }
        };
        if key.is_empty() && needs_key {
            return Err(HttpError::invalid(
                "this is kvnode, and the path is the key: try /?browse in a browser, /?list, or PUT /KEY. The status page \
                 is on the monitoring port, by default 7480",
            ));
        }
        Ok(Self { key, action })
    }
}

impl ListPage {
    /// Returns path and query of the page after the key `last`.
    pub(crate) fn next(&self, prefix: &[u8], last: &[u8]) -> String {
        self.path(prefix, "after", last)
    }

    /// Returns path and query of the page after one that has ended early, at this position.
    pub(crate) fn rest(&self, prefix: &[u8], position: &[u8]) -> String {
        self.path(prefix, if self.is_reverse { "after" } else { "from" }, position)
    }

    fn path(&self, prefix: &[u8], parameter: &str, key: &[u8]) -> String {
        let [prefix, key] = [prefix, key].map(|key| percent_encode(key, ENCODED));
        let delimiter =
            self.delimiter.as_ref().map(|text| format!("&delimiter={}", percent_encode(text, ENCODED)));
        format!(
            "/?list&key={prefix}&{parameter}={key}&limit={}{}{}",
            self.limit,
            if self.is_reverse { "&reverse" } else { "" },
            delimiter.unwrap_or_default()
        )
    }
}

/// Parameters that were not used yet.
struct Query<'a>(BTreeMap<&'a str, Bytes>);

impl<'a> Query<'a> {
    fn parse(text: &'a str) -> Result<Self, HttpError> {
        let mut parameters = BTreeMap::new();
        for parameter in text.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            if parameters.insert(name, decode(&value.replace('+', " "))?).is_some() {
                return Err(HttpError::invalid(format!("the parameter {name:?} is given twice")));
            }
        }
        Ok(Self(parameters))
    }

    fn take(&mut self, name: &str) -> Option<Bytes> {
        self.0.remove(name)
    }

    fn text<T>(
        &mut self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, HttpError> {
        let parsed = self.take(name).map(|value| parse(&String::from_utf8_lossy(&value))).transpose();
        parsed.map_err(|why| HttpError::invalid(format!("{name}: {why}")))
    }

    fn versions(&mut self) -> Result<VersionsQuery, HttpError> {
        Ok(VersionsQuery {
            is_of_key: false,
            limit: self.text("limit", limit)?.unwrap_or(LISTED),
            delimiter: self.take("delimiter").unwrap_or_default(),
            after: self.take("after"),
            below: self.text("below", parse_id)?,
            from: self.take("from"),
            at: self.text("at", second)?,
        })
    }

    fn flag(&mut self, name: &str) -> Result<bool, HttpError> {
        let parse = |text: &str| match text {
            "" | "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err("this parameter has no value".into()),
        };
        Ok(self.text(name, parse)?.unwrap_or(false))
    }
}

/// Refuses a `%` without two digits: whether the sender has encoded the key would be a guess.
pub(crate) fn decode(text: &str) -> Result<Bytes, HttpError> {
    let has_digits = |rest: &str| {
        rest.as_bytes().first_chunk::<2>().is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit))
    };
    if !text.split('%').skip(1).all(has_digits) {
        return Err(HttpError::invalid(
            "two hexadecimal digits must follow each %; write the sign itself as %25",
        ));
    }
    Ok(percent_decode_str(text).collect())
}

fn limit(text: &str) -> Result<u64, String> {
    let limit = text.parse().ok().filter(|limit| (1..=LISTED_MAX).contains(limit));
    limit.ok_or_else(|| format!("expected a number from 1 to {LISTED_MAX}"))
}

fn second(text: &str) -> Result<u64, String> {
    text.parse::<u32>().map(u64::from).map_err(|_| "expected a time in seconds since 1970".into())
}

/// Returns the encoded attributes with this content type.
fn with_type(text: &str) -> Result<Bytes, String> {
    if !text.contains('/') {
        return Err("expected a content type, such as image/png".into());
    }
    let encoded = Attributes::new().with_header(ContentHeader::ContentType, text).encode();
    Attributes::decode(&encoded).map(|_| encoded)
}

/// Parses a time to live. Refuses `M`, which means months: it is probably a mistake.
pub(crate) fn ttl(text: &str) -> Result<Ttl, String> {
    let ttl = match text {
        "keep" => Some(Ttl::Keep),
        "never" => Some(Ttl::Never),
        // The error of the parser would copy a long text.
        _ if text.len() > TTL_BYTES_MAX || text.contains('M') => None,
        _ => humantime::parse_duration(text).ok().map(Ttl::After),
    };
    ttl.ok_or_else(|| {
        let text = shortened(text);
        format!("expected a time with a unit, such as 90s, 15m, 2h or 7d, or keep, or never; found {text:?}")
    })
}

/// Refuses a request whose host is ambiguous, as RFC 9112 demands: a proxy may have checked another one.
pub(crate) fn check_host(version: Version, headers: &HeaderMap) -> Result<(), HttpError> {
    match headers.get_all(HOST).iter().count() {
        1 => Ok(()),
        0 if version < Version::HTTP_11 => Ok(()),
        count => {
            Err(HttpError::invalid(format!("a request needs one header Host, and this one has {count}")))
        }
    }
}

/// Returns the first header with this name. Other bytes than text give an empty text.
pub(crate) fn header(headers: &HeaderMap, name: impl axum::http::header::AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Returns the token. Other credentials are an error, and not "no token".
pub(crate) fn token(headers: &HeaderMap) -> Result<Option<&str>, HttpError> {
    let Some(text) = header(headers, AUTHORIZATION) else { return Ok(None) };
    let bearer = text.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    bearer.map(|(_, token)| Some(token.trim())).ok_or_else(malformed_token)
}

pub(crate) fn malformed_token() -> HttpError {
    HttpError::new(
        StatusCode::UNAUTHORIZED,
        "expected `Authorization: Bearer TOKEN`, with the whole token from `kvadmin user add`",
    )
}

/// Returns the condition of a write. Refuses all that it cannot express: to ignore one could lose data.
pub(crate) fn condition(headers: &HeaderMap) -> Result<Option<Expect>, HttpError> {
    if headers.contains_key(CONTENT_RANGE) {
        return Err(HttpError::invalid("a write cannot have a Content-Range: send the whole value"));
    }
    let given =
        [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE].map(|name| headers.get_all(name).iter().count());
    let revision =
        |tag: &str| tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"')).unwrap_or(tag).parse().ok();
    let expect = match given {
        [0, 0, 0] => return Ok(None),
        [1, 0, 0] if header(headers, IF_MATCH).is_some_and(|tag| tag.starts_with("W/")) => {
            return Err(HttpError::invalid(
                "If-Match cannot have a weak ETag: remove the W/, which a proxy adds when it compresses an answer",
            ));
        }
        [1, 0, 0] => header(headers, IF_MATCH).and_then(revision).map(Expect::Revision),
        [0, 1, 0] => (header(headers, IF_NONE_MATCH) == Some("*")).then_some(Expect::Absent),
        _ => None,
    };
    expect.map(Some).ok_or_else(|| {
        HttpError::invalid("a write can have one condition: `If-Match: \"REVISION\"`, or `If-None-Match: *`")
    })
}

/// Returns true if this header lists the revision; `None` if there is no such header.
pub(crate) fn lists_revision(headers: &HeaderMap, name: HeaderName, revision: Revision) -> Option<bool> {
    let (expected, accepts_weak) = (etag(revision), name == IF_NONE_MATCH);
    let accepts_any = name != IF_RANGE;
    let tags = headers.get_all(&name).iter().flat_map(|list| list.to_str().unwrap_or_default().split(','));
    let mut tags =
        tags.map(str::trim).map(|tag| tag.strip_prefix("W/").filter(|_| accepts_weak).unwrap_or(tag));
    headers
        .contains_key(&name)
        .then(|| tags.any(|tag| accepts_any && tag == "*" || tag == expected || tag.parse() == Ok(revision)))
}

/// Part of a value that a request names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AskedRange {
    /// From the first of these bytes to the second, inclusive.
    Between(u64, u64),
    Last(u64),
}

impl AskedRange {
    /// Returns `None` for several ranges, and for an invalid one. RFC 9110 allows the whole value as the answer then.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (unit, range) = text.split_once('=')?;
        let (first, last) = range.trim().split_once('-').filter(|_| unit.eq_ignore_ascii_case("bytes"))?;
        let number = |text: &str| {
            let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            is_number.then(|| text.parse().unwrap_or(u64::MAX))
        };
        match (first, last) {
            ("", last) => number(last).map(Self::Last),
            (first, "") => Some(Self::Between(number(first)?, u64::MAX)),
            _ => number(first)
                .zip(number(last))
                .filter(|(first, last)| first <= last)
                .map(|(first, last)| Self::Between(first, last)),
        }
    }

    /// Returns false if the answer is the whole value. The end of an empty value exists, but no `Content-Range` can name it.
    pub(crate) fn applies_to(self, value_bytes: u64) -> bool {
        !matches!((self, value_bytes), (Self::Last(1..), 0))
    }

    /// Returns the bytes of a value with this length; none if the range is outside of it.
    pub(crate) fn within(self, value_bytes: u64) -> Range<u64> {
        match self {
            Self::Between(first, last) => first.min(value_bytes)..last.saturating_add(1).min(value_bytes),
            Self::Last(bytes) => value_bytes.saturating_sub(bytes)..value_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: Method, uri: &str) -> Result<Resource, StatusCode> {
        Resource::parse(&method, &uri.parse().unwrap()).map_err(|error| error.status)
    }

    #[test]
    fn key_is_the_decoded_path_without_any_normalisation() {
        for (uri, key) in
            [("/a//b", "a//b"), ("//a", "/a"), ("/a+b%20c", "a+b c"), ("/?key=a+%2F..%2Fb", "a /../b")]
        {
            assert_eq!(parse(Method::GET, uri), Ok(Resource { key: key.into(), action: Action::Get }));
        }
    }

    #[test]
    fn next_page_names_each_byte() {
        let key = Bytes::from_iter(0..=u8::MAX);
        let page = ListPage {
            limit: LISTED_MAX,
            after: Some(key.clone()),
            from: None,
            is_reverse: true,
            delimiter: Some(key.clone()),
        };
        assert_eq!(
            parse(Method::GET, &page.next(&key, &key)),
            Ok(Resource { key, action: Action::List(page) })
        );
    }

    #[test]
    fn mistakes_are_refused() {
        let reads = [
            "/",
            "/a?key=b",
            "/a?ttl=1h",
            "/?list&list",
            "/?list&limit=0",
            "/?list&limit=10001",
            "/?list&watch",
        ];
        for uri in reads.into_iter().chain(["/100%", "/a%zz", "/?watch&after=x", "/a?reverse"]) {
            assert_eq!(parse(Method::GET, uri), Err(StatusCode::BAD_REQUEST), "{uri}");
        }
        for uri in
            ["/", "/a?ttl=60", "/a?ttl=1M1s", "/a?list", "/a?touch", "/a?touch&ttl=keep", "/?touch&ttl=1h"]
        {
            assert_eq!(parse(Method::PUT, uri), Err(StatusCode::BAD_REQUEST), "{uri}");
        }
        assert_eq!(parse(Method::DELETE, "/a/?list"), Err(StatusCode::BAD_REQUEST));
        assert_eq!(parse(Method::POST, "/a?batch"), Err(StatusCode::METHOD_NOT_ALLOWED));
    }

    #[test]
    fn ranges_are_those_of_rfc_9110() {
        let range = |text| AskedRange::parse(text).map(|range| range.within(10_000));
        let texts =
            ["bytes=0-499", "bytes=-500", "bytes=9500-", "bytes=9999-99999999999999999999", "bytes=-20000"];
        assert_eq!(texts.map(range), [0..500, 9500..10_000, 9500..10_000, 9999..10_000, 0..10_000].map(Some));
        assert!(
            ["bytes=10000-", "bytes=-0"].map(range).iter().all(|range| range.as_ref().unwrap().is_empty())
        );
        assert_eq!(
            ["bytes=0-0,-1", "bytes=5-4", "lines=1-2", "bytes=-"].map(range),
            [None, None, None, None]
        );
    }

    #[test]
    fn write_has_at_most_one_simple_condition() {
        let of = |lines: &[(HeaderName, &str)]| {
            condition(&lines.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect())
                .ok()
        };
        assert_eq!(of(&[]), Some(None));
        assert_eq!(of(&[(IF_MATCH, "\"7\"")]), Some(Some(Expect::Revision(7))));
        assert_eq!(of(&[(IF_NONE_MATCH, "*")]), Some(Some(Expect::Absent)));
        for line in [
            (IF_MATCH, "*"),
            (IF_MATCH, "W/\"7\""),
            (IF_MATCH, "\"7\", \"8\""),
            (IF_NONE_MATCH, "\"7\""),
            (IF_UNMODIFIED_SINCE, "x"),
        ] {
            assert_eq!(of(&[line]), None);
        }
        assert_eq!(of(&[(IF_MATCH, "\"7\""), (IF_MATCH, "\"8\"")]), None);
    }
}
