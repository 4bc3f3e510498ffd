//! Single groups are restored from old backups, or start again without their data.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::ranges::{GroupId, KeySpan, RangeCommand, STILL_LOST, SpanSet};
use kv_api::versions::VersionChoice;
use kv_client::{Batch, BrowseVersions, Cause, Error, Expect, Scan, User, UserRole, VersionCalls};
use kv_simulator::{Backup, World, simulate};
use kv_tests::http::HttpClient;
use kv_tests::ranges::is_idle;
use kv_tests::wait;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::Groups;

const KEYS: [&str; 6] = ["a/1", "a/2", "b/1", "b/2", "c/1", "d/1"];

type Contents = BTreeMap<&'static str, Bytes>;

/// A store, and what it must answer.
struct ModelledStore {
    store: Groups,
    groups: GroupId,
    contents: Contents,
    users: BTreeSet<String>,
    /// Files of each group, its keys, and the contents of the store at that time.
    backups: BTreeMap<GroupId, (Backup, SpanSet, Contents)>,
}

fn cause<T>(result: Result<T, Error>) -> Option<Cause> {
    result.err().as_ref().and_then(Error::cause)
}

impl ModelledStore {
    async fn start(world: &World, groups: GroupId) -> Self {
        let store = Groups::start((0..groups).map(|_| world.nodes(1))).await;
        store.change(RangeCommand::Pause(true)).await;
        store.change(RangeCommand::AllowAll).await;
        Self { store, groups, contents: Contents::new(), users: BTreeSet::new(), backups: BTreeMap::new() }
    }

    async fn owned_by(&self, group: GroupId) -> SpanSet {
        self.store.wait_until(is_idle).await.groups[&group].clone().unwrap().owned
    }

    async fn write(&mut self, key: &'static str, value: Option<Bytes>) {
        match value {
            Some(value) => {
                self.store.put(key, value.clone()).await.unwrap();
                self.contents.insert(key, value);
            }
            None => {
                self.store.delete(key).await.unwrap();
                self.contents.remove(key);
            }
        }
    }

    async fn work(&mut self, rng: &mut StdRng) {
        let key = *KEYS.choose(rng).unwrap();
        match rng.random_range(0..8) {
            0..=2 => self.write(key, Some(rng.random::<u32>().to_string().into())).await,
            3 => self.write(key, None).await,
            4 if self.users.remove(&key[..1]) => {
                assert!(self.store.admin().remove_user(&key[..1]).await.unwrap())
            }
            4 => {
                let user = User { name: key[..1].into(), role: UserRole::Read, prefixes: Vec::new() };
                self.store.admin().add_user(&user).await.unwrap();
                self.users.insert(user.name);
            }
            _ => {
                self.store
                    .move_to(KeySpan::prefix(&key.as_bytes()[..2]), rng.random_range(1..=self.groups))
                    .await
            }
        }
    }

    async fn back_up(&mut self, group: GroupId) {
        let owned = self.owned_by(group).await;
        let node = self.store.group(group).ids()[0];
        let cluster = self.store.cluster(group);
        cluster.terminate(node).await;
        self.backups.insert(group, (cluster.disk(node).backup(), owned, self.contents.clone()));
        cluster.launch(node).await;
    }

    /// Replaces a group by its backup, or by nothing. Returns the keys that no group has then.
    async fn lose(&mut self, group: GroupId, uses_backup: bool) -> SpanSet {
        let owned = self.owned_by(group).await;
        let (files, kept, before) =
            self.backups.get(&group).filter(|_| uses_backup).cloned().unwrap_or_default();
        self.store.cluster(group).restore_as_new(&files).await;
        for key in
            KEYS.into_iter().filter(|key| owned.contains(key.as_bytes()) && kept.contains(key.as_bytes()))
        {
            self.contents.remove(key);
            self.contents.extend(before.get(key).map(|value| (key, value.clone())));
        }
        let own = self.store.client_at(group);
        wait()
            .until(async || cause(own.get("a/1").await), |cause| *cause == Some(Cause::GroupDetached))
            .await;
        assert_eq!(cause(own.put("stray", "1").await), Some(Cause::GroupDetached));
        let bearer = format!("Bearer {}", kv_tests::node_token());
        assert_eq!(
            self.store.http(group).send("GET /a/1", &[("authorization", &bearer)], "").await.status,
            503
        );
        owned.without(&kept)
    }

