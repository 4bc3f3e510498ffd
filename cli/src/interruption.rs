//! Lets a command end in its own way after the first signal. The second signal ends the process.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};

use tokio::sync::Notify;

static IS_HANDLED: AtomicBool = AtomicBool::new(false);
static SIGNAL: AtomicU8 = AtomicU8::new(0);
static ARRIVED: LazyLock<Notify> = LazyLock::new(Notify::new);

/// From now on, the command looks at [`signal`], and ends soon after one.
pub fn handle() {
    IS_HANDLED.store(true, SeqCst);
}

/// Records a signal. Returns true if the command handles it.
pub fn is_left_to_command(signal: i32) -> bool {
    SIGNAL.store(u8::try_from(signal).unwrap_or_default(), SeqCst);
    ARRIVED.notify_waiters();
    IS_HANDLED.load(SeqCst)
}

/// Returns the number of the first signal.
pub fn signal() -> Option<u8> {
    Some(SIGNAL.load(SeqCst)).filter(|signal| *signal > 0)
}

/// Waits for the first signal.
pub async fn wait() {
    let arrived = ARRIVED.notified();
    if signal().is_none() {
        arrived.await;
    }
}
