//! TLS 1.2 and 1.3 around any byte stream, with rustls and the cryptography of ring.
//!
//! - [`certificates`]: certificates and keys, in files or in memory
//! - [`context`]: the certificates in use; changed files replace them
//! - [`stream`]: the handshake, of incoming and of outgoing connections
//!
//! A certificate can name nodes: node 3 has the DNS name `kvnode-3` among the subject alternative names.
//!
//! Nodes and this client resume no sessions, so each of their connections checks the certificates anew. HTTP clients may.

pub mod certificates;
pub mod context;
mod public;
pub mod stream;

use std::{io, sync::Arc};

use tokio_rustls::rustls::{
    AlertDescription as Alert, CertificateError as Invalid, Error, InvalidMessage as Message,
    pki_types::CertificateDer,
};
use webpki::EndEntityCert;

pub use certificates::Tls;
pub use context::TlsContext;
pub use stream::{TlsAcceptor, TlsDialer};

/// First byte of a TLS connection: the type of a handshake record. No other protocol of a node begins with
/// it.
pub(super) const HANDSHAKE: u8 = 0x16;

/// Nodes as which the other side of a connection may act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedNodes {
    /// Any node: the other side has proved the cluster secret.
    Any,
    /// The nodes that the certificate of the other side names; none without a certificate.
    Named(Arc<[u64]>),
}

impl AllowedNodes {
    /// Returns true if the other side may act as this node.
    #[must_use]
    pub fn contains(&self, node_id: u64) -> bool {
        match self {
            Self::Any => true,
            Self::Named(nodes) => nodes.contains(&node_id),
        }
    }

    /// Returns the first node that the certificate of the other side names; `None`: it names none, or the
    /// connection has no TLS.
    #[must_use]
    pub fn first(&self) -> Option<u64> {
        match self {
            Self::Any => None,
            Self::Named(nodes) => nodes.first().copied(),
        }
    }

    /// Returns true if the other side must not act as any node.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Named(nodes) if nodes.is_empty())
    }
}

/// Returns the name of a node in its certificate.
#[must_use]
pub fn node_name(node_id: u64) -> String {
    format!("kvnode-{node_id}")
}

/// Returns the numbers of the nodes that a certificate names.
fn named_nodes(certificate: &CertificateDer<'_>) -> Vec<u64> {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    certificate.valid_dns_names().filter_map(node_id).collect()
}

fn node_id(name: &str) -> Option<u64> {
    let id = name.strip_prefix("kvnode-")?.parse().ok()?;
    // Only one spelling counts: `kvnode-03` is not the name of node 3.
    (node_name(id) == name).then_some(id)
}

/// Reason why this side cannot use TLS with a node, or must use it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The node uses TLS, and this side does not.
    #[error("the node expects TLS: pass --tls-ca (a program: Builder::tls)")]
    Required,
    /// This side uses TLS, and the node does not.
    #[error(
        "the node does not use TLS: connect without --tls-ca, or start the node with --tls-cert, --tls-key \
         and --tls-ca (a program: leave out Builder::tls)"
    )]
    NotOffered,
    /// No trusted CA has issued the certificate of the node.
    #[error(
        "the certificate of the node was not issued by the CA in --tls-ca: pass the ca.crt of this cluster \
         (a program: Builder::tls)"
    )]
    UnknownCa,
    /// The certificate of the node is not valid at this time.
    #[error("the certificate of the node has expired or is not valid yet: replace it, or correct the clock")]
    Expired,
    /// The certificate of the node does not contain the expected name or address.
    #[error("{0}: connect to a name in the certificate, or create a certificate with this name")]
    WrongName(String),
    /// The node does not accept the certificate of this side.
    #[error(
        "the node refuses the certificate of this side ({0}): pass a valid one of the cluster's CA with \
         --tls-cert and --tls-key"
    )]
    Refused(String),
    /// Another reason.
    #[error("TLS failed: {0}")]
    Failed(String),
}

impl TlsError {
    /// Returns the reason if `error` is a failure of TLS.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl From<&Error> for TlsError {
    fn from(error: &Error) -> Self {
        match error {
            Error::InvalidMessage(Message::InvalidContentType) => Self::NotOffered,
            Error::InvalidCertificate(why) => match why {
                Invalid::UnknownIssuer | Invalid::BadSignature => Self::UnknownCa,
                Invalid::Other(other) if is_self_signed(&*other.0) => Self::UnknownCa,
                Invalid::Expired
                | Invalid::ExpiredContext { .. }
                | Invalid::NotValidYet
                | Invalid::NotValidYetContext { .. } => Self::Expired,
                Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
                    Self::WrongName(why.to_string())
                }
                _ => Self::Failed(error.to_string()),
            },
            Error::AlertReceived(
                alert @ (Alert::UnknownCA
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::CertificateRequired
                | Alert::AccessDenied
                | Alert::DecryptError),
            ) => Self::Refused(format!("{alert:?}")),
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Returns true if the certificate was refused because it is self-signed and may also sign others, as those
/// of `openssl req -x509` may.
fn is_self_signed(why: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    matches!(why.downcast_ref::<webpki::Error>(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Replaces an error of rustls by one that says what to do. Other errors stay as they are.
pub(super) fn explained(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()).map(TlsError::from);
    cause.map_or(error, io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_stands_for_a_node() {
        assert_eq!(node_id("kvnode-3"), Some(3));
        for name in ["kvnode-03", "kvnode-+3", "kvnode-", "kvnode-3.example.org", "*.example.org", "3"] {
            assert_eq!(node_id(name), None, "{name}");
        }
    }
}
