//! Groups and moves of a store with ranges. The status page needs no token, so nothing here names a key.

use serde::{Deserialize, Serialize};

use super::Overview;
use crate::admin::Problem;
use crate::ranges::{GroupId, MappedGroup, MoveStatus, StoreStatus};

/// Commands of `kvadmin` that ask no node, so that `--group` would fail, or mean something else.
const OFFLINE_COMMANDS: [&str; 5] = ["certs", "check", "recover", "repair", "restore"];

/// A group of the store. Figures are `None` if its leader does not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GroupOverview {
    /// Number of the group.
    pub group: u8,
    /// The first that applies of `down`, `detached`, `unhealthy`, `draining`, `drained` and `healthy`.
    pub state: String,
    /// Addresses of its nodes.
    pub addresses: Vec<String>,
    /// Number of its ranges.
    pub ranges: Option<u64>,
    /// Keys and values that it owns, in bytes on one disk. Also `None` until they are counted after a move.
    pub live_bytes: Option<u64>,
    /// Size of its smallest disk.
    pub capacity_bytes: Option<u64>,
    /// Bytes that it can still take.
    pub free_bytes: Option<u64>,
    /// Changes of keys during the last minutes.
    pub writes_per_s: Option<u64>,
    /// Number of its keys, as it has last told this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// URL of the status page of its last known leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}

impl GroupOverview {
    /// Returns all groups of a store.
    #[doc(hidden)]
    #[must_use]
    pub fn all(status: &StoreStatus) -> Vec<Self> {
        let overview = |(group, mapped): (&GroupId, &MappedGroup)| {
            let answer = status.groups.get(group).and_then(|answer| answer.as_ref().ok());
            let state = match answer {
                None => "down",
                Some(answer) if !answer.is_attached => "detached",
                Some(answer) if !answer.problems.is_empty() => "unhealthy",
                Some(_) if !mapped.is_draining => "healthy",
                Some(answer) if answer.owned.is_empty() && answer.moving.is_none() => "drained",
                Some(_) => "draining",
            };
            Self {
                group: *group,
                state: state.into(),
                addresses: mapped.addresses.clone(),
                ranges: answer.map(|answer| answer.owned.spans().len() as u64),
                live_bytes: answer.and_then(|answer| answer.live_bytes),
                capacity_bytes: answer.map(|answer| answer.capacity_bytes),
                free_bytes: answer.map(|answer| answer.free_bytes),
                writes_per_s: answer.map(|answer| answer.writes_per_second),
                ..Self::default()
            }
        };
        status.map.settings.groups.iter().map(overview).collect()
    }
}

/// A running move of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MoveOverview {
    /// Group that gives the keys.
    pub source: u8,
    /// Group that gets them.
    pub target: u8,
    /// `sending`, `incoming`, `frozen`, `released`, `aborted` or `cleaning`.
    pub phase: String,
    /// Keys and values that the source has sent, in bytes.
    pub sent_bytes: u64,
}

impl Overview {
    /// Adds groups, moves and their problems.
    #[doc(hidden)]
    pub fn add_store(&mut self, status: &StoreStatus) {
        let overview = |MoveStatus { planned, phase, sent_bytes, .. }: &MoveStatus| MoveOverview {
            source: planned.source,
            target: planned.target,
            phase: phase.to_string(),
            sent_bytes: *sent_bytes,
        };
        self.group = Some(status.group);
        self.groups = GroupOverview::all(status);
        self.moves = running_moves(status).into_iter().map(overview).collect();
        let mut of_store: Vec<_> =
            status.problems.iter().map(|problem| problem.to_public().vouched()).collect();
        // Problems of one kind may differ only in their keys.
        of_store.dedup();
        self.problems.extend(of_store);
        self.problems.extend(problems_of_other_groups(status));
    }
}

/// Returns each running move once: as its source reports it, or else its target.
#[doc(hidden)]
#[must_use]
pub fn running_moves(status: &StoreStatus) -> Vec<&MoveStatus> {
    let part_of = |group: &GroupId| status.groups.get(group)?.as_ref().ok()?.moving.as_ref();
    let reported_by = |group| {
        let part = part_of(group)?;
        let is_in_source = part_of(&part.planned.source).is_some_and(|source| source.planned == part.planned);
        (*group == part.planned.source || !is_in_source).then_some(part)
    };
    status.groups.keys().filter_map(reported_by).collect()
}

