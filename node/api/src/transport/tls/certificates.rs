//! Certificates and keys in PEM format, in files or in memory.

use std::{
    fmt,
    io::Read,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::SystemTime,
};

use tokio_rustls::rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

/// Maximum size of a file, in bytes. Without it, a wrong path such as `/dev/zero` would be read for ever.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Certificates for TLS: those of the CA that this side trusts, and optionally one of its own. Clones share
/// the content of files that can be read only once, such as pipes.
///
/// ```
/// use kv_api::transport::Tls;
///
/// let tls = Tls::ca_file("certs/ca.crt");
/// let tls = tls.certificate_files("certs/client.crt", "certs/client.key");
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Tls {
    ca: Pem,
    /// Certificate of this side, and its private key.
    own: Option<(Pem, Pem)>,
    /// Certificate of a node for browsers, and its private key.
    public: Option<(Pem, Pem)>,
}

/// A certificate chain and its private key.
pub(super) type CertifiedKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Modification time and length of a file; `None`: it cannot be read.
pub(super) type FileState = Option<(SystemTime, u64)>;

impl Tls {
    /// Trusts the certificates in a file.
    pub fn ca_file(path: impl Into<PathBuf>) -> Self {
        Self { ca: Pem::file(path), own: None, public: None }
    }

    /// Trusts the certificates in a PEM text.
    pub fn ca_pem(text: impl Into<Vec<u8>>) -> Self {
        Self { ca: Pem::memory(text), own: None, public: None }
    }

    /// Presents the certificate in a file to the other side. `key` is the file with its private key.
    pub fn certificate_files(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { own: Some((Pem::file(certificate), Pem::file(key))), ..self }
    }

    /// Presents the certificate in a PEM text to the other side. `key` is the text with its private key.
    pub fn certificate_pem(self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self { own: Some((Pem::memory(certificate), Pem::memory(key))), ..self }
    }

    /// Makes a node present this certificate to HTTP clients that ask for one of its names. Any CA may have issued it.
    #[doc(hidden)]
    pub fn public_files(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { public: Some((Pem::file(certificate), Pem::file(key))), ..self }
    }

    /// Reads the certificate for browsers and its key. Also returns its name, for messages.
    pub(super) fn public(&self) -> Result<Option<(CertifiedKey, String)>, String> {
        let Some((certificate, key)) = &self.public else { return Ok(None) };
        Ok(Some(((certificate.certificates()?, key.private_key()?), certificate.to_string())))
    }

    /// Reads the certificates of the CA. There can be several, while the CA is replaced.
    pub(super) fn authorities(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        self.ca.certificates()
    }

    /// Returns a set that trusts these certificates of the CA.
    pub(super) fn roots(&self, authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        for certificate in authorities {
            roots.add(certificate.clone()).map_err(|error| format!("{}: {error}", self.ca))?;
        }
        Ok(roots)
    }

    /// Reads the own certificate and its key.
    pub(super) fn own(&self) -> Result<Option<CertifiedKey>, String> {
        let Some((certificate, key)) = &self.own else { return Ok(None) };
        Ok(Some((certificate.certificates()?, key.private_key()?)))
    }

    /// Returns the name of the own certificate, for messages.
    pub(super) fn own_name(&self) -> String {
        self.own.as_ref().map_or_else(String::new, |(certificate, _)| certificate.to_string())
    }

    /// Returns the state of all files. If it differs from an earlier one, a file has changed.
    pub(super) fn files(&self) -> Vec<FileState> {
        let own = self.own.iter().chain(&self.public).flat_map(|(certificate, key)| [certificate, key]);
        own.chain([&self.ca]).filter_map(Pem::file_state).collect()
    }
}

/// Source of a PEM text.
#[derive(Clone)]
enum Pem {
    File {
        path: PathBuf,
        /// Content of a pipe or another special file, which can perhaps be read only once.
        once: Arc<OnceLock<Result<Vec<u8>, String>>>,
    },
    Memory(Arc<[u8]>),
}

impl Pem {
    fn file(path: impl Into<PathBuf>) -> Self {
        Self::File { path: path.into(), once: Arc::default() }
    }

    fn memory(text: impl Into<Vec<u8>>) -> Self {
        let text: Vec<u8> = text.into();
        Self::Memory(text.into())
    }

    /// Returns the text, without the byte order marks that some editors put at the start of each file.
    fn read(&self) -> Result<Vec<u8>, String> {
        let bytes = self.read_bytes()?;
        let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
        match bytes[..] {
            _ if text.contains("-----BEGIN") => Ok(text.into_bytes()),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(format!("{self} is in UTF-16: save it as UTF-8")),
            // The tag of a sequence.
            [0x30, ..] if !bytes.is_ascii() => Err(format!(
                "{self} is binary (DER or PKCS #12), not PEM: convert it with `openssl x509 -inform der`, `openssl pkey \
                 -inform der` or `openssl pkcs12 -nodes`"
            )),
            _ => Ok(text.into_bytes()),
        }
    }

