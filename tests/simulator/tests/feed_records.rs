//! The records of feeds: their calls, rights, limits and reports.

use std::time::Duration;

use futures::StreamExt as _;
use kv_api::feeds::{
    ALL_BYTES_MAX, EVENTS_MAX, FAILURE_BYTES_MAX, FEEDS_MAX, FailingChange, FeedProgress, FeedState,
    ListedFeed, NAME_BYTES_MAX, NotificationRule, POSITION_BYTES_MAX, RULES_MAX, SHORT_POSITION_BYTES_MAX,
    TEXT_BYTES_MAX, WebhookRules,
};
use kv_client::{Client, Error, FeedCalls, Scan, StorePosition, Token, UserRole};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::wait;
use tokio::time::sleep;

use crate::ranges::Groups;
use crate::users::{OBJECTS_ONLY, user};
use crate::watch::wait_for_waiting;

async fn position(client: &Client) -> StorePosition {
    client.watch(Scan::prefix("shop/"), None).store_position().await.unwrap()
}

async fn listed(client: &Client, name: &str) -> ListedFeed {
    FeedCalls::new(client).get(name).await.unwrap().unwrap()
}

async fn add(client: &Client, name: &str, user: Option<&str>) -> ListedFeed {
    FeedCalls::new(client).add(name, b"shop/", user, &position(client).await).await.unwrap();
    listed(client, name).await
}

fn at(position: &str) -> FeedProgress {
    FeedProgress { position: position.into(), age: Duration::ZERO, state: FeedState::Running, is_idle: false }
}

fn webhook(name: &str, suffix: &str) -> WebhookRules {
    let events = vec!["s3:ObjectCreated:*".into()];
    let rule = NotificationRule { events, suffix: suffix.into(), ..NotificationRule::default() };
    WebhookRules { webhook: name.into(), rules: vec![rule] }
}

fn client_with(world: &World, cluster: &SimulatedCluster, token: &Token) -> Client {
    world.client().endpoints(cluster.addresses()).token(token.reveal()).build().unwrap()
}

/// Returns the start of each note about a feed, such as `feed-gap: the feed a`.
async fn notes(client: &Client) -> Vec<String> {
    let notices =
        client.admin().notices().await.unwrap().into_iter().filter(|it| it.kind.starts_with("feed"));
    notices
        .map(|it| format!("{}: {}", it.kind, Vec::from_iter(it.message.split(' ').take(3)).join(" ")))
        .collect()
}

/// Waits until the node must serve exactly the feeds with these names.
async fn wait_for_served(cluster: &SimulatedCluster, id: u64, names: &[&str]) {
    let read = async || cluster.webhook_feeds(id);
    wait().until(read, |feeds| feeds.iter().map(|feed| &feed.name).eq(names)).await;
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert!(matches!(result, Err(Error::Invalid(_))), "{result:?}");
}

/// Catches: a repeated report that counts as a second consumer; two consumers that both go on; a position that only the old
/// leader knows; a record that a client can delete.
#[test]
fn newer_consumer_takes_the_feed_over() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let client = cluster.client();
        let added = add(&client, "a", None).await;
        let older = FeedCalls::new(&client);
        older.add("a", b"shop/", None, &added.position.parse().unwrap()).await.unwrap();
        assert_invalid(older.add("a", b"other/", None, &position(&client).await).await);
        let first = older.advance("a", added.revision, at("1")).await.unwrap();
        assert_eq!(older.advance("a", added.revision, at("1")).await, Ok(first));
        let leader = cluster.leader().await;
        cluster.kill(leader);
        let second = older.advance("a", added.revision, at("2")).await.unwrap();
        assert_eq!(listed(&client, "a").await.position, "2");

        let newer = FeedCalls::new(&client);
        let refused = |current| Err(Error::Refused { key: "a".into(), current });
        assert_eq!(newer.advance("a", first, at("2")).await, refused(Some(second)));
        let third = newer.advance("a", second, at("2")).await.unwrap();
        assert_eq!(older.advance("a", second, at("3")).await, refused(Some(third)));
        assert_invalid(client.delete("\0kv/feed/a").await);
        assert_eq!([newer.remove("a").await, newer.remove("a").await], [Ok(true), Ok(false)]);
        assert_eq!(newer.advance("a", third, at("3")).await, refused(None));
    });
}

