//! Habits of real S3 programs, on which each of them once failed.

use kv_simulator::simulate;
use kv_tests::s3::begin;

use crate::s3::node_with_bucket;

/// Catches: an empty object that the AWS CRT cannot read; s3fs, which takes a broken condition for another error.
#[test]
fn errors_have_the_fields_of_aws() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.send("PUT /shop/five", &[("x-amz-metadata-directive", "REPLACE")], "hello").await.ok();
        for (request, header, field, text) in [
            ("GET /shop/five", ("range", "bytes=5-"), "ActualObjectSize", "5"),
            ("PUT /shop/five", ("if-none-match", "*"), "Condition", "If-None-Match"),
            ("PUT /shop/copy", ("x-amz-copy-source", "shop/a+b%2B"), "Key", "a b+"),
            ("GET /shop/%EF%BF%BF", ("accept", "*/*"), "Key", "\u{fffd}"),
            ("GET /none/a", ("accept", "*/*"), "BucketName", "none"),
        ] {
            assert_eq!(s3.send(request, &[header], "").await.fields(field), [text], "{request}");
        }
        s3.ask("GET /shop?object-lock").await.fails(404, "ObjectLockConfigurationNotFoundError");
        let refused = s3.ask("DELETE /shop?notification").await.fails(501, "NotImplemented");
        assert!(refused.text().contains("notification\": get or put the rules"), "{}", refused.text());
    });
}

/// Catches: samtools, which looks for `ETag:`; boto3, which keeps the case of metadata; a CDN that may cache nothing.
#[test]
fn headers_are_those_of_aws() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.send("PUT /shop/a.mp3", &[("x-amz-meta-name", "1")], "sound").await.ok();
        let mut connection = s3.begin("GET /shop/a.mp3", 0).await;
        connection.end_sending().await;
        let answer = String::from_utf8(connection.rest().await).unwrap();
        for line in ["\nETag: \"", "\nContent-Length: 5", "\nx-amz-meta-name: 1", "media-src 'self'"] {
            assert!(answer.contains(line), "{line:?} is not in {answer}");
        }
        assert!(!answer.to_ascii_lowercase().contains("cache-control"), "{answer}");
    });
}

/// Catches: a checksum that nothing verifies; framing that is stored as content; uploads of the JavaScript SDK that fail.
#[test]
fn each_checksum_is_verified_except_that_of_a_body_to_come() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let of_sdk = "x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32";
        s3.send(&format!("PUT /shop/a?{of_sdk}"), &[], "hello").await.ok();
        s3.send("PUT /shop/b?x-amz-checksum-crc32=AAAAAQ%3D%3D", &[], "hello").await.fails(400, "BadDigest");
        s3.send("PUT /shop/b", &[("x-amz-checksum-crc32", "AAAAAA==")], "hello")
            .await
            .fails(400, "BadDigest");
        for header in [("x-amz-sdk-checksum-algorithm", "CRC32"), ("content-encoding", "aws-chunked")] {
            s3.send("PUT /shop/b", &[header], "1\r\na\r\n0\r\n\r\n").await.fails(400, "InvalidRequest");
        }
        let sha256 = "sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:";
        let md5 = "md5=XUFAKrxLKna5cZ2REBfFkg==";
        for header in
            [("content-digest", sha256), ("repr-digest", sha256), ("digest", md5), ("x-goog-hash", md5)]
        {
            s3.send("PUT /shop/a", &[header], "hello").await.ok();
            s3.send("PUT /shop/b", &[header], "other").await.fails(400, "BadDigest");
            s3.send("PUT /shop/b", &[header, ("x-amz-copy-source", "shop/a")], "")
                .await
                .fails(501, "NotImplemented");
        }
        let trailer = ("trailer", "x-amz-checksum-crc32");
        let chunked = ("transfer-encoding", "chunked");
        for (headers, checksum, status) in [
            (&[chunked, trailer][..], "NhCmhg==", 200),
            (&[chunked, trailer], "AAAAAQ==", 400),
            (&[chunked], "NhCmhg==", 400),
        ] {
            let signed = s3.signed_headers("PUT /shop/c", headers);
            let signed: Vec<_> = signed.iter().map(|(name, value)| (&**name, &**value)).collect();
            for headers in [&signed, headers] {
                let mut connection = node.http(1).begin("PUT /shop/c", headers).await;
                connection
                    .send(format!("5\r\nhello\r\n0\r\nx-amz-checksum-crc32: {checksum}\r\n\r\n").as_bytes())
                    .await;
                assert_eq!(connection.status().await, Some(status), "{headers:?} {checksum}");
            }
        }
        let part = format!("PUT {}&partNumber=1", begin(&s3, "/shop/film").await);
        let signed = s3.signed_headers(&part, &[]);
        let signed: Vec<_> = signed.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(node.http(1).begin(&part, &signed).await.status().await, Some(411));
    });
}

