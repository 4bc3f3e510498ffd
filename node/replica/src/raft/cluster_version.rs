//! The cluster version: one number that says which entries and messages all members of a group can read.
//!
//! ```text
//! each member, learners included, tells the version of its program in its facts
//!     -> the leader writes the lowest one to the key `\x00kv/feature/cluster-version`
//!     -> requests that need this version are accepted, and no lower program runs with the data
//! ```
//! Invariants
//! 1. The number never falls, because its write has a condition on the revision of its key.
//! 2. No entry with operations is proposed before the keys of the version and of the sessions exist.
//! 3. Applying an entry never reads the number. A new form needs [`ClusterVersion::require`] where a node proposes or sends it.
//!
//! `docs/dev/design.md` has all rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::admin::Problem;
use kv_api::blocking::run_blocking;
use kv_api::kv::Revision;
use kv_api::members::MemberChange;
use kv_api::{Cause, KvError, Reason};
use kv_lsm::key::CHECKSUM_KEY;
use kv_lsm::{Store, StoreError};
use kv_vlog::{Compression, Entry, Expect, Op, OpValue, StoredValue};
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use super::{Bootstrap, Core, problem_of};
use crate::identity::{BootstrapPhase, Stage};
use crate::log_time::Timekeeper;
use crate::members::facts::MemberFacts;

const LOG: &str = "kvnode::raft::cluster_version";

/// Key with the number of the group, in decimal digits.
const VERSION_KEY: &[u8] = b"\0kv/feature/cluster-version";
/// Key from whose revision on tables have all values that can be counters.
pub(crate) const SESSIONS_KEY: &[u8] = b"\0kv/feature/sessions";

/// Lowest version of any program that speaks this protocol.
const FIRST_VERSION: u32 = 1;
/// Time between two rounds of [`ClusterVersion::run`].
const INTERVAL: Duration = Duration::from_secs(1);

/// Keys of the version and of the sessions, as far as this node has applied the log.
#[derive(Clone, Copy, Default)]
pub(super) struct VersionKeys {
    /// 0 without the key.
    number: u32,
    revision: Option<Revision>,
    has_sessions: bool,
    /// Number of changes of system keys before the read; `None` for the read at the start.
    changes: Option<u64>,
}

impl VersionKeys {
    /// Reads the keys before Raft starts.
    ///
    /// # Errors
    /// The data needs a later program than one of version `own`.
    pub(super) async fn at_start(store: &Arc<Store>, own: u32) -> anyhow::Result<Self> {
        let stored = match Self::read(store).await {
            // Only a running node can repair the table. It reads the keys again, and writes nothing until then.
            Err(error) if error.is_damage() => Self::default(),
            stored => stored?,
        };
        anyhow::ensure!(stored.number <= own, too_old("this program", own, stored.number));
        Ok(stored)
    }

    async fn read(store: &Arc<Store>) -> Result<Self, StoreError> {
        let store = store.clone();
        let read = move || {
            let snapshot = store.snapshot();
            let mut stored =
                Self { has_sessions: snapshot.find(&SESSIONS_KEY.into())?.is_some(), ..Self::default() };
            if let Some(item) = snapshot.find(&VERSION_KEY.into())? {
                let digits = store.read(&item, None)?.value;
                // Only a later program writes another form.
                stored.number = String::from_utf8_lossy(&digits).parse().unwrap_or(u32::MAX);
                stored.revision = Some(item.client_revision());
            }
            Ok(stored)
        };
        run_blocking(read).await.map_err(std::io::Error::other)?
    }

    /// Returns true if a program of version `own` may write. It has no checks for the version before its own.
    fn suits(&self, own: u32) -> bool {
        self.has_sessions && self.number >= own.saturating_sub(1).max(FIRST_VERSION)
    }
}

/// The version of this group, and the job that raises it.
pub struct ClusterVersion {
    core: Arc<Core>,
    bootstrap: Arc<Bootstrap>,
    timekeeper: Timekeeper,
    facts: Arc<MemberFacts>,
    /// Number of changes of system keys.
    system_changes: Arc<AtomicU64>,
    stored: watch::Sender<VersionKeys>,
    /// Held from the read of the keys until their write, so that concurrent requests cause one entry.
    raising: Mutex<()>,
    /// See [`NodeConfig::first_ops`](super::NodeConfig::first_ops).
    first_ops: Vec<Op>,
}

