//! Repairs damaged data with copies from other members.
//!
//! A read that meets damage waits for a round of repairs, and tries again. It fails if no other member has sent a copy.
//! - A damaged **value** or **log entry** is fetched, and returned from memory.
//! - A damaged **table** is written anew at once. Other members list the versions that it has lost.
//!
//! In the background, the log is purged beyond each damaged **segment**, and its file is written anew ([`files`]). The
//! [`Refill`] decides when the same is done for cold files whose objects are **missing**.

pub(crate) mod contents;
pub(crate) mod fetch;
mod files;
pub(crate) mod losses;
pub(crate) mod reads;
pub(crate) mod refill;
pub(crate) mod requests;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kv_api::blocking::run_blocking;
use kv_lsm::compaction::KeyRange;
use kv_lsm::heal::listed_values;
use kv_lsm::keeping::EntryResult;
use kv_lsm::{ExportRecord, ListedVersion, Store, StoreError, TableDamage, VersionList};
use kv_vlog::DamagedEntry;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};

use self::contents::{Contents, PIN_MAX};
use self::fetch::{ValueFetcher, copy_from};
use self::files::heal_damaged;
use self::refill::Refill;
use self::requests::{Healing, REQUESTS_MAX, RoundRequest, RoundRequests};
use self::values::ValueRounds;
use crate::members::state::Members;
use crate::raft::peer::wire::{VersionRange, WireEntry};
use crate::raft::peer::{CallError, PeerConnection, peer_call};
use crate::raft::{Core, Undecided, to_vlog_entry};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::healing";
/// Maximum time in which a member must answer, while bytes move.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);
/// Time without an answer after which the next member is asked, too.
const NEXT_MEMBER_AFTER: Duration = Duration::from_millis(300);
/// Time after a failed repair in which requests do not cause another attempt.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(2);
/// The same for rounds in the background.
const BACKGROUND_ATTEMPT_INTERVAL: Duration = Duration::from_secs(60);
/// Time in failed attempts after which a round leaves the other values to the next one. A member fails only after
/// seconds if it hangs, or its copy is in storage that does not answer.
const FAILED_TIME_MAX: Duration = Duration::from_secs(1);
/// Time between two rounds of questions to all members.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two repairs in the background.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);
/// Number of attempts of one round to repair a table, which compactions may replace meanwhile.
const TABLE_ATTEMPTS: usize = 3;
/// Maximum memory for the keys, short values and lists of parts that a table has lost, in bytes.
const LOST_BYTES_MAX: usize = 256 << 20;

/// Reason why a repair has failed.
enum Unrepaired {
    /// The store has changed meanwhile, a scan reads an older state, or the disk has no space for a flush.
    Delayed(String),
    Failed(String),
}

impl<T: Into<String>> From<T> for Unrepaired {
    fn from(why: T) -> Self {
        Self::Failed(why.into())
    }
}

/// One round of repairs.
struct Round<'a> {
    repairer: &'a Repairer,
    /// Members to ask, without those that were unreachable in this round. The connections are not those for votes,
    /// which must not wait for long values.
    members: Vec<(u64, PeerConnection)>,
    /// Time after a failed repair in which it is not tried again.
    attempt_interval: Duration,
}

