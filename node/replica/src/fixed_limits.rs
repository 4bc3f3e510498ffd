//! Limits that no setting changes.

use kv_lsm::gc::GcOptions;
use kv_lsm::transfer::RoundLimits;

/// Limits that no setting changes. A simulation lowers them, so that megabytes behave like terabytes.
#[derive(Clone, Debug)]
pub struct FixedLimits {
    /// Limits of one round of a transfer.
    pub round: RoundLimits,
    /// Options of value GC, besides those that settings choose.
    pub gc: GcOptions,
    /// Bytes of log that are kept although all followers have them. If 1/20 of the live values on the disk is more, that
    /// much is kept. So a follower that is slightly behind when the leader changes needs no transfer.
    pub spare_log_bytes: u64,
    /// Bytes of garbage that the log may always keep for members that lag, unless the disk is low.
    pub log_garbage_bytes: u64,
    /// A transfer or scan may keep what was overwritten since its begin. A low disk does not end it before this many bytes
    /// were written, unless puts wait for space.
    pub written_bytes_min: u64,
}

impl Default for FixedLimits {
    fn default() -> Self {
        Self {
            round: RoundLimits::default(),
            gc: GcOptions::default(),
            spare_log_bytes: 32 << 20,
            log_garbage_bytes: crate::raft::retention::RETAINED_BYTES_DEFAULT,
            written_bytes_min: 32 << 20,
        }
    }
}
