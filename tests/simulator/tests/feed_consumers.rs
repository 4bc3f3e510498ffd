//! The consumer of a feed in the Rust client: commits, reports, takeovers and skips.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_api::feeds::{FailingChange, FeedState, IDLE_WRITE_INTERVAL, ListedFeed};
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_client::{Bytes, Client, Error, Feed, FeedBacklog, FeedCalls, Scan};
use kv_simulator::simulate;
use kv_tests::wait;
use tokio::time::timeout;

use crate::ranges::Groups;

const NAME: &str = "search";

async fn add(client: &Client) {
    let position = client.watch(Scan::prefix("shop/"), None).store_position().await.unwrap();
    FeedCalls::new(client).add(NAME, b"shop/", None, &position).await.unwrap();
}

async fn listed(client: &Client) -> ListedFeed {
    FeedCalls::new(client).get(NAME).await.unwrap().unwrap()
}

async fn backlog(client: &Client) -> FeedBacklog {
    FeedBacklog::new(client, FeedCalls::new(client).list_and_renew().await.unwrap().remove(0))
}

async fn next_key(feed: &mut Feed) -> Bytes {
    feed.try_next().await.unwrap().unwrap().change.key
}

/// Polls a feed that has no change for this time.
async fn idle(feed: &mut Feed, time: Duration) {
    timeout(time, feed.try_next()).await.unwrap_err();
}

/// Catches: a change that counts as done without a commit; two consumers that both go on.
#[test]
fn next_consumer_begins_at_the_last_commit_and_ends_the_older_one() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        assert!(matches!(client.feed(NAME).try_next().await, Err(Error::Invalid(_))));
        add(&client).await;
        client.commit(kv_client::Batch::new().put("shop/a", "").put("shop/b", "")).await.unwrap();
        let mut older = client.feed(NAME);
        assert_eq!(next_key(&mut older).await, "shop/a");
        older.commit().await.unwrap();
        assert_eq!(next_key(&mut older).await, "shop/b");
        idle(&mut older, IDLE_WRITE_INTERVAL + Duration::from_secs(30)).await;
        assert!(listed(&client).await.behind >= IDLE_WRITE_INTERVAL);

        let mut newer = client.feed(NAME);
        assert_eq!(next_key(&mut newer).await, "shop/b");
        assert!(matches!(older.try_next().await, Err(Error::Refused { current: Some(_), .. })));
        assert!(matches!(older.commit().await, Err(Error::Refused { .. })));
        assert_eq!(older.try_next().await, Ok(None));
        FeedCalls::new(&client).remove(NAME).await.unwrap();
        assert!(matches!(newer.commit().await, Err(Error::Refused { current: None, .. })));
    });
}

/// Catches: an idle feed that counts as behind, writes all the time, or keeps a position until its changes are deleted.
#[test]
fn idle_feed_stays_current_with_few_writes() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        add(&client).await;
        let mut feed = client.feed(NAME);
        idle(&mut feed, Duration::from_secs(5)).await;
        let before = listed(&client).await;
        client.put("other", "").await.unwrap();
        idle(&mut feed, IDLE_WRITE_INTERVAL - Duration::from_secs(30)).await;
        let quiet = listed(&client).await;
        assert!(quiet.revision == before.revision && quiet.behind < Duration::from_secs(25), "{quiet:?}");
        idle(&mut feed, Duration::from_secs(40)).await;
        assert_ne!(listed(&client).await.position, before.position);
    });
}

