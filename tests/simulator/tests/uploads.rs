//! Uploads that are slow, refused, abandoned or encoded, and long values in the form of earlier versions.

use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use kv_api::uploads::UPLOADS_MAX;
use kv_client::object::{Header, Plan, part_key};
use kv_client::{Batch, Bytes, Client, Error, PutOptions, Scan, Ttl, UnfinishedUpload};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::http::HttpConnection;
use kv_tests::{LongValue, next_node, noise, wait};
use tokio::time::{Instant, sleep};

const MIB: usize = 1 << 20;
/// "hello" in gzip.
const HELLO_GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\x48\xcd\xc9\xc9\x07\0\x86\xa6\x10\x36\x05\0\0\0";

const ASKS: (&str, &str) = ("expect", "100-continue");

fn with_short_parts(nodes: SimulatedCluster) -> SimulatedCluster {
    nodes.setting("limits.value_bytes_max", "4KiB")
}

/// Sends the head of a put whose body has this length.
async fn begin_put(caller: &mut HttpConnection, key: &str, headers: &[(&str, &str)], length: usize) {
    caller
        .send_head(&format!("PUT /{key}"), &[headers, &[("content-length", &length.to_string())]].concat())
        .await;
}

async fn put_chunked(caller: &mut HttpConnection, key: &str, codings: &str, body: &[u8]) -> u16 {
    caller.send_head(&format!("PUT /{key}"), &[("transfer-encoding", codings)]).await;
    caller.send(&[format!("{:x}\r\n", body.len()).as_bytes(), body, b"\r\n0\r\n\r\n"].concat()).await;
    caller.answer().await.status
}

async fn value(client: &Client, key: &str) -> Option<Vec<u8>> {
    client.get(key.to_owned()).await.unwrap().map(|value| value.bytes.to_vec())
}

async fn wait_for_uploads(client: &Client, holds: impl Fn(&[UnfinishedUpload]) -> bool) {
    wait().until(async || client.uploads(Scan::all()).await.unwrap(), |uploads| holds(uploads)).await;
}

/// Leaves an upload of `key` that another call may continue, with all full parts of the content.
async fn interrupt_after(client: &Client, content: impl Stream<Item = Result<Bytes, &'static str>> + Send) {
    // In simulated time, the last parts are stored during this pause.
    let end = stream::iter([Err("interrupted")]).then(|end| sleep(Duration::from_secs(1)).map(move |()| end));
    assert_eq!(client.put_stream("key", content.chain(end)).await, Err(Error::Content("interrupted".into())));
}

/// Catches: content that ends early without an error, or goes on, and replaces a good value; an end that is not noticed
/// after a full part.
#[test]
fn content_must_have_its_declared_length() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        for declared in [0, 100, 4_096, 8_192, 10_000] {
            let (key, options) = (declared.to_string(), PutOptions::new().length(declared));
            let good = noise(1, declared as usize);
            client.put_reader(&key, &good[..], options).await.unwrap();
            for bytes in [0, 99, 101, 4_096, 8_191, 8_192, 8_193, 20_000]
                .into_iter()
                .filter(|bytes| *bytes != declared)
            {
                let stored =
                    client.put_stream_with(&key, LongValue { seed: 2, bytes }.stream(), options).await;
                assert!(matches!(stored, Err(Error::Content(_))), "{bytes} for {declared}: {stored:?}");
                assert!(value(&client, &key).await.as_ref() == Some(&good));
            }
        }
    });
}

/// Catches: a writer that takes over the parts which another job is about to commit; parts that stay after an error, although
/// no call can continue them.
#[test]
fn no_other_writer_takes_an_exclusive_upload_over() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        let [first, second, other] = [1, 2, 3].map(|seed| LongValue { seed, bytes: 20_000 });
        // If the first job continued this upload, others could continue it, too.
        interrupt_after(&client, other.stream()).await;
        let staged = client.upload("key", first.stream()).await.unwrap();
        sleep(Duration::from_secs(700)).await;
        let also_staged = client.upload("key", second.stream()).await.unwrap();
        client.upload("key", other.broken(10_000)).await.unwrap_err();
        let meanwhile = stream::once(async {
            sleep(Duration::from_secs(20)).await;
            client.put_stream("key", other.stream()).await.map(|_| Bytes::new()).map_err(|_| "put")
        });
        let slow = other.stream().chain(meanwhile);
        client.put_stream_with("key", slow, PutOptions::new().discard_on_error()).await.unwrap();
        for (upload, content) in [(staged, first), (also_staged, second)] {
            client.commit(Batch::new().put_upload(upload, Ttl::Never)).await.unwrap();
            content.assert_is(&client, "key").await;
        }
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    });
}

