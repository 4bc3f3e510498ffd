//! Tests of the choice of files.

use super::*;

const MIB: u64 = 1 << 20;
const HOUR: Duration = Duration::from_secs(3600);

/// Returns a file that may move.
fn file(number: u64) -> ColdCandidate {
    let usage = FileUsage {
        file: number,
        owner: number,
        segments: vec![number],
        bytes: 8 * MIB,
        value_bytes: Some(8 * MIB),
        file_bytes: 8 * MIB,
        live_bytes: 8 * MIB,
        live_values: 512,
        standing: Eligibility::Complete,
    };
    let age = Some(7 * DAY);
    ColdCandidate {
        usage,
        is_cold: false,
        age,
        reads: 0,
        obstacle: None,
        awaits_gc: false,
        is_recalled: false,
    }
}

fn cold_file(live_bytes: u64) -> ColdCandidate {
    let usage = FileUsage { live_bytes, ..file(9).usage };
    ColdCandidate { usage, is_cold: true, obstacle: Some(IneligibleReason::Cold), ..file(9) }
}

fn disk(percent: u64) -> ColdSituation {
    let space = Space { available: (100 - percent) * 100 * MIB, total: 10_000 * MIB };
    ColdSituation { is_on: true, space, nearly_full_bytes: 1000 * MIB, uptime: Some(DAY) }
}

fn decision(file: ColdCandidate, situation: ColdSituation) -> ColdDecision {
    decide(&[file], &ColdOptions::default(), &situation).remove(0)
}

/// Catches: a limit that is off by one, or a rule that is missing.
#[test]
fn each_rule_keeps_a_file_that_would_move_without_it() {
    assert_eq!(decision(file(1), disk(71)), ColdDecision::Move);
    assert_eq!(decision(file(1), disk(70)), ColdDecision::DiskHasSpace { percent: 70, max: 70 });
    assert_eq!(decision(file(1), ColdSituation { is_on: false, ..disk(99) }), ColdDecision::Off);
    let started = ColdSituation { uptime: Some(DAY - HOUR), ..disk(90) };
    assert_eq!(decision(file(1), started), ColdDecision::JustStarted { left: HOUR });
    let with_usage = |usage| ColdCandidate { usage, ..file(1) };
    let damaged = IneligibleReason::Damaged("bad".into());
    for (candidate, expected) in [
        (
            ColdCandidate { age: Some(6 * DAY), ..file(1) },
            ColdDecision::TooYoung { age: 6 * DAY, min: 7 * DAY },
        ),
        (ColdCandidate { awaits_gc: true, ..file(1) }, ColdDecision::Garbage),
        (ColdCandidate { is_recalled: true, ..file(1) }, ColdDecision::Recalled),
        (ColdCandidate { obstacle: Some(damaged.clone()), ..file(1) }, ColdDecision::Obstacle(damaged)),
        (with_usage(FileUsage { live_values: 0, live_bytes: 0, ..file(1).usage }), ColdDecision::Garbage),
        (
            with_usage(FileUsage { live_bytes: 8 * MIB - 1, ..file(1).usage }),
            ColdDecision::ShortValues { mean: 16_383, min: 16_384 },
        ),
        (
            with_usage(FileUsage { standing: Eligibility::Replayed, ..file(1).usage }),
            ColdDecision::Needed(Eligibility::Replayed),
        ),
    ] {
        assert_eq!(decision(candidate, disk(80)), expected);
    }
}

/// Catches: a full disk on which files wait for a week, or for a day after a restart.
#[test]
fn a_nearly_full_disk_moves_files_after_an_hour() {
    let situation = ColdSituation { uptime: Some(Duration::ZERO), ..disk(91) };
    assert_eq!(decision(ColdCandidate { age: Some(HOUR), ..file(1) }, situation), ColdDecision::Move);
    let young = ColdCandidate { age: Some(HOUR / 2), ..file(1) };
    assert_eq!(decision(young, situation), ColdDecision::TooYoung { age: HOUR / 2, min: HOUR });
}

#[test]
fn files_with_fewest_reads_move_first_then_the_oldest() {
    let older = ColdCandidate { age: Some(9 * DAY), ..file(3) };
    let files = [ColdCandidate { reads: 1, ..older.clone() }, file(2), older, cold_file(MIB)];
    let expected = [ColdDecision::Waiting, ColdDecision::Waiting, ColdDecision::Move, ColdDecision::Cold];
    assert_eq!(decide(&files, &ColdOptions::default(), &disk(80)), expected);
}

#[test]
fn a_cold_file_is_collected_at_half_garbage_if_the_disk_has_space() {
    assert_eq!(decision(cold_file(4 * MIB), disk(80)), ColdDecision::Collect);
    assert_eq!(decision(cold_file(4 * MIB + 1), disk(80)), ColdDecision::Cold);
    assert_eq!(decision(cold_file(4 * MIB), disk(90)), ColdDecision::Cold);
}

#[test]
fn uploads_are_faster_the_fuller_the_disk_is() {
    let mib_per_second = |percent, options: &ColdOptions| {
        let ColdSituation { space, nearly_full_bytes, .. } = disk(percent);
        (1.0 / upload_time(MIB, options, space, nearly_full_bytes).as_secs_f64()).round()
    };
    let rates = |options| [0, 70, 80, 90, 100].map(|percent| mib_per_second(percent, &options));
    let beginning_at = |disk_percent| ColdOptions { disk_percent, ..ColdOptions::default() };
    assert_eq!(rates(ColdOptions::default()), [16.0, 16.0, 40.0, 64.0, 64.0]);
    assert_eq!(rates(beginning_at(0)), [16.0, 53.0, 59.0, 64.0, 64.0]);
    for percent in [90, 100] {
        assert_eq!(rates(beginning_at(percent)), [16.0, 16.0, 16.0, 64.0, 64.0]);
    }
    assert_eq!(rates(ColdOptions { bytes_per_second_max: 0, ..ColdOptions::default() }), [f64::INFINITY; 5]);
}

/// Catches: a limit that is off by one; measurements that delay a file which can move at once.
#[test]
fn a_file_with_a_low_mean_is_measured_after_the_others_have_moved() {
    let mixed = ColdCandidate { usage: FileUsage { live_values: 1024, ..file(1).usage }, ..file(1) };
    let decisions = |files: &[ColdCandidate], short_bytes| {
        decide_measured(files, &ColdOptions::default(), &disk(80), &|_| short_bytes)
    };
    let files = [mixed, ColdCandidate { reads: 9, ..file(2) }];
    assert_eq!(decisions(&files, None), [ColdDecision::Waiting, ColdDecision::Move]);
    assert_eq!(decisions(&files[..1], None), [ColdDecision::Move]);
    assert_eq!(decisions(&files, Some(4 * MIB)), [ColdDecision::Move, ColdDecision::Waiting]);
    let short = ColdDecision::ShortValues { mean: 8192, min: 16_384 };
    assert_eq!(decisions(&files, Some(4 * MIB + 1)), [short, ColdDecision::Move]);
}
