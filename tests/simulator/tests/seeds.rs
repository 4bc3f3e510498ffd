//! Runs the program `simulate` with several seeds. A seed decides everything
//! that happens.
//!
//! `KV_SIM_SEEDS=100..200` selects other seeds. A seed that fails prints the command that repeats it and shows each
//! event.

// Included here for its tests, so that the whole simulation is not built a second time.
#[expect(dead_code, reason = "the simulation uses the rest")]
#[path = "../src/history.rs"]
mod history;
#[path = "../src/values.rs"]
mod values;

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::{Command, Output};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

const SIMULATE: &str = env!("CARGO_BIN_EXE_simulate");
/// Default seeds.
const SEEDS: Range<u64> = 1..7;

fn simulate(args: &[&str]) -> Output {
    // Backtraces are slow, and do not help if the cause is long before the panic.
    Command::new(SIMULATE).args(args).env("RUST_BACKTRACE", "0").output().unwrap()
}

/// Runs a seed with these flags. Returns its output, or its error.
fn run(seed: u64, flags: &[&str]) -> Result<String, String> {
    let output = simulate(&[&[seed.to_string().as_str()], flags].concat());
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("seed {seed} failed:\n{errors}"))
}

/// Returns the seeds of `KV_SIM_SEEDS`, or those for each change.
fn seeds_or(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("KV_SIM_SEEDS") else { return default };
    let bounds = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    bounds.unwrap_or_else(|| panic!("KV_SIM_SEEDS={text} is not of the form 1..11"))
}

/// Runs the seeds on all processors, and returns the result of each, in any order.
fn run_all(seeds: Range<u64>, flags: &[&str]) -> Vec<(u64, Result<String, String>)> {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let next_seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        next_seeds
            .take_while(|seed| *seed < seeds.end)
            .map(|seed| (seed, run(seed, flags)))
            .collect::<Vec<_>>()
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    })
}

/// Runs the seeds, which must all pass. Returns the sums of the numbers `EVENT=N` in their first lines.
fn count_events(seeds: Range<u64>, flag: &str) -> BTreeMap<String, u64> {
    let results = run_all(seeds, &[flag]);
    let failures: Vec<&str> =
        results.iter().filter_map(|(_, result)| result.as_ref().err()).map(String::as_str).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let mut totals = BTreeMap::new();
    for counts in results.iter().filter_map(|(_, result)| result.as_ref().ok()?.lines().next()) {
        for (event, count) in counts.split(' ').filter_map(|count| count.split_once('=')) {
            *totals.entry(event.to_owned()).or_default() += count.parse::<u64>().unwrap();
        }
    }
    println!("{} seeds without a violation: {totals:?}", results.len());
    totals
}

/// Results of all seeds. The first test that reads them runs the seeds.
static RESULTS: LazyLock<Vec<(u64, Result<String, String>)>> = LazyLock::new(|| run_all(seeds_or(1..3), &[]));

/// Catches: an acknowledgement before the sync, or before a quorum has the write; a forgotten vote; a
/// recovery that loses entries, or brings back truncated ones; a stale read; replicas that differ; a cluster
/// that does not recover.
#[test]
fn answers_to_clients_stay_consistent_under_faults() {
    let failures: Vec<&str> =
        RESULTS.iter().filter_map(|(_, result)| result.as_ref().err()).map(String::as_str).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    println!("{} seeds without a violation", RESULTS.len());
    // The output of a seed counts events. Each event must happen with at least one seed.
    for never in ["snapshots=0", "disks_replaced=0", "joined=0", "left=0", "checksums=0"] {
        let happened =
            |result: &Result<String, String>| result.as_ref().is_ok_and(|output| !output.contains(never));
        assert!(
            RESULTS.iter().any(|(_, result)| happened(result)),
            "{never} in all seeds: no seed tests this case"
        );
    }
}

