//! Public reads, and CORS.

use kv_api::buckets::BucketChange;
use kv_client::{Batch, User, UserRole};
use kv_simulator::simulate;
use kv_tests::s3::S3Client;
use kv_tests::{IDS, noise};

use super::{change, read_policy, writer};
use crate::s3::node_with_bucket;

const OTHER_SITE: (&str, &str) = ("origin", "https://app.example");

/// Catches: a policy that opens lists, neighbours, writes, watches or settings; one that outlasts its removal on some node.
#[test]
fn everyone_can_read_only_what_the_policy_names() {
    simulate(async |world| {
        let (mut cluster, _) = node_with_bucket(world.nodes(3)).await;
        let owner = writer(&cluster, 1, "owner", "shop/").await;
        let neighbour = writer(&cluster, 2, "neighbour", "other/").await;
        let root = User { name: "root".into(), role: UserRole::Admin, prefixes: Vec::new() };
        let root = cluster.client().admin().add_user(&root).await.unwrap().reveal();
        let secrets =
            Batch::new().put("shop/img", "secret").put("shop/secret", "secret").put("shop2/img/a", "secret");
        cluster.client().commit(secrets).await.unwrap();
        cluster.kill_all();
        cluster.set(&[1, 2, 3], "require_tokens", true);
        cluster.launch_all().await;
        let photo = noise(1, 600 << 10);
        owner.send("PUT /shop/img/a", &[("content-type", "image/png")], photo.clone()).await.ok();
        assert_eq!(cluster.http(3).ask("GET /shop/img/a").await.status, 401);
        owner.send("PUT /shop?policy", &[], read_policy("img/")).await.ok();
        for http in IDS.map(|id| cluster.http(id)) {
            let found =
                http.send("GET /shop/img/a?v=7", &[OTHER_SITE, ("host", "cdn.example")], "").await.ok();
            assert!(found.body == photo);
            let headers = ["content-type", "cache-control", "cross-origin-resource-policy"]
                .map(|name| found.header(name));
            assert_eq!(headers, [Some("image/png"), None, Some("cross-origin")]);
            http.ask("GET /shop/img/b").await.fails(404, "NoSuchKey");
        }
        for request in [
            "GET /shop/img",
            "GET /shop/secret",
            "GET /shop2/img/a",
            "GET /shop?prefix=img/",
            "GET /shop/img/?list",
            "GET /shop/img/?watch",
            "GET /?key=shop/secret",
            "GET /shop/img/a?tagging",
            "GET /shop/img/a?response-content-type=text/html",
            "GET /shop?policy",
            "PUT /shop/img/a",
            "DELETE /shop/img/a",
        ] {
            let refused = cluster.http(2).ask(request).await;
            assert!(matches!(refused.status, 400 | 401 | 403), "{request}: {}", refused.status);
        }
        for query in ["key=shop/secret", "ttl=60", "list=favourites&session=7", "annotation=3&qos=low"] {
            assert!(
                cluster.http(2).ask(&format!("GET /shop/img/a?{query}")).await.ok().body == photo,
                "{query}"
            );
        }
        neighbour.ask("GET /shop/img/a").await.ok();
        neighbour.ask("GET /shop/secret").await.fails(403, "AccessDenied");
        let admin = world.client().endpoints(cluster.addresses()).token(root).build().unwrap().admin();
        assert!(
            admin
                .notices()
                .await
                .unwrap()
                .iter()
                .any(|it| it.message.contains("shop is public: everyone may read img/*"))
        );

        owner.ask("DELETE /shop?policy").await.ok();
        for id in IDS {
            assert!(matches!(cluster.http(id).ask("GET /shop/img/a").await.status, 401 | 403));
        }
    });
}

