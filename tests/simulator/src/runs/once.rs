//! Scenarios in which each write must take effect exactly once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_client::{Batch, Client, Error, Scan, Value};
use kv_tests::wait;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, MACHINES, NODES};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::settings::addresses;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;
use crate::{check, faults, operator};

const ROUNDS: u64 = 4;
/// Number of tasks that share a client, so that it combines their additions.
const TASKS: u64 = 2;
const COUNTERS: [&str; 3] = ["added", "updated", "counted"];
const ACCOUNTS: u64 = 3;
/// More than the time for which the cluster remembers a session.
const TWO_HOURS: Duration = Duration::from_secs(7_200);

/// What the clients were told.
#[derive(Default)]
struct Told {
    /// Number of acknowledged increments of each counter, and of those with an unknown outcome.
    increments: [(i64, i64); COUNTERS.len()],
    /// Results of the additions.
    sums: BTreeSet<i64>,
    /// Jobs that were taken from the queue.
    jobs: BTreeSet<Vec<u8>>,
    /// True once sessions have expired. Before, no outcome may be unknown.
    may_be_unknown: bool,
}

/// Returns a client with a long deadline.
pub fn client(seed: u64, net: &Net, host: Host) -> Client {
    let builder = Client::builder().seed(seed ^ host).deadline(Duration::from_secs(600));
    let builder = builder.endpoints(MACHINES.into_iter().flat_map(addresses));
    builder.dialer(net.start_machine(host)).build().expect("a client")
}

/// Starts a cluster, and waits until its sessions are on.
pub async fn start(seed: u64) -> (Cluster, Vec<Client>, tokio::task::JoinHandle<()>) {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.start_all().await;
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let clients: Vec<_> = CLIENT_HOSTS.map(|host| client(seed, &net, host)).collect();
    for client in &clients {
        client.add("first", 1).await.expect("sessions are on");
    }
    (cluster, clients, watching)
}

/// Clients count in three ways, move amounts between accounts and work off a queue, under random faults. In some runs, all
/// sessions expire in between.
pub async fn count(seed: u64) {
    let (mut cluster, clients, watching) = start(seed).await;
    let (rng, counters) = (Rng::new(seed, "faults"), Counters::new("", usize::MAX));
    let (end, mut working) = (CancellationToken::new(), JoinSet::new());
    for (number, client) in clients.iter().cycle().take(clients.len() * TASKS as usize).enumerate() {
        working.spawn(counters.clone().work(
            client.clone(),
            Rng::new(seed, &format!("task{number}")),
            end.clone(),
        ));
    }
    let is_alone = false;
    for round in
        faults::plan(&rng, ROUNDS + 2, is_alone).iter().skip(rng.range(0..3) as usize).take(ROUNDS as usize)
    {
        faults::strike(&mut cluster, &rng, round).await;
        operator::bring_back_nodes(&mut cluster, &rng).await;
        if rng.one_in(6) {
            counters.allow_unknown();
            expire_sessions(&cluster).await;
        }
    }
    end.cancel();
    working.join_all().await;
    let client = clients.first().expect("a client");
    let (done, unknown) = counters.check(client).await;
    check::converge(cluster.running()).await;
    watching.abort();
    check::assert_same_contents(cluster.stop().await);
    println!("increments={done} unknown={unknown}");
}

/// Moves log time two hours ahead.
pub async fn expire_sessions(cluster: &Cluster) {
    note!("two hours pass");
    let leader = cluster.leader();
    cluster.clock(leader).set_ahead(TWO_HOURS);
    let node = cluster.running().lock().get(&leader).cloned();
    if let Some(node) = node {
        note!("log time follows: {:?}", node.raft.trust_clock().await);
    }
}

pub fn number(value: Option<&Value>) -> i64 {
    value.and_then(|value| kv_lsm::parse_counter(&value.bytes)).unwrap_or(0)
}

