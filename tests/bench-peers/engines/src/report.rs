//! Report of the results, in Markdown.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::engine::Kind;
use crate::work::Outcome;

/// Results of all rounds, by length of the values and engine.
#[derive(Default)]
pub struct Report(BTreeMap<usize, BTreeMap<Kind, Vec<Outcome>>>);

/// Figure of the report: title, function that reads the figure, and divisor for the printed unit.
type Figure = (&'static str, fn(&Outcome) -> f64, f64);

/// Rates: higher is better.
const RATES: [Figure; 8] = [
    ("put, each durable, 16 threads, k/s", |outcome| outcome.durable_16, 1000.0),
    ("put, each durable, 1 thread, k/s", |outcome| outcome.durable_1, 1000.0),
    ("fill until all is durable, MB/s", |outcome| outcome.fill_mb, 1.0),
    ("fill until all is durable, k/s", |outcome| outcome.fill, 1000.0),
    ("overwrite 3x until all is durable, k/s", |outcome| outcome.overwrite, 1000.0),
    ("get, 1 thread, k/s", |outcome| outcome.get_1, 1000.0),
    ("get, 4 threads, k/s", |outcome| outcome.get_4, 1000.0),
    ("scan of 100, k items/s", |outcome| outcome.scan, 1000.0),
];

/// Costs: lower is better.
const COSTS: [Figure; 9] = [
    ("put, each durable, 1 thread, p50 µs", |outcome| outcome.durable_p50_us, 1.0),
    ("disk usage per live byte after the overwrites", |outcome| outcome.space, 1.0),
    ("bytes written per user byte, fill", |outcome| outcome.fill_written, 1.0),
    ("bytes written per user byte, fill and overwrite", |outcome| outcome.overwrite_written, 1.0),
    ("CPU µs per operation, fill and close", |outcome| outcome.fill_cpu_us, 1.0),
    ("CPU µs per operation, overwrite and close", |outcome| outcome.overwrite_cpu_us, 1.0),
    ("CPU µs per get, 1 thread", |outcome| outcome.get_cpu_us, 1.0),
    ("longest write of the fill, ms", |outcome| outcome.fill_longest_ms, 1.0),
    ("peak resident MiB", |outcome| outcome.peak_mib, 1.0),
];

impl Report {
    pub fn add(&mut self, kind: Kind, value_bytes: usize, outcome: Outcome) {
        self.0.entry(value_bytes).or_default().entry(kind).or_default().push(outcome);
    }

    /// Prints a table of figures. `is_rate` says that higher figures are better.
    fn table(&self, f: &mut fmt::Formatter<'_>, figures: &[Figure], is_rate: bool) -> fmt::Result {
        let kinds: BTreeSet<Kind> = self.0.values().flat_map(|kinds| kinds.keys().copied()).collect();
        let titles: Vec<&str> = kinds.iter().map(|kind| kind.title()).collect();
        writeln!(f, "| | value bytes | {} |\n|---|---|{}", titles.join(" | "), "---|".repeat(kinds.len()))?;
        for (title, figure, unit) in figures {
            for (value_bytes, by_kind) in &self.0 {
                write!(f, "| {title} | {value_bytes} |")?;
                let spread = |kind: &Kind| by_kind.get(kind).map(|all| Spread::of(all, *figure, *unit));
                for kind in &kinds {
                    match (spread(kind), spread(&Kind::Kv)) {
                        (None, _) => write!(f, " |")?,
                        (Some(its), Some(ours)) if *kind != Kind::Kv => {
                            let ratio = ours.median / its.median;
                            write!(f, " **{:.2}** ({its}) |", if is_rate { ratio } else { 1.0 / ratio })?;
                        }
                        (Some(its), _) => write!(f, " {its} |")?,
                    }
                }
                writeln!(f)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Each cell: median, then the lowest and highest value of all rounds. Bold: advantage of kv-lsm over the other engine, as a \
             factor. Above 1, kv-lsm is better.\n\nRates:\n"
        )?;
        let is_rate = true;
        self.table(f, &RATES, is_rate)?;
        writeln!(f, "\nCosts:\n")?;
        self.table(f, &COSTS, !is_rate)
    }
}

/// One figure in all rounds.
struct Spread {
    median: f64,
    least: f64,
    most: f64,
}

impl Spread {
    fn of(rounds: &[Outcome], figure: fn(&Outcome) -> f64, unit: f64) -> Self {
        let all = || rounds.iter().map(|outcome| figure(outcome) / unit);
        let (least, most) = (all().fold(f64::INFINITY, f64::min), all().fold(0.0, f64::max));
        Self { median: median(all()).unwrap_or_default(), least, most }
    }
}

/// Returns `None` if there are no numbers.
pub fn median(numbers: impl Iterator<Item = f64>) -> Option<f64> {
    let mut all: Vec<f64> = numbers.collect();
    all.sort_by(f64::total_cmp);
    Some((all[all.len().checked_sub(1)? / 2] + all[all.len() / 2]) / 2.0)
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = |number: f64| match number {
            _ if number >= 100.0 => format!("{number:.0}"),
            _ if number >= 10.0 => format!("{number:.1}"),
            _ => format!("{number:.2}"),
        };
        write!(f, "{}, {}-{}", digits(self.median), digits(self.least), digits(self.most))
    }
}
