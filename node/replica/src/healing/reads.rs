//! Decides whether a read that has failed waits for a round of repairs, and runs again.

use std::time::Duration;

use kv_api::KvError;
use kv_lsm::Store;
use kv_lsm::cold::names_missing_object;
use tokio::time::Instant;

use super::requests::Healing;

/// Number of rounds in a row that a read gives the same damage. Its copy may be displaced before the read runs.
const ROUNDS_MAX: u32 = 3;
/// Time after which a read that meets ever new damage ends. With its default deadline, the client can still ask another node.
const HEALING_TIME_MAX: Duration = Duration::from_secs(5);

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
    /// Returns the error for the client, unless a further round may help.
    pub(crate) fn check(&mut self, store: &Store, error: KvError) -> Result<(), KvError> {
        let why = match error {
            KvError::Corrupt(why) => why,
            KvError::Unavailable(why) if names_missing_object(&why) => why,
            other => return Err(other),
        };
        if why != self.damage {
            self.damage.clone_from(&why);
            self.rounds = 0;
        }
        let is_late = self.began.get_or_insert_with(Instant::now).elapsed() >= HEALING_TIME_MAX;
        match self.last_round {
            None | Some(Healing::Done) if self.rounds == 0 && is_late => {
                Err(KvError::Unavailable(format!("the read needs many copies from other nodes: {why}")))
            }
            None | Some(Healing::Done) if self.rounds < ROUNDS_MAX => Ok(()),
            // The client asks another node.
            Some(Healing::Delayed) => Err(KvError::Unavailable(format!("a repair waits for a scan: {why}"))),
            last if names_missing_object(&why) => Err(missing(store, last == Some(Healing::Alone), &why)),
            _ => Err(KvError::Corrupt(format!("no other node has sent a copy: {why}"))),
        }
    }

    /// Records the result of the round that has followed [`HealedRead::check`].
    pub(crate) fn note_round(&mut self, healing: Healing) {
        self.rounds += 1;
        self.last_round = Some(healing);
    }
}

/// Returns the error for a value in a missing object. It is lost for certain only if no disk and no member can return.
fn missing(store: &Store, is_alone: bool, why: &str) -> KvError {
    let why = format!("no other node has sent a copy: {why}");
    match &store.options().cold.disks {
        Some(disks) if disks.is_any_absent() => {
            KvError::Unavailable(format!("{why}; a value disk is absent, see `kvadmin disk list`"))
        }
        Some(_) if is_alone => KvError::Corrupt(why),
        _ => KvError::Unavailable(why),
    }
}
