//! The model, and the steps of a move.

use crate::rules::Rule::{self, *};
use crate::rules::{A, Bounds, CLOCKS, EXPIRY, PAGES};
use crate::state::Phase::*;
use crate::state::{Group, Move, Next, State, Step, Version, add, tick};

pub struct Model {
    pub bounds: Bounds,
    pub without: Option<Rule>,
}

impl Model {
    pub fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub fn answers_reads(&self, group: &Group) -> bool {
        group.accepts_writes() || group.owns && !self.has(FrozenStopsReads)
    }

    pub fn groups(&self) -> usize {
        self.bounds.plan.iter().map(|(_, to)| to + 1).max().unwrap_or(1).max(2)
    }

    pub fn start(&self) -> State {
        let truth = Version { value: 1, revision: 3, expiry: if self.bounds.ticks > 0 { EXPIRY } else { 0 } };
        let mut s = State { truth, ..State::default() };
        s.groups[A] =
            Group { owns: true, stored: s.truth, revision: 3, watchable_from: Some(0), ..Group::default() };
        (s.highest_revision, s.watcher.position) = (3, 3);
        s.groups.iter_mut().zip(CLOCKS).for_each(|(group, clock)| group.clock = clock);
        s
    }

    pub fn successors(&self, s: &State, next: &mut Next) {
        for m in 0..self.bounds.plan.len() {
            self.mover(s, m, next);
            self.deliveries(s, m, next);
            self.leaders(s, m, next);
        }
        (0..self.bounds.writes.len()).for_each(|w| self.writer(s, w, next));
        if self.bounds.has_reader {
            self.reader(s, next)
        }
        if self.bounds.has_watcher {
            self.watcher(s, next)
        }
        if s.now < self.bounds.ticks {
            add(next, s, ("half a second passes", 0), |s| tick(s, None));
            for g in (0..self.groups()).filter(|_| s.stalls < 1) {
                add(next, s, ("half a second passes, but not in group", g), |s| tick(s, Some(g)));
            }
        }
    }

    /// Steps of the task that copies, on the leader that has started the move.
    fn mover(&self, s: &State, m: usize, next: &mut Next) {
        let (number, (from, _), mv) = (m as u8 + 1, self.bounds.plan[m], s.moves[m]);
        let source = &s.groups[from];
        let send_page = |mv: &mut Move| {
            mv.pages[mv.pages_sent as usize] = source.visible();
            (mv.pages_sent, mv.is_answered) = (mv.pages_sent + 1, false);
        };
        let send_changes = |mv: &mut Move| {
            if std::mem::take(&mut mv.is_dirty) && (source.visible().value != 0 || self.has(SendDeletes)) {
                send_page(mv)
            }
        };
        let mut step =
            |what, change: &dyn Fn(&mut Move)| add(next, s, (what, m + 1), |s| change(&mut s.moves[m]));
        match mv.step {
            Step::NotStarted if source.owns && source.phase == Idle && number > source.last => {
                add(next, s, ("the source starts move", m + 1), |s| {
                    (s.groups[from].phase, s.groups[from].last) = (Sending, number);
                    (s.moves[m].step, s.moves[m].begin) = (Step::Beginning, Some(source.time()));
                });
            }
            _ if !mv.is_answered => {}
            Step::Beginning => step("scan of move", &|mv| {
                mv.is_tracking = self.has(PositionBeforeScan);
                mv.step = if mv.is_tracking { Step::CatchingUp } else { Step::Scanning };
                // A scan does not see absent keys.
                if source.visible().value != 0 {
                    send_page(mv)
                }
            }),
            Step::Scanning => {
                step("late position of move", &|mv| (mv.is_tracking, mv.step) = (true, Step::CatchingUp))
            }
            Step::CatchingUp => {
                if mv.is_dirty && usize::from(mv.pages_sent) < PAGES - 1 {
                    step("round of move", &send_changes)
                }
                step("freeze proposed, move", &|mv| {
                    (mv.freeze, mv.is_answered, mv.step) = (true, false, Step::Freezing)
                });
            }
            Step::Freezing => step("last round of move", &|mv| {
                if self.has(LastRound) {
                    send_changes(mv)
                }
                (mv.is_tracking, mv.is_dirty, mv.step) = (false, false, Step::Finishing);
            }),
            Step::Finishing => step("release proposed, move", &|mv| {
                (mv.release, mv.step) = (true, Step::Releasing);
                if !self.has(AcceptAfterRelease) {
                    mv.accept = Some(source.frozen_at)
                }
            }),
            _ => {}
        }
    }

