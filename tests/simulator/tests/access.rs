//! Callers without a token, and the nodes that prove the cluster secret.

use std::time::Duration;

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{KvRequest, KvResponse, WriteOp, WriteRequest};
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_api::system_keys::{ACCESS_CLOSED, ACCESS_KEY};
use kv_api::transport::client::connect;
use kv_api::transport::{ClusterSecret, ConnectionRefusal, PreambleError, Service};
use kv_client::{Cause, Client, Error, Principal, Token, UserRole};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::calls::{ask, open};
use kv_tests::{PassedBytes, cluster_secret, next_node, noise, wait};
use kv_vlog::{Compression, Op, OpValue, StoredValue};
use tokio::time::timeout;

use crate::ranges::Groups;
use crate::s3::node_with_bucket;
use crate::users::user;

fn lacks_token<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| error.cause() == Some(Cause::NoToken))
}

fn stranger_at(world: &World, cluster: &SimulatedCluster, id: u64) -> Client {
    world.client().endpoints([cluster.address(id)]).deadline(Duration::from_secs(60)).build().unwrap()
}

async fn assert_closed(world: &World, cluster: &SimulatedCluster, key: &'static str) {
    for id in cluster.ids() {
        let stranger = stranger_at(world, cluster, id);
        assert!(lacks_token(&stranger.get(key).await), "node {id}");
        assert!(lacks_token(&stranger.put(key, "").await), "node {id}");
        assert!(
            lacks_token(&stranger.admin().add_user(&user("stranger", UserRole::Admin, "a/")).await),
            "node {id}"
        );
    }
}

/// Catches: a node or a group that stays open; a removal, a restart or a new disk that opens the store again.
#[test]
fn first_user_closes_all_groups_for_good() {
    simulate(async |world| {
        let mut store = Groups::start([3, 3].map(|nodes| world.nodes(nodes))).await;
        store.change(RangeCommand::AllowAll).await;
        store.move_to(KeySpan::prefix(b"far/"), 2).await;
        store.group(1).anonymous_client().put("far/a", "1").await.unwrap();
        store
            .group(1)
            .anonymous_client()
            .admin()
            .add_user(&user("ann", UserRole::Read, "far/"))
            .await
            .unwrap();
        for (group, key) in [(1, "near/a"), (2, "far/a")] {
            assert_closed(&world, store.group(group), key).await;
        }
        assert!(store.admin().remove_user("ann").await.unwrap());
        for (group, key) in [(1, "near/a"), (2, "far/a")] {
            let cluster = store.cluster(group);
            cluster.replace_disk(cluster.ids()[world.seed() as usize % 3]).await;
            cluster.kill_all();
            cluster.launch_all().await;
            assert_closed(&world, cluster, key).await;
        }
        assert!(store.client().exists("far/a").await.unwrap());
    });
}

