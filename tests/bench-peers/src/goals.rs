//! Table of goals: the loads in which kvnode leads least, each beside its best competitor.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::spawn_blocking;

use crate::load::Load;
use crate::nodes::Outcome;
use crate::report::median;
use crate::{Args, disk, etcd, kvnode};

/// Workspace of this program.
const HERE: &str = env!("CARGO_MANIFEST_DIR");
/// Load of one client that reads short values.
const SINGLE_READS: &str = "read:256:1:15000";

/// First build of both programs.
pub struct Build {
    dir: TempDir,
    time: Duration,
}

impl Build {
    /// Builds into an empty directory. Downloads do not count.
    ///
    /// # Errors
    /// Cargo fails.
    pub async fn run() -> anyhow::Result<Self> {
        let (repository, dir) = (Path::new(HERE).join("../.."), tempfile::tempdir()?);
        cargo(&repository, &["fetch", "--locked"]).await?;
        let target = format!("--target-dir={}", dir.path().display());
        let began = Instant::now();
        cargo(&repository, &["build", "--profile", "dist", &target]).await?;
        Ok(Self { dir, time: began.elapsed() })
    }

    /// Returns the directory of the programs.
    pub fn programs(&self) -> PathBuf {
        self.dir.path().join("dist")
    }
}

/// Runs Cargo. Returns its standard output.
async fn cargo(dir: &Path, args: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    let child = command.current_dir(dir).args(args).stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let output = child.context("cannot run cargo")?.wait_with_output().await?;
    anyhow::ensure!(output.status.success(), "cargo {}: {}", args.join(" "), output.status);
    Ok(String::from_utf8(output.stdout)?)
}

/// Measures and prints all rows.
///
/// # Errors
/// A store does not start, or a call fails.
pub async fn print(args: &Args, programs: &Path, build: Option<&Build>) -> anyhow::Result<()> {
    let rounds = format!("--rounds={}", args.rounds);
    let engines = ["run", "--release", "-p", "bench-engines", "--", "--goals", &rounds];
    let rows = cargo(Path::new(HERE), &engines).await?;
    print!("| work | kvnode | best other | goal | reached |\n|---|---|---|---|---|\n{rows}");

    let (ours, etcd) = beside_etcd(args, programs, "256:1:6000", |run| run.p50_ms).await?;
    let title = "3 nodes, 1 client, put 256 B, p50 ms";
    print_row(title, ours, &format!("etcd: {etcd:.2}"), "at most 1.0 x", ours <= etcd);
    let (ours, etcd) = beside_etcd(args, programs, SINGLE_READS, |run| run.p50_ms).await?;
    print_limit("3 nodes, 1 client, get 256 B, p50 ms", ours, &format!("etcd: {etcd:.2}"));
    let ours = leased_read_ms(args, programs).await?;
    let title = "3 nodes, 1 client, get 256 B with `raft.lease_reads`, p50 ms";
    print_row(title, ours, "", "at most 0.15", ours <= 0.15);
    let (ours, etcd) =
        beside_etcd(args, programs, "read:65536:64:40000", |run| run.ops_per_second / 1e3).await?;
    print_limit("3 nodes, 64 clients, get 64 KiB, k/s", ours, &format!("etcd: {etcd:.2}"));
    for (what, load) in
        [("64 clients, put 64 KiB", "65536:64:16000"), ("32 clients, put 1 MiB", "1048576:32:1200")]
    {
        let (ours, raw) = beside_raw_logs(args, programs, load).await?;
        let title = format!("3 nodes, {what}, MB/s of a node");
        print_limit(&title, ours, &format!("three raw logs: {raw:.2}"));
    }
    if let Some(build) = build {
        let minutes = build.time.as_secs_f64() / 60.0;
        print_limit("build with the profile dist, min", minutes, "");
    }
    Ok(())
}

fn print_row(title: &str, ours: f64, other: &str, goal: &str, is_reached: bool) {
    println!("| {title} | {ours:.2} | {other} | {goal} | {} |", if is_reached { "yes" } else { "no" });
}

/// Prints a figure that has no goal.
fn print_limit(title: &str, ours: f64, other: &str) {
    println!("| {title} | {ours:.2} | {other} | none | limit |");
}

/// Returns the median latency of single reads with a lease.
async fn leased_read_ms(args: &Args, programs: &Path) -> anyhow::Result<f64> {
    let load: Load = SINGLE_READS.parse().map_err(anyhow::Error::msg)?;
    let (mut variables, mut ours) = (args.kvnode_env.clone(), Vec::new());
    variables.push(("KVNODE_RAFT_LEASE_READS".into(), "true".into()));
    for _ in 0..args.rounds {
        ours.push(kvnode::run(programs, &variables, load).await?.p50_ms);
    }
    median(ours)
}

/// Returns the medians of a figure of kvnode and of etcd, which take turns.
async fn beside_etcd(
    args: &Args,
    programs: &Path,
    load: &str,
    figure: fn(&Outcome) -> f64,
) -> anyhow::Result<(f64, f64)> {
    let load: Load = load.parse().map_err(anyhow::Error::msg)?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..args.rounds {
        ours.push(figure(&kvnode::run(programs, &args.kvnode_env, load).await?));
        theirs.push(figure(&etcd::run(&args.etcd, load).await?));
    }
    Ok((median(ours)?, median(theirs)?))
}

/// Returns the medians of the MB/s of a node and of a raw log, which take turns.
async fn beside_raw_logs(args: &Args, programs: &Path, load: &str) -> anyhow::Result<(f64, f64)> {
    let load: Load = load.parse().map_err(anyhow::Error::msg)?;
    let time = Duration::try_from_secs_f64(args.disk_seconds)?;
    let (mut ours, mut raw) = (Vec::new(), Vec::new());
    for _ in 0..args.rounds {
        let run = kvnode::run(programs, &args.kvnode_env, load).await?;
        ours.push(run.ops_per_second * load.value_bytes as f64 / 1e6);
        raw.push(spawn_blocking(move || disk::three_raw_logs(time)).await??);
    }
    Ok((median(ours)?, median(raw)?))
}
