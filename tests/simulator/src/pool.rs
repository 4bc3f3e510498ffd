//! The pool for blocking work. Such work takes no time, unless a scenario delays it, so that other tasks overtake it.

use std::cell::RefCell;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_api::blocking::{WorkStage, delay_blocking_work};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::rng::Rng;

thread_local! {
    static POOL: RefCell<SlowPool> = RefCell::default();
}

/// Delays of the blocking work of all nodes.
#[derive(Default)]
pub struct SlowPool {
    /// Chooses random delays; `None`: there are none.
    rng: Option<Rng>,
    traps: Vec<Trap>,
}

struct Trap {
    function: &'static str,
    stage: WorkStage,
    reached: CancellationToken,
    released: CancellationToken,
}

/// Holds up one piece of work until this is dropped.
pub struct HeldWork {
    reached: CancellationToken,
    _release: DropGuard,
}

impl SlowPool {
    /// Begins or ends random delays.
    pub fn delay_at_random(rng: Option<Rng>) {
        Self::change(|pool| pool.rng = rng);
    }

    /// Holds up the next work of this function of the node, such as `cleaner::clean`.
    pub fn hold(function: &'static str, stage: WorkStage) -> HeldWork {
        let (reached, released) = (CancellationToken::new(), CancellationToken::new());
        let held = HeldWork { reached: reached.clone(), _release: released.clone().drop_guard() };
        Self::change(|pool| pool.traps.push(Trap { function, stage, reached, released }));
        held
    }

    fn change(change: impl FnOnce(&mut Self)) {
        POOL.with_borrow_mut(change);
        delay_blocking_work(|work, stage| POOL.with_borrow_mut(|pool| pool.delay(work, stage)));
    }

    fn delay(&mut self, work: &str, stage: WorkStage) -> Option<BoxFuture<'static, ()>> {
        if let Some(at) =
            self.traps.iter().position(|trap| trap.stage == stage && work.contains(trap.function))
        {
            let trap = self.traps.remove(at);
            trap.reached.cancel();
            return Some(trap.released.cancelled_owned().boxed());
        }
        let rng = self.rng.as_ref().filter(|rng| rng.one_in(8))?;
        Some(sleep(rng.millis(if rng.one_in(10) { 50..500 } else { 1..20 })).boxed())
    }
}

impl HeldWork {
    /// Waits until the work is held up.
    pub async fn reached(&self) {
        self.reached.cancelled().await;
    }
}
