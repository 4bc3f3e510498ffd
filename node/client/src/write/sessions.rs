//! Sessions of one connection. Each write in progress has a session of its own.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use kv_api::once::{SessionGrant, WriteId};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Time without a write after which a session may have expired: half of the time for which nodes keep it.
const STALE_TIME: Duration = Duration::from_secs(1_800);
/// Start of the id of a session that was issued without a log time.
const NO_TIME: [u8; 4] = [0; 4];

/// Sessions that a node has issued with a connection.
pub(crate) struct SessionPool {
    /// One permit for each session that may be in use.
    permits: Arc<Semaphore>,
    state: Mutex<PoolState>,
}

struct PoolState {
    grant: SessionGrant,
    granted_at: Instant,
    /// Number of sessions that were made from the grant. At most the number of permits.
    made: u16,
    /// Last write of each session that is not in use, and when it began. The last used session comes last.
    free: Vec<(WriteId, Instant)>,
}

/// A session in use by one write. Returns to its pool when it is dropped.
pub(crate) struct SessionLease {
    pub(crate) id: WriteId,
    /// True if the session may have expired.
    pub(crate) is_stale: bool,
    began: Instant,
    /// `None`: the session is dead.
    pool: Option<Arc<SessionPool>>,
    _permit: OwnedSemaphorePermit,
}

impl SessionPool {
    pub(crate) fn new(grant: SessionGrant, sessions_max: usize) -> Arc<Self> {
        let state = PoolState { grant, granted_at: Instant::now(), made: 0, free: Vec::new() };
        Arc::new(Self { permits: Arc::new(Semaphore::new(sessions_max)), state: Mutex::new(state) })
    }

    /// Waits for a free session, and numbers its next write. `by_clock`: the number comes from the clock, so that a copy
    /// of this process uses another one.
    pub(crate) async fn take(self: &Arc<Self>, by_clock: bool) -> Option<SessionLease> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let mut state = self.state.lock();
        let (last, used) = state.free.pop().unwrap_or_else(|| {
            let session = state.grant.session(state.made);
            state.made += 1;
            (WriteId { session, number: 0 }, state.granted_at)
        });
        let clock = by_clock.then(SystemTime::now).and_then(|now| now.duration_since(UNIX_EPOCH).ok());
        let nanos = clock.and_then(|clock| u64::try_from(clock.as_nanos()).ok()).unwrap_or(0);
        let (id, began) = (WriteId { number: nanos.max(last.number + 1), ..last }, Instant::now());
        let is_stale = began - used > STALE_TIME || id.session.starts_with(&NO_TIME);
        Some(SessionLease { id, is_stale, began, pool: Some(Arc::clone(self)), _permit: permit })
    }

    /// Replaces the free sessions, after one has expired.
    pub(crate) fn renew(&self, grant: SessionGrant) {
        *self.state.lock() = PoolState { grant, granted_at: Instant::now(), made: 0, free: Vec::new() };
    }
}

impl SessionLease {
    /// Drops a session that has expired.
    pub(crate) fn discard(mut self) {
        self.pool = None;
    }
}

impl Drop for SessionLease {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.state.lock().free.push((self.id, self.began));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// Catches: two writes at a time in one session, of which the node would take one for overtaken.
    #[tokio::test(start_paused = true)]
    async fn each_write_has_a_session_of_its_own_and_a_higher_number() {
        let pool = SessionPool::new(SessionGrant { issued: 7, random: [1; 8] }, 2);
        let take = || pool.take(false).now_or_never().flatten();
        let (first, second) = (take().unwrap(), take().unwrap());
        assert_ne!(first.id.session, second.id.session);
        assert!(take().is_none());
        let id = first.id;
        drop(first);
        let third = take().unwrap();
        assert_eq!((third.id, third.is_stale), (WriteId { number: 2, ..id }, false));
        third.discard();
        tokio::time::sleep(STALE_TIME * 2).await;
        let fourth = take().unwrap();
        assert!(fourth.is_stale && ![id.session, second.id.session].contains(&fourth.id.session));
    }
}
