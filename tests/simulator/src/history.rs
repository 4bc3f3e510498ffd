//! History of the answers to clients, and the check that it is linearizable.
//!
//! Each value is written only once, and the versions of a key have increasing numbers. Therefore these rules
//! suffice:
//! - If a call begins after another call has ended, it does not see an older version than the other call saw.
//! - A version has only one value.
//! - A write that surely failed is never seen.
//! - A value with a time to live does not expire early, expires soon after that, and does not return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::values::{self, ValueId};

/// Maximum time after its time to live until a value expires. Log time has whole seconds. It also falls behind by some
/// seconds when the leader changes, or when all machines lose their power.
pub const LATE_MAX: Duration = Duration::from_secs(60);

/// Number of a key's version.
type Revision = u64;

/// Answers about all keys.
#[derive(Default)]
pub struct History {
    keys: BTreeMap<String, Register>,
    last_id: ValueId,
    /// Limit of the length of new values.
    pub value_bytes_max: Option<usize>,
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// Number of writes with an unknown outcome.
    pub unknown: u64,
    /// Number of answered reads of a key.
    pub reads: u64,
}

#[derive(Default)]
struct Register {
    /// Known versions and their values; `None`: the version deleted the key.
    versions: BTreeMap<Revision, Option<ValueId>>,
    /// Newest version in any answer. Later calls must not see an older one.
    floor: Revision,
    /// Versions up to this one are deleted or expired: a later read found no value.
    gone: Revision,
    /// Values that no answer has shown yet, and whose writes may have taken effect or still may.
    unseen: BTreeSet<ValueId>,
    /// Earliest expiry time of each value with a time to live.
    expiries: BTreeMap<ValueId, Duration>,
    /// Number of deletions that are under way or have an unknown outcome.
    removals: u64,
    swaps: Vec<Swap>,
}

/// Successful compare-and-set call.
struct Swap {
    /// Version that the call expected; `None`: no value.
    expected: Option<Revision>,
    /// Version that the call wrote.
    revision: Revision,
    /// Time of the answer.
    answered: Duration,
}

/// Call that has begun.
#[derive(Clone, Debug)]
pub struct Begun {
    key: String,
    /// Oldest version that the call may see.
    floor: Revision,
    /// Versions up to this one were deleted or expired before the call began.
    gone: Revision,
    /// Change that the call makes; `None`: it only reads.
    writes: Option<Change>,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Put(ValueId),
    Remove,
}

/// Outcome of a write.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    /// The write took effect.
    Done(Revision),
    /// The write surely had no effect, and never will.
    Nothing,
    /// The write may have taken effect, or may still do so.
    Unknown,
}

impl History {
    /// Records the start of a read.
    pub fn begin_read(&mut self, key: &str) -> Begun {
        self.begin(key, None)
    }

    /// Records the start of a read that may see any earlier version.
    pub fn begin_stale_read(&mut self, key: &str) -> Begun {
        Begun { floor: 0, gone: 0, ..self.begin_read(key) }
    }

    /// Records the start of a write, and returns the new value to write.
    pub fn begin_put(&mut self, key: &str) -> (Begun, Bytes) {
        self.last_id += 1;
        while self.value_bytes_max.is_some_and(|max| values::length(self.last_id) > max) {
            self.last_id += 1;
        }
        let id = self.last_id;
        let begun = self.begin(key, Some(Change::Put(id)));
        self.register(key).unseen.insert(id);
        (begun, values::bytes(id))
    }

    /// Like [`History::begin_put`], for a value with a time to live. The value must not expire before
    /// `until`.
    pub fn begin_put_until(&mut self, key: &str, until: Duration) -> (Begun, Bytes) {
        let (begun, value) = self.begin_put(key);
        let id = self.last_id;
        self.register(key).expiries.insert(id, until);
        (begun, value)
    }

    /// Records the start of a deletion.
    pub fn begin_remove(&mut self, key: &str) -> Begun {
        self.register(key).removals += 1;
        self.begin(key, Some(Change::Remove))
    }

    fn begin(&mut self, key: &str, writes: Option<Change>) -> Begun {
        let register = self.register(key);
        Begun { key: key.into(), floor: register.floor, gone: register.gone, writes }
    }

    fn register(&mut self, key: &str) -> &mut Register {
        self.keys.entry(key.into()).or_default()
    }

