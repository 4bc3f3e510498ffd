//! Uploads that are slow, abandoned, ended or damaged, and their limits.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::multipart::{PiecePlace, RECEIPT};
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::uploads::{UPLOADS_MAX, UploadTicket};
use kv_client::{Attributes, Batch, Bytes, Cause, Client, Multipart, Scan, Ttl, User, UserRole};
use kv_tests::{Cluster, Launch, NO_NODE, Node, files, kvadmin, next_node, programs, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::client::S3Client;
use super::multipart::{begin, complete};
use super::node_with_bucket;
use crate::bit_rot::noise;

const MIB: usize = 1 << 20;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Sends a put with a pause after `first` bytes, and returns the text of its answer.
async fn put_with_pause(
    node: &Node,
    target: &str,
    content: &[u8],
    first: usize,
    pause: impl Future,
) -> String {
    let request = format!("PUT {target}");
    let headers = S3Client::new(&node.listen).signed_headers(&request, &[]);
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let head = format!(
        "{request} HTTP/1.1\r\n{headers}connection: close\r\ncontent-length: {}\r\n\r\n",
        content.len()
    );
    let (mut reader, mut writer) = TcpStream::connect(&node.listen).await.unwrap().into_split();
    writer.write_all(&[head.as_bytes(), &content[..first]].concat()).await.unwrap();
    pause.await;
    // A node that has refused the request may close the connection.
    let _ = writer.write_all(&content[first..]).await;
    let mut answer = Vec::new();
    let _ = reader.read_to_end(&mut answer).await;
    String::from_utf8(answer).unwrap()
}

async fn add_writer(client: &Client, s3: &S3Client, name: &str) -> S3Client {
    let user = User { name: name.into(), role: UserRole::Write, prefixes: Vec::new() };
    s3.as_user(name, &client.admin().add_s3_user(&user).await.unwrap().reveal())
}

/// Catches: long parts that must keep a minimum speed, although puts need not.
#[tokio::test(flavor = "multi_thread")]
async fn slow_parts_are_not_refused_when_memory_is_scarce() {
    let dir = tempfile::tempdir().unwrap();
    let launch = Launch::new(dir.path()).setting("limits.value_bytes_max", "1MiB");
    let (node, s3) = node_with_bucket(launch.setting("limits.in_flight_bytes_max", "2MiB")).await;
    let upload = begin(&s3, "/shop/slow").await;
    let numbers = [1, 2, 10_000];
    let contents = numbers.map(|number: u16| noise(number.into(), 13 * MIB + 5));
    let targets = numbers.map(|number| format!("{upload}&partNumber={number}"));
    // Longer than a request may pause while it has memory for which others wait.
    let pause = || tokio::time::sleep(Duration::from_secs(3));
    let sending = targets
        .iter()
        .zip(&contents)
        .map(|(to, content)| put_with_pause(&node, to, content, 600_000, pause()));
    for answer in join_all(sending).await {
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
    let listed = s3.ask(&format!("GET {upload}")).await.ok();
    let parts: Vec<_> = numbers.into_iter().zip(listed.fields("ETag")).collect();
    complete(&s3, &upload, &parts).await.ok();
    assert!(s3.ask("GET /shop/slow").await.ok().body == contents.concat());
}

/// Catches: open multipart uploads that stop puts; a limit that a new leader forgets, or that counts ended uploads or those
/// of another user; uploads that outlast their bucket because there are so many.
#[tokio::test(flavor = "multi_thread")]
async fn open_multipart_uploads_have_a_limit_of_their_own() {
    let dir = tempfile::tempdir().unwrap();
    let max = UPLOADS_MAX + 10;
    let launch = || Launch::new(dir.path()).setting("limits.multipart_uploads_max", max);
    let (node, s3) = node_with_bucket(launch()).await;
    let (aborted, completed) = (begin(&s3, "/shop/aborted").await, begin(&s3, "/shop/completed").await);
    let client = node.client().with_deadline(WAIT_MAX);
    let begun = stream::iter(0..max + 20)
        .map(|number| Multipart::begin(&client, format!("shop/{number}").into(), Bytes::new()))
        .buffer_unordered(64);
    let refusals: Vec<_> =
        begun.filter_map(async |begun| begun.err()).map(|error| error.cause()).collect().await;
    assert_eq!(refusals, [Some(Cause::TooManyUploads); 22]);
    node.kill();

    let node = launch().start();
    let (client, s3) = (node.client().with_deadline(WAIT_MAX), S3Client::new(&node.listen));
    let refused = s3.ask("POST /shop/more?uploads").await.fails(507, "InsufficientStorage");
    assert!(refused.text().contains("limits.multipart_uploads_max"), "{}", refused.text());
    s3.send("PUT /shop/put", &[], noise(1, 5 * MIB)).await.ok();
    client.put_reader("shop/put", &noise(2, 5 * MIB)[..], kv_client::PutOptions::new()).await.unwrap();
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
}

/// Catches: a quota that two users pass together; a user who is refused for the parts of another user's upload.
#[tokio::test(flavor = "multi_thread")]
async fn parts_count_for_the_owner_of_their_upload() {
    let dir = tempfile::tempdir().unwrap();
    let (node, s3) =
        node_with_bucket(Launch::new(dir.path()).setting("limits.upload_bytes_max", "100KiB")).await;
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
}

/// The leader ends the upload of a stalled node in the same way.
///
/// Catches: `NoSuchUpload` for a plain put, which no SDK sends again.
#[tokio::test(flavor = "multi_thread")]
async fn put_whose_upload_has_ended_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let (node, s3) =
        node_with_bucket(Launch::new(dir.path()).setting("limits.value_bytes_max", "4KiB")).await;
    let client = node.client();
    let end_upload = async || {
        let begun =
            async || client.uploads(Scan::all()).await.unwrap().pop().filter(|upload| upload.parts > 0);
        let upload = wait().within(WAIT_MAX).until(begun, Option::is_some).await.unwrap();
        client.end_upload(upload.name).await.unwrap();
    };
    let put = put_with_pause(&node, "/shop/a", &[7; 20_000], 10_000, end_upload()).await;
    assert!(put.starts_with("HTTP/1.1 503"), "{put}");
    s3.ask("GET /shop/a").await.fails(404, "NoSuchKey");
    let target = begin(&s3, "/shop/a").await + "&partNumber=1";
    let part = put_with_pause(&node, &target, &[7; 20_000], 10_000, end_upload()).await;
    assert!(part.starts_with("HTTP/1.1 404") && part.contains("NoSuchUpload"), "{part}");
}

/// Catches: a gateway that keeps the connections of only a few users, and opens a new one for each put of the others.
#[tokio::test(flavor = "multi_thread")]
async fn many_users_keep_their_connections_to_the_leader() {
    const USERS: usize = 100;
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let leader = cluster.leader().await;
    let (client, s3) =
        (cluster.client().with_deadline(WAIT_MAX), S3Client::new(&cluster.addresses[&next_node(leader)]));
    s3.ask("PUT /shop").await.ok();
    let names: Vec<_> = (0..USERS).map(|number| format!("user{number}")).collect();
    let users = join_all(names.iter().map(|name| add_writer(&client, &s3, name))).await;
    let connections_after_puts = async || {
        let puts = stream::iter(&users).map(|user| user.send("PUT /shop/key", &[], "value"));
        for answer in puts.buffered(10).collect::<Vec<_>>().await {
            answer.ok();
        }
        let page = cluster.nodes[&leader].http_get("/metrics").1;
        let accepted = |line: &str| {
            line.strip_prefix("kvnode_connections_accepted_total{kind=\"clients\"} ")?.parse().ok()
        };
        page.lines().find_map(accepted).unwrap()
    };
    let first: usize = connections_after_puts().await;
    let second = connections_after_puts().await;
    assert!(first >= USERS && second - first < USERS / 10, "{first}, then {second}");
}

/// Flips a bit in the newest copy of these bytes.
fn damage(dir: &Path, bytes: &[u8]) {
    let find = |segment| {
        let offset = files::read(segment).windows(32).rposition(|found| *found == bytes[..32])?;
        Some((segment, offset))
    };
    let segments = files::segments(dir);
    let (segment, offset) = segments.iter().rev().map(|path| path.as_path()).find_map(find).unwrap();
    files::flip_bit(segment, offset as u64);
}

/// Writes the receipt of a part again as older gateways do: without its length.
async fn remove_length(client: &Client, upload: &Multipart, part: u16) {
    let receipt = upload.receipts(part..=part).await.unwrap().parts.remove(0).receipt.unwrap();
    let digests = Attributes::decode(&receipt.attributes).unwrap().digests().clone();
    let number = PiecePlace { part, attempt: 0, index: RECEIPT }.number();
    let put = KeyChange::PutPart { ticket: upload.ticket().clone(), number, value: Bytes::new() };
    let batch = Batch::from_write(AtomicWrite { conditions: Vec::new(), changes: vec![put] });
    client.commit(batch.described(Attributes::new().with_digests(digests).encode())).await.unwrap();
}

/// Catches: an object with a hole, and the ETag of the whole; a whole part of an older gateway that counts as damaged.
#[tokio::test(flavor = "multi_thread")]
async fn part_that_a_repair_has_cut_must_be_sent_again() {
    const PIECE: usize = 4 << 10;
    let dir = tempfile::tempdir().unwrap();
    let (data, repaired) = (dir.path().join("data"), dir.path().join("repaired"));
    let launch = |dir: &Path| Launch::new(dir).setting("limits.value_bytes_max", PIECE);
    let (node, s3) = node_with_bucket(launch(&data)).await;
    let (client, upload) = (node.client(), begin(&s3, "/shop/a").await);
    let content = |number: u16| noise(number.into(), 3 * PIECE);
    let send = async |s3: &S3Client, number: u16| {
        s3.send(&format!("PUT {upload}&partNumber={number}"), &[], content(number)).await.ok().etag()
    };
    let mut etags = Vec::new();
    for number in 1..=5 {
        etags.push(send(&s3, number).await);
    }
    s3.send("PUT /shop/source", &[], content(6)).await.ok();
    let copied =
        s3.send(&format!("PUT {upload}&partNumber=6"), &[("x-amz-copy-source", "/shop/source")], "").await;
    etags.push(copied.ok().fields("ETag")[0].into());
    let open = Multipart::list(&client, Scan::all()).try_collect::<Vec<_>>().await.unwrap().remove(0);
    let multipart = Multipart::new(&client, UploadTicket { name: open.upload.name, token: open.token });
    for number in [4, 5] {
        remove_length(&client, &multipart, number).await;
    }
    let native = client.upload("native", stream::iter([Ok::<_, &str>(content(7).into())])).await.unwrap();
    node.terminate().expect_code(0);
    // Parts 3 and 4 stay whole.
    for (number, piece) in [(1, 2), (2, 1), (5, 2), (6, 2), (7, 2)] {
        damage(&data, &content(number)[piece * PIECE + 500..]);
    }
    kvadmin(NO_NODE, ["repair", data.to_str().unwrap(), "--into", repaired.to_str().unwrap()]).expect_code(6);

    let node = launch(&repaired).start();
    let s3 = S3Client::new(&node.listen);
    for number in [1, 2, 5, 6] {
        complete(&s3, &upload, &[(number, &etags[usize::from(number) - 1])]).await.fails(400, "InvalidPart");
    }
    assert_eq!(s3.ask(&format!("GET {upload}")).await.ok().fields("PartNumber"), ["3", "4"]);
    let joined = node.client().commit(Batch::new().put_upload(native, Ttl::Never)).await;
    assert_eq!(joined.unwrap_err().cause(), Some(Cause::UploadEnded));
    let etag = send(&s3, 1).await;
    complete(&s3, &upload, &[(1, &etag)]).await.ok();
    assert!(s3.ask("GET /shop/a").await.ok().body == content(1));
}
