//! Measures a cluster of three nodes on this machine. The times depend on the machine, so compare only
//! ratios.
//!
//! ```text
//! cargo build --release -p kvnode -p kvadmin -p kv-tests && target/release/cluster_bench slow-follower
//! ```
//! - `slow-follower`: puts of 4 KiB by 16 clients, without and with 200 ms added to every sync of a follower;
//! - `leader-loss`: how long no write is acknowledged after SIGKILL and after SIGTERM to the leader;
//! - `snapshot [DIR]`: puts while a node receives a snapshot of 8 GiB. The data of this node is in `DIR`, which
//!   can be on another disk;
//! - `slow-link`: values of 64 MiB with 5 MB/s between the nodes, and short reads and writes beside them;
//! - `steady-writes`: absences, a replaced node and a backup, while 10 MB/s overwrite 2 GiB. Fails if one misses its goal.
//!
//! The data goes to the directory for temporary files (`TMPDIR`); each node syncs as it does in production.
#![expect(clippy::print_stdout, reason = "prints the results")]

mod churn;
mod leader_loss;
mod load;
mod slow_follower;
mod slow_link;
mod snapshot;
mod steady_writes;
mod summary;

use std::path::PathBuf;

use anyhow::{Context as _, bail};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let what = std::env::args().nth(1);
    match what.as_deref() {
        Some("slow-follower") => {
            preface()?;
            slow_follower::measure().await;
        }
        Some("leader-loss") => {
            preface()?;
            leader_loss::measure().await;
        }
        Some("snapshot") => {
            preface()?;
            snapshot::measure(std::env::args_os().nth(2).map(PathBuf::from)).await;
        }
        Some("slow-link") => {
            preface()?;
            slow_link::measure().await;
        }
        Some("steady-writes") => {
            preface()?;
            steady_writes::measure().await?;
        }
        _ => bail!("say what to measure: slow-follower, leader-loss, snapshot, slow-link or steady-writes"),
    }
    Ok(())
}

/// Returns the path of a program that was built together with this one.
fn sibling(name: &str) -> PathBuf {
    let path = std::env::current_exe().unwrap().with_file_name(name);
    assert!(path.exists(), "{} is not there: build kvnode, kvadmin and kv-tests first", path.display());
    path
}

/// Prints the build, the machine and the file system of the measurement.
fn preface() -> anyhow::Result<()> {
    let dir = std::env::temp_dir();
    let kind = rustix::fs::statfs(&dir).with_context(|| dir.display().to_string())?.f_type;
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    let cores = std::thread::available_parallelism()?;
    println!(
        "{build} build, {cores} cores, three nodes on one disk: {} (file system {kind:#x})",
        dir.display()
    );
    println!("fsync: on; a write is acknowledged after its group is synced on two nodes");
    Ok(())
}
