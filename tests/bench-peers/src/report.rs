//! Report of a load, in Markdown: medians of the rounds, and ratios.

use anyhow::Context as _;

use crate::load::Load;
use crate::nodes::Outcome;

/// A figure in all rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Spread {
    median: f64,
    least: f64,
    most: f64,
}

impl Spread {
    /// Returns `None` if there are no numbers.
    fn of(numbers: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut all: Vec<f64> = numbers.into_iter().collect();
        all.sort_by(f64::total_cmp);
        let (least, most) = (*all.first()?, *all.last()?);
        let median = (all[(all.len() - 1) / 2] + all[all.len() / 2]) / 2.0;
        Some(Self { median, least, most })
    }
}

/// Returns the median of a figure in all rounds.
///
/// # Errors
/// There are no rounds.
pub fn median(numbers: impl IntoIterator<Item = f64>) -> anyhow::Result<f64> {
    Ok(Spread::of(numbers).context("no rounds")?.median)
}

/// Prints the head of the table.
pub fn print_head() {
    println!(
        "| load | system | ops/s | p50 ms | p99 ms | written per user byte and node | peak MiB, largest node |"
    );
    println!("|---|---|---|---|---|---|---|");
}

/// Prints the results of a load. Returns the operations per second of kvnode divided by those of etcd.
///
/// # Errors
/// There are no rounds.
pub fn print_load(load: Load, kvnode: &[Outcome], etcd: &[Outcome]) -> anyhow::Result<f64> {
    print_system(load, "kvnode", kvnode)?;
    print_system(load, "etcd", etcd)?;
    // Compares the two runs of each round: they follow each other, so the speed of the machine changes little
    // between them.
    let ratio = |figure: fn(&Outcome) -> f64| {
        Spread::of(kvnode.iter().zip(etcd).map(|(ours, theirs)| figure(ours) / figure(theirs)))
            .context("no rounds")
    };
    let ops = ratio(|round| round.ops_per_second)?;
    println!(
        "| {load} | **ratio** | **{:.2}** ({:.2}-{:.2}) | {:.2} | {:.2} | | |",
        ops.median,
        ops.least,
        ops.most,
        ratio(|round| round.p50_ms)?.median,
        ratio(|round| round.p99_ms)?.median
    );
    Ok(ops.median)
}

fn print_system(load: Load, name: &str, rounds: &[Outcome]) -> anyhow::Result<()> {
    let spread = |figure: fn(&Outcome) -> f64| Spread::of(rounds.iter().map(figure)).context("no rounds");
    let ops = spread(|round| round.ops_per_second)?;
    let p50_ms = spread(|round| round.p50_ms)?.median;
    let p99_ms = spread(|round| round.p99_ms)?.median;
    let peak_mib = spread(|round| round.peak_mib)?.median;
    let written = Spread::of(rounds.iter().filter_map(|round| round.written_per_user_byte));
    let written = written.map(|written| format!("{:.2}", written.median)).unwrap_or_default();
    println!(
        "| {load} | {name} | {:.0} ({:.0}-{:.0}) | {p50_ms:.2} | {p99_ms:.2} | {written} | {peak_mib:.0} |",
        ops.median, ops.least, ops.most
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_an_odd_number_of_rounds_is_the_middle_one() {
        let spread = Spread { median: 5.0, least: 1.0, most: 90.0 };
        assert_eq!(Spread::of([90.0, 1.0, 5.0]), Some(spread));
    }

    #[test]
    fn median_of_an_even_number_of_rounds_is_the_mean_of_the_middle_ones() {
        let spread = Spread { median: 4.0, least: 1.0, most: 90.0 };
        assert_eq!(Spread::of([5.0, 90.0, 1.0, 3.0]), Some(spread));
    }

    #[test]
    fn no_rounds_have_no_median() {
        assert_eq!(Spread::of([]), None);
    }
}
