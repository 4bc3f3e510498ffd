//! Errors as S3 clients expect them, and the code of each cause.

use std::fmt::{self, Display};

use axum::http::header::{CONTENT_RANGE, LAST_MODIFIED, RETRY_AFTER};
use axum::http::{HeaderName, StatusCode};
use axum::response::Response;
use kv_api::versions::VersionFacts;
use kv_client::{Cause, Error, Limit, Revision};

use super::signature::SignatureError;
use super::xml_writer::{XmlWriter, is_outside_of_xml};
use crate::body::BodyError;
use crate::body::coding::CodingError;
use crate::body::upload::StoreBodyError;
use crate::reply::{HttpError, bounded_message, http_date, json, set};

/// Header with the revision of an object, for programs that also use watches or the native API.
pub(super) const REVISION: HeaderName = HeaderName::from_static("kvnode-revision");
pub(super) const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");
pub(super) const DELETE_MARKER: HeaderName = HeaderName::from_static("x-amz-delete-marker");

/// Declares the codes, each with its status.
macro_rules! codes {
    ($($status:ident: $($code:ident)+;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum S3Code { $($($code,)+)+ }

        impl S3Code {
            fn name_and_status(self) -> (&'static str, StatusCode) {
                match self {
                    $($(Self::$code => (stringify!($code), StatusCode::$status),)+)+
                }
            }
        }
    };
}

codes! {
    BAD_REQUEST: BadDigest BadRequest EntityTooLarge EntityTooSmall IncompleteBody InvalidArgument InvalidBucketName InvalidPart
        InvalidPartOrder InvalidPolicyDocument InvalidRequest InvalidTag InvalidURI KeyTooLongError MalformedPolicy MalformedXML
        InvalidRetentionPeriod InvalidStorageClass MetadataTooLarge RequestTimeout
        AccessControlListNotSupported InvalidBucketAclWithObjectOwnership;
    FORBIDDEN: AccessDenied InvalidAccessKeyId;
    NOT_FOUND: NoSuchBucket NoSuchBucketPolicy NoSuchCORSConfiguration NoSuchKey NoSuchLifecycleConfiguration
        NoSuchPublicAccessBlockConfiguration NoSuchTagSet NoSuchUpload NoSuchWebsiteConfiguration
        ObjectLockConfigurationNotFoundError OwnershipControlsNotFoundError ReplicationConfigurationNotFoundError
        ServerSideEncryptionConfigurationNotFoundError NoSuchObjectLockConfiguration NoSuchVersion;
    METHOD_NOT_ALLOWED: MethodNotAllowed;
    CONFLICT: BucketAlreadyExists BucketAlreadyOwnedByYou BucketNotEmpty ConditionalRequestConflict InvalidBucketState
        OperationAborted;
    LENGTH_REQUIRED: MissingContentLength;
    PRECONDITION_FAILED: PreconditionFailed;
    RANGE_NOT_SATISFIABLE: InvalidRange;
    INTERNAL_SERVER_ERROR: InternalError;
    NOT_IMPLEMENTED: NotImplemented;
    SERVICE_UNAVAILABLE: ServiceUnavailable SlowDown;
    INSUFFICIENT_STORAGE: InsufficientStorage;
}

impl S3Code {
    pub(super) fn because(self, why: impl Display) -> S3Error {
        let (name, status) = self.name_and_status();
        S3Error::new(name, status, why)
    }
}

/// Reason why an S3 request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct S3Error {
    code: &'static str,
    status: StatusCode,
    message: String,
    headers: Vec<(HeaderName, String)>,
    /// Further elements of the document, which some clients read.
    fields: Vec<(&'static str, String)>,
}

impl S3Error {
    fn new(code: &'static str, status: StatusCode, why: impl Display) -> Self {
        Self {
            code,
            status,
            message: printable(bounded_message(why)),
            headers: Vec::new(),
            fields: Vec::new(),
        }
    }

    pub(super) fn with_field(mut self, name: &'static str, text: impl Display) -> Self {
        self.fields.push((name, printable(bounded_message(text))));
        self
    }

    /// `asked`: the range as the request names it.
    pub(super) fn outside_of(object_bytes: u64, asked: Option<&str>) -> Self {
        let error = S3Code::InvalidRange
            .because(format!("the range is outside of the object, which has {object_bytes} bytes"))
            .with_field("RangeRequested", asked.unwrap_or_default())
            .with_field("ActualObjectSize", object_bytes);
        Self { headers: vec![(CONTENT_RANGE, format!("bytes */{object_bytes}"))], ..error }
    }

    /// Names the version for which a condition does not hold.
    pub(super) fn of_revision(self, revision: Revision) -> Self {
        Self { headers: vec![(REVISION, revision.to_string())], ..self }
    }

    /// Names the delete marker that a read has found.
    pub(super) fn of_marker(self, marker: &VersionFacts, written_at: u64) -> Self {
        let modified = http_date(written_at).to_string();
        Self {
            headers: vec![
                (DELETE_MARKER, "true".into()),
                (VERSION_ID, marker.shown_id()),
                (LAST_MODIFIED, modified),
            ],
            ..self
        }
    }

    /// Adapts the error of a put or a copy. Its client knows no upload, and repeats the request only after a 5xx.
    pub(super) fn of_put(self) -> Self {
        if !self.is(S3Code::NoSuchUpload) {
            return self;
        }
        S3Code::ServiceUnavailable.because(
            "the content was discarded, because this node has stalled, or an operator has ended the upload: send it again",
        )
    }

    pub(super) fn not_implemented(what: impl Display) -> Self {
        Self::unsupported(what, "see docs/s3.md")
    }

    /// `advice`: what to use instead.
    pub(super) fn unsupported(what: impl Display, advice: &str) -> Self {
        S3Code::NotImplemented.because(format!("kvnode does not support {what}: {advice}"))
    }

    pub(super) fn code(&self) -> &'static str {
        self.code
    }

    pub(super) fn is(&self, code: S3Code) -> bool {
        self.code == code.name_and_status().0
    }

    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    pub(super) fn message(&self) -> &str {
        &self.message
    }

    pub(super) fn write_fields(&self, xml: &mut XmlWriter) {
        xml.field("Code", self.code).field("Message", &self.message);
    }

    pub(super) fn document(&self, request_id: &str) -> XmlWriter {
        // Some clients recognise an error only without a namespace.
        let mut xml = XmlWriter::without_namespace("Error");
        self.write_fields(&mut xml);
        for (name, text) in &self.fields {
            xml.field(name, text);
        }
        xml.field("RequestId", request_id);
        xml
    }

    pub(super) fn into_response(self, request_id: &str) -> Response {
        let mut response = self.document(request_id).into_response();
        *response.status_mut() = self.status;
        for (name, value) in self.headers {
            set(&mut response, name, value);
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            set(&mut response, RETRY_AFTER, 1);
        }
        // The answer to `HEAD` has no body, and `mc` begins most commands with one.
        if self.status == StatusCode::NOT_IMPLEMENTED {
            set(&mut response, HeaderName::from_static("x-minio-error-code"), self.code);
            set(&mut response, HeaderName::from_static("x-minio-error-desc"), self.message);
        }
        response
    }

    /// Returns the answer in the form of MinIO's admin API.
    pub(super) fn into_json_response(self) -> Response {
        let mut response = json(&serde_json::json!({ "Code": self.code, "Message": self.message }));
        *response.status_mut() = self.status;
        response
    }
}

