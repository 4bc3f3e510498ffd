//! Decides which bucket the lifecycle reads next, and when. Each bucket has passes of its own, which take turns by page.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use kv_api::KvError;
use kv_api::buckets::BucketSettings;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::ROUND_INTERVAL;
use super::pass::{PassCursor, PassStage};

/// Number of attempts for one page, after which its keys wait for the next pass.
const ATTEMPTS_MAX: u32 = 30;
/// Maximum length of the key in a record. A shortened key is an earlier one, so the next leader skips nothing.
const RECORDED_KEY_BYTES_MAX: usize = 2_048;
/// Time from one read to the next, as a multiple of its duration. Reads then take at most 1 % of all time.
const PAUSE_FACTOR: u32 = 100;
/// Maximum pause after one read, and the time of rest that later reads may use up without pauses.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// State of a bucket that outlasts its leader. Each variant is a version of the format.
///
/// `rules`: the hash of the rules that the whole pass has followed; `None` if they have changed since its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PassRecord {
    UnderWay { rules: Option<u64>, stage: PassStage, from: Vec<u8> },
    Ended { rules: Option<u64>, log_time: u64 },
}

/// The passes of all buckets with rules.
pub(super) struct PassSchedule {
    /// Time from the end of a pass to the next one.
    interval: Duration,
    /// Hash of the active rules of each bucket that has any.
    rules: BTreeMap<String, u64>,
    /// Also has a bucket whose rules were withdrawn during its pass.
    passes: BTreeMap<String, BucketPass>,
    /// Bucket of the last turn.
    last: String,
}

struct BucketPass {
    /// See [`PassRecord`].
    rules: Option<u64>,
    /// `None` between two passes.
    cursor: Option<PassCursor>,
    /// Log time at the end of the last pass.
    ended_at: u64,
    next_turn: Instant,
    /// Number of failed attempts for the next page.
    failures: u32,
    /// Errors for which this pass, and the one before, have skipped keys.
    skipped: Option<KvError>,
    skipped_before: Option<KvError>,
}

/// The right of a bucket to one page.
pub(super) struct BucketTurn {
    pub bucket: String,
    pub cursor: PassCursor,
    pub is_last_attempt: bool,
}

#[expect(clippy::large_enum_variant, reason = "nearly each turn is done")]
pub(super) enum TurnResult {
    /// The page must be repeated.
    Failed,
    /// The pass goes on at `next`, or has ended.
    Done { next: Option<PassCursor>, skipped: Option<KvError> },
}

impl BucketPass {
    fn due_now(rules: Option<u64>) -> Self {
        let next_turn = Instant::now();
        Self { rules, cursor: None, ended_at: 0, next_turn, failures: 0, skipped: None, skipped_before: None }
    }
}

impl PassSchedule {
    /// Goes on where an earlier leader has stopped. Whatever the clocks have done, no pass waits longer than `interval`.
    pub(super) fn resume(records: &BTreeMap<String, PassRecord>, interval: Duration, now: u64) -> Self {
        let pass_of = |record: PassRecord| match record {
            PassRecord::UnderWay { rules, stage, from } => {
                BucketPass { cursor: Some(PassCursor::at(stage, from.into())), ..BucketPass::due_now(rules) }
            }
            PassRecord::Ended { rules, log_time } => {
                let rest = Duration::from_secs(now.saturating_sub(log_time));
                let next_turn = Instant::now() + interval.saturating_sub(rest);
                BucketPass { ended_at: log_time, next_turn, ..BucketPass::due_now(rules) }
            }
        };
        let passes =
            records.iter().map(|(bucket, record)| (bucket.clone(), pass_of(record.clone()))).collect();
        Self { interval, rules: BTreeMap::new(), passes, last: String::new() }
    }

