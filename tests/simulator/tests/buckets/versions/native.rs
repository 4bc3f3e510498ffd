//! Versions through the Rust client and the native HTTP API.

use std::time::Duration;

use kv_api::kv::{KvRequest, KvResponse, WriteOp, WriteRequest};
use kv_api::transport::Service;
use kv_api::versions::{VersionEdit, VersionTerms};
use kv_client::{Batch, Cause, Error, Expect, Scan, UserRole};
use kv_simulator::simulate;
use kv_tests::{calls, noise};

use super::*;
use crate::users::user;

const REMOVE: VersionEdit = VersionEdit::Remove { bypasses_governance: false };

/// Catches: a refusal of the engine that looks like a failed condition, which a client would repeat for ever.
#[test]
fn time_to_live_is_a_clear_error_for_each_client() {
    simulate(async |world| {
        let (node, _) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let hour = Duration::from_secs(3_600);
        let refused = client.compare_and_set_with_ttl("shop/a", Expect::Absent, "1", hour).await;
        assert_eq!(refused.unwrap_err().cause(), Some(Cause::BucketState));
        let puts = ["first", "shop/a", "last"].map(|key| client.put_with_ttl(key, "1", hour));
        assert!(matches!(futures::future::join_all(puts).await[..], [Ok(_), Err(Error::Invalid(_)), Ok(_)]));
        let ops = vec![WriteOp::Put { key: "shop/a".into(), value: "1".into(), ttl_ms: Some(9_000) }];
        let without_session = KvRequest::Write { request: WriteRequest { checks: Vec::new(), ops } };
        let channel = calls::open(&*world.dialer(), &node.address(1), Service::KV, None).await;
        let answer = calls::ask(&channel, without_session).await;
        assert!(matches!(answer, KvResponse::Write(Err(kv_api::KvError::Invalid(_)))), "{answer:?}");
    });
}

#[test]
fn scans_and_watchers_see_only_current_values() {
    simulate(async |world| {
        let (node, _) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let first = client.put("shop/a", "1").await.unwrap();
        let mut events = client.watch(Scan::all(), Some(first));
        let marker = client.delete("shop/a").await.unwrap();
        assert_eq!(client.count(Scan::all()).await, Ok(1));
        VersionCalls::new(&client).edit("shop/a".into(), marker, REMOVE).await.unwrap();
        assert_eq!(client.add("shop/a", 1).await, Ok(2));
        for is_put in [false, true, true] {
            let event = events.try_next().await.unwrap().unwrap();
            assert_eq!((event.key, event.put.is_some()), ("shop/a".into(), is_put));
        }
        assert_eq!(history(&client, "shop/a").await, ["2", "1"]);
    });
}

/// Catches: a download that continues by its revision, which a replaced version has lost.
#[test]
fn download_outlasts_its_node_and_an_overwrite() {
    simulate(async |world| {
        let (mut cluster, s3) = versioned_shop(world.nodes(3)).await;
        let value = noise(1, 20 << 20);
        put(&s3, "a", value.clone()).await;
        let client = cluster.client();
        let opened =
            VersionCalls::new(&client).open("shop/a".into(), VersionChoice::Latest, 0..u64::MAX).await;
        client.put("shop/a", "new").await.unwrap();
        let keeper = cluster.ids().into_iter().find(|id| cluster.metric(*id, "kvnode_downloads_open") > 0.0);
        cluster.kill(keeper.unwrap());
        let pieces: Vec<_> = opened.unwrap().unwrap().1.try_collect().await.unwrap();
        assert!(pieces.concat() == value);
    });
}

#[test]
fn administrator_restores_versions_with_their_ids_and_times() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        put(&s3, "a", noise(1, 5 << 20)).await;
        client.delete("shop/a").await.unwrap();
        client.put("shop/a", "2").await.unwrap();
        let shown = s3.ask("GET /shop?versions").await.ok().body;
        let values = history(&client, "shop/a").await;
        let versions = listed(&client, BrowseVersions::key("shop/a")).await;
        let removals = versions
            .iter()
            .fold(Batch::new(), |batch, it| batch.edit_version("shop/a".into(), it.facts.id, REMOVE));
        client.commit(removals).await.unwrap();
        node.set_clock_ahead(1, 5);
        let restore = async |client: &Client, number: usize| {
            let ObjectVersion { stored, facts, .. } = versions[number].clone();
            let content =
                futures::stream::iter([Ok::<_, Error>(values[number].slice(..stored.value_bytes as usize))]);
            let terms =
                VersionTerms::Restored { facts, written_at: stored.written_at.map(|time| time as u32) };
            VersionCalls::new(client)
                .put(stored.key, content, stored.value_bytes, stored.attributes, terms)
                .await
        };
        crate::users::keep_writable(&node).await;
        let token = client.admin().add_user(&user("ann", UserRole::Write, "shop/")).await.unwrap().reveal();
        let ann = world.client().endpoints(node.addresses()).token(token).build().unwrap();
        assert!(matches!(restore(&ann, 0).await, Err(Error::Denied(_))));
        for number in [0, 2, 1, 2] {
            restore(&client, number).await.unwrap();
        }
        assert_eq!(s3.ask("GET /shop?versions").await.body, shown);
        assert!(history(&client, "shop/a").await == values);
        assert_eq!(client.uploads(Scan::all()).await.unwrap(), []);
    });
}

#[test]
fn http_lists_reads_and_restores_versions() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let http = node.http(1);
        let id = id_in(s3.send("PUT /shop/a", &[("content-type", "a/b")], "1").await);
        put(&s3, "ab/c", "").await;
        http.ask("DELETE /shop/a").await.ok();
        let first = http.ask("GET /shop/a?history&limit=1").await.ok().json();
        assert_eq!(first["versions"][0]["delete_marker"], true);
        let last = http.ask(&format!("GET {}", first["next"].as_str().unwrap())).await.ok().json();
        assert!(last["versions"][0]["id"] == id && last["next"].is_null(), "{last}");
        assert_eq!(http.ask("GET /shop/?versions&delimiter=/").await.json()["folders"][0]["key"], "shop/ab/");
        assert_eq!(http.ask(&format!("GET /shop/a?versionId={id}")).await.ok().text(), "1");
        let restore = format!("PUT /shop/a?restore&versionId={id}");
        for status in [200, 412] {
            assert_eq!(http.send(&restore, &[("if-none-match", "*")], "").await.status, status);
        }
        assert_eq!(s3.ask("GET /shop/a").await.header("content-type"), Some("a/b"));
        assert_eq!(history(&node.client(), "shop/a").await, ["1", "-", "1"]);
    });
}

/// Catches: an expiry that takes the current value, or uncovers an old one, because its list is outdated.
#[test]
fn expiry_never_changes_the_current_value() {
    simulate(async |world| {
        let (node, _) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let expire = async |id| {
            VersionCalls::new(&client).edit("shop/a".into(), id, VersionEdit::Expire).await.unwrap()
        };
        let value = client.put("shop/a", "1").await.unwrap();
        expire(value).await;
        let marker = client.delete("shop/a").await.unwrap();
        expire(marker).await;
        assert_eq!(history(&client, "shop/a").await, ["-", "1"]);
        expire(value).await;
        expire(marker).await;
        assert!(history(&client, "shop/a").await.is_empty());
    });
}
