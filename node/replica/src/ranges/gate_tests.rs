//! Work that a move overtakes.

use kv_api::kv::Consistency;
use kv_api::ranges::PlannedMove;
use kv_vfs::SystemClock;

use super::*;
use crate::catalog::put;
use crate::raft::RaftNode;
use crate::raft::storage_tests::{new_store, single_node};
use crate::ranges::cleaner::clean;
use crate::ranges::commands::first_record;
use crate::ranges::record::{GroupRecord, MoveTicket};

async fn first_group() -> Arc<OwnGroup> {
    let node = RaftNode::start(&single_node(Arc::new(SystemClock::default())), new_store()).await.unwrap();
    node.raft().wait(None).current_leader(1, "it is alone").await.unwrap();
    let group = Arc::new(OwnGroup::new(node));
    group.found(|place| first_record(1, place), Vec::new()).await.unwrap();
    group.stay_awake(Duration::from_secs(3_600));
    group
}

/// Catches: a read of a frozen range, or of one that was away meanwhile; deletes of an earlier move that hit the next copy.
#[tokio::test(flavor = "multi_thread")]
async fn late_reads_and_deletes_are_refused() {
    let group = first_group().await;
    let store = group.store();
    group.write(vec![put("k".into(), "v".into())]).await.unwrap();
    let (gate, span) = (RangeGate::new(group.clone()), KeySpan::prefix(b"k"));
    let ticket =
        MoveTicket { number: 1, planned: PlannedMove { span: span.clone(), source: 1, target: 2 }, nonce: 0 };
    let step =
        async |from, to| _ = group.update(|record, _| record.advance(&ticket, from, to)).await.unwrap();
    group.update(|record, _| record.start(&ticket)).await.unwrap();
    let position = store.newest_revision();
    assert!(gate.confirm(position, &span).is_ok());

    step(MoveStep::Sending, Some(MoveStep::Frozen)).await;
    assert!(gate.confirm(store.newest_revision(), &span).is_err());
    let aborting = group.update(|record, _| {
        record.abort(&ticket, "the target is down");
        Ok(())
    });
    aborting.await.unwrap();
    step(MoveStep::Aborted, None).await;
    assert!(gate.confirm(position, &span).is_err() && gate.confirm(store.newest_revision(), &span).is_ok());

    let disowning = group.update(|record, _| {
        record.set_claim(2, ticket.keys().complement());
        Ok(())
    });
    disowning.await.unwrap();
    assert!(clean(&group, &ticket).await.is_err() && store.find(&"k".into()).unwrap().is_some());
}

/// Catches: a follower that skips changes, because it has converted a position which it had not reached yet.
#[tokio::test(flavor = "multi_thread")]
async fn watcher_ahead_of_the_node_keeps_its_position_through_a_shift() {
    let (group, after) = (first_group().await, 1_000 << 16);
    let request = WatchRequest {
        from: "k".into(),
        to: None,
        after: Some(after),
        wait_ms: 0,
        value_bytes_max: None,
        consistency: Consistency::Stale,
        has_old_versions: false,
        changes_max: 0,
    };
    let catch_up = async |request: WatchRequest| {
        let shift = |record: &mut GroupRecord, _: &GroupState| {
            record.revision_floor = after / 2;
            Ok(())
        };
        group.update(shift).await?;
        let (through, newest) = (request.after.unwrap(), group.store().newest_revision());
        Ok(FeedPage { through, newest, ..FeedPage::default() })
    };
    assert_eq!(RangeGate::new(group.clone()).watch(true, request, catch_up).await.unwrap().through, after);
}
