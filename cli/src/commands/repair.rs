//! `repair`: copies all intact data of a damaged directory to a new one.

use std::path::{Path, PathBuf};

use kv_api::system_keys::{BUCKET_PREFIX, FEED_PREFIX};
use kv_lsm::ScanRange;
use kv_lsm::cold::{ColdOptions, home_name};
use kv_manifest::names;
use kv_tools::offline::StoppedDisks;
use kv_tools::repair::{
    HoldRule, LostRange, RepairOptions, RepairReport, RepairedKey, RepairedKeys, repair_from,
};
use kv_vfs::{RealVfs, Vfs as _};
use kv_vlog::KEPT_PREFIX;
use serde_json::{Value, json};

use crate::args::Repair;
use crate::cold_source::ColdSource;
use crate::context::Context;
use crate::directory_access::access_note;
use crate::exit::{Exit, Failure};
use crate::local::UnfinishedDirectory;
use crate::offline::{environment, failure, lock_to_read, new_directory, require_outside_of, sole_voter_of};
use crate::output::Base64;
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::stored::kept::{hidden_key_json, key_text};
use crate::stored::reserved::meaning;
use crate::value_disks::ValueDirs;
use crate::{cold_storage, views};

/// Runs the command.
///
/// # Errors
/// The directory has no data, is in use, or was written by a newer program. One of its value disks is absent. The new directory exists or
/// cannot be written.
pub fn run(args: &Repair, context: &mut Context) -> Result<Exit, Failure> {
    create_repaired(args, HoldRule::AnyLoss, "nothing is lost", context)
}

/// Creates the new directory. `message_if_complete` is the last line of the output if no data is lost.
///
/// # Errors
/// See [`run`].
pub fn create_repaired(
    args: &Repair,
    hold: HoldRule,
    message_if_complete: &str,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let into = new_directory(&args.into)?;
    let dir = args.at.path();
    let _lock = lock_to_read(&RealVfs, dir, "kvadmin repair")?;
    let source = ColdSource::for_repair(dir, &args.values, args.loss.is_accepted)?;
    let old_homes = StoppedDisks::homes(&RealVfs, dir).map_err(failure)?;
    let mut report = match ValueDirs::check(&args.values.value_dirs, &into, &old_homes)? {
        Some(disks) => repair_to_disks(args, hold, &source, &into, &disks, context)?,
        None => {
            let cold = cold_storage::for_new_directory(&args.values.cold)?;
            let home = cold.home;
            let report =
                copy_intact(args, hold, &source, &args.into, cold, context).map_err(
                    |failure| match source {
                        ColdSource::Disks(_) => failure
                            .on_full_disk("with --value-dir PATH, values that do not fit go to value disks"),
                        _ => failure,
                    },
                )?;
            cold_storage::record_home(&args.into, home)?;
            report
        }
    };
    if source.disks().is_some() {
        if args.values.value_dirs.is_empty() {
            report.notes.push(
                "the new directory has all values, and no value disks: start it without value_dirs".into(),
            );
        }
        report.notes.extend(old_homes.iter().map(|home| {
            format!(
                "the folder {} on the old value disks is unchanged: delete it when no node or checkpoint needs it",
                home_name(*home)
            )
        }));
    }
    report.notes.extend(access_note(&args.into));
    context.out.result(&report_json(&report), &report_lines(&report, message_if_complete).join("\n"))?;
    if report.is_complete() {
        return Ok(Exit::Ok);
    }
    source.advise_if_objects_are_missing(&report.problems);
    message(
        "repair finished, but data may be missing or outdated (listed above): keep the damaged directory \
         until you have restored it from elsewhere",
    );
    Ok(Exit::Corruption)
}

/// Creates the directory `into`, whose files move as `cold` says.
fn copy_intact(
    args: &Repair,
    hold: HoldRule,
    source: &ColdSource,
    into: &Path,
    cold: ColdOptions,
    context: &Context,
) -> Result<RepairReport, Failure> {
    let options = RepairOptions {
        node_id: args.node_id,
        // `None`: the whole log counts only if no other node votes.
        whole_log: args.whole_log.then_some(true),
        store: kv_lsm::Options { cold, ..RepairOptions::default().store },
        hold,
    };
    let progress = ProgressLine::start(context.progress(), "repair", Unit::Bytes, TOTAL_FOLLOWS);
    let advance = |step: kv_tools::offline::CheckProgress| progress.set_of(step.done_bytes, step.total_bytes);
    repair_from(&environment(), args.at.path(), source.objects(), into, options, sole_voter_of, &advance)
        .map_err(failure)
}

