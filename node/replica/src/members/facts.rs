//! What a node does with the facts of the other members: it switches on features that all of them support, and reports
//! members whose logs differ.
//!
//! Each node asks all members once per second.
//!
//! The logs are compared by their running checksums ([`kv_lsm::Store::log_checksums`]). Two members that have applied
//! different entries have different data from there on, although Raft sees equal terms and indexes. This can happen after all
//! nodes were restored from copies that were made at different times.
//!
//! The facts that nodes tell each other about themselves are a JSON document, so that later versions can add fields
//! without a new call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::blocking::run_blocking;
use kv_api::erased::join_all;
use kv_api::members::{MemberChange, MemberRole};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::{Compression, Op, OpValue, StoredValue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::state::{command, rebuild_command};
use crate::identity::{BootstrapPhase, Stage};
use crate::log_time::Timekeeper;
use crate::raft::features::{
    BUCKET_EXTRAS, BUCKETS, Feature, LOG_CHECKSUM, LOST_KEYS, MENDING, ON_DEMAND, PREFIX, PROVISIONING,
    RIGHTS,
};
use crate::raft::peer::{CallError, StatusReport, peer_call};
use crate::raft::transfer::progress::TransferFigures;
use crate::raft::{Bootstrap, Core, DIFFERS, problem_of};
use crate::value_disks::{self, DISK_RETIRING};

/// Target of the log messages. Filters in `RUST_LOG` depend on it.
const LOG: &str = "kvnode::raft::facts";
/// Time in which a member must answer.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);
/// The same while a request waits for a feature. Without the answer, it would fail, or do without the feature.
const REQUEST_DEADLINE: Duration = Duration::from_secs(2);
/// Time between two rounds of [`MemberFacts::run`].
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum length of the document in bytes. Today's documents have at most a few KiB.
const FACTS_BYTES_MAX: usize = 64 << 10;

/// Facts about a node. Missing fields have their defaults, and unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Facts {
    /// Version of the program.
    pub version: String,
    /// Names of the features that the node supports ([`FEATURES`](crate::raft::features::FEATURES)).
    pub features: BTreeSet<String>,
    /// Running checksums of the log: indexes of entries, each with the checksum after the entry
    /// ([`kv_lsm::Store::log_checksums`]).
    pub checksums: Vec<(u64, u64)>,
    /// True while value GC is paused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gc_paused: bool,
    /// True while the node is behind.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
    /// Progress of the members to which the node sends a transfer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub transfers: BTreeMap<u64, TransferFigures>,
    /// Paths of the value disks that the node is emptying, with their progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retiring: Option<String>,
    /// Figures for the status page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub figures: Option<Box<Figures>>,
}

/// Figures of a node for the status pages of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    /// Start of the node, in ms since 1970.
    pub started_ms: u64,
    pub disk_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    /// URL of its status page.
    pub page: Option<String>,
    /// Load since its start.
    pub load: LoadCounts,
}

/// Work for clients during some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LoadCounts {
    /// Length of this time.
    pub ms: u64,
    pub reads: u64,
    pub writes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Buckets of a [`Histogram`](kv_vfs::Histogram) of the durations of requests.
    pub read_micros: [u64; 32],
    pub write_micros: [u64; 32],
}

impl LoadCounts {
    /// Returns the increase since earlier counts.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let increase = |mut now: [u64; 32], before: [u64; 32]| {
            now.iter_mut().zip(before).for_each(|(now, before)| *now = now.saturating_sub(before));
            now
        };
        Self {
            ms: self.ms.saturating_sub(earlier.ms),
            reads: self.reads.saturating_sub(earlier.reads),
            writes: self.writes.saturating_sub(earlier.writes),
            received_bytes: self.received_bytes.saturating_sub(earlier.received_bytes),
            sent_bytes: self.sent_bytes.saturating_sub(earlier.sent_bytes),
            read_micros: increase(self.read_micros, earlier.read_micros),
            write_micros: increase(self.write_micros, earlier.write_micros),
        }
    }
}

impl Facts {
    pub(crate) fn encode(&self) -> Result<Bytes, String> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Decodes the facts of another node.
    ///
    /// # Errors
    /// The document is too long, or not of this form.
    fn decode(document: &[u8]) -> Result<Self, String> {
        if document.len() > FACTS_BYTES_MAX {
            return Err(format!("the facts have {} bytes, more than {FACTS_BYTES_MAX}", document.len()));
        }
        serde_json::from_slice(document).map_err(|error| format!("the facts cannot be decoded: {error}"))
    }
}

