//! Ownership controls, the block of public access, and the ACLs of objects.

use bytes::Bytes;
use kv_api::buckets::{
    AclMark, BucketChange, LabelEdit, NamePattern, ObjectLabels, ObjectOwnership, PublicAccessBlock,
    PublicGrant, PublicPolicy,
};
use kv_api::ranges::RangeCommand;
use kv_client::{Attributes, Batch, BucketCalls, Client, Error, Ttl, UserRole};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::http::{HttpAnswer, HttpClient};
use kv_tests::s3::complete;
use kv_tests::{IDS, noise, wait};

use super::groups::divided_shop;
use super::{change, read_policy, tagging, writer};
use crate::s3::node_with_bucket;
use crate::users::{OBJECTS_ONLY, keep_writable, user};

const PUBLIC: [(&str, &str); 1] = [("x-amz-acl", "public-read")];
const PRIVATE: [(&str, &str); 1] = [("x-amz-acl", "private")];
const ALLOW_ACLS: BucketChange = BucketChange::Ownership(Some(ObjectOwnership::ObjectWriter));

fn ownership(name: &str) -> String {
    format!("<OwnershipControls><Rule><ObjectOwnership>{name}</ObjectOwnership></Rule></OwnershipControls>")
}

fn block(flag: &str) -> String {
    format!("<PublicAccessBlockConfiguration><{flag}>true</{flag}></PublicAccessBlockConfiguration>")
}

/// Gets an object of `shop` for a page of another site, which even an open node refuses unless it is public.
async fn visit(http: &HttpClient, name: &str) -> HttpAnswer {
    http.send(&format!("GET /shop/{name}"), &[("origin", "https://app.example")], "").await
}

async fn is_public(node: &SimulatedCluster, name: &str) -> bool {
    let status = visit(&node.http(1), name).await.status;
    assert!(matches!(status, 200 | 403), "{name}: {status}");
    status == 200
}

/// Returns the policy that commit 77e30fb1 has stored for the ACL `public-read` of `shop`.
fn policy_of_old_acl() -> String {
    let all = || NamePattern::starting_with("");
    PublicPolicy::text_of("shop", &[PublicGrant::Read(all()), PublicGrant::List(all()), PublicGrant::Locate])
        .unwrap()
}

async fn attributes_of(client: &Client, key: &'static str) -> Bytes {
    client.stored_info(key.into()).await.unwrap().unwrap().attributes
}

fn marked(mark: AclMark) -> Bytes {
    ObjectLabels { acl: Some(mark), ..ObjectLabels::default() }.store_in(Attributes::new()).encode()
}

