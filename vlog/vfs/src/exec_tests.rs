//! Tests of clocks, threads and last messages.

use std::process::Command;

use super::*;

/// Catches: a clock that stands still while the machine is suspended (as far as a test can see it), or that
/// begins anew with each process.
#[test]
#[expect(clippy::disallowed_methods, reason = "this file is in no data directory")]
fn boot_time_is_that_of_the_machine() {
    let (first, second) = (SystemClock::default(), SystemClock::default());
    let (before, after) = (first.since_boot(), second.since_boot());
    assert!(after >= before && after - before < Duration::from_secs(60), "{before:?}, {after:?}");
    // The boot began before this process, and `CLOCK_BOOTTIME` counts at least what `/proc/uptime` shows.
    let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
    let seconds: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
    assert!((second.since_boot().as_secs_f64() - seconds).abs() < 60.0, "{uptime}");
    assert_eq!(first.boot_id(), second.boot_id());
}

/// A worker made of a closure.
struct Does<F>(F);

impl<F: FnMut() -> Step + Send> Worker for Does<F> {
    fn step(&mut self) -> Step {
        (self.0)()
    }
}

#[test]
fn a_worker_sleeps_until_woken_and_is_dropped_before_join_returns() {
    let (steps, seen) = mpsc::channel();
    let held = Arc::new(());
    let (weak, mut count) = (Arc::downgrade(&held), 0);
    let worker = move || {
        let _held = &held;
        count += 1;
        let name = std::thread::current().name().map(str::to_string);
        steps.send((count, name)).unwrap();
        if count == 2 { Step::Done } else { Step::Idle }
    };
    let handle = ThreadExecutor.spawn("sleeper", Box::new(Does(worker)));
    assert_eq!(seen.recv().unwrap(), (1, Some("sleeper".to_string())));
    handle.wake();
    assert_eq!(seen.recv().unwrap().0, 2);
    handle.join();
    assert!(weak.upgrade().is_none());
}

#[test]
fn a_wake_interrupts_a_timed_wait_and_time_ends_it() {
    let (steps, seen) = mpsc::channel();
    let mut waits =
        [Step::After(Duration::from_secs(3600)), Step::After(Duration::from_millis(1)), Step::Done]
            .into_iter();
    let worker = move || {
        let step = waits.next().unwrap();
        steps.send(step).unwrap();
        step
    };
    let handle = ThreadExecutor.spawn("timed", Box::new(Does(worker)));
    seen.recv().unwrap();
    handle.wake();
    handle.join();
    assert_eq!(seen.iter().count(), 2, "steps after the first one");
}

#[test]
fn wait_returns_when_a_worker_opens_the_gate() {
    let gate = Arc::new(Latch::default());
    let opens = gate.clone();
    let worker = move || {
        opens.open();
        Step::Done
    };
    ThreadExecutor.spawn("opens", Box::new(Does(worker)));
    ThreadExecutor.wait(&gate);
    assert!(gate.is_open());
}

/// The process that ends is a second run of this test, with the variable `CHILD` set.
#[test]
fn a_panic_in_a_worker_ends_the_process() {
    const CHILD: &str = "KV_VFS_TEST_PANIC_IN_WORKER";
    if std::env::var_os(CHILD).is_some() {
        ThreadExecutor.spawn("doomed", Box::new(Does(|| panic!("on purpose")))).join();
        return;
    }
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "exec::tests::a_panic_in_a_worker_ends_the_process", "--nocapture"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&child.stderr);
    assert!(!child.status.success());
    assert!(said.contains("on purpose") && said.contains("worker doomed panicked"), "{said}");
}

#[test]
fn a_reader_that_has_stopped_does_not_block_the_process() {
    let (mut reader, writer) = io::pipe().unwrap();
    write_or_give_up(writer.try_clone().unwrap(), "heard").unwrap();
    let mut heard = [0; 5];
    io::Read::read_exact(&mut reader, &mut heard).unwrap();
    assert_eq!(&heard, b"heard");
    let long = "x".repeat(1 << 20);
    assert_eq!(
        write_or_give_up(writer.try_clone().unwrap(), &long).unwrap_err().kind(),
        io::ErrorKind::TimedOut
    );
    drop(reader);
    assert_eq!(write_or_give_up(writer, "gone").unwrap_err().kind(), io::ErrorKind::BrokenPipe);
}

/// Catches: moves that a busy machine slows down by a time slice for each short piece.
#[test]
fn a_long_wait_makes_the_next_yield_later() {
    let kib = [0, 499, 500, 1000, 60_000_000].map(|us| Yielder::due_bytes(Duration::from_micros(us)) >> 10);
    assert_eq!(kib, [64, 64, 128, 256, 256]);
    let mut yielder = Yielder { bytes: 0, waited: Duration::from_millis(3) };
    (0..3).for_each(|_| yielder.count(Yielder::BYTES));
    assert_eq!(yielder.bytes, 3 * Yielder::BYTES);
    yielder.count(Yielder::BYTES);
    assert_eq!(yielder.bytes, 0);
}
