//! Connections with TLS: certificates that are accepted or refused, and sides that do not use TLS.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use kv_api::transport::{
    AllowedNodes, BoxIo, Connection, ConnectionRefusal, Dialer, Hello, ListenOptions, PreambleError, Service,
    Tls, TlsAcceptor, TlsContext, TlsDialer, TlsError, Welcome,
    client::{connect, connect_to_node},
    listen,
    preamble::{HELLO_TIMEOUT, NEEDS_TLS},
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    sync::mpsc,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::support::*;

const ADDRESS: &str = "localhost:7400";

/// A CA.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    fn new(name: &str) -> Self {
        // After all certificates that the tests issue.
        let expiry_year = 4096;
        Self::with_key(name, KeyPair::generate().unwrap(), expiry_year)
    }

    /// Makes a CA that expires with the start of `year`.
    fn with_key(name: &str, key: KeyPair, year: i32) -> Self {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(year, 1, 1);
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), certificate }
    }

    /// Returns a certificate that expires with the start of `year`, and its key.
    fn issue(&self, names: &[&str], year: i32) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Returns the settings of a side that trusts this CA, and presents this certificate.
    fn with(&self, (certificate, key): (String, String)) -> Tls {
        Tls::ca_pem(self.certificate.clone()).certificate_pem(certificate, key)
    }

    /// Returns the settings of node 3, with a certificate that names it.
    fn of_node(&self) -> Tls {
        self.with(self.issue(&["localhost", "kvnode-3"], 4000))
    }

    /// Returns the settings of a client with a certificate.
    fn of_client(&self) -> Tls {
        self.with(self.issue(&["client"], 4000))
    }

    /// Returns the settings of a client that trusts this CA, and has no certificate.
    fn trusted(&self) -> Tls {
        Tls::ca_pem(self.certificate.clone())
    }
}

/// Connections to a node, made of in-memory pipes.
#[derive(Clone)]
struct Pipe(mpsc::UnboundedSender<DuplexStream>);

impl Dialer for Pipe {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        self.0.send(theirs).unwrap();
        Box::pin(async { Ok(Box::new(ours) as BoxIo) })
    }
}

/// Starts a node that answers preambles, but no requests. Also returns the connections that it accepts.
fn node(tls: Option<Tls>) -> (Pipe, mpsc::UnboundedReceiver<Connection>) {
    let (connect, pipes) = mpsc::unbounded_channel();
    let (accept, accepted) = mpsc::unbounded_channel();
    // Unlike `TlsContext::node`, `TlsContext::client` does not check the own certificate, so tests can use a
    // wrong one.
    let acceptor = TlsAcceptor::new(Pipes(pipes), tls.map(|tls| TlsContext::client(tls).unwrap()));
    let options = ListenOptions::new(welcome(), [Service::KV, Service::PEER_FIRST]);
    let handler = move |connection| {
        let _ = accept.send(connection);
        std::future::ready(())
    };
    tokio::spawn(listen(acceptor, options, CancellationToken::new(), handler));
    (Pipe(connect), accepted)
}

fn dialer(pipe: &Pipe, tls: Tls) -> TlsDialer {
    TlsDialer::new(Arc::new(pipe.clone()), TlsContext::client(tls).unwrap())
}

#[track_caller]
fn reason(connected: Result<(BoxIo, Welcome), PreambleError>) -> TlsError {
    match connected {
        Ok(_) => panic!("connected"),
        Err(PreambleError::Io(error)) => TlsError::of(&error).unwrap_or_else(|| panic!("{error}")).clone(),
        Err(error) => panic!("{error}"),
    }
}

