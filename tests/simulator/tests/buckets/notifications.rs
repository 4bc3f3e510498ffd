//! The notification rules of a bucket, and listeners.

use std::time::Duration;

use futures::future::join_all;
use kv_api::buckets::BucketChange;
use kv_client::UserRole;
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::http::HttpConnection;
use kv_tests::s3::S3Client;
use kv_tests::wait;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{change, tagging, writer};
use crate::s3::node_with_bucket;
use crate::users::{OBJECTS_ONLY, user};

const LISTEN: &str = "GET /shop?events=s3%3AObjectCreated%3A%2A&events=s3%3AObjectRemoved%3A%2A&events=s3%3AObjectAccessed%3A%2A";
const PUT: &str = "PUT /shop?notification";
const GET: &str = "GET /shop?notification";
const ARN: &str = "arn:minio:sqs::thumbs:webhook";
const CREATED: &str = "<Event>s3:ObjectCreated:*</Event>";

fn with_webhooks(world: &World, nodes: usize) -> SimulatedCluster {
    world.nodes(nodes).setting("s3.webhooks", "thumbs=http://127.0.0.1:1/,index=http://127.0.0.1:1/")
}

fn queue(arn: &str, elements: &str) -> String {
    format!("<QueueConfiguration><Queue>{arn}</Queue>{elements}</QueueConfiguration>")
}

fn configuration(rules: &str) -> String {
    format!("<NotificationConfiguration>{rules}</NotificationConfiguration>")
}

fn filter(rules: &[(&str, &str)]) -> String {
    let rule = |(name, text): &(&str, &str)| {
        format!("<FilterRule><Name>{name}</Name><Value>{text}</Value></FilterRule>")
    };
    format!("<Filter><S3Key>{}</S3Key></Filter>", rules.iter().map(rule).collect::<String>())
}

async fn queues(s3: &S3Client) -> usize {
    s3.ask(GET).await.ok().fields("Queue").len()
}

async fn listen(s3: &S3Client, parameters: &str) -> HttpConnection {
    let mut listener = s3.begin(&format!("{LISTEN}{parameters}"), 0).await;
    assert_eq!(listener.status().await, Some(200));
    listener
}

async fn next_record(listener: &mut HttpConnection) -> Value {
    serde_json::from_str(listener.field("{\"Records\":[").await.unwrap().strip_suffix("]}").unwrap()).unwrap()
}

/// Catches: `mc event add`, which writes back what it has read, and so loses a part of another rule; a new bucket that
/// inherits the rules of a deleted one.
#[test]
fn rules_come_back_as_they_were_put_until_their_bucket_is_deleted() {
    simulate(async |world| {
        let (cluster, s3) = node_with_bucket(with_webhooks(&world, 3)).await;
        let rules = format!(
            "<TopicConfiguration><Id>a &amp; b</Id><Topic>arn:aws:sns:here:1:index</Topic><Event>s3:ObjectCreated:Put</Event>\
             <Event>s3:ObjectCreated:Copy</Event></TopicConfiguration>{}",
            queue(ARN, &format!("{CREATED}{}", filter(&[("prefix", "&lt;a b/"), ("suffix", ".jpg")])))
        );
        s3.send("PUT /other?notification", &[], configuration(&rules)).await.fails(404, "NoSuchBucket");
        s3.send(PUT, &[], configuration(&rules)).await.ok();
        let stored = cluster.s3(2).ask(GET).await.ok();
        assert!(
            stored.text().ends_with(&format!("\">{rules}</NotificationConfiguration>")),
            "{}",
            stored.text()
        );
        s3.send(PUT, &[], configuration("")).await.ok();
        assert_eq!(queues(&s3).await, 0);
        for has_marker in [true, false] {
            s3.send(PUT, &[], configuration(&rules)).await.ok();
            s3.ask("PUT /shop/a").await.ok();
            s3.ask("DELETE /shop").await.fails(409, "BucketNotEmpty");
            assert_eq!(queues(&s3).await, 1);
            s3.ask("DELETE /shop/a").await.ok();
            // As after a `DeleteBucket` that has failed halfway.
            if !has_marker {
                cluster.client().delete("shop/").await.unwrap();
            }
            cluster.s3(3).ask("DELETE /shop").await.ok();
            s3.ask("PUT /shop").await.ok();
            assert_eq!(queues(&s3).await, 0);
        }
    });
}