    /// Records the outcome of a write.
    pub fn end_write(&mut self, begun: &Begun, outcome: Outcome) {
        match outcome {
            Outcome::Done(_) => self.acknowledged += 1,
            Outcome::Unknown => self.unknown += 1,
            Outcome::Nothing => {}
        }
        let Some(change) = begun.writes else { return };
        self.register(&begun.key).end_write(begun, change, outcome);
    }

    /// Records and checks the answer to a read: version and value, or `None`.
    pub fn end_read(&mut self, begun: &Begun, found: Option<(Revision, &[u8])>, now: Duration) {
        self.reads += 1;
        self.register(&begun.key).end_read(begun, found, now);
    }

    /// Records a successful compare-and-set, which expected this version of the key; `None`: no value.
    pub fn end_swap(&mut self, begun: &Begun, expected: Option<Revision>, revision: Revision, now: Duration) {
        self.end_write(begun, Outcome::Done(revision));
        self.register(&begun.key).swaps.push(Swap { expected, revision, answered: now });
    }

    /// Records a refused compare-and-set. The answer has the current version of the key; `None`: no value.
    pub fn end_refused(&mut self, begun: &Begun, current: Option<Revision>, now: Duration) {
        self.end_write(begun, Outcome::Nothing);
        let register = self.register(&begun.key);
        match current {
            Some(revision) => register.see_version(begun, revision),
            None => register.see_nothing(begun, now),
        }
    }

    /// Checks each successful compare-and-set: no version lies between the expected one and its own.
    pub fn check_swaps(&self) {
        for (key, register) in &self.keys {
            register.check_swaps(key);
        }
    }

    /// Returns all keys of the calls so far.
    pub fn keys(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    /// Returns the version that a compare-and-set should expect: the newest one in any answer. `None` if it has
    /// no value, or if a later read found none.
    pub fn guess(&self, key: &str) -> Option<Revision> {
        let register = self.keys.get(key)?;
        let value = register.versions.get(&register.floor)?;
        value.filter(|_| register.floor > register.gone).map(|_| register.floor)
    }
}

impl Register {
    fn end_write(&mut self, begun: &Begun, change: Change, outcome: Outcome) {
        let (id, revision) = match (change, outcome) {
            (_, Outcome::Unknown) => return,
            (Change::Put(id), Outcome::Nothing) => {
                assert!(
                    self.unseen.remove(&id),
                    "{begun:?}: a write that surely did not happen was seen; versions: {:?}",
                    self.versions
                );
                return;
            }
            (Change::Remove, Outcome::Nothing) => {
                self.removals -= 1;
                return;
            }
            (Change::Put(id), Outcome::Done(revision)) => (Some(id), revision),
            (Change::Remove, Outcome::Done(revision)) => {
                self.removals -= 1;
                (None, revision)
            }
        };
        assert!(
            revision > begun.floor,
            "{begun:?}: version {revision} is not newer than all versions before the call: {:?}",
            self.versions
        );
        self.record_version(begun, revision, id);
    }

    fn end_read(&mut self, begun: &Begun, found: Option<(Revision, &[u8])>, now: Duration) {
        let Some((revision, bytes)) = found else { return self.see_nothing(begun, now) };
        let id = values::id(bytes);
        assert!(id.is_some(), "{begun:?}: version {revision} is no value: {} bytes", bytes.len());
        self.check_age(begun, revision);
        let until = id.and_then(|id| self.expiries.get(&id));
        assert!(
            until.is_none_or(|until| now <= *until + LATE_MAX),
            "{begun:?}: version {revision} does not expire: it is {now:?}, and was to live until {until:?}"
        );
        self.record_version(begun, revision, id);
    }

    /// Checks that a version is allowed in the answer to a call: not older than the versions in earlier
    /// answers, and neither deleted nor expired before the call began.
    fn check_age(&self, begun: &Begun, revision: Revision) {
        assert!(
            revision >= begun.floor,
            "{begun:?}: version {revision} is older than one in an earlier answer: {:?}",
            self.versions
        );
        assert!(
            revision > begun.gone,
            "{begun:?}: version {revision} was deleted or expired, and is back: {:?}",
            self.versions
        );
    }

