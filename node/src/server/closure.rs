//! Decides at the start whether a node is closed, from its settings and its data directory.

use std::sync::Arc;

use kv_api::blocking::run_blocking;
use kv_api::cause::texts::WAY_IN;
use kv_lsm::{SettingsHistory, Store};
use kv_replica::TokenRule;

use crate::config::Settings;

/// What the data directory shows of an access key in the settings, now or at any earlier time.
#[derive(Debug)]
pub(super) enum Closure {
    /// The directory has the token of an administrator.
    TokenFile,
    /// The store has the record of a key.
    Recorded,
    /// That record cannot be read, for this reason.
    Unreadable(String),
    /// Nothing shows a key.
    NoKey,
}

impl Closure {
    /// Reads the store, before Raft takes its unapplied entries.
    pub(super) async fn read(store: &Arc<Store>, has_admin_token: bool) -> Self {
        if has_admin_token {
            return Self::TokenFile;
        }
        let store = store.clone();
        match run_blocking(move || SettingsHistory::is_closed(&store)).await {
            Ok(Ok(true)) => Self::Recorded,
            Ok(Ok(false)) => Self::NoKey,
            Ok(Err(error)) => Self::Unreadable(error.to_string()),
            Err(error) => Self::Unreadable(error.to_string()),
        }
    }

    /// Returns true if a key closes the node. A member of a cluster heals an unreadable record, and refuses clients
    /// without a token meanwhile.
    pub(super) fn closes(&self, settings: &Settings, is_single: bool) -> bool {
        !settings.stays_open
            && match self {
                Self::TokenFile | Self::Recorded => true,
                Self::Unreadable(_) => is_single,
                Self::NoKey => false,
            }
    }

    /// Returns the rule for clients without a token. Logs the way in if the node has no token of an administrator.
    pub(super) fn token_rule(&self, settings: &Settings, is_single: bool) -> TokenRule {
        if self.closes(settings, is_single) {
            match self {
                Self::Recorded => {
                    tracing::warn!("this store is closed, so the node requires tokens; {WAY_IN}");
                }
                Self::Unreadable(why) => tracing::warn!(
                    "the users cannot be read, so this store counts as closed: {why}. Run `kvadmin repair`, or open it \
                     to everyone with require_tokens = false"
                ),
                Self::TokenFile | Self::NoKey => {}
            }
            TokenRule::fixed(true)
        } else if settings.require_tokens || settings.stays_open {
            TokenRule::fixed(settings.require_tokens)
        } else {
            TokenRule::following_store()
        }
    }
}
