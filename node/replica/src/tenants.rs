//! Keeps the names and sizes of one tenant out of the reports that another gets.
//!
//! Problems travel between nodes and groups as texts, and operators need the keys in them. So a text names a key or a bucket
//! only after one of the phrases here, and is cut there for a user with prefixes, and for the status page.

use kv_api::admin::Problem;
use kv_api::ranges::StoreStatus;

use crate::value_disks::{DISK_ABSENT, DISK_FAILED, DISK_RETIRING, REFILL};

pub(crate) const UNREADABLE_VALUE: &str = "cannot read the value of";
pub(crate) const REPLACE_KEY: &str = "write or delete the key";
pub(crate) const MEND_VERSION: &str = "mend version";
pub(crate) const SKIPPED_BUCKET: &str = "has skipped keys of the bucket";

/// Kind of the problem whose whole text describes ranges and their sizes.
pub(crate) const CANNOT_MOVE: &str = "cannot-move";

const WITHHELD: &str = "(withheld: ask with kvadmin, as a user without prefixes)";

fn cut(text: &mut String) {
    let phrases = [UNREADABLE_VALUE, REPLACE_KEY, MEND_VERSION, SKIPPED_BUCKET];
    if let Some(end) = phrases.iter().filter_map(|phrase| Some(text.find(phrase)? + phrase.len())).min() {
        text.replace_range(end.., &format!(" {WITHHELD}"));
    }
}

/// Removes all that a user with prefixes must not see from problems: keys, buckets, and the details of value disks.
pub(crate) fn withhold_from_problems(problems: &mut [Problem]) {
    withhold_keys(problems);
    for Problem { kind, message, command, .. } in problems {
        if [DISK_ABSENT, DISK_FAILED, DISK_RETIRING, REFILL].contains(&kind.as_str()) {
            *message = format!("a value disk needs attention {WITHHELD}");
            *command = None;
        }
    }
}

/// Removes keys, buckets and their sizes from problems.
pub(crate) fn withhold_keys(problems: &mut [Problem]) {
    for Problem { kind, message, .. } in problems {
        if kind == CANNOT_MOVE {
            *message = format!("a range cannot move {WITHHELD}");
        }
        cut(message);
    }
}

/// The same for the status of a store. The bounds of ranges stay, because each client needs them to find its groups.
pub(crate) fn withhold_from_status(status: &mut StoreStatus) {
    withhold_from_problems(&mut status.problems);
    status.reasons = vec![WITHHELD.into()];
    for group in status.groups.values_mut().flatten() {
        withhold_from_problems(&mut group.problems);
        if let Some(why) = &mut group.last_abort {
            *why = WITHHELD.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a key after the first of two phrases; a problem without a name that loses its text.
    #[test]
    fn problem_ends_before_its_first_name() {
        let problem =
            |kind: &str, message: String| Problem { node: None, kind: kind.into(), message, command: None };
        let mut problems = [
            problem("behind", format!("node 2: {UNREADABLE_VALUE} \"b/x\": damage; {REPLACE_KEY} \"b/x\"")),
            problem(CANNOT_MOVE, "prefix \"b/\" has 7 MiB".into()),
            problem("down", "node 3 is down".into()),
        ];
        withhold_from_problems(&mut problems);
        let wanted =
            [format!("node 2: {UNREADABLE_VALUE} {WITHHELD}"), format!("a range cannot move {WITHHELD}")];
        assert_eq!(problems.map(|problem| problem.message), [&*wanted[0], &*wanted[1], "node 3 is down"]);
    }
}