/// Replaces the characters for which XML has no form. A text may quote a key that has them.
fn printable(text: String) -> String {
    if text.contains(is_outside_of_xml) { text.replace(is_outside_of_xml, "\u{fffd}") } else { text }
}

/// Returns the label of a result in the metrics.
pub(super) fn outcome<T>(result: &Result<T, S3Error>) -> &'static str {
    result.as_ref().map_or_else(S3Error::code, |_| "ok")
}

pub(super) fn no_such_upload() -> S3Error {
    S3Code::NoSuchUpload
        .because("the upload is unknown, was completed or aborted, or has expired: begin a new one")
}

impl Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl From<Error> for S3Error {
    fn from(error: Error) -> Self {
        let code = match (&error, error.cause()) {
            _ if error.may_have_happened() => S3Code::InternalError,
            (_, Some(Cause::UnknownToken)) => S3Code::InvalidAccessKeyId,
            (
                _,
                Some(
                    Cause::DiskFull | Cause::TooManyUploads | Cause::TooManyUploadBytes | Cause::QuotaReached,
                ),
            ) => S3Code::InsufficientStorage,
            (_, Some(Cause::NoSuchVersion)) => S3Code::NoSuchVersion,
            (_, Some(Cause::DeleteMarker)) => S3Code::MethodNotAllowed,
            (_, Some(Cause::BucketState)) => S3Code::InvalidBucketState,
            (_, Some(Cause::BucketClosed)) => S3Code::OperationAborted,
            (_, Some(Cause::BucketNotEmpty)) => S3Code::BucketNotEmpty,
            (_, Some(Cause::UploadEnded)) => return no_such_upload(),
            (_, Some(Cause::FeatureOff | Cause::GroupDetached | Cause::KeysLost)) => {
                S3Code::ServiceUnavailable
            }
            (Error::Refused { .. }, _) => S3Code::PreconditionFailed,
            (Error::Denied(_), _) => S3Code::AccessDenied,
            (Error::TooLarge { limit: Limit::Key, .. }, _) => S3Code::KeyTooLongError,
            (Error::TooLarge { .. }, _) => S3Code::EntityTooLarge,
            (Error::Invalid(_), _) => S3Code::InvalidArgument,
            (Error::Content(_), _) => S3Code::IncompleteBody,
            (Error::Failed(_) | Error::Corrupt(_) | Error::Protocol { .. }, _) => S3Code::InternalError,
            _ => S3Code::SlowDown,
        };
        match error {
            // The code says what the start of these texts would.
            Error::Failed(why) | Error::Invalid(why) | Error::Denied(why) => code.because(why),
            _ => code.because(error),
        }
    }
}

