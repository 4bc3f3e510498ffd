//! Nodes with TLS: certificates from `kvadmin certs create`, wrong ones, and replaced ones.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_api::transport::client::connect;
use kv_api::transport::{
    ConnectionRefusal, Dialer as _, PreambleError, Service, TcpDialer, TlsContext, TlsDialer,
};
use kv_client::{Client, Error, Tls, TlsError};
use kv_tests::{
    Cluster, IDS, Launch, NO_NODE, Node, ProcessResult, files, kvadmin, kvadmin_command, programs, wait,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Address of a node. The certificates of [`Certificates::create`] always contain 127.0.0.1, but contain this
/// address only if a test names it.
pub(crate) const HOST: &str = "127.0.0.2";

/// Directory with a CA and certificates.
pub(crate) struct Certificates(PathBuf);

impl Certificates {
    /// Runs `kvadmin certs create`. `nodes` has a text `ID=ADDRESS` for each node.
    pub(crate) fn create(directory: PathBuf, nodes: &[String]) -> Self {
        let nodes = nodes.iter().flat_map(|node| ["--node", node]);
        let args = ["certs", "create", directory.to_str().unwrap()].into_iter().chain(nodes);
        let created = kvadmin(NO_NODE, args).expect_code(0);
        assert!(created.contains("kvnode --node-id") && created.contains("--tls-cert"), "{created}");
        Self(directory)
    }

    /// Writes another certificate of node 1, with its key, as `NAME.crt` and `NAME.key`. Returns the time of
    /// its expiry, as a Unix timestamp in seconds.
    pub(crate) fn issue(&self, name: &str, valid_for: Duration) -> u64 {
        let ca_key = KeyPair::from_pem(&self.text("ca.key")).unwrap();
        let ca = Issuer::from_ca_cert_pem(&self.text("ca.crt"), ca_key).unwrap();
        let key = KeyPair::generate().unwrap();
        let names = ["kvnode-1", HOST, "127.0.0.1"].map(str::to_owned);
        let mut params = CertificateParams::new(names).unwrap();
        let expiry = (SystemTime::now() + valid_for).duration_since(UNIX_EPOCH).unwrap().as_secs();
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry);
        let certificate = params.signed_by(&key, &ca).unwrap().pem();
        files::write(&self.0.join(format!("{name}.crt")), certificate.as_bytes());
        files::write(&self.0.join(format!("{name}.key")), key.serialize_pem().as_bytes());
        expiry
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }

    fn text(&self, name: &str) -> String {
        String::from_utf8(files::read(&self.0.join(name))).unwrap()
    }

    /// Adds the settings for the certificate `NAME.crt`.
    pub(crate) fn configure(&self, launch: Launch, name: &str) -> Launch {
        let launch = launch.setting("tls.cert", self.path(&format!("{name}.crt")));
        launch.setting("tls.key", self.path(&format!("{name}.key"))).setting("tls.ca", self.path("ca.crt"))
    }

    fn tls(&self) -> Tls {
        Tls::ca_file(self.path("ca.crt")).certificate_files(self.path("client.crt"), self.path("client.key"))
    }

    pub(crate) fn dialer(&self) -> TlsDialer {
        TlsDialer::new(Arc::new(TcpDialer), TlsContext::client(self.tls()).unwrap())
    }

    fn client(&self, endpoints: impl IntoIterator<Item = String>) -> Client {
        let builder = Client::builder().endpoints(endpoints.into_iter().collect::<Vec<String>>());
        builder.tls(self.tls()).deadline(Duration::from_secs(60)).build().unwrap()
    }

    /// Sends a GET request to the HTTP server of a node; returns the whole answer.
    pub(crate) async fn http_get(&self, node: &Node, path: &str) -> String {
        let mut io = self.dialer().dial(&node.http).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n");
        io.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        io.read_to_string(&mut answer).await.unwrap();
        answer
    }

    /// Runs kvadmin with these certificates.
    fn kvadmin(&self, endpoints: &str, args: &[&str]) -> ProcessResult {
        let (ca, certificate, key) = (self.path("ca.crt"), self.path("client.crt"), self.path("client.key"));
        let tls = ["--tls-ca", &ca, "--tls-cert", &certificate, "--tls-key", &key];
        kvadmin(endpoints, tls.iter().chain(&["--token-file="]).chain(args))
    }
}

