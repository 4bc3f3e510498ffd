//! Clock of the runs with real threads.

use std::sync::Arc;
use std::time::Duration;

use kv_vfs::{Clock, ManualClock, SystemClock};

/// Clock with a manual wall time. Its monotonic time also advances on its own, for real threads.
#[derive(Debug)]
pub struct Watch {
    pub manual: Arc<ManualClock>,
    pub system: SystemClock,
}

impl Clock for Watch {
    fn unix_ms(&self) -> u64 {
        self.manual.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        self.manual.monotonic() + self.system.monotonic()
    }

    fn since_boot(&self) -> Duration {
        self.manual.monotonic()
    }

    fn boot_id(&self) -> Option<u128> {
        self.manual.boot_id()
    }
}
