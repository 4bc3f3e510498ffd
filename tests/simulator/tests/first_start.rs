//! The user and the buckets that settings create, and the replacement of tokens.

use std::path::Path;
use std::time::Duration;

use kv_api::members::MemberChange;
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_api::transport::client::connect;
use kv_api::transport::{ConnectionRefusal, PreambleError, Service};
use kv_api::users::UserChange;
use kv_client::{Client, Error, Token, UserRole};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::s3::S3Client;
use kv_tests::{next_node, noise, wait};

use crate::ranges::Groups;
use crate::users::user;

const PASSWORD: &str = "'pässword 1'";
const TOKEN_FILE: &str = "/data/node-admin.token";

fn with_key(cluster: SimulatedCluster) -> SimulatedCluster {
    cluster.setting("s3.access_key", "app").setting("s3.secret_key", PASSWORD)
}

fn without_key(cluster: SimulatedCluster) -> SimulatedCluster {
    cluster.without_setting("s3.access_key").without_setting("s3.secret_key")
}

/// Returns a client with the token in the data directory of a node, once the node has applied its settings.
async fn administrator(world: &World, cluster: &mut SimulatedCluster, id: u64) -> Client {
    let token = cluster.disk(id).vfs().read_all(Path::new(TOKEN_FILE), 100).unwrap();
    let builder = world.client().endpoints([cluster.address(id)]).deadline(Duration::from_secs(60));
    let client = builder.token(str::from_utf8(&token).unwrap()).build().unwrap();
    wait().until(async || client.admin().users().await, Result::is_ok).await.unwrap();
    client
}

/// Restarts a node without its token file. The new token shows when the settings are applied.
async fn restart(world: &World, cluster: &mut SimulatedCluster, id: u64) -> Client {
    cluster.kill(id);
    cluster.disk(id).vfs().remove(Path::new(TOKEN_FILE)).unwrap();
    cluster.launch(id).await;
    administrator(world, cluster, id).await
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
            administrator(&world, &mut cluster, id).await;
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
        let client = administrator(&world, &mut cluster, 1).await;
        assert_eq!(user_names(&client).await, ["admin@node-1", "admin@node-2", "admin@node-3", "app"]);
        assert!(!world.log().contains("pässword"));
    });
}

#[test]
fn restart_undoes_no_command_but_a_new_secret_is_applied() {
    simulate(async |world| {
        let mut node = with_key(world.nodes(1)).setting("s3.buckets", "shop,logs").start().await;
        let client = administrator(&world, &mut node, 1).await;
        let configured = node.s3(1).as_user("app", PASSWORD);
        configured.ask("DELETE /logs").await.ok();
        let token = Token::new([7; 32]);
        assert!(client.admin().rotate_user("app", &token).await.unwrap().unwrap().has_secret_key);

        let client = restart(&world, &mut node, 1).await;
        configured.ask("GET /").await.fails(403, "SignatureDoesNotMatch");
        assert_eq!(bucket_names(&node.s3(1).as_user("app", &token.reveal())).await, "shop");
        assert!(client.admin().remove_user("app").await.unwrap());
        assert_eq!(user_names(&restart(&world, &mut node, 1).await).await, ["admin@node-1"]);

        // This password looks like a token, but is none.
        node.set(&[1], "s3.secret_key", token.reveal());
        node.set(&[1], "s3.buckets", "shop,logs,new");
        restart(&world, &mut node, 1).await;
        assert_eq!(bucket_names(&node.s3(1).as_user("app", &token.reveal())).await, "new,shop");
        let native = world.client().endpoints(node.addresses()).token(token.reveal()).build().unwrap();
        assert!(matches!(native.get("shop/").await, Err(Error::Denied(_))));
    });
}

/// Catches: a stranger who reads or writes through a service for nodes, although the node has a key.
#[test]
fn single_node_with_a_key_refuses_other_nodes_until_a_setting_allows_them() {
    simulate(async |world| {
        let mut node = with_key(world.nodes(1)).start().await;
        let admin = administrator(&world, &mut node, 1).await.admin();
        // The protection outlasts the key in the settings.
        node.kill(1);
        node.disk(1).vfs().remove(Path::new(TOKEN_FILE)).unwrap();
        let mut node = without_key(node);
        node.launch(1).await;
        let of_nodes =
            || kv_replica::service::services().into_iter().filter(|service| *service >= Service::PEER_FIRST);
        for service in of_nodes() {
            let refused = connect(&*world.dialer(), &node.address(1), service).await;
            assert!(matches!(refused, Err(PreambleError::Refused(ConnectionRefusal::UnknownService))));
        }
        let add = MemberChange::Add { id: 2, addr: "127.0.0.1:2".into(), learner: true };
        for refused in [
            admin.change_members(&add, false).await.map(drop),
            admin.change_ranges(RangeCommand::AllowAll).await.map(drop),
        ] {
            assert!(refused.unwrap_err().to_string().contains("insecure_peers"));
        }
        node.kill(1);
        let mut node = with_key(node).setting("insecure_peers", true);
        node.launch(1).await;
        restart(&world, &mut node, 1).await.admin().change_members(&add, false).await.unwrap();

        // It is no single node any more, although its settings name no other.
        node.set(&[1], "insecure_peers", false);
        restart(&world, &mut node, 1).await;
        for service in of_nodes() {
            connect(&*world.dialer(), &node.address(1), service).await.unwrap();
        }
        assert!(world.log().contains("can act as another node"));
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
    let client = administrator(&world, &mut cluster, leader).await;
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
        let client = administrator(&world, &mut node, 1).await;
        node.disk(1).fill(1 << 20);
        let refused = wait().until(async || client.put("shop/a", "1").await, Result::is_err).await;
        assert_eq!(refused.unwrap_err().cause(), Some(kv_client::Cause::DiskFull));
        let token = Token::new([7; 32]);
        client.admin().rotate_user("app", &token).await.unwrap();
        assert_eq!(bucket_names(&node.s3(1).as_user("app", &token.reveal())).await, "shop");
    });
}

/// Catches: a token file that `group add` makes useless; a bucket, or a rotation, that misses another group.
#[test]
fn further_group_shares_the_user_and_keeps_its_administrator() {
    simulate(async |world| {
        let open =
            || with_key(world.nodes(1)).setting("insecure_peers", true).setting("require_tokens", false);
        let mut store = Groups::start([open(), open()]).await;
        let has_both = |names: &Vec<String>| *names == ["admin@node-1", "admin@node-101.group-2", "app"];
        wait().until(async || user_names(&store.group(2).client()).await, has_both).await;
        administrator(&world, store.cluster(2), 101).await;
        store.change(RangeCommand::AllowAll).await;
        store.move_to(KeySpan::prefix(b"far"), 2).await;
        store.cluster(1).set(&[1], "s3.buckets", "far,near");
        let client = restart(&world, store.cluster(1), 1).await;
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
        let admin = restart(&world, &mut cluster, follower).await.admin();
        assert_eq!(objects_only_users(&admin).await, ["app"]);
        let narrower =
            UserChange { replaces_prefixes: true, prefixes: vec!["shop/".into()], ..UserChange::default() };
        admin.change_user("app", &narrower).await.unwrap();
        cluster.set(&[follower], "s3.objects_only", false);
        cluster.set(&[follower], "s3.secret_key", "another password");
        for name in ["app", "renamed"] {
            cluster.set(&[follower], "s3.access_key", name);
            let admin = restart(&world, &mut cluster, follower).await.admin();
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
