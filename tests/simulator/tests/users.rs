//! Rights of users, over S3, HTTP and the client.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{Consistency, GetRequest, KvRequest, KvResponse};
use kv_api::transport::Service;
use kv_api::users::UserChange;
use kv_client::manage::UserExtras;
use kv_client::{Batch, Error, Principal, Scan, Token, User, UserRole};
use kv_tests::calls::{ask, open};
use kv_tests::{PassedBytes, cluster_secret, next_node};
use tokio::time::sleep;

use crate::s3::node_with_bucket;
use crate::watch::wait_for_waiting;
use kv_simulator::{SimulatedCluster, simulate};

/// An S3 user who can neither remove versions nor change the settings of buckets.
pub const OBJECTS_ONLY: UserExtras = UserExtras { s3: true, bypass_governance: false, objects_only: true };

pub fn user(name: &str, role: UserRole, prefix: &'static str) -> User {
    User { name: name.into(), role, prefixes: vec![prefix.into()] }
}

/// Keeps an open store writable without a token, although it gets users.
pub async fn keep_writable(cluster: &SimulatedCluster) {
    let admin = cluster.client().admin();
    if admin.access().await.unwrap().anonymous == Some(UserRole::Admin) {
        admin.set_anonymous(Some(UserRole::Write)).await.unwrap();
    }
}

/// Catches: a call that bypasses the prefixes or the role of its user, such as the source of a copy.
#[test]
fn access_keys_have_the_rights_of_their_users() {
    simulate(async |world| {
        let (mut node, anonymous) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        client
            .commit(Batch::new().put("shop/secret", "1").put("shop/img/a", "2").put("other/a", "3"))
            .await
            .unwrap();
        let admin = client.admin();
        let images = admin.add_s3_user(&user("images", UserRole::Write, "shop/img/")).await.unwrap().reveal();
        let reader = admin.add_s3_user(&user("reader", UserRole::Read, "shop/")).await.unwrap().reveal();
        let native = admin.add_user(&user("native", UserRole::Write, "shop/")).await.unwrap().reveal();
        for refused in [user("root", UserRole::Admin, "shop/"), user("anonymous", UserRole::Read, "shop/")] {
            assert!(matches!(admin.add_s3_user(&refused).await, Err(kv_client::Error::Invalid(_))));
        }
        anonymous
            .send("GET /shop/secret", &[("origin", "http://evil.example")], "")
            .await
            .fails(403, "AccessDenied");
        anonymous.send("GET /shop/secret", &[("host", "evil.example")], "").await.fails(403, "AccessDenied");
        node.terminate(1).await;
        assert!(!world.log().contains(&images[7..]), "a secret key is in the log");

        node.set(&[1], "require_tokens", true);
        node.launch(1).await;
        anonymous.ask("GET /shop/secret").await.fails(403, "AccessDenied");
        anonymous.as_user("native", &native).ask("GET /shop/secret").await.fails(403, "InvalidAccessKeyId");
        anonymous.as_user("images", &reader).ask("GET /shop/img/a").await.fails(403, "SignatureDoesNotMatch");
        let (images, reader) = (anonymous.as_user("images", &images), anonymous.as_user("reader", &reader));
        for request in
            ["PUT /shop", "HEAD /shop", "PUT /shop/img/b", "GET /shop?prefix=img%2F", "DELETE /shop/img/b"]
        {
            images.ask(request).await.ok();
        }
        for s3 in [&images, &reader] {
            assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop"]);
            for request in [
                "GET /other/a",
                "GET /other",
                "PUT /other",
                "PUT /shop/new",
                "DELETE /shop",
                "POST /shop/new?uploads",
            ] {
                s3.ask(request).await.fails(403, "AccessDenied");
            }
        }
        for request in ["GET /shop", "GET /shop/secret", "GET /shop?uploads", "GET /shop/secret?tagging"] {
            images.ask(request).await.fails(403, "AccessDenied");
        }
        images
            .send("PUT /shop/img/c", &[("x-amz-copy-source", "shop/secret")], "")
            .await
            .fails(403, "AccessDenied");
        let both = "<Delete><Object><Key>secret</Key></Object><Object><Key>img/a</Key></Object></Delete>";
        let deleted = images.send("POST /shop?delete", &[], both).await.ok();
        assert_eq!(
            (deleted.fields("Deleted"), deleted.fields("Code")),
            (vec!["<Key>img/a</Key>"], vec!["AccessDenied"])
        );
        assert_eq!(reader.ask("GET /shop").await.ok().fields("Key"), ["secret"]);
        let log = world.log();
        assert!(
            log.lines().any(|line| line.contains("access denied") && line.contains("S3.DeleteObjects")),
            "{log}"
        );
    });
}

