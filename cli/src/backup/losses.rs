//! Losses of a damaged backup, as far as they concern a restore of some keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_api::ranges::{KeySpan, SpanSet};
use kv_lsm::ScanRange;
use kv_lsm::keeping::{kept_range, object_of};
use kv_lsm::key::RESERVED_PREFIX;
use kv_tools::repair::{RepairReport, RepairedKeys};

use crate::stored::kept::key_text;

/// Keys that a restore must not write, and descriptions of all that it lacks. The default is an intact backup.
#[derive(Debug, Default)]
pub struct BackupLosses {
    /// Keys that are lost, or may be outdated.
    keys: BTreeSet<Bytes>,
    /// Last doubtful key of a list that is cut short. Each later key may be outdated, too.
    last_listed: Option<Bytes>,
    /// Losses whose keys are unknown.
    gaps: Vec<String>,
}

impl BackupLosses {
    /// Returns the losses among the `wanted` keys, from the report of the backup's repair. `has_versions`: their old
    /// versions are wanted, too.
    pub fn of(report: &RepairReport, wanted: &SpanSet, has_versions: bool) -> Self {
        let listed =
            report.lost_keys.listed.iter().chain(&report.doubtful_keys.listed).map(|listed| &listed.key);
        let is_of_wanted = |key: &&Bytes| {
            let object = object_of(key).filter(|_| has_versions).unwrap_or_else(|| (*key).clone());
            wanted.contains(&object) && !object.starts_with(RESERVED_PREFIX)
        };
        let keys = listed.filter(is_of_wanted).cloned().collect();
        let hidden =
            wanted.spans().iter().cloned().map(|KeySpan { from, to }| kept_range(&ScanRange { from, to }));
        let hidden: SpanSet = hidden.map(|ScanRange { from, to }| KeySpan { from, to }).collect();
        let wanted = if has_versions { wanted.with(&hidden) } else { wanted.clone() };
        let is_wanted = |from: Option<&Bytes>, last: Option<&Bytes>| {
            let to = last.map(|last| [last, &b"\0"[..]].concat().into());
            wanted.within(&KeySpan { from: from.cloned().unwrap_or_default(), to }).next().is_some()
        };
        let shown = |key: Option<&Bytes>| key.map_or_else(|| "?".into(), |key| key_text(key));
        let mut gaps = Vec::new();
        for range in &report.lost_ranges {
            let from = range.from.as_ref();
            let last = range.to.as_ref();
            if is_wanted(from, last) {
                gaps.push(format!("keys from {} to {} may be missing", shown(from), shown(last)));
            }
        }
        for list in [&report.lost_keys, &report.doubtful_keys] {
            if let Some(last) = last_if_cut_short(list).filter(|last| is_wanted(Some(last), None)) {
                gaps.push(format!("keys after {} may be missing: too many are damaged", key_text(last)));
            }
        }
        for (from, to) in &report.lost_entries {
            gaps.push(format!(
                "the log entries {from} to {to} are lost: their keys may be missing or outdated"
            ));
        }
        Self { keys, last_listed: last_if_cut_short(&report.doubtful_keys).cloned(), gaps }
    }

    /// Returns true if the repaired backup may have a wrong value for this key.
    pub fn withholds(&self, key: &[u8]) -> bool {
        self.keys.contains(key) || self.last_listed.as_ref().is_some_and(|last| **last < *key)
    }

    /// Returns the keys that are known to be affected.
    pub fn keys(&self) -> &BTreeSet<Bytes> {
        &self.keys
    }

    /// Returns a description of each loss whose keys are unknown.
    pub fn gaps(&self) -> &[String] {
        &self.gaps
    }
}

fn last_if_cut_short(keys: &RepairedKeys) -> Option<&Bytes> {
    keys.listed.last().filter(|_| keys.count > keys.listed.len() as u64).map(|last| &last.key)
}

#[cfg(test)]
mod tests {
    use kv_tools::repair::RepairedKey;

    use super::*;

    /// Catches: an outdated value that overwrites a key of the cluster, because the report had no space for its key.
    #[test]
    fn keys_after_the_end_of_a_full_list_are_withheld() {
        let listed = vec![RepairedKey { key: "m".into(), revision: 7, why: String::new() }];
        for (count, is_cut_short) in [(1, false), (2, true)] {
            let doubtful_keys = RepairedKeys { listed: listed.clone(), count };
            let report = RepairReport { doubtful_keys, ..RepairReport::default() };
            let losses = BackupLosses::of(&report, &KeySpan::default().into(), false);
            assert_eq!([b"a", b"m", b"z"].map(|key| losses.withholds(key)), [false, true, is_cut_short]);
            assert_eq!(losses.gaps().len(), usize::from(is_cut_short));
            assert!(BackupLosses::of(&report, &KeySpan::prefix(b"a").into(), false).gaps().is_empty());
        }
    }
}
