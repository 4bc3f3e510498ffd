//! Decides how long the writer keeps a large buffer. New memory costs as much as the copy into it.

/// Capacity up to which the buffer is always kept, in bytes. A part of a long value fits.
const KEPT_BYTES: usize = 9 << 20;
/// Capacity up to which the buffer is kept between long groups, in bytes. A value of 32 MiB fits.
const BUSY_BYTES_MAX: usize = 36 << 20;
/// Number of shorter groups in a row after which a large buffer is freed.
const SHORTER_GROUPS_MAX: u32 = 64;

/// Recent use of the writer's buffer.
#[derive(Default)]
pub(super) struct BufferKeeping {
    /// Number of groups since the last one that needed a large buffer.
    shorter_groups: u32,
}

impl BufferKeeping {
    /// Notes a written group, and returns true if the buffer stays. A group without records shows that the log is idle.
    pub(super) fn keeps(&mut self, capacity: usize, group_bytes: usize, records: u32) -> bool {
        self.shorter_groups =
            if group_bytes > KEPT_BYTES / 2 { 0 } else { self.shorter_groups.saturating_add(1) };
        let is_needed = records > 0 && self.shorter_groups < SHORTER_GROUPS_MAX;
        capacity <= if is_needed { BUSY_BYTES_MAX } else { KEPT_BYTES }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: new memory for each long value; a large buffer in a log that is idle, or has only short writes.
    #[test]
    fn large_buffer_stays_only_while_long_groups_come() {
        let mut keeping = BufferKeeping::default();
        let capacity = 18 << 20;
        assert!(keeping.keeps(capacity, 16 << 20, 1));
        let kept = (0..1_000).take_while(|_| keeping.keeps(capacity, 100, 1)).count();
        assert_eq!(kept, 63);
        assert!(keeping.keeps(capacity, 16 << 20, 1));
        assert!(!keeping.keeps(capacity, 100, 0));
        assert!(keeping.keeps(KEPT_BYTES, 100, 0));
        assert!(!keeping.keeps(70 << 20, 64 << 20, 1));
    }
}
