//! Tells why moves to object storage free no space on a nearly full disk.

use kv_vfs::{ObjectErrorKind, Objects};

use crate::cold::decide::ColdDecision;
use crate::cold::report::{ColdStats, ColdVerdict};
use crate::store::Store;

/// See [`Tier::why_moves_free_nothing`](crate::cold::tier::Tier::why_moves_free_nothing). Takes time for each file.
pub(super) fn why_moves_free_nothing(store: &Store) -> Option<String> {
    let cold = &store.shared.cold;
    if !cold.files.is_enabled() {
        return None;
    }
    if cold.move_failure.get().is_some_and(|failure| failure.error.kind == ObjectErrorKind::Full) {
        return Some(format!(
            "no file moves to object storage, because the directory {} is full: free space there, or lower \
             cold.deletion_delay_ms",
            cold.files.access.url()
        ));
    }
    why_no_file_moves(&store.cold_status(), &store.cold_report().ok()?)
}

/// Returns the reason that keeps most files on the disk, with the next step. `None` if files move, or if the node has no
/// object storage. Clients see the text, so it has neither the address nor an answer of the storage.
#[doc(hidden)]
#[must_use]
pub fn why_no_file_moves(stats: &ColdStats, verdicts: &[ColdVerdict]) -> Option<String> {
    let see_status = "see `kvadmin cold status`";
    let reason = match stats.failure.as_ref().map(|failure| failure.error.kind) {
        _ if !stats.is_enabled => return None,
        _ if stats.is_paused => "all were recalled: restart the node".into(),
        Some(ObjectErrorKind::Denied) => format!("the storage denies access: {see_status}"),
        Some(_) => format!("the storage gives no usable answer: {see_status}"),
        None if stats.files > 0 && stats.lost_objects.len() as u64 >= stats.files => {
            "all objects of this node are missing: check cold.url".into()
        }
        None => reason_of_most_files(verdicts)?,
    };
    Some(format!("no file moves to object storage, because {reason}"))
}

fn reason_of_most_files(verdicts: &[ColdVerdict]) -> Option<String> {
    let (mut short, mut young, mut recalled, mut others) = (0, 0, 0, 0);
    for verdict in verdicts {
        match verdict.decision {
            ColdDecision::Move => return None,
            ColdDecision::Cold | ColdDecision::Collect => {}
            ColdDecision::ShortValues { .. } => short += 1,
            ColdDecision::TooYoung { .. } => young += 1,
            ColdDecision::Recalled => recalled += 1,
            _ => others += 1,
        }
    }
    // These three come first, because the operator can change them.
    let reasons = [
        (short, "have most of their bytes in values below cold.value_bytes_min: lower this setting"),
        (young, "are too young: set cold.age_ms = 0"),
        (recalled, "were recalled: restart the node"),
    ];
    let local = short + young + recalled + others;
    Some(match reasons.into_iter().max_by_key(|(files, _)| *files).filter(|(files, _)| *files > 0) {
        Some((files, reason)) => format!("{files} of {local} local files {reason}"),
        None => "the node needs the rest on its disk: see `kvadmin cold status --files`".into(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kv_vfs::ObjectError;

    use super::*;
    use crate::cold::access::ColdFailure;

    /// Catches: "free disk space" as the only advice, although a setting or an outage keeps the files.
    #[test]
    fn the_reason_of_most_files_is_named() {
        let why = |stats: &ColdStats, decisions: &[&ColdDecision]| {
            let verdict = |decision: &&ColdDecision| ColdVerdict {
                file: 1,
                object: None,
                decision: (*decision).clone(),
            };
            why_no_file_moves(stats, &decisions.iter().map(verdict).collect::<Vec<_>>())
        };
        let on = ColdStats { is_enabled: true, ..ColdStats::default() };
        let short = &ColdDecision::ShortValues { mean: 1, min: 2 };
        let young = &ColdDecision::TooYoung { age: Duration::ZERO, min: Duration::MAX };
        let error =
            ObjectError { kind: ObjectErrorKind::Denied, request: "secret".into(), cause: "secret".into() };
        let denied = ColdStats { failure: Some(ColdFailure { error, since_unix_ms: 0 }), ..on.clone() };
        for (found, expected) in [
            (why(&on, &[short, young, short, &ColdDecision::Cold]), "2 of 3 local files have most"),
            (why(&on, &[short, young, young]), "cold.age_ms"),
            (why(&on, &[&ColdDecision::Garbage]), "cold status --files"),
            (why(&denied, &[&ColdDecision::Move]), "denies access"),
            (why(&ColdStats { is_paused: true, ..on.clone() }, &[]), "recalled"),
            (why(&ColdStats { files: 1, lost_objects: vec!["a".into()], ..on.clone() }, &[]), "cold.url"),
        ] {
            assert!(
                found.as_ref().is_some_and(|why| why.contains(expected) && !why.contains("secret")),
                "{found:?}"
            );
        }
        assert_eq!(why(&on, &[short, &ColdDecision::Move]), None);
        assert_eq!(why(&ColdStats::default(), &[short]), None);
    }
}
