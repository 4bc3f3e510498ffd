//! Compares the contents of all members on request, and rebuilds a member that differs.
//!
//! ```text
//! compare   the leader pauses writes -> each member pins its state at the same entry -> writes continue
//!           a range of keys ends where the first member has 8 MiB -> all hash this range -> next range
//!           a member that differs from the majority reports that as its problem
//! rebuild   the leader withholds entries from the member -> commits one more -> makes the member distrust its values
//!           -> purges its log up to that entry -> the member receives a transfer, which replaces its contents
//! ```
//! A member that is rebuilt looks like a slow one to Raft. It keeps its vote, and never loses an acknowledged entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{ContentsReport, DifferingRange, Problem};
use kv_api::blocking::run_blocking;
use kv_api::erased::join_all;
use kv_lsm::{RangeHash, ScanRange, StateExport, Store};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::Repairer;
use super::losses::advice_for_first_loss;
use crate::members::MemberPoll;
use crate::members::state::rebuild_command;
use crate::raft::peer::wire::ComparisonStep;
use crate::raft::peer::{PeerConnection, peer_call};
use crate::raft::{Core, DIFFERS, Handover, problem_of};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::contents";
/// Number of repairs after which a rebuild takes a value of the leader for lost.
const REPAIR_ROUNDS_MAX: u32 = 3;
/// Part of the node that reports the result of the last comparison.
const PART: &str = "contents";
/// Approximate size of the keys and values of a range, in bytes.
const RANGE_BYTES: u64 = 8 << 20;
/// Maximum time for which writes wait while the members pin their states.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time after which the members pin a newer state. A pinned state keeps the files of overwritten values.
const PIN_INTERVAL: Duration = Duration::from_secs(30);
/// Time after which a member releases its pinned state without a request.
pub(super) const PIN_MAX: Duration = Duration::from_secs(120);
/// Maximum time in which a member must hash a range.
const HASH_DEADLINE: Duration = Duration::from_secs(60);
/// Maximum time in which a member must answer any other step.
const STEP_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum time for which writes wait if the other voters do not confirm them without the member that is rebuilt.
const WITHHOLD_MAX: Duration = Duration::from_secs(2);
/// Time between two checks whether the transfer of a rebuild has failed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of such checks that find a failure, after which a rebuild reports it.
const FAILED_CHECKS_MAX: u32 = 10;
/// Number of attempts for each range.
const ATTEMPTS: usize = 3;
/// Maximum number of differing ranges that a report lists.
const LISTED_MAX: usize = 100;

/// Returns the members whose hashes differ from that of the majority; all of them if there is no majority.
fn differing(hashes: &BTreeMap<u64, u64>) -> Vec<u64> {
    let has_majority = |hash: &u64| 2 * hashes.values().filter(|other| *other == hash).count() > hashes.len();
    hashes.iter().filter(|(_, hash)| !has_majority(hash)).map(|(id, _)| *id).collect()
}

/// A comparison, as its leader runs it.
struct Comparing<'a> {
    contents: &'a Contents,
    others: Vec<(u64, PeerConnection)>,
    /// Last entry of the pinned states, and the time at which they were pinned.
    pinned: Option<(u64, Instant)>,
}