/// Catches: a way to write that drops the ACL; an ACL that opens neighbours, lists or the existence of a key.
#[test]
fn each_kind_of_write_publishes_only_its_object() {
    simulate(async |world| {
        let (cluster, s3) = node_with_bucket(world.nodes(3)).await;
        keep_writable(&cluster).await;
        let secret = cluster
            .client()
            .admin()
            .add_with_new_token(&user("app", UserRole::Write, "shop/"), OBJECTS_ONLY)
            .await;
        let app = cluster.s3(2).as_user("app", &secret.unwrap().reveal());
        let refused =
            app.send("PUT /shop/put", &PUBLIC, "").await.fails(400, "AccessControlListNotSupported");
        assert!(refused.text().contains("kvadmin bucket set shop --allow-acls"));
        app.send("PUT /shop?ownershipControls", &[], ownership("ObjectWriter"))
            .await
            .fails(403, "AccessDenied");
        s3.send("PUT /shop?ownershipControls", &[], ownership("ObjectWriter")).await.ok();

        let photo = noise(1, 600 << 10);
        app.send("PUT /shop/put", &PUBLIC, photo.clone()).await.ok();
        app.send("PUT /shop/secret", &PRIVATE, photo.clone()).await.ok();
        app.send("PUT /shop/copy", &[PUBLIC[0], ("x-amz-copy-source", "shop/secret")], "").await.ok();
        let id =
            app.send("POST /shop/parts?uploads", &PUBLIC, "").await.ok().fields("UploadId")[0].to_owned();
        let upload = format!("/shop/parts?uploadId={id}");
        let etag = app.send(&format!("PUT {upload}&partNumber=1"), &[], photo.clone()).await.ok().etag();
        complete(&app, &upload, &[(1, &etag)]).await.ok();
        let conditions = r#"{"bucket": "shop"}, {"key": "form"}, {"acl": "public-read"}"#;
        let form = app.form(conditions, &[("key", "form"), ("acl", "public-read")], &photo);
        cluster
            .http(1)
            .send("POST /shop", &[("content-type", "multipart/form-data; boundary=BOUNDARY")], form)
            .await
            .ok();
        cluster.client().put("shop/native", photo.clone()).await.unwrap();
        let etag = s3.ask("HEAD /shop/native").await.etag();
        app.send("PUT /shop/native?acl", &PUBLIC, "").await.ok();
        assert_eq!(s3.ask("HEAD /shop/native").await.etag(), etag);

        for http in IDS.map(|id| cluster.http(id)) {
            for name in ["put", "copy", "parts", "form", "native"] {
                assert!(visit(&http, name).await.ok().body == photo, "{name}");
            }
            let private = visit(&http, "secret").await.fails(403, "AccessDenied");
            assert_eq!(
                visit(&http, "absent").await.fails(403, "AccessDenied").fields("Message"),
                private.fields("Message")
            );
            for name in ["?list-type=2", "put?acl", "put?tagging", "put?versionId=null"] {
                visit(&http, name).await.fails(403, "AccessDenied");
            }
        }
        let neighbour = writer(&cluster, 3, "neighbour", "other/").await;
        neighbour.ask("GET /shop/put").await.ok();
        neighbour.ask("GET /shop/secret").await.fails(403, "AccessDenied");
        neighbour.send("PUT /shop/secret?acl", &PUBLIC, "").await.fails(403, "AccessDenied");
        let notices = cluster.client().admin().notices().await.unwrap();
        assert!(
            notices.iter().any(|it| it.kind == "public-bucket" && it.message.contains("ACL public-read"))
        );
        assert_eq!(cluster.metric(1, "kvnode_public_buckets"), 1.0);

        app.send("PUT /shop/put?tagging", &[], tagging("k", "v")).await.ok();
        assert!(
            is_public(&cluster, "put").await
                && app.ask("GET /shop/put?acl").await.text().contains("AllUsers")
        );
        app.send("PUT /shop/put?acl", &PRIVATE, "").await.ok();
        assert!(
            !is_public(&cluster, "put").await
                && !app.ask("GET /shop/put?acl").await.text().contains("AllUsers")
        );
        assert_eq!(app.ask("HEAD /shop/put").await.header("x-amz-tagging-count"), Some("1"));
    });
}

/// Catches: a touch that makes a public object private, or that brings back an ACL which has just ended.
#[test]
fn touch_keeps_the_acl() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("limits.value_bytes_max", "32KiB")).await;
        let client = node.client();
        change(&client, ALLOW_ACLS).await;
        for has_versions in [false, true] {
            if has_versions {
                change(&client, BucketChange::Versioning(true)).await;
            }
            for bytes in [1, 20_000, 100_000] {
                s3.send("PUT /shop/a", &PUBLIC, noise(1, bytes)).await.ok();
                client.touch("shop/a", Ttl::Never).await.unwrap().unwrap();
                assert!(is_public(&node, "a").await, "{bytes} bytes, versions: {has_versions}");

                let touches = (0..4).map(|_| client.touch("shop/a", Ttl::Never));
                futures::future::try_join_all(touches).await.unwrap();
                assert!(is_public(&node, "a").await, "{bytes} bytes, versions: {has_versions}");

                let (touched, edited) = tokio::join!(
                    client.touch("shop/a", Ttl::Never),
                    s3.send("PUT /shop/a?acl", &PRIVATE, "")
                );
                touched.unwrap();
                edited.ok();
                assert!(!is_public(&node, "a").await, "{bytes} bytes, versions: {has_versions}");
            }
        }
    });
}

