//! Retention and legal hold.

use std::time::Duration;

use kv_api::versions::{LockMode, ObjectLock, ObjectRetention, VersionEdit, VersionTerms};
use kv_client::manage::UserExtras;
use kv_client::{Batch, BucketCalls, Cause, UserRole};
use kv_simulator::simulate;
use kv_tests::s3::complete;
use kv_tests::wait;
use tokio::time::Instant;

use super::*;
use crate::buckets::writer;
use crate::users::user;

const BYPASS: [(&str, &str); 1] = [("x-amz-bypass-governance-retention", "true")];

fn retained(mode: &str) -> [(&str, &str); 2] {
    [("x-amz-object-lock-mode", mode), ("x-amz-object-lock-retain-until-date", "2200-01-01T00:00:00.000Z")]
}

/// Catches: a bypass by the header alone, or by the right alone; a lock that fails the other objects of a request.
#[test]
fn governance_yields_only_to_a_user_who_may_bypass_it_and_asks() {
    simulate(async |world| {
        let (node, admin) = locked_shop(world.nodes(1)).await;
        change(&node.client(), BucketChange::Unpin).await;
        let strict = id_in(admin.send("PUT /shop/a", &retained("COMPLIANCE"), "strict").await);
        admin
            .send(&format!("DELETE /shop/a?versionId={strict}"), &BYPASS, "")
            .await
            .fails(403, "AccessDenied");
        let plain = writer(&node, 1, "plain", "shop/").await;
        let extras = UserExtras { s3: true, bypass_governance: true, objects_only: false };
        let secret =
            node.client().admin().add_with_new_token(&user("boss", UserRole::Write, "shop/"), extras).await;
        let boss = admin.as_user("boss", &secret.unwrap().reveal());
        let users = node.client().admin().listed_users().await.unwrap();
        assert!(
            users
                .iter()
                .filter(|listed| listed.bypass_governance)
                .map(|listed| &listed.user.name)
                .eq(["boss"])
        );
        let governed = id_in(plain.send("PUT /shop/a", &retained("GOVERNANCE"), "governed").await);
        let held = id_in(plain.send("PUT /shop/a", &[("x-amz-object-lock-legal-hold", "ON")], "held").await);
        for (s3, headers, id) in
            [(&plain, &BYPASS[..], &governed), (&boss, &[], &governed), (&boss, &BYPASS, &strict)]
        {
            s3.send(&format!("DELETE /shop/a?versionId={id}"), headers, "").await.fails(403, "AccessDenied");
            s3.send(&format!("PUT /shop/a?retention&versionId={id}"), headers, "<Retention/>")
                .await
                .fails(403, "AccessDenied");
        }
        let remove = format!("DELETE /shop/a?versionId={governed}");
        assert!(
            plain.send(&remove, &BYPASS, "").await.text().contains("user plain lacks the right to bypass")
        );
        assert!(!plain.ask(&remove).await.text().contains("lacks the right"));
        let objects = [&held, &governed, &strict]
            .map(|id| format!("<Object><Key>a</Key><VersionId>{id}</VersionId></Object>"));
        let delete_all = async || {
            boss.send("POST /shop?delete", &BYPASS, format!("<Delete>{}</Delete>", objects.concat())).await
        };
        assert_eq!(delete_all().await.ok().fields("Code"), ["AccessDenied"; 2]);
        assert_eq!(history(&node.client(), "shop/a").await, ["held", "strict"]);
        plain.send("PUT /shop/a?legal-hold", &[], "<LegalHold><Status>OFF</Status></LegalHold>").await.ok();
        delete_all().await.ok();
        assert_eq!(history(&node.client(), "shop/a").await, ["strict"]);
    });
}