/// Last result of asking a member.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Told {
    /// The member has answered.
    Facts(Facts),
    /// No answer, for this reason.
    NoAnswer(String),
}

impl Told {
    /// Returns true if the member has named this feature.
    fn has(&self, feature: &str) -> bool {
        matches!(self, Self::Facts(facts) if facts.features.contains(feature))
    }

    /// Waits for the answer to a call. The deadline of the call itself begins only after dialling.
    async fn by(deadline: Duration, call: impl Future<Output = Result<Bytes, CallError>>) -> Self {
        let late = |_| Err(CallError::Unreachable("no answer in time".into()));
        match timeout(deadline, call).await.unwrap_or_else(late) {
            Ok(document) => Facts::decode(&document).map_or_else(Self::NoAnswer, Self::Facts),
            Err(error) => Self::NoAnswer(error.to_string()),
        }
    }
}

/// Names of the features that are on, as far as this node has applied the log.
pub(crate) struct SwitchedOn {
    names: BTreeSet<String>,
    /// Number of changes of system keys before the names were read.
    changes: u64,
}

impl SwitchedOn {
    /// Reads the features that are on.
    ///
    /// # Errors
    /// This version does not support one of them.
    pub(crate) async fn read(store: &Arc<Store>, supported: &'static [Feature]) -> anyhow::Result<Self> {
        let (names, changes) = match read_names(store).await {
            // Only a running node can repair the table. No count of changes has this value, so `update` reads again.
            Err(error) if error.is_damage() => (BTreeSet::new(), u64::MAX),
            names => (names?, 0),
        };
        if let Some(unknown) = names.iter().find(|name| !supported.iter().any(|known| known.name == **name)) {
            anyhow::bail!(
                "the cluster uses the feature `{unknown}`, which this version of kvnode does not have: install the \
                 version that the other nodes run"
            );
        }
        Ok(Self { names, changes })
    }
}

/// Facts of all members, and the features that are on.
pub(crate) struct MemberFacts {
    core: Arc<Core>,
    bootstrap: Arc<Bootstrap>,
    timekeeper: Timekeeper,
    supported: &'static [Feature],
    on: Mutex<SwitchedOn>,
    /// Number of changes of system keys.
    system_changes: Arc<AtomicU64>,
    /// Last answer of each member, this node included.
    told: Mutex<BTreeMap<u64, Told>>,
    /// True if a request has waited in vain since all members have last answered. So a member that is down delays only one.
    has_waited: AtomicBool,
    /// Held by a request that switches a feature on.
    switching: tokio::sync::Mutex<()>,
    /// Figures that this node tells the other members.
    figures: Mutex<Option<Figures>>,
}

impl MemberFacts {
    pub(crate) fn new(
        core: Arc<Core>,
        bootstrap: Arc<Bootstrap>,
        timekeeper: Timekeeper,
        supported: &'static [Feature],
        on: SwitchedOn,
        system_changes: Arc<AtomicU64>,
    ) -> Self {
        let (on, (told, switching, figures)) = (on.into(), Default::default());
        Self {
            core,
            bootstrap,
            timekeeper,
            supported,
            on,
            system_changes,
            told,
            has_waited: false.into(),
            switching,
            figures,
        }
    }

    /// Returns the facts about this node.
    pub(crate) fn own(&self) -> Facts {
        Facts {
            version: env!("CARGO_PKG_VERSION").into(),
            features: self.supported.iter().map(|feature| feature.name.to_owned()).collect(),
            checksums: self.core.store().log_checksums(),
            gc_paused: self.core.store().gc_is_paused(),
            is_behind: self.core.catch_up().behind().is_some(),
            transfers: self.core.peers().contacts.transfers(),
            retiring: value_disks::retiring(self.core.store()),
            figures: self.figures.lock().clone().map(Box::new),
        }
    }

    /// Sets the figures that this node tells the other members.
    pub(crate) fn set_figures(&self, figures: Figures) {
        *self.figures.lock() = Some(figures);
    }

