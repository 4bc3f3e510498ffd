//! Messages of both services for a store with several groups.

use kv_api::{admin::*, cause::texts, kv::*, members::BootstrapId, once::*, ranges::*};

use super::{Sample, reply_of, request_of};

fn span() -> KeySpan {
    KeySpan::prefix(b"a/b/")
}

fn rule() -> UnitRule {
    UnitRule { prefix: "a/".into(), depth: 3, is_enforced: true }
}

fn map() -> StoreMap {
    let cluster = BootstrapId { cluster_id: [7; 16], number: 8 };
    let settings = StoreSettings {
        version: 5,
        groups: [(2, MappedGroup { cluster, addresses: vec!["n:1".into()], is_draining: true })].into(),
        rules: UnitRules(vec![rule()]),
        pins: vec![("a/b/".into(), 2)],
        is_paused: false,
        bytes_per_second_max: 70_000,
    };
    StoreMap { store: 300, settings, claims: [(2, GroupClaim { number: 6, keys: span().into() })].into() }
}

pub fn of_kv() -> Vec<Sample> {
    let write = AtomicWrite { conditions: vec![], changes: vec![KeyChange::Delete { key: "key".into() }] };
    let request =
        OnceRequest { id: WriteId { session: [3; 14], number: 4 }, is_repeated: true, write, turn: None };
    vec![
        request_of("map", &KvRequest::Map { known: map().stamp() }),
        reply_of("map", &KvResponse::Map(Ok(Some(MapReply { group: 2, map: Some(map()) })))),
        reply_of("map, nothing new", &KvResponse::Map(Ok(Some(MapReply { group: 2, map: None })))),
        reply_of("map, no ranges", &KvResponse::Map(Ok(None))),
        request_of("write each", &KvRequest::WriteEach { request }),
        reply_of(
            "write each, not owned",
            &KvResponse::WriteEach(Ok(OnceReply::Refused { op: NOT_OWNED, current: None })),
        ),
        reply_of("write each, moved", &KvResponse::WriteEach(Err(texts::moved()))),
        request_of("locate", &KvRequest::Locate { span: KeySpan::default(), after: 70_000 }),
        reply_of("locate", &KvResponse::Locate(Ok(vec![(span(), 2)]))),
    ]
}

pub fn of_admin() -> Vec<Sample> {
    let command = |name, command| request_of(name, &AdminRequest::ChangeRanges { command });
    vec![
        command("add a group", RangeCommand::AddGroup(2, "n:1".into())),
        command("drain a group", RangeCommand::Drain(2, true)),
        command("remove a group", RangeCommand::RemoveGroup(2)),
        command(
            "attach groups",
            RangeCommand::Attach {
                addresses: [(2, "n:1".into())].into(),
                lost: [3].into(),
                accepts_loss: true,
            },
        ),
        command("allow ranges", RangeCommand::Allow(rule())),
        command("forbid ranges", RangeCommand::Forbid("a/".into())),
        command("pin a prefix", RangeCommand::Pin("a/".into(), Some(2))),
        command("move a range", RangeCommand::Move(span(), 2)),
        command("abort moves", RangeCommand::Abort),
        command("pause the planner", RangeCommand::Pause(true)),
        command("hold the planner", RangeCommand::Hold(30)),
        command("limit moves", RangeCommand::Limit(70_000)),
        command("allow all keys", RangeCommand::AllowAll),
        command("end a loss", RangeCommand::Restored(span().into())),
        request_of(
            "attach groups, with lost keys",
            &AdminRequest::AttachGroups {
                command: RangeCommand::Attach { addresses: [].into(), lost: [].into(), accepts_loss: false },
            },
        ),
        reply_of("attach groups", &AdminResponse::AttachGroups(Ok(span().into()))),
        reply_of("change ranges", &AdminResponse::ChangeRanges(Ok(()))),
        request_of("begin the backup of a group", &AdminRequest::BeginGroupBackup {}),
        request_of(
            "usage of ranges",
            &AdminRequest::RangeUsage { prefix: "a/".into(), keys: KeySpan::prefix(b"a/b").into() },
        ),
        reply_of(
            "usage of ranges",
            &AdminResponse::RangeUsage(Ok((Default::default(), KeySpan::prefix(b"a/b").into()))),
        ),
        request_of("store status", &AdminRequest::StoreStatus {}),
        reply_of("store status", &AdminResponse::StoreStatus(Ok(Some(status())))),
        reply_of("store status, no ranges", &AdminResponse::StoreStatus(Ok(None))),
    ]
}

/// Returns a state with a group in each phase of a move, and one that does not answer.
fn status() -> StoreStatus {
    use MovePhase::*;
    let planned = PlannedMove { span: span(), source: 1, target: 2 };
    let problem = Problem { node: None, kind: "kind".into(), message: "why".into(), command: None };
    let group = |phase| GroupStatus {
        is_attached: true,
        problems: vec![],
        owned: span().into(),
        live_bytes: Some(10),
        capacity_bytes: 11,
        free_bytes: 12,
        writes_per_second: 13,
        revision: 14,
        last_move: 15,
        moving: Some(MoveStatus { planned: planned.clone(), phase, sent_bytes: 16, idle_seconds: 17 }),
        last_abort: Some("why".into()),
        spanning_requests: 18,
        spanning_batches: 19,
    };
    let groups = [Sending, Frozen, Released, Aborted, Incoming, Cleaning].map(group).map(Ok);
    StoreStatus {
        group: 2,
        map: map(),
        groups: (1..).zip(groups).chain([(9, Err("down".into()))]).collect(),
        next_move: Some(planned),
        reasons: vec!["reason".into()],
        problems: vec![problem],
    }
}
