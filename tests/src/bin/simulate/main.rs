//! Simulation of a whole cluster with its network and disks, in one process, one thread and simulated time.
//! The seed decides everything that happens.
//!
//! `simulate SEED` runs one seed. It exits with 0 if all answers to clients were consistent. `--show` prints
//! every event, and the log of the nodes. These flags run one scenario instead of random faults:
//! - `--kill-leader` and `--kill-leader-and-resume`: see [`resume`];
//! - `--cut-off-leader`: see [`lease`];
//! - `--hold-lock`: see [`clocks`];
//! - `--stop-leaders`: see [`stops`];
//! - `--restore-copies`: see [`restored`];
//! - `--first-member-misses-bootstrap`, `--late-member-misses-bootstrap` and `--bootstrap-twice`: see [`bootstrap`];
//! - `--lose-first-bootstrap` and `--lose-new-member`: see [`bootstrap`];
//! - `--count` and `--lose-answers`: see [`once`];
//! - `--upload`: see [`uploads`];
//! - `--outcomes`: see [`outcomes`];
//! - `--watch`: see [`watchers`];
//! - `--flip-bits`: see [`bit_rot`];
//! - `--damage`: see [`damage`];
//! - `--cold`: see [`cold`];
//! - `--ranges`: see [`ranges`];
//! - `--two-sites`: see [`sites`];
//! - `--weeks`: see [`weeks`].
//!
//! With `--own-settings`, the nodes differ in their settings, as they always do with `--damage`.
//!
//! Modules in reading order: [`machine`] (real time), [`clocks`] (what the machines take for it), [`net`], [`disk`],
//! [`exec`] (engine workers), [`pool`], [`settings`], [`check`] and [`checksums`] (invariants), [`cluster`], [`workload`]
//! (clients), [`history`] (check of the answers), [`faults`], [`operator`] (repairs after faults).

mod bit_rot;
mod bootstrap;
mod check;
mod checksums;
mod clocks;
mod cluster;
mod cold;
mod damage;
mod disk;
mod exec;
mod faults;
mod history;
mod lease;
mod machine;
mod net;
mod once;
mod operator;
mod outcomes;
mod pool;
mod ranges;
mod restored;
mod resume;
mod rng;
mod settings;
mod sites;
mod stops;
mod trace;
mod uploads;
mod values;
mod watchers;
mod weeks;
mod workload;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use bootstrap::Straggler;
use cluster::{Cluster, NODES};
use net::Net;
use rng::Rng;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;
use trace::note;
use workload::{ALL_EXPIRED_AFTER, CLIENT_HOSTS, SharedHistory, User};

/// Real time after which a run counts as failed. A run normally takes a few seconds.
const REAL_TIME_MAX: Duration = Duration::from_secs(900);
/// Number of rounds of faults in a run.
const ROUNDS: u64 = 6;
/// Round from which an absent node may start. In some runs, one node is absent at first.
const LATE_ROUND: u64 = 3;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let Some(Ok(seed)) = args.first().map(|seed| seed.parse::<u64>()) else {
        eprintln!(
            "usage: simulate SEED [--kill-leader | --kill-leader-and-resume | --cut-off-leader | --hold-lock | \
             --stop-leaders | --restore-copies | --first-member-misses-bootstrap | --late-member-misses-bootstrap | \
             --bootstrap-twice | --lose-first-bootstrap | --lose-new-member | --two-sites | --count | \
             --lose-answers | --upload | --outcomes | --watch | --flip-bits | --damage | --cold | --ranges | \
             --weeks] [--own-settings] [--show]"
        );
        return ExitCode::from(2);
    };
    let given = |flag: &str| args.iter().any(|arg| arg == flag);
    if given("--show") {
        trace::show();
    }
    if given("--own-settings") {
        settings::vary_by_node(seed);
    }
    trace::start_log();
    machine::seed(seed);
    machine::end_after(REAL_TIME_MAX);
    end_on_panic();
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("simulate: no runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    if given("--kill-leader") || given("--kill-leader-and-resume") {
        let resume = given("--kill-leader-and-resume");
        let disks = runtime.block_on(resume::kill_a_leader_before_its_write(seed, resume));
        println!("contents={}", if check::differ(&check::contents(disks)) { "different" } else { "same" });
    } else if given("--cut-off-leader") {
        runtime.block_on(lease::cut_off_a_leader(seed));
    } else if given("--hold-lock") {
        runtime.block_on(clocks::hold_a_lock(seed));
    } else if given("--stop-leaders") {
        runtime.block_on(stops::stop_leaders(seed));
    } else if given("--restore-copies") {
        let has_diverged = runtime.block_on(restored::restore_copies(seed));
        println!("diverged={}", u8::from(has_diverged));
    } else if given("--first-member-misses-bootstrap") {
        runtime.block_on(bootstrap::miss_the_bootstrap(seed, Straggler::FirstMember));
    } else if given("--late-member-misses-bootstrap") {
        runtime.block_on(bootstrap::miss_the_bootstrap(seed, Straggler::Late));
    } else if given("--bootstrap-twice") {
        runtime.block_on(bootstrap::bootstrap_twice(seed));
    } else if given("--lose-first-bootstrap") {
        runtime.block_on(bootstrap::lose_the_first_bootstrap(seed));
    } else if given("--lose-new-member") {
        runtime.block_on(bootstrap::lose_the_entry_that_adds_a_node(seed));
    } else if given("--count") {
        runtime.block_on(once::count(seed));
    } else if given("--lose-answers") {
        runtime.block_on(once::lose_answers(seed));
    } else if given("--upload") {
        runtime.block_on(uploads::upload(seed));
    } else if given("--outcomes") {
        runtime.block_on(outcomes::compare_with_effects(seed));
    } else if given("--watch") {
        runtime.block_on(watchers::follow(seed));
    } else if given("--flip-bits") {
        println!("damaged={}", runtime.block_on(bit_rot::flip_bits(seed)));
    } else if given("--damage") {
        println!("{}", runtime.block_on(damage::flip_bits_under_entries(seed)));
    } else if given("--cold") {
        runtime.block_on(cold::use_object_store(seed));
    } else if given("--ranges") {
        runtime.block_on(ranges::move_under_faults(seed));
    } else if given("--weeks") {
        machine::end_after(weeks::REAL_TIME_MAX);
        runtime.block_on(weeks::run(seed));
    } else if given("--two-sites") {
        runtime.block_on(sites::write_through_a_tunnel(seed));
    } else {
        runtime.block_on(run(seed));
    }
    let (events, hash) = trace::digest();
    println!("seed={seed} simulated_s={:.1} events={events} trace={hash:016x}", machine::now().as_secs_f64());
    // Tasks of killed nodes may never end, so do not wait for them.
    runtime.shutdown_background();
    ExitCode::SUCCESS
}