impl Round<'_> {
    async fn fetch_entries(&mut self) -> Healing {
        let healing = if self.members.is_empty() { Healing::Alone } else { Healing::Done };
        for entry in self.repairer.core.store().log().take_lost_entries() {
            match self.fetch_entry(&entry).await {
                Ok(()) => _ = self.repairer.counts.entries.fetch_add(1, Relaxed),
                Err(why) => {
                    tracing::debug!(target: LOG, why, index = entry.at.index, "no copy of a damaged entry")
                }
            }
        }
        healing
    }

    /// Repairs the damaged tables. `failed` has the time of the last failed repair of each.
    async fn repair_state(&mut self, failed: &mut BTreeMap<u64, Instant>) -> Healing {
        let is_alone = self.members.is_empty();
        let is_delayed = self.repair_tables(failed).await;
        match (is_alone, is_delayed) {
            (true, _) => Healing::Alone,
            (false, true) => Healing::Delayed,
            (false, false) => Healing::Done,
        }
    }

    /// Returns the first answer of a member that has the data. Asks one after the other, but a member that hangs
    /// delays the next one only briefly.
    async fn ask<T, F>(&mut self, ask: impl Fn(PeerConnection) -> F) -> Option<T>
    where
        F: Future<Output = Result<Option<T>, CallError>>,
    {
        let (mut waiting, mut asked) = (self.members.clone().into_iter(), FuturesUnordered::new());
        loop {
            if let Some((id, connection)) = waiting.next() {
                let answer = ask(connection);
                asked.push(async move { (id, answer.await) });
            }
            let Ok(answered) = timeout(NEXT_MEMBER_AFTER, asked.next()).await else { continue };
            match answered? {
                (id, Ok(Some(found))) => {
                    // The next question goes to this member first.
                    self.members.sort_by_key(|(member, _)| *member != id);
                    return Some(found);
                }
                (_, Ok(None)) => {}
                (id, Err(error)) => {
                    tracing::debug!(target: LOG, %error, id, "a member has sent no copy of damaged data");
                    let is_unreachable = matches!(error, CallError::Unreachable(_));
                    self.members.retain(|(member, _)| *member != id || !is_unreachable);
                }
            }
        }
    }

    async fn fetch_entry(&mut self, damaged: &DamagedEntry) -> Result<(), String> {
        let at = damaged.at.into();
        let ask = |member: PeerConnection| async move {
            member.call_while_moving(ANSWER_DEADLINE, peer_call!(entry(at))).await
        };
        let copy: WireEntry = self.ask(ask).await.ok_or("no other member has it")?;
        // This verifies the values.
        let copy = copy.into_raft().map_err(|error| error.to_string())?;
        let copy = to_vlog_entry(copy).map_err(|error| error.to_string())?;
        self.repairer.core.store().log().add_entry_copy(damaged, copy).map_err(|error| error.to_string())?;
        tracing::warn!(target: LOG, "a damaged log entry is replaced by a copy from another node: check the disk");
        Ok(())
    }

    async fn fetch_value(&mut self, key: &Bytes, revision: u64) -> Option<ExportRecord> {
        let ask = |member: PeerConnection| {
            let key = key.clone();
            async move { copy_from(&member, key, revision).await }
        };
        self.ask(ask).await
    }

    /// Repairs the damaged tables, those with the newest versions first. Returns true if a repair is delayed.
    async fn repair_tables(&mut self, failed: &mut BTreeMap<u64, Instant>) -> bool {
        let mut is_delayed = false;
        for _ in 0..TABLE_ATTEMPTS {
            let damaged: Vec<u64> =
                self.repairer.core.store().damaged_tables().into_iter().map(|(id, _)| id).collect();
            failed.retain(|table, _| damaged.contains(table));
            let interval = self.attempt_interval;
            if damaged.iter().all(|table| failed.get(table).is_some_and(|at| at.elapsed() < interval)) {
                return false;
            }
            is_delayed = false;
            let mut outcomes = Vec::new();
            match self.repairer.in_store(Store::lost_versions).await {
                Ok(damages) => {
                    for damage in damages {
                        outcomes.push((damage.table(), self.repair_table(damage).await));
                    }
                }
                Err(Unrepaired::Delayed(why) | Unrepaired::Failed(why)) => {
                    outcomes.extend(damaged.iter().map(|table| (*table, Err(why.as_str().into()))));
                }
            }
            for (table, outcome) in outcomes {
                match outcome {
                    Ok(()) => {
                        self.repairer.counts.tables.fetch_add(1, Relaxed);
                        tracing::warn!(target: LOG, table, "a damaged table was written anew: check the disk");
                    }
                    Err(Unrepaired::Delayed(why)) => {
                        tracing::debug!(target: LOG, why, table, "the repair of a table is delayed");
                        is_delayed = true;
                    }
                    Err(Unrepaired::Failed(why)) => {
                        if failed.insert(table, Instant::now()).is_none() {
                            tracing::warn!(target: LOG, why, table, "a damaged table was not repaired; trying again");
                        }
                    }
                }
            }
        }
        is_delayed
    }

    async fn repair_table(&mut self, damage: TableDamage) -> Result<(), Unrepaired> {
        let mut lists = Vec::new();
        let mut bytes_left = LOST_BYTES_MAX;
        for mut range in damage.key_ranges() {
            loop {
                let list = self.list_versions(&range).await.ok_or("no other member has the lost versions")?;
                let list_bytes = list.versions.iter().map(listed_bytes).sum();
                bytes_left = bytes_left
                    .checked_sub(list_bytes)
                    .ok_or("too much of it is lost: see `kvadmin cluster rebuild-node`")?;
                let next = list.versions.last().map(|last| [&*last.key, b"\0"].concat());
                let is_complete = list.is_complete;
                lists.push(list);
                match next {
                    Some(next) if !is_complete => range.smallest = next,
                    _ => break,
                }
            }
        }
        if let Some(at) = lists.iter().map(|list| list.at).max() {
            let applied = self.repairer.core.wait_applied(at).await;
            applied.map_err(|error| Unrepaired::Delayed(error.to_string()))?;
        }
        let mut repair = self.repairer.in_store(move |store| store.plan_repair(damage, &lists)).await?;
        for (key, revision) in repair.without_value() {
            let copy = self.fetch_value(&key, revision).await.ok_or("no other member has a lost value")?;
            repair = self.repairer.in_store(move |_| repair.add_value(copy).map(|()| repair)).await?;
        }
        self.repairer.in_store(move |store| store.repair_table(repair)).await
    }

    async fn list_versions(&mut self, range: &KeyRange) -> Option<VersionList> {
        let range = VersionRange {
            first: Bytes::copy_from_slice(&range.smallest),
            last: Bytes::copy_from_slice(&range.largest),
            applied: self.repairer.core.store().applied().map_or(0, |at| at.index),
        };
        let ask = |member: PeerConnection| {
            let range = range.clone();
            async move {
                let asking = member.call_while_moving(ANSWER_DEADLINE, peer_call!(versions(range)));
                asking.await.map(|page| page.try_into().ok())
            }
        };
        self.ask(ask).await
    }
}