/// Returns the problems of all clusters but that of the answering node. Messages and commands name their group, because
/// numbers of nodes are not unique in a store.
#[doc(hidden)]
#[must_use]
pub fn problems_of_other_groups(status: &StoreStatus) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (group, answer) in status.groups.iter().filter(|(group, _)| **group != status.group) {
        let in_group = |text: &String| with_group(text, *group);
        let reword = |problem: &Problem| {
            Problem::new(None, &problem.kind, format!("group {group}: {}", in_group(&problem.message)))
                .with_command(problem.command.as_ref().map(in_group))
        };
        problems.extend(
            answer.iter().flat_map(|answer| &answer.problems).map(|problem| problem.reworded(&reword)),
        );
    }
    problems
}

/// Commands for the one node in `--endpoints`. With a group, they would reach any of its members.
const NODE_COMMANDS: [&str; 3] = ["disk list --endpoints", "disk add", "disk retire"];

/// Makes the commands in a text go to this group.
fn with_group(text: &str, group: GroupId) -> String {
    let mut pieces = text.split("kvadmin ");
    let start = pieces.next().unwrap_or_default().to_owned();
    let has_no_group =
        |rest: &str| OFFLINE_COMMANDS.iter().chain(&NODE_COMMANDS).any(|name| rest.starts_with(name));
    pieces.fold(start, |text, rest| match has_no_group(rest) {
        true => format!("{text}kvadmin {rest}"),
        false => format!("{text}kvadmin --group {group} {rest}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ranges::{GroupStatus, KeySpan, MovePhase, PlannedMove};

    #[test]
    fn only_commands_that_ask_a_node_get_the_group() {
        let for_one_node = "kvadmin disk retire /d --endpoints h:1";
        assert_eq!(with_group(for_one_node, 2), for_one_node);
        assert_eq!(
            with_group("run `kvadmin scrub run`, or `kvadmin repair`", 2),
            "run `kvadmin --group 2 scrub run`, or `kvadmin repair`"
        );
    }

    /// Catches: keys on a page that needs no token; a move that is shown twice; a command for a node of the wrong group.
    #[test]
    fn overview_has_moves_and_problems_but_no_keys() {
        let problem = |text: &str| Problem::new(Some(3), "k", text.into()).with_command(Some(text.into()));
        let planned = PlannedMove { span: KeySpan::prefix(b"secret"), source: 2, target: 1 };
        let group = |phase| GroupStatus {
            is_attached: true,
            problems: vec![problem("kvadmin cluster remove-node 3")],
            moving: Some(MoveStatus { planned: planned.clone(), phase, sent_bytes: 5, idle_seconds: 0 }),
            last_abort: Some("secret".into()),
            ..GroupStatus::default()
        };
        let groups = [
            (1, Ok(group(MovePhase::Incoming))),
            (2, Ok(group(MovePhase::Sending))),
            (3, Err("secret".into())),
        ];
        let mut status = StoreStatus {
            group: 1,
            groups: groups.into(),
            problems: vec![problem("secret")],
            ..StoreStatus::default()
        };
        status.map.settings.groups = (1..=3).map(|group| (group, MappedGroup::default())).collect();
        let mut overview = Overview::default();
        overview.add_store(&status);
        assert!(!format!("{overview:?}").contains("secret"));
        assert_eq!(
            overview.moves,
            [MoveOverview { source: 2, target: 1, phase: "sending".into(), sent_bytes: 5 }]
        );
        assert!(overview.groups.iter().map(|group| &group.state).eq(["unhealthy", "unhealthy", "down"]));
        let commands: Vec<_> = overview.problems.into_iter().filter_map(|problem| problem.command).collect();
        assert_eq!(commands, ["kvadmin --group 2 cluster remove-node 3"]);
    }

    /// Catches: a problem of another group that loses its public text, or whose names become public.
    #[test]
    fn problems_of_other_groups_keep_both_texts_apart() {
        let problem = |text: &str| Problem::new(Some(3), "k", text.into()).with_command(Some(text.into()));
        let problems = vec![problem("kvadmin flush").vouched(), problem("secret")];
        let groups = [(2, Ok(GroupStatus { problems, ..GroupStatus::default() }))].into();
        let all = problems_of_other_groups(&StoreStatus { group: 1, groups, ..StoreStatus::default() });
        assert_eq!(all[0].to_public().command.unwrap(), "kvadmin --group 2 flush");
        assert_eq!(all[1].message, "group 2: secret");
        let shown = format!("{:?}", all[1].to_public());
        assert!(shown.contains("group 2: node 3") && !shown.contains("secret"), "{shown}");
    }
}
