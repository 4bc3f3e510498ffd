//! Content that is staged first, and then written by one batch or transaction.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::once::{AtomicWrite, KeyChange, PutTtl};
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_api::uploads::{PARTS_MAX, UploadName, UploadTicket, WRITE_PARTS_MAX};
use kv_client::{Attributes, Batch, Cause, Client, Error, Expect, Scan, Transaction, Ttl, Upload, UserRole};
use kv_simulator::simulate;
use kv_tests::{LongValue, noise, number_from_env, wait};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{sleep, timeout};

use crate::ranges::Groups;
use crate::users::user;

const MIB: usize = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(300);

async fn stage(client: &Client, key: &str, content: &[u8]) -> Upload {
    let mut writer = client.begin_upload(key, Some(content.len() as u64));
    writer.write_all(content).await.unwrap();
    writer.finish().await.unwrap()
}

async fn wait_until_no_upload(client: &Client) {
    wait().until(async || client.uploads(Scan::all()).await.unwrap(), Vec::is_empty).await;
}

/// Catches: bytes that are lost or swapped where the writer cuts its pieces; a handle that works only in its own client.
#[test]
fn handle_of_a_writer_is_committed_by_another_client() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        for bytes in [0, 4_095, 4_096, 4 * MIB, 9 * MIB + 1] {
            let content = noise(bytes as u64, bytes);
            let mut writer = client.begin_upload("key", None);
            for piece in content.chunks(MIB + 7) {
                writer.write_all(piece).await.unwrap();
            }
            let handle = writer.finish().await.unwrap().to_bytes();
            assert!(handle.len() < 4_200, "{}", handle.len());
            let upload = Upload::from_bytes(&handle).unwrap();
            assert_eq!((upload.key().as_ref(), upload.len()), (&b"key"[..], bytes as u64));
            assert_eq!(client.exists("key").await, Ok(false));
            node.client().commit(Batch::new().put_upload(upload, Ttl::Never)).await.unwrap();
            assert!(client.get("key").await.unwrap().unwrap().bytes == content);
            client.delete("key").await.unwrap();
        }
    });
}

/// Catches: parts that stay for days after their writer has given up; a writer that reports success after a failure.
#[test]
fn abandoned_or_failed_writer_leaves_no_parts() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let content = noise(1, 13 * MIB);
        let mut dropped = client.begin_upload("key", None);
        dropped.write_all(&content).await.unwrap();
        wait().until(async || client.uploads(Scan::all()).await.unwrap().len(), |count| *count == 1).await;
        drop(dropped);
        wait_until_no_upload(&client).await;

        for millis in 0..30 {
            let mut impatient = client.begin_upload("key", None);
            impatient.write_all(&content[..5_000]).await.unwrap();
            if let Ok(finished) = timeout(Duration::from_millis(millis), impatient.finish()).await {
                finished.unwrap().discard(&client).await.unwrap();
            }
        }
        wait_until_no_upload(&client).await;

        let mut too_long = client.begin_upload("key", Some(5 * MIB as u64));
        let error = too_long.write_all(&content.repeat(3)).await.unwrap_err();
        assert!(matches!(error.downcast(), Ok(Error::Content(_))));
        assert!(matches!(too_long.finish().await, Err(Error::Content(_))));
        let mut too_short = client.begin_upload("key", Some(14 * MIB as u64));
        too_short.write_all(&content).await.unwrap();
        assert!(matches!(too_short.finish().await, Err(Error::Content(_))));
        stage(&client, "key", &content[..5_000]).await.discard(&client).await.unwrap();
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    });
}

/// Catches: parts that two versions own; an error that does not say which of many uploads to repeat; a handle as a way around rights.
#[test]
fn upload_is_written_once_and_only_with_the_right_to_its_key() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let content = noise(1, 5_000);
        let first = stage(&client, "a/first", &content).await;
        let second = stage(&client, "a/second", &content).await;
        let batch_of = |uploads: &[&Upload]| {
            uploads.iter().fold(Batch::new().put("a/manifest", ""), |batch, upload| {
                batch.put_upload((*upload).clone(), Ttl::Never)
            })
        };
        assert!(matches!(client.commit(batch_of(&[&first, &first])).await, Err(Error::Invalid(_))));
        client.commit(batch_of(&[&second])).await.unwrap();
        let ended = client.commit(batch_of(&[&first, &second])).await.unwrap_err();
        assert!(
            ended.cause() == Some(Cause::UploadEnded) && ended.to_string().contains("a/second"),
            "{ended}"
        );
        second.discard(&client).await.unwrap();
        assert!(client.get("a/second").await.unwrap().unwrap().bytes == content);

        let token = client.admin().add_user(&user("stranger", UserRole::Write, "b/")).await.unwrap();
        let stranger = world.client().endpoints(node.address(1)).token(token.reveal()).build().unwrap();
        let put = Batch::new().put_upload(first.clone(), Ttl::Never);
        assert!(matches!(stranger.commit(put).await, Err(Error::Denied(_))));
        assert!(matches!(first.discard(&stranger).await, Err(Error::Denied(_))));
    });
}

