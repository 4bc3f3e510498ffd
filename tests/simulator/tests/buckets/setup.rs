//! Requests with which tools set a bucket up.

use kv_api::buckets::{BucketChange, LifecycleRule};
use kv_simulator::simulate;

use super::{change, rule};
use crate::s3::node_with_bucket;

const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
const FIXED_SIZE: &str = "all_storage_classes_128K";
const DAYS: &str = "<Expiration><Days>3</Days></Expiration>";

fn cors(elements: &str) -> String {
    format!(
        "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod>{elements}</CORSRule></CORSConfiguration>"
    )
}

/// Catches: tags that are dropped; a creation that replaces the tags of an existing bucket.
#[test]
fn bucket_is_created_with_its_tags() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let create = async |bucket: &str, key: &str| {
            let tags = format!("<Tags><Tag><Key>{key}</Key><Value>web</Value></Tag></Tags>");
            let document = format!("<CreateBucketConfiguration>{tags}</CreateBucketConfiguration>");
            s3.send(&format!("PUT /{bucket}"), &[("x-amz-bucket-object-lock-enabled", "true")], document)
                .await
        };
        create("site", "").await.fails(400, "InvalidTag");
        assert_eq!(s3.ask("HEAD /site").await.status, 404);
        create("site", "team").await.ok();
        create("site", "team").await.ok();
        create("site", "other").await.fails(409, "BucketAlreadyOwnedByYou");
        assert_eq!(s3.ask("GET /site?tagging").await.ok().fields("Key"), ["team"]);
        s3.ask("GET /site?object-lock").await.ok();
    });
}

/// Catches: Terraform plans a change of versioning in each run, or cannot destroy a bucket that has object lock.
#[test]
fn versioning_answers_as_terraform_expects() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.send("PUT /site", &[("x-amz-bucket-object-lock-enabled", "true")], "").await.ok();
        assert_eq!(s3.ask("GET /site?versioning").await.ok().fields("MfaDelete"), ["Disabled"]);
        let suspension = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
        let refused = s3.send("PUT /site?versioning", &[], suspension).await.fails(409, "InvalidBucketState");
        assert!(refused.text().contains("An Object Lock configuration is present on this bucket"));
    });
}

/// Catches: Terraform waits in vain for the rules that it has sent; a spelling that outlives its rules.
#[test]
fn lifecycle_comes_back_as_it_was_put() {
    simulate(async |world| {
        let (cluster, s3) = node_with_bucket(world.nodes(3)).await;
        let [a, b, c] = ["a", "b", "c"].map(|key| format!("<Tag><Key>{key}</Key><Value></Value></Tag>"));
        let above = "<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan>";
        let filters = [
            "",
            "<Prefix></Prefix>",
            "<Prefix>a</Prefix>",
            &a,
            above,
            "<And><Prefix>a</Prefix></And>",
            &format!("<And>{a}</And>"),
            &format!("<And><Prefix></Prefix>{b}{c}{a}{above}</And>"),
        ];
        let others = [
            DAYS.into(),
            format!("<Prefix></Prefix>{DAYS}"),
            format!("<Prefix>a</Prefix>{DAYS}"),
            DAYS.replace("</Days>", "</Days><ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker>"),
            "<NoncurrentVersionExpiration><NoncurrentDays>0</NoncurrentDays>\
             <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>"
                .into(),
        ];
        let spellings =
            filters.map(|filter| format!("<Filter>{filter}</Filter>{DAYS}")).into_iter().chain(others);
        for (elements, size) in spellings.zip([FIXED_SIZE, "varies_by_storage_class"].into_iter().cycle()) {
            let put = s3.send("PUT /shop?lifecycle", &[(MINIMUM_SIZE, size)], rule(&elements)).await.ok();
            let found = cluster.s3(2).ask("GET /shop?lifecycle").await.ok();
            assert!(found.text().contains(&format!("</Status>{elements}</Rule>")), "{}", found.text());
            assert_eq!([put.header(MINIMUM_SIZE), found.header(MINIMUM_SIZE)], [Some(size); 2]);
        }
        s3.send("PUT /shop?lifecycle", &[(MINIMUM_SIZE, "1")], rule(DAYS))
            .await
            .fails(400, "InvalidArgument");
        change(&cluster.client(), BucketChange::Lifecycle(vec![LifecycleRule::expiring("", 3)])).await;
        let found = s3.ask("GET /shop?lifecycle").await.ok();
        assert!(found.text().contains("<Filter><Prefix></Prefix></Filter>"), "{}", found.text());
        assert_eq!(found.header(MINIMUM_SIZE), Some(FIXED_SIZE));
    });
}

