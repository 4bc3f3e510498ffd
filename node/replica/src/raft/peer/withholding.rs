//! Withholds entries from the member that is rebuilt, so that it will need a transfer.

use std::sync::Arc;

use parking_lot::Mutex;

/// The member that gets no entries from this leader, if any. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PausedMember(Arc<Mutex<Option<u64>>>);

impl PausedMember {
    /// Sends no entries to this member until the returned guard is dropped. For one member at a time.
    pub(crate) fn begin(&self, member: u64) -> WithheldEntries {
        *self.0.lock() = Some(member);
        WithheldEntries(self.clone())
    }

    pub(super) fn covers(&self, member: u64) -> bool {
        *self.0.lock() == Some(member)
    }
}

/// Guard of [`PausedMember::begin`].
pub(crate) struct WithheldEntries(PausedMember);

impl Drop for WithheldEntries {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}
