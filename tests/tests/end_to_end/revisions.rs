//! A revision names one value for ever: through restores, repairs, recoveries and started checkpoints.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use futures::TryStreamExt as _;
use kv_client::{CasOutcome, Client, Error, Expect, Revision, Scan};
use kv_tests::{Cluster, IDS, Launch, NO_NODE, Node, files, kvadmin, programs, seed};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const KEY: &str = "doc";

/// All revisions that any history has given out, each with its value.
#[derive(Default)]
struct Seen(BTreeMap<Revision, String>);

impl Seen {
    /// Writes values that no history had before. Returns their revisions.
    async fn write(&mut self, client: &Client, count: usize) -> Vec<Revision> {
        let mut revisions = Vec::new();
        for _ in 0..count {
            let value = format!("value {}", self.0.len());
            let revision = client.put(KEY, value.clone()).await.unwrap();
            assert!(revision < 1 << 53, "JSON rounds {revision}");
            assert_eq!(self.0.insert(revision, value), None, "revision {revision} is used again");
            revisions.push(revision);
        }
        revisions
    }

    /// Checks that each revision reads as its own value or not at all, and that only the current one matches.
    async fn check(&self, client: &Client) {
        let current = client.get(KEY).await.unwrap().unwrap();
        assert_eq!(current.bytes, self.0[&current.revision]);
        for (revision, value) in &self.0 {
            match client.get_at(KEY, *revision).await {
                Ok(found) => assert_eq!(found.unwrap().bytes, *value, "at revision {revision}"),
                Err(error) => {
                    assert!(matches!(error, Error::Compacted { .. } | Error::Invalid(_)), "{error}");
                    let swapped = client.compare_and_set(KEY, Expect::Revision(*revision), "stale").await;
                    assert!(!matches!(swapped.unwrap(), CasOutcome::Done { .. }), "{revision} matches");
                }
            }
        }
        let keys: Vec<_> = client.scan(Scan::all().keys_only()).try_collect().await.unwrap();
        assert_eq!(keys.iter().map(|item| &item.key).collect::<Vec<_>>(), [KEY]);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Ways to go back to an earlier state.
#[derive(Clone, Copy, Debug)]
enum Way {
    Restore,
    Repair,
    Recover,
    Checkpoint,
}

impl Way {
    /// Saves the state of the node in `saved`.
    fn save(self, node: &Node, saved: &Path) {
        match self {
            Self::Restore => node.kvadmin(["backup", "create", text(saved), "--init"]),
            _ => node.kvadmin(["checkpoint", text(saved)]),
        }
        .expect_code(0);
    }

    /// Creates the data directory `new` from `saved`.
    fn go_back(self, saved: &Path, new: &Path) {
        let (from, to) = (text(saved), text(new));
        let arguments = match self {
            Self::Restore => vec!["restore", from, "--data-dir", to],
            Self::Repair => vec!["repair", from, "--into", to, "--whole-log"],
            Self::Recover => vec!["recover", "apply", "--data-dir", from, "--into", to],
            Self::Checkpoint => {
                files::make_dir(new, 0o700);
                let copy = |name: String| files::write(&new.join(&name), &files::read(&saved.join(&name)));
                return files::names(saved).into_iter().for_each(copy);
            }
        };
        kvadmin(NO_NODE, arguments).expect_code(0);
    }
}

/// Catches: a history that continues at the last entry of its copy, or at the same entry for each use of one copy; a
/// fencing token that falls; a read of a lost revision that returns the value of the copy; a skip at each start.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn no_way_back_uses_a_revision_again() {
    let mut rng = StdRng::seed_from_u64(seed());
    let dir = tempfile::tempdir().unwrap();
    let mut paths = (0..).map(|number| dir.path().join(format!("dir{number}")));
    let keep_versions = [0, 1_000][rng.random_range(0..2)];
    let start = |data: &PathBuf| Launch::new(data).setting("engine.keep_versions", keep_versions).start();
    let mut ways = [Way::Restore, Way::Repair, Way::Recover, Way::Checkpoint];
    ways.shuffle(&mut rng);
    let mut node = start(&paths.next().unwrap());
    let mut seen = Seen::default();
    for way in ways {
        let in_copy = *seen.write(&node.client(), rng.random_range(1..4)).await.last().unwrap();
        let saved = paths.next().unwrap();
        way.save(&node, &saved);
        let lost = *seen.write(&node.client(), 12).await.last().unwrap();
        for _ in 0..2 {
            node.kill();
            let data = paths.next().unwrap();
            way.go_back(&saved, &data);
            node = start(&data);
            assert_eq!(node.client().get(KEY).await.unwrap().unwrap().revision, in_copy, "{way:?}");
            seen.check(&node.client()).await;
            let written = seen.write(&node.client(), 12).await;
            assert!(written[0] > lost, "{way:?}: a fencing token falls");
            node.kill();
            node = start(&data);
            seen.check(&node.client()).await;
            let next = seen.write(&node.client(), 1).await[0];
            assert!((next - written[11]) >> 16 < 10_000, "{way:?}: a restart skips revisions");
        }
    }
    let data = node.dir.clone();
    node.terminate().expect_code(0);
    let report = kvadmin(NO_NODE, ["-o", "json", "check", "--data-dir", text(&data)]).json_with_code(0);
    assert_eq!((&report["keys"], report["problems"].as_array()), (&1.into(), Some(&Vec::new())));
}

/// Catches: a member that joins a restored node, and then answers a lost revision with the value of the backup; a watcher
/// that misses the loss.
#[tokio::test(flavor = "multi_thread")]
async fn new_member_of_a_restored_node_refuses_lost_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let [old, saved, restored, joined] =
        ["old", "saved", "restored", "joined"].map(|name| dir.path().join(name));
    let (node, mut seen) = (Node::start(&old), Seen::default());
    seen.write(&node.client(), 1).await;
    Way::Restore.save(&node, &saved);
    let lost = seen.write(&node.client(), 3).await[0].to_string();
    node.kill();
    Way::Restore.go_back(&saved, &restored);
    let first = Node::start(&restored);
    let second = Launch::new(&joined).setting("node_id", 2).arg(format!("--join={}", first.listen)).start();
    for node in [&first, &second] {
        seen.check(&node.client()).await;
        let watched = node.kvadmin(["watch", "--after", &lost, "--limit", "1"]);
        assert_ne!(watched.code, Some(0), "{}", watched.stderr);
    }
}

/// Catches: a member that skips revisions on its checkpoint. Its log would be ahead of that of its leader.
#[tokio::test(flavor = "multi_thread")]
async fn member_on_its_checkpoint_follows_its_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let client = Client::builder().endpoints(IDS.map(|id| cluster.addresses[&id].clone())).build().unwrap();
    let (saved, mut seen) = (dir.path().join("saved"), Seen::default());
    seen.write(&client, 2).await;
    let member = cluster.nodes.remove(&3).unwrap();
    Way::Checkpoint.save(&member, &saved);
    let data = member.dir.clone();
    member.terminate().expect_code(0);
    let last = seen.write(&client, 2).await[1];
    files::remove_dir(&data);
    Way::Checkpoint.go_back(&saved, &data);
    cluster.launch(3);
    assert_eq!(cluster.nodes[&3].client().get(KEY).await.unwrap().unwrap().revision, last);
    assert!(!files::names(&data).contains(&"FORK".into()));
    cluster.nodes.remove(&3).unwrap().terminate().expect_code(0);
    let report = kvadmin(NO_NODE, ["-o", "json", "check", "--data-dir", text(&data)]).json_with_code(0);
    assert!(report["applied"].as_u64().unwrap() < 1_000, "{report}");
}
