//! Failures of single keys, past which a command goes on.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::exit::{Exit, Failure};
use crate::progress::message;

/// Number of keys in a row for which no node answers, after which a command ends. Each one has waited for its deadline.
const UNANSWERED_MAX: u32 = 32;

/// Names and counts the failures of one command.
#[derive(Debug, Default)]
pub struct KeyFailures(Mutex<FailureCounts>);

#[derive(Debug, Default)]
struct FailureCounts {
    all: u64,
    unanswered_in_a_row: u32,
    first_exit: Option<Exit>,
}

impl KeyFailures {
    /// Prints a failure, which names its key.
    ///
    /// # Errors
    /// This failure, if the cluster no longer answers.
    pub fn note(&self, failure: Failure) -> Result<(), Failure> {
        let mut counts = self.counts();
        counts.unanswered_in_a_row =
            if failure.exit == Exit::Unreachable { counts.unanswered_in_a_row + 1 } else { 0 };
        if counts.unanswered_in_a_row >= UNANSWERED_MAX {
            return Err(failure);
        }
        counts.all += 1;
        counts.first_exit.get_or_insert(failure.exit);
        message(&failure.to_string());
        Ok(())
    }

    /// Notes that the cluster has answered for a key.
    pub fn note_success(&self) {
        self.counts().unanswered_in_a_row = 0;
    }

    /// Returns the number of failures.
    pub fn count(&self) -> u64 {
        self.counts().all
    }

    /// Returns the exit code of the first failure.
    pub fn exit(&self) -> Option<Exit> {
        self.counts().first_exit
    }

    fn counts(&self) -> MutexGuard<'_, FailureCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