    /// Takes the settings of all buckets. A bucket with other rules gets a new pass, after the one that is under way.
    pub(super) fn follow<'a>(&mut self, buckets: impl Iterator<Item = (&'a str, &'a BucketSettings)>) {
        self.rules =
            buckets.filter_map(|(name, settings)| Some((name.to_owned(), hash_of(settings)?))).collect();
        self.passes.retain(|bucket, pass| pass.cursor.is_some() || self.rules.contains_key(bucket));
        for bucket in self.rules.keys() {
            self.passes.entry(bucket.clone()).or_insert_with(|| BucketPass::due_now(None));
        }
        for (bucket, pass) in &mut self.passes {
            if pass.rules.as_ref() != self.rules.get(bucket) {
                pass.rules = None;
                if pass.cursor.is_none() {
                    pass.next_turn = Instant::now();
                }
            }
        }
    }

    pub(super) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Returns the turn of the first bucket after that of the last turn which has work now.
    pub(super) fn next_turn(&mut self) -> Option<BucketTurn> {
        let now = Instant::now();
        let later = self.passes.range::<str, _>((Bound::Excluded(&*self.last), Bound::Unbounded));
        let bucket = later.chain(&self.passes).find(|(_, pass)| pass.next_turn <= now)?.0.clone();
        let pass = self.passes.get_mut(&bucket)?;
        if pass.cursor.is_none() {
            pass.rules = self.rules.get(&bucket).copied();
        }
        self.last.clone_from(&bucket);
        let cursor = pass.cursor.get_or_insert_default().clone();
        Some(BucketTurn { bucket, cursor, is_last_attempt: pass.failures + 1 >= ATTEMPTS_MAX })
    }

    /// Returns true if the pass of the bucket has ended.
    pub(super) fn end_turn(&mut self, bucket: &str, result: TurnResult, log_time: u64) -> bool {
        let Some(pass) = self.passes.get_mut(bucket) else { return false };
        let TurnResult::Done { next, skipped } = result else {
            pass.failures += 1;
            pass.next_turn = Instant::now() + ROUND_INTERVAL;
            return false;
        };
        pass.failures = 0;
        pass.skipped = skipped.or(pass.skipped.take());
        pass.cursor = next;
        if pass.cursor.is_some() {
            return false;
        }
        pass.ended_at = log_time;
        pass.skipped_before = pass.skipped.take();
        if pass.rules.is_some() {
            pass.next_turn = Instant::now() + self.interval;
        }
        if !self.rules.contains_key(bucket) {
            self.passes.remove(bucket);
        }
        true
    }

    /// Returns a bucket whose last complete pass has skipped keys, and the reason.
    pub(super) fn first_skipped(&self) -> Option<(&str, &KvError)> {
        self.passes.iter().find_map(|(bucket, pass)| Some((&**bucket, pass.skipped_before.as_ref()?)))
    }

    pub(super) fn has_bucket(&self, bucket: &str) -> bool {
        self.passes.contains_key(bucket)
    }

    /// Returns the state of all buckets whose first pass has begun.
    pub(super) fn records(&self) -> BTreeMap<String, PassRecord> {
        let record_of = |BucketPass { rules, cursor, ended_at, .. }: &BucketPass| match cursor {
            Some(PassCursor { stage, from, .. }) => {
                let from = from.get(..RECORDED_KEY_BYTES_MAX).unwrap_or(from).to_vec();
                Some(PassRecord::UnderWay { rules: *rules, stage: *stage, from })
            }
            None => (*ended_at > 0).then_some(PassRecord::Ended { rules: *rules, log_time: *ended_at }),
        };
        self.passes.iter().filter_map(|(bucket, pass)| Some((bucket.clone(), record_of(pass)?))).collect()
    }
}

/// Returns `None` without active rules.
fn hash_of(settings: &BucketSettings) -> Option<u64> {
    let rules = Vec::from_iter(settings.active_rules());
    // Rules can always be serialised.
    (!rules.is_empty()).then(|| xxh3_64(&postcard::to_vec(&rules).unwrap_or_default()))
}

/// Spaces the reads of all buckets.
pub(super) struct ReadPace {
    pause_max: Duration,
    next_read: Instant,
}

impl ReadPace {
    /// `interval`: the time between two passes. Where days are set to be short, a slow read must not stop all work for days.
    pub(super) fn new(interval: Duration) -> Self {
        Self { pause_max: PAUSE_MAX.min(6 * interval), next_read: Instant::now() }
    }

    /// Counts a read that ends now.
    pub(super) fn add_read(&mut self, begun: Instant) {
        let earliest = begun.checked_sub(PAUSE_MAX).unwrap_or(begun);
        self.next_read = self.next_read.max(earliest) + (begun.elapsed() * PAUSE_FACTOR).min(self.pause_max);
    }

    pub(super) fn next_read(&self) -> Instant {
        self.next_read
    }
}