/// Catches: an API that gives these callers another role, such as a gateway whose connections prove the cluster secret.
#[test]
fn callers_without_a_token_have_their_role_in_each_api() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let follower = next_node(cluster.leader().await);
        let (stranger, http, s3) = (cluster.anonymous_client(), cluster.http(follower), cluster.s3(follower));
        let admin = cluster.client().admin();
        for role in [Some(UserRole::Admin), Some(UserRole::Write), Some(UserRole::Read), None] {
            admin.set_anonymous(role).await.unwrap();
            assert_eq!(cluster.client_of(follower).admin().access().await.unwrap().anonymous, role);
            let writes = [
                stranger.put("shop/a", "1").await.is_ok(),
                http.send("PUT /shop/a", &[], "1").await.status == 200,
                s3.send("PUT /shop/a", &[], "1").await.status == 200,
            ];
            assert_eq!(writes, [role >= Some(UserRole::Write); 3], "{role:?}");
            let reads = [
                stranger.get("shop/a").await.is_ok(),
                http.send("GET /shop/a", &[], "").await.status == 200,
                s3.ask("GET /shop?list-type=2").await.status == 200,
            ];
            assert_eq!(reads, [role.is_some(); 3], "{role:?}");
            let administers = [
                stranger.admin().flush().await.is_ok(),
                http.send("GET /?users", &[], "").await.status == 200,
            ];
            assert_eq!(administers, [role == Some(UserRole::Admin); 2], "{role:?}");
            let own = http.send("GET /?user", &[], "").await.text().to_owned();
            assert!(role.is_none_or(|role| own.contains(&format!(r#""role":"{role}""#))), "{own}");
        }
        admin.set_anonymous(Some(UserRole::Write)).await.unwrap();
        admin.add_user(&user("ann", UserRole::Read, "a/")).await.unwrap();
        stranger.put("shop/a", "1").await.unwrap();
        assert!(matches!(admin.set_anonymous(Some(UserRole::Admin)).await, Err(Error::Invalid(_))));
    });
}

/// Catches: a new leader that accepts a write before it has applied the entry that closes the store.
#[test]
fn no_write_without_a_token_follows_the_closing_in_the_log() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        cluster.client().put("before", "").await.unwrap();
        let old = cluster.leader().await;
        // Only the next leader gets the entry. It accepts writes long before its follower has that entry, too.
        let (next, slow) = (next_node(old), next_node(next_node(old)));
        world.net().limit(old, next, PassedBytes::Requests);
        world.net().limit(old, slow, PassedBytes::Nothing);
        world.net().slow_down(next, slow, 200_000);
        let put = |key: &'static [u8], value| Op::Put {
            key: key.into(),
            value: OpValue::Full(StoredValue::new(key, value, &Compression::default())),
        };
        let closing = vec![put(b"ballast", noise(1, 100_000).into()), put(ACCESS_KEY, ACCESS_CLOSED.into())];
        timeout(Duration::from_millis(50), cluster.node(old).raft.write(closing)).await.unwrap_err();
        cluster.kill(old);
        let channel = open(&*world.dialer(), &cluster.address(next), Service::KV, None).await;
        loop {
            let ops = vec![WriteOp::Delete { key: "before".into() }];
            let request = KvRequest::Write { request: WriteRequest { checks: Vec::new(), ops } };
            match ask(&channel, request).await {
                KvResponse::Write(Err(error)) if error.cause() == Some(Cause::NoToken) => break,
                KvResponse::Write(Err(_)) => {}
                other => panic!("a stranger gets {other:?}"),
            }
        }
        assert!(cluster.client().exists("before").await.unwrap(), "a refused write has taken effect");
    });
}

/// Catches: a new directory that has received keys, but not yet the entry that has closed the store.
#[test]
fn new_directory_shows_nothing_before_it_has_caught_up() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let (client, leader) = (cluster.client(), cluster.leader().await);
        for number in 0..100 {
            client.put(format!("shop/{number}"), noise(number, 256 << 10)).await.unwrap();
        }
        client.admin().set_anonymous(None).await.unwrap();
        let new = next_node(leader);
        cluster.empty_disk(new);
        client.admin().replace_node(new, new, &cluster.address(new)).await.unwrap();
        cluster.launch(new).await;
        while cluster.store(new).find(&"shop/0".into()).unwrap().is_none() {
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        world.net().limit(leader, new, PassedBytes::Nothing);
        assert!(
            cluster.store(new).find(&"shop/99".into()).unwrap().is_none(),
            "the node has caught up already"
        );
        let channel = open(&*world.dialer(), &cluster.address(new), Service::ADMIN, None).await;
        let answer = ask(&channel, AdminRequest::BeginBackup { accepts_group: false }).await;
        assert!(
            matches!(answer, AdminResponse::BeginBackup(Err(kv_api::KvError::Unavailable(_)))),
            "{answer:?}"
        );
        let answer = ask(&channel, AdminRequest::Flush {}).await;
        assert!(matches!(answer, AdminResponse::Flush(Err(kv_api::KvError::Unavailable(_)))), "{answer:?}");
    });
}

/// Catches: a client that loses the token of the only administrator, because the answer was lost.
#[test]
fn only_the_addition_of_the_first_user_can_be_repeated_without_a_token() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let channel = open(&*world.dialer(), &node.address(1), Service::ADMIN, None).await;
        for (name, role, token, is_accepted) in [
            ("ann", UserRole::Read, 1, true),
            ("ann", UserRole::Read, 1, true),
            ("ann", UserRole::Read, 2, false),
            ("ann", UserRole::Admin, 1, false),
            ("ben", UserRole::Read, 1, false),
        ] {
            let user = Principal::new(name).grant_all(role);
            let token = Token::new([token; 32]).hash();
            let request = AdminRequest::AddUser {
                user,
                token,
                secret: None,
                bypass_governance: false,
                objects_only: false,
            };
            let answer = ask(&channel, request).await;
            assert_eq!(
                matches!(answer, AdminResponse::AddUser(Ok(()))),
                is_accepted,
                "{name} {role}: {answer:?}"
            );
        }
    });
}

