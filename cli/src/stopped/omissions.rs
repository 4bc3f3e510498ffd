//! Names what the answers of a stopped store leave out, and remembers it for the exit code.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use kv_api::ranges::{KeySpan, SpanSet};
use kv_lsm::keeping::object_of;
use kv_tools::offline::KeyLoss;

use crate::exit::Exit;
use crate::keys;
use crate::offline::{UNFINISHED_TRANSFER, uncommitted_write};
use crate::progress::message;

/// Values and intervals that were left out.
#[derive(Default)]
pub(super) struct Omissions(Mutex<NamedOmissions>);

#[derive(Default)]
struct NamedOmissions {
    intervals: SpanSet,
    uncommitted_keys: BTreeSet<Bytes>,
    exit: Option<Exit>,
}

impl Omissions {
    /// Returns the exit code; `None` if nothing was left out.
    pub(super) fn exit(&self) -> Option<Exit> {
        self.named().exit
    }

    /// Names a value that cannot be read.
    pub(super) fn add_value(&self, key: &[u8], why: &kv_api::KvError) {
        message(&format!("{}: skipped the value: {why}", keys::format(key)));
        let mut named = self.named();
        if matches!(why, kv_api::KvError::Corrupt(_)) {
            named.exit = Some(Exit::Corruption);
        }
        named.exit.get_or_insert(Exit::Error);
    }

    /// Names a key whose last write is left out, unless that was done.
    pub(super) fn add_uncommitted(&self, key: &Bytes) {
        let mut named = self.named();
        if named.uncommitted_keys.insert(key.clone()) {
            message(&uncommitted_write(key));
            named.exit.get_or_insert(Exit::Error);
        }
    }

    /// Says that the directory lacks the result of a transfer.
    pub(super) fn add_transfer(&self) {
        message(UNFINISHED_TRANSFER);
        self.named().exit.get_or_insert(Exit::Error);
    }

    /// Names a loss if it concerns these stored keys, and is new.
    pub(super) fn add_loss(&self, KeyLoss { keys, why, .. }: KeyLoss, read: &KeySpan) {
        let lost = KeySpan { from: keys.from, to: keys.to };
        let mut named = self.named();
        if lost.overlap(read).is_none_or(|concerned| named.intervals.covers(&concerned)) {
            return;
        }
        message(&format!("{} may be missing or outdated: {why}", describe(&lost)));
        named.intervals = named.intervals.with(&lost.into());
        named.exit = Some(Exit::Corruption);
    }

    fn named(&self) -> MutexGuard<'_, NamedOmissions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn describe(KeySpan { from, to }: &KeySpan) -> String {
    let bound = |key: &[u8]| match object_of(key) {
        Some(object) => format!("the old versions of '{}'", keys::format(&object)),
        None => format!("'{}'", keys::format(key)),
    };
    match to {
        None if from.is_empty() => "any key".into(),
        None => format!("the keys from {} on", bound(from)),
        Some(to) => {
            format!("the keys from {} to {}", bound(from), bound(to.strip_suffix(b"\0").unwrap_or(to)))
        }
    }
}
