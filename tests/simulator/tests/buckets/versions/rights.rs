//! Objects-only users, pins, and the limit of retentions.

use kv_api::buckets::{
    BucketSettings, DAY_SECONDS, DefaultRetention, LifecycleRule, PublicAccessBlock, RetentionLimit,
    RetentionPeriod,
};
use kv_api::ranges::RangeCommand;
use kv_api::users::UserChange;
use kv_api::versions::{LockMode, ObjectLock, ObjectRetention, VersionEdit, VersionTerms};
use kv_client::{Batch, BucketCalls, Error, UserRole};
use kv_lsm::keeping::KEPT_KEY_BYTES_MAX;
use kv_simulator::{World, simulate};
use kv_tests::s3::{begin, complete};

use super::*;
use crate::buckets::groups::divided_shop;
use crate::buckets::{read_policy, rule, tagging};
use crate::users::{OBJECTS_ONLY, user};

const MONTH: BucketChange = BucketChange::RetentionMax(Some(RetentionLimit { seconds: 30 * DAY_SECONDS }));
const REMOVE: VersionEdit = VersionEdit::Remove { bypasses_governance: false };
const FOR_EVER: [(&str, &str); 2] = [
    ("x-amz-object-lock-mode", "COMPLIANCE"),
    ("x-amz-object-lock-retain-until-date", "9999-01-01T00:00:00Z"),
];

/// Adds the objects-only user `app`, and returns its token.
async fn add_app(admin: &Client, prefix: &'static str) -> String {
    admin
        .admin()
        .add_with_new_token(&user("app", UserRole::Write, prefix), OBJECTS_ONLY)
        .await
        .unwrap()
        .reveal()
}

fn client_with(world: &World, cluster: &SimulatedCluster, token: &str) -> Client {
    world.client().endpoints(cluster.addresses()).token(token).build().unwrap()
}

async fn settings(client: &Client) -> BucketSettings {
    BucketCalls::new(client).list(Some("shop")).await.unwrap().remove(0).settings
}

fn retention_xml(date: &str) -> String {
    format!("<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{date}</RetainUntilDate></Retention>")
}

