use super::*;
use crate::backup::StoredFile;

fn catalogue(backup: &str, cluster_id: &str, files: Vec<StoredFile>) -> Catalogue {
    let created = start_time(backup).unwrap_or_default();
    Catalogue { backup: backup.into(), created, cluster_id: cluster_id.into(), files, ..Catalogue::default() }
}

/// Returns the backups that are not among the last ones.
fn obsolete(catalogues: &[Catalogue], last: usize) -> BTreeSet<String> {
    let rules = rules(catalogues, BackupRetention { last, ..BackupRetention::default() });
    rules.into_iter().filter(|(_, rules)| rules.is_empty()).map(|(backup, _)| backup).collect()
}

/// Catches: a prune after each backup that deletes the backups which a longer period needs later; one that deletes
/// the newest backup; weeks that begin on another day.
#[test]
fn nightly_prunes_keep_days_weeks_and_months() {
    let keep = BackupRetention { daily: 7, weekly: 4, monthly: 3, ..BackupRetention::default() };
    let mut all = Vec::new();
    // One year of nights, and a second backup on each day. 2026-01-01 is a Thursday.
    for time in (0..2 * 365).map(|half_day| 1_767_225_600 + half_day * DAY_SECONDS / 2) {
        let name = views::seconds(time).replace(['-', ':'], "") + "-3f9c";
        all.push(catalogue(&name, "a-1", vec![]));
        let rules = rules(&all, keep);
        assert_eq!(rules.last_key_value().unwrap().0, &name);
        all.retain(|kept| !rules[&kept.backup].is_empty());
        assert_eq!(all.last().unwrap().backup, name, "the newest backup is kept");
    }
    let days: Vec<&str> = all.iter().map(|kept| &kept.backup[..11]).collect();
    // Ends of months; Sundays; the last seven days. 2026-12-31 is a Thursday.
    let expected = ["1031T12", "1130T12", "1213T12", "1220T12"];
    let nights = ["1225T12", "1226T12", "1227T12", "1228T12", "1229T12", "1230T12", "1231T12"];
    let expected: Vec<String> = expected.iter().chain(&nights).map(|day| format!("2026{day}")).collect();
    assert_eq!(days, expected);
}

/// Makes a backup and a prune in each of 90 nights. `error` returns the days by which the clock is wrong in a night.
/// Calls `check` with the night, the nights whose backups are left, and the warnings.
fn nights(error: impl Fn(i64) -> i64, mut check: impl FnMut(i64, &BTreeSet<i64>, Vec<String>)) {
    let keep = BackupRetention { daily: 7, weekly: 4, ..BackupRetention::default() };
    let mut all: Vec<Catalogue> = Vec::new();
    for night in 0..90 {
        let created = 1_767_225_600_u64.saturating_add_signed((night + error(night)) * 86_400);
        let name = new_name(created, all.last().map(|newest| &newest.backup));
        all.push(Catalogue { created, revision: night as u64, ..catalogue(&name, "a-1", vec![]) });
        let rules = rules(&all, keep);
        all.retain(|kept| !rules[&kept.backup].is_empty());
        check(
            night,
            &all.iter().map(|kept| kept.revision as i64).collect(),
            clock_warnings(all.iter(), created),
        );
    }
}

/// Catches: nights that count as one day, because their names continue a wrong time; a wrong date that displaces a
/// right one; backups that pile up; a wrong clock without a warning.
#[test]
fn a_wrong_clock_costs_no_night() {
    let mut right = Vec::new();
    nights(
        |_| 0,
        |_, kept, warnings| {
            assert_eq!(warnings, [""; 0]);
            right.push(kept.clone());
        },
    );
    for days in [-3_650, -14, -3, 3, 365] {
        for wrong in [40..41, 40..50, 40..90] {
            let case = format!("{days} days in the nights {wrong:?}");
            let error = |night| if wrong.contains(&night) { days } else { 0 };
            nights(error, |night, kept, warnings| {
                assert!(
                    (0.max(night - 6)..=night).all(|recent| kept.contains(&recent)),
                    "{case}, night {night}: {kept:?}"
                );
                assert!(kept.len() <= 3 * (7 + 4), "{case}: {kept:?}");
                if error(night) < error(night - 1) {
                    assert_eq!(warnings.len(), 1, "{case}");
                }
                if days < 0 && night == wrong.start {
                    assert!(kept.is_superset(&right[39]), "{case}: {kept:?}");
                }
            });
        }
    }
}

