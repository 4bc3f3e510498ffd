//! The user and the buckets that settings create, and the replacement of tokens.

use std::time::Duration;

use kv_api::ranges::{KeySpan, RangeCommand};
use kv_api::users::UserChange;
use kv_client::{Client, Error, Token, UserRole};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::s3::S3Client;
use kv_tests::{next_node, noise, wait};

use crate::ranges::Groups;
use crate::users::user;

const PASSWORD: &str = "'pässword 1'";

fn with_key(cluster: SimulatedCluster) -> SimulatedCluster {
    cluster.setting("s3.access_key", "app").setting("s3.secret_key", PASSWORD)
}

fn without_key(cluster: SimulatedCluster) -> SimulatedCluster {
    cluster.without_setting("s3.access_key").without_setting("s3.secret_key")
}

/// Returns a client with the token of the nodes, once this one has applied its settings.
async fn administrator(cluster: &SimulatedCluster, id: u64) -> Client {
    let readiness = async || cluster.http(id).send("GET /minio/health/ready", &[], "").await.status;
    wait().until(readiness, |status| *status == 200).await;
    cluster.client_of(id).with_deadline(Duration::from_secs(60))
}

async fn restart(cluster: &mut SimulatedCluster, id: u64) -> Client {
    cluster.kill(id);
    cluster.launch(id).await;
    administrator(cluster, id).await
}

async fn user_names(client: &Client) -> Vec<String> {
    client.admin().users().await.unwrap().into_iter().map(|user| user.name).collect()
}

async fn bucket_names(s3: &S3Client) -> String {
    s3.ask("GET /").await.ok().fields("Name").join(",")
}

/// Catches: nodes that overwrite each other's users; a kill between the buckets and the user; a password in the log.
#[test]
fn nodes_that_start_together_create_one_user() {
    simulate(async |world| {
        let mut cluster = with_key(world.nodes(3)).setting("s3.buckets", "shop,logs");
        cluster.launch_all().await;
        let leader = cluster.leader().await;
        tokio::time::sleep(Duration::from_millis(world.seed() * 37 % 1_000)).await;
        cluster.kill(leader);
        cluster.launch(leader).await;
        for id in cluster.ids() {
            administrator(&cluster, id).await;
            let anonymous = cluster.s3(id);
            let s3 = anonymous.as_user("app", PASSWORD);
            s3.send("PUT /shop/a", &[("host", "kvnode:7400")], "1").await.ok();
            assert_eq!(bucket_names(&s3).await, "logs,shop");
            anonymous.ask("GET /shop/a").await.fails(403, "AccessDenied");
            anonymous
                .as_user("app", "pässword 1")
                .ask("GET /shop/a")
                .await
                .fails(403, "SignatureDoesNotMatch");
        }
        let client = administrator(&cluster, 1).await;
        assert_eq!(user_names(&client).await, ["app"]);
        assert!(!world.log().contains("pässword"));
    });
}

#[test]
fn restart_undoes_no_command_but_a_new_secret_is_applied() {
    simulate(async |world| {
        let mut node = with_key(world.nodes(1)).setting("s3.buckets", "shop,logs").start().await;
        let client = administrator(&node, 1).await;
        let configured = node.s3(1).as_user("app", PASSWORD);
        configured.ask("DELETE /logs").await.ok();
        let token = Token::new([7; 32]);
        assert!(client.admin().rotate_user("app", &token).await.unwrap().unwrap().has_secret_key);

        let client = restart(&mut node, 1).await;
        configured.ask("GET /").await.fails(403, "SignatureDoesNotMatch");
        assert_eq!(bucket_names(&node.s3(1).as_user("app", &token.reveal())).await, "shop");
        assert!(client.admin().remove_user("app").await.unwrap());
        assert!(user_names(&restart(&mut node, 1).await).await.is_empty());

        // This password looks like a token, but is none.
        node.set(&[1], "s3.secret_key", token.reveal());
        node.set(&[1], "s3.buckets", "shop,logs,new");
        restart(&mut node, 1).await;
        assert_eq!(bucket_names(&node.s3(1).as_user("app", &token.reveal())).await, "new,shop");
        let native = world.client().endpoints(node.addresses()).token(token.reveal()).build().unwrap();
        assert!(matches!(native.get("shop/").await, Err(Error::Denied(_))));
    });
}

/// Catches: a node with a new disk that serves everyone the data which it has received.
#[test]
fn node_with_a_new_disk_is_closed_by_the_log() {
    simulate(async |world| new_disk_closes(world, false).await);
}

#[test]
fn node_with_a_new_disk_is_closed_by_a_transfer() {
    simulate(async |world| new_disk_closes(world, true).await);
}

