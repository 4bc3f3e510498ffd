//! Lines in the audit log for a write that removes versions or changes their locks.

use kv_api::KvError;
use kv_api::audit::AuditLine;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_lsm::{EntryEffect, WriteOutcome};

use crate::service::call::ClientCall;

pub(super) struct AuditedEdits(Vec<AuditLine>);

impl AuditedEdits {
    /// Has no lines for a call from within this node: the gateway and the lifecycle write their own.
    pub(super) fn begin(call: &ClientCall, write: &AtomicWrite) -> Self {
        let line_of = |change: &KeyChange| match change {
            KeyChange::EditVersion { key, id, edit } if call.has_connection() => {
                call.auditor().begin_edit(key, *id, edit)
            }
            _ => None,
        };
        Self(write.changes.iter().filter_map(line_of).collect())
    }

    /// Writes the lines, unless the entry is known to have changed nothing.
    pub(super) fn end(self, result: &Result<EntryEffect, KvError>) {
        let may_have_happened = match result {
            Ok(EntryEffect::New(evaluation)) => !matches!(evaluation.outcome, WriteOutcome::Refused { .. }),
            Ok(_) => false,
            Err(error) => matches!(error, KvError::Unknown(_)),
        };
        for line in self.0 {
            if may_have_happened { line.end_with(result.as_ref().err()) } else { line.cancel() }
        }
    }
}