/// Catches: an idle feed that counts as behind, or that writes with each report; a dead consumer that nothing shows; a lag that
/// the start of a consumer hides; a note only on the leader; a feed that stops a rolling restart.
#[test]
fn only_a_dead_consumer_is_behind() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        // A follower learns of the first feed up to a second later.
        let leader = cluster.leader().await;
        let client = cluster.client_of(leader);
        let dead = add(&client, "dead", None).await;
        let idle = add(&client, "idle", None).await;
        let calls = FeedCalls::new(&client);
        let mut revision = calls.advance("idle", idle.revision, at("1")).await.unwrap();
        for (ahead, writes, late) in [(280, false, 0), (310, true, 0), (880, true, 0), (920, false, 1)] {
            cluster.ids().into_iter().for_each(|id| cluster.set_clock_ahead(id, ahead));
            let before = revision;
            revision = calls.advance("idle", revision, at("1")).await.unwrap();
            assert_eq!((revision != before, notes(&client).await.len()), (writes, late), "after {ahead} s");
        }
        let unknown_age = FeedProgress { age: Duration::MAX, ..at(&dead.position) };
        FeedCalls::new(&client).advance("dead", dead.revision, unknown_age).await.unwrap();
        assert!(cluster.metric(leader, "kvnode_feed_lag_seconds{feed=\"idle\"}") <= 2.0);
        assert!((920.0..940.0).contains(&cluster.metric(leader, "kvnode_feed_lag_seconds{feed=\"dead\"}")));
        for id in cluster.ids() {
            let client = cluster.client_of(id);
            wait()
                .until(async || notes(&client).await, |notes| *notes == ["feed-behind: the feed dead"])
                .await;
        }
        let problems = client.admin().cluster_health().await.unwrap().problems;
        assert!(problems.iter().all(|problem| !problem.kind.starts_with("feed")), "{problems:?}");
    });
}

/// Catches: a report that ends the calls of all watchers; a long record in a segment.
#[test]
fn reports_wake_no_watcher() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let feed = add(&client, "a", None).await;
        let mut watch = client.watch(Scan::all(), None);
        let watching = tokio::spawn(async move { watch.next().await });
        wait_for_waiting(&node, 1).await;
        let calls_of_watchers = || {
            node.metric_sum(1, |it| {
                it.starts_with("kvnode_request_seconds_count") && it.contains("\"watch\"")
            })
        };
        let before = calls_of_watchers();
        let calls = FeedCalls::new(&client);
        for length in 5_000..5_010 {
            calls.advance("a", feed.revision, at(&"1".repeat(length))).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(calls_of_watchers(), before);
        let stored = node.store(1).find(&"\0kv/feed/a".into()).unwrap().unwrap();
        assert!(format!("{:?}", stored.slot).starts_with("Inline"));
        client.put("key", "value").await.unwrap();
        assert_eq!(watching.await.unwrap().unwrap().unwrap().key, "key");
    });
}

/// Catches: a reader who moves the feed of another; the name of a feed for another tenant; a skip without an audit line; a gap
/// that the start of a consumer ends.
#[test]
fn feed_exists_only_for_those_who_may_read_its_prefix() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let new_user = async |name, role, prefix| {
            client_with(&world, &node, &client.admin().add_user(&user(name, role, prefix)).await.unwrap())
        };
        let owner = new_user("owner", UserRole::Read, "shop/").await;
        let writer = new_user("writer", UserRole::Write, "shop/").await;
        let tenant = new_user("tenant", UserRole::Admin, "shop/img/").await;
        let start = position(&client).await;
        for user in ["tenant", "missing"] {
            assert_invalid(FeedCalls::new(&client).add("a", b"shop/", Some(user), &start).await);
        }
        let feed = add(&client, "a", Some("owner")).await;
        for other in [&writer, &tenant] {
            assert!(matches!(
                FeedCalls::new(other).add("b", b"shop/", None, &start).await,
                Err(Error::Denied(_))
            ));
        }
        let of_writer = FeedCalls::new(&writer);
        assert!(matches!(of_writer.advance("a", feed.revision, at("1")).await, Err(Error::Denied(_))));
        assert!(matches!(of_writer.remove("a").await, Err(Error::Denied(_))));
        let of_tenant = FeedCalls::new(&tenant);
        assert_eq!((of_tenant.list().await, of_tenant.remove("a").await), (Ok(vec![]), Ok(false)));
        assert!(matches!(
            of_tenant.advance("a", feed.revision, at("1")).await,
            Err(Error::Refused { current: None, .. })
        ));
        assert!(matches!(of_tenant.notifications("shop").await, Err(Error::Denied(_))));

        let gap = FeedProgress { state: FeedState::Gap, ..at(&feed.position) };
        let revision = FeedCalls::new(&owner).advance("a", feed.revision, gap).await.unwrap();
        let revision = FeedCalls::new(&owner).advance("a", revision, at(&feed.position)).await.unwrap();
        assert_eq!(notes(&writer).await, ["feed-gap: the feed a"]);
        assert_eq!(notes(&tenant).await, [""; 0]);
        assert!(!world.log().contains("skip changes of the feed a"));
        FeedCalls::new(&client).advance("a", revision, at("1")).await.unwrap();
        assert_eq!(listed(&client, "a").await.state, FeedState::Running);
        assert!(world.log().contains("skip changes of the feed a"));
    });
}

