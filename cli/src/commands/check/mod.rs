//! `check`: verifies a whole data directory, and names the keys that its damage costs.

mod key_list;
mod losses;

use std::sync::Arc;

use kv_tools::offline::{CheckProgress, CheckReport, Problem, check_except};
use kv_tools::repair::ReportedKey;
use kv_vfs::{RealVfs, Vfs};
use serde_json::{Value, json};

use self::key_list::KeyListFile;
use self::losses::DirectoryLosses;
use crate::args::Check;
use crate::cold_source::ColdSource;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{failure, given_or_default, lock_to_read};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::views::count;

/// Runs the command.
///
/// # Errors
/// The directory holds no data, is in use, or was written by a newer program; the list of keys cannot be written.
pub fn run(args: &Check, context: &mut Context) -> Result<Exit, Failure> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let dir = given_or_default(&args.at)?;
    let cold = ColdSource::of(dir, &args.cold)?;
    let _lock = lock_to_read(&*vfs, dir, "kvadmin check")?;
    let create_list = |path: &_| KeyListFile::create(path, dir, context.out.is_json());
    let mut key_list = args.lost_keys.as_deref().map(create_list).transpose()?;
    let start_progress = |label| {
        let line = ProgressLine::start(context.progress(), label, Unit::Bytes, TOTAL_FOLLOWS);
        move |step: CheckProgress| line.set_of(step.done_bytes, step.total_bytes)
    };
    let mut report = check_except(&vfs, dir, cold.objects(), cold.absent_files(), &start_progress("check"))
        .map_err(failure)?;
    let losses = if report.problems.is_empty() {
        Some(DirectoryLosses::default())
    } else {
        let mut add_to_list = |key: ReportedKey<'_>| {
            if let Some(list) = &mut key_list {
                list.add(key);
            }
        };
        let found = DirectoryLosses::find(
            &vfs,
            dir,
            &cold,
            &mut report,
            &start_progress("lost keys"),
            &mut add_to_list,
        );
        found.inspect_err(|error| report.notes.push(format!("the lost keys are unknown: {error}"))).ok()
    };
    let losses = losses.as_ref();
    let unread_files = cold.absent_files().len() as u64;
    let lines = report_lines(&report, losses, unread_files);
    context.out.result(&report_json(&report, losses), &lines.join("\n"))?;
    if let Some(list) = key_list.filter(|_| losses.is_some()) {
        list.finish()?;
    }
    let exit_if_intact = cold.report_absent(unread_files);
    if report.problems.is_empty() {
        return Ok(exit_if_intact);
    }
    cold.advise_if_objects_are_missing(&report.problems);
    message(
        "the directory is damaged: leave it as it is until the data is safe on another node or in a backup",
    );
    Ok(Exit::Corruption)
}

/// `losses`: `None` if they are unknown.
fn report_json(report: &CheckReport, losses: Option<&DirectoryLosses>) -> Value {
    let problem = |problem: &Problem| json!({ "file": problem.file, "offset": problem.offset, "why": problem.description() });
    let mut json = json!({
        "applied": report.applied.map(|at| at.index),
        "applied_term": report.applied.map(|at| at.term),
        "uncommitted": report.uncommitted,
        "content_hash": report.content_hash,
        "sessions_hash": report.sessions_hash,
        "keys": report.keys,
        "value_bytes": report.value_bytes,
        "tables": report.tables,
        "segments": report.segments,
        "records": report.records,
        "unlisted_problems": report.unlisted,
        "problems": report.problems.iter().map(problem).collect::<Vec<_>>(),
        "notes": report.notes,
    });
    if let Some(fields) = json.as_object_mut() {
        let none = DirectoryLosses::default();
        for (name, value) in losses.unwrap_or(&none).fields() {
            fields.insert(name.into(), if losses.is_some() { value } else { Value::Null });
        }
    }
    json
}

/// `unread_files`: number of the cold files that no present value disk has.
fn report_lines(report: &CheckReport, losses: Option<&DirectoryLosses>, unread_files: u64) -> Vec<String> {
    let losses = losses.filter(|_| !report.problems.is_empty());
    let CheckReport { tables, segments, records, keys, value_bytes, .. } = report;
    let mut lines: Vec<String> =
        report.problems.iter().map(|problem| format!("damaged: {problem}")).collect();
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(losses.into_iter().flat_map(DirectoryLosses::lines));
    let applied = report.applied.map_or_else(
        || "nothing applied".into(),
        |at| format!("applied up to entry {} of term {}", at.index, at.term),
    );
    let hash = report.content_hash.as_deref().unwrap_or("unknown");
    lines.push(format!(
        "{}, {} with {}; {applied}",
        count(*tables, "table"),
        count(*segments, "segment"),
        count(*records, "record")
    ));
    lines.push(format!("{} with {value_bytes} bytes of values, content hash {hash}", count(*keys, "key")));
    lines.extend(losses.map(DirectoryLosses::summary));
    let unread = count(unread_files, "cold file");
    lines.push(match (report.problems.len() as u64, unread_files) {
        (0, 0) => "no damage".into(),
        (0, _) => format!("incomplete: {unread} not read"),
        (problems, 0) => count(problems, "problem"),
        (problems, _) => format!("{}; {unread} not read", count(problems, "problem")),
    });
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_vlog::Position;

    #[test]
    fn a_report_is_shown_as_json_and_as_text() {
        let problem = Problem::new("00000003.seg", Some(4096), "checksum");
        let report = CheckReport {
            applied: Some(Position { term: 2, index: 9 }),
            content_hash: Some("ab".into()),
            keys: 3,
            problems: vec![problem, Problem::new("CURRENT", None, "missing")],
            notes: vec!["a torn tail".into()],
            ..CheckReport::default()
        };
        let json = report_json(&report, None);
        assert_eq!((&json["applied"], &json["applied_term"]), (&json!(9), &json!(2)));
        assert_eq!((&json["content_hash"], &json["keys"]), (&json!("ab"), &json!(3)));
        assert_eq!(json["problems"][0], json!({ "file": "00000003.seg", "offset": 4096, "why": "checksum" }));
        assert!(json["problems"][1]["offset"].is_null());
        let text = report_lines(&report, None, 0).join("\n");
        assert!(text.starts_with("damaged: 00000003.seg, offset 4096: checksum\ndamaged: CURRENT: missing"));
        assert!(text.contains("entry 9 of term 2") && text.ends_with("2 problems"), "{text}");
        let empty = report_json(&CheckReport::default(), None);
        assert!(empty["applied"].is_null() && empty["content_hash"].is_null());
    }
}
