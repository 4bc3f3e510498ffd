//! Says who may use a node that starts on a new data directory, and how its operator gets in.

use std::path::Path;

use kv_api::cause::texts::WAY_IN;
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanRange, SettingsHistory, VersionUse};
use kv_vlog::USER_PREFIX;

use crate::offline::OfflineDirectory;

/// Start of a command line with which a node refuses clients without a token.
pub const REQUIRE_TOKENS: &str = "KVNODE_REQUIRE_TOKENS=true ";

/// Protection of the data in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DirectoryAccess {
    /// There are no users.
    Open,
    /// There are users, but only the setting `require_tokens` closes a node.
    BySetting,
    /// The users cannot be read.
    Unknown,
    /// The store closes its nodes.
    Closed,
}

impl DirectoryAccess {
    /// Reads the users in a directory.
    pub fn of(path: &Path) -> Self {
        let Ok(directory) = OfflineDirectory::open(path) else { return Self::Unknown };
        let mut access = Self::Open;
        let visited = directory.replay().and_then(|replayed| {
            replayed.visit(&ScanRange::prefix(USER_PREFIX), |version| {
                access = access.max(match &version.value {
                    _ if version.usage != VersionUse::Live => Self::Open,
                    _ if version.key != SettingsHistory::KEY => Self::BySetting,
                    InternalValue::Inline(record, _) if !SettingsHistory::closes(record) => Self::Open,
                    _ => Self::Closed,
                });
            })
        });
        if visited.is_ok() { access } else { access.max(Self::Unknown) }
    }

    /// Returns the start of the command line for each node. An empty node needs it to join a closed one.
    pub fn setting(self) -> &'static str {
        if self == Self::Open { "" } else { REQUIRE_TOKENS }
    }

    /// Returns the advice for the operator.
    pub fn note(self) -> Option<String> {
        let state = match self {
            Self::Open => return None,
            Self::BySetting => {
                "this store has users, but is open to everyone unless each node has require_tokens = true"
            }
            Self::Unknown => {
                "the users cannot be read: if there are any, give each node require_tokens = true"
            }
            Self::Closed => {
                "this store is closed: its node requires tokens. Without ranges, it accepts further nodes and groups only \
                 with TLS or insecure_peers = true"
            }
        };
        Some(format!("{state}. Earlier tokens stay valid; {WAY_IN}"))
    }
}
