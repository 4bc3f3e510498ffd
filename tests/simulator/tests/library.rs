//! The simulator itself, as a scenario uses it.

use kv_simulator::{Fault, simulate};

/// The example of `docs/dev/testing.md`. Catches: an entry that the leader writes while the nodes stop one after the other.
#[test]
fn object_outlasts_its_leader() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).setting("raft.retained_log_bytes", "1MiB").start().await;
        cluster.s3(1).ask("PUT /shop").await.ok();
        cluster.s3(1).send("PUT /shop/a", &[], "value").await.ok();
        cluster.strike(&[Fault::SlowNet, Fault::Power { leader: true }]).await;
        assert_eq!(cluster.s3(2).ask("GET /shop/a").await.ok().body, "value");
        cluster.stop().await;
    });
}

#[test]
fn single_node_can_be_struck() {
    simulate(async |world| {
        let mut cluster = world.nodes(1).start().await;
        cluster.client().put("key", "value").await.unwrap();
        cluster.strike(&[Fault::Power { leader: true }]).await;
        assert!(cluster.client().exists("key").await.unwrap());
        cluster.stop().await;
    });
}

/// Catches: a scenario that passes without the fault that it is about.
#[test]
#[should_panic(expected = "cannot have [OldCopy")]
fn impossible_fault_fails_the_scenario() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        cluster.strike(&[Fault::Blackout, Fault::OldCopy { leader: true }]).await;
    });
}

#[test]
#[should_panic(expected = "--exact library::failure_prints_its_command")]
fn failure_prints_its_command() {
    simulate(async |world| world.nodes(1).start().await.launch(1).await);
}
