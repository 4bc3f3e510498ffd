//! Things that the node keeps for clients between their requests, and the times after which it gives them up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kv_api::transport::{ConnectionWatch, ReplyMemory};
use parking_lot::Mutex;

/// Bounds of [`Leases`].
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseLimits {
    /// Maximum number of leases. A further one ends the one that has been idle for longest.
    pub(super) count_max: usize,
    /// Maximum time between two requests.
    pub(super) idle_max: Duration,
    /// Maximum time between the end of the connection and the next request. Shorter, because most of these
    /// clients have stopped, and do not reconnect.
    pub(super) lost_max: Duration,
}

/// Values that clients use again, by name. Each is dropped outside of the lock, because that may delete files.
#[derive(Debug)]
pub(super) struct Leases<K, V> {
    limits: LeaseLimits,
    open: Mutex<BTreeMap<K, (V, LastUse)>>,
}

#[derive(Debug)]
struct LastUse {
    time: Instant,
    /// Connection of the last request.
    connection: ConnectionWatch,
    /// Time at which [`LastUse::is_over`] first saw that the connection had ended.
    lost: Option<Instant>,
}

impl LastUse {
    fn by(request: &ReplyMemory) -> Self {
        Self { time: Instant::now(), connection: request.connection(), lost: None }
    }

    /// Returns true if the client probably does not return.
    fn is_over(&mut self, now: Instant, limits: LeaseLimits) -> bool {
        if self.connection.has_ended() {
            self.lost.get_or_insert(now);
        }
        let is_lost = self.lost.is_some_and(|lost| now.saturating_duration_since(lost) >= limits.lost_max);
        is_lost || now.saturating_duration_since(self.time) >= limits.idle_max
    }
}

impl<K: Ord + Clone, V: Clone> Leases<K, V> {
    pub(super) fn new(limits: LeaseLimits) -> Self {
        Self { limits, open: Mutex::default() }
    }

    /// Keeps a value for the client that gets the reply to `request`.
    pub(super) fn insert(&self, name: K, value: V, request: &ReplyMemory) {
        let mut open = self.open.lock();
        let mut ended = open.remove(&name);
        if open.len() >= self.limits.count_max {
            let longest_idle =
                open.iter().min_by_key(|(_, (_, used))| used.time).map(|(name, _)| name.clone());
            ended = longest_idle.and_then(|name| open.remove(&name));
        }
        open.insert(name, (value, LastUse::by(request)));
        drop(open);
        drop(ended);
    }

    /// Returns a value, and extends its lease.
    pub(super) fn renew(&self, name: &K, request: &ReplyMemory) -> Option<V> {
        let mut open = self.open.lock();
        let (value, used) = open.get_mut(name)?;
        *used = LastUse::by(request);
        Some(value.clone())
    }

    pub(super) fn remove(&self, name: &K) {
        let ended = self.open.lock().remove(name);
        drop(ended);
    }

    pub(super) fn count(&self) -> usize {
        self.open.lock().len()
    }

    /// Returns the values that have had no request for this time.
    pub(super) fn idle_for(&self, time: Duration, now: Instant) -> Vec<V> {
        let open = self.open.lock();
        let idle = open.values().filter(|(_, used)| now.saturating_duration_since(used.time) >= time);
        idle.map(|(value, _)| value.clone()).collect()
    }

    /// Ends the leases of clients that probably do not return. Call this at short intervals.
    pub(super) fn expire(&self, now: Instant) {
        let is_over = |_: &K, (_, used): &mut (V, LastUse)| used.is_over(now, self.limits);
        let ended: Vec<_> = self.open.lock().extract_if(.., is_over).collect();
        drop(ended);
    }

    /// Ends the leases for which `must_end` returns true. It runs outside of the lock.
    pub(super) fn end_if(&self, must_end: impl Fn(&V) -> bool) {
        let open: Vec<_> =
            self.open.lock().iter().map(|(name, (value, _))| (name.clone(), value.clone())).collect();
        open.iter().filter(|(_, value)| must_end(value)).for_each(|(name, _)| self.remove(name));
    }
}

#[cfg(test)]
mod tests {
    use kv_api::transport::ByteBudget;

    use super::*;

    const LIMITS: LeaseLimits =
        LeaseLimits { count_max: 2, idle_max: Duration::from_secs(60), lost_max: Duration::from_secs(10) };

    /// Catches: files that stay for a client that has stopped; a client that loses its lease while it reconnects.
    #[test]
    fn lease_ends_sooner_after_its_connection() {
        let account = ByteBudget::new(1 << 20).account();
        let mut used = LastUse { connection: account.watch(), ..LastUse::by(&ReplyMemory::default()) };
        let began = used.time;
        let mut is_over = |seconds| used.is_over(began + Duration::from_secs(seconds), LIMITS);
        assert_eq!([is_over(59), is_over(60)], [false, true]);
        drop(account);
        assert_eq!([is_over(20), is_over(29), is_over(30)], [false, false, true]);
    }

    /// Catches: leases without a bound; the end of one that is in use instead of an idle one.
    #[test]
    fn further_lease_ends_the_one_that_is_idle_for_longest() {
        let (leases, request) = (Leases::new(LIMITS), ReplyMemory::default());
        ["used", "idle", "idle"].into_iter().for_each(|name| leases.insert(name, (), &request));
        leases.open.lock().get_mut("used").unwrap().1.time += Duration::from_secs(1);
        leases.insert("further", (), &request);
        assert_eq!(leases.open.lock().keys().copied().collect::<Vec<_>>(), ["further", "used"]);
        leases.expire(Instant::now() + 2 * LIMITS.idle_max);
        assert_eq!(leases.count(), 0);
    }
}
