//! Model of keys and values: the states that a crash may leave.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::crash::Known;

/// All keys with their values.
pub type Contents = BTreeMap<Bytes, Bytes>;

/// States that a crash may leave, according to the writes so far.
#[derive(Clone, Debug)]
pub struct KeyModel {
    /// Contents after each write, in the order of the log. Begins with the oldest state that a crash may
    /// leave. The last write may have failed. Never empty.
    states: Vec<Contents>,
}

impl Default for KeyModel {
    fn default() -> Self {
        Self { states: vec![Contents::new()] }
    }
}

impl Known for KeyModel {
    fn under_way(&self, note: &mut dyn FnMut(&str)) {
        if self.states.len() > 1 {
            note("a write");
        }
    }
}

impl KeyModel {
    /// Returns the state after all writes.
    #[must_use]
    pub fn last(&self) -> &Contents {
        &self.states[self.states.len() - 1]
    }

    /// Returns the values that a crash may leave in a key.
    pub fn values_of(&self, key: &Bytes) -> impl Iterator<Item = &Bytes> {
        self.states.iter().filter_map(|state| state.get(key))
    }

    /// Records the start of a write. From then on, a crash may leave the whole write or nothing of it.
    pub fn begin(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        let mut next = self.last().clone();
        for (key, value) in changes {
            match value {
                Some(value) => next.insert(key.clone(), value.clone()),
                None => next.remove(key),
            };
        }
        self.states.push(next);
    }

    /// Records that all writes so far are durable.
    pub fn acknowledge(&mut self) {
        self.states.drain(..self.states.len() - 1);
    }

    /// Returns true if these contents are one of the states. From then on, only this state is allowed,
    /// because a reader has seen it.
    pub fn accept(&mut self, contents: &Contents) -> bool {
        let Some(at) = self.states.iter().rposition(|state| state == contents) else { return false };
        self.states = vec![self.states.swap_remove(at)];
        true
    }

    /// Returns true if these contents are one of the states.
    #[must_use]
    pub fn allows(&self, contents: &Contents) -> bool {
        self.states.contains(contents)
    }

    /// Describes how contents differ from the most similar state that is allowed.
    #[must_use]
    pub fn explain(&self, contents: &Contents) -> String {
        let differences = |state: &Contents| {
            let keys = state.keys().chain(contents.keys());
            let mut keys: Vec<_> = keys.filter(|key| state.get(*key) != contents.get(*key)).collect();
            keys.sort();
            keys.dedup();
            let show = |value: Option<&Bytes>| {
                value.map_or("nothing".to_string(), |value| {
                    format!("{} bytes {:02x?}..", value.len(), &value[..value.len().min(8)])
                })
            };
            let line = |key: &Bytes| {
                let (expected, found) = (show(state.get(key)), show(contents.get(key)));
                format!("  {key:?}: {expected} expected, {found} found\n")
            };
            keys.into_iter().map(line).collect::<Vec<_>>()
        };
        let nearest = self.states.iter().map(differences).min_by_key(Vec::len).unwrap_or_default();
        format!("{} states are allowed; the nearest differs in:\n{}", self.states.len(), nearest.concat())
    }
}
