//! Measurements of capacity and cost. They need optimised programs and an idle machine:
//!
//! ```sh
//! KV_PROGRAMS=$PWD/target/dist cargo test -p kv-tests --test end_to_end ranges::figures -- \
//!     --ignored --nocapture --test-threads 1
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use kv_api::ranges::{GroupId, GroupStatus, KeySpan, RangeCommand, StoreStatus};
use kv_client::{Bytes, Cause, Client, Scan};
use kv_tests::{Disk, files, number_from_env, programs};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Groups, is_idle, new_cluster, owns};

const RULE: &str = "data/";
const MIB: u64 = 1 << 20;
/// Maximum time for which the planner or GC may keep a test waiting.
const BACKGROUND_MAX: Duration = Duration::from_secs(900);
const SECOND: Duration = Duration::from_secs(1);

/// Returns a key. Consecutive numbers are spread evenly over the rule.
fn key(number: u64) -> String {
    format!("{RULE}{:016x}", number.reverse_bits())
}

/// Values of one length that differ, and do not compress.
struct Values(Bytes);

impl Values {
    fn new(bytes: u64) -> Self {
        let mut noise = vec![0; (bytes + MIB) as usize];
        StdRng::seed_from_u64(1).fill_bytes(&mut noise);
        Self(noise.into())
    }

    fn get(&self, number: u64) -> Bytes {
        self.0.slice((number % MIB) as usize..).slice(..self.0.len() - MIB as usize)
    }

    async fn write(&self, client: &Client, numbers: impl Iterator<Item = u64>, callers: usize) {
        let put = async |number| _ = client.put(key(number), self.get(number)).await.unwrap();
        stream::iter(numbers).for_each_concurrent(callers, put).await;
    }

    async fn verify(&self, client: &Client, numbers: impl Iterator<Item = u64>, callers: usize) {
        let get = async |number| {
            assert!(
                client.get(key(number)).await.unwrap().unwrap().bytes == self.get(number),
                "value {number}"
            );
        };
        stream::iter(numbers).for_each_concurrent(callers, get).await;
    }
}

/// Catches: a planner that leaves one disk full; a source that keeps the space of moved values; a drain that never ends.
///
/// `KV_DISK_MIB` sets the size of each of the three disks. The store gets twice as much.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and needs root and 6 GiB of disk space"]
async fn three_groups_store_twice_as_much_as_one_disk() {
    let (disk_mib, dir) = (number_from_env("KV_DISK_MIB", 2_048), tempfile::tempdir().unwrap());
    let clusters = Vec::from([1, 2, 3].map(|group| new_cluster(dir.path(), &programs().kvnode, group, 1)));
    let mount = |path: &Path| Disk::mount_image(path, tempfile::tempdir().unwrap(), disk_mib * MIB);
    let disks: Option<Vec<_>> = clusters.iter().map(|cluster| mount(&cluster.data_dir(1))).collect();
    let Some(_disks) = disks else { return };
    // `dir` must outlive the mounts.
    let groups = Groups::launch(clusters, tempfile::tempdir().unwrap());
    let (client, values, count, began) = (groups.client(), Values::new(MIB), 2 * disk_mib, Instant::now());
    let used = |group| files::disk_bytes(&groups.node(group).dir);
    let report = |what: &str, status: &StoreStatus| {
        let used = [1, 2, 3].map(|group| used(group) / MIB);
        println!("{:.0?}: {what}: live {:.1?} %, files {used:?} MiB", began.elapsed(), live_percents(status));
    };
    let wait_until = async |what: &str, holds: &dyn Fn(&StoreStatus) -> bool| {
        for waited in 1.. {
            let status = groups.status().await;
            if is_idle(&status) && holds(&status) {
                return report(what, &status);
            } else if waited % 30 == 0 {
                report(&format!("not yet {what} {:?}", status.reasons), &status);
            }
            assert!(SECOND * waited < BACKGROUND_MAX, "never {what}: {status:#?}");
            sleep(SECOND).await;
        }
    };

    values.write(&client, 0..count / 4, 4).await;
    groups.add_all().await;
    groups.allow(RULE, 0).await;
    report("groups added", &groups.status().await);
    let mut refusals = 0;
    for number in count / 4..count {
        // The writer can be faster than moves and GC.
        while let Err(error) = client.put(key(number), values.get(number)).await {
            refusals += 1;
            assert!(error.cause() == Some(Cause::DiskFull) && SECOND * refusals < BACKGROUND_MAX, "{error}");
            if refusals % 30 == 0 {
                let status = groups.status().await;
                report(&format!("full after {number} MiB {:?}", status.reasons), &status);
            }
            sleep(SECOND).await;
        }
    }
    report(&format!("{count} MiB written, with {refusals} s at a full disk"), &groups.status().await);
    let is_even = |percents: Vec<f64>| percents.iter().all(|a| percents.iter().all(|b| a - b <= 10.0));
    wait_until("balanced", &|status| is_even(live_percents(status))).await;
    values.verify(&client, 0..count, 4).await;

    let kept = count / 3;
    client.delete_keys(stream::iter(kept..count).map(|number| Ok(key(number).into()))).await.unwrap();
    groups.change(RangeCommand::Drain(3, true)).await;
    wait_until("drained", &|status| status.groups[&3].as_ref().is_ok_and(|group| group.owned.is_empty()))
        .await;
    wait_until("space returned", &|_| used(3) < disk_mib * MIB / 3).await;
    groups.change(RangeCommand::RemoveGroup(3)).await;
    groups.node(3).process.signal(kv_tests::Signal::KILL);
    values.verify(&client, 0..kept, 4).await;
    assert_eq!(client.count(Scan::all()).await, Ok(kept));
    report("removed", &groups.status().await);
}

