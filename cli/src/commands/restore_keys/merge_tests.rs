use futures::{FutureExt as _, StreamExt as _, stream};
use kv_api::versions::ObjectRetention;

use super::*;

/// The content 0 is a delete marker.
fn version(id: u64, content: u64) -> ComparedVersion {
    let facts = VersionFacts { id, is_marker: content == 0, ..VersionFacts::default() };
    ComparedVersion { facts, content, ..ComparedVersion::default() }
}

fn versions(list: &[(u64, u64)]) -> Vec<ComparedVersion> {
    list.iter().map(|(id, content)| version(*id, *content)).collect()
}

/// Restores into a store whose revision is `revision`. Returns the new ids, and the number of versions that are left out.
fn restore(
    backup: &[ComparedVersion],
    cluster: &mut Vec<ComparedVersion>,
    revision: u64,
    may_be_newest: bool,
) -> (Vec<u64>, usize) {
    let listed = stream::iter(cluster.clone()).map(Ok).boxed_local();
    let mut merge = VersionMerge::begin(listed).now_or_never().unwrap().unwrap();
    let mut inserted = Vec::new();
    let mut left_out = 0;
    for page in backup.chunks(PAGE_VERSIONS) {
        let twins = merge.twins(page).now_or_never().unwrap().unwrap();
        assert!(merge.window.len() <= 5 * PAGE_VERSIONS);
        for own in page {
            if let Some(twin) = twins.get(&own.facts.id) {
                merge.passed(twin.facts.id);
            } else if let Some(place) = merge.place(own, may_be_newest && own.facts.id == backup[0].facts.id)
            {
                let id = place.id.min(revision);
                merge.passed(id);
                inserted.push(id);
                let facts = VersionFacts { id, ..own.facts };
                cluster.push(ComparedVersion { facts, first_id: Some(own.facts.id), ..*own });
            } else {
                left_out += 1;
            }
        }
    }
    cluster.sort_by_key(|it| std::cmp::Reverse(it.facts.id));
    (inserted, left_out)
}

/// Catches: a marker that is taken for an older one of the same second, and so deletes a key or hides that it is left out.
#[test]
fn nothing_comes_in_front_of_a_value_that_must_stay() {
    let backup = versions(&[(40, 0), (30, 3), (20, 0), (10, 1)]);
    assert_eq!(restore(&backup, &mut Vec::new(), 99, true), (vec![40, 30, 20, 10], 0));
    assert_eq!(restore(&backup, &mut versions(&[(30, 3), (20, 0)]), 99, false), (vec![10], 1));
    assert_eq!(restore(&backup, &mut versions(&[(50, 5)]), 99, false), (vec![40, 30, 20, 10], 0));
    assert_eq!(restore(&backup, &mut versions(&[(30, 9)]), 99, false), (vec![29, 20, 10], 1));

    let mut other = Vec::new();
    assert_eq!(restore(&backup[1..], &mut other, 8, true), (vec![8, 7, 6], 0));
    assert_eq!(restore(&backup, &mut other, 9, false), (vec![], 1));
}

/// Catches: versions that each run inserts again, because an older program has not noted their former ids.
#[test]
fn versions_with_new_ids_are_recognised_by_their_contents() {
    let backup = versions(&[(30, 1), (20, 2), (10, 1)]);
    assert_eq!(restore(&backup, &mut versions(&[(5, 1), (4, 2), (3, 1)]), 9, true), (vec![], 0));
    assert_eq!(restore(&backup, &mut versions(&[(3, 1)]), 9, true), (vec![9, 8], 0));
}

/// Catches: a copy of a version that a second run inserts again, because the first has lowered it to the id of its original.
#[test]
fn lowered_version_is_not_taken_for_an_equal_one_with_this_id() {
    let backup = versions(&[(40, 2), (30, 1), (20, 3), (10, 1)]);
    let mut other = Vec::new();
    assert_eq!(restore(&backup, &mut other, 11, true), (vec![11, 10, 9, 8], 0));
    assert_eq!(restore(&backup, &mut other, 12, true), (vec![], 0));
}

/// Catches: a limit on the number of versions; an interrupted restore that begins again at the end of a page.
#[test]
fn long_history_is_compared_in_pages() {
    let count = 3 * PAGE_VERSIONS as u64 + 7;
    let backup =
        Vec::from_iter((1..=count).rev().map(|number| version((1 << 30) + (number << 16), number % 3)));
    for revision in [1 << 20, u64::MAX] {
        let mut cluster = Vec::new();
        restore(&backup[..PAGE_VERSIONS + 5], &mut cluster, revision, true);
        let (inserted, left_out) = restore(&backup, &mut cluster, revision, false);
        assert_eq!((inserted.len(), left_out), (2 * PAGE_VERSIONS + 2, 0));
        assert!(cluster.iter().map(|it| it.first_id).eq(backup.iter().map(|it| Some(it.facts.id))));
    }
}

/// Catches: a restore that shortens a lock, or turns compliance into governance.
#[test]
fn locks_only_get_stronger() {
    use LockMode::{Compliance, Governance};
    let lock =
        |mode, until| ObjectLock { retention: Some(ObjectRetention { mode, until }), has_legal_hold: false };
    let changes = |backup, cluster| !lock_edits(backup, cluster, 10).is_empty();
    assert!(changes(lock(Governance, 11), ObjectLock::default()));
    assert!(changes(lock(Governance, 11), lock(Compliance, 10)));
    assert!(changes(lock(Compliance, 30), lock(Compliance, 20)));
    assert!(changes(lock(Compliance, 20), lock(Governance, 20)));
    assert!(changes(ObjectLock { retention: None, has_legal_hold: true }, lock(Compliance, 20)));
    assert!(!changes(lock(Compliance, 10), ObjectLock::default()));
    assert!(!changes(lock(Compliance, 20), lock(Compliance, 20)));
    assert!(!changes(lock(Compliance, 20), lock(Governance, 30)));
    assert!(!changes(lock(Governance, 30), lock(Compliance, 20)));
}