    async fn attach(&mut self, accepts_loss: bool) -> SpanSet {
        self.store.reconnect();
        let addresses =
            (2..=self.groups).map(|group| (group, self.store.group(group).addresses().remove(0))).collect();
        let command = RangeCommand::Attach { addresses, lost: BTreeSet::new(), accepts_loss };
        self.store.admin().change_ranges(command).await.unwrap()
    }

    /// No answer may tell that a lost key is missing.
    async fn check(&self, lost: &SpanSet) {
        let client = self.store.client();
        for key in KEYS {
            let found = client.get(key).await.map(|found| found.map(|value| value.bytes));
            if lost.contains(key.as_bytes()) {
                let versions = VersionCalls::new(&client);
                let causes = [
                    cause(found),
                    cause(client.delete(key).await),
                    cause(client.count(Scan::prefix(key)).await),
                    cause(client.admin().key_history(key.as_bytes(), 1).await),
                    cause(versions.info(key.into(), VersionChoice::Latest).await),
                    cause(versions.info(key.into(), VersionChoice::Id(1)).await),
                    cause(versions.list(BrowseVersions::key(key).at(u64::MAX)).try_next().await),
                    cause(versions.usage(key.into()).try_next().await),
                    cause(client.commit(Batch::new().check(key, Expect::Absent).put(key, "")).await),
                    cause(client.commit(Batch::new().check(key, Expect::Revision(1))).await),
                ];
                assert_eq!(causes, [Some(Cause::KeysLost); 10], "{key}");
            } else {
                assert_eq!(found.unwrap().as_ref(), self.contents.get(key), "{key}");
            }
        }
        let users = client.admin().users().await.unwrap();
        assert!(users.iter().map(|user| &user.name).eq(&self.users), "{users:?}");
    }
}

/// Catches: a lost key that is called missing; a deleted key or a removed user that returns; a write that an emptied group takes.
#[test]
fn lost_groups_never_give_a_wrong_answer() {
    simulate(async |world| {
        let mut rng = StdRng::seed_from_u64(world.seed());
        let mut model = ModelledStore::start(&world, rng.random_range(2..=3)).await;
        for _ in 0..3 {
            let group = rng.random_range(1..=model.groups);
            for step in 0..10 {
                model.work(&mut rng).await;
                if step == 4 && rng.random_ratio(3, 4) {
                    model.back_up(group).await;
                }
            }
            let lost = model.lose(group, rng.random_ratio(2, 3)).await;
            assert_eq!(model.attach(false).await, lost);
            model.check(&lost).await;
            if rng.random() {
                let node = model.store.group(group).ids()[0];
                model.store.cluster(group).kill(node);
                model.store.cluster(group).launch(node).await;
                assert_eq!(model.attach(false).await, lost);
                model.check(&lost).await;
            }
            if rng.random() {
                assert_eq!(model.attach(true).await, lost);
                model.contents.retain(|key, _| !lost.contains(key.as_bytes()));
            } else {
                for (key, value) in
                    model.contents.clone().into_iter().filter(|(key, _)| lost.contains(key.as_bytes()))
                {
                    let restore = Batch::new().check(key, STILL_LOST).put(key, value);
                    model.store.commit(restore.clone()).await.unwrap();
                    assert!(matches!(model.store.commit(restore).await, Err(Error::Refused { .. })));
                }
                model.store.change(RangeCommand::Restored(lost)).await;
            }
            model.check(&SpanSet::default()).await;
            assert_eq!(model.store.wait_until(is_idle).await.problems, []);
        }
    });
}

/// Catches: a restored group that serves keys before it has the current users.
#[test]
fn restored_group_never_accepts_a_removed_token() {
    simulate(async |world| {
        let mut model = ModelledStore::start(&world, 2).await;
        model.write("b/1", Some("secret".into())).await;
        model.store.move_to(KeySpan::prefix(b"b/"), 2).await;
        let user = User { name: "ann".into(), role: UserRole::Read, prefixes: Vec::new() };
        let bearer = format!("Bearer {}", model.store.admin().add_user(&user).await.unwrap().reveal());
        let read =
            async |http: &HttpClient| http.send("GET /b/1", &[("authorization", &bearer)], "").await.status;
        assert_eq!(read(&model.store.http(2)).await, 200);
        model.back_up(2).await;
        assert!(model.store.admin().remove_user("ann").await.unwrap());
        model.lose(2, true).await;
        let http = model.store.http(2);
        let first_answer = async {
            loop {
                match read(&http).await {
                    503 => {}
                    status => return status,
                }
            }
        };
        let (_, status) = tokio::join!(model.attach(false), first_answer);
        assert_eq!(status, 401);
    });
}

