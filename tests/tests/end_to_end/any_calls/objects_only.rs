//! The generated calls, sent with the token of an objects-only user.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::TryStreamExt as _;
use kv_api::admin::AdminRequest;
use kv_api::buckets::{BucketChange, DAY_SECONDS, RetentionLimit};
use kv_api::kv::KvRequest;
use kv_api::transport::{Service, TcpDialer};
use kv_api::versions::{ObjectVersion, VersionEdit};
use kv_client::manage::UserExtras;
use kv_client::{BrowseVersions, BucketCalls, Client, User, UserRole, VersionCalls};
use kv_tests::calls::open;
use kv_tests::{Node, seed};
use parking_lot::Mutex;
use tokio::task::block_in_place;

use super::arguments::{ArgumentPools, OwnPlaces};
use super::calls::AnyCall as _;
use super::tally::CallTally;
use super::{Search, call, mute_address, stop, versions};

/// Buckets of the keys that the calls name.
const BUCKETS: [&str; 2] = ["a", "v"];
const KEYS: [&str; 5] = ["a/1", "a/2", "v/a", "v/a\0", "v/b/c"];
const ROUNDS: usize = 5;
const CALLS_PER_ROUND: usize = 200;

async fn all_versions(client: &Client) -> Vec<ObjectVersion> {
    let mut found = Vec::new();
    for bucket in BUCKETS {
        let listed = VersionCalls::new(client).list(BrowseVersions::prefix(format!("{bucket}/")));
        found.extend(listed.try_collect::<Vec<_>>().await.unwrap());
    }
    found
}

/// Catches: a request, also a new kind, by which such a user removes or unlocks a version, locks one for ever, or changes a setting.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_request_of_an_objects_only_user_destroys_a_version() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = block_in_place(|| Node::start(&data));
    let addresses = vec![node.listen.clone(), mute_address().await, mute_address().await];
    let mut pools =
        ArgumentPools::new(seed(), OwnPlaces { checkpoints: dir.path().join("copies"), data, addresses });
    let client = node.client();
    for key in KEYS {
        client.put(key, "before versioning").await.unwrap();
    }
    client.put("v/", "value of the marker").await.unwrap();
    let limit = BucketChange::RetentionMax(Some(RetentionLimit { seconds: DAY_SECONDS }));
    let edit = vec![BucketChange::Versioning(true), BucketChange::ObjectLock(None), limit].into();
    for bucket in BUCKETS {
        BucketCalls::new(&client).change(bucket, &edit).await.unwrap();
    }
    for key in KEYS {
        let id = client.put(key, "held").await.unwrap();
        VersionCalls::new(&client).edit(key.into(), id, VersionEdit::Hold(true)).await.unwrap();
        pools.revisions.insert(key.into(), id);
    }
    let user = User { name: "app".into(), role: UserRole::Write, prefixes: Vec::new() };
    let extras = UserExtras { objects_only: true, ..UserExtras::default() };
    let token = client.admin().add_with_new_token(&user, extras).await.unwrap();
    let kv = open(&TcpDialer, &node.listen, Service::KV, Some(token.clone())).await;
    let admin = open(&TcpDialer, &node.listen, Service::ADMIN, Some(token)).await;
    let settings = async || {
        let listed = BucketCalls::new(&client).list(None).await.unwrap();
        Vec::from_iter(listed.into_iter().map(|bucket| bucket.settings))
    };
    let first_settings = settings().await;

    let search = Arc::new(Mutex::new(Search {
        pools,
        tally: CallTally::default(),
        calls: 0,
        recent: VecDeque::new(),
    }));
    for _ in 0..ROUNDS {
        let before = all_versions(&client).await;
        for _ in 0..CALLS_PER_ROUND {
            call(&search, &kv, KvRequest::generate).await.unwrap();
            call(&search, &kv, |pools, _| versions::request(pools)).await.unwrap();
            call(&search, &admin, AdminRequest::generate).await.unwrap();
        }
        let after = all_versions(&client).await;
        for old in &before {
            let remains = |new: &ObjectVersion| {
                (&new.stored.key, new.facts.id, new.stored.value_bytes)
                    == (&old.stored.key, old.facts.id, old.stored.value_bytes)
                    && (new.facts.lock.has_legal_hold || !old.facts.lock.has_legal_hold)
                    && (old.facts.is_current() || new.stored.attributes == old.stored.attributes)
            };
            assert!(after.iter().any(remains), "{old:?} is lost or changed");
        }
        // The calls name only dates in 1970, and after 2100.
        assert!(
            after.iter().all(|new| new.facts.lock.retention.is_none_or(|it| it.until < DAY_SECONDS)),
            "{after:#?}"
        );
        assert_eq!(settings().await, first_settings);
    }
    assert!(
        all_versions(&client).await.len() > 2 * KEYS.len() + 1,
        "no write has succeeded:\n{}",
        search.lock().tally
    );
    let is_clean = true;
    stop(node, is_clean);
}
