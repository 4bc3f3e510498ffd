//! Problems with object storage, for `cluster health`.

use kv_api::admin::Problem;
use kv_lsm::cold::{self, ColdStats};
use kv_vfs::ObjectErrorKind;

/// Duration from which on an outage of the object storage is a problem, in ms.
const UNREACHABLE_AFTER_MS: u64 = 60_000;

/// Returns the problems of node `id` with its object storage. They have neither its address nor its answer: all users,
/// and the status page, can read them.
pub(in crate::service) fn problems(id: u64, stats: &ColdStats, now_ms: u64) -> Vec<Problem> {
    let problem = |kind: &str, what: String, command: Option<String>| Problem {
        node: Some(id),
        kind: kind.into(),
        message: format!("node {id} {what}"),
        command,
    };
    let failure = stats.failure.as_ref().and_then(|failure| {
        let ms = now_ms.saturating_sub(failure.since_unix_ms);
        let effect = "so it cannot read or move cold values";
        let details = "`kvadmin cold status --all-nodes` shows administrators the last error";
        if failure.error.kind == ObjectErrorKind::Denied {
            let what =
                format!("has no access to its object storage, {effect}; check cold.url and the credentials");
            return Some(problem("cold-denied", format!("{what}; {details}"), None));
        }
        let what = format!("has not reached its object storage for {} s, {effect}; {details}", ms / 1000);
        (ms >= UNREACHABLE_AFTER_MS).then(|| problem("cold-unreachable", what, None))
    });
    let lost = stats.lost_objects.first().map(|first| {
        let what = format!("misses {} of its objects, such as {first}", stats.lost_objects.len());
        let advice = match stats.lost_objects.len() as u64 >= stats.files {
            true => "these are all, so it moves no file; check cold.url",
            false => "remove any lifecycle rule",
        };
        problem("cold-lost", format!("{what}: {advice}, then see docs/runbook.md"), None)
    });
    let clone = stats.foreign_claims.first().map(|claim| {
        let home = cold::home_name(stats.home);
        let what = format!(
            "deletes no objects, because a clone of its machine uses the folder {home}, too: stop the clone for \
             good, and release its claim"
        );
        problem("cold-home", what, Some(format!("kvadmin cold release {home}/claims/{claim:016x}")))
    });
    failure.into_iter().chain(lost).chain(clone).collect()
}

#[cfg(test)]
mod tests {
    use kv_lsm::cold::ColdFailure;
    use kv_vfs::ObjectError;

    use super::*;

    /// Catches: an alert for each short outage; wrong credentials that are reported only after a minute.
    #[test]
    fn an_outage_is_a_problem_after_a_minute() {
        let kinds = |stats: &ColdStats, now_ms| -> Vec<_> {
            problems(2, stats, now_ms).into_iter().map(|problem| problem.kind).collect()
        };
        let failing = |kind| {
            let error = ObjectError { kind, request: "get".into(), cause: "why".into() };
            ColdStats { failure: Some(ColdFailure { error, since_unix_ms: 5 }), ..ColdStats::default() }
        };
        assert!(kinds(&failing(ObjectErrorKind::Unreachable), 60_004).is_empty());
        assert_eq!(kinds(&failing(ObjectErrorKind::Unreachable), 60_005), ["cold-unreachable"]);
        assert_eq!(kinds(&failing(ObjectErrorKind::Denied), 5), ["cold-denied"]);
        let both =
            ColdStats { lost_objects: vec!["a/b".into()], foreign_claims: vec![7], ..ColdStats::default() };
        assert_eq!(kinds(&both, 0), ["cold-lost", "cold-home"]);
    }
}