/// Counters, accounts and a queue. Clones share them.
#[derive(Clone)]
pub struct Counters {
    /// Prefix of all keys.
    unit: &'static str,
    value_bytes_max: usize,
    told: Arc<Mutex<Told>>,
}

impl Counters {
    pub fn new(unit: &'static str, value_bytes_max: usize) -> Self {
        Self { unit, value_bytes_max, told: Arc::default() }
    }

    /// Accepts unknown outcomes from now on, because sessions expire.
    pub fn allow_unknown(&self) {
        self.told.lock().may_be_unknown = true;
    }

    /// Checks the sums after all work has ended. Returns the numbers of acknowledged and of unknown increments.
    pub async fn check(&self, client: &Client) -> (i64, i64) {
        let increments = self.told.lock().increments;
        for (key, (done, unknown)) in self.keys().into_iter().zip(increments) {
            let count = number(client.get(&key).await.expect("a counter").as_ref());
            assert!(
                (done..=done + unknown).contains(&count),
                "{key} is {count} after {done} increments, {unknown} unknown"
            );
        }
        assert_eq!(self.total(client).await, Ok(0), "sum of the accounts");

        increments.into_iter().fold((0, 0), |sums, (done, unknown)| (sums.0 + done, sums.1 + unknown))
    }

    fn keys(&self) -> [String; COUNTERS.len()] {
        COUNTERS.map(|name| format!("{}{name}", self.unit))
    }

    /// Makes one call after the other until `end` is cancelled.
    pub async fn work(self, client: Client, rng: Rng, end: CancellationToken) {
        while !end.is_cancelled() {
            let kind = rng.range(0..7) as usize;
            let result = self.call(&client, kind, &rng).await;
            note!("call {kind} ends: {result:?}");
            {
                let told = &mut *self.told.lock();
                let is_unknown = result.as_ref().is_err_and(Error::may_have_happened);
                // A full disk ends the attempts of a write.
                let is_full = result.as_ref().is_err_and(|error| error.to_string().contains("disk"));
                let is_expected = result.is_ok() || is_full || told.may_be_unknown && is_unknown;
                assert!(is_expected, "call {kind} has failed: {result:?}");
                if let Some((done, unknown)) = told.increments.get_mut(kind) {
                    *done += i64::from(result.is_ok());
                    *unknown += i64::from(is_unknown);
                }
            }
            sleep(rng.millis(0..400)).await;
        }
    }

    async fn call(&self, client: &Client, kind: usize, rng: &Rng) -> Result<(), Error> {
        let (Self { unit, told, .. }, [added, updated, counted]) = (self, &self.keys());
        match kind {
            0 => {
                let sum = client.add(added, 1).await?;
                assert!(told.lock().sums.insert(sum), "two additions have the sum {sum}");
            }
            1 => drop(client.update(updated, |value| (number(value) + 1).to_string()).await?),
            2 => {
                // A long value, so that the client asks for the answer before it repeats the write.
                let padding = if rng.one_in(8) { self.value_bytes_max.min(70_000) } else { 0 };
                let increment = async |t: kv_client::Transaction| {
                    t.put(counted, (number(t.get(counted).await?.as_ref()) + 1).to_string());
                    t.put(format!("{unit}padding"), vec![0; padding]);
                    Ok(())
                };
                client.transaction(increment).await?;
            }
            3 => {
                let [from, to] = [(); 2].map(|()| format!("{unit}account/{}", rng.range(0..ACCOUNTS)));
                let transfer = async |t: kv_client::Transaction| {
                    for (account, amount) in [(&from, -7), (&to, 7)] {
                        t.put(account, (number(t.get(account).await?.as_ref()) + amount).to_string());
                    }
                    Ok(())
                };
                client.transaction(transfer).await?;
            }
            4 => assert_eq!(self.total(client).await?, 0, "sum of the accounts"),
            5 => drop(
                client
                    .commit(Batch::new().put(format!("{unit}job/{:016x}", rng.range(0..u64::MAX)), "work"))
                    .await?,
            ),
            _ => {
                let take = async |t: kv_client::Transaction| {
                    let job =
                        t.scan(Scan::prefix(format!("{unit}job/")).limit(1)).await?.pop().map(|job| job.key);
                    job.iter().for_each(|job| t.delete(job));
                    Ok(job)
                };
                let job = client.transaction(take).await?;
                assert!(job.is_none_or(|job| told.lock().jobs.insert(job.to_vec())), "a job was taken twice");
            }
        }
        Ok(())
    }