fn default_retention_xml(days: u32) -> String {
    format!(
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
         <Mode>COMPLIANCE</Mode><Days>{days}</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
    )
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(result: Result<T, Error>, text: &str) {
    assert!(matches!(&result, Err(Error::Denied(why)) if why.contains(text)), "{result:?}");
}

/// Catches: a route that destroys a version or changes a setting; a refusal after half of the work; a refused route that
/// applications need.
#[test]
fn no_route_lets_an_objects_only_user_destroy_a_version() {
    simulate(async |world| {
        let (node, admin) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        client.put("shop/a", "before versioning").await.unwrap();
        set_versioning(&admin, "Enabled").await.ok();
        change(&client, BucketChange::ObjectLock(None)).await;
        change(&client, BucketChange::Policy(Some(read_policy("img/")))).await;
        let old = id_in(admin.send("PUT /shop/a", &[("x-amz-object-lock-legal-hold", "ON")], "held").await);
        let marker = id_in(admin.ask("DELETE /shop/a").await);
        let current = put(&admin, "a", "current").await;
        admin.ask("PUT /shop-empty").await.ok();
        let token = add_app(&client, "shop").await;
        let app = admin.as_user("app", &token);
        let before = (listed(&client, BrowseVersions::prefix("")).await, settings(&client).await);

        let cors = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                    </CORSRule></CORSConfiguration>";
        let expiry = "<Prefix/><NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
        let suspension = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
        let mut refused = vec![
            (
                format!("PUT /shop/a?legal-hold&versionId={old}"),
                "<LegalHold><Status>OFF</Status></LegalHold>".into(),
            ),
            (format!("PUT /shop/a?tagging&versionId={old}"), tagging("k", "v")),
            (format!("DELETE /shop/a?tagging&versionId={old}"), String::new()),
            ("PUT /shop?versioning".into(), suspension.into()),
            ("PUT /shop?object-lock".into(), default_retention_xml(1)),
            ("PUT /shop?lifecycle".into(), rule(expiry)),
            ("PUT /shop?policy".into(), read_policy("")),
            ("PUT /shop?cors".into(), cors.into()),
            ("PUT /shop?tagging".into(), tagging("k", "v")),
        ];
        let ids = ["null", old.as_str(), marker.as_str(), current.as_str()];
        refused.extend(ids.map(|id| (format!("DELETE /shop/a?versionId={id}"), String::new())));
        for target in ["shop?lifecycle", "shop?policy", "shop?cors", "shop?tagging", "shop", "shop-empty"] {
            refused.push((format!("DELETE /{target}"), String::new()));
        }
        for (request, body) in refused {
            let answer = app.send(&request, &[], body).await;
            assert!(
                answer.status == 403 && answer.text().contains("objects-only"),
                "{request}: {}",
                answer.text()
            );
        }
        let public = ("x-amz-acl", "public-read");
        let locked = ("x-amz-bucket-object-lock-enabled", "true");
        for (request, header) in
            [("PUT /shop?acl", public), ("PUT /shop-new", public), ("PUT /shop-new", locked)]
        {
            app.send(request, &[header], "").await.fails(403, "AccessDenied");
        }
        let objects =
            ids.map(|id| format!("<Object><Key>a</Key><VersionId>{id}</VersionId></Object>")).concat();
        let bypass = [("x-amz-bypass-governance-retention", "true")];
        let purged = app.send("POST /shop?delete", &bypass, format!("<Delete>{objects}</Delete>")).await.ok();
        assert_eq!(purged.fields("Code"), ["AccessDenied"; 4]);
        let bearer = format!("Bearer {token}");
        let native = [("authorization", bearer.as_str())];
        for request in ["PUT /shop/a?ttl=1s", "PUT /shop/a?touch&ttl=1s"] {
            assert!(node.http(1).send(request, &native, "").await.status >= 400, "{request}");
        }
        app.ask("PUT /shop").await.ok();
        assert_eq!((listed(&client, BrowseVersions::prefix("")).await, settings(&client).await), before);

        app.send("PUT /shop/a?tagging", &[], tagging("k", "v")).await.ok();
        app.send("PUT /shop/a?legal-hold", &[], "<LegalHold><Status>ON</Status></LegalHold>").await.ok();
        let governance = retention_xml("2200-01-01T00:00:00Z").replace("COMPLIANCE", "GOVERNANCE");
        app.send("PUT /shop/a?retention", &[], governance).await.ok();
        app.send("PUT /shop/a?retention", &bypass, "<Retention/>").await.fails(403, "AccessDenied");
        put(&app, "a", "put").await;
        set_metadata(&app, "a").await;
        let upload = begin(&app, "/shop/a").await;
        let etag = app.send(&format!("PUT {upload}&partNumber=1"), &[], "joined").await.etag();
        complete(&app, &upload, &[(1, &etag)]).await.ok();
        app.ask(&format!("DELETE {upload}")).await;
        let fields = [("bucket", "shop"), ("key", "a")];
        let form = app.form(r#"{"bucket": "shop"}, {"key": "a"}"#, &fields, b"form");
        node.http(1)
            .send("POST /shop", &[("content-type", "multipart/form-data; boundary=BOUNDARY")], form)
            .await
            .ok();
        app.ask("DELETE /shop/a").await.ok();
        app.send("POST /shop?delete", &[], "<Delete><Object><Key>a</Key></Object></Delete>").await.ok();
        node.http(1).send("DELETE /shop/a", &native, "").await.ok();
        node.http(1).send("DELETE /shop/", &native, "").await;
        assert_eq!(
            history(&client, "shop/a").await,
            ["-", "-", "-", "form", "joined", "put", "put", "current", "-", "held", "before versioning"]
        );
        assert_eq!(settings(&client).await, before.1);
    });
}

/// Catches: a limit that holds only for new connections; a rotation that lifts it; the delete of a key that keeps no version.
#[test]
fn changed_rights_hold_on_open_connections() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(3)).await;
        let client = node.client();
        let long_key = format!("shop/{}", "k".repeat(KEPT_KEY_BYTES_MAX + 1 - "shop/".len()));
        client.put(long_key.clone(), "1").await.unwrap();
        set_versioning(&s3, "Enabled").await.ok();
        let admin = client.admin();
        let token = admin.add_user(&user("app", UserRole::Write, "shop/")).await.unwrap().reveal();
        let app = client_with(&world, &node, &token);
        let id = app.put("shop/a", "1").await.unwrap();
        let set = async |change: UserChange| admin.change_user("app", &change).await;
        let objects_only = |is_on| UserChange { is_objects_only: Some(is_on), ..UserChange::default() };
        set(objects_only(true)).await.unwrap();
        for edit in [REMOVE, VersionEdit::Expire, VersionEdit::Discard, VersionEdit::Hold(false)] {
            assert_denied(VersionCalls::new(&app).edit("shop/a".into(), id, edit).await, "objects-only");
        }
        assert_denied(app.delete(long_key.clone()).await, "too long to keep versions");
        assert_denied(
            BucketCalls::new(&app).change("shop", &BucketChange::Reset.into()).await,
            "objects-only",
        );
        for contradiction in [
            UserChange { role: Some(UserRole::Admin), ..UserChange::default() },
            UserChange { bypasses_governance: Some(true), ..UserChange::default() },
        ] {
            assert!(matches!(set(contradiction).await, Err(Error::Invalid(_))));
        }
        set(UserChange { role: Some(UserRole::Read), ..UserChange::default() }).await.unwrap();
        assert_denied(app.put("shop/a", "2").await, "has the role read");
        set(UserChange { role: Some(UserRole::Write), replaces_prefixes: true, ..UserChange::default() })
            .await
            .unwrap();
        app.put("elsewhere", "1").await.unwrap();

        let token = kv_client::Token::new([3; 32]);
        admin.rotate_user("app", &token).await.unwrap();
        let app = client_with(&world, &node, &token.reveal());
        assert_denied(VersionCalls::new(&app).edit("shop/a".into(), id, REMOVE).await, "objects-only");
        set(objects_only(false)).await.unwrap();
        assert_denied(app.delete(long_key.clone()).await, "pinned");
        change(&client, BucketChange::Unpin).await;
        VersionCalls::new(&app).edit("shop/a".into(), id, REMOVE).await.unwrap();
        app.delete(long_key).await.unwrap();
        assert_eq!(admin.change_user("nobody", &objects_only(true)).await, Ok(None));
    });
}

