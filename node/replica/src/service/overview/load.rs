//! Load of a node between two samples, and the last samples of the whole cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::overview::{LoadHistory, LoadMark};

use crate::members::facts::{Figures, LoadCounts};

/// Time between two samples.
pub(super) const STEP: Duration = Duration::from_secs(5);
/// Number of kept samples: 15 minutes.
const SAMPLES_MAX: usize = 180;

/// The last samples, oldest first.
#[derive(Debug, Default)]
pub(super) struct Samples {
    history: LoadHistory,
    /// Last known leader, and last figures of each member.
    leader: Option<u64>,
    members: BTreeMap<u64, Figures>,
}

impl Samples {
    /// Adds the load of all members since their last figures. `None`: a member that has not told them.
    pub(super) fn add(&mut self, leader: Option<u64>, members: BTreeMap<u64, Option<Figures>>) {
        let (mut events, mut loads) = (Vec::new(), Vec::new());
        self.members.retain(|id, _| members.contains_key(id));
        for (id, now) in members {
            let Some(now) = now else { continue };
            let before = self.members.insert(id, now.clone());
            if before.as_ref().is_some_and(|before| before.started_ms != now.started_ms) {
                events.push(format!("node {id} has restarted"));
            }
            match before.filter(|before| before.started_ms == now.started_ms) {
                Some(before) => loads.push(now.load.since(&before.load)),
                // The average of a longer time says nothing about this step.
                None if u128::from(now.load.ms) <= 2 * STEP.as_millis() => loads.push(now.load),
                None => {}
            }
        }
        if let Some(leader) = leader
            && self.leader.replace(leader).is_some_and(|before| before != leader)
        {
            events.push(format!("node {leader} leads"));
        }
        let loads = || loads.iter().filter(|load| load.ms > 0);
        let rate = |of: fn(&LoadCounts) -> u64| {
            let per_second = loads().fold(0.0, |sum, load| sum + of(load) as f64 * 1000.0 / load.ms as f64);
            (per_second * 10.0).round() / 10.0
        };
        let percentiles = |of: fn(&LoadCounts) -> &[u64; 32]| {
            let sum =
                |bucket| loads().filter_map(|load| of(load).get(bucket)).map(|count| *count as f64).sum();
            let buckets: Vec<f64> = (0..32).map(sum).collect();
            [0.5, 0.99].map(|share| percentile(&buckets, share))
        };
        let history = &mut self.history;
        if history.reads_per_s.len() == SAMPLES_MAX {
            history.marks.retain(|mark| mark.sample > 0);
            history.marks.iter_mut().for_each(|mark| mark.sample -= 1);
        }
        let [read_p50, read_p99] = percentiles(|load| &load.read_micros);
        let [write_p50, write_p99] = percentiles(|load| &load.write_micros);
        push(&mut history.reads_per_s, rate(|load| load.reads));
        push(&mut history.writes_per_s, rate(|load| load.writes));
        push(&mut history.received_bytes_per_s, rate(|load| load.received_bytes).round());
        push(&mut history.sent_bytes_per_s, rate(|load| load.sent_bytes).round());
        push(&mut history.read_p50_us, read_p50);
        push(&mut history.read_p99_us, read_p99);
        push(&mut history.write_p50_us, write_p50);
        push(&mut history.write_p99_us, write_p99);
        let sample = history.reads_per_s.len() - 1;
        history.marks.extend(events.into_iter().map(|text| LoadMark { sample, text }));
    }

    pub(super) fn history(&self) -> LoadHistory {
        LoadHistory { step_ms: STEP.as_millis() as u64, ..self.history.clone() }
    }
}

/// Appends a sample to a series. A full series loses its oldest one.
fn push<T>(series: &mut Vec<T>, sample: T) {
    series.drain(..usize::from(series.len() == SAMPLES_MAX));
    series.push(sample);
}

/// Returns the number below which this share of a [`Histogram`](kv_vfs::Histogram) is, interpolated within its bucket.
fn percentile(buckets: &[f64], share: f64) -> Option<u64> {
    let mut left = buckets.iter().sum::<f64>() * share;
    for (bits, count) in (0..).zip(buckets) {
        if *count > 0.0 && left <= *count {
            return Some((2f64.powi(bits - 1) * (1.0 + left / count)) as u64);
        }
        left -= count;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a member whose reads have all taken 2^(`bucket` - 1) to 2^`bucket` µs.
    fn member(started_ms: u64, ms: u64, reads: u64, bucket: usize) -> Option<Figures> {
        let mut load = LoadCounts { ms, reads, ..LoadCounts::default() };
        load.read_micros[bucket] = reads;
        Some(Figures { started_ms, load, ..Figures::default() })
    }

    #[test]
    fn sample_is_the_sum_of_all_members_that_answer() {
        let mut samples = Samples::default();
        samples.add(None, [(1, member(0, 5000, 98, 7)), (2, member(0, 4000, 2, 11)), (3, None)].into());
        let load = samples.history();
        assert_eq!((load.reads_per_s, load.writes_per_s), (vec![20.1], vec![0.0]));
        assert_eq!(
            [load.read_p50_us[0], load.read_p99_us[0], load.write_p50_us[0]],
            [Some(96), Some(1536), None]
        );
    }

    /// Catches: the load of a member's whole life in one sample; the same load in two samples.
    #[test]
    fn each_operation_is_in_one_sample() {
        let mut samples = Samples::default();
        for (ms, reads) in [(60_000, 9_000), (65_000, 9_050), (65_000, 9_050), (69_000, 9_130)] {
            samples.add(None, [(1, member(0, ms, reads, 7))].into());
        }
        assert_eq!(samples.history().reads_per_s, [0.0, 10.0, 0.0, 20.0]);
    }

    #[test]
    fn marks_move_with_their_samples() {
        let mut samples = Samples::default();
        let mut add = |leader, second| samples.add(leader, [(1, member(7, 0, 0, 0)), (2, second)].into());
        add(Some(2), member(7, 0, 0, 0));
        add(None, None);
        (1..SAMPLES_MAX).for_each(|_| add(Some(1), member(8, 0, 0, 0)));
        let load = samples.history();
        let marks: Vec<_> = load.marks.iter().map(|mark| (mark.sample, &*mark.text)).collect();
        assert_eq!(marks, [(1, "node 2 has restarted"), (1, "node 1 leads")]);
        assert_eq!(load.reads_per_s.len(), SAMPLES_MAX);
    }
}
