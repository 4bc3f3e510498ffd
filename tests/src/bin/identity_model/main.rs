//! Model checker for the rules of `docs/dev/design.md`, by which the members of a cluster recognise each other.
//! Visits all states of a small cluster, and looks for one in which an acknowledged write is lost.
//!
//! - `identity_model [SECONDS]` searches each configuration for at most this time (10 s by default) and prints
//!   how far it came. It exits with 1 if a write is lost.
//! - `identity_model --rules` disables each rule in turn, which must lead to the loss of a write. It exits
//!   with 1 if a rule turns out not to be needed.
//!
//! Modules in reading order: [`log`] and [`state`] (data), [`admission`] (which messages count), [`raft`],
//! [`bootstrap`] and [`disks`] (events), [`promises`] (invariants for acknowledged writes), [`actions`],
//! [`search`], [`fingerprint`] (equality of states).

mod actions;
mod admission;
mod bootstrap;
mod disks;
mod fingerprint;
mod log;
mod model;
mod promises;
mod raft;
mod search;
mod state;

use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use log::LOG_MAX;
use model::{Model, Rule, Start};
use search::{Fault, Limits, explore, wander};

/// Maximum number of states of a search. So many states take about 4 GiB of memory.
const STATES_MAX: usize = 100_000_000;

fn main() -> ExitCode {
    let argument = std::env::args().nth(1);
    let holds = match argument.as_deref().map_or(Ok(10), str::parse) {
        Ok(seconds) => explore_all(Duration::from_secs(seconds)),
        Err(_) if argument.as_deref() == Some("--rules") => check_rules_are_needed(),
        Err(_) => {
            eprintln!("usage: identity_model [SECONDS | --rules]");
            return ExitCode::from(2);
        }
    };
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns true if no search finds a fault.
fn explore_all(time: Duration) -> bool {
    let emptied = Model { term_max: 3, log_max: 6, lost_max: 1, ..Model::default() };
    let returned = Model { can_put_back: true, ..emptied };
    let late = Model { late: true, restarts: true, ..returned };
    let starts =
        [(Start::First, "first start"), (Start::Upgrade, "directories of the oldest supported version")];
    let fault_sets = [
        (emptied, "a directory emptied"),
        (returned, "also a copy or an old disk put back"),
        (late, "also late answers and restarts"),
    ];
    let mut holds = true;
    for (start, from) in starts {
        for (faults, what) in fault_sets {
            let model = Model { start, ..faults };
            holds &= check::<3>(&format!("{from}, 3 nodes, {what}"), model, time);
            holds &= check::<5>(&format!("{from}, 5 nodes, {what}"), model, time);
        }
    }
    holds
}

/// Visits all states for at most half of `time`. Then takes random walks for the other half, with more terms
/// and entries. Returns true if neither finds a fault.
fn check<const N: usize>(name: &str, model: Model, time: Duration) -> bool {
    let half = time / 2;
    let report = explore::<N>(model, Limits { states: STATES_MAX, time: half });
    println!("{name}: {report}");
    let (steps, fault) = wander::<N>(Model { term_max: 5, log_max: LOG_MAX as u8, ..model }, half);
    println!("    and {steps} random steps{}", fault_suffix(&fault));
    report.fault.is_none() && fault.is_none()
}

/// Searches a small cluster with all rules, and once without each of them. Returns true if no write is lost
/// with all rules, and each rule is needed.
fn check_rules_are_needed() -> bool {
    let limits = Limits { states: STATES_MAX, time: Duration::MAX };
    let small = Model { term_max: 2, log_max: 5, lost_max: 1, ..Model::default() };
    let all = explore::<3>(Model { lost_max: 2, ..small }, limits);
    println!("with all rules: {all}");
    let all_needed = thread::scope(|scope| {
        let threads = Rule::ALL.map(|rule| scope.spawn(move || is_needed(rule, small, limits)));
        threads.into_iter().all(|thread| thread.join().is_ok_and(|needed| needed))
    });
    all.is_complete && all.took_writes && all.fault.is_none() && all_needed
}

/// Returns true if a write is lost without the rule, or if no write is possible.
fn is_needed(rule: Rule, small: Model, limits: Limits) -> bool {
    // Some losses need more terms, entries or events than the small model has.
    let large = Model { term_max: 5, log_max: LOG_MAX as u8, lost_max: 2, can_put_back: true, ..small };
    let model = match rule {
        Rule::Bootstraps => {
            return is_needed_in_random_walks(rule, Model { start: Start::Upgrade, lost_max: 3, ..large });
        }
        Rule::Contradicts => {
            return is_needed_in_random_walks(rule, Model { start: Start::Upgrade, ..large });
        }
        Rule::AllAnswer | Rule::CaughtUp | Rule::Committed => {
            return is_needed_in_random_walks(rule, Model { late: true, restarts: true, ..large });
        }
        Rule::Joint => Model { by_majority: true, log_max: 6, ..small },
        Rule::Known => Model { by_majority: true, term_max: 3, restarts: true, ..small },
        Rule::Copies => Model { lost_max: 0, can_put_back: true, ..small },
        _ => small,
    };
    let report = explore::<3>(Model { without: Some(rule), ..model }, limits);
    println!("without {rule:?}: {report}");
    // Without `Rule::Listed` no leader is elected, so nothing is written that could be lost.
    report.fault.is_some() || !report.took_writes
}

/// Returns true if random walks find a lost write without the rule. Used if the loss needs too many steps for
/// a complete search. The walks are the same in each run.
fn is_needed_in_random_walks(rule: Rule, model: Model) -> bool {
    let (steps, fault) = wander::<3>(Model { without: Some(rule), ..model }, Duration::from_secs(60));
    println!("without {rule:?}: {steps} random steps{}", fault_suffix(&fault));
    fault.is_some()
}

/// Returns the fault as the end of an output line; empty if there is none.
fn fault_suffix(fault: &Option<Fault>) -> String {
    fault.iter().map(|fault| format!("; {fault}")).collect()
}
