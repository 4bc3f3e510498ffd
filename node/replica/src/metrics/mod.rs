//! Metrics in the text format of Prometheus, version 0.0.4. Counters start at 0 with the process; their names
//! end in `_total`.
//!
//! Most values are read from the node for each request of `/metrics`; only [`requests`] records anything.
//!
//! The crate `prometheus-client` does not fit: it writes OpenMetrics, where the type of a counter has another
//! name than its values. Readers of version 0.0.4 take such a counter for a metric without a type.

mod problems;
pub mod process;
pub mod requests;
mod value_disks;

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::ops::Range;

use kv_api::admin::ScrubReport;
use kv_api::names::name_id;
use kv_api::stats::{Level, Stalls, Stats};
use kv_api::transport::{SlotStats, buffers};
use kv_lsm::Store;
use kv_vfs::HistogramCounts;
use kv_vlog::LogStats;

pub use self::problems::PROBLEM_KINDS;
use crate::disk::DiskGuard;
use crate::raft::transfer::progress::TransferFigures;
use crate::raft::{MemberMetrics, RaftNode};

/// Microseconds per second: converts the numbers of a histogram of durations.
const MICROS: f64 = 1e6;
/// Labels of a histogram that has none.
const NO_LABELS: &str = "";

/// Appends metrics to a text.
#[derive(Debug)]
pub struct Metrics<'a> {
    out: &'a mut String,
    hides_names: bool,
}

impl<'a> Metrics<'a> {
    /// Appends the metrics to `out`.
    pub fn new(out: &'a mut String) -> Self {
        Self { out, hides_names: false }
    }

    /// Appends them with an id in place of each name that a user has chosen.
    pub fn without_names(out: &'a mut String) -> Self {
        Self { out, hides_names: true }
    }

    /// Returns the value of the label for a bucket or a feed.
    pub(crate) fn label_of(&self, name: &str) -> String {
        if self.hides_names { name_id(name) } else { name.replace('\\', r"\\").replace('"', "\\\"") }
    }

