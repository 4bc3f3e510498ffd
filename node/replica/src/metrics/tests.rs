//! Tests of the text format, and of the metrics of all parts.

use kv_api::report;
use kv_api::stats::{Disk, Waits};
use kv_vfs::Histogram;

use kv_api::admin::Problem;

use super::*;

#[test]
fn buckets_are_cumulative_and_include_empty_ones() {
    let lengths = Histogram::default();
    for length in [3, 5, 6, 40] {
        lengths.add(length);
    }
    let mut text = String::new();
    let mut metrics = Metrics::new(&mut text);
    // Upper bounds from 2^2 to 2^4.
    metrics.histogram("m", "", &lengths.counts(), 2..5, 1.0);
    // Only 2^3, divided by 10.
    metrics.histogram("m", "a=\"b\"", &lengths.counts(), 3..4, 10.0);
    let wanted = "m_bucket{le=\"4\"} 1\n\
                  m_bucket{le=\"8\"} 3\n\
                  m_bucket{le=\"16\"} 3\n\
                  m_bucket{le=\"+Inf\"} 4\n\
                  m_sum 54\n\
                  m_count 4\n\
                  m_bucket{a=\"b\",le=\"0.8\"} 3\n\
                  m_bucket{a=\"b\",le=\"+Inf\"} 4\n\
                  m_sum{a=\"b\"} 5.4\n\
                  m_count{a=\"b\"} 4\n";
    assert_eq!(text, wanted);
}

#[test]
fn two_problems_of_one_kind_are_one_line() {
    let problem = |message: &str| Problem::new(Some(1), "damaged", message.into());
    let mut text = String::new();
    Metrics::new(&mut text).problems(&[problem("in a table"), problem("in a segment")]);
    assert_eq!(text.matches("kvnode_problem{kind=\"damaged\",node=\"1\"} 1\n").count(), 1, "{text}");
}

fn text(stats: &Stats) -> String {
    let mut out = String::new();
    Metrics::new(&mut out).store(stats);
    out
}

/// Catches: a histogram without its empty buckets, from which Prometheus computes wrong quantiles.
#[test]
fn ranges_without_a_stall_have_a_bucket_too() {
    let waits =
        [report!(Waits { below_micros: 1024, count: 3 }), report!(Waits { below_micros: 1 << 20, count: 2 })];
    let stalls = report!(Stalls { slowed: 4, stopped: 1, micros_sum: 1_500_000, waits: waits.into() });
    let text = text(&report!(Stats { stalls }));
    assert!(text.contains("# TYPE kvnode_stall_seconds histogram\n"), "{text}");
    for (bound, count) in [
        ("0.000001", 0),
        ("0.000512", 0),
        ("0.001024", 3),
        ("0.002048", 3),
        ("1.048576", 5),
        ("1073.741824", 5),
        ("+Inf", 5),
    ] {
        let line = format!("kvnode_stall_seconds_bucket{{le=\"{bound}\"}} {count}\n");
        assert!(text.contains(&line), "{line}{text}");
    }
    assert!(text.contains("kvnode_stall_seconds_sum 1.5\nkvnode_stall_seconds_count 5\n"), "{text}");
    assert!(text.contains("kvnode_stalls_total{kind=\"stopped\"} 1\n"), "{text}");
}

#[test]
fn each_value_follows_the_head_of_its_metric() {
    let disk = report!(Disk { bytes: 3, needed_bytes: 2, amplification: Some(1.5) });
    let levels = vec![report!(Level { tables: 7 }), report!(Level { level: 1 })];
    let text = text(&report!(Stats { disk, levels }));
    let mut heads = std::collections::BTreeSet::new();
    let mut name = "";
    for line in text.lines() {
        match line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            Some((next, _)) => {
                assert!(heads.insert(next), "{next} twice");
                name = next;
            }
            None if line.starts_with("# TYPE ") => assert!(line.contains(name)),
            None => {
                let (figure, value) = line.rsplit_once(' ').unwrap();
                assert!(figure.starts_with(name) && value.parse::<f64>().is_ok(), "{line}");
            }
        }
    }
    assert!(text.contains("kvnode_level_tables{level=\"0\"} 7\n"), "{text}");
    assert!(text.contains("kvnode_space_amplification 1.5\n"), "{text}");
    assert!(!text.contains("write_amplification"), "nothing was written: {text}");
}