/// Returns the approximate memory that a lost version needs until its table is repaired, in bytes.
fn listed_bytes(version: &ListedVersion) -> usize {
    /// Names and location of one part.
    const PART_BYTES: usize = 400;
    let value = version.value.as_ref().map_or(0, Bytes::len);
    let parts = version.parts.as_ref().map_or(0, |list| list.parts.len());
    version.key.len() + value + version.metadata.bytes() + parts * PART_BYTES
}

/// Numbers of repairs since the start of the node.
#[derive(Default)]
struct RepairCounts {
    values: AtomicU64,
    entries: AtomicU64,
    tables: AtomicU64,
    segments: AtomicU64,
}

/// Carries out the repairs that readers request through their [`Healer`](requests::Healer).
pub(crate) struct Repairer {
    core: Arc<Core>,
    members: Arc<Members>,
    counts: RepairCounts,
    /// Fetches the values of damaged files. Locked while they are written anew.
    file_fetcher: Mutex<ValueFetcher>,
    refill: Refill,
}

impl Repairer {
    pub(crate) fn new(core: Arc<Core>, members: Arc<Members>) -> Self {
        let fetcher = || ValueFetcher::new(core.clone(), members.clone());
        let refill = Refill::new(core.clone(), fetcher());
        let file_fetcher = Mutex::new(fetcher());
        Self { core, members, counts: RepairCounts::default(), file_fetcher, refill }
    }

    pub(crate) fn refill(&self) -> &Refill {
        &self.refill
    }

    /// Fetches the values that reads could not read, and repairs damaged tables.
    pub(crate) async fn heal(&self) -> Healing {
        let is_alone = self.core.others().next().is_none();
        if is_alone {
            return Healing::Alone;
        }
        self.core.peers().healer.round_up_to(listed_values(self.core.store())).await
    }

    /// Returns the description of damage, with what happens next. Only a node without other members needs its operator.
    pub(crate) fn describe_damage(&self, damage: &str) -> String {
        if self.core.others().next().is_none() {
            return StoreError::Damaged(damage.into()).to_string();
        }
        format!("{damage}; a repair with copies from other nodes is under way")
    }

