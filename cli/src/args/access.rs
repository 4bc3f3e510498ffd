//! Arguments of `access`.

use clap::{Subcommand, ValueEnum};
use kv_client::UserRole;

/// Subcommands of `access`.
#[derive(Debug, Subcommand)]
pub enum AccessAction {
    /// Show what callers without a token may do, and whether the store is on hold.
    Show,
    /// Set what callers without a token may do, on all nodes.
    ///
    /// The first user closes an open store, unless this command has given these callers the role read or write.
    Set {
        /// Role of callers without a token, for all keys.
        #[arg(long, value_name = "ROLE")]
        anonymous: AnonymousRole,
    },
    /// End the hold after a repair: list the users and the settings of buckets, and ask.
    ///
    /// A repair that may have lost such a record puts the store on hold, because an older record may have taken its place.
    /// Meanwhile only node-admin.token works. Correct the users and buckets with it, and then confirm.
    Confirm {
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
}

/// Rights of callers without a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AnonymousRole {
    /// Nothing but public buckets: the store is closed.
    None,
    /// Read keys, and see the state of the cluster.
    Read,
    /// Write keys.
    Write,
    /// Everything: the store is open. Only without users.
    Admin,
}

impl From<AnonymousRole> for Option<UserRole> {
    fn from(role: AnonymousRole) -> Self {
        match role {
            AnonymousRole::None => None,
            AnonymousRole::Read => Some(UserRole::Read),
            AnonymousRole::Write => Some(UserRole::Write),
            AnonymousRole::Admin => Some(UserRole::Admin),
        }
    }
}
