//! A store grows: the rule for all keys, smaller units, and moves that must not harm.

use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use kv_api::ranges::{GroupId, KeySpan, RangeCommand, UnitRule};
use kv_client::{Batch, Cause, Error, User, UserRole};
use kv_simulator::simulate;
use kv_tests::ranges::{is_idle, owns};
use kv_tests::{noise, wait};
use kv_vfs::IoMode;
use tokio::time::{Instant, sleep};

use super::Groups;
use crate::users::user;

const MIB: u64 = 1 << 20;

async fn refusal(store: &Groups, command: RangeCommand) -> String {
    store.admin().change_ranges(command).await.unwrap_err().to_string()
}

fn rule(prefix: &'static str, depth: u8, is_enforced: bool) -> RangeCommand {
    RangeCommand::Allow(UnitRule { prefix: prefix.into(), depth, is_enforced })
}

/// Lets another program fill the disk of a group, until it can take only these bytes.
async fn leave_free(store: &mut Groups, group: GroupId, bytes: u64) {
    let node = store.group(group).ids()[0];
    let measured =
        |store: &Groups, name| store.group(group).metric(node, &format!("kvnode_disk_{name}_bytes")) as u64;
    // The reserve depends on the size of the disk.
    for _ in 0..4 {
        let before = measured(store, "available");
        let reusable = before.saturating_sub(store.cluster(group).disk(node).free_bytes());
        let wanted = measured(store, "needed") + bytes;
        store.cluster(group).disk(node).fill(wanted - reusable);
        wait()
            .until(
                async || measured(store, "available"),
                |now| *now != before || now.abs_diff(wanted) < 64 << 10,
            )
            .await;
    }
}

/// Catches: a later bucket that cannot move; a rule whose units the one for all keys divides; users who leave the first group.
#[test]
fn rule_for_all_keys_covers_later_buckets_and_spares_other_rules() {
    simulate(async |world| {
        let store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.change(rule("jobs/", 1, false)).await;
        assert!(refusal(&store, RangeCommand::AllowAll).await.contains("not enforced"));
        store.change(rule("jobs/", 1, true)).await;
        store.change(RangeCommand::AllowAll).await;
        store.move_to(UnitRule::ALL.span(), 2).await;
        store.s3(1).ask("PUT /later").await.ok();
        store.s3(1).send("PUT /later/a", &[], "1").await.ok();
        assert_eq!(store.s3(2).ask("GET /later/a").await.ok().text(), "1");
        let both =
            async |a: &'static str, b: &'static str| store.commit(Batch::new().put(a, "").put(b, "")).await;
        both("jobs/x/1", "jobs/x/2").await.unwrap();
        assert_eq!(both("later/a", "later/b").await.unwrap_err().cause(), Some(Cause::SpansUnits));
        let user = User { name: "ann".into(), role: UserRole::Read, prefixes: Vec::new() };
        store.client_at(2).admin().add_user(&user).await.unwrap();
        assert!(refusal(&store, RangeCommand::Move(KeySpan::default(), 2)).await.contains("not within"));
        for command in [rule("later/", 1, true), RangeCommand::Forbid(Bytes::new())] {
            assert!(refusal(&store, command).await.contains("in use"));
        }
        store.move_to(KeySpan::prefix(b"later/"), 1).await;
        store.change(rule("later/", 1, true)).await;
        both("later/x/1", "later/x/2").await.unwrap();
    });
}

#[test]
fn rule_in_use_gets_only_smaller_units() {
    simulate(async |world| {
        let store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.allow("p/", 1).await;
        store.move_to(KeySpan::prefix(b"p/a/"), 2).await;
        store.allow("p/", 2).await;
        store.move_to(KeySpan::prefix(b"p/a/x/"), 1).await;
        for command in [rule("p/", 1, true), rule("p/", 3, false)] {
            assert!(refusal(&store, command).await.contains("only get smaller units"));
        }
        store.allow("p/", 0).await;
        assert!(refusal(&store, rule("p/", 9, true)).await.contains("only get smaller units"));
    });
}

