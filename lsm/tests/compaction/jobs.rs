//! Finds parallel compactions in the log lines of a test run (`RUST_LOG=kv_lsm=debug` prints the same lines),
//! and checks that none conflict.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::sync::Once;

use kv_fixture::rng::TestRng;
use kv_lsm::{Options, ScanRange, WriteBatch};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::world::*;

/// Collects the log lines about compaction jobs, separately for each thread that calls [`log_of`].
struct Log;

thread_local! {
    static LINES: RefCell<Option<Vec<Line>>> = const { RefCell::new(None) };
}

/// Fields of a log line, as text.
type Line = BTreeMap<&'static str, String>;

struct Fields(Line);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = self.0.entry(field.name()).or_default();
        write!(text, "{value:?}").unwrap();
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("kv_lsm")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        LINES.with_borrow_mut(|lines| {
            let Some(lines) = lines else { return };
            let mut fields = Fields(Line::new());
            event.record(&mut fields);
            if fields.0.contains_key("job") {
                lines.push(fields.0);
            }
        });
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Compaction job, as described by a log line.
#[derive(Clone, Debug)]
struct Job {
    from: u64,
    to: u64,
    tables: Vec<u64>,
    smallest: String,
    largest: String,
}

impl Job {
    fn of(line: &Line) -> Self {
        let tables = line["tables"].trim_matches(['[', ']']).split(", ");
        Self {
            from: line["from"].parse().unwrap(),
            to: line["to"].parse().unwrap(),
            tables: tables.map(|id| id.parse().unwrap()).collect(),
            smallest: line["smallest"].clone(),
            largest: line["largest"].clone(),
        }
    }

    /// Returns the reason why both jobs must not run at the same time. Does not use the engine's own check.
    fn conflict_with(&self, other: &Self) -> Option<&'static str> {
        if self.tables.iter().any(|table| other.tables.contains(table)) {
            return Some("they share a table");
        }
        let share_keys = self.smallest <= other.largest && other.smallest <= self.largest;
        // The output of a merge within level 0 may overlap other tables.
        let share_levels = (self.from..=self.to).any(|level| (other.from..=other.to).contains(&level));
        let within_level_0 = self.to == 0 || other.to == 0;
        (share_keys && share_levels && !within_level_0).then_some("they share keys of a level")
    }
}

/// Calls `run`, and returns its log lines. All background work must run on this thread.
fn log_of(run: impl FnOnce()) -> Vec<Line> {
    static SUBSCRIBED: Once = Once::new();
    SUBSCRIBED.call_once(|| {
        tracing::subscriber::set_global_default(Log).unwrap();
        // tracing remembers the log statements that no subscriber has wanted. Other tests may have run some
        // of them before.
        tracing::callsite::rebuild_interest_cache();
    });
    LINES.set(Some(Vec::new()));
    run();
    LINES.take().unwrap()
}

/// Overwrites random keys, while up to `compactions_max` compactions run at once.
fn overwrite_with_workers(compactions_max: usize) {
    let (world, mut rng) = (World::stepped(), TestRng(11));
    let db = world.open(&Options { compactions_max, ..small() });
    for _ in 0..kv_testkit::quick_or_long(1500, 3000) {
        let (key, value) = (key(rng.below(2000)), rng.value_of(&[100, 300]));
        write(&db, &[(key, Some(value))]);
    }
    db.close().unwrap();
}

/// Fills a database, then flushes many small tables while a long compaction out of level 0 runs.
fn fill_level_0() {
    const KEYS: u64 = 60_000;
    let (world, mut rng) = (World::stepped(), TestRng(8));
    let base = Options { base_bytes: 1 << 40, table_bytes: 1 << 20, compactions_max: 3, ..small() };
    let db = world.open(&Options { memtable_bytes_max: 16 << 20, ..base.clone() });
    for first in (0..KEYS).step_by(1000) {
        let changes: Vec<_> = (first..first + 1000).map(|n| (key(n), Some(rng.value_of(&[5])))).collect();
        write(&db, &changes);
    }
    db.compact_range(&ScanRange::default()).unwrap();
    db.close().unwrap();
    let options = Options { memtable_entries_max: 8, l0_tables_slow: 30, l0_tables_stop: 40, ..base };
    let db = world.open(&options);
    for _ in 0..80 {
        let mut batch = WriteBatch::default();
        // More entries than `memtable_entries_max`, so each batch causes a flush.
        (0..9).for_each(|_| _ = batch.put(&key(rng.below(KEYS)), rng.value_of(&[7])));
        // Waits for the sync. Background work runs only during that time.
        db.write(batch).unwrap();
    }
    db.close().unwrap();
}

/// Checks in the log lines of a run that no parallel jobs conflict. Returns the maximum number of parallel
/// jobs, and the number of all jobs.
fn check_jobs(lines: &[Line]) -> (usize, usize) {
    let (mut running, mut most, mut begun) = (BTreeMap::new(), 0, 0);
    for line in lines {
        let job = &line["job"];
        if line["message"] == "compaction ends" {
            assert!(running.remove(job).is_some(), "job {job} ends and has not begun");
            continue;
        }
        let begins = Job::of(line);
        for (number, other) in &running {
            let why = begins.conflict_with(other);
            assert_eq!(why, None, "job {job}, {begins:?}, begins while job {number} runs: {other:?}");
        }
        assert!(running.insert(job.clone(), begins).is_none(), "job {job} begins twice");
        most = most.max(running.len());
        begun += 1;
    }
    (most, begun)
}

/// Catches: compactions that wait for each other, or that use tables of another running compaction.
#[test]
fn compactions_run_in_parallel_without_conflicts() {
    let (parallel, _) = check_jobs(&log_of(|| overwrite_with_workers(1)));
    assert_eq!(parallel, 1);
    let (parallel, all) = check_jobs(&log_of(|| overwrite_with_workers(2)));
    assert!(parallel == 2 && all > 50, "{parallel} at once, {all} in all");
    let (parallel, all) = check_jobs(&log_of(|| overwrite_with_workers(4)));
    assert!(parallel >= 3 && all > 50, "{parallel} at once, {all} in all");
}

/// Some tables of level 0 can be merged with each other while others are compacted to a deeper level. No
/// table may be in both jobs.
#[test]
fn no_table_of_level_0_is_in_two_jobs() {
    let lines = log_of(fill_level_0);
    let (parallel, all) = check_jobs(&lines);
    assert!(parallel >= 2 && all > 10, "{parallel} at once, {all} in all");
    let within_level_0 = lines.iter().filter(|line| line.get("to").is_some_and(|to| to == "0"));
    assert!(within_level_0.count() > 0, "no job merged tables within level 0");
}

/// Checks that [`check_jobs`] detects a conflict.
#[test]
#[should_panic(expected = "they share a table")]
fn a_log_of_two_jobs_with_one_table_is_refused() {
    let line = |job: &str| -> Line {
        let fields = [("job", job), ("from", "0"), ("to", "5"), ("tables", "[7, 8]")];
        let fields =
            fields.into_iter().chain([("smallest", "a"), ("largest", "b"), ("message", "compaction begins")]);
        fields.map(|(name, text)| (name, text.to_owned())).collect()
    };
    check_jobs(&[line("1"), line("2")]);
}
