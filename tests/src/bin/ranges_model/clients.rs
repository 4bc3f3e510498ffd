//! Steps of writers, readers and watchers.

use crate::moves::Model;
use crate::rules::GROUPS;
use crate::rules::Rule::*;
use crate::state::{Answer, Attempt, Next, Reader, State, Version, add, up_to};

impl Model {
    pub fn writer(&self, s: &State, w: usize, next: &mut Next) {
        let write = s.writes[w];
        if self.bounds.sessions == 0 {
            for g in (0..GROUPS).filter(|g| write.applied == 0 && s.groups[*g].accepts_writes()) {
                add(next, s, ("write applied in group", g), |s| self.store(s, w, g));
            }
            return;
        }
        let used = usize::from(write.used);
        let may_leave = write.sessions[..used].last().is_none_or(|last| {
            let is_open = last.attempts[1] != Attempt::Unsent && self.has(StayWithOpenAttempt);
            last.refused_by_log || last.refused_by_leader && !is_open
        });
        for g in (0..self.groups()).filter(|_| may_leave && used < self.bounds.sessions) {
            add(next, s, ("write sent in a new session to group", g), |s| {
                let session = &mut s.writes[w].sessions[used];
                (session.group, session.attempts[0]) = (g as u8, Attempt::Sent);
                s.writes[w].used += 1;
            });
        }
        for (n, session) in write.sessions[..used].iter().enumerate() {
            let g = usize::from(session.group);
            let is_owner = s.groups[g].accepts_writes();
            for a in 0..self.bounds.attempts {
                let mut step = |what, then, change: &dyn Fn(&mut State)| {
                    add(next, s, (what, g), |s| {
                        s.writes[w].sessions[n].attempts[a] = then;
                        change(s)
                    })
                };
                match session.attempts[a] {
                    Attempt::Unsent if n + 1 == used && session.attempts[a - 1] != Attempt::Unsent => {
                        step("write repeated to group", Attempt::Sent, &|_| {});
                    }
                    // A repetition always goes into the log.
                    Attempt::Sent if is_owner || a > 0 && self.has(OwnerAtApply) => {
                        step("write proposed in group", Attempt::Proposed, &|_| {});
                    }
                    Attempt::Sent => step("write refused by the leader of group", Attempt::Ended, &|s| {
                        s.writes[w].sessions[n].refused_by_leader |= a == 0;
                    }),
                    Attempt::Proposed => {
                        step("entry of the write applied in group", Attempt::Ended, &|s| self.apply(s, w, n))
                    }
                    _ => {}
                }
            }
        }
    }

    fn apply(&self, s: &mut State, w: usize, n: usize) {
        let g = usize::from(s.writes[w].sessions[n].group);
        let is_owner = s.groups[g].accepts_writes() || !self.has(OwnerAtApply);
        let session = &mut s.writes[w].sessions[n];
        match session.remembered {
            Answer::Done if is_owner || self.has(SessionFirst) => {}
            Answer::None if is_owner => {
                session.remembered = Answer::Done;
                self.store(s, w, g);
            }
            Answer::None if self.has(RememberRefusal) => {
                (session.remembered, session.refused_by_log) = (Answer::Moved, true)
            }
            _ => session.refused_by_log = true,
        }
    }

    fn store(&self, s: &mut State, w: usize, g: usize) {
        let (group, value) = (&mut s.groups[g], self.bounds.writes[w]);
        group.revision += 1;
        group.stored = if value == 0 {
            Version::default()
        } else {
            Version { value, revision: group.revision, expiry: 0 }
        };
        if group.revision <= s.highest_revision {
            s.violation = Some("the revision of the key does not grow")
        }
        if s.writes[w].applied > 0 {
            s.violation = Some("a write is applied twice")
        }
        (s.truth, s.highest_revision, s.writes[w].applied) = (group.stored, group.revision, 1);
        if self.bounds.has_watcher {
            group.changes |= 1 << group.revision;
            s.all_changes |= 1 << group.revision;
        }
        if matches!(s.reader.step, 1 | 2) {
            s.reader.current |= 1 << value
        }
        for (mv, (from, _)) in s.moves.iter_mut().zip(self.bounds.plan) {
            mv.is_dirty |= mv.is_tracking && *from == g;
        }
    }

    /// One linearizable read. Its steps see states of the group from its begin on, as after the read barrier.
    pub fn reader(&self, s: &State, next: &mut Next) {
        let (reader, g) = (s.reader, usize::from(s.reader.group));
        match reader.step {
            0 => (0..self.groups()).for_each(|g| {
                add(next, s, ("read begins in group", g), |s| {
                    let was_owner = self.answers_reads(&s.groups[g]) && !self.has(CheckAfterRead);
                    s.reader =
                        Reader { step: 1, group: g as u8, was_owner, current: 1 << s.truth.value, ..reader };
                })
            }),
            1 => add(next, s, ("read finds its value in group", g), |s| {
                (s.reader.step, s.reader.value) = (2, s.groups[g].visible().value);
            }),
            2 => add(next, s, ("read ends in group", g), |s| {
                let is_owner =
                    self.answers_reads(&s.groups[g]) && !(reader.has_arrived && self.has(CheckArrival));
                let is_answered = if self.has(CheckAfterRead) { is_owner } else { reader.was_owner };
                if is_answered && reader.current & 1 << reader.value == 0 {
                    s.violation = Some("a read is stale")
                }
                s.reader = Reader { step: 3, ..Reader::default() };
            }),
            _ => {}
        }
    }

    /// A watcher asks any group for a page. A refusal is a redirection or a gap, and changes nothing.
    pub fn watcher(&self, s: &State, next: &mut Next) {
        for (g, group) in s.groups.iter().enumerate().take(self.groups()) {
            if s.watcher.other_writes < 1 {
                add(next, s, ("another key is written in group", g), |s| {
                    s.groups[g].revision += 1;
                    s.watcher.other_writes += 1;
                });
            }
            let position = s.watcher.position;
            if group.watchable_from.is_some_and(|from| position >= from || !self.has(WatchFrom)) {
                let through = if group.accepts_writes() || !self.has(WatchUntil) {
                    group.revision
                } else {
                    group.frozen_at.0
                };
                add(next, s, ("watcher gets a page from group", g), |s| {
                    s.watcher.seen |= group.changes & up_to(through) & !up_to(position);
                    s.watcher.position = position.max(through);
                });
            }
        }
    }
}
