//! Decides which versions of one key a restore inserts.
//!
//! A version takes its place by its id. In the store of the backup, later writes have higher ids, and stay in front. Another
//! store gives a new id to each version whose id it has not reached, so versions are also recognised by their contents.

use std::collections::{BTreeMap, BTreeSet};

use kv_api::buckets::etag_of;
use kv_api::versions::VersionFacts;
use kv_client::Attributes;
use xxhash_rust::xxh3::xxh3_64;

/// A version in a backup or in the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct ComparedVersion {
    pub facts: VersionFacts,
    pub written_at: Option<u64>,
    /// Hash of the ETag; 0 for a marker.
    content: u64,
}

impl ComparedVersion {
    pub(super) fn new(facts: VersionFacts, written_at: Option<u64>, attributes: &[u8]) -> Self {
        let etag = etag_of(&Attributes::decode(attributes).unwrap_or_default(), facts.id, None);
        Self { facts, written_at, content: if facts.is_marker { 0 } else { xxh3_64(etag.as_bytes()) } }
    }

    fn identity(&self) -> (Option<u64>, u64) {
        (self.written_at, self.content)
    }
}

/// The versions that the cluster lacks, each list with the newest first.
#[derive(Debug, Default)]
pub(super) struct VersionMerge {
    /// They become the newest versions of the key. The first is the latest one of the backup.
    pub in_front: Vec<ComparedVersion>,
    /// They leave the current value as it is.
    pub behind: Vec<ComparedVersion>,
    /// They would delete the key, or give it a wrong value, or another version has their id.
    pub left_out: u64,
}

/// Compares two lists that have the newest version first. `has_latest`: the first of `backup` is the latest one, and intact.
pub(super) fn merge(
    backup: &[ComparedVersion],
    cluster: &[ComparedVersion],
    has_latest: bool,
    overwrite: bool,
) -> VersionMerge {
    let twins = twins(backup, cluster);
    let ends_deleted = backup.first().is_some_and(|latest| latest.facts.is_marker);
    let may_displace = cluster.first().is_none_or(|latest| {
        match twins.iter().find(|(_, twin)| **twin == latest.facts.id) {
            _ if !latest.facts.is_current() => true,
            // Only an interrupted restore leaves an older version with a new id in front.
            Some((own, twin)) if own != twin => true,
            _ => overwrite && !ends_deleted,
        }
    });
    let taken = BTreeSet::from_iter(cluster.iter().map(|version| version.facts.id));
    let mut merged = VersionMerge::default();
    for version in backup.iter().filter(|version| !twins.contains_key(&version.facts.id)) {
        let id = version.facts.id;
        if Some(&id) < taken.last() && !taken.contains(&id) {
            merged.behind.push(*version);
        } else if has_latest && may_displace && !taken.contains(&id) && twins.range(id..).next().is_none() {
            merged.in_front.push(*version);
        } else {
            merged.left_out += 1;
        }
    }
    merged
}

/// Returns the id in the cluster for each id of the backup that is there.
fn twins(backup: &[ComparedVersion], cluster: &[ComparedVersion]) -> BTreeMap<u64, u64> {
    let mut unmatched =
        BTreeSet::from_iter(cluster.iter().map(|version| (version.identity(), version.facts.id)));
    let (same, others): (Vec<&ComparedVersion>, Vec<_>) =
        backup.iter().partition(|version| unmatched.remove(&(version.identity(), version.facts.id)));
    let mut twins = BTreeMap::from_iter(same.iter().map(|version| (version.facts.id, version.facts.id)));
    for version in others.iter().rev() {
        // A new id is lower than the former one.
        let alike = (version.identity(), 0)..(version.identity(), version.facts.id);
        if let Some(twin @ (_, id)) = unmatched.range(alike).next().copied() {
            unmatched.remove(&twin);
            twins.insert(version.facts.id, id);
        }
    }
    twins
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A version is its id and its content.
    fn merged(backup: &[(u64, u64)], cluster: &[(u64, u64)], has_latest: bool, overwrite: bool) -> String {
        let version = |&(id, content): &(u64, u64)| {
            let facts = VersionFacts { id, is_marker: content == 0, ..VersionFacts::default() };
            ComparedVersion { facts, written_at: None, content }
        };
        let [backup, cluster] = [backup, cluster].map(|list| Vec::from_iter(list.iter().map(version)));
        let VersionMerge { in_front, behind, left_out } = merge(&backup, &cluster, has_latest, overwrite);
        let [in_front, behind] =
            [in_front, behind].map(|list| Vec::from_iter(list.iter().map(|it| it.facts.id)));
        format!("{in_front:?} {behind:?} {left_out}")
    }

    /// Catches: a restore that deletes a key whose marker was removed; a deleted object that a damaged backup revives.
    #[test]
    fn deleted_key_is_neither_revived_nor_deleted_again() {
        let backup = [(30, 0), (20, 2), (10, 1)];
        assert_eq!(merged(&backup, &[], true, false), "[30, 20, 10] [] 0");
        assert_eq!(merged(&backup, &[(20, 2)], true, true), "[] [10] 1");
        assert_eq!(merged(&backup[1..], &[], false, true), "[] [] 2");
        assert_eq!(merged(&backup, &[(40, 4)], true, false), "[] [30, 20, 10] 0");
    }

    /// Catches: versions that each run inserts again; a value of another store that is replaced without `--overwrite`.
    #[test]
    fn versions_with_new_ids_are_recognised() {
        let backup = [(30, 1), (20, 2), (10, 1)];
        assert_eq!(merged(&backup, &[(3, 1)], true, false), "[30, 20] [] 0");
        assert_eq!(merged(&backup, &[(5, 1), (4, 2), (3, 1)], true, false), "[] [] 0");
        assert_eq!(merged(&backup, &[(5, 1), (3, 1)], true, true), "[] [] 1");
        assert_eq!(merged(&backup, &[(15, 9)], true, false), "[] [10] 2");
        assert_eq!(merged(&backup, &[(15, 9)], true, true), "[30, 20] [10] 0");
    }
}
