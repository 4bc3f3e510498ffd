//! Turns the process into one simulation, and reports its end.

use std::time::Duration;

use tokio::runtime::Builder;

use crate::{machine, trace};

/// Real time after which a run counts as failed. A run normally takes a few seconds.
const REAL_TIME_MAX: Duration = Duration::from_secs(900);

/// Start of the last line of a simulation that has succeeded.
pub const SUCCESS: &str = "seed=";

/// The only simulation of a process.
pub struct Simulation {
    pub seed: u64,
    /// Filter for the log of the nodes.
    pub log_filter: &'static str,
    /// Command that repeats this simulation, and shows each event.
    pub command: String,
}

impl Simulation {
    /// Runs `scenario` in simulated time. Each panic ends the process with code 1, also one in a task of a node.
    ///
    /// The thread must not have used a hash table or a random number yet, because it would keep their real seeds.
    pub fn run(self, scenario: impl AsyncFnOnce()) {
        let Self { seed, log_filter, command } = self;
        machine::take_over();
        trace::start_log(log_filter);
        machine::seed(seed);
        machine::end_after(REAL_TIME_MAX);
        end_on_panic(command);
        let no_threads = || {
            eprintln!("simulate: a second thread was started; run blocking code through kvnode's `blocking`");
            std::process::abort();
        };
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_start(no_threads)
            .build()
            .expect("a runtime");
        runtime.block_on(scenario());
        let (events, hash) = trace::digest();
        let seconds = machine::now().as_secs_f64();
        println!("{SUCCESS}{seed} simulated_s={seconds:.1} events={events} trace={hash:016x}");
        // Tasks of killed nodes may never end, so do not wait for them.
        runtime.shutdown_background();
    }
}

fn end_on_panic(command: String) {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print_panic(info);
        let (events, hash) = trace::digest();
        eprintln!("simulate: failed at {:?} after {events} events, trace {hash:016x}", machine::now());
        eprintln!("repeat the run, with each event: {command}");
        std::process::exit(1);
    }));
}

/// Returns the start of a command for Cargo, with the same profile and planted bug.
pub fn cargo(verb: &str) -> String {
    let bug = std::env::var("KV_PLANTED_BUG").map_or(String::new(), |bug| format!("KV_PLANTED_BUG='{bug}' "));
    let release = if cfg!(debug_assertions) { "" } else { " --release" };
    format!("{bug}cargo {verb}{release}")
}
