//! Counters, accounts and a queue stay exact while nodes are killed, cut off and replaced.
//!
//! `KV_INCREMENTS` sets the increments of each task and counter, and `KV_KILLS` the number of kills.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::TryStreamExt as _;
use kv_client::{Batch, Client, Error, Scan, Transaction, Value};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::{IDS, PassedBytes, next_node, number_from_env};
use tokio::sync::watch;
use tokio::task::JoinSet;

const TASKS: u64 = 8;
const ACCOUNTS: u64 = 10;

pub fn number(value: Option<&Value>) -> i64 {
    value.map_or(0, |value| kv_lsm::parse_counter(&value.bytes).unwrap())
}

/// Tasks that each repeat all kinds of work. In each round, a task increments three counters. In some, it also makes a
/// transfer, or adds a job and does one.
struct Work {
    client: Client,
    increments: u64,
    tasks: JoinSet<()>,
    /// Number of finished rounds.
    rounds: watch::Receiver<u64>,
    /// Number of transfers, and of jobs.
    counts: Arc<[AtomicU64; 2]>,
}

impl Work {
    fn start(cluster: &SimulatedCluster) -> Self {
        let client = || cluster.client().with_deadline(Duration::from_secs(60));
        let increments = number_from_env("KV_INCREMENTS", 24);
        let (finished, rounds) = watch::channel(0);
        let (mut tasks, counts) = (JoinSet::new(), Arc::<[AtomicU64; 2]>::default());
        for task in 0..TASKS {
            let (client, finished, counts) = (client(), finished.clone(), counts.clone());
            tasks.spawn(async move {
                for round in 0..increments {
                    work(&client, task, round, &counts).await.unwrap();
                    finished.send_modify(|rounds| *rounds += 1);
                }
            });
        }
        Self { client: client(), increments, tasks, rounds, counts }
    }

    /// Waits until this part of the work is done.
    async fn wait_for(&mut self, part: u64, parts: u64) {
        let goal = TASKS * self.increments * part / parts;
        self.rounds.wait_for(|rounds| *rounds >= goal).await.unwrap();
    }

    async fn check(self) {
        self.tasks.join_all().await;
        let (client, [transfers, jobs]) =
            (self.client, self.counts.each_ref().map(|count| count.load(Ordering::Relaxed)));
        for key in ["added", "updated", "counted"] {
            assert_eq!(
                number(client.get(key).await.unwrap().as_ref()) as u64,
                TASKS * self.increments,
                "{key}"
            );
        }
        assert_eq!(number(client.get("transfers").await.unwrap().as_ref()) as u64, transfers);
        assert_eq!(client.transaction(total).await, Ok(0));
        assert_eq!(client.count(Scan::prefix("job/")).await, Ok(0));
        let done: Vec<_> = client.scan(Scan::prefix("done/")).try_collect().await.unwrap();
        assert_eq!(done.len() as u64, jobs);
        assert!(done.iter().all(|job| job.value.as_deref() == Some(b"1")), "a job was done twice");
    }
}

async fn work(
    client: &Client,
    task: u64,
    round: u64,
    [transfers, jobs]: &[AtomicU64; 2],
) -> Result<(), Error> {
    client.add("added", 1).await?;
    client.update("updated", |value| (number(value) + 1).to_string()).await?;
    client.transaction(async |t| add_in(&t, "counted", 1).await).await?;
    if round.is_multiple_of(2) {
        let [from, to] = [task + round, task * round].map(|number| format!("account/{}", number % ACCOUNTS));
        client
            .transaction(async |t| {
                add_in(&t, &from, -5).await?;
                add_in(&t, &to, 5).await?;
                add_in(&t, "transfers", 1).await
            })
            .await?;
        transfers.fetch_add(1, Ordering::Relaxed);
    }
    if round % 8 < 3 {
        client.commit(Batch::new().put(format!("job/{round:05}-{task}"), "work")).await?;
        jobs.fetch_add(1, Ordering::Relaxed);
        client.transaction(do_job).await?;
    }
    if round % 8 == 7 {
        assert_eq!(client.transaction(total).await?, 0, "sum of the accounts");
    }
    Ok(())
}

async fn add_in(t: &Transaction, key: &str, summand: i64) -> Result<(), Error> {
    t.put(key, (number(t.get(key).await?.as_ref()) + summand).to_string());
    Ok(())
}

async fn do_job(t: Transaction) -> Result<(), Error> {
    let job = t.scan(Scan::prefix("job/").limit(1)).await?.pop().unwrap();
    t.delete(&job.key);
    add_in(&t, &format!("done/{}", job.key.escape_ascii()), 1).await
}

async fn total(t: Transaction) -> Result<i64, Error> {
    let accounts = t.scan(Scan::prefix("account/")).await?;
    Ok(accounts.iter().map(|account| kv_lsm::parse_counter(account.value.as_ref().unwrap()).unwrap()).sum())
}

/// Catches: a write that is lost or applied twice because its node was killed before the answer.
#[test]
fn work_stays_exact_while_a_single_node_is_killed() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        let kills = number_from_env("KV_KILLS", 4);
        let mut work = Work::start(&node);
        for kill in 1..=kills {
            work.wait_for(kill, kills + 1).await;
            node.kill(1);
            node.launch(1).await;
        }
        work.check().await;
    });
}

/// Catches: the same after changes of the leader; a new member that lacks the sessions.
#[test]
#[ignore = "a stress test: `.ci/long` runs it"]
fn work_stays_exact_while_nodes_are_killed_cut_off_and_replaced() {
    simulate(async |world| {
        let cluster = world.nodes(3).setting("engine.memtable_flush_bytes", "64KiB");
        let mut cluster = cluster.setting("raft.retained_log_bytes", "64KiB").start().await;
        let kills = number_from_env("KV_KILLS", 4);
        let mut work = Work::start(&cluster);
        for kill in 1..=kills {
            work.wait_for(kill, kills + 2).await;
            let leader = cluster.leader().await;
            if kill % 4 == 2 {
                // The entries of the leader arrive, but it never learns that they are committed.
                for follower in IDS.filter(|id| *id != leader) {
                    world.net().limit(leader, follower, PassedBytes::Requests);
                    world.net().limit(follower, leader, PassedBytes::Nothing);
                }
                cluster.leader_after(leader).await;
                world.net().heal();
            }
            if kill % 4 == 3 {
                cluster.kill_all()
            } else {
                cluster.kill(leader)
            }
            cluster.launch_all().await;
        }
        work.wait_for(kills + 1, kills + 2).await;
        cluster.replace_disk(next_node(cluster.leader().await)).await;
        work.check().await;
        cluster.stop().await;
    });
}
