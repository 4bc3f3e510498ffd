//! The audit log.

use std::time::Duration;

use kv_api::buckets::BucketChange;
use kv_api::versions::{VersionEdit, parse_id};
use kv_client::{Batch, BucketCalls, UserRole, VersionCalls};
use kv_simulator::{World, simulate};
use kv_tests::next_node;
use kv_tests::s3::S3Client;
use tokio::time::sleep;

use crate::s3::node_with_bucket;
use crate::users::user;

const DENIED: &str = "access denied user=";

/// Returns the lines of the audit log with all of these texts.
fn lines(world: &World, texts: &[&str]) -> Vec<String> {
    let is_wanted =
        |line: &&str| line.contains("kvnode::audit") && texts.iter().all(|text| line.contains(text));
    world.log().lines().filter(is_wanted).map(String::from).collect()
}

async fn put(s3: &S3Client, key: &str, headers: &[(&str, &str)]) -> String {
    let answer = s3.send(&format!("PUT /shop/{key}"), headers, "1").await.ok();
    answer.header("x-amz-version-id").unwrap().into()
}

fn deletes(objects: impl IntoIterator<Item = String>) -> String {
    let objects: String = objects.into_iter().map(|fields| format!("<Object>{fields}</Object>")).collect();
    format!("<Delete>{objects}</Delete>")
}

/// Catches: a refusal of a handler or of the gateway without a line; the address of the forwarding node in place of the
/// client's; a removal without a line; a line for a removal that was refused.
#[test]
fn refusals_and_removals_name_user_and_address_on_each_way() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let admin = cluster.client();
        let locks = vec![BucketChange::Versioning(true), BucketChange::ObjectLock(None), BucketChange::Unpin];
        BucketCalls::new(&admin).change("shop", &locks.into()).await.unwrap();
        let token = admin.admin().add_s3_user(&user("ann", UserRole::Write, "shop/")).await.unwrap().reveal();
        let client = world.client().endpoints(cluster.addresses()).token(&token).build().unwrap();

        client.commit(Batch::new().put("shop/own", "1").put("vault/native", "1")).await.unwrap_err();
        let first = lines(&world, &[DENIED, r#"key="vault/native""#]).remove(0);
        let address = first.split(' ').find(|field| field.starts_with("address=")).unwrap();
        let of_ann = |texts: &[&str]| lines(&world, &[texts, &[r#"user="ann""#, address]].concat()).len();
        BucketCalls::new(&client).change("shop", &BucketChange::Quota(Some(1)).into()).await.unwrap_err();
        assert_eq!(of_ann(&[DENIED, "Kv.change_bucket", "needs the role admin"]), 1);

        for node in [leader, next_node(leader)] {
            let s3 = cluster.s3(node).as_user("ann", &token);
            let bearer = format!("Bearer {token}");
            let foreign = format!("vault/{node}");
            cluster.http(node).send(&format!("PUT /{foreign}"), &[("authorization", &bearer)], "1").await;
            assert_eq!(of_ann(&[DENIED, "HTTP.PUT", &foreign]), 1);

            let names = ["a", "b", "free", "native"].map(|name| format!("{node}{name}"));
            let hold = [("x-amz-object-lock-legal-hold", "ON")];
            let mut ids = Vec::new();
            for (number, name) in names.iter().enumerate() {
                ids.push(put(&s3, name, if number < 2 { &hold } else { &[] }).await);
            }
            let objects =
                (0..3).map(|at| format!("<Key>{}</Key><VersionId>{}</VersionId>", names[at], ids[at]));
            s3.send("POST /shop?delete", &[], deletes(objects)).await.ok();
            let removal = VersionEdit::Remove { bypasses_governance: false };
            let key = format!("shop/{}", names[3]).into();
            VersionCalls::new(&client).edit(key, parse_id(&ids[3]).unwrap(), removal).await.unwrap();
            for (number, (name, id)) in names.iter().zip(&ids).enumerate() {
                let refusals = of_ann(&[DENIED, "S3.DeleteObjects", &format!(r#"key="shop/{name}""#)]);
                let removals = of_ann(&[&format!(r#"remove version {id} of shop/{name}" result="done""#)]);
                assert_eq!([refusals, removals], if number < 2 { [1, 0] } else { [0, 1] }, "{name}");
            }
            let off = "<LegalHold><Status>OFF</Status></LegalHold>";
            s3.send(&format!("PUT /shop/{}?legal-hold", names[0]), &[], off).await.ok();
            assert_eq!(of_ann(&[&format!("lift the legal hold of version {}", ids[0])]), 1);
        }
        assert!(!world.log().contains(&token[7..]), "a token is in the log");
    });
}

/// Catches: a flood that fills the disk, is not counted, or hides another user; wrong signatures that use up the lines of the
/// user whom they name.
#[test]
fn flood_is_counted_and_hides_no_other_sender() {
    simulate(async |world| {
        let (node, anonymous) = node_with_bucket(world.nodes(1)).await;
        let mut clients = Vec::new();
        for name in ["ann", "ben"] {
            let added = user(name, UserRole::Write, "shop/own/");
            let secret = node.client().admin().add_s3_user(&added).await.unwrap();
            clients.push(anonymous.as_user(name, &secret.reveal()));
        }
        for _ in 0..2 {
            let objects = (0..800).map(|number| format!("<Key>{number}</Key>"));
            clients[0].send("POST /shop?delete", &[], deletes(objects)).await.ok();
        }
        for _ in 0..120 {
            anonymous
                .as_user("ben", "wrong")
                .ask("GET /shop/own/a")
                .await
                .fails(403, "SignatureDoesNotMatch");
        }
        clients[1].ask("DELETE /shop/secret").await.fails(403, "AccessDenied");
        assert_eq!(lines(&world, &[DENIED, r#"user="ben""#, "shop/secret"]).len(), 1);
        let written = lines(&world, &[DENIED]).len();
        assert!((1_101..1_120).contains(&written), "{written}");
        let left_out = 1_721 - written;
        assert_eq!(node.metric(1, "kvnode_audit_lines_left_out_total") as usize, left_out);

        sleep(Duration::from_secs(11)).await;
        let reports = lines(&world, &["lines left out"]);
        let counts =
            reports.iter().map(|line| line.rsplit_once("lines=").unwrap().1.parse::<usize>().unwrap());
        assert_eq!(counts.sum::<usize>(), left_out, "{reports:?}");
    });
}
