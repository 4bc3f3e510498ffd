//! `kvadmin bucket`, and the certificate for browsers.

use std::process::Command;

use kv_tests::s3::S3Client;
use kv_tests::{Launch, Node, files, wait};
use serde_json::json;

use crate::tls::Certificates;

/// Catches: an option that drops other settings; success although a prefix stays public, or still expires.
#[test]
fn set_changes_only_what_its_options_name() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let set = |options: &str| {
        node.kvadmin(["bucket", "set", "shop", "-o", "json"].into_iter().chain(options.split(' ')))
    };
    set("--public img/").expect_code(4);
    node.kvadmin(["put", "shop/", ""]).expect_code(0);
    set("--public img/ --allow-origin https://app.example:443/ --expire logs/ --days 30 --quota 1KiB")
        .expect_code(0);
    let shown = set("--public docs/ --listable --expire logs/ --days 7").json_with_code(0);
    assert_eq!(
        [&shown["public_reads"], &shown["public_lists"]],
        [&json!(["docs/*", "img/*"]), &json!(["docs/*"])]
    );
    assert_eq!(shown["cors"][0]["origins"], json!(["https://app.example"]));
    assert_eq!(
        [&shown["lifecycle"][0]["days"], &shown["lifecycle"][1], &shown["quota_bytes"]],
        [&json!(7), &json!(null), &json!(1024)]
    );
    assert!(node.kvadmin(["bucket", "list"]).expect_code(0).contains("read docs/*, read img/*"));
    assert!(node.kvadmin(["cluster", "health"]).expect_code(0).contains("note: the bucket shop is public"));
    for (options, code) in [
        ("--private img/secret/", 5),
        ("--public new/ --private new/secret/", 5),
        ("--private shop/img/", 4),
        ("--keep logs/new/", 4),
        ("--expire logs/audit/ --days 8", 5),
        ("--expire logs --days 1", 2),
        ("--expire= --days 1", 2),
        ("--public=", 2),
        ("--public shop/img/", 5),
        ("--expire logs/ --days 0", 2),
        ("--public a?b/", 2),
        ("--allow-origin app.example", 2),
    ] {
        set(options).expect_code(code);
    }
    set("--expire logs/tmp/ --days 1").expect_code(0);
    set("--private img/ --private docs/ --remove-origin https://app.example --keep logs/ --no-quota")
        .expect_code(0);
    assert_eq!(node.kvadmin(["bucket", "list", "-o", "json"]).json_with_code(0), json!([]));
}

/// Catches: an option that opens what the block forbids; a restore that hides the images of a site.
#[tokio::test(flavor = "multi_thread")]
async fn commands_show_acls_and_respect_the_block() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let run = |command: &str| node.kvadmin(command.split(' '));
    let is_public = || run("stat shop/a -o json").json_with_code(0)["public"] == true;
    run("bucket create shop").expect_code(0);
    let shown = run("bucket set shop --allow-acls -o json").json_with_code(0);
    assert_eq!(
        json!([shown["public"], shown["public_acls"], shown["ownership"]]),
        json!([true, true, "BucketOwnerPreferred"])
    );
    S3Client::new(&node.listen).send("PUT /shop/a", &[("x-amz-acl", "public-read")], "1").await.ok();
    assert!(is_public() && run("stat shop/a").expect_code(0).contains("everyone may read it"));
    let backups = dir.path().join("backups").display().to_string();
    run(&format!("backup create {backups} --init")).expect_code(0);
    run("delete shop/a").expect_code(0);
    run(&format!("restore {backups} --prefix shop/")).expect_code(0);
    assert!(is_public());

    assert!(run("bucket set shop --block-public").expect_code(0).contains("IgnorePublicAcls"));
    assert!(!is_public());
    run("bucket set shop --public img/").expect_code(5);
    run("bucket set shop --allow-acls").expect_code(5);
    run("bucket set shop --no-block-public --public img/").expect_code(0);
    assert!(is_public());
    run("bucket set shop --private img/").fails_with_code(5, &["stay public", "--yes"]);
    run("bucket set shop --no-acls").expect_code(0);
    assert!(!is_public());
    run("bucket set shop --allow-acls").fails_with_code(5, &["public again", "--yes"]);
    run("bucket set shop --allow-acls --yes").expect_code(0);
    assert!(is_public());
    S3Client::new(&node.listen).send("PUT /shop?acl", &[("x-amz-acl", "public-read")], "").await.ok();
    run("bucket set shop --private img/ --yes").fails_with_code(5, &["--no-acls"]);
    assert_eq!(run("bucket set shop --private * -o json").json_with_code(0)["public"], false);
    assert!(!is_public());
}