/// Catches: headers that may be as long as the reads of a body.
#[test]
fn headers_are_limited_also_after_a_long_body() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let mut caller = node.http(1).connect().await;
        caller.exchange("PUT /long", &[], &noise(1, 2 * MIB)).await.ok();
        for (bytes, status) in [(70_000, 200), (90_000, 431)] {
            let answer = caller.exchange("HEAD /long", &[("x-padding", &"a".repeat(bytes))], &[]).await;
            assert_eq!(answer.status, status);
        }
    });
}

/// Catches: slow uploads that keep the memory from others, or are cut for it; bytes that are lost where a part ends early.
#[test]
fn stalled_uploads_neither_hold_up_others_nor_are_cut() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.in_flight_bytes_max", "8MiB").start().await;
        let client = node.client();
        let http = node.http(1);
        let pause_at = |number: u64| 300_001 + number as usize * 100_000;
        let mut slow = Vec::new();
        for number in 0..10 {
            let content = noise(number, 2 * MIB + 7);
            let mut caller = http.connect().await;
            begin_put(&mut caller, &number.to_string(), &[], content.len()).await;
            caller.send(&content[..pause_at(number)]).await;
            slow.push((number, caller, content));
        }
        let long = noise(99, 9 * MIB);
        http.send("PUT /short", &[], long[..100_000].to_vec()).await.ok();
        assert_eq!(put_chunked(&mut http.connect().await, "long", "chunked", &long).await, 200);
        wait_for_uploads(&client, |uploads| uploads.iter().any(|upload| upload.parts > 0)).await;
        for (number, mut caller, content) in slow {
            caller.send(&content[pause_at(number)..]).await.answer().await.ok();
            assert!(value(&client, &number.to_string()).await == Some(content), "{number}");
        }
        assert!(value(&client, "long").await == Some(long));
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    });
}

/// Catches: parts of a refused upload that fill the quota; a refusal that comes only after the body, or closes the
/// connection before the client reads it. Also the refusal of a value that fits after compression.
#[test]
fn refused_upload_leaves_nothing_and_its_status_can_be_read() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.upload_bytes_max", "6MiB").start().await;
        let client = node.client();
        let long = noise(1, 20 * MIB);
        let mut caller = node.http(1).connect().await;
        assert_eq!(put_chunked(&mut caller, "a", "chunked", &long).await, 507);
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
        client.put_stream("a", stream::iter([Ok::<_, &str>(Bytes::from(long.clone()))])).await.unwrap_err();
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
        assert_eq!(caller.exchange("PUT /a", &[], &long).await.status, 507);
        caller.exchange("PUT /compressible", &[], &vec![0; 20 * MIB]).await.ok();
        let terabyte = [ASKS, ("content-length", "1099511627776")];
        assert_eq!(node.http(1).begin("PUT /a", &terabyte).await.status().await, Some(413));
        caller.exchange("PUT /a", &[], &long[..5 * MIB]).await.ok();
        // The answer does not wait for the rest of the body, and the connection outlasts it.
        begin_put(&mut caller, "a", &[("if-none-match", "*")], 5 * MIB).await;
        assert_eq!(caller.send(&long[..4 * MIB]).await.answer().await.status, 412);
        caller.send(&long[..MIB]).await.exchange("PUT /b", &[], b"next").await.ok();

        let mut small = world.nodes(1).setting("engine.compression", false).start().await;
        small.disk(101).fill(10 << 30);
        wait().until(async || small.metric(101, "kvnode_disk_available_bytes"), |bytes| *bytes < 2e10).await;
        assert_eq!(small.http(101).begin("PUT /a", &terabyte).await.status().await, Some(507));
    });
}

/// Catches: the AWS CLI waits for a minute at the upload that follows an empty file.
#[test]
fn connection_ends_if_its_client_got_no_permission_to_send() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        for (headers, length, status) in [(&[ASKS][..], 0, 200), (&[ASKS, ("if-none-match", "*")], 1, 412)] {
            let mut caller = node.http(1).connect().await;
            begin_put(&mut caller, "a", headers, length).await;
            let answer = caller.answer().await;
            assert_eq!((answer.status, answer.header("connection")), (status, Some("close")));
            assert_eq!(caller.rest().await, b"");
        }
    });
}