impl ClusterVersion {
    pub(super) fn new(
        core: Arc<Core>,
        bootstrap: Arc<Bootstrap>,
        timekeeper: Timekeeper,
        facts: Arc<MemberFacts>,
        system_changes: Arc<AtomicU64>,
        stored: VersionKeys,
        first_ops: Vec<Op>,
    ) -> Self {
        let stored = watch::Sender::new(stored);
        Self {
            core,
            bootstrap,
            timekeeper,
            facts,
            system_changes,
            stored,
            raising: Mutex::default(),
            first_ops,
        }
    }

    /// Returns the version of this program.
    #[must_use]
    pub fn of_program(&self) -> u32 {
        self.core.peers().cluster_version
    }

    /// Returns the number of the group, which may be a second old; 0 before its first entry.
    #[must_use]
    pub fn recent(&self) -> u32 {
        self.stored.borrow().number
    }

    /// Returns the version that the data of the group needs, as far as this node has applied the log.
    pub(crate) async fn current(&self) -> Result<u32, KvError> {
        Ok(self.refresh().await?.number.max(FIRST_VERSION))
    }

    /// Returns once the group has at least this version.
    ///
    /// # Errors
    /// [`Cause::FeatureOff`] while a member may run a lower program; or this node does not lead.
    #[inline(never)]
    pub fn require(&self, needed: u32) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if self.recent() >= needed {
                return Ok(());
            }
            let number = self.raise().await?.number;
            if number >= needed {
                return Ok(());
            }
            Err(KvError::Failed(Reason::new(
                Cause::FeatureOff,
                format!(
                    "this request needs cluster version {needed}, and the cluster has version {number}: upgrade and \
                     start all nodes; `kvadmin cluster health` names the others"
                ),
            )))
        })
    }

    /// Gate for [`Core::write`]. The first write waits for the bootstrap, and for the entry with the version.
    pub(crate) async fn gate(&self) -> Result<(), KvError> {
        let own = self.of_program();
        if self.stored.borrow().suits(own) {
            return self.bootstrap.gate().await;
        }
        let stored = self.raise().await?;
        if stored.suits(own) {
            return Ok(());
        }
        Err(KvError::unavailable(format!(
            "a program of cluster version {own} cannot write while the cluster has version {}: upgrade and start all \
             nodes",
            stored.number
        )))
    }

    /// As leader, writes the lowest version of all members, and the marks that are missing. Returns the keys after that.
    ///
    /// In a box, because it is rare, and each write would copy its state.
    #[inline(never)]
    fn raise(&self) -> BoxFuture<'_, Result<VersionKeys, KvError>> {
        Box::pin(async {
            self.bootstrap.gate().await?;
            let _one_at_a_time = self.raising.lock().await;
            // Waits for the entries of earlier leaders, which may have written the keys.
            self.timekeeper.log_time().await?;
            let stored = self.refresh().await?;
            let members = self.facts.cluster_versions();
            let lowest = members.values().map(|version| version.unwrap_or(FIRST_VERSION)).min();
            let number = lowest.unwrap_or(FIRST_VERSION).max(stored.number);
            // The checksum is unknown after a restore or a repair. A lone node has no log to compare its own with.
            let lacks_checksum = self.core.store().log_checksum().is_none();
            if number == stored.number && stored.has_sessions && !(lacks_checksum && members.len() > 1) {
                return Ok(stored);
            }
            let expect = stored.revision.map_or(Expect::Absent, Expect::Seq);
            let mut ops = vec![
                Op::Check { key: VERSION_KEY.into(), expect },
                put(VERSION_KEY, number.to_string().into()),
            ];
            ops.extend((!stored.has_sessions).then(|| put(SESSIONS_KEY, Bytes::new())));
            if !self.core.store().has_data() {
                ops.extend(self.first_ops.iter().cloned());
            }
            ops.extend(lacks_checksum.then(|| put(CHECKSUM_KEY, Bytes::new())));
            // Like a delete: otherwise a full disk could not delete after its upgrade.
            self.core.peers().disk.admit_write(self.core.store(), Entry::log_bytes_of(&ops)).await?;
            self.core.write(ops, self.bootstrap.gate()).await.map_err(|error| match error {
                // The request that waits here has not begun.
                KvError::Unknown(why) => KvError::Unavailable(why),
                other => other,
            })?;
            let written = self.refresh().await?;
            if written.number > stored.number {
                tracing::info!(target: LOG, "the cluster has version {} now", written.number);
            }
            Ok(written)
        })
    }

    /// Reads the keys again, unless the number of changes of system keys is still the same.
    async fn refresh(&self) -> Result<VersionKeys, KvError> {
        let changes = Some(self.system_changes.load(Ordering::Acquire));
        if self.stored.borrow().changes != changes {
            let read = VersionKeys::read(self.core.store()).await;
            let read = read.map_err(|error| KvError::unavailable(error.public_text()))?;
            self.stored.send_modify(|stored| {
                // Two reads can end in any order.
                if changes > stored.changes {
                    *stored = VersionKeys { changes, ..read };
                }
            });
        }
        Ok(*self.stored.borrow())
    }

    /// Follows the keys, and raises the number while this node leads. Runs until aborted.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            let is_open = self.bootstrap.stage() == Stage::Bootstrapped(BootstrapPhase::Open);
            // With a key, a lone node would no longer notice that it is the emptied member of a cluster.
            let is_lone_and_empty = self.core.addresses().len() == 1 && !self.core.store().has_data();
            let round = if self.core.is_leader() && is_open && !is_lone_and_empty {
                self.raise().await
            } else {
                self.refresh().await
            };
            if let Err(error) = round {
                tracing::debug!(target: LOG, %error, "cannot read or raise the cluster version");
            }
            sleep(INTERVAL).await;
        }
    }

    /// Waits until the group has a version above that of this program, and returns why the node must stop. A member
    /// may have gone back just after its last answer to the leader, or was added before it ran.
    pub(super) async fn outgrown(&self) -> String {
        let own = self.of_program();
        // The sender lives as long as `self`.
        _ = self.stored.subscribe().wait_for(|stored| stored.number > own).await;
        too_old("this program", own, self.recent())
    }

    /// Refuses a change that would add a node whose program does not suit the group.
    pub(super) async fn check_new_member(&self, change: &MemberChange) -> Result<(), KvError> {
        let (MemberChange::Add { id, addr, .. } | MemberChange::Replace { new: id, addr, .. }) = change
        else {
            return Ok(());
        };
        // The node may not run yet. It then gets no vote until it has told its version.
        let Some(theirs) = self.core.peers().separate(*id).cluster_version_at(addr).await else {
            return Ok(());
        };
        let number = self.recent();
        if theirs < number {
            return Err(KvError::invalid(too_old(&format!("node {id} at {addr}"), theirs, number)));
        }
        check_distance(self.of_program(), theirs)
            .map_err(|why| KvError::invalid(format!("node {id} at {addr} {why}")))
    }

    /// Returns true if a member is known to have at least the version of the group.
    pub(super) fn may_vote(&self, id: u64) -> bool {
        self.told_by(id).unwrap_or(FIRST_VERSION) >= self.recent()
    }

    /// Returns the reason why a member stays without a vote, if it has told a version below that of the group.
    pub(super) fn why_no_vote(&self, id: u64) -> Option<String> {
        let number = self.recent();
        self.told_by(id).filter(|theirs| *theirs < number).map(|theirs| too_old("it", theirs, number))
    }

    fn told_by(&self, id: u64) -> Option<u32> {
        self.facts.cluster_versions().remove(&id).flatten()
    }

    /// Returns a note for each member that runs a lower program than another one.
    pub(super) fn notices(&self) -> Vec<Problem> {
        let members = self.facts.cluster_versions();
        let highest = members.values().flatten().copied().max().unwrap_or(FIRST_VERSION);
        let notice = |(id, version): (u64, Option<u32>)| {
            let version = version.filter(|version| *version < highest)?;
            let message = format!(
                "node {id} has cluster version {version}: version {highest} begins once all nodes are upgraded"
            );
            Some(problem_of(id, "cluster-version", message).vouched())
        };
        members.into_iter().filter_map(notice).collect()
    }
}

/// Refuses a peer that is more than one version away. The text follows the name of the peer.
pub(crate) fn check_distance(own: u32, theirs: u32) -> Result<(), String> {
    if own.abs_diff(theirs) <= 1 {
        return Ok(());
    }
    Err(format!(
        "has cluster version {theirs}, and this node has {own}: upgrade by one version at a time, or stop all nodes first"
    ))
}

fn too_old(subject: &str, version: u32, of_group: u32) -> String {
    format!(
        "{subject} has cluster version {version}, but the data of the cluster needs {of_group}: install a later \
         kvnode, such as that of the other nodes"
    )
}

fn put(key: &'static [u8], value: Bytes) -> Op {
    Op::Put { key: key.into(), value: OpValue::Full(StoredValue::new(key, value, &Compression::default())) }
}
