//! Certificates of the node, and their expiry.

use std::path::Display;
use std::time::{Duration, UNIX_EPOCH};

use kv_api::admin::Problem;
use kv_api::transport::{Tls, TlsContext};
use kv_vfs::denial::advice_to_read_all;

use crate::config::{Settings, TlsSettings};
use crate::process::ExitError;

/// A node reports certificates that expire within this time.
const REPORTED_BEFORE: Duration = Duration::from_secs(30 * 86_400);
/// The same for the certificate for browsers. Public authorities issue it for a few weeks, and renew it automatically.
const PUBLIC_REPORTED_BEFORE: Duration = Duration::from_secs(2 * 86_400);

/// Loads the certificates in the settings. Returns `None` if the node does not use TLS.
///
/// # Errors
/// A file cannot be read, or other nodes would not accept the certificate.
pub fn load(settings: &Settings) -> Result<Option<TlsContext>, ExitError> {
    let TlsSettings { cert: Some(certificate), key: Some(key), ca: Some(ca), .. } = &settings.tls else {
        return Ok(None);
    };
    let mut tls = Tls::ca_file(ca).certificate_files(certificate, key);
    if let TlsSettings { public_cert: Some(certificate), public_key: Some(key), .. } = &settings.tls {
        tls = tls.public_files(certificate, key);
    }
    let context = TlsContext::node(tls, settings.node_id);
    context.map(Some).map_err(|why| {
        let public = settings.tls.public_cert.iter().chain(&settings.tls.public_key);
        let advice = advice_to_read_all([ca, certificate, key].into_iter().chain(public));
        ExitError::config(format!("cannot use TLS: {why}{advice}"))
    })
}

/// A certificate whose expiry is reported, with the path of its file.
pub(crate) enum Expiring<'a> {
    /// Certificate of the node.
    Own(Display<'a>),
    /// Certificate of the CA that has issued the node's certificate.
    Ca(Display<'a>),
    /// Certificate of the node for browsers.
    Public(Display<'a>),
}

/// Returns the problem of a certificate that has expired or expires soon. Times are Unix timestamps in
/// seconds.
pub(crate) fn expiry_problem(
    node: u64,
    certificate: &Expiring<'_>,
    expires: u64,
    now: u64,
) -> Option<Problem> {
    let notice =
        if matches!(certificate, Expiring::Public(_)) { PUBLIC_REPORTED_BEFORE } else { REPORTED_BEFORE };
    if expires.saturating_sub(now) > notice.as_secs() {
        return None;
    }
    let date = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(expires));
    let has_expired = now > expires;
    let kind = if has_expired { "certificate-expired" } else { "certificate-expires" };
    let (Expiring::Own(path) | Expiring::Public(path) | Expiring::Ca(path)) = certificate;
    let message = |file: &str| match certificate {
        Expiring::Own(_) => {
            let state = match has_expired {
                true => "has expired, so that clients and other nodes cannot connect to it",
                false => "expires soon; clients and other nodes then cannot connect to it",
            };
            format!(
                "the certificate of node {node} {state}: replace {file} and its key, which needs no restart \
                 (valid until {date})"
            )
        }
        Expiring::Public(_) => {
            let state = if has_expired { "has expired" } else { "expires soon" };
            format!(
                "the certificate of node {node} for browsers {state}: replace {file} and its key, which needs no \
                 restart (valid until {date})"
            )
        }
        // kvnode and its clients do not check the expiry of a CA. Most other programs do.
        Expiring::Ca(_) => {
            let state = match has_expired {
                true => "has expired, so that programs such as curl and Prometheus refuse the node",
                false => "expires soon; programs such as curl and Prometheus then refuse the node",
            };
            format!(
                "the CA of the certificate of node {node} {state}: replace the CA in {file} and all its \
                 certificates in the order of docs/security.md, which needs no restart (valid until {date})"
            )
        }
    };
    Some(Problem::new(Some(node), kind, message(&path.to_string())).vouched_as(&message("its file")))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const DAY: u64 = 86_400;

    /// Catches: a certificate that expires without a warning, or a warning that ends when it has expired.
    #[test]
    fn certificate_is_reported_30_days_before_it_expires_and_afterwards() {
        let now = 1_800_000_000;
        let own = Expiring::Own(Path::new("certs/node2.crt").display());
        let problem = |expires| expiry_problem(2, &own, expires, now);
        assert_eq!(problem(now + 30 * DAY + 1), None);
        let soon = problem(now + 30 * DAY).unwrap();
        assert_eq!((soon.node, &*soon.kind), (Some(2), "certificate-expires"));
        assert!(soon.message.contains("certs/node2.crt"), "{}", soon.message);
        assert!(soon.message.contains("2027-02-14T08:00:00Z"), "{}", soon.message);
        assert_eq!(problem(now).unwrap().kind, "certificate-expires");
        assert_eq!(problem(now - 1).unwrap().kind, "certificate-expired");
        assert_eq!(problem(0).unwrap().kind, "certificate-expired");
        let ca = Expiring::Ca(Path::new("certs/ca.crt").display());
        assert_eq!(expiry_problem(2, &ca, now + 30 * DAY + 1, now), None);
        let expired = expiry_problem(2, &ca, now - 1, now).unwrap();
        assert_eq!(expired.kind, "certificate-expired");
        assert!(expired.message.contains("replace the CA in certs/ca.crt"), "{}", expired.message);
    }
}