/// Catches: parts that stay for days, because the node that received their body has died; a lease that ends the upload of
/// a slow client, or one that a Rust client may continue.
#[test]
fn upload_through_a_killed_node_ends_and_a_slow_one_goes_on() {
    simulate(async |world| {
        let mut cluster = with_short_parts(world.nodes(3)).start().await;
        let client = cluster.client();
        let leader = cluster.leader().await;
        let content = noise(1, 20_000);
        drop(
            client.upload("kept", stream::iter([Ok::<_, &str>(Bytes::from(content.clone()))])).await.unwrap(),
        );
        let mut lost = cluster.http(leader).connect().await;
        let mut slow = cluster.http(next_node(leader)).connect().await;
        for (key, caller) in [("lost", &mut lost), ("slow", &mut slow)] {
            begin_put(caller, key, &[], content.len()).await;
            caller.send(&content[..10_000]).await;
        }
        wait_for_uploads(&client, |uploads| {
            uploads.iter().filter(|upload| upload.bytes >= 8_192).count() == 3
        })
        .await;
        cluster.kill(leader);
        wait_for_uploads(&client, |uploads| uploads.iter().all(|upload| upload.name.key != "lost")).await;
        slow.send(&content[10_000..]).await.answer().await.ok();
        assert!(value(&client, "slow").await == Some(content));
        let uploads = client.uploads(Scan::all()).await.unwrap();
        assert_eq!(uploads.iter().map(|upload| &upload.name.key).collect::<Vec<_>>(), ["kept"]);
    });
}

/// Catches: parts that share a slow link, and all miss their deadline, so that an upload never makes progress.
#[test]
fn parts_outlast_their_deadline_while_bytes_move() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        // Three parts at a time need 15 s.
        world.net().slow_down(World::CLIENTS, 1, 840_000);
        let client = node.client().with_deadline(Duration::from_secs(12));
        let long = noise(1, 12 * MIB);
        client.put_stream("a", stream::iter([Ok::<_, &str>(Bytes::from(long.clone()))])).await.unwrap();
        assert!(value(&client, "a").await == Some(long));
    });
}

/// Catches: status 500, which blames the node, for an upload that an operator has ended.
#[test]
fn upload_that_an_operator_ends_is_a_conflict() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        let mut caller = node.http(1).begin("PUT /a", &[("content-length", "20000")]).await;
        caller.send(&[7; 10_000]).await;
        wait_for_uploads(&client, |uploads| uploads.iter().any(|upload| upload.parts > 0)).await;
        client.end_upload(client.uploads(Scan::all()).await.unwrap().remove(0).name).await.unwrap();
        assert_eq!(caller.send(&[7; 10_000]).await.status().await, Some(409));
        assert_eq!(value(&client, "a").await, None);
    });
}

/// Catches: a body that is stored although a header gives it another meaning, or says that it is damaged.
#[test]
fn headers_of_a_body_are_honoured_or_refused() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        let mut caller = node.http(1).connect().await;
        for header in [
            "Content-MD5: XUFAKrxLKna5cZ2REBfFkg==",
            "Content-Digest: unknown=:AA==:, sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:",
            "Repr-Digest: sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:",
            "Digest: SHA=qvTGHdzF6KLavt4PO0gs2a6pQ00=",
            "x-amz-checksum-crc32: NhCmhg==",
            "x-amz-checksum-crc32c: mnG7TA==",
            "x-amz-content-sha256: 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824",
        ] {
            for (body, status) in [(&b"hello"[..], 200), (b"", 400), (b"hullo", 400), (&[7; 8_192], 400)] {
                let answer = caller.exchange("PUT /a", &[header.split_once(": ").unwrap()], body).await;
                assert_eq!(answer.status, status, "{header}");
            }
        }
        for (status, header, body) in [
            (400, "Content-Digest: unknown=:AA==:", &b"other"[..]),
            (400, "Content-Encoding: gzip", b"this text is not in gzip"),
            (400, "Content-Encoding: gzip", b""),
            (400, "Content-Encoding: gzip", &HELLO_GZIP[..HELLO_GZIP.len() - 1]),
            (415, "Content-Encoding: br", b"other"),
            (415, "Content-Encoding: gzip, gzip", HELLO_GZIP),
            (501, "x-amz-copy-source: /b", b""),
            (501, "x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER", b"other"),
        ] {
            assert_eq!(
                caller.exchange("PUT /a", &[header.split_once(": ").unwrap()], body).await.status,
                status,
                "{header}"
            );
        }
        assert_eq!(put_chunked(&mut caller, "a", "deflate, chunked", b"other").await, 501);
        let batch = [("content-type", "application/json"), ("content-md5", "XUFAKrxLKna5cZ2REBfFkg==")];
        assert_eq!(caller.exchange("POST /?batch", &batch, br#"{"ops":[{"delete":"a"}]}"#).await.status, 400);
        assert_eq!(value(&client, "a").await.unwrap(), b"hello");

        assert_eq!(put_chunked(&mut caller, "transfer", "gzip, chunked", HELLO_GZIP).await, 200);
        assert_eq!(value(&client, "transfer").await.unwrap(), b"hello");
        caller
            .exchange("PUT /content", &[("content-encoding", "gzip")], &HELLO_GZIP.repeat(2_000))
            .await
            .ok();
        assert!(value(&client, "content").await.unwrap() == b"hello".repeat(2_000));
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    });
}

