//! Rows of the engine in the table of goals: scans, durable puts, latency under load, and the start after a kill.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::Context as _;
use rand::RngExt as _;
use serde::{Deserialize, Serialize};

use crate::engine::{Engine, Kind};
use crate::report::median;
use crate::work::{Repeated, Work, key, latencies, noise, repeat, written};

/// Data of all rows but the start.
const WORK: Work = Work { value_bytes: 1024, keys: 400_000 };
/// Data of the store that is killed.
const SMALL_KEYS: Work = Work { value_bytes: 100, keys: 1_000_000 };
/// Duration of the scans, and of the durable puts.
const TIME: Duration = Duration::from_secs(2);
/// Duration of the overwrites that cause flushes, compactions and GC. Together they are longer than all values.
const LOAD_TIME: Duration = Duration::from_secs(12);
/// Overwrites per second. The same for each engine, so that a faster one has no more to clean up.
const LOAD_RATE: u32 = 40_000;
/// Durable puts per second during the overwrites, and as many gets.
const PROBE_RATE: u32 = 500;

/// Figures of one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figures {
    /// Items per second.
    scan: f64,
    /// Median latency of the durable puts of one thread, in microseconds.
    durable_p50_us: f64,
    /// Bytes that these puts wrote to the disk, for each byte of keys and values.
    durable_written: f64,
    /// p99.9 of durable puts during the overwrites, in milliseconds.
    loaded_put_ms: f64,
    /// p99.9 of gets during the overwrites, in milliseconds.
    loaded_get_ms: f64,
}

/// Measures an engine in an empty directory.
pub fn run(kind: Kind, dir: &Path) -> anyhow::Result<Figures> {
    let noise = noise();
    let (data_dir, durable_dir) = (dir.join("data"), dir.join("durable"));
    for dir in [&data_dir, &durable_dir] {
        fs::create_dir(dir)?;
    }
    // First, because the other work leaves dirty pages, which a sync may have to wait for.
    let db = kind.open(&durable_dir)?;
    let written_before = written()?;
    let (rate, durable_p50_us) = latencies(TIME, WORK.durable(&*db, 1, WORK.source(&noise, 1)))?;
    let user_bytes = rate * TIME.as_secs_f64() * WORK.user_bytes(1) / WORK.keys as f64;
    let durable_written = (written()? - written_before) / user_bytes;
    db.close()?;

    let db = kind.open(&data_dir)?;
    WORK.fill(&*db, &mut WORK.source(&noise, 2))?;
    db.close()?;
    let db = kind.open(&data_dir)?;
    WORK.warm(&*db)?;
    let scan = repeat(1, TIME, |thread| WORK.scan(&*db, thread))?;
    let (loaded_put_ms, loaded_get_ms) = under_load(&*db, &noise)?;
    db.close()?;
    Ok(Figures { scan, durable_p50_us, durable_written, loaded_put_ms, loaded_get_ms })
}

/// Overwrites random keys. Returns the p99.9 of durable puts and of gets meanwhile, in milliseconds.
fn under_load(db: &dyn Engine, noise: &[u8]) -> anyhow::Result<(f64, f64)> {
    let is_over = AtomicBool::new(false);
    let has_time = || !is_over.load(Ordering::Relaxed);
    thread::scope(|scope| {
        let puts = scope.spawn(|| paced(PROBE_RATE, has_time, WORK.durable(db, 1, WORK.source(noise, 3))));
        let gets = scope.spawn(|| paced(PROBE_RATE, has_time, WORK.get(db, 4)));
        let (mut source, began) = (WORK.source(noise, 5), Instant::now());
        let overwrite = move || {
            let (number, durable) = (source.random.random_range(0..WORK.keys), false);
            db.put(&key(number), source.value(), durable).map(|()| 1)
        };
        let load = paced(LOAD_RATE, || began.elapsed() < LOAD_TIME, Box::new(overwrite));
        is_over.store(true, Ordering::Relaxed);
        let [puts, gets] = [puts, gets].map(|probe| probe.join().ok().context("a thread panicked"));
        load?;
        Ok((puts??, gets??))
    })
}

/// Begins an operation `rate` times a second. Returns the p99.9 of its latency in milliseconds. A latency counts from
/// the time at which the operation was due, so a stall counts for all operations that it delays.
fn paced(rate: u32, has_time: impl Fn() -> bool, mut once: Repeated<'_>) -> anyhow::Result<f64> {
    let (mut due, mut latencies_ms) = (Instant::now(), Vec::new());
    while has_time() {
        if let Some(wait) = due.checked_duration_since(Instant::now()) {
            thread::sleep(wait.max(Duration::from_millis(1)));
            // The timer is late: that is not the engine's delay.
            due = Instant::now().min(due + Duration::from_millis(1));
        }
        once()?;
        latencies_ms.push(due.elapsed().as_secs_f64() * 1e3);
        due += Duration::from_secs(1) / rate;
    }
    latencies_ms.sort_by(f64::total_cmp);
    latencies_ms.get(latencies_ms.len() * 999 / 1000).copied().context("no time for a single operation")
}