/// Starts a node on [`HOST`] with the certificate `node1.crt`.
pub(crate) fn start_tls_node(certificates: &Certificates, dir: &Path) -> Node {
    certificates.configure(Launch::new(dir), "node1").listen(&format!("{HOST}:0")).start()
}

/// Catches: a connection between nodes, or to HTTP, that does not use the certificates.
#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_replicate_over_tls_and_a_fourth_joins() {
    let dir = tempfile::tempdir().unwrap();
    // This cluster only provides the addresses.
    let addresses = Cluster::new(dir.path(), &programs().kvnode).addresses;
    let host = |id: u64| addresses[&id].split(':').next().unwrap().to_owned();
    let names: Vec<String> = IDS.map(|id| format!("{id}={}", host(id))).collect();
    let certificates = Certificates::create(dir.path().join("certs"), &names);
    let list: Vec<String> = addresses.iter().map(|(id, address)| format!("{id}={address}")).collect();
    let mut nodes: Vec<Node> = Vec::new();
    for id in IDS {
        let launch = Launch::new(&dir.path().join(format!("node{id}"))).listen(&addresses[&id]);
        let launch =
            launch.arg(format!("--node-id={id}")).arg(format!("--initial-cluster={}", list.join(",")));
        nodes.push(certificates.configure(launch, &format!("node{id}")).start());
    }
    let client = certificates.client(addresses.values().cloned());
    client.put("small", "value").await.unwrap();
    // Longer than the buffers of TLS.
    let long: Vec<u8> = (0..1u32 << 20).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    client.put("long", long.clone()).await.unwrap();
    for address in addresses.values() {
        assert!(certificates.client([address.clone()]).get("long").await.unwrap().unwrap().bytes == long);
        assert_eq!(certificates.kvadmin(address, &["get", "small"]).expect_code(0), "value");
    }

    // HTTP.
    let answer = certificates.http_get(&nodes[0], "/livez").await;
    assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("ok\n"), "{answer}");
    assert_eq!(nodes[0].http_get("/livez"), (400, "this port needs TLS: use https://\n".into()));

    // The certificate of a client gives no access to the services for nodes.
    let refused = connect(&certificates.dialer(), &addresses[&1], Service::PEER_FIRST).await;
    assert!(matches!(refused, Err(PreambleError::Refused(ConnectionRefusal::UnknownService))));

    // A later node gets its certificate from the same CA.
    let certificates = Certificates::create(certificates.0, &["4=127.0.0.1".into()]);
    let launch = Launch::new(&dir.path().join("node4")).arg("--node-id=4");
    let launch = launch.arg(format!("--join={}", addresses[&1]));
    nodes.push(certificates.configure(launch, "node4").start());
    assert!(certificates.client([nodes[3].listen.clone()]).get("long").await.unwrap().unwrap().bytes == long);
    for node in nodes {
        node.kill();
    }
}