/// Creates the directory `into` with a new home on the disks. It gets its name only when it also records them.
fn repair_to_disks(
    args: &Repair,
    hold: HoldRule,
    source: &ColdSource,
    into: &Path,
    disks: &ValueDirs,
    context: &Context,
) -> Result<RepairReport, Failure> {
    let mut work = into.as_os_str().to_owned();
    work.push(".tmp");
    let work = PathBuf::from(work);
    for path in disks.paths().iter().chain([&work]) {
        require_outside_of(path, args.at.path())?;
    }
    for path in [into, &work] {
        if RealVfs.exists(path)? {
            return Err(Failure::error(format!(
                "{} is there already: name a new directory, or remove it",
                path.display()
            )));
        }
    }
    kv_vfs::create_dir(&RealVfs, &work)?;
    // Another repair may have created the directory at the same time.
    let _lock = RealVfs.lock(&work.join(names::LOCK), "kvadmin repair").map_err(|error| {
        Failure::error(format!("cannot be locked; does another repair run? {error}")).of(work.display())
    })?;
    let _removed_at_end = UnfinishedDirectory::new(work.clone());
    let home = disks.create_home(&work)?;
    let cold = home.options();
    message(&format!(
        "if this command is killed, delete {}, and the folder {} on each value disk",
        work.display(),
        home_name(cold.home)
    ));
    let repaired = work.join("repaired");
    let mut report = copy_intact(args, hold, source, &repaired, cold, context)?;
    home.record_in(&repaired)?;
    home.keep();
    RealVfs.rename(&repaired, into)?;
    RealVfs.sync_dir(into.parent().unwrap_or(into))?;
    report.notes.push(format!("start the new directory with {}", disks.node_setting()));
    Ok(report)
}

/// Returns a report as a JSON object.
pub fn report_json(report: &RepairReport) -> Value {
    let problem = |problem: &kv_tools::offline::Problem| json!({ "file": problem.file, "offset": problem.offset, "why": problem.why });
    let mut json = json!({
        "complete": report.is_complete(),
        "by_manifest": report.by_manifest,
        "applied": report.applied.map(|at| at.index),
        "applied_term": report.applied.map(|at| at.term),
        "uncommitted": report.uncommitted,
        "keys": report.keys,
        "value_bytes": report.value_bytes,
        "content_hash": report.content_hash,
        "files": report.files,
        "problems": report.problems.iter().map(problem).collect::<Vec<_>>(),
        "notes": report.notes,
    });
    if let Some(fields) = json.as_object_mut() {
        fields.extend(loss_fields(report).map(|(name, value)| (name.into(), value)));
    }
    json
}

