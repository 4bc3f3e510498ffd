//! Remembers what the first pass of `undo` has shown. The user has agreed to nothing else.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use super::plan::UndoStep;

/// Maximum number of steps that are remembered. Each takes up to 60 bytes.
const STEPS_MAX: usize = 1 << 20;

/// Steps of the first pass that the second one has not reached yet.
#[derive(Default)]
pub(super) struct ShownSteps {
    /// Id of the version to copy, by the hash of the key; `None` for a delete.
    wanted: HashMap<u64, Option<u64>>,
    is_cut: bool,
}

impl ShownSteps {
    pub(super) fn add(&mut self, step: &UndoStep) {
        self.is_cut |= self.wanted.len() == STEPS_MAX;
        if !self.is_cut {
            self.wanted.insert(xxh3_64(&step.key), wanted_id(step));
        }
    }

    /// Returns false if the first pass had another step for this key, or none: its versions have changed since.
    pub(super) fn take(&mut self, step: &UndoStep) -> bool {
        self.wanted.remove(&xxh3_64(&step.key)).map_or(self.is_cut, |shown| shown == wanted_id(step))
    }

    /// Returns the number of keys that were to get a value, and have had no step since.
    pub(super) fn missed_copies(&self) -> u64 {
        self.wanted.values().flatten().count() as u64
    }
}

fn wanted_id(step: &UndoStep) -> Option<u64> {
    step.wanted.as_ref().map(|wanted| wanted.facts.id)
}
