//! Versions that share the parts of a long value.

use kv_api::ranges::GroupId;
use kv_api::versions::{NULL_ID, VersionEdit, VersionFacts, VersionTerms, parse_id};
use kv_client::{Attributes, Batch, Cause, Error, UserRole};
use kv_simulator::simulate;
use kv_tests::{next_node, noise, wait};

use super::faults::{locked_groups, move_far_to};
use super::*;
use crate::ranges::Groups;
use crate::users::user;

/// Length of a value. It has 10 parts.
const LONG_BYTES: usize = 40_000;

/// Puts a long value, and gives it new metadata so many times. Returns the values of these versions.
async fn put_with_changes(s3: &S3Client, name: &str, seed: u64, changes: usize) -> Vec<Bytes> {
    let value = Bytes::from(noise(seed, LONG_BYTES));
    put(s3, name, value.clone()).await;
    for _ in 0..changes {
        set_metadata(s3, name).await;
    }
    vec![value; 1 + changes]
}

/// Returns the number of long values that the keys of a group weigh, if it has any.
async fn weight_of(store: &Groups, group: GroupId) -> u64 {
    let values = async || {
        let status = store.status().await;
        status.groups[&group].as_ref().ok().and_then(|group| group.live_bytes).unwrap_or(0)
            / LONG_BYTES as u64
    };
    wait().until(values, |values| *values > 0).await
}

/// Catches: a move that stores the parts of each version, also of one that is written meanwhile; a planner that counts them so.
#[test]
fn move_stores_and_weighs_each_part_once() {
    simulate(async |world| {
        let store = locked_groups(&world, [1, 1]).await;
        let (s3, client) = (store.s3(1), store.client());
        // More than a page may join.
        let mut busy = put_with_changes(&s3, "far/busy", 1, 20).await;
        let mut deleted = put_with_changes(&s3, "far/deleted", 2, 2).await;
        deleted.extend(put_with_changes(&s3, "far/deleted", 3, 2).await);
        client.delete("shop/far/deleted").await.unwrap();
        deleted.push("-".into());
        deleted.reverse();
        for group in [2, 1] {
            let changing = async {
                for _ in 0..8 {
                    set_metadata(&s3, "far/busy").await;
                    busy.push(busy[0].clone());
                }
            };
            tokio::join!(move_far_to(&store, group), changing);
            assert_eq!(weight_of(&store, group).await, 3);
            assert!(history(&client, "shop/far/busy").await == busy);
            assert!(history(&client, "shop/far/deleted").await == deleted);
        }
    });
}

/// Catches: a round that fails at its end, because a part has arrived for only one of its versions.
#[test]
fn rebuild_needs_one_round() {
    simulate(async |world| {
        let (cluster, s3) = versioned_shop(world.nodes(3).setting("limits.value_bytes_max", "4KiB")).await;
        let mut versions = put_with_changes(&s3, "a", 1, 4).await;
        put(&s3, "a", "new").await;
        versions.insert(0, "new".into());
        let leader = cluster.leader().await;
        cluster.client().admin().rebuild_node(next_node(leader)).await.unwrap();
        assert_eq!(world.log().matches("a round of a transfer begins").count(), 1);
        assert!(history(&cluster.client_of(next_node(leader)), "shop/a").await == versions);
        cluster.stop().await;
    });
}

/// Catches: a restored version that copies its parts, or loses them with the version that had them first; a refusal that a
/// client cannot tell from a failure.
#[test]
fn administrator_puts_the_parts_of_an_old_version() {
    simulate(async |world| {
        let (cluster, s3) = versioned_shop(world.nodes(3).setting("limits.value_bytes_max", "4KiB")).await;
        let client = cluster.client();
        let long = Bytes::from(noise(1, LONG_BYTES));
        let first = parse_id(&put(&s3, "a", long.clone()).await).unwrap();
        let short = parse_id(&put(&s3, "a", "short").await).unwrap();
        let parts_of = |id| Batch::new().put_parts_of("shop/a".into(), id);
        let facts = VersionFacts { id: first - 1, ..VersionFacts::default() };
        let attributes = Attributes::new().with_metadata("mode", "600");
        let restored = VersionTerms::Restored { facts, written_at: Some(7) };
        client.commit(parts_of(first).described(attributes.encode()).stamped(restored)).await.unwrap();
        let removal = VersionEdit::Remove { bypasses_governance: false };
        client.commit(Batch::new().edit_version("shop/a".into(), first, removal)).await.unwrap();
        client.commit(parts_of(facts.id)).await.unwrap();
        for id in cluster.ids() {
            let expected = [long.clone(), "short".into(), long.clone()];
            assert!(history(&cluster.client_of(id), "shop/a").await == expected);
        }
        let oldest = listed(&client, BrowseVersions::key("shop/a")).await.pop().unwrap();
        assert_eq!((oldest.facts.id, oldest.stored.written_at), (facts.id, Some(7)));
        assert_eq!(Attributes::decode(&oldest.stored.attributes).unwrap().metadata("mode"), Some("600"));
        for id in [first, short, NULL_ID] {
            assert_eq!(client.commit(parts_of(id)).await.unwrap_err().cause(), Some(Cause::NoSuchVersion));
        }
        let token = client.admin().add_user(&user("ann", UserRole::Write, "shop/")).await.unwrap().reveal();
        let writer = world.client().endpoints(cluster.addresses()).token(token).build().unwrap();
        assert!(matches!(writer.commit(parts_of(facts.id)).await, Err(Error::Denied(_))));
        cluster.stop().await;
    });
}
