//! The model of the whole product: seeded scripts of S3 requests, native calls and `kvadmin` commands on real programs.
//!
//! ```text
//! seed -> script -> each step acts on the `World`, and checks its result against the `Model` -> the doors must agree
//! ```
//!
//! A step with one right result predicts it. A step with several checks the [rules](rules::Rule), and the model then adopts
//! what the store has. The seed decides the script, but not its timing. [`steps`] says how to add a kind of step.

mod content;
mod doors;
mod losses;
mod machines;
mod rules;
mod script;
mod site;
mod state;
mod steps;
mod world;
mod writer;

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use self::machines::{Shape, has_disks};
use self::script::{Step, WRITER, script};
use self::steps::{KINDS, check_feed};
use self::world::{Journal, World};

/// Selects the seeds, as in `1..201`.
const SEEDS: &str = "KV_PRODUCT_SEEDS";
/// Names the kinds of steps to leave out, with commas.
const WITHOUT: &str = "KV_PRODUCT_WITHOUT";
/// Number of seeds from which each kind of step must have run.
const MANY_SEEDS: u64 = 150;

/// Numbers of the steps that have run, by their kind.
type Tally = BTreeMap<&'static str, u64>;

struct SeedResult {
    seed: u64,
    tally: Tally,
    /// The broken rule, or any other panic.
    failure: Option<String>,
}

/// Catches: a restore, an undo, a prune, a repair or a transfer that breaks a [rule](rules::Rule) together with another feature.
#[test]
fn few_scripts_keep_the_rules() {
    run_all(seeds_or(1..4));
}

/// Catches: the same with rarer combinations; a kind of step whose precondition never holds.
#[test]
#[ignore = "starts the programs for 200 scripts: `.ci/long` runs it"]
fn many_scripts_keep_the_rules() {
    run_all(seeds_or(1..201));
}

fn seeds_or(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var(SEEDS) else { return default };
    let bounds = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    assert!(bounds.is_some(), "{SEEDS}={text} is not of the form 1..11");
    bounds.unwrap()
}

/// Runs all seeds, also after one has failed, and prints the sum of their steps.
fn run_all(seeds: Range<u64>) {
    let without = std::env::var(WITHOUT).unwrap_or_default();
    let mut sums: Tally = KINDS.iter().map(|kind| kind.name).chain([WRITER]).map(|name| (name, 0)).collect();
    let left_out: Vec<&str> = without.split_terminator(',').collect();
    for name in &left_out {
        assert!(sums.remove(*name).is_some(), "{WITHOUT} names {name}, which is none of {:?}", sums.keys());
    }

    let mut results = in_parallel(seeds.clone(), |seed| run(seed, &left_out));
    results.sort_by_key(|result| result.seed);

    for (name, count) in results.iter().flat_map(|result| &result.tally) {
        *sums.entry(name).or_default() += count;
    }
    println!("steps of the seeds {seeds:?}: {sums:?}");
    let line = |result: &SeedResult| Some(format!("seed {}: {:.300}", result.seed, result.failure.as_ref()?));
    let failures = Vec::from_iter(results.iter().filter_map(line));
    assert!(failures.is_empty(), "{} seeds have failed:\n{}", failures.len(), failures.join("\n"));
    sums.retain(|_, count| *count == 0);
    assert!(seeds.end - seeds.start < MANY_SEEDS || sums.is_empty(), "never ran: {:?}", sums.keys());
}

/// Runs several jobs at a time. Returns their results in any order.
fn in_parallel<J, R: Send>(jobs: impl Iterator<Item = J> + Send, run: impl Fn(J) -> R + Sync) -> Vec<R> {
    let jobs = Mutex::new(jobs);
    let work = || Vec::from_iter(std::iter::from_fn(|| jobs.lock().unwrap().next()).map(&run));
    // A job waits for about half of its time.
    let threads = 2 * thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..threads).map(|_| scope.spawn(work)));
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    })
}

/// Returns the message of the panic, if there is one.
fn failure_of(job: impl FnOnce()) -> Option<String> {
    catch_unwind(AssertUnwindSafe(job)).err().map(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic.downcast_ref::<&str>().copied().unwrap_or_default().to_owned(),
    })
}

/// Runs the script of one seed, and prints its result.
fn run(seed: u64, left_out: &[&str]) -> SeedResult {
    let begun = Instant::now();
    let shape = Shape::of_seed(seed);
    let journal = Journal::default();
    let mut tally = Tally::new();
    // The world outlives a panic. Otherwise each node would print its whole log.
    let mut world = World::new(journal.clone());
    world.site.machines.have_disks = has_disks(seed);
    let steps = script(seed, shape, left_out);
    let failure = failure_of(|| play(&mut world, shape, steps, &mut tally));
    match &failure {
        None => println!("seed {seed} ({shape:?}) has passed in {:.1?}", begun.elapsed()),
        Some(failure) => println!(
            "\nseed {seed} ({shape:?}) has failed after these steps:\n{journal}\n{}\n{failure}\n\nrepeat it with: \
             {SEEDS}={seed}..{} {WITHOUT}={} cargo test -p kv-tests --test end_to_end product::few\n",
            world.site.machines.last_warnings(),
            seed + 1,
            left_out.join(","),
        ),
    }
    SeedResult { seed, tally, failure }
}

fn play(world: &mut World, shape: Shape, steps: Vec<Step>, tally: &mut Tally) {
    world.site.start(shape);
    for mut step in steps {
        let kind = step.kind;
        world.journal.begin_step(kind.name);
        if (kind.run)(world, &mut step).is_none() {
            world.journal.note("skipped");
            continue;
        }
        *tally.entry(kind.name).or_default() += 1;
        if writer::clean_up(&mut world.site) {
            *tally.entry(WRITER).or_default() += 1;
        }
    }
    world.journal.begin_step("end");
    world.site.check_everything();
    check_feed(&mut world.site);
    world.site.machines.kill_all();
}
