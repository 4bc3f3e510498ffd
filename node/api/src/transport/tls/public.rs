//! The certificate of a node for browsers. Its connections ask for no client certificate, so they never act as a node.

use std::sync::Arc;

use tokio_rustls::rustls::{
    ServerConfig,
    pki_types::{CertificateDer, ServerName},
    server::ClientHello,
};
use webpki::EndEntityCert;

use super::{context::not_after, node_id};

pub(super) struct PublicCertificate {
    config: Arc<ServerConfig>,
    certificate: CertificateDer<'static>,
    /// Certificate of the node in its cluster.
    own: Option<CertificateDer<'static>>,
}

impl PublicCertificate {
    pub(super) fn new(
        config: ServerConfig,
        chain: &[CertificateDer<'static>],
        own_chain: &[CertificateDer<'static>],
    ) -> Result<Self, String> {
        let has_names = |certificate: &&CertificateDer<'_>| {
            EndEntityCert::try_from(*certificate)
                .is_ok_and(|parsed| parsed.valid_dns_names().next().is_some())
        };
        let certificate = chain.first().filter(has_names).ok_or(
            "its first certificate has no host name among its subject alternative names, so no browser would get it",
        )?;
        Ok(Self {
            config: Arc::new(config),
            certificate: certificate.clone(),
            own: own_chain.first().cloned(),
        })
    }

    /// Returns `None` for a client that expects the certificate of the cluster.
    pub(super) fn config_for(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        let name = hello.server_name().filter(|name| node_id(name).is_none())?;
        // If both certificates have the name, the offered protocols tell HTTP clients from those of kvnode.
        let is_for_own = hello.alpn().is_none() && self.own.as_ref().is_some_and(|own| has_name(own, name));
        (has_name(&self.certificate, name) && !is_for_own).then(|| self.config.clone())
    }

    pub(super) fn expiry(&self) -> Option<u64> {
        not_after(&self.certificate)
    }
}

fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let parsed = EndEntityCert::try_from(certificate).ok().zip(ServerName::try_from(name).ok());
    parsed.is_some_and(|(certificate, name)| certificate.verify_is_valid_for_subject_name(&name).is_ok())
}
