//! Choice of the backups that a prune keeps.
//!
//! Names give the order of the backups, whatever the clocks say. Days, weeks and months come from their dates ([`date`]),
//! of which some may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use super::Catalogue;
use crate::views;

const DAY_SECONDS: u64 = 86_400;
/// Difference between two clocks from which on one of them counts as wrong, in seconds.
pub const CLOCK_ERROR_SECONDS: u64 = 3_600;

/// Numbers of backups to keep of each cluster. A backup is kept if one of the rules selects it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupRetention {
    /// Newest backups.
    pub last: usize,
    /// Days, in UTC, of which the newest backup is kept. Days without a backup do not count.
    pub daily: usize,
    /// The same for weeks, which begin on Monday.
    pub weekly: usize,
    /// The same for months.
    pub monthly: usize,
}

/// Each backup with the rules that keep it. A backup without a rule is obsolete.
pub type RulesByBackup = BTreeMap<String, Vec<&'static str>>;

/// The backups of one cluster.
pub struct ClusterBackups<'a> {
    /// Oldest first.
    pub backups: Vec<&'a Catalogue>,
    /// True if an earlier cluster had the same id.
    was_built_again: bool,
}

/// Sorts backups by their clusters.
///
/// If a lost cluster was built again from nothing, the old and the new one count as two clusters, even if they have the
/// same id. Backups with and without the number of a bootstrap count as those of two clusters, too.
pub fn clusters(catalogues: &[Catalogue]) -> Vec<ClusterBackups<'_>> {
    let mut by_id: BTreeMap<&str, BTreeMap<&str, &Catalogue>> = BTreeMap::new();
    for catalogue in catalogues {
        by_id.entry(&catalogue.cluster_id).or_default().insert(&catalogue.backup, catalogue);
    }
    let mut clusters = Vec::new();
    for backups in by_id.values() {
        let backups: Vec<&Catalogue> = backups.values().copied().collect();
        for (number, backups) in backups.chunk_by(|before, next| !is_built_again(before, next)).enumerate() {
            clusters.push(ClusterBackups { backups: backups.to_vec(), was_built_again: number > 0 });
        }
    }
    clusters
}

/// Applies the retention to each cluster. Its newest backup is always kept.
pub fn rules(catalogues: &[Catalogue], retention: BackupRetention) -> RulesByBackup {
    let mut rules = BTreeMap::new();
    for ClusterBackups { backups, was_built_again } in clusters(catalogues) {
        // The first backup of a cluster that was built again has fewer log entries than the last backup of the
        // lost cluster. Later backups may have more. So the next prune needs the first backup to tell the two
        // clusters apart, and it is kept in addition to the other ones.
        let (first, others) = backups.split_at(usize::from(was_built_again));
        rules.extend(first.iter().map(|first| (first.backup.clone(), vec!["first of its cluster"])));
        rules.extend(of_cluster(others, retention));
    }
    rules
}

/// Applies the rules to the backups of one cluster, oldest first.
///
/// If a backup has a later date than a newer one, either date may be the wrong one. Such backups count their days, weeks
/// and months separately. So after a clock has gone back, a prune keeps more backups, not fewer.
fn of_cluster(backups: &[&Catalogue], keep: BackupRetention) -> RulesByBackup {
    let mut rest: Vec<&Catalogue> = backups.iter().rev().copied().collect();
    let last = |(newer, found): (usize, &&Catalogue)| {
        (found.backup.clone(), Vec::from_iter((newer < keep.last.max(1)).then_some("last")))
    };
    let mut rules: BTreeMap<_, _> = rest.iter().enumerate().map(last).collect();
    while !rest.is_empty() {
        let (mut earliest, mut periods, mut is_after_jump) = (u64::MAX, Periods::default(), false);
        rest.retain(|found| {
            // Across a jump of the clock, two backups with the same date may be from different days.
            let has_same_day = date(found) / DAY_SECONDS == earliest / DAY_SECONDS;
            let is_out_of_order = is_ahead(date(found), earliest) || (is_after_jump && has_same_day);
            is_after_jump = is_out_of_order;
            if !is_out_of_order {
                earliest = earliest.min(date(found));
                rules.entry(found.backup.clone()).or_default().extend(periods.add(date(found), keep));
            }
            is_out_of_order
        });
    }
    rules
}

/// Days, weeks and months that have a kept backup.
#[derive(Default)]
struct Periods {
    days: BTreeSet<String>,
    weeks: BTreeSet<String>,
    months: BTreeSet<String>,
}