    /// Returns the last facts of each member; `None` if it has not answered.
    pub(super) fn last_facts(&self) -> BTreeMap<u64, Option<Facts>> {
        let mut told = self.told.lock().clone();
        let facts = |(id, _)| match told.remove(&id) {
            _ if id == self.core.id() => (id, Some(self.own())),
            Some(Told::Facts(facts)) => (id, Some(facts)),
            _ => (id, None),
        };
        self.core.addresses().into_iter().map(facts).collect()
    }

    /// Returns the last figures of each member.
    pub(crate) fn figures(&self) -> BTreeMap<u64, Option<Figures>> {
        let figures = |facts: Facts| Some(*facts.figures?);
        self.last_facts().into_iter().map(|(id, facts)| (id, facts.and_then(figures))).collect()
    }

    /// Asks all members for their facts, in parallel, and remembers the answers.
    async fn ask_for_facts(&self, deadline: Duration) {
        let ask = |(id, _)| async move { (id, self.ask_member(id, deadline).await) };
        let told = join_all(self.core.addresses().into_iter().map(ask)).await;
        if !told.iter().any(|(_, told)| matches!(told, Told::NoAnswer(_))) {
            self.has_waited.store(false, Ordering::Relaxed);
        }
        *self.told.lock() = told.into_iter().collect();
    }

    async fn ask_member(&self, id: u64, deadline: Duration) -> Told {
        if id == self.core.id() {
            return Told::Facts(self.own());
        }
        // A call that times out ends all calls on its connection, and those on the shared one wait less.
        let peers = self.core.peers();
        let connection = if deadline > ANSWER_DEADLINE { peers.separate(id) } else { peers.control(id) };
        Told::by(deadline, connection.call(deadline, peer_call!(facts()))).await
    }

    /// Returns true if the feature is on: all members support it, and entries of the log may use it.
    pub(crate) fn has_feature(&self, feature: Feature) -> bool {
        self.on.lock().names.contains(feature.name)
    }

    /// Switches a feature on, if this node leads and all members support it.
    pub(crate) async fn switch_on(&self, feature: Feature) -> Result<(), KvError> {
        if !self.has_feature(feature) {
            // A damaged table may hide its key, whose revision tells since when the feature is on.
            self.update().await.map_err(KvError::unavailable)?;
        }
        if self.has_feature(feature) {
            return Ok(());
        }
        self.check_members_have(feature).map_err(KvError::failed)?;
        tracing::info!(target: LOG, "all members support {}: it is switched on", feature.title);
        self.write_key(feature).await?;
        self.update().await.map_err(KvError::failed)
    }

