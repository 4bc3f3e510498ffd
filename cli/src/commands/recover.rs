//! `recover`: creates a new cluster from the remaining data if a majority of the nodes is permanently lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kv_api::members::{Directory, Membership};
use kv_tools::offline::{self, segment_input};
use kv_tools::repair::HoldRule;
use kv_vfs::RealVfs;
use kv_vlog::{Payload, Position, Record, walk_segment};
use serde::{Deserialize, Serialize};

use super::repair;
use crate::args::{Recover, Repair};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::read_up_to;
use crate::offline::{OfflineDirectory, directory_number, failure, lock_to_read};
use crate::output::{Align, TextTable};

/// Maximum size of a file written by `recover collect`.
const SURVEY_BYTES_MAX: u64 = 64 << 10;

/// Summary of a data directory. Directories are compared by the term of their last entry, then by its index,
/// as in elections. The directory with the greatest last entry has all acknowledged writes that any of them has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Survey {
    node: u64,
    data_dir: PathBuf,
    last_term: u64,
    last_index: u64,
    /// Cluster ID that clients see. Clusters that were started with the same member list have the same ID;
    /// `bootstrap` distinguishes them.
    cluster: String,
    /// Random number in the bootstrap of the cluster. JSON files have its name of earlier versions.
    #[serde(rename = "founding")]
    bootstrap: Option<u64>,
    /// Nodes with a vote; two sets during a change of the members.
    voters: Vec<BTreeSet<u64>>,
    /// Number of this data directory. `None` if it has no number, or if it is a copy, which may lack writes.
    #[serde(default)]
    directory: Option<u64>,
    /// Numbers of the data directories that the cluster has recorded, by node.
    #[serde(default)]
    recorded: BTreeMap<u64, u64>,
}

impl Survey {
    /// Returns true if both directories may belong to one cluster: they name the same cluster, or one of them
    /// has no log entries.
    fn may_share_cluster(&self, other: &Self) -> bool {
        let one_has_no_entries = self.last_index == 0 || other.last_index == 0;
        let bootstraps = self.bootstrap.zip(other.bootstrap);
        let name_same_cluster = self.cluster == other.cluster && bootstraps.is_none_or(|(a, b)| a == b);
        one_has_no_entries || name_same_cluster
    }
}

/// Runs the command.
///
/// # Errors
/// A directory or a file cannot be read, or the new directory cannot be written.
pub fn run(command: &Recover, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Recover::Collect(at) => {
            let survey = survey(at.path())?;
            let text = serde_json::to_string(&survey).map_err(|error| Failure::error(error.to_string()))?;
            context.out.line(&text)?;
            Ok(Exit::Ok)
        }
        Recover::Plan { files } => {
            let surveys = files.iter().map(|file| read(file)).collect::<Result<Vec<_>, _>>()?.concat();
            check(&surveys)?;
            plan(surveys, context)
        }
        Recover::Apply { at, into, node_id, values, loss } => {
            let (directory, into) = (at.path().to_owned(), into.clone());
            let recorded_id =
                || OfflineDirectory::open(&directory).ok().map(|found| found.state().identity.node_id);
            // An embedded store has the number 0.
            let node_id = node_id.or_else(|| recorded_id().filter(|id| *id > 0));
            if node_id.is_none() {
                let why = "nothing in it says which node it belonged to: add --node-id N";
                return Err(Failure::error(why).of(directory.display()));
            }
            // All log entries are restored (`whole_log`), because it is unknown which of the last ones are
            // committed.
            let message_if_complete =
                "all of this directory is restored; writes that were only on the lost disks are lost";
            let options = Repair {
                at: directory.as_path().into(),
                into,
                node_id,
                whole_log: true,
                values: values.clone(),
                loss: *loss,
            };
            repair::create_repaired(&options, HoldRule::LossBeforeTheEnd, message_if_complete, context)
        }
    }
}

/// Finds the last valid entry while a log is read forwards. Later records may replace earlier entries.
#[derive(Debug, Default)]
struct LogEnd {
    /// First entry of each term.
    terms: Vec<Position>,
    /// Index after the last entry.
    next: u64,
    /// Indexes and payloads of the entries that change the members.
    memberships: Vec<(u64, Bytes)>,
}

impl LogEnd {
    fn add(&mut self, at: Position, payload: &Payload) {
        self.truncate(at.index);
        if let Payload::Membership(members) = payload {
            self.memberships.push((at.index, members.clone()));
        }
        if self.terms.last().is_none_or(|last| last.term != at.term) {
            self.terms.push(at);
        }
        self.next = at.index + 1;
    }

