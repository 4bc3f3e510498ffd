//! Changes of the membership by the leader. Models `node/replica/src/raft/bootstrap.rs`.

use std::array::from_fn;

use crate::admission::{Cluster, OLD_CLUSTER, Refusal};
use crate::log::{Entry, Member, Progress};
use crate::model::Rule;
use crate::state::{Asked, Introduction, State};

type Answers<const N: usize> = [Option<Introduction>; N];

impl<const N: usize> State<N> {
    /// Appends a client's write. Not possible before the bootstrap is [`Progress::Open`]. A cluster of the
    /// oldest supported version has no bootstrap, and accepts writes.
    pub fn write(&mut self, leader: usize) -> Option<()> {
        let own = &self.disks[leader];
        let is_ready = match own.membership() {
            Some((_, entry)) => entry.progress() == Progress::Open,
            None => self.cluster(leader) == Cluster::Unrecorded { holds_writes: true },
        };
        let entry = Entry::write(own.term, leader, own.number);
        if is_ready { self.propose(leader, entry) } else { None }
    }

    /// Sends the answers of the members in `mask` to the leader, which uses them later.
    pub fn ask(&mut self, leader: usize, mask: u8) -> Option<()> {
        let membership = self.disks[leader].membership().map(|(at, _)| at as u8);
        self.asked = Some(Asked { leader: leader as u8, membership, answers: self.answers(leader, mask) });
        Some(())
    }

    /// Makes the leader use the answers that [`State::ask`] has collected.
    pub fn change_late(&mut self) -> Option<()> {
        let asked = self.asked.take()?;
        self.change(asked.leader as usize, &asked.answers)
    }

    /// Returns the answers of the members in `mask`.
    pub fn answers(&self, leader: usize, mask: u8) -> Answers<N> {
        let introduce = |node: usize| {
            let (disk, from) = (&self.disks[node], self.credentials(node));
            let refused = self.admit(leader, &from).err();
            Introduction {
                directory: disk.number,
                holds_writes: from.cluster.holds_writes(),
                len: disk.len,
                counts: refused.is_none() && self.receive(node, leader).is_ok(),
                is_copy: from.cluster == self.cluster(leader) && refused == Some(Refusal::Replaced),
            }
        };
        from_fn(|node| (mask >> node & 1 == 1).then(|| introduce(node)))
    }

    /// Returns true if the leader may change the membership: the last change is committed.
    pub fn may_change(&self, leader: usize) -> bool {
        let own = &self.disks[leader];
        self.leads[leader] && own.membership().is_none_or(|(at, _)| at < own.committed as usize)
    }

    /// Appends the next change of the membership, according to the answers of the members.
    pub fn change(&mut self, leader: usize, answers: &Answers<N>) -> Option<()> {
        let own = &self.disks[leader];
        let membership = own.membership();
        let members = own.members();
        let new = match (self.cluster(leader), membership) {
            (Cluster::Bootstrapped(bootstrap), Some((_, entry))) if entry.progress() == Progress::Open => {
                let members = self.record(leader, members, answers)?;
                Entry::membership(own.term, &members, Progress::Open, bootstrap)
            }
            (Cluster::Bootstrapped(bootstrap), Some((at, entry))) => {
                let (members, progress) = self.next_step(leader, members, (at, entry.progress()), answers)?;
                Entry::membership(own.term, &members, progress, bootstrap)
            }
            // The first leader after an upgrade records the directories.
            (Cluster::Unrecorded { holds_writes: true }, _) => {
                let record =
                    |node| self.introduced(leader, node, answers).map_or(members[node], Member::recorded);
                Entry::membership::<N>(own.term, &from_fn(record), Progress::Open, OLD_CLUSTER)
            }
            // No bootstrap is committed yet, so the leader begins a new one.
            _ => {
                let bootstrap = Entry::bootstrap_of(own.term, leader, own.number);
                let first_members = self.first_members(leader, answers)?;
                Entry::membership(own.term, &first_members, Progress::Begun, bootstrap)
            }
        };
        self.propose(leader, new)
    }

    /// Returns the directory of a node, if it is the leader itself or has given a valid answer.
    fn introduced(&self, leader: usize, node: usize, answers: &Answers<N>) -> Option<u8> {
        match answers[node] {
            _ if node == leader => Some(self.disks[leader].number),
            Some(answer) if answer.counts => Some(answer.directory),
            _ => None,
        }
    }