/// Catches: unfinished uploads without a bound; limits that count finished or expired ones.
#[test]
fn unfinished_uploads_are_limited() {
    simulate(async |world| {
        let fails_with = |result: Result<kv_client::Upload, Error>, text: &str| {
            assert!(matches!(&result, Err(Error::Failed(why)) if why.contains(text)), "{result:?}");
        };
        let node = with_short_parts(world.nodes(1))
            .setting("limits.upload_bytes_max", "40KiB")
            .setting("limits.upload_ttl_ms", 3_000)
            .start()
            .await;
        let (client, content) = (node.client(), LongValue { seed: 1, bytes: 40 << 10 });
        for _ in 0..3 {
            client.put_stream("fits", content.stream()).await.unwrap();
        }
        fails_with(
            client.upload("long", LongValue { bytes: 100 << 10, ..content }.stream()).await,
            "upload_bytes_max",
        );
        wait().until(async || client.uploads(Scan::all()).await.unwrap(), Vec::is_empty).await;
        client.put_stream("fits", content.stream()).await.unwrap();
        node.stop().await;

        let node =
            with_short_parts(world.nodes(1)).setting("limits.multipart_uploads_max", 1_100).start().await;
        let client = node.client().with_deadline(Duration::from_secs(60));
        let two_parts = LongValue { seed: 1, bytes: 5 << 10 };
        // The limit is reached while other uploads are about to begin.
        let uploading =
            stream::iter(0..1_164).map(|number| client.upload(number.to_string(), two_parts.stream()));
        let results: Vec<_> = uploading.buffer_unordered(32).collect().await;
        let mut uploads: Vec<_> = results.into_iter().flatten().collect();
        assert_eq!(uploads.len(), 1_100);
        assert_eq!(client.uploads(Scan::all()).await.unwrap().len(), 1_100);
        fails_with(client.upload("one more", two_parts.stream()).await, "1100 staged uploads");
        // Those that another call may continue have a limit of their own.
        let interrupting = stream::iter(0..UPLOADS_MAX)
            .map(|number| client.put_stream(format!("cut/{number}"), two_parts.broken(4 << 10)));
        interrupting
            .buffer_unordered(32)
            .for_each(async |cut| assert!(matches!(cut, Err(Error::Content(_))), "{cut:?}"))
            .await;
        let refused = client.put_stream("one more", two_parts.stream()).await.unwrap_err();
        assert!(refused.to_string().contains("1000 unfinished uploads"), "{refused}");
        client.commit(Batch::new().put_upload(uploads.pop().unwrap(), Ttl::Never)).await.unwrap();
        drop(client.upload("one more", two_parts.stream()).await.unwrap());
        node.stop().await;
    });
}

/// Catches: an object that loses its content in a conversion; parts that outlast it.
#[test]
fn object_becomes_an_ordinary_value() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        for (number, part) in (0..).zip(["12345", "6789"]) {
            client.put(part_key(b"object", 7, number), part).await.unwrap();
        }
        let plan = Plan { total_bytes: 9, part_bytes: 5, parts: 2 };
        // The check value of CRC-32.
        client.put("object", Header { upload: 7, plan, content_crc: 0xcbf4_3926 }.encode()).await.unwrap();
        client.put(part_key(b"killed", 7, 0), "part of a killed writer").await.unwrap();
        let done = client.convert_objects(Scan::all(), true).await.unwrap();
        assert_eq!((done.converted, done.unused_parts, client.walk(Scan::all()).count().await), (1, 1, 1));
        assert_eq!(client.raw().get("object").await.unwrap().unwrap().bytes, "123456789");
        node.stop().await;
    });
}

/// Catches: a conversion that leaves its upload behind, or changes the key, when a part of the object is missing.
#[test]
fn damaged_object_is_reported_and_leaves_no_upload() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let (client, plan) = (node.client(), Plan { total_bytes: 3 * 4_096, part_bytes: 4_096, parts: 3 });
        for number in 0..2 {
            client.put(part_key(b"object", 7, number), vec![1; 4_096]).await.unwrap();
        }
        let revision =
            client.put("object", Header { upload: 7, plan, content_crc: 0 }.encode()).await.unwrap();
        let done = client.convert_objects(Scan::all(), false).await.unwrap();
        assert_eq!((done.converted, done.damaged.len()), (0, 1), "{done:?}");
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
        assert_eq!(client.raw().get("object").await.unwrap().unwrap().revision, revision);
        node.stop().await;
    });
}

