//! Script of operations on the database. The same seed gives the same script.

use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::Durability;

use crate::values::{key, random_value};

/// Key and its new value; `None` deletes the key.
pub type Change = (Bytes, Option<Bytes>);

/// One step of a script.
#[derive(Clone, Debug)]
pub enum Step {
    /// Writes an atomic batch.
    Write(Vec<Change>, Durability),
    /// Writes a batch with a condition that holds: the first key has its current version.
    Update(Vec<Change>),
    /// Moves the value of the first key to this one, in a transaction that scans.
    Move(Bytes),
    /// Writes with a condition that does not hold. The write must be refused.
    FalseCondition(Change),
    /// Writes a batch that makes the same change in the key space [`KEY_SPACE`] and outside of it. Its condition holds:
    /// the key has its current version in the key space.
    WriteBoth(Change),
    /// Writes a value part by part. Takes these steps after half of it, and then gives the value a time to live.
    Upload(Bytes, Bytes, Vec<Step>),
    /// Clears the key space.
    Clear,
    /// Drops the key space.
    Drop,
    /// Flushes the memtables to tables.
    Flush,
    /// Compacts the keys between these two numbers down to the deepest level.
    Compact(u64, u64),
    /// Runs garbage collection.
    Collect,
    /// Creates a checkpoint in a directory with this number, reads all files for a backup, and verifies them.
    Checkpoint(u64),
    /// Advances the clock, and does background work.
    Advance(Duration),
    /// Closes the database cleanly and opens it again.
    Close,
    /// Ends the process without a close, and opens the database again.
    Stop,
}

/// Number of keys.
pub const KEYS: u64 = 12;

/// Name of the only key space.
pub const KEY_SPACE: &str = "space";

const STEPS: usize = 80;

/// Chooses random steps.
struct Chooser(TestRng);

impl Chooser {
    fn change(&mut self) -> Change {
        let key = self.key();
        let is_delete = self.0.once_in(4);
        (key, (!is_delete).then(|| random_value(&mut self.0)))
    }

    fn key(&mut self) -> Bytes {
        key(self.0.below(KEYS))
    }

    fn step(&mut self) -> Vec<Step> {
        let write = |change| Step::Write(vec![change], Durability::Sync);
        match self.0.below(16) {
            0..4 => vec![write(self.change())],
            4..6 => vec![Step::WriteBoth(self.change())],
            6 => vec![Step::Move(self.key())],
            7..9 => vec![Step::Write((0..4).map(|_| self.change()).collect(), Durability::Sync)],
            9 => vec![Step::Update(vec![self.change(), self.change()])],
            10 => vec![Step::FalseCondition(self.change())],
            11 => vec![Step::Flush],
            12 => vec![Step::Advance(Duration::from_millis(self.0.below(100)))],
            // Writes without a sync, sometimes followed by a flush, which must sync them.
            _ => {
                let batched = |chooser: &mut Self| {
                    let durability =
                        if chooser.0.once_in(2) { Durability::Written } else { Durability::Batched };
                    Step::Write(vec![chooser.change()], durability)
                };
                let mut steps: Vec<_> = (0..3 + self.0.below(5)).map(|_| batched(self)).collect();
                steps.extend(self.0.once_in(2).then_some(Step::Flush));
                steps
            }
        }
    }
}

/// Writes many groups without a sync, and then flushes. So the flusher starts while the log has written only
/// the first group, and must wait for the others.
fn burst(rng: &mut TestRng) -> Vec<Step> {
    let write = |number| Step::Write(vec![(key(number), Some(rng.bytes(5_000)))], Durability::Batched);
    (0..8).map(write).chain([Step::Flush]).collect()
}

/// Returns the script.
pub fn script(seed: u64) -> Vec<Step> {
    let mut chooser = Chooser(TestRng(seed));
    let mut steps = Vec::new();
    while steps.len() < STEPS {
        steps.append(&mut chooser.step());
    }
    // Steps that every script needs, at fixed positions.
    steps.splice(STEPS / 2..STEPS / 2, burst(&mut chooser.0));
    for (at, from) in [(STEPS / 4, 0), (STEPS * 5 / 6, 3)] {
        steps.insert(at, Step::Compact(from, from + KEYS / 2));
    }
    for at in [STEPS * 3 / 4, STEPS / 2 + 10] {
        steps.insert(at, Step::Collect);
        // The compaction removes old versions, so GC finds their values as garbage.
        steps.insert(at, Step::Compact(0, KEYS));
    }
    for (at, end) in [(STEPS * 7 / 8, Step::Drop), (STEPS / 2, Step::Clear)] {
        let before = Step::Write(vec![chooser.change()], Durability::Batched);
        steps.splice(at..at, [Step::WriteBoth(chooser.change()), before, end, Step::Compact(0, KEYS)]);
    }
    let moving_parts = vec![Step::Compact(0, KEYS), Step::Collect];
    for (at, meanwhile) in [(STEPS * 2 / 3, moving_parts), (STEPS / 5, Vec::new())] {
        steps.insert(at, Step::Upload(chooser.key(), chooser.0.bytes(9_000), meanwhile));
    }
    steps.insert(STEPS - 2, Step::Move(chooser.key()));
    steps.insert(STEPS - 1, Step::Checkpoint(2));
    steps.insert(STEPS / 3, Step::Stop);
    steps.insert(STEPS / 4, Step::Checkpoint(1));
    steps.insert(STEPS * 2 / 3, Step::Close);
    steps.push(Step::Close);
    steps
}

/// Returns a script whose second write has the maximum number of operations. It overwrites each key many
/// times. So if the last operations are lost, the values are wrong.
pub fn longest_batch(seed: u64) -> Vec<Step> {
    let mut rng = TestRng(seed);
    let mut write = |changes: u64| {
        let change = |number| (key(number % KEYS), Some(rng.bytes(4)));
        Step::Write((0..changes).map(change).collect(), Durability::Sync)
    };
    vec![write(1), write(u64::from(u16::MAX)), write(1), Step::Flush, write(1), Step::Close]
}
