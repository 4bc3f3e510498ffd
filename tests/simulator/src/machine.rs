//! Simulated clocks and random numbers of the whole process. Replaces the functions of the C library that ask
//! the kernel for them.
//!
//! All clocks read one counter. If no event is ready, `epoll_wait` adds its timeout to the counter instead of
//! waiting. This works for the node, tokio and all their libraries without a change to them. One process is
//! one simulation, on one thread. Until [`take_over`], the functions ask the kernel, so that a program can also run
//! ordinary tests.
#![expect(unsafe_code, reason = "stands in for functions of the C library")]

use std::ffi::{c_int, c_uint, c_void};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use libc::{CLOCK_REALTIME, SYS_clock_gettime, SYS_epoll_pwait, SYS_getrandom, alarm, syscall, timespec};

/// 2026-01-01, in seconds since 1970.
const EPOCH_S: u64 = 1_767_225_600;
/// Start value of the monotonic clock. Not 0, because libraries subtract durations from the current time.
const START_NS: u64 = 1_000_000_000_000;

static IS_SIMULATED: AtomicBool = AtomicBool::new(false);
static NOW_NS: AtomicU64 = AtomicU64::new(START_NS);
static RANDOM: AtomicU64 = AtomicU64::new(0);

/// Simulates time and random numbers from now on.
pub fn take_over() {
    IS_SIMULATED.store(true, Ordering::Relaxed);
}

fn is_simulated() -> bool {
    IS_SIMULATED.load(Ordering::Relaxed)
}

/// Seeds the random numbers that `getrandom` returns.
pub fn seed(seed: u64) {
    RANDOM.store(seed, Ordering::Relaxed);
}

/// Makes the kernel end the process after this much real time. Without it, a simulation whose time stands
/// still would never end.
pub fn end_after(real: Duration) {
    // SAFETY: takes a number and sets a timer of the process.
    unsafe { alarm(real.as_secs() as c_uint) };
}

/// Time since the simulation began.
pub fn now() -> Duration {
    Duration::from_nanos(NOW_NS.load(Ordering::Relaxed) - START_NS)
}

/// Advances the simulated time, for code that blocks the only thread.
pub fn advance(time: Duration) {
    NOW_NS.fetch_add(u64::try_from(time.as_nanos()).unwrap_or_default(), Ordering::Relaxed);
}

#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, time: *mut timespec) -> c_int {
    if !is_simulated() {
        // SAFETY: the arguments are those of the caller, for the system call that the C function makes.
        return unsafe { syscall(SYS_clock_gettime, clock, time) } as c_int;
    }
    let now = NOW_NS.load(Ordering::Relaxed);
    let (seconds, nanos) = (now / 1_000_000_000, now % 1_000_000_000);
    let seconds = if clock == CLOCK_REALTIME { seconds + EPOCH_S } else { seconds };
    // SAFETY: the caller passes a valid pointer, as the C function requires.
    unsafe { time.write(timespec { tv_sec: seconds as i64, tv_nsec: nanos as i64 }) };
    0
}

#[unsafe(no_mangle)]
extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if !is_simulated() {
        // SAFETY: as for `clock_gettime`.
        return unsafe { syscall(SYS_getrandom, buffer, length, flags) } as isize;
    }
    for at in 0..length {
        // SAFETY: the caller passes a buffer of `length` bytes.
        unsafe { buffer.cast::<u8>().add(at).write(splitmix() as u8) };
    }
    length as isize
}

fn splitmix() -> u64 {
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut z = RANDOM.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Returns the events that are ready. If there are none, advances the simulated time by `timeout_ms`.
#[unsafe(no_mangle)]
extern "C" fn epoll_wait(epoll: c_int, events: *mut c_void, events_max: c_int, timeout_ms: c_int) -> c_int {
    // In a simulation, only a wake-up by a task can be ready, because there are no real sockets.
    let real_timeout_ms: c_int = if is_simulated() { 0 } else { timeout_ms };
    let no_signal_mask = std::ptr::null::<c_void>();
    let mask_bytes = 8usize;
    // SAFETY: as for `clock_gettime`.
    let ready = unsafe {
        syscall(SYS_epoll_pwait, epoll, events, events_max, real_timeout_ms, no_signal_mask, mask_bytes)
    };
    if !is_simulated() {
        return ready as c_int;
    }
    if ready == 0 && timeout_ms < 0 {
        eprintln!("simulate: all tasks wait and no timer is set: a wake-up was lost");
        std::process::abort();
    }
    if ready == 0 {
        NOW_NS.fetch_add(u64::from(timeout_ms.unsigned_abs()) * 1_000_000, Ordering::Relaxed);
    }
    ready as c_int
}
