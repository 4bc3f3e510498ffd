//! Decides whether a read that has failed waits for a round of repairs, and runs again.

use std::time::Duration;

use kv_api::KvError;
use kv_lsm::{Store, StoreError};
use tokio::time::Instant;

use super::losses::may_return;
use super::requests::Healing;

/// Number of rounds in a row that a read gives the same damage. Its copy may be displaced before the read runs.
const ROUNDS_MAX: u32 = 3;
/// Time after which a read that meets ever new damage ends. With its default deadline, the client can still ask another node.
const HEALING_TIME_MAX: Duration = Duration::from_secs(5);

/// Result of a read that a repair may help: the value, or the damage that the read has met.
pub(crate) type Healable<T> = Result<T, StoreError>;

/// Separates damage, which includes a bad sector and a lost object, from the errors that end a read.
pub(crate) fn healable<T>(read: Result<T, StoreError>) -> Result<Healable<T>, StoreError> {
    match read.map_err(StoreError::lost_as_damage) {
        Err(error) if !error.is_damage() => Err(error),
        found => Ok(found),
    }
}

/// The rounds of repairs for which one read has waited. Each round gets it past at least one lost value, of any number.
#[derive(Default)]
pub(crate) struct HealedRead {
    /// Time of the first failure.
    began: Option<Instant>,
    /// The last damage, and the number of rounds for it.
    damage: String,
    rounds: u32,
    last_round: Option<Healing>,
}

impl HealedRead {
    /// Returns the error for the client, unless a further round may help. It is [`KvError::Corrupt`] only if waiting cannot help.
    pub(crate) fn check(&mut self, store: &Store, damage: &StoreError) -> Result<(), KvError> {
        let why = damage.without_advice();
        if why != self.damage {
            self.damage.clone_from(&why);
            self.rounds = 0;
        }
        let is_late = self.began.get_or_insert_with(Instant::now).elapsed() >= HEALING_TIME_MAX;
        match self.last_round {
            // The client asks another node.
            Some(Healing::Delayed) => Err(KvError::unavailable(format!("a repair waits for a scan: {why}"))),
            Some(Healing::Alone) => Err(without_copy(store, Healing::Alone, damage)),
            Some(healing) if self.rounds >= ROUNDS_MAX => Err(without_copy(store, healing, damage)),
            _ if self.rounds == 0 && is_late => {
                Err(KvError::unavailable(format!("the read needs many copies from other nodes: {why}")))
            }
            _ => Ok(()),
        }
    }

    /// Records the result of the round that has followed [`HealedRead::check`].
    pub(crate) fn note_round(&mut self, healing: Healing) {
        self.rounds += 1;
        self.last_round = Some(healing);
    }
}

/// Returns the error for a read that the last round, with this result, has not helped.
fn without_copy(store: &Store, healing: Healing, damage: &StoreError) -> KvError {
    const NO_COPY: &str = "no other node has sent a copy";
    let passing =
        |reason: &str| KvError::unavailable(format!("{NO_COPY}: {}; {reason}", damage.without_advice()));
    match healing {
        _ if may_return(store, damage) => passing("a value disk is absent, see `kvadmin disk list`"),
        Healing::Unsure => {
            passing("a node that does not answer, or lacks a disk, may have it: see `kvadmin cluster health`")
        }
        // The copies of a lost disk displace each other.
        Healing::Done if damage.is_missing_object() => passing("it is safe to retry"),
        _ => KvError::corrupt(format!("{NO_COPY}: {damage}")),
    }
}
