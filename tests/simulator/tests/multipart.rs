//! Multipart uploads and copies: races, slow and ended uploads, and limits.

use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use kv_api::uploads::UPLOADS_MAX;
use kv_client::{Bytes, Cause, Client, Multipart, Scan, User, UserRole};
use kv_tests::http::HttpAnswer;
use kv_tests::{next_node, noise, wait};

use crate::s3::node_with_bucket;
use kv_simulator::simulate;
use kv_tests::s3::{S3Client, begin, complete, complete_if};

const MIB: usize = 1 << 20;
const PART_BYTES: usize = 5 * MIB;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Sends a put with a pause after `first` bytes.
async fn put_with_pause(
    s3: &S3Client,
    target: &str,
    content: &[u8],
    first: usize,
    pause: impl Future,
) -> HttpAnswer {
    let mut put = s3.begin(&format!("PUT {target}"), content.len()).await;
    put.send(&content[..first]).await;
    pause.await;
    put.send(&content[first..]).await.answer().await
}

async fn add_writer(client: &Client, s3: &S3Client, name: &str) -> S3Client {
    let user = User { name: name.into(), role: UserRole::Write, prefixes: Vec::new() };
    s3.as_user(name, &client.admin().add_s3_user(&user).await.unwrap().reveal())
}

/// Catches: a client whose repeated completion makes it believe that it has lost a race; an upload that outlasts its bucket.
#[test]
fn completion_can_be_repeated_at_any_time_but_needs_its_bucket() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let (first, second) = (begin(&s3, "/shop/a").await, begin(&s3, "/shop/a").await);
        let mut etag = String::new();
        for upload in [&first, &second] {
            etag = s3.send(&format!("PUT {upload}&partNumber=1"), &[], "same").await.ok().etag();
        }
        let (parts, absent) = ([(1, &*etag)], [("if-none-match", "*")]);
        for answer in join_all((0..8).map(|_| complete_if(&s3, &first, &parts, &absent))).await {
            answer.ok();
        }
        complete_if(&s3, &second, &parts, &absent).await.fails(412, "PreconditionFailed");
        // A native client has written a key that S3 could not.
        let long = "k".repeat(2_000);
        node.client().put(format!("shop/{long}"), "").await.unwrap();
        let both =
            format!("<Delete><Object><Key>a</Key></Object><Object><Key>{long}</Key></Object></Delete>");
        s3.send("POST /shop?delete", &[], both).await.ok();
        s3.ask("DELETE /shop").await.ok();
        complete(&s3, &second, &parts).await.fails(404, "NoSuchBucket");
        assert_eq!(node.client().uploads(Scan::all()).await, Ok(vec![]));
    });
}

/// Catches: new metadata that bring back the content from before an acknowledged put or delete.
#[test]
fn copy_of_an_object_to_itself_undoes_no_write() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let (client, copy) =
            (node.client(), [("x-amz-copy-source", "shop/a"), ("x-amz-metadata-directive", "REPLACE")]);
        for bytes in [100, 100, 100, 1 << 20, 1 << 20, PART_BYTES] {
            for (write, expected) in [("PUT /shop/a", Some(0)), ("DELETE /shop/a", None)] {
                s3.send("PUT /shop/a", &[], noise(1, bytes)).await.ok();
                let (copied, written) = tokio::join!(s3.send("PUT /shop/a", &copy, ""), s3.ask(write));
                written.ok();
                assert!([200, 404, 409].contains(&copied.status), "{copied:?}");
                assert_eq!(client.info("shop/a").await.unwrap().map(|info| info.value_bytes), expected);
            }
        }
    });
}

#[test]
fn either_the_completion_or_the_abort_of_an_upload_succeeds() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        for round in 0..40 {
            let upload = begin(&s3, &format!("/shop/{round}")).await;
            let etag = s3.send(&format!("PUT {upload}&partNumber=1"), &[], noise(1, 100)).await.ok().etag();
            let (parts, abort) = ([(1, &*etag)], format!("DELETE {upload}"));
            let (completed, aborted) = tokio::join!(complete(&s3, &upload, &parts), s3.ask(&abort));
            let found = s3.ask(&format!("HEAD /shop/{round}")).await;
            let statuses = [completed.status, aborted.status, found.status];
            assert!(
                [[200, 404, 200], [404, 204, 404]].contains(&statuses),
                "{completed:?}, {aborted:?}, {found:?}"
            );
        }
    });
}

/// Catches: long parts that must keep a minimum speed, although puts need not.
#[test]
fn slow_parts_are_not_refused_when_memory_is_scarce() {
    simulate(async |world| {
        let launch = world.nodes(1).setting("limits.value_bytes_max", "1MiB");
        let (_node, s3) = node_with_bucket(launch.setting("limits.in_flight_bytes_max", "2MiB")).await;
        let upload = begin(&s3, "/shop/slow").await;
        let numbers = [1, 2, 10_000];
        let contents = numbers.map(|number: u16| noise(number.into(), 13 * MIB + 5));
        let targets = numbers.map(|number| format!("{upload}&partNumber={number}"));
        // Longer than a request may pause while it has memory for which others wait.
        let pause = || tokio::time::sleep(Duration::from_secs(3));
        let sending = targets
            .iter()
            .zip(&contents)
            .map(|(to, content)| put_with_pause(&s3, to, content, 600_000, pause()));
        for answer in join_all(sending).await {
            answer.ok();
        }
        let listed = s3.ask(&format!("GET {upload}")).await.ok();
        let parts: Vec<_> = numbers.into_iter().zip(listed.fields("ETag")).collect();
        complete(&s3, &upload, &parts).await.ok();
        assert!(s3.ask("GET /shop/slow").await.ok().body == contents.concat());
    });
}

