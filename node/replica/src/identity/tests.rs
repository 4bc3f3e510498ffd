//! Tests of the rules by which members recognise each other: most of them are cases of `testscripts/admit.txt`.
//! `KV_RECORD=1 cargo test -p kv-replica --lib admit_txt` records the decisions anew: read the difference before you
//! commit it.
#![expect(clippy::disallowed_methods, reason = "the script is not in a data directory")]

use std::fmt::Write as _;

use super::*;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/identity/testscripts/admit.txt");
/// Lines with decisions begin with these blanks.
const INDENT: &str = "    ";

/// Returns the view of a node that `line` describes. The head of `admit.txt` explains the format.
fn view(line: &str) -> MembershipView {
    let (node, properties) = line.split_once(": ").unwrap();
    let cluster = ClusterState::Listed([0; 16]);
    let node = node.parse().unwrap();
    let credentials = Credentials { range_id: RANGE_ID, node, directory: 0, cluster, membership: None };
    let mut view = MembershipView { credentials, directories: BTreeMap::new() };
    let own = &mut view.credentials;
    for property in properties.split(", ") {
        match property.split(' ').collect::<Vec<_>>().as_slice() {
            ["directory", number] => own.directory = number.parse().unwrap(),
            ["range", number] => own.range_id = number.parse().unwrap(),
            ["at", position] => {
                let (term, index) = position.split_once('.').unwrap();
                own.membership = Some((term.parse().unwrap(), index.parse().unwrap()));
            }
            ["members", directories @ ..] => {
                view.directories = (1..).zip(directories.iter().map(|text| recorded(text))).collect();
            }
            ["listed", list] => own.cluster = ClusterState::Listed(bootstrap(list).cluster_id),
            ["old", list] => own.cluster = ClusterState::Unrecorded(bootstrap(list).cluster_id, WITH_WRITES),
            ["old", list, "empty"] => {
                own.cluster = ClusterState::Unrecorded(bootstrap(list).cluster_id, WITHOUT_WRITES);
            }
            ["bootstrapped", id] => own.cluster = ClusterState::Bootstrapped(bootstrap(id)),
            ["uncommitted", id] => own.cluster = ClusterState::BootstrapUncommitted(bootstrap(id)),
            _ => panic!("unknown property: {property}"),
        }
    }
    view
}

fn recorded(text: &str) -> Directory {
    match text {
        "?" => Directory::Awaited,
        "-" => Directory::Unrecorded,
        number => Directory::Is(number.parse().unwrap()),
    }
}

/// Parses a bootstrap such as `A5`. A list of members, such as `A`, gets the number 0.
fn bootstrap(text: &str) -> BootstrapId {
    let (list, number) = text.split_at(1);
    BootstrapId { cluster_id: [list.as_bytes()[0]; 16], number: number.parse().unwrap_or(0) }
}

/// Returns how `to` decides on a request of `from`.
fn decide(from: &MembershipView, to: &MembershipView) -> String {
    let (sender, receiver) = (&from.credentials, &to.credentials);
    let (admitted, followed) = (to.admit(sender), to.follow(sender));
    let mut text = format!("{} to {}: ", sender.node, receiver.node);
    match admitted {
        Ok(()) => text.push_str("accepted"),
        Err(why) => write!(text, "refused: {why:?}").unwrap(),
    }
    match followed {
        _ if followed == admitted => {}
        Ok(()) => text.push_str(", but followed"),
        Err(why) => write!(text, ", but not followed: {why:?}").unwrap(),
    }
    let envelope = Envelope { from: *sender, recorded: from.directories.get(&receiver.node).copied() };
    if let Err(why) = to.accepted_by(&envelope) {
        write!(text, "; {} refuses {}: {why:?}", sender.node, receiver.node).unwrap();
    }
    text
}

/// Catches: an emptied or copied directory that votes as if nothing had happened; two clusters of the same list that
/// exchange entries; a leader without the first writes.
#[test]
fn decisions_match_the_recorded_ones_in_admit_txt() {
    let recorded = std::fs::read_to_string(SCRIPT).unwrap();
    let (mut first, mut decided) = (None, String::new());
    for line in recorded.lines().filter(|line| !line.starts_with(INDENT)) {
        writeln!(decided, "{line}").unwrap();
        if line.is_empty() || line.starts_with('#') {
            first = None;
            continue;
        }
        let other = view(line);
        let first = first.get_or_insert_with(|| other.clone());
        if *first != other {
            for (from, to) in [(&other, &*first), (&*first, &other)] {
                writeln!(decided, "{INDENT}{}", decide(from, to)).unwrap();
            }
        }
    }
    if std::env::var_os("KV_RECORD").is_some() {
        std::fs::write(SCRIPT, &decided).unwrap();
        return;
    }
    for (number, (found, expected)) in decided.lines().zip(recorded.lines()).enumerate() {
        assert_eq!(found, expected, "line {} of admit.txt", number + 1);
    }
    assert_eq!(decided.lines().count(), recorded.lines().count());
}

/// Catches: a mistyped address, with which another cluster overwrites the data of a single node.
#[test]
fn single_node_with_data_counts_as_bootstrapped() {
    let list = bootstrap("A");
    // Returns the cluster of node 1 if its membership has this only member. While node 1 replays the log of a
    // cluster that it joins, that may be another node.
    let cluster = |has_data: bool, only_member: u64| {
        let member = RaftMember { directory: Directory::Awaited, ..RaftMember::default() };
        let members = BTreeMap::from([(only_member, member)]);
        let (holds_entries, is_committed) = (true, true);
        let data = (holds_entries, has_data);
        MembershipView::new((1, 10), list.cluster_id, data, is_committed, None, &members).credentials.cluster
    };
    let (with_data, without_data) = (true, false);
    assert_eq!(cluster(with_data, 1), ClusterState::Bootstrapped(list));
    let listed = ClusterState::Listed(list.cluster_id);
    assert_eq!(cluster(without_data, 1), listed, "without data, there is nothing to lose");
    assert_eq!(cluster(with_data, 2), listed, "it replays the log of a cluster that it joins");
}