/// Catches: a client's certificate that gives access to the services for nodes.
#[tokio::test]
async fn certificate_decides_as_which_node_the_other_side_may_act() {
    let ca = Authority::new("ca");
    let (pipe, mut accepted) = node(Some(ca.of_node()));
    let sides: [(Tls, &[u64]); 3] = [(ca.trusted(), &[]), (ca.of_client(), &[]), (ca.of_node(), &[3])];
    for (tls, nodes) in sides {
        let dialer = dialer(&pipe, tls);
        let (_io, welcome) = connect(&dialer, ADDRESS, Service::KV).await.unwrap();
        assert_eq!(welcome.node_id, 3);
        assert_eq!(accepted.recv().await.unwrap().nodes, AllowedNodes::Named(nodes.into()));
        // `connect_to_node` expects the number of the node in its certificate, so the address does not matter.
        let connected =
            connect_to_node(&dialer, "elsewhere:1", 3, &Hello::new(Service::PEER_FIRST, None)).await;
        // Only nodes may use this service.
        match connected {
            Ok(_) => assert!(accepted.recv().await.unwrap().nodes.contains(3) && !nodes.is_empty()),
            Err(PreambleError::Refused(ConnectionRefusal::UnknownService)) => assert!(nodes.is_empty()),
            Err(error) => panic!("{error}"),
        }
    }
}

/// Catches: an error that leaves open which certificate is wrong.
#[tokio::test]
async fn wrong_certificate_is_named_by_the_error() {
    let (ca, other) = (Authority::new("ca"), Authority::new("other"));
    let (pipe, _accepted) = node(Some(ca.of_node()));
    let kv = async |pipe: &Pipe, tls| reason(connect(&dialer(pipe, tls), ADDRESS, Service::KV).await);
    assert_eq!(kv(&pipe, other.trusted()).await, TlsError::UnknownCa);
    let wrong = reason(connect(&dialer(&pipe, ca.trusted()), "db1:7400", Service::KV).await);
    assert!(matches!(&wrong, TlsError::WrongName(why) if why.contains("db1")), "{wrong}");
    let wrong =
        connect_to_node(&dialer(&pipe, ca.of_node()), ADDRESS, 2, &Hello::new(Service::PEER_FIRST, None))
            .await;
    assert!(matches!(&reason(wrong), TlsError::WrongName(why) if why.contains("kvnode-2")));

    // Certificates of clients that the node refuses.
    let refused = |alert: &str| TlsError::Refused(alert.into());
    assert_eq!(kv(&pipe, ca.with(other.issue(&["client"], 4000))).await, refused("UnknownCA"));
    let expired = || ca.with(ca.issue(&["client"], 2001));
    assert_eq!(kv(&pipe, expired()).await, refused("CertificateExpired"));
    // Without its certificate, the client is accepted.
    let mut anonymous = dialer(&pipe, expired()).dial_anonymously(ADDRESS).await.unwrap();
    kv_api::transport::preamble::greet(&mut anonymous, Service::KV).await.unwrap();

    // Certificates of nodes that the client refuses.
    let (expired_node, _accepted) = node(Some(ca.with(ca.issue(&["localhost"], 2001))));
    assert_eq!(kv(&expired_node, ca.trusted()).await, TlsError::Expired);
    let key = KeyPair::generate().unwrap();
    for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let certificate = params.self_signed(&key).unwrap().pem();
        let (self_signed, _accepted) = node(Some(ca.with((certificate, key.serialize_pem()))));
        assert_eq!(kv(&self_signed, ca.trusted()).await, TlsError::UnknownCa);
    }
}

#[tokio::test]
async fn both_sides_say_that_only_one_of_them_uses_tls() {
    let ca = Authority::new("ca");
    let (secure, _accepted) = node(Some(ca.of_node()));
    assert_eq!(reason(connect(&secure, ADDRESS, Service::KV).await), TlsError::Required);
    // The answer is a text, so that any program can show it.
    let mut io = secure.dial(ADDRESS).await.unwrap();
    io.write_all(b"KVNODE\r\n\x02\0\0\0\0\0\0\0").await.unwrap();
    let mut answer = Vec::new();
    io.read_to_end(&mut answer).await.unwrap();
    assert_eq!(answer, NEEDS_TLS);

    let (plain, _accepted) = node(None);
    let connected = connect(&dialer(&plain, ca.trusted()), ADDRESS, Service::KV).await;
    assert_eq!(reason(connected), TlsError::NotOffered);
}