/// Catches: a rule that is accepted, and never has an event; a request that chooses an address.
#[test]
fn rule_that_would_not_work_is_refused() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(with_webhooks(&world, 1)).await;
        let good = queue(ARN, CREATED);
        let filtered = |rules| queue(ARN, &format!("{CREATED}{}", filter(rules)));
        let numbered = |count| -> String {
            (0..count).map(|id| queue(ARN, &format!("<Id>{id}</Id>{CREATED}"))).collect()
        };
        // A repeated rule counts once.
        s3.send(PUT, &[], configuration(&(numbered(100) + &numbered(1)))).await.ok();
        for (rules, status, hint) in [
            (queue("http://127.0.0.1:1/", CREATED), 400, "s3.webhooks"),
            (queue("arn:minio:sqs::other:webhook", CREATED), 400, "s3.webhooks"),
            (queue("arn:minio:sqs::thumbs:kafka", CREATED), 400, "s3.webhooks"),
            (queue(ARN, ""), 400, "needs an Event"),
            (queue(ARN, &format!("{CREATED}<Event>s3:ObjectAccessed:*</Event>")), 501, "--event put,delete"),
            (filtered(&[("Prefix", "a"), ("prefix", "b")]), 400, "one prefix"),
            (filtered(&[("suffix", "*.jpg")]), 501, "wildcards"),
            ("<EventBridgeConfiguration/>".into(), 501, "EventBridge"),
            (numbered(101), 400, "100"),
            (
                numbered(1) + &queue("arn:minio:sqs::index:webhook", &format!("<Id>0</Id>{CREATED}")),
                400,
                "two rules",
            ),
        ] {
            let refused = s3.send(PUT, &[], configuration(&rules)).await;
            assert!(refused.status == status && refused.text().contains(hint), "{rules}: {}", refused.text());
        }
        let images = writer(&node, 1, "images", "shop/img/").await;
        let app = user("app", UserRole::Write, "shop/");
        let secret = node.client().admin().add_with_new_token(&app, OBJECTS_ONLY).await.unwrap();
        for limited in [&images, &s3.as_user("app", &secret.reveal())] {
            limited.send(PUT, &[], configuration("")).await.fails(403, "AccessDenied");
        }
        assert_eq!(queues(&images).await, 0);
        let owner = writer(&node, 1, "owner", "shop/").await;
        assert_eq!(queues(&owner).await, 100);
        owner.send(PUT, &[], configuration(&good)).await.ok();
        owner.ask("DELETE /shop").await.ok();
    });
}

/// Catches: an event for new tags; a mirror that deletes an object along with one of its versions.
#[test]
fn listener_gets_the_events_of_its_objects() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let mut listener = listen(&s3, "&prefix=img%2F%2A&suffix=%2A.jpg&ping=1").await;
        s3.ask(&format!("{LISTEN}&suffix=a%2A.jpg")).await.fails(501, "NotImplemented");
        let path = "/shop/img/a%20%22b.jpg";
        let put =
            async || s3.send(&format!("PUT {path}"), &[("x-amz-meta-taken-by", "ann")], "hello").await.ok();
        s3.ask("PUT /shop/other.jpg").await.ok();
        s3.ask("PUT /shop/img/other.png").await.ok();
        let revision: u64 = put().await.header("kvnode-revision").unwrap().parse().unwrap();
        let record = next_record(&mut listener).await;
        assert_eq!(record["eventName"], "s3:ObjectCreated:Put");
        assert_eq!(record["s3"]["bucket"]["name"], "shop");
        let object = json!({
            "key": "img/a \"b.jpg", "size": 5, "eTag": "5d41402abc4b2a76b9719d911017c592", "contentType": "image/jpeg",
            "userMetadata": { "content-type": "image/jpeg", "X-Amz-Meta-Taken-By": "ann" }, "sequencer": format!("{revision:016X}"),
        });
        assert_eq!(record["s3"]["object"], object);
        s3.send(&format!("PUT {path}?tagging"), &[], tagging("seen", "yes")).await.ok();
        s3.ask(&format!("DELETE {path}")).await.ok();
        assert_eq!(next_record(&mut listener).await["eventName"], "s3:ObjectRemoved:Delete");

        change(&node.client(), BucketChange::Versioning(true)).await;
        let id = put().await.header("x-amz-version-id").unwrap().to_owned();
        let marker = s3.ask(&format!("DELETE {path}")).await.ok();
        let object = next_record(&mut listener).await["s3"]["object"].take();
        assert_eq!((&object["versionId"], &object["eTag"]), (&json!(id), &record["s3"]["object"]["eTag"]));
        let record = next_record(&mut listener).await;
        assert_eq!(record["eventName"], "s3:ObjectRemoved:DeleteMarkerCreated");
        assert_eq!(record["s3"]["object"]["versionId"].as_str(), marker.header("x-amz-version-id"));
        let newer = put().await.header("x-amz-version-id").unwrap().to_owned();
        next_record(&mut listener).await;
        s3.ask(&format!("DELETE {path}?versionId={newer}")).await.ok();
        assert_eq!(next_record(&mut listener).await["eventName"], "s3:ObjectRemoved:Delete");
        s3.ask(&format!("DELETE {path}?versionId={}", marker.header("x-amz-version-id").unwrap())).await.ok();
        let uncovered = next_record(&mut listener).await;
        assert_eq!(uncovered["eventName"], "s3:ObjectCreated:Put");
        assert_eq!(uncovered["s3"]["object"]["eTag"], object["eTag"]);
        put().await;
        next_record(&mut listener).await;
        s3.ask(&format!("DELETE {path}?versionId={id}")).await.ok();
        node.client().put("shop/img/native.jpg", "").await.unwrap();
        assert_eq!(next_record(&mut listener).await["s3"]["object"]["key"], "img/native.jpg");
        assert_eq!(listener.field("{\"Records\":").await.unwrap(), "null}");
    });
}