/// Catches: a node that cannot join a cluster that requires tokens, or that opens it to clients without
/// one; a client whose certificate replaces a token.
#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_a_node_replaces_a_token_and_that_of_a_client_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let names = [format!("1={HOST}"), "2=127.0.0.1".into()];
    let certificates = Certificates::create(dir.path().join("certs"), &names);
    let launch = Launch::new(&dir.path().join("node1")).listen(&format!("{HOST}:0"));
    let first = certificates.configure(launch, "node1").setting("require_tokens", true).start();
    certificates.kvadmin(&first.listen, &["get", "k"]).fails_with_code(5, &["requires a token"]);

    let launch = Launch::new(&dir.path().join("node2")).with_own_secret().arg("--node-id=2");
    let second = certificates.configure(launch.arg(format!("--join={}", first.listen)), "node2").start();
    // TLS hands the cluster secret over.
    let token = || files::read(&second.dir.join("node-admin.token"));
    wait().block_until(token, |token| token.starts_with(kv_tests::node_token().as_bytes()));

    // With the certificate of a node, an operator creates the first administrator.
    let [ca, certificate, key] = ["ca.crt", "node1.crt", "node1.key"].map(|name| certificates.path(name));
    let tls = ["--tls-ca", &ca, "--tls-cert", &certificate, "--tls-key", &key];
    let add = ["user", "add", "root", "--role", "admin", "--token-file="];
    let token = kvadmin(&first.listen, tls.iter().chain(&add)).expect_code(0);
    let client = Client::builder().endpoints([&second.listen]).tls(certificates.tls()).token(token);
    let client = client.deadline(Duration::from_secs(60)).build().unwrap();
    client.put("k", "v").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().bytes, "v");
    let log = first.terminate().stderr;
    second.kill();
    assert!(log.contains(r#"admin request user="node 2""#) && log.contains(r#"user="node 1""#), "{log}");
}

/// Catches: an error that does not say which side has to change what.
#[tokio::test(flavor = "multi_thread")]
async fn each_wrong_certificate_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let ours = Certificates::create(dir.path().join("ours"), &[format!("1={HOST}"), format!("2={HOST}")]);
    let other = Certificates::create(dir.path().join("other"), &[format!("1={HOST}")]);
    let node = ours.configure(Launch::new(&dir.path().join("tls")), "node1");
    let node = node.setting("log_level", "debug").listen(&format!("{HOST}:0")).start();
    ours.kvadmin(&node.listen, &["put", "k", "v"]).expect_code(0);

    // One side uses TLS, and the other does not.
    kvadmin(&node.listen, ["get", "k"])
        .fails_with_code(7, &[&node.listen, "the node expects TLS: pass --tls-ca"]);
    let plain = Node::start(&dir.path().join("plain"));
    ours.kvadmin(&plain.listen, &["get", "k"])
        .fails_with_code(7, &[&plain.listen, "the node does not use TLS"]);

    // The client refuses the certificate of the node.
    other.kvadmin(&node.listen, &["get", "k"]).fails_with_code(7, &["was not issued by the CA in --tls-ca"]);
    let elsewhere = Certificates::create(dir.path().join("elsewhere"), &["1=db1.example.org".into()]);
    let misnamed = start_tls_node(&elsewhere, &dir.path().join("misnamed"));
    elsewhere.kvadmin(&misnamed.listen, &["get", "k"]).fails_with_code(7, &[HOST, "db1.example.org"]);

    // The node refuses the certificate of the client.
    let ca = Issuer::from_ca_cert_pem(&ours.text("ca.crt"), KeyPair::from_pem(&ours.text("ca.key")).unwrap());
    let (ca, key) = (ca.unwrap(), KeyPair::generate().unwrap());
    let mut params = CertificateParams::new(vec!["kvnode-1".to_owned()]).unwrap();
    let self_signed = params.self_signed(&key).unwrap().pem();
    params.not_after = date_time_ymd(2001, 1, 1);
    let expired = params.signed_by(&key, &ca).unwrap().pem();
    for (certificate, alert) in [(&self_signed, "UnknownCA"), (&expired, "CertificateExpired")] {
        let tls =
            Tls::ca_file(ours.path("ca.crt")).certificate_pem(certificate.as_str(), key.serialize_pem());
        let client = Client::builder().endpoints([&node.listen]).tls(tls).build().unwrap();
        let error = client.get("k").await.unwrap_err();
        let Error::Tls { reason: TlsError::Refused(why), .. } = &error else { panic!("{error}") };
        assert_eq!(why, alert);
    }

    // A node checks its own certificate before it starts.
    let refused = |certificates: &Certificates, name: &str, why: &str| {
        let data = dir.path().join("refused");
        certificates
            .configure(Launch::new(&data), name)
            .run()
            .fails_with_code(2, &["cannot use TLS", name, why]);
        assert!(!files::names(dir.path()).contains(&"refused".into()));
    };
    // The certificate of node 2 does not contain the name of node 1.
    refused(&ours, "node2", "kvnode-1");
    refused(&ours, "missing", "No such file");
    files::write(&ours.0.join("expired.crt"), expired.as_bytes());
    files::write(&ours.0.join("expired.key"), key.serialize_pem().as_bytes());
    refused(&ours, "expired", "has expired");
    files::write(&other.0.join("node1.crt"), ours.text("node1.crt").as_bytes());
    files::write(&other.0.join("node1.key"), ours.text("node1.key").as_bytes());
    refused(&other, "node1", "was not issued by the CA");

    let log = node.terminate();
    assert!(log.stderr.contains(r#"plaintext on a port with TLS: the first bytes are "KVNODE\r\n""#));
    log.expect_code(0);
}

/// Catches: a CA file that is read again for the second connection of a command.
#[test]
fn ca_can_come_from_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &[format!("1={HOST}")]);
    let node = start_tls_node(&certificates, &dir.path().join("data"));
    for args in [&["put", "k", "v"][..], &["flush"], &["verify"]] {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(certificates.text("ca.crt").as_bytes()).unwrap();
        drop(writer);
        let mut command = kvadmin_command(&node.listen);
        let output = command.stdin(reader).args(["--tls-ca", "/dev/stdin"]).args(args).output().unwrap();
        let result = ProcessResult::from(output);
        assert!(!result.stderr.contains("no certificate"), "{args:?}: {}", result.stderr);
        result.expect_code(0);
    }
    node.terminate().expect_code(0);
}