/// Returns live bytes per capacity of each group; NaN if they are unknown.
fn live_percents(status: &StoreStatus) -> Vec<f64> {
    let percent = |group: &GroupStatus| Some(100.0 * group.live_bytes? as f64 / group.capacity_bytes as f64);
    status.groups.values().map(|group| group.as_ref().ok().and_then(percent).unwrap_or(f64::NAN)).collect()
}

/// Catches: a mover that idles between its pages, or ignores its limit; a long freeze.
///
/// `KV_MOVE_MIB`, `KV_LIMIT_MIB` (per second), `KV_VALUE_BYTES` and `KV_NODES` (of each group) set the sizes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn move_runs_at_its_limit_and_hardly_pauses_writes() {
    let (mib, limit) = (number_from_env("KV_MOVE_MIB", 512), number_from_env("KV_LIMIT_MIB", 64));
    let value_bytes = number_from_env("KV_VALUE_BYTES", 100 << 10);
    let groups = Groups::start(2, number_from_env("KV_NODES", 1)).await;
    groups.change(RangeCommand::Pause(true)).await;
    groups.change(RangeCommand::Limit(limit * MIB)).await;
    groups.allow(RULE, 0).await;
    let (client, values, count) = (groups.client(), Values::new(value_bytes), mib * MIB / value_bytes);
    values.write(&client, 0..count, 32).await;
    let (span, mut results) = (KeySpan::prefix(RULE.as_bytes()), Vec::new());
    for target in [2, 1, 2, 1] {
        let end = CancellationToken::new();
        let writing = tokio::spawn(longest_put(client.clone(), end.clone()));
        let began = Instant::now();
        groups.change(RangeCommand::Move(span.clone(), target)).await;
        groups.wait_until(|status| owns(status, target, &span)).await;
        let rate = mib as f64 / began.elapsed().as_secs_f64();
        groups.wait_until(is_idle).await;
        end.cancel();
        let (percent, pause) = (100.0 * rate / limit as f64, writing.await.unwrap());
        println!(
            "{mib} MiB to group {target}: {rate:.1} MiB/s, {percent:.0} % of the limit; longest put {pause:.0?}"
        );
        results.push((percent, pause));
    }
    values.verify(&client, 0..count, 32).await;
    assert!(results.iter().all(|(percent, pause)| (80.0..110.0).contains(percent) && *pause < SECOND / 2));
}

