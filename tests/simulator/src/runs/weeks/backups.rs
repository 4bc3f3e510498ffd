//! The daily backup of one node. Like `kvadmin backup create`, it copies only new files, and releases each after its turn.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::{BackupFile, READ_BYTES_MAX};
use kv_client::{Admin, Error};
use kv_replica::service::Shared;
use kv_vfs::{MemVfs, Vfs};
use tokio::time::{interval, sleep};

use super::scale::{COPY_BYTES_PER_SECOND, DAY, DISK_BYTES};
use super::writer::SteadyWriter;
use crate::check::Running;
use crate::net::Host;
use crate::trace::note;

const RETRY_DELAY: Duration = Duration::from_secs(5);

pub struct DailyBackups {
    node: Host,
    admin: Admin,
    running: Running,
    writer: SteadyWriter,
    /// Files that were copied, by name.
    copies: BTreeMap<String, (BackupFile, Vec<u8>)>,
    tally: BackupTally,
}

#[derive(Default)]
pub struct BackupTally {
    pub complete: u64,
    /// Maximum by which the disk usage has grown during a backup, beyond the bytes that were written meanwhile.
    pub excess_bytes_max: u64,
}

impl DailyBackups {
    pub fn new(node: Host, admin: Admin, running: Running, writer: SteadyWriter) -> Self {
        Self { node, admin, running, writer, copies: BTreeMap::new(), tally: BackupTally::default() }
    }

    /// Begins a backup on each of so many days, and repeats it until it is complete. Checks the last one.
    pub async fn run(mut self, days: u32) -> BackupTally {
        let mut midnights = interval(DAY);
        for _ in 0..days {
            midnights.tick().await;
            while let Err(error) = self.back_up().await {
                note!("the backup is interrupted: {error}");
                sleep(RETRY_DELAY).await;
            }
            self.tally.complete += 1;
        }
        self.assert_intact();
        self.tally
    }

    async fn back_up(&mut self) -> Result<(), Error> {
        let backup = self.admin.begin_backup().await?.backup;
        let used_before = self.used_bytes();
        let written_before = self.writer.written_bytes();
        let files = self.list(backup).await?;
        self.copies.retain(|_, (copied, _)| files.contains(copied));
        for file in files {
            if self.copies.contains_key(&file.name) {
                continue;
            }
            self.admin.release_backup(backup, &file.name).await?;
            let content = self.read(backup, &file).await?;
            sleep(Duration::from_secs_f64(content.len() as f64 / COPY_BYTES_PER_SECOND as f64)).await;
            self.copies.insert(file.name.clone(), (file, content));
            if let (Some(before), Some(now)) = (used_before, self.used_bytes()) {
                let allowed = before + self.writer.written_bytes() - written_before;
                self.tally.excess_bytes_max = self.tally.excess_bytes_max.max(now.saturating_sub(allowed));
            }
        }
        note!("a backup is complete");
        self.admin.end_backup(backup).await
    }

    async fn list(&self, backup: u64) -> Result<Vec<BackupFile>, Error> {
        let mut files = Vec::<BackupFile>::new();
        loop {
            let page = self.admin.backup_files(backup, files.last().map_or("", |last| &last.name)).await?;
            if page.is_empty() {
                return Ok(files);
            }
            files.extend(page);
        }
    }

    async fn read(&self, backup: u64, file: &BackupFile) -> Result<Vec<u8>, Error> {
        let mut content = Vec::new();
        for offset in (0..file.bytes).step_by(READ_BYTES_MAX as usize) {
            let length = (file.bytes - offset).min(READ_BYTES_MAX.into()) as u32;
            content
                .extend_from_slice(&self.admin.read_backup(backup, &file.name, offset, length).await?.bytes);
        }
        Ok(content)
    }

    /// Returns the disk usage of the node; `None` while it is down.
    fn used_bytes(&self) -> Option<u64> {
        let node: Arc<Shared> = self.running.lock().get(&self.node)?.clone();
        Some(DISK_BYTES - node.store.disk_space().ok()?.available_bytes)
    }

    fn assert_intact(&self) {
        let disk = MemVfs::new();
        let dir = Path::new("/backup");
        for (name, (_, content)) in &self.copies {
            disk.write_file(&dir.join(name), content).expect("a file");
        }
        let disk: Arc<dyn Vfs> = Arc::new(disk);
        let report = kv_tools::offline::check(&disk, dir, &|_| {}).expect("a store");
        assert!(report.problems.is_empty(), "the last backup is damaged: {:?}", report.problems);
    }
}
