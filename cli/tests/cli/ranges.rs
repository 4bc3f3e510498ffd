//! Commands that wait for moves, against scripted states of a store. One node stands for all groups.

use kv_api::Limits;
use kv_api::admin::Problem;
use kv_api::members::BootstrapId;
use kv_api::ranges::*;

use crate::node::Node;
use crate::object_storage::{ObjectStorage, Rules};
use crate::run::{Run, command, finish, kvadmin};

/// Returns a store whose second group has `photos/ann/`, and whose third is drained.
pub fn store(address: &str) -> StoreStatus {
    let mut store =
        StoreStatus { group: 1, reasons: vec!["the groups are even".into()], ..StoreStatus::default() };
    let (ann, settings) = (SpanSet::from(KeySpan::prefix(b"photos/ann/")), &mut store.map.settings);
    let rule =
        |prefix: &'static str, depth, is_enforced| UnitRule { prefix: prefix.into(), depth, is_enforced };
    settings.rules.0 = vec![rule("logs/", 0, false), rule("photos/", 1, true)];
    (settings.version, settings.bytes_per_second_max) = (1, 64 << 20);
    settings.pins = vec![("photos/ann/".into(), 2)];
    for (group, owned) in [(1, ann.complement()), (2, ann), (3, SpanSet::default())] {
        let cluster = BootstrapId { cluster_id: [7; 16], number: 0 };
        settings
            .groups
            .insert(group, MappedGroup { cluster, addresses: vec![address.into()], is_draining: group == 3 });
        store.map.claims.insert(group, GroupClaim { number: 1, keys: owned.clone() });
        let live_bytes = Some((owned.spans().len() as u64) << 30);
        let status = GroupStatus {
            is_attached: true,
            owned,
            live_bytes,
            capacity_bytes: 8 << 30,
            free_bytes: 5 << 30,
            ..GroupStatus::default()
        };
        store.groups.insert(group, Ok(status));
    }
    store
}

/// Adds a stuck move, a node that is down, and a group that is down.
pub fn troubled(store: StoreStatus) -> StoreStatus {
    let planned = PlannedMove { span: KeySpan::prefix(b"photos/ann/"), source: 2, target: 3 };
    let problem = |node, kind: &str, message: &str| Problem::new(node, kind, message.into());
    let mut store = changed(&store, 2, |group| {
        let planned = planned.clone();
        group.moving =
            Some(MoveStatus { planned, phase: MovePhase::Released, sent_bytes: 5 << 20, idle_seconds: 90 });
        let command = Some("kvadmin cluster remove-node 3".into());
        group.problems = vec![problem(Some(3), "down", "node 3 does not answer").with_command(command)];
    });
    store.groups.insert(3, Err("no leader".into()));
    let problems = vec![problem(None, "group-down", "group 3 does not answer").vouched()];
    StoreStatus { problems, next_move: Some(planned), reasons: vec!["group 2 is fuller".into()], ..store }
}

fn changed(store: &StoreStatus, group: GroupId, change: impl FnOnce(&mut GroupStatus)) -> StoreStatus {
    let mut store = store.clone();
    change(store.groups.get_mut(&group).unwrap().as_mut().unwrap());
    store
}

fn run(node: &Node, states: &[&StoreStatus], line: &str) -> Run {
    node.state().stores = states.iter().copied().cloned().collect();
    kvadmin(node, line.split(' '))
}

/// Catches: a command that waits for ever, or repeats a move that was aborted.
#[test]
fn waits_end_with_a_reason() {
    let node = Node::start(Limits::default());
    let mut idle = store(&node.address);
    let fails = |states: &[&StoreStatus], line, code, why| {
        let said = run(&node, states, line).failure(code);
        assert!(said.contains(why), "{line}: {said}");
    };
    fails(&[&idle], "group drain 2", 1, "another command");
    idle.map.settings.groups.get_mut(&2).unwrap().is_draining = true;
    let aborted =
        changed(&idle, 2, |group| (group.last_move, group.last_abort) = (5, Some("no space".into())));
    fails(&[&idle, &idle, &aborted], "range move --prefix photos/ann/ --to 1", 1, "no space");
    assert_eq!(node.state().range_commands.last(), Some(&RangeCommand::Hold(0)));
    fails(&[&idle, &aborted], "group drain 2", 1, "no space");
    // An earlier abort is not one of this drain.
    fails(&[&aborted], "group drain 2 --timeout 1", 1, "the groups are even");
    fails(
        &[&troubled(idle.clone())],
        "range move --prefix photos/ann/ --to 3 --timeout 1",
        7,
        "group 3 does not",
    );
    idle.map.settings.is_paused = true;
    fails(&[&idle], "group drain 2", 1, "range resume");
}