    /// Removes the entries from `next` on.
    fn truncate(&mut self, next: u64) {
        self.terms.retain(|first| first.index < next);
        self.memberships.retain(|(index, _)| *index < next);
        self.next = self.next.min(next);
    }

    fn last(&self) -> Option<Position> {
        self.terms.last().map(|first| Position { term: first.term, index: self.next.saturating_sub(1) })
    }
}

/// Summarises a data directory. Reads its log from the newest segment backwards, until the members are known.
fn survey(dir: &Path) -> Result<Survey, Failure> {
    let _lock = lock_to_read(&RealVfs, dir, "kvadmin recover")?;
    // A manifest without its end would make the newest directory seem outdated.
    let directory = OfflineDirectory::open_whole(dir)?;
    let state = directory.state();
    let flushed = state.flushed.map(|at| Position { term: at.term, index: at.index });
    let (mut last_entry, mut members) = (None, None);
    // Entries from this index on do not count: a newer segment has truncated them.
    let mut cut = u64::MAX;
    // Remapped segments have no log entries any more: GC has kept only their values, in other files. The entries of
    // cold files are purged.
    for segment in
        state.segments.values().rev().filter(|segment| !segment.remapped && !directory.is_cold(segment.file))
    {
        let mut end = LogEnd::default();
        let input = segment_input(dir, state, segment);
        // The truncations in this segment also apply to older segments.
        let mut older_cut = cut;
        let walked = walk_segment(&*directory.vfs, &input, &mut |found| {
            for (_, _, record) in &found.records {
                match record {
                    Record::Entry(entry, _) => end.add(entry.at, &entry.payload),
                    Record::Truncate(next) => {
                        end.truncate(*next);
                        older_cut = older_cut.min(*next);
                    }
                    _ => {}
                }
            }
        });
        walked.map_err(failure)?;
        end.truncate(cut);
        last_entry = last_entry.or(end.last());
        members = members.or_else(|| end.memberships.pop());
        // If all entries of the older segments are flushed, the manifest has the members.
        let first_unflushed = flushed.map_or(0, |at| at.index + 1);
        let first_of_segment = end.terms.first();
        let older_are_flushed = first_of_segment.is_some_and(|first| first.index <= first_unflushed);
        if members.is_some() || older_are_flushed {
            break;
        }
        cut = older_cut;
    }
    let (last_term, last_index) = last_entry.max(flushed).map_or((0, 0), |last| (last.term, last.index));
    let members = match members {
        Some((_, members)) => Some(members),
        None => offline::membership(state).map_err(failure)?.map(|(_, members)| members),
    };
    let damaged = |error| Failure::error(format!("its members cannot be read: {error}")).of(dir.display());
    let members = members.map(|members| Membership::decode(&members)).transpose().map_err(damaged)?;
    let Membership { voters, founding: bootstrap, directories, .. } = members.unwrap_or_default();
    let recorded = directories.into_iter().filter_map(|(node, directory)| match directory {
        Directory::Is(number) => Some((node, number)),
        _ => None,
    });
    let cluster_id = bootstrap.map_or(state.identity.cluster_id, |bootstrap| bootstrap.cluster_id);
    Ok(Survey {
        node: state.identity.node_id,
        data_dir: std::path::absolute(dir)?,
        last_term,
        last_index,
        cluster: hex::encode(cluster_id),
        bootstrap: bootstrap.map(|bootstrap| bootstrap.number),
        voters,
        directory: directory_number(dir)?,
        recorded: recorded.collect(),
    })
}

fn read(file: &Path) -> Result<Vec<Survey>, Failure> {
    let text = read_up_to(file, SURVEY_BYTES_MAX).map_err(|error| Failure::from(error).of(file.display()))?;
    let Some(text) = text else {
        let why = "is too long: it was not written by `kvadmin recover collect`";
        return Err(Failure::error(why).of(file.display()));
    };
    if text.iter().all(u8::is_ascii_whitespace) {
        let why = "is empty: `kvadmin recover collect` has failed for that directory; leave the file out";
        return Err(Failure::error(why).of(file.display()));
    }
    let surveys: Result<Vec<_>, _> = serde_json::Deserializer::from_slice(&text).into_iter().collect();
    surveys.map_err(|_| Failure::error("was not written by `kvadmin recover collect`").of(file.display()))
}

