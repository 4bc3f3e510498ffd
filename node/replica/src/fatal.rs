//! Reasons for which a replica ends its process.

use kv_vlog::OnFatal;

tokio::task_local! {
    /// Set during [`report_damage`]. The public type [`OnFatal`] has only a text, so the cause travels beside the call.
    static REPORTING_DAMAGE: ();
}

/// Returns the reason for the end of the process after a failed write or sync.
#[must_use]
pub fn cannot_write(why: &str) -> String {
    format!("cannot write: {why}; no write was acknowledged after this error")
}

/// Calls `on_fatal`, because this damage keeps a committed entry from being applied.
pub(crate) fn report_damage(on_fatal: &OnFatal, damage: &str) {
    let why =
        format!("the data directory is damaged, and no other node can mend it: {damage}; {AFTER_DAMAGE}");
    REPORTING_DAMAGE.sync_scope((), || on_fatal(&why));
}

/// Returns true within a call of [`OnFatal`] whose cause is damage that no other node can mend.
#[must_use]
pub fn is_reporting_damage() -> bool {
    REPORTING_DAMAGE.try_with(|()| ()).is_ok()
}

/// Advice for a node that cannot run with its data directory.
pub const AFTER_DAMAGE: &str = "if other nodes have the data, empty the directory and run `kvadmin cluster \
     replace-node`; otherwise run `kvadmin repair`. docs/losses.md has the steps";

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: the exit code of damage for another failure, or the reverse.
    #[test]
    fn damage_is_known_by_its_report_and_not_by_its_text() {
        let (sender, calls) = std::sync::mpsc::channel();
        let on_fatal: OnFatal = std::sync::Arc::new(move |why: &str| {
            sender.send((why.to_owned(), is_reporting_damage())).unwrap()
        });
        report_damage(&on_fatal, "wrong checksum");
        let (why, is_damage) = calls.try_recv().unwrap();
        assert!(is_damage);
        on_fatal(&why);
        assert_eq!(calls.try_recv().unwrap(), (why, false));
    }
}
