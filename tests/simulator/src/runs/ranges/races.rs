//! Races with a move that random faults rarely produce. One of them runs on the healed groups, in a unit of its own.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::blocking::WorkStage;
use kv_api::kv::KvClient;
use kv_api::once::{AtomicWrite, KeyChange, OnceReply, OnceRequest, WriteId};
use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, MapStamp, MovePhase, NOT_OWNED, RangeCommand};
use kv_api::transport::client::connect;
use kv_api::transport::{ClientTransport, Service, context};
use kv_client::{Batch, Client, Scan};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Flavour;
use super::commands::RangeOperator;
use super::expiry::follow_expiries;
use super::groups::SimulatedGroups;
use crate::net::{Echoes, Host, Net};
use crate::pool::SlowPool;
use crate::rng::Rng;
use crate::runs::once::{self, number};

const RACER: Host = 24;
const UNIT: &str = "u/f/";
const COUNTER: &str = "u/f/counter";
const DELETED: &str = "u/f/deleted";
const EXPIRING: &str = "u/f/expiring";
const TARGET: GroupId = 2;
/// Maximum time for what healed groups do at once.
const PATIENCE: Duration = Duration::from_secs(10);

/// A client, and the means to move its unit.
pub struct MoveRaces<'a> {
    client: Client,
    net: &'a Net,
    groups: &'a SimulatedGroups,
    operator: &'a RangeOperator,
}

impl<'a> MoveRaces<'a> {
    /// Runs the race that the seed selects. No pin and no drain may be in force.
    pub async fn run(seed: u64, net: &'a Net, groups: &'a SimulatedGroups, operator: &'a RangeOperator) {
        let races = Self { client: once::client(seed, net, RACER), net, groups, operator };
        operator.insist(RangeCommand::Pause(true)).await;
        races.move_to(FIRST_GROUP).await;
        let (first, _) = races.add().await;
        match Rng::new(seed, "races").range(0..10) {
            _ if Flavour::of(seed) == Flavour::ExpiringSessions => races.leap_while_frozen().await,
            0 => races.lose_an_answer().await,
            1 => races.delay_an_attempt().await,
            2 => races.watch_late(first).await,
            3 => races.expire_on_the_way().await,
            4 => races.abort_at(MovePhase::Sending).await,
            5 => {
                races.overtake_a_read().await;
                races.overtake_a_count().await;
            }
            6 => races.overtake_the_cleaner().await,
            7 => races.read_while_frozen().await,
            8 => races.overtake_the_begin().await,
            _ => races.abort_at(MovePhase::Frozen).await,
        }
        operator.insist(RangeCommand::Pause(false)).await;
    }

    /// A write takes effect, and its keys move before its client hears of that.
    async fn lose_an_answer(&self) {
        self.groups.nodes(FIRST_GROUP).into_iter().for_each(|node| self.net.cut(node, RACER));
        let moving = async {
            self.move_to(TARGET).await;
            // Long enough for the client to learn the new owner from the other groups.
            sleep(Duration::from_secs(2)).await;
            self.net.reset(RACER, || true);
            self.net.heal();
        };
        let ((_, sum), ()) = futures::join!(self.add(), moving);
        assert_eq!(sum, 2, "an addition has taken effect in both groups");
    }

    /// The first attempt of a write arrives after the second one was refused, and the keys have come back.
    async fn delay_an_attempt(&self) {
        let (dialer, mut id) = (self.net.start_machine(RACER), None);
        for (owner, is_repeated) in [(TARGET, true), (FIRST_GROUP, false)] {
            self.move_to(owner).await;
            let leader = self.groups.addresses().swap_remove(0);
            let (io, welcome) = connect(&dialer, &leader, Service::KV).await.expect("a connection");
            let new = KvClient::new(Default::default(), ClientTransport::new(io, u32::MAX));
            tokio::spawn(new.dispatch);
            _ = new.client.map(context(PATIENCE), MapStamp::default()).await.expect("an answer");
            let id = *id.get_or_insert(WriteId { session: welcome.sessions.session(0), number: 1 });
            let changes = vec![KeyChange::Delete { key: COUNTER.into() }];
            let request = OnceRequest {
                is_independent: false,
                id,
                is_repeated,
                write: AtomicWrite { conditions: Vec::new(), changes },
                turn: None,
            };
            match new.client.write_once(context(PATIENCE), request).await.expect("an answer") {
                Ok(OnceReply::Refused { op: NOT_OWNED, .. }) => {}
                // Another error, as after a change of the leader, promises nothing.
                other => {
                    return assert!(
                        !matches!(other, Ok(OnceReply::Done { .. })),
                        "a refused write has taken effect"
                    );
                }
            }
        }
    }

