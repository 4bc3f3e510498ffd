//! Metrics of the value disks, and of the refill.

use kv_api::refill::RefillStatus;
use kv_lsm::cold::DiskStatus;

use super::{MICROS, Metrics};
use crate::value_disks::state_name;

/// Name without the common prefix, type, help, and the value for a disk.
type DiskMetric = (&'static str, &'static str, &'static str, fn(&DiskStatus) -> Option<u64>);

const OF_EACH_DISK: [DiskMetric; 5] = [
    ("used_bytes", "gauge", "Length of the files on a value disk, in bytes.", |disk| Some(disk.used_bytes)),
    ("free_bytes", "gauge", "Free space of a value disk, in bytes.", |disk| Some(disk.space?.available)),
    ("size_bytes", "gauge", "Size of a value disk, in bytes.", |disk| Some(disk.space?.total)),
    ("objects", "gauge", "Files on a value disk.", |disk| Some(disk.objects)),
    ("errors_total", "counter", "Failed calls of a value disk since start.", |disk| Some(disk.errors)),
];

impl Metrics<'_> {
    /// Adds the progress of the refill.
    pub(crate) fn refill(&mut self, refill: &RefillStatus) {
        let help = "Bytes of the live values that this node lacks, because their files are missing.";
        self.gauge("kvnode_missing_bytes", help, refill.missing_bytes);
        let help = "Bytes that refills have fetched from other nodes since start.";
        self.counter("kvnode_refill_fetched_bytes_total", help, refill.fetched_bytes);
        if let Some(seconds) = refill.seconds_left {
            self.gauge(
                "kvnode_refill_left_seconds",
                "Estimated time until the refill ends, in seconds.",
                seconds,
            );
        }
    }

    /// Adds the figures of each value disk.
    pub(crate) fn value_disks(&mut self, disks: &[DiskStatus]) {
        let name = "kvnode_value_disk_state";
        self.head(name, "1 for the state of a value disk, as in kvadmin disk list.", "gauge");
        for disk in disks {
            self.line(&format!("{name}{{path=\"{}\",state=\"{}\"}}", label(disk), state_name(disk)), 1);
        }
        for (name, metric_type, help, value) in OF_EACH_DISK {
            let values: Vec<_> = disks.iter().filter_map(|disk| Some((label(disk), value(disk)?))).collect();
            self.by_label(&format!("kvnode_value_disk_{name}"), help, metric_type, "path", &values);
        }
        let name = "kvnode_value_disk_read_seconds";
        self.head(name, "Duration of the reads from a value disk, in seconds.", "histogram");
        for disk in disks {
            self.histogram(name, &format!("path=\"{}\"", label(disk)), &disk.read_times, 7..24, MICROS);
        }
    }
}

/// Returns the path of a disk as the value of a label.
fn label(disk: &DiskStatus) -> String {
    disk.path.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
