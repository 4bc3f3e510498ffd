//! Callers that a node accepts, as its settings say.

use kv_api::KvError;
use kv_api::cause::texts::WAY_IN;

use crate::users::TokenRule;

/// Rules of access of one node.
#[derive(Clone, Debug, Default)]
pub struct AccessRules {
    /// Rule for requests without a token.
    pub tokens: TokenRule,
    /// True if the node has no service for other nodes. Without TLS, these would give any caller all rights.
    pub refuses_peers: bool,
    /// True if the settings name an access key.
    pub has_key: bool,
    /// True if the node is closed because of a key, even one that its settings no longer name.
    pub is_closed: bool,
    /// Options with which `kvadmin` uses the certificate of this node.
    pub certificate_options: Option<String>,
}

impl AccessRules {
    pub(crate) fn requires_tokens(&self) -> bool {
        self.tokens.is_required()
    }

    pub(super) fn has_key(&self) -> bool {
        self.has_key
    }

    /// Fails if this node refuses the calls of other nodes.
    pub fn check_accepts_peers(&self) -> Result<(), KvError> {
        if !self.refuses_peers {
            return Ok(());
        }
        Err(KvError::Failed(
            "further nodes and ranges need calls between nodes, which a single node without TLS refuses once it has had \
             s3.access_key: turn on TLS, or on a trusted network set insecure_peers = true, and restart it"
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
            None if self.is_closed => WAY_IN.into(),
            // All nodes, because the client sends the new user to the leader, which may be any of them.
            None => "set s3.access_key and s3.secret_key, with which the node also writes node-admin.token to its data directory; or \
                     restart all nodes without `require_tokens`, run `kvadmin user add root --role admin`, and set it again"
                .into(),
        }
    }
}
