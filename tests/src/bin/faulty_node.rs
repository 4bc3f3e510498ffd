//! kvnode with a disk and a clock that fail on command. Runs on `FaultVfs` and reads commands from standard
//! input. Exits when the test closes standard input, so that it does not outlive the test.
//!
//! Accepts the flags and the environment of kvnode, and more variables:
//!
//! | variable | content |
//! |---|---|
//! | `KV_TESTS_DETOUR` | redirects connections to other nodes (see `Detour`) |
//! | `KV_TESTS_LOG` | log filter |
//! | `KV_TESTS_VERSION` | cluster version of the program |
//! | `KV_TESTS_CLOCK` | seconds by which the wall clock is ahead from the start on |
//! | `KV_TESTS_BOOT` | number of the machine's boot. With another number than before, the machine has been off |
//!
//! Answers each command with one line. `PART` selects the files whose path contains this text.
//!
//! | command | effect | answer |
//! |---|---|---|
//! | `block PART` | later syncs of these files block | `blocking` |
//! | `wait` | waits until a sync is blocked | `blocked` |
//! | `release` | ends `block`: the blocked syncs continue, and later ones do not block | `released` |
//! | `slow MS PART` | later syncs of these files take `MS` milliseconds longer | `slow` |
//! | `fail sync\|write N PART` | from the `N`th such operation on, all fail with EIO | `failing` |
//! | `space BYTES\|all` | the disk reports at most this much free space | `limited` |
//! | `clock SECONDS` | the wall clock is ahead by this time | `set` |
//! | `panic` | each thread that reads the clock panics | `panicking` |

use std::io::{BufRead as _, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use kv_tests::Detour;
use kv_vfs::fault::{BlockedSync, Fault, Rule, Times};
use kv_vfs::{Clock, FaultVfs, OpKind, RealVfs, SystemClock};
use kvnode::config::{Args, load};
use kvnode::process::Shutdown;
use kvnode::server::{NodeEnvironment, run_in};

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse(std::env::args_os())?;
    let loaded = load(&args, std::env::vars_os())?;
    let log = tracing_subscriber::EnvFilter::new(std::env::var("KV_TESTS_LOG").unwrap_or("off".into()));
    tracing_subscriber::fmt().with_env_filter(log).with_writer(std::io::stderr).init();
    let detour = std::env::var(Detour::VARIABLE).unwrap_or_default();
    let detour = Detour::parse(&detour).with_context(|| format!("{}={detour}", Detour::VARIABLE))?;
    let vfs = FaultVfs::new(Arc::new(RealVfs));
    let clock = Arc::new(SteeredClock::from_environment()?);
    let (steered_vfs, steered_clock) = (vfs.clone(), clock.clone());
    std::thread::spawn(move || {
        let why = run_commands(&steered_vfs, &steered_clock)
            .map_or_else(|error| format!("{error:#}"), |()| "the test has closed standard input".into());
        let _ = writeln!(std::io::stderr(), "faulty-node: {why}");
        std::process::exit(2);
    });
    let ended = tokio::runtime::Runtime::new()?.block_on(async {
        let shutdown = Shutdown::new();
        shutdown.on_signals()?;
        let real = NodeEnvironment::real(Arc::new(vfs));
        let mut with_faults = NodeEnvironment { dialer: Arc::new(detour), ..real };
        with_faults.environment.clock = clock;
        if let Ok(version) = std::env::var("KV_TESTS_VERSION") {
            with_faults.cluster_version = version.parse()?;
        }
        anyhow::Ok(run_in(with_faults, loaded.settings, shutdown).await)
    })?;
    Ok(match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let _ = writeln!(std::io::stderr(), "faulty-node: {failure}");
            failure.code.into()
        }
    })
}

/// System clock that can be set wrong.
#[derive(Debug, Default)]
struct SteeredClock {
    clock: SystemClock,
    /// Number of milliseconds by which the wall clock is ahead.
    ahead_ms: AtomicU64,
    /// Number of the boot; `None`: the real one.
    boot: Option<u128>,
    /// True if reading the clock panics.
    panics: AtomicBool,
}

impl SteeredClock {
    fn from_environment() -> anyhow::Result<Self> {
        let ahead_s: u64 = std::env::var("KV_TESTS_CLOCK").map_or(Ok(0), |seconds| seconds.parse())?;
        let boot = std::env::var("KV_TESTS_BOOT").ok().map(|number| number.parse()).transpose()?;
        Ok(Self { ahead_ms: (ahead_s * 1000).into(), boot, ..Self::default() })
    }

    fn clock(&self) -> &SystemClock {
        assert!(!self.panics.load(Ordering::Relaxed), "told to panic");
        &self.clock
    }
}

impl Clock for SteeredClock {
    fn unix_ms(&self) -> u64 {
        self.clock().unix_ms() + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        self.clock().monotonic()
    }

    fn since_boot(&self) -> Duration {
        self.clock().since_boot()
    }

    fn boot_id(&self) -> Option<u128> {
        self.boot.or(self.clock().boot_id())
    }
}

/// Runs the commands from standard input, until the test closes it.
fn run_commands(vfs: &FaultVfs, clock: &SteeredClock) -> anyhow::Result<()> {
    let mut blocked = None;
    for line in std::io::stdin().lock().lines() {
        let answer = run_command(vfs, clock, &mut blocked, &line?)?;
        let mut out = std::io::stdout().lock();
        writeln!(out, "{answer}").and_then(|()| out.flush())?;
    }
    Ok(())
}

fn run_command(
    vfs: &FaultVfs,
    clock: &SteeredClock,
    blocked: &mut Option<BlockedSync>,
    line: &str,
) -> anyhow::Result<&'static str> {
    let words: Vec<&str> = line.split(' ').collect();
    Ok(match words[..] {
        ["block", part] => {
            *blocked = Some(vfs.block_sync(part));
            "blocking"
        }
        ["wait"] => {
            blocked.as_ref().context("nothing is blocked")?.wait_until_blocked();
            "blocked"
        }
        ["release"] => {
            blocked.take().context("nothing is blocked")?.release();
            "released"
        }
        ["slow", ms, part] => {
            vfs.delay_sync(part, Duration::from_millis(ms.parse()?));
            "slow"
        }
        ["fail", op, nth, part] => {
            let op = match op {
                "sync" => OpKind::Sync,
                "write" => OpKind::Write,
                other => bail!("no such operation: {other}"),
            };
            let (path_contains, nth) = (part.to_owned(), nth.parse()?);
            vfs.fail(Rule { op, path_contains, nth, times: Times::Forever, error: Fault::Eio });
            "failing"
        }
        ["space", bytes] => {
            vfs.limit_space(if bytes == "all" { None } else { Some(bytes.parse()?) });
            "limited"
        }
        ["clock", seconds] => {
            clock.ahead_ms.store(1000 * seconds.parse::<u64>()?, Ordering::Relaxed);
            "set"
        }
        ["panic"] => {
            clock.panics.store(true, Ordering::Relaxed);
            "panicking"
        }
        _ => bail!("no such command: {line}"),
    })
}
