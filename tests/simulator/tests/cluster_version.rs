//! The first entry of a cluster, and rolling upgrades to versions that exist only here.

use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::members::{MemberChange, MemberRole};
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_client::{Cause, Client};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::{next_node, wait};
use kv_vlog::{Compression, Op, OpValue, StoredValue};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::edited_directory::{deletes, restart_after};
use crate::ranges::Groups;

const VERSION: &str = "\0kv/feature/cluster-version";
const SESSIONS: &str = "\0kv/feature/sessions";
const CHECKSUM: &str = "\0kv/feature/checksum";
/// Time of many rounds of the job that raises the number.
const MANY_ROUNDS: Duration = Duration::from_secs(20);

fn number_at(cluster: &SimulatedCluster, id: u64) -> f64 {
    cluster.metric(id, "kvnode_cluster_version")
}

async fn wait_for_number(cluster: &SimulatedCluster, number: u32) {
    for id in cluster.ids() {
        wait().until(async || number_at(cluster, id), |found| *found == f64::from(number)).await;
    }
}

/// Returns the keys below `\0kv/feature/` that a node has, each with the index of its entry.
fn marks(cluster: &SimulatedCluster, id: u64) -> Vec<(String, u64)> {
    let store = cluster.store(id);
    let items = store.scan(kv_lsm::ScanRange::prefix(b"\0kv/feature/")).unwrap().map(Result::unwrap);
    items.map(|item| (String::from_utf8(item.key.to_vec()).unwrap(), item.revision >> 16)).collect()
}

fn put(key: &'static str, value: &'static str) -> Op {
    let value = StoredValue::new(key.as_bytes(), Bytes::from(value), &Compression::default());
    Op::Put { key: key.into(), value: OpValue::Full(value) }
}

/// The handler of a request that only version 2 has.
async fn request_of_version_2(cluster: &SimulatedCluster) -> Result<(), KvError> {
    let node = cluster.node(cluster.leader().await);
    node.raft.cluster_version().require(2).await?;
    node.raft.write(vec![put("new form", "")]).await.map(drop)
}

/// Returns the nodes that the notes of `cluster health` name as not upgraded.
async fn lower_nodes(client: &Client) -> Vec<u64> {
    let notices = client.admin().notices().await.unwrap();
    notices.into_iter().filter(|it| it.kind == "cluster-version").filter_map(|it| it.node).collect()
}

async fn upgrade_all(cluster: &mut SimulatedCluster, version: u32) {
    for id in cluster.ids() {
        cluster.install(id, version).await;
    }
    wait_for_number(cluster, version).await;
}

/// Catches: a key by which an emptied member would pass for a cluster of its own; a write before the first entry; one
/// entry for each waiting request; the mark `provisioning`, by which a repair would close an open store.
#[test]
fn lone_empty_node_writes_one_entry_before_its_first_write() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        sleep(MANY_ROUNDS).await;
        assert!(!node.store(1).has_data());
        let first = node.status_of(1).last_log + 1;
        let clients = [node.client(), node.client()];
        let sums = tokio::join!(clients[0].add("a", 1), clients[1].add("b", 1));
        assert_eq!(sums, (Ok(1), Ok(1)));
        sleep(MANY_ROUNDS).await;
        assert_eq!(marks(&node, 1), [CHECKSUM, VERSION, SESSIONS].map(|key| (key.to_owned(), first)));
        assert_eq!(node.status_of(1).last_log, first + 2);
        assert_eq!(number_at(&node, 1), 1.0);
    });
}

/// Catches: a first entry that needs the space of a put, so that a full disk could never delete.
#[test]
fn full_disk_takes_the_first_entry() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        node.disk(1).fill(1 << 20);
        wait().until(async || node.node(1).disk.check_put(), Result::is_err).await.unwrap_err();
        assert_eq!(marks(&node, 1), []);
        node.client().delete("a").await.unwrap();
        assert_eq!(number_at(&node, 1), 1.0);
    });
}