/// Catches: a way to a long retention that the limit misses; a user who gets rid of the limit.
#[test]
fn only_an_administrator_locks_beyond_the_limit() {
    simulate(async |world| {
        let (node, admin) = locked_shop(world.nodes(1)).await;
        let client = node.client();
        change(&client, MONTH).await;
        change(&client, BucketChange::Unpin).await;
        let token =
            client.admin().add_s3_user(&user("owner", UserRole::Write, "shop/")).await.unwrap().reveal();
        let owner = admin.as_user("owner", &token);
        let native = client_with(&world, &node, &token);
        owner.ask("DELETE /shop").await.fails(403, "AccessDenied");
        assert!(client.exists("shop/").await.unwrap());
        for evasion in [BucketChange::RetentionMax(None), BucketChange::Reset, BucketChange::Delete] {
            assert_denied(
                BucketCalls::new(&native).change("shop", &evasion.into()).await,
                "limit of retentions",
            );
        }

        let id = native.put("shop/a", "1").await.unwrap();
        let now = client.info("shop/a").await.unwrap().unwrap().written_at.unwrap();
        let retention =
            |days: u64| Some(ObjectRetention { mode: LockMode::Compliance, until: now + days * DAY_SECONDS });
        let retain = |days| VersionEdit::Retain { retention: retention(days), bypasses_governance: false };
        VersionCalls::new(&native).edit("shop/a".into(), id, retain(30)).await.unwrap();
        assert_denied(
            VersionCalls::new(&native).edit("shop/a".into(), id, retain(31)).await,
            "more than 30 days",
        );
        let for_ever = retention_xml(FOR_EVER[1].1);
        owner.send("PUT /shop/a?retention", &[], for_ever).await.fails(403, "AccessDenied");
        owner.send("PUT /shop/b", &FOR_EVER, "").await.fails(403, "AccessDenied");
        let copy = [FOR_EVER[0], FOR_EVER[1], ("x-amz-copy-source", "shop/a")];
        owner.send("PUT /shop/b", &copy, "").await.fails(403, "AccessDenied");
        let begun = owner.send("POST /shop/b?uploads", &FOR_EVER, "").await.ok();
        let upload = format!("/shop/b?uploadId={}", begun.fields("UploadId")[0]);
        let etag = owner.send(&format!("PUT {upload}&partNumber=1"), &[], "1").await.etag();
        complete(&owner, &upload, &[(1, &etag)]).await.fails(403, "AccessDenied");
        let terms = VersionTerms::Locked(ObjectLock { retention: retention(31), has_legal_hold: false });
        assert_denied(
            native.commit(Batch::new().put("shop/b", "").stamped(terms)).await,
            "more than 30 days",
        );
        assert!(history(&client, "shop/b").await.is_empty());
        VersionCalls::new(&client).edit("shop/a".into(), id, retain(3_000)).await.unwrap();

        owner.send("PUT /shop?object-lock", &[], default_retention_xml(31)).await.fails(403, "AccessDenied");
        owner.send("PUT /shop?object-lock", &[], default_retention_xml(30)).await.ok();
        let longer = DefaultRetention { mode: LockMode::Governance, period: RetentionPeriod::Years(1) };
        let lower = RetentionLimit { seconds: DAY_SECONDS };
        for conflict in [BucketChange::ObjectLock(Some(longer)), BucketChange::RetentionMax(Some(lower))] {
            let refused = BucketCalls::new(&client).change("shop", &conflict.into()).await;
            assert!(matches!(refused, Err(Error::Invalid(_))), "{refused:?}");
        }
        assert_eq!(BucketCalls::new(&client).list(None).await.unwrap().len(), 1);

        change(&client, BucketChange::RetentionMax(None)).await;
        owner.send("PUT /shop/b", &FOR_EVER, "").await.fails(403, "AccessDenied");
        owner.send("PUT /shop/b", &[("x-amz-object-lock-mode", "GOVERNANCE"), FOR_EVER[1]], "").await.ok();
        owner.send("PUT /shop?object-lock", &[], default_retention_xml(367)).await.fails(403, "AccessDenied");
        owner.send("PUT /shop?object-lock", &[], default_retention_xml(366)).await.ok();
        let longest = DefaultRetention { mode: LockMode::Compliance, period: RetentionPeriod::Years(9) };
        change(&client, BucketChange::ObjectLock(Some(longest))).await;
        owner.send("PUT /shop?tagging", &[], tagging("k", "v")).await.ok();
    });
}

