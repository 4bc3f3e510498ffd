//! The certificates in use, as configurations of rustls. Changed files replace them while the program runs.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RwLock};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, UnixTime},
    server::{ClientHello, NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};

use super::{
    TlsError,
    certificates::{CertifiedKey, FileState, Tls},
    named_nodes, node_name,
    public::PublicCertificate,
};

/// Minimum time between two checks for changed files.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const USABLE_KEYS: &str = "use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519";

const REVERSED: &str = "has its chain in reverse order: put the own certificate first, and then its issuers";

/// Certificates in use. Clones share them. Connections that are open keep the certificates with which they
/// began.
#[derive(Clone)]
pub struct TlsContext(Arc<Inner>);

struct Inner {
    source: Tls,
    /// Number of the node that uses these certificates; `None`: a client.
    node_id: Option<u64>,
    current: RwLock<Configs>,
    /// State of the files at the last attempt to load them, successful or not.
    files: Mutex<Vec<FileState>>,
    /// Time of the last check for changed files.
    checked: Mutex<Instant>,
    /// See [`TlsContext::changes`].
    changes: AtomicU64,
}

#[derive(Clone)]
struct Configs {
    client: Arc<ClientConfig>,
    /// Configuration for outgoing connections without the own certificate.
    anonymous: Arc<ClientConfig>,
    /// Configuration for incoming connections; `None`: there is no own certificate.
    server: Option<Arc<ServerConfig>>,
    public: Option<Arc<PublicCertificate>>,
    /// See [`TlsContext::certificate_expiry`].
    expiry: Option<UnixTime>,
    /// See [`TlsContext::ca_expiry`].
    ca_expiry: Option<u64>,
}

impl TlsContext {
    /// Loads the certificates of a client.
    ///
    /// # Errors
    /// A message that names the file that cannot be used.
    pub fn client(source: Tls) -> Result<Self, String> {
        Self::load(source, None)
    }

    /// Loads the certificates of a node, and checks that other nodes will accept them.
    ///
    /// # Errors
    /// A message that names the file that cannot be used.
    pub fn node(source: Tls, node_id: u64) -> Result<Self, String> {
        Self::load(source, Some(node_id))
    }

    fn load(source: Tls, node_id: Option<u64>) -> Result<Self, String> {
        // Taken before the files are read, so that the next check notices a change between the two steps.
        let files = source.files();
        let current = Configs::load(&source, node_id)?;
        Ok(Self(Arc::new(Inner {
            source,
            node_id,
            current: RwLock::new(current),
            files: Mutex::new(files),
            checked: Mutex::new(Instant::now()),
            changes: AtomicU64::new(0),
        })))
    }

    /// Reads the files again if they have changed. Checks this at most once per [`CHECK_INTERVAL`], on a
    /// thread for blocking work. If the new certificates are not valid, the old ones stay in use.
    pub async fn refresh(&self) {
        if self.is_check_due() {
            let context = self.clone();
            // The error means that the runtime stops.
            let _ = tokio::task::spawn_blocking(move || context.reload()).await;
        }
    }

    fn is_check_due(&self) -> bool {
        let mut checked = self.0.checked.lock();
        let is_due = checked.elapsed() >= CHECK_INTERVAL;
        if is_due {
            *checked = Instant::now();
        }
        is_due
    }

    fn reload(&self) {
        let Inner { source, node_id, current, files, changes, .. } = &*self.0;
        let mut files = files.lock();
        let files_now = source.files();
        if *files == files_now {
            return;
        }
        *files = files_now;
        match Configs::load(source, *node_id) {
            Ok(new) => {
                *current.write() = new;
                changes.fetch_add(1, Ordering::Release);
                tracing::info!("the changed TLS certificates are in use");
            }
            Err(why) => {
                tracing::warn!(
                    "the changed TLS certificates are not valid, so the old ones stay in use: {why}"
                );
            }
        }
    }