/// Catches: a skip of the change that happens to come first from another range; a drain that counts as passed too early, or
/// never.
#[test]
fn skip_drops_only_the_failing_change_and_a_drained_group_can_go() {
    simulate(async |world| {
        let groups = Groups::start([world.nodes(1), world.nodes(1)]).await;
        let client = groups.client();
        groups.change(RangeCommand::Pause(true)).await;
        groups.allow("shop/", 0).await;
        groups.move_to(KeySpan::prefix(b"shop/b"), 2).await;
        add(&client).await;
        let mut feed = client.feed(NAME);
        for (failing, other) in [("shop/a", "shop/b"), ("shop/b", "shop/a")].repeat(2) {
            let revision = client.put(failing, "").await.unwrap();
            assert_eq!(next_key(&mut feed).await, failing);
            client.put(other, "").await.unwrap();
            // A text that looks like the failure of one change is none.
            feed.progress().set_batch_failure(format!("revision {revision} of \"{failing}\": no"));
            feed.progress().store().await.unwrap();
            assert_eq!(backlog(&client).await.skip_failing().await, Ok(None));
            feed.progress().set_failure(Some("no".into()));
            let state =
                FeedState::FailingAt(FailingChange { revision, key: failing.into(), why: "no".into() });
            wait().until(async || listed(&client).await, |feed| feed.state == state).await;
            assert_eq!(backlog(&client).await.skip_failing().await.unwrap().unwrap().key, failing);
            assert_eq!(backlog(&client).await.skip_failing().await, Ok(None));
            feed = client.feed(NAME);
            assert_eq!(next_key(&mut feed).await, other);
            feed.commit().await.unwrap();
        }

        assert_eq!(backlog(&client).await.needs_former_owner().await, Ok(false));
        idle(&mut feed, Duration::from_secs(90)).await;
        groups.move_to(KeySpan::prefix(b"shop/b"), 1).await;
        assert_eq!(backlog(&client).await.needs_former_owner().await, Ok(true));
        idle(&mut feed, Duration::from_secs(30)).await;
        assert_eq!(backlog(&client).await.needs_former_owner().await, Ok(false));
        groups.change(RangeCommand::RemoveGroup(2)).await;
        client.put("shop/b", "").await.unwrap();
        assert_eq!(next_key(&mut groups.client().feed(NAME)).await, "shop/b");
    });
}

/// Catches: a feed that stops when its prefix gets several units; the removal of a group whose changes it needs.
#[test]
fn feed_from_before_a_rule_follows_its_keys_there_and_back() {
    simulate(async |world| {
        let groups = Groups::start([world.nodes(1), world.nodes(1)]).await;
        let client = groups.client();
        groups.change(RangeCommand::Pause(true)).await;
        add(&client).await;
        groups.allow("shop/", 0).await;
        groups.move_to(KeySpan::prefix(b"shop/b"), 2).await;
        client.put("shop/b", "").await.unwrap();
        groups.move_to(KeySpan::prefix(b"shop/b"), 1).await;
        assert_eq!(backlog(&client).await.needs_former_owner().await, Ok(true));

        let mut feed = groups.client().feed(NAME);
        assert_eq!(next_key(&mut feed).await, "shop/b");
        feed.commit().await.unwrap();
        idle(&mut feed, Duration::from_secs(30)).await;
        assert_eq!(backlog(&client).await.needs_former_owner().await, Ok(false));
    });
}

/// Catches: a feed that delivers nothing, and shows no reason.
#[test]
fn feed_that_waits_for_a_group_says_so() {
    simulate(async |world| {
        let mut groups = Groups::start([world.nodes(1), world.nodes(1)]).await;
        let client = groups.client().with_deadline(Duration::from_secs(600));
        groups.allow("shop/", 0).await;
        groups.move_to(KeySpan::prefix(b"shop/b"), 2).await;
        add(&client).await;
        client.put("shop/b", "").await.unwrap();
        groups.cluster(2).kill_all();
        let mut feed = client.feed(NAME);
        idle(&mut feed, Duration::from_secs(10)).await;
        let state = listed(&client).await.state;
        assert!(
            matches!(&state, FeedState::Waiting(why) if why.cause() == Some(kv_client::Cause::GroupNeeded)),
            "{state:?}"
        );

        groups.cluster(2).launch_all().await;
        assert_eq!(next_key(&mut feed).await, "shop/b");
        feed.commit().await.unwrap();
        assert_eq!(listed(&client).await.state, FeedState::Running);
    });
}