/// Catches: a follower that checks a right before its read barrier, and so shows a removed user what was written later.
#[test]
fn lagging_follower_shows_nothing_that_was_written_after_a_right_was_lost() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let leader = cluster.leader().await;
        let follower = next_node(leader);
        let client = cluster.client_of(leader);
        let user = |name, prefix| user(name, UserRole::Write, prefix);
        let removed = client.admin().add_s3_user(&user("removed", "shop/")).await.unwrap();
        let narrowed = client.admin().add_user(&user("narrowed", "shop/")).await.unwrap();
        let s3 = cluster.s3(follower).as_user("removed", &removed.reveal());
        s3.ask("PUT /shop").await.ok();
        let channel =
            open(&*world.dialer(), &cluster.address(follower), Service::KV, Some(removed.clone())).await;

        // The follower still reaches the leader, but gets no entries.
        world.net().limit(leader, follower, PassedBytes::Nothing);
        for name in ["removed", "narrowed"] {
            assert!(client.admin().remove_user(name).await.unwrap());
        }
        let admin = open(
            &*world.dialer(),
            &cluster.address(leader),
            Service::ADMIN,
            Some(cluster_secret().admin_token()),
        )
        .await;
        let again = AdminRequest::AddUser {
            user: (&user("narrowed", "shop/other/")).into(),
            token: narrowed.hash(),
            secret: None,
            bypass_governance: false,
            objects_only: false,
        };
        assert!(matches!(ask(&admin, again).await, AdminResponse::AddUser(Ok(()))));
        // So long that it follows its reply.
        client.put("shop/secret", vec![7; 2 << 20]).await.unwrap();

        let s3_requests =
            ["GET /shop/secret", "HEAD /shop/secret", "GET /shop?list-type=2", "GET /shop?uploads"];
        let http_requests =
            ["GET /shop/secret", "GET /shop/?list", "GET /shop/?list&delimiter=/", "GET /shop/?watch"];
        let statuses = async |token: &Token| {
            let bearer = format!("Bearer {}", token.reveal());
            let headers = [("authorization", &*bearer)];
            let http = cluster.http(follower);
            let answers = join_all(http_requests.map(|request| http.send(request, &headers, ""))).await;
            Vec::from_iter(answers.iter().map(|answer| answer.status))
        };
        let get = GetRequest {
            key: "shop/secret".into(),
            consistency: Consistency::Linearizable,
            range: None,
            at_revision: None,
        };
        let catch_up = async {
            // Long enough for all requests to arrive, and too short for them to give up.
            sleep(Duration::from_millis(400)).await;
            let waiting = cluster.metric(follower, "kvnode_requests_in_progress{service=\"kv\"}");
            assert!(
                waiting >= (s3_requests.len() + 2 * http_requests.len()) as f64,
                "{waiting} calls wait for the follower"
            );
            world.net().heal();
        };
        let signer = s3.for_native_api();
        let (of_s3, signed, of_removed, of_narrowed, native, ()) = tokio::join!(
            join_all(s3_requests.map(|request| s3.ask(request))),
            join_all(["GET /shop/secret?stat", "GET /shop/?list&delimiter=%2F"].map(|it| signer.ask(it))),
            statuses(&removed),
            statuses(&narrowed),
            ask(&channel, KvRequest::Get { request: get }),
            catch_up,
        );
        let of_s3: Vec<_> = of_s3.iter().map(|answer| answer.status).collect();
        assert_eq!([of_s3, of_removed, of_narrowed], [[403; 4], [401; 4], [403; 4]]);
        assert_eq!(Vec::from_iter(signed.iter().map(|answer| answer.status)), [401; 2]);
        assert!(matches!(native, KvResponse::Get(Err(_))), "the removed user has read the value");
    });
}

