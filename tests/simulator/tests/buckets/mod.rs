//! Settings of buckets, one feature at a time, and together with groups and restores.

mod acls;
mod forms;
mod groups;
mod handle;
mod lifecycle;
mod lifecycle_turns;
mod manage;
mod minio;
mod notifications;
mod public;
mod quotas;
mod setup;
mod sizes;
mod tags;
mod versions;
mod webhooks;

use kv_api::buckets::BucketChange;
use kv_client::{BucketCalls, Client, Error, User, UserRole};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::IDS;
use kv_tests::s3::S3Client;

use crate::s3::node_with_bucket;
use crate::users::{keep_writable, user};

/// Returns a policy that lets everyone read the objects of `shop` with this prefix.
fn read_policy(prefix: &str) -> String {
    format!(
        r#"{{"Statement": [{{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::shop/{prefix}*"}}]}}"#
    )
}

/// Returns a lifecycle with one rule, which has these further elements.
fn rule(elements: &str) -> String {
    format!(
        "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status>{elements}</Rule></LifecycleConfiguration>"
    )
}

fn tagging(key: &str, value: &str) -> String {
    format!("<Tagging><TagSet><Tag><Key>{key}</Key><Value>{value}</Value></Tag></TagSet></Tagging>")
}

async fn change(client: &Client, change: BucketChange) {
    BucketCalls::new(client).change("shop", &change.into()).await.unwrap();
}

/// Adds a user who may write the keys with a prefix, and returns its client of a node. Callers without a token
/// remain writers.
async fn writer(cluster: &SimulatedCluster, id: u64, name: &str, prefix: &'static str) -> S3Client {
    keep_writable(cluster).await;
    let secret = cluster.client().admin().add_s3_user(&user(name, UserRole::Write, prefix)).await.unwrap();
    cluster.s3(id).as_user(name, &secret.reveal())
}

/// Catches: a node that answers with an outdated setting; a new bucket that inherits the policy of a deleted one.
#[test]
fn settings_hold_on_each_node_until_their_bucket_is_deleted() {
    simulate(async |world| {
        let (mut cluster, s3) = node_with_bucket(world.nodes(3)).await;
        let cors = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                    </CORSRule></CORSConfiguration>";
        let settings = [
            ("policy", read_policy(""), "NoSuchBucketPolicy"),
            ("cors", cors.into(), "NoSuchCORSConfiguration"),
            (
                "lifecycle",
                rule("<Prefix>a</Prefix><Expiration><Days>9</Days></Expiration>"),
                "NoSuchLifecycleConfiguration",
            ),
            ("tagging", tagging("team", "web"), "NoSuchTagSet"),
        ];
        let is_stored = async |s3: &S3Client, name: &str, document: &str| {
            let inner = &document[document.find('>').map_or(0, |end| end + 1)..];
            s3.ask(&format!("GET /shop?{name}")).await.ok().text().ends_with(inner)
        };
        for (name, document, absent) in &settings {
            s3.ask(&format!("GET /shop?{name}")).await.fails(404, absent);
            s3.send(&format!("PUT /other?{name}"), &[], document.clone()).await.fails(404, "NoSuchBucket");
            s3.send(&format!("PUT /shop?{name}"), &[], document.clone()).await.ok();
            for id in IDS {
                assert!(is_stored(&cluster.s3(id), name, document).await, "{name} on node {id}");
            }
        }
        let copies: Vec<_> = IDS.map(|id| cluster.disk(id).backup()).collect();
        s3.ask("DELETE /shop?cors").await.ok();
        cluster.restore(&copies).await;
        // Without its last key, the bucket still exists.
        cluster.client().delete("shop/").await.unwrap();
        assert!(is_stored(&s3, "cors", cors).await);
        assert_eq!(cluster.s3(2).ask("GET /").await.ok().fields("Name"), ["shop"]);
        s3.ask("DELETE /shop").await.ok();
        assert_eq!(cluster.s3(2).ask("HEAD /shop").await.status, 404);
        cluster.s3(3).ask("PUT /shop").await.ok();
        for (name, _, absent) in &settings {
            cluster.s3(2).ask(&format!("GET /shop?{name}")).await.fails(404, absent);
        }
        cluster.stop().await;
    });
}

/// Catches: a node that remembers a deleted bucket, and so revives it with a put; success although a put has done so.
#[test]
fn no_put_revives_a_bucket_after_its_deletion() {
    simulate(async |world| {
        let (cluster, s3) = node_with_bucket(world.nodes(3)).await;
        let other = cluster.s3(2);
        other.ask("HEAD /shop").await.ok();
        s3.ask("DELETE /shop").await.ok();
        other.send("PUT /shop/a", &[], "late").await.fails(404, "NoSuchBucket");

        other.ask("PUT /shop").await.ok();
        let put_meanwhile = async {
            while cluster.client().exists("shop/").await.unwrap() {}
            other.send("PUT /shop/a", &[], "early").await.ok();
        };
        let (deleted, ()) = tokio::join!(s3.ask("DELETE /shop"), put_meanwhile);
        deleted.fails(409, "BucketNotEmpty");
        cluster.stop().await;
    });
}

/// Catches: a user who publishes more than its own keys, or gets rid of its quota.
#[test]
fn setting_needs_the_right_to_the_whole_bucket() {
    simulate(async |world| {
        let (node, anonymous) = node_with_bucket(world.nodes(1)).await;
        anonymous.send("PUT /shop?tagging", &[], tagging("team", "web")).await.ok();
        let images = writer(&node, 1, "images", "shop/img/").await;
        images.send("PUT /shop?policy", &[], read_policy("img/")).await.fails(403, "AccessDenied");
        images.ask("GET /shop?tagging").await.fails(403, "AccessDenied");
        let reader = User { name: "reader".into(), role: UserRole::Read, prefixes: Vec::new() };
        let policy = BucketChange::Policy(Some(read_policy("")));
        for (user, change) in [
            (reader, policy.clone()),
            (user("part", UserRole::Write, "shop/img/"), policy),
            (user("whole", UserRole::Write, "shop/"), BucketChange::Quota(Some(1))),
        ] {
            let token = node.client().admin().add_user(&user).await.unwrap().reveal();
            let client = world.client().endpoints(node.addresses()).token(token).build().unwrap();
            let refused = BucketCalls::new(&client).change("shop", &change.into()).await;
            assert!(matches!(refused, Err(Error::Denied(_))), "{refused:?}");
        }
        change(&node.client(), BucketChange::Quota(Some(1))).await;
        writer(&node, 1, "owner", "shop/").await.ask("DELETE /shop").await.fails(403, "AccessDenied");
        assert!(node.client().get("\0kv/bucket/").await.is_err());
        assert!(node.client().delete("\0kv/bucket/shop").await.is_err());
        assert!(world.log().contains("set a quota of 1 bytes"));
    });
}
