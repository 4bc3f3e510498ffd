//! Expiry by lifecycle rules. A day has [`DAY`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::blocking::WorkStage;
use kv_api::buckets::{BucketChange, LifecycleRule};
use kv_api::ranges::{GroupId, KeySpan, RangeCommand};
use kv_client::{Batch, Client, Revision, Scan};
use kv_simulator::{SlowPool, simulate};
use kv_tests::s3::{begin, complete};
use kv_tests::{noise, wait};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::groups::divided_shop;
use super::{change, rule};
use crate::ranges::Groups;
use crate::s3::node_with_bucket;

const DAY: Duration = Duration::from_secs(24);
const DAY_MS: &str = "24000";

fn expiry(prefix: &str, days: u32) -> BucketChange {
    BucketChange::Lifecycle(vec![LifecycleRule::expiring(prefix, days)])
}

async fn names(client: &Client) -> Vec<String> {
    let keys = client
        .scan(Scan::prefix("shop/"))
        .map_ok(|item| String::from_utf8_lossy(&item.key[5..]).into_owned());
    keys.try_collect().await.unwrap()
}

/// Catches: a write whose answer hides that its object expires; an end that is counted from the list of parts.
#[test]
fn each_write_tells_when_its_object_or_upload_ends() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1).setting("s3.lifecycle_day_ms", DAY_MS)).await;
        let actions = "<Prefix>tmp/</Prefix><Expiration><Days>9</Days></Expiration><AbortIncompleteMultipartUpload>\
                       <DaysAfterInitiation>5</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
        s3.send("PUT /shop?lifecycle", &[], rule(actions)).await.ok();
        assert_eq!(s3.ask("POST /shop/film?uploads").await.ok().header("x-amz-abort-date"), None);
        let created = s3.ask("POST /shop/tmp/film?uploads").await.ok();
        assert_eq!(created.header("x-amz-abort-rule-id"), Some("r"));
        let upload = format!("/shop/tmp/film?uploadId={}", created.fields("UploadId")[0]);
        sleep(2 * DAY).await;
        let end = s3.ask(&format!("GET {upload}")).await.ok().header("x-amz-abort-date").unwrap().to_owned();
        assert_eq!(created.header("x-amz-abort-date"), Some(&*end));
        let part = s3.send(&format!("PUT {upload}&partNumber=1"), &[], "1").await.ok();
        let copy = async |target| s3.send(target, &[("x-amz-copy-source", "shop/tmp/film")], "").await.ok();
        let completed = complete(&s3, &upload, &[(1, &part.etag())]).await.ok();
        let repeated = complete(&s3, &upload, &[(1, &part.etag())]).await.ok();
        for answer in [completed, repeated, copy("PUT /shop/tmp/copy").await] {
            assert!(answer.header("x-amz-expiration").unwrap().ends_with("rule-id=\"r\""));
        }
        assert_eq!(copy("PUT /shop/copy").await.header("x-amz-expiration"), None);
    });
}