/// Catches: a drain, a pin or a move that fills its target; a planner that overlooks the files of other programs.
#[test]
fn keys_go_only_where_they_fit() {
    simulate(async |world| {
        let mut store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.change(RangeCommand::Pause(true)).await;
        store.change(RangeCommand::AllowAll).await;
        store.move_to(KeySpan::prefix(b"p/"), 2).await;
        for number in 0..8 {
            for folder in ["p", "q"] {
                store.put(format!("{folder}/{number}"), noise(number, MIB as usize)).await.unwrap();
            }
        }
        // They would fit, but leave nothing to its clients.
        leave_free(&mut store, 1, 9 * MIB).await;
        let node = store.group(1).ids()[0];
        let usable = async || store.group(1).metric(node, "kvnode_group_usable_bytes{group=\"1\"}") as u64;
        wait().until(usable, |bytes| *bytes < 18 * MIB).await;
        let pin = RangeCommand::Pin("p/".into(), Some(1));
        for command in [RangeCommand::Drain(2, true), pin, RangeCommand::Move(KeySpan::prefix(b"p/"), 1)] {
            assert!(refusal(&store, command).await.contains("space for"));
        }
        store.change(RangeCommand::Pause(false)).await;
        store.wait_until(|status| owns(status, 2, &KeySpan::prefix(b"q/3"))).await;
    });
}

#[test]
fn full_group_names_the_command_that_gives_it_space() {
    simulate(async |world| {
        let mut store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        for number in 0..8 {
            store.put(format!("p/{number}"), noise(number, MIB as usize)).await.unwrap();
        }
        let node = store.group(1).ids()[0];
        store.cluster(1).disk(node).fill(MIB);
        let put = async || store.put("p/4", "1").await;
        let full = wait().until(put, Result::is_err).await.unwrap_err();
        assert!(full.to_string().contains("`kvadmin range allow --all`"), "{full}");
        store.change(RangeCommand::AllowAll).await;
        wait().within(Duration::from_secs(30)).until(put, Result::is_ok).await.unwrap();
    });
}

