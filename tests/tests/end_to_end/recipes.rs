//! Locks, elections, work queues and caches, with real nodes.
//!
//! `KV_KILLS` sets the number of leaders that are killed or paused.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;

use futures::FutureExt as _;
use kv_client::recipes::Lock;
use kv_client::{Batch, Client, Error, Revision};
use kv_tests::{Cluster, Node, ProcessResult, example, number_from_env, programs};
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};

const TTL: Duration = Duration::from_secs(1);

/// Writes under a lock.
#[derive(Default)]
struct Guarded {
    /// Token of each write, by its revision.
    tokens: BTreeMap<Revision, Revision>,
    refused: u64,
    is_over: bool,
}

/// Takes the lock again and again. Sometimes the whole program pauses, or dies without a release.
#[tokio::main(flavor = "current_thread")]
async fn compete(endpoints: Vec<String>, guarded: &watch::Sender<Guarded>) {
    let client = Client::builder().endpoints(endpoints).deadline(Duration::from_secs(60)).build().unwrap();
    for round in (0..).take_while(|_| !guarded.borrow().is_over) {
        let lock = Lock::acquire(&client, "lock", TTL).await.unwrap();
        for step in 0..3 {
            if (round % 8, step) == (1, 1) {
                std::thread::sleep(TTL * 4);
                assert!(lock.lost().now_or_never().is_some());
            }
            match lock.commit(Batch::new().put("guarded", "")).await {
                Ok(revision) => {
                    guarded.send_modify(|guarded| _ = guarded.tokens.insert(revision, lock.token()))
                }
                Err(Error::Refused { key, .. }) if key == "lock" => {
                    guarded.send_modify(|guarded| guarded.refused += 1)
                }
                Err(error) => unreachable!("{error}"),
            }
        }
        if round % 8 != 5 {
            assert!(matches!(lock.release().await, Ok(()) | Err(Error::Refused { .. })));
        }
    }
}

/// Catches: a write of a holder that has lost the lock.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn lock_has_one_holder_while_nodes_and_holders_are_killed_and_paused() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, guarded) =
        (Cluster::new(dir.path(), &programs().kvnode).start(), watch::Sender::<Guarded>::default());
    let mut holders = JoinSet::new();
    for _ in 0..3 {
        let (endpoints, guarded) = (cluster.addresses.values().cloned().collect(), guarded.clone());
        holders.spawn_blocking(move || compete(endpoints, &guarded));
    }
    let mut progress = async || {
        let (mut changes, before) = (guarded.subscribe(), guarded.borrow().tokens.len());
        tokio::select! {
            _ = changes.wait_for(|now| now.tokens.len() > before + 6 && now.refused > 0) => {}
            ended = holders.join_next() => {
                guarded.send_modify(|guarded| guarded.is_over = true);
                unreachable!("{ended:?}")
            }
        }
    };
    for fault in 0..number_from_env("KV_KILLS", 2) {
        progress().await;
        let leader = cluster.leader().await;
        if fault % 2 == 0 {
            block_in_place(|| (cluster.kill(leader), cluster.launch(leader)));
        } else {
            cluster.nodes[&leader].process.signal(Signal::STOP);
            progress().await;
            cluster.nodes[&leader].process.signal(Signal::CONT);
        }
    }
    guarded.send_modify(|guarded| guarded.is_over = true);
    holders.join_all().await;
    let Guarded { tokens, refused, .. } = &*guarded.borrow();
    assert!(tokens.values().is_sorted(), "{tokens:?}");
    eprintln!(
        "{} writes of {} holders; {refused} refused",
        tokens.len(),
        tokens.values().collect::<BTreeSet<_>>().len()
    );
}

#[test]
fn examples_do_what_they_say() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    for (name, expected) in [
        ("lock", "eve has built the report"),
        ("election", "leader: Some(b\"10.0.0.7:80\")\nleader: None\n"),
        ("workers", "finishing b\"dog.jpg\""),
        ("cache", "colour: Some(b\"red\")\ncolour: Some(b\"blue\")\n"),
    ] {
        let printed = ProcessResult::from(Command::new(example(name)).arg(&node.listen).output().unwrap())
            .expect_code(0);
        assert!(printed.contains(expected), "{name}: {printed}");
    }
}