/// Catches: a handshake without a time limit, or one during which no other connection is accepted.
#[tokio::test(start_paused = true)]
async fn handshake_that_never_ends_is_closed_and_delays_no_other() {
    let ca = Authority::new("ca");
    let (pipe, _accepted) = node(Some(ca.of_node()));
    let began = Instant::now();
    let mut endless = pipe.dial(ADDRESS).await.unwrap();
    // The first bytes of a TLS handshake.
    endless.write_all(&[0x16, 3, 1, 1]).await.unwrap();
    connect(&dialer(&pipe, ca.trusted()), ADDRESS, Service::KV).await.unwrap();
    assert!(began.elapsed() < HELLO_TIMEOUT);
    assert_eq!(endless.read(&mut [0]).await.unwrap(), 0);
    assert!(began.elapsed() < 2 * HELLO_TIMEOUT);
}

/// Catches: a node that does not see that an intermediate certificate expires before its own.
#[test]
fn expiry_is_the_earliest_of_the_chain() {
    const YEAR_3000: u64 = 32_503_680_000;
    const YEAR_4000: u64 = 64_060_588_800;
    let ca = Authority::new("ca");
    let expiry = |tls| TlsContext::client(tls).unwrap().certificate_expiry();
    assert_eq!(expiry(ca.trusted()), None);
    assert_eq!(expiry(ca.of_node()), Some(YEAR_4000));

    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "intermediate");
    params.not_after = date_time_ymd(3000, 1, 1);
    let certificate = params.signed_by(&key, &ca.issuer).unwrap().pem();
    let intermediate = Authority { issuer: Issuer::new(params, key), certificate };
    let (own, key) = intermediate.issue(&["kvnode-3"], 4000);
    let chain = ca.with((own + &intermediate.certificate, key));
    assert_eq!(TlsContext::node(chain, 3).unwrap().certificate_expiry(), Some(YEAR_3000));
}

/// Catches: no warning before the CA in use expires, or a warning about a CA that is no longer used.
#[test]
fn ca_expiry_is_that_of_the_ca_in_use() {
    const YEAR_3000: u64 = 32_503_680_000;
    const YEAR_2001: u64 = 978_307_200;
    let key = KeyPair::generate().unwrap();
    let same_key = || KeyPair::from_pem(&key.serialize_pem()).unwrap();
    let (old, renewed) =
        (Authority::with_key("ca", same_key(), 2001), Authority::with_key("ca", same_key(), 3000));
    let other = Authority::new("other");
    let (certificate, key) = old.issue(&["kvnode-3"], 4000);
    let expiry = |authorities: &[&Authority]| {
        let ca: String = authorities.iter().map(|authority| authority.certificate.as_str()).collect();
        let tls = Tls::ca_pem(ca).certificate_pem(certificate.as_str(), key.as_str());
        TlsContext::node(tls, 3).unwrap().ca_expiry()
    };
    assert_eq!(expiry(&[&old]), Some(YEAR_2001));
    assert_eq!(expiry(&[&other, &old]), Some(YEAR_2001));
    assert_eq!(expiry(&[&renewed, &old, &other]), Some(YEAR_3000));
    // The CA in use is the one that has issued the own certificate. This client has no certificate, so no CA
    // is in use.
    assert_eq!(TlsContext::client(old.trusted()).unwrap().ca_expiry(), None);
}