/// Catches: a mark that travels with copied attributes, or outlasts its bucket.
#[test]
fn no_other_write_inherits_the_acl() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("limits.value_bytes_max", "32KiB")).await;
        let client = node.client();
        change(&client, ALLOW_ACLS).await;
        for (name, bytes) in [("a", 1), ("itself", 100_000), ("counter", 0)] {
            let value = if bytes == 0 { "1".into() } else { noise(1, bytes) };
            s3.send(&format!("PUT /shop/{name}"), &PUBLIC, value).await.ok();
        }
        let stored = attributes_of(&client, "shop/a").await;
        let Some(AclMark::Granted(seal)) = AclMark::of(&stored) else { panic!("no mark") };
        let put = async |key: &'static str, attributes| {
            client.commit(Batch::new().put(key, "").described(attributes)).await
        };
        put("shop/native", stored).await.unwrap();
        put("shop/foreign", marked(AclMark::Restored(seal ^ 1))).await.unwrap();
        put("shop/restored", marked(AclMark::Restored(seal))).await.unwrap();
        assert!(matches!(put("shop/asked", marked(AclMark::Asked(seal ^ 1))).await, Err(Error::Denied(_))));
        s3.send("PUT /shop/copy", &[("x-amz-copy-source", "shop/a")], "").await.ok();
        let replace = [("x-amz-copy-source", "shop/itself"), ("x-amz-metadata-directive", "REPLACE")];
        s3.send("PUT /shop/itself", &replace, "").await.ok();
        client.add("shop/counter", 1).await.unwrap();
        for name in ["native", "foreign", "copy", "itself", "counter"] {
            assert!(!is_public(&node, name).await, "{name}");
        }
        assert!(is_public(&node, "a").await && is_public(&node, "restored").await);

        s3.ask("DELETE /shop?ownershipControls").await.ok();
        assert!(!is_public(&node, "a").await);
        s3.send("PUT /shop/restored?acl", &PRIVATE, "").await.ok();
        change(&client, ALLOW_ACLS).await;
        assert!(is_public(&node, "a").await && !is_public(&node, "restored").await);
        // A new bucket of this name has another seal. So has the first one for a mark that an older node has stored.
        change(&client, BucketChange::Reset).await;
        change(&client, ALLOW_ACLS).await;
        assert!(!is_public(&node, "a").await);
    });
}

/// Catches: an old version that is served; new tags that bring back an ACL which has just ended.
#[test]
fn acl_belongs_to_one_version() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(3)).await;
        change(&node.client(), ALLOW_ACLS).await;
        change(&node.client(), BucketChange::Versioning(true)).await;
        let id_of = |answer: HttpAnswer| answer.ok().header("x-amz-version-id").unwrap().to_owned();
        let first = id_of(s3.send("PUT /shop/a", &PUBLIC, "1").await);
        let second = id_of(s3.send("PUT /shop/a", &[], "2").await);
        assert!(!is_public(&node, "a").await && !is_public(&node, &format!("a?versionId={first}")).await);
        assert!(s3.ask(&format!("GET /shop/a?acl&versionId={first}")).await.text().contains("AllUsers"));
        s3.ask(&format!("DELETE /shop/a?versionId={second}")).await.ok();
        assert_eq!(visit(&node.http(2), "a").await.ok().text(), "1");

        let marker = id_of(s3.ask("DELETE /shop/a").await);
        assert!(!is_public(&node, "a").await);
        s3.send(&format!("PUT /shop/a?acl&versionId={first}"), &PRIVATE, "").await.ok();
        s3.ask(&format!("DELETE /shop/a?versionId={marker}")).await.ok();
        assert!(!is_public(&node, "a").await);

        for round in 0..5 {
            assert_eq!(id_of(s3.send("PUT /shop/a?acl", &PUBLIC, "").await), first);
            assert!(is_public(&node, "a").await);
            let tag = async |number: u64| {
                tokio::time::sleep(std::time::Duration::from_millis(number)).await;
                s3.send("PUT /shop/a?tagging", &[], tagging("k", &format!("{round} {number}"))).await.ok();
            };
            let (hidden, _) = tokio::join!(
                s3.send("PUT /shop/a?acl", &PRIVATE, ""),
                futures::future::join_all((0..30).map(tag))
            );
            hidden.ok();
            assert!(!is_public(&node, "a").await);
        }
    });
}

