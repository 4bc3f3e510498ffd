//! Client sessions on this node: issues their ids, switches them on, and finds the answers to earlier writes.
//!
//! The rules by which each replica applies a write only once are in `lsm/src/store/sessions.rs`.

use kv_api::KvError;
use kv_api::once::{SessionGrant, WriteId};
use kv_lsm::EntryEffect;

use super::features::SESSIONS;
use super::identity::{BootstrapPhase, Stage};
use super::node::RaftNode;

impl RaftNode {
    /// Returns new session ids.
    #[must_use]
    pub fn grant_sessions(&self) -> SessionGrant {
        SessionGrant { issued: self.time().stamp(self.leading_term()), random: rand::random() }
    }

    /// Switches sessions on, unless they are. The inner error says why they stay off.
    ///
    /// # Errors
    /// Another node leads, or this one is not ready. The write of the caller had no effect.
    pub(crate) async fn switch_sessions_on(&self) -> Result<Result<(), String>, KvError> {
        if self.has_feature(SESSIONS) {
            return Ok(Ok(()));
        }
        let _one_at_a_time = self.features().switching().lock().await;
        // An earlier leader may have switched them on.
        self.log_time().await?;
        self.features().update(self.store(), self.system_changes()).await.map_err(KvError::Unavailable)?;
        let is_open = self.stage(&self.admission().membership()) == Stage::Bootstrapped(BootstrapPhase::Open);
        // Before the first write, the members may have started only after the last question.
        if !self.has_feature(SESSIONS) && (!is_open || self.features().told().is_empty()) {
            self.ask_for_facts().await;
        }
        match self.switch_on(SESSIONS).await {
            Ok(()) => Ok(Ok(())),
            Err(KvError::Failed(why)) => Ok(Err(why)),
            Err(KvError::Unknown(why)) => Err(KvError::Unavailable(why)),
            Err(other) => Err(other),
        }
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