    /// Switches a feature on for a request that needs it, unless it is on. The inner error says why it stays off.
    ///
    /// # Errors
    /// Another node leads, or this one is not ready. The request had no effect.
    pub(crate) async fn require(&self, feature: Feature) -> Result<Result<(), kv_api::Reason>, KvError> {
        if self.has_feature(feature) {
            return Ok(Ok(()));
        }
        // In a box, because it is rare, and each write would copy its state.
        let switching: futures::future::BoxFuture<'_, _> = Box::pin(async {
            let _one_at_a_time = self.switching.lock().await;
            self.update_facts_for(feature).await?;
            self.switch_on(feature).await
        });
        match switching.await {
            Ok(()) => Ok(Ok(())),
            Err(KvError::Failed(why)) => Ok(Err(why)),
            Err(KvError::Unknown(why)) => Err(KvError::Unavailable(why)),
            Err(other) => Err(other),
        }
    }

    /// Returns what [`Self::require`] would, but changes nothing.
    pub(crate) async fn can_switch_on(
        &self,
        feature: Feature,
    ) -> Result<Result<(), kv_api::Reason>, KvError> {
        self.update_facts_for(feature).await?;
        Ok(if self.has_feature(feature) {
            Ok(())
        } else {
            self.check_members_have(feature).map_err(Into::into)
        })
    }

    async fn update_facts_for(&self, feature: Feature) -> Result<(), KvError> {
        // An earlier leader may have switched it on.
        self.timekeeper.log_time().await?;
        self.update().await.map_err(KvError::unavailable)?;
        let is_open = self.bootstrap.stage() == Stage::Bootstrapped(BootstrapPhase::Open);
        // Before the first write, the members may have started only after the last question.
        if !self.has_feature(feature) && (!is_open || self.told.lock().is_empty()) {
            self.ask_for_facts(ANSWER_DEADLINE).await;
        }
        // A member that was busy at the last question does not lack the feature.
        let is_one_silent = self.told.lock().values().any(|told| matches!(told, Told::NoAnswer(_)));
        if !self.has_feature(feature) && is_one_silent && !self.has_waited.swap(true, Ordering::Relaxed) {
            self.ask_for_facts(REQUEST_DEADLINE).await;
        }
        Ok(())
    }

    fn check_members_have(&self, feature: Feature) -> Result<(), String> {
        let reasons: Vec<String> = self.waits_for(feature).into_iter().map(|(_, why)| why).collect();
        match reasons.is_empty() {
            true => Ok(()),
            false => Err(format!("{} is not available yet: {}", feature.title, reasons.join("; "))),
        }
    }

    async fn write_key(&self, feature: Feature) -> Result<(), KvError> {
        let key = feature.key();
        let disk = &self.core.peers().disk;
        match feature {
            // A rule of expiry, or an administrator, may be what makes space, and a full group must be attached, too.
            BUCKETS | BUCKET_EXTRAS | LOST_KEYS | MENDING | PROVISIONING | RIGHTS => {
                disk.admit_write(self.core.store(), key.len() as u64).await?
            }
            _ => disk.check_put()?,
        }
        let value = OpValue::Full(StoredValue::new(&key, Bytes::new(), &Compression::default()));
        self.core.write(vec![Op::Put { key, value }], self.bootstrap.gate()).await.map(drop)
    }

    /// Returns the members that have not named the feature, each with the reason.
    fn waits_for(&self, feature: Feature) -> Vec<(u64, String)> {
        let told = self.told.lock().clone();
        let reason = |(id, addr): (u64, String)| {
            let why = match told.get(&id) {
                Some(told) if told.has(feature.name) => return None,
                Some(Told::Facts(_)) => "runs an older version of kvnode",
                Some(Told::NoAnswer(_)) => "does not answer",
                None => "has not been asked yet",
            };
            Some((id, format!("node {id} at {addr} {why}")))
        };
        self.core.addresses().into_iter().filter_map(reason).collect()
    }

    /// Asks the members for their facts, and switches features on. Runs until aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            if let Err(why) = self.update().await {
                tracing::debug!(target: LOG, why, "cannot read which features are on");
            }
            self.ask_for_facts(ANSWER_DEADLINE).await;
            self.compare_logs();
            self.switch_on_all().await;
            sleep(INTERVAL).await;
        }
    }

    /// As leader of several members, switches on each feature that all of them support. In a cluster of one node, a
    /// feature is switched on when it is needed, so that a new version leaves the directory as it is until then.
    async fn switch_on_all(&self) {
        let is_open = self.bootstrap.stage() == Stage::Bootstrapped(BootstrapPhase::Open);
        if self.core.leading_term().is_none() || !is_open || self.core.addresses().len() == 1 {
            return;
        }
        let waiting: Vec<Feature> = self.waiting().collect();
        for feature in waiting {
            if let Err(why) = self.switch_on(feature).await {
                tracing::debug!(target: LOG, %why, "a feature is not on yet");
            }
        }
        // After a restore, the feature is on, but the checksum is unknown. The same key begins it again.
        if self.has_feature(LOG_CHECKSUM) && self.core.store().log_checksum().is_none() {
            tracing::info!(target: LOG, "the checksum of the log begins again");
            if let Err(why) = self.write_key(LOG_CHECKSUM).await {
                tracing::debug!(target: LOG, %why, "the checksum of the log has not begun");
            }
        }
    }

    /// Returns an error if the change would add a node that answers, and lacks a feature that is on.
    pub(crate) async fn check_features_of_new_member(&self, change: &MemberChange) -> Result<(), KvError> {
        let (id, addr) = match change {
            MemberChange::Add { id, addr, .. } | MemberChange::Replace { new: id, addr, .. } => (*id, addr),
            _ => return Ok(()),
        };
        if self.on.lock().names.is_empty() {
            return Ok(());
        }
        let stranger = self.core.peers().separate(id);
        match Told::by(ANSWER_DEADLINE, stranger.call_at(addr, ANSWER_DEADLINE, peer_call!(facts()))).await {
            // The node may not run yet. It gets no vote until it has named all features.
            Told::NoAnswer(_) => Ok(()),
            told => match self.missing_in(Some(&told)) {
                Some(missing) => Err(KvError::invalid(format!(
                    "node {id} at {addr} runs an older version of kvnode, without the feature `{missing}` that this \
                     cluster uses: install the version of the other nodes there"
                ))),
                None => Ok(()),
            },
        }
    }

    /// Returns the reason why a member stays without a vote, if it lacks a feature that is on.
    pub(crate) fn why_features_are_missing(&self, id: u64) -> Option<String> {
        let told = self.told.lock().clone();
        let Some(told @ Told::Facts(_)) = told.get(&id) else { return None };
        let missing = self.missing_in(Some(told))?;
        Some(format!(
            "it runs an older version of kvnode, without the feature `{missing}` that this cluster uses; install the \
             version of the other nodes there"
        ))
    }

    /// Returns messages for operators that are no problems: the members whose value GC is paused, and those for which
    /// features wait.
    pub(crate) fn notices(&self) -> Vec<Problem> {
        let mut notices = self.paused_gc();
        notices.extend(self.transfers());
        notices.extend(self.retirements());
        notices.extend(self.learners_behind());
        notices.extend(self.waiting_features());
        notices.truncate(StatusReport::PROBLEMS_MAX);
        notices
    }

    /// Returns the members that receive a transfer, with their progress.
    pub(super) fn transfers(&self) -> Vec<Problem> {
        let all: BTreeMap<_, _> =
            self.last_facts().into_values().flatten().flat_map(|facts| facts.transfers).collect();
        all.iter()
            .map(|(id, figures)| problem_of(*id, "transfer", format!("node {id} catches up: {figures}")))
            .collect()
    }

    /// Returns the members that are emptying a value disk.
    fn retirements(&self) -> Vec<Problem> {
        let notice = |(id, facts): (u64, Option<Facts>)| {
            Some(problem_of(
                id,
                DISK_RETIRING,
                format!("node {id} retires the value disk {}", facts?.retiring?),
            ))
        };
        self.last_facts().into_iter().filter_map(notice).collect()
    }

    /// Returns the learners that are behind. No write waits for them, so they must not stop a rolling restart.
    fn learners_behind(&self) -> Vec<Problem> {
        let facts = self.last_facts();
        let is_behind = |id| matches!(facts.get(&id), Some(Some(Facts { is_behind: true, .. })));
        let learners = self.core.members().into_iter().filter(|member| member.role == MemberRole::Learner);
        let notice = |id| {
            problem_of(
                id,
                "learner-behind",
                format!("the learner {id} is behind, and not ready until it has caught up"),
            )
        };
        learners.map(|learner| learner.id).filter(|id| is_behind(*id)).map(notice).collect()
    }

    /// Returns the members whose value GC is paused.
    pub(super) fn paused_gc(&self) -> Vec<Problem> {
        let own = (self.core.id(), self.core.store().gc_is_paused());
        let told = self.told.lock().clone().into_iter();
        let others = told.map(|(id, told)| (id, matches!(told, Told::Facts(Facts { gc_paused: true, .. }))));
        let paused = others.filter(|(id, _)| *id != own.0).chain([own]).filter(|(_, is_paused)| *is_paused);
        let addresses: BTreeMap<u64, String> = self.core.addresses().into_iter().collect();
        let notice = |(id, _)| {
            let message =
                format!("value GC of node {id} is paused, so overwritten values keep their disk space");
            let command = Some(command("vlog gc resume", addresses.get(&id).cloned().into_iter()));
            Problem { command, ..problem_of(id, "gc-paused", message) }
        };
        paused.map(notice).collect()
    }

    /// Returns the features that are not switched on yet, and the members for which they wait.
    fn waiting_features(&self) -> Vec<Problem> {
        let (members, told) = (self.core.addresses(), self.told.lock().clone());
        // Directly after the start, this node has not asked all members yet.
        if members.len() == 1 || members.iter().any(|(id, _)| !told.contains_key(id)) {
            return Vec::new();
        }
        let notice = |Feature { title, .. }, (id, why): (u64, String)| {
            problem_of(id, "feature", format!("{title} begins once all nodes support it, and {why}"))
        };
        let waits = |feature| self.waits_for(feature).into_iter().map(move |member| notice(feature, member));
        self.waiting().flat_map(waits).collect()
    }

    /// Compares the logs of all members by their last facts, and reports those that differ.
    fn compare_logs(&self) {
        let checksums = self.told.lock().clone().into_iter().filter_map(|(id, told)| match told {
            Told::Facts(facts) => Some((id, facts.checksums)),
            Told::NoAnswer(_) => None,
        });
        let difference = compare_checksums(&checksums.collect());
        let Some(Difference { index, differing, majority }) = &difference else {
            return self.core.health().set_problems("checksums", Vec::new());
        };
        let problem = |id: &u64| {
            let has_majority = !majority.is_empty();
            let message = if has_majority {
                format!(
                    "node {id} has other data than nodes {}: the checksums of their logs differ at entry {index}. Make a \
                     backup of node {id} if you may need its data",
                    enumerated(majority)
                )
            } else {
                format!(
                    "nodes {} have different data: the checksums of their logs differ at entry {index}. Keep copies of \
                     their data directories, and decide which node has the right data. Then empty the directories of \
                     the others, and replace these nodes: see docs/runbook.md",
                    enumerated(differing)
                )
            };
            let command = has_majority.then(|| rebuild_command(&self.core, *id));
            Problem { command, ..problem_of(*id, DIFFERS, message) }
        };
        self.core.health().set_problems("checksums", differing.iter().map(problem).collect());
    }

    /// Reads again which features are on, unless the number of changes of system keys is still the same.
    async fn update(&self) -> Result<(), String> {
        let changes = self.system_changes.load(Ordering::Acquire);
        if self.on.lock().changes == changes {
            return Ok(());
        }
        let names = read_names(self.core.store()).await.map_err(|error| error.to_string())?;
        let on = SwitchedOn { names, changes };
        *self.on.lock() = on;
        Ok(())
    }

    /// Returns a feature that is on, and that the node has not named.
    fn missing_in(&self, told: Option<&Told>) -> Option<String> {
        let on = self.on.lock();
        on.names.iter().find(|name| !told.is_some_and(|told| told.has(name))).cloned()
    }

    /// Returns a feature that keeps this node from becoming a full member: it is on, and the node has not named it.
    pub(crate) fn missing_in_member(&self, id: u64) -> Option<String> {
        self.missing_in(self.told.lock().get(&id))
    }

    /// Returns the features that are supported here, need no command, and are not on yet.
    fn waiting(&self) -> impl Iterator<Item = Feature> {
        self.supported
            .iter()
            .copied()
            .filter(|feature| !ON_DEMAND.contains(feature) && !self.has_feature(*feature))
    }
}

