//! Limit on the number of connections. Each connection needs a slot ([`ConnectionSlot`]). When all slots
//! are taken, a new connection replaces the one that has been idle longest. A listener takes the first slot of a
//! connection from an `Entrance`, which gives new connections time to send their request.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Time for which an [`Entrance`] replaces no connection that has not been answered yet. Also the maximum time for which
/// the entrance waits for such connections. It is shorter than the 2 s in which clients and nodes expect a welcome.
const PATIENCE: Duration = Duration::from_secs(1);
/// Time for which an [`Entrance`] replaces no connection at all, so that a request that has arrived is read.
const REPLACE_AFTER_MIN: Duration = Duration::from_millis(10);
/// Interval at which a full [`Entrance`] looks for a slot.
const ENTRANCE_INTERVAL: Duration = Duration::from_millis(2);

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
    /// Connections that got no slot so far, or lost it before their first answer.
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
    /// True if the connection has its slot from an [`Entrance`], and has not been answered yet.
    is_new: AtomicBool,
    /// Cancelled when the connection must end.
    end_token: CancellationToken,
}

impl Taken {
    /// Returns the idle time and the number of the connection that has been idle longest. It must have been idle for
    /// `idle_min`, or for `new_min` if it is new.
    fn longest_idle(&self, now: u64, idle_min: Duration, new_min: Duration) -> Option<(Duration, u64)> {
        let idle = self.by_number.iter().filter_map(|(number, holder)| {
            let time = Duration::from_millis(now.saturating_sub(holder.idle_since.load(Ordering::Acquire)));
            let time_min = if holder.is_new.load(Ordering::Relaxed) { new_min } else { idle_min };
            (holder.activities.load(Ordering::Acquire) <= 0 && time >= time_min).then_some((time, *number))
        });
        idle.min_by_key(|(time, _)| std::cmp::Reverse(*time))
    }

    /// Ends a connection, and frees its slot.
    fn replace(&mut self, number: u64) {
        let Some(holder) = self.by_number.remove(&number) else { return };
        holder.end_token.cancel();
        if holder.is_new.load(Ordering::Relaxed) {
            self.count_refusal();
        }
    }

    fn count_refusal(&mut self) {
        self.refused += 1;
        // Ever more rarely, so that a flood of connections does not flood the log.
        if self.refused.is_power_of_two() {
            tracing::warn!(
                "too many connections of one kind: {} refused since start; see the metric \
                 kvnode_connections_refused_total and the setting limits.connections_max",
                self.refused
            );
        }
    }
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
        let (now, idle_min) = (self.now(), self.0.idle_min);
        let mut taken = self.0.taken.lock();
        if taken.by_number.len() >= self.0.max {
            let Some((_, number)) = taken.longest_idle(now, idle_min, idle_min) else {
                taken.count_refusal();
                return None;
            };
            taken.replace(number);
        }
        let is_new = false;
        Some(self.insert(&mut taken, stop, is_new))
    }

    fn insert(&self, taken: &mut Taken, stop: &CancellationToken, is_new: bool) -> ConnectionSlot {
        let end_token = stop.child_token();
        let holder = Arc::new(SlotHolder {
            activities: AtomicIsize::new(0),
            requests: AtomicUsize::new(0),
            idle_since: AtomicU64::new(self.now()),
            is_new: AtomicBool::new(is_new),
            end_token,
        });
        let number = taken.next;
        taken.next += 1;
        taken.by_number.insert(number, Arc::clone(&holder));
        ConnectionSlot { slots: self.clone(), number, holder }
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

    /// Returns the idle time and the number of the connection that an [`Entrance`] would replace.
    fn replaceable(&self, new_min: Duration) -> Option<(Duration, u64)> {
        self.0.taken.lock().longest_idle(self.now(), self.0.idle_min.max(REPLACE_AFTER_MIN), new_min)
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

/// Gives slots to the connections of a listener, in the order in which it accepts them.
///
/// If all slots are taken, the listener waits, and further connections stay in the backlog of the system. So a burst of
/// connections is answered one after the other, instead of each replacing an earlier one. If slots stay scarce for a second,
/// new connections are replaced, too. So a flood of silent connections keeps no other connection out.
#[doc(hidden)]
#[derive(Debug)]
pub struct Entrance {
    own: ConnectionSlots,
    /// Slots that most connections move to. New connections may use those that are free or idle.
    next: Option<ConnectionSlots>,
    /// First and last time of the latest shortage of slots. A shortage ends after `PATIENCE` with enough slots.
    shortage: Option<Range<Instant>>,
}

impl Entrance {
    /// Returns an entrance to the slots `own`. It exceeds their number by as many as are free in `next`.
    #[must_use]
    pub fn new(own: ConnectionSlots, next: Option<ConnectionSlots>) -> Self {
        Self { own, next, shortage: None }
    }

    /// Waits for a slot; its token is a child of `stop`. Call [`ConnectionSlot::note_answer`] when the connection is
    /// answered.
    pub async fn enter(&mut self, stop: &CancellationToken) -> ConnectionSlot {
        while !self.has_free_slot() && !self.replace_one() {
            sleep(ENTRANCE_INTERVAL).await;
        }
        let is_new = true;
        self.own.insert(&mut self.own.0.taken.lock(), stop, is_new)
    }

    fn all(&self) -> impl Iterator<Item = &ConnectionSlots> {
        std::iter::once(&self.own).chain(&self.next)
    }

    fn has_free_slot(&self) -> bool {
        // `own` is counted first, so a connection that moves meanwhile is never missed.
        let sum = |(open, max), stats: SlotStats| (open + stats.open, max + stats.max);
        let (open, max) = self.all().map(ConnectionSlots::stats).fold((0, 0), sum);
        open < max
    }

    /// Ends the connection that has been idle longest. Returns false if none may be replaced yet.
    fn replace_one(&mut self) -> bool {
        let now = Instant::now();
        let ongoing = self.shortage.take().filter(|shortage| now - shortage.end < PATIENCE);
        let since = ongoing.map_or(now, |shortage| shortage.start);
        self.shortage = Some(since..now);
        let new_min = if now - since < PATIENCE { PATIENCE } else { REPLACE_AFTER_MIN };
        let candidates = self.all().filter_map(|slots| Some((slots.replaceable(new_min)?, slots)));
        let Some(((_, number), slots)) = candidates.max_by_key(|((time, _), _)| *time) else { return false };
        slots.0.taken.lock().replace(number);
        true
    }
}

impl ConnectionSlot {
    /// Records that the connection is answered. An [`Entrance`] then no longer waits for it.
    #[doc(hidden)]
    pub fn note_answer(&self) {
        self.holder.idle_since.store(self.slots.now(), Ordering::Release);
        self.holder.is_new.store(false, Ordering::Relaxed);
    }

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
