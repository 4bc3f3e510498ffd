//! The promises of the product that the steps check, and the checks that several steps share.

use std::fmt;

use kv_tests::ProcessResult;

use super::content::LONG_BYTES;
use super::state::{History, Version, is_as_strong};

#[derive(Clone, Copy)]
pub enum Rule {
    Agreement,
    ExitCode,
    Current,
    Kept,
    Revision,
    Locks,
    Jobs,
    Feeds,
    Public,
    Rights,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Agreement => "S3, HTTP and the Rust client agree with each other and with the model",
            Self::ExitCode => "exit code 0 means that all was done, and one key never stops the others",
            Self::Current => "nothing deleted becomes current, and nothing current is replaced, unasked",
            Self::Kept => "no version is destroyed unasked",
            Self::Revision => "a revision names one value",
            Self::Locks => "no lock ends early or unreported",
            Self::Jobs => "each job ends, and sends and stores each part once",
            Self::Feeds => "a feed has each change in order, or shows a gap that has a cause",
            Self::Public => "a version is public only while it is current, and a client has asked for that",
            Self::Rights => "no caller has more rights than an administrator has left it",
        })
    }
}

/// Ends the script unless a condition holds: `ensure!(Rule::Locks, is_refused, "{key} was removed")`.
macro_rules! ensure {
    ($rule:expr, $holds:expr, $($detail:tt)+) => {
        assert!($holds, "broken rule: {}: {}", $rule, format_args!($($detail)+))
    };
}
pub(super) use ensure;

#[track_caller]
pub fn ensure_success(ended: &ProcessResult) {
    ensure!(Rule::ExitCode, ended.is_success(), "the command has failed without a reason: {ended:?}");
}

/// Checks that a job has written little more than the long values, which have `long_bytes` if each part counts once.
#[track_caller]
pub fn ensure_parts_once(job: &str, written_bytes: u64, long_bytes: u64) {
    // All short values together are shorter than one long value.
    let holds = written_bytes < long_bytes + LONG_BYTES;
    ensure!(Rule::Jobs, holds, "{job} has written {written_bytes} bytes for parts of {long_bytes} bytes");
}

/// The versions of one key before and after a step.
#[derive(Clone, Copy)]
pub struct KeyChange<'a> {
    pub key: &'a str,
    pub before: &'a History,
    pub after: &'a History,
}

impl fmt::Display for KeyChange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n  expected or before: {}\n  found:              {}", self.key, self.before, self.after)
    }
}

impl KeyChange<'_> {
    /// Checks that the key has exactly the versions of `before`.
    #[track_caller]
    pub fn ensure_none(self) {
        self.ensure_same_current();
        self.ensure_kept(|_| false);
        ensure!(Rule::Agreement, self.before.matches(self.after), "other versions: {self}");
    }

    #[track_caller]
    pub fn ensure_same_current(self) {
        let holds = match (self.before.current(), self.after.current()) {
            (Some(before), Some(after)) => before.is(after),
            (before, after) => before.is_none() && after.is_none(),
        };
        ensure!(Rule::Current, holds, "another current value: {self}");
    }

    /// Checks that each value is still there with its lock, unless it `may_go`.
    #[track_caller]
    pub fn ensure_kept(self, may_go: impl Fn(&Version) -> bool) {
        for version in self.before.values() {
            match self.after.values().find(|found| version.is(found)) {
                Some(found) => {
                    let holds = is_as_strong(found.lock, version.lock);
                    ensure!(Rule::Locks, holds, "{version} has a weaker lock: {self}");
                }
                None => {
                    let rule = if version.is_locked() { Rule::Locks } else { Rule::Kept };
                    ensure!(rule, may_go(version), "{version} is missing: {self}");
                }
            }
        }
    }

    /// Checks that the step has at most removed old versions: those without a lock that `may_go`.
    #[track_caller]
    pub fn ensure_only_removals(self, may_go: impl Fn(&Version) -> bool) {
        self.ensure_same_current();
        self.ensure_kept(|version| version.is_removable() && may_go(version));
        let is_known = |found: &Version| self.before.values().any(|version| version.is(found));
        ensure!(Rule::Agreement, self.after.values().all(is_known), "a new version: {self}");
    }
}
