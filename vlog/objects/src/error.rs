//! Tells a missing object from a store that refuses a request, and from one that does not answer.

use std::io;

use kv_vfs::ObjectErrorKind;
use object_store::Error;
use object_store::client::{HttpError, HttpErrorKind};

/// Parts of answers that need an operator. The library has no kind for the answers to listings and to deletions of
/// several objects, and it takes a missing bucket for a missing object.
const DENIED: [&str; 9] = [
    "401 Unauthorized",
    "403 Forbidden",
    "AccessDenied",
    "ExpiredToken",
    "InvalidToken",
    "NoSuchBucket",
    "ContainerNotFound",
    "bucket does not exist",
    "container does not exist",
];
/// Parts of answers with the status 404 which prove that the object is missing. Proxies send this status, too. Azure has
/// a code of its own for copies, and the library drops the code of one deletion in a batch.
const MISSING: [&str; 4] =
    ["NoSuchKey", "BlobNotFound", "CannotVerifyCopySource", "Bulk delete request failed for key"];
/// Codes of objects that a lifecycle rule has archived.
const ARCHIVED: [&str; 2] = ["InvalidObjectState", "BlobArchived"];
/// Parts of the answers to a read that begins after the end of its object: from a server, and from a directory.
const AFTER_END: [&str; 2] = ["416 Range Not Satisfiable", "but object was only"];

/// Parts of the errors about the certificate of a server, each with its remedy.
const OF_CERTIFICATES: [(&str, &str); 4] = [
    (
        "No CA certificates were loaded",
        "install ca-certificates, or name a file in PEM format in SSL_CERT_FILE",
    ),
    (
        "CaUsedAsEndEntity",
        "the server's self-signed certificate is marked as a CA: create it again with `openssl req -x509 -addext \
         basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST ...` (for an address, IP:ADDRESS), and \
         name the new one in SSL_CERT_FILE",
    ),
    ("UnknownIssuer", "name the server's CA, or its self-signed certificate, in SSL_CERT_FILE"),
    (
        "certificate not valid for",
        "the host of the endpoint must be among the subject alternative names of the certificate",
    ),
];

/// Kind and cause of a failed request.
#[derive(Debug)]
pub(crate) struct Failed {
    pub kind: ObjectErrorKind,
    pub cause: String,
    /// True if the last attempt of the library has timed out.
    pub is_timeout: bool,
    /// True if the object ends before the requested range begins.
    pub is_after_end: bool,
}

impl Failed {
    pub(crate) fn new(kind: ObjectErrorKind, cause: String) -> Self {
        Self { kind, cause, is_timeout: false, is_after_end: false }
    }

    pub(crate) fn unreachable(cause: impl Into<String>) -> Self {
        Self::new(ObjectErrorKind::Unreachable, cause.into())
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        let cause = with_causes(&error);
        let answer = answer_in(&error).unwrap_or_default();
        let has = |parts: &[&str]| parts.iter().any(|part| answer.contains(part));
        let kind = match &error {
            _ if has(&ARCHIVED) => ObjectErrorKind::NotFound,
            _ if has(&DENIED) || is_refused_by_directory(&error) => ObjectErrorKind::Denied,
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => ObjectErrorKind::Denied,
            Error::NotFound { .. } if has(&MISSING) || is_missing_in_directory(&error) => {
                ObjectErrorKind::NotFound
            }
            Error::NotFound { .. } => {
                let advice = "this answer names no missing object, so check the endpoint and any proxy";
                return Self::unreachable(format!("{cause}; {advice}"));
            }
            _ if is_directory_full(&error) => ObjectErrorKind::Full,
            _ => ObjectErrorKind::Unreachable,
        };
        let is_timeout = causes(&error)
            .filter_map(|cause| cause.downcast_ref())
            .map(HttpError::kind)
            .any(|kind| kind == HttpErrorKind::Timeout);
        Self { kind, cause, is_timeout, is_after_end: has(&AFTER_END) }
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Error::Generic { store: "LocalFileSystem", source: error.into() }.into()
    }
}

/// Returns the causes of an error, the innermost one last.
fn causes(error: &dyn std::error::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |error| error.source())
}

