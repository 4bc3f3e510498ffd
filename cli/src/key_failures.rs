//! Failures of single keys, in a command that goes on with the others.

use kv_client::Cause;

use crate::exit::{Exit, Failure};

/// Number of keys in a row without an answer after which a command ends. Each further one would wait for its deadline.
const UNANSWERED_MAX: u32 = 32;

/// Counts the keys that have failed, and decides whether the command goes on.
#[derive(Default)]
pub struct KeyFailures {
    count: u64,
    unanswered_in_a_row: u32,
    has_unanswered: bool,
    has_damage: bool,
}

impl KeyFailures {
    /// Notes a key that has not failed.
    pub fn add_success(&mut self) {
        self.unanswered_in_a_row = 0;
    }

    /// Notes the key or version with this name, which has failed. Returns the message for it.
    ///
    /// # Errors
    /// All other keys would fail, too: the user lacks the right, or the nodes no longer answer.
    pub fn add(&mut self, name: &str, failure: Failure) -> Result<String, Failure> {
        let failure = failure.of(name);
        let is_unanswered = failure.exit == Exit::Unreachable;
        self.count += 1;
        self.has_unanswered |= is_unanswered;
        self.has_damage |= failure.exit == Exit::Corruption;
        self.unanswered_in_a_row = if is_unanswered { self.unanswered_in_a_row + 1 } else { 0 };
        let lacks_right = failure.exit == Exit::Refused && failure.cause != Some(Cause::VersionLocked);
        if lacks_right || self.unanswered_in_a_row == UNANSWERED_MAX {
            Err(failure)
        } else {
            Ok(failure.to_string())
        }
    }

    /// Returns the number of failures.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the exit code of a command that has left keys out.
    pub fn exit(&self) -> Exit {
        match self {
            Self { has_unanswered: true, .. } => Exit::Unreachable,
            Self { has_damage: true, .. } => Exit::Corruption,
            _ => Exit::Error,
        }
    }
}