/// Catches: an event with the ETag of a later write.
#[test]
fn event_of_a_replaced_object_has_no_etag() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let mut listener = listen(&s3, "").await;
        let puts = join_all((0..20).map(|bytes| s3.send("PUT /shop/a", &[], vec![0; bytes]))).await;
        let mut replaced = 0;
        for _ in &puts {
            let object = next_record(&mut listener).await["s3"]["object"].take();
            let put = &puts[object["size"].as_u64().unwrap() as usize];
            if object["eTag"] == "" {
                replaced += 1;
            } else {
                assert_eq!(Some(&*object["eTag"].to_string()), put.header("etag"));
            }
        }
        assert!((1..20).contains(&replaced), "{replaced}");
    });
}

/// Catches: a user who sees the names of other objects; listeners that take all connections, or keep their place after
/// they have left; an end that a client takes for a regular one; a listener that delays a stop.
#[test]
fn listeners_are_limited_by_rights_and_number() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1).setting("limits.connections_max", 8)).await;
        let images = writer(&node, 1, "images", "shop/img/").await;
        images.ask(LISTEN).await.fails(403, "AccessDenied");
        s3.ask(&LISTEN.replace("shop", "other")).await.fails(404, "NoSuchBucket");
        s3.ask("GET /shop?events=s3%3AObjectAccessed%3A%2A").await.fails(501, "NotImplemented");
        let mut of_user = listen(&images, "&prefix=img%2F").await;
        let leaving = listen(&s3, "&ping=1").await;
        s3.ask(LISTEN).await.fails(503, "SlowDown");
        drop(leaving);
        wait().until(async || s3.begin(LISTEN, 0).await.status().await, |status| *status == Some(200)).await;
        node.client().admin().remove_user("images").await.unwrap();
        s3.ask("PUT /shop/img/secret").await.ok();
        let rest = String::from_utf8(of_user.rest().await).unwrap();
        assert!(!rest.contains("secret") && !rest.ends_with("0\r\n\r\n"), "{rest:?}");
        let _open = listen(&s3, "").await;
        timeout(Duration::from_secs(4), node.terminate(1)).await.unwrap();
    });
}

#[test]
fn listener_ends_with_its_link() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let link = writer(&node, 1, "app", "shop/").await.presigned(LISTEN);
        let target = link.split_once(&node.address(1)).unwrap().1;
        let http = node.http(1).with_deadline(Duration::from_secs(700));
        let began = tokio::time::Instant::now();
        let mut listener = http.begin(&format!("GET {target}"), &[]).await;
        assert_eq!(listener.status().await, Some(200));
        timeout(Duration::from_secs(610), listener.rest()).await.unwrap();
        assert!(began.elapsed() > Duration::from_secs(500));
    });
}
