//! The routes of the HTTP API that describe users, keys, prefixes and buckets.

use kv_client::{User, UserRole};
use kv_simulator::simulate;
use kv_tests::s3::{begin, complete};
use serde_json::json;

/// Catches: an ETag that `stat` computes in another way than S3.
#[test]
fn stat_shows_the_etag_of_s3_for_each_kind_of_value() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let http = node.http(node.ids()[0]);
        let s3 = node.s3(node.ids()[0]);
        http.send("PUT /shop/native?type=text/csv&ttl=1h", &[], "1,2").await.ok();
        http.send("PUT /shop/long?type=video/mp4", &[], vec![1; 9 << 20]).await.ok();
        s3.send(
            "PUT /shop/whole",
            &[("x-amz-checksum-crc32", "AAAAAA=="), ("cache-control", "no-cache")],
            "",
        )
        .await
        .ok();
        let upload = begin(&s3, "/shop/parts").await;
        let part = s3.send(&format!("PUT {upload}&partNumber=1"), &[], "part").await.ok().etag();
        complete(&s3, &upload, &[(1, &part)]).await.ok();
        let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
        s3.send("PUT /shop/native?tagging", &[], tags).await.ok();
        let stat = async |name: &str| http.ask(&format!("GET /shop/{name}?stat")).await.ok().json();
        for name in ["native", "long", "whole", "parts"] {
            let etag = s3.ask(&format!("HEAD /shop/{name}")).await.ok().etag();
            assert_eq!(stat(name).await["etag"], etag.trim_matches('"'), "{name}");
        }
        let native = stat("native").await;
        assert!(native["content_type"] == "text/csv" && native["tags"] == json!({ "k": "v" }), "{native}");
        assert!(native["expires_at"].is_u64(), "{native}");
        assert_eq!(stat("long").await["content_type"], "video/mp4");
        assert_eq!(stat("whole").await["headers"], json!({ "cache-control": "no-cache" }));
        for request in [
            "GET /?stat",
            "GET /shop?buckets",
            "PUT /a?type=text",
            "PUT /a?type=a/b%0Ac",
            "GET /a/b?share&ttl=never",
        ] {
            assert_eq!(http.ask(request).await.status, 400, "{request}");
        }
        assert_eq!(http.ask("GET /shop/none?stat").await.status, 404);
    });
}

/// Catches: a question that tells a user about the keys of others; a link from a token that cannot sign one.
#[test]
fn questions_need_the_rights_of_reads() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let client = cluster.client();
        for key in ["shop/own/a", "shop/own/sub/b", "shop/other"] {
            client.put(key, "12345").await.unwrap();
        }
        let user = User { name: "bob".into(), role: UserRole::Read, prefixes: vec!["shop/own/".into()] };
        let bearer = format!("Bearer {}", client.admin().add_user(&user).await.unwrap().reveal());
        for id in cluster.ids() {
            let http = cluster.http(id);
            let ask = async |request: &str| http.send(request, &[("authorization", &bearer)], "").await;
            let own = json!({
                "name": "bob", "role": "read", "prefixes": [{ "key": "shop/own/" }], "can_share": false,
                "grants": [{ "prefix": { "key": "shop/own/" }, "role": "read" }], "expires_at": null,
                "anonymous_role": null,
            });
            assert_eq!(ask("GET /?user").await.ok().json(), own);
            let sums = json!({
                "folders": [{ "key": "shop/own/sub/", "keys": 1, "value_bytes": 5 }],
                "total": { "key": "shop/own/", "keys": 2, "value_bytes": 10 },
            });
            assert_eq!(ask("GET /shop/own/?usage").await.ok().json(), sums);
            assert_eq!(ask("GET /shop/own/a?stat").await.ok().json().get("lifecycle"), None);
            for request in
                ["/shop/other?stat", "/shop/?usage", "/?buckets", "/shop/?buckets", "/shop/own/a?share"]
            {
                assert_eq!(ask(&format!("GET {request}")).await.status, 403, "{request}");
            }
        }
    });
}