    /// Returns how often changed files have replaced the certificates in use.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.0.changes.load(Ordering::Acquire)
    }

    /// Returns the time until which others accept the own certificate, as a Unix timestamp in seconds.
    /// `None`: there is no own certificate, or others refuse it for another reason.
    #[must_use]
    pub fn certificate_expiry(&self) -> Option<u64> {
        self.current().expiry.map(|time| time.as_secs())
    }

    /// Returns the time at which the CA of the own certificate expires, as a Unix timestamp in seconds.
    /// `None`: see [`certificate_expiry`](Self::certificate_expiry).
    ///
    /// Other certificates in the file of the CA do not count. If several belong to the own certificate,
    /// because the CA was renewed with the same key, the latest expiry counts.
    #[must_use]
    pub fn ca_expiry(&self) -> Option<u64> {
        self.current().ca_expiry
    }

    /// Returns the time at which the certificate for browsers expires, as a Unix timestamp in seconds.
    #[doc(hidden)]
    #[must_use]
    pub fn public_expiry(&self) -> Option<u64> {
        self.current().public?.expiry()
    }

    fn current(&self) -> Configs {
        self.0.current.read().clone()
    }

    /// Returns the configuration for outgoing connections.
    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        self.current().client
    }

    /// Returns the configuration for outgoing connections without the own certificate.
    pub(super) fn anonymous_config(&self) -> Arc<ClientConfig> {
        self.current().anonymous
    }

    /// Returns the configuration for an incoming connection; `None`: there is no own certificate.
    pub(super) fn server_config(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        let Configs { server, public, .. } = self.current();
        public.and_then(|public| public.config_for(hello)).or(server)
    }
}

impl fmt::Debug for TlsContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsContext").field(&self.0.source).finish()
    }
}

impl Configs {
    fn load(source: &Tls, node_id: Option<u64>) -> Result<Self, String> {
        #[expect(deprecated, reason = "the other provider takes minutes to build")]
        let provider = Arc::new(ring::default_provider());
        let (authorities, own) = (source.authorities()?, source.own()?);
        let roots = Arc::new(source.roots(&authorities)?);
        let unusable = |why: String| format!("{}: {why}", source.own_name());
        let (mut server, mut expiry, mut ca_expiry) = (None, None, None);
        if let Some(own) = &own {
            let unknown_key = |_| unusable(format!("its private key cannot be used; {USABLE_KEYS}"));
            provider.key_provider.load_private_key(own.1.clone_key()).map_err(unknown_key)?;
            let verifier = client_verifier(provider.clone(), roots.clone())?;
            if let Some(node_id) = node_id {
                check_own(&*verifier, &own.0, node_id).map_err(unusable)?;
            }
            expiry = expiry_of(&*verifier, &own.0);
            ca_expiry = expiry.and_then(|time| ca_expiry_of(&provider, &authorities, &own.0, time));
            server = Some(Arc::new(server_config(provider.clone(), verifier, own).map_err(unusable)?));
        }
        let load_public = |(public, name): (CertifiedKey, String)| {
            let config = server_config(provider.clone(), WebPkiClientVerifier::no_client_auth(), &public);
            let own_chain = own.as_ref().map_or(&[][..], |(chain, _)| chain);
            let loaded = config.and_then(|config| PublicCertificate::new(config, &public.0, own_chain));
            loaded.map(Arc::new).map_err(|why| format!("{name}: {why}"))
        };
        let public = source.public()?.map(load_public).transpose()?;
        let anonymous = Arc::new(client_config(provider.clone(), roots.clone(), None)?);
        let client = Arc::new(client_config(provider, roots, own).map_err(unusable)?);
        Ok(Self { client, anonymous, server, public, expiry, ca_expiry })
    }
}

/// Returns the rules for clients of a node: they need no certificate, but one that they present must be
/// valid.
fn client_verifier(
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots, provider);
    builder.allow_unauthenticated().build().map_err(|error| error.to_string())
}

