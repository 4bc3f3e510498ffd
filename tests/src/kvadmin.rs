//! Runs kvadmin, the command-line tool for operators.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use crate::{ProcessResult, node_token_file, programs};

/// Endpoint for commands that ask no node, for example because they read a data directory. No node listens
/// there.
pub const NO_NODE: &str = "127.0.0.1:1";

/// Returns a command for kvadmin with these endpoints, without arguments. It has the token of the nodes. Its backups are
/// plain unless it gets a key.
#[must_use]
pub fn kvadmin_command(endpoints: &str) -> Command {
    let mut command = Command::new(&programs().kvadmin);
    command.env("KVADMIN_ENDPOINTS", endpoints).env("KVADMIN_BACKUP_PLAIN", "true").stdin(Stdio::null());
    command.env("KVADMIN_TOKEN_FILE", node_token_file());
    command
}

/// Runs kvadmin with these endpoints and waits until it has ended.
#[must_use]
pub fn kvadmin<A: AsRef<OsStr>>(endpoints: &str, args: impl IntoIterator<Item = A>) -> ProcessResult {
    kvadmin_command(endpoints).args(args).output().unwrap().into()
}