#[test]
fn buckets_are_listed_by_name_unless_xml_cannot_show_it() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        for key in ["shop-x/", "bad\u{ffff}/"] {
            node.client().put(key, "").await.unwrap();
        }
        assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop", "shop-x"]);
    });
}

/// Catches: a client that believes its object encrypted, although nobody has said so.
#[test]
fn encryption_is_confirmed_only_on_the_word_of_the_operator() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1)).await;
        let put = async |algorithm| {
            s3.send("PUT /shop/a", &[("x-amz-server-side-encryption", algorithm)], "1").await
        };
        assert!(put("AES256").await.fails(501, "NotImplemented").text().contains("s3.disks_are_encrypted"));
        s3.ask("GET /shop?encryption").await.fails(404, "ServerSideEncryptionConfigurationNotFoundError");
        node.terminate(1).await;
        node.set(&[1], "s3.disks_are_encrypted", true);
        node.launch(1).await;
        put("AES256").await.ok();
        put("aws:kms").await.fails(501, "NotImplemented");
        assert_eq!(s3.ask("GET /shop/a").await.ok().header("x-amz-server-side-encryption"), Some("AES256"));
        let setting = s3.ask("GET /shop?encryption").await.ok();
        s3.send("PUT /shop?encryption", &[], setting.body).await.ok();
    });
}

/// Catches: `--no-sign-request` on an open node, whose requests the native API would take for others, and answer with 200.
#[test]
fn unsigned_requests_of_an_sdk_mean_what_they_mean_in_s3() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let http = node.http(1);
        let sdk = ("amz-sdk-invocation-id", "1");
        http.send("PUT /shop/a", &[sdk, ("x-amz-tagging", "k=v")], "hello").await.ok();
        assert_eq!(s3.ask("GET /shop/a?tagging").await.fields("Value"), ["v"]);
        assert_eq!(http.send("GET /", &[sdk], "").await.fields("Name"), ["shop"]);
        http.send("DELETE /shop", &[sdk], "").await.fails(409, "BucketNotEmpty");
        assert_eq!(
            http.send("GET /shop/a", &[sdk, ("origin", "https://other.example")], "").await.status,
            403
        );
        http.send("PUT /shop/b", &[sdk, ("x-amz-storage-class", "COLD")], "")
            .await
            .fails(400, "InvalidStorageClass");
        for promise in [
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-object-lock-legal-hold", "ON"),
            ("x-amz-checksum-sha512", "AAAA"),
            ("x-amz-acl", "public-read"),
        ] {
            assert!(http.send("PUT /shop/b", &[sdk, promise], "").await.status >= 400, "{promise:?}");
            assert_eq!(http.send("PUT /shop/b", &[promise], "").await.status, 501, "{promise:?}");
        }
        assert_eq!(http.send("DELETE /shop/a", &[("x-amz-if-match-size", "1")], "").await.status, 501);
        assert_eq!(s3.ask("GET /shop?list-type=2").await.fields("Key"), ["a"]);
    });
}

/// Catches: a content type or metadata that a put with curl loses; curl's own type that is stored; a stored page that runs.
#[test]
fn native_put_stores_the_headers_of_its_content() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let http = node.http(1);
        for (query, sent, stored) in [
            ("", "text/html", Some("text/html")),
            ("?type=image/png", "text/html", Some("image/png")),
            ("", "application/x-www-form-urlencoded", None),
        ] {
            let headers = [("content-type", sent), ("x-amz-meta-by", "ann"), ("cache-control", "no-store")];
            http.send(&format!("PUT /shop/a{query}"), &headers, "<script>").await.ok();
            let attributes = node.client().info("shop/a").await.unwrap().unwrap().attributes;
            assert_eq!(attributes.content_type(), stored);
            let found = s3.ask("GET /shop/a").await.ok();
            assert_eq!(found.header("x-amz-meta-by"), Some("ann"));
            assert_ne!(found.header("cache-control"), Some("no-store"));
            assert!(found.header("content-security-policy").unwrap().contains("sandbox"));
            assert_eq!(
                http.ask("GET /shop/a").await.header("content-type"),
                Some("application/octet-stream")
            );
        }
        assert_eq!(http.send("PUT /shop/a", &[("x-amz-meta-by", &"a".repeat(3_000))], "").await.status, 400);
    });
}
