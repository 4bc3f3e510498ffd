//! `certs create`: creates a CA, and certificates for nodes and clients.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_api::ranges::FIRST_GROUP;
use kv_api::transport::TlsContext;
use kv_api::transport::tls::node_name;
use kv_client::Tls;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use serde_json::json;
use x509_parser::pem::parse_x509_pem;

use crate::args::{CertifiedNode, Certs, CreateCerts};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::{self, NewFile};
use crate::progress::message;

const DAY: Duration = Duration::from_secs(86_400);
/// Time for which a CA is valid.
const CA_VALID: Duration = DAY.saturating_mul(10 * 365);
/// Time for which the certificates of nodes and clients are valid.
const VALID: Duration = DAY.saturating_mul(2 * 365);
/// Maximum size of the files of a CA, in bytes.
const CA_BYTES_MAX: u64 = 1 << 20;
/// Port of each node in the printed commands. Several nodes on one machine have the ports 7401, 7402 and so on.
const PORT: usize = 7400;
/// HTTP port of the first node in these commands, if all nodes are on one machine.
const HTTP_PORT: usize = 7481;

/// Runs the command.
///
/// # Errors
/// A node is given twice, a file exists or cannot be written, or the CA in the directory cannot be used.
pub fn run(command: &Certs, context: &mut Context) -> Result<Exit, Failure> {
    let Certs::Create(args) = command;
    let directory = &args.directory;
    // The nodes of all groups have the same numbers.
    let group =
        context.global.group.filter(|group| *group != FIRST_GROUP).map(|group| format!("group{group}-"));
    let file_prefix = group.unwrap_or_default();
    let mut ids = BTreeSet::new();
    if let Some(CertifiedNode { id, .. }) = args.nodes.iter().find(|node| !ids.insert(node.id)) {
        let why =
            format!("node {id} is given twice: write all its names after one --node, --node {id}=HOST,HOST");
        return Err(Failure::new(Exit::Usage, why));
    }
    if !file_prefix.is_empty() && !local::is_file(&directory.join("ca.crt")) {
        let why = "it has no CA, and all groups need the same one: name the directory of the first group";
        return Err(Failure::new(Exit::Usage, why).of(directory.display()));
    }
    local::prepare_target(directory).map_err(|error| Failure::from(error).of(directory.display()))?;
    let authority = Authority::in_directory(directory)?;
    let mut files = authority.new_files(directory);
    let is_new_ca = !files.is_empty();
    for node in &args.nodes {
        let mut names = vec![node_name(node.id), "localhost".into(), "127.0.0.1".into(), "::1".into()];
        names.extend(node.hosts.iter().cloned());
        let (certificate, key) = authority.issue(&node_name(node.id), names)?;
        authority.check(node.id, &certificate, &key)?;
        files.extend(pair(directory, &format!("{file_prefix}node{}", node.id), certificate, key));
    }
    // A call that only adds nodes keeps the certificate of the clients.
    if !local::is_file(&directory.join("client.crt")) {
        let (certificate, key) = authority.issue("kvnode client", Vec::new())?;
        files.extend(pair(directory, "client", certificate, key));
    }
    local::create_all(&files).map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::AlreadyExists => {
                "; to renew certificates, copy ca.crt and ca.key to an empty directory; for the nodes of another \
                 group, add --group N"
            }
            _ => "",
        };
        Failure::from(error).and("; nothing was created").and(hint)
    })?;
    if authority.expiry < now() + VALID {
        message(&format!(
            "the CA expires on {}, and the new certificates with it: replace it before, see docs/security.md",
            date(authority.expiry)
        ));
    }
    let paths: Vec<&PathBuf> = files.iter().map(|file| &file.path).collect();
    let mut lines: Vec<String> = paths.iter().map(|path| format!("created {}", path.display())).collect();
    lines.extend(next_steps(args, is_new_ca, &file_prefix));
    context.out.result(&json!({ "files": paths }), &lines.join("\n"))?;
    Ok(Exit::Ok)
}

/// A CA that can issue certificates.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    /// Time since 1970 at which the CA expires.
    expiry: Duration,
    /// Private key of a new CA; `None`: the files of the CA exist.
    new_key: Option<String>,
}

