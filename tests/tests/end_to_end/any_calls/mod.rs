//! No request stops a node: generated calls of all methods of the services `Kv` and `Admin`.
//!
//! ```text
//! round   a new directory, and four runs of its node
//! run     start with random settings -> concurrent calls -> SIGKILL or SIGTERM
//!         the store has ranges from the second run on
//!         a learner joins for the last two runs, with other settings
//! end     both nodes have equal contents, and both directories pass `kvadmin check`
//! ```
//! `KV_CALLS` sets the number of calls. The seed fixes all random choices, but not the order of concurrent calls. So a
//! failure prints the last calls.

mod arguments;
mod calls;
mod objects_only;
mod tally;
mod versions;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::disks::DiskChange;
use kv_api::kv::KvRequest;
use kv_api::members::MemberChange;
use kv_api::ranges::{RangeCommand, UnitRule};
use kv_api::transport::client::too_long;
use kv_api::transport::{Service, context};
use kv_tests::{
    Cluster, Launch, NO_NODE, Node, files, kvadmin, noise, number_from_env, programs, seed, wait,
};
use parking_lot::Mutex;
use tarpc::client::Channel;
use tokio::net::TcpListener;
use tokio::task::{JoinSet, block_in_place};

use self::arguments::{ArgumentPools, FEW_OPS, OwnPlaces};
use self::calls::{AnyCall, LEARNER, RULE, single_change, token};
use self::tally::{CallTally, outcome_of, start_of};
use kv_api::transport::TcpDialer;
use kv_tests::calls::{PATIENCE, ask, open};

/// Maximum number of calls in a round.
const ROUND_CALLS_MAX: u64 = 40_000;
/// Key of the first uploads.
const UPLOADED: &str = "first";
/// Calls of each run, in eighths of its round, and true if the learner takes part. It makes a write twice as expensive.
const RUNS: [(u64, bool); 4] = [(3, false), (3, false), (1, true), (1, true)];
/// Number of calls of the service `Admin` in a run. Many of them read or write all files.
const ADMIN_CALLS: u64 = 100;
/// Maximum number of further calls while a kind has not succeeded. A time limit would fail on a busy machine.
const FURTHER_CALLS_MAX: u64 = 20_000;
/// Number of concurrent calls.
const CALLERS: u64 = 32;
/// Number of calls that a failure prints.
const RECENT_CALLS: usize = 40;

/// Settings, each with the values that a run may have.
const SETTINGS: [(&str, &[u64]); 19] = [
    ("limits.value_bytes_max", &[16, 2 << 20, 2 << 20, 2 << 20]),
    ("limits.batch_ops_max", &[FEW_OPS as u64, 65_535, 65_535]),
    ("limits.page_bytes_max", &[1, 4 << 10, 4 << 20]),
    ("limits.upload_ttl_ms", &[1_000, 600_000]),
    ("limits.upload_bytes_max", &[0, 0, 100_000]),
    ("engine.separate_values_from_bytes", &[1, 100, 1 << 10, 1 << 20]),
    ("engine.memtable_flush_bytes", &[32 << 10, 256 << 10, 64 << 20]),
    ("engine.segment_bytes_min", &[256 << 10]),
    ("engine.segment_bytes_max", &[256 << 10, 1 << 20]),
    ("engine.full_disk_reserve_bytes", &[1 << 20]),
    ("engine.tail_cache_bytes", &[0, 32 << 20]),
    ("engine.value_cache_bytes", &[0, 64 << 20]),
    ("engine.change_list_bytes", &[1, 4 << 10, 1 << 20]),
    ("engine.keep_versions", &[0, 0, 50, 1_000]),
    ("engine.gc_age_ms", &[0]),
    ("raft.retained_log_bytes", &[64 << 10]),
    ("cold.disk_percent", &[0, 100]),
    ("cold.age_ms", &[0]),
    ("cold.value_bytes_min", &[0]),
];

/// Name of the learner's only value disk.
const VALUE_DISK: &str = "value disk";

/// State that all callers share.
struct Search {
    pools: ArgumentPools,
    tally: CallTally,
    calls: u64,
    recent: VecDeque<String>,
}

type SharedSearch = Arc<Mutex<Search>>;

