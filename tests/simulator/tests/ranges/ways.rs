//! Each way into a store with several groups: the Rust client, its recipes, and S3.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures::future::try_join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::ranges::{GroupId, KeySpan, RangeCommand};
use kv_client::recipes::{Election, PrefixCache, WorkQueue};
use kv_client::{Batch, Browse, Bytes, Cause, Client, Error, Mirrored, Scan, Ttl, User, UserRole, Watch};
use kv_simulator::{World, simulate};
use kv_tests::{noise, wait};
use tokio::time::timeout;

use super::{Groups, PATIENCE};

/// Keys before, in and after the units of [`store`], in order.
const KEYS: [&str; 8] = ["a", "shop/a/1", "shop/b/1", "shop/b/2", "shop/c/1", "shop/d/1", "shop/e/1", "z"];
const HOUR: Duration = Duration::from_secs(3600);

/// Starts groups of one node. Each folder of `shop/` is a unit.
async fn store(world: &World, groups: GroupId) -> Groups {
    let store = Groups::start((0..groups).map(|_| world.nodes(1))).await;
    store.change(RangeCommand::Pause(true)).await;
    store.allow("shop/", 1).await;
    store
}

fn unit(name: &str) -> KeySpan {
    KeySpan::prefix(format!("shop/{name}/").as_bytes())
}

#[track_caller]
fn assert_spans_units(result: Result<impl Debug, Error>) {
    assert_eq!(result.as_ref().err().and_then(Error::cause), Some(Cause::SpansUnits), "{result:?}");
}

/// Writes all keys at the same time, so that the client combines them. Returns each with its revision.
async fn put_all(client: &Client) -> Vec<(Bytes, u64)> {
    KEYS.map(Bytes::from)
        .into_iter()
        .zip(try_join_all(KEYS.map(|key| client.put(key, key))).await.unwrap())
        .collect()
}

async fn keys(client: &Client, scan: Scan) -> Vec<Bytes> {
    client.scan(scan).map_ok(|item| item.key).try_collect().await.unwrap()
}

/// Catches: a call that stays in the group of its endpoint; a list that skips or repeats a name at a cut.
#[test]
fn calls_find_their_keys_from_any_group() {
    simulate(async |world| {
        let mut store = store(&world, 3).await;
        let outdated = store.client();
        put_all(&outdated).await;
        store.move_to(unit("b"), 2).await;
        store.move_to(unit("d"), 3).await;
        let written = put_all(&outdated).await;
        for group in 1..=3 {
            let new = || store.client_at(group);
            let values = new().multi_get(KEYS).await.unwrap().into_iter().flatten();
            assert_eq!(values.map(|value| (value.bytes, value.revision)).collect::<Vec<_>>(), written);
            assert_eq!(keys(&new(), Scan::range("a"..).page_items(1)).await, KEYS);
            assert_eq!(keys(&new().stale(), Scan::prefix("shop/").limit(4)).await, KEYS[1..5]);
            assert!(
                keys(&new(), Scan::all().reverse().page_items(1).limit(7)).await.iter().rev().eq(&KEYS[1..])
            );
            assert_eq!(keys(&new(), Scan::range("shop/b/".."shop/b0").reverse()).await, [KEYS[3], KEYS[2]]);
            assert_eq!(new().count(Scan::range("shop/d/5".."shop/b/")).await, Ok(0));
            let names =
                |browse| new().browse_stored(browse).map_ok(|entry| entry.key).try_collect::<Vec<_>>();
            assert_eq!(names(Browse::prefix("")).await.unwrap(), KEYS);
            assert_eq!(names(Browse::prefix("").delimiter("/")).await.unwrap(), ["a", "shop/", "z"]);
            let usage = new().admin().prefix_usage(b"", 1).await.unwrap();
            assert_eq!(
                (usage.total.keys, usage.groups[0].keys, usage.other_groups, usage.largest.len()),
                (8, 6, 2, 3)
            );
            assert_eq!(
                new().admin().key_history(b"shop/b/1", 1).await.unwrap().revisions[0].revision,
                written[2].1
            );
        }
        let user = User { name: "ann".into(), role: UserRole::Write, prefixes: vec!["shop/b/".into()] };
        let token = store.client_at(2).admin().add_user(&user).await.unwrap().reveal();
        let ann = world.client().endpoints(store.group(3).addresses()).token(token).build().unwrap();
        let sums = [ann.add("shop/b/n", 2).await, ann.add("shop/d/n", 2).await];
        assert!(matches!(sums, [Ok(2), Err(Error::Denied(_))]), "{sums:?}");
        assert_eq!(store.client_at(3).admin().remove_user("ann").await, Ok(true));
        assert_eq!(store.client_at(2).delete_prefix("shop/").await, Ok(7));
        assert_eq!(keys(&outdated, Scan::range("a"..)).await, ["a", "z"]);

        // No node of a removed group can tell that its keys have left.
        store.move_to(unit("d"), 2).await;
        store.change(RangeCommand::RemoveGroup(3)).await;
        store.cluster(3).kill_all();
        assert_eq!(outdated.add("shop/d/n", 1).await, Ok(1));
        store.cluster(1).kill_all();
        outdated.put_stream("shop/d/1", stream::iter([Ok::<_, Error>("v".into())])).await.unwrap();
        assert_eq!(outdated.delete_prefix("shop/d/").await, Ok(2));
    });
}