/// Catches: a new origin that takes the exposed headers from a site; a removal that misses another spelling of it.
#[tokio::test(flavor = "multi_thread")]
async fn allowed_origin_keeps_what_its_other_rules_give() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    node.kvadmin(["bucket", "create", "shop"]).expect_code(0);
    let rule = "<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example/</AllowedOrigin>\
                <AllowedMethod>GET</AllowedMethod><ExposeHeader>x-amz-meta-by</ExposeHeader>\
                <MaxAgeSeconds>9</MaxAgeSeconds></CORSRule></CORSConfiguration>";
    S3Client::new(&node.listen).send("PUT /shop?cors", &[], rule).await.ok();
    let set = |option, origin| {
        node.kvadmin(["bucket", "set", "shop", "-o", "json", option, origin]).json_with_code(0)["cors"].take()
    };
    let rules = set("--allow-origin", "https://app.example");
    assert_eq!(
        [&rules[0]["exposed_headers"][4], &rules[0]["max_age_seconds"]],
        [&json!("x-amz-meta-by"), &json!(9)]
    );
    assert_eq!(set("--allow-origin", "https://app.example"), rules);
    let for_all = set("--allow-origin", "*")[2].take();
    assert_eq!(for_all["origins"], json!(["*"]));
    assert_eq!(set("--remove-origin", "https://app.example"), json!([for_all]));
}

/// Catches: a quota that was meant in GiB, and silently refuses each put; a prefix that S3 clients cannot read.
#[test]
fn slips_in_a_quota_and_a_prefix_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    node.kvadmin(["bucket", "create", "shop"]).expect_code(0);
    for (quota, bytes, is_slip) in [("100", 100_u64, true), ("100B", 100, false), ("100Gi", 100 << 30, false)]
    {
        let set = node.kvadmin(["bucket", "set", "shop", "-o", "json", "--quota", quota]);
        assert_eq!(set.stderr.matches("100 has no unit").count(), usize::from(is_slip), "{}", set.stderr);
        assert_eq!(set.json_with_code(0)["quota_bytes"], json!(bytes));
    }
    node.kvadmin(["bucket", "set", "shop", "--expire", "a\u{1}/", "--days", "1"]).expect_code(2);
}

/// Catches: a rule that begins to delete without a word.
#[tokio::test(flavor = "multi_thread")]
async fn rule_that_deletes_at_once_needs_a_confirmation() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    node.client()
        .commit(kv_client::Batch::new().put("shop/logs/a", "12345").put("shop/b", "1"))
        .await
        .unwrap();
    node.kvadmin(["bucket", "pause", "shop"]).expect_code(0);
    let rule = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>logs/</Prefix>\
                <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";
    S3Client::new(&node.listen).send("PUT /shop?lifecycle", &[], rule).await.ok();
    let refused = node.kvadmin(["bucket", "resume", "shop"]);
    assert!(refused.stderr.contains("due now: 1, with 5 B"), "{}", refused.stderr);
    refused.expect_code(5);
    assert!(node.kvadmin(["bucket", "show", "shop"]).expect_code(0).contains("paused"));
    assert!(!node.kvadmin(["bucket", "resume", "shop", "--yes"]).expect_code(0).contains("paused"));
}

/// Catches: a browser that gets the certificate of the cluster; `kvadmin`, which gets the public one; a renewal without effect.
#[test]
fn public_certificate_is_for_http_clients_that_ask_for_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::create(dir.path().join("certs"), &["1=localhost".into()]);
    let renew = || {
        let issued =
            rcgen::generate_simple_self_signed(["media.example".into(), "localhost".into()]).unwrap();
        files::write(certificates.path("public.key").as_ref(), issued.signing_key.serialize_pem().as_bytes());
        files::write(certificates.path("public.crt").as_ref(), issued.cert.pem().as_bytes());
    };
    renew();
    let launch = certificates.configure(Launch::new(&dir.path().join("data")), "node1");
    let launch = launch.setting("tls.public_cert", certificates.path("public.crt"));
    let node = launch.setting("tls.public_key", certificates.path("public.key")).start();
    let port = node.listen.rsplit_once(':').unwrap().1;
    let own = format!("localhost:{port}");
    kv_tests::kvadmin(&own, ["--tls-ca", &certificates.path("ca.crt"), "put", "key", "value"]).expect_code(0);
    let is_trusted = |host: &str, authority: &str| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--cacert", &certificates.path(authority)]);
        curl.args(["--connect-to", &format!("::{}", node.listen), &format!("https://{host}/key")]);
        curl.output().unwrap().stdout == b"value"
    };
    assert!(is_trusted("media.example", "public.crt") && is_trusted("localhost", "public.crt"));
    assert!(is_trusted("127.0.0.1", "ca.crt") && is_trusted("kvnode-1", "ca.crt"));
    renew();
    wait().block_until(|| is_trusted("media.example", "public.crt"), |is_trusted| *is_trusted);
}
