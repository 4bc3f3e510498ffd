//! Tells a missing object from a store that refuses a request, and from one that does not answer.

use std::io;

use kv_vfs::ObjectErrorKind;
use object_store::Error;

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
}

impl Failed {
    pub(crate) fn unreachable(cause: impl Into<String>) -> Self {
        Self { kind: ObjectErrorKind::Unreachable, cause: cause.into() }
    }

    /// Returns true if the last attempt of the library has timed out.
    pub(crate) fn is_timeout(&self) -> bool {
        self.cause.contains("HTTP error: ") && self.cause.contains("operation timed out")
    }

    /// Returns true if the object ends before the requested range begins.
    pub(crate) fn is_after_end(&self) -> bool {
        AFTER_END.iter().any(|part| self.cause.contains(part))
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        let cause = with_causes(&error);
        let has = |parts: &[&str]| parts.iter().any(|part| cause.contains(part));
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
            _ => ObjectErrorKind::Unreachable,
        };
        Self { kind, cause }
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Error::Generic { store: "LocalFileSystem", source: error.into() }.into()
    }
}

/// Returns the kinds of the errors of the operating system among the causes.
fn io_kinds(error: &Error) -> impl Iterator<Item = io::ErrorKind> {
    let causes = std::iter::successors(std::error::Error::source(error), |error| error.source());
    causes.filter_map(|cause| cause.downcast_ref()).map(io::Error::kind)
}

/// Returns true if a directory has no such file.
fn is_missing_in_directory(error: &Error) -> bool {
    io_kinds(error).any(|kind| kind == io::ErrorKind::NotFound)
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
    let causes = std::iter::successors(error.source(), |error| error.source());
    let text = causes.fold(error.to_string(), |text, cause| match cause.to_string() {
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
}
