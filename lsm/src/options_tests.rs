//! Tests of `options.rs`.

use std::ops::{Range, RangeInclusive};

use super::*;

#[test]
fn the_defaults_are_valid() {
    assert_eq!(Options::default().validate(), Ok(()));
    assert_eq!(
        Options { read_threads: 0, batch_delay: Duration::ZERO, ..Options::default() }.validate(),
        Ok(())
    );
}

/// Guards against invalid settings that an open accepts.
#[test]
fn an_invalid_setting_is_refused_with_its_name() {
    type Change = fn(&mut Options);
    let wrong: [(&str, Change); 46] = [
        ("memtable_bytes_max", |o| o.memtable_bytes_max = 0),
        ("memtable_entries_max", |o| o.memtable_entries_max = 0),
        ("log_flush_bytes_max", |o| o.log_flush_bytes_max = 0),
        ("memtables_waiting_max", |o| o.memtables_waiting_max = 0),
        ("memtables_waiting_max", |o| o.memtables_waiting_max = 65),
        ("freed_bytes_max", |o| o.freed_bytes_max = 0),
        ("group_bytes_max", |o| o.group_bytes_max = 0),
        ("waiting_bytes_max", |o| o.waiting_bytes_max = 0),
        ("batch_delay", |o| o.batch_delay = Duration::MAX),
        ("compactions_max", |o| o.compactions_max = 0),
        ("compactions_max", |o| o.compactions_max = 65),
        ("l0_tables_max", |o| o.l0_tables_max = 0),
        ("l0_tables_stop", |o| o.l0_tables_stop = 4),
        ("l0_tables_slow", |o| o.l0_tables_slow = 25),
        ("pending_bytes_slow", |o| o.pending_bytes_slow = Range { start: 5, end: 4 }),
        ("base_bytes", |o| o.base_bytes = 0),
        ("level_multiplier", |o| o.level_multiplier = 1),
        ("garbage_percent", |o| o.garbage_percent = 101),
        ("idle_after", |o| o.idle_after = Duration::ZERO),
        ("idle_after", |o| o.idle_after = Duration::MAX),
        ("erase_within", |o| o.erase_within = Some(Duration::ZERO)),
        ("erase_within", |o| o.erase_within = Some(Duration::MAX)),
        ("change_log_age", |o| o.change_log_age = Duration::MAX),
        ("manifest_history_age", |o| o.manifest_history_age = Some(Duration::MAX)),
        ("manifest_history_percent", |o| o.manifest_history_percent = 0),
        ("manifest_history_percent", |o| o.manifest_history_percent = 101),
        ("table_bytes", |o| o.table_bytes = 0),
        ("block_bytes", |o| o.block_bytes = 0),
        ("block_bytes", |o| o.block_bytes = 17 << 20),
        ("partition_bytes", |o| o.partition_bytes = 0),
        ("partition_bytes", |o| o.partition_bytes = 17 << 20),
        ("open_tables_max", |o| o.open_tables_max = 0),
        ("open_segments_max", |o| o.open_segments_max = 0),
        ("read_threads", |o| o.read_threads = 257),
        ("filter_false_positive", |o| o.filter_false_positive = f64::NAN),
        ("filter_false_positive", |o| o.filter_false_positive = 0.0),
        ("segment_bytes", |o| o.segment_bytes = RangeInclusive::new(8 << 20, 4 << 20)),
        ("segment_bytes", |o| o.segment_bytes = 1..=8 << 20),
        ("compression.level", |o| o.compression.level = Some(23)),
        ("table_compression_level", |o| o.table_compression_level = Some(23)),
        ("gc.garbage_ratio_min", |o| o.gc.garbage_ratio_min = f64::NAN),
        ("gc.space_amplification_goal", |o| o.gc.space_amplification_goal = 0.9),
        ("gc.space_amplification_max", |o| o.gc.space_amplification_max = 1.0),
        ("gc.interval", |o| o.gc.interval = Duration::ZERO),
        ("gc.interval", |o| o.gc.interval = Duration::MAX),
        ("gc.age_min", |o| o.gc.age_min = Duration::MAX),
    ];
    for (name, change) in wrong {
        let mut options = Options::default();
        change(&mut options);
        let why = options.validate().unwrap_err();
        assert!(why.contains(name), "{name}: {why}");
    }
}

fn why(recorded: &Recorded, options: &Options) -> String {
    compare_recorded(recorded, options).unwrap_err().to_string()
}

fn with(recorded: &Recorded, name: &str, value: &str) -> Recorded {
    let mut changed = recorded.clone();
    changed.insert(name.into(), value.into());
    changed
}

#[test]
fn a_directory_opens_with_its_recorded_options() {
    let options = Options { base_bytes: 5, level_multiplier: 3, ..Options::default() };
    assert_eq!(compare_recorded(&options_to_record(&options), &options).unwrap(), None);
}

#[test]
fn each_option_that_differs_is_named_with_both_values() {
    let options = Options::default();
    let recorded = options_to_record(&options);
    for name in ["levels", MULTIPLIER, BASE] {
        let why = why(&with(&recorded, name, "12345"), &options);
        assert!(why.contains(&format!("{name} = 12345")), "{why}");
        assert!(why.contains(&format!("opened with {}:", recorded[name])), "{why}");
        assert!(why.contains("accept_level_options"), "{why}");
    }
}

#[test]
fn accepted_level_options_replace_the_recorded_ones() {
    let accepting = Options { level_multiplier: 4, accept_level_options: true, ..Options::default() };
    let recorded = options_to_record(&Options::default());
    let changed = compare_recorded(&recorded, &accepting).unwrap().unwrap();
    assert_eq!(changed, with(&recorded, MULTIPLIER, "4"));
    assert_eq!(compare_recorded(&changed, &accepting).unwrap(), None, "the accepted options are recorded");
}

#[test]
fn a_directory_without_recorded_options_has_the_old_defaults() {
    for recorded in [Recorded::new(), with(&Recorded::new(), COMPARATOR, BYTEWISE)] {
        assert_eq!(compare_recorded(&recorded, &Options::default()).unwrap(), None);
        let why = why(&recorded, &Options { level_multiplier: 4, ..Options::default() });
        assert!(
            why.contains("level_multiplier = 10 (the default of releases that did not record it)"),
            "{why}"
        );
    }
}

#[test]
fn another_comparator_or_an_unknown_option_is_always_refused() {
    let accepting = Options { accept_level_options: true, ..Options::default() };
    let recorded = options_to_record(&accepting);
    assert!(why(&with(&recorded, COMPARATOR, "reverse"), &accepting).contains("comparator = reverse"));
    assert!(why(&with(&recorded, "shards", "4"), &accepting).contains("shards = 4"));
}

#[test]
fn a_replacement_store_keeps_the_recorded_level_sizes() {
    let old = Options { base_bytes: 5, level_multiplier: 3, ..Options::default() };
    let kept = options_for_replacement(&options_to_record(&old), Options::default()).unwrap();
    assert_eq!((kept.base_bytes, kept.level_multiplier), (5, 3));
    let accepting = Options { accept_level_options: true, ..Options::default() };
    let replaced = options_for_replacement(&options_to_record(&old), accepting).unwrap();
    assert_eq!(replaced.level_multiplier, Options::default().level_multiplier);
}
