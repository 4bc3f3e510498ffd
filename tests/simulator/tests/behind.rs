//! A node that is behind says so, and forwards or refuses requests at once.

use std::time::Duration;

use kv_api::buckets::BucketChange;
use kv_api::members::MemberChange;
use kv_client::{BucketCalls, UserRole};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::{IDS, PassedBytes, next_node, noise, wait};
use tokio::time::{Instant, sleep};

use crate::s3::node_with_bucket;
use crate::users::user;

/// Less than the silence after which a client also asks another node.
const AT_ONCE: Duration = Duration::from_millis(1_900);

fn is_behind(cluster: &SimulatedCluster, id: u64) -> bool {
    cluster.metric(id, "kvnode_behind") == 1.0
}

async fn at_once<T>(request: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let answer = request.await;
    assert!(began.elapsed() < AT_ONCE, "an answer after {:?}", began.elapsed());
    answer
}

/// Returns the node and the kind of each problem that a node reports.
async fn problems(cluster: &SimulatedCluster, asked: u64) -> Vec<(Option<u64>, String)> {
    let health = cluster.client().admin().on(cluster.address(asked)).cluster_health().await.unwrap();
    health.problems.into_iter().map(|problem| (problem.node, problem.kind)).collect()
}

/// Makes a follower miss 20 entries, which its link needs 20 s for.
async fn miss_entries(world: &World, cluster: &mut SimulatedCluster, away: u64) {
    let leader = cluster.leader().await;
    cluster.kill(away);
    for number in 0..20 {
        cluster.client().put(format!("shop/{number}"), noise(number, 1 << 20)).await.unwrap();
    }
    world.net().slow_down(leader, away, 1 << 20);
}

