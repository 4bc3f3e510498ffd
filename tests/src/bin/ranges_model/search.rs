//! Invariants, and the search for a state that violates one.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use crate::moves::Model;
use crate::rules::{GROUPS, LIFETIME};
use crate::state::Phase::*;
use crate::state::{Group, Label, Next, State, Version, tick, up_to};

impl Model {
    fn check(&self, s: &mut State) -> Result<(), &'static str> {
        s.violation.map_or(Ok(()), Err)?;
        if s.groups.iter().filter(|group| self.answers_reads(group)).count() > 1 {
            return Err("two groups serve the key");
        }
        if let Some(found) = s.groups.iter().find(|group| self.answers_reads(group)).map(Group::visible) {
            if s.truth.expiry != 0 && found.value == 0 {
                if s.now < LIFETIME {
                    return Err("the key expires early");
                }
                s.has_expired = true;
            } else if s.has_expired {
                return Err("an expired key returns");
            } else if (found.value, found.revision) != (s.truth.value, s.truth.revision) {
                return Err("the owner lacks the last write");
            }
        }
        if s.watcher.seen != s.all_changes & up_to(s.watcher.position) {
            return Err("a watcher misses a change");
        }
        Ok(())
    }

    /// Lets new leaders end all moves, without any earlier message.
    fn check_recovery(&self, mut s: State) -> Result<(), &'static str> {
        for _ in 0..40 {
            if s.groups.iter().all(|group| group.phase == Idle) {
                self.check(&mut s)?;
                if !s.groups.iter().any(|group| group.owns) {
                    return Err("no group owns the key");
                }
                let has_orphan = s.groups.iter().any(|group| !group.owns && group.stored.value != 0);
                return if has_orphan { Err("an orphan stays") } else { Ok(()) };
            }
            for g in 0..GROUPS {
                let Group { phase, last, frozen_at, .. } = s.groups[g];
                let to = self.bounds.plan[usize::from(last.max(1)) - 1].1;
                match phase {
                    Sending | Frozen => s.groups[g].phase = Aborted,
                    Aborted if self.cancel(&mut s.groups[to], last) => s.groups[g].phase = Idle,
                    Released if !self.accept(&mut s, to, last, frozen_at) => {}
                    Released | Dropping => {
                        (s.groups[g].phase, s.groups[g].stored) = (Idle, Version::default())
                    }
                    _ => {}
                }
                self.check(&mut s)?;
            }
            if self.bounds.ticks > 0 {
                tick(&mut s, None)
            }
        }
        Err("a move never ends")
    }

    /// Returns the number of states, the most hand-overs in one of them, and the first violation with the steps to it.
    pub fn search(&self) -> (usize, usize, Option<(&'static str, Vec<Label>)>) {
        let mut hand_overs = 0;
        let mut seen: HashSet<u64, BuildHasherDefault<Mixer>> = HashSet::default();
        let (mut queue, mut next) = (VecDeque::from([(self.start(), 0)]), Next::new());
        let mut reached_by: Vec<(usize, Label)> = vec![(0, ("", 0))];
        seen.insert(fingerprint(&self.start()));
        while let Some((state, at)) = queue.pop_front() {
            hand_overs =
                hand_overs.max(state.moves.iter().filter(|mv| mv.accept.is_some() && mv.is_settled).count());
            self.successors(&state, &mut next);
            for (label, mut state) in next.drain(..) {
                let checked = self.check(&mut state);
                if !seen.insert(fingerprint(&state)) && checked.is_ok() {
                    continue;
                }
                reached_by.push((at, label));
                if let Err(why) = checked.and_then(|()| self.check_recovery(state)) {
                    let path =
                        std::iter::successors(Some(reached_by.len() - 1), |at| Some(reached_by[*at].0));
                    let mut steps: Vec<Label> =
                        path.take_while(|at| *at > 0).map(|at| reached_by[at].1).collect();
                    steps.reverse();
                    return (seen.len(), hand_overs, Some((why, steps)));
                }
                queue.push_back((state, reached_by.len() - 1));
            }
        }
        (seen.len(), hand_overs, None)
    }
}

#[derive(Default)]
struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u8(*byte))
    }
    fn write_u8(&mut self, n: u8) {
        self.write_u64(n.into())
    }
    fn write_u32(&mut self, n: u32) {
        self.write_u64(n.into())
    }
    fn write_usize(&mut self, n: usize) {
        self.write_u64(n as u64)
    }
    fn write_u64(&mut self, n: u64) {
        let mixed = (self.0 ^ n).wrapping_add(0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        self.0 = mixed ^ mixed >> 31;
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

fn fingerprint(state: &State) -> u64 {
    let mut mixer = Mixer::default();
    state.hash(&mut mixer);
    mixer.finish()
}