/// Refuses directories that do not belong together: two of the same node, or of different clusters.
fn check(surveys: &[Survey]) -> Result<(), Failure> {
    for (position, survey) in surveys.iter().enumerate() {
        for other in surveys.iter().take(position) {
            let (one, two) = (other.data_dir.display(), survey.data_dir.display());
            if survey.node == other.node {
                let node = survey.node;
                return Err(Failure::error(format!(
                    "{one} and {two} both belong to node {node}: leave out the older one, which the node no longer used"
                )));
            }
            if !survey.may_share_cluster(other) {
                return Err(Failure::error(format!("{one} and {two} belong to different clusters")));
            }
        }
    }
    Ok(())
}

/// Returns true if the directory of `survey` counts towards a majority. `best` is the survey of the newest
/// data, with the members of the cluster. A copy, or a directory that was replaced, does not count: it may
/// lack acknowledged writes.
fn counts_for_majority(best: &Survey, survey: &Survey) -> bool {
    best.recorded.get(&survey.node).is_none_or(|number| survey.directory == Some(*number))
}

/// Returns true if the nodes with these directories can elect a leader. `best` says which nodes have a vote.
fn is_majority(best: &Survey, surveys: &[Survey]) -> bool {
    let is_there = |voter: &&u64| {
        surveys.iter().any(|survey| survey.node == **voter && counts_for_majority(best, survey))
    };
    let has_majority = |voters: &BTreeSet<u64>| 2 * voters.iter().filter(is_there).count() > voters.len();
    !best.voters.is_empty() && best.voters.iter().all(has_majority)
}

/// Returns the numbers of nodes in order, each once.
fn list<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    let nodes: BTreeSet<&u64> = nodes.into_iter().collect();
    nodes.into_iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns a sentence with the majorities that an unfinished change of the members needs. Empty if there is no
/// such change.
fn unfinished_change(voters: &[BTreeSet<u64>]) -> String {
    match voters {
        [old, .., new] => format!(
            " A change of the members is unfinished: it needs a majority of nodes {} and one of nodes {}.",
            list(old),
            list(new)
        ),
        _ => String::new(),
    }
}