    /// Adds a gauge: a value that can increase and decrease.
    pub fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.single(name, help, "gauge", value);
    }

    /// Adds a metric with one line.
    fn single(&mut self, name: &str, help: &str, metric_type: &str, value: impl Display) {
        self.head(name, help, metric_type);
        self.line(name, value);
    }

    fn head(&mut self, name: &str, help: &str, metric_type: &str) {
        // Writing to a `String` never fails.
        let _ = write!(self.out, "# HELP {name} {help}\n# TYPE {name} {metric_type}\n");
    }

    fn line(&mut self, name: &str, value: impl Display) {
        let _ = writeln!(self.out, "{name} {value}");
    }

    /// Adds a counter: a value that only increases, until the node restarts.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.single(name, help, "counter", value);
    }

    /// Adds a gauge with a fraction. Adds nothing if there is no value.
    fn ratio(&mut self, name: &str, help: &str, value: Option<f64>) {
        if let Some(value) = value {
            self.single(name, help, "gauge", value);
        }
    }

    /// Adds one metric with one line for each value of `label`.
    pub fn by_label(
        &mut self,
        name: &str,
        help: &str,
        metric_type: &str,
        label: &str,
        values: &[(impl Display, impl Display)],
    ) {
        self.head(name, help, metric_type);
        for (label_value, value) in values {
            self.line(&format!("{name}{{{label}=\"{label_value}\"}}"), value);
        }
    }

    /// Adds the lines of a histogram; `labels` are those of all lines. The upper bounds of the buckets are
    /// the powers of two with these exponents, divided by `per_unit`: `7..26` and `MICROS` give 2^7 to 2^25
    /// microseconds, in seconds. Empty buckets have a line, too: without it, Prometheus computes wrong
    /// quantiles and shares.
    fn histogram(
        &mut self,
        name: &str,
        labels: &str,
        counts: &HistogramCounts,
        exponents: Range<usize>,
        per_unit: f64,
    ) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut count = 0;
        for (exponent, in_bucket) in counts.buckets.iter().enumerate() {
            count += in_bucket;
            if exponents.contains(&exponent) {
                let bound = (1u64 << exponent) as f64 / per_unit;
                self.line(&format!("{name}_bucket{{{labels}{comma}le=\"{bound}\"}}"), count);
            }
        }
        self.line(&format!("{name}_bucket{{{labels}{comma}le=\"+Inf\"}}"), count);
        let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        self.line(&format!("{name}_sum{labels}"), counts.sum as f64 / per_unit);
        self.line(&format!("{name}_count{labels}"), count);
    }

    /// Adds the version, and the use of processor, memory and files by the process. `started_ms`: start of the
    /// process, in milliseconds since 1970. The names `process_*` are those of all Prometheus clients.
    pub fn process(&mut self, started_ms: u64) {
        let version = [(env!("CARGO_PKG_VERSION"), 1)];
        self.by_label("kvnode_build_info", "Version of kvnode.", "gauge", "version", &version);
        let help = "Start of the process, as a Unix timestamp in seconds.";
        self.single("process_start_time_seconds", help, "gauge", started_ms as f64 / 1e3);
        let usage = process::usage();
        let help = "Processor time in user and system mode, in seconds.";
        self.single("process_cpu_seconds_total", help, "counter", usage.processor_time.as_secs_f64());
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory in bytes.", usage.resident_bytes),
            ("process_open_fds", "Open files and connections.", usage.open_files),
            ("process_max_fds", "Limit of open files and connections.", usage.open_files_max),
        ] {
            if let Some(value) = value {
                self.gauge(name, help, value);
            }
        }
    }

    /// Adds the use of connections, by kind.
    pub fn connections(&mut self, kinds: &[(&str, SlotStats)]) {
        let mut add = |name, help, metric_type, value_of: fn(&SlotStats) -> u64| {
            let values: Vec<_> = kinds.iter().map(|(kind, slots)| (*kind, value_of(slots))).collect();
            self.by_label(name, help, metric_type, "kind", &values);
        };
        add("kvnode_connections", "Open connections, by kind.", "gauge", |slots| slots.open);
        add("kvnode_connections_max", "Limit of open connections, by kind.", "gauge", |slots| slots.max);
        let help = "Connections accepted since start.";
        add("kvnode_connections_accepted_total", help, "counter", |slots| slots.accepted);
        let help = "Connections refused since start, or closed before their first answer, because all others were busy.";
        add("kvnode_connections_refused_total", help, "counter", |slots| slots.refused);
    }

    /// Adds the state of this member, and its view of the others.
    pub fn raft(&mut self, raft: &RaftNode) {
        let (status, leader) = (raft.own_status(), raft.leader());
        let help = "1 if this node works and a majority has acknowledged a leader recently, else 0.";
        self.gauge("kvnode_ready", help, raft.ready().is_ok().into());
        let help = "1 until this node has caught up with the cluster, and while it is behind, else 0.";
        self.gauge("kvnode_behind", help, raft.check_caught_up().is_err().into());
        self.gauge("kvnode_members", "Number of members of the cluster.", raft.members().len() as u64);
        let help = "Cluster version of the group; 0 before its first entry.";
        self.gauge("kvnode_cluster_version", help, raft.cluster_version().recent().into());
        let help = "Highest cluster version that this program supports.";
        self.gauge("kvnode_program_cluster_version", help, raft.cluster_version().of_program().into());
        self.peers(&raft.peers());
        self.transfers(&raft.core().peers().contacts.transfers());
        let help = "1 if this node leads and a majority has acknowledged it recently, else 0.";
        self.gauge("kvnode_raft_is_leader", help, (leader == Some(raft.id())).into());
        let help = "Number of the leader that a majority has acknowledged recently; 0: none.";
        self.gauge("kvnode_raft_leader_id", help, leader.unwrap_or_default());
        let help = "Elections won by any node since start, as far as this node knows.";
        self.counter("kvnode_raft_leader_changes_total", help, raft.elections());
        self.gauge("kvnode_raft_term", "Current term.", status.term);
        self.gauge("kvnode_raft_first_log_index", "Index of the first entry in the log.", status.first_log);
        self.gauge("kvnode_raft_last_log_index", "Index of the last entry in the log.", status.last_log);
        let help = "Index of the last entry that this node knows to be committed.";
        self.gauge("kvnode_raft_commit_index", help, status.committed);
        let help = "Repairs of damaged data since start, by what was repaired.";
        self.by_label("kvnode_repairs_total", help, "counter", "of", &raft.repairer().repair_counts());
    }

    /// Adds the results of scrubs.
    pub fn scrubs(&mut self, scrubbed: &ScrubReport) {
        self.counter("kvnode_scrub_files_total", "Files verified by scrubs since start.", scrubbed.files);
        self.counter("kvnode_scrub_bytes_total", "Bytes verified by scrubs since start.", scrubbed.bytes);
        let help = "Files in which scrubs have found damage since start.";
        self.counter("kvnode_scrub_damaged_files_total", help, scrubbed.damaged);
    }

    /// Adds reachability and progress of the other members.
    fn peers(&mut self, peers: &[MemberMetrics]) {
        if peers.is_empty() {
            return;
        }
        let mut add = |name, help, value_of: fn(&MemberMetrics) -> f64| {
            let values: Vec<_> = peers.iter().map(|peer| (peer.id, value_of(peer))).collect();
            self.by_label(name, help, "gauge", "node", &values);
        };
        add("kvnode_peer_reachable", "1 if the member answers, else 0.", |peer| peer.is_reachable.into());
        add("kvnode_peer_stuck", "1 if the member makes no progress, else 0.", |peer| peer.is_stuck.into());
        let help = "Seconds since the member last answered.";
        add("kvnode_peer_last_contact_seconds", help, |peer| peer.silence.as_secs_f64());
    }

    /// Adds the progress of the members that receive a transfer from this node.
    fn transfers(&mut self, transfers: &BTreeMap<u64, TransferFigures>) {
        let mut add = |name, help, value_of: fn(&TransferFigures) -> Option<f64>| {
            let values: Vec<_> =
                transfers.iter().filter_map(|(id, figures)| Some((*id, value_of(figures)?))).collect();
            if !values.is_empty() {
                self.by_label(name, help, "gauge", "node", &values);
            }
        };
        let help = "Bytes of values that the member had before its transfer, and keeps.";
        add("kvnode_transfer_reused_bytes", help, |figures| Some(figures.reused_bytes as f64));
        let help = "Bytes that this node has sent in the transfer to the member.";
        add("kvnode_transfer_sent_bytes", help, |figures| Some(figures.sent_bytes as f64));
        let help = "Bytes of values that the member still lacks.";
        add("kvnode_transfer_left_bytes", help, |figures| Some(figures.left_bytes as f64));
        let help = "Mean rate of the transfer to the member.";
        add("kvnode_transfer_bytes_per_second", help, |figures| Some(figures.bytes_per_second()));
        let help = "Seconds that the lacking values take at the mean rate.";
        add("kvnode_transfer_left_seconds", help, |figures| figures.seconds_left().map(|left| left as f64));
    }

    /// Adds the metrics of the log, and of the applied entries. Never waits for a disk.
    pub fn log(&mut self, store: &Store) {
        let applied = store.applied().map_or(0, |at| at.index);
        self.gauge("kvnode_applied_index", "Index of the last applied entry.", applied);
        let help = "Log time of the last applied entry, as a Unix timestamp in seconds.";
        self.gauge("kvnode_log_time_seconds", help, store.log_time().into());
        self.gauge(
            "kvnode_tables",
            "Tables of the LSM.",
            store.levels().iter().map(|level| level.tables).sum(),
        );
        let help = "1 while automatic garbage collection is paused, else 0.";
        self.gauge("kvnode_gc_paused", help, store.gc_is_paused().into());
        let buffers = [&store.log().memory()[..], &[("unused_frames", buffers::unused_bytes())]].concat();
        self.by_label(
            "kvnode_buffer_bytes",
            "Memory of buffers in bytes, by kind.",
            "gauge",
            "kind",
            &buffers,
        );
        let waiting = store.log().unsynced_bytes();
        self.gauge("kvnode_log_waiting_bytes", "Log bytes appended and not yet synced.", waiting);
        let LogStats { sync_micros, group_bytes, waiting_records } = store.log().stats();
        let help = "Log records that wait for the write of the records before them.";
        self.gauge("kvnode_log_waiting_records", help, waiting_records);
        let name = "kvnode_log_sync_seconds";
        self.head(name, "Time to write and sync a group of log records, in seconds.", "histogram");
        // Buckets up to 2^5, 2^6, ... and 2^24 microseconds.
        self.histogram(name, NO_LABELS, &sync_micros, 5..25, MICROS);
        let name = "kvnode_log_group_bytes";
        self.head(name, "Bytes of log records that were stored with one write.", "histogram");
        // Buckets up to 2^8, 2^9, ... and 2^27 bytes.
        let bytes_per_unit = 1.0;
        self.histogram(name, NO_LABELS, &group_bytes, 8..28, bytes_per_unit);
    }

    /// Adds the free space of the disk.
    pub fn disk(&mut self, disk: &DiskGuard) {
        let (available, put_free_min) = disk.bytes();
        // Before the first measurement, the free space is not known.
        if put_free_min > 0 {
            self.gauge("kvnode_disk_available_bytes", "Free disk space.", available);
            self.gauge("kvnode_disk_needed_bytes", "Free disk space that puts need.", put_free_min);
        }
        if let Some(margin) = disk.margin() {
            let help = "Bytes that puts may still use, in the data directory and on the value disks.";
            self.gauge("kvnode_put_margin_bytes", help, margin);
        }
        if let Some(free_files) = disk.free_files() {
            self.gauge("kvnode_disk_free_inodes", "Files that the disk can still hold.", free_files);
        }
    }

    /// Adds the statistics of the store.
    pub fn store(&mut self, stats: &Stats) {
        self.levels(&stats.levels);
        self.sizes(stats);
        self.work(stats);
        self.caches(stats);
        self.stalls(&stats.stalls);
    }

    fn levels(&mut self, levels: &[Level]) {
        let mut add = |name, help, value_of: fn(&Level) -> u64| {
            let values: Vec<_> = levels.iter().map(|level| (level.level, value_of(level))).collect();
            self.by_label(name, help, "gauge", "level", &values);
        };
        add("kvnode_level_tables", "Tables of a level.", |level| level.tables);
        add("kvnode_level_bytes", "Table bytes by level.", |level| level.bytes);
        add("kvnode_level_entries", "Versions by level.", |level| level.entries);
        let help = "Bytes of value log data that the tables of a level point to.";
        add("kvnode_level_value_bytes", help, |level| level.value_bytes);
    }

    fn sizes(&mut self, stats: &Stats) {
        let (memory, segments, disk) = (&stats.memory, &stats.segments, &stats.disk);
        self.gauge("kvnode_memtable_bytes", "Memory used by memtables.", memory.memtable_bytes);
        self.gauge(
            "kvnode_unflushed_bytes",
            "Log bytes that are not in a table yet.",
            memory.unflushed_bytes,
        );
        self.gauge("kvnode_snapshots", "Open snapshots.", memory.snapshots);
        self.gauge("kvnode_segments", "Segments.", segments.count);
        let bytes = [
            ("live", segments.live_bytes),
            ("garbage", segments.garbage_bytes),
            ("recycled", segments.recycled_bytes),
            ("held", segments.held_bytes),
        ];
        self.by_label("kvnode_segment_bytes", "Bytes of segment files, by state.", "gauge", "kind", &bytes);
        self.gauge("kvnode_disk_bytes", "Disk usage of the data directory.", disk.bytes);
        let help = "Disk usage divided by the minimum needed (space amplification).";
        self.ratio("kvnode_space_amplification", help, disk.amplification);
    }

    fn work(&mut self, stats: &Stats) {
        let (written, reads) = (&stats.written, &stats.reads);
        self.counter(
            "kvnode_user_bytes_total",
            "Bytes of keys and values written by users since start.",
            written.user_bytes,
        );
        let bytes = [
            ("segments", written.segment_bytes),
            ("tables", written.table_bytes),
            ("other", written.other_bytes),
        ];
        let help = "Bytes written to the data directory since start, by kind of file.";
        self.by_label("kvnode_written_bytes_total", help, "counter", "files", &bytes);
        self.counter(
            "kvnode_gc_written_bytes_total",
            "Bytes written by garbage collection since start.",
            written.gc_bytes,
        );
        let help = "Bytes written to disk per byte written by users (write amplification).";
        self.ratio("kvnode_write_amplification", help, written.amplification);
        self.counter("kvnode_gets_total", "Keys looked up by reads since start.", reads.gets);
        let read = [("block", reads.blocks), ("value", reads.values)];
        self.by_label(
            "kvnode_get_reads_total",
            "Disk reads for get requests since start, by kind.",
            "counter",
            "of",
            &read,
        );
        self.ratio(
            "kvnode_read_amplification",
            "Disk reads per get since start (read amplification).",
            reads.amplification,
        );
        self.counter("kvnode_flushes_total", "Memtable flushes since start.", stats.flushes.done);
        self.gauge(
            "kvnode_flush_running",
            "1 while a memtable flush runs, else 0.",
            stats.flushes.running.into(),
        );
        let compactions = &stats.compactions;
        let ended = [("merge", compactions.merges), ("move", compactions.moves)];
        self.by_label("kvnode_compactions_total", "Compactions since start.", "counter", "kind", &ended);
        self.gauge("kvnode_compactions_running", "Running compactions.", compactions.running);
        self.counter("kvnode_gc_runs_total", "Garbage collection runs since start.", stats.gc.runs);
        self.counter(
            "kvnode_gc_freed_bytes_total",
            "Bytes of files made obsolete by garbage collection since start.",
            stats.gc.freed_bytes,
        );
    }

    fn caches(&mut self, stats: &Stats) {
        let (blocks, values) = (&stats.block_cache, &stats.value_cache);
        let mut add = |name, help, metric_type, blocks: u64, values: u64| {
            self.by_label(name, help, metric_type, "cache", &[("blocks", blocks), ("values", values)]);
        };
        let help = "Cache hits since start, by cache.";
        add("kvnode_cache_hits_total", help, "counter", blocks.hits, values.hits);
        let help = "Cache misses since start, by cache.";
        add("kvnode_cache_misses_total", help, "counter", blocks.misses, values.misses);
        add("kvnode_cache_bytes", "Bytes in memory.", "gauge", blocks.bytes, values.bytes);
        self.gauge("kvnode_open_tables", "Open table files.", blocks.open_files);
    }

    fn stalls(&mut self, stalls: &Stalls) {
        let kinds = [("slowed", stalls.slowed), ("stopped", stalls.stopped)];
        self.by_label("kvnode_stalls_total", "Throttled writes since start.", "counter", "kind", &kinds);
        self.counter(
            "kvnode_stalls_for_space_total",
            "Writes throttled to let garbage collection catch up, \
             since start.",
            stalls.slowed_for_space,
        );
        let name = "kvnode_stall_seconds";
        self.head(name, "Duration of write stalls, in seconds.", "histogram");
        // The statistics leave out empty buckets. The exponent of an upper bound is the index of its bucket.
        let mut counts = HistogramCounts { sum: stalls.micros_sum, ..HistogramCounts::default() };
        for waits in &stalls.waits {
            if let Some(count) = counts.buckets.get_mut(waits.below_micros.trailing_zeros() as usize) {
                *count += waits.count;
            }
        }
        // Buckets up to 2^0, 2^1, ... and 2^30 microseconds.
        self.histogram(name, NO_LABELS, &counts, 0..31, MICROS);
    }
}

#[cfg(test)]
mod tests;