/// Catches: new rules that drop the waiting events; two nodes that send; a sender that goes on for a removed user, or misses a
/// skip; rules that an objects-only user ends.
#[test]
fn leader_serves_the_webhooks_of_existing_users() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let client = cluster.client();
        let admin = client.admin();
        let token = admin.add_s3_user(&user("ann", UserRole::Write, "shop/")).await.unwrap();
        let ann = FeedCalls::new(&client_with(&world, &cluster, &token));
        ann.set_notifications("shop", vec![webhook("a", ""), webhook("b", "")]).await.unwrap();
        let first = listed(&client, "s3:shop:a").await;
        client.put("shop/key", "value").await.unwrap();
        let rules = vec![webhook("a", ".jpg"), webhook("c", "")];
        ann.set_notifications("shop", rules.clone()).await.unwrap();
        assert_eq!(ann.notifications("shop").await, Ok(rules.clone()));
        assert_eq!(listed(&client, "s3:shop:a").await.position, first.position);
        assert_ne!(listed(&client, "s3:shop:c").await.position, first.position);
        let both = ["s3:shop:a", "s3:shop:c"];
        let old = cluster.leader().await;
        wait_for_served(&cluster, old, &both).await;
        let leader = kv_tests::next_node(old);
        admin.transfer_leader(leader).await.unwrap();
        wait_for_served(&cluster, old, &[]).await;
        wait_for_served(&cluster, leader, &both).await;
        let served = cluster.webhook_feeds(leader).remove(0);
        assert_eq!((&*served.bucket, &served.rules, served.token), ("shop", &rules[0], Some(token.reveal())));

        let end = at(&position(&client).await.to_string());
        let skip = async || {
            FeedCalls::new(&client)
                .advance(both[0], listed(&client, both[0]).await.revision, end.clone())
                .await
        };
        wait().until(skip, Result::is_ok).await.unwrap();
        wait().until(async || cluster.webhook_feeds(leader)[0].edition, |now| *now != served.edition).await;

        let limited =
            admin.add_with_new_token(&user("app", UserRole::Write, "shop/"), OBJECTS_ONLY).await.unwrap();
        let limited = FeedCalls::new(&client_with(&world, &cluster, &limited));
        assert!(matches!(limited.set_notifications("shop", vec![]).await, Err(Error::Denied(_))));
        let native = admin.add_user(&user("native", UserRole::Write, "shop/")).await.unwrap();
        let native = FeedCalls::new(&client_with(&world, &cluster, &native));
        assert_invalid(native.set_notifications("shop", rules.clone()).await);

        admin.remove_user("ann").await.unwrap();
        wait_for_served(&cluster, leader, &[]).await;
        assert!(listed(&client, both[0]).await.state.to_string().contains("ann was removed"));
        let ben = admin.add_s3_user(&user("ben", UserRole::Write, "shop/")).await.unwrap();
        FeedCalls::new(&client_with(&world, &cluster, &ben)).set_notifications("shop", rules).await.unwrap();
        wait_for_served(&cluster, leader, &both).await;
        native.set_notifications("shop", vec![]).await.unwrap();
        wait_for_served(&cluster, leader, &[]).await;
    });
}

