//! Bounds the audit log. Each sender has a budget of lines for each topic, so a flood hides neither the lines of others, nor
//! those of another topic. Lines beyond a budget are counted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::NO_USER;
use crate::limits::USERS_MAX;

const LOG: &str = "kvnode::audit";

/// Time in which an empty budget fills again.
const REFILL_TIME: Duration = Duration::from_secs(1_000);
/// Lines in a full budget of a user: for refusals, and for each other topic.
const REFUSALS_MAX: u32 = 1_000;
const CHANGES_MAX: u32 = 10_000;
/// A stranger has this fraction of a user's budget.
const STRANGER_DIVISOR: u32 = 10;
/// Maximum number of budgets that are not full: of users, and of strangers. Further senders share one for each topic.
const USER_BUDGETS_MAX: usize = 8 * USERS_MAX;
const STRANGER_BUDGETS_MAX: usize = 64;
/// Name of the senders that share a budget.
const OTHERS: &str = "others";

/// Subject of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditTopic {
    /// A denied request.
    Refusal,
    /// A request that needs the role admin.
    Admin,
    /// A request of S3 or HTTP that creates, changes or deletes a bucket.
    Bucket,
    /// A new setting of a bucket.
    Setting,
    /// The removal of a version.
    Removal,
    /// The change or the bypass of a lock.
    Lock,
}

impl AuditTopic {
    pub(super) fn message(self) -> &'static str {
        match self {
            Self::Refusal => "access denied",
            Self::Admin => "admin request",
            Self::Bucket => "bucket request",
            Self::Setting => "bucket setting",
            Self::Removal => "version removal",
            Self::Lock => "lock change",
        }
    }
}

/// Owner of a budget.
#[derive(Clone, Copy, Debug)]
pub(super) enum LineSource<'a> {
    User(&'a str),
    /// A client that has proved no name. All connections from one host share a budget.
    Stranger,
}

#[derive(Debug)]
struct LineBudget {
    /// Time at which it is full again. Each line moves it on.
    full_at: Instant,
    /// Number of lines that were left out since the last report, and the address of the last one.
    left_out: u64,
    address: String,
}

type LineBudgets = Mutex<BTreeMap<(String, AuditTopic), LineBudget>>;

/// The budgets of all senders of one node.
#[derive(Debug, Default)]
pub struct AuditLog {
    users: LineBudgets,
    strangers: LineBudgets,
    left_out: AtomicU64,
}

impl AuditLog {
    /// Returns true if a line may be written. Otherwise counts it.
    pub(super) fn admit(&self, source: LineSource<'_>, address: &str, topic: AuditTopic) -> bool {
        let lines_max = if topic == AuditTopic::Refusal { REFUSALS_MAX } else { CHANGES_MAX };
        let (budgets, budgets_max, name, lines_max) = match source {
            LineSource::User(name) => (&self.users, USER_BUDGETS_MAX, name, lines_max),
            LineSource::Stranger => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                (&self.strangers, STRANGER_BUDGETS_MAX, host, lines_max / STRANGER_DIVISOR)
            }
        };
        let mut budgets = budgets.lock();
        let mut owner = (name.to_owned(), topic);
        if budgets.len() >= budgets_max && !budgets.contains_key(&owner) {
            owner.0 = OTHERS.into();
        }
        let now = Instant::now();
        let budget =
            budgets.entry(owner).or_insert(LineBudget { full_at: now, left_out: 0, address: String::new() });
        let full_at = budget.full_at.max(now) + REFILL_TIME / lines_max;
        let has_line = full_at <= now + REFILL_TIME;
        if has_line {
            budget.full_at = full_at;
        } else {
            budget.left_out += 1;
            address.clone_into(&mut budget.address);
            self.left_out.fetch_add(1, Relaxed);
        }
        has_line
    }

    /// Logs how many lines each sender has lost since the last call, and forgets the budgets that are full.
    pub fn report(&self) {
        let now = Instant::now();
        for (budgets, has_users) in [(&self.users, true), (&self.strangers, false)] {
            budgets.lock().retain(|(name, topic), LineBudget { full_at, left_out, address }| {
                let lines = std::mem::take(left_out);
                if lines > 0 {
                    let user = if has_users { name.as_str() } else { NO_USER };
                    let address = address.as_str();
                    tracing::warn!(target: LOG, user, address, ?topic, lines, "lines left out");
                }
                *full_at > now
            });
        }
    }

    /// Returns the number of lines that were left out since the start.
    pub fn lines_left_out(&self) -> u64 {
        self.left_out.load(Relaxed)
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.report();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted(log: &AuditLog, source: LineSource<'_>, host: usize, topic: AuditTopic) -> usize {
        (0..20_000).filter(|port| log.admit(source, &format!("10.0.0.{host}:{port}"), topic)).count()
    }

    /// Catches: a flood that hides another user or topic; a budget for each connection; one that never fills again.
    #[tokio::test(start_paused = true)]
    async fn each_sender_has_a_budget_for_each_topic() {
        let log = AuditLog::default();
        let ann = LineSource::User("ann");
        assert_eq!(admitted(&log, ann, 1, AuditTopic::Refusal), 1_000);
        assert_eq!(admitted(&log, ann, 2, AuditTopic::Refusal), 0);
        assert_eq!(log.lines_left_out(), 39_000);
        assert_eq!(admitted(&log, ann, 1, AuditTopic::Removal), 10_000);
        assert_eq!(admitted(&log, LineSource::User("ben"), 1, AuditTopic::Refusal), 1_000);
        assert_eq!(admitted(&log, LineSource::Stranger, 1, AuditTopic::Refusal), 100);
        tokio::time::advance(Duration::from_secs(7)).await;
        log.report();
        assert_eq!(admitted(&log, ann, 1, AuditTopic::Refusal), 7);
    }

    /// Catches: many addresses that fill the memory or the log, or take the place of a user.
    #[tokio::test(start_paused = true)]
    async fn strangers_beyond_the_table_share_a_budget() {
        let log = AuditLog::default();
        let admit = |host| log.admit(LineSource::Stranger, &format!("[::{host}]:1"), AuditTopic::Refusal);
        assert_eq!((0..1_000).filter(|host| admit(*host)).count(), STRANGER_BUDGETS_MAX + 100);
        assert!(log.admit(LineSource::User("ann"), "[::999]:1", AuditTopic::Refusal));
        tokio::time::advance(REFILL_TIME).await;
        log.report();
        assert!(log.strangers.lock().is_empty());
    }
}