async fn new_disk_closes(world: World, needs_transfer: bool) {
    let mut cluster = with_key(world.nodes(3)).setting("raft.retained_log_bytes", "1MiB");
    cluster.launch_all().await;
    let leader = cluster.leader().await;
    let client = administrator(&cluster, leader).await;
    client.put("shop/payroll", "private").await.unwrap();
    if needs_transfer {
        for number in 0..40 {
            client.put(number.to_string(), noise(number, 256 << 10)).await.unwrap();
        }
        client.admin().flush().await.unwrap();
        cluster.wait_for_purge(leader, 30).await;
    }
    let new = next_node(leader);
    let mut cluster = without_key(cluster);
    cluster.empty_disk(new);
    client.admin().replace_node(new, new, &cluster.address(new)).await.unwrap();
    cluster.launch(new).await;
    let is_closed = async || {
        let status = cluster.s3(new).ask("GET /shop/payroll").await.status;
        assert_ne!(status, 200);
        cluster.metric(new, "kvnode_tokens_required") > 0.0
    };
    wait().until(is_closed, |is_closed| *is_closed).await;
}

/// Catches: an operator who cannot replace a stolen key.
#[test]
fn key_is_rotated_while_the_disk_refuses_puts() {
    simulate(async |world| {
        let mut node = with_key(world.nodes(1)).setting("s3.buckets", "shop");
        node.launch(1).await;
        let client = administrator(&node, 1).await;
        node.disk(1).fill(1 << 20);
        let refused = wait().until(async || client.put("shop/a", "1").await, Result::is_err).await;
        assert_eq!(refused.unwrap_err().cause(), Some(kv_client::Cause::DiskFull));
        let token = Token::new([7; 32]);
        client.admin().rotate_user("app", &token).await.unwrap();
        assert_eq!(bucket_names(&node.s3(1).as_user("app", &token.reveal())).await, "shop");
    });
}

/// Catches: a bucket, or a rotation, that misses another group.
#[test]
fn further_group_shares_the_user() {
    simulate(async |world| {
        let mut store = Groups::start([1, 1].map(|nodes| with_key(world.nodes(nodes)))).await;
        wait().until(async || user_names(&store.group(2).client()).await, |names| *names == ["app"]).await;
        store.change(RangeCommand::AllowAll).await;
        store.move_to(KeySpan::prefix(b"far"), 2).await;
        store.cluster(1).set(&[1], "s3.buckets", "far,near");
        let client = restart(store.cluster(1), 1).await;
        let s3 = store.s3(2).as_user("app", PASSWORD);
        assert_eq!(bucket_names(&s3).await, "far,near");
        client.admin().rotate_user("app", &Token::new([7; 32])).await.unwrap();
        s3.ask("GET /").await.fails(403, "SignatureDoesNotMatch");
    });
}

/// Catches: an administrator of one prefix who takes over a user with more rights; a rotation that revives a user.
#[test]
fn rotation_gives_no_further_rights() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let admin = cluster.client().admin();
        let with = |token: &Token| {
            world.client().endpoints(cluster.addresses()).token(token.reveal()).build().unwrap()
        };
        let old = with(&admin.add_user(&user("ann", UserRole::Admin, "a/")).await.unwrap());
        let new = Token::new([7; 32]);
        assert!(matches!(old.admin().rotate_user("ann", &new).await, Err(Error::Denied(_))));
        admin.rotate_user("ann", &new).await.unwrap().unwrap();
        with(&new).put("a/1", "").await.unwrap();
        for refused in [old.put("a/1", "").await, with(&new).put("b/1", "").await] {
            assert!(matches!(refused, Err(Error::Denied(_))), "{refused:?}");
        }
        let (removed, rotated) = tokio::join!(admin.remove_user("ann"), admin.rotate_user("ann", &new));
        assert!(removed.unwrap() && rotated.is_ok());
        assert_eq!(admin.rotate_user("ann", &new).await, Ok(None));
    });
}

/// Catches: a setting that is lost on its way to the leader; a new key, or a node without the setting, that undoes a limit.
#[test]
fn configured_user_keeps_its_limits() {
    simulate(async |world| {
        let mut cluster = with_key(world.nodes(3)).start().await;
        let follower = kv_tests::next_node(cluster.leader().await);
        cluster.set(&[follower], "s3.objects_only", true);
        let admin = restart(&mut cluster, follower).await.admin();
        assert_eq!(objects_only_users(&admin).await, ["app"]);
        let narrower =
            UserChange { replaces_prefixes: true, prefixes: vec!["shop/".into()], ..UserChange::default() };
        admin.change_user("app", &narrower).await.unwrap();
        cluster.set(&[follower], "s3.objects_only", false);
        cluster.set(&[follower], "s3.secret_key", "another password");
        for name in ["app", "renamed"] {
            cluster.set(&[follower], "s3.access_key", name);
            let admin = restart(&mut cluster, follower).await.admin();
            assert_eq!(objects_only_users(&admin).await, [name]);
            assert!(admin.users().await.unwrap().contains(&user(name, UserRole::Write, "shop/")));
            cluster.s3(follower).as_user(name, "another password").ask("PUT /shop").await.ok();
        }
    });
}

async fn objects_only_users(admin: &kv_client::Admin) -> Vec<String> {
    let users = admin.listed_users().await.unwrap();
    users.into_iter().filter(|listed| listed.objects_only).map(|listed| listed.user.name).collect()
}