impl Comparing<'_> {
    /// Makes all other members do a step. Returns their answers.
    async fn step(
        &self,
        deadline: Duration,
        step: impl Fn(u64) -> ComparisonStep,
    ) -> Result<BTreeMap<u64, u64>, String> {
        let ask = |(id, member): &(u64, PeerConnection)| {
            let (id, member, step) = (*id, member.clone(), step(*id));
            async move {
                let answer = member.call(deadline, peer_call!(compare(step))).await;
                answer.map(|answer| (id, answer)).map_err(|error| format!("node {id}: {error}"))
            }
        };
        join_all(self.others.iter().map(ask)).await.into_iter().collect()
    }

    /// Makes all members pin the same state. Returns its last entry.
    async fn pin(&self) -> Result<u64, String> {
        let applied = || self.contents.core.store().applied().map_or(0, |at| at.index);
        // Members that are behind catch up before writes wait for them.
        let index = applied();
        self.step(STEP_DEADLINE, |_| ComparisonStep::Pin { index }).await?;
        let pinning = async {
            let _no_writes = self.contents.core.pause_writes().await;
            let index = applied();
            let own = self.contents.comparison_step(ComparisonStep::Pin { index }).await?;
            let others = self.step(STEP_DEADLINE, |_| ComparisonStep::Pin { index }).await?;
            let are_equal = others.values().chain([&own]).all(|pinned| *pinned == index);
            are_equal.then_some(index).ok_or_else(|| "the nodes have applied further entries".to_owned())
        };
        timeout(PAUSE_MAX, pinning).await.map_err(|_| "a node applies entries too slowly".to_owned())?
    }

    /// Returns the end of the range that begins with `from`. Each member has a say: if the leader lacks many keys, the
    /// others could not hash its range within [`HASH_DEADLINE`].
    async fn range_end(&self, index: u64, from: &Bytes) -> Result<Option<Bytes>, String> {
        let ask = |(id, member): &(u64, PeerConnection)| {
            let (id, member, from) = (*id, member.clone(), from.clone());
            async move {
                let end = member.call(HASH_DEADLINE, peer_call!(range_end(index, from))).await;
                end.map_err(|error| format!("node {id}: {error}"))
            }
        };
        let own = self.contents.range_end(index, from.clone());
        let (own, others) = tokio::join!(own, join_all(self.others.iter().map(ask)));
        let own = own.map_err(|why| format!("node {}: {why}", self.contents.core.id()));
        let ends: Vec<_> = [own].into_iter().chain(others).collect::<Result<_, _>>()?;
        Ok(ends.into_iter().flatten().filter(|end| end > from).min())
    }

    /// Compares the range that begins with `from`. Returns its hash on this node, and the members that differ.
    async fn compare_range(&mut self, from: &Bytes) -> Result<(RangeHash, Vec<u64>), String> {
        // After a failure, the next attempt pins a new state: a damaged table may have been replaced.
        let (index, since) = match self.pinned.take().filter(|(_, since)| since.elapsed() < PIN_INTERVAL) {
            Some(pinned) => pinned,
            None => (self.pin().await?, Instant::now()),
        };
        let to = self.range_end(index, from).await?;
        let range = ScanRange { from: from.clone(), to: to.clone() };
        let step = |_| ComparisonStep::Hash { index, from: from.clone(), to: to.clone() };
        let own = self.contents.hash_range(index, range);
        let (own, hashes) = tokio::join!(own, self.step(HASH_DEADLINE, step));
        let (own, mut hashes) =
            (own.map_err(|why| format!("node {}: {why}", self.contents.core.id()))?, hashes?);
        hashes.insert(self.contents.core.id(), own.hash);
        self.pinned = Some((index, since));
        Ok((own, differing(&hashes)))
    }

    async fn run(&mut self) -> Result<ContentsReport, String> {
        let nodes = self.contents.core.addresses().into_iter().map(|(id, _)| id).collect();
        let mut report = kv_api::report!(ContentsReport { nodes, has_majority: true });
        let (mut next, mut all_differing) = (Some(Bytes::new()), BTreeSet::new());
        while let Some(from) = next {
            let mut compared = self.compare_range(&from).await;
            for _ in 1..ATTEMPTS {
                if compared.is_err() {
                    compared = self.compare_range(&from).await;
                }
            }
            let (RangeHash { to, keys, .. }, nodes) = compared?;
            report.keys += keys;
            report.ranges += 1;
            all_differing.extend(nodes.iter().copied());
            if !nodes.is_empty() && report.differences.len() < LISTED_MAX {
                report.differences.push(kv_api::report!(DifferingRange { from, to: to.clone(), nodes }));
            }
            next = to;
        }
        report.has_majority = 2 * all_differing.len() < report.nodes.len();
        report.differing = all_differing.into_iter().collect();
        let end = |id| ComparisonStep::End {
            differs: report.differing.contains(&id),
            has_majority: report.has_majority,
        };
        self.contents.comparison_step(end(self.contents.core.id())).await?;
        self.step(STEP_DEADLINE, end).await?;
        Ok(report)
    }
}

