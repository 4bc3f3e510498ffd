//! Limits the parts that the uploads of a server send at a time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv_api::ranges::GroupId;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use crate::Error;

/// Time that a part may take longer than the fastest one, before its group counts as congested.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(50);
/// The fastest part counts in its own period, and in the next one. The leader may move to a distant site.
const PERIOD: Duration = Duration::from_secs(60);

/// Limit for the parts that several uploads send at a time. A short write waits behind all bytes that are on their way
/// to the log, so further parts wait here. Each group has its own limit, so one that is down delays no other.
///
/// The windows of all servers add up at the leader. So a window is half as wide while its group is congested.
#[derive(Clone, Debug)]
pub struct PartWindow {
    groups: Arc<Mutex<BTreeMap<GroupId, GroupWindow>>>,
    bytes: u32,
}

/// Free bytes in the window of one group.
#[derive(Clone, Debug)]
struct GroupWindow {
    main: Arc<Semaphore>,
    /// For the short parts of slow clients. In `main`, each of them would take the place of a whole part.
    extra: Arc<Semaphore>,
    latency: Arc<Mutex<PartLatency>>,
}

/// Times that the stored parts of one group have taken.
#[derive(Debug)]
struct PartLatency {
    last: Duration,
    period_start: Instant,
    /// Includes the round trip, so a distant leader does not count as congested.
    min: Duration,
    previous_min: Duration,
}

impl PartLatency {
    fn new() -> Self {
        Self {
            last: Duration::ZERO,
            period_start: Instant::now(),
            min: Duration::MAX,
            previous_min: Duration::MAX,
        }
    }

    fn record(&mut self, time: Duration) {
        if self.period_start.elapsed() >= PERIOD {
            *self = Self { previous_min: self.min, ..Self::new() };
        }
        self.last = time;
        self.min = self.min.min(time);
    }

    fn is_congested(&self) -> bool {
        self.last.saturating_sub(self.min.min(self.previous_min)) > QUEUE_DELAY_MAX
    }
}

/// Place of a part in a window.
pub(super) struct WindowPermit {
    _bytes: OwnedSemaphorePermit,
    entered: Instant,
    latency: Arc<Mutex<PartLatency>>,
}

impl WindowPermit {
    /// Frees the place of a part that is stored. For a failed part, drop the permit: its time says nothing about queues.
    pub(super) fn complete(self) {
        self.latency.lock().record(self.entered.elapsed());
    }
}

impl PartWindow {
    /// Returns a window of this many bytes, and an eighth more for short parts. A longer part is sent alone.
    #[must_use]
    pub fn new(bytes: u32) -> Self {
        Self { groups: Arc::default(), bytes: bytes.clamp(1, 1 << 28) }
    }

    pub(super) async fn enter(
        self,
        group: GroupId,
        part_bytes: usize,
        until: Instant,
    ) -> Result<WindowPermit, Error> {
        let bytes = self.bytes as usize;
        let new = || GroupWindow {
            main: Semaphore::new(bytes).into(),
            extra: Semaphore::new(bytes / 8).into(),
            latency: Arc::new(Mutex::new(PartLatency::new())),
        };
        let GroupWindow { main, extra, latency } =
            self.groups.lock().entry(group).or_insert_with(new).clone();
        let weight = if latency.lock().is_congested() { 2 } else { 1 };
        let permit = |_bytes| WindowPermit { _bytes, entered: Instant::now(), latency };
        if let Ok(taken) = extra.try_acquire_many_owned(part_bytes.min(bytes) as u32) {
            return Ok(permit(taken));
        }
        let entering = timeout_at(until, main.acquire_many_owned((weight * part_bytes).min(bytes) as u32));
        entering.await.ok().and_then(Result::ok).map(permit).ok_or_else(|| Error::Deadline {
            may_have_happened: false,
            last: "the parts of other uploads are still being stored".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn enter(window: &PartWindow, group: GroupId, bytes: usize) -> Option<WindowPermit> {
        window.clone().enter(group, bytes, Instant::now() + Duration::from_secs(1)).await.ok()
    }

    /// Catches: parts for a group that is down, which keep the uploads of all other groups waiting.
    #[tokio::test(start_paused = true)]
    async fn full_window_delays_only_the_parts_of_its_group() {
        let window = PartWindow::new(10);
        let _stuck = enter(&window, 1, 10).await.unwrap();
        assert!(enter(&window, 1, 10).await.is_none());
        assert!(enter(&window, 2, 10).await.is_some());
    }

    async fn store_part(window: &PartWindow, time: Duration) {
        let part = enter(window, 1, 40).await.unwrap();
        tokio::time::advance(time).await;
        part.complete();
    }

    async fn has_two_places(window: &PartWindow) -> bool {
        let _first = enter(window, 1, 40).await.unwrap();
        window.clone().enter(1, 40, Instant::now()).await.is_ok()
    }

    /// Catches: short writes that wait behind the full windows of all servers; a narrow window for a distant leader, or
    /// after a part that was not stored.
    #[tokio::test(start_paused = true)]
    async fn window_is_half_as_wide_while_parts_queue_up() {
        let window = PartWindow::new(80);
        for (part_ms, is_wide) in [(300, true), (350, true), (351, false), (320, true)] {
            store_part(&window, Duration::from_millis(part_ms)).await;
            assert_eq!(has_two_places(&window).await, is_wide, "after a part of {part_ms} ms");
        }
    }

    /// Catches: a window that stays narrow after the leader has moved far away; a lasting queue that soon counts as normal.
    #[tokio::test(start_paused = true)]
    async fn fastest_part_is_forgotten_after_two_periods() {
        let window = PartWindow::new(80);
        store_part(&window, Duration::ZERO).await;
        for half_periods in 1..=5 {
            store_part(&window, PERIOD / 2).await;
            assert_eq!(has_two_places(&window).await, half_periods >= 4, "after {half_periods} half periods");
        }
    }

    /// Catches: slow uploads that halve the rate of fast ones; short parts without a limit.
    #[tokio::test(start_paused = true)]
    async fn few_short_parts_leave_the_window_to_whole_ones() {
        let window = PartWindow::new(80);
        let mut turns = Vec::new();
        for bytes in [5, 5, 40, 40, 5] {
            turns.push(enter(&window, 1, bytes).await);
        }
        assert_eq!(Vec::from_iter(turns.iter().map(Option::is_some)), [true, true, true, true, false]);
    }
}
