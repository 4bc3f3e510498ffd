//! Transactions, counters, times to live that stay, and reads of many keys.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use kv_client::{Batch, CasOutcome, Client, Error, Expect, Scan, Transaction, Ttl};

use crate::once::number;
use kv_simulator::simulate;

const HOUR: Duration = Duration::from_secs(3_600);

async fn expiry(client: &Client, key: &'static str) -> Option<u64> {
    client.get(key).await.unwrap().unwrap().expires_at
}

/// Catches: an addition in a transaction that has other rules than a plain one, ignores the writes of its transaction,
/// removes a time to live, or is lost beside another one.
#[test]
fn transaction_adds_as_the_client_does() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let (longest, too_long, largest) = (format!("{:31}", 7), format!("{:32}", 7), i64::MAX.to_string());
        for value in ["-3", "+3", "41\n", "", "1.5", &longest, &too_long, &largest] {
            client.put("n", value.to_owned()).await.unwrap();
            let plain = client.add("n", 1).await;
            client.put("n", value.to_owned()).await.unwrap();
            assert_eq!(client.transaction(async |t| t.add("n", 1).await).await, plain, "{value:?}");
        }
        for key in ["kept", "deleted"] {
            client.put_with_ttl(key, "10", HOUR).await.unwrap();
        }
        let expires = expiry(&client, "kept").await;
        let sums = client.transaction(async |t| {
            t.delete("deleted");
            t.put_with_ttl("put", "20", HOUR);
            let sums = join_all(["kept", "kept", "deleted", "put", "missing"].map(|key| t.add(key, 1))).await;
            sums.into_iter().sum::<Result<i64, Error>>()
        });
        assert_eq!(sums.await, Ok(11 + 12 + 1 + 21 + 1));
        assert_eq!(number(client.get("kept").await.unwrap().as_ref()), 12);
        assert_eq!(expiry(&client, "kept").await, expires);
        assert!(expiry(&client, "put").await.is_some());
        assert_eq!([expiry(&client, "deleted").await, expiry(&client, "missing").await], [None, None]);
        let sums = join_all((0..5).map(|_| client.transaction(async |t| t.add("shared", 1).await))).await;
        assert_eq!(sums.into_iter().sum::<Result<i64, Error>>(), Ok(1 + 2 + 3 + 4 + 5));
    });
}

#[test]
fn refused_batch_is_an_error_and_conditions_alone_write_nothing() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let revision = client.put("k", "v").await.unwrap();
        let refused = Err(Error::Refused { key: "k".into(), current: Some(revision) });
        let conditions = |expect| Batch::new().check("other", Expect::Absent).check("k", expect);
        assert_eq!(client.commit(conditions(Expect::Absent)).await, refused);
        assert_eq!(client.commit(conditions(Expect::Revision(revision))).await, Ok(revision | 0xffff));
        assert_eq!(client.commit(conditions(Expect::Absent).put("other", "v")).await, refused);
        assert_eq!(client.exists("other").await, Ok(false));
    });
}

/// Catches: a key that appears in a range, or leaves it, unnoticed; a needless conflict beyond the limit of a scan.
#[test]
fn transaction_runs_again_if_what_it_has_scanned_changes() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let first_two = || Scan::prefix("k/").limit(2);
        for (scan, meanwhile, runs_expected) in [
            (Scan::all(), Batch::new().put("z", "v"), 2),
            (first_two(), Batch::new().put("k/3", "v"), 2),
            (first_two(), Batch::new().put("k/4", "v"), 2),
            (first_two(), Batch::new().delete("k/2"), 2),
            (first_two(), Batch::new().delete("k/2").put("k/3", "v"), 2),
            (first_two(), Batch::new().put("k/4\0", "v").delete("k/6").put("a", "v"), 1),
            (first_two().reverse(), Batch::new().put("k/7", "v"), 2),
            (first_two().reverse(), Batch::new().put("k/3", "v"), 1),
        ] {
            client.delete_range(Scan::all()).await.unwrap();
            client.commit(Batch::new().put("k/2", "v").put("k/4", "v").put("k/6", "v")).await.unwrap();
            let runs = AtomicU64::new(0);
            let body = async |t: Transaction| {
                t.scan(scan.clone()).await?;
                if runs.fetch_add(1, Ordering::Relaxed) == 0 {
                    client.commit(meanwhile.clone()).await?;
                }
                t.put("out", "v");
                Ok(())
            };
            client.transaction(body).await.unwrap();
            assert_eq!(runs.into_inner(), runs_expected, "{scan:?}, {meanwhile:?}");
        }
    });
}

#[test]
fn transaction_sees_its_writes_and_makes_none_after_an_error() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let all = (0..1_000).fold(Batch::new(), |batch, number| batch.put(format!("k/{number:04}"), "v"));
        client.commit(all).await.unwrap();
        let failed = client.transaction(async |t| {
            t.delete("k/0000");
            t.put("k/0001a", "new");
            assert_eq!(
                (t.get("k/0000").await?, t.get("k/0001a").await?.unwrap().bytes),
                (None, "new".into())
            );
            let keys: Vec<_> =
                t.scan(Scan::prefix("k/").limit(3)).await?.into_iter().map(|item| item.key).collect();
            assert_eq!(keys, ["k/0001", "k/0001a", "k/0002"]);
            Err::<(), _>(Error::Failed("of the program".into()))
        });
        assert_eq!(failed.await, Err(Error::Failed("of the program".into())));
        let count = async |t: Transaction| {
            t.put("k/1000", "v");
            Ok(t.scan(Scan::prefix("k/")).await?.len())
        };
        assert_eq!(client.transaction(count).await, Ok(1_001));
        assert!(
            matches!(client.transaction(count).await, Err(Error::Invalid(why)) if why.contains("1000 keys"))
        );
    });
}