async fn read_names(store: &Arc<Store>) -> Result<BTreeSet<String>, StoreError> {
    let store = store.clone();
    let read = move || {
        let mut names = BTreeSet::new();
        for item in store.snapshot().scan(ScanRange::prefix(PREFIX))? {
            let key = item?.key;
            names.insert(String::from_utf8_lossy(key.strip_prefix(PREFIX).unwrap_or_default()).into_owned());
        }
        Ok::<_, StoreError>(names)
    };
    run_blocking(read).await.map_err(std::io::Error::other)?
}

/// Result of a comparison in which the members differ.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    /// Log entry after which the checksums differ.
    index: u64,
    /// Members that differ from the majority; all compared members if there is no majority.
    differing: BTreeSet<u64>,
    /// Members that form the majority.
    majority: BTreeSet<u64>,
}

/// Compares the checksums of several nodes. Each list has the indexes of entries with the checksum after them. Only
/// equal indexes are compared, and a missing checksum is no difference.
///
/// Of several differences, returns that of most nodes, and of these the newest.
fn compare_checksums(nodes: &BTreeMap<u64, Vec<(u64, u64)>>) -> Option<Difference> {
    let mut by_index: BTreeMap<u64, BTreeMap<u64, BTreeSet<u64>>> = BTreeMap::new();
    for (node, checksums) in nodes {
        for (index, checksum) in checksums {
            by_index.entry(*index).or_default().entry(*checksum).or_default().insert(*node);
        }
    }
    let differing = by_index.into_iter().filter(|(_, groups)| groups.len() > 1);
    let compared = |groups: &BTreeMap<u64, BTreeSet<u64>>| groups.values().map(BTreeSet::len).sum::<usize>();
    let (index, groups) = differing.max_by_key(|(index, groups)| (compared(groups), *index))?;
    let all: BTreeSet<u64> = groups.values().flatten().copied().collect();
    let majority = groups.into_values().find(|group| 2 * group.len() > all.len()).unwrap_or_default();
    Some(Difference { index, differing: all.difference(&majority).copied().collect(), majority })
}

