//! `GET` and `HEAD` of one key. The S3 API reads through the same functions.

use std::ops::Range;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, IF_RANGE,
    LAST_MODIFIED, RANGE,
};
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::listing::ListedKey;
use kv_api::versions::{VersionChoice, VersionFacts};
use kv_client::{Cause, Client, Download, Error, PieceMemory, ValueStream};

use crate::reply::{HttpError, etag, http_date, set};
use crate::request::{AskedRange, header, lists_revision};
use crate::web_rules::content_type;

const LOG: &str = "kvnode::gateway::get";

/// Length of a piece of a download: whole chunks of a value on disk. Each connection may hold one piece.
const PIECE_BYTES: u32 = 256 << 10;

/// Number of versions that a get tries to send.
const ATTEMPTS_MAX: u32 = 3;

/// Returns the memory of all downloads. `ahead_bytes`: that for pieces which are read ahead.
pub(crate) fn download_memory(ahead_bytes: u32) -> PieceMemory {
    PieceMemory::limited(PIECE_BYTES, ahead_bytes)
}

/// Bytes that come with the version of a download.
#[derive(Clone, Copy)]
pub(crate) enum FirstRead {
    /// No byte is ever needed.
    Nothing,
    /// The answer has this range, or the whole value, whatever the version is.
    Asked(Option<AskedRange>),
    /// The version decides which bytes are needed. None are read at first: they may be in object storage. The
    /// node reads ahead no further than this range, if there is one.
    Undecided(Option<AskedRange>),
}

impl FirstRead {
    /// [`FirstRead::Undecided`] if even the end of the range is unknown. The node reads only the pieces that are requested.
    pub(crate) const UNKNOWN_RANGE: Self = Self::Undecided(Some(AskedRange::Between(0, 0)));

    pub(crate) async fn open(self, client: &Client, key: Bytes) -> Result<Option<Download>, Error> {
        let (wanted, whole_bytes_max) = self.wanted();
        Download::open(client, key, None, wanted, whole_bytes_max).await
    }

    pub(crate) async fn open_version(
        self,
        client: &Client,
        key: Bytes,
        choice: VersionChoice,
    ) -> Result<Option<(VersionFacts, Download)>, Error> {
        let (wanted, whole_bytes_max) = self.wanted();
        // In a box, because each other get would copy its state.
        Box::pin(Download::open_version(client, key, choice, wanted, whole_bytes_max)).await
    }

    /// Opens the version with this id for the native API.
    pub(crate) async fn open_by_id(
        self,
        client: &Client,
        key: Bytes,
        id: u64,
    ) -> Result<(VersionFacts, Download), HttpError> {
        let why = match self.open_version(client, key, VersionChoice::Id(id)).await? {
            Some((facts, download)) if !facts.is_marker => return Ok((facts, download)),
            Some(_) => "this version is a delete marker",
            None => "no such version; ?history lists them",
        };
        Err(HttpError::new(StatusCode::NOT_FOUND, why))
    }

    /// Returns the range to open, and the length up to which it is read at once.
    fn wanted(self) -> (Range<u64>, u32) {
        match self {
            Self::Nothing => (0..0, 0),
            Self::Asked(None) => (0..u64::MAX, PIECE_BYTES),
            Self::Asked(Some(range @ AskedRange::Between(..))) => (range.within(u64::MAX), PIECE_BYTES),
            // From the start, so that the node keeps the version also if the range is outside of it.
            Self::Undecided(Some(AskedRange::Between(_, last))) => (0..last.saturating_add(1), 0),
            Self::Asked(Some(AskedRange::Last(_))) | Self::Undecided(_) => (0..u64::MAX, 0),
        }
    }
}

/// Makes this the answer with a range that is not empty.
pub(crate) fn set_partial(response: &mut Response, range: &Range<u64>, value_bytes: u64) {
    *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    set(response, CONTENT_RANGE, format!("bytes {}-{}/{value_bytes}", range.start, range.end - 1));
}

/// After an error of this body, the connection ends before the announced length.
pub(crate) fn as_body(content: ValueStream) -> Body {
    Body::from_stream(
        content.inspect_err(|error| tracing::warn!(target: LOG, %error, "a download over HTTP was cut")),
    )
}