    fn read_bytes(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::File { path, once } if is_special(path) => {
                once.get_or_init(|| self.read_file(path)).clone()
            }
            Self::File { path, .. } => self.read_file(path),
            Self::Memory(text) => Ok(text.to_vec()),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "certificates are in no data directory")]
    fn read_file(&self, path: &Path) -> Result<Vec<u8>, String> {
        let mut text = Vec::new();
        let read =
            std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text));
        read.map_err(|error| format!("cannot read {self}: {error}"))?;
        if text.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("{self} is longer than 1 MiB"));
        }
        Ok(text)
    }

    /// Returns `None` for a text in memory, and for a file that is read only once.
    #[expect(clippy::disallowed_methods, reason = "certificates are in no data directory")]
    fn file_state(&self) -> Option<FileState> {
        let Self::File { path, .. } = self else { return None };
        if is_special(path) {
            return None;
        }
        let metadata = std::fs::metadata(path).ok();
        Some(metadata.and_then(|metadata| Some((metadata.modified().ok()?, metadata.len()))))
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let text = self.read()?;
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
        let found = found.map_err(|error| self.unusable(&error))?;
        if found.is_empty() {
            return Err(format!("{self} has no certificate (-----BEGIN CERTIFICATE-----)"));
        }
        Ok(found)
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let text = self.read()?;
        let is_encrypted =
            |line: &str| line.contains("BEGIN ENCRYPTED") || line.starts_with("Proc-Type: 4,ENCRYPTED");
        if String::from_utf8_lossy(&text).lines().any(is_encrypted) {
            return Err(format!(
                "{self} is encrypted: remove the password with `openssl pkey -in FILE -out NEW`"
            ));
        }
        PrivateKeyDer::from_pem_slice(&text).map_err(|error| match error {
            pem::Error::NoItemsFound => format!("{self} has no private key (-----BEGIN PRIVATE KEY-----)"),
            error => self.unusable(&error),
        })
    }

    /// Describes an error in the text. Never shows a line of it: the line may contain a private key.
    fn unusable(&self, error: &pem::Error) -> String {
        // If the text has no line breaks, `end_marker` is all of it, including the key.
        let is_name = |marker: &[u8]| marker.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b' ');
        match error {
            pem::Error::MissingSectionEnd { end_marker } if is_name(end_marker) => {
                format!("{self} is incomplete: END {} is missing", end_marker.escape_ascii())
            }
            pem::Error::MissingSectionEnd { .. } | pem::Error::IllegalSectionStart { .. } => {
                format!("{self} has a damaged line with -----BEGIN: copy it again, with its line breaks")
            }
            error => format!("{self}: {error}"),
        }
    }
}

impl fmt::Display for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, .. } => path.display().fmt(f),
            Self::Memory(_) => f.write_str("the PEM text"),
        }
    }
}

/// Returns true for a pipe, or another file that is not regular. Such a file can perhaps be read only once.
#[expect(clippy::disallowed_methods, reason = "certificates are in no data directory")]
fn is_special(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file())
}

/// Leaves out the content, which may be a private key.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::fd::AsRawFd as _};

    use super::*;

    /// Catches: a second read of a pipe, as for the second client of a program.
    #[test]
    fn a_pipe_is_read_once() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(b"text").unwrap();
        drop(writer);
        let tls = Tls::ca_file(format!("/dev/fd/{}", reader.as_raw_fd()));
        for tls in [tls.clone(), tls] {
            assert_eq!(tls.ca.read().unwrap(), b"text");
            assert!(tls.files().is_empty(), "it never changes");
        }
    }

    #[test]
    fn other_encodings_are_named() {
        for (bytes, name) in [(&b"\x30\x82\x01\x0a"[..], "DER"), (b"\xff\xfe-\0-\0", "UTF-16")] {
            assert!(Pem::memory(bytes).certificates().unwrap_err().contains(name));
            assert!(Pem::memory(bytes).private_key().unwrap_err().contains(name));
        }
    }

    /// Catches: an error that contains a private key whose line breaks are missing.
    #[test]
    fn damaged_text_is_explained_without_its_content() {
        for (text, why) in [
            ("-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n", "is incomplete: END PRIVATE KEY is missing"),
            ("-----BEGIN PRIVATE KEY-----c2VjcmV0-----END PRIVATE KEY-----", "with its line breaks"),
            ("-----BEGIN PRIVATE KEY-----c2VjcmV0", "with its line breaks"),
            ("", "has no private key"),
            ("-----BEGIN ENCRYPTED PRIVATE KEY-----\nc2VjcmV0\n", "is encrypted: remove"),
            ("-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nc2VjcmV0\n", "is encrypted: remove"),
            ("\u{feff}-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n", "is incomplete"),
        ] {
            let error = Pem::memory(text).private_key().err().unwrap();
            assert!(error.contains(why) && !error.contains("c2VjcmV0"), "{text:?}: {error}");
        }
        let half = "-----BEGIN CERTIFICATE-----\nMIIB\n";
        let error = Pem::memory(half).certificates().err().unwrap();
        assert!(error.ends_with("is incomplete: END CERTIFICATE is missing"), "{error}");
    }
}
