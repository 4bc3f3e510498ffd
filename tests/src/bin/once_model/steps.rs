//! Steps of clients, nodes and time.

use crate::state::Do::*;
use crate::state::*;

impl State {
    pub fn new(bounds: &Bounds) -> Self {
        let applied = Applied { time: 1, ..Applied::default() };
        State {
            memory: [applied; 2],
            disk: [applied; 2],
            leader: 0,
            now: 1 + bounds.behind,
            elections: 0,
            crashes: 0,
            copied: false,
            log: Default::default(),
            issued: [0; SESSIONS],
            clients: Default::default(),
            requests: Default::default(),
            answers: Default::default(),
            truth: applied,
            first: [0; WRITES],
            told: [0; WRITES],
            bad: 0,
        }
    }
    /// Log time for a new entry of the leader.
    fn stamp(&self, bounds: &Bounds) -> u8 {
        self.memory[self.leader as usize].time.max(self.now - self.leader * bounds.behind)
    }

    /// A node answers an attempt.
    fn answer(&mut self, request: Request, answer: Answer) -> Option<()> {
        let first = &mut self.first[request.write as usize];
        if answer > TOO_LATE {
            if *first == 0 {
                *first = answer
            }
            let are_refusals = *first & answer & 1 == 1;
            if *first != answer && !are_refusals {
                self.bad = 2
            }
        }
        push(&mut self.answers, (request, answer))
    }
    fn elect(&mut self, node: u8) {
        self.leader = node;
        // The old leader no longer answers: its clients do not know the outcome.
        for entry in &mut self.log {
            entry.waits = false
        }
    }

    pub fn next(&self, rules: u32, bounds: &Bounds, act: Act) -> Option<Self> {
        let (mut s, x) = (*self, act.1 as usize);
        match act.0 {
            Send => {
                let c = &mut s.clients[x];
                let write = *bounds.scripts[x].get(c.at as usize)?;
                if c.sent == bounds.attempts || bounds.copy && x == 1 && !s.copied {
                    return None;
                }
                if c.sent == 0 {
                    if c.session == 0 {
                        let free = s.issued.iter().position(|time| *time == 0)?;
                        s.issued[free] = self.stamp(bounds);
                        c.session = free as u8 + 1;
                    }
                    // Numbers increase. Those of the copy are odd.
                    c.number = (c.number | 1) + 1 + (rules & UNIQUE != 0 && x == 1) as u8;
                }
                (c.sent, c.open) = (c.sent + 1, c.open + 1);
                push(
                    &mut s.requests,
                    Request { client: x as u8 + 1, write, session: c.session - 1, number: c.number },
                )?;
            }
            // The deadline of a write passes while its outcome is unknown.
            GiveUp => {
                if s.clients[x].open == 0 {
                    return None;
                }
                s.clients[x].next_write();
            }
            // The leader receives a request. It answers at once if it already knows the answer.
            Receive => {
                let request = take(&mut s.requests, x)?;
                let known = s.memory[s.leader as usize];
                let known = Applied { time: self.stamp(bounds), ..known };
                let last = known.sessions[request.session as usize];
                let is_known = last.number > 0 && (last.used > known.floor(bounds) || rules & EXPIRED == 0);
                if is_known && last.number == request.number && rules & NUMBER != 0 {
                    s.answer(request, last.answer)?;
                } else if !is_known
                    && rules & ISSUED != 0
                    && s.issued[request.session as usize] <= known.floor(bounds)
                {
                    s.answer(request, NO_EFFECT)?;
                } else {
                    let at = s.truth.entries as usize;
                    if at == bounds.entries as usize {
                        return None;
                    }
                    s.log[at] = Entry { request, time: self.stamp(bounds), waits: true };
                    s.truth.apply(rules, bounds, &s.issued, &s.log[at]);
                    let write = request.write as usize;
                    if s.truth.effects[write] > 1 {
                        s.bad = 1
                    }
                    if s.told[write] & 1 == 1 && s.truth.effects[write] > 0 {
                        s.bad = 4
                    }
                }
            }
            Apply => {
                let at = s.memory[x].entries as usize;
                if at == s.truth.entries as usize {
                    return None;
                }
                let answer = s.memory[x].apply(rules, bounds, &s.issued, &s.log[at]);
                if s.log[at].waits && s.leader as usize == x {
                    s.log[at].waits = false;
                    s.answer(s.log[at].request, answer)?;
                }
            }
            // A client receives an answer.
            Hear => {
                let (request, answer) = take(&mut s.answers, x)?;
                let c = &mut s.clients[request.client as usize - 1];
                let write = request.write as usize;
                if answer > TOO_LATE {
                    c.next_write();
                    s.told[write] = answer;
                    if answer & 1 == 0 && s.truth.effects[write] != 1 {
                        s.bad = 3
                    }
                    if answer & 1 == 1 && s.truth.effects[write] != 0 {
                        s.bad = 4
                    }
                } else if (c.open == 1 || rules & SAME == 0)
                    && (answer == NO_EFFECT || rules & OVERTAKEN == 0)
                {
                    c.new_session();
                } else {
                    c.next_write()
                }
            }
            Flush => {
                let (now, old) = (s.memory[x], s.disk[x]);
                if !bounds.flushes || s.crashes == bounds.crashes || now.entries == old.entries {
                    return None;
                }
                let mut new = now.clean(bounds);
                if rules & FREEZE == 0 {
                    // The table of data ends one entry earlier than that of sessions.
                    let mut data = old;
                    while data.entries + 1 < now.entries {
                        data.apply(rules, bounds, &s.issued, &s.log[data.entries as usize]);
                    }
                    new = Applied { sessions: new.sessions, ..data };
                }
                if rules & STORED_FLOOR == 0 {
                    new.floor = 0
                }
                if rules & FLUSH == 0 {
                    new.sessions = Default::default()
                }
                s.disk[x] = new;
            }
            Crash => {
                if s.crashes == bounds.crashes || s.memory[x] == s.disk[x] {
                    return None;
                }
                s.crashes += 1;
                s.memory[x] = s.disk[x];
                if s.leader as usize == x {
                    s.elect(1 - x as u8)
                }
            }
            Snapshot => {
                if !bounds.flushes || s.memory[x].entries >= s.memory[1 - x].entries || s.leader as usize == x
                {
                    return None;
                }
                let mut new = s.memory[1 - x].clean(bounds);
                if rules & SNAPSHOT == 0 {
                    new.sessions = Default::default()
                }
                (s.memory[x], s.disk[x]) = (new, new);
            }
            Elect => {
                if s.elections == bounds.elections || s.leader as usize == x {
                    return None;
                }
                s.elections += 1;
                s.elect(x as u8);
            }
            Tick => {
                if s.now == 1 + bounds.behind + bounds.time {
                    return None;
                }
                s.now += 1;
            }
            // Client 2 continues with everything that client 1 knows. Answers on the old connections reach only client 1.
            Fork => {
                let copy = s.clients[0];
                // During the first write, or between two writes. A write that begins later is another one for each client.
                if !bounds.copy || s.copied || (copy.at == 0) != (copy.sent > 0) {
                    return None;
                }
                s.copied = true;
                s.clients[1] = copy;
            }
            // Only without the rule: the client asks for the outcome, and trusts "not known".
            Ask => {
                let (c, known) = (&mut s.clients[x], s.memory[s.leader as usize]);
                if rules & ASK != 0
                    || c.open == 0
                    || known.sessions[c.session as usize - 1].number >= c.number
                {
                    return None;
                }
                c.new_session();
            }
        }
        for (n, node) in s.memory.iter().enumerate() {
            let other = if node.entries == s.truth.entries { &s.truth } else { &s.memory[1 - n] };
            if node.entries == other.entries && s.bad == 0 && node.clean(bounds) != other.clean(bounds) {
                s.bad = 5
            }
        }
        s.forget(bounds);
        (s != *self).then_some(s)
    }