/// Catches: a policy that changes the answers to today's programs; a list of more than its prefix.
#[test]
fn without_tokens_a_policy_changes_only_refusals() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("s3.domains", "s3.example")).await;
        let revision = node.client().put("shop/img/a", "1").await.unwrap();
        s3.send("PUT /shop/img/b", &[("x-amz-acl", "public-read")], "")
            .await
            .fails(400, "AccessControlListNotSupported");
        let list = r#"}, {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": ["s3:ListBucket"],
            "Resource": ["arn:aws:s3:::shop"], "Condition": {"StringEquals": {"s3:prefix": ["img/"]}}}]"#;
        s3.send("PUT /shop?policy", &[], read_policy("img/").replace("}]", list)).await.ok();
        s3.send("PUT /shop/img/b", &[("x-amz-acl", "public-read")], "").await.ok();
        let http = node.http(1);
        assert_eq!(http.ask("GET /shop/img/a").await.ok().header("etag"), Some(&*format!("\"{revision}\"")));
        assert_eq!(http.send("GET /shop/img/a", &[OTHER_SITE], "").await.ok().text(), "1");
        assert_eq!(http.send("GET /img/a", &[("host", "shop.s3.example")], "").await.ok().text(), "1");
        s3.send("GET /shop/img/a", &[("x-amz-tagging-directive", "ACCESS")], "").await.ok();
        assert_eq!(
            http.ask("GET /shop?list-type=2&prefix=img/").await.ok().fields("Key"),
            ["img/a", "img/b"]
        );
        for query in ["list-type=2", "list-type=2&prefix=i", "versions&prefix=img/", "uploads&prefix=img/"] {
            http.ask(&format!("GET /shop?{query}")).await.fails(403, "AccessDenied");
        }
        s3.send("PUT /shop?policy", &[], read_policy("").replace("Allow", "Deny"))
            .await
            .fails(501, "NotImplemented");
        // Tools send this before each upload.
        s3.send("PUT /shop", &[("x-amz-acl", "public-read")], "").await.ok();
        http.ask("GET /shop?list-type=2").await.fails(403, "AccessDenied");
        s3.send("PUT /shop?acl", &[("x-amz-acl", "public-read")], "").await.ok();
        http.ask("GET /shop?list-type=2").await.ok();
    });
}

#[test]
fn node_can_turn_policies_off() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.send("PUT /shop/a", &[], "1").await.ok();
        change(&node.client(), BucketChange::Policy(Some(read_policy("")))).await;
        node.terminate(1).await;
        node.set(&[1], "s3.public_buckets", false);
        node.launch(1).await;
        s3.send("PUT /shop?policy", &[], read_policy("a")).await.fails(403, "AccessDenied");
        s3.send("PUT /shop?policy", &[], read_policy("").replace('\n', "")).await.ok();
        assert_eq!(node.http(1).send("GET /shop/a", &[OTHER_SITE], "").await.status, 403);
        s3.ask("DELETE /shop?policy").await.ok();
    });
}

/// Catches: the common rule `*` opens a node without tokens to all web sites.
#[test]
fn cors_rule_lets_in_only_requests_of_users() {
    simulate(async |world| {
        let (cluster, anonymous) = node_with_bucket(world.nodes(3)).await;
        anonymous.ask("PUT /other").await.ok();
        let user = writer(&cluster, 2, "app", "shop").await;
        let put = async |s3: &S3Client| s3.send("PUT /shop/a", &[OTHER_SITE], "1").await;
        put(&user).await.fails(403, "AccessDenied");
        let rules = "<CORSConfiguration><CORSRule><AllowedOrigin>https://*</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>\
                     <AllowedHeader>x-amz-*</AllowedHeader><ExposeHeader>ETag</ExposeHeader></CORSRule></CORSConfiguration>";
        anonymous.send("PUT /shop?cors", &[], rules).await.ok();
        let http = cluster.http(3);
        for (path, method, headers, is_allowed) in [
            ("/shop/a", "PUT", "x-amz-acl, x-amz-date", true),
            ("/shop/a", "PUT", "range", false),
            ("/shop/a", "DELETE", "", false),
            ("/other/a", "PUT", "", false),
        ] {
            let asked = [
                OTHER_SITE,
                ("access-control-request-method", method),
                ("access-control-request-headers", headers),
            ];
            let answer = http.send(&format!("OPTIONS {path}"), &asked, "").await;
            assert_eq!(
                answer.header("access-control-allow-origin"),
                is_allowed.then_some(OTHER_SITE.1),
                "{path} {method}"
            );
            assert_eq!(answer.header("access-control-allow-headers"), is_allowed.then_some(headers));
        }
        assert_eq!(put(&user).await.ok().header("access-control-expose-headers"), Some("ETag"));
        let refused = put(&user.as_user("app", "wrong")).await.fails(403, "SignatureDoesNotMatch");
        assert_eq!(refused.header("access-control-allow-origin"), Some(OTHER_SITE.1));
        user.send("GET /shop/a", &[OTHER_SITE], "").await.fails(403, "AccessDenied");
        put(&anonymous).await.fails(403, "AccessDenied");
        let native = http.send("PUT /shop/a", &[OTHER_SITE], "2").await;
        assert_eq!((native.status, native.header("access-control-allow-origin")), (403, None));
    });
}
