//! Keeps the names and sizes of one tenant out of the reports that another gets.
//!
//! Nothing here reads a text. A problem is replaced by the [public one](Problem::to_public) that its author has supplied, and
//! each other free text is withheld whole.

use kv_api::admin::{Problem, WITHHELD};
use kv_api::ranges::StoreStatus;

/// Leaves only what a user with prefixes, and the status page, may see of problems.
pub(crate) fn withhold_from_problems(problems: &mut [Problem]) {
    for problem in problems {
        *problem = problem.to_public();
    }
}

/// The same for the status of a store. The bounds of ranges stay, because each client needs them to find its groups.
pub(crate) fn withhold_from_status(status: &mut StoreStatus) {
    withhold_from_problems(&mut status.problems);
    status.reasons = vec![WITHHELD.into()];
    for answer in status.groups.values_mut() {
        match answer {
            Ok(group) => {
                withhold_from_problems(&mut group.problems);
                if let Some(why) = &mut group.last_abort {
                    *why = WITHHELD.into();
                }
            }
            Err(why) => *why = WITHHELD.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_api::ranges::GroupStatus;

    use super::*;

    /// Catches: a name in any text of a status; an ordinary problem that loses its text.
    #[test]
    fn status_for_a_tenant_has_only_vouched_texts() {
        let secret = || String::from("secret");
        let down = Problem::new(Some(3), "down", "node 3 is down".into());
        let problems = vec![
            down.clone().vouched(),
            Problem::new(None, "new-kind", secret()).with_command(Some(secret())),
            Problem::new(None, "damaged", secret()).vouched_as("a table is damaged"),
        ];
        let group =
            GroupStatus { problems: problems.clone(), last_abort: Some(secret()), ..GroupStatus::default() };
        let groups = [(1, Ok(group)), (2, Err(secret()))].into();
        let mut status = StoreStatus { groups, problems, reasons: vec![secret()], ..StoreStatus::default() };
        withhold_from_status(&mut status);
        let shown = format!("{status:?}");
        assert!(!shown.contains("secret") && shown.contains("a table is damaged"), "{shown}");
        assert_eq!(status.problems[0], down);
    }
}
