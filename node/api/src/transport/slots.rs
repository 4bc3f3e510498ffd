//! Limit on the number of connections. Each connection needs a slot ([`ConnectionSlot`]). When all slots
//! are taken, a new connection replaces the one that has been idle longest.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicIsize, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A bounded number of slots for connections. Clones share them.
#[derive(Clone, Debug)]
pub struct ConnectionSlots(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    max: usize,
    /// A connection that was active within this time keeps its slot.
    idle_min: Duration,
    began: Instant,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    /// Number of the next connection. It is also the number of connections that got a slot so far.
    next: u64,
    refused: u64,
    by_number: BTreeMap<u64, Arc<SlotHolder>>,
}

/// Use of [`ConnectionSlots`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotStats {
    /// Connections that have a slot now.
    pub open: u64,
    /// Number of slots: the limit of `open`.
    pub max: u64,
    /// Connections that got a slot so far.
    pub accepted: u64,
    /// Connections that got no slot so far.
    pub refused: u64,
}

/// Connection that has a slot.
#[derive(Debug)]
struct SlotHolder {
    /// Number of [`Activity`] values that exist, minus that of [`Inactivity`] values. 0 or less: the connection is idle.
    activities: AtomicIsize,
    /// Number of requests that are not answered yet.
    requests: AtomicUsize,
    /// Time at which the connection became idle, in milliseconds since `began`.
    idle_since: AtomicU64,
    /// Cancelled when the connection must end.
    end_token: CancellationToken,
}

/// Slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    slots: ConnectionSlots,
    number: u64,
    holder: Arc<SlotHolder>,
}

/// Activity of a connection, such as a request. The connection is not idle until this value is dropped.
#[derive(Debug)]
pub struct Activity {
    slots: ConnectionSlots,
    holder: Arc<SlotHolder>,
    is_request: bool,
}

/// Cancels out one [`Activity`] until it is dropped.
#[derive(Debug)]
pub struct Inactivity(Arc<SlotHolder>);

impl Drop for Inactivity {
    fn drop(&mut self) {
        self.0.activities.fetch_add(1, Ordering::AcqRel);
    }
}

impl ConnectionSlots {
    /// Makes `max` slots. A connection that was active within `idle_min` keeps its slot.
    #[must_use]
    pub fn new(max: usize, idle_min: Duration) -> Self {
        Self(Arc::new(Inner { max, idle_min, began: Instant::now(), taken: Mutex::default() }))
    }

    /// Returns a slot for a new connection; its token is a child of `stop`. If all slots are taken, cancels
    /// the token of the connection that has been idle longest, and reuses its slot. Returns `None` if every
    /// connection was active within `idle_min`.
    #[must_use]
    pub fn enter(&self, stop: &CancellationToken) -> Option<ConnectionSlot> {
        let now = self.now();
        let mut taken = self.0.taken.lock();
        if taken.by_number.len() >= self.0.max {
            let idle =
                taken.by_number.iter().filter(|(_, holder)| holder.activities.load(Ordering::Acquire) <= 0);
            let idle_since =
                idle.map(|(number, holder)| (holder.idle_since.load(Ordering::Acquire), *number));
            let longest_idle = idle_since.min();
            let is_long_ago =
                |since: u64| u128::from(now.saturating_sub(since)) >= self.0.idle_min.as_millis();
            let Some((_, number)) = longest_idle.filter(|(since, _)| is_long_ago(*since)) else {
                taken.refused += 1;
                return None;
            };
            if let Some(holder) = taken.by_number.remove(&number) {
                holder.end_token.cancel();
            }
        }
        let end_token = stop.child_token();
        let holder = Arc::new(SlotHolder {
            activities: AtomicIsize::new(0),
            requests: AtomicUsize::new(0),
            idle_since: AtomicU64::new(now),
            end_token,
        });
        let number = taken.next;
        taken.next += 1;
        taken.by_number.insert(number, Arc::clone(&holder));
        Some(ConnectionSlot { slots: self.clone(), number, holder })
    }

    /// Returns how many connections have a slot, and how many got one or were refused so far.
    #[must_use]
    pub fn stats(&self) -> SlotStats {
        let taken = self.0.taken.lock();
        SlotStats {
            open: taken.by_number.len() as u64,
            max: self.0.max as u64,
            accepted: taken.next,
            refused: taken.refused,
        }
    }

    /// Returns the number of requests that were read and are not answered yet.
    pub(super) fn unanswered(&self) -> usize {
        let taken = self.0.taken.lock();
        taken.by_number.values().map(|holder| holder.requests.load(Ordering::Relaxed)).sum()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl ConnectionSlot {
    /// Returns the token that is cancelled when the connection must end.
    #[must_use]
    pub fn end_token(&self) -> &CancellationToken {
        &self.holder.end_token
    }

    /// Marks the connection as active until the result is dropped.
    #[must_use]
    pub fn begin_activity(&self) -> Activity {
        let is_request = false;
        self.begin(is_request)
    }

    /// Lets the connection be idle although a request is in progress, because this request may wait long.
    #[must_use]
    pub fn begin_inactivity(&self) -> Inactivity {
        self.holder.activities.fetch_sub(1, Ordering::AcqRel);
        Inactivity(Arc::clone(&self.holder))
    }

    /// Marks the connection as active until the result is dropped, when a request is answered.
    pub(super) fn begin_request(&self) -> Activity {
        let is_request = true;
        self.begin(is_request)
    }

    fn begin(&self, is_request: bool) -> Activity {
        self.holder.activities.fetch_add(1, Ordering::AcqRel);
        self.holder.requests.fetch_add(is_request.into(), Ordering::Relaxed);
        Activity { slots: self.slots.clone(), holder: Arc::clone(&self.holder), is_request }
    }

    /// Returns true if another connection has got this slot.
    pub(super) fn was_replaced(&self) -> bool {
        let taken = self.slots.0.taken.lock();
        !taken.by_number.contains_key(&self.number)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = self.slots.0.taken.lock();
        taken.by_number.remove(&self.number);
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        if self.is_request {
            self.holder.requests.fetch_sub(1, Ordering::Relaxed);
        }
        self.holder.idle_since.store(self.slots.now(), Ordering::Release);
        self.holder.activities.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn new_connection_replaces_the_one_that_was_idle_longest() {
        let (slots, stop) = (ConnectionSlots::new(3, Duration::from_secs(1)), CancellationToken::new());
        let [one, two, three] = [(); 3].map(|()| slots.enter(&stop).unwrap());
        assert!(slots.enter(&stop).is_none(), "all connections are too new to be replaced");
        advance(Duration::from_secs(5)).await;
        let busy = one.begin_activity();
        drop(two.begin_activity());
        let fourth = slots.enter(&stop).unwrap();
        assert!(
            three.end_token().is_cancelled()
                && !one.end_token().is_cancelled()
                && !two.end_token().is_cancelled()
        );
        // `fourth` has replaced `three`, so this drop frees no slot.
        drop(three);
        assert!(slots.enter(&stop).is_none(), "one is active, the others were active less than a second ago");
        assert_eq!(slots.stats(), SlotStats { open: 3, max: 3, accepted: 4, refused: 2 });
        drop(busy);
        drop(fourth);
        assert_eq!(slots.stats().open, 2);
        assert!(slots.enter(&stop).is_some());
        stop.cancel();
        assert!(one.end_token().is_cancelled());
    }
}
