//! `CopyObject` and `UploadPartCopy`. A copy writes the bytes again, because the checksum of a record covers its key.

use std::convert::Infallible;
use std::future::ready;
use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName};
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use kv_api::host::RequestTimer;
use kv_api::versions::ObjectLock;
use kv_api::watch::PutOrigin;
use kv_client::{Attributes, Download, Revision, Ttl};
use tokio::time::timeout;

use super::audit::S3Audit;
use super::call::S3Call;
use super::conditions::{ReadConditions, WriteConditions};
use super::encryption::ENCRYPTION;
use super::error::{S3Code, S3Error, outcome};
use super::expiry::ExpiryHeader;
use super::metadata::{ObjectInfo, attributes_of, check_attributes, with_only_tags, write_part_checksum};
use super::multipart::{asked_algorithm, named_upload, required_part_number, store_part};
use super::request::{COPY_SOURCE, decode_text, parse_version};
use super::tags::tags_in;
use super::versions::{NamedObject, new_id, with_id};
use super::write::{admit_write, check_length, store_object};
use super::xml_writer::{DECLARATION, XmlWriter, response_with};
use super::{past, public};
use crate::body::RequestBody;
use crate::body::coding::BodyRole;
use crate::get::{FirstRead, as_body};
use crate::reply::set;
use crate::request::AskedRange;

const SOURCE_RANGE: &str = "x-amz-copy-source-range";

const LOG: &str = "kvnode::gateway::s3::copy";

/// Time after which the answer to a copy begins.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Time between the spaces that show the client that the copy goes on. Short, because only a failed write shows that the
/// client has left. That ends the copy, which could otherwise replace a later write.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);

/// The version that is copied.
struct CopySource {
    /// True if the request names the current version of its own object.
    is_target: bool,
    id: Option<String>,
    object: ObjectInfo,
    download: Download,
}

/// Result of a copy.
struct CopiedObject {
    document: XmlWriter,
    /// Id of the new version. An answer that has begun early cannot tell it.
    id: Option<String>,
}

fn with_source_id(mut response: Response, id: Option<String>) -> Response {
    if let Some(id) = id {
        set(&mut response, HeaderName::from_static("x-amz-copy-source-version-id"), id);
    }
    response
}

/// Waits for a copy. If it takes long, sends status 200 at once, and later the result or the error as the body.
/// It then takes the timer of the request, because the status does not tell the outcome. `on_late_error` gets such an error.
async fn answer_in_time(
    copying: impl Future<Output = Result<CopiedObject, S3Error>> + Send + 'static,
    request_id: String,
    timer: &mut Option<RequestTimer>,
    on_late_error: impl FnOnce(&S3Error) + Send + 'static,
) -> Result<Response, S3Error> {
    let mut copying = Box::pin(copying);
    if let Ok(copied) = timeout(SILENCE_MAX, &mut copying).await {
        return copied.map(|CopiedObject { document, id }| with_id(document.into_response(), id));
    }
    let timer = timer.take();
    let ending = Box::pin(async move {
        let copied = copying.await;
        if let Some(timer) = timer {
            timer(outcome(&copied));
        }
        copied.map(|copied| copied.document).unwrap_or_else(|error| {
            on_late_error(&error);
            tracing::warn!(target: LOG, %error, "a copy over S3 has failed after its answer had begun");
            error.document(&request_id)
        })
    });
    let rest = stream::unfold(Some(ending), |mut ending| async move {
        Some(match timeout(SPACE_INTERVAL, ending.as_mut()?).await {
            Ok(document) => (document.finish().split_off(DECLARATION.len()), None),
            Err(_) => (" ".to_owned(), ending),
        })
    });
    let text = stream::once(ready(DECLARATION.to_owned())).chain(rest);
    Ok(response_with(Body::from_stream(text.map(Ok::<_, Infallible>))))
}

/// The client has sent no body, so an error of the body is one of the source.
fn of_source(error: S3Error) -> S3Error {
    if error.is(S3Code::IncompleteBody) || error.is(S3Code::RequestTimeout) {
        return S3Code::InternalError.because(format!("cannot read the source of the copy: {error}"));
    }
    error
}

