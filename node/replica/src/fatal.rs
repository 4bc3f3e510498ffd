//! Reasons for which a replica ends its process.

/// Beginning of the reason for an exit because of damage. Reasons reach the program only as text.
pub const CANNOT_HEAL: &str = "the data directory is damaged, and no other node can mend it";

/// Returns the reason for the end of the process after a failed write or sync.
#[must_use]
pub fn cannot_write(why: &str) -> String {
    format!("cannot write: {why}; no write was acknowledged after this error")
}

/// Returns the reason for the end of the process if a committed entry cannot be applied because of this damage.
pub(crate) fn cannot_heal(damage: &str) -> String {
    format!("{CANNOT_HEAL}: {damage}; {AFTER_DAMAGE}")
}

/// Advice for a node that cannot run with its data directory.
pub const AFTER_DAMAGE: &str = "if other nodes have the data, empty the directory and run `kvadmin cluster \
     replace-node`; otherwise run `kvadmin repair`. docs/runbook.md has the steps";