/// Catches: `--keep-daily 7` that deletes all but one of the backups of a machine that was off for months.
#[test]
fn days_without_a_backup_do_not_count() {
    let all =
        ["20260101T000000Z-3f9c", "20260301T000000Z-3f9c", "20260301T120000Z-3f9c", "20261224T000000Z-3f9c"]
            .map(|name| catalogue(name, "a-1", vec![]));
    let kept = rules(&all, BackupRetention { daily: 2, ..BackupRetention::default() });
    assert_eq!(
        kept.values().cloned().collect::<Vec<_>>(),
        [vec![], vec![], vec!["daily"], vec!["last", "daily"]]
    );
}

/// Catches: a restore of an older backup, because two began in the same second, or because a clock was
/// wrong.
#[test]
fn names_are_in_the_order_of_the_backups() {
    let mut names = vec![new_name(1_798_107_330, None)];
    assert!(names[0].starts_with("20261224T101530Z-"), "{names:?}");
    for now in [1_798_107_330, 1_798_107_330, 1_700_000_000, 1_798_107_331, 1_798_200_000] {
        names.push(new_name(now, names.last()));
    }
    assert!(names.is_sorted(), "{names:?}");
    assert_eq!(start_time(&names[5]), Some(1_798_200_000));
    assert_eq!((start_time("20269924T101530Z-3f9c"), start_time("2026")), (None, None));
}

/// Catches: a cluster whose last backups are deleted because another one uses the same target.
#[test]
fn each_cluster_keeps_its_newest_backups() {
    let all = [("1", "a", 5), ("2", "b", 1), ("3", "a", 6), ("4", "a", 7)]
        .map(|(name, id, applied)| Catalogue { applied: Some(applied), ..catalogue(name, id, vec![]) });
    assert_eq!(obsolete(&all, 1), ["1".to_owned(), "3".to_owned()].into());
    assert_eq!(obsolete(&all, 3), BTreeSet::new());
}

/// Catches: a prune that takes two clusters with the same `--initial-cluster` list for one.
#[test]
fn clusters_with_the_same_id_are_told_apart_by_their_number() {
    // Backup 1 is from before an upgrade. Backup 5 is from a node that lags behind.
    let all = [("1", "a", 9), ("2", "a-1", 5), ("3", "a-2", 50), ("4", "a-1", 6), ("5", "a-2", 40)]
        .map(|(name, id, applied)| Catalogue { applied: Some(applied), ..catalogue(name, id, vec![]) });
    assert_eq!(obsolete(&all, 1), ["2".to_owned(), "3".to_owned()].into());
}

/// Catches: a prune that deletes the last backups of a lost cluster, because a new one has the same id; also
/// if the new one has more entries by now.
#[test]
fn a_lost_cluster_keeps_its_newest_backups() {
    let file = |folder: &str| StoredFile { folder: folder.into(), ..StoredFile::default() };
    let backup = |name: &str, applied, folders: &[&str]| Catalogue {
        applied: Some(applied),
        ..catalogue(name, "a", folders.iter().map(|folder| file(folder)).collect())
    };
    let mut all = vec![backup("1", 50, &["f"]), backup("2", 90, &["f"]), backup("3", 90, &["f", "g"])];
    assert_eq!(obsolete(&all, 1), ["1".to_owned(), "2".to_owned()].into());
    // Backup 4 is the first one of the new cluster. Each new backup is followed by a prune.
    let mut deleted = Vec::new();
    for (name, applied) in [("4", 10), ("5", 20), ("6", 95), ("7", 99)] {
        all.push(backup(name, applied, &["h"]));
        let old = obsolete(&all, 1);
        all.retain(|kept| !old.contains(&kept.backup));
        deleted.extend(old);
    }
    // Kept: backup 3, the newest of the lost cluster; 4 and 7, the first and the newest of the new one.
    assert_eq!(deleted, ["1", "2", "5", "6"]);
    // Two backups with equally many entries, but without a common file: two clusters.
    let all = [backup("1", 5, &["f"]), backup("2", 5, &["g"])];
    assert_eq!(obsolete(&all, 1), BTreeSet::new());
}