/// Catches: an addition that cannot read a number which an earlier program has left in a segment.
#[test]
fn directory_without_the_keys_gets_them_and_keeps_its_counters() {
    simulate(async |world| {
        for waits_for_the_job in [false, true] {
            let mut node = world.nodes(1).start().await;
            let id = node.ids()[0];
            node.client().put("first", "").await.unwrap();
            let mut ops = deletes(&[VERSION, SESSIONS, CHECKSUM]);
            ops.push(put("n", "41"));
            restart_after(&mut node, ops).await;
            let counter = node.store(id).find(&"n".into()).unwrap().unwrap();
            assert!(!matches!(counter.slot, kv_lsm::key::InternalValue::Inline(..)));
            if waits_for_the_job {
                wait_for_number(&node, 1).await;
            }
            assert_eq!(node.client().add("n", 1).await, Ok(42));
            let keys = Vec::from_iter(marks(&node, id).into_iter().map(|(key, _)| key));
            assert_eq!(keys, [CHECKSUM, VERSION, SESSIONS]);
        }
    });
}

/// Catches: a directory that earlier programs open again after a repair; a later revision of a mark that was not lost.
#[test]
fn key_that_a_repair_has_lost_is_written_again() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        node.client().put("first", "").await.unwrap();
        let sessions = marks(&node, 1).pop().unwrap();
        restart_after(&mut node, deletes(&[VERSION])).await;
        wait_for_number(&node, 1).await;
        assert_eq!(marks(&node, 1).pop(), Some(sessions));
        restart_after(&mut node, deletes(&[SESSIONS])).await;
        node.client().put("second", "").await.unwrap();
        assert_eq!(marks(&node, 1).pop().unwrap().0, SESSIONS);
    });
}

/// Catches: a number that rises before the last member, a learner or one that is down; a write that an upgrade loses or
/// refuses; a way back that ends too early, or never.
#[test]
fn upgrade_rolls_under_writes() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let client = cluster.client().with_deadline(Duration::from_secs(120));
        let learner = next_node(cluster.leader().await);
        let [first, second] = [next_node(learner), next_node(next_node(learner))];
        client.admin().change_members(&MemberChange::Demote { id: learner }, false).await.unwrap();
        let (end, mut ended) = oneshot::channel();
        let writer = client.clone();
        let writing = tokio::spawn(async move {
            let mut count = 0;
            while ended.try_recv().is_err() {
                count += 1;
                assert_eq!(writer.add("count", 1).await, Ok(count));
                sleep(Duration::from_millis(100)).await;
            }
            count
        });

        // The first node also goes back once.
        for (id, version) in [(first, 2), (first, 1), (first, 2), (second, 2)] {
            cluster.install(id, version).await;
            sleep(MANY_ROUNDS).await;
            assert_eq!(number_at(&cluster, id), 1.0);
            assert_eq!(request_of_version_2(&cluster).await.unwrap_err().cause(), Some(Cause::FeatureOff));
        }
        assert_eq!(lower_nodes(&client).await, [learner]);
        cluster.terminate(learner).await;
        sleep(MANY_ROUNDS).await;
        assert_eq!(number_at(&cluster, first), 1.0);
        assert_eq!(client.get("new form").await, Ok(None));

        cluster.install(learner, 2).await;
        wait_for_number(&cluster, 2).await;
        request_of_version_2(&cluster).await.unwrap();
        wait().until(async || lower_nodes(&client).await, Vec::is_empty).await;

        cluster.install(learner, 1).await;
        assert!(!cluster.runs(learner));
        assert!(cluster.refusal_of(learner).await.contains("needs 2: install a later kvnode"));
        sleep(MANY_ROUNDS).await;
        assert_eq!(number_at(&cluster, first), 2.0, "a silent member has lowered the number");
        cluster.install(learner, 2).await;

        end.send(()).unwrap();
        let count = writing.await.unwrap();
        assert_eq!(client.add("count", 0).await, Ok(count));
        cluster.stop().await;
    });
}