/// State that is being compared, and the time at which it was pinned.
type PinnedState = Option<(Arc<StateExport>, Instant)>;

/// Comparisons and rebuilds on this node.
pub(crate) struct Contents {
    core: Arc<Core>,
    poll: Arc<MemberPoll>,
    handover: Arc<Handover>,
    repairer: Arc<Repairer>,
    pinned: Arc<Mutex<PinnedState>>,
    /// Held by a leader while it compares, or begins a rebuild.
    job: tokio::sync::Mutex<()>,
}

impl Contents {
    pub(crate) fn new(
        core: Arc<Core>,
        poll: Arc<MemberPoll>,
        handover: Arc<Handover>,
        repairer: Arc<Repairer>,
    ) -> Self {
        Self { core, poll, handover, repairer, pinned: Arc::default(), job: Default::default() }
    }

    /// Compares all keys, revisions, expiries and values of all members.
    pub(crate) async fn compare_contents(&self) -> Result<ContentsReport, KvError> {
        self.core.read_index().await?;
        let _alone = self.job.try_lock().map_err(|_| busy())?;
        let others = self.core.others().map(|id| (id, self.core.peers().separate(id))).collect();
        let compared = Comparing { contents: self, others, pinned: None }.run().await;
        compared.map_err(|why| {
            KvError::failed(format!("the contents were not compared: {why}; see `kvadmin cluster health`"))
        })
    }

    /// Returns the pinned state, whose last entry must be `index`.
    fn pinned_at(&self, index: u64) -> Result<Arc<StateExport>, String> {
        let state = self.pinned.lock().as_ref().map(|(state, _)| state.clone());
        let state = state.filter(|state| state.at().map_or(0, |at| at.index) == index);
        Ok(state.ok_or("it has released the state to compare")?)
    }

    /// Returns the end of the range of [`RANGE_BYTES`] that begins with `from` on this node.
    pub(crate) async fn range_end(&self, index: u64, from: Bytes) -> Result<Option<Bytes>, String> {
        let find = move |state: &StateExport| state.range_end(from.clone(), RANGE_BYTES);
        self.core.peers().healer.read_export(&self.pinned_at(index)?, Duration::ZERO, find).await
    }

    async fn hash_range(&self, index: u64, range: ScanRange) -> Result<RangeHash, String> {
        let hash = move |state: &StateExport| state.hash_range(range.clone(), u64::MAX);
        self.core.peers().healer.read_export(&self.pinned_at(index)?, Duration::ZERO, hash).await
    }

    /// Does one step of a comparison. Returns the last entry of the pinned state, or the hash.
    pub(crate) async fn comparison_step(&self, step: ComparisonStep) -> Result<u64, String> {
        match step {
            ComparisonStep::Pin { index } => {
                self.core.wait_applied(index).await.map_err(|error| error.to_string())?;
                let (store, pinned) = (self.core.store().clone(), self.pinned.clone());
                let now = Instant::now();
                let pin = move || {
                    let state = store.export();
                    let index = state.at().map_or(0, |at| at.index);
                    let _older = pinned.lock().replace((Arc::new(state), now));
                    index
                };
                run_blocking(pin).await.map_err(|panic| panic.to_string())
            }
            ComparisonStep::Hash { index, from, to } => {
                Ok(self.hash_range(index, ScanRange { from, to }).await?.hash)
            }
            ComparisonStep::End { differs, has_majority } => {
                self.release_state(Duration::ZERO).await;
                let problem = differs.then(|| self.other_contents(has_majority));
                self.core.health().set_problems(PART, problem.into_iter().collect());
                Ok(0)
            }
        }
    }