/// Catches: a body that takes memory before its token is checked. A node that wants the body answers with 100 first.
#[test]
fn token_is_checked_before_a_body_is_read() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        let token = node.client().admin().add_user(&user("ann", UserRole::Write, "a")).await.unwrap();
        node.terminate(1).await;
        node.set(&[1], "require_tokens", true);
        node.launch(1).await;
        let known = format!("Bearer {}", token.reveal());
        let unknown = format!("Bearer kvnode_{}", "0".repeat(64));
        let long = ("content-length", "1048576");
        for (token, expected) in
            [(("x", "y"), 401), (("authorization", &*unknown), 401), (("authorization", &*known), 100)]
        {
            let headers = [("content-type", "application/json"), ("expect", "100-continue"), long, token];
            assert_eq!(
                node.http(1).begin("POST /?batch", &headers).await.status().await,
                Some(expected),
                "{token:?}"
            );
        }
        // A node that reads these bodies finds that they end early.
        for length in [long, ("transfer-encoding", "chunked")] {
            let mut put = node.http(1).begin("PUT /a", &[("authorization", &unknown), length]).await;
            put.end_sending().await;
            assert_eq!(put.status().await, Some(401), "{length:?}");
        }
    });
}

/// Catches: a watcher that sees other keys than its user may read, or goes on after the user was removed.
#[test]
fn watch_ends_with_the_right_of_its_user() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let token =
            node.client().admin().add_user(&user("ann", UserRole::Read, "ann/")).await.unwrap().reveal();
        let ann = world.client().endpoints(node.addresses()).token(token).build().unwrap();
        assert!(matches!(ann.watch(Scan::all(), None).next().await, Some(Err(Error::Denied(_)))));
        assert!(matches!(ann.mirror(Scan::prefix("an")).next().await, Some(Err(Error::Denied(_)))));
        let watching = tokio::spawn(async move { ann.watch(Scan::prefix("ann/"), None).next().await });
        wait_for_waiting(&node, 1).await;
        assert!(node.client().admin().remove_user("ann").await.unwrap());
        node.client().put("ann/secret", "").await.unwrap();
        assert!(matches!(watching.await.unwrap(), Some(Err(Error::Denied(_)))));
    });
}

/// Catches: a gateway that verifies a signature before its read barrier, and then shows settings that it reads itself.
#[test]
fn lagging_follower_shows_a_replaced_secret_key_no_later_setting() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let follower = next_node(leader);
        let admin = cluster.client_of(leader).admin();
        keep_writable(&cluster).await;
        let added = user("ann", UserRole::Read, "shop");
        let old = cluster.s3(follower).as_user("ann", &admin.add_s3_user(&added).await.unwrap().reveal());
        let s3 = cluster.s3(leader);
        s3.send("PUT /shop?acl", &[("x-amz-acl", "public-read")], "").await.ok();
        old.ask("GET /shop?acl").await.ok();

        world.net().limit(leader, follower, PassedBytes::Nothing);
        assert!(admin.remove_user("ann").await.unwrap());
        admin.add_s3_user(&added).await.unwrap();
        s3.send("PUT /shop?acl", &[("x-amz-acl", "private")], "").await.ok();
        let requests =
            ["GET /shop?policy", "GET /shop?acl", "GET /shop?versioning", "GET /shop?policyStatus"];
        let catch_up = async {
            sleep(Duration::from_millis(200)).await;
            world.net().heal();
        };
        let (answers, ()) = tokio::join!(join_all(requests.map(|request| old.ask(request))), catch_up);
        for answer in answers {
            answer.fails(403, "SignatureDoesNotMatch");
        }
    });
}

