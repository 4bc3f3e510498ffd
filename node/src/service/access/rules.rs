//! Callers that a node accepts, as its settings say.

use std::path::PathBuf;

use kv_api::KvError;

use crate::config::Settings;

/// Rules that hold from the start of a node to its stop.
#[derive(Clone, Debug, Default)]
pub(crate) struct AccessRules {
    /// True if requests without a token are refused.
    requires_tokens: bool,
    /// True if the node has no service for other nodes. Without TLS, these would give any caller all rights.
    refuses_peers: bool,
    has_key: bool,
    /// Options with which `kvadmin` uses the certificate of this node.
    certificate_options: Option<String>,
}

impl AccessRules {
    /// `members`: number of the members that the data directory names.
    pub(crate) fn new(settings: &Settings, members: usize, has_admin_token: bool) -> Self {
        let tls = &settings.tls;
        let has_key = settings.s3.access_key.is_some();
        let listed = settings.initial_cluster.as_ref().map_or(0, |cluster| cluster.members().len());
        let is_single = members.max(listed) <= 1 && settings.join.is_none();
        let is_protected = has_key || has_admin_token && settings.require_tokens;
        let is_exposed = is_protected && !tls.is_on() && !settings.insecure_peers;
        if is_exposed && !is_single {
            tracing::warn!(
                "without TLS, any caller of {} can act as another node, and needs no key: turn on TLS, or accept \
                 this with insecure_peers = true",
                settings.listen
            );
        }
        let shown = |file: &Option<PathBuf>| file.clone().unwrap_or_default().display().to_string();
        let certificate_options = tls.is_on().then(|| {
            format!(
                "--tls-ca {} --tls-cert {} --tls-key {}",
                shown(&tls.ca),
                shown(&tls.cert),
                shown(&tls.key)
            )
        });
        Self {
            requires_tokens: settings.require_tokens,
            refuses_peers: is_exposed && is_single,
            has_key,
            certificate_options,
        }
    }

    pub(crate) fn of_tokens(requires_tokens: bool) -> Self {
        Self { requires_tokens, ..Self::default() }
    }

    pub(crate) fn requires_tokens(&self) -> bool {
        self.requires_tokens
    }

    pub(super) fn has_key(&self) -> bool {
        self.has_key
    }

    /// Fails if this node refuses the calls of other nodes.
    pub(crate) fn check_accepts_peers(&self) -> Result<(), KvError> {
        if !self.refuses_peers {
            return Ok(());
        }
        Err(KvError::Failed(
            "further nodes and ranges need calls between nodes, which a single node with s3.access_key and without TLS \
             refuses: turn on TLS, or on a trusted network set insecure_peers = true, and restart it"
                .into(),
        ))
    }

    /// Returns the way to the first user of a cluster that requires tokens.
    pub(super) fn first_user_advice(&self) -> String {
        match &self.certificate_options {
            _ if self.has_key => "the node creates them from its settings once all nodes run; see its log".into(),
            Some(options) => format!(
                "on this node, run `kvadmin --endpoints HOST:PORT {options} user add root --role admin --out root.token`"
            ),
            // All nodes, because the client sends the new user to the leader, which may be any of them.
            None => "set s3.access_key and s3.secret_key, with which the node also writes node-admin.token to its data directory; or \
                     restart all nodes without `require_tokens`, run `kvadmin user add root --role admin`, and set it again"
                .into(),
        }
    }
}