    /// Releases the pinned state if it has this age.
    pub(super) async fn release_state(&self, age_min: Duration) {
        let released = self.pinned.lock().take_if(|(_, since)| since.elapsed() >= age_min);
        if released.is_some() {
            // This may delete files.
            _ = run_blocking(move || drop(released)).await;
        }
    }

    fn other_contents(&self, has_majority: bool) -> Problem {
        let id = self.core.id();
        let message = match has_majority {
            true => format!("node {id} has other contents than the majority of the nodes"),
            false => format!(
                "node {id} has other contents than other nodes, and no majority agrees: see docs/runbook.md"
            ),
        };
        let command = has_majority.then(|| rebuild_command(&self.core, id));
        problem_of(id, DIFFERS, message).with_command(command).vouched()
    }

    /// Forgets the result of the last comparison, because a transfer has replaced the contents.
    pub(crate) fn forget_comparison(&self) {
        self.core.health().set_problems(PART, Vec::new());
    }

    /// Replaces the contents of a running member by those of this leader.
    pub(crate) async fn rebuild_member(&self, id: u64) -> Result<(), KvError> {
        self.core.read_index().await?;
        let term = self.core.leading_term().ok_or_else(|| self.core.not_leading())?;
        let job = self.job.try_lock().map_err(|_| busy())?;
        let sources = self.check_rebuild(id).await?;
        if id == self.core.id() {
            let mut refusal = self.core.not_leading();
            for successor in sources {
                match self.handover.transfer_leader(successor).await {
                    Ok(()) => return Err(self.core.not_leading()),
                    Err(error) => refusal = error,
                }
            }
            return Err(refusal);
        }
        if !sources.contains(&self.core.id()) {
            return Err(KvError::invalid(format!(
                "node {}, the leader, differs from other nodes itself: rebuild it first",
                self.core.id()
            )));
        }
        self.check_transfer(id)
            .await
            .map_err(|why| not_rebuilt(id, format!("{why}; nothing was changed")))?;
        let withheld = self.core.peers().withholding.begin(id);
        let unconfirmed = "without it, no majority confirms writes; see `kvadmin cluster health`";
        let written = timeout(WITHHOLD_MAX, self.core.write_timestamp()).await;
        written.map_err(|_| not_rebuilt(id, unconfirmed))??;
        let store = self.core.store().clone();
        let last = store.applied().map_or(0, |at| at.index);
        let flushed = run_blocking(move || store.flush()).await.map_err(|panic| not_rebuilt(id, panic))?;
        flushed.map_err(|error| not_rebuilt(id, error))?;
        // Otherwise the transfer would reuse the values that it must replace.
        let member = self.core.peers().separate(id);
        member
            .call(STEP_DEADLINE, peer_call!(distrust(last)))
            .await
            .map_err(|error| not_rebuilt(id, error))?;
        self.core.purge_early(last, Some(id)).await;
        drop((withheld, job));
        tracing::info!(target: LOG, "node {id} is rebuilt by a transfer");
        self.wait_installed(id, term, last).await
    }

    /// Checks what can be known in advance: this node can read its data, and the member has space for it.
    async fn check_transfer(&self, id: u64) -> Result<(), String> {
        let inspect = |store: Arc<Store>| (advice_for_first_loss(&store), store.export().bytes());
        let mut rounds = 0;
        let (lost, bytes) = loop {
            // The repair of a file may find further lost values. The next round fetches them.
            self.repairer.repair_once().await;
            rounds += 1;
            let store = self.core.store().clone();
            let (lost, bytes) =
                run_blocking(move || inspect(store)).await.map_err(|panic| panic.to_string())?;
            if lost.is_none() || rounds == REPAIR_ROUNDS_MAX {
                break (lost, bytes);
            }
        };
        if let Some(advice) = lost {
            return Err(format!("the leader has lost a value that no other node has sent: {advice}"));
        }
        let member = self.core.peers().separate(id);
        let asking = member.call(STEP_DEADLINE, peer_call!(space_for_snapshot(bytes)));
        asking.await.map_err(|error| error.to_string())
    }