/// Catches: a flag with the effect of another one; a block that only the gateway enforces.
#[test]
fn each_flag_of_the_block_has_its_own_effect() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let calls = BucketCalls::new(&client);
        change(&client, ALLOW_ACLS).await;
        s3.send("PUT /shop/acl", &PUBLIC, "").await.ok();
        s3.send("PUT /shop/img/a", &[], "").await.ok();
        for (at, (flag, _)) in PublicAccessBlock::default().flags().into_iter().enumerate() {
            s3.ask("DELETE /shop?publicAccessBlock").await.ok();
            s3.send("PUT /shop?policy", &[], read_policy("img/")).await.ok();
            s3.send("PUT /shop?publicAccessBlock", &[], block(flag)).await.ok();
            assert_eq!(s3.ask("GET /shop?publicAccessBlock").await.ok().fields(flag), ["true"]);
            let works = [
                s3.send("PUT /shop/new", &PUBLIC, "").await.status == 200,
                is_public(&node, "acl").await,
                s3.send("PUT /shop?policy", &[], read_policy("img/")).await.status == 204,
                is_public(&node, "img/a").await,
            ];
            // Beside a public policy, the last flag closes everything.
            let closes_all = flag == "RestrictPublicBuckets";
            assert_eq!(works, [0, 1, 2, 3].map(|other| other != at && !(closes_all && other == 1)), "{flag}");
            assert_eq!(
                calls.relabel(&"shop/acl".into(), &LabelEdit::PublicRead).await.is_ok(),
                works[0],
                "{flag}"
            );
            let wider = BucketChange::Policy(Some(read_policy(""))).into();
            assert_eq!(calls.change("shop", &wider).await.is_ok(), works[2], "{flag}");
        }
        s3.send("PUT /shop?publicAccessBlock", &[], block("IgnorePublicAcls")).await.ok();
        s3.send("PUT /shop?acl", &PUBLIC, "").await.ok();
        assert_eq!(visit(&node.http(1), "?list-type=2").await.status, 403);
        let enforced = ownership("BucketOwnerEnforced");
        s3.send("PUT /shop?ownershipControls", &[], enforced)
            .await
            .fails(400, "InvalidBucketAclWithObjectOwnership");
        for document in [block("BlockPublicAcls").replace("true", "yes"), block("Other"), ownership("Nobody")]
        {
            let name = if document.contains("Rule") { "ownershipControls" } else { "publicAccessBlock" };
            assert!(s3.send(&format!("PUT /shop?{name}"), &[], document).await.status >= 400);
        }
    });
}

/// Catches: an ACL of a bucket that publishes its objects, or replaces its policy; a private one that leaves it listed.
#[test]
fn acl_of_a_bucket_allows_only_its_list() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let is_listed = async || is_public(&node, "?list-type=2").await;
        s3.ask("DELETE /shop").await.ok();
        s3.send("PUT /shop", &PUBLIC, "").await.ok();
        for (name, acl) in [("public", &PUBLIC[..]), ("private", &PRIVATE), ("plain", &[])] {
            s3.send(&format!("PUT /shop/{name}"), acl, "x").await.ok();
            assert_eq!(is_public(&node, name).await, name == "public", "{name}");
        }
        assert!(is_listed().await);
        visit(&node.http(1), "missing").await.fails(404, "NoSuchKey");
        s3.send("PUT /shop?policy", &[], read_policy("img/")).await.ok();
        for acl in [PRIVATE, PUBLIC, PRIVATE] {
            s3.send("PUT /shop?acl", &acl, "").await.ok();
            let is_shown = s3.ask("GET /shop?acl").await.text().contains("AllUsers");
            assert_eq!([is_listed().await, is_shown], [acl == PUBLIC; 2]);
            assert_eq!(s3.ask("GET /shop?policy").await.ok().text(), read_policy("img/"));
        }
        s3.send("PUT /shop?policy", &[], policy_of_old_acl()).await.ok();
        assert!(is_public(&node, "plain").await);
        s3.send("PUT /shop?acl", &PRIVATE, "").await.ok();
        assert!(!is_public(&node, "plain").await && !is_listed().await);
    });
}

