//! Writes that are acknowledged after their write, without a sync.
#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use kv_lsm::{Db, Durability, Options};
use kv_vfs::{Clock, Survival};

use super::world::World;

/// Environment variable with the directory of the child process, which runs the same test.
const CHILD: &str = "KV_WRITTEN_DIR";
const WRITERS: usize = 3;
/// So long that no timer stores a write before the test ends.
const HOUR: Duration = Duration::from_secs(3600);

fn without_timer() -> Options {
    Options { batch_delay: HOUR, ..Options::default() }
}

/// Counts until the process is killed, and prints writer and sum after each acknowledgement.
fn count_for_ever(db: &Db) {
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                loop {
                    let sum = db.add(writer.to_string(), 1).unwrap();
                    // A single write, so that a kill leaves no partial line.
                    std::io::stdout()
                        .write_all(format!("\nacknowledged {writer} {sum}\n").as_bytes())
                        .unwrap();
                }
            });
        }
    });
}

/// Catches: a write that is acknowledged while it is only in the memory of the process.
#[test]
fn written_writes_survive_a_killed_process() {
    // Small segments, so that kills also hit the beginning of a new one.
    let options = || Options { segment_bytes: 256 << 10..=256 << 10, ..without_timer() };
    if let Some(dir) = std::env::var_os(CHILD) {
        return count_for_ever(&Db::open(dir, options()).unwrap().with_durability(Durability::Written));
    }
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = [0; WRITERS];
    for kill_after in [1, 20, 150, 400] {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "engine::durability::written_writes_survive_a_killed_process", "--nocapture"])
            .env(CHILD, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let reports = lines.filter_map(|line| line.strip_prefix("acknowledged ").map(str::to_owned));
        for (count, report) in (1..).zip(reports) {
            let (writer, sum) = report.split_once(' ').unwrap();
            acknowledged[writer.parse::<usize>().unwrap()] = sum.parse().unwrap();
            if count == kill_after {
                child.kill().unwrap();
            }
        }
        assert_eq!(child.wait().unwrap().signal(), Some(9));
        let db = Db::open(dir.path(), options()).unwrap();
        for (writer, acknowledged) in acknowledged.iter_mut().enumerate() {
            let found = db.add(writer.to_string(), 0).unwrap();
            // Each writer may have had one write under way.
            assert!([0, 1].contains(&(found - *acknowledged)), "{found} found, {acknowledged} acknowledged");
            *acknowledged = found;
        }
    }
}

/// A simulated database whose writes are acknowledged without a sync.
struct Simulated {
    db: Db,
    world: World,
}

impl Simulated {
    fn new(options: Options) -> Self {
        let world = World::new();
        Self { db: world.open(options).with_durability(Durability::Written), world }
    }

    /// Adds 1 to the counter, and runs the workers that are due.
    fn count(&self) {
        self.db.add("counter", 1).unwrap();
        self.world.executor.run_until_idle();
    }

    /// Returns the counter after a kill, and after a power loss.
    fn survivors(&self) -> [i64; 2] {
        let after = |survival| self.world.crashed(&survival).open(Options::default());
        [Survival::Everything, Survival::Synced].map(|survival| after(survival).add("counter", 0).unwrap())
    }
}

/// Catches: a sync for each write; writes that are never synced; a caller that waits for the timer.
#[test]
fn the_sync_comes_after_the_batch_delay_or_when_it_is_awaited() {
    let delay = Duration::from_millis(20);
    let simulated = Simulated::new(Options { batch_delay: delay, ..Options::default() });
    (0..5).for_each(|_| simulated.count());
    assert_eq!(simulated.survivors(), [5, 0]);
    simulated.world.executor.advance(delay);
    assert_eq!(simulated.survivors(), [5, 5]);

    let began = simulated.world.clock.monotonic();
    simulated.count();
    simulated.db.sync().unwrap();
    assert_eq!(simulated.survivors(), [6, 6]);
    simulated.count();
    simulated.db.with_durability(Durability::Sync).add("counter", 1).unwrap();
    assert_eq!(simulated.survivors(), [8, 8]);
    simulated.count();
    simulated.db.close().unwrap();
    assert_eq!(simulated.world.clock.monotonic(), began);
}

#[test]
fn at_most_1024_groups_wait_for_a_sync() {
    let simulated = Simulated::new(without_timer());
    (0..1023).for_each(|_| simulated.count());
    // Without a step of the workers, which would begin the sync now.
    simulated.db.add("counter", 1).unwrap();
    assert_eq!(simulated.survivors(), [1024, 0]);
    simulated.db.add("counter", 1).unwrap();
    assert_eq!(simulated.survivors(), [1025, 1024]);
}