/// Catches: a transaction that others overtake until its deadline.
#[test]
fn many_transactions_on_one_key_take_turns() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let increments = async |client: Client| {
            let mut runs_max = 0;
            for _ in 0..4 {
                let runs = AtomicU64::new(0);
                let increment = async |t: Transaction| {
                    runs.fetch_add(1, Ordering::Relaxed);
                    t.put("n", (number(t.get("n").await?.as_ref()) + 1).to_string());
                    Ok(())
                };
                client.transaction(increment).await.unwrap();
                runs_max = runs_max.max(runs.into_inner());
            }
            runs_max
        };
        let patient = || node.client().with_deadline(Duration::from_secs(60));
        let runs_max = join_all((0..64).map(|_| increments(patient()))).await.into_iter().max().unwrap();
        assert_eq!(node.client().add("n", 0).await, Ok(256));
        assert!(runs_max < 20, "one transaction ran {runs_max} times");
    });
}

/// Catches: a touch that waits behind its own reservation, so that others overtake it for ever.
#[test]
fn touch_of_a_busy_key_gets_its_turn() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        client.put("n", "0").await.unwrap();
        let updates = async |client: Client| {
            for _ in 0..100 {
                client.update("n", |found| (number(found) + 1).to_string()).await.unwrap();
            }
        };
        let touches = async {
            for _ in 0..5 {
                client.touch("n", HOUR).await.unwrap().unwrap();
            }
        };
        tokio::select! {
            _ = join_all((0..16).map(|_| updates(node.client()))) => panic!("the touches have waited for all updates"),
            () = touches => {}
        }
    });
}

/// Catches: one request for each key; values that are mixed up where a reply is full, or a key or value is long.
#[test]
fn many_keys_are_read_with_few_requests() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let key = |n: usize| format!("{n:width$}", width = if n % 300 < 3 { 40_000 } else { 4 });
        let value = |n: usize| {
            let bytes = [0, 40, 9_000, 16 << 10, (16 << 10) + 1][if n == 500 { 4 } else { n % 4 }];
            (!n.is_multiple_of(7)).then(|| vec![u8::try_from(n % 251).unwrap(); bytes])
        };
        let puts = (0..1_000).filter_map(|n| Some(client.put(key(n), value(n)?)));
        futures::future::try_join_all(puts).await.unwrap();
        client.admin().flush().await.unwrap();
        let found = client.multi_get((0..1_000).map(key)).await.unwrap();
        let found: Vec<_> = found.into_iter().map(|found| Some(found?.bytes.to_vec())).collect();
        assert!(found == (0..1_000).map(value).collect::<Vec<_>>());
        let requests = |method: &str| {
            let labels = format!("service=\"kv\",method=\"{method}\",outcome=\"ok\"");
            node.metric(1, &format!("kvnode_request_seconds_count{{{labels}}}"))
        };
        assert!(requests("get") <= 2.0 && requests("get_many") < 50.0);
        assert_eq!(client.multi_get([""; 0]).await, Ok(vec![]));
    });
}

/// Catches: a session of a web service that never expires, because it was updated.
#[test]
fn time_to_live_stays_unless_the_write_names_another() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let revision = client.put_with_ttl("s", "1", HOUR).await.unwrap();
        let first = expiry(&client, "s").await.unwrap();
        let is_done = |outcome| matches!(outcome, Ok(CasOutcome::Done { .. }));
        assert!(is_done(client.compare_and_set("s", Expect::Revision(revision), vec![7; 100_000]).await));
        client.update("s", |_| "2").await.unwrap();
        assert!(is_done(client.compare_value_and_set("s", "2", "3").await));
        client.add("s", 1).await.unwrap();
        let keep = async |t: Transaction| {
            t.put_with_ttl("s", "5", Ttl::Keep);
            Ok(())
        };
        client.transaction(keep).await.unwrap();
        assert!(expiry(&client, "s").await.unwrap().abs_diff(first) <= 1);
        for outdated in [revision, u64::MAX - 1] {
            assert!(!is_done(client.compare_and_set("s", Expect::Revision(outdated), "6").await));
        }
        assert!(matches!(client.commit(Batch::new().put_keep_ttl("s", "6")).await, Err(Error::Invalid(_))));

        client.touch("s", 3 * HOUR).await.unwrap().unwrap();
        assert!(expiry(&client, "s").await.unwrap() > first + 7_000);
        client.update_with_ttl("s", Ttl::Never, |_| "7").await.unwrap();
        assert_eq!(expiry(&client, "s").await, None);
        assert!(is_done(client.compare_and_set_with_ttl("lock", Expect::Absent, "me", HOUR).await));
        assert!(expiry(&client, "lock").await.is_some());
    });
}