/// Catches: a thread, a clock, a random number or an order of memory addresses that does not depend on the
/// seed. A failure could not be repeated then.
#[test]
fn the_seed_decides_everything() {
    let (seed, first) = RESULTS.first().unwrap();
    assert_eq!(first, &run(*seed, &[]), "seed {seed}");
    let differ = RESULTS.iter().any(|(_, result)| result != first);
    assert!(RESULTS.len() < 2 || differ, "the seed decides nothing");
}

/// Catches: a stopping node that drops requests which have arrived, or are on their way; with seed 11497, a transfer of
/// leadership that begins before the writes in progress are committed.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn each_call_gets_an_answer_while_leaders_stop() {
    for seed in seeds_or(0..0).chain([11497]) {
        run(seed, &["--stop-leaders"]).unwrap();
    }
}

/// Catches: a wrong answer, or a node that stops, while files are damaged or repaired; damage that stays; a rebuild or a
/// comparison that goes wrong under load.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn flipped_bits_are_repaired_under_load() {
    let has_damage = |seed: u64| {
        let output = simulate(&[&seed.to_string(), "--flip-bits"]);
        assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stderr));
        !String::from_utf8_lossy(&output.stdout).contains("damaged=0\n")
    };
    assert!(seeds_or(1..3).map(has_damage).filter(|found| *found).count() > 0, "no scrub has found damage");
}