/// Converts the refusals that both APIs share.
impl From<HttpError> for S3Error {
    fn from(error: HttpError) -> Self {
        let code = if error.status == StatusCode::BAD_REQUEST {
            S3Code::InvalidRequest
        } else {
            S3Code::AccessDenied
        };
        code.because(error.message())
    }
}

impl From<SignatureError> for S3Error {
    fn from(error: SignatureError) -> Self {
        Self::new(error.code(), error.status(), error)
    }
}

impl From<CodingError> for S3Error {
    fn from(error: CodingError) -> Self {
        Self::new(error.s3_code(), error.s3_status(), error)
    }
}

impl From<BodyError> for S3Error {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Broken(_) => S3Code::IncompleteBody.because(error),
            BodyError::Slow(_) => S3Code::RequestTimeout.because(error),
            BodyError::NoMemory => S3Code::SlowDown.because(error),
            BodyError::Coding(error) => error.into(),
        }
    }
}

impl From<StoreBodyError> for S3Error {
    fn from(error: StoreBodyError) -> Self {
        match error {
            StoreBodyError::Body(error) => error.into(),
            StoreBodyError::Call(error) => error.into(),
            StoreBodyError::AboveLimit { length, max } => S3Code::EntityTooLarge
                .because(error)
                .with_field("ProposedSize", length)
                .with_field("MaxSizeAllowed", max),
            StoreBodyError::NoSpace { .. } => S3Code::InsufficientStorage.because(error),
        }
    }
}