    /// Waits until the member has the entry `last`, which this leader of `term` has purged.
    async fn wait_installed(&self, id: u64, term: u64, last: u64) -> Result<(), KvError> {
        let (contact, mut failed_checks) = (self.core.peers().contacts.of(id), 0);
        loop {
            if let Ok(ended) = timeout(CHECK_INTERVAL, self.core.wait_replicated(id, term, last)).await {
                let changed = "the leader or the members have changed; run the command again";
                let has_installed = ended.map_err(|why| not_rebuilt(id, why))?;
                return if has_installed { Ok(()) } else { Err(not_rebuilt(id, changed)) };
            }
            if let Some(why) = contact.refusal().filter(|_| contact.transfer().is_none()) {
                failed_checks += 1;
                if failed_checks == FAILED_CHECKS_MAX {
                    let next = "The leader keeps trying; until then, the node gets no writes";
                    return Err(not_rebuilt(id, format!("{why}. {next}")));
                }
            }
        }
    }

    /// Checks that the member can be rebuilt now. Returns the other voters that answer, and are not known to differ.
    async fn check_rebuild(&self, id: u64) -> Result<Vec<u64>, KvError> {
        let answers = self.poll.ask_all().await;
        match answers.iter().find(|answer| answer.id == id).map(|answer| &answer.report) {
            None => return Err(KvError::invalid(format!("there is no node {id} in this cluster"))),
            Some(Err(why)) => {
                return Err(KvError::invalid(format!(
                    "node {id} does not answer ({why}): start it, or see `kvadmin cluster replace-node`"
                )));
            }
            Some(Ok(_)) => {}
        }
        let reports = || answers.iter().filter_map(|answer| Some((answer.id, answer.report.as_ref().ok()?)));
        let problems = || reports().flat_map(|(_, report)| &report.problems);
        let differs = |id: &u64| problems().any(|found| found.node == Some(*id) && found.kind == DIFFERS);
        let voters = self.core.voters();
        let mut sources: Vec<u64> = reports().map(|(id, _)| id).filter(|other| *other != id).collect();
        sources.retain(|other| {
            voters.contains(other) && self.core.peers().contacts.of(*other).confirms_writes()
        });
        if 2 * sources.len() <= voters.len() {
            return Err(KvError::invalid(format!(
                "without node {id}, no majority of the voters confirms writes, so these would wait until it is rebuilt"
            )));
        }
        sources.retain(|other| !differs(other));
        if sources.is_empty() {
            return Err(KvError::Invalid("all other nodes differ, too: see docs/runbook.md".into()));
        }
        Ok(sources)
    }
}

fn not_rebuilt(id: u64, why: impl std::fmt::Display) -> KvError {
    KvError::failed(format!("node {id} was not rebuilt: {why}"))
}

fn busy() -> KvError {
    KvError::Failed("another comparison or rebuild is running: try again when it has ended".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_outside_the_majority_differ() {
        let of = |hashes: &[u64]| differing(&(1..).zip(hashes.iter().copied()).collect());
        assert!(of(&[7]).is_empty() && of(&[7, 7, 7]).is_empty());
        assert_eq!([of(&[8, 7, 7]), of(&[7, 8]), of(&[7, 8, 9])], [vec![1], vec![1, 2], vec![1, 2, 3]]);
        assert_eq!([of(&[7, 7, 8, 8]), of(&[7, 8, 7, 9, 7])], [vec![1, 2, 3, 4], vec![2, 4]]);
    }
}