/// Catches: a transfer that never ends, or is refused although GC can free space for it; a backup that fills the disk; deleted
/// data that stays.
#[test]
#[ignore = "each seed takes minutes, and needs a release build"]
fn weeks_meet_their_goals() {
    let results = run_all(seeds_or(SEEDS), &["--weeks"]);
    results.iter().filter_map(|(_, result)| result.as_ref().ok()).for_each(|figures| println!("{figures}"));
    let failures: Vec<String> = results.into_iter().filter_map(|(_, result)| result.err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Catches: a repair that drops a version which the replay of an addition, a condition or a touch reads; a node that exits
/// because a join reads a damaged block; damage that stays because of cold files, or because nodes differ in their settings.
#[test]
fn damage_under_entries_that_read_keys_is_healed() {
    let seeds = seeds_or(SEEDS);
    let totals = count_events(seeds.clone(), "--damage");
    let flips = ["table_flips", "value_flips", "log_flips", "leader_flips", "follower_flips"];
    let healings = ["table_healings", "value_healings", "segment_healings", "kills_after_healing"];
    let calls = ["additions", "refusals", "touches", "joins", "reads", "entries_that_met_damage"];
    let others = ["cold_moves", "open_scans", "past_sightings"];
    // Only a long run is sure to reach these.
    let rare = ["object_flips", "entry_healings", "starts_with_lost_log", "exits_without_outcome"];
    let rare: &[&str] = if seeds.count() >= 200 { &rare } else { &[] };
    for event in [&flips[..], &healings, &calls, &others, rare].concat() {
        assert!(totals.get(event).is_some_and(|count| *count > 0), "no seed has {event}: {totals:?}");
    }
}

/// Catches: a cluster that stalls because a follower needs a damaged entry of the leader, which no other node has. The search for a
/// copy waits for the repair of a table (seed 8), or the stream to the follower prevents the purge of the entry (seed 130).
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn damaged_entry_of_the_leader_stalls_no_follower() {
    for seed in [8, 130] {
        run(seed, &["--damage"]).unwrap();
    }
}

/// Catches: a value that is lost, or an object that stays for ever, after faults of the object store, crashes, snapshots
/// and copies of directories; a write, an election or a start that waits for the object store.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn cold_values_survive_a_failing_object_store() {
    // Odd seeds encrypt the objects. Each of these reaches all events below.
    let seeds = seeds_or(1..3);
    let run = |seed: u64| {
        let output = simulate(&[&seed.to_string(), "--cold"]);
        assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let outputs: Vec<String> = seeds.map(run).collect();
    for never in ["cold_files=0", "deleted=0", "healed=0", "snapshots=0"] {
        assert!(outputs.iter().any(|output| !output.contains(never)), "{never} in all seeds");
    }
}

/// Catches: a call that fails although a node has its value; an election or an exit because of a value disk. Also a write below
/// an empty mount point; a refill that never ends; an object that stays for ever.
#[test]
fn no_fault_of_value_disks_fails_a_call_or_loses_a_value() {
    let seeds = seeds_or(1..4);
    let totals = count_events(seeds.clone(), "--disks");
    let events =
        ["cold_files", "deleted_objects", "demanded_reads", "machine_faults", "rounds_after_a_refill"];
    // Only a long run is sure to reach these.
    let faults =
        ["Unmount", "Hang", "Die", "FailWrites", "Fill", "Swap", "Retire", "GiveUp", "Empty", "Replace"];
    let rare = [&faults[..], &["collected_files", "excused_reads", "transfers"]].concat();
    let rare: &[&str] = if seeds.count() >= 20 { &rare } else { &[] };
    for event in [&events[..], rare].concat() {
        assert!(totals.get(event).is_some_and(|count| *count > 0), "no seed has {event}: {totals:?}");
    }
}

/// A leader sends an entry to the followers before it has written the entry itself.
///
/// Catches: a leader that is killed in between, resumes its term, and gives another entry the same term and
/// index.
#[test]
fn replicas_agree_after_a_leader_is_killed_before_its_own_write() {
    let output = simulate(&["1", "--kill-leader"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8(output.stdout).unwrap().lines().next(), Some("contents=same"));
}

/// Catches: a leader that answers reads after its lease.
#[test]
fn leader_that_was_cut_off_returns_no_outdated_value() {
    let output = simulate(&["1", "--cut-off-leader"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Catches: a lock that ends early because of a wrong clock, or never because a machine was suspended.
#[test]
fn lock_lasts_as_long_as_it_should_whatever_the_clocks_do() {
    let output = simulate(&["1", "--hold-lock"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Scenarios for the first write, because random faults hardly ever hit its few milliseconds.
///
/// The *bootstrap* is the log entry that identifies a cluster and records the data directories of its first
/// members.
///
/// Catches: a bootstrap that waits for ever for a member which has answered; a second cluster of two nodes without the
/// first write; a client that remembers a bootstrap without writes.
#[test]
fn first_write_survives_if_a_member_misses_the_bootstrap() {
    for flag in ["--first-member-misses-bootstrap", "--bootstrap-twice"] {
        let output = simulate(&["1", flag]);
        assert!(output.status.success(), "{flag}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Catches: a member that stays without data, because it refuses the snapshot of a cluster whose bootstrap has replaced
/// its own.
#[test]
fn member_with_an_uncommitted_bootstrap_follows_the_cluster() {
    let output = simulate(&["1", "--lose-first-bootstrap"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Catches: a new node that waits without end after a power failure, because the log entry that added it was lost, and
/// only this node still has it.
#[test]
fn new_node_joins_again_if_its_addition_was_lost() {
    let output = simulate(&["1", "--lose-new-member"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Catches: an increment, a transfer or a job that is lost or done twice; an error that reaches a patient client.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn counters_accounts_and_queues_stay_exact_under_faults() {
    // With this seed, a node could stand for election while it loses its vote.
    let awaited_candidate = 80;
    for seed in seeds_or(1..3).chain([awaited_candidate]) {
        let output = simulate(&[&seed.to_string(), "--count"]);
        assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Catches: a join that happens twice, or without a part; parts that stay on the disk without a value.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn joined_values_stay_whole_under_faults() {
    // With seed 213, a piece gets no answer, and a full disk refuses its repetition. Its part is unchanged then.
    for seed in seeds_or(1..2).chain([213]) {
        let output = simulate(&[&seed.to_string(), "--upload"]);
        assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Catches: an error that says that nothing has happened, after an earlier step or attempt of its call took effect; a
/// success without an effect.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn callers_are_told_the_true_outcome_of_each_write() {
    let seeds = seeds_or(1..3);
    let results = run_all(seeds, &["--outcomes"]);
    let failures: Vec<&str> =
        results.iter().filter_map(|(_, result)| result.as_ref().err()).map(String::as_str).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for never in ["done=0", "nothing=0", "unknown=0"] {
        let mut outputs = results.iter().flat_map(|(_, result)| result);
        assert!(outputs.any(|output| !output.contains(never)), "{never} in all seeds");
    }
}

/// Catches: a change that a watcher misses without a gap, or gets twice; a mirror that differs; two holders of a lock; changes
/// that a crash loses.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn watchers_and_locks_stay_exact_under_faults() {
    count_events(seeds_or(1..4), "--watch");
}

/// Catches: a change or an event that a crash, a transfer, a move or a failing receiver loses; a position that passes an open
/// event; a gap although a node has the changes; an event of a refused write.
#[test]
fn feeds_and_webhooks_miss_no_change() {
    let totals = count_events(seeds_or(1..3), "--feeds");
    for event in ["repeated_changes", "repeated_events", "failed_events"] {
        assert!(totals.get(event).is_some_and(|count| *count > 0), "no seed has {event}: {totals:?}");
    }
}

/// Catches: a write, a revision, a part or a change that a move loses or repeats; keys with two owners or none; a copy that
/// stays; a move that never ends. With `KV_SIM_SEEDS`: a mover or a planner that does not depend on the seed alone.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn ranges_move_between_groups_under_faults() {
    let is_long = std::env::var_os("KV_SIM_SEEDS").is_some();
    let seeds = seeds_or(8..10);
    let results = run_all(seeds, &["--ranges"]);
    let failures: Vec<&str> =
        results.iter().filter_map(|(_, result)| result.as_ref().err()).map(String::as_str).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for never in ["moves=0", "increments=0"] {
        let mut outputs = results.iter().flat_map(|(_, result)| result);
        assert!(outputs.any(|output| !output.contains(never)), "{never} in all seeds");
    }
    if let Some((seed, first)) = results.first().filter(|_| is_long) {
        assert_eq!(first, &run(*seed, &["--ranges"]), "seed {seed} does not decide everything");
    }
}

/// Catches: a range that no group serves for hours, because its target waits for the log time of the release.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn move_ends_although_log_time_leaps_at_its_frozen_source() {
    // With some seeds, the move ends before the leap.
    let is_aborted = |seed| {
        let output = simulate(&[seed, "--ranges", "--show"]);
        assert!(output.status.success(), "seed {seed}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .contains(r#""u/f/" to group 2 is aborted why="the log time of the target"#)
    };
    assert!(["6", "16", "26", "36"].into_iter().any(is_aborted), "no leap has hit a frozen source");
}

/// Catches: a session that a restart, a flush or a snapshot forgets.
#[test]
fn write_whose_answer_is_lost_takes_effect_once() {
    let output = simulate(&["1", "--lose-answers"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Catches: a write that lands in another cluster with the same `--initial-cluster` list, at an address that a node
/// has named.
#[test]
fn writes_are_applied_only_in_the_named_cluster() {
    for seed in seeds_or(1..2) {
        run(seed, &["--two-sites"]).unwrap();
    }
}

/// Copies of the disks, made at different times, replace all disks of a cluster.
///
/// Catches: a node that keeps committed entries which the others never had, and counts as healthy.
#[test]
fn restored_copies_agree_or_say_that_they_differ() {
    let outputs: Vec<_> =
        seeds_or(SEEDS).map(|seed| (seed, simulate(&[&seed.to_string(), "--restore-copies"]))).collect();
    for (seed, output) in &outputs {
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "seed {seed}: {errors}");
    }
    let has_diverged = outputs.iter().any(|(_, output)| output.stdout.starts_with(b"diverged=1"));
    assert!(has_diverged, "no seed tests a node with other data");
}

/// Catches: a node that exits because the record of an entry is damaged between the read and the apply. These seeds do that.
#[test]
#[ignore = "simulates minutes of random faults: `.ci/long` runs it"]
fn entry_that_is_damaged_just_before_its_apply_is_fetched() {
    for seed in [192, 307] {
        run(seed, &["--damage"]).unwrap();
    }
}