    /// Records an answer that has only the version of the key.
    fn see_version(&mut self, begun: &Begun, revision: Revision) {
        self.check_age(begun, revision);
        self.floor = self.floor.max(revision);
    }

    /// Records and checks an answer that the key has no value.
    fn see_nothing(&mut self, begun: &Begun, now: Duration) {
        let had_no_version = begun.floor == 0;
        // The call may see each of these versions.
        let mut visible = self.versions.range(begun.floor..);
        let may_see_no_value =
            visible.any(|(_, value)| value.is_none_or(|id| self.may_have_expired(id, now)));
        let may_see_unknown_write = self.removals > 0 || self.unseen_may_have_expired(now);
        assert!(
            had_no_version || may_see_no_value || may_see_unknown_write,
            "{begun:?}: the value is lost at {now:?}: versions {:?}, expiry times {:?}",
            self.versions,
            self.expiries
        );
        self.gone = self.gone.max(begun.floor);
    }

    /// Returns true if this value may have expired.
    fn may_have_expired(&self, id: ValueId, now: Duration) -> bool {
        self.expiries.get(&id).is_some_and(|until| *until <= now)
    }

    /// Returns true if a value that no answer has shown may have been written and expired.
    fn unseen_may_have_expired(&self, now: Duration) -> bool {
        self.unseen.iter().any(|id| self.may_have_expired(*id, now))
    }

    fn check_swaps(&self, key: &str) {
        for Swap { expected, revision, answered } in &self.swaps {
            let before = self.versions.range(..revision).next_back();
            let holds = match (expected, before) {
                (Some(expected), Some((before, _))) => before == expected,
                // A deletion whose outcome is unknown may have come between.
                (None, Some((_, Some(id)))) => {
                    self.removals > 0
                        || self.may_have_expired(*id, *answered)
                        || self.unseen_may_have_expired(*answered)
                }
                (None, _) => true,
                (Some(_), None) => false,
            };
            assert!(holds, "{key}: version {revision} was to follow {expected:?}, but it follows {before:?}");
        }
    }

