//! Limits the parts that the uploads of a server send at a time.

use std::{collections::BTreeMap, sync::Arc};

use kv_api::ranges::GroupId;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use crate::Error;

/// Limit for the parts that several uploads send at a time. A short write waits behind all bytes that are on their way
/// to the log, so further parts wait here. Each group has its own limit, so one that is down delays no other.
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
    ) -> Result<OwnedSemaphorePermit, Error> {
        let bytes = self.bytes as usize;
        let new =
            || GroupWindow { main: Semaphore::new(bytes).into(), extra: Semaphore::new(bytes / 8).into() };
        let GroupWindow { main, extra } = self.groups.lock().entry(group).or_insert_with(new).clone();
        let needed = part_bytes.min(bytes) as u32;
        if let Ok(turn) = extra.try_acquire_many_owned(needed) {
            return Ok(turn);
        }
        let entering = timeout_at(until, main.acquire_many_owned(needed));
        entering.await.ok().and_then(Result::ok).ok_or_else(|| Error::Deadline {
            may_have_happened: false,
            last: "the parts of other uploads are still being stored".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn enter(window: &PartWindow, group: GroupId, bytes: usize) -> Option<OwnedSemaphorePermit> {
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