    /// Returns the sum of all accounts, which it reads one by one.
    async fn total(&self, client: &Client) -> Result<i64, Error> {
        let sum = async |t: kv_client::Transaction| {
            let mut sum = 0;
            for account in 0..ACCOUNTS {
                sum += number(t.get(format!("{}account/{account}", self.unit)).await?.as_ref());
            }
            Ok(sum)
        };
        client.transaction(sum).await
    }
}

/// What happens between a write and its repetition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meanwhile {
    NewLeader,
    FlushAndBlackout,
    Snapshot,
    TwoHours,
}

/// Loses the answers to additions. Each must count once, whatever happens before it is repeated.
pub async fn lose_answers(seed: u64) {
    let (mut cluster, clients, watching) = start(seed).await;
    let (writer, other) = (clients.first().expect("a client"), clients.last().expect("a client"));
    let (host, net, rng) = (CLIENT_HOSTS.start, cluster.net.clone(), Rng::new(seed, "values"));
    let cases = [Meanwhile::NewLeader, Meanwhile::FlushAndBlackout, Meanwhile::Snapshot, Meanwhile::TwoHours];
    for (expected, meanwhile) in (1..).zip(cases) {
        note!("an answer is lost; meanwhile: {meanwhile:?}");
        writer.add("first", 1).await.expect("a connection to the leader");
        let leader = cluster.leader();
        let follower = NODES.into_iter().find(|id| *id != leader).expect("a follower");
        if meanwhile == Meanwhile::Snapshot {
            cluster.kill(follower);
        }
        NODES.into_iter().for_each(|id| net.cut(id, host));
        let writer = writer.clone();
        let adding = tokio::spawn(async move { writer.add("count", 1).await });
        let read_count = async || number(other.get("count").await.expect("a counter").as_ref());
        wait().until(read_count, |count| *count >= expected).await;
        match meanwhile {
            Meanwhile::NewLeader => {}
            Meanwhile::FlushAndBlackout | Meanwhile::Snapshot => {
                for number in 0..400 {
                    let value: Vec<u8> =
                        (0..125).flat_map(|_| rng.range(0..u64::MAX).to_le_bytes()).collect();
                    other.put(format!("filler/{}", number % 20), value).await.expect("a put");
                }
                sleep(Duration::from_secs(20)).await;
            }
            Meanwhile::TwoHours => expire_sessions(&cluster).await,
        }
        cluster.start_all().await;
        check::converge(cluster.running()).await;
        NODES.into_iter().for_each(|id| cluster.kill(id));
        net.heal();
        cluster.start_all().await;
        let added = adding.await.expect("no panic");
        assert_eq!(read_count().await, expected, "{meanwhile:?}: the write took effect twice");
        match meanwhile {
            Meanwhile::TwoHours => assert!(matches!(added, Err(Error::Unknown(_))), "{added:?}"),
            _ => assert_eq!(added, Ok(expected), "{meanwhile:?}"),
        }
        let sessions: BTreeSet<_> =
            cluster.running().lock().values().map(|node| node.store.session_count()).collect();
        assert!(meanwhile != Meanwhile::Snapshot || sessions.len() == 1, "the nodes have different sessions");
    }
    assert_eq!(writer.add("count", 1).await, Ok(5), "a write after its session has expired");
    check::converge(cluster.running()).await;
    watching.abort();
    let disks = cluster.stop().await;
    assert!(disks.values().map(check::installs).sum::<usize>() > 0, "no snapshot was sent");
    check::assert_same_contents(disks);
}