/// Catches: a certificate that expires without a message in the log or a value in the metrics.
#[tokio::test(flavor = "multi_thread")]
async fn node_reports_that_its_certificate_expires() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &[format!("1={HOST}")]);
    // Long enough to start the node, even on a slow machine.
    let expiry = certificates.issue("short", Duration::from_secs(20));

    let node = certificates.configure(Launch::new(&dir.path().join("data")), "short");
    let node = node.listen(&format!("{HOST}:0")).start();
    let metrics = certificates.http_get(&node, "/metrics").await;
    let metric = format!("\nkvnode_certificate_expiry_timestamp_seconds {expiry}\n");
    assert!(metrics.contains(&metric), "{metrics}");
    for state in ["the certificate of node 1 expires soon", "the certificate of node 1 has expired"] {
        let reported = async {
            node.process.wait_for_log(state);
        };
        tokio::time::timeout(Duration::from_secs(60), reported).await.unwrap();
    }
    let error = certificates.client([node.listen.clone()]).get("k").await.unwrap_err();
    assert!(matches!(error, Error::Tls { reason: TlsError::Expired, .. }), "{error}");
    node.terminate().expect_code(0);
}

/// Catches: a CA that expires without a message, or a certificate that outlives its CA.
#[tokio::test(flavor = "multi_thread")]
async fn expiry_of_the_ca_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let create = |name: &str, expiry: u64| {
        let (directory, key) = (dir.path().join(name), KeyPair::generate().unwrap());
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry);
        let certificate = params.self_signed(&key).unwrap().pem();
        files::write(&directory.join("ca.crt"), certificate.as_bytes());
        files::write(&directory.join("ca.key"), key.serialize_pem().as_bytes());
        let node = format!("1={HOST}");
        let args = ["certs", "create", directory.to_str().unwrap(), "--node", &node];
        (kvadmin(NO_NODE, args), Certificates(directory.clone()))
    };
    let (created, expired) = create("expired", now - 60);
    created.fails_with_code(1, &["ca.crt: the CA expired on", "create a new one in another directory"]);
    assert!(!files::names(&expired.0).contains(&"node1.crt".into()));

    let expiry = now + 20 * 86_400;
    let (created, certificates) = create("short", expiry);
    assert!(created.stderr.contains("the CA expires on"), "{}", created.stderr);
    created.expect_code(0);
    let node = start_tls_node(&certificates, &dir.path().join("data"));
    let metrics = certificates.http_get(&node, "/metrics").await;
    let metric = format!("\nkvnode_certificate_expiry_timestamp_seconds {expiry}\n");
    assert!(metrics.contains(&metric), "{metrics}");
    let reported = async {
        node.process.wait_for_log("the CA of the certificate of node 1 expires soon");
    };
    tokio::time::timeout(Duration::from_secs(60), reported).await.unwrap();
    node.terminate().expect_code(0);
}