/// Checks that other nodes, which trust the same CA, will accept the own certificate.
fn check_own(
    verifier: &dyn ClientCertVerifier,
    chain: &[CertificateDer<'static>],
    node_id: u64,
) -> Result<(), String> {
    let Some((own, intermediates)) = chain.split_first() else { return Err("no certificate".into()) };
    let lacks_usage = x509_parser::parse_x509_certificate(own).is_ok_and(|(_, parsed)| {
        let usage = parsed.extended_key_usage().ok().flatten();
        usage.is_some_and(|usage| !(usage.value.server_auth && usage.value.client_auth))
    });
    if lacks_usage && named_nodes(own).contains(&node_id) {
        return Err(
            "its extended key usage needs serverAuth and clientAuth: a node is a server and a client".into(),
        );
    }
    if let Err(error) = verifier.verify_client_cert(own, intermediates, UnixTime::now()) {
        return Err(match TlsError::from(&error) {
            _ if is_reversed(chain) => REVERSED.into(),
            TlsError::UnknownCa => format!(
                "was not issued by the CA in --tls-ca, but by {:?}: if that is an intermediate CA, append its \
                 certificate to this file",
                last_issuer(chain).unwrap_or_default()
            ),
            TlsError::Expired => "has expired or is not valid yet: replace it, or correct the clock".into(),
            _ if matches!(
                error,
                Error::InvalidCertificate(
                    CertificateError::UnsupportedSignatureAlgorithmContext { .. }
                        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
                )
            ) =>
            {
                format!(
                    "the key or the hash of its CA is not supported; {USABLE_KEYS}, with SHA-256 or SHA-384"
                )
            }
            _ => error.to_string(),
        });
    }
    let name = node_name(node_id);
    if !named_nodes(own).contains(&node_id) {
        return Err(format!(
            "does not name node {node_id}: its subject alternative names need {name}; `kvadmin certs create` \
             adds it"
        ));
    }
    Ok(())
}

/// Returns true if a chain begins with a CA, and has the own certificate later.
fn is_reversed(chain: &[CertificateDer<'static>]) -> bool {
    let is_ca = |der: &CertificateDer<'_>| {
        x509_parser::parse_x509_certificate(der).is_ok_and(|(_, parsed)| parsed.is_ca())
    };
    chain.first().is_some_and(is_ca) && !chain.iter().all(is_ca)
}

fn last_issuer(chain: &[CertificateDer<'static>]) -> Option<String> {
    Some(x509_parser::parse_x509_certificate(chain.last()?).ok()?.1.issuer().to_string())
}

/// Returns the last time at which others accept this chain: the earliest expiry of a certificate in it.
fn expiry_of(verifier: &dyn ClientCertVerifier, chain: &[CertificateDer<'static>]) -> Option<UnixTime> {
    let (own, intermediates) = chain.split_first()?;
    let mut time = UnixTime::since_unix_epoch(Duration::MAX);
    // Begins at the end of time, when all certificates have expired. Each refusal names the expiry of one of
    // them, and the next attempt is made at this time.
    for _ in 0..=chain.len() {
        match verifier.verify_client_cert(own, intermediates, time) {
            Ok(_) => return Some(time),
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                time = not_after;
            }
            Err(_) => return None,
        }
    }
    None
}

/// Returns the latest expiry among those certificates of the CA that verify this chain. `time`: a time at
/// which the chain has not expired.
fn ca_expiry_of(
    provider: &Arc<CryptoProvider>,
    authorities: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
    time: UnixTime,
) -> Option<u64> {
    let (own, intermediates) = chain.split_first()?;
    let has_issued = |authority: &&CertificateDer<'static>| {
        let mut roots = RootCertStore::empty();
        let is_added = roots.add((*authority).clone()).is_ok();
        let verifier = client_verifier(provider.clone(), Arc::new(roots));
        // `verify_client_cert` ignores the expiry of the CA itself.
        is_added
            && verifier.is_ok_and(|verifier| verifier.verify_client_cert(own, intermediates, time).is_ok())
    };
    authorities.iter().filter(has_issued).filter_map(not_after).max()
}

/// Returns the expiry in a certificate, as a Unix timestamp in seconds.
pub(super) fn not_after(certificate: &CertificateDer<'_>) -> Option<u64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0))
}

fn server_config(
    provider: Arc<CryptoProvider>,
    verifier: Arc<dyn ClientCertVerifier>,
    (chain, key): &CertifiedKey,
) -> Result<ServerConfig, String> {
    let versions = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = versions.map_err(|error| error.to_string())?.with_client_cert_verifier(verifier);
    let config = config.with_single_cert(chain.clone(), key.clone_key());
    let mut config = config.map_err(|error| match error {
        Error::InconsistentKeys(_) if is_reversed(chain) => REVERSED.into(),
        Error::InconsistentKeys(_) => "does not belong to the private key".into(),
        error => error.to_string(),
    })?;
    // Tickets serve HTTP clients that open many connections. Their keys end with this configuration, and so with its
    // certificates. Nodes never resume a session (see `client_config`), and a resumed one never counts as a node.
    config.ticketer = ring::Ticketer::new().map_err(|error| error.to_string())?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 1;
    Ok(config)
}

fn client_config(
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    own: Option<CertifiedKey>,
) -> Result<ClientConfig, String> {
    let versions = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = versions.map_err(|error| error.to_string())?.with_root_certificates(roots);
    let mut config = match own {
        Some((chain, key)) => config.with_client_auth_cert(chain, key).map_err(|error| error.to_string())?,
        None => config.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
