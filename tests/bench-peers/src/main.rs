//! Compares three nodes of kvnode with three nodes of etcd. Executes the same loads on each in several
//! rounds, and prints medians and ratios. Both sync every write before they acknowledge it. Reads are
//! linearizable.
#![expect(clippy::disallowed_methods, reason = "works in no data directory")]

mod chart;
mod disk;
mod etcd;
mod goals;
mod kvnode;
mod load;
mod nodes;
mod report;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use chart::Bar;
use load::Load;

/// Three nodes of kvnode against three of etcd.
#[derive(Parser)]
struct Args {
    /// Directory with the builds of kvnode and kvadmin [default: target/dist; with --goals, a new build].
    #[arg(long)]
    programs: Option<PathBuf>,
    /// Print the table of goals, with its rows of the embedded engine and of the build.
    #[arg(long, conflicts_with_all = ["loads", "svg"])]
    goals: bool,
    /// Path of the etcd server.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Number of runs of each; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Loads as VALUE_BYTES:CLIENTS:OPS for writes, and read:VALUE_BYTES:CLIENTS:OPS for reads.
    #[arg(long, value_delimiter = ',', default_value = load::DEFAULT)]
    loads: Vec<Load>,
    /// Environment variable for the kvnode nodes, for instance KVNODE_ENGINE_COMPRESSION=false. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    kvnode_env: Vec<(String, String)>,
    /// Duration of each measurement of the disk, in seconds.
    #[arg(long, default_value_t = 2.0)]
    disk_seconds: f64,
    /// Write a bar chart of the ratios to this file, after each load.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.into(), value.into())),
        _ => Err("it is not NAME=VALUE".into()),
    }
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let runtime = tokio::runtime::Runtime::new()?;
    // Either way, the future of the comparison is dropped, which ends all processes and deletes their data.
    let result = runtime.block_on(async {
        tokio::select! {
            result = compare(args) => result,
            result = stop_signal() => result,
        }
    });
    // Does not wait for clients and for a measurement of the disk that were interrupted.
    runtime.shutdown_background();
    result
}

/// Waits for a signal that ends the comparison. Always returns an error.
async fn stop_signal() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    tokio::select! {
        result = tokio::signal::ctrl_c() => result?,
        _ = terminate.recv() => (),
        _ = hang_up.recv() => (),
    }
    anyhow::bail!("interrupted: all nodes are stopped, and their data is deleted")
}

async fn compare(args: Args) -> anyhow::Result<()> {
    let etcd = version(&args.etcd, "install etcd, or pass its path with --etcd").await?;
    let build = if args.goals && args.programs.is_none() { Some(goals::Build::run().await?) } else { None };
    let programs = args.programs.clone().or(build.as_ref().map(goals::Build::programs));
    let programs = &programs.unwrap_or("target/dist".into());
    let advice =
        "run `cargo build --profile dist` in the repository, and pass its target/dist with --programs";
    let kvnode = version(&programs.join("kvnode"), advice).await?;
    version(&programs.join("kvadmin"), advice).await?;
    println!("{kvnode}; {etcd}\n");
    if args.goals {
        return goals::print(&args, programs, build.as_ref()).await;
    }
    let mut bars = Vec::new();
    write_chart(&args, &bars)?;
    let disk_time = Duration::try_from_secs_f64(args.disk_seconds)?;
    spawn_blocking(move || disk::print_limits("before the loads", disk_time)).await??;
    println!(
        "fsync: every write, on a majority, before it is acknowledged; reads: linearizable; {} rounds, medians \
         (lowest-highest)\n",
        args.rounds
    );
    for (name, value) in &args.kvnode_env {
        println!("kvnode runs with {name}={value}\n");
    }
    report::print_head();
    for load in &args.loads {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..args.rounds {
            ours.push(kvnode::run(programs, &args.kvnode_env, *load).await?);
            theirs.push(etcd::run(&args.etcd, *load).await?);
        }
        let ratio = report::print_load(*load, &ours, &theirs)?;
        bars.push(Bar { label: load.to_string(), ratio });
        write_chart(&args, &bars)?;
    }
    println!();
    spawn_blocking(move || disk::print_limits("after the loads", disk_time)).await?
}

/// Returns the first line that a program prints for `--version`. If it cannot be run, the error says what to
/// do.
async fn version(program: &Path, advice: &str) -> anyhow::Result<String> {
    let output = tokio::process::Command::new(program).arg("--version").output().await;
    let output = output.with_context(|| format!("cannot run {}: {advice}", program.display()))?;
    anyhow::ensure!(output.status.success(), "{} --version fails: {advice}", program.display());
    Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().into())
}

fn write_chart(args: &Args, bars: &[Bar]) -> anyhow::Result<()> {
    let Some(path) = &args.svg else { return Ok(()) };
    fs::write(path, chart::svg(bars)).with_context(|| format!("write {}", path.display()))
}