impl Authority {
    /// Uses the CA in a directory, or makes a new one.
    fn in_directory(directory: &Path) -> Result<Self, Failure> {
        let (certificate, key) = (directory.join("ca.crt"), directory.join("ca.key"));
        match (local::is_file(&certificate), local::is_file(&key)) {
            (true, true) => {
                let unusable =
                    |path: &Path, error| failed(error).of(path.display()).and("; is the file complete?");
                let pair = KeyPair::from_pem(&read(&key)?).map_err(|error| unusable(&key, error))?;
                let text = read(&certificate)?;
                let issuer = Issuer::from_ca_cert_pem(&text, pair);
                let issuer = issuer.map_err(|error| unusable(&certificate, error))?;
                let expiry = expiry_of(&text).ok_or_else(|| {
                    Failure::error("cannot read the expiry of the CA").of(certificate.display())
                })?;
                if expiry <= now() {
                    let why = format!(
                        "the CA expired on {}: create a new one in another directory, and replace this one as \
                         in docs/security.md",
                        date(expiry)
                    );
                    return Err(Failure::error(why).of(certificate.display()));
                }
                Ok(Self { issuer, certificate: text, expiry, new_key: None })
            }
            (false, false) => Self::create(),
            (has_certificate, _) => {
                let (there, missing) = if has_certificate { (certificate, key) } else { (key, certificate) };
                Err(Failure::error(format!(
                    "{} exists, but not {}: copy it there to use this CA, or use another directory",
                    there.display(),
                    missing.display()
                )))
            }
        }
    }

    fn create() -> Result<Self, Failure> {
        let (key, expiry) = (KeyPair::generate().map_err(failed)?, now() + CA_VALID);
        // Each CA has its own name, so that a certificate of another CA is recognised as such.
        let mut params = params(&format!("kvnode CA {:08x}", rand::random::<u32>()), Vec::new(), expiry)?;
        let intermediate_cas_max = 0;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(intermediate_cas_max));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let new_key = Some(key.serialize_pem());
        Ok(Self { issuer: Issuer::new(params, key), certificate, expiry, new_key })
    }

    /// Returns the files of a new CA; nothing if the files exist.
    fn new_files(&self, directory: &Path) -> Vec<NewFile> {
        let key = self.new_key.iter();
        key.flat_map(|key| pair(directory, "ca", self.certificate.clone(), key.clone())).collect()
    }

    /// Returns a new certificate and its private key. The certificate expires with the CA at the latest.
    fn issue(&self, common_name: &str, names: Vec<String>) -> Result<(String, String), Failure> {
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = params(common_name, names, self.expiry.min(now() + VALID))?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A node also calls other nodes, as their client.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Checks that a node will accept its certificate. A node refuses it if `ca.crt` and `ca.key` do not belong
    /// together.
    fn check(&self, node_id: u64, certificate: &str, key: &str) -> Result<(), Failure> {
        let tls = Tls::ca_pem(self.certificate.as_str()).certificate_pem(certificate, key);
        let checked = TlsContext::node(tls, node_id);
        checked
            .map(drop)
            .map_err(|why| Failure::error(format!("the CA in ca.crt and ca.key cannot be used: {why}")))
    }
}

/// Returns the time since 1970.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the time since 1970 at which the first certificate in a PEM text expires. [`Issuer`] uses the
/// first one, too.
fn expiry_of(text: &str) -> Option<Duration> {
    let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
    let expiry = pem.parse_x509().ok()?.validity().not_after.timestamp();
    Some(Duration::from_secs(u64::try_from(expiry).unwrap_or(0)))
}

fn date(time: Duration) -> impl Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + time)
}

/// Returns the settings of a certificate. `expiry`: time since 1970.
fn params(common_name: &str, names: Vec<String>, expiry: Duration) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    let epoch = date_time_ymd(1970, 1, 1);
    // The clock of a node may be behind, so the certificate is valid from yesterday on.
    params.not_before = epoch + Duration::from_secs(now().saturating_sub(DAY).as_secs());
    params.not_after = epoch + Duration::from_secs(expiry.as_secs());
    Ok(params)
}

/// Returns the files `NAME.crt` and `NAME.key`.
fn pair(directory: &Path, name: &str, certificate: String, key: String) -> [NewFile; 2] {
    let file = |extension: &str, text, mode| NewFile {
        path: directory.join(format!("{name}.{extension}")),
        text,
        mode,
    };
    [file("crt", certificate, 0o644), file("key", key, 0o600)]
}

