//! Lets transactions that conflict take turns, so that none is refused for ever.
//!
//! A transaction that was refused several times has a *turn*, a random number. If it is refused again, the leader reserves
//! the key for it until its next write. Other writes with a condition on this key wait in order of arrival. A
//! transaction with a reservation never waits, so there is no deadlock. Reservations change the speed, not the result.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kv_api::erased::spawn;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

/// Time in which a transaction must send its next write.
const RESERVED_TIME: Duration = Duration::from_millis(100);
/// Maximum time that a write waits for reservations of others.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum number of reserved keys.
const KEYS_MAX: usize = 1_024;

/// Reservations of keys. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyReservations(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Queues of the reserved keys, by the hash of the key. Each has one permit.
    queues: BTreeMap<u64, Weak<Semaphore>>,
    /// Reservations between two writes of their transactions, by turn, each with a number of its own.
    held: BTreeMap<u64, (u64, KeyReservation)>,
    last_number: u64,
}

/// Right to write a key next. Ends when it is dropped.
#[derive(Debug)]
pub(super) struct KeyReservation {
    /// True if the transaction has read the key since it got the reservation.
    is_used: bool,
    _permit: OwnedSemaphorePermit,
}

impl KeyReservations {
    /// Waits until a write with conditions on these keys may go on. Keep the result until the write is applied.
    pub(super) async fn wait(&self, turn: Option<u64>, keys: &[Bytes]) -> Option<KeyReservation> {
        if keys.is_empty() {
            return None;
        }
        let queue = {
            let mut state = self.0.lock();
            if let Some((_, own)) = turn.and_then(|turn| state.held.remove(&turn)) {
                return Some(KeyReservation { is_used: true, ..own });
            }
            keys.iter().find_map(|key| state.queues.get(&xxh3_64(key))?.upgrade())?
        };
        let permit = timeout(WAIT_MAX, queue.acquire_owned()).await.ok()?.ok()?;
        turn.map(|_| KeyReservation { is_used: false, _permit: permit })
    }

    /// Reserves the key that has refused a write. `waited_for`: the result of [`KeyReservations::wait`] for this write.
    pub(super) fn reserve(&self, turn: u64, key: &[u8], waited_for: Option<KeyReservation>) {
        let mut state = self.0.lock();
        // A transaction keeps the place for which it has waited, but gets no second one before others.
        let waited_for = waited_for.filter(|reservation| !reservation.is_used);
        let Some(reservation) = waited_for.or_else(|| state.reserve_if_free(xxh3_64(key))) else { return };
        state.last_number += 1;
        let (number, turns) = (state.last_number, self.clone());
        state.held.insert(turn, (number, reservation));
        spawn(async move {
            sleep(RESERVED_TIME).await;
            let held = &mut turns.0.lock().held;
            if held.get(&turn).is_some_and(|(current, _)| *current == number) {
                held.remove(&turn);
            }
        });
    }
}

impl State {
    fn reserve_if_free(&mut self, key: u64) -> Option<KeyReservation> {
        if self.queues.len() >= KEYS_MAX {
            self.queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = match self.queues.get(&key).and_then(Weak::upgrade) {
            Some(queue) => queue,
            None if self.queues.len() >= KEYS_MAX => return None,
            None => Arc::new(Semaphore::new(1)),
        };
        self.queues.insert(key, Arc::downgrade(&queue));
        Some(KeyReservation { is_used: false, _permit: queue.try_acquire_owned().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    async fn waiting_time(turns: &KeyReservations, turn: Option<u64>, key: &str) -> Duration {
        let began = Instant::now();
        turns.wait(turn, &[Bytes::copy_from_slice(key.as_bytes())]).await;
        began.elapsed()
    }

    /// Catches: a client that dies with a reservation, and blocks its key; a transaction that waits for itself.
    #[tokio::test(start_paused = true)]
    async fn reservation_ends_with_the_next_write_or_after_its_time() {
        let turns = KeyReservations::default();
        turns.reserve(1, b"k", None);
        assert_eq!(waiting_time(&turns, None, "other").await, Duration::ZERO);
        assert_eq!(waiting_time(&turns, None, "k").await, RESERVED_TIME);
        turns.reserve(1, b"k", None);
        assert_eq!(waiting_time(&turns, Some(1), "k").await, Duration::ZERO);
        assert_eq!(waiting_time(&turns, Some(2), "k").await, Duration::ZERO);
    }

    /// Catches: a transaction that is refused again and again, and keeps its key from all others.
    #[tokio::test(start_paused = true)]
    async fn waiting_transaction_is_next() {
        let (turns, keys) = (KeyReservations::default(), [Bytes::from("k")]);
        turns.reserve(1, b"k", None);
        let first = async { turns.reserve(1, b"k", turns.wait(Some(1), &keys).await) };
        let (second, ()) = tokio::join!(biased; turns.wait(Some(2), &keys), first);
        turns.reserve(2, b"k", second);
        assert_eq!(turns.0.lock().held.keys().collect::<Vec<_>>(), [&2]);
    }

    #[tokio::test(start_paused = true)]
    async fn number_of_reserved_keys_is_limited() {
        let turns = KeyReservations::default();
        (0..=KEYS_MAX as u64).for_each(|turn| turns.reserve(turn, &turn.to_le_bytes(), None));
        assert_eq!(turns.0.lock().held.len(), KEYS_MAX);
        sleep(RESERVED_TIME * 2).await;
        turns.reserve(0, b"k", None);
        assert_eq!(turns.0.lock().queues.len(), 1);
    }
}