/// Catches: a member that votes, or keeps running, although it cannot read the entries of its cluster.
#[test]
fn lower_node_cannot_be_added_and_gets_no_vote() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).cluster_version(2).start().await;
        wait_for_number(&cluster, 2).await;
        let admin = cluster.client().admin();
        let id = next_node(cluster.leader().await);
        cluster.empty_disk(id);
        admin.change_members(&MemberChange::Remove { id }, false).await.unwrap();
        cluster.set_version(id, 1);
        cluster.join(id).await;
        assert!(cluster.refusal_of(id).await.contains("the cluster refuses this node"));
        assert_eq!(admin.members().await.unwrap().len(), 2);

        // The leader cannot ask a node that does not run.
        cluster.empty_disk(id);
        let addition = MemberChange::Add { id, addr: cluster.address(id), learner: false };
        admin.change_members(&addition, false).await.unwrap();
        cluster.launch(id).await;
        assert!(cluster.refusal_of(id).await.contains("install a later kvnode"));
        let votes = async || {
            let members = admin.members().await.unwrap();
            members.iter().filter(|member| member.role == MemberRole::Voter).count()
        };
        assert_eq!(votes().await, 2);
        cluster.install(id, 2).await;
        wait().until(votes, |votes| *votes == 3).await;
    });
}

/// Catches: a program that skips a version beside running members; a jump that fails although all nodes were stopped.
#[test]
fn versions_two_apart_refuse_each_other() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let client = cluster.client().with_deadline(Duration::from_secs(120));
        client.put("before", "").await.unwrap();
        let ahead = next_node(cluster.leader().await);
        cluster.install(ahead, 3).await;
        client.put("beside", "").await.unwrap();
        sleep(MANY_ROUNDS).await;
        assert!(cluster.store(ahead).find(&"beside".into()).unwrap().is_none());
        let problems = cluster.client_of(next_node(ahead)).admin().cluster_health().await.unwrap().problems;
        assert!(problems.iter().any(|it| it.message.contains("one version at a time")), "{problems:?}");

        // A majority of version 3 must not write while the last member may have version 1.
        let last = next_node(ahead);
        cluster.kill_all();
        for id in [ahead, next_node(last)] {
            cluster.install(id, 3).await;
        }
        cluster.leader().await;
        cluster.client().put("early", "").await.unwrap_err();
        cluster.install(last, 3).await;
        client.put("after", "").await.unwrap();
        wait_for_number(&cluster, 3).await;
        cluster.stop().await;
    });
}

/// Catches: keys that move to a group whose members may not read them; a move to a higher group that is refused; a
/// planner that proposes the refused move for ever.
#[test]
fn range_never_moves_to_a_lower_group() {
    simulate(async |world| {
        let mut store = Groups::start([world.nodes(1), world.nodes(1)]).await;
        store.allow("far/", 0).await;
        store.client().put("far/a", "1").await.unwrap();
        upgrade_all(store.cluster(2), 2).await;
        let far = KeySpan::prefix(b"far/");
        store.move_to(far.clone(), 2).await;

        let refused = store.admin().change_ranges(RangeCommand::Move(far.clone(), 1)).await.unwrap_err();
        assert_eq!(refused.cause(), Some(Cause::FeatureOff), "{refused}");
        store.change(RangeCommand::Pin("far/".into(), Some(1))).await;
        let status = store.wait_until(|status| status.reasons.iter().any(|it| it.contains("upgraded"))).await;
        assert_eq!(status.next_move, None);

        upgrade_all(store.cluster(1), 2).await;
        store.wait_until(|status| kv_tests::ranges::owns(status, 1, &far)).await;
        assert_eq!(store.client().get("far/a").await.unwrap().unwrap().bytes, "1");
    });
}

/// Catches: groups that exchange messages although they are two versions apart.
#[test]
fn groups_two_versions_apart_refuse_each_other() {
    simulate(async |world| {
        let mut store = Groups::start([world.nodes(1), world.nodes(1)]).await;
        upgrade_all(store.cluster(2), 3).await;
        let status = store.status().await;
        assert!(
            status.groups[&2].as_ref().is_err_and(|why| why.contains("one version at a time")),
            "{status:?}"
        );
    });
}