    /// Returns the numbers of repairs since the start, each with the name of what was repaired.
    pub(crate) fn repair_counts(&self) -> [(&'static str, u64); 4] {
        let RepairCounts { values, entries, tables, segments } = &self.counts;
        [
            ("value", values.load(Relaxed)),
            ("entry", entries.load(Relaxed)),
            ("table", tables.load(Relaxed)),
            ("segment", segments.load(Relaxed) + self.refill.written_files()),
        ]
    }

    /// Runs rounds of repairs for the waiting requests, and at intervals, and the refill. Runs until aborted.
    pub(crate) async fn run(self: Arc<Self>, requests: RoundRequests) {
        let RoundRequests { mut of_state, mut of_entries } = requests;
        let repairing_state = async {
            let fetcher = ValueFetcher::new(self.core.clone(), self.members.clone());
            let mut values = ValueRounds::new(self.core.store().clone(), fetcher, &self.counts.values);
            let mut failed_tables = BTreeMap::new();
            loop {
                let (mut round, mut waiting) = self.next_round(&mut of_state).await;
                if !round.members.is_empty() {
                    values.fetch(&mut waiting, round.attempt_interval).await;
                }
                match round.repair_state(&mut failed_tables).await {
                    Healing::Done => waiting.into_iter().for_each(|request| values.answer(request)),
                    healing => answer(waiting, healing),
                }
            }
        };
        let fetching_entries = async {
            loop {
                let (mut round, waiting) = self.next_round(&mut of_entries).await;
                answer(waiting, round.fetch_entries().await);
            }
        };
        let ((), (), ()) = futures::future::join3(repairing_state, fetching_entries, self.refill.run()).await;
    }

    /// Waits for requests, or for the interval. Returns the round, and the requests that it answers.
    async fn next_round(
        &self,
        requests: &mut mpsc::Receiver<RoundRequest>,
    ) -> (Round<'_>, Vec<RoundRequest>) {
        let mut waiting = Vec::new();
        // The channel stays open, because this node has a sender.
        _ = timeout(REPAIR_INTERVAL, requests.recv_many(&mut waiting, REQUESTS_MAX)).await;
        let mut members: Vec<_> = self.core.others().map(|id| (id, self.core.peers().separate(id))).collect();
        members.sort_by_key(|(id, _)| self.members.durable_next(*id).is_none());
        let attempt_interval =
            if waiting.is_empty() { BACKGROUND_ATTEMPT_INTERVAL } else { ATTEMPT_INTERVAL };
        (Round { repairer: self, members, attempt_interval }, waiting)
    }

    /// Repairs all damage that is known, as far as that is possible now.
    pub(crate) async fn repair_once(&self) -> Healing {
        let healing = self.core.peers().healer.round().await;
        self.repair_segments().await;
        healing
    }

    async fn repair_segments(&self) {
        let fetcher = self.file_fetcher.lock().await;
        let repairing = async {
            if let Some(last) = self.in_store(Store::damaged_log_end).await? {
                self.core.purge_early(last, None).await;
            }
            Ok(heal_damaged(self.core.store().clone(), &fetcher).await?)
        };
        match repairing.await {
            Ok(healed) => {
                self.counts.segments.fetch_add(healed.files, Relaxed);
                self.counts.values.fetch_add(healed.values, Relaxed);
            }
            Err(Unrepaired::Delayed(why) | Unrepaired::Failed(why)) => {
                tracing::warn!(target: LOG, why, "a damaged file was not repaired; trying again");
            }
        }
    }

    /// Runs work that waits for the disk on a separate thread.
    async fn in_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Unrepaired> {
        let store = self.core.store().clone();
        match run_blocking(move || work(&store)).await.map_err(|panic| panic.to_string())? {
            Err(StoreError::Cancelled(why)) => Err(Unrepaired::Delayed(why)),
            done => done.map_err(|error| error.to_string().into()),
        }
    }
}

fn answer(waiting: Vec<RoundRequest>, healing: Healing) {
    for request in waiting {
        request.answer(healing);
    }
}

/// Releases the state of an idle comparison, and writes the files anew in which reads, scrubs and value GC have found
/// damage. Runs until aborted.
pub(crate) async fn repair_in_background(repairer: Arc<Repairer>, contents: Arc<Contents>) {
    loop {
        sleep(REPAIR_INTERVAL).await;
        contents.release_state(PIN_MAX).await;
        repairer.repair_segments().await;
    }
}

/// Asks the other members about log entries with checks whose keys are damaged here. Runs until aborted.
pub(crate) async fn decide_checks(core: Arc<Core>, mut undecided: mpsc::Receiver<Undecided>) {
    while let Some((index, answer)) = undecided.recv().await {
        // Without an answer, the node stops: it must not guess.
        _ = answer.send(async { with_values(&core, decide(&core, index).await?).await }.await);
        // A restart before the repair would ask again, and the members remember only their last outcomes.
        core.peers().healer.request_round();
    }
    // The state machine has ended.
    std::future::pending().await
}

/// Fetches the values that an entry keeps as old versions, and that are lost here with a table.
async fn with_values(core: &Core, mut result: EntryResult) -> Option<EntryResult> {
    let store = core.store().clone();
    // Applying the entry meets an error of this search again, and handles it.
    let search = move || (result.locate(&store).unwrap_or_default(), result);
    let (missing, mut result) = run_blocking(search).await.ok()?;
    for (key, revision) in missing {
        for id in core.others() {
            let copy = copy_from(&core.peers().separate(id), key.clone(), revision).await.ok().flatten();
            if copy.is_some_and(|copy| result.add_value(copy).is_ok()) {
                break;
            }
        }
    }
    Some(result)
}

/// Asks until a member knows how the entry was applied. Returns `None` if no member can know.
async fn decide(core: &Core, index: u64) -> Option<EntryResult> {
    loop {
        let mut unaware = 0;
        // All at once: a member that is damaged, too, waits for the same entry. If each entry took that long, this node would
        // never catch up, which the repair of its table needs.
        let ask = |id: u64| async move {
            (id, core.peers().control(id).call(ANSWER_DEADLINE, peer_call!(outcome(index))).await)
        };
        let mut answers: FuturesUnordered<_> = core.others().map(ask).collect();
        while let Some((id, answer)) = answers.next().await {
            match answer {
                Ok(Some(encoded)) => return EntryResult::decode(&encoded),
                Ok(None) => unaware += 1,
                Err(error) => tracing::debug!(target: LOG, %error, id, index, "no outcome of an entry"),
            }
        }
        if unaware == core.others().count() {
            return None;
        }
        sleep(ASK_INTERVAL).await;
    }
}
