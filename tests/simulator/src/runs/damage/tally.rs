//! Numbers of the events of a run, by which a test sees that each case was reached.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// Numbers of events, by name. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Tally(Arc<Mutex<BTreeMap<String, u64>>>);

impl Tally {
    pub fn add(&self, event: &str, count: u64) {
        *self.0.lock().entry(event.to_owned()).or_default() += count;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> = self.0.lock().iter().map(|(event, count)| format!("{event}={count}")).collect();
        f.write_str(&counts.join(" "))
    }
}
