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
        cargo(&repository, &["build", "--release", "-p", "kvnode", "-p", "kvadmin", &target]).await?;
        Ok(Self { dir, time: began.elapsed() })
    }

    /// Returns the directory of the programs.
    pub fn programs(&self) -> PathBuf {
        self.dir.path().join("release")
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

    for (call, load, most) in [("put", "256:1:6000", 0.5), ("get", "read:256:1:15000", 0.15)] {
        let (ours, etcd) = beside_etcd(args, programs, load, |run| run.p50_ms).await?;
        let title = format!("3 nodes, 1 client, {call} 256 B, p50 ms");
        print_row(&title, ours, &format!("etcd: {etcd:.2}"), &format!("at most {most}"), ours <= most);
    }
    let (ours, etcd) =
        beside_etcd(args, programs, "read:65536:64:40000", |run| run.ops_per_second / 1e3).await?;
    let title = "3 nodes, 64 clients, get 64 KiB, k/s";
    print_row(title, ours, &format!("etcd: {etcd:.2}"), "at least 4 x", ours >= 4.0 * etcd);
    for (what, load) in
        [("64 clients, put 64 KiB", "65536:64:16000"), ("32 clients, put 1 MiB", "1048576:32:1200")]
    {
        let (ours, raw) = beside_raw_logs(args, programs, load).await?;
        let title = format!("3 nodes, {what}, MB/s of a node");
        print_row(&title, ours, &format!("three raw logs: {raw:.2}"), "at least 0.95 x", ours >= 0.95 * raw);
    }
    if let Some(build) = build {
        let minutes = build.time.as_secs_f64() / 60.0;
        print_row("first build of both programs, min", minutes, "", "at most 4", minutes <= 4.0);
    }
    Ok(())
}

fn print_row(title: &str, ours: f64, other: &str, goal: &str, is_reached: bool) {
    println!("| {title} | {ours:.2} | {other} | {goal} | {} |", if is_reached { "yes" } else { "no" });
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