/// Catches: the administrator of one team who learns the users of another, or stops the work of a node; two users with one token.
#[test]
fn administrator_with_prefixes_stays_within_them() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let root = node.client().admin();
        let token = root.add_user(&user("lead", UserRole::Admin, "shop/")).await.unwrap();
        for (name, prefixes) in [
            ("images", &["shop/img/"][..]),
            ("payroll", &["pay/"]),
            ("both", &["shop/", "pay/"]),
            ("all", &[]),
        ] {
            let prefixes = prefixes.iter().map(|prefix| (*prefix).into()).collect();
            root.add_user(&User { name: name.into(), role: UserRole::Read, prefixes }).await.unwrap();
        }
        let lead = world.client().endpoints(node.addresses()).token(token.reveal()).build().unwrap().admin();
        assert_eq!(
            Vec::from_iter(lead.users().await.unwrap().into_iter().map(|user| user.name)),
            ["images", "lead"]
        );
        assert_eq!(root.users().await.unwrap().len(), 5);
        for refused in [
            lead.gc_pause(true).await,
            lead.gc_run().await.map(drop),
            lead.flush().await,
            lead.transfer_leader(1).await,
            lead.scrub(true).await.map(drop),
            lead.compact("shop/".into(), Some("shop0".into())).await.map(drop),
        ] {
            assert!(matches!(refused, Err(Error::Denied(_))), "{refused:?}");
        }
        lead.scrub(false).await.unwrap();

        let twin = root
            .add_user_with(&Principal::new("twin").grant_all(UserRole::Read), UserExtras::default(), &token)
            .await;
        for refused in [twin, root.rotate_user("all", &token).await.map(drop)] {
            assert!(
                matches!(&refused, Err(Error::Invalid(why)) if why.contains("another user")),
                "{refused:?}"
            );
        }
        root.rotate_user("lead", &token).await.unwrap();
    });
}

/// Catches: a user without S3 that loses a grant, or whose token is stored as a secret key.
#[test]
fn principal_without_s3_has_its_grants_and_cannot_sign() {
    simulate(async |world| {
        let (node, anonymous) = node_with_bucket(world.nodes(1)).await;
        let train = Principal::new("train").grant(UserRole::Read, "shop/").grant(UserRole::Write, "out/");
        let token = node.client().admin().add_principal(&train).await.unwrap().reveal();
        let client = world.client().endpoints(node.addresses()).token(&token).build().unwrap();
        client.put("out/a", "1").await.unwrap();
        assert!(client.get("shop/a").await.unwrap().is_none());
        assert!(client.put("shop/a", "1").await.is_err());
        assert_eq!(anonymous.as_user("train", &token).ask("GET /shop").await.status, 403);
    });
}