fn runtime() -> std::io::Result<Runtime> {
    let no_threads = || {
        eprintln!("simulate: a second thread was started; run blocking code through kvnode's `blocking`");
        std::process::abort();
    };
    Builder::new_current_thread().enable_all().on_thread_start(no_threads).build()
}

/// Makes every panic end the process with code 1, also a panic in a task of a node.
fn end_on_panic() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print_panic(info);
        let (events, hash) = trace::digest();
        eprintln!("simulate: failed at {:?} after {events} events, trace {hash:016x}", machine::now());
        eprintln!("repeat the run, with each event: {}", command());
        std::process::exit(1);
    }));
}

/// Returns the command that repeats this run and shows each event.
fn command() -> String {
    let bug = std::env::var("KV_PLANTED_BUG").map_or(String::new(), |bug| format!("KV_PLANTED_BUG='{bug}' "));
    let release = if cfg!(debug_assertions) { "" } else { "--release " };
    let args: Vec<_> = std::env::args().skip(1).filter(|arg| arg != "--show").collect();
    format!("{bug}cargo run {release}-p kv-tests --bin simulate -- {} --show", args.join(" "))
}

async fn run(seed: u64) {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    let (rng, clock_rng) = (Rng::new(seed, "faults"), Rng::new(seed, "clocks"));
    let alone = rng.one_in(4);
    match rng.pick(&NODES) {
        Some(id) if alone => cluster.begin_alone(id),
        // This node starts only after several rounds.
        Some(id) if rng.one_in(4) => cluster.absent = Some(id),
        _ => {}
    }
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let history = SharedHistory::default();
    let users = CLIENT_HOSTS.map(|host| Arc::new(User::new(seed, &net, host, history.clone())));
    let users: Vec<_> = users.collect();
    for (number, round) in (0..).zip(faults::plan(&rng, ROUNDS, alone)) {
        if number == LATE_ROUND {
            cluster.absent = None;
        }
        let stop = CancellationToken::new();
        let working: Vec<_> =
            users.iter().map(|user| tokio::spawn(user.clone().work(stop.clone()))).collect();
        if number == 0 {
            faults::start_one_by_one(&mut cluster, &rng).await;
        } else {
            clocks::disturb(&mut cluster, &clock_rng).await;
        }
        faults::strike(&mut cluster, &rng, &round).await;
        stop.cancel();
        futures::future::join_all(working).await;
        cluster.start_all().await;
        if let Some(user) = users.first() {
            // Writes may stay impossible only if a disk was lost while the cluster was bootstrapped. At that time,
            // no write is acknowledged yet.
            while !user.write_until_acknowledged().await {
                assert_eq!(history.lock().acknowledged, 0, "all nodes run, but nothing can be written");
                operator::begin_again(&mut cluster).await;
            }
            operator::bring_back_nodes(&mut cluster, &rng).await;
            user.read_all().await;
            let mapped = users.last().unwrap_or(user);
            assert!(mapped.write_until_acknowledged().await, "a client behind port mappings finds no leader");
        }
    }
    // Wait until all values with a time to live have expired. Otherwise the nodes that stop last could reach
    // a later log time and hold fewer values than the others.
    tokio::time::sleep(ALL_EXPIRED_AFTER).await;
    if let Some(user) = users.first() {
        user.read_all().await;
    }
    check::converge(cluster.running()).await;
    watching.abort();
    note!("everything is read and the same everywhere");
    let (replaced, joined, left) = (cluster.watch().disks_replaced(), cluster.joined(), cluster.removed);
    let cluster_watch = cluster.watch().clone();
    let disks = cluster.stop().await;
    let snapshots: usize = disks.values().map(check::installs).sum();
    check::assert_same_contents(disks);
    let history = history.lock();
    let checksums = cluster_watch.checksums_compared();
    let (acknowledged, unknown, reads) = (history.acknowledged, history.unknown, history.reads);
    println!(
        "acknowledged={acknowledged} unknown={unknown} reads={reads} snapshots={snapshots} \
         disks_replaced={replaced} joined={joined} left={left} checksums={checksums}"
    );
}