/// Returns the fields of JSON that list the losses.
pub fn loss_fields(report: &RepairReport) -> [(&'static str, Value); 4] {
    // `u64::MAX` stands for the unknown end of the log: null in JSON.
    let entries =
        |(from, to): &(u64, u64)| json!({ "from": from, "to": Some(to).filter(|to| **to < u64::MAX) });
    let keys = |keys: &RepairedKeys| {
        let listed: Vec<Value> = keys.listed.iter().map(|key| key_fields(key).collect()).collect();
        json!({ "count": keys.count, "listed": listed })
    };
    [
        ("lost_keys", keys(&report.lost_keys)),
        ("lost_ranges", report.lost_ranges.iter().map(range_json).collect()),
        ("lost_entries", report.lost_entries.iter().map(entries).collect()),
        ("doubtful_keys", keys(&report.doubtful_keys)),
    ]
}

/// Returns the fields of JSON for a lost or doubtful key.
pub fn key_fields(
    RepairedKey { key, revision, why }: &RepairedKey,
) -> impl Iterator<Item = (&'static str, Value)> {
    let fields = [("key", json!(Base64(key))), ("revision", json!(revision)), ("why", json!(why))];
    let version = hidden_key_json(key).map(|version| ("version", version));
    let bucket = bucket_of_settings(key).map(|name| ("bucket", json!(name)));
    fields.into_iter().chain(version).chain(bucket)
}

/// Returns a range of a table as a JSON object.
pub fn range_json(range: &LostRange) -> Value {
    json!({
        "file": range.file,
        "from": range.from.as_ref().map(|key| Base64(key)),
        "to": range.to.as_ref().map(|key| Base64(key)),
        "from_version": range.from.as_deref().and_then(hidden_key_json),
        "to_version": range.to.as_deref().and_then(hidden_key_json),
        "versions": range.versions.map(|(versions, _)| versions),
        "tombstones": range.versions.map(|(_, tombstones)| tombstones),
    })
}

/// Returns a report as text. `message_if_complete` is the last line if no data is lost.
pub fn report_lines(report: &RepairReport, message_if_complete: &str) -> Vec<String> {
    let mut lines: Vec<String> =
        report.problems.iter().map(|problem| format!("damaged: {problem}")).collect();
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(loss_lines(report, usize::MAX));
    let applied = report
        .applied
        .map_or_else(|| "nothing".into(), |at| format!("entry {} of term {}", at.index, at.term));
    lines.push(format!("{} read; restored up to {applied}", views::count(report.files, "file")));
    let RepairReport { keys, value_bytes, content_hash, .. } = report;
    lines.push(format!(
        "{} with {value_bytes} bytes of values, content hash {content_hash}",
        views::count(*keys, "key")
    ));
    lines.push(loss_summary(report).unwrap_or_else(|| message_if_complete.to_owned()));
    lines
}

/// Returns the losses as text, with at most `lines_max` lines for each kind.
pub fn loss_lines(report: &RepairReport, lines_max: usize) -> Vec<String> {
    let mut lines = Vec::new();
    if !report.by_manifest && !report.lost_ranges.is_empty() {
        lines.push(
            "note: without a complete manifest, nothing shows whether tables are missing. All tables and segments \
             were used: keys may be missing or outdated, and deleted keys may have returned"
                .into(),
        );
    }
    if report.uncommitted > 0 {
        lines.push(format!(
            "left out: the last {} entries of the log. The directory does not show whether they are committed, but they \
             may have been acknowledged: check whether another member has them, or include them with \
             `repair --whole-log`",
            report.uncommitted
        ));
    }
    let ranges = report.lost_ranges.iter().map(|range| range_text("lost", range));
    lines.extend(bounded("lost", "range", ranges, report.lost_ranges.len() as u64, lines_max));
    if report.lost_ranges.iter().any(|range| overlaps(range, BUCKET_PREFIX)) {
        lines.push(
            "note: settings of buckets may be among these keys: check `kvadmin bucket list`, and set what is missing"
                .into(),
        );
    }
    if report.lost_ranges.iter().any(|range| overlaps(range, FEED_PREFIX)) {
        lines.push("note: feeds and webhooks may be among these keys: check `kvadmin feed list`, and add what is missing".into());
    }
    let holes = report.lost_entries.iter().map(|(from, to)| match to {
        &u64::MAX => {
            format!("lost: entries from {from} on, if there were any: the end of the log is unknown")
        }
        to => format!("lost: entries {from} to {to} of the log"),
    });
    lines.extend(bounded("lost", "hole", holes, report.lost_entries.len() as u64, lines_max));
    for (state, keys) in [("lost", &report.lost_keys), ("doubtful", &report.doubtful_keys)] {
        let listed = keys.listed.iter().map(|key| key_line(state, key));
        lines.extend(bounded(state, "key", listed, keys.count, lines_max));
    }
    lines
}

/// Returns the first `lines_max` lines, and one that counts the others of `all`.
pub fn bounded(
    state: &str,
    noun: &str,
    lines: impl Iterator<Item = String>,
    all: u64,
    lines_max: usize,
) -> Vec<String> {
    let mut lines: Vec<String> = lines.take(lines_max).collect();
    let others = all.saturating_sub(lines.len() as u64);
    lines.extend((others > 0).then(|| format!("{state}: {}", views::count(others, &format!("more {noun}")))));
    lines
}

/// Returns the numbers of lost and doubtful keys as text; `None` if nothing is lost.
pub fn loss_summary(report: &RepairReport) -> Option<String> {
    let RepairReport { lost_keys, doubtful_keys, lost_ranges, lost_entries, uncommitted, .. } = report;
    let has_unknown_keys = !lost_ranges.is_empty() || !lost_entries.is_empty() || *uncommitted > 0;
    let more = if has_unknown_keys { "; further writes may be missing" } else { "" };
    (!report.is_complete()).then(|| {
        format!(
            "{} keys known to be lost, {} that may be outdated{more}",
            lost_keys.count, doubtful_keys.count
        )
    })
}

/// Returns a range of a table as a line that begins with its `state`.
pub fn range_text(state: &str, range: &LostRange) -> String {
    let key = |key: &Option<bytes::Bytes>| key.as_ref().map_or_else(|| "?".into(), |key| key_text(key));
    let versions = range.versions.map_or_else(String::new, |(versions, tombstones)| {
        format!(": {versions} versions, {tombstones} of them deletions")
    });
    format!("{state}: {}, keys {} to {}{versions}", range.file, key(&range.from), key(&range.to))
}

/// Returns true if the range overlaps the keys with this prefix.
fn overlaps(LostRange { from, to, .. }: &LostRange, prefix: &[u8]) -> bool {
    let end = ScanRange::prefix(prefix).to;
    *from < end && to.as_ref().is_none_or(|last| **last >= *prefix)
}

/// Returns the name of the bucket whose settings this key has.
fn bucket_of_settings(key: &[u8]) -> Option<String> {
    // The name of the record with a bucket's limit of retentions goes on after a slash.
    let name = key.strip_prefix(BUCKET_PREFIX)?.split(|byte| *byte == b'/').next();
    name.filter(|name| !name.is_empty()).map(crate::keys::format)
}

/// Returns a lost or doubtful key as a line that begins with its `state`.
pub fn key_line(state: &str, RepairedKey { key, revision, why }: &RepairedKey) -> String {
    if let Some(bucket) = bucket_of_settings(key) {
        format!("{state}: the settings of the bucket {bucket}: {why}")
    } else if key.starts_with(KEPT_PREFIX) {
        format!("{state}: key {}: {why}", key_text(key))
    } else if let Some(meaning) = meaning(key, None) {
        format!("{state}: {meaning}, version {revision}: {why}")
    } else {
        format!("{state}: key {}, version {revision}: {why}", key_text(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_vlog::Position;

    #[test]
    fn hidden_keys_are_shown_as_objects_and_versions() {
        let [one, all] = [kv_lsm::keeping::kept_key(b"b/k", 255), kv_lsm::keeping::history_of(b"b/l").from];
        let range = LostRange { file: "7.sst".into(), from: Some(one), to: Some(all), versions: None };
        assert_eq!(
            range_text("lost", &range),
            "lost: 7.sst, keys b/k (version 00000000000000ff) to b/l (all older versions)"
        );
        assert_eq!(range_json(&range)["to_version"], json!({ "key": "Yi9s", "id": null }));
    }

    /// Catches: a lost feed of which nothing tells. It raises no alert.
    #[test]
    fn lost_feeds_are_named() {
        let key = RepairedKey { key: "\0kv/feed/search".into(), revision: 7, why: "gone".into() };
        assert_eq!(key_line("lost", &key), "lost: feed search, version 7: gone");
        for (to, has_note) in [("\0kv/feature/feeds", false), ("\0kv/feed/a", true)] {
            let range = LostRange { file: "7.sst".into(), from: None, to: Some(to.into()), versions: None };
            let report = RepairReport { lost_ranges: vec![range], ..RepairReport::default() };
            assert_eq!(loss_lines(&report, 9).concat().contains("kvadmin feed list"), has_note);
        }
    }

    #[test]
    fn a_report_is_shown_as_json_and_as_text() {
        let key = RepairedKey { key: "k\0".into(), revision: 7, why: "gone".into() };
        let keys = RepairedKeys { listed: vec![key], count: 3 };
        let report = RepairReport {
            applied: Some(Position { term: 2, index: 9 }),
            keys: 5,
            lost_keys: keys,
            lost_entries: vec![(4, 6)],
            lost_ranges: vec![LostRange {
                file: "00000007.sst".into(),
                from: Some("a".into()),
                to: None,
                versions: Some((10, 2)),
            }],
            ..RepairReport::default()
        };
        let json = report_json(&report);
        assert_eq!(
            (&json["complete"], &json["applied"], &json["keys"]),
            (&json!(false), &json!(9), &json!(5))
        );
        assert_eq!(json["lost_keys"]["listed"][0], json!({ "key": "awA=", "revision": 7, "why": "gone" }));
        assert_eq!(
            (&json["lost_ranges"][0]["from"], &json["lost_ranges"][0]["to"]),
            (&json!("YQ=="), &Value::Null)
        );
        let text = report_lines(&report, "nothing is lost").join("\n");
        for line in [
            r"lost: key k\x00, version 7: gone",
            "lost: 2 more keys",
            "lost: entries 4 to 6 of the log",
            "lost: 00000007.sst, keys a to ?: 10 versions, 2 of them deletions",
            "may have returned",
            "3 keys known to be lost, 0 that may be outdated; further writes may be missing",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
        assert!(
            report_lines(&RepairReport::default(), "nothing is lost").join("\n").ends_with("nothing is lost")
        );
    }
}