/// Answer to a get, without its body.
pub(crate) struct GetAnswer {
    pub response: Response,
    /// Version and range of the body; `None`: there is none.
    pub content: Option<(Download, Range<u64>)>,
}

/// Adds the body to the answer that `prepare` returns. Begins again if the version is lost before its first piece, because its
/// node has stopped: the client has seen nothing of it, so it can get the present one.
pub(crate) async fn answer_with_body<E: From<Error>, F: Future<Output = Result<GetAnswer, E>>>(
    memory: &PieceMemory,
    prepare: impl Fn() -> F,
) -> Result<Response, E> {
    let mut attempts = 1;
    loop {
        let GetAnswer { mut response, content } = prepare().await?;
        let Some((download, range)) = content else { return Ok(response) };
        match download.read(range, memory).await {
            Err(error) if error.cause() == Some(Cause::Replaced) && attempts < ATTEMPTS_MAX => attempts += 1,
            read => {
                *response.body_mut() = as_body(read?);
                return Ok(response);
            }
        }
    }
}

pub(crate) async fn get(
    client: Client,
    key: Bytes,
    version: Option<u64>,
    head: &Parts,
    memory: &PieceMemory,
) -> Result<Response, HttpError> {
    answer_with_body(memory, || prepare(&client, key.clone(), version, head)).await
}

async fn prepare(
    client: &Client,
    key: Bytes,
    version: Option<u64>,
    head: &Parts,
) -> Result<GetAnswer, HttpError> {
    let (headers, has_body) = (&head.headers, head.method == Method::GET);
    let asked = header(headers, RANGE).filter(|_| has_body).and_then(AskedRange::parse);
    let first_read = match [IF_MATCH, IF_NONE_MATCH, IF_RANGE].iter().any(|name| headers.contains_key(name)) {
        _ if !has_body => FirstRead::Nothing,
        false => FirstRead::Asked(asked),
        true => FirstRead::Undecided(asked),
    };
    let found = match version {
        Some(id) => Some(first_read.open_by_id(client, key.clone(), id).await?.1),
        None => first_read.open(client, key.clone()).await?,
    };
    let Some(download) = found else {
        let hint = if key.ends_with(b"/") { "; add ?list for the keys with this prefix" } else { "" };
        return Err(HttpError::new(StatusCode::NOT_FOUND, format!("no such key{hint}")));
    };
    let (&ListedKey { revision, value_bytes, written_at, expires_at, .. }, mut response) =
        (download.stored_info(), Response::default());
    if lists_revision(headers, IF_MATCH, revision) == Some(false) {
        return Err(Error::Refused { key, current: Some(revision) }.into());
    }
    set(&mut response, ETAG, etag(revision));
    if let Some(time) = written_at {
        set(&mut response, LAST_MODIFIED, http_date(time));
    }
    if lists_revision(headers, IF_NONE_MATCH, revision) == Some(true) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Ok(GetAnswer { response, content: None });
    }
    let mut range = 0..value_bytes;
    let is_current = lists_revision(headers, IF_RANGE, revision) != Some(false);
    if let Some(asked) = asked.filter(|asked| is_current && asked.applies_to(value_bytes)) {
        range = asked.within(value_bytes);
        if range.is_empty() {
            let error = HttpError::new(
                StatusCode::RANGE_NOT_SATISFIABLE,
                format!("the value has {value_bytes} bytes"),
            );
            return Err(error.with_header(CONTENT_RANGE, format!("bytes */{value_bytes}")));
        }
        set_partial(&mut response, &range, value_bytes);
    }
    set(&mut response, CONTENT_TYPE, content_type(&key));
    set(&mut response, CONTENT_LENGTH, range.end - range.start);
    set(&mut response, ACCEPT_RANGES, "bytes");
    if let Some(time) = expires_at {
        set(&mut response, HeaderName::from_static("kvnode-expires-at"), time);
    }
    Ok(GetAnswer { response, content: Some((download, if has_body { range } else { 0..0 })) })
}