/// Catches: an error that shows bytes as numbers, or lines of a private key.
#[test]
fn damaged_file_is_described() {
    let ca = Authority::new("ca");
    let (certificate, key) = ca.issue(&["kvnode-3"], 4000);
    let half = |text: &str| text[..text.len() / 2].to_owned();
    for (damaged, why) in [
        ((half(&certificate), key.clone()), "the PEM text is incomplete: END CERTIFICATE is missing"),
        ((certificate.clone(), half(&key)), "the PEM text is incomplete: END PRIVATE KEY is missing"),
        ((certificate.clone(), key[..20].to_owned()), "has a damaged line with -----BEGIN"),
        ((certificate.clone(), key.replace('\n', "")), "has a damaged line with -----BEGIN"),
    ] {
        let error = TlsContext::node(ca.with(damaged), 3).unwrap_err();
        assert!(error.contains(why), "{why:?} is not in {error}");
        assert!(!error.contains(&key[40..60]), "the error must not show the private key: {error}");
    }
}

#[test]
fn node_checks_its_own_certificate() {
    let (ca, other) = (Authority::new("ca"), Authority::new("other"));
    assert!(TlsContext::node(ca.of_node(), 3).is_ok());
    let (certificate, _) = ca.issue(&["kvnode-3"], 4000);
    let (_, other_key) = ca.issue(&[], 4000);
    let only_for = |usage| {
        let (key, mut params) =
            (KeyPair::generate().unwrap(), CertificateParams::new(["kvnode-3".into()]).unwrap());
        params.extended_key_usages = vec![usage];
        ca.with((params.signed_by(&key, &ca.issuer).unwrap().pem(), key.serialize_pem()))
    };
    let unknown_key = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n".to_owned();
    for (tls, node_id, why) in [
        (only_for(rcgen::ExtendedKeyUsagePurpose::ClientAuth), 3, "needs serverAuth and clientAuth"),
        (only_for(rcgen::ExtendedKeyUsagePurpose::ServerAuth), 3, "needs serverAuth and clientAuth"),
        (ca.with((certificate.clone(), unknown_key)), 3, "P-256 or P-384"),
        (ca.of_node(), 2, "kvnode-2"),
        (ca.with(ca.issue(&["kvnode-3"], 2001)), 3, "expired"),
        (ca.with(other.issue(&["kvnode-3"], 4000)), 3, "not issued by the CA"),
        (ca.with((certificate, other_key)), 3, "private key"),
        (ca.with((String::new(), String::new())), 3, "no certificate"),
        (Tls::ca_file("no-such-file"), 3, "cannot read no-such-file"),
    ] {
        let error = TlsContext::node(tls, node_id).unwrap_err();
        assert!(error.contains(why), "{why:?} is not in {error}");
    }
}

/// Catches: a full handshake for each connection of an HTTP client; a node certificate that counts without a new check.
#[tokio::test]
async fn resumed_session_never_counts_as_a_node() {
    use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
    use tokio_rustls::rustls::{ClientConfig, HandshakeKind, RootCertStore};

    let ca = Authority::new("ca");
    let server = TlsContext::node(ca.of_node(), 3).unwrap();
    let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(parse(&ca.certificate)).unwrap();
    let (certificate, key) = ca.issue(&["kvnode-2"], 4000);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    #[expect(deprecated, reason = "the other provider takes minutes to build")]
    let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots);
    let config = config.with_client_auth_cert(vec![parse(&certificate)], key).unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    for (handshake, is_node) in [(HandshakeKind::Full, true), (HandshakeKind::Resumed, false)] {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let connecting = connector.connect("localhost".try_into().unwrap(), ours);
        let (client, accepted) = tokio::join!(connecting, server.accept(Box::new(theirs), b""));
        let (mut client, (mut io, nodes)) = (client.unwrap(), accepted.unwrap());
        // The ticket arrives before this byte.
        io.write_u8(1).await.unwrap();
        io.flush().await.unwrap();
        client.read_u8().await.unwrap();
        assert_eq!((client.get_ref().1.handshake_kind(), nodes.contains(2)), (Some(handshake), is_node));
    }
}