/// Catches: a backup whose groups were pinned before and after a move, or that leaves out a group; files that stay pinned; a
/// prune that deletes the files of groups, or keeps the backup of one group instead of that of the store.
#[test]
fn backup_is_whole_or_fails() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    let backup = |states: &[&StoreStatus], line: &str| {
        node.state().stores = states.iter().copied().cloned().collect();
        finish(
            storage.configure(command(&node).arg("backup").args(line.split(' ')).arg("s3://bucket/path")),
            b"",
        )
    };
    let idle = store(&node.address);
    let moved = changed(&idle, 2, |group| group.last_move = 5);
    let whole = backup(&[&idle, &idle, &moved], "create -o json").json(0);
    assert_eq!(node.state().backups, (1 + 3 + 3, 7));
    let without_owner = changed(&idle, 2, |group| group.owned = SpanSet::default());
    let detached = changed(&idle, 2, |group| group.is_attached = false);
    for (state, code) in [(troubled(idle.clone()), 7), (without_owner, 1), (detached, 1)] {
        assert!(backup(&[&state], "create --timeout 1").failure(code).contains("no backup was created"));
    }
    assert_eq!(backup(&[], "prune --keep 1 -o json").json(0)["deleted_objects"], 0);
    assert!(backup(&[&idle], "create --group 1").stderr.contains("only group 1"));
    let kept = backup(&[], "prune --keep 1 -o json").json(0)["kept_backups"].take();
    assert_eq!((kept.as_array().unwrap().len(), &kept[0]["backup"]), (2, &whole["backup"]));
    backup(&[], "verify").stdout(0);
}

/// Catches: `--all-nodes` that visits one group, and exits with 0; success of `reclaim` although garbage stays.
#[test]
fn all_nodes_are_those_of_all_groups() {
    let node = Node::start(Limits::default());
    let idle = store(&node.address);
    for command in ["reclaim", "stats", "compact", "vlog gc run", "scrub run", "disk list"] {
        let results = run(&node, &[&idle], &format!("{command} --all-nodes -o json")).json(0);
        let results = results.get("nodes").unwrap_or(&results).as_array().unwrap();
        assert_eq!(Vec::from_iter(results.iter().map(|result| &result["group"])), [1, 2, 3], "{command}");
    }
    let text = run(&node, &[&idle], "flush --all-nodes --group 2").stdout(0);
    assert_eq!(text.lines().count(), 1, "{text}");
    node.state().backups = (1, 0);
    let held = run(&node, &[&idle], "reclaim --all-nodes");
    assert!(
        held.stderr.contains("not freed: 5 MiB: a backup") && held.stdout(1).contains("group 3\nnode 1: ")
    );
}

/// Catches: keys that move to a group with fewer copies, without a question and while health says nothing.
#[test]
fn small_group_needs_consent_and_is_noted() {
    let node = Node::start(Limits::default());
    // The first group gets a second voter. Each new group has one.
    run(&node, &[], "cluster add-node 2 h:2 --wait").stdout(0);
    let refusal = run(&node, &[], "group add 2 h:9").failure(5);
    assert!(refusal.contains("group 2 has only 1 voter, while group 1 has 2"), "{refusal}");
    assert!(node.state().range_commands.is_empty());
    run(&node, &[], "group add 2 h:9 --yes").stdout(0);
    assert_eq!(node.state().range_commands, [RangeCommand::AddGroup(2, "h:9".into())]);

    let mut uneven = store(&node.address);
    assert!(!run(&node, &[&uneven], "cluster health").stdout(0).contains("voter"));
    // A group that does not answer counts with its one address.
    uneven.groups.insert(3, Err("no leader".into()));
    assert!(run(&node, &[&uneven], "cluster health").stdout(0).contains("note: group 3 has only 1 voter"));
}