async fn longest_put(client: Client, end: CancellationToken) -> Duration {
    let mut longest = Duration::ZERO;
    for number in (0..1_000).cycle().take_while(|_| !end.is_cancelled()) {
        let began = Instant::now();
        client.put(format!("{}+", key(number)), "short").await.unwrap();
        longest = longest.max(began.elapsed());
        sleep(Duration::from_millis(2)).await;
    }
    longest
}

/// Prints the processor time of all nodes for each call. Catches: work that one group does for the calls of the others.
///
/// Processes that share processors slow each other down. So besides one store of 1 to 8 groups, eight nodes form stores of
/// each size. Each run starts new nodes. `KV_CALLS`, `KV_RUNS` and `KV_VALUE_BYTES` set the load.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn each_group_does_its_share_of_an_even_load() {
    let calls = number_from_env("KV_CALLS", 8_000);
    let values = Values::new(number_from_env("KV_VALUE_BYTES", 4 << 10));
    let layouts = [(1, 1), (1, 2), (1, 4), (1, 8), (2, 4), (4, 2), (8, 1)];
    // The microseconds of each node for a call, in each run.
    let mut runs: BTreeMap<_, Vec<Vec<f64>>> = BTreeMap::new();
    for (count, groups) in layouts.repeat(number_from_env("KV_RUNS", 5) as usize) {
        let stores = join_all((0..count).map(|_| evenly_divided(groups))).await;
        let clients = Vec::from_iter(stores.iter().map(Groups::client));
        let nodes = || stores.iter().flat_map(|store| (1..=groups).map(|group| store.node(group)));
        let times = || nodes().map(|node| files::processor_time(node.process.id()));
        let loads = [("one caller", 1, calls), ("16 callers per node", 16 * nodes().count(), 4 * calls)];
        for (load, callers, calls) in loads {
            for kind in ["put", "get"] {
                let call = async |turn: u64| {
                    let (client, number) = (&clients[(turn % count) as usize], turn / count);
                    match kind {
                        "put" => values.write(client, number..=number, 1).await,
                        _ => values.verify(client, number..=number, 1).await,
                    }
                };
                let before = Vec::from_iter(times());
                stream::iter(0..calls).for_each_concurrent(callers, call).await;
                let spent = times().zip(before).map(|(after, before)| (after - before).as_micros() as f64);
                let run = spent.map(|micros| micros / calls as f64).collect();
                runs.entry((load, kind, count, groups)).or_default().push(run);
            }
        }
    }
    let mut is_even = true;
    for ((load, kind, count, groups), runs) in runs {
        let (micros, nodes) = (Vec::from_iter(runs.iter().map(|run| run.iter().sum::<f64>())), runs[0].len());
        let total: f64 = micros.iter().sum();
        let share = |node: usize| 100.0 * runs.iter().map(|run| run[node]).sum::<f64>() / total;
        let shares = Vec::from_iter((0..nodes).map(share));
        println!("{load}, {count} x {groups} groups: {micros:.0?} µs for each {kind}; shares {shares:.1?} %");
        is_even &= shares.iter().all(|share| (50.0..150.0).contains(&(share * nodes as f64)));
    }
    assert!(is_even);
}

/// Starts groups of one node, each with an equal part of the keys.
async fn evenly_divided(count: GroupId) -> Groups {
    let groups = Groups::start(count, 1).await;
    groups.allow(RULE, 0).await;
    groups.change(RangeCommand::Pause(true)).await;
    for group in 2..=count {
        let from = format!("{RULE}{:x}", 16 / count * (group - 1)).into();
        groups.move_to(KeySpan { from, ..KeySpan::prefix(RULE.as_bytes()) }, group).await;
    }
    groups.change(RangeCommand::Pause(false)).await;
    groups
}