async fn open_source(call: &S3Call) -> Result<CopySource, S3Error> {
    let invalid =
        || S3Code::InvalidArgument.because(format!("{COPY_SOURCE} must be BUCKET/KEY, encoded as in a URL"));
    let text = call.request.header(COPY_SOURCE).unwrap_or_default();
    let (path, query) = text.split_once('?').map_or((text, None), |(path, query)| (path, Some(query)));
    let version = query
        .map(|query| parse_version(query.strip_prefix("versionId=").ok_or_else(invalid)?))
        .transpose()?;
    let path = decode_text(&path.replace('+', " ")).map_err(|_| invalid())?;
    let path = path.strip_prefix('/').unwrap_or(&path);
    let (bucket, name) = path
        .split_once('/')
        .filter(|(bucket, name)| !bucket.is_empty() && !name.is_empty())
        .ok_or_else(invalid)?;
    let (bucket, view) = past::resolve(call, bucket).await?;
    let named =
        NamedObject { bucket: &bucket, key: Bytes::from(format!("{bucket}/{name}")), view: &view, version };
    let range = call.request.header(SOURCE_RANGE).and_then(AskedRange::parse);
    let found = match named.open(call, FirstRead::Undecided(range)).await {
        Err(error) if error.is(S3Code::MethodNotAllowed) => {
            return Err(S3Code::InvalidRequest.because("the source of the copy is a delete marker"));
        }
        found => found?,
    };
    let object = ObjectInfo::new(found.download.stored_info());
    if !ReadConditions::of_copy(&call.request.headers)?.is_wanted(&object)? {
        return Err(
            S3Code::PreconditionFailed.because("the source has not changed, and a condition demands that")
        );
    }
    let is_target =
        named.key == call.request.key() && view.time().is_none() && version.and(found.facts).is_none();
    Ok(CopySource { is_target, id: found.shown_id(), object, download: found.download })
}

/// Returns a range of the source as if a client sent it.
async fn body_from(call: &S3Call, download: Download, range: Range<u64>) -> Result<RequestBody, S3Error> {
    let (length, headers) = (range.end - range.start, HeaderMap::new());
    let content = as_body(download.read(range, &call.api.resources.downloads).await?);
    let mut body = RequestBody::new(&headers, content, call.api.resources.bodies.clone());
    body.decode_as_s3(&headers, None, BodyRole::Object)?;
    body.length = Some(length);
    Ok(body)
}

pub(super) async fn copy_object(
    call: S3Call,
    timer: &mut Option<RequestTimer>,
    audit: S3Audit,
) -> Result<Response, S3Error> {
    let replaced = match call.request.header("x-amz-metadata-directive") {
        None | Some("COPY") => None,
        Some("REPLACE") => Some(attributes_of(&call.request.headers)?),
        Some(_) => {
            return Err(S3Code::InvalidArgument.because("x-amz-metadata-directive must be COPY or REPLACE"));
        }
    };
    let sent_tags = tags_in(&call.request.headers)?;
    let replaces_tags = match call.request.header("x-amz-tagging-directive") {
        Some(directive) => directive.eq_ignore_ascii_case("REPLACE"),
        None => !sent_tags.is_empty(),
    };
    let lock = admit_write(&call).await?;
    let (source, request_id) = (open_source(&call).await?, call.id.clone());
    let changes_something = replaced.is_some()
        || replaces_tags
        || lock.is_some()
        || ["x-amz-storage-class", "x-amz-checksum-algorithm", ENCRYPTION]
            .iter()
            .any(|name| call.request.header(*name).is_some());
    if source.is_target && !changes_something {
        let why =
            "a copy of an object to itself must change something: send x-amz-metadata-directive: REPLACE";
        return Err(S3Code::InvalidRequest.because(why));
    }
    let tags = if replaces_tags { sent_tags } else { source.object.tags.clone() };
    let attributes = with_only_tags(replaced.unwrap_or_else(|| source.object.attributes.clone()), tags);
    check_attributes(&attributes)?;
    let attributes = public::with_acl(&call, attributes).await?;
    let source_id = source.id.clone();
    // Before the copy, because its answer may begin early.
    let expiry = ExpiryHeader::of_written(&call, source.object.bytes, &attributes);
    let copying = async move { copy(&call, source, attributes, lock).await.map_err(of_source) };
    let mut answer = answer_in_time(copying, request_id, timer, move |error| audit.note(error)).await?;
    expiry.set(&mut answer);
    Ok(with_source_id(answer, source_id))
}

async fn copy(
    call: &S3Call,
    source: CopySource,
    attributes: Attributes,
    lock: Option<ObjectLock>,
) -> Result<CopiedObject, S3Error> {
    let (mut xml, algorithm) = (XmlWriter::new("CopyObjectResult"), asked_algorithm(call)?);
    let CopySource { is_target, object, download, .. } = source;
    let mut conditions = WriteConditions::of(&call.request)?;
    if is_target {
        conditions.source = Some(object.revision);
        conditions.check(Some(&object))?;
        if algorithm.is_none()
            && lock.is_none()
            && let Some((etag, revision)) = replace_attributes(call, &object, &attributes).await?
        {
            xml.field("ETag", etag).time("LastModified", call.api.now());
            object.digests.iter().for_each(|digests| digests.write_checksum(&mut xml));
            return Ok(CopiedObject { document: xml, id: new_id(call, revision).await? });
        }
    }
    check_length(object.bytes)?;
    let mut body = body_from(call, download, 0..object.bytes).await?;
    let of_source = object.digests.and_then(|digests| digests.checksum).map(|checksum| checksum.algorithm);
    algorithm.or(of_source).into_iter().for_each(|algorithm| body.compute(algorithm));
    let (digests, revision) =
        store_object(call, &mut body, &attributes, lock, &conditions, Some(PutOrigin::Copy)).await?;
    digests.write_checksum(
        xml.field("ETag", format!("\"{}\"", digests.etag())).time("LastModified", call.api.now()),
    );
    Ok(CopiedObject { document: xml, id: new_id(call, revision).await? })
}

