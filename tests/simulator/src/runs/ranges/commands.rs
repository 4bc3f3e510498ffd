//! Operator who moves, aborts, pins and drains, whatever state the store is in.

use std::time::Duration;

use bytes::Bytes;
use kv_api::ranges::{FIRST_GROUP, GroupId, GroupStatus, KeySpan, RangeCommand, UnitRule};
use kv_client::Client;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{RULE, UNITS};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::runs::once;
use crate::trace::note;

const OPERATOR: Host = 20;
/// Deadline of a command under faults.
const COMMAND_MAX: Duration = Duration::from_secs(3);
/// Maximum time until healed groups have done what the operator wants.
const SETTLING_MAX: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);
/// Rate limits of moves, in bytes per second.
const SLOW: u64 = 64 << 10;
const FAST: u64 = 64 << 20;

/// The operator of a store.
#[derive(Clone)]
pub struct RangeOperator {
    client: Client,
    rng: Rng,
    groups: GroupId,
}

impl RangeOperator {
    /// Makes a store of the clusters at these addresses, with one enforced rule.
    pub async fn form_store(seed: u64, net: &Net, addresses: Vec<String>) -> Self {
        let (client, rng) = (once::client(seed, net, OPERATOR), Rng::new(seed, "commands"));
        let operator = Self { client, rng, groups: addresses.len() as GroupId };
        operator.add_groups(addresses).await;
        operator
            .insist(RangeCommand::Allow(UnitRule { prefix: RULE.into(), depth: 1, is_enforced: true }))
            .await;
        operator
    }

    /// Adds the groups. A repetition tells the store of a group whose addresses have all changed.
    pub async fn add_groups(&self, addresses: Vec<String>) {
        for (group, address) in (FIRST_GROUP..).zip(addresses).skip(1) {
            self.insist(RangeCommand::AddGroup(group, address)).await;
        }
    }

    /// Gives random commands until `end` is cancelled. Then takes back its pins and drains.
    pub async fn work(self, end: CancellationToken) {
        let (rng, mut undoing) = (&self.rng, vec![RangeCommand::Limit(FAST)]);
        // The planner opposes other moves while there is a pin or a drain. So these last only for some commands.
        let mut standing = None;
        while !end.is_cancelled() {
            let command = match rng.range(0..20) {
                0..4 if let Some(undo) = standing.take() => undo,
                0 => {
                    let unit = self.unit();
                    undoing.push(standing.insert(RangeCommand::Pin(unit.clone(), None)).clone());
                    RangeCommand::Pin(unit, Some(self.group()))
                }
                1 => {
                    let group = self.group().max(FIRST_GROUP + 1);
                    undoing.push(standing.insert(RangeCommand::Drain(group, false)).clone());
                    RangeCommand::Drain(group, true)
                }
                4 => RangeCommand::Limit(if rng.one_in(3) { SLOW } else { FAST }),
                _ => RangeCommand::Move(self.span(), self.group()),
            };
            self.attempt(command).await;
            if rng.one_in(8) {
                sleep(rng.millis(0..50)).await;
                self.attempt(RangeCommand::Abort).await;
            }
            sleep(rng.millis(0..300)).await;
        }
        for command in undoing {
            self.insist(command).await;
        }
    }

    /// Checks that healed groups carry out a move, a pin or a drain. Returns when no move runs or will begin.
    pub async fn place_and_settle(&self) {
        let group = self.group();
        match self.rng.range(0..4) {
            0 => {
                let unit = self.unit();
                self.insist(RangeCommand::Pin(unit.clone(), Some(group))).await;
                self.wait_for(group, None, |status| status.owned.covers(&KeySpan::prefix(&unit))).await;
            }
            1 if group != FIRST_GROUP => {
                self.insist(RangeCommand::Drain(group, true)).await;
                self.wait_for(group, None, |status| status.owned.is_empty()).await;
            }
            _ => {
                self.insist(RangeCommand::Pause(true)).await;
                self.move_to(self.span(), group).await;
            }
        }
        self.insist(RangeCommand::Pause(true)).await;
        self.wait_for(group, None, |_| true).await;
    }

    /// Returns when a group owns these keys, and all are idle.
    pub async fn move_to(&self, span: KeySpan, group: GroupId) {
        let command = RangeCommand::Move(span.clone(), group);
        self.wait_for(group, Some(command), |status| status.owned.covers(&span)).await;
    }

    /// Waits until all groups are idle, and one of them fulfils a condition. Repeats a command meanwhile.
    async fn wait_for(
        &self,
        group: GroupId,
        command: Option<RangeCommand>,
        holds: impl Fn(&GroupStatus) -> bool,
    ) {
        let until = Instant::now() + SETTLING_MAX;
        loop {
            let status =
                self.client.admin().store_status().await.expect("a status").expect("a store with ranges");
            let is_done = |(id, status): (&GroupId, &Result<GroupStatus, String>)| {
                status.as_ref().is_ok_and(|status| status.moving.is_none() && (*id != group || holds(status)))
            };
            if status.groups.iter().all(is_done) {
                return;
            }
            assert!(Instant::now() < until, "the moves do not end: group {group}, {command:?}, {status:?}");
            if let Some(command) = &command {
                self.attempt(command.clone()).await;
            }
            sleep(PAUSE).await;
        }
    }

    pub async fn attempt(&self, command: RangeCommand) {
        let result = self.client.with_deadline(COMMAND_MAX).admin().change_ranges(command.clone()).await;
        note!("command {command:?}: {result:?}");
    }

    /// Repeats a command until it succeeds: a group may still elect its leader.
    pub async fn insist(&self, command: RangeCommand) {
        let until = Instant::now() + SETTLING_MAX;
        while let Err(error) = self.client.admin().change_ranges(command.clone()).await {
            note!("command {command:?}: {error}");
            assert!(Instant::now() < until, "all nodes run, but {command:?} fails: {error}");
            sleep(PAUSE).await;
        }
        note!("command {command:?} is done");
    }

    fn group(&self) -> GroupId {
        FIRST_GROUP + self.rng.range(0..self.groups.into()) as GroupId
    }

    fn unit(&self) -> Bytes {
        self.rng.pick(&UNITS).unwrap_or_default().into()
    }

    /// Returns one unit or several neighbours.
    fn span(&self) -> KeySpan {
        let (a, b) = (self.unit(), self.unit());
        KeySpan { to: KeySpan::prefix((&a).max(&b)).to, from: a.min(b) }
    }
}