/// Catches: s3cmd, which makes each copy private, because it cannot put back the ACL that it has read.
#[test]
fn acl_that_was_read_can_be_put_back() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        change(&node.client(), ALLOW_ACLS).await;
        s3.ask("PUT /shop/copy").await.ok();
        for acl in [PUBLIC, PRIVATE] {
            s3.send("PUT /shop/source", &acl, "").await.ok();
            let document = s3.ask("GET /shop/source?acl").await.ok().text().to_owned();
            s3.send("PUT /shop/copy?acl", &PRIVATE, document.clone()).await.fails(400, "InvalidRequest");
            for name in ["copy", ""] {
                s3.send(&format!("PUT /shop/{name}?acl"), &[], document.clone()).await.ok();
                assert_eq!(is_public(&node, name).await, acl == PUBLIC, "{name}");
            }
        }
    });
}

/// Catches: a bucket that opens as a whole, because a tool has added one folder to the policy of its ignored ACL.
#[test]
fn edit_of_the_policy_does_not_revive_an_ignored_acl() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        for path in ["PUT /shop/img/a", "PUT /shop/secret"] {
            s3.send(path, &[], "x").await.ok();
        }
        s3.send("PUT /shop?policy", &[], policy_of_old_acl()).await.ok();
        s3.send("PUT /shop?publicAccessBlock", &[], block("IgnorePublicAcls")).await.ok();
        let folder = PublicGrant::Read(NamePattern::starting_with("img/"));
        let all = PublicGrant::Read(NamePattern::starting_with(""));
        let edited = PublicPolicy::text_of("shop", &[all, folder.clone()]).unwrap();
        s3.send("PUT /shop?policy", &[], edited).await.fails(403, "AccessDenied");
        assert!(!is_public(&node, "secret").await);
        let narrow = PublicPolicy::text_of("shop", &[folder, PublicGrant::Locate]).unwrap();
        s3.send("PUT /shop?policy", &[], narrow).await.ok();
        assert_eq!([is_public(&node, "img/a").await, is_public(&node, "secret").await], [true, false]);
    });
}

/// Catches: an ownership that `CreateBucket` drops, or imposes on an existing bucket; one that a new bucket inherits.
#[test]
fn only_a_new_bucket_takes_the_ownership_of_its_creation() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let writer = [("x-amz-object-ownership", "ObjectWriter")];
        let enforced = ("x-amz-object-ownership", "BucketOwnerEnforced");
        s3.send("PUT /shop", &writer, "").await.fails(409, "BucketAlreadyExists");
        s3.send("PUT /shop", &[enforced], "").await.ok();
        s3.send("PUT /site", &[enforced, PUBLIC[0]], "")
            .await
            .fails(400, "InvalidBucketAclWithObjectOwnership");
        s3.send("PUT /site", &writer, "").await.ok();
        assert_eq!(
            s3.ask("GET /site?ownershipControls").await.ok().fields("ObjectOwnership"),
            ["ObjectWriter"]
        );
        s3.send("PUT /site?publicAccessBlock", &[], block("BlockPublicAcls")).await.ok();
        s3.send("PUT /site", &PUBLIC, "").await.fails(403, "AccessDenied");
        s3.ask("DELETE /site").await.ok();
        s3.ask("PUT /site").await.ok();
        s3.ask("GET /site?ownershipControls").await.fails(404, "OwnershipControlsNotFoundError");
        s3.ask("GET /site?publicAccessBlock").await.fails(404, "NoSuchPublicAccessBlockConfiguration");
    });
}