fn read(path: &Path) -> Result<String, Failure> {
    let read =
        local::read_up_to(path, CA_BYTES_MAX).map_err(|error| Failure::from(error).of(path.display()))?;
    let text = read.and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| Failure::error("not a PEM text").of(path.display()))
}

fn failed(error: rcgen::Error) -> Failure {
    Failure::error(error.to_string())
}

/// Returns the commands that start the nodes and connect to them.
fn next_steps(args: &CreateCerts, is_new_ca: bool, file_prefix: &str) -> Vec<String> {
    let directory = args.directory.display();
    let hosts: Vec<&str> = args.nodes.iter().map(first_host).collect();
    let is_one_machine = hosts.len() > 1 && hosts.iter().all(|host| Some(host) == hosts.first());
    let address = |index: usize, host: &str| {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        format!("{host}:{}", if is_one_machine { PORT + 1 + index } else { PORT })
    };
    let addresses: Vec<String> = hosts.iter().enumerate().map(|(index, host)| address(index, host)).collect();
    let members = args.nodes.iter().zip(&addresses).map(|(node, address)| format!("{}={address}", node.id));
    let members = members.collect::<Vec<_>>().join(",");
    let mut lines = vec![String::new()];
    if is_new_ca {
        lines.push(format!("Keep {directory}/ca.key secret: it can issue certificates for new nodes."));
        lines.push("Copy ca.crt and the two files of a node to its machine, and start it:".into());
    } else if !file_prefix.is_empty() {
        lines.push("Copy ca.crt and the two files of a node to its machine, and start it:".into());
    } else {
        lines.push("Replace the two files on each machine; running nodes read them within seconds.".into());
        lines.push("Copy ca.crt and the two files of a new node to its machine, and start it:".into());
    }
    // With an existing CA, most nodes run already: one command is enough as an example.
    let is_new_cluster = is_new_ca || !file_prefix.is_empty();
    let shown = if is_new_cluster { args.nodes.len() } else { 1 };
    for (index, (node, address)) in args.nodes.iter().zip(&addresses).enumerate().take(shown) {
        let id = node.id;
        let cluster = match (is_new_cluster, args.nodes.len()) {
            (true, 1) => String::new(),
            (true, _) => format!(" --initial-cluster {members}"),
            (false, _) => " --join HOST:PORT".into(),
        };
        // Nodes on one machine need different directories and ports.
        let own = if is_one_machine {
            format!(" --data-dir node{id} --http 127.0.0.1:{}", HTTP_PORT + index)
        } else {
            String::new()
        };
        lines.push(format!(
            "  kvnode --node-id {id} --listen {address}{own}{cluster} --tls-cert {directory}/{file_prefix}node{id}.crt \
             --tls-key {directory}/{file_prefix}node{id}.key --tls-ca {directory}/ca.crt"
        ));
    }
    let kvadmin = format!("kvadmin --endpoints {} --tls-ca {directory}/ca.crt", addresses.join(","));
    if let Some(CertifiedNode { id, .. }) = args.nodes.first().filter(|_| is_new_ca) {
        lines.push("Create an administrator, with the certificate of a node:".into());
        lines.push(format!(
            "  {kvadmin} --tls-cert {directory}/node{id}.crt --tls-key {directory}/node{id}.key user add root --role admin \
             --out root.token"
        ));
    }
    lines.push("Connect:".into());
    lines.push(format!("  {kvadmin} --token-file root.token cluster health"));
    lines
}

fn first_host(node: &CertifiedNode) -> &str {
    node.hosts.first().map_or("localhost", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a renewal that asks the operator to start all nodes again.
    #[test]
    fn running_nodes_need_no_restart_after_a_renewal() {
        let node = |id| CertifiedNode { id, hosts: vec![format!("10.0.0.{id}")] };
        let args = CreateCerts { directory: "certs".into(), nodes: vec![node(1), node(2)] };
        let steps = |is_new_ca| next_steps(&args, is_new_ca, "").join("\n");
        let (created, renewed) = (steps(true), steps(false));
        assert!(
            renewed.contains("running nodes read them") && !created.contains("running nodes"),
            "{renewed}"
        );
        assert_eq!((created.matches("kvnode --node-id").count(), renewed.matches("--join").count()), (2, 1));
    }
}