/// Makes one generated call. Returns an error unless the node answers as a healthy one may.
async fn call<R: AnyCall>(
    search: &SharedSearch,
    channel: &Channel<R, R::Response>,
    generate: fn(&mut ArgumentPools, bool) -> R,
) -> Result<(), String> {
    let (request, short_deadline, text) = {
        let Search { pools, recent, calls, .. } = &mut *search.lock();
        let short_deadline = pools.rarely(50, |pools| Duration::from_millis(pools.below(4).into()));
        let request = generate(pools, short_deadline.is_some());
        let text = start_of(&request, 400);
        *calls += 1;
        recent.truncate(RECENT_CALLS - 1);
        recent.push_front(text.clone());
        (request, short_deadline, text)
    };
    let (kinds, changes) = (request.kinds(), request.changes());
    let answer = channel.call(context(short_deadline.unwrap_or(PATIENCE)), request).await;
    let Search { pools, tally, .. } = &mut *search.lock();
    let outcome = match answer {
        Err(_) if short_deadline.is_some() => "GivenUp".into(),
        Err(error) if too_long(&error).is_some() => "NotSent".into(),
        Err(error) => return Err(format!("no answer to {text}: {error:?}")),
        Ok(response) => {
            let outcome = outcome_of(&response);
            if !R::learn(pools, &changes, &response) || ["Corrupt", "Unknown"].contains(&&*outcome) {
                return Err(format!("{text} got {}", start_of(&response, 2_000)));
            }
            outcome
        }
    };
    tally.count(kinds, &outcome);
    Ok(())
}

/// The first generated user closes the store.
fn node_token() -> kv_client::Token {
    kv_tests::cluster_secret().admin_token()
}