    /// A watch begins at the new group, with a position from before the move.
    async fn watch_late(&self, after: u64) {
        let (before, _) = self.add().await;
        self.move_to(TARGET).await;
        let (later, _) = self.add().await;
        let changes = self.client.watch(Scan::prefix(UNIT), Some(after)).map_ok(|change| change.revision);
        let seen = timeout(PATIENCE, changes.take(2).try_collect::<Vec<_>>()).await;
        assert_eq!(seen, Ok(Ok(vec![before, later])), "changes that a late watcher gets");
    }

    /// Keys expire at the source after they were copied.
    async fn expire_on_the_way(&self) {
        let end = CancellationToken::new();
        self.client.put(COUNTER, vec![0; 4_000]).await.expect("a put");
        self.operator.insist(RangeCommand::Limit(2 << 10)).await;
        let moving = async {
            sleep(Duration::from_secs(2)).await;
            self.move_to(TARGET).await;
            sleep(Duration::from_millis(250)).await;
            end.cancel();
        };
        futures::join!(follow_expiries(self.client.clone(), UNIT, end.clone()), moving);
        self.operator.insist(RangeCommand::Limit(64 << 20)).await;
    }

    /// The operator aborts a move while its source waits for the target, whose answer then comes.
    async fn abort_at(&self, phase: MovePhase) {
        self.stall_at(phase, self.operator.attempt(RangeCommand::Abort)).await;
    }

    /// A source that answered while it is frozen could show a key as expired that the target still has.
    async fn read_while_frozen(&self) {
        let is_frozen = || self.groups.owners().phase(FIRST_GROUP) == Some(MovePhase::Frozen);
        let reading = async {
            let was_frozen = is_frozen();
            let found = self.client.with_deadline(PATIENCE / 20).get(COUNTER).await;
            assert!(!(was_frozen && is_frozen() && found.is_ok()), "a frozen range answers a read");
        };
        self.stall_at(MovePhase::Frozen, reading).await;
    }

    /// Log time leaps at a frozen source. After a release, the target would wait as long for a key to expire.
    async fn leap_while_frozen(&self) {
        self.client.put_with_ttl(EXPIRING, "", Duration::from_secs(600)).await.expect("a put");
        self.stall_at(MovePhase::Frozen, self.groups.leap(FIRST_GROUP)).await;
        self.client.delete(EXPIRING).await.expect("a delete");
    }

    /// The target hears of an abort before it hears of the move. It must stay free for the next one.
    async fn overtake_the_begin(&self) {
        self.net.set_echoes(Echoes::LateBegins);
        self.start_move(TARGET).await;
        sleep(PATIENCE / 100).await;
        self.operator.attempt(RangeCommand::Abort).await;
        sleep(PATIENCE / 2).await;
        self.net.set_echoes(Echoes::Off);
        self.move_to(TARGET).await;
    }

    /// A read is admitted before its keys leave, runs while they are away, and ends after they have come back.
    async fn overtake_a_read(&self) {
        let [queued, finished] = [WorkStage::Queued, WorkStage::Finished]
            .map(|stage| SlowPool::hold("inventory::key_history", stage));
        let moving = async {
            timeout(PATIENCE, queued.reached()).await.expect("a read on another thread");
            self.move_to(TARGET).await;
            drop(queued);
            self.move_to(FIRST_GROUP).await;
            drop(finished);
        };
        let admin = self.client.admin();
        let (history, ()) = futures::join!(admin.key_history(COUNTER.as_bytes(), 1), moving);
        assert_eq!(history.expect("a history").revisions.len(), 1, "a late read misses its key");
    }

