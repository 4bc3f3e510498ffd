//! Scenario: four weeks of a cluster with the shares of 10 TB, whose live values take 85 % of each disk.
//!
//! Each day, a client overwrites 8.6 % of the data, and one node has a backup. The [`Incident`]s come in random order,
//! with calm days between them. At the end, half of the keys are deleted. The run prints each figure beside its goal, and
//! fails if it misses one. Use a release build: a debug build counts all files again for each plan of GC.

mod backups;
mod figures;
mod operation;
mod scale;
mod writer;

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::backups::DailyBackups;
use self::figures::WeekFigures;
use self::operation::DailyOperation;
use self::scale::{DAY, DEFAULT_LOG_BYTES, DISK_BYTES, HOUR, SHORT_LOG_BYTES, in_days};
use self::writer::SteadyWriter;
use crate::cluster::{Cluster, NODES};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::runs::once;
use crate::settings::{OF_SCENARIO, address};
use crate::trace::{self, note};
use crate::workload::CLIENT_HOSTS;
use crate::{check, machine};

/// Real time after which a run counts as failed.
const REAL_TIME_MAX: Duration = Duration::from_secs(3_600);
const DAYS: u32 = 28;
/// Log messages: of a leader whose member has installed a state, and of a node that ends a backup for its space.
const TRANSFER_ENDS: &str = "a transfer has ended";
const BACKUP_GIVES_WAY: &str = "ended a backup";

#[derive(Clone, Copy, Debug)]
enum Incident {
    /// A node is away for so many hours, and the log covers them.
    Absence(u32),
    /// A node is away for 36 h, and the others keep little log.
    AbsenceWithShortLog,
    /// A node is away for 6 days, and the missed values do not fit beside its old ones.
    LongAbsence,
    ReplacedDisk,
}

struct Weeks {
    operation: DailyOperation,
    writer: SteadyWriter,
    figures: WeekFigures,
}

pub async fn run(seed: u64) {
    machine::end_after(REAL_TIME_MAX);
    OF_SCENARIO.get_or_init(|| scale::SETTINGS);
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.limits = scale::limits();
    cluster.disk_bytes = Some(DISK_BYTES);
    cluster.start_all().await;
    let client = once::client(seed, &net, CLIENT_HOSTS.start);
    let writer = SteadyWriter::load(client.clone(), Rng::new(seed, "writer")).await;

    let rng = Rng::new(seed, "calendar");
    let backed_up = rng.pick(&NODES).expect("a node");
    let admin = once::client(seed, &net, CLIENT_HOSTS.start + 1).admin().on(address(backed_up));
    let backups = DailyBackups::new(backed_up, admin, cluster.running().clone(), writer.clone());
    let backups = tokio::spawn(backups.run(DAYS));
    let end = CancellationToken::new();
    let writing = tokio::spawn(writer.clone().work(end.clone()));
    let operation = DailyOperation::new(cluster, Rng::new(seed, "faults"));
    let mut weeks = Weeks { operation, writer, figures: WeekFigures::default() };
    weeks.live_through(&rng, backed_up).await;

    let Weeks { mut operation, writer, mut figures } = weeks;
    figures.note(
        "backups that are not complete after the last day",
        f64::from(!backups.is_finished()),
        ..=0.0,
    );
    let backups = backups.await.expect("backups");
    figures.note("backups", backups.complete as f64, f64::from(DAYS)..);
    figures.note("backups that gave way on a low disk", trace::count_in_log(BACKUP_GIVES_WAY) as f64, ..=0.0);
    let excess = backups.excess_bytes_max as f64 / DISK_BYTES as f64;
    figures.note("growth during a backup beyond the writes: percent of the disk", 100.0 * excess, ..=1.0);
    let free = operation.free_bytes_min() as f64 / DISK_BYTES as f64;
    figures.note("least free space: percent", 100.0 * free, 0.1..);
    end.cancel();
    writing.await.expect("writes");
    // The last values with a time to live expire.
    operation.has_faults = false;
    operation.pass(13 * HOUR).await;
    writer.assert_contents().await;
    check::converge(operation.cluster.running()).await;
    check::assert_same_contents(operation.cluster.stop().await);
    figures.assert_goals();
}