/// Returns the answer of the store, which the library offers only as the text of the innermost cause. The outer texts and
/// the errors of the operating system are left out, because their URLs and paths may contain any word.
fn answer_in(error: &Error) -> Option<String> {
    causes(error).last().filter(|cause| !cause.is::<io::Error>()).map(ToString::to_string)
}

/// Returns the kinds of the errors of the operating system among the causes.
fn io_kinds(error: &Error) -> impl Iterator<Item = io::ErrorKind> {
    causes(error).filter_map(|cause| cause.downcast_ref()).map(io::Error::kind)
}

/// Returns true if a directory has no such file.
fn is_missing_in_directory(error: &Error) -> bool {
    io_kinds(error).any(|kind| kind == io::ErrorKind::NotFound)
}

/// Returns true if the disk of a directory has no free space.
fn is_directory_full(error: &Error) -> bool {
    causes(error).filter_map(|cause| cause.downcast_ref()).any(kv_vfs::is_full)
}

/// Returns true if a directory refuses the request.
fn is_refused_by_directory(error: &Error) -> bool {
    io_kinds(error).any(|kind| {
        matches!(
            kind,
            io::ErrorKind::PermissionDenied
                | io::ErrorKind::ReadOnlyFilesystem
                | io::ErrorKind::NotADirectory
        )
    })
}

/// Returns the text of an error with the causes that it does not contain yet, and the remedy for a certificate.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let text = causes(error).fold(error.to_string(), |text, cause| match cause.to_string() {
        cause if text.contains(&cause) => text,
        cause => format!("{text}: {cause}"),
    });
    match OF_CERTIFICATES.iter().find(|(part, _)| text.contains(part)) {
        Some((_, advice)) => format!("{text}; {advice}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_certificate_comes_with_a_remedy() {
        let cause = |text| Failed::from(io::Error::other(format!("invalid peer certificate: {text}"))).cause;
        assert!(cause("Other(OtherError(CaUsedAsEndEntity))").contains("CA:FALSE"));
        assert!(cause("UnknownIssuer").contains("SSL_CERT_FILE"));
    }

    /// Catches: "builder error" instead of the reason; a reason that is printed twice.
    #[test]
    fn errors_name_their_causes() {
        #[derive(Debug)]
        struct Outer(std::io::Error);
        impl std::fmt::Display for Outer {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("cannot send")
            }
        }
        impl std::error::Error for Outer {
            fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
                Some(&self.0)
            }
        }
        let inner = Outer(std::io::Error::other("no certificates"));
        let error = Error::Generic { store: "S3", source: Box::new(inner) };
        assert_eq!(with_causes(&error), "Generic S3 error: cannot send: no certificates");
    }

    /// Catches: an object that counts as lost or forbidden because of the name of its folder.
    #[test]
    fn path_does_not_pass_for_an_answer() {
        for folder in ["NoSuchKey", "BlobArchived", "AccessDenied"] {
            let of_proxy = Error::NotFound { path: format!("{folder}/1"), source: "404 Not Found".into() };
            assert_eq!(Failed::from(of_proxy).kind, ObjectErrorKind::Unreachable, "{folder}");
            let of_disk = io::Error::other(format!("cannot read /{folder}/1"));
            assert_eq!(Failed::from(of_disk).kind, ObjectErrorKind::Unreachable, "{folder}");
        }
    }

    /// Catches: a silent store that counts as alive, after the library has reworded its error.
    #[test]
    fn timeout_is_known_by_its_kind() {
        let is_timeout = |kind, text: &str| {
            let source = HttpError::new(kind, io::Error::other(text)).into();
            Failed::from(Error::Generic { store: "S3", source }).is_timeout
        };
        assert!(is_timeout(HttpErrorKind::Timeout, "too late"));
        assert!(!is_timeout(HttpErrorKind::Decode, "operation timed out"));
    }

    /// Catches: a full directory that passes for one that does not answer; a path that passes for a full disk.
    #[test]
    fn full_directory_is_recognised_by_its_error_code() {
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            assert_eq!(Failed::from(io::Error::from(kind)).kind, ObjectErrorKind::Full);
        }
        assert_eq!(Failed::from(io::Error::other("/a (os error 28)")).kind, ObjectErrorKind::Unreachable);
    }
}