    /// A group applies a message that was sent at any earlier time.
    fn deliveries(&self, s: &State, m: usize, next: &mut Next) {
        let (number, (from, to), mv) = (m as u8 + 1, self.bounds.plan[m], s.moves[m]);
        let (source, target) = (&s.groups[from], &s.groups[to]);
        let is_free =
            target.phase == Idle || !self.has(BeginWhenClean) && matches!(target.phase, Released | Dropping);
        if let Some(time) =
            mv.begin.filter(|_| is_free && !target.owns && (number > target.last || !self.has(NumbersGrow)))
        {
            add(next, s, ("begin applied, move", m + 1), |s| {
                let target = &mut s.groups[to];
                (target.phase, target.last, target.page, target.watchable_from) = (Incoming, number, 0, None);
                target.time_difference = target.time() - time + i8::from(self.has(RoundUp));
                if !self.has(TranslateExpiry) {
                    target.time_difference = 0
                }
                s.moves[m].is_answered |= mv.step == Step::Beginning;
            });
        }
        for page in (1..=mv.pages_sent).filter(|_| target.is(Incoming, number) || !self.has(PageOfThisMove)) {
            if page <= target.page && self.has(PageOrder) {
                continue;
            }
            add(next, s, ("page applied, move", m + 1), |s| {
                let (target, mut version) = (&mut s.groups[to], mv.pages[page as usize - 1]);
                if version.expiry != 0 {
                    version.expiry += target.time_difference
                }
                (target.stored, target.page) = (version, page);
                s.moves[m].is_answered |= page == mv.pages_sent && mv.step != Step::Freezing;
            });
        }
        if mv.freeze && (source.is(Sending, number) || !self.has(FreezeFromSending) && source.owns) {
            add(next, s, ("freeze applied, move", m + 1), |s| {
                let source = &mut s.groups[from];
                (source.phase, source.frozen_at) = (Frozen, (source.revision, source.time()));
                s.moves[m].is_answered |= mv.step == Step::Freezing;
            });
        }
        if mv.release && (source.is(Frozen, number) || !self.has(ReleaseFromFrozen) && source.phase == Frozen)
        {
            add(next, s, ("release applied, move", m + 1), |s| {
                (s.groups[from].phase, s.groups[from].owns) = (Released, false)
            });
        }
        if let Some(frozen_at) = mv.accept {
            add(next, s, ("accept arrives, move", m + 1), |s| {
                s.moves[m].is_settled |= self.accept(s, to, number, frozen_at)
            });
        }
        if mv.cancel {
            add(next, s, ("cancel arrives, move", m + 1), |s| {
                s.moves[m].is_settled |= self.cancel(&mut s.groups[to], number)
            });
        }
        for (is_proposed, g, phase) in [(mv.deletes[0], from, Released), (mv.deletes[1], to, Dropping)] {
            if is_proposed && (s.groups[g].is(phase, number) || !self.has(DeleteOfThisMove)) {
                add(next, s, ("copy deleted, move", m + 1), |s| s.groups[g].stored = Version::default());
            }
        }
    }

    /// Steps that any leader takes from the replicated state of its group alone.
    fn leaders(&self, s: &State, m: usize, next: &mut Next) {
        let (number, (from, to), mv) = (m as u8 + 1, self.bounds.plan[m], s.moves[m]);
        let (source, target) = (&s.groups[from], &s.groups[to]);
        let mut step = |what, change: &dyn Fn(&mut State)| add(next, s, (what, m + 1), change);
        let is_late = source.is(Released, number) && !self.has(NoAbortAfterRelease);
        if source.is(Sending, number) || source.is(Frozen, number) || is_late {
            step("abort of move", &|s| {
                (s.groups[from].phase, s.groups[from].owns, s.moves[m].cancel) = (Aborted, true, true)
            });
        }
        if source.is(Released, number) {
            step("accept sent, move", &|s| s.moves[m].accept = Some(source.frozen_at));
            if mv.is_settled {
                step("source proposes deletes, move", &|s| s.moves[m].deletes[0] = true)
            }
        }
        if mv.is_settled
            && (source.is(Aborted, number) || source.is(Released, number) && source.stored.value == 0)
        {
            step("source ends move", &|s| s.groups[from].phase = Idle);
        }
        if target.is(Incoming, number) && !self.has(TargetWaits) {
            step("target times out, move", &|s| s.groups[to].phase = Dropping);
        }
        if target.is(Dropping, number) {
            step("target proposes deletes, move", &|s| s.moves[m].deletes[1] = true);
            if target.stored.value == 0 {
                step("target ends move", &|s| s.groups[to].phase = Idle)
            }
        }
    }

    /// Returns true if the target answers that the move is over for it.
    pub fn accept(&self, s: &mut State, to: usize, number: u8, (revision, time): (u8, i8)) -> bool {
        let target = &mut s.groups[to];
        if !target.is(Incoming, number) && self.has(AcceptFromIncoming) {
            return target.last >= number;
        }
        if self.bounds.ticks > 0 && self.has(WaitForExpiry) && target.time() < time + target.time_difference {
            return false;
        }
        (target.phase, target.owns, target.page, target.time_difference) = (Idle, true, 0, 0);
        (target.watchable_from, target.changes) = (Some(revision), 0);
        if self.has(RaiseRevisions) {
            target.revision = target.revision.max(revision)
        }
        s.reader.has_arrived |= usize::from(s.reader.group) == to && matches!(s.reader.step, 1 | 2);
        true
    }

    /// The same for a cancel. A target that is busy with an older move does not answer yet.
    pub fn cancel(&self, target: &mut Group, number: u8) -> bool {
        if target.is(Incoming, number) {
            (target.phase, target.page, target.time_difference) = (Dropping, 0, 0);
        } else if target.phase == Idle && target.last < number {
            if !self.has(CancelRecordsNumber) {
                return true;
            }
            target.last = number;
        }
        target.last >= number
    }
}