/// Catches: an ACL that outlasts `s3.public_buckets = false`; a refusal in JSON, which no SDK of S3 can read.
/// Also a private bucket that the refusal of a public one leaves behind.
#[test]
fn closed_node_can_turn_acls_off() {
    simulate(async |world| {
        let (mut node, _) = node_with_bucket(world.nodes(1)).await;
        change(&node.client(), ALLOW_ACLS).await;
        let app = writer(&node, 1, "app", "s").await;
        app.send("PUT /shop/a", &PUBLIC, "1").await.ok();
        node.terminate(1).await;
        node.set(&[1], "s3.public_buckets", false);
        node.set(&[1], "require_tokens", true);
        node.launch(1).await;
        app.send("PUT /shop/b", &PUBLIC, "1").await.fails(403, "AccessDenied");
        for opening in [("x-amz-object-ownership", "ObjectWriter"), PUBLIC[0]] {
            app.send("PUT /site", &[opening], "").await.fails(403, "AccessDenied");
            assert_eq!(app.ask("HEAD /site").await.status, 404);
        }
        node.http(1).send("GET /", &[("amz-sdk-invocation-id", "1")], "").await.fails(403, "AccessDenied");
        for request in ["GET /shop/a", "PUT /shop/a", "GET /absent/a"] {
            assert_eq!(node.http(1).ask(request).await.status, 401);
            node.http(1)
                .send(request, &[("amz-sdk-invocation-id", "1")], "")
                .await
                .fails(403, "AccessDenied");
        }
    });
}

/// Catches: a group that serves by an ACL after the block; a restored first group that lifts the block.
#[test]
fn acls_and_the_block_hold_in_all_groups() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        let first = store.group(1).ids()[0];
        change(&store.client(), ALLOW_ACLS).await;
        store.s3(1).send("PUT /shop/far/a", &PUBLIC, "far").await.ok();
        store.s3(2).send("PUT /shop/moved/a", &PUBLIC, "moved").await.ok();
        store.move_to(kv_api::ranges::KeySpan::prefix(b"shop/moved/"), 2).await;
        for (group, name) in [(1, "far/a"), (2, "far/a"), (1, "moved/a")] {
            visit(&store.http(group), name).await.ok();
        }
        store.cluster(1).terminate(first).await;
        let copy = store.cluster(1).disk(first).backup();
        store.cluster(1).launch(first).await;
        change(&store.client(), BucketChange::PublicBlock(Some(PublicAccessBlock::ALL))).await;
        store.cluster(1).restore(&[copy]).await;
        store
            .change(RangeCommand::Attach { addresses: [].into(), lost: [].into(), accepts_loss: false })
            .await;
        for group in [1, 2] {
            visit(&store.http(group), "far/a").await.fails(403, "AccessDenied");
        }
        change(&store.client(), BucketChange::PublicBlock(None)).await;
        visit(&store.http(1), "far/a").await.ok();
    });
}

/// Catches: a public download that goes on with the bytes of a newer version, after a node has forgotten the old one.
#[test]
fn interrupted_download_of_the_public_never_mixes_versions() {
    const BYTES: usize = 8 << 20;
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        change(&store.client(), ALLOW_ACLS).await;
        store.s3(2).send("PUT /shop/far/a", &PUBLIC, vec![1; BYTES]).await.ok();
        let headers = [("origin", "https://app.example"), ("connection", "close")];
        for is_replaced in [false, true] {
            let mut download = store.http(1).begin("GET /shop/far/a", &headers).await;
            assert_eq!(download.status().await, Some(200));
            if is_replaced {
                store.s3(2).send("PUT /shop/far/a", &PUBLIC, vec![2; BYTES]).await.ok();
            }
            store.cluster(2).kill_all();
            store.cluster(2).launch_all().await;
            let body = download.rest().await;
            assert_eq!((body.len() < BYTES, body.contains(&2)), (is_replaced, false));
        }
    });
}

/// Catches: a full disk that keeps a bucket public.
#[test]
fn first_block_can_be_set_on_a_full_disk() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        s3.send("PUT /shop/a", &[], "1").await.ok();
        change(&client, BucketChange::Policy(Some(read_policy("")))).await;
        node.disk(1).fill(1 << 20);
        wait().until(async || client.put("other", "1").await.is_err(), |is_full| *is_full).await;
        assert!(is_public(&node, "a").await);
        change(&client, BucketChange::PublicBlock(Some(PublicAccessBlock::ALL))).await;
        assert!(!is_public(&node, "a").await);
    });
}
