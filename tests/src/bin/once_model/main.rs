//! Model of sessions: each write takes effect at most once, and a repeated write gets the first answer.
//!
//! Two nodes apply one log. Clients send each write up to three times. Requests and answers arrive late, in any order,
//! or never. Log time advances, sessions expire, the leader changes, nodes crash and replay the log from their last
//! flush, or receive a snapshot. Each rule is left out in turn, and a breadth-first search must find a violation. With all
//! rules, it must find none. `once_model N` visits up to N thousand states of each scenario.
//!
//! Elections are not modelled. The log has only entries that will be committed. A request whose entry a new leader removes
//! is one that never arrives, because nothing depends on an entry before it is committed.

mod state;
mod steps;

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::process::ExitCode;

use state::{ALL, BAD, Bounds, RULES, SESSIONS, State, WRITES};
use steps::acts;

/// Maximum number of states in the search for the violation that a missing rule causes.
const STATES_WITHOUT_RULE: usize = 20_000_000;

fn main() -> ExitCode {
    let states_max = 1_000 * std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(60_000);
    let (scenarios, mut has_failed) = (scenarios(), false);
    for (rule, name, scenario) in RULES {
        let bounds = scenarios.iter().find(|bounds| bounds.name == scenario).unwrap();
        let (states, found) = explore(bounds, ALL & !rule, STATES_WITHOUT_RULE);
        has_failed |= found.is_none();
        println!("without '{name}' ({scenario}): {}; {states}", found.map_or("nothing found".into(), show));
    }
    for bounds in &scenarios {
        let (states, found) = explore(bounds, ALL, states_max);
        has_failed |= found.is_some();
        println!("with all rules, {}: {}; {states}", bounds.name, found.map_or("nothing found".into(), show));
    }
    ExitCode::from(u8::from(has_failed))
}

fn scenarios() -> [Bounds; 9] {
    let base = Bounds {
        name: "",
        scripts: [&[0, 1], &[]],
        needs: [None; WRITES],
        copy: false,
        time: 2,
        behind: 1,
        lifetime: 1,
        sessions_max: SESSIONS,
        entries: 4,
        attempts: 2,
        elections: 1,
        crashes: 0,
        flushes: false,
    };
    [
        Bounds { name: "expiry", time: 3, elections: 2, ..base },
        Bounds { name: "clocks apart", time: 3, behind: 2, ..base },
        Bounds { name: "three attempts", attempts: 3, ..base },
        Bounds { name: "conditions", scripts: [&[0], &[1]], needs: [Some(1), None, None], ..base },
        Bounds { name: "storage", crashes: 1, flushes: true, ..base },
        Bounds {
            name: "many sessions",
            scripts: [&[0], &[1]],
            sessions_max: 1,
            lifetime: 3,
            crashes: 1,
            flushes: true,
            ..base
        },
        Bounds { name: "copied client", scripts: [&[0, 1], &[0, 2]], copy: true, time: 0, ..base },
        Bounds {
            name: "two clients",
            scripts: [&[0, 1], &[2]],
            attempts: 1,
            crashes: 1,
            flushes: true,
            ..base
        },
        Bounds { name: "two clients, two attempts", scripts: [&[0, 1], &[2]], ..base },
    ]
}

/// Hashes eight bytes at a time. `word` has those that still wait.
#[derive(Default)]
struct Fx {
    hash: u64,
    word: u64,
    bytes: u8,
}
impl Fx {
    fn mix(&mut self, word: u64) {
        self.hash = (self.hash.rotate_left(23) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.hash ^= self.hash >> 29
    }
}
impl Hasher for Fx {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte)
        }
    }
    fn write_u64(&mut self, word: u64) {
        self.mix(word)
    }
    fn write_usize(&mut self, _length: usize) {}
    fn write_u8(&mut self, byte: u8) {
        (self.word, self.bytes) = (self.word << 8 | u64::from(byte), self.bytes + 1);
        if self.bytes == 8 {
            self.mix(self.word);
            (self.word, self.bytes) = (0, 0)
        }
    }
    fn finish(&self) -> u64 {
        let mut last = Fx { ..*self };
        last.mix(self.word);
        last.hash
    }
}
fn fingerprint(s: &State) -> u64 {
    let mut h = Fx::default();
    s.hash(&mut h);
    h.finish()
}

/// Searches breadth first. Returns the steps to a violation.
fn explore(bounds: &Bounds, rules: u32, states_max: usize) -> (String, Option<(u8, Vec<String>)>) {
    let acts = acts();
    let mut seen: HashSet<u64, BuildHasherDefault<Fx>> = HashSet::default();
    let mut from: Vec<(u32, u8)> = vec![(0, 0)];
    let (mut level, mut depth) = (vec![(0u32, State::new(bounds))], 0);
    seen.insert(fingerprint(&level[0].1));
    while !level.is_empty() {
        let mut next = vec![];
        for (id, s) in level.drain(..) {
            for (number, act) in acts.iter().enumerate() {
                let Some(new) = s.next(rules, bounds, *act) else { continue };
                if !seen.insert(fingerprint(&new)) {
                    continue;
                }
                from.push((id, number as u8));
                if new.bad != 0 {
                    let (mut at, mut way) = (from.len() - 1, vec![]);
                    while at != 0 {
                        way.push(acts[from[at].1 as usize]);
                        at = from[at].0 as usize
                    }
                    let mut s = State::new(bounds);
                    let told = way
                        .iter()
                        .rev()
                        .map(|act| {
                            let text = s.tell(bounds, *act);
                            s = s.next(rules, bounds, *act).unwrap();
                            text
                        })
                        .collect();
                    return (format!("{} states", from.len()), Some((new.bad, told)));
                }
                next.push((from.len() as u32 - 1, new));
            }
            if from.len() >= states_max {
                return (format!("{} states, all up to depth {depth}", from.len()), None);
            }
        }
        if next.is_empty() {
            break;
        }
        (level, depth) = (next, depth + 1);
    }
    (format!("ALL {} states, depth {depth}", from.len()), None)
}

fn show((bad, way): (u8, Vec<String>)) -> String {
    format!("{} after {} steps:\n    {}\n   ", BAD[bad as usize], way.len(), way.join("\n    "))
}
