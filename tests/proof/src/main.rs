//! Runs the tests of this crate in full, which takes hours. See `docs/dev/testing.md`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use kv_lsm::StoreError;
use kv_proof::allocator::Counting;
use kv_proof::full::{Full, Progress};
use kv_proof::node::damage::{self, DamagedNode};
use kv_proof::scale::{Report, model, slow_disk, value_disks};
use kv_proof::{corruption, errors};
use kv_vfs::{RealVfs, Vfs};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Durability tests of the engine.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Cuts the power at every operation of many workloads; continues an interrupted run.
    Crash {
        /// Number of workloads of each kind.
        #[arg(long, default_value_t = 40)]
        seeds: u64,
        /// Approximate duration, after which the next run can continue.
        #[arg(long, default_value_t = u64::MAX / 60)]
        minutes: u64,
        /// File with the figures of the finished seeds.
        #[arg(long, default_value = "target/crash-figures")]
        progress: PathBuf,
    },
    /// Tests each kind of damage to each file of a directory.
    Corruption {
        /// Tries only every Nth bit and every Nth length.
        #[arg(long, default_value_t = 1)]
        every: u64,
    },
    /// Flips bits while a node works, and opens the disk after crashes by a start, a restore and a repair.
    Damage {
        /// Number of scripts.
        #[arg(long, default_value_t = 500)]
        seeds: u64,
        /// Seed of the first script.
        #[arg(long, default_value_t = 1)]
        first_seed: u64,
        /// Prints the settings, each step, and the numbers of all events.
        #[arg(long)]
        trace: bool,
        /// Moves all complete files to value disks.
        #[arg(long)]
        disks: bool,
    },
    /// Fails file operations at every call site in the engine.
    Errors {
        /// Number of operations to fail at each call site, spread over a run.
        #[arg(long, default_value_t = 20)]
        per_place: usize,
    },
    /// Measures a store with the files and tables of 10 TB. Needs a release build, and 11 GB of temporary space.
    Scale {
        /// Number of segment files.
        #[arg(long, default_value_t = model::FILES)]
        files: u64,
        /// Measures only versions and buckets.
        #[arg(long)]
        versions: bool,
        /// Measures only the history of the manifest.
        #[arg(long, conflicts_with = "versions")]
        history: bool,
    },
    /// Measures a store with the cold files of 100 TB on value disks. Needs a release build, and 7 GB of temporary space.
    ScaleDisks {
        /// Number of cold files.
        #[arg(long, default_value_t = value_disks::FILES)]
        files: u64,
    },
    /// Measures transfers and GC on a simulated hard disk. Needs 5 GB of temporary space.
    SlowDisk,
}

fn main() -> anyhow::Result<ExitCode> {
    let done = match Args::parse().command {
        Command::Crash { seeds, minutes, progress } => {
            let progress = Progress::open(&progress).context("cannot read the figures of earlier runs")?;
            Full { seeds, minutes }.run(progress)?
        }
        Command::Corruption { every } => {
            let tally = corruption::sweep(corruption::Share { every });
            println!("{tally}");
            tally.failures.iter().for_each(|failure| println!("{failure}"));
            tally.failures.is_empty()
        }
        Command::Damage { seeds, first_seed, trace, disks } => {
            let seeds: Vec<u64> = (first_seed..).take(seeds as usize).collect();
            let subject = DamagedNode { is_traced: trace, stops_early: false, has_value_disks: disks };
            let tally = damage::sweep(subject, &seeds);
            tally.coverage.failures().iter().for_each(|failure| println!("{failure}"));
            if trace {
                eprint!("{}", tally.coverage.table());
            }
            println!("{tally}");
            tally.coverage.failures().is_empty()
        }
        Command::Errors { per_place } => {
            let tally = errors::sweep(per_place);
            println!("{tally}");
            tally.failures.iter().for_each(|failure| println!("{failure}"));
            tally.failures.is_empty()
        }
        Command::Scale { files, versions: true, .. } => measure(model::run_versions, files)?,
        Command::Scale { files, history: true, .. } => measure(model::run_history, files)?,
        Command::Scale { files, .. } => measure(model::run, files)?,
        Command::ScaleDisks { files } => measure(value_disks::run, files)?,
        Command::SlowDisk => measure(slow_disk::run, slow_disk::VALUES)?,
    };
    Ok(if done { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

type Measurement = fn(&Arc<dyn Vfs>, &Path, u64, Report<'_>) -> Result<(), StoreError>;

/// Prints the figures of a measurement of this size in a temporary directory. Returns true if all meet their goals.
fn measure(run: Measurement, size: u64) -> anyhow::Result<bool> {
    let (dir, mut meets_goals) = (tempfile::tempdir()?, true);
    run(&(Arc::new(RealVfs) as _), dir.path(), size, &mut |figure| {
        meets_goals &= figure.meets_goal();
        println!("{figure}");
    })?;
    Ok(meets_goals)
}