/// Catches: writes that an emptied group has acknowledged before the store found it, and that `attach` deletes without a word.
#[test]
fn keys_of_an_emptied_group_go_only_with_consent() {
    simulate(async |world| {
        let mut model = ModelledStore::start(&world, 2).await;
        model.write("a/1", Some("kept".into())).await;
        model.store.move_to(KeySpan::prefix(b"b/"), 2).await;
        model.store.cluster(1).kill_all();
        model.store.cluster(2).restore_as_new(&Backup::new()).await;
        let own = model.store.client_at(2);
        own.put("a/1", "stray").await.unwrap();
        model.store.cluster(1).launch_all().await;
        wait()
            .until(async || cause(own.get("a/1").await), |cause| *cause == Some(Cause::GroupDetached))
            .await;
        let addresses = [(2, model.store.group(2).addresses().remove(0))].into();
        let attach = RangeCommand::Attach { addresses, lost: BTreeSet::new(), accepts_loss: false };
        assert!(
            model
                .store
                .admin()
                .change_ranges(attach)
                .await
                .unwrap_err()
                .to_string()
                .contains("backup create")
        );
        assert_eq!(model.attach(true).await, KeySpan::prefix(b"b/").into());
        model.check(&SpanSet::default()).await;
    });
}

/// Catches: a bucket that fails as a whole because its first keys are lost; a lost object that S3 calls missing.
#[test]
fn bucket_with_lost_keys_stays_in_use() {
    simulate(async |world| {
        let mut model = ModelledStore::start(&world, 2).await;
        model.store.move_to(KeySpan { from: "shop/".into(), to: Some("shop/m".into()) }, 2).await;
        model.write("shop/", Some("".into())).await;
        model.lose(2, false).await;
        model.attach(false).await;
        let s3 = model.store.s3(1);
        for request in ["PUT /shop/a", "PUT /shop/z", "GET /shop/a", "DELETE /shop/z"] {
            s3.ask(request).await.ok();
        }
        let announced = [("expect", "100-continue"), ("content-length", "1")];
        assert_eq!(model.store.http(1).begin("PUT /shop/c", &announced).await.status().await, Some(100));
        assert_eq!(s3.ask("GET /shop/z").await.status, 404);
        assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop"]);
        assert_eq!(s3.ask("DELETE /shop/b?tagging").await.status, 503);
        assert_eq!(s3.send("PUT /shop/b", &[("if-none-match", "*")], "").await.status, 503);
    });
}

/// Catches: two groups at one address.
#[test]
fn emptied_group_cannot_be_added_as_another_one() {
    simulate(async |world| {
        let mut store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.cluster(2).restore_as_new(&Backup::new()).await;
        let again = RangeCommand::AddGroup(3, store.group(2).addresses().remove(0));
        let why = store.admin().change_ranges(again).await.unwrap_err().to_string();
        assert!(why.contains("group attach 2="), "{why}");
    });
}

/// Catches: revisions that fall behind those which a restore has skipped. The other groups would ignore each change of users.
#[test]
fn revisions_still_grow_when_a_restored_group_is_emptied() {
    simulate(async |world| {
        let mut model = ModelledStore::start(&world, 2).await;
        model.store.move_to(KeySpan::prefix(b"b/"), 2).await;
        for (group, key) in [(1, "a/1"), (2, "b/1"), (1, "a/1")] {
            model.back_up(group).await;
            let mut last = 0;
            for uses_backup in [true, false] {
                model.lose(group, uses_backup).await;
                model.attach(true).await;
                let revision = model.store.put(key, "").await.unwrap();
                assert!(std::mem::replace(&mut last, revision) < revision, "group {group}");
            }
        }
    });
}
