//! Decides whether a node refuses clients without a token.
//!
//! The settings decide, or else the data at the start. But a node with a new disk gets its data later. So a node that has
//! no reason to close follows its store, until it has caught up once. After that, only a restart closes it: an access key
//! that is rolled out node by node must not lock out the clients of the other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// No settled count of system changes has this value.
const NEVER_CHECKED: u64 = u64::MAX;

/// The rule of one node. Clones share it. It never changes from closed to open.
#[derive(Clone, Debug, Default)]
pub struct TokenRule(Arc<RuleState>);

#[derive(Debug, Default)]
struct RuleState {
    is_required: AtomicBool,
    follows_store: AtomicBool,
    /// Count of system changes at which the store was last found open.
    checked_at: AtomicU64,
}

impl TokenRule {
    /// Returns a rule that never changes.
    #[must_use]
    pub fn fixed(is_required: bool) -> Self {
        Self(Arc::new(RuleState { is_required: is_required.into(), ..RuleState::default() }))
    }

    /// Returns the rule of a node that is open, unless the data that it still lacks closes it.
    #[must_use]
    pub fn following_store() -> Self {
        let checked_at = NEVER_CHECKED.into();
        Self(Arc::new(RuleState { follows_store: true.into(), checked_at, ..RuleState::default() }))
    }

    /// Returns true if tokens are required, as of the last check.
    pub(crate) fn is_required(&self) -> bool {
        self.0.is_required.load(Ordering::Acquire)
    }

    /// Returns true if the store must be read at this count of system changes. `None`: a change is under way.
    pub(crate) fn needs_check(&self, changes: Option<u64>) -> bool {
        self.0.follows_store.load(Ordering::Acquire)
            && !self.is_required()
            && changes != Some(self.0.checked_at.load(Ordering::Acquire))
    }

    /// Records that the store was open at this count of system changes.
    pub(crate) fn found_open(&self, changes: u64) {
        self.0.checked_at.store(changes, Ordering::Release);
    }

    /// Requires tokens from now on. Returns true if that is new.
    pub(crate) fn close(&self) -> bool {
        !self.0.is_required.swap(true, Ordering::AcqRel)
    }

    /// Ends the checks. The last one must have seen a node that had caught up.
    pub(crate) fn stop_following(&self) {
        self.0.follows_store.store(false, Ordering::Release);
    }
}
