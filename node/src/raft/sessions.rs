//! Client sessions on this node: issues their ids, and finds the answers to earlier writes.
//!
//! The rules by which each replica applies a write only once are in `lsm/src/store/sessions.rs`.

use kv_api::KvError;
use kv_api::once::{SessionGrant, WriteId};
use kv_lsm::EntryEffect;
use kv_vlog::LogTime;

use super::node::RaftNode;

/// Maximum time, in seconds, by which [`RaftNode::offer_sessions`] may be ahead of the applied log: half of the time by which
/// a session may be ahead.
const AHEAD_MAX: LogTime = 1_800;

impl RaftNode {
    /// Returns the session ids for a new connection. They have no log time unless it is sure that each later leader accepts
    /// it: a node that has just started or joined has only its own clock, which may be wrong.
    #[must_use]
    pub fn offer_sessions(&self) -> SessionGrant {
        let grant = self.grant_sessions();
        let is_sure = self.is_leader() && grant.issued.saturating_sub(self.store().log_time()) <= AHEAD_MAX;
        if is_sure { grant } else { SessionGrant { issued: 0, ..grant } }
    }

    /// Returns new session ids.
    #[must_use]
    pub fn grant_sessions(&self) -> SessionGrant {
        SessionGrant { issued: self.time().stamp(self.leading_term()), random: rand::random() }
    }

    /// Returns the effect that an attempt of this write would have, as far as this node has applied the log; `None` if
    /// it would be new. An outdated result does no harm: "dead" and "overtaken" say nothing about other attempts, and
    /// `None` only causes a needless entry.
    pub(crate) fn find_write(&self, id: &WriteId) -> Option<EntryEffect> {
        self.store().find_write(&id.session, id.number, self.time().stamp(None))
    }

    /// Waits until this leader has applied all entries that its log has now.
    pub(crate) async fn apply_log(&self) -> Result<(), KvError> {
        self.log_time().await?;
        self.wait_applied(self.store().log().state().last.map_or(0, |last| last.index)).await
    }
}
