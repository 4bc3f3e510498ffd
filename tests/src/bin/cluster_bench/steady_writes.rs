//! Measures absences, a replacement and a backup, while clients write all the time.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use kv_client::Admin;
use kv_tests::{Cluster, Process, files, next_node};
use tempfile::TempDir;
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::churn::Churn;
use crate::sibling;

const ABSENCE: Duration = Duration::from_secs(180);
/// Maximum time after the end of a backup until deleted data is gone.
const FREEING_MAX: Duration = Duration::from_secs(180);
const BACKUP_MAX: Duration = Duration::from_secs(3_600);
const CATCH_UP_MAX: Duration = Duration::from_secs(600);
/// Number of entries that a node may lag behind, and still count as up to date.
const LAG_MAX: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

struct SteadyCluster {
    cluster: Cluster,
    admin: Admin,
    churn: Churn,
    dir: TempDir,
}

/// Runs the measurement and prints the results. Returns an error if a goal is missed.
pub async fn measure() -> anyhow::Result<()> {
    let mut steady = SteadyCluster::start(None).await?;
    let (transfers, _) = steady.absence("default settings").await?;
    ensure!(transfers == 0, "the log did not cover the absence");
    steady.replace_under_kills().await?;
    steady.delete_during_backup().await?;
    steady.end().await?;

    let mut steady = SteadyCluster::start(Some("64MiB")).await?;
    let (transfers, sent_share) = steady.absence("a short log").await?;
    ensure!(transfers == 1, "the node has needed {transfers} transfers instead of one");
    ensure!(sent_share <= 1.1, "the node has received more than it missed");
    steady.end().await
}