/// Catches: an upload that can never be continued, because one of its parts is damaged; an idle time that depends on
/// today's settings.
#[test]
fn upload_is_continued_after_damage_and_a_change_of_settings() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).setting("engine.segment_bytes_max", "64KiB");
        let mut node = node.setting("engine.segment_bytes_min", "64KiB").start().await;
        let content = LongValue { seed: 1, bytes: 300_000 };
        interrupt_after(&node.client(), content.stream()).await;
        node.terminate(1).await;
        node.disk(1).damage_value(&content.pieces(4_096..8_192).next().unwrap());
        node.set(&[1], "limits.upload_ttl_ms", "30d");
        node.launch(1).await;
        let client = node.client();
        assert!(client.uploads(Scan::all()).await.unwrap()[0].idle_seconds < 600);
        client.put_stream("key", content.stream()).await.unwrap();
        content.assert_is(&client, "key").await;
        node.terminate(1).await;
    });
}

/// Catches: a second upload of a key that takes a slow one for interrupted, and ends it.
#[test]
fn slow_upload_outlasts_a_faster_one() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let half = vec![1; 5 * MIB];
        let mut slow = node.http(1).connect().await;
        begin_put(&mut slow, "a", &[], 10 * MIB).await;
        slow.send(&half).await;
        wait_for_uploads(&node.client(), |uploads| uploads.iter().any(|upload| upload.parts == 1)).await;
        node.http(1).send("PUT /a", &[], half.repeat(2)).await.ok();
        slow.send(&half).await.answer().await.ok();
    });
}

/// Returns content of ten short parts, and then `late` more. A pause precedes each of these, and the `end`.
fn content_with_late_parts(
    late: usize,
    pause: Duration,
    end: Result<Bytes, &'static str>,
) -> impl Stream<Item = Result<Bytes, &'static str>> {
    let rest = stream::repeat(Ok(vec![1; 4_096].into())).take(late).chain(stream::iter([end]));
    let paused = rest.then(move |piece| sleep(pause).map(|()| piece));
    stream::iter([Ok(vec![1; 10 * 4_096].into())]).chain(paused)
}

/// Catches: a repeated call that sends the whole value again, because it takes the last parts of the interrupted call for
/// those of another writer.
#[test]
fn upload_is_continued_although_its_last_parts_arrive_late() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        // In the second round, the late parts replace stored ones.
        for other_parts in [0, 3] {
            let stored = [vec![1; 10 * 4_096], vec![2; other_parts * 4_096]].concat();
            interrupt_after(&client, stream::iter([Ok(stored.into())])).await;
            let revision = client.uploads(Scan::all()).await.unwrap()[0].revision;
            let content = content_with_late_parts(3, Duration::from_secs(1), Err("interrupted"));
            let repeating = async {
                wait_for_uploads(&client, |uploads| uploads[0].revision > revision).await;
                client.put_stream("key", LongValue { seed: 1, bytes: 100_000 }.stream()).await.unwrap()
            };
            let (interrupted, _) = tokio::join!(client.put_stream("key", content), repeating);
            assert_eq!(interrupted, Err(Error::Content("interrupted".into())));
            assert_eq!(
                client.uploads(Scan::all()).await,
                Ok(vec![]),
                "a new upload has left the old one behind"
            );
        }
    });
}

/// Catches: a writer that takes over an upload which still gets parts, or waits for its end.
#[test]
fn second_writer_leaves_a_running_upload_alone() {
    simulate(async |world| {
        let node = with_short_parts(world.nodes(1)).start().await;
        let client = node.client();
        for (pause_seconds, waited_seconds_max) in [(1, 6), (8, 20)] {
            let content = content_with_late_parts(10, Duration::from_secs(pause_seconds), Ok(Bytes::new()));
            let second = async {
                wait_for_uploads(&client, |uploads| uploads.iter().any(|upload| upload.parts == 10)).await;
                let begun = Instant::now();
                client.put_stream("key", LongValue { seed: 1, bytes: 100_000 }.stream()).await.unwrap();
                begun.elapsed()
            };
            let (first, waited) = tokio::join!(client.put_stream("key", content), second);
            first.unwrap();
            assert!(waited < Duration::from_secs(waited_seconds_max), "{waited:?}");
        }
    });
}
