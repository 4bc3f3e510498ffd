//! Scripts of operations on a store with cold files. The same seed gives the same script.

use std::ops::Range;

use kv_fixture::rng::TestRng;

use super::disks::DiskEvent;
use crate::shelf::DiskCondition;
use crate::world::VALUE_DISKS;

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
    /// Lets an event happen to a value disk. With 0, that is the disk with the most objects.
    Disk(usize, DiskEvent),
    /// Ends all faults of the value disks, uses all of them again, and refills.
    MendDisks,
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

/// Returns the script for value disks: [`script`], with a retirement, and with disks that vanish, fail and are lost.
pub(super) fn script_with_disks(seed: u64) -> Vec<ColdStep> {
    use ColdStep::*;
    let put = |keys, number: u64| Put { keys, seed: seed * 100 + number };
    let mut steps = script(seed);
    let of_disks = [
        Disk(0, DiskEvent::Retire),
        Read,
        MendDisks,
        Disk(0, DiskEvent::Unmount),
        Restart,
        put(3..6, 3),
        Settle,
        Disk(1, DiskEvent::Become(DiskCondition::FailsSyncs)),
        put(9..KEYS, 4),
        Settle,
        MendDisks,
        // Only the hold keeps some objects of the checkpoint now.
        Wait,
        Disk(0, DiskEvent::Replace),
        MendDisks,
        Read,
        Checkpoint,
    ];
    let after_checkpoint = 1 + steps.iter().position(|step| matches!(step, Checkpoint)).unwrap();
    steps.splice(after_checkpoint..after_checkpoint, of_disks);
    steps
}

/// Returns a random step that concerns value disks.
pub(super) fn random_disk_step(rng: &mut TestRng) -> ColdStep {
    if rng.once_in(4) {
        return ColdStep::MendDisks;
    }
    ColdStep::Disk(rng.below(VALUE_DISKS as u64) as usize, DiskEvent::random(rng))
}

/// Returns a random step.
pub(super) fn random_step(rng: &mut TestRng) -> ColdStep {
    let first = rng.below(KEYS);
    let keys = first..KEYS.min(first + 1 + rng.below(KEYS));
    match rng.below(32) {
        0..7 => ColdStep::Put { keys, seed: rng.below(1 << 30) },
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