/// Fills kv-lsm with small keys, and kills this process.
pub fn fill_and_die(dir: &Path) -> anyhow::Result<()> {
    let db = Kind::Kv.open(dir)?;
    SMALL_KEYS.fill(&*db, &mut SMALL_KEYS.source(&noise(), 1))?;
    rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL)?;
    anyhow::bail!("the process has survived SIGKILL")
}

/// Opens the store of [`fill_and_die`]. Returns the seconds until its last key is read.
pub fn start(dir: &Path) -> anyhow::Result<f64> {
    let began = Instant::now();
    let db = Kind::Kv.open(dir)?;
    db.get(&key(SMALL_KEYS.keys - 1))?.context("the last key is lost")?;
    let seconds = began.elapsed().as_secs_f64();
    SMALL_KEYS.warm(&*db)?;
    db.close()?;
    Ok(seconds)
}

/// Goal of a row.
enum Goal {
    /// At most the figure of the best other engine.
    Lowest,
    /// None, because the design limits the figure. The lowest one is the best.
    LimitLow,
    /// The same, but the highest figure is the best.
    LimitHigh,
}

/// Title, function that reads the figure, and goal.
type Row = (&'static str, fn(&Figures) -> f64, Goal);

const ROWS: [Row; 5] = [
    ("scan of 100 x 1 KiB, k items/s", |run| run.scan / 1e3, Goal::LimitHigh),
    ("durable put 1 KiB, 1 thread, p50 µs", |run| run.durable_p50_us, Goal::Lowest),
    ("the same, bytes written per user byte", |run| run.durable_written, Goal::LimitLow),
    ("durable put under load, p99.9 ms", |run| run.loaded_put_ms, Goal::Lowest),
    ("get under load, p99.9 ms", |run| run.loaded_get_ms, Goal::Lowest),
];

/// Returns the rows, in Markdown. `starts`: results of [`start`].
pub fn rows(runs: &[(Kind, Figures)], starts: &[f64]) -> String {
    let mut text = String::new();
    for (title, figure, goal) in &ROWS {
        let of = |kind| median(runs.iter().filter(|run| run.0 == kind).map(|run| figure(&run.1)));
        let others = Kind::all().into_iter().filter(|kind| ![Kind::Kv, Kind::RawLog].contains(kind));
        let others = others.filter_map(|kind| Some((of(kind)?, kind.title())));
        let sign = if matches!(goal, Goal::LimitHigh) { -1.0 } else { 1.0 };
        let best = others.min_by(|a, b| (sign * a.0).total_cmp(&(sign * b.0)));
        let (Some(ours), Some((best, name))) = (of(Kind::Kv), best) else { continue };
        let verdict = match goal {
            Goal::Lowest if ours <= best => "at most 1.0 x | yes",
            Goal::Lowest => "at most 1.0 x | no",
            Goal::LimitLow | Goal::LimitHigh => "none | limit",
        };
        text += &format!("| {title} | {ours:.2} | {name}: {best:.2} | {verdict} |\n");
    }
    if let Some(seconds) = median(starts.iter().copied()) {
        let title = "start after SIGKILL with 1 M small keys, s";
        text += &format!("| {title} | {seconds:.2} | | none | limit |\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_names_the_best_other_engine() {
        let all = |n| Figures {
            scan: n * 1e3,
            durable_p50_us: n,
            durable_written: n,
            loaded_put_ms: n,
            loaded_get_ms: n,
        };
        let runs = [(Kind::Kv, 5.0), (Kind::Fjall, 6.0), (Kind::Surrealkv, 7.0), (Kind::RawLog, 1.0)];
        let rows = rows(&runs.map(|(kind, n)| (kind, all(n))), &[0.1, 0.9, 0.3]);
        let rows: Vec<&str> = rows.lines().collect();
        assert!(rows[0].ends_with("| 5.00 | SurrealKV, value log: 7.00 | none | limit |"));
        assert!(rows[1].ends_with("| 5.00 | fjall: 6.00 | at most 1.0 x | yes |"));
        assert!(rows[2].ends_with("| fjall: 6.00 | none | limit |"));
        assert!(rows[5].ends_with("| 0.30 | | none | limit |"));
    }
}
