//! Exit codes and error messages.

use kv_api::cause::texts::WAY_IN;
use kv_client::manage::EditRefusal;
use kv_client::{Cause, Error, Limit};

/// Exit codes that scripts rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done.
    Ok = 0,
    /// The command failed, and no other code applies.
    Error = 1,
    /// The command line is invalid, or names a certificate or token that cannot be used.
    Usage = 2,
    /// `cluster status`: no majority answers. `cluster health`: there are problems.
    Unhealthy = 3,
    /// The key, segment, table, user or group does not exist.
    NotFound = 4,
    /// The command needs `--yes`, or a right that the user lacks. It did nothing.
    Refused = 5,
    /// Stored data is damaged or lost.
    Corruption = 6,
    /// No node answers in time, or there is no leader.
    Unreachable = 7,
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Reason why a command failed. Printed to standard error as text, in every output format.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// Message: what failed, why, and what to do.
    message: String,
    /// Error of the file system, if a full disk is the cause.
    full_disk: Option<String>,
    /// Cause of the error of the client, if there was one.
    pub cause: Option<Cause>,
}

impl std::error::Error for Failure {}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl Failure {
    /// Creates a failure with this exit code.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), full_disk: None, cause: None }
    }

    /// Creates a failure with the general exit code [`Exit::Error`].
    pub fn error(message: impl Into<String>) -> Self {
        Self::new(Exit::Error, message)
    }

    /// Records the error of the file system that has caused the failure.
    pub fn caused_by(self, error: &std::io::Error) -> Self {
        Self { full_disk: kv_vfs::is_full(error).then(|| error.to_string()), ..self }
    }

    /// Replaces the advice in the message, if a full disk is the cause.
    pub fn on_full_disk(self, advice: &str) -> Self {
        match &self.full_disk {
            Some(why) => Self { message: format!("{why}; {advice}"), ..self },
            None => self,
        }
    }

    /// Appends `more` to the message.
    pub fn and(self, more: &str) -> Self {
        Self { message: format!("{}{more}", self.message), ..self }
    }

    /// Puts the name of the affected key, file or directory before the message.
    pub fn of(self, what: impl std::fmt::Display) -> Self {
        Self { message: format!("{what}: {}", self.message), ..self }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match &error {
            _ if error.is_unreachable() => Exit::Unreachable,
            // A node was reached, but the request was not completed in time.
            Error::Deadline { .. } => Exit::Unreachable,
            Error::Corrupt(_) => Exit::Corruption,
            Error::Denied(_) => Exit::Refused,
            _ => Exit::Error,
        };
        let hint = match &error {
            Error::Unreachable { .. } if error.cause().is_none() => {
                "; is a node running there? (--endpoints)"
            }
            Error::Deadline { may_have_happened: true, .. } | Error::Unknown(_) => {
                "; read the key before you repeat the write"
            }
            _ if matches!(error.cause(), Some(Cause::NoToken | Cause::UnknownToken)) => {
                &format!("; {WAY_IN}")
            }
            Error::Deadline { .. } => "; ask `kvadmin cluster status`, or give more --timeout",
            Error::TooLarge { limit: Limit::Value, .. } => {
                "; `kvadmin put` and `kvadmin import` store values of any length"
            }
            _ => "",
        };
        // Commands take a cause for the reason why nothing has happened.
        let cause = error.cause().filter(|_| !error.may_have_happened());
        Self { cause, ..Self::new(exit, format!("{error}{hint}")) }
    }
}

/// Converts the error of a command. The message ends with `advice` if the node may have executed a part of
/// the command.
pub fn failure_with_advice(error: Error, advice: &str) -> Failure {
    // After a deadline, the node may still execute the command.
    let may_go_on = error.may_have_happened() || matches!(error, Error::Deadline { .. });
    let text = error.to_string();
    let failure = Failure::from(error);
    if may_go_on { Failure::new(failure.exit, format!("{text}; {advice}")) } else { failure }
}

impl From<EditRefusal> for Failure {
    fn from(refusal: EditRefusal) -> Self {
        match refusal {
            EditRefusal::Invalid(why) => Self::new(Exit::Usage, why),
            EditRefusal::Missing(why) => Self::new(Exit::NotFound, why),
            EditRefusal::Conflict(why) => Self::new(Exit::Refused, why),
        }
    }
}

impl From<kv_objects::InvalidStorage> for Failure {
    fn from(error: kv_objects::InvalidStorage) -> Self {
        Self::new(Exit::Usage, error.to_string())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::error(error.to_string()).caused_by(&error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_documented_exit_codes() {
        let endpoint = || "127.0.0.1:1".to_owned();
        let too_large = Error::TooLarge { limit: Limit::Value, max: 5, actual: 6 };
        let unreachable = Error::Unreachable { endpoints: vec![endpoint()], last: "refused".into() };
        for (error, code, hint) in [
            (unreachable, 7, "--endpoints"),
            (Error::NotKvnode { endpoint: endpoint(), reason: "HTTP".into() }, 7, "not a kvnode server"),
            (Error::VersionMismatch { endpoint: endpoint(), ours: 1, theirs: 2 }, 7, "version"),
            (Error::Deadline { may_have_happened: false, last: "no leader".into() }, 7, "cluster status"),
            (Error::Deadline { may_have_happened: true, last: "".into() }, 7, "before you repeat"),
            (Error::Unknown("lost".into()), 1, "before you repeat"),
            (Error::Unknown(kv_client::Reason::new(Cause::UnknownToken, "lost")), 1, "before you repeat"),
            (too_large, 1, "kvadmin import"),
            (Error::Corrupt("file 5".into()), 6, "file 5"),
            (Error::Denied("needs write".into()), 5, "access denied: needs write"),
            (Error::Protocol { endpoint: endpoint(), what: "unknown request".into() }, 1, "same version"),
            (Error::SnapshotExpired, 1, "start the scan again"),
            (Error::Compacted { oldest: 9 }, 1, "revision is 9. The settings engine.keep_versions"),
        ] {
            let failure = Failure::from(error.clone()).of("a/b");
            assert_eq!(failure.exit as u8, code, "{error:?}");
            let text = failure.to_string();
            assert!(text.starts_with("a/b: ") && text.contains(hint), "{text}");
        }
    }
}