/// Catches: a move that throttles its clients for minutes, or that chases their new keys for ever.
#[test]
fn move_that_clients_outrun_gives_up_early() {
    simulate(async |world| {
        let store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.change(RangeCommand::AllowAll).await;
        store.change(RangeCommand::Limit(64 << 10)).await;
        let put =
            async |number: u64| store.put(format!("p/{number:05}"), noise(number, 200 << 10)).await.unwrap();
        for number in 0..8 {
            put(number).await;
        }
        store.change(RangeCommand::Move(KeySpan::prefix(b"p/"), 2)).await;
        let begun = Instant::now();
        for number in 8.. {
            put(number).await;
            let status = store.status().await;
            if is_idle(&status) {
                let why = status.groups[&1].clone().unwrap().last_abort.unwrap();
                return assert!(why.contains("faster than it moves, at 64 KiB/s"), "{why}");
            }
            // The first pass has up to nine values, and takes 28 s. The rounds get four times as long.
            assert!(begun.elapsed() < Duration::from_secs(150));
            sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn range_that_stays_empty_joins_its_neighbour() {
    simulate(async |world| {
        let store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.change(RangeCommand::AllowAll).await;
        store.put("used/a", "1").await.unwrap();
        let [empty, used] = ["empty/", "used/"].map(|prefix| KeySpan::prefix(prefix.as_bytes()));
        store.move_to(empty.clone(), 2).await;
        store.move_to(used.clone(), 2).await;
        sleep(Duration::from_secs(280)).await;
        assert!(owns(&store.status().await, 2, &empty));
        assert!(owns(&store.wait_until(|status| owns(status, 1, &empty)).await, 2, &used));
    });
}

/// Catches: a group that serves its keys to all, in a store that is called healthy.
#[test]
fn different_settings_are_a_problem() {
    simulate(async |world| {
        let mut store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        let second = store.group(2).ids()[0];
        store.cluster(2).terminate(second).await;
        store.cluster(2).set(&[second], "limits.batch_ops_max", "99");
        store.cluster(2).launch(second).await;
        store
            .wait_until(|status| status.problems.iter().any(|problem| problem.message.contains("limits")))
            .await;
    });
}

/// Catches: a move that frees no space; a key that is called missing at a revision whose state its group has dropped.
#[test]
fn source_drops_the_past_of_keys_that_have_left() {
    simulate(async |world| {
        let settings = [
            ("engine.keep_age_ms", "1d"),
            ("engine.segment_bytes_min", "1MiB"),
            ("engine.segment_bytes_max", "1MiB"),
            ("engine.recycled_bytes_max", "0"),
            ("raft.retained_log_bytes", "1MiB"),
        ];
        let prepare =
            |nodes| settings.iter().fold(world.nodes(nodes), |group, (key, value)| group.setting(key, value));
        let mut store = Groups::start([1, 1].map(prepare)).await;
        let node = store.group(1).ids()[0];
        let disk = store.cluster(1).disk(node).clone();
        store.change(RangeCommand::Pause(true)).await;
        store.change(RangeCommand::AllowAll).await;
        let stays = store.put("a", "old").await.unwrap();
        let leaves = store.put("p/0", "old").await.unwrap();
        store.put("a", "new").await.unwrap();
        let before = disk.used_bytes();
        for number in 0..8 {
            store.put(format!("p/{}", number / 2), noise(number, MIB as usize)).await.unwrap();
        }
        let long = Bytes::from(noise(9, 9 * MIB as usize));
        store.put_stream("p/parts", stream::iter([Ok::<_, Error>(long)])).await.unwrap();
        store.move_to(KeySpan::prefix(b"p/"), 2).await;
        let growth = async || disk.used_bytes().saturating_sub(before);
        wait().within(Duration::from_secs(300)).until(growth, |bytes| *bytes < 2 * MIB).await;
        assert_eq!(store.get_at("a", stays).await.unwrap().unwrap().bytes, "old");
        store.move_to(KeySpan::prefix(b"p/"), 1).await;
        let dropped = store.get_at("p/0", leaves).await;
        assert!(matches!(dropped, Err(Error::Compacted { .. })), "{dropped:?}");
    });
}

#[test]
fn damaged_value_that_stops_a_move_is_named() {
    simulate(async |world| {
        let mut store = Groups::start([1, 1].map(|nodes| world.nodes(nodes))).await;
        store.change(RangeCommand::Pause(true)).await;
        store.change(RangeCommand::AllowAll).await;
        for number in 0..3 {
            store.put(format!("p/{number}"), noise(number, 200 << 10)).await.unwrap();
        }
        store.admin().flush().await.unwrap();
        let node = store.group(1).ids()[0];
        let disk = store.cluster(1).disk(node);
        let start = &noise(1, 200 << 10)[..32];
        let find =
            |(path, content): (_, Vec<u8>)| Some((path, content.windows(32).position(|it| it == start)?));
        let (path, offset) = disk.backup().into_iter().find_map(find).unwrap();
        disk.vfs().open(&path, IoMode::Buffered).unwrap().write_at(&[!start[0]], offset as u64).unwrap();
        store.change(RangeCommand::Move(KeySpan::prefix(b"p/"), 2)).await;
        let why = store.wait_until(is_idle).await.groups[&1].clone().unwrap().last_abort.unwrap();
        assert!(why.contains("write or delete the key \"p/1\""), "{why}");
        let token = store.admin().add_user(&user("tenant", UserRole::Read, "q/")).await.unwrap().reveal();
        let tenant = world.client().endpoints(store.group(1).addresses()).token(token).build().unwrap();
        let shown = format!("{:?}", tenant.admin().store_status().await.unwrap());
        assert!(shown.contains("withheld") && !shown.contains("p/1"), "{shown}");
        store.delete("p/1").await.unwrap();
        store.move_to(KeySpan::prefix(b"p/"), 2).await;
    });
}

/// Catches: a count that keeps the operator from enforcing a rule which would refuse nothing.
#[test]
fn tried_rule_does_not_count_the_deletes_of_s3() {
    simulate(async |world| {
        let store = Groups::start([world.nodes(1)]).await;
        store.change(rule("shop/", 0, false)).await;
        let s3 = store.s3(1);
        s3.ask("PUT /shop").await.ok();
        let objects = ["a", "b", "c"].map(|key| format!("<Object><Key>{key}</Key></Object>")).concat();
        s3.send("POST /shop?delete", &[], format!("<Delete>{objects}</Delete>")).await.ok();
        let counted = async || {
            let status = store.status().await.groups[&1].clone().unwrap();
            status.spanning_requests + status.spanning_batches
        };
        assert_eq!(counted().await, 0);
        store.commit(Batch::new().delete("shop/a").delete("shop/b")).await.unwrap();
        assert_eq!(counted().await, 1);
    });
}