/// Catches: `healthy`, the removal of another voter, or a hand-over, while a node lacks a few long entries; reads that wait for it.
#[test]
fn returning_node_is_behind_until_it_has_what_it_has_missed() {
    simulate(async |world| {
        let (mut cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let away = next_node(leader);
        miss_entries(&world, &mut cluster, away).await;
        let missed = cluster.status_of(leader).applied;
        cluster.launch(away).await;
        assert!(is_behind(&cluster, away), "also before the first heartbeat");
        let expected = [(Some(away), "behind".to_owned())];
        for asked in IDS {
            wait().until(async || problems(&cluster, asked).await, |found| *found == expected).await;
        }
        let admin = cluster.client().admin();
        for (change, why) in [
            (MemberChange::Remove { id: next_node(away) }, "confirm no writes"),
            (MemberChange::TransferLeader { id: away }, "is behind"),
        ] {
            let refusal = admin.change_members(&change, true).await.unwrap_err().to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
        let reader = cluster.client_of(away);
        at_once(reader.reading_nearby().exists("shop/19")).await.unwrap();
        at_once(reader.stale().reading_nearby().exists("shop/")).await.unwrap();
        at_once(cluster.http(away).ask("GET /shop/")).await.ok();
        assert!(is_behind(&cluster, away), "the answers were those of other nodes");

        wait().until(async || problems(&cluster, leader).await, Vec::is_empty).await;
        assert!(cluster.status_of(away).applied >= missed && !is_behind(&cluster, away));
    });
}

/// Catches: a learner that stops a rolling restart, or lags without a word.
#[test]
fn learner_that_is_behind_is_only_a_note() {
    simulate(async |world| {
        let (mut cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let learner = next_node(leader);
        let admin = cluster.client().admin();
        admin.change_members(&MemberChange::Demote { id: learner }, false).await.unwrap();
        cluster.s3(learner).ask("GET /").await.ok();
        miss_entries(&world, &mut cluster, learner).await;
        cluster.launch(learner).await;
        let has_note = async || admin.notices().await.unwrap().iter().any(|it| it.kind == "learner-behind");
        wait().until(has_note, |has_note| *has_note).await;
        assert_eq!(problems(&cluster, leader).await, []);
        assert!(is_behind(&cluster, learner));
    });
}

fn with_slow_transfers(world: &World) -> SimulatedCluster {
    world
        .nodes(3)
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
        .setting("raft.retained_log_bytes", "64KiB")
        .setting("raft.snapshot_bytes_per_second_max", "256KiB")
}

/// Catches: `healthy` from a node that knows no members yet, and so finds no problem.
#[test]
fn joining_node_does_not_call_the_cluster_healthy() {
    simulate(async |world| {
        let (mut cluster, _) = node_with_bucket(with_slow_transfers(&world)).await;
        let client = cluster.client();
        let leader = cluster.leader().await;
        let new = next_node(leader);
        for number in 0..40 {
            client.put(format!("shop/{number}"), noise(number, 256 << 10)).await.unwrap();
        }
        cluster.wait_for_purge(leader, 30).await;
        cluster.empty_disk(new);
        client.admin().replace_node(new, new, &cluster.address(new)).await.unwrap();
        cluster.join(new).await;
        wait().until(async || world.log(), |log| log.contains("lacks data until its transfer")).await;
        assert_eq!(problems(&cluster, new).await, [(Some(new), "joining".to_owned())]);
        wait().until(async || problems(&cluster, new).await, Vec::is_empty).await;
        assert!(cluster.status_of(new).applied > 30);
    });
}

/// Catches: answers from the empty users and settings of a replaced node; requests that wait for its transfer. Also a log
/// that alarms, and never says that the node has caught up.
#[test]
fn replaced_node_refuses_s3_at_once_until_it_has_caught_up() {
    simulate(async |world| {
        let (mut cluster, s3) = node_with_bucket(with_slow_transfers(&world)).await;
        let client = cluster.client();
        let leader = cluster.leader().await;
        let new = next_node(leader);
        let policy = r#"{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::shop/*"}]}"#;
        let cors = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>\
                    </CORSRule></CORSConfiguration>";
        s3.send("PUT /shop?policy", &[], policy).await.ok();
        s3.send("PUT /shop?cors", &[], cors).await.ok();
        BucketCalls::new(&client).change("shop", &BucketChange::Versioning(true).into()).await.unwrap();
        crate::users::keep_writable(&cluster).await;
        let secret =
            client.admin().add_s3_user(&user("app", UserRole::Write, "shop/")).await.unwrap().reveal();
        for number in 0..40 {
            client.put(format!("shop/{number}"), noise(number, 256 << 10)).await.unwrap();
        }
        cluster.wait_for_purge(leader, 30).await;
        cluster.empty_disk(new);
        client.admin().replace_node(new, new, &cluster.address(new)).await.unwrap();
        let earlier_log = world.log().len();
        cluster.launch(new).await;

        let (anonymous, http) = (cluster.s3(new), cluster.http(new));
        let app = anonymous.as_user("app", &secret);
        let first = anonymous.ask("PUT /shop/first").await;
        assert!(first.status == 503 || first.ok().header("x-amz-version-id").is_some());
        let origin = ("origin", "https://app.example");
        let preflight = [origin, ("access-control-request-method", "PUT")];
        let statuses = async || {
            [
                at_once(app.ask("GET /shop/0")).await.status,
                at_once(anonymous.ask("PUT /shop/key")).await.status,
                at_once(anonymous.ask("GET /shop?versions")).await.status,
                at_once(anonymous.ask("GET /")).await.status,
                at_once(http.send("GET /shop/0", &[origin], "")).await.status,
                at_once(http.send("OPTIONS /shop/0", &preflight, "")).await.status,
            ]
        };
        assert_eq!(statuses().await, [503; 6]);
        at_once(http.send("GET /shop/0", &[("authorization", &format!("Bearer {secret}"))], "")).await.ok();

        let caught_up = format!("node {new} has caught up with the cluster");
        wait().until(async || world.log()[earlier_log..].contains(&caught_up), |is_logged| *is_logged).await;
        assert_eq!(statuses().await, [200; 6]);
        assert!(!world.log()[earlier_log..].contains("the new cluster records"));
    });
}

/// Catches: a write without the id of its version, through a follower that has not applied the versioning yet.
#[test]
fn follower_that_hears_no_leader_asks_for_the_versioning() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let follower = next_node(leader);
        let s3 = cluster.s3(follower);
        s3.ask("PUT /shop/key").await.ok();
        let client = cluster.client_of(leader);
        // The first use of versioning needs an answer of each member.
        s3.ask("PUT /other").await.ok();
        BucketCalls::new(&client).change("other", &BucketChange::Versioning(true).into()).await.unwrap();
        world.net().limit(leader, follower, PassedBytes::Nothing);
        BucketCalls::new(&client).change("shop", &BucketChange::Versioning(true).into()).await.unwrap();
        // The time for which the settings of a node count as current.
        sleep(Duration::from_millis(500)).await;
        for request in ["PUT /shop/key", "GET /shop/key", "DELETE /shop/key"] {
            assert!(s3.ask(request).await.ok().header("x-amz-version-id").is_some(), "{request}");
        }
    });
}