/// Catches: an API on which the role of one grant holds for the keys of another; a change that widens a grant unasked.
#[test]
fn each_grant_has_its_own_role_on_each_api() {
    simulate(async |world| {
        let (node, anonymous) = node_with_bucket(world.nodes(1)).await;
        anonymous.ask("PUT /out").await.ok();
        anonymous.send("PUT /shop/data", &[], "1").await.ok();
        let admin = node.client().admin();
        let train = Principal::new("train").grant(UserRole::Read, "shop/").grant(UserRole::Write, "out/");
        let token = admin.add_s3_principal(&train).await.unwrap().reveal();
        assert_eq!(admin.principals().await.unwrap(), [train]);
        assert_eq!(admin.users().await.unwrap()[0].role, UserRole::Read);
        let client = world.client().endpoints(node.addresses()).token(&token).build().unwrap();
        let s3 = anonymous.as_user("train", &token);
        let bearer = format!("Bearer {token}");
        for (bucket, may_write) in [("shop", false), ("out", true)] {
            let expected = if may_write { 2 } else { 4 };
            let copy = [("x-amz-copy-source", "shop/data")];
            for (request, headers) in [
                ("PUT /B/a", &[][..]),
                ("PUT /B/a", &copy),
                ("POST /B/a?uploads", &[]),
                ("DELETE /B/a", &[]),
                ("DELETE /B?cors", &[]),
            ] {
                let request = request.replace("/B", &format!("/{bucket}"));
                assert_eq!(s3.send(&request, headers, "").await.status / 100, expected, "{request}");
            }
            let put = node.http(1).send(&format!("PUT /{bucket}/a"), &[("authorization", &bearer)], "").await;
            assert_eq!(put.status / 100, expected);
            let batch =
                Batch::new().check("shop/none", kv_client::Expect::Absent).put(format!("{bucket}/a"), "");
            assert_eq!(client.commit(batch).await.is_ok(), may_write);
            s3.ask(&format!("GET /{bucket}")).await.ok();
        }
        assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["out", "shop"]);

        let role = |role| UserChange { role: Some(role), ..UserChange::default() };
        for ambiguous in
            [role(UserRole::Write), UserChange { replaces_prefixes: true, ..UserChange::default() }]
        {
            assert!(matches!(admin.change_user("train", &ambiguous).await, Err(Error::Invalid(_))));
        }
        admin.change_user("train", &role(UserRole::Read)).await.unwrap();
        assert!(matches!(client.put("out/a", "").await, Err(Error::Denied(_))));
    });
}

/// Catches: an open connection, a waiting watch or a link that outlives its user; an expiry without a note; a renewal that needs
/// a new token.
#[test]
fn expired_user_is_refused_until_it_is_renewed() {
    simulate(async |world| {
        let (node, anonymous) = node_with_bucket(world.nodes(1)).await;
        let root = node.client();
        let mut temporary = Principal::new("temp").grant(UserRole::Write, "shop/");
        temporary.expires_at = Some(node.store(1).unix_ms() / 1000 + 100);
        let token = root.admin().add_s3_principal(&temporary).await.unwrap().reveal();
        let client = world.client().endpoints(node.addresses()).token(&token).build().unwrap();
        client.put("shop/a", "1").await.unwrap();
        let link = anonymous.as_user("temp", &token).presigned("GET /shop/a");
        let link = format!("GET {}", link.split_once(&node.address(1)).unwrap().1);
        node.http(1).ask(&link).await.ok();
        assert!(root.admin().notices().await.unwrap().iter().any(|note| note.kind == "user-expires"));
        assert_eq!(node.metric(1, "kvnode_users_expiring"), 1.0);

        let mut watch = client.watch(Scan::prefix("shop/"), None);
        let expire = async {
            wait_for_waiting(&node, 1).await;
            node.set_clock_ahead(1, 100);
            root.put("shop/later", "2").await.unwrap();
        };
        let (event, ()) = tokio::join!(watch.next(), expire);
        assert!(matches!(&event, Some(Err(Error::Denied(why))) if why.contains("has expired")), "{event:?}");
        assert!(matches!(client.put("shop/a", "2").await, Err(Error::Denied(_))));
        assert_eq!(node.http(1).ask(&link).await.status, 403);

        root.admin()
            .change_user("temp", &UserChange { replaces_expiry: true, ..UserChange::default() })
            .await
            .unwrap();
        client.put("shop/a", "2").await.unwrap();
        assert_eq!(node.metric(1, "kvnode_users_expiring"), 0.0);
    });
}