/// Catches: a lock that ends through a hidden key, or through a change of the settings.
#[test]
fn no_native_call_removes_a_locked_version() {
    simulate(async |world| {
        let (node, _) = locked_shop(world.nodes(1)).await;
        let client = node.client();
        client.put("time", "").await.unwrap();
        let begun = Instant::now();
        let until = client.info("time").await.unwrap().unwrap().written_at.unwrap() + 21;
        let lock = ObjectLock {
            retention: Some(ObjectRetention { mode: LockMode::Compliance, until }),
            has_legal_hold: false,
        };
        let id =
            client.commit(Batch::new().put("shop/a", "1").stamped(VersionTerms::Locked(lock))).await.unwrap();
        client.delete_range(kv_client::Scan::all()).await.unwrap();
        for hidden in [kv_lsm::keeping::kept_key(b"shop/a", id), kv_vlog::KEEP_RULES_KEY.into()] {
            assert!(client.get(hidden.clone()).await.is_err() && client.delete(hidden).await.is_err());
        }
        change(&client, BucketChange::Reset).await;
        for changes in [
            vec![BucketChange::Versioning(false)],
            vec![BucketChange::Delete],
            vec![BucketChange::Delete, BucketChange::Versioning(true)],
        ] {
            assert!(BucketCalls::new(&client).change("shop", &changes.into()).await.is_err());
        }
        let remove = async || {
            VersionCalls::new(&client)
                .edit("shop/a".into(), id, VersionEdit::Remove { bypasses_governance: true })
                .await
        };
        assert_eq!(remove().await.unwrap_err().cause(), Some(Cause::VersionLocked));
        assert_eq!(history(&client, "shop/a").await, ["-", "1"]);
        wait().until(remove, Result::is_ok).await.unwrap();
        assert!(begun.elapsed() > Duration::from_secs(19));
    });
}

/// Catches: a write that reports success, and drops its lock.
#[test]
fn each_kind_of_write_gets_its_lock_or_fails() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let lock = retained("COMPLIANCE");
        s3.send("PUT /shop/a", &lock, "").await.fails(400, "InvalidRequest");
        s3.send("PUT /shop", &[("x-amz-bucket-object-lock-enabled", "true")], "")
            .await
            .fails(400, "InvalidRequest");
        let setting = |years| {
            format!(
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
             <Mode>GOVERNANCE</Mode><Years>{years}</Years></DefaultRetention></Rule></ObjectLockConfiguration>"
            )
        };
        s3.send("PUT /shop?object-lock", &[], setting(101)).await.fails(400, "InvalidRetentionPeriod");
        s3.send("PUT /shop?object-lock", &[], setting(100)).await.ok();
        s3.send("PUT /shop/a", &lock[..1], "").await.fails(400, "InvalidArgument");
        node.client().put("shop/copy", "1").await.unwrap();
        assert_eq!(s3.ask("GET /shop/copy?retention").await.fields("Mode"), ["GOVERNANCE"]);
        s3.send("PUT /shop/copy", &[lock[0], lock[1], ("x-amz-copy-source", "shop/copy")], "").await.ok();
        let begun = s3.send("POST /shop/joined?uploads", &lock, "").await.ok();
        let upload = format!("/shop/joined?uploadId={}", begun.fields("UploadId")[0]);
        let etag = s3.send(&format!("PUT {upload}&partNumber=1"), &[], "1").await.etag();
        complete(&s3, &upload, &[(1, &etag)]).await.ok();
        let fields = [("bucket", "shop"), ("key", "form"), lock[0], lock[1]];
        let form =
            s3.form(&fields.map(|(name, text)| format!("{{{name:?}: {text:?}}}")).join(","), &fields, b"1");
        node.http(1)
            .send("POST /shop", &[("content-type", "multipart/form-data; boundary=BOUNDARY")], form)
            .await
            .ok();
        for name in ["copy", "joined", "form"] {
            let answer = s3.ask(&format!("GET /shop/{name}")).await.ok();
            assert_eq!(lock.map(|(header, _)| (header, answer.header(header).unwrap())), lock, "{name}");
        }
    });
}