/// Catches: open multipart uploads that stop puts; a limit that a new leader forgets, or that counts ended uploads or those
/// of another user; uploads that outlast their bucket because there are so many.
#[test]
fn open_multipart_uploads_have_a_limit_of_their_own() {
    simulate(async |world| {
        let max = UPLOADS_MAX + 10;
        let (mut node, s3) =
            node_with_bucket(world.nodes(1).setting("limits.multipart_uploads_max", max)).await;
        let (aborted, completed) = (begin(&s3, "/shop/aborted").await, begin(&s3, "/shop/completed").await);
        let client = node.client().with_deadline(WAIT_MAX);
        let begun = stream::iter(0..max + 20)
            .map(|number| Multipart::begin(&client, format!("shop/{number}").into(), Bytes::new()))
            .buffer_unordered(64);
        let refusals: Vec<_> =
            begun.filter_map(async |begun| begun.err()).map(|error| error.cause()).collect().await;
        assert_eq!(refusals, [Some(Cause::TooManyUploads); 22]);
        node.kill(1);

        node.launch(1).await;
        let refused = s3.ask("POST /shop/more?uploads").await.fails(507, "InsufficientStorage");
        assert!(refused.text().contains("limits.multipart_uploads_max"), "{}", refused.text());
        s3.send("PUT /shop/put", &[], noise(1, 5 * MIB)).await.ok();
        client.put_reader("shop/put", &noise(2, 5 * MIB)[..], kv_client::PutOptions::new()).await.unwrap();
        crate::users::keep_writable(&node).await;
        let other = add_writer(&client, &s3, "other").await;
        other.ask(&format!("DELETE {}", begin(&other, "/shop/more").await)).await.ok();

        s3.ask(&format!("DELETE {aborted}")).await.ok();
        begin(&s3, "/shop/more").await;
        let etag = s3.send(&format!("PUT {completed}&partNumber=1"), &[], "part").await.ok().etag();
        complete(&s3, &completed, &[(1, &etag)]).await.ok();
        begin(&s3, "/shop/more").await;
        s3.ask("POST /shop/more?uploads").await.fails(507, "InsufficientStorage");
        for path in ["/shop/put", "/shop/completed", "/shop"] {
            s3.ask(&format!("DELETE {path}")).await.ok();
        }
        assert_eq!(client.uploads(Scan::all()).await.unwrap().len(), 0);
    });
}

/// Catches: a quota that two users pass together; a user who is refused for the parts of another user's upload.
#[test]
fn parts_count_for_the_owner_of_their_upload() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("limits.upload_bytes_max", "100KiB")).await;
        let owner = add_writer(&node.client(), &s3, "owner").await;
        let helper = add_writer(&node.client(), &s3, "helper").await;
        let send = async |s3: &S3Client, upload: &str, number: u64| {
            s3.send(&format!("PUT {upload}&partNumber={number}"), &[], noise(number, 60 << 10)).await
        };
        let shared = begin(&owner, "/shop/shared").await;
        send(&helper, &shared, 1).await.ok();
        send(&helper, &shared, 2).await.ok();
        send(&helper, &shared, 3).await.fails(507, "InsufficientStorage");
        let second = begin(&owner, "/shop/second").await;
        send(&owner, &second, 1).await.fails(507, "InsufficientStorage");
        send(&helper, &begin(&helper, "/shop/own").await, 1).await.ok();
        owner.ask(&format!("DELETE {shared}")).await.ok();
        send(&helper, &second, 1).await.ok();
    });
}

/// The leader ends the upload of a stalled node in the same way.
///
/// Catches: `NoSuchUpload` for a plain put, which no SDK sends again.
#[test]
fn put_whose_upload_has_ended_can_be_repeated() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("limits.value_bytes_max", "4KiB")).await;
        let client = node.client();
        let end_upload = async || {
            let begun =
                async || client.uploads(Scan::all()).await.unwrap().pop().filter(|upload| upload.parts > 0);
            let upload = wait().until(begun, Option::is_some).await.unwrap();
            client.end_upload(upload.name).await.unwrap();
        };
        let put = put_with_pause(&s3, "/shop/a", &[7; 20_000], 10_000, end_upload()).await;
        assert_eq!(put.status, 503, "{put:?}");
        s3.ask("GET /shop/a").await.fails(404, "NoSuchKey");
        let target = begin(&s3, "/shop/a").await + "&partNumber=1";
        let part = put_with_pause(&s3, &target, &[7; 20_000], 10_000, end_upload()).await;
        part.fails(404, "NoSuchUpload");
    });
}

/// Catches: a gateway that keeps the connections of only a few users, and opens a new one for each put of the others.
#[test]
fn many_users_keep_their_connections_to_the_leader() {
    simulate(async |world| {
        const USERS: u64 = 100;
        let cluster = world.nodes(3).start().await;
        let leader = cluster.leader().await;
        let (client, s3) = (cluster.client().with_deadline(WAIT_MAX), cluster.s3(next_node(leader)));
        s3.ask("PUT /shop").await.ok();
        let names: Vec<_> = (0..USERS).map(|number| format!("user{number}")).collect();
        let users = join_all(names.iter().map(|name| add_writer(&client, &s3, name))).await;
        let connections_after_puts = async || {
            let puts = stream::iter(&users).map(|user| user.send("PUT /shop/key", &[], "value"));
            for answer in puts.buffered(10).collect::<Vec<_>>().await {
                answer.ok();
            }
            world.net().connections_to(leader)
        };
        let first = connections_after_puts().await;
        let second = connections_after_puts().await;
        assert!(first >= USERS && second - first < USERS / 10, "{first}, then {second}");
    });
}
