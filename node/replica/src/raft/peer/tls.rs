//! Reasons why TLS with other nodes fails.

use kv_api::transport::{PreambleError, TlsError};

/// Describes why this node cannot connect to another one. The texts of [`TlsError`] are for clients, which
/// have other options.
pub(crate) fn explain(error: &PreambleError) -> String {
    let reason = match error {
        PreambleError::Io(error) => TlsError::of(error),
        _ => None,
    };
    match reason {
        Some(TlsError::Required) => {
            "the other node uses TLS, and this one does not: start this node with --tls-cert, --tls-key and \
             --tls-ca"
                .into()
        }
        Some(TlsError::NotOffered) => {
            "this node uses TLS, and the other one does not: start all nodes with --tls-cert, --tls-key and \
             --tls-ca, or none"
                .into()
        }
        Some(TlsError::UnknownCa) => {
            "the certificate of the other node was not issued by the CA in --tls-ca of this node: all nodes \
             need certificates of the same CA"
                .into()
        }
        Some(TlsError::Expired) => {
            "the certificate of the other node has expired or is not valid yet: replace it, or correct the clock"
                .into()
        }
        Some(TlsError::WrongName(why)) => {
            format!("{why}: the other node needs a certificate with this name, see `kvadmin certs create`")
        }
        Some(TlsError::Refused(alert)) if alert == "CertificateExpired" => {
            "the certificate of this node has expired: replace the file in --tls-cert".into()
        }
        Some(TlsError::Refused(alert)) => format!(
            "the other node refuses the certificate of this one ({alert}): all nodes need valid certificates \
             of the same CA in --tls-cert"
        ),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// Catches: advice for clients in the log of a node.
    #[test]
    fn reasons_name_the_settings_of_a_node() {
        let explain = |reason: TlsError| explain(&io::Error::from(reason).into());
        assert!(explain(TlsError::Required).contains("start this node with --tls-cert"));
        let expired = explain(TlsError::Refused("CertificateExpired".into()));
        assert_eq!(expired, "the certificate of this node has expired: replace the file in --tls-cert");
        for reason in [
            TlsError::Required,
            TlsError::NotOffered,
            TlsError::UnknownCa,
            TlsError::Expired,
            TlsError::WrongName("no name".into()),
            TlsError::Refused("UnknownCA".into()),
        ] {
            let why = explain(reason);
            let words_for_clients = ["Builder", "pass ", "connect to a name", "this side"];
            assert!(words_for_clients.iter().all(|text| !why.contains(text)), "{why}");
        }
        assert_eq!(super::explain(&PreambleError::Closed), PreambleError::Closed.to_string());
    }
}