    /// Returns the members of a new bootstrap, with their directories. `None` if a member has not answered, or
    /// has data.
    fn first_members(&self, leader: usize, answers: &Answers<N>) -> Option<[Member; N]> {
        if answers.iter().flatten().any(|answer| answer.holds_writes) {
            return None;
        }
        let first_members: [_; N] = from_fn(|node| self.introduced(leader, node, answers));
        let answered = first_members.iter().flatten().count();
        let needs_all = self.model.has(Rule::AllAnswer) && !self.model.by_majority;
        let enough = if needs_all { answered == N } else { 2 * answered > N };
        enough.then(|| first_members.map(|member| member.map_or(Member::AWAITED, Member::recorded)))
    }

    /// Returns members and progress for the next step of the bootstrap. The entry of the previous step is at
    /// index `at`.
    ///
    /// The progress increases only if each recorded directory has stored this entry. Otherwise the
    /// directories that lack it are removed from the membership.
    fn next_step(
        &self,
        leader: usize,
        mut members: [Member; N],
        (at, progress): (usize, Progress),
        answers: &Answers<N>,
    ) -> Option<([Member; N], Progress)> {
        let has_stored_entry = |node: usize| {
            // Before the first write, `holds_writes` means that the member knows that its bootstrap is
            // committed.
            let answer = answers[node].filter(|answer| answer.counts && answer.holds_writes);
            node == leader || answer.is_some_and(|answer| answer.len as usize > at)
        };
        let lacks_entry: [bool; N] = from_fn(|node| members[node].votes() && !has_stored_entry(node));
        if !self.model.has(Rule::Held) || lacks_entry == [false; N] {
            // A search can disable a rule. Without `Rule::Known`, the bootstrap has no step `Held`.
            let is_last = progress == Progress::Held || !self.model.has(Rule::Known);
            return Some((members, if is_last { Progress::Open } else { Progress::Held }));
        }
        (0..N).filter(|node| lacks_entry[*node]).for_each(|node| members[node] = Member::AWAITED);
        let remaining = members.iter().filter(|member| member.votes()).count();
        (2 * remaining > N).then_some((members, progress))
    }

    /// Removes a directory from the membership if a copy of it runs in its place. Otherwise records a
    /// directory that has caught up.
    fn record(&self, leader: usize, mut members: [Member; N], answers: &Answers<N>) -> Option<[Member; N]> {
        let copy = (0..N).find(|node| answers[*node].is_some_and(|answer| answer.is_copy));
        if let Some(copy) = copy.filter(|copy| self.may_remove(leader, *copy, answers)) {
            members[copy] = Member::AWAITED;
            return Some(members);
        }
        // kvnode also requires that the log of the node is nearly as long as that of the leader.
        let has_caught_up = |node: usize| {
            let holds = node == leader || answers[node].is_some_and(|answer| answer.holds_writes);
            holds || !self.model.has(Rule::CaughtUp)
        };
        let may_be_recorded = |node: &usize| members[*node].directory().is_none() && has_caught_up(*node);
        let introduced = |node| Some((node, self.introduced(leader, node, answers)?));
        let (node, directory) = (0..N).filter(may_be_recorded).find_map(introduced)?;
        members[node] = Member::recorded(directory);
        Some(members)
    }

    /// Returns true if the recorded directory of `node` may be removed from the membership: it does not
    /// answer, and a majority of the other voters does.
    fn may_remove(&self, leader: usize, node: usize, answers: &Answers<N>) -> bool {
        let members: [Member; N] = self.disks[leader].members();
        let answered = |node: usize| self.introduced(leader, node, answers).is_some();
        let others = || (0..N).filter(|other| *other != node && members[*other].votes());
        !answered(node) && 2 * others().filter(|other| answered(*other)).count() > others().count()
    }

    /// Models `kvadmin cluster replace-node`, for a member whose directory is lost.
    pub fn replace(&mut self, leader: usize, node: usize) -> Option<()> {
        let own = &self.disks[leader];
        let (_, entry) = own.membership()?;
        let all_nodes = u8::MAX;
        let answers = self.answers(leader, all_nodes);
        let mut members: [Member; N] = entry.members();
        if node == leader || !self.may_remove(leader, node, &answers) {
            return None;
        }
        members[node] = Member::AWAITED;
        self.propose(leader, Entry::membership(own.term, &members, entry.progress(), entry.bootstrap()))
    }
}
