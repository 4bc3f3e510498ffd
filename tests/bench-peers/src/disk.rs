//! Limits of the disk: sequential writes with a sync after each one, without a store.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use hdrhistogram::Histogram;
use rand::Rng as _;
use rustix::fs::{OFlags, fcntl_setfl};

/// Length of a preallocated log. After its last byte, writes continue at its start.
const LOG_BYTES: usize = 64 << 20;

/// Length of the writes that preallocate a log.
const PREALLOCATION_BYTES: usize = 1 << 20;

/// Number of significant digits of the latencies.
const LATENCY_DIGITS: u8 = 3;

/// Alignment of direct I/O.
const BLOCK: usize = 4096;

/// Measures the disk with the temporary directory, in which the nodes also store their data. Each measurement
/// takes `time`. Prints a table.
///
/// # Errors
/// A file cannot be created or written.
pub fn print_limits(when: &str, time: Duration) -> anyhow::Result<()> {
    println!("Disk {when}: sequential writes, each followed by fdatasync\n");
    println!("| files | bytes per write | syncs/s, all files | MB/s, each file | p50 ms | p99 ms |");
    println!("|---|---|---|---|---|---|");
    for is_preallocated in [false, true] {
        for count in [1, 3] {
            for write_bytes in [4096, 65_536, 1 << 20] {
                let logs: Vec<Log> =
                    (0..count).map(|_| Log::create(is_preallocated)).collect::<Result<_, _>>()?;
                let (syncs_per_second, latencies_us) = measure(&logs, write_bytes, time)?;
                let ms = |quantile| latencies_us.value_at_quantile(quantile) as f64 / 1000.0;
                println!(
                    "| {count} {}{} | {write_bytes} | {syncs_per_second:.0} | {:.1} | {:.2} | {:.2} |",
                    if is_preallocated { "written before" } else { "new" },
                    if logs.iter().all(|log| log.is_direct) { "" } else { ", page cache" },
                    syncs_per_second * write_bytes as f64 / count as f64 / 1e6,
                    ms(0.5),
                    ms(0.99)
                );
            }
        }
    }
    println!();
    Ok(())
}

/// Returns the MB/s that each of three files takes, if they were written before, with a sync after each MiB.
///
/// # Errors
/// A file cannot be created or written.
pub fn three_raw_logs(time: Duration) -> anyhow::Result<f64> {
    let (is_preallocated, write_bytes) = (true, 1 << 20);
    let logs: Vec<Log> = (0..3).map(|_| Log::create(is_preallocated)).collect::<Result<_, _>>()?;
    let (syncs_per_second, _) = measure(&logs, write_bytes, time)?;
    Ok(syncs_per_second * write_bytes as f64 / logs.len() as f64 / 1e6)
}

/// Writes to all logs at the same time, with a thread for each. Returns the syncs per second of all logs
/// together, and the latencies of a write with its sync.
fn measure(logs: &[Log], write_bytes: usize, time: Duration) -> anyhow::Result<(f64, Histogram<u64>)> {
    let mut latencies_us = Histogram::<u64>::new(LATENCY_DIGITS)?;
    let began = Instant::now();
    thread::scope(|scope| {
        let threads: Vec<_> =
            logs.iter().map(|log| scope.spawn(move || log.write(write_bytes, began + time))).collect();
        for thread in threads {
            let of_log = thread.join().map_err(|_| anyhow::anyhow!("a thread that writes a log panicked"))?;
            latencies_us.add(of_log?)?;
        }
        anyhow::Ok(())
    })?;
    Ok((latencies_us.len() as f64 / began.elapsed().as_secs_f64(), latencies_us))
}

/// File without a name, so that nothing is left of it when the process ends.
struct Log {
    file: File,
    is_direct: bool,
    /// Length after which writes continue at the start.
    bytes: usize,
}

impl Log {
    /// Creates a log. If `is_preallocated`, writes all its blocks once, so that later syncs need not write
    /// metadata. Uses the page cache if the file system refuses direct I/O.
    fn create(is_preallocated: bool) -> anyhow::Result<Self> {
        let file = tempfile::tempfile().context("create a file in the temporary directory")?;
        let is_direct = fcntl_setfl(&file, OFlags::DIRECT).is_ok();
        let log = Self { file, is_direct, bytes: if is_preallocated { LOG_BYTES } else { usize::MAX } };
        if is_preallocated {
            let noise = Noise::new(PREALLOCATION_BYTES);
            for offset in (0..LOG_BYTES).step_by(PREALLOCATION_BYTES) {
                log.file.write_all_at(noise.aligned(), offset as u64).context("preallocate a log")?;
            }
            log.file.sync_all().context("sync a log")?;
        }
        Ok(log)
    }

    /// Writes and syncs until `end`. Returns the latencies in microseconds.
    fn write(&self, write_bytes: usize, end: Instant) -> anyhow::Result<Histogram<u64>> {
        let mut latencies_us = Histogram::<u64>::new(LATENCY_DIGITS)?;
        let noise = Noise::new(write_bytes);
        for offset in (0..self.bytes).step_by(write_bytes).cycle() {
            let began = Instant::now();
            if began >= end {
                break;
            }
            self.file.write_all_at(noise.aligned(), offset as u64)?;
            self.file.sync_data()?;
            latencies_us.record(began.elapsed().as_micros() as u64)?;
        }
        Ok(latencies_us)
    }
}

/// Incompressible bytes, aligned for direct I/O.
struct Noise {
    /// Longer than the aligned part by one block.
    buffer: Vec<u8>,
}

impl Noise {
    fn new(len: usize) -> Self {
        let mut buffer = vec![0; len + BLOCK];
        rand::rng().fill_bytes(&mut buffer);
        Self { buffer }
    }

    fn aligned(&self) -> &[u8] {
        let start = self.buffer.as_ptr().align_offset(BLOCK);
        &self.buffer[start..start + self.buffer.len() - BLOCK]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_is_aligned_and_has_its_length() {
        for len in [4096, 65_536] {
            let noise = Noise::new(len);
            assert_eq!(noise.aligned().len(), len);
            assert_eq!(noise.aligned().as_ptr().align_offset(BLOCK), 0);
        }
    }
}