/// Catches: a certificate of another CA that is noticed only when a node restarts.
#[test]
fn certificate_that_other_nodes_refuse_is_reported_while_connections_are_open() {
    let dir = tempfile::tempdir().unwrap();
    let names = [format!("1={HOST}"), "2=127.0.0.1".into()];
    let ours = Certificates::create(dir.path().join("ours"), &names);
    let other = Certificates::create(dir.path().join("other"), &names);
    let of_second = Certificates(dir.path().join("second"));
    let copy = |from: &Certificates| {
        for name in ["ca.crt", "node2.crt", "node2.key"] {
            files::write(&of_second.0.join(name), from.text(name).as_bytes());
        }
    };
    copy(&ours);
    let first = start_tls_node(&ours, &dir.path().join("node1"));
    let launch = Launch::new(&dir.path().join("node2")).arg("--node-id=2");
    let second = of_second.configure(launch.arg(format!("--join={}", first.listen)), "node2").start();

    let (refused, accepted) = (true, false);
    let wait_until_certificate_is = |expected: bool| {
        wait().within(Duration::from_secs(60)).block_until(
            || ours.kvadmin(&first.listen, &["cluster", "health", "-o", "json"]),
            |health| health.prints("\"problems\"") && health.prints("certificate-refused") == expected,
        );
    };
    wait_until_certificate_is(accepted);
    copy(&other);
    wait_until_certificate_is(refused);
    copy(&ours);
    wait_until_certificate_is(accepted);
    second.kill();
    first.kill();
}

/// Catches: a node without TLS whose log says how a client uses TLS (`Builder::tls`), and not how a node
/// does.
#[test]
fn node_without_tls_is_told_how_to_join() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &[format!("1={HOST}")]);
    let first = start_tls_node(&certificates, &dir.path().join("data"));
    let second = Launch::new(&dir.path().join("2")).arg("--node-id=2");
    let second = second.arg(format!("--join={}", first.listen)).spawn();
    second.wait_for_log("has not joined yet");
    let log = second.kill().stderr;
    assert!(log.contains("start this node with --tls-cert") && !log.contains("Builder"), "{log}");
    first.terminate().expect_code(0);
}

/// Catches: a handshake without a time limit, or one that delays other connections.
#[test]
fn endless_handshake_is_closed_and_delays_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &[format!("1={HOST}")]);
    // With HTTP, the time limit is 75 s.
    let launch = Launch::new(&dir.path().join("data")).setting("web.enabled", false);
    let node = certificates.configure(launch, "node1").listen(&format!("{HOST}:0")).start();
    let mut endless = TcpStream::connect(&node.listen).unwrap();
    // The beginning of a handshake.
    endless.write_all(&[0x16, 3, 1, 1]).unwrap();
    certificates.kvadmin(&node.listen, &["put", "k", "v"]).expect_code(0);
    endless.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    assert_eq!(endless.read(&mut [0]).unwrap(), 0);
    node.terminate().expect_code(0);
}