/// Catches: a program that works until the planner separates its keys.
#[test]
fn several_units_are_refused_wherever_they_are() {
    simulate(async |world| {
        let store = store(&world, 2).await;
        let revision = put_all(&store.client()).await[2].1;
        for group in [1, 2] {
            store.move_to(unit("b"), group).await;
            let new = || store.client_at(group);
            assert_spans_units(new().commit(Batch::new().delete("shop/a/1").delete("shop/b/1")).await);
            assert_spans_units(
                new().transaction(async |t| Ok((t.get("shop/b/1").await?, t.get("z").await?))).await,
            );
            assert_spans_units(
                new().transaction(async |t| t.scan(Scan::prefix("shop/").limit(1)).await).await,
            );
            assert_spans_units(new().scan(Scan::prefix("shop/").at_revision(revision)).try_next().await);
            assert_spans_units(new().watch(Scan::prefix("shop/"), Some(revision)).try_next().await);
            assert_spans_units(new().watch(Scan::prefix("shop/"), None).position().await);
            assert_spans_units(PrefixCache::open(&new(), "shop/").await.unwrap().wait_for(revision).await);
            let count = async |t: kv_client::Transaction| {
                t.add("shop/b/n", t.scan(Scan::range("shop/b/".."shop/b/n")).await?.len() as i64).await
            };
            assert_eq!(new().transaction(count).await, Ok(2 * i64::from(group)));
        }
    });
}

/// Catches: a transfer that ends with the old group of its key, or that needs a version which only the old group has.
#[test]
fn transfers_and_scans_outlast_a_move() {
    simulate(async |world| {
        let mut store = store(&world, 2).await;
        store.move_to(unit("b"), 2).await;
        let (client, long) = (store.client(), Bytes::from(noise(1, 12 << 20)));
        put_all(&client).await;
        let mut downloads = Vec::new();
        for key in ["shop/b/kept", "shop/b/replaced"] {
            client.put(key, long.clone()).await.unwrap();
            downloads.push(store.client().get_stream(key).await.unwrap().unwrap());
        }
        client.delete("shop/b/replaced").await.unwrap();
        let mut scan = client.scan(Scan::range("shop/b/"..).keys_only().page_items(1));
        scan.try_next().await.unwrap();
        let waiting = client
            .upload("shop/b/waiting", stream::iter([Ok::<_, Error>(long.slice(..5 << 20))]))
            .await
            .unwrap();
        assert_eq!(store.client().uploads(Scan::all()).await.unwrap().len(), 1);
        let (mut sender, content) = futures::channel::mpsc::channel::<Result<_, Error>>(0);
        let moving = async {
            futures::SinkExt::send(&mut sender, Ok(long.slice(..9 << 20))).await.unwrap();
            wait()
                .until(
                    async || client.uploads(Scan::prefix("shop/b/sent")).await.unwrap(),
                    |uploads| uploads.iter().any(|upload| upload.parts > 0),
                )
                .await;
            store.move_to(unit("b"), 1).await;
            futures::SinkExt::send(&mut sender, Ok(long.slice(9 << 20..))).await.unwrap();
            sender.close_channel();
        };
        tokio::join!(client.put_stream("shop/b/sent", content), moving).0.unwrap();
        assert_eq!(scan.try_collect::<Vec<_>>().await.unwrap().len(), 6);
        assert!(downloads.pop().unwrap().try_collect::<Vec<_>>().await.unwrap().concat() == long);
        store.cluster(2).kill_all();
        assert!(downloads.pop().unwrap().try_collect::<Vec<_>>().await.unwrap().concat() == long);
        client.commit(Batch::new().put_upload(waiting, Ttl::Never)).await.unwrap();
        assert!(client.get("shop/b/waiting").await.unwrap().unwrap().bytes == long[..5 << 20]);
        assert!(client.get("shop/b/sent").await.unwrap().unwrap().bytes == long);
    });
}

