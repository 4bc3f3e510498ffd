//! The scenarios of the program `simulate`. In most of them, the seed chooses the faults, so each seed is another test.

mod bit_rot;
mod bootstrap;
mod cold;
mod damage;
mod disks;
mod feeds;
mod lease;
mod once;
mod outcomes;
mod random_faults;
mod ranges;
mod restored;
mod resume;
mod sites;
mod stops;
mod uploads;
mod watchers;
mod weeks;

use std::process::ExitCode;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;

use crate::simulation::{Simulation, cargo};
use crate::{check, clocks, settings, trace};

/// Runs a scenario with a seed.
type Run = fn(u64) -> LocalBoxFuture<'static, ()>;

/// Flags that choose another scenario than [`random_faults`].
const RUNS: [(&str, Run); 22] = [
    ("--kill-leader", |seed| compare_after_kill(seed).boxed_local()),
    ("--cut-off-leader", |seed| lease::cut_off_a_leader(seed).boxed_local()),
    ("--hold-lock", |seed| clocks::hold_a_lock(seed).boxed_local()),
    ("--stop-leaders", |seed| stops::stop_leaders(seed).boxed_local()),
    ("--restore-copies", |seed| {
        restored::restore_copies(seed)
            .map(|differed| println!("diverged={}", u8::from(differed)))
            .boxed_local()
    }),
    ("--first-member-misses-bootstrap", |seed| bootstrap::miss_the_bootstrap(seed).boxed_local()),
    ("--bootstrap-twice", |seed| bootstrap::bootstrap_twice(seed).boxed_local()),
    ("--lose-first-bootstrap", |seed| bootstrap::lose_the_first_bootstrap(seed).boxed_local()),
    ("--lose-new-member", |seed| bootstrap::lose_the_entry_that_adds_a_node(seed).boxed_local()),
    ("--count", |seed| once::count(seed).boxed_local()),
    ("--lose-answers", |seed| once::lose_answers(seed).boxed_local()),
    ("--upload", |seed| uploads::upload(seed).boxed_local()),
    ("--outcomes", |seed| outcomes::compare_with_effects(seed).boxed_local()),
    ("--watch", |seed| watchers::follow(seed).boxed_local()),
    ("--feeds", |seed| feeds::follow_under_faults(seed).boxed_local()),
    ("--flip-bits", |seed| bit_rot::flip_bits(seed).map(|files| println!("damaged={files}")).boxed_local()),
    ("--damage", |seed| damage::flip_bits_under_entries(seed).map(|tally| println!("{tally}")).boxed_local()),
    ("--cold", |seed| cold::use_object_store(seed).boxed_local()),
    ("--disks", |seed| disks::strike_value_disks(seed).boxed_local()),
    ("--ranges", |seed| ranges::move_under_faults(seed).boxed_local()),
    ("--weeks", |seed| weeks::run(seed).boxed_local()),
    ("--two-sites", |seed| sites::write_through_a_tunnel(seed).boxed_local()),
];

/// Prints every event, and the log of the nodes.
const SHOW: &str = "--show";
/// Gives the nodes different settings, as they always have with `--damage`.
const OWN_SETTINGS: &str = "--own-settings";

/// Runs the program `simulate` with these arguments: a seed, and flags.
pub fn run_program(args: &[String]) -> ExitCode {
    let Some((seed, run)) = parse(args) else {
        let flags = RUNS.map(|(flag, _)| flag).join(" | ");
        eprintln!("usage: simulate SEED [{flags}] [{OWN_SETTINGS}] [{SHOW}]");
        return ExitCode::from(2);
    };
    if args.iter().any(|arg| arg == SHOW) {
        trace::show();
    }
    if args.iter().any(|arg| arg == OWN_SETTINGS) {
        settings::vary_by_node(seed);
    }
    let repeated: Vec<&str> = args.iter().map(String::as_str).filter(|arg| *arg != SHOW).collect();
    let command = format!("{} -p kv-simulator -- {} {SHOW}", cargo("run"), repeated.join(" "));
    Simulation { seed, log_filter: trace::FEW_MESSAGES, command }.run(async || run(seed).await);
    ExitCode::SUCCESS
}

fn parse(args: &[String]) -> Option<(u64, Run)> {
    let (seed, flags) = args.split_first()?;
    let chosen: Vec<&String> = flags.iter().filter(|flag| *flag != SHOW && *flag != OWN_SETTINGS).collect();
    let run: Run = match chosen[..] {
        [] => |seed| random_faults::run(seed).boxed_local(),
        [chosen] => RUNS.into_iter().find_map(|(flag, run)| (flag == chosen).then_some(run))?,
        _ => return None,
    };
    Some((seed.parse().ok()?, run))
}

async fn compare_after_kill(seed: u64) {
    let disks = resume::kill_a_leader_before_its_write(seed).await;
    println!("contents={}", if check::differ(&check::contents(disks)) { "different" } else { "same" });
}