impl Weeks {
    /// Runs all days. No incident hits the node that has the backups.
    async fn live_through(&mut self, rng: &Rng, backed_up: Host) {
        let last_day_ends = Instant::now() + DAYS * DAY;
        let loaded_bytes = self.operation.cluster.disk(backed_up).used_bytes();
        let victims: Vec<Host> = NODES.into_iter().filter(|id| *id != backed_up).collect();
        let mut incidents = [1, 6, 24].map(Incident::Absence).to_vec();
        incidents.extend([Incident::AbsenceWithShortLog, Incident::LongAbsence, Incident::ReplacedDisk]);
        // Garbage takes the free space first.
        self.operation.pass(2 * DAY).await;
        while !incidents.is_empty() {
            let incident = incidents.swap_remove(rng.range(0..incidents.len() as u64) as usize);
            let victim = rng.pick(&victims).unwrap_or_default();
            self.operation.pass(DAY + rng.millis(0..DAY.as_millis() as u64 / 2)).await;
            note!("{incident:?} of node {victim}");
            match incident {
                Incident::Absence(hours) => self.absence(victim, hours).await,
                Incident::AbsenceWithShortLog => self.absence_with_short_log(victim).await,
                Incident::LongAbsence => self.long_absence(victim).await,
                Incident::ReplacedDisk => self.replace_disk(victim, "replaced disk").await,
            }
        }
        self.operation.pass((last_day_ends - 2 * DAY).saturating_duration_since(Instant::now())).await;
        self.delete_half(loaded_bytes).await;
        self.operation.pass(last_day_ends.saturating_duration_since(Instant::now())).await;
    }

    async fn keep_away(&mut self, id: Host, time: Duration) {
        let silent = true;
        self.operation.cluster.lose_power(id, silent);
        self.operation.pass(time).await;
        self.operation.cluster.start_again(id).await;
    }

    async fn absence(&mut self, id: Host, hours: u32) {
        let transfers = trace::count_in_log(TRANSFER_ENDS);
        self.keep_away(id, hours * HOUR).await;
        self.operation.catch_up(id).await;
        let transfers = trace::count_in_log(TRANSFER_ENDS) - transfers;
        self.figures.note(&format!("absence of {hours} h: transfers"), transfers as f64, ..=0.0);
    }

    async fn absence_with_short_log(&mut self, id: Host) {
        // Each power cut would repeat a survey, which weighs more than with values of 64 KiB.
        self.operation.has_faults = false;
        self.operation.set_retained_log(SHORT_LOG_BYTES).await;
        let net = self.operation.cluster.net.clone();
        let transfers = trace::count_in_log(TRANSFER_ENDS);
        let written_before = self.writer.written_bytes();
        self.keep_away(id, 36 * HOUR).await;
        let sent_before = net.bytes_to(id);
        self.operation.catch_up(id).await;
        let sent_share =
            (net.bytes_to(id) - sent_before) as f64 / (self.writer.written_bytes() - written_before) as f64;
        self.operation.pass(HOUR).await;
        let transfers = trace::count_in_log(TRANSFER_ENDS) - transfers;
        self.figures.note("absence of 36 h with a short log: transfers", transfers as f64, 1.0..=1.0);
        self.figures.note("  bytes sent for each byte written since it left", sent_share, ..=1.1);
        self.operation.set_retained_log(DEFAULT_LOG_BYTES).await;
        self.operation.has_faults = true;
    }

    async fn long_absence(&mut self, id: Host) {
        self.keep_away(id, 6 * DAY).await;
        let returned = Instant::now();
        let advice = format!("`kvadmin cluster replace-node {id} {id} ");
        while !self.operation.problems().await.iter().any(|problem| problem.contains(&advice)) {
            assert!(
                returned.elapsed() < DAY,
                "no problem names replace-node: {:?}",
                self.operation.problems().await
            );
            self.operation.tick().await;
        }
        let hours = 24.0 * in_days(returned.elapsed());
        self.figures.note("absence of 6 days: hours until a problem names replace-node", hours, ..=2.0);
        self.replace_disk(id, "  its emptied disk").await;
    }

    async fn replace_disk(&mut self, id: Host, name: &str) {
        self.operation.cluster.empty_disk(id);
        self.operation.cluster.start_again(id).await;
        let days = in_days(self.operation.catch_up(id).await);
        self.figures.note(&format!("{name}: days until it is a voter with all data"), days, ..=1.3);
    }

    /// `loaded_bytes` is the disk usage of all keys without garbage.
    async fn delete_half(&mut self, loaded_bytes: u64) {
        let needed_bytes = loaded_bytes as f64 * self.writer.delete_half().await;
        self.operation.pass(DAY).await;
        let used_bytes = NODES.map(|id| self.operation.cluster.disk(id).used_bytes()).into_iter().max();
        let amplification = used_bytes.unwrap_or(0) as f64 / needed_bytes;
        self.figures.note("half of the keys deleted: space amplification after a day", amplification, ..1.35);
    }
}
