//! Explicit-state model of the move of a range from one group to another (`docs/ranges.md`).
//! Usage: `ranges_model [--traces] [--quick | name of a scenario or rule]`.
//!
//! The range has one key. A group is one state machine: Raft is not modelled, and each step of a group is one log entry.
//! A message of a move, once sent, can arrive at any later time, any number of times, or never. That includes the entries
//! that a mover proposes to its own group. A mover can stop at any step (a crash). Its group can abort at any time (a new
//! leader, a time limit, the operator), while the old mover goes on beside the next one. Planned moves start in any order,
//! so nothing depends on the planner but distinct numbers. Clients choose any group, as with any outdated map.
//!
//! Breadth-first search visits all states of each scenario. In each state:
//! - at most one group serves the key, and it has the last applied write, with the revision of that write;
//! - no write is applied twice, and revisions of the key grow;
//! - a read returns a value that was current during the read;
//! - the key does not expire early, and does not return after it has expired;
//! - a watcher has seen exactly the changes up to its position, or was told of a gap;
//! - if all movers and messages are lost now, new leaders reach a state with one owner, no open move, and no orphan.
//!
//! Then each rule is left out in turn, and the search must find a violation. States are compared by a hash of 64 bits.

mod clients;
mod moves;
mod rules;
mod search;
mod state;

use std::time::Instant;

use moves::Model;
use rules::{RULES, SCENARIOS};
use state::Label;

/// Scenarios that `--quick` leaves out.
const SLOW: [&str; 3] = ["three attempts", "two targets", "abort, then back"];

fn main() {
    let shows_traces = std::env::args().any(|arg| arg == "--traces");
    let only = std::env::args().skip(1).find(|arg| arg != "--traces");
    let is_wanted = |name: &str| {
        only.as_ref().is_none_or(|only| only == name || only == "--quick" && !SLOW.contains(&name))
    };
    let show = |steps: &[Label]| steps.iter().for_each(|(what, number)| println!("        {what} {number}"));
    let (began, mut failures, mut total) = (Instant::now(), 0, 0);
    for bounds in SCENARIOS.iter().copied().filter(|bounds| is_wanted(bounds.name)) {
        let (states, hand_overs, found) = Model { bounds, without: None }.search();
        let result = found.as_ref().map_or("ok", |(why, _)| why);
        println!("{:<16} {states:>9} states, up to {hand_overs} hand-overs: {result}", bounds.name);
        total += states;
        if let Some((_, steps)) = found {
            show(&steps);
            failures += 1;
        }
    }
    for (rule, scenario, meaning) in
        RULES.iter().copied().filter(|(rule, ..)| is_wanted(&format!("{rule:?}")))
    {
        let bounds = SCENARIOS
            .iter()
            .copied()
            .find(|bounds| bounds.name == scenario)
            .expect("a scenario has this name");
        match (Model { bounds, without: Some(rule) }).search().2 {
            Some((why, steps)) => {
                println!("without {:<20} after {:>2} steps: {why}", format!("{rule:?}"), steps.len());
                if shows_traces {
                    println!("    rule: {meaning}");
                    show(&steps);
                }
            }
            None => {
                println!("without {rule:?}: NO VIOLATION");
                failures += 1;
            }
        }
    }
    println!("{total} states with all rules, {failures} failures, {:.0?}", began.elapsed());
    std::process::exit(i32::from(failures > 0));
}
