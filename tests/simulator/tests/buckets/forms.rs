//! Uploads of forms.

use kv_client::Scan;
use kv_simulator::simulate;
use kv_tests::noise;

use super::{tagging, writer};
use crate::s3::node_with_bucket;

const HEADERS: [(&str, &str); 2] =
    [("content-type", "multipart/form-data; boundary=BOUNDARY"), ("origin", "https://app.example")];
const CONDITIONS: &str =
    r#"{"bucket": "shop"}, ["starts-with", "$key", "up/"], ["content-length-range", 2, 100000]"#;
const KEY: (&str, &str) = ("key", "up/${filename}");

#[test]
fn form_stores_its_file_with_its_fields() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("limits.value_bytes_max", "32KiB")).await;
        let app = writer(&node, 1, "app", "shop/up/").await;
        let tags = tagging("by", "a visitor");
        let redirect = "https://app.example/done?a=1";
        let file = noise(1, 100_000);
        for (field, value, status) in [
            ("tagging", &*tags, 204),
            ("success_action_status", "201", 201),
            ("success_action_redirect", redirect, 303),
        ] {
            let conditions = format!(
                r#"{CONDITIONS}, ["starts-with", "${field}", ""], {{"Content-Type": "image/x-cat"}}"#
            );
            let form = app.form(&conditions, &[KEY, (field, value), ("Content-Type", "image/x-cat")], &file);
            let answer = node.http(1).send("POST /shop", &HEADERS, form).await;
            assert_eq!(answer.status, status, "{}", answer.text());
            let found = s3.ask("GET /shop/up/cat.png").await.ok();
            assert!(found.body == file && found.etag() == answer.etag());
            assert_eq!(found.header("content-type"), Some("image/x-cat"));
            assert_eq!(found.header("x-amz-tagging-count").is_some(), field == "tagging");
            let target = format!("{redirect}&bucket=shop&key=up/cat.png&etag=%22");
            let location = answer.header("location").unwrap();
            assert_eq!(location.starts_with(&target), status == 303);
            assert_eq!(
                location.starts_with("http://") && location.ends_with("/shop/up/cat.png"),
                status != 303
            );
        }
    });
}

/// Catches: the variable itself as the name of a download; a policy that checks a field before it has the name.
#[test]
fn name_of_the_file_replaces_its_variable_in_each_field() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let app = writer(&node, 1, "app", "shop/up/").await;
        let fields =
            [KEY, ("x-amz-meta-name", "${filename}"), ("redirect", "https://app.example/${filename}")];
        let post = async |start: &str| {
            let conditions = format!(
                r#"{CONDITIONS}, ["starts-with", "$x-amz-meta-name", "{start}"], ["starts-with", "$redirect", ""]"#
            );
            node.http(1).send("POST /shop", &HEADERS, app.form(&conditions, &fields, b"12")).await
        };
        post("$").await.fails(403, "AccessDenied");
        assert!(post("cat").await.header("location").unwrap().starts_with("https://app.example/cat.png?"));
        assert_eq!(s3.ask("HEAD /shop/up/cat.png").await.ok().header("x-amz-meta-name"), Some("cat.png"));
    });
}

/// Catches: a file that is stored although it breaks the policy or is cut; a page that signs as `anonymous`.
#[test]
fn refused_form_leaves_nothing() {
    simulate(async |world| {
        let (node, anonymous) =
            node_with_bucket(world.nodes(1).setting("limits.value_bytes_max", "32KiB")).await;
        let app = writer(&node, 1, "app", "shop/").await;
        let stranger = writer(&node, 1, "stranger", "other/").await;
        let whole = app.form(CONDITIONS, &[KEY], &noise(1, 90_000));
        let with_checksum = format!(r#"{CONDITIONS}, {{"x-amz-checksum-crc32": "AAAAAQ=="}}"#);
        for (form, status, code) in [
            (app.form(CONDITIONS, &[KEY], &noise(1, 100_001)), 400, "EntityTooLarge"),
            (app.form(CONDITIONS, &[KEY], b"1"), 400, "EntityTooSmall"),
            (whole[..whole.len() - 5].to_vec(), 400, "MalformedPOSTRequest"),
            (app.form(&with_checksum, &[KEY, ("x-amz-checksum-crc32", "AAAAAQ==")], b"12"), 400, "BadDigest"),
            (app.form(CONDITIONS, &[("key", "index.html")], b"12"), 403, "AccessDenied"),
            (app.form(CONDITIONS, &[KEY, ("content-type", "text/html")], b"12"), 403, "AccessDenied"),
            (app.as_user("app", "wrong").form(CONDITIONS, &[KEY], b"12"), 403, "SignatureDoesNotMatch"),
            (stranger.form(CONDITIONS, &[KEY], b"12"), 403, "AccessDenied"),
            (anonymous.form(CONDITIONS, &[KEY], b"12"), 403, "AccessDenied"),
        ] {
            node.http(1).send("POST /shop", &HEADERS, form).await.fails(status, code);
        }
        anonymous.ask("PUT /shop2").await.ok();
        node.http(1).send("POST /shop2", &HEADERS, whole).await.fails(403, "AccessDenied");
        assert_eq!(node.client().count(Scan::all()).await, Ok(2));
        assert_eq!(node.client().uploads(Scan::all()).await, Ok(Vec::new()));
    });
}

/// Catches: a visitor who gives the upload an ACL, tags or metadata that the policy does not allow.
#[test]
fn url_of_a_form_adds_nothing_to_its_fields() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let form = writer(&node, 1, "app", "shop/").await.form(CONDITIONS, &[KEY], b"12");
        for parameter in ["x-amz-tagging=approved%3Dyes", "X-Amz-Meta-Owner=admin", "x-amz-acl=public-read"] {
            let request = format!("POST /shop?{parameter}");
            node.http(1).send(&request, &HEADERS, form.clone()).await.fails(403, "AccessDenied");
        }
        assert_eq!(s3.ask("HEAD /shop/up/cat.png").await.status, 404);
    });
}