#[test]
fn rules_delete_what_they_select_and_tell_of_it() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("s3.lifecycle_day_ms", DAY_MS)).await;
        let client = node.client();
        let many =
            (0..200).fold(Batch::new(), |batch, number| batch.put(format!("shop/logs/{number}"), "12"));
        client.commit(many.put("shop/logs", "12").put("shop/logs/short", "1")).await.unwrap();
        let [old, kept] = [begin(&s3, "/shop/tmp/film").await, begin(&s3, "/shop/film").await];
        let next = "</Rule><Rule><Status>Enabled</Status>";
        let rules = rule(&format!(
            "<Filter><And><Prefix>logs/</Prefix><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And></Filter>\
             <Expiration><Days>1</Days></Expiration>{next}\
             <Filter><Tag><Key>kind</Key><Value>draft</Value></Tag></Filter><Expiration><Days>1</Days></Expiration>{next}\
             <Prefix>tmp/</Prefix><AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
             </AbortIncompleteMultipartUpload>"
        ));
        s3.send("PUT /shop?lifecycle", &[], rules).await.ok();
        let draft =
            s3.send("PUT /shop/draft", &[("x-amz-tagging", "kind=draft")], noise(1, 5 << 20)).await.ok();
        assert!(draft.header("x-amz-expiration").unwrap().ends_with("GMT\", rule-id=\"rule-1\""));
        assert_eq!(
            s3.ask("HEAD /shop/draft").await.header("x-amz-expiration"),
            draft.header("x-amz-expiration")
        );
        assert_eq!(s3.ask("HEAD /shop/logs").await.header("x-amz-expiration"), None);
        let before = client.put("other", "").await.unwrap();
        let mut events = client.watch(Scan::prefix("shop/draft"), Some(before));

        change(&client, BucketChange::Pause(true)).await;
        sleep(3 * DAY).await;
        assert_eq!(names(&client).await.len(), 204);
        change(&client, BucketChange::Pause(false)).await;
        wait().until(async || names(&client).await, |names| *names == ["", "logs", "logs/short"]).await;
        wait().until(async || s3.ask(&format!("GET {old}")).await.status, |status| *status == 404).await;
        s3.ask(&format!("GET {kept}")).await.ok();
        assert!(events.next().await.unwrap().unwrap().put.is_none());
        assert_eq!(node.metric(1, "kvnode_lifecycle_objects_total"), 201.0);
        assert_eq!(world.log().matches("lifecycle delete").count(), 201);
    });
}

/// Catches: a delete that was decided before a new version was written, or before its rule was withdrawn.
#[test]
fn decided_delete_yields_to_a_write_and_to_a_change_of_the_rules() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1).setting("s3.lifecycle_day_ms", DAY_MS)).await;
        let client = node.client();
        for is_withdrawn in [false, true] {
            client.commit(Batch::new().put("shop/a", "old").put("shop/b", "old")).await.unwrap();
            sleep(3 * DAY).await;
            let held = SlowPool::hold("delete_due", WorkStage::Finished);
            change(&client, expiry("", 1)).await;
            held.reached().await;
            let passes = node.metric(1, "kvnode_lifecycle_passes_total");
            if is_withdrawn {
                change(&client, expiry("", 99)).await;
            } else {
                client.put("shop/a", "new").await.unwrap();
            }
            drop(held);
            wait().until(async || node.metric(1, "kvnode_lifecycle_passes_total"), |now| *now > passes).await;
            assert_eq!(names(&client).await, if is_withdrawn { &["", "a", "b"][..] } else { &["", "a"] });
            change(&client, BucketChange::Lifecycle(Vec::new())).await;
        }
    });
}

/// Catches: an object that goes early or never. Its age is read by the log time of another group, or its write has missed a
/// rule that was just set.
#[test]
fn moved_object_keeps_its_age() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, DAY_MS).await;
        let client = store.client();
        change(&client, expiry("", 1)).await;
        let set_days = |group, days: i64| {
            store.group(group).set_clock_ahead(store.group(group).ids()[0], days * DAY.as_secs() as i64);
        };
        set_days(2, 400);
        store.group(2).client().admin().trust_clock().await.unwrap();
        set_days(1, -400);
        let begun = Instant::now();
        for key in ["shop/far/ahead", "shop/near/behind"] {
            client.put(key, "1").await.unwrap();
        }
        set_days(1, 0);
        set_days(2, 0);
        store.move_to(KeySpan::prefix(b"shop/far/"), 1).await;
        store.move_to(KeySpan::prefix(b"shop/near/"), 2).await;
        wait().within(3 * DAY).until(async || names(&client).await, |names| names.len() < 3).await;
        assert!(begun.elapsed() >= DAY);
        wait().within(2 * DAY).until(async || names(&client).await, |names| *names == [""]).await;
    });
}

/// The objects that clients have written, and when each write began.
struct Written(BTreeMap<String, (Revision, Instant)>);