/// Catches: a setting that closes a node only while it has it; an early entry, which would hide an emptied directory.
#[test]
fn require_tokens_is_recorded_with_the_first_write_or_at_the_start() {
    simulate(async |world| {
        let mut new = world.nodes(1).setting("require_tokens", true).start().await;
        assert_closed(&world, &new, "a").await;
        assert!(!new.store(1).has_data());
        new.client().put("a", "1").await.unwrap();
        let refused = new.client().admin().set_anonymous(Some(UserRole::Read)).await;
        assert!(refused.unwrap_err().to_string().contains("require_tokens = true"));
        new.kill(1);
        let mut new = new.setting("require_tokens", false);
        new.launch(1).await;
        assert_closed(&world, &new, "a").await;

        let mut old = world.nodes(3).start().await;
        old.anonymous_client().put("a", "1").await.unwrap();
        let leader = old.leader().await;
        let follower = old.ids().into_iter().find(|id| *id != leader).unwrap();
        old.kill(follower);
        old.set(&[follower], "require_tokens", true);
        old.launch(follower).await;
        let leader = old.client_of(leader).admin();
        wait().until(async || leader.access().await.unwrap().anonymous, Option::is_none).await;
        assert_closed(&world, &old, "a").await;
    });
}

/// Catches: a closed cluster that `group add` opens; an open one that gets keys before it is closed.
#[test]
fn new_group_is_never_more_open_than_it_was_or_than_the_store() {
    simulate(async |world| {
        let first = world.nodes(1).start().await;
        let closed = world.nodes(1).setting("require_tokens", true).start().await;
        let open = world.nodes(1).start().await;
        let admin = first.client().admin();
        let add = async |id, cluster: &SimulatedCluster| {
            admin.change_ranges(RangeCommand::AddGroup(id, cluster.addresses().remove(0))).await
        };
        assert!(add(2, &closed).await.unwrap_err().to_string().contains("access set --anonymous none"));
        admin.set_anonymous(None).await.unwrap();
        add(2, &closed).await.unwrap();
        add(3, &open).await.unwrap();
        assert!(lacks_token(&open.anonymous_client().admin().cluster_status().await));
    });
}

/// Catches: a stranger who reads or writes through a service for nodes; a replacement of the secret that needs a full stop.
#[test]
fn only_nodes_with_the_secret_are_served() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        for service in
            kv_replica::service::services().into_iter().filter(|service| *service >= Service::PEER_FIRST)
        {
            let refused = connect(&*world.dialer(), &cluster.address(1), service).await;
            assert!(matches!(refused, Err(PreambleError::Refused(ConnectionRefusal::Unproven))));
        }
        let new = ClusterSecret::new([9; 32]);
        let stranger = next_node(cluster.leader().await);
        cluster.set_secrets(stranger, vec![new.clone()]);
        cluster.kill(stranger);
        cluster.launch(stranger).await;
        cluster.client_of(next_node(stranger)).put("private", "1").await.unwrap();
        wait().until(async || world.log(), |log| log.contains("give all nodes the same secret_file")).await;
        assert!(cluster.store(stranger).find(&"private".into()).unwrap().is_none());

        let writer = cluster.anonymous_client().with_deadline(Duration::from_secs(60));
        for secrets in [vec![new.clone(), cluster_secret()], vec![new.clone()]] {
            for id in [stranger, next_node(stranger), next_node(next_node(stranger))] {
                cluster.set_secrets(id, secrets.clone());
                cluster.terminate(id).await;
                cluster.launch(id).await;
                writer.put("step", "").await.unwrap();
                stranger_at(&world, &cluster, id).get("step").await.unwrap();
            }
        }
        assert_eq!(cluster.client().get("step").await.unwrap_err().cause(), Some(Cause::UnknownToken));
        let admin = world.client().endpoints(cluster.addresses()).token(new.admin_token().reveal());
        admin.build().unwrap().admin().flush().await.unwrap();
    });
}