/// Catches: a node that uses new certificates only after a restart, or that no longer answers if they are
/// not valid.
#[tokio::test(flavor = "multi_thread")]
async fn replaced_certificates_are_used_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &["1=db1.example.org".into()]);
    let node = start_tls_node(&certificates, &dir.path().join("data"));
    let client = certificates.client([node.listen.clone()]);
    let error = client.get("k").await.unwrap_err();
    assert!(matches!(error, Error::Tls { reason: TlsError::WrongName(_), .. }), "{error}");

    // A new certificate of the same CA, with the right address.
    let renewed = dir.path().join("renewed");
    for name in ["ca.crt", "ca.key"] {
        files::write(&renewed.join(name), certificates.text(name).as_bytes());
    }
    let renewed = Certificates::create(renewed, &[format!("1={HOST}")]);
    for name in ["node1.crt", "node1.key"] {
        files::write(&certificates.0.join(name), renewed.text(name).as_bytes());
    }
    wait()
        .within(Duration::from_secs(60))
        .until(async || client.put("k", "v").await, Result::is_ok)
        .await
        .unwrap();

    files::write(&certificates.0.join("node1.crt"), b"damaged");
    let connect_and_look = async || {
        let client = certificates.client([node.listen.clone()]);
        assert_eq!(client.get("k").await.unwrap().unwrap().bytes, "v");
        node.process.stderr()
    };
    wait()
        .within(Duration::from_secs(60))
        .until(connect_and_look, |log| log.contains("node1.crt has no certificate"))
        .await;
    certificates.kvadmin(&node.listen, &["get", "k"]).expect_code(0);
    node.terminate().expect_code(0);
}

/// Catches: a second group whose nodes get no certificates, because they have the numbers of the first one.
#[test]
fn each_group_gets_certificates_of_the_same_authority() {
    let folder = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(folder.path().join("certs"), &["1=10.0.1.1".into()]);
    let before = ["ca.crt", "node1.crt"].map(|name| certificates.text(name));
    let again = ["certs", "create", &certificates.path(""), "--node", "1=10.0.2.1"];
    kvadmin(NO_NODE, again).fails_with_code(1, &["--group N"]);
    let steps = kvadmin(NO_NODE, again.into_iter().chain(["--group", "2"])).expect_code(0);
    assert!(steps.contains("group2-node1.key") && !steps.contains("--join"), "{steps}");
    let mistyped = ["certs", "create", &certificates.path("other"), "--node", "1=10.0.2.1", "--group", "2"];
    kvadmin(NO_NODE, mistyped).fails_with_code(2, &["no CA"]);
    assert_ne!(certificates.text("group2-node1.crt"), before[1]);
    assert_eq!(["ca.crt", "node1.crt"].map(|name| certificates.text(name)), before);
}

/// Catches: a refusal of a chain that does not name its cause; advice for the first user that does not work.
#[test]
fn node_with_an_intermediate_ca_explains_its_chain() {
    let dir = tempfile::tempdir().unwrap();
    let certs = Certificates::create(dir.path().join("certs"), &[format!("1={HOST}")]);
    let root =
        Issuer::from_ca_cert_pem(&certs.text("ca.crt"), KeyPair::from_pem(&certs.text("ca.key")).unwrap())
            .unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "middle");
    let middle = params.signed_by(&key, &root).unwrap().pem();
    let issuer = Certificates(dir.path().join("middle"));
    files::write(&issuer.0.join("ca.crt"), middle.as_bytes());
    files::write(&issuer.0.join("ca.key"), key.serialize_pem().as_bytes());
    issuer.issue("own", Duration::from_secs(3600));
    let own = issuer.text("own.crt");
    files::write(&certs.0.join("own.key"), issuer.text("own.key").as_bytes());
    let with_chain = |chain: &[&str]| {
        files::write(&certs.0.join("own.crt"), chain.concat().as_bytes());
        certs.configure(Launch::new(&dir.path().join("data")), "own").setting("require_tokens", true)
    };
    with_chain(&[&own]).run().fails_with_code(2, &["CN=middle", "intermediate"]);
    with_chain(&[&middle, &own]).run().fails_with_code(2, &["reverse order"]);

    let node = with_chain(&[&own, &middle]).start();
    let [ca, certificate, key] = ["ca.crt", "own.crt", "own.key"].map(|name| certs.path(name));
    let tls = ["--tls-ca", &ca, "--tls-cert", &certificate, "--tls-key", &key, "--token-file="];
    node.kvadmin(tls.iter().chain(&["user", "add", "root", "--role", "admin"])).expect_code(0);
}