/// Catches: a sender that passes a change by the old rules, although the new ones were acknowledged before its write.
#[test]
fn new_rules_end_the_reports_of_the_old_sender() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let client = cluster.client();
        let sender = FeedCalls::new(&client);
        sender.set_notifications("shop", vec![webhook("w", ".jpg")]).await.unwrap();
        // With a gap, the node's own sender leaves the feed alone.
        let take_over = async || {
            let feed = listed(&client, "s3:shop:w").await;
            let gap = FeedProgress { state: FeedState::Gap, ..at(&feed.position) };
            sender.advance(&feed.name, feed.revision, gap).await
        };
        let revision = wait().until(take_over, Result::is_ok).await.unwrap();
        sender.set_notifications("shop", vec![webhook("w", "")]).await.unwrap();
        let report = sender.advance("s3:shop:w", revision, at("1")).await;
        assert!(matches!(report, Err(Error::Refused { current: Some(_), .. })), "{report:?}");
    });
}

/// Catches: a restored copy that calls the receivers of its original, or whose feeds go on as if nothing was lost.
#[test]
fn restored_feeds_have_a_gap() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        add(&node.client(), "a", None).await;
        FeedCalls::new(&node.client()).set_notifications("sh\"op", vec![webhook("w", "")]).await.unwrap();
        node.terminate(1).await;
        let copy = node.disk(1).backup();
        node.restore_as_new(&copy).await;
        let client = node.client();
        let calls = FeedCalls::new(&client);
        let feed = listed(&client, "a").await;
        calls.advance("a", feed.revision, at(&feed.position)).await.unwrap();
        calls.set_notifications("sh\"op", vec![webhook("w", ".jpg")]).await.unwrap();
        calls.set_notifications("new", vec![webhook("w", "")]).await.unwrap();
        wait_for_served(&node, 1, &["s3:new:w"]).await;
        assert_eq!(notes(&client).await, ["feed-gap: the feed a", "feed-gap: the feed s3:sh\"op:w"]);
        assert_eq!(node.metric(1, r#"kvnode_feed_gap{feed="s3:sh\"op:w"}"#), 1.0);
    });
}

/// Catches: a record in the group that a client happens to ask; a revision that ranges have shifted.
#[test]
fn first_group_has_all_records() {
    simulate(async |world| {
        let store = Groups::start([world.nodes(1), world.nodes(1)]).await;
        let second = store.group(2).client();
        let feed = add(&second, "a", None).await;
        FeedCalls::new(&second).advance("a", feed.revision, at("1")).await.unwrap();
        assert_eq!(listed(&store.client(), "a").await.position, "1");
        let other = store.group(2);
        assert!(other.store(other.ids()[0]).find(&"\0kv/feed/a".into()).unwrap().is_none());
    });
}