    /// Records that a version has this value. Checks that the value is new, or known for exactly this
    /// version.
    fn record_version(&mut self, begun: &Begun, revision: Revision, id: Option<ValueId>) {
        match self.versions.get(&revision) {
            Some(known) => {
                assert_eq!(*known, id, "{begun:?}: version {revision} has two values: {:?}", self.versions);
            }
            None => {
                let new = id.is_none_or(|id| self.unseen.remove(&id));
                assert!(
                    new,
                    "{begun:?}: value {id:?} of version {revision} was never written, or is elsewhere: {:?}",
                    self.versions
                );
                self.versions.insert(revision, id);
            }
        }
        self.floor = self.floor.max(revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    /// Returns a history in which value 1 of the key was acknowledged as version 10.
    fn written() -> History {
        let mut history = History::default();
        let (begun, _) = history.begin_put("k");
        history.end_write(&begun, Outcome::Done(10));
        history
    }

    /// Records a read that finds this version and value. Values are numbered in the order of their writes.
    fn read(history: &mut History, found: Option<(Revision, ValueId)>) {
        let begun = history.begin_read("k");
        let bytes = found.map(|(revision, id)| (revision, values::bytes(id)));
        history.end_read(&begun, bytes.as_ref().map(|(revision, bytes)| (*revision, &**bytes)), NOW);
    }

    #[test]
    fn consistent_answers_are_accepted() {
        let mut history = written();
        read(&mut history, Some((10, 1)));
        let (unknown, _) = history.begin_put("k");
        history.end_write(&unknown, Outcome::Unknown);
        read(&mut history, Some((10, 1)));
        read(&mut history, Some((12, 2)));
        let removed = history.begin_remove("k");
        history.end_write(&removed, Outcome::Done(13));
        read(&mut history, None);
    }

    #[test]
    #[should_panic(expected = "does not expire")]
    fn a_value_that_does_not_expire_is_noticed() {
        let mut history = History::default();
        let (begun, _) = history.begin_put_until("k", NOW - LATE_MAX - Duration::from_millis(1));
        history.end_write(&begun, Outcome::Done(10));
        read(&mut history, Some((10, 1)));
    }

    #[test]
    #[should_panic(expected = "lost")]
    fn a_lost_write_is_noticed() {
        read(&mut written(), None);
    }

    #[test]
    #[should_panic(expected = "older")]
    fn a_stale_read_is_noticed() {
        let mut history = written();
        let (newer, _) = history.begin_put("k");
        history.end_write(&newer, Outcome::Done(11));
        read(&mut history, Some((10, 1)));
    }

    #[test]
    fn a_read_that_began_before_a_write_ended_may_miss_it() {
        let mut history = written();
        let early = history.begin_read("k");
        let (newer, _) = history.begin_put("k");
        history.end_write(&newer, Outcome::Done(11));
        history.end_read(&early, Some((10, &values::bytes(1))), NOW);
    }

    #[test]
    #[should_panic(expected = "two values")]
    fn a_version_with_two_values_is_noticed() {
        let mut history = written();
        // Begins to write value 2.
        drop(history.begin_put("k"));
        read(&mut history, Some((10, 2)));
    }

    #[test]
    #[should_panic(expected = "elsewhere")]
    fn a_write_that_was_applied_twice_is_noticed() {
        read(&mut written(), Some((11, 1)));
    }

    #[test]
    #[should_panic(expected = "surely did not happen")]
    fn a_write_that_surely_did_not_happen_is_never_seen() {
        let mut history = written();
        let (begun, _) = history.begin_put("k");
        read(&mut history, Some((11, 2)));
        history.end_write(&begun, Outcome::Nothing);
    }

    #[test]
    fn a_swap_that_follows_the_expected_version_is_accepted() {
        let mut history = written();
        let (begun, _) = history.begin_put("k");
        history.end_swap(&begun, Some(10), 12, NOW);
        history.check_swaps();
    }

    #[test]
    #[should_panic(expected = "was to follow Some(10)")]
    fn a_swap_that_skips_a_newer_version_is_noticed() {
        let mut history = written();
        let ((between, _), (begun, _)) = (history.begin_put("k"), history.begin_put("k"));
        history.end_write(&between, Outcome::Done(11));
        history.end_swap(&begun, Some(10), 12, NOW);
        history.check_swaps();
    }

    #[test]
    #[should_panic(expected = "was to follow None")]
    fn a_swap_that_expects_no_value_but_replaces_one_is_noticed() {
        let mut history = written();
        let (begun, _) = history.begin_put("k");
        history.end_swap(&begun, None, 12, NOW);
        history.check_swaps();
    }

    #[test]
    #[should_panic(expected = "not newer")]
    fn a_write_with_an_older_version_than_the_key_has_is_noticed() {
        let mut history = written();
        let (begun, _) = history.begin_put("k");
        history.end_write(&begun, Outcome::Done(9));
    }

    /// Like `written`, but the value may expire from `NOW` on.
    fn written_with_expiry() -> History {
        let mut history = History::default();
        let (begun, _) = history.begin_put_until("k", NOW);
        history.end_write(&begun, Outcome::Done(10));
        history
    }

    fn see_nothing(history: &mut History, now: Duration) {
        let begun = history.begin_read("k");
        history.end_read(&begun, None, now);
    }

    #[test]
    fn value_may_be_missing_or_present_after_its_expiry_time() {
        let mut history = written_with_expiry();
        let early = history.begin_read("k");
        read(&mut history, Some((10, 1)));
        see_nothing(&mut history, NOW);
        history.end_read(&early, Some((10, &values::bytes(1))), NOW);
        let (begun, _) = history.begin_put("k");
        history.end_swap(&begun, None, 12, NOW);
        history.check_swaps();
        read(&mut history, Some((12, 2)));
    }

    #[test]
    #[should_panic(expected = "lost")]
    fn value_that_expires_too_early_is_noticed() {
        see_nothing(&mut written_with_expiry(), NOW - Duration::from_millis(1));
    }

    #[test]
    #[should_panic(expected = "is back")]
    fn expired_value_that_returns_is_noticed() {
        let mut history = written_with_expiry();
        see_nothing(&mut history, NOW);
        read(&mut history, Some((10, 1)));
    }

    #[test]
    #[should_panic(expected = "was to follow None")]
    fn a_swap_that_expects_no_value_before_the_value_can_expire_is_noticed() {
        let mut history = written_with_expiry();
        let (begun, _) = history.begin_put("k");
        history.end_swap(&begun, None, 12, NOW - Duration::from_secs(1));
        history.check_swaps();
    }
}