impl SteadyCluster {
    async fn start(retained_log: Option<&str>) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let mut cluster = Cluster::linked(dir.path(), &sibling("faulty_node"));
        if let Some(bytes) = retained_log {
            cluster = cluster.setting("raft.retained_log_bytes", bytes);
        }
        let cluster = block_in_place(|| cluster.start());
        let client = cluster.client();
        Ok(Self {
            cluster,
            admin: client.with_deadline(CATCH_UP_MAX).admin(),
            churn: Churn::start(client).await,
            dir,
        })
    }

    async fn end(self) -> anyhow::Result<()> {
        let errors = self.churn.end().await;
        ensure!(
            errors.is_empty(),
            "{} calls have failed, the first with: {:?}",
            errors.len(),
            errors.first()
        );
        println!("  no call has failed");
        Ok(())
    }

    /// Keeps a follower away. Returns the number of transfers, and the bytes that it received for each one that it lacked.
    async fn absence(&mut self, name: &str) -> anyhow::Result<(u64, f64)> {
        let away = next_node(self.cluster.leader().await);
        self.catch_up(away).await?;
        self.cluster.kill(away);
        let left = Instant::now();
        sleep(ABSENCE).await;
        let lacking_bytes = self.churn.live_bytes_since(left);
        let passed_before = self.passed_to(away);
        let returned = Instant::now();
        block_in_place(|| self.cluster.launch(away));
        self.catch_up(away).await?;
        let missed_bytes = lacking_bytes + self.churn.live_bytes_since(returned);
        let sent_share = (self.passed_to(away) - passed_before) as f64 / missed_bytes as f64;
        let transfers = self.transfers_to(away)?;
        println!(
            "absence of {ABSENCE:?} with {name}: up to date after {:.0?}, with {transfers} transfers. It has received \
             {sent_share:.2} times the {} MiB of live values that it missed",
            returned.elapsed(),
            missed_bytes >> 20
        );
        Ok((transfers, sent_share))
    }

    /// Replaces a follower. Kills it after a quarter and after half of the data, and the leader after three quarters.
    async fn replace_under_kills(&mut self) -> anyhow::Result<()> {
        let new = next_node(self.cluster.leader().await);
        self.cluster.kill(new);
        files::remove_dir(&self.cluster.data_dir(new));
        let address = self.cluster.addresses.get(&new).context("its address")?;
        self.admin.replace_node(new, new, address).await?;
        let began = Instant::now();
        let passed_before = self.passed_to(new);
        let live_bytes = self.churn.live_bytes();
        block_in_place(|| self.cluster.launch(new));
        for quarter in 1..=3 {
            while self.passed_to(new) - passed_before < live_bytes * quarter / 4 {
                ensure!(began.elapsed() < CATCH_UP_MAX, "the transfer does not advance");
                sleep(POLL_INTERVAL).await;
            }
            let killed = if quarter < 3 { new } else { self.cluster.leader().await };
            self.cluster.kill(killed);
            block_in_place(|| self.cluster.launch(killed));
        }
        self.catch_up(new).await?;
        let took = began.elapsed();
        let sent_share = (self.passed_to(new) - passed_before) as f64 / live_bytes as f64;
        let compared = self.admin.compare_contents().await?;
        println!(
            "replacement with three kills: a voter after {took:.0?}. It has received {sent_share:.2} times the live \
             values, new writes included. Nodes {:?} have {} differences",
            compared.nodes,
            compared.differences.len()
        );
        ensure!(compared.nodes.len() == 3 && compared.differences.is_empty(), "{compared:?}");
        Ok(())
    }

    async fn delete_during_backup(&mut self) -> anyhow::Result<()> {
        let target = self.dir.path().join("backup");
        let endpoints = self.cluster.addresses.values().cloned().collect::<Vec<_>>().join(",");
        let mut command = Command::new(sibling("kvadmin"));
        command
            .args(["--endpoints", &endpoints, "backup", "create", "--init", "--plain", "--rate", "64MiB"])
            .arg(&target);
        let began = Instant::now();
        let mut backup = Process::spawn(&mut command);
        // It has pinned its files once it copies one.
        while backup.is_running() && files::bytes_written(backup.id()) < 1 << 20 {
            ensure!(began.elapsed() < BACKUP_MAX, "the backup copies nothing");
            sleep(POLL_INTERVAL).await;
        }
        let used_before = self.used_bytes();
        let live_before = self.churn.live_bytes();
        self.churn.delete_half().await;
        let deleted_bytes = live_before - self.churn.live_bytes();
        if !backup.is_running() {
            bail!(
                "the backup has ended before the deletes, after {:.0?}: {}",
                began.elapsed(),
                backup.wait().expect_code(0)
            );
        }
        while backup.is_running() {
            ensure!(began.elapsed() < BACKUP_MAX, "the backup does not end");
            sleep(POLL_INTERVAL).await;
        }
        backup.wait().expect_code(0);
        let ended = Instant::now();
        while self.used_bytes() > used_before - deleted_bytes {
            ensure!(
                ended.elapsed() < FREEING_MAX,
                "the fullest node still uses {} MiB",
                self.used_bytes() >> 20
            );
            sleep(POLL_INTERVAL).await;
        }
        println!(
            "{} MiB deleted during a backup: {:.0?} after its end, the fullest node uses {} MiB instead of {}, for {} MiB \
             of live values",
            deleted_bytes >> 20,
            ended.elapsed(),
            self.used_bytes() >> 20,
            used_before >> 20,
            self.churn.live_bytes() >> 20
        );
        Ok(())
    }

    /// Waits until a node has each entry that was committed before, and the cluster is healthy.
    async fn catch_up(&self, id: u64) -> anyhow::Result<()> {
        let began = Instant::now();
        while !self.has_caught_up(id).await.unwrap_or(false) {
            ensure!(began.elapsed() < CATCH_UP_MAX, "{:?}", self.admin.cluster_health().await);
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn has_caught_up(&self, id: u64) -> Result<bool, kv_client::Error> {
        let status = self.admin.cluster_status().await?;
        let newest = status.nodes.iter().map(|node| node.applied).max().unwrap_or(0);
        let is_close = status.nodes.iter().any(|node| node.id == id && node.applied + LAG_MAX >= newest);
        Ok(is_close && self.admin.cluster_health().await?.problems.is_empty())
    }

    /// Returns the number of transfers that a node has installed since its start.
    fn transfers_to(&self, id: u64) -> anyhow::Result<u64> {
        let (_, metrics) = self.cluster.nodes.get(&id).context("a running node")?.http_get("/metrics");
        let name = r#"kvnode_request_seconds_count{service="peer",method="end_transfer",outcome="ok"} "#;
        Ok(metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("0").parse()?)
    }

    /// Returns the bytes that have passed on the connections of the others to a node.
    fn passed_to(&self, id: u64) -> u64 {
        let others = self.cluster.ids().into_iter().filter(|other| *other != id);
        others.map(|other| self.cluster.link(other, id).passed()).sum()
    }

    /// Returns the disk usage of the fullest node.
    fn used_bytes(&self) -> u64 {
        self.cluster
            .ids()
            .into_iter()
            .map(|id| files::disk_bytes(&self.cluster.data_dir(id)))
            .max()
            .unwrap_or(0)
    }
}
