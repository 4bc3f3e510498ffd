//! Tests of the log clock and its recorded offsets.

use kv_vfs::{MemVfs, Survival};
use kv_vlog::Expiry;
use proptest::prelude::*;

use super::*;

const HOUR_MS: u64 = 3_600_000;
const DAY: LogTime = 86_400;
/// Wall clock at the start of the tests, in milliseconds since 1970.
const START_MS: u64 = 1_700_000_000_000;

fn after_boot(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Catches: a key that expires after half of its time to live, because log time catches up with the wall clock.
#[test]
fn log_time_counts_real_time_whatever_the_wall_clock_does() {
    let mut clock = LogClock::new(100);
    // Log time when the wall clock shows `wall` seconds, `passed` seconds after the boot.
    let mut at = |wall: u64, passed: u64| clock.now(wall * 1000, Duration::from_secs(passed));
    assert_eq!(at(5000, 7), 5000);
    assert_eq!(at(5001, 8), 5001);
    assert_eq!(at(9000, 9), 5002, "the wall clock jumps forward");
    assert_eq!(at(1, 10), 5003, "it jumps back");
    assert_eq!(at(1, 3610), 8603, "it stands still");
}

/// A log time that is ahead of the wall clock continues, too.
#[test]
fn log_time_continues_from_the_last_entry() {
    let mut clock = LogClock::new(9000);
    assert_eq!(clock.now(5_000_000, Duration::ZERO), 9000);
    assert_eq!(clock.now(5_160_000, Duration::from_secs(160)), 9160);
}

#[test]
fn wall_clock_far_ahead_at_the_start_is_refused_until_it_is_confirmed() {
    let wall = |days: u64| days * u64::from(DAY) * 1000;
    let mut clock = LogClock::with_leap_max(20_000 * DAY, 30 * DAY);
    assert_eq!(clock.now(wall(20_030), Duration::ZERO), 20_030 * DAY, "exactly 30 days are plausible");
    assert_eq!(clock.refused_leap(wall(20_100), Duration::ZERO), None, "this is a jump while it runs");

    let mut clock = LogClock::with_leap_max(20_000 * DAY, 30 * DAY);
    assert_eq!(clock.now(wall(27_000), Duration::ZERO), 20_000 * DAY);
    assert_eq!(clock.refused_leap(wall(27_000), Duration::ZERO), Some(7_000 * DAY));
    assert_eq!(clock.refused_leap(wall(20_001), Duration::ZERO), None, "the wall clock was set right");
    assert_eq!(clock.trust(wall(27_000), Duration::ZERO), 27_000 * DAY);
    assert_eq!(clock.refused_leap(wall(27_000), Duration::ZERO), None);
    assert_eq!(clock.trust(wall(20_000), Duration::ZERO), 27_000 * DAY, "log time never goes back");
    // Without an earlier log time, any leap is plausible.
    assert_eq!(LogClock::with_leap_max(0, 30 * DAY).now(wall(20_365), Duration::ZERO), 20_365 * DAY);
}

/// `docs/dev/design.md#log-time` has the rules.
#[test]
fn restart_continues_log_time() {
    let (boot, seconds) = (Some(1), |ms: u64| (ms / 1000) as LogTime);
    // The wall clock is 45 min behind when log time begins, and is then set right.
    let behind_ms = 45 * 60_000;
    let mut clock = LogClock::new(0).with_offsets(None, boot);
    let begun = clock.now(START_MS - behind_ms, after_boot(1000));
    let recorded = clock.offsets_to_record(START_MS, after_boot(1000), None);
    assert_eq!(recorded.unwrap().wall_offset_ms, behind_ms as i64);
    // The process restarts after a minute, while the wall clock is wrong again.
    let mut restarted = LogClock::new(begun).with_offsets(recorded, boot);
    assert_eq!(restarted.now(START_MS + 100 * HOUR_MS, after_boot(61_000)), begun + 60);
    assert_eq!(restarted.offsets_to_record(START_MS + 60_000, after_boot(61_000), recorded), None);
    // The machine restarts after an hour. A recorded offset may be 3 s off, which must not make keys expire.
    let mut rebooted = LogClock::new(begun).with_offsets(recorded, Some(2));
    assert_eq!(rebooted.now(START_MS + HOUR_MS, after_boot(9000)), begun + seconds(HOUR_MS) - 3);
}

/// Catches: a new leader that is ahead of the one by whose log time the newest values expire.
#[test]
fn follower_is_never_ahead_of_the_last_leader() {
    let mut clock = LogClock::new(0);
    let mut at = |ms: u64, entry: Option<(u64, LogTime)>| {
        if let Some((term, time)) = entry {
            clock.follow(term, time, after_boot(ms));
        }
        clock.now(START_MS, after_boot(ms))
    };
    assert_eq!(at(0, Some((3, 500))), 500);
    assert_eq!(at(1000, None), 501);
    assert_eq!(at(1500, Some((3, 501))), 501);
    assert_eq!(at(1900, Some((3, 502))), 502, "the first entry came late");
    assert_eq!(at(2800, None), 502);
    assert_eq!(at(2900, Some((4, 501))), 501, "the next leader is behind");
    assert_eq!(at(3000, Some((3, 502))), 501, "an old entry is sent again");
}

/// Catches: keys that expire early after an election, because the clock of the last leader ran slowly.
#[test]
fn new_leader_continues_a_slow_log_time() {
    let mut clock = LogClock::new(0);
    for second in 0..1600 {
        clock.follow(1, 500 + second * 15 / 16, after_boot(u64::from(second) * 1000));
    }
    clock.lead(2);
    assert_eq!(clock.now(START_MS, after_boot(1_599_000)), 500 + 1500);
}

/// Catches: a file that is written again each second.
#[test]
fn offsets_are_recorded_only_after_a_change() {
    let mut clock = LogClock::new(0).with_offsets(None, Some(1));
    let mut recorded = None;
    let mut record = |clock: &mut LogClock, unix_ms: u64, ms: u64| {
        let next = clock.offsets_to_record(unix_ms, after_boot(ms), recorded);
        recorded = next.or(recorded);
        next.map(|next| next.wall_offset_ms)
    };
    assert_eq!(record(&mut clock, START_MS, 0), Some(0));
    assert!((1..100).all(|ms| record(&mut clock, START_MS + ms * 1000 + ms % 7, ms * 1000).is_none()));
    assert_eq!(record(&mut clock, START_MS + 102_001, 100_000), Some(2_001));
    // A lower log time must be recorded even if it is only a little lower: a restart would go ahead of it. The
    // offset of the wall clock stays, because users see expiry times that contain it.
    for term in 1..9 {
        clock.follow(term, (START_MS / 1000) as LogTime + 100, after_boot(100_000 + 100 * term));
        let written = record(&mut clock, START_MS + 102_001, 100_000);
        assert_eq!(written, (term == 1).then_some(2_001), "term {term}");
    }
}

const NODES: usize = 3;

#[derive(Clone, Debug)]
enum Event {
    /// Time passes, and entries arrive at once.
    Pass {
        ms: u64,
    },
    /// Time passes while the last entries are under way.
    Delay {
        ms: u64,
    },
    /// The wall clock of a running machine jumps.
    Jump {
        node: usize,
        ms: i64,
    },
    /// The process of a node restarts. Meanwhile, the wall clock jumps.
    Restart {
        node: usize,
        jump_ms: i64,
    },
    /// A machine is off for some time.
    Reboot {
        node: usize,
        off_ms: u64,
    },
    Elect {
        node: usize,
    },
    Put {
        ttl_ms: u64,
    },
}

fn event() -> impl Strategy<Value = Event> {
    let node = || 0..NODES;
    let jump = || -400 * HOUR_MS as i64..40_000 * HOUR_MS as i64;
    prop_oneof![
        3 => (0..20_000_u64).prop_map(|ms| Event::Pass { ms }),
        1 => (0..3 * HOUR_MS).prop_map(|ms| Event::Pass { ms }),
        2 => (0..900_u64).prop_map(|ms| Event::Delay { ms }),
        2 => (node(), jump()).prop_map(|(node, ms)| Event::Jump { node, ms }),
        2 => (node(), jump()).prop_map(|(node, jump_ms)| Event::Restart { node, jump_ms }),
        1 => (node(), 0..3 * HOUR_MS).prop_map(|(node, off_ms)| Event::Reboot { node, off_ms }),
        3 => node().prop_map(|node| Event::Elect { node }),
        4 => (1_000..30_000_u64).prop_map(|ttl_ms| Event::Put { ttl_ms }),
        1 => (1_000..5 * HOUR_MS).prop_map(|ttl_ms| Event::Put { ttl_ms }),
    ]
}

/// A machine with its clocks, and a node on it.
#[derive(Default)]
struct Machine {
    clock: LogClock,
    recorded: Option<ClockOffsets>,
    wall_ahead_ms: i64,
    boot_id: u128,
    booted_ms: u64,
    /// Number of entries that the node has received.
    received: usize,
    /// Last timestamp among them.
    last: LogTime,
}

impl Machine {
    fn clocks(&self, now_ms: u64) -> (u64, Duration) {
        (now_ms.saturating_add_signed(self.wall_ahead_ms), after_boot(now_ms - self.booted_ms))
    }

    fn log_time(&mut self, now_ms: u64) -> LogTime {
        let (unix_ms, since_boot) = self.clocks(now_ms);
        self.clock.now(unix_ms, since_boot).max(self.last)
    }

    /// Receives the missing entries of the log, which are pairs of term and time.
    fn receive(&mut self, log: &[(u64, LogTime)], now_ms: u64) {
        let (_, since_boot) = self.clocks(now_ms);
        for (term, time) in &log[self.received..] {
            self.clock.follow(*term, *time, since_boot);
            self.last = self.last.max(*time);
        }
        self.received = log.len();
        self.record(now_ms);
    }

    fn record(&mut self, now_ms: u64) {
        let (unix_ms, since_boot) = self.clocks(now_ms);
        self.recorded = self.clock.offsets_to_record(unix_ms, since_boot, self.recorded).or(self.recorded);
    }

    fn start(&mut self) {
        self.clock =
            LogClock::with_leap_max(self.last, 30 * DAY).with_offsets(self.recorded, Some(self.boot_id));
    }
}

/// Cluster in which log time decides about values with a time to live.
struct World {
    now_ms: u64,
    machines: [Machine; NODES],
    leader: Option<usize>,
    term: u64,
    log: Vec<(u64, LogTime)>,
    /// Time of the put, time to live, and expiry of each value.
    values: Vec<(u64, u64, Expiry)>,
    /// Time by which values may live longer.
    late_ms: u64,
}

impl World {
    fn new() -> Self {
        let mut machines =
            [(); NODES].map(|()| Machine { booted_ms: START_MS - 5_000, ..Machine::default() });
        machines.iter_mut().for_each(Machine::start);
        Self {
            now_ms: START_MS,
            machines,
            leader: None,
            term: 0,
            log: Vec::new(),
            values: Vec::new(),
            late_ms: 2_000,
        }
    }

    /// Appends an entry, and returns its timestamp. It has reached the leader only.
    fn append(&mut self) -> Option<LogTime> {
        let leader = &mut self.machines[self.leader?];
        let time = leader.log_time(self.now_ms);
        self.log.push((self.term, time));
        (leader.received, leader.last) = (self.log.len(), time);
        Some(time)
    }

    fn replicate(&mut self, except: Option<usize>) {
        for (node, machine) in self.machines.iter_mut().enumerate() {
            if Some(node) != except {
                machine.receive(&self.log, self.now_ms);
            }
        }
    }

    fn run(&mut self, event: &Event) {
        match *event {
            Event::Pass { ms } => {
                self.replicate(None);
                self.now_ms += ms;
                self.append();
                self.replicate(None);
            }
            Event::Delay { ms } => {
                self.append();
                self.now_ms += ms;
                self.replicate(None);
            }
            Event::Jump { node, ms } => {
                self.machines[node].wall_ahead_ms = ms;
                self.machines[node].record(self.now_ms);
            }
            Event::Restart { node, jump_ms } => {
                self.leader.take_if(|leader| *leader == node);
                self.machines[node].wall_ahead_ms = jump_ms;
                self.machines[node].start();
                self.machines[node].record(self.now_ms);
                self.late_ms += 2_000;
            }
            Event::Reboot { node, off_ms } => {
                self.replicate(None);
                self.leader.take_if(|leader| *leader == node);
                self.now_ms += off_ms;
                self.append();
                self.replicate(Some(node));
                let machine = &mut self.machines[node];
                (machine.boot_id, machine.booted_ms) = (machine.boot_id + 1, self.now_ms);
                machine.start();
                machine.receive(&self.log, self.now_ms);
                self.late_ms += 6_000;
            }
            Event::Elect { node } => {
                self.machines[node].receive(&self.log, self.now_ms);
                self.term += 1;
                self.machines[node].clock.lead(self.term);
                self.leader = Some(node);
                self.late_ms += 2_000;
            }
            Event::Put { ttl_ms } => {
                let put_ms = self.now_ms;
                if let Some(time) = self.append() {
                    self.values.push((put_ms, ttl_ms, Expiry::after(time, Duration::from_millis(ttl_ms))));
                }
            }
        }
    }

    /// Checks each value: it has not expired early, and not much too late.
    fn check(&mut self, event: &Event) {
        let Some(leader) = self.leader else { return };
        let log_time = self.machines[leader].log_time(self.now_ms);
        for (put_ms, ttl_ms, expires) in &self.values {
            let age_ms = self.now_ms - put_ms;
            let is_past = expires.is_past(log_time);
            assert!(!is_past || age_ms >= *ttl_ms, "{event:?}: {ttl_ms} ms to live ended after {age_ms}");
            assert!(
                is_past || age_ms <= ttl_ms + self.late_ms,
                "{event:?}: {ttl_ms} ms to live, {age_ms} passed"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    /// Catches: a value that expires early after any change of clocks, leaders, processes and machines; one that
    /// never expires.
    #[test]
    fn values_live_as_long_as_they_should(events in prop::collection::vec(event(), 1..60)) {
        let mut world = World::new();
        for event in &events {
            world.run(event);
            world.check(event);
        }
    }
}

const OFFSETS: ClockOffsets =
    ClockOffsets { boot_id: Some(0xab), boot_offset_ms: 1_700_000_000_123, wall_offset_ms: -5 };

/// The example of docs/dev/format/manifest.md.
#[test]
fn contents_are_those_of_the_format_description() {
    // This file is a link to the page in `docs/dev/format`.
    let format = include_str!("manifest.md");
    let example = format.split("```clock\n").nth(1).unwrap().split("```").next().unwrap();
    assert_eq!(OFFSETS.to_string(), example);
    assert_eq!(ClockOffsets::parse(example.as_bytes()), Some(OFFSETS));
    let unknown_boot = ClockOffsets { boot_id: None, ..OFFSETS };
    assert_eq!(ClockOffsets::parse(unknown_boot.to_string().as_bytes()), Some(unknown_boot));
}

/// Catches: a damaged file that makes keys expire early, or that prevents the start.
#[test]
fn damaged_file_is_ignored() {
    let text = OFFSETS.to_string();
    for bit in 0..text.len() * 8 {
        let mut damaged = text.clone().into_bytes();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(ClockOffsets::parse(&damaged), None, "bit {bit}");
    }
    for length in 0..text.len() {
        assert_eq!(ClockOffsets::parse(&text.as_bytes()[..length]), None, "{length} bytes");
    }
}

/// Catches: a file that is empty after a power loss, or offsets that were recorded and then forgotten.
#[test]
fn power_loss_leaves_the_old_or_the_new_offsets() {
    let dir = Path::new("/data");
    let new = ClockOffsets { wall_offset_ms: 2_700_000, ..OFFSETS };
    let (mut old_found, mut new_found) = (0, 0);
    for change in 1.. {
        let disk = MemVfs::new();
        kv_vfs::create_dir(&disk, dir).unwrap();
        OFFSETS.write(&disk, dir).unwrap();
        disk.stop_after(change);
        let is_written = new.write(&disk, dir).is_ok();
        let survivals = (0..8).map(|seed| Survival::Subset { seed }).chain([Survival::Synced]);
        for survival in survivals {
            let found = ClockOffsets::read(&disk.crash_clone(&survival), dir).unwrap();
            assert!(
                found == Some(new) || found == Some(OFFSETS) && !is_written,
                "power loss before change {change}: {found:?}"
            );
            *if found == Some(new) { &mut new_found } else { &mut old_found } += 1;
        }
        if is_written {
            break;
        }
    }
    assert!(old_found > 0 && new_found > 0, "{old_found}, {new_found}");
}