/// Catches: a record without a bound; a limit that is off by one.
#[test]
fn texts_and_rules_have_limits() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let calls = FeedCalls::new(&client);
        let start = position(&client).await;
        let name = "n".repeat(NAME_BYTES_MAX);
        for invalid in ["", "s3:shop:a", "a\n", &format!("{name}n")] {
            assert_invalid(calls.add(invalid, b"", None, &start).await);
        }
        assert_invalid(calls.add(&name, &[1; TEXT_BYTES_MAX + 1], None, &start).await);
        assert_invalid(calls.add(&name, b"\0kv/", None, &start).await);
        calls.add(&name, &[1; TEXT_BYTES_MAX], None, &start).await.unwrap();
        let revision = listed(&client, &name).await.revision;
        assert_invalid(calls.advance(&name, revision, at(&"1".repeat(POSITION_BYTES_MAX + 1))).await);
        let state = FeedState::Failing(format!("\n{}", "x".repeat(FAILURE_BYTES_MAX)));
        calls
            .advance(&name, revision, FeedProgress { state, ..at(&"1".repeat(POSITION_BYTES_MAX)) })
            .await
            .unwrap();
        let cut = FeedState::Failing(format!(" {}", "x".repeat(FAILURE_BYTES_MAX - 1)));
        assert_eq!(listed(&client, &name).await.state, cut);
        let long = vec![1; FAILURE_BYTES_MAX + 1];
        let state =
            FeedState::FailingAt(FailingChange { revision: 7, key: long.clone().into(), why: "\n".into() });
        let revision = listed(&client, &name).await.revision;
        calls.advance(&name, revision, FeedProgress { state, ..at("1") }).await.unwrap();
        let FeedState::FailingAt(change) = listed(&client, &name).await.state else { panic!() };
        assert_eq!((change.key.len(), &*change.why), (FAILURE_BYTES_MAX, " "));
        assert!(change.is(&long, 7) && !change.is(&long, 8) && !change.is(&[1], 7));

        let set = async |rules: usize, events: usize, bytes: usize| {
            let rule = NotificationRule {
                events: vec![String::new(); events],
                id: "i".repeat(bytes),
                ..Default::default()
            };
            calls
                .set_notifications(
                    "shop",
                    vec![WebhookRules { webhook: "w".into(), rules: vec![rule; rules] }],
                )
                .await
        };
        set(RULES_MAX, EVENTS_MAX, TEXT_BYTES_MAX).await.unwrap();
        for (rules, events, bytes) in
            [(0, 1, 1), (RULES_MAX + 1, 1, 1), (1, EVENTS_MAX + 1, 1), (1, 1, TEXT_BYTES_MAX + 1)]
        {
            assert_invalid(set(rules, events, bytes).await);
        }
        assert_invalid(calls.set_notifications("shop", vec![webhook("w", ""); 2]).await);
    });
}

/// Catches: a list of feeds that no message can carry; a full table in which no feed can advance, or be removed.
#[test]
fn number_and_bytes_of_feeds_have_limits() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let calls = FeedCalls::new(&client);
        let start = position(&client).await;
        for number in 0..FEEDS_MAX {
            calls.add(&number.to_string(), b"", None, &start).await.unwrap();
        }
        assert_invalid(calls.add("more", b"", None, &start).await);
        let feeds = calls.list().await.unwrap();
        let store = node.store(1);
        let bytes_of = |feed: &ListedFeed| {
            store.get(format!("\0kv/feed/{}", feed.name).as_bytes(), None).unwrap().unwrap().value.len()
        };
        let grow = async |feed: &ListedFeed, bytes| {
            calls.advance(&feed.name, feed.revision, at(&"1".repeat(bytes))).await
        };
        let (long, others) = feeds.split_at(ALL_BYTES_MAX / POSITION_BYTES_MAX - 1);
        for feed in long {
            grow(feed, POSITION_BYTES_MAX).await.unwrap();
        }
        // From this length on, the length of a position takes three bytes.
        let some = 1 << 14;
        grow(&others[0], some).await.unwrap();
        let free = ALL_BYTES_MAX - feeds.iter().map(bytes_of).sum::<usize>();
        assert_invalid(grow(&others[0], some + free + 1).await);
        grow(&others[0], some + free).await.unwrap();
        assert_invalid(grow(&others[1], SHORT_POSITION_BYTES_MAX + 1).await);
        grow(&others[1], SHORT_POSITION_BYTES_MAX).await.unwrap();
        assert_eq!(calls.list().await.unwrap().len(), FEEDS_MAX);
        assert_eq!(calls.remove("0").await, Ok(true));
    });
}

/// Catches: a program that loses the changes of its downtime, or fails, because it creates its feed at each start.
#[test]
fn creating_the_same_feed_again_keeps_its_position() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let feeds = client.feeds();
        assert_eq!(feeds.create("search", "shop/", None).await, Ok(true));
        client.put("shop/a", "v").await.unwrap();
        assert_eq!(feeds.create("search", "shop/", None).await, Ok(false));
        assert!(matches!(feeds.create("search", "other/", None).await, Err(Error::Invalid(_))));
        assert_eq!(client.feed("search").next().await.unwrap().unwrap().change.key, "shop/a");
        let listed = feeds.list().await.unwrap();
        assert_eq!(
            Vec::from_iter(listed.iter().map(|feed| (&*feed.name, &*feed.prefix, feed.has_gap))),
            [("search", &b"shop/"[..], false)]
        );
        assert_eq!([feeds.remove("search").await, feeds.remove("search").await], [Ok(true), Ok(false)]);
    });
}