    /// Removes what cannot matter any more, so that fewer states differ.
    fn forget(&mut self, bounds: &Bounds) {
        if self.crashes == bounds.crashes {
            self.disk = Default::default()
        }
        let replayed = if self.crashes == bounds.crashes { self.memory } else { self.disk };
        let applied = replayed[0].entries.min(replayed[1].entries);
        self.log[..applied as usize].fill(Entry::default());
        for (request, answer) in &mut self.answers {
            if request.client == 0 {
                continue;
            }
            let c = &self.clients[request.client as usize - 1];
            if (c.session, c.number) != (request.session + 1, request.number) || c.open == 0 {
                (*request, *answer) = Default::default()
            }
        }
        self.answers.sort_unstable();
    }

    /// Describes an action, given the state before it.
    pub fn tell(&self, bounds: &Bounds, act: Act) -> String {
        let (x, n) = (act.1 as usize, act.1 + 1);
        let show =
            |q: Request| format!("write {} (session {}, number {})", q.write + 1, q.session + 1, q.number);
        let answer = |a: Answer| match a {
            NO_EFFECT => "\"no effect\"".into(),
            TOO_LATE => "\"overtaken\"".into(),
            a if a & 1 == 0 => format!("\"done by entry {}\"", a / 2 - 1),
            a => format!("\"refused by entry {}\"", a / 2 - 1),
        };
        match act.0 {
            Send => format!("client {n} sends write {}", bounds.scripts[x][self.clients[x].at as usize] + 1),
            GiveUp => format!("client {n} gives up"),
            Receive => format!("leader {} receives {}", self.leader + 1, show(self.requests[x])),
            Apply => format!("node {n} applies entry {}", self.memory[x].entries + 1),
            Hear => format!(
                "client {} is told {} for write {}",
                self.answers[x].0.client,
                answer(self.answers[x].1),
                self.answers[x].0.write + 1
            ),
            Flush => format!("node {n} flushes"),
            Crash => format!("node {n} crashes and restarts"),
            Snapshot => format!("node {n} receives a snapshot"),
            Elect => format!("node {n} becomes the leader"),
            Tick => "time passes".into(),
            Fork => "client 1 is copied to client 2".into(),
            Ask => format!("client {n} asks, and trusts \"not known\""),
        }
    }
}

pub fn acts() -> Vec<Act> {
    let each = |what: &[Do], count: u8| {
        what.iter().flat_map(|what| (0..count).map(move |x| Act(*what, x))).collect::<Vec<_>>()
    };
    [
        each(&[Send, GiveUp, Apply, Flush, Crash, Snapshot, Elect, Ask], 2),
        each(&[Receive, Hear], MESSAGES as u8),
        each(&[Tick, Fork], 1),
    ]
    .concat()
}