/// Catches: a write whose lists of parts may take any amount of memory on each node.
#[test]
fn write_above_the_budget_of_parts_is_refused_before_it_is_read() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let join = |number: u64, parts| {
            let ticket =
                UploadTicket { name: UploadName { key: number.to_string().into(), number }, token: 1 };
            KeyChange::Join { ticket, parts, ttl: PutTtl::Never }
        };
        let commit = async |changes| {
            node.client()
                .commit(Batch::from_write(AtomicWrite { conditions: vec![], changes }))
                .await
                .unwrap_err()
        };
        let mut changes = Vec::from_iter(
            (0..WRITE_PARTS_MAX as u64 / u64::from(PARTS_MAX)).map(|number| join(number, PARTS_MAX)),
        );
        assert_eq!(commit(changes.clone()).await.cause(), Some(Cause::UploadEnded));
        changes.push(join(99, 1));
        assert!(matches!(commit(changes).await, Error::Invalid(why) if why.contains("2097152 parts")));
    });
}

/// Catches: a short request whose entry has hundreds of MiB, because each touch copies the attributes or the parts of its value.
#[test]
fn touches_of_one_write_have_a_budget() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.value_bytes_max", "4KiB").start().await;
        let client = node.client().with_deadline(PATIENCE);
        let attributes = Attributes::new().with_metadata("long", "a".repeat(8_000));
        let described = stage(&client, "described", &noise(1, 5_000)).await;
        let many_parts = stage(&client, "many parts", &noise(1, MIB)).await;
        let batch = Batch::new().put_upload(many_parts, Ttl::Never).put_upload(described, Ttl::Never);
        client.commit(batch.attributes(&attributes)).await.unwrap();
        for (key, count, excess) in
            [("described", 200, "1 MiB of attributes"), ("many parts", 8_193, "2097152 parts")]
        {
            let changes = vec![KeyChange::Touch { key: key.into(), ttl: PutTtl::Never }; count];
            let revision = client.info(key).await.unwrap().unwrap().revision;
            let touches = Batch::from_write(AtomicWrite { conditions: vec![], changes });
            let error = client.commit(touches.check(key, Expect::Revision(revision))).await.unwrap_err();
            assert!(matches!(&error, Error::Invalid(why) if why.contains(excess)), "{error}");
        }
    });
}

/// Catches: a transaction that loses an upload in its second run, or its attributes; one that takes staged content for empty.
#[test]
fn transaction_writes_uploads_after_a_conflict() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let content = noise(1, 5_000);
        let shard = stage(&client, "m/shard", &content).await;
        let attributes = Attributes::new().with_metadata("layer", "7");
        let runs = AtomicU32::new(0);
        let body = async |t: Transaction| {
            t.exists("m/other").await?;
            if runs.fetch_add(1, Ordering::Relaxed) == 0 {
                client.put("m/other", "").await?;
            }
            assert!(matches!(t.set_attributes("m/shard", &attributes), Err(Error::Invalid(_))));
            t.put_upload(shard.clone(), Duration::from_secs(60));
            t.set_attributes("m/shard", &attributes)?;
            let own = t.info("m/shard").await?.unwrap();
            assert_eq!((own.value_bytes, &own.attributes), (5_000, &attributes));
            assert!(matches!(t.get("m/shard").await, Err(Error::Invalid(_))));
            assert!(matches!(t.scan(Scan::prefix("m/s")).await, Err(Error::Invalid(_))));
            assert_eq!(t.scan(Scan::prefix("m/s").keys_only()).await?[0].value_bytes, 5_000);
            Ok(())
        };
        client.transaction(body).await.unwrap();
        assert_eq!(runs.into_inner(), 2);
        let info = client.info("m/shard").await.unwrap().unwrap();
        assert!(info.attributes == attributes && info.expires_at.is_some(), "{info:?}");
        assert!(client.get("m/shard").await.unwrap().unwrap().bytes == content);
    });
}

