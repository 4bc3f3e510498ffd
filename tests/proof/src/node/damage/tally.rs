//! Figures of a run with damage.

use std::fmt;
use std::sync::Arc;

use super::flip::FlipKind;
use crate::coverage::Coverage;

/// Kind of a broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A running store returns another version than the model, or fails a read without damage.
    WrongKey,
    /// A key differs from the model after a restore or a repair, and the report does not list it.
    UnlistedKey,
    /// A healing leaves damage, or copies a long value into a table.
    FailedHealing,
    /// A step, a start, a restore or a repair fails although it must not.
    FailedStep,
    Panic,
}

impl Violation {
    const ALL: [Self; 5] =
        [Self::WrongKey, Self::UnlistedKey, Self::FailedHealing, Self::FailedStep, Self::Panic];

    pub fn name(self) -> &'static str {
        match self {
            Self::WrongKey => "wrong keys",
            Self::UnlistedKey => "unlisted keys",
            Self::FailedHealing => "failed healings",
            Self::FailedStep => "failed steps",
            Self::Panic => "panics",
        }
    }
}

/// Results of all scripts.
#[derive(Debug, Default)]
pub struct DamageTally {
    /// Numbers of all events, and the first failures of each script.
    pub coverage: Arc<Coverage>,
}

impl fmt::Display for DamageTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |what: &str| self.coverage.count(what);
        writeln!(
            f,
            "{} scripts, {} images, {} of them backups",
            count("a script"),
            count("an image"),
            count("a backup")
        )?;
        writeln!(f, "{:<20} {:>9} {:>9}", "way", "openings", "refused")?;
        for way in ["start", "restore", "repair"] {
            writeln!(
                f,
                "{way:<20} {:>9} {:>9}",
                count(&format!("a {way}")),
                count(&format!("a refused {way}"))
            )?;
        }
        writeln!(
            f,
            "{:<20} {:>9} {:>9} {:>11} {:>20}",
            "bit in", "flipped", "healed", "not healed", "unhealed in images"
        )?;
        for place in FlipKind::ALL.map(FlipKind::name) {
            let flipped = count(&format!("flips in {place}"));
            let healed = count(&format!("flips in {place}, healed"));
            let in_images = count(&format!("flips in {place}, in images"));
            writeln!(f, "{place:<20} {flipped:>9} {healed:>9} {:>11} {in_images:>20}", flipped - healed)?;
        }
        let stops = count("a join that stops the store");
        let waits = count("a healing that waits until past revisions expire");
        writeln!(
            f,
            "{stops} joins have stopped a store with several flips, {waits} healings have waited for past revisions"
        )?;
        let violations =
            Violation::ALL.map(|violation| format!("{} {}", count(violation.name()), violation.name()));
        write!(f, "{}", violations.join(", "))
    }
}