/// Makes so many calls, with about [`ADMIN_CALLS`] of operators at equal distances.
async fn make_calls(search: &SharedSearch, node: &Node, calls: u64) {
    let admin = open(&TcpDialer, &node.listen, Service::ADMIN, Some(node_token())).await;
    let with_all_rights = open(&TcpDialer, &node.listen, Service::KV, Some(node_token())).await;
    let without_token = open(&TcpDialer, &node.listen, Service::KV, None).await;
    let with_token = open(&TcpDialer, &node.listen, Service::KV, Some(token())).await;
    let (next, mut callers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for _ in 0..CALLERS {
        let (search, next) = (search.clone(), next.clone());
        let (admin, without_token, with_token) = (admin.clone(), without_token.clone(), with_token.clone());
        let with_all_rights = with_all_rights.clone();
        callers.spawn(async move {
            loop {
                match next.fetch_add(1, Ordering::Relaxed) {
                    number if number >= calls => return Ok::<_, String>(()),
                    number if number.is_multiple_of(calls.div_ceil(ADMIN_CALLS)) => {
                        call(&search, &admin, AdminRequest::generate).await?;
                    }
                    number if number.is_multiple_of(23) => {
                        call(&search, &with_token, KvRequest::generate).await?
                    }
                    number if number.is_multiple_of(19) => {
                        call(&search, &without_token, KvRequest::generate).await?
                    }
                    _ => call(&search, &with_all_rights, KvRequest::generate).await?,
                }
            }
        });
    }
    while let Some(ended) = callers.join_next().await {
        let recent = || Vec::from(search.lock().recent.clone()).join("\n");
        assert_eq!(ended.unwrap(), Ok(()), "the last calls, newest first:\n{}", recent());
    }
}

/// Makes one change after the other, until each step of an upload has succeeded. Concurrent callers mostly spoil each other's
/// uploads, and small limits refuse a join.
async fn complete_uploads(search: &SharedSearch, node: &Node) {
    let channel = open(&TcpDialer, &node.listen, Service::KV, Some(node_token())).await;
    let steps = ["PutPart", "ClaimPiece", "Join", "JoinPieces", "Touch", "PutPartsOf"]
        .map(|step| format!("KeyChange::{step}"));
    let is_any_missing = || search.lock().tally.missing().iter().any(|kind| steps.contains(kind));
    for _ in (0..FURTHER_CALLS_MAX).take_while(|_| is_any_missing()) {
        call(search, &channel, |pools, _| single_change(pools)).await.unwrap();
    }
}

/// Prepares node 1, or the learner.
fn prepare(dir: &Path, cluster: &Cluster, id: u64) -> Launch {
    let launch =
        Launch::new(&dir.join(id.to_string())).listen(&cluster.addresses[&id]).setting("node_id", id);
    let launch = launch.setting("log_level", "warn");
    if id == LEARNER {
        let disk = dir.join(VALUE_DISK);
        if !disk.exists() {
            files::make_dir(&disk, 0o700);
        }
        launch
            .setting("value_dirs", disk.display())
            .setting("join", &cluster.addresses[&1])
            .setting("learner", true)
    } else {
        launch.setting("cold.url", dir.join("objects").display())
    }
}

/// Starts a node with random settings.
fn start(search: &SharedSearch, launch: Launch) -> Node {
    let settings = SETTINGS.map(|(name, values)| (name, search.lock().pools.pick(values)));
    block_in_place(|| {
        settings.into_iter().fold(launch, |launch, (name, value)| launch.setting(name, value)).start()
    })
}

/// Ends a node, which must still run. A panic in the handler of a request shows only in its log.
fn stop(mut node: Node, is_clean: bool) {
    assert!(node.process.is_running());
    let ended = block_in_place(|| if is_clean { node.terminate() } else { node.kill() });
    assert!(!ended.stderr.contains("panicked") && ended.code == is_clean.then_some(0), "{}", ended.stderr);
}

async fn remove_absent_members(node: &Node) {
    let admin: Channel<_, AdminResponse> =
        open(&TcpDialer, &node.listen, Service::ADMIN, Some(node_token())).await;
    for id in [3, u64::MAX] {
        ask(&admin, AdminRequest::ChangeMembers { change: MemberChange::Remove { id }, dry_run: false })
            .await;
    }
}

/// A run with the default limits, for the calls that rarely succeed in the others.
async fn calm_run(search: &SharedSearch, launch: Launch) {
    let node = block_in_place(|| {
        launch.setting("engine.gc", false).setting("engine.segment_bytes_min", "256KiB").start()
    });
    // The members can change only after the node has been elected.
    node.client().add("runs", 1).await.unwrap();
    remove_absent_members(&node).await;
    complete_uploads(search, &node).await;
    set_notifications(search, &node).await;
    collect_garbage(search, &node).await;
    let is_clean = true;
    stop(node, is_clean);
}

/// Only S3 users, and writers without a token, can set the rules of a webhook.
async fn set_notifications(search: &SharedSearch, node: &Node) {
    node.client().admin().set_anonymous(Some(kv_client::UserRole::Write)).await.unwrap();
    let channel = open(&TcpDialer, &node.listen, Service::KV, None).await;
    let is_missing =
        || search.lock().tally.missing().iter().any(|kind| kind == "KvRequest::SetNotifications");
    for _ in (0..FURTHER_CALLS_MAX).take_while(|_| is_missing()) {
        call(search, &channel, |pools, _| calls::feed_request(pools)).await.unwrap();
    }
}

/// Makes GC collect files. A generated `GcRun` rarely does: automatic GC is faster, and backups and absent members keep files.
async fn collect_garbage(search: &SharedSearch, node: &Node) {
    let admin: Channel<_, AdminResponse> =
        open(&TcpDialer, &node.listen, Service::ADMIN, Some(node_token())).await;
    let mut number = 0;
    let collect = async || {
        // A purge drops a file without live values before GC sees it. So each file gets one.
        number += 1;
        node.client().put(format!("live{number}"), noise(number, 32 << 10)).await.unwrap();
        node.client().put("garbage", noise(number, 256 << 10)).await.unwrap();
        ask(&admin, AdminRequest::Flush {}).await;
        outcome_of(&ask(&admin, AdminRequest::GcRun {}).await)
    };
    let outcome = wait().until(collect, |outcome| outcome == "Ok").await;
    search.lock().tally.count(AdminRequest::GcRun {}.kinds(), &outcome);
    // GC can take the file that it has just written.
    let files = node.client().admin().gc_status(false).await.unwrap().files;
    let requests = files.iter().map(|file| AdminRequest::CollectSegment { segment: file.owner });
    for request in requests.chain([AdminRequest::VotersAt { address: node.listen.clone() }]) {
        let kinds = request.kinds();
        let outcome = outcome_of(&ask(&admin, request).await);
        search.lock().tally.count(kinds, &outcome);
    }
}

/// Makes the calls that succeed only on a node with value disks, and the one that waits for absent members.
async fn call_value_disks(search: &SharedSearch, learner: &Node, dir: &Path) {
    let admin: Channel<_, AdminResponse> =
        open(&TcpDialer, &learner.listen, Service::ADMIN, Some(node_token())).await;
    let change = DiskChange::Add { path: dir.join(VALUE_DISK).display().to_string() };
    for request in
        [AdminRequest::ChangeDisks { change }, AdminRequest::DiskHolds {}, AdminRequest::Reclaim {}]
    {
        let kinds = request.kinds();
        let outcome = outcome_of(&ask(&admin, request).await);
        search.lock().tally.count(kinds, &outcome);
    }
}

/// Removes the members that do not run, and compares the others.
async fn compare(search: &SharedSearch, node: &Node) {
    let admin = open(&TcpDialer, &node.listen, Service::ADMIN, Some(node_token())).await;
    let compare = async || {
        remove_absent_members(node).await;
        ask(&admin, AdminRequest::CompareContents {}).await
    };
    // The learner may still be busy with a snapshot.
    let answer = wait()
        .within(PATIENCE)
        .until(compare, |answer| matches!(answer, AdminResponse::CompareContents(Ok(_))))
        .await;
    search.lock().tally.count(AdminRequest::CompareContents {}.kinds(), &outcome_of(&answer));
    let AdminResponse::CompareContents(Ok(report)) = answer else { unreachable!() };
    assert_eq!((report.nodes, report.differences), (vec![1, LEARNER], Vec::new()));
}

async fn round(search: &SharedSearch, dir: &Path, cluster: &Cluster, calls: u64) {
    let checkpoints = search.lock().pools.places.checkpoints.clone();
    [dir, &dir.join("objects"), &checkpoints].into_iter().for_each(|dir| files::make_dir(dir, 0o700));
    for (run, (eighths, has_learner)) in (1..).zip(RUNS) {
        if run == 2 {
            calm_run(search, prepare(dir, cluster, 1)).await;
        }
        let node = start(search, prepare(dir, cluster, 1));
        node.client().add("runs", 1).await.unwrap();
        if run == 1 {
            let content = futures::stream::iter([Ok::<_, std::io::Error>("part".into())]);
            drop(node.client().upload(UPLOADED, content).await.unwrap());
            kv_client::Multipart::begin(&node.client(), UPLOADED.into(), Default::default()).await.unwrap();
        }
        search.lock().pools.has_ranges = run > 1;
        if run == 2 {
            let rule = UnitRule { prefix: RULE.into(), depth: 0, is_enforced: true };
            node.client().admin().change_ranges(RangeCommand::Allow(rule)).await.unwrap();
        }
        let learner = has_learner.then(|| start(search, prepare(dir, cluster, LEARNER)));
        make_calls(search, &node, calls.div_ceil(8) * eighths).await;
        if run == RUNS.len() {
            // Counts the success of a comparison, which a generated call rarely has while members are absent.
            compare(search, &node).await;
            call_value_disks(search, learner.as_ref().unwrap(), dir).await;
            // In a short search, a rare success may be missing by chance.
            let batch = 2 * ADMIN_CALLS;
            for _ in (0..FURTHER_CALLS_MAX / batch).take_while(|_| !search.lock().tally.missing().is_empty())
            {
                make_calls(search, &node, batch).await;
            }
            compare(search, &node).await;
        }
        for node in learner.into_iter().chain([node]) {
            let is_clean = search.lock().pools.one_in(3);
            stop(node, is_clean);
        }
    }
    for id in ["1", "2"] {
        kvadmin(NO_NODE, ["check", "--data-dir", dir.join(id).to_str().unwrap()]).expect_code(0);
    }
    files::remove_dir(dir);
}

/// Returns the address of a listener that closes each connection.
async fn mute_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    address
}