/// Catches: 500 for a get whose version is lost with the node that has opened it, although its client has seen nothing.
#[test]
fn get_that_loses_its_version_before_the_first_piece_begins_again() {
    simulate(async |world| {
        let (mut cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let gateway = next_node(leader);
        let (s3, http) = (cluster.s3(gateway), cluster.http(gateway));
        // The gateway gets neither the value nor a piece of it, but the answers that open its version.
        world.net().slow_down(leader, gateway, 10_000);
        world.net().slow_down(next_node(gateway), gateway, 10_000);
        let writer = cluster.client_of(leader);
        writer.put("shop/key", noise(1, 2 << 20)).await.unwrap();
        let losing = async {
            wait().until(async || cluster.metric(leader, "kvnode_downloads_open"), |open| *open == 2.0).await;
            // Enough for the answers, and too short for a piece.
            sleep(Duration::from_millis(500)).await;
            writer.put("shop/key", "new").await.unwrap();
            cluster.kill(leader);
            world.net().slow_down(next_node(gateway), gateway, 1 << 30);
        };
        let (by_s3, by_http, ()) = tokio::join!(s3.ask("GET /shop/key"), http.ask("GET /shop/key"), losing);
        for answer in [by_s3, by_http] {
            assert!(answer.ok().body == "new");
        }
    });
}

/// Catches: the advice to stop a node that repairs itself; a log that never says that the damage is gone.
#[test]
fn log_says_that_a_repair_is_under_way_and_has_ended() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).setting("engine.value_cache_bytes", 0).start().await;
        let value = noise(1, 2 << 20);
        cluster.client().put("key", value.clone()).await.unwrap();
        let damaged = cluster.leader().await;
        let admin = cluster.client().admin().on(cluster.address(damaged));
        admin.flush().await.unwrap();
        cluster.disk(damaged).damage_value(&value[1 << 20..][..64]);
        cluster.isolate(next_node(damaged));
        cluster.isolate(next_node(next_node(damaged)));
        // Its result depends on how long the other nodes stay away.
        let scrubbing = tokio::spawn(async move { drop(admin.scrub(true).await) });
        let is_logged = async |text: &str| wait().until(async || world.log().contains(text), |is| *is).await;
        is_logged("but has damage").await;
        world.net().heal();
        is_logged("has repaired all damage").await;
        scrubbing.abort();
        let log = world.log();
        assert!(log.contains("a repair with copies from other nodes is under way"));
        let alarms: Vec<_> = log.lines().filter(|line| line.contains("with the node stopped")).collect();
        assert!(alarms.is_empty(), "{alarms:?}");
    });
}

/// Catches: a removed node that `kvadmin` takes for a member until it stops, and whose outdated view it shows.
#[test]
fn removed_node_reports_itself_as_a_stranger() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let removed = next_node(cluster.leader().await);
        let stranger = (Some(removed), "stranger".to_owned());
        assert!(!problems(&cluster, removed).await.contains(&stranger));
        cluster.client().admin().change_members(&MemberChange::Remove { id: removed }, false).await.unwrap();
        wait().until(async || problems(&cluster, removed).await, |found| found.contains(&stranger)).await;
    });
}