/// Catches: an `info` that is cached as an empty value; a transaction that returns the length of one version with the bytes of another.
#[test]
fn transaction_runs_again_if_a_key_changes_between_info_and_get() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        client.put("key", "old").await.unwrap();
        let is_first = AtomicBool::new(true);
        let body = async |t: Transaction| {
            let info = t.info("key").await?.unwrap();
            if is_first.swap(false, Ordering::Relaxed) {
                client.put("key", "longer").await?;
            }
            Ok((info.value_bytes, t.get("key").await?.unwrap().bytes))
        };
        assert_eq!(client.transaction(body).await, Ok((6, "longer".into())));
    });
}

/// Returns the content that a job stages for a key: from no bytes to 9 MiB.
fn shard(job: u64, number: u64) -> LongValue {
    let bytes = if number == 1 { 9 << 20 } else { number * 613 % 9_000 };
    LongValue { seed: job << 32 | number, bytes }
}

fn shard_key(number: u64) -> String {
    format!("models/bert/{number:05}")
}

/// Catches: a commit of which readers see a part; shards of two jobs in one model; handles that end with a leader or a move.
#[test]
fn one_of_two_jobs_publishes_all_its_shards() {
    const MANIFEST: &str = "models/bert/manifest";
    simulate(async |world| {
        let shards = number_from_env("KV_SHARDS", 200);
        let mut store = Groups::start([world.nodes(3), world.nodes(3)]).await;
        store.change(RangeCommand::Pause(true)).await;
        store.allow("models/", 1).await;
        let clients = [0, 1, 2].map(|_| store.client().with_deadline(PATIENCE));
        let staged = AtomicU32::new(0);
        let stage_all = async |job: u64| {
            let stage_one = async |number| {
                let upload =
                    clients[job as usize].upload(shard_key(number), shard(job, number).stream()).await;
                staged.fetch_add(1, Ordering::Relaxed);
                upload
            };
            stream::iter(0..shards).map(stage_one).buffered(16).try_collect::<Vec<_>>().await.unwrap()
        };
        let faults = async {
            let progress = async || u64::from(staged.load(Ordering::Relaxed));
            wait().until(progress, |count| *count > shards / 2).await;
            let leader = store.group(1).leader().await;
            store.cluster(1).kill(leader);
            store.cluster(1).launch(leader).await;
            store.move_to(KeySpan::prefix(b"models/bert/"), 2).await;
        };
        let (first, second, ()) = tokio::join!(stage_all(0), stage_all(1), faults);

        let publish = async |job: usize, uploads: Vec<Upload>| {
            let batch = Batch::new().check(MANIFEST, Expect::Absent).put(MANIFEST, job.to_string());
            clients[job]
                .commit(uploads.into_iter().fold(batch, |batch, upload| batch.put_upload(upload, Ttl::Never)))
                .await
        };
        let read = async {
            loop {
                // A scan ends with its node.
                let keys =
                    clients[2].scan(Scan::prefix("models/bert/").keys_only()).try_collect::<Vec<_>>().await;
                match keys.map_or(0, |keys| keys.len() as u64) {
                    0 => sleep(Duration::from_millis(1)).await,
                    count => return assert_eq!(count, shards + 1),
                }
            }
        };
        let leader = store.group(2).leader().await;
        let kill = async {
            sleep(Duration::from_millis(3)).await;
            store.cluster(2).kill(leader);
        };
        let (first, second, (), ()) = tokio::join!(publish(0, first), publish(1, second), read, kill);
        let winner = match (first, second) {
            (Ok(_), Err(Error::Refused { .. })) => 0,
            (Err(Error::Refused { .. }), Ok(_)) => 1,
            other => panic!("not exactly one job has published: {other:?}"),
        };
        // A move that takes an entry for each value would never catch up with such commits.
        let entries = |store: &Groups| store.group(1).store(1).applied().unwrap().index;
        let before = entries(&store);
        store.move_to(KeySpan::prefix(b"models/bert/"), 1).await;
        assert!(entries(&store) - before < 30 + shards / 20, "{before} to {}", entries(&store));

        assert_eq!(clients[2].get(MANIFEST).await.unwrap().unwrap().bytes, winner.to_string());
        for number in 0..shards {
            let expected = shard(winner, number);
            let found = clients[2].get(shard_key(number)).await.unwrap().unwrap();
            assert!(found.bytes == Vec::from_iter(expected.pieces(0..expected.bytes)).concat(), "{number}");
        }
    });
}