    /// A count is admitted before its keys leave, and runs after their deletion.
    async fn overtake_a_count(&self) {
        let queued = SlowPool::hold("inventory::usage", WorkStage::Queued);
        let moving = async {
            timeout(PATIENCE, queued.reached()).await.expect("a count on another thread");
            self.move_to(TARGET).await;
            drop(queued);
        };
        let admin = self.client.admin();
        let (usage, ()) = futures::join!(admin.prefix_usage(UNIT.as_bytes(), 1), moving);
        assert_eq!(usage.expect("a count").total.keys, 1, "a late count misses its key");
    }

    /// The source has listed the keys of its copy, and deletes them only after another leader has taken the range back.
    async fn overtake_the_cleaner(&self) {
        self.client.put(DELETED, "").await.expect("a put");
        let cleaning = SlowPool::hold("cleaner::clean", WorkStage::Finished);
        let moving = async {
            while timeout(PATIENCE / 10, cleaning.reached()).await.is_err() {
                self.start_move(TARGET).await;
            }
        };
        timeout(6 * PATIENCE, moving).await.expect("a cleaner on another thread");
        self.client.delete(DELETED).await.expect("a delete");
        // This must be refused, because the old copy still has the deleted key.
        self.start_move(FIRST_GROUP).await;
        sleep(PATIENCE / 20).await;
        let (admin, cleaner) = (self.client.admin(), self.groups.leader(FIRST_GROUP));
        let other = self.groups.nodes(FIRST_GROUP).into_iter().find(|node| *node != cleaner);
        // After an abort or an election, another node may be the one that is held up.
        let overtaking = async {
            admin.transfer_leader(other?).await.ok()?;
            self.move_to(FIRST_GROUP).await;
            admin.transfer_leader(cleaner).await.ok()
        };
        _ = timeout(PATIENCE, overtaking).await;
        drop(cleaning);
        sleep(PATIENCE / 20).await;
        assert_eq!(self.client.get(DELETED).await, Ok(None), "a deleted key is back");
        assert_eq!(self.add().await.1, 2, "a late delete has hit the next copy");
    }

    /// Keeps the answers of the target from a source in this phase, until `meanwhile` has ended.
    async fn stall_at(&self, phase: MovePhase, meanwhile: impl Future<Output = ()>) {
        let end = CancellationToken::new();
        // Without changes, the last round would not wait for the target.
        let adding = async {
            let mut sum = 1;
            while !end.is_cancelled() {
                sum = self.add().await.1;
            }
            sum
        };
        let stalling = async {
            _ = timeout(PATIENCE / 20, self.groups.owners().reaches(FIRST_GROUP, phase)).await;
            end.cancel();
            for from in self.groups.nodes(TARGET) {
                self.groups.nodes(FIRST_GROUP).into_iter().for_each(|to| self.net.cut(from, to));
            }
            meanwhile.await;
            self.net.heal();
        };
        let (sum, (), ()) = futures::join!(adding, stalling, self.start_move(TARGET));
        self.move_to(TARGET).await;
        assert_eq!(number(self.client.get(COUNTER).await.expect("a get").as_ref()), sum);
    }

    /// Increments the counter. Returns revision and sum.
    async fn add(&self) -> (u64, i64) {
        let (revision, sums) =
            self.client.commit_with_sums(Batch::new().add(COUNTER, 1)).await.expect("an addition");
        (revision, sums.into_iter().sum())
    }

    async fn start_move(&self, group: GroupId) {
        self.operator.attempt(RangeCommand::Move(KeySpan::prefix(UNIT.as_bytes()), group)).await;
    }

    async fn move_to(&self, group: GroupId) {
        self.operator.move_to(KeySpan::prefix(UNIT.as_bytes()), group).await;
    }
}
