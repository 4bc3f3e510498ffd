//! Processor time, memory and files of this process.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Use of the machine by the process. `None`: unknown, because there is no /proc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Processor time of all threads, in user and in system mode.
    pub processor_time: Duration,
    /// Resident memory in bytes.
    pub resident_bytes: Option<u64>,
    /// Number of open files, with connections.
    pub open_files: Option<u64>,
    /// Limit of open files; `None`: unlimited.
    pub open_files_max: Option<u64>,
}

/// Returns what this process uses of the machine.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "no file of a data directory")]
pub fn usage() -> Usage {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let (seconds, nanos) = (u64::try_from(time.tv_sec), u32::try_from(time.tv_nsec));
    let status = std::fs::read_to_string("/proc/self/status").ok();
    // Minus one, because the directory itself is open while it is read.
    let open_files = std::fs::read_dir("/proc/self/fd").map(|files| files.count().saturating_sub(1) as u64);
    Usage {
        processor_time: Duration::new(seconds.unwrap_or_default(), nanos.unwrap_or_default()),
        resident_bytes: status.as_deref().and_then(resident_bytes),
        open_files: open_files.ok(),
        open_files_max: getrlimit(Resource::Nofile).current,
    }
}

fn resident_bytes(status: &str) -> Option<u64> {
    let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = size.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_that_of_this_process() {
        let files = [(); 100].map(|()| tempfile::tempfile().unwrap());
        let memory = std::hint::black_box(vec![1u8; 64 << 20]);
        let usage = usage();
        assert!(usage.open_files.unwrap() > 100, "{usage:?}");
        assert!(usage.resident_bytes.unwrap() >= 64 << 20, "{usage:?}");
        assert!(!usage.processor_time.is_zero(), "{usage:?}");
        drop((files, memory));
        assert_eq!(resident_bytes("VmPeak:\t  900 kB\nVmRSS:\t     12 kB\n"), Some(12 << 10));
        assert_eq!(resident_bytes("Name:\tkvnode\n"), None);
    }
}