async fn next_changes(watch: &mut Watch, count: usize) -> Vec<(Bytes, u64)> {
    let changes = watch.take(count).map_ok(|change| (change.key, change.revision)).try_collect();
    timeout(PATIENCE, changes).await.unwrap().unwrap()
}

/// Keeps the order of the changes of each key.
fn by_key(mut changes: Vec<(Bytes, u64)>) -> Vec<(Bytes, u64)> {
    changes.sort_by(|a, b| a.0.cmp(&b.0));
    changes
}

/// The events of a mirror, and the revisions that they have reported.
struct MirroredKeys(BoxStream<'static, Result<Mirrored, Error>>, BTreeMap<Bytes, u64>);

impl MirroredKeys {
    async fn reach(&mut self, expected: &[(Bytes, u64)]) {
        loop {
            match timeout(PATIENCE, self.0.try_next()).await.unwrap().unwrap().unwrap() {
                Mirrored::Put(change) => {
                    assert!(self.1.insert(change.key, change.revision) < Some(change.revision))
                }
                Mirrored::Gone(key) => {
                    assert!(self.1.remove(&key).is_some() && !KEYS.map(Bytes::from).contains(&key))
                }
                Mirrored::Current(_) if Vec::from_iter(self.1.clone()) == expected => return,
                Mirrored::Current(_) => {}
            }
        }
    }
}

/// Catches: a gap or a repeated change at a hand-over, also for a watcher that is several moves behind; a position that only
/// one group accepts; a mirror that drops the keys of a moved range, or keeps one that has expired there.
#[test]
fn watches_and_mirrors_follow_moves() {
    simulate(async |world| {
        let store = Groups::start([1; 3].map(|count| world.nodes(count))).await;
        store.change(RangeCommand::Pause(true)).await;
        let (client, mut live) = (store.client(), store.client().watch(Scan::all(), None));
        let mut mirror = MirroredKeys(store.client().stale().mirror(Scan::all()), BTreeMap::new());
        mirror.reach(&[]).await;
        let single = live.position().await.unwrap();
        store.allow("shop/", 1).await;
        let mut position = store.client_at(2).watch(Scan::all(), None).store_position().await.unwrap();
        let mut written = Vec::new();
        for (name, group) in [("b", 2), ("d", 2), ("b", 3), ("d", 1)] {
            let before = put_all(&client).await;
            store.move_to(unit(name), group).await;
            let after = put_all(&client).await;
            mirror.reach(&after).await;
            let round = [before, after].concat();
            assert_eq!(by_key(next_changes(&mut live, round.len()).await), by_key(round.clone()));
            written.extend(round);
        }
        let (written, mut late) = (by_key(written), Vec::new());
        for group in (1..=3).cycle().take(written.len() / 4) {
            let mut watch =
                store.client_at(group).resume_at(Scan::all(), &position.to_string().parse().unwrap());
            late.extend(next_changes(&mut watch, 4).await);
            position = watch.store_position().await.unwrap();
        }
        assert_eq!(by_key(late), written);
        let mut of_unit = store.client_at(2).resume(Scan::prefix("shop/b/"), single);
        assert_eq!(by_key(next_changes(&mut of_unit, 16).await), written[16..32]);
        assert_eq!(of_unit.position().await.unwrap().cluster, single.cluster);
        client.put_with_ttl("shop/b/brief", "", Duration::from_secs(1)).await.unwrap();
        mirror.reach(&put_all(&client).await).await;
    });
}

/// Catches: a put whose value a slow watcher or mirror never gets, because the old group has deleted its copy.
#[test]
fn changes_from_before_a_move_have_their_values() {
    simulate(async |world| {
        let store = store(&world, 2).await;
        let (client, range) = (store.client(), Scan::prefix("shop/b/").value_bytes_max(100));
        let mut mirror = MirroredKeys(store.client().mirror(range.clone()), BTreeMap::new());
        mirror.reach(&[]).await;
        let revision = client.put("shop/b/1", "value").await.unwrap();
        store.move_to(unit("b"), 2).await;
        let change = client.watch(range, Some(revision - 1)).try_next().await.unwrap().unwrap();
        assert_eq!(change.put.unwrap().value, Some("value".into()));
        mirror.reach(&[(change.key, revision)]).await;
    });
}

/// Catches: a lock whose revision changes in a move; a waiter that does not see its release in the new group.
#[test]
fn locks_stay_valid_across_a_move() {
    simulate(async |world| {
        let store = store(&world, 2).await;
        let election = || Election::new(&store.client(), "shop/b/leader");
        let queue = WorkQueue::new(&store.client(), "shop/b/jobs/");
        queue.push("job").await.unwrap();
        let (lock, job) = (election().campaign("ann", HOUR).await.unwrap(), queue.take(HOUR).await.unwrap());
        let (cache, token, rival) =
            (PrefixCache::open(&store.client(), "shop/b/").await.unwrap(), lock.token(), election());
        let leading = async {
            store.move_to(unit("b"), 2).await;
            cache.wait_for(lock.commit(Batch::new().put("shop/b/1", "ann")).await.unwrap()).await.unwrap();
            assert_eq!(cache.get("shop/b/1").await, Ok(Some("ann".into())));
            job.finish(Batch::new()).await.unwrap();
            lock.release().await.unwrap();
        };
        assert!(
            tokio::join!(timeout(PATIENCE, rival.campaign("bob", HOUR)), leading).0.unwrap().unwrap().token()
                > token
        );
    });
}

/// Catches: an upload id or an ETag that a move changes; an operation of S3 that needs one batch over several units.
#[test]
fn bucket_can_be_in_several_groups() {
    simulate(async |world| {
        let store = store(&world, 2).await;
        let [one, two] = [1, 2].map(|group| store.s3(group));
        two.ask("PUT /shop").await.ok();
        let etag = two.send("PUT /shop/b/1", &[], "short").await.ok().etag();
        let upload = format!(
            "/shop/b/long?uploadId={}",
            two.ask("POST /shop/b/long?uploads").await.ok().fields("UploadId")[0]
        );
        let (content, mut parts) = (noise(1, 6 << 20), String::new());
        for (number, part) in (1..).zip(content.chunks(5 << 20)) {
            let etag =
                one.send(&format!("PUT {upload}&partNumber={number}"), &[], part.to_vec()).await.ok().etag();
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
            store.move_to(unit("b"), 2).await;
        }
        two.ask("POST /shop/c/open?uploads").await.ok();
        assert_eq!(one.ask("GET /shop?uploads").await.ok().fields("Key"), ["b/long", "c/open"]);
        two.send(
            &format!("POST {upload}"),
            &[],
            format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"),
        )
        .await
        .ok();
        one.send("PUT /shop/a/copy", &[("x-amz-copy-source", "/shop/b/long")], "").await.ok();
        assert!(two.ask("GET /shop/a/copy").await.ok().body == content);
        let names = ["a/copy", "b/1", "b/long"];
        for s3 in [&one, &two] {
            assert_eq!(s3.ask("HEAD /shop/b/1").await.ok().etag(), etag);
            assert_eq!(s3.ask("GET /shop?list-type=2").await.ok().fields("Key"), names);
            assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop"]);
            s3.ask("DELETE /shop").await.fails(409, "BucketNotEmpty");
        }
        let objects = names.map(|name| format!("<Object><Key>{name}</Key></Object>")).concat();
        assert_eq!(
            two.send("POST /shop?delete", &[], format!("<Delete>{objects}</Delete>"))
                .await
                .ok()
                .fields("Deleted")
                .len(),
            3
        );
        two.ask("DELETE /shop").await.ok();
        assert_eq!(
            (one.ask("HEAD /shop").await.status, store.client().uploads(Scan::all()).await),
            (404, Ok(vec![]))
        );
    });
}

/// Catches: a bucket that depends on the group of its marker; a `DeleteObjects` that does not say which objects remain.
#[test]
fn bucket_outlasts_the_group_of_its_marker() {
    simulate(async |world| {
        let mut store = store(&world, 2).await;
        store.s3(1).ask("PUT /shop").await.ok();
        put_all(&store).await;
        store.move_to(unit("b"), 2).await;
        store.cluster(1).kill_all();
        let s3 = store.s3(2);
        s3.send("PUT /shop/b/3", &[], "v").await.ok();
        s3.ask("HEAD /shop").await.ok();
        s3.ask("GET /shop/b/4").await.fails(404, "NoSuchKey");
        let objects = "<Delete><Quiet>true</Quiet><Object><Key>a/1</Key></Object><Object><Key>b/1</Key></Object></Delete>";
        let (created, misspelt, deleted) = tokio::join!(
            s3.ask("PUT /shop"),
            s3.ask("PUT /shpo"),
            s3.send("POST /shop?delete", &[], objects)
        );
        assert_eq!((created.status, misspelt.status), (200, 503));
        assert_eq!(deleted.ok().fields("Key"), ["a/1"]);
        assert_eq!(s3.ask("GET /shop?list-type=2&prefix=b%2F").await.ok().fields("Key"), ["b/2", "b/3"]);
    });
}