impl Written {
    /// Fails if an object is missing that is younger than its rule allows, or has none.
    async fn check(&self, client: &Client) {
        for (name, (revision, begun)) in &self.0 {
            let found = client.stored_info(format!("shop/{name}").into()).await.unwrap();
            let may_be_gone = name.starts_with("far/logs") || name.starts_with("logs");
            let is_there = found.is_some_and(|found| found.revision == *revision);
            assert!(
                is_there || may_be_gone && begun.elapsed() >= DAY,
                "{name} is gone after {:?}",
                begun.elapsed()
            );
        }
    }
}

/// Makes one random trouble. `far_group` has the keys `shop/far/`.
async fn disturb(store: &mut Groups, far_group: &mut GroupId, rng: &mut StdRng) {
    let group = rng.random_range(1..=2);
    let id = store.group(group).ids()[0];
    match rng.random_range(0..8) {
        0..=2 => {
            let days = *[-400, -3, 0, 0, 3, 400].choose(rng).unwrap();
            store.group(group).set_clock_ahead(id, days * DAY.as_secs() as i64);
        }
        3 => {
            *far_group = 3 - *far_group;
            store.move_to(KeySpan::prefix(b"shop/far/"), *far_group).await;
        }
        // A start trusts the clock, as for times to live.
        4 => {
            store.group(group).set_clock_ahead(id, 0);
            store.cluster(group).kill(id);
            store.cluster(group).launch(id).await;
        }
        5 => {
            store.group(group).set_clock_ahead(id, 0);
            store.cluster(group).terminate(id).await;
            let copy = store.cluster(group).disk(id).backup();
            store.cluster(group).restore(&[copy]).await;
            let addresses =
                (group != 1).then(|| (group, store.group(group).address(id))).into_iter().collect();
            store
                .change(RangeCommand::Attach { addresses, lost: Default::default(), accepts_loss: false })
                .await;
        }
        _ => {}
    }
}

/// Catches: an object that a wrong clock, a move or a restore deletes early, or keeps for ever.
#[test]
fn nothing_expires_early_and_all_that_is_due_goes() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, DAY_MS).await;
        let rules = ["logs", "far/logs"].map(|prefix| LifecycleRule::expiring(prefix, 1));
        change(&store.client(), BucketChange::Lifecycle(rules.into())).await;
        let mut rng = StdRng::seed_from_u64(world.seed());
        let mut written = Written(BTreeMap::new());
        let mut far_group = 2;
        for _ in 0..16 {
            disturb(&mut store, &mut far_group, &mut rng).await;
            let client = store.client();
            for _ in 0..3 {
                let folder = ["logs", "far/logs", "far/kept", "kept"].choose(&mut rng).unwrap();
                let name = format!("{folder}{}", rng.random_range(0..5));
                let begun = Instant::now();
                let revision = client.put(format!("shop/{name}"), noise(1, 2_000)).await.unwrap();
                written.0.insert(name, (revision, begun));
                sleep(Duration::from_millis(rng.random_range(0..3_000))).await;
            }
            written.check(&client).await;
        }
        for cluster in [1, 2].map(|group| store.group(group)) {
            cluster.set_clock_ahead(cluster.ids()[0], 0);
        }
        let client = store.client();
        let is_cleared = |names: &Vec<String>| !names.iter().any(|name| name.contains("logs"));
        wait().within(3 * DAY).until(async || names(&client).await, is_cleared).await;
        written.check(&client).await;
    });
}

/// Catches: a full disk that refuses the rule which would make space.
#[test]
fn first_rule_can_be_set_on_a_full_disk() {
    simulate(async |world| {
        let (mut node, _) = node_with_bucket(world.nodes(1).setting("s3.lifecycle_day_ms", DAY_MS)).await;
        let client = node.client();
        client.put("shop/logs/a", "1").await.unwrap();
        node.disk(1).fill(1 << 20);
        wait().until(async || client.put("other", "1").await.is_err(), |is_full| *is_full).await;
        change(&client, expiry("logs/", 1)).await;
        wait().within(3 * DAY).until(async || names(&client).await, |names| *names == [""]).await;
    });
}
