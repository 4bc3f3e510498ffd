//! Nodes that know each other by host names go on while no name server answers.
//!
//! The nodes run with their own `/etc/hosts` and `/etc/resolv.conf`. The test needs root for that; else it is skipped.
//! `KV_WEATHER_S` sets for how many seconds the name server is silent.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use kv_client::Client;
use kv_tests::{Cluster, files, number_from_env, programs, wait};
use tokio::task::block_in_place;

/// Address of a name server that never answers.
const NAME_SERVER: &str = "127.83.0.1";
/// Maximum time until another node leads.
const NEW_LEADER_MAX: Duration = Duration::from_secs(5);

/// Writes a script that runs `program` with the files `hosts` and `resolv.conf` in `dir`.
fn wrapper(dir: &Path, program: &Path) -> std::path::PathBuf {
    let (dir_name, program, script) = (dir.display(), program.display(), dir.join("kvnode"));
    let mounts =
        ["hosts", "resolv.conf"].map(|name| format!("mount --bind {dir_name}/{name} /etc/{name} && "));
    let command = format!("{}exec {program} \"$@\"", mounts.concat());
    files::write_script(&script, &format!("exec unshare --mount sh -c '{command}' sh \"$@\""));
    script
}

/// Makes calls for this time. Each must succeed soon.
async fn write_and_read(client: &Client, time: Duration) {
    let end = Instant::now() + time;
    let client = client.with_deadline(NEW_LEADER_MAX);
    for round in (0u64..).take_while(|_| Instant::now() < end) {
        let key = (round % 100).to_string();
        client.put(&key, round.to_string()).await.unwrap();
        assert_eq!(client.get(&key).await.unwrap().unwrap().bytes, round.to_string());
    }
}

/// Catches: a cluster that finds no leader after the loss of one machine, because its name server is silent, too.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_elects_a_leader_while_name_servers_are_silent() {
    let dir = tempfile::tempdir().unwrap();
    let is_allowed = Command::new("unshare").args(["--mount", "true"]).output();
    let Ok(_silent) = UdpSocket::bind((NAME_SERVER, 53)) else {
        kv_tests::report_skipped("cannot listen on the port of name servers");
        return;
    };
    if !is_allowed.is_ok_and(|ended| ended.status.success()) {
        kv_tests::report_skipped("cannot give a process its own /etc/hosts");
        return;
    }
    let program = wrapper(dir.path(), &programs().kvnode);
    // They listen on loopback addresses only, but the names do not show that.
    let mut cluster = Cluster::new(dir.path(), &program).flag("--insecure-plaintext");
    let addresses: Vec<String> = cluster.addresses.values().cloned().collect();
    let mut hosts = String::new();
    for (id, address) in &mut cluster.addresses {
        let (ip, port) = address.rsplit_once(':').unwrap();
        hosts += &format!("{ip} node{id}.kv.test\n");
        *address = format!("node{id}.kv.test:{port}");
    }
    files::write(&dir.path().join("hosts"), hosts.as_bytes());
    files::write(&dir.path().join("resolv.conf"), format!("nameserver {NAME_SERVER}\n").as_bytes());
    let mut cluster = cluster.start();
    let client = Client::builder().endpoints(&addresses).token(kv_tests::node_token()).build().unwrap();
    client.put("before", "").await.unwrap();
    // From now on, only the name server could answer.
    files::write(&dir.path().join("hosts"), b"");
    let half = Duration::from_secs(number_from_env("KV_WEATHER_S", 2)) / 2;
    write_and_read(&client, half).await;
    let leader = client.admin().cluster_status().await.unwrap().leader_id.unwrap();
    block_in_place(|| cluster.kill(leader));
    write_and_read(&client, half).await;

    files::write(&dir.path().join("hosts"), hosts.as_bytes());
    block_in_place(|| cluster.launch(leader));
    // The comparison fails until the node has caught up.
    let compared = wait()
        .within(Duration::from_secs(60))
        .until(async || client.admin().compare_contents().await, Result::is_ok)
        .await
        .unwrap();
    assert!(compared.differing.is_empty(), "{compared:?}");
    block_in_place(|| drop(cluster));
}
