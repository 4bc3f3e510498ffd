//! Scripts of operations on a store with cold files. The same seed gives the same script.

use std::ops::Range;

use crate::dice::Dice;

/// Number of keys.
const KEYS: u64 = 12;

/// One step of a script.
#[derive(Clone, Debug)]
pub enum ColdStep {
    /// Puts the keys with these numbers, each with one entry.
    Put {
        /// Numbers of the keys.
        keys: Range<u64>,
        /// Seed of the values.
        seed: u64,
    },
    /// Deletes the keys with these numbers, except every third one.
    Thin(Range<u64>),
    /// Flushes, compacts and purges all, and lets the workers move and collect files.
    Settle,
    /// Reads all values.
    Read,
    /// Reads all files for a backup.
    Export,
    /// Begins a reader that keeps all values, or ends it and checks its values.
    ToggleReader,
    /// Recalls the first cold file.
    Recall,
    /// Recalls all files.
    RecallAll,
    /// Makes a checkpoint.
    Checkpoint,
    /// Lets the deletion delay pass, and the worker run its daily round.
    Wait,
    /// Ends the process without a close, and starts it again.
    Restart,
    /// Starts again with a new home, as a copy of the directory does.
    Copy,
    /// Receives its own contents as a snapshot, while the disk is nearly full.
    Install,
}

/// Returns a script with every kind of step, in an order in which each has work to do.
pub(super) fn script(seed: u64) -> Vec<ColdStep> {
    use ColdStep::*;
    let put = |keys, number: u64| Put { keys, seed: seed * 100 + number };
    vec![
        put(0..KEYS, 1),
        Settle,
        Thin(0..6),
        Settle,
        Read,
        Recall,
        Wait,
        Checkpoint,
        Restart,
        put(6..9, 2),
        Settle,
        Export,
        Wait,
        Copy,
        Install,
        Read,
        Wait,
        RecallAll,
    ]
}

/// Returns a random step.
pub(super) fn random_step(dice: &mut Dice) -> ColdStep {
    let first = dice.below(KEYS);
    let keys = first..KEYS.min(first + 1 + dice.below(KEYS));
    match dice.below(32) {
        0..7 => ColdStep::Put { keys, seed: dice.below(1 << 30) },
        7..9 => ColdStep::Thin(keys),
        9..16 => ColdStep::Settle,
        16..19 => ColdStep::Read,
        19 => ColdStep::Export,
        20..22 => ColdStep::ToggleReader,
        22 => ColdStep::Recall,
        23 => ColdStep::RecallAll,
        24 => ColdStep::Checkpoint,
        25..28 => ColdStep::Wait,
        28..30 => ColdStep::Restart,
        30 => ColdStep::Copy,
        _ => ColdStep::Install,
    }
}