/// Gives the request's object other attributes without a copy, and returns its ETag and revision. Returns `None` if it is not
/// stored in parts, or has changed.
async fn replace_attributes(
    call: &S3Call,
    object: &ObjectInfo,
    attributes: &Attributes,
) -> Result<Option<(String, Revision)>, S3Error> {
    let encoded = object
        .digests
        .as_ref()
        .map_or_else(|| attributes.encode(), |digests| digests.encode_with(attributes));
    let key = call.request.key();
    let Some(revision) = call.client.touch_parts(&key, object.revision, Ttl::Never, Some(encoded)).await?
    else {
        return Ok(None);
    };
    if object.digests.is_some() {
        return Ok(Some((object.quoted_etag(), revision)));
    }
    // The ETag of a native value depends on the time that the leader has recorded.
    let touched =
        call.client.stored_info(key).await.ok().flatten().filter(|stored| stored.revision == revision);
    let why = "the metadata were replaced, but the object has changed again, or cannot be read";
    Ok(Some((
        ObjectInfo::new(&touched.ok_or_else(|| S3Code::InternalError.because(why))?).quoted_etag(),
        revision,
    )))
}

pub(super) async fn upload_part_copy(
    call: S3Call,
    timer: &mut Option<RequestTimer>,
    audit: S3Audit,
) -> Result<Response, S3Error> {
    let (upload, part) = (named_upload(&call)?, required_part_number(&call)?);
    let CopySource { id: source_id, object, download, .. } = open_source(&call).await?;
    let range = match call.request.header(SOURCE_RANGE).map(AskedRange::parse) {
        None => 0..object.bytes,
        Some(Some(AskedRange::Between(first, last))) if last < object.bytes => first..last + 1,
        Some(Some(AskedRange::Between(_, last))) if last < u64::MAX => {
            return Err(S3Error::outside_of(object.bytes, call.request.header(SOURCE_RANGE)));
        }
        Some(_) => {
            return Err(S3Code::InvalidArgument.because("x-amz-copy-source-range must be bytes=FIRST-LAST"));
        }
    };
    check_length(range.end - range.start)?;
    let request_id = call.id.clone();
    let copying = async move {
        let mut body = body_from(&call, download, range).await?;
        let digests = store_part(&call, &upload, part, &mut body).await.map_err(of_source)?;
        let mut xml = XmlWriter::new("CopyPartResult");
        xml.field("ETag", format!("\"{}\"", digests.etag())).time("LastModified", call.api.now());
        write_part_checksum(&mut xml, digests.checksum.as_ref());
        Ok(CopiedObject { document: xml, id: None })
    };
    let answer = answer_in_time(copying, request_id, timer, move |error| audit.note(error)).await?;
    Ok(with_source_id(answer, source_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn answer(ms: u64, copied: Result<XmlWriter, S3Error>) -> Result<String, &'static str> {
        let copying = async move {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            copied.map(|document| CopiedObject { document, id: None })
        };
        let response =
            answer_in_time(copying, "7".into(), &mut None, |_| ()).await.map_err(|error| error.code())?;
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        Ok(String::from_utf8(body.into()).unwrap().strip_prefix(DECLARATION).unwrap().into())
    }

    /// Catches: a long copy whose client gives up, or takes its failure for a success; a departure that the node notices
    /// only after many seconds.
    #[tokio::test(start_paused = true)]
    async fn long_copy_sends_spaces_and_then_its_result() {
        let (done, failed) =
            (|| Ok(XmlWriter::without_namespace("Done")), || Err(S3Code::SlowDown.because("why")));
        assert_eq!(answer(9_000, failed()).await, Err("SlowDown"));
        assert_eq!(answer(10_250, done()).await.unwrap(), "  <Done></Done>");
        let error = "<Error><Code>SlowDown</Code><Message>why</Message><RequestId>7</RequestId></Error>";
        assert_eq!(answer(10_050, failed()).await.unwrap(), error);
    }

    #[tokio::test(start_paused = true)]
    async fn late_failure_of_a_copy_counts_as_a_failure() {
        let (record, recorded) = std::sync::mpsc::channel();
        let copying = async {
            tokio::time::sleep(2 * SILENCE_MAX).await;
            Err(S3Code::SlowDown.because("why"))
        };
        let mut timer: Option<RequestTimer> = Some(Box::new(move |outcome| record.send(outcome).unwrap()));
        let response = answer_in_time(copying, "7".into(), &mut timer, |_| ()).await.unwrap();
        axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert_eq!(recorded.try_recv(), Ok("SlowDown"));
    }
}