/// Catches: success for a part of a setting that has no effect; a setting that no client can read again.
#[test]
fn setting_that_cannot_work_is_refused() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let transition = |date| rule(&format!("<Transition><Date>{date}</Date></Transition>"));
        let any_origin = "<AllowedOrigin>*</AllowedOrigin>";
        for (name, document, code) in [
            ("lifecycle", rule(&format!("{DAYS}<AbortIncompleteMultipartUpload/>")), "MalformedXML"),
            ("lifecycle", rule(&format!("{DAYS}<NoncurrentVersionExpiration/>")), "MalformedXML"),
            ("lifecycle", rule(&format!("{DAYS}<Prefix>a&#1;</Prefix>")), "MalformedXML"),
            ("lifecycle", rule(&DAYS.repeat(2)), "MalformedXML"),
            ("lifecycle", rule(&DAYS.replace("Days", "ExpiredObjectDeleteMarker")), "MalformedXML"),
            ("lifecycle", transition("2030-01-01T12:00:00Z"), "InvalidArgument"),
            ("cors", cors(&format!("{any_origin}<ID>&#xFFFF;</ID>")), "MalformedXML"),
            ("cors", cors(&any_origin.repeat(1_000)), "MalformedXML"),
            ("cors", cors("<AllowedOrigin>https://app.example/shop</AllowedOrigin>"), "InvalidArgument"),
        ] {
            s3.send(&format!("PUT /shop?{name}"), &[], document).await.fails(400, code);
        }
        s3.send("PUT /shop?lifecycle", &[], transition("2030-01-01T00:00:00Z"))
            .await
            .fails(501, "NotImplemented");
    });
}

/// Catches: an origin from the address bar that never matches; success for a question that no browser asks.
#[test]
fn presigned_options_needs_origin_and_method() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let typed = "https://app.example:443/";
        s3.send("PUT /shop?cors", &[], cors(&format!("<AllowedOrigin>{typed}</AllowedOrigin>"))).await.ok();
        assert_eq!(s3.ask("GET /shop?cors").await.ok().fields("AllowedOrigin"), [typed]);
        let options = "OPTIONS /shop/a?AWSAccessKeyId=app&Expires=1&Signature=AAAA";
        let asked = [("origin", "https://app.example"), ("access-control-request-method", "GET")];
        let http = node.http(1);
        let allowed = http.send(options, &asked, "").await.ok();
        assert_eq!(allowed.header("access-control-allow-origin"), Some(asked[0].1));
        for headers in [&[][..], &asked[..1], &asked[1..]] {
            http.send(options, headers, "").await.fails(400, "BadRequest");
        }
        assert_eq!(http.ask("OPTIONS /shop/a").await.status, 204);
    });
}

/// Catches: the advice to create a bucket, which would then hide the past moment.
#[test]
fn missing_past_moment_is_explained() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        for (moment, advice) in
            [("2020-01-05T09:30Z", "write a valid time"), ("2020-01-05T0930Z", "versioning")]
        {
            let refused = s3.ask(&format!("GET /shop--at-{}", kv_tests::s3::encoded(moment))).await;
            assert!(refused.fails(404, "NoSuchBucket").text().contains(advice), "{moment}");
        }
    });
}