/// Joins numbers to a text such as `1, 2 and 3`.
fn enumerated(nodes: &BTreeSet<u64>) -> String {
    let mut names: Vec<String> = nodes.iter().map(u64::to_string).collect();
    match (names.pop(), names.is_empty()) {
        (Some(last), false) => format!("{} and {last}", names.join(", ")),
        (last, _) => last.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares nodes 1, 2, ... with these checksums. Returns the index, and the nodes that differ.
    fn differing(nodes: &[&[(u64, u64)]]) -> Option<(u64, Vec<u64>)> {
        let nodes = (1..).zip(nodes.iter().map(|checksums| checksums.to_vec())).collect();
        compare_checksums(&nodes).map(|found| (found.index, found.differing.into_iter().collect()))
    }

    #[test]
    fn node_that_differs_from_a_majority_is_named() {
        let (right, wrong) = ([(1024, 5), (2048, 6)], [(1024, 5), (2048, 7)]);
        assert_eq!(differing(&[&right, &right, &right]), None);
        assert_eq!(differing(&[&right, &wrong, &right]), Some((2048, vec![2])));
        assert_eq!(differing(&[&right, &wrong]), Some((2048, vec![1, 2])));
        assert_eq!(differing(&[&right, &wrong, &[(2048, 8)]]), Some((2048, vec![1, 2, 3])));
        assert_eq!(differing(&[&right, &wrong, &right, &wrong, &right]), Some((2048, vec![2, 4])));
    }

    /// Catches: a node that is reported because it lags behind, has just started, or was restored.
    #[test]
    fn only_equal_entries_are_compared() {
        assert_eq!(differing(&[&[(1024, 5)], &[(2048, 6)], &[]]), None);
        assert_eq!(differing(&[]), None);
        // Node 3 is behind, so only at the older entry is there a majority.
        let (right, wrong) = ([(1024, 5), (2048, 6)], [(1024, 4), (2048, 7)]);
        assert_eq!(differing(&[&right, &wrong, &[(1024, 5)]]), Some((1024, vec![2])));
    }

    #[test]
    fn nodes_are_listed_as_in_a_sentence() {
        let listed = |nodes: &[u64]| enumerated(&nodes.iter().copied().collect());
        assert_eq!([listed(&[]), listed(&[3]), listed(&[1, 2])], ["", "3", "1 and 2"]);
        assert_eq!(listed(&[4, 1, 2]), "1, 2 and 4");
    }

    /// Catches: a later version whose facts this version cannot read, so that it sees an old member.
    #[test]
    fn unknown_fields_are_ignored_and_missing_ones_have_defaults() {
        let later = br#"{"version":"9.9.9","features":["x"],"checksums":[[1024,7]],"gc_paused":true,"disk":{"free":[1,2]}}"#;
        let checksums = vec![(1024, 7)];
        let facts = Facts {
            version: "9.9.9".into(),
            features: ["x".to_owned()].into(),
            checksums,
            gc_paused: true,
            ..Facts::default()
        };
        assert_eq!(Facts::decode(later), Ok(facts.clone()));
        assert_eq!(Facts::decode(b"{}"), Ok(Facts::default()));
        assert_eq!(Facts::decode(&facts.encode().unwrap()), Ok(facts));
    }

    #[test]
    fn other_documents_are_refused() {
        for document in [&b""[..], b"[1", b"7", br#"{"features":7}"#, b"\xff"] {
            assert!(Facts::decode(document).is_err(), "{}", document.escape_ascii());
        }
        let of_length = |bytes: usize| [vec![b' '; bytes - 2], b"{}".to_vec()].concat();
        assert_eq!(Facts::decode(&of_length(FACTS_BYTES_MAX)), Ok(Facts::default()));
        assert!(Facts::decode(&of_length(FACTS_BYTES_MAX + 1)).unwrap_err().contains("more than"));
    }
}
