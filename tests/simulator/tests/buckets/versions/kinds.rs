//! Kinds of changes in a bucket that keeps versions.

use futures::TryStreamExt as _;
use kv_client::ChangeKind::{Amendment, DeleteMarker, Put, VersionRemoved};
use kv_client::{Batch, Scan};
use kv_simulator::simulate;

use super::{id_in, locked_shop, put, set_versioning, versioned_shop};
use crate::buckets::tagging;
use crate::changes::{next_change, watch_from_now};
use crate::watch::wait_for_waiting;

/// Catches: a wrong kind or version id; a change of an old version that wakes no detailed watch, or reaches a plain one.
#[test]
fn each_change_names_its_kind_and_version() {
    simulate(async |world| {
        let (node, s3) = locked_shop(world.nodes(1)).await;
        let client = node.client();
        let (mut watch, position) = watch_from_now(&client, "shop/").await;
        let mut of_keys = Vec::new();
        let mut expect = async |kind, id: &str, is_old_version: bool| {
            let next = next_change(&mut watch).await;
            let id = u64::from_str_radix(id, 16).ok();
            assert_eq!((next.kind, next.version_id, next.is_old_version), (kind, id, is_old_version));
            of_keys.extend((!is_old_version).then_some(next.change));
        };
        let old = put(&s3, "a", "old").await;
        expect(Put, &old, false).await;
        let new = put(&s3, "a", "newer").await;
        expect(Put, &new, false).await;
        for (id, is_old) in [(&old, true), (&new, false)] {
            let tag = async {
                wait_for_waiting(&node, 1).await;
                s3.send(&format!("PUT /shop/a?tagging&versionId={id}"), &[], tagging("k", "v")).await.ok();
            };
            tokio::join!(expect(Amendment, id, is_old), tag);
        }
        let hold = "<LegalHold><Status>ON</Status></LegalHold>";
        s3.send("PUT /shop/a?legal-hold", &[], hold).await.ok();
        expect(Amendment, &new, false).await;
        let marker = id_in(s3.ask("DELETE /shop/a").await);
        expect(DeleteMarker, &marker, false).await;
        for (id, is_old) in [(&old, true), (&marker, false)] {
            s3.ask(&format!("DELETE /shop/a?versionId={id}")).await.ok();
            expect(VersionRemoved, id, is_old).await;
        }
        let first =
            client.commit(Batch::new().put("shop/b", "1").delete("shop/b").put("shop/b", "2")).await.unwrap();
        for (revision, kind) in (first..).zip([Put, DeleteMarker, Put]) {
            expect(kind, &format!("{revision:x}"), false).await;
        }
        let plain = client.resume_at(Scan::prefix("shop/").limit(of_keys.len() as u64), &position);
        assert_eq!(plain.try_collect().await, Ok(of_keys.clone()));
        // The removal of the marker has uncovered a value.
        assert_eq!(of_keys[5].put.as_ref().map(|put| put.value_bytes), Some(5));
    });
}

/// Catches: an id of a null version by which no client finds it.
#[test]
fn null_version_has_the_id_0() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        set_versioning(&s3, "Suspended").await.ok();
        let (mut watch, _) = watch_from_now(&node.client(), "shop/").await;
        for (request, kind) in [
            ("PUT /shop/a", Put),
            ("DELETE /shop/a", DeleteMarker),
            ("DELETE /shop/a?versionId=null", VersionRemoved),
            ("PUT /shop/a", Put),
            ("DELETE /shop/a?versionId=null", VersionRemoved),
            ("PUT /shop/a", Put),
        ] {
            s3.ask(request).await.ok();
            let next = next_change(&mut watch).await;
            assert_eq!((next.kind, next.version_id), (kind, Some(0)), "{request}");
        }
        // This removal moves the null version, but is not its own.
        set_versioning(&s3, "Enabled").await.ok();
        let marker = id_in(s3.ask("DELETE /shop/a").await);
        s3.ask(&format!("DELETE /shop/a?versionId={marker}")).await.ok();
        for kind in [DeleteMarker, VersionRemoved] {
            let next = next_change(&mut watch).await;
            assert_eq!((next.kind, next.version_id), (kind, u64::from_str_radix(&marker, 16).ok()));
        }
    });
}