/// Catches: a request whose entry cannot be applied, flushed, compacted, collected, sent or replayed; a handler that
/// panics or hangs; replicas that decide differently; a new method that no test calls with odd arguments.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn no_request_stops_a_node() {
    let (temporary, calls) = (tempfile::tempdir().unwrap(), number_from_env("KV_CALLS", 3_000));
    let dir = temporary.path().join("round");
    // Only for its addresses, which stay free during a restart.
    let cluster = Cluster::new(&dir, &programs().kvnode);
    let addresses = vec![cluster.addresses[&1].clone(), mute_address().await, mute_address().await];
    let places = OwnPlaces { checkpoints: dir.join("checkpoints"), data: dir.join("1"), addresses };
    let pools = ArgumentPools::new(seed(), places);
    let search = Search { pools, tally: CallTally::default(), calls: 0, recent: VecDeque::new() };
    let (search, rounds) = (Arc::new(Mutex::new(search)), calls.div_ceil(ROUND_CALLS_MAX));
    for _ in 0..rounds {
        round(&search, &dir, &cluster, calls.div_ceil(rounds)).await;
    }
    let Search { tally, calls, .. } = &*search.lock();
    eprintln!("{tally}{calls} calls");
    assert_eq!(tally.missing(), [""; 0], "these kinds of calls never succeeded");
}