/// Catches: a route on which a writer undoes what an administrator has set; a group that does not know the pin; a refusal after
/// half of the work.
#[test]
fn no_route_lets_a_writer_weaken_a_pinned_bucket() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, "86400000").await;
        let client = store.client();
        let protections = vec![
            BucketChange::Versioning(true),
            BucketChange::ObjectLock(None),
            BucketChange::Lifecycle(vec![LifecycleRule::keeping_versions(30)]),
            BucketChange::PublicBlock(Some(PublicAccessBlock::ALL)),
        ];
        BucketCalls::new(&client).change("shop", &protections.into()).await.unwrap();
        let token =
            client.admin().add_s3_user(&user("app", UserRole::Write, "shop/")).await.unwrap().reveal();
        let app = store.s3(1).as_user("app", &token);
        let lifecycle = rule(
            "<Prefix/><NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>",
        );
        let mut refused = vec![
            ("PUT /shop?object-lock".to_owned(), default_retention_xml(1)),
            ("PUT /shop?lifecycle".into(), lifecycle),
            ("DELETE /shop?lifecycle".into(), String::new()),
            ("PUT /shop?publicAccessBlock".into(), "<PublicAccessBlockConfiguration/>".into()),
            ("DELETE /shop?publicAccessBlock".into(), String::new()),
        ];
        for name in ["near", "far/a"] {
            let old = put(&app, name, "1").await;
            put(&app, name, "2").await;
            let of_old = |selector: &str| format!("/shop/{name}?{selector}versionId={old}");
            refused.push((format!("PUT {}", of_old("tagging&")), tagging("k", "v")));
            refused.push((
                format!("PUT {}", of_old("legal-hold&")),
                "<LegalHold><Status>OFF</Status></LegalHold>".into(),
            ));
            refused.push((format!("DELETE {}", of_old("")), String::new()));
        }
        let before = (listed(&client, BrowseVersions::prefix("shop/")).await, settings(&client).await);
        set_versioning(&app, "Enabled").await.ok();
        for (request, body) in &refused {
            let answer = app.send(request, &[], body.clone()).await.fails(403, "AccessDenied");
            assert!(
                answer.text().contains("kvadmin bucket set shop --unpin"),
                "{request}: {}",
                answer.text()
            );
        }
        let json = [("content-type", "application/json")];
        for option in ["unpin", "no_block_public"] {
            let body = format!(r#"{{"{option}": true, "yes": true}}"#);
            assert_eq!(
                app.for_native_api().send("POST /shop/?set-bucket", &json, body).await.status,
                403,
                "{option}"
            );
        }
        assert_eq!((listed(&client, BrowseVersions::prefix("shop/")).await, settings(&client).await), before);

        change(&client, BucketChange::Unpin).await;
        for (request, body) in refused {
            app.send(&request, &[], body).await.ok();
        }
    });
}