impl Periods {
    /// Adds the next older backup, which has this date. Returns the rules that keep it.
    fn add(&mut self, time: u64, keep: BackupRetention) -> impl Iterator<Item = &'static str> {
        let date = views::seconds(time);
        let day = date.get(..10).unwrap_or_default().to_owned();
        let month = date.get(..7).unwrap_or_default().to_owned();
        // 1970 began on a Thursday.
        let week = ((time / DAY_SECONDS + 3) / 7).to_string();
        let is_newest_of = |periods: &mut BTreeSet<String>, period: String, max| {
            periods.len() < max && periods.insert(period)
        };
        let selected = [
            (is_newest_of(&mut self.days, day, keep.daily), "daily"),
            (is_newest_of(&mut self.weeks, week, keep.weekly), "weekly"),
            (is_newest_of(&mut self.months, month, keep.monthly), "monthly"),
        ];
        selected.into_iter().filter_map(|(is_kept, rule)| is_kept.then_some(rule))
    }
}

/// Returns the date of a backup by the clock of its `kvadmin`, in seconds since 1970. This is the time in its name,
/// unless the name continues that of an earlier backup with a later time.
pub fn date(backup: &Catalogue) -> u64 {
    start_time(&backup.backup).map_or(backup.created, |start| start.min(backup.created))
}

/// Returns true if `time` is so far after `other` that no usual difference between two clocks explains it.
pub fn is_ahead(time: u64, other: u64) -> bool {
    time.saturating_sub(other) > CLOCK_ERROR_SECONDS
}

/// Returns warnings about wrong clocks, at most one for each cluster. `backups`: oldest first. `now`: seconds since 1970.
pub fn clock_warnings<'a>(backups: impl DoubleEndedIterator<Item = &'a Catalogue>, now: u64) -> Vec<String> {
    // For each cluster, the backup with the earliest date among the newer ones.
    let mut earliest: BTreeMap<&str, &Catalogue> = BTreeMap::new();
    let mut warnings = BTreeMap::new();
    let dated =
        |found: &Catalogue| format!("backup {} is dated {}", found.backup, views::seconds(date(found)));
    for found in backups.rev() {
        let newer = earliest.entry(&found.cluster_id).or_insert(found);
        if is_ahead(date(found), date(newer)) {
            warnings.entry(&found.cluster_id).or_insert_with(|| {
                format!(
                    "{}, but the newer {}: a clock was wrong. A prune keeps days, weeks and months for both dates; to \
                     end this, delete the wrongly dated backups in the folder `backups`",
                    dated(found),
                    dated(newer)
                )
            });
        } else if date(found) < date(newer) {
            *newer = found;
        }
        if is_ahead(date(found), now) {
            warnings.entry(&found.cluster_id).or_insert_with(|| {
                format!("{}, which is in the future: check the clock of this machine, and of the one that created it", dated(found))
            });
        }
    }
    warnings.into_values().collect()
}

/// Returns the name of a backup that begins now: the time, and a random number. `newest` is the name of the
/// newest backup. If it has the same time or a later one, the new name has the time of `newest` plus 1 s. So
/// later backups have greater names, even if the clocks of the machines differ.
pub fn new_name(now: u64, newest: Option<&String>) -> String {
    let after_newest = newest.and_then(|newest| start_time(newest)).map_or(0, |time| time + 1);
    let time = views::seconds(now.max(after_newest)).replace(['-', ':'], "");
    format!("{time}-{:04x}", rand::random::<u16>())
}

/// Returns the time in the name of a backup, in seconds since 1970.
pub fn start_time(backup: &str) -> Option<u64> {
    let part = |range| backup.get(range);
    let (date, time) =
        ([part(0..4)?, part(4..6)?, part(6..8)?], [part(9..11)?, part(11..13)?, part(13..15)?]);
    let time = humantime::parse_rfc3339(&format!("{}T{}Z", date.join("-"), time.join(":"))).ok()?;
    time.duration_since(UNIX_EPOCH).ok().map(|time| time.as_secs())
}

/// Returns true if the cluster was built again between two backups with the same cluster id. May also return true if
/// the second backup is from another node, which lags behind. Then a prune keeps more backups than necessary.
fn is_built_again(before: &Catalogue, next: &Catalogue) -> bool {
    if next.has_bootstrap_number() {
        return false;
    }
    let shares_files = || {
        let folders: BTreeSet<&str> = before.all_files().map(|file| file.folder.as_str()).collect();
        next.all_files().any(|file| folders.contains(file.folder.as_str()))
    };
    next.applied < before.applied || (next.applied == before.applied && !shares_files())
}

#[cfg(test)]
#[path = "retention_tests.rs"]
mod tests;
