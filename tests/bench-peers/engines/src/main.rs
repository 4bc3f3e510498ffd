//! Compares kv-lsm with other embedded engines. Runs the same work on each engine, in several rounds and each
//! run in its own process, and prints the ratios of the results.

mod engine;
mod goals;
mod report;
mod work;

use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde_json::to_string;
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use engine::Kind;
use report::Report;
use work::{Outcome, Times, Work};

/// kv-lsm against other engines and a raw log.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    single_run: Option<SingleRun>,
    /// Number of runs of each engine; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Loads as VALUE_BYTES:KEYS. By default, the values take at least three times as much as the caches.
    #[arg(long, value_delimiter = ',', default_value = "1024:400000,16384:30000,65536:8000")]
    loads: Vec<Work>,
    /// Engines; kv-lsm is always among them.
    #[arg(long, value_delimiter = ',', value_enum)]
    engines: Vec<Kind>,
    #[command(flatten)]
    times: Times,
    /// Directory for the data, which takes some GiB; by default that for temporary files.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print only the rows of the engine in the table of goals, which have their own loads and times.
    #[arg(long, conflicts_with_all = ["loads", "seconds", "settle_seconds"])]
    goals: bool,
}

impl Args {
    fn new_dir(&self) -> std::io::Result<TempDir> {
        self.dir.as_ref().map_or_else(tempfile::tempdir, tempfile::tempdir_in)
    }
}

#[derive(Subcommand)]
enum SingleRun {
    /// One run; prints its figures as JSON.
    Run {
        #[arg(value_enum)]
        kind: Kind,
        work: Work,
        dir: PathBuf,
        #[command(flatten)]
        times: Times,
    },
    #[command(hide = true)]
    Goals {
        #[arg(value_enum)]
        kind: Kind,
        dir: PathBuf,
    },
    #[command(hide = true)]
    FillAndDie { dir: PathBuf },
    #[command(hide = true)]
    Start { dir: PathBuf },
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let json = match &args.single_run {
        Some(SingleRun::Run { kind, work, dir, times }) => to_string(&work.run(*kind, dir, *times)?)?,
        Some(SingleRun::Goals { kind, dir }) => to_string(&goals::run(*kind, dir)?)?,
        Some(SingleRun::FillAndDie { dir }) => return goals::fill_and_die(dir),
        Some(SingleRun::Start { dir }) => to_string(&goals::start(dir)?)?,
        None => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            return runtime.block_on(async {
                if args.goals { print_goals(&args).await } else { compare(&args).await }
            });
        }
    };
    println!("{json}");
    Ok(())
}

async fn compare(args: &Args) -> anyhow::Result<()> {
    let mut report = Report::default();
    for round in 0..args.rounds {
        for work in &args.loads {
            for kind in in_turn(selected_kinds(&args.engines, work), round) {
                let outcome = run(kind, work, args).await?;
                eprintln!("{kind:?} {} B, round {}: {outcome:?}", work.value_bytes, round + 1);
                report.add(kind, work.value_bytes, outcome);
            }
        }
    }
    println!("{report}");
    Ok(())
}

/// Returns the selected engines. Leaves out variants with separate values if the values are too short for
/// that.
fn selected_kinds(wanted: &[Kind], work: &Work) -> Vec<Kind> {
    let mut kinds = Kind::all();
    kinds.retain(|kind| is_selected(wanted, *kind));
    kinds.retain(|kind| !kind.is_separated_variant() || work.value_bytes >= engine::SEPARATED_BYTES_MIN);
    kinds
}

/// Prints the rows of the engine in the table of goals.
async fn print_goals(args: &Args) -> anyhow::Result<()> {
    let (mut runs, mut starts) = (Vec::new(), Vec::new());
    for round in 0..args.rounds {
        let mut kinds = Kind::all();
        kinds.retain(|kind| is_selected(&args.engines, *kind) && *kind != Kind::RawLog);
        for kind in in_turn(kinds, round) {
            let figures = figures_of(&["goals", &name(kind)?], args.new_dir()?.path()).await?;
            eprintln!("{kind:?}, round {}: {figures:?}", round + 1);
            runs.push((kind, figures));
        }
        let dir = args.new_dir()?;
        let (status, _) = run_child(&["fill-and-die"], dir.path()).await?;
        anyhow::ensure!(status.signal() == Some(Signal::KILL.as_raw()), "the fill before the kill: {status}");
        starts.push(figures_of(&["start"], dir.path()).await?);
    }
    print!("{}", goals::rows(&runs, &starts));
    Ok(())
}

fn is_selected(wanted: &[Kind], kind: Kind) -> bool {
    kind == Kind::Kv || wanted.is_empty() || wanted.contains(&kind)
}

/// Begins each round with another engine. Otherwise the same engine would always run after the one that leaves the
/// most dirty pages.
fn in_turn(mut kinds: Vec<Kind>, round: u32) -> Vec<Kind> {
    let first = round as usize % kinds.len();
    kinds.rotate_left(first);
    kinds
}

fn name(kind: Kind) -> anyhow::Result<String> {
    Ok(clap::ValueEnum::to_possible_value(&kind).context("name of an engine")?.get_name().into())
}

async fn run(kind: Kind, work: &Work, args: &Args) -> anyhow::Result<Outcome> {
    let seconds = format!("--seconds={}", args.times.seconds);
    let settle = format!("--settle-seconds={}", args.times.settle_seconds);
    figures_of(&["run", &seconds, &settle, &name(kind)?, &work.to_string()], args.new_dir()?.path()).await
}

/// Returns the figures that a [`SingleRun`] prints.
async fn figures_of<T: DeserializeOwned>(arguments: &[&str], dir: &Path) -> anyhow::Result<T> {
    let (status, json) = run_child(arguments, dir).await?;
    anyhow::ensure!(status.success(), "{}: {status}", arguments.join(" "));
    Ok(serde_json::from_slice(&json)?)
}

/// Makes a [`SingleRun`] in its own process, so that its memory and its writes can be measured. After a signal, ends
/// the process.
async fn run_child(arguments: &[&str], dir: &Path) -> anyhow::Result<(ExitStatus, Vec<u8>)> {
    let mut child =
        Command::new(std::env::current_exe()?).args(arguments).arg(dir).stdout(Stdio::piped()).spawn()?;
    let (mut stdout, mut json) = (child.stdout.take().context("standard output")?, Vec::new());
    tokio::select! {
        result = stdout.read_to_end(&mut json) => result.map(drop)?,
        result = stop_signal() => {
            child.kill().await?;
            result?;
            anyhow::bail!("interrupted: the data is deleted");
        }
    }
    Ok((child.wait().await?, json))
}

async fn stop_signal() -> std::io::Result<()> {
    let (mut terminate, mut hang_up) = (signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
    tokio::select! {
        result = tokio::signal::ctrl_c() => result,
        _ = terminate.recv() => Ok(()),
        _ = hang_up.recv() => Ok(()),
    }
}
