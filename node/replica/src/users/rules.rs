//! Callers that a node accepts, as its settings say.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::transport::NodeSecrets;

use super::TokenRule;
use crate::address::Address;

/// Rules of access of one node.
#[derive(Clone, Debug)]
pub struct AccessRules {
    /// The setting `require_tokens`.
    pub tokens: TokenRule,
    /// Secrets from which the token of the node's administrator is derived.
    pub secrets: Arc<dyn NodeSecrets>,
    /// True if nodes on other machines can prove who they are: with TLS, or with `secret_file`.
    pub accepts_remote_peers: bool,
}

impl AccessRules {
    /// Fails unless this node and one at this address can prove to each other that they are nodes.
    ///
    /// # Errors
    /// The text names the setting that this node lacks.
    pub fn check_peer(&self, address: &str) -> Result<(), KvError> {
        // The caller refuses an invalid address with a better reason.
        let is_remote = address.parse::<Address>().is_ok_and(|address| !address.is_this_machine());
        if self.accepts_remote_peers || !is_remote {
            return Ok(());
        }
        Err(KvError::failed(why_secret_is_needed(address)))
    }
}

/// Returns the reason why a node without TLS and without `secret_file` cannot work with the node at this address.
#[must_use]
pub fn why_secret_is_needed(peer: &str) -> String {
    format!(
        "the node at {peer} is beyond loopback, so all nodes need TLS or a common secret: run `kvadmin key new \
         cluster.key`, copy the file to each node, and start each with --secret-file cluster.key"
    )
}
