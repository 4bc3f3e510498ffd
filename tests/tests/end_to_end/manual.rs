//! Runs what the manual gives for restarts without an outage, as it stands there: the script, and the proxy.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::Range;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kv_client::{Bytes, Client, Error};
use kv_tests::s3::S3Client;
use kv_tests::{
    Cluster, IDS, Process, files, next_node, noise, number_from_env, programs, report_skipped, wait,
};
use tokio::sync::oneshot;

/// Time after which the manual promises an election.
const ELECTION: Duration = Duration::from_secs(2);
const VALUE_BYTES: usize = 250_000;
/// Number of keys. Later writes replace their values, so that a long run needs no more disk space.
const KEYS: u64 = 400;
/// Stand-in for `ssh HOST sudo systemctl restart kvnode`. It returns when the test has restarted the node.
const SSH: &str = "ssh() { echo \"restart $1\"; read -r; }\n";

/// Returns the first block of code in this language after a heading of a page.
fn block_of(page: &str, heading: &str, language: &str) -> String {
    let path = format!("{}/../docs/{page}", env!("CARGO_MANIFEST_DIR"));
    let text = String::from_utf8(files::read(path.as_ref())).unwrap();
    let section = text.split_once(&format!("# {heading}\n")).unwrap().1;
    section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.into()
}

/// Writes at a fixed rate, however long earlier writes take, until `end`. Returns the time and the result of each write.
async fn write_steadily(
    client: Client,
    bytes_per_second: u64,
    mut end: oneshot::Receiver<()>,
) -> Vec<(Range<Instant>, Result<u64, Error>)> {
    let value = Bytes::from(noise(1, VALUE_BYTES));
    let mut ticks =
        tokio::time::interval(Duration::from_secs_f64(VALUE_BYTES as f64 / bytes_per_second as f64));
    let mut running = FuturesUnordered::new();
    let mut ended = Vec::new();
    let mut number = 0;
    loop {
        tokio::select! {
            _ = &mut end => break,
            Some(write) = running.next() => ended.push(write),
            due = ticks.tick() => {
                number += 1;
                let (client, value) = (&client, value.clone());
                running.push(async move {
                    let result = client.put((number % KEYS).to_string(), value).await;
                    (due.into_std()..Instant::now(), result)
                });
            }
        }
    }
    ended.extend(running.collect::<Vec<_>>().await);
    ended
}

/// Runs the script, and keeps each node away for this time. Returns the times in which the nodes were stopping.
fn restart_by_the_manual(cluster: &mut Cluster, away: Duration) -> Vec<Range<Instant>> {
    let script = format!("{SSH}{}", block_of("operating.md", "Rolling restart", "sh"));
    let path =
        format!("{}:{}", programs().kvadmin.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let endpoints = Vec::from_iter(cluster.addresses.values().cloned()).join(",");
    let mut bash = Command::new("bash");
    bash.args(["-c", &script]).env("PATH", path).env("KVADMIN_ENDPOINTS", endpoints);
    let mut bash = bash.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stops = Vec::new();
    for line in BufReader::new(bash.stdout.take().unwrap()).lines().map(Result::unwrap) {
        println!("{line}");
        let Some(id) = line.strip_prefix("restart db").map(|id| id.parse().unwrap()) else { continue };
        let began = Instant::now();
        cluster.terminate_one(id);
        stops.push(began..Instant::now());
        std::thread::sleep(away);
        cluster.launch(id);
        writeln!(bash.stdin.as_ref().unwrap()).unwrap();
    }
    assert!(bash.wait().unwrap().success());
    stops
}

/// Catches: a script that stops the next node while the last one still catches up, so that all writes wait for that.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn rolling_restart_delays_no_write_by_more_than_an_election() {
    let away = Duration::from_secs(number_from_env("KV_AWAY_S", 5));
    let bytes_per_second = number_from_env("KV_WRITE_MB_PER_S", 1) * 1_000_000;
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let client = Client::builder().endpoints(cluster.addresses.values()).build().unwrap();
    client.put("first", "").await.unwrap();
    let problems = async || client.admin().cluster_health().await.unwrap().problems;
    wait().until(problems, Vec::is_empty).await;

    let (end, ended) = oneshot::channel();
    let writing = tokio::spawn(write_steadily(client.clone(), bytes_per_second, ended));
    let stops = tokio::task::block_in_place(|| restart_by_the_manual(&mut cluster, away));
    end.send(()).unwrap();
    let writes = writing.await.unwrap();

    let longest = writes.iter().map(|(time, _)| time.end - time.start).max().unwrap();
    let failed: Vec<_> = writes.iter().filter(|(_, result)| result.is_err()).collect();
    println!("{} writes, {} failed; the longest took {longest:.2?}", writes.len(), failed.len());
    assert_eq!(stops.len(), IDS.count(), "the script has given up");
    assert!(longest <= ELECTION, "a write took {longest:?}");
    for (time, result) in failed {
        let was_in_flight = stops.iter().any(|stop| time.start < stop.end && stop.start < time.end);
        assert!(was_in_flight && result.as_ref().is_err_and(Error::may_have_happened), "{result:?}");
    }
    cluster.terminate_as_equals().await;
}

/// Catches: a proxy that sends requests to a node which is not ready, or breaks their signatures.
#[tokio::test(flavor = "multi_thread")]
async fn proxy_leaves_out_a_node_that_is_behind() {
    if Command::new("haproxy").arg("-v").output().is_err() {
        return report_skipped("there is no haproxy");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode)
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
        .setting("raft.retained_log_bytes", "64KiB")
        .setting("raft.snapshot_bytes_per_second_max", "64KiB")
        .start();
    let client = cluster.client();
    client.put("shop/", "").await.unwrap();
    let away = next_node(cluster.leader().await);
    cluster.kill(away);
    for number in 0..48 {
        client.put(format!("shop/{number}"), noise(number, VALUE_BYTES)).await.unwrap();
    }
    let others: BTreeSet<u64> = IDS.filter(|id| *id != away).collect();
    for id in &others {
        cluster.wait_for_purge(*id, 40).await;
    }
    cluster.launch(away);

    // The proxy has the host of the nodes, and the port after theirs.
    let (host, last_port) = cluster.addresses[IDS.end()].split_once(':').unwrap();
    let address = format!("{host}:{}", last_port.parse::<u16>().unwrap() + 1);
    let mut config =
        block_of("s3.md", "Behind a proxy", "haproxy").replace("bind :80", &format!("bind {address}"));
    for (id, node) in &cluster.nodes {
        let (http_host, http_port) = node.http.split_once(':').unwrap();
        let server = format!("{} addr {http_host} port {http_port}", node.listen);
        config = config.replace(&format!("10.0.0.{id}:7400"), &server);
    }
    assert!(!config.contains("10.0.0.") && config.contains(&address), "{config}");
    let file = dir.path().join("haproxy.cfg");
    files::write(&file, config.as_bytes());
    let proxy = Process::spawn(Command::new("haproxy").arg("-db").arg("-f").arg(&file));
    proxy.wait_for_log(&format!("kvnode/db{away} is DOWN"));

    let s3 = S3Client::new(&address);
    let mut serving = BTreeSet::new();
    for _ in 0..6 {
        let answer = s3.send("PUT /shop/key", &[], "value").await.ok();
        // The id of a request begins with the number of its node.
        serving.insert(u64::from_str_radix(&answer.header("x-amz-request-id").unwrap()[..4], 16).unwrap());
    }
    assert_eq!(serving, others);
    S3Client::new(&cluster.addresses[&away]).ask("GET /shop/key").await.fails(503, "SlowDown");
}