fn plan(mut surveys: Vec<Survey>, context: &mut Context) -> Result<Exit, Failure> {
    surveys.sort_by_key(|survey| std::cmp::Reverse((survey.last_term, survey.last_index)));
    let Some(best) = surveys.first() else { return Ok(Exit::Usage) };
    let majority = is_majority(best, &surveys);
    let new = format!("{}.recovered", best.data_dir.display());
    // An embedded store has no node number, so the user has to choose one.
    let (node, option) = match best.node {
        0 => ("N".to_owned(), " --node-id N"),
        node => (node.to_string(), ""),
    };
    let steps = [
        format!("kvadmin recover apply --data-dir {} --into {new}{option}", best.data_dir.display()),
        format!("kvnode --data-dir {new} --node-id {node} --listen HOST:PORT"),
        format!(
            "kvnode --data-dir EMPTY --node-id N --listen HOST:PORT --join HOST:PORT-OF-NODE-{}",
            best.node
        ),
    ];
    if context.out.is_json() {
        let document = serde_json::json!({ "directories": surveys, "chosen": best, "majority": majority, "steps": steps });
        context.out.json(&document)?;
        return Ok(Exit::Ok);
    }
    let columns = [
        ("NODE", Align::Right),
        ("LAST ENTRY", Align::Right),
        ("TERM", Align::Right),
        ("DATA DIRECTORY", Align::Left),
    ];
    let mut table = TextTable::new(&columns);
    for Survey { node, data_dir, last_term, last_index, .. } in &surveys {
        let cells =
            [node.to_string(), last_index.to_string(), last_term.to_string(), data_dir.display().to_string()];
        table.row(&mut context.out, cells.into())?;
    }
    table.end(&mut context.out)?;
    let [apply, first, others] = &steps;
    let voters = list(best.voters.iter().flatten());
    let uncounted: Vec<String> = surveys
        .iter()
        .filter(|survey| !counts_for_majority(best, survey))
        .map(|survey| survey.data_dir.display().to_string())
        .collect();
    let uncounted = match uncounted.is_empty() {
        true => String::new(),
        false => format!(
            " {} does not count: it is a copy, or was replaced, and may lack acknowledged writes.",
            uncounted.join(", ")
        ),
    };
    let lines = [
        match majority {
            true => format!(
                "These are a majority of the nodes with a vote, {voters}: nothing is lost. Start them as they are, and go on \
                 here only if they cannot run."
            ),
            false if voters.is_empty() => "No directory shows which nodes have a vote.".to_owned(),
            false => format!(
                "These are no majority of the nodes with a vote, {voters}.{}{uncounted}",
                unfinished_change(&best.voters)
            ),
        },
        match majority {
            true => format!("Node {} has the newest data, up to entry {}.", best.node, best.last_index),
            false => format!(
                "Node {} has the newest data, up to entry {}. Later writes that were only on lost disks are lost. Its last \
                 entries may never have been acknowledged.",
                best.node, best.last_index
            ),
        },
        format!("1. On the machine of node {}: {apply}", best.node),
        format!("2. Start it alone, with its other settings and without --initial-cluster: {first}"),
        format!("3. Start each other node with a number of its own and an empty directory: {others}"),
        "Never start the old directories again beside the new cluster; keep them until you are sure that no data is missing."
            .into(),
    ];
    context.out.text(&lines.join("\n"))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: counting entries that a later leader has replaced, so that an outdated directory seems to
    /// have the most data.
    #[test]
    fn entries_that_were_replaced_do_not_count() {
        let mut end = LogEnd::default();
        (5..10).for_each(|index| end.add(Position { term: 2, index }, &Payload::Blank));
        end.truncate(8);
        assert_eq!(end.last(), Some(Position { term: 2, index: 7 }));
        end.add(Position { term: 3, index: 8 }, &Payload::Membership("members".into()));
        assert_eq!(end.last(), Some(Position { term: 3, index: 8 }));
        assert_eq!(end.memberships.len(), 1);
        end.truncate(5);
        assert_eq!((end.last(), end.memberships.len()), (None, 0));
    }

    /// Survey of a node in a cluster of the nodes 1 to 3. Node `n` has the directory number `10 * n`.
    fn survey(node: u64, cluster: &str, bootstrap: Option<u64>) -> Survey {
        let data_dir = format!("/data/{cluster}{node}").into();
        let (voters, directory) = (vec![[1, 2, 3].into()], Some(10 * node));
        let recorded = (1..=3).map(|node| (node, 10 * node)).collect();
        let cluster = cluster.into();
        Survey {
            node,
            data_dir,
            last_term: 1,
            last_index: 5,
            cluster,
            bootstrap,
            voters,
            directory,
            recorded,
        }
    }

    /// Catches: a plan that joins nodes of different clusters, or counts an old copy as a second node.
    #[test]
    fn directories_that_do_not_belong_together_are_refused() {
        let refused = |two: Survey| check(&[survey(1, "a", Some(7)), two]).unwrap_err().to_string();
        assert!(refused(survey(2, "b", Some(7))).contains("different clusters"));
        assert!(refused(survey(2, "a", Some(8))).contains("different clusters"));
        assert!(refused(survey(1, "a", Some(7))).contains("both belong to node 1"));
        let empty = Survey { last_index: 0, ..survey(3, "c", None) };
        let behind = survey(2, "a", None);
        assert!(check(&[survey(1, "a", Some(7)), behind, empty]).is_ok());
    }

    #[test]
    fn each_set_of_voters_needs_its_own_majority() {
        // Node 4 has no vote before the change of the members.
        let all = [1, 2, 4].map(|node| survey(node, "a", None));
        let mut best = survey(1, "a", None);
        assert!(is_majority(&best, &all) && !is_majority(&best, &all[1..]));
        assert_eq!(unfinished_change(&best.voters), "");
        best.voters.push([1, 4, 5, 6].into());
        assert!(!is_majority(&best, &all));
        let why = unfinished_change(&best.voters);
        assert!(why.ends_with("a majority of nodes 1, 2, 3 and one of nodes 1, 4, 5, 6."), "{why}");
    }

    /// Catches: counting an old copy or a replaced directory, so that a lost majority seems complete.
    #[test]
    fn copies_and_replaced_directories_do_not_count() {
        let best = survey(1, "a", Some(7));
        let with = |directory| [best.clone(), Survey { directory, ..survey(2, "a", Some(7)) }];
        assert!(is_majority(&best, &with(Some(20))));
        assert!(!is_majority(&best, &with(Some(21))), "replaced");
        assert!(!is_majority(&best, &with(None)), "a copy");
    }
}