/// Catches: a pin that keeps Terraform from destroying its own bucket; a refused deletion that removes the marker; a user who
/// may bypass governance, but cannot remove a version.
#[test]
fn writer_destroys_only_the_bucket_that_it_has_set_up() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let app = crate::buckets::writer(&node, 1, "app", "shop/").await;
        let block = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
        set_versioning(&app, "Enabled").await.ok();
        app.send("PUT /shop?publicAccessBlock", &[], block).await.ok();
        app.ask(&format!("DELETE /shop/a?versionId={}", put(&app, "a", "1").await)).await.ok();
        set_versioning(&app, "Suspended").await.ok();
        app.ask("DELETE /shop").await.ok();

        app.ask("PUT /shop").await.ok();
        set_versioning(&app, "Enabled").await.ok();
        change(&client, BucketChange::Versioning(true)).await;
        app.ask("DELETE /shop").await.fails(403, "AccessDenied");
        assert!(client.exists("shop/").await.unwrap());
        set_versioning(&app, "Suspended").await.fails(403, "AccessDenied");
        let removal = format!("DELETE /shop/a?versionId={}", put(&app, "a", "1").await);
        app.ask(&removal).await.fails(403, "AccessDenied");
        let bypass = UserChange { bypasses_governance: Some(true), ..UserChange::default() };
        client.admin().change_user("app", &bypass).await.unwrap();
        app.ask(&removal).await.ok();
        set_versioning(&app, "Suspended").await.fails(403, "AccessDenied");
    });
}

/// Catches: a group that does not know the limits; a restored first group that lifts them in all groups.
#[test]
fn limits_hold_in_each_group_and_outlast_the_restore_of_the_first() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        set_versioning(&store.s3(1), "Enabled").await.ok();
        change(&store.client(), BucketChange::ObjectLock(None)).await;
        let first = store.group(1).ids()[0];
        let token = store
            .client()
            .admin()
            .add_s3_user(&user("app", UserRole::Write, "shop/"))
            .await
            .unwrap()
            .reveal();
        store.cluster(1).terminate(first).await;
        let copy = store.cluster(1).disk(first).backup();
        store.cluster(1).launch(first).await;
        let limit = UserChange { is_objects_only: Some(true), ..UserChange::default() };
        store.client().admin().change_user("app", &limit).await.unwrap();
        change(&store.client(), MONTH).await;
        let check = async |app: &S3Client| {
            for name in ["near", "far/a"] {
                let id = put(app, name, "1").await;
                app.ask(&format!("DELETE /shop/{name}?versionId={id}")).await.fails(403, "AccessDenied");
                app.send(&format!("PUT /shop/{name}"), &FOR_EVER, "").await.fails(403, "AccessDenied");
            }
        };
        check(&store.s3(1).as_user("app", &token)).await;
        store.cluster(1).restore_as_new(&copy).await;
        let admin = store.client().admin();
        let attach = RangeCommand::Attach { addresses: [].into(), lost: [].into(), accepts_loss: false };
        admin.change_ranges(attach).await.unwrap();
        check(&store.s3(1).as_user("app", &token)).await;
    });
}
